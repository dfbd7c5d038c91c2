//! Remembers mass deletes for the alert, which must outlive a deleted bucket's links.
use super::Members;

/// How long a mass delete is reported.
const ALERT_MILLIS: u64 = 3_600_000;

impl Members {
    pub(crate) fn note_mass_delete(&self, bucket: &str) {
        if self.mass_deletes.lock().insert(bucket.into(), self.clock.now_millis()).is_none() {
            tracing::warn!(
                bucket,
                "Much of a bucket was deleted; if that was a mistake, see `isthmus bucket restore`."
            );
        }
    }

    /// Returns the buckets with a recent mass delete.
    pub(crate) fn mass_deletes(&self) -> Vec<String> {
        let mut all = self.mass_deletes.lock();
        all.retain(|_, at| self.clock.now_millis().saturating_sub(*at) < ALERT_MILLIS);
        all.keys().cloned().collect()
    }
}
