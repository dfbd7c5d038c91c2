//! The configuration of a site, which runs a store and a replicator in one process. It combines the `store` section of
//! `config/store.rs` with the keys of `config/replicator.rs`.
use super::journal::{self, JournalFile};
use super::kubernetes;
use super::replicator::{self, peer_listen, proof_pause_seconds, refs_dir, rules_dir};
use super::store::{self, StoreFile};
use super::{Problems, admin_listen};
use schemars::JsonSchema;
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// Settings of a site. Every path is absolute, or relative to the working directory.
#[derive(Clone, Debug)]
pub struct Settings {
    pub store: storage_services::config::Settings,
    /// Whether to accept requests as MinIO does, or `None` to decide for each bucket.
    pub minio_compatibility: Option<bool>,
    pub replicator: replicator::Settings,
}

/// The configuration file as deserialized. The doc comments of its fields become the configuration reference.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct File {
    /// Name of the Site resource that this process serves. Required only if there are several. Default: the only Site.
    site_name: Option<String>,
    /// The object store: drives, S3 endpoint, users and buckets.
    store: StoreFile,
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

impl super::File for File {
    type Settings = Settings;

    fn resolve(self, base: &Path, problems: &mut Problems<'_>) -> Settings {
        let minio_compatibility = self.store.minio_compatibility;
        let store = self.store.resolve(base, problems);
        let file = replicator::File {
            site_name: self.site_name,
            rules_dir: self.rules_dir,
            kubernetes: self.kubernetes,
            refs_dir: self.refs_dir,
            journal: self.journal,
            journal_in_store: false,
            admin_socket: self.admin_socket,
            join_token_file: self.join_token_file,
            peer_listen: self.peer_listen,
            admin_listen: self.admin_listen,
            page_token_file: self.page_token_file,
            proof_pause_seconds: self.proof_pause_seconds,
            compact_metrics: self.compact_metrics,
            ports_file: self.ports_file,
        };
        let replicator = file.settings(base, problems);
        let mut listeners = vec![
            ("store.s3_listen", store.s3_listen),
            ("peer_listen", replicator.peer_listen),
            ("admin_listen", replicator.admin_listen),
        ];
        listeners.extend(store.console.as_ref().map(|console| ("store.console.listen", console.listen)));
        problems.distinct(&listeners);
        Settings { store, minio_compatibility, replicator }
    }

    fn missing(settings: &Settings) -> Vec<(&'static str, String)> {
        let mut missing = replicator::missing(&settings.replicator);
        missing.extend(store::missing_files(&settings.store));
        missing
    }
}
