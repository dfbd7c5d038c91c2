//! Derives the replication status of a version from the progress that change feed consumers report.
//!
//! Nothing is stored per version. The replicator lists the [`Destination`]s of each bucket, and the consumer for each
//! destination reports its [`Progress`] as feed positions plus a short list of exceptions. A version has reached a
//! destination if its current state was logged before those positions. A change to its tags or retention logs it again,
//! which makes it pending again. `object/src/metadata/feed/delivery.rs` stores the reports and looks up log positions.
use super::Cursor;
use crate::clock::SKEW_MAX_MILLIS;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};
use storage_model::version::{Version, VersionId};

/// The maximum number of pending and failed versions that one [`Progress`] report lists. The list is written with every
/// commit of its consumer, and takes 10 KiB at this length.
pub const EXCEPTIONS_MAX: usize = 512;

/// The replication destinations of each bucket that has any, by bucket name.
pub type Destinations = BTreeMap<String, Vec<Destination>>;

crate::word_enum! {
    /// The value of the `x-amz-replication-status` header. With several destinations, the variant that is declared last
    /// takes precedence.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum ReplicationStatus {
        /// The version is a replica of one that was written at another store.
        Replica = "REPLICA",
        /// The destination has the version in its present state.
        Completed = "COMPLETED",
        /// The destination is not known to have the version in its present state.
        Pending = "PENDING",
        /// Replication of the version has failed. It is not sent again until an operator requests a retry.
        Failed = "FAILED",
    }
    /// Returns the status as it appears in the S3 header.
    pub fn name;
}

/// A filter that matches versions by key prefix and tags. A version must have all of the tags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectFilter {
    pub prefix: String,
    pub tags: BTreeMap<String, String>,
}

impl ObjectFilter {
    fn matches(&self, version: &Version) -> bool {
        let has = |(name, value)| version.tags.as_ref().and_then(|tags| tags.set.get::<String>(name)) == Some(value);
        version.key.starts_with(&self.prefix) && self.tags.iter().all(has)
    }
}

/// The versions that match one filter and none of the excluded ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    pub filter: ObjectFilter,
    pub excluded: Vec<ObjectFilter>,
}

impl Selection {
    pub fn contains(&self, version: &Version) -> bool {
        self.filter.matches(version) && !self.excluded.iter().any(|filter| filter.matches(version))
    }
}

/// A remote bucket to which some versions of a local bucket are replicated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// Identifies the destination together with its filters. A [`Progress`] with a different ID is ignored.
    pub id: String,
    /// The destination's name as shown to clients. It is unique within the source bucket.
    pub name: String,
    /// The name of the destination bucket.
    pub bucket: String,
    pub selection: Selection,
    /// User metadata names that exclude a version from replication to this destination.
    pub excluded_metadata: Vec<String>,
    pub priority: u32,
    pub is_suspended: bool,
    pub sends_delete_markers: bool,
    pub sends_existing: bool,
    /// The options that make writes wait for the destination, if it has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guarantees: Option<Guarantees>,
    /// The destination's site, if it writes to the bucket too and the deciding site is chosen automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writer: Option<OtherWriter>,
}

/// Another site whose conditional writes must exclude those of this site, although no rule names a deciding site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherWriter {
    /// The name of the replication rule.
    pub rule: String,
    /// The ID of the site.
    pub site: String,
    /// Whether the rule sends every write under its prefix. A site that gets only some cannot decide for this one.
    pub gets_every_write: bool,
}

/// The options of a destination that make writes wait for it, and what the store must know to apply them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guarantees {
    /// The name of the replication rule. The destinations of one rule are counted together.
    pub rule: String,
    /// The ID of the destination's site. It is empty for a placeholder, which stands for a rule whose options cannot take effect.
    pub site: String,
    /// Whether the versions of other sites are sent too.
    pub relays: bool,
    pub sends_version_deletes: bool,
    pub sends_tags: bool,
    pub sends_object_lock: bool,
    pub synchronous: Option<Synchronous>,
    /// The ID of the site that is configured to decide the conditional writes under the destination's prefix.
    pub deciding_site: Option<String>,
}

/// The settings of synchronous replication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Synchronous {
    /// Whether all destinations of the rule must have a write, instead of one.
    pub needs_all: bool,
    pub timeout_millis: u64,
    /// Whether a write succeeds after the timeout, instead of failing.
    pub continues: bool,
}

/// A consumer's report of which selected versions have reached its destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The [`Destination::id`] of the destination that this report is about.
    pub destination: String,
    /// The change feed positions up to which replication is complete. A version has been replicated if it was logged
    /// before all of these positions, unless another field of this report (such as `pending`) excludes it. If the list
    /// is empty, no version has been replicated.
    pub through: Vec<Cursor>,
    /// The [`fingerprint`]s of versions that are queued, in flight or retried.
    pub pending: BTreeSet<u64>,
    /// The [`fingerprint`]s of versions that the consumer has given up on.
    pub failed: BTreeSet<u64>,
    /// The backfill in progress, if the consumer is rereading older versions to send those that the destination may
    /// lack.
    pub backfill: Option<Backfill>,
    /// The point at which replication starts, if the consumer skips older versions.
    pub start: Option<Start>,
}

/// A second pass over the versions before a feed position, which sends those that the destination may lack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backfill {
    /// The change feed position at which the backfill ends. Later versions are replicated independently of it.
    pub until: Cursor,
    /// The change feed position that the backfill has reached, or `None` if its progress is not measured that way.
    pub through: Option<Cursor>,
    /// A filter for the versions that had already been replicated before the backfill began.
    pub sent: Option<Selection>,
}

/// The point in the change feed at which a consumer starts replicating. Older versions are skipped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// The start time in Unix milliseconds, by the consumer's clock. Versions last changed before it are not
    /// replicated.
    pub millis: u64,
    /// The consumer's change feed position at or after the start time, or `None` for the beginning of the feed. It is
    /// used for versions dated shortly after `millis`, because the clocks of the store and the consumer may differ.
    pub position: Option<Cursor>,
}

/// Where a version's current state was logged, relative to a change feed position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// Some drive logged the version before the position, so a reader at that position has received it.
    Before,
    /// No drive logged the version before the position.
    After,
    /// Not all drives have answered, or the position is not in this store's feed.
    Unknown,
}

/// Hashes a version's key and ID for the `pending` and `failed` lists of a [`Progress`]. A collision can only make a
/// replicated version appear unreplicated.
pub fn fingerprint(key: &str, id: VersionId) -> u64 {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc64Nvme);
    digest.update(id.as_bytes());
    digest.update(key.as_bytes());
    digest.finalize()
}

/// Returns the replication status of a version that this store wrote, or `None` if no destination selects it. `side`
/// tells whether the version was logged before or after a given change feed position.
///
/// # Source
/// Amazon S3 User Guide, "Getting replication status information": with several destinations the status is COMPLETED
/// only when all have the version, and FAILED if one has failed.
pub fn status<'a>(
    version: &Version,
    destinations: impl IntoIterator<Item = (&'a Destination, Option<&'a Progress>)>,
    side: &dyn Fn(&Cursor) -> Side,
) -> Option<ReplicationStatus> {
    let at = |(destination, progress): (&Destination, Option<&Progress>)| {
        let unknown = Some(ReplicationStatus::Pending);
        destination.selects(version).then(|| progress.map_or(unknown, |progress| progress.status(version, side)))?
    };
    destinations.into_iter().filter_map(at).max()
}

impl Destination {
    /// Whether this destination is only a placeholder. It receives nothing, and makes the store refuse the writes that a rule
    /// covers while that rule's options cannot take effect.
    pub fn is_placeholder(&self) -> bool {
        self.guarantees.as_ref().is_some_and(|guarantees| guarantees.site.is_empty())
    }

    fn selects(&self, version: &Version) -> bool {
        let has = |name: &String| version.birth.as_ref().is_some_and(|birth| birth.metadata.contains_key(name));
        self.selection.contains(version) && !self.excluded_metadata.iter().any(has)
    }
}

impl Progress {
    /// Copies the change feed position at which replication started from an earlier report, if that report has the same
    /// start time. This is needed because a consumer forgets the position when it restarts.
    pub fn keep_start_of(&mut self, earlier: &Progress) {
        if let (Some(start), Some(earlier)) = (&mut self.start, &earlier.start)
            && start.millis == earlier.millis
        {
            start.clone_from(earlier);
        }
    }

    /// Returns the replication status of a selected version, or `None` if the version is too old to be replicated.
    fn status(&self, version: &Version, side: &dyn Fn(&Cursor) -> Side) -> Option<ReplicationStatus> {
        let fingerprint = fingerprint(&version.key, version.id);
        if self.failed.contains(&fingerprint) {
            return Some(ReplicationStatus::Failed);
        }
        if self.pending.contains(&fingerprint) {
            return Some(ReplicationStatus::Pending);
        }
        match self.start.as_ref().map_or(Side::After, |start| start.side_of(version, side)) {
            Side::Before => return None,
            Side::Unknown => return Some(ReplicationStatus::Pending),
            Side::After => {}
        }
        let has_arrived = !self.through.is_empty()
            && self.through.iter().all(|position| side(position) == Side::Before)
            && self.backfill.as_ref().is_none_or(|backfill| backfill.is_done_with(version, side));
        Some(if has_arrived { ReplicationStatus::Completed } else { ReplicationStatus::Pending })
    }
}

impl Start {
    fn side_of(&self, version: &Version, side: &dyn Fn(&Cursor) -> Side) -> Side {
        match (version.max_hlc().millis().checked_sub(self.millis), &self.position) {
            (None, _) => Side::Before,
            (Some(later_millis), Some(position)) if later_millis < SKEW_MAX_MILLIS => side(position),
            (Some(_), _) => Side::After,
        }
    }
}

impl Backfill {
    fn is_done_with(&self, version: &Version, side: &dyn Fn(&Cursor) -> Side) -> bool {
        self.sent.as_ref().is_some_and(|sent| sent.contains(version))
            || self.through.as_ref().is_some_and(|position| side(position) == Side::Before)
            || side(&self.until) == Side::After
    }
}

impl Serialize for Cursor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Cursor {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = STANDARD.decode(String::deserialize(deserializer)?).map_err(serde::de::Error::custom)?;
        Ok(Cursor(bytes.into()))
    }
}

#[cfg(test)]
mod tests;
