//! Keeps one connection task per active Peer resource: starts it, replaces it when the resource changes, and stops it
//! when the resource is removed. `send/line.rs` runs a single connection.
use super::Replicator;
use super::send::far_end::{Far, FarEnd};
use super::send::line::{self, ConnectionState, Line};
use crate::peer::client::{Connection, Target};
use crate::report::PeerReport;
use crate::rule::{PeerDoc, RuleSet};
use std::sync::Arc;
use storage_engine::identity::IdentityFiles;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A handle to the task that maintains the connection to one peer.
pub(super) struct PeerLine {
    pub doc: PeerDoc,
    standing: Arc<ConnectionState>,
    /// The error that explains why the peer is not connected, if there is one.
    pub trouble: watch::Receiver<Option<String>>,
    /// When its last connection ended.
    ended: watch::Receiver<Option<Instant>>,
    stop: CancellationToken,
}

impl PeerLine {
    /// Returns the connection to the peer, or `None` while it is disconnected.
    pub fn connection(&self) -> Option<Arc<Connection>> {
        match &*self.standing.borrow() {
            Some(FarEnd::Site(connection)) => Some(connection.clone()),
            _ => None,
        }
    }

    /// Returns a watch channel for the connection.
    pub fn watch(&self) -> Far {
        self.standing.subscribe()
    }

    /// Closes the connection and stops reconnecting.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    pub fn report(&self, now_millis: u64) -> PeerReport {
        let connection = self.connection();
        PeerReport {
            peer: self.doc.name.clone(),
            site: self.doc.site_id.clone(),
            endpoint: self.doc.endpoint.clone(),
            is_up: connection.is_some(),
            rtt_ms: connection.as_ref().and_then(|c| c.rtt()).map(|rtt| rtt.as_secs_f64() * 1000.0),
            clock_offset_ms: connection.as_ref().and_then(|c| c.clock_offset_millis(now_millis)),
            certificate_until: connection.as_ref().map(|c| c.certificate_until()),
            last_seen: match &connection {
                Some(_) => Some(now_millis),
                None => self.ended.borrow().map(|at| now_millis.saturating_sub(at.elapsed().as_millis() as u64)),
            },
            last_error: self.trouble.borrow().clone(),
            dialect: None,
            lacks: connection.iter().flat_map(|c| c.lacks()).map(String::from).collect(),
        }
    }
}

impl Replicator {
    /// Starts, replaces and stops peer connections to match the Peer resources in `set`.
    pub(super) async fn keep_lines(&self, set: &RuleSet) {
        for (name, peer) in &set.peers {
            let current = self.state().lines.get(name).map(|l| (l.doc.clone(), l.standing.clone()));
            let standing = match current {
                Some((doc, _)) if doc == *peer => continue,
                // Links keep watching the same channel, where the new connection will appear.
                Some((_, standing)) => standing,
                None => Arc::new(watch::channel(None).0),
            };
            let line = self.start_line(set, peer, standing);
            if let Some(old) = self.state().lines.insert(name.clone(), line) {
                old.stop();
            }
        }
        self.trust(set).await;
        let mut state = self.state();
        state.lines.retain(|name, line| {
            let stays = set.peers.contains_key(name);
            if !stays {
                line.stop();
            }
            stays
        });
    }

    fn start_line(&self, set: &RuleSet, peer: &PeerDoc, standing: Arc<ConnectionState>) -> PeerLine {
        let (trouble, trouble_watch) = watch::channel(None);
        let (ended, end_watch) = watch::channel(None);
        let stop = CancellationToken::new();
        let peer_line = PeerLine {
            doc: peer.clone(),
            standing: standing.clone(),
            trouble: trouble_watch,
            ended: end_watch,
            stop: stop.clone(),
        };
        let files = match self.files_towards(set, peer) {
            Ok(files) => files,
            Err(e) => {
                tracing::error!(peer = %peer.name, error = %e, "Invalid certificate reference for a peer; fix the Peer resource.");
                trouble.send_replace(Some(e));
                return peer_line;
            }
        };
        let target = Target {
            endpoint: peer.endpoint.clone(),
            server_name: peer.server_name.clone(),
            identities: peer.identities.clone(),
            site: self.site_id.clone(),
            peer_site: peer.site_id.clone(),
        };
        let (tasks, dial) = (self.tasks.clone(), self.dial.clone());
        let line = Line { peer: peer.name.clone(), target, dial, files, tasks, standing, trouble, ended };
        self.tasks.spawn(line::keep(line, stop));
        peer_line
    }

    /// Has the listener trust exactly the CAs of the present peers.
    async fn trust(&self, set: &RuleSet) {
        let bundles = set.peers.values().filter_map(|peer| self.refs.bundle(peer).ok()).collect();
        if let Err(e) = self.listener.trust(bundles).await {
            tracing::warn!(error = %e, "Cannot reload the CAs of peers; the peer listener keeps the previous ones and retries within a minute.");
        }
    }

    /// The certificate this site shows to one peer, and the CA that the peer's certificate must chain to.
    fn files_towards(&self, set: &RuleSet, peer: &PeerDoc) -> Result<IdentityFiles, String> {
        let site = set.sites.get(&self.site).ok_or("the Site resource no longer exists")?;
        self.refs.towards(site, peer).map_err(|e| e.to_string())
    }
}
