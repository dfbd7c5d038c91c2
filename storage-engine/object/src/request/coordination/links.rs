//! Keeps what the replicators have reported about their links, and issues the barriers that the links pass.
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage_drive::entropy;
use storage_protocol::coordination::{Barrier, LinkState};
use tokio::sync::watch;
use tokio::time::Instant;

/// How long a report is valid. A replicator reports several times per second, so it has stopped or lost the link by then.
const REPORT_VALID: Duration = Duration::from_secs(2);

/// A position between two barriers. The barriers that are issued after it cover everything that was committed before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mark(u64);

/// The last report on each link, by destination ID.
#[derive(Default)]
pub(super) struct Links {
    reports: watch::Sender<BTreeMap<String, (Instant, LinkState)>>,
    session: OnceLock<u64>,
    ticks: AtomicU64,
}

impl Links {
    pub(super) fn report(&self, states: Vec<LinkState>) {
        let now = Instant::now();
        self.reports.send_modify(|reports| {
            reports.retain(|_, (at, _)| now - *at < REPORT_VALID);
            reports.extend(states.into_iter().map(|state| (state.destination.clone(), (now, state))));
        });
    }

    /// Returns a receiver that wakes at each report.
    pub(super) fn changes(&self) -> watch::Receiver<BTreeMap<String, (Instant, LinkState)>> {
        self.reports.subscribe()
    }

    pub(super) fn issue(&self, millis: u64) -> Barrier {
        let session = *self.session.get_or_init(|| entropy::id().as_u64_pair().1);
        Barrier { session, tick: self.ticks.fetch_add(1, Ordering::SeqCst) + 1, millis }
    }

    pub(super) fn mark(&self) -> Mark {
        Mark(self.ticks.load(Ordering::SeqCst))
    }

    fn read<T>(&self, destination: &str, read: impl FnOnce(&LinkState) -> Option<T>) -> Option<T> {
        let reports = self.reports.borrow();
        reports.get(destination).filter(|(at, _)| at.elapsed() < REPORT_VALID).and_then(|(_, state)| read(state))
    }

    pub(super) fn is_up(&self, destination: &str) -> bool {
        self.read(destination, |state| Some(state.is_up)) == Some(true)
    }

    /// Whether the link is up and its lag is below `millis`.
    pub(super) fn is_within(&self, destination: &str, millis: u64) -> bool {
        self.read(destination, |state| state.lag_millis.filter(|lag| state.is_up && *lag < millis)).is_some()
    }

    /// Whether the link's lag is known to be above `millis`.
    pub(super) fn is_behind(&self, destination: &str, millis: u64) -> bool {
        self.read(destination, |state| state.lag_millis).is_some_and(|lag| lag > millis)
    }

    /// Returns the newest barrier of this process that the link to `destination` has passed.
    pub(super) fn passed(&self, destination: &str) -> Option<Barrier> {
        self.read(destination, |state| state.passed.filter(|barrier| Some(&barrier.session) == self.session.get()))
    }

    /// Whether the destination has every change that was committed before `mark`.
    pub(super) fn has_passed(&self, destination: &str, mark: Mark) -> bool {
        self.passed(destination).is_some_and(|barrier| barrier.tick > mark.0)
    }
}
