//! Counts the versions that had not reached the peer one minute after their commit. These consume the error budget of
//! the replication SLO.
//!
//! Each measurement needs only two numbers: the versions that are done and those that are pending. An outage therefore
//! consumes the budget while it lasts, even for versions not yet read from the change feed. Versions are assumed to finish in
//! commit order. If newer versions finish before older ones, the late count is too low by that number until the older ones
//! finish.
//!
//! Performs no I/O; `replicator/outbound/run/measure.rs` supplies the measurements.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The replication SLO: a version should reach the peer within this many milliseconds of its commit.
pub const IN_TIME_MS: u64 = 60_000;
/// Shortest time between two stored measurements, in milliseconds. 61 of them cover the last minute.
const MEASUREMENT_INTERVAL_MIN_MS: u64 = 1_000;

/// The numbers of versions that met and missed the replication SLO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Judged {
    /// When counting started, in Unix milliseconds. A restarted link starts a new count.
    pub since: u64,
    /// Versions acknowledged within [`IN_TIME_MS`].
    pub in_time: u64,
    /// Versions that had not reached the peer after [`IN_TIME_MS`].
    pub late: u64,
}

/// Counts a link's late versions from its backlog measurements over the last minute.
#[derive(Debug, Default)]
pub struct Lateness {
    /// The recent measurements: the time in Unix milliseconds, and the number of versions that had been committed by then.
    came: VecDeque<(u64, u64)>,
    /// How many of the committed versions have been counted as late or in time. They are counted in order.
    judged_count: u64,
    judged: Judged,
}

impl Lateness {
    /// Records a version that the peer acknowledged `waited_ms` milliseconds after its commit.
    pub fn acked(&mut self, waited_ms: u64) {
        self.judged.in_time += u64::from(waited_ms <= IN_TIME_MS);
    }

    /// Returns the SLO counts so far, or `None` before the first measurement.
    pub fn judged(&self) -> Option<Judged> {
        Some(self.judged).filter(|judged| judged.since > 0)
    }

    /// Adds a measurement of the versions `done` since the link started and those `pending` now. Returns the number of
    /// versions that have become late since the last call. Each version is counted only once.
    pub fn measured(&mut self, now: u64, done: u64, pending: u64) -> u64 {
        if self.judged.since == 0 {
            self.judged.since = now;
        }
        if self.came.back().is_none_or(|(at, _)| now.saturating_sub(*at) >= MEASUREMENT_INTERVAL_MIN_MS) {
            self.came.push_back((now, done + pending));
        }
        let mut newly = 0;
        while let Some((_, came)) = self.came.front().copied().filter(|(at, _)| *at + IN_TIME_MS <= now) {
            self.came.pop_front();
            let fresh = came.saturating_sub(self.judged_count);
            newly += fresh.min(came.saturating_sub(done));
            self.judged_count = self.judged_count.max(came);
        }
        self.judged.late += newly;
        newly
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000;

    /// The number of late versions of a link to which this many versions come, and on which this many finish, in each
    /// second.
    fn late(seconds: impl Iterator<Item = (u64, u64)>) -> u64 {
        let (mut lateness, mut came, mut done, mut late) = (Lateness::default(), 0, 0, 0);
        for (second, (comes, ends)) in seconds.enumerate() {
            came += comes;
            done += ends;
            late += lateness.measured(second as u64 * SECOND, done, came - done);
        }
        late
    }

    #[test]
    fn what_is_done_within_a_minute_is_never_late() {
        assert_eq!(late((0..600).map(|second| (10, if second < 30 { 0 } else { 10 }))), 0);
    }

    #[test]
    fn an_outage_spends_the_budget_while_it_lasts_and_each_version_once() {
        let outage = |length: u64| late((0..length).map(|second| (10, if second < 5 { 10 } else { 0 })));
        assert_eq!((outage(60), outage(65), outage(66), outage(125)), (0, 0, 10, 600));
        // In the end everything is done at once. The late versions stay counted, and are not counted again.
        let healed = (0..300).map(|second| {
            (
                10,
                if second < 5 {
                    10
                } else if second == 125 {
                    1_210
                } else if second < 125 {
                    0
                } else {
                    10
                },
            )
        });
        assert_eq!(late(healed), 600);
    }

    #[test]
    fn what_was_there_before_becomes_late_a_minute_after_it_was_first_seen() {
        let mut lateness = Lateness::default();
        assert_eq!(lateness.measured(0, 0, 1_000), 0);
        assert_eq!(lateness.measured(59 * SECOND, 400, 600), 0);
        assert_eq!(lateness.measured(60 * SECOND, 400, 600), 600);
        assert_eq!(lateness.measured(200 * SECOND, 400, 600), 0);
    }

    #[test]
    fn what_was_judged_is_added_up_from_the_first_measurement_on() {
        let mut lateness = Lateness::default();
        assert_eq!(lateness.judged(), None);
        lateness.measured(7 * SECOND, 0, 5);
        for waited_ms in [100, IN_TIME_MS, IN_TIME_MS + 1] {
            lateness.acked(waited_ms);
        }
        lateness.measured(67 * SECOND, 2, 3);
        lateness.measured(68 * SECOND, 3, 2);
        assert_eq!(lateness.judged(), Some(Judged { since: 7 * SECOND, in_time: 2, late: 3 }));
    }
}
