//! Drive rebuild and catch-up: reads the other drives' logs from the position up to which a drive is in sync, and
//! copies the records and shards that it lacks (commit protocol rules 25, 26 and 28).
use super::copy::{CopyError, Destination, Source, has_components};
use super::{Healer, cost};
use crate::set::ErasureSet;
use crate::{Bucket, Error};
use futures::future::{join_all, try_join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage_core::feed::cursor::Position;
use storage_core::feed::merge::{Decisions, DriveTail, SettledChange, merge};
use storage_core::worker;
use storage_drive::interface::Drive;
use storage_drive::planted::{self, Planted};
use storage_drive::{LogPlaces, Logged, Lsn};
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, VersionId};
use storage_protocol::error::unavailable;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

/// How many log entries are read from each drive at a time.
const PAGE: usize = 500;
/// The versions of one batch, and the bytes that it gives a drive. They are copied at the same time, so that they share
/// the drive's syncs.
const VERSIONS_AT_ONCE: usize = 256;
const SHARD_BYTES_AT_ONCE: u64 = 16 << 20;
/// The object data that a batch decodes at the same time.
const DECODED_BYTES_MAX: usize = 16 << 20;
/// How many copied changes are remembered. One that is found again later costs another lookup.
const SEEN_MAX: usize = 1 << 16;
/// How soon a pause notices that the rate was changed.
const PAUSE_STEP: Duration = Duration::from_secs(1);
/// How long a change may stay undecided before it is resolved; its writer is most likely alive.
const GRACE: Duration = Duration::from_millis(200);

/// A drive that is being brought up to date.
pub(super) struct Target {
    pub(super) drive: Arc<dyn Drive>,
    /// Whether the drive already counts towards quorum, and only needs the writes that it missed.
    pub(super) votes: bool,
    /// Whether to look for each shard even if the drive's own record says that the drive has it.
    verifies_shards: bool,
    /// Set if the drive failed to store a record.
    lacks_records: AtomicBool,
    /// Why the drive lacks a record or a shard that a later attempt may be able to copy.
    failure: OnceLock<String>,
}

impl Target {
    pub(super) fn new(drive: Arc<dyn Drive>, votes: bool, verifies_shards: bool) -> Self {
        Target { drive, votes, verifies_shards, lacks_records: AtomicBool::new(false), failure: OnceLock::new() }
    }

    /// Whether the drive has stored the record of every version so far.
    pub(super) fn has_all_records(&self) -> bool {
        !self.lacks_records.load(Ordering::Relaxed)
    }

    /// Returns the first reason why the drive lacks something, apart from the shards of versions that are lost.
    pub(super) fn failure(&self) -> Option<&String> {
        self.failure.get()
    }

    fn fail(&self, set: &ErasureSet, record: &Record, why: &dyn std::fmt::Display) {
        let failure =
            format!("cannot copy key {:?} to drive {}: {why}", record.key(), set.drive_number(self.drive.slot()));
        worker::fail("Cannot copy a version to the drive that is being healed.", &failure);
        _ = self.failure.set(failure);
    }
}

/// Whether a drive's flags show that a write quorum has the record and all of its later changes.
fn is_flagged(record: &Record) -> bool {
    (record.acked || record.version.birth.is_none()) && (record.settled || !has_components(record))
}

/// How far the changes of one bucket have been copied.
struct BucketFill {
    bucket: BucketId,
    /// Whether the data of permanently deleted versions counts, because another site may void the delete.
    keeps_purged: bool,
    position: Position,
    /// The cost of the whole bucket, and how much of that is done.
    cost: f64,
    done: f64,
}

/// The changes that were copied lately. Drives log the same change at different positions, so it is found several times.
type Seen = BTreeSet<(BucketId, Ballot, VersionId, u64)>;

/// Returns the number of log records between a position and the ends of the logs.
fn distance(position: &Position, heads: &[Lsn]) -> Lsn {
    let slots = (0..heads.len()).filter(|slot| position.reads(*slot));
    slots.map(|slot| heads[slot].saturating_sub(position.place(slot))).sum()
}

/// A version that a drive may lack.
struct Needed<'a> {
    source: Source<'a>,
    target: &'a Target,
}

/// Returns the changes that each target may lack, leaving out those that its own log shows to be complete.
fn copies_needed<'a>(
    changes: &'a [SettledChange],
    tails: &[DriveTail],
    targets: &'a [Target],
    keeps_purged: bool,
) -> Vec<Needed<'a>> {
    let own_logs = tails.iter().filter(|tail| targets.iter().any(|target| target.drive.slot() == tail.slot));
    let entries = own_logs.flat_map(|tail| tail.entries.iter().map(|logged| ((tail.slot, logged.lsn), &logged.record)));
    let logged: BTreeMap<_, _> = entries.collect();
    let pairs = changes.iter().flat_map(|change| targets.iter().map(move |target| (change, target)));
    let needed = pairs.filter_map(|(change, target)| {
        let (record, slot) = (&*change.record, target.drive.slot());
        let own = change.seen.iter().find(|(holder, _)| *holder == slot).and_then(|place| logged.get(place));
        let is_flagged = own.is_some_and(|own| is_flagged(own));
        let has_shard = own.is_some_and(|own| own.ballot == record.ballot && own.missing & (1 << slot) == 0);
        if is_flagged && (record.blobs.is_empty() || (has_shard && !target.verifies_shards)) {
            return None;
        }
        let holders = change.seen.iter().map(|(slot, _)| *slot).collect();
        Some(Needed { source: Source { record, keeps_purged, holders, is_flagged }, target })
    });
    needed.collect()
}

/// Returns how many of the copies go into the next batch, and about how many bytes it gives each drive. All copies of one
/// version go into the same batch.
fn next_batch(copies: &[Needed<'_>], bytes_max: u64) -> (usize, u64) {
    let (mut length, mut bytes) = (0, 0);
    let versions = copies.chunk_by(|a, b| std::ptr::eq(a.source.record, b.source.record));
    for version in versions.take(VERSIONS_AT_ONCE) {
        length += version.len();
        let Source { record, keeps_purged, .. } = version[0].source;
        if keeps_purged || record.version.purged().is_none() {
            bytes += record.blobs.iter().map(|blob| blob.size_bytes / u64::from(blob.k.max(1))).sum::<u64>();
        }
        if bytes >= bytes_max {
            break;
        }
    }
    (length, bytes)
}

impl Healer {
    /// Copies every change that is logged after the position `from` to the drives in `targets`.
    ///
    /// `note` is a progress callback with two arguments: the log positions up to which the targets have everything, if
    /// they have advanced, and the completed fraction, from 0 to 1.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if too few drives answer, or the outcome of an earlier write cannot be determined yet.
    pub(super) async fn fill(
        &self,
        targets: &[Target],
        mut from: Position,
        note: &(dyn Fn(Option<LogPlaces>, f64) + Sync),
    ) -> Result<(), Error> {
        // A drive that gets a change to a version whose record it lacks is found by that write. Only shards go unnoticed.
        if !targets.iter().any(|target| target.verifies_shards) {
            return self.fill_through(targets, from, &self.set.logs().heads(), note).await.map(drop);
        }
        loop {
            let changed = self.set.changed.collect();
            self.set.misses.settle().await;
            from = self.fill_through(targets, from, &self.set.logs().heads(), note).await?;
            if let Some(changed) = changed.finish() {
                return self.copy_changed(targets, changed.into_iter().collect()).await;
            }
        }
    }

    /// Commits or aborts the writes that reached a drive during its rebuild and were interrupted. No other drive may have
    /// them, and [`Healer::fill`] skips that part of the drive's log as a copy of the others.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if too few drives answer.
    pub(super) async fn decide_rebuilt_log(&self, drive: &dyn Drive) -> Result<(), Error> {
        let standing = drive.standing();
        // A drive's position only includes its own log after this has succeeded once.
        let own = standing.whole_through.and_then(|places| Some(places.get(drive.slot())?.0));
        let Some(filled) = standing.filled.filter(|_| own != drive.incarnation()) else { return Ok(()) };
        self.decide_unflagged(drive, BucketId::SYSTEM, filled.head).await?;
        for bucket in self.store.buckets.list_stored().await? {
            self.decide_unflagged(drive, bucket.id, filled.head).await?;
        }
        Ok(())
    }

    async fn decide_unflagged(&self, drive: &dyn Drive, bucket: BucketId, through: Lsn) -> Result<(), Error> {
        let mut after = 0;
        while after < through {
            let page = drive.tail(bucket, after, PAGE).await.map_err(unavailable)?;
            after = page.last().map_or(through, |logged| logged.lsn);
            for Logged { record, .. } in page.iter().filter(|at| at.lsn <= through && !is_flagged(&at.record)) {
                self.set.read_covering(bucket, record.key(), record.id(), &[drive.slot()]).await?;
            }
        }
        Ok(())
    }

    /// Copies the current state of versions whose entries in the logs may have moved past the healer.
    async fn copy_changed(&self, targets: &[Target], changed: Vec<(BucketId, String, VersionId)>) -> Result<(), Error> {
        if changed.is_empty() || planted::has(Planted::MovedEntriesSkipped) {
            return Ok(());
        }
        self.set.misses.settle().await;
        let buckets = self.store.buckets.list_stored().await?;
        let keeps_purged = |id| buckets.iter().find(|bucket| bucket.id == id).is_none_or(Bucket::keeps_purged);
        for some in changed.chunks(VERSIONS_AT_ONCE) {
            let reads = some.iter().map(|(bucket, key, id)| self.set.read_stored_version(*bucket, key, *id));
            let records = try_join_all(reads).await?;
            let mut copies = Vec::new();
            for record in records.iter().flatten() {
                let keeps_purged = keeps_purged(record.bucket);
                let source = || Source { record, keeps_purged, holders: Vec::new(), is_flagged: false };
                copies.extend(targets.iter().map(|target| Needed { source: source(), target }));
            }
            self.copy_in_batches(&copies, &|_| ()).await;
        }
        Ok(())
    }

    /// Copies the changes between the log positions `from` and `heads`, and returns the position after them.
    ///
    /// The bucket that is furthest behind copies its next page. So each change is read once, in about the order of the logs,
    /// and records that were freed cost nothing.
    async fn fill_through(
        &self,
        targets: &[Target],
        from: Position,
        heads: &[Lsn],
        note: &(dyn Fn(Option<LogPlaces>, f64) + Sync),
    ) -> Result<Position, Error> {
        // What a new drive holds shows its progress. For any other, only the position does.
        let new_drive = targets.iter().find(|target| !target.votes);
        let whole = distance(&from, heads);
        let done_of = |bucket, of_bucket: f64, left: f64| match new_drive {
            Some(target) => cost(target.drive.count(bucket)).min(of_bucket),
            None => of_bucket * (1.0 - left / whole.max(1) as f64),
        };
        let begin = |bucket, keeps_purged| {
            let cost = cost(self.set.count(bucket)).max(1.0);
            BucketFill { bucket, keeps_purged, position: from.clone(), cost, done: done_of(bucket, cost, whole as f64) }
        };
        let mut seen = Seen::new();
        let mut system = begin(BucketId::SYSTEM, true);
        while self.copy_page(targets, &mut system, heads, &mut seen, &|_| ()).await? {}
        // The buckets are listed after the system objects are copied, which decides any interrupted creation.
        let buckets = self.store.buckets.list_stored().await?;
        let mut queue: BTreeMap<_, _> =
            buckets.iter().map(|it| ((whole, it.id), begin(it.id, it.keeps_purged()))).collect();
        let total = queue.values().map(|fill| fill.cost).sum::<f64>().max(1.0);
        let mut done: f64 = queue.values().map(|fill| fill.done).sum();
        let save = |queue: &BTreeMap<(Lsn, BucketId), BucketFill>, done: f64| {
            let mut position = from.clone();
            for slot in (0..heads.len()).filter(|slot| from.reads(*slot)) {
                position.set(slot, queue.values().map(|fill| fill.position.place(slot)).fold(heads[slot], Lsn::min));
            }
            let has_all = targets.iter().all(|target| target.failure().is_none());
            note(has_all.then(|| position.places()), done / total);
            position
        };
        note(None, done / total);
        while let Some(((_, bucket), mut fill)) = queue.pop_last() {
            let (of_others, of_bucket) = (done - fill.done, fill.cost);
            let show = |left: f64| note(None, (of_others + done_of(bucket, of_bucket, left)) / total);
            done = of_others + of_bucket;
            if self.copy_page(targets, &mut fill, heads, &mut seen, &show).await? {
                let left = distance(&fill.position, heads);
                fill.done = done_of(bucket, of_bucket, left as f64);
                done = of_others + fill.done;
                queue.insert((left, bucket), fill);
                save(&queue, done);
            }
        }
        Ok(save(&queue, total))
    }

    /// Copies the next changes of a bucket, and returns whether more follow. `note` is called with the [`distance`] left.
    async fn copy_page(
        &self,
        targets: &[Target],
        fill: &mut BucketFill,
        heads: &[Lsn],
        seen: &mut Seen,
        note: &(dyn Fn(f64) + Sync),
    ) -> Result<bool, Error> {
        let tails = self.set.logs().tails(fill.bucket, &fill.position, heads, PAGE, true).await?;
        if tails.iter().all(|tail| tail.entries.is_empty()) {
            return Ok(false);
        }
        let merged = |decided: &_| merge(&tails, self.set.quorum.write(), usize::MAX, &|_| false, decided);
        let nothing = Decisions::new();
        let mut found = merged(&nothing);
        if !found.undecided.is_empty() {
            sleep(GRACE).await;
            let undecided = std::mem::take(&mut found.undecided);
            let decided = self.set.logs().decide(fill.bucket, undecided, true).await?;
            found = merged(&decided);
        }
        let before = fill.position.clone();
        found.places.iter().for_each(|(slot, lsn)| fill.position.set(*slot, *lsn));
        if fill.position == before {
            return Err(Error::Unavailable(
                "too few drives are online to decide whether an interrupted write was committed".into(),
            ));
        }
        if seen.len() > SEEN_MAX {
            seen.clear();
        }
        found.settled.retain(|SettledChange { record, event, .. }| {
            seen.insert((fill.bucket, record.ballot, event.version.id, event.version.state_hash()))
        });
        let copies = copies_needed(&found.settled, &tails, targets, fill.keeps_purged);
        let (from, to) = (distance(&before, heads) as f64, distance(&fill.position, heads) as f64);
        self.copy_in_batches(&copies, &|part| note(from + (to - from) * part)).await;
        if targets.iter().all(|target| !target.has_all_records()) {
            return Err(Error::unavailable(targets.iter().find_map(Target::failure).cloned().unwrap_or_default()));
        }
        Ok(to > 0.0)
    }

    /// Copies the versions in batches, and calls `note` with the completed fraction after each batch.
    async fn copy_in_batches(&self, copies: &[Needed<'_>], note: &(dyn Fn(f64) + Sync)) {
        let is_rebuild = copies.iter().any(|copy| !copy.target.votes);
        let rate = || Some(self.rebuild_rate.load(Ordering::Relaxed)).filter(|rate| is_rebuild && *rate > 0);
        let decoding = Semaphore::new(DECODED_BYTES_MAX);
        let mut done = 0;
        while done < copies.len() {
            let (begun, requests) = (Instant::now(), self.set.requests());
            let (length, bytes) = next_batch(&copies[done..], rate().unwrap_or(u64::MAX).min(SHARD_BYTES_AT_ONCE));
            join_all(copies[done..done + length].iter().map(|copy| self.copy_one(copy, &decoding))).await;
            done += length;
            // Without a rate, healing takes half of the time while clients are active.
            let shared = if self.set.requests() == requests { Duration::ZERO } else { begun.elapsed() * 2 };
            let end = || begun + rate().map_or(shared, |rate| Duration::from_secs_f64(bytes as f64 / rate as f64));
            while Instant::now() < end() {
                sleep_until(end().min(Instant::now() + PAUSE_STEP)).await;
            }
            note(done as f64 / copies.len() as f64);
        }
    }

    async fn copy_one(&self, Needed { source, target }: &Needed<'_>, decoding: &Semaphore) {
        let Target { votes, verifies_shards, .. } = **target;
        let to = Destination { drive: &*target.drive, votes, verifies_shards, decoding: Some(decoding) };
        let record = source.record;
        match self.repairer.copier.copy(source, to).await {
            Ok(()) => {}
            Err(CopyError::Record(why)) => {
                target.lacks_records.store(true, Ordering::Relaxed);
                target.fail(&self.set, record, &why);
            }
            Err(CopyError::Shard(_)) if self.repairer.copier.is_outdated(record).await => {}
            Err(CopyError::Shard(error @ Error::Unavailable(_))) => target.fail(&self.set, record, &error),
            // The drive's position may only pass the version once the list of damaged versions has it.
            Err(CopyError::Shard(error)) => {
                worker::fail_quietly(format_args!("cannot rebuild a shard of key {:?}: {error}", record.key()));
                if let Err(error) = self.repairer.record_damage(record, &record.blobs, 1 << to.drive.slot()).await {
                    target.fail(&self.set, record, &error);
                }
            }
        }
    }
}
