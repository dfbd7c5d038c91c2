//! Tests that the commands stay readable at a site with many links, against a socket that serves a fixed report.
use crate::harness::{async_command, ended};
use axum::routing::get;
use isthmus_report::{BlockedIncoming, ConditionReport, LinkReport, PeerReport, SiteReport};

const LINKS: usize = 400;

/// All links but the last two are blocked for one cause. One of these two has a parked version.
fn report() -> SiteReport {
    let link = |number: usize| LinkReport {
        rule: format!("team-{number}"),
        bucket: format!("team-{number}"),
        peer: "ams".into(),
        state: "live".into(),
        measured_at: 1,
        lag_seconds: Some(0.0),
        backlog_versions: Some(0),
        backlog_bytes: Some(0),
        ..LinkReport::default()
    };
    let refused = ConditionReport { reason: "RefusedByPeer".into(), message: "no grant\nFORGED".into(), holds: true };
    let blocked = |number| LinkReport { state: "blocked".into(), conditions: vec![refused.clone()], ..link(number) };
    let parked = LinkReport { parked_versions: 1, backlog_versions: Some(1), lag_seconds: Some(99.0), ..link(LINKS) };
    SiteReport {
        peers: vec![PeerReport { peer: "ams".into(), is_up: true, ..PeerReport::default() }],
        links: (1..LINKS - 1).map(blocked).chain([link(LINKS - 1), parked]).collect(),
        blocked_incoming: vec![BlockedIncoming::default(); LINKS],
        ..SiteReport::default()
    }
}

#[tokio::test]
async fn text_shows_totals_causes_and_the_worst_links_and_other_formats_show_all() {
    let dir = tempfile::tempdir().expect("make a directory");
    let socket = dir.path().join("admin.sock");
    let listener = tokio::net::UnixListener::bind(&socket).expect("bind the socket");
    let routes = axum::Router::new().route("/status", get(|| async { axum::Json(report()) }));
    tokio::spawn(async { axum::serve(listener, routes).await });
    let commands =
        [("status", 1), ("rule lag", 1), ("rule backlog", 1), ("peer explain ams", 1), ("failover plan ams", 2)];
    for (command, code) in commands {
        let run = async |format: &str| {
            let mut isthmus = async_command();
            isthmus.args(command.split(' ')).args(["-o", format, "--site"]).arg(&socket);
            ended(&isthmus.output().await.expect("run the command"), code)
        };
        let text = run("table").await;
        assert!(text.lines().count() < 60 && text.len() < 8_000 && !text.contains("\nFORGED"), "{text}");
        let first = text.lines().find(|line| line.starts_with("team-"));
        assert!(first.is_some_and(|line| line.starts_with("team-400 ")), "{text}");
        assert!(text.contains("... and 380 more; --output wide lists all"), "{text}");
        assert_eq!(run("wide").await.lines().filter(|line| line.starts_with("team-")).count(), LINKS, "{command}");
        assert_eq!(run("json").await.matches("\"rule\":").count(), LINKS, "{command}");
        if command == "status" {
            let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
            for part in [
                "400 in total: 398 blocked, 1 current, 1 parked",
                "RefusedByPeer ams 398",
                "VersionsParked ams 1",
                "and 395 more",
            ] {
                assert!(words.contains(part), "no {part} in {text}");
            }
        }
    }
}
