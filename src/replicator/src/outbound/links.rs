//! Starts, updates and stops links when the active resources change. `run.rs` runs a single link.
use super::activity::{Activity, BucketWatch};
use super::compare::Comparer;
use super::compare::buckets::BucketWatcher;
use super::compare::proof::{Proof, Turns};
use super::compare::schedule::{PeerSchedule, Schedule};
use super::compare::verify::Comparison;
use super::connections::Connections;
use super::drill_registry::Drills;
use super::import::{self, Import, Sources};
use super::namesakes::NamesakeCheck;
use super::offers::{Courier, Offers};
use super::refill::Refill;
use super::resources::SiteResources;
use super::run::Command;
use super::run::gauges::{Gauges, Succession};
use super::run::owner::{self, LinkPath, Owner};
use super::run::question::LinkQuestion;
use super::send::early::LinkUploads;
use super::send::early::follow::SiteUploads;
use super::send::far_end::{Far, FarEnd};
use super::send::foreign::gate::Gate;
use super::send::import::Importer;
use super::send::limits::SiteLimits;
use super::send::link_watch::LinkWatch;
use crate::sharing::members::clearance::Clearance;
use crate::sharing::members::rule_windows::cloud_of;
use crate::state::signals::Subscription;
use crate::state::suspensions::SuspensionStore;
use crate::state::tasks::Tasks;
use isthmus_backend::external::ExternalStore;
use isthmus_backend::source::{self, Source};
use isthmus_report::cause::{Failure, JournalCause, PeerCause};
use isthmus_report::labels::LinkLabels;
use isthmus_report::{ConditionReport, LinkReport, PeerReport, ProofReport, ReasonCode};
use isthmus_rule::plan::{self, Change, LinkName, LinkView};
use isthmus_rule::refs::Refs;
use isthmus_rule::{FarDoc, ForeignDoc, Resources};
use isthmus_support::shutdown;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long a stopped link may take to end before a new link of the same name starts without waiting for it.
const END_MAX: Duration = Duration::from_secs(30);
/// The capacity of a link's command queue. Only operators cause commands, so there are few.
const COMMANDS: usize = 16;
/// How long a link may take to answer. It answers between two steps, and a step waits only for the local store.
const LINK_TIMEOUT: Duration = Duration::from_secs(5);

/// A link and its tasks.
struct LinkHandle {
    commands: mpsc::Sender<Command>,
    watch: LinkWatch,
    bucket: Arc<BucketWatch>,
    /// Why the destination is unreachable, if it is.
    failure: watch::Receiver<Option<Failure<PeerCause>>>,
    /// The journal error that stops the link, if there is one.
    journal_failure: watch::Receiver<Option<Failure<JournalCause>>>,
    /// For a link to an external S3 store, passes changes of the rule to its health check (gate).
    gate: Option<watch::Sender<LinkView>>,
    task: JoinHandle<()>,
    /// The settings for the link's background verification.
    compared: watch::Sender<Arc<Comparison>>,
    /// The result of the link's background verification.
    proof: watch::Receiver<Option<ProofReport>>,
    /// Stops the link's background verification, health check and bucket checks when it is dropped.
    _side_tasks: DropGuard,
    /// Tells a link to a site about the open writes of its bucket.
    _open_writes: Option<Subscription<LinkUploads>>,
}

/// The channels of the health check (gate) of a link to an external S3 store.
struct Gateway {
    far_end: Far,
    failure: watch::Receiver<Option<Failure<PeerCause>>>,
    gate: watch::Sender<LinkView>,
    conditions: watch::Receiver<Vec<ConditionReport>>,
}

impl LinkHandle {
    fn report(&self) -> LinkReport {
        let report = self.bucket.current(|| self.watch.report.borrow().clone());
        let proof = if report.is_pushed_here() { self.proof.borrow().clone() } else { None };
        let (dialect, requests_sent) = match &*self.watch.far_end.borrow() {
            Some(FarEnd::S3(end)) => (Some(end.target.kind().to_string()), Some(end.target.requests_sent())),
            _ => (None, None),
        };
        // Why nothing can be sent matters more than the last failure.
        let failure = if self.gate.is_some() { self.failure.borrow().clone() } else { None };
        let last_error = failure.map(String::from).or(report.last_error);
        let is_bucket_missing_at_peer = self.is_bucket_missing_at_peer();
        let report = LinkReport { proof, dialect, requests_sent, last_error, is_bucket_missing_at_peer, ..report };
        match &self.watch.importer {
            Some(importer) => import::report(importer, report, &self.watch.conditions.borrow()),
            None => report.under(&self.watch.conditions.borrow()),
        }
    }

    /// Whether the peer says that it lacks the link's bucket.
    fn is_bucket_missing_at_peer(&self) -> bool {
        // A missing local bucket blocks the link before any condition does, and a gate has its own reason code for a
        // missing target bucket.
        let is_blocked_here = self.watch.report.borrow().blocked_reason.is_some();
        self.gate.is_none() && !is_blocked_here && ReasonCode::BucketNotFound.is_among(&self.watch.conditions.borrow())
    }
}

/// A link of the applied rule set that has been started in this process. Another process may own it.
pub(crate) struct ActiveLink {
    pub name: LinkName,
    pub view: LinkView,
    pub watch: LinkWatch,
}

/// The links of a site, one per rule and peer.
pub(crate) struct Links {
    /// The name of the Site resource.
    site: String,
    shared: SiteResources,
    refs: Refs,
    pub(crate) drills: Arc<Drills>,
    offers: Arc<Offers>,
    suspensions: Arc<SuspensionStore>,
    refill: Arc<Refill>,
    comparer: Comparer,
    tasks: Tasks,
    /// The bandwidth and transfer limits that the links share.
    pub limits: SiteLimits,
    pub activity: Arc<Activity>,
    pub uploads: Arc<SiteUploads>,
    /// Set once the applied rules include every suspension. Until then, no link starts.
    pub may_start: watch::Sender<bool>,
    /// The external stores that imports read.
    sources: Sources,
    /// The pace of background verification, which the links share.
    pub(crate) turns: Arc<Turns>,
    state: Mutex<State>,
}

/// The fields share one lock because readers pair each link with its rule, and because a link that restarts moves from
/// `ending` to `links` in one step.
#[derive(Default)]
struct State {
    /// The rule set that was applied last, including suspensions and the rules of drills.
    applied: Arc<Resources>,
    links: BTreeMap<LinkName, LinkHandle>,
    /// Links that were stopped and may still be draining.
    ending: BTreeMap<LinkName, JoinHandle<()>>,
    /// The schedule of the bucket checks, by Peer name.
    bucket_checks: BTreeMap<String, Arc<PeerSchedule>>,
    /// Which link sets the gauges with these labels.
    successions: HashMap<LinkLabels, Arc<Mutex<Succession>>>,
}

impl Links {
    /// Creates an empty set of links for the Site resource named `site`.
    pub fn new(
        site: String,
        shared: SiteResources,
        refs: Refs,
        drills: Arc<Drills>,
        offers: Arc<Offers>,
        suspensions: Arc<SuspensionStore>,
        comparer: Comparer,
        tasks: Tasks,
    ) -> Self {
        let (limits, activity, state) = Default::default();
        let sources = Sources::new(shared.clone(), refs.clone(), tasks.clone());
        Links {
            sources,
            site,
            shared,
            refs,
            drills,
            offers,
            suspensions,
            refill: comparer.refill.clone(),
            comparer,
            tasks,
            limits,
            turns: Arc::default(),
            activity,
            uploads: Arc::default(),
            may_start: watch::Sender::new(false),
            state,
        }
    }

    /// Returns the rule set that was applied last.
    pub fn applied(&self) -> Arc<Resources> {
        self.state.lock().applied.clone()
    }

    /// Returns the links that the applied rule set defines, whether or not they have been started.
    pub fn views(&self) -> BTreeMap<LinkName, LinkView> {
        plan::links(&self.applied(), &self.site)
    }

    /// Returns the started links of the applied rule set, ordered by name.
    pub fn active(&self) -> Vec<ActiveLink> {
        let state = self.state.lock();
        let active = |(name, view)| Some(ActiveLink { watch: state.links.get(&name)?.watch.clone(), name, view });
        plan::links(&state.applied, &self.site).into_iter().filter_map(active).collect()
    }

    /// Returns the channels of a link, or `None` if it has not been started.
    pub fn watch(&self, name: &LinkName) -> Option<LinkWatch> {
        self.state.lock().links.get(name).map(|link| link.watch.clone())
    }

    /// Returns the side that a link reads.
    pub fn source(&self, name: &LinkName) -> Arc<dyn Source> {
        self.source_of(self.watch(name).and_then(|watch| watch.importer))
    }

    fn source_of(&self, importer: Option<Arc<Importer>>) -> Arc<dyn Source> {
        match importer {
            Some(importer) => importer,
            None => source::of(self.shared.store.clone()),
        }
    }

    /// Returns the handle of an import link, or `None` if it has not been started.
    pub fn import(&self, name: &LinkName) -> Option<Import> {
        let state = self.state.lock();
        let link = state.links.get(name)?;
        let view = link.gate.as_ref()?.borrow().clone();
        Import::new(view, link.watch.clone(), self.shared.clone())
    }

    /// Returns the import that writes a key of a local bucket, if there is one.
    pub fn importer_of(&self, bucket: &str, key: &str) -> Option<Arc<Importer>> {
        let mut imports = plan::imports(&self.applied(), &self.site).into_iter();
        let (name, _) =
            imports.find(|(_, view)| view.rule.bucket == bucket && key.starts_with(&view.rule.filter.prefix))?;
        self.watch(&name)?.importer
    }

    /// Returns the external stores that imports read, by Peer name.
    pub fn external_sources(&self) -> Vec<(String, Arc<ExternalStore>)> {
        self.sources.open()
    }

    /// Returns a link's destination if it is reachable, and the last error in reaching it. Returns `None` if the link has
    /// not been started.
    pub fn destination(&self, name: &LinkName) -> Option<(Option<FarEnd>, Option<String>)> {
        let state = self.state.lock();
        let link = state.links.get(name)?;
        Some((link.watch.far_end.borrow().clone(), link.failure.borrow().clone().map(String::from)))
    }

    /// Whether any link of this rule is running or still shutting down in this process.
    pub fn runs_links_of(&self, rule_uid: &str) -> bool {
        let (state, first) = (self.state.lock(), LinkName { rule: rule_uid.into(), peer: String::new() });
        let mut ending = state.ending.range(&first..).take_while(|(name, _)| name.rule == rule_uid);
        ending.any(|(_, task)| !task.is_finished())
            || state.links.range(&first..).next().is_some_and(|(name, _)| name.rule == rule_uid)
    }

    /// Returns the report of each started link, without the fields that `monitoring/link_status.rs` adds.
    pub fn reports(&self) -> Vec<LinkReport> {
        self.state.lock().links.iter().map(|(name, link)| self.drills.with_cut(name, link.report())).collect()
    }

    /// Whether any link waits because another process may own it.
    pub fn has_standby(&self) -> bool {
        self.state.lock().links.values().any(|link| link.watch.report.borrow().is_standby())
    }

    /// Returns the report of one link, or `None` if it has not been started.
    pub fn report(&self, name: &LinkName) -> Option<LinkReport> {
        self.state.lock().links.get(name).map(LinkHandle::report)
    }

    /// Asks every link that this process runs to measure its backlog, and waits until each has a measurement from `since`
    /// (Unix milliseconds) or later. Cancel-safe. It does not return while a link waits for the local store.
    pub async fn measure(&self, since: u64) {
        // One response of the store renews the measurements of all idle links.
        let is_confirmed = self.activity.has_many_links() && self.activity.confirm(since).await;
        let is_due = |link: &&LinkHandle| !is_confirmed || link.report().measured_at < since;
        let watches: Vec<LinkWatch> =
            self.state.lock().links.values().filter(is_due).map(|link| link.watch.clone()).collect();
        for route in watches.iter().filter_map(|watch| watch.route.borrow().clone()) {
            route.measure.notify_one();
        }
        for mut watch in watches {
            let is_final = |l: &LinkReport| l.measured_at >= since || l.measured_at > 0 && !l.is_pushed_here();
            // An error means that the link has ended.
            let _ = watch.report.wait_for(is_final).await;
        }
    }

    /// Returns the journal error of the first link that has one.
    pub fn journal_failure(&self) -> Option<Failure<JournalCause>> {
        self.state.lock().links.values().find_map(|link| link.journal_failure.borrow().clone())
    }

    /// Returns the status of each external S3 target.
    pub fn external_targets(&self) -> Vec<PeerReport> {
        let state = self.state.lock();
        state.applied.foreign.values().map(|doc| s3_target_report(doc, &state.links)).collect()
    }

    /// Sends an admin request to a running link. Returns `None` if this process does not own the link or the request timed
    /// out.
    pub async fn ask<T>(
        &self,
        name: &LinkName,
        question: impl FnOnce(oneshot::Sender<T>) -> LinkQuestion,
    ) -> Option<T> {
        let commands = self.state.lock().links.get(name).map(|l| l.commands.clone())?;
        let (reply, answer) = oneshot::channel();
        let exchange = async {
            commands.send(Command::Ask(question(reply))).await.ok()?;
            answer.await.ok()
        };
        timeout(LINK_TIMEOUT, exchange).await.ok().flatten()
    }

    /// Lets every link, including those of removed rules, finish and record what is in flight. A link that takes longer
    /// than [`shutdown::DRAIN`] is aborted.
    pub async fn drain(&self) {
        let (links, ending) = {
            let mut state = self.state.lock();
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

    /// Applies a new rule set by starting, updating and stopping links and rate limits. `connections` must already
    /// match `set`. The `successors` start or restart with the backlogs that they take over. Calls must not overlap.
    pub async fn apply(&self, set: Resources, successors: &BTreeSet<LinkName>, connections: &Connections) {
        let set = Arc::new(set);
        let old = std::mem::replace(&mut self.state.lock().applied, set.clone());
        self.state.lock().ending.retain(|_, task| !task.is_finished());
        self.state.lock().bucket_checks.retain(|_, schedule| Arc::strong_count(schedule) > 1);
        self.state.lock().successions.retain(|_, succession| Arc::strong_count(succession) > 1);
        self.limits.set(&set, &self.site);
        self.sources.apply(plan::imports(&set, &self.site).values());
        let (changes, views) = plan::changes(&old, &set, &self.site);
        for change in changes {
            match change {
                Change::Stop(name) => self.stop_link(name, Command::Remove).await,
                Change::Start(name) | Change::Alter(name) if successors.contains(&name) => {
                    self.stop_link(name.clone(), Command::Drain).await;
                    if let Some(view) = views.get(&name) {
                        self.start_link(name, view.clone(), true, connections);
                    }
                }
                Change::Start(name) => {
                    if let Some(view) = views.get(&name) {
                        self.start_link(name, view.clone(), false, connections);
                    }
                }
                Change::Alter(name) => {
                    let commands = self.state.lock().links.get(&name).map(|l| l.commands.clone());
                    if let (Some(commands), Some(view)) = (commands, views.get(&name)) {
                        self.update_side_tasks(&name, view);
                        let _ = commands.send(Command::Alter(Box::new(view.clone()))).await;
                    }
                }
            }
        }
    }

    async fn stop_link(&self, name: LinkName, command: Command) {
        let gone = self.state.lock().links.remove(&name);
        if let Some(link) = gone {
            let _ = link.commands.send(command).await;
            self.state.lock().ending.insert(name, link.task);
        }
    }

    /// Passes a changed rule to the link's background verification, health check and importer.
    fn update_side_tasks(&self, name: &LinkName, view: &LinkView) {
        let state = self.state.lock();
        let Some(link) = state.links.get(name) else { return };
        link.compared.send_replace(Arc::new(self.comparer.comparison(view, link.watch.clone(), true)));
        if let Some(gate) = &link.gate {
            gate.send_replace(view.clone());
        }
        if let Some(importer) = &link.watch.importer {
            importer.kms_key.lock().clone_from(&view.rule.kms_key);
        }
    }

    fn start_link(&self, name: LinkName, view: LinkView, is_successor: bool, connections: &Connections) {
        let side_tasks = self.tasks.stopping.child_token();
        // At an S3 endpoint the gate reports what does not fit, and keeps the link from sending. Otherwise the bucket
        // watcher reports it and the link's loop obeys.
        let (show_conditions, watched) = watch::channel(Vec::new());
        let importer = self.sources.importer(&view);
        let (far_end, failure, gate, conditions) = match &view.peer {
            FarDoc::Site(peer) => {
                let Some(connection) = connections.get(&peer.name) else { return };
                let far_end = self.drills.connection_with_cuts(&name, connection.watch(), &self.tasks.tracker);
                (far_end, connection.failure.clone(), None, watched.clone())
            }
            FarDoc::S3(_) => {
                let Gateway { far_end, failure, gate, conditions } =
                    self.open_gate(&view, importer.clone(), side_tasks.clone());
                (far_end, failure, Some(gate), conditions)
            }
        };
        let mut limits = self.limits.of(&view.rule.uid, view.peer.name());
        limits.clearance = Some(Arc::new(Clearance::new(self.offers.members.clone(), &name.peer)));
        let courier = Arc::new(Courier::new(self.offers.clone(), &name.peer));
        limits.courier = Some(courier.clone());
        let is_to_site = matches!(view.peer, FarDoc::Site(_));
        let namesakes = is_to_site.then(|| Arc::new(NamesakeCheck::new(self.offers.clone(), &name.peer)));
        limits.namesakes.clone_from(&namesakes);
        let mut _open_writes = None;
        if is_to_site {
            let (early, subscription) =
                self.uploads.subscribe(&view.rule.bucket, &name.peer, self.shared.clock.clone());
            limits.early = early;
            _open_writes = Some(subscription);
        }
        let last_loss = self.refill.last_loss();
        let path = LinkPath {
            source: self.source_of(importer.clone()),
            far_end: far_end.clone(),
            limits,
            conditions: watched,
            last_loss,
            refill: self.refill.clone(),
        };
        let (commands, inbox) = mpsc::channel(COMMANDS);
        let (show, report) = watch::channel(LinkReport::starting(owner::labels(&view)));
        let (tell_journal_failure, journal_failure) = watch::channel(None);
        let (tell_route, route) = watch::channel(None);
        let mut state = self.state.lock();
        let former = state.ending.remove(&name);
        let succession = state.successions.entry(owner::labels(&view)).or_default().clone();
        tracing::info!(rule = %view.rule.name, bucket = %view.rule.bucket, peer = view.peer.name(), "Starting replication link.");
        let watch = LinkWatch { far_end, importer: importer.clone(), route, report, conditions };
        let (compared, comparison) = watch::channel(Arc::new(self.comparer.comparison(&view, watch.clone(), true)));
        let (show_proof, proof) = watch::channel(None);
        let buckets = BucketWatcher { show: show_conditions, refill: self.refill.clone(), courier, namesakes };
        let checks = state.bucket_checks.entry(name.peer.clone()).or_default().clone();
        let schedule = Schedule::new(self.activity.clone(), checks, &view.rule.bucket, &view.destination.bucket);
        self.tasks.spawn_until(side_tasks.clone(), buckets.run(comparison.clone(), schedule));
        let (pace, metrics) = (self.shared.pace, self.shared.metrics.clone());
        let pace = if matches!(view.peer, FarDoc::S3(_)) { pace.paid_by_request() } else { pace };
        let prover = Proof { labels: owner::labels(&view), pace, metrics, show: show_proof };
        // The periodic comparison of an import is the scan of its source.
        if importer.is_none() {
            let journal = Some(self.shared.journal.clone());
            self.tasks.spawn_until(side_tasks.clone(), prover.run(comparison, self.turns.clone(), journal));
        }
        let bucket = if importer.is_some() { BucketWatch::polling() } else { self.activity.watch(&view.rule.bucket) };
        let owner = Owner {
            shared: self.shared.clone(),
            view,
            path,
            commands: inbox,
            shown: show,
            gauges: Gauges::new(self.shared.metrics.clone(), succession),
            route: tell_route,
            journal_failure: tell_journal_failure,
            watch: bucket.clone(),
            suspensions: self.suspensions.clone(),
            may_start: self.may_start.subscribe(),
            is_successor,
        };
        let task = tokio::spawn(run_after(former, Box::new(owner), importer));
        let _side_tasks = side_tasks.drop_guard();
        let handle = LinkHandle {
            commands,
            watch,
            bucket,
            failure,
            journal_failure,
            gate,
            task,
            compared,
            proof,
            _side_tasks,
            _open_writes,
        };
        state.links.insert(name, handle);
    }

    /// Starts the health check (gate) of a link to an external S3 store, which runs until `stop`.
    fn open_gate(&self, view: &LinkView, importer: Option<Arc<Importer>>, stop: CancellationToken) -> Gateway {
        let (far, far_end) = watch::channel(None);
        let not_reached = Failure::new(PeerCause::Unreachable, "the S3 target has not been reached yet");
        let (report_error, failure) = watch::channel(Some(not_reached));
        let (gate, view) = watch::channel(view.clone());
        let (unfit, conditions) = watch::channel(Vec::new());
        if let Some(importer) = importer {
            self.tasks.spawn_until(stop, import::Gate { importer, view, far, failure: report_error, unfit }.run());
            return Gateway { far_end, failure, gate, conditions };
        }
        let SiteResources { store, journal, clock, .. } = self.shared.clone();
        let gate_task =
            Gate { store, journal, clock, refs: self.refs.clone(), view, far, trouble: report_error, unfit };
        self.tasks.spawn_until(stop, gate_task.run());
        Gateway { far_end, failure, gate, conditions }
    }
}

/// Runs a link once its predecessor of the same name has ended. Otherwise the predecessor's last journal write would
/// fence this link, and its cleanup would remove this link's state.
async fn run_after(former: Option<JoinHandle<()>>, mut owner: Box<Owner>, importer: Option<Arc<Importer>>) {
    if let Some(mut former) = former
        && timeout(END_MAX, &mut former).await.is_err()
    {
        former.abort();
    }
    if let Some(importer) = &importer {
        Box::pin(importer.until_old_catalog_is_deleted()).await;
    }
    owner.run().await;
    drop(owner);
    if let Some(importer) = importer {
        Box::pin(importer.clean_up()).await;
    }
}

/// Returns the status of an external S3 target. The target counts as up while all links to it can send.
fn s3_target_report(doc: &ForeignDoc, links: &BTreeMap<LinkName, LinkHandle>) -> PeerReport {
    let its_links: Vec<&LinkHandle> = links.iter().filter(|(name, _)| name.peer == doc.name).map(|(_, l)| l).collect();
    // A cloud is known by its address, also while it is down.
    let cloud = cloud_of(doc);
    let failure = its_links.iter().find_map(|link| link.failure.borrow().clone());
    PeerReport {
        peer: doc.name.clone(),
        site: "-".into(),
        endpoint: doc.endpoint.clone(),
        is_up: its_links.iter().all(|link| link.watch.far_end.borrow().is_some()),
        cause: failure.as_ref().map(|failure| failure.cause).unwrap_or_default(),
        last_error: failure.map(String::from),
        dialect: its_links.iter().find_map(|link| link.report().dialect).or(cloud.map(String::from)),
        ..PeerReport::default()
    }
}
