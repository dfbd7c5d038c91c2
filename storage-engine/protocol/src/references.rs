//! [`References`]: the versions from which a version's data was copied. This module does no I/O.
//!
//! They are only a hint for replication. A version never depends on its sources, and a peer verifies what it copies from them.
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use std::collections::BTreeMap;
use std::ops::Range;
use storage_model::version::{Version, VersionId};
use storage_model::wire::Fields;

/// Less data than this is cheaper to send than to look up.
pub const REFERENCED_BYTES_MIN: u64 = 4 << 10;
/// The most references of one version, which bounds its record. Data from further sources is sent.
const REFERENCES_MAX: usize = 32;
/// The optional field of a birth that holds its references. Earlier releases keep it and pass it on.
const BIRTH_FIELD: u32 = 16;
/// The field that holds the references in the system object of a part or an upload.
const DOCUMENT_FIELD: &str = "references";

/// Names a live or recoverable version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// `None` for the bucket of the copy, which may have another name at a peer.
    pub bucket: Option<String>,
    pub key: String,
    /// For a null version, its [`Version::displaced_id`].
    pub id: VersionId,
}

/// Says that the bytes from `offset` on are the `range` of a source. Both count the bytes that replication sends.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Reference {
    source: Source,
    range: Range<u64>,
    offset: u64,
}

/// A [`Reference`] as it is stored: bucket, key, version ID, the start of its range, its offset and its length.
type Encoded = (Option<String>, String, String, u64, u64, u64);

/// The copied ranges of a version or a part, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct References(Vec<Reference>);

impl Reference {
    fn end(&self) -> u64 {
        self.offset + (self.range.end - self.range.start)
    }

    fn decode((bucket, key, id, start, offset, length): Encoded) -> Option<Reference> {
        offset.checked_add(length)?;
        let source = Source { bucket, key, id: id.parse().ok().filter(|id: &VersionId| !id.is_null())? };
        Some(Reference { source, range: start..start.checked_add(length)?, offset })
    }

    fn encode(&self) -> Encoded {
        let Source { bucket, key, id } = self.source.clone();
        (bucket, key, id.to_string(), self.range.start, self.offset, self.end() - self.offset)
    }
}

impl References {
    /// Describes data for the bucket `into` that is a range of a version in the bucket `from`.
    pub fn to(from: &str, version: &Version, range: Range<u64>, into: &str) -> References {
        let id = version.displaced_id().unwrap_or(version.id);
        let source = Source { bucket: (from != into).then(|| from.into()), key: version.key.clone(), id };
        let is_worthwhile = version.birth.as_ref().is_some_and(|birth| birth.size_bytes >= REFERENCED_BYTES_MIN);
        References(Vec::from_iter(is_worthwhile.then_some(Reference { source, range, offset: 0 })))
    }

    /// Returns the references of a live version. Malformed ones are left out.
    pub fn of(version: &Version) -> References {
        let birth = version.birth.as_ref().filter(|birth| !birth.unknown.is_empty() && version.is_live());
        birth.map(|birth| References::from_fields(birth.unknown.clone())).unwrap_or_default()
    }

    pub fn sources(&self) -> impl Iterator<Item = &Source> {
        self.0.iter().map(|reference| &reference.source)
    }

    /// Returns the ranges of sources that make up the `wanted` bytes, or `None` unless all of them were copied.
    pub fn covering(&self, mut wanted: Range<u64>) -> Option<Vec<(Source, Range<u64>)>> {
        let mut found = Vec::new();
        for reference in &self.0 {
            if !wanted.is_empty() && (reference.offset..reference.end()).contains(&wanted.start) {
                let end = wanted.end.min(reference.end());
                let in_source = |at: u64| reference.range.start + (at - reference.offset);
                found.push((reference.source.clone(), in_source(wanted.start)..in_source(end)));
                wanted.start = end;
            }
        }
        (wanted.is_empty() && !found.is_empty()).then_some(found)
    }

    /// Adds the references of a part that begins at `offset`, and joins ranges that continue each other.
    pub fn append(&mut self, part: References, offset: u64) {
        for mut next in part.0 {
            next.offset += offset;
            match self.0.last_mut().filter(|last| last.source == next.source && last.end() == next.offset) {
                Some(last) if last.range.end == next.range.start => last.range.end = next.range.end,
                _ => self.0.push(next),
            }
        }
        self.0.truncate(REFERENCES_MAX);
    }

    /// Returns the optional fields of a birth with these references.
    pub fn to_fields(&self) -> Fields {
        let mut fields = Fields::default();
        if !self.0.is_empty() {
            fields.put(BIRTH_FIELD, &Vec::from_iter(self.0.iter().map(Reference::encode)));
        }
        fields
    }

    fn from_fields(mut fields: Fields) -> References {
        let encoded: Vec<Encoded> = fields.need(BIRTH_FIELD).unwrap_or_default();
        References(encoded.into_iter().take(REFERENCES_MAX).filter_map(Reference::decode).collect())
    }

    /// Returns the field for a system object, unless there are no references.
    pub fn to_document(&self) -> Option<(String, String)> {
        (!self.0.is_empty()).then(|| (DOCUMENT_FIELD.into(), BASE64.encode(self.to_fields().to_bytes())))
    }

    pub fn from_document(fields: &BTreeMap<String, String>) -> References {
        let stored = fields.get(DOCUMENT_FIELD).and_then(|text| Fields::parse(&BASE64.decode(text).ok()?).ok());
        stored.map(References::from_fields).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(key: &str) -> Source {
        Source { bucket: None, key: key.into(), id: VersionId::from_bytes([1; 16]) }
    }

    fn part(key: &str, range: Range<u64>) -> References {
        References(vec![Reference { source: source(key), range, offset: 0 }])
    }

    #[test]
    fn ten_thousand_consecutive_parts_are_one_reference() {
        let mut whole = References::default();
        (0..10_000).for_each(|number| whole.append(part("a", number * 5..number * 5 + 5), number * 5));
        assert_eq!(References::from_document(&whole.to_document().into_iter().collect()), part("a", 0..50_000));
    }

    #[test]
    fn only_ranges_without_uploaded_bytes_are_covered() {
        let mut whole = part("a", 100..110);
        whole.append(part("b", 110..120), 10);
        whole.append(part("b", 120..130), 25);
        assert_eq!(whole.covering(5..12), Some(vec![(source("a"), 105..110), (source("b"), 110..112)]));
        assert_eq!(whole.covering(25..35), Some(vec![(source("b"), 120..130)]));
        assert_eq!([19..21, 15..30, 30..36, 3..3].map(|range| whole.covering(range)), [None, None, None, None]);
    }

    #[test]
    fn references_that_overflow_or_name_no_fixed_version_are_ignored() {
        let id = source("a").id.to_string();
        for (id, start, offset) in [(&*id, u64::MAX, 0), (&*id, 0, u64::MAX), ("null", 0, 0), ("?", 0, 0)] {
            assert_eq!(Reference::decode((None, "a".into(), id.into(), start, offset, 1)), None);
        }
    }
}
