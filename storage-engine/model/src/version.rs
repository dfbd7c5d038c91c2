//! [`Version`]: the state of an object version that all sites share. This module uses no I/O, clock or randomness.
//!
//! A version is a state-based CRDT. Its *birth* is the immutable part written at creation: order, size, ETag and
//! metadata. Tags, the ACL, Object Lock settings (*guards*) and permanent deletes (*purges*) are separate components,
//! which are merged independently (`version/merge.rs`) and may arrive in any order. A component that arrives before the
//! birth is stored, and takes effect once the birth arrives. Local details, such as the ballot and the shards, are in
//! `record.rs`.
pub mod encryption;
mod expiry;
pub mod guard;
pub mod merge;
pub mod null;
pub mod order;
mod restored;
#[cfg(test)]
pub(crate) mod tests;
mod visibility;

pub use encryption::{Encryption, EncryptionMethod};
pub use guard::{Guards, Purges};
pub use order::{Ballot, Hlc, Order, Origin, Stamp, VersionId};
pub use visibility::Succession;

use crate::wire::{self, Borrowed, Fields};
use std::collections::BTreeMap;

/// Whether a version is an object or a delete marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VersionKind {
    /// A regular object with data.
    Object,
    /// A delete marker, which makes the key appear absent while it is the latest version.
    DeleteMarker,
}

/// One part of an object as it was uploaded. An object from a single PUT has exactly one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Part {
    /// The part number, from 1 to 10,000. It is 1 for an object from a single PUT.
    pub number: u16,
    /// The size of the part in bytes.
    pub size_bytes: u64,
    /// The MD5 of the part, in hexadecimal.
    pub etag: String,
    /// The part's additional checksums in base64, by lower-case algorithm name (such as `crc32` or `sha256`).
    pub checksums: BTreeMap<String, String>,
    /// How the part is encrypted with a customer-provided key (SSE-C), or `None` if it is not.
    pub seal: Option<PartSeal>,
    /// Unknown fields from a newer release, which are preserved.
    pub unknown: Fields,
}

/// Describes a part that is encrypted with a customer-provided key (SSE-C). All sites store and send the same
/// ciphertext.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartSeal {
    /// The size of the ciphertext.
    pub size_bytes: u64,
    /// The CRC-64/NVME of the ciphertext.
    pub crc64nvme: u64,
    /// The data key, wrapped with the customer-provided key.
    pub data_key: Vec<u8>,
    /// Unknown fields from a newer release, which are preserved.
    pub unknown: Fields,
}

/// The immutable part of a version, which is written when the version is created.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Birth {
    /// The version's position in the order of its key's versions.
    pub order: Order,
    /// The sort position of the version that was the key's newest, at the origin site, when this version was created.
    /// It is used to detect concurrent writes.
    pub base: Option<Order>,
    /// Whether the version is an object or a delete marker.
    pub kind: VersionKind,
    /// The object's size in bytes, or 0 for a delete marker.
    pub size_bytes: u64,
    /// The S3 ETag without quotes: the MD5 of the data or, for a multipart upload of N parts, the MD5 of the parts'
    /// MD5s followed by `-N`.
    pub etag: String,
    /// The CRC-64/NVME of the object's data, which every reader can use to verify it.
    pub crc64nvme: u64,
    /// The additional checksums that the client requested, in base64, by lower-case algorithm name. A composite
    /// checksum of N parts ends in `-N`.
    pub checksums: BTreeMap<String, String>,
    /// The object's parts in order. Empty for a delete marker.
    pub parts: Vec<Part>,
    /// The object's content headers, such as `content-type` and `cache-control`, by lower-case name.
    pub headers: BTreeMap<String, String>,
    /// User metadata, names in lower case without the `x-amz-meta-` prefix.
    pub metadata: BTreeMap<String, String>,
    /// The retention and legal hold that were set when the version was created.
    pub guards: Guards,
    /// How every store must encrypt the version's data, or `None` if encryption is not required.
    pub encryption: Option<Encryption>,
    /// The kind of request that created the version, where the ETag does not reveal it.
    pub made_by: MadeBy,
    /// Unknown fields from a newer release, which are preserved.
    pub unknown: Fields,
}

/// The kind of request that created an object, as reported in event notifications.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MadeBy(u32);

impl MadeBy {
    /// A PUT or multipart upload, or any request from before this field existed.
    pub const UPLOAD: MadeBy = MadeBy(0);
    /// A copy of another object.
    pub const COPY: MadeBy = MadeBy(1);
    /// An HTML form upload (PostObject).
    pub const FORM: MadeBy = MadeBy(2);
    /// Not a request: a lifecycle rule wrote this record to delete the null version.
    pub const LIFECYCLE: MadeBy = MadeBy(3);
    /// Not a request: this is a stub, which replaces a version that has left its erasure set. It never leaves the store.
    pub const STUB: MadeBy = MadeBy(4);
}

/// The optional field of a [`Birth`] that marks a conditional write. Earlier releases keep it and pass it on.
const IS_CONDITIONAL: u32 = 14;
/// The optional field of a [`Birth`] that marks a delete marker which hid no object. Earlier releases pass it on too.
const HIDES_NOTHING: u32 = 15;
// Field 16 names the sources of a copy. The object layer reads and writes it.
/// The optional field of a [`Birth`] that names the version which a restore has brought back. Earlier releases pass it on too.
const RESTORED_FROM: u32 = 17;
/// The optional field of a [`Birth`] that marks a version which only hides a lost site's late write. Earlier releases
/// pass it on too.
const IS_COVER: u32 = 20;
// Fields 21 and 22 are in `version/visibility.rs`, and fields 23 and 24 in `version/restored.rs`.

impl Birth {
    /// Records that the version was created by a request with a precondition, such as `If-None-Match`.
    pub fn set_conditional(&mut self) {
        self.unknown.put(IS_CONDITIONAL, &true);
    }

    /// Whether the version was created by a request with a precondition. Earlier releases did not record this.
    pub fn is_conditional(&self) -> bool {
        self.has_flag(IS_CONDITIONAL)
    }

    /// Records that this delete marker's key had no versions, or had already been deleted by a client. The markers of a
    /// restore have this flag too, because such a marker does not count towards a mass delete.
    pub fn set_hides_nothing(&mut self) {
        self.unknown.put(HIDES_NOTHING, &true);
    }

    /// Whether this delete marker is known to have hidden no object at the site that created it.
    pub fn hides_nothing(&self) -> bool {
        self.has_flag(HIDES_NOTHING)
    }

    /// Records that a restore created this version as a copy of an earlier one.
    pub fn set_restored_from(&mut self, id: VersionId) {
        self.unknown.put_bytes(RESTORED_FROM, id.as_bytes());
    }

    /// Returns the version that a restore has brought back as this one. Release 0.3 does not record it.
    pub fn restored_from(&self) -> Option<VersionId> {
        if self.unknown.is_empty() {
            return None;
        }
        let bytes = self.unknown.clone().take_bytes(RESTORED_FROM).ok()??;
        Some(VersionId::from_bytes(bytes.try_into().ok()?))
    }

    /// Records that no client wrote this version: it only keeps a lost site's late write from being current.
    pub fn set_cover(&mut self) {
        self.unknown.put(IS_COVER, &true);
    }

    /// Whether the version is known to exist only to hide a lost site's late write. Release 0.3 does not record this.
    pub fn is_cover(&self) -> bool {
        self.has_flag(IS_COVER)
    }

    /// Whether this version sorts above `other`, although its site had neither that one nor a newer one when it was written.
    pub fn overtakes(&self, other: &Order) -> bool {
        self.order > *other && self.base.as_ref() < Some(other)
    }

    fn has_flag(&self, field: u32) -> bool {
        !self.unknown.is_empty() && self.unknown.clone().take(field).is_ok_and(|flag| flag == Some(true))
    }

    /// Creates the immutable part of an empty object or a delete marker, with all other fields empty.
    pub fn blank(order: Order, kind: VersionKind) -> Self {
        Birth {
            order,
            base: None,
            kind,
            size_bytes: 0,
            etag: String::new(),
            crc64nvme: 0,
            checksums: BTreeMap::new(),
            parts: Vec::new(),
            headers: BTreeMap::new(),
            metadata: BTreeMap::new(),
            guards: Guards::default(),
            encryption: None,
            made_by: MadeBy::UPLOAD,
            unknown: Fields::default(),
        }
    }

    /// Whether each store encrypts the version with its own master keys (SSE-S3 or SSE-KMS).
    pub fn is_sealed_by_store(&self) -> bool {
        self.encryption.as_ref().is_some_and(|e| !matches!(e.method, EncryptionMethod::Customer(_)))
    }

    /// Returns the number of bytes that are replicated for the version. For SSE-C, this is the size of the ciphertext.
    pub fn sent_bytes(&self) -> u64 {
        let sealed: Option<u64> = self.parts.iter().map(|part| Some(part.seal.as_ref()?.size_bytes)).sum();
        sealed.filter(|_| !self.parts.is_empty()).unwrap_or(self.size_bytes)
    }

    /// Returns the CRC-64/NVME of the replicated bytes, which for SSE-C are the ciphertext.
    pub fn sent_crc64nvme(&self) -> u64 {
        let mut seals = self.parts.iter().filter_map(|part| part.seal.as_ref());
        let Some(first) = seals.next() else { return self.crc64nvme };
        seals.fold(first.crc64nvme, |crc, seal| {
            crc_fast::checksum_combine(crc_fast::CrcAlgorithm::Crc64Nvme, crc, seal.crc64nvme, seal.size_bytes)
        })
    }
}

/// The tag set of a version. It is replaced as a whole; the last writer wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tags {
    /// When and where the tags were last set.
    pub stamp: Stamp,
    /// The tag values, by tag key.
    pub set: BTreeMap<String, String>,
    /// Unknown fields from a newer release, which are preserved.
    pub unknown: Fields,
}

/// The ACL of a version, as opaque text that the `s3` module interprets. It is replaced as a whole, and the last writer
/// wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AccessList {
    /// When and where the ACL was last set.
    pub stamp: Stamp,
    /// The encoded ACL.
    pub text: String,
    /// Unknown fields from a newer release, which are preserved.
    pub unknown: Fields,
}

/// The replicated state of one object version, as far as this site knows it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Version {
    /// The object key, at most 1,024 bytes of UTF-8.
    pub key: String,
    /// The version ID, which is the same at every site.
    pub id: VersionId,
    /// The immutable part of the version, written at its creation. It is absent if only tag, Object Lock or delete
    /// changes have arrived so far.
    pub birth: Option<Birth>,
    /// The version's tags, or `None` if they were never set.
    pub tags: Option<Tags>,
    /// The version's ACL. If absent, the version is private and belongs to the bucket owner.
    pub access: Option<AccessList>,
    /// Changes to retention and legal hold after the version was created. [`Version::guards`] returns the combined
    /// state.
    pub later_guards: Guards,
    /// The permanent deletes of this version, including those that a lock cancelled. See [`Version::purged`].
    pub purges: Purges,
    /// Unknown fields from a newer release, which are preserved.
    pub unknown: Fields,
}

impl Version {
    /// Creates a version that has only a key and an ID.
    pub fn blank(key: &str, id: VersionId) -> Self {
        Version {
            key: key.into(),
            id,
            birth: None,
            tags: None,
            access: None,
            later_guards: Guards::default(),
            purges: Purges::default(),
            unknown: Fields::default(),
        }
    }
    /// Returns the version's current Object Lock state: the retention and legal hold set at creation, merged with all
    /// later changes.
    pub fn guards(&self) -> Guards {
        let mut all = self.birth.as_ref().map(|b| b.guards.clone()).unwrap_or_default();
        all.join(&self.later_guards);
        all
    }
    /// Returns the permanent delete that is in effect. It is `None` if there was none, or if a known lock cancels all
    /// of them. A lock that was set concurrently at another site can still cancel a delete when it arrives.
    pub fn purged(&self) -> Option<&Stamp> {
        if self.purges.is_empty() { None } else { self.purges.effective(&self.guards()) }
    }
    /// Whether the version has permanent deletes, but a retention or legal hold cancels all of them.
    pub fn has_void_purge(&self) -> bool {
        !self.purges.is_empty() && self.purged().is_none()
    }
    /// Whether the version is visible in S3: its creation record (`birth`) has arrived, and it is not permanently
    /// deleted.
    pub fn is_live(&self) -> bool {
        self.birth.as_ref().is_some_and(|birth| birth.made_by != MadeBy::STUB) && self.purged().is_none()
    }
    /// Whether this only records that the version has left an erasure set.
    pub fn is_stub(&self) -> bool {
        self.birth.as_ref().is_some_and(|birth| birth.made_by == MadeBy::STUB)
    }
    /// Returns the version's stub. It keeps the Object Lock state, because drives refuse a record that drops any.
    pub fn to_stub(&self) -> Version {
        let birth = self.birth.as_ref().map(|birth| Birth {
            guards: birth.guards.clone(),
            made_by: MadeBy::STUB,
            ..Birth::blank(birth.order.clone(), VersionKind::DeleteMarker)
        });
        Version { birth, later_guards: self.later_guards.clone(), ..Version::blank(&self.key, self.id) }
    }
    /// Whether the version is a delete marker that has not been removed.
    pub fn is_delete_marker(&self) -> bool {
        self.is_live() && self.birth.as_ref().is_some_and(|b| b.kind == VersionKind::DeleteMarker)
    }
    /// Whether the site `origin` must replicate this version. It must if it created or modified the version, or if the
    /// version's Object Lock state has changed since creation. Every site forwards Object Lock changes, because the
    /// removal of a lock does not record which site removed it.
    pub fn has_origin(&self, origin: &Origin) -> bool {
        self.birth.as_ref().is_some_and(|b| &b.order.origin == origin)
            || self.tags.as_ref().is_some_and(|t| &t.stamp.origin == origin)
            || self.access.as_ref().is_some_and(|a| &a.stamp.origin == origin)
            || self.purges.iter().any(|(_, p)| &p.origin == origin)
            || !self.later_guards.is_empty()
    }
    /// Whether only the site `origin` has created or modified this version. Always `false` if the Object Lock state has
    /// changed since creation, because such changes cannot be attributed to one site.
    pub fn is_wholly_of(&self, origin: &Origin) -> bool {
        self.birth.as_ref().is_none_or(|b| &b.order.origin == origin)
            && self.tags.as_ref().is_none_or(|t| &t.stamp.origin == origin)
            && self.access.as_ref().is_none_or(|a| &a.stamp.origin == origin)
            && self.purges.iter().all(|(_, p)| &p.origin == origin)
            && self.later_guards.is_empty()
    }
    /// Returns the newest HLC timestamp in any part of the version.
    pub fn max_hlc(&self) -> Hlc {
        let birth = self.birth.as_ref().map_or(Hlc::ZERO, |b| b.order.hlc);
        let tags = self.tags.as_ref().map_or(Hlc::ZERO, |t| t.stamp.hlc);
        let access = self.access.as_ref().map_or(Hlc::ZERO, |a| a.stamp.hlc);
        let purge = self.purges.iter().map(|(_, p)| p.hlc).max().unwrap_or(Hlc::ZERO);
        birth.max(tags).max(access).max(purge).max(self.guards().max_hlc())
    }
    /// Returns the CRC-64/NVME of the encoded version. It is equal at all sites that have the same state.
    pub fn state_hash(&self) -> u64 {
        crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &self.to_bytes())
    }

    /// Encodes the version deterministically, so equal versions give equal bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut f = self.unknown.clone();
        f.put(1, &self.key);
        f.put_bytes(2, self.id.as_bytes());
        if let Some(b) = &self.birth {
            f.put_fields(3, &b.to_fields());
        }
        if let Some(t) = &self.tags {
            f.put_fields(4, &t.to_fields());
        }
        // A purge by somebody who had seen no guards keeps the format from before guards existed.
        let (plain, seeing) = self.purges.to_parts();
        if let Some(stamp) = plain {
            f.put_fields(5, &stamp.to_fields());
        }
        if !self.later_guards.is_empty() {
            f.put_fields(6, &self.later_guards.to_fields());
        }
        if !seeing.is_empty() {
            f.put(7, &seeing);
        }
        if let Some(a) = &self.access {
            f.put_fields(8, &a.to_fields());
        }
        f.to_bytes()
    }

    /// Decodes a version.
    ///
    /// # Errors
    /// [`wire::Error`] if the bytes are malformed.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, wire::Error> {
        let mut f = Borrowed::parse(bytes)?;
        Ok(Version {
            key: f.need(1)?,
            id: VersionId::from_bytes(f.need_id(2)?),
            birth: f.take_bytes(3)?.map(Birth::from_bytes).transpose()?,
            tags: f.take_fields(4)?.map(Tags::from_fields).transpose()?,
            purges: {
                let plain = f.take_fields(5)?.map(Stamp::from_fields).transpose()?;
                Purges::from_parts(plain, f.take(7)?.unwrap_or_default())?
            },
            later_guards: f.take_fields(6)?.map(Guards::from_fields).transpose()?.unwrap_or_default(),
            access: f.take_fields(8)?.map(AccessList::from_fields).transpose()?,
            unknown: f.rest(),
        })
    }
}

impl Birth {
    fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        f.put_within(1, |g| self.order.put(g));
        if let Some(base) = &self.base {
            f.put_within(2, |g| base.put(g));
        }
        f.put(3, &matches!(self.kind, VersionKind::DeleteMarker));
        f.put(4, &self.size_bytes);
        f.put(5, &self.etag);
        f.put(6, &self.crc64nvme);
        f.put(7, &self.checksums);
        f.put(
            8,
            &self.parts.iter().map(|p| minicbor::bytes::ByteVec::from(p.to_fields().to_bytes())).collect::<Vec<_>>(),
        );
        f.put(9, &self.headers);
        f.put(10, &self.metadata);
        if !self.guards.is_empty() {
            f.put_fields(11, &self.guards.to_fields());
        }
        if let Some(encryption) = &self.encryption {
            f.put_fields(12, &encryption.to_fields());
        }
        if self.made_by != MadeBy::UPLOAD {
            f.put(13, &self.made_by.0);
        }
        f
    }
    fn from_bytes(bytes: &[u8]) -> Result<Self, wire::Error> {
        let mut f = Borrowed::parse(bytes)?;
        Ok(Birth {
            order: f.take_within(1, Order::take)?.ok_or(wire::Error::Missing(1))?,
            base: f.take_within(2, Order::take)?,
            kind: if f.need(3)? { VersionKind::DeleteMarker } else { VersionKind::Object },
            size_bytes: f.need(4)?,
            etag: f.need(5)?,
            crc64nvme: f.need(6)?,
            checksums: f.need(7)?,
            parts: f.need_list(8, Part::from_bytes)?,
            headers: f.need(9)?,
            metadata: f.need(10)?,
            guards: f.take_fields(11)?.map(Guards::from_fields).transpose()?.unwrap_or_default(),
            encryption: f.take_fields(12)?.map(Encryption::from_fields).transpose()?,
            made_by: MadeBy(f.take(13)?.unwrap_or_default()),
            unknown: f.rest(),
        })
    }
}

impl Tags {
    /// Creates a tag set that was written at `stamp`.
    pub fn new(stamp: Stamp, set: BTreeMap<String, String>) -> Self {
        Tags { stamp, set, unknown: Fields::default() }
    }
    fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        f.put_fields(1, &self.stamp.to_fields());
        f.put(2, &self.set);
        f
    }
    fn from_fields(mut f: Fields) -> Result<Self, wire::Error> {
        let stamp = f.take_fields(1)?.ok_or(wire::Error::Missing(1))?;
        Ok(Tags { stamp: Stamp::from_fields(stamp)?, set: f.need(2)?, unknown: f })
    }
}

impl AccessList {
    /// Creates an ACL that was written at `stamp`.
    pub fn new(stamp: Stamp, text: String) -> Self {
        AccessList { stamp, text, unknown: Fields::default() }
    }
    fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        f.put_fields(1, &self.stamp.to_fields());
        f.put(2, &self.text);
        f
    }
    fn from_fields(mut f: Fields) -> Result<Self, wire::Error> {
        let stamp = f.take_fields(1)?.ok_or(wire::Error::Missing(1))?;
        Ok(AccessList { stamp: Stamp::from_fields(stamp)?, text: f.need(2)?, unknown: f })
    }
}

impl Part {
    fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        f.put(1, &self.number);
        f.put(2, &self.size_bytes);
        f.put(3, &self.etag);
        f.put(4, &self.checksums);
        if let Some(seal) = &self.seal {
            f.put_fields(5, &seal.to_fields());
        }
        f
    }
    fn from_bytes(bytes: &[u8]) -> Result<Self, wire::Error> {
        let mut f = Borrowed::parse(bytes)?;
        Ok(Part {
            number: f.need(1)?,
            size_bytes: f.need(2)?,
            etag: f.need(3)?,
            checksums: f.need(4)?,
            seal: f.take_fields(5)?.map(PartSeal::from_fields).transpose()?,
            unknown: f.rest(),
        })
    }
}

impl PartSeal {
    fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        f.put(1, &self.size_bytes);
        f.put(2, &self.crc64nvme);
        f.put_bytes(3, &self.data_key);
        f
    }
    fn from_fields(mut f: Fields) -> Result<Self, wire::Error> {
        Ok(PartSeal {
            size_bytes: f.need(1)?,
            crc64nvme: f.need(2)?,
            data_key: f.take_bytes(3)?.ok_or(wire::Error::Missing(3))?,
            unknown: f,
        })
    }
}
