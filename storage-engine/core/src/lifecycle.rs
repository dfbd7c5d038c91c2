//! Bucket lifecycle rules, which expire or transition old versions, delete markers and multipart uploads. Pure.
//!
//! `document` parses the S3 configuration, and `due` computes which action is due, when, and by which rule. `earlier`
//! keeps a history window away from the versions that were old before it began. `sources` decides how long a scan waits
//! for the changes of other sites.
//! `object/src/background/lifecycle.rs` applies the actions.
//!
//! Source: Amazon S3 User Guide, "Lifecycle configuration elements" and "Expiring objects".
mod amount;
mod document;
mod due;
mod earlier;
mod minimum;
pub mod sources;
#[cfg(test)]
mod tests;

pub use amount::Amount;
pub use document::check_unique_tags;
pub use due::{Due, Fate, History, Transition, midnight_after};
pub use earlier::{EarlierHistory, Sieve};
pub use minimum::TransitionMinimum;

use std::collections::BTreeMap;
use storage_model::version::{Hlc, Version, VersionKind};

/// The ID of the rule that implements a history window.
pub const HISTORY_RULE: &str = "isthmus-history-window";

/// Returns the S3 configuration whose only rule is a history window of one bucket.
pub fn history_document(days: u32) -> String {
    format!(
        "<LifecycleConfiguration><Rule><ID>{HISTORY_RULE}</ID><Filter><Prefix></Prefix></Filter><Status>Enabled</Status>\
         <Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>\
         <NoncurrentVersionExpiration><NoncurrentDays>{days}</NoncurrentDays></NoncurrentVersionExpiration>\
         </Rule></LifecycleConfiguration>"
    )
}

/// The enabled lifecycle rules of a bucket, in the order in which they were written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lifecycle {
    pub rules: Vec<LifecycleRule>,
}

/// One lifecycle rule. If several rules match a version, the one that is due first applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LifecycleRule {
    pub id: String,
    pub covers: Covered,
    /// When the latest version of a key expires.
    pub expires: Option<Expires>,
    /// Whether delete markers with no older versions are removed at the next midnight (`ExpiredObjectDeleteMarker`).
    pub removes_markers: bool,
    pub noncurrent: Option<Noncurrent>,
    /// The number of days after which incomplete multipart uploads are aborted.
    pub aborts_after_days: Option<u32>,
    /// When the current version transitions to a tier, and the storage class of that tier.
    pub transition: Option<(Expires, String)>,
    /// When noncurrent versions transition to a tier, and the storage class of that tier.
    pub noncurrent_transition: Option<(Noncurrent, String)>,
    /// The setting that exempts small objects from transitions by default. If `None`, objects of any size transition.
    pub transition_minimum: Option<TransitionMinimum>,
    /// Whether the rule is a restriction that another site has set.
    pub is_from_peer: bool,
}

/// The filter of a lifecycle rule. An object must meet all of its conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Covered {
    pub prefix: String,
    pub tags: BTreeMap<String, String>,
    /// Matches only objects larger than this many bytes.
    pub larger_than: Option<u64>,
    /// Matches only objects smaller than this many bytes.
    pub smaller_than: Option<u64>,
}

/// When the latest version of a key expires, or moves to a tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expires {
    /// At the first midnight (UTC) after the version is this many days old.
    AfterDays(u32),
    /// At this time, in Unix milliseconds. A version written after it is due at the next midnight.
    At(u64),
}

/// When a lifecycle action applies to noncurrent versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Noncurrent {
    /// The number of days since the version became noncurrent (`NoncurrentDays`).
    pub days: u32,
    /// The number of newest noncurrent versions that are exempt regardless of age (`NewerNoncurrentVersions`).
    pub kept: u32,
}

/// Returns from when the days of a rule count for a version: from `millis`, unless a restore has brought the version back since.
fn age_start(version: &Version, millis: u64) -> u64 {
    millis.max(version.restored_millis().unwrap_or(0))
}

impl Lifecycle {
    /// Returns when this version expires if it stays current, and the index of the rule. Returns `None` if it never expires.
    pub fn expiry(&self, version: &Version) -> Option<(Hlc, usize)> {
        let born = version.birth.as_ref().filter(|birth| birth.kind == VersionKind::Object)?.order.hlc.millis();
        let since = age_start(version, born);
        self.earliest(|rule| Some(rule.expires.filter(|_| rule.covers.has(version))?.of(since)))
    }

    /// Returns the storage classes that the rules transition objects to.
    pub fn classes(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().flat_map(LifecycleRule::classes)
    }

    /// Removes the transitions to storage classes for which `is_known` returns false.
    pub fn retain_classes(&mut self, is_known: impl Fn(&str) -> bool) {
        for rule in &mut self.rules {
            rule.transition.take_if(|(_, class)| !is_known(class));
            rule.noncurrent_transition.take_if(|(_, class)| !is_known(class));
        }
    }

    /// Returns when an incomplete multipart upload to this key is aborted, and the index of the rule.
    pub fn upload_end(&self, key: &str, begun_millis: u64) -> Option<(Hlc, usize)> {
        self.earliest(|rule| {
            let days = rule.aborts_after_days.filter(|_| key.starts_with(&rule.covers.prefix))?;
            Some(midnight_after(begun_millis, days))
        })
    }

    /// Returns the key prefixes to scan for lifecycle actions. Every key that a rule can act on is under exactly one of them.
    pub fn prefixes(&self) -> Vec<&str> {
        let acts = |rule: &&LifecycleRule| {
            rule.expires.is_some()
                || rule.removes_markers
                || rule.noncurrent.is_some()
                || rule.classes().next().is_some()
        };
        let mut prefixes: Vec<&str> = self.rules.iter().filter(acts).map(|rule| rule.covers.prefix.as_str()).collect();
        prefixes.sort_unstable();
        // After sorting, each prefix directly precedes the longer prefixes that begin with it.
        prefixes.dedup_by(|next, before| next.starts_with(*before));
        prefixes
    }

    /// The earliest of the times that the rules give, in Unix milliseconds, and the first rule that gives it.
    fn earliest(&self, at: impl Fn(&LifecycleRule) -> Option<u64>) -> Option<(Hlc, usize)> {
        let times = self.rules.iter().enumerate().filter_map(|(number, rule)| Some((at(rule)?, number)));
        times.min().map(|(millis, number)| (Hlc::from_millis(millis.min(due::MILLIS_MAX)), number))
    }

    /// Adds the rule of a history window, unless another rule already expires the noncurrent versions of all keys.
    pub fn add_history_window(&mut self, days: u32) {
        if !self.bounds_history() {
            let noncurrent = Some(Noncurrent { days, kept: 0 });
            self.rules.push(LifecycleRule {
                id: HISTORY_RULE.into(),
                noncurrent,
                removes_markers: true,
                ..LifecycleRule::default()
            });
        }
    }

    /// Whether one of the rules may permanently delete a version. The history window leaves a version to any other rule for
    /// noncurrent versions that matches it, because it could cut that rule's period short.
    pub fn applies(&self, rule: &LifecycleRule, version: &Version) -> bool {
        let overrides =
            |own: &LifecycleRule| own.id != HISTORY_RULE && own.noncurrent.is_some() && own.covers.has(version);
        rule.covers.has(version) && !(rule.id == HISTORY_RULE && self.rules.iter().any(overrides))
    }

    /// Whether some rule expires the noncurrent versions of all keys.
    pub fn bounds_history(&self) -> bool {
        history_bound(self).is_some()
    }
}

/// Returns the days and the ID of the rule that first expires the noncurrent versions of all keys.
pub fn history_bound(lifecycle: &Lifecycle) -> Option<(u32, &str)> {
    let of_all_keys = lifecycle.rules.iter().filter(|rule| rule.covers == Covered::default());
    of_all_keys.filter_map(|rule| Some((rule.noncurrent?.days, rule.id.as_str()))).min()
}

impl LifecycleRule {
    /// Whether an object of this size may move to `class`. A size filter replaces the default minimum.
    fn is_large_enough(&self, size_bytes: u64, class: &str) -> bool {
        let has_size_filter = self.covers.larger_than.is_some() || self.covers.smaller_than.is_some();
        has_size_filter || self.transition_minimum.is_none_or(|minimum| size_bytes >= minimum.bytes(class))
    }

    fn classes(&self) -> impl Iterator<Item = &str> {
        let of_latest = self.transition.iter().map(|(_, class)| class.as_str());
        of_latest.chain(self.noncurrent_transition.iter().map(|(_, class)| class.as_str()))
    }
}

impl Expires {
    /// Returns when the action is due for a version written at `born`. Both times are in Unix milliseconds.
    fn of(self, born: u64) -> u64 {
        match self {
            Expires::AfterDays(days) => midnight_after(born, days),
            Expires::At(millis) => millis.max(midnight_after(born, 0)),
        }
    }
}

impl Covered {
    /// Whether the filter matches this version. Delete markers have neither tags nor a size, so a filter on either never
    /// matches them.
    pub fn has(&self, version: &Version) -> bool {
        let Some(birth) = version.birth.as_ref().filter(|_| version.key.starts_with(&self.prefix)) else {
            return false;
        };
        if birth.kind == VersionKind::DeleteMarker {
            return self.tags.is_empty() && self.larger_than.is_none() && self.smaller_than.is_none();
        }
        let tags = version.tags.as_ref().map(|tags| &tags.set);
        self.tags.iter().all(|(name, value)| tags.and_then(|set| set.get(name)) == Some(value))
            && self.larger_than.is_none_or(|bytes| birth.size_bytes > bytes)
            && self.smaller_than.is_none_or(|bytes| birth.size_bytes < bytes)
    }
}
