//! Derives the rate of a bucket's copy, whether it has caught up, and its problem from its import link. Pure.
use crate::outbound::import;
use isthmus_report::migration::{Problem, Progress};
use isthmus_report::{LinkReport, LinkState, ReasonCode};
use std::collections::VecDeque;

/// The time over which rates are averaged.
const WINDOW_MILLIS: u64 = 30_000;

/// Follows the progress of one bucket.
#[derive(Default)]
pub(super) struct Meter {
    /// The time, copied versions and copied bytes of the measurements within the window.
    samples: VecDeque<(u64, u64, u64)>,
    /// When the whole bucket was first seen to be listed.
    listed_at: Option<u64>,
}

impl Meter {
    /// Adds a measurement at the time `now`, in Unix milliseconds.
    pub fn measure(&mut self, now: u64, counts: &import::Progress) -> Progress {
        let import::Progress { is_listed, versions, bytes, pending_versions, pending_bytes } = *counts;
        let copied_versions = versions.saturating_sub(pending_versions);
        let copied_bytes = bytes.saturating_sub(pending_bytes);
        self.listed_at = is_listed.then_some(self.listed_at.unwrap_or(now));
        self.samples.retain(|(at, ..)| (now.saturating_sub(WINDOW_MILLIS)..now).contains(at));
        self.samples.push_back((now, copied_versions, copied_bytes));
        let (then, versions_then, bytes_then) = self.samples[0];
        let rate = |to: u64, from: u64| to.saturating_sub(from) as f64 * 1000.0 / (now - then).max(1) as f64;
        Progress {
            is_listed,
            copied_versions,
            copied_bytes,
            pending_versions,
            pending_bytes,
            versions_per_second: rate(copied_versions, versions_then),
            bytes_per_second: rate(copied_bytes, bytes_then),
        }
    }

    /// Whether everything that the listing found has been copied. Under continuous writes, newer versions are always pending.
    pub fn has_caught_up(&self, progress: &Progress, link: &LinkReport) -> bool {
        let copied_until = link.lag_seconds.map(|_| link.oldest_pending.unwrap_or(link.measured_at));
        self.listed_at.is_some() && (progress.pending_versions == 0 || copied_until > self.listed_at)
    }
}

/// Returns why a link cannot copy at all, if it cannot.
pub(super) fn obstacle(link: &LinkReport) -> Option<Problem> {
    if let Some(condition) = link.conditions.iter().find(|condition| condition.holds) {
        return Some(Problem::new(condition.reason.clone(), &condition.message));
    }
    let message = "copying is suspended; run `isthmus status` to see why, and how to resume it";
    (link.state() == LinkState::Suspended).then(|| Problem::new(ReasonCode::Suspended, message))
}

/// Returns why some versions are not copied, if there are any.
pub(super) fn failure(link: &LinkReport) -> Option<Problem> {
    if let Some(condition) = link.conditions.first() {
        return Some(Problem::new(condition.reason.clone(), &condition.message));
    }
    let (reason, versions, remedy) = match (link.parked_versions, link.retry_versions) {
        (0, 0) => return None,
        (0, failing) => (ReasonCode::CopyFails, failing, "they are retried; see: isthmus rule backlog --failed"),
        (parked, _) => (
            ReasonCode::VersionsParked,
            parked,
            "see `isthmus rule backlog --parked`, fix the cause, then run: isthmus rule retry --all",
        ),
    };
    let problem = Problem::new(reason, format!("versions that cannot be copied: {versions}; {remedy}"));
    Some(Problem { examples: link.last_error.iter().cloned().collect(), ..problem })
}

/// Describes the store's last error in forwarding a request.
pub(super) fn forwarding_failure(error: String) -> Problem {
    let message = "a request could not be forwarded in the last minute; check that the store can reach the old store";
    Problem { examples: vec![error], ..Problem::new(ReasonCode::ForwardingFails, message) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_has_caught_up_when_only_writes_after_the_listing_are_pending() {
        let counts = |is_listed, pending_versions| import::Progress {
            is_listed,
            versions: 100,
            bytes: 1000,
            pending_versions,
            pending_bytes: pending_versions * 10,
        };
        let link = |oldest| LinkReport { lag_seconds: Some(1.0), oldest_pending: Some(oldest), ..Default::default() };
        let mut meter = Meter::default();
        let listing = meter.measure(1_000, &counts(false, 100));
        assert!(listing.seconds_left().is_none() && !meter.has_caught_up(&listing, &link(1_500)));
        let copying = meter.measure(3_000, &counts(true, 80));
        assert_eq!((copying.versions_per_second, copying.seconds_left()), (10.0, Some(8.0)));
        assert!(!meter.has_caught_up(&copying, &link(2_000)) && meter.has_caught_up(&copying, &link(3_001)));
    }
}
