//! Withdraws a write attempt that missed its quorum, so that it neither blocks its key nor takes effect when the drives
//! return (commit protocol rules 31 and 32). `quorum/withdrawal.rs` explains why that is safe.
use super::ErasureSet;
use crate::Error;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use storage_drive::planted::{self, Planted};
use storage_model::quorum::participant::{DriveOp, DriveVerdict};
use storage_model::quorum::withdrawal::{MARK, Outcomes};
use storage_model::record::{BucketId, Record};
use storage_model::version::{Ballot, VersionId};

/// The [`Outcomes`] that all coordinators of a store share. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct SharedOutcomes(Arc<Mutex<Outcomes>>);

/// A guard for an attempt that its writer may still acknowledge. If it is dropped, the attempt is abandoned.
pub(super) struct OpenAttempt<'a> {
    outcomes: &'a SharedOutcomes,
    ballot: Ballot,
    is_decided: bool,
}

impl SharedOutcomes {
    pub(super) fn lock(&self) -> MutexGuard<'_, Outcomes> {
        self.0.lock()
    }

    /// Returns the guard for an attempt that is about to be sent. An attempt that gets decided takes no lock.
    pub(super) fn open(&self, ballot: Ballot) -> OpenAttempt<'_> {
        OpenAttempt { outcomes: self, ballot, is_decided: false }
    }
}

impl OpenAttempt<'_> {
    /// Ends an attempt that is committed or aborted.
    pub(super) fn decided(mut self) {
        self.is_decided = true;
    }
}

impl Drop for OpenAttempt<'_> {
    fn drop(&mut self) {
        if !self.is_decided && !planted::has(Planted::RefusedWritesStay) {
            self.outcomes.lock().abandon(self.ballot);
        }
    }
}

impl ErasureSet {
    /// Withdraws an attempt if its writer has abandoned it and no reader has relied on it. Returns whether it did.
    ///
    /// # Errors
    /// [`Error::Unavailable`] or [`Error::Full`] if fewer than R drives stored the withdrawal. This process will still never
    /// commit the attempt: the next reader that meets it, such as the healer, repeats the withdrawal.
    pub(super) async fn withdraw(&self, record: &Record) -> Result<bool, Error> {
        if !self.outcomes.lock().withdraw(record.ballot) {
            return Ok(false);
        }
        self.abort_on_read_quorum(record.bucket, record.key(), MARK, record.ballot).await?;
        self.abort_on_read_quorum(record.bucket, record.key(), record.id(), record.ballot).await?;
        Ok(true)
    }

    /// Sends an abort to all drives, and returns once R voting drives have stored it. Every write quorum includes one of them.
    pub(super) async fn abort_on_read_quorum(
        &self,
        bucket: BucketId,
        key: &str,
        version: VersionId,
        ballot: Ballot,
    ) -> Result<(), Error> {
        loop {
            let mut asked = self.ask_all(bucket, key, |_| DriveOp::Abort { version, ballot });
            let mut stored = 0;
            while let Some((_, reply)) = asked.next().await {
                stored += usize::from(reply.is_some_and(|reply| reply.voting && reply.verdict == DriveVerdict::Ok));
                if stored == self.quorum.read() {
                    self.background(1, asked.drain());
                    return Ok(());
                }
            }
            if !self.failed_by_new_epoch(&asked) {
                return Err(asked.error());
            }
        }
    }
}
