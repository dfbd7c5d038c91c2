//! [`ActiveFiles`]: the directory from which the primary's replicator reads the site's files, and in which it changes them.
use super::tree::{RULES, SECRETS, Tree, in_file, mode_of};
use super::{Change, File, Files, digest_in};
use isthmus_journal::sqlite::SqliteJournal;
use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage_core::durable;
use storage_drive::entropy;
use tokio::sync::{Mutex, Notify};
use tokio::task::spawn_blocking;

const DIRECTORIES: [&str; 4] = [RULES, "refs", "invitations", "drills"];

pub struct ActiveFiles {
    pub dir: PathBuf,
    pub journal: Arc<SqliteJournal>,
    /// Notified when a file in the directory has been replaced.
    pub written: Arc<Notify>,
    state: Arc<Mutex<State>>,
}

struct State {
    tree: Tree,
    /// The files that the store is known to have.
    saved: Files,
    /// The files whose last change may or may not have reached the store.
    in_doubt: BTreeSet<String>,
    /// The revision of `saved`, which changes whenever those files do.
    revision: String,
    is_closed: bool,
}

/// Creates the private directory of the active files.
pub(super) fn create_directory(dir: &Path) -> io::Result<()> {
    durable::create_private_dir_all(dir).and_then(|()| fs::write(dir.join(".gitignore"), "*\n")).map_err(in_file(dir))
}

/// Deletes the active files, which are valid for one term.
pub fn clear(dir: &Path) -> io::Result<()> {
    let mut existing = DIRECTORIES.map(|name| dir.join(name)).into_iter().filter(|dir| dir.exists());
    existing.try_for_each(|dir| fs::remove_dir_all(&dir).map_err(in_file(&dir)))
}

/// Replaces or deletes a file. It is not synced, because the next term begins with the store's files.
fn write(tree: &Tree, name: &str, file: Option<&File>) -> io::Result<()> {
    let Some(path) = tree.path_of(name) else { return Ok(()) };
    let Some(file) = file else { return fs::remove_file(path) };
    let new = path.with_file_name(durable::TEMPORARY_PREFIX);
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let mut opened = OpenOptions::new().write(true).create(true).truncate(true).mode(mode_of(name)).open(&new)?;
    opened.write_all(&file.content()?)?;
    fs::rename(new, path)
}

fn rows(names: impl IntoIterator<Item = String>, files: &Files) -> Vec<(String, Option<String>)> {
    let text = |name: &str| files.get(name).map(|file| serde_json::json!(file).to_string());
    names.into_iter().map(|name| (name.clone(), text(&name))).collect()
}

impl ActiveFiles {
    /// Replaces all files in a journal.
    pub async fn seed(journal: &SqliteJournal, files: &Files) -> anyhow::Result<()> {
        let earlier = journal.site_files().await?.into_iter().map(|(name, _)| name);
        Ok(journal.change_site_files(rows(earlier.chain(files.keys().cloned()), files)).await?)
    }

    /// Fills `dir` with the files in a journal.
    pub async fn open(dir: PathBuf, journal: Arc<SqliteJournal>) -> anyhow::Result<ActiveFiles> {
        let rows = journal.site_files().await?;
        let fill = move || {
            create_directory(&dir).and_then(|()| clear(&dir)).and_then(|()| fs::create_dir(dir.join(RULES)))?;
            let (tree, mut saved) = (Tree::new(&dir.join(RULES), &dir.join("refs")).with_state_in(&dir), Files::new());
            for (name, text) in rows {
                let file = serde_json::from_str(&text)?;
                write(&tree, &name, Some(&file)).map_err(in_file(&dir))?;
                saved.insert(name, file);
            }
            let state =
                State { tree, saved, in_doubt: BTreeSet::new(), revision: entropy::id().to_string(), is_closed: false };
            Ok(ActiveFiles { dir, journal, written: Arc::default(), state: Arc::new(state.into()) })
        };
        spawn_blocking(fill).await?
    }

    /// Applies the changes whose file is as they expect, and returns once the store has everything in the directory.
    pub async fn save(&self, changes: Vec<Change>) -> anyhow::Result<()> {
        let (mut state, written) = (self.state.clone().lock_owned().await, self.written.clone());
        anyhow::ensure!(!state.is_closed, "the primary node has changed");
        let (files, mut state) = spawn_blocking(move || (state.apply(changes, &written), state)).await?;
        let files = files?;
        let names = files.keys().chain(state.saved.keys());
        let changed: Vec<String> = names.filter(|name| files.get(*name) != state.saved.get(*name)).cloned().collect();
        state.in_doubt.extend(changed);
        if !state.in_doubt.is_empty() {
            self.journal.change_site_files(rows(state.in_doubt.clone(), &files)).await?;
            (state.saved, state.in_doubt, state.revision) = (files, BTreeSet::new(), entropy::id().to_string());
        }
        Ok(())
    }

    /// Returns the saved files and their revision, unless that is `known`.
    pub async fn newer_than(&self, known: &str) -> Option<(String, Files)> {
        let state = self.state.lock().await;
        (state.revision != known).then(|| (state.revision.clone(), state.saved.clone()))
    }

    /// Deletes the files from the directory.
    pub async fn close(&self) {
        self.state.lock().await.is_closed = true;
        let dir = self.dir.clone();
        _ = spawn_blocking(move || clear(&dir)).await;
    }
}

impl State {
    /// Writes the changes, and returns all files.
    fn apply(&mut self, changes: Vec<Change>, written: &Notify) -> io::Result<Files> {
        let mut listing = self.tree.read()?;
        // The replicator never deletes all rules or Secrets, but `git clean` does. That must not reach the store.
        let has = |files: &Files, prefix: &str| files.keys().any(|name| name.starts_with(prefix));
        if [RULES, SECRETS].iter().any(|prefix| has(&self.saved, prefix) && !has(&listing.files, prefix)) {
            self.saved.iter().try_for_each(|(name, file)| write(&self.tree, name, Some(file)))?;
            listing = self.tree.read()?;
        }
        for (name, file) in &self.saved {
            let is_same = listing.files.get(name).is_some_and(|found| found.digest == file.digest);
            if is_same || listing.is_unknown(name) || self.tree.path_of(name).is_none() {
                listing.files.insert(name.clone(), file.clone());
            }
        }
        let (mut files, has_changes) = (listing.files, !changes.is_empty());
        for Change { name, expected, file } in changes {
            if digest_in(&files, &name) == expected && self.tree.path_of(&name).is_some() {
                write(&self.tree, &name, file.as_ref())?;
                files.remove(&name);
                files.extend(file.map(|file| (name, file)));
            }
        }
        if has_changes {
            written.notify_one();
        }
        Ok(files)
    }
}
