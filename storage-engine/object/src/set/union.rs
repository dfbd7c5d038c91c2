//! Merges the committed records that several erasure sets have of one key (commit protocol rule 46). Pure.
use super::resolve::newest;
use std::collections::BTreeMap;
use storage_model::quorum::participant::later_components;
use storage_model::quorum::reader::ReadScope;
use storage_model::record::Record;
use storage_model::version::{Ballot, Order, VersionId, merge};

pub(crate) fn order(record: &Record) -> Option<&Order> {
    record.version.birth.as_ref().map(|birth| &birth.order)
}

/// Returns the rank of a record. Of the records of one version that are not stubs, the one with the highest rank
/// counts.
pub(crate) fn rank(record: &Record) -> (Option<&Order>, Ballot) {
    (order(record), record.ballot)
}

/// Merges the records of several sets as if one set had them all: one for each version, newest first, and no stubs.
pub(crate) fn union(parts: &[Vec<Record>]) -> Vec<Record> {
    let mut versions: BTreeMap<VersionId, Vec<&Record>> = BTreeMap::new();
    parts.iter().flatten().for_each(|record| versions.entry(record.id()).or_default().push(record));
    let mut merged: Vec<Record> = versions.into_values().filter_map(|records| merge_version(&records)).collect();
    merged.sort_by(|a, b| order(b).cmp(&order(a)));
    merged
}

/// Merges the records of one version. Returns `None` if they are all stubs.
pub(crate) fn merge_version(records: &[&Record]) -> Option<Record> {
    let counting = records.iter().copied().filter(|record| !record.version.is_stub());
    let mut merged = counting.max_by_key(|record| rank(record))?.clone();
    for other in records.iter().filter(|record| records.len() > 1 && !record.id().is_null()) {
        merge::join(&mut merged.version, &later_components(&other.version));
    }
    Some(merged)
}

/// Whether some set's latest version was deleted in another set. The set that returned it may have omitted the next
/// older version.
pub(crate) fn hides_latest(parts: &[Vec<Record>], merged: &[Record]) -> bool {
    parts.iter().filter_map(newest).any(|latest| order(latest) > newest(merged).and_then(order))
}

/// Returns the ballots of the stubs that matter to a read, and whose version was found in no other set. Either that set was read
/// just before the version arrived, or the version has been deleted and garbage-collected.
pub(crate) fn unmatched_stubs(parts: &[Vec<Record>], merged: &[Record], scope: ReadScope) -> Vec<Ballot> {
    let latest = newest(merged).and_then(order);
    let matters =
        |stub: &Record| scope == ReadScope::All || scope == ReadScope::Version(stub.id()) || order(stub) > latest;
    let found: BTreeMap<_, _> = merged.iter().map(|record| (record.id(), order(record))).collect();
    let is_unmatched = |stub: &Record| found.get(&stub.id()).copied().flatten() < order(stub);
    let stubs = parts.iter().flatten().filter(|record| record.version.is_stub());
    stubs.filter(|stub| matters(stub) && is_unmatched(stub)).map(|stub| stub.ballot).collect()
}
