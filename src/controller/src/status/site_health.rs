//! Computes the conditions of a Site that show what `isthmus status` reports, without I/O. They are not part of Ready,
//! because a degraded site still serves and replicates.
use super::condition::{ConditionDraft, verdict};
use isthmus_report::finding::Finding;
use isthmus_report::redundancy::Safety;
use isthmus_report::{Code, DriveReport, SiteReport};

/// The reasons that say only that something has not been measured.
const UNKNOWN_REASONS: [Code; 2] = [Code::RedundancyUnknown, Code::LagUnknown];
/// The longest message in characters. The API server rejects the whole status if one exceeds 32,768.
const MESSAGE_CHARS_MAX: usize = 4_000;

/// Returns the condition Healthy. It takes the worst reason of `isthmus status`, and the messages of all.
pub(super) fn healthy(findings: &[Finding]) -> ConditionDraft {
    let messages = Vec::from_iter(findings.iter().map(|finding| finding.message.as_str()));
    let message: String = messages.join("; ").chars().take(MESSAGE_CHARS_MAX).collect();
    match (findings.iter().find(|finding| !UNKNOWN_REASONS.contains(&finding.code)), findings.first()) {
        (Some(finding), _) => verdict("Healthy", "False", finding.code.word(), message),
        (None, Some(finding)) => verdict("Healthy", "Unknown", finding.code.word(), message),
        (None, None) => verdict("Healthy", "True", "Healthy", ""),
    }
}

/// Returns the condition BucketsScanned for a site that reads external buckets, with the remedy of the first problem.
pub(super) fn buckets_scanned(report: &SiteReport) -> Option<ConditionDraft> {
    let kind = "BucketsScanned";
    if let Some(problem) = report.scans.iter().find_map(|scan| scan.condition()) {
        let message: String = problem.message.chars().take(MESSAGE_CHARS_MAX).collect();
        return Some(verdict(kind, "False", problem.reason.word(), message));
    }
    match report.scans.iter().find(|scan| scan.scanned_at.is_none()) {
        Some(scan) => Some(verdict(kind, "Unknown", "Scanning", format!("scanning bucket {}", scan.name()))),
        None => (!report.scans.is_empty()).then(|| verdict(kind, "True", "Scanned", "")),
    }
}

/// Returns the condition DrivesOnline, which names each drive that is offline, being rebuilt or slow.
pub(super) fn drives_online(report: &SiteReport, findings: &[Finding]) -> ConditionDraft {
    let kind = "DrivesOnline";
    if report.external_store.is_some() {
        return verdict(kind, "Unknown", "ExternalStore", "an external store does not report its drives");
    }
    let Some(store) = report.store.as_ref().filter(|_| report.store_error.is_none()) else {
        let why = report.store_error.as_ref().or(report.store_unknown.as_ref());
        return verdict(kind, "Unknown", "NotReported", why.cloned().unwrap_or_default());
    };
    if let Some(problem) = &store.pools_problem {
        return verdict(kind, "False", Code::PoolMissing.word(), problem.clone());
    }
    let describe = |drive: &DriveReport| match &drive.healing {
        Some(healing) if drive.is_rebuilding() => {
            Some(format!("drive {} is being rebuilt ({:.0}%)", drive.drive, healing.percent))
        }
        _ => Some(format!("drive {} is offline: {}", drive.drive, drive.offline.as_ref()?)),
    };
    let messages: Vec<String> = store.drives.iter().filter_map(describe).chain(store.slow_drives()).collect();
    let (status, reason) = if findings.iter().any(|finding| finding.code == Code::DriveOffline) {
        ("False", Code::DriveOffline.word())
    } else if store.drives.iter().any(DriveReport::is_rebuilding) {
        ("False", "DriveRebuilding")
    } else {
        ("True", if messages.is_empty() { "Online" } else { "DriveSlow" })
    };
    verdict(kind, status, reason, messages.join("; ").chars().take(MESSAGE_CHARS_MAX).collect::<String>())
}

/// Returns the condition FullyRedundant, and how many more drives may fail.
pub(super) fn redundancy(safety: Option<Safety<'_>>) -> (ConditionDraft, Option<i64>) {
    let Some(safety) = safety else {
        let message = "redundancy is unknown: the store has not reported it";
        return (verdict("FullyRedundant", "Unknown", "NotReported", message), None);
    };
    let (status, reason, tolerated) = match safety {
        Safety::Full { parity } => ("True", "FullRedundancy", Some(parity)),
        Safety::Reduced { tolerated: 0, .. } => ("False", "NoRedundancy", Some(0)),
        Safety::Reduced { tolerated, .. } => ("False", Code::RedundancyReduced.word(), Some(tolerated)),
        Safety::Lost { .. } => ("False", Code::VersionsLost.word(), Some(0)),
        Safety::Unknown { .. } => ("Unknown", Code::RedundancyUnknown.word(), None),
        Safety::External => ("Unknown", "ExternalStore", None),
    };
    let next_step = if matches!(safety, Safety::Lost { .. }) { ": isthmus storage lost" } else { "" };
    (verdict("FullyRedundant", status, reason, format!("{safety}{next_step}")), tolerated.map(i64::from))
}
