//! Maps errors of the object layer to S3 error codes, HTTP statuses and response headers.
mod body;

pub use body::{NoMemory, WrongSize};

use hyper::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{HeaderMap, StatusCode};
use s3s::{S3Error, S3ErrorCode, s3_error};
use std::io;
use storage_core::seal::KeyError;
use storage_model::version::guard::GuardRefusal;
use storage_object::{Error, Fenced};

/// The error code (503) for a write when too few drives have free space. The write was not acknowledged, and no
/// existing data is lost. A retry only helps after space has been freed.
pub const STORAGE_FULL: &str = "XIsthmusStorageFull";
/// The error code for a bucket that has reached its quota. AWS S3 has no quotas; this is the code of Ceph's RADOS
/// Gateway.
pub const QUOTA_REACHED: &str = "QuotaExceeded";

/// The error code (503) for a missing master key. Nothing was written, and encrypted data is readable again once the
/// key is restored.
pub const KEY_MISSING: &str = "XIsthmusKeyMissing";

/// Creates an S3 error with a code that the `s3s` crate does not define.
pub fn custom(code: &'static str, status: StatusCode, message: impl Into<std::borrow::Cow<'static, str>>) -> S3Error {
    let code = S3ErrorCode::from_bytes(code.as_bytes()).unwrap_or(S3ErrorCode::InternalError);
    let mut error = S3Error::with_message(code, message);
    error.set_status_code(status);
    error
}

/// Adds response headers to an S3 error.
pub fn with_headers(mut error: S3Error, headers: impl IntoIterator<Item = (HeaderName, String)>) -> S3Error {
    // `s3s` replaces all headers with these, including the content type.
    let mut map = HeaderMap::new();
    map.insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    for (name, value) in headers {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            map.insert(name, value);
        }
    }
    error.set_headers(map);
    error
}

/// Creates a header name from `name`, which must be in lower case.
pub const fn header(name: &'static str) -> HeaderName {
    HeaderName::from_static(name)
}

/// Converts an error of the object layer to an S3 error. `by_id` tells whether the request specified a version ID.
pub fn from_object(error: Error, by_id: bool) -> S3Error {
    match error {
        // Clients compare this text with that of AWS, which has no full stop.
        Error::NoSuchBucket(_) => s3_error!(NoSuchBucket, "The specified bucket does not exist"),
        Error::NoSuchKey => s3_error!(NoSuchKey, "The specified key does not exist."),
        Error::NoSuchVersion => s3_error!(NoSuchVersion, "The specified version does not exist."),
        Error::NoSuchUpload => {
            s3_error!(NoSuchUpload, "The specified upload does not exist; it may have been aborted or completed.")
        }
        Error::BucketExists => s3_error!(BucketAlreadyOwnedByYou, "The bucket already exists, and you own it."),
        Error::InvalidBucketName { rule, .. } => {
            s3_error!(InvalidBucketName, "The bucket name is not valid: it {rule}.")
        }
        Error::BucketNotEmpty => {
            s3_error!(BucketNotEmpty, "The bucket is not empty. Delete all objects, versions and delete markers first.")
        }
        Error::LockMissing(_) => s3_error!(InvalidRequest, "Bucket is missing Object Lock Configuration."),
        Error::PreconditionFailed(what) => {
            s3_error!(PreconditionFailed, "At least one of the preconditions you specified did not hold: {what}.")
        }
        Error::DeleteMarker { version_id, .. } => delete_marker_error(version_id.to_string(), by_id),
        Error::InvalidPart(n) => s3_error!(InvalidPart, "Part {n} was not uploaded, or its ETag does not match."),
        Error::InvalidPartOrder => s3_error!(InvalidPartOrder, "Parts are not in ascending order."),
        Error::EntityTooSmall(n) => {
            s3_error!(EntityTooSmall, "Part {n} is smaller than 5 MiB. Only the last part may be smaller.")
        }
        Error::BadDigest(what) => s3_error!(BadDigest, "{what} does not match what was received."),
        Error::Body(source) => from_body(source),
        Error::Unavailable(_) if error.is_read_only() => s3_error!(
            ServiceUnavailable,
            "The store is read-only, because too few drives are online to accept writes. Please try again later."
        ),
        Error::Unavailable(_) if error.is_throttled() => s3_error!(
            SlowDown,
            "The drives are nearly full, and writes arrive faster than space is freed. Please reduce your request rate."
        ),
        Error::Unavailable(_) => s3_error!(
            ServiceUnavailable,
            "Too few drives answered, or the request conflicted with concurrent requests. Please try again."
        ),
        Error::Replication(why) => {
            s3_error!(ServiceUnavailable, "The request failed, because {why}. Please try again.")
        }
        Error::Incomplete => s3_error!(
            ServiceUnavailable,
            "This site may be incomplete, and cannot answer until it has the data of its sources; see `isthmus status`. \
             Please try again.",
        ),
        Error::Full => {
            custom(STORAGE_FULL, StatusCode::SERVICE_UNAVAILABLE, "The drives are full. The write was not stored.")
        }
        Error::QuotaReached(why) => custom(QUOTA_REACHED, StatusCode::FORBIDDEN, format!("Bucket {why}.")),
        Error::Conflict(why) => S3Error::with_message(S3ErrorCode::OperationAborted, why),
        Error::Corrupt(_) => s3_error!(error, InternalError, "Too many shards of the object are lost or corrupt."),
        Error::Tier { class, .. } => {
            let why = format!("The object is stored in tier {class}, which is unavailable");
            s3_error!(ServiceUnavailable, "{why}. Please try again.")
        }
        Error::Expired => s3_error!(error, InternalError),
        Error::Keys(why @ KeyError::Unset) => {
            S3Error::with_message(S3ErrorCode::NotImplemented, key_error_sentence(&why))
        }
        Error::Keys(KeyError::Unknown(name)) => {
            custom("KMS.NotFoundException", StatusCode::BAD_REQUEST, format!("Invalid keyId '{name}'."))
        }
        Error::Keys(why @ KeyError::Missing(_)) => {
            custom(KEY_MISSING, StatusCode::SERVICE_UNAVAILABLE, key_error_sentence(&why))
        }
        Error::CustomerKey(why) => S3Error::with_message(S3ErrorCode::InvalidRequest, why),
        Error::Guarded(why) => s3_error!(AccessDenied, "Access Denied because {}.", object_lock_message(why)),
        Error::EntityTooLarge => {
            s3_error!(EntityTooLarge, "The parts of this upload exceed the maximum object size of 5 TiB.")
        }
        Error::Invalid(why) => S3Error::with_message(S3ErrorCode::InvalidArgument, why),
    }
}

/// Returns the message for a request that Object Lock refuses, with a readable date.
fn object_lock_message(why: GuardRefusal) -> String {
    const BYPASS: &str = "; overriding it requires x-amz-bypass-governance-retention, and a user with \
        s3:BypassGovernanceRetention in a policy or bypass_governance: true in the configuration";
    let (mode, until_millis, remedy) = match why {
        GuardRefusal::Compliance { until_millis } => ("compliance", until_millis, ", which cannot be shortened"),
        GuardRefusal::Governance { until_millis } => ("governance", until_millis, BYPASS),
        GuardRefusal::Hold => return why.to_string(),
    };
    format!("the version is under {mode} retention until {}{remedy}", super::text::date(until_millis))
}

/// Formats a master key error as a complete sentence.
fn key_error_sentence(why: &KeyError) -> String {
    let text = why.to_string();
    let mut letters = text.chars();
    letters.next().map(|first| first.to_uppercase().chain(letters).collect::<String>() + ".").unwrap_or_default()
}

/// Returns the error for reading a delete marker: `NoSuchKey` if it was read as the latest version, and `MethodNotAllowed` if
/// the request named its version ID.
fn delete_marker_error(version_id: String, by_id: bool) -> S3Error {
    let marker = (header("x-amz-delete-marker"), "true".to_owned());
    let id = (header("x-amz-version-id"), version_id);
    if by_id {
        let error = s3_error!(MethodNotAllowed, "The version is a delete marker.");
        with_headers(error, [marker, id, (ALLOW, "DELETE".to_owned())])
    } else {
        with_headers(s3_error!(NoSuchKey, "The specified key does not exist."), [marker, id])
    }
}

/// Returns the error for a request to a bucket that a failover drill has temporarily blocked (fenced).
pub fn fenced(bucket: &str, fence: &Fenced) -> S3Error {
    let seconds = fence.left.as_secs() + 1;
    let (drill, what) = (&fence.drill, if fence.shuts_reads { "all requests are" } else { "writes are" });
    let error = s3_error!(
        ServiceUnavailable,
        "Bucket {bucket} is fenced by failover drill {drill}: {what} rejected at this site for up to {seconds} \
         s. The request had no effect.",
    );
    with_headers(error, [(header("retry-after"), seconds.to_string())])
}

/// Returns the error for a request that the store does not accept for now.
pub fn try_later(why: &str) -> S3Error {
    let error = s3_error!(ServiceUnavailable, "Please try again: {why}. The request had no effect.");
    with_headers(error, [(header("retry-after"), "10".to_owned())])
}

/// Returns the error for a request body that arrives too slowly.
pub fn too_slow() -> S3Error {
    s3_error!(RequestTimeout, "The request body arrived too slowly: less than 1 KiB/s, or no data for a minute.")
}

/// Converts an error from reading the request body to an S3 error. `body.rs` sets the error kinds.
pub fn from_body(source: io::Error) -> S3Error {
    if let Some(error) = WrongSize::of(&source) {
        return error;
    }
    // The body of a copy comes from this store, and the client is not to blame for it.
    let source = match source.downcast::<Error>() {
        Ok(unread) => return from_object(unread, false),
        Err(source) => source,
    };
    match source.kind() {
        io::ErrorKind::PermissionDenied => {
            s3_error!(source, SignatureDoesNotMatch, "A chunk or trailer signature in the request body does not match.")
        }
        io::ErrorKind::InvalidData => custom(
            "XAmzContentSHA256Mismatch",
            StatusCode::BAD_REQUEST,
            "The body does not match x-amz-content-sha256.",
        ),
        io::ErrorKind::TimedOut => too_slow(),
        io::ErrorKind::OutOfMemory => NoMemory.into(),
        io::ErrorKind::InvalidInput => S3Error::with_message(S3ErrorCode::InvalidRequest, source.to_string()),
        _ => s3_error!(source, IncompleteBody, "The request body is shorter than its declared length."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::version::VersionId;

    #[test]
    fn a_marker_is_absent_as_latest_and_unreadable_by_id() {
        let marker = || Error::DeleteMarker { version_id: VersionId::NULL, is_latest: true };
        let latest = from_object(marker(), false);
        assert_eq!(latest.status_code(), Some(StatusCode::NOT_FOUND));
        assert_eq!(latest.headers().unwrap()["x-amz-delete-marker"], "true");
        let by_id = from_object(marker(), true);
        assert_eq!(by_id.status_code(), Some(StatusCode::METHOD_NOT_ALLOWED));
        assert_eq!(by_id.headers().unwrap()["allow"], "DELETE");
    }

    #[test]
    fn a_fenced_client_learns_which_drill_it_was_and_when_to_come_back() {
        let fence = Fenced { drill: "d1".into(), shuts_reads: true, left: std::time::Duration::from_secs(10) };
        let said = fenced("orders", &fence);
        assert!(said.message().unwrap().contains("failover drill d1"), "{said:?}");
        assert_eq!(said.headers().unwrap()["retry-after"], "11");
    }

    #[test]
    fn a_write_that_waited_too_long_for_space_is_told_to_slow_down() {
        assert_eq!(from_object(Error::throttled(), false).code().as_str(), "SlowDown");
    }

    #[test]
    fn full_drives_have_one_documented_code() {
        let error = from_object(Error::Full, false);
        assert_eq!(error.code().as_str(), STORAGE_FULL);
        assert_eq!(error.status_code(), Some(StatusCode::SERVICE_UNAVAILABLE));
    }
}
