//! [`Record`]: a version as a drive stores it. It combines the state that all sites share with local details, such as
//! the ballot and the blobs that hold the data.
pub mod description;
pub mod reading;
mod recent;
mod short;
#[cfg(test)]
mod tests;

pub use recent::{Decoded, Recent};
pub use short::RecordSummary;

use crate::version::{Ballot, Encryption, Hlc, Version, VersionId};
use crate::wire::{self, Borrowed, Fields};
use bytes::Bytes;
use sha2::{Digest as _, Sha256};
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use uuid::Uuid;

/// The UUID of a bucket. A recreated bucket gets a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketId(pub Uuid);

impl BucketId {
    /// The internal bucket that stores system objects (buckets, uploads, parts, consumers) as null versions.
    pub const SYSTEM: BucketId = BucketId(Uuid::nil());

    /// Returns the ID of the hidden bucket that keeps the removed versions of all buckets with this name.
    pub fn shadow_of(name: &str) -> BucketId {
        let hash = Sha256::digest(name);
        let mut bytes: [u8; 16] = std::array::from_fn(|at| hash[at]);
        bytes[6..8].copy_from_slice(&SHADOW_MARK);
        BucketId(Uuid::from_bytes(bytes))
    }

    /// Whether this ID comes from [`BucketId::shadow_of`].
    pub fn is_shadow(self) -> bool {
        self.0.as_bytes()[6..8] == SHADOW_MARK
    }
}

/// Bytes 6 and 7 of a shadow bucket's ID. They make it a UUID of version 8, which no other bucket has.
const SHADOW_MARK: [u8; 2] = [0x80, 0x5d];
/// The key prefix of the system objects that list shadow buckets and recoverable deleted buckets.
pub const RECOVERABLE: &str = "recoverable/";
/// The key prefix of the system objects that keep what an ordered change feed has not delivered yet.
pub const UNSENT: &str = "unsent/";
/// The key prefix of the system objects that locate a version's data in a storage tier.
pub const COLD_COPIES: &str = "cold/";
/// The key prefix of the system objects that hold tombstone packs, which are archives of deleted versions.
pub const PACKS: &str = "packed/";
/// The key of the system object that lists the store's pools.
pub const POOL_MAP: &str = "pools";
/// The prefix of the system objects that hold the replicator's journal.
pub const JOURNAL: &str = "journal/";
/// The prefixes of the system objects that say which site is active, and which one decides conditional writes.
pub const SITE_ROLES: &str = "site-roles/";
pub const DECIDING_SITES: &str = "deciding-site/";
/// The key of the system object with the managed accounts, and the prefix of the pages of their log.
pub const ACCOUNTS: &str = "accounts";
pub const ACCOUNT_PAGES: &str = "account-pages/";
/// The prefix of each pool's spare copies of system objects. The ID of the pool and the key of the original follow.
pub const SPARES: &str = "spare/";
/// The [`Record::traceparent`] of a record whose last change was a move between pools, and no request.
pub const MOVED: &str = "moved";
/// The optional field of a [`Blob`] with the ID that it had before it was first moved.
const FIRST_ID: u32 = 32;

/// The stored data of one part of an object: a group of erasure-coded shards, one per drive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blob {
    /// The blob's ID. Each drive stores at most one shard of a blob.
    pub id: Uuid,
    /// The size of the data before erasure coding.
    pub size_bytes: u64,
    /// The number of data shards.
    pub k: u8,
    /// The number of parity shards.
    pub m: u8,
    /// The slot of the drive that holds shard 0. With n drives, shard i is on drive (`first` + i) mod n.
    pub first: u8,
    /// The number of data bytes in each full stripe.
    pub stripe_bytes: u32,
    /// The blob's wrapped data key, or `None` if it is unencrypted. If it is encrypted, the other sizes refer to the
    /// ciphertext.
    pub seal: Option<Seal>,
    /// Unknown fields from a newer release, which are preserved.
    pub unknown: Fields,
}

impl Blob {
    /// Returns the ID by which a storage tier knows the blob. It differs from `id` after a move between pools.
    pub fn first_id(&self) -> Uuid {
        let stored = self.unknown.clone().take_bytes(FIRST_ID).ok().flatten();
        stored.and_then(|bytes| Uuid::from_slice(&bytes).ok()).unwrap_or(self.id)
    }

    pub fn set_first_id(&mut self, id: Uuid) {
        self.unknown.put_bytes(FIRST_ID, id.as_bytes());
    }

    /// Returns the slot of the drive that holds shard `index`, in a set of `drives` drives.
    pub fn slot(&self, index: usize, drives: usize) -> usize {
        (usize::from(self.first) + index) % drives
    }

    /// Whether the drive in `slot` stores a parity shard of this blob.
    pub fn has_parity_on(&self, slot: usize) -> bool {
        let (k, n) = (usize::from(self.k), usize::from(self.k) + usize::from(self.m));
        (k..n).any(|index| self.slot(index, n) == slot)
    }
}

/// The data key of an encrypted blob, wrapped with one of this store's master keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seal {
    /// The name of the master key that wraps the data key.
    pub master_key: String,
    /// The wrapped data key.
    pub data_key: Vec<u8>,
    /// Whether the wrapping is bound to the version ID. Otherwise it is bound to the object key.
    pub is_of_version: bool,
    /// Unknown fields from a newer release, which are preserved.
    pub unknown: Fields,
}

impl Seal {
    /// Creates a wrapped data key that is bound to an object key.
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

/// A version as a drive stores it: the replicated state plus this store's local details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The bucket that contains the object.
    pub bucket: BucketId,
    /// The state that all sites share.
    pub version: Version,
    /// The Paxos ballot of the write attempt that stored the record here. Zero if only tag, Object Lock or delete
    /// changes of the version have arrived.
    pub ballot: Ballot,
    /// For a conditional write, the ballot of the version that its condition was checked against, or zero if the key
    /// had none. `None` for an unconditional write.
    pub tested: Option<Ballot>,
    /// The object's data, as one blob per part in order.
    pub blobs: Vec<Blob>,
    /// Whether a write quorum is known to have stored the record.
    pub acked: bool,
    /// A bitmask of the drives that are known to lack their shard. Its highest bit marks a staged record.
    pub missing: u32,
    /// When the version's oldest unreplicated change was committed in this store, in Unix milliseconds.
    pub pending_since: u64,
    /// Whether a write quorum is known to have exactly this record's later changes (tags, locks, deletes).
    pub settled: bool,
    /// The W3C traceparent of the request that wrote the record, or last changed it.
    pub traceparent: Option<String>,
    /// The clock reading at which this store last merged tags, locks or purges into the record, or zero. Those have no
    /// ballot, and their stamps may come from another site, so the change feed could not order them otherwise.
    pub merged_at: Hlc,
    /// Whether the drive missed the original write and received this record through healing. The record is then left
    /// out of this drive's change feed, to avoid duplicates.
    pub is_late: bool,
    /// The encryption that this store applied, by the bucket's default, to a replica that arrived unencrypted, or with
    /// SSE-S3 in a bucket that names a key.
    pub default_encryption: Option<Box<Encryption>>,
    /// Unknown fields from a newer release, which are preserved.
    pub unknown: Fields,
}

impl Record {
    /// Whether the record is probably a replica from another site, judged by its timestamp. A version written here has
    /// its ballot as its timestamp, unless the clock was ahead. A replica keeps the timestamp from its origin.
    pub fn is_likely_a_replica(&self) -> bool {
        self.version.birth.as_ref().is_some_and(|birth| birth.order.hlc != self.ballot)
    }

    /// Creates a record that has no data and is not yet flagged as committed.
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
            merged_at: Hlc::ZERO,
            is_late: false,
            default_encryption: None,
            unknown: Fields::default(),
        }
    }
    /// Returns the object key.
    pub fn key(&self) -> &str {
        &self.version.key
    }
    /// Returns the version ID.
    pub fn id(&self) -> VersionId {
        self.version.id
    }
    /// Returns how this store encrypts the version: by the bucket's default if that was applied, or as its writer requested.
    pub fn encryption(&self) -> Option<&Encryption> {
        self.default_encryption.as_deref().or(self.version.birth.as_ref()?.encryption.as_ref())
    }
    /// Whether the record is encrypted. Releases without encryption support would misread it as plaintext.
    pub fn is_encrypted(&self) -> bool {
        self.encryption().is_some() || self.blobs.iter().any(|blob| blob.seal.is_some())
    }
    /// Whether the record is a system object that locates data in a storage tier or archives tombstones. Both kinds
    /// stand in for data that is no longer on the drives, and older releases would overlook them.
    pub fn is_stand_in(&self) -> bool {
        self.bucket == BucketId::SYSTEM && [COLD_COPIES, PACKS].iter().any(|kind| self.key().starts_with(kind))
    }

    /// Returns the clock reading at which this store last wrote or changed the record.
    pub fn changed_at(&self) -> Hlc {
        self.merged_at.max(self.ballot)
    }

    /// Raises [`Self::merged_at`] to `at`, unless the last change was a move between pools, which has no reading.
    pub(crate) fn note_merge(&mut self, at: Hlc) {
        if self.traceparent.as_deref() != Some(MOVED) {
            self.merged_at = self.merged_at.max(at);
        }
    }

    /// Takes over the traceparent and the clock reading of the last change of `other`.
    pub(crate) fn copy_last_change(&mut self, other: &Record) {
        self.traceparent = other.traceparent.clone();
        self.merged_at = other.merged_at;
    }

    /// Whether the version came from another pool, or left for one, and has not changed since.
    pub fn is_moved(&self) -> bool {
        self.traceparent.as_deref() == Some(MOVED) || self.version.is_stub()
    }

    /// Whether the record is the list of the store's pools. Older releases would take its set for the whole store.
    pub fn is_pool_map(&self) -> bool {
        self.bucket == BucketId::SYSTEM && self.key() == POOL_MAP
    }

    /// Whether a full drive stores the record, because it frees space or leads to more.
    pub fn may_use_reserve(&self) -> bool {
        let version = &self.version;
        // Deleted data is only freed once it is replicated, and the replicator cannot work without its journal. A full pool
        // needs its spare copies as much as any other, and a full site must be able to give up its roles.
        let is_vital = self.bucket == BucketId::SYSTEM
            && [JOURNAL, SITE_ROLES, DECIDING_SITES, SPARES, RECOVERABLE, UNSENT]
                .iter()
                .any(|it| self.key().starts_with(it));
        // A kept record adds no data, and precedes a delete.
        let is_vital = is_vital || (self.bucket.is_shadow() && !self.is_moved());
        version.purged().is_some() || version.is_delete_marker() || version.is_stub() || self.is_pool_map() || is_vital
    }

    /// Whether recovering from an attack needs the record, so that a full drive stores it for a while. A restored version shares
    /// its data or has very little. The accounts must change to disable the attacker's key, or to open a view.
    pub fn helps_recovery(&self) -> bool {
        let is_restored = self.version.birth.as_ref().is_some_and(|birth| birth.restored_from().is_some());
        let is_of_accounts =
            self.bucket == BucketId::SYSTEM && (self.key() == ACCOUNTS || self.key().starts_with(ACCOUNT_PAGES));
        !self.is_moved() && (is_restored || is_of_accounts)
    }

    /// Whether this attempt, once committed, replaces an earlier one because the version has left the set or returned (commit
    /// protocol rule 49).
    pub fn replaces_by_move(&self, earlier: &Record) -> bool {
        let order = |record: &Record| record.version.birth.as_ref().map(|birth| birth.order.clone());
        (self.version.is_stub() || earlier.version.is_stub())
            && self.id() == earlier.id()
            && self.ballot > earlier.ballot
            && order(self) >= order(earlier)
    }

    /// Encodes the record as tagged fields, which can represent any record.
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
        f.put_some(9, &reading::encode(self.merged_at, self.traceparent.as_deref()).as_deref());
        f.put_some(10, &self.settled.then_some(true));
        f.put_some(11, &self.is_late.then_some(true));
        if let Some(encryption) = &self.default_encryption {
            f.put_fields(12, &encryption.to_fields());
        }
        f.to_bytes()
    }
    /// Decodes a record from either encoding: tagged fields or the compact short form.
    ///
    /// # Errors
    /// [`wire::Error`] if the bytes are malformed.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, wire::Error> {
        if bytes.first() == Some(&short::TAG) {
            return short::read(bytes)
                .ok_or_else(|| wire::Error::Malformed("cannot decode a record in the compact encoding".into()));
        }
        let mut f = Borrowed::parse(bytes)?;
        let (merged_at, traceparent) = reading::decode(f.take::<&str>(9)?);
        Ok(Record {
            bucket: BucketId(Uuid::from_bytes(f.need_id(1)?)),
            version: Version::from_bytes(f.take_bytes(2)?.ok_or(wire::Error::Missing(2))?)?,
            ballot: Hlc::from_bits(f.need(3)?),
            tested: f.take::<u64>(4)?.map(Hlc::from_bits),
            blobs: f.need_list(5, Blob::from_bytes)?,
            acked: f.need(6)?,
            missing: f.need(7)?,
            pending_since: f.need(8)?,
            traceparent,
            merged_at,
            settled: f.take(10)?.unwrap_or(false),
            is_late: f.take(11)?.unwrap_or(false),
            default_encryption: f.take_fields(12)?.map(Encryption::from_fields).transpose()?.map(Box::new),
            unknown: f.rest(),
        })
    }
}

/// A reference-counted [`Record`] that caches its encoding, so that it is encoded at most once for all drives.
#[derive(Clone)]
pub struct EncodedRecord(Arc<SharedRecord>);

#[derive(Clone)]
struct SharedRecord {
    record: Record,
    bytes: OnceLock<Bytes>,
    /// A cached copy of the record with its `acked` flag set.
    flagged: OnceLock<EncodedRecord>,
}

impl EncodedRecord {
    /// Decodes a record and keeps the bytes as its cached encoding.
    ///
    /// # Errors
    /// [`wire::Error`] if the bytes are malformed.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, wire::Error> {
        let record = Record::from_bytes(bytes)?;
        let bytes = OnceLock::from(Bytes::copy_from_slice(bytes));
        Ok(EncodedRecord(Arc::new(SharedRecord { record, bytes, flagged: OnceLock::new() })))
    }
    /// Returns the record as drives store it, in the compact short form where possible.
    pub fn bytes(&self) -> &Bytes {
        self.0.bytes.get_or_init(|| short::write(self).unwrap_or_else(|| self.to_bytes()).into())
    }
    /// Whether the record uses the compact encoding (short form), which older releases cannot read.
    pub fn has_short_form(&self) -> bool {
        self.bytes().first() == Some(&short::TAG)
    }
    /// Returns the record with its `acked` flag set. The copy is created once and shared, because every drive needs it.
    pub fn flagged(&self) -> EncodedRecord {
        if self.acked {
            return self.clone();
        }
        let flag = || Record { acked: true, ..self.0.record.clone() }.into();
        self.0.flagged.get_or_init(flag).clone()
    }
    /// Unwraps the record, cloning it if it is shared.
    pub fn into_record(self) -> Record {
        Arc::try_unwrap(self.0).map_or_else(|shared| shared.record.clone(), |own| own.record)
    }
    /// Returns the record for modification, cloning it first if it is shared (copy-on-write).
    pub fn to_mut(&mut self) -> &mut Record {
        let shared = Arc::make_mut(&mut self.0);
        (shared.bytes, shared.flagged) = (OnceLock::new(), OnceLock::new());
        &mut shared.record
    }
    /// Whether both handles point to the same record in memory, which implies that they are equal.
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
