//! Writes Peers, their CAs, grants and rules as files. Each file is replaced atomically, and an operator's edits are
//! preserved.
mod git;
mod grant;
mod inventory;
pub(crate) mod managers;
mod patch;
mod resource;

use super::documents::{Documents, Mode, RuleChange, free_name};
use super::stored::{Inventory, RULE};
use crate::setup::error::Error::{self, Resources};
use crate::setup::message::Introduction;
use async_trait::async_trait;
use isthmus_rule::FileRef;
use isthmus_rule::paths::{ACTIVE_DIR, shown};
use isthmus_rule::refs::Refs;
use isthmus_rule::watch_directory::{list, read_text};
use isthmus_rule::watch_kube::secrets;
use isthmus_support::document::{self, Node, Value, section};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage_core::durable;
use tokio::sync::Notify;

/// The size above which only those documents of a file are parsed that may hold the wanted resource.
const LARGE_FILE_BYTES: usize = 64 << 10;

/// The first line of a resource that a command has written or changed, by which isthmus still recognizes the file as its own.
pub(in crate::setup) const PATCHED: &str = "# Managed by isthmus. Remove this line to manage the resource by hand.\n";

/// The line that commands of 0.4.0 add to a rule. An edit keeps it, because it decides what is sent to a peer on that release.
const VERSION_DELETES: &str = "  replicate: {versionDeletes: Enabled}\n";

/// Writes a site's resources as files.
#[derive(Clone)]
pub struct Folder {
    /// The directory of resource manifests (`rules_dir`).
    pub rules: PathBuf,
    /// The directory of Secrets and ConfigMaps (`refs_dir`).
    pub refs: PathBuf,
    /// Notified after each change, so that the resources are reloaded immediately.
    pub written: Arc<Notify>,
}

/// A resource and its location in a file.
struct Place {
    file: PathBuf,
    line: u64,
    /// The number of YAML documents in the file.
    among: usize,
    node: Node,
}

impl Place {
    fn is(&self, kind: &str, name: &str) -> bool {
        self.node.text("kind") == Some(kind) && name_of(&self.node) == Some(name)
    }

    fn is_patched(&self) -> bool {
        read_text(&self.file).is_ok_and(|text| text.starts_with("# Managed by isthmus. "))
    }

    /// Returns the text of the file with a merge patch applied to the spec.
    fn patched(&self, spec: &Json) -> anyhow::Result<String> {
        let patch = serde_json::json!({ "spec": spec });
        let text = read_text(&self.file).ok().and_then(|text| patch::apply(&text, &self.node.to_json(), &patch));
        text.ok_or_else(|| anyhow::anyhow!("cannot edit {} safely; set {spec} in its spec by hand", shown(&self.file)))
    }

    /// Returns [`VERSION_DELETES`] if this rule has that field, and otherwise nothing.
    fn earlier_line(&self) -> &'static str {
        let field = self.node.get("spec").and_then(|spec| spec.get("replicate")?.text("versionDeletes"));
        if field == Some("Enabled") { VERSION_DELETES } else { "" }
    }

    /// Whether the file holds nothing but the generated manifest of this rule, in either mode.
    fn holds_only(&self, name: &str, rule: &RuleChange<'_>) -> bool {
        let is_same = |text: String| document::parse(&text).is_ok_and(|it| it[0].to_json() == self.node.to_json());
        let is_generated = |active_active| {
            let rule = RuleChange { active_active, ..*rule };
            [rule.stored_manifest(name), rule.manifest(name)].into_iter().any(|it| is_same(it + self.earlier_line()))
        };
        let is_alone = self.among == 1 && read_text(&self.file).is_ok_and(|text| !text.contains('#'));
        is_alone && [false, true].into_iter().any(is_generated)
    }
}

#[async_trait]
impl Documents for Folder {
    async fn check(&self) -> Result<(), String> {
        Ok(Folder::check(self)?)
    }
    async fn add_peer(&self, other: &Introduction) -> Result<Vec<String>, String> {
        Ok(self.notify_written(Folder::add_peer(self, other))?)
    }
    async fn put_grant(&self, peer: &str, bucket: &str, mode: Mode) -> Result<String, String> {
        Ok(self.notify_written(self.write_grant(peer, bucket, mode))?)
    }
    async fn put_origins(&self, peer: &str, bucket: &str, origins: &[String]) -> anyhow::Result<String> {
        let file = self.peer(peer)?.file;
        let changed = grant::put(&read_text(&file)?, peer, bucket, Some(origins));
        let changed = changed.ok_or_else(|| anyhow::anyhow!("cannot edit `inbound` in {} safely", shown(&file)))?;
        self.notify_written(write(&file, &changed))?;
        Ok(shown(&file))
    }
    async fn put_rule(&self, rule: &RuleChange<'_>, mode: Mode) -> Result<(String, String), String> {
        let (name, file, earlier_line) = match rule.existing {
            Some(name) if let Some(place) = self.rule(name).ok().filter(Place::is_patched) => {
                let text = place.patched(&rule.patch()).map_err(|e| format!("{e:#}"))?;
                if mode == Mode::Apply {
                    self.notify_written(write(&place.file, &text))?;
                }
                return Ok((name.into(), shown(&place.file)));
            }
            Some(name) => {
                let place = self.generated_rule(name, rule)?;
                (name.to_owned(), place.file.clone(), place.earlier_line())
            }
            None => self.new_rule(rule).map(|(name, file)| (name, file, ""))?,
        };
        if mode == Mode::Apply {
            self.notify_written(write(&file, &(rule.stored_manifest(&name) + earlier_line)))?;
        }
        Ok((name, shown(&file)))
    }
    async fn inventory(&self) -> Result<Inventory, String> {
        let folder = self.clone();
        let read = tokio::task::spawn_blocking(move || inventory::read(&folder, None)).await;
        read.map_err(|e| e.to_string())?.map_err(|e| e.to_string())
    }
    async fn resources_of(&self, kind: &'static str) -> anyhow::Result<Inventory> {
        let folder = self.clone();
        tokio::task::spawn_blocking(move || inventory::read(&folder, Some(kind))).await?
    }
    async fn put_resource(&self, kind: &'static str, name: &str, spec: &Json) -> anyhow::Result<String> {
        resource::put(self, kind, name, spec).inspect(|_| self.written.notify_one())
    }
    async fn remove_resource(&self, kind: &'static str, name: &str) -> anyhow::Result<String> {
        resource::remove(self, kind, name).inspect(|_| self.written.notify_one())
    }
    async fn put_file(&self, file: &FileRef, text: &str) -> anyhow::Result<String> {
        let path = Refs::new(&self.refs).file(file)?;
        self.notify_written(write(&path, text))?;
        Ok(shown(&path))
    }
    async fn patch_spec(&self, kind: &str, name: &str, patch: &Json) -> anyhow::Result<String> {
        let place = if kind == RULE { self.rule(name) } else { self.peer(name) }?;
        let spec = place.node.get("spec").map(Node::to_json).unwrap_or_default();
        let needs_mark = kind == RULE && !place.is_patched() && inventory::is_generated(&place, kind, name, &spec);
        let mark = if needs_mark { PATCHED } else { "" };
        // A link to the file stays a link.
        let file = if place.file.is_symlink() { place.file.canonicalize()? } else { place.file.clone() };
        self.notify_written(write(&file, &format!("{mark}{}", place.patched(patch)?)))?;
        Ok(shown(&place.file))
    }
    async fn remove_rule(&self, name: &str) -> Result<String, String> {
        let Place { file, line, among, .. } = self.rule(name)?;
        if among > 1 {
            return Err(format!("{}:{line}: the file has other resources; remove the rule by hand", shown(&file)));
        }
        self.notify_written(durable::remove_file(&file).map_err(|e| format!("cannot remove {}: {e}", file.display())))?;
        Ok(shown(&file))
    }
    async fn check_removal(&self, peer: &str) -> Result<(), String> {
        Ok(Folder::check_removal(self, peer)?)
    }
    async fn remove_peer(&self, peer: &str) -> Result<Vec<String>, String> {
        Ok(self.notify_written(Folder::remove_peer(self, peer))?)
    }
    async fn migration(&self, name: &str) -> Result<Option<Json>, String> {
        Ok(self.migration_file(name)?.1.map(|mut resource| resource["spec"].take()))
    }
    async fn put_migration(&self, name: &str, mut resource: Json) -> Result<(), String> {
        let (file, old) = self.migration_file(name)?;
        let in_site = |place: &Place| place.node.get("metadata")?.text("namespace").map(Json::from);
        if let Some(mut old) = old {
            resource["metadata"] = old["metadata"].take();
        } else if let Some(namespace) = self.places_with(&["Site"])?.iter().find_map(in_site) {
            resource["metadata"]["namespace"] = namespace;
        }
        Ok(self.notify_written(write(&file, &serde_saphyr::to_string(&resource).map_err(|e| e.to_string())?))?)
    }
    async fn put_secret(&self, name: &str, data: &BTreeMap<String, Vec<u8>>) -> Result<(), String> {
        let secrets = self.refs.join("secrets");
        // The Secret is a link to a hidden directory, so that its files change together.
        let patterns = format!("/{name}\n/.{name}.*\n");
        let ignored = read_text(&secrets.join(".gitignore")).unwrap_or_default();
        if !ignored.contains(&patterns) {
            write(&secrets.join(".gitignore"), &(patterns + &ignored))?;
        }
        let directory = secrets.join(name);
        // A primary node gets every Secret as a plain directory, which a link cannot replace.
        if self.refs.parent().is_some_and(|parent| parent.ends_with(ACTIVE_DIR)) && !directory.is_symlink() {
            _ = durable::remove_dir_all(&directory);
        }
        secrets::write(&directory, data).map(drop).map_err(|e| format!("cannot write {}: {e}", directory.display()))
    }
}

/// Sets the URL at which other sites reach the Site of this name.
///
/// # Errors
/// The resource is missing, or its file cannot be edited.
pub fn advertise(folder: &Folder, site: &str, url: &str) -> anyhow::Result<()> {
    let place = folder.find("Site", site)?.ok_or_else(|| folder.not_found(&format!("the Site {site}")))?;
    let text = place.patched(&serde_json::json!({"listener": {"advertisedEndpoint": url}}))?;
    Ok(write(&place.file, &text)?)
}

impl Folder {
    /// Returns the file for a Migration, and the resource if it exists. Rewriting the file loses nothing.
    fn migration_file(&self, name: &str) -> Result<(PathBuf, Option<Json>), Error> {
        let Some(place) = self.find("Migration", name)? else {
            let file = self.file(&format!("migration-{name}"));
            if file.exists() {
                return Err(self.not_found(&format!("the Migration {name}")));
            }
            return Ok((file, None));
        };
        if place.among > 1 || !read_text(&place.file).is_ok_and(|text| !text.contains('#')) {
            let file = shown(&place.file);
            let line = place.line;
            return Err(Resources(format!(
                "{file}:{line}: the file has comments or other resources; set the phase there by hand"
            )));
        }
        Ok((place.file, Some(place.node.to_json())))
    }

    /// Triggers a reload of the resources and passes the result through.
    fn notify_written<T>(&self, done: T) -> T {
        self.written.notify_one();
        done
    }

    /// Checks that both directories are writable.
    ///
    /// # Errors
    /// A directory cannot be created or written to.
    fn check(&self) -> Result<(), Error> {
        for dir in [&self.rules, &self.refs] {
            let probe = dir.join(".isthmus-probe");
            let written = durable::create_dir_all(dir).and_then(|()| durable::write(&probe, "", durable::ORDINARY));
            written.map_err(|e| Resources(format!("cannot write to {}: {e}", dir.display())))?;
            let _ = durable::remove_file(&probe);
        }
        Ok(())
    }

    /// Writes the Peer resource and the CA of another site, and returns their paths.
    fn add_peer(&self, other: &Introduction) -> Result<Vec<String>, Error> {
        let site = &other.site;
        if let Ok(place) = self.peer(site) {
            let file = shown(&place.file);
            return Err(Resources(format!("{file} already defines this peer; remove it, then join again")));
        }
        // The rule for a bucket whose name begins with `peer` may have the usual file name.
        let stem = free_name(&format!("peer-{site}"), |stem| self.file(stem).exists());
        let ca = self.ca(site);
        let file = self.file(&stem);
        write(&ca, &other.ca)?;
        write(&file, &other.manifest(&secret(site)))?;
        Ok(vec![shown(&file), shown(&ca)])
    }

    fn ca(&self, site: &str) -> PathBuf {
        self.refs.join("secrets").join(secret(site)).join("ca.crt")
    }

    fn file(&self, stem: &str) -> PathBuf {
        self.rules.join(format!("{stem}.yaml"))
    }

    /// Adds an inbound entry; returns the file.
    fn write_grant(&self, peer: &str, bucket: &str, mode: Mode) -> Result<String, Error> {
        let place = self.peer(peer)?;
        let file = shown(&place.file);
        let text = read_text(&place.file).map_err(|e| Resources(format!("cannot read {file}: {e}")))?;
        let entry = grant::entry(bucket);
        let changed = grant::put(&text, peer, bucket, None).ok_or_else(|| {
            Resources(format!(
                "{file}:{}: cannot edit `inbound` safely; write `{entry}` there by hand, then try again",
                place.line
            ))
        })?;
        if mode == Mode::Apply {
            write(&place.file, &changed)?;
        }
        Ok(shown(&place.file))
    }

    /// The name and file of a new rule.
    fn new_rule(&self, rule: &RuleChange<'_>) -> Result<(String, PathBuf), Error> {
        let all = self.places_with(&[rule.bucket, &rule.free_name(|_| false)])?;
        let rules = || all.iter().filter(|place| place.node.text("kind") == Some("ReplicationRule"));
        let is_same = |place: &&Place| {
            sends_elsewhere(&place.node, rule.peer).is_some()
                && place.node.get("spec").is_some_and(|spec| {
                    spec.text("bucket") == Some(rule.bucket)
                        && spec.get("siteRef").and_then(|site| site.text("name")) == Some(rule.site)
                })
        };
        if let Some(place) = rules().find(is_same) {
            let file = shown(&place.file);
            let directory = shown(&self.rules);
            return Err(Resources(format!(
                "{file} already has a rule for this bucket and peer, but it is not active; run `isthmus check \
                 {directory}` to see why"
            )));
        }
        let name = rule.free_name(|name| self.file(name).exists() || rules().any(|it| name_of(&it.node) == Some(name)));
        let file = self.file(&name);
        Ok((name, file))
    }

    /// The place of a rule, if its file holds nothing but what this program generates, so that rewriting it loses nothing.
    fn generated_rule(&self, name: &str, rule: &RuleChange<'_>) -> Result<Place, Error> {
        let place = self.rule(name)?;
        if place.holds_only(name, rule) {
            return Ok(place);
        }
        let file = shown(&place.file);
        let line = place.line;
        Err(Resources(format!(
            "{file}:{line}: rule {name} was edited by hand; set mode: ActiveActive there, then try again"
        )))
    }

    /// Checks that a Peer and its rules can be removed by deleting whole files.
    ///
    /// # Errors
    /// A file also has other contents, so an operator must edit it first.
    fn check_removal(&self, peer: &str) -> Result<(), Error> {
        self.peer(peer)?;
        let naming = self.find_peer_and_rules(peer)?;
        let mut removed: BTreeMap<&Path, usize> = BTreeMap::new();
        for place in naming.iter().filter(|place| sends_elsewhere(&place.node, peer) == Some(false)) {
            *removed.entry(place.file.as_path()).or_default() += 1;
        }
        let is_alone = |place: &&Place| removed.get(place.file.as_path()) == Some(&place.among);
        match naming.iter().find(|place| !is_alone(place)) {
            None => Ok(()),
            Some(place) => Err(Resources(format!(
                "{}:{}: the file also has other resources or destinations; remove {peer} from it manually, then try again",
                shown(&place.file),
                place.line
            ))),
        }
    }

    /// Deletes the files of a Peer and its rules, and returns their paths. Call [`Folder::check_removal`] first.
    fn remove_peer(&self, peer: &str) -> Result<Vec<String>, Error> {
        let mut places = self.find_peer_and_rules(peer)?;
        // The Peer's file goes last, so that no rule ever names a peer that is not there.
        let own_file = self.peer(peer)?.file;
        places.sort_by_key(|place| place.file == own_file);
        let mut files: Vec<PathBuf> = places.into_iter().map(|place| place.file).collect();
        files.dedup();
        let ca = self.ca(peer);
        files.extend(ca.is_file().then(|| ca.clone()));
        for file in &files {
            durable::remove_file(file).map_err(|e| Resources(format!("cannot remove {}: {e}", file.display())))?;
        }
        let _ = ca.parent().map(durable::remove_dir);
        Ok(files.iter().map(|file| shown(file)).collect())
    }

    fn rule(&self, name: &str) -> Result<Place, Error> {
        let found = self.places_with(&[name])?.into_iter().find(|place| place.is(RULE, name));
        found.ok_or_else(|| self.not_found(&format!("the rule {name}")))
    }

    /// Finds the Peer resource with this name.
    fn peer(&self, peer: &str) -> Result<Place, Error> {
        self.find("Peer", peer)?.ok_or_else(|| self.not_found(&format!("the Peer {peer}")))
    }

    fn find(&self, kind: &str, name: &str) -> Result<Option<Place>, Error> {
        Ok(self.places_with(&[kind])?.into_iter().find(|place| place.is(kind, name)))
    }

    /// The error for a resource that was not found. It names a file that cannot be parsed, which may hold the resource.
    fn not_found(&self, resource: &str) -> Error {
        let invalid = list(&self.rules).unwrap_or_default().into_iter().find_map(|file| match read_text(&file) {
            Ok(text) => document::parse(&text).err().map(|e| format!("{}:{}: {}", file.display(), e.line, e.message)),
            Err(e) => Some(format!("{}: {e}", file.display())),
        });
        Resources(match invalid {
            Some(why) => format!("{resource} may be in a file that cannot be parsed; fix it first: {why}"),
            None => format!("no file in {} has {resource}", shown(&self.rules)),
        })
    }

    /// Finds the Peer with this name and the rules that send to it.
    fn find_peer_and_rules(&self, peer: &str) -> Result<Vec<Place>, Error> {
        Ok(self.places()?.into_iter().filter(|place| sends_elsewhere(&place.node, peer).is_some()).collect())
    }

    /// Reads all resources in the directory.
    fn places(&self) -> Result<Vec<Place>, Error> {
        self.read_places(|_| true)
    }

    /// Reads at least the resources whose text has one of these words, which is much faster than parsing all of them.
    fn places_with(&self, words: &[&str]) -> Result<Vec<Place>, Error> {
        self.read_places(|text| words.iter().any(|word| has_word(text, word)))
    }

    fn read_places(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<Place>, Error> {
        let files = list(&self.rules).map_err(|e| Resources(format!("cannot read {}: {e}", shown(&self.rules))))?;
        let mut found = Vec::new();
        for file in files {
            // Skip files that are unreadable or have invalid YAML; `isthmus status` reports them.
            let Some(text) = read_text(&file).ok().filter(|text| is_wanted(text)) else { continue };
            let (wanted, others): (Vec<_>, Vec<_>) =
                section::split(&text).into_iter().partition(|it| text.len() <= LARGE_FILE_BYTES || is_wanted(it.text));
            let Ok(nodes) = wanted.iter().map(|it| it.parse()).collect::<Result<Vec<_>, _>>() else { continue };
            let nodes: Vec<Node> = nodes.into_iter().flatten().collect();
            let among = nodes.len() + others.len();
            found.extend(nodes.into_iter().map(|node| Place { file: file.clone(), line: node.line, among, node }));
        }
        Ok(found)
    }
}

/// Whether `word` occurs in `text` without a letter or digit after it.
fn has_word(text: &str, word: &str) -> bool {
    text.split(word).skip(1).any(|rest| !rest.starts_with(|c: char| c.is_ascii_alphanumeric()))
}

fn name_of(node: &Node) -> Option<&str> {
    node.get("metadata")?.text("name")
}

/// Whether a resource that refers to this peer also refers to others. Returns `None` if it does not refer to this peer.
fn sends_elsewhere(node: &Node, peer: &str) -> Option<bool> {
    match node.text("kind")? {
        "Peer" => (name_of(node)? == peer).then_some(false),
        "ReplicationRule" => {
            let Value::List(to) = &node.get("spec")?.get("destinations")?.value else { return None };
            let count = to.iter().filter(|to| to.text("peer") == Some(peer)).count();
            (count > 0).then_some(count < to.len())
        }
        _ => None,
    }
}

/// Name of the Secret with the CA of a peer.
fn secret(site: &str) -> String {
    format!("peer-{site}")
}

/// Replaces a file atomically, so that a reader sees either the old or the new contents.
fn write(file: &Path, text: &str) -> Result<(), Error> {
    file.parent()
        .map_or(Ok(()), durable::create_dir_all)
        .and_then(|()| durable::write(file, text, 0o644))
        .map_err(|e| Resources(format!("cannot write {}: {e}", file.display())))
}

#[cfg(test)]
mod tests;
