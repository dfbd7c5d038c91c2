//! Runs the jobs of one kind, such as restores, at the one replicator of the site that holds their lease.
use super::Jobs;
use crate::outbound::send::claim::{Claimed, Claims};
use futures::future::BoxFuture;
use isthmus_journal::{self as journal, LinkId};
use isthmus_report::history::exact_time;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use tokio_util::task::AbortOnDropHandle;

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The jobs of one kind in the journal.
pub(crate) struct LeasedJobs<'a, Job> {
    /// The name of the worker and of the lease. Each kind has its own lease, because a holder may not know the other kinds.
    pub name: &'static str,
    pub jobs: &'a Jobs,
    pub claims: &'a Arc<Claims>,
    /// Lists the jobs that have not ended, by ID.
    pub pending: &'a (dyn Fn() -> BTreeMap<String, Job> + Sync),
    /// Returns the work of one job. It is dropped when the job is no longer pending, or the lease is lost.
    pub work: &'a (dyn Fn(Job) -> BoxFuture<'static, ()> + Sync),
}

impl<Job> LeasedJobs<'_, Job> {
    /// Runs the jobs whenever this process gets the lease, until the future is dropped.
    pub async fn run(&self, knows_peers: impl Fn() -> bool) {
        let worker = Worker::start(self.name);
        loop {
            if knows_peers() {
                worker.try_pass("Cannot take over the jobs in the journal; will retry.", self.run_pending()).await;
            }
            self.jobs.changed(CHECK_EVERY).await;
        }
    }

    /// Takes the lease if there are any jobs, and runs them.
    async fn run_pending(&self) -> Result<(), journal::Error> {
        if (self.pending)().is_empty() {
            return Ok(());
        }
        let name = LinkId { rule: format!("({})", self.name), bucket: String::new(), peer: String::new() };
        let _wanted = self.claims.want();
        let Claimed::Owned(lease) = self.claims.claim(&name, 0).await? else { return Ok(()) };

        // The last holder of the lease may have saved its progress since this process read the journal.
        let loaded = self.jobs.reload().await;
        if loaded.is_ok() {
            let mut tasks = BTreeMap::new();
            while lease.is_held() && self.update(&mut tasks) {
                self.jobs.changed(CHECK_EVERY).await;
            }
        }

        self.claims.free(&name, &lease).await;
        loaded
    }

    /// Keeps one task for each pending job, and returns whether there is any. Dropping a task aborts it.
    fn update(&self, tasks: &mut BTreeMap<String, AbortOnDropHandle<()>>) -> bool {
        // This also stops a job that was cancelled.
        let pending = (self.pending)();
        tasks.retain(|id, _| pending.contains_key(id));
        if pending.is_empty() {
            return false;
        }

        worker::progress(format!("{} running at {}", pending.len(), exact_time(self.jobs.clock.now_millis())));
        for (id, job) in pending {
            tasks.entry(id).or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(worker::inherit((self.work)(job)))));
        }
        true
    }
}
