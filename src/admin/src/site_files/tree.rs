//! [`Tree`]: reads the files of some directories, and only those again that have changed. Its methods block.
use super::{File, Files};
use crate::setup::managers::LIST_PREFIX;
use isthmus_rule::watch_directory::{is_manifest, teams};
use isthmus_support::document::TEXT_BYTES_MAX;
use std::collections::{BTreeMap, HashMap};
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use storage_core::durable;

pub const RULES: &str = "rules";
/// The teams' manifests are inside the rules directory. With a prefix of their own, a node of an earlier release ignores them.
const TEAMS: &str = "teams";
const TEAM_SECRETS: &str = "refs/teams";
pub const SECRETS: &str = "refs/secrets";
/// The number of directory levels below a root. The bound also ends loops of links.
const DEPTH_MAX: usize = 2;

/// A fingerprint of a file's metadata, which changes whenever the file does.
type Stamp = (u64, u64, i64, i64);

pub struct Tree {
    /// The directory of each prefix.
    roots: Vec<(&'static str, PathBuf)>,
    known: HashMap<String, (Stamp, File)>,
}

#[derive(Clone, Default, PartialEq)]
pub struct Listing {
    pub files: Files,
    /// The files that exist but cannot be read, with the reason.
    pub unreadable: BTreeMap<String, String>,
}

/// Returns the permissions of a new file.
pub fn mode_of(name: &str) -> u32 {
    if name.starts_with(RULES) || name.starts_with(TEAMS) { 0o644 } else { durable::SECRET }
}

/// Whether a file belongs to a team, whose mistakes are no problem of the site.
pub fn is_of_team(name: &str) -> bool {
    name.starts_with(TEAMS) || name.starts_with(TEAM_SECRETS)
}

pub fn in_file(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

impl Tree {
    /// Creates a tree of the resources and the files that they refer to.
    pub fn new(rules: &Path, refs: &Path) -> Tree {
        let roots = vec![
            (RULES, rules.to_owned()),
            (SECRETS, refs.join("secrets")),
            ("refs/configmaps", refs.join("configmaps")),
            (TEAMS, rules.join(teams::DIRECTORY)),
            (TEAM_SECRETS, refs.join(teams::DIRECTORY)),
        ];
        Tree { roots, known: HashMap::new() }
    }

    /// Adds the files that the replicator keeps beside its admin socket.
    pub fn with_state_in(mut self, dir: &Path) -> Tree {
        self.roots.extend(["invitations", "drills"].map(|name| (name, dir.join(name))));
        self
    }

    /// Returns where a file belongs, or `None` if it is in none of the directories.
    pub fn path_of(&self, name: &str) -> Option<PathBuf> {
        let is_plain = !name.split('/').any(|part| matches!(part, "" | "." | ".."));
        let path =
            self.roots.iter().find_map(|(prefix, dir)| Some(dir.join(name.strip_prefix(prefix)?.strip_prefix('/')?)));
        path.filter(|_| is_plain)
    }

    /// Reads all files. A missing directory counts as empty.
    pub fn read(&mut self) -> io::Result<Listing> {
        let mut listing = Listing::default();
        for (prefix, dir) in self.roots.clone() {
            self.read_directory(prefix, &dir, if prefix == RULES { 0 } else { DEPTH_MAX }, &mut listing)?;
        }
        self.known.retain(|name, _| listing.files.contains_key(name));
        Ok(listing)
    }

    fn read_directory(&mut self, prefix: &str, dir: &Path, depth: usize, listing: &mut Listing) -> io::Result<()> {
        let entries = match fs::read_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) if is_of_team(prefix) => {
                listing.unreadable.insert(prefix.into(), in_file(dir)(error).to_string());
                return Ok(());
            }
            entries => entries.map_err(in_file(dir))?,
        };
        for entry in entries {
            let path = entry.map_err(in_file(dir))?.path();
            let own = path.file_name().unwrap_or_default().to_string_lossy();
            let is_shared = match prefix {
                RULES => is_manifest(&path) || own.starts_with(LIST_PREFIX),
                _ if prefix != TEAMS && prefix.starts_with(TEAMS) => is_manifest(&path),
                _ => !own.starts_with('.') || own == ".gitignore",
            };
            let name = format!("{prefix}/{own}");
            match fs::metadata(&path) {
                _ if !is_shared => {}
                Ok(found) if found.is_dir() && depth > 0 => self.read_directory(&name, &path, depth - 1, listing)?,
                found => match found.and_then(|found| self.read_file(&name, &path, &found)) {
                    Ok(file) => _ = listing.files.insert(name, file),
                    Err(error) => _ = listing.unreadable.insert(name, in_file(&path)(error).to_string()),
                },
            }
        }
        Ok(())
    }

    fn read_file(&mut self, name: &str, path: &Path, found: &Metadata) -> io::Result<File> {
        let stamp = (found.ino(), found.len(), found.ctime(), found.ctime_nsec());
        if let Some((_, file)) = self.known.get(name).filter(|(known, _)| *known == stamp) {
            return Ok(file.clone());
        }
        let bytes_max = if is_of_team(name) { teams::FILE_BYTES_MAX } else { TEXT_BYTES_MAX as u64 };
        if !found.is_file() || found.len() > bytes_max {
            return Err(io::Error::other(format!("not a regular file, or larger than {bytes_max} bytes")));
        }
        let file = File::new(&fs::read(path)?);
        // Timestamps are coarse, so a file that has just been written may change again without a new one.
        if found.modified()?.elapsed().is_ok_and(|age| age.as_millis() > 100) {
            self.known.insert(name.to_owned(), (stamp, file.clone()));
        }
        Ok(file)
    }
}

impl Listing {
    /// Whether a file, or a link to its directory, could not be read.
    pub fn is_unknown(&self, name: &str) -> bool {
        self.unreadable.keys().any(|unreadable| Path::new(name).starts_with(unreadable))
    }
}
