//! File permissions of a server process: its umask, and the modes of files that already exist.
//!
//! The umask makes everything private that the process creates, including the files of libraries such as SQLite. A directory
//! with the setgid bit is deliberately shared with its group, as a Kubernetes volume with `fsGroup` is, so the group keeps its
//! permissions there. Nothing here grants more than the process would have granted with the umask it was started with.
use rustix::fs::Mode;
use rustix::process::{geteuid, umask};
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::OnceLock;

const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;
const SETGID: u32 = 0o2000;

/// The umask that the process was started with, once [`create_private_files`] has replaced it.
static INHERITED_UMASK: OnceLock<Mode> = OnceLock::new();

/// Sets the umask so that only the owner can access what this process creates from now on.
pub fn create_private_files() {
    let private = Mode::RWXG | Mode::RWXO;
    umask(*INHERITED_UMASK.get_or_init(|| umask(private)) | private);
}

/// Relaxes the umask that [`create_private_files`] set. New files then give the group the permissions that the
/// process's original umask allows.
pub fn create_files_for_group() {
    if let Some(inherited) = INHERITED_UMASK.get() {
        umask(*inherited | Mode::RWXO);
    }
}

/// Whether a directory has a drive that another user has created.
pub fn is_drive_of_another_user(dir: &Path) -> bool {
    fs::metadata(dir.join(super::lock::LOCK)).is_ok_and(|lock| !is_owned(&lock))
}

/// Gives a file that is meant for other programs the mode that it would have with the inherited umask.
///
/// # Errors
/// The mode cannot be changed.
pub fn publish(file: &Path) -> io::Result<()> {
    match INHERITED_UMASK.get() {
        Some(inherited) if is_owned(&fs::metadata(file)?) && file.is_file() => {
            Ok(rustix::fs::chmod(file, Mode::from_raw_mode(0o666) & !*inherited)?)
        }
        _ => Ok(()),
    }
}

/// Whether a path is a setgid directory, or is or will be created in one.
pub fn is_shared_with_group(path: &Path) -> bool {
    let Ok(path) = std::path::absolute(path) else { return false };
    let directory = path.ancestors().find_map(|path| fs::metadata(path).ok().filter(Metadata::is_dir));
    directory.is_some_and(|directory| directory.mode() & SETGID != 0)
}

/// Whether the user of this process owns a file.
pub fn is_owned(metadata: &Metadata) -> bool {
    metadata.uid() == geteuid().as_raw()
}

/// Removes all permissions for others from a file or directory, and also those for the group unless `keeps_group` is
/// set. Returns whether any permission was removed, which is `false` if the path does not exist.
///
/// # Errors
/// The mode cannot be read or changed, usually because another user owns the file.
pub fn restrict(path: &Path, keeps_group: bool) -> io::Result<bool> {
    let mode = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        metadata => metadata?.mode() & 0o7777,
    };
    let excess = mode & if keeps_group { OTHERS } else { GROUP | OTHERS };
    if excess != 0 {
        fs::set_permissions(path, Permissions::from_mode(mode & !excess))?;
    }
    Ok(excess != 0)
}

/// Whether every user of the machine can read a file: its mode allows that, and so do all directories above it.
pub fn is_world_readable(file: &Path) -> bool {
    let has = |path: &Path, bit: u32| fs::metadata(path).is_ok_and(|metadata| metadata.mode() & bit != 0);
    fs::canonicalize(file).is_ok_and(|file| has(&file, 0o004) && file.ancestors().skip(1).all(|dir| has(dir, 0o001)))
}
