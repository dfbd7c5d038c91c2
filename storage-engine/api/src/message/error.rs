//! Encodes and decodes errors for the private API, and maps them to HTTP status codes.
use super::tag;
use storage_core::seal::KeyError;
use storage_model::wire::Fields;
use storage_object::{Error, Unavailability};

/// Encodes an error. Errors that only apply to S3 requests are sent as [`Error::Invalid`] with their message.
pub fn error_to_bytes(error: &Error) -> Vec<u8> {
    let mut f = Fields::default();
    let (kind, text): (u32, String) = match error {
        Error::NoSuchBucket(name) => (1, name.clone()),
        Error::NoSuchKey => (2, String::new()),
        Error::NoSuchVersion => (3, String::new()),
        Error::BadDigest(what) => (4, what.clone()),
        Error::Body(err) => (5, err.to_string()),
        Error::Unavailable(why) => (6, why.to_string()),
        Error::Tier { .. } | Error::Replication(_) => (6, error.to_string()),
        Error::Full => (7, String::new()),
        Error::Conflict(why) => (8, why.clone()),
        Error::Corrupt(what) => (9, what.clone()),
        Error::Expired => (10, String::new()),
        Error::Invalid(why) => (11, why.clone()),
        Error::BucketExists => (12, String::new()),
        Error::Keys(KeyError::Unset) => (13, String::new()),
        Error::Keys(KeyError::Missing(why)) => (14, why.clone()),
        Error::Keys(KeyError::Unknown(name)) => (15, name.clone()),
        other => (11, other.to_string()),
    };
    f.put(tag::KIND, &kind);
    f.put(tag::TEXT, &text);
    f.to_bytes()
}

/// Decodes an error. An unknown error from a newer release becomes [`Error::Unavailable`], because retrying is safe.
pub fn error_from_bytes(bytes: &[u8]) -> Error {
    let read = Fields::parse(bytes).and_then(|mut f| Ok((f.need::<u32>(tag::KIND)?, f.need::<String>(tag::TEXT)?)));
    let (kind, text) = match read {
        Ok(read) => read,
        Err(err) => return Error::unavailable(format!("cannot decode the store's error response: {err}")),
    };
    match kind {
        1 => Error::NoSuchBucket(text),
        2 => Error::NoSuchKey,
        3 => Error::NoSuchVersion,
        4 => Error::BadDigest(text),
        5 => Error::Body(std::io::Error::other(text)),
        6 => Error::Unavailable(Unavailability::decode(text)),
        7 => Error::Full,
        8 => Error::Conflict(text),
        9 => Error::Corrupt(text),
        10 => Error::Expired,
        11 if text == Error::EntityTooLarge.to_string() => Error::EntityTooLarge,
        11 => Error::Invalid(text),
        12 => Error::BucketExists,
        13 => KeyError::Unset.into(),
        14 => KeyError::Missing(text).into(),
        15 => KeyError::Unknown(text).into(),
        _ => Error::unavailable(text),
    }
}

/// Returns the HTTP status of an error, for logs and metrics. Clients decode the response body instead.
pub fn status_of(error: &Error) -> u16 {
    match error {
        Error::NoSuchBucket(_) | Error::NoSuchKey | Error::NoSuchVersion => 404,
        Error::Conflict(_) => 409,
        Error::Expired => 410,
        Error::Unavailable(_) | Error::Replication(_) | Error::Corrupt(_) | Error::Keys(_) => 503,
        Error::Full => 507,
        _ => 400,
    }
}
