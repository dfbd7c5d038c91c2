//! [`Leader`]: runs a term as the primary whenever this node leads the Raft group, and hands it over on request.
use crate::drives::{ClusterDrives, Fence, Placement, TakeoverError};
use crate::shared::Shared;
use crate::state::{ClusterMap, Primacy, Stage};
use std::sync::Arc;
use std::time::Duration;
use storage_consensus::Consensus;
use storage_engine::drive::slot::SlotState;
use storage_engine::node::{Standby, TermStore};
use storage_engine::object::Completeness;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const TICK: Duration = Duration::from_millis(50);
/// The pause after a takeover has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// A primary serves nothing without its lease. After this long without it, the term ends.
const LEASE_GAP_MAX: Duration = Duration::from_secs(5);
/// How long a handover waits for the requests in progress, and then for their last writes.
const DRAIN_MAX: Duration = Duration::from_secs(2);
const SETTLE_MAX: Duration = Duration::from_millis(300);
/// How long a conversion keeps clients waiting, in the hope that it ends at once.
const CONVERSION_WAIT: Duration = Duration::from_secs(3);

/// This node as the primary of one term.
pub struct Primary {
    pub store: TermStore,
    /// The S3 requests in progress.
    pub requests: TaskTracker,
    drives: ClusterDrives,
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
        let is_unchecked = self.store.objects().completeness() == Some(Completeness::Unchecked);
        Primacy { term: self.term, in_sync: self.drives.in_sync(), is_unchecked }
    }

    fn has_missed_nothing(&self) -> bool {
        self.drives.term.slots.iter().all(|slot| matches!(slot.state(), SlotState::Voting { healing: None, .. }))
    }
}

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
}

pub struct Leader {
    pub shared: Arc<Shared>,
    pub standby: Arc<Standby>,
    pub placement: Placement,
    /// The primary, while it accepts new requests.
    pub serving: watch::Sender<Option<Arc<Primary>>>,
}

impl Leader {
    /// Runs terms until `stop` is cancelled, and then hands over to another node.
    pub async fn run(self, stop: &CancellationToken) {
        while !stop.is_cancelled() {
            let (mut problem, mut pause) = (None, TICK);
            if let Some((consensus, raft_term)) = self.leadership()
                && consensus.has_lease(raft_term)
                && self.is_fit()
                && let Err(error) = Box::pin(self.run_term(consensus, raft_term, stop)).await
            {
                (problem, pause) = (Some(error.to_string()), RETRY_PAUSE);
            }
            self.shared.update(|state| state.takeover_problem = problem);
            stop.run_until_cancelled(sleep(pause)).await;
        }
        if let Some(successor) = self.shared.nodes().successor() {
            self.transfer(successor).await;
        }
    }

    /// Returns the Raft group and its term, if this node leads it.
    fn leadership(&self) -> Option<(Consensus, u64)> {
        let (_, consensus) = self.shared.consensus.borrow().clone()?;
        let view = consensus.view();
        let view = view.borrow();
        (view.leader == Some(self.shared.node)).then_some((consensus, view.term))
    }

    fn is_fit(&self) -> bool {
        self.shared.nodes.borrow().clock_error(self.shared.node).is_none()
    }

    async fn transfer(&self, to: usize) {
        if let Some((consensus, _)) = self.leadership()
            && let Err(error) = consensus.transfer(to).await
        {
            tracing::warn!(node = self.shared.members[to].name, %error, "Cannot hand the primary role over.");
        }
    }

    async fn run_term(&self, consensus: Consensus, raft_term: u64, stop: &CancellationToken) -> Result<(), TermError> {
        let Some(begun) = stop.run_until_cancelled(self.begin(consensus, raft_term)).await else { return Ok(()) };
        let (primary, map) = begun?;
        tracing::info!(term = primary.term, "This node is the primary.");
        self.shared.update(|state| state.takeover_problem = None);
        self.shared.move_to.send_replace(None);
        let (working, stop_working) = (primary.clone(), CancellationToken::new());
        let until = stop_working.clone();
        let mut workers = crate::spawn(async move { working.store.run_workers(&until).await });
        let end = tokio::select! {
            end = self.serve(&primary, map.stage, stop) => end,
            // A panic ends the process, as it does on one machine.
            Err(error) = &mut workers => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => return Ok(()),
            },
        };
        self.serving.send_replace(None);
        stop_working.cancel();
        tracing::info!(term = primary.term, reason = ?end, "This node is no longer the primary.");
        if end == End::Deposed {
            return Ok(());
        }
        primary.requests.close();
        drop(timeout(DRAIN_MAX, async { tokio::join!(primary.requests.wait(), workers) }).await);
        drop(timeout(SETTLE_MAX, primary.store.objects().settle()).await);
        match end {
            End::MovedTo(node) => self.transfer(node).await,
            End::Converted => finish_conversion(&primary, map).await?,
            End::Deposed | End::StaleCaches | End::Stopping => {}
        }
        Ok(())
    }

    /// Gets a new term from Raft, fences the drives with it, and creates a store without any cached state.
    async fn begin(&self, consensus: Consensus, raft_term: u64) -> Result<(Arc<Primary>, ClusterMap), TermError> {
        let committed = consensus.read().await?.map(serde_json::from_value::<ClusterMap>).transpose()?;
        let (nodes, layout) = (self.shared.nodes(), self.shared.layout);
        let known = committed.into_iter().chain(nodes.latest_group().map(|group| group.map));
        let mut map = known.reduce(ClusterMap::later).ok_or(TermError::Formatting)?;
        if map.stage == Stage::Formatting {
            if nodes.voting_drives() < layout.drives() {
                return Err(TermError::Formatting);
            }
            map.stage = Stage::Running;
        }
        let quorum = map.quorum(layout);
        if nodes.voting_drives() < quorum.read() {
            return Err(TakeoverError::TooFewDrives { found: nodes.voting_drives(), needed: quorum.read() }.into());
        }
        // The drives may have seen terms of an earlier Raft group.
        map.term = 1 + nodes.up().map(|(_, state)| state.fenced_term).fold(map.term, u64::max);
        consensus.write(serde_json::to_value(&map)?).await?;
        let fence = Fence { term: map.term, node: self.shared.node as u8 };
        let drives = ClusterDrives::take_over(self.placement.clone(), fence, quorum).await?;
        let store = self.standby.begin_term(&drives.term).await;
        Ok((
            Arc::new(Primary { store, requests: TaskTracker::new(), drives, term: map.term, consensus, raft_term }),
            map,
        ))
    }

    /// Offers the primary to requests until its term has to end.
    async fn serve(&self, primary: &Arc<Primary>, stage: Stage, stop: &CancellationToken) -> End {
        let (begun, mut leased_at) = (Instant::now(), Instant::now());
        loop {
            if primary.has_lease() {
                leased_at = Instant::now();
            }
            let leads = self.leadership().is_some_and(|(_, term)| term == primary.raft_term);
            if !leads || leased_at.elapsed() > LEASE_GAP_MAX || primary.drives.check_fence().is_err() || !self.is_fit()
            {
                return End::Deposed;
            }
            if primary.store.objects().has_stale_caches() {
                return End::StaleCaches;
            }
            if let Some(node) = self.shared.move_to.send_replace(None) {
                return End::MovedTo(node);
            }
            if stage == Stage::Converting && primary.has_missed_nothing() {
                return End::Converted;
            }
            if stage != Stage::Converting || begun.elapsed() > CONVERSION_WAIT {
                self.serving.send_if_modified(|serving| serving.replace(primary.clone()).is_none());
            }
            if stop.run_until_cancelled(sleep(TICK)).await.is_none() {
                return End::Stopping;
            }
        }
    }
}

/// Raises the write quorum for the next term, if every write is on every drive. The smaller read quorum could miss any other.
async fn finish_conversion(primary: &Primary, map: ClusterMap) -> Result<(), TermError> {
    primary.drives.close();
    // The writes that were cut off record their misses.
    sleep(SETTLE_MAX).await;
    primary.store.objects().settle().await;
    if primary.has_missed_nothing() && primary.has_lease() {
        primary.consensus.write(serde_json::to_value(ClusterMap { stage: Stage::Running, ..map })?).await?;
        tracing::info!("The conversion is complete. Acknowledged writes now survive the loss of a node.");
    }
    Ok(())
}
