//! Decides how a store hides the objects that a peer has permanently deleted, because it could not undo their deletion. Pure.
//!
//! Such a row keeps its copies. If one of them is on top, a cover (`link/cover.rs`) is written above it: another copy of the
//! newest version, or a delete marker. That marker belongs to the row [`MARKER`], which readers of the catalog never see.
use super::plan::{has_copy, hidden, newest};
use crate::external::merge::version_id_of;
use crate::external::row::{Row, Rows, StoredCopy};
use crate::s3::listing::Entry;
use isthmus_link::cover::{self, MARKER};
use storage_model::version::{Version, VersionKind};

/// Whether a row's copies are delete markers that belong to no live version.
pub(crate) fn is_spare_marker(version: &Version) -> bool {
    let is_marker = version.birth.as_ref().is_some_and(|birth| birth.kind == VersionKind::DeleteMarker);
    version.id == MARKER || is_marker && version.purged().is_some()
}

fn is_deleted_object(version: &Version) -> bool {
    version.purged().is_some() && !is_spare_marker(version)
}

/// Whether the store's ID is that of a cover which repeats this version.
pub(crate) fn is_cover_of(version: &Version, store_id: &str) -> bool {
    // A null version is written under its derived ID.
    let original = version.displaced_id().unwrap_or(version.id);
    cover::date(version_id_of(&version.key, store_id), &version.key, original).is_some()
}

/// Whether the store has a deleted object or a cover of this key, so that dates alone do not put its versions in order.
pub(super) fn is_hiding(rows: &Rows) -> bool {
    let is_odd =
        |row: &Row, copy: &StoredCopy| is_deleted_object(&row.version) || is_cover_of(&row.version, &copy.store_id);
    rows.values().any(|row| row.copies.iter().any(|copy| is_odd(row, copy)))
}

/// Whether clients read a deleted object.
pub(crate) fn serves_deleted(rows: &Rows, listed: &[Entry]) -> bool {
    let is_deleted =
        |top: &Entry| rows.values().any(|row| is_deleted_object(&row.version) && has_copy(row, &top.store_id));
    listed.first().is_some_and(is_deleted)
}

/// Returns the store's ID of the spare marker on top, if its removal would let clients read the wrong object.
pub(crate) fn needed_marker<'a>(rows: &Rows, listed: &'a [Entry]) -> Option<&'a str> {
    let spare_row =
        |entry: &Entry| rows.values().find(|row| is_spare_marker(&row.version) && has_copy(row, &entry.store_id));
    let top = listed.first()?;
    let is_cover = spare_row(top)?.version.id == MARKER;
    // A live marker takes the place of a removed one.
    let has_successor = !is_cover && newest(rows).is_some_and(|row| row.version.is_delete_marker());
    if has_successor || !is_hiding(rows) {
        return None;
    }

    let is_needed = match listed.iter().position(|entry| spare_row(entry).is_none()) {
        Some(next) => hidden(rows, &listed[next..]).is_some() || serves_deleted(rows, &listed[next..]),
        // Of some keys, MinIO shows only the latest version.
        None => rows.values().any(|row| !row.copies.is_empty() && !is_spare_marker(&row.version)),
    };
    is_needed.then_some(top.store_id.as_str())
}

/// Whether the replicator must delete a copy. It never destroys an object because a peer has deleted it.
pub(crate) fn must_delete(version: &Version, copy: &StoredCopy, needed_marker: Option<&str>) -> bool {
    let may_destroy = copy.is_discarded || cover::is_disposable(&version.key);
    let is_spare = is_spare_marker(version) || version.purged().is_some() && may_destroy;
    is_spare && needed_marker != Some(copy.store_id.as_str())
}

/// Returns the earliest date, in Unix milliseconds, that is certainly after that of the key's current version in the store.
pub(super) fn cover_millis(listed: &[Entry]) -> u64 {
    let top_millis = listed.first().map_or(0, |top| top.modified_millis);
    // A time that comes from a header is rounded down to seconds.
    top_millis + if top_millis.is_multiple_of(1000) { 1000 } else { 1 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::s3::headers::Attributes;
    use storage_model::version::{Birth, Hlc, Order, Origin, Stamp, VersionId};

    fn object(number: u8, is_deleted: bool) -> Version {
        let version_id = VersionId::from_bytes([number; 16]);
        let order = Order { hlc: Hlc::from_millis(number.into()), origin: Origin::new("peer"), version_id };
        let mut version = Version::blank("k", version_id);
        version.birth = Some(Birth::blank(order, VersionKind::Object));
        if is_deleted {
            version.purges = Stamp::new(Hlc::from_millis(99), Origin::new("peer")).into();
        }
        version
    }

    fn copy(version: &Version) -> StoredCopy {
        StoredCopy::new(version.id.to_string(), Attributes::default())
    }

    /// Returns the rows and the listing of a store that has these versions, newest first.
    fn stored(versions: &[&Version]) -> (Rows, Vec<Entry>) {
        let (mut rows, mut listed) = (Rows::new(), Vec::new());
        for &version in versions {
            rows.insert(version.id, Row { copies: vec![copy(version)], ..Row::new(version.clone()) });
            listed.push(Entry {
                store_id: version.id.to_string(),
                is_marker: version.id == MARKER,
                ..Entry::default()
            });
        }
        (rows, listed)
    }

    #[test]
    fn only_a_local_delete_or_that_of_a_drill_destroys_an_object() {
        let deleted = object(1, true);
        assert!(!must_delete(&deleted, &copy(&deleted), None));
        assert!(must_delete(&deleted, &StoredCopy { is_discarded: true, ..copy(&deleted) }, None));
        let of_drill = Version { key: "isthmus-drill/0123456789ab/key".into(), ..deleted };
        assert!(must_delete(&of_drill, &copy(&of_drill), None));
    }

    #[test]
    fn a_covering_marker_stays_only_while_it_hides_a_deleted_object() {
        let (marker, deleted, new) = (Version::blank("k", MARKER), object(1, true), object(2, false));
        let (rows, listed) = stored(&[&marker, &deleted]);
        assert!(needed_marker(&rows, &listed).is_some() && needed_marker(&rows, &listed[..1]).is_some());
        assert!(serves_deleted(&rows, &listed[1..]) && !serves_deleted(&rows, &listed));
        for (rows, listed) in [stored(&[&marker]), stored(&[&new, &marker, &deleted])] {
            assert!(must_delete(&marker, &copy(&marker), needed_marker(&rows, &listed)));
        }
    }
}
