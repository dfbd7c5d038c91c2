//! [`ChangedVersions`]: tells the healer which existing versions changed while it was reading the logs.
//!
//! A version has one entry in a drive's change feed, and a change moves that entry to the end. The healer reads up to a
//! fixed position, so it would skip a version that changes before the healer reaches it. The same holds for a new record that
//! takes over the data of another one, such as a completed upload.
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use storage_model::record::BucketId;
use storage_model::version::VersionId;

/// The most versions that are remembered. Beyond that, the healer reads the rest of the logs instead.
const VERSIONS_MAX: usize = 4_096;

type Versions = BTreeSet<(BucketId, String, VersionId)>;

/// The open collections of changed versions.
#[derive(Default)]
pub(crate) struct ChangedVersions(Mutex<Vec<Weak<Mutex<Versions>>>>);

/// Collects the versions that change until it is finished or dropped.
pub(crate) struct Collection(Arc<Mutex<Versions>>);

impl ChangedVersions {
    /// Starts a collection.
    pub(crate) fn collect(&self) -> Collection {
        let versions = Arc::default();
        let mut open = self.0.lock();
        open.retain(|collection| collection.strong_count() > 0);
        open.push(Arc::downgrade(&versions));
        Collection(versions)
    }

    /// Adds a version to all open collections. Call it before the change is sent to the drives.
    pub(super) fn note(&self, bucket: BucketId, key: &str, version: VersionId) {
        for collection in self.0.lock().iter().filter_map(Weak::upgrade) {
            let mut versions = collection.lock();
            if versions.len() <= VERSIONS_MAX {
                versions.insert((bucket, key.to_owned(), version));
            }
        }
    }
}

impl Collection {
    /// Returns the versions, or `None` if there were too many.
    pub(crate) fn finish(self) -> Option<Versions> {
        let versions = std::mem::take(&mut *self.0.lock());
        (versions.len() <= VERSIONS_MAX).then_some(versions)
    }
}
