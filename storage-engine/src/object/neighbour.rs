//! The interface through which the store proxies a read to another site, for a version that has not been replicated
//! here yet.
//!
//! The replicator implements it, because the store knows no other stores. It is only used for S3 reads, and never for a
//! version that is known to be deleted here.
use super::{Body, Error};
use crate::version::{Version, VersionId};
use async_trait::async_trait;
use std::ops::Range;
use std::sync::Arc;

/// Reads some of the bytes of a remote version; the range is within the object.
pub type ReadRange = Arc<dyn Fn(Range<u64>) -> Body + Send + Sync>;

/// A version that another store holds.
#[derive(Clone)]
pub struct RemoteVersion {
    /// Where it is, in words for the client.
    pub place: String,
    pub version: Version,
    pub read: ReadRange,
}

/// Reads versions from other stores.
#[async_trait]
pub trait Neighbour: Send + Sync + 'static {
    /// Finds the version with this id, or the latest of the key. `None`: nobody has it, can be reached or may be
    /// asked. The implementation limits the time.
    ///
    /// # Errors
    /// [`Error::Incomplete`]: this store has lost data, and not everybody who may hold the version could be asked.
    async fn find(&self, bucket: &str, key: &str, version: Option<VersionId>) -> Result<Option<RemoteVersion>, Error>;
    /// Whether this store has lost data and does not have all of it back. Then a key that is deleted here may have a
    /// newer version elsewhere.
    fn is_incomplete(&self) -> bool {
        false
    }
}
