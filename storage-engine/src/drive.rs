//! Trait [`Drive`]: what one drive can do, and when a change is durable.
//!
//! A drive judges each request by the pure rules of `quorum/participant.rs` against its own records, appends the
//! effect to its commit log, syncs once per batch and only then answers. It never starts a quorum operation and never
//! asks another drive.
//!
//! `open` checks and opens the directories of a store, `folder` one of them, `mounts` whether its disk is mounted; `local` is the drive in it. A `slot` is the
//! place of a drive in the set, which may be empty, or get another drive while the store runs; `standing` says whether a
//! drive votes. The `commit` thread of a drive takes requests from its `queue` and writes the `log` and the `index` derived from it;
//! `reclaim` and `compaction` give space back. `memory` is the same
//! drive without files, for tests that cut the power.
pub mod commit;
pub mod compaction;
pub mod count;
pub mod descriptors;
pub mod disk;
pub mod floor;
pub mod folder;
pub mod index;
pub mod listeners;
pub mod local;
pub mod log;
pub mod memory;
pub mod mounts;
pub mod open;
pub mod permissions;
pub mod planted;
pub mod queue;
pub mod reclaim;
pub mod shard;
pub mod slot;
pub mod space;
pub mod standing;
pub mod state;
pub mod superblock;

pub use count::Count;
pub use index::DroppedBlob;
pub use index::heads::{Head, Heads};
pub use index::older::OlderVersions;
pub use open::{OpenError, OpenedStore, open_slots, open_store};
pub use slot::{DriveSlot, DriveSource, Healing, HealingStage};
pub use space::Space;
pub use standing::{FilledLog, LogPlaces, Members, ScrubPlace, Standing};

use crate::metrics::Distribution;
use crate::quorum::forget::DeletedVersion;
use crate::quorum::participant::{DriveReply, DriveRequest, KeyView};
use crate::record::{BucketId, Coded, Record};
use crate::version::{Ballot, Hlc, VersionId};
use async_trait::async_trait;
use bytes::Bytes;
use std::ops::Range;
use tokio::sync::watch;
use uuid::Uuid;

/// Position of a record in the commit log of one incarnation of one drive; rises by one per record.
pub type Lsn = u64;

/// Why a drive gave no answer. The outcome of a write is then unknown.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The drive is offline: a write or sync failed, or it is stopping. Reopen it from disk.
    #[error("drive {slot} is offline: {why}")]
    Offline { slot: usize, why: String },
    /// No room; nothing was written.
    #[error("drive {slot} is full")]
    Full { slot: usize },
    /// The shard is not on this drive.
    #[error("drive {slot} does not hold shard {blob}")]
    NoShard { slot: usize, blob: Uuid },
    /// Data on the drive fails its checksum.
    #[error("drive {slot}: {what} is corrupt")]
    Corrupt { slot: usize, what: String },
}

/// A shard on its way to a drive. If it is dropped without [`seal`](ShardSink::seal), nothing remains.
#[async_trait]
pub trait ShardSink: Send {
    /// Appends bytes; the caller frames and checksums them (`erasure/block.rs`).
    async fn write(&mut self, bytes: Bytes) -> Result<(), Error>;
    /// Nobody is expected to read this shard soon, so it need not pass through the kernel's cache. It will have at least so
    /// many bytes. To be called before the first write.
    fn skip_cache(&mut self, _least_bytes: u64) {}
    /// Ends the shard. It is durable once a record that names its blob is answered `Ok`.
    async fn seal(self: Box<Self>) -> Result<(), Error>;
}

/// One change of a bucket as one drive logged it.
#[derive(Clone, Debug)]
pub struct Logged {
    /// Its position in this drive's log.
    pub lsn: Lsn,
    /// The record as the drive holds it now.
    pub record: Coded,
}

/// The state of a drive for people and metrics; nothing is decided by it.
#[derive(Clone, Debug, Default)]
pub struct DriveStatus {
    /// Why it takes no requests.
    pub offline: Option<String>,
    /// It is offline because its folder no longer holds it.
    pub has_lost_folder: bool,
    /// It lacks something that the others have; `None`: it is whole, or nothing can be said.
    pub healing: Option<Healing>,
    /// Bytes of its log that nothing needs, roughly. They are freed once they are half of a segment.
    pub dead_log_bytes: u64,
    /// Seconds of each sync of the log.
    pub fsync_seconds: Option<Distribution>,
    /// Records that shared a sync.
    pub group_commit_records: Option<Distribution>,
}

/// One drive of a set.
#[async_trait]
pub trait Drive: Send + Sync + 'static {
    /// Index of the drive in its set, 0-based.
    fn slot(&self) -> usize;
    /// Random id of the content of the drive; a drive that starts again without content gets a new one. `None`: there is
    /// no drive whose content counts.
    fn incarnation(&self) -> Option<Uuid>;
    /// Highest clock reading this drive has promised durably; the clock of a restarted store starts above it. Zero if
    /// there is no drive. Once it is closed: the highest that it did promise or hold.
    fn ceiling(&self) -> Hlc;
    /// The epoch it had adopted when it was opened.
    fn epoch(&self) -> u64 {
        1
    }
    /// How much of the store it holds.
    fn standing(&self) -> Standing {
        Standing::default()
    }
    /// Changes that. On return it is durable, except how far a whole drive is whole: that may be written later.
    async fn stand(&self, _standing: Standing) -> Result<(), Error> {
        Ok(())
    }

    /// Judges a request and makes its effect durable before it answers. Requests that wait together share one sync.
    ///
    /// # Errors
    /// Any [`Error`] means: the outcome is unknown.
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, Error>;

    /// Begins this drive's shard of a blob that is too large to travel inside a record.
    async fn create_shard(&self, blob: Uuid) -> Result<Box<dyn ShardSink>, Error>;
    /// Reads bytes of this drive's shard, from the log or from its file.
    async fn read_shard(&self, blob: Uuid, range: Range<u64>) -> Result<Bytes, Error>;
    /// The length of this drive's shard, if its last byte can be read. Waits for a writer of its file, which may still remove it.
    async fn shard_bytes(&self, blob: Uuid) -> Result<u64, Error> {
        Err(Error::NoShard { slot: self.slot(), blob })
    }

    /// Writes a damaged part of this drive's shard again, from `offset` on. The bytes are the same as at first.
    async fn mend_shard(&self, blob: Uuid, _offset: u64, _bytes: Bytes) -> Result<(), Error> {
        Err(Error::NoShard { slot: self.slot(), blob })
    }
    /// Checks the part of the log that comes after record `after`, if it ends at or before record `through`. Returns
    /// where it ends.
    ///
    /// # Errors
    /// [`Error::Corrupt`]: the drive has to be filled anew.
    async fn check_log(&self, _after: Lsn, _through: Lsn) -> Result<Option<Lsn>, Error> {
        Ok(None)
    }

    /// Everything held of one key.
    async fn read_key(&self, bucket: BucketId, key: &str) -> Result<KeyView, Error>;
    /// Keys of a bucket in order from `after`, at most `limit`, each as by [`read_newest`](Drive::read_newest).
    async fn scan(&self, bucket: BucketId, prefix: &str, after: Option<&str>, limit: usize) -> Result<Heads, Error>;
    /// As [`read_key`](Drive::read_key), but of a key with many versions only the newest one, the null version and these.
    async fn read_newest(&self, bucket: BucketId, key: &str, _also: &[VersionId]) -> Result<KeyView, Error> {
        self.read_key(bucket, key).await
    }
    /// Versions of a key that were born at this time or before and may be live, the newest first, about `limit` of them. Of a
    /// key with few versions, everything.
    async fn read_older(
        &self,
        bucket: BucketId,
        key: &str,
        _from: Option<Hlc>,
        _limit: usize,
    ) -> Result<OlderVersions, Error> {
        Ok(OlderVersions { view: self.read_key(bucket, key).await?, through: None })
    }
    /// The last change of one version as this drive logged it; `None`: it holds nothing of it.
    async fn last_change(&self, _bucket: BucketId, _key: &str, _version: VersionId) -> Result<Option<Logged>, Error> {
        Ok(None)
    }
    /// Changes of a bucket with `lsn > after`, in log order, at most `limit`.
    async fn tail(&self, bucket: BucketId, after: Lsn, limit: usize) -> Result<Vec<Logged>, Error>;
    /// Blobs that a version stopped to need between these places in the log, the oldest first, at most `limit`.
    async fn dropped_blobs(&self, _from: Lsn, _through: Lsn, _limit: usize) -> Result<Vec<DroppedBlob>, Error> {
        Ok(Vec::new())
    }
    /// Whether some version needs this blob, by what this drive holds.
    async fn needs_blob(&self, _blob: Uuid) -> Result<bool, Error> {
        Ok(true)
    }
    /// The bytes of this drive's shard of a blob; 0 if it has none, or some version needs it.
    async fn dead_shard_bytes(&self, _blob: Uuid) -> Result<u64, Error> {
        Ok(0)
    }
    /// Blobs with a shard file in this folder that no record names.
    async fn unnamed_blobs(&self, _folder: u8) -> Result<Vec<Uuid>, Error> {
        Ok(Vec::new())
    }
    /// Frees the shards of such blobs, where no other version needs them.
    async fn free_blobs(&self, _blobs: Vec<DroppedBlob>) -> Result<(), Error> {
        Ok(())
    }
    /// Treats the blobs of this record as dropped, because a tier has their bytes. The drive may forget that at a restart.
    async fn release_blobs(&self, _record: &Record) -> Result<(), Error> {
        Ok(())
    }
    /// What a bucket has on this drive.
    fn count(&self, _bucket: BucketId) -> Count {
        Count::default()
    }
    /// Frees the segment of the log with the most dead bytes, if they are at least this part of it. `false`: there is
    /// none.
    async fn compact(&self, _least_dead: f64) -> Result<bool, Error> {
        Ok(false)
    }

    /// Takes no attempt at or below this ballot any more, but for decided ones (rule 29).
    async fn refuse_through(&self, _ballot: Ballot) -> Result<(), Error> {
        Ok(())
    }
    /// Takes none at all from now on, for ever. Deleted versions at or below this floor may then be forgotten.
    async fn raise_floor(&self, _floor: Ballot) -> Result<(), Error> {
        Ok(())
    }
    /// Forgets these versions, where nothing but their deletion is held, and all of it at or below the floor. Returns of how
    /// many it held something.
    async fn forget(&self, _floor: Ballot, _versions: Vec<DeletedVersion>) -> Result<usize, Error> {
        Ok(0)
    }

    /// The lsn of the last record that is durable and in the index.
    fn head(&self) -> watch::Receiver<Lsn>;
    /// The same, notified only when the head moves past a change of this bucket. Drives may notify more often.
    fn head_of(&self, _bucket: BucketId) -> watch::Receiver<Lsn> {
        self.head()
    }
    /// It missed a write, or may have; `stage`: what is to be done about it.
    fn note_miss(&self, _stage: HealingStage) {}
    /// The state of the drive, as far as it knows.
    fn health(&self) -> DriveStatus {
        DriveStatus::default()
    }
    /// Bytes free and bytes in all.
    fn space(&self) -> (u64, u64);
    /// Stops taking requests, finishes those that wait, and syncs. The drive is offline afterwards.
    async fn close(&self);
}
