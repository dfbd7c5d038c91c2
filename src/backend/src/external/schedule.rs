//! Decides how often an external bucket is scanned and probed. Providers charge for each request, so working events replace
//! most of them. This module does no I/O.
use super::remote::PAGE_ENTRIES;
use std::time::Duration;

/// The scan interval of a resource that sets none. Only this interval adapts to the bucket.
pub(crate) const DEFAULT_INTERVAL: Duration = Duration::from_mins(5);
/// The time that each page of a listing adds to the default interval. It allows 1,000 listings a day.
const PER_PAGE: Duration = Duration::from_millis(86_400);
const INTERVAL_MAX: Duration = Duration::from_hours(24);
/// The minimum number of scan intervals between two reads of tags and locks, which cost requests for each version.
const ATTRIBUTE_INTERVALS_MIN: u64 = 12;
/// The versions whose tags and locks may be read per interval on average, if no event reports their changes.
pub(crate) const ATTRIBUTE_READS: u64 = 100;
/// The longest time between two health checks of an idle bucket.
const PROBE_INTERVAL_MAX: Duration = Duration::from_mins(15);

/// How far a bucket's events can be relied on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Feed {
    /// There are no working events, or some have arrived since the last scan from a store that can drop them.
    Unreliable,
    /// The store can drop events, and has reported no change since the last scan.
    Idle,
    /// A queue keeps each event until it is read, including those about tags.
    Queue,
}

/// Returns the time between scans of a bucket with this many versions.
pub(super) fn scan_interval(configured: Duration, versions: u64, feed: Feed) -> Duration {
    if configured != DEFAULT_INTERVAL || feed == Feed::Unreliable {
        return configured;
    }
    saturating_multiply(PER_PAGE, versions.div_ceil(PAGE_ENTRIES as u64)).clamp(configured, INTERVAL_MAX)
}

/// Returns the time between the scans that also read tags and locks.
pub(super) fn attribute_interval(configured: Duration, versions: u64, feed: Feed) -> Duration {
    let intervals = if feed == Feed::Queue { versions.saturating_mul(2) } else { versions / ATTRIBUTE_READS };
    saturating_multiply(configured, intervals.max(ATTRIBUTE_INTERVALS_MIN))
}

/// Returns the time between health checks of a bucket whose working events have reported nothing for `idle`.
pub(super) fn probe_interval(usual: Duration, idle: Duration) -> Duration {
    (idle / 10).min(PROBE_INTERVAL_MAX).max(usual)
}

/// Returns how many times longer the timers of each bucket run, so that many idle buckets cost little more than a few.
pub(super) fn slowdown(buckets: usize) -> u32 {
    (buckets / 32).clamp(1, 20) as u32
}

fn saturating_multiply(duration: Duration, count: u64) -> Duration {
    duration.saturating_mul(count.try_into().unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::requests::MONTH_SECONDS;

    #[test]
    fn an_idle_bucket_with_a_queue_causes_under_200_000_requests_a_month() {
        let monthly = |requests: u64, every: Duration| requests * MONTH_SECONDS / every.as_secs();
        for versions in [1, 3_000, 4_000, 50_000, 1_000_000] {
            let scans = monthly(versions / 1000 + 2, scan_interval(DEFAULT_INTERVAL, versions, Feed::Queue));
            let attributes = monthly(2 * versions, attribute_interval(DEFAULT_INTERVAL, versions, Feed::Queue));
            let probes = monthly(4, probe_interval(Duration::ZERO, Duration::MAX));
            let polls = monthly(1, Duration::from_secs(20));
            let checks = monthly(1, crate::external::events::subscription::CHECK_EVERY);
            assert!(
                scans + attributes + probes + polls + checks < 200_000,
                "{versions}: {scans} {attributes} {probes}"
            );
        }
    }

    #[test]
    fn a_configured_interval_or_unreliable_events_keep_scans_frequent() {
        let minute = Duration::from_mins(1);
        assert_eq!(scan_interval(minute, 1_000_000, Feed::Queue), minute);
        assert_eq!(scan_interval(DEFAULT_INTERVAL, 1_000_000, Feed::Unreliable), DEFAULT_INTERVAL);
        assert_eq!(scan_interval(DEFAULT_INTERVAL, 1_000_000_000, Feed::Idle), INTERVAL_MAX);
    }
}
