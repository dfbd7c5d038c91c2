//! The report on whether clients read the same at this site and at a peer, with the cause and the remedy of each difference.
use super::verification::DifferenceKind;
use super::{LinkVerify, Sample};
use isthmus_link::current::{Cause, Mismatch, Side};
use isthmus_support::words::{count, shell_word, some_of};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_model::version::Origin;

/// The progress or result of comparing the current objects of all buckets with one peer, or of restoring from it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ContentsReport {
    pub is_running: bool,
    /// When the work began, in Unix milliseconds.
    pub began_at: u64,
    /// Whether this is the result of an earlier comparison, because the new one has not finished.
    pub is_earlier: bool,
    pub buckets: usize,
    pub finished_buckets: usize,
    /// The current objects of this site that were compared.
    pub objects: u64,
    pub fetched_versions: u64,
    pub fetched_bytes: u64,
    /// An estimate of what a restore from an external target has yet to fetch of the buckets that it has begun.
    pub pending_versions: u64,
    pub pending_bytes: u64,
    pub differences: Vec<ObjectDifference>,
    /// The versions at an external target that were not restored: up to 1,000 of each bucket.
    pub unrestored: Vec<Unrestored>,
    /// What a restore has left out on purpose, or cannot know.
    pub notes: Vec<String>,
    /// The buckets that only the peer has, and does not send.
    pub missing_buckets: Vec<String>,
    /// The buckets that this site has as an archive, and that the peer does not send.
    pub surplus_buckets: Vec<String>,
    /// Why some buckets were not compared or fetched.
    pub errors: Vec<String>,
    /// Whether the peer does not support the comparison.
    pub is_unsupported: bool,
}

/// A version that is in a copy at an external target, and not at this site.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Unrestored {
    pub bucket: String,
    pub key: String,
    pub version_id: String,
    /// The cause, and the remedy if there is one.
    pub reason: String,
}

/// What becomes of a difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "DifferenceOutlook")]
pub enum Outlook {
    /// A link is expected to end it.
    Pending,
    /// The rules do not replicate this kind of delete.
    Withheld,
    /// The destination of a one-way rule keeps what the lifecycle rules of its source have expired.
    Archived,
    /// The destination of a one-way rule has objects that its source lacks.
    Extra,
    /// It needs a repair.
    Lasting,
}

impl Outlook {
    /// Whether one site serves an object that the other has deleted or expired, and no link will change that.
    pub fn is_of_delete(self) -> bool {
        matches!(self, Outlook::Withheld | Outlook::Archived)
    }
}

/// The objects of one bucket that differ for one cause.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ObjectDifference {
    pub bucket: String,
    pub objects: u64,
    pub outlook: Outlook,
    /// Whether the peer lacks a change, and not this site.
    pub is_at_peer: bool,
    /// When the oldest of the versions was written, in Unix milliseconds.
    pub oldest_at: u64,
    /// The number, the cause and the remedy. It names no key.
    pub message: String,
}

impl ContentsReport {
    /// Describes the selected differences, if there are any.
    pub fn describe(&self, selects: impl Fn(&ObjectDifference) -> bool) -> Option<String> {
        let found = Vec::from_iter(self.differences.iter().filter(|it| selects(it)));
        let first = format!("in bucket {}, {}", found.first()?.bucket, found.first()?.message);
        let total = objects_differ_phrase(found.iter().map(|it| it.objects).sum());
        Some(if found.len() == 1 { first } else { format!("{total}; {first}") })
    }

    /// Says what kept the comparison from covering everything.
    pub fn unchecked(&self) -> Option<String> {
        if self.is_running {
            Some(format!(
                "{} compared so far; the comparison continues in the background",
                count(self.objects, "object")
            ))
        } else {
            (!self.errors.is_empty()).then(|| some_of(&self.errors, "; "))
        }
    }
}

fn objects_differ_phrase(objects: u64) -> String {
    format!("{} {}", count(objects, "object"), if objects == 1 { "differs" } else { "differ" })
}

/// The names in the messages about one bucket.
#[derive(Clone, Copy)]
pub struct Names<'a> {
    /// The ID of this site.
    pub site: &'a str,
    /// The name of the Peer resource, which need not be its site ID.
    pub peer: &'a str,
    pub peer_id: &'a str,
    pub bucket: &'a str,
    pub peer_bucket: &'a str,
}

/// One site's names, and the words that introduce a command there.
struct Place<'a> {
    site: &'a str,
    bucket: String,
    run: String,
}

impl<'a> Names<'a> {
    /// Returns the site on this side, and then the other one.
    fn places(self, side: Side) -> [Place<'a>; 2] {
        let here = Place { site: self.site, bucket: shell_word(self.bucket), run: "run: isthmus".into() };
        let run = format!("run at {}: isthmus", self.peer);
        let there = Place { site: self.peer, bucket: shell_word(self.peer_bucket), run };
        if side == Side::Here { [here, there] } else { [there, here] }
    }

    /// Returns the command with which the site on `side` fetches the objects that it lacks.
    pub fn fetch_command(self, side: Side) -> String {
        let [Place { bucket, run, .. }, other] = self.places(side);
        format!("{run} peer restore {} --bucket {bucket}", other.site)
    }

    /// Explains a difference. The text names the key only if it `may_name_key`.
    fn explain(self, first: &Mismatch, objects: u64, may_name_key: bool) -> String {
        let [lacking, Place { site: other, bucket, run }] = self.places(first.side);
        let site = lacking.site;
        let other_id = if first.side == Side::Here { self.peer_id } else { self.site };
        let (rule, restore) = (shell_word(first.rule.as_deref().unwrap_or_default()), self.fetch_command(first.side));
        let repair = format!("{run} rule verify {rule} --repair");
        let resend = || {
            if !may_name_key {
                return format!("for the remedy, {run} rule verify {rule}");
            }
            let source = if first.side == Side::Here { self.peer_bucket } else { self.bucket };
            let (path, id) = (shell_word(&format!("{source}/{}", first.key)), first.version.version_id);
            format!("to send this one again, {run} object restore {path} --version-id {id}")
        };
        let why = match first.cause {
            Cause::Pending => format!("{site} has not received a change from {other} yet; if that lasts, {repair}"),
            Cause::NotRelayed => {
                format!("{site} lacks what a third site wrote, and rule {rule} does not relay; {run} status")
            }
            Cause::Lost => format!("{site} has lost what it wrote; {restore}"),
            Cause::Revived if first.rule.is_some() => format!("{site} has missed a delete; {repair}"),
            Cause::Revived => format!("{site} has missed a delete; {restore}"),
            Cause::TooOld => format!("rule {rule} skips existing objects; {repair} --existing"),
            // A site that only receives does not hand out what it wrote itself, so `peer restore` would fetch nothing.
            Cause::OneWay if first.version.origin == Origin::new(other_id) => format!(
                "{other} has changes of its own that no rule sends to {site}; to repeat a restore that made them, \
                 {} bucket restore {} --from {other}, and then the same with --to TIME --yes, using that restore's time; \
                 write any other change again at {site}",
                lacking.run, lacking.bucket
            ),
            Cause::OneWay => {
                format!("{other} has changes that no rule sends to {site}; to copy its objects, {restore}")
            }
            Cause::ChangedAtDestination => format!("of a change at {site}; {}", resend()),
            Cause::EarlierPurge => {
                format!(
                    "rule {rule} skips the permanent deletes from before it began to send them; {repair} --existing"
                )
            }
            Cause::Archived => format!("{site} keeps what the lifecycle rules of {bucket} at {other} have expired"),
            Cause::WithheldPurge => format!("rule {rule} does not replicate permanent deletes from {other} to {site}"),
            Cause::WithheldMarker => format!("rule {rule} does not replicate delete markers from {other} to {site}"),
            Cause::Expired => format!("the lifecycle rules of {bucket} at {other} do not apply at {site}"),
            Cause::Unexpired => format!("{site} has not applied an expiry that {other} has; {repair}"),
            Cause::Cancelled => format!("{site} has applied an expiry that was cancelled at {other}; {repair}"),
            Cause::Purged => format!("{site} has permanently expired what is not due at {other}; {}", resend()),
        };
        format!("{} because {why}", objects_differ_phrase(objects))
    }
}

fn outlook(mismatch: &Mismatch) -> Outlook {
    match mismatch.cause {
        Cause::Pending | Cause::NotRelayed => Outlook::Pending,
        Cause::EarlierPurge | Cause::WithheldPurge | Cause::WithheldMarker | Cause::Expired => Outlook::Withheld,
        Cause::Archived => Outlook::Archived,
        Cause::Lost | Cause::OneWay if mismatch.rule.is_none() => Outlook::Extra,
        Cause::Lost | Cause::OneWay | Cause::Revived | Cause::TooOld | Cause::ChangedAtDestination => Outlook::Lasting,
        Cause::Unexpired | Cause::Cancelled | Cause::Purged => Outlook::Lasting,
    }
}

/// Counts the differences of one bucket by cause, and keeps the oldest of each.
#[derive(Default)]
pub struct Tally {
    pub repaired: u64,
    causes: BTreeMap<(Side, Cause), (Mismatch, u64)>,
}

impl Tally {
    pub fn add(&mut self, mismatch: Mismatch) {
        let (oldest, objects) =
            self.causes.entry((mismatch.side, mismatch.cause)).or_insert_with(|| (mismatch.clone(), 0));
        *objects += 1;
        if mismatch.version < oldest.version {
            *oldest = mismatch;
        }
    }

    /// Counts the objects that the peer has lost or wrongly expired, or that it serves although they were deleted.
    pub fn faults(&self) -> u64 {
        let faults = [Cause::Lost, Cause::Revived, Cause::Cancelled, Cause::Purged].map(|cause| (Side::There, cause));
        faults.iter().filter_map(|fault| self.causes.get(fault)).map(|(_, objects)| objects).sum()
    }

    pub fn differences(&self, names: Names<'_>) -> Vec<ObjectDifference> {
        let difference = |(first, objects): &(Mismatch, u64)| ObjectDifference {
            bucket: names.bucket.into(),
            objects: *objects,
            outlook: outlook(first),
            is_at_peer: first.side == Side::There,
            oldest_at: first.version.hlc.millis(),
            message: names.explain(first, *objects, false),
        };
        self.causes.values().map(difference).collect()
    }

    /// Adds the differences to a link's comparison, with one sample for each cause.
    pub fn add_to(&self, link: &mut LinkVerify, names: Names<'_>) {
        link.repaired += self.repaired;
        let withheld =
            Vec::from_iter(self.causes.values().filter(|it| outlook(&it.0) == Outlook::Withheld).map(|it| it.1));
        let mut sum = (withheld.len() > 1).then(|| format!("{}; ", objects_differ_phrase(withheld.iter().sum())));
        for (first, objects) in self.causes.values() {
            let (kind, total) = match (outlook(first), first.side) {
                (Outlook::Withheld, _) => (DifferenceKind::Withheld, None),
                (Outlook::Archived, _) => (DifferenceKind::Archived, None),
                (Outlook::Pending, _) => (DifferenceKind::Pending, Some(&mut link.pending)),
                _ if matches!(first.cause, Cause::Revived | Cause::Unexpired) => {
                    (DifferenceKind::Mismatched, Some(&mut link.unlike))
                }
                (_, Side::Here) => (DifferenceKind::MissingHere, Some(&mut link.missing_here)),
                (_, Side::There) => (DifferenceKind::MissingAtPeer, Some(&mut link.missing_there)),
            };
            if let Some(total) = total {
                *total += objects;
            }
            let (key, version_id) = (first.key.clone(), first.version.version_id.to_string());
            let sum = sum.take_if(|_| kind == DifferenceKind::Withheld).unwrap_or_default();
            let reason = Some(sum + &names.explain(first, *objects, true));
            link.samples.push(Sample { kind: kind.into(), key, version_id, reason });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::version::{Hlc, Order, VersionId};

    #[test]
    fn a_restore_at_an_archive_is_repeated_and_not_fetched() {
        let explain = |writer: &str| {
            let version = Order { hlc: Hlc::from_millis(1), origin: Origin::new(writer), version_id: VersionId::NULL };
            let first =
                Mismatch { key: "k".into(), side: Side::Here, cause: Cause::OneWay, version, rule: None, hiding: None };
            Names { site: "fra", peer: "ams", peer_id: "ams-2", bucket: "arch", peer_bucket: "copy" }
                .explain(&first, 1, true)
        };

        assert!(explain("ams-2").contains("run: isthmus bucket restore arch --from ams,"));
        assert!(explain("waw").ends_with("run: isthmus peer restore ams --bucket arch"));
    }
}
