//! [`SpeedTest`]: makes the probe of a remote drive take as long as a shard would on its link.
//!
//! A probe alone is too small to notice a link that has little bandwidth. With the test, the watchdog treats the drives behind
//! such a link like slow disks, and uploads leave them out.
use super::connection::{Connection, UntilReply};
use super::message::{Request, ShardOp};
use bytes::Bytes;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::timeout;

const TEST_BYTES: usize = 512 << 10;
/// No shard file has this number, so every release discards the bytes and replies.
const NO_STREAM: u64 = u64::MAX;
/// Time is counted in ticks, so a process that is starved does not blame the link.
const TICK: Duration = Duration::from_millis(25);
/// A link that carries less than this in a tick, which is about 16 Mbit/s, is slow.
const TICK_BYTES_MIN: u64 = 50_000;

#[derive(Default)]
pub(super) struct SpeedTest {
    running: Mutex<()>,
    /// The bytes of shard files that the link has carried. They tell a busy link from a slow one.
    carried_bytes: AtomicU64,
}

impl SpeedTest {
    pub fn count(&self, bytes: usize) {
        self.carried_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Tests the link, and returns whether it is slow. If a test is running, it waits for that one and returns `None`.
    pub async fn run(&self, shards: &Connection) -> Option<bool> {
        let Ok(_running) = self.running.try_lock() else {
            drop(self.running.lock().await);
            return None;
        };
        let op = ShardOp::Write { bytes: Bytes::from(vec![0; TEST_BYTES]), skip_cache: None };
        let (before, mut ticks) = (self.carried_bytes.load(Ordering::Relaxed), 0);
        let mut reply = pin!(shards.send(&Request::Shard { stream: NO_STREAM, op }, UntilReply::default()).reply());
        while timeout(TICK, &mut reply).await.is_err() {
            ticks += 1;
        }
        self.count(TEST_BYTES);
        Some(self.carried_bytes.load(Ordering::Relaxed) - before < ticks * TICK_BYTES_MIN)
    }
}
