//! The reports and operations that replicators and administrators need, built on the other methods of [`Objects`].
pub mod bucket;
pub mod drill;
pub mod health;
pub mod lost;
pub mod pool_admin;
pub mod pools;

use crate::{Error, Objects};
use bucket::BucketInfo;
use drill::{DrillReply, DrillRequest};
use health::StoreHealth;
use lost::LostList;
use pool_admin::{PoolList, PoolRequest};

impl Objects {
    /// Returns the bucket settings that matter for replication.
    ///
    /// # Errors
    /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub async fn bucket_info(&self, name: &str) -> Result<BucketInfo, Error> {
        bucket::bucket_info(self, name).await
    }

    /// Executes one step of a failover drill, with the semantics of the corresponding S3 operation.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the bucket or key does not belong to a drill, or the object is too large. Otherwise the
    /// errors of the S3 operation.
    pub async fn drill(&self, bucket: &str, request: DrillRequest) -> Result<DrillReply, Error> {
        drill::drill(self, bucket, request).await
    }

    /// Returns the store's health, after checking that every directory still holds its drive. The certificates are left
    /// empty, because only the listeners know them.
    pub async fn health(&self) -> StoreHealth {
        health::health(self).await
    }

    /// Returns the part of the store's health that is known without querying the drives.
    pub fn store_health(&self) -> StoreHealth {
        health::store_health(self)
    }

    /// Returns the page of lost versions that starts after the position `after`, and whether the list is complete.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if too few drives answer.
    pub async fn lost_list(&self, after: Option<&str>) -> Result<LostList, Error> {
        lost::lost_list(self, after).await
    }

    /// Executes a request, and returns the pools afterwards.
    ///
    /// # Errors
    /// [`Error::Invalid`] and [`Error::Conflict`] refuse the request. After other errors it may still take effect.
    pub async fn administer_pools(&self, request: PoolRequest) -> Result<PoolList, Error> {
        pool_admin::administer_pools(self, request).await
    }
}
