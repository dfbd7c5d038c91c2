//! [`Spool`]: a temporary file for the incomplete stripe of a slow upload.
//!
//! The file has no name, so it vanishes with its process. It is never synced, and usually ends before the kernel writes it
//! out. Its content is encrypted with a key that exists only in memory: an encrypted object must not reach a disk as
//! plaintext, and the authentication tags detect a disk that returns wrong bytes.
use crate::entropy;
use crate::seal::DataKey;
use crate::seal::block::{SEALED_BYTES, plain_bytes};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

/// The most threads that the reads and writes on one hung disk can block.
const THREADS_PER_DIRECTORY: usize = 4;
/// How long a file operation may take.
const IO_MAX: Duration = Duration::from_secs(15);
/// How long a directory gets no new files after an error.
const AVOIDED_FOR: Duration = Duration::from_secs(60);

/// The directories over which spool files are spread.
pub(crate) struct SpoolDirectories {
    directories: Vec<Arc<Directory>>,
    next: AtomicUsize,
    files: Arc<Semaphore>,
}

struct Directory {
    path: PathBuf,
    threads: Arc<Semaphore>,
    failed_at: Mutex<Option<Instant>>,
}

impl SpoolDirectories {
    pub(crate) fn new(paths: &[PathBuf], files_max: usize) -> Arc<Self> {
        let directory = |path: &PathBuf| {
            let threads = Arc::new(Semaphore::new(THREADS_PER_DIRECTORY));
            Arc::new(Directory { path: path.clone(), threads, failed_at: Mutex::default() })
        };
        Arc::new(SpoolDirectories {
            directories: paths.iter().map(directory).collect(),
            next: AtomicUsize::new(0),
            files: Arc::new(Semaphore::new(files_max)),
        })
    }

    async fn create(&self) -> io::Result<Arc<SpoolFile>> {
        let _permit = self.files.clone().try_acquire_owned().map_err(io::Error::other)?;
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        for offset in 0..self.directories.len() {
            let directory = self.directories[first.wrapping_add(offset) % self.directories.len()].clone();
            let path = directory.path.clone();
            if !directory.is_avoided()
                && let Ok(file) = directory.run(move || tempfile::tempfile_in(path)).await
            {
                return Ok(Arc::new(SpoolFile { file, key: DataKey::new(entropy::secret()), directory, _permit }));
            }
        }
        Err(io::Error::other("no drive accepts a spool file"))
    }
}

impl Directory {
    fn is_avoided(&self) -> bool {
        self.failed_at.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|at| at.elapsed() < AVOIDED_FOR)
    }

    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
        let running = async {
            let thread = self.threads.clone().acquire_owned().await;
            let work = move || {
                let _held_until_the_end = thread;
                work()
            };
            spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)))
        };
        let result = timeout(IO_MAX, running).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        if let Err(error) = &result
            && !self.is_avoided()
        {
            tracing::warn!(drive = %self.path.display(), %error, "Cannot spool slow uploads on a drive; avoiding it for a minute.");
            *self.failed_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        }
        result
    }
}

struct SpoolFile {
    file: File,
    key: DataKey,
    directory: Arc<Directory>,
    _permit: OwnedSemaphorePermit,
}

pub(super) struct Spool {
    directories: Arc<SpoolDirectories>,
    /// Created by the first write.
    file: Option<Arc<SpoolFile>>,
    /// The length of each encrypted block in the file.
    blocks: Vec<usize>,
}

impl Spool {
    pub(super) fn new(directories: Arc<SpoolDirectories>) -> Spool {
        Spool { directories, file: None, blocks: Vec::new() }
    }

    /// Appends bytes. After an error, the earlier bytes can still be read, but no more may be appended.
    pub(super) async fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let spool = match self.file.clone() {
            Some(spool) => spool,
            None => self.directories.create().await?,
        };
        self.file = Some(spool.clone());
        let sealed = spool.key.seal(self.blocks.len() as u64, bytes);
        let lengths: Vec<usize> = sealed.chunks(SEALED_BYTES).map(<[u8]>::len).collect();
        let offset = self.blocks.iter().sum::<usize>() as u64;
        let directory = spool.directory.clone();
        directory.run(move || spool.file.write_all_at(&sealed, offset)).await?;
        self.blocks.extend(lengths);
        Ok(())
    }

    /// Returns all bytes, in a buffer with room for `spare_bytes` more.
    pub(super) async fn read(mut self, spare_bytes: usize) -> io::Result<Vec<u8>> {
        let blocks = std::mem::take(&mut self.blocks);
        let Some(spool) = self.file.take_if(|_| !blocks.is_empty()) else { return Ok(Vec::new()) };
        let directory = spool.directory.clone();
        directory.run(move || spool.read(&blocks, spare_bytes)).await
    }
}

impl SpoolFile {
    fn read(&self, blocks: &[usize], spare_bytes: usize) -> io::Result<Vec<u8>> {
        let size_bytes: u64 = blocks.iter().map(|length| plain_bytes(*length as u64)).sum();
        let mut plain = Vec::with_capacity(size_bytes as usize + spare_bytes);
        let mut sealed = vec![0; SEALED_BYTES];
        let mut offset = 0;
        for (number, length) in (0..).zip(blocks.iter().copied()) {
            self.file.read_exact_at(&mut sealed[..length], offset)?;
            self.key.open(number, &sealed[..length], &mut plain).map_err(io::Error::other)?;
            offset += length as u64;
        }
        Ok(plain)
    }
}

impl Drop for Spool {
    /// Closing the file deletes it, which blocks on a hung disk.
    fn drop(&mut self) {
        let Some((spool, runtime)) = self.file.take().zip(Handle::try_current().ok()) else { return };
        runtime.spawn(async move {
            let thread = spool.directory.threads.clone().acquire_owned().await;
            spawn_blocking(move || drop((spool, thread)));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_spool_skips_a_missing_drive_and_leaves_no_name_or_plaintext() {
        let dir = tempfile::tempdir().unwrap();
        let directories = SpoolDirectories::new(&[dir.path().join("missing"), dir.path().to_owned()], 1);
        let mut spool = Spool::new(directories.clone());
        let parts = [vec![1; 100_000], vec![2; 7]];
        for part in &parts {
            spool.append(part).await.unwrap();
        }
        let mut stored = [0; 32];
        spool.file.as_ref().unwrap().file.read_exact_at(&mut stored, 0).unwrap();
        assert_ne!(stored, [1; 32]);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        assert!(Spool::new(directories).append(b"x").await.is_err(), "only one file may be open");
        assert!(spool.read(0).await.unwrap() == parts.concat());
    }

    #[tokio::test]
    async fn a_damaged_spool_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let mut spool = Spool::new(SpoolDirectories::new(&[dir.path().to_owned()], 1));
        spool.append(&[1; 100]).await.unwrap();
        spool.file.as_ref().unwrap().file.write_all_at(&[0; 16], 9).unwrap();
        assert!(spool.read(0).await.is_err());
    }
}
