//! Paces the background verification of all links of a site together, so that its cost does not grow with their number.
//! A link that waits for its turn has no timer.
use super::REST_MAX;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_object::passes::Passes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};

/// The pages of one queue that may be in progress or next in line.
const PAGES_PER_QUEUE: usize = 4;

#[derive(Default)]
pub(crate) struct Turns {
    pub passes: Passes,
    state: Mutex<State>,
    /// The lock held by the link whose turn is next.
    front: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// The queues of waiting links. Each peer has its own, so that one that hangs does not stop the others. Passes that
    /// have begun use a separate queue, so that a large bucket does not wait for all small ones before each page.
    queues: BTreeMap<(String, bool), Arc<Semaphore>>,
    next_at: Option<Instant>,
}

impl Turns {
    /// Waits until a link may compare a page, and delays the next turn by `rest`. Hold the permit during the page.
    pub(super) async fn take(&self, peer: &str, has_begun: bool, rest: Duration) -> OwnedSemaphorePermit {
        let new_queue = || Arc::new(Semaphore::new(PAGES_PER_QUEUE));
        let queue = self.state.lock().queues.entry((peer.into(), has_begun)).or_insert_with(new_queue).clone();
        let permit = queue.acquire_owned().await.expect("the semaphore is never closed");
        let _front = self.front.lock().await;
        while let Some(at) = self.resting_until() {
            sleep_until(at).await;
        }
        self.delay(rest);
        permit
    }

    /// Delays the next turn of any link.
    pub(super) fn delay(&self, rest: Duration) {
        let now = Instant::now();
        let mut state = self.state.lock();
        let from = state.next_at.map_or(now, |at| at.max(now));
        state.next_at = Some((from + rest).min(now + REST_MAX));
    }

    fn resting_until(&self) -> Option<Instant> {
        self.state.lock().next_at.filter(|at| *at > Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::time::sleep;

    const REST: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn many_links_share_one_rate_and_neither_they_nor_a_hung_peer_stop_a_long_pass() {
        let turns = Arc::new(Turns::default());
        let pages = Arc::new(AtomicUsize::new(0));
        for (peer, page_time) in [("hung", REST * 1_000), ("ams", Duration::ZERO)].repeat(1_000) {
            let (turns, pages) = (turns.clone(), pages.clone());
            tokio::spawn(async move {
                let _turn = turns.take(peer, false, REST).await;
                pages.fetch_add(1, Ordering::Relaxed);
                sleep(page_time).await;
            });
        }
        sleep(REST * 100 - REST / 2).await;
        assert_eq!(pages.load(Ordering::Relaxed), 100);
        turns.delay(REST * 10);
        let since = Instant::now();
        drop(turns.take("ams", true, REST).await);
        assert_eq!(since.elapsed().as_secs(), 10 + PAGES_PER_QUEUE as u64);
    }
}
