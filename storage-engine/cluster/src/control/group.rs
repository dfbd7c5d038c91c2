//! Runs this node's part of the Raft group: joins or founds it, restarts it after a failure, and leaves it for a later one.
use super::directories::{Directories, Saved};
use super::transport::RaftClient;
use crate::lock;
use crate::shared::Shared;
use crate::state::founding;
use crate::state::{ClusterMap, Group, GroupId, Stage};
use async_trait::async_trait;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use storage_consensus::{Consensus, Options, StateStore};
use storage_engine::entropy;
use tokio::time::{sleep, timeout};

const TICK: Duration = Duration::from_millis(100);
/// The pause before Raft is started again after a failure.
const RESTART_PAUSE: Duration = Duration::from_secs(2);
/// A node whose request threads have not run for this many ticks gives up being the primary.
const STUCK_TICKS: u32 = 200;
/// A node that lacks a master key is a candidate only after this many ticks without a primary.
const LAST_RESORT_TICKS: u32 = 100;

/// Takes part in the store's Raft group until the future is dropped.
pub async fn run(shared: &Arc<Shared>, directories: &Arc<Directories>) {
    let mut saved = first_state(shared, directories).await;
    loop {
        let file = Arc::new(StateFile { directories: directories.clone(), saved: Mutex::new(saved) });
        let ended = take_part(shared, &file).await;
        shared.update(|state| (state.is_voter, state.is_candidate) = (false, false));
        if let Some((_, consensus)) = shared.consensus.send_replace(None) {
            consensus.shutdown().await;
        }
        saved = match ended {
            Ok(next) => next,
            Err(error) => {
                shared.update(|state| state.raft_problem = Some(format!("it cannot take part in elections: {error}")));
                sleep(RESTART_PAUSE).await;
                let saved = lock(&file.saved).clone();
                later_group(shared, saved.group.id).unwrap_or(saved)
            }
        };
    }
}

fn blank(shared: &Shared, group: Group, is_founder: bool) -> Saved {
    Saved { node: shared.node, serial: 0, group, is_founder, raft: None }
}

fn later_group(shared: &Shared, own: GroupId) -> Option<Saved> {
    shared.nodes().latest_group().filter(|group| group.id > own).map(|group| blank(shared, group, false))
}

/// Waits until the node knows its store and a Raft group of it.
async fn first_state(shared: &Shared, directories: &Directories) -> Saved {
    loop {
        let nodes = shared.nodes();
        if let Some(store) = nodes.own().store.or_else(|| founding::store_to_join(&nodes)) {
            shared.update(|state| state.store = Some(store));
            let of_others = || shared.nodes().latest_group().map(|group| blank(shared, group, false));
            if let Some(saved) = directories.load(store).or_else(of_others) {
                return saved;
            }
        } else if let (0, Ok((stage, store))) = (shared.node, founding::first_group(&nodes)) {
            let store = store.unwrap_or_else(entropy::id);
            tracing::info!(%store, ?stage, "Setting up the store on all nodes.");
            shared.update(|state| state.store = Some(store));
            let map = ClusterMap { term: 0, stage, unknown: Default::default() };
            return blank(shared, Group { store, id: GroupId { generation: 0, id: entropy::id() }, map }, true);
        }
        sleep(TICK).await;
    }
}

/// Runs Raft until this node has to change to another group, and returns its state for that one.
async fn take_part(shared: &Arc<Shared>, file: &Arc<StateFile>) -> io::Result<Saved> {
    let saved = lock(&file.saved).clone();
    let Saved { mut group, is_founder, raft, .. } = saved.clone();
    // Drives are formatted before the node's first vote. A directory that is empty later has lost its drive.
    let stage = shared.nodes().latest_group().map_or(group.map.stage, |latest| latest.map.stage.max(group.map.stage));
    let formats = raft.is_none() && stage == Stage::Formatting;
    file.directories.save(saved, formats).await?;
    if formats {
        file.directories.format(group.store).await?;
    }
    if raft.is_none() {
        file.directories.survey().await;
    }
    let transport = Arc::new(RaftClient::new(shared.clone(), group.id));
    let options = Options { id: shared.node, nodes: shared.layout.nodes, saved: raft, transport, store: file.clone() };
    let consensus = Consensus::start(options).await.map_err(io::Error::other)?;
    shared.consensus.send_replace(Some((group.id, consensus.clone())));
    if is_founder {
        consensus.found().await.map_err(io::Error::other)?;
    }
    let mut stuck_ticks = 0;
    let mut vacant_ticks = 0u32;
    loop {
        let view = consensus.view().borrow().clone();
        if let Some(failure) = view.failure {
            return Err(io::Error::other(failure));
        }
        if let Some(value) = view.value {
            group.map = group.map.later(serde_json::from_value(value)?);
        }
        stuck_ticks = if shared.is_responsive.swap(false, Ordering::Relaxed) { 0 } else { stuck_ticks + 1 };
        let nodes = shared.nodes();
        let is_fit = nodes.clock_error(shared.node).is_none() && stuck_ticks < STUCK_TICKS;
        // A node whose new address the others do not know yet could win an election, but nobody could forward to it.
        let is_reachable = nodes.has_majority(|state| !state.unreachable.contains(&shared.node));
        vacant_ticks = if nodes.primary().is_some() { 0 } else { vacant_ticks.saturating_add(1) };
        let yields = nodes.lacks_usual_key() && vacant_ticks < LAST_RESORT_TICKS;
        let is_candidate = is_fit && is_reachable && !yields && !nodes.own().is_stopping;
        consensus.set_candidate(is_candidate);
        shared.update(|state| {
            (state.group, state.raft_problem) = (Some(group.clone()), None);
            (state.is_voter, state.is_candidate) = (view.is_voter, view.is_voter && is_candidate);
            state.unreachable = (0..nodes.peers.len()).filter(|node| nodes.state(*node).is_none()).collect();
        });
        if let Some(successor) = nodes.successor().filter(|_| !is_fit && view.leader == Some(shared.node)) {
            // If this fails, the next tick tries again.
            drop(consensus.transfer(successor).await);
        }
        if let Some(later) = later_group(shared, group.id) {
            tracing::warn!("The store has been recovered. This node joins its new Raft group.");
            return Ok(later);
        }
        if timeout(TICK, shared.recover.notified()).await.is_ok() {
            tracing::warn!("Recovering the store with a new Raft group.");
            let latest = shared.nodes().latest_group().unwrap_or(group);
            let id = GroupId { generation: latest.id.generation + 1, id: entropy::id() };
            return Ok(blank(shared, Group { id, ..latest }, true));
        }
    }
}

struct StateFile {
    directories: Arc<Directories>,
    saved: Mutex<Saved>,
}

#[async_trait]
impl StateStore for StateFile {
    async fn save(&self, state: serde_json::Value) -> io::Result<()> {
        let saved = {
            let mut saved = lock(&self.saved);
            (saved.serial, saved.raft) = (saved.serial + 1, Some(state));
            saved.clone()
        };
        self.directories.save(saved, false).await
    }
}
