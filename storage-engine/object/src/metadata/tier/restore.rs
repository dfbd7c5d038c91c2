//! Restores tiered data to the local drives for a number of days.
//!
//! The restored blob belongs to the version's `ColdCopy` system object, so it is healed and freed like any other blob.
use super::{ColdCopy, ColdId, Restore, Tiers};
use crate::metadata::system::document::{RACES_MAX, is_race};
use crate::{BodyClaims, Error};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use storage_core::lifecycle::midnight_after;
use storage_model::record::BucketId;
use tokio::sync::Notify;

/// The restores that are waiting to run. After a restart, they are found again in their system objects.
#[derive(Default)]
pub(crate) struct RestoreQueue {
    waiting: Mutex<BTreeSet<ColdId>>,
    pub(crate) asked: Notify,
}

impl RestoreQueue {
    pub(crate) fn add(&self, id: ColdId) {
        self.waiting.lock().insert(id);
        self.asked.notify_one();
    }

    pub(crate) fn take(&self) -> BTreeSet<ColdId> {
        std::mem::take(&mut self.waiting.lock())
    }
}

impl Tiers {
    /// Requests a temporary copy of tiered data on the local drives. The copy expires after `days` days, rounded up to
    /// midnight. If a copy already exists, only its expiry changes.
    ///
    /// # Errors
    /// [`Error::Unavailable`] or [`Error::Full`]. The request may still take effect.
    pub async fn restore(&self, cold: &ColdCopy, days: u32) -> Result<(), Error> {
        let restore_until = Some(midnight_after(self.sets.clock.now_millis(), days));
        self.change_copy(cold.id, |copy| ColdCopy { restore_until, ..copy }).await?;
        self.restores.add(cold.id);
        Ok(())
    }

    /// Copies tiered data back to the drives, if a restore is requested and not yet done.
    pub(crate) async fn fetch(self: &Arc<Self>, id: ColdId) -> Result<(), Error> {
        let copy = self.cold_copy(Some(id)).await?;
        let Some(copy) = copy.filter(|copy| copy.restore() == Some(Restore::Ongoing)) else { return Ok(()) };
        let expect = BodyClaims { size_bytes: Some(copy.size_bytes), is_replica: true, ..BodyClaims::default() };
        let set = self.sets.place(BucketId::SYSTEM, &copy.id.document_key(), expect.size_bytes).await?;
        let stored = set.blobs().store_body(self.read_cold(&copy, 0..copy.size_bytes), expect, None).await?;
        let keep = |now: ColdCopy| ColdCopy {
            restored: stored.data.clone(),
            restore_until: now.restore_until.or(copy.restore_until),
            ..now
        };
        self.change_copy(id, keep).await
    }

    async fn change_copy(&self, id: ColdId, change: impl Fn(ColdCopy) -> ColdCopy) -> Result<(), Error> {
        for _ in 0..RACES_MAX {
            let copy = self.cold_copy(Some(id)).await?.ok_or(Error::NoSuchVersion)?;
            match self.swap_copy(change(copy)).await {
                Err(err) if is_race(&err) => {}
                swapped => return swapped.map(drop),
            }
        }
        Err(Error::Unavailable("the restore status is being modified concurrently; retry the request".into()))
    }
}
