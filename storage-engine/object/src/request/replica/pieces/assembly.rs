//! Joins the blobs of transfer chunks into the data of a version, without copying them.
//!
//! A chunk can be deleted at any time, for example by its sender. So one more system object, the *assembly*, references all
//! blobs before the version does. It counts only if the chunks are still there after it was written. From then on it keeps the
//! blobs, also if the process ends while the outcome of the version's commit is unknown.
use super::transfer::{Transfer, piece_key, scope};
use super::{APPLIED, delete_all, fits, has_key_hash, must_encrypt};
use crate::metadata::encryption::{Encryptor, Owner};
use crate::metadata::system::SystemObjects;
use crate::metadata::system::document::{DocumentContent, SystemDocument};
use crate::pool::KeyHash;
use crate::set::blob::BlobSet;
use crate::{Bucket, Error};
use crc_fast::CrcAlgorithm;
use std::collections::BTreeMap;
use storage_drive::entropy;
use storage_model::version::{Birth, Encryption, EncryptionMethod, Version, VersionId};

/// The lowest number in the key of an assembly. No chunk has such a number.
const ASSEMBLY_NUMBER_MIN: u32 = 1 << 31;

/// Assembles a version's data from its transfer chunks, or returns `None` if some are missing. `encryption` is how
/// this store encrypts it.
pub(crate) async fn gather_pieces(
    system: &SystemObjects,
    encryptor: &Encryptor,
    bucket: &Bucket,
    whole: &Version,
    birth: &Birth,
    encryption: Option<&Encryption>,
    transfer: &Transfer,
) -> Result<Option<BlobSet>, Error> {
    if transfer.size_bytes() != birth.sent_bytes() {
        return Err(Error::Invalid(format!(
            "the chunks of the transfer add up to {} bytes, but the object version has {} bytes",
            transfer.size_bytes(),
            birth.sent_bytes()
        )));
    }
    // A restored version can have the segments of its original. Only `copies` knows when two versions may share blobs.
    if transfer.sender.is_some() && birth.restored_from().is_some() {
        return Ok(None);
    }

    let stored = transfer.read(system, bucket.id).await?;
    let is_encrypted = must_encrypt(bucket, birth.is_sealed_by_store());
    let key_hash = KeyHash::of(&whole.key);
    let Some((segments, chunks)) = select(transfer, bucket, key_hash, is_encrypted, stored) else { return Ok(None) };
    if combined_crc(&chunks) != Some(birth.sent_crc64nvme()) {
        delete_all(system, &chunks).await?;
        return Err(Error::BadDigest("crc64nvme of the assembled chunks".into()));
    }

    // The chunks arrived before the version's master key was known, and their data keys are bound to their segments.
    let master_key = match encryption.map(|encryption| &encryption.method) {
        Some(EncryptionMethod::Named(name)) => Some(name.as_str()),
        _ => None,
    };
    if let Some(name) = master_key {
        encryptor.admit_master_key(name).await?;
    }
    let has_own_id = transfer.sender.is_none() && !whole.id.is_null();
    let owner = if has_own_id { Owner::Version(bucket.id, whole.id) } else { Owner::Key(bucket.id, &whole.key) };
    let mut data = BlobSet::default();
    for (segment, chunk) in segments.into_iter().zip(&chunks) {
        let first_new = data.blobs.len();
        data.append(&chunk.content.data);
        if master_key.is_some() || !has_own_id {
            for blob in &mut data.blobs[first_new..] {
                encryptor.seal_again(blob, master_key, Owner::Version(bucket.id, segment), owner)?;
            }
        }
    }

    let mut fields = key_hash.to_fields();
    fields.insert(APPLIED.into(), "yes".into());
    let content = DocumentContent { fields, size_bytes: birth.sent_bytes(), data, ..DocumentContent::default() };
    hold(system, bucket, transfer, &chunks, &content).await
}

/// Picks the version's chunks in order, and the segment of each. Returns `None` if one is missing.
fn select(
    transfer: &Transfer,
    bucket: &Bucket,
    key_hash: KeyHash,
    is_encrypted: bool,
    mut stored: BTreeMap<String, SystemDocument>,
) -> Option<(Vec<VersionId>, Vec<SystemDocument>)> {
    let scope = scope(bucket.id, transfer.sender.as_deref());
    let mut segments = Vec::new();
    let mut chunks = Vec::new();
    for segment in &transfer.segments {
        for number in 0..segment.count() {
            let chunk = stored.remove(&piece_key(&scope, segment.id, number))?;

            // An erasure of the version's key would not find a chunk that was sent for another key.
            let is_of_other_key = transfer.sender.is_some() && !has_key_hash(&chunk, key_hash);
            if is_of_other_key || !fits(&chunk, segment.range(number), is_encrypted) {
                return None;
            }
            segments.push(segment.id);
            chunks.push(chunk);
        }
    }
    Some((segments, chunks))
}

fn combined_crc(chunks: &[SystemDocument]) -> Option<u64> {
    let (first, rest) = chunks.split_first()?;
    Some(rest.iter().fold(first.content.crc64nvme, |before, SystemDocument { content, .. }| {
        crc_fast::checksum_combine(CrcAlgorithm::Crc64Nvme, before, content.crc64nvme, content.size_bytes)
    }))
}

/// Writes the assembly and returns its data, or `None` if a chunk was deleted or replaced before that.
async fn hold(
    system: &SystemObjects,
    bucket: &Bucket,
    transfer: &Transfer,
    chunks: &[SystemDocument],
    content: &DocumentContent,
) -> Result<Option<BlobSet>, Error> {
    // The number is random, so that concurrent attempts for one version do not replace each other's assembly.
    let number = ASSEMBLY_NUMBER_MIN | u32::from_be_bytes(entropy::secret());
    let key = piece_key(&scope(bucket.id, None), transfer.id, number);
    system.put_document(&key, content).await?;

    // The assembly is read again, because its write copies blobs that are in different erasure sets.
    let (stored, assembly) = tokio::try_join!(transfer.read(system, bucket.id), system.document(&key))?;
    let is_unchanged = |chunk: &SystemDocument| {
        stored.get(&chunk.key).is_some_and(|now| now.content.data.blobs == chunk.content.data.blobs)
    };
    if !chunks.iter().all(is_unchanged) {
        system.delete_key(&key).await?;
        return Ok(None);
    }
    Ok(assembly.map(|assembly| assembly.content.data))
}
