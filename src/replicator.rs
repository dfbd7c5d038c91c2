//! The replicator of one site. For each new rule set it starts, updates and stops one link per rule and peer. It also
//! keeps one connection (called a "line" in the code) to each peer, and reports the site's status.
//!
//! This module owns the tasks and performs the I/O; `crate::link` makes the decisions about each version. Status
//! reports never wait for a peer. `role/replication.rs` creates and runs the replicator.
pub mod accepted_documents;
pub mod admin;
pub mod compare;
mod connections;
mod consumers;
mod destinations;
pub mod drill;
pub mod elsewhere;
pub mod health;
mod links;
pub mod read;
pub mod receive;
pub mod refill;
pub mod resources;
pub mod run;
pub mod send;
pub mod store_users;

use crate::peer::client::{Dial, PeerClient};
use crate::report::{LinkReport, OtherCertificates, ProblemReport, SiteReport, Validity, VerifyReport};
use crate::rule::plan::LinkName;
use crate::rule::refs::Refs;
use crate::rule::watch_directory::Snapshot;
use crate::rule::{Destination, Rule, RuleSet, SiteDoc};
use crate::shutdown;
use crate::store::{Cursor, Destinations, Store};
use accepted_documents::AcceptedDocuments;
use admin::suspend::Suspensions;
use compare::job::Jobs;
use connections::PeerLine;
use drill::Drills;
use health::Health;
use links::{LinkHandle, foreign_report};
use receive::{SiteReceiver, stale_pieces};
use refill::Refill;
use resources::SiteResources;
use send::limits::SiteLimits;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use storage_engine::identity::Identity;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long the lines and the journal may take to end once the links have drained. Both need only a moment: a line
/// closes its connection, the journal writes one row.
const LINES_END_MAX: Duration = Duration::from_secs(5);
/// How often the suspensions are read from the journal again: a person may have given the command to another
/// replicator of the site.
const SUSPENSIONS_EVERY: Duration = Duration::from_secs(2);

#[derive(Default)]
struct ReplicatorState {
    lines: BTreeMap<String, PeerLine>,
    links: BTreeMap<LinkName, LinkHandle>,
    /// Links that were stopped and may still be draining.
    ending: BTreeMap<LinkName, JoinHandle<()>>,
    /// The rule set that was carried out last.
    in_force: RuleSet,
    /// What people have suspended, for reports.
    suspensions: Suspensions,
    /// The last comparison of each rule, by its name.
    verifies: BTreeMap<String, watch::Receiver<VerifyReport>>,
}

/// The replicator of one site.
pub struct Replicator {
    /// Name of the Site document.
    site: String,
    /// Its siteID.
    site_id: String,
    shared: SiteResources,
    refs: Refs,
    /// Opens connections to peers.
    dial: Arc<dyn Dial>,
    /// Certificate and trusted CAs of the peer listener.
    listener: Arc<Identity>,
    /// Certificates of the other listeners of this process.
    other_certificates: OtherCertificates,
    rules: watch::Receiver<Snapshot>,
    receive: Arc<SiteReceiver>,
    tasks: TaskTracker,
    state: Mutex<ReplicatorState>,
    /// What people have suspended. Locked while the journal is read or written, so that two commands cannot mix.
    suspensions: tokio::sync::Mutex<Suspensions>,
    /// Wakes [`Replicator::run`] to plan the links again: suspensions or drills have changed.
    replan: Notify,
    /// The jobs in the journal.
    jobs: watch::Sender<Jobs>,
    /// Where the buckets are replicated to; `None` until the rules are known.
    destinations: watch::Sender<Option<Destinations>>,
    /// Bandwidth and transfer limits that links share.
    limits: SiteLimits,
    /// The failover drills this site takes part in.
    drills: Arc<Drills>,
    /// What is known of losses of data, here and at the peers.
    refill: Arc<Refill>,
    /// State of the own store and the journal, as of the last look.
    health: Arc<Health>,
    ready: AtomicBool,
    /// Cancelled when the replicator stops. It ends comparisons; what they have repaired stays.
    stopping: CancellationToken,
}

impl Replicator {
    /// Creates a replicator without starting any task.
    pub fn new(
        site: &SiteDoc,
        shared: SiteResources,
        refs: Refs,
        listener: Arc<Identity>,
        rules: watch::Receiver<Snapshot>,
    ) -> Self {
        let (site, site_id) = (site.name.clone(), site.site_id.clone());
        let drills = Arc::<Drills>::default();
        let refill = Refill::new(shared.store.clone(), shared.journal.clone(), shared.clock.clone());
        let refill = Arc::new(refill);
        let receive = Arc::new(SiteReceiver {
            site_id: site_id.clone(),
            rules: rules.clone(),
            store: shared.store.clone(),
            journal: shared.journal.clone(),
            clock: shared.clock.clone(),
            metrics: shared.metrics.clone(),
            epochs: Mutex::default(),
            drills: drills.clone(),
            refill: refill.clone(),
            conflicts: 0.into(),
            refused: 0.into(),
        });
        Replicator {
            site,
            site_id,
            shared,
            refs,
            dial: Arc::new(PeerClient),
            listener,
            other_certificates: Arc::new(Vec::new),
            rules,
            receive,
            tasks: TaskTracker::new(),
            state: Mutex::default(),
            suspensions: tokio::sync::Mutex::default(),
            replan: Notify::new(),
            jobs: watch::Sender::default(),
            destinations: watch::Sender::default(),
            limits: SiteLimits::default(),
            drills,
            refill,
            health: Arc::default(),
            ready: AtomicBool::new(false),
            stopping: CancellationToken::new(),
        }
    }

    /// Replaces TCP with another transport for connections to peers.
    pub fn dialling(mut self, dial: Arc<dyn Dial>) -> Self {
        self.dial = dial;
        self
    }

    /// Adds the certificates of the process's other listeners to the site's status report.
    pub fn also_showing(mut self, others: OtherCertificates) -> Self {
        self.other_certificates = others;
        self
    }

    /// Records the position at which the local change feed ended before this process accepted writes. Data loss is detected
    /// from this position, because new writes would move the end forward and hide the loss.
    pub fn store_ended_at(&self, end: Cursor) {
        self.refill.store_ended_at(end);
    }

    /// The handler to which the peer listener passes incoming versions.
    pub fn receiver(&self) -> Arc<SiteReceiver> {
        self.receive.clone()
    }

    /// This site's local store.
    pub fn store(&self) -> &Arc<dyn Store> {
        &self.shared.store
    }

    /// Applies each new rule set until `stop` is cancelled, then drains the links while their connections are still open. A
    /// link that has not drained after [`shutdown::DRAIN`] is logged and aborted. Its in-flight versions are resent after a
    /// restart. Dropping this future aborts the links too.
    pub async fn run(&self, stop: CancellationToken) {
        let stopping = self.stopping.clone();
        tokio::join!(
            self.replicate(stop),
            stopping.run_until_cancelled(self.carry_jobs()),
            stopping.run_until_cancelled(destinations::publish(&*self.shared.store, self.destinations.subscribe())),
            stopping.run_until_cancelled(self.fetch_own_versions()),
            stopping.run_until_cancelled(self.drop_left_consumers())
        );
    }

    async fn replicate(&self, stop: CancellationToken) {
        let mut rules = self.rules.clone();
        // Claims are renewed until the last link has drained and released its own.
        let (drained, claims) = (CancellationToken::new(), self.shared.claims.clone());
        let until_drained = drained.clone();
        let renewals = tokio::spawn(async move { claims.keep(until_drained).await });
        let forget_pieces =
            stale_pieces::forget(self.shared.store.clone(), self.rules.clone(), self.shared.clock.clone());
        self.tasks.spawn(self.stopping.clone().run_until_cancelled_owned(forget_pieces));
        let watch_health = self.health.clone().watch(self.shared.store.clone(), self.shared.journal.clone());
        self.tasks.spawn(self.stopping.clone().run_until_cancelled_owned(watch_health));
        let mut documents = AcceptedDocuments::default();
        stop.run_until_cancelled(self.first_suspensions()).await;
        self.refill.judge_start().await;
        while !stop.is_cancelled() {
            let Snapshot { rules: mut set, accepted, .. } = rules.borrow_and_update().clone();
            self.state().suspensions.lay_over(&mut set);
            self.drills.lay_over(&mut set, &self.site);
            self.destinations.send_replace(Some(destinations::of(&set, &self.site)));
            self.carry_out(set).await;
            if let Err(e) = documents.keep(&*self.shared.journal, &accepted).await {
                tracing::warn!(error = %e, "Cannot save the accepted resources in the journal; will retry at the next resource change.");
            }
            self.ready.store(true, Ordering::Relaxed);
            tokio::select! {
                () = stop.cancelled() => {}
                changed = rules.changed() => if changed.is_err() { break },
                () = self.other_suspensions() => {}
            }
        }
        self.ready.store(false, Ordering::Relaxed);
        self.stopping.cancel();
        self.drain_links().await;
        self.state().lines.values().for_each(|line| line.stop());
        drained.cancel();
        self.tasks.close();
        let ended = async {
            // It fails only by a panic, which ends the process.
            let _ = renewals.await;
            self.tasks.wait().await;
        };
        if timeout(LINES_END_MAX, ended).await.is_err() {
            tracing::warn!("Timed out closing the peer connections or the journal; shutting down anyway.");
        }
    }

    /// Waits until the suspensions are read from the journal: before that no link may send.
    async fn first_suspensions(&self) {
        while let Err(e) = self.read_suspensions().await {
            tracing::warn!(error = %e, "Cannot read suspensions from the journal; links will start once it is readable.");
            tokio::time::sleep(SUSPENSIONS_EVERY).await;
        }
    }

    /// Returns when suspensions have changed, here or at another replicator of the site.
    async fn other_suspensions(&self) {
        loop {
            match timeout(SUSPENSIONS_EVERY, self.replan.notified()).await {
                Ok(()) => return,
                // If the journal does not answer, its links report that; the suspensions known so far stay.
                Err(_) => {
                    if self.read_suspensions().await.unwrap_or(false) {
                        return;
                    }
                }
            }
        }
    }

    /// Lets every link, those of former rules too, finish and record what is in flight; cuts those that take too
    /// long.
    async fn drain_links(&self) {
        let (links, ending) = {
            let mut state = self.state();
            (std::mem::take(&mut state.links), std::mem::take(&mut state.ending))
        };
        // A link drains once its last command sender is dropped.
        let links = links.into_iter().map(|(name, link)| (name, link.task));
        let mut draining: Vec<_> = links.chain(ending).collect();
        let by = Instant::now() + shutdown::DRAIN;
        for (name, task) in &mut draining {
            if timeout_at(by, &mut *task).await.is_err() {
                tracing::warn!(rule = %name.rule, peer = %name.peer, "Link did not drain within {}s; in-flight versions will be resent after the restart.", shutdown::DRAIN.as_secs());
                task.abort();
            }
        }
    }

    /// Name of the Site resource this process serves.
    pub fn site_name(&self) -> &str {
        &self.site
    }

    /// Returns the current time by this process's clock, in Unix milliseconds.
    pub fn now_millis(&self) -> u64 {
        self.shared.clock.now_millis()
    }

    /// Whether any link of this rule is running or still shutting down in this process.
    pub fn runs_links_of(&self, rule_uid: &str) -> bool {
        let mut state = self.state();
        state.ending.retain(|_, task| !task.is_finished());
        state.links.keys().chain(state.ending.keys()).any(|name| name.rule == rule_uid)
    }

    /// Whether a deleted rule has been fully cleaned up, with no link running here or recorded in the journal.
    pub async fn has_left(&self, rule_uid: &str) -> bool {
        !self.runs_links_of(rule_uid)
            && self.shared.journal.links(Some(rule_uid)).await.is_ok_and(|links| links.is_empty())
    }

    /// Whether the first rule set has been applied and the process is not shutting down.
    pub fn is_ready(&self) -> bool {
        self.ready.load(Ordering::Relaxed)
    }

    /// Returns the full status report of this site.
    pub fn report(&self) -> SiteReport {
        let state = self.state();
        let snapshot = self.rules.borrow();
        let documents = &snapshot.rules;
        let named =
            documents.links_of(&self.site).map(|(rule, to)| ((rule.name.as_str(), to.peer.as_str()), (rule, to)));
        let by_names: BTreeMap<_, (&Rule, &Destination)> = named.collect();
        let with_rule = |mut report: LinkReport| {
            if let Some((rule, destination)) = by_names.get(&(report.rule.as_str(), report.peer.as_str())) {
                report.suspended = state.suspensions.why(documents, rule, destination);
                report.rpo_seconds = rule.rpo_millis.map(|ms| ms as f64 / 1000.0);
            }
            report
        };
        let mut links: Vec<_> =
            state.links.iter().map(|(name, l)| with_rule(self.drills.with_cut(name, l.report()))).collect();
        links.sort_by(|a, b| (&a.rule, &a.bucket, &a.peer).cmp(&(&b.rule, &b.bucket, &b.peer)));
        let foreign = state.in_force.foreign.values().map(|doc| foreign_report(doc, &state.links));
        let now = self.shared.clock.now_millis();
        SiteReport {
            site: self.site_id.clone(),
            peers: state.lines.values().map(|line| line.report(now)).chain(foreign).collect(),
            links,
            problems: snapshot.problems.iter().map(ProblemReport::from).collect(),
            conflicts: self.receive.conflicts.load(Ordering::Relaxed),
            frames_refused: self.receive.refused.load(Ordering::Relaxed),
            store_error: self.shared.store.trouble(),
            refill: self.refill.report(),
            store: self.health.store.get(),
            journal: self.health.journal.get(),
            certificate: self.listener.valid_millis().map(Validity::from),
            certificate_uri: self.listener.uri(),
            authorities: self.listener.authorities_valid_millis().map(Validity::from),
            other_certificates: self.certificates_elsewhere(),
            unneeded_consumers: consumers::unneeded(documents, self.health.consumers.get().unwrap_or_default()),
            last_drill: self.drills.last.get(),
        }
    }

    /// All metrics in OpenMetrics text.
    pub fn metrics_text(&self) -> String {
        self.shared.metrics.encode(&self.report())
    }

    fn state(&self) -> MutexGuard<'_, ReplicatorState> {
        self.state.lock().expect("the lock is not poisoned")
    }
}
