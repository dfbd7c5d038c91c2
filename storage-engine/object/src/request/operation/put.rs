//! PutObject: stores a request body as a new version.
//!
//! The data is written to the drives and verified before a record references it. The version is committed once a write
//! quorum has stored that record.
use super::Operations;
use crate::metadata::condition::conditions_hold;
use crate::metadata::encryption::{Owner, Sealing};
use crate::metadata::quotas::QuotaWrite;
use crate::metadata::site_roles::FailoverRoles;
use crate::request::coordination::{Admitted, Change, Expected};
use crate::request::uploads::{NewWrite, WriteGuard};
use crate::set::ballot::{Make, NewId, RecordDraft, Test};
use crate::set::blob::{BlobSet, StoredBody};
use crate::{Body, BodyClaims, Bucket, Conditions, Error, Protection, Versioning};
use std::collections::BTreeMap;
use storage_core::seal::CustomerKey;
use storage_drive::entropy;
use storage_model::record::Record;
use storage_model::version::{
    AccessList, Birth, Encryption, Hlc, MadeBy, Order, Part, Tags, Version, VersionId, VersionKind,
};
use storage_model::wire::Fields;
use storage_protocol::early::CHUNK_BYTES;
use storage_protocol::references::References;

/// The metadata and options of a new object: everything except its data.
#[derive(Default)]
pub struct NewObject {
    pub headers: BTreeMap<String, String>,
    pub metadata: BTreeMap<String, String>,
    pub tags: BTreeMap<String, String>,
    /// The object's ACL. If absent, the object is private and belongs to the bucket owner.
    pub access: Option<String>,
    /// The user who writes the object. It is stored with multipart uploads.
    pub writer: Option<String>,
    pub protection: Protection,
    /// The requested encryption, or `None` to use the bucket's default.
    pub encryption: Option<Encryption>,
    pub expect: BodyClaims,
    pub conditions: Conditions,
    pub made_by: MadeBy,
    pub traceparent: Option<String>,
}

/// An object or delete marker that is ready to be committed.
pub(crate) struct NewVersion<'a> {
    pub(crate) key: &'a str,
    pub(crate) make: Make<'a>,
    pub(crate) data: BlobSet,
    pub(crate) conditions: &'a Conditions,
    /// A custom precondition that replaces `conditions`, unless the key has a deciding site.
    pub(crate) test: Option<Test<'a>>,
    pub(crate) traceparent: Option<String>,
}

/// The version that a PUT created.
#[derive(Clone, Debug)]
pub struct WrittenVersion {
    pub version: Version,
    /// Whether S3 responses include the version ID, which they do if versioning is enabled or suspended.
    pub versioned: bool,
}

impl Operations {
    /// Writes an object. On return a write quorum of drives has synced the version and its shards.
    ///
    /// If the future is dropped, the version may still appear, once. After [`Error::Unavailable`] it is withdrawn, unless
    /// a reader has already seen it or the process ends first.
    ///
    /// # Errors
    /// - [`Error::BadDigest`], [`Error::Body`]: the body is invalid. Nothing was written.
    /// - [`Error::LockMissing`], [`Error::Invalid`]: the bucket does not allow the requested retention or legal hold.
    /// - [`Error::PreconditionFailed`], [`Error::NoSuchKey`] (If-Match on a missing key), [`Error::QuotaReached`]:
    ///   nothing was written.
    /// - [`Error::Keys`]: the object cannot be encrypted. Nothing was written.
    /// - [`Error::Unavailable`], [`Error::Full`]: too few drives are available; retry.
    /// - [`Error::Replication`]: the deciding site or a synchronous destination did not answer; retry.
    ///
    /// # Source
    /// ETag and conditions: Amazon S3 API Reference, `PutObject`.
    pub fn put(
        &self,
        bucket: &str,
        key: &str,
        put: NewObject,
        body: Body,
    ) -> impl Future<Output = Result<WrittenVersion, Error>> {
        self.put_copy(bucket, key, put, (body, References::default()))
    }

    /// Writes an object like [`Self::put`], and records where its data was copied from.
    pub async fn put_copy(
        &self,
        bucket: &str,
        key: &str,
        put: NewObject,
        (body, copied): (Body, References),
    ) -> Result<WrittenVersion, Error> {
        // A batch of replicated changes appears all at once, so a write to one of its keys waits until it is applied.
        let bucket = self.buckets.bucket_by_name(bucket).await?;
        if self.buckets.batches.may_hold(&bucket, key) {
            self.buckets.batches.pass(&bucket, key).await?;
        }
        bucket.check_not_migrating()?;

        let NewObject {
            headers,
            metadata,
            tags,
            access,
            protection,
            encryption,
            mut expect,
            conditions,
            made_by,
            traceparent,
            ..
        } = put;

        // A customer's key takes precedence over the requested encryption, and that over the bucket's default.
        let encryption = encryption.or_else(|| bucket.default_encryption());
        let customer = expect.customer_key.clone();
        let encryption = customer.as_ref().map(encryption_of).or(encryption);
        let sealing = match &customer {
            Some(customer) => Some(Sealing::ByCustomer(customer, key)),
            None => self.encryptor.sealing(encryption.as_ref(), Owner::Key(bucket.id, key)).await?,
        };

        // Refuse what can be refused before the body is read. A body of unknown size is counted while it arrives.
        bucket.permits(&protection, self.sets.clock.now_millis())?;
        let declared_bytes = expect.size_bytes;
        self.quotas.check_quota(&bucket, QuotaWrite::Object { key, size_bytes: declared_bytes.unwrap_or(0) }).await?;
        let body = match declared_bytes {
            Some(_) => body,
            None => {
                self.quotas.within_quota(&bucket, key, |key, size_bytes| QuotaWrite::Object { key, size_bytes }, body)
            }
        };

        // No record references the shards yet, so after any failure from here on the garbage collector frees them.
        let set = self.sets.place(bucket.id, key, declared_bytes).await?;

        // Replicators may send a large body while it arrives. Its write stays open until the commit has ended.
        let mut open_write = None;
        if let Some(size_bytes) = declared_bytes
            && size_bytes > CHUNK_BYTES
            && copied.sources().next().is_none()
            && !Box::pin(self.is_sent_whole(&bucket, key, &conditions)).await
        {
            let encryption = encryption.as_ref();
            let write = NewWrite { bucket: &bucket, key, metadata: &metadata, tags: &tags, encryption, part: None };
            open_write = Box::pin(self.uploads.begin(write, set.blobs().new_blob_id(), size_bytes)).await;
            expect.tee = open_write.as_ref().map(WriteGuard::tee);
        }

        let is_guarded = FailoverRoles::begin_transfer();
        let (StoredBody { data, size_bytes, etag, crc64nvme, checksums, .. }, seal) =
            self.encryptor.store_sealed(&set, body, expect, sealing).await?;

        // A failover does not wait for slow uploads, so the site may have become a standby during the transfer.
        if is_guarded {
            Box::pin(self.coordinator.site_roles.admit(&bucket.name)).await?;
        }

        // The commit chooses the timestamp and the ID, and builds the version again for each attempt.
        let part = Part {
            number: 1,
            size_bytes,
            etag: etag.clone(),
            checksums: checksums.clone(),
            seal,
            unknown: Fields::default(),
        };
        let make = |hlc: Hlc, id: VersionId, base: Option<Order>| {
            let mut version = Version::blank(key, id);
            let stamp = self.writer.stamp(hlc);
            version.birth = Some(Birth {
                order: Order { hlc, origin: self.system.origin.clone(), version_id: id },
                base,
                kind: VersionKind::Object,
                size_bytes,
                etag: etag.clone(),
                crc64nvme,
                checksums: checksums.clone(),
                parts: vec![part.clone()],
                headers: headers.clone(),
                metadata: metadata.clone(),
                guards: bucket.guards_at_birth(&protection, &stamp, self.sets.clock.present()),
                encryption: encryption.clone(),
                made_by,
                unknown: if customer.is_some() { Fields::default() } else { copied.to_fields() },
            });
            if conditions.are_set() {
                version.birth.iter_mut().for_each(Birth::set_conditional);
            }
            version.access = access.clone().map(|text| AccessList::new(stamp.clone(), text));
            version.tags = (!tags.is_empty()).then(|| Tags::new(stamp, tags.clone()));
            version
        };

        let new = NewVersion { key, make: &make, data, conditions: &conditions, test: None, traceparent };
        let version = self.create_version(&bucket, new, Some(QuotaWrite::Object { key, size_bytes })).await?;
        drop(open_write);
        debug_assert!(version.birth.is_some() && version.key == key, "a PUT creates a version of its key");
        Ok(WrittenVersion { version, versioned: bucket.versioning != Versioning::Unversioned })
    }

    /// Whether the data of a write may go to a deciding site with the request, so that its early chunks would be wasted.
    async fn is_sent_whole(&self, bucket: &Bucket, key: &str, conditions: &Conditions) -> bool {
        conditions.are_set() && self.coordinator.would_forward(&bucket.name, key).await.unwrap_or(true)
    }

    /// Commits a client's object or delete marker, and waits for the other sites that the bucket's rules require.
    /// `quota` is what counts against the bucket's quota.
    pub(crate) async fn create_version(
        &self,
        bucket: &Bucket,
        new: NewVersion<'_>,
        quota: Option<QuotaWrite<'_>>,
    ) -> Result<Version, Error> {
        let NewVersion { key, make, data, conditions, test, traceparent } = new;
        let is_conditional = conditions.are_set();
        let quota_permit = async || match quota {
            Some(write) => self.quotas.quota_permit(bucket, write).await.map(Some),
            None => Ok(None),
        };

        let succession = self.succession(bucket, key).await?;
        let make_visible = |hlc: Hlc, id: VersionId, base: Option<Order>| {
            self.with_visibility(make(hlc, id, base), hlc, succession.as_ref())
        };
        let make: Make<'_> = &make_visible;

        // A bucket has a policy if its rules involve other sites in a write.
        let policy = self.coordinator.policy(&bucket.name).await?;

        // One site decides all conditional writes of a scope, so that two sites cannot both meet a condition.
        if is_conditional {
            policy.iter().try_for_each(|policy| policy.check_conditional(key))?;
            if let Some((policy, scope)) = Box::pin(self.coordinator.conditional_scope(bucket, key)).await? {
                let (hlc, id) = self.coordinator.new_timestamp_and_id();
                let proposed = make(hlc, id, None);
                let _permit = quota_permit().await?;
                let write = self.coordinator.write_conditionally(
                    bucket,
                    (&policy, &scope),
                    (proposed, data),
                    conditions,
                    traceparent,
                );
                return Box::pin(write).await;
            }
        }

        let mut admitted = None;
        if let Some(policy) = policy {
            let (hlc, id) = self.coordinator.new_timestamp_and_id();
            let proposed = make(hlc, id, None);

            // A write that its synchronous destinations cannot take is refused before it is stored.
            let change = if proposed.is_delete_marker() { Change::DeleteMarker } else { Change::Object };
            admitted = Box::pin(self.coordinator.admit_under(&policy, &proposed, change, None)).await?;
        }

        // The permit is held until the commit has ended, so that concurrent writes cannot exceed the quota together.
        let permit = quota_permit().await?;
        let hold = |records: &[Record]| conditions_hold(records, conditions);
        let test = test.or(is_conditional.then_some(&hold as Test<'_>));
        let draft =
            RecordDraft { bucket: bucket.id, key, id: new_id(bucket.versioning), make, data, test, traceparent };
        let version = self.writer.write_for_client(bucket, draft).await?.version;
        debug_assert!(version.id.is_null() == (bucket.versioning != Versioning::Enabled), "versioning selects the ID");

        // The bucket may have been deleted during the write, which must then not be acknowledged.
        self.buckets.confirm_bucket(bucket).await?;
        drop(permit);

        // The permit is free again, because a synchronous destination may take long to answer.
        Admitted::confirm(admitted, || Expected::Birth(version.id)).await?;
        Ok(version)
    }
}

/// Returns the encryption setting of a version that is encrypted with this customer-provided key.
pub(crate) fn encryption_of(key: &CustomerKey) -> Encryption {
    Encryption::by_customer(key.check(entropy::secret()))
}

/// Chooses how a new version gets its ID, given the bucket's versioning state.
pub(crate) fn new_id(versioning: Versioning) -> NewId {
    match versioning {
        Versioning::Enabled => NewId::Fresh,
        Versioning::Unversioned | Versioning::Suspended => NewId::Null,
    }
}

/// Creates a version without data: a delete marker, or the record that deletes a null version.
pub(crate) fn marker(key: &str, order: Order, base: Option<Order>) -> Version {
    let mut version = Version::blank(key, order.version_id);
    version.birth = Some(Birth { base, ..Birth::blank(order, VersionKind::DeleteMarker) });
    version
}
