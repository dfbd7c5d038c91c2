//! Runs failover drills, and takes part in those of peers. A canary drill uses a temporary bucket, with an in-memory rule
//! and write permission for one peer. A live drill uses existing buckets and links, and changes no resource (`live.rs`).
//!
//! `preflight` checks a drill that this site starts and `conduct` drives it, while `answer` follows a peer's drill. Both
//! sides change the site through `participant` and measure it through `observer`. Whatever needs cleanup (the canary
//! bucket, or test objects in user buckets) is recorded in the journal, and any of the site's processes removes it after
//! the deadline, or as soon as the process that drove the drill is known to be gone.
//! `outbound/drill_registry.rs` holds the injected faults.
mod answer;
mod client;
mod conduct;
mod live;
mod observer;
mod participant;
mod peer;
mod preflight;
mod report_directory;
mod site;

use crate::error::AdminError;
use crate::outbound::drill_registry::StepHandler;
use crate::state::health::LastSeen;
use crate::state::names::check_peer;
use answer::Responder;
use conduct::Conductor;
use isthmus_drill::Plan;
use isthmus_drill::endpoint::{ClientView, Extent};
use isthmus_drill::report::Report;
use isthmus_peer::frame::drill::Act;
use isthmus_report::LastDrill;
use parking_lot::Mutex;
use participant::Participant;
use peer::PEER_TIMEOUT;
pub(super) use site::DrillSite;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use storage_core::worker;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The drill that this process drives, or the last one it drove.
struct DrivenDrill {
    shown: watch::Receiver<Report>,
    abort: CancellationToken,
    client_view: Option<ClientView>,
}

/// Starts and aborts this site's drills, and keeps their reports.
pub struct DrillRunner {
    site: Arc<DrillSite>,
    participant: Arc<Participant>,
    responder: Arc<dyn StepHandler>,
    driven: Mutex<Option<DrivenDrill>>,
    last: LastSeen<LastDrill>,
    /// Where reports are stored. Unset until [`DrillRunner::open`] is called.
    directory: OnceLock<PathBuf>,
}

impl DrillRunner {
    /// Creates the drill services of a site. Peers cannot request steps until [`DrillRunner::open`] is called.
    pub(super) fn new(site: DrillSite) -> Self {
        let site = Arc::new(site);
        let participant = Arc::new(Participant { site: site.clone(), removal: Default::default() });
        let responder = Arc::new(Responder { site: site.clone(), participant: participant.clone() });
        let (driven, last, directory) = Default::default();
        DrillRunner { site, participant, responder, driven, last, directory }
    }

    /// Returns the last completed drill that this site started, including one from before a restart.
    pub fn last(&self) -> Option<LastDrill> {
        self.last.get()
    }

    /// Enables this process to run drills and take part in those of its peers. Reports are stored in `directory`.
    pub fn open(self: &Arc<Self>, directory: PathBuf) {
        if self.directory.get().is_some() {
            return;
        }
        // This comes before the first drill of this process can leave a file of its own.
        let interrupted = report_directory::finish_interrupted(&directory, self.site.shared.clock.now_millis());
        let interrupted = interrupted.unwrap_or_else(|error| {
            tracing::warn!(%error, "Cannot record the drills that an earlier process has not finished.");
            Vec::new()
        });
        if self.directory.set(directory).is_err() {
            return;
        }

        self.site.drills.set_handler(Arc::downgrade(&self.responder));
        for report in interrupted {
            tracing::warn!(drill = report.plan.id, "The drill has failed, because the site stopped during it.");
            let participant = self.participant.clone();
            self.site.tasks.spawn(async move { participant.end_interrupted(&report.plan).await });
        }
        let (runner, stop) = (self.clone(), self.site.tasks.stopping.clone());
        self.site.tasks.tracker.spawn(worker::inherit(async move {
            // The last drill and its metrics are shown again after a restart.
            for report in runner.reports().await.iter().rev().filter(|report| report.is_over()) {
                runner.publish(report);
            }
            runner.participant.keep_parts(stop).await;
        }));
    }

    /// Publishes the result of a finished drill in the metrics and the status.
    fn publish(&self, report: &Report) {
        self.site.shared.metrics.drilled(report);
        self.last.set(report.ended_at.map(|ended_at| LastDrill {
            id: report.plan.id.clone(),
            peer: report.plan.peer.clone(),
            kind: report.plan.kind.name().into(),
            verdict: report.verdict.word().into(),
            ended_at,
        }));
    }

    /// Starts a drill, or returns a report that says why it was refused. The report shows the progress.
    ///
    /// # Errors
    /// [`AdminError`]: the request itself is invalid, or names an unknown peer.
    pub async fn start(self: &Arc<Self>, plan: Plan) -> Result<Report, AdminError> {
        self.start_with(plan, Extent::Plan).await
    }

    /// Starts a drill like [`DrillRunner::start`], which may move the whole site.
    pub async fn start_with(self: &Arc<Self>, plan: Plan, extent: Extent) -> Result<Report, AdminError> {
        plan.check().map_err(AdminError::Invalid)?;
        let now = self.site.shared.clock.now_millis();
        if let Some(other) = self.driven_report().filter(|report| !report.is_over()) {
            return Ok(already_running(plan, &other, now));
        }
        check_peer(&self.site.rules.borrow(), &plan.peer)?;
        if let Err(why) = preflight::check(&self.participant, &plan, extent).await {
            return Ok(Report::refused(plan, &self.site.site_id, now, why.to_string()));
        }
        let (show, shown) = watch::channel(Report::begun(plan.clone(), &self.site.site_id, now));
        let abort = CancellationToken::new();
        {
            let mut driven = self.driven.lock();
            if let Some(other) = driven.as_ref().map(|d| d.shown.borrow().clone()).filter(|r| !r.is_over()) {
                return Ok(already_running(plan, &other, now));
            }
            *driven = Some(DrivenDrill { shown: shown.clone(), abort: abort.clone(), client_view: None });
        }
        self.site.tasks.spawn(Conductor::new(self.clone(), plan, extent, show).run(abort));
        Ok(shown.borrow().clone())
    }

    /// Records what the client at the endpoint saw during the running drill with this ID.
    pub fn record_client(&self, id: &str, view: ClientView) -> Result<Report, AdminError> {
        let mut driven = self.driven.lock();
        let is_it = |report: &Report| report.plan.id == id && !report.is_over();
        let driven = driven.as_mut().filter(|driven| is_it(&driven.shown.borrow()));
        let driven = driven.ok_or_else(|| AdminError::NotFound(format!("drill {id} is not running")))?;
        driven.client_view = Some(view);
        Ok(driven.shown.borrow().clone())
    }

    fn client_view(&self) -> Option<ClientView> {
        self.driven.lock().as_ref()?.client_view.clone()
    }

    /// Returns the report of the drill with this ID or, with `None`, of the running or most recent drill.
    pub async fn report(&self, id: Option<&str>) -> Option<Report> {
        let is_it = |report: &Report| id.is_none_or(|id| report.plan.id == id);
        match self.driven_report().filter(is_it) {
            Some(report) => Some(report),
            None => self.reports().await.into_iter().find(is_it),
        }
    }

    /// Lists the reports of the drills that this site ran, newest first.
    pub async fn reports(&self) -> Vec<Report> {
        let directory = self.directory.get().cloned();
        let stored = tokio::task::spawn_blocking(move || report_directory::list(&directory?).ok()).await;
        let mut all = stored.ok().flatten().unwrap_or_default();
        if let Some(report) = self.driven_report() {
            all.retain(|other| other.plan.id != report.plan.id);
            all.insert(0, report);
        }
        all
    }

    /// The token that aborts this drill, if this process is running it.
    pub fn abort_token(&self, id: &str) -> Option<CancellationToken> {
        let driven = self.driven.lock();
        driven.as_ref().filter(|d| d.shown.borrow().plan.id == id).map(|d| d.abort.clone())
    }

    /// Aborts the running drill. If none is running, cleans up a drill that an earlier process left behind, both at this site
    /// and at the drill's peer.
    ///
    /// # Errors
    /// [`AdminError`]: there is no drill to end, or removing it failed.
    pub async fn abort(&self) -> Result<String, AdminError> {
        if let Some(driven) = self.driven.lock().as_ref().filter(|d| !d.shown.borrow().is_over()) {
            driven.abort.cancel();
            return Ok(format!("aborting drill {}", driven.shown.borrow().plan.id));
        }
        let Some((id, peer)) = self.site.drills.any() else {
            return Err(AdminError::NotFound("no drill is running at this site".into()));
        };
        self.participant.remove_part(&id).await.map_err(|e| AdminError::Unavailable(e.to_string()))?;
        let plan = Plan { peer, ..Plan::of_a_former_life(&id) };
        // If the drill belongs to the peer, it ends by itself once this site's part is gone.
        let answer = self.site.ask_peer(&plan, Act::End, PEER_TIMEOUT).await;
        let there = answer
            .err()
            .map_or(String::new(), |why| format!("; the peer will clean up at the drill's deadline: {why}"));
        Ok(format!("cleaned up drill {id} at this site{there}"))
    }

    fn driven_report(&self) -> Option<Report> {
        self.driven.lock().as_ref().map(|d| d.shown.borrow().clone())
    }
}

fn already_running(plan: Plan, other: &Report, now: u64) -> Report {
    Report::refused(plan, &other.site, now, format!("drill {} is already running", other.plan.id))
}
