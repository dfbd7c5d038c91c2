//! The progress of a bucket's lifecycle scan. It is saved as a system object, so that the scan resumes after a restart.
use super::removal::Removed;
use super::walk::Place;
use super::{RESCAN_PAUSE_MILLIS, SETTLE_MILLIS};
use crate::Error;
use crate::metadata::system::SystemObjects;
use crate::metadata::system::document::{DocumentContent, SystemDocument};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::lifecycle::{Due, midnight_after};
use storage_model::record::BucketId;
use storage_model::version::{Hlc, Stamp};

/// The progress and results of one lifecycle scan of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LifecyclePass {
    #[serde(skip)]
    pub(super) bucket: Option<BucketId>,
    /// When the rules that this scan applies were set.
    #[serde(skip)]
    pub(super) rules_set: Hlc,
    /// The start of the scan in Unix milliseconds, or 0 if none has run. The scan handles everything that was due by
    /// then.
    pub begun_millis: u64,
    /// The end of the scan in Unix milliseconds, or `None` while it is running.
    pub ended_millis: Option<u64>,
    /// Where the scan resumes, or `None` at its start or end.
    pub place: Option<Place>,
    /// The number of keys examined.
    pub keys: u64,
    /// The number of objects that expired: they got a delete marker or, without versioning, were deleted.
    pub expired: u64,
    /// The number of noncurrent versions and expired delete markers that were permanently deleted.
    pub purged: u64,
    /// The number of incomplete multipart uploads that were aborted.
    pub uploads: u64,
    /// The total size of the affected versions.
    pub bytes: u64,
    /// The number of versions that were moved to a storage tier.
    #[serde(skip_serializing_if = "is_zero")]
    pub moved: u64,
    /// The number of due versions that a retention period or legal hold blocked.
    pub guarded: u64,
    /// For each change feed consumer, the number of due versions that were skipped because it has not received them.
    pub lacking: BTreeMap<String, u64>,
    /// The earliest start of the next scan after the rules have changed, in Unix milliseconds.
    #[serde(skip)]
    pub(super) starts_millis: u64,
    /// The number of removals that were postponed because too few drives answered, or one key had too many due
    /// versions.
    pub postponed: u64,
    /// Whether other sites can change the bucket. Its scans then wait even while the replicator is down.
    #[serde(skip)]
    pub(super) has_sources: bool,
}

pub(super) fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// Most consumers that are named; the others are counted with the last one.
const CONSUMERS_MAX: usize = 64;

impl LifecyclePass {
    pub(super) fn begin(bucket: BucketId, rules: &Stamp, now_millis: u64) -> Self {
        LifecyclePass {
            bucket: Some(bucket),
            rules_set: rules.hlc,
            begun_millis: now_millis,
            ..LifecyclePass::default()
        }
    }

    /// Records the bucket's current rules, and returns whether they are new to this store.
    ///
    /// Rules set over an hour ago, in a bucket that was never scanned here, only take effect at the next midnight.
    /// This gives an operator time to review what they would remove. Such rules come from another site, or were stored
    /// by a release that ignored them.
    pub(super) fn record_rules(&mut self, bucket: BucketId, rules: &Stamp, now_millis: u64) -> bool {
        if self.rules_set == rules.hlc {
            return false;
        }
        let set_millis = rules.hlc.millis();
        let is_old = self.begun_millis == 0 && set_millis.saturating_add(RESCAN_PAUSE_MILLIS) < now_millis;
        let settled = set_millis.min(now_millis).saturating_add(SETTLE_MILLIS);
        self.starts_millis = if is_old { midnight_after(now_millis, 0) } else { settled };
        (self.bucket, self.rules_set) = (Some(bucket), rules.hlc);
        self.end(now_millis);
        true
    }

    /// Returns when the next scan starts, or `None` if the current one is still running.
    pub(super) fn begins_at(&self) -> Option<u64> {
        if self.starts_millis > 0 {
            return Some(self.starts_millis);
        }
        let ended = self.ended_millis?;
        let has_to_wait = self.postponed + self.lacking.values().sum::<u64>() > 0;
        // A walk over a large bucket is not repeated all the time.
        let rest = RESCAN_PAUSE_MILLIS.max(ended.saturating_sub(self.begun_millis).saturating_mul(10));
        let again = if has_to_wait { ended.saturating_add(rest) } else { u64::MAX };
        Some(again.min(midnight_after(self.begun_millis, 0)))
    }

    pub(super) fn end(&mut self, now_millis: u64) {
        (self.place, self.ended_millis) = (None, Some(now_millis));
    }

    pub(super) fn count(&mut self, due: &Due, removed: &Removed) {
        match removed {
            Removed::Expired => self.expired += 1,
            Removed::Purged | Removed::Marker => self.purged += 1,
            Removed::Guarded => self.guarded += 1,
            Removed::Failed => self.postponed += 1,
            Removed::Lacking(consumer) => self.count_lacking(consumer),
            Removed::Changed => {}
        }
        if removed.name().is_some() {
            self.bytes += due.version.birth.as_ref().map_or(0, |birth| birth.size_bytes);
        }
    }

    pub(super) fn count_lacking(&mut self, consumer: &str) {
        let is_full = self.lacking.len() >= CONSUMERS_MAX && !self.lacking.contains_key(consumer);
        match self.lacking.last_entry().filter(|_| is_full) {
            Some(mut last) => *last.get_mut() += 1,
            None => *self.lacking.entry(consumer.to_owned()).or_default() += 1,
        }
    }

    fn to_content(&self) -> DocumentContent {
        let mut fields = BTreeMap::from([(RULES_SET.to_owned(), self.rules_set.bits().to_string())]);
        let mut held = self.clone();
        fields.extend(held.numbers().map(|(name, number)| (name.to_owned(), number.to_string())));
        fields.extend(self.ended_millis.map(|ended| (ENDED.to_owned(), ended.to_string())));
        fields.extend(self.has_sources.then(|| (HAS_SOURCES.to_owned(), "true".to_owned())));
        if let Some(place) = &self.place {
            fields.insert(PREFIX.to_owned(), place.prefix.clone());
            fields.extend(place.after.clone().map(|after| (AFTER.to_owned(), after)));
        }
        fields.extend(self.lacking.iter().map(|(name, count)| (format!("{LACKING}{name}"), count.to_string())));
        DocumentContent { fields, ..DocumentContent::default() }
    }

    /// Decodes a saved scan. Fields that cannot be parsed are treated as absent, and the scan then starts from the
    /// beginning.
    fn from_document(bucket: BucketId, document: &SystemDocument) -> Self {
        let fields = &document.content.fields;
        let number = |name: &str| fields.get(name).and_then(|number| number.parse::<u64>().ok());
        let mut pass = LifecyclePass { bucket: Some(bucket), ..LifecyclePass::default() };
        for (name, held) in pass.numbers() {
            *held = number(name).unwrap_or(0);
        }
        pass.rules_set = Hlc::from_bits(number(RULES_SET).unwrap_or(0));
        pass.ended_millis = number(ENDED);
        pass.has_sources = fields.contains_key(HAS_SOURCES);
        let prefix = fields.get(PREFIX).cloned();
        pass.place = prefix.map(|prefix| Place { prefix, after: fields.get(AFTER).cloned() });
        let lacking =
            fields.iter().filter_map(|(name, count)| Some((name.strip_prefix(LACKING)?, count.parse().ok()?)));
        pass.lacking = lacking.map(|(name, count)| (name.to_owned(), count)).collect();
        pass
    }

    /// The plain numbers with their names in the document.
    fn numbers(&mut self) -> impl Iterator<Item = (&'static str, &mut u64)> {
        [
            ("begun_millis", &mut self.begun_millis),
            ("keys", &mut self.keys),
            ("expired", &mut self.expired),
            ("purged", &mut self.purged),
            ("uploads", &mut self.uploads),
            ("bytes", &mut self.bytes),
            ("moved", &mut self.moved),
            ("guarded", &mut self.guarded),
            ("postponed", &mut self.postponed),
            ("starts_millis", &mut self.starts_millis),
        ]
        .into_iter()
    }

    /// Reads the saved state of a bucket's last lifecycle scan.
    pub(super) async fn read(system: &SystemObjects, bucket: BucketId) -> Result<LifecyclePass, Error> {
        let held = system.document(&document_key(bucket)).await?;
        Ok(held.map_or_else(LifecyclePass::default, |held| LifecyclePass::from_document(bucket, &held)))
    }

    /// Saves the state of the scan, so that it resumes after a restart.
    pub(super) async fn save(&self, system: &SystemObjects) -> Result<(), Error> {
        let Some(bucket) = self.bucket else { return Ok(()) };
        system.put_document(&document_key(bucket), &self.to_content()).await.map(drop)
    }
}

/// The key prefix of the system objects with the saved lifecycle scans, one per bucket.
const DOCUMENTS: &str = "lifecycle/";
/// The names of the fields in a saved lifecycle scan.
const RULES_SET: &str = "rules_set";
const ENDED: &str = "ended_millis";
const HAS_SOURCES: &str = "has_sources";
const PREFIX: &str = "prefix";
const AFTER: &str = "after";
const LACKING: &str = "lacking:";

fn document_key(bucket: BucketId) -> String {
    format!("{DOCUMENTS}{}", bucket.0.as_simple())
}

/// Deletes the saved scan state of buckets that no longer exist.
pub(crate) async fn clean_passes(system: &SystemObjects, buckets: &BTreeSet<BucketId>) -> Result<(), Error> {
    let kept: BTreeSet<String> = buckets.iter().map(|bucket| document_key(*bucket)).collect();
    for document in system.documents(DOCUMENTS).await?.iter().filter(|document| !kept.contains(&document.key)) {
        system.delete_document(document).await?;
    }
    Ok(())
}
