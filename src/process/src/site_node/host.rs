//! [`Host`]: one node as a place where the site's replicator can run.
use super::message::Port;
use crate::Failed;
use crate::listener::{Client, Listener, Listeners};
use crate::node_hooks::NodeHooks;
use crate::remote_store::RemoteStore;
use crate::replication::Replication;
use isthmus_admin::site_files::active::ActiveFiles;
use isthmus_admin::site_files::{Files, copies};
use isthmus_config as config;
use isthmus_journal as journal;
use isthmus_rule::watch_directory;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage_cluster::ClusterHandle;
use storage_core::identity::IdentityFiles;
use tempfile::NamedTempFile;
use tokio::sync::{Mutex, mpsc, watch};
use tokio_util::sync::CancellationToken;

/// The subject of the problem that keeps the primary from running the replicator.
pub const REPLICATOR_PROBLEM: &str = "replicator";

/// What this node knows about the site's files and journal in the store.
#[derive(Clone, Default)]
pub enum Stored {
    /// This node is not the primary, or has not read the files and the journal yet.
    #[default]
    Unknown,
    /// The store has no files and no journal, and accepts the first that a node sends.
    Absent(mpsc::Sender<(Files, NamedTempFile)>),
    Active(Arc<ActiveFiles>),
}

/// The queues that pass connections to a replicator in this process.
#[derive(Clone)]
pub struct Queues {
    /// One queue for each listener, in the order of [`Port`].
    senders: [mpsc::Sender<Client>; 3],
    closed: CancellationToken,
}

impl Queues {
    pub async fn pass(&self, port: Port, client: Client) {
        _ = self.senders[port as usize].send(client.until(&self.closed)).await;
    }
}

pub struct Host {
    pub handle: ClusterHandle,
    /// The address of the node's private API, and its certificate.
    api: (String, IdentityFiles),
    /// The replicator's configuration file. A node that an earlier release has set up may have none.
    pub file: PathBuf,
    /// The configuration in the replicator's file, or the defaults. Its paths always apply.
    pub local: config::Replicator,
    /// The complete settings. Without a file, they come with the site's files.
    pub settings: watch::Sender<Option<config::Replicator>>,
    pub stored: watch::Sender<Stored>,
    pub queues: watch::Sender<Option<Queues>>,
    /// Held while the journal's file is in use.
    pub journal_file: Mutex<()>,
}

impl Host {
    pub fn new(handle: ClusterHandle, api: (String, IdentityFiles), file: &Path, local: config::Replicator) -> Host {
        let (settings, stored, queues, journal_file) = Default::default();
        Host { handle, api, file: file.to_owned(), local, settings, stored, queues, journal_file }
    }

    /// Returns the working copy of the journal, or `None` if this node runs a replicator that is independent of the primary.
    pub fn journal_path(&self) -> Option<PathBuf> {
        match &self.local.journal {
            journal::Settings::Sqlite(path) if self.local.kubernetes.is_none() => Some(path.clone()),
            _ => None,
        }
    }

    /// Returns the directory that has the admin socket.
    pub fn state_dir(&self) -> PathBuf {
        self.local.admin_socket.parent().map(PathBuf::from).unwrap_or_default()
    }

    /// Whether this node knows that the site keeps its files in the store.
    pub fn shares_files(&self) -> bool {
        copies::record_in(&self.state_dir()).exists()
    }

    /// Whether this node's own files define a site.
    pub async fn has_site(&self) -> bool {
        let dir = self.local.rules_dir.clone();
        let read = tokio::task::spawn_blocking(move || watch_directory::read(&dir, None).snapshot).await;
        // The journal may have the last valid version of a Site that is invalid now.
        read.is_ok_and(|found| !found.sites.is_empty() || (!found.accepted.is_empty() && !found.is_complete()))
    }

    pub async fn known_settings(&self) -> config::Replicator {
        let known = self.settings.subscribe().wait_for(Option::is_some).await.ok().and_then(|known| known.clone());
        known.expect("this value has the sender")
    }

    /// Sets or clears what `isthmus storage nodes` shows about one subject.
    pub fn report(&self, subject: &str, problem: Option<String>) {
        self.handle.update_replicator(|state| {
            state.problems.remove(subject);
            state.problems.extend(problem.map(|problem| (subject.to_owned(), problem)));
        });
    }

    /// Runs a replicator until `stop` is cancelled. One that has the site's `files` loses its store and its connections at that
    /// moment, because its successor is about to start. Any other drains its links first.
    pub async fn replicate(
        &self,
        replication: Replication,
        files: Option<Arc<ActiveFiles>>,
        stop: CancellationToken,
    ) -> Result<(), Failed> {
        let store = RemoteStore::of_node(&replication, self.api.0.clone(), self.api.1.clone()).await?;
        let [(to_peers, peers), (to_admin, admin), (to_socket, socket)] = std::array::from_fn(|_| Listener::queue());
        let (closed, is_cut) = (store.closed.clone(), files.is_some());
        let hooks = NodeHooks { handle: Some(self.handle.clone()), files };
        let (replication, ending) = (replication.listening(Listeners { peers, admin, socket }, hooks), stop.clone());
        let running = tokio::spawn(async move { store.replicate(replication, ending).await });
        self.queues.send_replace(Some(Queues { senders: [to_peers, to_admin, to_socket], closed: closed.clone() }));
        self.handle.update_replicator(|state| state.is_running = true);
        let ended = if is_cut { stop.run_until_cancelled(running).await } else { Some(running.await) };
        self.handle.update_replicator(|state| state.is_running = false);
        self.queues.send_replace(None);
        closed.cancel();
        // A panic ends the process, as it does on one machine.
        if let Some(Err(error)) = ended
            && let Ok(panic) = error.try_into_panic()
        {
            std::panic::resume_unwind(panic);
        }
        Ok(())
    }
}
