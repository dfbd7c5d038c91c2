//! Connects a replicator to the Kubernetes API server. It checks the server first and starts the watches before any port is
//! bound. If this process is the leader, it does the leader's work until the links have drained. Used by
//! `process/replication.rs`.
use super::Failed;
use super::Failed::{Configuration, Unprepared};
use super::own_site::{identity, own_site};
use anyhow::Context;
use isthmus_config as config;
use isthmus_controller::lease::{Election, ElectionTiming, journal_kind};
use isthmus_controller::status::Writer;
use isthmus_controller::{Controller, Services, TeamController};
use isthmus_journal as journal;
use isthmus_replicator::Replicator;
use isthmus_replicator::monitoring::external_site;
use isthmus_replicator::state::store_users::UserStates;
use isthmus_report::{Kind, Leadership};
use isthmus_rule::refs::Refs;
use isthmus_rule::watch_kube::cluster::{self, Cluster};
use isthmus_rule::watch_kube::secrets::Secrets;
use isthmus_rule::watch_kube::{self, Judge, Objects, Outputs, site_file};
use isthmus_rule::{Resources, SiteDoc};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::Clock;
use storage_core::identity::Identity;
use storage_core::worker;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// Pause before trying again, while the API server is unreachable or the Site does not exist yet.
const PAUSE: Duration = Duration::from_secs(1);

/// How long the leader's work may take to end: it needs one write, and to give back the Lease.
const DUTIES_END_MAX: Duration = Duration::from_secs(5);

/// The running watches on a Kubernetes API server.
pub struct Watching {
    pub cluster: Cluster,
    pub tell: watch::Sender<Resources>,
    lease: String,
    /// The kind of journal that this process uses.
    journal: &'static str,
    /// The state of the leader election.
    leadership: watch::Sender<Leadership>,
    objects: watch::Receiver<Option<Arc<Objects>>>,
    /// The tasks of the election and the leader.
    duties: TaskTracker,
    /// Ends the watch when this value is dropped.
    _stop: DropGuard,
}

impl Watching {
    /// Waits for the API server, checks the CRDs and permissions, and starts watching resources. `accepted` holds the
    /// resources saved in the journal.
    ///
    /// # Errors
    /// No API server is configured, or CRDs or RBAC permissions are missing.
    pub(super) async fn begin(
        settings: &config::Kubernetes,
        journal: &journal::Settings,
        accepted: Vec<(u64, String)>,
        refs: Refs,
    ) -> Result<Watching, Failed> {
        let cluster = Cluster::connect(settings).await.map_err(|e| Configuration(e.into()))?;
        let rights = cluster::rights(&settings.lease);
        let site_text = settings.site_file.as_ref().and_then(|file| std::fs::read(file).ok());
        let mut last_reason = String::new();
        loop {
            let checked = match (cluster.check(&rights).await, &settings.site_file) {
                (Ok(()), Some(file)) => site_file::apply(&cluster, file).await,
                (checked, _) => checked,
            };
            match checked {
                Ok(()) => break,
                Err(e @ cluster::Error::Away(_)) => {
                    let message = "Waiting for the API server; replication starts once the rules have been read.";
                    log_once(&mut last_reason, e.to_string(), message);
                    tokio::time::sleep(PAUSE).await;
                }
                Err(e) => return Err(Unprepared(anyhow::Error::from(e).context("cannot use the API server"))),
            }
        }
        let journal = if matches!(journal, journal::Settings::Postgres(_)) { "PostgreSQL" } else { "SQLite" };
        journal_kind::wait_for_other_kind(&cluster, &settings.lease, journal, ElectionTiming::default()).await;
        let secrets = Secrets::new(refs.clone(), !settings.watches_secrets);
        let (tell, _) = watch::channel(Resources::default());
        let (tell_objects, objects) = watch::channel(None);
        let stop = CancellationToken::new();
        if let Some(file) = &settings.site_file {
            let following = site_file::follow(cluster.clone(), file.clone(), site_text);
            tokio::spawn(stop.clone().run_until_cancelled_owned(following));
        }
        let outputs = Outputs { objects: tell_objects, rules: tell.clone() };
        let judged = Judge::restore(accepted);
        let watched = refs.watched(settings.watches_secrets);
        let watching = watch_kube::watch(cluster.clone(), judged, watched, Some(secrets), outputs, stop.clone());
        tokio::spawn(worker::inherit(watching));
        let lease = settings.lease.clone();
        let leadership = watch::channel(Leadership::default()).0;
        let duties = TaskTracker::new();
        Ok(Watching { cluster, tell, lease, journal, leadership, objects, duties, _stop: stop.drop_guard() })
    }

    /// Returns a watch channel with the current snapshot of the resources.
    pub fn rules(&self) -> watch::Receiver<Resources> {
        self.tell.subscribe()
    }

    /// Waits for the Site resource and its Secrets, because `kubectl apply` may create them after the pod.
    pub(super) async fn own_site(&self, settings: &config::Replicator, refs: &Refs) -> (SiteDoc, Arc<Identity>) {
        let mut objects = self.objects.clone();
        let mut last_reason = String::new();
        loop {
            // This fails only if the watch has ended, which happens with the process.
            let _ = objects.wait_for(Option::is_some).await;
            let snapshot = self.tell.borrow().clone();
            let site = match own_site(&snapshot, settings) {
                Ok(site) => {
                    let own = identity(&site, refs).await.context("cannot read the site's certificate");
                    let store = match &site.external {
                        Some(store) => external_site::settings(refs, store).await.map(drop).map_err(|why| {
                            anyhow::anyhow!("check the Secret and the CA that spec.store.s3 names: {why}")
                        }),
                        None => Ok(()),
                    };
                    store.and(own).map(|identity| (site, identity))
                }
                Err(e) => Err(e),
            };
            match site {
                Ok(site) => return site,
                Err(e) => log_once(&mut last_reason, format!("{e:#}"), "Waiting for the Site and its certificate."),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Whether the status of a Peer shows that this site has been connected to another site. Unlike the journal, the status
    /// survives the loss of all volumes.
    pub(super) fn has_seen_peers(&self) -> bool {
        let objects = self.objects.borrow();
        let resources = objects.iter().flat_map(|all| all.values());
        let mut sites = resources.filter(|o| o.kind == Kind::Peer.word() && o.spec["type"] != "S3");
        sites.any(|peer| peer.status.json()["lastSeenTime"].is_string())
    }

    /// Returns a watch channel with the state of the leader election, as last seen by this process.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    /// Takes part in the Kubernetes leader election until `drained` is cancelled. While elected, this process does the
    /// leader's work, such as writing the status of resources.
    pub(super) fn lead(
        &self,
        process: String,
        replicator: Arc<Replicator>,
        users: watch::Receiver<UserStates>,
        clock: Arc<dyn Clock>,
        drained: CancellationToken,
    ) {
        let (tell, leadership) = (self.leadership.clone(), self.leadership());
        // Begins with the name of the pod if there is one, since people look for that.
        let me = match std::env::var("HOSTNAME") {
            Ok(host) if !host.is_empty() => format!("{host}_{process}"),
            _ => process,
        };
        let election = Election::new(&self.cluster, &self.lease, me.clone(), ElectionTiming::default(), clock, tell);
        let writer = Writer::new(self.cluster.clone(), &me);
        let (objects, rules) = (self.objects.clone(), self.rules());
        self.duties.spawn(worker::inherit(election.announcing(self.journal).run(drained.clone())));
        let users = self.cluster.may_write_status(Kind::User.word()).then_some(users);
        let controller = Controller { services: Services::new(replicator, users), objects, rules, leadership, writer };
        if let Some(teams) = TeamController::new(&controller, &self.cluster) {
            self.duties.spawn(worker::inherit(drained.clone().run_until_cancelled_owned(teams.run())));
        }
        self.duties.spawn(worker::inherit(controller.run(drained)));
    }
}

impl Watching {
    /// Waits briefly for the leader Lease to be released at shutdown.
    pub(super) async fn ended(&self) {
        self.duties.close();
        if tokio::time::timeout(DUTIES_END_MAX, self.duties.wait()).await.is_err() {
            tracing::warn!("The leader's tasks did not stop in time; the Lease will expire instead of being released.");
        }
    }
}

/// Logs why the process is waiting, once for each reason.
fn log_once(last_reason: &mut String, why: String, what: &str) {
    if *last_reason != why {
        tracing::warn!(why, "{what}");
        *last_reason = why;
    }
}
