//! [`Watchdog`]: takes hung drives offline, marks slow ones, and takes them back when they respond.
//!
//! It ticks the [deadlines](storage_drive::deadline) of all drives, runs the probes, and applies what `verdict` decides.
//! All its limits are counted in ticks. A process that is paused or starved misses ticks instead of catching up on them,
//! so it does not blame its drives.
mod verdict;

use crate::set::ErasureSet;
use futures::FutureExt;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::Worker;
use storage_drive::deadline::{Responsiveness, WatchedDrive};
use storage_drive::interface::{Drive, DriveMirror, DriveRequests};
use storage_drive::{DriveSlot, HealingStage};
use storage_model::quorum::{Quorum, SetQuorum};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use verdict::{DriveRecord, Sample};

/// The unit of all drive deadlines.
const TICK: Duration = Duration::from_millis(100);
const WORKER: &str = "drive-deadlines";

/// The background task that enforces the deadlines of a set's drives. Without it, requests wait for as long as a drive takes.
pub struct Watchdog {
    quorum: SetQuorum,
    tick: Duration,
    name: String,
    /// The number by which logs know the drive in slot 0.
    first_drive: usize,
    slots: Vec<WatchedSlot>,
    /// What is known about the drive in each slot.
    records: Vec<DriveRecord>,
}

struct WatchedSlot {
    slot: Arc<DriveSlot>,
    /// The drive that the slot had at the last tick.
    drive: Option<Arc<WatchedDrive>>,
    /// The drive's running probe, which returns whether it succeeded.
    probe: Option<AbortOnDropHandle<bool>>,
    applied: Responsiveness,
}

impl Watchdog {
    /// Creates a watchdog for the slots of a set in which `parity` drives hold parity.
    pub fn new(slots: Vec<Arc<DriveSlot>>, parity: usize) -> Watchdog {
        let watched = |slot| WatchedSlot { slot, drive: None, probe: None, applied: Responsiveness::default() };
        Watchdog {
            quorum: Quorum { n: slots.len(), k: slots.len() - parity }.into(),
            tick: TICK,
            name: WORKER.to_owned(),
            first_drive: 0,
            records: vec![DriveRecord::default(); slots.len()],
            slots: slots.into_iter().map(watched).collect(),
        }
    }

    /// Sets the quorum of a set that spans several nodes.
    pub fn with_quorum(self, quorum: SetQuorum) -> Watchdog {
        Watchdog { quorum, ..self }
    }

    /// Sets the length of a tick, which scales all deadlines. Default: 100 ms. Tests use a shorter one.
    pub fn with_tick(self, tick: Duration) -> Watchdog {
        Watchdog { tick, ..self }
    }

    /// Watches the drives until the future is dropped.
    pub async fn run(mut self) {
        let worker = Worker::start(&self.name);
        loop {
            worker.sync_pass(|| self.step());
            sleep(self.tick).await;
        }
    }

    fn step(&mut self) {
        let slots = self.slots.iter_mut().zip(&mut self.records);
        let samples: Vec<Sample> = slots.map(|(slot, record)| slot.sample(record)).collect();
        let probes = verdict::step(&mut self.records, &samples, self.quorum);
        for ((slot, record), probe) in self.slots.iter_mut().zip(&self.records).zip(probes) {
            let Some(drive) = slot.drive.clone() else { continue };
            slot.apply(&drive, self.first_drive, record.responsiveness(self.tick));
            if let Some(probe) = probe {
                #[allow(clippy::disallowed_methods)] // at most one for each drive
                let task = tokio::spawn(async move { drive.probe(probe).await.is_ok() });
                slot.probe = Some(AbortOnDropHandle::new(task));
            }
        }
    }

    /// Creates the watchdog for the drives of an erasure set.
    pub fn of_set(set: &ErasureSet) -> Watchdog {
        let watchdog = Watchdog::new(set.slots.clone(), set.quorum.n - set.quorum.k).with_quorum(set.quorum);
        Watchdog { name: set.worker_name(WORKER), first_drive: set.drive_number(0), ..watchdog }
    }
}

impl WatchedSlot {
    /// Ticks the slot's drive and returns what happened to it. Resets `record` if the slot has another drive by now.
    fn sample(&mut self, record: &mut DriveRecord) -> Sample {
        let drive = self.slot.watched();
        if drive.as_ref().map(Arc::as_ptr) != self.drive.as_ref().map(Arc::as_ptr) {
            *record = DriveRecord::default();
            (self.drive, self.probe, self.applied) = (drive, None, Responsiveness::default());
        }
        let Some(drive) = &self.drive else { return Sample::default() };
        let probed = self.probe.as_mut().and_then(|probe| probe.now_or_never()).map(|ended| ended.unwrap_or(false));
        self.probe.take_if(|_| probed.is_some());
        let status = drive.inner().health();
        Sample {
            is_running: status.offline.is_none(),
            is_closing: drive.monitor().is_closing(),
            votes: self.slot.incarnation().is_some(),
            device: status.device,
            activity: drive.monitor().tick(),
            probed,
        }
    }

    fn apply(&mut self, watched: &WatchedDrive, first_drive: usize, new: Responsiveness) {
        if new == self.applied {
            return;
        }
        let (old, drive) = (std::mem::replace(&mut self.applied, new.clone()), first_drive + self.slot.slot());
        if old.hung.is_some() != new.hung.is_some() {
            // Before the drive is online again, so that it never appears to be in sync.
            self.slot.note_miss(HealingStage::CatchingUp);
            match &new.hung {
                Some(why) => {
                    tracing::error!(drive, why, "Drive is offline until it responds again.")
                }
                None => tracing::info!(drive, "Drive responds again and is back online."),
            }
        }
        match (&old.slow, &new.slow) {
            (None, Some(why)) => tracing::warn!(drive, why, "Drive is slow."),
            (Some(_), None) => tracing::info!(drive, "Drive is no longer slow."),
            _ => {}
        }
        watched.monitor().set(new);
    }
}
