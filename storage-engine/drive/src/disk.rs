//! The [`Disk`] trait, a file system abstraction for one drive, and [`Directory`], its implementation on real files.
//!
//! All durable data (superblock, log, shard files) goes through this trait, so that tests can inject lost
//! writes, torn writes and I/O errors. It knows nothing about file formats. Only short reads run on async threads.
#[cfg(target_os = "linux")]
mod direct;

use super::{descriptors, mounts};
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use storage_model::erasure::block::PAGE_BYTES;

/// The alignment of direct I/O, in the file and in memory. It is the largest sector size of common disks.
pub const DIRECT_BYTES: usize = PAGE_BYTES;
/// The maximum size of a read that is tried several times from the page cache before it moves to a blocking thread.
pub const SHORT_READ_BYTES: usize = 64 << 10;
/// The inodes that objects cannot use. The log and the index need new files to record deletes, and so does a restart.
const INODE_RESERVE: u64 = 1_024;

/// The file system of one drive. Paths are relative and use `/`. A missing directory is created on the first write.
pub trait Disk: Send + Sync + 'static {
    /// Returns the sorted file names in a directory. A missing directory counts as empty.
    fn list(&self, folder: &str) -> io::Result<Vec<String>>;
    /// Returns the length of a file in bytes, or `None` if it does not exist.
    fn len(&self, name: &str) -> io::Result<Option<u64>>;
    /// Reads `len` bytes at `offset`, or fewer at the end of the file.
    fn read_at(&self, name: &str, offset: u64, len: usize) -> io::Result<Vec<u8>>;
    /// Reads exactly `len` bytes at `offset` if that needs no wait for the disk. Otherwise returns `None`, and the
    /// caller should use [`read_at`](Disk::read_at) on a thread that may block.
    fn read_cached(&self, name: &str, offset: u64, len: usize) -> Option<Vec<u8>> {
        self.read_at(name, offset, len).ok().filter(|bytes| bytes.len() == len)
    }
    /// Hints that a synced byte range can be evicted from the page cache.
    fn uncache(&self, _name: &str, _range: Range<u64>) {}
    /// Writes all bytes at `offset`, creating the file if necessary.
    fn write_at(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Writes several buffers consecutively at `offset`, like [`write_at`](Disk::write_at).
    fn write_parts(&self, name: &str, mut offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        for part in parts {
            self.write_at(name, offset, part)?;
            offset += part.len() as u64;
        }
        Ok(())
    }
    /// Appends buffers with direct I/O, if the file system supports it. The range must begin and end at a multiple of
    /// [`DIRECT_BYTES`], and still needs a sync.
    fn write_direct(&self, name: &str, offset: u64, parts: &[Bytes]) -> io::Result<()> {
        self.write_at(name, offset, &parts.concat())
    }
    /// Hints that a range will be written, so that the file system can allocate it contiguously. The file's length does
    /// not change.
    fn expect(&self, _name: &str, _range: Range<u64>) {}
    /// Preallocates the file with zeros up to the end of `spare`. The caller is about to write up to the start of
    /// `spare`, and will fill `spare` later in small writes.
    ///
    /// # Errors
    /// [`io::ErrorKind::StorageFull`] if there is not enough free space. Nothing was written.
    fn reserve(&self, name: &str, spare: Range<u64>) -> io::Result<()>;
    /// Truncates the file to `len` bytes.
    fn truncate(&self, name: &str, len: u64) -> io::Result<()>;
    /// Makes the file's contents durable. A new file also needs a sync of its directory.
    ///
    /// # Errors
    /// Also fails if the file has been deleted, because its contents would be lost when the process exits.
    fn sync(&self, name: &str) -> io::Result<()>;
    /// Makes a directory's entries, and its own entry in its parent, durable. `""` is the drive's root directory.
    fn sync_folder(&self, folder: &str) -> io::Result<()>;
    /// Makes a new file durable, including its name. Nobody else may be writing to it.
    fn seal(&self, name: &str) -> io::Result<()> {
        self.sync(name).and_then(|()| self.sync_folder(folder_of(name)))
    }
    /// Deletes a file. It succeeds if the file does not exist.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Drops any cached handle of the file, so that the next access opens whatever is at that path then.
    fn forget(&self, _name: &str) {}
    /// Whether the directory is still the one that was opened. Open files stay usable after it is emptied or unmounted.
    fn is_in_place(&self) -> bool {
        true
    }
    /// Returns the bytes available to this process and the total bytes of the file system.
    fn space(&self) -> io::Result<(u64, u64)>;
    /// Returns [`space`](Disk::space) without waiting for the disk, so possibly the result of its last call.
    fn recent_space(&self) -> (u64, u64) {
        self.space().unwrap_or((0, 0))
    }
    /// Closes all open files, so that the file system can be unmounted. Call it once the drive is offline.
    fn close(&self) {}
}

/// Returns the bytes available to this process and the total bytes of the file system that contains `path`. No bytes are
/// available on a file system that has run out of inodes.
///
/// # Errors
/// `path` does not exist or cannot be examined.
pub fn space(path: &Path) -> io::Result<(u64, u64)> {
    Ok(free_and_total(&rustix::fs::statvfs(path)?, path))
}

/// Whether the file system that contains `path` has so few free inodes that it counts as full.
pub fn lacks_inodes(path: &Path) -> bool {
    rustix::fs::statvfs(path).is_ok_and(|stat| is_short_of_inodes(&stat, path))
}

/// Whether a write failed for lack of space, which leaves the drive usable.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether a file system, a file server or a desktop creates entries of this name. [`Directory`] does not list them.
pub fn is_platform_file(name: &str) -> bool {
    ["lost+found", ".DS_Store", ".directory", ".fseventsd", ".zfs", "@eaDir"].contains(&name)
        || ["._", ".fuse_hidden", ".nfs", ".snap", ".Spotlight", ".Trash"].iter().any(|start| name.starts_with(start))
}

pub(crate) fn folder_of(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(folder, _)| folder)
}

/// Fails if a file that has just been synced has no name any more.
fn check_linked(file: &File, name: &str) -> io::Result<()> {
    match links(file)? {
        0 => Err(io::Error::new(io::ErrorKind::NotFound, format!("{name} was deleted while it was being written"))),
        _ => Ok(()),
    }
}

fn free_and_total(stat: &rustix::fs::StatVfs, path: &Path) -> (u64, u64) {
    let free_blocks = if is_short_of_inodes(stat, path) { 0 } else { stat.f_bavail };
    (free_blocks * stat.f_frsize, stat.f_blocks * stat.f_frsize)
}

fn is_short_of_inodes(stat: &rustix::fs::StatVfs, path: &Path) -> bool {
    // A file system without a limit, such as Btrfs, reports no inodes at all.
    let is_short = stat.f_files > 0 && stat.f_favail < INODE_RESERVE.min(stat.f_files / 8);
    is_short && !is_fuse(path)
}

/// Whether a program provides the file system. Such programs may count their files and still report no free inodes.
#[cfg(target_os = "linux")]
fn is_fuse(path: &Path) -> bool {
    matches!(rustix::fs::statfs(path).map(|found| found.f_type), Ok(0x6573_5546))
}

#[cfg(not(target_os = "linux"))]
fn is_fuse(_: &Path) -> bool {
    false
}

/// The longest read that is made on an async thread of a [`FileSystem::Virtual`], which cannot tell whether it will wait.
#[cfg(target_os = "linux")]
const BLIND_READ_BYTES: usize = 8 << 10;

/// A buffer of zeros, with which files are preallocated.
static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; 256 << 10]);

/// Writes zeros. The first write into space that is only allocated changes the extents of the file, and every sync
/// after such a write would wait for the journal of the file system.
fn write_zeros(file: &File, mut from: u64, to: u64) -> io::Result<()> {
    while from < to {
        let len = usize::try_from(to - from).unwrap_or(usize::MAX).min(ZEROS.len());
        file.write_all_at(&ZEROS[..len], from)?;
        from += len as u64;
    }
    Ok(())
}

/// Returns a file's number of hard links. It requests no other attribute: once a file's timestamps have been read,
/// Linux 6.13 and later write its inode with the next sync, which costs another disk write.
fn links(file: &File) -> io::Result<u64> {
    #[cfg(target_os = "linux")]
    if let Ok(found) = rustix::fs::statx(file, "", rustix::fs::AtFlags::EMPTY_PATH, rustix::fs::StatxFlags::NLINK) {
        return Ok(found.stx_nlink.into());
    }
    Ok(file.metadata()?.nlink())
}

/// Whether a file holds a shard. Reads check that such a file still exists, because its cached descriptor would hide the loss
/// from read repair and from the scrubber.
fn is_shard(name: &str) -> bool {
    name.starts_with("data/")
}

/// The kinds of file system, by what an async thread may ask of them.
#[derive(Clone, Copy, PartialEq, Eq)]
#[cfg_attr(not(target_os = "linux"), allow(dead_code))]
enum FileSystem {
    /// ext4 or XFS, which keep their free space in memory.
    Local,
    /// tmpfs or a container's overlay, which are not a disk that could hang alone.
    Virtual,
    /// Any other, such as NFS or FUSE, where every call may block.
    Other,
}

impl FileSystem {
    /// # Source
    /// The magic numbers are in statfs(2).
    #[cfg(target_os = "linux")]
    fn of(file: &File) -> FileSystem {
        match rustix::fs::fstatfs(file).map(|found| found.f_type) {
            Ok(0xef53 | 0x5846_5342) => FileSystem::Local,
            Ok(0x0102_1994 | 0x794c_7630) => FileSystem::Virtual,
            _ => FileSystem::Other,
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn of(_: &File) -> FileSystem {
        FileSystem::Other
    }
}

/// Opens a file without updates of its access time, which would make even a cached read wait for the journal.
fn open_without_atime(options: &OpenOptions, path: &Path) -> io::Result<File> {
    #[cfg(target_os = "linux")]
    {
        use std::os::unix::fs::OpenOptionsExt;
        match options.clone().custom_flags(rustix::fs::OFlags::NOATIME.bits() as i32).open(path) {
            // Only the file's owner may ask for that.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            opened => return opened,
        }
    }
    options.open(path)
}

/// A [`Disk`] that is backed by a real directory.
pub struct Directory {
    root: PathBuf,
    open: Mutex<OpenFiles>,
    /// How many files the whole process may have open.
    process_files_max: u64,
    /// The path of the anchor file, if there is one.
    anchor: Option<PathBuf>,
    file_system: FileSystem,
    /// The driver of a [`FileSystem::Local`]. That of ext2 has the same magic number as that of ext4.
    driver: Option<Vec<u8>>,
}

#[derive(Default)]
struct OpenFiles {
    by_name: HashMap<String, Arc<File>>,
    anchor: Option<Arc<File>>,
    /// The last result of [`Disk::space`].
    space: (u64, u64),
    /// Whether the disk is closed. Files are then closed after each use.
    is_closed: bool,
}

impl Directory {
    /// Creates a disk for the files under `root`.
    pub fn new(root: &Path) -> Self {
        Directory {
            root: root.to_path_buf(),
            open: Mutex::default(),
            process_files_max: descriptors::of_process(),
            anchor: None,
            file_system: FileSystem::Other,
            driver: None,
        }
    }

    /// Creates a disk that only creates or removes files while the path `anchor` still refers to the open file `held`.
    /// If the directory is emptied, replaced or unmounted, this protects the files that are in `root` afterwards.
    pub fn anchored(root: &Path, anchor: &str, held: Arc<File>) -> Self {
        let file_system = FileSystem::of(&held);
        let open = Mutex::new(OpenFiles { anchor: Some(held), ..OpenFiles::default() });
        let driver = mounts::file_system(root).filter(|_| file_system == FileSystem::Local).map(|(kind, _)| kind);
        Directory { anchor: Some(root.join(anchor)), open, file_system, driver, ..Directory::new(root) }
    }

    fn anchor_file(&self) -> io::Result<Arc<File>> {
        self.open.lock().anchor.clone().ok_or_else(|| io::Error::other("the drive is closed"))
    }

    fn check_anchor(&self) -> io::Result<()> {
        let Some(path) = &self.anchor else { return Ok(()) };
        let held = self.anchor_file()?.metadata()?;
        match std::fs::metadata(path) {
            Ok(there) if (there.dev(), there.ino()) == (held.dev(), held.ino()) => Ok(()),
            _ => Err(io::Error::other(format!("{} was replaced after the drive was opened", path.display()))),
        }
    }

    fn open_handle(&self, name: &str) -> Option<Arc<File>> {
        self.open.lock().by_name.get(name).cloned()
    }

    fn handle(&self, name: &str, create: bool) -> io::Result<Arc<File>> {
        if let Some(file) = self.open_handle(name) {
            return Ok(file);
        }
        if create {
            self.check_anchor()?;
        }
        let path = self.root.join(name);
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(create).truncate(false);
        let file = match open_without_atime(&options, &path) {
            Err(e) if create && e.kind() == io::ErrorKind::NotFound => {
                std::fs::create_dir_all(path.parent().unwrap_or(&self.root))?;
                open_without_atime(&options, &path)?
            }
            other => other?,
        };
        let file = Arc::new(file);
        // Declared before the lock, so that it is closed after the lock is free again.
        let mut evicted = Vec::new();
        let mut files = self.open.lock();
        if files.is_closed {
            return Ok(file);
        }
        let open = &mut files.by_name;
        while open.len() >= descriptors::of_one_cache(self.process_files_max) {
            // Any file can be evicted, as long as it is not always the same one.
            let victim = open.keys().nth(crc_fast::crc32_iscsi(name.as_bytes()) as usize % open.len()).cloned();
            evicted.extend(victim.and_then(|victim| open.remove(&victim)));
        }
        // If the file was removed meanwhile, an open handle would keep its space allocated.
        if links(&file)? > 0 {
            open.insert(name.to_owned(), file.clone());
        }
        Ok(file)
    }
}

impl Disk for Directory {
    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let entries = match std::fs::read_dir(self.root.join(folder)) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            other => other?,
        };
        let mut names = Vec::new();
        for entry in entries {
            // No file of ours has a name that is not UTF-8.
            names.extend(entry?.file_name().into_string().ok().filter(|name| !is_platform_file(name)));
        }
        names.sort();
        Ok(names)
    }

    fn len(&self, name: &str) -> io::Result<Option<u64>> {
        match std::fs::metadata(self.root.join(name)) {
            Ok(meta) => Ok(Some(meta.len())),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    fn read_at(&self, name: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut file = self.handle(name, false)?;
        if is_shard(name) && links(&file)? == 0 {
            self.forget(name);
            file = self.handle(name, false)?;
        }
        // The buffer is not zeroed first, because that would cost about as much as the read.
        let mut bytes = Vec::with_capacity(len);
        while bytes.len() < len {
            let at = offset + bytes.len() as u64;
            match rustix::io::pread(&*file, spare_capacity(&mut bytes), at) {
                Ok(0) => break,
                Ok(_) | Err(Errno::INTR) => {}
                Err(e) => return Err(e.into()),
            }
        }
        bytes.truncate(len);
        Ok(bytes)
    }

    #[cfg(target_os = "linux")]
    fn read_cached(&self, name: &str, offset: u64, len: usize) -> Option<Vec<u8>> {
        use rustix::io::{ReadWriteFlags, preadv2};
        // Opening a file may wait for the disk.
        let (file, mut bytes) = (self.open_handle(name)?, vec![0; len]);
        if is_shard(name) && (self.file_system == FileSystem::Other || links(&file).ok()? == 0) {
            return None;
        }
        match preadv2(&*file, &mut [io::IoSliceMut::new(&mut bytes)], offset, ReadWriteFlags::NOWAIT) {
            Ok(read) => (read == len).then_some(bytes),
            // A hop to another thread for every short read costs more than an occasional wait.
            Err(Errno::OPNOTSUPP | Errno::NOSYS)
                if self.file_system == FileSystem::Virtual && len <= BLIND_READ_BYTES =>
            {
                file.read_exact_at(&mut bytes, offset).ok().map(|()| bytes)
            }
            Err(_) => None,
        }
    }

    #[cfg(target_os = "linux")]
    fn uncache(&self, name: &str, range: Range<u64>) {
        if let Ok(file) = self.handle(name, false) {
            // It is only advice.
            let _ = rustix::fs::fadvise(
                &*file,
                range.start,
                std::num::NonZero::new(range.end - range.start),
                rustix::fs::Advice::DontNeed,
            );
        }
    }

    fn write_at(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.handle(name, true)?.write_all_at(bytes, offset)
    }

    #[cfg(target_os = "linux")]
    fn write_direct(&self, name: &str, offset: u64, parts: &[Bytes]) -> io::Result<()> {
        let cached = self.handle(name, true)?;
        match direct::write(&self.root.join(name), offset, parts) {
            Some(written) => written,
            None => cached.write_all_at(&parts.concat(), offset),
        }
    }

    #[cfg(target_os = "linux")]
    fn expect(&self, name: &str, range: Range<u64>) {
        if let Ok(file) = self.handle(name, true) {
            // It is only advice: a full disk shows when the bytes are written.
            let _ = rustix::fs::fallocate(
                &*file,
                rustix::fs::FallocateFlags::KEEP_SIZE,
                range.start,
                range.end - range.start,
            );
        }
    }

    fn reserve(&self, name: &str, spare: Range<u64>) -> io::Result<()> {
        use rustix::fs::{FallocateFlags, fallocate};
        let file = self.handle(name, true)?;
        let (have, len) = (file.metadata()?.len(), spare.end);
        if have >= len {
            return Ok(());
        }
        let taken = match fallocate(&*file, FallocateFlags::empty(), have, len - have) {
            Ok(()) => write_zeros(&file, have.max(spare.start), len),
            // Some file systems cannot allocate; a full disk then shows while the zeros are written.
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => write_zeros(&file, have, len),
            Err(e) => Err(e.into()),
        };
        if taken.is_err() {
            // Frees what a failed call may have allocated; an error here changes nothing more.
            let _ = file.set_len(have);
        }
        taken
    }

    fn truncate(&self, name: &str, len: u64) -> io::Result<()> {
        self.handle(name, false)?.set_len(len)
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        let file = self.handle(name, false)?;
        file.sync_data()?;
        check_linked(&file, name)
    }

    /// Makes a new file and its name durable. POSIX asks for a sync of each directory. But ext4 and XFS journal a new
    /// file in the same transaction as its name, and after its directories, so that `fsync` of the file commits them
    /// all.
    fn seal(&self, name: &str) -> io::Result<()> {
        let file = self.handle(name, false)?;
        match self.driver.as_deref() {
            // XFS allocates ahead of a growing file, and keeps that space while the file is open.
            Some(b"xfs") => file.set_len(file.metadata()?.len())?,
            Some(b"ext4") => {}
            _ => return self.sync(name).and_then(|()| self.sync_folder(folder_of(name))),
        }
        file.sync_all().and_then(|()| check_linked(&file, name))
    }

    fn sync_folder(&self, folder: &str) -> io::Result<()> {
        let mut path = self.root.join(folder);
        File::open(&path)?.sync_all()?;
        while path.starts_with(&self.root) && path != self.root && path.pop() {
            File::open(&path)?.sync_all()?;
        }
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.check_anchor()?;
        let removed = std::fs::remove_file(self.root.join(name));
        self.forget(name);
        match removed {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn is_in_place(&self) -> bool {
        self.check_anchor().is_ok()
    }

    fn forget(&self, name: &str) {
        let file = self.open.lock().by_name.remove(name);
        // Closed outside the lock: that frees the blocks of a removed file, which takes time.
        drop(file);
    }

    fn space(&self) -> io::Result<(u64, u64)> {
        let space = match &self.anchor {
            // Every batch measures the space, and using an open file saves resolving its path.
            Some(_) => free_and_total(&rustix::fs::fstatvfs(&*self.anchor_file()?)?, &self.root),
            None => space(&self.root)?,
        };
        if self.file_system == FileSystem::Other {
            self.open.lock().space = space;
        }
        Ok(space)
    }

    fn recent_space(&self) -> (u64, u64) {
        if self.file_system == FileSystem::Other { self.open.lock().space } else { self.space().unwrap_or((0, 0)) }
    }

    fn close(&self) {
        let files = std::mem::replace(&mut *self.open.lock(), OpenFiles { is_closed: true, ..OpenFiles::default() });
        // Closed outside the lock, because that may wait for the disk.
        drop(files);
    }
}
