//! Encodes stored data again as new blobs of a set. Encrypted data stays encrypted, so no key is needed.
use super::{BlobSet, Blobs, INLINE_SHARD_BYTES, read_error};
use crate::set::ErasureSet;
use crate::{Body, BodyClaims, Error};
use bytes::Bytes;
use futures::future::{join_all, ready};
use futures::{StreamExt, stream};
use std::sync::Arc;
use storage_drive::interface::{Drive, RequestError};
use storage_model::record::{Blob, BucketId, Record};
use storage_model::version::{Ballot, Version, VersionId};
use uuid::Uuid;

impl Blobs<'_> {
    /// Copies data from `source`, which may be this set. Every block is verified as it is read.
    pub(crate) async fn copy_blobs(self, source: &ErasureSet, data: &BlobSet) -> Result<BlobSet, Error> {
        self.copy_some_blobs(&vec![Some(source); data.blobs.len()], data).await
    }

    /// Copies each blob from its entry in `sources`. A blob without a source is in this set already, and is kept.
    pub(crate) async fn copy_some_blobs(
        self,
        sources: &[Option<&ErasureSet>],
        data: &BlobSet,
    ) -> Result<BlobSet, Error> {
        let mut copy = BlobSet { default_encryption: data.default_encryption.clone(), ..BlobSet::default() };
        copy.shards.resize(self.set.drives.len(), Vec::new());
        let mut pins = vec![Arc::new(self.set.pins.keep_all(&data.blobs))];
        let mut inline_bytes = 0;
        for (blob, source) in data.blobs.iter().zip(sources) {
            let Some(source) = source else {
                copy.missing |= self.drives_without(blob, data.missing).await;
                copy.blobs.push(blob.clone());
                continue;
            };
            let expect = BodyClaims { size_bytes: Some(blob.size_bytes), is_replica: true, ..BodyClaims::default() };
            let stored =
                self.store_body_as(self.new_blob_id(), source.blobs().read_blob(blob, data), expect, None, true);
            let mut new = stored.await.map_err(source_read_error)?.data;
            inline_bytes += new.shards.first().into_iter().flatten().map(|(_, shard)| shard.len()).sum::<usize>();
            // All inline shards of a version go into one log record.
            if inline_bytes > INLINE_SHARD_BYTES && new.files_written_at.is_none() {
                new.files_written_at = Some(self.set.misses.resets());
                new.missing |= self.write_as_files(std::mem::take(&mut new.shards)).await;
            }
            let sealed = |new: Blob| Blob { seal: blob.seal.clone(), unknown: blob.unknown.clone(), ..new };
            copy.blobs.extend(new.blobs.into_iter().map(sealed));
            copy.shards.iter_mut().zip(new.shards).for_each(|(all, more)| all.extend(more));
            copy.missing |= new.missing;
            copy.files_written_at = copy.files_written_at.or(new.files_written_at);
            pins.extend(new.fresh);
        }
        if copy.missing.count_ones() as usize > self.set.drives.len() - self.set.quorum.write() {
            return Err(Error::Unavailable(
                "too many drives failed while the data was copied; retry the request".into(),
            ));
        }
        Ok(BlobSet { fresh: Some(Arc::new(self.set.pins.keep_all(&copy.blobs))), ..copy })
    }

    /// Returns blobs of this set that describe the same data, and have no shards.
    pub(crate) fn rename_blobs(self, data: &BlobSet) -> BlobSet {
        let rename = |old: &Blob| Blob {
            size_bytes: old.size_bytes,
            seal: old.seal.clone(),
            ..self.empty_blob(self.new_blob_id())
        };
        BlobSet { blobs: data.blobs.iter().map(rename).collect(), missing: 0, ..data.clone() }
    }

    pub(super) fn read_blob(self, blob: &Blob, of: &BlobSet) -> Body {
        if let Some(bytes) = of.inline_bytes_of(blob) {
            return stream::once(ready(Ok(bytes))).boxed();
        }
        let record = Record::new(BucketId::SYSTEM, Version::blank("", VersionId::NULL), Ballot::ZERO);
        self.read_blobs(&Record { blobs: vec![blob.clone()], missing: of.missing, ..record }, 0..blob.size_bytes)
    }

    /// Returns a bitmask of the `suspected` drives that cannot show their shard of `blob`. `suspected` is a bitmask of
    /// slots, and can have bits that stem from other sets' blobs.
    async fn drives_without(self, blob: &Blob, suspected: u32) -> u32 {
        let mut missing = 0;
        for drive in &self.set.drives {
            let bit = 1 << drive.slot();
            if suspected & bit != 0 && !self.set.shard_repair().has_shard(blob, &**drive).await.unwrap_or(false) {
                missing |= bit;
            }
        }
        missing
    }

    /// Writes each drive's shards as files, and returns a bitmask of the drives that failed.
    async fn write_as_files(self, shards: Vec<Vec<(Uuid, Bytes)>>) -> u32 {
        let writes: Vec<_> =
            self.set.drives.iter().zip(shards).map(|(drive, own)| write_files(&**drive, own)).collect();
        join_all(writes).await.iter().enumerate().fold(0, |bits, (slot, done)| bits | u32::from(done.is_err()) << slot)
    }
}

async fn write_files(drive: &dyn Drive, shards: Vec<(Uuid, Bytes)>) -> Result<(), RequestError> {
    for (blob, shard) in shards {
        let mut file = drive.create_shard(blob).await?;
        file.write(shard).await?;
        file.seal().await?;
    }
    Ok(())
}

/// Returns why the source could not be read, instead of blaming a request body.
fn source_read_error(error: Error) -> Error {
    match error {
        Error::Body(error) => read_error(error),
        error => error,
    }
}
