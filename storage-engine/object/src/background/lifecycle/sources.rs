//! Makes the scans of replicated buckets wait for the changes of other sites. `core/src/lifecycle/sources.rs` decides how long.
//!
//! Only the replicator knows a bucket's sources. It asks every second which scans wait, and says what the site has received.
use super::Lifecycles;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use storage_core::lifecycle::sources::{Receipt, Receipts, Wait, Waits};
use tokio::sync::Notify;
use tokio::time::Instant;

/// A replicator that has not asked for this long is down, or is of a release that never asks.
pub(super) const SILENCE_MAX: Duration = Duration::from_mins(1);
/// How long a scan waits before a silent replicator is reported. A restart or an upgrade takes less.
const REPORT_AFTER_MILLIS: u64 = 3_600_000;

/// The scans that wait for the sources of their buckets.
#[derive(Default)]
pub(crate) struct WaitingScans {
    state: Mutex<State>,
    /// Notified when a scan may begin.
    pub(super) released: Notify,
}

#[derive(Default)]
struct State {
    by_bucket: BTreeMap<String, WaitingScan>,
    /// When a replicator last asked.
    asked_at: Option<Instant>,
}

struct WaitingScan {
    wait: Wait,
    has_sources: bool,
    /// The result of the wait, once it has ended.
    horizon_millis: Option<u64>,
    /// Whether the scan has been due since the last call of [`WaitingScans::forget_others`].
    is_due: bool,
}

/// A scan that is due.
pub(super) struct DueScan<'a> {
    pub(super) bucket: &'a str,
    /// When it was to begin, in Unix milliseconds.
    pub(super) due_millis: u64,
    /// Whether the bucket had sources when a replicator last said so.
    pub(super) had_sources: bool,
}

/// Whether a scan may begin.
pub(super) struct Clearance {
    /// The scan handles what was due by this time, in Unix milliseconds. `None` means that it must wait.
    pub(super) horizon_millis: Option<u64>,
    pub(super) has_sources: bool,
}

impl WaitingScans {
    /// Whether a replicator has asked since the store started.
    pub(super) fn were_asked_for(&self) -> bool {
        self.state.lock().asked_at.is_some()
    }

    /// Begins, continues or ends the wait of a scan. `has_verdict` says whether any replicator has checked the store.
    pub(super) fn clear(&self, scan: &DueScan<'_>, has_verdict: bool, now_millis: u64) -> Clearance {
        let mut state = self.state.lock();
        let earlier = state.by_bucket.remove(scan.bucket);
        let has_sources = earlier.as_ref().map_or(scan.had_sources, |it| it.has_sources);

        // While the replicator is down, the site is cut off. That only matters to a bucket with sources.
        let is_replicator_up = state.asked_at.is_some_and(|at| at.elapsed() < SILENCE_MAX);
        let is_of_earlier_release = has_verdict && state.asked_at.is_none();
        if is_of_earlier_release || !(is_replicator_up || has_sources) {
            return Clearance { horizon_millis: Some(now_millis), has_sources };
        }

        // If the rules have changed during the wait, it must begin again.
        let horizon_millis = earlier.as_ref().and_then(|it| it.horizon_millis).filter(|it| *it >= scan.due_millis);
        if horizon_millis.is_none() {
            let wait = earlier.filter(|it| it.horizon_millis.is_none()).map_or(Wait::new(now_millis), |it| it.wait);
            state.by_bucket.insert(scan.bucket.into(), WaitingScan { wait, has_sources, horizon_millis, is_due: true });
        }
        Clearance { horizon_millis, has_sources }
    }

    /// Continues the wait of a scan that is known to be due. Returns `false` if it has none, or that has ended.
    pub(super) fn keep_waiting(&self, bucket: &str) -> bool {
        let mut state = self.state.lock();
        let Some(scan) = state.by_bucket.get_mut(bucket) else { return false };
        scan.is_due = true;
        scan.horizon_millis.is_none()
    }

    /// Returns a bucket whose scan has waited for long, if no replicator is there to end the wait.
    pub(super) fn abandoned(&self, now_millis: u64) -> Option<String> {
        let state = self.state.lock();
        if state.asked_at.is_some_and(|at| at.elapsed() < SILENCE_MAX) {
            return None;
        }
        let is_overdue = |scan: &WaitingScan| {
            scan.horizon_millis.is_none() && now_millis.saturating_sub(scan.wait.since_millis) >= REPORT_AFTER_MILLIS
        };
        state.by_bucket.iter().find(|(_, scan)| is_overdue(scan)).map(|(bucket, _)| bucket.clone())
    }

    /// Forgets the scans that have not been due since the last call, because their rules or buckets are gone.
    pub(super) fn forget_others(&self) {
        self.state.lock().by_bucket.retain(|_, scan| std::mem::take(&mut scan.is_due));
    }
}

impl Lifecycles {
    /// Takes note of what the site has received, and returns the scans that still wait.
    pub fn take_receipts(&self, receipts: &Receipts) -> Waits {
        let now = self.sets.clock.now_millis();
        let mut state = self.waiting.state.lock();
        state.asked_at = Some(Instant::now());

        let mut waits = Waits::new();
        for (bucket, scan) in state.by_bucket.iter_mut().filter(|(_, scan)| scan.horizon_millis.is_none()) {
            if let Some(receipt) = receipts.get(bucket) {
                scan.has_sources = *receipt != Receipt::NoSources;
                scan.horizon_millis = scan.wait.take(*receipt, now);
            }
            if scan.horizon_millis.is_some() {
                self.waiting.released.notify_one();
            } else {
                waits.insert(bucket.clone(), scan.wait);
            }
        }
        waits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_wait_is_reported_only_without_a_replicator() {
        let scans = WaitingScans::default();
        let scan = DueScan { bucket: "photos", due_millis: 0, had_sources: true };
        assert_eq!(scans.clear(&scan, false, 0).horizon_millis, None);
        assert_eq!(scans.abandoned(REPORT_AFTER_MILLIS - 1), None);
        assert_eq!(scans.abandoned(REPORT_AFTER_MILLIS).as_deref(), Some("photos"));

        scans.state.lock().asked_at = Some(Instant::now());
        assert_eq!(scans.abandoned(REPORT_AFTER_MILLIS), None);
    }
}
