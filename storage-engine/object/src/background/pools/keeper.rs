//! [`PoolKeeper`]: the background task that adds attached pools to the map, runs drains, and keeps the pools consistent.
use super::PoolAdmin;
use super::drain::Pass;
use crate::Error;
use crate::pool::map::PoolEntry;
use crate::pool::{PoolState, SetId, Sets};
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The shortest and the longest pause between two passes.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_mins(1));
/// How long a pool change waits for other readers. A node without a primary caches the map for a second, and a client
/// that listens for events reads them within that time too.
const READERS_WAIT: Duration = Duration::from_millis(1_500);

/// The background task that changes the pools of one store.
pub struct PoolKeeper(pub(crate) Arc<PoolAdmin>);

impl PoolKeeper {
    fn sets(&self) -> &Sets {
        &self.0.sets
    }

    /// Works until `stop` is cancelled. The future may be dropped at any time.
    pub async fn run(&self, stop: &CancellationToken) {
        let add = self.repeat("pool-map", "Cannot update the pool map; it will be retried.", || self.add_pools());
        let drain = self.repeat("drain", "Cannot drain a pool; it will be retried.", || self.drain_pools(READERS_WAIT));
        let upkeep = async {
            drop(self.sets().changes().wait_for(|view| view.entries().count() > 1).await);
            let pass = || async {
                let copied = Box::pin(self.0.system.update_spares()).await;
                self.sets().consolidate_queued().await.and(copied)
            };
            self.repeat("pool-upkeep", "Cannot update the records in all pools; it will be retried.", pass).await;
        };
        stop.run_until_cancelled(async { tokio::join!(add, drain, upkeep) }).await;
    }

    /// Adds the attached pools to the map, and makes one pass over each pool that is draining.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Full`]: call again.
    pub async fn step(&self) -> Result<(), Error> {
        self.add_pools().await?;
        self.drain_pools(Duration::ZERO).await
    }

    async fn repeat<F>(&self, name: &str, warning: &'static str, pass: impl Fn() -> F)
    where
        F: Future<Output = Result<(), Error>>,
    {
        let (worker, mut changes) = (Worker::start(name), self.sets().changes());
        loop {
            let begun = Instant::now();
            if worker.try_pass(warning, pass()).await.is_none() {
                changes.mark_unchanged();
            }
            drop(timeout(begun.elapsed().clamp(PAUSE.0, PAUSE.1), changes.changed()).await);
        }
    }

    async fn add_pools(&self) -> Result<(), Error> {
        let sets = self.sets();
        let view = sets.ready().await?;
        let new: Vec<_> = view.attached.iter().filter(|pool| view.entry(pool.id).is_none()).cloned().collect();
        // A store that is one set stores no map, and so stays readable for earlier releases.
        let needs_map = view.in_use().any(|set| set.id != SetId::FIRST);
        let is_unsaved = view.entries().any(|(_, pool)| needs_map && !pool.has_map);
        let is_uneven = view.map.as_ref().is_some_and(|map| map.is_uneven);
        drop(view);
        for pool in &new {
            let entry = PoolEntry::new(pool.sets.len(), PoolState::Joining);
            sets.change_map(|map| {
                map.pools.entry(pool.id).or_insert(entry);
                Ok(())
            })
            .await?;
        }
        if new.is_empty() && (is_unsaved || is_uneven) {
            sets.change_map(|_| Ok(())).await?;
        }
        let is_joining = |(_, pool): &(_, &PoolEntry)| pool.state == PoolState::Joining;
        let joining: Vec<_> = sets.view().entries().filter(is_joining).map(|(id, _)| id).collect();
        for id in joining {
            // The pool must not get objects before it knows their buckets.
            Box::pin(self.0.system.update_spares()).await?;
            sets.quiesce().await;
            if sets.first().spans_nodes() {
                sleep(READERS_WAIT).await;
            }
            sets.change_pool(id, |pool| {
                if pool.state == PoolState::Joining {
                    pool.state = PoolState::Active;
                }
                Ok(())
            })
            .await?;
            tracing::info!(pool = id, "The pool was added, and takes new objects.");
        }
        Ok(())
    }

    async fn drain_pools(&self, first_wait: Duration) -> Result<(), Error> {
        let sets = self.sets();
        let draining: Vec<_> = {
            let view = sets.view();
            view.entries().filter_map(|(id, entry)| Some((view.pool(id)?.clone(), entry.drain?))).collect()
        };
        for (pool, start) in draining {
            let id = pool.id;
            if !self.0.drains.has_begun(id, start) {
                sleep(first_wait).await;
            }
            let outcome = Box::pin(Pass::new(&self.0, pool, start).run()).await;
            self.0.drains.set_waiting(id, outcome.as_ref().map_or_else(|error| Some(error.to_string()), Clone::clone));
            if let Some(why) = outcome? {
                worker::postpone(why);
                continue;
            }
            sets.change_pool(id, |pool| {
                if pool.drain.take_if(|drain| *drain == start).is_some() {
                    pool.state = PoolState::Drained;
                }
                Ok(())
            })
            .await?;
            if sets.view().state(id) == Some(PoolState::Drained) {
                tracing::info!(pool = id, "The pool is drained, and can be removed.");
            }
        }
        Ok(())
    }
}
