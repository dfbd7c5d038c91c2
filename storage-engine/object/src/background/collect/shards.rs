//! [`ShardCollector`]: frees the shards that no version needs, and compacts the logs, on the drives of one erasure set.
use crate::metadata::bucket::Buckets;
use crate::set::ErasureSet;
use crate::{Bucket, Error};
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use storage_core::metrics::kept::KeptBytes;
use storage_core::worker::{self, Worker};
use storage_drive::interface::{Drive, DriveMaintenance, RequestError};
use storage_drive::{DroppedBlob, Lsn, Space};
use storage_model::record::BucketId;
use storage_protocol::error::unavailable;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// How often the collector checks the drives for garbage.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The grace period on a drive that is short of space.
pub(crate) const SHORT_GRACE: Duration = Duration::from_secs(15);
/// Blobs that a drive frees at a time; its writes wait meanwhile.
const BLOBS_AT_ONCE: usize = 250;
/// How often the collector reconsiders the unreferenced blobs that it could not free.
const RECHECK_KEPT_EVERY: Duration = Duration::from_mins(10);
/// The time that each blob which Object Lock keeps adds to [`RECHECK_KEPT_EVERY`]. A drive can have millions of them.
const RECHECK_DELAY_PER_LOCKED: Duration = Duration::from_millis(10);
/// A drive that logs more records than this in one grace period is busy.
const BUSY_RECORDS: u64 = 10_000;
/// The dead share at which a busy drive compacts a segment at once. The others wait up to [`RECHECK_KEPT_EVERY`], because live
/// records that are copied among new writes must soon be copied again.
const BUSY_LEAST_DEAD: f64 = 0.8;

pub(crate) struct ShardCollector {
    buckets: Arc<Buckets>,
    set: Arc<ErasureSet>,
    grace: Duration,
    places: Vec<Mutex<DrivePlace>>,
}

/// The progress of garbage collection on one drive.
struct DrivePlace {
    incarnation: Option<Uuid>,
    /// Samples of the drive's last LSN, each with its time, oldest first.
    heads: VecDeque<(Instant, Lsn)>,
    /// The LSN to continue from. The blobs that were dropped before it are freed, or have to stay for now.
    next: Lsn,
    /// The size of the unreferenced shards that have to stay.
    kept: KeptBytes,
    /// When the blobs that had to stay are reconsidered.
    again_at: Instant,
    /// When a pass last ended that left no segment for later.
    compacted_at: Instant,
    /// The directory with shard files that is searched next.
    folder: u8,
    /// The shard files that no record references, by directory.
    strays: BTreeMap<u8, BTreeSet<Uuid>>,
}

impl ShardCollector {
    pub(super) fn new(buckets: Arc<Buckets>, set: Arc<ErasureSet>, grace: Duration) -> Self {
        let places = set.drives.iter().map(|drive| Mutex::new(DrivePlace::new(drive.incarnation()))).collect();
        ShardCollector { buckets, set, grace, places }
    }

    /// Collects garbage until the future is dropped.
    pub(super) async fn run(self: Arc<Self>) {
        let drives = join_all(self.set.drives.iter().map(async |drive| {
            let worker = Worker::start(format!("gc/{}", self.set.drive_number(drive.slot())));
            // Writes are only paced during a pass, so they could fill a drive with little room before the first one.
            if !(drive.takes_writes() && Space::from(drive.space()).is_short()) {
                sleep(LOOK_EVERY).await;
            }
            loop {
                worker
                    .try_pass("Garbage collection failed on a drive and will be retried.", self.collect_from(drive))
                    .await;
                sleep(LOOK_EVERY).await;
            }
        }));
        drives.await;
    }

    pub(super) async fn collect_from(&self, drive: &Arc<dyn Drive>) -> Result<(), Error> {
        let Some(local) = drive.maintenance() else { return Ok(()) };
        let _freeing = self.set.admission().freeing();
        let mut may_wait = true;
        // Freeing comes first, because what is freed need not be copied.
        loop {
            self.free_dropped(drive, local).await?;
            let space = Space::from(drive.space());
            may_wait &= !space.is_short() && self.place(drive).may_wait();
            if !self.compact_segment(drive, if may_wait { BUSY_LEAST_DEAD } else { space.least_dead() }).await? {
                let mut place = self.place(drive);
                place.compacted_at = if may_wait { place.compacted_at } else { Instant::now() };
                return Ok(());
            }
        }
    }

    /// Compacts one log segment, if one qualifies. That can take minutes, so deleted data is freed meanwhile.
    async fn compact_segment(&self, drive: &Arc<dyn Drive>, least_dead: f64) -> Result<bool, Error> {
        let Some(local) = drive.maintenance() else { return Ok(false) };
        let ended = CancellationToken::new();
        let compact = async {
            let _ends = ended.drop_guard_ref();
            local.compact(least_dead).await.map_err(unavailable)
        };
        let free = async {
            while timeout(LOOK_EVERY, ended.cancelled()).await.is_err() {
                self.free_dropped(drive, local).await?;
            }
            Ok(())
        };
        let (compacted, freed) = tokio::join!(compact, free);
        freed.and(compacted)
    }

    async fn free_dropped(&self, drive: &Arc<dyn Drive>, local: &dyn DriveMaintenance) -> Result<(), Error> {
        let grace = if Space::from(drive.space()).is_short() { self.grace.min(SHORT_GRACE) } else { self.grace };
        let mut locked: Option<BTreeMap<BucketId, Bucket>> = None;
        let (mut from, through) = self.place(drive).begin(&**drive, grace);
        while from <= through {
            let found = local.dropped_blobs(from, through, BLOBS_AT_ONCE).await.map_err(unavailable)?;
            let (is_last, last) = (found.len() < BLOBS_AT_ONCE, found.last().map_or(through, |dropped| dropped.lsn));
            if locked.is_none() && !found.is_empty() {
                locked = Some(self.buckets.locked().await?);
            }
            let (mut free, mut staying) = (Vec::new(), Vec::new());
            for dropped in found {
                let bucket = locked.as_ref().and_then(|locked| locked.get(&dropped.bucket));
                let is_shared = self.set.stager().is_needed_elsewhere(&**drive, dropped.bucket, dropped.blob).await;
                match !is_shared && self.may_free(&**drive, dropped.blob, bucket).await {
                    true => free.push(dropped),
                    false => {
                        let is_locked = bucket.is_some() && !self.set.pins.has(dropped.blob);
                        staying.push((dropped, is_locked));
                    }
                }
            }
            // One version may have dropped more blobs than fit in a page.
            from = match is_last {
                true => through + 1,
                false => last + u64::from(free.is_empty()),
            };
            local.free_blobs(free).await.map_err(unavailable)?;
            // The blobs from `from` on are found again on the next page.
            staying.retain(|(dropped, _)| dropped.lsn < from);
            let delay = RECHECK_DELAY_PER_LOCKED * staying.iter().filter(|(_, is_locked)| *is_locked).count() as u32;
            let kept = measure_kept_shards(local, staying).await;
            let mut place = self.place(drive);
            place.again_at += delay;
            (place.next, place.kept) = (from, place.kept + kept);
        }
        self.set.metrics.kept.set(self.set.drive_number(drive.slot()), self.place(drive).kept);
        Ok(())
    }

    /// Whether a drive may free a blob that it no longer references. `locked` is the blob's bucket, if that has Object
    /// Lock.
    ///
    /// A lock that the delete had not seen cancels it, and the data is then needed again. Another site may send such a
    /// lock at any time. One that was set here is stored on some drive.
    async fn may_free(&self, drive: &dyn Drive, blob: Uuid, locked: Option<&Bucket>) -> bool {
        match locked {
            _ if self.set.pins.has(blob) => false,
            None => true,
            // The shard is freed when its tombstone is archived in a pack. Only this entry is then left to remove.
            Some(bucket) if bucket.keeps_purged() => {
                bucket.packed_through.is_some()
                    && matches!(
                        drive.shard_bytes(blob).await,
                        Err(RequestError::Failed(storage_drive::Error::NoShard { .. }))
                    )
            }
            Some(_) => {
                let needs = join_all(self.set.drives.iter().map(|drive| drive.needs_blob(blob))).await;
                if let Some(err) = needs.iter().find_map(|needs| needs.as_ref().err()) {
                    worker::fail("Deleted data in a bucket with Object Lock is kept until every drive responds.", err);
                }
                needs.iter().all(|needs| matches!(needs, Ok(false)))
            }
        }
    }

    /// Frees the shard files that no record references, because their write was interrupted or refused. A file must be
    /// found twice, and all directories are searched in between.
    pub(super) async fn free_strays(&self, drive: &Arc<dyn Drive>) -> Result<(), storage_drive::Error> {
        let Some(local) = drive.maintenance() else { return Ok(()) };
        let folder = self.place(drive).folder;
        let found = local.unnamed_blobs(folder).await?;
        let found: BTreeSet<Uuid> = found.into_iter().filter(|blob| !self.set.pins.has(*blob)).collect();
        let before = {
            let mut place = self.place(drive);
            place.folder = folder.wrapping_add(1);
            place.strays.insert(folder, found.clone()).unwrap_or_default()
        };
        let stray = |blob: &Uuid| DroppedBlob { lsn: 0, blob: *blob, bucket: BucketId::SYSTEM };
        local.free_blobs(found.intersection(&before).map(stray).collect()).await
    }

    fn place(&self, drive: &Arc<dyn Drive>) -> MutexGuard<'_, DrivePlace> {
        self.places[drive.slot()].lock()
    }
}

/// Measures the shards that have to stay. Each blob comes with whether Object Lock keeps it; otherwise it is being
/// read.
async fn measure_kept_shards(drive: &dyn DriveMaintenance, staying: Vec<(DroppedBlob, bool)>) -> KeptBytes {
    let mut kept = KeptBytes::default();
    for (dropped, is_locked) in staying {
        if is_locked && dropped.bucket.is_shadow() {
            continue; // The version itself has dropped the blob too.
        }
        let sum = if is_locked { &mut kept.for_locks } else { &mut kept.for_readers };
        *sum += drive.dead_shard_bytes(dropped.blob).await.unwrap_or(0);
    }
    kept
}

impl DrivePlace {
    fn new(incarnation: Option<Uuid>) -> Self {
        let (heads, strays) = (VecDeque::new(), BTreeMap::new());
        let (again_at, compacted_at, kept) =
            (Instant::now() + RECHECK_KEPT_EVERY, Instant::now(), KeptBytes::default());
        DrivePlace { incarnation, heads, next: 0, kept, again_at, compacted_at, folder: 0, strays }
    }

    fn may_wait(&self) -> bool {
        let is_busy = self.heads.front().zip(self.heads.back()).is_some_and(|(old, new)| new.1 > old.1 + BUSY_RECORDS);
        is_busy && self.compacted_at.elapsed() < RECHECK_KEPT_EVERY
    }

    /// Starts a pass, and returns the first and last LSN at which blobs were dropped that can be freed now.
    fn begin(&mut self, drive: &dyn Drive, grace: Duration) -> (Lsn, Lsn) {
        if self.incarnation != drive.incarnation() {
            *self = DrivePlace::new(drive.incarnation());
        }
        if Instant::now() > self.again_at {
            (self.again_at, self.next, self.kept) = (Instant::now() + RECHECK_KEPT_EVERY, 0, KeptBytes::default());
        }
        self.heads.push_back((Instant::now(), *drive.head().borrow()));
        let is_over = |(at, _): &(Instant, Lsn)| at.elapsed() >= grace;
        while self.heads.get(1).is_some_and(is_over) {
            self.heads.pop_front();
        }
        let through = self.heads.front().filter(|head| is_over(head)).map(|(_, lsn)| *lsn);
        through.map_or((1, 0), |through| (self.next, through))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn compaction_waits_only_on_a_busy_drive_and_only_for_a_while() {
        let mut place = DrivePlace::new(None);
        assert!(!place.may_wait());
        place.heads.extend([BUSY_RECORDS, 2 * BUSY_RECORDS].map(|head| (Instant::now(), head)));
        assert!(!place.may_wait());
        place.heads.push_back((Instant::now(), 3 * BUSY_RECORDS));
        assert!(place.may_wait());
        sleep(RECHECK_KEPT_EVERY).await;
        assert!(!place.may_wait());
    }
}
