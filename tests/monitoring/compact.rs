//! Tests the records that hold the metrics of links, and `compact_metrics`. promtool evaluates the alerts on what the encoder writes.
use super::catalogue::Held;
use crate::fields::patch;
use crate::harness::fleet::Fleet;
use isthmus_link::{Op, Outcome, Reason};
use isthmus_report::consistency::{Blocker, Consistency, ReplicaState};
use isthmus_report::guarantee::{GuaranteeReport, OptionState};
use isthmus_report::labels::LinkLabels;
use isthmus_report::{BucketReport, LinkReport, PeerReport, RedundancyReport, ScanReport, SiteReport, StoreReport};
use isthmus_telemetry::ConflictKind;
use isthmus_telemetry::metrics::Metrics;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_core::clock::ManualClock;

const PUT: (Op, Outcome) = (Op::Put, Outcome::Applied);

/// The metrics and the report of a site with one bucket per link.
struct Site {
    metrics: Metrics,
    clock: Arc<ManualClock>,
    report: SiteReport,
}

fn labels(link: &LinkReport) -> LinkLabels {
    LinkLabels { rule: link.rule.clone(), bucket: link.bucket.clone(), peer: link.peer.clone() }
}

fn option(works: bool) -> Option<OptionState> {
    Some(OptionState { works: Some(works), ..OptionState::default() })
}

/// A link that [`fail`] has broken waits for a version, and one that compares has skipped one.
fn replica(link: &LinkReport) -> Consistency {
    let LinkLabels { rule, bucket, peer } = labels(link);
    let state = if link.compares { ReplicaState::Skipped } else { ReplicaState::Consistent };
    let blocker = (link.clock_ahead_versions > 0).then(Blocker::default);
    Consistency { rule, bucket, peer, state, blocker, ..Consistency::default() }
}

impl Site {
    fn new(is_compact: bool) -> Site {
        let (mut metrics, clock) = (Metrics::of("fra"), Arc::new(ManualClock::at(0)));
        metrics.configure(is_compact, clock.clone());
        let peers = vec![PeerReport { peer: "ams".into(), is_up: true, ..PeerReport::default() }];
        let redundancy = RedundancyReport { tolerated_failures: Some(2), parity: 2, ..RedundancyReport::default() };
        let store = Some(StoreReport { redundancy, ..StoreReport::default() });
        Site { metrics, clock, report: SiteReport { site: "fra".into(), peers, store, ..SiteReport::default() } }
    }

    fn add(&mut self, name: &str, peer: &str) -> LinkLabels {
        let link = LinkLabels { rule: name.into(), bucket: name.into(), peer: peer.into() };
        self.metrics.start_link(&link);
        self.metrics.own(&link, 3);
        let SiteReport { links, guarantees, scans, store, .. } = &mut self.report;
        let standby = LinkReport::standby(&link, 1, None);
        links.push(LinkReport { state: "live".into(), backlog_versions: Some(0), backlog_bytes: Some(0), ..standby });
        let rule = GuaranteeReport { rule: name.into(), bucket: name.into(), ..GuaranteeReport::default() };
        guarantees.push(GuaranteeReport { conditional_writes: option(true), synchronous: option(true), ..rule });
        scans.push(ScanReport {
            bucket: format!("{name}-source"),
            events: Some("sqs".into()),
            ..ScanReport::default()
        });
        let bucket = BucketReport { bucket: name.into(), bytes: 10, quota_bytes: Some(20), ..BucketReport::default() };
        store.as_mut().expect("a store").buckets.push(bucket);
        link
    }

    /// Measures every link, and returns the value of each series.
    fn scrape(&mut self, minute: u64) -> BTreeMap<String, String> {
        let now = minute * 60_000 + 1;
        self.clock.set(now);
        for link in &mut self.report.links {
            link.measured_at = now;
            self.metrics.show_link(&labels(link), link);
            self.metrics.late(&labels(link), 0);
            self.metrics.throttled(&labels(link), [0.0; 4]);
        }
        let mut all = BTreeMap::new();
        let consistency = self.report.links.iter().map(replica).collect();
        let report = SiteReport { consistency, ..self.report.clone() };
        let text = self.metrics.encode_with(&report, &[], &Default::default(), |_| ());
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (series, value) = line.split_once("} ").expect("labels and a value");
            assert!(all.insert(format!("{series}}}"), value.to_owned()).is_none(), "twice: {line}");
        }
        all
    }
}

fn sum(scrape: &BTreeMap<String, String>, name: &str, label: &str) -> Option<u64> {
    let matching = scrape.iter().filter(|(series, _)| series.starts_with(name) && series.contains(label));
    matching.map(|(_, value)| value.parse::<f64>().expect("a number") as u64).reduce(|a, b| a + b)
}

#[test]
fn each_link_exports_what_was_recorded_until_it_stops_or_its_bucket_is_gone() {
    let mut site = Site::new(false);
    let [busy, stopped, canary, _] = ["busy", "stopped", "canary", "idle"].map(|name| site.add(name, "ams"));
    let second = LinkLabels { rule: "second".into(), ..busy.clone() };
    let link = &mut site.report.links[0];
    (link.backlog_versions, link.backlog_bytes, link.oldest_pending) = (Some(9), Some(90), Some(11_000));
    (link.clock_ahead_versions, link.rpo_seconds) = (2, Some(0.3));
    link.parked_by = [("grant".into(), 3), ("newer".into(), 4)].into();
    let metrics = &site.metrics;
    metrics.start_link(&second);
    metrics.own(&second, 1);
    for link in [&busy, &second, &stopped, &canary] {
        metrics.done(link, PUT, 0.25, 7, Some("0af7".into()));
        metrics.done(link, (Op::Meta, Outcome::Superseded), 61.0, 0, None);
        metrics.failed(link, Reason::Digest);
        metrics.late(link, 2);
        metrics.throttled(link, [0.0, 1.0, 0.0, 2.0]);
        metrics.tombstones(link, 5, Some(12_000), 6);
        metrics.verified_at(link, 13_000);
        metrics.differed(link, 8);
        metrics.conflict(&link.bucket, ConflictKind::ConditionalWrite);
    }

    let first = site.scrape(1);
    let value = |scrape, name: &str, label| sum(scrape, &format!("isthmus_{name}{{"), label);
    let (of_rule, of_bucket) = (r#"rule="busy""#, r#"bucket="busy""#);
    for (name, label, expected) in [
        ("link_backlog_versions", of_rule, 9),
        ("link_backlog_bytes", of_rule, 90),
        ("link_clock_ahead_versions", of_rule, 2),
        ("link_parked_versions", r#"reason="grant""#, 3),
        ("link_parked_versions", r#"reason="other""#, 4),
        ("link_tombstones", of_rule, 5),
        ("link_tombstones_unacked", of_rule, 6),
        ("link_oldest_pending_timestamp_seconds", of_rule, 11),
        ("link_oldest_tombstone_timestamp_seconds", of_rule, 12),
        ("link_verified_timestamp_seconds", of_rule, 13),
        ("link_owned", of_rule, 1),
        ("link_epoch", of_rule, 3),
        ("link_bytes_total", of_rule, 7),
        ("link_bytes_total", r#"rule="idle""#, 0),
        ("link_differences_total", of_rule, 8),
        ("link_throttled_seconds_total", of_rule, 3),
        // The two rules of the bucket share these counters.
        ("link_versions_total", of_bucket, 4),
        ("link_attempts_failed_total", of_bucket, 2),
        ("link_slo_versions_total", r#"bucket="busy",peer="ams",outcome="in_time""#, 2),
        ("link_slo_versions_total", r#"bucket="busy",peer="ams",outcome="late""#, 4),
        ("link_commit_to_ack_seconds_count", of_bucket, 4),
        ("conflicts_total", r#"bucket="busy",kind="conditional_write""#, 2),
    ] {
        assert_eq!(value(&first, name, label), Some(expected), "{name} {label}");
    }

    site.metrics.stop_link(&stopped);
    site.metrics.disown(&stopped);
    site.metrics.forget_bucket(&canary);
    site.report.links.remove(2);
    site.report.links.iter_mut().for_each(|link| link.backlog_versions = None);
    let later = site.scrape(2);
    let of_stopped = r#"rule="stopped""#;
    for (name, label, expected) in [
        // An unknown backlog keeps its last values, so that the lag goes on growing.
        ("link_backlog_versions", of_rule, Some(9)),
        ("link_backlog_versions", of_stopped, None),
        ("link_tombstones", of_stopped, None),
        ("link_epoch", of_stopped, None),
        ("link_owned", of_stopped, Some(0)),
        ("link_bytes_total", of_stopped, Some(7)),
        ("link_bytes_total", "canary", None),
        ("link_versions_total", "canary", None),
        ("conflicts_total", "canary", None),
    ] {
        assert_eq!(value(&later, name, label), expected, "{name} {label}");
    }
}

#[test]
fn the_link_of_a_deleted_rule_needs_no_owner() {
    for (is_compact, name) in [(false, "isthmus_link_owned"), (true, "isthmus_peer_links{")] {
        let mut site = Site::new(is_compact);
        let link = site.add("gone", "ams");
        site.metrics.disown(&link);
        assert_eq!(sum(&site.scrape(1), name, ""), Some(is_compact.into()));
        site.report.links.clear();
        assert_eq!(sum(&site.scrape(2), name, ""), is_compact.then_some(0));
    }
}

#[test]
fn compact_series_grow_neither_with_idle_links_nor_with_an_outage() {
    let [few, many] = [150, 1_500].map(|links| {
        let mut site = Site::new(true);
        (0..links).for_each(|number| drop(site.add(&format!("team-{number}"), "ams")));
        let idle = site.scrape(1);
        assert_eq!(sum(&idle, "isthmus_link_state", "live"), Some(links));
        assert_eq!(sum(&idle, "isthmus_bucket_bytes", ""), Some(10 * links));
        for link in &mut site.report.links {
            (link.backlog_versions, link.oldest_pending) = (Some(2), Some(1));
        }
        let failing = site.scrape(2);
        assert_eq!(sum(&failing, "isthmus_link_backlog_versions", ""), Some(2 * links));
        (idle.len(), failing.len())
    });
    assert_eq!(few, many);
    assert!(many.0 < 200, "{many:?}");
}

#[test]
fn a_busy_link_is_named_for_a_while_and_no_count_is_lost() {
    let mut site = Site::new(true);
    let link = site.add("busy", "ams");
    let steps = [(1, false, None, 0), (2, true, Some(0), 1), (3, true, Some(1), 1), (9, false, Some(1), 1)];
    for (minute, sends, named, others) in steps.into_iter().chain([(14, false, None, 1), (15, true, Some(1), 2)]) {
        if sends {
            site.metrics.done(&link, PUT, 0.1, 1, None);
        }
        let scrape = site.scrape(minute);
        for name in ["isthmus_link_versions_total", "isthmus_link_bytes_total"] {
            assert_eq!((sum(&scrape, name, "busy"), sum(&scrape, name, "*")), (named, Some(others)), "minute {minute}");
        }
    }
}

/// The alerts that [`fail`] causes, and the bucket that each names while there is room for names.
const ALERTS: [(&str, &str); 22] = [
    ("BudgetBurnsFast", ""),
    ("BudgetBurns", ""),
    ("BudgetBurnsSlowly", ""),
    ("BudgetWillNotLast", ""),
    ("LagAboveObjective", "strict"),
    ("LagHigh", "bad"),
    ("LinkStuck", "bad"),
    ("BacklogGrows", "bad"),
    ("Parked", "bad"),
    ("ClockAhead", "bad"),
    ("OrderWaiting", "bad"),
    ("NotConsistent", "strict"),
    ("Differences", "*"),
    ("ConditionalWriteConflict", "*"),
    ("NoDecidingSite", "bad"),
    ("NotSynchronous", "bad"),
    ("SynchronousDegraded", "bad"),
    ("LinkWithoutOwner", ""),
    ("FeedIncomplete", "bad"),
    ("FeedExpired", "strict"),
    ("ScanFailing", "bad-source"),
    ("EventsFailing", "bad-source"),
];

/// Gives the link at `index`, its rule and its scan nearly every problem.
fn fail(site: &mut Site, index: usize, minute: u64) {
    let link = &mut site.report.links[index];
    (link.backlog_versions, link.oldest_pending) = (Some(1_000 * minute), Some(1));
    (link.clock_ahead_versions, link.feed_stalls) = (1, true);
    link.parked_by = [("grant".into(), 1)].into();
    site.metrics.late(&labels(link), 1_000);
    let rule = &mut site.report.guarantees[index];
    (rule.conditional_writes, rule.synchronous, rule.is_degraded) = (option(false), option(false), Some(true));
    let scan = &mut site.report.scans[index];
    (scan.error, scan.events_error) = (Some("denied".into()), Some("denied".into()));
}

/// Returns a promtool test of a site that fails after 12 minutes. `crowd` other links have failed before, and hold names.
fn scenario(crowd: usize) -> Json {
    const STEP_MINUTES: u64 = 4;
    let mut site = Site::new(true);
    for index in 0..crowd {
        site.add(&format!("crowd-{index}"), "crowd");
        fail(&mut site, index, 0);
    }
    let [bad, _, _, idle] = ["bad", "strict", "lenient", "idle"].map(|name| site.add(name, "ams"));
    let (strict, lenient) = (crowd + 1, crowd + 2);
    site.report.links[strict].rpo_seconds = Some(300.0);
    // The highest lag is within its objective, and must neither cause nor hide an alert.
    (site.report.links[lenient].rpo_seconds, site.report.links[lenient].oldest_pending) = (Some(9_000.0), Some(1));
    site.metrics.done(&idle, PUT, 0.1, 1, None);
    let mut series: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for minute in (0..=52).step_by(STEP_MINUTES as usize) {
        if minute > 12 {
            fail(&mut site, crowd, minute);
        }
        if minute == 16 {
            (site.report.links[strict].oldest_pending, site.report.links[strict].compares) = (Some(60_000), true);
            site.metrics.differed(&bad, 1);
            site.metrics.conflict("idle", ConflictKind::ConditionalWrite);
            site.metrics.disown(&idle);
        }
        for (name, value) in site.scrape(minute).into_iter().filter(|(name, _)| !name.contains("crowd")) {
            let values = series.entry(name).or_default();
            values.resize(minute as usize, "_".into());
            values.resize((minute + STEP_MINUTES) as usize, value);
        }
    }
    let mut checks = Vec::new();
    for (alert, bucket) in ALERTS {
        let bucket = if crowd > 0 && !bucket.is_empty() { "*" } else { bucket };
        let selector = format!("alertname='Isthmus{alert}'");
        checks.push(json!({"expr": format!("ALERTS{{{selector}}}"), "eval_time": "12m", "exp_samples": []}));
        let firing = format!("group(ALERTS{{{selector}, alertstate='firing', bucket='{bucket}'}})");
        checks.push(json!({"expr": firing, "eval_time": "52m", "exp_samples": [{"labels": "{}", "value": 1}]}));
    }
    let input = series.iter().map(|(name, values)| json!({"series": name, "values": values.join(" ")}));
    json!({"name": format!("crowd of {crowd}"), "interval": "1m", "input_series": Vec::from_iter(input), "promql_expr_test": checks})
}

/// Returns a promtool test of two replicators that share two links, and later both claim one.
fn two_replicators() -> Json {
    let mut input = Vec::new();
    for pod in 0..2 {
        let mut site = Site::new(true);
        let links = ["one", "two"].map(|name| site.add(name, "ams"));
        site.metrics.disown(&links[pod]);
        site.report.links[1 - pod].clock_ahead_versions = 1;
        let before = site.scrape(0);
        site.metrics.own(&links[0], 4);
        for (name, value) in site.scrape(0) {
            let values = format!("{}+0x3 {value}+0x3", before[&name]);
            input.push(json!({"series": name.replace('{', &format!("{{pod=\"{pod}\",")), "values": values}));
        }
    }
    let expr = "group by (alertname) (ALERTS{alertname=~'.*Own.*', alertstate='firing'})";
    let twice = json!([{"labels": "{alertname=\"IsthmusLinkOwnedTwice\"}", "value": 1}]);
    let checks =
        [("3m", json!([])), ("7m", twice)].map(|(at, it)| json!({"expr": expr, "eval_time": at, "exp_samples": it}));
    json!({"name": "two replicators", "interval": "1m", "input_series": input, "promql_expr_test": checks})
}

#[test]
#[ignore = "needs Prometheus"]
fn every_alert_on_links_rules_and_buckets_fires_with_compact_metrics() {
    let combined = regex::Regex::new("isthmus_(link|rule|bucket|conflicts|external)_").expect("it is one");
    // PeerAwayLong is LagHigh with a longer time, and RedundancyUnknown only needs a series of ScanFailing to exist.
    // The series of RecoverableFull are never combined.
    let others = ["LinkOwnedTwice", "PeerAwayLong", "RecoverableFull", "RedundancyUnknown"];
    for alert in super::alerts().iter().filter(|alert| combined.is_match(&alert["expr"].to_string())) {
        let name = super::name(alert).trim_start_matches("Isthmus");
        assert!(others.contains(&name) || ALERTS.iter().any(|(known, _)| *known == name), "no scenario causes {name}");
    }
    let dir = tempfile::tempdir().expect("make a directory");
    let tests = json!({"rule_files": ["rules.yaml"], "tests": [scenario(0), scenario(100), two_replicators()]});
    std::fs::write(dir.path().join("rules.yaml"), super::rules().to_string()).expect("write the rules");
    std::fs::write(dir.path().join("tests.yaml"), tests.to_string()).expect("write the tests");
    let mut promtool = std::process::Command::new("promtool");
    let said = promtool.args(["test", "rules", "tests.yaml"]).current_dir(dir.path()).output().expect("run promtool");
    crate::harness::ended(&said, 0);
}

#[tokio::test]
async fn compact_metrics_combines_the_idle_links_of_a_site() {
    let fleet = Fleet::write(&["fra", "ams"], 1).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    patch(fra, "site.yaml", json!({"compact_metrics": true}));
    tokio::join!(fra.start(), ams.start());
    for (site, rule) in [(fra, "*"), (ams, "orders")] {
        let series = format!("isthmus_link_bytes_total{{site=\"{}\",rule=\"{rule}\"", site.name);
        crate::wait::until(&series, async || site.metrics().await.contains(&series)).await;
    }
    assert!(!ams.metrics().await.contains("\"*\""));
    let mut held = Held::default();
    held.take(&fra.metrics().await);
    assert_eq!(held.faults, BTreeSet::new());
}
