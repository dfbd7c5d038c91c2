//! The released traits. Programs implement them, so they get no further operations.
use crate::external;
use crate::{
    AccountAnswer, AccountRequest, Activity, Applied, Backlog, Body, BucketDocument, BucketInfo, Client, Completeness,
    ConsumerUsage, Cursor, Destinations, Error, FeedBatch, Interest, LifecycleAnswer, LifecycleQuestion, LostList,
    Pieces, Progress, ProvisionAnswer, ProvisionRequest, Readers, StoreHealth, Stretch,
};
use crate::{audit, cannot_stage};
use async_trait::async_trait;
use isthmus_report::capability::Capability;
use std::sync::Arc;
use std::time::Duration;
use storage_api::{PoolList, PoolRequest};
use storage_core::worker::WorkerStatus;
use storage_core::{shared_buckets, team_buckets};
use storage_model::version::{Hlc, Version, VersionId};
use storage_object::audit::AuditEntry;
use storage_object::copies::{ReplicaCopy, Restore, Restored};
use storage_object::holds::{self, Holds};
use storage_object::locations::Locations;
use storage_object::migration::{ForwardingAnswer, ForwardingRequest, MigrationRequest, MigrationStatus};
use storage_object::passes::PassStatus;
use storage_object::{coordination, publication, recovery_window, site_roles};
use storage_s3::provision::endpoint::EndpointSettings;
use storage_s3::remote_upload;
use storage_s3::serving::{Serving, Verdict};
use storage_services::account::sharing;

/// The replicator's interface to its local store.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// Returns a bucket's settings, or [`Error::NoSuchBucket`].
    async fn bucket(&self, name: &str) -> Result<BucketInfo, Error>;
    /// Reads up to `limit` changes after `cursor` (`None` for the beginning), waiting until there is one. An empty
    /// batch means that the changes read need no replication, and its cursor has moved past them.
    async fn changes(&self, bucket: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error>;
    /// Returns the end of a bucket's change feed. Every write acknowledged so far is before it.
    async fn head(&self, bucket: &str) -> Result<Cursor, Error>;
    /// Returns a version's complete record, or `None` if the store has no record of it.
    async fn stat(&self, bucket: &str, key: &str, id: VersionId) -> Result<Option<Version>, Error>;
    /// Returns the record to send in place of `version`, or `None` if `version` is final. Call it before a version leaves
    /// the site: an external store knows the checksums of an object only after it has read the data. The result is the
    /// version's current state, so it may be a tombstone.
    async fn prepare(&self, _bucket: &str, _version: &Version) -> Result<Option<Version>, Error> {
        Ok(None)
    }
    /// Streams a version's object data.
    async fn read_version(&self, bucket: &str, key: &str, id: VersionId) -> Result<Body, Error>;
    /// Merges a version from another site into the store, preserving its ID, order and origin.
    async fn apply_version(
        &self,
        bucket: &str,
        version: Version,
        body: Option<Body>,
        traceparent: Option<String>,
    ) -> Result<Applied, Error>;
    /// Lists the versions of one key that are visible to S3 clients, newest first.
    async fn versions_of(&self, bucket: &str, key: &str) -> Result<Vec<Version>, Error>;
    /// Lists the versions of one key that are visible to S3 clients, newest first. Versions created before `since` may be
    /// omitted, so that a key with a long history is cheap to query.
    async fn versions_since(&self, bucket: &str, key: &str, _since: Option<Hlc>) -> Result<Vec<Version>, Error> {
        self.versions_of(bucket, key).await
    }
    /// Lists up to `limit` versions that are visible to S3 clients, starting after the given one. Keys are in ascending
    /// order, and each key's versions are newest first.
    async fn list_versions(
        &self,
        bucket: &str,
        after: Option<(String, VersionId)>,
        limit: usize,
    ) -> Result<Vec<Version>, Error>;
    /// Returns all records, including tombstones, of about `limit` keys that have `prefix` and come after `after`, in
    /// key order.
    async fn stretch(&self, bucket: &str, prefix: &str, after: Option<&str>, limit: usize) -> Result<Stretch, Error>;
    /// Registers a change feed consumer. If it was already registered, returns its last committed floor: the position up to
    /// which all changes are durable at its destination. With `keeps_versioning`, the bucket's versioning cannot be suspended
    /// while the consumer exists.
    async fn register(&self, bucket: &str, consumer: &str, keeps_versioning: bool) -> Result<Option<Cursor>, Error>;
    /// Commits a change feed consumer's read position (`cursor`) and the position up to which all changes are durable at its
    /// destination (`floor`).
    async fn commit(&self, bucket: &str, consumer: &str, cursor: &Cursor, floor: &Cursor) -> Result<(), Error>;
    /// Reports a change feed consumer's replication progress and commits `place` in the same write. `place` holds the
    /// consumer's read position, and the position up to which all changes are durable at its destination. A store that does
    /// not support replication status returns [`Error::Invalid`] and commits nothing.
    async fn commit_progress(
        &self,
        _bucket: &str,
        _consumer: &str,
        _place: Option<(Cursor, Cursor)>,
        _progress: Progress,
    ) -> Result<(), Error> {
        Err(Error::Invalid("this store does not support replication status".into()))
    }
    /// Lists the buckets that may have changed since the response with this token, waiting up to `wait` for one. Returns `None`
    /// if the store cannot tell. It must fail while the change feed cannot be read.
    async fn activity(&self, _token: &str, _wait: Duration) -> Result<Option<Activity>, Error> {
        Ok(None)
    }
    /// Returns where the drives are, or `None` if the store cannot tell.
    async fn locations(&self) -> Result<Option<Locations>, Error> {
        Ok(None)
    }
    /// Replaces the replication destinations of all buckets, which the store reports to S3 clients.
    async fn set_destinations(&self, _destinations: Destinations) -> Result<(), Error> {
        Err(Error::Invalid("this store does not support replication status".into()))
    }
    /// Removes a change feed consumer.
    async fn deregister(&self, bucket: &str, consumer: &str) -> Result<(), Error>;
    /// Lists the change feed consumers of all buckets. The list is empty for a store that does not track them.
    async fn consumers(&self) -> Result<Vec<ConsumerUsage>, Error> {
        Ok(Vec::new())
    }
    /// Reports which versions a bucket's lifecycle rules apply to, and the progress of those rules.
    async fn lifecycle(&self, _question: &LifecycleQuestion) -> Result<LifecycleAnswer, Error> {
        Err(Error::Invalid("this store does not support lifecycle queries".into()))
    }
    /// Measures the backlog: the changes in a bucket's feed that come after `cursor` and match the filter `interest`.
    async fn backlog(&self, bucket: &str, cursor: Option<&Cursor>, interest: &Interest) -> Result<Backlog, Error>;
    /// Merges a bucket configuration written at another site, and returns whether it took effect. Only isthmus stores
    /// support this.
    async fn join_document(&self, _bucket: &str, _document: BucketDocument) -> Result<bool, Error> {
        Err(Error::Invalid("this store does not support replicated bucket configuration".into()))
    }
    /// Creates a versioned bucket, or enables versioning on an existing one. `object_lock` applies only to a new
    /// bucket.
    async fn keep_versions(&self, bucket: &str, _object_lock: bool) -> Result<(), Error> {
        Err(Error::Invalid(format!(
            "create bucket {bucket} with versioning at that site first; its store creates buckets only through the S3 \
             API or its configuration file"
        )))
    }
    /// Declares what this kind of store can do, for the site's commands and for its peers.
    fn capabilities(&self) -> &'static [Capability] {
        &Capability::ALL
    }
    /// The interface for chunked transfer of large versions, or `None` if the store does not support it.
    fn pieces(&self) -> Option<&dyn Pieces> {
        None
    }
    /// The interface for proxying the store's reads to peers, or `None` if the store does so itself or not at all.
    fn readers(&self) -> Option<&dyn Readers> {
        None
    }
    /// The interface through which drills write test objects, or `None` if the store does not support it.
    fn client(&self) -> Option<&dyn Client> {
        None
    }
    /// The store as an external S3 store, whose changes are learned from events and scans, or `None` if it is not one.
    fn external(&self) -> Option<&external::ExternalStore> {
        None
    }
    /// Returns the store's health, or `None` if the store does not report it.
    async fn health(&self) -> Result<Option<StoreHealth>, Error> {
        Ok(None)
    }
    /// Returns whether the store counts as complete and where its change feed ends, or `None` if it does not track that.
    /// `result` first applies the outcome of a check for data loss, and names the end of the feed that was checked.
    async fn completeness(
        &self,
        _result: Option<(Completeness, Cursor)>,
    ) -> Result<Option<(Completeness, Cursor)>, Error> {
        Ok(None)
    }
    /// Returns the state of the health URLs for load balancers, after applying `verdict`, or `None` if the store has none.
    async fn serving(&self, _verdict: Option<Verdict>) -> Result<Option<Serving>, Error> {
        Ok(None)
    }
    /// Lists or changes the store's pools, and returns them afterwards.
    async fn administer_pools(&self, _request: PoolRequest) -> Result<PoolList, Error> {
        Err(Error::Invalid("only the bundled store has pools".into()))
    }
    /// Lists when the store's background passes last finished. The list is empty if the store does not report them.
    async fn passes(&self) -> Result<Vec<PassStatus>, Error> {
        Ok(Vec::new())
    }
    /// Lists the store's background workers, or returns `None` if the store does not report them.
    async fn workers(&self) -> Result<Option<Vec<WorkerStatus>>, Error> {
        Ok(None)
    }
    /// Lists the versions whose data the store has lost, starting after the position that the previous page returned.
    /// Returns `None` if the store does not track them.
    async fn lost_versions(&self, _after: Option<&str>) -> Result<Option<LostList>, Error> {
        Ok(None)
    }
    /// Reads or changes the migration state of a bucket, and returns the state afterwards, or `None` if there is none.
    /// [`Error::Conflict`] refuses a change. After [`Error::Unavailable`], the change may still take effect.
    async fn migration(&self, _bucket: &str, _request: MigrationRequest) -> Result<Option<MigrationStatus>, Error> {
        Err(Error::Invalid("only the bundled store can be the destination of a migration".into()))
    }
    /// Lists the migration states of all buckets.
    async fn migrations(&self) -> Result<Vec<MigrationStatus>, Error> {
        Ok(Vec::new())
    }
    /// Executes a request about the forwarding of a migration. Returns `None` if the store does not know such requests.
    async fn forwarding(&self, _request: ForwardingRequest) -> Result<Option<ForwardingAnswer>, Error> {
        Ok(None)
    }
    /// Reads or changes the store's copy of suspensions and engaged brakes. Returns `None` if the store keeps no such copy.
    async fn holds(&self, _request: holds::Request) -> Result<Option<Holds>, Error> {
        Ok(None)
    }
    /// Executes a request about recoverable data. Returns `None` if the store does not know such requests.
    async fn recovery(&self, _request: recovery_window::Request) -> Result<Option<recovery_window::Response>, Error> {
        Ok(None)
    }
    /// Changes what only this site knows about its failover groups. Returns `None` if the store does not know such requests.
    async fn amend_roles(&self, _amendment: site_roles::Amendment) -> Result<Option<site_roles::Locals>, Error> {
        Ok(None)
    }
    /// Executes a request about the roles in failover groups. Returns `None` if the store does not know such requests.
    async fn failover(&self, _request: site_roles::Request) -> Result<Option<site_roles::Groups>, Error> {
        Ok(None)
    }
    /// Executes a request about conditional or synchronous writes. `body` and the returned body are the data of a forwarded
    /// write. A store that does not support these options returns [`Error::Invalid`].
    async fn coordinate(
        &self,
        _request: coordination::Request,
        _body: Option<Body>,
    ) -> Result<(coordination::Reply, Option<Body>), Error> {
        Err(Error::Invalid("this store cannot make writes wait for other sites".into()))
    }
    /// Gives an existing version its data again, and changes nothing else. The store verifies `body` against its record.
    async fn restore_data(&self, _bucket: &str, _key: &str, _id: VersionId, _body: Body) -> Result<(), Error> {
        Err(Error::Invalid("this store cannot restore the data of a version".into()))
    }
    /// Returns one key to an earlier state by adding a version. `body` has the data of a supplied version.
    async fn restore_version(&self, _restore: Restore, _body: Option<Body>) -> Result<Restored, Error> {
        Err(Error::Invalid("only the bundled store can restore earlier versions".into()))
    }
    /// Stores a replica, or one of its chunks, from the local versions that it refers to.
    async fn copy_replica(&self, _copy: ReplicaCopy) -> Result<Applied, Error> {
        Ok(Applied::NeedsBody)
    }
    /// Keeps a replica out of sight until its batch is published.
    async fn stage_replica(&self, _stage: publication::Stage, _body: Option<Body>) -> Result<Applied, Error> {
        Err(cannot_stage())
    }
    /// Waits briefly for the publication of staged replicas. Returns `None` if the store cannot stage any.
    async fn poll_publication(&self, _poll: publication::Poll) -> Result<Option<publication::Polled>, Error> {
        Ok(None)
    }
    /// Records an operation in the store's audit log. For a store that cannot have one, it goes to the log of the process.
    fn audit(&self, entry: AuditEntry) {
        audit::log(&entry);
    }
    /// Why the store is currently unreachable, or `None` if it is reachable or in this process.
    fn trouble(&self) -> Option<String> {
        None
    }
    /// Whether the store is unreachable because the TLS handshake or the check of its certificate failed.
    fn has_tls_failed(&self) -> bool {
        false
    }
    /// Identifies the current period of uninterrupted contact with the store, or returns `None` while it is unreachable.
    /// Between two sessions, the store may have restarted or changed its primary, and lost the state in its memory.
    fn session(&self) -> Option<u64> {
        Some(0)
    }
    /// Returns the product's own interface, which has more operations, if this is one of the product's types.
    fn into_product(self: Arc<Self>) -> Option<Arc<dyn crate::Store>> {
        None
    }
}

/// Manages the users, groups, policies and access keys of the local store.
#[async_trait]
pub trait Administration: Send + Sync {
    /// Executes an account request. The change is effective on return. After [`Error::Unavailable`] it may still take
    /// effect.
    async fn administer(&self, request: AccountRequest) -> Result<AccountAnswer, Error>;
    /// Passes on a message about the accounts that are shared with peers. Returns `None` if the store does not know them.
    async fn share(&self, _request: sharing::Request) -> Result<Option<sharing::Response>, Error> {
        Ok(None)
    }
    /// Returns the product's own interface, which has more operations, if this is one of the product's types.
    fn into_product(self: Arc<Self>) -> Option<Arc<dyn crate::Administration>> {
        None
    }
}

/// Describes and creates the buckets of the local store.
#[async_trait]
pub trait Provisioning: Send + Sync {
    /// Executes another site's call on a multipart upload. Returns `None` if the store does not support that.
    async fn serve_upload(&self, _request: remote_upload::Request) -> Result<Option<remote_upload::Reply>, Error> {
        Ok(None)
    }
    /// Describes the S3 endpoint, or returns `None` for an external or older store.
    async fn endpoint_settings(&self) -> Result<Option<EndpointSettings>, Error> {
        Ok(None)
    }
    /// Executes a provisioning request. Returns `None` if the store runs an older release that does not support it.
    async fn provision(&self, request: ProvisionRequest) -> Result<Option<ProvisionAnswer>, Error>;
    /// Passes on a request about the buckets of teams. Returns `None` for an external or older store.
    async fn team_buckets(&self, _request: team_buckets::Request) -> Result<Option<team_buckets::Response>, Error> {
        Ok(None)
    }
    /// Passes on a request about the buckets that are shared with peers. Returns `None` if the store cannot share them.
    async fn share_buckets(
        &self,
        _request: shared_buckets::Request,
    ) -> Result<Option<shared_buckets::Response>, Error> {
        Ok(None)
    }
    /// Returns the product's own interface, which has more operations, if this is one of the product's types.
    fn into_product(self: Arc<Self>) -> Option<Arc<dyn crate::Provisioning>> {
        None
    }
}
