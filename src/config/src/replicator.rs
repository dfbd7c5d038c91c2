//! The configuration of a standalone replicator. The address and identity of its store come from the Site resource.
use super::journal::{self, JournalFile};
use super::{Kubernetes, Problems, absent, admin_listen, kubernetes};
use schemars::JsonSchema;
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use storage_core::text_file;

/// Settings of a replicator. Every path is absolute, or relative to the working directory.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The name of the Site resource that this process serves, or `None` to use the only one.
    pub site_name: Option<String>,
    /// The directory of resource manifests. It is not read if `kubernetes` is set.
    pub rules_dir: PathBuf,
    /// The API server that supplies resources instead of `rules_dir`.
    pub kubernetes: Option<Kubernetes>,
    /// The directory that holds `secrets/<name>/<key>` and `configmaps/<name>/<key>`.
    pub refs_dir: PathBuf,
    /// The SQLite file or PostgreSQL database of the journal.
    pub journal: isthmus_journal::Settings,
    /// Whether the SQLite file is only a working copy of a journal that the store keeps.
    pub journal_in_store: bool,
    /// The Unix socket that administrative commands connect to.
    pub admin_socket: PathBuf,
    /// The file that holds a join token from `isthmus peer invite`. This site uses the token to join the site that issued it.
    pub join_token_file: Option<PathBuf>,
    /// The address on which the replicator listens for peers.
    pub peer_listen: SocketAddr,
    /// The listen address of the health probes, metrics and status page.
    pub admin_listen: SocketAddr,
    /// The file with the status page's access token. Without one, the page needs no login and hides object keys.
    pub page_token_file: Option<PathBuf>,
    /// The minimum pause between two background comparisons of a link's bucket with the peer.
    pub proof_pause: Duration,
    pub compact_metrics: bool,
    /// The file that the listeners' actual addresses are written to, as JSON.
    pub ports_file: Option<PathBuf>,
}

/// The configuration file as deserialized. The doc comments of its fields become the configuration reference.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct File {
    /// Name of the Site resource that this process serves. Required only if there are several. Default: the only Site.
    site_name: Option<String>,
    /// Directory of Site, Peer, ReplicationRule and StoreUser manifests. Changes apply without a restart. No effect if
    /// `kubernetes` is set. Default: `rules`.
    #[serde(default = "rules_dir")]
    rules_dir: PathBuf,
    /// Reads resources from a Kubernetes API server instead of `rules_dir`. `{}` uses the pod's service account and
    /// namespace. Default: none.
    kubernetes: Option<kubernetes::File>,
    /// Directory of the Secrets and ConfigMaps that resources refer to, as files `secrets/NAME/KEY` and
    /// `configmaps/NAME/KEY`. Default: `refs`.
    #[serde(default = "refs_dir")]
    refs_dir: PathBuf,
    /// Where replication progress is stored: the path of a SQLite file, which is created if missing and locked by one
    /// process, or a map with `postgres` for a database that the site's replicators share. Default: `journal.sqlite`.
    #[serde(default)]
    #[schemars(schema_with = "journal::schema")]
    journal: JournalFile,
    /// Keeps the journal in the bundled store, and uses the SQLite file as a working copy. Of several replicators with this
    /// setting, one is active, and another takes over if it fails. Only for `isthmus serve --only replicator`, because the nodes of
    /// `isthmus serve` always do that. Default: false.
    #[serde(default)]
    journal_in_store: bool,
    /// Path of the Unix socket that administrative commands connect to. Default: `admin.sock` next to the SQLite
    /// journal, or else next to this file.
    admin_socket: Option<PathBuf>,
    /// File with a join token from `isthmus peer invite`. As soon as the file exists, this site joins the site that issued
    /// the token. Default: none.
    join_token_file: Option<PathBuf>,
    /// IP address and port on which peers connect, over mutual TLS. Port 0 picks a free port. Default: `0.0.0.0:8443`.
    #[serde(default = "peer_listen")]
    peer_listen: String,
    /// IP address and port of the health probes, metrics and status page. Port 0 picks a free port. Default:
    /// `127.0.0.1:9090`.
    #[serde(default = "admin_listen")]
    admin_listen: String,
    /// File with a token of at least 16 characters, which the status page then requires as a password or bearer token.
    /// Without it, the page needs no login and hides object keys and error details. Default: none.
    page_token_file: Option<PathBuf>,
    /// Combines the metrics of idle links and small buckets, so that the number of series does not grow with them. Use it
    /// above a few hundred links. Default: false.
    #[serde(default)]
    compact_metrics: bool,
    /// Minimum pause between two passes of a link's background verification, in seconds (1 to 86400). Default: 5.
    #[serde(default = "proof_pause_seconds")]
    proof_pause_seconds: u32,
    /// File to which the actual address of each listener is written as JSON, once all are listening. Useful with port
    /// 0. Default: none.
    ports_file: Option<PathBuf>,
}

impl File {
    /// Converts the file into settings. The caller checks that listen addresses are distinct, because a site has one
    /// more listener.
    pub(super) fn settings(self, base: &Path, problems: &mut Problems<'_>) -> Settings {
        if self.journal_in_store && !matches!(self.journal, JournalFile::Sqlite(_)) {
            problems.add("journal_in_store", "the journal is in PostgreSQL; remove one of the two settings".into());
        }
        let journal = self.journal.resolve(base);
        Settings {
            site_name: self.site_name,
            rules_dir: base.join(self.rules_dir),
            kubernetes: self.kubernetes.map(|k| k.settings(base)),
            refs_dir: base.join(self.refs_dir),
            admin_socket: journal::admin_socket(self.admin_socket, &journal, base),
            journal,
            journal_in_store: self.journal_in_store,
            compact_metrics: self.compact_metrics,
            join_token_file: self.join_token_file.map(|file| base.join(file)),
            peer_listen: problems.address("peer_listen", &self.peer_listen),
            admin_listen: problems.address("admin_listen", &self.admin_listen),
            page_token_file: self.page_token_file.map(|file| base.join(file)),
            proof_pause: problems.seconds("proof_pause_seconds", self.proof_pause_seconds),
            ports_file: self.ports_file.map(|file| base.join(file)),
        }
    }
}

impl super::File for File {
    type Settings = Settings;

    fn resolve(self, base: &Path, problems: &mut Problems<'_>) -> Settings {
        let settings = self.settings(base, problems);
        problems.distinct(&[("peer_listen", settings.peer_listen), ("admin_listen", settings.admin_listen)]);
        settings
    }

    fn missing(settings: &Settings) -> Vec<(&'static str, String)> {
        missing(settings)
    }
}

/// Returns the files and directories that a replicator needs but that do not exist.
pub fn missing(settings: &Settings) -> Vec<(&'static str, String)> {
    let mut missing = journal::missing(&settings.journal);
    if settings.kubernetes.is_none() && !settings.rules_dir.is_dir() {
        let message =
            format!("{} is not a directory; create it and add this site's Site resource", settings.rules_dir.display());
        missing.push(("rules_dir", message));
    }
    missing.extend(absent("kubernetes.kubeconfig", settings.kubernetes.iter().flat_map(|k| &k.kubeconfig)));
    missing.extend(
        settings.page_token_file.as_deref().and_then(token_file_error).map(|message| ("page_token_file", message)),
    );
    missing
}

/// The minimum length of the status page's token. A shorter one could be guessed by brute force.
const TOKEN_CHARS_MIN: usize = 16;

/// Returns an error message if the file does not contain a usable token.
fn token_file_error(file: &Path) -> Option<String> {
    let message = match text_file::read(file) {
        Ok(token) if token.trim().chars().count() >= TOKEN_CHARS_MIN => return None,
        Ok(_) => format!("contains fewer than {TOKEN_CHARS_MIN} characters"),
        Err(e) => format!("cannot be read ({e})"),
    };
    Some(format!("{} {message}; write a random token to it, for example from `openssl rand -hex 24`", file.display()))
}

fn rules_dir() -> PathBuf {
    "rules".into()
}
fn refs_dir() -> PathBuf {
    "refs".into()
}
fn proof_pause_seconds() -> u32 {
    5
}
fn peer_listen() -> String {
    "0.0.0.0:8443".into()
}
