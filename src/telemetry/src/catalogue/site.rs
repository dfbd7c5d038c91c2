//! Catalogue entries for the replicator's metrics that belong to no link: site, peers and drills.
use super::{Kind, Metric, Section};

pub(super) const SITE: Section = Section {
    title: "Site, peers, drills",
    labels: &[],
    metrics: metrics! {
        Gauge build_info [version]: "Always 1; the label is the running version and commit";
        Gauge process_crashed:
            "1 for an hour after a [failed task](operations/alerts.md#isthmuscrashed) has ended the process. Stores export it too";
        Gauge site_degraded [reason]:
            "Number of drives, peers, links, versions or resources affected by each \
             [reason](operations/troubleshooting.md) for DEGRADED. A healthy site has no series";
        Gauge rules [state]: "Rules that have links (`accepted`), and resources that failed validation (`rejected`)";
        Gauge unprotected_buckets, unprotected_bytes:
            "Number and size of the [buckets that no rule replicates](operations/monitoring.md#data-that-is-not-replicated). \
             Absent at a site without peers";
        Gauge mass_delete_buckets: "Buckets with a mass delete in the last hour";
        Gauge unbounded_history_buckets: "Replicated buckets in which noncurrent versions never expire";
        Gauge peer_unrelayed_versions [peer]:
            "Versions of third sites that this site has, the peer lacks, and no site sends there. Absent if none is known";
        Counter conflicts [bucket, kind]:
            "Concurrent writes to the same key at different sites: two objects (`concurrent_put`), or one of them a \
             delete marker (`concurrent_delete`). If both writes were conditional, the kind is `conditional_write`";
        Gauge member_ready [peer]:
            "For a peer in a SiteReplication: 1 if both sites consent and exchange their buckets";
        Gauge member_settings_lag_seconds, member_accounts_lag_seconds [peer]:
            "How long a bucket or its settings, and the accounts, may have differed from the peer's. Absent if unknown";
        Gauge member_buckets [peer, state]: "Selected buckets that are `shared`, `pending`, in `conflict` or `skipped`";
        Gauge rule_conditional_writes_available, rule_deciding [rule, bucket]:
            "For a rule with a deciding site: 1 if any site decides its conditional writes, and 1 if this site does";
        Gauge rule_synchronous_available, rule_synchronous_degraded [rule, bucket]:
            "For a rule with `synchronous`: 1 if writes can be replicated before they are acknowledged, and 1 if \
             acknowledged writes are not at enough peers (`onTimeout: Continue`)";
        Gauge failover_role [group, role]:
            "1 for this site's [role](guides/failover.md#roles) in a failover group, and 0 for the other roles";
        Gauge failover_writable [group]:
            "1 if this site knows of a site that [accepts the group's writes](guides/failover.md#when-no-site-accepts-writes); \
             absent if its store does not answer";
        Gauge failover_member_up [group, peer, role]:
            "In a group with one active site: 1 if this member is heard from and could accept writes. `role` is the one it should have";
        Gauge failover_received_until_timestamp_seconds [group]:
            "At a standby, the time until which it has the active site's writes; absent if unknown";
        Gauge failover_term, failover_problems [group]:
            "The group's term, which increases with each change of the roles, and the number of its problems";
        Gauge failover_late_writes [group]:
            "The keys whose late writes have been neither accepted nor dismissed";
        Gauge failover_missing_since_timestamp_seconds [group, peer]:
            "After a forced failover, the time from which the lost site's writes may be missing, until it has returned";
        Histogram journal_commit_seconds: "Time to commit a link's checkpoint to the journal";
        Gauge journal_rows [table]:
            "Rows in the journal, counted once a minute. `link_row` has one for each version that failed while its \
             peer was reachable, and `version_map` one for each version at an external S3 target";
        Gauge journal_free_bytes: "Free space on the journal's file system; absent with PostgreSQL";
        Gauge bucket_objects, bucket_bytes [bucket]:
            "Number of versions in the bucket, excluding delete markers, and their total size";
        Gauge recoverable_bytes, recoverable_versions:
            "Size and number of the deleted versions that a [recovery window](guides/undo-a-mistake.md#space) keeps";
        Gauge bucket_recoverable_used_ratio [bucket]:
            "Used fraction of the bucket's limit for recoverable data; at 1 it refuses writes. Absent without a quota";
        Gauge bucket_quota_used_ratio [bucket]:
            "Used fraction of the bucket's quota, for whichever limit is closer; absent without a quota";
        Gauge external_scan_timestamp_seconds, external_scan_duration_seconds [peer, bucket]:
            "When the last complete scan of a bucket in an external store started, and how long it took. `peer` names \
             the source of an import, and is empty for the site's own store";
        Gauge external_scan_failing [peer, bucket]: "1 if the bucket cannot be scanned, or its scan is overdue";
        Gauge external_events_up [peer, bucket]:
            "1 unless the bucket's events are known to fail; absent if only scans find its changes";
        Counter external_events [peer, bucket]: "Events received from the external store";
        Gauge leader:
            "1 if this process is the leader, which updates resource status and starts jobs and drills. Kubernetes \
             only";
        Gauge leader_epoch:
            "Number of times the leader Lease changed holder, as last seen by this process. If processes disagree, \
             the higher value is current";
        Gauge peer_links, peer_links_owned [peer]:
            "Links to the peer, and those that this process owns. Only with `compact_metrics`, in place of `link_owned`";
        Gauge peer_up [peer]: "1 if the peer is reachable";
        Gauge peer_received_until_timestamp_seconds [peer]:
            "This site has everything that the peer wrote for it before this time. It remains while the peer is down, and is \
             absent if unknown";
        Gauge pass_finished_timestamp_seconds, pass_due_timestamp_seconds [pass]:
            "When a [background pass](operations/monitoring.md#background-workers) last finished, and when it is overdue";
        Gauge site_catching_up:
            "1 while the [health URLs](guides/failover.md#health-urls) fail because the site is catching up or resyncing";
        Gauge certificate_issued_timestamp_seconds, certificate_expiry_timestamp_seconds:
            "Start and end of the validity of the peer listener's certificate";
        Gauge certificate_authority_issued_timestamp_seconds, certificate_authority_expiry_timestamp_seconds:
            "Start and end of the validity of the trusted CA bundle that expires first. Within a bundle, the \
             longest-lived CA counts";
        Gauge peer_rtt_seconds [peer]: "Round-trip time of the last ping; absent while the peer is down";
        Gauge peer_connections [peer]: "Connections that this replicator has open to a peer site";
        Counter peer_sent_bytes, peer_received_bytes [peer]:
            "Bytes on those connections, after compression. Like the next counters, they restart when the peer reconnects";
        Counter peer_sent_packets, peer_retransmitted_packets [peer]:
            "TCP packets with data sent on those connections, and the retransmissions among them; Linux only";
        Counter peer_compression_saved_bytes [peer]: "Bytes that compression removed from what was sent";
        Gauge peer_limited_by [peer, limit]:
            "1 for [what limits replication](operations/troubleshooting.md#replication-is-slow) to the peer";
        Gauge peer_backlog_left_seconds [peer]:
            "Time to send the backlog at the current rate; absent if it is unknown or a part of it is not being sent";
        Gauge peer_last_seen_timestamp_seconds [peer]:
            "When the peer was last connected; absent if it has not connected since the process started";
        Gauge peer_clock_offset_seconds [peer]:
            "How far the peer's clock is ahead of this site's, accurate to half a round trip; absent while the peer \
             is down";
        Gauge peer_certificate_expiry_timestamp_seconds [peer]:
            "Expiry time of the peer's certificate; absent while the peer is down";
        Counter peer_frames_refused [peer, reason]:
            "Frames from an authenticated peer that were rejected: grant, epoch, clock_ahead, digest, malformed, \
             document or drill. The connection stays open";
        Counter peer_listener_refused [reason]: "Connections and frames rejected by the peer listener";
        Counter trace_spans [result]:
            "Spans that were `exported`, or `dropped` because the collector failed or was too slow. Present in \
             every role, if [tracing](operations/monitoring.md#tracing) is enabled";
        Gauge team_buckets, team_used_bytes [team, class]:
            "Number and size of a [team's buckets](guides/team-buckets.md), including retained ones. `team` is the \
             namespace. On Kubernetes, only the leader reports on teams";
        Gauge team_allocated_bytes, team_quota_bytes [team, class]:
            "Sum of the quotas of a team's buckets, and the class's limit for it";
        Gauge team_lag_seconds [team, class]: "Worst lag of a team's buckets; absent if one is unknown";
        Gauge team_unreplicated_buckets [team, class]:
            "A team's buckets that do not reach every peer within the RPO, or are declared differently there";
        Gauge team_resources_not_ready [team]: "Buckets and BucketAccesses that have not taken effect";
        Gauge kube_up: "1 if the Kubernetes API server can be watched. Kubernetes only";
        Gauge drill_rpo_seconds, drill_rto_seconds [peer, type]: "RPO and RTO measured by the last drill";
        Gauge drill_rpo_objective_seconds, drill_rto_objective_seconds [peer, type]:
            "RPO and RTO objectives of the last drill";
        Gauge drill_last_timestamp_seconds [peer, type, result]: "When the last drill with each result ended";
        Gauge drill_step [peer, type]:
            "Current step of the running drill: 1 prepare, 2 baseline, 3 cut, 4 fence, 5 drain, 6 takeover, 7 \
             measure, 8 hold, 9 fail back, 10 heal, 11 catch up, 12 verify, 13 clean up; 0 when finished";
    },
};
