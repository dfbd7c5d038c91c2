//! Refuses a write that cannot reach a write quorum, before any drive logs it (commit protocol rule 30).
//!
//! The checks use the drives' last known state, so they miss a drive that fails during the write. `withdraw` handles that.
use super::ErasureSet;
use crate::Error;
use std::sync::atomic::Ordering;
use storage_drive::Space;
use storage_drive::planted::{self, Planted};
use storage_model::record::Record;

impl ErasureSet {
    /// Returns the number of drives that take writes, including those that are being rebuilt.
    pub(super) fn writable_drives(&self) -> usize {
        self.drives.iter().filter(|drive| drive.takes_writes()).count()
    }

    /// Whether at least W drives take writes.
    pub(super) fn has_write_quorum(&self) -> bool {
        self.drives.iter().filter(|drive| drive.takes_writes()).nth(self.quorum.write() - 1).is_some()
    }

    /// Whether some drive is offline or does not vote. With all drives voting, every write can be decided.
    pub(super) fn lacks_voters(&self) -> bool {
        self.drives.iter().any(|drive| !drive.takes_writes() || drive.incarnation().is_none())
    }

    /// Checks that the store is not read-only.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if fewer than W drives take writes.
    pub(crate) fn check_writable(&self) -> Result<(), Error> {
        if self.has_write_quorum() || planted::has(Planted::WritesWithoutQuorum) {
            return Ok(());
        }
        Err(Error::read_only(self.writable_drives(), self.quorum.write()))
    }

    /// Delays a write of `bytes` while compaction is behind. One that has waited too long goes ahead if it still fits.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the drives are full, but space is still being freed.
    pub(super) async fn wait_for_space(&self, bytes: u64) -> Result<(), Error> {
        if self.backpressure.admit(bytes, || self.pressure()).await {
            return Ok(());
        }
        self.check_writable()?;
        if self.is_full() { Err(Error::throttled()) } else { Ok(()) }
    }

    /// Returns the highest [`Space::pressure`] in the write quorum that has the most room.
    fn pressure(&self) -> f64 {
        let (mut needed, mut pressures) = (self.quorum.write(), Vec::new());
        for pressure in self.drives.iter().map(|drive| Space::from(drive.space()).pressure()) {
            if pressure > 0.0 {
                pressures.push(pressure);
            } else if needed == 1 {
                // Each further drive would cost a system call.
                return 0.0;
            } else {
                needed -= 1;
            }
        }
        pressures.sort_by(f64::total_cmp);
        pressures.get(needed - 1).copied().unwrap_or(1.0)
    }

    /// Whether fewer than W drives take new objects.
    fn is_full(&self) -> bool {
        let with_space = self.drives.iter().filter(|d| d.takes_writes() && !Space::from(d.space()).is_full());
        with_space.count() < self.quorum.write()
    }

    /// Checks that a write quorum has free space for the record. Measuring it takes a system call for each drive, so it
    /// is only done after a write has found the drives full.
    ///
    /// # Errors
    /// [`Error::Full`].
    pub(super) fn check_space(&self, record: &Record) -> Result<(), Error> {
        if !self.was_full.load(Ordering::Relaxed) || record.may_use_reserve() || record.helps_recovery() {
            return Ok(());
        }
        if self.is_full() {
            return Err(Error::Full);
        }
        self.was_full.store(false, Ordering::Relaxed);
        Ok(())
    }
}
