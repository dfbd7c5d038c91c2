//! Encodes and decodes errors for the private API, and maps them to HTTP status codes.
use super::tag;
use crate::object::Error;
use crate::seal::KeyError;
use crate::wire::Fields;

/// The bytes of an error. Errors that only concern S3 requests become [`Error::Invalid`] with their text.
pub fn error_to_bytes(error: &Error) -> Vec<u8> {
    let mut f = Fields::default();
    let (kind, text): (u32, String) = match error {
        Error::NoSuchBucket(name) => (1, name.clone()),
        Error::NoSuchKey => (2, String::new()),
        Error::NoSuchVersion => (3, String::new()),
        Error::BadDigest(what) => (4, what.clone()),
        Error::Body(err) => (5, err.to_string()),
        Error::Unavailable(why) => (6, why.clone()),
        Error::Tier { .. } => (6, error.to_string()),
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

/// An error from its bytes. An error of a later version that this build does not know becomes [`Error::Unavailable`]:
/// asking again does no harm.
pub fn error_from_bytes(bytes: &[u8]) -> Error {
    let read = Fields::parse(bytes).and_then(|mut f| Ok((f.need::<u32>(tag::KIND)?, f.need::<String>(tag::TEXT)?)));
    let (kind, text) = match read {
        Ok(read) => read,
        Err(err) => return Error::Unavailable(format!("cannot decode the store's error response: {err}")),
    };
    match kind {
        1 => Error::NoSuchBucket(text),
        2 => Error::NoSuchKey,
        3 => Error::NoSuchVersion,
        4 => Error::BadDigest(text),
        5 => Error::Body(std::io::Error::other(text)),
        6 => Error::Unavailable(text),
        7 => Error::Full,
        8 => Error::Conflict(text),
        9 => Error::Corrupt(text),
        10 => Error::Expired,
        11 => Error::Invalid(text),
        12 => Error::BucketExists,
        13 => KeyError::Unset.into(),
        14 => KeyError::Missing(text).into(),
        15 => KeyError::Unknown(text).into(),
        _ => Error::Unavailable(text),
    }
}

/// The HTTP status of an error, for people and metrics; its fields say more.
pub fn status_of(error: &Error) -> u16 {
    match error {
        Error::NoSuchBucket(_) | Error::NoSuchKey | Error::NoSuchVersion => 404,
        Error::Conflict(_) => 409,
        Error::Expired => 410,
        Error::Unavailable(_) | Error::Corrupt(_) | Error::Keys(_) => 503,
        Error::Full => 507,
        _ => 400,
    }
}
