//! The link dashboard: lag, throughput, backlog and failures of the selected buckets and peers.
use super::{Board, CHOSEN, Chart, Choice, Colour, Panel, Unit, quantile, worst};
use crate::link_series::LINK_STATES;

pub(super) fn board() -> Board {
    Board {
        name: "link",
        title: "isthmus / Link and bucket",
        about: "Lag, throughput, backlog and failures for the selected buckets and peers. Panels with one line per link \
             show the 20 worst; select a bucket to see another.",
        choices: &[Choice::Bucket, Choice::Peer],
        panels: [lag_panels(), throughput_panels(), network(), failure_panels(), verification_panels()].concat(),
    }
}

const EACH: &str = "{{site}}: {{rule}} to {{peer}}";
/// Labels that identify a link.
const LINK: &str = "site, rule, bucket, peer";

/// Query for the sum of a gauge of the selected links, by these labels.
fn link_sum(gauge: &str, by: &str) -> String {
    format!("sum by ({by}) (isthmus_link_{gauge}{{{CHOSEN}}})")
}

/// Query for the rate of a counter of the selected links, by these labels.
fn link_rate(counter: &str, by: &str) -> String {
    format!("sum by ({by}) (rate(isthmus_link_{counter}_total{{{CHOSEN}}}[$__rate_interval]))")
}

fn lag_panels() -> Vec<Panel> {
    let ack = "link_commit_to_ack_seconds";
    let lag = format!("max by ({LINK}) (time() - isthmus_link_oldest_pending_timestamp_seconds{{{CHOSEN}}})");
    vec![
        Panel::lines("Is each link's lag within its objective?", Unit::Seconds, "IsthmusLagHigh")
            .advice(
                "If a link exceeds its objective, find it with `isthmus rule lag` and get the reason with `isthmus \
                 peer explain PEER`.",
            )
            .asks(EACH, worst(&lag))
            .asks(
                "objective of {{rule}}",
                format!("max by (rule) (isthmus_link_rpo_seconds{{{CHOSEN}}}) and on (rule) {}", worst(&lag)),
            )
            .worse_from(60.0, 900.0),
        Panel::lines("How long does a version take to become durable at the peer?", Unit::Seconds, "IsthmusLagHigh")
            .advice(
                "If only p99 is high, look for large objects, retries or rate limits. If all percentiles are high, \
                 check the network and the peer's drives. Each exemplar links to the trace of one version.",
            )
            .asks("p50", quantile(0.5, ack, CHOSEN, ""))
            .asks("p99", quantile(0.99, ack, CHOSEN, ""))
            .with_exemplars()
            .asks("p99.9", quantile(0.999, ack, CHOSEN, ""))
            .worse_from(3.0, 60.0)
            .absent("no versions replicated"),
        Panel::new(Chart::Heatmap, "How is replication latency distributed?", Unit::Seconds, "IsthmusLagHigh")
            .advice(
                "Two bands indicate two groups of versions, such as small and large objects. Select one peer and one \
                 bucket to separate them.",
            )
            .asks(
                "{{le}}",
                format!(
                    "sum by (le) (increase(isthmus_link_commit_to_ack_seconds_bucket{{{CHOSEN}}}[$__rate_interval]))"
                ),
            ),
        Panel::new(Chart::States, "What state is each link in?", Unit::Plain, "IsthmusLinkStuck")
            .advice("For any state other than live or catching_up, `isthmus status` shows the reason.")
            .asks(EACH, states())
            .words(STATES.iter().zip(1u8..).map(|(state, number)| (f64::from(number), *state, colour(state)))),
    ]
}

fn colour(state: &str) -> Colour {
    match state {
        "live" | "catching_up" | "standby" => Colour::Blue,
        "suspended" | "stopped" => Colour::Orange,
        _ => Colour::Vermillion,
    }
}

/// The [`LINK_STATES`] from best to worst. Standby comes first, so that the state at a link's owner prevails.
const STATES: [&str; LINK_STATES.len()] =
    ["standby", "live", "catching_up", "suspended", "stopped", "peer_down", "blocked"];

/// Query for the worst state of each link or group of links, as its position in [`STATES`], counted from 1.
fn states() -> String {
    let each = |(index, state): (usize, &&str)| {
        format!(r#"group by ({LINK}) (isthmus_link_state{{{CHOSEN}, state="{state}"}} > 0) * {}"#, index + 1)
    };
    worst(&STATES.iter().enumerate().rev().map(each).collect::<Vec<_>>().join(" or "))
}

/// Query for the number of owners of the links that are furthest from having one. Compact metrics give the average per peer.
fn owners() -> String {
    let each = link_sum("owned", LINK);
    let owned = r#"sum by (site, peer) (isthmus_peer_links_owned{peer=~"$peer"})"#;
    let links = "max by (site, peer) (isthmus_peer_links) > 0";
    format!("{each} and {} or {owned} / clamp_min({links}, 1)", worst(&format!("abs({each} - 1)")))
}

fn throughput_panels() -> Vec<Panel> {
    vec![
        Panel::lines(
            "How many versions are replicated per second?",
            Unit::VersionsPerSecond,
            "reference/benchmarks.md",
        )
        .advice(
            "A high already_present rate means that versions are being resent, for example after a change feed \
             cursor expired. A rate of zero with a backlog means that the link is stuck.",
        )
        .asks("{{peer}}: {{result}}", link_rate("versions", "peer, result")),
        Panel::lines("Which kinds of changes are replicated?", Unit::VersionsPerSecond, "metrics.md")
            .advice(
                "If there are more delete markers or permanent deletes than expected, run `isthmus bucket \
                 who-deleted BUCKET`.",
            )
            .asks("{{peer}}: {{op}}", link_rate("versions", "peer, op")),
        Panel::lines("What is the replication throughput?", Unit::BytesPerSecond, "guides/replication-rules.md")
            .advice("A flat line indicates a bandwidth limit or a saturated network. The next panels name the limit.")
            .asks("{{site}} to {{peer}}", link_rate("bytes", "site, peer")),
        Panel::lines("How many bytes are written, and how many are sent?", Unit::BytesPerSecond, "metrics.md")
            .advice(
                "Compression and deltas save the difference. More is sent than written while a large upload is open, \
                 or if attempts fail. Imports and external S3 targets show only what is written.",
            )
            .asks_worst("{{site}}: {{rule}} to {{peer}}, written", link_rate("bytes", LINK))
            .asks_worst("{{site}}: {{rule}} to {{peer}}, sent", link_rate("wire_bytes", LINK)),
        Panel::lines("How many versions are in the backlog?", Unit::Versions, "IsthmusBacklogGrows")
            .advice(
                "A backlog that never drains consists of parked versions or held deletes. Run `isthmus rule backlog`.",
            )
            .asks_worst(EACH, link_sum("backlog_versions", LINK))
            .worse_from(1000.0, 100_000.0),
        Panel::lines("How many bytes are in the backlog?", Unit::Bytes, "IsthmusBacklogGrows")
            .advice(
                "The local store retains this data until it is replicated. If the backlog persists, watch the store's \
                 free space.",
            )
            .asks_worst(EACH, link_sum("backlog_bytes", LINK))
            .worse_from(1e9, 1e11),
    ]
}

fn network() -> Vec<Panel> {
    const PAIR: &str = "{{site}} to {{peer}}";
    let panel = |title: &'static str, unit| {
        Panel::lines(title, unit, "operations/troubleshooting.md").absent("no peer site is connected")
    };
    let of_peer = |metric: &str| format!(r#"isthmus_peer_{metric}{{peer=~"$peer"}}"#);
    let rate = |metric: &str| format!("sum by (site, peer) (rate({}[$__rate_interval]))", of_peer(metric));
    vec![
        panel("What limits replication to each peer?", Unit::Plain)
            .advice("The legend names the limit, for all buckets together. `isthmus peer explain PEER` explains it.")
            .asks("{{site}} to {{peer}}: {{limit}}", format!("max by (site, peer, limit) ({})", of_peer("limited_by"))),
        panel("How long will the backlog take?", Unit::Seconds)
            .advice(
                "This assumes the current rate and no further writes. If it rises, clients write faster than the link \
                 carries.",
            )
            .asks(PAIR, format!("max by (site, peer) ({})", of_peer("backlog_left_seconds")))
            .absent("there is no estimate"),
        panel("How much crosses the network?", Unit::BytesPerSecond)
            .advice("Compare it with what `isthmus peer explain PEER --measure` finds that the link can carry.")
            .asks(PAIR, rate("sent_bytes_total"))
            .asks("{{site}} to {{peer}}, saved by compression", rate("compression_saved_bytes_total")),
        panel("How long is the round trip?", Unit::Seconds)
            .advice(
                "It rises while the link is full. If that disturbs other traffic, set a bandwidth limit on the Peer.",
            )
            .asks(PAIR, format!("max by (site, peer) ({})", of_peer("rtt_seconds")))
            .worse_from(0.3, 1.0),
        panel("How many packets are retransmitted?", Unit::Share)
            .advice("Loss on a link that is not full indicates a faulty path or a policer. Ask the network's operator.")
            .asks(
                PAIR,
                format!("{} / clamp_min({}, 1)", rate("retransmitted_packets_total"), rate("sent_packets_total")),
            )
            .worse_from(0.01, 0.05),
        panel("How many connections are open?", Unit::Plain)
            .advice(
                "A long or lossy link needs many. If there is only one during a backlog, upgrade the peer or check \
                 the log.",
            )
            .asks(PAIR, format!("sum by (site, peer) ({})", of_peer("connections"))),
    ]
}

fn failure_panels() -> Vec<Panel> {
    vec![
        Panel::lines("Why do replication attempts fail?", Unit::VersionsPerSecond, "IsthmusParked")
            .advice(
                "The reasons unavailable, digest, drill and clock_ahead are retried automatically. With grant, \
                 bucket, rejected or own_store, a version is parked after five attempts.",
            )
            .asks("{{peer}}: {{reason}}", link_rate("attempts_failed", "peer, reason"))
            .worse_from(1.0, 10.0),
        Panel::lines("Are rate limits delaying replication?", Unit::Plain, "guides/replication-rules.md")
            .advice(
                "This is the wait time per second, summed over versions. If lag grows with it, raise `bandwidth` or \
                 `maxConcurrentTransfers`.",
            )
            .asks_worst(
                "{{site}}: {{rule}} to {{peer}}, {{limit}}",
                link_rate("throttled_seconds", &format!("{LINK}, limit")),
            )
            .worse_from(10.0, 1000.0),
        Panel::lines("How many versions are parked or held?", Unit::Versions, "IsthmusParked")
            .advice(
                "For parked versions, fix the cause and run `isthmus rule retry --all`. For clock ahead, check time \
                 synchronization at the writing site.",
            )
            .asks_worst("parked, {{reason}}: {{rule}} to {{peer}}", link_sum("parked_versions", "rule, peer, reason"))
            .asks_worst("clock ahead: {{rule}} to {{peer}}", link_sum("clock_ahead_versions", "rule, peer"))
            .bad_from(1.0),
        Panel::lines("Does exactly one process own each link?", Unit::Plain, "IsthmusLinkWithoutOwner")
            .advice(
                "At 0, no replicator is running or none can reach the journal. If it stays at 2, the replicators use \
                 different journals; `isthmus status -o json` shows the owner.",
            )
            .asks(EACH, owners())
            .good_between(1.0, 2.0),
    ]
}

fn verification_panels() -> Vec<Panel> {
    vec![
        Panel::number("Did verification find differences in the last 24 h?", Unit::Versions, "IsthmusDifferences")
            .advice(
                "Each difference indicates data loss at the peer or a bug. The versions were resent automatically; \
                 confirm with `isthmus rule verify RULE`.",
            )
            .asks("differences", format!("sum(increase(isthmus_link_differences_total{{{CHOSEN}}}[24h]))"))
            .bad_from(0.5),
        Panel::number(
            "How long ago did the last full verification start?",
            Unit::Seconds,
            "guides/consistent-replicas.md",
        )
        .advice("Background verification runs continuously. To verify a rule now, run `isthmus rule verify RULE`.")
        .asks("oldest", format!("time() - min(isthmus_link_verified_timestamp_seconds{{{CHOSEN}}})"))
        .worse_from(7.0 * 86_400.0, 30.0 * 86_400.0)
        .absent("no complete pass yet"),
        Panel::number("How many tombstones are stored?", Unit::Versions, "decisions/tombstones.md")
            .advice(
                "Each tombstone takes one index entry and is kept permanently. Unacknowledged ones were missing at \
                 the peer during the last full verification.",
            )
            .asks("tombstones", format!("sum(isthmus_link_tombstones{{{CHOSEN}}})"))
            .asks("unacknowledged", format!("sum(isthmus_link_tombstones_unacked{{{CHOSEN}}})"))
            .worse_from(1e7, 1e8)
            .absent("no complete pass yet"),
    ]
}
