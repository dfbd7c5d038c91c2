//! Multipart uploads. An upload and its parts are system objects, and completing an upload copies no data.
//!
//! An upload has exactly one outcome, decided by compare-and-set on its system object, which has these states:
//!
//! ```text
//! open ──> completing ──> completed      aborted, failed and completed are final
//!   │           └───────> failed
//!   └─> aborted
//! ```
//!
//! `completing` describes the entire object: ID, order, parts, blobs and conditions. Any request that finds an upload in this
//! state, such as a repeated Complete or an Abort, finishes it. The ID and order are fixed, so finishing is idempotent. A crash
//! therefore leaves either an open upload or one whose object is decided. Only an open upload can be aborted, and no object
//! appears after an acknowledged Abort.
//!
//! The parts' system objects are deleted soon after the upload has ended; the new version refers to their blobs.
#[cfg(test)]
mod tests;

use super::Operations;
use super::put::encryption_of;
use crate::metadata::condition::conditions_hold;
use crate::metadata::encryption::{Owner, Sealing};
use crate::metadata::leftovers::Leftover;
use crate::metadata::quotas::QuotaWrite;
use crate::metadata::site_roles::FailoverRoles;
use crate::metadata::system::document::{DocumentContent, RACES_MAX, SystemDocument, is_race};
use crate::metadata::upload::assemble::{self, AssembledObject};
use crate::metadata::upload::size::check_object_size;
use crate::metadata::upload::state::{UploadDocument, UploadState};
use crate::metadata::upload::{
    PAGE_UPLOADS, PartRef, Upload, UploadChecksum, is_made, part_documents, part_key, parts_with, read_upload,
    upload_key, upload_prefix, version_id_of,
};
use crate::pool::KeyHash;
use crate::request::coordination::{Admitted, Change, Expected};
use crate::request::uploads::{NewWrite, WriteGuard};
use crate::set::ballot::{NewId, RecordDraft};
use crate::{Body, BodyClaims, Bucket, Conditions, Error, NewObject, Versioning, WrittenVersion};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use storage_core::seal::CustomerKey;
use storage_drive::entropy;
use storage_model::quorum::doubt::InDoubt;
use storage_model::record::Record;
use storage_model::version::{Birth, Encryption, EncryptionMethod, Hlc, Order, Part, Version, VersionId};
use storage_model::wire::Fields;
use storage_protocol::references::References;

/// The part numbers that S3 allows.
const PARTS: std::ops::RangeInclusive<u16> = 1..=10_000;

/// A part that has been uploaded to an incomplete multipart upload.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UploadedPart {
    pub number: u16,
    pub size_bytes: u64,
    pub etag: String,
    pub checksums: BTreeMap<String, String>,
    pub modified_millis: u64,
    /// The encryption of the multipart upload that this part belongs to.
    #[serde(skip)]
    pub encryption: Option<Encryption>,
}

impl Operations {
    /// Returns the request options that [`Self::create_upload`] stored with an upload, also after the upload has ended.
    pub async fn upload_options(
        &self,
        bucket: &str,
        key: &str,
        upload: &str,
    ) -> Result<Option<BTreeMap<String, String>>, Error> {
        let bucket = self.buckets.bucket_by_name(bucket).await?;
        Ok(read_upload(&self.system, bucket.id, key, upload).await?.1.options)
    }

    /// Starts a multipart upload. The object will get its headers, metadata, tags, Object Lock settings and traceparent
    /// from `put`. If `checksum` is set, that checksum is computed for every part.
    /// `options` are stored so that later requests can be authorized with them.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the checksum algorithm is unknown or does not support the requested checksum type. Also
    /// [`Error::LockMissing`].
    pub async fn create_upload(
        &self,
        bucket: &str,
        key: &str,
        mut put: NewObject,
        checksum: Option<UploadChecksum>,
        options: Option<BTreeMap<String, String>>,
    ) -> Result<Upload, Error> {
        let bucket = self.buckets.bucket_by_name(bucket).await?;
        let customer = put.expect.customer_key.as_ref().map(encryption_of);
        put.encryption = customer.or(put.encryption).or_else(|| bucket.default_encryption());
        self.encryptor.sealing(put.encryption.as_ref(), Owner::Key(bucket.id, key)).await?;
        bucket.permits(&put.protection, self.sets.clock.now_millis())?;
        if let Some(checksum) = &checksum {
            assemble::check(checksum)?;
        }
        self.admit_entry(&bucket).await?;
        let initiated_millis = self.sets.clock.now_millis();
        let id = entropy::id_at(initiated_millis).as_simple().to_string();
        let (encryption, initiator, access) = (put.encryption.clone(), put.writer.clone(), put.access.clone());
        let upload = Upload { id, key: key.to_owned(), initiated_millis, initiator, access, checksum, encryption };
        let NewObject { headers, metadata, tags, protection, traceparent, .. } = put;
        let state = UploadState::Open;
        let document = UploadDocument { upload, headers, metadata, tags, protection, traceparent, options, state };
        let key = upload_key(bucket.id, key, &document.upload.id);
        self.system.put_document(&key, &document.to_content()).await?;
        Ok(document.upload)
    }

    /// Stores a part whose data was not copied.
    ///
    /// # Errors
    /// [`Error::NoSuchUpload`] unless the upload is open. After [`Error::BadDigest`], [`Error::Body`] or
    /// [`Error::QuotaReached`], nothing was written.
    pub fn upload_part(
        &self,
        bucket: &str,
        key: &str,
        upload: &str,
        number: u16,
        expect: BodyClaims,
        body: Body,
    ) -> impl Future<Output = Result<UploadedPart, Error>> {
        self.copy_part(bucket, key, upload, number, expect, (body, References::default()))
    }

    /// Stores a part of a multipart upload, replacing any earlier part with the same number. `copied` says where its
    /// data was copied from.
    pub async fn copy_part(
        &self,
        bucket: &str,
        key: &str,
        upload: &str,
        number: u16,
        mut expect: BodyClaims,
        (body, copied): (Body, References),
    ) -> Result<UploadedPart, Error> {
        if !PARTS.contains(&number) {
            return Err(Error::Invalid("the part number must be between 1 and 10000".into()));
        }
        let bucket = self.buckets.bucket_by_name(bucket).await?;
        let (_, open) = read_upload(&self.system, bucket.id, key, upload).await?;
        if open.state != UploadState::Open {
            return Err(Error::NoSuchUpload);
        }
        self.admit_entry(&bucket).await?;
        let stated_bytes = expect.size_bytes;
        if let Some(size_bytes) = stated_bytes {
            Box::pin(check_object_size(&self.system, upload, number, size_bytes)).await?;
        }
        let document = part_key(upload, number);
        let write = |size_bytes| QuotaWrite::Part { document: &document, size_bytes };
        self.quotas.check_quota(&bucket, write(expect.size_bytes.unwrap_or(0))).await?;
        let body = match expect.size_bytes {
            Some(_) => body,
            None => self.quotas.within_quota(
                &bucket,
                &document,
                |document, size_bytes| QuotaWrite::Part { document, size_bytes },
                body,
            ),
        };
        if let Some(checksum) = &open.upload.checksum {
            expect.checksums.entry(checksum.algorithm.clone()).or_insert(None);
        }
        let customer = expect.customer_key.take();
        check_key(open.upload.encryption.as_ref(), customer.as_ref())?;
        let sealing = match &customer {
            Some(customer) => Some(Sealing::ByCustomer(customer, key)),
            None => self.encryptor.sealing(open.upload.encryption.as_ref(), Owner::Key(bucket.id, key)).await?,
        };
        let set = self.sets.place(bucket.id, key, expect.size_bytes).await?;

        // Replicators may send the part before the upload is completed. A peer makes a copied part from its own data.
        let is_copied = copied.sources().next().is_some();
        let new_write = NewWrite {
            bucket: &bucket,
            key,
            metadata: &open.metadata,
            tags: &open.tags,
            encryption: open.upload.encryption.as_ref(),
            part: Some((&open.upload, number)),
        };
        let mut open_write = None;
        if !is_copied && let Some(size_bytes) = stated_bytes {
            open_write = Box::pin(self.uploads.begin(new_write, set.blobs().new_blob_id(), size_bytes)).await;
            expect.tee = open_write.as_ref().map(WriteGuard::tee);
        }

        // A part is invisible until its upload is completed, so a switch of roles need not wait for it.
        FailoverRoles::begin_transfer();
        let (stored, seal) = self.encryptor.store_sealed(&set, body, expect, sealing).await?;
        if stated_bytes.is_none() {
            Box::pin(check_object_size(&self.system, upload, number, stored.size_bytes)).await?;
            if !is_copied && let [blob] = &stored.data.blobs[..] {
                open_write = Box::pin(self.uploads.begin(new_write, blob.id, stored.size_bytes)).await;
            }
        }
        let sealed = seal.map(|seal| Part {
            number,
            size_bytes: stored.size_bytes,
            etag: String::new(),
            checksums: BTreeMap::new(),
            seal: Some(seal),
            unknown: Fields::default(),
        });
        let mut fields = KeyHash::of(key).to_fields();
        fields.extend(copied.to_document().filter(|_| customer.is_none()));
        let part = DocumentContent {
            fields,
            size_bytes: stored.size_bytes,
            etag: stored.etag,
            crc64nvme: stored.crc64nvme,
            checksums: stored.checksums,
            parts: sealed.into_iter().collect(),
            data: stored.data,
            ..DocumentContent::default()
        };
        let order = {
            let _permit = self.quotas.quota_permit(&bucket, write(part.size_bytes)).await?;
            let _change = self.quotas.changing_upload(bucket.id, key, upload);
            self.system.put_document(&document, &part).await?
        };
        if read_upload(&self.system, bucket.id, key, upload).await?.1.state != UploadState::Open {
            // The upload has ended while the part was being received, and its other parts may be deleted already.
            let content = DocumentContent::default();
            self.system.delete_document(&SystemDocument { key: document, order, content }).await?;
            return Err(Error::NoSuchUpload);
        }
        self.uploads.note_part(upload, number, &order, open_write.as_ref());
        Ok(UploadedPart {
            number,
            size_bytes: part.size_bytes,
            etag: part.etag,
            checksums: part.checksums,
            modified_millis: order.hlc.millis(),
            encryption: open.upload.encryption,
        })
    }

    /// Completes a multipart upload by committing one record that references the parts' blobs. Repeating the call
    /// returns the same result. `stated` has the client's checksums of the whole object, in base64 by algorithm name.
    ///
    /// # Errors
    /// - [`Error::InvalidPart`], [`Error::InvalidPartOrder`], [`Error::EntityTooSmall`], [`Error::BadDigest`]: the
    ///   upload stays open.
    /// - [`Error::PreconditionFailed`]: the upload stays open if the condition was already false before this call.
    /// - [`Error::Conflict`]: the key was written concurrently with a conditional completion; start a new upload.
    /// - [`Error::Unavailable`]: the outcome is unknown; retry.
    pub async fn complete_upload(
        &self,
        bucket: &str,
        key: &str,
        upload: &str,
        parts: Vec<PartRef>,
        stated: BTreeMap<String, String>,
        conditions: Conditions,
    ) -> Result<WrittenVersion, Error> {
        let bucket = self.buckets.bucket_by_name(bucket).await?;
        self.buckets.batches.pass(&bucket, key).await?;
        let policy = self.coordinator.policy(&bucket.name).await?;
        for _ in 0..RACES_MAX {
            // The upload is read afterwards, so that a repeated request is not refused for the object that it created.
            let permit = self.quotas.quota_permit(&bucket, QuotaWrite::Completion { key }).await;
            let (order, found) = read_upload(&self.system, bucket.id, key, upload).await?;
            let _change = self.quotas.changing_upload(bucket.id, key, upload);
            let is_conditional = found.whole().map_or(&conditions, |whole| &whole.conditions).are_set();
            if let Some(policy) = policy.as_ref().filter(|_| is_conditional && found.can_complete()) {
                policy.check_conditional(key)?;
            }
            // The deciding site evaluates the conditions, and applies the synchronous rules.
            let scope = if is_conditional { self.coordinator.conditional_scope(&bucket, key).await? } else { None };
            let is_forwarded = scope.is_some();
            let admitted = match policy.as_ref().filter(|_| !is_forwarded && found.can_complete()) {
                Some(policy) => {
                    Box::pin(self.coordinator.admit_under(policy, &found.outline(), Change::Object, None)).await?
                }
                None => None,
            };
            let (order, document) = match &found.state {
                UploadState::Open => {
                    #[allow(clippy::question_mark)] // `?` would move the permit and release it before the commit
                    if let Err(refusal) = permit {
                        return Err(refusal);
                    }
                    // A condition that is known to be false here leaves the upload open.
                    let can_test = match &scope {
                        Some((_, scope)) => Box::pin(self.coordinator.will_decide(scope)).await?,
                        None => true,
                    };
                    let tested = (&conditions, can_test);
                    match self.begin_completing(&bucket, &order, &found, &parts, &stated, tested).await {
                        Err(err) if is_race(&err) => continue,
                        begun => begun?,
                    }
                }
                _ => (order, found),
            };
            let version = self.finish_completing(&bucket, &order, &document).await?;
            drop((permit, _change));
            Admitted::confirm(admitted, || Expected::Birth(version.id)).await?;
            return Ok(WrittenVersion { version, versioned: bucket.versioning != Versioning::Unversioned });
        }
        Err(Error::Unavailable("the upload is being modified concurrently; retry the request".into()))
    }

    /// Aborts an open multipart upload. No object is created from it afterwards.
    ///
    /// # Errors
    /// [`Error::NoSuchUpload`] if the upload has already ended. The same error is returned if its completion had begun,
    /// which this call then finishes.
    pub async fn abort_upload(&self, bucket: &str, key: &str, upload: &str) -> Result<(), Error> {
        let bucket = self.buckets.bucket_by_name(bucket).await?;
        let document_key = upload_key(bucket.id, key, upload);
        for _ in 0..RACES_MAX {
            let (order, found) = read_upload(&self.system, bucket.id, key, upload).await?;
            let _change = self.quotas.changing_upload(bucket.id, key, upload);
            match found.state {
                UploadState::Open => {
                    let aborted = UploadDocument { state: UploadState::Aborted, ..found };
                    match self.system.swap_document(&document_key, Some(&order), Some(&aborted.to_content())).await {
                        Err(err) if is_race(&err) => {}
                        swapped => {
                            self.uploads.end_upload(upload);
                            self.leftovers.push(Leftover::Upload(document_key));
                            return swapped.map(|_| ());
                        }
                    }
                }
                UploadState::Completing(_) => match self.finish_completing(&bucket, &order, &found).await {
                    Err(err @ (Error::Unavailable(_) | Error::Replication(_))) => return Err(err),
                    // The upload was completed or has failed, so it is no longer open.
                    _ => return Err(Error::NoSuchUpload),
                },
                UploadState::Completed(_) | UploadState::Aborted | UploadState::Failed => {
                    return Err(Error::NoSuchUpload);
                }
            }
        }
        Err(Error::Unavailable("the upload is being modified concurrently; retry the request".into()))
    }

    /// Returns an open multipart upload and its parts, sorted by part number.
    pub async fn parts(&self, bucket: &str, key: &str, upload: &str) -> Result<(Upload, Vec<UploadedPart>), Error> {
        let bucket = self.buckets.bucket_to_read(bucket).await?;
        let (_, open) = read_upload(&self.system, bucket.id, key, upload).await?;
        if !open.is_in_progress() {
            return Err(Error::NoSuchUpload);
        }
        let parts = parts_with(&self.system, upload, InDoubt::ListObjects).await?;
        let encryption = &open.upload.encryption;
        let listed = parts.into_iter().map(|(number, part)| UploadedPart {
            number,
            size_bytes: part.content.size_bytes,
            etag: part.content.etag,
            checksums: part.content.checksums,
            modified_millis: part.order.hlc.millis(),
            encryption: encryption.clone(),
        });
        let listed = listed.collect();
        Ok((open.upload, listed))
    }

    /// Lists the incomplete multipart uploads whose key begins with `prefix`, sorted by key and then by start time.
    pub async fn uploads(&self, bucket: &str, prefix: &str) -> Result<Vec<Upload>, Error> {
        let mut uploads = Vec::new();
        let keep = |upload| {
            uploads.push(upload);
            ControlFlow::Continue(())
        };
        self.visit_uploads(bucket, prefix, "", keep).await?;
        uploads.sort_by(|a, b| (&a.key, &a.id).cmp(&(&b.key, &b.id)));
        Ok(uploads)
    }

    /// Passes the uploads in progress whose key begins with `prefix` to `visit`, until it breaks. Keys before `from_key` may be
    /// skipped. Uploads are sorted by the part of their key before the first NUL character.
    pub async fn visit_uploads(
        &self,
        bucket: &str,
        prefix: &str,
        from_key: &str,
        mut visit: impl FnMut(Upload) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let base = upload_prefix(self.buckets.bucket_to_read(bucket).await?.id);
        let scanned = format!("{base}{prefix}");
        let mut after = (from_key > prefix && from_key.starts_with(prefix)).then(|| format!("{base}{from_key}"));
        loop {
            let (documents, through) =
                self.system.documents_page_with(&scanned, after.as_deref(), PAGE_UPLOADS, InDoubt::ListObjects).await?;
            for document in &documents {
                let found = UploadDocument::from_document(document)?;
                // The prefix may have matched the upload id after the key.
                let is_shown = found.is_in_progress() && found.upload.key.starts_with(prefix);
                if is_shown && visit(found.upload).is_break() {
                    return Ok(());
                }
            }
            let Some(through) = through else { return Ok(()) };
            after = Some(through);
        }
    }

    /// Fixes the ID, order and parts of the new object, and saves them in the system object of the open upload.
    async fn begin_completing(
        &self,
        bucket: &Bucket,
        seen: &Order,
        open: &UploadDocument,
        parts: &[PartRef],
        stated: &BTreeMap<String, String>,
        (conditions, is_decided_here): (&Conditions, bool),
    ) -> Result<(Order, UploadDocument), Error> {
        let upload = &open.upload;
        let stored = part_documents(&self.system, &upload.id).await?;
        let mut content = assemble::assemble(parts, &stored, upload.checksum.as_ref(), stated)?;
        content.data = self.sets.gather(bucket.id, &upload.key, content.data).await?;
        let is_copied = content.data.fresh.is_some();
        let records = self.sets.read_key(bucket.id, &upload.key).await?;
        if is_decided_here {
            conditions_hold(&records, conditions)?;
        }
        // The object must sort above all existing versions, whatever the clocks of their writers said.
        let newest = records.iter().filter_map(|r| r.version.birth.as_ref()).map(|b| b.order.clone()).max();
        let above = records.iter().map(|r| r.version.max_hlc()).max().unwrap_or(Hlc::ZERO);
        let succession = self.succession(bucket, &upload.key).await?;
        let hlc = self.sets.clock.stamp(above);
        let version_id = match bucket.versioning {
            Versioning::Enabled => version_id_of(&upload.id, entropy::id_at(hlc.millis())),
            Versioning::Unversioned | Versioning::Suspended => VersionId::NULL,
        };
        let order = Order { hlc, origin: self.system.origin.clone(), version_id };
        let guards = bucket.guards_at_birth(&open.protection, &self.writer.stamp(hlc), self.sets.clock.present());
        let visibility = self.visibility_fields(&order, succession.as_ref());
        let whole =
            AssembledObject { order, base: newest, conditions: conditions.clone(), guards, visibility, content };
        let next = UploadDocument { state: UploadState::Completing(Box::new(whole)), ..open.clone() };
        let key = upload_key(bucket.id, &upload.key, &upload.id);
        let order = self.system.swap_document(&key, Some(seen), Some(&next.to_content())).await?;
        if !is_copied {
            return Ok((order, next));
        }
        // The drives have the copies now, so the object must only refer to them.
        read_upload(&self.system, bucket.id, &upload.key, &upload.id).await
    }

    /// Finishes an upload whose Complete has begun: returns its version, or why there will never be one.
    async fn finish_completing(
        &self,
        bucket: &Bucket,
        seen: &Order,
        document: &UploadDocument,
    ) -> Result<Version, Error> {
        let whole = match &document.state {
            UploadState::Completing(whole) => whole,
            UploadState::Completed(whole) => return Ok(document.version(whole)),
            UploadState::Open | UploadState::Aborted | UploadState::Failed => return Err(Error::NoSuchUpload),
        };
        let made = self.make_object(bucket, document, whole).await;
        let state = match &made {
            Ok(Version { birth: Some(Birth { order, base, .. }), .. }) => {
                let completed = AssembledObject { order: order.clone(), base: base.clone(), ..*whole.clone() };
                UploadState::Completed(Box::new(completed))
            }
            Err(Error::PreconditionFailed(_) | Error::Conflict(_) | Error::NoSuchKey) => UploadState::Failed,
            _ => return made, // unknown; the document stays in this state
        };
        let end = UploadDocument { state, ..document.clone() };
        let key = upload_key(bucket.id, &document.upload.key, &document.upload.id);
        let ended = self.system.swap_document(&key, Some(seen), Some(&end.to_content())).await;
        self.uploads.end_upload(&document.upload.id);
        self.leftovers.push(Leftover::Upload(key));
        match (made, ended) {
            // The object is committed, which is what matters. The next request updates the upload's system object.
            (Ok(version), _) => self.buckets.confirm_bucket(bucket).await.map(|()| version),
            (Err(_), Err(err)) if !is_race(&err) => Err(err),
            (Err(err), _) => Err(err),
        }
    }

    async fn make_object(
        &self,
        bucket: &Bucket,
        document: &UploadDocument,
        whole: &AssembledObject,
    ) -> Result<Version, Error> {
        let key = &document.upload.key;
        let version = document.version(whole);
        let policy = self.coordinator.policy(&bucket.name).await?.filter(|_| whole.conditions.are_set());
        policy.iter().try_for_each(|policy| policy.check_conditional(key))?;
        if whole.conditions.are_set()
            && let Some((policy, scope)) = self.coordinator.conditional_scope(bucket, key).await?
        {
            let (write, traceparent) = ((version, whole.content.data.clone()), document.traceparent.clone());
            let write =
                self.coordinator.write_conditionally(bucket, (&policy, &scope), write, &whole.conditions, traceparent);
            return Box::pin(write).await;
        }
        if is_made(&self.sets.read_key(bucket.id, key).await?, &whole.order) {
            return Ok(version);
        }
        let make = |_: Hlc, _: VersionId, _: Option<Order>| version.clone();
        let test = |records: &[Record]| {
            if is_made(records, &whole.order) {
                return Ok(());
            }
            // A newer version exists, so the condition cannot be tested at this version's position in the order.
            if records.iter().any(|r| r.version.birth.as_ref().is_some_and(|b| b.order > whole.order)) {
                return Err(Error::Conflict(
                    "the object was overwritten during the conditional completion; start a new upload".into(),
                ));
            }
            conditions_hold(records, &whole.conditions)
        };
        let is_conditional = whole.conditions.if_none_match.is_some() || whole.conditions.if_match.is_some();
        let id = whole.order.version_id;
        let draft = RecordDraft {
            bucket: bucket.id,
            key,
            id: if id.is_null() { NewId::Null } else { NewId::Given(id) },
            make: &make,
            data: whole.content.data.clone(),
            test: if is_conditional { Some(&test) } else { None },
            traceparent: document.traceparent.clone(),
        };
        bucket.check_not_migrating()?;
        self.writer.write_for_client(bucket, draft).await?;
        Ok(version)
    }
}

/// Checks that a part comes with the key that its upload began with, or with none if it needs none.
fn check_key(encryption: Option<&Encryption>, given: Option<&CustomerKey>) -> Result<(), Error> {
    let check = match encryption.map(|encryption| &encryption.method) {
        Some(EncryptionMethod::Customer(check)) => Some(check),
        _ => None,
    };
    match (check, given) {
        (Some(check), Some(key)) if key.is_of(check) => Ok(()),
        (None, None) => Ok(()),
        (Some(_), None) => Err(Error::CustomerKey(
            "The multipart upload initiate requested encryption. Subsequent part requests must include the appropriate \
             encryption parameters.",
        )),
        _ => Err(Error::CustomerKey("The provided encryption parameters did not match the ones used originally.")),
    }
}
