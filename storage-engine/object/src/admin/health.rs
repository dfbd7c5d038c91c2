//! The store's health report: drives, redundancy, certificates and clock. It is only used for monitoring.
use super::pool_admin::pool_configuration_error;
use super::pools::PoolReport;
use crate::cluster::ClusterReport;
use crate::{BucketUsage, CapacityForecast, Objects, Redundancy};
use std::time::Duration;
use storage_core::metrics::kept::KeptBytes;
use storage_drive::{DriveStatus, Healing};
use tokio::time::timeout;

/// How long a health report waits for the usage of the buckets. Listing them needs the drives, and the report matters most
/// when they do not answer.
const USAGE_WAIT_MAX: Duration = Duration::from_secs(3);

/// A snapshot of a store's health.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreHealth {
    /// The drives of all pools that hold data.
    pub drives: Vec<DriveHealth>,
    /// The write quorum: how many drives must store a write before it is acknowledged. 0 if an older release did not
    /// report it. Each erasure set has its own, and this is the largest.
    pub write_quorum: u32,
    /// The number of writes since startup that were acknowledged although at least one drive did not store their metadata or
    /// shard.
    pub below_target: u64,
    /// The TLS certificates of the store's listeners.
    pub certificates: Vec<ShownCertificate>,
    /// Why the store distrusts the system clock, or `None` if it trusts it.
    pub clock_doubt: Option<String>,
    /// Problems with the master keys, one message each.
    pub key_troubles: Vec<String>,
    /// A problem with the users, groups or policies that an operator must fix, if there is one.
    pub accounts_trouble: Option<String>,
    /// One error message for each notification target that is not accepting events.
    pub event_troubles: Vec<String>,
    /// One error message for each storage tier that is failing.
    pub tier_troubles: Vec<String>,
    /// One error message for each inventory report that cannot be written.
    pub inventory_troubles: Vec<String>,
    /// The usage of each bucket. Empty if there are no buckets or the usage is unknown.
    pub buckets: Vec<BucketUsage>,
    /// Why the usage of the buckets could not be determined, if that is so. Older releases do not report it.
    pub usage_error: Option<String>,
    /// The space that deleted data still occupies. `None` if an older release did not report it.
    pub dead: Option<DeadBytes>,
    /// How many more drives may fail. `None` if an older release did not report it.
    pub redundancy: Option<Redundancy>,
    /// The state of the nodes, or `None` if the store runs on one machine.
    pub cluster: Option<ClusterReport>,
    /// All pools that the store has or had. Empty if an older release did not report them.
    pub pools: Vec<PoolReport>,
    /// Why the store refuses all requests, if a pool is missing.
    pub pools_problem: Option<String>,
    /// Why the store cannot apply the pools in its configuration file.
    pub pool_configuration_error: Option<String>,
    /// When the store will be full. `None` if its space is unknown, or an older release did not report it.
    pub forecast: Option<CapacityForecast>,
}

/// The approximate space, summed over all drives, taken by data that no version references any more. Data deleted within the
/// last minute is not included yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeadBytes {
    /// The bytes of deleted data in log segments that have not been compacted yet.
    pub in_logs: u64,
    pub kept: KeptBytes,
}

/// A TLS certificate that one of the store's listeners presents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShownCertificate {
    /// The listener that presents the certificate, as text for messages, such as `the S3 listener's`.
    pub whose: String,
    /// The start of the certificate's validity, in Unix milliseconds.
    pub from_millis: u64,
    /// The end of the certificate's validity, in Unix milliseconds.
    pub until_millis: u64,
}

/// The health of one drive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DriveHealth {
    /// The drive's number in the store. Pool 1 counts from 0, pool 2 from 2000, and so on.
    pub slot: u32,
    /// Why the drive is offline, or `None` if it is online.
    pub offline: Option<String>,
    /// Why the drive counts as slow, or `None` if it keeps up with the other drives. A slow drive is online.
    pub slow: Option<String>,
    /// The progress of the drive's rebuild or catch-up, or `None` if it is not being healed.
    pub healing: Option<Healing>,
    pub free_bytes: u64,
    pub total_bytes: u64,
}

pub(super) async fn health(objects: &Objects) -> StoreHealth {
    let (buckets, usage_error) = match timeout(USAGE_WAIT_MAX, objects.last_usage()).await {
        Ok(Ok(buckets)) => (buckets, None),
        Ok(Err(error)) => (Vec::new(), Some(error.to_string())),
        Err(_) => (Vec::new(), Some(format!("the drives did not answer within {} s", USAGE_WAIT_MAX.as_secs()))),
    };
    // The drives' states are read after the check, so that they are at least as recent as the redundancy.
    let redundancy = Some(objects.check_redundancy().await);
    StoreHealth { buckets, usage_error, redundancy, ..store_health(objects) }
}

pub(super) fn store_health(objects: &Objects) -> StoreHealth {
    let pools = objects.pools();
    let sets = || pools.iter().filter(|pool| pool.state.holds_data()).flat_map(|pool| &pool.sets);
    let (mut drives, mut in_logs) = (Vec::new(), 0);
    for (slot, drive) in sets().flat_map(|set| (set.first_drive as u32..).zip(&set.drives)) {
        let (free_bytes, total_bytes) = drive.space();
        let DriveStatus { offline, slow, healing, dead_log_bytes, .. } = drive.health();
        in_logs += dead_log_bytes;
        drives.push(DriveHealth { slot, offline, slow, healing, free_bytes, total_bytes });
    }
    StoreHealth {
        drives,
        write_quorum: sets().map(|set| set.quorum.write() as u32).max().unwrap_or_default(),
        below_target: objects.metrics().snapshot().commits_below_target,
        certificates: Vec::new(),
        clock_doubt: objects.clock_doubt().map(|doubt| doubt.to_string()),
        key_troubles: objects.keys().held().troubles.clone(),
        accounts_trouble: objects.accounts_trouble(),
        event_troubles: objects.event_troubles(),
        tier_troubles: objects.0.tiers.troubles.sentences(),
        inventory_troubles: objects.0.problems.inventories.sentences(),
        buckets: Vec::new(),
        usage_error: None,
        dead: Some(DeadBytes { in_logs, kept: objects.metrics().kept.sum() }),
        redundancy: Some(objects.redundancy()),
        cluster: objects.cluster_report(),
        pools: pools.iter().map(PoolReport::from).collect(),
        pools_problem: objects.pools_problem(),
        pool_configuration_error: pool_configuration_error(objects).map(|error| error.message),
        forecast: objects.capacity_forecast(&pools),
    }
}

#[cfg(test)]
mod tests {
    use crate::fixture::{Set, body};
    use crate::{Error, NewObject, Versioning};

    #[tokio::test]
    async fn it_shows_whether_enough_drives_are_there_for_a_write() {
        let set = Set::new();
        let objects = set.start();
        objects.create_bucket("bucket", Versioning::Enabled).await.expect("four drives answer");
        for (offline, is_written) in [(0, true), (1, true), (2, false)] {
            set.drives[..offline].iter().for_each(|drive| drive.set_offline(true));
            let written = objects.put("bucket", "k", NewObject::default(), body("x")).await;
            assert!(written.is_ok() || matches!(written, Err(Error::Unavailable(_))), "{written:?}");
            let health = objects.store_health();
            let online = health.drives.iter().filter(|drive| drive.offline.is_none()).count();
            assert_eq!(
                (written.is_ok(), online >= health.write_quorum as usize),
                (is_written, is_written),
                "{health:?}"
            );
        }
    }
}
