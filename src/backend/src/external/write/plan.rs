//! The decisions of the write side, as pure functions of a key's rows and its listing.
use crate::external::merge::{doubtful_id, version_id_of};
use crate::external::row::{Row, Rows, StoredCopy, order_of};
use crate::s3::headers::Attributes;
use crate::s3::listing::Entry;
use storage_model::version::guard::RetentionMode;
use storage_model::version::{Order, Origin, Version, VersionId};

/// Returns the row that clients must get as the key's current version.
pub(crate) fn newest(rows: &Rows) -> Option<&Row> {
    rows.values().filter(|row| row.version.is_live()).max_by_key(|row| order_of(&row.version))
}

pub(super) fn has_copy(row: &Row, store_id: &str) -> bool {
    row.copies.iter().any(|copy| copy.store_id == store_id)
}

/// Returns the newest version if the store serves another one. Any delete marker can stand in for another.
pub(crate) fn hidden<'a>(rows: &'a Rows, listed: &[Entry]) -> Option<&'a Version> {
    let row = newest(rows)?;
    let serves = |top: &Entry| has_copy(row, &top.store_id) || top.is_marker && row.version.is_delete_marker();
    (!listed.first().is_some_and(serves)).then_some(&row.version)
}

/// Finds the delete marker that is probably the replica of `marker`, in a catalog that was rebuilt at `rebuilt_millis`.
///
/// Markers have no metadata, so such a catalog takes them all for local deletes. The replica is later than `marker`, and no
/// object is between them, so a wrong guess only joins two consecutive deletes.
pub(super) fn stand_in<'a>(rows: &'a Rows, marker: &Order, site: &Origin, rebuilt_millis: u64) -> Option<&'a Row> {
    // AWS rounds times down to seconds. This is still a total order, so two sites never both give up their marker.
    let latest = |order: &Order| {
        let millis = order.hlc.millis();
        (if millis.is_multiple_of(1000) { millis + 999 } else { millis }, order.clone())
    };
    let live =
        || rows.values().filter(|row| row.version.is_live()).filter_map(|row| Some((order_of(&row.version)?, row)));
    let is_separated = |order: &Order| {
        live().any(|(other, row)| !row.version.is_delete_marker() && (other < order) != (other < marker))
    };
    let stored = live().filter(|(_, row)| row.version.is_delete_marker() && !row.copies.is_empty());
    let rebuilt = stored.filter(|(order, _)| {
        order.origin == *site && !order.version_id.is_null() && order.hlc.millis() < rebuilt_millis
    });
    let candidates = rebuilt.filter(|(order, _)| latest(order) > latest(marker) && !is_separated(order));
    candidates.min_by_key(|(order, _)| *order).map(|(_, row)| row)
}

/// Finds the row that a failover of the journal has made for the delete marker `id`. Only a store that shows the marker under
/// that ID can prove this.
pub(crate) fn doubtful_twin(rows: &Rows, id: VersionId) -> Option<&Row> {
    rows.values().filter(|row| row.version.is_live()).find(|row| {
        let key = &row.version.key;
        let is_same_marker = |copy: &StoredCopy| {
            version_id_of(key, &copy.store_id) == id && doubtful_id(key, &copy.store_id) == row.version.id
        };
        row.copies.iter().any(is_same_marker)
    })
}

/// Marks all but the uppermost copy of each version as retiring. Returns whether anything changed.
pub(super) fn retire_duplicates(rows: &mut Rows, listed: &[Entry]) -> bool {
    let mut has_changed = false;
    for row in rows.values_mut().filter(|row| row.copies.len() > 1) {
        let Some(top) = listed.iter().find(|entry| has_copy(row, &entry.store_id)) else { continue };
        for copy in &mut row.copies {
            let is_retiring = copy.store_id != top.store_id;
            has_changed |= std::mem::replace(&mut copy.is_retiring, is_retiring) != is_retiring;
        }
    }
    has_changed
}

/// Returns the mode and the end of a retention that has not expired. Some stores keep only whole seconds.
pub(super) fn retention(attributes: &Attributes, now_millis: u64) -> Option<(RetentionMode, u64)> {
    let retention = attributes.retention.map(|retention| (retention.mode, retention.until_millis / 1000));
    retention.filter(|(_, until_seconds)| *until_seconds > now_millis / 1000)
}

pub(super) fn is_locked(attributes: &Attributes, now_millis: u64) -> bool {
    attributes.is_held || retention(attributes, now_millis).is_some()
}

pub(super) fn locks_differ(a: &Attributes, b: &Attributes, now_millis: u64) -> bool {
    a.is_held != b.is_held || retention(a, now_millis) != retention(b, now_millis)
}

/// Whether the copy of a live object lacks the tags or locks of its version.
pub(super) fn is_outdated(version: &Version, copy: &StoredCopy, now_millis: u64) -> bool {
    let wanted = Attributes::of(version);
    let differs = wanted.tags != copy.attributes.tags || locks_differ(&wanted, &copy.attributes, now_millis);
    differs && version.is_live() && !version.is_delete_marker()
}
