//! Stores a body: splits it into stripes, hashes and encodes them, and spreads the shards over the drives.
//!
//! The steps form a pipeline, so memory does not grow with the body: while one stripe is encoded, the next one is received and
//! earlier ones are written. MD5 is the slowest step and runs in parallel with the encoding, both on blocking threads. A
//! cancelled write leaves nothing behind: unfinished shards are deleted, and no record refers to the blob.
//!
//! A slow or hung drive is left out as long as a write quorum remains. The record marks its shard as missing.
pub(super) mod spool;
pub(super) mod stripes;
pub(super) mod turns;

use super::digest::{self, Checksums};
use super::read::joined;
use super::{BlobSet, Blobs, INLINE_SHARD_BYTES, INLINE_WORK_BYTES, needs_files, task_error};
use crate::set::ErasureSet;
use crate::set::hedge::Replies;
use crate::set::pins::Pin;
use crate::{Body, BodyClaims, Error};
use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use fast_md5::Md5;
use futures::future::OptionFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::seal::DataKey;
use storage_core::seal::block::{PLAIN_BYTES, SEALED_BYTES, sealed_bytes};
use storage_drive as drive;
use storage_drive::entropy;
use storage_drive::interface::{Drive, RequestError, ShardStream};
use storage_model::erasure::code::Code;
use storage_model::erasure::{self, STRIPE_BYTES};
use storage_model::record::Blob;
use storage_model::wire::Fields;
use stripes::StripeReader;
use tokio::task::spawn_blocking;
use turns::UploadTurns;
use uuid::Uuid;

/// The number of encrypted blocks in a stripe.
const BLOCKS: usize = STRIPE_BYTES as usize / SEALED_BYTES;

/// Object data that has been written to the drives, but that no record references yet.
#[derive(Debug)]
pub(crate) struct StoredBody {
    /// The blobs that hold the data, and the drives that lack their shard.
    pub(crate) data: BlobSet,
    pub(crate) size_bytes: u64,
    /// The MD5 of the data in hexadecimal. Empty for a replica, which already has an ETag.
    pub(crate) etag: String,
    pub(crate) crc64nvme: u64,
    /// The checksums that the client requested, in base64, by lower-case algorithm name.
    pub(crate) checksums: BTreeMap<String, String>,
    /// The CRC-64/NVME of the ciphertext if [`BodyCipher::needs_crc`] is set, and otherwise 0.
    pub(crate) sealed_crc: u64,
}

/// The data key with which a body is encrypted while it is written. The caller wraps the key and stores it.
pub(crate) struct BodyCipher {
    pub(crate) key: Arc<DataKey>,
    /// Whether to compute a checksum of the ciphertext too.
    pub(crate) needs_crc: bool,
}

/// Where shards of up to [`INLINE_SHARD_BYTES`] are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SmallShards {
    Inline,
    Files,
}

impl Blobs<'_> {
    /// Reads a request body to its end, writes it to the drives, and verifies the length and checksums in `expect`. If
    /// `cipher` is set, the data is encrypted. Checksums and sizes always refer to the plaintext.
    ///
    /// # Errors
    /// - [`Error::Body`]: the stream failed or ended before `expect.size_bytes`.
    /// - [`Error::BadDigest`]: the body is longer than declared, or a checksum does not match.
    /// - [`Error::Unavailable`], [`Error::Full`]: fewer than a write quorum of drives stored their shard.
    ///
    /// After an error, nothing remains on the drives.
    pub(crate) async fn store_body(
        self,
        body: Body,
        expect: BodyClaims,
        cipher: Option<&BodyCipher>,
    ) -> Result<StoredBody, Error> {
        // No client waits to read a replica, so its shards bypass the page cache.
        let skips_cache = expect.is_replica || !self.set.blob_state.unread.expects_reader();
        let order = self.write_order(&expect, cipher, skips_cache);
        // An announced size counts at once, or any number of concurrent uploads would all be cached.
        if let Some(size_bytes) = expect.size_bytes
            && !skips_cache
            && (order.is_some() || needs_files(size_bytes, self.set.quorum.k))
        {
            self.set.blob_state.unread.note_write(size_bytes);
        }
        if let Some(order) = order
            && let Some(stored) = Box::pin(self.delegate_write(*order)).await
        {
            return stored;
        }
        self.store_body_as(self.blob_id_for(&expect), body, expect, cipher, skips_cache).await
    }

    /// Returns the ID for the blob of a body: the one under which its tee has announced it, or else a new one.
    pub(super) fn blob_id_for(self, expect: &BodyClaims) -> Uuid {
        expect.tee.as_ref().map_or_else(|| self.new_blob_id(), |tee| tee.blob)
    }

    /// Generates a blob ID that rises with time. New index rows are then adjacent, so older SSTables are not rewritten.
    pub(crate) fn new_blob_id(self) -> Uuid {
        self.set.id.mark_blob(entropy::id_at(self.set.clock.now_millis()))
    }

    /// Returns a blob with this set's erasure code, and no data yet.
    pub(super) fn empty_blob(self, id: Uuid) -> Blob {
        self.empty_blob_with(id, self.set.quorum.k)
    }

    /// Returns a blob with `k` data shards, parity on all other drives, and no data yet.
    pub(super) fn empty_blob_with(self, id: Uuid, k: usize) -> Blob {
        let n = self.set.quorum.n;
        let narrow = |x: usize| u8::try_from(x).expect("Code::new allows no more than 32 shards");
        let first = narrow(usize::from(id.as_bytes()[15]) % n); // spreads the data shards over the drives
        Blob {
            id,
            size_bytes: 0,
            k: narrow(k),
            m: narrow(n - k),
            first,
            stripe_bytes: STRIPE_BYTES,
            seal: None,
            unknown: Fields::default(),
        }
    }

    /// Stores a body like [`store_body`](Self::store_body), on this node and as the blob `id`.
    pub(crate) fn store_body_as(
        self,
        id: Uuid,
        body: Body,
        expect: BodyClaims,
        cipher: Option<&BodyCipher>,
        skips_cache: bool,
    ) -> impl Future<Output = Result<StoredBody, Error>> {
        self.write_blob(id, body, expect, cipher, (skips_cache, SmallShards::Inline))
    }

    /// Stores a body like [`store_body_as`](Self::store_body_as), but in shard files, however small. Only the primary can put
    /// shards into the commit log.
    pub(crate) fn store_files_as(
        self,
        id: Uuid,
        body: Body,
        expect: BodyClaims,
        cipher: Option<&BodyCipher>,
        skips_cache: bool,
    ) -> impl Future<Output = Result<StoredBody, Error>> {
        self.write_blob(id, body, expect, cipher, (skips_cache, SmallShards::Files))
    }

    /// Stores data that is deleted soon in shard files, however small. In the commit log, it would leave garbage among
    /// long-lived data, which is compacted only once half of a segment is dead.
    pub(crate) async fn store_temporary(self, body: Body, expect: BodyClaims) -> Result<StoredBody, Error> {
        self.store_files_as(self.new_blob_id(), body, expect, None, false).await
    }

    async fn write_blob(
        self,
        id: Uuid,
        body: Body,
        mut expect: BodyClaims,
        cipher: Option<&BodyCipher>,
        (skips_cache, small_shards): (bool, SmallShards),
    ) -> Result<StoredBody, Error> {
        let sums = Checksums::new(&expect)?;
        self.set.admission().check_writable()?;
        let key = cipher.map(|cipher| cipher.key.clone());
        let stripe_bytes = if key.is_some() { BLOCKS * PLAIN_BYTES } else { STRIPE_BYTES as usize };
        let size_bytes = expect.size_bytes;
        let mut reader = StripeReader::new(body, size_bytes, stripe_bytes);
        let mut turns = UploadTurns::for_current_upload();
        let mut stripe = match &mut turns {
            Some(turns) => turns.first(&mut reader).await?,
            None => reader.gather().await?,
        };
        self.set.admission().wait_for_space(stripe.len() as u64).await?;
        let mut writer =
            BlobWriter::new(self.set, id, size_bytes.unwrap_or(stripe.len() as u64), key, skips_cache).await?;
        if small_shards == SmallShards::Files && !writer.has_files() {
            writer.open_files().await?;
        }
        let sealed = cipher.is_some_and(|cipher| cipher.needs_crc);
        let sealed = sealed.then(|| crc_fast::Digest::new(CrcAlgorithm::Crc64Nvme));
        let mut hashes = Hashes { md5: (!expect.is_replica).then(Md5::new), sums, sealed };
        while !stripe.is_empty() {
            if let Some(tee) = &mut expect.tee {
                (tee.on_stripe)(&stripe);
            }
            (stripe, hashes) = match &mut turns {
                Some(turns) => turns.next(&mut reader, &mut writer, hashes, stripe).await?,
                None => tokio::try_join!(reader.gather(), writer.write_stripe(hashes, stripe))?,
            };
        }
        let md5 = hashes.md5.map(Md5::finalize);
        let (crc64nvme, checksums) = hashes.sums.finish();
        let sealed_crc = hashes.sealed.map_or(0, |crc| crc.finalize());
        if size_bytes.is_none() && !skips_cache && needs_files(reader.received, writer.code.k()) {
            self.set.blob_state.unread.note_write(reader.received);
        }
        digest::verify(expect, md5, &checksums)?;
        let data = writer.finish(reader.received).await?;
        let etag = md5.map(hex::encode).unwrap_or_default();
        Ok(StoredBody { data, size_bytes: reader.received, etag, crc64nvme, checksums, sealed_crc })
    }
}

/// The checksums so far. They move to the threads that compute them and back.
struct Hashes {
    md5: Option<Md5>,
    sums: Checksums,
    /// The checksum of the ciphertext, if other sites receive the data in encrypted form.
    sealed: Option<crc_fast::Digest>,
}

/// Where the shards are collected.
enum ShardOutput {
    /// The pieces of each stripe.
    Inline(Vec<Vec<Bytes>>),
    /// One file per shard, with its slot. A drive that failed or was left out has none, and its shard will be missing.
    Files(Vec<(usize, Box<dyn ShardStream>)>),
}

/// A blob that is being written.
struct BlobWriter<'a> {
    drives: &'a [Arc<dyn Drive>],
    write_quorum: usize,
    code: Arc<Code>,
    /// The data key that encrypts the blob, or `None` if it is stored unencrypted.
    key: Option<Arc<DataKey>>,
    blob: Blob,
    stripes: u64,
    /// A lower bound on the final size of each shard, in bytes.
    least_shard_bytes: u64,
    /// How many of the shards are written through the page cache if they are files, beginning with the data shards.
    cached: usize,
    pin: Pin,
    /// How often drives had been reopened when the blob was begun.
    resets: u64,
    output: ShardOutput,
    /// Whether some drive has refused its shard because it was full.
    is_full: bool,
}

impl<'a> BlobWriter<'a> {
    async fn new(
        set: &'a ErasureSet,
        id: Uuid,
        size_hint: u64,
        key: Option<Arc<DataKey>>,
        skips_cache: bool,
    ) -> Result<Self, Error> {
        let k = set.stager().data_shards_now();
        let code =
            if k == set.quorum.k { set.blob_state.code.clone() } else { Code::new(k, set.quorum.n - k).map(Arc::new) };
        let code = code.map_err(|e| Error::Invalid(e.to_string()))?;
        let blob = set.blobs().empty_blob_with(id, k);
        let usually_read = if set.preferred_slots().is_some() { set.quorum.n } else { k };
        let mut writer = BlobWriter {
            drives: &set.drives,
            write_quorum: set.quorum.write(),
            code,
            key,
            blob,
            stripes: 0,
            least_shard_bytes: erasure::shard_bytes(size_hint, STRIPE_BYTES, k),
            cached: if skips_cache { 0 } else { usually_read },
            pin: set.pins.keep(id),
            resets: set.misses.resets(),
            output: ShardOutput::Inline(Vec::new()),
            is_full: false,
        };
        if needs_files(size_hint, k) {
            writer.open_files().await?;
        }
        Ok(writer)
    }

    /// Hashes, erasure-codes and writes one stripe, and returns the updated checksums.
    async fn write_stripe(&mut self, mut hashes: Hashes, data: Bytes) -> Result<Hashes, Error> {
        let code = self.code.clone();
        let key = self.key.clone();
        let id = self.blob.id;
        let stripe = self.stripes;
        self.stripes += 1;
        if data.len() <= INLINE_WORK_BYTES {
            hashes.md5.iter_mut().for_each(|md5| md5.update(&data));
            hashes.sums.update(&data);
            let pieces = encode_stripe(&code, key.as_deref(), hashes.sealed.as_mut(), id, stripe, &data);
            self.write(pieces).await?;
            return Ok(hashes);
        }
        let Hashes { md5, mut sums, mut sealed } = hashes;
        let copy = data.clone();
        let hashing = OptionFuture::from(md5.map(|mut md5| {
            spawn_blocking(move || {
                md5.update(&copy);
                md5
            })
        }));
        let coding = spawn_blocking(move || {
            sums.update(&data);
            let pieces = encode_stripe(&code, key.as_deref(), sealed.as_mut(), id, stripe, &data);
            (sums, sealed, pieces)
        });
        let coded = async {
            let (sums, sealed, pieces) = coding.await.map_err(task_error)?;
            self.write(pieces).await?;
            Ok((sums, sealed))
        };
        let hashed = async { hashing.await.transpose().map_err(task_error) };
        let (md5, (sums, sealed)) = tokio::try_join!(hashed, coded)?;
        Ok(Hashes { md5, sums, sealed })
    }

    async fn write(&mut self, pieces: Vec<Bytes>) -> Result<(), Error> {
        let ShardOutput::Inline(stripes) = &mut self.output else { return self.write_files(pieces).await };
        stripes.push(pieces);
        let shard_bytes: usize = stripes.iter().map(|pieces| pieces[0].len()).sum();
        if shard_bytes > INLINE_SHARD_BYTES { self.open_files().await } else { Ok(()) }
    }

    fn has_files(&self) -> bool {
        matches!(self.output, ShardOutput::Files(_))
    }

    /// Writes out all shards that are still in memory, here or at the drives.
    async fn flush(&mut self) -> Result<(), Error> {
        if !self.has_files() {
            self.open_files().await?;
        }
        self.write_files(vec![Bytes::new(); self.drives.len()]).await
    }

    /// Switches the blob to shard files, and writes what has been collected in memory to them.
    async fn open_files(&mut self) -> Result<(), Error> {
        let drives = self.drives;
        let id = self.blob.id;
        let mut opening = Replies::new(drives, self.write_quorum);
        for (slot, drive) in drives.iter().enumerate() {
            opening.push(slot, async move { (slot, drive.create_shard(id).await) });
        }
        let mut sinks = self.successful_answers(opening.all().await);
        let avoided: Vec<usize> =
            sinks.iter().map(|(slot, _)| *slot).filter(|slot| drives[*slot].is_avoided()).collect();
        if sinks.len() - avoided.len() >= self.write_quorum {
            sinks.retain(|(slot, _)| !avoided.contains(slot));
        }
        for (slot, sink) in &mut sinks {
            if self.shard_of(*slot) >= self.cached {
                sink.skip_cache(self.least_shard_bytes);
            }
        }
        if let ShardOutput::Inline(stripes) = std::mem::replace(&mut self.output, ShardOutput::Files(sinks)) {
            for pieces in stripes {
                self.write_files(pieces).await?;
            }
        }
        self.check_files()
    }

    /// Returns which shard the drive in `slot` stores.
    fn shard_of(&self, slot: usize) -> usize {
        let n = self.drives.len();
        (0..n).find(|shard| self.blob.slot(*shard, n) == slot).expect("a new blob has a shard on every drive")
    }

    async fn write_files(&mut self, mut pieces: Vec<Bytes>) -> Result<(), Error> {
        let ShardOutput::Files(sinks) = &mut self.output else { return Ok(()) };
        let mut writing = Replies::new(self.drives, self.write_quorum);
        for (slot, mut sink) in std::mem::take(sinks) {
            let piece = std::mem::take(&mut pieces[self.shard_of(slot)]);
            writing.push(slot, async move { (slot, sink.write(piece).await.map(|()| sink)) });
        }
        self.output = ShardOutput::Files(self.successful_answers(writing.all().await));
        self.check_files()
    }

    /// Completes the shards, after which a record may reference the blob.
    async fn finish(mut self, size_bytes: u64) -> Result<BlobSet, Error> {
        let n = self.drives.len();
        if size_bytes == 0 {
            return Ok(BlobSet::default());
        }
        let (mut shards, mut missing) = (vec![Vec::new(); n], 0u32);
        self.blob.size_bytes = if self.key.is_some() { sealed_bytes(size_bytes) } else { size_bytes };
        let files_written_at = self.has_files().then_some(self.resets);
        match std::mem::replace(&mut self.output, ShardOutput::Inline(Vec::new())) {
            ShardOutput::Inline(mut stripes) => {
                for i in 0..n {
                    let shard = joined(stripes.iter_mut().map(|pieces| std::mem::take(&mut pieces[i])).collect());
                    shards[self.blob.slot(i, n)].push((self.blob.id, shard));
                }
            }
            ShardOutput::Files(sinks) => {
                let mut sealing = Replies::new(self.drives, self.write_quorum);
                for (slot, sink) in sinks {
                    sealing.push(slot, async move { (slot, sink.seal().await) });
                }
                let sealed = self.successful_answers(sealing.all().await);
                self.check_quorum(sealed.len())?;
                let lacking = (0..n).filter(|slot| !sealed.contains(&(*slot, ())));
                missing = lacking.fold(0, |bits, slot| bits | 1 << slot);
            }
        }
        Ok(BlobSet {
            shards,
            files_written_at,
            fresh: Some(Arc::new(self.pin)),
            ..BlobSet::held(vec![self.blob], missing)
        })
    }

    /// Returns the answers of the working drives, with their slots. After an error the stream continues without the drive.
    fn successful_answers<T>(&mut self, answers: Vec<(usize, Result<T, RequestError>)>) -> Vec<(usize, T)> {
        let mut working = Vec::with_capacity(answers.len());
        for (slot, answer) in answers {
            match answer {
                Ok(answer) => working.push((slot, answer)),
                // The watchdog has logged that the drive is hung, or the healer that its slot is empty.
                Err(RequestError::Unreachable { .. }) if self.drives[slot].is_avoided() => {}
                Err(RequestError::Failed(drive::Error::Offline { .. }))
                    if self.drives[slot].incarnation().is_none() => {}
                Err(err) => {
                    self.is_full |= matches!(err, RequestError::Failed(drive::Error::Full { .. }));
                    tracing::warn!(blob = %self.blob.id, "Failed to write a shard; continuing without it: {err:#}.");
                }
            }
        }
        working
    }
    fn check_files(&self) -> Result<(), Error> {
        match &self.output {
            ShardOutput::Inline(_) => Ok(()),
            ShardOutput::Files(sinks) => self.check_quorum(sinks.len()),
        }
    }
    fn check_quorum(&self, working: usize) -> Result<(), Error> {
        match working >= self.write_quorum {
            true => Ok(()),
            false if self.is_full => Err(Error::Full),
            false => Err(Error::unavailable(format!(
                "only {working} of the {} drives needed for a write quorum stored their shard",
                self.write_quorum
            ))),
        }
    }
}

/// Encodes one stripe into one piece per shard, in the on-disk layout. With a `key`, the data is encrypted first.
fn encode_stripe(
    code: &Code,
    key: Option<&DataKey>,
    sealed_crc: Option<&mut crc_fast::Digest>,
    blob: Uuid,
    stripe: u64,
    data: &[u8],
) -> Vec<Bytes> {
    let sealed = key.map(|key| key.seal(stripe * BLOCKS as u64, data));
    if let Some((crc, sealed)) = sealed_crc.zip(sealed.as_ref()) {
        crc.update(sealed);
    }
    let stored = sealed.as_deref().unwrap_or(data);
    erasure::encode(code, blob, stripe, stored).expect("a gathered stripe is not empty")
}
