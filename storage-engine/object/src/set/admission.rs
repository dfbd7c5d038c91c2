//! Refuses a write that cannot reach a write quorum, before any drive logs it (commit protocol rule 30).
//!
//! The checks use the drives' last known state, so they miss a drive that fails during the write. `withdraw` handles that.
use super::ErasureSet;
use super::backpressure::Backpressure;
use crate::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use storage_drive::Space;
use storage_drive::planted::{self, Planted};
use storage_model::record::Record;

/// The service that refuses or delays the writes for which an erasure set lacks drives or space.
#[derive(Clone, Copy)]
pub(crate) struct Admission<'s> {
    pub(super) set: &'s ErasureSet,
}

/// What [`Admission`] knows about the drives' free space.
#[derive(Default)]
pub(super) struct SpaceState {
    /// Whether a write has found the drives full, and none has found free space since.
    was_full: AtomicBool,
    /// Delays writes while garbage collection frees space.
    backpressure: Backpressure,
}

impl Admission<'_> {
    /// Returns the number of drives that take writes, including those that are being rebuilt.
    pub(super) fn writable_drives(self) -> usize {
        self.set.drives.iter().filter(|drive| drive.takes_writes()).count()
    }

    /// Whether at least W drives take writes.
    pub(super) fn has_write_quorum(self) -> bool {
        self.set.drives.iter().filter(|drive| drive.takes_writes()).nth(self.set.quorum.write() - 1).is_some()
    }

    /// Whether some drive is offline or does not vote. With all drives voting, every write can be decided.
    pub(super) fn lacks_voters(self) -> bool {
        self.set.drives.iter().any(|drive| !drive.takes_writes() || drive.incarnation().is_none())
    }

    /// Checks that the store is not read-only.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if fewer than W drives take writes.
    pub(crate) fn check_writable(self) -> Result<(), Error> {
        if self.has_write_quorum() || planted::has(Planted::WritesWithoutQuorum) {
            return Ok(());
        }
        Err(Error::read_only(self.writable_drives(), self.set.quorum.write()))
    }

    /// Delays a write of `bytes` while compaction is behind. One that has waited too long goes ahead if it still fits.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the drives are full, but space is still being freed.
    pub(super) async fn wait_for_space(self, bytes: u64) -> Result<(), Error> {
        if self.set.space.backpressure.admit(bytes, || self.pressure()).await {
            return Ok(());
        }
        self.check_writable()?;
        if self.is_full() { Err(Error::throttled()) } else { Ok(()) }
    }

    /// Signals that garbage collection is freeing space, until the guard is dropped. Writes are only delayed meanwhile.
    pub(crate) fn freeing(self) -> Arc<()> {
        self.set.space.backpressure.freeing()
    }

    /// Records why a write has failed. If the drives were full, later writes measure the space before they are sent.
    pub(super) fn note_failure(self, error: &Error) {
        if matches!(error, Error::Full) {
            self.set.space.was_full.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the highest [`Space::pressure`] in the write quorum that has the most room.
    fn pressure(self) -> f64 {
        let mut needed = self.set.quorum.write();
        let mut pressures = Vec::new();
        for pressure in self.set.drives.iter().map(|drive| Space::from(drive.space()).pressure()) {
            if pressure > 0.0 {
                pressures.push(pressure);
            } else if needed == 1 {
                // Stop early, because measuring each further drive costs a system call.
                return 0.0;
            } else {
                needed -= 1;
            }
        }
        pressures.sort_by(f64::total_cmp);
        pressures.get(needed - 1).copied().unwrap_or(1.0)
    }

    /// Whether fewer than W drives take new objects.
    fn is_full(self) -> bool {
        let with_space = self.set.drives.iter().filter(|d| d.takes_writes() && !Space::from(d.space()).is_full());
        with_space.count() < self.set.quorum.write()
    }

    /// Checks that a write quorum has free space for the record. Measuring it takes a system call for each drive, so it
    /// is only done after a write has found the drives full.
    ///
    /// # Errors
    /// [`Error::Full`].
    pub(super) fn check_space(self, record: &Record) -> Result<(), Error> {
        if !self.set.space.was_full.load(Ordering::Relaxed) || record.may_use_reserve() || record.helps_recovery() {
            return Ok(());
        }
        if self.is_full() {
            return Err(Error::Full);
        }
        self.set.space.was_full.store(false, Ordering::Relaxed);
        Ok(())
    }
}
