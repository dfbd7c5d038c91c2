//! What the controller uses of the replicator. No other part of the controller knows [`Replicator`].
use super::Controller;
use super::status::Writer;
use super::status::team::Watches;
use async_trait::async_trait;
use isthmus_replicator::Replicator;
use isthmus_replicator::drill::DrillRunner;
use isthmus_replicator::operations::failover::Failover;
use isthmus_replicator::operations::jobs::Jobs;
use isthmus_replicator::operations::teams::Teams;
use isthmus_replicator::state::store_users::UserStates;
use isthmus_report::site_replication::SiteReplicationReport;
use isthmus_report::{Leadership, LinkReport, SiteSnapshot};
use isthmus_rule::watch_directory::Snapshot;
use isthmus_rule::watch_kube::Objects;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The services that reconcilers act on. Each reconciler is given only the one that it needs.
pub struct Services {
    pub(super) site: Arc<dyn SiteState>,
    pub(super) jobs: Arc<Jobs>,
    pub(super) drills: Arc<DrillRunner>,
    pub(super) failover: Arc<Failover>,
    pub(super) teams: Arc<Teams>,
    pub(super) team_watches: watch::Sender<Watches>,
    pub(super) users: Option<watch::Receiver<UserStates>>,
}

impl Services {
    /// Selects the services of a replicator. Without `users`, StoreUser resources get no status.
    pub fn new(replicator: Arc<Replicator>, users: Option<watch::Receiver<UserStates>>) -> Self {
        Services {
            jobs: replicator.jobs.clone(),
            drills: replicator.drill_runner.clone(),
            failover: replicator.failover.clone(),
            teams: replicator.teams.clone(),
            team_watches: watch::Sender::new(Watches::Starting),
            site: replicator,
            users,
        }
    }
}

/// Read-only access to the state of a site. The methods are those of [`Replicator`].
#[async_trait]
pub(super) trait SiteState: Send + Sync {
    fn site_name(&self) -> &str;
    fn now_millis(&self) -> u64;
    fn snapshot(&self) -> SiteSnapshot;
    fn members(&self) -> SiteReplicationReport;
    async fn others(&self) -> Vec<LinkReport>;
    async fn has_left(&self, rule_uid: &str) -> bool;
}

#[async_trait]
impl SiteState for Replicator {
    fn site_name(&self) -> &str {
        Replicator::site_name(self)
    }
    fn now_millis(&self) -> u64 {
        Replicator::now_millis(self)
    }
    fn snapshot(&self) -> SiteSnapshot {
        Replicator::snapshot(self)
    }
    fn members(&self) -> SiteReplicationReport {
        self.members.report()
    }
    async fn others(&self) -> Vec<LinkReport> {
        Replicator::others(self).await
    }
    async fn has_left(&self, rule_uid: &str) -> bool {
        Replicator::has_left(self, rule_uid).await
    }
}

/// Runs the controller for a replicator, without the status of StoreUser resources.
pub struct Leader {
    pub replicator: Arc<Replicator>,
    pub objects: watch::Receiver<Option<Arc<Objects>>>,
    pub rules: watch::Receiver<Snapshot>,
    pub leadership: watch::Receiver<Leadership>,
    pub writer: Writer,
}

impl Leader {
    /// Runs the controller until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let Leader { replicator, objects, rules, leadership, writer } = self;
        Controller { services: Services::new(replicator, None), objects, rules, leadership, writer }.run(stop).await;
    }
}
