//! Bucket lifecycle rules, which expire or transition old versions, delete markers and multipart uploads. Pure.
//!
//! `document` parses the S3 configuration, and `due` computes which action is due, when, and by which rule.
//! `object/lifecycle.rs` applies the actions.
//!
//! Source: Amazon S3 User Guide, "Lifecycle configuration elements" and "Expiring objects".
mod document;
mod due;
mod minimum;
#[cfg(test)]
mod tests;

pub(crate) use document::check_unique_tags;
pub use due::{Due, Fate, History, Transition, midnight_after};
pub use minimum::TransitionMinimum;

use crate::version::{Hlc, Version, VersionKind};
use std::collections::BTreeMap;

/// The enabled rules of a bucket, in the order in which they were written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lifecycle {
    pub rules: Vec<LifecycleRule>,
}

/// One rule. A version goes by the rule that takes it first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LifecycleRule {
    pub id: String,
    pub covers: Covered,
    /// When the latest version of a key expires.
    pub expires: Option<Expires>,
    /// Delete markers with nothing below them go at the next midnight.
    pub removes_markers: bool,
    pub noncurrent: Option<Noncurrent>,
    /// Uploads in parts are aborted this many days after they were begun.
    pub aborts_after_days: Option<u32>,
    /// When the bytes of the latest version move to a tier, and its storage class.
    pub transition: Option<(Expires, String)>,
    /// The same for the versions below it.
    pub noncurrent_transition: Option<(Noncurrent, String)>,
    /// The configuration's default minimum size for transitions; `None`: objects of any size move.
    pub transition_minimum: Option<TransitionMinimum>,
}

/// Which objects a rule is about; all conditions must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Covered {
    pub prefix: String,
    pub tags: BTreeMap<String, String>,
    /// The object has more bytes than this.
    pub larger_than: Option<u64>,
    /// The object has fewer bytes than this.
    pub smaller_than: Option<u64>,
}

/// When the latest version of a key expires, or moves to a tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expires {
    /// This many days after it was written, at the next midnight.
    AfterDays(u32),
    /// At this time, in Unix milliseconds; what is written later goes at the next midnight.
    At(u64),
}

/// When versions go that are not the latest any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Noncurrent {
    /// Days since a newer version came.
    pub days: u32,
    /// So many of them stay, however old they are.
    pub kept: u32,
}

impl Lifecycle {
    /// When this version expires while it is the latest of its key, and by which rule; `None`: never.
    pub fn expiry(&self, version: &Version) -> Option<(Hlc, usize)> {
        let born = version.birth.as_ref().filter(|birth| birth.kind == VersionKind::Object)?.order.hlc.millis();
        self.earliest(|rule| Some(rule.expires.filter(|_| rule.covers.has(version))?.of(born)))
    }

    /// The storage classes that transitions name.
    pub fn classes(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().flat_map(LifecycleRule::classes)
    }

    /// Leaves out the transitions to other classes than these.
    pub fn retain_classes(&mut self, is_known: impl Fn(&str) -> bool) {
        for rule in &mut self.rules {
            rule.transition.take_if(|(_, class)| !is_known(class));
            rule.noncurrent_transition.take_if(|(_, class)| !is_known(class));
        }
    }

    /// When an upload to this key is aborted, and by which rule.
    pub fn upload_end(&self, key: &str, begun_millis: u64) -> Option<(Hlc, usize)> {
        self.earliest(|rule| {
            let days = rule.aborts_after_days.filter(|_| key.starts_with(&rule.covers.prefix))?;
            Some(midnight_after(begun_millis, days))
        })
    }

    /// The prefixes under which versions may be due: every such key is under exactly one of them.
    pub fn prefixes(&self) -> Vec<&str> {
        let acts = |rule: &&LifecycleRule| {
            rule.expires.is_some()
                || rule.removes_markers
                || rule.noncurrent.is_some()
                || rule.classes().next().is_some()
        };
        let mut prefixes: Vec<&str> = self.rules.iter().filter(acts).map(|rule| rule.covers.prefix.as_str()).collect();
        prefixes.sort_unstable();
        // Sorted, whatever lies under a prefix follows it.
        prefixes.dedup_by(|next, before| next.starts_with(*before));
        prefixes
    }

    /// The earliest of the times that the rules give, in Unix milliseconds, and the first rule that gives it.
    fn earliest(&self, at: impl Fn(&LifecycleRule) -> Option<u64>) -> Option<(Hlc, usize)> {
        let times = self.rules.iter().enumerate().filter_map(|(number, rule)| Some((at(rule)?, number)));
        times.min().map(|(millis, number)| (Hlc::from_millis(millis.min(due::MILLIS_MAX)), number))
    }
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
    /// The time for a version that was written at `born`; both in Unix milliseconds.
    fn of(self, born: u64) -> u64 {
        match self {
            Expires::AfterDays(days) => midnight_after(born, days),
            Expires::At(millis) => millis.max(midnight_after(born, 0)),
        }
    }
}

impl Covered {
    /// Whether the rule is about this version. Delete markers have neither tags nor a size, so a rule that asks for one of
    /// these is not about them.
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
