//! The columns of an inventory, and one version as a line of CSV. Pure.
use super::Inventory;
use crate::object::storage_class;
use storage_core::percent;
use storage_model::version::{Birth, EncryptionMethod};
use storage_object::ListEntry;

/// The name of a column, and its value for a version. No value can hold a quote or a line break.
pub type Column = (&'static str, fn(&ListEntry, &Birth) -> Option<String>);

const KEY: Column = ("Key", |entry, _| Some(percent::encode_path(&entry.version.key)));
const OF_VERSIONS: [Column; 3] = [
    ("VersionId", |entry, _| (!entry.version.id.is_null()).then(|| entry.version.id.to_string())),
    ("IsLatest", |entry, _| Some(entry.is_latest.to_string())),
    ("IsDeleteMarker", |entry, _| Some(entry.version.is_delete_marker().to_string())),
];
/// The columns that a configuration may ask for, in S3's order.
pub const OPTIONAL: [Column; 10] = [
    ("Size", |entry, birth| unless_delete_marker(entry, birth.size_bytes)),
    ("LastModifiedDate", |entry, _| date(entry.modified_millis)),
    ("ETag", |entry, birth| unless_delete_marker(entry, percent::encode_path(&birth.etag))),
    ("StorageClass", |entry, birth| {
        unless_delete_marker(entry, percent::encode_path(&storage_class::of(birth, entry.cold.as_deref())))
    }),
    ("IsMultipartUploaded", |entry, birth| unless_delete_marker(entry, birth.etag.contains('-'))),
    ("EncryptionStatus", |entry, birth| unless_delete_marker(entry, encryption(entry, birth))),
    ("ObjectLockRetainUntilDate", |entry, _| date(entry.version.guards().retention()?.until_millis)),
    ("ObjectLockMode", |entry, _| Some(entry.version.guards().retention()?.mode.name().to_owned())),
    ("ObjectLockLegalHoldStatus", |entry, _| {
        unless_delete_marker(entry, if entry.version.guards().is_held() { "ON" } else { "OFF" })
    }),
    ("ChecksumAlgorithm", |entry, birth| {
        let algorithm = birth.checksums.keys().next().map_or("crc64nvme", String::as_str);
        unless_delete_marker(entry, percent::encode_path(algorithm).to_uppercase())
    }),
];

/// Returns the columns of an inventory report, except the first, which is always the bucket name.
pub fn columns(inventory: &Inventory) -> Vec<Column> {
    let of_versions = OF_VERSIONS.into_iter().filter(|_| inventory.has_all_versions);
    let asked = OPTIONAL.into_iter().filter(|(name, _)| inventory.fields.iter().any(|field| field == name));
    [KEY].into_iter().chain(of_versions).chain(asked).collect()
}

pub fn line(bucket: &str, columns: &[Column], entry: &ListEntry) -> Option<String> {
    let birth = entry.version.birth.as_ref()?;
    let values: Vec<String> = columns.iter().map(|(_, value)| value(entry, birth).unwrap_or_default()).collect();
    Some(format!("\"{bucket}\",\"{}\"\n", values.join("\",\"")))
}

/// Returns `value` as the text of a column, or `None` for a delete marker, which leaves the column empty.
fn unless_delete_marker(entry: &ListEntry, value: impl ToString) -> Option<String> {
    (!entry.version.is_delete_marker()).then(|| value.to_string())
}

fn date(millis: u64) -> Option<String> {
    Some(format!("{:.3}", jiff::Timestamp::from_millisecond(millis.try_into().ok()?).ok()?))
}

fn encryption(entry: &ListEntry, birth: &Birth) -> &'static str {
    match entry.default_encryption.as_deref().or(birth.encryption.as_ref()).map(|encryption| &encryption.method) {
        None => "NOT-SSE",
        Some(EncryptionMethod::Customer(_)) => "SSE-C",
        Some(EncryptionMethod::Named(_)) => "SSE-KMS",
        Some(EncryptionMethod::Store | EncryptionMethod::Later(_)) => "SSE-S3",
    }
}
