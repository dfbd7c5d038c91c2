//! File descriptor limits: how many files the process, and each of its drives, may keep open.
use super::DRIVES_MAX;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of drives that share half of the process's limit.
static SHARING_DRIVES: AtomicUsize = AtomicUsize::new(DRIVES_MAX);

/// Raises the process's open file limit as far as the system allows. Shells and systemd default to 1,024, which client
/// connections alone can exhaust.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    // If this is refused, the drives fit their share to the old limit.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}

/// Lowers the share of every drive, if necessary, so that this many drives fit into the limit.
pub fn share_among(drives: usize) {
    SHARING_DRIVES.fetch_max(drives, Ordering::Relaxed);
}

/// Returns how many files the process may have open.
pub(super) fn of_process() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Returns the capacity of one cache of open files. A drive has two: one for its index and one for all other files.
pub(super) fn of_one_cache(process_limit: u64) -> usize {
    (process_limit / (4 * SHARING_DRIVES.load(Ordering::Relaxed) as u64)).clamp(24, 1_024) as usize
}

/// Returns the maximum number of files that the given number of drives keep open.
pub fn of_drives(drives: usize) -> usize {
    2 * drives * of_one_cache(of_process())
}
