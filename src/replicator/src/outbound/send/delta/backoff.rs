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
    has_hit: bool,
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

    /// Whether the last unit that was tried was a hit.
    pub fn has_hit(&self) -> bool {
        self.has_hit
    }

    pub fn is_untried(&self) -> bool {
        !self.has_hit && self.missed_at.is_none()
    }

    pub fn record(&mut self, is_hit: bool, now: Instant) {
        if is_hit {
            *self = Backoff { has_hit: true, ..Backoff::default() };
            return;
        }

        // Units that were tried at the same time count as one miss.
        if self.to_skip == 0 {
            self.to_skip = SKIPPED_UNITS[self.misses];
            self.misses = (self.misses + 1).min(SKIPPED_UNITS.len() - 1);
        }
        self.has_hit = false;
        self.missed_at = Some(now);
    }
}
