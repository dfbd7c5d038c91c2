//! The interface through which the store proxies a read to another site, for a version that has not been replicated
//! here yet.
//!
//! The replicator implements it, because the store knows no other stores. It is only used for S3 reads, and never for a
//! version that is known to be deleted here.
use crate::{Error, ReadRange};
use async_trait::async_trait;
use storage_model::version::{Version, VersionId};

/// A version that another store holds.
#[derive(Clone)]
pub struct RemoteVersion {
    /// A description of where the version is stored, for display to the client.
    pub place: String,
    pub version: Version,
    pub read: ReadRange,
}

/// Reads versions from other stores.
#[async_trait]
pub trait Neighbour: Send + Sync + 'static {
    /// Finds a version, or the latest version of the key, at other sites. Returns `None` if no site that can be queried
    /// has it. The implementation must apply a timeout.
    ///
    /// # Errors
    /// [`Error::Incomplete`] if this store has lost data and a site that may have the version is unreachable.
    async fn find(&self, bucket: &str, key: &str, version: Option<VersionId>) -> Result<Option<RemoteVersion>, Error>;
    /// Whether this store has lost data and has not finished resyncing it. If so, a key that is deleted here may have a
    /// newer version elsewhere.
    fn is_incomplete(&self) -> bool {
        false
    }
    /// Like [`Self::is_incomplete`], but only if the answer cannot be out of date, because the replicator runs in this process.
    fn doubts_store(&self) -> bool {
        false
    }
}
