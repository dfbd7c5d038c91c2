//! The operations of the store. Add every new one here.
//!
//! One entry declares an operation for the replicator's trait, for a store in the same process, for the client of a store in
//! another process, and for the server. The compiler then asks each other kind of store, such as an external one, for its answer.
//!
//! An entry has these parts after its signature:
//! - `wire` is the encoding, which must never change. A new operation has at most one argument and uses `json(NAME)`, where `NAME`
//!   is the last part of the URL path. Types after a semicolon turn several arguments into an array. `tagged(VARIANT)` names a
//!   variant of [`ApiCall`], whose fields are named like the arguments.
//! - `send` is the client's [`Delivery`].
//! - `run` does the work, in the process of the store.
//!
//! Operations that stream object data do not fit, because a stream is no message, and each has its own rules for when it may be
//! repeated. Their clients and servers are written out. So are those of the traits for chunks, drills, proxied reads and
//! commands, each of which has such a stream.
#[macro_use]
mod declare;
mod tagged;

pub use declare::{ApiClient, Delivery, Location, Reaches, decode, encode, is_unknown_operation};
pub(crate) use tagged::Payload;
pub use tagged::{has_messages, unexpected};

use crate::message::{ApiAnswer, ApiCall};
use crate::{BucketInfo, LostList, PoolList, PoolRequest, StoreHealth};
use async_trait::async_trait;
use declare::Delivery::{Once, Repeated, Within};
use declare::{Arguments, ask_json, ask_tagged};
use futures::future::BoxFuture;
use std::marker::PhantomData;
use std::time::Duration;
use storage_core::feed::activity::{self, Activity};
use storage_core::feed::delivery::{Destinations, Progress};
use storage_core::feed::{Backlog, Cursor, FeedBatch, Interest};
use storage_core::lifecycle::sources::{self, Receipts, Waits};
use storage_core::worker::WorkerStatus;
use storage_core::{shared_buckets, team_buckets};
use storage_model::version::{Hlc, Version, VersionId};
use storage_object::copies::{self, ReplicaCopy};
use storage_object::gaps::{self, GapsAt};
use storage_object::holds::{self, Holds};
use storage_object::locations::{self, Locations};
use storage_object::migration::{
    FORWARDING_OPERATION, ForwardingAnswer, ForwardingRequest, MigrationRequest, MigrationStatus,
};
use storage_object::passes::{self, PassStatus};
use storage_object::{
    Applied, BucketDocument, Completeness, ConsumerUsage, Error, LifecycleAnswer, LifecycleQuestion, Objects, Stretch,
    publication, recovery_window, site_roles,
};
use storage_s3::provision::Provisioner;
use storage_s3::provision::endpoint::{self, EndpointSettings};
use storage_s3::provision::settings::{ProvisionAnswer, ProvisionRequest};
use storage_s3::remote_upload;
use storage_s3::serving::{self, Serving, Verdict};
use storage_services::account::{AccountAnswer, AccountRequest, Accounts, sharing};
use tagged::{Argument, Reply};

/// How long a request waits for a connection. A store that restarts takes about a second, and the caller retries anyway.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for the requests of a loop that must not be held up, such as a link's.
pub const BRIEF: Duration = Duration::from_secs(1);
/// The time limit for a health report. A store whose drives hang needs up to 5 s for it.
pub const HEALTH_TIMEOUT: Duration = Duration::from_secs(6);
/// How long the request for changes waits for a connection. It holds up nothing, and a warning is logged when it gives up.
const CHANGES_CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for reading or committing a feed position. A link repeats a request that times out, which adds to the load.
const POSITION_TIMEOUT: Duration = Duration::from_secs(4);

operations! {
    /// The operations of a store's object layer. Unless a method says otherwise, `None` means that the store is external.
    pub trait ObjectOperations for objects: Objects, served by object_server {
        /// Returns a bucket's settings, or [`Error::NoSuchBucket`].
        fn bucket(bucket: &str) -> BucketInfo {
            wire: tagged(Bucket),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.bucket_info(bucket).await,
        }

        /// Reads up to `limit` changes after `cursor` (`None` for the beginning), waiting until there is one. An empty
        /// batch means that the changes read need no replication, and its cursor has moved past them.
        fn changes(bucket: &str, cursor: Option<&Cursor>, limit: usize) -> FeedBatch {
            wire: tagged(Changes),
            send: Repeated(CHANGES_CONNECT_TIMEOUT),
            run: objects.feed.changes(bucket, cursor, limit).await,
        }

        /// Lists the buckets that may have changed since the response with this token, waiting up to `wait` for one. Returns `None`
        /// if the store cannot tell. It must fail while the change feed cannot be read.
        fn activity(token: &str, wait: Duration) -> Option<Activity> {
            wire: json(activity::OPERATION; token: String, wait: u64),
            send: Repeated(BRIEF),
            run: objects.feed.activity(token, wait).await.map(Some),
        }

        /// Returns the end of a bucket's change feed. Every write acknowledged so far is before it.
        fn head(bucket: &str) -> Cursor {
            wire: tagged(Head),
            send: Within(POSITION_TIMEOUT),
            run: objects.feed.head(bucket).await,
        }

        /// Measures the backlog: the changes in a bucket's feed that come after `cursor` and match the filter `interest`.
        fn backlog(bucket: &str, cursor: Option<&Cursor>, interest: &Interest) -> Backlog {
            wire: tagged(Backlog),
            send: Within(BRIEF),
            run: objects.feed.backlog(bucket, cursor, interest).await,
        }

        /// Returns a version's complete record, or `None` if the store has no record of it.
        fn stat(bucket: &str, key: &str, id: VersionId) -> Option<Version> {
            wire: tagged(Stat),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.reader.stat(bucket, key, id).await,
        }

        /// Lists the versions of one key that are visible to S3 clients, newest first. Versions created before `since` may be
        /// omitted, so that a key with a long history is cheap to query.
        fn versions_since(bucket: &str, key: &str, since: Option<Hlc>) -> Vec<Version> {
            wire: tagged(VersionsOf),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.reader.versions_since(bucket, key, since).await,
        }

        /// Lists up to `limit` versions that are visible to S3 clients, starting after the given one. Keys are in ascending
        /// order, and each key's versions are newest first.
        fn list_versions(bucket: &str, after: Option<(String, VersionId)>, limit: usize) -> Vec<Version> {
            wire: tagged(VersionsAfter),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.reader.versions_after(bucket, after, limit).await,
        }

        /// Returns all records, including tombstones, of about `limit` keys that have `prefix` and come after `after`, in
        /// key order.
        fn stretch(bucket: &str, prefix: &str, after: Option<&str>, limit: usize) -> Stretch {
            wire: tagged(Stretch),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.packs.stretch(bucket, prefix, after, limit).await,
        }

        /// Registers a change feed consumer. If it was already registered, returns its last committed floor: the position up to
        /// which all changes are durable at its destination. With `keeps_versioning`, the bucket's versioning cannot be suspended
        /// while the consumer exists.
        fn register(bucket: &str, consumer: &str, keeps_versioning: bool) -> Option<Cursor> {
            wire: tagged(Register),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.feed.register(bucket, consumer, keeps_versioning).await,
        }

        /// Commits a change feed consumer's read position (`cursor`) and the position up to which all changes are durable at its
        /// destination (`floor`).
        fn commit(bucket: &str, consumer: &str, cursor: &Cursor, floor: &Cursor) -> () {
            wire: tagged(Commit),
            send: Within(POSITION_TIMEOUT),
            run: objects.feed.commit(bucket, consumer, cursor, floor).await,
        }

        /// Reports a change feed consumer's replication progress and commits `place` in the same write. `place` holds the
        /// consumer's read position, and the position up to which all changes are durable at its destination. A store that does
        /// not support replication status returns [`Error::Invalid`] and commits nothing.
        fn commit_progress(bucket: &str, consumer: &str, place: Option<(Cursor, Cursor)>, progress: Progress) -> () {
            wire: tagged(CommitProgress),
            send: Within(POSITION_TIMEOUT),
            run: objects.feed.commit_progress(bucket, consumer, place, progress).await,
        }

        /// Removes a change feed consumer.
        fn deregister(bucket: &str, consumer: &str) -> () {
            wire: tagged(Deregister),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.feed.deregister(bucket, consumer).await,
        }

        /// Lists the change feed consumers of all buckets. The list is empty for a store that does not track them.
        fn consumers() -> Vec<ConsumerUsage> {
            wire: tagged(Consumers),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.feed.consumer_usage().await,
        }

        /// Replaces the replication destinations of all buckets, which the store reports to S3 clients.
        fn set_destinations(destinations: Destinations) -> () {
            wire: tagged(SetDestinations),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.coordinator.set_destinations(destinations).await,
        }

        /// Reports which versions a bucket's lifecycle rules apply to, and the progress of those rules.
        fn lifecycle(question: &LifecycleQuestion) -> LifecycleAnswer {
            wire: tagged(Lifecycle),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.lifecycles.lifecycle(question).await,
        }

        /// Merges a bucket configuration written at another site, and returns whether it took effect. Only isthmus stores
        /// support this.
        fn join_document(bucket: &str, document: BucketDocument) -> bool {
            wire: tagged(JoinDocument),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.buckets.join_bucket_document(bucket, document).await,
        }

        /// Returns the store's health, or `None` if the store does not report it.
        fn health() -> Option<StoreHealth> {
            wire: tagged(Health),
            send: Within(HEALTH_TIMEOUT),
            run: Ok(Some(objects.health().await)),
        }

        /// Returns whether the store counts as complete and where its change feed ends, or `None` if it does not track that.
        /// `result` first applies the outcome of a check for data loss, and names the end of the feed that was checked.
        fn completeness(result: Option<(Completeness, Cursor)>) -> Option<(Completeness, Cursor)> {
            wire: tagged(Completeness),
            send: Within(HEALTH_TIMEOUT),
            run: {
                // Only a store that can run without its replicator tracks this, so the server answers the call itself.
                _ = (objects, &result);
                Ok(None)
            },
        }

        /// Returns what the site may lack, after saving `update`. Returns `None` if the store does not track that.
        fn gaps(update: Option<GapsAt>) -> Option<GapsAt> {
            wire: json(gaps::OPERATION),
            send: Repeated(HEALTH_TIMEOUT),
            run: Box::pin(objects.completeness.exchange_gaps(update)).await,
        }

        /// Lists or changes the store's pools, and returns them afterwards.
        fn administer_pools(request: PoolRequest) -> PoolList {
            wire: tagged(Pools),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.administer_pools(request).await,
        }

        /// Lists the store's background workers, or returns `None` if the store does not report them.
        fn workers() -> Option<Vec<WorkerStatus>> {
            wire: tagged(Workers),
            send: Within(BRIEF),
            run: Ok(Some(objects.workers().list())),
        }

        /// Lists the versions whose data the store has lost, starting after the position that the previous page returned.
        /// Returns `None` if the store does not track them.
        fn lost_versions(after: Option<&str>) -> Option<LostList> {
            wire: tagged(LostVersions),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.lost_list(after).await.map(Some),
        }

        /// Reads or changes the migration state of a bucket, and returns the state afterwards, or `None` if there is none.
        /// [`Error::Conflict`] refuses a change. After [`Error::Unavailable`], the change may still take effect.
        fn migration(bucket: &str, request: MigrationRequest) -> Option<MigrationStatus> {
            wire: tagged(Migration),
            send: Once, // A repeated change would conflict with the first one.
            run: objects.migrations.migration(bucket, request).await,
        }

        /// Lists the migration states of all buckets.
        fn migrations() -> Vec<MigrationStatus> {
            wire: tagged(Migrations),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.migrations.list().await,
        }

        /// Returns where the drives are.
        fn locations() -> Option<Locations> {
            wire: json(locations::OPERATION),
            send: Repeated(BRIEF),
            run: Ok(Some(objects.cluster.locations())),
        }

        /// Lists when the store's background passes last finished. The list is empty if the store does not report them.
        fn passes() -> Vec<PassStatus> {
            wire: json(passes::OPERATION),
            send: Repeated(BRIEF),
            run: Ok(objects.system.passes.list()),
        }

        /// Returns the state of the health URLs for load balancers, after applying `verdict`.
        fn serving(verdict: Option<Verdict>) -> Option<Serving> {
            wire: json(serving::OPERATION),
            send: Repeated(HEALTH_TIMEOUT),
            run: Ok(Some(serving::exchange(objects, verdict).await)),
        }

        /// Says what the site has received of the buckets whose lifecycle scans or views wait, and returns those that still do.
        fn lifecycle_sources(receipts: Receipts) -> Option<Waits> {
            wire: json(sources::OPERATION),
            send: Repeated(BRIEF),
            run: {
                let mut waits = objects.lifecycles.take_receipts(&receipts);
                waits.extend(Box::pin(objects.reader.take_horizons(&receipts)).await);
                Ok(Some(waits))
            },
        }

        /// Executes a request about the forwarding of a migration.
        fn forwarding(request: ForwardingRequest) -> Option<ForwardingAnswer> {
            wire: json(FORWARDING_OPERATION),
            send: Repeated(BRIEF),
            run: objects.migrations.forwarding(request).await.map(Some),
        }

        /// Reads or changes the store's copy of suspensions.
        fn holds(request: holds::Request) -> Option<Holds> {
            wire: json(holds::OPERATION),
            send: Repeated(BRIEF),
            run: Box::pin(storage_object::holds::execute(&objects.system, request)).await.map(Some),
        }

        /// Executes a request about the data in the recovery window.
        fn recovery_window(request: recovery_window::Request) -> Option<recovery_window::Response> {
            wire: json(recovery_window::OPERATION),
            send: Repeated(BRIEF),
            run: storage_object::execute_recovery_window(objects, request).await.map(Some),
        }

        /// Executes a request about the roles in failover groups.
        fn failover(request: site_roles::Request) -> Option<site_roles::Groups> {
            wire: json(site_roles::OPERATION),
            send: Repeated(BRIEF),
            run: Box::pin(objects.coordinator.site_roles.execute(request)).await.map(Some),
        }

        /// Changes what only this site knows about its failover groups.
        fn amend_roles(amendment: site_roles::Amendment) -> Option<site_roles::Locals> {
            wire: json(site_roles::AMEND_OPERATION),
            send: Repeated(BRIEF),
            run: objects.coordinator.site_roles.amend(amendment).await.map(Some),
        }

        /// Stores a replica, or one of its chunks, from the local versions that it refers to.
        fn copy_replica(copy: ReplicaCopy) -> Applied {
            wire: json(copies::REPLICA_OPERATION),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.copies.copy_replica(copy).await,
        }

        /// Waits briefly for the publication of staged replicas.
        fn poll_publication(poll: publication::Poll) -> Option<publication::Polled> {
            wire: json(publication::POLL_OPERATION),
            send: Repeated(CONNECT_TIMEOUT),
            run: objects.publisher.poll(poll).await.map(Some),
        }
    }
}

operations! {
    /// The operations on a store's buckets and S3 endpoint. `None` means that the store is external.
    pub trait Provisioning for provisioner: Provisioner, served by bucket_server {
        /// Executes a provisioning request.
        fn provision(request: ProvisionRequest) -> Option<ProvisionAnswer> {
            wire: tagged(Provision),
            send: Once, // A repeated request would find the bucket that the first one created.
            run: provisioner.answer(request).await.map(Some),
        }

        /// Describes the S3 endpoint.
        fn endpoint_settings() -> Option<EndpointSettings> {
            wire: json(endpoint::OPERATION),
            send: Repeated(CONNECT_TIMEOUT),
            run: provisioner.endpoint().await.map(Some),
        }

        /// Executes a request about the buckets of teams.
        fn team_buckets(request: team_buckets::Request) -> Option<team_buckets::Response> {
            wire: json(team_buckets::OPERATION),
            send: Repeated(CONNECT_TIMEOUT),
            run: provisioner.team_buckets(request).await.map(Some),
        }

        /// Executes a request about the buckets that are shared with peers.
        fn share_buckets(request: shared_buckets::Request) -> Option<shared_buckets::Response> {
            wire: json(shared_buckets::OPERATION),
            send: Repeated(CONNECT_TIMEOUT),
            run: provisioner.share_buckets(request).await.map(Some),
        }

        /// Executes another site's call on a multipart upload.
        fn serve_upload(request: remote_upload::Request) -> Option<remote_upload::Reply> {
            wire: json(remote_upload::OPERATION),
            send: Repeated(CONNECT_TIMEOUT),
            run: Ok(Some(provisioner.serve_upload(request).await)),
        }
    }
}

operations! {
    /// The operations on a store's accounts. `None` means that the store is external.
    pub trait Administration for accounts: Accounts, served by account_server {
        /// Executes an account request. The change is effective on return. After [`Error::Unavailable`] it may still take
        /// effect.
        fn administer(request: AccountRequest) -> AccountAnswer {
            wire: tagged(Accounts),
            send: Once, // A key that was created twice would leave one that nobody knows.
            run: accounts.carry_out(request).await,
        }

        /// Executes a request about the accounts that are shared with peers.
        fn share(request: sharing::Request) -> Option<sharing::Response> {
            wire: json(sharing::OPERATION),
            send: Repeated(CONNECT_TIMEOUT),
            run: accounts.share(request).await.map(Some),
        }
    }
}

#[cfg(test)]
mod tests;
