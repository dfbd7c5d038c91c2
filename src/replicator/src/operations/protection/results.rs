//! Keeps the last search of each bucket and peer, decides when to repeat it, and builds the report from the results. Pure.
use super::coverage::Coverage;
use super::search::{Error, Findings};
use isthmus_report::protection::{ProtectionReport, Unchecked, Unprotected, UnsentCause};
use std::collections::{BTreeMap, BTreeSet};

/// How soon the background search returns to a bucket that has changed, or of which the peer lacked something.
const REPEAT_SOON_MILLIS: u64 = 30_000;
/// How soon the background search returns to a bucket that seems unchanged. Delete markers, tags and losses at the peer
/// do not show in a bucket's usage.
const REPEAT_MILLIS: u64 = 30 * 60_000;

/// The number and size of a bucket's versions. An external store does not report them.
pub(super) type Usage = Option<(u64, u64)>;

/// A bucket that must be read to know what a peer does not get.
#[derive(Clone)]
pub(super) struct Candidate {
    pub coverage: Coverage,
    pub usage: Usage,
}

/// The last attempt to search a candidate.
struct Attempt {
    candidate: Candidate,
    began_at: u64,
    error: Option<Error>,
    /// When the last successful search began, and what it found.
    found: Option<(u64, Findings)>,
}

/// The last attempts, by bucket and peer.
#[derive(Default)]
pub(super) struct Results(BTreeMap<(String, String), Attempt>);

impl Results {
    fn get(&self, coverage: &Coverage) -> Option<&Attempt> {
        self.0.get(&coverage.key()).filter(|attempt| attempt.candidate.coverage == *coverage)
    }

    pub fn record(&mut self, candidate: Candidate, began_at: u64, result: Result<Findings, Error>) {
        let earlier = self.get(&candidate.coverage);
        if earlier.is_some_and(|earlier| earlier.began_at > began_at && earlier.error.is_none()) {
            return;
        }
        let (found, error) = match result {
            Ok(findings) => (Some((began_at, findings)), None),
            Err(error) => (earlier.and_then(|earlier| earlier.found.clone()), Some(error)),
        };
        self.0.insert(candidate.coverage.key(), Attempt { candidate, began_at, error, found });
    }

    /// Forgets everything but these candidates.
    pub fn keep(&mut self, candidates: &[Candidate]) {
        let keys = BTreeSet::from_iter(candidates.iter().map(|candidate| candidate.coverage.key()));
        self.0.retain(|key, _| keys.contains(key));
    }

    /// Whether a search has found every version covered, and no write can change that.
    pub fn is_final(&self, coverage: &Coverage) -> bool {
        let found = self.get(coverage).and_then(|attempt| attempt.found.as_ref());
        !coverage.can_leave_out() && found.is_some_and(|(_, findings)| !findings.leaves_out)
    }

    /// Returns when the next search is due, or `None` if none is needed.
    pub fn due_at(&self, candidate: &Candidate) -> Option<u64> {
        let Some(last) = self.get(&candidate.coverage) else { return Some(0) };
        let peer_lacks = last.found.iter().flat_map(|(_, findings)| findings.unsent()).any(|it| it.origin.is_some());
        let is_soon = peer_lacks || last.error.is_some() || last.candidate.usage != candidate.usage;
        let pause = if is_soon { REPEAT_SOON_MILLIS } else { REPEAT_MILLIS };
        (!self.is_final(&candidate.coverage)).then_some(last.began_at + pause)
    }

    /// Adds what is known about a candidate to the report. A result from before `since` is also listed as unchecked.
    pub fn add_to(&self, report: &mut ProtectionReport, coverage: &Coverage, since: u64) {
        let last = self.get(coverage);
        let found = last.and_then(|last| last.found.as_ref());
        for unsent in found.iter().flat_map(|(_, findings)| findings.unsent()) {
            if unsent.cause == UnsentCause::NoRule {
                let (versions, bytes) = (Some(unsent.versions), Some(unsent.bytes));
                let bucket = unsent.bucket.clone();
                report.unprotected.push(Unprotected { bucket, versions, bytes, ..Default::default() });
            } else {
                report.unsent.push(unsent.clone());
            }
        }
        let error = last.and_then(|last| last.error.as_ref());
        let checked_at = found.map(|(began_at, _)| *began_at);
        if !self.is_final(coverage) && (error.is_some() || checked_at.is_none_or(|at| at < since)) {
            let why = error.map_or_else(|| "the search continues in the background".into(), Error::to_string);
            let (bucket, peer) = coverage.key();
            let is_likely = coverage.can_leave_out() || error.is_some();
            report.unchecked.push(Unchecked { bucket, peer, why, has_failed: error.is_some(), checked_at, is_likely });
        }
    }
}
