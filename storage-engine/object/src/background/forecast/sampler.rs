//! Measures the space of the active pools for the forecast. The history is kept in memory.
use super::{CapacityForecast, History, Sample};
use crate::background::pools::PoolAdmin;
use crate::background::pools::report::{PoolStatus, SetStatus};
use crate::pool::PoolState;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};

/// The time between two samples. The longest history then has 2,880 points.
const SAMPLE_INTERVAL: Duration = Duration::from_mins(1);

impl Sample {
    /// Returns `None` if the space of an active pool is unknown.
    fn of(pools: &[PoolStatus], uptime: Duration) -> Option<Sample> {
        let drains = pools.iter().filter_map(|pool| pool.drain.as_ref());
        let incoming_bytes = drains.map(|drain| drain.bytes_left).reduce(u64::saturating_add);
        let mut sample = Sample { at_seconds: uptime.as_secs(), incoming_bytes, ..Sample::default() };
        for pool in pools.iter().filter(|pool| pool.state == PoolState::Active) {
            if pool.sets.is_empty() {
                return None;
            }
            pool.sets.iter().try_for_each(|set| sample.add(set))?;
        }
        pools.iter().all(|pool| pool.state != PoolState::Unknown).then_some(sample)
    }

    /// Adds a set by its median drive, so that a drive that is catching up does not look like growth.
    fn add(&mut self, set: &SetStatus) -> Option<()> {
        let mut measured = Vec::new();
        for (number, drive) in (set.first_drive..).zip(&set.drives) {
            let status = drive.health();
            let (free, total) = drive.space();
            if status.offline.is_none() && total > 0 {
                let garbage = status.dead_log_bytes;
                self.drives.push((number, total));
                measured.push((total.saturating_sub(free).saturating_sub(garbage), garbage));
            }
        }
        measured.sort_unstable();
        let (used, garbage) = measured.get(measured.len() / 2)?;
        for (sum, bytes) in [
            (&mut self.used_bytes, used.saturating_mul(set.quorum.k as u64)),
            (&mut self.garbage_bytes, garbage.saturating_mul(set.quorum.k as u64)),
            (&mut self.usable_bytes, set.usable_bytes),
            (&mut self.free_bytes, set.free_bytes),
        ] {
            *sum = sum.saturating_add(bytes);
        }
        Some(())
    }
}

/// Samples the used space, and estimates when the store will be full.
pub struct Forecaster {
    pools: Arc<PoolAdmin>,
    started: tokio::time::Instant,
    history: Mutex<History>,
}

impl Forecaster {
    pub(crate) fn new(pools: Arc<PoolAdmin>) -> Self {
        Forecaster { pools, started: tokio::time::Instant::now(), history: Default::default() }
    }

    /// Returns when the store's `pools` will be full, or `None` if their space is unknown.
    pub(crate) fn capacity_forecast(&self, pools: &[PoolStatus]) -> Option<CapacityForecast> {
        let now = Sample::of(pools, self.uptime())?;
        Some(self.history.lock().forecast(&now))
    }

    /// Records the store's growth until the future is dropped.
    pub async fn sample_growth(&self) {
        let worker = Worker::start("forecast");
        loop {
            worker.sync_pass(|| match Sample::of(&self.pools.statuses(), self.uptime()) {
                Some(sample) => self.history.lock().record(sample),
                None => worker::postpone("until the drives report their space"),
            });
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Returns the time since the store started or, on several nodes, since the last takeover.
    pub fn uptime(&self) -> std::time::Duration {
        self.started.elapsed()
    }
}
