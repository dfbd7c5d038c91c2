//! Distributes a ReplicationJob across the replicators of a site. The leader writes the request to the journal. Each
//! replicator runs the job for the links it owns (`runner`) and saves its progress there, and the leader merges the
//! progress into one report. A job therefore survives a change of leader.
mod leased;
mod runner;

use crate::outbound::compare::job::{JobEntries, erasure_keys, request_key, restore_keys};
use crate::outbound::links::{ActiveLink, Links};
use isthmus_journal::{self as journal, Journal};
use isthmus_report::VerifyReport;
use isthmus_report::erasure::{ErasureProgress, ErasureReport, ErasureRequest};
use isthmus_report::job::JobRequest;
use isthmus_report::restore::RestoreReport;
use isthmus_rule::plan::{LinkName, LinkView};
use isthmus_rule::request::job::narrow_prefix;
pub(crate) use leased::LeasedJobs;
pub(crate) use runner::JobRunner;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::Clock;
use tokio::sync::{Mutex, MutexGuard, watch};

/// Keeps a site's ReplicationJobs, restores and erasures in the journal, and a copy in memory.
pub struct Jobs {
    journal: Arc<dyn Journal>,
    clock: Arc<dyn Clock>,
    links: Arc<Links>,
    entries: watch::Sender<JobEntries>,
    /// Held while the journal is read or written, so that a reload cannot restore an entry that was just replaced.
    journal_access: Mutex<()>,
    /// Held while the request of an erasure is read and changed. It is taken before `journal_access`.
    pub(crate) erasure_requests: Mutex<()>,
}

impl Jobs {
    /// Creates an empty set of jobs. [`Jobs::begin_reload`] loads them.
    pub(crate) fn new(journal: Arc<dyn Journal>, clock: Arc<dyn Clock>, links: Arc<Links>) -> Self {
        let (journal_access, erasure_requests) = Default::default();
        Jobs { journal, clock, links, entries: watch::Sender::default(), journal_access, erasure_requests }
    }

    /// Blocks writes until the returned value is finished or dropped. Call this before reading the journal.
    pub(crate) async fn begin_reload(&self) -> Reload<'_> {
        Reload { entries: &self.entries, _journal_access: self.journal_access.lock().await }
    }

    /// Returns the request submitted for a job, or `None` if the job is unknown.
    pub fn request(&self, job: &str) -> Option<JobRequest> {
        self.entries.borrow().request(job)
    }

    /// Counts the submitted jobs, other than `job`, that are not suspended.
    pub fn count_others(&self, job: &str) -> usize {
        self.entries.borrow().all().into_iter().filter(|(uid, request)| uid != job && !request.is_suspended).count()
    }

    /// Submits or updates a job for the site's replicators. An unchanged request is not written again.
    ///
    /// # Errors
    /// Returns the journal's errors; the request did not change then. Calling again is safe.
    pub async fn submit(&self, job: &str, request: JobRequest) -> Result<(), journal::Error> {
        let now = self.clock.now_millis();
        let current = self.request(job);
        let began_at = current.as_ref().map_or(now, |current| current.began_at);
        let asked_before = current.as_ref().map_or(now, |current| current.asked_at);
        let request = JobRequest { began_at, asked_at: asked_before, ..request };
        if current.as_ref() == Some(&request) {
            return Ok(());
        }
        let request =
            serde_json::to_string(&JobRequest { asked_at: now, ..request }).expect("the value serializes to JSON");
        self.write(&request_key(job), Some(request)).await
    }

    /// Merges the progress of all replicators on a job. Returns `None` if the job has not been submitted.
    ///
    /// # Errors
    /// Returns a message that says why there is nothing to compare.
    pub fn report(&self, job: &str) -> Option<anyhow::Result<VerifyReport>> {
        let request = self.request(job)?;
        let now = self.clock.now_millis();
        Some(self.links(&request).map(|links| self.entries.borrow().report(job, &request, &links, now)))
    }

    /// Stops every job for which `stays` returns false and deletes its progress. Completed repairs remain.
    ///
    /// # Errors
    /// Returns the journal's errors; calling again is safe.
    pub async fn end(&self, stays: impl Fn(&str) -> bool) -> Result<(), journal::Error> {
        let jobs = self.entries.borrow().clone();
        for job in jobs.uids().into_iter().filter(|job| !stays(job)) {
            // The request is deleted first, so a replicator that reads the journal in between starts nothing.
            for subject in jobs.keys(job) {
                self.write(subject, None).await?;
            }
        }
        Ok(())
    }

    /// Returns the active links that a job covers, each narrowed to the job's key prefix.
    ///
    /// # Errors
    /// Returns a message that says why no link matches.
    pub fn links(&self, request: &JobRequest) -> anyhow::Result<Vec<(LinkName, LinkView)>> {
        let is_meant = |peer: &str| request.peer.as_ref().is_none_or(|wanted| wanted == peer);
        let mut links = Vec::new();
        for ActiveLink { name, mut view, .. } in self.links.active() {
            if view.rule.name != request.rule || !is_meant(view.peer.name()) {
                continue;
            }
            let own = &mut view.rule.filter.prefix;
            *own = narrow_prefix(own, &request.prefix).map_err(anyhow::Error::msg)?;
            links.push((name, view));
        }
        if links.is_empty() {
            let peer = request.peer.as_ref().map(|p| format!(" to Peer {p}")).unwrap_or_default();
            anyhow::bail!("rule {} has no running link{peer} at this site", request.rule);
        }
        Ok(links)
    }

    /// Reads the jobs from the journal, where another replicator may just have changed them.
    pub(crate) async fn reload(&self) -> Result<(), journal::Error> {
        let reload = self.begin_reload().await;
        self.journal.verb_states().await.map(|states| reload.finish(&states))
    }

    /// Waits up to `limit` for a job to change.
    pub(crate) async fn changed(&self, limit: Duration) {
        _ = tokio::time::timeout(limit, self.entries.subscribe().changed()).await;
    }

    /// Lists the restores, the oldest first.
    pub(crate) fn restores(&self) -> Vec<RestoreReport> {
        self.entries.borrow().restores()
    }

    pub(crate) async fn save_restore(&self, report: &RestoreReport) -> Result<(), journal::Error> {
        let state = serde_json::to_string(report).expect("the value serializes to JSON");
        self.write(&restore_keys(&report.id)[0], Some(state)).await
    }

    /// Stops a restore. Its report then shows `why` as its error.
    pub(crate) async fn cancel_restore(&self, id: &str, why: Option<&str>) -> Result<(), journal::Error> {
        let state = why.map_or("true".into(), |why| serde_json::json!(why).to_string());
        self.write(&restore_keys(id)[1], Some(state)).await
    }

    pub(crate) async fn forget_restore(&self, id: &str) -> Result<(), journal::Error> {
        let [report, cancelled] = restore_keys(id);
        self.write(&report, None).await?;
        self.write(&cancelled, None).await
    }

    /// Lists the erasures, the oldest first.
    pub(crate) fn erasures(&self) -> Vec<ErasureReport> {
        self.entries.borrow().erasures()
    }

    pub(crate) fn erasure(&self, id: &str) -> Option<ErasureReport> {
        self.entries.borrow().erasure(id)
    }

    pub(crate) async fn save_erasure_request(&self, id: &str, request: &ErasureRequest) -> Result<(), journal::Error> {
        let state = serde_json::to_string(request).expect("the value serializes to JSON");
        self.write(&erasure_keys(id)[0], Some(state)).await
    }

    pub(crate) async fn save_erasure_progress(
        &self,
        id: &str,
        progress: &ErasureProgress,
    ) -> Result<(), journal::Error> {
        let state = serde_json::to_string(progress).expect("the value serializes to JSON");
        self.write(&erasure_keys(id)[1], Some(state)).await
    }

    /// Deletes the expired erasures, and the progress that has outlived its request.
    pub(crate) async fn forget_erasures(
        &self,
        is_expired: &(dyn Fn(&ErasureReport) -> bool + Sync),
    ) -> Result<(), journal::Error> {
        let keys = self.entries.borrow().expired_erasure_keys(is_expired);
        for key in keys {
            self.write(&key, None).await?;
        }
        Ok(())
    }

    /// Writes one entry of a job to the journal and to the copy in memory.
    async fn write(&self, key: &str, state: Option<String>) -> Result<(), journal::Error> {
        let _journal_access = self.journal_access.lock().await;
        self.journal.set_verb_state(key, state.as_deref()).await?;
        self.entries.send_modify(|entries| entries.set(key, state));
        Ok(())
    }
}

/// A reload of the jobs that waits for the journal's entries.
pub(crate) struct Reload<'a> {
    entries: &'a watch::Sender<JobEntries>,
    _journal_access: MutexGuard<'a, ()>,
}

impl Reload<'_> {
    /// Replaces the jobs with those in `states`, the journal's key-value entries.
    pub fn finish(self, states: &[(String, String)]) {
        let read = JobEntries::of(states);
        self.entries.send_if_modified(|known| std::mem::replace(known, read) != *known);
    }
}
