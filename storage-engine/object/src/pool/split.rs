//! Remembers the versions that have an outdated record in a pool that took no writes, and removes those records later.
use super::Sets;
use super::relocate::VersionAt;
use crate::Error;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use storage_model::record::BucketId;
use storage_model::version::VersionId;

/// The most versions that are remembered. The scrub finds the others.
const QUEUED_MAX: usize = 100_000;

type VersionName = (BucketId, String, VersionId);

#[derive(Default)]
pub(super) struct SplitVersions(Mutex<BTreeSet<VersionName>>);

impl SplitVersions {
    pub(super) fn push(&self, version: VersionName) {
        let mut queued = self.0.lock();
        if queued.len() < QUEUED_MAX {
            queued.insert(version);
        }
    }
}

impl Sets {
    /// Removes the outdated records, once every set takes writes.
    pub(crate) async fn consolidate_queued(&self) -> Result<(), Error> {
        loop {
            let view = self.ready().await?;
            if view.with_data().any(|set| set.admission().check_writable().is_err()) {
                return Ok(());
            }
            let Some((bucket, key, id)) = self.split.0.lock().pop_first() else { return Ok(()) };
            let at = VersionAt { view: &view, bucket, key: &key, id };
            let _locked = self.locks.lock(at).await;
            Box::pin(at.consolidate()).await.inspect_err(|_| self.split.push((bucket, key.clone(), id)))?;
        }
    }
}
