//! Creates the directory of a new site for `isthmus serve DIR`: configuration, Site resource, certificates and the first
//! user's secret key.
//!
//! These are ordinary files that an operator could have written, and an existing site is never overwritten.
pub mod address;
pub mod documents;
pub mod drives;
pub mod external;
pub mod node;
pub mod peer_key;
pub mod ports;

use anyhow::Context;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use isthmus_support::certificate::{self, write};
use serde_json::json;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use storage_core::durable;

/// The name of the configuration file in a site's directory. It is written last, so its presence means that the
/// directory is complete.
pub const CONFIGURATION: &str = "site.yaml";
/// The temporary name of the configuration file while the other files are written.
const UNFINISHED: &str = ".site.yaml.unfinished";
/// The Secret with the site's own certificate.
pub const OWN_TLS: &str = "own-tls";
/// The file of a new site's master keys.
pub const KEYS_FILE: &str = "encryption-keys";
/// The default number of drives of a new site. With four drives, the data survives the loss of two. Each drive is a directory
/// that can be moved to its own disk later.
pub const DRIVES: usize = 4;

/// The kind of contents found in the directory given for a site.
#[derive(Debug, PartialEq, Eq)]
pub enum Found {
    /// The directory is empty, or holds the remains of an interrupted setup. A site can be created in it.
    Nothing,
    /// The directory holds a site.
    Site,
    /// The directory holds these unrelated files.
    Other(Vec<String>),
}

/// Classifies the contents of a directory. A missing directory counts as empty.
///
/// # Errors
/// The path is not a directory or cannot be read.
pub fn look(dir: &Path) -> io::Result<Found> {
    let entries = match std::fs::read_dir(dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Found::Nothing),
        entries => entries?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names: Vec<String> = names.collect::<io::Result<_>>()?;
    names.retain(|name| !storage_drive::disk::is_platform_file(name) && !name.starts_with(durable::TEMPORARY_PREFIX));
    names.sort();
    Ok(match () {
        () if names.iter().any(|name| name == CONFIGURATION) => Found::Site,
        () if names.is_empty() || names.iter().any(|name| name == UNFINISHED) => Found::Nothing,
        () => Found::Other(names),
    })
}

/// The parameters of a site to create.
#[derive(Clone, Debug)]
pub struct NewSite {
    /// The site's directory.
    pub dir: PathBuf,
    /// The site ID.
    pub name: String,
    /// The paths of the drives, absolute or relative to `dir`.
    pub drives: Vec<String>,
    pub s3_listen: SocketAddr,
    pub peer_listen: SocketAddr,
    pub admin_listen: SocketAddr,
    /// The host name or IP address at which other machines reach this one.
    pub host: String,
    /// The first user's access key.
    pub access_key: String,
    pub secret_key: String,
    /// The buckets to create. They are versioned so that they can be replicated.
    pub buckets: Vec<String>,
}

impl NewSite {
    /// The text of `site.yaml`, with a console at this address.
    pub fn configuration(&self, console: Option<SocketAddr>) -> String {
        let console = console.map(|listen| format!("  console: {{listen: \"{listen}\"}}\n")).unwrap_or_default();
        let buckets: String =
            self.buckets.iter().map(|b| format!("    - {{name: {}, versioning: true}}\n", json!(b))).collect();
        let buckets = if buckets.is_empty() { " []\n".into() } else { format!("\n{buckets}") };
        format!(
            "\
# The configuration of this site. After editing it, validate it with `isthmus check --config site.yaml`.
store:
  drives: {drives}   # each can be moved to its own disk; `isthmus storage pool add` adds more
  s3_listen: \"{s3}\"
{console}  users:
    - {{access_key: {user}, secret_key_file: secret-key, bypass_governance: true}}
  buckets:{buckets}rules_dir: rules   # Site, Peer and ReplicationRule resources; changes apply immediately
refs_dir: refs     # certificates and credentials that resources refer to
journal: journal.sqlite
peer_listen: \"{peer}\"    # where other sites connect, over mutual TLS
admin_listen: \"{admin}\"   # status page, probes and metrics
",
            drives = json!(self.drives).to_string().replace("\",\"", "\", \""),
            s3 = self.s3_listen,
            user = json!(self.access_key),
            peer = self.peer_listen,
            admin = self.admin_listen,
        )
    }

    /// Writes the site's directory, with a console at this address. After an interruption, calling it again starts from scratch.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(&self, console: Option<SocketAddr>, has_master_key: bool) -> anyhow::Result<()> {
        let at = |path: &str| self.dir.join(path);
        let keys = if has_master_key { format!("  encryption_keys_file: {KEYS_FILE}\n") } else { String::new() };
        let text = self.configuration(console).replacen("\n  users:\n", &format!("\n{keys}  users:\n"), 1);
        write(&at(UNFINISHED), &text, 0o644)?;
        if has_master_key {
            write(&at(KEYS_FILE), &new_master_key(), 0o600)?;
        }
        write(&at("secret-key"), &self.secret_key, 0o600)?;
        write(&at(".gitignore"), GITIGNORE, 0o644)?;

        let domain = documents::trust_domain(&self.name);
        let own_name = address::hostname();
        let hosts = certificate_names(&domain, &self.host, own_name.as_deref());
        let ca = peer_key::generate(&at("refs/secrets").join(OWN_TLS), &self.name, &hosts)?;
        certificate::write_holder(&ca, &at("s3-tls"), &self.name, &hosts, None)?;

        let endpoint = documents::endpoint(&self.host, self.peer_listen.port());
        write(&at("rules/site.yaml"), &documents::site(&self.name, &domain, &endpoint), 0o644)?;
        durable::rename(&at(UNFINISHED), &at(CONFIGURATION)).context("cannot create site.yaml")
    }
}

/// Returns the text of a keys file with one new master key.
pub fn new_master_key() -> String {
    format!("first:{}\n", BASE64_STANDARD.encode(storage_drive::entropy::secret::<32>()))
}

/// The files that must stay out of Git: data, replication progress and secrets.
const GITIGNORE: &str = "\
/drives/
/journal.sqlite*
/admin.sock
/drills/
/invitations/
/secret-key
/encryption-keys
tls.key
.isthmus-tmp-*
";

/// Returns the names in a site's certificates, sorted and without duplicates.
fn certificate_names<'a>(domain: &'a str, host: &'a str, others: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let names = [domain, "localhost", "127.0.0.1", "::1", host].into_iter().chain(others);
    Vec::from_iter(std::collections::BTreeSet::from_iter(names))
}

#[cfg(test)]
mod tests;
