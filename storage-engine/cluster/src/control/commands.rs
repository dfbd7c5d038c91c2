//! Executes the operator's commands. Each one succeeds only when its result can be seen.
use crate::admin::{Answer, Command};
use crate::net::{self, Purpose};
use crate::report;
use crate::shared::Shared;
use crate::state::Nodes;
use std::time::Duration;
use storage_object::cluster::{ClusterView, NodeRole};
use tokio::time::timeout;

/// How long a command waits for its result.
const RESULT_MAX: Duration = Duration::from_secs(30);
/// How long a command waits for the other nodes and their drives to follow a new primary, before it reports them as they are.
const FOLLOW_MAX: Duration = Duration::from_secs(5);
/// How long a move waits for its target to become a candidate. After a restart, the other nodes must first reconnect to it.
const CANDIDATE_MAX: Duration = Duration::from_secs(5);

pub async fn execute(shared: &Shared, command: Command) -> Answer {
    let is_move = matches!(command, Command::MovePrimary { .. });
    let limit = if is_move { RESULT_MAX + crate::HANDOVER_WAIT_MAX } else { RESULT_MAX };
    let running = async {
        match command {
            Command::Status => Answer::Done(shared.report()),
            Command::MovePrimary { to } => move_primary(shared, to).await,
            Command::Recover => recover(shared).await,
        }
    };
    timeout(limit, running).await.unwrap_or_else(|_| {
        let late = format!("the expected node has not become the primary within {} s", limit.as_secs());
        Answer::Failed([vec![late], shared.report().problems].concat().join("; "))
    })
}

async fn move_primary(shared: &Shared, to: Option<String>) -> Answer {
    let topology = shared.topology();
    let names: Vec<&str> = topology.members().map(|(_, member)| member.name.as_str()).collect();
    if let Some(unknown) = to.as_deref().filter(|to| !names.contains(to)) {
        return Answer::Failed(format!("no node is named {unknown:?}; the nodes are {}", names.join(", ")));
    }
    let candidates = |nodes: &Nodes| -> Vec<usize> {
        nodes.up().filter(|(_, state)| state.is_candidate).map(|(node, _)| node).collect()
    };
    let name = |node: usize| shared.name(node);
    let target = |nodes: &Nodes| match &to {
        Some(to) => candidates(nodes).into_iter().find(|node| name(*node) == *to),
        None => nodes.successor(),
    };
    let can_decide =
        |nodes: &Nodes| target(nodes).is_some() || nodes.primary().is_none_or(|(node, _)| node != nodes.own);
    _ = timeout(CANDIDATE_MAX, shared.until(&can_decide)).await;
    let nodes = shared.nodes();
    let Some((primary, _)) = nodes.primary() else { return Answer::Failed("the store has no primary to move".into()) };
    if primary != shared.node {
        let passed_on = async {
            net::receive::<Answer>(&mut shared.dial(primary, Purpose::Command(Command::MovePrimary { to })).await?)
                .await
        };
        return passed_on.await.unwrap_or_else(|error| Answer::Failed(format!("cannot reach the primary: {error}")));
    }
    let Some(target) = target(&nodes) else {
        let names: Vec<String> = candidates(&nodes).into_iter().map(name).collect();
        let who = to.map_or_else(|| "no other node can".to_owned(), |name| format!("{name:?} cannot"));
        let others = if names.is_empty() {
            "see `isthmus storage nodes`".into()
        } else {
            format!("the candidates are {}", names.join(", "))
        };
        return Answer::Failed(format!("{who} become the primary now; {others}"));
    };
    if target != primary {
        shared.move_to.send_replace(Some(target));
        shared.until(&|nodes| nodes.primary().is_some_and(|(node, _)| node == target) && is_settled(nodes)).await;
        let is_compared = |nodes: &Nodes| {
            let voting: usize = nodes.serving().map(|(node, _)| nodes.voting_on(node)).sum();
            nodes.primary().is_some_and(|(_, primacy)| primacy.in_sync.len() >= voting)
        };
        drop(timeout(FOLLOW_MAX, shared.until(&is_compared)).await);
    }
    Answer::Done(shared.report())
}

fn is_settled(nodes: &Nodes) -> bool {
    nodes.serving().all(|(_, state)| state.role != NodeRole::Waiting)
}

async fn recover(shared: &Shared) -> Answer {
    let is_running = shared.consensus.borrow().is_some();
    if let Some(why) = recovery_obstacle(&shared.nodes(), is_running) {
        return Answer::Failed(why);
    }
    shared.recover.notify_one();
    shared
        .until(&|nodes| nodes.primary().is_some() && nodes.own().role != NodeRole::ReadOnly && is_settled(nodes))
        .await;
    let all_follow =
        |nodes: &Nodes| nodes.serving().all(|(_, state)| matches!(state.role, NodeRole::Primary | NodeRole::Follower));
    drop(timeout(FOLLOW_MAX, shared.until(&all_follow)).await);
    Answer::Done(shared.report())
}

fn recovery_obstacle(nodes: &Nodes, is_running: bool) -> Option<String> {
    if let Err(unconfigured) = nodes.attached_sets() {
        return Some(unconfigured.to_string());
    }
    Some(if nodes.up().any(|(_, state)| matches!(state.role, NodeRole::Primary | NodeRole::Follower)) {
        "the store has a primary, and needs no recovery".into()
    } else if !nodes.has_majority(|state| state.store.is_some()) {
        format!(
            "too few nodes are up; start a replacement with empty drives for each lost node first{}",
            report::if_pool_is_lost(nodes)
        )
    } else if let Some(lack) = report::too_few_drives(nodes) {
        format!("{lack}{}", report::if_pool_is_lost(nodes))
    } else if !is_running || !nodes.voters().contains(&nodes.own) || nodes.clock_error(nodes.own).is_some() {
        let others = nodes.voters().filter(|node| *node != nodes.own);
        let names: Vec<&str> = others.map(|node| nodes.topology.member(node).name.as_str()).collect();
        format!("this node cannot become the primary; run the command on one of {}", names.join(", "))
    } else {
        return None;
    })
}
