//! System objects (called documents in the code): the store's internal metadata, such as buckets, multipart uploads and
//! change feed consumers.
//!
//! They are null versions in [`BucketId::SYSTEM`] and use the same quorum protocol as any object. This file defines
//! their record format and compare-and-set; the callers define their contents. Deleting one writes a delete marker, so
//! that compare-and-set also works on its absence.
use super::{SystemObjects, passes};
use crate::Error;
use crate::metadata::condition;
use crate::set::ballot::{NewId, RecordDraft};
use crate::set::blob::BlobSet;
use crate::set::scan::Depth;
use std::collections::BTreeMap;
use storage_model::quorum::doubt::InDoubt;
use storage_model::record::{BucketId, POOL_MAP, Record};
use storage_model::version::{Birth, Encryption, Hlc, Order, Part, Version, VersionId, VersionKind};

/// How many system objects are read at a time from a prefix. A page of part records is about 1 MiB.
const SCAN_KEYS: usize = 1_000;

/// The maximum number of compare-and-set attempts when a system object is being changed concurrently.
pub const RACES_MAX: usize = 16;

/// The content of a system object.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DocumentContent {
    /// The system object's metadata, as named values.
    pub fields: BTreeMap<String, String>,
    /// The size in bytes of the data that the system object holds, like the object size in a [`Birth`].
    pub size_bytes: u64,
    pub etag: String,
    pub crc64nvme: u64,
    pub checksums: BTreeMap<String, String>,
    pub parts: Vec<Part>,
    /// The encryption required for the objects that this system object describes. Once it is set, older releases refuse
    /// to open the drives, because they would not apply the encryption.
    pub encryption: Option<Encryption>,
    /// The blobs with the system object's data.
    pub data: BlobSet,
}

/// A system object as it was read from the drives.
#[derive(Clone, Debug, PartialEq)]
pub struct SystemDocument {
    /// The system object's key in the internal bucket [`BucketId::SYSTEM`].
    pub key: String,
    /// Identifies this state of the system object, for compare-and-set.
    pub order: Order,
    pub content: DocumentContent,
}

impl SystemDocument {
    /// Extracts the system object from the records of its key, given newest first. Returns `None` if it does not exist.
    pub(crate) fn of(records: &[Record]) -> Option<SystemDocument> {
        let record = records.iter().find(|r| r.version.is_live())?;
        let birth = record.version.birth.as_ref().filter(|b| b.kind == VersionKind::Object)?;
        Some(SystemDocument {
            key: record.key().to_owned(),
            order: birth.order.clone(),
            content: DocumentContent {
                fields: birth.metadata.clone(),
                size_bytes: birth.size_bytes,
                etag: birth.etag.clone(),
                crc64nvme: birth.crc64nvme,
                checksums: birth.checksums.clone(),
                parts: birth.parts.clone(),
                encryption: birth.encryption.clone(),
                data: BlobSet::held(record.blobs.clone(), record.missing),
            },
        })
    }
}

/// Whether an error means that compare-and-set lost a race: a precondition failed that no client had set.
pub fn is_race(err: &Error) -> bool {
    matches!(err, Error::PreconditionFailed(name) if !condition::HEADERS.contains(name))
}
const RACE: &str = "system object unchanged since it was read";

impl SystemObjects {
    /// Reads the system object at `key` from a read quorum.
    pub async fn document(&self, key: &str) -> Result<Option<SystemDocument>, Error> {
        Ok(SystemDocument::of(&self.sets.read_key(BucketId::SYSTEM, key).await?))
    }

    /// Reads the system object at `key` for a client's read. If a write to it is in doubt, it is returned as a listing
    /// would show it. Never base a write on the result.
    pub async fn presumed_document(&self, key: &str) -> Result<Option<SystemDocument>, Error> {
        let latest = self.sets.read_latest_with_doubt_policy(BucketId::SYSTEM, key, InDoubt::ListObjects).await?;
        Ok(latest.and_then(|record| SystemDocument::of(std::slice::from_ref(&*record))))
    }

    /// Returns one page of the system objects under `prefix`, in key order, starting after the given key. Also returns
    /// where the next page starts.
    pub(crate) async fn documents_after(
        &self,
        prefix: &str,
        after: Option<&str>,
    ) -> Result<(Vec<SystemDocument>, Option<String>), Error> {
        self.documents_page(prefix, after, SCAN_KEYS).await
    }

    /// Like [`SystemObjects::documents_after`], with a page of at most `limit` keys.
    pub(crate) async fn documents_page(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<(Vec<SystemDocument>, Option<String>), Error> {
        self.documents_page_with(prefix, after, limit, InDoubt::Fail).await
    }

    /// Like [`SystemObjects::documents_page`], and treats in-doubt writes as `in_doubt` says.
    pub(crate) async fn documents_page_with(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        in_doubt: InDoubt,
    ) -> Result<(Vec<SystemDocument>, Option<String>), Error> {
        let scan =
            self.sets.scan_with_doubt_policy(BucketId::SYSTEM, prefix, after, limit, Depth::All, in_doubt).await?;
        Ok((scan.keys.iter().filter_map(|key| SystemDocument::of(&key.records)).collect(), scan.through))
    }

    /// Whether there is no system object, and therefore no bucket either.
    pub(crate) async fn is_empty(&self) -> Result<bool, Error> {
        let scan = self
            .sets
            .scan_with_doubt_policy(BucketId::SYSTEM, "", None, SCAN_KEYS, Depth::All, InDoubt::ListObjects)
            .await?;
        let is_automatic = |key: &str| key == POOL_MAP || key.starts_with(passes::PREFIX);
        Ok(scan.keys.iter().all(|found| is_automatic(&found.key)) && scan.through.is_none())
    }

    /// Returns all system objects under `prefix`, in key order. Only use it for prefixes with a bounded number of
    /// objects.
    pub async fn documents(&self, prefix: &str) -> Result<Vec<SystemDocument>, Error> {
        self.documents_with(prefix, InDoubt::Fail).await
    }

    /// Like [`SystemObjects::documents`], and treats in-doubt writes as `in_doubt` says.
    pub(crate) async fn documents_with(&self, prefix: &str, in_doubt: InDoubt) -> Result<Vec<SystemDocument>, Error> {
        let (mut found, mut after) = (Vec::new(), None);
        loop {
            let (documents, through) = self.documents_page_with(prefix, after.as_deref(), SCAN_KEYS, in_doubt).await?;
            found.extend(documents);
            match through {
                Some(through) => after = Some(through),
                None => return Ok(found),
            }
        }
    }

    /// Writes a system object unconditionally. The last writer wins.
    pub async fn put_document(&self, key: &str, content: &DocumentContent) -> Result<Order, Error> {
        self.write_document(key, Some(content), None).await
    }

    /// Compare-and-set: writes a system object, or deletes it for `None`, if its state is still `seen`. A `seen` of
    /// `None` requires that it does not exist.
    ///
    /// # Errors
    /// If [`is_race`] is true for the error, a concurrent change won and the caller should read again.
    pub async fn swap_document(
        &self,
        key: &str,
        seen: Option<&Order>,
        content: Option<&DocumentContent>,
    ) -> Result<Order, Error> {
        let unchanged = |records: &[Record]| {
            let found = SystemDocument::of(records).map(|d| d.order);
            if found.as_ref() == seen { Ok(()) } else { Err(Error::PreconditionFailed(RACE)) }
        };
        self.write_document(key, content, Some(&unchanged)).await
    }

    async fn write_document(
        &self,
        key: &str,
        content: Option<&DocumentContent>,
        test: Option<&(dyn Fn(&[Record]) -> Result<(), Error> + Sync)>,
    ) -> Result<Order, Error> {
        let make = |hlc: Hlc, id: VersionId, base: Option<Order>| {
            let order = Order { hlc, origin: self.origin.clone(), version_id: id };
            let mut version = Version::blank(key, id);
            version.birth = Some(birth(order, base, content));
            version
        };
        let data = content.map(|c| c.data.clone()).unwrap_or_default();
        let draft =
            RecordDraft { bucket: BucketId::SYSTEM, key, id: NewId::Null, make: &make, data, test, traceparent: None };
        let written = self.sets.write(draft).await;
        self.spares.note_write(key);
        let record = written?;
        Ok(record.version.birth.expect("a system object is written with its birth").order)
    }

    /// Deletes a system object unconditionally.
    pub async fn delete_key(&self, key: &str) -> Result<(), Error> {
        self.write_document(key, None, None).await.map(drop)
    }

    /// Deletes a system object, unless it has changed since it was read.
    pub async fn delete_document(&self, document: &SystemDocument) -> Result<(), Error> {
        match self.swap_document(&document.key, Some(&document.order), None).await {
            Err(err) if !is_race(&err) => Err(err),
            _ => Ok(()),
        }
    }
}

pub(super) fn birth(order: Order, base: Option<Order>, content: Option<&DocumentContent>) -> Birth {
    let kind = if content.is_some() { VersionKind::Object } else { VersionKind::DeleteMarker };
    let content = content.cloned().unwrap_or_default();
    Birth {
        base,
        size_bytes: content.size_bytes,
        etag: content.etag,
        crc64nvme: content.crc64nvme,
        checksums: content.checksums,
        parts: content.parts,
        encryption: content.encryption,
        metadata: content.fields,
        ..Birth::blank(order, kind)
    }
}
