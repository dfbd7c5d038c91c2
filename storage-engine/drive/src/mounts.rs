//! Checks whether a drive's disk is mounted. An unmounted drive looks empty, and a rebuild would fill the wrong file system.
use super::OpenError;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The file systems that the machine mounts at its start.
const TABLE: &str = "/etc/fstab";
/// The mounts that this process sees.
const MOUNTS: &str = "/proc/self/mountinfo";

/// Checks that every file system that the machine is configured to mount for this directory is mounted.
///
/// # Errors
/// [`OpenError::Unmounted`], naming the mount point.
pub fn check(dir: &Path) -> Result<(), OpenError> {
    let table = fs::read(TABLE).unwrap_or_default();
    let path = std::path::absolute(dir).unwrap_or_else(|_| dir.to_path_buf());
    let unmounted = mount_points(&table).into_iter().find(|point| path.starts_with(point) && !is_mounted(point));
    unmounted.map_or(Ok(()), |point| {
        let why = format!("{TABLE} lists the mount point {}", point.display());
        Err(OpenError::Unmounted { dir: dir.to_path_buf(), why })
    })
}

/// Whether a directory is a mount point.
pub fn is_mounted(dir: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).map(|meta| meta.dev()).ok();
    let (Some(here), Some(above)) = (device(dir), device(&dir.join(".."))) else { return false };
    // A bind mount within one file system has the device number of its parent directory.
    here != above || dir.canonicalize().is_ok_and(|dir| has_mount(&fs::read(MOUNTS).unwrap_or_default(), &dir))
}

/// Whether the whole file system of a block device is mounted at a directory. Such a directory is empty only if the disk is.
/// A bind mount of a subdirectory proves nothing, because a disk may be missing at its source.
pub fn is_whole_disk(dir: &Path) -> bool {
    // The directory itself is not touched, because its disk may hang.
    std::path::absolute(dir).is_ok_and(|dir| has_disk(&fs::read(MOUNTS).unwrap_or_default(), &dir))
}

/// Whether the top mount at `dir` is a whole file system. Those without one block device, such as tmpfs, have major number 0.
fn has_disk(mountinfo: &[u8], dir: &Path) -> bool {
    let top = parse_mounts(mountinfo).into_iter().rfind(|mount| mount.point == dir);
    top.is_some_and(|mount| mount.root == Path::new("/") && !mount.device.starts_with(b"0:"))
}

/// Identifies the file system of `dir`, which contains `file`. Each btrfs subvolume has a device number of its own, but the
/// mount table has the one that they share.
pub(crate) fn device(dir: &Path, file: &fs::File) -> Option<u64> {
    let shared = file_system(dir).filter(|(kind, _)| kind == b"btrfs").map(|(_, device)| device);
    shared.or_else(|| Some(file.metadata().ok()?.dev()))
}

/// Returns the type of the file system that contains `dir`, such as `ext4`, and a number that identifies it.
pub(crate) fn file_system(dir: &Path) -> Option<(Vec<u8>, u64)> {
    let (dir, mountinfo) = (dir.canonicalize().ok()?, fs::read(MOUNTS).ok()?);
    let above = parse_mounts(&mountinfo).into_iter().filter(|mount| dir.starts_with(&mount.point));
    let mount = above.max_by_key(|mount| mount.point.as_os_str().len())?;
    Some((mount.kind.to_vec(), crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, mount.device)))
}

/// One line of the kernel's mount table.
struct Mount<'t> {
    id: &'t [u8],
    parent_id: &'t [u8],
    device: &'t [u8],
    /// The directory of the file system that is visible at `point`.
    root: PathBuf,
    point: PathBuf,
    kind: &'t [u8],
}

fn parse_mounts(mountinfo: &[u8]) -> Vec<Mount<'_>> {
    let mounts = mountinfo.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut fields = line.split(|byte| *byte == b' ');
        let (id, parent_id, device) = (fields.next()?, fields.next()?, fields.next()?);
        let (root, point) = (unescaped(fields.next()?), unescaped(fields.next()?));
        Some(Mount { id, parent_id, device, root, point, kind: fields.skip_while(|field| *field != b"-").nth(1)? })
    });
    mounts.collect()
}

/// Whether the kernel's mount table has a mount at `dir`.
///
/// A directory that is bound onto itself does not count: systemd does that for `ReadWritePaths=`, also when the disk
/// is missing.
///
/// # Source
/// proc_pid_mountinfo(5).
fn has_mount(mountinfo: &[u8], dir: &Path) -> bool {
    let mounts = parse_mounts(mountinfo);
    mounts.iter().filter(|mount| mount.point == dir).any(|mount| {
        mounts.iter().find(|parent| parent.id == mount.parent_id).is_some_and(|parent| {
            let covered = dir.strip_prefix(&parent.point).map(|below| parent.root.join(below));
            mount.device != parent.device || covered.is_ok_and(|covered| covered != mount.root)
        })
    })
}

/// The mount points in a table of file systems, without the root and those that are mounted on demand.
///
/// # Source
/// fstab(5): fields are separated by spaces or tabs; the second one is the mount point, the fourth has the options.
/// Special characters are written as a backslash and three octal digits.
fn mount_points(table: &[u8]) -> Vec<PathBuf> {
    let is_space = |byte: &u8| matches!(byte, b' ' | b'\t' | b'\r');
    let points = table.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut fields = line.split(is_space).filter(|field| !field.is_empty());
        if fields.next()?.starts_with(b"#") {
            return None;
        }
        let (point, options) = (fields.next()?, fields.nth(1).unwrap_or_default());
        let is_on_demand = options.split(|byte| *byte == b',').any(|o| matches!(o, b"noauto" | b"x-systemd.automount"));
        (point.starts_with(b"/") && point.len() > 1 && !is_on_demand).then(|| unescaped(point))
    });
    points.collect()
}

fn unescaped(field: &[u8]) -> PathBuf {
    let (mut bytes, mut rest) = (Vec::new(), field);
    while let Some((first, more)) = rest.split_first() {
        let octal = more.get(..3).filter(|_| *first == b'\\').and_then(|digits| std::str::from_utf8(digits).ok());
        match octal.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            Some(byte) => {
                bytes.push(byte);
                rest = &more[3..];
            }
            None => {
                bytes.push(*first);
                rest = more;
            }
        }
    }
    std::ffi::OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_a_machine_tells_where_disks_belong() {
        let table = b"# <file system> <mount point>\n\
            UUID=1 / ext4 defaults 0 1\r\n\
            LABEL=d0\t/mnt/disk\\0400\txfs\tdefaults,noatime 0 2\n\
            /dev/sdc  /mnt/d1 xfs\n\
            /dev/sdd /mnt/usb ext4 noauto,user 0 0\n\
            /swapfile none swap sw 0 0\n\
            \n  # /dev/old /mnt/old ext4\n broken";
        assert_eq!(mount_points(table), [PathBuf::from("/mnt/disk 0"), "/mnt/d1".into()]);
        assert!(mount_points(b"").is_empty());
    }

    #[test]
    fn a_bind_mount_counts_unless_it_binds_a_directory_onto_itself() {
        let mountinfo = b"20 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
            21 20 8:1 /srv/a /mnt/disk\\0400 rw - ext4 /dev/sda1 rw\n\
            22 21 8:1 /srv/a /mnt/disk\\0400 rw - ext4 /dev/sda1 rw\n\
            23 20 8:1 /mnt/missing /mnt/missing rw - ext4 /dev/sda1 rw\n\
            24 20 8:17 / /mnt/d1 rw - xfs /dev/sdb1 rw\n\
            25 24 8:17 /sub /mnt/d1/sub rw - xfs /dev/sdb1 rw\n broken";
        for (dir, expected) in
            [("/mnt/disk 0", true), ("/mnt/d1", true), ("/mnt/missing", false), ("/mnt/d1/sub", false), ("/mnt", false)]
        {
            assert_eq!(has_mount(mountinfo, Path::new(dir)), expected, "{dir}");
            assert_eq!(has_disk(mountinfo, Path::new(dir)), dir == "/mnt/d1", "{dir}");
        }
        assert!(!has_disk(b"26 20 0:31 / /mnt/d1 rw - tmpfs tmpfs rw", Path::new("/mnt/d1")));
    }

    #[test]
    fn a_folder_in_a_file_system_is_no_mount_point() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_mounted(dir.path()) && !is_mounted(&dir.path().join("missing")));
        assert!(is_mounted(Path::new("/proc")));
    }
}
