//! The task that takes one bucket to its desired phase. `decide.rs` chooses each step, and this file performs it.
use super::cutover::Cutover;
use super::decide::{Step, decide};
use super::losses::check_vanished;
use super::old_store::OldStore;
use super::progress::{self, Meter};
use super::setup::Setup;
use super::state::BucketId;
use super::{Migrations, store_problem};
use crate::outbound::import::Import;
use isthmus_report::migration::{BucketMigration, CutoverReport, Phase, Problem};
use isthmus_report::{LinkReport, ReasonCode};
use isthmus_rule::Resources;
use isthmus_rule::migration::{Desired, DesiredPhase, MigrationDoc};
use isthmus_rule::plan::LinkName;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_object::migration::{MigrationPhase, MigrationRequest, MigrationStatus};
use tokio::time::{Instant, sleep, timeout};

/// The shortest pause between two steps. It applies when a change is near, so that commands return promptly.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// The longest pause between two steps of an unfinished migration.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The pause between two checks of a finished migration.
const PAUSE_FINISHED: Duration = Duration::from_mins(10);
/// How long the link's errors are not reported after a new request, which may have come with the remedy.
const REMEDY_GRACE: Duration = Duration::from_secs(10);
/// The largest backlog that is measured at every step, so that its end is noticed at once.
const SMALL_BACKLOG: u64 = 2_000;
/// The longest time that one step spends on the receipts of forwarded writes.
const READ_BACK_MAX: Duration = Duration::from_secs(20);
/// How many attempts at a cutover may fail for temporary reasons. Each may have delayed writes.
const CUTOVER_ATTEMPTS: u32 = 3;

pub(super) struct BucketTask {
    migrations: Arc<Migrations>,
    old: Arc<OldStore>,
    id: BucketId,
    setup: Setup,
    meter: Meter,
    report: BucketMigration,
    request: Request,
    /// When the request last changed.
    asked_at: Instant,
    /// The report that this process last saved in the journal, and when.
    saved: Option<(Instant, BucketMigration)>,
}

/// What has happened since the desired phase or the attempt last changed.
#[derive(Default)]
struct Request {
    /// Whether the store's record has matched the request.
    was_obeyed: bool,
    failed_cutovers: u32,
    refusal: Option<Problem>,
}

impl BucketTask {
    pub fn new(migrations: Arc<Migrations>, old: Arc<OldStore>, id: BucketId) -> Self {
        let setup = Setup::new(migrations.clone(), old.clone(), id.bucket.clone());
        let (meter, report, request) = Default::default();
        BucketTask { migrations, old, id, setup, meter, report, request, asked_at: Instant::now(), saved: None }
    }

    /// Runs until the bucket is removed from its Migration. Cancel-safe.
    pub async fn run(mut self) {
        let worker = Worker::start_temporary(format!("migration/{}", self.id.bucket));
        let mut rules = self.migrations.rules.clone();
        loop {
            let Some(doc) = doc_of(&rules.borrow_and_update(), &self.id).cloned() else { return };
            let desired = doc.buckets[&self.id.bucket];
            if !desired.is_answered_by(&self.report) {
                self.report = BucketMigration { cutover: self.report.cutover, ..desired.unanswered(&self.id.bucket) };
                self.request = Request::default();
                self.setup.expire();
                self.asked_at = Instant::now();
            }
            while !rules.borrow().has_changed() {
                worker.pass(Box::pin(self.pass(&doc, desired))).await;
                let left = self.report.progress.and_then(|progress| progress.seconds_left());
                let left = left.and_then(|seconds| Duration::try_from_secs_f64(seconds / 3.0).ok());
                let pause = match self.report.phase {
                    _ if self.report.problem.is_some() => PAUSE_MAX,
                    phase if phase.is_final() => PAUSE_FINISHED,
                    Phase::Synced | Phase::RolledBack => PAUSE_MAX,
                    _ => left.unwrap_or(PAUSE_MAX).min(self.asked_at.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX),
                };
                if let Ok(Err(_)) = timeout(pause, rules.clone().changed()).await {
                    return;
                }
            }
        }
    }

    /// Takes one step, and publishes the result.
    async fn pass(&mut self, doc: &MigrationDoc, desired: Desired) {
        let saved = self.migrations.state().saved.get(&self.id).cloned();
        self.report.cutover = self.report.cutover.or(saved.as_ref().and_then(|saved| saved.cutover));
        // Deleting a finished bucket deletes its record. Only a new request to copy may bring it back.
        let earlier = saved.iter().filter(|saved| desired.phase != DesiredPhase::Copy || desired.is_answered_by(saved));
        let finished = earlier.chain([&self.report]).map(|report| report.phase).find(|phase| phase.is_final());
        let saved = saved.filter(|saved| desired.is_answered_by(saved));
        // A refusal outlasts a restart, so that no cutover happens when nobody expects it.
        if let Some(refused) = saved.as_ref().filter(|saved| saved.is_refused && self.saved.is_none()) {
            self.request.refusal.clone_from(&refused.problem);
        }
        self.report.progress = None;
        let problem = self.step(doc, desired, finished).await.err();
        if let Some(problem) = &problem {
            worker::fail("A migration cannot advance; see `isthmus migrate status`.", problem);
        }
        let refusal = self.request.refusal.clone().filter(|_| !self.report.phase.is_final());
        self.report.is_refused = refusal.is_some();
        self.report.problem = refusal.or(problem);
        self.report.step = None;
        self.report.warnings.clone_from(&self.setup.warnings);
        match self.link(doc).filter(LinkReport::is_standby) {
            Some(link) => {
                self.saved = None;
                let theirs = saved.filter(|_| link.owner.is_some());
                self.show(theirs.unwrap_or_else(|| desired.unanswered(&self.id.bucket)));
            }
            None => self.publish().await,
        }
    }

    async fn step(&mut self, doc: &MigrationDoc, desired: Desired, finished: Option<Phase>) -> Result<(), Problem> {
        self.report.phase = Phase::Unknown;
        let record = self.migrations.shared.store.migration(&self.id.bucket, MigrationRequest::Status).await;
        let record = record.map_err(store_problem)?;
        if let (None, Some(phase)) = (&record, finished) {
            return self.finish(doc, phase).await;
        }
        self.report.phase = Phase::Pending;
        if let Some(other) = record.as_ref().filter(|record| record.old.url != self.id.url) {
            self.stop_copying(doc).await;
            let message = format!("it belongs to the migration from {}; remove it from this one", other.old.url);
            return Err(Problem::new(ReasonCode::BucketInUse, message));
        }
        let revision = record.as_ref().map_or(0, |record| record.revision);
        let not_started =
            Problem::new(ReasonCode::NotStarted, "run `isthmus migrate start`, or set the phase Copy first");
        match (decide(desired.phase, record.as_ref().map(|record| record.phase), self.request.was_obeyed), record) {
            (Step::Start, _) => {
                self.stop_copying(doc).await;
                self.report.cutover = None;
                self.check_writers()?;
                self.setup.refresh(doc, true).await?;
                self.start_copying(doc);
            }
            (Step::Nothing, _) | (_, None) => {
                self.stop_copying(doc).await;
                self.report.phase = match desired.phase {
                    DesiredPhase::Rollback => Phase::RolledBack,
                    DesiredPhase::Abandon => return self.finish(doc, Phase::Abandoned).await,
                    _ => return Err(not_started),
                };
            }
            (Step::Copy, Some(record)) => {
                self.request.was_obeyed = true;
                let copied = self.copy(doc, desired, record).await;
                if let Err(problem) = &copied
                    && desired.phase == DesiredPhase::Cutover
                    && self.report.phase != Phase::Pending
                    && (!problem.is_temporary() || self.request.failed_cutovers >= CUTOVER_ATTEMPTS)
                {
                    self.request.refusal.get_or_insert_with(|| problem.clone());
                }
                copied?;
            }
            (Step::RollBack, _) => {
                self.change(MigrationRequest::RollBack { revision }).await?;
                self.stop_copying(doc).await;
                self.report.phase = Phase::RolledBack;
                // Nobody must be sent back to a store that has lost the bucket.
                self.setup.refresh(doc, false).await?;
            }
            (Step::Forward, _) => {
                self.request.was_obeyed = true;
                self.stop_copying(doc).await;
                self.report.phase = Phase::RolledBack;
                self.setup.refresh(doc, false).await?;
                if desired.phase == DesiredPhase::Cutover {
                    return Err(not_started);
                }
            }
            // Only the owner of the link can make sure that nothing is imported afterwards.
            (Step::Abandon, _) if self.link(doc).is_some_and(|link| link.is_standby()) => {}
            (Step::Abandon, _) => {
                self.stop_copying(doc).await;
                self.change(MigrationRequest::Abandon { revision }).await?;
                self.finish(doc, Phase::Abandoned).await?;
            }
            (Step::Finish, Some(record)) => {
                self.finish(doc, if record.is_abandoned { Phase::Abandoned } else { Phase::Completed }).await?;
            }
        }
        Ok(())
    }

    /// Changes the store's record. A conflict means that another replicator changed it first.
    async fn change(&self, request: MigrationRequest) -> Result<(), Problem> {
        let changed = self.migrations.request(&self.id.bucket, request).await;
        changed.map(drop).map_err(|problem| Problem::new(ReasonCode::Interrupted, problem.message))
    }

    async fn finish(&mut self, doc: &MigrationDoc, phase: Phase) -> Result<(), Problem> {
        self.stop_copying(doc).await;
        self.report.phase = phase;
        self.report.progress = None;
        self.old.release_accounts(&self.id.url, &*self.migrations.shared.store).await?;
        self.migrations.receipts(&self.id.bucket).discard().await
    }

    async fn copy(&mut self, doc: &MigrationDoc, desired: Desired, record: MigrationStatus) -> Result<(), Problem> {
        if let Err(problem) = self.check_writers() {
            self.stop_copying(doc).await;
            return Err(problem);
        }
        let link = self.link(doc);
        if link.as_ref().is_some_and(LinkReport::is_standby) {
            return Ok(());
        }
        if record.phase != MigrationPhase::Forwarding && link.as_ref().is_some_and(LinkReport::is_pushed_here) {
            // The hold was left by a cutover that was killed.
            self.change(MigrationRequest::Release { revision: record.revision }).await?;
        }
        let refreshed = self.setup.refresh(doc, false).await;
        let Some(link) = link else { return refreshed.map(|()| self.start_copying(doc)) };
        self.report.phase = Phase::Copying;
        refreshed?;
        let may_recover = self.asked_at.elapsed() < REMEDY_GRACE;
        let unless_early = |problem: Option<Problem>| problem.filter(|_| !may_recover).map_or(Ok(()), Err);
        if let obstacle @ Some(_) = progress::obstacle(&link) {
            return unless_early(obstacle);
        }
        let import = self.migrations.links.import(&self.link_name(doc)).filter(|_| link.is_pushed_here());
        let Some(import) = import else {
            return unless_early(link.last_error.map(|error| Problem::new(ReasonCode::CopyFails, error)));
        };
        let counts = import.progress().await.map_err(|error| Problem::new(ReasonCode::CopyFails, error))?;
        let progress = self.meter.measure(self.migrations.shared.clock.now_millis(), &counts);
        self.report.progress = Some(progress);
        self.migrations.state().losses.check(&self.id.bucket)?;
        let failure = progress::failure(&link);
        if failure.is_none() && self.meter.has_caught_up(&progress, &link) {
            self.report.phase = Phase::Synced;
        } else if progress.is_listed
            && progress.pending_versions < SMALL_BACKLOG
            && let Some(watch) = self.migrations.links.watch(&self.link_name(doc))
        {
            watch.route.borrow().iter().for_each(|route| route.measure.notify_one());
        }
        // A cutover tries failed versions again, and names those that still fail.
        let is_settled = self.report.phase == Phase::Synced || progress.is_listed && failure.is_some();
        if desired.phase == DesiredPhase::Cutover && self.request.refusal.is_none() && is_settled {
            let phase = std::mem::replace(&mut self.report.phase, Phase::CuttingOver);
            let result = Box::pin(self.cut_over(doc, desired, import)).await;
            self.report.phase = phase;
            self.report.cutover = Some(result.inspect_err(|_| self.request.failed_cutovers += 1)?);
            tracing::info!(bucket = self.id.bucket, "Migration cut over; the bucket is now served locally.");
            return self.finish(doc, Phase::Completed).await;
        }
        unless_early(failure)?;
        if self.report.phase == Phase::Synced {
            // The link retries and reports the versions that cannot be copied.
            let read_back = Box::pin(self.migrations.receipts(&self.id.bucket).read_back(&import, false, |_| ()));
            // The receipts explain the forwarded deletes, so only then can a version count as vanished.
            if timeout(READ_BACK_MAX, read_back).await.ok().transpose()?.is_some() {
                let reviewed = timeout(READ_BACK_MAX, Box::pin(import.review_vanished())).await;
                reviewed.ok().transpose().map_err(|error| Problem::new(ReasonCode::CopyFails, error))?;
                check_vanished(&self.id.bucket, import.vanished_keys(false))?;
            }
        }
        record.last_error.map(progress::forwarding_failure).map_or(Ok(()), Err)
    }

    async fn cut_over(
        &mut self,
        doc: &MigrationDoc,
        desired: Desired,
        import: Import,
    ) -> Result<CutoverReport, Problem> {
        let migrations = self.migrations.clone();
        let old = self.old.clone();
        let id = self.id.clone();
        let mut cutover = Cutover::new(&migrations, &id.bucket, self.link_name(doc), import)?;
        self.announce("comparing both stores").await;
        let compare = async {
            let permit = old.cutovers.acquire().await;
            cutover.compare().await.map(|()| permit)
        };
        let _permit = tokio::select! {
            compared = compare => compared?,
            problem = self.supervise(desired) => return Err(problem),
        };
        self.setup.expire();
        self.setup.refresh(doc, false).await?;
        self.announce("holding writes").await;
        self.check_request(desired)?;
        let expiring = self.setup.settings.as_ref().map_or(&[][..], |settings| &settings.expiring_prefixes);
        cutover.switch(&old.client(doc).await?, expiring).await
    }

    /// Keeps the keys and accounts current during a long comparison. Returns when the comparison has to stop.
    async fn supervise(&mut self, desired: Desired) -> Problem {
        loop {
            sleep(PAUSE_MAX).await;
            let doc = match self.check_request(desired) {
                Ok(doc) => doc,
                Err(problem) => return problem,
            };
            let problem = self.setup.refresh(&doc, false).await.err().or_else(|| progress::obstacle(&self.link(&doc)?));
            if let Some(problem) = problem.filter(|problem| !problem.is_temporary()) {
                return problem;
            }
        }
    }

    /// Returns the current resource if it still asks for `desired`.
    fn check_request(&self, desired: Desired) -> Result<MigrationDoc, Problem> {
        let snapshot = self.migrations.rules.borrow();
        let doc = doc_of(&snapshot, &self.id).filter(|doc| doc.buckets[&self.id.bucket] == desired);
        doc.cloned().ok_or_else(|| Problem::new(ReasonCode::Interrupted, "the cutover was withdrawn"))
    }

    /// Checks that nothing else replicates into the bucket, because the copy removes what the old store lacks.
    fn check_writers(&self) -> Result<(), Problem> {
        other_writer(&self.migrations.rules.borrow(), &self.id.bucket).map_or(Ok(()), |writer| {
            let remedy = "remove that until the cutover, or migrate to a new site if this one has a copy of the bucket";
            Err(Problem::new(ReasonCode::BucketInUse, format!("{writer} may write to the bucket; {remedy}")))
        })
    }

    fn link_name(&self, doc: &MigrationDoc) -> LinkName {
        link_name(doc, &self.id.bucket)
    }

    /// Returns the report of the import link, while it is wanted and has been started.
    fn link(&self, doc: &MigrationDoc) -> Option<LinkReport> {
        let is_copying = self.migrations.state().copying.contains(&self.id);
        self.migrations.links.report(&self.link_name(doc)).filter(|_| is_copying)
    }

    /// Activates the import rule. A link that was stopped is frozen, so it has to be gone first.
    fn start_copying(&self, doc: &MigrationDoc) {
        if self.migrations.links.watch(&self.link_name(doc)).is_none() {
            self.migrations.state().copying.insert(self.id.clone());
        }
        self.migrations.replan.notify_one();
    }

    /// Removes the import rule. On return, this process imports nothing more into the bucket.
    async fn stop_copying(&mut self, doc: &MigrationDoc) {
        let import = self.migrations.links.import(&self.link_name(doc));
        if !self.migrations.state().copying.contains(&self.id) {
            return;
        }
        if let Some(import) = import {
            import.freeze().await.forever();
        }
        self.migrations.state().copying.remove(&self.id);
        self.migrations.replan.notify_one();
        self.meter = Meter::default();
    }

    async fn announce(&mut self, step: &str) {
        self.report.problem = None;
        self.report.step = Some(step.into());
        self.publish().await;
    }

    /// Shows the report, and saves it for the other replicators. Mere progress is saved at most once per [`PAUSE_MAX`].
    async fn publish(&mut self) {
        let is_due = self.saved.as_ref().is_none_or(|(at, saved)| {
            let progress = if at.elapsed() < PAUSE_MAX { self.report.progress } else { saved.progress };
            self.report != BucketMigration { progress, ..saved.clone() }
        });
        // A replicator that is still starting must not replace the report of the link's owner.
        let is_informed = self.report.phase > Phase::Copying || self.report.progress.is_some();
        if is_due && (is_informed || self.report.problem.is_some() && self.report.phase == Phase::Copying) {
            let json = serde_json::to_string(&self.report).expect("the report serializes to JSON");
            match self.migrations.shared.journal.set_verb_state(&self.id.subject(), Some(&json)).await {
                Ok(()) => self.saved = Some((Instant::now(), self.report.clone())),
                Err(error) => worker::fail("Cannot save the report of a migration in the journal; will retry.", error),
            }
        }
        self.show(self.report.clone());
    }

    fn show(&self, report: BucketMigration) {
        self.migrations.state().current.insert(self.id.clone(), report);
    }
}

pub(super) fn link_name(doc: &MigrationDoc, bucket: &str) -> LinkName {
    LinkName { rule: doc.rule(bucket).uid, peer: doc.from.name.clone() }
}

fn doc_of<'a>(snapshot: &'a Resources, id: &BucketId) -> Option<&'a MigrationDoc> {
    snapshot.migrations.get(&id.migration).filter(|doc| id.is_in(doc))
}

/// Names a peer or a rule that may replicate into a bucket, if there is one.
pub(super) fn other_writer(snapshot: &Resources, bucket: &str) -> Option<String> {
    let peers = snapshot.peers.values().filter(|peer| peer.inbound.iter().any(|grant| grant.bucket == bucket));
    let rules = snapshot.rules.values().filter(|rule| rule.bucket == bucket && rule.is_import());
    peers.map(|it| format!("Peer {}", it.name)).chain(rules.map(|it| format!("rule {}", it.name))).next()
}
