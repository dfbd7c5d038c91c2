//! Where a drive's index is: in the drive's directory, or on another device.
//!
//! An index on another device can outlive its drive, or be restored without it. Each start therefore gives both the same new
//! random token, and an index without the drive's token is rebuilt. Earlier releases take the drive's token for a foreign file
//! in their index, so they delete it and build their own.
use super::lsm::FOLDER;
use crate::disk::{Directory, Disk};
use crate::lock::{LOCK, lock};
use crate::progress::Progress;
use crate::superblock::Superblock;
use crate::{OpenError, entropy, mounts};
use parking_lot::Mutex;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The file on the drive that holds its token, followed by the path of the directory with its index.
const POINTER: &str = "index/elsewhere";
/// The file beside the index that holds two tokens, of which the drive has one. They differ only while the token is
/// being replaced.
pub(super) const OWNER: &str = "index/owner";

type Token = [u8; 16];

/// The argument of [`place_in`], once it has been called.
static CONFIGURED: Mutex<Option<Option<PathBuf>>> = Mutex::new(None);

/// Makes the drives that this process opens move their indexes below `root`, or with `None` into their own directories.
/// Without this call, each index stays where it is.
pub fn place_in(root: Option<PathBuf>) {
    *CONFIGURED.lock() = Some(root);
}

/// The locked directory whose subdirectory [`FOLDER`] has the index of `drive`.
pub(crate) struct IndexHome<'a> {
    drive: &'a Path,
    dir: PathBuf,
    lock: Arc<File>,
}

impl<'a> IndexHome<'a> {
    /// Locks the directory for a drive's index. `held` is the drive's own lock.
    pub(crate) fn claim(drive: &'a Path, held: &Arc<File>, block: &Superblock) -> Result<Self, OpenError> {
        let configured = CONFIGURED.lock().clone();
        let root = configured.unwrap_or_else(|| Some(read_pointer(drive)?.1.parent()?.parent()?.to_owned()));
        let Some(root) = root else { return Ok(IndexHome { drive, dir: drive.to_owned(), lock: held.clone() }) };
        mounts::check(&root)?;
        if root.try_exists().is_ok_and(|exists| !exists) {
            let why = "store.index_dir requires this directory, even if it is empty".into();
            return Err(OpenError::Unmounted { dir: root, why });
        }
        let io = |source| OpenError::Io { dir: root.clone(), source };
        let of_slot = root.canonicalize().map_err(io)?.join(format!("{}-{}", block.store, block.slot));
        let incarnation = block.incarnation.to_string();
        for replaced in Directory::new(&of_slot).list("").map_err(io)?.iter().filter(|name| **name != incarnation) {
            // If this fails, the next start tries again.
            drop(fs::remove_dir_all(of_slot.join(replaced)));
        }
        let dir = of_slot.join(incarnation);
        fs::create_dir_all(&dir).map_err(io)?;
        Ok(IndexHome { drive, lock: lock(&dir)?, dir })
    }

    /// Returns a disk that has this drive's index or none, and always none if `fresh` is set.
    pub(crate) fn open(&self, fresh: bool) -> io::Result<Directory> {
        let (token, named) = read_pointer(self.drive).unzip();
        let is_owned = |dir: &&Path| {
            let owners = fs::read(dir.join(OWNER)).unwrap_or_default();
            token.is_some_and(|token| owners.chunks(token.len()).any(|owner| owner == token))
        };
        let current = match &named {
            _ if fresh => None,
            // The same device may be mounted at another path by now.
            Some(named) => [self.dir.as_path(), named.as_path()].into_iter().find(is_owned),
            None => Some(self.drive),
        };
        if current.is_none() && !fresh {
            tracing::info!(drive = %self.drive.display(), "Rebuilding the drive's index, which is missing or outdated.");
        }
        fs::create_dir_all(self.dir.join(FOLDER))?;
        if current != Some(self.dir.as_path()) {
            clear(&self.dir)?;
            current.map_or(Ok(()), |from| self.move_from(from))?;
        }
        if self.dir != self.drive {
            if named.as_ref() != Some(&self.dir) {
                clear(self.drive)?;
            }
            let new = entropy::id().into_bytes();
            write(&self.dir, OWNER, &[new, token.unwrap_or(new)].concat())?;
            write(self.drive, POINTER, &[&new[..], self.dir.as_os_str().as_bytes()].concat())?;
            write(&self.dir, OWNER, &[new, new].concat())?;
        }
        Ok(Directory::anchored(&self.dir, LOCK, self.lock.clone()))
    }

    /// Moves the index here. After an interruption it is moved again, or found incomplete and rebuilt.
    fn move_from(&self, from: &Path) -> io::Result<()> {
        let (files, mut progress) = (Directory::new(from).list(FOLDER)?, Progress::new(self.drive));
        if !files.is_empty() {
            tracing::info!(from = %from.display(), to = %self.dir.display(), "Moving a drive's index.");
        }
        for (done, name) in (0..).zip(files.iter().map(|file| format!("{FOLDER}/{file}")).filter(|name| name != OWNER))
        {
            progress.note("moving its index", done, files.len() as u64);
            fs::copy(from.join(&name), self.dir.join(&name))?;
            Directory::new(&self.dir).seal(&name)?;
        }
        // A device that has become read-only keeps its copy, whose token is about to be outdated.
        drop(clear(from));
        Ok(())
    }
}

fn read_pointer(drive: &Path) -> Option<(Token, PathBuf)> {
    let bytes = fs::read(drive.join(POINTER)).ok()?;
    let (token, dir) = bytes.split_first_chunk::<16>()?;
    Some((*token, OsStr::from_bytes(dir).into()))
}

fn write(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let disk = Directory::new(dir);
    disk.write_at(name, 0, bytes).and_then(|()| disk.seal(name))
}

/// Deletes the index in `dir`. The platform's own files stay, because they cannot always be deleted.
fn clear(dir: &Path) -> io::Result<()> {
    let mut paths = Directory::new(dir).list(FOLDER)?.into_iter().map(|file| dir.join(FOLDER).join(file));
    paths.try_for_each(|path| if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) })
}
