//! Defines what a bucket held at an earlier time. Pure.
//!
//! A version's S3 date orders it among those of its key, but does not always say when clients began to see it. A lifecycle rule
//! dates its delete marker with the day on which the object was due, and an external store does not date the delete of a null
//! version at all. So everything that looks at the past asks an [`Entry`] here, and never compares dates itself.
//!
//! A client's change counts from when its own site acknowledged it, so that all sites agree on a moment. An expiry counts from
//! when this site applied it, and a lost site's late write not at all from the failover on (`successors.rs`). All times are Unix
//! milliseconds by this site's wall clock: a peer's times are corrected by the offset of its clock (`peer_clocks.rs`), and are never
//! later than the arrival of its change.
use super::peer_clocks::RemoteClock;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_core::clock::{SET_MILLIS, SKEW_MAX_MILLIS};
use storage_model::record::Record;
use storage_model::version::{Birth, Hlc, Order, Version, VersionId};
use storage_protocol::encoded;

/// A replica that takes longer than this may have been written while its site's clock had another offset.
const PROMPT_MILLIS: u64 = 15_000;

/// A live or removed version in the history of a bucket name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// An object or a delete marker, with its birth and without purges.
    #[serde(with = "encoded::version")]
    pub version: Version,
    /// The date of the permanent delete or of the replacement, or `None` if the version is live. See [`Entry::removed_at`].
    pub removed_millis: Option<u64>,
    /// Until when clients could read the removed version at this site. Another site's clock cannot move this into the past.
    pub readable_until_millis: Option<u64>,
    /// Whether this store has the data. It does not if another site deleted the version before it was replicated.
    pub has_data: bool,
    /// When this store committed the version. Release 0.3 does not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<Stored>,
    /// The tags that the version had before its present ones, as far as they were kept.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_tags: Vec<EarlierTags>,
    #[serde(default, skip_serializing_if = "Timing::is_plain")]
    pub timing: Timing,
}

/// What corrects the times of an entry. A kept record has only `removed_by`, and the rest is found when the history is read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Timing {
    /// The site that permanently deleted or replaced the version. Release 0.4.0 does not record it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) removed_by: Option<String>,
    /// How far the clock of the version's site was ahead when the version arrived.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) ahead_millis: i64,
    /// When the version did not exist for clients, because it is a late write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hidden: Option<Span>,
    /// When the version existed for clients despite its permanent delete, which is a late write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) spared: Option<Span>,
    /// When clients read the tags of the given earlier time, because the next ones are a late write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tags_as_of: Option<(Span, u64)>,
    /// When the stored data cannot tell what clients read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) doubtful: Option<Span>,
}

/// The times from `since` to just before `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) since: u64,
    pub(crate) until: u64,
}

/// When a store committed a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stored {
    At(u64),
    /// The version moved to another pool at this time, which replaced that of its first commit.
    By(u64),
}

/// A tag set, and the span in which a version had it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlierTags {
    pub since_millis: u64,
    pub until_millis: u64,
    /// The bits of the HLC of the tags that replaced these, or 0 under release 0.4.0.
    #[serde(default)]
    pub replaced_by: u64,
    pub set: BTreeMap<String, String>,
}

/// A version as it was at some time.
#[derive(Clone, Debug, PartialEq)]
pub struct Past {
    /// The entry, whose version has the tags of that time.
    pub entry: Entry,
    /// Whether the stored data proves that the version existed in this state. Otherwise the entry is the best guess.
    pub is_certain: bool,
}

fn is_zero(millis: &i64) -> bool {
    *millis == 0
}

impl Timing {
    fn is_plain(&self) -> bool {
        *self == Timing::default()
    }
}

impl Span {
    fn contains(self, time: u64) -> bool {
        (self.since..self.until).contains(&time)
    }

    /// Returns the shortest span that includes both.
    pub(crate) fn joined(self, other: Option<Span>) -> Span {
        other.map_or(self, |other| Span { since: self.since.min(other.since), until: self.until.max(other.until) })
    }
}

impl Stored {
    pub(crate) fn of(record: &Record) -> Stored {
        // A ballot can be ahead of the clock, and a later change of the version can move `pending_since`.
        let ballot = record.ballot.millis();
        let was_clock_unset = record.pending_since < SET_MILLIS && ballot >= SET_MILLIS;
        let millis = if was_clock_unset { ballot } else { ballot.min(record.pending_since) };
        if record.is_moved() { Stored::By(millis) } else { Stored::At(millis) }
    }

    /// Returns a time by which the version was committed.
    pub fn millis(self) -> u64 {
        let (Stored::At(millis) | Stored::By(millis)) = self;
        millis
    }
}

impl Entry {
    /// Describes a live version. `record` is where the store has it, if it does.
    pub(crate) fn live(version: Version, record: Option<&Record>) -> Entry {
        Entry {
            version: Version { purges: Default::default(), ..version },
            removed_millis: None,
            readable_until_millis: None,
            has_data: true,
            stored: record.map(Stored::of),
            earlier_tags: Vec::new(),
            timing: Timing::default(),
        }
    }

    /// Returns the ID by which requests name this version.
    pub fn source_id(&self) -> VersionId {
        source_id(&self.version)
    }

    /// Returns the version's position among those of its key.
    pub fn order(&self) -> Option<&Order> {
        self.version.birth.as_ref().map(|birth| &birth.order)
    }

    /// Returns the version's S3 date.
    pub fn date(&self) -> u64 {
        self.order().map_or(0, |order| order.hlc.millis())
    }

    /// Returns when the version began to exist by the clock of the site that wrote it.
    pub(crate) fn stated_millis(&self) -> u64 {
        self.version.birth.as_ref().and_then(Birth::visible_at).unwrap_or(self.date())
    }

    /// Returns when the version began to exist for the clients of the site that wrote it.
    pub(crate) fn written_at(&self) -> u64 {
        let date = self.date();
        if self.version.is_expiry_marker() {
            return if let Some(Stored::At(stored)) = self.stored { stored.max(date) } else { date };
        }

        // A view reads only as far beyond its time as a tolerated skew explains, so an offset moves no version further back.
        let stated = self.stated_millis();
        let earliest = stated.min(date.saturating_sub(SKEW_MAX_MILLIS));
        let local = stated.saturating_add_signed(self.timing.ahead_millis.saturating_neg()).max(earliest);
        self.stored.map_or(local, |stored| local.min(stored.millis()))
    }

    /// Returns when the version began to exist for clients.
    pub fn added_at(&self) -> u64 {
        let written = self.written_at();
        self.timing.hidden.filter(|span| span.contains(written)).map_or(written, |span| span.until)
    }

    /// Returns when the version was permanently deleted or replaced, or `None` if it is live.
    pub fn removed_at(&self) -> Option<u64> {
        let removed = self.removed_millis?;

        // A site on an external store dates the delete of a null version directly after its creation.
        let is_undated = self.version.id.is_null() && removed <= self.stated_millis().max(self.written_at()) + 1;
        let removed = if is_undated { self.readable_until_millis.unwrap_or(removed).max(removed) } else { removed };
        Some(self.timing.spared.filter(|span| span.contains(removed)).map_or(removed, |span| span.until))
    }

    /// Returns when the version got its present tags.
    pub fn tagged_at(&self) -> u64 {
        self.retagged_at().unwrap_or_else(|| self.written_at().min(self.date()))
    }

    /// Returns when the version got its present tags, unless it was created with them.
    pub(crate) fn retagged_at(&self) -> Option<u64> {
        let stamp = &self.version.tags.as_ref()?.stamp;
        let is_later = self.order().is_none_or(|order| stamp.hlc > order.hlc);
        is_later.then(|| self.tags_began_at(stamp.hlc).unwrap_or_else(|| stamp.visible_millis()))
    }

    /// Returns when the tags with this date replaced others, if those were kept.
    pub(crate) fn tags_began_at(&self, date: Hlc) -> Option<u64> {
        let replaced = self.earlier_tags.iter().find(|it| it.replaced_by != 0 && it.replaced_by == date.bits());
        replaced.map(|it| it.until_millis)
    }

    /// Whether the version had not been removed by this time.
    pub fn outlasts(&self, time: u64) -> bool {
        self.removed_at().is_none_or(|removed| removed > time) || self.timing.spared.is_some_and(|it| it.contains(time))
    }

    /// Whether the version is a late write that the active site's clients could not see at this time.
    pub fn is_late_at(&self, time: u64) -> bool {
        self.timing.hidden.is_some_and(|span| span.contains(time))
    }

    /// Whether a listing of versions had this one at this time.
    pub fn existed_at(&self, time: u64) -> bool {
        self.added_at() <= time && self.outlasts(time) && !self.is_late_at(time)
    }

    /// Returns the version as it was at this time, if it existed. Of a key's versions, the first in the order of the history
    /// that existed was the current one.
    pub fn at(&self, time: u64) -> Option<Past> {
        if self.existed_at(time) { self.clone().into_past(time) } else { None }
    }

    /// Returns the version as it was at this time, like [`Entry::at`], but consumes the entry instead of copying it.
    pub(crate) fn into_past(mut self, time: u64) -> Option<Past> {
        if !self.existed_at(time) {
            return None;
        }

        let tags_time = self.timing.tags_as_of.filter(|(span, _)| span.contains(time)).map_or(time, |(_, as_of)| as_of);
        let has_present_tags = self.retagged_at().is_none_or(|retagged| retagged <= tags_time);
        let mut earlier = std::mem::take(&mut self.earlier_tags).into_iter();
        let earlier = earlier.find(|it| !has_present_tags && (it.since_millis..it.until_millis).contains(&tags_time));
        let is_certain = (has_present_tags || earlier.is_some()) && self.is_known_to_exist_at(time);

        if let Some((tags, earlier)) = self.version.tags.as_mut().zip(earlier) {
            tags.set = earlier.set;
        }
        Some(Past { entry: self, is_certain })
    }

    /// Changes all times to those that a peer's clock showed then, for that peer's restore.
    pub fn convert_to(&mut self, clock: &RemoteClock) {
        let convert = |millis: &mut u64| *millis = millis.saturating_add_signed(clock.ahead_millis(*millis));
        self.timing.ahead_millis = self.timing.ahead_millis.saturating_sub(clock.ahead_millis(self.written_at()));
        if let Some(Stored::At(millis) | Stored::By(millis)) = &mut self.stored {
            convert(millis);
        }
        self.removed_millis.iter_mut().chain(&mut self.readable_until_millis).for_each(convert);
        for tags in &mut self.earlier_tags {
            convert(&mut tags.since_millis);
            convert(&mut tags.until_millis);
        }

        let Timing { hidden, spared, tags_as_of, doubtful, .. } = &mut self.timing;
        let of_tags = tags_as_of.as_mut().map(|(span, as_of)| {
            convert(as_of);
            span
        });
        for span in [hidden.as_mut(), spared.as_mut(), doubtful.as_mut(), of_tags].into_iter().flatten() {
            convert(&mut span.since);
            convert(&mut span.until);
        }
    }

    /// Whether a version that is dated before this time was added before it too.
    fn is_known_to_exist_at(&self, time: u64) -> bool {
        if self.timing.doubtful.is_some_and(|span| span.contains(time)) || self.depends_on_offset(time) {
            return false;
        }
        match self.stored {
            Some(Stored::At(_)) => true,
            _ if !self.version.is_expiry_marker() => true,
            Some(Stored::By(stored)) => stored <= time,
            None => false,
        }
    }

    /// Whether the version existed at this time only if its site's clock had the offset that was measured much later.
    fn depends_on_offset(&self, time: u64) -> bool {
        let Ok(ahead @ 1..) = u64::try_from(self.timing.ahead_millis) else { return false };
        let written = self.written_at();
        let arrived_late = self.stored.is_none_or(|stored| stored.millis() > written + PROMPT_MILLIS);
        arrived_late && time < written.saturating_add(ahead)
    }
}

/// Returns an ID that also tells the null versions of a key apart.
pub fn source_id(version: &Version) -> VersionId {
    version.displaced_id().unwrap_or(version.id)
}

/// Returns the bucket that had a name at a time, or last before it. `all` begins with the oldest.
///
/// A site can create its copy of a bucket after the versions in it were written, so the first one also stands for earlier times.
pub fn incarnation_at<T>(all: &[T], time: u64, created: impl Fn(&T) -> u64) -> Option<&T> {
    all.iter().rfind(|it| created(it) <= time).or(all.first())
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::version::{Origin, Stamp, Tags, VersionKind};

    fn object(version_id: VersionId, date: u64) -> Entry {
        let order = Order { hlc: Hlc::from_millis(date), origin: Origin::new("fra"), version_id };
        let birth = Some(Birth::blank(order, VersionKind::Object));
        Entry::live(Version { birth, ..Version::blank("key", version_id) }, None)
    }

    fn certainty(entry: &Entry, time: u64) -> Option<bool> {
        entry.at(time).map(|past| past.is_certain)
    }

    #[test]
    fn an_expiry_marker_hides_its_object_from_when_it_was_stored() {
        let expired = object(VersionId::from_bytes([1; 16]), 10);
        let version = Version::expiry_marker("key", expired.order().unwrap(), Hlc::from_millis(20));
        let marker = |stored| Entry { stored, ..Entry::live(version.clone(), None) };

        assert_eq!([19, 99, 100].map(|time| certainty(&marker(Some(Stored::At(100))), time)), [None, None, Some(true)]);
        assert_eq!(
            [19, 99, 100].map(|time| certainty(&marker(Some(Stored::By(100))), time)),
            [None, Some(false), Some(true)]
        );
        assert_eq!([19, 100].map(|time| certainty(&marker(None), time)), [None, Some(false)]);
    }

    #[test]
    fn a_replica_exists_from_its_date_however_late_it_arrived() {
        let replica = Entry { stored: Some(Stored::At(100)), ..object(VersionId::from_bytes([1; 16]), 10) };
        assert_eq!([9, 10].map(|time| certainty(&replica, time)), [None, Some(true)]);
    }

    #[test]
    fn a_version_counts_from_its_writers_wall_clock_in_both_directions() {
        for visible_at in [5_000, 40_000] {
            let mut entry =
                Entry { stored: Some(Stored::At(50_000)), ..object(VersionId::from_bytes([1; 16]), 30_000) };
            entry.version.birth.as_mut().unwrap().set_visible_at(visible_at);
            assert_eq!([visible_at - 1, visible_at].map(|time| certainty(&entry, time)), [None, Some(true)]);
        }
    }

    #[test]
    fn a_peers_clock_does_not_move_its_version() {
        let replica = |ahead_millis, stored| Entry {
            stored: Some(Stored::At(stored)),
            timing: Timing { ahead_millis, ..Timing::default() },
            ..object(VersionId::from_bytes([1; 16]), 100_000)
        };
        assert_eq!(replica(0, 75_100).added_at(), 75_100, "nobody has measured the offset");
        assert_eq!(replica(25_000, 75_100).added_at(), 75_000);
        assert_eq!(replica(-25_000, 125_100).added_at(), 125_000);
        assert_eq!(replica(-25_000, 100_100).added_at(), 100_100, "the clock was still right");

        let delayed = replica(25_000, 900_000);
        assert_eq!([74_999, 75_000, 100_000].map(|time| certainty(&delayed, time)), [None, Some(false), Some(true)]);
    }

    #[test]
    fn a_peer_gets_the_history_by_its_own_clock() {
        let clock: RemoteClock = serde_json::from_str("[[0, 25000]]").unwrap();
        let mut entry = Entry {
            stored: Some(Stored::At(100_000)),
            removed_millis: Some(200_000),
            ..object(VersionId::from_bytes([1; 16]), 100_000)
        };
        entry.convert_to(&clock);
        assert_eq!((entry.added_at(), entry.removed_at()), (125_000, Some(225_000)));
    }

    #[test]
    fn a_null_version_whose_delete_has_no_date_exists_until_that_arrived() {
        let removed = |removed| Entry {
            removed_millis: Some(removed),
            readable_until_millis: Some(100),
            ..object(VersionId::NULL, 10)
        };
        assert_eq!([10, 50].map(|date| removed(date).removed_at()), [Some(100), Some(50)]);
    }

    #[test]
    fn a_version_has_the_tags_of_that_time_or_is_uncertain() {
        let set = |value: &str| BTreeMap::from([("state".to_owned(), value.to_owned())]);
        let mut entry = object(VersionId::from_bytes([1; 16]), 10);
        entry.version.tags = Some(Tags::new(Stamp::new(Hlc::from_millis(50), Origin::new("fra")), set("last")));
        entry.earlier_tags.push(EarlierTags { since_millis: 30, until_millis: 50, replaced_by: 0, set: set("kept") });

        for (time, value, is_certain) in
            [(29, "last", false), (30, "kept", true), (49, "kept", true), (50, "last", true)]
        {
            let past = entry.at(time).unwrap();
            assert_eq!((past.entry.version.tags.unwrap().set, past.is_certain), (set(value), is_certain), "at {time}");
        }
    }

    #[test]
    fn the_golden_entry_says_who_removed_it_and_what_replaced_its_tags() {
        let mut entry = object(VersionId::from_bytes([1; 16]), 10);
        let set = BTreeMap::from([("a".to_owned(), "b".to_owned())]);
        entry.earlier_tags = vec![EarlierTags { since_millis: 10, until_millis: 20, replaced_by: 20 << 16, set }];
        entry.timing = Timing { removed_by: Some("ams".into()), ..Timing::default() };

        let golden = concat!(
            r#","earlier_tags":[{"since_millis":10,"until_millis":20,"replaced_by":1310720,"set":{"a":"b"}}]"#,
            r#","timing":{"removed_by":"ams"}}"#
        );
        let text = serde_json::to_string(&entry).unwrap();
        assert!(text.ends_with(golden), "{text}");
        let read: Entry = serde_json::from_str(&text).unwrap();
        assert_eq!((read.earlier_tags, read.timing), (entry.earlier_tags, entry.timing));
    }
}
