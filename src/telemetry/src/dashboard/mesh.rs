//! The overview dashboard for all sites: replication lag, peer health, and what would be lost if a site failed now.
use super::{BUCKET, Board, Chart, Choice, Colour, Panel, Unit, sites};

/// Labels that identify what is replicated from where to where.
const LINK: &str = "site, peer, bucket";

pub(super) fn board() -> Board {
    Board {
        name: "mesh",
        title: "isthmus / Mesh",
        about: "Overview of all sites: health, roles, lag in both directions, unprotected buckets, and problems that need manual action.",
        choices: &[Choice::Bucket],
        panels: [sites::panels(), verdicts(), matrix(), peers()].concat(),
    }
}

fn verdicts() -> Vec<Panel> {
    let bytes = format!("sum(isthmus_link_backlog_bytes{{{BUCKET}}})");
    vec![
        Panel::number("What is the highest replication lag?", Unit::Seconds, "IsthmusLagHigh")
            .advice(
                "Writes acknowledged within this time could be lost if their site failed now. Find the link below, \
                 then run `isthmus peer explain PEER`.",
            )
            .asks("highest", format!("time() - min(isthmus_link_oldest_pending_timestamp_seconds{{{BUCKET}}})"))
            .worse_from(60.0, 900.0),
        Panel::number("How long until the backlog drains?", Unit::Seconds, "IsthmusBacklogGrows")
            .advice(
                "The estimate uses the throughput of the last 5 minutes. If it is unknown, almost nothing is \
                 replicating: check the peers and failed attempts.",
            )
            .asks(
                "at this rate",
                format!("{bytes} / clamp_min(sum(rate(isthmus_link_bytes_total{{{BUCKET}}}[5m])), 1)"),
            )
            .worse_from(900.0, 3600.0)
            .word_from(30.0 * 86_400.0, "unknown")
            .words([(0.0, "no backlog", Colour::Blue)]),
        Panel::number("How many versions are waiting to replicate?", Unit::Versions, "IsthmusBacklogGrows")
            .advice(
                "No action is needed while the backlog shrinks. If it grows, compare the write rate with the \
                 replication rate on the link dashboard.",
            )
            .asks("versions", format!("sum(isthmus_link_backlog_versions{{{BUCKET}}})"))
            .worse_from(1000.0, 100_000.0),
        Panel::number("How many versions are parked?", Unit::Versions, "IsthmusParked")
            .advice(
                "Run `isthmus rule backlog --parked` to see the reasons, fix the cause, then run `isthmus rule retry \
                 --all`.",
            )
            .asks("parked", format!("sum(isthmus_link_parked_versions{{{BUCKET}}})"))
            .bad_from(1.0),
        Panel::number("How many buckets had a mass delete in the last hour?", Unit::Plain, "IsthmusMassDelete")
            .advice("Run `isthmus status` to see the buckets. If the deletes were a mistake, restore them.")
            .asks("buckets", "sum(isthmus_mass_delete_buckets)")
            .bad_from(1.0),
        Panel::number("How many conflicts occurred in the last 24 h?", Unit::Versions, "guides/consistent-replicas.md")
            .advice(
                "Both versions are kept, and `isthmus rule conflicts` shows which one is the newer. The kind \
                 `conditional_write` can mean a lost commit or lock: see `isthmus status`.",
            )
            .asks("{{kind}}", "sum by (kind) (increase(isthmus_conflicts_total[24h]))")
            .worse_from(100.0, 10_000.0),
        Panel::number("How many resources were rejected?", Unit::Plain, "IsthmusRulesRejected")
            .advice("Run `isthmus status` to see the file, line and reason for each rejected resource.")
            .asks("rejected", r#"sum(isthmus_rules{state="rejected"})"#)
            .bad_from(1.0),
        Panel::number("How long ago was the last drill?", Unit::Days, "guides/drills.md")
            .advice("Run a drill with `isthmus failover drill run PEER`. By default it uses only a temporary bucket.")
            .asks("days", "(time() - max(isthmus_drill_last_timestamp_seconds)) / 86400")
            .worse_from(30.0, 90.0)
            .absent("no drill since the process started"),
    ]
}

fn matrix() -> Vec<Panel> {
    let links = |how: &str, of: &str| format!("{how} by ({LINK}) ({of})");
    let lag = links("max", &format!("time() - isthmus_link_oldest_pending_timestamp_seconds{{{BUCKET}}}"));
    let states = |only: &str| format!("max by ({LINK}, state) (isthmus_link_consistency{{{BUCKET}{only}}})");
    let named = format!("0 * {} + on ({LINK}) group_left {lag}", states(r#",bucket!="*""#));
    // Compact metrics combine other links in the two series, so a combined row shows the peer's highest lag.
    let rest = format!("0 * {} + on (site, peer) group_left max by (site, peer) ({lag})", states(r#",bucket="*""#));
    vec![
        Panel::new(Chart::Table, "Which links are behind, and are they catching up?", Unit::Plain, "IsthmusLagHigh")
            .advice(
                "If lag and backlog both grow, the peer is unreachable or the network is too slow. If only the lag \
                 grows, a single version is stuck.",
            )
            .asks_in(Some(Unit::Seconds), "lag", format!("sort_desc({lag})"))
            .asks_in(
                Some(Unit::Versions),
                "backlog",
                links("sum", &format!("isthmus_link_backlog_versions{{{BUCKET}}}")),
            )
            .asks_in(
                Some(Unit::Versions),
                "change in 1 h",
                links("sum", &format!("delta(isthmus_link_backlog_versions{{{BUCKET}}}[1h])")),
            )
            .asks_in(
                Some(Unit::Versions),
                "parked",
                links("sum", &format!("isthmus_link_parked_versions{{{BUCKET}}}")),
            ),
        Panel::new(Chart::Table, "Which replicas are consistent, and as of when?", Unit::Plain, "IsthmusNotConsistent")
            .advice(
                "Applications can open a replica that is Consistent or Waiting. `isthmus status` names the version \
                 that a link waits for, and explains the other states.",
            )
            .asks("links", states(""))
            .asks_in(Some(Unit::Seconds), "complete until this long ago", format!("{named} or {rest}")),
        Panel::lines("How many links are in each state?", Unit::Plain, "IsthmusLinkStuck")
            .advice(
                "The states live and catching_up are healthy. For any other, see `isthmus status` and `isthmus peer \
                 explain PEER`.",
            )
            .asks("{{state}}", format!("sum by (state) (isthmus_link_state{{{BUCKET}}})")),
        Panel::lines("How far behind is each peer?", Unit::Seconds, "IsthmusLagHigh")
            .advice(
                "Lag that rises by one second per second means that nothing is replicating. If the affected links \
                 share a peer or a source site, look there first.",
            )
            .asks(
                "{{site}} to {{peer}}",
                format!("max by (site, peer) (time() - isthmus_link_oldest_pending_timestamp_seconds{{{BUCKET}}})"),
            )
            .worse_from(60.0, 900.0),
    ]
}

fn peers() -> Vec<Panel> {
    vec![
        Panel::lines("Which sites are not healthy, and why?", Unit::Plain, "IsthmusDegraded")
            .advice(
                "Run `isthmus status` at that site for the next step. The value is the number of affected drives, \
                 peers, links or versions.",
            )
            .asks("{{site}}: {{reason}}", r#"max by (site, reason) (isthmus_site_degraded) or on (site) label_replace(count by (site) (isthmus_rules) * 0, "reason", "none", "", "")"#)
            .bad_from(1.0),
        Panel::new(Chart::States, "Which peers are reachable?", Unit::Plain, "IsthmusPeerDown")
            .advice(
                "If a peer is down, run `isthmus peer explain PEER` and check its network, certificate and process. \
                 Changes are queued, so nothing is lost.",
            )
            .asks("{{site}} sees {{peer}}", "min by (site, peer) (isthmus_peer_up)")
            .words([(0.0, "down", Colour::Vermillion), (1.0, "up", Colour::Blue)]),
        Panel::lines("What is the round-trip time to each peer?", Unit::Seconds, "reference/benchmarks.md")
            .advice(
                "A steady round-trip time has little effect on throughput. A sudden rise indicates a route change or \
                 a saturated network.",
            )
            .asks("{{site}} to {{peer}}", "max by (site, peer) (isthmus_peer_rtt_seconds)")
            .worse_from(0.3, 1.0)
            .absent("no peer is reachable"),
        Panel::lines("Are the clocks synchronized?", Unit::Seconds, "IsthmusClockOff")
            .advice(
                "Correct the clock of a site that differs from all others. With clock skew, the earlier of two \
                 concurrent writes can be ordered as the newer.",
            )
            .asks("{{site}} sees {{peer}}", "max by (site, peer) (abs(isthmus_peer_clock_offset_seconds))")
            .worse_from(0.5, 5.0)
            .absent("no peer is reachable"),
        Panel::lines("When do the peers' certificates expire?", Unit::Days, "IsthmusPeerDown")
            .advice(
                "A value near 0 means that the peer's certificate was not renewed, and replication will stop. Check \
                 it at the peer with `openssl x509 -noout -dates -in tls.crt`.",
            )
            .asks(
                "{{site}} sees {{peer}}",
                "(min by (site, peer) (isthmus_peer_certificate_expiry_timestamp_seconds) - time()) / 86400",
            )
            .absent("no peer is reachable"),
        Panel::lines("Which peer requests are rejected?", Unit::RequestsPerSecond, "guides/replication-rules.md")
            .advice(
                "An authenticated peer sent something that it is not permitted to send. Compare its rules with \
                 `inbound` in its Peer resource at this site.",
            )
            .asks(
                "{{peer}} {{reason}}",
                super::or_none("sum by (peer, reason) (rate(isthmus_peer_frames_refused_total[$__rate_interval]))", "reason", "isthmus_rules"),
            )
            .asks("listener: {{reason}}", super::or_none("sum by (reason) (rate(isthmus_peer_listener_refused_total[$__rate_interval]))", "reason", "isthmus_rules"))
            .bad_from(0.1),
    ]
}
