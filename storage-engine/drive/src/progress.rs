//! Reports the progress of the drives that take long to open.
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The time between two reports of one drive.
const INTERVAL: Duration = Duration::from_secs(10);

static OPENING: Mutex<BTreeMap<PathBuf, String>> = Mutex::new(BTreeMap::new());

/// Returns the latest report of each drive that this process is still opening, by directory.
pub fn opening() -> BTreeMap<PathBuf, String> {
    OPENING.lock().clone()
}

/// The progress of one drive, which is listed until this is dropped.
pub(crate) struct Progress {
    dir: PathBuf,
    reported: Instant,
}

impl Progress {
    pub(crate) fn new(dir: impl AsRef<Path>) -> Progress {
        Progress { dir: dir.as_ref().to_owned(), reported: Instant::now() }
    }

    /// Notes that a step has finished `done` of `total` files.
    pub(crate) fn note(&mut self, step: &str, done: u64, total: u64) {
        if self.reported.elapsed() >= INTERVAL {
            self.reported = Instant::now();
            let progress = format!("{step}: {done} of {total} files");
            tracing::info!(drive = %self.dir.display(), %progress, "The drive is still opening.");
            OPENING.lock().insert(self.dir.clone(), format!("{} is {progress}", self.dir.display()));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        OPENING.lock().remove(&self.dir);
    }
}
