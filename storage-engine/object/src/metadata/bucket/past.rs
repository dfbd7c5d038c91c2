//! Defines what a bucket held at an earlier time. Pure.
//!
//! A version's S3 date orders it among those of its key, but does not always say when clients began to see it. A lifecycle rule
//! dates its delete marker with the day on which the object was due, and an external store does not date the delete of a null
//! version at all. So everything that looks at the past asks an [`Entry`] here, and never compares dates itself.
//!
//! A client's change counts from when its own site acknowledged it, so that all sites agree on a moment. An expiry counts from
//! when this site applied it. All times are Unix milliseconds.
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_model::record::Record;
use storage_model::version::{Order, Version, VersionId};
use storage_protocol::encoded;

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

impl Stored {
    pub(crate) fn of(record: &Record) -> Stored {
        // A ballot can be ahead of the clock, and a later change of the version can move `pending_since`.
        let millis = record.ballot.millis().min(record.pending_since);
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

    /// Returns when the version began to exist for clients.
    pub fn added_at(&self) -> u64 {
        match self.stored {
            Some(Stored::At(stored)) if self.version.is_expiry_marker() => stored.max(self.date()),
            _ => self.date(),
        }
    }

    /// Returns when the version was permanently deleted or replaced, or `None` if it is live.
    pub fn removed_at(&self) -> Option<u64> {
        let removed = self.removed_millis?;

        // A site on an external store dates the delete of a null version directly after its creation.
        let is_undated = self.version.id.is_null() && removed <= self.date() + 1;
        Some(if is_undated { self.readable_until_millis.unwrap_or(removed).max(removed) } else { removed })
    }

    /// Returns when the version got its present tags.
    pub fn tagged_at(&self) -> u64 {
        self.version.tags.as_ref().map_or(0, |tags| tags.stamp.hlc.millis()).max(self.date())
    }

    /// Whether the version had not been removed by this time.
    pub fn outlasts(&self, time: u64) -> bool {
        self.removed_at().is_none_or(|removed| removed > time)
    }

    /// Whether a listing of versions had this one at this time.
    pub fn existed_at(&self, time: u64) -> bool {
        self.added_at() <= time && self.outlasts(time)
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

        let has_present_tags = self.tagged_at() <= time;
        let mut earlier = std::mem::take(&mut self.earlier_tags).into_iter();
        let earlier = earlier.find(|it| !has_present_tags && (it.since_millis..it.until_millis).contains(&time));
        let is_certain = (has_present_tags || earlier.is_some()) && self.is_known_to_exist_at(time);

        if let Some((tags, earlier)) = self.version.tags.as_mut().zip(earlier) {
            tags.set = earlier.set;
        }
        Some(Past { entry: self, is_certain })
    }

    /// Whether a version that is dated before this time was added before it too.
    fn is_known_to_exist_at(&self, time: u64) -> bool {
        match self.stored {
            Some(Stored::At(_)) => true,
            _ if !self.version.is_expiry_marker() => true,
            Some(Stored::By(stored)) => stored <= time,
            None => false,
        }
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
    use storage_model::version::{Birth, Hlc, Origin, Stamp, Tags, VersionKind};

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
        entry.earlier_tags.push(EarlierTags { since_millis: 30, until_millis: 50, set: set("kept") });

        for (time, value, is_certain) in
            [(29, "last", false), (30, "kept", true), (49, "kept", true), (50, "last", true)]
        {
            let past = entry.at(time).unwrap();
            assert_eq!((past.entry.version.tags.unwrap().set, past.is_certain), (set(value), is_certain), "at {time}");
        }
    }
}
