//! GetObject and HeadObject: finds the requested version of a key and reads its data.
//!
//! Metadata comes from a read quorum, and data from any k shards (`blob`). A version that has not been replicated here
//! yet can be read from another site (`neighbour`).
mod doubt;
pub(crate) mod history;
mod horizon;
pub mod list;
pub(crate) mod neighbour;
pub(crate) mod past;

use crate::gaps::Cause;
use crate::metadata::bucket::Buckets;
use crate::metadata::completeness::CompletenessState;
use crate::metadata::encryption::{Encryptor, read_parts};
use crate::metadata::feed::Feed;
use crate::metadata::packed::{self, Packs};
use crate::metadata::tier::{ColdId, Tiers};
use crate::pool::Sets;
use crate::set::pins::Pin;
use crate::{Body, Bucket, ColdCopy, Completeness, Error, Neighbour, ReadRange, RemoteVersion, Versioning};
use futures::future::ready;
use futures::stream::{self, StreamExt};
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use storage_core::feed::delivery::ReplicationStatus;
use storage_core::seal::CustomerKey;
use storage_model::quorum::doubt::InDoubt;
use storage_model::record::{EncodedRecord, Record};
use storage_model::version::{Encryption, EncryptionMethod, Hlc, Origin, Version, VersionId, VersionKind};

/// A version that is open for reading. Its data is not freed while this handle exists.
#[derive(Clone)]
pub struct OpenedVersion {
    pub is_latest: bool,
    pub versioned: bool,
    pub(crate) record: EncodedRecord,
    pub(crate) reader: Arc<Reader>,
    /// The customer-provided key (SSE-C) with which to decrypt the data.
    pub customer_key: Option<CustomerKey>,
    /// Set if the version is read from another site.
    pub elsewhere: Option<Arc<RemoteVersion>>,
    /// Set if the version's data is in a storage tier.
    pub cold: Option<Arc<ColdCopy>>,
}

/// Finds, lists and reads versions.
pub struct Reader {
    pub(crate) sets: Arc<Sets>,
    buckets: Arc<Buckets>,
    feed: Arc<Feed>,
    encryptor: Arc<Encryptor>,
    tiers: Arc<Tiers>,
    packs: Arc<Packs>,
    completeness: Arc<CompletenessState>,
    origin: Origin,
    horizons: horizon::Horizons,
    /// The proxy for reading versions that have not been replicated here yet.
    neighbour: OnceLock<Arc<dyn Neighbour>>,
}

impl Reader {
    pub(crate) fn new(
        sets: Arc<Sets>,
        buckets: Arc<Buckets>,
        feed: Arc<Feed>,
        encryptor: Arc<Encryptor>,
        tiers: Arc<Tiers>,
        packs: Arc<Packs>,
        completeness: Arc<CompletenessState>,
        origin: Origin,
    ) -> Self {
        let (horizons, neighbour) = Default::default();
        Reader { sets, buckets, feed, encryptor, tiers, packs, completeness, origin, horizons, neighbour }
    }

    /// Opens a version for reading, or the latest version for `version: None`.
    ///
    /// # Errors
    /// - [`Error::NoSuchKey`], [`Error::NoSuchVersion`]: a read quorum knows that it does not exist.
    /// - [`Error::DeleteMarker`]: it is a delete marker.
    /// - [`Error::Unavailable`]: too few drives to know.
    pub async fn open(
        self: &Arc<Self>,
        bucket: &str,
        key: &str,
        version: Option<VersionId>,
    ) -> Result<OpenedVersion, Error> {
        let bucket = self.buckets.bucket_to_read(bucket).await?;
        if self.buckets.batches.may_hold(&bucket, key) {
            self.buckets.batches.pass(&bucket, key).await?;
        }
        let (record, is_latest) = match version {
            None => (
                self.sets
                    .read_latest_with_doubt_policy(bucket.id, key, InDoubt::ReadObject)
                    .await?
                    .ok_or(Error::NoSuchKey)?,
                true,
            ),
            Some(id) => {
                let found = self.sets.read_one_with_doubt_policy(bucket.id, key, id, InDoubt::ReadObject).await?;
                found.filter(|(r, _)| r.version.is_live()).ok_or(Error::NoSuchVersion)?
            }
        };
        if record.version.is_delete_marker() {
            return Err(Error::DeleteMarker { version_id: record.id(), is_latest });
        }
        self.opened(&bucket, record, is_latest).await
    }

    /// Opens a version for reading, or the latest version for `version: None`. If this store does not have the version
    /// and does not know that it was deleted, the read is proxied to another site.
    ///
    /// # Errors
    /// As [`Self::open`], and [`Error::Incomplete`] if the version may exist at a site that is unreachable.
    pub async fn open_anywhere(
        self: &Arc<Self>,
        bucket: &str,
        key: &str,
        version: Option<VersionId>,
    ) -> Result<OpenedVersion, Error> {
        let missing = match self.open(bucket, key, version).await {
            Err(missing @ (Error::NoSuchKey | Error::NoSuchVersion)) => missing,
            // A version that was written after the delete marker may be among the data that this store has lost.
            Err(deleted @ Error::DeleteMarker { .. }) if version.is_none() && self.may_lack(bucket) => deleted,
            Ok(held) if version.is_none() && self.may_be_replaced(bucket, held.version()) => {
                return Box::pin(self.open_newer(bucket, key, held)).await;
            }
            opened => return opened,
        };
        Box::pin(self.open_missing(bucket, key, version, missing)).await
    }

    /// Opens a version at another site. `missing` is the error that this store would return by itself.
    async fn open_at_neighbour(
        self: &Arc<Self>,
        bucket: &str,
        key: &str,
        version: Option<VersionId>,
        missing: Error,
    ) -> Result<OpenedVersion, Error> {
        let Some(neighbour) = self.neighbour.get() else { return Err(missing) };
        // A neighbour that has not learned of the data loss yet does not ask every site that may have the key.
        let is_uninformed = self.is_incomplete() && !neighbour.is_incomplete() && !self.completeness.accepts_loss();
        let found = match neighbour.find(bucket, key, version).await {
            Err(Error::Incomplete) if self.completeness.accepts_loss() => return Err(missing),
            found => found?,
        };
        let Some(found) = found else {
            return Err(if is_uninformed { Error::Incomplete } else { missing });
        };
        let is_asked_for = found.version.key == key && version.is_none_or(|id| id == found.version.id);
        let is_object = found.version.birth.as_ref().is_some_and(|b| b.kind == VersionKind::Object);
        if !is_asked_for || !is_object || !found.version.is_live() {
            return Err(missing);
        }
        // Checked after the answer, so that a delete that arrived here in the meantime counts.
        let held = self.stat(bucket, key, found.version.id).await?;
        if held.is_some_and(|held| !held.purges.is_empty()) {
            return Err(missing);
        }
        if let Error::DeleteMarker { version_id, .. } = missing {
            let marker = self.stat(bucket, key, version_id).await?;
            let order = |version: &Version| version.birth.as_ref().map(|birth| birth.order.clone());
            if marker.is_some_and(|marker| order(&marker) > order(&found.version)) {
                return Err(missing);
            }
        }
        self.opened_elsewhere(bucket, found, version.is_none()).await
    }

    async fn opened_elsewhere(
        self: &Arc<Self>,
        bucket: &str,
        found: RemoteVersion,
        is_latest: bool,
    ) -> Result<OpenedVersion, Error> {
        let bucket = self.buckets.bucket_by_name(bucket).await?;
        Ok(OpenedVersion {
            is_latest,
            versioned: true,
            record: Record::new(bucket.id, found.version.clone(), Default::default()).into(),
            reader: self.clone(),
            customer_key: None,
            elsewhere: Some(Arc::new(found)),
            cold: None,
        })
    }

    /// Whether this store has lost data and has not finished resyncing it.
    pub fn is_incomplete(&self) -> bool {
        self.completeness.current().is_some_and(|state| state != Completeness::Complete)
            || self.completeness.has_gap(|gap| gap.cause == Cause::Lost)
            || self.neighbour.get().is_some_and(|neighbour| neighbour.is_incomplete())
    }

    async fn opened(
        self: &Arc<Self>,
        bucket: &Bucket,
        record: EncodedRecord,
        is_latest: bool,
    ) -> Result<OpenedVersion, Error> {
        let id = bucket.uses_tiers.then(|| ColdId::of(&record)).flatten();
        let cold = self.tiers.cold_copy_to_read(id).await?.map(Arc::new);
        Ok(OpenedVersion {
            is_latest,
            versioned: bucket.versioning != Versioning::Unversioned,
            record,
            reader: self.clone(),
            customer_key: None,
            elsewhere: None,
            cold,
        })
    }

    /// Returns the full state of a version, even if it is a tombstone or only its tag or Object Lock changes have
    /// arrived so far. Returns `None` if the store has nothing for it.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn stat(&self, bucket: &str, key: &str, version: VersionId) -> Result<Option<Version>, Error> {
        let bucket = self.buckets.bucket_by_name(bucket).await?;
        match self.sets.read_one(bucket.id, key, version).await?.map(|(record, _)| record.into_record().version) {
            Some(held) if held.birth.is_some() => Ok(Some(held)),
            held => Ok(packed::joined(held, self.packs.packed(&bucket, key, version, None).await?)),
        }
    }

    /// Returns all versions of a key that are visible in S3, including delete markers, newest first.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn versions(&self, bucket: &str, key: &str) -> Result<Vec<Version>, Error> {
        let bucket = self.buckets.bucket_by_name(bucket).await?;
        let records = self.sets.read_key(bucket.id, key).await?;
        Ok(records.into_iter().map(|record| record.version).filter(Version::is_live).collect())
    }

    /// Opens a version by ID for replication. A delete marker opens like an empty object.
    ///
    /// # Errors
    /// [`Error::NoSuchVersion`] if the version has not arrived or is permanently deleted. [`Error::Unavailable`] if too
    /// few drives answered.
    pub async fn read_version(
        self: &Arc<Self>,
        bucket: &str,
        key: &str,
        version: VersionId,
    ) -> Result<OpenedVersion, Error> {
        let bucket = self.buckets.bucket_by_name(bucket).await?;
        let found = self.sets.read_one(bucket.id, key, version).await?;
        let (record, is_latest) = found.filter(|(r, _)| r.version.is_live()).ok_or(Error::NoSuchVersion)?;
        self.opened(&bucket, record, is_latest).await
    }

    /// Reads a byte range of a version for replication. SSE-C data stays encrypted.
    ///
    /// # Errors
    /// As [`Self::read_version`]; [`Error::Invalid`] for a range outside the object.
    pub async fn version_range(
        self: &Arc<Self>,
        bucket: &str,
        key: &str,
        id: VersionId,
        range: Range<u64>,
    ) -> Result<Body, Error> {
        let untiered = bucket.strip_suffix(history::UNTIERED);
        let opened = match untiered.or(bucket.strip_suffix(history::WITH_KEPT)) {
            Some(name) => Box::pin(self.open_recoverable(name, key, id)).await?,
            None => self.read_version(bucket, key, id).await?,
        };
        if untiered.is_some() && opened.cold.is_some() {
            return Err(Error::NoSuchVersion);
        }

        let size = opened.version().birth.as_ref().map_or(0, |b| b.sent_bytes());
        if range.start > range.end || range.end > size {
            return Err(Error::Invalid(format!(
                "the byte range {} to {} is outside the version, which has {size} bytes",
                range.start, range.end
            )));
        }
        Ok(opened.read_sent(range))
    }

    /// Returns the size and data of a version for replication. A delete marker has no data.
    ///
    /// # Errors
    /// As [`Self::read_version`].
    pub async fn version_bytes(self: &Arc<Self>, bucket: &str, key: &str, id: VersionId) -> Result<(u64, Body), Error> {
        let opened = self.read_version(bucket, key, id).await?;
        let size = opened.version().birth.as_ref().map_or(0, |b| b.sent_bytes());
        Ok((size, opened.read_sent(0..size)))
    }

    /// Returns the versions of a key that are visible in S3 and were created at or after `since`, newest first. The
    /// result may also include some older versions. For `since: None`, it has all versions.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn versions_since(&self, bucket: &str, key: &str, since: Option<Hlc>) -> Result<Vec<Version>, Error> {
        let Some(since) = since else { return self.versions(bucket, key).await };
        let (bucket, mut from, mut found) = (self.buckets.bucket_by_name(bucket).await?.id, None, Vec::new());
        loop {
            // There are usually two versions. Each page is as long as all earlier pages together.
            let page = self.sets.older_versions(bucket, key, from, found.len().max(4)).await?;
            found.extend(page.records.into_iter().map(|record| record.version).filter(Version::is_live));
            from = page.next.filter(|next| *next >= since);
            if from.is_none() {
                return Ok(found);
            }
        }
    }

    /// Streams the byte `range` of a record's data, decrypted with the store's master keys. SSE-C data stays encrypted.
    ///
    /// The stream ends with an error, whose source is an [`Error`], in the same cases as `read_blobs`, and with
    /// [`Error::Keys`] if the master key is missing.
    pub(crate) fn read_record(&self, record: &Record, cold: Option<Arc<ColdCopy>>, range: Range<u64>) -> Body {
        if record.blobs.iter().all(|blob| blob.seal.is_none()) {
            return self.tiers.read_stored(record, cold.as_deref(), range);
        }
        let tiers = self.tiers.clone();
        let record = Arc::new(record.clone());
        let held = record.clone();
        self.encryptor.decrypt(record, range, Arc::new(move |stored| tiers.read_stored(&held, cold.as_deref(), stored)))
    }

    /// Returns the replication status of a version, or `None` if it is neither a replica nor known to be replicated.
    pub async fn replication_status(&self, bucket: &str, opened: &OpenedVersion) -> Option<ReplicationStatus> {
        // A bucket that never had versioning neither sends nor receives versions.
        if !opened.versioned {
            return None;
        }
        if opened.version().birth.as_ref()?.order.origin != self.origin {
            return Some(ReplicationStatus::Replica);
        }
        let destinations = self.feed.destinations(bucket).await.ok()??;
        Box::pin(self.feed.status_at(&destinations, &opened.record)).await
    }

    /// Sets the proxy for reading versions that have not been replicated here yet. Only the first call has an effect.
    pub fn set_neighbour(&self, neighbour: Arc<dyn Neighbour>) {
        let _ = self.neighbour.set(neighbour);
    }
}

impl OpenedVersion {
    pub fn version(&self) -> &Version {
        &self.record.version
    }

    /// Returns how this store has encrypted the version, or `None` if it is unencrypted.
    pub fn encryption(&self) -> Option<&Encryption> {
        self.record.encryption()
    }

    /// Streams a byte range and verifies every block. `range` must lie within the object. SSE-C data requires
    /// [`OpenedVersion::customer_key`].
    pub fn read(&self, range: Range<u64>) -> Body {
        debug_assert!(
            self.version().birth.as_ref().is_some_and(|b| b.kind == VersionKind::Object || range.is_empty()),
            "a marker has no bytes"
        );
        if self.customer_check().is_none() {
            return self.read_sent(range);
        }
        let Some(key) = &self.customer_key else {
            let why = Error::CustomerKey(
                "The object is encrypted with a customer-provided key (SSE-C). Send that key with the request.",
            );
            return stream::once(ready(Err(std::io::Error::other(why)))).boxed();
        };
        let sent: ReadRange = match &self.elsewhere {
            Some(elsewhere) => elsewhere.read.clone(),
            None => {
                let (reader, record, cold) = (self.reader.clone(), self.record.clone(), self.cold.clone());
                Arc::new(move |range| reader.read_record(&record, cold.clone(), range))
            }
        };
        read_parts(self.version(), range, sent, key)
    }

    /// Returns the value that a customer-provided key (SSE-C) is checked against, or `None` if no key is needed.
    pub fn customer_check(&self) -> Option<&[u8]> {
        match &self.version().birth.as_ref()?.encryption.as_ref()?.method {
            EncryptionMethod::Customer(check) => Some(check),
            EncryptionMethod::Store | EncryptionMethod::Named(_) | EncryptionMethod::Later(_) => None,
        }
    }

    /// Streams the version's data in the form in which it is replicated to other sites. SSE-C data stays encrypted.
    pub(crate) fn read_sent(&self, range: Range<u64>) -> Body {
        match &self.elsewhere {
            Some(elsewhere) => (elsewhere.read)(range),
            None => self.reader.read_record(&self.record, self.cold.clone(), range),
        }
    }

    /// Protects the data on the drives from garbage collection between several reads.
    pub fn pin_data(&self) -> Option<Pin> {
        self.reader.sets.set_with_data_of(&self.record).map(|set| set.pins.keep_all(&self.record.blobs))
    }
}
