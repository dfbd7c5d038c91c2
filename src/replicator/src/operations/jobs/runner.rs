//! Runs ReplicationJobs for the links that this process owns, and saves their progress.
//!
//! If a link moves to another process, that process restarts the unfinished work for the link. Cancelling this task
//! stops the work, and completed repairs remain.
use super::Jobs;
use crate::outbound::compare::job::{LinkProgress, progress_key};
use crate::outbound::compare::{Comparer, verify};
use crate::outbound::send::claim::LinkClaim;
use crate::outbound::send::limits::JobLimit;
use crate::state::tasks::Tasks;
use isthmus_journal as journal;
use isthmus_report::job::JobRequest;
use isthmus_report::verification::Outcome;
use isthmus_report::{LinkVerify, VerifyReport};
use isthmus_rule::plan::{LinkName, LinkView};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::Worker;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::DropGuard;

/// How often the links and the jobs are checked for changes.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Shortest time between two reports of progress. An end is reported at once.
const REPORT_MIN: Duration = Duration::from_secs(2);
/// Longest time between two reports while a part is running, to show that it is alive.
const REPORT_MAX: Duration = Duration::from_secs(10);
/// How often a part is restarted while a store or the peer is unavailable. The pauses add up to a quarter of an hour.
const RETRIES: usize = 20;

/// The part of a job that concerns one link.
struct LinkPart {
    request: JobRequest,
    progress: watch::Receiver<VerifyReport>,
    limit: Arc<JobLimit>,
    pause: watch::Sender<bool>,
    /// The claim under which it runs.
    claim: Arc<LinkClaim>,
    /// The last reported progress, and when it was reported.
    reported: Option<(Instant, LinkVerify)>,
    /// Stops the comparison when this value is dropped.
    _stop: DropGuard,
}

impl LinkPart {
    fn due_report(&self) -> Option<LinkVerify> {
        let now = self.progress.borrow().links.first().cloned()?;
        let Some((at, last)) = &self.reported else { return Some(now) };
        let is_over = now.outcome() != Outcome::Running;
        let is_due = at.elapsed() >= if now == *last { REPORT_MAX } else { REPORT_MIN };
        (if is_over { now != *last } else { is_due }).then_some(now)
    }
}

type LinkParts = BTreeMap<(String, LinkName), LinkPart>;

/// Runs the parts of the site's jobs that fall to this process.
pub(crate) struct JobRunner {
    pub jobs: Arc<Jobs>,
    pub comparer: Comparer,
    pub tasks: Tasks,
}

impl JobRunner {
    /// Runs ReplicationJobs on the links that this process owns, until the future is dropped.
    pub async fn run(&self) {
        let mut jobs = self.jobs.entries.subscribe();
        let mut parts = LinkParts::new();
        let worker = Worker::start("jobs");
        let warning = "Cannot save job progress in the journal; the job continues and saving will be retried.";
        loop {
            let update = async {
                self.update_parts(&mut parts);
                self.report_parts(&mut parts).await
            };
            worker.try_pass(warning, update).await;
            // The sender lives as long as `self`, so this ends only by a change or the timeout.
            let _ = timeout(CHECK_EVERY, jobs.changed()).await;
        }
    }

    /// Starts the requested parts for links that this process pushes, and ends those that are no longer requested.
    fn update_parts(&self, parts: &mut LinkParts) {
        let all = self.jobs.entries.borrow().all();
        let is_asked = |uid: &String, part: &LinkPart| all.get(uid).is_some_and(|now| part.request.is_same_work(now));
        parts.retain(|(uid, _), part| is_asked(uid, part) && part.claim.is_held());
        for (uid, request) in &all {
            // If there is nothing to compare, the leader reports it.
            for (name, view) in self.jobs.links(request).unwrap_or_default() {
                let key = (uid.clone(), name);
                if let Some(part) = parts.get(&key) {
                    part.limit.set(request.bytes_per_second);
                    part.pause
                        .send_if_modified(|is| std::mem::replace(is, request.is_suspended) != request.is_suspended);
                    continue;
                }
                let is_finished = |progress: LinkProgress| progress.link.outcome() != Outcome::Running;
                if request.is_suspended
                    || self.jobs.entries.borrow().progress(uid, &key.1.peer).is_some_and(is_finished)
                {
                    continue;
                }
                if let Some(part) = self.start_part(request, &key.1, &view) {
                    parts.insert(key, part);
                }
            }
        }
    }

    /// Starts one part. `None` if another process pushes the link.
    fn start_part(&self, request: &JobRequest, name: &LinkName, view: &LinkView) -> Option<LinkPart> {
        let link = self.jobs.links.watch(name)?;
        let claim = link.route.borrow().as_ref()?.claim.clone();
        let limit = Arc::new(JobLimit::default());
        limit.set(request.bytes_per_second);
        let pause = watch::Sender::new(request.is_suspended);
        let mut comparison = self.comparer.comparison(view, link, request.repair);
        if request.existing {
            comparison.include_existing();
        }
        comparison.content = request.content;
        comparison.limit = Some(limit.clone());
        comparison.pause = Some(pause.subscribe());
        let links = vec![comparison];
        let (show, progress) = watch::channel(verify::begun(&request.rule, request.repair, &links));
        let stop = self.tasks.stopping.child_token();
        self.tasks.spawn_until(stop.clone(), verify::run_with_retries(links, show, RETRIES, true));
        let request = request.clone();
        Some(LinkPart { request, progress, limit, pause, claim, reported: None, _stop: stop.drop_guard() })
    }

    async fn report_parts(&self, parts: &mut LinkParts) -> Result<(), journal::Error> {
        for ((uid, name), part) in parts {
            let Some(link) = part.due_report().filter(|_| part.claim.is_held()) else { continue };
            let progress = LinkProgress { at: self.jobs.clock.now_millis(), link };
            let state = serde_json::to_string(&progress).expect("the value serializes to JSON");
            self.jobs.write(&progress_key(uid, &name.peer, part.claim.epoch), Some(state)).await?;
            part.reported = Some((Instant::now(), progress.link));
        }
        Ok(())
    }
}
