//! Detects which files of a rules directory have changed, at a cost that is bounded while none has.
//!
//! A small directory is scanned at every poll. A large one is scanned when the directory's own stamp changes, when inotify
//! reports a write, or when a rotating sample of its files differs. The sample finds what inotify misses, such as a change
//! behind a symbolic link or from another NFS client.
use super::list;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The number of files that one poll examines while nothing changes.
const SAMPLE_FILES: usize = 256;

/// A file's inode, length and time of change, one of which differs after every change. `None` if they cannot be read.
type Stamp = Option<(u64, u64, i64, i64)>;
/// The stamps of all files by path, or `None` if the directory cannot be listed.
type Stamps = Option<BTreeMap<OsString, Stamp>>;

#[derive(Default)]
pub(super) struct Detector {
    /// The stamps from before the files were last read.
    loaded: Stamps,
    /// The stamps of the last scan, if they differ from `loaded`.
    unsettled: Option<Stamps>,
    directory: Stamp,
    /// The position in `loaded` at which the next sample begins.
    next_sample: usize,
    notices: Notices,
}

impl Detector {
    /// Decides whether to load the directory, and if so returns the files that need not be read again. Unless `is_urgent`,
    /// that happens once it has changed and two scans in a row agree.
    pub fn poll(&mut self, dir: &Path, is_urgent: bool) -> Option<BTreeSet<OsString>> {
        let has_notice = self.notices.take();
        if !is_urgent && !has_notice && self.unsettled.is_none() && self.is_quiet(dir) {
            return None;
        }
        let seen = self.scan(dir);
        let earlier = self.unsettled.take();
        if !is_urgent && earlier.as_ref() != Some(&seen) {
            self.unsettled = (seen != self.loaded).then_some(seen);
            return None;
        }
        let before = std::mem::replace(&mut self.loaded, seen).unwrap_or_default();
        let is_same =
            |(path, stamp): &(OsString, Stamp)| self.loaded.as_ref().and_then(|now| now.get(path)) == Some(stamp);
        Some(before.into_iter().filter(is_same).map(|(path, _)| path).collect())
    }

    /// Whether the files are as they were last loaded. If not, the next poll scans even a large directory.
    pub fn is_current(&mut self, dir: &Path) -> bool {
        let is_current = self.scan(dir) == self.loaded;
        self.directory.take_if(|_| !is_current);
        is_current
    }

    /// Whether the directory is large, and neither it nor the next sample of its files has changed.
    fn is_quiet(&mut self, dir: &Path) -> bool {
        let Some(files) = self.loaded.as_ref().filter(|files| files.len() > SAMPLE_FILES) else { return false };
        let start = if self.next_sample < files.len() { self.next_sample } else { 0 };
        self.next_sample = start + SAMPLE_FILES;
        let mut sample = files.iter().skip(start).take(SAMPLE_FILES);
        stamp(dir) == self.directory && sample.all(|(path, loaded)| stamp(Path::new(path)) == *loaded)
    }

    fn scan(&mut self, dir: &Path) -> Stamps {
        self.directory = stamp(dir);
        let paths = list(dir).ok()?;
        if paths.len() > SAMPLE_FILES {
            self.notices.watch(dir);
        }
        Some(paths.iter().map(|path| (path.as_os_str().to_owned(), stamp(path))).collect())
    }
}

fn stamp(path: &Path) -> Stamp {
    let metadata = std::fs::metadata(path).ok()?;
    Some((metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec()))
}

/// The kernel's change notifications for a directory. They only speed up detection, so errors are ignored.
#[derive(Default)]
struct Notices {
    #[cfg(target_os = "linux")]
    inotify: Option<std::os::fd::OwnedFd>,
}

#[cfg(target_os = "linux")]
impl Notices {
    /// Watches the directory that is now at this path. Repeating the call is harmless.
    fn watch(&mut self, dir: &Path) {
        use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
        if self.inotify.is_none() {
            self.inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok();
        }
        if let Some(descriptor) = &self.inotify {
            let events = WatchFlags::MODIFY | WatchFlags::ATTRIB | WatchFlags::CREATE | WatchFlags::MOVED_TO;
            let _ = inotify::add_watch(descriptor, dir, events);
        }
    }

    /// Whether a manifest may have been written since the last call.
    fn take(&mut self) -> bool {
        let Some(descriptor) = &self.inotify else { return false };
        let mut buffer = [std::mem::MaybeUninit::uninit(); 4096];
        let mut events = rustix::fs::inotify::Reader::new(descriptor, &mut buffer);
        let mut is_written = false;
        while let Ok(event) = events.next() {
            is_written |= event.file_name().is_none_or(|name| super::is_manifest(Path::new(&*name.to_string_lossy())));
        }
        is_written
    }
}

#[cfg(not(target_os = "linux"))]
impl Notices {
    fn watch(&mut self, _dir: &Path) {}

    fn take(&mut self) -> bool {
        false
    }
}
