//! One drive of the storage engine: its commit log, index and shard files.
//!
//! A drive is an acceptor in the commit protocol. It evaluates each request against its own records
//! ([`storage_model::quorum::participant`]), appends the change to its commit log, and replies after the batch is synced
//! (group commit). It never coordinates a quorum operation or calls another drive.
//!
//! - Interface: [`interface`] has the traits through which the store uses a drive, with their durability guarantees.
//! - Startup: `open` validates and opens the directories of a store, `folder` handles one directory, and `mounts`
//!   checks that its disk is mounted. `local` is the running drive.
//! - Membership: a `slot` is a position in the drive set, which may be empty or get a new drive at run time.
//!   `membership` records whether a drive counts towards quorum.
//! - Hung drives: `deadline` bounds the requests to the drive in a slot, and `parallel` bounds the wait for a drive at
//!   startup.
//! - Writes: the `commit` thread takes requests from its queue, and writes the `log` and the `index` derived from it.
//! - Free space: `reclaim` deletes unreferenced shards, and `compaction` frees log segments.
//! - Tests: `storage_test_support::memory` runs the same drive on in-memory files, to simulate power loss.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod commit;
pub mod compaction;
pub mod count;
pub mod deadline;
pub mod descriptors;
pub mod disk;
pub mod entropy;
mod erase;
pub mod floor;
pub mod folder;
pub mod histogram;
pub mod index;
pub mod interface;
pub mod listeners;
pub mod local;
pub mod lock;
pub mod log;
pub mod membership;
pub mod mounts;
pub mod open;
pub mod parallel;
pub mod permissions;
pub mod planted;
pub mod progress;
pub mod reclaim;
pub mod shard;
pub mod slot;
pub mod space;
pub mod state;
pub mod superblock;
#[cfg(test)]
mod tests;

pub use count::Count;
pub use index::DroppedBlob;
pub use index::heads::{Head, Heads};
pub use index::older::OlderVersions;
pub use interface::Drive;
pub use membership::{FilledLog, LogPlaces, Members, Membership, ScrubPlace};
pub use open::{OpenError, OpenedStore, open_slots};
pub use slot::{DriveSlot, Healing, HealingStage};
pub use space::Space;

use crate::histogram::Distribution;
use storage_model::record::EncodedRecord;
use uuid::Uuid;

/// A log sequence number: the position of a record in one drive's commit log. It increases by one per record, and
/// starts again when the drive is formatted.
pub type Lsn = u64;

/// The maximum number of drives in an erasure set.
pub const DRIVES_MAX: usize = 16;

/// The longest pause of background work, whose pauses are a multiple of a step's duration. One stalled step could
/// otherwise stop it for hours.
pub const REST_MAX: std::time::Duration = std::time::Duration::from_mins(1);

/// An error that a drive reports. For a write, it means that the outcome is unknown.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The drive is offline because a write or sync failed, or because it is shutting down. It must be reopened.
    #[error("drive {slot} is offline: {why}")]
    Offline { slot: usize, why: String },
    /// The drive has no free space. Nothing was written.
    #[error("drive {slot} is full")]
    Full { slot: usize },
    /// The shard is not on this drive.
    #[error("shard {blob} not found on drive {slot}")]
    NoShard { slot: usize, blob: Uuid },
    /// Data on the drive fails its checksum.
    #[error("drive {slot} has corrupt data: {what}")]
    Corrupt { slot: usize, what: String },
}

/// Why a drive did not start.
#[derive(Debug, thiserror::Error)]
pub enum DriveStartError {
    #[error(transparent)]
    Index(#[from] index::Error),
    #[error(transparent)]
    Log(#[from] log::recover::Error),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// One change to a bucket, as found in one drive's log.
#[derive(Clone, Debug)]
pub struct Logged {
    /// The change's position in this drive's log.
    pub lsn: Lsn,
    /// The current state of the record on this drive.
    pub record: EncodedRecord,
}

/// The status of a drive, for health reports and metrics only.
#[derive(Clone, Debug, Default)]
pub struct DriveStatus {
    /// Why the drive is offline, or `None` if it is online.
    pub offline: Option<String>,
    /// Why the drive counts as slow, or `None` if it keeps up with the other drives. A slow drive is online.
    pub slow: Option<String>,
    /// Whether the drive is offline but may be opened again: its directory was emptied, replaced or unmounted, its disk was
    /// full, or its index failed.
    pub has_lost_folder: bool,
    /// Identifies the drive's file system, if it is known. Drives that share one can only be slow together.
    pub device: Option<u64>,
    /// The progress of the drive's rebuild or catch-up, or `None` if it is not being healed.
    pub healing: Option<Healing>,
    /// The approximate size of the obsolete (dead) data in the commit log. A log segment is compacted once half of it
    /// is obsolete.
    pub dead_log_bytes: u64,
    /// The histogram of log sync durations, in seconds.
    pub fsync_seconds: Option<Distribution>,
    /// The histogram of the number of records per group commit.
    pub group_commit_records: Option<Distribution>,
}
