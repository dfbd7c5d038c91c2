//! Throttles failed authentication per client address and access key, to slow down brute-force attacks.
//!
//! After too many failures, further invalid signatures from that pair are answered with a delay until the window ends.
//! Valid signatures are never delayed, so one client with an outdated secret cannot lock out others at the same
//! address. The counts are kept in memory and reset by a restart.
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// The delay for responses to invalid signatures, once a client has had too many failures.
pub const PENALTY: Duration = Duration::from_secs(2);
/// The period over which authentication failures are counted.
const WINDOW: Duration = Duration::from_mins(1);
/// The maximum number of tracked pairs of client and access key. The oldest is dropped first. They take less than 3 MiB.
const PAIRS_MAX: usize = 4096;
/// Characters of an access key that are compared. Longer keys share a count; configured keys are never longer.
const KEY_CHARS_MAX: usize = 128;

struct FailureCount {
    since: Instant,
    failures: u32,
}

/// The recent authentication failures, by client address and access key.
pub struct Failures {
    most: u32,
    counts: Mutex<BTreeMap<(IpAddr, String), FailureCount>>,
}

impl Failures {
    /// Allows `most` failures per minute for each pair of client and key.
    pub fn new(most: u32) -> Self {
        Failures { most, counts: Mutex::default() }
    }

    /// Returns how much longer this client and access key are throttled, or `None` if they are not.
    pub fn wait(&self, client: IpAddr, access_key: &str, now: Instant) -> Option<Duration> {
        let counts = self.counts.lock();
        let count = counts.get(&(client, truncate_key(access_key)))?;
        let left = WINDOW.checked_sub(now.saturating_duration_since(count.since))?;
        (count.failures >= self.most && !left.is_zero()).then_some(left)
    }

    /// Counts an invalid signature.
    pub fn failed(&self, client: IpAddr, access_key: &str, now: Instant) {
        let mut counts = self.counts.lock();
        let pair = (client, truncate_key(access_key));
        if counts.len() >= PAIRS_MAX && !counts.contains_key(&pair) {
            counts.retain(|_, c| now.saturating_duration_since(c.since) < WINDOW);
            let oldest = counts.iter().min_by_key(|(_, c)| c.since).map(|(pair, _)| pair.clone());
            if let Some(oldest) = oldest.filter(|_| counts.len() >= PAIRS_MAX) {
                counts.remove(&oldest);
            }
        }
        let count = counts.entry(pair).or_insert(FailureCount { since: now, failures: 0 });
        if now.saturating_duration_since(count.since) >= WINDOW {
            *count = FailureCount { since: now, failures: 0 };
        }
        count.failures = count.failures.saturating_add(1);
    }
}

fn truncate_key(access_key: &str) -> String {
    access_key.chars().take(KEY_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    const B: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

    #[test]
    fn a_pair_that_failed_too_often_waits_for_the_window_and_no_other_does() {
        let (failures, start) = (Failures::new(3), Instant::now());
        for _ in 0..3 {
            assert_eq!(failures.wait(A, "key", start), None);
            failures.failed(A, "key", start);
        }
        assert_eq!(failures.wait(A, "key", start), Some(WINDOW));
        assert_eq!(failures.wait(A, "other", start), None);
        assert_eq!(failures.wait(B, "key", start), None);
        assert_eq!(failures.wait(A, "key", start + WINDOW), None);
        failures.failed(A, "key", start + WINDOW);
        assert_eq!(failures.wait(A, "key", start + WINDOW), None, "a new window counts from one");
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let (failures, start) = (Failures::new(1), Instant::now());
        for i in 0..=PAIRS_MAX {
            failures.failed(A, &format!("key{i}"), start + Duration::from_millis(i as u64));
        }
        assert_eq!(failures.counts.lock().len(), PAIRS_MAX);
        assert_eq!(failures.wait(A, "key0", start), None, "the oldest gave way");
        assert!(failures.wait(A, &format!("key{PAIRS_MAX}"), start).is_some());
    }
}
