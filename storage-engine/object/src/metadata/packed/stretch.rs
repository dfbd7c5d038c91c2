//! Reads the full replicated state of a range of keys, so that two sites can compare their buckets.
use super::Packs;
use crate::Error;
use crate::set::scan::Depth;
pub use storage_protocol::replica::Stretch;

impl Packs {
    /// Returns the full state of about `limit` keys that begin with `prefix` and sort after `after`. A key is never
    /// split between results.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`] or [`Error::Unavailable`]. A partial range is never returned.
    pub async fn stretch(
        &self,
        bucket: &str,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Stretch, Error> {
        let bucket = self.buckets.bucket_by_name(bucket).await?;
        let scan = self.sets.scan(bucket.id, prefix, after, limit.max(1), Depth::All).await?;
        let records = scan.keys.into_iter().flat_map(|key| key.records);
        let held = Stretch { versions: records.map(|r| r.version).collect(), through: scan.through };
        self.with_packed(&bucket, (prefix, after), limit.max(1), held).await
    }
}
