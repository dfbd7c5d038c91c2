//! Shard files. Each large shard is a separate file under `data/`, whereas small shards are stored inline in the log.
//!
//! A shard file is committed once a log record references its blob. `orphans` finds the others.
mod orphans;
mod write;

pub(crate) use orphans::OrphanSearch;

use super::Error;
use super::disk::{self, DIRECT_BYTES, Disk};
use super::interface::ShardStream;
use super::lock::LOCK;
use super::state::DriveState;
use bytes::Bytes;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use uuid::Uuid;
use write::ShardWriter;

/// Returns the path of a shard file. Shards are spread over 256 directories to keep each small.
pub fn shard_name(blob: Uuid) -> String {
    format!("data/{:02x}/{blob}.shard", blob.as_bytes()[15])
}

/// Access to the shard files of one drive. Cheap to clone.
#[derive(Clone)]
pub struct ShardFiles {
    pub disk: Arc<dyn Disk>,
    pub state: Arc<DriveState>,
}

impl ShardFiles {
    /// Creates a shard file, after waiting for any earlier writer of the same file to finish.
    pub async fn stream(&self, blob: Uuid) -> Box<dyn ShardStream> {
        Box::new(ShardWriter::new(self.clone(), blob).await)
    }

    /// Waits until the shard's file has no active writer.
    pub async fn until_unwritten(&self, blob: Uuid) {
        drop(self.state.new_shards.subscribe().wait_for(|blobs| !blobs.contains(&blob)).await);
    }

    /// Returns the length of a shard file in bytes.
    pub fn len(&self, blob: Uuid) -> Result<u64, Error> {
        let slot = self.state.slot;
        let len = self.disk.len(&shard_name(blob));
        len.map_err(|e| Error::Corrupt { slot, what: format!("shard {blob} ({e})") })?
            .ok_or(Error::NoShard { slot, blob })
    }

    /// Reads a byte range of a shard from the file `name`, which is a shard file or a log segment.
    pub fn read(&self, blob: Uuid, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let slot = self.state.slot;
        let corrupt = |why: String| Error::Corrupt { slot, what: format!("shard {blob} ({why})") };
        let len = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(usize::MAX);
        match self.disk.read_at(name, range.start, len) {
            Ok(bytes) if bytes.len() == len => Ok(bytes.into()),
            Ok(_) => Err(corrupt("truncated".into())),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Err(Error::NoShard { slot, blob }),
            Err(e) => Err(corrupt(e.to_string())),
        }
    }

    /// Overwrites damaged bytes in a file with the correct ones.
    pub fn mend(&self, name: &str, at: u64, bytes: &[u8]) -> Result<(), Error> {
        let written = self.disk.write_at(name, at, bytes).and_then(|()| self.disk.sync(name));
        // The whole file may have been lost.
        written.and_then(|()| self.disk.sync_folder(disk::folder_of(name))).map_err(|e| self.write_failed(&e))
    }

    /// Writes and syncs one block, and reads it back after evicting it from the page cache.
    pub(crate) fn probe(&self) -> io::Result<()> {
        match self.disk.write_at(LOCK, 0, &[0; DIRECT_BYTES]).and_then(|()| self.disk.sync(LOCK)) {
            // A disk that reports that it is full is responding.
            Err(error) if disk::is_full(&error) => return Ok(()),
            written => written?,
        }
        self.disk.uncache(LOCK, 0..DIRECT_BYTES as u64);
        self.disk.read_at(LOCK, 0, DIRECT_BYTES).map(drop)
    }

    /// Runs `work` on a blocking thread. If the drive already uses its maximum number of blocking threads, waits for
    /// one to finish first.
    pub async fn blocking<T: Send + 'static>(&self, work: impl FnOnce(&Self) -> T + Send + 'static) -> T {
        let files = self.clone();
        let thread = self.state.threads.clone().acquire_owned().await.expect("the semaphore is never closed");
        let work = move || {
            let _held_until_the_end = thread;
            work(&files)
        };
        tokio::task::spawn_blocking(work).await.expect("file I/O does not panic, and the runtime outlives its drives")
    }

    /// The error for a failed write: a full disk does no harm, anything else takes the drive offline.
    fn write_failed(&self, e: &io::Error) -> Error {
        match disk::is_full(e) {
            true => Error::Full { slot: self.state.slot },
            false => self.state.go_offline(&format!("cannot write a shard: {e}")),
        }
    }
}
