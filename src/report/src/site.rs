//! The status report of a site: peers, links, rejected resources, store, journal and certificates.
//!
//! The types are plain data, filled in by the replicator. They are the source for `isthmus status`, the status page,
//! the metrics and the status of Kubernetes resources.
use super::cause::{Failure, JournalCause, PeerCause};
use super::consistency::Consistency;
use super::consumer::ConsumerReport;
use super::link::{BlockedIncoming, LinkReport};
use super::migration::MigrationReport;
use super::problems::{ProblemReport, Problems};
use super::redundancy::RedundancyReport;
use super::scan::ScanReport;
use crate::link::complete_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_drive::HealingStage;
use storage_protocol::cluster::ClusterReport;
use storage_protocol::forecast::CapacityForecast;
use storage_protocol::health::{DeadBytes, DriveHealth, ShownCertificate, StoreHealth};
use storage_protocol::passes::PassStatus;
use storage_protocol::pools::PoolReport;
use storage_protocol::quota::BucketUsage;

/// The state of a peer at one moment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PeerReport {
    pub peer: String,
    pub site: String,
    pub endpoint: String,
    pub is_up: bool,
    /// Round trip of the last ping in milliseconds; absent while the peer is down.
    pub rtt_ms: Option<f64>,
    /// How far the peer's clock is ahead of this site's, in milliseconds, accurate to half a round trip. Absent while
    /// the peer is down.
    #[serde(default)]
    pub clock_offset_ms: Option<i64>,
    /// When the peer's certificate expires, in Unix milliseconds; absent while the peer is down.
    #[serde(default)]
    pub certificate_until: Option<u64>,
    /// When the peer was last connected, in Unix milliseconds, or the current time while it is up. Absent if it has not been
    /// connected since the process started.
    #[serde(default)]
    pub last_seen: Option<u64>,
    pub last_error: Option<String>,
    /// The cause of `last_error`. Only the process that made the report knows it.
    #[serde(skip)]
    pub cause: PeerCause,
    /// The kind of S3 server at an external target; absent for an isthmus peer.
    #[serde(default)]
    pub dialect: Option<String>,
    /// Protocol features of this version that the peer does not support, and the capabilities that its store lacks. Only the
    /// latter are listed while the peer is down.
    #[serde(default)]
    pub lacks: Vec<String>,
}

/// The last failover drill that this site has completed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LastDrill {
    pub id: String,
    pub peer: String,
    /// The type of drill: `partition`, `site-loss` or `switchover`.
    pub kind: String,
    /// The result: `PASS`, `FAIL` or `ABORTED`.
    pub verdict: String,
    /// When the drill ended, in Unix milliseconds.
    pub ended_at: u64,
}

/// The progress of a resync from the peers after the local store lost data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RefillReport {
    /// When the loss was noticed, in Unix milliseconds.
    pub since: u64,
    /// Versions originally written at this site that were restored since the process started.
    pub versions: u64,
    /// The steps that remain before the resync is complete, as one message each.
    pub waits_for: Vec<String>,
}

/// The full status report of a site, as seen by one process.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SiteReport {
    pub site: String,
    pub peers: Vec<PeerReport>,
    pub links: Vec<LinkReport>,
    /// The links of peers that cannot replicate to this site because of a local bucket.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocked_incoming: Vec<BlockedIncoming>,
    #[schemars(with = "Vec<ProblemReport>")]
    pub problems: Problems,
    /// The migrations from other stores.
    #[serde(default)]
    pub migrations: Vec<MigrationReport>,
    /// The state of the rules that have a deciding site or replicate synchronously.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guarantees: Vec<super::guarantee::GuaranteeReport>,
    /// The number of write conflicts detected since the process started.
    pub conflicts: u64,
    /// The number of frames from peers that were rejected since the process started.
    pub frames_refused: u64,
    /// Why the local store is unreachable; absent if it is reachable.
    pub store_error: Option<String>,
    /// The resync in progress after the local store lost data, if any.
    #[serde(default)]
    pub refill: Option<RefillReport>,
    /// The state of the local store; absent if unknown.
    #[serde(default)]
    pub store: Option<StoreReport>,
    /// Why `store` is absent, if the store did not answer or its last answer is too old.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store_unknown: Option<String>,
    /// The URL of the site's external store; absent for the bundled store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_store: Option<String>,
    /// The scans and events of the external buckets that this site reads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scans: Vec<ScanReport>,
    /// Size of the journal; absent while it is not known.
    #[serde(default)]
    pub journal: Option<JournalReport>,
    /// The validity period of the peer listener's certificate; absent if no certificate is loaded.
    #[serde(default)]
    pub certificate: Option<Validity>,
    /// The identity (URI) in the peer listener's certificate; absent if it has none.
    #[serde(default)]
    pub certificate_uri: Option<String>,
    /// The validity period of whichever CA bundle expires first, among those that the peer listener trusts. Absent if there
    /// is none.
    #[serde(default)]
    pub authorities: Option<Validity>,
    /// All other certificates that this process or its store uses.
    #[serde(default)]
    pub other_certificates: Vec<OtherCertificate>,
    /// Change feed consumers that no active rule uses. The store retains the changes that they have not read.
    #[serde(default)]
    pub unneeded_consumers: Vec<ConsumerReport>,
    /// The last completed drill; absent if no report of one is stored.
    #[serde(default)]
    pub last_drill: Option<LastDrill>,
    /// Whether the replica that each outgoing link writes is consistent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consistency: Vec<Consistency>,
    /// The background pass of each kind that is due first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub passes: Vec<PassStatus>,
    /// Whether `store_error` arose in the TLS handshake or the certificate check. Only the process that made the report
    /// knows it.
    #[serde(skip)]
    pub has_store_tls_failed: bool,
    /// The journal error that stops the site or one of its links. Other processes see it as a condition in `problems`.
    #[serde(skip)]
    pub journal_failure: Option<Failure<JournalCause>>,
}

/// The state of the local store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StoreReport {
    /// The drives of all pools that hold data.
    pub drives: Vec<DriveReport>,
    /// The number of drives that must store a write before it is acknowledged; 0 if unknown. Each erasure set has
    /// its own, and this is the largest.
    #[serde(default)]
    pub write_quorum: u32,
    /// Writes acknowledged before every drive had stored them, since the store started.
    pub below_target: u64,
    /// The certificates of the store's listeners, if the store runs in another process.
    #[serde(default)]
    pub certificates: Vec<OtherCertificate>,
    /// Why the store considers its machine's clock wrong; absent if the clock is plausible.
    #[serde(default)]
    pub clock_doubt: Option<String>,
    /// One message for each problem with the encryption master keys.
    #[serde(default)]
    pub key_troubles: Vec<String>,
    /// A problem with the users, groups or policies that needs manual action, if any.
    #[serde(default)]
    pub accounts_trouble: Option<String>,
    /// One message for each notification target that rejects events, with the reason.
    #[serde(default)]
    pub event_troubles: Vec<String>,
    /// One message for each failing storage tier, with the reason.
    #[serde(default)]
    pub tier_troubles: Vec<String>,
    /// One message for each inventory report that cannot be written, with the reason.
    #[serde(default)]
    pub inventory_troubles: Vec<String>,
    /// The usage of each bucket; empty if there are no buckets or the usage is unknown.
    #[serde(default)]
    pub buckets: Vec<BucketReport>,
    /// Why the usage of the buckets is unknown; absent if it is known, or if the store is too old to say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage_error: Option<String>,
    /// Space that has not been reclaimed yet; absent if the store is too old to report it.
    #[serde(default)]
    pub dead: Option<DeadReport>,
    /// How many more drives may fail.
    pub redundancy: RedundancyReport,
    /// The state of the nodes; absent if the store runs on one machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterReport>,
    /// All pools that the store has or had.
    #[serde(default)]
    pub pools: Vec<PoolReport>,
    /// Why the store refuses all requests; absent unless a pool is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pools_problem: Option<String>,
    /// Why the store cannot apply the pools in its configuration file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool_configuration_error: Option<String>,
    /// When the store will be full; absent if its space is unknown, or the store is too old to report it.
    #[serde(default)]
    pub forecast: Option<CapacityForecast>,
}

/// Bytes on all drives that no version uses but that are not reclaimed yet, by cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeadReport {
    /// Bytes that are waiting for log compaction.
    pub log_bytes: u64,
    /// Bytes of deleted versions that are kept because another site may have locked the version (Object Lock) before it
    /// received the delete. Such a lock restores the version.
    pub lock_bytes: u64,
    /// Bytes of deleted versions that were still being read.
    pub reader_bytes: u64,
}

/// The usage and quota of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BucketReport {
    pub bucket: String,
    /// Number of versions, excluding delete markers.
    pub objects: u64,
    /// Total size of all versions.
    pub bytes: u64,
    /// The quota on the number of versions, if any.
    pub quota_objects: Option<u64>,
    /// The quota on the total size, if any.
    pub quota_bytes: Option<u64>,
}

impl BucketReport {
    /// Returns the used fraction of whichever quota is closer to its limit, or `None` without a quota.
    pub fn used(&self) -> Option<f64> {
        let part = |has: u64, most: Option<u64>| most.map(|most| has as f64 / most.max(1) as f64);
        part(self.objects, self.quota_objects).into_iter().chain(part(self.bytes, self.quota_bytes)).reduce(f64::max)
    }
}

/// The state of one drive.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DriveReport {
    /// The drive's number in the store. Pool 1 counts from 0, pool 2 from 2000, and so on.
    pub drive: u32,
    /// Why the drive is offline; absent while it is online.
    pub offline: Option<String>,
    /// The healing in progress; absent if the drive is in sync or cannot be healed.
    #[serde(default)]
    pub healing: Option<HealingReport>,
    /// Why the drive counts as slow; absent if it answers promptly.
    #[serde(default)]
    pub slow: Option<String>,
    pub free_bytes: u64,
    pub total_bytes: u64,
}

/// The healing progress of a drive that may be missing data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HealingReport {
    /// `compared` (being checked for missed writes), `catching up` (receiving missed writes) or `filled` (being
    /// rebuilt).
    pub stage: String,
    pub percent: f64,
    /// Estimated seconds remaining; absent if there is no estimate yet.
    pub seconds_left: Option<u64>,
}

impl HealingReport {
    /// Returns the healing stage for display: `checking`, `catching up` or `rebuilding`. JSON and metrics use the `stage`
    /// field.
    pub fn state(&self) -> &str {
        match HealingStage::by_name(&self.stage) {
            Some(HealingStage::Compared) => "checking",
            Some(HealingStage::Filled) => "rebuilding",
            Some(HealingStage::CatchingUp) | None => &self.stage,
        }
    }

    /// Whether the drive is known to be missing data.
    pub fn lacks_data(&self) -> bool {
        self.stage != HealingStage::Compared.name()
    }
}

impl DriveReport {
    /// Whether the drive is new and being rebuilt. It then accepts writes, but is listed as offline because it does not
    /// count towards the read quorum yet.
    pub fn is_rebuilding(&self) -> bool {
        self.offline.is_some() && self.healing.as_ref().is_some_and(HealingReport::lacks_data)
    }

    /// Whether the drive is online, but slow.
    pub fn is_slow(&self) -> bool {
        self.offline.is_none() && self.slow.is_some()
    }
}

impl StoreReport {
    /// How many drives accept requests.
    pub fn online(&self) -> usize {
        self.drives.iter().filter(|d| d.offline.is_none()).count()
    }

    /// Returns the healing of a drive, unless it concerns only the writes of the last few seconds. A busy store has such
    /// drives all the time, and they do not reduce its redundancy.
    pub fn healing_of<'a>(&self, drive: &'a DriveReport) -> Option<&'a HealingReport> {
        let is_full = match self.place_of(drive).filter(|_| self.has_several_sets()) {
            Some((_, set)) => set.tolerated_failures == Some(set.parity),
            None => self.redundancy.is_full(),
        };
        drive.healing.as_ref().filter(|_| drive.offline.is_some() || !is_full)
    }

    /// Names the slow drives, such as `drives 1, 3 are slow`, or returns `None` if there are none.
    pub fn slow_drives(&self) -> Option<String> {
        let slow = self.drives.iter().filter(|drive| drive.is_slow());
        match &slow.map(|drive| drive.drive.to_string()).collect::<Vec<_>>()[..] {
            [] => None,
            [one] => Some(format!("drive {one} is slow")),
            several => Some(format!("drives {} are slow", several.join(", "))),
        }
    }
}

impl From<StoreHealth> for StoreReport {
    fn from(health: StoreHealth) -> Self {
        let drive = |d: DriveHealth| {
            let DriveHealth { slot, offline, healing, slow, free_bytes, total_bytes } = d;
            let healing = healing.map(|healing| HealingReport {
                stage: healing.stage.name().into(),
                percent: f64::from(healing.permille) / 10.0,
                seconds_left: healing.seconds_left,
            });
            DriveReport { drive: slot, offline, healing, slow, free_bytes, total_bytes }
        };
        let certificate = |c: ShownCertificate| OtherCertificate {
            whose: format!("store: {}", c.whose),
            holds: (c.from_millis, c.until_millis).into(),
        };
        let bucket = |b: BucketUsage| {
            let BucketUsage { bucket, objects, bytes, quota } = b;
            BucketReport { bucket, objects, bytes, quota_objects: quota.objects, quota_bytes: quota.bytes }
        };
        StoreReport {
            drives: health.drives.into_iter().map(drive).collect(),
            write_quorum: health.write_quorum,
            below_target: health.below_target,
            certificates: health.certificates.into_iter().map(certificate).collect(),
            clock_doubt: health.clock_doubt,
            key_troubles: health.key_troubles,
            accounts_trouble: health.accounts_trouble,
            event_troubles: health.event_troubles,
            tier_troubles: health.tier_troubles,
            inventory_troubles: health.inventory_troubles,
            buckets: health.buckets.into_iter().map(bucket).collect(),
            usage_error: health.usage_error,
            redundancy: health.redundancy.unwrap_or_default().into(),
            cluster: health.cluster,
            pools: health.pools,
            pools_problem: health.pools_problem,
            pool_configuration_error: health.pool_configuration_error,
            forecast: health.forecast,
            dead: health.dead.map(|DeadBytes { in_logs, kept }| DeadReport {
                log_bytes: in_logs,
                lock_bytes: kept.for_locks,
                reader_bytes: kept.for_readers,
            }),
        }
    }
}

/// The size of the journal, counted once a minute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JournalReport {
    /// The number of rows in each journal table. `link_row` holds failed versions, and `version_map` holds the IDs of
    /// versions at external S3 targets.
    pub rows: BTreeMap<String, u64>,
    /// Free bytes on the file system that holds the SQLite journal. Absent for a PostgreSQL journal.
    pub free_bytes: Option<u64>,
}

/// A certificate other than the peer listener's, such as that of the S3 listener or of the private API client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OtherCertificate {
    /// The certificate's owner as written in messages, such as `the S3 listener's`.
    pub whose: String,
    pub holds: Validity,
}

/// A function that returns the certificates that this process currently uses, except that of the peer listener.
pub type OtherCertificates = Arc<dyn Fn() -> Vec<OtherCertificate> + Send + Sync>;

/// The period in which a certificate is valid, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Validity {
    pub issued_at: u64,
    pub expires_at: u64,
}

impl From<(u64, u64)> for Validity {
    fn from((issued_at, expires_at): (u64, u64)) -> Self {
        Validity { issued_at, expires_at }
    }
}

impl Validity {
    /// Whether less than a quarter of the period is left. The certificate should have been renewed by then.
    pub fn is_late(&self, now: u64) -> bool {
        let (left, life) = (self.expires_at.saturating_sub(now), self.expires_at.saturating_sub(self.issued_at));
        left < life / 4
    }
}

impl SiteReport {
    /// Whether the links that this process owns have nothing left to send.
    pub fn is_drained(&self) -> bool {
        let mut owned = self.links.iter().filter(|l| !l.is_standby());
        owned.all(|l| l.backlog_versions == Some(0) && l.retry_versions == 0 && l.parked_versions == 0)
    }

    /// Adds the measurements of the links that other processes own.
    pub fn complete_links(&mut self, others: &[LinkReport]) {
        complete_all(&mut self.links, others);

        let standby = self.links.iter().filter(|link| link.is_standby());
        let standby = BTreeMap::from_iter(standby.map(|link| ((&link.rule, &link.peer), link)));
        for replica in &mut self.consistency {
            if let Some(&link) = standby.get(&(&replica.rule, &replica.peer)) {
                replica.date(link);
            }
        }
    }
}

/// The state of the Kubernetes leader election, as last seen by this process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub is_ours: bool,
    /// Holder of the Lease; empty while it is not known.
    pub holder: String,
    /// How often the Lease has changed its holder.
    pub transitions: i64,
}
