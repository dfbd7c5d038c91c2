//! The metadata of a bucket: its ID, versioning state, Object Lock configuration and quota.
use super::lock::{DefaultRetention, check_is_future};
use super::migration::Migration;
use super::quota::Quota;
use super::team::StoredClaim;
use crate::{BucketLock, Error, Protection};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_core::shared_buckets::entry::{Generations, Register, Setting};
use storage_core::shared_buckets::{DEFAULT_DAYS, Effective, KeepSetting, Lengths, Source, Subject, UNLIMITED_DAYS};
use storage_core::team_buckets::Team;
use storage_model::record::BucketId;
use storage_model::version::guard::Retention;
use storage_model::version::{Encryption, Guards, Hlc, Order, Stamp};

/// Versioning state of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Versioning {
    Unversioned,
    Enabled,
    Suspended,
}

/// The metadata of a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket {
    pub id: BucketId,
    pub name: String,
    pub versioning: Versioning,
    /// Whether anybody has asked for versioning. Otherwise only replication or a recovery window has enabled it, if anything.
    pub is_versioning_requested: bool,
    /// Whether a window of an earlier release has enabled versioning. Clients have seen that, so it is still reported.
    pub has_earlier_versioning: bool,
    /// Whether the bucket accepts writes however much its recovery window keeps, because it was versioned or replicated
    /// without a window under an earlier release. That ends when a resource sets a length.
    pub has_soft_limit: bool,
    /// The Object Lock configuration, if it is enabled. Versioning is then enabled too.
    pub lock: Option<BucketLock>,
    pub quota: Quota,
    /// Whether the quota was set through the admin API, so that a configuration without a quota does not remove it.
    pub is_quota_managed: bool,
    /// The default encryption for new versions.
    pub encryption: Option<DefaultEncryption>,
    /// The user who created the bucket, or `None` if that was not recorded.
    pub owner: Option<String>,
    pub created_millis: u64,
    /// Whether the bucket has never been replicated: it has had no change feed consumer and has received no replica.
    /// Only then can its tombstones be dropped without being archived.
    pub is_only_here: bool,
    /// Whether some versions' data may be in a storage tier, so that reads must check for that.
    pub uses_tiers: bool,
    /// An upper bound on the timestamps of the bucket's archived (packed) tombstones, or `None` if it has none.
    pub packed_through: Option<Hlc>,
    /// The state of the migration from another store, if the bucket has or had one.
    pub migration: Option<Arc<Migration>>,
}

/// A bucket's default encryption for new versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefaultEncryption {
    pub encryption: Encryption,
    /// The `BucketKeyEnabled` value that the client set. It is stored and returned, but has no effect.
    pub uses_bucket_key: bool,
}

/// A bucket as it was read from its system object.
#[derive(Clone, Debug)]
pub struct StoredBucket {
    pub bucket: Bucket,
    /// Identifies this state of the system object, for compare-and-set.
    pub order: Order,
    /// Whether the bucket is marked as being deleted.
    pub(crate) is_marked: bool,
    /// Set once the bucket has been offered to another site, was created for one, has belonged to a team, or has had a window.
    pub sharing: Option<Arc<Sharing>>,
}

/// The part of a bucket's system object that site replication and teams need.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sharing {
    /// The identity that all copies of the bucket have.
    pub ids: Generations,
    /// The HLC and the site of the last write to each setting in this system object.
    pub stamps: BTreeMap<Setting, (u64, String)>,
    /// The owner as a peer sent it.
    pub owner: Option<Register>,
    /// Whether site replication selects the bucket now, and so needs its versioning.
    pub is_selected: bool,
    /// Whether site replication has ever selected the bucket. A window alone also gives it this record.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub was_selected: bool,
    pub window: Option<HistoryWindow>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryWindow>,
    /// The default window of the bucket's replication, which stays when that ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_days: Option<u32>,
    /// The HLC at which a bucket that an earlier release replicated without a window got its first one. It received no
    /// permanent deletes before that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletes_since: Option<u64>,
    /// The lengths that this site and its peers have given the bucket's own window.
    #[serde(skip_serializing_if = "Lengths::is_empty")]
    pub lengths: Lengths,
    /// The length that this site's resources last gave the bucket by name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub declared_days: Option<u32>,
    /// Whether an earlier release has set the recovery window, and this one has yet to record the bucket's own length.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_earlier_window: bool,
    /// The one-way sources at which versioning was asked for. Each gets that back after it has lost its data.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub versioning_sources: BTreeSet<String>,
    /// The peers from which the bucket came, and that have yet to say if its versions must stay. Until then they do.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub in_doubt_at: BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<Team>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim: Option<StoredClaim>,
    /// The settings that a claim at each peer declares.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub declared_at: BTreeMap<String, BTreeSet<Setting>>,
    /// Whether the bucket's class keeps it at this site.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stays_here: bool,
    /// Whether the bucket's class is strict.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_strict: bool,
    /// Whether the bucket was empty when it merged with a peer's filled one, and has not been seen to hold objects since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_objects: bool,
}

impl Sharing {
    /// Returns the state of a bucket that no other site has.
    pub fn alone(bucket: &Bucket) -> Sharing {
        Sharing { ids: [(bucket.id.0.as_simple().to_string(), 0)].into(), ..Sharing::default() }
    }

    /// Returns the stored facts that decide the bucket's windows.
    pub fn subject<'a>(&self, bucket: &'a Bucket) -> Subject<'a> {
        Subject {
            bucket: &bucket.name,
            claimed_history_days: self.claimed_days(),
            former_history_days: self.former_history_days(),
            keeps_versions: bucket.keeps_versions() || !self.in_doubt_at.is_empty(),
            default_days: self.default_days,
            peer_days: self.lengths.days(),
            minimum_days: self.lengths.minimum_days(),
            ..Subject::default()
        }
    }

    /// Returns the days of a site's history window that was longer than the default window when the bucket's sharing ended.
    fn former_history_days(&self) -> Option<u32> {
        let (history, recovery) = self.window.zip(self.recovery)?;
        let was_longer = recovery.is_default && history.days > recovery.days;
        (was_longer && !self.is_selected && self.team.is_none()).then_some(history.days)
    }

    /// Records the length that this site's resources give the bucket by name, as a write of `site` if it has changed.
    pub fn declare_days(&mut self, days: Option<u32>, site: &str, now: Hlc) {
        let has_earlier_window = std::mem::take(&mut self.has_earlier_window);
        if self.declared_days == days {
            return;
        }
        self.declared_days = days;

        // A length from before the upgrade was chosen for this site alone, so it must not expire versions at another.
        let is_earlier = has_earlier_window && self.recovery.map(|window| window.days) == days;
        match days {
            Some(days) if is_earlier => self.lengths.write_minimum(site, days, now.bits()),
            _ => self.lengths.write(site, days, now.bits()),
        }
    }

    /// Merges what a peer's copy of the bucket keeps. The windows follow with the next [`Self::set_windows`].
    pub fn merge_keep_setting(&mut self, bucket: &mut Bucket, theirs: &KeepSetting, may_shorten: bool) {
        let lengths = std::mem::take(&mut self.lengths);
        let is_versioning_requested = bucket.is_versioning_requested;
        let mut merged = KeepSetting { is_versioning_requested, lengths, ..KeepSetting::default() };
        merged.merge(theirs, may_shorten);
        bucket.is_versioning_requested = merged.is_versioning_requested;
        self.lengths = merged.lengths;
    }

    /// Gives the bucket its effective windows.
    pub fn set_windows(&mut self, bucket: &mut Bucket, effective: &Effective, now: Hlc) {
        // A doubt keeps the versions too, but it ends, and a request never does.
        let is_kept_by_resource = matches!(effective.history_source, Source::Bucket(_));
        bucket.is_versioning_requested = bucket.keeps_versions() || is_kept_by_resource;
        if bucket.has_soft_limit && effective.recovery_days.is_some() {
            self.deletes_since.get_or_insert(now.bits());
        }
        if effective.is_explicit {
            bucket.versioning = Versioning::Enabled;
            bucket.has_soft_limit = false;
        }

        self.default_days = effective.default_days;
        self.set_recovery(effective.recovery_days, now);
        if let Some(window) = &mut self.recovery {
            window.is_default = !effective.is_explicit;
            let is_chosen_here = matches!(effective.recovery_source, Source::Bucket(_));
            window.grace = window.grace.filter(|_| !is_chosen_here);
        }
        self.set_history(effective.history_days, !effective.expires_earlier_history, now);
    }

    /// Whether a resource of this site gives the bucket a recovery window.
    pub fn has_explicit_window(&self) -> bool {
        self.recovery.is_some_and(|window| !window.is_default)
    }

    /// Sets the recovery window for what is removed from now on.
    pub fn set_recovery(&mut self, days: Option<u32>, now: Hlc) {
        // Release 0.3 freed what a window had kept by its length at that time. So its history is only known to be complete
        // since the last change of that length, which the history window has recorded.
        if let Some(window) = self.recovery.as_mut().filter(|window| window.began.is_none()) {
            window.began = Some(window.began().bits());
            let changed_millis = self.window.map_or(0, |history| Hlc::from_bits(history.hlc).millis());
            window.since_millis = window.since_millis.max(changed_millis);
        }
        if self.recovery.map(|window| window.days) == days {
            return;
        }

        let since_millis = self.recovery.map_or(now.millis(), |window| window.start_millis(now.millis()));
        // What a backup has kept without a time limit must not all expire when it gets one.
        let limited = self.recovery.filter(|window| !window.is_unlimited());
        let began = Some(limited.map_or(now, RecoveryWindow::began).bits());
        let grace = self.recovery.and_then(|window| window.grace_at(now.millis()));
        self.recovery = days.map(|days| RecoveryWindow { days, since_millis, began, is_default: false, grace });
    }

    /// Goes on keeping what is removed for the `days` that a peer has just shortened, until that many days have passed.
    pub fn begin_grace(&mut self, days: u32, now: Hlc) {
        let Some(window) = self.recovery.as_mut().filter(|window| window.days < days) else { return };
        let running = window.grace_at(now.millis()).unwrap_or_default();
        let until_millis = now.millis() + u64::from(days) * DAY_MILLIS;
        window.grace =
            Some(Grace { days: days.max(running.days), until_millis: until_millis.max(running.until_millis) });
    }

    /// Lets the recovery window of a new copy expire the same versions as that of its source, which began at `start`.
    pub fn inherit_window_start(&mut self, start: Hlc) {
        if let Some(window) = &mut self.recovery {
            window.began = Some(start.min(window.began()).bits());
        }
    }

    /// Sets the history window to the days that the operator has chosen, or to the recovery window if that is longer.
    pub fn set_window(&mut self, chosen_days: Option<u32>, now: Hlc) {
        let days = chosen_days.max(self.recovery.map(|window| window.days));
        self.set_history(days, chosen_days.is_none(), now);
    }

    /// Sets the history window. An unchanged one keeps its timestamp.
    fn set_history(&mut self, days: Option<u32>, is_implied: bool, now: Hlc) {
        let is_unchanged = self.window.is_some_and(|it| Some(it.days) == days && it.is_implied == is_implied);
        if !is_unchanged {
            self.window = days.map(|days| HistoryWindow { days, hlc: now.bits(), is_implied });
        }
    }

    /// Returns the history window that the bucket's claim asks for.
    pub fn claimed_days(&self) -> Option<u32> {
        self.claim.as_ref()?.history_days
    }

    /// Removes the claim, and a history window that nothing else asks for.
    pub fn unbind(&mut self) {
        self.claim = None;
        self.window = self.window.filter(|_| self.is_selected || self.recovery.is_some());
    }
}

/// How long this site keeps a bucket's noncurrent versions, and when that was set.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct HistoryWindow {
    pub(crate) days: u32,
    pub(crate) hlc: u64,
    /// Whether only the recovery window asks for it. An operator who wants protection has not asked to lose old versions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_implied: bool,
}

/// What a bucket's history window expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryLimit {
    pub days: u32,
    /// The versions that were already noncurrent at this time stay.
    pub spares_until: Option<Hlc>,
    /// When the window was set.
    pub(crate) set_at: Hlc,
}

impl StoredBucket {
    /// Whether site replication has ever selected the bucket, or it belongs to a team. A written rule does not count.
    pub fn was_shared(&self) -> bool {
        self.sharing.as_ref().is_some_and(|sharing| sharing.was_selected || sharing.team.is_some())
    }

    /// Returns what the bucket keeps, for its peers.
    pub fn keep_setting(&self) -> KeepSetting {
        let lengths = self.sharing.as_ref().map(|sharing| sharing.lengths.clone()).unwrap_or_default();
        let has_earlier_versioning = self.bucket.has_earlier_versioning;
        let is_in_doubt = self.sharing.as_ref().is_some_and(|sharing| !sharing.in_doubt_at.is_empty());
        KeepSetting {
            is_versioning_requested: self.bucket.keeps_versions(),
            has_earlier_versioning,
            is_in_doubt,
            lengths,
        }
    }

    /// Returns what the bucket's history window expires, if it has one.
    pub fn history_limit(&self) -> Option<HistoryLimit> {
        let sharing = self.sharing.as_ref()?;
        let window = sharing.window?;

        // A request for versioning ends the expiry at once, even if no replicator is running to remove the window.
        let may_be_of_class = sharing.team.is_some() && !window.is_implied;
        if self.bucket.keeps_versions() && !may_be_of_class {
            return None;
        }

        let protected = sharing.recovery.filter(|_| window.is_implied).map(RecoveryWindow::began);
        let migrated = self.bucket.migration.as_ref().map(|migration| migration.end());
        Some(HistoryLimit {
            days: window.days,
            spares_until: protected.max(migrated),
            set_at: Hlc::from_bits(window.hlc),
        })
    }
}

pub(crate) const DAY_MILLIS: u64 = 86_400_000;

/// How long this site keeps what is removed from a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecoveryWindow {
    pub days: u32,
    /// Before this time there was no window, or a shorter one has freed what was removed then.
    since_millis: u64,
    /// The HLC at which a window of any length began to cover the bucket. Release 0.3 does not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    began: Option<u64>,
    /// Whether the bucket has the window only because it is or was replicated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_default: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    grace: Option<Grace>,
}

/// The length that a window had before a peer shortened it. It still counts for a while, so that an intruder at that peer
/// cannot destroy this site's history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Grace {
    days: u32,
    until_millis: u64,
}

impl RecoveryWindow {
    /// Returns when a window of any length began to cover the bucket, here or at the site that the bucket came from.
    pub fn began(self) -> Hlc {
        self.began.map_or(Hlc::from_millis(self.since_millis), Hlc::from_bits)
    }

    pub(crate) fn is_unlimited(self) -> bool {
        self.days == UNLIMITED_DAYS
    }

    fn grace_at(self, now_millis: u64) -> Option<Grace> {
        self.grace.filter(|grace| now_millis < grace.until_millis)
    }

    /// Returns the longer length in days that still counts after a peer has shortened the window, and until when it does.
    pub fn earlier_length(self, now_millis: u64) -> Option<(u32, u64)> {
        self.grace_at(now_millis).filter(|grace| grace.days > self.days).map(|grace| (grace.days, grace.until_millis))
    }

    /// Returns for how long the site keeps what is removed at this time.
    pub(crate) fn millis_at(self, now_millis: u64) -> u64 {
        let earlier_days = self.grace_at(now_millis).map_or(0, |grace| grace.days);
        u64::from(self.days.max(earlier_days)) * DAY_MILLIS
    }

    /// Like [`Self::millis_at`], but a window without a time limit counts as one of the default length.
    pub(crate) fn limited_millis_at(self, now_millis: u64) -> u64 {
        if self.is_unlimited() { u64::from(DEFAULT_DAYS) * DAY_MILLIS } else { self.millis_at(now_millis) }
    }

    /// Returns the earliest time that the window covers.
    pub(crate) fn start_millis(self, now_millis: u64) -> u64 {
        self.since_millis.max(now_millis.saturating_sub(self.millis_at(now_millis)))
    }
}

impl Bucket {
    /// Whether the old versions stay until a lifecycle rule removes them, as on S3.
    pub fn keeps_versions(&self) -> bool {
        self.is_versioning_requested || self.lock.is_some()
    }

    /// Whether versioning is enabled although nobody has asked for it, so that a window may expire the old versions.
    pub fn is_versioning_automatic(&self) -> bool {
        self.versioning == Versioning::Enabled && !self.keeps_versions()
    }

    /// Whether GetBucketVersioning reports no status, so that no client relies on old versions that a window will expire.
    pub fn is_versioning_hidden(&self) -> bool {
        self.is_versioning_automatic() && !self.has_earlier_versioning
    }

    /// Whether another store is the authority for the bucket's objects, so that the local ones are only a copy.
    pub fn is_migrating(&self) -> bool {
        self.migration.as_ref().is_some_and(|migration| migration.is_active())
    }

    /// Refuses to create an object in a migrating bucket, where no client would see it.
    pub(crate) fn check_not_migrating(&self) -> Result<(), Error> {
        if self.is_migrating() {
            return Err(Error::unavailable(format!("bucket {} takes no local writes until its cutover", self.name)));
        }
        Ok(())
    }

    /// Whether the data of permanently deleted versions must be kept, because a retention or legal hold from another
    /// site can still cancel the delete.
    pub(crate) fn keeps_purged(&self) -> bool {
        self.lock.is_some() && !self.is_only_here
    }

    /// Checks whether a version created at `now_millis` may have the requested retention and legal hold.
    ///
    /// # Errors
    /// [`Error::LockMissing`] if the bucket does not have Object Lock, and [`Error::Invalid`] if the retention ends in
    /// the past.
    pub(crate) fn permits(&self, asked: &Protection, now_millis: u64) -> Result<(), Error> {
        if *asked == Protection::default() {
            return Ok(());
        }
        self.require_lock()?;
        check_is_future(asked.retention, now_millis)
    }

    /// Returns the encryption for new versions that do not specify one.
    pub(crate) fn default_encryption(&self) -> Option<Encryption> {
        self.encryption.as_ref().map(|default| default.encryption.clone())
    }

    /// Returns the Object Lock state of a version that is created here at `stamp`. A default retention period starts
    /// `now`, even if the version has a later timestamp.
    pub(crate) fn guards_at_birth(&self, asked: &Protection, stamp: &Stamp, now: Hlc) -> Guards {
        let by_default = |default: DefaultRetention| Retention {
            mode: default.mode,
            until_millis: stamp.hlc.min(now).millis().saturating_add(default.period.millis()),
        };
        let default = self.lock.and_then(|lock| lock.default_retention).map(by_default);
        Guards::at_birth(asked.retention.or(default), asked.legal_hold, stamp)
    }

    /// Returns the bucket's Object Lock configuration.
    ///
    /// # Errors
    /// [`Error::LockMissing`] if Object Lock is not enabled.
    pub fn require_lock(&self) -> Result<BucketLock, Error> {
        self.lock.ok_or_else(|| Error::LockMissing(self.name.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_sharing_awaits_objects() {
        let sharing: Sharing = serde_json::from_str(r#"{"awaits_objects":true}"#).unwrap();
        assert_eq!(sharing, Sharing { awaits_objects: true, ..Sharing::default() });
        assert!(serde_json::to_string(&sharing).unwrap().contains(r#""awaits_objects":true"#));
    }
}
