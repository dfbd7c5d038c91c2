//! The lock file, which keeps a second process out of the directory of a drive or of its index.
use super::OpenError;
use std::fs::{File, TryLockError};
use std::path::Path;
use std::sync::Arc;

/// The file whose lock says that a process uses the drive. Probes write to it, and its content has no meaning.
pub(crate) const LOCK: &str = "lock";

/// Locks the directory for this process. The operating system releases the lock when the process exits.
pub fn lock(dir: &Path) -> Result<Arc<File>, OpenError> {
    let io = |source| OpenError::Io { dir: dir.to_path_buf(), source };
    let file = File::options().create(true).truncate(false).write(true).open(dir.join(LOCK)).map_err(io)?;
    match file.try_lock() {
        Ok(()) => Ok(Arc::new(file)),
        Err(TryLockError::WouldBlock) => Err(OpenError::Busy { dir: dir.to_path_buf() }),
        Err(TryLockError::Error(source)) => Err(io(source)),
    }
}
