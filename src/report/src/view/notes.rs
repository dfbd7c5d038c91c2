//! The one-line notes on a site's space, background passes, journal, options and releases.
use super::or_empty;
use crate::software::SoftwareReport;
use crate::{ConsumerReport, DeadReport, JournalReport, SiteReport, StoreReport, forecast};
use isthmus_support::words::{bytes, count, some_of, utc};
use std::collections::BTreeSet;
use storage_protocol::forecast::CapacityForecast;
use storage_protocol::passes::PassStatus;

/// Says when the pass of each kind last finished, and which are overdue. Returns `None` without passes.
pub fn passes(passes: &[PassStatus], now_millis: u64) -> Option<String> {
    let part = |PassStatus { kind, scope, finished_at, due_at, .. }: &PassStatus| {
        let overdue = if *due_at < now_millis { format!("OVERDUE {scope}") } else { String::new() };
        format!("{kind} {} {overdue}", finished_at.map_or("not yet".into(), utc)).trim_end().to_owned()
    };
    let parts = Vec::from_iter(passes.iter().map(part));
    (!parts.is_empty()).then(|| format!("last finished: {}", parts.join(", ")))
}

/// Describes the live bytes, and the dead ones by what holds them. Returns `None` if the store does not say.
pub fn space(store: &StoreReport) -> Option<String> {
    let DeadReport { log_bytes, lock_bytes, reader_bytes } = store.dead?;
    let holders = [
        (log_bytes, "awaiting log compaction"),
        (lock_bytes, "kept for Object Lock"),
        (reader_bytes, "kept for active reads"),
    ];
    let held = holders.iter().filter(|(size, _)| *size > 0);
    let held = Vec::from_iter(held.map(|(size, why)| format!("{} {why}", bytes(*size))));
    let dead = if held.is_empty() { "none".into() } else { held.join(", ") };

    let live = store.buckets.iter().map(|bucket| bucket.bytes).reduce(|sum, size| sum + size);
    Some(format!("object data: {}; not yet reclaimed on all drives: {dead}", or_empty(live.map(bytes))))
}

/// Says how much space is free for objects, and when it will be used up.
pub fn capacity(capacity: &CapacityForecast) -> String {
    format!("{} free of {}; {}", bytes(capacity.free_bytes), bytes(capacity.usable_bytes), forecast::outlook(capacity))
}

/// Says what it costs to keep the consumers that no rule needs. Returns `None` if there are none.
pub fn consumers(unneeded: &[ConsumerReport]) -> Option<String> {
    let since = unneeded.iter().map(|it| it.oldest_pending.unwrap_or(it.last_moved)).min()?;
    let versions: u64 = unneeded.iter().map(|it| it.versions).sum();
    let size: u64 = unneeded.iter().map(|it| it.bytes).sum();
    let retained = format!("{versions} versions ({}) since {}", bytes(size), utc(since));

    let buckets = BTreeSet::from_iter(unneeded.iter().map(|it| it.bucket.as_str()));
    let names = some_of(&Vec::from_iter(buckets), ", ");
    Some(format!("{} unused, in buckets {names}, retaining {retained}: isthmus bucket consumers", unneeded.len()))
}

/// Describes the journal: failed versions, version IDs mapped for external S3 targets, and free space. The number of links is
/// left out: the journal is counted only once a minute, so it would read 0 after a start.
pub fn journal(journal: &JournalReport) -> String {
    let rows = |table: &str| journal.rows.get(table).copied().unwrap_or_default();
    let versions = count(rows("link_row"), "version");
    let mapped = match rows("version_map") {
        0 => String::new(),
        ids => format!(", {ids} version IDs mapped for S3 targets"),
    };
    let free = journal.free_bytes.map_or(String::new(), |free| format!(", {} free", bytes(free)));
    format!("{versions} awaiting retry or parked{mapped}{free} (counted once a minute)")
}

/// Returns the state of each option of each rule, after its heading. Those that do not work come first.
pub fn guarantees(report: &SiteReport) -> Vec<String> {
    let mut lines = Vec::new();
    for rule in &report.guarantees {
        for (heading, state) in [("CONDITIONAL WRITES", &rule.conditional_writes), ("SYNCHRONOUS", &rule.synchronous)] {
            let Some(state) = state else { continue };
            let line = format!("{heading}  rule {}: {}: {}", rule.rule, state.reason, state.message);
            lines.push((state.works == Some(true), line));
        }
    }

    lines.sort_by_key(|(works, _)| *works);
    lines.into_iter().map(|(_, line)| line).collect()
}

/// Names the releases of this site and its peers.
pub fn releases(software: &SoftwareReport) -> String {
    let mut line = software.release.clone();
    for (peer, release) in &software.peers {
        line += &format!(", peer {peer}: {}", release.as_deref().unwrap_or("unknown"));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BucketReport;
    use storage_protocol::passes::{PassKind, Passes};

    #[test]
    fn an_overdue_pass_is_named_with_what_it_covers() {
        let all = Passes::default();
        let _shown = [all.show(PassKind::Scrub, "drive 3", Some(0), 5), all.show(PassKind::Lifecycle, "", None, 9)];
        let expected = "last finished: lifecycle not yet, scrub 1970-01-01 00:00:00Z OVERDUE drive 3";
        assert_eq!(passes(&all.list(), 7).unwrap(), expected);
    }

    #[test]
    fn dead_bytes_are_told_by_what_holds_them() {
        let buckets = vec![BucketReport { bytes: 1 << 30, ..BucketReport::default() }; 2];
        let line = |dead| space(&StoreReport { buckets: buckets.clone(), dead, ..StoreReport::default() });
        assert_eq!(line(None), None);
        assert_eq!(
            line(Some(DeadReport::default())).unwrap(),
            "object data: 2.0GiB; not yet reclaimed on all drives: none"
        );
        let dead = line(Some(DeadReport { log_bytes: 3 << 20, lock_bytes: 5 << 30, reader_bytes: 0 })).unwrap();
        assert!(dead.ends_with("drives: 3.0MiB awaiting log compaction, 5.0GiB kept for Object Lock"), "{dead}");
    }
}
