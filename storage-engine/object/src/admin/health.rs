//! Assembles the store's health report, which is only used for monitoring.
use super::pool_admin::pool_configuration_error;
use super::pools::PoolReport;
use crate::Objects;
use std::time::Duration;
use storage_drive::DriveStatus;
pub use storage_protocol::health::{DeadBytes, DriveHealth, ShownCertificate, StoreHealth};
use tokio::time::timeout;

/// How long a health report waits for the usage of the buckets. Listing them needs the drives, and the report matters most
/// when they do not answer.
const USAGE_WAIT_MAX: Duration = Duration::from_secs(3);

pub(super) async fn health(objects: &Objects) -> StoreHealth {
    let (buckets, usage_error) = match timeout(USAGE_WAIT_MAX, objects.quotas.last_usage()).await {
        Ok(Ok(buckets)) => (buckets, None),
        Ok(Err(error)) => (Vec::new(), Some(error.to_string())),
        Err(_) => (Vec::new(), Some(format!("the drives did not answer within {} s", USAGE_WAIT_MAX.as_secs()))),
    };
    // The drives' states are read after the check, so that they are at least as recent as the redundancy.
    let redundancy = Some(objects.redundancy.check_redundancy().await);
    StoreHealth { buckets, usage_error, redundancy, ..store_health(objects) }
}

pub(super) fn store_health(objects: &Objects) -> StoreHealth {
    let pools = objects.pools.statuses();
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
        clock_doubt: objects.clock.doubt().map(|doubt| doubt.to_string()),
        key_troubles: objects.keys().held().troubles.clone(),
        accounts_trouble: objects.problems.accounts(),
        event_troubles: objects.problems.events(),
        tier_troubles: objects.tiers.troubles.sentences(),
        inventory_troubles: objects.problems.inventories.sentences(),
        buckets: Vec::new(),
        usage_error: None,
        dead: Some(DeadBytes { in_logs, kept: objects.metrics().kept.sum() }),
        redundancy: Some(objects.redundancy.current()),
        cluster: objects.cluster.cluster_report(),
        pools: pools.iter().map(PoolReport::from).collect(),
        pools_problem: objects.sets.pools_problem(),
        pool_configuration_error: pool_configuration_error(objects).map(|error| error.message),
        forecast: objects.forecaster.capacity_forecast(&pools),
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
        objects.buckets.create_bucket("bucket", Versioning::Enabled).await.expect("four drives answer");
        for (offline, is_written) in [(0, true), (1, true), (2, false)] {
            set.drives[..offline].iter().for_each(|drive| drive.set_offline(true));
            let written = objects.operations.put("bucket", "k", NewObject::default(), body("x")).await;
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
