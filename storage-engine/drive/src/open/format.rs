//! Formats the drives of a new pool, after checking that their directories can be used.
use super::{OpenError, OpenedStore, folders};
use crate::disk::{Directory, Disk};
use crate::folder::{FoundDrive, SetLayout, holds_drive, inspect};
use crate::interface::Drive;
use crate::local::SharedByDrives;
use crate::lock::{LOCK, lock};
use crate::slot::DriveSlot;
use crate::superblock::Superblock;
use crate::{entropy, mounts};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uuid::Uuid;

/// The copy of the superblock that is written first.
const FIRST_SUPERBLOCK: &str = "superblock.b";

/// Whether a directory can be part of a new pool. A pool is complete before its first drive gets a log, so a drive without one
/// was left by a process that ended while it formatted the pool.
pub(super) fn is_unused(dir: &Path, found: Result<&Superblock, &OpenError>) -> bool {
    let disk = Directory::new(dir);
    match found {
        Ok(block) => {
            let is_new = block.generation == 1 && block.standing.joins_above.is_none();
            is_new && disk.list("log").is_ok_and(|segments| segments.is_empty())
        }
        Err(OpenError::Damaged { .. }) => {
            let is_of_format = |name: &String| [LOCK, FIRST_SUPERBLOCK].contains(&name.as_str());
            disk.list("").is_ok_and(|names| names.iter().all(is_of_format))
        }
        Err(error) => matches!(error, OpenError::Empty { .. } | OpenError::Missing { .. }),
    }
}

/// Checks that the disks of new drives are mounted, and that no directory lies in another drive, even through a symbolic link.
///
/// # Errors
/// [`OpenError::Unmounted`] or [`OpenError::Layout`], naming the directory.
pub fn check_new_directories(dirs: &[PathBuf]) -> Result<(), OpenError> {
    let resolved: Vec<PathBuf> = dirs.iter().map(|dir| resolve_links(dir)).collect();
    for (index, (dir, path)) in dirs.iter().zip(&resolved).enumerate() {
        mounts::check(dir)?;
        let earlier = resolved[..index].iter().position(|other| path.starts_with(other) || other.starts_with(path));
        let other = earlier.map(|earlier| dirs[earlier].as_path());
        if let Some(other) = other.or_else(|| path.ancestors().skip(1).find(|above| holds_drive(above))) {
            let (dir, other) = (dir.display(), other.display());
            return Err(OpenError::Layout(format!("{dir} overlaps the drive {other}; give each its own directory")));
        }
    }
    Ok(())
}

/// Resolves the part of a path that exists.
fn resolve_links(dir: &Path) -> PathBuf {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_path_buf());
    let resolve = |existing: &Path| Some(existing.canonicalize().ok()?.join(dir.strip_prefix(existing).ok()?));
    dir.ancestors().find_map(resolve).unwrap_or_else(|| dir.clone())
}

/// Formats erasure sets, each given as its store ID and its directories. Missing directories are created. All superblocks are
/// written before any drive starts, so after an interruption the sets are either all unused or can all be opened.
///
/// # Errors
/// A directory is in use or cannot be written.
pub fn format_sets(sets: &[(Uuid, &[PathBuf])], parity: u8) -> Result<Vec<OpenedStore>, OpenError> {
    let locks: Result<Vec<Vec<_>>, _> = sets.iter().map(|(_, dirs)| dirs.iter().map(|d| claim(d)).collect()).collect();
    let mut formatted = Vec::new();
    for (&(store, dirs), locks) in sets.iter().zip(locks?) {
        let layout = SetLayout { store, drives: dirs.len() as u8, parity };
        let mut found = Vec::new();
        for (slot, (dir, lock)) in (0u8..).zip(dirs.iter().zip(locks)) {
            let mut block = Superblock::new(store, entropy::id(), entropy::id(), slot, layout.drives, parity);
            block.store(&Directory::new(dir)).map_err(|source| OpenError::Io { dir: dir.clone(), source })?;
            found.push(FoundDrive { block, lock });
        }
        formatted.push((dirs, layout, found));
    }
    formatted.into_iter().map(|(dirs, layout, found)| start(dirs, layout, found)).collect()
}

/// Creates and locks a directory, and removes what an interrupted format has left there.
fn claim(dir: &Path) -> Result<Arc<File>, OpenError> {
    let io = |source| OpenError::Io { dir: dir.to_path_buf(), source };
    std::fs::create_dir_all(dir).map_err(io)?;
    let lock = lock(dir)?;
    // Another process may have created a store here before the lock was taken.
    if !is_unused(dir, inspect(dir).as_ref()) {
        return Err(OpenError::Busy { dir: dir.to_path_buf() });
    }
    Directory::new(dir).remove(FIRST_SUPERBLOCK).map_err(io)?;
    Ok(lock)
}

fn start(dirs: &[PathBuf], layout: SetLayout, found: Vec<FoundDrive>) -> Result<OpenedStore, OpenError> {
    let mut slots = Vec::new();
    for (slot, (folder, found)) in folders(dirs, layout, &SharedByDrives::default()).into_iter().zip(found).enumerate()
    {
        let drive: Arc<dyn Drive> = Arc::new(folder.start(found)?);
        slots.push(Arc::new(DriveSlot::with_storage(slot, folder, Ok(drive))));
    }
    Ok(OpenedStore { slots, parity: layout.parity.into() })
}
