//! The JSON messages about an upload at another site. Replicators read only what they need to route and authorize them.
use super::page::UploadQuery;
use hyper::StatusCode;
use s3s::{S3Error, S3ErrorCode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_drive::entropy;
use storage_object::{Conditions, PartRef, Upload, UploadedPart};

/// The operation of the private API with which a replicator delivers another site's request.
pub const OPERATION: &str = "RemoteUpload";
/// The replicator's route that takes a [`Request`], and returns the ID of the site that answered and its [`Reply`], or null if
/// no site has the upload.
pub const PATH: &str = "/remote-upload";
/// The replicator's route that takes the [`Request`] of a listing, and returns the [`Reply`] of each site that may have uploads.
pub const LIST_PATH: &str = "/remote-upload/list";

/// Checksums in base64, by lower-case algorithm name.
pub(super) type Checksums = BTreeMap<String, String>;

/// One step of a call. It has no `Debug`, because it can hold an SSE-C key.
#[derive(Clone, Serialize, Deserialize)]
pub struct Request {
    /// The ID of the upload's site, or `None` to search for it.
    pub site: Option<String>,
    pub bucket: String,
    /// The upload's key, or the prefix of a listing.
    pub key: String,
    /// The upload's ID, which is empty for a listing.
    pub upload: String,
    pub(super) step: Step,
}

impl Request {
    /// Whether this is a chunk of a part. It may be repeated, and giving up on it would waste the rest of its part.
    pub fn is_chunk(&self) -> bool {
        matches!(self.step, Step::Chunk { .. })
    }

    /// Whether this asks for a page of uploads.
    pub fn is_listing(&self) -> bool {
        matches!(self.step, Step::List { .. })
    }

    /// Returns the scope of a listing, or `None` for any other request.
    pub fn scope_mut(&mut self) -> Option<&mut ListScope> {
        match &mut self.step {
            Step::List { scope, .. } => Some(scope),
            _ => None,
        }
    }
}

/// The uploads that one site may list for another. The replicators fill it in.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct ListScope {
    /// The key prefixes whose uploads the answering site shares with the calling one.
    pub prefixes: Vec<String>,
    /// The uploads that began up to this time, in Unix milliseconds, were given up in a forced failover.
    pub lost_until_millis: Option<u64>,
}

impl ListScope {
    pub(super) fn has(&self, upload: &Upload) -> bool {
        self.prefixes.iter().any(|prefix| upload.key.starts_with(prefix))
            && self.lost_until_millis.is_none_or(|until| began_after(&upload.id, until))
    }
}

/// Whether the upload with this ID began after a time in Unix milliseconds.
pub fn began_after(upload: &str, millis: u64) -> bool {
    uuid::Uuid::try_parse(upload).ok().and_then(entropy::millis_of).is_some_and(|began| began > millis)
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Step {
    Find,
    List { query: UploadQuery, scope: ListScope },
    BeginPart { transfer: u64, part: PartHead },
    Chunk { transfer: u64, chunk: Chunk },
    CancelPart { transfer: u64 },
    ListParts,
    Complete { parts: Vec<PartRef>, checksums: Checksums, conditions: Conditions },
    Abort,
}

/// The values that the client has declared for a part, which the upload's site verifies.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PartHead {
    pub number: u16,
    pub size_bytes: Option<u64>,
    pub md5: Option<[u8; 16]>,
    pub checksums: BTreeMap<String, Option<String>>,
    pub has_trailer: bool,
    pub customer_key: Option<[u8; 32]>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Chunk {
    /// The position among the chunks of the part, counted from 0.
    pub sequence: u32,
    /// The data in base64.
    pub data: String,
    /// The checksums of the request's trailer. Only the last chunk has this, and only if the client's body ended properly.
    pub end: Option<Checksums>,
}

/// The answer to a [`Request`].
#[derive(Serialize, Deserialize)]
pub struct Reply(pub(super) Outcome);

impl Reply {
    /// Stands for the reply of a site that could not be asked.
    pub fn missing(why: impl std::fmt::Display) -> Reply {
        Reply(unlisted(why).into())
    }

    /// Whether a search has found the upload at this site, or `None` if the site could not tell.
    pub fn is_found(&self) -> Option<bool> {
        match self.0 {
            Outcome::Found { .. } => Some(true),
            Outcome::Absent => Some(false),
            _ => None,
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Outcome {
    /// The site does not have the upload.
    Absent,
    /// `options` are those of CreateMultipartUpload, which policies can test.
    Found { options: Option<BTreeMap<String, String>> },
    /// The step succeeded, and has no result.
    Done,
    /// `is_encrypted` covers SSE-S3 and SSE-KMS, and `master_key` names the key of the latter.
    Part { part: UploadedPart, is_encrypted: bool, master_key: Option<String> },
    /// The upload and the parts that it has so far.
    Parts { upload: Upload, parts: Vec<UploadedPart> },
    /// One upload for each row of the site's own page.
    Listed { uploads: Vec<Upload> },
    /// `version` is the binary encoding of the new version, in base64.
    Completed { version: String, is_standby: bool },
    /// The S3 error for the client.
    Failed { status: u16, code: String, message: String },
}

impl From<S3Error> for Outcome {
    fn from(error: S3Error) -> Outcome {
        Outcome::Failed {
            status: error.status_code().unwrap_or(StatusCode::INTERNAL_SERVER_ERROR).as_u16(),
            code: error.code().as_str().to_owned(),
            message: error.message().unwrap_or_default().to_owned(),
        }
    }
}

impl Outcome {
    /// Converts an outcome other than the expected one to the client's error.
    pub fn into_error(self) -> S3Error {
        let Outcome::Failed { status, code, message } = self else {
            return unavailable("that site gave an unexpected answer; upgrade the older site");
        };
        let code = S3ErrorCode::from_bytes(code.as_bytes()).unwrap_or(S3ErrorCode::InternalError);
        let mut error = S3Error::with_message(code, message);
        error.set_status_code(StatusCode::from_u16(status.clamp(400, 599)).unwrap_or(StatusCode::BAD_GATEWAY));
        error
    }
}

pub(super) fn unlisted(why: impl std::fmt::Display) -> S3Error {
    let message = format!("Another site may have multipart uploads to list, but {why}. Try again.");
    S3Error::with_message(S3ErrorCode::ServiceUnavailable, message)
}

pub(super) fn unavailable(why: impl std::fmt::Display) -> S3Error {
    let message = format!(
        "The request needs the site that began the upload, but {why}. Try again, or start a new upload if that site is lost."
    );
    S3Error::with_message(S3ErrorCode::ServiceUnavailable, message)
}
