//! Stores replicas of versions from other sites. A replica keeps its version ID, order and origin, and is merged with
//! the local state of that version.
//!
//! Each replica is written under a new local ballot, so the drives' promises constrain only that ballot and not the
//! version's original timestamp. The receiving replicator calls this module, which does not know who sent the version.
use super::Replicas;
use super::pieces::{Transfer, gather_pieces};
use crate::metadata::encryption::Owner;
use crate::request::writer::Keeping;
use crate::set::ballot::{NewId, RecordDraft, Test};
use crate::set::blob::{BlobSet, StoredBody};
use crate::{Body, BodyClaims, Bucket, Error, Protection, Versioning};
use storage_core::clock::DATE_AHEAD_MAX_MILLIS;
use storage_model::record::BucketId;
use storage_model::version::{Birth, Encryption, EncryptionMethod, Hlc, Version, VersionKind, merge};
pub use storage_protocol::replica::Applied;

/// The source of an arriving replica's data.
pub(crate) enum BytesSource {
    Nowhere,
    Stream(Body),
    /// The data is in transfer chunks that this store has already stored durably.
    Pieces(Box<Transfer>),
    /// The data is copied from another version in this store. The second field is that version's encryption setting.
    Copy(Body, Option<Encryption>),
    /// The data was already stored by an earlier attempt.
    Stored(BlobSet),
}

/// Whether a version gets the default retention of the bucket when it is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protect {
    /// Apply the bucket's default retention, unless the version has its own. Used for a version that is new to this
    /// store.
    ByDefault,
    /// Leave the retention unchanged. Used when an existing version is only stored under a different ID.
    AsItIs,
}

/// Returns this store's default encryption if it takes the place of what the version requires.
pub(crate) fn applicable_default(birth: &Birth, default: Option<Encryption>) -> Option<Encryption> {
    // SSE-S3 leaves the key to this store, so it must not bypass the key that the bucket names.
    default.filter(|default| {
        birth.encryption.as_ref().is_none_or(|required| {
            required.method == EncryptionMethod::Store && matches!(default.method, EncryptionMethod::Named(_))
        })
    })
}

/// Removes the description of a version that arrives deleted. No client can read it, and it may belong to an erased object.
pub(crate) fn drop_description(version: &mut Version) {
    version.birth.iter_mut().for_each(Birth::remove_description);
    version.tags = None;
}

impl Replicas {
    /// Merges a replica from another site into this store. It keeps its version ID, order and origin.
    ///
    /// Like a local write, a new object gets the bucket's default retention and default encryption, unless it has its
    /// own.
    ///
    /// `body` must yield exactly the object's data, and is only read if the version is new here. On return, a write
    /// quorum has synced all new state. Replicas may be applied repeatedly and in any order.
    ///
    /// # Errors
    /// - [`Error::BadDigest`], [`Error::Body`]: the data does not match the version; send it again.
    /// - [`Error::Keys`]: the version must be encrypted, and this store has no usable key.
    /// - [`Error::Unavailable`], [`Error::Full`]: too few drives are available; retry.
    ///
    /// # Source
    /// The merge rules are in `version/merge.rs`, and those for null versions in `version/null.rs`.
    pub async fn apply(
        &self,
        bucket: &str,
        version: Version,
        body: Option<Body>,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        self.apply_from(bucket, version, body.map_or(BytesSource::Nowhere, BytesSource::Stream), traceparent).await
    }

    pub(crate) async fn apply_from(
        &self,
        bucket: &str,
        version: Version,
        source: BytesSource,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        let bucket = self.buckets.bucket_of_replica(bucket).await?;
        self.buckets.open_to_others(&bucket).await?;
        let applied = self.apply_in(&bucket, version, source, traceparent).await?;
        if applied == Applied::Applied {
            self.buckets.confirm_bucket(&bucket).await?;
        }
        Ok(applied)
    }

    /// Merges a replica into a bucket that is open to other sites. The caller then confirms that the bucket still exists.
    pub(crate) async fn apply_in(
        &self,
        bucket: &Bucket,
        version: Version,
        source: BytesSource,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        // Ballots rise above the replica's timestamp, so that a later local write sorts above it.
        let latest = Hlc::from_millis(self.sets.clock.now_millis().saturating_add(DATE_AHEAD_MAX_MILLIS));
        self.sets.clock.observe(version.max_hlc().min(latest));
        self.buckets.note_if_irregular(&bucket.name, &version).await?;
        if version.id.is_null() {
            // Boxed, so that this rare path does not enlarge the future of every replica.
            return Box::pin(self.apply_null(bucket, version, source, traceparent)).await;
        }
        self.apply_joined(bucket, version, source, Protect::ByDefault, traceparent).await
    }

    /// Merges a replica that is not a null version into the store.
    pub(super) async fn apply_joined(
        &self,
        bucket: &Bucket,
        mut version: Version,
        source: BytesSource,
        protect: Protect,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        let found = self.sets.read_one(bucket.id, &version.key, version.id).await?;
        let mut held =
            found.map_or_else(|| Version::blank(&version.key, version.id), |(record, _)| record.into_record().version);
        if held.birth.is_none()
            && version.birth.is_none()
            && let Some(applied) = Box::pin(self.writer.apply_to_null(bucket, &version, traceparent.clone())).await?
            // An unversioned bucket keeps no displaced version that this tombstone could delete.
            && (version.purges.is_empty() || bucket.versioning == Versioning::Unversioned)
        {
            return Ok(applied);
        }
        let born = version.birth.as_ref().map(|birth| birth.order.hlc);
        if held.birth.is_none()
            && let Some(packed) = self.packs.packed(bucket, &version.key, version.id, born).await?
        {
            // The tombstone is merged without its birth, because the data must be sent again if a lock cancels the
            // delete.
            merge::join(&mut held, &Version { birth: None, ..packed });
        }
        let superseded = held.purged().is_some();
        let mut whole = held.clone();
        merge::join(&mut whole, &version);
        // A lock can cancel the delete, and only the site that has it then sends the version again.
        let is_final = version.purged().is_some() || bucket.lock.is_none();
        if whole.purged().is_some() && is_final && version.has_description() {
            drop_description(&mut version);
            whole = held.clone();
            merge::join(&mut whole, &version);
        }
        let was_void = held.has_void_purge() && held.purges == whole.purges;
        // The birth of a version that stays purged is never shown, so its bytes are not needed.
        if let (None, Some(birth), None) = (&held.birth, &version.birth, whole.purged()) {
            let Some(data) = self.take_bytes(bucket, &version, birth, source).await? else {
                return Ok(Applied::NeedsBody);
            };
            // The transfer may have taken so long that the version was deleted, and its tombstone archived, meanwhile.
            if held.purges.is_empty() && self.packs.packed(bucket, &version.key, version.id, born).await?.is_some() {
                return Err(Error::Unavailable("the version was deleted while it was being received".into()));
            }
            let replica = match protect {
                Protect::ByDefault => self.with_default_retention(bucket, version, &whole),
                Protect::AsItIs => version,
            };
            self.store_replica(bucket, &replica, data, None, traceparent).await?;
            if whole.has_void_purge() && !was_void {
                self.writer.report_void_purge(&whole);
            }
            return Ok(Applied::Applied);
        }
        let mut news = version.clone();
        news.birth = None;
        let has_both = held.birth.is_some() && version.birth.is_some();
        if has_both && whole.purged().is_none() && held.birth != version.birth {
            tracing::error!(key = version.key, version_id = %version.id, "Two different versions have the same version ID.");
        }
        let mut after = held.clone();
        let is_changed = merge::join(&mut after, &news).changed;
        // A version that arrives after its delete leaves a gap in the history, which is recorded too.
        if let Some(purge) = after.purged().filter(|_| !superseded || held.birth.is_none()) {
            Box::pin(self.writer.keep(bucket, &whole, purge)).await?;
        }
        if let Some(tags) = after.tags.as_ref().filter(|_| after.tags != held.tags && after.purged().is_none()) {
            Box::pin(self.writer.keep_tags(bucket, &held, &tags.stamp)).await?;
        }
        if is_changed {
            self.writer.join(bucket.id, news, &held, traceparent).await?;
            if after.has_void_purge() && !was_void {
                self.writer.report_void_purge(&after);
            }
            return Ok(if after.purged().is_some() && superseded { Applied::Superseded } else { Applied::Applied });
        }
        Ok(if superseded && version.purges.is_empty() { Applied::Superseded } else { Applied::AlreadyPresent })
    }

    /// Adds the bucket's default retention to an arriving replica, unless the version's `known` state already has a
    /// retention.
    ///
    /// The period starts now, as for a local write. It is recorded as a later Object Lock change by this site, so the
    /// immutable part of the version stays the same everywhere. Links that replicate Object Lock forward it like any
    /// other retention.
    pub(crate) fn with_default_retention(&self, bucket: &Bucket, mut replica: Version, known: &Version) -> Version {
        // An imported version keeps the retention that it has at the old store.
        let has_default = !bucket.is_migrating() && bucket.lock.is_some_and(|lock| lock.default_retention.is_some());
        if has_default && known.is_live() && !known.is_delete_marker() && known.guards().retention().is_none() {
            let stamp = self.writer.stamp(self.sets.clock.stamp(known.max_hlc()));
            let defaults = bucket.guards_at_birth(&Protection::default(), &stamp, self.sets.clock.present());
            replica.later_guards.join(&defaults);
        }
        replica
    }

    pub(super) async fn store_replica(
        &self,
        bucket: &Bucket,
        version: &Version,
        data: BlobSet,
        test: Option<Test<'_>>,
        traceparent: Option<String>,
    ) -> Result<(), Error> {
        let id = if version.id.is_null() { NewId::Null } else { NewId::Given(version.id) };
        let make = |_, _, _| version.clone();
        let draft = RecordDraft { bucket: bucket.id, key: &version.key, id, make: &make, data, test, traceparent };
        if version.id.is_null() {
            return Box::pin(self.writer.write_null(bucket, draft, Some(version), Keeping::FromNow)).await.map(drop);
        }
        self.sets.write(draft).await.map(drop)
    }

    /// Stores and verifies the data of a new replica. Returns `None` if the version has data that was not sent.
    pub(crate) async fn take_bytes(
        &self,
        bucket: &Bucket,
        version: &Version,
        birth: &Birth,
        source: BytesSource,
    ) -> Result<Option<BlobSet>, Error> {
        if birth.kind != VersionKind::Object {
            return Ok(Some(BlobSet::default()));
        }
        let default = match &source {
            BytesSource::Copy(_, encryption) => encryption.clone(),
            _ => bucket.default_encryption(),
        };
        let default = applicable_default(birth, default);
        let encryption = default.as_ref().or(birth.encryption.as_ref());
        let data = match source {
            BytesSource::Stored(data) => return Ok(Some(data)),
            BytesSource::Stream(body) | BytesSource::Copy(body, _) => {
                Some(self.store_replica_body(birth, body, encryption, (bucket.id, &version.key)).await?.data)
            }
            BytesSource::Pieces(transfer) => {
                let (system, encryptor) = (&self.system, &self.encryptor);
                Box::pin(gather_pieces(system, encryptor, bucket, version, birth, encryption, &transfer)).await?
            }
            BytesSource::Nowhere => (birth.size_bytes == 0).then(BlobSet::default),
        };
        Ok(data.map(|data| BlobSet { default_encryption: default.map(Box::new), ..data }))
    }

    async fn store_replica_body(
        &self,
        birth: &Birth,
        body: Body,
        encryption: Option<&Encryption>,
        (bucket, key): (BucketId, &str),
    ) -> Result<StoredBody, Error> {
        // SSE-C data is stored as it arrives, because only a client can decrypt it.
        let expect = BodyClaims { size_bytes: Some(birth.sent_bytes()), is_replica: true, ..BodyClaims::default() };
        let sealing = self.encryptor.sealing(encryption, Owner::Key(bucket, key)).await?;
        let set = self.sets.place(bucket, key, expect.size_bytes).await?;
        let (stored, _) = self.encryptor.store_sealed(&set, body, expect, sealing).await?;
        if stored.crc64nvme != birth.sent_crc64nvme() {
            return Err(Error::BadDigest("crc64nvme".into()));
        }
        Ok(stored)
    }
}
