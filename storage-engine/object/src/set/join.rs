//! Quorum writes of changes to an existing version: tags, retention, legal hold and permanent deletes. Each change is
//! merged (joined) into the version's record (commit protocol rules 7 and 15).
use super::ErasureSet;
use crate::Error;
use storage_drive::Lsn;
use storage_drive::planted::{self, Planted};
use storage_model::quorum::participant::DriveOp;
use storage_model::quorum::writer::TallyState;
use storage_model::record::{BucketId, reading};
use storage_model::version::{Hlc, Version};

impl ErasureSet {
    /// Merges only the given tag, Object Lock and delete changes into a version. Once a write quorum has them, the
    /// drives are notified of that, so that later reads need no repair. For each drive slot, `passed` returns the LSN
    /// up to which all change feed consumers have durably processed the log.
    pub(crate) async fn join_components(
        &self,
        bucket: BucketId,
        version: Version,
        passed: impl Fn(usize) -> Lsn,
    ) -> Result<(), Error> {
        self.join_traced(bucket, version, passed, None).await.map(drop)
    }

    /// Merges changes into a version and records a traceparent. Returns how many drives had synced them when they were
    /// acknowledged.
    pub(crate) async fn join_traced(
        &self,
        bucket: BucketId,
        mut version: Version,
        passed: impl Fn(usize) -> Lsn,
        traceparent: Option<String>,
    ) -> Result<usize, Error> {
        debug_assert!(!version.id.is_null(), "a null version has no later components");
        self.admission().check_writable()?;
        let pending_since = self.clock.now_millis();
        let traceparent = reading::encode(self.clock.tick(Hlc::ZERO), traceparent.as_deref()).map(String::from);
        version.birth = None;
        let watch = self.misses.watch();
        self.changed.note(bucket, &version.key, version.id);
        loop {
            let mut asked = self.ask_all(bucket, &version.key, |slot| DriveOp::Join {
                version: Box::new(version.clone()),
                pending_since,
                passed: passed(slot),
                traceparent: traceparent.clone(),
            });
            match asked.outcome().await {
                TallyState::Held => {
                    if !version.purges.is_empty() {
                        self.skipped.note_delete(bucket, &version.key);
                    }
                    let acks = asked.tally.holders();
                    let settles =
                        self.ask_all(bucket, &version.key, |_| DriveOp::Settle { version: Box::new(version.clone()) });
                    self.background(0, async move {
                        let (joined, settled) = futures::join!(asked.drain_and_count(), settles.drain_and_count());
                        // A drive without the birth only needs healing if another drive has it.
                        let is_born = (joined.unflagged().count_ones() as usize) < joined.holders();
                        let unborn = if is_born { joined.unflagged() } else { 0 };
                        // If another change was merged into the version meanwhile, no request has flagged both as
                        // `settled`.
                        let half = if planted::has(Planted::HalfJoined) { 0 } else { unborn | settled.unflagged() };
                        watch.done(joined.lacking() | settled.lacking() | half);
                    });
                    return Ok(acks);
                }
                _ if self.failed_by_new_epoch(&asked) => {}
                _ => return Err(asked.error()),
            }
        }
    }
}
