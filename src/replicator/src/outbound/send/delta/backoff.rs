//! Limits what wrong guesses cost, by exponential backoff that counts units.
use std::time::Duration;
use tokio::time::Instant;

/// How many units are skipped after the first miss in a row, after the second, and so on.
const SKIPPED_UNITS: [u32; 4] = [1, 7, 31, 127];
/// Misses are forgotten after this time, so that one unusual dump does not cost the next day's.
const FORGET_AFTER: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(super) struct Backoff {
    misses: usize,
    to_skip: u32,
    missed_at: Option<Instant>,
}

impl Backoff {
    /// Whether to try the next unit. If not, it counts as skipped.
    pub fn admit(&mut self, now: Instant) -> bool {
        if self.missed_at.is_some_and(|at| now >= at + FORGET_AFTER) {
            *self = Backoff::default();
        }
        let is_due = self.to_skip == 0;
        self.to_skip = self.to_skip.saturating_sub(1);
        is_due
    }

    pub fn record(&mut self, is_hit: bool, now: Instant) {
        if is_hit {
            *self = Backoff::default();
            return;
        }
        self.to_skip = SKIPPED_UNITS[self.misses];
        self.misses = (self.misses + 1).min(SKIPPED_UNITS.len() - 1);
        self.missed_at = Some(now);
    }
}
