//! Tests CLI commands against real sites: their output, exit codes and persistent effects.
pub use crate::harness::ended;
use crate::harness::fleet::Fleet;
use crate::harness::{self, Site};
use crate::wait::until;
use bytes::Bytes;
use isthmus_support::words;
use std::time::Duration;

/// Longer than anything here takes on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Returns the JSON that a command prints.
async fn json(site: &Site, args: &[&str]) -> serde_json::Value {
    let output = site.cli(&[args, &["-o", "json"]].concat()).await;
    serde_json::from_slice(&output.stdout).unwrap_or_else(|e| panic!("{e}: {}", harness::text(&output)))
}

async fn put(site: &Site, key: &str) -> String {
    let body = Bytes::from(format!("{key} of {}", site.name));
    site.s3().put(key, body).await.expect("an acked put")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_suspended_rule_sends_nothing_over_a_restart_and_shows_what_waits() {
    let fleet = Fleet::start(&["fra", "ams"], 4).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    let unknown = ended(&fra.cli(&["rule", "suspend", "invoices"]).await, 64);
    assert!(unknown.contains("rule invoices not found; available: orders"), "{unknown}");
    ended(&fra.cli(&["rule", "suspend"]).await, 64);
    let done = ended(&fra.cli(&["rule", "suspend", "orders", "--peer", "ams"]).await, 0);
    assert!(done.starts_with("SUSPENDED  1 link"), "{done}");
    until("the link is suspended", async || {
        fra.status().await.is_ok_and(|r| r.links.iter().all(|l| l.state == "suspended"))
    })
    .await;
    let id = put(fra, "a").await;
    fra.stop().await;
    fra.start().await;
    until("what waits is counted", async || {
        let report = fra.status().await.expect("the site runs");
        report.links.iter().any(|l| l.state == "suspended" && l.backlog_versions == Some(1))
    })
    .await;
    assert!(!ams.s3().is_listed("a", &id).await);
    let lag = json(fra, &["rule", "lag"]).await;
    assert!(lag[0]["lag_seconds"].as_f64() > Some(0.0), "{lag}");
    let waiting = ended(&fra.cli(&["rule", "backlog"]).await, 1);
    assert!(waiting.starts_with("WAITING  1 version,"), "{waiting}");
    let status = ended(&fra.cli(&["status"]).await, 1);
    assert!(status.contains("isthmus rule suspend orders --peer ams"), "{status}");
    ended(&fra.cli(&["rule", "resume", "orders"]).await, 0);
    until("it arrives", async || ams.s3().is_listed("a", &id).await).await;
    fleet.drained(TIMEOUT).await;
    ended(&fra.cli(&["rule", "backlog"]).await, 0);
    ended(&fra.cli(&["rule", "lag"]).await, 0);
    fleet.no_alarm();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_lag_and_the_metrics_show_the_bytes_written_beside_the_bytes_sent() {
    const SIZE: u64 = 4 << 20;
    let fleet = Fleet::start(&["fra", "ams"], 4).await;
    let fra = &fleet.sites[0];
    fleet.drained(TIMEOUT).await;

    // Compression pays under a limit, however fast the network is.
    let unlimited = fra.status().await.expect("the site runs").links[0].rule_generation;
    fra.edit("rules/rule.yaml", "  mode: ActiveActive", "  mode: ActiveActive\n  bandwidthLimit: 1Mi");
    fra.until_status("the limit applies", |report| report.links.iter().any(|l| l.rule_generation > unlimited)).await;
    fleet.drained(TIMEOUT).await;

    let log = "INFO wrote a row\n".bytes().cycle().take(SIZE as usize).collect::<Vec<u8>>();
    fra.s3().put("app.log", Bytes::from(log)).await.expect("an acked put");
    fleet.drained(TIMEOUT).await;

    let lag = json(fra, &["rule", "lag"]).await;
    let sent = lag[0]["traffic"]["wire_bytes"].as_u64().expect("a link to a site counts what it sends");
    assert_eq!(lag[0]["traffic"]["bytes"], SIZE, "{lag}");
    assert!(sent > 0 && sent < SIZE / 2, "{lag}");

    let table = ended(&fra.cli(&["rule", "lag"]).await, 0);
    let row = table.lines().find(|line| line.starts_with("orders")).expect("the link has a row");
    let cells: Vec<&str> = row.split_whitespace().collect();
    assert_eq!(cells[cells.len() - 3..cells.len() - 1].join(" "), format!("4.0MiB {}", words::bytes(sent)), "{table}");

    let metrics = fra.page("/metrics").await;
    for (name, value) in [("isthmus_link_bytes_total{", SIZE), ("isthmus_link_wire_bytes_total{", sent)] {
        let series = metrics.lines().find(|line| line.starts_with(name)).expect(name);
        assert!(series.ends_with(&format!(" {value}")), "{series}");
    }
    fleet.no_alarm();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_document_that_suspends_is_not_overruled_by_resume() {
    let fleet = Fleet::start(&["fra", "ams"], 4).await;
    let fra = &fleet.sites[0];
    fra.edit("rules/rule.yaml", "  mode: ActiveActive", "  mode: ActiveActive\n  suspend: true");
    until("the changed rule has taken effect", async || {
        fra.status().await.is_ok_and(|r| r.links.iter().any(|l| l.suspended.is_some()))
    })
    .await;
    let held = ended(&fra.cli(&["peer", "resume", "ams"]).await, 1);
    assert!(held.starts_with("HELD") && held.contains("spec.suspend of ReplicationRule orders"), "{held}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_refused_version_is_parked_with_its_reason_and_goes_once_it_is_granted() {
    let fleet = Fleet::start(&["fra", "ams"], 4).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    ams.edit("rules/peer-fra.yaml", "bucket: orders,", "bucket: orders, prefix: public/,");
    ams.until_prints("status", &["orders/public/"]).await;
    let id = put(fra, "a").await;
    let parked = async |key: &str| {
        let rows = json(fra, &["rule", "backlog", "--parked"]).await;
        rows.as_array().into_iter().flatten().find(|row| row["key"] == key).cloned()
    };
    until("it is parked", async || parked("a").await.is_some()).await;
    fra.kill().await;
    fra.start().await;
    until("it is parked still", async || parked("a").await.is_some()).await;
    let row = parked("a").await.expect("it was just there");
    assert_eq!(row["version_id"], id.as_str());
    assert!(row["reason"].as_str().is_some_and(|r| r.contains("public/")), "{row}");
    until("it is counted by its reason", async || {
        let shown = fra.metrics().await;
        let of = |line: &&str| line.starts_with("isthmus_link_parked_versions{");
        let counts: Vec<_> = shown.lines().filter(of).filter(|line| !line.ends_with(" 0")).collect();
        counts.len() == 1 && counts[0].contains(r#"reason="grant""#)
    })
    .await;
    let none = ended(&fra.cli(&["rule", "retry", "orders", "--key", "b"]).await, 1);
    assert!(none.starts_with("NONE"), "{none}");
    until("it is retried", async || fra.cli(&["rule", "retry", "orders", "--parked"]).await.status.success()).await;
    until("it is parked again", async || parked("a").await.is_some()).await;
    ams.edit("rules/peer-fra.yaml", "prefix: public/,", "");
    until("all arrive", async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        fra.cli(&["rule", "backlog"]).await.status.success() && ams.s3().is_listed("a", &id).await
    })
    .await;
    fleet.drained(TIMEOUT).await;
    ended(&fra.cli(&["rule", "backlog", "--parked"]).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn keys_written_on_both_sides_are_shown_as_conflicts() {
    let fleet = Fleet::start(&["fra", "ams"], 4).await;
    let [fra, ams] = &fleet.sites[..] else { unreachable!("two sites") };
    for site in [fra, ams] {
        ended(&site.cli(&["rule", "suspend", "orders"]).await, 0);
        let is_suspended = async || site.status().await.is_ok_and(|r| r.links.iter().all(|l| l.state == "suspended"));
        until("the link is suspended", is_suspended).await;
    }
    let (earlier, later) = (put(fra, "a").await, put(ams, "a").await);
    for site in [fra, ams] {
        ended(&site.cli(&["rule", "resume", "orders"]).await, 0);
    }
    let pairs = async || json(fra, &["rule", "conflicts"]).await.as_array().cloned().unwrap_or_default();
    until("fra sees it", async || !pairs().await.is_empty()).await;
    let pairs = pairs().await;
    assert_eq!(pairs.len(), 1, "{pairs:?}");
    assert_eq!(
        (&pairs[0]["earlier"]["version_id"], &pairs[0]["later"]["version_id"]),
        (&earlier.into(), &later.into())
    );
    assert_eq!(pairs[0]["later"]["origin"], "ams");
    let text = ended(&fra.cli(&["rule", "conflicts"]).await, 0);
    assert!(text.contains("later timestamp"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn explain_says_where_each_version_is_and_why_not() {
    let fleet = Fleet::start(&["fra", "ams", "waw"], 4).await;
    let [fra, ams, waw] = &fleet.sites[..] else { unreachable!("three sites") };
    let places = async |object: &str| -> Vec<(String, String, String)> {
        let explained = json(fra, &["object", "locate", object]).await;
        let of_version = |v: &serde_json::Value| v["places"].as_array().cloned().unwrap_or_default();
        let text = |p: &serde_json::Value, name: &str| p[name].as_str().unwrap_or_default().to_string();
        let places = explained["versions"].as_array().into_iter().flatten().flat_map(of_version);
        let mut all: Vec<_> = places.map(|p| (text(&p, "peer"), text(&p, "state"), text(&p, "why"))).collect();
        all.sort();
        all
    };
    put(fra, "a").await;
    fleet.drained(TIMEOUT).await;
    let there = ended(&fra.cli(&["object", "locate", "orders/a"]).await, 0);
    assert!(there.starts_with("THERE"), "{there}");
    put(ams, "theirs").await;
    fleet.drained(TIMEOUT).await;
    let states: Vec<_> = places("orders/theirs").await.into_iter().map(|(_, state, _)| state).collect();
    assert_eq!(states, ["not_in_scope", "not_in_scope"], "ams brings its own to both");

    waw.kill().await;
    ended(&fra.cli(&["peer", "suspend", "ams"]).await, 0);
    let is_so = async || {
        let report = fra.status().await.expect("the site runs");
        report.links.iter().any(|l| l.state == "suspended") && report.peers.iter().any(|p| !p.is_up)
    };
    until("one peer is suspended, one is down", is_so).await;
    let id = put(fra, "b").await;
    let found = places(&format!("orders/b?versionId={id}")).await;
    assert_eq!((found[0].0.as_str(), found[0].1.as_str()), ("ams", "suspended"), "{found:?}");
    assert!(found[0].2.contains("isthmus peer suspend ams"), "{found:?}");
    assert_eq!((found[1].0.as_str(), found[1].1.as_str()), ("waw", "unknown"), "nobody guesses: {found:?}");
    assert!(found[1].2.contains("unreachable"), "{found:?}");
    ended(&fra.cli(&["object", "locate", "orders/b"]).await, 1);
    ended(&fra.cli(&["object", "locate", "orders/none"]).await, 64);
    ended(&fra.cli(&["object", "locate", "b"]).await, 64);
}
