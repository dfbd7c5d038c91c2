//! A store's health report: drives, redundancy, certificates and clock.
use crate::cluster::ClusterReport;
use crate::forecast::CapacityForecast;
use crate::pools::PoolReport;
use crate::quota::BucketUsage;
use storage_core::metrics::kept::KeptBytes;
use storage_drive::Healing;

/// A snapshot of a store's health.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreHealth {
    /// The drives of all pools that hold data.
    pub drives: Vec<DriveHealth>,
    /// The write quorum: how many drives must store a write before it is acknowledged. Each
    /// erasure set has its own, and this is the largest.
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
    /// Why the usage of the buckets could not be determined, if that is so.
    pub usage_error: Option<String>,
    /// The space that deleted data still occupies.
    pub dead: Option<DeadBytes>,
    /// How many more drives may fail. Every store sends it, and a message without it counts as an unknown redundancy.
    pub redundancy: Option<Redundancy>,
    /// The state of the nodes, or `None` if the store runs on one machine.
    pub cluster: Option<ClusterReport>,
    /// All pools that the store has or had.
    pub pools: Vec<PoolReport>,
    /// Why the store refuses all requests, if a pool is missing.
    pub pools_problem: Option<String>,
    /// Why the store cannot apply the pools in its configuration file.
    pub pool_configuration_error: Option<String>,
    /// When the store will be full. `None` if its space is unknown.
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

/// How safe the data of a store is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Redundancy {
    /// How many more drives may fail before an acknowledged version is lost, or `None` if that is not known. It is 0
    /// while a version is lost.
    pub tolerated_failures: Option<u32>,
    /// How many drives may fail in a store with full redundancy.
    pub parity: u32,
    /// The number of versions that the drives cannot reconstruct any more.
    pub lost_versions: u64,
    /// The number of readable versions with a damaged shard whose repair has not succeeded yet.
    pub damaged_versions: u64,
    /// Why the redundancy is unknown or not full, as a sentence fragment.
    pub reason: Option<String>,
}

impl Redundancy {
    /// Whether every acknowledged version is known to be intact on every drive, apart from very recent writes.
    pub fn is_full(&self) -> bool {
        self.tolerated_failures == Some(self.parity) && self.lost_versions == 0 && self.damaged_versions == 0
    }
}
