//! [`SpeedTest`]: makes the probe of a remote drive take as long as a shard would on its link.
//!
//! A probe alone is too small to notice a link that has little bandwidth. With the test, the watchdog treats the drives behind
//! such a link like slow disks, and uploads leave them out.
//!
//! While any request is late, the watchdog probes all drives once a second. Testing every link that often would cost the primary
//! 4 Mbit/s for each other node, so a link that has passed is trusted for a while. A link over which this node moves hardly any
//! data is trusted for longer, as when the other nodes transfer the bodies.
use super::connection::{Connection, UntilReply};
use super::message::{Request, ShardOp};
use bytes::Bytes;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

const TEST_BYTES: usize = 512 << 10;
/// No shard file has this number, so every release discards the bytes and replies.
const NO_STREAM: u64 = u64::MAX;
/// The interval in which a speed test is timed. Counting ticks keeps a starved process from marking the link as slow.
const TICK: Duration = Duration::from_millis(25);
/// A link that carries less than this in a tick, which is about 16 Mbit/s, is slow.
const TICK_BYTES_MIN: u64 = 50_000;
/// For how long a link that has passed a test is not tested again.
const TRUSTED_FOR: Duration = Duration::from_secs(10);
/// The same for a link without shard traffic. It is still tested, because a slow primary only hands over if most links are slow.
const IDLE_TRUSTED_FOR: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(super) struct SpeedTest {
    /// When the link has last passed a test. The lock is held during a test.
    passed_at: Mutex<Option<Instant>>,
    /// The bytes of shard files that the link has carried. They tell a busy link from a slow one.
    carried_bytes: AtomicU64,
    /// The bytes that this node has sent or asked for since the link last passed a test, whether or not they have arrived.
    demanded_bytes: AtomicU64,
}

impl SpeedTest {
    pub fn count(&self, bytes: usize) {
        self.carried_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts the data of a request before it is sent.
    pub fn note_demand(&self, bytes: usize) {
        self.demanded_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Tests the link, and returns whether it is slow. Returns `None` if no test is due, or after waiting for one that was
    /// running already.
    pub async fn run(&self, shards: &Connection) -> Option<bool> {
        let transfer = async {
            let op = ShardOp::Write { bytes: Bytes::from(vec![0; TEST_BYTES]), skip_cache: None };
            shards.send(&Request::Shard { stream: NO_STREAM, op }, UntilReply::default()).reply().await;
        };
        self.time(transfer).await
    }

    /// Runs and judges a transfer of [`TEST_BYTES`], if a test is due.
    async fn time(&self, transfer: impl Future<Output = ()>) -> Option<bool> {
        let Ok(mut passed_at) = self.passed_at.try_lock() else {
            drop(self.passed_at.lock().await);
            return None;
        };
        let is_in_use = self.demanded_bytes.load(Ordering::Relaxed) >= TEST_BYTES as u64;
        let trusted_for = if is_in_use { TRUSTED_FOR } else { IDLE_TRUSTED_FOR };
        if passed_at.is_some_and(|at| at.elapsed() < trusted_for) {
            return None;
        }

        let (before, mut ticks) = (self.carried_bytes.load(Ordering::Relaxed), 0);
        let mut transfer = pin!(transfer);
        while timeout(TICK, &mut transfer).await.is_err() {
            ticks += 1;
        }
        self.count(TEST_BYTES);

        let is_slow = self.carried_bytes.load(Ordering::Relaxed) - before < ticks * TICK_BYTES_MIN;
        if !is_slow {
            *passed_at = Some(Instant::now());
            self.demanded_bytes.store(0, Ordering::Relaxed);
        }
        Some(is_slow)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{advance, sleep};

    #[tokio::test(start_paused = true)]
    async fn a_fast_link_is_tested_seldom_and_a_slow_one_with_every_probe() {
        let test = SpeedTest::default();
        let probe = async |millis| test.time(sleep(Duration::from_millis(millis))).await;
        test.note_demand(TEST_BYTES);
        assert_eq!(probe(10).await, Some(false));
        test.note_demand(TEST_BYTES);
        assert_eq!(probe(500).await, None);

        advance(TRUSTED_FOR).await;
        assert_eq!(probe(500).await, Some(true));
        assert_eq!(probe(500).await, Some(true));
        assert_eq!(probe(10).await, Some(false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_link_that_carries_less_than_a_test_is_trusted_for_longer() {
        let test = SpeedTest::default();
        assert_eq!(test.time(async {}).await, Some(false));

        advance(TRUSTED_FOR).await;
        test.note_demand(TEST_BYTES - 1);
        assert_eq!(test.time(async {}).await, None);
        test.note_demand(1);
        assert_eq!(test.time(async {}).await, Some(false));

        advance(IDLE_TRUSTED_FOR).await;
        assert_eq!(test.time(async {}).await, Some(false));
    }
}
