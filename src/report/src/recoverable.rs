//! The reports on the space that recovery windows take, and on freeing and erasing it.
use crate::space::BucketSpace;
use isthmus_support::words::{bytes, count, seconds, some_of};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What a site keeps out of its clients' sight.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RecoverableReport {
    /// The buckets that have a recovery window or recoverable versions, the largest first.
    pub buckets: Vec<RecoverableBucket>,
    /// Why the buckets are unknown.
    pub unknown: Option<String>,
    /// The command that adds a recovery window, if replicated buckets lack one because the store runs an earlier release.
    pub adopt_with: Option<String>,
    /// How far back the shortest history of a bucket reaches. It is shorter than its window while that or the bucket is new.
    pub history_seconds: Option<u64>,
    /// The bucket with that history.
    pub history_bucket: Option<String>,
    /// What each bucket holds, by name; absent unless it was asked for, and the store has answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub space: Option<Vec<BucketSpace>>,
}

impl RecoverableReport {
    /// Lists the buckets that exist and have a recovery window.
    pub fn windows(&self) -> impl Iterator<Item = &RecoverableBucket> {
        self.buckets.iter().filter(|it| !it.is_deleted && (it.days.is_some() || it.is_unlimited))
    }

    /// Says how far back buckets can be restored, by the shortest window.
    pub fn reach(&self) -> String {
        let windows = Vec::from_iter(self.windows());
        if self.unknown.is_some() {
            return "unknown".into();
        } else if windows.is_empty() {
            return "no bucket has a recovery window".into();
        }

        let least = windows.iter().filter_map(|it| it.days).min();
        let limit = least.map_or("without a time limit".into(), |days| format!("up to {} back", count(days, "day")));
        let reach = format!("{limit}, in {}", count(windows.len(), "bucket"));
        match self.history_seconds {
            Some(so_far) if least.is_none_or(|days| so_far < u64::from(days) * 86_400) => {
                let bucket = self.history_bucket.as_ref().filter(|_| windows.len() > 1);
                let bucket = bucket.map(|bucket| format!(" in {bucket}, which has the shortest history"));
                format!("{reach}; so far {}{}", seconds(so_far as f64), bucket.unwrap_or_default())
            }
            _ => reach,
        }
    }

    /// Names the buckets that are at their limit. Like a full quota, that does not degrade the site.
    pub fn remark(&self) -> Option<String> {
        let full = Vec::from_iter(self.buckets.iter().filter(|it| it.is_at_limit).map(|it| &it.bucket));
        (!full.is_empty()).then(|| format!("too much recoverable data blocks writes to {}", some_of(&full, ", ")))
    }
}

/// The permanently deleted versions that can be restored under one bucket name.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RecoverableBucket {
    pub bucket: String,
    pub is_deleted: bool,
    /// The length of the window; absent if it has been removed or has no time limit.
    pub days: Option<u32>,
    /// Whether the window has no time limit, because this site only receives the bucket.
    pub is_unlimited: bool,
    pub versions: u64,
    pub bytes: u64,
    /// The limit that follows from the bucket's quota.
    pub limit_bytes: Option<u64>,
    /// Whether the bucket refuses writes because of a limit.
    pub is_at_limit: bool,
}

impl RecoverableBucket {
    /// Describes the window and its space.
    pub fn summary(&self) -> String {
        let without_days = if self.is_unlimited { "no time limit" } else { "no window" };
        let days = self.days.map_or(without_days.into(), |days| count(days, "day"));
        let limit = self.limit_bytes.map(|most| format!(" of at most {}", bytes(most))).unwrap_or_default();
        format!("{days}; {}{limit} in {}", bytes(self.bytes), count(self.versions, "deleted version"))
    }
}

/// The result of one step of freeing or erasing versions at one site.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RemovalStep {
    /// The site's ID.
    pub site: String,
    pub versions: u64,
    pub bytes: u64,
    /// How many of the freed versions a rule with commit order has yet to send.
    pub unsent: u64,
    /// The old versions that are not freed, because a peer or a notification target has yet to get them.
    pub waiting: u64,
    /// The versions that Object Lock protects.
    pub locked: u64,
    /// The unfinished multipart uploads that an erasure has found.
    pub uploads: u64,
    /// The deleted versions and uploads of which an erasure has found only metadata or tags.
    pub remnants: u64,
    /// The versions that an erasure spares, because they were written after it began.
    pub later: u64,
    /// The keys or prefixes of an erasure under which something was found.
    pub matched: BTreeSet<String>,
    /// The site's time during an erasure, in Unix milliseconds; absent if its release leaves metadata and tags on the drives.
    pub now_millis: Option<u64>,
    /// Where bytes may still be, in sentences.
    pub remaining: Vec<String>,
    /// Whether the site has only counted, because only its own administrator may erase there.
    pub needs_administrator: bool,
    /// The site IDs and Peer names of those that may have the bucket's data, including former peers.
    pub peers: BTreeMap<String, String>,
    /// The site's other peers, which are not known to have replicated the bucket.
    pub unrelated: Vec<String>,
    /// The `step` of the next request; absent after the last.
    pub next: Option<String>,
}

impl RemovalStep {
    /// Adds this sum to the result of a later step.
    pub fn plus(self, mut step: RemovalStep) -> RemovalStep {
        step.versions = step.versions.saturating_add(self.versions);
        step.bytes = step.bytes.saturating_add(self.bytes);
        step.unsent = step.unsent.saturating_add(self.unsent);
        step.waiting = step.waiting.saturating_add(self.waiting);
        step.locked = step.locked.saturating_add(self.locked);
        step.uploads = step.uploads.saturating_add(self.uploads);
        step.remnants = step.remnants.saturating_add(self.remnants);
        step.later = step.later.saturating_add(self.later);
        step.matched.extend(self.matched);
        step.needs_administrator |= self.needs_administrator;
        step.remaining.extend(self.remaining);
        step.remaining.sort();
        step.remaining.dedup();
        step
    }

    /// Whether the site had anything that can be erased.
    pub fn has_found(&self) -> bool {
        self.versions > 0 || self.uploads > 0 || self.remnants > 0
    }
}
