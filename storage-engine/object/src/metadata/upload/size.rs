//! Measures the parts of open multipart uploads, for quotas and for the maximum size of an object.
use super::assemble::OBJECT_BYTES_MAX;
use super::state::UploadDocument;
use super::{PAGE_UPLOADS, is_completed_unrecorded, part_documents, part_key, parts_with, read_upload, upload_prefix};
use crate::Error;
use crate::metadata::system::SystemObjects;
use std::collections::BTreeMap;
use storage_model::quorum::doubt::InDoubt;
use storage_model::record::BucketId;

/// The size of a part up to which even 10,000 parts fit into an object.
const SMALL_PART_BYTES_MAX: u64 = OBJECT_BYTES_MAX / 10_000;
/// How many parts of the maximum size, 5 GiB, fit into an object.
const LARGEST_PARTS_MAX: u16 = 1_024;

/// Checks that a new part and the other parts of its upload fit into an object.
///
/// Reading all parts for each one would take quadratic time. They are therefore read only for a large part, whose transfer takes
/// far longer, and for the part after it, which may be the short last one. The completion finds any other excess.
pub(crate) async fn check_object_size(
    system: &SystemObjects,
    upload: &str,
    number: u16,
    size_bytes: u64,
) -> Result<(), Error> {
    if size_bytes <= SMALL_PART_BYTES_MAX {
        if number <= LARGEST_PARTS_MAX {
            return Ok(());
        }
        let previous = system.presumed_document(&part_key(upload, number - 1)).await?;
        if previous.is_none_or(|part| part.content.size_bytes <= SMALL_PART_BYTES_MAX) {
            return Ok(());
        }
    }

    // A part that is in doubt must not keep its own retry from being stored.
    let mut others = parts_with(system, upload, InDoubt::ListObjects).await?;
    others.remove(&number);
    let stored_bytes: u64 = others.values().map(|part| part.content.size_bytes).sum();
    if stored_bytes.saturating_add(size_bytes) > OBJECT_BYTES_MAX { Err(Error::EntityTooLarge) } else { Ok(()) }
}

/// Returns the bytes in the parts of each open upload of a bucket, by upload ID.
pub(crate) async fn open_upload_sizes(
    system: &SystemObjects,
    bucket: BucketId,
) -> Result<BTreeMap<String, u64>, Error> {
    let prefix = upload_prefix(bucket);
    let mut sizes = BTreeMap::new();
    let mut after: Option<String> = None;
    loop {
        let (documents, through) = system.documents_page(&prefix, after.as_deref(), PAGE_UPLOADS).await?;
        // An upload that cannot be decoded must not block every write to its bucket.
        let uploads = documents.iter().filter_map(|document| UploadDocument::from_document(document).ok());
        let open: Vec<UploadDocument> = uploads.filter(UploadDocument::is_in_progress).collect();
        for document in open {
            let bytes = part_bytes(system, bucket, &document).await?;
            sizes.insert(document.upload.id, bytes);
        }
        let Some(through) = through else { return Ok(sizes) };
        after = Some(through);
    }
}

/// Returns the bytes in the parts of one upload, or 0 if it has ended.
pub(crate) async fn open_upload_size(
    system: &SystemObjects,
    bucket: BucketId,
    key: &str,
    upload: &str,
) -> Result<u64, Error> {
    match read_upload(system, bucket, key, upload).await {
        Ok((_, found)) if found.is_in_progress() => part_bytes(system, bucket, &found).await,
        Ok(_) | Err(Error::NoSuchUpload) => Ok(0),
        Err(error) => Err(error),
    }
}

/// Returns the bytes in the parts of an upload in progress, or 0 if they already count as its object.
async fn part_bytes(system: &SystemObjects, bucket: BucketId, document: &UploadDocument) -> Result<u64, Error> {
    if is_completed_unrecorded(system, bucket, document).await? {
        return Ok(0);
    }
    Ok(part_documents(system, &document.upload.id).await?.values().map(|part| part.content.size_bytes).sum())
}
