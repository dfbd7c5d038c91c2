//! Connects the Bucket and BucketAccess resources of all namespaces to the replicator's `teams` service, while this
//! process is the leader.
//!
//! `listing` watches the resources, and `assignment` selects those of this site. The service receives them together with
//! the teams' `own_keys`. Its outcome becomes `secrets`, and the `status` that `writer` sends. Every term of
//! leadership begins with new lists, so that a new leader never applies older resources than its predecessor did.
//!
//! There are no finalizers. The store keeps the bindings, and releases those that are missing from a complete list.
mod assignment;
mod listing;
mod own_keys;
mod requests;
mod secrets;
mod writer;

use super::Controller;
use super::status::team::{self as status, Watches};
use assignment::{Assigned, Duty, Offer};
use isthmus_replicator::Replicator;
use isthmus_report::teams::ClaimReport;
use isthmus_report::{Kind, Leadership};
use isthmus_rule::Resources;
use isthmus_rule::claims::{self, Claims};
use isthmus_rule::watch_kube::cluster::Cluster;
use listing::Listing;
use own_keys::OwnKeys;
use requests::refresh_interval;
use secrets::Secrets;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use writer::Writer;

/// Changes within this time are handled together, because `kubectl apply` sends resources one after the other.
const DEBOUNCE_INTERVAL: Duration = Duration::from_millis(50);
/// The longest pause between passes, after which failed requests are repeated.
const TICK: Duration = Duration::from_secs(2);

/// Serves the teams' resources of one site.
pub struct TeamController {
    cluster: Cluster,
    site: Arc<Replicator>,
    watches: watch::Sender<Watches>,
    rules: watch::Receiver<Resources>,
    leadership: watch::Receiver<Leadership>,
}

/// The state that is kept between the passes of one term.
#[derive(Default)]
struct TeamState {
    own_keys: OwnKeys,
    secrets: Secrets,
    writer: Writer,
}

impl TeamController {
    /// Creates the companion of `controller`, or returns `None` if the cluster has no BucketClass kind.
    pub fn new(controller: &Controller, cluster: &Cluster) -> Option<Self> {
        cluster.kinds().contains(&Kind::BucketClass.word()).then(|| TeamController {
            cluster: cluster.clone(),
            site: controller.services.site.clone(),
            watches: controller.services.team_watches.clone(),
            rules: controller.rules.clone(),
            leadership: controller.leadership.clone(),
        })
    }

    /// Runs until the election ends.
    pub async fn run(self) {
        let worker = Worker::start("team-resources");
        let mut leadership = self.leadership.clone();
        loop {
            worker.wait("until this process is the leader");
            if leadership.wait_for(|leader| leader.is_ours).await.is_err() {
                return;
            }
            let has_ended = tokio::select! {
                () = self.lead(&worker) => false,
                has_ended = async { leadership.wait_for(|leader| !leader.is_ours).await.is_err() } => has_ended,
            };
            self.site.teams.claims.send_replace(None);
            self.watches.send_replace(Watches::Starting);
            if has_ended {
                return;
            }
        }
    }

    /// Watches and serves the resources. It never returns.
    async fn lead(&self, worker: &Worker) {
        let classes = Listing::new(Kind::BucketClass, Offer::of);
        let buckets = Listing::new(Kind::Bucket, |object| claims::bucket(object).1);
        let accesses = Listing::new(Kind::BucketAccess, |object| claims::access(object).1);
        let changed = Notify::new();
        let has_class = || !self.rules.borrow().classes(self.site.site_name()).is_empty();
        let serve = async {
            let site = format!("{}/{}", self.cluster.namespace, self.site.site_name());
            let mut outcomes = self.site.teams.outcome.subscribe();
            let mut state = TeamState::default();
            loop {
                let watches = buckets.state().max(accesses.state()).max(classes.state());
                self.watches.send_replace(watches.clone());
                let all = classes.all().zip(buckets.all()).zip(accesses.all());
                let assigned =
                    all.map(|((classes, buckets), accesses)| Assigned::to(&site, &classes, buckets, accesses));
                if assigned.is_none() && !has_class() {
                    worker.wait("until there is a BucketClass");
                } else if worker.pass(self.pass(&site, &watches, assigned, &mut state)).await {
                    changed.notify_one();
                }
                tokio::select! {
                    () = changed.notified() => {}
                    Ok(()) = outcomes.changed() => {}
                    () = sleep(TICK) => {}
                }
                sleep(DEBOUNCE_INTERVAL).await;
            }
        };
        let client = &self.cluster.client;
        tokio::select! {
            () = serve => {}
            () = classes.follow(client, &changed, &has_class) => {}
            () = buckets.follow(client, &changed, &has_class) => {}
            () = accesses.follow(client, &changed, &has_class) => {}
        }
    }

    /// Publishes the claims, and writes what is known about them. Returns whether Secrets are left for the next pass.
    async fn pass(&self, site: &str, watches: &Watches, assigned: Option<Assigned>, state: &mut TeamState) -> bool {
        match watches {
            Watches::Running => {}
            Watches::Starting => worker::postpone("until the teams' resources are listed"),
            Watches::Failing(error) | Watches::NotEnabled(error) => worker::fail_quietly(error),
        }
        let Some(Assigned { buckets, accesses }) = assigned else { return false };
        let claims = Claims {
            buckets: buckets.iter().map(|(_, it)| (it.id.clone(), it.value.clone())).collect(),
            accesses: accesses.iter().map(|(_, it)| (it.id.clone(), it.value.clone())).collect(),
            own_keys: state.own_keys.read(&self.cluster, &accesses).await,
            s3_authority: Some(format!("isthmus-s3.{}.svc:9000", self.cluster.namespace)),
            ..Claims::default()
        };
        if self.site.teams.claims.borrow().as_deref() != Some(&claims) {
            self.site.teams.claims.send_replace(Some(Arc::new(claims)));
        }

        let outcome = self.site.teams.outcome.borrow().clone();
        let reports = BTreeMap::from_iter(outcome.report.accesses.iter().map(|it| (revision(&it.claim), it)));
        let mut reported = Vec::new();
        let mut secrets = Vec::new();
        for (duty, access) in accesses.iter().filter(|(_, access)| !access.object.is_deleting) {
            let Some(&report) = reports.get(&access.revision()) else { continue };
            let credentials = outcome.secrets.get(&access.id).filter(|_| *duty == Duty::Serve);
            secrets.extend(credentials.map(|credentials| (access.clone(), credentials.clone())));
            reported.push((*duty, access, report, credentials));
        }
        let is_busy = state.secrets.write(&self.cluster.client, secrets).await;

        let mut round = state.writer.round(site, self.site.now_millis(), refresh_interval(buckets.len()));
        for (duty, access, report, credentials) in reported {
            if let Some(written) = credentials.map_or(Some(Ok(())), |_| state.secrets.result(&access.object.uid)) {
                round.set(access, duty, status::access(report, written.err()));
            }
        }
        let reports = BTreeMap::from_iter(outcome.report.buckets.iter().map(|it| (revision(&it.claim), it)));
        for (duty, bucket) in &buckets {
            if let Some(report) = reports.get(&bucket.revision()) {
                round.set(bucket, *duty, status::bucket(report));
            }
        }
        round.send(&self.cluster).await;
        is_busy
    }
}

/// The UID and generation that a report is about.
fn revision(report: &ClaimReport) -> (&str, u64) {
    (&report.uid, report.generation)
}
