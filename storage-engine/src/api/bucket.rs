//! [`BucketInfo`]: the bucket settings that a replicator needs, such as versioning and Object Lock.
use crate::object::{BucketDocument, Error, Objects, Versioning};

/// A bucket, as far as its replication depends on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketInfo {
    /// UUID in 32 hexadecimal digits. A bucket that is deleted and made again gets another one.
    pub id: String,
    pub name: String,
    /// Versioning is enabled; a bucket without it is not replicated.
    pub versioned: bool,
    /// Object lock is on.
    pub object_lock: bool,
    /// Every document of the bucket that was ever written, removed ones too.
    pub documents: Vec<BucketDocument>,
}

impl Objects {
    /// The bucket as a replicator sees it.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn bucket_info(&self, name: &str) -> Result<BucketInfo, Error> {
        let bucket = self.bucket(name).await?;
        let versioned = bucket.versioning == Versioning::Enabled;
        let (id, object_lock) = (bucket.id.0.as_simple().to_string(), bucket.lock.is_some());
        let documents = self.bucket_documents(name).await?;
        Ok(BucketInfo { id, name: bucket.name, versioned, object_lock, documents })
    }
}
