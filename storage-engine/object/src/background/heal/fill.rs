//! Drive rebuild and catch-up: reads the other drives' logs from the position up to which a drive is in sync, and
//! copies the records and shards that it lacks (commit protocol rules 25, 26 and 28).
use super::Healer;
use super::copy::{CopyError, Destination, Source, has_components};
use crate::error::unavailable;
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
use storage_drive::interface::StoreDrive;
use storage_drive::planted::{self, Planted};
use storage_drive::{LogPlaces, Logged, Lsn};
use storage_model::record::{BucketId, Record};
use storage_model::version::VersionId;
use tokio::time::{Instant, sleep};

/// The number of log records that are processed before the drives save their progress.
const SPAN: Lsn = 10_000;
/// Each span asks the drives about every bucket, so it is extended by another [`SPAN`] for this many buckets.
const BUCKETS_PER_SPAN: usize = 500;
/// Log entries read of each drive at a time.
const PAGE: usize = 500;
/// The versions and bytes of one batch. They are copied at the same time, so that they share the syncs of a drive.
const VERSIONS_AT_ONCE: usize = 64;
const BYTES_AT_ONCE: u64 = 8 << 20;
/// How long a change may stay undecided before it is resolved; its writer is most likely alive.
const GRACE: Duration = Duration::from_millis(200);

/// A drive that is being brought up to date.
pub(super) struct Target {
    pub(super) drive: Arc<dyn StoreDrive>,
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
    pub(super) fn new(drive: Arc<dyn StoreDrive>, votes: bool, verifies_shards: bool) -> Self {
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

/// Whether a drive knows that a write quorum holds all of this.
fn is_flagged(record: &Record) -> bool {
    (record.acked || record.version.birth.is_none()) && (record.settled || !has_components(record))
}

/// The part of one bucket's changes that lies in one span of the logs.
struct BucketSpan<'a> {
    bucket: BucketId,
    /// Whether the data of permanently deleted versions counts, because another site may void the delete.
    keeps_purged: bool,
    from: &'a Position,
    heads: &'a [Lsn],
    /// Called with the completed fraction of this part.
    note: &'a (dyn Fn(f64) + Sync),
}

impl BucketSpan<'_> {
    /// Returns the fraction of the span that lies before `position`.
    fn fraction(&self, position: &Position) -> f64 {
        let distance = |to: &dyn Fn(usize) -> Lsn| {
            let slots = (0..self.heads.len()).filter(|slot| self.from.reads(*slot));
            slots.map(|slot| to(slot).saturating_sub(self.from.place(slot))).sum::<Lsn>() as f64
        };
        (distance(&|slot| position.place(slot)) / distance(&|slot| self.heads[slot]).max(1.0)).min(1.0)
    }
}

/// A version that a drive may lack.
struct Needed<'a> {
    source: Source<'a>,
    target: &'a Target,
}

/// Returns the changes that each target may lack, leaving out those that its own log shows to be complete.
fn needed<'a>(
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

/// Returns how many of the copies go into the next batch. All copies of one version go into the same batch.
fn batch_length(copies: &[Needed<'_>]) -> usize {
    let (mut length, mut bytes) = (0, 0);
    let versions = copies.chunk_by(|a, b| std::ptr::eq(a.source.record, b.source.record));
    for version in versions.take(VERSIONS_AT_ONCE) {
        length += version.len();
        bytes += version[0].source.record.blobs.iter().map(|blob| blob.size_bytes).sum::<u64>();
        if bytes >= BYTES_AT_ONCE {
            break;
        }
    }
    length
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
            return self.fill_through(targets, from, &self.set.heads(), note).await.map(drop);
        }
        loop {
            let changed = self.set.changed.collect();
            self.set.misses.settle().await;
            from = self.fill_through(targets, from, &self.set.heads(), note).await?;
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
    pub(super) async fn decide_rebuilt_log(&self, drive: &dyn StoreDrive) -> Result<(), Error> {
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

    async fn decide_unflagged(&self, drive: &dyn StoreDrive, bucket: BucketId, through: Lsn) -> Result<(), Error> {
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
    async fn fill_through(
        &self,
        targets: &[Target],
        from: Position,
        heads: &[Lsn],
        note: &(dyn Fn(Option<LogPlaces>, f64) + Sync),
    ) -> Result<Position, Error> {
        let place = |(slot, head): (usize, &Lsn)| if from.reads(slot) { from.place(slot).min(*head) } else { *head };
        let begin: Vec<Lsn> = heads.iter().enumerate().map(place).collect();
        let longest = begin.iter().zip(heads).map(|(from, to)| to - from).max().unwrap_or(0);
        let spans = longest.div_ceil(SPAN).max(1);
        let mut position = from;
        let mut finished: Lsn = 0;
        let mut stride: Lsn = 1;
        while finished < spans {
            let span = (finished + stride).min(spans);
            let width = (span - finished) as f64;
            let to: Vec<Lsn> = begin.iter().zip(heads).map(|(from, to)| from + (to - from) * span / spans).collect();
            // The buckets are listed after the system objects are copied, which decides any interrupted creation.
            let system =
                BucketSpan { bucket: BucketId::SYSTEM, keeps_purged: true, from: &position, heads: &to, note: &|_| () };
            self.copy(targets, &system).await?;
            let buckets = self.store.buckets.list_stored().await?;
            let weights: Vec<f64> = buckets.iter().map(|b| self.set.count(b.id).versions.max(1) as f64).collect();
            let (total, mut done) = (weights.iter().sum::<f64>(), 0.0);
            for (bucket, weight) in buckets.iter().zip(weights) {
                let note =
                    |part: f64| note(None, (finished as f64 + width * (done + part * weight) / total) / spans as f64);
                let part = BucketSpan { bucket: bucket.id, keeps_purged: bucket.keeps_purged(), note: &note, ..system };
                self.copy(targets, &part).await?;
                done += weight;
            }
            for (slot, lsn) in to.iter().enumerate() {
                if position.reads(slot) {
                    position.set(slot, *lsn);
                }
            }
            let has_all = targets.iter().all(|target| target.failure().is_none());
            note(has_all.then(|| position.places()), span as f64 / spans as f64);
            finished = span;
            stride = 1 + (buckets.len() / BUCKETS_PER_SPAN) as Lsn;
        }
        Ok(position)
    }

    async fn copy(&self, targets: &[Target], span: &BucketSpan<'_>) -> Result<(), Error> {
        let mut position = span.from.clone();
        let mut seen = BTreeSet::new();
        loop {
            if targets.iter().all(|target| !target.has_all_records()) {
                return Err(Error::Unavailable(targets.iter().find_map(Target::failure).cloned().unwrap_or_default()));
            }
            let tails = self.set.tails(span.bucket, &position, span.heads, PAGE, true).await?;
            if tails.iter().all(|tail| tail.entries.is_empty()) {
                return Ok(());
            }
            let merged = |decided: &_| merge(&tails, self.set.quorum.write(), usize::MAX, &|_| false, decided);
            let nothing = Decisions::new();
            let mut found = merged(&nothing);
            if !found.undecided.is_empty() {
                sleep(GRACE).await;
                let undecided = std::mem::take(&mut found.undecided);
                let decided = self.set.decide(span.bucket, undecided, true).await?;
                found = merged(&decided);
            }
            let before = position.clone();
            found.places.iter().for_each(|(slot, lsn)| position.set(*slot, *lsn));
            if position == before {
                return Err(Error::Unavailable(
                    "too few drives are online to decide whether an interrupted write was committed".into(),
                ));
            }
            // Drives log the same change at different positions, so it can be found several times.
            found.settled.retain(|change| {
                seen.insert((change.record.ballot, change.event.version.id, change.event.version.state_hash()))
            });
            let copies = needed(&found.settled, &tails, targets, span.keeps_purged);
            let (from, to) = (span.fraction(&before), span.fraction(&position));
            self.copy_in_batches(&copies, &|part| (span.note)(from + (to - from) * part)).await;
            (span.note)(to);
        }
    }

    /// `note` is called with the completed fraction after each batch.
    async fn copy_in_batches(&self, copies: &[Needed<'_>], note: &(dyn Fn(f64) + Sync)) {
        let mut done = 0;
        while done < copies.len() {
            let (begun, requests) = (Instant::now(), self.set.requests());
            let batch = &copies[done..done + batch_length(&copies[done..])];
            join_all(batch.iter().map(|copy| self.copy_one(copy))).await;
            done += batch.len();
            note(done as f64 / copies.len() as f64);
            if self.set.requests() != requests {
                // Clients are active, so healing takes half of the time.
                sleep(begun.elapsed()).await;
            }
        }
    }

    async fn copy_one(&self, Needed { source, target }: &Needed<'_>) {
        let to = Destination { drive: &*target.drive, votes: target.votes, verifies_shards: target.verifies_shards };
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
