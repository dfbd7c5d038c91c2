//! The methods of [`Objects`] for the whole store: pools, nodes, redundancy, master keys and the audit log.
use crate::background::pools::report::PoolStatus;
use crate::metadata::audit::AuditEntry;
use crate::metadata::cluster::{ClusterReport, ClusterView};
use storage_protocol::locations::Locations;
use crate::pool::{Pool, PoolId, PoolState};
use crate::{CapacityForecast, Error, LostPage, Objects, Redundancy};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_drive::OpenedStore;

impl Objects {
    forward! { sets:
        /// Whether the term must end, because a write of an earlier one was adopted that the caches may have missed (rule 39).
        pub fn has_stale_caches() -> bool;
        /// Gives a running store on one machine the drives of a pool. [`PoolKeeper`](super::PoolKeeper) adds a new pool to the map.
        ///
        /// # Errors
        /// [`Error::Invalid`] if the ID is in use, or the pool has no sets or too many.
        pub fn attach_pool(pool: Pool<OpenedStore>) -> Result<(), Error>;
        /// Returns the states in the stored pool map, even if some of its pools are missing.
        ///
        /// # Errors
        /// [`Error::Unavailable`] if no set that has the current map can be read.
        pub async fn load_pools() -> Result<BTreeMap<PoolId, PoolState>, Error>;
        /// Returns why the store refuses all requests, if a pool is missing.
        pub fn pools_problem() -> Option<String>;
        /// Stops a drain. The pool takes new objects again, and what has moved stays where it is.
        ///
        /// # Errors
        /// [`Error::Conflict`] if the drain has finished. [`Error::Invalid`] for an unknown pool.
        pub async fn cancel_drain(id: PoolId) -> Result<(), Error>;
        /// Removes a pool that is drained, and closes its local drives.
        ///
        /// # Errors
        /// [`Error::Conflict`] if it is not drained, or a client still transfers its data. [`Error::Invalid`] for an unknown pool.
        pub async fn remove_pool(id: PoolId) -> Result<(), Error>;

    }

    forward! { pools:
        /// Describes all pools without accessing a drive.
        pub fn pools() -> Vec<PoolStatus>;
        /// Starts moving everything out of a pool, unless that has begun already.
        ///
        /// # Errors
        /// [`Error::Conflict`] if the other pools cannot take its data. [`Error::Invalid`] for an unknown pool.
        pub async fn drain_pool(id: PoolId) -> Result<(), Error>;

    }

    forward! { cluster:
        /// Sets the view of the store's nodes. Only the first call has an effect.
        pub fn set_cluster(cluster: Arc<dyn ClusterView>);
        /// Returns the state of the store's nodes, or `None` if it runs on one machine.
        pub fn cluster_report() -> Option<ClusterReport>;
        /// Returns where the drives are, without accessing one.
        pub fn locations() -> Locations;
    }

    forward! { redundancy:
        /// Returns how safe the data is, from memory. A disk that was removed a moment ago may still count.
        pub fn redundancy() -> Redundancy;
        /// Returns how safe the data is, apart from the writes of the last `recent`.
        pub fn redundancy_apart_from(recent: Duration) -> Redundancy;
        /// Returns how safe the data is, after checking that each drive's directory still holds the drive.
        pub async fn check_redundancy() -> Redundancy;
    }

    forward! { damage:
        /// Lists up to `limit` versions whose data is lost, grouped by bucket. `after` is the `next` of the previous page.
        ///
        /// # Errors
        /// [`Error::Unavailable`] without a read quorum.
        pub async fn lost_versions(after: Option<&str>, limit: usize) -> Result<LostPage, Error>;
        /// Makes the healer check the damaged and lost versions now. It removes those from the list that are intact again,
        /// overwritten or deleted.
        pub fn review_damage();
    }

    forward! { forecaster:
        /// Returns the time since the store started or, on several nodes, since the last takeover.
        pub fn uptime() -> std::time::Duration;
        pub(crate) fn capacity_forecast(pools: &[PoolStatus]) -> Option<CapacityForecast>;

    }

    forward! { encryptor:
        /// Reloads the master key file, if one is configured. Problems with the keys are saved for `isthmus status`. If the
        /// file cannot be read, the keys that were loaded before stay in use.
        ///
        /// # Errors
        /// [`Error::Unavailable`] if too few drives answer to check the keys' fingerprints. A new key cannot be used for
        /// encryption until that check succeeds.
        pub async fn read_master_keys() -> Result<(), Error>;
    }

    forward! { audit:
        /// Records committed changes on the audit line of the request that this task serves. Outside a request they get a line
        /// of their own, with `source` as its origin.
        pub fn audit_changes(source: &str, changes: Vec<String>);
        /// Writes a line to the audit log, if the store has one.
        pub fn audit(entry: &AuditEntry);

    }
}
