//! [`Repairer`]: repairs the damage that reads meet, and keeps the list of what cannot be repaired.
//!
//! A corrupt block is rewritten in place. A shard that is absent altogether is rarely the only one, so its drive is
//! also compared with the others from the beginning of the logs, and does not count as complete until then.
use super::copy::{Copier, CopyError, Destination, Source};
use crate::Error;
use crate::metadata::damage::{Damage, DamageList, DamagedVersion, PAGE};
use crate::set::ErasureSet;
use crate::set::faults::{Fault, FaultyBlob};
use futures::FutureExt;
use futures::stream::{self, StreamExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_drive::interface::{Drive, DriveMirror};
use storage_drive::planted::{self, Planted};
use storage_drive::slot::SlotState;
use storage_drive::{DriveSlot, HealingStage};
use storage_model::record::{Blob, BucketId, COLD_COPIES, Record};
use storage_protocol::error::unavailable;
use tokio::time::{Instant, sleep, timeout};

/// The number of versions that are repaired or reviewed at the same time.
const VERSIONS_AT_ONCE: usize = 8;
/// The shortest time between two reviews of the list, unless one is requested.
const REVIEW_EVERY: Duration = Duration::from_secs(5);
/// A spot check reads this many log entries, at each of this many positions of a bucket's log.
const SAMPLE_ENTRIES: usize = 8;
const SAMPLE_POSITIONS: u64 = 8;

pub(super) struct Repairer {
    pub(super) copier: Copier,
    damage: Arc<DamageList>,
    slots: Vec<Arc<DriveSlot>>,
    /// A bitmask of the slots whose drives have lost shards, and whose comparison has not been restarted yet.
    distrusted: AtomicU64,
}

impl Repairer {
    pub(super) fn new(copier: Copier, damage: Arc<DamageList>, slots: Vec<Arc<DriveSlot>>) -> Self {
        Repairer { copier, damage, slots, distrusted: AtomicU64::new(0) }
    }

    fn set(&self) -> &ErasureSet {
        &self.copier.set
    }

    /// Repairs what reads report, and reviews the list of damaged versions, until the future is dropped.
    pub(super) async fn run(&self) {
        let [repairs, reviews] = ["read-repair", "damage-review"].map(|job| Worker::start(self.set().worker_name(job)));
        let repair = async {
            loop {
                repairs.pass(self.repair_reported()).await;
                self.set().faults.arrival().await;
            }
        };
        let review = async {
            loop {
                let begun = Instant::now();
                reviews.try_pass("Cannot review the damaged versions; it will be retried.", self.review()).await;
                // A long list takes at most half of the time if reviews are requested, and a tenth otherwise.
                let took = begun.elapsed();
                sleep(took).await;
                drop(timeout(REVIEW_EVERY.max(took * 8), self.set().review.notified()).await);
            }
        };
        tokio::join!(repair, review);
    }

    /// Repairs the blobs that reads have reported so far.
    pub(super) async fn repair_reported(&self) {
        let repair = async |(at, fault): (FaultyBlob, Fault)| {
            if let Err(error) = self.examine(&at, fault).await {
                worker::fail("Cannot repair a damaged shard.", format_args!("key {:?}: {error}", at.key));
            }
        };
        stream::iter(self.set().faults.take()).for_each_concurrent(VERSIONS_AT_ONCE, repair).boxed().await;
    }

    async fn examine(&self, at: &FaultyBlob, fault: Fault) -> Result<(), Error> {
        let Some((record, blob)) = self.current(at).await? else { return Ok(()) };
        let _pin = self.set().pins.keep_all(&record.blobs);
        if self.damage.damage_of(at) == Some(Damage::Lost) && !at.version.is_null() {
            return Ok(());
        }
        let mut damaged = 0u64;
        for slot in self.slots.iter().filter(|slot| fault.slots & (1 << slot.slot()) != 0) {
            // A drive that never received the shard gets it by catching up.
            if self.was_given_shard(&record, &**slot).await {
                damaged |= 1 << slot.slot();
                if self.set().shard_repair().has_shard(&blob, &**slot).await.is_ok_and(|has| !has) {
                    self.suspect(&record, slot.slot()).await;
                }
            }
        }
        let blobs = std::slice::from_ref(&blob);
        let unrepaired = if fault.is_unreadable { damaged } else { self.repair(&record, blobs, damaged).await };
        if fault.is_unreadable || unrepaired != 0 {
            self.record_damage(&record, blobs, unrepaired).await?;
        }
        Ok(())
    }

    /// Reads a version's record and the given blob of it. Returns `None` if the drives no longer need to hold that blob.
    async fn current(&self, at: &FaultyBlob) -> Result<Option<(Record, Blob)>, Error> {
        let record = self.set().read_stored_version(at.bucket, &at.key, at.version).await?;
        let Some(record) = record.filter(|record| record.version.is_live()) else { return Ok(None) };
        let Some(blob) = record.blobs.iter().find(|blob| blob.id == at.blob).cloned() else { return Ok(None) };
        Ok((!self.copier.tiers.is_cold(&record).await?).then_some((record, blob)))
    }

    async fn was_given_shard(&self, record: &Record, drive: &dyn Drive) -> bool {
        let Ok(view) = drive.read_newest(record.bucket, record.key(), &[record.id()]).await else { return false };
        view.held(record.id(), record.ballot).is_some_and(|own| own.missing & (1 << drive.slot()) == 0)
    }

    /// Verifies and repairs the given blobs of a version on the drives in the bitmask `slots`. Returns the slots on which
    /// that failed.
    async fn repair(&self, record: &Record, blobs: &[Blob], slots: u64) -> u64 {
        let mut unrepaired = 0;
        for slot in self.slots.iter().filter(|slot| slots & (1 << slot.slot()) != 0) {
            let outcome = match slot.state() {
                SlotState::Voting { drive, .. } => self.repair_on(record, blobs, &*drive, true).await,
                SlotState::Joining { drive, .. } => self.repair_on(record, blobs, &*drive, false).await,
                SlotState::Nobody { why } => Err(CopyError::Record(why)),
            };
            if let Err(error) = outcome {
                unrepaired |= 1 << slot.slot();
                let drive = self.set().drive_number(slot.slot());
                worker::fail_quietly(format_args!("cannot repair key {:?} on drive {drive}: {error}", record.key()));
            }
        }
        unrepaired
    }

    async fn repair_on(
        &self,
        record: &Record,
        blobs: &[Blob],
        drive: &dyn Drive,
        votes: bool,
    ) -> Result<(), CopyError> {
        if !self.was_given_shard(record, drive).await {
            let source = Source { record, keeps_purged: false, holders: Vec::new(), is_flagged: false };
            self.copier.copy(&source, Destination { drive, votes, verifies_shards: false, decoding: None }).await?;
        }
        for blob in blobs {
            let damage = self.set().shard_repair().check_shard(blob, drive).await?;
            let stripes = self.set().shard_repair().repair_shard(blob, record.missing, drive, damage).await?;
            if stripes > 0 {
                let drive = self.set().drive_number(drive.slot());
                tracing::warn!(drive, key = record.key(), stripes, "Repaired a damaged shard.");
                self.set().metrics.mended(stripes);
            }
        }
        Ok(())
    }

    /// Adds a version to the list after the shards of the drives in the bitmask `slots` could not be repaired. The
    /// version is lost if one of `blobs` cannot be decoded.
    ///
    /// # Errors
    /// The entry is not durable, so the caller must come back to the version.
    pub(super) async fn record_damage(&self, record: &Record, blobs: &[Blob], slots: u64) -> Result<(), Error> {
        // The data of a temporary restore is still in its tier.
        if record.bucket == BucketId::SYSTEM && record.key().starts_with(COLD_COPIES) {
            return Ok(());
        }
        let Some(first) = blobs.first().filter(|_| !planted::has(Planted::DamageNotListed)) else { return Ok(()) };
        let (blob, offset, damage) = match self.set().shard_repair().find_lost_stripe(blobs).await {
            Ok(Some((blob, offset))) => (blob, offset, Damage::Lost),
            Ok(None) | Err(_) if slots == 0 => return Ok(()),
            Ok(None) | Err(_) => (first.id, 0, Damage::Shards(slots)),
        };
        // This is checked last, because the shards of a version that is deleted or tiered meanwhile may be freed.
        let at = FaultyBlob::of(record, blob);
        if self.current(&at).await?.is_none() {
            return Ok(());
        }
        let is_news = damage == Damage::Lost && self.damage.damage_of(&at) != Some(Damage::Lost);
        let size_bytes = record.version.birth.as_ref().map_or(0, |birth| birth.size_bytes);
        let found_millis = self.set().clock.now_millis();
        let added =
            self.damage.add(DamagedVersion { at, offset, damage, size_bytes, found_millis }, &record.blobs).await;
        if is_news {
            self.log_loss(record).await;
        }
        added
    }

    async fn log_loss(&self, record: &Record) {
        let bucket = self.damage.bucket_names().await.ok().and_then(|mut names| names.remove(&record.bucket));
        tracing::error!(
            bucket,
            key = record.key(),
            version = %record.id(),
            "The data of a version is lost: too few intact shards are left. `isthmus storage lost` lists such versions."
        );
    }

    /// Checks every listed version again. It repairs what has become repairable, and removes the entries of versions
    /// that are intact, overwritten or deleted.
    pub(super) async fn review(&self) -> Result<(), Error> {
        self.damage.load().await?;
        let (mut after, mut outcome) = (None, Ok(()));
        while !self.damage.is_empty() {
            let (mut entries, next) = self.damage.page(after.as_deref(), PAGE).await?;
            entries.retain(|entry| self.damage.is_reviewed_by(entry, self.set().id));
            let reviews = stream::iter(entries).map(async |entry| {
                let now = self.review_one(&entry).await?;
                self.damage.replace(&entry, now).await
            });
            let outcomes: Vec<_> = reviews.buffer_unordered(VERSIONS_AT_ONCE).collect().boxed().await;
            outcome = outcomes.into_iter().fold(outcome, Result::and);
            after = next;
            if after.is_none() {
                break;
            }
        }
        outcome
    }

    /// Returns the entry that a listed version needs now, if any.
    async fn review_one(&self, entry: &DamagedVersion) -> Result<Option<DamagedVersion>, Error> {
        let Some((record, blob)) = self.current(&entry.at).await? else { return Ok(None) };
        let _pin = self.set().pins.keep_all(&record.blobs);
        let slots = match entry.damage {
            Damage::Lost if self.set().shard_repair().is_stripe_lost(&blob, entry.offset).await? => {
                return Ok(Some(entry.clone()));
            }
            Damage::Lost => u64::MAX,
            Damage::Shards(slots) => slots,
        };
        let unrepaired = self.repair(&record, &record.blobs, slots).await;
        if unrepaired == 0 {
            tracing::info!(key = record.key(), version = %record.id(), "A damaged version is intact again.");
            return Ok(None);
        }
        let is_online = |slot: &Arc<DriveSlot>| slot.health().offline.is_none();
        let has_failed = self.slots.iter().any(|slot| unrepaired & (1 << slot.slot()) != 0 && is_online(slot));
        // Reading the whole version is only worthwhile if the repair can have failed for lack of shards.
        let lost = match has_failed || entry.damage == Damage::Lost {
            true => self.set().shard_repair().find_lost_stripe(&record.blobs).await?,
            false => None,
        };
        let Some((blob, offset)) = lost else {
            return Ok(Some(DamagedVersion { damage: Damage::Shards(unrepaired), ..entry.clone() }));
        };
        if entry.damage != Damage::Lost {
            self.log_loss(&record).await;
        }
        Ok(Some(DamagedVersion { at: FaultyBlob::of(&record, blob), offset, damage: Damage::Lost, ..entry.clone() }))
    }

    /// Looks for the shards of a few records from all over a drive's log. This notices at once that a drive has lost
    /// most of its files while it was not in use.
    pub(super) async fn spot_check(&self, drive: &dyn Drive, buckets: &[BucketId]) -> Result<(), Error> {
        let head = *drive.head().borrow();
        for (bucket, step) in buckets.iter().flat_map(|bucket| (0..SAMPLE_POSITIONS).map(move |step| (*bucket, step))) {
            let sample = drive.tail(bucket, head / SAMPLE_POSITIONS * step, SAMPLE_ENTRIES).await;
            for logged in sample.map_err(unavailable)? {
                let record = &logged.record;
                let is_expected = record.acked && record.version.is_live() && record.missing & (1 << drive.slot()) == 0;
                if let Some(blob) = record.blobs.first().filter(|_| is_expected)
                    && !self.set().shard_repair().has_shard(blob, drive).await.map_err(unavailable)?
                    && self.suspect(record, drive.slot()).await
                {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Handles a drive that lacks a shard which it was given: unless there is an explanation, the drive is compared with
    /// the others from the beginning. Returns whether it is.
    pub(super) async fn suspect(&self, record: &Record, slot: usize) -> bool {
        let Some(at) = record.blobs.first().map(|blob| FaultyBlob::of(record, blob.id)) else { return false };
        if self.damage.damage_of(&at).is_some() || matches!(self.current(&at).await, Ok(None)) {
            return false;
        }
        if self.distrusted.fetch_or(1 << slot, Ordering::AcqRel) & (1 << slot) == 0 {
            let (drive, key) = (self.set().drive_number(slot), record.key());
            tracing::warn!(drive, key, "A drive has lost a shard. All its shards will be checked.");
        }
        self.set().misses.reset(slot);
        self.slots[slot].note_miss(HealingStage::CatchingUp);
        true
    }

    /// Whether the drive in `slot` must be compared from the beginning, and that has not been started yet.
    pub(super) fn is_distrusted(&self, slot: usize) -> bool {
        self.distrusted.load(Ordering::Acquire) & (1 << slot) != 0
    }

    /// Runs `restart` if the drive in `slot` must be compared from the beginning. That duty stays until it succeeds.
    pub(super) async fn if_distrusted(&self, slot: usize, restart: impl Future<Output = bool>) -> bool {
        if !self.is_distrusted(slot) {
            return true;
        }
        let is_restarted = restart.await;
        if is_restarted {
            self.distrusted.fetch_and(!(1 << slot), Ordering::AcqRel);
        }
        is_restarted
    }
}
