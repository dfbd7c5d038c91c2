//! The Kubernetes controller, which runs in the replicator that holds the leader Lease. It writes resource status,
//! manages finalizers, and runs jobs and drills. Its inputs are the watched resources and the replicator's report.
//! Replication never waits for it.
//!
//! A process that loses leadership stops this work immediately. `role/watching.rs` starts the controller.
mod drill;
pub mod lease;
pub mod status;
mod unsettled;

use crate::replicator::Replicator;
use crate::replicator::store_users::UserStates;
use crate::report::Leadership;
use crate::report::cause::Causes;
use crate::report::job::JobRequest;
use crate::report::{LinkReport, SiteReport};
use crate::rule::request::job as request;
use crate::rule::resource::job::ReplicationJobSpec;
use crate::rule::resource::shared::Duration as Ttl;
use crate::rule::watch_directory::Snapshot;
use crate::rule::watch_kube::{Object, Objects};
use crate::rule::{RuleSet, accept};
use futures::StreamExt;
use status::job::{self, Stage};
use status::replication::View;
use status::{FINALIZER, WRITES_AT_ONCE, WantedStatus, Writer};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_engine::worker::{self, Worker};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How often the leader checks what to write; a changed condition is written within this time.
const TICK: Duration = Duration::from_secs(1);
/// A pass reads the report of every link. While no work is waiting, one tick is therefore skipped for this many links.
const LINKS_PER_TICK: usize = 2_000;
/// The maximum number of ticks that are skipped between two passes.
const SKIPPED_TICKS_MAX: usize = 4;
/// After this time a deleted rule loses its finalizer even if a link has not drained. Links get 30 s to drain and are
/// then cut.
const RELEASE_AFTER: Duration = Duration::from_secs(40);
/// How often links that another replicator pushes are measured. Numbers in a status are written no more often.
const OTHERS_EVERY: Duration = Duration::from_secs(10);
/// How often those links are measured while the backlog of one is unknown, which keeps its rule from being Ready.
const UNKNOWN_OTHERS_EVERY: Duration = Duration::from_secs(2);
/// Jobs that run at once; each reads a bucket and asks a peer.
const JOBS_AT_ONCE: usize = 2;

/// The Kubernetes controller that runs while this process is the leader.
pub struct Leader {
    pub replicator: Arc<Replicator>,
    pub objects: watch::Receiver<Option<Arc<Objects>>>,
    pub rules: watch::Receiver<Snapshot>,
    pub leadership: watch::Receiver<Leadership>,
    pub writer: Writer,
}

/// The state that the leader keeps between reconciliation passes, until it loses leadership.
#[derive(Default)]
pub(crate) struct Memory {
    /// Rules that are being deleted, by uid, and since when.
    deleting: BTreeMap<String, Instant>,
    drills: BTreeMap<String, drill::Claim>,
    /// Reports on links that another replicator pushes, and when they were made.
    others: (Option<Instant>, Vec<LinkReport>),
    /// Whether the backlog of such a link was unknown in the last pass.
    lacks_others: bool,
    unsettled: unsettled::Unsettled,
    /// The number of ticks to skip, unless the resources change.
    idle_ticks: usize,
}

impl Leader {
    /// Runs the controller until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        self.run_with_users(None, stop).await;
    }

    /// Runs the controller like [`Leader::run`], and also writes the status of StoreUser resources if `users` is given.
    pub(crate) async fn run_with_users(mut self, users: Option<watch::Receiver<UserStates>>, stop: CancellationToken) {
        let worker = Worker::start("controller");
        let mut memory = Memory::default();
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let (leader, objects) = (self.leadership.borrow().clone(), self.objects.borrow().clone());
            match objects.filter(|_| leader.is_ours) {
                Some(_) if memory.idle_ticks > 0 && !self.rules.has_changed().unwrap_or(false) => {
                    memory.idle_ticks -= 1
                }
                Some(objects) => {
                    let tick = self.tick(&objects, &leader, users.as_ref(), &mut memory);
                    stop.run_until_cancelled(worker.pass(tick)).await;
                }
                None => {
                    memory = Memory::default();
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

    async fn tick(
        &mut self,
        objects: &Objects,
        leader: &Leadership,
        users: Option<&watch::Receiver<UserStates>>,
        memory: &mut Memory,
    ) {
        let now = self.replicator.now_millis();
        let (rules, problems, has_changed) = {
            let snapshot = self.rules.borrow_and_update();
            (snapshot.rules.clone(), snapshot.problems.clone(), snapshot.has_changed())
        };
        let report = self.report(memory).await;
        let causes = self.replicator.causes();
        let view = View {
            site: self.replicator.site_name(),
            rules: &rules,
            problems: &problems,
            report: &report,
            leader: &leader.holder,
            leader_epoch: leader.transitions,
            now,
        };
        let mut wanted = Vec::new();
        for object in objects.values().filter(|o| o.kind == "ReplicationJob" && !o.is_deleting) {
            wanted.extend(self.job(object, &rules, now).await);
        }
        for object in objects.values().filter(|o| o.kind == "FailoverDrill" && !o.is_deleting) {
            wanted.extend(self.drill(object, &rules, memory, now).await);
        }
        if self.writer.may_write("Migration") {
            let migrations = objects.values().filter(|o| o.kind == "Migration" && !o.is_deleting && view.is_ours(o));
            wanted.extend(migrations.map(|object| self::wanted(object, &status::migration::status(&view, object))));
        }
        let exists = |uid: &String| objects.values().any(|o| o.uid == *uid && !o.is_deleting);
        let is_unfinished = |uid: &str| objects.values().any(|o| o.uid == uid && !o.is_deleting && !job::is_over(o));
        if let Err(e) = self.replicator.end_jobs(is_unfinished).await {
            worker::fail("Cannot remove finished jobs from the journal; will retry.", e);
        }
        memory.drills.retain(|uid, _| exists(uid));
        let is_active = has_changed || wanted.iter().any(|status| status.id.0 != "Migration");
        let unsettled = memory.unsettled.select(&view, &causes, objects, |id| self.writer.is_written(id));
        for (object, links) in unsettled {
            wanted.push(self::wanted(object, &view.status_with_links(object, links, &causes)));
        }
        // Lazily, one after the other, so that only statuses that are due stay in memory.
        let described = objects.values().filter_map(|o| status_of(&view, &causes, users, o));
        self.writer.write(objects, described.chain(wanted)).await;
        let has_finalizer_work = self.finalizers(objects, memory).await;
        let is_busy = is_active || has_finalizer_work || memory.unsettled.has_more;
        memory.idle_ticks = if is_busy { 0 } else { (report.links.len() / LINKS_PER_TICK).min(SKIPPED_TICKS_MAX) };
    }

    /// The report of this process, completed with what is known of links that others push.
    async fn report(&self, memory: &mut Memory) -> SiteReport {
        let interval = if memory.lacks_others { UNKNOWN_OTHERS_EVERY } else { OTHERS_EVERY };
        if memory.others.0.is_none_or(|at| at.elapsed() >= interval) {
            memory.others = (Some(Instant::now()), self.replicator.others().await);
        }
        let mut report = self.replicator.report();
        LinkReport::complete_all(&mut report.links, &memory.others.1);
        memory.lacks_others = report.links.iter().any(|l| l.is_standby() && l.backlog_versions.is_none());
        report
    }

    /// Adds finalizers to objects that need an orderly end and removes them once that has happened. Nothing is ever
    /// deleted at a store. Returns whether any object was waiting for either.
    async fn finalizers(&self, objects: &Objects, memory: &mut Memory) -> bool {
        let deleting: BTreeSet<&String> = objects.values().filter(|o| o.is_deleting).map(|o| &o.uid).collect();
        memory.deleting.retain(|uid, _| deleting.contains(uid));
        // Each object, with the time of its deletion if it has been deleted.
        let mut waiting = Vec::new();
        for object in objects.values() {
            let is_held = object.finalizers.iter().any(|f| f == FINALIZER);
            let is_ours = match object.kind {
                "ReplicationRule" => object.spec["siteRef"]["name"] == self.replicator.site_name(),
                "ReplicationJob" => !job::is_over(object),
                "FailoverDrill" => !status::drill::is_over(object),
                _ => false,
            };
            match (is_held, object.is_deleting) {
                (false, false) if is_ours => waiting.push((object.clone(), None)),
                (true, true) => {
                    let since = *memory.deleting.entry(object.uid.clone()).or_insert_with(Instant::now);
                    waiting.push((object.clone(), Some(since)));
                }
                _ => {}
            }
        }
        let has_work = !waiting.is_empty();
        let update = |(object, deleted): (Arc<Object>, Option<Instant>)| async move {
            if deleted.is_none_or(|since| since.elapsed() >= RELEASE_AFTER) || self.has_ended(&object).await {
                self.writer.set_finalizer(&object, deleted.is_none()).await;
            }
        };
        status::in_time(Instant::now(), waiting).map(update).buffer_unordered(WRITES_AT_ONCE).collect::<()>().await;
        has_work
    }

    /// Whether nothing runs for an object any longer. If the journal does not answer, that is not known, and so
    /// false.
    async fn has_ended(&self, object: &Object) -> bool {
        match object.kind {
            "ReplicationRule" => self.replicator.has_left(&object.uid).await,
            "FailoverDrill" => self.has_ended_drill(object).await,
            _ => true,
        }
    }

    /// Deletes a finished object once its time is over; until then it only loses its finalizer.
    async fn release(&self, object: &Object, ttl: Option<&Ttl>, now: u64) {
        if job::delete_at(object, ttl.and_then(accept::parse_duration)).is_some_and(|at| at <= now) {
            self.writer.delete(object).await;
        } else if object.finalizers.iter().any(|f| f == FINALIZER) {
            self.writer.set_finalizer(object, false).await;
        }
    }

    /// Takes a job one step further. Returns its status, if there is one to write.
    async fn job(&self, object: &Object, rules: &RuleSet, now: u64) -> Option<WantedStatus> {
        let spec = request::read_spec(object)?;
        if job::is_over(object) {
            self.release(object, spec.ttl_after_finished.as_ref(), now).await;
            return None;
        }
        let stage = self.stage(object, &spec, rules).await;
        let began = self.replicator.job_request(&object.uid).map(|request| request.began_at);
        let status = job::status(object, &spec, &stage, began, now);
        Some(wanted(object, &status))
    }

    async fn stage(&self, object: &Object, spec: &ReplicationJobSpec, rules: &RuleSet) -> Stage {
        let is_known = self.replicator.job_request(&object.uid).is_some();
        if spec.suspend && !is_known {
            return Stage::Suspended;
        }
        if let Some(obstacle) = request::find_obstacle(spec, rules) {
            return obstacle.into();
        }
        let running_jobs = self.replicator.other_jobs(&object.uid);
        if !is_known && running_jobs >= JOBS_AT_ONCE {
            return Stage::Pending("Queued", format!("waiting for one of {running_jobs} running jobs to finish"));
        }
        let limit = accept::parse_rate("spec.bandwidthLimit", &spec.bandwidth_limit).ok().flatten();
        let request =
            JobRequest { bytes_per_second: limit, is_suspended: spec.suspend, ..request::build_request(spec) };
        if let Err(why) = self.replicator.job_links(&request) {
            return Stage::Pending("NothingToCompare", why);
        }
        if let Err(e) = self.replicator.ask_for_job(&object.uid, request).await {
            worker::fail("Cannot save a job in the journal; will retry.", &e);
            return Stage::Pending("JournalUnavailable", e.to_string());
        }
        match self.replicator.job_report(&object.uid) {
            _ if spec.suspend => Stage::Suspended,
            Some(Ok(report)) if report.is_running() => Stage::Running(report),
            Some(Ok(report)) => Stage::Ended(report),
            Some(Err(why)) => Stage::Pending("NothingToCompare", why),
            None => Stage::Pending("NothingToCompare", "the job was just stopped and will restart".into()),
        }
    }
}

/// The status of a Site, Peer or StoreUser.
fn status_of(
    view: &View<'_>,
    causes: &Causes,
    users: Option<&watch::Receiver<UserStates>>,
    object: &Object,
) -> Option<WantedStatus> {
    if object.is_deleting {
        return None;
    }
    match object.kind {
        "Site" if object.name == view.site => Some(wanted(object, &view.site_status(object, causes))),
        "Peer" => Some(wanted(object, &view.peer_status(object, causes))),
        "StoreUser" => Some(wanted(object, &status::user::status(view, object, &users?.borrow()))),
        _ => None,
    }
}

fn wanted(object: &Object, status: &impl serde::Serialize) -> WantedStatus {
    let status = serde_json::to_value(status).expect("the status serializes to JSON");
    WantedStatus { id: (object.kind, object.name.clone()), uid: object.uid.clone(), status }
}
