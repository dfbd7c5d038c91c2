//! Finds the tombstones to collect, and saves how far it is.
//!
//! Each change in the first drive's feed is read once. A *sweep* over one drive's keys finds what that has left: tombstones that
//! waited for others of their pack, that a drive held back, or that are not in this feed.
use super::{Healer, PAGE, Target};
use crate::Error;
use crate::metadata::system::passes::Pass;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;
use std::time::Duration;
use storage_core::worker;
use storage_drive::interface::{DriveMirror, DriveRequests};
use storage_drive::{DriveSlot, Lsn};
use storage_model::quorum::forget::{DeletedVersion, is_deleted};
use storage_model::version::{Ballot, VersionId};
use storage_protocol::error::unavailable;
use tokio::time::Instant;
use uuid::Uuid;

/// The pages of changes or keys whose tombstones are packed together. With keys of usual length their names take 3 MB.
const BATCH_PAGES: usize = 128;
/// How many records a sweep may read for each tombstone that the feed has left.
const SWEPT_PER_TOMBSTONE: usize = 8;
/// How long a sweep runs before new changes have their turn.
const SWEEP_TURN: Duration = Duration::from_mins(1);
/// The most buckets whose own places are saved. After a restart, the next sweep finds what the others have skipped.
const SAVED_PLACES_MAX: usize = 256;

/// The durable progress of one erasure set.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    /// The incarnation of the drive whose feed is followed.
    drive: Option<Uuid>,
    /// The LSN up to which that drive's feed was read, except in the buckets of `places`.
    place: Lsn,
    #[serde(serialize_with = "lowest_places")]
    places: BTreeMap<Uuid, Lsn>,
    /// The tombstones that the feed has left since the last sweep began.
    left: usize,
    sweep: Sweep,
}

/// The current or last sweep.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Sweep {
    /// Selects the drive, because one may have tombstones that the others have dropped.
    number: usize,
    begun_millis: u64,
    records: usize,
    /// The bucket and the key after which it continues, or `None` if it has ended.
    next: Option<(Uuid, Option<String>)>,
}

fn lowest_places<S: Serializer>(places: &BTreeMap<Uuid, Lsn>, to: S) -> Result<S::Ok, S::Error> {
    let mut places = Vec::from_iter(places);
    places.sort_by_key(|(_, place)| **place);
    to.collect_map(places.into_iter().take(SAVED_PLACES_MAX))
}

impl Progress {
    pub(super) fn begin_sweep_if_due(&mut self, now_millis: u64, every: Duration) {
        let is_old = Duration::from_millis(now_millis.abs_diff(self.sweep.begun_millis)) >= every;
        if self.sweep.next.is_none() && (is_old || self.left * SWEPT_PER_TOMBSTONE > self.sweep.records) {
            let next = Some((Uuid::nil(), None));
            self.sweep = Sweep { number: self.sweep.number + 1, begun_millis: now_millis, records: 0, next };
            self.left = 0;
        }
    }
}

/// The result of one batch of changes.
pub(super) struct Step {
    pub(super) forgotten: usize,
    pub(super) left: usize,
    /// The place after which to continue, or `None` at the end of the feed.
    pub(super) next: Option<Lsn>,
    /// Whether the step has reached a tombstone that is too new, or that a consumer has not received.
    must_wait: bool,
    /// Whether the step could not drop the tombstones that it had found.
    has_stopped: bool,
}

impl Healer {
    /// Collects the tombstones among the new changes of all buckets, and returns their number.
    pub(super) async fn follow_feed(&self, pass: &mut Pass<Progress>, floor: Ballot) -> Result<usize, Error> {
        let source = &self.slots[0];
        let Some(drive) = source.incarnation() else { return Ok(0) };
        if pass.cursor.drive != Some(drive) {
            pass.cursor = Progress { drive: Some(drive), ..Progress::default() };
        }
        let head = *source.head().borrow();
        // Saving the position is a change too, so an idle store must not follow every change.
        let head = if head < pass.cursor.place + PAGE as Lsn { pass.cursor.place } else { head };
        let (targets, mut count, mut has_stopped) = (self.targets(floor).await?, 0, false);
        for (id, target) in &targets {
            let mut from = Some(pass.cursor.places.get(id).copied().unwrap_or(pass.cursor.place));
            while let Some(after) = from {
                let step = self.forget_changes(source, target, after).await?;
                count += step.forgotten;
                pass.cursor.left += step.left;
                pass.cursor.places.insert(*id, step.next.unwrap_or(head));
                has_stopped |= step.has_stopped;
                from = step.next.filter(|_| !step.must_wait && !step.has_stopped);
                if from.is_some() {
                    worker::progress(format_args!("{count} tombstones collected, at log record {after} of {head}"));
                    pass.save().await?;
                }
            }
        }
        pass.cursor.places.retain(|id, place| *place < head && targets.contains_key(id));
        pass.cursor.place = head;
        let saved = if has_stopped { pass.save().await } else { pass.finish().await };
        saved.map(|()| count)
    }

    /// Collects the tombstones among one batch of a bucket's changes.
    pub(super) async fn forget_changes(&self, source: &DriveSlot, target: &Target, after: Lsn) -> Result<Step, Error> {
        let mut batch = self.batch(target, source).await?;
        let (mut next, mut late) = (Some(after), None);
        for _ in 0..BATCH_PAGES {
            let Some(from) = next.filter(|_| late.is_none()) else { break };
            let (begun, requests) = (Instant::now(), self.set.requests());
            let changes = source.tail(target.id, from, PAGE).await.map_err(unavailable)?;
            late = changes.iter().find(|change| !batch.offer(change)).map(|change| change.lsn - 1);
            next = late.or(changes.last().map(|change| change.lsn));
            if changes.len() == PAGE {
                self.yield_to_clients(begun, requests).await;
            }
        }
        let found = batch.tombstones.len() + batch.local.len();
        Ok(match self.forget_batch(batch).await? {
            Some(forgotten) => {
                Step { forgotten, left: found - forgotten, next, must_wait: late.is_some(), has_stopped: false }
            }
            None => Step { forgotten: 0, left: 0, next: Some(after), must_wait: false, has_stopped: true },
        })
    }

    /// Continues the current sweep for one turn, and returns the number of tombstones that it collected.
    pub(super) async fn sweep(&self, pass: &mut Pass<Progress>, floor: Ballot) -> Result<usize, Error> {
        if pass.cursor.sweep.next.is_none() {
            return Ok(0);
        }
        let (targets, begun, mut count) = (self.targets(floor).await?, Instant::now(), 0);
        while begun.elapsed() < SWEEP_TURN && self.incarnations_if_in_sync().is_some() {
            let sweep = &mut pass.cursor.sweep;
            let Some((id, mut after)) = sweep.next.clone() else { break };
            match targets.get(&id) {
                Some(target) => count += self.sweep_keys(sweep, target, &mut after).await?,
                None => after = None,
            }
            let next = targets.range(id..).find(|(next, _)| after.is_some() || **next > id);
            sweep.next = next.map(|(next, _)| (*next, after));
            pass.save().await?;
        }
        Ok(count)
    }

    /// Collects the tombstones of one batch of keys. Moves `after` past them, or sets it to `None` at the end of the bucket.
    async fn sweep_keys(&self, sweep: &mut Sweep, target: &Target, after: &mut Option<String>) -> Result<usize, Error> {
        let (source, bucket) = (&self.slots[sweep.number % self.slots.len()], target.id);
        let mut batch = self.batch(target, source).await?;
        for _ in 0..BATCH_PAGES {
            let (begun, requests) = (Instant::now(), self.set.requests());
            let heads = source.scan(bucket, "", after.take().as_deref(), PAGE).await.map_err(unavailable)?;
            let keys: Vec<_> = heads.iter().filter_map(|head| head.key().zip(head.view())).collect();
            for (key, mut view) in keys {
                if view.rest.is_some() {
                    view = source.read_key(bucket, &key).await.map_err(unavailable)?;
                    let head = DeletedVersion { bucket, key: key.clone(), id: VersionId::NULL };
                    batch.local.extend(view.versions().is_empty().then_some(head));
                }
                sweep.records += view.records.len();
                view.records.retain(|record| is_deleted(bucket, &record.version));
                for id in view.versions() {
                    if let Some(change) = source.last_change(bucket, &key, id).await.map_err(unavailable)? {
                        batch.offer(&change);
                    }
                }
            }
            *after = heads.get(PAGE - 1).and_then(|head| head.key());
            if after.is_none() {
                break;
            }
            self.yield_to_clients(begun, requests).await;
        }
        Ok(self.forget_batch(batch).await?.unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_cursor_of_a_collection_is_read() {
        let golden = r#"{"drive":"00000000-0000-0000-0000-000000000001","place":9,"left":3,
            "places":{"00000000-0000-0000-0000-000000000002":7},
            "sweep":{"number":4,"begun_millis":5,"records":6,"next":["00000000-0000-0000-0000-000000000002","key"]}}"#;
        let read: Progress = serde_json::from_str(golden).unwrap();
        assert_eq!((read.drive, read.place, read.left), (Some(Uuid::from_u128(1)), 9, 3));
        assert_eq!(read.places, BTreeMap::from([(Uuid::from_u128(2), 7)]));
        assert_eq!((read.sweep.number, read.sweep.begun_millis, read.sweep.records), (4, 5, 6));
        assert_eq!(read.sweep.next, Some((Uuid::from_u128(2), Some("key".to_owned()))));
    }
}
