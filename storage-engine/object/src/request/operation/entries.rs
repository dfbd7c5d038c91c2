//! Limits the delete markers, open uploads and parts in the bucket of a strict class, which take space but may have no size.
//!
//! The drives do not count them. A listing in the background does, so the limit takes effect with a delay.
use super::Operations;
use crate::metadata::bucket::quota::Usage;
use crate::metadata::system::SystemObjects;
use crate::metadata::upload::part_documents;
use crate::metadata::upload::size::open_upload_sizes;
use crate::pool::Sets;
use crate::request::read::list::{ListQuery, PAGE_MAX, list_versions};
use crate::{Bucket, Error};
use std::sync::atomic::Ordering::Relaxed;
use storage_model::record::BucketId;
use tokio::time::Instant;

/// How often the entries are counted while as many are added as the limit allows.
const COUNTS_PER_LIMIT: u64 = 8;
/// A bucket at its limit is counted again after this multiple of the time that the last count took.
const PAUSE_FACTOR: u32 = 20;

impl Operations {
    /// Refuses a delete marker, an upload or a part with [`Error::QuotaReached`] if the bucket has too many.
    pub(super) async fn admit_entry(&self, bucket: &Bucket) -> Result<(), Error> {
        if bucket.quota.bytes.is_some() && Box::pin(self.has_too_many(bucket, 1)).await? {
            let advice = "delete markers by their version IDs, abort uploads, or raise the quota";
            let what = "has too many delete markers, open uploads and parts for its quota";
            return Err(Error::QuotaReached(format!("{} {what}; {advice}", bucket.name)));
        }
        Ok(())
    }

    /// Whether a bucket refuses writes because of the number of its versions or other entries.
    pub async fn is_out_of_entries(&self, name: &str) -> Result<bool, Error> {
        let held = self.buckets.stored_bucket(name).await?;
        let versions = Usage::from(self.sets.count(held.bucket.id)).objects;
        Ok(self.has_too_many(&held.bucket, 0).await? || held.quota().objects.is_some_and(|limit| versions >= limit))
    }

    /// Whether the last count of the bucket's entries has reached the limit. Starts another count if one is due.
    async fn has_too_many(&self, bucket: &Bucket, adds: u64) -> Result<bool, Error> {
        let Some(limit) = self.buckets.stored_bucket(&bucket.name).await?.entries_max() else { return Ok(false) };
        let entries = self.quotas.of(bucket.id).entries.clone();
        let is_full = entries.counted.load(Relaxed) >= limit;
        let is_outdated = entries.added.fetch_add(adds, Relaxed) >= limit / COUNTS_PER_LIMIT;
        if let Ok(mut pause) = entries.pause_until.clone().try_lock_owned()
            && if is_full { *pause <= Some(Instant::now()) } else { is_outdated }
        {
            entries.added.store(0, Relaxed);
            let (sets, system, id) = (self.sets.clone(), self.system.clone(), bucket.id);
            self.sets.first().background(0, async move {
                let began = Instant::now();
                if let Ok(counted) = count_entries(&sets, &system, id).await {
                    entries.counted.store(counted, Relaxed);
                }
                *pause = Some(began + began.elapsed() * PAUSE_FACTOR);
            });
        }
        Ok(is_full)
    }
}

async fn count_entries(sets: &Sets, system: &SystemObjects, bucket: BucketId) -> Result<u64, Error> {
    let mut count = 0;
    for upload in open_upload_sizes(system, bucket).await?.into_keys() {
        count += 1 + part_documents(system, &upload).await?.len();
    }
    let mut query = ListQuery { limit: PAGE_MAX, versions: true, ..ListQuery::default() };
    loop {
        let page = list_versions(sets, bucket, query.clone()).await?;
        count += page.entries.iter().filter(|it| it.version.is_delete_marker()).count();
        let Some(next) = page.next else { return Ok(count as u64) };
        query.after = Some(next);
    }
}
