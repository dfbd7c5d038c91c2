//! Remembers the buckets that show only a part of a batch, until the sending link and the local replicator can have noticed.
//!
//! The link then counts its replica as inconsistent until it has sent the batch again. If its site is lost, the replicator's
//! own record says so.
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a bucket stays listed after a link was told. The replicator asks every second.
const LISTED_MIN: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Tear {
    /// The links that have been told, and when the first one was.
    told: BTreeSet<String>,
    told_at: Option<Instant>,
}

/// The buckets that show only a part of a batch, by name.
#[derive(Default)]
pub(super) struct Torn(Mutex<BTreeMap<String, Tear>>);

impl Torn {
    pub(super) fn note(&self, bucket: &str) {
        self.0.lock().insert(bucket.into(), Tear::default());
    }

    /// Whether a link has yet to learn that the bucket is torn. The caller must tell it.
    pub(super) fn tell(&self, bucket: &str, link: &str) -> bool {
        let mut all = self.0.lock();
        let Some(tear) = all.get_mut(bucket) else { return false };
        tear.told_at.get_or_insert_with(Instant::now);
        tear.told.insert(link.into())
    }

    pub(super) fn list(&self) -> Vec<String> {
        let mut all = self.0.lock();
        all.retain(|_, tear| tear.told_at.is_none_or(|at| at.elapsed() < LISTED_MIN));
        all.keys().cloned().collect()
    }
}
