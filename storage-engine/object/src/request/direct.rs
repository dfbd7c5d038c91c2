//! Direct transfers: a node reads or writes the shards of a large body itself, on the order of the primary.
pub use crate::set::blob::delegate::{
    BodyDelegate, DIRECT_BYTES_MIN, ReadLease, ReadOrder, WriteOrder, WrittenBody, with_delegate,
};
pub use crate::set::blob::delegate::{DIRECT_RANGE_BYTES_MIN, note_limits, note_upload};
pub use crate::set::faults::FaultReport;

use super::read::Reader;
use crate::metadata::encryption::Encryptor;
use crate::pool::Sets;
use crate::set::blob::BodyCipher;
use crate::{Body, BodyClaims, Error, OpenedVersion};
use futures::future::BoxFuture;
use std::ops::Range;
use std::sync::Arc;
use storage_core::seal::{CustomerKey, DataKey};
use storage_model::record::EncodedRecord;

impl OpenedVersion {
    /// Returns whether the node that has forwarded the request sends this range to the client itself.
    pub async fn is_sent_directly(&self, range: Range<u64>) -> bool {
        let is_on_drives = self.cold.is_none() && self.elsewhere.is_none();
        let Some(set) = self.reader.sets.set_with_data_of(&self.record).filter(|_| is_on_drives) else { return false };
        set.blobs().delegate_read(&self.record, range, self.customer_key.as_ref()).await
    }
}

/// Executes the primary's read and write orders on this node.
pub struct DirectTransfers {
    pub(crate) sets: Arc<Sets>,
    pub(crate) encryptor: Arc<Encryptor>,
    pub(crate) reader: Arc<Reader>,
}

impl DirectTransfers {
    /// Opens the version of an order. Returns `None` if this node lacks its erasure set or one of its master keys.
    pub fn open_ordered(&self, order: &ReadOrder) -> Option<OpenedVersion> {
        let record = EncodedRecord::from_bytes(&hex::decode(&order.record).ok()?).ok()?;
        // The primary's link also carries all small objects and the replication.
        self.sets.set_with_data_of(&record)?.spare_slots(order.primary_slots.clone());
        record.blobs.iter().try_for_each(|blob| self.encryptor.data_key(&record, blob).map(drop)).ok()?;
        let customer_key = order.customer_key.map(CustomerKey::new);
        Some(OpenedVersion {
            is_latest: false,
            versioned: false,
            record,
            reader: self.reader.clone(),
            customer_key,
            elsewhere: None,
            cold: None,
        })
    }

    /// Writes the shard files of an order. `trailer` has the request's trailer. Returns `None`, without reading the body, if
    /// this node reaches too few drives.
    pub async fn store_ordered(
        &self,
        order: WriteOrder,
        trailer: BodyClaims,
        body: Body,
    ) -> Option<Result<WrittenBody, Error>> {
        let set = self.sets.view().of_blob(order.blob).ok()?.clone();
        set.admission().check_writable().ok()?;
        let cipher = match order.cipher {
            Some((key, needs_crc)) => Some(BodyCipher { key: Arc::new(DataKey::new(key.try_into().ok()?)), needs_crc }),
            None => None,
        };
        let expect =
            BodyClaims { md5: order.md5, checksums: order.checksums, size_bytes: Some(order.size_bytes), ..trailer };
        let stored = set.blobs().store_files_as(order.blob, body, expect, cipher.as_ref(), order.skips_cache).await;
        Some(stored.map(WrittenBody::from))
    }

    /// Writes the shard files of `order` from those that `source` has written for an `earlier` order of the same request. The
    /// garbage collector may take those at any time, so they are copied instead of being committed.
    ///
    /// # Errors
    /// [`Error::Full`], or else [`Error::Unavailable`].
    pub fn store_again<'a>(
        &'a self,
        order: WriteOrder,
        source: &'a Sets,
        earlier: &'a (WriteOrder, WrittenBody),
    ) -> BoxFuture<'a, Result<WrittenBody, Error>> {
        let stored = async move {
            let set = source.view().of_blob(earlier.0.blob).ok()?.clone();
            let (body, BodyClaims { md5, checksums, .. }) = set.blobs().read_written(&earlier.0, &earlier.1)?;
            let checksums = order.checksums.clone().into_iter().chain(checksums).collect();
            self.store_ordered(WriteOrder { md5, checksums, ..order }, BodyClaims::default(), body).await
        };
        Box::pin(async move {
            match stored.await {
                Some(result @ (Ok(_) | Err(Error::Full))) => result,
                _ => Err(Error::Unavailable("the primary node changed during the upload; retry the request".into())),
            }
        })
    }

    /// Removes and returns the damage that reads have met, for the primary's healer.
    pub fn take_faults(&self) -> Vec<FaultReport> {
        let faults = self.sets.in_use().into_iter().flat_map(|set| set.faults.take());
        faults.map(|(of, fault)| FaultReport { blob: of.blob, fault }).collect()
    }
}
