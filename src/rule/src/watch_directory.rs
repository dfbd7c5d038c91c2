//! Loads resources from a directory of YAML files, with the same types and validation as on Kubernetes. [`watch`] sends
//! a new [`Resources`] to the replicator after each change.
//!
//! If a resource becomes invalid, its last valid version stays active. If the directory cannot be listed, nothing
//! changes. A file's resources are removed when a successful listing no longer contains the file.
mod file;
mod stamps;
pub mod teams;

use super::active::{self, Active};
use super::cause::ProblemCause;
use super::refs::Refs;
use super::{Problem, Resources};
use file::{Files, Reader};
use isthmus_support::document;
use stamps::Detector;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage_core::text_file;
use storage_core::worker::{self, Worker};
use tokio::sync::Notify;
use tokio::sync::watch::Sender;
use tokio_util::sync::CancellationToken;

/// The interval between two polls of the directory. A changed file is read once two polls find it the same, because an editor may
/// still be writing it.
pub const POLL: Duration = Duration::from_millis(500);

/// The result of the last read of a rules directory.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LoadedFolder {
    files: Files,
    pub snapshot: Resources,
}

/// Sends a snapshot of a directory at once and after each change. A change applies once two consecutive reads agree,
/// because editors write files in several steps, or as soon as `written` signals a complete write. Cancel-safe.
pub async fn watch(
    dir: PathBuf,
    refs: Option<PathBuf>,
    first: LoadedFolder,
    tx: Sender<Resources>,
    written: Arc<Notify>,
    token: CancellationToken,
) {
    let refs = refs.map(|dir| Refs::new(&dir));
    let LoadedFolder { files, snapshot } = first;
    let mut watcher = Watcher { dir, refs, files, first: Some(snapshot), detector: Detector::default(), tx };
    let worker = Worker::start("resources");
    let mut ticks = tokio::time::interval(POLL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let is_written = tokio::select! {
            () = token.cancelled() => return,
            _ = ticks.tick() => false,
            () = written.notified() => true,
        };
        // A slow drive or the CEL rules of many documents would block the async threads.
        let work = tokio::task::spawn_blocking(move || {
            watcher.poll(is_written);
            watcher
        });
        // This fails only when the runtime ends, or by a panic. The receiver then sees the channel closed.
        let read = async { work.await.inspect(|watcher| report_unreadable(&watcher.tx.borrow())) };
        let Ok(back) = worker.pass(read).await else { return };
        watcher = back;
    }
}

/// The state of [`watch`].
struct Watcher {
    dir: PathBuf,
    refs: Option<Refs>,
    files: Files,
    /// The snapshot that the first read starts from. Later reads start from the published one.
    first: Option<Resources>,
    detector: Detector,
    tx: Sender<Resources>,
}

impl Watcher {
    /// Reads the files that have changed, and publishes the result.
    fn poll(&mut self, is_written: bool) {
        let first = self.first.take();
        if let Some(unchanged) = self.detector.poll(&self.dir, is_written || first.is_some()) {
            let loaded = {
                let published = self.tx.borrow();
                let previous = first.as_ref().unwrap_or(&*published);
                load(&self.dir, &self.files, previous, |path| unchanged.contains(path.as_os_str()))
            };
            self.files = loaded.files;
            active::publish(&self.tx, loaded.snapshot, self.refs.as_ref());
        } else if let Some(refs) = &self.refs {
            active::update_missing(&self.tx, refs);
        }
    }
}

/// Fails the current pass if the directory or a file could not be read. An invalid resource is not a failure of the watch.
fn report_unreadable(snapshot: &Resources) {
    if let Some(problem) = snapshot.problems.iter().find(|problem| problem.cause.is_unreadable()) {
        worker::fail("Cannot read the rules directory or a file in it; will retry.", problem);
    }
}

/// Lists the non-hidden YAML files in a directory, without descending into subdirectories.
///
/// # Errors
/// The directory cannot be listed.
pub fn list(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if is_manifest(&path) {
            files.push(path);
        }
    }
    files.sort_unstable_by(|a, b| a.as_os_str().cmp(b.as_os_str()));
    Ok(files)
}

pub fn is_manifest(path: &Path) -> bool {
    let is_hidden = path.file_name().is_none_or(|name| name.to_string_lossy().starts_with('.'));
    path.extension().is_some_and(|extension| extension == "yaml" || extension == "yml") && !is_hidden
}

/// Loads a rules directory. What cannot be read stays as it is in `previous`.
pub fn read(dir: &Path, previous: Option<&LoadedFolder>) -> LoadedFolder {
    let empty = LoadedFolder::default();
    let previous = previous.unwrap_or(&empty);
    load(dir, &previous.files, &previous.snapshot, |_| false)
}

/// Loads a directory without opening the files that are known to be the same as in `before`.
fn load(dir: &Path, before: &Files, previous: &Resources, is_unchanged: impl Fn(&Path) -> bool) -> LoadedFolder {
    let paths = match list(dir) {
        Ok(paths) => paths,
        Err(error) => {
            return LoadedFolder { files: before.clone(), snapshot: snapshot_of_unreadable_dir(dir, &error, previous) };
        }
    };
    let reader = Reader::after(before);
    let read = |path: PathBuf| {
        let file = reader.read(&path, is_unchanged(&path));
        (path.into_os_string(), file)
    };
    LoadedFolder::of(paths.into_iter().map(read).collect(), previous)
}

fn snapshot_of_unreadable_dir(dir: &Path, e: &std::io::Error, previous: &Resources) -> Resources {
    let mut kept = previous.clone();
    let message = format!("cannot list the directory ({e}); the previously loaded rules stay active");
    let name = dir.display().to_string();
    kept.problems.retain(|p| p.cause != ProblemCause::FolderUnreadable);
    kept.problems.push(Problem { document: name.clone(), place: name, cause: ProblemCause::FolderUnreadable, message });
    kept
}

/// Reads a regular file of limited size. A pipe could block, and an endless file would exhaust memory.
///
/// # Errors
/// The file cannot be read, is not a plain file, or is too long.
pub fn read_text(path: &Path) -> std::io::Result<String> {
    let meta = std::fs::metadata(path)?;
    if !meta.is_file() || meta.len() > document::TEXT_BYTES_MAX as u64 {
        let limit = document::TEXT_BYTES_MAX;
        return Err(std::io::Error::other(format!("not a regular file, or larger than {limit} bytes")));
    }
    text_file::read(path)
}

impl LoadedFolder {
    /// Restores the resources that were active before a restart from the journal's rows. Resources that this release
    /// cannot read are skipped.
    pub fn of_rows(rows: impl IntoIterator<Item = (u64, String)>) -> LoadedFolder {
        let mut files = Files::new();
        for (file, document) in rows.into_iter().filter_map(Active::of_row) {
            files.entry(file.into_os_string()).or_default().documents.push(Arc::new(document));
        }
        LoadedFolder::of(files, &Resources::default())
    }

    /// Returns the same resources as if their files had been in `dir`. The journal may come from another directory or node.
    pub fn moved_to(self, dir: &Path) -> LoadedFolder {
        let mut files = Files::new();
        for (path, file) in self.files {
            let path = dir.join(Path::new(&path).file_name().unwrap_or_default());
            files.entry(path.into_os_string()).or_default().documents.extend(file.documents);
        }
        LoadedFolder { files, ..self }
    }

    fn of(files: Files, previous: &Resources) -> LoadedFolder {
        let documents: Vec<&Active> = files.values().flat_map(|file| &file.documents).map(Arc::as_ref).collect();
        let problems = files.values().flat_map(|file| file.problems.clone()).collect();
        let requested = files.values().flat_map(|file| file.requested.clone()).collect();
        let snapshot = active::snapshot(&documents, problems, requested, previous);
        LoadedFolder { files, snapshot }
    }
}

#[cfg(test)]
mod tests;
