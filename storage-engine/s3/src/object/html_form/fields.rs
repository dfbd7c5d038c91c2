//! The fields of an upload form, and the PutObject headers that they stand for. Pure.
use super::parts::FormHead;
use crate::minio::unsupported;
use crate::object::tag;
use crate::request::options;
use crate::text;
use hyper::HeaderMap;
use hyper::header::{CONTENT_LENGTH, HeaderValue};
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;

/// The variable that stands for the name of the uploaded file.
const FILENAME: &str = "${filename}";

/// Fields that are stored with the object as content headers.
const CONTENT_HEADERS: [&str; 6] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"];

/// Headers of the POST request that also apply to the upload. All others describe the form.
const KEPT_HEADERS: [&str; 5] = ["host", "referer", "traceparent", "user-agent", "x-amz-expected-bucket-owner"];

/// Prefixes of the options that describe the new object. The form's signature covers them only as fields.
const OBJECT_OPTIONS: [&str; 7] = [
    "x-amz-acl",
    "x-amz-grant-",
    "x-amz-meta-",
    "x-amz-object-lock-",
    "x-amz-server-side-encryption",
    "x-amz-storage-class",
    "x-amz-tagging",
];

/// The fields of an upload form that precede the file.
pub struct FormFields {
    /// The fields' values as they were sent, by name in lower case.
    values: BTreeMap<String, String>,
    filename: String,
}

impl FormFields {
    /// Collects the fields of a parsed form.
    ///
    /// # Errors
    /// 400 if a field has two different values; 501 for an unsupported MinIO extension.
    pub fn new(head: FormHead) -> S3Result<FormFields> {
        let mut values = BTreeMap::new();
        for (name, value) in head.fields {
            let name = name.to_ascii_lowercase();
            if name.starts_with("x-ignore-") || name == "submit" {
                continue;
            }
            unsupported::check_option(&name, value.as_bytes())?;
            if values.get(&name).is_some_and(|other| *other != value) {
                return Err(s3_error!(InvalidArgument, "The form has two different values for the field {name:?}."));
            }
            values.insert(name, value);
        }
        // Some browsers send the whole path.
        let filename = head.filename.as_deref().unwrap_or_default().rsplit(['/', '\\']).next().unwrap_or_default();
        Ok(FormFields { values, filename: filename.to_owned() })
    }

    /// The names of all fields, in lower case.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.values.keys().map(String::as_str)
    }

    /// The value of a field as it was sent.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// The value of a field with `${filename}` replaced.
    pub fn expanded(&self, name: &str) -> Option<String> {
        self.get(name).map(|value| value.replace(FILENAME, &self.filename))
    }

    /// The object key.
    ///
    /// # Errors
    /// 400 if it is missing or empty.
    pub fn key(&self) -> S3Result<String> {
        let key = self.expanded("key").filter(|key| !key.is_empty());
        key.ok_or_else(|| s3_error!(InvalidArgument, "The form needs a field named key before the file."))
    }

    /// The content headers to store with the object.
    ///
    /// # Errors
    /// 400 for a value that a response header cannot hold.
    pub fn content_headers(&self) -> S3Result<BTreeMap<String, String>> {
        let mut headers = BTreeMap::new();
        for name in CONTENT_HEADERS {
            let Some(value) = self.expanded(name).filter(|value| !value.is_empty()) else { continue };
            if HeaderValue::from_bytes(value.as_bytes()).is_err() {
                return Err(s3_error!(InvalidArgument, "The field {name} must not contain control characters."));
            }
            headers.insert(name.to_owned(), value);
        }
        Ok(headers)
    }

    /// The headers of the equivalent PutObject request. `sent` holds the headers of the POST request.
    ///
    /// # Errors
    /// 400 for options that a form cannot have, and for options that were sent only as a header.
    pub fn put_headers(&self, sent: &HeaderMap) -> S3Result<HeaderMap> {
        // The size of the file is not known yet.
        let mut headers = HeaderMap::from_iter([(CONTENT_LENGTH, 0.into())]);
        for name in KEPT_HEADERS {
            if let Some(value) = sent.get(name) {
                headers.insert(name, value.clone());
            }
        }
        for name in self.names() {
            let value = || self.expanded(name).unwrap_or_default();
            match name {
                "acl" => options::add(&mut headers, "x-amz-acl", &value())?,
                // This field holds the XML body of PutObjectTagging.
                "tagging" => {
                    let tags = tag::from_form(&value())?;
                    if !tags.is_empty() {
                        options::add(&mut headers, "x-amz-tagging", &text::query(&tags))?;
                    }
                }
                "x-amz-checksum-algorithm" => options::add(&mut headers, "x-amz-sdk-checksum-algorithm", &value())?,
                "content-md5" | "if-match" | "if-none-match" => options::add(&mut headers, name, &value())?,
                _ if name.starts_with("x-amz-copy-source") => {
                    return Err(s3_error!(InvalidArgument, "A form cannot copy an object; remove the field {name:?}."));
                }
                _ if options::is_option(name) => options::add(&mut headers, name, &value())?,
                _ => {}
            }
        }
        let is_object_option = |name: &str| OBJECT_OPTIONS.iter().any(|prefix| name.starts_with(prefix));
        match sent.iter().find(|(name, value)| is_object_option(name.as_str()) && headers.get(*name) != Some(value)) {
            Some((name, _)) => Err(s3_error!(InvalidArgument, "Send {name} as a field of the form, not as a header.")),
            None => Ok(headers),
        }
    }
}
