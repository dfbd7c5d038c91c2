//! Lets early chunks use only the time in which no acknowledged changes queue for the network to their peer.
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// The early chunks for one peer that are held in memory until the connection has taken them.
const CHUNKS_AT_ONCE: usize = 3;
/// Less waiting data than this is a trickle, which would otherwise keep early chunks from ever starting.
const QUEUE_BYTES_MIN: u64 = 1 << 20;
/// The least that a version counts, so that a backlog of tiny versions is a queue too.
const VERSION_BYTES_MIN: u64 = 16 << 10;
/// How often a waiting chunk checks whether a limit is still reached.
const RECHECK_AFTER: Duration = Duration::from_millis(250);

/// What the links to one peer share.
pub(crate) struct SpareTime {
    slots: Arc<Semaphore>,
    waiting_bytes: AtomicU64,
    shortened: Notify,
}

impl Default for SpareTime {
    fn default() -> Self {
        let slots = Arc::new(Semaphore::new(CHUNKS_AT_ONCE));
        SpareTime { slots, waiting_bytes: AtomicU64::new(0), shortened: Notify::new() }
    }
}

/// Acknowledged data that the connection has not taken yet.
pub(crate) struct Waiting {
    spare_time: Arc<SpareTime>,
    bytes: u64,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let before = self.spare_time.waiting_bytes.fetch_sub(self.bytes, Ordering::SeqCst);
        let after = before - self.bytes;
        if after == 0 || is_spare(after, false) != is_spare(before, false) {
            self.spare_time.shortened.notify_waiters();
        }
    }
}

/// Whether an early chunk may begin. At a limit, it would take its share even from a trickle.
fn is_spare(waiting_bytes: u64, is_at_limit: bool) -> bool {
    if is_at_limit { waiting_bytes == 0 } else { waiting_bytes < QUEUE_BYTES_MIN }
}

impl SpareTime {
    pub fn note_waiting(self: &Arc<Self>, bytes: u64) -> Waiting {
        let bytes = bytes.clamp(VERSION_BYTES_MIN, QUEUE_BYTES_MIN);
        self.waiting_bytes.fetch_add(bytes, Ordering::SeqCst);
        Waiting { spare_time: self.clone(), bytes }
    }

    /// Waits until an early chunk may begin. The chunk must keep the permit while it is in memory.
    pub async fn turn(&self, is_at_limit: impl Fn() -> bool) -> OwnedSemaphorePermit {
        let permit = self.slots.clone().acquire_owned().await.expect("the semaphore is never closed");
        loop {
            let shortened = self.shortened.notified();
            if is_spare(self.waiting_bytes.load(Ordering::SeqCst), is_at_limit()) {
                return permit;
            }
            let _ = tokio::time::timeout(RECHECK_AFTER, shortened).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test(start_paused = true)]
    async fn a_queue_of_acknowledged_changes_goes_first_but_a_trickle_only_at_a_limit() {
        let spare_time = Arc::<SpareTime>::default();
        let may_begin = |is_at_limit: bool| spare_time.turn(move || is_at_limit).now_or_never().is_some();

        let _trickle = spare_time.note_waiting(100);
        assert_eq!([may_begin(false), may_begin(true)], [true, false]);

        let queue = Vec::from_iter((0..64).map(|_| spare_time.note_waiting(100)));
        let mut turn = std::pin::pin!(spare_time.turn(|| false));
        assert!(futures::poll!(turn.as_mut()).is_pending());
        drop(queue);
        assert!(futures::poll!(turn.as_mut()).is_ready());
    }

    #[tokio::test]
    async fn only_a_few_chunks_for_a_peer_are_in_memory() {
        let spare_time = SpareTime::default();
        let permits = Vec::from_iter((0..10).map_while(|_| spare_time.turn(|| false).now_or_never()));
        assert_eq!(permits.len(), CHUNKS_AT_ONCE);
    }
}
