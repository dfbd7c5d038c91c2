//! Repairs the data of a version that the drives can no longer reconstruct, from a copy that the caller supplies.
//!
//! The data is first stored as a temporary blob, because it can only be verified once it has all arrived. The version's
//! own shards are then rewritten from that blob. No version is written, so the ID, order, tags, Object Lock state and
//! change feed entry cannot change, and a version that is deleted meanwhile stays deleted.
use super::Replicas;
use super::pieces::hold_temporarily;
use crate::metadata::encryption::{Owner, Sealing};
use crate::set::blob::{BlobSet, ShardRewrite};
use crate::{Body, BodyClaims, Error};
use bytes::Bytes;
use fast_md5::Md5;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use storage_core::seal::DataKey;
use storage_core::seal::block::{SEALED_BYTES, plain_bytes};
use storage_model::erasure;
use storage_model::record::{Blob, Record};
use storage_model::version::{Birth, VersionId};

impl Replicas {
    /// Gives an existing version its data again. `body` must yield the data in the form in which it is replicated, so
    /// SSE-C data stays encrypted. On return, a write quorum of drives has synced all its shards.
    ///
    /// The call is idempotent, and may run several times at once. It needs free space for a second copy of the data.
    ///
    /// # Errors
    /// - [`Error::NoSuchVersion`]: the version does not exist, or was deleted or overwritten meanwhile.
    /// - [`Error::BadDigest`], [`Error::Body`]: `body` is not the version's data.
    /// - [`Error::Invalid`]: the data is in a storage tier.
    /// - [`Error::Keys`]: the version's master key is missing.
    /// - [`Error::Unavailable`], [`Error::Full`]: too few drives are available; retry.
    pub async fn repair_data(&self, bucket: &str, key: &str, id: VersionId, body: Body) -> Result<(), Error> {
        let opened = self.reader.read_version(bucket, key, id).await?;
        if opened.cold.is_some() {
            return Err(Error::Invalid("the version's data is in a storage tier, not on the drives".into()));
        }
        let record: &Record = &opened.record;
        let Some(birth) = record.version.birth.as_ref().filter(|_| !record.blobs.is_empty()) else { return Ok(()) };
        let _pin = self.sets.pins.keep_all(&record.blobs);
        let data_keys = record.blobs.iter().map(|blob| self.encryptor.data_key(record, blob));
        let data_keys: Vec<Option<DataKey>> = data_keys.collect::<Result<_, _>>()?;

        // `verified` keeps the temporary blob from being freed until this function ends.
        let verified = self.store_verified(record, birth, body).await?;
        let source = Record { blobs: verified.blobs.clone(), missing: verified.missing, ..record.clone() };
        self.current_record(bucket, record).await?;
        let set = self.sets.set_with_data_of(record).ok_or(Error::NoSuchVersion)?;
        let mut rewrite = ShardRewrite::new(&set, &record.blobs);
        let mut offset = 0;
        for (blob, data_key) in record.blobs.iter().zip(&data_keys) {
            offset = self.rewrite_blob(&mut rewrite, blob, data_key.as_ref(), &source, offset).await?;
        }
        rewrite.finish(&self.current_record(bucket, record).await?).await;
        self.damage.review_damage();
        Ok(())
    }

    /// Reads the version's record again. Fails with [`Error::NoSuchVersion`] if it no longer references the same blobs.
    async fn current_record(&self, bucket: &str, record: &Record) -> Result<Record, Error> {
        let current = self.reader.read_version(bucket, record.key(), record.id()).await?.record.into_record();
        if current.blobs == record.blobs { Ok(current) } else { Err(Error::NoSuchVersion) }
    }

    /// Stores `body` as a temporary blob, which is encrypted if the version is, and checks it against `birth`.
    async fn store_verified(&self, record: &Record, birth: &Birth, body: Body) -> Result<BlobSet, Error> {
        let digests = Arc::new(Mutex::new(PartDigests::of(birth)));
        let updated = digests.clone();
        let body = body.inspect_ok(move |bytes| updated.lock().update(bytes));
        let master_key = record.blobs.iter().find_map(|blob| blob.seal.as_ref()).map(|seal| seal.master_key.clone());
        let sealing = master_key.map(|name| Sealing::ByStore(Owner::Key(record.bucket, record.key()), Some(name)));
        let expect = BodyClaims { size_bytes: Some(birth.sent_bytes()), is_replica: true, ..BodyClaims::default() };
        let set = self.sets.place(record.bucket, record.key(), expect.size_bytes).await?;
        let (stored, _) = self.encryptor.store_sealed(&set, body.boxed(), expect, sealing).await?;
        // This comes before the checks, so that garbage collection also frees rejected data soon.
        hold_temporarily(&self.system, record.bucket, &stored).await?;
        if stored.crc64nvme != birth.sent_crc64nvme() {
            return Err(Error::BadDigest("crc64nvme".into()));
        }
        let mismatch = digests.lock().mismatch;
        match mismatch {
            Some(number) => Err(Error::BadDigest(format!("the ETag of part {number}"))),
            None => Ok(stored.data),
        }
    }

    /// Rewrites one blob from the data of `source` at `offset`, and returns the offset at which the blob's data ends.
    async fn rewrite_blob(
        &self,
        rewrite: &mut ShardRewrite<'_>,
        blob: &Blob,
        data_key: Option<&DataKey>,
        source: &Record,
        mut offset: u64,
    ) -> Result<u64, Error> {
        for slice in erasure::slices(blob, 0..blob.size_bytes) {
            let stored_bytes = slice.data_bytes as u64;
            let end = offset + if data_key.is_some() { plain_bytes(stored_bytes) } else { stored_bytes };
            let read: Result<Vec<Bytes>, _> = self.reader.read_record(source, None, offset..end).try_collect().await;
            let plain =
                read.map_err(|err| Error::unavailable(format!("cannot read the received data: {err}")))?.concat();
            // Reusing the key and nonces reveals nothing, because the same plaintext yields the same ciphertext.
            let first_block = slice.stripe * u64::from(blob.stripe_bytes) / SEALED_BYTES as u64;
            let stored = match data_key {
                Some(data_key) => data_key.seal(first_block, &plain),
                None => plain,
            };
            rewrite.stripe(blob, slice.stripe, stored).await?;
            offset = end;
        }
        Ok(offset)
    }
}

/// Checks a stream against the MD5 of each part of a version. Unlike with a CRC, the sender cannot construct other data
/// that matches.
struct PartDigests {
    /// The number, remaining bytes and expected MD5 of each part that is not complete yet.
    parts: VecDeque<(u16, u64, String)>,
    md5: Md5,
    /// The number of the first part that did not match.
    mismatch: Option<u16>,
}

impl PartDigests {
    /// Starts checking the parts of a version. SSE-C parts are left out, because their MD5 is that of the plaintext.
    fn of(birth: &Birth) -> Self {
        let parts = birth.parts.iter().filter(|part| part.seal.is_none() && part.size_bytes > 0);
        let parts = parts.map(|part| (part.number, part.size_bytes, part.etag.clone())).collect();
        PartDigests { parts, md5: Md5::new(), mismatch: None }
    }

    fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty()
            && let Some((number, remaining, etag)) = self.parts.front_mut()
        {
            let (own, rest) = bytes.split_at(usize::try_from(*remaining).unwrap_or(usize::MAX).min(bytes.len()));
            self.md5.update(own);
            *remaining -= own.len() as u64;
            bytes = rest;
            if *remaining == 0 {
                if hex::encode(std::mem::replace(&mut self.md5, Md5::new()).finalize()) != *etag {
                    self.mismatch.get_or_insert(*number);
                }
                self.parts.pop_front();
            }
        }
    }
}
