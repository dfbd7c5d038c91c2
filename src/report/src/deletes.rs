//! [`DeleteHistory`]: who deleted what, from the delete logs of several sites and from the versions of a key.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use storage_model::version::{MadeBy, Version, VersionKind};
use storage_protocol::deletes::{DeleteAuthor, DeleteEffect, DeleteQuery, DeleteRecord};

/// How much earlier than its version a record can be dated, because the clock is read twice.
const DATE_TOLERANCE_MILLIS: u64 = 1_000;

/// The deletes of a key, below a prefix, or of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeleteHistory {
    /// The deletes, the newest first, with the starts of the admin commands that preceded theirs.
    pub deletes: Vec<SiteDelete>,
    /// Whether the limit may have left out older deletes.
    pub is_truncated: bool,
    /// The sites whose delete logs were not searched.
    pub unsearched: Vec<UnsearchedSite>,
}

/// A delete, and the site at which it was made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SiteDelete {
    /// The site's ID. It is absent for an expiry that no delete log has.
    pub site: Option<String>,
    #[serde(flatten)]
    pub record: DeleteRecord,
}

/// A site that may know of further deletes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnsearchedSite {
    pub site: String,
    pub why: String,
}

impl DeleteHistory {
    /// Merges what each site has answered. `versions` are those of the queried key, with its tombstones. They show the deletes
    /// that no log has, so that an older record is not taken for the last delete.
    pub fn merge(
        query: &DeleteQuery,
        answers: Vec<(String, Result<Vec<DeleteRecord>, String>)>,
        versions: &[Version],
    ) -> DeleteHistory {
        let (mut all, mut unsearched) = (Vec::new(), Vec::new());
        for (site, answer) in answers {
            match answer {
                Ok(records) => {
                    all.extend(records.into_iter().map(|record| SiteDelete { site: Some(site.clone()), record }))
                }
                Err(why) => unsearched.push(UnsearchedSite { site, why }),
            }
        }
        all.sort_by_key(|it| Reverse(it.record.time_millis));
        let (commands, mut deletes): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| it.record.effect.is_command());
        deletes.retain(|it| query.matches(&it.record));

        // A site that followed a peer's deletion of the bucket adds nothing to that peer's own record.
        let has_followed = |it: &SiteDelete| matches!(it.record.by, DeleteAuthor::Peer { .. });
        if unsearched.is_empty() && !deletes.iter().all(has_followed) {
            deletes.retain(|it| !has_followed(it));
        }

        let is_logged = |seen: &SiteDelete| deletes.iter().any(|logged| is_same_delete(&logged.record, &seen.record));
        let seen = versions.iter().flat_map(|version| deletes_shown_by(version, query));
        let unlogged = Vec::from_iter(seen.filter(|it| query.matches(&it.record) && !is_logged(it)));
        deletes.extend(unlogged);
        deletes.sort_by_key(|it| Reverse(it.record.time_millis));
        let is_truncated = deletes.len() >= query.limit();
        deletes.truncate(query.limit());

        let mut causes = Vec::new();
        for SiteDelete { record, .. } in &deletes {
            let precedes = |it: &&SiteDelete| {
                Some(it.record.effect) == record.by.command() && it.record.time_millis <= record.time_millis
            };
            let command = commands.iter().find(precedes).filter(|it| !causes.contains(*it)).cloned();
            causes.extend(command);
        }
        deletes.extend(causes);
        deletes.sort_by_key(|it| Reverse(it.record.time_millis));
        DeleteHistory { deletes, is_truncated, unsearched }
    }
}

/// Whether a record of a log is about the delete that a version shows.
fn is_same_delete(logged: &DeleteRecord, seen: &DeleteRecord) -> bool {
    if logged.version_id != seen.version_id {
        return false;
    }
    // All null versions of a key have the same ID.
    if seen.version_id.as_deref() == Some("null") {
        return logged.time_millis.saturating_add(DATE_TOLERANCE_MILLIS) >= seen.time_millis;
    }
    (logged.effect == DeleteEffect::MarkerAdded) == (seen.effect == DeleteEffect::MarkerAdded)
}

/// Returns the deletes that a version shows, without their users.
fn deletes_shown_by(version: &Version, query: &DeleteQuery) -> Vec<SiteDelete> {
    let delete = |effect: DeleteEffect, time_millis: u64, site: Option<&str>| {
        let by = if site.is_some() { DeleteAuthor::Unknown } else { DeleteAuthor::Lifecycle { rule: None } };
        let (key, version_id) = (version.key.clone(), Some(version.id.to_string()));
        SiteDelete { site: site.map(String::from), record: DeleteRecord { time_millis, key, version_id, effect, by } }
    };
    let marker = version.birth.as_ref().filter(|birth| birth.kind == VersionKind::DeleteMarker);
    let is_null_tombstone = version.id.is_null() && version.purged().is_some();

    // Replication also writes substitutes for removed markers, and tombstones for overwritten null versions.
    let has_date_of_base = marker.is_some_and(|it| it.base.as_ref().is_some_and(|base| base.hlc == it.order.hlc));
    let is_substitute = has_date_of_base && version.is_expiry_marker();
    let may_be_overwrite = version.birth.is_none() && query.version_id.is_none();
    if version.is_stub() || is_substitute || may_be_overwrite {
        return Vec::new();
    }

    let is_made_by_lifecycle = version.is_expiry_marker() || marker.is_some_and(|it| it.made_by == MadeBy::LIFECYCLE);
    let mut all = Vec::new();
    if let Some(marker) = marker.filter(|_| !is_null_tombstone) {
        let site = (!is_made_by_lifecycle).then(|| marker.order.origin.as_str());
        all.push(delete(DeleteEffect::MarkerAdded, marker.order.hlc.millis(), site));
    }
    if let Some(purge) = version.purged() {
        let is_by_lifecycle = purge.origin.is_lifecycle() || (is_null_tombstone && is_made_by_lifecycle);
        let is_marker = purge.removes_marker() || (marker.is_some() && !is_null_tombstone);
        let site = (!is_by_lifecycle).then(|| purge.origin.as_str());
        all.push(delete(DeleteEffect::of_purge(is_marker), purge.hlc.millis(), site));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::version::{Birth, Hlc, Order, Origin, VersionId};

    fn marker(version_id: VersionId, millis: u64) -> Version {
        let order = Order { hlc: Hlc::from_millis(millis), origin: Origin::new("ams"), version_id };
        Version { birth: Some(Birth::blank(order, VersionKind::DeleteMarker)), ..Version::blank("cat", version_id) }
    }

    fn record(id: VersionId, time_millis: u64, by: DeleteAuthor) -> DeleteRecord {
        let version_id = Some(id.to_string());
        DeleteRecord { time_millis, key: "cat".into(), version_id, effect: DeleteEffect::MarkerAdded, by }
    }

    fn authors(records: Vec<DeleteRecord>, versions: &[Version]) -> Vec<DeleteAuthor> {
        let query = DeleteQuery { prefix: "cat".into(), exact: true, ..DeleteQuery::default() };
        let history = DeleteHistory::merge(&query, vec![("fra".into(), Ok(records))], versions);
        history.deletes.into_iter().map(|it| it.record.by).collect()
    }

    #[test]
    fn an_older_record_is_not_taken_for_a_delete_that_no_log_has() {
        let root = DeleteAuthor::Socket { uid: Some(0) };
        let [old, new] = [1, 2].map(|byte| VersionId::from_bytes([byte; 16]));
        for (old, new) in [(old, new), (VersionId::NULL, VersionId::NULL)] {
            let logged = vec![record(old, 5_000, root.clone())];
            assert_eq!(authors(logged.clone(), &[marker(old, 5_000)]), std::slice::from_ref(&root));
            assert_eq!(authors(logged, &[marker(new, 9_000)]), [DeleteAuthor::Unknown, root.clone()]);
        }
    }

    #[test]
    fn an_expiry_is_recognized_without_a_record_and_a_substitute_is_no_delete() {
        let order = marker(VersionId::from_bytes([1; 16]), 10).birth.unwrap().order;
        let [substitute, expiry] = [10, 20].map(|at| Version::expiry_marker("cat", &order, Hlc::from_millis(at)));
        assert_eq!(authors(Vec::new(), &[substitute, expiry]), [DeleteAuthor::Lifecycle { rule: None }]);
    }

    #[test]
    fn only_the_command_that_preceded_a_delete_is_listed() {
        let started = |uid: u32| DeleteRecord {
            effect: DeleteEffect::RestoreStarted,
            ..record(VersionId::NULL, uid.into(), DeleteAuthor::Socket { uid: Some(uid) })
        };
        let records = vec![started(1), started(2), record(VersionId::NULL, 3, DeleteAuthor::Restore), started(4)];
        assert_eq!(authors(records, &[]), [DeleteAuthor::Restore, DeleteAuthor::Socket { uid: Some(2) }]);
    }
}
