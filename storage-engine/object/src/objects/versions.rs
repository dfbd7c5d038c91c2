//! The methods of [`Objects`] for reading and writing object versions.
use crate::direct::{FaultReport, WriteOrder, WrittenBody};
use crate::metadata::upload::{PartRef, Upload, UploadChecksum};
use crate::{
    Body, BodyClaims, ColdCopy, Conditions, Deleted, Error, ListPage, ListQuery, Neighbour, NewObject, Objects,
    OpenedVersion, Tier, UploadedPart, WrittenVersion,
};
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use storage_core::feed::delivery::ReplicationStatus;
use storage_model::version::guard::Retention;
use storage_model::version::{Hlc, Version, VersionId};

impl Objects {
    forward! { reader:
        /// Opens a version for reading, or the latest version for `version: None`.
        ///
        /// # Errors
        /// - [`Error::NoSuchKey`], [`Error::NoSuchVersion`]: a read quorum knows that it does not exist.
        /// - [`Error::DeleteMarker`]: it is a delete marker.
        /// - [`Error::Unavailable`]: too few drives to know.
        pub async fn open(bucket: &str, key: &str, version: Option<VersionId>) -> Result<OpenedVersion, Error>;
        /// Opens a version for reading, or the latest version for `version: None`. If this store does not have the version
        /// and does not know that it was deleted, the read is proxied to another site.
        ///
        /// # Errors
        /// As [`Objects::open`], and [`Error::Incomplete`] if the version may exist at a site that is unreachable.
        pub async fn open_anywhere(bucket: &str, key: &str, version: Option<VersionId>) -> Result<OpenedVersion, Error>;
        /// Whether this store has lost data and has not finished resyncing it.
        pub fn is_incomplete() -> bool;
        /// Returns the full state of a version, even if it is a tombstone or only its tag or Object Lock changes have
        /// arrived so far. Returns `None` if the store has nothing for it.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
        pub async fn stat(bucket: &str, key: &str, version: VersionId) -> Result<Option<Version>, Error>;
        /// Returns all versions of a key that are visible in S3, including delete markers, newest first.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
        pub async fn versions(bucket: &str, key: &str) -> Result<Vec<Version>, Error>;
        /// Opens a version by ID for replication. A delete marker opens like an empty object.
        ///
        /// # Errors
        /// [`Error::NoSuchVersion`] if the version has not arrived or is permanently deleted. [`Error::Unavailable`] if too
        /// few drives answered.
        pub async fn read_version(bucket: &str, key: &str, version: VersionId) -> Result<OpenedVersion, Error>;
        /// Reads a byte range of a version for replication. SSE-C data stays encrypted.
        ///
        /// # Errors
        /// As [`Objects::read_version`]; [`Error::Invalid`] for a range outside the object.
        pub async fn version_range(bucket: &str, key: &str, id: VersionId, range: Range<u64>) -> Result<Body, Error>;
        /// Checks that a replicator may read this version. An old replicator without encryption support (`knows_encryption`
        /// is `false`) is refused encrypted versions, because the destination would store them unencrypted.
        ///
        /// # Errors
        /// [`Error::Unavailable`]: upgrade the replicator.
        pub async fn check_reader(bucket: &str, key: &str, id: VersionId, knows_encryption: bool) -> Result<(), Error>;
        /// Returns the size and data of a version for replication. A delete marker has no data.
        ///
        /// # Errors
        /// As [`Objects::read_version`].
        pub async fn version_bytes(bucket: &str, key: &str, id: VersionId) -> Result<(u64, Body), Error>;
        /// Returns the versions of a key that are visible in S3 and were created at or after `since`, newest first. The
        /// result may also include some older versions. For `since: None`, it has all versions.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
        pub async fn versions_since(bucket: &str, key: &str, since: Option<Hlc>) -> Result<Vec<Version>, Error>;
        /// Returns the replication status of a version, or `None` if it is neither a replica nor known to be replicated.
        pub async fn replication_status(bucket: &str, opened: &OpenedVersion) -> Option<ReplicationStatus>;
        /// Sets the proxy for reading versions that have not been replicated here yet. Only the first call has an effect.
        pub fn set_neighbour(neighbour: Arc<dyn Neighbour>);
        /// Returns one page of a bucket listing, with at most [`PAGE_MAX`] entries and common prefixes.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], or [`Error::Unavailable`] if too few drives answer. A partial page is never returned.
        pub async fn list(bucket: &str, list: ListQuery) -> Result<ListPage, Error>;
        /// Lists up to `limit` visible versions after the given one, sorted by key and then newest first.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`] or [`Error::Unavailable`]. A partial list is never returned.
        pub async fn versions_after(bucket: &str, after: Option<(String, VersionId)>, limit: usize)
            -> Result<Vec<Version>, Error>;

    }

    forward! { operations:
        /// Deletes a key, or permanently deletes one version of it. With `version: None`, a versioned bucket gets a delete
        /// marker. Deleting something that does not exist succeeds. `bypass` allows deleting versions under governance
        /// retention.
        ///
        /// # Errors
        /// - [`Error::Guarded`]: a retention period or legal hold forbids it. Nothing was changed.
        /// - [`Error::PreconditionFailed`], [`Error::NoSuchKey`] (If-Match on a missing key): nothing was changed.
        /// - [`Error::Unavailable`], [`Error::Full`]: too few drives are available. The delete may still take effect.
        pub async fn delete(bucket: &str, key: &str, version: Option<VersionId>, conditions: Conditions, bypass: bool)
            -> Result<Deleted, Error>;
        /// Sets the retention of a version, or removes it for `retention: None`, and returns the version's ID.
        /// `version: None` selects the latest version. `bypass` allows shortening or removing governance retention.
        ///
        /// # Errors
        /// - [`Error::Guarded`]: the change would weaken the current retention. Nothing was changed.
        /// - [`Error::Invalid`]: the retention ends in the past.
        /// - [`Error::LockMissing`]: the bucket does not have Object Lock.
        /// - [`Error::NoSuchKey`], [`Error::NoSuchVersion`], [`Error::DeleteMarker`]: there is no such object.
        /// - [`Error::Unavailable`], [`Error::Full`]: too few drives are available. The change may still take effect.
        pub async fn set_retention(bucket: &str, key: &str, version: Option<VersionId>, retention: Option<Retention>,
            bypass: bool) -> Result<VersionId, Error> = set_retention_for(None);
        /// Sets or removes the legal hold of a version, and returns the version's ID. `version: None` selects the latest
        /// version.
        ///
        /// # Errors
        /// As [`Objects::set_retention`], except for [`Error::Guarded`].
        pub async fn set_hold(bucket: &str, key: &str, version: Option<VersionId>, on: bool)
            -> Result<VersionId, Error> = set_hold_for(None);
        /// Starts a multipart upload. The object will get its headers, metadata, tags, Object Lock settings and traceparent
        /// from `put`. If `checksum` is set, that checksum is computed for every part.
        ///
        /// # Errors
        /// [`Error::Invalid`] if the checksum algorithm is unknown or does not support the requested checksum type. Also
        /// [`Error::LockMissing`].
        pub async fn create_upload(bucket: &str, key: &str, put: NewObject, checksum: Option<UploadChecksum>)
            -> Result<Upload, Error> = create_upload_with(None);
        /// Stores a part of a multipart upload, replacing any earlier part with the same number.
        ///
        /// # Errors
        /// [`Error::NoSuchUpload`] unless the upload is open. After [`Error::BadDigest`], [`Error::Body`] or
        /// [`Error::QuotaReached`], nothing was written.
        pub async fn upload_part(bucket: &str, key: &str, upload: &str, number: u16, expect: BodyClaims, body: Body)
            -> Result<UploadedPart, Error>;
        /// Completes a multipart upload by committing one record that references the parts' blobs. Repeating the call
        /// returns the same result. `stated` has the client's checksums of the whole object, in base64 by algorithm name.
        ///
        /// # Errors
        /// - [`Error::InvalidPart`], [`Error::InvalidPartOrder`], [`Error::EntityTooSmall`], [`Error::BadDigest`]: the
        ///   upload stays open.
        /// - [`Error::PreconditionFailed`]: the upload stays open if the condition was already false before this call.
        /// - [`Error::Conflict`]: the key was written concurrently with a conditional completion; start a new upload.
        /// - [`Error::Unavailable`]: the outcome is unknown; retry.
        pub async fn complete_upload(bucket: &str, key: &str, upload: &str, parts: Vec<PartRef>,
            stated: BTreeMap<String, String>, conditions: Conditions) -> Result<WrittenVersion, Error>;
        /// Aborts an open multipart upload. No object is created from it afterwards.
        ///
        /// # Errors
        /// [`Error::NoSuchUpload`] if the upload has already ended. The same error is returned if its completion had begun,
        /// which this call then finishes.
        pub async fn abort_upload(bucket: &str, key: &str, upload: &str) -> Result<(), Error>;
        /// Returns an open multipart upload and its parts, sorted by part number.
        pub async fn parts(bucket: &str, key: &str, upload: &str) -> Result<(Upload, Vec<UploadedPart>), Error>;
        /// Lists the incomplete multipart uploads whose key begins with `prefix`, sorted by key and then by start time.
        pub async fn uploads(bucket: &str, prefix: &str) -> Result<Vec<Upload>, Error>;
        /// Writes an object. On return a write quorum of drives has synced the version and its shards.
        ///
        /// # Errors
        /// - [`Error::BadDigest`], [`Error::Body`]: the body is invalid. Nothing was written.
        /// - [`Error::LockMissing`], [`Error::Invalid`]: the bucket does not allow the requested retention or legal hold.
        /// - [`Error::PreconditionFailed`], [`Error::NoSuchKey`] (If-Match on a missing key), [`Error::QuotaReached`]:
        ///   nothing was written.
        /// - [`Error::Keys`]: the object cannot be encrypted. Nothing was written.
        /// - [`Error::Unavailable`], [`Error::Full`]: too few drives are available; retry.
        /// - [`Error::Replication`]: the deciding site or a synchronous destination did not answer; retry.
        pub async fn put(bucket: &str, key: &str, put: NewObject, body: Body) -> Result<WrittenVersion, Error>;
        /// Replaces the tags of a version, and returns the version's ID. `version: None` selects the latest version.
        ///
        /// # Errors
        /// - [`Error::NoSuchKey`], [`Error::NoSuchVersion`], [`Error::DeleteMarker`]: there is no such object.
        /// - [`Error::Unavailable`], [`Error::Full`]: too few drives are available. The change may still take effect.
        pub async fn set_tags(bucket: &str, key: &str, version: Option<VersionId>, tags: BTreeMap<String, String>)
            -> Result<VersionId, Error> = set_tags_for(None);
    }

    forward! { tiers:
        /// Sets the store's tiers, keyed by the storage class that lifecycle rules refer to. Only the first call has an
        /// effect.
        pub fn set_tiers(tiers: BTreeMap<String, Arc<dyn Tier>>);
        /// Requests a temporary copy of tiered data on the local drives. The copy expires after `days` days, rounded up to
        /// midnight. If a copy already exists, only its expiry changes.
        ///
        /// # Errors
        /// [`Error::Unavailable`] or [`Error::Full`]. The request may still take effect.
        pub async fn restore(cold: &ColdCopy, days: u32) -> Result<(), Error>;

    }

    forward! { direct:
        /// Removes and returns the damage that reads have met, for the primary's healer.
        pub fn take_faults() -> Vec<FaultReport>;

    }

    /// Writes the shard files of `order` from those that `source` has written for an `earlier` order of the same request. The
    /// garbage collector may take those at any time, so they are copied instead of being committed.
    ///
    /// # Errors
    /// [`Error::Full`], or else [`Error::Unavailable`].
    pub fn store_again<'a>(
        &'a self,
        order: WriteOrder,
        source: &'a Objects,
        earlier: &'a (WriteOrder, WrittenBody),
    ) -> BoxFuture<'a, Result<WrittenBody, Error>> {
        self.0.direct.store_again(order, &source.0.sets, earlier)
    }
}
