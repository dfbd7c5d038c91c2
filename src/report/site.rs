//! What a process reports about its site: peers, links, documents that are not in force, store, journal and
//! certificates.
//!
//! These are plain values that decide nothing. `replicator.rs` fills them in. `isthmus status`, the status page, the
//! metrics and the status of Kubernetes objects are made from them.
use super::consumer::ConsumerReport;
use super::link::LinkReport;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_engine::api::{DeadBytes, DriveHealth, ShownCertificate, StoreHealth};
use storage_engine::drive::HealingStage;
use storage_engine::object::BucketUsage;

/// The state of a peer at one moment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PeerReport {
    pub peer: String,
    pub site: String,
    pub endpoint: String,
    pub is_up: bool,
    /// Round trip of the last ping in milliseconds; absent while the peer is down.
    pub rtt_ms: Option<f64>,
    /// How far its clock is ahead of this site's, in milliseconds; accurate to half a round trip. Absent while the peer
    /// is down.
    #[serde(default)]
    pub clock_offset_ms: Option<i64>,
    /// When its certificate expires, in Unix milliseconds; absent while the peer is down.
    #[serde(default)]
    pub certificate_until: Option<u64>,
    /// When it was last connected, in Unix milliseconds; the present time while it is up. Absent if it has not been
    /// connected since the process started.
    #[serde(default)]
    pub last_seen: Option<u64>,
    pub last_error: Option<String>,
    /// The dialect of an S3 endpoint; absent for another site.
    #[serde(default)]
    pub dialect: Option<String>,
    /// Abilities of this build that the peer's build lacks; empty while the peer is down.
    #[serde(default)]
    pub lacks: Vec<String>,
}

/// A document that is not in force, and why.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProblemReport {
    pub document: String,
    /// File and line, or field.
    pub place: String,
    pub reason: String,
    pub message: String,
}

/// The last failover drill that this site has completed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastDrill {
    pub id: String,
    pub peer: String,
    /// partition, site-loss, switchover.
    pub kind: String,
    /// PASS, FAIL, ABORTED.
    pub verdict: String,
    /// In Unix milliseconds.
    pub ended_at: u64,
}

/// The progress of a store that has lost data and gets it back from the peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefillReport {
    /// When the loss was noticed, in Unix milliseconds.
    pub since: u64,
    /// Versions of this site itself that came back since the process started.
    pub versions: u64,
    /// What its end waits for, in sentences.
    pub waits_for: Vec<String>,
}

/// Everything that a process reports about its site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SiteReport {
    pub site: String,
    pub peers: Vec<PeerReport>,
    pub links: Vec<LinkReport>,
    pub problems: Vec<ProblemReport>,
    /// Conflicts seen since the process started.
    pub conflicts: u64,
    /// Frames of peers refused since the process started.
    pub frames_refused: u64,
    /// Why the own store cannot be reached; absent while it can.
    pub store_error: Option<String>,
    /// The own store has lost data and is being filled again; absent otherwise.
    #[serde(default)]
    pub refill: Option<RefillReport>,
    /// State of the own store; absent while it is not known.
    #[serde(default)]
    pub store: Option<StoreReport>,
    /// Size of the journal; absent while it is not known.
    #[serde(default)]
    pub journal: Option<JournalReport>,
    /// Validity of the peer listener's certificate; absent if that has no identity.
    #[serde(default)]
    pub certificate: Option<Validity>,
    /// The identity (URI) in the peer listener's certificate; absent if it has none.
    #[serde(default)]
    pub certificate_uri: Option<String>,
    /// Validity of the CA bundle that expires first, of those the peer listener trusts; absent if there is none.
    #[serde(default)]
    pub authorities: Option<Validity>,
    /// All other certificates that this process or its store uses.
    #[serde(default)]
    pub other_certificates: Vec<OtherCertificate>,
    /// Consumers of the own store's feeds that no rule in force needs. The store keeps what they have not read.
    #[serde(default)]
    pub unneeded_consumers: Vec<ConsumerReport>,
    /// The last completed drill; absent if no report of one is stored.
    #[serde(default)]
    pub last_drill: Option<LastDrill>,
}

/// The state of the own store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StoreReport {
    pub drives: Vec<DriveReport>,
    /// How many drives must take a write before it is answered; 0: not known.
    #[serde(default)]
    pub write_quorum: u32,
    /// Records that were acked while a drive lacked them or their shard, since the store's process started.
    pub below_target: u64,
    /// The certificates of its listeners, if the store runs in another process.
    #[serde(default)]
    pub certificates: Vec<OtherCertificate>,
    /// Why it does not believe the clock of its machine; absent while it does.
    #[serde(default)]
    pub clock_doubt: Option<String>,
    /// What is wrong with the master keys of its encryption, a sentence each.
    #[serde(default)]
    pub key_troubles: Vec<String>,
    /// What a person must mend in its users, groups and policies; absent: nothing.
    #[serde(default)]
    pub accounts_trouble: Option<String>,
    /// Which receivers refuse events, and why, a sentence each.
    #[serde(default)]
    pub event_troubles: Vec<String>,
    /// The same for tiers that fail.
    #[serde(default)]
    pub tier_troubles: Vec<String>,
    /// The same for inventories that cannot be written.
    #[serde(default)]
    pub inventory_troubles: Vec<String>,
    /// What each bucket has; empty if there is none, or it is not known.
    #[serde(default)]
    pub buckets: Vec<BucketReport>,
    /// Absent if the store is of an earlier release.
    #[serde(default)]
    pub dead: Option<DeadReport>,
}

/// Bytes on all drives together that no version needs, by what holds them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadReport {
    /// They wait for the compaction of their part of a log.
    pub log_bytes: u64,
    /// An object lock may still make their delete void.
    pub lock_bytes: u64,
    /// Somebody was reading them.
    pub reader_bytes: u64,
}

/// What a bucket has, and what it may have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketReport {
    pub bucket: String,
    /// Versions, without delete markers.
    pub objects: u64,
    /// Bytes of all its versions.
    pub bytes: u64,
    /// Most objects it may have; absent: no limit.
    pub quota_objects: Option<u64>,
    /// Most bytes it may have; absent: no limit.
    pub quota_bytes: Option<u64>,
}

impl BucketReport {
    /// The greatest part of its quota that is used; `None`: it has none.
    pub fn used(&self) -> Option<f64> {
        let part = |has: u64, most: Option<u64>| most.map(|most| has as f64 / most.max(1) as f64);
        part(self.objects, self.quota_objects).into_iter().chain(part(self.bytes, self.quota_bytes)).reduce(f64::max)
    }
}

/// The state of one of its drives.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DriveReport {
    /// Index in its set, 0-based.
    pub drive: u32,
    /// Why it accepts no requests; absent while it is online.
    pub offline: Option<String>,
    /// What is being done for it; absent while it is whole, and if nothing can be done.
    #[serde(default)]
    pub healing: Option<HealingReport>,
    pub free_bytes: u64,
    pub total_bytes: u64,
}

/// What is being done for a drive that is not known to be whole.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HealingReport {
    /// `compared`: it may lack something; `catching up`: it gets what it missed; `filled`: it is new and gets everything.
    pub stage: String,
    pub percent: f64,
    /// Seconds it still takes; absent while nobody can say.
    pub seconds_left: Option<u64>,
}

impl HealingReport {
    /// Returns the stage as people read it: `checking`, `catching up` or `rebuilding`. JSON and metrics keep `stage`.
    pub fn state(&self) -> &str {
        match HealingStage::by_name(&self.stage) {
            Some(HealingStage::Compared) => "checking",
            Some(HealingStage::Filled) => "rebuilding",
            Some(HealingStage::CatchingUp) | None => &self.stage,
        }
    }

    /// Whether the drive is known to lack something.
    pub fn lacks_data(&self) -> bool {
        self.stage != HealingStage::Compared.name()
    }
}

impl StoreReport {
    /// How many drives accept requests.
    pub fn online(&self) -> usize {
        self.drives.iter().filter(|d| d.offline.is_none()).count()
    }
}

impl From<StoreHealth> for StoreReport {
    fn from(health: StoreHealth) -> Self {
        let drive = |d: DriveHealth| {
            let DriveHealth { slot, offline, healing, free_bytes, total_bytes } = d;
            let healing = healing.map(|healing| HealingReport {
                stage: healing.stage.name().into(),
                percent: f64::from(healing.permille) / 10.0,
                seconds_left: healing.seconds_left,
            });
            DriveReport { drive: slot, offline, healing, free_bytes, total_bytes }
        };
        let certificate = |c: ShownCertificate| OtherCertificate {
            whose: format!("its store's: {}", c.whose),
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
            dead: health.dead.map(|DeadBytes { in_logs, kept }| DeadReport {
                log_bytes: in_logs,
                lock_bytes: kept.for_locks,
                reader_bytes: kept.for_readers,
            }),
        }
    }
}

/// The size of the journal, counted once a minute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalReport {
    /// Rows by table: `link_row` has the versions that failed, `version_map` the ids of versions at S3 endpoints.
    pub rows: BTreeMap<String, u64>,
    /// Free bytes on the file system of its file; absent if the journal is in a database server.
    pub free_bytes: Option<u64>,
}

/// A certificate other than the peer listener's: of another listener, or of the client of the store's private API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherCertificate {
    /// Whose certificate it is, as messages say it: `the S3 listener's`.
    pub whose: String,
    pub holds: Validity,
}

/// Returns the present certificates of this process, except the peer listener's.
pub type OtherCertificates = Arc<dyn Fn() -> Vec<OtherCertificate> + Send + Sync>;

/// The period in which a certificate is valid, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    fn pushed_here(&self) -> impl Iterator<Item = &LinkReport> {
        self.links.iter().filter(|l| l.state != "standby")
    }
    /// Whether the links that this process pushes have nothing left to send.
    pub fn is_drained(&self) -> bool {
        self.pushed_here().all(|l| l.backlog_versions == Some(0) && l.retry_versions == 0 && l.parked_versions == 0)
    }
}

/// Which process leads, as far as this one knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub is_ours: bool,
    /// Holder of the Lease; empty while it is not known.
    pub holder: String,
    /// How often the Lease has changed its holder.
    pub transitions: i64,
}
