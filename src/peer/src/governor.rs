//! Decides which frames are compressed, so that the CPU never becomes the limit in place of the network.
//!
//! While data waits for the network or for a bandwidth limit, every frame is tried. Otherwise saving bytes gains no time, and gets
//! only a share of one core.
use crate::frame::{Compression, Effort};
use bytes::Bytes;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// While the network has room, a connection spends one in this many seconds of a core on saving bytes.
const CORE_SHARE: u32 = 8;
/// For how long an unused share is saved up.
const SAVED_UP_MAX: Duration = Duration::from_secs(2);
/// For how long work beyond the share is remembered.
const OWED_MAX: Duration = Duration::from_secs(1);
/// The most small frames that are skipped after one that did not shrink.
const SKIPS_MAX: u32 = 64;

/// The CPU budget of one connection. It reads no clock.
struct Budget {
    /// When the work so far is paid for.
    paid_at: Instant,
    /// How many small frames are still skipped, and how many were after the last attempt.
    skips_left: u32,
    skips: u32,
}

impl Budget {
    fn new(now: Instant) -> Self {
        Budget { paid_at: now, skips_left: 0, skips: 0 }
    }

    fn has_time(&self, now: Instant) -> bool {
        self.paid_at <= now + SAVED_UP_MAX
    }

    fn spend(&mut self, now: Instant, time: Duration) {
        self.paid_at = (self.paid_at.max(now) + time * CORE_SHARE).min(now + SAVED_UP_MAX + OWED_MAX);
    }

    /// Whether to try a frame although the network has room.
    fn admits(&mut self, now: Instant, effort: Effort) -> bool {
        if effort == Effort::Whole && self.skips_left > 0 {
            self.skips_left -= 1;
            return false;
        }
        self.has_time(now)
    }

    /// Backs off exponentially while small frames do not shrink. A large frame is cheap to judge by its own sample.
    fn record(&mut self, effort: Effort, has_shrunk: bool) {
        if effort == Effort::Whole {
            self.skips = if has_shrunk { 0 } else { (self.skips * 2).clamp(1, SKIPS_MAX) };
            self.skips_left = self.skips;
        }
    }
}

/// Compresses the frames of one connection within its [`Budget`].
pub(crate) struct Governor(Mutex<Budget>);

impl Default for Governor {
    fn default() -> Self {
        Governor(Mutex::new(Budget::new(Instant::now())))
    }
}

impl Governor {
    /// Returns an encoded frame as it is to be sent. `is_limited` tells whether data waits for the network or a bandwidth limit.
    pub fn compress(&self, frame: Bytes, compression: Compression, is_limited: impl FnOnce() -> bool) -> Bytes {
        if compression == Compression::PaddedPatch {
            return compression.apply(&frame).unwrap_or(frame);
        }
        let Some(effort) = compression.effort(&frame) else { return frame };
        let began = Instant::now();
        let is_admitted = self.0.lock().admits(began, effort);
        if !is_admitted && !is_limited() {
            return frame;
        }

        let compressed = compression.apply(&frame);
        let now = Instant::now();
        let mut budget = self.0.lock();
        budget.spend(now, now - began);
        budget.record(effort, compressed.is_some());
        compressed.unwrap_or(frame)
    }

    pub fn has_time(&self) -> bool {
        self.0.lock().has_time(Instant::now())
    }

    pub fn spend(&self, time: Duration) {
        self.0.lock().spend(Instant::now(), time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{Frame, Message};

    const MILLISECOND: Duration = Duration::from_millis(1);

    #[test]
    fn endless_work_gets_an_eighth_of_a_core() {
        let began = Instant::now();
        let (mut budget, mut worked_millis) = (Budget::new(began), 0);
        for millis in 0..80_000 {
            let now = began + MILLISECOND * millis;
            if budget.admits(now, Effort::Sample) {
                budget.spend(now, MILLISECOND);
                worked_millis += 1;
            }
        }
        assert!((10_000..=10_300).contains(&worked_millis), "{worked_millis} ms in 80 s");
    }

    #[test]
    fn small_frames_that_do_not_shrink_are_rarely_tried_until_one_does() {
        let now = Instant::now();
        let mut budget = Budget::new(now);
        let mut attempts = |has_shrunk| {
            let mut count = 0;
            for _ in 0..1_000 {
                assert!(budget.admits(now, Effort::Sample), "large frames are tried all the same");
                if budget.admits(now, Effort::Whole) {
                    budget.record(Effort::Whole, has_shrunk);
                    count += 1;
                }
            }
            count
        };
        assert!(attempts(false) < 25);
        assert!(attempts(true) >= 1_000 - SKIPS_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn without_cpu_time_a_frame_is_compressed_only_under_a_limit() {
        let frame = Frame { stream: 1, message: Message::Data(vec![0; 100_000].into()) }.encode().unwrap();
        let governor = Governor::default();
        let shrinks = |is_limited: bool| governor.compress(frame.clone(), Compression::Plain, || is_limited) != frame;
        governor.spend(Duration::from_hours(1));
        assert_eq!([false, true].map(shrinks), [false, true]);
        tokio::time::sleep(OWED_MAX).await;
        assert!(shrinks(false));
    }
}
