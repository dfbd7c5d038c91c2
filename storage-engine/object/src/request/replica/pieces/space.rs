//! [`EarlySpace`]: limits the space that early chunks take, because their uploads may never be completed.
//!
//! It keeps an upper bound in memory: the last count of the stored chunks, plus all that were admitted since. The chunks are
//! only counted again when a new one does not fit under that bound.
use super::layout::PIECE_BYTES_MIN;
use super::transfer::{PREFIX, has_sender, segment_of};
use crate::metadata::system::SystemObjects;
use crate::{Bucket, Error};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use storage_model::record::BucketId;
use storage_protocol::quota::Usage;
use tokio::time::Instant;

/// Early chunks take at most one of this many parts of the space that would be free without them.
const FREE_SPACE_PARTS: u64 = 4;
/// The shortest pause between two counts, unless a sender has deleted chunks.
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// The pause is at least this many times as long as the count took.
const PAUSE_FACTOR: u32 = 10;

type BytesByBucket = BTreeMap<BucketId, u64>;

/// Admits early chunks.
#[derive(Default)]
pub(crate) struct EarlySpace {
    ledger: Mutex<Ledger>,
    /// Held during a count.
    counting: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Ledger {
    /// The chunks that the last count found, or `None` before the first.
    counted: Option<BytesByBucket>,
    /// The chunks whose write has ended since that count began.
    written: BytesByBucket,
    writing: BytesByBucket,
    pause_until: Option<Instant>,
}

/// The bytes that are left for early chunks if none is stored.
#[derive(Clone, Copy)]
struct Room {
    free_bytes: u64,
    quota_bytes: u64,
}

/// The space of a chunk that is being written. Even a write that fails may store the chunk, so it counts until the next count.
pub(super) struct Reservation<'a> {
    space: &'a EarlySpace,
    bucket: BucketId,
    bytes: u64,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut ledger = self.space.ledger.lock();
        subtract(&mut ledger.writing, self.bucket, self.bytes);
        *ledger.written.entry(self.bucket).or_default() += self.bytes;
    }
}

impl Ledger {
    fn has_room(&self, bucket: BucketId, bytes: u64, room: Room) -> bool {
        let Some(counted) = &self.counted else { return false };
        let parts = [counted, &self.written, &self.writing];
        let in_store: u64 = parts.iter().flat_map(|part| part.values()).sum();
        let in_bucket: u64 = parts.iter().filter_map(|part| part.get(&bucket)).sum();

        // The chunks in flight have not lowered the free space yet.
        let on_drives = in_store - self.writing.values().sum::<u64>();
        let share_bytes = room.free_bytes.saturating_add(on_drives) / FREE_SPACE_PARTS;
        in_store.saturating_add(bytes) <= share_bytes && in_bucket.saturating_add(bytes) <= room.quota_bytes
    }
}

impl EarlySpace {
    /// Reserves the space for a chunk in an erasure set with `free_bytes`.
    ///
    /// # Errors
    /// [`Error::Full`] if the chunk exceeds the share of early chunks, or the bucket's quota.
    pub(super) async fn reserve(
        &self,
        system: &SystemObjects,
        bucket: &Bucket,
        size_bytes: u64,
        free_bytes: u64,
    ) -> Result<Reservation<'_>, Error> {
        let used = Usage::from(system.sets.count(bucket.id));
        let quota_bytes = bucket.quota.bytes.map_or(u64::MAX, |limit| limit.saturating_sub(used.bytes));
        let try_reserve = || self.try_reserve(bucket.id, charge(size_bytes), Room { free_bytes, quota_bytes });
        if let Some(reservation) = try_reserve() {
            return Ok(reservation);
        }

        let _counting = self.counting.lock().await;
        let is_pausing = self.ledger.lock().pause_until.is_some_and(|until| Instant::now() < until);
        if !is_pausing {
            self.count(system).await?;
        }
        try_reserve().ok_or(Error::Full)
    }

    fn try_reserve(&self, bucket: BucketId, bytes: u64, room: Room) -> Option<Reservation<'_>> {
        let mut ledger = self.ledger.lock();
        if !ledger.has_room(bucket, bytes, room) {
            return None;
        }
        *ledger.writing.entry(bucket).or_default() += bytes;
        Some(Reservation { space: self, bucket, bytes })
    }

    /// Notes that chunks were deleted, so that the next refusal is based on a new count.
    pub(super) fn note_deletion(&self) {
        self.ledger.lock().pause_until = None;
    }

    async fn count(&self, system: &SystemObjects) -> Result<(), Error> {
        let begun = Instant::now();
        let written_before = self.ledger.lock().written.clone();

        let mut counted = BytesByBucket::new();
        let mut after = None;
        loop {
            let (chunks, through) = system.documents_after(PREFIX, after.as_deref()).await?;
            for chunk in &chunks {
                if let Some((bucket, name)) = segment_of(chunk)
                    && has_sender(name)
                {
                    *counted.entry(bucket).or_default() += charge(chunk.content.size_bytes);
                }
            }
            let Some(through) = through else { break };
            after = Some(through);
        }

        // The scan may have missed the chunks that were written meanwhile, so only the earlier ones are forgotten.
        let mut ledger = self.ledger.lock();
        for (bucket, bytes) in written_before {
            subtract(&mut ledger.written, bucket, bytes);
        }
        ledger.counted = Some(counted);
        ledger.pause_until = Some(Instant::now() + PAUSE_MIN.max(begun.elapsed() * PAUSE_FACTOR));
        Ok(())
    }
}

/// Returns the bytes that a chunk counts as. The minimum also bounds the number of chunks.
fn charge(size_bytes: u64) -> u64 {
    size_bytes.max(PIECE_BYTES_MIN)
}

fn subtract(from: &mut BytesByBucket, bucket: BucketId, bytes: u64) {
    let left = from.remove(&bucket).unwrap_or(0).saturating_sub(bytes);
    if left > 0 {
        from.insert(bucket, left);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_in_flight_count_towards_the_share_and_the_quota() {
        let [one, other] = [1, 2].map(|id| BucketId(uuid::Uuid::from_u128(id)));
        let room = Room { free_bytes: 400, quota_bytes: 70 };
        let space = EarlySpace::default();
        assert!(space.try_reserve(one, 1, room).is_none(), "nothing is admitted before the first count");
        space.ledger.lock().counted = Some(BytesByBucket::new());

        let first = space.try_reserve(one, 60, room).unwrap();
        assert!(space.try_reserve(one, 11, room).is_none(), "the quota");
        assert!(space.try_reserve(other, 41, room).is_none(), "the share");

        drop(first);
        let room = Room { free_bytes: 340, ..room };
        assert!(space.try_reserve(other, 41, room).is_none());
        assert!(space.try_reserve(other, 40, room).is_some());
    }
}
