//! Catalogue entries for the metrics of links and of the versions that they transfer.
use super::{Kind, Metric, Section};

pub(super) const LINKS: Section = Section {
    title: "Links",
    labels: &["rule", "bucket", "peer"],
    metrics: metrics! {
        Gauge link_oldest_pending_timestamp_seconds:
            "Everything committed before this time has reached the peer. Without a backlog, it is the time of the \
             last measurement. The lag is `time()` minus this value. If the lag cannot be measured, the last value \
             stays";
        Gauge link_consistency [state]:
            "Links whose replica is in this [state](guides/consistent-replicas.md#states). Every replicator reports all links";
        Gauge link_backlog_versions, link_backlog_bytes:
            "Versions and bytes that are not yet durable at the peer: unread changes, versions in flight, failed \
             versions and the backfill of existing objects. Unread changes exclude those from other sites with \
             `forward: Own`, and those from the peer itself when relaying; tag and kind filters are not applied to \
             them";
        Gauge link_retry_versions, link_existing_versions:
            "Parts of the backlog: failed versions that will be retried automatically, and existing versions that \
             the backfill has not sent yet";
        Gauge link_parked_versions [reason]:
            "Versions that need a manual retry, by reason: `grant`, `bucket`, `rejected`, `own_store` or `other`. \
             See the [runbook](operations/alerts.md#isthmusparked)";
        Gauge link_clock_ahead_versions:
            "Versions with timestamps [ahead of the peer's clock](operations/troubleshooting.md#a-clock-is-wrong). They replicate \
             automatically once it catches up";
        Gauge link_state [state]:
            "1 for the link's current state: live, catching_up, peer_down, suspended, stopped, blocked or standby";
        Gauge link_feed_state [state]:
            "1 for the current state of the link's change feed: `live`, `incomplete` (temporarily unavailable) or \
             `expired` (the cursor was lost, so every key is compared with the peer)";
        Gauge link_rpo_seconds: "The rule's recovery point objective; absent if it has none";
        Gauge link_owned, link_epoch: "1 if this process owns the link; the epoch of its ownership";
        Gauge link_verified_timestamp_seconds:
            "Start time of the last full verification that found every version at the peer";
        Counter link_differences:
            "Versions that background verification found missing or different at the peer. Each indicates data loss \
             there or a bug";
        Gauge link_tombstones, link_tombstones_unacked, link_oldest_tombstone_timestamp_seconds:
            "As of the last full verification: the tombstones under the rule's prefix, those missing at the peer, \
             and the time of the oldest";
        Counter link_throttled_seconds [limit]:
            "Time that versions waited for the bandwidth limit of the `rule`, `peer` or `site`, or for the limit on \
             concurrent `transfers`, summed over versions";
        Counter link_bytes:
            "Bytes written: the object data of the versions that the peer has acknowledged, before compression and \
             deltas";
        Counter link_wire_bytes:
            "Bytes sent: object data after compression and deltas, without protocol headers. It includes repeated \
             attempts and uploads that are still open. Absent for imports and external S3 targets";
    },
};

pub(super) const TRANSFERS: Section = Section {
    title: "Transfers",
    labels: &["bucket", "peer"],
    metrics: metrics! {
        Histogram link_commit_to_ack_seconds:
            "Time from the local commit until the peer acknowledges the version as durable. Sampled versions add a \
             `trace_id` exemplar ([tracing](operations/monitoring.md#tracing))";
        Counter link_slo_versions [outcome]:
            "Versions acknowledged within 60 s of their commit (`in_time`), and versions still pending after 60 s \
             (`late`, counted once at that moment). Assumes that versions finish in commit order";
        Counter link_versions [op, result]:
            "Versions acknowledged by the peer. `op` is the latest change: `put`, `marker`, `purge` or `meta` \
             (tags, retention, legal hold). `result` is `applied`, `already_present` or `superseded`";
        Counter link_attempts_failed [reason]:
            "Failed replication attempts. The reasons of `link_parked_versions` park a version after five attempts; \
             `unavailable`, `digest`, `clock_ahead` and `drill` are retried indefinitely. `order` means waiting \
             for an older version of the key at an external S3 target";
    },
};
