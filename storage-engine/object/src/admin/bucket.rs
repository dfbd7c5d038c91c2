//! [`BucketInfo`]: the bucket settings that a replicator needs, such as versioning and Object Lock.
use crate::{BucketDocument, Error, Objects, Versioning};

/// The bucket settings that matter for replication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketInfo {
    /// The bucket's UUID as 32 hexadecimal digits. A recreated bucket gets a new one.
    pub id: String,
    pub name: String,
    /// Whether versioning is enabled, which replication requires.
    pub versioned: bool,
    /// Whether Object Lock is enabled.
    pub object_lock: bool,
    /// All bucket configurations that were ever set, including deleted ones.
    pub documents: Vec<BucketDocument>,
}

pub(super) async fn bucket_info(objects: &Objects, name: &str) -> Result<BucketInfo, Error> {
    let bucket = objects.buckets.bucket_to_read(name).await?;
    let versioned = bucket.versioning == Versioning::Enabled;
    let (id, object_lock) = (bucket.id.0.as_simple().to_string(), bucket.lock.is_some());
    let documents = objects.buckets.bucket_documents(name).await?;
    Ok(BucketInfo { id, name: bucket.name, versioned, object_lock, documents })
}
