//! Runs this node's part of the Raft group: joins or founds it, restarts it after a failure, and leaves it for a later one.
//!
//! The group consists of the nodes of one pool. Those of the other pools only observe it.
use super::directories::{Directories, Saved};
use super::transport::RaftClient;
use crate::layout::{FIRST_POOL, position_of};
use crate::shared::Shared;
use crate::state::pools::PoolStage;
use crate::state::{ClusterMap, Group, GroupId, Nodes, Stage, founding};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_consensus::{Consensus, Options, StateStore};
use storage_drive::entropy;
use tokio::time::{sleep, timeout};

const TICK: Duration = Duration::from_millis(100);
/// The pause before Raft is started again after a failure.
const RESTART_PAUSE: Duration = Duration::from_secs(2);
/// A node whose request threads have not run for this many ticks gives up being the primary.
const STUCK_TICKS: u32 = 200;
/// A node that lacks a master key is a candidate only after this many ticks without a primary.
const LAST_RESORT_TICKS: u32 = 100;
/// When a pool takes over the elections, each voter gives the one before it this many ticks to found the group.
const FOUNDER_TICKS: usize = 10;

/// Takes part in the store's Raft group until the future is dropped.
pub async fn run(shared: &Arc<Shared>, directories: &Arc<Directories>) {
    let mut saved = first_state(shared, directories).await;
    loop {
        saved = directories.ahead_of(&saved).unwrap_or(saved);
        let is_member = saved.group.id.pool == shared.pool().id;
        let file = Arc::new(StateFile { directories: directories.clone(), saved: Mutex::new(saved) });
        let ended = if is_member { run_raft(shared, &file).await } else { observe(shared, &file).await };
        shared.update(|state| (state.is_voter, state.is_candidate) = (false, false));
        if let Some((_, consensus)) = shared.consensus.send_replace(None) {
            consensus.shutdown().await;
        }
        saved = match ended {
            Ok(next) => next,
            Err(error) => {
                let task = if is_member { "take part in elections" } else { "save its state" };
                shared.update(|state| state.raft_problem = Some(format!("it cannot {task}: {error}")));
                sleep(RESTART_PAUSE).await;
                let saved = file.saved.lock().clone();
                later_group(shared, saved.group.id).unwrap_or(saved)
            }
        };
    }
}

fn blank_state(shared: &Shared, group: Group, is_founder: bool) -> Saved {
    Saved { node: shared.node, serial: 0, group, is_founder, raft: None }
}

fn later_group(shared: &Shared, own: GroupId) -> Option<Saved> {
    shared.nodes().latest_group().filter(|group| group.id > own).map(|group| blank_state(shared, group, false))
}

/// Waits until the node knows its store and a Raft group of it.
async fn first_state(shared: &Shared, directories: &Directories) -> Saved {
    loop {
        let nodes = shared.nodes();
        if let Some(store) = nodes.own().store.or_else(|| founding::store_to_join(&nodes)) {
            shared.update(|state| state.store = Some(store));
            let of_others = || shared.nodes().latest_group().map(|group| blank_state(shared, group, false));
            if let Some(saved) = directories.load(store).or_else(of_others) {
                return saved;
            }
        } else if let (0, Ok((stage, store))) = (shared.node, founding::first_group(&nodes)) {
            let store = store.unwrap_or_else(entropy::id);
            tracing::info!(%store, ?stage, "Setting up the store on all nodes.");
            shared.update(|state| state.store = Some(store));
            let id = GroupId { generation: 0, id: entropy::id(), pool: FIRST_POOL };
            return blank_state(shared, Group { store, id, map: ClusterMap::new(stage) }, true);
        }
        sleep(TICK).await;
    }
}

/// Tells the other nodes which group and map this one knows, and whom it cannot reach.
fn publish(shared: &Shared, nodes: &Nodes, group: &Group) {
    shared.update(|state| {
        // The primary publishes its changes itself, and may be ahead.
        if let Some(previous) = state.group.replace(group.clone()) {
            state.learn(&previous.map);
        }
        state.raft_problem = None;
        state.bad_links = shared.link_quality.bad_links();
        state.resolver_problem =
            nodes.up().find_map(|(node, _)| shared.resolver.problem(&nodes.topology.member(node).address));
        state.unreachable = nodes.peers.keys().copied().filter(|node| nodes.state(*node).is_none()).collect();
    });
}

/// Follows the map of another pool's group until a later group replaces that, and returns this node's state for it.
async fn observe(shared: &Shared, file: &StateFile) -> io::Result<Saved> {
    let mut saved = file.saved.lock().clone();
    let mut written = None;
    loop {
        let nodes = shared.nodes();
        if let Some(latest) = nodes.latest_group() {
            saved.group.map = saved.group.map.later(latest.map);
        }
        publish(shared, &nodes, &saved.group);
        if let Some(later) = later_group(shared, saved.group.id).or_else(|| file.directories.ahead_of(&saved)) {
            return Ok(later);
        }
        // The node of a new pool writes nothing until the primary asks for it.
        if saved.group.map.pools.of(shared.pool().id).is_some() && written.as_ref() != Some(&saved.group) {
            saved.serial += 1;
            *file.saved.lock() = saved.clone();
            file.directories.save(saved.clone(), false).await?;
            written = Some(saved.group.clone());
        }
        if let Some(founder) = tick_or_recover(shared).await {
            return Ok(founder);
        }
    }
}

/// Waits for a tick. Returns this node's state as the founder of a new group, if an operator asks for one meanwhile.
async fn tick_or_recover(shared: &Shared) -> Option<Saved> {
    timeout(TICK, shared.recover.notified()).await.ok()?;
    tracing::warn!("Recovering the store with a new Raft group.");
    let latest = shared.nodes().latest_group()?;
    let id = GroupId { generation: latest.id.generation + 1, id: entropy::id(), pool: shared.pool().id };
    Some(blank_state(shared, Group { id, ..latest }, true))
}

/// Whether a leaving pool has handed the elections to `group`, which has had no term yet and could elect a leader now.
fn awaits_founder(nodes: &Nodes, group: &Group) -> bool {
    group.map.successor == Some(group.id)
        && !nodes.stages().all_in(PoolStage::Leaving).is_empty()
        && nodes.has_majority(|state| state.group.as_ref().is_some_and(|joined| joined.id == group.id))
}

/// Runs Raft until this node has to change to another group, and returns its state for that one.
async fn run_raft(shared: &Arc<Shared>, file: &Arc<StateFile>) -> io::Result<Saved> {
    let saved = file.saved.lock().clone();
    let Saved { mut group, is_founder, raft, .. } = saved.clone();
    // Drives are formatted before the node's first vote. A directory that is empty later has lost its drive.
    let stage = shared.nodes().latest_group().map_or(group.map.stage, |latest| latest.map.stage.max(group.map.stage));
    let formats = raft.is_none() && stage == Stage::Formatting;
    file.directories.save(saved, formats).await?;
    if formats {
        file.directories.format(group.store, shared.pool().id).await?;
    }
    if raft.is_none() {
        file.directories.survey().await;
    }
    let transport = Arc::new(RaftClient::new(shared.clone(), group.id));
    let position = position_of(shared.node);
    let options =
        Options { id: position, nodes: shared.pool().members.len(), saved: raft, transport, store: file.clone() };
    let consensus = Consensus::start(options).await.map_err(io::Error::other)?;
    shared.consensus.send_replace(Some((group.id, consensus.clone())));
    if is_founder {
        consensus.found().await.map_err(io::Error::other)?;
    }
    let mut stuck_ticks = 0;
    let mut unfounded_ticks = 0;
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
        if !view.is_voter && nodes.voters().contains(&shared.node) && awaits_founder(&nodes, &group) {
            unfounded_ticks += 1;
            if unfounded_ticks > position * FOUNDER_TICKS {
                consensus.found().await.map_err(io::Error::other)?;
            }
        }
        let is_fit = nodes.is_fit() && stuck_ticks < STUCK_TICKS;
        // A node whose new address the others do not know yet could win an election, but nobody could forward to it.
        let is_reachable = nodes.has_majority(|state| !state.unreachable.contains(&shared.node));
        vacant_ticks = if nodes.primary().is_some() { 0 } else { vacant_ticks.saturating_add(1) };
        let yields = nodes.lacks_usual_key() && vacant_ticks < LAST_RESORT_TICKS;
        let is_candidate = is_fit && is_reachable && !yields && !nodes.own().is_stopping;
        consensus.set_candidate(is_candidate);
        shared.update(|state| (state.is_voter, state.is_candidate) = (view.is_voter, view.is_voter && is_candidate));
        publish(shared, &nodes, &group);
        if let Some(successor) = nodes.successor().filter(|_| !is_fit && view.leader == Some(position)) {
            // If this fails, the next tick tries again.
            drop(consensus.transfer(position_of(successor)).await);
        }
        if let Some(later) = later_group(shared, group.id) {
            if later.group.id.pool == group.id.pool {
                tracing::warn!("The store has been recovered. This node joins its new Raft group.");
            }
            return Ok(later);
        }
        if let Some(found) = file.directories.ahead_of(&file.saved.lock()) {
            tracing::info!("A drive has appeared with this node's Raft state, which is used from now on.");
            return Ok(found);
        }
        if let Some(founder) = tick_or_recover(shared).await {
            return Ok(founder);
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
            let mut saved = self.saved.lock();
            (saved.serial, saved.raft) = (saved.serial + 1, Some(state));
            saved.clone()
        };
        self.directories.save(saved, false).await
    }
}
