//! Writes the entries of a listing directly as XML. The `s3s` crate writes the rest of the response, and `gate.rs`
//! inserts the entries.
//!
//! `s3s` would allocate a dozen values per entry, and would group delete markers separately instead of interleaving
//! them with the versions.
use super::{Names, Owners};
use crate::minio::listing::Details;
use crate::object::storage_class;
use crate::request::checksum;
use crate::text::date;
use jiff::fmt::temporal::DateTimePrinter;
use s3s::S3Response;
use std::fmt::Write;
use storage_model::version::Birth;
use storage_object::{ListEntry, ListPage, Restore};

const ROW_BYTES: usize = 384;
const DATES: DateTimePrinter = DateTimePrinter::new().precision(Some(3));

/// The entries of one listing page, rendered as XML.
#[derive(Clone)]
pub struct ListRows(String);

impl ListRows {
    pub(super) fn of_objects(
        page: &ListPage,
        names: &Names,
        owners: Option<&Owners<'_>>,
        details: Option<&Details<'_>>,
    ) -> ListRows {
        let mut rows = ListRows(String::with_capacity(page.entries.len() * ROW_BYTES));
        page.entries.iter().for_each(|entry| rows.element("Contents", |row| row.entry(entry, names, owners, details)));
        rows
    }

    pub(super) fn of_versions(
        page: &ListPage,
        names: &Names,
        owners: &Owners<'_>,
        details: Option<&Details<'_>>,
    ) -> ListRows {
        let mut rows = ListRows(String::with_capacity(page.entries.len() * ROW_BYTES));
        for entry in &page.entries {
            rows.element(if entry.version.is_delete_marker() { "DeleteMarker" } else { "Version" }, |row| {
                row.entry(entry, names, Some(owners), details);
                row.value("IsLatest", entry.is_latest);
                row.value("VersionId", entry.version.id);
            });
        }
        rows
    }

    /// Wraps `output` in a response that carries these entries to `gate.rs`.
    pub(super) fn within<T>(self, output: T) -> S3Response<T> {
        let mut response = S3Response::new(output);
        response.extensions.insert(self);
        response
    }

    /// Inserts the entries into the response XML, before its common prefixes or at its end. Keys are escaped, so they
    /// cannot be mistaken for tags.
    pub fn put_into(&self, document: &str) -> String {
        let (before, after) =
            document.split_at(document.find("<CommonPrefixes>").or(document.rfind("</")).unwrap_or(0));
        [before, &self.0, after].concat()
    }

    fn entry(&mut self, entry: &ListEntry, names: &Names, owners: Option<&Owners<'_>>, details: Option<&Details<'_>>) {
        let Some(birth) = &entry.version.birth else { return };
        self.text("Key", &names.write(&entry.version.key));
        self.date("LastModified", entry.modified_millis);
        if !entry.version.is_delete_marker() {
            self.object(entry, birth);
        }
        if let Some(metadata) = details.and_then(|details| details.metadata(&entry.version)) {
            self.element("UserMetadata", |row| metadata.iter().for_each(|(name, value)| row.text(name, value)));
        }
        if let Some(tags) = details.and_then(|details| details.tags(&entry.version)) {
            self.text("UserTags", &tags);
        }
        if let Some(owner) = owners.map(|owners| owners.of(entry)) {
            self.element("Owner", |row| {
                row.text("DisplayName", &owner);
                row.text("ID", &owner);
            });
        }
    }

    fn object(&mut self, entry: &ListEntry, birth: &Birth) {
        self.element("ETag", |row| {
            row.0.push('"');
            row.escape(&birth.etag);
            row.0.push('"');
        });
        birth.checksums.keys().for_each(|name| self.text("ChecksumAlgorithm", &name.to_ascii_uppercase()));
        if birth.checksums.is_empty() {
            self.text("ChecksumAlgorithm", "CRC64NVME");
        }
        checksum::kind(&birth.checksums).iter().for_each(|kind| self.text("ChecksumType", kind.as_str()));
        self.value("Size", birth.size_bytes);
        self.text("StorageClass", &storage_class::of(birth, entry.cold.as_deref()));
        if let Some(restore) = entry.cold.as_ref().and_then(|cold| cold.restore()) {
            self.element("RestoreStatus", |row| {
                row.value("IsRestoreInProgress", restore == Restore::Ongoing);
                if let Restore::Until(millis) = restore {
                    row.date("RestoreExpiryDate", millis);
                }
            });
        }
    }

    // Inlined, so that names are copied as constants.
    #[inline(always)]
    fn element(&mut self, name: &str, content: impl FnOnce(&mut Self)) {
        self.0.push('<');
        self.0.push_str(name);
        self.0.push('>');
        content(self);
        self.0.push_str("</");
        self.0.push_str(name);
        self.0.push('>');
    }

    #[inline(always)]
    fn text(&mut self, name: &str, text: &str) {
        self.element(name, |row| row.escape(text));
    }

    /// Writes an element whose value needs no XML escaping.
    fn value(&mut self, name: &str, value: impl std::fmt::Display) {
        self.element(name, |row| write!(row.0, "{value}").expect("a String takes everything"));
    }

    fn date(&mut self, name: &str, millis: u64) {
        self.element(name, |row| DATES.print_timestamp(&date(millis), &mut row.0).expect("a String takes everything"));
    }

    fn escape(&mut self, text: &str) {
        let mut written = 0;
        for (at, byte) in text.bytes().enumerate() {
            let entity = match byte {
                b'<' => "&lt;",
                b'>' => "&gt;",
                b'&' => "&amp;",
                b'"' => "&quot;",
                b'\'' => "&apos;",
                _ => continue,
            };
            self.0.extend([&text[written..at], entity]);
            written = at + 1;
        }
        self.0.push_str(&text[written..]);
    }
}
