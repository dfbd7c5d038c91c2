//! Reduces the history of one key to what a restore needs, however long that history is. Pure.
//!
//! [`Entry::at`] says whether a version existed at a time. The state of a key is its newest version that did.
use std::collections::BTreeSet;
use storage_model::version::{Birth, Tags, Version, VersionId};
use storage_object::copies::MARKERS_MAX;
use storage_object::recovery_window::{Entry, Past, source_id};

/// The most earlier versions of one key that a run brings back. Repeating the restore brings back the next ones.
const EARLIER_MAX: usize = 10_000;

/// The times at which a restore looks, in Unix milliseconds.
#[derive(Clone, Copy)]
pub(super) struct Times {
    pub to: u64,
    pub began_at: u64,
}

/// What the newest live versions of a key are, as far as they have been read.
#[derive(Clone, Copy, Default)]
enum Top {
    #[default]
    Empty,
    /// This many delete markers, all of which can be removed.
    Markers(usize),
    /// Such markers, and then the object with this source ID.
    HiddenObject(VersionId),
    Other,
}

/// What matters of one key's history.
#[derive(Clone, Default)]
pub(super) struct KeyHistory {
    /// The current version or marker at [`Times::to`].
    pub then: Option<Entry>,
    /// Whether the stored data leaves a doubt about `then`.
    pub is_uncertain: bool,
    /// The current version or marker at [`Times::began_at`].
    pub at_start: Option<Entry>,
    pub current: Option<Entry>,
    top: Top,
    /// Whether a restore has begun to remove the markers above a live object after [`Times::began_at`].
    pub was_unhidden: bool,
    /// The last object that clients could read between these two times.
    pub last_object: Option<Entry>,
    /// When the oldest delete marker above `last_object` was added.
    hidden_at: u64,
    /// Whether a client changed the key after [`Times::began_at`].
    pub has_later_write: bool,
    /// Whether a change from before [`Times::began_at`] may have reached this site only afterwards.
    pub has_late_arrival: bool,
    /// The noncurrent objects of [`Times::to`] that were permanently deleted since, and can be brought back. Newest first.
    pub earlier: Vec<Version>,
    /// The source IDs of all such objects, including those without data.
    pub missing: BTreeSet<VersionId>,
    /// The versions that a restore has brought back already.
    returned: BTreeSet<VersionId>,
}

/// Returns the entry if it is an object, and `None` for a delete marker.
pub(super) fn object(entry: &Option<Entry>) -> Option<&Entry> {
    entry.as_ref().filter(|entry| !entry.version.is_delete_marker())
}

pub(super) fn size(version: &Version) -> u64 {
    version.birth.as_ref().map_or(0, |birth| birth.size_bytes)
}

/// Returns the `Last-Modified` of an object, in Unix milliseconds.
pub(super) fn modified(version: &Version) -> u64 {
    version.birth.as_ref().map_or(0, Birth::modified_millis)
}

/// Whether the version only repeats what clients read, in order to hide a late write.
pub(super) fn is_cover(entry: &Entry) -> bool {
    entry.version.birth.as_ref().is_some_and(Birth::is_cover)
}

impl KeyHistory {
    /// Adds the key's next older version.
    pub fn add(&mut self, entry: &Entry, times: Times) {
        self.note_changes(entry, times.began_at);
        self.note_last_object(entry, times);

        match entry.at(times.to) {
            Some(Past { entry, is_certain }) if self.then.is_none() => {
                self.then = Some(entry);
                self.is_uncertain = !is_certain;
            }
            Some(Past { entry, .. }) => self.note_noncurrent(entry),
            None => {}
        }
        if self.at_start.is_none() {
            self.at_start = entry.at(times.began_at).map(|past| past.entry);
        }
        if entry.removed_at().is_none() {
            self.current.get_or_insert_with(|| entry.clone());
            self.note_top(entry);
            if let Some(original) = entry.version.birth.as_ref().and_then(Birth::restored_from) {
                self.note_returned(original);
            }
        }
    }

    /// Whether removing the key's newest delete markers would make this version current.
    pub fn only_markers_hide(&self, version: &Entry) -> bool {
        matches!(self.top, Top::HiddenObject(id) if id == version.source_id())
    }

    /// Notes the key's next live version.
    fn note_top(&mut self, entry: &Entry) {
        let markers = match self.top {
            Top::Empty => 0,
            Top::Markers(count) => count,
            Top::HiddenObject(_) | Top::Other => return,
        };

        // Without its cover, a late write would count as having taken effect.
        let version = &entry.version;
        self.top = if !version.is_delete_marker() {
            if markers > 0 { Top::HiddenObject(entry.source_id()) } else { Top::Other }
        } else if is_cover(entry) || version.id.is_null() || markers == MARKERS_MAX {
            Top::Other
        } else {
            Top::Markers(markers + 1)
        };
    }

    /// Notes that a version has a live copy. One that has the place of its original can come directly before or after that.
    fn note_returned(&mut self, original: VersionId) {
        self.returned.insert(original);
        if self.missing.remove(&original)
            && let Some(index) = self.earlier.iter().rposition(|it| source_id(it) == original)
        {
            self.earlier.remove(index);
        }
    }

    /// Notes what the version says about the changes since the restore began.
    fn note_changes(&mut self, entry: &Entry, began_at: u64) {
        // An expiry is neither a client's write, nor does it come from a peer.
        if entry.version.is_expiry_marker() {
            return;
        }

        // A restore sets the tags of an object before it removes the markers above that.
        let is_live = entry.removed_at().is_none();
        let has_new_tags = entry.tagged_at() > began_at.max(entry.added_at());
        let is_renewed = has_new_tags && entry.version.tags.as_ref().is_some_and(Tags::is_of_restore);
        self.was_unhidden |= is_renewed && is_live;

        // Neither a version that a restore has inserted below the current one, nor a late write or its cover, has changed what
        // clients read.
        let is_reinserted = entry.version.birth.as_ref().and_then(Birth::reinserted_at).is_some();
        let is_late = entry.is_late_at(entry.added_at().saturating_sub(1));
        let is_unseen = is_reinserted || is_late || is_cover(entry);
        let is_newer = entry.added_at() > began_at && entry.outlasts(began_at) && !is_unseen;
        let is_retagged = has_new_tags && is_live && !is_renewed && self.current.is_none();
        let is_deleted_again = is_renewed && !is_live;
        self.has_later_write |= is_newer || is_retagged || is_deleted_again;

        // No store records when tags arrived, so any change of them counts.
        let arrived_late = entry.added_at() <= began_at && entry.stored.is_none_or(|it| it.millis() > began_at);
        let was_removed_late = !entry.outlasts(began_at) && entry.readable_until_millis > Some(began_at);
        self.has_late_arrival |= arrived_late || was_removed_late || entry.tagged_at() > entry.added_at();
    }

    /// Looks for the object that an undelete would bring back.
    fn note_last_object(&mut self, entry: &Entry, times: Times) {
        if entry.added_at() > times.began_at {
            return;
        }
        if entry.version.is_delete_marker() {
            if self.last_object.is_none() {
                self.hidden_at = entry.added_at();
            }
            return;
        }

        // A peer can date a delete back, but not change until when clients could read the object here.
        let was_readable = entry.outlasts(times.to) || entry.readable_until_millis > Some(times.to);
        if self.then.is_some() || !was_readable {
            return;
        }

        // The marker above a late write has deleted an older object, or is its cover.
        if entry.is_late_at(self.hidden_at.saturating_sub(1)) {
            return;
        }

        // A version that was rolled back before the delete is not the one that the delete hid.
        let was_hidden = |entry: &Entry| entry.outlasts(self.hidden_at);
        if self.last_object.as_ref().is_none_or(|newer| !was_hidden(newer) && was_hidden(entry)) {
            self.last_object = Some(entry.clone());
        }
    }

    /// Notes a version that was noncurrent at the restored time, if it is gone now.
    fn note_noncurrent(&mut self, entry: Entry) {
        let is_gone = entry.removed_at().is_some() && !self.returned.contains(&entry.source_id());
        if !is_gone || entry.version.is_delete_marker() {
            return;
        }

        self.missing.insert(entry.source_id());
        if entry.has_data && self.earlier.len() < EARLIER_MAX {
            self.earlier.push(entry.version);
        }
    }

    /// Whether a peer knows of a later state at [`Times::to`] that clients can tell from this one. Each site expires objects
    /// at its own time, so that does not count.
    pub fn is_behind(&self, peer: &KeyHistory) -> bool {
        let is_expiry = peer.then.as_ref().is_some_and(|it| it.version.is_expiry_marker());
        is_later(&peer.then, &self.then) && !is_expiry && !reads_alike(object(&peer.then), object(&self.then))
    }

    /// Adds what a peer knows about the key's past. Either site may lack a version, or its data.
    pub fn merge(&mut self, peer: KeyHistory) {
        let rank = |entry: &Option<Entry>| entry.as_ref().map(|entry| (entry.order().cloned(), entry.has_data));
        if rank(&peer.then) > rank(&self.then) {
            self.then = peer.then;
            self.is_uncertain = peer.is_uncertain;
        }
        if rank(&peer.last_object) > rank(&self.last_object) {
            self.last_object = peer.last_object;
        }
    }
}

/// Whether one state of a key sorts above another.
pub(super) fn is_later(one: &Option<Entry>, other: &Option<Entry>) -> bool {
    one.as_ref().map(Entry::order) > other.as_ref().map(Entry::order)
}

/// Whether a client reads the same from both objects, including their dates.
pub(super) fn reads_alike(wanted: Option<&Entry>, held: Option<&Entry>) -> bool {
    let has_right_date = wanted.zip(held).is_none_or(|(wanted, held)| {
        // Release 0.4.0 gives a copy a new date. Its restores must still end, and add nothing when they are repeated.
        let is_undated_copy =
            |it: &Birth| it.original_millis().is_none() && it.restored_from() == Some(wanted.source_id());
        modified(&wanted.version) == modified(&held.version) || held.version.birth.as_ref().is_some_and(is_undated_copy)
    });
    has_right_date && versions_read_alike(wanted.map(|it| &it.version), held.map(|it| &it.version))
}

/// Whether a client reads the same from both, apart from their dates. A delete marker reads like no version.
pub(crate) fn versions_read_alike(wanted: Option<&Version>, held: Option<&Version>) -> bool {
    fn content<'a>(version: &'a Version, it: &'a Birth) -> impl PartialEq + 'a {
        let tags = version.tags.as_ref().map(|tags| &tags.set).filter(|set| !set.is_empty());
        let access = version.access.as_ref().map(|access| &access.text);
        (&it.etag, it.size_bytes, it.sent_crc64nvme(), &it.headers, &it.metadata, &it.encryption, tags, access)
    }

    let [wanted, held] = [wanted, held].map(|it| it.filter(|it| !it.is_delete_marker()));
    let (Some(wanted), Some(held)) = (wanted, held) else { return wanted.is_none() && held.is_none() };
    let (Some(a), Some(b)) = (&wanted.birth, &held.birth) else { return false };
    content(wanted, a) == content(held, b)
}
