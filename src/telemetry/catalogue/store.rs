//! Metrics of a store.
use super::{Section, counter, gauge, histogram};

pub(super) const STORE: Section = Section {
    title: "The store, at role `store` and `site`",
    labels: &[],
    metrics: &[
        counter(
            &["store_requests"],
            &["operation", "code"],
            "S3 requests and questions of the private API (`Apply`, `Changes`, ...)",
        ),
        histogram(
            &["store_request_seconds"],
            &["operation"],
            "to the head of the answer; `Changes`, which waits for a change, has no times. A sampled request \
             that makes or changes a version leaves its `trace_id` as the exemplar of its bucket",
        ),
        counter(
            &["store_quorum_failures"],
            &["set", "kind"],
            "requests that found too few drives to `read` or to `write`; attempts of a write that too few \
             drives could `resolve`",
        ),
        counter(&["store_commits_below_target"], &["set"], "records acked while some drive lacked them or their shard"),
        counter(
            &["store_purges_voided"],
            &[],
            "permanent deletes made void by a retention or legal hold that they had not seen",
        ),
        counter(
            &["store_lifecycle_removals"],
            &["kind"],
            "what lifecycles removed: objects that `expired`, older versions that were `purged`, each delete `marker` with \
             nothing below it, each unfinished `upload`; and versions that were `moved` to a tier",
        ),
        counter(
            &["store_bucket_requests"],
            &["bucket", "filter", "operation", "code"],
            "requests under the prefixes for which a bucket asks for [request metrics](guides/inventory.md#request-metrics)",
        ),
        counter(
            &["store_bucket_transferred_bytes"],
            &["bucket", "filter", "direction"],
            "bytes of those requests (`up`) and of their answers (`down`)",
        ),
        counter(
            &["store_events"],
            &["receiver", "result"],
            "events of buckets that their receiver has `taken`, and attempts that it `refused`: those come again",
        ),
        gauge(
            &["store_event_receiver_refuses"],
            &["receiver"],
            "1 while events wait because their receiver refuses them",
        ),
        gauge(
            &["store_drive_state"],
            &["drive", "state"],
            "1 for `online`, `offline` or `filled`: it is new, takes writes, and gets the rest from the others",
        ),
        gauge(
            &["store_drive_healed_ratio"],
            &["drive"],
            "part of what the drive lacks that it has got from the others; absent while it lacks nothing",
        ),
        gauge(
            &["store_drive_scrubbed_timestamp_seconds"],
            &["drive"],
            "when the last whole reading of the drive began that looked for damage; absent before the first",
        ),
        counter(
            &["store_scrub_repairs"],
            &["result"],
            "damage that the scrubber found on drives: pieces of shards it `mended`, and shards for which that \
             `failed`, because too few others are whole",
        ),
        gauge(&["store_drive_free_bytes"], &["drive"], "bytes free"),
        gauge(
            &["store_log_dead_bytes"],
            &["drive"],
            "bytes of the commit log that nothing needs any more, roughly; a segment is freed once half of it is dead",
        ),
        gauge(
            &["store_kept_dead_bytes"],
            &["reason"],
            "bytes of shards on all drives that no version needs and that have to stay: for an object `lock` that may make \
             their delete void, or for a `reader`; looked at again every 10 minutes",
        ),
        histogram(
            &["store_log_fsync_seconds", "store_group_commit_records"],
            &["drive"],
            "syncs of the commit log; records that shared one",
        ),
        gauge(
            &["store_certificate_issued_timestamp_seconds", "store_certificate_expiry_timestamp_seconds"],
            &["listener"],
            "the certificate that the listener (`s3`, `api`) shows holds from then, until then; absent where it \
             shows none",
        ),
        gauge(
            &["store_memory_budget_bytes", "store_memory_reservable_bytes", "store_memory_reserved_bytes"],
            &[],
            "the memory budget of the S3 listener, the part of it that transfers can reserve, and what they have reserved",
        ),
        gauge(&["store_memory_waiting_requests"], &[], "S3 requests that wait for memory"),
        counter(&["store_memory_refusals"], &[], "S3 requests that got 503 `SlowDown` for lack of memory"),
        counter(
            &["store_stalled_connections_closed"],
            &[],
            "stalled or idle S3 connections that were closed because another client needed their memory or their slot",
        ),
        counter(
            &["store_handshakes_failed"],
            &[],
            "S3 clients that did not get through TLS: they spoke something else, took longer than 10 s, or do \
             not believe the CA",
        ),
        counter(
            &["store_logins_failed"],
            &["reason"],
            "S3 requests that proved no user: `signature`, a wrong secret or a user there is none of; `clock`, \
             more than 15 min off; `denied`, no signature or one that has expired; `too_often`, turned away \
             unlooked at after too many wrong ones",
        ),
        counter(
            &["store_callers_refused"],
            &["reason"],
            "who the private API turned away: handshake, certificate, name, unknown_client",
        ),
    ],
};
