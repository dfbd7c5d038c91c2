//! Scrubbing: periodically reads all data on a drive to detect and repair bit rot.
//!
//! A pass verifies the shards of the versions that the drive received late, and then of each record in the drive's log. It
//! reconstructs damaged blocks from the other drives. A drive on another node is read there. Behind that, the drive verifies its log, and frees a segment whose
//! damage is in shards. If metadata in the log is damaged, the index could no longer be recovered, so the drive is rebuilt.
use super::{Healer, cost, report_if_offline, retire};
use crate::metadata::passes::PassKind;
use crate::set::blob::RebuildError;
use crate::set::blob::verify::{PAGE, PageReport, PageStart, ScrubPage};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_drive::interface::{Drive, DriveMirror, RequestError};
use storage_drive::slot::SlotState;
use storage_drive::{self as drive, Count, DriveSlot, Lsn, Membership, OpenError, ScrubPlace};
use storage_model::record::{BucketId, Record};
use tokio::time::{Instant, sleep};

/// How often the scrubber checks whether the next part of a drive is due.
const TURN: Duration = Duration::from_secs(10);
/// A pass looks for new records this many times. Each look asks the drive about every bucket.
const SWEEPS_MAX: u64 = 1_000;
const FAILED: &str = "Scrubbing failed and will be retried.";

/// Why a part of a drive was not read to its end.
enum Ended {
    /// A drive does not answer, so this part is read later.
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

/// An unfinished bucket: its last verified change, its ID, and whether the data of purged versions counts.
type BucketPlace = (Lsn, BucketId, bool);

/// A walk over a range of one drive's log. Its steps follow the versions that exist, so freed records cost nothing.
struct Sweep {
    /// Everything up to this record has been verified.
    reached: Lsn,
    through: Lsn,
    buckets: BTreeSet<BucketPlace>,
    begun_millis: u64,
    /// The [`cost`] of what has been verified, and of all that the drive holds.
    verified: f64,
    held: f64,
}

impl Healer {
    /// Scrubs a drive continuously, with one pass per period.
    pub(super) async fn keep_scrubbed(&self, slot: &Arc<DriveSlot>) {
        if self.scrub_millis == 0 {
            return;
        }
        let number = self.set.drive_number(slot.slot());
        let worker = Worker::start(format!("scrub/{number}"));
        let started_millis = self.set.clock.now_millis();
        let (scope, mut sweep) = (format!("drive {number}"), None);
        loop {
            // A pass begins when the one before it has finished.
            let ScrubPlace { begun_millis, whole_millis, .. } = slot.standing().scrub;
            let since = if begun_millis > 0 { begun_millis } else { self.set.clock.now_millis() };
            let (finished_at, due_at) = ((whole_millis > 0).then_some(since), since + self.scrub_millis * 5 / 4);
            let _shown = self.store.system.passes.show(PassKind::Scrub, &scope, finished_at, due_at);
            sleep(TURN).await;
            worker.pass(async { while self.scrub_if_due(slot, started_millis, &mut sweep).await {} }).await;
        }
    }

    /// Scrubs the next part of a drive. Returns `false` if none is due now.
    async fn scrub_if_due(&self, slot: &Arc<DriveSlot>, started_millis: u64, sweep: &mut Option<Sweep>) -> bool {
        let SlotState::Voting { drive, .. } = slot.state() else {
            worker::postpone("until the drive counts towards quorum");
            return false;
        };
        let (now, head, place) = (self.set.clock.now_millis(), *drive.head().borrow(), drive.standing().scrub);
        report_if_offline(&self.set, slot);
        // The position could not be saved, or the drive was reopened with an earlier one.
        sweep.take_if(|sweep| sweep.reached != place.reached);
        let scrub =
            match (next_scrub_action(place, now, self.scrub_millis, started_millis, sweep.as_ref()), sweep.as_mut()) {
                (Next::Wait, _) => return false,
                (Next::Begin(place), _) => {
                    *sweep = None;
                    place
                }
                (Next::Step, Some(current)) => {
                    worker::progress(format_args!("{} of {head} log records", current.reached));
                    let stepped = self.scrub_step(&*drive, current).await;
                    if !self.handle_scrub_result(slot, &*drive, stepped).await {
                        *sweep = None;
                        return false;
                    }
                    ScrubPlace { reached: current.reached, ..place }
                }
                (Next::Sweep | Next::Step, _) => {
                    *sweep = self.begin_sweep(&*drive, place.reached, head).await;
                    return sweep.is_some();
                }
            };
        scrub == place || self.save_progress(&*drive, |membership| Membership { scrub, ..membership }).await
    }

    /// Verifies and repairs the data of a drive's log records after LSN `after` up to `through`. Returns `false` if a
    /// drive is unreachable, or if this drive must be rebuilt.
    pub async fn scrub(&self, slot: &Arc<DriveSlot>, after: Lsn, through: Lsn) -> bool {
        let SlotState::Voting { drive, .. } = slot.state() else { return false };
        let Some(mut sweep) = self.begin_sweep(&*drive, after, through).await else { return false };
        while sweep.reached < through {
            let stepped = self.scrub_step(&*drive, &mut sweep).await;
            if !self.handle_scrub_result(slot, &*drive, stepped).await {
                return false;
            }
        }
        true
    }

    /// Reports the outcome of a step, and starts the rebuild of a drive that cannot be repaired in place.
    async fn handle_scrub_result(&self, slot: &Arc<DriveSlot>, drive: &dyn Drive, stepped: Result<(), Ended>) -> bool {
        let what = match stepped {
            Ok(()) => return true,
            Err(Ended::Damaged(what)) => what,
            Err(Ended::Unreachable(why)) => {
                worker::fail(FAILED, why);
                return false;
            }
        };
        worker::fail_quietly(format_args!("the drive is damaged: {what}"));
        let number = self.set.drive_number(slot.slot());
        if !self.is_done() {
            let advice = "The drive will be rebuilt at its next scrub, once all other drives are healthy.";
            tracing::error!(drive = number, what, advice, "Scrub found a damaged drive.");
            return true;
        }
        let warning = "Scrub found a damaged drive. It will be rebuilt from the other drives.";
        tracing::warn!(drive = number, what, "{warning}");
        retire(slot, drive).await;
        let joined = self.join(slot).await;
        self.install_opened_drive(slot, joined.and_then(|drive| drive.ok_or(what).map_err(OpenError::Lost)));
        false
    }

    /// Begins a sweep, or fails the worker's pass if the buckets cannot be listed.
    async fn begin_sweep(&self, drive: &dyn Drive, reached: Lsn, through: Lsn) -> Option<Sweep> {
        let buckets = self.store.buckets.list_stored().await.map_err(|error| worker::fail(FAILED, error)).ok()?;
        // A purge under object lock may turn out to be void, so bytes of purged versions count there.
        let buckets = buckets.iter().map(|bucket| (reached, bucket.id, bucket.lock.is_some()));
        let buckets: BTreeSet<_> = buckets.chain([(reached, BucketId::SYSTEM, true)]).collect();
        let held = buckets.iter().map(|(_, bucket, _)| cost(drive.count(*bucket))).sum();
        Some(Sweep { reached, through, buckets, begun_millis: self.set.clock.now_millis(), verified: 0.0, held })
    }

    /// Verifies one log segment that all buckets have passed, or else one page of the bucket that is furthest behind. After
    /// an error, the sweep has moved past what failed.
    async fn scrub_step(&self, drive: &dyn Drive, sweep: &mut Sweep) -> Result<(), Ended> {
        let (begun, requests) = (Instant::now(), self.set.requests());
        let passed = sweep.buckets.first().map_or(sweep.through, |(at, ..)| *at);
        let after = std::mem::replace(&mut sweep.reached, passed);
        // The process that maintains a drive checks its log.
        if let Some(local) = drive.maintenance().filter(|_| after < passed) {
            sweep.reached = local.check_log(after, passed).await.map_err(RequestError::from)?.unwrap_or(passed);
            self.yield_to_clients(begun, requests).await;
            return Ok(());
        }
        let Some((at, bucket, keeps_purged)) = sweep.buckets.pop_first() else { return Ok(()) };
        let start = PageStart::Log { after: at, through: sweep.through };
        let report = self.verify_page(drive, bucket, start, keeps_purged).await?;
        if let Some(PageStart::Log { after, .. }) = report.next {
            sweep.buckets.insert((after, bucket, keeps_purged));
        }
        sweep.verified += cost(Count { versions: report.versions, bytes: report.bytes });
        self.follow_up(drive, &report).await?;
        self.yield_to_clients(begun, requests).await;
        if at == 0 { self.check_late_records(drive, bucket, keeps_purged).await } else { Ok(()) }
    }

    /// Verifies the shards of the versions that a drive received by catching up.
    async fn check_late_records(&self, drive: &dyn Drive, bucket: BucketId, keeps_purged: bool) -> Result<(), Ended> {
        let (mut start, mut scanned) = (PageStart::Late { after: None }, 0);
        loop {
            let (begun, requests) = (Instant::now(), self.set.requests());
            let report = self.verify_page(drive, bucket, start, keeps_purged).await?;
            self.follow_up(drive, &report).await?;
            let Some(next) = report.next else { return Ok(()) };
            start = next;
            scanned += PAGE;
            worker::progress(format_args!("up to {scanned} keys searched for versions that were copied late"));
            self.yield_to_clients(begun, requests).await;
        }
    }

    async fn verify_page(
        &self,
        drive: &dyn Drive,
        bucket: BucketId,
        start: PageStart,
        keeps_purged: bool,
    ) -> Result<PageReport, RequestError> {
        let returns_share = self.store.sets.view().attached.len() > 1;
        let page = ScrubPage { bucket: bucket.0, start, keeps_purged, drives: self.set.drives.len(), returns_share };
        self.set.shard_repair().scrub_page(&page, drive).await
    }

    /// Repairs the damage that a page had, and frees the duplicates of its versions in other pools.
    async fn follow_up(&self, drive: &dyn Drive, report: &PageReport) -> Result<(), Ended> {
        for record in &report.damaged {
            self.check_shards(drive, record).await?;
        }
        for record in &report.share {
            self.store.sets.free_duplicate(record).await;
        }
        Ok(())
    }

    /// Verifies a drive's shards of a version while they are pinned, and repairs them.
    async fn check_shards(&self, drive: &dyn Drive, record: &Record) -> Result<(), Ended> {
        let _pin = self.set.pins.keep_all(&record.blobs);
        let (number, key) = (self.set.drive_number(drive.slot()), record.key());
        for blob in &record.blobs {
            let repaired = match self.set.shard_repair().check_shard(blob, drive).await {
                // The drives may have freed the shards of a version that is permanently deleted, or whose data is in a tier.
                Ok(damage) if damage.is_absent && record.version.purged().is_some() => continue,
                Ok(damage) => {
                    if damage.is_absent {
                        let is_cold = self.store.tiers.is_cold(record).await;
                        if is_cold.map_err(|error| Ended::Unreachable(error.to_string()))? {
                            return Ok(());
                        }
                        self.repairer.suspect(record, drive.slot()).await;
                    }
                    self.set.shard_repair().repair_shard(blob, record.missing, drive, damage).await
                }
                Err(error) => Err(error),
            };
            match repaired {
                Ok(0) => {}
                Ok(pieces) => {
                    tracing::warn!(drive = number, key, pieces, "Scrub repaired a damaged shard.");
                    self.set.metrics.mended(pieces);
                }
                Err(RebuildError::Target(error)) => return Err(error.into()),
                Err(RebuildError::Source(_)) if self.repairer.copier.is_outdated(record).await => return Ok(()),
                Err(RebuildError::Source(_)) if self.store.tiers.is_cold(record).await.unwrap_or(false) => {
                    return Ok(());
                }
                Err(RebuildError::Source(error)) => {
                    tracing::error!(drive = number, key, %error, "Scrub found a damaged shard and cannot repair it now.");
                    worker::fail_quietly(format_args!("cannot repair a shard of key {key:?}: {error}"));
                    self.set.metrics.shard_lost();
                    let listed = self.repairer.record_damage(record, std::slice::from_ref(blob), 1 << drive.slot());
                    listed.await.map_err(|error| Ended::Unreachable(error.to_string()))?;
                }
            }
        }
        Ok(())
    }
}

/// The next action of a drive's scrub.
#[derive(Debug, PartialEq)]
enum Next {
    Wait,
    /// A new pass.
    Begin(ScrubPlace),
    /// A new sweep, up to the present end of the log.
    Sweep,
    Step,
}

/// Paces a pass so that all of a drive's data takes half of the period. Later sweeps read what was written meanwhile, and the
/// first that begins after the period completes the pass. `started_millis` is when this process began to scrub.
fn next_scrub_action(
    place: ScrubPlace,
    now_millis: u64,
    period_millis: u64,
    started_millis: u64,
    sweep: Option<&Sweep>,
) -> Next {
    let begin = |whole_millis| Next::Begin(ScrubPlace { begun_millis: now_millis, reached: 0, whole_millis });
    // No pass has begun, or the clock was ahead when it did.
    if !(1..=now_millis).contains(&place.begun_millis) {
        return begin(place.whole_millis);
    }
    let end_millis = place.begun_millis + period_millis;
    let is_late = now_millis >= end_millis;
    let elapsed = now_millis.abs_diff(sweep.map_or(started_millis, |sweep| sweep.begun_millis));
    match sweep {
        Some(sweep) if sweep.reached < sweep.through => {
            let due = sweep.held * 2.0 * elapsed as f64 / period_millis as f64;
            if is_late || sweep.verified <= due { Next::Step } else { Next::Wait }
        }
        Some(sweep) if is_late && sweep.begun_millis >= end_millis => begin(place.begun_millis),
        _ if is_late || elapsed >= period_millis / SWEEPS_MAX => Next::Sweep,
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
    use storage_model::version::Origin;
    use storage_test_support::memory::{Loss, MemoryBay, MemoryDisk};

    fn store() -> (Vec<Arc<MemoryBay>>, Vec<Arc<DriveSlot>>, Objects, Healer) {
        let (bays, slots): (Vec<_>, Vec<_>) = MemoryBay::start(&MemoryBay::format(4, 2)).into_iter().unzip();
        let drives = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
        let objects = Objects::new(drives, 2, Arc::new(SystemClock), Origin::new("here"));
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
        for drive in objects.sets.drives() {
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
        objects.buckets.create_locked_bucket("vault").await.unwrap();
        let id =
            objects.operations.put("vault", "k", NewObject::default(), body(vec![7; 100])).await.unwrap().version.id;
        let blob = objects.reader.open("vault", "k", None).await.unwrap().record.blobs[0].id;
        objects.operations.delete("vault", "k", Some(id), Default::default(), false).await.unwrap();
        free(&objects, blob).await;
        let head = *slots[0].head().borrow();
        assert!(healer.scrub(&slots[0], 0, head).await);
        assert_eq!(objects.metrics().snapshot().shards_lost, 0);
    }

    #[tokio::test]
    async fn what_is_freed_while_it_waits_for_its_check_is_no_damage() {
        let (_, slots, objects, healer) = store();
        for (bucket, versioning) in [("overwritten", Versioning::Unversioned), ("deleted", Versioning::Enabled)] {
            objects.buckets.create_bucket(bucket, versioning).await.unwrap();
            let put =
                async || objects.operations.put(bucket, "k", NewObject::default(), body(vec![7; 100])).await.unwrap();
            put().await;
            let record = objects.reader.open(bucket, "k", None).await.unwrap().record;
            assert!(!healer.repairer.copier.is_outdated(&record).await);
            put().await;
            if !record.id().is_null() {
                objects.operations.delete(bucket, "k", Some(record.id()), Default::default(), false).await.unwrap();
            }
            free(&objects, record.blobs[0].id).await;
            assert!(healer.check_shards(&*slots[0], &record).await.is_ok());
            assert_eq!(objects.metrics().snapshot().shards_lost, 0, "{bucket}");
        }
    }

    #[tokio::test]
    async fn damaged_and_lost_shards_are_written_again_with_their_first_bytes() {
        let (bays, slots, objects, healer) = store();
        objects.buckets.create_bucket("bucket", Versioning::Enabled).await.unwrap();
        let small = b"in the log of the drives";
        for (key, bytes) in [("small", small.to_vec()), ("large", vec![7; 3_000_000]), ("lost", vec![8; 3_000_000])] {
            objects.operations.put("bucket", key, NewObject::default(), body(bytes)).await.unwrap();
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

    #[tokio::test]
    async fn a_sweep_takes_a_step_for_each_page_however_many_records_lie_between() {
        let (_, slots, objects, healer) = store();
        objects.buckets.create_bucket("bucket", Versioning::Enabled).await.unwrap();
        for n in 0..PAGE + 1 {
            objects.operations.put("bucket", &n.to_string(), NewObject::default(), body(vec![7; 10])).await.unwrap();
        }
        healer.heal().await;
        let mut sweep = healer.begin_sweep(&*slots[0], 0, 1 << 40).await.unwrap();
        for _ in 0..5 {
            assert!(healer.scrub_step(&*slots[0], &mut sweep).await.is_ok());
        }
        assert_eq!((sweep.reached, sweep.verified), (1 << 40, cost(Count { versions: 101, bytes: 1_010 })));
    }

    #[test]
    fn a_pass_is_paced_by_data_takes_its_period_and_the_next_one_follows() {
        const PERIOD: u64 = 30 * 86_400_000;
        const NOW: u64 = 1_800_000_000_000;
        let first = ScrubPlace { begun_millis: NOW, reached: 0, whole_millis: 0 };
        assert_eq!(next_scrub_action(ScrubPlace::default(), NOW, PERIOD, NOW, None), Next::Begin(first));
        let after =
            |elapsed, sweep: Option<Sweep>| next_scrub_action(first, NOW + elapsed, PERIOD, NOW, sweep.as_ref());
        let sweep = |begun_millis, reached, verified| {
            Some(Sweep { reached, through: 1 << 40, buckets: BTreeSet::new(), begun_millis, verified, held: 100.0 })
        };
        assert_eq!((after(0, None), after(PERIOD / 1_000, None)), (Next::Wait, Next::Sweep));
        for reached in [1, (1 << 40) - 1] {
            assert_eq!(after(PERIOD / 10, sweep(NOW, reached, 19.0)), Next::Step);
            assert_eq!(after(PERIOD / 10, sweep(NOW, reached, 21.0)), Next::Wait);
        }
        assert_eq!(after(9 * PERIOD, sweep(NOW + 9 * PERIOD, 1, 50.0)), Next::Step, "it was off for months");
        assert_eq!(after(PERIOD, sweep(NOW, 1 << 40, 100.0)), Next::Sweep, "for what was written since");
        let second = ScrubPlace { begun_millis: NOW + PERIOD, reached: 0, whole_millis: NOW };
        assert_eq!(after(PERIOD, sweep(NOW + PERIOD, 1 << 40, 0.0)), Next::Begin(second));
        assert_eq!(
            next_scrub_action(second, NOW, PERIOD, NOW, None),
            Next::Begin(ScrubPlace { begun_millis: NOW, ..second })
        );
    }
}
