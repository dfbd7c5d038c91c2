//! Counts a bucket's versions and current objects, to tell a mass delete from a cleanup.
use isthmus_backend::source::Source;
use isthmus_backend::{Error, Interest};
use storage_model::version::{Version, VersionKind};

const PAGE_KEYS: usize = 1_000;
/// A link may wait for the count, so it reads at most this many records for each object that it looks for.
const RECORDS_PER_OBJECT_MAX: u64 = 50;
/// A bucket with fewer records is always read as far as necessary.
const RECORDS_MIN: u64 = 1_000_000;

/// The size of a bucket.
pub(super) struct BucketSize {
    /// An estimate of the number of versions, including delete markers.
    pub versions: u64,
    /// The number of current objects, as far as they were counted; `None` if the source cannot list its keys.
    pub objects: Option<u64>,
}

/// Measures a bucket. It stops counting objects once it has found `enough`.
pub(super) async fn measure(source: &dyn Source, bucket: &str, enough: u64) -> Result<BucketSize, Error> {
    let versions = source.backlog(bucket, None, &Interest::default()).await?.versions;
    let records_max = enough.saturating_mul(RECORDS_PER_OBJECT_MAX).max(RECORDS_MIN);
    let (mut objects, mut records) = (0, 0);
    let mut after: Option<String> = None;
    while objects < enough {
        if records >= records_max {
            // Each unread version may be a current object.
            objects += versions.saturating_sub(records);
            break;
        }
        let Some(page) = source.records(bucket, after.as_deref(), PAGE_KEYS).await? else {
            return Ok(BucketSize { versions, objects: None });
        };
        objects += page.versions.chunk_by(|a, b| a.key == b.key).filter(|key| has_current_object(key)).count() as u64;
        records += page.versions.len() as u64;
        after = page.through;
        if after.is_none() {
            break;
        }
    }
    Ok(BucketSize { versions, objects: Some(objects) })
}

fn has_current_object(versions: &[Version]) -> bool {
    let live = versions.iter().filter(|version| version.is_live()).filter_map(|version| version.birth.as_ref());
    live.max_by(|a, b| a.order.cmp(&b.order)).is_some_and(|latest| latest.kind == VersionKind::Object)
}
