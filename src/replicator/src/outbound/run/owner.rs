//! Manages the ownership of one link: acquires its lease in the journal with a new epoch, loads its checkpoint and runs
//! it.
//!
//! While another process owns the link, this one is on standby. If the lease is lost, the link stops immediately. If
//! links are rebalanced, the link drains and releases its lease. `outbound/links.rs` runs one `Owner` per link.
use super::begin::{Blocked, Loaded};
use super::gauges::Gauges;
use super::idle::Idle;
use super::measure::Measures;
use super::next::UnderWay;
use super::ordered::Order;
use super::perform::Brought;
use super::progress::ProgressReports;
use super::{Command, Ended, Ending, LastErrors, Place, RunningLink, begin, early, mass_delete, recreated, removal};
use crate::outbound::activity::{BucketWatch, Mode};
use crate::outbound::refill::{LinkLosses, Refill};
use crate::outbound::resources::SiteResources;
use crate::outbound::send::claim::{Claimed, LinkClaim, WantedLink};
use crate::outbound::send::far_end::{Far, FarEnd};
use crate::outbound::send::limits::LinkLimits;
use crate::outbound::send::push::{Route, link_name};
use crate::state::signals::Turn;
use crate::state::suspensions::SuspensionStore;
use futures::future::BoxFuture;
use isthmus_backend::source::Source;
use isthmus_backend::{self as store, BucketInfo};
use isthmus_journal::{Error, LinkId};
use isthmus_link::{Checkpoint, Machine, Options, Reach};
use isthmus_report::cause::{Failure, JournalCause};
use isthmus_report::labels::LinkLabels;
use isthmus_report::{ConditionReport, LinkReport};
use isthmus_rule::plan::LinkView;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};

/// Time between two attempts to start a link that another process owns or that could not start.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a link waits for the suspensions to be known before it reports that.
const SUSPENSIONS_WAIT: Duration = Duration::from_secs(5);

/// The connection to a peer, and the limits that links to it share.
pub struct LinkPath {
    /// The side that the link reads.
    pub source: Arc<dyn Source>,
    pub far_end: Far,
    pub limits: LinkLimits,
    /// Any incompatibilities between the source and destination buckets.
    pub conditions: watch::Receiver<Vec<ConditionReport>>,
    /// When the local store last lost data.
    pub last_loss: Arc<AtomicU64>,
    /// The site's data loss state, which records whether each link has compared all keys since the last loss.
    pub refill: Arc<Refill>,
}

/// The result of an attempt to start a link.
enum Start<'a> {
    Run(Box<RunningLink<'a>>),
    /// Another process owns the link (with its name), or is given time to take it.
    Elsewhere(LinkId, Option<String>),
    /// A command is queued, which may suspend the link.
    AfterCommand,
    /// The link has been suspended, and the command that tells it so has yet to come.
    AfterSuspension,
}

/// Publishes the journal error that stops a link, or `None` while there is none.
pub(crate) type JournalFailure = watch::Sender<Option<Failure<JournalCause>>>;

/// The inputs and outputs of the task that runs one link.
pub(crate) struct Owner {
    pub shared: SiteResources,
    pub view: LinkView,
    pub path: LinkPath,
    pub commands: mpsc::Receiver<Command>,
    pub shown: watch::Sender<LinkReport>,
    pub gauges: Gauges,
    pub route: watch::Sender<Option<Arc<Route>>>,
    pub journal_failure: JournalFailure,
    pub watch: Arc<BucketWatch>,
    pub suspensions: Arc<SuspensionStore>,
    /// Becomes true once `view` or a queued command shows every suspension.
    pub may_start: watch::Receiver<bool>,
    /// Whether the journal may have backlogs that the link takes over from other rules.
    pub is_successor: bool,
}

impl Owner {
    /// Runs the link whenever this process can acquire its lease, until the link has drained or is removed from its rule.
    /// Cancel-safe: versions sent after the last checkpoint are resent.
    ///
    /// Futures that run rarely are boxed, because they would add to every idle link.
    pub async fn run(&mut self) {
        let labels = labels(&self.view);
        self.shared.metrics.start_link(&labels);
        self.gauges.take_over(&labels);
        let (mut epoch_min, mut wanted) = (0, None);
        let mut next_turn = self.wait_for_start_turn(async {});
        loop {
            let turn = tokio::select! {
                biased;
                turn = &mut next_turn => turn,
                command = self.commands.recv() => match command {
                    Some(Command::Alter(next)) => {
                        (self.view, next_turn) = (*next, self.wait_for_start_turn(async {}));
                        continue;
                    }
                    // Dropping the question tells the caller that the link does not run here.
                    Some(Command::Ask(_)) => continue,
                    Some(Command::Remove) => {
                        // The link must not count towards this process's share of links while it is cleaned up.
                        drop((wanted, next_turn));
                        return Box::pin(removal::forget_stopped(&self.shared, &self.view)).await;
                    }
                    Some(Command::Drain) | None => return,
                }
            };
            self.watch.signal().take();
            let Some(next) = self.attempt(turn, &labels, &mut wanted, &mut epoch_min).await else { return };
            next_turn = next;
        }
    }

    /// Tries to start the link, and runs it until it ends. Returns the wait for the next attempt, if there is to be one.
    async fn attempt(
        &mut self,
        turn: Turn,
        labels: &LinkLabels,
        wanted: &mut Option<WantedLink>,
        epoch_min: &mut u64,
    ) -> Option<BoxFuture<'static, Turn>> {
        let (route, shared) = (self.route.clone(), self.shared.clone());
        let gauges = self.gauges.clone();
        let started = match Box::pin(start(self, labels, wanted, *epoch_min)).await {
            Ok(Start::Run(mut run)) => {
                run.idle.begin_turn(turn);
                run.errors.journal_failure.send_replace(None);
                let epoch = run.route.claim.epoch;
                gauges.set(|metrics| metrics.own(labels, epoch));
                route.send_replace(Some(run.route.clone()));
                let ended = run.run_in_place().await;
                Ok((ended, run.route.clone()))
            }
            Ok(Start::AfterCommand) => return Some(self.wait_for_start_turn(tokio::time::sleep(PAUSE / 100))),
            Ok(Start::AfterSuspension) => return Some(self.wait_for_start_turn(tokio::time::sleep(PAUSE))),
            Ok(Start::Elsewhere(id, by)) => Err(NotStarted::Elsewhere(id, by)),
            Err(blocked) => Err(NotStarted::Blocked(Box::new(blocked), turn)),
        };
        self.journal_failure.send_replace(started.as_ref().err().and_then(NotStarted::journal_failure));
        let (ended, ran) = match started {
            Ok(ran) => ran,
            Err(why) => return Some(self.report_and_wait(labels, why)),
        };
        route.send_replace(None);
        gauges.set(|metrics| metrics.disown(labels));
        if let Ended::Fenced { highest } = ended {
            *epoch_min = highest + 1;
        }
        if matches!(ended, Ended::Removed | Ended::BucketGone) {
            Box::pin(early::discard(&ran, &self.path.far_end)).await;
        }
        match Box::pin(release(&shared, labels, &self.path.far_end, &ran.id, &ran.claim, ended)).await {
            Next::Stop => None,
            Next::Restart => Some(self.wait_for_start_turn(async {})),
            Next::StandBy => Some(self.report_and_wait(labels, NotStarted::Elsewhere(ran.id.clone(), None))),
        }
    }

    /// Reports why the link does not run, and returns the wait for the next attempt. Only few links can afford to poll.
    fn report_and_wait(&self, labels: &LinkLabels, why: NotStarted) -> BoxFuture<'static, Turn> {
        let now = self.shared.clock.now_millis();
        self.shown.send_replace(match &why {
            NotStarted::Elsewhere(_, by) => LinkReport::standby(labels, now, by.clone()),
            NotStarted::Blocked(blocked, _) => report_blocked(labels, now, blocked, &self.shown),
        });
        let (watch, claims) = (self.watch.clone(), self.shared.claims.clone());
        let (is_one_of_many, mode) = (watch.activity.has_many_links(), watch.activity.mode());
        match why {
            NotStarted::Elsewhere(id, Some(by)) if is_one_of_many => {
                self.wait_for_start_turn(async move { claims.stand_by(id, by).await })
            }
            NotStarted::Blocked(blocked, _)
                if is_one_of_many && mode == Mode::Following && blocked.cause().is_some() =>
            {
                self.wait_for_start_turn(
                    async move { watch.signal().wait(|news| news.settings || news.anything).await },
                )
            }
            // After an error the link keeps its turn for a moment, which limits the rate of attempts of all links.
            why => self.wait_for_start_turn(async move {
                tokio::time::sleep(PAUSE / 10).await;
                drop(why);
                tokio::time::sleep(PAUSE - PAUSE / 10).await;
            }),
        }
    }

    /// Waits for `delay` and then for a turn to start. A link whose bucket is being written goes first.
    fn wait_for_start_turn(&self, delay: impl Future<Output = ()> + Send + 'static) -> BoxFuture<'static, Turn> {
        let watch = self.watch.clone();
        Box::pin(async move {
            delay.await;
            watch.activity.lanes.turn(watch.signal().wait(|news| news.objects)).await
        })
    }
}

/// Why a link does not run in this process.
enum NotStarted {
    Elsewhere(LinkId, Option<String>),
    Blocked(Box<Blocked>, #[expect(dead_code, reason = "it is only held")] Turn),
}

impl NotStarted {
    fn journal_failure(&self) -> Option<Failure<JournalCause>> {
        match self {
            NotStarted::Blocked(blocked, _) if let Blocked::Journal(error) = &**blocked => error.failure(),
            _ => None,
        }
    }
}

/// What follows when a link has ended.
enum Next {
    /// The link is not started again.
    Stop,
    /// The link is started again at once.
    Restart,
    /// Another process has the link or may take it, so this process tries again after a pause.
    StandBy,
}

/// Gives up the claim on a link that has ended. If its rule no longer has it, also removes what it leaves behind.
async fn release(
    shared: &SiteResources,
    labels: &LinkLabels,
    destination: &Far,
    id: &LinkId,
    claim: &LinkClaim,
    ended: Ended,
) -> Next {
    match ended {
        Ended::Drained => {
            shared.claims.free(id, claim).await;
            return Next::Stop;
        }
        Ended::Removed => {
            removal::abort_uploads(destination, claim.epoch).await;
            if let Err(e) = removal::forget(shared, &labels.bucket, id, claim.epoch).await {
                tracing::warn!(rule = %labels.rule, peer = %labels.peer, error = %e, "Cannot delete the saved position of a removed link.");
            }
            shared.claims.free(id, claim).await;
            return Next::Stop;
        }
        Ended::BucketGone => {
            shared.claims.free(id, claim).await;
            tracing::warn!(rule = %labels.rule, peer = %labels.peer, bucket = %labels.bucket, "The source bucket was deleted; the link will restart if the bucket is recreated.");
            return Next::Restart;
        }
        Ended::MassDelete => {
            shared.claims.free(id, claim).await;
            return Next::Restart;
        }
        Ended::CalledBack => shared.claims.free(id, claim).await,
        Ended::Lost | Ended::Fenced { .. } => shared.claims.forget(id, claim.epoch),
    }
    tracing::info!(rule = %labels.rule, peer = %labels.peer, ?ended, "This process stopped running the link.");
    Next::StandBy
}

/// The report of a link that cannot start. A reason is logged only when it is new.
fn report_blocked(labels: &LinkLabels, now: u64, blocked: &Blocked, shown: &watch::Sender<LinkReport>) -> LinkReport {
    let reason = blocked.to_string();
    if shown.borrow().last_error.as_ref() != Some(&reason) {
        tracing::warn!(rule = %labels.rule, peer = %labels.peer, reason, "Cannot start the replication link.");
    }
    LinkReport::blocked(labels, now, reason, blocked.cause())
}

/// The labels that identify a link in status output and metrics.
pub fn labels(view: &LinkView) -> LinkLabels {
    LinkLabels { rule: view.rule.name.clone(), bucket: view.rule.bucket.clone(), peer: view.peer.name().into() }
}

/// Claims a link and prepares it to run, under an epoch of at least `epoch_min`.
async fn start<'a>(
    owner: &'a mut Owner,
    labels: &LinkLabels,
    wanted: &mut Option<WantedLink>,
    epoch_min: u64,
) -> Result<Start<'a>, Blocked> {
    let Owner {
        shared,
        view,
        path,
        commands,
        shown,
        gauges,
        journal_failure,
        watch: bucket_watch,
        suspensions,
        may_start,
        is_successor,
        ..
    } = owner;
    let bucket = match bucket(&*path.source, view).await {
        Ok(bucket) => bucket,
        Err(blocked) => {
            // A link that cannot run must not count towards this process's share of links.
            *wanted = None;
            return Err(blocked);
        }
    };
    if !tokio::time::timeout(SUSPENSIONS_WAIT, may_start.wait_for(|may| *may)).await.is_ok_and(|set| set.is_ok()) {
        return Err(Blocked::SuspensionsUnknown);
    }
    if !commands.is_empty() {
        return Ok(Start::AfterCommand);
    }
    wanted.get_or_insert_with(|| shared.claims.want());
    let id = LinkId { rule: view.rule.uid.clone(), bucket: bucket.id, peer: view.far_end() };
    let claim = match claim(shared, &id, &path.far_end, epoch_min).await? {
        Claimed::Owned(claim) => claim,
        Claimed::Elsewhere(by) => return Ok(Start::Elsewhere(id, by)),
    };
    let loading = async {
        let mut loaded = if view.rule.is_import() {
            begin::load_import(shared, &*path.source, &id, &bucket.name).await?
        } else {
            begin::load(shared, view, &id, claim.epoch, &bucket.name, &path.refill, path.limits.namesakes.as_deref())
                .await?
        };
        if *is_successor {
            loaded = begin::take_over(shared, view, &id, claim.epoch, loaded).await?;
        }
        let may_run = mass_delete::suspend_if_held(shared, suspensions, view, &id, claim.epoch, &mut loaded).await?;
        Ok::<_, Blocked>(may_run.then_some(loaded))
    };
    let Loaded { checkpoint, rows, is_new, .. } = match loading.await {
        Ok(Some(loaded)) => loaded,
        not_loaded => {
            shared.claims.free(&id, &claim).await;
            return not_loaded.map(|_| Start::AfterSuspension);
        }
    };
    let cursor = checkpoint.as_ref().and_then(|c| c.cursor.clone());
    let reports = ProgressReports::new(path.refill.clone());
    // The store's floor may still be the one from before a backfill or comparison.
    let rewound = checkpoint.as_ref().filter(|c| c.floor.is_none() && !view.rule.is_import());
    if let Some(place) = rewound.and_then(Checkpoint::positions_to_commit) {
        reports.commit_first(place);
    }
    let mut seed = DefaultHasher::new();
    id.hash(&mut seed);
    let reach = checkpoint.as_ref().and_then(|c| c.reach.as_ref());
    let recreated = reach.and_then(|reach| reach.since.as_ref()?.remade);
    let settings = recreated::settings(view, recreated, reach.is_some_and(Reach::skips_deletes));
    let mass_deletes = Some(mass_delete::policy(view, bucket.versioned));
    let peer_bucket = view.destination.bucket.clone();
    let mut limits = path.limits.clone();
    limits.order = Arc::default();
    // Nothing is sent until the loop has checked the conditions.
    let is_held = watch::Sender::new(true);
    let route = Route {
        has_run: !is_new,
        id,
        claim,
        bucket: bucket.name,
        peer_bucket,
        store: shared.store.clone(),
        source: path.source.clone(),
        is_import: view.rule.is_import(),
        limits,
        is_held,
        measure: Notify::new(),
        covered: watch::Sender::default(),
        losses: LinkLosses::new(path.last_loss.clone(), is_new),
    };
    let (covered, losses) = (route.covered.subscribe(), route.losses.heard.subscribe());
    let link = Machine::new(settings.clone(), checkpoint, rows, Options { seed: seed.finish(), mass_deletes });
    Ok(Start::Run(Box::new(RunningLink {
        labels: labels.clone(),
        route: Arc::new(route),
        settings: Arc::new(settings),
        link,
        journal: shared.journal.clone(),
        clock: shared.clock.clone(),
        far_end: path.far_end.clone(),
        commands,
        view,
        shown: shown.clone(),
        conditions: path.conditions.clone(),
        covered,
        losses,
        metrics: shared.metrics.clone(),
        gauges: gauges.clone(),
        attempts: Arc::default(),
        under_way: UnderWay::default(),
        order: Order::default(),
        place: Place { cursor, ..Place::default() },
        measures: Measures::new(),
        idle: Idle::new(bucket_watch.clone(), seed.finish()),
        reports,
        errors: LastErrors { journal_failure: journal_failure.clone(), ..LastErrors::default() },
        brought: Brought::default(),
        ending: Ending::default(),
    })))
}

/// Returns the bucket of the rule if it can be replicated.
async fn bucket(source: &dyn Source, view: &LinkView) -> Result<BucketInfo, Blocked> {
    match source.bucket(&view.rule.bucket).await {
        Ok(bucket) if bucket.versioned || view.rule.is_import() => Ok(bucket),
        Ok(bucket) => Err(Blocked::Unversioned(bucket.name)),
        Err(store::Error::NoSuchBucket(name)) if view.rule.is_import() => Err(Blocked::MissingImportBucket(name)),
        Err(store::Error::NoSuchBucket(name)) => Err(Blocked::MissingBucket(name)),
        Err(e) => Err(e.into()),
    }
}

/// Claims the link under an epoch higher than any its receiver has seen. If the journal was lost or restored, only the
/// receiver knows how far the epochs had come.
async fn claim(shared: &SiteResources, id: &LinkId, destination: &Far, epoch_min: u64) -> Result<Claimed, Error> {
    let claimed = shared.claims.claim(id, epoch_min).await?;
    let destination = destination.borrow().clone();
    // An S3 endpoint knows no epochs.
    let (Claimed::Owned(claim), Some(FarEnd::Site(connection))) = (&claimed, destination) else { return Ok(claimed) };
    match connection.highest_epoch(&link_name(id)).await {
        Ok(highest) if highest >= claim.epoch => shared.claims.claim(id, highest + 1).await,
        // If the receiver did not answer but has seen a higher epoch, it refuses the first frame.
        _ => Ok(claimed),
    }
}
