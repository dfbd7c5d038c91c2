//! Starts, updates and stops links when the active resources change. `run.rs` runs a single link.
use super::Replicator;
use super::compare::buckets::BucketWatcher;
use super::compare::proof::Proof;
use super::compare::verify::Comparison;
use super::resources::SiteResources;
use super::run::Command;
use super::run::owner::{self, LinkPath};
use super::send::far_end::{Far, FarEnd};
use super::send::foreign::gate::Gate;
use super::send::push::Route;
use crate::report::{ConditionReport, LinkReport, PeerReport, ProofReport};
use crate::rule::plan::{self, Change, LinkName, LinkView};
use crate::rule::{FarDoc, ForeignDoc, RuleSet};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long a stopped link may take to end before a new link of the same name starts without waiting for it.
const END_MAX: Duration = Duration::from_secs(30);
/// Commands that may wait for one link: only people send them, so there are few.
const COMMANDS: usize = 16;

/// The state of a running link that other tasks can watch.
#[derive(Clone)]
pub struct LinkWatch {
    /// The link's destination, while it is reachable.
    pub far_end: Far,
    /// The context for sending on the link, while this process owns it.
    pub route: watch::Receiver<Option<Arc<Route>>>,
    pub report: watch::Receiver<LinkReport>,
    /// Any incompatibilities between the source and destination buckets.
    pub conditions: watch::Receiver<Vec<ConditionReport>>,
}

/// A link and its tasks.
pub(super) struct LinkHandle {
    pub commands: mpsc::Sender<Command>,
    pub watch: LinkWatch,
    /// Why the destination is unreachable, if it is.
    pub trouble: watch::Receiver<Option<String>>,
    /// For a link to an S3 endpoint: passes changes of the rule to its gate.
    gate: Option<watch::Sender<LinkView>>,
    pub task: JoinHandle<()>,
    /// The settings for the continuous proof.
    compared: watch::Sender<Arc<Comparison>>,
    /// The result of the continuous proof.
    proof: watch::Receiver<Option<ProofReport>>,
    /// Ends the proof, the gate and the watch over the buckets together with the link.
    _side_tasks: DropGuard,
}

/// The gate of a link to an S3 endpoint, as other tasks see it.
struct Gateway {
    far_end: Far,
    trouble: watch::Receiver<Option<String>>,
    gate: watch::Sender<LinkView>,
    conditions: watch::Receiver<Vec<ConditionReport>>,
}

impl LinkHandle {
    pub fn report(&self) -> LinkReport {
        let report = self.watch.report.borrow().clone();
        let proof = if report.is_pushed_here() { self.proof.borrow().clone() } else { None };
        let (dialect, requests_sent) = match &*self.watch.far_end.borrow() {
            Some(FarEnd::S3(end)) => (Some(end.target.dialect().name().to_string()), Some(end.target.requests_sent())),
            _ => (None, None),
        };
        // Why nothing can be sent matters more than the last failure.
        let trouble = if self.gate.is_some() { self.trouble.borrow().clone() } else { None };
        let last_error = trouble.or(report.last_error);
        LinkReport { proof, dialect, requests_sent, last_error, ..report }.under(&self.watch.conditions.borrow())
    }
}

impl Replicator {
    /// Applies a new rule set by starting, updating and stopping links, peer connections and rate limits.
    pub(super) async fn carry_out(&self, set: RuleSet) {
        let old = std::mem::replace(&mut self.state().in_force, set.clone());
        self.limits.set(&set, &self.site);
        self.keep_lines(&set).await;
        let views = plan::links(&set, &self.site);
        for change in plan::plan(&old, &set, &self.site) {
            match change {
                Change::Stop(name) => {
                    let gone = self.state().links.remove(&name);
                    if let Some(link) = gone {
                        let _ = link.commands.send(Command::Remove).await;
                        self.state().ending.insert(name, link.task);
                    }
                }
                Change::Start(name) => {
                    if let Some(view) = views.get(&name) {
                        self.start_link(name, view.clone());
                    }
                }
                Change::Alter(name) => {
                    let commands = self.state().links.get(&name).map(|l| l.commands.clone());
                    if let (Some(commands), Some(view)) = (commands, views.get(&name)) {
                        self.update_side_tasks(&name, view);
                        let _ = commands.send(Command::Alter(Box::new(view.clone()))).await;
                    }
                }
            }
        }
    }

    /// Passes a changed rule to the proof and the gate of its link.
    fn update_side_tasks(&self, name: &LinkName, view: &LinkView) {
        let state = self.state();
        let Some(link) = state.links.get(name) else { return };
        link.compared.send_replace(Arc::new(self.comparison(view, link.watch.clone(), true)));
        if let Some(gate) = &link.gate {
            gate.send_replace(view.clone());
        }
    }

    fn start_link(&self, name: LinkName, view: LinkView) {
        let mut state = self.state();
        let side_tasks = self.stopping.child_token();
        // At an S3 endpoint the gate reports what does not fit, and keeps the link from sending. Otherwise the bucket
        // watcher reports it and the link's loop obeys.
        let (show_conditions, watched) = watch::channel(Vec::new());
        let (far_end, trouble, gate, conditions) = match &view.peer {
            FarDoc::Site(peer) => {
                let Some(line) = state.lines.get(&peer.name) else { return };
                let far_end = self.drills.line_with_cuts(&name, line.watch(), &self.tasks);
                (far_end, line.trouble.clone(), None, watched.clone())
            }
            FarDoc::S3(_) => {
                let Gateway { far_end, trouble, gate, conditions } = self.open_gate(&view, side_tasks.clone());
                (far_end, trouble, Some(gate), conditions)
            }
        };
        let limits = self.limits.of(&view.rule.uid, view.peer.name());
        let last_loss = self.refill.last_loss();
        let path =
            LinkPath { far_end: far_end.clone(), limits, conditions: watched, last_loss, refill: self.refill.clone() };
        let (commands, inbox) = mpsc::channel(COMMANDS);
        let (show, report) = watch::channel(LinkReport::default());
        let (tell_route, route) = watch::channel(None);
        let former = state.ending.remove(&name);
        state.ending.retain(|_, task| !task.is_finished());
        tracing::info!(rule = %view.rule.name, bucket = %view.rule.bucket, peer = view.peer.name(), "Starting replication link.");
        let watch = LinkWatch { far_end, route, report, conditions };
        let (compared, comparison) = watch::channel(Arc::new(self.comparison(&view, watch.clone(), true)));
        let (show_proof, proof) = watch::channel(None);
        let buckets = BucketWatcher { show: show_conditions, refill: self.refill.clone() };
        self.tasks.spawn(side_tasks.clone().run_until_cancelled_owned(buckets.run(comparison.clone())));
        let (pace, metrics) = (self.shared.pace, self.shared.metrics.clone());
        let pace = if matches!(view.peer, FarDoc::S3(_)) { pace.paid_by_request() } else { pace };
        let prover = Proof { labels: owner::labels(&view), pace, metrics, show: show_proof };
        self.tasks.spawn(side_tasks.clone().run_until_cancelled_owned(prover.run(comparison)));
        let shared = self.shared.clone();
        let task = tokio::spawn(async move {
            // An earlier link of this name must end first: its last record would fence this link, and its clean-up
            // would remove what belongs to this one.
            if let Some(mut former) = former
                && timeout(END_MAX, &mut former).await.is_err()
            {
                former.abort();
            }
            owner::own(shared, view, path, inbox, show, tell_route).await;
        });
        let _side_tasks = side_tasks.drop_guard();
        let handle = LinkHandle { commands, watch, trouble, gate, task, compared, proof, _side_tasks };
        state.links.insert(name, handle);
    }

    /// Runs the gate of a link to an S3 endpoint until `stop`.
    fn open_gate(&self, view: &LinkView, stop: CancellationToken) -> Gateway {
        let (far, far_end) = watch::channel(None);
        let (tell_trouble, trouble) = watch::channel(Some("the S3 target has not been reached yet".to_string()));
        let (gate, view) = watch::channel(view.clone());
        let (unfit, conditions) = watch::channel(Vec::new());
        let SiteResources { store, journal, clock, .. } = self.shared.clone();
        let gate_task =
            Gate { store, journal, clock, refs: self.refs.clone(), view, far, trouble: tell_trouble, unfit };
        self.tasks.spawn(stop.run_until_cancelled_owned(gate_task.keep()));
        Gateway { far_end, trouble, gate, conditions }
    }
}

/// Returns the status of an external S3 target. The target counts as up while all links to it can send.
pub(super) fn foreign_report(doc: &ForeignDoc, links: &BTreeMap<LinkName, LinkHandle>) -> PeerReport {
    let its_links: Vec<&LinkHandle> = links.iter().filter(|(name, _)| name.peer == doc.name).map(|(_, l)| l).collect();
    PeerReport {
        peer: doc.name.clone(),
        site: "-".into(),
        endpoint: doc.endpoint.clone(),
        is_up: its_links.iter().all(|link| link.watch.far_end.borrow().is_some()),
        last_error: its_links.iter().find_map(|link| link.trouble.borrow().clone()),
        dialect: its_links.iter().find_map(|link| link.report().dialect),
        ..PeerReport::default()
    }
}
