//! Reads the claims of teams from `teams/NAMESPACE/*.yaml` in a rules directory. Its functions block.
//!
//! The directory decides the namespace, so even a file that cannot be parsed affects only its own team.
use super::stamps::Detector;
use super::{is_manifest, list, read_text};
use crate::ClaimId;
use crate::cause::ProblemCause;
use crate::claims::{self, Claim, Claims, Invalid, Spec};
use crate::judge::{Finding, finding};
use crate::paths::shown;
use isthmus_report::Kind;
use isthmus_support::document::{self, Node};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The name of the teams' directory, both in `rules_dir` and in `refs_dir`.
pub const DIRECTORY: &str = "teams";
/// The maximum size of a team's file. Parsing it delays the changes of the other teams.
pub const FILE_BYTES_MAX: u64 = 1 << 20;

/// Returns the namespace of a file in a team's directory.
pub(crate) fn namespace_of(file: &Path) -> Option<&str> {
    let directory = file.parent()?;
    directory.file_name()?.to_str().filter(|_| directory.parent().is_some_and(|it| it.ends_with(DIRECTORY)))
}

/// Validates a resource in the directory of `namespace`.
pub(crate) fn judge<S: Spec>(node: &Node, namespace: &str) -> Result<S, Vec<Finding>> {
    if let Some(other) = node.get("metadata").and_then(|it| it.text("namespace")).filter(|it| *it != namespace) {
        let message = format!("is {other}, but the file is in the directory of {namespace}; remove the field");
        return Err(finding(node, "metadata.namespace", ProblemCause::InvalidSpec, message));
    }
    claims::judge(node)
}

/// The directories of all teams.
pub struct TeamFiles {
    rules_dir: PathBuf,
    namespaces: BTreeMap<String, Namespace>,
}

#[derive(Default)]
struct Namespace {
    detector: Detector,
    files: BTreeMap<PathBuf, Claims>,
    /// Why the directory or one of its files cannot be read.
    error: Option<io::Error>,
    /// Whether the last attempt could read everything. If not, the next poll repeats it.
    is_read: bool,
}

impl TeamFiles {
    pub fn new(rules_dir: &Path) -> TeamFiles {
        TeamFiles { rules_dir: rules_dir.into(), namespaces: BTreeMap::new() }
    }

    /// Adds the new namespaces, and returns the directory that has them all.
    fn find_namespaces(&mut self) -> io::Result<PathBuf> {
        let root = self.rules_dir.join(DIRECTORY);
        match std::fs::read_dir(&root) {
            Ok(entries) => {
                for entry in entries {
                    let entry = entry?;
                    let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
                    if !name.starts_with('.') && (!path.is_file() || is_manifest(&path)) {
                        self.namespaces.entry(name).or_default();
                    }
                }
            }
            // A rules directory that is empty is not mounted, because it lacks the Site.
            Err(_) if is_absent(&root) && std::fs::read_dir(&self.rules_dir)?.next().is_some() => {}
            Err(error) => return Err(error),
        }
        Ok(root)
    }

    /// Whether a file has changed since it was read.
    pub fn is_stale(&mut self) -> bool {
        let Ok(root) = self.find_namespaces() else { return false };
        !self.namespaces.iter_mut().all(|(name, namespace)| namespace.detector.is_current(&root.join(name)))
    }

    /// Reads the files that have changed, and returns whether the claims may differ.
    ///
    /// # Errors
    /// The namespaces cannot be listed.
    pub fn poll(&mut self) -> io::Result<bool> {
        let (root, mut has_changed) = (self.find_namespaces()?, false);
        self.namespaces.retain(|name, namespace| {
            let directory = root.join(name);
            let was_read = namespace.poll(&directory, name);
            has_changed |= was_read;
            !(was_read && is_absent(&directory))
        });
        Ok(has_changed)
    }

    /// Returns the claims of all namespaces, without their own keys.
    pub fn claims(&self) -> Claims {
        let mut all = Claims::default();
        for (name, namespace) in &self.namespaces {
            for (path, file) in &namespace.files {
                file.buckets.iter().for_each(|(id, claim)| insert(&mut all.buckets, id, claim.clone(), path));
                file.accesses.iter().for_each(|(id, claim)| insert(&mut all.accesses, id, claim.clone(), path));
                all.unreadable.extend(file.unreadable.clone());
            }
            let unlisted = namespace.error.as_ref().map(|error| format!("cannot read {DIRECTORY}/{name}: {error}"));
            all.unreadable.extend(unlisted.map(|message| (name.clone(), message)));
        }
        all
    }
}

/// Whether nothing is at a path, not even a broken link.
fn is_absent(path: &Path) -> bool {
    path.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

impl Namespace {
    fn poll(&mut self, directory: &Path, name: &str) -> bool {
        let Some(unchanged) = self.detector.poll(directory, !self.is_read) else { return false };
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let listed = if name.len() <= 63 && name.bytes().all(is_plain) {
            list(directory)
        } else {
            Err(io::Error::other("expected a namespace's directory, named with lower-case letters, digits and hyphens"))
        };
        let mut before = std::mem::take(&mut self.files);
        self.error = None;
        for path in listed.map_err(|error| self.error = Some(error)).unwrap_or_default() {
            let same = before.remove(&path).filter(|_| unchanged.contains(path.as_os_str()));
            match same.map_or_else(|| read(&path, name), Ok) {
                Ok(file) => _ = self.files.insert(path, file),
                Err(error) => self.error = Some(io::Error::other(format!("{}: {error}", shown(&path)))),
            }
        }
        self.is_read = self.error.is_none();
        true
    }
}

fn read(path: &Path, namespace: &str) -> io::Result<Claims> {
    if path.metadata()?.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("larger than {FILE_BYTES_MAX} bytes; split the file")));
    }
    let mut file = Claims::default();
    let text = read_text(path)?;
    // A failed export leaves an empty file, and a key that has been revoked never returns.
    let mut problem = text.trim().is_empty().then(|| (1, "the file is empty; restore it, or delete it".to_owned()));
    let parsed = document::parse(&text);
    for node in parsed.map_err(|error| problem = Some((error.line, error.message))).unwrap_or_default() {
        let id = node.get("metadata").and_then(|it| it.text("name")).map(|name| ClaimId::new(namespace, name));
        match (node.text("kind").and_then(Kind::parse), id) {
            (Some(Kind::Bucket), Some(id)) => insert(&mut file.buckets, &id, claim(&node, path, namespace), path),
            (Some(Kind::BucketAccess), Some(id)) => {
                insert(&mut file.accesses, &id, claim(&node, path, namespace), path)
            }
            _ => problem = Some((node.line, "expected a Bucket or a BucketAccess with a metadata.name".into())),
        }
    }
    file.unreadable.extend(problem.map(|(line, why)| (namespace.to_owned(), format!("{}:{line}: {why}", shown(path)))));
    Ok(file)
}

fn claim<S: Spec>(node: &Node, path: &Path, namespace: &str) -> Claim<S> {
    let place = |finding: &Finding| format!("{}:{} {}", shown(path), finding.line, finding.field);
    let spec = judge(node, namespace).map_err(|findings| Invalid::of(&findings, place));
    Claim { uid: String::new(), generation: 0, is_deleting: false, spec }
}

/// Adds a claim. Of two with one name, neither applies.
fn insert<S>(all: &mut BTreeMap<ClaimId, Claim<S>>, id: &ClaimId, mut claim: Claim<S>, path: &Path) {
    if all.contains_key(id) {
        claim.spec = Err(Invalid(format!("duplicate name: {} defines it again; remove one of the two", shown(path))));
    }
    all.insert(id.clone(), claim);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_claims_are_stale_from_a_change_until_it_is_read() {
        let rules = tempfile::tempdir().unwrap();
        let (mut files, team) = (TeamFiles::new(rules.path()), rules.path().join("teams/ml"));
        let mut check = |change: io::Result<()>, polls| {
            change.unwrap();
            for _ in 0..polls {
                assert!(files.is_stale());
                files.poll().unwrap();
            }
            assert!(!files.is_stale());
        };
        check(fs::create_dir_all(&team), 1);
        check(fs::write(team.join("a.yaml"), "# one"), 2);
        check(fs::write(team.join("a.yaml"), "# another"), 2);
        check(fs::remove_dir_all(&team), 2);
    }
}
