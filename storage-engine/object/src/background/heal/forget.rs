//! Garbage-collects tombstones from the drives (commit protocol rule 29). `quorum/forget.rs` explains why the steps are
//! safe.
//!
//! Records that never left this site are dropped completely: finished multipart uploads and their parts, transfer
//! chunks, and versions in buckets that were never replicated. Tombstones of replicated buckets are first archived in
//! packs (`metadata/packed.rs`). `search` finds the tombstones.
mod search;

use super::Healer;
use crate::metadata::audit::deletes;
use crate::metadata::bucket::earlier_settings;
use crate::metadata::damage;
use crate::metadata::system::passes::{Pass, PassKind};
use crate::request::buckets::FORMER;
use crate::{Bucket, Error};
use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;
use search::Progress;
use std::collections::BTreeMap;
use std::time::Duration;
use storage_core::worker;
use storage_drive::interface::{DriveMirror, RequestError};
use storage_drive::{DriveSlot, Logged, Lsn};
use storage_model::quorum::forget::{DeletedVersion, is_deleted};
use storage_model::quorum::participant::KeyView;
use storage_model::record::{BucketId, COLD_COPIES, JOURNAL, PACKS, RECOVERABLE};
use storage_model::version::{Ballot, Hlc, Version};
use storage_protocol::error::unavailable;
use tokio::time::Instant;
use uuid::Uuid;

/// The time between two raises of the garbage collection floor. Each raise makes all drives write their superblocks.
const RAISE_EVERY: Duration = Duration::from_mins(10);
/// The longest time between two sweeps over all keys.
const SWEEP_EVERY: Duration = Duration::from_hours(7 * 24);
/// Collection is overdue if it has not reached the end of the change feed for this long.
const OVERDUE_AFTER: Duration = Duration::from_hours(72);
/// Changes, keys or tombstones that are handled at a time.
const PAGE: usize = 256;
/// The prefixes of the system objects that come and go in large numbers, and whose delete markers are dropped.
const PREFIXES: [&str; 12] = [
    earlier_settings::PREFIX,
    COLD_COPIES,
    PACKS,
    JOURNAL,
    damage::PREFIX,
    deletes::PREFIX,
    "upload/",
    "part/",
    "piece/",
    "lifecycle/",
    FORMER,
    RECOVERABLE,
];

/// The progress of tombstone garbage collection.
#[derive(Default)]
pub(super) struct Forgetting {
    state: Mutex<State>,
    /// The part that survives a restart, once it has been read.
    pass: tokio::sync::Mutex<Option<Pass<Progress>>>,
}

#[derive(Default)]
struct State {
    /// The number of healing rounds that have begun, and the zero-based number of the last one that was complete.
    heals: (u64, Option<u64>),
    refused: Option<Refused>,
    /// The garbage collection floor that all drives have saved, and the incarnations of those drives.
    floor: Option<(Ballot, Vec<Uuid>)>,
    /// Whether tombstones below the floor may still have to be examined.
    is_open: bool,
    /// How long a replicated bucket with Object Lock keeps the data of permanently deleted versions. `None` means
    /// forever.
    locked_for: Option<Duration>,
}

/// A ballot up to which all drives have promised to refuse writes, and which will become the garbage collection floor.
struct Refused {
    through: Ballot,
    drives: Vec<Uuid>,
    at: Instant,
    /// The number of healing rounds that had begun by the last promise. Only a later round covers all writes below the
    /// ballot.
    heals: u64,
}

/// A bucket whose tombstones are collected up to a floor.
struct Target {
    id: BucketId,
    floor: Ballot,
    /// The bucket, if another site may have its versions.
    packs: Option<Bucket>,
}

/// The deleted versions of a bucket that were found on one drive.
struct Batch<'a> {
    target: &'a Target,
    slot: usize,
    /// The LSN up to which all consumers have processed the drive's log. Every link and notification target must
    /// receive a delete before its tombstone is dropped.
    read_by_all: Lsn,
    /// The last LSN that these versions have in the drive's change feed.
    last: Lsn,
    tombstones: Vec<DeletedVersion>,
    /// What no other site needs: stubs, and keys without any version.
    local: Vec<DeletedVersion>,
}

impl Batch<'_> {
    /// Adds a version if it is deleted. Returns `false` if it is, but must stay for now.
    fn offer(&mut self, Logged { lsn, record }: &Logged) -> bool {
        let Target { id: bucket, floor, .. } = *self.target;
        let (key, version) = (record.key(), &record.version);
        let is_used_up = bucket != BucketId::SYSTEM || PREFIXES.iter().any(|prefix| key.starts_with(prefix));
        if !(version.is_stub() || (is_used_up && is_deleted(bucket, version))) {
            return true;
        }
        let latest = record.ballot.max(version.max_hlc());
        if *lsn > self.read_by_all || latest > floor || record.pending_since > floor.millis() {
            return false;
        }
        let list = if version.is_stub() { &mut self.local } else { &mut self.tombstones };
        list.push(DeletedVersion { bucket, key: key.to_owned(), id: record.id() });
        self.last = self.last.max(*lsn);
        true
    }
}

impl Forgetting {
    /// Records the start of a healing round and returns its number.
    pub(super) fn begin_heal(&self) -> u64 {
        let mut state = self.state.lock();
        state.heals.0 += 1;
        state.heals.0 - 1
    }
    pub(super) fn end_heal(&self, number: u64) {
        let mut state = self.state.lock();
        state.heals.1 = state.heals.1.max(Some(number));
    }
}

impl Healer {
    /// Allows replicated buckets with Object Lock to free the data of versions that were permanently deleted at least
    /// `time` ago. If a retention or legal hold arrives from another site after that, the data is already gone from
    /// this store.
    pub fn free_locked_after(&self, time: Duration) {
        self.forgetting.state.lock().locked_for = Some(time);
    }

    /// Runs the next step of tombstone garbage collection. Call it after [`heal`](Healer::heal). Returns the number of
    /// versions dropped, as counted on a single drive.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if a drive does not answer. Tombstones that were already dropped stay dropped.
    pub async fn forget(&self) -> Result<usize, Error> {
        self.forget_after(RAISE_EVERY, SWEEP_EVERY).await
    }

    /// Runs the next step of tombstone garbage collection, with custom intervals in place of those that
    /// [`Healer::forget`] uses.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if a drive does not answer. Tombstones that were already dropped stay dropped.
    pub async fn forget_after(&self, raise: Duration, again: Duration) -> Result<usize, Error> {
        let mut pass = self.forgetting.pass.lock().await;
        let scope = format!("set {}.{}", self.set.id.pool, self.set.id.index);
        let open = Pass::open(&self.store.system, PassKind::Collection, &scope, OVERDUE_AFTER);
        let opened = match &mut *pass {
            Some(pass) => Ok(pass),
            unread => open.await.map(|opened| unread.insert(opened)),
        };
        let Some(drives) = self.incarnations_if_in_sync() else {
            worker::postpone("until every drive is in sync");
            return Ok(0);
        };
        let state = || self.forgetting.state.lock();
        // The floor takes effect once a healing round has begun after the promises, and all drives are in sync.
        let refused = {
            let mut state = state();
            let whole = state.heals.1;
            state.refused.take_if(|r| r.drives != drives || (whole >= Some(r.heals) && r.at.elapsed() >= raise))
        };
        if let Some(Refused { through, .. }) = refused.filter(|refused| refused.drives == drives) {
            try_join_all(self.set.drives.iter().map(|drive| drive.raise_floor(through))).await.map_err(unavailable)?;
            let mut state = state();
            (state.floor, state.is_open) = (Some((through, drives.clone())), true);
        }
        if state().refused.is_none() {
            let through = self.set.clock.tick(Hlc::ZERO);
            let refuse = self.set.drives.iter().map(|drive| drive.refuse_through(through));
            try_join_all(refuse).await.map_err(unavailable)?;
            // A heal that began before the last promise says nothing about the writes below it.
            let heals = state().heals.0;
            state().refused = Some(Refused { through, drives: drives.clone(), at: Instant::now(), heals });
        }
        let Some((floor, _)) = state().floor.clone().filter(|(_, of)| *of == drives) else { return Ok(0) };
        let (pass, mut count) = (opened?, 0);
        if state().is_open {
            count += self.follow_feed(pass, floor).await? + self.forget_former(floor).await?;
            pass.cursor.begin_sweep_if_due(self.set.clock.now_millis(), again);
            state().is_open = self.incarnations_if_in_sync().is_none();
        }
        Ok(count + self.sweep(pass, floor).await?)
    }

    /// Returns the highest garbage collection floor among the drives that count towards quorum. The floor is the ballot
    /// up to which a drive may drop tombstones. Returns `None` if no drive answers.
    pub(super) async fn floor_of_voters(&self) -> Option<Ballot> {
        let voters = self.voters();
        let views = join_all(voters.iter().map(|drive| drive.read_newest(BucketId::SYSTEM, "", &[]))).await;
        views.into_iter().flatten().map(|view| view.gc_floor).max()
    }

    /// Returns the incarnations of all drives, if every drive votes and is in sync.
    fn incarnations_if_in_sync(&self) -> Option<Vec<Uuid>> {
        self.slots.iter().map(|slot| slot.incarnation()).collect::<Option<_>>().filter(|_| self.is_done())
    }

    /// Lists the buckets whose tombstones can be collected, by ID.
    async fn targets(&self, floor: Ballot) -> Result<BTreeMap<Uuid, Target>, Error> {
        let mut targets = BTreeMap::from([(BucketId::SYSTEM.0, Target { id: BucketId::SYSTEM, floor, packs: None })]);
        let buckets = self.store.buckets.list().await?;
        // By name, because dropping a tombstone in the shadow bucket would free the same data.
        let mut keep_purged = BTreeMap::new();
        for bucket in &buckets {
            if bucket.keeps_purged() {
                let of_team = self.store.buckets.current(&bucket.name).await?.filter(|held| held.team().is_some());
                keep_purged.insert(bucket.name.clone(), of_team.and_then(|held| held.recovery_window()));
            }
        }
        for bucket in [buckets, self.store.buckets.list_shadows().await?].concat() {
            // A team's deleted data counts against a limit only during its recovery window, so it must not stay longer.
            let window = keep_purged.get(&bucket.name).copied().flatten();
            let window_millis = window.map(|it| it.millis_at(self.set.clock.now_millis()));
            let of_team = window_millis.map(|it| Duration::from_millis(if bucket.id.is_shadow() { 0 } else { it }));
            let floor =
                match (keep_purged.contains_key(&bucket.name), self.forgetting.state.lock().locked_for.or(of_team)) {
                    (false, _) => floor,
                    (true, Some(time)) => {
                        // The wall clock is a limit too, because the floor may be ahead of it.
                        let now = floor.millis().min(self.set.clock.now_millis());
                        Hlc::from_millis(now.saturating_sub(time.as_millis() as u64))
                    }
                    (true, None) => continue,
                };
            targets
                .insert(bucket.id.0, Target { id: bucket.id, floor, packs: (!bucket.is_only_here).then_some(bucket) });
        }
        Ok(targets)
    }

    /// Garbage-collects the tombstones of deleted buckets. They cannot be read, because a recreated bucket has a new
    /// ID.
    async fn forget_former(&self, floor: Ballot) -> Result<usize, Error> {
        let mut count = 0;
        let documents = self.store.system.documents(FORMER).await?;
        let buckets = if documents.is_empty() { Vec::new() } else { self.store.buckets.list().await? };
        // Other sites may still ask for the tombstones of a recoverable bucket.
        let recoverable = self.store.buckets.deleted(None).await?;
        for document in documents {
            let id = document.key.strip_prefix(FORMER).and_then(|id| Uuid::try_parse(id).ok());
            let Some(id) = id.map(BucketId).filter(|_| document.order.hlc <= floor) else { continue };
            if recoverable.iter().any(|deleted| deleted.held.bucket.id == id) {
                continue;
            }
            // The document was written before the bucket was deleted, which may have failed.
            let is_there = buckets.iter().any(|bucket| bucket.id == id);
            let mut is_done = true;
            for slot in self.slots.iter().filter(|_| !is_there) {
                let step = self.forget_changes(slot, &Target { id, floor, packs: None }, 0).await?;
                (count, is_done) = (count + step.forgotten, is_done && step.next.is_none() && step.left == 0);
            }
            if !is_there {
                self.store.packs.delete_packs(id).await?;
            }
            if is_done && (is_there || !self.is_in_other_sets(id).await?) {
                self.store.system.delete_document(&document).await?;
            }
        }
        Ok(count)
    }

    /// Whether another erasure set still has tombstones of a bucket.
    async fn is_in_other_sets(&self, bucket: BucketId) -> Result<bool, Error> {
        for set in self.store.sets.in_use() {
            if set.id != self.set.id {
                let first = set.drives[0].tail(bucket, 0, PAGE).await.map_err(unavailable)?;
                if first.iter().any(|logged| is_deleted(bucket, &logged.record.version)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Starts a batch of the tombstones that a drive has.
    async fn batch<'a>(&self, target: &'a Target, source: &DriveSlot) -> Result<Batch<'a>, Error> {
        let slot = source.slot();
        let read_by_all = self.store.feed.floors(target.id).await?.read_by_all(self.set.id, slot);
        Ok(Batch { target, slot, read_by_all, last: 0, tombstones: Vec::new(), local: Vec::new() })
    }

    /// Packs and drops a batch, and returns how many versions it dropped. Returns `None` if it had to stop: a drive needs
    /// healing, a consumer has moved back, or there is no space.
    async fn forget_batch(&self, batch: Batch<'_>) -> Result<Option<usize>, Error> {
        let Batch { target, slot, last, mut tombstones, local, .. } = batch;
        tombstones.sort();
        // With Object Lock, a tombstone that waits would keep its data.
        if target.packs.as_ref().is_some_and(|bucket| !bucket.keeps_purged()) {
            tombstones = self.store.packs.worth_packing(tombstones).await?;
        }
        let mut count = 0;
        for (versions, packs) in [(local, None), (tombstones, target.packs.as_ref())] {
            for page in versions.chunks(PAGE) {
                let (begun, requests) = (Instant::now(), self.set.requests());
                let read_by_all = self.store.feed.floors(target.id).await?.read_by_all(self.set.id, slot);
                if read_by_all < last || self.incarnations_if_in_sync().is_none() {
                    return Ok(None);
                }
                let packed = match packs {
                    Some(bucket) => self.pack(bucket, page, target.floor).await,
                    None => Ok(page.to_vec()),
                };
                match packed {
                    // A pack needs free space, which processing the other buckets may provide.
                    Err(error @ Error::Full) => {
                        worker::fail("Cannot pack the tombstones of a bucket; it will be retried.", error);
                        return Ok(None);
                    }
                    Err(Error::NoSuchBucket(_)) => return Ok(None),
                    packed => count += self.forget_versions(packed?, target.floor).await?,
                }
                self.yield_to_clients(begun, requests).await;
            }
        }
        Ok(Some(count))
    }

    /// Packs the tombstones that only other sites still need, and returns those.
    async fn pack(&self, bucket: &Bucket, page: &[DeletedVersion], floor: Hlc) -> Result<Vec<DeletedVersion>, Error> {
        let (mut packed, mut tombstones) = (Vec::new(), Vec::new());
        for deleted in page {
            let Some((record, _)) = self.store.sets.read_one(bucket.id, &deleted.key, deleted.id).await? else {
                continue;
            };
            let version = record.into_record().version;
            // The next null version must sort above this one, and is dated by the clock if ballots are ahead of that.
            let is_ahead = version.id.is_null() && version.max_hlc().millis() >= self.set.clock.now_millis();
            if version.purged().is_some()
                && version.max_hlc() <= floor
                && !is_ahead
                && !self.guides_lifecycle(bucket.id, &version).await?
            {
                packed.push(deleted.clone());
                tombstones.push(version);
            }
        }
        self.store.packs.pack(bucket, floor, tombstones).await.map(|()| packed)
    }

    /// Whether this is a lifecycle rule's delete marker that was removed from a live version. Lifecycle would otherwise make the
    /// same marker again (`lifecycle/due.rs`).
    async fn guides_lifecycle(&self, bucket: BucketId, removed: &Version) -> Result<bool, Error> {
        let base = removed.birth.as_ref().and_then(|marker| marker.base.as_ref());
        let Some(base) = base.filter(|_| removed.is_expiry_marker()) else { return Ok(false) };
        let expired = self.store.sets.read_one(bucket, &removed.key, base.version_id).await?;
        Ok(expired.is_some_and(|(record, _)| record.version.is_live()))
    }

    /// Drops the versions that no drive has a live record of, which is the fourth step of rule 29. Returns how many
    /// there were.
    async fn forget_versions(&self, deleted: Vec<DeletedVersion>, floor: Ballot) -> Result<usize, Error> {
        let drives = &self.set.drives;
        let checks = deleted.into_iter().map(async |version| {
            let DeletedVersion { bucket, key, id } = &version;
            let views =
                join_all(drives.iter().map(|drive| drive.read_newest(*bucket, key, std::slice::from_ref(id)))).await;
            let agrees = |view: &Result<KeyView, RequestError>| {
                view.as_ref().is_ok_and(|view| view.may_forget(*bucket, *id, floor))
            };
            if let Some(err) = views.iter().find_map(|view| view.as_ref().err()) {
                worker::fail("Cannot read a tombstone from every drive; it will be retried.", err);
            }
            let may_go = views.iter().all(agrees);
            if !may_go && id.is_null() {
                // The read flags the committed null version, after which the drives drop the older ones.
                drop(self.set.read_key(*bucket, key).await);
            }
            let may_go = may_go && matches!(self.store.sets.may_forget(*bucket, key, *id).await, Ok(true));
            may_go.then_some(version)
        });
        let agreed: Vec<DeletedVersion> = join_all(checks).await.into_iter().flatten().collect();
        if agreed.is_empty() {
            return Ok(0);
        }
        // A drive that fails now keeps its tombstones, which does no harm.
        for forgotten in join_all(drives.iter().map(|drive| drive.forget(floor, agreed.clone()))).await {
            forgotten.map_err(unavailable)?;
        }
        Ok(agreed.len())
    }
}
