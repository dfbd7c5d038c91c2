//! Temporary.
#![allow(unused, deprecated)]
/// Defines methods of [`Objects`] that call the method of the same name on a service, or the one named after `=`.
/// A value in parentheses after that name is passed as the last argument.
///
/// An `async` method returns the service's own future, because a second future around it would copy the arguments.
macro_rules! forward {
    ($service:ident:) => {};
    (
        $service:ident: $(#[$doc:meta])*
        $vis:vis async fn $name:ident $args:tt -> $output:ty $(= $to:ident $(($last:expr))?)?; $($rest:tt)*
    ) => {
        forward!($service: $(#[$doc])* $vis fn $name $args -> impl Future<Output = $output> $(= $to $(($last))?)?; $($rest)*);
    };
    ($service:ident: $(#[$doc:meta])* $vis:vis fn $name:ident $args:tt $(-> $output:ty)?; $($rest:tt)*) => {
        forward!($service: $(#[$doc])* $vis fn $name $args $(-> $output)? = $name; $($rest)*);
    };
    (
        $service:ident: $(#[$doc:meta])*
        $vis:vis fn $name:ident($($arg:ident: $type:ty),*) $(-> $output:ty)? = $to:ident $(($last:expr))?; $($rest:tt)*
    ) => {
        $(#[$doc])*
        $vis fn $name(&self, $($arg: $type),*) $(-> $output)? {
            self.0.$service.$to($($arg,)* $($last)?)
        }
        forward!($service: $($rest)*);
    };
}

mod buckets {
    use crate::lifecycle::{Forecast, LifecycleState, Place};
    use crate::metadata::bucket::state::DefaultEncryption;
    use crate::migration::{ForwardingAnswer, ForwardingRequest, MigrationRequest, MigrationStatus, OldConnector};
    use crate::{
        Bucket, BucketDocument, BucketLock, BucketUsage, DocumentKind, Error, LifecycleAnswer, LifecycleQuestion,
        Objects, Quota, Versioning,
    };
    use futures::future::BoxFuture;
    use std::sync::Arc;
    use storage_core::lifecycle::Lifecycle;
    use storage_model::version::Version;

    #[deprecated]
    impl Objects {
        forward! { buckets:
            pub async fn create_bucket(name: &str, versioning: Versioning) -> Result<Bucket, Error>;
            pub async fn create_locked_bucket(name: &str) -> Result<Bucket, Error>;
            pub async fn create_bucket_of(owner: &str, name: &str, is_locked: bool) -> Result<Bucket, Error>;
            pub async fn bucket(name: &str) -> Result<Bucket, Error> = bucket_to_read;
            pub async fn buckets() -> Result<Vec<Bucket>, Error> = list;
            pub async fn set_lock(bucket: &str, lock: BucketLock) -> Result<(), Error>;
            pub async fn bucket_document(bucket: &str, kind: DocumentKind) -> Result<Option<String>, Error>;
            pub async fn bucket_documents(bucket: &str) -> Result<Vec<BucketDocument>, Error>;
            pub async fn set_bucket_document(bucket: &str, kind: DocumentKind, text: Option<String>) -> Result<(), Error>;
            pub async fn join_bucket_document(bucket: &str, document: BucketDocument) -> Result<bool, Error>;

        }

        forward! { bucket_admin:
            pub async fn delete_bucket(name: &str) -> Result<(), Error>;
            pub async fn set_versioning(name: &str, versioning: Versioning) -> Result<(), Error>;
            pub async fn set_encryption(bucket: &str, encryption: Option<DefaultEncryption>) -> Result<(), Error>;
        }

        forward! { quotas:
            pub async fn usage() -> Result<Vec<BucketUsage>, Error>;
            pub async fn set_quota(bucket: &str, quota: Quota) -> Result<(), Error>;
            pub async fn manage_quota(bucket: &str, change: impl Fn(Quota) -> Quota + Sync) -> Result<(), Error>;
            pub fn is_quota_declared(bucket: &str) -> bool;
            pub(crate) async fn last_usage() -> Result<Vec<BucketUsage>, Error>;

        }

        forward! { lifecycles:
            pub async fn lifecycle(question: &LifecycleQuestion) -> Result<LifecycleAnswer, Error>;
            pub async fn lifecycle_state(bucket: &str) -> Result<LifecycleState, Error>;
            pub async fn forecast(bucket: &str, rules: Option<Lifecycle>, place: Option<&Place>) -> Result<Forecast, Error>;
            pub async fn expiry(bucket: &str, version: &Version) -> Option<(u64, String)>;

        }

        forward! { migrations:
            pub fn set_minio_compatibility(is_on: bool);
            pub fn set_old_connector(connector: Arc<dyn OldConnector>);
            pub async fn migrations() -> Result<Vec<MigrationStatus>, Error> = list;
            pub fn forwarding(request: ForwardingRequest) -> BoxFuture<'_, Result<ForwardingAnswer, Error>>;

        }
        pub fn migration<'a>(
            &'a self,
            bucket: &'a str,
            request: MigrationRequest,
        ) -> BoxFuture<'a, Result<Option<MigrationStatus>, Error>> {
            self.0.migrations.migration(bucket, request)
        }
    }
}
mod replication {
    use crate::coordination::{Reply, Request};
    use crate::metadata::holds::{self, Holds};
    use crate::metadata::journal::JournalRequest;
    use crate::{Applied, Body, Completeness, ConsumerUsage, Destination, Error, Objects, PieceLayout, Stretch};
    use futures::future::BoxFuture;
    use std::sync::Arc;
    use std::time::Duration;
    use storage_core::feed::activity::Activity;
    use storage_core::feed::delivery::{Destinations, Progress};
    use storage_core::feed::{Backlog, Cursor, FeedBatch, Interest};
    use storage_model::version::{Version, VersionId};

    #[deprecated]
    impl Objects {
        forward! { feed:
            pub async fn activity(token: &str, wait: Duration) -> Result<Activity, Error>;
            pub async fn backlog(name: &str, cursor: Option<&Cursor>, interest: &Interest) -> Result<Backlog, Error>;
            pub async fn changes(name: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error>;
            pub async fn changes_in_order(name: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error>;
            pub async fn head(bucket: &str) -> Result<Cursor, Error>;
            pub async fn consumers() -> Result<Vec<ConsumerUsage>, Error> = consumer_usage;
            pub async fn register(bucket: &str, consumer: &str, keeps_versioning: bool) -> Result<Option<Cursor>, Error>;
            pub async fn commit(bucket: &str, consumer: &str, cursor: &Cursor, floor: &Cursor) -> Result<(), Error>;
            pub async fn commit_progress(bucket: &str, consumer: &str, place: Option<(Cursor, Cursor)>, progress: Progress)
                -> Result<(), Error>;
            pub async fn deregister(bucket: &str, consumer: &str) -> Result<(), Error>;
            pub async fn destinations(bucket: &str) -> Result<Option<Arc<[Destination]>>, Error>;
            pub fn end() -> Cursor;
        }

        forward! { replicas:
            pub async fn apply(bucket: &str, version: Version, body: Option<Body>, traceparent: Option<String>)
                -> Result<Applied, Error>;
            pub async fn put_piece(bucket: &str, version: VersionId, layout: PieceLayout, number: u32, crc64nvme: u64,
                body: Body) -> Result<(), Error>;
            pub async fn pieces(bucket: &str, version: VersionId, layout: PieceLayout) -> Result<Vec<u32>, Error>;
            pub async fn apply_pieces(bucket: &str, version: Version, layout: PieceLayout, traceparent: Option<String>)
                -> Result<Applied, Error>;
            pub async fn forget_pieces(bucket: &str, before_millis: u64) -> Result<u64, Error>;
            pub async fn restore_data(bucket: &str, key: &str, id: VersionId, body: Body) -> Result<(), Error> = repair_data;
        }

        forward! { packs:
            pub async fn stretch(bucket: &str, prefix: &str, after: Option<&str>, limit: usize) -> Result<Stretch, Error>;

        }

        forward! { coordinator:
            pub async fn coordinate(request: Request, body: Option<Body>) -> Result<(Reply, Option<Body>), Error>;
            pub async fn set_destinations(all: Destinations) -> Result<(), Error>;
        }

        forward! { completeness:
            pub fn completeness() -> Option<Completeness> = current;
        }

        forward! { journal:
            pub fn journal(request: JournalRequest) -> BoxFuture<'_, Result<Vec<String>, Error>> = execute;
        }
    }
}
mod store {
    use crate::background::pools::report::PoolStatus;
    use crate::metadata::audit::AuditEntry;
    use crate::metadata::cluster::{ClusterReport, ClusterView};
    use crate::pool::{Pool, PoolId, PoolState};
    use crate::{CapacityForecast, Error, LostPage, Objects, Redundancy};
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use std::time::Duration;
    use storage_drive::OpenedStore;
    use storage_protocol::locations::Locations;

    #[deprecated]
    impl Objects {
        forward! { sets:
            pub fn has_stale_caches() -> bool;
            pub fn attach_pool(pool: Pool<OpenedStore>) -> Result<(), Error>;
            pub async fn load_pools() -> Result<BTreeMap<PoolId, PoolState>, Error>;
            pub fn pools_problem() -> Option<String>;
            pub async fn cancel_drain(id: PoolId) -> Result<(), Error>;
            pub async fn remove_pool(id: PoolId) -> Result<(), Error>;

        }

        forward! { pools:
            pub fn pools() -> Vec<PoolStatus> = statuses;
            pub async fn drain_pool(id: PoolId) -> Result<(), Error>;

        }

        forward! { cluster:
            pub fn set_cluster(cluster: Arc<dyn ClusterView>);
            pub fn cluster_report() -> Option<ClusterReport>;
            pub fn locations() -> Locations;
        }

        forward! { redundancy:
            pub fn redundancy() -> Redundancy = current;
            pub fn redundancy_apart_from(recent: Duration) -> Redundancy;
            pub async fn check_redundancy() -> Redundancy;
        }

        forward! { damage:
            pub async fn lost_versions(after: Option<&str>, limit: usize) -> Result<LostPage, Error>;
            pub fn review_damage();
        }

        forward! { forecaster:
            pub fn uptime() -> std::time::Duration;
            pub(crate) fn capacity_forecast(pools: &[PoolStatus]) -> Option<CapacityForecast>;

        }

        forward! { encryptor:
            pub async fn read_master_keys() -> Result<(), Error>;
        }

        forward! { audit:
            pub fn audit_changes(source: &str, changes: Vec<String>);
            pub fn audit(entry: &AuditEntry) = write_entry;

        }
    }
}
mod versions {
    use crate::direct::{FaultReport, WriteOrder, WrittenBody};
    use crate::metadata::upload::{PartRef, Upload, UploadChecksum};
    use crate::{
        Body, BodyClaims, ColdCopy, Conditions, Deleted, Error, ListPage, ListQuery, Neighbour, NewObject, Objects,
        OpenedVersion, Tier, UploadedPart, WrittenVersion,
    };
    use futures::future::BoxFuture;
    use std::collections::BTreeMap;
    use std::ops::Range;
    use std::sync::Arc;
    use storage_core::feed::delivery::ReplicationStatus;
    use storage_model::version::guard::Retention;
    use storage_model::version::{Hlc, Version, VersionId};

    #[deprecated]
    impl Objects {
        forward! { reader:
            pub async fn open(bucket: &str, key: &str, version: Option<VersionId>) -> Result<OpenedVersion, Error>;
            pub async fn open_anywhere(bucket: &str, key: &str, version: Option<VersionId>) -> Result<OpenedVersion, Error>;
            pub fn is_incomplete() -> bool;
            pub async fn stat(bucket: &str, key: &str, version: VersionId) -> Result<Option<Version>, Error>;
            pub async fn versions(bucket: &str, key: &str) -> Result<Vec<Version>, Error>;
            pub async fn read_version(bucket: &str, key: &str, version: VersionId) -> Result<OpenedVersion, Error>;
            pub async fn version_range(bucket: &str, key: &str, id: VersionId, range: Range<u64>) -> Result<Body, Error>;
            pub async fn check_reader(bucket: &str, key: &str, id: VersionId, knows_encryption: bool) -> Result<(), Error>;
            pub async fn version_bytes(bucket: &str, key: &str, id: VersionId) -> Result<(u64, Body), Error>;
            pub async fn versions_since(bucket: &str, key: &str, since: Option<Hlc>) -> Result<Vec<Version>, Error>;
            pub async fn replication_status(bucket: &str, opened: &OpenedVersion) -> Option<ReplicationStatus>;
            pub fn set_neighbour(neighbour: Arc<dyn Neighbour>);
            pub async fn list(bucket: &str, list: ListQuery) -> Result<ListPage, Error>;
            pub async fn versions_after(bucket: &str, after: Option<(String, VersionId)>, limit: usize)
                -> Result<Vec<Version>, Error>;

        }

        forward! { operations:
            pub async fn delete(bucket: &str, key: &str, version: Option<VersionId>, conditions: Conditions, bypass: bool)
                -> Result<Deleted, Error>;
            pub async fn set_retention(bucket: &str, key: &str, version: Option<VersionId>, retention: Option<Retention>,
                bypass: bool) -> Result<VersionId, Error> = set_retention(None);
            pub async fn set_hold(bucket: &str, key: &str, version: Option<VersionId>, on: bool)
                -> Result<VersionId, Error> = set_hold(None);
            pub async fn create_upload(bucket: &str, key: &str, put: NewObject, checksum: Option<UploadChecksum>)
                -> Result<Upload, Error> = create_upload(None);
            pub async fn upload_part(bucket: &str, key: &str, upload: &str, number: u16, expect: BodyClaims, body: Body)
                -> Result<UploadedPart, Error>;
            pub async fn complete_upload(bucket: &str, key: &str, upload: &str, parts: Vec<PartRef>,
                stated: BTreeMap<String, String>, conditions: Conditions) -> Result<WrittenVersion, Error>;
            pub async fn abort_upload(bucket: &str, key: &str, upload: &str) -> Result<(), Error>;
            pub async fn parts(bucket: &str, key: &str, upload: &str) -> Result<(Upload, Vec<UploadedPart>), Error>;
            pub async fn uploads(bucket: &str, prefix: &str) -> Result<Vec<Upload>, Error>;
            pub async fn put(bucket: &str, key: &str, put: NewObject, body: Body) -> Result<WrittenVersion, Error>;
            pub async fn set_tags(bucket: &str, key: &str, version: Option<VersionId>, tags: BTreeMap<String, String>)
                -> Result<VersionId, Error> = set_tags(None);
        }

        forward! { tiers:
            pub fn set_tiers(tiers: BTreeMap<String, Arc<dyn Tier>>);
            pub async fn restore(cold: &ColdCopy, days: u32) -> Result<(), Error>;

        }

        forward! { direct:
            pub fn take_faults() -> Vec<FaultReport>;

        }
    }
}
mod more {
    use crate::Objects;
    #[deprecated]
    impl Objects {
        forward! { sets: pub async fn settle() -> (); }
        pub fn hlc_clock(&self) -> &HlcClock {
            &self.0.clock
        }
        pub fn sets(&self) -> &Arc<Sets> {
            &self.0.sets
        }
        pub fn system(&self) -> &Arc<SystemObjects> {
            &self.0.system
        }
        pub fn auditor(&self) -> &Arc<Auditor> {
            &self.0.audit
        }
        pub fn cluster_state(&self) -> &Arc<Cluster> {
            &self.0.cluster
        }
        pub fn bucket_service(&self) -> &Arc<Buckets> {
            &self.0.buckets
        }
        pub fn feed(&self) -> &Arc<Feed> {
            &self.0.feed
        }
        pub fn tiers(&self) -> &Arc<Tiers> {
            &self.0.tiers
        }
        pub fn packs(&self) -> &Arc<Packs> {
            &self.0.packs
        }
        pub fn quotas(&self) -> &Arc<Quotas> {
            &self.0.quotas
        }
        pub fn completeness_state(&self) -> &Arc<CompletenessState> {
            &self.0.completeness
        }
        pub fn last_verdict(&self) -> &Arc<LastVerdict> {
            &self.0.freshness
        }
        pub fn reader(&self) -> &Arc<Reader> {
            &self.0.reader
        }
        pub fn direct_transfers(&self) -> &Arc<DirectTransfers> {
            &self.0.direct
        }
        pub fn bucket_admin(&self) -> &Arc<BucketAdmin> {
            &self.0.bucket_admin
        }
        pub fn coordinator(&self) -> &Arc<Coordinator> {
            &self.0.coordinator
        }
        pub fn operations(&self) -> &Arc<Operations> {
            &self.0.operations
        }
        pub fn publisher(&self) -> &Arc<Publisher> {
            &self.0.publisher
        }
        pub fn copies(&self) -> &Arc<Copies> {
            &self.0.copies
        }
        pub fn migration_service(&self) -> &Arc<Migrations> {
            &self.0.migrations
        }
        pub fn lifecycles(&self) -> &Arc<Lifecycles> {
            &self.0.lifecycles
        }
        pub fn pool_admin(&self) -> &Arc<PoolAdmin> {
            &self.0.pools
        }
        pub fn forecaster(&self) -> &Arc<Forecaster> {
            &self.0.forecaster
        }
        pub fn failover_roles(&self) -> &FailoverRoles {
            &self.0.coordinator.site_roles
        }
        pub fn problems(&self) -> &Problems {
            &self.0.problems
        }
        pub fn s3_client(&self) -> &OnceLock<S3Client> {
            &self.0.s3_client
        }
    }
    use crate::background::forecast::Forecaster;
    use crate::background::lifecycle::Lifecycles;
    use crate::background::pools::PoolAdmin;
    use crate::metadata::audit::Auditor;
    use crate::metadata::bucket::Buckets;
    use crate::metadata::cluster::Cluster;
    use crate::metadata::completeness::CompletenessState;
    use crate::metadata::feed::Feed;
    use crate::metadata::freshness::LastVerdict;
    use crate::metadata::packed::Packs;
    use crate::metadata::problems::Problems;
    use crate::metadata::quotas::Quotas;
    use crate::metadata::site_roles::FailoverRoles;
    use crate::metadata::system::SystemObjects;
    use crate::metadata::tier::Tiers;
    use crate::objects::S3Client;
    use crate::pool::Sets;
    use crate::request::buckets::BucketAdmin;
    use crate::request::coordination::Coordinator;
    use crate::request::copies::Copies;
    use crate::request::direct::DirectTransfers;
    use crate::request::migration::Migrations;
    use crate::request::operation::Operations;
    use crate::request::publication::Publisher;
    use crate::request::read::Reader;
    use std::sync::{Arc, OnceLock};
    use storage_core::clock::HlcClock;
}
