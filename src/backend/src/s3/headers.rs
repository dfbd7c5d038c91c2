//! Interprets the headers of an object in an external store. This module does no I/O.
use crate::s3::encryption::{KEY, METHOD, SSE_S3};
use crate::s3::{Error, Identity, azure};
use hyper::HeaderMap;
use isthmus_support::rfc2047::decode_words;
use std::collections::BTreeMap;
use storage_model::version::guard::{Retention, RetentionMode};
use storage_model::version::{Birth, Encryption};

const CONTENT_HEADERS: [&str; 6] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"];
const CHECKSUMS: [&str; 5] = ["crc32", "crc32c", "crc64nvme", "sha1", "sha256"];
pub const METADATA: &str = "x-amz-meta-";
pub const LOCK_MODE: &str = "x-amz-object-lock-mode";
pub const LOCK_DATE: &str = "x-amz-object-lock-retain-until-date";
pub const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";

/// The user metadata that says where a replica was written. CopyObject copies it, so a copy elsewhere is recognised.
pub const DESTINATION: &str = "isthmus-source-to";

/// Where an object's metadata says that it was written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Destination {
    #[default]
    Unnamed,
    /// The metadata names no destination, perhaps because the object's own metadata left no space for it.
    Omitted,
    /// A short name for a key of a bucket.
    Named(String),
}

impl Destination {
    /// Reads the destination from the value of [`DESTINATION`] and the size of all user metadata.
    pub fn new(value: Option<&str>, metadata_bytes: usize) -> Destination {
        match value {
            Some(name) => Destination::Named(name.into()),
            None if Identity::may_be_in_tag(metadata_bytes) => Destination::Omitted,
            None => Destination::Unnamed,
        }
    }
}

/// The parts of a version that clients can change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    pub tags: BTreeMap<String, String>,
    pub retention: Option<Retention>,
    pub is_held: bool,
}

/// What the catalog needs to know about an object beyond a plain listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    pub attributes: Attributes,
    /// The version that the object's metadata says it is a replica of.
    pub identity: Option<Identity>,
    pub destination: Destination,
    /// Whether the details could not be read, so that the other fields say nothing.
    pub is_unread: bool,
    pub digest: MetadataDigest,
    /// The ETag that S3 would give the object, if the store's own has another form.
    pub etag: Option<String>,
}

/// Tells apart two null versions with the same data and the same time, at a store that keeps times in whole seconds.
/// It is 0 if unknown. An import keeps it in place of the CRC that a provisional birth lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MetadataDigest(pub u64);

impl MetadataDigest {
    /// Whether the object was read within the second in which it was written, so that another write may have the same time.
    pub fn is_early(self) -> bool {
        self.0 & 1 == 1
    }

    pub fn differs_from(self, other: MetadataDigest) -> bool {
        self.0 != 0 && other.0 != 0 && self.0 >> 1 != other.0 >> 1
    }
}

/// What a store does with the metadata and the encryption of its objects.
#[derive(Clone, Copy)]
pub struct Conventions {
    /// Whether metadata is returned as RFC 2047 words, instead of as the client has sent it.
    pub encodes_metadata: bool,
    /// Whether SSE-S3 is optional at this store. If so, an encrypted object was encrypted on purpose, which destinations must
    /// honor.
    pub is_encryption_optional: bool,
}

/// An object's headers by lower-case name.
#[derive(Debug, Default)]
pub struct Headers(pub BTreeMap<String, String>);

impl Headers {
    /// Copies a response's headers. A value that is not UTF-8 is read as Latin-1.
    pub fn of(map: &HeaderMap) -> Headers {
        let mut all = BTreeMap::<String, String>::new();
        for (name, value) in map {
            let bytes = value.as_bytes();
            let text =
                String::from_utf8(bytes.to_vec()).unwrap_or_else(|_| bytes.iter().copied().map(char::from).collect());
            all.entry(name.as_str().into()).and_modify(|first| *first = format!("{first},{text}")).or_insert(text);
        }
        Headers(all)
    }

    /// Fails if the response is a web page, as that of a store's console.
    pub(crate) fn refuse_html(&self) -> Result<(), Error> {
        if self.get("content-type").is_some_and(|kind| kind.starts_with("text/html")) {
            return Err(Error::Unreadable("it is HTML; check that the URL is that of the S3 API".into()));
        }
        Ok(())
    }

    /// Returns a header's value unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub fn number(&self, name: &str) -> Option<u64> {
        self.get(name)?.parse().ok()
    }

    /// Returns the ETag without quotes.
    pub fn etag(&self) -> &str {
        self.get("etag").unwrap_or_default().trim_matches('"')
    }

    /// Returns an HTTP date in Unix milliseconds.
    pub fn date(&self, name: &str) -> Option<u64> {
        let time = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(self.get(name)?).ok()?;
        Some(time.as_millisecond().try_into().unwrap_or(0))
    }

    /// Whether the headers announce tags.
    pub fn has_tags(&self) -> bool {
        self.number("x-amz-tagging-count").is_some_and(|count| count > 0)
    }

    /// Combines the headers with the object's tags.
    pub fn details(&self, mut tags: BTreeMap<String, String>) -> Result<Details, Error> {
        let retention = self.get(LOCK_MODE).map(|mode| {
            let both = RetentionMode::named(&mode.to_ascii_uppercase()).zip(self.get(LOCK_DATE).and_then(millis));
            let retention = both.map(|(mode, until_millis)| Retention { mode, until_millis });
            retention.ok_or_else(|| Error::Unreadable("an object has an invalid retention mode or date".into()))
        });
        let is_held = self.get(LEGAL_HOLD).is_some_and(|status| status.eq_ignore_ascii_case("ON"));
        let in_tag = Identity::of_copy(&tags);
        if let Some(identity) = &in_tag {
            tags.remove(identity.short().0);
        }
        let identity = Identity::from_metadata(|name| self.0.get(&format!("{METADATA}{name}")).cloned()).or(in_tag);
        let attributes = Attributes { tags, retention: retention.transpose()?, is_held };
        let is_blob = self.get("x-ms-blob-type").is_some();
        let etag = is_blob.then(|| azure::etag(self.get("content-md5").unwrap_or_default(), self.etag()));
        Ok(Details { attributes, identity, etag, destination: self.destination(), ..Details::default() })
    }

    fn destination(&self) -> Destination {
        let size = |(name, value): (&String, &String)| Some(name.strip_prefix(METADATA)?.len() + value.len());
        Destination::new(self.get(&format!("{METADATA}{DESTINATION}")), self.0.iter().filter_map(size).sum())
    }

    /// Computes the digest of the content headers and user metadata in a response to HeadObject.
    pub fn digest(&self) -> MetadataDigest {
        let kept =
            self.0.iter().filter(|(name, _)| name.starts_with(METADATA) || CONTENT_HEADERS.contains(&name.as_str()));
        let text: String = kept.flat_map(|(name, value)| [name, "\n", value, "\n"]).collect();
        let is_early = self.date("date").zip(self.date("last-modified")).is_some_and(|(now, time)| now <= time + 1000);
        let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, text.as_bytes());
        MetadataDigest(crc << 2 | 2 | u64::from(is_early))
    }

    /// Sets a birth's content headers, user metadata, checksums and encryption.
    pub fn describe(&self, birth: &mut Birth, conventions: Conventions) {
        for (name, value) in &self.0 {
            if let Some(name) = name.strip_prefix(METADATA) {
                birth.metadata.insert(
                    name.into(),
                    decode_words(value).filter(|_| conventions.encodes_metadata).unwrap_or_else(|| value.clone()),
                );
            } else if CONTENT_HEADERS.contains(&name.as_str()) && !value.is_empty() && value != "aws-chunked" {
                birth.headers.insert(name.clone(), value.clone());
            } else if let Some(algorithm) = name.strip_prefix("x-amz-checksum-")
                && CHECKSUMS.contains(&algorithm)
                && !birth.etag.contains('-')
            {
                birth.checksums.insert(algorithm.into(), value.clone());
            }
        }
        // MinIO's keys have names. The ARN of a key in AWS KMS means nothing to another store.
        let key = self.get(KEY);
        let key = key.map(|id| id.trim_start_matches("arn:aws:kms:")).filter(|name| !name.contains(':'));
        let method = self.get(METHOD).filter(|method| *method != SSE_S3 || conventions.is_encryption_optional);
        birth.encryption = method.map(|_| key.map_or_else(Encryption::by_store, Encryption::by_key));
    }
}

/// Converts an RFC 3339 time to Unix milliseconds.
pub fn millis(text: &str) -> Option<u64> {
    let time = match text.parse::<jiff::Timestamp>() {
        Ok(time) => time,
        // 9999-12-31 is a common way to say "forever", and is just outside jiff's range.
        Err(_) if text.starts_with("9999-12-3") => {
            return Some(millis(&text.replacen("9999", "9998", 1))? + 365 * 86_400_000);
        }
        Err(_) => return None,
    };
    Some(time.as_millisecond().try_into().unwrap_or(0))
}
