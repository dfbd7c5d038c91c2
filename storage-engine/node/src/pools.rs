//! Matches the configured pools of a store on one machine with its pool map, at startup and while it runs.
//!
//! Empty directories may be new disks or unmounted ones. Only the map can tell, so the pools that have drives are opened first,
//! and another pool is formatted only if their map is readable, complete and lacks it.
mod directories;

use super::StartError;
use directories::{ExistingPools, blocking};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_api::pool_admin::CONFIGURATION_WORKER;
use storage_core::clock::Clock;
use storage_core::worker::{self, Worker};
use storage_drive::{OpenError, OpenedStore, descriptors, permissions};
use storage_model::version::Origin;
use storage_object::Objects;
use storage_object::pools::{Pool, PoolId, PoolState, PoolStatus, SetStatus};
use storage_services::account::ReadAgain;
use storage_services::config::{PoolSettings, Settings};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// How often the configuration is read for new pools.
const READ_INTERVAL: Duration = Duration::from_secs(1);
const IF_LOST: &str = "If the pool is permanently lost, see `isthmus storage pool abandon --help`";

type States = BTreeMap<PoolId, PoolState>;

/// The action that a configured pool requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    Nothing,
    /// Open the pool. The store has data there, so empty directories are an error.
    Open,
    OpenOrFormat,
    Close,
}

fn need_of_pool(id: PoolId, is_attached: bool, states: &States, lacks_a_pool: bool) -> Need {
    // A pool that has never stored the map takes itself for the first one, and so says nothing about lower IDs.
    let is_below_first = states.keys().next().is_some_and(|first| id < *first);
    match states.get(&id) {
        Some(PoolState::Removed) if is_attached => Need::Close,
        _ if is_attached => Need::Nothing,
        Some(state) if state.holds_data() => Need::Open,
        Some(_) => Need::Nothing,
        None if is_below_first => Need::Open,
        // The missing pool may have a newer map that lists this one.
        None if lacks_a_pool => Need::Nothing,
        None => Need::OpenOrFormat,
    }
}

/// Returns how the configuration contradicts a pool that the running store needs. The next start would fail.
fn contradiction(pool: &PoolStatus, configured: &[PoolSettings]) -> Option<String> {
    let set = pool.sets.first().filter(|_| pool.state.holds_data())?;
    let drives = pool.sets.len() * set.quorum.n;
    let parity = set.quorum.n - set.quorum.k;
    let difference = match configured.iter().find(|entry| entry.id == pool.id) {
        None => "is in use, but no longer configured".into(),
        Some(entry) if entry.drives.len() != drives => {
            format!("is configured with {} instead of {drives} drives", entry.drives.len())
        }
        Some(entry) => {
            let other = entry.parity.filter(|other| usize::from(*other) != parity)?;
            format!("is configured with parity {other} instead of {parity}")
        }
    };
    Some(format!("pool {} {difference}; restore its configuration, or the store will not start again", pool.id))
}

/// Attaches the configured pools to a store.
pub(super) struct ConfiguredPools {
    /// The store ID of the first erasure set, from which those of the others follow.
    store: Uuid,
    at_start: Vec<PoolSettings>,
}

impl ConfiguredPools {
    /// Opens the pools that have drives. If all directories are empty, it formats the first pool of a new store.
    pub(super) async fn open(settings: &Settings) -> Result<(ConfiguredPools, Vec<Pool<OpenedStore>>), StartError> {
        super::limits::share_among_drives(&settings.limits, settings.all_drives().len());
        let (pools, had_store) = (settings.all_pools(), settings.had_store);
        let open = move || match directories::open_existing(&pools)? {
            Some(existing) => Ok(existing),
            None => directories::create_store(&pools[0], had_store),
        };
        let ExistingPools { store, pools } = blocking(open).await?;
        Ok((ConfiguredPools { store, at_start: settings.all_pools() }, pools))
    }

    /// Attaches the remaining pools at startup, and fails if the store lacks one. If too few drives answer to read the map,
    /// [`ConfiguredPools::run`] does that later.
    pub(super) async fn complete(&self, objects: &Objects) -> Result<(), StartError> {
        self.at_start.iter().for_each(|pool| objects.cluster.set_directories(pool.id, pool.drives.clone()));
        let Ok(states) = objects.sets.load_pools().await else {
            // Without its first pool, another one might later take itself for the whole store.
            let first = &self.at_start[0];
            let need = if attached(objects).contains(&first.id) { Need::Nothing } else { Need::Open };
            return self.apply_need(objects, first, need).await.map_err(|error| {
                StartError::Pools(format!(
                    "{error}. Too few other drives answer to tell whether the pool was removed; if it was, delete it from \
                     the configuration"
                ))
            });
        };
        self.apply(objects, &self.at_start, &states).await?;
        warn_of_removed(&self.at_start, &states);
        let missing = |why| StartError::Pools(format!("{why}; check store.drives and store.pools. {IF_LOST}"));
        objects.sets.pools_problem().map(missing).map_or(Ok(()), Err)
    }

    /// Attaches the pools that appear in the configuration, until `stop` is cancelled.
    pub(super) async fn run(&self, objects: &Objects, read: Option<ReadAgain>, stop: &CancellationToken) {
        let worker = Worker::start(CONFIGURATION_WORKER);
        let watch = async {
            let mut seen = self.at_start.clone();
            loop {
                worker.pass(self.reload(objects, read.clone(), &mut seen)).await;
                tokio::time::sleep(READ_INTERVAL).await;
            }
        };
        stop.run_until_cancelled(watch).await;
    }

    /// Applies the configured pools if they equal `seen`, the previous reading. A layout is permanent, so it must not come from
    /// a file that is half written.
    async fn reload(&self, objects: &Objects, read: Option<ReadAgain>, seen: &mut Vec<PoolSettings>) {
        let pools = match read {
            Some(read) => blocking(move || read().map(|settings| settings.all_pools())).await,
            None => Ok(seen.clone()),
        };
        match (pools, objects.sets.load_pools().await) {
            // The task that reloads the accounts logs this error.
            (Err(why), _) => worker::fail_quietly(why),
            (_, Err(error)) => worker::postpone(format_args!("cannot read the pool map: {error}")),
            (Ok(pools), Ok(states)) if pools != *seen => {
                warn_of_removed(&pools, &states);
                *seen = pools;
            }
            (Ok(pools), Ok(states)) => {
                if let Err(error) = self.apply(objects, &pools, &states).await {
                    worker::fail("Cannot use a configured pool; will retry.", error);
                } else if let Some(why) = objects.pools.statuses().iter().find_map(|pool| contradiction(pool, &pools)) {
                    worker::fail("The configuration no longer matches the store's pools.", why);
                }
            }
        }
    }

    /// Opens, formats or closes each configured pool as its state requires, and returns the first error.
    async fn apply(&self, objects: &Objects, pools: &[PoolSettings], states: &States) -> Result<(), StartError> {
        let (attached, mut lacks_a_pool) = (attached(objects), objects.sets.pools_problem().is_some());
        let mut outcome = Ok(());
        for pool in pools {
            let need = need_of_pool(pool.id, attached.contains(&pool.id), states, lacks_a_pool);
            lacks_a_pool |= need == Need::Open;
            outcome = outcome.and(self.apply_need(objects, pool, need).await);
        }
        outcome
    }

    async fn apply_need(&self, objects: &Objects, pool: &PoolSettings, need: Need) -> Result<(), StartError> {
        let (id, store) = (pool.id, self.store);
        match need {
            Need::Nothing => {}
            // Open drives do no harm, and the next pass tries again.
            Need::Close => drop(objects.sets.remove_pool(id).await),
            Need::Open | Need::OpenOrFormat => {
                descriptors::share_among(objects.sets.drives().len() + pool.drives.len());
                objects.cluster.set_directories(id, pool.drives.clone());
                let pool = pool.clone();
                let opened = blocking(move || directories::open_pool(&pool, store, need == Need::OpenOrFormat)).await;
                let failed = |why: String| StartError::Pools(format!("cannot use pool {id}: {why}"));
                let opened = opened.map_err(|error| match need {
                    Need::Open => failed(format!("{}. {IF_LOST}", error.reason())),
                    _ => failed(error.reason()),
                })?;
                objects.sets.attach_pool(opened).map_err(|error| failed(error.to_string()))?;
            }
        }
        Ok(())
    }
}

fn attached(objects: &Objects) -> Vec<PoolId> {
    objects.pools.statuses().iter().filter(|pool| !pool.sets.is_empty()).map(|pool| pool.id).collect()
}

fn warn_of_removed(pools: &[PoolSettings], states: &States) {
    for pool in pools.iter().filter(|pool| states.get(&pool.id) == Some(&PoolState::Removed)) {
        tracing::warn!(
            pool = pool.id,
            "A configured pool has been removed, so its drives are ignored. Delete the entry, or give a new pool an unused ID."
        );
    }
}

/// Reads the pool map of a stopped store on one machine. It is empty if the drives are, and nothing is formatted.
///
/// # Errors
/// [`StartError::Drives`] with [`OpenError::Busy`] if the store is running. Also fails if the drives belong to another user,
/// whose store could not use the files that opening them creates.
pub async fn read_pool_map(settings: &Settings, clock: Arc<dyn Clock>) -> Result<States, StartError> {
    let Some(objects) = open_stopped(settings, clock, &[]).await? else { return Ok(States::new()) };
    let states = objects.sets.load_pools().await.map_err(|error| format!("cannot read the pool map: {error}"));
    close(&objects).await;
    objects.sets.pools_problem().map_or(states, Err).map_err(StartError::Pools)
}

/// Returns the pools that hold data in a stopped store on one machine, and whether each has enough drives to be read.
///
/// # Errors
/// Those of [`read_pool_map`], except that pools may be missing.
pub async fn readable_pools(settings: &Settings, clock: Arc<dyn Clock>) -> Result<BTreeMap<PoolId, bool>, StartError> {
    let Some(objects) = open_stopped(settings, clock, &[]).await? else { return Ok(BTreeMap::new()) };
    let loaded = objects.sets.load_pools().await;
    let is_readable =
        |set: &SetStatus| set.drives.iter().filter_map(|drive| drive.incarnation()).count() >= set.quorum.k;
    let pools = objects.pools.statuses().into_iter().filter(|pool| pool.state.holds_data());
    let pools = pools.map(|pool| (pool.id, !pool.sets.is_empty() && pool.sets.iter().all(is_readable))).collect();
    close(&objects).await;
    loaded.map(|_| pools).map_err(|error| StartError::Pools(format!("cannot read the pool map: {error}")))
}

/// Removes pools from a stopped store on one machine without moving their data, which is lost.
///
/// # Errors
/// Those of [`read_pool_map`]. It also fails unless all other pools take writes, and can then be repeated.
pub async fn abandon_pools(settings: &Settings, clock: Arc<dyn Clock>, lost: &[PoolId]) -> Result<(), StartError> {
    let objects = open_stopped(settings, clock, lost).await?;
    let objects =
        objects.ok_or_else(|| StartError::Pools("no other pool holds data, so nothing would be left".into()))?;
    let abandoned = Box::pin(objects.pools.abandon_pools(lost)).await;
    close(&objects).await;
    abandoned.map_err(|error| StartError::Pools(error.to_string()))
}

/// Opens the pools that have drives, except the `skipped` ones. Returns `None` if there are none.
async fn open_stopped(
    settings: &Settings,
    clock: Arc<dyn Clock>,
    skipped: &[PoolId],
) -> Result<Option<Objects>, StartError> {
    settings.check()?;
    let (mut pools, drives) = (settings.all_pools(), settings.all_drives());
    pools.retain(|pool| !skipped.contains(&pool.id));
    let open = move || match drives.iter().find(|dir| permissions::is_drive_of_another_user(dir)) {
        Some(dir) => Err(StartError::Pools(format!(
            "the drive {} belongs to another user; run the command as the user that runs the store",
            dir.display()
        ))),
        None => directories::open_existing(&pools).map_err(|error: OpenError| error.into()),
    };
    Ok(blocking(open).await?.map(|existing| Objects::over_pools(existing.pools, clock, Origin::new("offline"))))
}

async fn close(objects: &Objects) {
    objects.sets.settle().await;
    let drives: Vec<_> =
        objects.pools.statuses().into_iter().flat_map(|pool| pool.sets).flat_map(|set| set.drives).collect();
    join_all(drives.iter().filter_map(|drive| drive.maintenance()).map(|drive| drive.close())).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pool_that_a_complete_map_lacks_is_formatted() {
        let states = States::from([(2, PoolState::Removed), (3, PoolState::Drained), (4, PoolState::Draining)]);
        let needs =
            |is_attached, lacks_a_pool| [1, 2, 3, 4, 5].map(|id| need_of_pool(id, is_attached, &states, lacks_a_pool));
        use Need::*;
        assert_eq!(needs(false, false), [Open, Nothing, Nothing, Open, OpenOrFormat]);
        assert_eq!(needs(false, true), [Open, Nothing, Nothing, Open, Nothing]);
        assert_eq!(needs(true, false), [Nothing, Close, Nothing, Nothing, Nothing]);
    }
}
