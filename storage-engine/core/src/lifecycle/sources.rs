//! Decides when a lifecycle scan may begin in a bucket that other sites, its *sources*, can change.
//!
//! A source can cancel an expiry with a tag, a rule, an overwrite or a lock. A scan therefore waits until this site has the
//! sources' changes, and only handles what was due by then. See `docs/decisions/tombstones.md`.
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The operation of the private API that passes [`Receipts`] to the store, and returns its [`Waits`].
pub const OPERATION: &str = "LifecycleSources";
/// The suffix of a bucket name with which the store asks on behalf of views. They need only the changes to objects. A replicator
/// of release 0.4.0 finds no sources for such a name. A later one always sends a receipt for the suffix alone, which holds for
/// every bucket.
pub const OF_VIEW: &str = "@view";
/// The time for a link that has just reconnected to send the bucket's rules, which are not part of its backlog.
const RULES_MILLIS: u64 = 5_000;
/// By how much a round may exceed twice the length of the one before.
const SLACK_MILLIS: u64 = 60_000;

/// What the site has received, by bucket name.
pub type Receipts = BTreeMap<String, Receipt>;
/// The scans that wait, by bucket name.
pub type Waits = BTreeMap<String, Wait>;

/// What the site has received from the sources of one bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Receipt {
    NoSources,
    /// The site has every change that a source made before this time, in Unix milliseconds.
    Until(u64),
}

/// A scan that waits for the sources of its bucket.
///
/// It waits in rounds, each for the changes from before its start. After an outage, the first round ends at the beginning of
/// the backlog, and the second takes in the rest. A constant lag only delays the scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    /// When the wait began, in Unix milliseconds.
    pub since_millis: u64,
    /// The present round ends once the site has the changes from before this time.
    pub until_millis: u64,
    /// How long the previous round took.
    #[serde(skip)]
    last_round_millis: Option<u64>,
}

impl Wait {
    pub fn new(now_millis: u64) -> Wait {
        Wait { since_millis: now_millis, until_millis: now_millis, last_round_millis: None }
    }

    /// Takes note of a receipt. If that ends the wait, returns the time by which the scan's actions must have been due.
    pub fn take(&mut self, receipt: Receipt, now_millis: u64) -> Option<u64> {
        let Receipt::Until(received_millis) = receipt else { return Some(now_millis) };

        let was_clock_set_back = now_millis < self.since_millis;
        if was_clock_set_back {
            *self = Wait::new(now_millis);
            return None;
        }
        if received_millis < self.until_millis {
            return None;
        }

        // A round that took much longer than the last one has included an outage.
        let round_millis = now_millis.saturating_sub(self.until_millis);
        if self.last_round_millis.is_some_and(|last| round_millis <= 2 * last + SLACK_MILLIS) {
            return Some(received_millis.min(now_millis));
        }
        self.last_round_millis = Some(round_millis);
        self.until_millis = now_millis + RULES_MILLIS;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    const MINUTE: u64 = 60_000;
    const START: u64 = 1_000_000 * MINUTE;

    /// Passes a receipt every half minute. Returns when the wait ends, and the time that it gives to the scan.
    fn run(received_at: impl Fn(u64) -> u64) -> (u64, u64) {
        let mut wait = Wait::new(START);
        let mut times = (0..100_000).map(|step| START + step * MINUTE / 2);
        times.find_map(|now| Some((now, wait.take(Receipt::Until(received_at(now)), now)?))).expect("the wait ends")
    }

    #[test]
    fn a_bucket_without_sources_does_not_wait() {
        assert_eq!(Wait::new(START).take(Receipt::NoSources, START + 1), Some(START + 1));
    }

    #[test]
    fn a_clock_that_was_set_back_begins_the_wait_again() {
        let mut wait = Wait::new(START);
        assert_eq!(wait.take(Receipt::Until(START), MINUTE), None);
        assert_eq!(wait, Wait::new(MINUTE));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_constant_lag_delays_a_scan_by_two_rounds(lag in 0..3_000 * MINUTE) {
            let (ended, horizon) = run(|now| now - lag);
            prop_assert!(START <= horizon && horizon <= ended - lag);
            prop_assert!(ended <= START + 2 * lag + 2 * MINUTE);
        }

        /// The outage begins before the wait or within its first two rounds. Its backlog then arrives in order.
        #[test]
        fn no_scan_begins_before_the_whole_backlog_of_an_outage_has_arrived(
            cut in START - 5 * MINUTE..START + RULES_MILLIS,
            outage in 10 * MINUTE..5_000 * MINUTE,
            speed in 2u64..1_000,
        ) {
            let mended = cut + outage;
            let (ended, horizon) = run(|now| (cut + now.saturating_sub(mended) * speed).min(now));
            prop_assert!(mended < horizon && horizon <= ended);
        }
    }
}
