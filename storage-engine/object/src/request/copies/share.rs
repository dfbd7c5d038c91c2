//! Lets a new version use the blobs of another version of its key. A drive frees a blob once no version references it.
use super::{Copies, REFERENCED_BYTES_MIN};
use crate::metadata::encryption::{Owner, Sealing};
use crate::request::replica::apply::applicable_default;
use crate::set::blob::BlobSet;
use crate::set::pins::Pin;
use crate::{Bucket, OpenedVersion};
use futures::future::join_all;
use storage_model::version::{Birth, Version};

impl Copies {
    /// Returns the blobs of `source` for a version with the birth of `new`, and a pin to hold until that is committed. Returns
    /// `None` if the data must be copied.
    ///
    /// `source` must have the same key and bucket name, so that erasing a key finds every reference. The new version must not
    /// be a null version, because a tier tells those apart only by their blobs.
    pub(super) async fn share(&self, bucket: &Bucket, source: &OpenedVersion, new: &Version) -> Option<(BlobSet, Pin)> {
        let (record, birth) = (&source.record, new.birth.as_ref()?);
        let content = |birth: &Birth| (birth.kind, birth.sent_bytes(), birth.sent_crc64nvme());
        let default = applicable_default(birth, bucket.default_encryption().or(record.encryption().cloned()));
        let is_same = content(birth) == content(record.version.birth.as_ref()?)
            && default.as_ref().or(birth.encryption.as_ref()) == record.encryption();
        // Object Lock keeps the blobs of a deleted version without a reference, in case a late hold cancels the delete.
        if !is_same || bucket.lock.is_some() || birth.size_bytes < REFERENCED_BYTES_MIN {
            return None;
        }
        // If the source still has the blobs once they are pinned, garbage collection has not chosen them.
        let pin = source.pin_data()?;
        let id = record.version.displaced_id().unwrap_or(record.id());
        let now = self.reader.open_recoverable(&bucket.name, record.key(), id).await.ok()?;
        if now.cold.is_some() || now.record.blobs != record.blobs {
            return None;
        }
        let set = self.reader.sets.set_with_data_of(record)?;
        let (encryptor, owner) = (&self.replicas.encryptor, Owner::Key(bucket.id, record.key()));
        let master_key = match encryptor.sealing(record.encryption(), owner).await.ok()? {
            Some(Sealing::ByStore(_, name)) => name,
            _ => None,
        };
        let mut blobs = record.blobs.clone();
        for blob in &mut blobs {
            // With a shard on every drive, any write quorum of records is also a write quorum of shards.
            let asked = Vec::from_iter(set.drives.iter().map(|drive| set.shard_repair().has_shard(blob, &**drive)));
            if !join_all(asked).await.iter().all(|has| matches!(has, Ok(true))) {
                return None;
            }
            let former = Owner::of(record, blob.seal.as_ref().is_some_and(|seal| seal.is_of_version));
            encryptor.seal_again(blob, master_key.as_deref(), former, owner).ok()?;
        }
        Some((BlobSet { default_encryption: default.map(Box::new), ..BlobSet::held(blobs, 0) }, pin))
    }
}
