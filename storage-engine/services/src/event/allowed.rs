//! Which buckets may use which notification target. Pure.
use crate::config::EventReceiverSettings;
use std::collections::BTreeMap;
use storage_core::bucket_pattern::any_matches;

/// The bucket name patterns of each restricted target. A target without an entry is open to every bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedBuckets(BTreeMap<String, Vec<String>>);

impl AllowedBuckets {
    /// Takes over each target's `allowed_buckets` from `settings`. A target that was removed from `settings` keeps its old
    /// list, because it stays active until the store restarts.
    pub fn updated(mut self, settings: &[EventReceiverSettings]) -> AllowedBuckets {
        for target in settings {
            match &target.allowed_buckets {
                Some(patterns) => self.0.insert(target.name.clone(), patterns.clone()),
                None => self.0.remove(&target.name),
            };
        }
        self
    }

    /// Whether a bucket may send events to a target.
    pub fn allows(&self, target: &str, bucket: &str) -> bool {
        self.0.get(target).is_none_or(|patterns| any_matches(patterns, bucket))
    }
}
