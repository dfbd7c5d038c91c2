//! [`RecentConsumers`]: a cache of the consumers of buckets, so that a delete need not list them on the drives.
use super::consumer::Consumer;
use crate::Error;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_model::record::BucketId;
use tokio::time::Instant;

/// How long a list is used. A write that failed or was cancelled may still take effect afterwards.
const AGE_MAX: Duration = Duration::from_secs(1);

/// The consumers that were read since the last change of any consumer.
#[derive(Default)]
pub(super) struct RecentConsumers(Mutex<Lists>);

#[derive(Default)]
struct Lists {
    /// Counts the changes, so that a list which was read during one is not kept.
    changes: u64,
    by_bucket: BTreeMap<BucketId, (Instant, Arc<[Consumer]>)>,
}

impl RecentConsumers {
    /// Returns the cached consumers of a bucket, or awaits `read`.
    pub(super) async fn get(
        &self,
        bucket: BucketId,
        read: impl Future<Output = Result<Vec<Consumer>, Error>>,
    ) -> Result<Arc<[Consumer]>, Error> {
        let (changes, cached) = {
            let lists = self.0.lock();
            (lists.changes, lists.by_bucket.get(&bucket).cloned())
        };
        if let Some((_, consumers)) = cached.filter(|(read_at, _)| read_at.elapsed() < AGE_MAX) {
            return Ok(consumers);
        }

        let begun = Instant::now();
        let consumers: Arc<[Consumer]> = read.await?.into();

        let mut lists = self.0.lock();
        if lists.changes == changes {
            lists.by_bucket.retain(|_, (read_at, _)| read_at.elapsed() < AGE_MAX);
            lists.by_bucket.insert(bucket, (begun, consumers.clone()));
        }
        Ok(consumers)
    }

    /// Empties the cache. Call it after each write of a consumer.
    pub(super) fn clear(&self) {
        let mut lists = self.0.lock();
        lists.changes += 1;
        lists.by_bucket.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the name that the cache gives while the drives have `stored`.
    async fn name(recent: &RecentConsumers, stored: &str, changes_meanwhile: bool) -> String {
        let read = async {
            if changes_meanwhile {
                recent.clear();
            }
            Ok(vec![Consumer { name: stored.into(), ..Consumer::default() }])
        };
        recent.get(BucketId::SYSTEM, read).await.unwrap()[0].name.clone()
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_is_used_until_it_expires_or_a_consumer_changes() {
        let recent = RecentConsumers::default();
        assert_eq!(name(&recent, "first", false).await, "first");
        assert_eq!(name(&recent, "second", false).await, "first");

        tokio::time::sleep(AGE_MAX).await;
        assert_eq!(name(&recent, "second", false).await, "second");

        recent.clear();
        assert_eq!(name(&recent, "third", true).await, "third");
        assert_eq!(name(&recent, "fourth", false).await, "fourth");
    }
}
