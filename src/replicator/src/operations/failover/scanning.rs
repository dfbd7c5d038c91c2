//! Decides what the scans of an external store mean for a switch. Pure.
//!
//! Without events, a link's lag is at least the age of its bucket's last scan, however idle the bucket is. A switch therefore
//! has such a bucket scanned, and waits only for what that scan has found. The scan behind the fence finds the rest.
use isthmus_report::{LinkReport, ReasonCode, ScanReport};

/// Whether a bucket may have many unknown changes from before `began`, in Unix milliseconds. A scan that fails or has never
/// ended is an obstacle of the bucket's links.
pub(super) fn is_outdated(scan: &ScanReport, began: u64) -> bool {
    !scan.has_events() && !scan.is_failing() && scan.scanned_at.is_some_and(|at| at <= began)
}

/// Removes the conditions and the lag from a link's report that the scans during a switch make irrelevant.
pub(super) fn discount(link: &mut LinkReport, scan: &ScanReport, began: u64) {
    // A rebuilt catalog has every version that the store has, and its links send them all again.
    let covered = [ReasonCode::EventsFailing, ReasonCode::CatalogRebuilt];
    link.conditions.retain(|condition| !covered.contains(&condition.reason));

    let has_sent_all = link.backlog_versions == Some(0) && link.lag_seconds.is_some();
    if has_sent_all && !scan.has_events() {
        // A scan leaves the keys that are locked for later.
        let unread_since = if is_outdated(scan, began) { None } else { scan.unread_since };
        link.lag_seconds = Some(unread_since.map_or(0.0, |at| link.measured_at.saturating_sub(at) as f64 / 1000.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEGAN: u64 = 100_000;

    /// Returns whether a switch waits for a scan, and the lag and the number of conditions that it sees a minute after it began.
    fn judge(backlog: u64, change: fn(&mut ScanReport)) -> (bool, Option<f64>, usize) {
        let mut scan = ScanReport { scanned_at: Some(BEGAN + 1_000), ..ScanReport::default() };
        change(&mut scan);
        let mut link = scan.qualify(LinkReport {
            measured_at: BEGAN + 60_000,
            lag_seconds: Some(0.0),
            backlog_versions: Some(backlog),
            ..LinkReport::default()
        });
        discount(&mut link, &scan, BEGAN);
        (is_outdated(&scan, BEGAN), link.lag_seconds, link.conditions.len())
    }

    #[test]
    fn a_bucket_without_events_is_ready_once_a_new_scan_has_been_sent_however_long_that_took() {
        assert_eq!(judge(0, |scan| scan.scanned_at = Some(BEGAN)), (true, Some(0.0), 0));
        assert_eq!(judge(1, |_| ()), (false, Some(59.0), 0));
        assert_eq!(judge(0, |scan| scan.unread_since = Some(BEGAN + 50_000)), (false, Some(10.0), 0));
        assert_eq!(judge(0, |_| ()), (false, Some(0.0), 0));
    }

    #[test]
    fn failing_events_and_a_rebuilt_catalog_do_not_stop_a_switch_but_a_failing_scan_does() {
        assert_eq!(judge(0, |scan| scan.events_error = Some("denied".into())), (false, Some(0.0), 0));
        assert_eq!(judge(0, |scan| scan.rebuilt_at = Some(1)), (false, Some(0.0), 0));
        assert_eq!(judge(0, |scan| scan.error = Some("denied".into())), (false, None, 1));
        assert_eq!(judge(0, |scan| scan.scanned_at = None), (false, None, 0));
    }
}
