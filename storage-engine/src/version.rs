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
#[cfg(test)]
pub(crate) mod tests;

pub use encryption::{Encryption, EncryptionMethod};
pub use guard::{Guards, Purges};
pub use order::{Ballot, Hlc, Order, Origin, Stamp, VersionId};

use crate::wire::{self, Borrowed, Fields};
use std::collections::BTreeMap;

/// What kind of version was born.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VersionKind {
    /// Bytes under a key.
    Object,
    /// From this version on the key reads as absent.
    DeleteMarker,
}

/// One part of an object as it was uploaded; a simple PUT has exactly one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Part {
    /// Part number, 1..=10000; 1 for a simple PUT.
    pub number: u16,
    /// Bytes in the part.
    pub size_bytes: u64,
    /// MD5 of the part, hexadecimal.
    pub etag: String,
    /// Additional checksums of the part: lower-case algorithm (`crc32`, `sha256` …) to base64.
    pub checksums: BTreeMap<String, String>,
    /// How its bytes were sealed under the key of a client; `None`: they were not.
    pub seal: Option<PartSeal>,
    /// Fields of a later format.
    pub unknown: Fields,
}

/// The bytes of a part as a client's key sealed them. So they are stored and sent everywhere.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartSeal {
    /// How many they are, sealed.
    pub size_bytes: u64,
    /// CRC-64/NVME of the sealed bytes.
    pub crc64nvme: u64,
    /// The data key, sealed under the client's.
    pub data_key: Vec<u8>,
    /// Fields of a later format.
    pub unknown: Fields,
}

/// What never changes after a version was made.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Birth {
    /// Position among the versions of the key.
    pub order: Order,
    /// Order of the newest version of the key at the origin when this one was born.
    pub base: Option<Order>,
    /// Object or delete marker.
    pub kind: VersionKind,
    /// Bytes of the object; 0 for a marker.
    pub size_bytes: u64,
    /// ETag without quotes, as S3 makes it: MD5, or MD5 of part MD5s with `-N`.
    pub etag: String,
    /// CRC-64/NVME of the whole body, by which every reader can verify it.
    pub crc64nvme: u64,
    /// Additional checksums the client asked for: lower-case algorithm to base64 (`-N` when composite).
    pub checksums: BTreeMap<String, String>,
    /// Part boundaries; empty for a marker.
    pub parts: Vec<Part>,
    /// Content headers, names in lower case (`content-type`, `cache-control` …).
    pub headers: BTreeMap<String, String>,
    /// User metadata, names in lower case without the `x-amz-meta-` prefix.
    pub metadata: BTreeMap<String, String>,
    /// Retention and legal hold given at the birth.
    pub guards: Guards,
    /// How every store that holds the bytes must encrypt them; `None`: it need not.
    pub encryption: Option<Encryption>,
    /// Which request made it, as far as its ETag does not tell.
    pub made_by: MadeBy,
    /// Fields of a later format.
    pub unknown: Fields,
}

/// Which request made an object: events name it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MadeBy(u32);

impl MadeBy {
    /// A PUT, an upload in parts, or a request of before this was noted.
    pub const UPLOAD: MadeBy = MadeBy(0);
    /// A copy of another object.
    pub const COPY: MadeBy = MadeBy(1);
    /// An HTML form.
    pub const FORM: MadeBy = MadeBy(2);
    /// No request: a lifecycle deleted the null version by this record.
    pub const LIFECYCLE: MadeBy = MadeBy(3);
}

impl Birth {
    /// An object without bytes, or a delete marker, with all other fields empty.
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

    /// Whether each store seals it under keys of its own.
    pub fn is_sealed_by_store(&self) -> bool {
        self.encryption.as_ref().is_some_and(|e| !matches!(e.method, EncryptionMethod::Customer(_)))
    }

    /// How many bytes are stored and sent for it: sealed ones if only a client has the key.
    pub fn sent_bytes(&self) -> u64 {
        let sealed: Option<u64> = self.parts.iter().map(|part| Some(part.seal.as_ref()?.size_bytes)).sum();
        sealed.filter(|_| !self.parts.is_empty()).unwrap_or(self.size_bytes)
    }

    /// The CRC-64/NVME of those bytes.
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
    /// Who set it last.
    pub stamp: Stamp,
    /// The tags.
    pub set: BTreeMap<String, String>,
    /// Fields of a later format.
    pub unknown: Fields,
}

/// The access control list of a version: one text, which is replaced as a whole; the last writer wins. The front door
/// knows what it means.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AccessList {
    /// Who set it last.
    pub stamp: Stamp,
    /// The list.
    pub text: String,
    /// Fields of a later format.
    pub unknown: Fields,
}

/// A version of a key, as far as it is known.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Version {
    /// The object key, at most 1,024 bytes of UTF-8.
    pub key: String,
    /// Id of the version, the same on every site.
    pub id: VersionId,
    /// What was written at its birth; absent while only later components have arrived.
    pub birth: Option<Birth>,
    /// Tags, if any were set.
    pub tags: Option<Tags>,
    /// Its access control list; absent: it belongs to the owner of the bucket and is private.
    pub access: Option<AccessList>,
    /// Retention and legal hold set or lifted after the birth; [`Version::guards`] has all.
    pub later_guards: Guards,
    /// Permanent deletes of this version, including void ones; see [`Version::purged`].
    pub purges: Purges,
    /// Fields of a later format.
    pub unknown: Fields,
}

impl Version {
    /// A version without any component.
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
    /// All guards: those of the birth and those set or lifted later.
    pub fn guards(&self) -> Guards {
        let mut all = self.birth.as_ref().map(|b| b.guards.clone()).unwrap_or_default();
        all.join(&self.later_guards);
        all
    }
    /// The purge that is in effect. `None`: nobody purged the version, or every purge is void because of a guard known
    /// here. A guard that was set on another site at the same time can still void a purge when it arrives.
    pub fn purged(&self) -> Option<&Stamp> {
        if self.purges.is_empty() { None } else { self.purges.effective(&self.guards()) }
    }
    /// Whether it was purged, but a guard voids every purge.
    pub fn has_void_purge(&self) -> bool {
        !self.purges.is_empty() && self.purged().is_none()
    }
    /// Whether S3 may show it: born and not purged.
    pub fn is_live(&self) -> bool {
        self.birth.is_some() && self.purged().is_none()
    }
    /// Whether it is a live delete marker.
    pub fn is_delete_marker(&self) -> bool {
        self.is_live() && self.birth.as_ref().is_some_and(|b| b.kind == VersionKind::DeleteMarker)
    }
    /// Whether `origin` must send some of it to others: it set a component, or there are later guards. Lifting a guard
    /// is recorded under the site that set the guard, so every site that knows guards passes them on.
    pub fn has_origin(&self, origin: &Origin) -> bool {
        self.birth.as_ref().is_some_and(|b| &b.order.origin == origin)
            || self.tags.as_ref().is_some_and(|t| &t.stamp.origin == origin)
            || self.access.as_ref().is_some_and(|a| &a.stamp.origin == origin)
            || self.purges.iter().any(|(_, p)| &p.origin == origin)
            || !self.later_guards.is_empty()
    }
    /// Whether every component was set at `origin`. Later guards belong to no single site.
    pub fn is_wholly_of(&self, origin: &Origin) -> bool {
        self.birth.as_ref().is_none_or(|b| &b.order.origin == origin)
            && self.tags.as_ref().is_none_or(|t| &t.stamp.origin == origin)
            && self.access.as_ref().is_none_or(|a| &a.stamp.origin == origin)
            && self.purges.iter().all(|(_, p)| &p.origin == origin)
            && self.later_guards.is_empty()
    }
    /// Greatest clock reading in any component.
    pub fn max_hlc(&self) -> Hlc {
        let birth = self.birth.as_ref().map_or(Hlc::ZERO, |b| b.order.hlc);
        let tags = self.tags.as_ref().map_or(Hlc::ZERO, |t| t.stamp.hlc);
        let access = self.access.as_ref().map_or(Hlc::ZERO, |a| a.stamp.hlc);
        let purge = self.purges.iter().map(|(_, p)| p.hlc).max().unwrap_or(Hlc::ZERO);
        birth.max(tags).max(access).max(purge).max(self.guards().max_hlc())
    }
    /// CRC-64/NVME of the encoded version; equal on all sites that hold the same state.
    pub fn state_hash(&self) -> u64 {
        crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &self.to_bytes())
    }

    /// The version as bytes; equal versions give equal bytes.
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

    /// A version from its bytes.
    ///
    /// # Errors
    /// [`wire::Error`] when the bytes are not a version; nothing of them is used.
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
    /// A tag set of this format.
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
    /// A list of this format.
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
