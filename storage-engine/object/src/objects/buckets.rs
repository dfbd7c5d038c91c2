//! The methods of [`Objects`] for buckets, their configurations and their migrations.
use crate::lifecycle::{Forecast, LifecycleState, Place};
use crate::metadata::bucket::document::{EditText, StoredDocument};
use crate::metadata::bucket::sharing::StoredName;
use crate::metadata::bucket::state::{DefaultEncryption, Sharing, StoredBucket};
use crate::migration::{
    ForwardingAnswer, ForwardingRequest, MigrationRequest, MigrationStatus, OldConnector, Upstream,
};
use crate::request::migration::compatibility::Compatibility;
use crate::{
    Bucket, BucketDocument, BucketLock, BucketUsage, DocumentKind, Error, LifecycleAnswer, LifecycleQuestion, Objects,
    Quota, Versioning,
};
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_core::lifecycle::Lifecycle;
use storage_core::shared_buckets::entry::{Generations, Register};
use storage_core::shared_buckets::preview::OldVersions;
use storage_core::team_buckets::{Team, TeamBucket};
use storage_model::record::BucketId;
use storage_model::version::{Order, Version};
use tokio::time::Instant;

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
        #[doc(hidden)]
        pub async fn make_bucket(name: &str, versioning: Versioning, lock: Option<BucketLock>,
            owner: Option<String>, encryption: Option<DefaultEncryption>) -> Result<Bucket, Error>;
        #[doc(hidden)]
        pub fn new_bucket(name: &str, versioning: Versioning) -> Bucket;
        #[doc(hidden)]
        pub async fn names_to_share(only_selected: bool) -> Result<BTreeSet<String>, Error>;
        #[doc(hidden)]
        pub async fn stored_name(name: &str) -> Result<StoredName, Error>;
        #[doc(hidden)]
        pub async fn set_tombstones(name: &str, tombstones: &Generations) -> Result<(), Error>;
        #[doc(hidden)]
        pub async fn swap_shared_bucket(bucket: &Bucket, sharing: &Sharing, seen: Option<&Order>)
            -> Result<(), Error>;
        #[doc(hidden)]
        pub async fn swap_bucket_document(bucket: &Bucket, document: &BucketDocument, as_sent: Option<&Register>,
            seen: Option<&Order>) -> Result<(), Error>;
        /// Names the Bucket resource that declares a bucket's quota, if any does.
        ///
        /// # Errors
        /// [`Error::NoSuchBucket`], [`Error::Unavailable`].
        #[doc(hidden)]
        pub async fn quota_resource(name: &str) -> Result<Option<String>, Error>;
        #[doc(hidden)]
        pub async fn team_of(name: &str) -> Result<Option<Team>, Error>;
        #[doc(hidden)]
        pub async fn stored_bucket(name: &str) -> Result<StoredBucket, Error>;
        #[doc(hidden)]
        pub async fn has_bucket(name: &str) -> bool;
        #[doc(hidden)]
        pub async fn listed_buckets() -> Result<Vec<Bucket>, Error>;
        #[doc(hidden)]
        pub async fn buckets_that_may_have(kind: DocumentKind) -> Result<Vec<Bucket>, Error>;
        #[doc(hidden)]
        pub async fn stored_documents(bucket: BucketId) -> Result<BTreeMap<DocumentKind, StoredDocument>, Error>;
        #[doc(hidden)]
        pub async fn stamped_document(bucket: &str, kind: DocumentKind) -> Result<Option<BucketDocument>, Error>;
        #[doc(hidden)]
        pub async fn edit_bucket_document(bucket: &str, kind: DocumentKind, edit: EditText<'_>)
            -> Result<(), Error>;
    }

    forward! { bucket_admin:
        /// Deletes an empty bucket, along with its incomplete multipart uploads.
        ///
        /// # Errors
        /// - [`Error::NoSuchBucket`].
        /// - [`Error::BucketNotEmpty`] if any version or delete marker exists.
        /// - [`Error::Conflict`] if the bucket was written to or modified concurrently; retry.
        pub async fn delete_bucket(name: &str) -> Result<(), Error>;
        #[doc(hidden)]
        pub async fn delete_stored_bucket(held: &StoredBucket) -> Result<(), Error>;
        #[doc(hidden)]
        pub async fn check_suspension(bucket: &Bucket) -> Result<(), Error>;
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
        #[doc(hidden)]
        pub async fn used_bytes(bucket: &Bucket) -> Result<u64, Error>;
        #[doc(hidden)]
        pub async fn kept_by_teams() -> Result<Vec<TeamBucket>, Error>;
        pub(crate) async fn last_usage() -> Result<Vec<BucketUsage>, Error>;
        #[doc(hidden)]
        pub async fn configure_quota(bucket: &str, quota: Quota) -> Result<bool, Error>;
        #[doc(hidden)]
        pub fn forget_usage(bucket: BucketId) = forget;
        #[doc(hidden)]
        pub fn declare_quotas(buckets: Vec<String>);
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
        #[doc(hidden)]
        pub async fn unbounded_histories() -> Result<Vec<String>, Error>;
        /// Counts what the windows of `proposed` would do with the bucket's noncurrent versions, until `deadline`.
        #[doc(hidden)]
        pub async fn old_versions(proposed: &StoredBucket, deadline: Instant) -> Result<Option<OldVersions>, Error>;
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
        #[doc(hidden)]
        pub async fn minio_compatibility() -> Result<Compatibility, Error>;
        #[doc(hidden)]
        pub fn upstream(bucket: &Bucket) -> Option<Upstream>;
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
