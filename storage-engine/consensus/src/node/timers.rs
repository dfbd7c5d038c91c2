//! The background work of a node: heartbeats, the election timer and adding learners.
//!
//! openraft's own timers are off. They use the heartbeat interval as the heartbeat's deadline, and start an election
//! only after about twice the lease. These timers trigger the same actions, but allow a slow heartbeat and a lease that
//! lasts almost until the election.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::{ChangeMembers, Config, EmptyNode, Instant as _, SnapshotPolicy};
use tokio::time::{Instant, sleep};

use crate::node::Node;
use crate::types::Types;

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(150);
/// A voter grants no vote for this long after it has received a message from the leader.
pub(crate) const VOTER_LEASE: Duration = Duration::from_millis(1500);
/// The leader's lease runs from when it sent a message that a majority confirmed. It is shorter to allow for clock drift.
pub(crate) const LEADER_LEASE: Duration = Duration::from_millis(1350);
/// Another voter may have received one more heartbeat, and its lease must be over too.
const ELECTION_TIMEOUT: Duration = VOTER_LEASE.saturating_add(HEARTBEAT_INTERVAL);
/// Voters start one after another, highest ID first. Votes cannot split, because within a term the higher ID wins.
const ELECTION_STAGGER: Duration = Duration::from_millis(50);
/// A failed pre-vote changes nothing, so it can be repeated soon.
const PRE_VOTE_INTERVAL: Duration = Duration::from_millis(250);
/// The candidate, the voters and then the winner each save a vote before the first heartbeat.
const SAVES_PER_ELECTION: u32 = 3;
/// A leader steps down after this long without a majority (CheckQuorum). If it can send but not receive, its messages
/// would otherwise prevent an election for ever.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn raft_config() -> Config {
    let lease_millis = VOTER_LEASE.as_millis() as u64;
    Config {
        enable_tick: false,
        enable_elect: false,
        // Without ticks, these three are the lease, the deadline of a vote request and the deadline of a heartbeat.
        // openraft requires each to be less than the one before.
        election_timeout_max: lease_millis,
        election_timeout_min: lease_millis - 1,
        heartbeat_interval: lease_millis - 2,
        allow_log_reversion: Some(true),
        // A restarted leader must win an election, because it may have an older log or have started a transfer.
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(8),
        max_in_snapshot_log_to_keep: 4,
        ..Config::default()
    }
}

/// Runs until Raft stops, and then reports the cause in the view.
pub(crate) async fn run(node: Arc<Node>) {
    let Err(error) = tokio::select! {
        result = follow_metrics(&node) => result,
        result = send_heartbeats(&node) => result,
        result = start_elections(&node) => result,
        result = add_learners(&node) => result,
    };
    node.mark_stopped(Some(error.to_string()));
}

async fn follow_metrics(node: &Node) -> Result<Infallible, Fatal<Types>> {
    let mut metrics = node.raft.metrics();
    loop {
        node.refresh();
        let changed = metrics.changed().await;
        metrics.borrow_watched().running_state.clone()?;
        changed.map_err(|_| Fatal::Panicked)?;
    }
}

async fn send_heartbeats(node: &Node) -> Result<Infallible, Fatal<Types>> {
    let mut current_term = 0;
    let mut elected = Instant::now();
    loop {
        sleep(HEARTBEAT_INTERVAL).await;
        // A silent leader changes no metric, but must disappear from the view.
        node.refresh();
        let Some(term) = node.leading_term() else { continue };
        if term != current_term {
            current_term = term;
            elected = Instant::now();
        }
        let confirmed = node.raft.metrics().borrow_watched().last_quorum_acked;
        let has_quorum = confirmed.is_some_and(|at| at.into_inner().elapsed() < QUORUM_TIMEOUT);
        // A new leader gets twice the time, because its followers save its vote before they reply.
        if has_quorum || elected.elapsed() < 2 * QUORUM_TIMEOUT {
            node.raft.trigger().heartbeat().await?;
        } else {
            node.step_down(term).await?;
        }
    }
}

async fn start_elections(node: &Node) -> Result<Infallible, Fatal<Types>> {
    let rank = node.voters().saturating_sub(node.id + 1) as u32;
    loop {
        let (renewed, had_leader) =
            node.raft.with_raft_state(|state| (state.vote_last_modified(), state.vote_ref().committed)).await?;
        let mut timeout = ELECTION_TIMEOUT + ELECTION_STAGGER * rank;
        if !had_leader {
            // An election is under way, and a slow disk must not restart it.
            timeout += node.storage.last_save_duration().min(VOTER_LEASE) * SAVES_PER_ELECTION;
        }
        let remaining = renewed.map_or(Duration::ZERO, |renewed| timeout.saturating_sub(renewed.elapsed()));
        if !remaining.is_zero() {
            sleep(remaining.min(ELECTION_TIMEOUT)).await;
            continue;
        }
        if node.is_candidate() && node.leading_term().is_none() {
            // This starts with a pre-vote. openraft ignores it on learners and on nodes without a log.
            node.raft.trigger().elect(true).await?;
        }
        sleep(PRE_VOTE_INTERVAL).await;
    }
}

/// openraft founds a group with voters only. Any leader adds the learners, since the founder may fail first.
async fn add_learners(node: &Node) -> Result<Infallible, Fatal<Types>> {
    while node.raft.metrics().borrow_watched().committed_membership_config.nodes().count() < node.nodes {
        if node.nodes > node.voters() && node.leading_term().is_some() {
            let learners = (node.voters()..node.nodes).map(|id| (id as u64, EmptyNode::default())).collect();
            if let Err(error) = node.raft.change_membership(ChangeMembers::AddNodes(learners), true).await {
                tracing::debug!(%error, "Adding the Raft learners failed and will be retried.");
            }
        }
        sleep(HEARTBEAT_INTERVAL).await;
    }
    std::future::pending().await
}
