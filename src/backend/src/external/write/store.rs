//! The [`Store`] trait and its [`ObjectOperations`] for an external store. Reads go to the catalog.
use super::buckets;
use crate::external::{ExternalStore, is_provisional, leader};
use crate::{
    Applied, Backlog, Body, BucketDocument, BucketInfo, Client, Completeness, ConsumerUsage, Cursor, Destinations,
    Error, FeedBatch, Interest, LifecycleAnswer, LifecycleQuestion, LostList, ObjectOperations, Pieces, Progress,
    Readers, Store, StoreHealth, Stretch, audit, cannot_stage,
};
use async_trait::async_trait;
use isthmus_report::capability::Capability;
use storage_api::{PoolList, PoolRequest};
use storage_core::feed::activity::Activity;
use storage_core::lifecycle::sources::{Receipts, Waits};
use storage_core::worker::WorkerStatus;
use storage_model::version::{Hlc, Version, VersionId};
use storage_object::audit::AuditEntry;
use storage_object::copies::{ReplicaCopy, Restore, Restored};
use storage_object::gaps::GapsAt;
use storage_object::holds::{self, Holds};
use storage_object::locations::Locations;
use storage_object::migration::{ForwardingAnswer, ForwardingRequest, MigrationRequest, MigrationStatus};
use storage_object::passes::PassStatus;
use storage_object::site_roles::{Amendment, Groups, Locals, Request};
use storage_object::{coordination, publication, recovery_window};
use storage_s3::serving::{Serving, Verdict};
use tokio::time::{Duration, Instant, timeout};

#[isthmus_macros::delegate(ExternalStore::METHOD(self, ARGS).await)]
#[async_trait]
#[isthmus_macros::outline]
impl Store for ExternalStore {
    async fn read_version(&self, bucket: &str, key: &str, id: VersionId) -> Result<Body, Error>;
    async fn versions_of(&self, bucket: &str, key: &str) -> Result<Vec<Version>, Error>;
    async fn prepare(&self, bucket: &str, version: &Version) -> Result<Option<Version>, Error> {
        if is_provisional(version) { ExternalStore::prepare(self, bucket, version).await.map(Some) } else { Ok(None) }
    }
    async fn apply_version(
        &self,
        bucket: &str,
        version: Version,
        body: Option<Body>,
        _traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        // A shared bucket is named with its ID, so that no version enters a later bucket of the same name.
        let (bucket, id) = bucket.split_once('@').unwrap_or((bucket, ""));
        if !id.is_empty() && ExternalStore::bucket(self, bucket).await?.id != id {
            return Err(Error::NoSuchBucket(bucket.into()));
        }
        super::apply(self, bucket, version, body).await
    }
    async fn keep_versions(&self, bucket: &str, object_lock: bool) -> Result<(), Error> {
        match buckets::create(self, bucket, object_lock).await {
            Err(Error::BucketExists) => buckets::enable_versioning(self, bucket).await,
            created => created,
        }
    }
    fn capabilities(&self) -> &'static [Capability] {
        &[Capability::SiteReplication, Capability::Failover]
    }
    fn client(&self) -> Option<&dyn Client> {
        Some(self)
    }
    fn external(&self) -> Option<&ExternalStore> {
        Some(self)
    }
    fn trouble(&self) -> Option<String> {
        self.unreachable()
    }
    fn audit(&self, entry: AuditEntry) {
        audit::log(&entry);
    }
    fn has_tls_failed(&self) -> bool {
        false
    }
    fn session(&self) -> Option<u64> {
        Some(0)
    }

    // The remaining operations need the bundled store.
    fn pieces(&self) -> Option<&dyn Pieces> {
        None
    }
    fn readers(&self) -> Option<&dyn Readers> {
        None
    }
    async fn coordinate(
        &self,
        _request: coordination::Request,
        _body: Option<Body>,
    ) -> Result<(coordination::Reply, Option<Body>), Error> {
        Err(Error::Invalid("this store cannot make writes wait for other sites".into()))
    }
    async fn repair_data(&self, _bucket: &str, _key: &str, _id: VersionId, _body: Body) -> Result<(), Error> {
        Err(Error::Invalid("this store cannot restore the data of a version".into()))
    }
    async fn restore_version(&self, _restore: Restore, _body: Option<Body>) -> Result<Restored, Error> {
        Err(Error::Invalid("only the bundled store can restore earlier versions".into()))
    }
    async fn stage_replica(&self, _stage: publication::Stage, _body: Option<Body>) -> Result<Applied, Error> {
        Err(cannot_stage())
    }
}

#[isthmus_macros::delegate(ExternalStore::METHOD(self, ARGS).await)]
#[async_trait]
#[isthmus_macros::outline]
impl ObjectOperations for ExternalStore {
    async fn bucket(&self, name: &str) -> Result<BucketInfo, Error>;
    async fn changes(&self, bucket: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error>;
    async fn head(&self, bucket: &str) -> Result<Cursor, Error>;
    async fn backlog(&self, bucket: &str, cursor: Option<&Cursor>, interest: &Interest) -> Result<Backlog, Error>;
    async fn stat(&self, bucket: &str, key: &str, id: VersionId) -> Result<Option<Version>, Error>;
    async fn list_versions(
        &self,
        bucket: &str,
        after: Option<(String, VersionId)>,
        limit: usize,
    ) -> Result<Vec<Version>, Error>;
    async fn stretch(&self, bucket: &str, prefix: &str, after: Option<&str>, limit: usize) -> Result<Stretch, Error>;
    async fn register(&self, bucket: &str, consumer: &str, keeps_versioning: bool) -> Result<Option<Cursor>, Error>;
    async fn commit(&self, bucket: &str, consumer: &str, cursor: &Cursor, floor: &Cursor) -> Result<(), Error>;
    async fn deregister(&self, bucket: &str, consumer: &str) -> Result<(), Error>;
    async fn consumers(&self) -> Result<Vec<ConsumerUsage>, Error>;
    // Settings count as changed when they are read. What other replicators have found is unknown.
    async fn activity(&self, token: &str, wait: Duration) -> Result<Option<Activity>, Error> {
        let after = token.strip_prefix(self.run_id.as_str()).and_then(|number| number.parse::<u64>().ok());
        let began = Instant::now();
        _ = timeout(wait, self.changed.wait(after.unwrap_or(0))).await;
        let waited_millis = began.elapsed().as_millis() as u64;
        let (found, last) = self.changed.read(after.unwrap_or(0));
        let (token, is_complete) = (format!("{}{last}", self.run_id), found.is_complete && after.is_some());
        Ok((!self.db.is_shared()).then_some(Activity { token, is_complete, waited_millis, ..found }))
    }
    async fn versions_since(&self, bucket: &str, key: &str, _since: Option<Hlc>) -> Result<Vec<Version>, Error> {
        self.versions_of(bucket, key).await
    }

    async fn failover(&self, request: Request) -> Result<Option<Groups>, Error> {
        if matches!(request, Request::Wake) {
            self.changed.wake();
            return Ok(Some(Groups::new()));
        }
        leader::ask(self, leader::Call::Roles(request)).await
    }

    async fn amend_roles(&self, amendment: Amendment) -> Result<Option<Locals>, Error> {
        leader::ask(self, leader::Call::Amend(amendment)).await
    }

    // The remaining operations need the bundled store.
    async fn commit_progress(
        &self,
        _bucket: &str,
        _consumer: &str,
        _place: Option<(Cursor, Cursor)>,
        _progress: Progress,
    ) -> Result<(), Error> {
        Err(Error::Invalid("this store does not support replication status".into()))
    }

    async fn set_destinations(&self, _destinations: Destinations) -> Result<(), Error> {
        Err(Error::Invalid("this store does not support replication status".into()))
    }

    async fn lifecycle(&self, _question: &LifecycleQuestion) -> Result<LifecycleAnswer, Error> {
        Err(Error::Invalid("this store does not support lifecycle queries".into()))
    }

    async fn join_document(&self, _bucket: &str, _document: BucketDocument) -> Result<bool, Error> {
        Err(Error::Invalid("this store does not support replicated bucket configuration".into()))
    }

    async fn health(&self) -> Result<Option<StoreHealth>, Error> {
        Ok(None)
    }

    async fn completeness(
        &self,
        _result: Option<(Completeness, Cursor)>,
    ) -> Result<Option<(Completeness, Cursor)>, Error> {
        Ok(None)
    }

    async fn gaps(&self, _update: Option<GapsAt>) -> Result<Option<GapsAt>, Error> {
        Ok(None)
    }

    async fn administer_pools(&self, _request: PoolRequest) -> Result<PoolList, Error> {
        Err(Error::Invalid("only the bundled store has pools".into()))
    }

    async fn workers(&self) -> Result<Option<Vec<WorkerStatus>>, Error> {
        Ok(None)
    }

    async fn lost_versions(&self, _after: Option<&str>) -> Result<Option<LostList>, Error> {
        Ok(None)
    }

    async fn migration(&self, _bucket: &str, _request: MigrationRequest) -> Result<Option<MigrationStatus>, Error> {
        Err(Error::Invalid("only the bundled store can be the destination of a migration".into()))
    }

    async fn migrations(&self) -> Result<Vec<MigrationStatus>, Error> {
        Ok(Vec::new())
    }

    async fn locations(&self) -> Result<Option<Locations>, Error> {
        Ok(None)
    }

    async fn passes(&self) -> Result<Vec<PassStatus>, Error> {
        Ok(Vec::new())
    }

    async fn serving(&self, _verdict: Option<Verdict>) -> Result<Option<Serving>, Error> {
        Ok(None)
    }

    async fn forwarding(&self, _request: ForwardingRequest) -> Result<Option<ForwardingAnswer>, Error> {
        Ok(None)
    }

    async fn holds(&self, _request: holds::Request) -> Result<Option<Holds>, Error> {
        Ok(None)
    }

    async fn recovery_window(
        &self,
        _request: recovery_window::Request,
    ) -> Result<Option<recovery_window::Response>, Error> {
        Ok(None)
    }

    async fn lifecycle_sources(&self, _receipts: Receipts) -> Result<Option<Waits>, Error> {
        Ok(None)
    }

    async fn copy_replica(&self, _copy: ReplicaCopy) -> Result<Applied, Error> {
        Ok(Applied::NeedsBody)
    }

    async fn poll_publication(&self, _poll: publication::Poll) -> Result<Option<publication::Polled>, Error> {
        Ok(None)
    }
}
