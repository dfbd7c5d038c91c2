//! [`DriveFolder`]: the directory configured for one drive slot. It detects, opens or formats the drive there, and
//! never modifies a directory that holds other data.
use super::disk::{Directory, Disk};
use super::index::home::IndexHome;
use super::index::lsm::LsmTree;
use super::index::table::RowTable;
use super::interface::{Drive, JoinPlan, SlotSource};
use super::local::{LocalDrive, LocalSource, SharedByDrives};
use super::lock::{LOCK, lock};
use super::parallel::Straggler;
use super::planted::{self, Planted};
use super::superblock::{Superblock, Unreadable};
use super::{Members, Membership, OpenError, index, mounts};
use crate::entropy;
use parking_lot::Mutex;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uuid::Uuid;

/// The subdirectory that keeps the files of a damaged drive until its replacement has been rebuilt.
const SET_ASIDE: &str = "replaced";
/// The files and directories that make up a drive. The superblocks come last, so that a drive that was only partly
/// moved aside is still recognized.
const FILES: [&str; 5] = ["index", "data", "log", "superblock.a", "superblock.b"];

/// The subdirectory in which a node of a cluster keeps its Raft state.
pub const CLUSTER: &str = "cluster";
/// The entries that a directory may contain and still count as empty.
const IGNORED_ENTRIES: [&str; 3] = [LOCK, SET_ASIDE, CLUSTER];

/// The store ID and erasure code layout that all drives of a set share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetLayout {
    pub store: Uuid,
    pub drives: u8,
    pub parity: u8,
}

/// A drive with an intact superblock, in a directory that this process has locked.
pub struct FoundDrive {
    pub block: Superblock,
    pub lock: Arc<File>,
}

/// A step of opening a drive that had not ended when the store started without it.
pub(crate) enum LateStep {
    Find(Straggler<Result<FoundDrive, OpenError>>),
    Start(Straggler<Result<LocalDrive, OpenError>>),
}

/// The directory that is configured for one drive of a store.
pub struct DriveFolder {
    /// The directories of all slots on this machine, and the position of this one among them.
    dirs: Arc<[PathBuf]>,
    index: usize,
    slot: usize,
    layout: SetLayout,
    shared: SharedByDrives,
    late: Mutex<Option<LateStep>>,
}

impl DriveFolder {
    /// Creates the handle for the directory of `slot` in `dirs`.
    pub fn new(dirs: Arc<[PathBuf]>, slot: usize, layout: SetLayout, shared: SharedByDrives) -> Self {
        DriveFolder { dirs, index: slot, slot, layout, shared, late: Mutex::default() }
    }

    /// Sets the slot, for a node whose directories are only a part of a set, or belong to several.
    pub fn in_slot(self, slot: usize) -> Self {
        DriveFolder { slot, ..self }
    }

    /// Keeps a step that is still running, so that a later [`open`](SlotSource::open) continues from its result. Returns
    /// the error for the slot until then.
    pub(crate) fn defer(&self, step: LateStep) -> OpenError {
        *self.late.lock() = Some(step);
        OpenError::Unresponsive { dir: self.dir().to_path_buf() }
    }

    fn dir(&self) -> &Path {
        &self.dirs[self.index]
    }

    /// Starts a drive that was found in this directory. Fails if the other drives' superblocks show that it was
    /// replaced or has lost data.
    pub fn start(&self, found: FoundDrive) -> Result<LocalDrive, OpenError> {
        let FoundDrive { mut block, lock } = found;
        self.layout.admit(&mut block, self.slot, &self.shared.members, self.dir())?;
        self.start_drive(block, lock)
    }

    /// Checks that a drive was formatted for this store and slot.
    pub fn check(&self, block: &Superblock) -> Result<(), OpenError> {
        self.layout.check(block, self.slot, self.dir())
    }

    fn start_drive(&self, block: Superblock, lock: Arc<File>) -> Result<LocalDrive, OpenError> {
        let (dir, slot) = (self.dir(), self.slot);
        let disk = Arc::new(Directory::anchored(dir, LOCK, lock.clone()));
        let home = IndexHome::claim(dir, &lock, &block)?;
        let table = |fresh: bool| -> Result<Arc<dyn RowTable>, index::Error> {
            // The index has its own cache of open files, so that shard files do not evict its SSTables.
            Ok(Arc::new(LsmTree::open(Arc::new(home.open(fresh)?), slot)?))
        };
        let started = LocalDrive::start(dir, disk, block, &table, &self.shared, Some(lock.clone()));
        started.map_err(|error| OpenError::at(dir, error))
    }

    /// Checks that the disk of an empty directory is mounted, as far as that can be determined.
    fn check_mount(&self) -> Result<(), OpenError> {
        let dir = self.dir();
        mounts::check(dir)?;
        let others = self.dirs.iter().enumerate().filter(|(index, dir)| *index != self.index && holds_drive(dir));
        let mut mounted = others.map(|(_, dir)| mounts::is_mounted(dir)).peekable();
        if mounted.peek().is_some() && mounted.all(|is| is) && !mounts::is_mounted(dir) {
            return Err(OpenError::Unmounted {
                dir: dir.to_path_buf(),
                why: "all other drives are on separately mounted disks".into(),
            });
        }
        Ok(())
    }
}

impl LocalSource for DriveFolder {
    fn superblock(&self) -> Result<Superblock, OpenError> {
        let block = inspect(self.dir())?;
        self.check(&block).map(|()| block)
    }

    fn open_local(&self) -> Result<LocalDrive, OpenError> {
        let late = self.late.lock().take();
        match late {
            None => self.start(find(self.dir())?),
            Some(LateStep::Find(step)) => self.start(step.finish().map_err(|step| self.defer(LateStep::Find(step)))??),
            Some(LateStep::Start(step)) => step.finish().map_err(|step| self.defer(LateStep::Start(step)))?,
        }
    }

    fn make_local(&self, plan: JoinPlan) -> Result<LocalDrive, OpenError> {
        self.check_vacancy()?;
        let dir = self.dir();
        let io = |source| OpenError::Io { dir: dir.to_path_buf(), source };
        let lock = lock(dir)?;
        set_aside(dir).map_err(io)?;
        let mut block = self.layout.joining(self.slot, plan, &self.shared.members);
        block.store(&Directory::new(dir)).map_err(io)?;
        self.start_drive(block, lock)
    }
}

impl SlotSource for DriveFolder {
    fn open(&self) -> Result<Arc<dyn Drive>, OpenError> {
        Ok(Arc::new(self.open_local()?))
    }

    fn holds(&self, incarnation: Option<Uuid>) -> bool {
        inspect(self.dir()).is_ok_and(|block| Some(block.incarnation) == incarnation)
    }

    fn check_vacancy(&self) -> Result<(), OpenError> {
        let dir = self.dir();
        match inspect(dir) {
            Ok(block) => self.check(&block),
            Err(OpenError::Empty { .. }) => self.check_mount(),
            Err(error) if error.can_be_filled() => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn make(&self, plan: JoinPlan) -> Result<Arc<dyn Drive>, OpenError> {
        Ok(Arc::new(self.make_local(plan)?))
    }

    fn clean(&self) {
        let old = self.dir().join(SET_ASIDE);
        if old.exists()
            && let Err(error) = fs::remove_dir_all(&old)
        {
            tracing::warn!(folder = %old.display(), %error, "Cannot remove the files of a replaced drive. Delete the directory manually.");
        }
    }

    fn announce(&self, incarnation: Uuid) {
        self.shared.members.set(self.slot, incarnation, 0);
    }
}

impl SetLayout {
    /// Returns the layout that a drive was formatted for.
    pub fn of(block: &Superblock) -> SetLayout {
        SetLayout { store: block.store, drives: block.drives, parity: block.parity }
    }

    /// Checks that a drive was formatted for this layout and slot. `dir` is used in error messages.
    pub fn check(&self, block: &Superblock, slot: usize, dir: &Path) -> Result<(), OpenError> {
        let (dir, found) = (dir.to_path_buf(), SetLayout::of(block));
        if found.store != self.store {
            return Err(OpenError::OtherStore { dir, found: found.store, expected: self.store });
        }
        if found != *self {
            let (drives, parity) = (found.drives.into(), found.parity.into());
            let wanted = format!("{} drives with parity {}", self.drives, self.parity);
            return Err(OpenError::OtherLayout { dir, drives, parity, wanted });
        }
        if usize::from(block.slot) != slot {
            return Err(OpenError::WrongSlot { dir, found: block.slot.into(), given: slot });
        }
        Ok(())
    }

    /// Checks that a drive belongs in this slot and has not been replaced. Also raises the synced log position in
    /// `block` to the one that the other drives have recorded for this drive, so that recovery can detect a truncated
    /// log.
    pub fn admit(&self, block: &mut Superblock, slot: usize, members: &Members, dir: &Path) -> Result<(), OpenError> {
        self.check(block, slot, dir)?;
        if planted::has(Planted::StaleVotes) {
            return Ok(());
        }
        let synced = members.synced(slot, block.incarnation);
        block.synced = block.synced.max(synced.ok_or_else(|| OpenError::Replaced { dir: dir.to_path_buf() })?);
        Ok(())
    }

    /// Creates the superblock for a new drive that joins an existing drive set.
    pub fn joining(&self, slot: usize, plan: JoinPlan, members: &Members) -> Superblock {
        let slot = u8::try_from(slot).expect("a set has at most 16 drives");
        let new = Superblock::new(self.store, entropy::id(), plan.incarnation, slot, self.drives, self.parity);
        let standing = Membership { joins_above: Some(plan.vacant_above), ..Membership::default() };
        Superblock { epoch: plan.epoch, ceiling: plan.floor, standing, members: members.read(), ..new }
    }
}

/// Moves the files of a damaged drive out of the way. The index can be rebuilt from the others, so it is deleted.
fn set_aside(dir: &Path) -> io::Result<()> {
    let free = |number: &u32| !dir.join(SET_ASIDE).join(number.to_string()).exists();
    let old = dir.join(SET_ASIDE).join((1..).find(free).expect("there are fewer than 2^32").to_string());
    for name in FILES.iter().filter(|name| dir.join(name).exists()) {
        if *name == "index" {
            fs::remove_dir_all(dir.join(name))?;
            continue;
        }
        fs::create_dir_all(&old)?;
        fs::rename(dir.join(name), old.join(name))?;
    }
    Directory::new(dir).sync_folder("")
}

/// Returns the paths that a drive uses at the top of its directory, whether they exist or not. Empty if the directory
/// holds no drive.
pub fn top_level_paths(dir: &Path) -> Vec<PathBuf> {
    let names = FILES.into_iter().chain([LOCK, SET_ASIDE, CLUSTER]);
    if holds_drive(dir) { names.map(|name| dir.join(name)).collect() } else { Vec::new() }
}

pub(crate) fn holds_drive(dir: &Path) -> bool {
    FILES[3..].iter().any(|name| dir.join(name).exists())
}

/// Finds the drive in a directory and locks it. A directory without a drive is not modified.
pub fn find(dir: &Path) -> Result<FoundDrive, OpenError> {
    inspect(dir)?;
    let lock = lock(dir)?;
    // The superblock is read again, because another process may have written it before the lock was taken.
    Ok(FoundDrive { block: inspect(dir)?, lock })
}

/// Reads the superblock in a directory.
pub fn inspect(dir: &Path) -> Result<Superblock, OpenError> {
    let disk = Directory::new(dir);
    let io = |source| OpenError::Io { dir: dir.to_path_buf(), source };
    match Superblock::load(&disk) {
        Ok(Some(block)) => Ok(block),
        Ok(None) if !dir.exists() => Err(OpenError::Missing { dir: dir.to_path_buf() }),
        Ok(None) => match disk.list("").map_err(io)?.iter().all(|name| IGNORED_ENTRIES.contains(&name.as_str())) {
            true => Err(OpenError::Empty { dir: dir.to_path_buf() }),
            false => Err(OpenError::NotEmpty { dir: dir.to_path_buf() }),
        },
        Err(Unreadable::Version(found)) => Err(OpenError::UnknownFormat { dir: dir.to_path_buf(), found }),
        Err(Unreadable::Torn(why)) => Err(OpenError::Damaged { dir: dir.to_path_buf(), why }),
        Err(Unreadable::Io(source)) => Err(io(source)),
    }
}
