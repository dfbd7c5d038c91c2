//! Collects the options of a write that policy conditions can test, such as its ACL, tags and encryption. Pure.
//!
//! The options are usually the request's headers. Some operations read them from elsewhere, such as the XML body. Policies
//! must then ignore the headers too, or a client could show the policy one value and give the operation another.
use crate::object::encryption::{KEY_ID, key_name};
use crate::object::lock::millis;
use crate::text::{from_xml, query};
use hyper::HeaderMap;
use s3s::dto::{ObjectLockLegalHold, ObjectLockRetention, Tagging, Timestamp, TimestampFormat};
use std::collections::BTreeMap;

/// The options of a write request, by header name.
pub type WriteOptions = BTreeMap<String, String>;

pub const TAGGING: &str = "x-amz-tagging";
pub const LOCK_MODE: &str = "x-amz-object-lock-mode";
pub const RETAIN_UNTIL: &str = "x-amz-object-lock-retain-until-date";
pub const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";

/// The options whose condition key is `s3:` followed by the header's name.
pub const NAMED_AS_HEADERS: [&str; 10] = [
    "x-amz-acl",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-grant-read-acp",
    "x-amz-grant-write",
    "x-amz-grant-write-acp",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-storage-class",
];

/// Returns the write options in the headers that policy conditions can test. The result never includes an encryption key.
pub fn in_headers(headers: &HeaderMap) -> WriteOptions {
    let names = NAMED_AS_HEADERS.into_iter().chain([TAGGING, LOCK_MODE, RETAIN_UNTIL, LEGAL_HOLD]);
    let option = |name: &str| {
        let value = String::from_utf8_lossy(headers.get(name)?.as_bytes());
        // A condition on a master key must hold for both spellings of its name.
        let value: &str = if name == KEY_ID { key_name(&value) } else { &value };
        Some((name.to_owned(), value.to_owned()))
    };
    // s3s treats an empty header as absent.
    names.filter_map(option).filter(|(_, value)| !value.is_empty()).collect()
}

/// The options that `operation` will apply. `body` is its XML body, if it has one.
pub fn of_request(operation: &str, headers: &HeaderMap, body: &[u8]) -> WriteOptions {
    let body = || String::from_utf8_lossy(body);
    // A body that cannot be parsed gives no options, and the operation refuses it.
    let in_body = match operation {
        "PutObjectTagging" | "PutBucketTagging" => vec![(TAGGING, tags(&body()))],
        "PutObjectRetention" => {
            let ObjectLockRetention { mode, retain_until_date } = from_xml(&body()).unwrap_or_default();
            let until = retain_until_date.as_ref().and_then(comparable).map(|until| until.to_string());
            vec![(LOCK_MODE, mode.map(|mode| mode.as_str().to_owned())), (RETAIN_UNTIL, until)]
        }
        "PutObjectLegalHold" => {
            let hold: Option<ObjectLockLegalHold> = from_xml(&body()).ok();
            vec![(LEGAL_HOLD, hold.and_then(|hold| Some(hold.status?.as_str().to_owned())))]
        }
        "CopyObject" if headers.get("x-amz-tagging-directive").is_none_or(|directive| directive != "REPLACE") => {
            vec![(TAGGING, None)]
        }
        _ => Vec::new(),
    };
    let mut options = in_headers(headers);
    for (name, value) in in_body {
        options.remove(name);
        options.extend(value.map(|value| (name.to_owned(), value)));
    }
    options
}

/// Returns the Object Lock retain-until date in `options`, parsed in the same way as the S3 operation parses it.
pub fn retain_until(options: &WriteOptions) -> Option<jiff::Timestamp> {
    comparable(&Timestamp::parse(TimestampFormat::DateTime, options.get(RETAIN_UNTIL)?).ok()?)
}

/// Converts a date to the type that conditions compare. That type ends a day before s3s's, so the last dates are clamped.
fn comparable(date: &Timestamp) -> Option<jiff::Timestamp> {
    let millis = i64::try_from(millis(date).ok()?).ok()?;
    Some(jiff::Timestamp::from_millisecond(millis).unwrap_or(jiff::Timestamp::MAX))
}

/// The tags in a `Tagging` body, in the form of the `x-amz-tagging` header.
fn tags(xml: &str) -> Option<String> {
    let tagging: Tagging = from_xml(xml).ok()?;
    let pairs = tagging.tag_set.into_iter().map(|tag| Some((tag.key?, tag.value.unwrap_or_default())));
    pairs.collect::<Option<_>>().map(|tags| query(&tags))
}
