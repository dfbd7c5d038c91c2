//! The released settings, and the functions that return them. Programs can construct these structs, so they cannot gain
//! fields. New keys go into the crate's own types, which are converted here.
mod methods;

use crate::{Kubernetes, Problem, Role};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use storage_services::config as engine;

/// Settings of a replicator. Every path is absolute, or relative to the working directory.
#[derive(Clone, Debug)]
pub struct Replicator {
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
    /// The file that the listeners' actual addresses are written to, as JSON.
    pub ports_file: Option<PathBuf>,
}

impl From<crate::Replicator> for Replicator {
    fn from(own: crate::Replicator) -> Self {
        Replicator {
            site_name: own.site_name,
            rules_dir: own.rules_dir,
            kubernetes: own.kubernetes,
            refs_dir: own.refs_dir,
            journal: own.journal,
            admin_socket: own.admin_socket,
            join_token_file: own.join_token_file,
            peer_listen: own.peer_listen,
            admin_listen: own.admin_listen,
            page_token_file: own.page_token_file,
            proof_pause: own.proof_pause,
            ports_file: own.ports_file,
        }
    }
}

/// Settings of a site. Every path is absolute, or relative to the working directory.
#[derive(Clone, Debug)]
pub struct Site {
    pub store: engine::Settings,
    pub replicator: Replicator,
}

impl From<crate::Site> for Site {
    fn from(own: crate::Site) -> Self {
        Site { store: own.store, replicator: own.replicator.into() }
    }
}

/// Settings of a store. Every path is absolute, or relative to the working directory.
#[derive(Clone, Debug)]
pub struct Store {
    /// The site ID that is recorded in every version written here.
    pub origin: String,
    /// The settings of the storage engine.
    pub store: engine::Settings,
    /// The settings of the private API, which the replicator uses.
    pub api: storage_api::serve::ApiSettings,
    /// The store's nodes, or `None` if it runs on one machine.
    pub cluster: Option<storage_cluster::ClusterSettings>,
    /// The listen address of the health probes and metrics.
    pub admin_listen: SocketAddr,
    /// The file that the listeners' actual addresses are written to, as JSON.
    pub ports_file: Option<PathBuf>,
}

impl From<crate::Store> for Store {
    fn from(own: crate::Store) -> Self {
        let crate::Store { origin, store, api, cluster, admin_listen, ports_file, .. } = own;
        Store { origin, store, api, cluster, admin_listen, ports_file }
    }
}

/// The result of validating a configuration file: its settings, if it is valid, and its errors and warnings.
#[derive(Debug)]
pub struct Inspection {
    pub role: Role,
    /// The store's settings, or `None` if this role has no store or the file is invalid.
    pub store: Option<engine::Settings>,
    /// Certificate files of the private API.
    pub api: Option<storage_core::identity::IdentityFiles>,
    /// Settings of the replicator.
    pub replicator: Option<Replicator>,
    pub problems: Vec<Problem>,
    /// Keys that are accepted but have no effect.
    pub warnings: Vec<Problem>,
}

impl From<crate::Inspection> for Inspection {
    fn from(own: crate::Inspection) -> Self {
        let crate::Inspection { role, store, api, replicator, problems, warnings } = own;
        Inspection { role, store, api, replicator: replicator.map(Into::into), problems, warnings }
    }
}

/// Reads and validates the configuration file of a site. Relative paths start at the file's directory.
///
/// # Errors
/// Returns every problem found in the file.
pub fn site(path: &Path) -> Result<Site, Vec<Problem>> {
    crate::site(path).map(Into::into)
}

/// Parses `text` as a site's configuration, without checking that the files it names exist.
///
/// # Errors
/// Returns every problem found in the text.
pub fn site_text(path: &Path, text: &str) -> Result<Site, Vec<Problem>> {
    crate::site_text(path, text).map(Into::into)
}

/// Reads and validates the configuration file of a standalone store.
///
/// # Errors
/// Returns every problem found in the file.
pub fn store(path: &Path) -> Result<Store, Vec<Problem>> {
    crate::store(path).map(Into::into)
}

/// Parses `text` as a store's configuration, without checking that the files it names exist.
///
/// # Errors
/// Returns every problem found in the text.
pub fn store_text(path: &Path, text: &str) -> Result<Store, Vec<Problem>> {
    crate::store_text(path, text).map(Into::into)
}

/// Reads and validates the configuration file of a standalone replicator. Without a file, every key has its default.
/// With `kubeconfig`, resources come from that API server, whatever the file says.
///
/// # Errors
/// Returns every problem found in the file.
pub fn replicator(path: Option<&Path>, kubeconfig: Option<PathBuf>) -> Result<Replicator, Vec<Problem>> {
    crate::replicator(path, kubeconfig).map(Into::into)
}

/// Validates a configuration file without starting anything. If `role` is `None`, it is guessed from the keys.
/// `with_files` also checks that the files it names exist.
///
/// # Errors
/// The file cannot be read.
pub fn inspect(path: &Path, role: Option<Role>, with_files: bool) -> Result<Inspection, Problem> {
    crate::inspect(path, role, with_files).map(Into::into)
}
