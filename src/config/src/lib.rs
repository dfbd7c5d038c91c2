//! The configuration file of each role: drives, ports, paths, and a store's buckets and users. Sites, peers and rules
//! are resources instead (`isthmus_rule`).
//!
//! This module reads a file into plain values and reports all errors at once, before a drive is opened or a port is
//! bound. Each role's keys are defined in a submodule, whose doc comments become `docs/reference/configuration.md`.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod address;
pub mod edit;
pub mod install;
mod journal;
mod kubernetes;
mod no_effect;
mod node_file;
mod replicator;
pub mod setup;
mod site;
mod store;

pub use isthmus_rule::watch_kube::cluster::Settings as Kubernetes;
pub use node_file::NodeFile;
pub use replicator::Settings as Replicator;
pub use site::Settings as Site;
pub use store::Settings as Store;
pub use store::rates::rate_limits_in;

use anyhow::anyhow;
use isthmus_support::document::{self, Node, schema};
use parking_lot::Mutex;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage_cluster::ClusterSettings;
use storage_core::text_file;

/// The configuration file of one role, as deserialized. The doc comments of its fields become the configuration
/// reference.
trait File: DeserializeOwned + JsonSchema {
    type Settings;
    /// Converts the file into settings. Relative paths start at `base`, and errors are added to `problems`.
    fn resolve(self, base: &Path, problems: &mut Problems<'_>) -> Self::Settings;
    /// The files and directories that the settings name but that do not exist, as (key, error message).
    fn missing(settings: &Self::Settings) -> Vec<(&'static str, String)>;
}

/// Reads and validates the configuration file of a site. Relative paths start at the file's directory.
///
/// # Errors
/// Returns every problem found in the file.
pub fn site(path: &Path) -> Result<Site, Vec<Problem>> {
    load::<site::File>(path)
}

/// Parses `text` as a site's configuration, without checking that the files it names exist.
///
/// # Errors
/// Returns every problem found in the text.
pub fn site_text(path: &Path, text: &str) -> Result<Site, Vec<Problem>> {
    parse::<site::File>(path, text).map(|(_, settings)| settings)
}

/// Reads and validates the configuration file of a standalone store.
///
/// # Errors
/// Returns every problem found in the file.
pub fn store(path: &Path) -> Result<Store, Vec<Problem>> {
    load::<store::File>(path)
}

/// Parses `text` as a store's configuration, without checking that the files it names exist.
///
/// # Errors
/// Returns every problem found in the text.
pub fn store_text(path: &Path, text: &str) -> Result<Store, Vec<Problem>> {
    parse::<store::File>(path, text).map(|(_, settings)| settings)
}

/// Reads and validates the configuration file of a standalone replicator. Without a file, every key has its default.
/// With `kubeconfig`, resources come from that API server, whatever the file says.
///
/// # Errors
/// Returns every problem found in the file.
pub fn replicator(path: Option<&Path>, kubeconfig: Option<PathBuf>) -> Result<Replicator, Vec<Problem>> {
    let (root, mut settings) = match path {
        Some(path) => parse::<replicator::File>(path, &read(path)?)?,
        None => parse::<replicator::File>(Path::new(""), "{}")?,
    };
    if let Some(file) = kubeconfig {
        let configured = settings.kubernetes.take().map(|k| Kubernetes { kubeconfig: Some(file.clone()), ..k });
        settings.kubernetes = Some(configured.unwrap_or_else(|| Kubernetes::of(file)));
    }
    match path {
        Some(path) => checked::<replicator::File>(path, Some(&root), settings),
        None => checked::<replicator::File>(Path::new("the defaults"), None, settings),
    }
}

/// Returns the settings of a node that lacks the file `path`, from the `text` of another node's file.
pub fn inherited_replicator(path: &Path, text: &str) -> anyhow::Result<Replicator> {
    let parse = |text| parse::<replicator::File>(path, text).map_err(|problems| anyhow!(listed(&problems)));
    let Replicator { site_name, peer_listen, admin_listen, page_token_file, proof_pause, compact_metrics, .. } =
        parse(text)?.1;
    let (_, defaults) = parse("{}")?;
    Ok(Replicator { site_name, peer_listen, admin_listen, page_token_file, proof_pause, compact_metrics, ..defaults })
}

/// Returns a function that reloads the `store` section of a running process's configuration file, to pick up changed
/// users. An unchanged file is not validated again.
///
/// # Errors
/// The function returns every problem in the file as one message.
pub fn store_again(path: &Path, role: Role) -> impl Fn() -> Result<storage_services::config::Settings, String> + use<> {
    reloader(path, role, Arc::default())
}

fn reloader(
    path: &Path,
    role: Role,
    running: Arc<Mutex<Option<ClusterSettings>>>,
) -> impl Fn() -> Result<storage_services::config::Settings, String> + use<> {
    let (path, judged) = (path.to_owned(), Mutex::new(None));
    move || {
        let text = read(&path).map_err(|problems| listed(&problems))?;
        let mut judged = judged.lock();
        if let Some((_, settings)) = judged.as_ref().filter(|(known, _)| *known == text) {
            return Clone::clone(settings);
        }
        let settings = match role {
            Role::Site => parse::<site::File>(&path, &text).map(|(_, site)| site.store),
            Role::Store | Role::Replicator => parse::<store::File>(&path, &text).map(|(_, store)| {
                // An error would also hold back changed users, and so keep a revoked key valid.
                if store.cluster != *running.lock() {
                    tracing::warn!(file = %path.display(), "The cluster section has changed; restart this node to apply it.");
                }
                store.store
            }),
        };
        let settings = settings.map_err(|problems| listed(&problems));
        *judged = Some((text, settings.clone()));
        settings
    }
}

/// Joins problems into one message.
pub fn listed(problems: &[Problem]) -> String {
    problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

storage_core::word_enum! {
    /// The kind of process that a configuration file is for.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Role {
        Site = "site",
        Store = "store",
        Replicator = "replicator",
    }
    /// The role's name on the command line.
    pub fn name;
}

impl Role {
    /// The JSON schema of the role's configuration file.
    pub fn schema(self) -> serde_json::Value {
        match self {
            Role::Site => file_schema::<site::File>(),
            Role::Store => file_schema::<store::File>(),
            Role::Replicator => file_schema::<replicator::File>(),
        }
    }

    /// Guesses the role from a file's keys: only a store's file has `origin` and `api`, and only a replicator's lacks
    /// `store`.
    pub fn guess(text: &str) -> Role {
        let nodes = document::parse(text).unwrap_or_default();
        let has = |key: &str| nodes.first().is_some_and(|root| root.get(key).is_some());
        match (has("origin") || has("api"), has("store")) {
            (true, _) => Role::Store,
            (false, true) => Role::Site,
            (false, false) => Role::Replicator,
        }
    }
}

/// The result of validating a configuration file: its settings, if it is valid, and its errors and warnings.
#[derive(Debug)]
pub struct Inspection {
    pub role: Role,
    /// The store's settings, or `None` if this role has no store or the file is invalid.
    pub store: Option<storage_services::config::Settings>,
    /// Certificate files of the private API.
    pub api: Option<storage_core::identity::IdentityFiles>,
    /// Settings of the replicator.
    pub replicator: Option<Replicator>,
    pub problems: Vec<Problem>,
    /// Keys that are accepted but have no effect.
    pub warnings: Vec<Problem>,
}

/// Validates a configuration file without starting anything. If `role` is `None`, it is guessed from the keys.
/// `with_files` also checks that the files it names exist.
///
/// # Errors
/// The file cannot be read.
pub fn inspect(path: &Path, role: Option<Role>, with_files: bool) -> Result<Inspection, Problem> {
    let text = read(path).map_err(|mut problems| problems.remove(0))?;
    let role = role.unwrap_or_else(|| Role::guess(&text));
    let mut inspection =
        Inspection { role, store: None, api: None, replicator: None, problems: Vec::new(), warnings: Vec::new() };
    match role {
        Role::Site => {
            let site = inspection.parse::<site::File>(path, &text, with_files);
            (inspection.store, inspection.replicator) = site.map(|site| (site.store, site.replicator)).unzip();
        }
        Role::Store => {
            let store = inspection.parse::<store::File>(path, &text, with_files);
            (inspection.store, inspection.api) = store.map(|store| (store.store, store.api.files)).unzip();
        }
        Role::Replicator => inspection.replicator = inspection.parse::<replicator::File>(path, &text, with_files),
    }
    Ok(inspection)
}

impl Inspection {
    /// Parses `text` into settings, and records its problems and warnings.
    fn parse<F: File>(&mut self, path: &Path, text: &str, with_files: bool) -> Option<F::Settings> {
        match parse::<F>(path, text) {
            Ok((root, settings)) => {
                let missing = if with_files { missing::<F>(path, Some(&root), &settings) } else { Vec::new() };
                self.problems.extend(missing);
                let json = root.to_json();
                let mut warnings = no_effect::find(&json);
                let url_file = json["journal"]["postgres"]["url_file"].as_str().filter(|_| with_files);
                let base = path.parent().unwrap_or(Path::new(""));
                if url_file.is_some_and(|file| isthmus_journal::postgres::names_unix_socket(&base.join(file))) {
                    warnings.extend(no_effect::with_postgres_socket(&json));
                }
                for (key, message) in warnings {
                    self.warnings.push(Problem::new(path, Some(root.line_of(&key)), &key, message));
                }
                Some(settings)
            }
            Err(problems) => {
                self.problems.extend(problems);
                None
            }
        }
    }
}

/// An error or warning in a configuration file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    pub file: String,
    /// The line number, starting at 1, or `None` if the problem concerns the whole file.
    pub line: Option<u64>,
    /// The key's path, such as `store.drives[1]`. Empty if the problem concerns the whole file.
    pub key: String,
    /// A description of the problem and how to fix it.
    pub message: String,
}

impl Problem {
    fn new(file: &Path, line: Option<u64>, key: &str, message: String) -> Problem {
        Problem { file: file.display().to_string(), line, key: key.into(), message }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = self.line.map(|line| format!(":{line}")).unwrap_or_default();
        let key = if self.key.is_empty() { String::new() } else { format!("{}: ", self.key) };
        write!(f, "{}{line}: {key}{}", self.file, self.message)
    }
}

fn load<F: File>(path: &Path) -> Result<F::Settings, Vec<Problem>> {
    let (root, settings) = parse::<F>(path, &read(path)?)?;
    checked::<F>(path, Some(&root), settings)
}

fn read(path: &Path) -> Result<String, Vec<Problem>> {
    text_file::read(path).map_err(|error| {
        let message = match error.kind() {
            std::io::ErrorKind::InvalidData => error.to_string(),
            _ => format!("cannot be read ({error}); expected the path of a YAML file"),
        };
        vec![Problem::new(path, None, "", message)]
    })
}

/// Returns the settings if every file and directory that they name exists.
fn checked<F: File>(path: &Path, root: Option<&Node>, settings: F::Settings) -> Result<F::Settings, Vec<Problem>> {
    let missing = missing::<F>(path, root, &settings);
    if missing.is_empty() { Ok(settings) } else { Err(missing) }
}

/// Returns a problem for each file or directory that the settings name but that does not exist.
fn missing<F: File>(path: &Path, root: Option<&Node>, settings: &F::Settings) -> Vec<Problem> {
    let problem = |(key, message): (&str, String)| Problem::new(path, root.map(|it| it.line_of(key)), key, message);
    F::missing(settings).into_iter().map(problem).collect()
}

/// Parses a configuration into its YAML tree and settings, without checking that the files they name exist.
fn parse<F: File>(path: &Path, text: &str) -> Result<(Node, F::Settings), Vec<Problem>> {
    let problem = |line: u64, key: &str, message: String| Problem::new(path, Some(line), key, message);
    let nodes = document::parse(text).map_err(|e| vec![problem(e.line, "", e.message)])?;
    let many = |nodes: Vec<Node>| vec![problem(1, "", format!("expected one YAML document, found {}", nodes.len()))];
    let [root] = <[Node; 1]>::try_from(nodes).map_err(many)?;
    let findings = schema::check(&store::pools::require_drives(file_schema::<F>(), &root), &root, "");
    if !findings.is_empty() {
        return Err(findings.into_iter().map(|f| problem(f.line, &f.path, f.message)).collect());
    }
    let file: F = serde_json::from_value(root.to_json()).map_err(|e| vec![problem(1, "", e.to_string())])?;
    let base = path.parent().unwrap_or(Path::new(""));
    let mut problems = Problems { root: &root, list: Vec::new() };
    let settings = file.resolve(base, &mut problems);
    let mut list = problems.list;
    if list.is_empty() {
        return Ok((root, settings));
    }
    list.sort();
    Err(list.into_iter().map(|(line, key, message)| problem(line, &key, message)).collect())
}

fn file_schema<F: File>() -> serde_json::Value {
    let generator = SchemaSettings::draft07().with(|s| s.inline_subschemas = true).into_generator();
    generator.into_root_schema_for::<F>().into()
}

/// Collects the errors in one configuration file.
struct Problems<'a> {
    root: &'a Node,
    /// The line, key and message of each error.
    list: Vec<(u64, String, String)>,
}

impl Problems<'_> {
    fn add(&mut self, key: &str, message: String) {
        self.list.push((self.root.line_of(key), key.into(), message));
    }

    /// Parses a listen address. An invalid one records a problem and returns a placeholder, which is never used.
    fn address(&mut self, key: &str, text: &str) -> SocketAddr {
        let typed = || address::listen(text, 0).ok().filter(|address| address.port() != 0);
        text.parse().ok().or_else(typed).unwrap_or_else(|| {
            let message =
                format!("invalid address `{text}`: expected an IP address and a port, such as 127.0.0.1:9000");
            self.add(key, message);
            ([127, 0, 0, 1], 0).into()
        })
    }

    /// Checks that an interval is between one second and one day.
    fn seconds(&mut self, key: &str, seconds: u32) -> Duration {
        if !(1..=86_400).contains(&seconds) {
            self.add(key, format!("invalid interval `{seconds}`: expected 1 to 86400 seconds"));
        }
        Duration::from_secs(seconds.into())
    }

    /// Checks that every listener has its own address.
    fn distinct(&mut self, listeners: &[(&str, SocketAddr)]) {
        let mut taken: BTreeMap<SocketAddr, &str> = BTreeMap::new();
        for (key, address) in listeners {
            let other = taken.insert(*address, key).filter(|_| address.port() != 0);
            if let Some(other) = other {
                self.add(key, format!("{address} is already used by {other}; use another port, or 0 for a free one"));
            }
        }
    }
}

/// Returns the default admin address. It is on loopback, because the listener does not authenticate its clients.
fn admin_listen() -> String {
    "127.0.0.1:9090".into()
}

/// Returns a problem for each of the files that `key` names and that does not exist.
fn absent(key: &'static str, files: impl IntoIterator<Item = impl AsRef<Path>>) -> Vec<(&'static str, String)> {
    let absent = files.into_iter().filter(|file| !file.as_ref().is_file());
    absent.map(|file| (key, format!("file {} does not exist", file.as_ref().display()))).collect()
}

#[cfg(test)]
mod tests;
