//! Records when bytes arrive from a peer, on any of its connections.
//!
//! On a full link with a deep queue, pings and requests time out while data keeps arriving. Only the bytes tell that from an outage.
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// A peer that sends nothing for this long is cut off. An idle one sends a ping every 2 s.
const PAUSE_MIN: Duration = Duration::from_secs(5);

/// When one peer's bytes have arrived at this replicator. It is empty until the first ones do.
#[derive(Debug, Default)]
pub struct Arrivals(Mutex<Option<Stretch>>);

/// The latest time in which bytes arrived without a pause.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    first: Instant,
    last: Instant,
}

impl Arrivals {
    /// Records that bytes have just arrived.
    pub(crate) fn note(&self) {
        let mut stretch = self.0.lock();
        let now = Instant::now();
        let first = match *stretch {
            Some(earlier) if now - earlier.last < PAUSE_MIN => earlier.first,
            _ => now,
        };
        *stretch = Some(Stretch { first, last: now });
    }

    /// Whether bytes have arrived without a pause from `since` until now.
    pub fn are_steady_since(&self, since: Instant) -> bool {
        self.0.lock().is_some_and(|stretch| stretch.first <= since && stretch.last.elapsed() < PAUSE_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn a_pause_counts_while_it_lasts_and_after_it_has_ended() {
        let arrivals = Arrivals::default();
        let began = Instant::now();
        assert!(!arrivals.are_steady_since(began), "the peer may be connected to another replicator");

        for _ in 0..10 {
            arrivals.note();
            advance(PAUSE_MIN / 2).await;
            assert!(arrivals.are_steady_since(began));
        }

        advance(PAUSE_MIN / 2).await;
        assert!(!arrivals.are_steady_since(began));
        arrivals.note();
        assert!(!arrivals.are_steady_since(began));
        assert!(arrivals.are_steady_since(Instant::now()));
    }
}
