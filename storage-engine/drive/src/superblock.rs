//! The superblock of a drive: its identity, its slot in the store, its epoch and its ballot ceiling (an upper bound on
//! the ballots that it has promised).
//!
//! Two copies are written alternately, so a torn write leaves the older copy intact. The superblock is read at startup,
//! and rewritten when the committer changes it, for example to raise the ceiling or the epoch.
use super::Lsn;
use super::disk::Disk;
use super::membership::{FilledLog, LogPlaces, Membership, ScrubPlace};
use crc_fast::CrcAlgorithm::Crc32Iscsi;
use minicbor::bytes::ByteVec;
use std::io;
use storage_model::version::Hlc;
use storage_model::wire::{self, Fields};
use uuid::Uuid;

/// The format of a drive that votes.
const FORMAT_VERSION: u32 = 1;
/// The format version of a drive that is being rebuilt. The layout is unchanged, but releases that only know version 1
/// would count the drive towards quorum.
const JOINING_VERSION: u32 = 2;
/// The format of a drive whose log was compacted: earlier releases would miss the segments that were freed.
const COMPACTED_VERSION: u32 = 3;
/// The format of a drive that may hold encrypted versions: earlier releases would mistake their data for plaintext.
const ENCRYPTED_VERSION: u32 = 4;
/// The format of a drive whose store uses tiers or packs tombstones: earlier releases would miss data and deletes.
const STAND_IN_VERSION: u32 = 5;
/// The format of a drive with records in their short form, which earlier releases cannot read.
const SHORT_VERSION: u32 = 6;
/// The format of a drive whose store spans several nodes. Earlier releases would use it with a smaller write quorum.
const CLUSTER_VERSION: u32 = 7;
/// The format of a drive whose store has or had several erasure sets. Earlier releases would serve only a part of it.
const POOLS_VERSION: u32 = 8;
/// The lowest epoch of a store that spans several nodes. The bits from this one upwards hold the primary's term.
pub const FIRST_CLUSTER_EPOCH: u64 = 1 << 32;
/// The newest drive format that this release can read.
pub const NEWEST_VERSION: u32 = POOLS_VERSION;
const MAGIC: [u8; 8] = *b"ISTHMSUP";
/// The size of a superblock. It is one page, so that a write can tear at few places.
const BLOCK: usize = 4096;
const NAMES: [&str; 2] = ["superblock.a", "superblock.b"];

/// A drive's superblock: its identity, membership state and ballot ceiling.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Superblock {
    /// The ID of the store that the drive belongs to.
    pub store: Uuid,
    /// The ID of the drive.
    pub drive: Uuid,
    /// A random ID that changes whenever the drive is formatted.
    pub incarnation: Uuid,
    /// The drive's zero-based index in the drive set.
    pub slot: u8,
    /// The number of drives in the set.
    pub drives: u8,
    /// The number of parity shards.
    pub parity: u8,
    /// The highest epoch that the drive has adopted. The epoch is a counter that increases when a new drive joins the
    /// set.
    pub epoch: u64,
    /// An upper bound on the Paxos ballots of all promises and records on this drive.
    pub ceiling: Hlc,
    /// A counter that increases each time the superblock is written. Of two intact copies, the one with the higher
    /// generation is current.
    pub generation: u64,
    /// The log was synced at least up to this LSN when the superblock was written. A shorter log has lost data.
    pub synced: Lsn,
    /// The drive's membership state.
    pub standing: Membership,
    /// Whether compaction has freed log segments, or is about to.
    pub is_compacted: bool,
    /// Whether the log contains an encrypted version, or is about to.
    pub is_encrypted: bool,
    /// Whether the log contains, or is about to contain, a record that locates data in a storage tier or archives
    /// tombstones. Older releases would overlook such records.
    pub has_stand_ins: bool,
    /// Whether the log contains, or is about to contain, a record in the compact encoding (short form) that older
    /// releases cannot read.
    pub has_short_records: bool,
    /// Whether the drive has stored a pool map.
    pub has_pools: bool,
    /// The garbage collection floor. Deleted versions whose write attempts are at or below this ballot may have been
    /// dropped.
    pub gc_floor: Hlc,
    /// The incarnation (format ID) and synced log position of every drive when the superblock was written. Empty if an
    /// older release wrote it.
    pub members: LogPlaces,
    /// Unknown fields from a newer release, which are preserved.
    pub unknown: Fields,
}

impl Superblock {
    /// Creates the superblock for a drive of a new store.
    pub fn new(store: Uuid, drive: Uuid, incarnation: Uuid, slot: u8, drives: u8, parity: u8) -> Self {
        let (epoch, ceiling, generation, synced) = (1, Hlc::ZERO, 0, 0);
        Superblock {
            store,
            drive,
            incarnation,
            slot,
            drives,
            parity,
            epoch,
            ceiling,
            generation,
            synced,
            standing: Membership::default(),
            is_compacted: false,
            is_encrypted: false,
            has_stand_ins: false,
            has_short_records: false,
            has_pools: false,
            gc_floor: Hlc::ZERO,
            members: LogPlaces::new(),
            unknown: Fields::default(),
        }
    }

    /// Encodes the superblock.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut f = self.unknown.clone();
        f.put_bytes(1, self.store.as_bytes());
        f.put_bytes(2, self.drive.as_bytes());
        f.put_bytes(3, self.incarnation.as_bytes());
        f.put(4, &self.slot);
        f.put(5, &self.drives);
        f.put(6, &self.parity);
        let Membership { joins_above, whole_through, filled, scrub } = &self.standing;
        f.put(
            7,
            &match joins_above {
                _ if self.has_pools => POOLS_VERSION,
                _ if self.epoch >= FIRST_CLUSTER_EPOCH => CLUSTER_VERSION,
                _ if self.has_short_records => SHORT_VERSION,
                _ if self.has_stand_ins => STAND_IN_VERSION,
                _ if self.is_encrypted => ENCRYPTED_VERSION,
                _ if self.is_compacted => COMPACTED_VERSION,
                Some(_) => JOINING_VERSION,
                None => FORMAT_VERSION,
            },
        );
        f.put(8, &self.epoch);
        f.put(9, &self.ceiling.bits());
        f.put(10, &self.generation);
        f.put(11, &self.synced);
        f.put_some(12, &joins_above.map(Hlc::bits));
        put_places(&mut f, 13, whole_through.as_ref());
        put_places(&mut f, 15, (!self.members.is_empty()).then_some(&self.members));
        put_places(&mut f, 17, filled.as_ref().map(|filled| &filled.others));
        f.put_some(19, &filled.as_ref().map(|filled| filled.head));
        let scrubbed = (scrub.begun_millis, scrub.reached, scrub.whole_millis);
        f.put_some(20, &(*scrub != ScrubPlace::default()).then_some(scrubbed));
        f.put_some(21, &(self.gc_floor != Hlc::ZERO).then_some(self.gc_floor.bits()));
        let body = f.to_bytes();
        let mut block = Vec::with_capacity(BLOCK);
        block.extend_from_slice(&MAGIC);
        block.extend_from_slice(&(body.len() as u32).to_le_bytes());
        block.extend_from_slice(&(crc_fast::checksum(Crc32Iscsi, &body) as u32).to_le_bytes());
        block.extend_from_slice(&body);
        block.resize(block.len().max(BLOCK), 0);
        block
    }

    /// Decodes a superblock.
    ///
    /// # Errors
    /// [`Unreadable::Version`] if it is intact but has a newer format, and another [`Unreadable`] if it is damaged.
    pub fn from_bytes(block: &[u8]) -> Result<Self, Unreadable> {
        let torn = || Unreadable::Torn("checksum mismatch".into());
        if block.len() < 16 || block[..8] != MAGIC {
            return Err(Unreadable::Torn("the magic number is missing".into()));
        }
        let len = u32::from_le_bytes(block[8..12].try_into().expect("four bytes")) as usize;
        let crc = u32::from_le_bytes(block[12..16].try_into().expect("four bytes"));
        let body = block.get(16..16 + len).ok_or_else(torn)?;
        if crc_fast::checksum(Crc32Iscsi, body) as u32 != crc {
            return Err(torn());
        }
        let mut f = Fields::parse(body)?;
        let version: u32 = f.need(7)?;
        if !(FORMAT_VERSION..=NEWEST_VERSION).contains(&version) {
            return Err(Unreadable::Version(version));
        }
        let mut id = |key| {
            let bytes = f.take_bytes(key)?.ok_or(wire::Error::Missing(key))?;
            Uuid::from_slice(&bytes)
                .map_err(|_| wire::Error::Malformed("invalid ID in the superblock: expected 16 bytes".into()))
        };
        let (store, drive, incarnation) = (id(1)?, id(2)?, id(3)?);
        Ok(Superblock {
            store,
            drive,
            incarnation,
            slot: f.need(4)?,
            drives: f.need(5)?,
            parity: f.need(6)?,
            epoch: f.need(8)?,
            ceiling: Hlc::from_bits(f.need(9)?),
            generation: f.need(10)?,
            synced: f.take(11)?.unwrap_or(0),
            standing: Membership {
                joins_above: f.take::<u64>(12)?.map(Hlc::from_bits),
                whole_through: take_places(&mut f, 13)?,
                filled: match (take_places(&mut f, 17)?, f.take(19)?) {
                    (Some(others), Some(head)) => Some(FilledLog { head, others }),
                    _ => None,
                },
                scrub: f.take(20)?.map_or(ScrubPlace::default(), |(begun_millis, reached, whole_millis)| ScrubPlace {
                    begun_millis,
                    reached,
                    whole_millis,
                }),
            },
            // Releases that know this format also know the earlier ones.
            is_compacted: version >= COMPACTED_VERSION,
            is_encrypted: version >= ENCRYPTED_VERSION,
            has_stand_ins: version >= STAND_IN_VERSION,
            has_short_records: version >= SHORT_VERSION,
            has_pools: version >= POOLS_VERSION,
            gc_floor: Hlc::from_bits(f.take(21)?.unwrap_or(0)),
            members: take_places(&mut f, 15)?.unwrap_or_default(),
            unknown: f,
        })
    }

    /// Writes the superblock with the next generation number over the older of its two copies, and syncs it.
    ///
    /// # Errors
    /// Any I/O error of the disk. The write may or may not have taken effect.
    pub fn store(&mut self, disk: &dyn Disk) -> io::Result<()> {
        self.generation += 1;
        let name = NAMES[(self.generation % 2) as usize];
        let is_new = disk.len(name)?.is_none();
        disk.write_at(name, 0, &self.to_bytes())?;
        disk.sync(name)?;
        // A power cut could lose the name of a new file.
        if is_new { disk.sync_folder("") } else { Ok(()) }
    }

    /// Checks that the directory still contains this superblock as last written. It reopens the files by path instead
    /// of using cached handles.
    ///
    /// # Errors
    /// A description of what was found instead.
    pub fn check_is_in_place(&self, disk: &dyn Disk) -> Result<(), String> {
        NAMES.iter().for_each(|name| disk.forget(name));
        match Superblock::load(disk) {
            Ok(Some(held)) if held.incarnation != self.incarnation => Err("a different drive was found there".into()),
            // One copy may have become unreadable; then the other one is a single write older.
            Ok(Some(held)) if held.generation + 1 < self.generation => {
                Err("an older copy of the drive was found there".into())
            }
            Ok(Some(_)) => Ok(()),
            Ok(None) => Err("the directory was emptied or unmounted".into()),
            Err(e) => Err(format!("its superblock cannot be read: {e}")),
        }
    }

    /// Loads the newer intact copy. Returns `None` if neither copy exists.
    ///
    /// # Errors
    /// [`Unreadable`] if no existing copy is intact, or one has a newer format.
    pub fn load(disk: &dyn Disk) -> Result<Option<Self>, Unreadable> {
        let mut newest: Option<Superblock> = None;
        let mut why = None;
        for name in NAMES {
            if disk.len(name)?.is_none() {
                continue;
            }
            match Superblock::from_bytes(&disk.read_at(name, 0, BLOCK)?) {
                Ok(read) if newest.as_ref().is_none_or(|n| n.generation < read.generation) => newest = Some(read),
                Ok(_) => {}
                Err(Unreadable::Torn(what)) => why = Some(Unreadable::Torn(format!("{name}: {what}"))),
                Err(other) => return Err(other),
            }
        }
        match (newest, why) {
            (None, Some(why)) => Err(why),
            (newest, _) => Ok(newest),
        }
    }
}

/// Writes log positions as two fields: the incarnations at `key`, and the LSNs at the next field number.
fn put_places(f: &mut Fields, key: u32, places: Option<&LogPlaces>) {
    let Some(places) = places else { return };
    f.put(key, &places.iter().map(|(drive, _)| ByteVec::from(drive.as_bytes().to_vec())).collect::<Vec<_>>());
    f.put(key + 1, &places.iter().map(|(_, lsn)| *lsn).collect::<Vec<_>>());
}

fn take_places(f: &mut Fields, key: u32) -> Result<Option<LogPlaces>, wire::Error> {
    let (drives, lsns) = (f.take::<Vec<ByteVec>>(key)?, f.take::<Vec<Lsn>>(key + 1)?);
    let Some((drives, lsns)) = drives.zip(lsns) else { return Ok(None) };
    let id = |bytes: &ByteVec| {
        Uuid::from_slice(bytes)
            .map_err(|_| wire::Error::Malformed("invalid ID in the superblock: expected 16 bytes".into()))
    };
    drives.iter().zip(lsns).map(|(drive, lsn)| Ok((id(drive)?, lsn))).collect::<Result<_, _>>().map(Some)
}

/// Why a superblock cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    /// The superblock is torn or corrupt.
    #[error("{0}")]
    Torn(String),
    /// The superblock has a newer format.
    #[error("unsupported format version {0}")]
    Version(u32),
    /// The disk failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<wire::Error> for Unreadable {
    fn from(e: wire::Error) -> Self {
        Unreadable::Torn(e.to_string())
    }
}
