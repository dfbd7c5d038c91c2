//! Restores buckets to an earlier time, by adding versions and by adding or removing delete markers. These changes replicate like any others.
//!
//! A restore is a job in the journal. Any replicator of the site accepts it, and the one with the lease runs it. Each write
//! depends on the key's current version, so it is harmless if two replicators overlap.
mod approval;
mod archive;
mod decisions;
pub(crate) mod history;
mod key_history;
mod owners;
mod plan;
mod preview;
mod run;
mod settings;
mod site;
mod verdict;
mod write;

use super::jobs::{Jobs, LeasedJobs};
use crate::error::AdminError;
use crate::outbound::send::claim::Claims;
pub(crate) use approval::DECLARED;
use approval::{find_plan, write_same_keys};
use futures::FutureExt;
use isthmus_report::history::read_past_time;
use isthmus_report::restore::{RestoreReport, RestoreRequest, RestoreState};
pub(crate) use key_history::versions_read_alike;
pub(crate) use site::Site;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// The most restores and plans that read or write keys at once, and the most that wait for peers.
const WORKING_MAX: usize = 8;
const WAITING_MAX: usize = 1_000;
/// The most finished restores, and the most finished plans, whose reports are kept.
const FINISHED_MAX: usize = 20;

pub(crate) struct Restores {
    pub site: Arc<Site>,
    pub jobs: Arc<Jobs>,
    claims: Arc<Claims>,
    /// Held while a request is compared with the running restores.
    starting: tokio::sync::Mutex<()>,
}

impl Restores {
    pub fn new(site: Site, jobs: Arc<Jobs>, claims: Arc<Claims>) -> Self {
        Restores { site: Arc::new(site), jobs, claims, starting: Default::default() }
    }

    /// Parses a time in the past, to Unix milliseconds.
    pub fn time(&self, text: &str) -> Result<u64, AdminError> {
        read_past_time(text, self.site.status.clock.now_millis()).map_err(|why| AdminError::Invalid(why.to_string()))
    }

    /// Starts a plan or a restore, or returns the running one of the same request.
    /// With `until`, the restore counts as declared, and leaves the changes after that time alone.
    pub async fn start(&self, request: RestoreRequest, until: Option<u64>) -> Result<RestoreReport, AdminError> {
        let to = self.time(&request.to)?;
        let began_at = until.unwrap_or_else(|| self.site.status.clock.now_millis());
        self.check_request(&request).await?;

        // Another replicator of the site may have accepted a restore.
        let _starting = self.starting.lock().await;
        self.jobs.reload().await?;
        let all = self.jobs.restores();
        let (running, finished): (Vec<_>, Vec<_>) = all.iter().partition(|it| it.state.is_running());
        let (waiting, working): (Vec<_>, Vec<_>) =
            running.into_iter().partition(|it| it.state == RestoreState::Waiting);

        // A repeated request joins the restore that it has started.
        if let Some(same) = working.iter().find(|it| it.request == request) {
            return Ok(RestoreReport::clone(same));
        }
        if working.iter().any(|it| write_same_keys(&request, &it.request)) {
            let remedy = format!("isthmus bucket restore {} --cancel", request.target());
            return Err(AdminError::Conflict(format!(
                "these keys are being restored; wait for that, or run: {remedy}"
            )));
        }
        if working.len() >= WORKING_MAX || waiting.len() >= WAITING_MAX {
            return Err(AdminError::Conflict("too many restores are running; wait until one has ended".into()));
        }

        let suffix = if until.is_some() { DECLARED } else { "" };
        let id = format!("{began_at}-{}{suffix}", storage_drive::entropy::id().as_simple());
        let mut report = RestoreReport { id, request, to, began_at, ..RestoreReport::default() };
        report.approved = find_plan(&report, &all)?;

        // Plans and restores are limited separately, so that no number of plans displaces the report of a restore.
        let applies = report.request.apply;
        let undeclared = finished.into_iter().rev().filter(|it| !it.id.ends_with(DECLARED));
        let surplus = Vec::from_iter(undeclared.filter(|it| it.request.apply == applies).skip(FINISHED_MAX - 1));
        for old in surplus {
            self.jobs.forget_restore(&old.id).await?;
        }

        self.jobs.save_restore(&report).await?;
        Ok(report)
    }

    /// Checks that the options of a request fit together, and that its peer and its bucket are known.
    async fn check_request(&self, request: &RestoreRequest) -> Result<(), AdminError> {
        if request.versions && (request.undelete || request.into.is_some() || request.from.is_some()) {
            return Err(AdminError::Invalid("--versions cannot be combined with --undelete, --into or --from".into()));
        }
        if let Some(peer) = &request.from
            && self.site.connections.get(peer).is_none()
        {
            return Err(AdminError::NotFound(format!("no other site is a peer named {peer}; run `isthmus peer list`")));
        }

        self.site.history(&request.bucket, request.from.as_deref()).existing().await?;
        Ok(())
    }

    /// Runs the site's restores whenever this process gets the lease, until the future is dropped.
    pub async fn run(&self, knows_peers: impl Fn() -> bool) {
        let pending = || BTreeMap::from_iter(self.pending().into_iter().map(|it| (it.id.clone(), it)));
        let work = |report: RestoreReport| {
            let run = run::Run { site: self.site.clone(), jobs: self.jobs.clone(), report, saved_at: Instant::now() };
            run.finish().boxed()
        };
        let (jobs, claims) = (&*self.jobs, &self.claims);
        LeasedJobs { name: "restores", jobs, claims, pending: &pending, work: &work }.run(knows_peers).await;
    }

    fn pending(&self) -> Vec<RestoreReport> {
        self.jobs.restores().into_iter().filter(|it| it.state.is_running()).collect()
    }
}
