//! [`RemoteMirror`]: the last known state of a drive on another node, which replies and heartbeats update.
use super::message::{DriveReport, OpenedDrive};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use storage_drive::interface::DriveMirror;
use storage_drive::listeners::Listeners;
use storage_drive::{Count, DriveStatus, Lsn, Membership};
use storage_model::record::BucketId;
use storage_model::version::Hlc;
use tokio::sync::watch;
use uuid::Uuid;

pub(super) struct RemoteMirror {
    slot: usize,
    head: watch::Sender<Lsn>,
    listeners: Listeners,
    known: Mutex<Known>,
}

struct Known {
    drive: OpenedDrive,
    counts: BTreeMap<BucketId, Count>,
    /// The buckets with calls whose flags the drive may not have synced yet.
    unsynced: BTreeSet<BucketId>,
    /// Whether the node has closed the drive.
    is_gone: bool,
}

impl RemoteMirror {
    pub fn new(slot: usize, mut drive: OpenedDrive) -> RemoteMirror {
        let (head, counts) = (watch::Sender::new(drive.report.head), drive.counts.drain(..).collect());
        let known = Mutex::new(Known { drive, counts, unsynced: BTreeSet::new(), is_gone: false });
        RemoteMirror { slot, head, listeners: Listeners::default(), known }
    }

    fn advance(&self, to: Lsn) -> bool {
        self.head.send_if_modified(|head| std::mem::replace(head, to.max(*head)) < to)
    }

    pub fn note_call(&self, bucket: BucketId, head: Lsn, ceiling: Hlc, count: Count) {
        let mut known = self.known.lock();
        known.drive.ceiling = known.drive.ceiling.max(ceiling);
        known.counts.insert(bucket, count);
        let has_advanced = self.advance(head);
        if has_advanced {
            self.listeners.notify(&known.unsynced, head);
            known.unsynced.retain(|other| *other == bucket);
        }
        // The reply to another call of the same batch may already have advanced the log's head.
        if known.unsynced.insert(bucket) {
            self.listeners.notify(&BTreeSet::from([bucket]), head);
        }
    }

    /// Applies the reports on a node's drives. They must be from after this drive was opened.
    pub fn note_heartbeat(&self, reports: &[DriveReport]) {
        let mut known = self.known.lock();
        let Some(report) = reports.iter().find(|report| report.handle == known.drive.report.handle) else {
            known.drive.report.offline.get_or_insert_with(|| "its node has closed the drive".into());
            known.is_gone = true;
            return;
        };
        known.drive.report = report.clone();
        if self.advance(report.head) {
            self.listeners.notify(&std::mem::take(&mut known.unsynced), report.head);
        }
    }

    pub fn note_membership(&self, membership: Membership) {
        self.known.lock().drive.membership = membership;
    }
}

impl DriveMirror for RemoteMirror {
    fn slot(&self) -> usize {
        self.slot
    }
    fn incarnation(&self) -> Option<Uuid> {
        Some(self.known.lock().drive.incarnation)
    }
    fn ceiling(&self) -> Hlc {
        self.known.lock().drive.ceiling
    }
    fn epoch(&self) -> u64 {
        self.known.lock().drive.epoch
    }
    fn standing(&self) -> Membership {
        self.known.lock().drive.membership.clone()
    }
    fn count(&self, bucket: BucketId) -> Count {
        self.known.lock().counts.get(&bucket).copied().unwrap_or_default()
    }
    fn head(&self) -> watch::Receiver<Lsn> {
        self.head.subscribe()
    }
    fn head_of(&self, bucket: BucketId) -> watch::Receiver<Lsn> {
        self.listeners.listen(bucket)
    }
    fn health(&self) -> DriveStatus {
        let known = self.known.lock();
        let DriveReport { offline, device, dead_log_bytes, fsync_seconds, group_commit_records, .. } =
            known.drive.report.clone();
        let status =
            DriveStatus { offline, device, dead_log_bytes, has_lost_folder: known.is_gone, ..Default::default() };
        DriveStatus { fsync_seconds, group_commit_records, ..status }
    }
    fn takes_writes(&self) -> bool {
        self.known.lock().drive.report.offline.is_none()
    }
    fn is_avoided(&self) -> bool {
        false
    }
    fn space(&self) -> (u64, u64) {
        self.known.lock().drive.report.space
    }
}
