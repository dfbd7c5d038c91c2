//! Version IDs, hybrid logical clock (HLC) timestamps, and the total order of versions: by HLC, then origin, then
//! version ID.
use super::Version;
use crate::wire::{self, Borrowed, Fields};
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;
use uuid::Uuid;

/// A hybrid logical clock reading: 48 bits of Unix milliseconds, 16 bits of counter.
///
/// Source: Kulkarni et al., "Logical Physical Clocks" (2014).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Hlc(u64);

impl Hlc {
    /// The lowest possible hybrid logical clock (HLC) value.
    pub const ZERO: Hlc = Hlc(0);
    /// Returns the lowest HLC value in the given Unix millisecond.
    pub const fn from_millis(millis: u64) -> Self {
        Hlc(millis << 16)
    }
    /// Creates an HLC value from its 64-bit representation.
    pub const fn from_bits(bits: u64) -> Self {
        Hlc(bits)
    }
    /// Returns the HLC value as a 64-bit integer with the same sort order.
    pub const fn bits(self) -> u64 {
        self.0
    }
    /// Returns the time part of the HLC value, in Unix milliseconds.
    pub const fn millis(self) -> u64 {
        self.0 >> 16
    }
    /// Returns an HLC value with the same logical counter and the given time.
    pub const fn in_millis(self, millis: u64) -> Self {
        Hlc(millis << 16 | self.0 & 0xffff)
    }
    /// Returns the HLC value that directly precedes this one.
    pub const fn before(self) -> Self {
        Hlc(self.0.saturating_sub(1))
    }
    /// Returns the HLC value that directly follows this one. If the logical counter overflows, the time advances by a
    /// millisecond.
    pub const fn next(self) -> Self {
        Hlc(self.0 + 1)
    }
}

impl fmt::Debug for Hlc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.millis(), self.0 & 0xffff)
    }
}

/// The Paxos-style ballot of one write attempt. It is local to a store and does not affect the order of versions.
pub type Ballot = Hlc;

/// The site that created or modified a version. It is opaque to the store, and at most 32 bytes long.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Origin(std::sync::Arc<str>);

impl Origin {
    /// Creates an origin from its name.
    pub fn new(name: &str) -> Self {
        Origin(name.into())
    }
    /// Returns the origin's name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}
impl fmt::Debug for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// An S3 version ID, displayed as 32 hexadecimal digits or as `null`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VersionId(Uuid);

impl VersionId {
    /// The ID of the null version, which is written while versioning is not enabled.
    pub const NULL: VersionId = VersionId(Uuid::nil());
    /// Creates a version ID from a UUID that the `entropy` module generated.
    pub const fn from_uuid(id: Uuid) -> Self {
        VersionId(id)
    }
    /// Whether this is the null version.
    pub fn is_null(self) -> bool {
        self == Self::NULL
    }
    /// Returns the version ID as 16 bytes.
    pub fn as_bytes(&self) -> &[u8; 16] {
        self.0.as_bytes()
    }
    /// Creates a version ID from its 16 bytes.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        VersionId(Uuid::from_bytes(bytes))
    }
}
impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_null() { f.write_str("null") } else { write!(f, "{}", self.0.as_simple()) }
    }
}
impl fmt::Debug for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
/// The error for text that is not a valid version ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid version ID: expected `null` or 32 hexadecimal digits")]
pub struct InvalidVersionId;
impl FromStr for VersionId {
    type Err = InvalidVersionId;
    fn from_str(s: &str) -> Result<Self, InvalidVersionId> {
        if s == "null" {
            return Ok(Self::NULL);
        }
        if s.len() != 32 {
            return Err(InvalidVersionId);
        }
        let id = Uuid::try_parse(s).map_err(|_| InvalidVersionId)?;
        if id.is_nil() { Err(InvalidVersionId) } else { Ok(VersionId(id)) }
    }
}

/// The position of a version among the versions of its key, which is the same at every site.
///
/// This type has no map for unknown fields from newer releases, because orders are compared often. The enclosing type
/// keeps those fields instead ([`Borrowed::take_within`]).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Order {
    /// When the version was created.
    pub hlc: Hlc,
    /// The site that created the version.
    pub origin: Origin,
    /// The version's ID.
    pub version_id: VersionId,
}

impl Order {
    /// Encodes the order as tagged fields.
    pub fn to_fields(&self) -> Fields {
        let mut f = Fields::default();
        self.put(&mut f);
        f
    }
    pub(super) fn put(&self, f: &mut Fields) {
        f.put(1, &self.hlc.bits());
        f.put(2, &self.origin.as_str());
        f.put_bytes(3, self.version_id.as_bytes());
    }
    /// Decodes an order from tagged fields.
    ///
    /// # Errors
    /// [`wire::Error`] when a field is missing or of another type.
    pub fn from_fields(f: Fields) -> Result<Self, wire::Error> {
        Self::take(&mut Borrowed::parse(&f.to_bytes())?)
    }
    pub(super) fn take(f: &mut Borrowed<'_>) -> Result<Self, wire::Error> {
        Ok(Order {
            hlc: Hlc::from_bits(f.need(1)?),
            origin: Origin::new(f.need(2)?),
            version_id: VersionId::from_bytes(f.need_id(3)?),
        })
    }
}

/// Removes and decodes the version ID in field `key`.
pub fn version_id(f: &mut Fields, key: u32) -> Result<VersionId, wire::Error> {
    let bytes = f.take_bytes(key)?.ok_or(wire::Error::Missing(key))?;
    let bytes: [u8; 16] =
        bytes.try_into().map_err(|_| wire::Error::Malformed("invalid version ID: expected 16 bytes".into()))?;
    Ok(VersionId::from_bytes(bytes))
}

/// When and where a mutable part of a version, such as its tags, was last set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp {
    /// The HLC timestamp of the change.
    pub hlc: Hlc,
    /// The site that made the change.
    pub origin: Origin,
    /// Unknown fields from a newer release, which are preserved.
    pub unknown: Fields,
}

/// The optional field of a stamp that marks the removal of a delete marker. Earlier releases keep it and pass it on.
const REMOVES_MARKER: u32 = 3;
/// The optional field of a stamp that marks a permanent delete as part of an erasure.
const IS_ERASURE: u32 = 4;

impl Stamp {
    /// Creates a stamp for a change at `hlc` by `origin`.
    pub fn new(hlc: Hlc, origin: Origin) -> Self {
        Stamp { hlc, origin, unknown: Fields::default() }
    }
    /// Adapts this stamp for a permanent delete of `version`, by recording whether that version is a delete marker.
    /// This is needed because a tombstone may reach a site that never had the version.
    pub fn removing(mut self, version: &Version) -> Stamp {
        if version.is_delete_marker() {
            self.unknown.put(REMOVES_MARKER, &true);
        }
        self
    }
    /// Whether this is the stamp of a permanent delete that removed a delete marker and no data.
    pub fn removes_marker(&self) -> bool {
        self.unknown.clone().take(REMOVES_MARKER).is_ok_and(|flag| flag == Some(true))
    }
    /// Marks the stamp of a permanent delete as part of an erasure, which no site may hold back as a late write.
    pub fn erasing(mut self) -> Stamp {
        self.unknown.put(IS_ERASURE, &true);
        self
    }
    /// Whether this is the stamp of a permanent delete that an erasure has made.
    pub fn is_erasure(&self) -> bool {
        self.unknown.clone().take(IS_ERASURE).is_ok_and(|flag| flag == Some(true))
    }
    /// Returns the earlier of two stamps. If they are equal, their unknown fields are merged.
    pub(super) fn earlier(mut self, other: Stamp) -> Stamp {
        match (self.hlc, &self.origin).cmp(&(other.hlc, &other.origin)) {
            Ordering::Less => self,
            Ordering::Greater => other,
            Ordering::Equal => {
                self.unknown.join(&other.unknown);
                self
            }
        }
    }
    /// Encodes the stamp as tagged fields.
    pub fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        f.put(1, &self.hlc.bits());
        f.put(2, &self.origin.as_str());
        f
    }
    /// Decodes a stamp from tagged fields.
    ///
    /// # Errors
    /// [`wire::Error`] when a field is missing or of another type.
    pub fn from_fields(mut f: Fields) -> Result<Self, wire::Error> {
        Ok(Stamp { hlc: Hlc::from_bits(f.need(1)?), origin: Origin::new(&f.need::<String>(2)?), unknown: f })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_reading_is_the_least_above_and_a_full_counter_carries() {
        let last = Hlc::from_bits(Hlc::from_millis(5).bits() + 0xffff);
        assert_eq!((last.millis(), last.next()), (5, Hlc::from_millis(6)));
        assert_eq!(Hlc::from_millis(6).next().bits(), Hlc::from_millis(6).bits() + 1);
    }

    #[test]
    fn the_golden_stamp_of_an_erasure_has_field_4() {
        let plain = Stamp::new(Hlc::from_millis(5), Origin::new("fra"));
        let mut golden = plain.to_fields();
        golden.put(4, &true);

        assert!(!plain.is_erasure());
        assert_eq!(plain.erasing().to_fields().to_bytes(), golden.to_bytes());
        assert!(Stamp::from_fields(golden).unwrap().is_erasure());
    }

    #[test]
    fn a_version_id_is_read_as_it_is_written_and_nothing_else_is_one() {
        let id = VersionId::from_bytes([0xab; 16]);
        for (id, text) in [(id, "ab".repeat(16)), (VersionId::NULL, "null".into())] {
            assert_eq!((id.to_string(), text.parse()), (text.clone(), Ok(id)));
        }
        let hyphened = "abababab-abab-abab-abab-abababababab";
        for wrong in ["", "Null", &"a".repeat(31), &"g".repeat(32), &"0".repeat(32), hyphened] {
            assert_eq!(wrong.parse::<VersionId>(), Err(InvalidVersionId), "{wrong}");
        }
    }

    #[test]
    fn what_a_log_shows_of_them_is_what_they_are() {
        let hlc = Hlc::from_bits(Hlc::from_millis(5).bits() + 7);
        let shown = format!("{hlc:?} {:?} {:?}", Origin::new("ams"), VersionId::from_bytes([0xab; 16]));
        assert_eq!(shown, format!("5.7 ams {}", "ab".repeat(16)));
    }
}
