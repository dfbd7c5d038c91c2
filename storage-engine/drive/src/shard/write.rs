//! [`ShardWriter`]: streams a shard to its file.
//!
//! Writes are pipelined: one write and one sync run on blocking threads while the caller prepares the next data.
use super::{ShardFiles, shard_name};
use crate::Error;
use crate::disk::{DIRECT_BYTES, Disk};
use crate::interface::{RequestError, ShardStream};
use async_trait::async_trait;
use bytes::Bytes;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, spawn_blocking};
use uuid::Uuid;

/// After how many buffered bytes a write and a sync are started. The early syncs leave little for the final one, which
/// has a deadline.
struct Pace {
    write_bytes: usize,
    sync_bytes: u64,
}

/// The pace of writes through the page cache. At most 8 MiB of a shard are unsynced.
const CACHED: Pace = Pace { write_bytes: 256 << 10, sync_bytes: 4 << 20 };
/// The pace of direct I/O, where each write goes to the disk and leaves nothing in the page cache.
const DIRECT: Pace = Pace { write_bytes: 512 << 10, sync_bytes: 32 << 20 };
/// Space that is allocated ahead of direct writes, so that files which grow side by side are not cut into small pieces. A client
/// that announces more than it sends holds no more than this.
const AHEAD_BYTES: u64 = 4 << 20;

/// The most new files that wait for the search for orphans. Beyond that, it makes another pass over all files.
pub(super) const UNCHECKED_MAX: usize = 1 << 16;

pub struct ShardWriter {
    file: Arc<NewFile>,
    /// A lower bound on the shard's length if it is written with direct I/O, and otherwise `None`.
    direct: Option<u64>,
    waiting: Vec<Bytes>,
    /// How far the file is allocated, written and synced once the jobs have ended.
    allocated: u64,
    written: u64,
    synced: u64,
    writing: Job,
    syncing: Job,
}

/// A file that is removed unless it was sealed, once no job can write to it any more.
struct NewFile {
    files: ShardFiles,
    blob: Uuid,
    name: String,
    /// Whether the file may exist and is not sealed.
    is_partial: AtomicBool,
}

/// A write or sync of the file that may be in progress. Its error must be read, because a later sync would not report
/// it again.
#[derive(Default)]
struct Job(Option<JoinHandle<io::Result<()>>>);

impl Job {
    /// Starts `work` once the drive has a free thread, so that a hung drive cannot take all threads of the process.
    async fn start(file: &Arc<NewFile>, work: impl FnOnce(&dyn Disk, &str) -> io::Result<()> + Send + 'static) -> Job {
        let thread = file.files.state.writers.clone().acquire_owned().await;
        let file = file.clone();
        file.is_partial.store(true, Ordering::Release);
        Job(Some(spawn_blocking(move || {
            let _held_until_the_end = thread;
            work(&*file.files.disk, &file.name)
        })))
    }

    async fn end(&mut self, files: &ShardFiles) -> Result<(), Error> {
        let Some(running) = &mut self.0 else { return Ok(()) };
        let done = running.await.expect("file I/O does not panic, and the runtime outlives its drives");
        self.0 = None;
        done.map_err(|e| files.write_failed(&e))
    }
}

impl ShardWriter {
    pub async fn new(files: ShardFiles, blob: Uuid) -> ShardWriter {
        // Healing may start a shard again while the jobs of its last attempt still run. That attempt then removes the
        // file, so this writer waits.
        while !files.state.new_shards.send_if_modified(|blobs| blobs.insert(blob)) {
            files.until_unwritten(blob).await;
        }
        let file = Arc::new(NewFile { files, blob, name: shard_name(blob), is_partial: AtomicBool::new(false) });
        let (waiting, writing, syncing) = Default::default();
        ShardWriter { file, direct: None, waiting, allocated: 0, written: 0, synced: 0, writing, syncing }
    }

    fn waiting_bytes(&self) -> usize {
        self.waiting.iter().map(Bytes::len).sum()
    }

    /// Starts writing the buffered bytes.
    async fn start_write(&mut self) {
        let (at, len, mut parts) = (self.written, self.waiting_bytes(), std::mem::take(&mut self.waiting));
        if self.direct.is_none() {
            self.written += len as u64;
            self.writing = Job::start(&self.file, move |disk, name| {
                disk.write_parts(name, at, &parts.iter().map(|part| &part[..]).collect::<Vec<_>>())
            })
            .await;
            return;
        }
        self.waiting.push(take_end(&mut parts, len % DIRECT_BYTES));
        self.written += (len - len % DIRECT_BYTES) as u64;
        let ahead = self.allocate_from(at);
        self.writing = Job::start(&self.file, move |disk, name| {
            ahead.into_iter().for_each(|ahead| disk.expect(name, ahead));
            disk.write_direct(name, at, &parts)
        })
        .await;
    }

    /// Returns the range to preallocate before a direct write at `at`, or `None` if it has its space or nothing follows
    /// it.
    fn allocate_from(&mut self, at: u64) -> Option<Range<u64>> {
        let end = self.direct?.min(at + AHEAD_BYTES);
        if self.written <= self.allocated || end <= self.written {
            return None;
        }
        self.allocated = end;
        Some(at..end)
    }
}

#[async_trait]
impl ShardStream for ShardWriter {
    async fn write(&mut self, bytes: Bytes) -> Result<(), RequestError> {
        let is_flush = bytes.is_empty();
        if !is_flush {
            self.waiting.push(bytes);
        }
        let pace = if self.direct.is_some() { DIRECT } else { CACHED };
        if self.waiting_bytes() < pace.write_bytes && !is_flush {
            return Ok(());
        }
        self.writing.end(&self.file.files).await?;
        if self.waiting_bytes() < DIRECT_BYTES {
            return Ok(());
        }
        self.file.files.state.check_online()?;
        if self.written - self.synced >= pace.sync_bytes {
            self.syncing.end(&self.file.files).await?;
            self.synced = self.written;
            self.syncing = Job::start(&self.file, |disk, name| disk.sync(name)).await;
        }
        self.start_write().await;
        if is_flush {
            self.writing.end(&self.file.files).await?;
        }
        Ok(())
    }

    fn skip_cache(&mut self, least_bytes: u64) {
        self.direct = Some(least_bytes);
    }

    /// Finishes the shard. It is durable on return, so that the commit of one record does not wait for the shards of
    /// others.
    async fn seal(mut self: Box<Self>) -> Result<(), RequestError> {
        self.writing.end(&self.file.files).await?;
        if self.direct.is_some() && self.waiting_bytes() >= DIRECT_BYTES {
            self.file.files.state.check_online()?;
            self.start_write().await;
            self.writing.end(&self.file.files).await?;
        }
        self.syncing.end(&self.file.files).await?;
        self.file.files.state.check_online()?;
        let (at, rest) = (self.written, self.waiting.concat());
        let mut sealing = Job::start(&self.file, move |disk, name| {
            disk.write_at(name, at, &rest)?;
            disk.seal(name)
        })
        .await;
        sealing.end(&self.file.files).await?;
        self.file.is_partial.store(false, Ordering::Release);
        Ok(())
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        let writing = Writing { files: self.files.clone(), blob: self.blob };
        if !self.is_partial.load(Ordering::Acquire) {
            return;
        }
        // Deleting blocks on a hung disk, and this may be an async thread.
        let Ok(runtime) = Handle::try_current() else { return writing.remove_file() };
        #[allow(clippy::disallowed_methods)] // one for each unfinished shard, and a hung drive gets no new shards
        runtime.spawn(async move {
            let thread = writing.files.state.writers.clone().acquire_owned().await;
            spawn_blocking(move || {
                let _held_until_the_end = thread;
                writing.remove_file();
            });
        });
    }
}

/// Keeps a shard listed as being written until it is dropped, so that no new writer starts before the file is removed.
struct Writing {
    files: ShardFiles,
    blob: Uuid,
}

impl Writing {
    fn remove_file(self) {
        // If this fails the file is an orphan, which is found later.
        drop(self.files.disk.remove(&shard_name(self.blob)));
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        self.files.state.new_shards.send_modify(|blobs| _ = blobs.remove(&self.blob));
        let mut unchecked = self.files.state.unchecked_shards.lock();
        if unchecked.len() < UNCHECKED_MAX {
            unchecked.push(self.blob);
        }
    }
}

/// Takes the last bytes off the parts. They are copied, so that they do not keep a whole piece in memory.
fn take_end(parts: &mut [Bytes], len: usize) -> Bytes {
    let (mut end, mut left) = (vec![0; len], len);
    for part in parts.iter_mut().rev() {
        let taken = part.split_off(part.len().saturating_sub(left));
        end[left - taken.len()..left].copy_from_slice(&taken);
        left -= taken.len();
    }
    end.into()
}
