//! Detects and records the writes that two sites made to one key concurrently. Both versions are kept, so this only informs.
use super::SiteReceiver;
use isthmus_journal::Conflict;
use isthmus_telemetry::ConflictKind;
use std::sync::atomic::Ordering;
use storage_model::version::{Birth, Version, merge};

impl SiteReceiver {
    /// Records a conflict for each version of the key that was written concurrently with `version`. The version is already
    /// stored, so a failure here does not change the response to its sender.
    pub(super) async fn note_conflicts(&self, bucket: &str, version: &Version) {
        let Some(birth) = &version.birth else { return };

        // The writer had seen the version's base and everything before it, except for the null versions of other sites.
        let was_written_as_null = version.id.is_null() || version.is_displaced();
        let seen_until = if was_written_as_null { None } else { birth.base.as_ref().map(|base| base.hlc) };
        let Ok(siblings) = self.store.versions_since(bucket, &version.key, seen_until).await else { return };

        for (later, earlier) in merge::conflicts(version, &siblings.iter().collect::<Vec<_>>()) {
            // The late writes of a lost site have their own review.
            let births = later.birth.as_ref().zip(earlier.birth.as_ref());
            let is_due_to_failover =
                births.is_some_and(|(later, earlier)| self.outages.explains(bucket, later, earlier));
            if is_due_to_failover {
                continue;
            }

            self.counts.conflicts.fetch_add(1, Ordering::Relaxed);
            self.metrics.conflict(bucket, kind_of(later, earlier));

            let conflict = Conflict {
                bucket: bucket.into(),
                key: version.key.clone(),
                later: later.id.to_string(),
                earlier: earlier.id.to_string(),
                seen_millis: self.clock.now_millis(),
            };
            if let Err(error) = self.journal.add_conflict(&conflict).await {
                tracing::warn!(bucket, %error, "Cannot record a write conflict in the journal.");
            }
        }
    }
}

/// Returns the label under which the metric counts a conflict.
fn kind_of(later: &Version, earlier: &Version) -> ConflictKind {
    let is_conditional = |version: &Version| version.birth.as_ref().is_some_and(Birth::is_conditional);
    if is_conditional(later) && is_conditional(earlier) {
        ConflictKind::ConditionalWrite
    } else if later.is_delete_marker() || earlier.is_delete_marker() {
        ConflictKind::ConcurrentDelete
    } else {
        ConflictKind::ConcurrentPut
    }
}
