//! Reads a bucket, counts the versions that are not sent to a peer, and asks the peer about those of third sites.
use super::coverage::{Class, Coverage};
use super::holdings::{self, Answer, Holdings, Question, VERSIONS_MAX, fingerprint};
use super::target;
use crate::outbound::send::foreign::End;
use crate::outbound::walk::{Policy, Records, Step, Walk};
use async_trait::async_trait;
use futures::TryStreamExt;
use isthmus_backend::s3::Target;
use isthmus_link::reconcile::KeyRange;
use isthmus_peer::channel::CallError;
use isthmus_report::protection::{Unsent, UnsentCause};
use isthmus_report::verification::DifferenceKind;
use isthmus_report::{LinkVerify, Sample};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker;
use storage_model::version::Version;
use tokio::time::{Instant, sleep};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(50);
/// The age from which a version that the peer expects from another site is reported.
const OVERDUE_MILLIS: u64 = 15 * 60_000;
/// A search in the background pauses this many times as long as it works, within the limit below.
const PAUSE_FACTOR: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    Background,
    Full,
}

/// Why a search has no result. The messages name no key, because the site's status shows them.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("the local store cannot list the bucket")]
    Store,
    #[error("the peer cannot be asked about the versions of third sites")]
    Unsupported,
    #[error("the S3 target cannot be listed")]
    Target,
    #[error("{0}")]
    Peer(CallError),
}

/// The result of one search.
#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    /// Each class of versions, with its first one.
    classes: BTreeMap<Class, (Unsent, Sample)>,
    /// Whether the rules leave out any version, even one that the peer has.
    pub leaves_out: bool,
}

impl Findings {
    pub fn unsent(&self) -> impl Iterator<Item = &Unsent> {
        self.classes.values().map(|(unsent, _)| unsent)
    }

    fn add(&mut self, coverage: &Coverage, class: Class, version: &Version) {
        let (unsent, _) = self.classes.entry(class).or_insert_with_key(|class| {
            let (key, version_id) = (version.key.clone(), version.id.to_string());
            (
                coverage.entry(class),
                Sample { kind: DifferenceKind::MissingAtPeer.into(), key, version_id, reason: None },
            )
        });
        unsent.versions += 1;
        unsent.bytes += version.birth.as_ref().map_or(0, |birth| birth.size_bytes);
    }

    /// Adds the result of the next page.
    fn merge(&mut self, page: Findings) {
        self.leaves_out |= page.leaves_out;
        for (class, (more, sample)) in page.classes {
            if let Some((unsent, _)) = self.classes.get_mut(&class) {
                unsent.versions += more.versions;
                unsent.bytes += more.bytes;
            } else {
                self.classes.insert(class, (more, sample));
            }
        }
    }

    /// Adds the versions of third sites that the peer lacks to a finished comparison of `rule`.
    pub fn add_to(&self, rule: &str, link: &mut LinkVerify) {
        for (unsent, sample) in self.classes.values().filter(|(unsent, _)| unsent.rule == rule) {
            match unsent.cause {
                UnsentCause::NotRelayed => link.missing_there += unsent.versions,
                UnsentCause::Overdue => link.pending += unsent.versions,
                _ => continue,
            }
            link.samples.push(Sample { reason: Some(unsent.message()), ..sample.clone() });
        }
        link.conclude(None);
    }
}

/// Searches the whole bucket, with one page in memory at a time. It is cancel-safe. `ends` has the S3 target of each rule.
pub(super) async fn run(
    site: &Holdings,
    ends: &[Option<Arc<End>>],
    coverage: &Coverage,
    now: u64,
    pace: Pace,
) -> Result<Findings, Error> {
    let policy = UnsentVersions { site, ends, coverage, now, pace, senders: BTreeSet::new(), last_page: None };
    let mut pages = Walk::new(policy).pages();

    let mut findings = Findings::default();
    while let Some(page) = pages.try_next().await? {
        findings.merge(page);
    }
    Ok(findings)
}

/// The policy that finds the versions which no rule sends to a peer.
struct UnsentVersions<'a> {
    site: &'a Holdings,
    ends: &'a [Option<Arc<End>>],
    coverage: &'a Coverage,
    now: u64,
    pace: Pace,
    /// The third sites whose objects were found at an S3 target so far.
    senders: BTreeSet<String>,
    /// The number of the last page, and when it began.
    last_page: Option<(u64, Instant)>,
}

impl UnsentVersions<'_> {
    /// Pauses between two pages of a search in the background.
    async fn pause(&mut self) {
        let Some((number, began)) = self.last_page else {
            self.last_page = Some((1, Instant::now()));
            return;
        };
        if self.pace == Pace::Background {
            worker::progress(format!("page {number} of bucket {}", self.coverage.bucket));
            sleep(pause_after(began)).await;
        }
        self.last_page = Some((number + 1, Instant::now()));
    }
}

#[async_trait]
impl Policy for UnsentVersions<'_> {
    type Found = Findings;
    type Error = Error;

    async fn page(&mut self, rest: &KeyRange) -> Result<Step<Findings>, Error> {
        self.pause().await;
        let UnsentVersions { site, ends, coverage, now, .. } = *self;
        let records = Records { store: &*site.store, bucket: &coverage.bucket, prefix: "" };
        let page = records.read(rest).await.map_err(|_| Error::Store)?;

        // What an S3 target would not get from any rule is not reported as unsent.
        let mut findings = Findings::default();
        let mut versions = page.versions;
        if let Some(end) = ends.iter().flatten().next() {
            findings.leaves_out |= versions.iter().any(|version| coverage.classify(version).is_some());
            target::keep_sendable(&end.target, &mut versions);
        }

        // The versions of third sites may have reached the peer in another way, so they count only if it lacks them.
        let mut of_others: BTreeMap<usize, Vec<(Class, Version)>> = BTreeMap::new();
        for version in versions {
            let Some(class) = coverage.classify(&version) else { continue };
            findings.leaves_out = true;
            if class.origin.is_some() {
                of_others.entry(class.rule).or_default().push((class, version));
            } else {
                findings.add(coverage, class, &version);
            }
        }

        for (rule, versions) in of_others {
            if coverage.peer_site.is_none() {
                let target = &ends[rule].as_ref().ok_or(Error::Target)?.target;
                add_lacking_at_target(target, coverage, &versions, now, &mut self.senders, &mut findings).await?;
                continue;
            }
            for batch in versions.chunks(VERSIONS_MAX) {
                add_lacking(site, coverage, batch, now, &mut findings).await?;
            }
        }
        Ok(Step::through(findings, page.through))
    }
}

/// Returns how long the background search pauses after work that began at this time.
pub(super) fn pause_after(began: Instant) -> Duration {
    (began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX)
}

/// Looks for versions of third sites at an S3 target. `senders` collects the sites whose objects were found there, and
/// which therefore seem to have a rule of their own.
async fn add_lacking_at_target(
    target: &Target,
    coverage: &Coverage,
    batch: &[(Class, Version)],
    now: u64,
    senders: &mut BTreeSet<String>,
    findings: &mut Findings,
) -> Result<(), Error> {
    let versions = Vec::from_iter(batch.iter().map(|(_, version)| version));
    let held = target::holds(target, &versions).await.map_err(|_| Error::Target)?;
    let (held, lacking): (Vec<_>, Vec<_>) = batch.iter().zip(held).partition(|(_, is_held)| *is_held);
    let objects = held.into_iter().filter(|((_, version), _)| !version.is_delete_marker());
    senders.extend(objects.filter_map(|((class, _), _)| class.origin.clone()));
    for ((class, version), _) in lacking {
        let has_sender = class.origin.as_ref().is_some_and(|origin| senders.contains(origin));
        let is_recent = now.saturating_sub(version.max_hlc().millis()) <= OVERDUE_MILLIS;
        let cause = if has_sender && is_recent { UnsentCause::Awaited } else { UnsentCause::NotRelayed };
        findings.add(coverage, Class { cause, ..class.clone() }, version);
    }
    Ok(())
}

/// Asks the peer about versions of third sites, which belong to one rule and are ordered by key.
async fn add_lacking(
    site: &Holdings,
    coverage: &Coverage,
    batch: &[(Class, Version)],
    now: u64,
    findings: &mut Findings,
) -> Result<(), Error> {
    let (Some((class, first)), Some((_, last))) = (batch.first(), batch.last()) else { return Ok(()) };
    let question = Question {
        bucket: coverage.rules[class.rule].peer_bucket.clone(),
        keys: (first.key.clone(), last.key.clone()),
        fingerprints: batch.iter().map(|(_, version)| fingerprint(version)).collect(),
        origins: batch.iter().filter_map(|(class, _)| class.origin.clone()).collect(),
    };
    let answer = site.channel.call(&coverage.peer, holdings::TOPIC, &question, ANSWER_TIMEOUT).await;
    let Answer { lacking, expected } = answer
        .map_err(|error| if error == CallError::Unsupported { Error::Unsupported } else { Error::Peer(error) })?;
    for (class, version) in batch.iter().filter(|(_, it)| !lacking.is_empty() && lacking.contains(&fingerprint(it))) {
        let cause = if !class.origin.as_ref().is_some_and(|origin| expected.contains(origin)) {
            UnsentCause::NotRelayed
        } else if now.saturating_sub(version.max_hlc().millis()) > OVERDUE_MILLIS {
            UnsentCause::Overdue
        } else {
            UnsentCause::Awaited
        };
        findings.add(coverage, Class { cause, ..class.clone() }, version);
    }
    Ok(())
}
