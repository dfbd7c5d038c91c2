//! Shard files: large shards, each in a file of its own under `data/`. Small shards are in the log.
//!
//! A file counts once a record in the log names its blob. Files that no record names are removed at the next open.
use super::disk::{self, Disk};
use super::state::DriveState;
use super::{Error, ShardSink};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use tokio::task::JoinHandle;
use uuid::Uuid;

/// Bytes gathered before one write to the file.
const WRITE_BYTES: usize = 256 << 10;
/// Bytes after which a sync is started while more are written. So the seal has little left to sync, and at most twice
/// as much of a shard is in the page cache only.
const SYNC_BYTES: u64 = 4 << 20;

/// File name of a shard: 256 folders keep each of them small.
pub fn shard_name(blob: Uuid) -> String {
    format!("data/{:02x}/{blob}.shard", blob.as_bytes()[15])
}

/// The files of one drive, for shards; cheap to clone.
#[derive(Clone)]
pub struct ShardFiles {
    pub disk: Arc<dyn Disk>,
    pub state: Arc<DriveState>,
}

impl ShardFiles {
    /// Begins a shard file.
    pub fn create(&self, blob: Uuid) -> Box<dyn ShardSink> {
        Box::new(ShardWriter::new(self.clone(), shard_name(blob)))
    }

    /// Reads a range of a shard from the file `name`, which may be a segment of the log.
    pub fn read(&self, blob: Uuid, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let slot = self.state.slot;
        let corrupt = |why: String| Error::Corrupt { slot, what: format!("shard {blob} ({why})") };
        let len = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(usize::MAX);
        match self.disk.read_at(name, range.start, len) {
            Ok(bytes) if bytes.len() == len => Ok(bytes.into()),
            Ok(_) => Err(corrupt("it is too short".into())),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Err(Error::NoShard { slot, blob }),
            Err(e) => Err(corrupt(e.to_string())),
        }
    }

    /// Writes damaged bytes of a file again.
    pub fn mend(&self, name: &str, at: u64, bytes: &[u8]) -> Result<(), Error> {
        let folder = name.rsplit_once('/').map_or("", |(folder, _)| folder);
        let written = self.disk.write_at(name, at, bytes).and_then(|()| self.disk.sync(name));
        // The whole file may have been lost.
        written.and_then(|()| self.disk.sync_folder(folder)).map_err(|e| self.write_failed(&e))
    }

    /// Runs `work` on a thread that may block.
    pub async fn blocking<T: Send + 'static>(&self, work: impl FnOnce(&Self) -> T + Send + 'static) -> T {
        let files = self.clone();
        tokio::task::spawn_blocking(move || work(&files))
            .await
            .expect("a panic ends the process, the runtime outlives its drives")
    }

    /// The error for a failed write: a full disk does no harm, anything else takes the drive offline.
    fn write_failed(&self, e: &io::Error) -> Error {
        match disk::is_full(e) {
            true => Error::Full { slot: self.state.slot },
            false => self.state.go_offline(&format!("write a shard: {e}")),
        }
    }
}

/// A shard on its way into its file.
pub(super) struct ShardWriter {
    files: ShardFiles,
    name: String,
    waiting: BytesMut,
    written: u64,
    /// How far the last sync reaches, and that sync. Its error must be read: a later sync would not report it again.
    asked: u64,
    syncing: Option<JoinHandle<io::Result<()>>>,
    sealed: bool,
    skips_cache: bool,
}

impl ShardWriter {
    pub(super) fn new(files: ShardFiles, name: String) -> ShardWriter {
        ShardWriter {
            files,
            name,
            waiting: BytesMut::new(),
            written: 0,
            asked: 0,
            syncing: None,
            sealed: false,
            skips_cache: false,
        }
    }

    async fn flush(&mut self, bytes: Bytes) -> Result<(), Error> {
        self.files.state.check_online()?;
        let (name, at) = (self.name.clone(), self.written);
        self.written += bytes.len() as u64;
        let done = self.files.blocking(move |files| files.disk.write_at(&name, at, &bytes)).await;
        done.map_err(|e| self.files.write_failed(&e))
    }

    /// Starts to sync what was written so far while more is written.
    async fn sync_behind(&mut self) -> Result<(), Error> {
        if self.written - self.asked < SYNC_BYTES {
            return Ok(());
        }
        self.synced().await?;
        self.asked = self.written;
        self.syncing = Some(tokio::task::spawn_blocking(self.sync()));
        Ok(())
    }

    /// The work of syncing the file, for a thread that may block.
    fn sync(&self) -> impl FnOnce() -> io::Result<()> + use<> {
        let (disk, name, skips_cache) = (self.files.disk.clone(), self.name.clone(), self.skips_cache);
        move || {
            disk.sync(&name)?;
            if skips_cache {
                disk.uncache(&name);
            }
            Ok(())
        }
    }

    /// Waits for the sync that was started.
    async fn synced(&mut self) -> Result<(), Error> {
        let Some(syncing) = &mut self.syncing else { return Ok(()) };
        let done = syncing.await.expect("a panic ends the process, the runtime outlives its drives");
        self.syncing = None;
        done.map_err(|e| self.files.write_failed(&e))
    }
}

#[async_trait]
impl ShardSink for ShardWriter {
    async fn write(&mut self, bytes: Bytes) -> Result<(), Error> {
        // A piece of a full stripe is large enough as it is and is not copied.
        if self.waiting.is_empty() && bytes.len() >= WRITE_BYTES {
            self.flush(bytes).await?;
            return self.sync_behind().await;
        }
        self.waiting.extend_from_slice(&bytes);
        if self.waiting.len() < WRITE_BYTES {
            return Ok(());
        }
        let bytes = self.waiting.split().freeze();
        self.flush(bytes).await?;
        self.sync_behind().await
    }

    fn skip_cache(&mut self) {
        self.skips_cache = true;
    }

    /// The shard is durable on return, so that the commit of one record does not wait for the shards of others.
    async fn seal(mut self: Box<Self>) -> Result<(), Error> {
        let bytes = self.waiting.split().freeze();
        self.flush(bytes).await?;
        self.synced().await?;
        let (name, sync) = (self.name.clone(), self.sync());
        let done = self.files.blocking(move |files| {
            sync()?;
            files.disk.sync_folder(name.rsplit_once('/').map_or("", |(folder, _)| folder))
        });
        done.await.map_err(|e| self.files.write_failed(&e))?;
        self.sealed = true;
        Ok(())
    }
}

impl Drop for ShardWriter {
    fn drop(&mut self) {
        if !self.sealed {
            // If this fails the file is an orphan, which the next open removes.
            drop(self.files.disk.remove(&self.name));
        }
    }
}
