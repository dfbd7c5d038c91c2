//! The metadata entry from which a restore learns what a copy in Azure or Google cannot show. This module does no I/O.
//!
//! Its value has the form of a URL's query. A reader ignores the fields that it does not know.
//!
//! | Field | Meaning |
//! |---|---|
//! | `crc64nvme=HEX` | The checksum of the data. The ETag of a multipart upload cannot be checked without its parts |
//! | `encrypted=true` | The object was encrypted at its site |
//! | `name=NAME` | A name of user metadata whose `-` Azure stores as `_`. Repeated for each such name |
//! | `header.NAME=VALUE` | A header that the cloud stores in another form |
use super::Identity;
use super::cloud::Cloud;
use storage_core::percent::{decode_path, encode_component};
use storage_model::version::{Birth, Encryption};

/// The entry's name, without the `x-amz-meta-` prefix.
pub(super) const NAME: &str = "isthmus-source-record";
/// Half of the metadata that the clouds allow. Headers that do not fit are left out.
const BYTES_MAX: usize = 4096;
/// The headers that a blob has properties for.
const BLOB_PROPERTY_HEADERS: [&str; 5] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type"];

/// Returns the entry's value for an object.
pub(super) fn encode(birth: &Birth, cloud: Cloud) -> String {
    let mut record = format!("crc64nvme={:016x}", birth.crc64nvme);
    if birth.encryption.is_some() {
        record.push_str("&encrypted=true");
    }
    let is_azure = cloud == Cloud::Azure;
    for name in birth.metadata.keys().filter(|name| is_azure && name.contains('-')) {
        record.push_str(&format!("&name={}", encode_component(name)));
    }
    for (name, value) in birth.headers.iter().filter(|(name, _)| *name != "x-amz-storage-class") {
        let is_changed = !value.is_ascii() || is_azure && !BLOB_PROPERTY_HEADERS.contains(&name.as_str());
        let field = format!("&header.{name}={}", encode_component(value));
        if is_changed && record.len() + field.len() <= BYTES_MAX {
            record.push_str(&field);
        }
    }
    record
}

/// Turns the description of a replica into that of its original. The CRC becomes the recorded one, or 0 if there is none.
pub(crate) fn describe_original(birth: &mut Birth, cloud: Option<Cloud>) {
    birth.crc64nvme = 0;
    if Identity::of_copy(&birth.metadata).is_none() {
        return;
    }
    let record = birth.metadata.remove(NAME);
    birth.metadata.retain(|name, _| !Identity::is_part(name));
    match record {
        Some(record) => record.split('&').filter_map(|field| field.split_once('=')).for_each(|it| apply(birth, it)),
        None if cloud == Some(Cloud::Azure) => correct_known_names(birth),
        None => {}
    }
}

fn apply(birth: &mut Birth, (field, value): (&str, &str)) {
    let Some(value) = decode_path(value) else { return };
    match (field, field.strip_prefix("header.")) {
        ("crc64nvme", _) => birth.crc64nvme = u64::from_str_radix(&value, 16).unwrap_or_default(),
        ("encrypted", _) => birth.encryption = Some(Encryption::by_store()),
        ("name", _) => rename(birth, value),
        (_, Some(header)) => {
            // Azure holds such a header as metadata.
            if !BLOB_PROPERTY_HEADERS.contains(&header) {
                birth.metadata.remove(&header.replace('-', "_"));
            }
            birth.headers.insert(header.into(), value);
        }
        _ => {}
    }
}

/// Corrects the names that s3cmd and AWS's encryption clients use, in a blob that an earlier release wrote without a record.
fn correct_known_names(birth: &mut Birth) {
    let known = birth.metadata.keys().filter(|name| name.starts_with("x_amz_") || *name == "s3cmd_attrs");
    for name in Vec::from_iter(known.map(|name| name.replace('_', "-"))) {
        rename(birth, name);
    }
}

fn rename(birth: &mut Birth, original: String) {
    if let Some(value) = birth.metadata.remove(&original.replace('-', "_")) {
        birth.metadata.insert(original, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use storage_model::version::{Hlc, Order, Origin, VersionId, VersionKind};

    /// What the first release with records writes for `original()` to Azure.
    const GOLDEN: &str = "crc64nvme=00000000000000ff&encrypted=true&name=a-b_c&name=x-amz-iv\
        &header.content-disposition=inline%3B%20filename%3D%C3%BC&header.expires=0";

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    fn birth(headers: &[(&str, &str)], metadata: &[(&str, &str)]) -> Birth {
        let order = Order { hlc: Hlc::from_millis(1), origin: Origin::new("fra"), version_id: VersionId::NULL };
        Birth { headers: map(headers), metadata: map(metadata), ..Birth::blank(order, VersionKind::Object) }
    }

    fn original() -> Birth {
        let headers = [("content-disposition", "inline; filename=ü"), ("content-type", "a/b"), ("expires", "0")];
        let described = birth(&headers, &[("a-b_c", "1"), ("d_e", "2"), ("x-amz-iv", "3")]);
        Birth { crc64nvme: 255, encryption: Some(Encryption::by_store()), ..described }
    }

    fn restored(record: Option<&str>) -> Birth {
        let metadata = [("a_b_c", "1"), ("d_e", "2"), ("x_amz_iv", "3"), ("expires", "0")];
        let mut blob = birth(&[("content-disposition", "inline"), ("content-type", "a/b")], &metadata);
        let marks = Identity::of(&blob).to_metadata(&[], false).into_iter().chain(record.map(|it| (NAME, it.into())));
        blob.metadata.extend(marks.map(|(name, value)| (name.to_owned(), value)));
        describe_original(&mut blob, Some(Cloud::Azure));
        blob
    }

    #[test]
    fn the_golden_record_is_written_and_restores_the_original() {
        assert_eq!(encode(&original(), Cloud::Azure), GOLDEN);
        assert_eq!(restored(Some(GOLDEN)), original());
        assert_eq!(restored(Some(&format!("{GOLDEN}&later=1"))), original());
    }

    #[test]
    fn without_a_record_only_well_known_names_return() {
        assert_eq!(restored(None).metadata, map(&[("a_b_c", "1"), ("d_e", "2"), ("expires", "0"), ("x-amz-iv", "3")]));
    }

    #[test]
    fn a_long_header_does_not_make_the_record_too_large() {
        let long = "ü".repeat(1000);
        assert!(encode(&birth(&[("content-disposition", &long)], &[]), Cloud::Azure).len() <= BYTES_MAX);
    }
}
