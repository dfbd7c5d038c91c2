//! Randomized, deterministic simulation of the commit protocol.
//!
//! The real coordinators of the object layer run against drives that consist only of the protocol logic
//! (`quorum/participant.rs`). The network drops, delays, duplicates and reorders messages, clients crash, and drives
//! restart. A seed reproduces each run.
use crate::metadata::condition::conditions_hold;
use crate::request::operation::put::marker;
use crate::set::ErasureSet;
use crate::set::ballot::{NewId, RecordDraft, Test};
use crate::set::blob::BlobSet;
use crate::set::withdraw::SharedOutcomes;
use crate::{Error, Objects};
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use storage_core::clock::{Clock, HlcClock};
use storage_drive::interface::{DriveMaintenance, DriveMirror, DriveRequests, Probe, RequestError, ShardStream};
use storage_drive::{
    self as drive, Count, Drive, DriveStatus, Heads, HealingStage, Logged, Lsn, Membership, OlderVersions,
};
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{
    DriveContext, DriveOp, DriveReply, DriveRequest, DriveVerdict, Effect, KeyView, decide,
};
use storage_model::quorum::withdrawal::MARK;
use storage_model::record::{Blob, BucketId, Record};
use storage_model::version::{Ballot, Hlc, Order, Origin, Stamp, Version, VersionId, VersionKind};
use storage_model::wire::Fields;
use storage_test_support::SplitMix;
use tokio::sync::{oneshot, watch};
use uuid::Uuid;

const KEY: &str = "k";
const BUCKET: BucketId = BucketId(Uuid::from_u128(7));

/// A rule that the drives of a world break, to prove that the walks notice it.
#[derive(Clone, Copy, PartialEq)]
enum Bug {
    None,
    /// Rule 5: a denial promises nothing, so the drive may still accept the attempt later.
    DenialWithoutPromise,
    /// Rule 6: an abort hits all attempts at the version, not just one.
    AbortByVersion,
    /// Rule 9: a restart forgets the promises.
    CeilingLost,
    /// Rule 3: an accept below the promise is stored.
    AcceptBelowPromise,
    /// Rule 7: a drive takes a component as held by a write quorum as soon as it holds it.
    SettledUnasked,
    /// Rule 31: a withdrawal leaves no marks before it aborts the attempt.
    MarksLost,
    /// Rule 32: a writer withdraws an attempt without knowing what readers have seen.
    OutcomesUnshared,
}

/// A clock that moves on only when somebody waits for it.
struct WorldClock(AtomicU64);
impl Clock for WorldClock {
    fn now_millis(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
    fn sleep(&self, millis: u64) -> BoxFuture<'static, ()> {
        self.0.fetch_add(millis, Ordering::Relaxed);
        Box::pin(tokio::task::yield_now())
    }
}

enum DriveMessage {
    Call(DriveRequest, Option<oneshot::Sender<DriveReply>>),
    Read(oneshot::Sender<KeyView>),
}

/// What a drive knows.
struct DriveModel {
    view: KeyView,
    context: DriveContext,
    ceiling: Ballot,
    /// Without a vote it may forget a promise: here as soon as it has refused something because of it.
    is_voting: bool,
}

struct World {
    drives: Mutex<Vec<DriveModel>>,
    bag: Mutex<Vec<(usize, DriveMessage)>>,
    step: AtomicU64,
    /// If set, an accept that one drive holds reaches the others only after some drive was fenced. A denial without a
    /// promise does harm only if a reader overtakes a writer. By chance this happens in one of 50,000 walks, this way
    /// in one of 20 to 30.
    accepts_linger: AtomicBool,
    /// See [`Setup::withdraws`].
    withdraws: bool,
    bug: Bug,
}

impl World {
    fn deliver(&self, slot: usize, ask: DriveMessage, keep_reply: bool) {
        let mut drives = self.drives.lock();
        let drive = &mut drives[slot];
        match ask {
            DriveMessage::Read(answer) => {
                let _ = answer.send(drive.view.clone());
            }
            DriveMessage::Call(request, answer) => {
                let reply = self.judge(drive, &request);
                if let (Some(answer), true) = (answer, keep_reply) {
                    let _ = answer.send(reply);
                }
            }
        }
    }

    fn lingers(&self, ask: &DriveMessage) -> bool {
        let DriveMessage::Call(DriveRequest { op: DriveOp::Accept { record, .. }, .. }, _) = ask else { return false };
        let is_held = |drive: &DriveModel| drive.view.held(record.id(), record.ballot).is_some();
        self.accepts_linger.load(Ordering::Relaxed) && self.drives.lock().iter().any(is_held)
    }

    fn judge(&self, drive: &mut DriveModel, request: &DriveRequest) -> DriveReply {
        if matches!(request.op, DriveOp::Fence { .. }) {
            self.accepts_linger.store(false, Ordering::Relaxed);
        }
        let mut context = drive.context;
        if self.bug == Bug::AcceptBelowPromise && matches!(request.op, DriveOp::Accept { .. }) {
            context = DriveContext { epoch: context.epoch, ..DriveContext::default() };
        }
        let decision = decide(&drive.view, &context, request);
        let denial = matches!(request.op, DriveOp::Fence { .. } | DriveOp::Forward { .. });
        if let (Some(promise), false) = (decision.promise, self.bug == Bug::DenialWithoutPromise && denial) {
            drive.context.promise = drive.context.promise.max(promise);
            if drive.is_voting {
                drive.ceiling = drive.ceiling.max(promise);
            }
        }
        if !drive.is_voting && matches!(decision.verdict, DriveVerdict::Stale { .. } | DriveVerdict::Denied) {
            drive.context.promise = Ballot::ZERO;
        }
        let is_lost = self.bug == Bug::MarksLost && request.op.version() == MARK;
        if let Some(effect) = decision.effect.as_ref().filter(|_| !is_lost) {
            drive.view.apply(effect);
            if let (Effect::Join { record }, Bug::SettledUnasked) = (effect, self.bug) {
                drive.view.apply(&Effect::Join { record: Record { settled: true, ..(**record).clone() }.into() });
            }
            if let (Effect::Abort { version, .. }, true) = (effect, self.bug == Bug::AbortByVersion) {
                let all: Vec<_> = drive.view.records.iter().filter(|r| r.id() == *version).map(|r| r.ballot).collect();
                for ballot in all {
                    drive.view.apply(&Effect::Abort { version: *version, ballot });
                }
            }
        }
        DriveReply { incarnation: Uuid::nil(), epoch: 1, voting: drive.is_voting, verdict: decision.verdict }
    }

    fn restart(&self, slot: usize) {
        let mut drives = self.drives.lock();
        let drive = &mut drives[slot];
        let ceiling = if self.bug == Bug::CeilingLost { Ballot::ZERO } else { drive.ceiling };
        drive.context = DriveContext { epoch: 1, ceiling_at_start: ceiling, ..DriveContext::default() };
    }

    fn now(&self) -> u64 {
        self.step.load(Ordering::Relaxed)
    }
}

struct ModelDrive(usize, Arc<World>);

fn silent(slot: usize) -> RequestError {
    drive::Error::Offline { slot, why: "the message was lost".into() }.into()
}

impl Drive for ModelDrive {
    fn maintenance(&self) -> Option<&dyn DriveMaintenance> {
        None
    }
    fn note_miss(&self, _: HealingStage) {}
}

#[isthmus_macros::delegate(Err(silent(self.0)))]
#[async_trait]
impl DriveRequests for ModelDrive {
    async fn call(&self, request: DriveRequest) -> Result<DriveReply, RequestError> {
        let (tx, rx) = oneshot::channel();
        self.1.bag.lock().push((self.0, DriveMessage::Call(request, Some(tx))));
        rx.await.map_err(|_| silent(self.0))
    }
    async fn stand(&self, _: Membership) -> Result<(), RequestError>;
    async fn create_shard(&self, _: Uuid) -> Result<Box<dyn ShardStream>, RequestError>;
    async fn read_shard(&self, _: Uuid, _: Range<u64>) -> Result<Bytes, RequestError>;
    async fn shard_bytes(&self, _: Uuid) -> Result<u64, RequestError>;
    async fn mend_shard(&self, _: Uuid, _: u64, _: Bytes) -> Result<(), RequestError>;
    async fn read_key(&self, _: BucketId, _: &str) -> Result<KeyView, RequestError> {
        let (tx, rx) = oneshot::channel();
        self.1.bag.lock().push((self.0, DriveMessage::Read(tx)));
        rx.await.map_err(|_| silent(self.0))
    }
    async fn scan(&self, _: BucketId, _: &str, _: Option<&str>, _: usize) -> Result<Heads, RequestError>;
    async fn read_newest(&self, bucket: BucketId, key: &str, _: &[VersionId]) -> Result<KeyView, RequestError> {
        self.read_key(bucket, key).await
    }
    async fn read_older(
        &self,
        bucket: BucketId,
        key: &str,
        _: Option<Hlc>,
        _: usize,
    ) -> Result<OlderVersions, RequestError> {
        Ok(OlderVersions { view: self.read_key(bucket, key).await?, through: None })
    }
    async fn last_change(&self, _: BucketId, _: &str, _: VersionId) -> Result<Option<Logged>, RequestError> {
        Ok(None)
    }
    async fn tail(&self, _: BucketId, _: Lsn, _: usize) -> Result<Vec<Logged>, RequestError>;
    async fn needs_blob(&self, _: Uuid) -> Result<bool, RequestError> {
        Ok(true)
    }
    async fn release_blobs(&self, _: &Record) -> Result<(), RequestError>;
    async fn refuse_through(&self, _: Ballot) -> Result<(), RequestError>;
    async fn raise_floor(&self, _: Ballot) -> Result<(), RequestError>;
    async fn forget(&self, _: Ballot, _: Vec<DeletedVersion>) -> Result<usize, RequestError>;
    async fn probe(&self, _: Probe) -> Result<(), RequestError>;
}

#[isthmus_macros::delegate(Default::default())]
impl DriveMirror for ModelDrive {
    fn slot(&self) -> usize {
        self.0
    }
    fn incarnation(&self) -> Option<Uuid> {
        Some(Uuid::nil())
    }
    fn ceiling(&self) -> Hlc {
        Hlc::ZERO
    }
    fn epoch(&self) -> u64 {
        1
    }
    fn standing(&self) -> Membership;
    fn count(&self, _: BucketId) -> Count;
    fn head(&self) -> watch::Receiver<Lsn> {
        watch::channel(0).1
    }
    fn head_of(&self, _: BucketId) -> watch::Receiver<Lsn> {
        self.head()
    }
    fn health(&self) -> DriveStatus;
    fn takes_writes(&self) -> bool {
        true
    }
    fn is_avoided(&self) -> bool;
    fn space(&self) -> (u64, u64);
}

/// What a client learned.
#[derive(Debug)]
enum Learned {
    /// An unconditional or (`create`) If-None-Match write was acked.
    Wrote {
        order: Order,
        ballot: Ballot,
        create: bool,
    },
    Purged(VersionId),
    /// The live versions, and the null version even if it is purged.
    Saw {
        live: BTreeSet<Order>,
        null: Option<Order>,
    },
}
type History = Arc<Mutex<Vec<(u64, u64, Learned)>>>;

#[derive(Clone, Copy, Debug)]
enum Plan {
    NewObject,
    Create,
    PutNull,
    PurgeNull,
    Purge(VersionId),
    Read,
}

async fn act(
    plan: Plan,
    objects: Objects,
    world: Arc<World>,
    log: History,
    begun: Arc<Mutex<BTreeSet<VersionId>>>,
) -> Result<(), Error> {
    let start = world.now();
    let store = &objects;
    let learned = match plan {
        Plan::Read => {
            let records = store.sets.read_key(BUCKET, KEY).await?;
            let order = |r: &Record| r.version.birth.as_ref().map(|b| b.order.clone());
            let live = records.iter().filter(|r| r.version.is_live()).filter_map(order).collect();
            Learned::Saw { live, null: records.iter().find(|r| r.id().is_null()).and_then(order) }
        }
        Plan::Purge(id) => {
            begun.lock().insert(id);
            let mut version = Version::blank(KEY, id);
            version.purges = Stamp::new(store.clock.tick(Hlc::ZERO), store.system.origin.clone()).into();
            store.sets.first().join_components(BUCKET, version, |_| 0).await?;
            Learned::Purged(id)
        }
        Plan::NewObject | Plan::Create | Plan::PutNull | Plan::PurgeNull => {
            let make = |hlc: Hlc, version_id, base| {
                let mut version = marker(KEY, Order { hlc, origin: store.system.origin.clone(), version_id }, base);
                version.birth.as_mut().expect("a marker is born").kind = VersionKind::Object;
                if matches!(plan, Plan::PurgeNull) {
                    version.purges = Stamp::new(hlc, store.system.origin.clone()).into();
                }
                version
            };
            let conditions = super::Conditions::only_new();
            let test = |records: &[Record]| conditions_hold(records, &conditions);
            let create = matches!(plan, Plan::Create);
            let id = if matches!(plan, Plan::NewObject | Plan::Create) { NewId::Fresh } else { NewId::Null };
            let blob = Blob {
                id: Uuid::nil(),
                size_bytes: 1,
                k: 1,
                m: 1,
                first: 0,
                stripe_bytes: 1,
                seal: None,
                unknown: Fields::default(),
            };
            let blobs = if matches!(plan, Plan::PurgeNull) { vec![] } else { vec![blob] };
            let data = BlobSet::held(blobs, 0);
            let test = create.then_some(&test as Test<'_>);
            let draft = RecordDraft { bucket: BUCKET, key: KEY, id, make: &make, data, test, traceparent: None };
            let record = store.sets.write(draft).await?;
            let order = record.version.birth.expect("it was written with its birth").order;
            Learned::Wrote { order, ballot: record.ballot, create }
        }
    };
    log.lock().push((start, world.now(), learned));
    Ok(())
}

/// The worlds of some walks.
#[derive(Clone, Copy, Debug)]
struct Setup {
    drives: usize,
    k: usize,
    /// See [`World::accepts_linger`].
    accepts_linger: bool,
    /// One drive has no vote until the last reads.
    has_nonvoter: bool,
    /// Many replies to accepts and many aborts are lost, so that withdrawals stop halfway. Then the store restarts.
    withdraws: bool,
}

const THREE: Setup = Setup { drives: 3, k: 1, accepts_linger: false, has_nonvoter: false, withdraws: false };
const FOUR: Setup = Setup { drives: 4, k: 2, ..THREE };

/// One walk. The error says what went wrong.
fn walk(seed: u64, setup: Setup, bug: Bug) -> Result<(), String> {
    let Setup { drives: n, k, accepts_linger, has_nonvoter, withdraws } = setup;
    // Time stands still while the walk yields, so no read is hedged and a seed always takes the same course.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(async move {
        let mut dice = SplitMix(seed);
        let clock: Arc<dyn Clock> = Arc::new(WorldClock(AtomicU64::new(1_000_000)));
        let hlc = HlcClock::new(clock.clone(), Hlc::ZERO);
        let nonvoter = has_nonvoter.then(|| dice.roll(n));
        let drive = |slot| DriveModel {
            view: KeyView::default(),
            context: DriveContext { epoch: 1, ..DriveContext::default() },
            ceiling: Ballot::ZERO,
            is_voting: Some(slot) != nonvoter,
        };
        let world = Arc::new(World {
            drives: Mutex::new((0..n).map(drive).collect()),
            bag: Mutex::default(),
            step: AtomicU64::new(0),
            accepts_linger: AtomicBool::new(accepts_linger),
            withdraws,
            bug,
        });
        // Each process asks other drives first, as lists do. With four drives, every second process starts with the
        // two that the previous one did not ask.
        let started = Cell::new(0);
        let outcomes = RefCell::new(SharedOutcomes::default());
        let process = || {
            let first = [0, 2, 1, 3][started.replace(started.get() + 1) % 4];
            let drive = |slot| Arc::new(ModelDrive(slot % n, world.clone())) as Arc<dyn Drive>;
            let drives = (first..first + n).map(drive).collect();
            // One clock for all, so that no two coordinators use the same ballot.
            let mut set = ErasureSet::new(drives, n - k, hlc.clone(), Arc::default());
            // The coordinators that run at the same time also share what they have committed and withdrawn.
            if bug != Bug::OutcomesUnshared {
                set.outcomes = outcomes.borrow().clone();
            }
            Objects::with_set(set, Origin::new("here"))
        };
        let (log, begun) = (History::default(), Arc::new(Mutex::new(BTreeSet::new())));
        let start = |plan| tokio::spawn(act(plan, process(), world.clone(), log.clone(), begun.clone()));

        let mut first = None;
        if dice.roll(2) == 0 {
            let task = start(Plan::NewObject);
            run(&world, &mut dice, &mut [task], false).await;
            first = log.lock().iter().find_map(|(_, _, l)| match l {
                Learned::Wrote { order, .. } => Some(order.version_id),
                _ => None,
            });
        }
        let mut tasks: Vec<_> = (0..3 + dice.roll(5))
            .map(|_| match (dice.roll(8), first) {
                (0 | 1, _) => Plan::Create,
                (2, _) => Plan::NewObject,
                (3, _) => Plan::PutNull,
                (4, _) if dice.roll(2) == 0 => Plan::PurgeNull,
                (5, Some(id)) => Plan::Purge(id),
                _ => Plan::Read,
            })
            .map(start)
            .collect();
        run(&world, &mut dice, &mut tasks, true).await;
        if withdraws {
            outcomes.take();
            for _ in 0..2 {
                run(&world, &mut dice, &mut [start(Plan::Read)], true).await;
            }
        }
        world.drives.lock().iter_mut().for_each(|drive| drive.is_voting = true);
        for _ in 0..2 {
            let seen = log.lock().len();
            run(&world, &mut dice, &mut [start(Plan::Read)], false).await;
            if log.lock().len() == seen {
                return Err("a read fails though every drive answers".to_owned());
            }
        }
        check(&log.lock(), &begun.lock(), &world.drives.lock())
    })
}

type Task = tokio::task::JoinHandle<Result<(), Error>>;

/// Delivers messages until all clients are done. If `rough`, messages are lost, repeated and reordered.
async fn run(world: &World, dice: &mut SplitMix, tasks: &mut [Task], rough: bool) {
    let (mut idle, mut lingering) = (0, 0);
    while idle < 40 {
        for _ in 0..4 {
            tokio::task::yield_now().await;
        }
        world.step.fetch_add(1, Ordering::Relaxed);
        let picked = {
            let mut bag = world.bag.lock();
            let len = bag.len();
            let at = (len > 0).then(|| dice.roll(len));
            // After so many in a row no other message is left.
            if lingering < 24 && at.is_some_and(|at| world.lingers(&bag[at].1)) {
                lingering += 1;
                continue;
            }
            lingering = 0;
            at.map(|at| bag.swap_remove(at))
        };
        let Some((slot, ask)) = picked else {
            idle = if tasks.iter().all(|t| t.is_finished()) { idle + 10 } else { idle + 1 };
            continue;
        };
        idle = 0;
        match (rough.then(|| dice.roll(100)), ask) {
            (Some(0..8), DriveMessage::Call(request, answer)) => {
                world.bag.lock().push((slot, DriveMessage::Call(request.clone(), None)));
                world.deliver(slot, DriveMessage::Call(request, answer), true);
            }
            (Some(8..14), ask) => world.deliver(slot, ask, false),
            (Some(14..20), DriveMessage::Call(request, answer)) => {
                drop(answer);
                world.bag.lock().push((slot, DriveMessage::Call(request, None)));
            }
            (Some(20..24), _) => {}
            // Many deletes reach only a few drives: only such a delete can be visible to some readers and not to
            // others.
            (Some(30..60), DriveMessage::Call(DriveRequest { op: DriveOp::Join { .. }, .. }, _)) => {}
            (Some(50..), ask @ DriveMessage::Call(DriveRequest { op: DriveOp::Accept { .. }, .. }, _))
                if world.withdraws =>
            {
                world.deliver(slot, ask, false);
            }
            (Some(50..), DriveMessage::Call(DriveRequest { op: DriveOp::Abort { version, .. }, .. }, _))
                if world.withdraws && version != MARK => {}
            (Some(24..28), ask) => {
                let drives = world.drives.lock().len();
                world.restart(dice.roll(drives));
                world.deliver(slot, ask, true);
            }
            (Some(28..30), ask) => {
                tasks[dice.roll(tasks.len())].abort();
                world.deliver(slot, ask, true);
            }
            (_, ask) => world.deliver(slot, ask, true),
        }
    }
}

/// Whether the promises to clients were kept.
fn check(log: &[(u64, u64, Learned)], begun: &BTreeSet<VersionId>, drives: &[DriveModel]) -> Result<(), String> {
    let sights = |after: u64| {
        log.iter().filter_map(move |(start, _, l)| match l {
            Learned::Saw { live, null } if *start > after => Some((live, null)),
            _ => None,
        })
    };
    let sees = |live: &BTreeSet<Order>, id: VersionId| live.iter().any(|o| o.version_id == id);
    for (start, end, learned) in log {
        match learned {
            Learned::Wrote { order, ballot, .. } => {
                let id = order.version_id;
                // Drives delete null versions below an acked one (rule 17), so a late reader may abort such an
                // attempt. It must not abort one that has no acked version above it.
                let newer = |r: &Record| r.acked && r.version.birth.as_ref().is_some_and(|b| b.order > *order);
                let is_history =
                    id.is_null() && drives.iter().flat_map(|d| &d.view.records).any(|r| r.id().is_null() && newer(r));
                if !is_history && drives.iter().any(|d| d.view.aborted(id, *ballot)) {
                    return Err(format!("{id} at {ballot:?} was acked and aborted"));
                }
                for (live, null) in sights(*end) {
                    let lost = if id.is_null() {
                        null.as_ref() < Some(order)
                    } else {
                        !begun.contains(&id) && !live.contains(order)
                    };
                    if lost {
                        return Err(format!("{id} was acked and then not seen"));
                    }
                }
            }
            Learned::Purged(id) => {
                if sights(*end).any(|(live, _)| sees(live, *id)) {
                    return Err(format!("{id} was purged and then seen"));
                }
            }
            Learned::Saw { live, null } => {
                let written = |l: &Learned| match l {
                    Learned::Wrote { order, .. } if !order.version_id.is_null() => Some(order.version_id),
                    _ => None,
                };
                // The process that deleted it may be dead. As soon as one reader is told that the version does not
                // exist, this holds for all later readers.
                let before = log.iter().filter(|(_, end, _)| end < start).filter_map(|(_, _, l)| written(l));
                for gone in before.filter(|id| !sees(live, *id)) {
                    if sights(*end).any(|(later, _)| sees(later, gone)) {
                        return Err(format!("{gone} was seen to be gone and then seen"));
                    }
                }
                for (later, later_null) in sights(*end) {
                    if live
                        .iter()
                        .any(|o| !o.version_id.is_null() && !begun.contains(&o.version_id) && !later.contains(o))
                        || later_null < null
                    {
                        return Err("what was seen is not seen any more".to_owned());
                    }
                }
            }
        }
    }
    let winners = log.iter().filter(|(_, _, l)| matches!(l, Learned::Wrote { create: true, .. })).count();
    let cleared = !begun.is_empty()
        || log.iter().any(|(_, _, l)| matches!(l, Learned::Wrote { order, .. } if order.version_id.is_null()));
    if winners > 1 && !cleared {
        return Err(format!("{winners} writers each found the key absent"));
    }
    Ok(())
}

fn walks(setup: Setup, seeds: Range<u64>, bug: Bug) -> Option<String> {
    let mut seeds = seeds.into_iter();
    seeds.find_map(|seed| walk(seed, setup, bug).err().map(|why| format!("seed {seed}, {setup:?}: {why}")))
}

#[test]
fn three_drives_keep_every_promise_in_random_walks() {
    assert_eq!(walks(THREE, 0..1_500, Bug::None), None);
    assert_eq!(walks(Setup { accepts_linger: true, ..THREE }, 0..500, Bug::None), None);
}

#[test]
fn four_drives_keep_every_promise_in_random_walks() {
    assert_eq!(walks(FOUR, 0..1_500, Bug::None), None);
    assert_eq!(walks(Setup { accepts_linger: true, ..FOUR }, 0..500, Bug::None), None);
}

#[test]
fn the_first_walks_with_withdrawals_or_a_drive_without_a_vote_break_no_promise() {
    for setup in [THREE, FOUR] {
        assert_eq!(walks(Setup { has_nonvoter: true, ..setup }, 0..200, Bug::None), None);
        assert_eq!(walks(Setup { has_nonvoter: true, accepts_linger: true, ..setup }, 0..100, Bug::None), None);
        assert_eq!(walks(Setup { withdraws: true, ..setup }, 0..300, Bug::None), None);
    }
}

/// Rules 11 and 23: its refusals must not count.
#[test]
#[ignore = "release: many seeds"]
fn a_drive_without_a_vote_breaks_no_promise_in_random_walks() {
    for setup in [THREE, FOUR] {
        assert_eq!(walks(Setup { has_nonvoter: true, ..setup }, 0..1_500, Bug::None), None);
        assert_eq!(walks(Setup { has_nonvoter: true, accepts_linger: true, ..setup }, 0..500, Bug::None), None);
    }
}

/// Rules 31 and 32.
#[test]
#[ignore = "release: many seeds"]
fn withdrawals_break_no_promise_in_random_walks() {
    for setup in [THREE, FOUR] {
        assert_eq!(walks(Setup { withdraws: true, ..setup }, 0..1_500, Bug::None), None);
    }
}

#[test]
fn a_withdrawal_without_marks_is_noticed() {
    assert!(walks(Setup { withdraws: true, ..THREE }, 0..1_500, Bug::MarksLost).is_some());
}

#[test]
fn a_withdrawal_that_ignores_readers_is_noticed() {
    assert!(walks(Setup { withdraws: true, ..THREE }, 0..1_500, Bug::OutcomesUnshared).is_some());
}

/// The seeds are some of those that pass above, where no rule is broken.
#[test]
fn a_rule_left_out_is_noticed() {
    let linger = |setup| Setup { accepts_linger: true, ..setup };
    for (bug, name, setup, seeds) in [
        (Bug::DenialWithoutPromise, "denial without promise", linger(THREE), 0..500),
        (Bug::DenialWithoutPromise, "denial without promise", linger(FOUR), 0..500),
        (Bug::AbortByVersion, "abort by version", THREE, 0..1_500),
        (Bug::CeilingLost, "ceiling lost", THREE, 0..1_500),
        (Bug::AcceptBelowPromise, "accept below the promise", THREE, 0..1_500),
        (Bug::SettledUnasked, "settled unasked", FOUR, 0..1_500),
    ] {
        assert!(walks(setup, seeds, bug).is_some(), "{name} passes");
    }
}
