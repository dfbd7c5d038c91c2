//! [`Backpressure`]: delays writes while compaction frees space, instead of rejecting them.
//!
//! Overwrites can fill a disk faster than compaction frees it. The store should then slow down rather than report that
//! it is full. Compaction frees a whole segment at a time, so a single threshold would alternate between bursts and
//! stalls. Instead, the interval between writes grows with the [pressure](storage_drive::Space::pressure), until they
//! use space as fast as it is freed.
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

/// The longest time that backpressure delays a write.
const WAIT_MAX: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// The write rate at a space pressure of 0.5. It is nine times as high at 0.1, and a ninth at 0.9.
const BYTES_PER_SECOND: f64 = 8e6;
/// The least and the most bytes that a write counts for. Even an empty object has records, and a large one must not
/// hold up the queue: its shards are files, which need no compaction.
const COUNTED_BYTES: (u64, u64) = (4 << 10, 1 << 20);

#[derive(Default)]
pub(crate) struct Backpressure {
    /// The guard that [`Backpressure::freeing`] hands out. It has one more owner for each drive on which space is being
    /// freed.
    freeing: Arc<()>,
    /// When the last write was due. Writes queue for this lock, so only the first one measures the disks.
    line: Mutex<Option<Instant>>,
}

impl Backpressure {
    /// Signals that space is being reclaimed, until the returned guard is dropped.
    pub fn freeing(&self) -> Arc<()> {
        self.freeing.clone()
    }

    /// Waits for the turn of a write of `bytes`, while reclamation is running. Returns `false` if it did not come in time.
    pub async fn admit(&self, bytes: u64, pressure: impl Fn() -> f64) -> bool {
        let pressure = || if Arc::strong_count(&self.freeing) > 1 { pressure() } else { 0.0 };
        let wait = async {
            let mut line = self.line.lock().await;
            loop {
                let now = Instant::now();
                let look_again = now + LOOK_EVERY;
                match interval(bytes, pressure()).map(|interval| line.map_or(now, |last| last + interval)) {
                    Some(due) if due <= now => {
                        // Timers are coarser than the intervals, so the next writes may make up for a short delay.
                        *line = Some(now - LOOK_EVERY.min(now - due));
                        return;
                    }
                    due => sleep_until(due.map_or(look_again, |due| due.min(look_again))).await,
                }
            }
        };
        pressure() == 0.0 || timeout(WAIT_MAX, wait).await.is_ok()
    }
}

/// Returns how long after the previous write one of `bytes` may begin, or `None` if it must wait for space.
fn interval(bytes: u64, pressure: f64) -> Option<Duration> {
    let seconds = bytes.clamp(COUNTED_BYTES.0, COUNTED_BYTES.1) as f64 / BYTES_PER_SECOND;
    (pressure < 1.0).then(|| Duration::from_secs_f64(seconds * pressure / (1.0 - pressure)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn writes_wait_until_there_is_room_or_no_more_is_coming() {
        for (frees_for, lacks_for, waits_for) in [(0, 99, 0), (99, 0, 0), (99, 3, 3), (2, 99, 2), (99, 99, 5)] {
            let (backpressure, begun) = (Backpressure::default(), Instant::now());
            let collector = async {
                let _freeing = backpressure.freeing();
                sleep(Duration::from_secs(frees_for)).await;
            };
            let write = async || {
                let is_admitted = backpressure.admit(1, || f64::from(begun.elapsed().as_secs() < lacks_for)).await;
                assert_eq!(is_admitted, waits_for < 5);
                begun.elapsed().as_secs()
            };
            assert_eq!(tokio::join!(collector, write(), write()), ((), waits_for, waits_for));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn writes_are_spread_evenly_although_space_is_freed_in_bursts() {
        let (backpressure, begun) = (Backpressure::default(), Instant::now());
        let _freeing = backpressure.freeing();
        let written = Cell::new(0.0_f64);
        // Every two seconds, a segment is freed that has room for 1,000 writes.
        let pressure = || ((written.get() - (begun.elapsed().as_secs() / 2 * 1_000) as f64) / 8_000.0).clamp(0.0, 1.0);
        let client = async |_| {
            while begun.elapsed().as_secs() < 30 {
                let asked = Instant::now();
                assert!(backpressure.admit(4 << 10, pressure).await);
                assert!(asked.elapsed() < Duration::from_millis(100), "{:?}", asked.elapsed());
                written.set(written.get() + 1.0);
            }
        };
        futures::future::join_all((0..16).map(client)).await;
        assert!((15_000.0..23_000.0).contains(&written.get()), "{written:?} writes");
    }
}
