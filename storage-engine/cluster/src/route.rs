//! Decides where this node sends requests, and tells the other nodes about its role and its drives.
mod uploads;

pub use uploads::ClientUploads;

use crate::hosts::Hosts;
use crate::primary::Primary;
use crate::reader::Readers;
use crate::shared::Shared;
use crate::state::pools::PoolStage;
use crate::state::{Nodes, key_id};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_node::Standby;
use storage_object::cluster::{ClusterView, NodeRole};
use storage_object::pools::PoolId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const TICK: Duration = Duration::from_millis(100);
/// How long requests wait for a new primary while an election is possible, and while it is not.
const ELECTION_WAIT: Duration = Duration::from_secs(5);
const MINORITY_WAIT: Duration = Duration::from_secs(1);
/// How often the configuration is compared and problems are logged.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);

/// Where a request goes.
#[derive(Clone, Default)]
pub enum Route {
    Here(Arc<Primary>),
    /// Forward the request to the primary on the node with this ID.
    To(usize),
    /// Hold the request, because a primary is expected soon.
    #[default]
    Wait,
    ReadOnly,
}

impl PartialEq for Route {
    fn eq(&self, other: &Route) -> bool {
        match (self, other) {
            (Route::Here(a), Route::Here(b)) => Arc::ptr_eq(a, b),
            (Route::To(a), Route::To(b)) => a == b,
            _ => self.role() == other.role(),
        }
    }
}

impl Route {
    fn role(&self) -> NodeRole {
        match self {
            Route::Here(_) => NodeRole::Primary,
            Route::To(_) => NodeRole::Follower,
            Route::Wait => NodeRole::Waiting,
            Route::ReadOnly => NodeRole::ReadOnly,
        }
    }

    /// Returns the route of a node that is not the primary. `vacant` is how long the store has been without one.
    fn follower_route(nodes: &Nodes, vacant: Duration) -> Route {
        let wait = if nodes.has_majority(|_| true) { ELECTION_WAIT } else { MINORITY_WAIT };
        match nodes.primary() {
            Some((node, _)) if node != nodes.own => Route::To(node),
            _ if vacant < wait => Route::Wait,
            _ => Route::ReadOnly,
        }
    }
}

/// Keeps `route` and this node's state current until the future is dropped.
pub async fn follow(
    readers: &Readers,
    mut serving: watch::Receiver<Option<Arc<Primary>>>,
    route: &watch::Sender<Route>,
    uploads: &ClientUploads,
) {
    let shared = &readers.shared;
    let (mut changes, mut vacant_since) = (shared.nodes.subscribe(), None);
    loop {
        shared.is_responsive.store(true, Ordering::Relaxed);
        let nodes = changes.borrow_and_update().clone();
        let primary = serving.borrow_and_update().clone().filter(|primary| primary.has_lease());
        let primacy = primary.as_ref().map(|primary| primary.primacy());
        let vacant = vacant_since.get_or_insert_with(Instant::now).elapsed();
        let next = primary.map_or_else(|| Route::follower_route(&nodes, vacant), Route::Here);
        let role = next.role();
        if matches!(next, Route::Here(_) | Route::To(_)) {
            vacant_since = None;
            readers.release();
        }
        route.send_if_modified(|route| std::mem::replace(route, next) != *route);
        let hosts = readers.hosts.get().map(Hosts::all).unwrap_or_default();
        let fenced_term = hosts.iter().map(|(_, host)| host.fence().term).max().unwrap_or_default();
        let mut added_voting = BTreeMap::<PoolId, Vec<usize>>::new();
        for (set, host) in &hosts {
            added_voting.entry(set.pool).or_default().push(host.voting_drives());
        }
        let voting_by_set = added_voting.remove(&shared.pool().id).unwrap_or_default();
        // Missing directories have nothing to catch up with, and the drives of a new or removed pool hold nothing.
        let stages = nodes.stages();
        let attached = || hosts.iter().filter(|(set, _)| stages.of(set.pool) == Some(PoolStage::Attached));
        let has_caught_up = attached().next().is_some()
            && nodes.up().all(|(_, state)| !state.missed_by_uploads.contains(&shared.node))
            && nodes
                .primary()
                .is_some_and(|(_, primacy)| attached().all(|(_, host)| host.has_caught_up(&primacy.in_sync)));
        shared.update(|state| {
            (state.role, state.primacy) = (role, primacy);
            (state.fenced_term, state.voting_drives) = (fenced_term, voting_by_set.iter().sum());
            (state.voting_by_set, state.added_voting) = (voting_by_set, added_voting);
            state.missed_by_uploads = uploads.missing(&nodes);
            state.has_caught_up |= has_caught_up;
        });
        tokio::select! {
            Ok(()) = changes.changed() => {}
            Ok(()) = serving.changed() => {}
            () = sleep(TICK) => {}
        }
    }
}

/// Tells the other nodes which master keys and accounts this one has.
pub fn publish_configuration(shared: &Shared, standby: &Standby) {
    let keys = standby.objects().keys().held().keys.iter().map(|key| key_id(&key.name, &key.fingerprint())).collect();
    let digest = standby.accounts().configuration_digest();
    shared.update(|state| (state.master_keys, state.accounts_digest) = (keys, digest));
}

/// Publishes the configuration regularly, and logs each problem of this node or of the store that lasts.
pub async fn review(shared: &Shared, standby: &Standby) {
    let (mut previous, mut logged) = (Vec::new(), Vec::new());
    loop {
        sleep(REVIEW_INTERVAL).await;
        publish_configuration(shared, standby);
        let report = shared.report();
        let own = report.nodes.into_iter().filter(|node| node.name == report.reporter);
        let problems: Vec<String> = own.flat_map(|node| node.problems).chain(report.problems).collect();
        logged.retain(|problem| problems.contains(problem));
        for problem in problems.iter().filter(|problem| previous.contains(*problem)) {
            if !logged.contains(problem) {
                tracing::warn!(error = problem, "This node or its store needs attention.");
                logged.push(problem.clone());
            }
        }
        previous = problems;
    }
}
