//! [`Copies`]: the files in one node's `rules_dir` and `refs_dir`. Its methods block.
use super::active::create_directory;
use super::merge::{Action, Versions, decide};
use super::tree::{Listing, RULES, SECRETS, Tree, in_file, is_of_team, mode_of};
use super::{Change, File, Files, ID, digest_in};
use crate::setup::managers::{self, LIST_PREFIX, Managers};
use isthmus_rule::paths::ACTIVE_DIR;
use isthmus_support::words::some_of;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};
use storage_core::durable;
use storage_drive::entropy;

/// The state of the files when a node last compared its copies with the site's files.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Seen {
    id: Option<String>,
    files: BTreeMap<String, Versions>,
}

/// Returns the file that records what the node with this state directory has seen. It exists once the site shares its files.
pub fn record_in(state_dir: &Path) -> PathBuf {
    state_dir.join(ACTIVE_DIR).join("seen.json")
}

pub struct Copies {
    node: String,
    rules: PathBuf,
    refs: PathBuf,
    state_dir: PathBuf,
    tree: Tree,
    listing: Listing,
    seen: Seen,
    /// The files that this node has offered to the store. If the store has accepted them, later changes are relative to them.
    offered: Option<Seen>,
}

/// The result of a comparison.
#[derive(Default)]
pub struct Outcome {
    pub changes: Vec<Change>,
    pub problem: Option<String>,
}

impl Copies {
    pub fn new(node: String, rules: PathBuf, refs: PathBuf, state_dir: PathBuf) -> Copies {
        let seen = fs::read(record_in(&state_dir)).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let (tree, seen) = (Tree::new(&rules, &refs), seen.unwrap_or_default());
        Copies { node, tree, rules, refs, state_dir, listing: Listing::default(), seen, offered: None }
    }

    /// Returns everything that a store without the site's files needs.
    pub fn seed(&mut self) -> io::Result<Files> {
        let Listing { mut files, unreadable } =
            Tree::new(&self.rules, &self.refs).with_state_in(&self.state_dir).read()?;
        // The resources in an unreadable file would count as deleted.
        if let Some((_, why)) = unreadable.iter().find(|(name, _)| name.starts_with(RULES)) {
            return Err(io::Error::other(format!("cannot read {why}")));
        }
        let mut managers = Managers::default();
        files.iter_mut().for_each(|(name, file)| file.is_managed = self.manager_of(name, &mut managers).is_some());
        files.insert(ID.into(), File::new(entropy::id().as_bytes()));
        let versions = |file: &File| Versions { copy: Some(file.digest.clone()), site: Some(file.digest.clone()) };
        let seen = files.iter().map(|(name, file)| (name.clone(), versions(file))).collect();
        self.offered = Some(Seen { id: digest_in(&files, ID), files: seen });
        Ok(files)
    }

    /// Whether this node has had the site's files from the store, so that other nodes have them too.
    pub fn has_compared(&self) -> bool {
        self.seen.id.is_some()
    }

    /// Reads the directories, and returns whether they have changed. If so, an editor or Git may still be writing.
    pub fn read(&mut self) -> io::Result<bool> {
        let listing = self.tree.read()?;
        for (name, error) in &listing.unreadable {
            if is_of_team(name) && !self.listing.unreadable.contains_key(name) {
                tracing::warn!(%error, "Cannot read a team's file; its last version stays active.");
            }
        }
        Ok(std::mem::replace(&mut self.listing, listing) != self.listing)
    }

    fn manager_of(&self, name: &str, managers: &mut Managers) -> Option<&'static str> {
        managers.of(&self.tree.path_of(name)?.canonicalize().ok()?)
    }

    /// Compares what was last read with the site's files, updates the copies, and returns the edits to pass on.
    pub fn compare(&mut self, site: &Files) -> io::Result<Outcome> {
        let (record, id) = (record_in(&self.state_dir), digest_in(site, ID));
        let accepted = self.offered.take().filter(|offered| offered.id == id);
        let is_first = accepted.is_none() && (self.seen.id != id || !record.exists());
        self.seen = accepted.unwrap_or_else(|| std::mem::take(&mut self.seen));
        if !is_first {
            self.check_mounted(site)?;
        }
        let names: BTreeSet<String> = self.listing.files.keys().chain(site.keys()).cloned().collect();
        let (mut next, mut managers) = (Seen { id, files: BTreeMap::new() }, Managers::default());
        let (mut changes, mut differing) = (Vec::from_iter(self.list_of_managed(site, &mut managers)), Vec::new());
        let unreadable = self.listing.unreadable.iter().filter(|(name, _)| !is_of_team(name));
        let mut failures = Vec::from_iter(unreadable.map(|(_, why)| format!("cannot read {why}")));
        for name in names.into_iter().filter(|name| !name.contains(LIST_PREFIX)) {
            let Some(path) = self.tree.path_of(&name) else { continue };
            let now = Versions { copy: digest_in(&self.listing.files, &name), site: digest_in(site, &name) };
            // Without a record, nothing is known to be an edit.
            let seen = if is_first { now.clone() } else { self.seen.files.get(&name).cloned().unwrap_or_default() };
            let seen = match decide(&now, &seen) {
                _ if self.listing.is_unknown(&name) => seen,
                Action::Nothing => now,
                Action::PassOn => {
                    let is_managed = self.manager_of(&name, &mut managers).is_some();
                    let file = self.listing.files.get(&name).map(|file| File { is_managed, ..file.clone() });
                    changes.push(Change { name: name.clone(), expected: now.site, file });
                    seen
                }
                Action::Fetch if !self.is_left_to_manager(&name, &path, site, &mut managers) => {
                    match self.write(&name, &path, site.get(&name)) {
                        Ok(()) => Versions { copy: now.site.clone(), ..now },
                        Err(error) => {
                            failures.push(format!("cannot update {}", in_file(&path)(error)));
                            seen
                        }
                    }
                }
                Action::Fetch | Action::Report => {
                    differing.push(name.clone());
                    now
                }
            };
            next.files.insert(name, seen);
        }
        if std::mem::replace(&mut self.seen, next) != self.seen || is_first {
            create_directory(&self.state_dir.join(ACTIVE_DIR))?;
            durable::write(&record, serde_json::to_vec(&self.seen)?, durable::SECRET).map_err(in_file(&record))?;
        }
        if !differing.is_empty() {
            let advice = "update its checkout, delete a copy to get the active version, or edit it to make it active";
            failures.insert(
                0,
                format!("its copies differ from the site's active files ({}); {advice}", some_of(&differing, ", ")),
            );
        }
        Ok(Outcome { changes, problem: (!failures.is_empty()).then(|| some_of(&failures, "; ")) })
    }

    /// Fails if a directory has lost all its files, as it does when its disk is not mounted.
    fn check_mounted(&self, site: &Files) -> io::Result<()> {
        for (prefix, dir) in [(RULES, &self.rules), (SECRETS, &self.refs)] {
            let mut seen = self.seen.files.iter().filter(|(name, _)| name.starts_with(prefix));
            let had_files = seen.any(|(name, it)| it.copy.is_some() && site.contains_key(name));
            if had_files && !self.listing.files.keys().any(|name| name.starts_with(prefix)) {
                let (dir, record) = (dir.display(), record_in(&self.state_dir));
                let advice = format!("bring it back, or delete {} to get the site's files", record.display());
                return Err(io::Error::other(format!("{dir} is missing or empty, and is ignored; {advice}")));
            }
        }
        Ok(())
    }

    /// Whether Git or a ConfigMap should bring a change here. Writing the file first would make `git pull` fail.
    fn is_left_to_manager(&self, name: &str, path: &Path, site: &Files, managers: &mut Managers) -> bool {
        let is_checkout =
            || path.ancestors().find_map(|it| it.canonicalize().ok()).is_some_and(|it| managers::is_checkout(&it));
        match site.get(name) {
            Some(file) => file.is_managed && is_checkout(),
            None => self.manager_of(name, managers).is_some(),
        }
    }

    /// Returns the change that tells the replicator which rules it must leave to their manager, if one is needed.
    fn list_of_managed(&self, site: &Files, managers: &mut Managers) -> Option<Change> {
        let mut list = BTreeMap::new();
        for name in self.listing.files.keys() {
            list.extend(name.strip_prefix("rules/").zip(self.manager_of(name, managers)));
        }
        list.extend(self.rules.canonicalize().ok().and_then(|dir| managers::volume_manager(&dir)).map(|it| ("", it)));
        let name = format!("{RULES}/{LIST_PREFIX}{}", self.node);
        let file = (!list.is_empty()).then(|| File::new(serde_json::json!(list).to_string().as_bytes()));
        (site.get(&name) != file.as_ref()).then(|| Change { expected: digest_in(site, &name), name, file })
    }

    fn write(&mut self, name: &str, path: &Path, file: Option<&File>) -> io::Result<()> {
        let found = fs::read(path).ok().map(|content| File::new(&content).digest);
        if found != digest_in(&self.listing.files, name) {
            return Err(io::Error::other("it is being edited"));
        }
        let parent = path.parent().unwrap_or(path);
        let Some(file) = file else {
            durable::remove_file(path)?;
            self.listing.files.remove(name);
            if parent != self.rules {
                // This fails unless it was the last key of its Secret.
                _ = durable::remove_dir(parent);
            }
            return Ok(());
        };
        durable::create_dir_all(parent)?;
        durable::write(path, file.content()?, mode_of(name))?;
        self.listing.files.insert(name.to_owned(), File { is_managed: false, ..file.clone() });
        Ok(())
    }
}
