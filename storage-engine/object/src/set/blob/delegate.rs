//! Lets the node that has a client's connection transfer a large body, so that its bytes do not pass through the primary.
//!
//! The primary still authorizes the request, pins the blob and commits the record. The delegate belongs to the task of one
//! request, because `s3s` lies between the listener and the operations.
use super::write::stripes::StripeReader;
use super::{BlobSet, Blobs, BodyCipher, StoredBody, needs_files};
use crate::set::faults::{Fault, FaultReport, Faults};
use crate::set::pins::Pin;
use crate::{Body, BodyClaims, Error};
use async_trait::async_trait;
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use storage_core::seal::block::{SEALED_BYTES, sealed_bytes};
use storage_core::seal::{CustomerKey, DataKey};
use storage_model::record::{Blob, EncodedRecord};
use uuid::Uuid;

/// An upload must be larger than this to be worth shard files, which cost more syncs than shards in the commit log. It is less
/// than the smallest part that S3 allows.
pub const DIRECT_BYTES_MIN: u64 = 4 << 20;
/// The smallest download that the primary delegates to the node with the client's connection.
pub const DIRECT_RANGE_BYTES_MIN: u64 = 1 << 20;

/// The node that has forwarded the current request. If it declines an order, the primary transfers the body itself.
#[async_trait]
pub trait BodyDelegate: Send + Sync + 'static {
    /// Asks the node to send the body of the response, and returns whether it will. `lease` is kept until it has.
    async fn read(&self, order: ReadOrder, lease: ReadLease) -> bool;
    /// Asks the node to store the body of the request. Returns `None` if it declines.
    async fn write(&self, order: WriteOrder) -> Option<Result<WrittenBody, Error>>;

    /// Makes the transfer obey the bandwidth limits of a user and a bucket.
    fn keep_to_limits(&self, user: Option<&str>, bucket: Option<&str>);
}

/// What a node needs to read a byte range of a version.
#[derive(Serialize, Deserialize)]
pub struct ReadOrder {
    /// The encoded record, in hexadecimal.
    pub(crate) record: String,
    pub range: Range<u64>,
    pub(crate) customer_key: Option<[u8; 32]>,
    /// The primary's slots in the record's set. Earlier releases omit them.
    #[serde(default)]
    pub(crate) primary_slots: Range<usize>,
}

/// Protects the blobs that another node is reading from garbage collection.
pub struct ReadLease {
    record: EncodedRecord,
    faults: Arc<Faults>,
    /// A bitmask of the voting drives. The others are expected to lack shards.
    voters: u64,
    _pin: Pin,
}

impl ReadLease {
    /// Ends the read, and passes the damage that it has met to the healer.
    pub fn finish(self, mut faults: Vec<FaultReport>) {
        faults.iter_mut().for_each(|report| report.fault.slots &= self.voters);
        faults.retain(|report| report.fault != Fault::default());
        self.faults.add(&self.record, faults);
    }
}

/// What a node needs to verify a request body and write its shard files.
#[derive(Clone, Serialize, Deserialize)]
pub struct WriteOrder {
    pub(crate) blob: Uuid,
    pub size_bytes: u64,
    pub(crate) md5: Option<[u8; 16]>,
    pub(crate) checksums: BTreeMap<String, Option<String>>,
    pub has_trailer: bool,
    /// The data key, and whether the ciphertext needs a checksum.
    pub(crate) cipher: Option<(Vec<u8>, bool)>,
    /// Whether the files bypass the page cache. Only the primary sees all reads, so it decides.
    #[serde(default)]
    pub(crate) skips_cache: bool,
}

/// A body whose shard files another node has written.
#[derive(Clone, Serialize, Deserialize)]
pub struct WrittenBody {
    missing: u32,
    etag: String,
    crc64nvme: u64,
    checksums: BTreeMap<String, String>,
    sealed_crc: u64,
    /// The number of data shards that the node has chosen. Earlier releases omit it, and always use that of the set.
    #[serde(default)]
    data_shards: Option<u8>,
}

impl From<StoredBody> for WrittenBody {
    fn from(StoredBody { data, etag, crc64nvme, checksums, sealed_crc, .. }: StoredBody) -> WrittenBody {
        let data_shards = data.blobs.first().map(|blob| blob.k);
        WrittenBody { missing: data.missing, etag, crc64nvme, checksums, sealed_crc, data_shards }
    }
}

tokio::task_local! {
    /// The delegate, and whether the operation stores the request's own body.
    static DELEGATE: (RefCell<Option<Arc<dyn BodyDelegate>>>, Cell<bool>);
}

/// Runs a request whose large body `delegate` can transfer.
pub fn with_delegate<F: Future>(delegate: Arc<dyn BodyDelegate>, request: F) -> impl Future<Output = F::Output> {
    DELEGATE.scope((RefCell::new(Some(delegate)), Cell::new(false)), request)
}

/// Notes that the large body which this request stores is the one that the client sends, and not the source of a copy.
pub fn note_upload() {
    _ = DELEGATE.try_with(|(_, is_upload)| is_upload.set(true));
}

/// Notes that bandwidth limits apply to this request.
pub fn note_limits(user: Option<&str>, bucket: Option<&str>) {
    if let Some(delegate) = delegate() {
        delegate.keep_to_limits(user, bucket);
    }
}

fn delegate() -> Option<Arc<dyn BodyDelegate>> {
    DELEGATE.try_with(|(delegate, _)| delegate.borrow().clone()).ok()?
}

impl Blobs<'_> {
    /// Returns whether the delegate sends this range of a record's data to the client.
    pub(crate) async fn delegate_read(
        self,
        record: &EncodedRecord,
        range: Range<u64>,
        key: Option<&CustomerKey>,
    ) -> bool {
        let Some(delegate) = delegate() else { return false };
        let size_bytes = range.end - range.start;
        // The order holds the record in hexadecimal, which can be larger than the range if there are thousands of parts.
        let saves_traffic = 2 * (record.bytes().len() as u64) < size_bytes;
        if !saves_traffic {
            return false;
        }

        let voters = self
            .set
            .drives
            .iter()
            .fold(0, |slots, drive| slots | u64::from(drive.incarnation().is_some()) << drive.slot());
        let lease = ReadLease {
            voters,
            record: record.clone(),
            faults: self.set.faults.clone(),
            _pin: self.set.pins.keep_all(&record.blobs),
        };
        record.blobs.iter().for_each(|blob| self.set.blob_state.unread.note_read(blob.id, self.set.clock.now_millis()));
        let customer_key = key.map(|key| *key.master());
        let record = hex::encode(record.bytes());
        let primary_slots = self.set.local_slots();
        delegate.read(ReadOrder { record, range, customer_key, primary_slots }, lease).await
    }

    /// Reads the plaintext of a body that was written for `order`, and returns it with the checksums that it must have.
    pub(crate) fn read_written(self, order: &WriteOrder, written: &WrittenBody) -> Option<(Body, BodyClaims)> {
        let size_bytes = if order.cipher.is_some() { sealed_bytes(order.size_bytes) } else { order.size_bytes };
        let blob = Blob { size_bytes, ..self.empty_blob_with(order.blob, written.data_shards?.into()) };
        let mut body = self.read_blob(&blob, &BlobSet::held(vec![blob.clone()], written.missing));
        if let Some((key, _)) = &order.cipher {
            body = decrypted(body, DataKey::new(key.as_slice().try_into().ok()?));
        }
        let md5 = Some(hex::decode(&written.etag).ok()?.try_into().ok()?);
        let checksums = written.checksums.iter().map(|(name, sum)| (name.clone(), Some(sum.clone()))).collect();
        Some((body, BodyClaims { md5, checksums, ..BodyClaims::default() }))
    }

    /// Returns whether the shards of a blob can be files: because they are large, or because another node has written them.
    pub(super) fn may_have_files(self, size_bytes: u64, k: usize) -> bool {
        needs_files(size_bytes, k) || (self.set.nodes.is_some() && size_bytes > DIRECT_BYTES_MIN)
    }

    /// Returns the order for the request's body, if it can be delegated.
    pub(super) fn write_order(
        self,
        expect: &BodyClaims,
        cipher: Option<&BodyCipher>,
        skips_cache: bool,
    ) -> Option<Box<WriteOrder>> {
        self.set.nodes.as_ref()?;
        let size_bytes = expect.size_bytes?;
        delegate()?;
        let gets_files = needs_files(size_bytes, self.set.quorum.k) || size_bytes > DIRECT_BYTES_MIN;
        if !gets_files {
            return None;
        }

        Some(Box::new(WriteOrder {
            blob: self.blob_id_for(expect),
            size_bytes,
            md5: expect.md5,
            checksums: expect.checksums.clone(),
            has_trailer: expect.trailer.is_some(),
            cipher: cipher.map(|cipher| (cipher.key.random().to_vec(), cipher.needs_crc)),
            skips_cache,
        }))
    }

    /// Asks the delegate to store the request's body. Returns `None` if there is no delegate, or if it declines.
    pub(super) async fn delegate_write(self, order: WriteOrder) -> Option<Result<StoredBody, Error>> {
        let delegate = DELEGATE
            .try_with(|(delegate, is_upload)| delegate.borrow().clone().filter(|_| is_upload.take()))
            .ok()??;
        self.set.admission().check_writable().ok()?;
        if let Err(error) = self.set.admission().wait_for_space(order.size_bytes).await {
            return Some(Err(error));
        }
        let size_bytes = order.size_bytes;
        let stored_bytes = if order.cipher.is_some() { sealed_bytes(size_bytes) } else { size_bytes };
        let id = order.blob;
        let fresh = Some(Arc::new(self.set.pins.keep(id)));
        let files_written_at = Some(self.set.misses.resets());
        Some(delegate.write(order).await?.map(|written| {
            let WrittenBody { missing, etag, crc64nvme, checksums, sealed_crc, data_shards } = written;
            let k = data_shards.map_or(self.set.quorum.k, usize::from);
            let blob = Blob { size_bytes: stored_bytes, ..self.empty_blob_with(id, k) };
            let data = BlobSet { fresh, files_written_at, ..BlobSet::held(vec![blob], missing) };
            StoredBody { data, size_bytes, etag, crc64nvme, checksums, sealed_crc }
        }))
    }
}

fn decrypted(sealed: Body, key: DataKey) -> Body {
    let first = (StripeReader::new(sealed, None, SEALED_BYTES), key, 0);
    let blocks = stream::try_unfold(first, |(mut reader, key, number)| async move {
        let block = reader.gather().await.map_err(io::Error::other)?;
        let mut plain = Vec::new();
        if block.is_empty() {
            return Ok(None);
        }
        key.open(number, &block, &mut plain).map_err(io::Error::other)?;
        Ok(Some((plain.into(), (reader, key, number + 1))))
    });
    blocks.boxed()
}
