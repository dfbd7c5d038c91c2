//! How current this site's knowledge of a bucket in an external store is, and what follows for the lag of its links.
use super::{ConditionReport, LinkReport, ReasonCode};
use isthmus_support::words::utc;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of the scans and events of one external bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ScanReport {
    /// The Peer that the bucket is imported from; absent for a bucket of the site's own store.
    pub peer: Option<String>,
    pub bucket: String,
    /// The configured time between scans.
    pub interval_seconds: u64,
    /// When the last complete scan started, in Unix milliseconds. Every older version is known.
    pub scanned_at: Option<u64>,
    /// How long the last complete scan took.
    pub duration_millis: Option<u64>,
    /// The number of versions that the last scan found, or the first scan so far.
    pub versions: u64,
    /// Whether the next scan should have finished long ago.
    pub is_overdue: bool,
    /// Why the bucket cannot be read, and what to do.
    pub error: Option<String>,
    /// The reason code of `error`.
    pub error_reason: Option<ReasonCode>,
    /// Where events come from: `listen`, `sqs` or `webhook`. Absent if only scans find changes.
    pub events: Option<String>,
    /// Why events do not arrive, and what to do.
    pub events_error: Option<String>,
    /// The number of events received since the process started.
    pub events_received: u64,
    /// Changes since this time may be unknown, because their events were missed or are still being processed.
    pub unread_since: Option<u64>,
    /// When the bucket was found to be a new one with the same name, if that was within the last hour and it
    /// has not been verified since.
    pub recreated_at: Option<u64>,
    /// When a lost catalog was rebuilt from the store, if that was within the last hour and it
    /// has not been verified since.
    pub rebuilt_at: Option<u64>,
}

impl ScanReport {
    /// The bucket's name for messages, as `PEER/BUCKET` for an import.
    pub fn name(&self) -> String {
        self.peer.as_ref().map_or(self.bucket.clone(), |peer| format!("{peer}/{}", self.bucket))
    }

    /// Whether scans fail or are overdue.
    pub fn is_failing(&self) -> bool {
        self.error.is_some() || self.is_overdue
    }

    /// Whether events report the changes between scans.
    pub fn has_events(&self) -> bool {
        self.events.is_some() && self.events_error.is_none()
    }

    /// Returns the worst problem, with its remedy. The message may contain an object key.
    pub fn condition(&self) -> Option<ConditionReport> {
        self.condition_of("for each of its rules")
    }

    /// `rule` completes the command that verifies the bucket.
    fn condition_of(&self, rule: &str) -> Option<ConditionReport> {
        let name = self.name();
        let (reason, message) = if let Some(error) = &self.error {
            (
                self.error_reason.clone().unwrap_or(ReasonCode::ScanFailing),
                format!("cannot scan bucket {name}: {error}"),
            )
        } else if self.is_overdue {
            let since = self.scanned_at.map_or("the start".into(), utc);
            let remedy = "check the store's load and isthmus status --workers";
            (ReasonCode::ScanOverdue, format!("bucket {name} has not been scanned since {since}; {remedy}"))
        } else if let Some(error) = &self.events_error {
            (ReasonCode::EventsFailing, format!("changes in bucket {name} wait for a scan: {error}"))
        } else {
            let at = utc(self.recreated_at.or(self.rebuilt_at)?);
            let why = match self.recreated_at {
                Some(_) => "the bucket was recreated, and its earlier versions stay at the destinations",
                None => "recent permanent deletes are unknown, and peers may get delete markers twice",
            };
            // A replica's metadata holds only a part of its record, so the site that wrote it must send that again.
            let may_have_replicas = self.peer.is_none() && self.recreated_at.is_none();
            let at_peers = if may_have_replicas { " here, and with --repair at each site that sends here" } else { "" };
            let remedy = format!("run isthmus rule verify {rule}{at_peers}");
            let message = format!("the catalog of bucket {name} was rebuilt at {at}: {why}; {remedy}");
            (ReasonCode::CatalogRebuilt, message)
        };
        Some(ConditionReport { reason, message, holds: self.is_failing() })
    }

    /// Corrects the report of a link that reads the scanned bucket. The link measures only the changes that are known, and without
    /// events an unknown change may be as old as the last scan.
    pub fn qualify(&self, mut link: LinkReport) -> LinkReport {
        let condition = self.condition_of(&isthmus_support::words::shell_word(&link.rule));
        let condition = condition.filter(|new| link.conditions.iter().all(|known| known.reason != new.reason));
        link.conditions.extend(condition);
        let Some(scanned_at) = self.scanned_at else {
            link.last_error.get_or_insert_with(|| "the first scan of the bucket has not finished".into());
            return link.with_unknown_lag();
        };
        let unread_since = if self.has_events() && !self.is_failing() { self.unread_since } else { Some(scanned_at) };
        let Some(unread_since) = unread_since else { return link };
        let oldest = link.oldest_pending.unwrap_or(link.measured_at).min(unread_since);
        link.oldest_pending = (link.measured_at > 0).then_some(oldest);
        link.lag_seconds = link.lag_seconds.map(|_| link.measured_at.saturating_sub(oldest) as f64 / 1000.0);
        if self.is_failing() {
            return link.with_unknown_lag();
        }
        if link.is_late() && !self.has_events() {
            let why = "without events, the lag is at least the age of the last scan; set up events, lower \
                       changes.scanInterval or raise recoveryPointObjective";
            link.last_error.get_or_insert_with(|| why.into());
        }
        link
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lag_of_zero_needs_a_finished_scan_and_working_events() {
        let qualified = |change: fn(&mut ScanReport)| {
            let mut scan = ScanReport { scanned_at: Some(1_000), events: Some("sqs".into()), ..ScanReport::default() };
            change(&mut scan);
            let link = scan.qualify(LinkReport { measured_at: 8_000, lag_seconds: Some(0.0), ..LinkReport::default() });
            assert_eq!(scan.qualify(link.clone()), link);
            (
                link.lag_seconds,
                link.conditions.into_iter().map(|condition| condition.reason.to_string()).collect::<String>(),
            )
        };
        assert_eq!(qualified(|_| ()), (Some(0.0), String::new()));
        assert_eq!(qualified(|scan| scan.events = None), (Some(7.0), String::new()));
        assert_eq!(qualified(|scan| scan.events_error = Some("denied".into())), (Some(7.0), "EventsFailing".into()));
        assert_eq!(qualified(|scan| scan.unread_since = Some(6_000)), (Some(2.0), String::new()));
        assert_eq!(qualified(|scan| scan.rebuilt_at = Some(1)), (Some(0.0), "CatalogRebuilt".into()));
        assert_eq!(qualified(|scan| scan.scanned_at = None), (None, String::new()));
        assert_eq!(qualified(|scan| scan.is_overdue = true), (None, "ScanOverdue".into()));
        assert_eq!(qualified(|scan| scan.error = Some("denied".into())), (None, "ScanFailing".into()));
    }

    #[test]
    fn only_the_rebuilt_catalog_of_a_site_asks_for_a_repair_from_its_peers() {
        let site = ScanReport { rebuilt_at: Some(1), ..ScanReport::default() };
        let import = ScanReport { peer: Some("old".into()), ..site.clone() };
        assert!(site.condition().unwrap().message.contains("--repair"));
        assert!(!import.condition().unwrap().message.contains("--repair"));
    }
}
