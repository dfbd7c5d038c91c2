//! [`Faults`]: the queue through which reads report missing and corrupt shards to the healer.
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_model::record::{BucketId, Record};
use storage_model::version::VersionId;
use tokio::sync::Notify;
use uuid::Uuid;

/// The number of blobs that may wait for repair. Further reports are dropped, and the next read makes them again.
const QUEUE_MAX: usize = 10_000;

/// A blob of a version that a read could not get from some drives.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FaultyBlob {
    pub(crate) bucket: BucketId,
    pub(crate) key: String,
    pub(crate) version: VersionId,
    pub(crate) blob: Uuid,
}

impl FaultyBlob {
    pub(crate) fn of(record: &Record, blob: Uuid) -> Self {
        FaultyBlob { bucket: record.bucket, key: record.key().to_owned(), version: record.id(), blob }
    }
}

/// What reads have found out about a blob.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// A bitmask of the slots whose drives returned no shard or a corrupt one.
    pub(crate) slots: u64,
    /// Whether a read failed because too few shards were left.
    pub(crate) is_unreadable: bool,
}

/// What a read on another node has found out about a blob.
#[derive(Serialize, Deserialize)]
pub struct FaultReport {
    pub(crate) blob: Uuid,
    pub(crate) fault: Fault,
}

/// The faults that have been reported and not examined yet.
#[derive(Default)]
pub(crate) struct Faults {
    queue: Mutex<BTreeMap<FaultyBlob, Fault>>,
    arrived: Notify,
}

/// The handle through which the reader of one blob reports.
pub(super) struct FaultReporter {
    faults: Arc<Faults>,
    blob: FaultyBlob,
}

impl Faults {
    pub(super) fn reporter(self: &Arc<Self>, record: &Record, blob: Uuid) -> FaultReporter {
        FaultReporter { faults: self.clone(), blob: FaultyBlob::of(record, blob) }
    }

    /// Adds the reports of another node that has read `record`.
    pub(super) fn add(self: &Arc<Self>, record: &Record, reports: Vec<FaultReport>) {
        for FaultReport { blob, fault } in reports {
            self.reporter(record, blob).report(|known| {
                known.slots |= fault.slots;
                known.is_unreadable |= fault.is_unreadable;
            });
        }
    }

    /// Removes and returns all reports.
    pub(crate) fn take(&self) -> BTreeMap<FaultyBlob, Fault> {
        std::mem::take(&mut self.queue.lock())
    }

    /// Waits until a report has been made since the last wait.
    pub(crate) async fn arrival(&self) {
        self.arrived.notified().await;
    }
}

impl FaultReporter {
    /// Reports that the drives in the bitmask `slots` returned no shard or a corrupt one.
    pub(super) fn bad_shards(&self, slots: u64) {
        self.report(|fault| fault.slots |= slots);
    }

    /// Reports that too few shards are left to read the blob.
    pub(super) fn unreadable(&self) {
        self.report(|fault| fault.is_unreadable = true);
    }

    fn report(&self, change: impl FnOnce(&mut Fault)) {
        let mut queue = self.faults.queue.lock();
        if queue.len() < QUEUE_MAX || queue.contains_key(&self.blob) {
            change(queue.entry(self.blob.clone()).or_default());
        }
        self.faults.arrived.notify_one();
    }
}
