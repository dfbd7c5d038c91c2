//! Decides what an erasure removes from records. A version's *description* is its content headers, user metadata and tags.
//!
//! A tombstone normally keeps the description, because rules select by tags and a late lock can cancel the delete. Sites do not
//! compare it, so each site can remove it on its own.
use super::{BucketId, Record, UNSENT};
use crate::version::{Birth, Version};

/// The key prefix of the system objects of multipart uploads, and their field with the object's key.
const UPLOADS: &str = "upload/";
const UPLOAD_KEY: &str = "key";

/// The keys of an erasure, as a drive needs to know them.
#[derive(Clone, Debug, Default)]
pub struct ErasedKeys {
    pub keys: Vec<String>,
    pub are_prefixes: bool,
    /// The buckets with other names. A drive also has records of deleted buckets, whose names nobody knows any more.
    pub spared: Vec<BucketId>,
}

impl ErasedKeys {
    pub fn new(keys: Vec<String>, are_prefixes: bool, spared: Vec<BucketId>) -> Self {
        ErasedKeys { keys, are_prefixes, spared }
    }

    pub fn covers(&self, key: &str) -> bool {
        self.keys.iter().any(|erased| if self.are_prefixes { key.starts_with(erased) } else { key == erased })
    }

    /// Whether a record may contain the description of one of the keys.
    pub fn are_described_by(&self, record: &Record) -> bool {
        if record.bucket != BucketId::SYSTEM {
            return self.covers(record.key()) && record.has_description() && !self.spared.contains(&record.bucket);
        }

        let Some(fields) = record.version.birth.as_ref().map(|birth| &birth.metadata) else { return false };
        let is_upload = record.key().starts_with(UPLOADS) && fields.get(UPLOAD_KEY).is_some_and(|key| self.covers(key));
        // Only the object layer can tell which key a before-image has.
        is_upload || (record.key().starts_with(UNSENT) && !fields.is_empty())
    }
}

impl Birth {
    pub fn remove_description(&mut self) {
        self.headers.clear();
        self.metadata.clear();
    }
}

impl Version {
    pub fn has_description(&self) -> bool {
        self.birth.as_ref().is_some_and(|birth| !birth.headers.is_empty() || !birth.metadata.is_empty())
            || self.tags.as_ref().is_some_and(|tags| !tags.set.is_empty())
    }

    /// Removes the description. The empty tags get the next timestamp, so that no merge brings the old ones back.
    pub fn erase_description(&mut self) {
        self.birth.iter_mut().for_each(Birth::remove_description);
        if let Some(tags) = self.tags.as_mut().filter(|tags| !tags.set.is_empty()) {
            tags.set.clear();
            tags.stamp.hlc = tags.stamp.hlc.next();
        }
    }
}

impl Record {
    /// Whether the version has a description. A kept record has that of the removed version in the place of its ACL.
    pub fn has_description(&self) -> bool {
        let has_list = self.version.access.as_ref().is_some_and(|access| !access.text.is_empty());
        self.version.has_description() || (self.bucket.is_shadow() && has_list)
    }

    pub fn without_description(&self) -> Record {
        let mut record = self.clone();
        record.version.erase_description();
        if self.bucket.is_shadow()
            && let Some(access) = record.version.access.as_mut().filter(|access| !access.text.is_empty())
        {
            access.text.clear();
            access.stamp.hlc = access.stamp.hlc.next();
        }
        record
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::participant::{DriveContext, DriveOp, DriveRequest, KeyView, decide};
    use crate::version::{Hlc, Order, Origin, Stamp, Tags, VersionId, VersionKind};
    use uuid::Uuid;

    #[test]
    fn a_drive_that_missed_the_erasure_does_not_heal_the_description_back() {
        let (id, stamp) =
            (VersionId::from_bytes([7; 16]), |millis| Stamp::new(Hlc::from_millis(millis), Origin::new("a")));
        let order = Order { hlc: Hlc::from_millis(1), origin: Origin::new("a"), version_id: id };
        let secret = || [("name".to_owned(), "Ann".to_owned())].into();
        let version = Version {
            birth: Some(Birth { metadata: secret(), ..Birth::blank(order, VersionKind::Object) }),
            tags: Some(Tags::new(stamp(2), secret())),
            purges: stamp(3).into(),
            ..Version::blank("k", id)
        };
        let bucket = BucketId(Uuid::from_u128(1));
        let whole = Record { acked: true, ..Record::new(bucket, version, Hlc::from_millis(1)) };
        let erased = whole.without_description();
        assert!(whole.has_description() && !erased.has_description());
        assert_eq!(erased.without_description(), erased);

        let view = KeyView { records: vec![erased.into()], ..KeyView::default() };
        let op = DriveOp::Insert { record: whole.into(), shards: Vec::new() };
        let decision = decide(&view, &DriveContext::default(), &DriveRequest { epoch: 0, bucket, key: "k".into(), op });
        assert!(decision.effect.is_none(), "{decision:?}");
    }
}
