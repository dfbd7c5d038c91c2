//! Keeps one connection task per active Peer resource: starts it, replaces it when the resource changes, and stops it
//! when the resource is removed. `send/line.rs` runs a single connection.
mod capabilities;

use super::send::any_node::AnyNode;
use super::send::far_end::{Far, FarEnd};
use super::send::line::{self, ConnectionState, Line};
use anyhow::Context as _;
use async_trait::async_trait;
use isthmus_journal::Journal;
use isthmus_peer::channel::{CallError, Peers};
use isthmus_peer::client::{Connection, Dial, Target};
use isthmus_peer::instances::Instance;
use isthmus_report::PeerReport;
use isthmus_report::capability::Capability;
use isthmus_report::cause::{Failure, PeerCause};
use isthmus_rule::refs::Refs;
use isthmus_rule::{PeerDoc, Resources, SiteDoc};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::identity::{Identity, IdentityFiles};
use storage_core::worker;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A handle to the task that maintains the connection to one peer.
#[derive(Clone)]
pub(crate) struct PeerHandle {
    pub doc: PeerDoc,
    state: Arc<ConnectionState>,
    /// The error that explains why the peer is not connected, if there is one.
    pub failure: watch::Receiver<Option<Failure<PeerCause>>>,
    /// When the last connection to the peer ended.
    ended: watch::Receiver<Option<Instant>>,
    /// The capabilities that the peer's store lacked during the last connection.
    last_lacks: watch::Receiver<Vec<Capability>>,
    stop: CancellationToken,
}

impl PeerHandle {
    /// Returns the connection to the peer, or `None` while it is disconnected.
    pub fn connection(&self) -> Option<Arc<Connection>> {
        match &*self.state.borrow() {
            Some(FarEnd::Site(connection)) => Some(connection.clone()),
            _ => None,
        }
    }

    /// Returns a watch channel for the connection.
    pub fn watch(&self) -> Far {
        self.state.subscribe()
    }

    /// Closes the connection and stops reconnecting.
    fn stop(&self) {
        self.stop.cancel();
    }

    pub(crate) fn store_lacks(&self) -> Vec<Capability> {
        self.connection().map_or_else(|| self.last_lacks.borrow().clone(), |connection| connection.store_lacks())
    }

    pub fn report(&self, now_millis: u64) -> PeerReport {
        let connection = self.connection();
        let store_lacks = self.store_lacks().into_iter().map(Capability::word);
        let failure = self.failure.borrow().clone();
        PeerReport {
            peer: self.doc.name.clone(),
            site: self.doc.site_id.clone(),
            endpoint: connection.as_ref().map_or(&*self.doc.endpoint, |c| c.endpoint()).to_owned(),
            is_up: connection.is_some(),
            rtt_ms: connection.as_ref().and_then(|c| c.rtt()).map(|rtt| rtt.as_secs_f64() * 1000.0),
            clock_offset_ms: connection.as_ref().and_then(|c| c.clock_offset_millis(now_millis)),
            certificate_until: connection.as_ref().map(|c| c.certificate_until()),
            last_seen: match &connection {
                Some(_) => Some(now_millis),
                None => self.ended.borrow().map(|at| now_millis.saturating_sub(at.elapsed().as_millis() as u64)),
            },
            cause: failure.as_ref().map(|failure| failure.cause).unwrap_or_default(),
            last_error: failure.map(String::from),
            dialect: None,
            lacks: store_lacks.map(String::from).collect(),
        }
    }
}

/// The connections of a site to its peers.
pub(crate) struct Connections {
    /// The name of the Site resource.
    site: String,
    site_id: String,
    /// How this replicator introduces itself on each connection.
    pub instance: Arc<Instance>,
    refs: Refs,
    /// The certificate and trusted CAs of the peer listener.
    listener: Arc<Identity>,
    journal: Arc<dyn Journal>,
    tasks: TaskTracker,
    /// The handles by Peer name. No other lock is taken while this one is held.
    peers: Mutex<BTreeMap<String, Arc<PeerHandle>>>,
    /// Notified after each change of the handles.
    applied: watch::Sender<()>,
}

impl Connections {
    /// Creates an empty set of connections for `site`.
    pub fn new(
        site: &SiteDoc,
        refs: Refs,
        listener: Arc<Identity>,
        journal: Arc<dyn Journal>,
        tasks: TaskTracker,
    ) -> Self {
        let (site, site_id) = (site.name.clone(), site.site_id.clone());
        let (peers, applied) = Default::default();
        let instance = Arc::new(Instance::new(storage_drive::entropy::id().as_u64_pair().1));
        Connections { site, site_id, instance, refs, listener, journal, tasks, peers, applied }
    }

    /// Starts, replaces and stops peer connections to match the Peer resources in `set`. Calls must not overlap.
    pub async fn apply(&self, set: &Resources, dial: &Arc<dyn Dial>) {
        for (name, peer) in &set.peers {
            let state = match self.get(name) {
                Some(current) if current.doc == *peer => continue,
                // Grants do not concern the outgoing connection, and replacing it would interrupt every link.
                Some(current) if current.doc.without_grants() == peer.without_grants() => {
                    let handle = PeerHandle { doc: peer.clone(), ..PeerHandle::clone(&current) };
                    self.peers.lock().insert(name.clone(), Arc::new(handle));
                    continue;
                }
                // Links keep watching the same channel, where the new connection will appear.
                Some(current) => current.state.clone(),
                None => Arc::new(watch::channel(None).0),
            };
            if let Some(old) = self.get(name) {
                old.stop();
            }
            let started = Arc::new(self.start(set, peer, state, dial.clone()));
            self.peers.lock().insert(name.clone(), started);
        }
        self.update_trusted_cas(set).await;
        self.peers.lock().retain(|name, peer| {
            let stays = set.peers.contains_key(name);
            if !stays {
                peer.stop();
            }
            stays
        });
        self.applied.send_replace(());
    }

    /// Closes every connection and stops reconnecting.
    pub fn stop(&self) {
        self.peers.lock().values().for_each(|peer| peer.stop());
    }

    /// Returns the handle of the Peer with this name, whether or not it is connected.
    pub fn get(&self, peer: &str) -> Option<Arc<PeerHandle>> {
        self.peers.lock().get(peer).cloned()
    }

    /// Returns the handles of all active Peers, ordered by name.
    pub fn all(&self) -> Vec<Arc<PeerHandle>> {
        self.peers.lock().values().cloned().collect()
    }

    fn start(&self, set: &Resources, peer: &PeerDoc, state: Arc<ConnectionState>, dial: Arc<dyn Dial>) -> PeerHandle {
        let (failure, error_watch) = watch::channel(None);
        let (ended, end_watch) = watch::channel(None);
        let (lacks, last_lacks) = watch::channel(Vec::new());
        let stop = CancellationToken::new();
        let learning = capabilities::follow(peer.site_id.clone(), state.subscribe(), self.journal.clone(), lacks);
        self.tasks.spawn(stop.clone().run_until_cancelled_owned(learning));
        let handle = PeerHandle {
            doc: peer.clone(),
            state: state.clone(),
            failure: error_watch,
            ended: end_watch,
            last_lacks,
            stop: stop.clone(),
        };
        let files = match self.identity_files_for(set, peer) {
            Ok(files) => files,
            Err(e) => {
                tracing::error!(peer = %peer.name, error = %e, "Invalid certificate reference for a peer; fix the Peer resource.");
                failure.send_replace(Some(Failure::new(PeerCause::Unreachable, e)));
                return handle;
            }
        };
        let target = Target {
            endpoint: peer.endpoint.clone(),
            server_name: peer.server_name.clone(),
            identities: peer.identities.clone(),
            site: self.site_id.clone(),
            peer_site: peer.site_id.clone(),
            instance: Some(self.instance.clone()),
        };
        let (tasks, dial) = (self.tasks.clone(), Arc::new(AnyNode::new(dial)));
        let following = dial.clone().follow(target.clone(), state.subscribe(), self.journal.clone());
        tasks.spawn(stop.clone().run_until_cancelled_owned(following));
        let connection =
            Line { peer: peer.name.clone(), target, dial, files, tasks, standing: state, trouble: failure, ended };
        self.tasks.spawn(worker::inherit(line::maintain(connection, peer.connections_max, stop)));
        handle
    }

    /// Makes the peer listener trust exactly the CAs of the Peers in `set`.
    async fn update_trusted_cas(&self, set: &Resources) {
        let bundles = set.peers.values().filter_map(|peer| self.refs.bundle(peer).ok()).collect();
        if let Err(e) = self.listener.trust(bundles).await {
            tracing::warn!(error = %e, "Cannot reload the CAs of peers; the peer listener keeps the previous ones and retries within a minute.");
        }
    }

    /// The certificate this site shows to one peer, and the CA that the peer's certificate must chain to.
    fn identity_files_for(&self, set: &Resources, peer: &PeerDoc) -> anyhow::Result<IdentityFiles> {
        let site = set.sites.get(&self.site).context("the Site resource no longer exists")?;
        Ok(self.refs.towards(site, peer)?)
    }
}

#[async_trait]
impl Peers for Connections {
    fn connection(&self, peer: &str) -> Result<Arc<Connection>, CallError> {
        let handle = self.get(peer).ok_or_else(|| CallError::Unreachable(format!("Peer {peer} is not active")))?;
        if handle.doc.suspend {
            return Err(CallError::Unavailable(format!("Peer {peer} is suspended")));
        }
        let why = || handle.failure.borrow().clone().map_or("it has not responded yet".into(), String::from);
        handle.connection().ok_or_else(|| CallError::Unreachable(why()))
    }

    fn store_lacks(&self, peer: &str) -> Vec<Capability> {
        self.get(peer).map(|handle| handle.store_lacks()).unwrap_or_default()
    }

    fn has_old_release(&self, peer: &str) -> bool {
        let cause = self.get(peer).and_then(|handle| handle.failure.borrow().as_ref().map(|failure| failure.cause));
        cause == Some(PeerCause::OldRelease)
    }

    async fn connected(&self, peer: &str) {
        let mut applied = self.applied.subscribe();
        loop {
            let far_end = self.get(peer).filter(|handle| !handle.doc.suspend).map(|handle| handle.watch());
            let is_up = async move {
                let mut far_end = far_end?;
                far_end.wait_for(Option::is_some).await.ok().map(drop)
            };
            tokio::select! {
                Some(()) = is_up => return,
                _ = applied.changed() => {}
            }
        }
    }
}
