//! The Kubernetes controller, which runs in the replicator that holds the leader Lease. Replication never waits for it.
//!
//! Each pass takes one report from the replicator, runs the reconciler of every kind (`reconciler/`), writes the statuses
//! that are due (`status`), and then updates finalizers. A process that loses the Lease drops its reconcilers, which stops
//! their work. `process/watching.rs` starts the controller.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

#[macro_use]
extern crate isthmus_support;

mod finalizers;
pub mod lease;
mod reconciler;
mod services;
pub mod status;
mod teams;

pub use services::Services;
pub use teams::TeamController;

use finalizers::Finalizers;
use isthmus_report::{Leadership, LinkReport, SiteReport};
use isthmus_rule::Resources;
use isthmus_rule::watch_kube::Objects;
use reconciler::{Pass, Reconciler};
use status::Writer;
use status::replication::View;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::Worker;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How often the leader checks what to write; a changed condition is written within this time.
const TICK: Duration = Duration::from_secs(1);
/// A pass reads the report of every link. While no work is waiting, one tick is therefore skipped for this many links.
const LINKS_PER_TICK: usize = 2_000;
/// The maximum number of ticks that are skipped between two passes.
const SKIPPED_TICKS_MAX: usize = 4;
/// How often links that another replicator pushes are measured. Numbers in a status are written no more often.
const OTHERS_EVERY: Duration = Duration::from_secs(10);
/// How often those links are measured while the backlog of one is unknown, which keeps its rule from being Ready.
const UNKNOWN_OTHERS_EVERY: Duration = Duration::from_secs(2);

/// Reconciles the watched resources while this process is the leader.
pub struct Controller {
    pub services: Services,
    pub objects: watch::Receiver<Option<Arc<Objects>>>,
    pub rules: watch::Receiver<Resources>,
    pub leadership: watch::Receiver<Leadership>,
    pub writer: Writer,
}

/// The state that the controller keeps between passes, until it loses leadership.
#[derive(Default)]
struct Term {
    reconcilers: Vec<Box<dyn Reconciler>>,
    finalizers: Finalizers,
    /// Reports on links that another replicator pushes, and when they were made.
    others: (Option<Instant>, Vec<LinkReport>),
    /// Whether the backlog of such a link was unknown in the last pass.
    lacks_others: bool,
    /// The number of ticks to skip, unless the resources change.
    idle_ticks: usize,
}

impl Controller {
    /// Runs the controller until `stop` is cancelled.
    pub async fn run(mut self, stop: CancellationToken) {
        let worker = Worker::start("controller");
        let mut term = self.new_term();
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let (leader, objects) = (self.leadership.borrow().clone(), self.objects.borrow().clone());
            match objects.filter(|_| leader.is_ours) {
                Some(_) if term.idle_ticks > 0 && !self.rules.has_changed().unwrap_or(false) => term.idle_ticks -= 1,
                Some(objects) => {
                    let pass = self.pass(&objects, &leader, &mut term);
                    stop.run_until_cancelled(worker.pass(pass)).await;
                }
                None => {
                    term = self.new_term();
                    self.writer.forget();
                    worker.wait(if leader.is_ours {
                        "until the resources are listed"
                    } else {
                        "until this process is the leader"
                    });
                }
            }
        }
    }

    fn new_term(&self) -> Term {
        Term { reconcilers: reconciler::all(&self.services), ..Term::default() }
    }

    async fn pass(&mut self, objects: &Objects, leader: &Leadership, term: &mut Term) {
        let now = self.services.site.now_millis();
        let (rules, has_changed) = {
            let snapshot = self.rules.borrow_and_update();
            (snapshot.clone(), snapshot.has_changed())
        };
        let report = self.report(term).await;
        let site = self.services.site.site_name();
        let (leader, leader_epoch) = (&leader.holder, leader.transitions);
        let view = View { site, rules: &rules, problems: &rules.problems, report: &report, leader, leader_epoch, now };
        self.writer.observe(objects);
        let snapshots = &self.rules;
        let writer = &mut self.writer;
        let mut pass = Pass { view, snapshots, objects, writer, due: Vec::new(), is_busy: has_changed };
        for reconciler in &mut term.reconcilers {
            reconciler.reconcile(&mut pass).await;
        }
        let Pass { due, is_busy, .. } = pass;
        self.writer.write_due(due).await;
        let is_busy = term.finalizers.update(objects, &term.reconcilers, &self.writer).await || is_busy;
        term.idle_ticks = if is_busy { 0 } else { (report.links.len() / LINKS_PER_TICK).min(SKIPPED_TICKS_MAX) };
    }

    /// The report of the site, completed with what is known of links that others push.
    async fn report(&self, term: &mut Term) -> SiteReport {
        let interval = if term.lacks_others { UNKNOWN_OTHERS_EVERY } else { OTHERS_EVERY };
        if term.others.0.is_none_or(|at| at.elapsed() >= interval) {
            term.others = (Some(Instant::now()), self.services.site.others().await);
        }
        let mut report = self.services.site.report();
        report.complete_links(&term.others.1);
        term.lacks_others = report.links.iter().any(|l| l.is_standby() && l.backlog_versions.is_none());
        report
    }
}
