//! A token bucket for a bandwidth limit that several links share. It only calculates when bytes may be sent;
//! `replicator/outbound/send/limits.rs` does the waiting.
//!
//! Interactive rules have priority over bulk rules, except for one turn in eight, so bulk traffic is never starved.

/// How much unused bandwidth may be saved up, as a time. 100 ms smooths out jitter without allowing a large burst.
const BURST_MICROS: u64 = 100_000;
/// For how long a refund can be used. It must not allow a burst after a pause.
const REFUND_MICROS: u64 = 1_000_000;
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
    /// Bytes that were charged but not sent. They are used first, so they never exceed what was charged in advance at one time.
    refunded_bytes: u64,
    refunded_at_micros: u64,
}

impl TokenBucket {
    /// Sets the bandwidth limit, or removes it with `None`. Setting the same limit again has no effect.
    pub fn set(&mut self, bytes_per_second: Option<u64>) {
        if self.rate != bytes_per_second {
            *self = TokenBucket { rate: bytes_per_second, ..TokenBucket::default() };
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
        if self.rate.is_none() {
            return Ok(());
        }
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
        self.charge(now_micros, bytes);
        Ok(())
    }

    /// Corrects a charge once it is known how many bytes were sent for it, after compression and padding.
    pub fn settle(&mut self, now_micros: u64, charged_bytes: u64, sent_bytes: u64) {
        if self.rate.is_none() {
            return;
        }
        if sent_bytes > charged_bytes {
            return self.charge(now_micros, sent_bytes - charged_bytes);
        }
        self.expire_refund(now_micros);
        self.refunded_bytes = self.refunded_bytes.saturating_add(charged_bytes - sent_bytes);
        self.refunded_at_micros = now_micros;
    }

    fn charge(&mut self, now_micros: u64, bytes: u64) {
        let Some(rate) = self.rate else { return };
        self.expire_refund(now_micros);
        let prepaid_bytes = bytes.min(self.refunded_bytes);
        self.refunded_bytes -= prepaid_bytes;

        let micros = u128::from(bytes - prepaid_bytes) * 1_000_000 / u128::from(rate.max(1));
        let start = self.free_at_micros.max(now_micros.saturating_sub(BURST_MICROS));
        self.free_at_micros = start.saturating_add(u64::try_from(micros).unwrap_or(u64::MAX));
    }

    /// The time that a refund can be used begins when the bucket lets bytes pass again.
    fn expire_refund(&mut self, now_micros: u64) {
        if now_micros.saturating_sub(self.refunded_at_micros.max(self.free_at_micros)) > REFUND_MICROS {
            self.refunded_bytes = 0;
        }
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
    fn a_refund_is_used_once_and_not_after_a_pause() {
        for (pause_micros, expected_bytes) in [(0, 900), (2 * REFUND_MICROS, 100)] {
            let mut bucket = TokenBucket::default();
            bucket.set(Some(1_000));
            bucket.take(0, 1_000, Class::Interactive, false).unwrap();
            bucket.settle(0, 1_000, 100);
            let now = 1_000_000 + pause_micros;
            let passed = std::iter::from_fn(|| bucket.take(now, 1, Class::Interactive, false).ok()).count();
            assert_eq!(passed, expected_bytes + 1);
        }
    }

    #[test]
    fn padding_is_charged_afterwards() {
        let mut bucket = TokenBucket::default();
        bucket.set(Some(1_000));
        bucket.take(0, 100, Class::Interactive, false).unwrap();
        bucket.settle(0, 100, 4_000);
        assert_eq!(bucket.take(0, 1, Class::Interactive, false), Err(4_000_000));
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
