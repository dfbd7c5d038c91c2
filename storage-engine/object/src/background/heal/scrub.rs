//! Scrubbing: periodically reads all data on a drive to detect and repair bit rot.
//!
//! A pass verifies the shards of the versions that the drive received late, and then of each record in the drive's log. It
//! reconstructs damaged blocks from the other drives. It then verifies the log itself. If the log is damaged elsewhere, the
//! index could no longer be recovered from it, so the whole drive is rebuilt.
use super::{Healer, retire};
use crate::Bucket;
use crate::set::blob::RebuildError;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_drive::interface::{DriveMirror, RequestError, StoreDrive};
use storage_drive::slot::SlotState;
use storage_drive::{self as drive, DriveSlot, Lsn, Membership, OpenError, ScrubPlace};
use storage_model::record::{BucketId, Record};
use tokio::time::{Instant, sleep};

const LOG_TARGET: &str = "storage_engine::object::heal::scrub";

/// How often a drive is looked at, whether it is time to read on.
const TURN: Duration = Duration::from_secs(10);
/// The number of log records between two saves of the scrub position.
const STEP: Lsn = 1_000;
/// A step asks the drive about every bucket. With more buckets than this, it waits until one record per bucket is due.
const FEW_BUCKETS: usize = 64;
/// Changes read at a time.
const PAGE: usize = 100;
const DAY_MILLIS: u64 = 86_400_000;

/// Why a part of a drive was not read to its end.
enum Ended {
    /// Something does not answer. It is read later.
    Unreachable(String),
    /// The drive cannot be repaired in place.
    Damaged(String),
}

impl From<RequestError> for Ended {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Failed(drive::Error::Corrupt { what, .. }) => Ended::Damaged(what),
            error => Ended::Unreachable(error.to_string()),
        }
    }
}

impl Healer {
    /// Scrubs a drive continuously, with one pass every `days` days.
    pub(super) async fn keep_scrubbed(&self, slot: &Arc<DriveSlot>, days: u32) {
        let worker = Worker::start(format!("scrub/{}", self.set.drive_number(slot.slot())));
        let mut step_min: Lsn = 1;
        loop {
            sleep(TURN).await;
            worker
                .pass(async { while self.scrub_if_due(slot, u64::from(days) * DAY_MILLIS, &mut step_min).await {} })
                .await;
        }
    }

    /// Reads the next part of a drive. `false`: there is none now. It adapts `step_min` to the number of buckets.
    async fn scrub_if_due(&self, slot: &Arc<DriveSlot>, period_millis: u64, step_min: &mut Lsn) -> bool {
        let SlotState::Voting { drive, .. } = slot.state() else {
            worker::postpone("until the drive counts towards quorum");
            return false;
        };
        let (now, head, place) = (self.set.clock.now_millis(), *drive.head().borrow(), drive.standing().scrub);
        if let Some(why) = drive.health().offline {
            worker::fail_quietly(format_args!("drive {} is offline: {why}", self.set.drive_number(slot.slot())));
        }
        let scrub = match next(place, now, period_millis, head, *step_min) {
            Next::Wait => return false,
            Next::Begin(place) => place,
            Next::Read(through) => {
                // If the buckets cannot be listed, the step itself reports that.
                let buckets = self.store.buckets.list_stored().await.map_or(0, |buckets| buckets.len());
                let wanted = if buckets > FEW_BUCKETS { buckets as Lsn } else { 1 };
                if std::mem::replace(step_min, wanted) < wanted {
                    return true;
                }
                worker::progress(format_args!("{} of {head} log records", place.reached));
                if !self.scrub(slot, place.reached, through).await {
                    return false;
                }
                ScrubPlace { reached: through, ..place }
            }
        };
        self.save_progress(&*drive, |membership| Membership { scrub, ..membership }).await
    }

    /// Verifies and repairs the data of a drive's log records after LSN `after` up to `through`. Returns `false` if a
    /// drive is unreachable, or if this drive must be rebuilt.
    pub async fn scrub(&self, slot: &Arc<DriveSlot>, after: Lsn, through: Lsn) -> bool {
        let SlotState::Voting { drive, .. } = slot.state() else { return false };
        match self.read_again(&*drive, after, through).await {
            Ok(()) => true,
            Err(Ended::Unreachable(why)) => {
                worker::fail("Scrubbing failed and will be retried.", why);
                false
            }
            Err(Ended::Damaged(what)) if self.is_done() => {
                tracing::warn!(
                    target: LOG_TARGET,
                    drive = self.set.drive_number(slot.slot()),
                    what,
                    "Scrub found a damaged drive. It will be rebuilt from the other drives."
                );
                worker::fail_quietly(format_args!("the drive is damaged: {what}"));
                retire(slot, &*drive).await;
                let joined = self.join(slot).await;
                self.settle(slot, joined.and_then(|drive| drive.ok_or(what).map_err(OpenError::Lost)));
                false
            }
            Err(Ended::Damaged(what)) => {
                let advice = "The drive will be rebuilt at its next scrub, once all other drives are healthy.";
                tracing::error!(
                    target: LOG_TARGET,
                    drive = self.set.drive_number(slot.slot()),
                    what,
                    advice,
                    "Scrub found a damaged drive."
                );
                worker::fail_quietly(format_args!("the drive is damaged: {what}"));
                true
            }
        }
    }

    async fn read_again(&self, drive: &dyn StoreDrive, after: Lsn, through: Lsn) -> Result<(), Ended> {
        let buckets = self.store.buckets.list_stored().await.map_err(|error| Ended::Unreachable(error.to_string()))?;
        // A purge under object lock may turn out to be void, so bytes of purged versions count there.
        let buckets = buckets.iter().map(|Bucket { id, lock, .. }| (*id, lock.is_some()));
        for (bucket, keeps_purged) in buckets.chain([(BucketId::SYSTEM, true)]) {
            if after == 0 {
                self.check_late_records(drive, bucket, keeps_purged).await?;
            }
            let mut at = after;
            while at < through {
                let (begun, requests) = (Instant::now(), self.set.requests());
                let page = drive.tail(bucket, at, PAGE).await?;
                for logged in page.iter().filter(|logged| logged.lsn <= through) {
                    if keeps_purged || logged.record.version.purged().is_none() {
                        self.check_record(drive, &logged.record).await?;
                    }
                }
                at = if page.len() < PAGE { through } else { page[PAGE - 1].lsn };
                self.yield_to_clients(begun, requests).await;
            }
        }
        // The process that maintains a drive checks its log.
        let Some(local) = drive.maintenance() else { return Ok(()) };
        let mut at = after;
        while let Some(end) = local.check_log(at, through).await.map_err(RequestError::from)? {
            at = end;
        }
        Ok(())
    }

    /// Verifies the shards of the versions that a drive received by catching up. Its change feed leaves those out, so they
    /// are found by a scan of its index.
    async fn check_late_records(
        &self,
        drive: &dyn StoreDrive,
        bucket: BucketId,
        keeps_purged: bool,
    ) -> Result<(), Ended> {
        let (mut after, mut scanned) = (None, 0);
        loop {
            let (begun, requests) = (Instant::now(), self.set.requests());
            let page = drive.scan(bucket, "", after.as_deref(), PAGE).await?;
            let keys: Option<Vec<_>> = page.iter().map(|head| head.key().zip(head.view())).collect();
            let keys = keys.ok_or_else(|| Ended::Damaged("an entry of the index".into()))?;
            let Some((last, _)) = keys.last() else { return Ok(()) };
            after = Some(last.clone());
            for (key, newest) in keys {
                let view = if newest.rest.is_some() { drive.read_key(bucket, &key).await? } else { newest };
                for record in view.records.iter().filter(|record| record.is_late) {
                    if keeps_purged || record.version.purged().is_none() {
                        self.check_record(drive, record).await?;
                    }
                }
            }
            scanned += page.iter().count();
            worker::progress(format_args!("{scanned} keys searched for versions that were copied late"));
            self.yield_to_clients(begun, requests).await;
        }
    }

    /// Whether the drives may have freed its shards: it is permanently deleted, or a tier has its bytes.
    async fn may_be_freed(&self, record: &Record) -> Result<bool, Ended> {
        Ok(record.version.purged().is_some()
            || self.store.tiers.is_cold(record).await.map_err(|error| Ended::Unreachable(error.to_string()))?)
    }

    async fn check_record(&self, drive: &dyn StoreDrive, record: &Record) -> Result<(), Ended> {
        self.check_shards(drive, record).await?;
        self.store.sets.free_duplicate(record, drive.slot(), self.set.drives.len()).await;
        Ok(())
    }

    async fn check_shards(&self, drive: &dyn StoreDrive, record: &Record) -> Result<(), Ended> {
        if record.missing & (1 << drive.slot()) != 0 {
            return Ok(());
        }
        let _pin = self.set.pins.keep_all(&record.blobs);
        let mut may_be_freed = None;
        for blob in &record.blobs {
            let checked = self.set.check_shard(blob, drive).await;
            let is_absent = checked.as_ref().is_ok_and(|damage| damage.is_absent);
            if is_absent && may_be_freed.is_none() {
                may_be_freed = Some(self.may_be_freed(record).await?);
            }
            let repaired = match checked {
                Ok(_) if is_absent && may_be_freed == Some(true) => continue,
                Ok(damage) => {
                    if is_absent {
                        self.repairer.suspect(record, drive.slot()).await;
                    }
                    self.set.repair_shard(blob, record.missing, drive, damage).await
                }
                Err(error) => Err(error),
            };
            match repaired {
                Ok(0) => {}
                Ok(pieces) => {
                    tracing::warn!(
                        target: LOG_TARGET,
                        drive = self.set.drive_number(drive.slot()),
                        key = record.key(),
                        pieces,
                        "Scrub repaired a damaged shard."
                    );
                    self.set.metrics.mended(pieces);
                }
                Err(RebuildError::Target(error)) => return Err(error.into()),
                Err(RebuildError::Source(_)) if self.repairer.copier.is_outdated(record).await => return Ok(()),
                Err(RebuildError::Source(_)) if self.store.tiers.is_cold(record).await.unwrap_or(false) => {
                    return Ok(());
                }
                Err(RebuildError::Source(error)) => {
                    tracing::error!(target: LOG_TARGET, drive = self.set.drive_number(drive.slot()), key = record.key(), %error, "Scrub found a damaged shard and cannot repair it now.");
                    worker::fail_quietly(format_args!("cannot repair a shard of key {:?}: {error}", record.key()));
                    self.set.metrics.shard_lost();
                    let listed = self.repairer.record_damage(record, std::slice::from_ref(blob), 1 << drive.slot());
                    listed.await.map_err(|error| Ended::Unreachable(error.to_string()))?;
                }
            }
        }
        Ok(())
    }
}

/// What comes next on a drive.
#[derive(Debug, PartialEq)]
enum Next {
    Wait,
    /// A new pass.
    Begin(ScrubPlace),
    /// The present pass reads up to this record.
    Read(Lsn),
}

/// Spreads a pass evenly over its period. Until the period ends, a step has at least `step_min` records.
fn next(place: ScrubPlace, now_millis: u64, period_millis: u64, head: Lsn, step_min: Lsn) -> Next {
    let begin = |whole_millis| Next::Begin(ScrubPlace { begun_millis: now_millis, reached: 0, whole_millis });
    let elapsed = match now_millis.checked_sub(place.begun_millis) {
        Some(elapsed) if place.begun_millis > 0 => elapsed.min(period_millis),
        // The clock was ahead when the pass began.
        _ => return begin(place.whole_millis),
    };
    let due = u128::from(head) * u128::from(elapsed) / u128::from(period_millis);
    let due = u64::try_from(due).expect("it is at most the head");
    match due.min(place.reached + STEP.max(step_min)) {
        through if through < place.reached + step_min && elapsed < period_millis => Next::Wait,
        through if through > place.reached => Next::Read(through),
        _ if elapsed == period_millis => begin(place.begun_millis),
        _ => Next::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::body;
    use crate::{Collector, NewObject, Objects, Versioning};
    use std::collections::BTreeMap;
    use storage_core::clock::SystemClock;
    use storage_drive::disk::Disk;
    use storage_drive::memory::{Loss, MemoryBay, MemoryDisk};
    use storage_model::version::Origin;

    fn store() -> (Vec<Arc<MemoryBay>>, Vec<Arc<DriveSlot>>, Objects, Healer) {
        let (bays, slots): (Vec<_>, Vec<_>) = MemoryBay::start(&MemoryBay::format(4, 2)).into_iter().unzip();
        let drives = slots.iter().map(|slot| slot.clone() as Arc<dyn StoreDrive>).collect();
        let objects = Objects::over(drives, 2, Arc::new(SystemClock), Origin::new("here"));
        let healer = Healer::new(objects.clone(), slots.clone(), 0);
        (bays, slots, objects, healer)
    }

    /// The files of a disk with their bytes.
    fn files(disk: &MemoryDisk) -> BTreeMap<String, Vec<u8>> {
        let below =
            |folder: String| disk.list(&folder).unwrap().into_iter().map(move |name| format!("{folder}/{name}"));
        let names = below("data".into()).flat_map(below).chain(below("log".into()));
        names.map(|name| (name.clone(), disk.read_at(&name, 0, usize::MAX).unwrap())).collect()
    }

    /// Collects until no drive has the blob. Drives learn only after the ack that a write counts.
    async fn free(objects: &Objects, blob: uuid::Uuid) {
        let (collector, begun) = (Collector::with_grace(objects.clone(), Duration::ZERO), Instant::now());
        for drive in objects.drives() {
            while drive.read_shard(blob, 0..1).await.is_ok() {
                assert!(begun.elapsed() < Duration::from_secs(20), "it is not freed");
                sleep(Duration::from_millis(10)).await;
                collector.collect().await.unwrap();
            }
        }
    }

    #[tokio::test]
    async fn what_a_locked_bucket_has_freed_is_no_damage() {
        let (_, slots, objects, healer) = store();
        objects.create_locked_bucket("vault").await.unwrap();
        let id = objects.put("vault", "k", NewObject::default(), body(vec![7; 100])).await.unwrap().version.id;
        let blob = objects.open("vault", "k", None).await.unwrap().record.blobs[0].id;
        objects.delete("vault", "k", Some(id), Default::default(), false).await.unwrap();
        free(&objects, blob).await;
        let head = *slots[0].head().borrow();
        assert!(healer.scrub(&slots[0], 0, head).await);
        assert_eq!(objects.metrics().snapshot().shards_lost, 0);
    }

    #[tokio::test]
    async fn what_is_freed_while_it_waits_for_its_check_is_no_damage() {
        let (_, slots, objects, healer) = store();
        for (bucket, versioning) in [("overwritten", Versioning::Unversioned), ("deleted", Versioning::Enabled)] {
            objects.create_bucket(bucket, versioning).await.unwrap();
            let put = async || objects.put(bucket, "k", NewObject::default(), body(vec![7; 100])).await.unwrap();
            put().await;
            let record = objects.open(bucket, "k", None).await.unwrap().record;
            assert!(!healer.repairer.copier.is_outdated(&record).await);
            put().await;
            if !record.id().is_null() {
                objects.delete(bucket, "k", Some(record.id()), Default::default(), false).await.unwrap();
            }
            free(&objects, record.blobs[0].id).await;
            assert!(healer.check_shards(&*slots[0], &record).await.is_ok());
            assert_eq!(objects.metrics().snapshot().shards_lost, 0, "{bucket}");
        }
    }

    #[tokio::test]
    async fn damaged_and_lost_shards_are_written_again_with_their_first_bytes() {
        let (bays, slots, objects, healer) = store();
        objects.create_bucket("bucket", Versioning::Enabled).await.unwrap();
        let small = b"in the log of the drives";
        for (key, bytes) in [("small", small.to_vec()), ("large", vec![7; 3_000_000]), ("lost", vec![8; 3_000_000])] {
            objects.put("bucket", key, NewObject::default(), body(bytes)).await.unwrap();
        }
        healer.heal().await;
        assert!(healer.is_done());

        let (mut flipped, mut lost) = (0, 0);
        for (bay, slot) in bays.iter().zip(&slots) {
            let disk = bay.disk();
            let before = files(&disk.power_cut(Loss::None));
            for (name, bytes) in &before {
                match bytes.windows(4).position(|window| window == &small[..4]) {
                    Some(at) => disk.flip(name, at as u64),
                    None if name.starts_with("log") => continue,
                    None if bytes.contains(&8) && bytes[100] == 8 => {
                        disk.remove(name).unwrap();
                        lost += 1;
                        continue;
                    }
                    None => disk.flip(name, bytes.len() as u64 / 2),
                }
                flipped += 1;
            }
            let names: Vec<_> = before.iter().map(|(name, bytes)| (name, bytes.len())).collect();
            assert!(files(&disk) != before, "drive {} has {names:?}", slot.slot());
            let head = *slot.head().borrow();
            assert!(healer.scrub(slot, 0, head).await);
            assert!(files(&disk) == before, "drive {} is not as it was", slot.slot());
        }
        assert!(flipped >= 5 && lost == 4, "{flipped} {lost}");
        let counted = objects.metrics().snapshot();
        assert!(counted.pieces_mended >= flipped + lost && counted.shards_lost == 0, "{counted:?}");
    }

    #[test]
    fn a_store_with_many_buckets_takes_large_steps_and_still_finishes_its_pass() {
        let step = |reached, elapsed: u64| {
            next(ScrubPlace { begun_millis: 1, reached, whole_millis: 0 }, 1 + elapsed, 100, 25_000, 10_000)
        };
        assert_eq!(step(0, 39), Next::Wait);
        assert_eq!(step(0, 40), Next::Read(10_000));
        assert_eq!(step(20_000, 99), Next::Wait);
        assert_eq!(step(20_000, 100), Next::Read(25_000));
    }

    #[test]
    fn a_pass_takes_its_period_and_the_next_one_follows() {
        const PERIOD: u64 = 30 * DAY_MILLIS;
        let (now, head) = (1_800_000_000_000, 5_000);
        let Next::Begin(first) = next(ScrubPlace::default(), now, PERIOD, head, 1) else { panic!("no pass began") };
        assert_eq!(first, ScrubPlace { begun_millis: now, reached: 0, whole_millis: 0 });
        assert_eq!(next(first, now, PERIOD, head, 1), Next::Wait);
        assert_eq!(next(first, now + PERIOD / 10, PERIOD, head, 1), Next::Read(500));
        let half = ScrubPlace { reached: 2_500, ..first };
        assert_eq!(next(half, now + PERIOD / 2, PERIOD, head, 1), Next::Wait);
        assert_eq!(next(half, now + 9 * PERIOD, PERIOD, head, 1), Next::Read(3_500), "it was off for months");
        let whole = ScrubPlace { reached: head, ..first };
        let second = ScrubPlace { begun_millis: now + PERIOD, reached: 0, whole_millis: now };
        assert_eq!(next(whole, now + PERIOD, PERIOD, head, 1), Next::Begin(second));
        assert_eq!(next(second, now, PERIOD, head, 1), Next::Begin(ScrubPlace { begun_millis: now, ..second }));
    }
}
