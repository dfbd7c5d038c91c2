//! Reconciles ReplicationJob resources: submits them to the site's replicators, and reports their progress.
use super::{Pass, Reconciler};
use crate::status::job::{self, Stage};
use async_trait::async_trait;
use isthmus_replicator::operations::jobs::Jobs;
use isthmus_report::Kind;
use isthmus_report::job::JobRequest;
use isthmus_rule::request::job as request;
use isthmus_rule::resource::job::ReplicationJobSpec;
use isthmus_rule::watch_kube::Object;
use isthmus_rule::{Resources, accept};
use std::sync::Arc;
use storage_core::worker;

/// Jobs that run at once; each reads a bucket and asks a peer.
const JOBS_AT_ONCE: usize = 2;

pub(super) struct JobReconciler {
    pub jobs: Arc<Jobs>,
}

#[async_trait]
impl Reconciler for JobReconciler {
    fn kind(&self) -> Kind {
        Kind::Job
    }

    async fn reconcile(&mut self, pass: &mut Pass<'_>) {
        let objects = pass.resources(Kind::Job);
        for object in &objects {
            let Some(spec) = request::read_spec(object) else { continue };
            if job::is_over(object) {
                pass.release(object, spec.ttl_after_finished.as_ref()).await;
                continue;
            }
            let stage = self.stage(object, &spec, pass.view.rules).await;
            let began = self.jobs.request(&object.uid).map(|request| request.began_at);
            pass.set_status(object, job::status(object, &spec, &stage, began, pass.view.now));
            pass.is_busy = true;
        }
        let is_unfinished = |uid: &str| objects.iter().any(|o| o.uid == uid && !job::is_over(o));
        if let Err(e) = self.jobs.end(is_unfinished).await {
            worker::fail("Cannot remove finished jobs from the journal; will retry.", e);
        }
    }

    fn needs_finalizer(&self, object: &Object) -> bool {
        !job::is_over(object)
    }
}

impl JobReconciler {
    async fn stage(&self, object: &Object, spec: &ReplicationJobSpec, rules: &Resources) -> Stage {
        let is_known = self.jobs.request(&object.uid).is_some();
        if spec.suspend && !is_known {
            return Stage::Suspended;
        }
        if let Some(obstacle) = request::find_obstacle(spec, rules) {
            return obstacle.into();
        }
        let running_jobs = self.jobs.count_others(&object.uid);
        if !is_known && running_jobs >= JOBS_AT_ONCE {
            return Stage::Pending("Queued", format!("waiting for one of {running_jobs} running jobs to finish"));
        }
        let limit = accept::parse_rate("spec.bandwidthLimit", &spec.bandwidth_limit).ok().flatten();
        let request =
            JobRequest { bytes_per_second: limit, is_suspended: spec.suspend, ..request::build_request(spec) };
        if let Err(why) = self.jobs.links(&request) {
            return Stage::Pending("NothingToCompare", why.to_string());
        }
        if let Err(e) = self.jobs.submit(&object.uid, request).await {
            worker::fail("Cannot save a job in the journal; will retry.", &e);
            return Stage::Pending("JournalUnavailable", e.to_string());
        }
        match self.jobs.report(&object.uid) {
            _ if spec.suspend => Stage::Suspended,
            Some(Ok(report)) if report.is_running() => Stage::Running(report),
            Some(Ok(report)) => Stage::Ended(report),
            Some(Err(why)) => Stage::Pending("NothingToCompare", why.to_string()),
            None => Stage::Pending("NothingToCompare", "the job was just stopped and will restart".into()),
        }
    }
}
