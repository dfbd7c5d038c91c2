//! Bucket fences: temporary blocks on S3 requests to a bucket, which a failover drill sets to simulate an outage.
//!
//! The S3 API checks for a fence before it handles a request. Replicators use the private API and are not affected.
//! Fences exist only in memory and have an expiry time, so a restart or a timeout lifts one that a drill leaves behind.
use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;
use storage_drive::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

/// The maximum time for which a failover drill can block S3 requests to a bucket. No drill takes longer.
pub const FENCE_MAX: Duration = Duration::from_secs(3600);
/// How long to wait for writes that began before the fence.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(8);
/// How often to check whether they have ended.
const POLL: Duration = Duration::from_millis(5);
/// Buckets remembered before those without writes under way are forgotten.
const BUCKETS_MAX: usize = 256;

/// The fences of a store: temporary blocks on S3 requests to a bucket, which failover drills set to simulate an outage.
#[derive(Debug, Default)]
pub struct Fences(Mutex<FenceState>);

#[derive(Debug, Default)]
struct FenceState {
    fences: BTreeMap<String, BucketFence>,
    /// By bucket, a counter that each write under way holds a reference to; a new fence starts a new counter.
    writing: BTreeMap<String, Arc<()>>,
}

#[derive(Debug)]
struct BucketFence {
    drill: String,
    /// Whether reads are rejected too.
    shuts_reads: bool,
    until: Instant,
}

/// Describes why a request was rejected: a failover drill has temporarily blocked (fenced) its bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fenced {
    /// The ID of the failover drill that has blocked the bucket.
    pub drill: String,
    /// Whether reads are rejected as well as writes.
    pub shuts_reads: bool,
    /// The time until the drill's block on the bucket expires.
    pub left: Duration,
}

/// A guard that marks a write as in flight until it is dropped.
#[derive(Debug)]
pub struct WriteInProgress(#[expect(dead_code, reason = "it is counted, not read")] Arc<()>);

impl Fences {
    /// Blocks S3 writes to a bucket for a failover drill, and reads too if `shuts_reads` is set. The block (fence)
    /// expires after `ttl`, which is capped at [`FENCE_MAX`].
    pub fn set(&self, bucket: &str, drill: &str, shuts_reads: bool, ttl: Duration) {
        let until = Instant::now() + ttl.min(FENCE_MAX);
        let fence = BucketFence { drill: drill.into(), shuts_reads, until };
        self.state().fences.insert(bucket.into(), fence);
    }

    /// Removes the block (fence) that a failover drill has set on S3 requests, if there is one.
    pub fn lift(&self, bucket: &str, drill: &str) {
        let mut state = self.state();
        if state.fences.get(bucket).is_some_and(|fence| fence.drill == drill) {
            state.fences.remove(bucket);
        }
    }

    /// Registers an in-flight write. Call it before [`Fences::check`], so that a drill that blocks the bucket at the
    /// same time either rejects the write or can wait for it.
    pub fn write(&self, bucket: &str) -> WriteInProgress {
        let mut state = self.state();
        if state.writing.len() >= BUCKETS_MAX {
            state.writing.retain(|_, mark| Arc::strong_count(mark) > 1);
        }
        WriteInProgress(state.writing.entry(bucket.into()).or_default().clone())
    }

    /// Whether a write to one of the selected buckets is in flight.
    pub(crate) fn has_writes(&self, selects: impl Fn(&str) -> bool) -> bool {
        self.state().writing.iter().any(|(bucket, mark)| Arc::strong_count(mark) > 1 && selects(bucket))
    }

    /// Waits for all writes that were registered before this call to finish. Returns `false` on timeout.
    pub async fn drain_writes(&self, bucket: &str) -> bool {
        let Some(begun) = self.state().writing.insert(bucket.into(), Arc::default()) else { return true };
        let ended = async {
            while Arc::strong_count(&begun) > 1 {
                sleep(POLL).await;
            }
        };
        timeout(DRAIN_TIMEOUT, ended).await.is_ok()
    }

    /// Returns the failover drill's block (fence) that rejects this request, or `None` if the request may proceed.
    pub fn check(&self, bucket: &str, is_write: bool) -> Option<Fenced> {
        let mut state = self.state();
        let fence = state.fences.get(bucket)?;
        let left = fence.until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            state.fences.remove(bucket);
            return None;
        }
        let is_shut = is_write || fence.shuts_reads;
        is_shut.then(|| Fenced { drill: fence.drill.clone(), shuts_reads: fence.shuts_reads, left })
    }

    fn state(&self) -> MutexGuard<'_, FenceState> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_fence_turns_away_what_it_shuts_and_ends_by_itself() {
        let fences = Fences::default();
        let lets = |bucket: &str| [true, false].map(|is_write| fences.check(bucket, is_write).is_none());
        fences.set("orders", "d1", false, Duration::from_secs(10));
        assert_eq!((lets("orders"), lets("logs")), ([false, true], [true, true]));
        fences.set("orders", "d1", true, Duration::from_secs(10));
        assert_eq!(lets("orders"), [false, false]);
        let left = Duration::from_secs(10);
        assert_eq!(fences.check("orders", true), Some(Fenced { drill: "d1".into(), shuts_reads: true, left }));
        fences.lift("orders", "another");
        assert_eq!(lets("orders"), [false, false], "another drill's lift");
        sleep(Duration::from_secs(10)).await;
        assert_eq!(lets("orders"), [true, true]);
        fences.set("orders", "d1", true, Duration::from_secs(7200));
        sleep(FENCE_MAX).await;
        assert_eq!(lets("orders"), [true, true], "no fence is longer than any drill");
        fences.set("orders", "d1", true, Duration::from_secs(10));
        fences.lift("orders", "d1");
        assert_eq!(lets("orders"), [true, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_fence_waits_for_the_writes_before_it_and_no_others() {
        let fences = Fences::default();
        assert!(fences.drain_writes("orders").await);
        let (before, other) = (fences.write("orders"), fences.write("logs"));
        let quiet = fences.drain_writes("orders");
        let mut quiet = std::pin::pin!(quiet);
        assert!(timeout(Duration::from_secs(1), &mut quiet).await.is_err(), "a write is under way");
        let after = fences.write("orders");
        drop(before);
        assert!(quiet.await, "one that began after the fence is not waited for");
        drop((after, other));
        let _stuck = fences.write("orders");
        assert!(!fences.drain_writes("orders").await, "it is not waited for for ever");
        for n in 0..2 * BUCKETS_MAX {
            drop(fences.write(&n.to_string()));
        }
        assert!(fences.state().writing.len() <= BUCKETS_MAX + 1);
    }
}
