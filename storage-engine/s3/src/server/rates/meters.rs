//! [`Meters`]: what each limited user and bucket has used, by the generic cell rate algorithm (GCRA). Pure.
//!
//! A meter is the time at which everything that was charged to it has been paid for at the limit's rate.
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;
use storage_services::config::{RateLimit, RateLimits};

/// A user or bucket that has been idle may use this much time's allowance at once.
const BURST: Duration = Duration::from_secs(1);
/// New transfers are refused while the running ones wait longer than this for bandwidth.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The user and the bucket of a request, if it has them.
pub(super) type Subjects<'a> = [Option<&'a str>; 2];

/// The limit that has refused a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Exceeded {
    /// Whether the limit is the user's or the bucket's, as an index into [`Subjects`].
    pub(super) subject: usize,
    pub(super) is_bandwidth: bool,
    pub(super) per_second: u64,
}

#[derive(Clone, Copy, Default)]
struct Meter {
    requests: Duration,
    bytes: Duration,
}

#[derive(Default)]
pub(super) struct Meters {
    limits: RateLimits,
    used: [BTreeMap<String, Meter>; 2],
}

fn meter_after_charge(meter: Duration, now: Duration, amount: u64, per_second: NonZeroU64) -> Duration {
    meter.max(now) + Duration::from_nanos(amount.saturating_mul(1_000_000_000) / per_second)
}

impl Meters {
    /// Applies `limits`, and forgets the meters that are paid for. Returns whether the limits have changed.
    pub(super) fn configure(&mut self, limits: RateLimits, now: Duration) -> bool {
        for used in &mut self.used {
            used.retain(|_, meter| meter.requests.max(meter.bytes) > now);
        }
        std::mem::replace(&mut self.limits, limits) != self.limits
    }

    fn of(&mut self, subject: usize, name: Option<&str>) -> Option<(RateLimit, &mut Meter)> {
        let limits = [&self.limits.users, &self.limits.buckets][subject];
        let limit = *limits.get(name?).or_else(|| limits.get("*"))?;
        Some((limit, self.used[subject].entry(name?.to_owned()).or_default()))
    }

    /// Counts a request, and returns whether a bandwidth limit applies to it. A refused request counts against no limit.
    pub(super) fn admit(&mut self, subjects: Subjects<'_>, is_transfer: bool, now: Duration) -> Result<bool, Exceeded> {
        let mut is_paced = false;
        for (subject, name) in subjects.into_iter().enumerate() {
            let Some((limit, meter)) = self.of(subject, name) else { continue };
            if let Some(rate) = limit.requests_per_second
                && meter_after_charge(meter.requests, now, 1, rate) > now + BURST
            {
                return Err(Exceeded { subject, is_bandwidth: false, per_second: rate.get() });
            }
            if let Some(rate) = limit.bytes_per_second.filter(|_| is_transfer) {
                if meter.bytes > now + BURST + DELAY_MAX {
                    return Err(Exceeded { subject, is_bandwidth: true, per_second: rate.get() });
                }
                is_paced = true;
            }
        }
        for (subject, name) in subjects.into_iter().enumerate() {
            if let Some((RateLimit { requests_per_second: Some(rate), .. }, meter)) = self.of(subject, name) {
                meter.requests = meter_after_charge(meter.requests, now, 1, rate);
            }
        }
        Ok(is_paced)
    }

    /// Returns how many bytes could be transferred now without waiting.
    pub(super) fn spare_bytes(&mut self, subjects: Subjects<'_>, now: Duration) -> u64 {
        let mut spare_bytes = u64::MAX;
        for (subject, name) in subjects.into_iter().enumerate() {
            if let Some((RateLimit { bytes_per_second: Some(rate), .. }, meter)) = self.of(subject, name) {
                let unused = (now + BURST).saturating_sub(meter.bytes.max(now));
                spare_bytes = spare_bytes.min((unused.as_secs_f64() * rate.get() as f64) as u64);
            }
        }
        spare_bytes
    }

    /// Counts bytes, and returns how long they must wait.
    pub(super) fn transfer(&mut self, subjects: Subjects<'_>, bytes: u64, now: Duration) -> Duration {
        let mut paid_at = now;
        for (subject, name) in subjects.into_iter().enumerate() {
            if let Some((RateLimit { bytes_per_second: Some(rate), .. }, meter)) = self.of(subject, name) {
                meter.bytes = meter_after_charge(meter.bytes, now, bytes, rate);
                paid_at = paid_at.max(meter.bytes);
            }
        }
        paid_at.saturating_sub(now + BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meters(users: &[(&str, u64, u64)], buckets: &[(&str, u64, u64)]) -> Meters {
        let limit = |&(name, requests, bytes): &(&str, u64, u64)| {
            let limit =
                RateLimit { requests_per_second: NonZeroU64::new(requests), bytes_per_second: NonZeroU64::new(bytes) };
            (name.to_owned(), limit)
        };
        let limits = RateLimits {
            users: users.iter().map(limit).collect(),
            buckets: buckets.iter().map(limit).collect(),
            ..Default::default()
        };
        Meters { limits, ..Meters::default() }
    }

    #[test]
    fn each_user_has_its_own_allowance_and_refusals_use_none() {
        let mut meters = meters(&[("*", 10, 0), ("admin", 0, 0)], &[("logs", 3, 0)]);
        let mut admitted = |user, bucket, millis| {
            (0..100).filter(|_| meters.admit([user, bucket], false, Duration::from_millis(millis)).is_ok()).count()
        };
        assert_eq!(admitted(Some("ann"), Some("logs"), 0), 3);
        assert_eq!(admitted(None, Some("logs"), 0), 0);
        assert_eq!(admitted(Some("ann"), None, 0), 7);
        assert_eq!(admitted(Some("bob"), None, 0), 10);
        assert_eq!(admitted(Some("admin"), None, 0), 100);
        assert_eq!(admitted(Some("ann"), None, 500), 5);
        assert_eq!(admitted(Some("ann"), None, 60_000), 10);
    }

    #[test]
    fn bytes_wait_for_the_tighter_limit_and_a_long_wait_refuses_only_transfers() {
        let mut meters = meters(&[("ann", 0, 1000)], &[("logs", 0, 100)]);
        let (both, now) = ([Some("ann"), Some("logs")], Duration::ZERO);
        assert_eq!(meters.spare_bytes(both, now), 100);
        assert_eq!(meters.transfer(both, 150, now), Duration::from_millis(500));
        assert_eq!((meters.spare_bytes(both, now), meters.spare_bytes([None, None], now)), (0, u64::MAX));
        assert_eq!(meters.admit(both, true, now), Ok(true));
        meters.transfer(both, 100, now);
        assert_eq!(meters.admit(both, true, now), Err(Exceeded { subject: 1, is_bandwidth: true, per_second: 100 }));
        assert_eq!(meters.admit(both, false, now), Ok(false));
        assert!(!meters.configure(meters.limits.clone(), Duration::from_secs(3)));
        assert!(meters.used.iter().all(BTreeMap::is_empty));
    }
}
