//! [`Healers`]: keeps a healer and a watchdog running for each erasure set, also for sets that are added later.
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use storage_drive::DriveSlot;
use storage_object::pools::SetId;
use storage_object::{Healer, Objects, Watchdog};
use storage_services::config::Settings;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub(super) struct Healers {
    objects: Objects,
    scrub_days: u32,
    rebuild_rate: Arc<AtomicU64>,
    free_locked_after_days: Option<u32>,
    /// The healers of the sets that the store started with. They must exist before the first write.
    first: BTreeMap<SetId, Arc<Healer>>,
    /// The task that enforces the drives' deadlines, from the first request until they are closed.
    _watchdogs: AbortOnDropHandle<()>,
}

impl Healers {
    pub(super) fn start(objects: Objects, settings: &Settings, rebuild_rate: Arc<AtomicU64>) -> Healers {
        let sets = objects.sets.clone();
        let watchdogs = objects.workers().scope(async move { sets.for_each(|set| Watchdog::of_set(&set).run()).await });
        let _watchdogs = AbortOnDropHandle::new(tokio::spawn(watchdogs));
        let Settings { scrub_days, free_locked_after_days, .. } = *settings;
        let mut all =
            Healers { objects, scrub_days, rebuild_rate, free_locked_after_days, first: BTreeMap::new(), _watchdogs };
        all.first = all.objects.sets.in_use().iter().map(|set| (set.id, all.create(&set.slots))).collect();
        all
    }

    fn create(&self, slots: &[Arc<DriveSlot>]) -> Arc<Healer> {
        let healer = Healer::new(self.objects.clone(), slots.to_vec(), self.scrub_days);
        if let Some(days) = self.free_locked_after_days {
            healer.free_locked_after(Duration::from_hours(24) * days);
        }
        Arc::new(healer.with_rebuild_rate(self.rebuild_rate.clone()))
    }

    /// Checks every empty slot for a new drive.
    pub(super) async fn look_at_vacant(&self) {
        let healers = self.objects.sets.in_use().into_iter().filter_map(|set| self.first.get(&set.id));
        join_all(healers.map(|healer| healer.look_at_vacant()).collect::<Vec<_>>()).await;
    }

    /// Heals until `stop` is cancelled.
    pub(super) async fn run(&self, stop: &CancellationToken) {
        let all = self.objects.sets.for_each(|set| {
            let healer = self.first.get(&set.id).cloned().unwrap_or_else(|| self.create(&set.slots));
            async move { healer.run(stop).await }
        });
        stop.run_until_cancelled(all).await;
    }
}
