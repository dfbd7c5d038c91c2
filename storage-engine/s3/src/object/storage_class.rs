//! S3 storage classes. The class that a client specifies is stored and reported, but has no other effect. A tiered
//! object reports the class of its tier.
//!
//! Source: Amazon S3 API Reference, `PutObject`, `x-amz-storage-class`.
use s3s::dto::StorageClass;
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;
use storage_model::version::Birth;
use storage_object::ColdCopy;

/// The name of the stored header that holds an object's storage class.
const HEADER: &str = "x-amz-storage-class";
/// The class of objects without one.
const STANDARD: &str = "STANDARD";
/// The storage classes of S3's general purpose buckets.
const KNOWN: [&str; 8] = [
    STANDARD,
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    "GLACIER",
    "GLACIER_IR",
    "DEEP_ARCHIVE",
];

/// Adds the requested storage class to the headers that are stored with the object.
///
/// # Errors
/// 400 `InvalidStorageClass`.
pub fn set(headers: &mut BTreeMap<String, String>, asked: Option<&StorageClass>) -> S3Result<()> {
    headers.remove(HEADER);
    let class = asked.map_or(STANDARD, StorageClass::as_str);
    if !KNOWN.contains(&class) {
        return Err(s3_error!(InvalidStorageClass, "The storage class you specified is not valid: {class}"));
    }
    if class != STANDARD {
        headers.insert(HEADER.to_owned(), class.to_owned());
    }
    Ok(())
}

/// Returns the storage class of a version, as listings report it.
pub fn of(birth: &Birth, cold: Option<&ColdCopy>) -> String {
    explicit_class(birth, cold).unwrap_or_else(|| STANDARD.to_owned())
}

/// Returns the storage class for GET and HEAD responses, which omit the standard class.
pub fn said(birth: &Birth, cold: Option<&ColdCopy>) -> Option<StorageClass> {
    explicit_class(birth, cold).map(StorageClass::from)
}

fn explicit_class(birth: &Birth, cold: Option<&ColdCopy>) -> Option<String> {
    cold.map(|cold| &cold.class).or(birth.headers.get(HEADER)).cloned()
}
