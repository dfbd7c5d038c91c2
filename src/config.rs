//! Settings of a process, by role: drives, ports, paths, a store's buckets and users. Sites, peers and rules are not
//! settings but documents (`rule.rs`).
//!
//! Reads a configuration file into plain values and reports all mistakes at once, before a drive is opened or a port is
//! bound. Opens no store, journal or socket itself. Called by the roles (`role.rs`) and by `cli/check.rs`. Each role
//! has its keys in a file of its own.
pub mod address;
mod journal;
mod kubernetes;
mod no_effect;
mod replicator;
mod site;
mod store;

pub use crate::rule::watch_kube::cluster::Settings as Kubernetes;
pub use replicator::Settings as Replicator;
pub use site::Settings as Site;
pub use store::Settings as Store;

use crate::document::{self, Node, schema};
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The configuration file of one role, as it is written. Its doc lines are the reference of the keys.
trait File: DeserializeOwned + JsonSchema {
    type Settings;
    /// Turns the file into settings. Relative paths start at `base`; mistakes are added to `problems`.
    fn resolve(self, base: &Path, problems: &mut Problems<'_>) -> Self::Settings;
    /// Files and folders that the settings name and that do not exist, as (key, what to do).
    fn missing(settings: &Self::Settings) -> Vec<(&'static str, String)>;
}

/// Reads and checks the file of role `site`; relative paths in it start at its folder.
///
/// # Errors
/// All mistakes, one line each.
pub fn site(path: &Path) -> Result<Site, Vec<Problem>> {
    load::<site::File>(path)
}

/// The settings that a text would give as the file of role `site`. Does not look for the files that it names.
///
/// # Errors
/// As [`site()`].
pub fn site_text(path: &Path, text: &str) -> Result<Site, Vec<Problem>> {
    parse::<site::File>(path, text).map(|(_, settings)| settings)
}

/// Reads and checks the file of role `store`.
///
/// # Errors
/// As [`site()`].
pub fn store(path: &Path) -> Result<Store, Vec<Problem>> {
    load::<store::File>(path)
}

/// The settings that a text would give as the file of role `store`. Does not look for the files that it names.
///
/// # Errors
/// As [`site()`].
pub fn store_text(path: &Path, text: &str) -> Result<Store, Vec<Problem>> {
    parse::<store::File>(path, text).map(|(_, settings)| settings)
}

/// Reads and checks the file of role `replicator`; without a file every key has its default. With `kubeconfig`,
/// documents come from the API server it names, whatever the file says.
///
/// # Errors
/// As [`site()`].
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

/// Reads the section `store` of a running process's configuration file again and again, for changes of users. A text that
/// has not changed is not judged again.
///
/// # Errors
/// All mistakes in the file, in one text.
pub fn store_again(path: &Path, role: Role) -> impl Fn() -> Result<storage_engine::config::Settings, String> + use<> {
    let (path, judged) = (path.to_owned(), Mutex::new(None));
    move || {
        let text = read(&path).map_err(|problems| listed(&problems))?;
        let mut judged = judged.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, settings)) = judged.as_ref().filter(|(known, _)| *known == text) {
            return Clone::clone(settings);
        }
        let settings = match role {
            Role::Site => parse::<site::File>(&path, &text).map(|(_, site)| site.store),
            Role::Store | Role::Replicator => parse::<store::File>(&path, &text).map(|(_, store)| store.store),
        };
        let settings = settings.map_err(|problems| listed(&problems));
        *judged = Some((text, settings.clone()));
        settings
    }
}

fn listed(problems: &[Problem]) -> String {
    problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

/// A role with a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Site,
    Store,
    Replicator,
}

impl Role {
    /// Guesses the role from the keys of a file: only that of a store has `origin` and `api`, and only that of a
    /// replicator has no `store`.
    fn guess(text: &str) -> Role {
        let nodes = document::parse(text).unwrap_or_default();
        let has = |key: &str| nodes.first().is_some_and(|root| root.get(key).is_some());
        match (has("origin") || has("api"), has("store")) {
            (true, _) => Role::Store,
            (false, true) => Role::Site,
            (false, false) => Role::Replicator,
        }
    }

    /// The JSON schema of the role's configuration file.
    pub fn schema(self) -> serde_json::Value {
        match self {
            Role::Site => file_schema::<site::File>(),
            Role::Store => file_schema::<store::File>(),
            Role::Replicator => file_schema::<replicator::File>(),
        }
    }

    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Role::Site => "site",
            Role::Store => "store",
            Role::Replicator => "replicator",
        }
    }
}

/// The settings in a file, as far as it is valid, and all its mistakes.
#[derive(Debug)]
pub struct Inspection {
    pub role: Role,
    /// Settings of the store; `None`: this role has none, or the file is invalid.
    pub store: Option<storage_engine::config::Settings>,
    /// Certificate files of the private API.
    pub api: Option<storage_engine::identity::IdentityFiles>,
    /// Settings of the replicator.
    pub replicator: Option<Replicator>,
    pub problems: Vec<Problem>,
    /// Keys that are accepted but have no effect.
    pub warnings: Vec<Problem>,
}

/// Checks a configuration file without starting anything. `role`: the role it is for; `None`: guess it from the keys.
/// `with_files`: also check that the files it names exist.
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
    /// The settings in `text`; adds its problems and warnings.
    fn parse<F: File>(&mut self, path: &Path, text: &str, with_files: bool) -> Option<F::Settings> {
        match parse::<F>(path, text) {
            Ok((root, settings)) => {
                let missing = if with_files { missing::<F>(path, Some(&root), &settings) } else { Vec::new() };
                self.problems.extend(missing);
                let json = root.to_json();
                let mut warnings = no_effect::find(&json);
                let url_file = json["journal"]["postgres"]["url_file"].as_str().filter(|_| with_files);
                let base = path.parent().unwrap_or(Path::new(""));
                if url_file.is_some_and(|file| crate::journal::postgres::names_unix_socket(&base.join(file))) {
                    warnings.extend(no_effect::with_postgres_socket(&json));
                }
                self.warnings.extend(warnings.into_iter().map(|(key, message)| Problem {
                    file: path.display().to_string(),
                    line: Some(root.line_of(&key)),
                    key,
                    message,
                }));
                Some(settings)
            }
            Err(problems) => {
                self.problems.extend(problems);
                None
            }
        }
    }
}

/// A mistake in a configuration file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    pub file: String,
    /// From 1; `None`: the whole file is meant.
    pub line: Option<u64>,
    /// Such as `store.drives[1]`; empty: the whole file is meant.
    pub key: String,
    /// What is wrong and what to write instead.
    pub message: String,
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
    let text = std::fs::read(path).map_err(|e| format!("cannot be read ({e}); give the path of a YAML file"));
    text.and_then(document::text::decode)
        .map_err(|message| vec![Problem { file: path.display().to_string(), line: None, key: String::new(), message }])
}

/// Returns the settings if all files and folders they name exist.
fn checked<F: File>(path: &Path, root: Option<&Node>, settings: F::Settings) -> Result<F::Settings, Vec<Problem>> {
    let missing = missing::<F>(path, root, &settings);
    if missing.is_empty() { Ok(settings) } else { Err(missing) }
}

/// A problem for each file or folder that the settings name and that does not exist.
fn missing<F: File>(path: &Path, root: Option<&Node>, settings: &F::Settings) -> Vec<Problem> {
    let problem = |(key, message): (&str, String)| Problem {
        file: path.display().to_string(),
        line: root.map(|root| root.line_of(key)),
        key: key.into(),
        message,
    };
    F::missing(settings).into_iter().map(problem).collect()
}

/// Parses a text into its document and settings. Does not check that the files they name exist.
fn parse<F: File>(path: &Path, text: &str) -> Result<(Node, F::Settings), Vec<Problem>> {
    let problem = |line: u64, key: &str, message: String| Problem {
        file: path.display().to_string(),
        line: Some(line),
        key: key.into(),
        message,
    };
    let nodes = document::parse(text).map_err(|e| vec![problem(e.line, "", e.message)])?;
    let many = |nodes: Vec<Node>| vec![problem(1, "", format!("holds {} documents, must hold one", nodes.len()))];
    let [root] = <[Node; 1]>::try_from(nodes).map_err(many)?;
    let findings = schema::check(&file_schema::<F>(), &root, "");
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

/// Collects the mistakes in one file.
struct Problems<'a> {
    root: &'a Node,
    /// Line, key and message of each.
    list: Vec<(u64, String, String)>,
}

impl Problems<'_> {
    fn add(&mut self, key: &str, message: String) {
        self.list.push((self.root.line_of(key), key.into(), message));
    }

    /// Parses an address. A wrong one adds a problem and returns a placeholder, which nobody uses.
    fn address(&mut self, key: &str, text: &str) -> SocketAddr {
        let typed = || address::listen(text, 0).ok().filter(|address| address.port() != 0);
        text.parse().ok().or_else(typed).unwrap_or_else(|| {
            self.add(
                key,
                format!("`{text}` is no address; write host:port with an IP address, such as 127.0.0.1:9000"),
            );
            ([127, 0, 0, 1], 0).into()
        })
    }

    /// Checks that a pause is between a second and a day.
    fn seconds(&mut self, key: &str, seconds: u32) -> Duration {
        if !(1..=86_400).contains(&seconds) {
            self.add(key, format!("`{seconds}` is no pause; write seconds from 1 to 86400"));
        }
        Duration::from_secs(seconds.into())
    }

    /// Checks that every listener has its own address.
    fn distinct(&mut self, listeners: &[(&str, SocketAddr)]) {
        let mut taken: BTreeMap<SocketAddr, &str> = BTreeMap::new();
        for (key, address) in listeners {
            let other = taken.insert(*address, key).filter(|_| address.port() != 0);
            if let Some(other) = other {
                self.add(key, format!("{address} is taken by {other}; give every listener its own port, or 0"));
            }
        }
    }
}

/// Loopback, because this listener lets in everybody who can reach it. Any other address must be configured.
fn admin_listen() -> String {
    "127.0.0.1:9090".into()
}

#[cfg(test)]
mod tests;
