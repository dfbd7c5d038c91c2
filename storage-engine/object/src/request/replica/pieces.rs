//! Receives large versions from other sites in chunks (called pieces in the code).
//!
//! Each chunk is durable on its own, so an interrupted transfer can resume. Nothing is visible until
//! [`Self::apply_pieces`] commits a record that references the chunks' blobs.
//!
//! A chunk is a system object, like a part of a multipart upload. These system objects are deleted soon after the
//! version is committed. The chunks of abandoned transfers are deleted by age.
mod layout;

pub use layout::PieceLayout;

use super::Replicas;
use super::apply::BytesSource;
use crate::metadata::encryption::{Encryptor, Owner};
use crate::metadata::leftovers::Leftover;
use crate::metadata::system::SystemObjects;
use crate::metadata::system::document::{DocumentContent, SystemDocument, is_race};
use crate::pool::KeyHash;
use crate::set::blob::{BlobSet, StoredBody};
use crate::{Applied, Body, BodyClaims, Bucket, Error};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use crc_fast::CrcAlgorithm;
use std::collections::{BTreeMap, BTreeSet};
use storage_drive::entropy;
use storage_model::record::BucketId;
use storage_model::version::{Birth, Encryption, EncryptionMethod, Version, VersionId};
use uuid::Uuid;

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
        let range =
            layout.range(number).ok_or_else(|| Error::Invalid(format!("transfer chunk {number} is out of range")))?;
        let bucket = self.buckets.bucket_of_replica(bucket).await?;
        let said = BASE64.encode(crc64nvme.to_be_bytes());
        let size_bytes = Some(range.end - range.start);
        let checksums = BTreeMap::from([("crc64nvme".to_owned(), Some(said))]);
        let expect = BodyClaims { size_bytes, checksums, is_replica: true, ..BodyClaims::default() };
        let encryption = layout_for_bucket(&bucket, layout).is_encrypted.then(Encryption::by_store);
        let sealing = self.encryptor.sealing(encryption.as_ref(), Owner::Version(bucket.id, version)).await?;
        let key_hash = layout.key_hash.unwrap_or_else(|| KeyHash::of(&version.to_string()));
        let set = self.sets.place_by_hash(key_hash).await?;
        let (stored, _) = self.encryptor.store_sealed(&set, body, expect, sealing).await?;
        let piece = DocumentContent {
            fields: key_hash.to_fields(),
            size_bytes: stored.size_bytes,
            crc64nvme: stored.crc64nvme,
            data: stored.data,
            ..DocumentContent::default()
        };
        self.system.put_document(&piece_key(bucket.id, version, number), &piece).await.map(|_| ())
    }

    /// Returns the numbers of the version's transfer chunks that are stored durably.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn pieces(&self, bucket: &str, version: VersionId, layout: PieceLayout) -> Result<Vec<u32>, Error> {
        let bucket = self.buckets.bucket_of_replica(bucket).await?;
        Ok(held_pieces(&self.system, bucket.id, version, layout_for_bucket(&bucket, layout))
            .await?
            .into_keys()
            .collect())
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
        let id = transfer_id(&version);
        let applied = self.apply_from(bucket, version, BytesSource::Pieces(layout), traceparent).await?;
        if applied != Applied::NeedsBody {
            self.leftovers.push(Leftover::Pieces(self.buckets.bucket_of_replica(bucket).await?.id, id));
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
        delete_chunks_where(&self.system, &format!("{PREFIX}{}/", bucket.id.0.as_simple()), &|pieces| {
            pieces.iter().all(is_old)
        })
        .await
    }
}

const PREFIX: &str = "piece/";

/// The ID under which the chunks of a version are stored.
fn transfer_id(version: &Version) -> VersionId {
    version.displaced_id().unwrap_or(version.id)
}

/// Returns the layout in which this bucket stores the chunks. With default encryption, no chunk reaches a drive
/// unencrypted.
fn layout_for_bucket(bucket: &Bucket, layout: PieceLayout) -> PieceLayout {
    layout.encrypted(layout.is_encrypted || bucket.encryption.is_some())
}

/// Returns the bucket and the version that a transfer chunk belongs to, from the chunk's key.
fn version_of(document: &SystemDocument) -> Option<(BucketId, &str)> {
    let (bucket, rest) = document.key.strip_prefix(PREFIX)?.split_once('/')?;
    Some((BucketId(Uuid::try_parse(bucket).ok()?), rest.split('/').next()?))
}

/// The field that is set on a version's first transfer chunk before the version is committed.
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
        let has_bucket = version_of(&pieces[0]).is_none_or(|(bucket, _)| buckets.contains(&bucket));
        !has_bucket || pieces.iter().any(|piece| is_applied(piece) && piece.order.hlc.millis() < before)
    };
    delete_chunks_where(system, PREFIX, &is_over).await.map(drop)
}

/// Deletes the transfer chunks of one key, or else those of all unfinished transfers, because a chunk has only the hash of its
/// key. Returns whether chunks are left that a version may be about to reference.
pub(crate) async fn erase_pieces(system: &SystemObjects, bucket: BucketId, key: Option<&str>) -> Result<bool, Error> {
    let prefix = format!("{PREFIX}{}/", bucket.0.as_simple());
    let is_meant = |pieces: &[SystemDocument]| match key.map(|key| KeyHash::of(key).to_fields()) {
        Some(hash) => hash.iter().all(|(name, value)| pieces[0].content.fields.get(name) == Some(value)),
        None => !pieces.iter().any(is_applied),
    };
    delete_chunks_where(system, &prefix, &is_meant).await?;
    Ok(key.is_none() && system.documents(&prefix).await?.iter().any(is_applied))
}

/// Deletes the transfer chunks of a version that was committed.
pub(crate) async fn clean_applied(system: &SystemObjects, bucket: BucketId, version: VersionId) -> Result<(), Error> {
    for piece in system.documents(&version_prefix(bucket, version)).await? {
        system.delete_document(&piece).await?;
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
    let key = piece_key(bucket, VersionId::from_uuid(entropy::id()), 0);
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

/// Deletes the transfer chunks under a key prefix, for each version for which `is_over` holds. Returns how many.
async fn delete_chunks_where(
    system: &SystemObjects,
    prefix: &str,
    is_over: &(dyn Fn(&[SystemDocument]) -> bool + Sync),
) -> Result<u64, Error> {
    let (mut after, mut forgotten, mut of_one): (Option<String>, u64, Vec<SystemDocument>) = Default::default();
    loop {
        let (documents, through) = system.documents_after(prefix, after.as_deref()).await?;
        for document in documents {
            if of_one.first().is_some_and(|first| version_of(first) != version_of(&document)) {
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
            // The transfer has continued, or is being applied.
            Err(error) if is_race(&error) => return Ok(0),
            deleted => _ = deleted?,
        }
    }
    Ok(pieces.len() as u64)
}

async fn held_pieces(
    system: &SystemObjects,
    bucket: BucketId,
    version: VersionId,
    layout: PieceLayout,
) -> Result<BTreeMap<u32, SystemDocument>, Error> {
    let prefix = version_prefix(bucket, version);
    let mut held = BTreeMap::new();
    for document in system.documents(&prefix).await? {
        let number = document.key.strip_prefix(&prefix).and_then(|n| n.parse().ok());
        let number: u32 = number.ok_or_else(|| {
            Error::Corrupt(format!("a stored transfer chunk of version {version} has an invalid number"))
        })?;
        // A chunk of another size belongs to another layout and does not count. Neither does a plaintext chunk of an
        // encrypted version.
        let bytes = layout.range(number).map(|range| range.end - range.start);
        let is_encrypted = document.content.data.blobs.iter().all(|blob| blob.seal.is_some());
        if bytes == Some(document.content.size_bytes) && is_encrypted == layout.is_encrypted {
            held.insert(number, document);
        }
    }
    Ok(held)
}

/// Assembles a version's data from its transfer chunks, or returns `None` if some are missing. `encryption` is how
/// this store encrypts it.
pub(super) async fn gather_pieces(
    system: &SystemObjects,
    encryptor: &Encryptor,
    bucket: &Bucket,
    whole: &Version,
    birth: &Birth,
    encryption: Option<&Encryption>,
    layout: PieceLayout,
) -> Result<Option<BlobSet>, Error> {
    let layout = layout_for_bucket(bucket, layout.encrypted(birth.is_sealed_by_store()));
    let bucket = bucket.id;
    let version = transfer_id(whole);
    if layout.size_bytes() != birth.sent_bytes() {
        return Err(Error::Invalid(format!(
            "the chunks of the transfer add up to {} bytes, but the object version has {} bytes",
            layout.size_bytes(),
            birth.sent_bytes()
        )));
    }
    let held = held_pieces(system, bucket, version, layout).await?;
    if held.len() < layout.count() as usize {
        return Ok(None);
    }
    let (mut data, mut crc) = (BlobSet::default(), None);
    for document in held.values() {
        let DocumentContent { crc64nvme, size_bytes, data: piece, .. } = &document.content;
        crc = Some(match crc {
            None => *crc64nvme,
            Some(before) => crc_fast::checksum_combine(CrcAlgorithm::Crc64Nvme, before, *crc64nvme, *size_bytes),
        });
        data.append(piece);
    }
    let of_transfer = Owner::Version(bucket, version);
    let owner = if whole.id.is_null() { Owner::Key(bucket, &whole.key) } else { of_transfer };
    if let Some(EncryptionMethod::Named(name)) = encryption.map(|encryption| &encryption.method) {
        // The chunks arrived before the version's master key was known.
        encryptor.admit_master_key(name).await?;
        for blob in &mut data.blobs {
            encryptor.seal_again(blob, Some(name.as_str()), of_transfer, owner)?;
        }
    } else if whole.id.is_null() {
        for blob in &mut data.blobs {
            encryptor.seal_again(blob, None, of_transfer, owner)?;
        }
    }
    if crc != Some(birth.sent_crc64nvme()) {
        for document in held.values() {
            system.swap_document(&document.key, Some(&document.order), None).await?;
        }
        return Err(Error::BadDigest("crc64nvme of the assembled chunks".into()));
    }
    // The chunks are marked before the version references their blobs. From then on, they are only deleted once it is
    // known to do so.
    let first = held.values().next().expect("a transfer has at least one chunk");
    let mut content = first.content.clone();
    content.fields.insert(APPLIED.into(), "yes".into());
    system.swap_document(&first.key, Some(&first.order), Some(&content)).await?;
    Ok(Some(data))
}

fn version_prefix(bucket: BucketId, version: VersionId) -> String {
    format!("{PREFIX}{}/{version}/", bucket.0.as_simple())
}
fn piece_key(bucket: BucketId, version: VersionId, number: u32) -> String {
    format!("{}{number:05}", version_prefix(bucket, version))
}

#[cfg(test)]
mod tests {
    use super::layout::PIECE_BYTES_MIN;
    use super::*;
    use crate::fixture::{Set, body};
    use crate::{NewObject, Objects, Versioning};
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
