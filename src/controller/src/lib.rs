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
use isthmus_replicator::Replicator;
use isthmus_report::{Leadership, LinkReport, SiteReport};
use isthmus_rule::Resources;
use isthmus_rule::watch_kube::Objects;
use reconciler::{Pass, Reconciler};
use status::{View, Writer};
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
struct LeaderState {
    reconcilers: Vec<Box<dyn Reconciler>>,
    finalizers: Finalizers,
    other_links: OtherLinks,
    /// The number of ticks to skip, unless the resources change.
    idle_ticks: usize,
}

/// What is known of the links that other replicators push.
#[derive(Default)]
struct OtherLinks {
    reports: Vec<LinkReport>,
    measured_at: Option<Instant>,
    /// Whether the backlog of such a link was unknown in the last pass.
    has_unknown_backlog: bool,
}

impl Controller {
    /// Runs the controller until `stop` is cancelled.
    pub async fn run(mut self, stop: CancellationToken) {
        let worker = Worker::start("controller");
        let mut state = self.new_state();
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let leader = self.leadership.borrow().clone();
            let objects = self.objects.borrow().clone();
            let (true, Some(objects)) = (leader.is_ours, objects) else {
                // Dropping the reconcilers aborts their drills. What another leader writes meanwhile is not known here.
                state = self.new_state();
                self.writer.forget();
                worker.wait(if leader.is_ours {
                    "until the resources are listed"
                } else {
                    "until this process is the leader"
                });
                continue;
            };

            // An operator who has changed a resource is waiting for its status.
            let have_resources_changed = self.rules.has_changed().unwrap_or(false);
            if state.idle_ticks > 0 && !have_resources_changed {
                state.idle_ticks -= 1;
                continue;
            }

            stop.run_until_cancelled(worker.pass(self.pass(&objects, &leader, &mut state))).await;
        }
    }

    fn new_state(&self) -> LeaderState {
        LeaderState { reconcilers: reconciler::all(&self.services), ..LeaderState::default() }
    }

    /// Reconciles every resource once.
    async fn pass(&mut self, objects: &Objects, leader: &Leadership, state: &mut LeaderState) {
        debug_assert!(leader.is_ours, "only the leader writes");
        let site = &self.services.site;
        let now = site.now_millis();

        // The pass works on a copy, because a borrow would block the watcher while the API server is asked.
        let (resources, have_resources_changed) = {
            let current = self.rules.borrow_and_update();
            (current.clone(), current.has_changed())
        };
        let report = state.other_links.complete_report(site).await;
        let view = View {
            site: site.site_name(),
            resources: &resources,
            report: &report,
            leader: &leader.holder,
            leader_epoch: leader.transitions,
            now,
        };

        // All statuses are computed before any is written, so that the most urgent ones can go first.
        self.writer.observe(objects);
        let mut pass = Pass { view, objects, writer: &mut self.writer, due: Vec::new(), is_busy: false };
        for reconciler in &mut state.reconcilers {
            reconciler.reconcile(&mut pass).await;
        }
        let Pass { due, is_busy, .. } = pass;
        self.writer.write_due(due).await;

        let has_waiting_finalizers = state.finalizers.update(objects, &state.reconcilers, &self.writer).await;
        let is_idle = !(have_resources_changed || is_busy || has_waiting_finalizers);
        state.idle_ticks = if is_idle { (report.links.len() / LINKS_PER_TICK).min(SKIPPED_TICKS_MAX) } else { 0 };
    }
}

impl OtherLinks {
    /// Returns the report of the site, completed with these links. They are measured again if that is due.
    async fn complete_report(&mut self, site: &Replicator) -> SiteReport {
        let interval = if self.has_unknown_backlog { UNKNOWN_OTHERS_EVERY } else { OTHERS_EVERY };
        if self.measured_at.is_none_or(|at| at.elapsed() >= interval) {
            self.measured_at = Some(Instant::now());
            self.reports = site.others().await;
        }

        let mut report = site.report();
        report.complete_links(&self.reports);
        self.has_unknown_backlog = report.links.iter().any(|link| link.is_standby() && link.backlog_versions.is_none());
        report
    }
}
