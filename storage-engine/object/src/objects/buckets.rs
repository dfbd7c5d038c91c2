//! The methods of [`Objects`] for buckets, their configurations and their migrations.
use crate::lifecycle::{Forecast, LifecycleState, Place};
use crate::metadata::bucket::state::DefaultEncryption;
use crate::migration::{ForwardingAnswer, ForwardingRequest, MigrationRequest, MigrationStatus, OldConnector};
use crate::{
    Bucket, BucketDocument, BucketLock, BucketUsage, DocumentKind, Error, LifecycleAnswer, LifecycleQuestion, Objects,
    Quota, Versioning,
};
use futures::future::BoxFuture;
use std::sync::Arc;
use storage_core::lifecycle::Lifecycle;
use storage_model::version::Version;

impl Objects {
    forward! { buckets:
        /// Creates a bucket.
        ///
        /// # Errors
        /// [`Error::InvalidBucketName`], [`Error::BucketExists`], [`Error::Unavailable`] (it may exist later).
        pub async fn create_bucket(name: &str, versioning: Versioning) -> Result<Bucket, Error>;
        /// Creates a bucket with versioning and Object Lock enabled.
        ///
        /// # Errors
        /// As [`Objects::create_bucket`].
        pub async fn create_locked_bucket(name: &str) -> Result<Bucket, Error>;
        /// Creates a bucket that a user owns, as CreateBucket does. The bucket is unversioned, unless Object Lock is
        /// requested.
        ///
        /// # Errors
        /// As [`Objects::create_bucket`].
        pub async fn create_bucket_of(owner: &str, name: &str, is_locked: bool) -> Result<Bucket, Error>;
        /// Looks up a bucket by name. If a change to it is in doubt, the bucket is returned with that change.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
        pub async fn bucket(name: &str) -> Result<Bucket, Error> = bucket_to_read;
        /// Lists all buckets, sorted by name.
        ///
        /// # Errors
        /// [`Error::Unavailable`]. A partial list is never returned.
        pub async fn buckets() -> Result<Vec<Bucket>, Error> = list;
        /// Enables Object Lock, or changes the default retention for new versions. Object Lock cannot be disabled.
        ///
        /// # Errors
        /// [`Error::Conflict`] unless versioning is enabled, and [`Error::Invalid`] for an invalid retention period.
        pub async fn set_lock(bucket: &str, lock: BucketLock) -> Result<(), Error>;
        /// Returns the text of a bucket configuration, or `None` if it is not set.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
        pub async fn bucket_document(bucket: &str, kind: DocumentKind) -> Result<Option<String>, Error>;
        /// Returns all replicated configurations of a bucket that were ever set, including deleted ones.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
        pub async fn bucket_documents(bucket: &str) -> Result<Vec<BucketDocument>, Error>;
        /// Sets a bucket configuration, or deletes it if the text is `None`.
        ///
        /// # Errors
        /// - [`Error::NoSuchBucket`].
        /// - [`Error::Invalid`]: the text exceeds [`TEXT_BYTES_MAX`](crate::bucket::document::TEXT_BYTES_MAX).
        /// - [`Error::Unavailable`], [`Error::Full`]: too few drives are available. The change may still take effect.
        pub async fn set_bucket_document(bucket: &str, kind: DocumentKind, text: Option<String>) -> Result<(), Error>;
        /// Merges a bucket configuration from another site with the local one: the last writer wins. Returns whether the
        /// other site's configuration is now in effect.
        ///
        /// # Errors
        /// As [`Objects::set_bucket_document`].
        pub async fn join_bucket_document(bucket: &str, document: BucketDocument) -> Result<bool, Error>;

    }

    forward! { bucket_admin:
        /// Deletes an empty bucket, along with its incomplete multipart uploads.
        ///
        /// # Errors
        /// - [`Error::NoSuchBucket`].
        /// - [`Error::BucketNotEmpty`] if any version or delete marker exists.
        /// - [`Error::Conflict`] if the bucket was written to or modified concurrently; retry.
        pub async fn delete_bucket(name: &str) -> Result<(), Error>;
        /// Enables or suspends versioning.
        ///
        /// # Errors
        /// - [`Error::Conflict`] when suspending, if a change feed consumer or Object Lock requires versioning.
        /// - [`Error::Invalid`] for [`Versioning::Unversioned`], because S3 does not allow going back to it.
        pub async fn set_versioning(name: &str, versioning: Versioning) -> Result<(), Error>;
        /// Sets the bucket's default encryption for new versions. Existing versions are not changed.
        ///
        /// # Errors
        /// [`Error::Keys`] if the store has no suitable master key. Also [`Error::NoSuchBucket`] and
        /// [`Error::Unavailable`].
        pub async fn set_encryption(bucket: &str, encryption: Option<DefaultEncryption>) -> Result<(), Error>;
    }

    forward! { quotas:
        /// Returns the usage of every bucket, sorted by name.
        ///
        /// # Errors
        /// [`Error::Unavailable`].
        pub async fn usage() -> Result<Vec<BucketUsage>, Error>;
        /// Sets the quota of a bucket. Stored data stays, even if it exceeds the new quota.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
        pub async fn set_quota(bucket: &str, quota: Quota) -> Result<(), Error>;
        /// Changes the quota of a bucket for an administrator. It stays until the configuration declares another one.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
        pub async fn manage_quota(bucket: &str, change: impl Fn(Quota) -> Quota + Sync) -> Result<(), Error>;
        /// Whether the configuration declares a quota for the bucket, and would therefore undo any other.
        pub fn is_quota_declared(bucket: &str) -> bool;
        pub(crate) async fn last_usage() -> Result<Vec<BucketUsage>, Error>;

    }

    forward! { lifecycles:
        /// Returns the progress of a bucket's lifecycle processing, and one page of a dry run.
        ///
        /// # Errors
        /// As [`Objects::lifecycle_state`], and [`Error::Invalid`] if the proposed rules cannot be parsed.
        pub async fn lifecycle(question: &LifecycleQuestion) -> Result<LifecycleAnswer, Error>;
        /// Returns the progress of a bucket's lifecycle processing. It may be a few seconds out of date.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Unavailable`]; [`Error::Corrupt`]: its rules cannot be read.
        pub async fn lifecycle_state(bucket: &str) -> Result<LifecycleState, Error>;
        /// Counts what `rules`, or the bucket's own rules for `None`, would remove by the next midnight. It covers one page
        /// of keys from `place` on. The first page also counts incomplete uploads.
        ///
        /// # Errors
        /// As [`Objects::lifecycle_state`].
        pub async fn forecast(bucket: &str, rules: Option<Lifecycle>, place: Option<&Place>) -> Result<Forecast, Error>;
        /// Returns when the latest version of a key expires, in Unix milliseconds, and the ID of the rule. Returns `None`
        /// if it never expires or the rules are unavailable.
        pub async fn expiry(bucket: &str, version: &Version) -> Option<(u64, String)>;

    }

    forward! { migrations:
        /// Turns `minio_compatibility` on or off for all buckets, whatever was migrated. Only the first call has an effect.
        pub fn set_minio_compatibility(is_on: bool);
        /// Sets the source of the clients for old stores. Only the first call has an effect.
        pub fn set_old_connector(connector: Arc<dyn OldConnector>);
        /// Lists the migrations of all buckets, including completed ones.
        ///
        /// # Errors
        /// [`Error::Unavailable`]. A partial list is never returned.
        pub async fn migrations() -> Result<Vec<MigrationStatus>, Error>;
        /// Executes a request about forwarding. A bucket without a migration has no receipts.
        ///
        /// # Errors
        /// [`Error::Unavailable`].
        pub fn forwarding(request: ForwardingRequest) -> BoxFuture<'_, Result<ForwardingAnswer, Error>>;

    }

    /// Executes a request about a bucket's migration, and returns the state after it. Returns `None` if the bucket does
    /// not exist or has no migration.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the transition is refused. After [`Error::Unavailable`] it may still take effect.
    pub fn migration<'a>(
        &'a self,
        bucket: &'a str,
        request: MigrationRequest,
    ) -> BoxFuture<'a, Result<Option<MigrationStatus>, Error>> {
        self.0.migrations.migration(bucket, request)
    }
}
