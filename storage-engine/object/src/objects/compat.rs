//! Hidden methods of [`Objects`] that were released. The product calls the services, through [`ObjectServices`].
use super::recovery_window::execute_recovery_window;
use super::services::{ObjectServices, refuses_reads};
use crate::background::recovery_window;
use crate::direct::{ReadOrder, WriteOrder, WrittenBody};
use crate::metadata::audit::AuditSink;
use crate::metadata::bucket::document::{EditText, StoredDocument};
use crate::metadata::bucket::sharing::StoredName;
use crate::metadata::bucket::state::{DefaultEncryption, Sharing, StoredBucket};
use crate::metadata::freshness::Verdict;
use crate::metadata::site_roles::{self, FailoverRoles, Groups, Role};
use crate::migration::Upstream;
use crate::pool::PoolId;
use crate::request::migration::compatibility::Compatibility;
use crate::request::operation::delete::DeleteOptions;
use crate::{
    Body, BodyClaims, Bucket, BucketDocument, BucketLock, Completeness, Consumer, Deleted, DocumentKind, Error,
    ListPage, ListQuery, NewObject, Objects, OpenedVersion, Quota, Upload, UploadChecksum, Versioning,
};
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use storage_core::feed::Cursor;
use storage_core::lifecycle::Lifecycle;
use storage_core::shared_buckets::entry::{Generations, Register};
use storage_core::team_buckets::{Team, TeamBucket};
use storage_drive::interface::StoreDrive;
use storage_model::record::BucketId;
use storage_model::version::guard::Retention;
use storage_model::version::{Hlc, Order, Version, VersionId};

#[deprecated(note = "internal to isthmus")]
impl Objects {
    forward! { buckets:
        pub async fn make_bucket(name: &str, versioning: Versioning, lock: Option<BucketLock>,
            owner: Option<String>, encryption: Option<DefaultEncryption>) -> Result<Bucket, Error>;
        pub fn new_bucket(name: &str, versioning: Versioning) -> Bucket;
        pub async fn names_to_share(only_selected: bool) -> Result<BTreeSet<String>, Error>;
        pub async fn stored_name(name: &str) -> Result<StoredName, Error>;
        pub async fn set_tombstones(name: &str, tombstones: &Generations) -> Result<(), Error>;
        pub async fn swap_shared_bucket(bucket: &Bucket, sharing: &Sharing, seen: Option<&Order>)
            -> Result<(), Error>;
        pub async fn swap_bucket_document(bucket: &Bucket, document: &BucketDocument, as_sent: Option<&Register>,
            seen: Option<&Order>) -> Result<(), Error>;
        pub async fn quota_resource(name: &str) -> Result<Option<String>, Error>;
        pub async fn team_of(name: &str) -> Result<Option<Team>, Error>;
        pub async fn stored_bucket(name: &str) -> Result<StoredBucket, Error>;
        pub async fn has_bucket(name: &str) -> bool;
        pub async fn listed_buckets() -> Result<Vec<Bucket>, Error>;
        pub async fn buckets_that_may_have(kind: DocumentKind) -> Result<Vec<Bucket>, Error>;
        pub async fn stored_documents(bucket: BucketId) -> Result<BTreeMap<DocumentKind, StoredDocument>, Error>;
        pub async fn stamped_document(bucket: &str, kind: DocumentKind) -> Result<Option<BucketDocument>, Error>;
        pub async fn edit_bucket_document(bucket: &str, kind: DocumentKind, edit: EditText<'_>)
            -> Result<(), Error>;
    }

    forward! { bucket_admin:
        pub async fn delete_stored_bucket(held: &StoredBucket) -> Result<(), Error>;
        pub async fn check_suspension(bucket: &Bucket) -> Result<(), Error>;
    }

    forward! { quotas:
        pub async fn used_bytes(bucket: &Bucket) -> Result<u64, Error>;
        pub async fn kept_by_teams() -> Result<Vec<TeamBucket>, Error>;
        pub async fn configure_quota(bucket: &str, quota: Quota) -> Result<bool, Error>;
        pub fn forget_usage(bucket: BucketId) = forget;
        pub fn declare_quotas(buckets: Vec<String>);
    }

    forward! { lifecycles:
        pub async fn unbounded_histories() -> Result<Vec<String>, Error>;
    }

    forward! { migrations:
        pub async fn minio_compatibility() -> Result<Compatibility, Error>;
        pub fn upstream(bucket: &Bucket) -> Option<Upstream>;
    }

    forward! { packs:
        pub async fn tombstone(bucket: &crate::Bucket, key: &str, id: VersionId) -> Result<Option<Version>, Error>;
    }

    forward! { coordinator:
        pub async fn lacks_synchronous_peers(bucket: Option<&str>) -> Result<bool, Error>;
    }

    forward! { feed:
        pub async fn register_at_head(bucket: &str, consumer: &str, note: &str) -> Result<(), Error>;
        pub async fn consumer(bucket: &str, consumer: &str) -> Result<Option<Consumer>, Error>;
        pub async fn needs_versioning(bucket: BucketId) -> Result<bool, Error>;
        pub async fn consumer_names(bucket: &str) -> Result<Vec<String>, Error>;
        pub async fn commit_with_note(bucket: &str, consumer: &str, cursor: &Cursor, note: &str)
            -> Result<(), Error>;
    }

    forward! { freshness:
        pub fn update_freshness(new: Option<Verdict>) -> Verdict;
    }

    forward! { completeness:
        pub async fn track_completeness() -> Result<(), Error>;
        pub fn trust_empty_drives();
        pub async fn load_completeness() -> Result<(), Error>;
        pub async fn set_completeness(state: Completeness, checked_end: &Cursor) -> Result<(), Error>;
    }

    forward! { sets:
        pub fn store_drives() -> Vec<Arc<dyn StoreDrive>>;
    }

    forward! { pools:
        pub async fn abandon_pools(lost: &[PoolId]) -> Result<(), Error>;
        pub async fn abandon_pools_of_nodes() -> Result<(), Error>;
    }

    forward! { cluster:
        pub fn set_directories(pool: u8, directories: Vec<std::path::PathBuf>);
    }

    forward! { forecaster:
        pub async fn sample_growth() -> ();
    }

    forward! { audit:
        pub fn set_audit_log(log: Arc<dyn AuditSink>);
    }

    forward! { reader:
        pub async fn list_within(bucket: &str, list: ListQuery, time: std::time::Duration) -> Result<ListPage, Error>;
        pub async fn list_exactly(bucket: &str, list: ListQuery) -> Result<ListPage, Error>;
    }

    forward! { tiers:
        pub fn check_tiers(rules: &Lifecycle) -> Result<(), Error>;
    }

    forward! { direct:
        pub fn open_ordered(order: &ReadOrder) -> Option<OpenedVersion>;
        pub async fn store_ordered(order: WriteOrder, trailer: BodyClaims, body: Body)
            -> Option<Result<WrittenBody, Error>>;
    }

    forward! { operations:
        pub async fn delete_for(bucket: &str, key: &str, version: Option<VersionId>, options: DeleteOptions)
            -> Result<Deleted, Error>;
        pub async fn set_retention_for(bucket: &str, key: &str, version: Option<VersionId>,
            retention: Option<Retention>, bypass: bool, traceparent: Option<String>) -> Result<VersionId, Error>;
        pub async fn set_hold_for(bucket: &str, key: &str, version: Option<VersionId>, on: bool,
            traceparent: Option<String>) -> Result<VersionId, Error>;
        pub async fn upload_options(bucket: &str, key: &str, upload: &str)
            -> Result<Option<BTreeMap<String, String>>, Error>;
        pub async fn create_upload_with(bucket: &str, key: &str, put: NewObject,
            checksum: Option<UploadChecksum>, options: Option<BTreeMap<String, String>>) -> Result<Upload, Error>;
        pub async fn visit_uploads(bucket: &str, prefix: &str, from_key: &str,
            visit: impl FnMut(Upload) -> ControlFlow<()>) -> Result<(), Error>;
        pub async fn set_tags_for(bucket: &str, key: &str, version: Option<VersionId>,
            tags: BTreeMap<String, String>, traceparent: Option<String>) -> Result<VersionId, Error>;
        pub async fn set_access(bucket: &str, seen: &Version, text: String, traceparent: Option<String>)
            -> Result<VersionId, Error>;
    }

    pub fn note_event_trouble(&self, receiver: &str, bucket: &str, why: Option<&str>) {
        self.problems().note_events(receiver, bucket, why);
    }

    pub fn clock_reading(&self) -> Hlc {
        self.hlc_clock().present()
    }

    pub fn recovery(
        &self,
        request: recovery_window::Request,
    ) -> BoxFuture<'_, Result<recovery_window::Response, Error>> {
        execute_recovery_window(self, request)
    }

    pub async fn deleted_buckets(&self, name: &str) -> Result<Vec<StoredBucket>, Error> {
        self.bucket_service().deleted_buckets(name).await
    }

    pub fn site_roles(&self) -> &FailoverRoles {
        self.failover_roles()
    }

    pub fn failover(&self, request: site_roles::Request) -> BoxFuture<'_, Result<Groups, Error>> {
        Box::pin(self.failover_roles().execute(request))
    }

    pub async fn site_role(&self, bucket: Option<&str>) -> Result<Role, Error> {
        self.failover_roles().role(bucket).await
    }

    pub async fn is_standby(&self, bucket: &str) -> Result<bool, Error> {
        Ok(self.failover_roles().role(Some(bucket)).await? != Role::Active)
    }

    pub async fn refuses_reads(&self, bucket: &str) -> bool {
        refuses_reads(self, bucket).await
    }

    pub fn begin_transfer(&self) {
        FailoverRoles::begin_transfer();
    }
}
