//! Receives large versions from other sites in chunks (called pieces in the code).
//!
//! Each chunk is durable on its own, so an interrupted transfer can resume. Nothing is visible until
//! [`Self::apply_pieces`] commits a record that references the chunks' blobs.
//!
//! A chunk is a system object, like a part of a multipart upload. These system objects are deleted soon after the
//! version is committed. The chunks of abandoned transfers are deleted by age.
//!
//! A transfer is a list of segments. A plain transfer has one, and an upload whose chunks were sent early has one for each part
//! (see [`storage_protocol::early`]).
mod assembly;
mod layout;
mod space;
mod transfer;

pub(super) use assembly::gather_pieces;
pub use layout::PieceLayout;
pub(crate) use space::EarlySpace;
pub(crate) use transfer::Transfer;

use super::Replicas;
use super::apply::BytesSource;
use crate::metadata::encryption::Owner;
use crate::metadata::system::SystemObjects;
use crate::metadata::system::document::{DocumentContent, SystemDocument, is_race};
use crate::pool::KeyHash;
use crate::set::blob::StoredBody;
use crate::{Applied, Body, BodyClaims, Bucket, Error};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use storage_drive::entropy;
use storage_model::record::BucketId;
use storage_model::version::{Encryption, Version, VersionId};
use storage_protocol::early::{Assembly, Held, HeldQuery, SegmentPiece};
use transfer::{PREFIX, has_sender, parse_key, piece_key, read_under, scope, segment_of, segment_prefix};

/// How many chunks are deleted concurrently.
const DELETES_AT_ONCE: usize = 64;

/// A chunk that is about to be stored.
struct NewChunk<'a> {
    /// The sender of the segment, or `None` for a plain transfer.
    sender: Option<&'a str>,
    segment: VersionId,
    layout: PieceLayout,
    number: u32,
    crc64nvme: u64,
    is_early: bool,
}

impl Replicas {
    /// Durably stores one chunk of a large version. It is idempotent. `crc64nvme` is the checksum of the chunk's data.
    /// For a null version, pass its [`Version::displaced_id`], because all keys share the ID `null`.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the chunk number is out of range. After [`Error::BadDigest`] or [`Error::Body`], nothing
    /// was written.
    pub async fn put_piece(
        &self,
        bucket: &str,
        version: VersionId,
        layout: PieceLayout,
        number: u32,
        crc64nvme: u64,
        body: Body,
    ) -> Result<(), Error> {
        let chunk = NewChunk { sender: None, segment: version, layout, number, crc64nvme, is_early: false };
        self.store_chunk(bucket, chunk, body).await
    }

    /// Durably stores one chunk of a sender's segment, like [`Self::put_piece`].
    ///
    /// # Errors
    /// Those of [`Self::put_piece`], and [`Error::Full`] for an early chunk that would take too much of the free space or exceed
    /// the bucket's quota.
    pub async fn put_segment_piece(&self, piece: SegmentPiece, body: Body) -> Result<(), Error> {
        let SegmentPiece { bucket, sender, segment, is_encrypted, key_hash, number, crc64nvme, is_early } = piece;
        let (Some(layout), Some(key_hash)) = (PieceLayout::of_segment(&segment), key_hash) else {
            return Err(Error::Invalid(format!("segment {} has an invalid size, or no object key", segment.id)));
        };

        let layout = layout.encrypted(is_encrypted).with_key_hash(Some(KeyHash(key_hash)));
        let chunk = NewChunk { sender: Some(&sender), segment: segment.id, layout, number, crc64nvme, is_early };
        self.store_chunk(&bucket, chunk, body).await
    }

    async fn store_chunk(&self, bucket: &str, chunk: NewChunk<'_>, body: Body) -> Result<(), Error> {
        let NewChunk { sender, segment, layout, number, crc64nvme, is_early } = chunk;
        let range =
            layout.range(number).ok_or_else(|| Error::Invalid(format!("transfer chunk {number} is out of range")))?;
        let size_bytes = range.end - range.start;
        let bucket = self.buckets.bucket_of_replica(bucket).await?;
        let encryption = must_encrypt(&bucket, layout.is_encrypted).then(Encryption::by_store);
        let sealing = self.encryptor.sealing(encryption.as_ref(), Owner::Version(bucket.id, segment)).await?;

        let key_hash = layout.key_hash.unwrap_or_else(|| KeyHash::of(&segment.to_string()));
        let set = self.sets.place_by_hash(key_hash).await?;
        let _reservation = if is_early {
            let free_bytes = set.capacity().recent().free_bytes;
            Some(Box::pin(self.early_space.reserve(&self.system, &bucket, size_bytes, free_bytes)).await?)
        } else {
            None
        };

        let checksums = BTreeMap::from([("crc64nvme".to_owned(), Some(BASE64.encode(crc64nvme.to_be_bytes())))]);
        let expect = BodyClaims { size_bytes: Some(size_bytes), checksums, is_replica: true, ..BodyClaims::default() };
        let (stored, _) = self.encryptor.store_sealed(&set, body, expect, sealing).await?;
        let piece = DocumentContent {
            fields: key_hash.to_fields(),
            size_bytes: stored.size_bytes,
            crc64nvme: stored.crc64nvme,
            data: stored.data,
            ..DocumentContent::default()
        };
        self.system.put_document(&piece_key(&scope(bucket.id, sender), segment, number), &piece).await.map(drop)
    }

    /// Returns the numbers of the version's transfer chunks that are stored durably.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn pieces(&self, bucket: &str, version: VersionId, layout: PieceLayout) -> Result<Vec<u32>, Error> {
        let bucket = self.buckets.bucket_of_replica(bucket).await?;
        let scope = scope(bucket.id, None);
        let is_encrypted = must_encrypt(&bucket, layout.is_encrypted);
        let usable_number = |chunk: &SystemDocument| {
            let (_, number) = parse_key(&scope, &chunk.key)?;
            fits(chunk, layout.range(number), is_encrypted).then_some(number)
        };
        Ok(self.system.documents(&segment_prefix(&scope, version)).await?.iter().filter_map(usable_number).collect())
    }

    /// Lists the chunks of a sender's segments that are stored durably. With [`HeldQuery::retain`], the sender's other segments
    /// are deleted.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn held_segments(&self, query: HeldQuery) -> Result<Held, Error> {
        let bucket = self.buckets.bucket_of_replica(&query.bucket).await?;
        let scope = scope(bucket.id, Some(&query.sender));
        let retained = query.retain.map(BTreeSet::from_iter);

        let mut held = BTreeMap::<VersionId, Vec<u32>>::new();
        let mut after = None;
        loop {
            let (chunks, through) = self.system.documents_after(&scope, after.as_deref()).await?;
            let mut unwanted = Vec::new();
            for chunk in chunks {
                let Some((segment, number)) = parse_key(&scope, &chunk.key) else { continue };
                if retained.as_ref().is_none_or(|retained| retained.contains(&segment)) {
                    held.entry(segment).or_default().push(number);
                } else {
                    unwanted.push(chunk);
                }
            }
            if !unwanted.is_empty() {
                delete_all(&self.system, &unwanted).await?;
                self.early_space.note_deletion();
            }

            let Some(through) = through else { return Ok(held.into_iter().collect()) };
            after = Some(through);
        }
    }

    /// Merges a replica from another site into this store, taking its data from the transfer chunks that
    /// [`Self::put_piece`] stored. In all other respects it behaves like [`Self::apply`].
    ///
    /// Returns [`Applied::NeedsBody`] if chunks are missing. [`Self::pieces`] lists those that are stored.
    ///
    /// # Errors
    /// [`Error::BadDigest`] if the assembled chunks do not match the version. They are then deleted.
    pub async fn apply_pieces(
        &self,
        bucket: &str,
        version: Version,
        layout: PieceLayout,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        let transfer = Transfer::plain(&version, layout);
        self.apply_transfer(bucket, version, transfer, traceparent).await
    }

    /// Merges a replica into this store like [`Self::apply_pieces`], taking its data from the chunks that
    /// [`Self::put_segment_piece`] stored for the same sender and object key.
    ///
    /// # Errors
    /// Those of [`Self::apply_pieces`], and [`Error::Invalid`] if the version cannot consist of these segments.
    pub async fn apply_segments(&self, assembly: Assembly) -> Result<Applied, Error> {
        let Assembly { bucket, sender, version, segments, traceparent } = assembly;
        let transfer = Transfer::of_segments(&version, &sender, segments)?;
        self.apply_transfer(&bucket, *version, transfer, traceparent).await
    }

    async fn apply_transfer(
        &self,
        bucket: &str,
        version: Version,
        transfer: Transfer,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        let leftover = transfer.leftover(self.buckets.bucket_of_replica(bucket).await?.id);
        let _assembling = self.assemblies.read().await;
        let applied = self.apply_from(bucket, version, BytesSource::Pieces(Box::new(transfer)), traceparent).await?;
        if applied != Applied::NeedsBody {
            self.leftovers.push(leftover);
        }
        Ok(applied)
    }

    /// Deletes the chunks of unfinished transfers whose newest chunk was written before `before_millis`, and returns
    /// how many.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn forget_pieces(&self, bucket: &str, before_millis: u64) -> Result<u64, Error> {
        let bucket = self.buckets.bucket_of_replica(bucket).await?;
        let is_old = |d: &SystemDocument| d.order.hlc.millis() < before_millis && !is_applied(d);
        delete_chunks_where(&self.system, &scope(bucket.id, None), &|pieces| pieces.iter().all(is_old)).await
    }
}

/// Whether a bucket encrypts the chunks of a version. With default encryption, no chunk reaches a drive unencrypted.
fn must_encrypt(bucket: &Bucket, is_version_encrypted: bool) -> bool {
    is_version_encrypted || bucket.encryption.is_some()
}

/// Whether a chunk can supply `range`. One of another size belongs to another layout, and a plaintext chunk is of no use to an
/// encrypted version.
fn fits(chunk: &SystemDocument, range: Option<Range<u64>>, is_encrypted: bool) -> bool {
    let has_size = range.is_some_and(|range| range.end - range.start == chunk.content.size_bytes);
    has_size && chunk.content.data.blobs.iter().all(|blob| blob.seal.is_some()) == is_encrypted
}

fn has_key_hash(chunk: &SystemDocument, hash: KeyHash) -> bool {
    hash.to_fields().iter().all(|(name, value)| chunk.content.fields.get(name) == Some(value))
}

/// The field of a system object whose blobs a version references, or is about to.
const APPLIED: &str = "applied";
/// How long applying a version may take.
const APPLY_MILLIS_MAX: u64 = 10 * 60_000;

fn is_applied(document: &SystemDocument) -> bool {
    document.content.fields.contains_key(APPLIED)
}

/// Deletes the transfer chunks of versions that were committed, and of buckets that are not in `buckets`.
pub(crate) async fn clean_pieces(system: &SystemObjects, buckets: &BTreeSet<BucketId>) -> Result<(), Error> {
    let before = system.sets.clock.now_millis().saturating_sub(APPLY_MILLIS_MAX);
    let is_over = |pieces: &[SystemDocument]| {
        let has_bucket = segment_of(&pieces[0]).is_none_or(|(bucket, _)| buckets.contains(&bucket));
        // An attempt that failed long ago says nothing about a later one, whose commit may still be running.
        let last_attempt = pieces.iter().filter(|piece| is_applied(piece)).map(|piece| piece.order.hlc.millis()).max();
        !has_bucket || last_attempt.is_some_and(|millis| millis < before)
    };
    delete_chunks_where(system, PREFIX, &is_over).await.map(drop)
}

/// Deletes the transfer chunks of one key, or else those of all unfinished transfers, because a chunk has only the hash of its
/// key. Returns whether chunks are left that a version may be about to reference.
pub(crate) async fn erase_pieces(system: &SystemObjects, bucket: BucketId, key: Option<&str>) -> Result<bool, Error> {
    let prefix = scope(bucket, None);
    let is_meant = |pieces: &[SystemDocument]| match key.map(KeyHash::of) {
        Some(hash) => pieces.iter().any(|piece| has_key_hash(piece, hash)),
        None => !pieces.iter().any(is_applied),
    };
    delete_chunks_where(system, &prefix, &is_meant).await?;
    Ok(key.is_none() && system.documents(&prefix).await?.iter().any(is_applied))
}

/// Returns the bytes of the early chunks in a bucket, for each key that a peer's client is uploading.
pub(crate) async fn early_upload_sizes(system: &SystemObjects, bucket: BucketId) -> Result<Vec<u64>, Error> {
    let prefix = scope(bucket, None);
    let mut sizes = BTreeMap::<_, u64>::new();
    let mut after = None;
    loop {
        let (chunks, through) = system.documents_after(&prefix, after.as_deref()).await?;
        for chunk in chunks {
            // The only field of such a chunk is the hash of its key.
            if segment_of(&chunk).is_some_and(|(_, name)| has_sender(name)) {
                *sizes.entry(chunk.content.fields).or_default() += chunk.content.size_bytes;
            }
        }

        let Some(through) = through else { return Ok(sizes.into_values().collect()) };
        after = Some(through);
    }
}

/// Deletes the transfer chunks of a version that was committed.
pub(crate) async fn clean_applied(system: &SystemObjects, bucket: BucketId, version: VersionId) -> Result<(), Error> {
    clean_segments(system, &BTreeSet::from([segment_prefix(&scope(bucket, None), version)])).await
}

/// Deletes the chunks of the segments with these key prefixes.
pub(crate) async fn clean_segments(system: &SystemObjects, prefixes: &BTreeSet<String>) -> Result<(), Error> {
    delete_all(system, &read_under(system, prefixes).await?).await
}

/// Deletes those of the chunks that have not changed since they were read.
async fn delete_all(system: &SystemObjects, chunks: &[SystemDocument]) -> Result<(), Error> {
    for some in chunks.chunks(DELETES_AT_ONCE) {
        let deletes = Vec::from_iter(some.iter().map(|chunk| system.delete_document(chunk)));
        join_all(deletes).await.into_iter().collect::<Result<(), Error>>()?;
    }
    Ok(())
}

/// Makes new data readable for as long as `stored` pins it, after which garbage collection frees it.
///
/// Drives only serve blobs that a record has referenced, so this writes a transfer chunk and deletes it again. The chunk is
/// marked as applied, so that [`clean_pieces`] deletes it if the process ends in between.
pub(super) async fn hold_temporarily(
    system: &SystemObjects,
    bucket: BucketId,
    stored: &StoredBody,
) -> Result<(), Error> {
    let key = piece_key(&scope(bucket, None), VersionId::from_uuid(entropy::id()), 0);
    let content = DocumentContent {
        fields: BTreeMap::from([(APPLIED.into(), "yes".into())]),
        size_bytes: stored.size_bytes,
        crc64nvme: stored.crc64nvme,
        data: stored.data.clone(),
        ..DocumentContent::default()
    };
    let order = system.put_document(&key, &content).await?;
    system.delete_document(&SystemDocument { key, order, content }).await
}

/// Deletes the transfer chunks under a key prefix, for each segment for which `is_over` holds. Returns how many.
async fn delete_chunks_where(
    system: &SystemObjects,
    prefix: &str,
    is_over: &(dyn Fn(&[SystemDocument]) -> bool + Sync),
) -> Result<u64, Error> {
    let (mut after, mut forgotten, mut of_one): (Option<String>, u64, Vec<SystemDocument>) = Default::default();
    loop {
        let (documents, through) = system.documents_after(prefix, after.as_deref()).await?;
        for document in documents {
            if of_one.first().is_some_and(|first| segment_of(first) != segment_of(&document)) {
                forgotten += delete_chunks_if_over(system, std::mem::take(&mut of_one), is_over).await?;
            }
            of_one.push(document);
        }
        let Some(through) = through else { break };
        after = Some(through);
    }
    Ok(forgotten + delete_chunks_if_over(system, of_one, is_over).await?)
}

async fn delete_chunks_if_over(
    system: &SystemObjects,
    pieces: Vec<SystemDocument>,
    is_over: &(dyn Fn(&[SystemDocument]) -> bool + Sync),
) -> Result<u64, Error> {
    if pieces.is_empty() || !is_over(&pieces) {
        return Ok(0);
    }
    for piece in &pieces {
        match system.swap_document(&piece.key, Some(&piece.order), None).await {
            // The transfer has continued.
            Err(error) if is_race(&error) => return Ok(0),
            deleted => _ = deleted?,
        }
    }
    Ok(pieces.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::layout::PIECE_BYTES_MIN;
    use super::*;
    use crate::fixture::{Set, body};
    use crate::{NewObject, Objects, Versioning};
    use crc_fast::CrcAlgorithm;
    use futures::TryStreamExt;
    use std::assert_matches;
    use storage_core::clock::{Clock, SystemClock};

    const PIECE: u64 = PIECE_BYTES_MIN;

    fn bytes(size: usize) -> Vec<u8> {
        (0..size).map(|at| (at / 251 + at) as u8).collect()
    }
    fn crc(bytes: &[u8]) -> u64 {
        crc_fast::checksum(CrcAlgorithm::Crc64Nvme, bytes)
    }

    async fn world() -> (Objects, Objects, Version, Vec<u8>, PieceLayout) {
        let (here, there) = (Set::new().start(), Set::new().start());
        for store in [&here, &there] {
            store.buckets.create_bucket("logs", Versioning::Enabled).await.unwrap();
        }
        let whole = bytes(2 * PIECE as usize + 700_000);
        let written = here.operations.put("logs", "key", NewObject::default(), body(whole.clone())).await.unwrap();
        let layout = PieceLayout::new(whole.len() as u64, PIECE).unwrap();
        (here, there, written.version, whole, layout)
    }

    async fn put(
        there: &Objects,
        version: &Version,
        whole: &[u8],
        layout: PieceLayout,
        number: u32,
    ) -> Result<(), Error> {
        let range = layout.range(number).unwrap();
        let piece = whole[range.start as usize..range.end as usize].to_vec();
        there.replicas.put_piece("logs", version.id, layout, number, crc(&piece), body(piece)).await
    }

    #[tokio::test]
    async fn pieces_in_any_order_make_the_version_and_nothing_shows_before() {
        let (_here, there, version, whole, layout) = world().await;
        let apply = || there.replicas.apply_pieces("logs", version.clone(), layout, None);
        assert_eq!(apply().await.unwrap(), Applied::NeedsBody);
        for number in [2, 0] {
            put(&there, &version, &whole, layout, number).await.unwrap();
        }
        assert_eq!(there.replicas.pieces("logs", version.id, layout).await.unwrap(), [0, 2]);
        assert_eq!(apply().await.unwrap(), Applied::NeedsBody);
        assert!(there.reader.versions("logs", "key").await.unwrap().is_empty());
        put(&there, &version, &whole, layout, 1).await.unwrap();
        assert_eq!(apply().await.unwrap(), Applied::Applied);
        assert_eq!(apply().await.unwrap(), Applied::AlreadyPresent);
        let opened = there.reader.read_version("logs", "key", version.id).await.unwrap();
        assert_eq!(*opened.version(), version, "ETag, parts and order are those of the origin");
        let read: Vec<_> = opened.read(0..whole.len() as u64).try_collect().await.unwrap();
        assert!(read.concat() == whole);
        let far = SystemClock.now_millis() + 1_000_000;
        assert_eq!(there.replicas.forget_pieces("logs", far).await.unwrap(), 0, "an applied version keeps its pieces");
    }

    #[tokio::test]
    async fn a_piece_with_other_bytes_is_refused_and_a_false_whole_is_forgotten() {
        let (_here, there, mut version, whole, layout) = world().await;
        let lie = there
            .replicas
            .put_piece("logs", version.id, layout, 2, 7, body(whole[2 * PIECE as usize..].to_vec()))
            .await;
        assert_matches!(lie, Err(Error::BadDigest(_)));
        assert!(put(&there, &version, &whole, layout, 0).await.is_ok());
        assert_matches!(
            there.replicas.put_piece("logs", version.id, layout, 3, 0, body("")).await,
            Err(Error::Invalid(_))
        );
        for number in [1, 2] {
            put(&there, &version, &whole, layout, number).await.unwrap();
        }
        version.birth.as_mut().unwrap().crc64nvme ^= 1;
        let lie = there.replicas.apply_pieces("logs", version.clone(), layout, None).await;
        assert_matches!(lie, Err(Error::BadDigest(_)));
        assert!(there.replicas.pieces("logs", version.id, layout).await.unwrap().is_empty());
        assert!(there.reader.versions("logs", "key").await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn pieces_of_a_version_that_never_came_are_forgotten_by_age() {
        let (_here, there, version, whole, layout) = world().await;
        put(&there, &version, &whole, layout, 0).await.unwrap();
        assert_eq!(there.replicas.forget_pieces("logs", 1).await.unwrap(), 0, "it is young");
        let far = SystemClock.now_millis() + 1_000_000;
        assert_eq!(there.replicas.forget_pieces("logs", far).await.unwrap(), 1);
        assert!(there.replicas.pieces("logs", version.id, layout).await.unwrap().is_empty());
    }

    #[test]
    fn a_cut_covers_every_byte_once() {
        for (size, piece) in [(1, PIECE), (PIECE, PIECE), (PIECE + 1, PIECE), (50 << 30, 8 << 20)] {
            let layout = PieceLayout::new(size, piece).unwrap();
            let mut end = 0;
            for number in 0..layout.count() {
                let range = layout.range(number).unwrap();
                assert_eq!(range.start, end);
                end = range.end;
            }
            assert_eq!(end, size);
            assert_eq!(layout.range(layout.count()), None);
        }
        assert_eq!(PieceLayout::new(5 << 40, 8 << 20), None);
        assert!(PieceLayout::about(5 << 40, 8 << 20).is_some());
        assert_eq!(PieceLayout::new(10, 0), None);
        assert_eq!(PieceLayout::new(0, PIECE), None);
    }
}
