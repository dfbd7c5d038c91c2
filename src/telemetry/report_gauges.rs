//! Gauges derived from the site's status report at each scrape: links, peers, resources, certificates and journal.
//!
//! `isthmus status` shows the same report, so the two cannot disagree. A gauge whose value is unknown is absent, not 0.
//! Called by `telemetry/metrics.rs`.
use super::compact;
use super::link_series::{Member, Reported, Row};
use super::metrics::{PeerLabels, registry};
use isthmus_report::{BucketReport, LinkReport, SiteReport, SiteSnapshot};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

type Seconds = Gauge<f64, AtomicU64>;
/// The name and value of the only label of a series.
type Label<Value = &'static str> = [(&'static str, Value); 1];

/// All link states. The gauge of a link's current state is 1, and the others are 0.
pub const LINK_STATES: [&str; 8] =
    ["live", "catching_up", "peer_down", "suspended", "braked", "stopped", "blocked", "standby"];

/// Every state of a link's change feed. The gauge of the current state is 1, and the others are 0.
pub const FEED_STATES: [&str; 3] = ["live", "incomplete", "expired"];

/// Builds the gauges of a report.
pub fn build(report: &SiteReport) -> Registry {
    with_links(&SiteSnapshot::of(report))
}

pub(super) fn with_links(snapshot: &SiteSnapshot) -> Registry {
    let mut all = without_links(snapshot, false);
    let row = |link: &LinkReport| Row::single(Arc::new(link.labels()), Member::of(link));
    all.register_collector(Box::new(Reported(snapshot.report.links.iter().map(row).collect())));
    all
}

/// Builds the gauges of a report, except those of its links.
pub(super) fn without_links(snapshot: &SiteSnapshot, is_compact: bool) -> Registry {
    let report = &snapshot.report;
    let mut all = registry(&report.site);
    add_build_info(&mut all);
    add_reasons(&mut all, snapshot);
    add_peers(&mut all, report);
    add_certificates(&mut all, report);
    add_journal(&mut all, report);
    add_documents(&mut all, report);
    let buckets = report.store.as_ref().map(|store| &store.buckets[..]).unwrap_or_default();
    if is_compact {
        add_buckets(&mut all, &compact::buckets(buckets));
        super::guarantees::add(&mut all, &report.site, &compact::guarantees(&report.site, &report.guarantees));
        super::scans::add(&mut all, &compact::scans(&report.scans));
    } else {
        add_buckets(&mut all, buckets);
        super::guarantees::add(&mut all, &report.site, &report.guarantees);
        super::scans::add(&mut all, &report.scans);
    }
    all
}

fn add_build_info(all: &mut Registry) {
    let info = Family::<Label, Gauge>::default();
    info.get_or_create(&[("version", storage_core::release::name())]).set(1);
    all.register("build_info", "Always 1; the label is the running version and commit", info);
}

/// A reason that is gone has no series, because the gauges are built anew for each scrape.
fn add_reasons(all: &mut Registry, snapshot: &SiteSnapshot) {
    let reasons = Family::<Label, Gauge>::default();
    for finding in snapshot.findings() {
        reasons.get_or_create(&[("reason", finding.code.word())]).set(finding.count.cast_signed());
    }
    all.register("site_degraded", "Number of items affected by each reason why the site is degraded", reasons);
}

fn add_documents(all: &mut Registry, report: &SiteReport) {
    let count = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
    let rules = Family::<Label, Gauge>::default();
    let accepted: BTreeSet<&str> = report.links.iter().map(|l| l.rule.as_str()).collect();
    rules.get_or_create(&[("state", "accepted")]).set(count(accepted.len()));
    rules.get_or_create(&[("state", "rejected")]).set(count(report.rejected_documents()));
    all.register("rules", "Accepted rules and rejected resources", rules);
}

fn add_certificates(all: &mut Registry, report: &SiteReport) {
    let seconds = |millis: u64| {
        let gauge = Seconds::default();
        gauge.set(millis as f64 / 1000.0);
        gauge
    };
    if let Some(own) = report.certificate {
        let issued = "Start of the validity of the peer listener's certificate";
        all.register("certificate_issued_timestamp_seconds", issued, seconds(own.issued_at));
        all.register(
            "certificate_expiry_timestamp_seconds",
            "Expiry time of the peer listener's certificate",
            seconds(own.expires_at),
        );
    }
    if let Some(first) = report.authorities {
        let issued = "Start of the validity of the trusted CA bundle that expires first";
        all.register("certificate_authority_issued_timestamp_seconds", issued, seconds(first.issued_at));
        let expiry = "Expiry time of the trusted CA bundle that expires first";
        all.register("certificate_authority_expiry_timestamp_seconds", expiry, seconds(first.expires_at));
    }
}

fn add_journal(all: &mut Registry, report: &SiteReport) {
    let Some(journal) = &report.journal else { return };
    let rows = Family::<Label<String>, Gauge>::default();
    for (table, count) in &journal.rows {
        rows.get_or_create(&[("table", table.clone())]).set(count.cast_signed());
    }
    all.register("journal_rows", "Rows in the journal, counted once a minute", rows);
    if let Some(bytes) = journal.free_bytes {
        let free = Gauge::<i64>::default();
        free.set(bytes.cast_signed());
        all.register("journal_free_bytes", "Free space on the journal's file system", free);
    }
}

fn add_buckets(all: &mut Registry, buckets: &[BucketReport]) {
    let [objects, bytes, used] = [(); 3].map(|()| Family::<Label<String>, Seconds>::default());
    for bucket in buckets {
        let labels = [("bucket", bucket.bucket.clone())];
        objects.get_or_create(&labels).set(bucket.objects as f64);
        bytes.get_or_create(&labels).set(bucket.bytes as f64);
        if let Some(part) = bucket.used() {
            used.get_or_create(&labels).set(part);
        }
    }
    all.register("bucket_objects", "Number of versions in the bucket, excluding delete markers", objects);
    all.register("bucket_bytes", "Total size of all versions in the bucket", bytes);
    all.register("bucket_quota_used_ratio", "Used fraction of the bucket's quota", used);
}

fn add_peers(all: &mut Registry, report: &SiteReport) {
    let (up, rtt) = (Family::<PeerLabels, Gauge>::default(), Family::<PeerLabels, Seconds>::default());
    let [seen, clock, until] = [(); 3].map(|()| Family::<PeerLabels, Seconds>::default());
    for peer in &report.peers {
        let labels = PeerLabels { peer: peer.peer.clone() };
        up.get_or_create(&labels).set(i64::from(peer.is_up));
        if let Some(ms) = peer.rtt_ms {
            rtt.get_or_create(&labels).set(ms / 1000.0);
        }
        if let Some(millis) = peer.clock_offset_ms {
            clock.get_or_create(&labels).set(millis as f64 / 1000.0);
        }
        for (gauge, millis) in [(&seen, peer.last_seen), (&until, peer.certificate_until)] {
            if let Some(millis) = millis {
                gauge.get_or_create(&labels).set(millis as f64 / 1000.0);
            }
        }
    }
    all.register("peer_up", "1 if the peer is reachable", up);
    all.register("peer_rtt_seconds", "Round-trip time of the last ping; absent while the peer is down", rtt);
    all.register("peer_last_seen_timestamp_seconds", "When the peer was last connected", seen);
    all.register("peer_clock_offset_seconds", "How far the peer's clock is ahead of this site's", clock);
    all.register("peer_certificate_expiry_timestamp_seconds", "Expiry time of the peer's certificate", until);
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::{JournalReport, PeerReport};

    #[test]
    fn parts_of_a_backlog_are_shown_where_they_are_known() {
        let link = |rule: &str| LinkReport { rule: rule.into(), state: "live".into(), ..LinkReport::default() };
        let known = LinkReport { measured_at: 1, retry_versions: 3, existing_versions: Some(5), ..link("known") };
        let standby = LinkReport { state: "standby".into(), ..link("elsewhere") };
        let rows = [("link_row".to_string(), 7)].into();
        let journal = Some(JournalReport { rows, free_bytes: Some(11) });
        let report = SiteReport { site: "fra".into(), links: vec![known, standby], journal, ..SiteReport::default() };
        let shown = super::super::metrics::text(&[&build(&report)]);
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
            let text = super::super::metrics::text(&[&build(&SiteReport {
                site: "fra".into(),
                peers,
                ..SiteReport::default()
            })]);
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
        let shown = super::super::metrics::text(&[&build(&SiteReport { links, ..SiteReport::default() })]);
        let feeds: Vec<_> = shown.lines().filter(|l| l.starts_with("isthmus_link_feed_state{")).collect();
        assert_eq!(feeds.len(), 9, "{feeds:?}");
        for (rule, state) in [("well", "live"), ("short", "incomplete"), ("lost", "expired")] {
            let is = |l: &&&str| l.contains(&format!("rule=\"{rule}\"")) && l.ends_with(" 1");
            let now: Vec<_> = feeds.iter().filter(is).collect();
            assert!(now.len() == 1 && now[0].contains(&format!("state=\"{state}\"")), "{rule}: {now:?}");
        }
    }
}
