//! [`Record`]: a version as a drive stores it. It combines the state that all sites share with local details, such as
//! the ballot and the blobs that hold the data.
mod recent;
mod short;
#[cfg(test)]
mod tests;

pub use recent::{Decoded, Recent};

use crate::version::{Ballot, Encryption, Hlc, Version, VersionId};
use crate::wire::{self, Borrowed, Fields};
use bytes::Bytes;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use uuid::Uuid;

/// A bucket by its UUID; a bucket that is deleted and made again gets another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketId(pub Uuid);

impl BucketId {
    /// The bucket with the store's own documents (buckets, uploads, parts, consumers), as null versions.
    pub const SYSTEM: BucketId = BucketId(Uuid::nil());
}

/// The keys of the documents that say where in a tier bytes are begin with this.
pub const COLD_COPIES: &str = "cold/";
/// The same for packs of tombstones.
pub const PACKS: &str = "packed/";

/// A group of shards, one per drive, that encode the bytes of one part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blob {
    /// Names the shards; every drive holds at most one shard of a blob.
    pub id: Uuid,
    /// Bytes of data before coding.
    pub size_bytes: u64,
    /// Data shards.
    pub k: u8,
    /// Parity shards.
    pub m: u8,
    /// Drive that holds shard 0; shard i is on drive (first + i) mod n.
    pub first: u8,
    /// Data bytes per stripe.
    pub stripe_bytes: u32,
    /// How its bytes are sealed; `None`: they are plain. The other sizes are those of the sealed bytes.
    pub seal: Option<Seal>,
    /// Fields of a later format.
    pub unknown: Fields,
}

impl Blob {
    /// Slot of the drive that holds shard `index` in a set of `drives`.
    pub fn slot(&self, index: usize, drives: usize) -> usize {
        (usize::from(self.first) + index) % drives
    }

    /// Whether the shard of this drive is parity.
    pub fn has_parity_on(&self, slot: usize) -> bool {
        let (k, n) = (usize::from(self.k), usize::from(self.k) + usize::from(self.m));
        (k..n).any(|index| self.slot(index, n) == slot)
    }
}

/// The data key of a blob, sealed under a master key of this store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seal {
    /// Name of the master key.
    pub master_key: String,
    /// The data key, sealed.
    pub data_key: Vec<u8>,
    /// It is sealed for a version, whatever its key; otherwise for the key of the object.
    pub is_of_version: bool,
    /// Fields of a later format.
    pub unknown: Fields,
}

impl Seal {
    /// A data key that is sealed for the key of an object.
    pub fn new(master_key: &str, data_key: Vec<u8>) -> Self {
        Seal { master_key: master_key.into(), data_key, is_of_version: false, unknown: Fields::default() }
    }
    fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        f.put(1, &self.master_key);
        f.put_bytes(2, &self.data_key);
        f.put_some(3, &self.is_of_version.then_some(true));
        f
    }
    fn from_fields(mut f: Fields) -> Result<Self, wire::Error> {
        Ok(Seal {
            master_key: f.need(1)?,
            data_key: f.take_bytes(2)?.ok_or(wire::Error::Missing(2))?,
            is_of_version: f.take(3)?.unwrap_or(false),
            unknown: f,
        })
    }
}

/// A version as one drive holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Bucket of the key.
    pub bucket: BucketId,
    /// The state that all sites share.
    pub version: Version,
    /// The attempt that wrote it here; zero while no birth has been accepted.
    pub ballot: Ballot,
    /// Ballot of the version that a conditional write tested. Zero: there was none; absent: the write was
    /// unconditional.
    pub tested: Option<Ballot>,
    /// The bytes, one blob per part in order.
    pub blobs: Vec<Blob>,
    /// A write quorum is known to hold the record.
    pub acked: bool,
    /// Drives known to lack their shard, one bit per drive.
    pub missing: u32,
    /// Unix milliseconds when the oldest change not yet replicated was committed here.
    pub pending_since: u64,
    /// A write quorum is known to hold exactly the components that joined this version after its birth.
    pub settled: bool,
    /// W3C traceparent of the request that wrote it.
    pub traceparent: Option<String>,
    /// A drive that votes got it late, from the others. There it has no place in the feed, or readers would see it twice.
    pub is_late: bool,
    /// How this store has encrypted a replica that arrived unencrypted, following the default of the bucket.
    pub default_encryption: Option<Box<Encryption>>,
    /// Fields of a later format.
    pub unknown: Fields,
}

impl Record {
    /// A version that is made here is dated by its ballot, unless the clock was ahead. One from another site has its date already.
    pub fn is_likely_a_replica(&self) -> bool {
        self.version.birth.as_ref().is_some_and(|birth| birth.order.hlc != self.ballot)
    }

    /// A record of a version without bytes, not yet flagged acked.
    pub fn new(bucket: BucketId, version: Version, ballot: Ballot) -> Self {
        Record {
            bucket,
            version,
            ballot,
            tested: None,
            blobs: Vec::new(),
            acked: false,
            missing: 0,
            pending_since: ballot.millis(),
            settled: false,
            traceparent: None,
            is_late: false,
            default_encryption: None,
            unknown: Fields::default(),
        }
    }
    /// Key of the object.
    pub fn key(&self) -> &str {
        &self.version.key
    }
    /// Id of the version.
    pub fn id(&self) -> VersionId {
        self.version.id
    }
    /// How the version is encrypted in this store: as its writer asked, or else by the default of the bucket.
    pub fn encryption(&self) -> Option<&Encryption> {
        self.version.birth.as_ref()?.encryption.as_ref().or(self.default_encryption.as_deref())
    }
    /// Whether earlier programs would take it for what it is not: they know no encryption.
    pub fn is_encrypted(&self) -> bool {
        self.encryption().is_some() || self.blobs.iter().any(|blob| blob.seal.is_some())
    }
    /// Whether it is a document that stands in for shards or tombstones which the drives no longer have. Earlier programs would
    /// overlook it.
    pub fn is_stand_in(&self) -> bool {
        self.bucket == BucketId::SYSTEM && [COLD_COPIES, PACKS].iter().any(|kind| self.key().starts_with(kind))
    }

    /// The record as fields, which can say everything.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut f = self.unknown.clone();
        f.put_bytes(1, self.bucket.0.as_bytes());
        f.put_bytes(2, &self.version.to_bytes());
        f.put(3, &self.ballot.bits());
        f.put_some(4, &self.tested.map(Hlc::bits));
        f.put(
            5,
            &self.blobs.iter().map(|b| minicbor::bytes::ByteVec::from(b.to_fields().to_bytes())).collect::<Vec<_>>(),
        );
        f.put(6, &self.acked);
        f.put(7, &self.missing);
        f.put(8, &self.pending_since);
        f.put_some(9, &self.traceparent);
        f.put_some(10, &self.settled.then_some(true));
        f.put_some(11, &self.is_late.then_some(true));
        if let Some(encryption) = &self.default_encryption {
            f.put_fields(12, &encryption.to_fields());
        }
        f.to_bytes()
    }
    /// A record from its fields or from its short form.
    ///
    /// # Errors
    /// [`wire::Error`] when the bytes are no record.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, wire::Error> {
        if bytes.first() == Some(&short::TAG) {
            return short::read(bytes).ok_or_else(|| wire::Error::Malformed("invalid short-form record".into()));
        }
        let mut f = Borrowed::parse(bytes)?;
        Ok(Record {
            bucket: BucketId(Uuid::from_bytes(f.need_id(1)?)),
            version: Version::from_bytes(f.take_bytes(2)?.ok_or(wire::Error::Missing(2))?)?,
            ballot: Hlc::from_bits(f.need(3)?),
            tested: f.take::<u64>(4)?.map(Hlc::from_bits),
            blobs: f.need_list(5, Blob::from_bytes)?,
            acked: f.need(6)?,
            missing: f.need(7)?,
            pending_since: f.need(8)?,
            traceparent: f.take(9)?,
            settled: f.take(10)?.unwrap_or(false),
            is_late: f.take(11)?.unwrap_or(false),
            default_encryption: f.take_fields(12)?.map(Encryption::from_fields).transpose()?.map(Box::new),
            unknown: f.rest(),
        })
    }
}

/// A shared record that is encoded at most once, for all drives that write or return it.
#[derive(Clone)]
pub struct EncodedRecord(Arc<SharedRecord>);

/// The former name of [`EncodedRecord`].
#[deprecated(note = "renamed to `EncodedRecord`")]
pub type Coded = EncodedRecord;

#[derive(Clone)]
struct SharedRecord {
    record: Record,
    bytes: OnceLock<Bytes>,
    /// The same record, flagged acked.
    flagged: OnceLock<EncodedRecord>,
}

impl EncodedRecord {
    /// A record from its bytes, which are kept unchanged.
    ///
    /// # Errors
    /// [`wire::Error`] when the bytes are no record.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, wire::Error> {
        let record = Record::from_bytes(bytes)?;
        let bytes = OnceLock::from(Bytes::copy_from_slice(bytes));
        Ok(EncodedRecord(Arc::new(SharedRecord { record, bytes, flagged: OnceLock::new() })))
    }
    /// The record as drives keep it: in its short form, if it has one.
    pub fn bytes(&self) -> &Bytes {
        self.0.bytes.get_or_init(|| short::write(self).unwrap_or_else(|| self.to_bytes()).into())
    }
    /// Whether its bytes are the short form, which earlier programs cannot read.
    pub fn has_short_form(&self) -> bool {
        self.bytes().first() == Some(&short::TAG)
    }
    /// The record flagged acked. It is made once and shared, since every drive that holds the record flags it.
    pub fn flagged(&self) -> EncodedRecord {
        if self.acked {
            return self.clone();
        }
        let flag = || Record { acked: true, ..self.0.record.clone() }.into();
        self.0.flagged.get_or_init(flag).clone()
    }
    /// The record itself; a copy if others hold it too.
    pub fn into_record(self) -> Record {
        Arc::try_unwrap(self.0).map_or_else(|shared| shared.record.clone(), |own| own.record)
    }
    /// The record for changing it; other holders keep the old one.
    pub fn to_mut(&mut self) -> &mut Record {
        let shared = Arc::make_mut(&mut self.0);
        (shared.bytes, shared.flagged) = (OnceLock::new(), OnceLock::new());
        &mut shared.record
    }
    /// Whether both share one record in memory, which makes them equal without a comparison.
    pub fn is_shared_with(&self, other: &EncodedRecord) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl From<Record> for EncodedRecord {
    fn from(record: Record) -> Self {
        EncodedRecord(Arc::new(SharedRecord { record, bytes: OnceLock::new(), flagged: OnceLock::new() }))
    }
}

// Equality ignores whether a record is encoded yet.
impl PartialEq for EncodedRecord {
    fn eq(&self, other: &Self) -> bool {
        self.is_shared_with(other) || **self == **other
    }
}

impl Deref for EncodedRecord {
    type Target = Record;
    fn deref(&self) -> &Record {
        &self.0.record
    }
}

impl fmt::Debug for EncodedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

impl Blob {
    fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        f.put_bytes(1, self.id.as_bytes());
        f.put(2, &self.size_bytes);
        f.put(3, &self.k);
        f.put(4, &self.m);
        f.put(5, &self.first);
        f.put(6, &self.stripe_bytes);
        if let Some(seal) = &self.seal {
            f.put_fields(7, &seal.to_fields());
        }
        f
    }
    fn from_bytes(bytes: &[u8]) -> Result<Self, wire::Error> {
        let mut f = Borrowed::parse(bytes)?;
        Ok(Blob {
            id: Uuid::from_bytes(f.need_id(1)?),
            size_bytes: f.need(2)?,
            k: f.need(3)?,
            m: f.need(4)?,
            first: f.need(5)?,
            stripe_bytes: f.need(6)?,
            seal: f.take_fields(7)?.map(Seal::from_fields).transpose()?,
            unknown: f.rest(),
        })
    }
}
