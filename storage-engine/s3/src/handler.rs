//! [`S3Handler`]: the state and helper functions that all S3 operations share.
use super::admin::AdminService;
use super::admin::history::RequestCounter;
use super::admin::relay::Relay;
use super::error;
use super::remote_upload::{RemoteUploads, Transfers};
use super::security::access::sender;
use super::security::audit::watch::Watchers;
use super::security::auth::RequestLabels;
use super::security::rules::{BucketRules, KnownRules};
use hyper::HeaderMap;
use hyper::http::Extensions;
use s3s::dto::{Owner, Timestamp};
use s3s::{S3Error, S3Result, s3_error};
use std::borrow::Cow;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};
use storage_core::access::{Acl, Ownership};
use storage_core::metrics::Metrics;
use storage_core::trace::TracedRequest;
use storage_model::version::{Version, VersionId};
use storage_object::audit::deletes::{DeleteAuthor, DeleteEffect};
use storage_object::{Bucket, Conditions, DocumentKind, Error, Objects, OpenedVersion, Upload};
use storage_services::account::Accounts;
use storage_services::event::EventRegistry;

/// Longest object key in bytes of UTF-8, as in S3.
pub const KEY_BYTES_MAX: usize = 1024;
/// The last millisecond of the year 9999, which is the latest date that s3s can represent.
pub const MILLIS_MAX: u64 = 253_402_300_799_999;

/// Implements the S3 operations on top of the object layer.
#[derive(Clone)]
pub struct S3Handler {
    pub objects: Objects,
    pub region: Arc<str>,
    pub metrics: Arc<Metrics>,
    pub requests: Arc<RequestCounter>,
    pub watchers: Arc<Watchers>,
    pub accounts: Arc<Accounts>,
    /// Whether SSE-C keys are accepted over plain HTTP.
    pub takes_keys_over_http: bool,
    pub book: Arc<KnownRules>,
    pub events: Arc<EventRegistry>,
    /// The first user of the store, who is shown as the owner where none is recorded.
    pub first_user: Arc<str>,
    /// The object ownership of new buckets whose request does not set one.
    pub ownership: Ownership,
    /// The queue of requests for the replicator.
    pub relay: Relay,
    pub admin_service: Arc<OnceLock<Arc<dyn AdminService>>>,
    /// The parts that other sites are sending for uploads of this store.
    pub transfers: Arc<Transfers>,
    pub remote_uploads: Arc<RemoteUploads>,
}

impl S3Handler {
    /// The S3 error for a failed write. Counts writes without a quorum.
    pub fn fail(&self, error: Error) -> S3Error {
        self.fail_by_id(error, false)
    }
    /// The S3 error for a failed write. `by_id` says whether the request named a version ID.
    pub fn fail_by_id(&self, error: Error, by_id: bool) -> S3Error {
        if matches!(error, Error::Unavailable(_)) && !error.is_throttled() {
            self.metrics.write_without_quorum();
        }
        error::from_object(error, by_id)
    }
    /// The S3 error for a failed read. Counts reads without a quorum.
    pub fn unread(&self, error: Error) -> S3Error {
        self.unread_by_id(error, false)
    }
    /// The S3 error for a failed read. `by_id` says whether the request named a version ID.
    pub fn unread_by_id(&self, error: Error, by_id: bool) -> S3Error {
        if matches!(error, Error::Unavailable(_)) {
            self.metrics.read_without_quorum();
        }
        error::from_object(error, by_id)
    }

    /// Records who has deleted a bucket, and drops its request metrics.
    pub fn note_deleted_bucket(&self, bucket: &str, by: DeleteAuthor) {
        self.objects.audit.delete_log().record(bucket, "", None, DeleteEffect::BucketDeleted, by);
        self.metrics.filters.forget(bucket, None);
    }

    /// Reads a bucket's configuration of one kind, or returns `None` if it has none.
    pub async fn document(&self, bucket: &str, kind: DocumentKind) -> S3Result<Option<String>> {
        self.objects.buckets.bucket_document(bucket, kind).await.map_err(|e| self.unread(e))
    }

    /// Replaces or removes a configuration that is not part of the cached [`BucketRules`].
    pub async fn set_document(&self, bucket: &str, kind: DocumentKind, text: Option<String>) -> S3Result<()> {
        self.objects.buckets.set_bucket_document(bucket, kind, text).await.map_err(|e| self.fail(e))
    }

    /// The access settings of a bucket: policy, owner, ACL and public access block.
    pub async fn rules(&self, bucket: &str) -> S3Result<Arc<BucketRules>> {
        self.book.of(&self.objects, bucket).await.map_err(|e| self.unread(e))
    }
    /// Sets or removes one of a bucket's access settings.
    pub async fn set_rule(&self, bucket: &str, kind: DocumentKind, text: Option<String>) -> S3Result<()> {
        self.book.change(&self.objects, bucket, kind, &|_| text.clone()).await.map_err(|e| self.fail(e))
    }
    /// The user who is shown as the owner of a bucket.
    pub fn owner_of<'a>(&'a self, rules: &'a BucketRules) -> &'a str {
        rules.owner.as_deref().unwrap_or(&self.first_user)
    }

    /// The user who is shown as the owner of a version.
    pub fn owner_of_version<'a>(&'a self, rules: &'a BucketRules, version: &Version) -> Cow<'a, str> {
        let own = if rules.has_lists() { rules.acl_of(version).owner.clone() } else { None };
        own.map_or_else(|| Cow::Borrowed(self.owner_of(rules)), Cow::Owned)
    }

    /// The user who will own the object of a multipart upload.
    pub fn owner_of_upload(&self, rules: &BucketRules, upload: &Upload) -> String {
        let own = upload.access.as_deref().filter(|_| rules.has_lists()).and_then(|list| Acl::of_text(list).owner);
        own.unwrap_or_else(|| self.owner_of(rules).to_owned())
    }

    /// Returns the bucket of a request. In a view, that is the one which had the name at the time.
    pub async fn bucket_seen(&self, extensions: &Extensions, name: &str) -> S3Result<Bucket> {
        match &sender(extensions)?.view {
            Some(view) => Ok(view.past.bucket.clone()),
            None => self.objects.buckets.bucket_to_read(name).await.map_err(|e| self.unread(e)),
        }
    }

    /// Opens the version that was used to authorize the request or, if none was, the requested version.
    pub async fn open_seen(
        &self,
        extensions: &Extensions,
        bucket: &str,
        key: &str,
        id: Option<&str>,
    ) -> S3Result<OpenedVersion> {
        match sender(extensions)?.seen(bucket, key, version_id(id)?)? {
            Some(seen) => Ok(seen),
            None => self.open(bucket, key, id).await,
        }
    }

    /// Refuses a conditional write while the site may lack the version that would decide it.
    pub(crate) async fn admit_conditions(&self, bucket: &str, conditions: &Conditions) -> S3Result<()> {
        if !conditions.are_set() {
            return Ok(());
        }
        self.objects.reader.require_complete(bucket).await.map_err(|error| self.fail(error))
    }

    /// Opens a version of this store for reading. While the site may be incomplete, a doubtful answer is reported as unavailable.
    pub async fn open(&self, bucket: &str, key: &str, id: Option<&str>) -> S3Result<OpenedVersion> {
        let id = version_id(id)?;
        let opened = self.objects.reader.open_if_known(bucket, key, id).await;
        opened.map_err(|e| self.unread_by_id(e, id.is_some()))
    }
}

/// Parses the version ID of a request. An empty ID is treated as absent. A UUID may have hyphens, because applications
/// keep the IDs that MinIO gave them before a migration.
pub fn version_id(text: Option<&str>) -> S3Result<Option<VersionId>> {
    let parse = |id: &str| {
        let is_hyphenated = id.len() == 36 && uuid::Uuid::try_parse(id).is_ok();
        let parsed = if is_hyphenated { id.replace('-', "").parse::<VersionId>() } else { id.parse() };
        parsed.map_err(|_| s3_error!(InvalidArgument, "Invalid version id specified."))
    };
    text.filter(|id| !id.is_empty()).map(parse).transpose()
}

/// Unix milliseconds as an s3s timestamp.
pub fn timestamp(millis: u64) -> Timestamp {
    Timestamp::from(SystemTime::UNIX_EPOCH + Duration::from_millis(millis.min(MILLIS_MAX)))
}

/// Converts a user name to the `Owner` element of S3 responses.
pub fn owner(user: &str) -> Owner {
    Owner { display_name: Some(user.into()), id: Some(user.into()) }
}

/// Starts the tracing span of a request, and passes the trace ID to `gate.rs`, which records the request's duration.
pub fn traced(
    operation: &'static str,
    bucket: &str,
    key: &str,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> TracedRequest {
    let request = TracedRequest::begin(operation, bucket, key, traceparent(headers));
    if let (Some(id), Some(timed)) = (request.trace_id(), extensions.get::<RequestLabels>()) {
        let _ = timed.trace_id.set(id); // one request, one trace
    }
    request
}

/// The W3C traceparent of a request, if it has the length that the standard defines.
fn traceparent(headers: &HeaderMap) -> Option<String> {
    let value = headers.get("traceparent")?.to_str().ok()?;
    (value.len() == 55).then(|| value.to_owned())
}
