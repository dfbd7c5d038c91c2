//! [`ColdCopy`]: the system object that records which storage tier holds a version's data.
use super::Tiers;
use super::chunk::{Chunk, chunks};
use crate::Error;
use crate::metadata::bucket::kept::Kept;
use crate::metadata::system::document::{DocumentContent, SystemDocument};
use crate::set::blob::BlobSet;
use std::collections::BTreeMap;
use std::fmt;
use storage_model::record::{BucketId, COLD_COPIES, Record};
use storage_model::version::{Order, VersionId};

/// Identifies the data of one version in a storage tier. The ID is derived from the data's random blob IDs. It
/// therefore stays the same when a null version is tagged, and changes when a null version is overwritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ColdId(pub(crate) u128);

impl ColdId {
    /// Returns the ID of a record's data, or `None` if it has no data.
    pub(crate) fn of(record: &Record) -> Option<ColdId> {
        let blobs =
            record.blobs.iter().map(|blob| blob.first_id().as_u128()).reduce(|all, id| all.rotate_left(1) ^ id)?;
        let id = if record.bucket.is_shadow() { Kept::of(record).ok()?.entry.version.id } else { record.id() };
        // The version ID is rotated, because both IDs begin with about the same timestamp, which would cancel out.
        Some(ColdId(blobs ^ u128::from_be_bytes(*id.as_bytes()).rotate_left(64)))
    }

    pub(crate) fn document_key(self) -> String {
        format!("{COLD_COPIES}{self}")
    }
}

impl fmt::Display for ColdId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Describes a version's data in a storage tier.
#[derive(Clone, Debug)]
pub struct ColdCopy {
    /// The storage class that names the tier.
    pub class: String,
    pub(crate) id: ColdId,
    pub(crate) bucket: BucketId,
    pub(crate) key: String,
    pub(crate) version: VersionId,
    /// The size of the data as the drives stored it. Encrypted data stays encrypted.
    pub(crate) size_bytes: u64,
    /// Whether all chunks have been written to the tier. Until then, the drives keep the data.
    pub(crate) is_whole: bool,
    /// The expiry of a requested restore, in Unix milliseconds.
    pub(crate) restore_until: Option<u64>,
    /// The blobs of the restored copy, once it exists.
    pub(crate) restored: BlobSet,
    /// When the daily check of all tiered versions first found that this version was deleted.
    pub(crate) deleted_at: Option<u64>,
    /// The state of the system object when it was read, for compare-and-set.
    pub(crate) seen: Option<Order>,
}

/// The status of a restore from a storage tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restore {
    Ongoing,
    /// A restored copy is on the drives until this time, in Unix milliseconds.
    Until(u64),
}

impl ColdCopy {
    pub(crate) fn new(id: ColdId, record: &Record, class: &str) -> ColdCopy {
        ColdCopy {
            class: class.to_owned(),
            id,
            bucket: record.bucket,
            key: record.key().to_owned(),
            version: record.id(),
            size_bytes: record.blobs.iter().map(|blob| blob.size_bytes).sum(),
            is_whole: false,
            restore_until: None,
            restored: BlobSet::default(),
            deleted_at: None,
            seen: None,
        }
    }

    /// Returns the restore status, or `None` if no restore was requested or it has expired.
    pub fn restore(&self) -> Option<Restore> {
        let until = self.restore_until?;
        Some(if self.restored.blobs.is_empty() { Restore::Ongoing } else { Restore::Until(until) })
    }

    pub(crate) fn chunks(&self) -> Vec<Chunk> {
        chunks(self.id, self.size_bytes, 0..self.size_bytes).collect()
    }

    fn to_content(&self) -> DocumentContent {
        let fields = [
            ("class", Some(self.class.clone())),
            ("bucket", Some(self.bucket.0.to_string())),
            ("key", Some(self.key.clone())),
            ("version", Some(self.version.to_string())),
            ("size_bytes", Some(self.size_bytes.to_string())),
            ("whole", self.is_whole.then(String::new)),
            ("restore_until", self.restore_until.map(|millis| millis.to_string())),
            ("deleted_at", self.deleted_at.map(|millis| millis.to_string())),
        ];
        let fields = fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
        DocumentContent { fields, data: self.restored.clone(), ..DocumentContent::default() }
    }

    pub(crate) fn from_document(document: &SystemDocument) -> Result<ColdCopy, Error> {
        let read = |fields: &BTreeMap<String, String>| {
            let number = |name: &str| fields.get(name)?.parse().ok();
            Some(ColdCopy {
                class: fields.get("class")?.clone(),
                id: ColdId(u128::from_str_radix(document.key.strip_prefix(COLD_COPIES)?, 16).ok()?),
                bucket: BucketId(fields.get("bucket")?.parse().ok()?),
                key: fields.get("key")?.clone(),
                version: fields.get("version")?.parse().ok()?,
                size_bytes: number("size_bytes")?,
                is_whole: fields.contains_key("whole"),
                restore_until: number("restore_until"),
                restored: document.content.data.clone(),
                deleted_at: number("deleted_at"),
                seen: Some(document.order.clone()),
            })
        };
        read(&document.content.fields)
            .ok_or_else(|| Error::Corrupt(format!("cannot decode system object {}", document.key)))
    }
}

impl Tiers {
    /// Returns the location of this data in a storage tier, if it has been moved there.
    pub(crate) async fn cold_copy(&self, id: Option<ColdId>) -> Result<Option<ColdCopy>, Error> {
        let Some(id) = id else { return Ok(None) };
        // Boxed, so that the futures of reads in buckets without tiers stay small.
        Ok(Box::pin(self.begun_copy(id)).await?.filter(|copy| copy.is_whole))
    }

    /// Returns a tiered copy like [`Self::cold_copy`], for a read that an in-doubt transition or restore must not block.
    pub(crate) async fn cold_copy_to_read(&self, id: Option<ColdId>) -> Result<Option<ColdCopy>, Error> {
        let Some(id) = id else { return Ok(None) };
        let document = Box::pin(self.system.presumed_document(&id.document_key())).await?;
        Ok(document.as_ref().map(ColdCopy::from_document).transpose()?.filter(|copy| copy.is_whole))
    }

    /// Whether a storage tier has this record's data, so that the drives no longer need its shards.
    pub(crate) async fn is_cold(&self, record: &Record) -> Result<bool, Error> {
        Ok(record.bucket != BucketId::SYSTEM && self.cold_copy(ColdId::of(record)).await?.is_some())
    }

    /// Returns the version or the kept record that needs a tiered copy. `name` is that of its bucket, if it is known.
    pub(crate) async fn holder(
        &self,
        copy: &ColdCopy,
        name: Option<&str>,
        keeps_purged: bool,
    ) -> Result<Option<Record>, Error> {
        let is_same = |record: &Record| ColdId::of(record) == Some(copy.id);
        let own = self.sets.read_one(copy.bucket, &copy.key, copy.version).await?.map(|(it, _)| it.into_record());
        let own = own.filter(|it| (is_same(it) || !copy.version.is_null()) && (it.version.is_live() || keeps_purged));
        let (None, Some(name)) = (&own, name) else { return Ok(own) };
        let kept = self.sets.read_key(BucketId::shadow_of(name), &copy.key).await?;
        Ok(kept.into_iter().find(|record| record.version.is_live() && is_same(record)))
    }

    /// Returns the system object of a tiered copy, even if the transition is incomplete.
    pub(crate) async fn begun_copy(&self, id: ColdId) -> Result<Option<ColdCopy>, Error> {
        self.system.document(&id.document_key()).await?.as_ref().map(ColdCopy::from_document).transpose()
    }

    /// Writes the system object that describes a tiered copy, unless it has changed since it was read
    /// (compare-and-set).
    pub(crate) async fn swap_copy(&self, copy: ColdCopy) -> Result<ColdCopy, Error> {
        let order =
            self.system.swap_document(&copy.id.document_key(), copy.seen.as_ref(), Some(&copy.to_content())).await?;
        Ok(ColdCopy { seen: Some(order), ..copy })
    }

    pub(crate) async fn delete_chunks(&self, copy: &ColdCopy) -> Result<(), Error> {
        for chunk in copy.chunks() {
            self.delete(&copy.class, &chunk.name()).await?;
        }
        Ok(())
    }
}
