//! [`Leader`]: runs a term as the primary whenever this node leads the Raft group, and hands it over on request.
pub mod uploads;

use crate::NodeSet;
use crate::drives::{ClusterDrives, Fence, TakeoverError, pool_terms};
use crate::hosts::Hosts;
use crate::layout::position_of;
use crate::shared::Shared;
use crate::state::pools::{self, PoolStage, PoolStages, Unconfigured};
use crate::state::{ClusterMap, GroupId, Nodes, Primacy, Stage, links};
use futures::future::try_join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_consensus::Consensus;
use storage_drive::interface::DriveMirror;
use storage_drive::slot::SlotState;
use storage_drive::{DriveSlot, Space};
use storage_node::{Standby, TermStore};
use storage_object::Completeness;
use storage_object::cluster::ClusterView;
use storage_object::pools::{PoolId, PoolState};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uploads::Uploads;

const TICK: Duration = Duration::from_millis(50);
/// How often the primary checks whether a pool can join or leave.
const POOLS_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a takeover has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// A primary serves nothing without its lease. After this long without it, the term ends.
const LEASE_GAP_MAX: Duration = Duration::from_secs(5);
/// How long a handover waits for the requests in progress, and then for their last writes.
const DRAIN_MAX: Duration = Duration::from_secs(2);
const SETTLE_MAX: Duration = Duration::from_millis(300);
/// How long a term that converts a store from one machine delays requests, because the conversion often ends at once.
const CONVERSION_WAIT: Duration = Duration::from_secs(3);
/// How long a primary that is stopped or moved waits for uploads. Service managers usually allow 90 seconds for a stop.
pub const HANDOVER_WAIT_MAX: Duration = Duration::from_secs(70);
/// How long a change of the pools waits for uploads. A store that is filling up needs its new pool.
const POOLS_WAIT_MAX: Duration = Duration::from_secs(130);
/// How long another node must be better connected before it gets the role, and how long that is remembered.
const WORSE_LINKS_MAX: Duration = Duration::from_secs(4);
const YIELD_REMEMBERED: Duration = Duration::from_mins(10);

/// This node as the primary of one term.
pub struct Primary {
    pub store: TermStore,
    /// The S3 requests in progress.
    pub requests: TaskTracker,
    pub uploads: Uploads,
    /// Cancelled when the term takes no new requests.
    pub closing: CancellationToken,
    /// Cancelled when the term's last requests have finished or were abandoned.
    pub ended: CancellationToken,
    sets: Vec<NodeSet>,
    /// The drives of each erasure set in `sets`, in the same order.
    drives: Vec<ClusterDrives>,
    /// The new pools whose nodes may format their directories.
    formatting: Mutex<Vec<PoolId>>,
    drained: Mutex<Vec<PoolId>>,
    term: u64,
    consensus: Consensus,
    raft_term: u64,
}

impl Primary {
    /// Whether no other node can have been elected yet, so that the caches are still valid.
    pub fn has_lease(&self) -> bool {
        self.consensus.has_lease(self.raft_term)
    }

    pub fn primacy(&self) -> Primacy {
        let is_unchecked = self.store.objects().completeness.current() == Some(Completeness::Unchecked);
        let in_sync = self.drives.iter().flat_map(ClusterDrives::in_sync).collect();
        let (formatting, drained) = (self.formatting.lock().clone(), self.drained.lock().clone());
        let mut unwritable = BTreeMap::new();
        for (set, drives) in self.sets.iter().zip(&self.drives) {
            let slots = drives.term.slots.iter();
            unwritable.extend(slots.filter_map(|slot| Some((set.drive_number(slot.slot()), why_unwritable(slot)?))));
        }
        Primacy { term: self.term, in_sync, is_unchecked, formatting, drained, unwritable }
    }

    fn has_missed_nothing(&self) -> bool {
        let mut slots = self.drives.iter().flat_map(|drives| &drives.term.slots);
        slots.all(|slot| matches!(slot.state(), SlotState::Voting { healing: None, .. }))
    }
}

fn why_unwritable(slot: &DriveSlot) -> Option<String> {
    if !slot.takes_writes() {
        return Some(format!("is offline: {}", slot.health().offline.unwrap_or_default()));
    }
    Space::from(slot.space()).is_full().then(|| "is full".to_owned())
}

fn drained_among(stored: &BTreeMap<PoolId, PoolState>) -> Vec<PoolId> {
    stored.iter().filter(|(_, state)| **state == PoolState::Drained).map(|(id, _)| *id).collect()
}

/// Why a term has not begun, or has not ended as planned.
#[derive(Debug, thiserror::Error)]
enum TermError {
    #[error("the nodes are formatting their drives")]
    Formatting,
    #[error("cannot change the cluster map: {0}")]
    Raft(#[from] storage_consensus::Error),
    #[error("cannot read the cluster map: {0}")]
    Map(#[from] serde_json::Error),
    #[error(transparent)]
    Takeover(#[from] TakeoverError),
    #[error("pool {0}: {1}")]
    InPool(PoolId, TakeoverError),
    #[error(transparent)]
    Unconfigured(#[from] Unconfigured),
    #[error("the elections are moving to another pool, which needs a majority of its voting nodes")]
    MovingElections,
    #[error("pool {0} is being abandoned, for which all other pools must take writes")]
    Abandoning(PoolId),
}

impl TermError {
    /// Wraps the error of one set's takeover. It names the pool only if the store has several.
    fn of_set(nodes: &Nodes, set: NodeSet, error: TakeoverError) -> TermError {
        if nodes.topology.has_added_pools() { TermError::InPool(set.id.pool, error) } else { error.into() }
    }
}

/// Why a term ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// Another node is, or may be, the primary.
    Deposed,
    StaleCaches,
    Stopping,
    MovedTo(usize),
    /// Every drive of a converted store is in sync, so the write quorum can rise.
    Converted,
    /// The next term has one pool more, or one less.
    PoolChanges(PoolId, PoolStage),
}

pub struct Leader {
    pub shared: Arc<Shared>,
    pub standby: Arc<Standby>,
    pub hosts: Hosts,
    /// The changes to pools that this node has decided. Every takeover repeats them, because a failed write may take effect.
    pub decided: Mutex<PoolStages>,
    /// When this node last gave up the role because of its links.
    pub yielded_at: Mutex<Option<Instant>>,
    /// The primary, while it accepts new requests.
    pub serving: watch::Sender<Option<Arc<Primary>>>,
}

impl Leader {
    /// Runs terms until `stop` is cancelled, and then hands over to another node.
    pub async fn run(self, stop: &CancellationToken) {
        while !stop.is_cancelled() {
            let mut problem = None;
            if let Some((consensus, raft_term)) = self.leadership()
                && consensus.has_lease(raft_term)
                && self.is_fit()
                && let Err(error) = Box::pin(self.run_term(consensus, raft_term, stop)).await
            {
                problem = Some(error.to_string());
            }

            let pause = if problem.is_some() { RETRY_PAUSE } else { TICK };
            let has_yielded = self.yielded_at.lock().is_some_and(|at| at.elapsed() < YIELD_REMEMBERED);
            self.shared.update(|state| (state.takeover_problem, state.has_yielded) = (problem, has_yielded));
            stop.run_until_cancelled(sleep(pause)).await;
        }

        // A transfer spares the other nodes the wait for an election timeout.
        if let Some(successor) = self.shared.nodes().successor() {
            self.transfer(successor).await;
        }
    }

    /// Returns the Raft group and its term, if this node leads it.
    fn leadership(&self) -> Option<(Consensus, u64)> {
        let (_, consensus) = self.shared.consensus.borrow().clone()?;
        let view = consensus.view();
        let view = view.borrow();
        (view.leader == Some(position_of(self.shared.node))).then_some((consensus, view.term))
    }

    fn is_fit(&self) -> bool {
        self.shared.nodes.borrow().is_fit()
    }

    async fn transfer(&self, to: usize) {
        if let Some((consensus, _)) = self.leadership()
            && let Err(error) = consensus.transfer(position_of(to)).await
        {
            tracing::warn!(node = self.shared.name(to), %error, "Cannot hand the primary role over.");
        }
    }

    /// Takes the drives over, serves until the term has to end, and then winds it down.
    async fn run_term(&self, consensus: Consensus, raft_term: u64, stop: &CancellationToken) -> Result<(), TermError> {
        let Some(begun) = stop.run_until_cancelled(self.begin(consensus, raft_term)).await else { return Ok(()) };
        let (primary, map) = begun?;
        let ended = primary.ended.clone().drop_guard();
        tracing::info!(term = primary.term, "This node is the primary.");
        self.shared.update(|state| state.takeover_problem = None);
        self.shared.move_to.send_replace(None);

        let stop_working = CancellationToken::new();
        let (working, until) = (primary.clone(), stop_working.clone());
        let mut workers = crate::spawn(async move { working.store.run_workers(&until).await });
        let end = tokio::select! {
            end = self.serve(&primary, map.stage, stop) => end,
            end = self.watch_pools(&primary, &map), if map.stage == Stage::Running => end,
            // A panic ends the process, as it does on one machine.
            Err(error) = &mut workers => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => return Ok(()),
            },
        };

        // The confirmation is a write, so it comes while the term is still open.
        if self.has_successor(end) {
            pass_on_confirmation(&primary).await;
        }
        self.serving.send_replace(None);
        primary.closing.cancel();
        stop_working.cancel();
        tracing::info!(term = primary.term, reason = ?end, "This node is no longer the primary.");

        // Another node may be writing already, so a deposed primary has nothing to finish.
        if end == End::Deposed {
            return Ok(());
        }

        // A planned end lets the last requests and their writes finish, so that the next primary inherits none in doubt.
        primary.requests.close();
        drop(timeout(DRAIN_MAX, async { tokio::join!(primary.requests.wait(), workers) }).await);
        drop(ended);
        drop(timeout(SETTLE_MAX, primary.store.objects().sets.settle()).await);

        match end {
            End::MovedTo(node) => self.transfer(node).await,
            End::Converted => finish_conversion(&primary, map).await?,
            End::PoolChanges(pool, stage) => self.decided.lock().advance(pool, stage),
            End::Deposed | End::StaleCaches | End::Stopping => {}
        }
        Ok(())
    }

    /// Whether a term ends as planned, so that the next one follows at once.
    fn has_successor(&self, end: End) -> bool {
        match end {
            End::Deposed => false,
            End::Stopping => self.shared.nodes().has_majority(|state| !state.is_stopping),
            End::StaleCaches | End::MovedTo(_) | End::Converted | End::PoolChanges(..) => true,
        }
    }

    /// Gets a new term from Raft, fences the drives with it, and creates a store without any cached state.
    async fn begin(&self, consensus: Consensus, raft_term: u64) -> Result<(Arc<Primary>, ClusterMap), TermError> {
        let (mut map, nodes) = self.latest_map(&consensus).await?;

        // Only a node of an attached pool may be the primary. Any other leader passes the elections on.
        let is_own_pool_attached = map.pools.of_node(&nodes.topology, self.shared.node) == Some(PoolStage::Attached);
        if !is_own_pool_attached {
            self.move_elections(&consensus, &nodes, map).await?;
            return Err(TermError::MovingElections);
        }

        // A node that stays has been elected, so the leaving pools are no longer needed for elections.
        for pool in map.pools.all_in(PoolStage::Leaving) {
            map.pools.advance(pool, PoolStage::Removed);
        }
        let sets = map.pools.attached_sets(&nodes.topology)?;

        // The first term of a new store waits for every drive, and not only for a quorum.
        if map.stage == Stage::Formatting {
            let is_formatted = sets.iter().all(|set| nodes.voting_drives(*set) >= set.layout.drives());
            if !is_formatted {
                return Err(TermError::Formatting);
            }
            map.stage = Stage::Running;
        }
        for set in &sets {
            check_set(&nodes, *set, &map).map_err(|error| TermError::of_set(&nodes, *set, error))?;
        }

        // The drives may have seen terms of an earlier Raft group. The new term is committed before any drive sees it, so
        // that no later leader of this group chooses it again.
        let highest_term = nodes.up().map(|(_, state)| state.fenced_term).fold(map.term, u64::max);
        map.term = highest_term + 1;
        self.commit(&consensus, &map).await?;

        let drives = self.take_over_sets(&nodes, &sets, &map).await?;
        assert_eq!(drives.len(), sets.len(), "a term has the drives of every attached set");
        let pools = pool_terms(sets.iter().map(|set| set.id).zip(&drives));
        let store = self.standby.begin_pools(&pools).await;

        // No request is served while the store may still look for data in an abandoned pool.
        let stored =
            store.objects().pools.statuses().into_iter().map(|pool| (pool.id, pool.state)).collect::<BTreeMap<_, _>>();
        let is_loaded = map.abandoned.is_empty() || store.objects().sets.load_pools().await.is_ok();
        let is_pending = |id: &&PoolId| !is_loaded || stored.get(id).is_some_and(|state| state.holds_data());
        if let Some(pool) = map.abandoned.iter().find(is_pending) {
            return Err(TermError::Abandoning(*pool));
        }

        let (requests, uploads, formatting, closing, ended) = Default::default();
        let (drained, term) = (Mutex::new(drained_among(&stored)), map.term);
        let primary = Primary {
            store,
            requests,
            uploads,
            closing,
            ended,
            sets,
            drives,
            formatting,
            drained,
            term,
            consensus,
            raft_term,
        };
        Ok((Arc::new(primary), map))
    }

    /// Returns the latest cluster map that Raft or any node knows, with the changes that this node has decided, and the state of
    /// the nodes on which it is based.
    async fn latest_map(&self, consensus: &Consensus) -> Result<(ClusterMap, Nodes), TermError> {
        let committed = consensus.read().await?.map(serde_json::from_value::<ClusterMap>).transpose()?;

        // A new Raft group has committed nothing yet, and inherits the map that the nodes publish.
        let nodes = self.shared.nodes();
        let known = committed.into_iter().chain(nodes.latest_group().map(|group| group.map));
        let mut map = known.reduce(ClusterMap::later).ok_or(TermError::Formatting)?;

        map.pools.merge(&self.decided.lock());
        Ok((map, nodes))
    }

    /// Fences the drives of all sets at once with the term of `map`, and returns them in the order of `sets`.
    async fn take_over_sets(
        &self,
        nodes: &Nodes,
        sets: &[NodeSet],
        map: &ClusterMap,
    ) -> Result<Vec<ClusterDrives>, TermError> {
        let fence = Fence { term: map.term, node: self.shared.pool().fence_rank(self.shared.node) };
        let mut takeovers = Vec::new();
        for set in sets {
            let takeover = ClusterDrives::take_over(self.hosts.placement(*set), fence, map.quorum(set.layout));
            takeovers.push(async move { takeover.await.map_err(|error| TermError::of_set(nodes, *set, error)) });
        }
        try_join_all(takeovers).await
    }

    /// Writes the map, and publishes it at once, so that every node knows a term's pools before it sees its primary.
    async fn commit(&self, consensus: &Consensus, map: &ClusterMap) -> Result<(), TermError> {
        consensus.write(serde_json::to_value(map)?).await?;
        self.shared.update(|state| state.learn(map));
        Ok(())
    }

    /// Names the Raft group that follows that of this leaving pool. No leader of this one begins a term afterwards.
    async fn move_elections(&self, consensus: &Consensus, nodes: &Nodes, map: ClusterMap) -> Result<(), TermError> {
        let own = nodes.own().group.as_ref().map(|group| group.id);
        let own = own.filter(|own| own.pool == self.shared.pool().id && map.successor <= Some(*own));
        let Some((own, pool)) = own.zip(pools::next_electing_pool(nodes)) else { return Ok(()) };
        tracing::info!(pool, "Moving the elections to another pool.");
        let successor = Some(GroupId { generation: own.generation + 1, pool, ..own });
        self.commit(consensus, &ClusterMap { successor, ..map }).await
    }

    /// Lets the nodes of new pools format their drives, and returns once a pool can be attached or released.
    async fn watch_pools(&self, primary: &Primary, map: &ClusterMap) -> End {
        let objects = primary.store.objects();
        drop(self.shared.configured.subscribe().wait_for(|topology| topology.has_added_pools()).await);
        let mut is_waiting = false;
        loop {
            sleep(POOLS_INTERVAL).await;
            if let Some(pool) = self.shared.abandoned_pools().into_iter().find(|pool| !map.abandoned.contains(pool)) {
                return End::PoolChanges(pool, PoolStage::Removed);
            }

            let stored = objects.sets.load_pools().await;
            *primary.drained.lock() = stored.as_ref().map(drained_among).unwrap_or_default();
            let plan = stored.map(|stored| pools::plan(&self.shared.nodes(), &map.pools, &stored)).unwrap_or_default();
            *primary.formatting.lock() = plan.format;

            // A change needs a new term, and therefore waits for the uploads. They continue if it is no longer due.
            match plan.change {
                Some((pool, stage)) if primary.uploads.try_end(POOLS_WAIT_MAX) => return End::PoolChanges(pool, stage),
                None if is_waiting => primary.uploads.resume(),
                _ => {}
            }
            is_waiting = plan.change.is_some();
        }
    }

    /// Routes requests to this primary until its term has to end, and returns the reason.
    async fn serve(&self, primary: &Arc<Primary>, stage: Stage, stop: &CancellationToken) -> End {
        let [begun, mut leased_at, mut best_connected_at] = [Instant::now(); 3];
        loop {
            if primary.has_lease() {
                leased_at = Instant::now();
            }
            let leads = self.leadership().is_some_and(|(_, term)| term == primary.raft_term);
            let has_lost_lease = leased_at.elapsed() > LEASE_GAP_MAX;
            let is_fenced = primary.drives.iter().any(|drives| drives.check_fence().is_err());
            if !leads || has_lost_lease || is_fenced || !self.is_fit() {
                return End::Deposed;
            }
            if primary.store.objects().sets.has_stale_caches() {
                return End::StaleCaches;
            }

            // A planned end waits for the uploads, unless the whole store is stopping and no primary will follow.
            let nodes = self.shared.nodes();
            let planned =
                if stop.is_cancelled() { Some(End::Stopping) } else { self.shared.move_to.borrow().map(End::MovedTo) };
            if let Some(end) = planned {
                let is_shutdown = !nodes.has_majority(|state| !state.is_stopping);
                if primary.uploads.try_end(HANDOVER_WAIT_MAX) || is_shutdown {
                    return end;
                }
            }

            // The other node must stay better for a while, so that a short disturbance does not move the role.
            match links::better_primary(&nodes) {
                Some(node) if best_connected_at.elapsed() > WORSE_LINKS_MAX => {
                    tracing::warn!(node = self.shared.name(node), "Handing over to a node with better network links.");
                    *self.yielded_at.lock() = Some(Instant::now());
                    return End::MovedTo(node);
                }
                Some(_) => {}
                None => best_connected_at = Instant::now(),
            }

            let is_converting = stage == Stage::Converting;
            if is_converting && primary.has_missed_nothing() {
                return End::Converted;
            }

            let awaits_conversion = is_converting && begun.elapsed() <= CONVERSION_WAIT;
            if !awaits_conversion {
                self.serving.send_if_modified(|serving| serving.replace(primary.clone()).is_none());
            }
            sleep(TICK).await;
        }
    }
}

/// Lets the next primary keep the site's roles in its failover groups, although a member may be unreachable.
async fn pass_on_confirmation(primary: &Primary) {
    let saved = timeout(DRAIN_MAX, primary.store.objects().coordinator.site_roles.hand_over()).await;
    if !matches!(saved, Ok(Ok(()))) {
        tracing::warn!("Cannot pass on the confirmation of the site's role; the next primary will ask the members.");
    }
}

/// Checks that the takeover of a set could succeed, so that hopeless attempts do not use up terms.
fn check_set(nodes: &Nodes, set: NodeSet, map: &ClusterMap) -> Result<(), TakeoverError> {
    let found = set.nodes().filter_map(|node| nodes.state(node)).count();
    let needed = set.layout.nodes / 2 + 1;
    if found < needed {
        return Err(TakeoverError::TooFewNodes { found, needed });
    }

    let found = nodes.voting_drives(set);
    let needed = map.quorum(set.layout).read();
    if found < needed { Err(TakeoverError::TooFewDrives { found, needed }) } else { Ok(()) }
}

/// Raises the write quorum for the next term, if every write is on every drive. The smaller read quorum could miss any other.
async fn finish_conversion(primary: &Primary, map: ClusterMap) -> Result<(), TermError> {
    primary.drives.iter().for_each(ClusterDrives::close);

    // Give the interrupted writes time to record which drives they have missed.
    sleep(SETTLE_MAX).await;
    primary.store.objects().sets.settle().await;

    if primary.has_missed_nothing() && primary.has_lease() {
        primary.consensus.write(serde_json::to_value(ClusterMap { stage: Stage::Running, ..map })?).await?;
        tracing::info!("The conversion is complete. Acknowledged writes now survive the loss of a node.");
    }
    Ok(())
}
