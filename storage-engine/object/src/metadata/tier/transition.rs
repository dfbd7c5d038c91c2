//! Moves the data of one version to a storage tier.
//!
//! The order of the steps makes a crash safe. The `ColdCopy` system object is written first, so that cleanup can find
//! every chunk. It is marked complete after the last chunk has been verified. Only then do the drives free their
//! shards.
use super::{ColdCopy, ColdId, Tiers};
use crate::{Bucket, Error};
use bytes::Bytes;
use futures::TryStreamExt;
use storage_model::record::Record;

impl Tiers {
    /// Moves a record's data to the tier of this storage class, unless it is already in a tier.
    ///
    /// # Errors
    /// [`Error::Tier`], or an error of the drives. The version remains readable.
    pub(crate) async fn transition(&self, bucket: &Bucket, record: &Record, class: &str) -> Result<(), Error> {
        let Some(id) = ColdId::of(record) else { return Ok(()) };
        let _pin = self.sets.pins.keep_all(&record.blobs);
        let begun = self.begun_copy(id).await?;
        if begun.as_ref().is_some_and(|copy| copy.is_whole) {
            return Ok(());
        }
        self.buckets.change_bucket_once(bucket, |bucket| bucket.uses_tiers, |bucket| bucket.uses_tiers = true).await?;
        let seen = begun.as_ref().and_then(|copy| copy.seen.clone());
        let copy = self.swap_copy(ColdCopy { seen, ..ColdCopy::new(id, record, class) }).await?;
        if let Some(former) = begun.filter(|former| former.class != class && self.has(&former.class)) {
            // The rule names another tier than at the last attempt, perhaps because that one does not work.
            drop(self.delete_chunks(&former).await);
        }
        for chunk in copy.chunks() {
            let read: Vec<Bytes> =
                self.sets.read_blobs(record, chunk.bytes.clone()).try_collect().await.map_err(Error::Body)?;
            let stored = chunk.frame(&read.concat());
            drop(read);
            self.put_checked(class, &chunk.name(), stored).await?;
        }
        self.swap_copy(ColdCopy { is_whole: true, ..copy }).await?;
        self.sets.release_shards(record).await;
        Ok(())
    }
}
