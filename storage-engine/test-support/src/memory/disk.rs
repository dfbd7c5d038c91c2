//! [`MemoryDisk`]: an in-memory file system for one drive. It can lose unsynced data, tear writes, flip bits, return
//! errors, add latency and hang.
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::Duration;
use storage_drive::disk::Disk;

/// One operation on the disk.
#[derive(Clone, Debug)]
pub enum DiskStep {
    /// Writes bytes at an offset and creates the file if necessary.
    Write { name: String, offset: u64, bytes: Vec<u8> },
    /// Sets the length of the file.
    Length { name: String, len: u64 },
    /// Makes the content of the file durable.
    Sync { name: String },
    /// Makes the entries of this directory durable.
    SyncFolder { folder: String },
    /// Removes the file.
    Remove { name: String },
}

/// What happens to unsynced data in a simulated power loss.
#[derive(Clone, Copy, Debug)]
pub enum Loss {
    /// All unsynced data is lost.
    All,
    /// All unsynced data survives.
    None,
    /// Each sector is lost or kept depending on the seed, which simulates torn and reordered writes.
    Torn { sector_bytes: usize, seed: u64 },
}

/// How a simulated disk responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Response {
    #[default]
    Prompt,
    /// Every read, write and sync takes this long, and nothing is cached.
    Slow(Duration),
    /// Writes and syncs block while reads succeed, as on a frozen file system.
    Frozen,
    /// Reads, writes and syncs block, and nothing is cached.
    Hung,
}

#[derive(Clone, Default)]
struct FileState {
    durable: Vec<u8>,
    now: Vec<u8>,
    unsynced: Vec<(u64, Vec<u8>)>,
    named: bool,
    /// The space that the file takes on the disk, including what is preallocated.
    taken: u64,
}

#[derive(Default)]
struct MemoryFiles {
    files: BTreeMap<String, FileState>,
    steps: Option<Vec<DiskStep>>,
    fault: Option<io::ErrorKind>,
    delay: Duration,
    free: Option<u64>,
    is_cold: bool,
    response: Response,
}

/// An in-memory [`Disk`] with fault injection.
#[derive(Default)]
pub struct MemoryDisk {
    files: Mutex<MemoryFiles>,
    response_changed: Condvar,
}

/// Reported size of the disk.
const SPACE: u64 = 1 << 40;

impl MemoryDisk {
    /// Creates an empty disk that records every operation, so that a test can reconstruct its state after any of them.
    pub fn recording() -> Self {
        MemoryDisk::of(MemoryFiles { steps: Some(Vec::new()), ..MemoryFiles::default() })
    }
    fn of(files: MemoryFiles) -> Self {
        MemoryDisk { files: Mutex::new(files), response_changed: Condvar::new() }
    }
    /// Returns the disk as it would be after `steps` and a power loss.
    pub fn after(steps: &[DiskStep], loss: Loss) -> Self {
        let disk = MemoryDisk::default();
        for step in steps {
            disk.files.lock().take(step);
        }
        disk.power_cut(loss)
    }
    /// Returns the operations recorded so far.
    pub fn steps(&self) -> Vec<DiskStep> {
        self.files.lock().steps.clone().unwrap_or_default()
    }
    /// Returns a copy of the disk as it would be after a power loss now.
    pub fn power_cut(&self, loss: Loss) -> Self {
        let before = self.files.lock();
        let files = before.files.iter().filter(|(_, f)| f.named || matches!(loss, Loss::None)).map(|(name, file)| {
            let durable = file.after(loss);
            let taken = durable.len() as u64;
            (name.clone(), FileState { now: durable.clone(), durable, unsynced: Vec::new(), named: true, taken })
        });
        MemoryDisk::of(MemoryFiles { files: files.collect(), ..MemoryFiles::default() })
    }
    /// Makes every write, allocation and sync fail with this error. `None` clears the fault.
    pub fn set_fault(&self, fault: Option<io::ErrorKind>) {
        self.files.lock().fault = fault;
    }
    /// Sets the duration of every sync.
    pub fn set_delay(&self, delay: Duration) {
        self.files.lock().delay = delay;
    }
    /// Sets how the disk responds. Blocked operations continue once it is [`Response::Prompt`] again, which a test must
    /// ensure before its runtime shuts down.
    pub fn set_response(&self, response: Response) {
        self.files.lock().response = response;
        self.response_changed.notify_all();
    }
    /// Sets the free space, which later writes reduce. `None` means unlimited.
    pub fn set_free(&self, free: Option<u64>) {
        self.files.lock().free = free;
    }
    /// While `true`, simulates an empty page cache, so that every read would block.
    pub fn set_cold(&self, is_cold: bool) {
        self.files.lock().is_cold = is_cold;
    }
    /// Returns the total size of all files.
    pub fn used(&self) -> u64 {
        self.files.lock().files.values().map(|file| file.now.len() as u64).sum()
    }
    /// Flips one bit of a file, in both its synced and its current contents, to simulate bit rot.
    pub fn flip(&self, name: &str, offset: u64) {
        let mut files = self.files.lock();
        if let Some(file) = files.files.get_mut(name) {
            let at = offset as usize;
            for byte in [file.now.get_mut(at), file.durable.get_mut(at)].into_iter().flatten() {
                *byte ^= 1;
            }
        }
    }
    /// Returns the files once the disk responds to a read or a write.
    fn respond(&self, is_write: bool) -> MutexGuard<'_, MemoryFiles> {
        let mut files = self.files.lock();
        if let slow @ Response::Slow(latency) = files.response {
            self.response_changed.wait_while_for(&mut files, |files| files.response == slow, latency);
        }
        let blocks = |files: &mut MemoryFiles| {
            files.response == Response::Hung || (is_write && files.response == Response::Frozen)
        };
        self.response_changed.wait_while(&mut files, blocks);
        files
    }
    fn do_step(&self, step: DiskStep) -> io::Result<()> {
        let mut files = self.respond(true);
        if let Some(fault) = files.fault {
            return Err(fault.into());
        }
        if let DiskStep::Write { name, offset, bytes } = &step {
            files.grow(name, offset + bytes.len() as u64)?;
        }
        files.take(&step);
        if let Some(steps) = &mut files.steps {
            steps.push(step);
        }
        Ok(())
    }
}

impl MemoryFiles {
    fn read(&self, name: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let file = self.files.get(name).ok_or(io::ErrorKind::NotFound)?;
        let from = (offset as usize).min(file.now.len());
        Ok(file.now[from..file.now.len().min(from.saturating_add(len))].to_vec())
    }
    /// Allocates space for a file of this length.
    fn grow(&mut self, name: &str, len: u64) -> io::Result<()> {
        let file = self.files.entry(name.to_owned()).or_default();
        let more = len.saturating_sub(file.taken);
        if let Some(free) = &mut self.free {
            *free = free.checked_sub(more).ok_or(io::ErrorKind::StorageFull)?;
        }
        file.taken += more;
        Ok(())
    }
    fn take(&mut self, step: &DiskStep) {
        match step {
            DiskStep::Write { name, offset, bytes } => {
                let file = self.files.entry(name.clone()).or_default();
                put(&mut file.now, *offset, bytes);
                file.unsynced.push((*offset, bytes.clone()));
            }
            DiskStep::Length { name, len } => {
                // The length is durable at once, which is harder for the log than a length that may be lost.
                let file = self.files.entry(name.clone()).or_default();
                file.now.resize(*len as usize, 0);
                file.durable.resize(*len as usize, 0);
            }
            DiskStep::Sync { name } => {
                if let Some(file) = self.files.get_mut(name) {
                    file.durable.clone_from(&file.now);
                    file.unsynced.clear();
                }
            }
            DiskStep::SyncFolder { folder } => {
                let inside = |name: &str| name.rsplit_once('/').map_or("", |(f, _)| f) == folder;
                self.files.iter_mut().filter(|(name, _)| inside(name)).for_each(|(_, f)| f.named = true);
            }
            DiskStep::Remove { name } => {
                let taken = self.files.remove(name).map_or(0, |f| f.taken);
                self.free = self.free.map(|free| free + taken);
            }
        }
    }
}

impl FileState {
    fn after(&self, loss: Loss) -> Vec<u8> {
        let mut left = self.durable.clone();
        match loss {
            Loss::All => {}
            Loss::None => left.clone_from(&self.now),
            Loss::Torn { sector_bytes, mut seed } => {
                for (offset, bytes) in &self.unsynced {
                    let mut at = 0;
                    while at < bytes.len() {
                        // Sectors are aligned to the file, not to the write.
                        let in_sector = (*offset as usize + at) % sector_bytes;
                        let end = bytes.len().min(at + sector_bytes - in_sector);
                        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                        if seed >> 63 == 0 {
                            put(&mut left, offset + at as u64, &bytes[at..end]);
                        }
                        at = end;
                    }
                }
            }
        }
        left
    }
}

fn put(file: &mut Vec<u8>, offset: u64, bytes: &[u8]) {
    let (from, to) = (offset as usize, offset as usize + bytes.len());
    file.resize(file.len().max(to), 0);
    file[from..to].copy_from_slice(bytes);
}

impl Disk for MemoryDisk {
    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let start = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let files = self.files.lock();
        let inside = files.files.keys().filter_map(|name| name.strip_prefix(&start)?.split('/').next());
        let mut names: Vec<String> = inside.map(str::to_owned).collect();
        names.dedup();
        Ok(names)
    }
    fn len(&self, name: &str) -> io::Result<Option<u64>> {
        Ok(self.files.lock().files.get(name).map(|f| f.now.len() as u64))
    }
    fn read_at(&self, name: &str, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.respond(false).read(name, offset, len)
    }
    fn read_cached(&self, name: &str, offset: u64, len: usize) -> Option<Vec<u8>> {
        let files = self.files.lock();
        let is_cached = !files.is_cold && matches!(files.response, Response::Prompt | Response::Frozen);
        files.read(name, offset, len).ok().filter(|bytes| is_cached && bytes.len() == len)
    }
    fn write_at(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.do_step(DiskStep::Write { name: name.into(), offset, bytes: bytes.into() })
    }
    fn reserve(&self, name: &str, spare: Range<u64>) -> io::Result<()> {
        // The zeros are not stored: with eight drives they would take 32 MiB.
        self.files.lock().grow(name, spare.end)?;
        self.do_step(DiskStep::Write { name: name.into(), offset: 0, bytes: Vec::new() })
    }
    fn truncate(&self, name: &str, len: u64) -> io::Result<()> {
        self.do_step(DiskStep::Length { name: name.into(), len })
    }
    fn sync(&self, name: &str) -> io::Result<()> {
        let delay = self.files.lock().delay;
        if !delay.is_zero() {
            #[allow(clippy::disallowed_methods)] // the fault is a slow drive
            std::thread::sleep(delay);
        }
        self.do_step(DiskStep::Sync { name: name.into() })
    }
    fn sync_folder(&self, folder: &str) -> io::Result<()> {
        self.do_step(DiskStep::SyncFolder { folder: folder.into() })
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.do_step(DiskStep::Remove { name: name.into() })
    }
    fn space(&self) -> io::Result<(u64, u64)> {
        Ok((self.files.lock().free.unwrap_or(SPACE), SPACE))
    }
}
