//! The request to restore a bucket to an earlier time, and its report. The journal stores the report as the job's state.
mod plan;

pub use plan::{ApprovedPlan, PlannedChange, PlannedKey, PlannedKeys, QuotaNeed, QuotaUse};

use super::history::exact_time;
use isthmus_support::words::{bytes, count, printable};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most skipped keys, and the most differing ones, that a report names.
pub const SAMPLES_MAX: usize = 20;

/// What to restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestoreRequest {
    pub bucket: String,
    /// An age such as `2h`, or a time with a zone such as `2027-01-31T09:00:00Z`.
    pub to: String,
    /// Restores only the keys with this prefix.
    pub prefix: String,
    /// Also uses the history of this peer.
    pub from: Option<String>,
    /// Writes to this bucket instead, which is created if necessary.
    pub into: Option<String>,
    /// Only brings back the objects that were deleted since that time.
    pub undelete: bool,
    /// Also brings back the noncurrent versions of that time which were permanently deleted since. They get new IDs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub versions: bool,
    /// Goes ahead despite the plan's `objections`.
    pub force: bool,
    /// Carries out the plan. Without this, nothing changes.
    pub apply: bool,
    /// The ID of the plan to carry out. The restore is refused if it would delete or revert anything that this plan did not
    /// show. Default: the last plan of the same request, if it is less than an hour old and has not been carried out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
}

impl RestoreRequest {
    /// The bucket that is written to.
    pub fn target(&self) -> &str {
        self.into.as_deref().unwrap_or(&self.bucket)
    }

    /// Whether both requests restore the same keys in the same way, whatever their times.
    pub fn selects_like(&self, other: &RestoreRequest) -> bool {
        (&self.bucket, &self.prefix, &self.from, &self.into) == (&other.bucket, &other.prefix, &other.from, &other.into)
            && (self.undelete, self.versions) == (other.undelete, other.versions)
    }
}

/// How far a restore is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RestoreState {
    #[default]
    Planning,
    Restoring,
    /// This site is restored, and waits for its peers.
    Waiting,
    /// The plan is ready, and nothing more was requested.
    Planned,
    /// The plan has objections, exceeds the approved one or needs a larger quota, so nothing was changed.
    Refused,
    /// A comparison has found every object as it was, at this site and at its peers.
    Restored,
    /// The restore has ended with skipped keys, differences or doubts.
    Partial,
    Failed,
    Cancelled,
}

impl RestoreState {
    pub fn is_running(self) -> bool {
        matches!(self, Self::Planning | Self::Restoring | Self::Waiting)
    }

    /// Whether the report is a finished plan, which a later request can carry out.
    pub fn is_plan(self) -> bool {
        matches!(self, Self::Planned | Self::Refused)
    }
}

/// The numbers of keys, by what a restore does to them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestoreCounts {
    /// The objects that return to an earlier version.
    pub reverted: u64,
    /// The deleted objects that come back.
    pub undeleted: u64,
    /// The objects that did not exist at that time.
    pub deleted: u64,
    /// The objects that need no change. Only the plan counts them.
    pub unchanged: u64,
    /// The keys that cannot be restored.
    pub skipped: u64,
    /// The permanently deleted noncurrent versions that come back.
    #[serde(skip_serializing_if = "is_zero")]
    pub versions: u64,
    /// The permanently deleted noncurrent versions that do not. Only the plan counts them.
    #[serde(skip_serializing_if = "is_zero")]
    pub versions_left_out: u64,
    /// The keys of which the stored data cannot tell the state at that time. Only the plan counts them.
    #[serde(skip_serializing_if = "is_zero")]
    pub uncertain: u64,
    /// The new versions: the objects and earlier versions that come back under another version ID.
    #[serde(skip_serializing_if = "is_zero")]
    pub new_ids: u64,
    /// The size of the new versions.
    pub bytes: u64,
    /// The first skipped keys, each with the reason.
    pub samples: BTreeMap<String, String>,
}

impl RestoreCounts {
    pub fn changes(&self) -> u64 {
        self.reverted + self.undeleted + self.deleted + self.versions
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// How the sites' objects compare with the restored time, after everything was written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestoreComparison {
    /// The objects that are as they were, at this site.
    pub objects: u64,
    /// The peers that were compared with this site.
    pub peers: Vec<String>,
    /// The number of differences, at all sites together.
    pub differences: u64,
    /// The first keys that differ, each with the reason.
    pub samples: BTreeMap<String, String>,
    /// One message for each peer that could not be compared.
    pub unchecked: Vec<String>,
}

impl RestoreComparison {
    /// Records that a key differs.
    pub fn add(&mut self, key: &str, why: String) {
        self.differences += 1;
        if self.samples.len() < SAMPLES_MAX {
            self.samples.entry(key.into()).or_insert(why);
        }
    }

    /// Whether every site was compared, and none differs.
    pub fn is_equal(&self) -> bool {
        self.differences == 0 && self.unchecked.is_empty()
    }
}

/// The plan of a restore, and its progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestoreReport {
    pub id: String,
    pub request: RestoreRequest,
    pub state: RestoreState,
    /// The time that is restored, in Unix milliseconds.
    pub to: u64,
    /// When the restore began, in Unix milliseconds. It leaves later writes alone, and a restore to this time undoes it.
    pub began_at: u64,
    /// When this site had all new versions, in Unix milliseconds.
    pub written_at: Option<u64>,
    /// The same for the first pass over the keys. Another pass follows whenever a peer in `unheard` returns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_written_at: Option<u64>,
    pub creates_bucket: bool,
    /// The peers that receive the new versions from this site.
    pub peers: Vec<String>,
    pub plan: RestoreCounts,
    /// A digest of the objects that the plan deletes or reverts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The earlier plan that this restore carries out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approved: Option<ApprovedPlan>,
    /// Whether the restore was refused because it would do more than `approved` showed. The report is then a new plan.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub exceeds_approved: bool,
    /// Whether the bucket has had another owner since that time, which is one of the `objections`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_other_owner: bool,
    /// Whether the restored objects get the date of the restore, because this site's store has release 0.4.0.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub loses_dates: bool,
    /// How much of the bucket's quota the plan needs; absent if no quota limits it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<QuotaNeed>,
    /// The waiting restores that end when this one begins to write: the ID of each, and the time that it restores.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub replaces: BTreeMap<String, u64>,
    pub done: RestoreCounts,
    /// The comparison that decided the final state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comparison: Option<RestoreComparison>,
    /// The key after which an interrupted restore continues.
    pub last_key: Option<String>,
    /// Why the plan is not carried out without `force`.
    pub objections: Vec<String>,
    /// Why the result may differ from the state at that time.
    pub doubts: Vec<String>,
    /// What no site can check, and the verdict therefore leaves out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unchecked: Vec<String>,
    /// One message for each setting that changed after that time.
    pub changed_settings: Vec<String>,
    /// The peers whose earlier writes may not have arrived. The keys are checked again once they have.
    pub unheard: Vec<String>,
    /// One message for each peer that has yet to confirm the new versions.
    pub behind: Vec<String>,
    /// Whether a peer cannot confirm them until an operator acts. `behind` says what to do.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_action: bool,
    /// Why the restore has failed, is being retried, or was cancelled by another one.
    pub error: Option<String>,
}

impl RestoreReport {
    /// Returns the request that undoes this restore, if it may have changed a current object. No restore removes the
    /// earlier versions that one has brought back.
    pub fn undo(&self) -> Option<RestoreRequest> {
        let has_written =
            self.done.changes() > self.done.versions || self.state == RestoreState::Cancelled && self.request.apply;
        let is_copy = self.creates_bucket && self.request.into.is_some();
        (has_written && !is_copy).then(|| RestoreRequest {
            bucket: self.request.target().into(),
            to: exact_time(self.began_at),
            prefix: self.request.prefix.clone(),
            force: self.plan.reverted + self.plan.deleted + self.plan.unchanged == 0,
            ..RestoreRequest::default()
        })
    }

    /// Describes the plan or the progress in one line.
    pub fn summary(&self) -> String {
        let versions = |counts: &RestoreCounts, verb: &str| match counts.versions {
            0 => String::new(),
            number => format!(", {} {verb}", count(number, "earlier version")),
        };

        // What another bucket lacks was never deleted from it.
        let [to_add, added] = if self.request.into.is_some() { ["copy", "copied"] } else { ["undelete", "undeleted"] };

        let RestoreCounts { reverted, undeleted, deleted, unchanged, .. } = self.plan;
        if matches!(self.state, RestoreState::Planning | RestoreState::Planned | RestoreState::Refused) {
            let versions = versions(&self.plan, "to bring back");
            return format!(
                "{reverted} to revert, {undeleted} to {to_add}, {deleted} to delete{versions}, {unchanged} unchanged"
            );
        }

        let RestoreCounts { reverted, undeleted, deleted, .. } = self.done;
        let planned = count(self.plan.changes(), "planned change");
        let versions = versions(&self.done, "brought back");
        format!("{reverted} reverted, {undeleted} {added}, {deleted} deleted{versions}, of {planned}")
    }

    /// Says what was compared, if the restore has come that far.
    pub fn compared(&self) -> Option<String> {
        let comparison = self.comparison.as_ref()?;
        let sites = [&["this site".to_owned()], &comparison.peers[..]].concat().join(" and at ");
        let result = match comparison.differences {
            0 => "no difference".into(),
            number => count(number, "difference"),
        };
        Some(format!(
            "Compared with that time at {sites}: {} as before, and {result}.",
            count(comparison.objects, "object")
        ))
    }

    /// Returns the sentences that say what carrying out the plan involves or, after that, what else it has changed.
    pub fn consequences(&self) -> Vec<String> {
        let is_plan = self.state.is_plan();
        let counts = if is_plan { &self.plan } else { &self.done };
        let mut lines = Vec::new();

        if is_plan && self.creates_bucket {
            lines.push(format!("Bucket {} will be created.", self.request.target()));
        }
        for to in self.replaces.values() {
            let verb = if is_plan { "Carrying this out replaces" } else { "This has replaced" };
            lines.push(format!("{verb} the restore to {}, which was waiting for peers.", exact_time(*to)));
        }

        // A report without a digest is from release 0.4.0, which restores objects differently.
        let returned = counts.reverted + counts.undeleted + counts.versions;
        if returned + counts.new_ids == 0 || self.digest.is_none() {
            return lines;
        }

        if is_plan && counts.new_ids > 0 {
            let sites = [&["this site".to_owned()], &self.peers[..]].concat().join(" and at ");
            lines.push(format!("The new versions take up to {} at {sites}.", bytes(counts.bytes)));
            lines.extend(self.quota.as_ref().map(QuotaNeed::describe));
        }
        let ids = match counts.new_ids {
            0 => "All keep their version IDs.".into(),
            1 => "1 gets a new version ID.".into(),
            number => format!("{number} get a new version ID."),
        };
        let dates = if self.loses_dates {
            "get a new Last-Modified, because this site's store has release 0.4.0"
        } else {
            "keep their Last-Modified"
        };
        lines.push(format!("Restored objects {dates}, and begin a new expiry period. {ids}"));
        if counts.new_ids > 0 && !self.peers.is_empty() {
            lines.push(
                "An S3 target, an external store or a peer on release 0.4.0 can show a new version with another date. \
                 The restore does not compare those dates."
                    .into(),
            );
        }
        lines
    }

    /// Returns one line for each thing that needs attention.
    pub fn warnings(&self) -> Vec<String> {
        let counts = if self.written_at.is_some() { &self.done } else { &self.plan };
        let RestoreReport { error, objections, doubts, unchecked, changed_settings, behind, .. } = self;
        let obstacles = self.obstacles();
        let mut lines =
            [error.as_slice(), &obstacles, objections, doubts, unchecked, changed_settings, behind].concat();
        lines.extend(
            self.unheard.iter().filter(|_| !self.needs_action).map(|peer| {
                format!("earlier writes of {peer} may not have arrived yet; to see why, run: isthmus status")
            }),
        );
        lines.extend(counts.samples.iter().map(|(key, why)| format!("skipped {}: {why}", printable(key))));
        let unnamed = counts.skipped.saturating_sub(counts.samples.len() as u64);
        lines.extend((unnamed > 0).then(|| format!("skipped {}", count(unnamed, "more key"))));

        if let Some(comparison) = &self.comparison {
            let unexplained = comparison.samples.iter().filter(|(key, _)| !counts.samples.contains_key(*key));
            lines.extend(unexplained.map(|(key, why)| format!("{} differs: {why}", printable(key))));
            lines.extend(comparison.unchecked.iter().cloned());
        }
        lines
    }

    /// Says how many earlier versions stay deleted, if any do.
    pub fn left_out(&self) -> Option<String> {
        let number = Some(self.plan.versions_left_out).filter(|number| *number > 0)?;
        let why = if self.request.versions {
            "their data is gone, or their key has too many"
        } else if self.request.into.is_some() || self.request.from.is_some() {
            "a restore in place with --versions includes such versions"
        } else {
            "add --versions to include such versions"
        };
        Some(format!(
            "This leaves out {} of that time, permanently deleted since; {why}.",
            count(number, "noncurrent version")
        ))
    }
}
