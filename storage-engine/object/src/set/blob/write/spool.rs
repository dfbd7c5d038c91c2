//! [`Spool`]: a temporary file for the incomplete stripe of a slow upload.
//!
//! The file has no name, so it vanishes with its process. It is never synced, and usually ends before the kernel writes it
//! out. Its content is encrypted with a key that exists only in memory: an encrypted object must not reach a disk as
//! plaintext, and the authentication tags detect a disk that returns wrong bytes.
mod directory;

use directory::Directory;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use storage_core::seal::DataKey;
use storage_core::seal::block::{SEALED_BYTES, plain_bytes};
use storage_drive::entropy;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The directories over which spool files are spread.
pub struct SpoolDirectories {
    directories: Vec<Arc<Directory>>,
    next: AtomicUsize,
    files: Arc<Semaphore>,
}

impl SpoolDirectories {
    pub fn new(paths: &[PathBuf], files_max: usize) -> Arc<Self> {
        Arc::new(SpoolDirectories {
            directories: paths.iter().cloned().map(Directory::new).collect(),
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
                && let Ok(file) = directory.run(true, move || tempfile::tempfile_in(path)).await
            {
                return Ok(Arc::new(SpoolFile { file, key: DataKey::new(entropy::secret()), directory, _permit }));
            }
        }
        Err(io::Error::other("no drive accepts a spool file"))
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
        // The first write is urgent, because the upload may hold memory until that has ended.
        directory.run(offset == 0, move || spool.file.write_all_at(&sealed, offset)).await?;
        self.blocks.extend(lengths);
        Ok(())
    }

    /// Returns all bytes, in a buffer with room for `spare_bytes` more.
    pub(super) async fn read(mut self, spare_bytes: usize) -> io::Result<Vec<u8>> {
        let blocks = std::mem::take(&mut self.blocks);
        let Some(spool) = self.file.take_if(|_| !blocks.is_empty()) else { return Ok(Vec::new()) };
        let directory = spool.directory.clone();
        directory.run(true, move || spool.read(&blocks, spare_bytes)).await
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
        let Some(spool) = self.file.take() else { return };
        let directory = spool.directory.clone();
        directory.submit(false, Box::new(move || drop(spool)));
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
