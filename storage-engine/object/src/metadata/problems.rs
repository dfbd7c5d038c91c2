//! [`Problems`]: what the store's background tasks have found wrong, for the health report.
mod last_errors;

pub(crate) use last_errors::LastErrors;

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::metrics::Metrics;

/// The current problems with accounts, notification targets and inventory reports.
pub struct Problems {
    metrics: Arc<Metrics>,
    accounts: Mutex<Option<String>>,
    /// Why notification targets refuse the events of buckets, by target and bucket.
    events: Mutex<BTreeMap<(String, String), String>>,
    /// The last error of each inventory report that cannot be written.
    pub inventories: LastErrors,
}

impl Problems {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Self {
        Problems { metrics, accounts: Mutex::default(), events: Mutex::default(), inventories: LastErrors::default() }
    }

    /// Returns a problem with the store's accounts that an operator must fix, if there is one.
    pub fn accounts(&self) -> Option<String> {
        self.accounts.lock().clone()
    }

    /// Sets or clears the problem with the store's accounts. The health report shows this message.
    pub fn set_accounts(&self, problem: Option<String>) {
        *self.accounts.lock() = problem;
    }

    /// Returns one error message for each notification target that is not accepting events.
    pub fn events(&self) -> Vec<String> {
        let held = self.events.lock();
        let mut by_target: BTreeMap<&str, (&str, Vec<&str>)> = BTreeMap::new();
        for ((receiver, bucket), why) in &*held {
            by_target.entry(receiver).or_insert((why, Vec::new())).1.push(bucket);
        }
        let message = |(receiver, (why, buckets)): (&str, (&str, Vec<&str>))| {
            format!(
                "notification target {receiver} is not accepting events from {}; the events stay queued: {why}",
                buckets.join(", ")
            )
        };
        by_target.into_iter().map(message).collect()
    }

    /// Records whether a notification target rejects a bucket's events (`why`), and logs when the target fails or
    /// recovers.
    pub fn note_events(&self, receiver: &str, bucket: &str, why: Option<&str>) {
        let mut held = self.events.lock();
        let refuses = |held: &BTreeMap<(String, String), String>| held.keys().any(|(name, _)| name == receiver);
        let name = (receiver.to_owned(), bucket.to_owned());
        let before = refuses(&held);
        match why {
            Some(why) => drop(held.insert(name, why.to_owned())),
            None => drop(held.remove(&name)),
        }
        match (before, why) {
            (false, Some(why)) => tracing::warn!(
                receiver,
                bucket,
                why,
                "A notification target is not accepting events. They stay queued."
            ),
            (true, None) if !refuses(&held) => {
                tracing::info!(receiver, "The notification target is accepting events again.")
            }
            _ => {}
        }
        self.metrics.receiver_refuses(receiver, refuses(&held));
    }
}
