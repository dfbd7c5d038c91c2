//! [`MemoryBay`]: a simulated drive bay. Tests can pull its disk, replace it, put an old disk back, or make it
//! hang.
use super::{MemoryDisk, Response, SimulatedTable};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage_drive::folder::SetLayout;
use storage_drive::interface::{Drive, JoinPlan, SlotSource};
use storage_drive::local::{LocalDrive, LocalSource, SharedByDrives};
use storage_drive::open::members;
use storage_drive::slot::DriveSlot;
use storage_drive::superblock::{Superblock, Unreadable};
use storage_drive::{Members, OpenError, entropy};
use uuid::Uuid;

/// Segments of simulated logs are small, so that there are many.
const SEGMENT_BYTES: u64 = 64 << 10;

/// A drive bay of a simulated machine, whose disk a test can swap.
pub struct MemoryBay {
    slot: usize,
    layout: SetLayout,
    shared: SharedByDrives,
    plugged: Mutex<Plugged>,
}

struct Plugged {
    disk: Arc<MemoryDisk>,
    /// The drive that is running on the disk.
    running: Option<LocalDrive>,
}

impl MemoryBay {
    /// Creates the bay for `slot` with a disk in it, without starting the drive.
    pub fn new(slot: usize, layout: SetLayout, shared: SharedByDrives, disk: Arc<MemoryDisk>) -> MemoryBay {
        MemoryBay { slot, layout, shared, plugged: Mutex::new(Plugged { disk, running: None }) }
    }

    /// Formats the disks of a new store.
    pub fn format(drives: u8, parity: u8) -> Vec<Arc<MemoryDisk>> {
        let store = entropy::id();
        let disks = (0..drives).map(|slot| {
            let disk = MemoryDisk::default();
            let mut block = Superblock::new(store, entropy::id(), entropy::id(), slot, drives, parity);
            block.store(&disk).expect("a new disk takes writes");
            Arc::new(disk)
        });
        disks.collect()
    }

    /// Starts the drives on these disks, at least one of which must be intact.
    pub fn start(disks: &[Arc<MemoryDisk>]) -> Vec<(Arc<MemoryBay>, Arc<DriveSlot>)> {
        let blocks: Vec<Superblock> =
            disks.iter().filter_map(|disk| Superblock::load(&**disk).ok().flatten()).collect();
        let layout = SetLayout::of(blocks.first().expect("at least one superblock is intact"));
        let known = members(&blocks.iter().collect::<Vec<_>>(), layout.store);
        let members = Members::new(known);
        let shared = SharedByDrives { members, segment_bytes: SEGMENT_BYTES, ..SharedByDrives::default() };
        let slots = disks.iter().enumerate().map(|(slot, disk)| {
            let bay = Arc::new(MemoryBay::new(slot, layout, shared.clone(), disk.clone()));
            let opened = bay.open();
            (bay.clone(), Arc::new(DriveSlot::with_storage(slot, bay, opened)))
        });
        slots.collect()
    }

    /// Returns the disk that is currently in the bay.
    pub fn disk(&self) -> Arc<MemoryDisk> {
        self.plugged.lock().disk.clone()
    }

    /// Makes the disk in the bay block every read and write until it is [released](Self::release).
    pub fn hang(&self) {
        self.disk().set_response(Response::Hung);
    }

    /// Makes the disk in the bay block every write until it is [released](Self::release). Reads still succeed.
    pub fn freeze(&self) {
        self.disk().set_response(Response::Frozen);
    }

    /// Makes every read, write and sync of the disk in the bay take this long.
    pub fn slow_down(&self, latency: Duration) {
        self.disk().set_response(Response::Slow(latency));
    }

    /// Makes a hung, frozen or slow disk respond promptly again. Its blocked operations are executed.
    pub fn release(&self) {
        self.disk().set_response(Response::Prompt);
    }

    /// Replaces the disk in the bay. The running drive goes offline immediately.
    pub fn replace(&self, disk: MemoryDisk) {
        let mut plugged = self.plugged.lock();
        plugged.disk = Arc::new(disk);
        if let Some(drive) = plugged.running.take() {
            drive.state().lose_folder("its disk was pulled");
        }
    }

    fn dir(&self) -> PathBuf {
        format!("bay{}", self.slot).into()
    }

    fn load(&self, disk: &MemoryDisk) -> Result<Superblock, OpenError> {
        let dir = self.dir();
        match Superblock::load(disk) {
            Ok(Some(block)) => Ok(block),
            Ok(None) => Err(OpenError::Empty { dir }),
            Err(Unreadable::Version(found)) => Err(OpenError::UnknownFormat { dir, found }),
            Err(Unreadable::Torn(why)) => Err(OpenError::Damaged { dir, why }),
            Err(Unreadable::Io(source)) => Err(OpenError::Io { dir, source }),
        }
    }

    /// Starts the drive on `disk`. The bay is not locked meanwhile, because the disk may hang.
    fn run(&self, disk: Arc<MemoryDisk>, block: Superblock) -> Result<LocalDrive, OpenError> {
        let dir = self.dir();
        let place = if self.slot.is_multiple_of(2) { SimulatedTable::OnDisk } else { SimulatedTable::InMemory };
        let table = |fresh| place.open(&disk, fresh);
        let started = LocalDrive::start(&dir, disk.clone(), block, &table, &self.shared, None);
        let drive = started.map_err(|error| OpenError::at(&dir, error))?;
        let mut plugged = self.plugged.lock();
        if Arc::ptr_eq(&plugged.disk, &disk) {
            plugged.running = Some(drive.clone());
        } else {
            drive.state().lose_folder("its disk was pulled");
        }
        Ok(drive)
    }
}

impl LocalSource for MemoryBay {
    fn superblock(&self) -> Result<Superblock, OpenError> {
        self.load(&self.disk())
    }

    fn open_local(&self) -> Result<LocalDrive, OpenError> {
        let disk = self.disk();
        let mut block = self.load(&disk)?;
        self.layout.admit(&mut block, self.slot, &self.shared.members, &self.dir())?;
        self.run(disk, block)
    }

    fn make_local(&self, plan: JoinPlan) -> Result<LocalDrive, OpenError> {
        self.check_vacancy()?;
        let disk = Arc::<MemoryDisk>::default();
        self.plugged.lock().disk = disk.clone();
        let mut block = self.layout.joining(self.slot, plan, &self.shared.members);
        block.store(&*disk).map_err(|source| OpenError::Io { dir: self.dir(), source })?;
        self.run(disk, block)
    }
}

impl SlotSource for MemoryBay {
    fn open(&self) -> Result<Arc<dyn Drive>, OpenError> {
        Ok(Arc::new(self.open_local()?))
    }

    fn holds(&self, incarnation: Option<Uuid>) -> bool {
        self.load(&self.disk()).is_ok_and(|block| Some(block.incarnation) == incarnation)
    }

    fn check_vacancy(&self) -> Result<(), OpenError> {
        match self.load(&self.disk()) {
            Ok(block) => self.layout.check(&block, self.slot, Path::new("bay")),
            Err(error) if error.can_be_filled() => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn make(&self, plan: JoinPlan) -> Result<Arc<dyn Drive>, OpenError> {
        Ok(Arc::new(self.make_local(plan)?))
    }

    /// Does nothing, because a new drive gets a new disk and no files are moved aside.
    fn clean(&self) {}

    fn announce(&self, incarnation: Uuid) {
        self.shared.members.set(self.slot, incarnation, 0);
    }
}
