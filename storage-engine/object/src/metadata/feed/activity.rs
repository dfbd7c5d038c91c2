//! Serves the list of changed buckets. It fails like the change feed does, so an empty list means that nothing has changed.
use super::Feed;
use crate::Error;
use parking_lot::Mutex;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::OnceLock;
use std::time::Duration;
use storage_core::feed::activity::Activity;
use storage_drive::entropy;
use storage_model::record::BucketId;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// The longest wait of one request.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// How long a read quorum of drives counts as answering before they are asked again.
const RECHECK: Duration = Duration::from_secs(2);

/// What a store keeps between requests for its activity.
#[derive(Default)]
pub(super) struct Served {
    /// Distinguishes this object layer from those of other processes and terms.
    instance: OnceLock<Uuid>,
    answered_at: Mutex<Option<Instant>>,
}

impl Feed {
    /// Lists the buckets that may have changed since the response with this token. It waits up to `wait` for a change of
    /// settings, or for the first write to a bucket since its [backlog](Self::backlog) was measured.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the change feed cannot be read.
    pub async fn activity(&self, token: &str, wait: Duration) -> Result<Activity, Error> {
        let (began, log) = (Instant::now(), &self.sets.activity);
        let generation = self.check_logs().await?;
        let after: Option<u64> = token.strip_prefix(&generation).and_then(|number| number.parse().ok());
        if let Some(after) = after.filter(|_| !wait.is_zero()) {
            _ = timeout(wait.min(WAIT_MAX), log.wait(after)).await;
        }
        let waited_millis = began.elapsed().as_millis() as u64;
        let (found, last) = log.read(after.unwrap_or(0));
        let is_complete = found.is_complete && after.is_some();
        Ok(Activity { token: format!("{generation}{last}"), is_complete, waited_millis, ..found })
    }

    /// Checks that enough drives answer, and returns a text that changes with the set of logs that make up the change feed.
    async fn check_logs(&self) -> Result<String, Error> {
        let served = &self.activity;
        let answered_at = || served.answered_at.lock();
        let sets: Vec<_> = self.sets.ready().await?.with_data().cloned().collect();
        let is_due = answered_at().is_none_or(|at| at.elapsed() >= RECHECK);
        if is_due {
            for set in &sets {
                let heads = set.logs().heads();
                set.logs().tails(BucketId::SYSTEM, &set.logs().end(), &heads, 1, true).await?;
            }
            *answered_at() = Some(Instant::now());
        }
        let mut hasher = DefaultHasher::new();
        served.instance.get_or_init(entropy::id).hash(&mut hasher);
        sets.iter().flat_map(|set| &set.drives).for_each(|drive| drive.incarnation().hash(&mut hasher));
        Ok(format!("{:x}-", hasher.finish()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Set, body};
    use crate::{DocumentKind, NewObject, Versioning};

    #[tokio::test]
    async fn acknowledged_changes_are_listed_and_a_store_without_drives_lists_nothing() {
        let set = Set::new();
        let objects = set.start();
        for bucket in ["written", "tagged", "deleted", "quiet"] {
            objects.buckets.create_bucket(bucket, Versioning::Enabled).await.expect("W");
        }
        let first = objects.feed.activity("", Duration::ZERO).await.expect("a read quorum");
        objects.operations.put("written", "k", NewObject::default(), body("bytes")).await.expect("W");
        objects.buckets.set_bucket_document("tagged", DocumentKind::Tags, None).await.expect("W");
        objects.bucket_admin.delete_bucket("deleted").await.expect("W");
        let mut next = objects.feed.activity(&first.token, Duration::ZERO).await.expect("a read quorum");
        next.settings.dedup();
        assert_eq!((first.is_complete, next.is_complete), (false, true));
        assert_eq!(next.objects, ["written"]);
        assert_eq!(next.settings, ["tagged", "deleted"]);

        objects.sets.settle().await;
        assert!(!set.start().feed.activity(&next.token, Duration::ZERO).await.expect("a read quorum").is_complete);
        let restarted = set.start();
        set.drives.iter().for_each(|drive| drive.set_offline(true));
        assert!(restarted.feed.activity(&next.token, Duration::ZERO).await.is_err());
    }
}
