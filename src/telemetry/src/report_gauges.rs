//! Gauges derived from the site's status report at each scrape: peers, resources, certificates and journal.
//!
//! `isthmus status` shows the same report, so the two cannot disagree. A gauge whose value is unknown is absent, not 0.
use super::compact;
use super::samples::{Samples, seconds};
use isthmus_report::guarantee::GuaranteeReport;
use isthmus_report::{BucketReport, ScanReport, SiteReport};
use std::collections::BTreeSet;

/// Builds the gauges of a report, except those of its links.
pub(super) fn of(report: &SiteReport, is_compact: bool) -> Samples {
    let mut all = Samples::default();
    all.set("build_info", &[storage_core::release::name()], 1);
    for finding in report.findings() {
        all.set("site_degraded", &[finding.code.word()], finding.count);
    }
    let accepted: BTreeSet<&str> = report.links.iter().map(|link| link.rule.as_str()).collect();
    all.set("rules", &["accepted"], accepted.len());
    all.set("rules", &["rejected"], report.problems.rejected_resources());
    if let Some(journal) = &report.journal {
        journal.rows.iter().for_each(|(table, count)| all.set("journal_rows", &[table], *count));
        all.set("journal_free_bytes", &[], journal.free_bytes);
    }
    add_peers(&mut all, report);
    add_certificates(&mut all, report);
    let buckets = report.store.as_ref().map(|store| &store.buckets[..]).unwrap_or_default();
    if is_compact {
        add_buckets(&mut all, &compact::buckets(buckets));
        add_guarantees(&mut all, &report.site, &compact::guarantees(&report.site, &report.guarantees));
        add_scans(&mut all, &compact::scans(&report.scans));
    } else {
        add_buckets(&mut all, buckets);
        add_guarantees(&mut all, &report.site, &report.guarantees);
        add_scans(&mut all, &report.scans);
    }
    all
}

fn add_certificates(all: &mut Samples, report: &SiteReport) {
    if let Some(own) = report.certificate {
        all.set("certificate_issued_timestamp_seconds", &[], seconds(own.issued_at));
        all.set("certificate_expiry_timestamp_seconds", &[], seconds(own.expires_at));
    }
    if let Some(first) = report.authorities {
        all.set("certificate_authority_issued_timestamp_seconds", &[], seconds(first.issued_at));
        all.set("certificate_authority_expiry_timestamp_seconds", &[], seconds(first.expires_at));
    }
}

fn add_buckets(all: &mut Samples, buckets: &[BucketReport]) {
    for it in buckets {
        all.set("bucket_objects", &[&it.bucket], it.objects as f64);
        all.set("bucket_bytes", &[&it.bucket], it.bytes as f64);
        all.set("bucket_quota_used_ratio", &[&it.bucket], it.used());
    }
}

fn add_peers(all: &mut Samples, report: &SiteReport) {
    for peer in &report.peers {
        let labels = &[peer.peer.as_str()];
        all.set("peer_up", labels, peer.is_up);
        all.set("peer_rtt_seconds", labels, peer.rtt_ms.map(|millis| millis / 1000.0));
        all.set("peer_clock_offset_seconds", labels, peer.clock_offset_ms.map(|millis| millis as f64 / 1000.0));
        all.set("peer_last_seen_timestamp_seconds", labels, peer.last_seen.map(seconds));
        all.set("peer_certificate_expiry_timestamp_seconds", labels, peer.certificate_until.map(seconds));
    }
}

/// Adds the gauges of the rules that have a deciding site or replicate synchronously.
fn add_guarantees(all: &mut Samples, site: &str, rules: &[GuaranteeReport]) {
    for rule in rules {
        let labels = &[rule.rule.as_str(), rule.bucket.as_str()];
        if let Some(works) = rule.conditional_writes.as_ref().and_then(|state| state.works) {
            all.set("rule_conditional_writes_available", labels, works);
            all.set("rule_deciding", labels, works && rule.deciding_site.as_deref() == Some(site));
        }
        all.set("rule_synchronous_available", labels, rule.synchronous.as_ref().and_then(|state| state.works));
        all.set("rule_synchronous_degraded", labels, rule.is_degraded);
    }
}

/// Adds the series of external buckets. The label `peer` is empty for the site's own store.
fn add_scans(all: &mut Samples, scans: &[ScanReport]) {
    for scan in scans {
        let labels = &[scan.peer.as_deref().unwrap_or_default(), scan.bucket.as_str()];
        all.set("external_scan_timestamp_seconds", labels, scan.scanned_at.map(seconds));
        all.set("external_scan_duration_seconds", labels, scan.duration_millis.map(seconds));
        all.set("external_scan_failing", labels, scan.is_failing());
        if scan.events.is_some() || scan.events_error.is_some() {
            all.set("external_events_up", labels, scan.has_events());
            all.add("external_events", labels, scan.events_received);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;
    use isthmus_report::{JournalReport, LinkReport, PeerReport};

    fn scrape(report: &SiteReport) -> String {
        Metrics::of(&report.site).encode(report)
    }

    #[test]
    fn parts_of_a_backlog_are_shown_where_they_are_known() {
        let link = |rule: &str| LinkReport { rule: rule.into(), state: "live".into(), ..LinkReport::default() };
        let known = LinkReport { measured_at: 1, retry_versions: 3, existing_versions: Some(5), ..link("known") };
        let standby = LinkReport { state: "standby".into(), ..link("elsewhere") };
        let rows = [("link_row".to_string(), 7)].into();
        let journal = Some(JournalReport { rows, free_bytes: Some(11) });
        let report = SiteReport { site: "fra".into(), links: vec![known, standby], journal, ..SiteReport::default() };
        let shown = scrape(&report);
        for (name, value) in [("retry", 3), ("existing", 5)] {
            let of: Vec<_> =
                shown.lines().filter(|l| l.starts_with(&format!("isthmus_link_{name}_versions{{"))).collect();
            assert!(
                of.len() == 1 && of[0].contains("rule=\"known\"") && of[0].ends_with(&format!(" {value}")),
                "{of:?}"
            );
        }
        for line in [r#"rows{site="fra",table="link_row"} 7"#, r#"free_bytes{site="fra"} 11"#] {
            assert!(shown.contains(&format!("isthmus_journal_{line}\n")), "{shown}");
        }
        assert!(shown.contains(concat!("version=\"", env!("CARGO_PKG_VERSION"), "\"} 1")), "{shown}");
    }
    #[test]
    fn each_reason_against_a_healthy_site_is_a_series_and_leaves_with_it() {
        let peer = |is_up| PeerReport { peer: "ams".into(), is_up, ..PeerReport::default() };
        let shown = |peers| {
            let text = scrape(&SiteReport { site: "fra".into(), peers, ..SiteReport::default() });
            text.lines().filter(|l| l.starts_with("isthmus_site_degraded{")).map(String::from).collect::<Vec<_>>()
        };
        let down = r#"isthmus_site_degraded{site="fra",reason="PeerDown"} 2"#;
        assert_eq!(shown(vec![peer(false), peer(false), peer(true)]), [down]);
        assert!(shown(vec![peer(true)]).is_empty());
    }

    #[test]
    fn a_link_reads_the_feed_in_one_of_three_ways_and_one_that_is_not_pushed_here_in_none() {
        let link = |rule: &str| LinkReport { rule: rule.into(), measured_at: 1, ..LinkReport::default() };
        let links = vec![
            link("well"),
            LinkReport { feed_stalls: true, ..link("short") },
            LinkReport { feed_stalls: true, compares: true, ..link("lost") },
            LinkReport { state: "standby".into(), ..link("elsewhere") },
        ];
        let shown = scrape(&SiteReport { links, ..SiteReport::default() });
        let feeds: Vec<_> = shown.lines().filter(|l| l.starts_with("isthmus_link_feed_state{")).collect();
        assert_eq!(feeds.len(), 9, "{feeds:?}");
        for (rule, state) in [("well", "live"), ("short", "incomplete"), ("lost", "expired")] {
            let is = |l: &&&str| l.contains(&format!("rule=\"{rule}\"")) && l.ends_with(" 1");
            let now: Vec<_> = feeds.iter().filter(is).collect();
            assert!(now.len() == 1 && now[0].contains(&format!("state=\"{state}\"")), "{rule}: {now:?}");
        }
    }
}
