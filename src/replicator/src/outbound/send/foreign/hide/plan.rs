//! Decides which cover a key needs at an S3 target, and which of its delete markers can go. Pure.
use isthmus_backend::s3::list::RemoteVersion;
use isthmus_journal::Mapped;
use isthmus_link::cover::MARKER;
use isthmus_link::hiding::History;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use storage_model::version::{Hlc, Version, VersionId, VersionKind};

/// The state, in the map, of a copy whose version was permanently deleted, and of a covering marker.
pub const HIDDEN: u128 = 1;

/// What must lie on top of a key.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Cover<'a> {
    Marker,
    /// A repetition of this version.
    Object(&'a Version),
}

#[derive(Clone, Copy, PartialEq)]
enum Status {
    Live,
    Hidden,
    /// Somebody else wrote it, or it was deleted here in a way that the link has not sent, such as by a lifecycle rule.
    Untouched,
}

/// One version at the target.
struct Layer {
    remote_id: String,
    is_marker: bool,
    status: Status,
    row: Option<Mapped>,
}

impl Layer {
    fn is_spare_marker(&self) -> bool {
        self.is_marker && self.status == Status::Hidden
    }

    fn is_copy_of(&self, id: VersionId) -> bool {
        self.row.as_ref().is_some_and(|row| row.version_id == id)
    }
}

/// The versions of one key at the target, newest first.
pub struct Stack(Vec<Layer>);

/// Returns the date of the cover, in Unix milliseconds, if the map's entry for an object points to one.
pub fn cover_date(row: &Mapped, version: &Version) -> Option<u64> {
    let birth = version.birth.as_ref().filter(|birth| birth.kind == VersionKind::Object)?;
    let born = Hlc::from_bits(row.born);
    (born > birth.order.hlc && born == Hlc::from_millis(born.millis())).then_some(born.millis())
}

/// Whether a record is that of a delete marker. The tombstone of a null object has the kind of a marker too.
fn is_of_marker(version: &Version) -> bool {
    let has_kind = version.birth.as_ref().is_some_and(|birth| birth.kind == VersionKind::DeleteMarker);
    has_kind && version.purged().is_none_or(|purge| purge.removes_marker())
}

impl Stack {
    /// Joins a key's listing with its entries in the map. MinIO does not list every key, but orders its versions by date.
    pub fn new(listed: &[RemoteVersion], rows: &[Mapped], history: &History) -> Stack {
        let records = BTreeMap::from_iter(history.versions().iter().map(|version| (version.id, version)));
        let layer = |remote_id: &str, is_marker: bool, row: Option<&Mapped>| {
            let status = match row {
                Some(row) if records.get(&row.version_id).is_some_and(|it| it.is_live()) => Status::Live,
                Some(row) if row.state == HIDDEN => Status::Hidden,
                _ => Status::Untouched,
            };
            Layer { remote_id: remote_id.to_owned(), is_marker, status, row: row.cloned() }
        };

        if listed.is_empty() {
            let mut by_date = Vec::from_iter(rows);
            by_date.sort_by_key(|row| Reverse(row.born));
            let is_marker = |id: VersionId| id == MARKER || records.get(&id).is_some_and(|it| is_of_marker(it));
            return Stack(
                by_date.into_iter().map(|row| layer(&row.remote_id, is_marker(row.version_id), Some(row))).collect(),
            );
        }
        let by_id = BTreeMap::from_iter(rows.iter().map(|row| (row.remote_id.as_str(), row)));
        Stack(
            listed
                .iter()
                .map(|it| layer(&it.remote_id, it.is_marker, by_id.get(it.remote_id.as_str()).copied()))
                .collect(),
        )
    }

    /// Returns the target's ID of the uppermost version, if that is a delete marker.
    pub fn top_marker(&self) -> Option<&str> {
        self.0.first().filter(|top| top.is_marker).map(|top| top.remote_id.as_str())
    }

    /// Lists the delete markers that belong to no live version.
    pub fn spare_markers(&self) -> Vec<&Mapped> {
        self.0.iter().filter(|layer| layer.is_spare_marker()).filter_map(|layer| layer.row.as_ref()).collect()
    }

    /// Returns the date for a new cover: the earliest that is after everything which the link has written.
    pub fn next_millis(&self) -> u64 {
        let dates = self.0.iter().filter_map(|layer| layer.row.as_ref()).map(|row| Hlc::from_bits(row.born).millis());
        dates.max().unwrap_or(0) + 1
    }

    /// Returns the cover that the key needs once its spare markers are gone. `can_send` says whether the link may upload an
    /// object that the target lacks.
    pub fn cover<'a>(&self, history: &'a History, can_send: impl Fn(&Version) -> bool) -> Option<Cover<'a>> {
        // An unknown marker on top is usually a cover that was not recorded before a crash, or whose journal was lost.
        let has_unknown_marker = self.0.first().is_some_and(|top| top.is_marker && top.row.is_none());
        let mut layers = self.0.iter().skip(usize::from(has_unknown_marker)).filter(|layer| !layer.is_spare_marker());
        let top = layers.next().filter(|top| top.status != Status::Untouched)?;
        let top_born = top.row.as_ref()?.born;

        // A newer version that the target lacks is about to be sent, or is not the link's to send. One that a restore has
        // inserted has the date of its original, and may have been left out.
        let counts = |version: &Version| {
            let birth = version.birth.as_ref();
            let is_older = birth.is_some_and(|it| it.order.hlc.bits() < top_born || it.reinserted_at().is_some());
            let is_stored = self.0.iter().any(|layer| layer.is_copy_of(version.id));
            is_stored || is_older && (version.is_delete_marker() || can_send(version))
        };
        let wanted = history.versions().iter().find(|version| version.is_live() && counts(version));
        let Some(object) = wanted.filter(|version| !version.is_delete_marker()) else {
            return (!top.is_marker).then_some(Cover::Marker);
        };

        // A restore orders the objects by their dates, so the one on top must have the latest date too.
        let has_later_date = layers.any(|layer| {
            let is_ours = !layer.is_marker && layer.status != Status::Untouched;
            is_ours && layer.row.as_ref().is_some_and(|row| row.born >= top_born)
        });
        (!top.is_copy_of(object.id) || has_later_date).then_some(Cover::Object(object))
    }

    /// Whether the target lacks a cover that the key needs.
    pub fn is_exposed(&self, history: &History) -> bool {
        match self.cover(history, |_| false) {
            Some(Cover::Marker) => self.top_marker().is_none(),
            Some(Cover::Object(_)) => true,
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::version::{Birth, MadeBy, Order, Origin, Stamp};

    /// Returns a version whose ID and date are `number`.
    fn version(number: u8, kind: VersionKind) -> Version {
        let version_id = VersionId::from_bytes([number; 16]);
        let order = Order { hlc: Hlc::from_millis(number.into()), origin: Origin::new("fra"), version_id };
        Version { birth: Some(Birth::blank(order, kind)), ..Version::blank("k", version_id) }
    }

    fn object(number: u8) -> Version {
        version(number, VersionKind::Object)
    }

    fn purged(version: Version) -> Version {
        let stamp = Stamp::new(Hlc::from_millis(99), Origin::new("fra")).removing(&version);
        Version { purges: stamp.into(), ..version }
    }

    /// Returns the map's entry for a copy with this date.
    fn row(version: &Version, millis: u64) -> Mapped {
        let (born, state) = (Hlc::from_millis(millis).bits(), if version.is_live() { 7 } else { HIDDEN });
        Mapped { key: "k".into(), version_id: version.id, remote_id: format!("at-{millis}"), born, state }
    }

    fn listed(remote_id: &str, is_marker: bool) -> RemoteVersion {
        RemoteVersion { key: "k".into(), remote_id: remote_id.into(), is_marker, etag: String::new(), size_bytes: 0 }
    }

    #[test]
    fn a_reinserted_version_that_becomes_current_covers_its_original() {
        let (original, newer, mut copy) =
            (purged(object(10)), purged(version(20, VersionKind::DeleteMarker)), object(11));
        let birth = copy.birth.as_mut().unwrap();
        (birth.order.hlc, birth.made_by) = (Hlc::from_millis(10), MadeBy::COPY);
        birth.set_reinserted_at(Hlc::from_millis(30));

        let history = History::new(vec![original.clone(), copy.clone(), newer.clone()]);
        let stack = Stack::new(&[], &[row(&original, 10), row(&newer, 20)], &history);
        assert_eq!(stack.cover(&history, |_| true), Some(Cover::Object(&copy)));
    }

    #[test]
    fn a_deleted_current_version_is_covered_by_the_previous_one_or_by_a_marker() {
        let (old, bad) = (object(10), purged(object(20)));
        let history = History::new(vec![old.clone(), bad.clone()]);
        let stack = Stack::new(&[], &[row(&old, 10), row(&bad, 20)], &history);
        assert_eq!((stack.cover(&history, |_| false), stack.next_millis()), (Some(Cover::Object(&old)), 21));
        assert_eq!(Stack::new(&[], &[row(&old, 21), row(&bad, 20)], &history).cover(&history, |_| true), None);
        assert_eq!((cover_date(&row(&old, 21), &old), cover_date(&row(&old, 10), &old)), (Some(21), None));

        // The target lacks the previous version, which is sent only if the rule includes it.
        let stack = Stack::new(&[], &[row(&bad, 20)], &history);
        assert_eq!(stack.cover(&history, |_| true), Some(Cover::Object(&old)));
        assert_eq!(stack.cover(&history, |_| false), Some(Cover::Marker));
    }

    #[test]
    fn a_late_version_on_top_is_repeated_so_that_a_restore_finds_it_above_the_deleted_one() {
        let (late, bad) = (object(10), purged(object(20)));
        let history = History::new(vec![late.clone(), bad.clone()]);
        let stack =
            Stack::new(&[listed("at-10", false), listed("at-20", false)], &[row(&late, 10), row(&bad, 20)], &history);
        assert!(stack.is_exposed(&history));
    }

    #[test]
    fn a_removed_marker_is_needed_only_above_a_deleted_object() {
        let marker = purged(version(30, VersionKind::DeleteMarker));
        for (below, cover) in [(object(10), None), (purged(object(10)), Some(Cover::Marker))] {
            let history = History::new(vec![below.clone(), marker.clone()]);
            let stack = Stack::new(&[], &[row(&below, 10), row(&marker, 30)], &history);
            assert_eq!((stack.cover(&history, |_| true), stack.spare_markers().len()), (cover, 1));
            assert!(!stack.is_exposed(&history));
        }
    }

    #[test]
    fn an_unknown_marker_serves_as_a_cover_and_a_strangers_object_is_never_covered() {
        let bad = purged(object(20));
        let history = History::new(vec![bad.clone()]);
        for (is_marker, cover) in [(true, Some(Cover::Marker)), (false, None)] {
            let stack = Stack::new(&[listed("unknown", is_marker), listed("at-20", false)], &[row(&bad, 20)], &history);
            assert_eq!(stack.cover(&history, |_| true), cover);
            assert!(!stack.is_exposed(&history));
        }
    }
}
