//! Garbage-collects tombstones from the drives (commit protocol rule 29). `quorum/forget.rs` explains why the steps are
//! safe.
//!
//! Records that never left this site are dropped completely: finished multipart uploads and their parts, transfer
//! chunks, and versions in buckets that were never replicated. Tombstones of replicated buckets are first archived in
//! packs (`metadata/packed.rs`).
use super::Healer;
use crate::error::unavailable;
use crate::metadata::damage;
use crate::request::buckets::FORMER;
use crate::{Bucket, Error};
use futures::future::{join_all, try_join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;
use storage_core::worker;
use storage_drive::interface::{DriveMirror, DriveRequests, RequestError, StoreDrive};
use storage_drive::sync::Mutex;
use storage_drive::{DriveSlot, Logged, Lsn};
use storage_model::quorum::forget::{DeletedVersion, is_deleted};
use storage_model::quorum::participant::KeyView;
use storage_model::record::{BucketId, COLD_COPIES, JOURNAL, PACKS, RECOVERABLE};
use storage_model::version::{Ballot, Hlc, Version, VersionKind};
use tokio::time::Instant;
use uuid::Uuid;

/// Time between two floors. All drives write their superblocks for one.
const RAISE_EVERY: Duration = Duration::from_secs(600);
/// How often all that is left of deleted versions is looked at again. Something may have been held back by a drive.
const AGAIN_EVERY: Duration = Duration::from_secs(6 * 3_600);
/// Changes that are read at a time.
const PAGE: usize = 256;
/// Changes whose tombstones are sorted together before they are packed. With keys of usual length their names take 3 MB.
const BATCH_CHANGES: usize = 32_768;
/// The prefixes of the system objects that come and go in large numbers, and whose delete markers are dropped.
const PREFIXES: [&str; 10] =
    [COLD_COPIES, PACKS, JOURNAL, damage::PREFIX, "upload/", "part/", "piece/", "lifecycle/", FORMER, RECOVERABLE];

/// The progress of tombstone garbage collection.
#[derive(Default)]
pub(super) struct Forgetting(Mutex<State>);

#[derive(Default)]
struct State {
    /// Heals that have begun, and how many of them the last whole one had before it.
    heals: (u64, Option<u64>),
    refused: Option<Refused>,
    /// What all drives keep as their floor, and which drives these are.
    floor: Option<(Ballot, Vec<Uuid>)>,
    /// Not everything below it was looked at yet.
    is_open: bool,
    /// By bucket and slot, up to where the changes in the log of that drive were looked at.
    places: BTreeMap<(BucketId, usize), Lsn>,
    /// The slot whose log is read.
    source: usize,
    /// When the first of them was looked at.
    begun: Option<Instant>,
    /// How long a replicated bucket with object lock keeps what was purged; `None`: for ever.
    locked_for: Option<Duration>,
}

/// A floor that all drives have promised.
struct Refused {
    through: Ballot,
    drives: Vec<Uuid>,
    at: Instant,
    /// Heals that had begun by then. Those say nothing about it.
    heals: u64,
}

impl Forgetting {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
    /// Records the start of a healing round and returns its number.
    pub(super) fn begin_heal(&self) -> u64 {
        let mut state = self.state();
        state.heals.0 += 1;
        state.heals.0 - 1
    }
    pub(super) fn end_heal(&self, number: u64) {
        let mut state = self.state();
        state.heals.1 = state.heals.1.max(Some(number));
    }
}

impl Healer {
    /// Allows replicated buckets with Object Lock to free the data of versions that were permanently deleted at least
    /// `time` ago. If a retention or legal hold arrives from another site after that, the data is already gone from
    /// this store.
    pub fn free_locked_after(&self, time: Duration) {
        self.forgetting.state().locked_for = Some(time);
    }

    /// Runs the next step of tombstone garbage collection. Call it after [`heal`](Healer::heal). Returns the number of
    /// versions dropped, as counted on a single drive.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if a drive does not answer. Tombstones that were already dropped stay dropped.
    pub async fn forget(&self) -> Result<usize, Error> {
        self.forget_after(RAISE_EVERY, AGAIN_EVERY).await
    }

    /// Runs the next step of tombstone garbage collection, with custom intervals in place of those that
    /// [`Healer::forget`] uses.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if a drive does not answer. Tombstones that were already dropped stay dropped.
    pub async fn forget_after(&self, raise: Duration, again: Duration) -> Result<usize, Error> {
        let Some(drives) = self.whole_drives() else {
            worker::postpone("until every drive is in sync");
            return Ok(0);
        };
        let state = || self.forgetting.state();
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
        {
            let mut state = state();
            if !state.is_open {
                return Ok(0);
            }
            if state.begun.is_none_or(|begun| begun.elapsed() >= again) {
                // Another drive may know of deleted versions that this one has forgotten.
                state.source = (state.source + 1) % drives.len();
                (state.begun, state.places) = (Some(Instant::now()), BTreeMap::new());
            }
        }
        let count = self.forget_below(floor).await?;
        state().is_open = self.whole_drives().is_none();
        Ok(count)
    }

    /// Returns the highest garbage collection floor among the drives that count towards quorum. The floor is the ballot
    /// up to which a drive may drop tombstones. Returns `None` if no drive answers.
    pub(super) async fn floor_of_voters(&self) -> Option<Ballot> {
        let voters = self.voters();
        let views = join_all(voters.iter().map(|drive| drive.read_newest(BucketId::SYSTEM, "", &[]))).await;
        views.into_iter().flatten().map(|view| view.gc_floor).max()
    }

    /// The incarnations of all drives, if every drive votes and holds everything.
    fn whole_drives(&self) -> Option<Vec<Uuid>> {
        self.slots.iter().map(|slot| slot.incarnation()).collect::<Option<_>>().filter(|_| self.is_done())
    }

    async fn forget_below(&self, floor: Ballot) -> Result<usize, Error> {
        let source = &self.slots[self.forgetting.state().source];
        let mut count = self.forget_from(source, BucketId::SYSTEM, floor, None).await?.0;
        let buckets = self.store.buckets.list().await?;
        // By name, because dropping a tombstone in the shadow bucket would free the same data.
        let keep_purged: BTreeSet<_> =
            buckets.iter().filter(|it| it.keeps_purged()).map(|it| it.name.clone()).collect();
        for bucket in [buckets, self.store.buckets.list_shadows().await?].concat() {
            let floor = match (keep_purged.contains(&bucket.name), self.forgetting.state().locked_for) {
                (false, _) => floor,
                (true, Some(time)) => {
                    // By the clock as well: the floor may be ahead of it.
                    let now = floor.millis().min(self.set.clock.now_millis());
                    Hlc::from_millis(now.saturating_sub(time.as_millis() as u64))
                }
                (true, None) => continue,
            };
            match self.forget_from(source, bucket.id, floor, (!bucket.is_only_here).then_some(&bucket)).await {
                // A tombstone pack needs free space, which processing the other buckets may provide.
                Err(err @ Error::Full) => worker::fail(
                    "Cannot pack the tombstones of a bucket; it will be retried.",
                    format_args!("bucket {}: {err}", bucket.name),
                ),
                Err(Error::NoSuchBucket(_)) => {}
                forgotten => count += forgotten?.0,
            }
        }
        Ok(count + self.forget_former(floor).await?)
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
                let (forgotten, is_all) = self.forget_from(slot, id, floor, None).await?;
                (count, is_done) = (count + forgotten, is_done && is_all);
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

    /// Forgets what can be forgotten of the deleted versions of a bucket that this drive knows of. Also says whether those
    /// were all. `packs`: the bucket, if another site may have its versions.
    async fn forget_from(
        &self,
        source: &DriveSlot,
        bucket: BucketId,
        floor: Ballot,
        packs: Option<&Bucket>,
    ) -> Result<(usize, bool), Error> {
        let place = (bucket, source.slot());
        // Every replication link and every notification target must receive a delete first.
        let read_by_all = self.store.feed.floors(bucket).await?.read_by_all(self.set.id, source.slot());
        let mut after = self.forgetting.state().places.get(&place).copied().unwrap_or(0);
        let (mut count, mut is_all) = (0, true);
        let (mut batch, mut changes) = (Vec::new(), 0);
        // A drive that has to be healed comes first.
        while self.whole_drives().is_some() {
            let (begun, requests) = (Instant::now(), self.set.requests());
            let found = source.tail(bucket, after, PAGE).await.map_err(unavailable)?;
            let is_over = |logged: &&Logged| {
                let (key, version) = (logged.record.key(), &logged.record.version);
                let is_used_up = bucket != BucketId::SYSTEM || PREFIXES.iter().any(|prefix| key.starts_with(prefix));
                version.is_stub() || (is_used_up && is_deleted(bucket, version))
            };
            let is_late = |logged: &&Logged| {
                let (record, is_read) = (&logged.record, logged.lsn <= read_by_all);
                !is_read
                    || record.ballot > floor
                    || record.version.max_hlc() > floor
                    || record.pending_since > floor.millis()
            };
            let late = found.iter().filter(is_over).find(is_late).map(|logged| logged.lsn);
            let deleted = found.iter().filter(is_over).take_while(|logged| late.is_none_or(|late| logged.lsn < late));
            let (stubs, deleted): (Vec<_>, Vec<_>) = deleted.partition(|logged| logged.record.version.is_stub());
            let name = |Logged { record, .. }: &Logged| DeletedVersion {
                bucket,
                key: record.key().to_owned(),
                id: record.id(),
            };
            batch.extend(deleted.into_iter().map(name));
            // No other site needs a stub.
            count += self.forget_versions(stubs.into_iter().map(name).collect(), floor).await?;
            after = late.map(|late| late - 1).or(found.last().map(|logged| logged.lsn)).unwrap_or(after);
            let is_last = late.is_some() || found.is_empty();
            if !is_last {
                self.yield_to_clients(begun, requests).await;
            }
            changes += found.len();
            if is_last || packs.is_none() || changes >= BATCH_CHANGES {
                let wanted = batch.len();
                let read = (source.slot(), after.min(read_by_all));
                let (forgotten, is_finished) =
                    self.forget_batch(std::mem::take(&mut batch), floor, packs, read).await?;
                (count, is_all) = (count + forgotten, is_all && late.is_none() && forgotten == wanted);
                if !is_finished {
                    break;
                }
                changes = 0;
                self.forgetting.state().places.insert(place, after);
            }
            if is_last {
                return Ok((count, is_all));
            }
        }
        Ok((count, false))
    }

    /// Drops the tombstones of these versions a page at a time, after packing them if `packs` names their bucket.
    /// Returns how many were dropped, and `false` if it stopped early because a drive needs healing, or because a
    /// consumer has moved back before `lsn` in the log of `slot`.
    async fn forget_batch(
        &self,
        mut batch: Vec<DeletedVersion>,
        floor: Ballot,
        packs: Option<&Bucket>,
        (slot, lsn): (usize, Lsn),
    ) -> Result<(usize, bool), Error> {
        if packs.is_some() {
            // In key order a page touches a few neighbouring packs. In log order each tombstone could rewrite a pack.
            batch.sort();
        }
        let mut count = 0;
        for page in batch.chunks(PAGE) {
            if self.whole_drives().is_none() {
                return Ok((count, false));
            }
            let (begun, requests) = (Instant::now(), self.set.requests());
            let mut deleted = page.to_vec();
            if let Some(bucket) = packs {
                if self.store.feed.floors(bucket.id).await?.read_by_all(self.set.id, slot) < lsn {
                    return Ok((count, false));
                }
                deleted = self.pack(bucket, deleted, floor).await?;
            }
            count += self.forget_versions(deleted, floor).await?;
            self.yield_to_clients(begun, requests).await;
        }
        Ok((count, true))
    }

    /// Packs the tombstones that only other sites still need, and returns those.
    async fn pack(
        &self,
        bucket: &Bucket,
        deleted: Vec<DeletedVersion>,
        floor: Ballot,
    ) -> Result<Vec<DeletedVersion>, Error> {
        let (mut packed, mut tombstones) = (Vec::new(), Vec::new());
        // The tombstone of the null version orders the next write of its key.
        for deleted in deleted.into_iter().filter(|deleted| !deleted.id.is_null()) {
            let Some((record, _)) = self.store.sets.read_one(bucket.id, &deleted.key, deleted.id).await? else {
                continue;
            };
            let version = record.into_record().version;
            if version.purged().is_some()
                && version.max_hlc() <= floor
                && !self.guides_lifecycle(bucket.id, &version).await?
            {
                packed.push(deleted);
                tombstones.push(version);
            }
        }
        self.store.packs.pack(bucket, floor, tombstones).await.map(|()| packed)
    }

    /// Whether a lifecycle decides by this removed delete marker (`lifecycle/due.rs`): it hides older versions that arrive late,
    /// or it is not to be made again.
    async fn guides_lifecycle(&self, bucket: BucketId, removed: &Version) -> Result<bool, Error> {
        let Some(marker) = removed.birth.as_ref().filter(|birth| birth.kind == VersionKind::DeleteMarker) else {
            return Ok(false);
        };
        match marker.base.as_ref().filter(|_| removed.is_expiry_marker()) {
            None => Ok(removed.is_by_lifecycle()),
            Some(base) => {
                let expired = self.store.sets.read_one(bucket, &removed.key, base.version_id).await?;
                Ok(expired.is_some_and(|(record, _)| record.version.is_live()))
            }
        }
    }

    /// Step 4 of the rule. Returns how many versions all drives agree about.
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
                // What is decided is flagged, and then drives drop what lies below it.
                drop(self.set.read_key(*bucket, key).await);
            }
            let may_go = may_go && matches!(self.store.sets.may_forget(*bucket, key, *id).await, Ok(true));
            may_go.then_some(version)
        });
        let agreed: Vec<DeletedVersion> = join_all(checks).await.into_iter().flatten().collect();
        if agreed.is_empty() {
            return Ok(0);
        }
        let forget = |drive: &Arc<dyn StoreDrive>| {
            let (drive, agreed) = (drive.clone(), agreed.clone());
            async move { drive.forget(floor, agreed).await }
        };
        // Where a drive fails now it keeps tombstones, which do no harm.
        for forgotten in join_all(drives.iter().map(forget)).await {
            forgotten.map_err(unavailable)?;
        }
        Ok(agreed.len())
    }
}
