//! Opens the drives of a store at startup. All directories are validated before any of them is modified.
//!
//! A directory without an intact drive of this store is left untouched for now: its slot stays empty, and
//! the engine's healer rebuilds it later. A new store is only formatted if all directories are empty. A drive that
//! is late keeps opening in the background, and the healer puts it into its slot when it is ready.
mod format;

use super::folder::{DriveFolder, FoundDrive, LateStep, SetLayout, find};
use super::interface::Drive;
use super::local::{LocalDrive, SharedByDrives};
use super::log::recover;
use super::membership::{LogPlaces, Members, merge_members};
use super::parallel::run_all;
use super::slot::DriveSlot;
use super::superblock::{FIRST_CLUSTER_EPOCH, NEWEST_VERSION, Superblock};
use super::{DRIVES_MAX, DriveStartError, index, mounts, progress};
use crate::entropy;
use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage_model::quorum::Quorum;
use uuid::Uuid;

pub use format::{check_new_directories, format_sets};

/// How long a start waits for the remaining drives once a write quorum is ready.
const WRITABLE_GRACE: Duration = Duration::from_secs(3);
/// How long a start waits for a write quorum once a read quorum is ready. The store then starts read-only.
const READABLE_GRACE: Duration = Duration::from_secs(15);
/// How long a start waits for superblocks at most. Replaying a log has no such limit.
const FIND_MAX: Duration = Duration::from_secs(30);

/// Why a drive could not be opened. Each message says what to do. If the error prevents the store from starting, no
/// drive has been modified.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The number of drives or parity shards is invalid.
    #[error("invalid drive layout: {0}")]
    Layout(String),
    /// The directory is empty, but other drives of the store exist.
    #[error("{} is empty; a new drive will be created there and rebuilt if enough other drives are online", .dir.display())]
    Empty { dir: PathBuf },
    /// All directories are empty, although this site had a store before.
    #[error(
        "all drives are empty (the first is {}), but this site had a store before; mount its disks. To start \
         with an empty store instead, run once with --new-store; the peers then resync the data that they hold", .dir.display()
    )]
    Vanished { dir: PathBuf },
    /// All directories of an erasure set are empty, but the store has other sets.
    #[error("all drives of an erasure set are empty or missing (the first is {}), but the store needs their data; mount \
         their disks", .dir.display())]
    SetVanished { dir: PathBuf },
    /// The directory does not exist, but other drives of the store do.
    #[error("{} does not exist; mount its disk there, or create an empty directory to have the drive rebuilt", .dir.display())]
    Missing { dir: PathBuf },
    /// A disk is expected at this directory, but none is mounted.
    #[error("no disk is mounted for {}, but {why}; mount the old disk or a new one", .dir.display())]
    Unmounted { dir: PathBuf, why: String },
    /// The drive is outdated: another drive has replaced it and accepted writes since.
    #[error("the drive in {} is outdated because another drive has replaced it; it will be rebuilt if enough other drives are online", .dir.display())]
    Replaced { dir: PathBuf },
    /// The directory contains files that do not belong to a drive.
    #[error("{} is not empty and is not an isthmus drive; specify the drive's directory or an empty directory", .dir.display())]
    NotEmpty { dir: PathBuf },
    /// A drive belongs to another store.
    #[error("{} belongs to store {found}, but the other drives belong to store {expected}; configure drives of one \
         store only", .dir.display())]
    OtherStore { dir: PathBuf, found: Uuid, expected: Uuid },
    /// The directories are configured in a different order than when the drives were formatted.
    #[error("{} is drive {found} of its store but is configured as drive {given}; list the directories in their \
         original order", .dir.display())]
    WrongSlot { dir: PathBuf, found: usize, given: usize },
    /// The store was formatted with a different number of drives or parity shards.
    #[error("{} was formatted for {drives} drives with parity {parity}, not {wanted}; the layout cannot be changed, \
         so restore the original settings. To grow, add a pool", .dir.display())]
    OtherLayout { dir: PathBuf, drives: usize, parity: usize, wanted: String },
    /// The drive belongs to a store that spans several nodes, and this process is not one of them.
    #[error("{} belongs to a store that spans several nodes; start it as one of those nodes", .dir.display())]
    InCluster { dir: PathBuf },
    /// A node cannot be reached, or cannot provide the drive.
    #[error("node {node}: {why}")]
    OnNode { node: String, why: String, can_be_filled: bool },
    /// The drive was formatted by a newer release.
    #[error("{} has format version {found}, but this release supports only versions up to {NEWEST_VERSION}; use a \
         newer release", .dir.display())]
    UnknownFormat { dir: PathBuf, found: u32 },
    /// The drive was not open yet when the store started. Nothing is known about its content.
    #[error("{} is not responding, or is still replaying its log; if that lasts, check its disk", .dir.display())]
    Unresponsive { dir: PathBuf },
    /// Another process uses the drive.
    #[error("{} is in use by another process; stop that process first", .dir.display())]
    Busy { dir: PathBuf },
    /// The drive was found to be damaged while the store was running.
    #[error("the drive is damaged: {0}")]
    Lost(String),
    /// Neither copy of the superblock can be read.
    #[error("both superblocks of {} are damaged: {why}; the drive will be rebuilt if enough other drives are online", .dir.display())]
    Damaged { dir: PathBuf, why: String },
    /// The commit log cannot be replayed, or has lost synced records.
    #[error("the commit log of {} is damaged; the drive will be rebuilt if enough other drives are online", .dir.display())]
    Log { dir: PathBuf, source: recover::Error },
    /// The index cannot be built.
    #[error("the index of {} cannot be opened or rebuilt; check the free space of its device, or delete the drive's index/ directory and restart", .dir.display())]
    Index { dir: PathBuf, source: index::Error },
    /// The file system reported an error.
    #[error("the drive at {} cannot be used; make it readable and writable for this process, or replace the disk", .dir.display())]
    Io { dir: PathBuf, source: io::Error },
}

impl OpenError {
    /// Whether the drive is intact but does not match the configuration.
    fn is_mismatch(&self) -> bool {
        matches!(self, OpenError::OtherStore { .. } | OpenError::WrongSlot { .. } | OpenError::OtherLayout { .. })
    }

    /// Whether a new drive may be formatted in this directory without losing anything that the store needs.
    pub fn can_be_filled(&self) -> bool {
        use OpenError::{Damaged, Empty, Log, Replaced};
        match self {
            // A record in a newer format does not count as damage.
            Log { source, .. } => matches!(source, recover::Error::Fault { .. }),
            OpenError::OnNode { can_be_filled, .. } => *can_be_filled,
            _ => matches!(self, Empty { .. } | Replaced { .. } | Damaged { .. }),
        }
    }

    /// Returns the error and all its causes on one line, for status reports.
    pub fn reason(&self) -> String {
        if let OpenError::Unresponsive { dir } = self
            && let Some(report) = progress::opening().remove(dir)
        {
            return report;
        }
        let (mut text, mut cause) = (self.to_string(), self.source());
        while let Some(error) = cause {
            text = format!("{text}: {error}");
            cause = error.source();
        }
        text
    }

    /// Converts the startup error of the drive in `dir` into an error that names the directory.
    pub fn at(dir: &Path, error: DriveStartError) -> Self {
        let dir = dir.to_path_buf();
        match error {
            DriveStartError::Index(source) => OpenError::Index { dir, source },
            DriveStartError::Log(source) => OpenError::Log { dir, source },
            DriveStartError::Io(source) => OpenError::Io { dir, source },
        }
    }
}

/// The drives of a store after they have been opened.
pub struct OpenedStore {
    /// The drive slots in order. A slot without an intact drive is empty.
    pub slots: Vec<Arc<DriveSlot>>,
    pub parity: usize,
}

impl OpenedStore {
    /// Returns the slots as drives, in order.
    pub fn drives(&self) -> Vec<Arc<dyn Drive>> {
        self.slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect()
    }
}

/// Opens the drives of a store, or formats a new store if all directories are empty. `asked` is the configured parity.
/// If `had_store` is set, empty directories are an error.
///
/// # Errors
/// [`OpenError`] if no drive is intact, another process uses a drive, or the configuration matches at most half of the
/// intact drives.
pub fn open_slots(dirs: &[PathBuf], asked: Option<u8>, had_store: bool) -> Result<OpenedStore, OpenError> {
    let found = FoundSet::find(dirs, asked)?;
    if !found.is_unused() {
        return found.open();
    }
    drop(found);
    dirs.iter().try_for_each(|dir| mounts::check(dir))?;
    if had_store {
        return Err(OpenError::Vanished { dir: dirs[0].clone() });
    }
    Ok(format_sets(&[(entropy::id(), dirs)], parity(dirs.len(), asked)?)?.remove(0))
}

/// The directories of one erasure set. The drives in them are locked, but have not been modified.
pub struct FoundSet {
    dirs: Vec<PathBuf>,
    asked: Option<u8>,
    found: Vec<Result<FoundDrive, OpenError>>,
    late: Vec<(usize, LateStep)>,
}

impl FoundSet {
    /// Reads the superblocks in the directories. `asked` is the configured parity.
    ///
    /// # Errors
    /// The layout is invalid, or the drives belong to another process or to a store on several nodes.
    pub fn find(dirs: &[PathBuf], asked: Option<u8>) -> Result<FoundSet, OpenError> {
        let (mut found, late) = find_all(dirs, parity(dirs.len(), asked)?);
        if let Some(busy) = found.extract_if(.., |f| matches!(f, Err(OpenError::Busy { .. }))).next() {
            return Err(busy.err().expect("it was matched as an error"));
        }
        let mut intact = dirs.iter().zip(&found).filter_map(|(dir, found)| Some((dir, &found.as_ref().ok()?.block)));
        let store = majority_superblock(&found).map(|block| block.store);
        if let Some((dir, _)) =
            intact.find(|(_, block)| Some(block.store) == store && block.epoch >= FIRST_CLUSTER_EPOCH)
        {
            return Err(OpenError::InCluster { dir: dir.clone() });
        }
        Ok(FoundSet { dirs: dirs.to_vec(), asked, found, late })
    }

    /// Whether the directories can be formatted without destroying anything.
    pub fn is_unused(&self) -> bool {
        let mut all = self.dirs.iter().zip(&self.found);
        all.all(|(dir, found)| format::is_unused(dir, found.as_ref().map(|drive| &drive.block)))
    }

    /// Returns the store ID that most of the intact drives have.
    pub fn store(&self) -> Option<Uuid> {
        majority_superblock(&self.found).map(|block| block.store)
    }

    /// Returns the directory of slot 0.
    pub fn first_dir(&self) -> &Path {
        &self.dirs[0]
    }

    /// Starts the drives.
    ///
    /// # Errors
    /// No drive is intact, or the configuration matches at most half of the intact drives.
    pub fn open(self) -> Result<OpenedStore, OpenError> {
        let FoundSet { dirs, asked, found, late } = self;
        let Some(first) = majority_superblock(&found) else { return Err(most_relevant_error(found)) };
        let layout =
            SetLayout { drives: dirs.len() as u8, parity: asked.unwrap_or(first.parity), ..SetLayout::of(&first) };
        let blocks: Vec<&Superblock> = found.iter().flatten().map(|drive| &drive.block).collect();
        let shared =
            SharedByDrives { members: Members::new(members(&blocks, layout.store)), ..SharedByDrives::default() };
        let folders = folders(&dirs, layout, &shared);
        for (slot, step) in late {
            folders[slot].defer(step);
        }
        let fits = |(found, folder): (Result<FoundDrive, _>, &Arc<DriveFolder>)| {
            let found = found?;
            folder.check(&found.block).map(|()| found)
        };
        let found: Vec<_> = found.into_iter().zip(&folders).map(fits).collect();
        let mismatches = found.iter().filter(|f| f.as_ref().is_err_and(OpenError::is_mismatch)).count();
        if mismatches >= found.iter().filter(|f| f.is_ok()).count() {
            return Err(most_relevant_error(found));
        }
        let opened = start_all(found, &folders, layout.parity);
        if opened.iter().all(Result::is_err) {
            return Err(most_relevant_error(opened));
        }
        let opened = opened.into_iter().map(|drive| drive.map(|drive| Arc::new(drive) as Arc<dyn Drive>));
        let slots = folders.into_iter().zip(opened).enumerate();
        let slots =
            slots.map(|(slot, (folder, opened))| Arc::new(DriveSlot::with_storage(slot, folder, opened))).collect();
        Ok(OpenedStore { slots, parity: layout.parity.into() })
    }
}

/// Returns how much longer a start waits for the other drives once `ready` of them are ready. `None` sets no limit.
fn wait_for_remaining(ready: usize, drives: usize, parity: u8) -> Option<Duration> {
    let quorum = Quorum { n: drives, k: drives.saturating_sub(parity.into()) };
    if ready >= quorum.write() { Some(WRITABLE_GRACE) } else { (ready >= quorum.read()).then_some(READABLE_GRACE) }
}

/// Finds and locks the drives in parallel. Also returns the searches that are still running, with their slots.
fn find_all(dirs: &[PathBuf], parity: u8) -> (Vec<Result<FoundDrive, OpenError>>, Vec<(usize, LateStep)>) {
    let jobs = dirs.iter().cloned().map(|dir| move || find(&dir));
    let found = run_all(jobs, |done| {
        let ready: Vec<&FoundDrive> = done.iter().filter_map(|found| found.as_ref().ok()).collect();
        let parity = ready.first().map_or(parity, |drive| drive.block.parity);
        wait_for_remaining(ready.len(), dirs.len(), parity).or(Some(FIND_MAX))
    });
    let mut late = Vec::new();
    let found = found.into_iter().enumerate().map(|(slot, found)| {
        found.unwrap_or_else(|step| {
            late.push((slot, LateStep::Find(step)));
            Err(OpenError::Unresponsive { dir: dirs[slot].clone() })
        })
    });
    (found.collect(), late)
}

/// Starts the drives that were found in parallel, because each reads its own disk.
fn start_all(
    found: Vec<Result<FoundDrive, OpenError>>,
    folders: &[Arc<DriveFolder>],
    parity: u8,
) -> Vec<Result<LocalDrive, OpenError>> {
    let jobs = found.into_iter().zip(folders.iter().cloned()).map(|(found, folder)| move || folder.start(found?));
    let started = run_all(jobs, |done| {
        wait_for_remaining(done.iter().filter(|drive| drive.is_ok()).count(), folders.len(), parity)
    });
    let started = started.into_iter().zip(folders);
    started.map(|(started, folder)| started.unwrap_or_else(|step| Err(folder.defer(LateStep::Start(step))))).collect()
}

fn folders(dirs: &[PathBuf], layout: SetLayout, shared: &SharedByDrives) -> Vec<Arc<DriveFolder>> {
    let dirs: Arc<[PathBuf]> = dirs.into();
    let folder = |slot| Arc::new(DriveFolder::new(dirs.clone(), slot, layout, shared.clone()));
    (0..dirs.len()).map(folder).collect()
}

/// Picks the error with which a store refuses to start. A configuration mismatch ranks first, and an empty directory
/// last.
fn most_relevant_error<T>(found: Vec<Result<T, OpenError>>) -> OpenError {
    let rank = |error: &OpenError| match error {
        error if error.is_mismatch() => 0,
        OpenError::Empty { .. } | OpenError::Missing { .. } => 2,
        _ => 1,
    };
    found.into_iter().filter_map(Result::err).min_by_key(rank).expect("a store is refused for at least one drive")
}

/// Returns a superblock of the store that most of the drives belong to. In a tie, it is the first one.
fn majority_superblock(found: &[Result<FoundDrive, OpenError>]) -> Option<Superblock> {
    let blocks = || found.iter().flatten().map(|drive| &drive.block);
    let alike = |block: &Superblock| blocks().filter(|other| other.store == block.store).count();
    blocks().rev().max_by_key(|block| alike(block)).cloned()
}

/// Determines from all superblocks which drive belongs in each slot and how far its log was synced. For a slot whose
/// drive was replaced, the superblocks with the latest epoch take precedence.
pub fn members(blocks: &[&Superblock], store: Uuid) -> LogPlaces {
    let blocks = blocks.iter().filter(|block| block.store == store);
    merge_members(blocks.map(|block| (block.epoch, &block.members)).collect())
}

/// Returns the parity for a store with `drives` drives: the configured value, or the default for that number.
///
/// # Errors
/// [`OpenError::Layout`] when no such store can exist.
///
/// # Source
/// Defaults: 1+0, 1+1, 2+2, 4+4, 8+4, 12+4; half of the drives, at most 4.
pub fn parity(drives: usize, asked: Option<u8>) -> Result<u8, OpenError> {
    if !(1..=DRIVES_MAX).contains(&drives) {
        return Err(OpenError::Layout(format!("{drives} drives are configured, but a store needs 1 to {DRIVES_MAX}")));
    }
    let half = (drives / 2) as u8;
    match asked {
        None => Ok(half.min(4)),
        Some(parity) if parity <= half => Ok(parity),
        Some(parity) => Err(OpenError::Layout(format!(
            "parity {parity} is too high for {drives} drives; the maximum is {half}, half of the drives"
        ))),
    }
}
