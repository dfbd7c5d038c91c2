//! A token bucket for a bandwidth limit that several links share. It only calculates when bytes may be sent;
//! `replicator/outbound/send/limits.rs` does the waiting.
//!
//! Interactive rules have priority over bulk rules, except for one turn in eight, so bulk traffic is never starved.

/// How much unused bandwidth may be saved up, as a time. 100 ms smooths out jitter without allowing a large burst.
const BURST_MICROS: u64 = 100_000;
/// How many times in a row a bulk link yields to an interactive one.
const YIELDS_MAX: u32 = 7;
/// How long a bulk link waits after it has yielded to an interactive one.
const YIELD_MICROS: u64 = 1_000;

/// The priority class of traffic under a bandwidth limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    Interactive,
    Bulk,
}

/// The state of one bandwidth limit.
#[derive(Debug, Default)]
pub struct TokenBucket {
    /// The limit in bytes per second, or `None` if there is no limit.
    rate: Option<u64>,
    free_at_micros: u64,
    gave_way: u32,
}

impl TokenBucket {
    /// Sets the bandwidth limit, or removes it with `None`. Setting the same limit again has no effect.
    pub fn set(&mut self, bytes_per_second: Option<u64>) {
        if self.rate != bytes_per_second {
            (self.rate, self.free_at_micros, self.gave_way) = (bytes_per_second, 0, 0);
        }
    }

    /// Whether there is a limit.
    pub fn is_limited(&self) -> bool {
        self.rate.is_some()
    }

    /// Returns the number of bytes that the limit allows in 100 ms, or `None` if there is no limit.
    pub fn slice_bytes(&self) -> Option<u64> {
        self.rate.map(|rate| (rate / 10).max(1))
    }

    /// Charges `bytes` against the bandwidth limit, if they may be sent now. Set `is_wanted` if an interactive link is
    /// waiting, so that bulk traffic yields to it.
    ///
    /// # Errors
    /// Returns the time at which to try again, on the same clock as `now_micros`.
    pub fn take(&mut self, now_micros: u64, bytes: u64, class: Class, is_wanted: bool) -> Result<(), u64> {
        let Some(rate) = self.rate else { return Ok(()) };
        if self.free_at_micros > now_micros {
            return Err(self.free_at_micros);
        }
        if class == Class::Bulk {
            if is_wanted && self.gave_way < YIELDS_MAX {
                self.gave_way += 1;
                return Err(now_micros.saturating_add(YIELD_MICROS));
            }
            self.gave_way = 0;
        }
        let micros = u128::from(bytes) * 1_000_000 / u128::from(rate.max(1));
        let start = self.free_at_micros.max(now_micros.saturating_sub(BURST_MICROS));
        self.free_at_micros = start.saturating_add(u64::try_from(micros).unwrap_or(u64::MAX));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bulk_gives_way_but_not_for_ever() {
        let mut bucket = TokenBucket::default();
        bucket.set(Some(1000));
        let mut refused = 0;
        while bucket.take(1_000_000, 1, Class::Bulk, true).is_err() {
            refused += 1;
        }
        assert_eq!(refused, YIELDS_MAX);
        assert!(bucket.take(2_000_000, 1, Class::Interactive, true).is_ok());
    }

    #[test]
    fn what_passes_keeps_to_the_rate() {
        let mut bucket = TokenBucket::default();
        bucket.set(Some(1_000));
        let (mut now, mut passed) = (1_000_000, 0);
        while now < 11_000_000 {
            match bucket.take(now, 100, Class::Interactive, false) {
                Ok(()) => passed += 100,
                Err(at) => now = at,
            }
        }
        assert!((10_000..=10_200).contains(&passed), "{passed} bytes in 10 s");
        bucket.set(None);
        assert_eq!(bucket.take(now, u64::MAX, Class::Bulk, true), Ok(()));
    }
}
