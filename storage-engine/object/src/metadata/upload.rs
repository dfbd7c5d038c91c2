//! The system objects that record multipart uploads and their parts.
pub(crate) mod assemble;
pub(crate) mod size;
pub(crate) mod state;

use super::system::SystemObjects;
use super::system::document::SystemDocument;
use crate::Error;
use serde::{Deserialize, Serialize};
use state::{UploadDocument, UploadState};
use std::collections::BTreeMap;
use storage_model::quorum::doubt::InDoubt;
use storage_model::record::{BucketId, Record};
use storage_model::version::{Encryption, Order, VersionId};
use uuid::Uuid;

/// How many uploads are read at once. It is small, because a completed upload lists all of its parts.
pub(crate) const PAGE_UPLOADS: usize = 32;

/// Length of an upload id. It is fixed, so that the key before it may contain any character.
pub(crate) const UPLOAD_ID_LEN: usize = 32;

/// A multipart upload that is in progress.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Upload {
    pub id: String,
    pub key: String,
    pub initiated_millis: u64,
    /// The user who started the upload, or `None` if that was not recorded.
    pub initiator: Option<String>,
    /// The access control list that the object will have.
    pub access: Option<String>,
    /// The additional checksum that is computed for every part and for the completed object, besides MD5.
    pub checksum: Option<UploadChecksum>,
    /// The encryption of all parts of the upload.
    #[serde(skip)]
    pub encryption: Option<Encryption>,
}

impl Upload {
    /// Whether the completion of the upload with the ID `upload` has created a version. Release 0.4.0 does not record this.
    pub fn has_created(upload: &str, version: VersionId) -> bool {
        Uuid::try_parse(upload).is_ok_and(|upload| upload.as_bytes()[8..] == version.as_bytes()[8..])
    }
}

/// Returns the ID of an upload's version. It begins like the `fresh` ID, with the time, and ends with 62 random bits of the
/// upload's ID. A site that has only the version can therefore recognise a repeated completion.
pub(crate) fn version_id_of(upload: &str, fresh: Uuid) -> VersionId {
    let upload = Uuid::try_parse(upload).unwrap_or(fresh);
    VersionId::from_uuid(Uuid::from_u64_pair(fresh.as_u64_pair().0, upload.as_u64_pair().1))
}

/// The additional checksum algorithm and type that a multipart upload uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadChecksum {
    /// The algorithm's name in lower case, as in [`BodyClaims::checksums`].
    pub algorithm: String,
    /// Whether the checksum covers the object's data (`FULL_OBJECT`) rather than the checksums of its parts
    /// (`COMPOSITE`).
    pub is_of_whole: bool,
}

/// A part as listed in a CompleteMultipartUpload request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PartRef {
    pub number: u16,
    pub etag: String,
    pub checksums: BTreeMap<String, String>,
}

/// Reads the system object of an upload, whatever its state.
pub(crate) async fn read_upload(
    system: &SystemObjects,
    bucket: BucketId,
    key: &str,
    upload: &str,
) -> Result<(Order, UploadDocument), Error> {
    if upload.len() != UPLOAD_ID_LEN || !upload.bytes().all(|b| b.is_ascii_hexdigit()) {
        return Err(Error::NoSuchUpload);
    }
    let document = system.document(&upload_key(bucket, key, upload)).await?.ok_or(Error::NoSuchUpload)?;
    Ok((document.order.clone(), UploadDocument::from_document(&document)?))
}

pub(crate) async fn part_documents(
    system: &SystemObjects,
    upload: &str,
) -> Result<BTreeMap<u16, SystemDocument>, Error> {
    parts_with(system, upload, InDoubt::Fail).await
}

pub(crate) async fn parts_with(
    system: &SystemObjects,
    upload: &str,
    in_doubt: InDoubt,
) -> Result<BTreeMap<u16, SystemDocument>, Error> {
    let prefix = part_prefix(upload);
    let numbered = |d: SystemDocument| {
        let number = d.key.strip_prefix(&prefix).and_then(|n| n.parse().ok());
        number
            .map(|n| (n, d))
            .ok_or_else(|| Error::Corrupt(format!("a stored part of upload {upload} has an invalid part number")))
    };
    system.documents_with(&prefix, in_doubt).await?.into_iter().map(numbered).collect()
}

/// Whether the upload is still `completing` although its object has been created.
pub(crate) async fn is_completed_unrecorded(
    system: &SystemObjects,
    bucket: BucketId,
    document: &UploadDocument,
) -> Result<bool, Error> {
    let UploadState::Completing(whole) = &document.state else { return Ok(false) };
    Ok(is_made(&system.sets.read_key(bucket, &document.upload.key).await?, &whole.order))
}

/// Whether the version with this id and order exists, or existed and was deleted or overwritten since.
pub(crate) fn is_made(records: &[Record], order: &Order) -> bool {
    records.iter().filter(|r| r.id() == order.version_id).any(|r| {
        // The deciding site may have given the version another timestamp.
        let born = r.version.birth.as_ref().is_some_and(|b| b.order >= *order || !order.version_id.is_null());
        born || (!order.version_id.is_null() && !r.version.purges.is_empty())
    })
}

pub(crate) fn upload_prefix(bucket: BucketId) -> String {
    format!("upload/{}/", bucket.0.as_simple())
}

pub(crate) fn upload_key(bucket: BucketId, key: &str, upload: &str) -> String {
    format!("{}{key}\0{upload}", upload_prefix(bucket))
}

pub(crate) fn part_prefix(upload: &str) -> String {
    format!("part/{upload}/")
}

pub(crate) fn part_key(upload: &str, number: u16) -> String {
    format!("{}{number:05}", part_prefix(upload))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_completed_version_has_its_own_time_and_the_end_of_its_uploads_id() {
        let upload = "019c12e6a3c97d0e8b5f4a61c7d2e903";
        let id = version_id_of(upload, Uuid::from_u128(0x019c_12e7_0000_7111_9222_3333_4444_5555));
        assert_eq!(hex::encode(id.as_bytes()), "019c12e7000071118b5f4a61c7d2e903");
        assert!(Upload::has_created(upload, id));
        assert!(!Upload::has_created("019c12e6a3c97d0e8b5f4a61c7d2e904", id) && !Upload::has_created("invalid", id));
    }
}
