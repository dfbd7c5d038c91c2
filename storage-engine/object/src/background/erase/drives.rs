//! The steps of an erasure that run on every drive. A drive that fails is reported, and does not stop the others.
use crate::background::collect::shards::SHORT_GRACE;
use crate::pool::{PoolState, SetId, Sets};
use crate::set::ErasureSet;
use crate::set::misses::Lag;
use anyhow::{Context as _, Result, bail, ensure};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_drive::interface::{Drive, DriveMaintenance, RequestError};
use storage_drive::{DroppedBlob, Error};
use storage_model::record::BucketId;
use storage_model::record::description::ErasedKeys;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The dropped blobs that are read at a time. One version drops at most 10,000, so each page gets further.
const PAGE: usize = 16_384;
/// How long a drive gets to catch up with the others, and how often it is checked meanwhile.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
const CATCH_UP_POLL: Duration = Duration::from_millis(100);
/// How long the readers of deleted data get to finish. A link or the healer needs only a moment.
const READERS_MAX: Duration = Duration::from_secs(3);

/// A drive with its erasure set.
struct Member {
    set: Arc<ErasureSet>,
    drive: Arc<dyn Drive>,
}

/// Frees the shards of erased versions at once, and checks that they are gone.
pub(super) async fn free_blobs(sets: &Sets, blobs: &[Uuid], remaining: &mut Vec<String>) {
    run_on_each_drive(sets, remaining, |member| member.free_blobs(blobs).boxed()).await;
}

/// Frees the shards that no record names any more, such as those of an overwritten null version, except in the buckets
/// `spared`. Returns the first erasure position of each drive that can continue.
pub(super) async fn free_dropped(
    sets: &Sets,
    spared: &BTreeSet<BucketId>,
    remaining: &mut Vec<String>,
) -> Vec<(usize, u64)> {
    for (id, _) in sets.view().entries().filter(|(_, pool)| pool.state == PoolState::Drained) {
        remaining.push(format!("The drained pool {id} may still have the data: remove the pool, and wipe its drives."));
    }
    run_on_each_drive(sets, remaining, |member| member.free_dropped(spared).boxed()).await
}

/// Runs the next step of each drive in `places`, and returns their next positions. After its last step, a drive's files
/// that no record names are deleted.
pub(super) async fn erase_traces(
    sets: &Sets,
    keys: &ErasedKeys,
    places: &[(usize, u64)],
    remaining: &mut Vec<String>,
) -> Vec<(usize, u64)> {
    let step = async |member: Member| {
        let Some((_, place)) = places.iter().find(|(number, _)| *number == member.number()) else { return Ok(None) };
        let next = member.maintenance()?.erase_traces(keys, *place).await?;
        if next.is_none() {
            member.free_strays().await?;
        }
        Ok(next)
    };
    run_on_each_drive(sets, remaining, |member| step(member).boxed()).await
}

/// Runs `work` on all drives at once, and returns each drive's number with the next position that `work` has returned
/// for it.
async fn run_on_each_drive<'a>(
    sets: &Sets,
    remaining: &mut Vec<String>,
    work: impl Fn(Member) -> BoxFuture<'a, Result<Option<u64>>>,
) -> Vec<(usize, u64)> {
    let mut numbers = Vec::new();
    let mut running = Vec::new();
    for set in sets.in_use() {
        for drive in &set.drives {
            let member = Member { set: set.clone(), drive: drive.clone() };
            numbers.push(member.number());
            running.push(work(member));
        }
    }

    let mut places = Vec::new();
    for (number, result) in numbers.into_iter().zip(join_all(running).await) {
        match result {
            Ok(Some(place)) => places.push((number, place)),
            Ok(None) => {}
            Err(error) => remaining.push(format!("Drive {number} may still have the data: {error}.")),
        }
    }
    places
}

impl Member {
    fn number(&self) -> usize {
        self.set.drive_number(self.drive.slot())
    }

    fn maintenance(&self) -> Result<&dyn DriveMaintenance> {
        ensure!(self.drive.health().offline.is_none(), "it is offline");
        self.drive.maintenance().context("another process maintains it")
    }

    /// Waits until the drive has every write so far. Only then does it know which shards are needed.
    async fn caught_up(&self) -> Result<&dyn DriveMaintenance> {
        let local = self.maintenance()?;
        let begun = self.set.misses.settle().await;
        loop {
            match self.set.misses.lag(self.drive.slot()).lag {
                Lag::None => return Ok(local),
                Lag::Since(since) if since > begun => return Ok(local),
                _ => ensure!(begun.elapsed() < CATCH_UP_MAX, "it is being healed"),
            }
            sleep(CATCH_UP_POLL).await;
        }
    }

    async fn wait_for_readers(&self, blobs: &[Uuid]) {
        let begun = Instant::now();
        while blobs.iter().any(|blob| self.set.pins.has(*blob)) && begun.elapsed() < READERS_MAX {
            sleep(CATCH_UP_POLL).await;
        }
    }

    /// Deletes the files of uploads that were refused or cut off. Nothing says which keys they were meant for.
    async fn free_strays(&self) -> Result<()> {
        let mut strays = Vec::new();
        for folder in 0..=u8::MAX {
            strays.extend(self.maintenance()?.unnamed_blobs(folder).await?);
        }

        // A writer pins its blob until it has committed, and some drive has the record by then.
        strays.retain(|blob| !self.set.pins.has(*blob));
        for blob in strays {
            let needs = join_all(self.set.drives.iter().map(|drive| drive.needs_blob(blob))).await;
            let needs = needs.into_iter().collect::<Result<Vec<_>, _>>().context("another drive does not answer")?;
            if !needs.contains(&true) {
                self.caught_up()
                    .await?
                    .free_blobs(vec![DroppedBlob { lsn: 0, blob, bucket: BucketId::SYSTEM }])
                    .await?;
            }
        }
        Ok(())
    }

    async fn free_blobs(self, blobs: &[Uuid]) -> Result<Option<u64>> {
        let blobs: Vec<_> = blobs.iter().copied().filter(|blob| SetId::of_blob(*blob) == self.set.id).collect();
        self.wait_for_readers(&blobs).await;

        // A writer that shares a blob pins it until it has committed, and the wait then gives the drive that record.
        let unpinned = blobs.iter().filter(|blob| !self.set.pins.has(**blob));
        let unpinned = unpinned.map(|blob| DroppedBlob { lsn: 0, blob: *blob, bucket: BucketId::SYSTEM }).collect();
        self.caught_up().await?.free_blobs(unpinned).await?;

        // The result says that the data is gone only if the drive does.
        for blob in blobs {
            match self.drive.shard_bytes(blob).await {
                Err(RequestError::Failed(Error::NoShard { .. })) => {}
                Err(error) => return Err(error.into()),
                Ok(_) => bail!("it is being read, or a version that stays shares it"),
            }
        }
        Ok(None)
    }

    /// Frees the drive's dropped shards, except in the buckets `spared`. Returns the first position for
    /// [`erase_traces`].
    async fn free_dropped(self, spared: &BTreeSet<BucketId>) -> Result<Option<u64>> {
        let local = self.caught_up().await?;
        let head = *self.drive.head().borrow();

        // The acked flag that drops a replaced record is in the index before it is synced, and so before the head passes it.
        let through = local.dropped_blobs(head, u64::MAX - 1, PAGE).await?.last().map_or(head, |last| last.lsn);

        let grace_ends = Instant::now() + SHORT_GRACE;
        let mut from = Some(0);
        while let Some(lsn) = from {
            let page = local.dropped_blobs(lsn, through, PAGE).await?;
            from = page.get(PAGE - 1).map(|last| last.lsn.max(lsn + 1));
            for dropped in page {
                if spared.contains(&dropped.bucket) || local.dead_shard_bytes(dropped.blob).await? == 0 {
                    continue;
                }

                // The blob may belong to another key, whose readers need their time to begin.
                tokio::time::sleep_until(grace_ends).await;
                self.wait_for_readers(&[dropped.blob]).await;
                let is_shared = self.set.stager().is_needed_elsewhere(&*self.drive, dropped.bucket, dropped.blob).await;
                ensure!(!is_shared && !self.set.pins.has(dropped.blob), "deleted data is still being read or healed");
                local.free_blobs(vec![dropped]).await?;
            }
        }
        Ok(Some(0))
    }
}
