//! The read-only requests to one bucket of an external store.
use super::bucket_list;
mod cloud;

use super::problem::{Problem, failed, unavailable};
use super::row::NULL;
use crate::s3::cloud::Cloud;
use crate::s3::content::rehydration_advice;
use crate::s3::headers::{Details, Headers, LEGAL_HOLD, LOCK_DATE, LOCK_MODE};
use crate::s3::listing::{self, Entry, Marker, Page};
use crate::s3::rest::{Request, Response, Rest};
use crate::s3::vendor::Vendor;
use crate::s3::xml::Element;
use crate::{Error, s3};
use backon::{ExponentialBuilder, Retryable};
use bytes::Bytes;
use futures::future::try_join_all;
use hyper::Method;
use isthmus_report::ReasonCode;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The most entries that S3 returns in a page.
pub const PAGE_ENTRIES: usize = 1000;
/// The size of the first page when one key is listed. It is small, because the key may be the prefix of many others.
const FIRST_PAGE_ENTRIES: usize = 100;
/// The most versions of one key, all of which are in memory during a merge.
pub const KEY_VERSIONS_MAX: usize = 20_000;
/// The size limit of a response. A page with the longest keys, metadata and tags is smaller.
const DOCUMENT_BYTES_MAX: usize = 32 << 20;
/// The most concurrent requests for metadata to one store.
const REQUESTS_MAX: usize = 64;
const READ: &str = "s3:GetObject and s3:GetObjectVersion";

pub(super) type CreationTimes = Result<BTreeMap<String, u64>, Problem>;

/// What the requests to all buckets of a store share.
pub struct Server {
    requests: Semaphore,
    /// The buckets for which the store does not implement ListObjectVersions.
    without_versions: Mutex<BTreeSet<String>>,
    /// Why the last request failed, if the cause affects the whole store.
    pub failure: Mutex<Option<String>>,
    /// Whether the buckets are a rule's copies, which are read for a restore.
    pub(super) has_copies: bool,
    /// The cloud that holds these copies, if it is not an S3 store.
    pub(super) cloud: Option<Cloud>,
}

impl Server {
    pub(super) fn of_copies(cloud: Option<Cloud>) -> Self {
        Server { has_copies: true, cloud, ..Server::default() }
    }
}

impl Default for Server {
    fn default() -> Self {
        Server {
            requests: Semaphore::new(REQUESTS_MAX),
            without_versions: Mutex::default(),
            failure: Mutex::default(),
            has_copies: false,
            cloud: None,
        }
    }
}

/// A bucket of an external store.
pub struct Remote {
    pub rest: Rest,
    pub bucket: String,
    pub server: Arc<Server>,
}

impl Remote {
    /// Whether the store has identified itself as MinIO.
    pub fn is_minio(&self) -> bool {
        self.rest.vendor() == Some(Vendor::Minio)
    }

    /// Whether the store would refuse a key, or take it for another one.
    pub fn misreads(&self, key: &str) -> bool {
        self.is_minio() && !s3::key::is_path(key)
    }

    fn lacks_versions(&self) -> bool {
        self.server.cloud.is_some() || self.server.without_versions.lock().contains(&self.bucket)
    }

    /// Sends a request and reads its response. Throttled and interrupted requests are repeated for about a second.
    pub(super) async fn fetch(&self, request: impl Fn() -> Request) -> Result<(Headers, Bytes), s3::Error> {
        let _permit = self.server.requests.acquire().await;
        let attempt = || async {
            let response = request().send().await?;
            let headers = self.headers(&response.headers);
            Ok::<_, s3::Error>((headers, response.bytes(DOCUMENT_BYTES_MAX).await?))
        };
        let pauses = ExponentialBuilder::default().with_min_delay(Duration::from_millis(50)).with_max_times(4);
        let result = Box::pin(attempt.retry(pauses.with_jitter()).when(is_transient)).await;
        let failure = result.as_ref().err().filter(|error| {
            matches!(error, s3::Error::Unreachable(_) | s3::Error::Silent(_)) || error.is_about_credentials()
        });
        *self.server.failure.lock() = failure.map(ToString::to_string);
        result
    }

    fn object(&self, method: Method, key: &str) -> Request {
        let request = self.rest.object(method, &self.bucket, key);
        if self.server.cloud == Some(Cloud::Google) {
            // Google would otherwise decompress a gzip-encoded object.
            return request.header("accept-encoding", "gzip");
        }
        // Without this header, MinIO answers for a missing version from its own replication target.
        if self.is_minio() { request.header("x-minio-source-proxy-request", "false") } else { request }
    }

    fn version(&self, method: Method, key: &str, store_id: &str) -> Request {
        let request = self.object(method, key);
        if store_id == NULL && self.lacks_versions() { request } else { request.query("versionId", store_id) }
    }

    /// Returns whether versioning is enabled.
    pub async fn is_versioned(&self) -> Result<bool, Error> {
        Ok(self.versioning().await.map_err(|error| failed(error, &self.bucket, "s3:GetBucketVersioning"))? == "Enabled")
    }

    /// Returns the status of versioning, which is empty if the bucket has never had it.
    pub async fn versioning(&self) -> Result<String, s3::Error> {
        if self.server.cloud.is_some() {
            // Callers also rely on this request to show that the bucket can be reached.
            let absent = format!("{}absent", s3::probe::CANARY);
            return match self.fetch(|| self.object(Method::GET, &absent)).await {
                Ok(_) | Err(s3::Error::NotFound) => Ok(String::new()),
                Err(error) => Err(error),
            };
        }
        let request = || self.rest.object(Method::GET, &self.bucket, "").query("versioning", "");
        let response = self.fetch(|| request().header(storage_s3::ACTUAL_VERSIONING, "true")).await;
        let roots = ["VersioningConfiguration", "GetBucketVersioningResponse", "GetBucketVersioningOutput"];
        match response.and_then(|(_, body)| Element::parse(&body, &roots)) {
            Err(error) if error.is_refused_with(501) => Ok(String::new()),
            root => Ok(root?.get("Status").unwrap_or_default().into()),
        }
    }

    /// Returns whether Object Lock is enabled.
    pub async fn has_lock(&self) -> Result<bool, Error> {
        if self.server.cloud.is_some() {
            return Ok(false);
        }
        let response = self.fetch(|| self.rest.object(Method::GET, &self.bucket, "").query("object-lock", "")).await;
        match response.and_then(|(_, body)| Element::parse(&body, &["ObjectLockConfiguration"])) {
            Ok(root) => Ok(root.get("ObjectLockEnabled") == Some("Enabled")),
            Err(s3::Error::NotFound | s3::Error::Refused(_)) => Ok(false),
            Err(error) => Err(failed(error, &self.bucket, "s3:GetBucketObjectLockConfiguration")),
        }
    }

    /// Returns the creation times of the buckets that the store lists for these credentials.
    pub(super) async fn creation_times(&self) -> CreationTimes {
        if self.server.cloud.is_some() {
            return Ok(BTreeMap::new());
        }
        match bucket_list::read(self).await {
            Ok(buckets) => Ok(buckets.into_iter().filter_map(|(name, created)| Some((name, created?))).collect()),
            Err(s3::Error::Denied(_) | s3::Error::Refused(_) | s3::Error::NotFound) => Ok(BTreeMap::new()),
            Err(error) => Err(Problem::of(&failed(error, &self.bucket, "s3:ListAllMyBuckets"))),
        }
    }

    /// Lists up to `limit` versions after `marker`.
    pub async fn page(&self, prefix: &str, marker: &Marker, limit: usize) -> Result<Page, Error> {
        if self.server.cloud.is_some() {
            let page = Box::pin(self.cloud_page(prefix, marker, limit)).await;
            return page.map_err(|error| failed(error, &self.bucket, "listing"));
        }
        // The last segment of a prefix is incomplete.
        if self.misreads(&format!("{prefix}x")) {
            return Ok(Page { entries: Vec::new(), next: None });
        }
        let page = match self.try_page(prefix, marker, limit, "true").await {
            // The server refuses MinIO's extension, or MinIO has put metadata into the document that XML cannot hold.
            Err(s3::Error::Refused(_) | s3::Error::Unreadable(_)) => self.try_page(prefix, marker, limit, "").await,
            page => page,
        };
        let mut page = page.map_err(|error| failed(error, &self.bucket, "s3:ListBucket and s3:ListBucketVersions"))?;
        // Ceph lists no ETag for an object whose tags were deleted.
        for entry in page.entries.iter_mut().filter(|entry| entry.etag.is_empty() && !entry.is_marker) {
            if let Some(headers) = Box::pin(self.head(&entry.key, &entry.store_id)).await? {
                entry.etag = headers.etag().into();
            }
        }
        Ok(page)
    }

    /// Requests one page. `metadata` is `true` to ask for MinIO's inline metadata, or empty.
    pub async fn try_page(
        &self,
        prefix: &str,
        marker: &Marker,
        limit: usize,
        metadata: &str,
    ) -> Result<Page, s3::Error> {
        let request = |(kind, value): (&str, &str), options: &[(&str, &str)]| {
            let request = self.rest.object(Method::GET, &self.bucket, "").query(kind, value);
            let request = request.query("encoding-type", "url").query("max-keys", &limit.to_string());
            let options = options.iter().filter(|(_, value)| !value.is_empty());
            options.fold(request, |request, (name, value)| request.query(name, value))
        };
        let page = loop {
            if self.lacks_versions() {
                let options = [("prefix", prefix), ("start-after", &marker.key)];
                break listing::parse_objects(&self.fetch(|| request(("list-type", "2"), &options)).await?.1)?;
            }
            let options = [
                ("metadata", metadata),
                ("prefix", prefix),
                ("key-marker", &marker.key),
                ("version-id-marker", &marker.store_id),
            ];
            match self.fetch(|| request(("versions", ""), &options)).await {
                Err(error) if error.is_refused_with(501) && Box::pin(self.versioning()).await?.is_empty() => {
                    self.server.without_versions.lock().insert(self.bucket.clone());
                }
                response => break listing::parse(&response?.1)?,
            }
        };
        if page.next.as_ref() == Some(marker) {
            return Err(s3::Error::Unreadable("the listing does not advance".into()));
        }
        Ok(page)
    }

    /// Lists the versions of one key, newest first.
    pub async fn versions_of(&self, key: &str) -> Result<Vec<Entry>, Error> {
        self.versions_among(key, &[]).await
    }

    /// Like [`Remote::versions_of`]. If MinIO hides the key, it also looks for the versions in `ids`, which are oldest first.
    pub async fn versions_among(&self, key: &str, ids: &[String]) -> Result<Vec<Entry>, Error> {
        if self.misreads(key) {
            return Ok(Vec::new());
        }
        let entries = self.list_key(key).await?;
        if !entries.is_empty() || !self.is_minio() || !key.contains('/') {
            return Ok(entries);
        }
        // MinIO does not list `a/b` while the object `a` exists, but HeadObject finds its versions.
        let Some(latest) = self.unlisted(key, None).await? else { return Ok(entries) };
        let mut entries = self.list_key(key).await?;
        if entries.is_empty() {
            for id in ids.iter().filter(|id| **id != latest.store_id) {
                let Some(mut entry) = self.unlisted(key, Some(id)).await? else { continue };
                // The time of a delete marker is unknown.
                if entry.is_marker {
                    entry.modified_millis = entries.last().map_or(entry.modified_millis, |older| older.modified_millis);
                }
                entries.push(entry);
            }
            entries.push(latest);
            entries.reverse();
            for index in 1..entries.len() {
                if entries[index].is_marker {
                    entries[index].modified_millis =
                        entries[index].modified_millis.min(entries[index - 1].modified_millis);
                }
            }
        }
        Ok(entries)
    }

    async fn list_key(&self, key: &str) -> Result<Vec<Entry>, Error> {
        let mut entries = Vec::new();
        let mut marker = Marker::default();
        let mut limit = FIRST_PAGE_ENTRIES;
        while entries.len() <= KEY_VERSIONS_MAX {
            let page = self.page(key, &marker, limit).await?;
            let next = page.next.filter(|_| page.entries.last().is_none_or(|last| last.key == key));
            if next.is_some() && limit < PAGE_ENTRIES {
                // Starting again gives most keys a listing from a single response.
                limit = PAGE_ENTRIES;
                continue;
            }
            entries.extend(page.entries.into_iter().filter(|entry| entry.key == key));
            let Some(next) = next else {
                listing::normalize(&mut entries);
                return Ok(entries);
            };
            marker = next;
        }
        Err(unavailable(
            ReasonCode::TooManyVersions,
            format!("a key has over {KEY_VERSIONS_MAX} versions; delete older ones"),
        ))
    }

    /// Describes a version, or else the latest one, without a listing.
    async fn unlisted(&self, key: &str, id: Option<&str>) -> Result<Option<Entry>, Error> {
        let request = id.map_or_else(|| self.object(Method::HEAD, key), |id| self.version(Method::HEAD, key, id));
        let response = request.send_unchecked().await.map_err(|error| failed(error, &self.bucket, READ))?;
        let headers = Headers::of(&response.headers);
        let is_marker = headers.get("x-amz-delete-marker") == Some("true");
        if !is_marker && !response.status.is_success() {
            return match response.into_error().await {
                s3::Error::NotFound | s3::Error::Refused(_) => Ok(None),
                error => Err(failed(error, &self.bucket, READ)),
            };
        }
        let store_id = id.or(headers.get("x-amz-version-id")).unwrap_or(NULL);
        if is_marker && !Box::pin(self.exists(key, store_id)).await? {
            return Ok(None);
        }
        let time = headers.date("last-modified").or(headers.date("date").filter(|_| is_marker));
        Ok(time.map(|modified_millis| Entry {
            key: key.into(),
            store_id: store_id.into(),
            is_marker,
            is_latest: id.is_none(),
            is_time_guessed: is_marker,
            modified_millis,
            etag: headers.etag().into(),
            size_bytes: headers.number("content-length").filter(|_| !is_marker).unwrap_or(0),
            ..Entry::default()
        }))
    }

    /// Whether a version exists. MinIO answers HeadObject for a deleted version as for a delete marker, until its own
    /// replication has deleted the other copies. Only GetObject tells the two apart.
    pub(super) async fn exists(&self, key: &str, store_id: &str) -> Result<bool, Error> {
        match self.head(key, store_id).await? {
            Some(headers) if headers.0.is_empty() => match self.version(Method::GET, key, store_id).send().await {
                Err(s3::Error::NotFound) => Ok(false),
                Ok(_) | Err(s3::Error::Refused(_)) => Ok(true),
                Err(error) => Err(failed(error, &self.bucket, READ)),
            },
            headers => Ok(headers.is_some()),
        }
    }

    /// Returns a version's headers, or `None` if it does not exist. They are empty for a delete marker and for SSE-C.
    /// Ceph answers for a delete marker as if it did not exist.
    pub(super) async fn head(&self, key: &str, store_id: &str) -> Result<Option<Headers>, Error> {
        let error = match self.fetch(|| self.version(Method::HEAD, key, store_id)).await {
            Ok((headers, _)) if headers.get("last-modified").is_some() => return Ok(Some(headers)),
            Ok(_) => s3::Error::Unreadable("an object has no Last-Modified header".into()),
            Err(s3::Error::NotFound) => return Ok(None),
            Err(error) if error.is_refused_with(405) => return Ok(Some(Headers::default())),
            // A response to HEAD has no error code, and expired credentials have the same status as SSE-C.
            Err(error) if error.is_refused_with(400) => match self.get(key, store_id, None).await {
                Err(Error::Invalid(_)) => return Ok(Some(Headers::default())),
                other => return other.map(|response| response.map(|response| self.headers(&response.headers))),
            },
            Err(error) => error,
        };
        Err(failed(error, &self.bucket, READ))
    }

    /// Reads an object's details, or returns `None` if it does not exist.
    pub(super) async fn details(&self, key: &str, store_id: &str, has_lock: bool) -> Result<Option<Details>, Error> {
        let Some(mut headers) = self.head(key, store_id).await? else { return Ok(None) };
        // Only Ceph and the clouds always show tags and locks in the headers. Others silently omit what the user may not read.
        let is_complete = headers.get("x-rgw-object-type").is_some() || self.server.cloud.is_some();
        let mut tags = BTreeMap::new();
        if !is_complete || headers.has_tags() {
            let Some(found) = self.tags(key, store_id).await? else { return Ok(None) };
            tags = found;
        }
        let locks: [(&str, &str, &[(&str, &str)]); 2] = [
            ("retention", "Retention", &[(LOCK_MODE, "Mode"), (LOCK_DATE, "RetainUntilDate")]),
            ("legal-hold", "LegalHold", &[(LEGAL_HOLD, "Status")]),
        ];
        for (query, root, fields) in locks {
            if !has_lock || is_complete || headers.get(fields[0].0).is_some() {
                continue;
            }
            let body = match self.fetch(|| self.version(Method::GET, key, store_id).query(query, "")).await {
                Ok((_, body)) => body,
                Err(s3::Error::NotFound | s3::Error::Refused(_)) => continue,
                Err(error) => return Err(failed(error, &self.bucket, &format!("s3:GetObject{root}"))),
            };
            // The request has shown that the headers omitted nothing. The lock can only have been set since.
            if let Ok(lock) = Element::parse(&body, &[root]) {
                headers
                    .0
                    .extend(fields.iter().filter_map(|(name, field)| Some(((*name).into(), lock.get(field)?.into()))));
            }
        }
        let described = headers.details(tags).map(|details| Some(Details { digest: headers.digest(), ..details }));
        described.map_err(|error| failed(error, &self.bucket, READ))
    }

    /// Reads an object's tags, or returns `None` if it does not exist.
    pub async fn tags(&self, key: &str, store_id: &str) -> Result<Option<BTreeMap<String, String>>, Error> {
        if self.server.cloud.is_some() {
            return Box::pin(self.cloud_tags(key)).await;
        }
        let tags = match self.fetch(|| self.version(Method::GET, key, store_id).query("tagging", "")).await {
            // Ceph sends a system user no document if there are no tags.
            Ok((_, body)) if body.is_empty() => Ok(BTreeMap::new()),
            Ok((_, body)) => parse_tags(&body),
            Err(s3::Error::NotFound) => return Ok(None),
            Err(error) if error.is_refused_with(501) => Ok(BTreeMap::new()),
            Err(error) => Err(error),
        };
        tags.map(Some)
            .map_err(|error| failed(error, &self.bucket, "s3:GetObjectTagging and s3:GetObjectVersionTagging"))
    }

    /// Returns the sizes of an object's `count` parts, or nothing if the store does not report them.
    pub async fn part_sizes(&self, key: &str, store_id: &str, count: u64) -> Result<Vec<u64>, Error> {
        if self.server.cloud.is_some() {
            return Box::pin(self.cloud_part_sizes(key, count)).await;
        }
        let mut sizes = Vec::new();
        for first in (1..=count).step_by(16) {
            let requests = (first..=count).take(16).map(|number| self.part_size(key, store_id, number));
            let batch: Option<Vec<u64>> = try_join_all(requests).await?.into_iter().collect();
            let Some(batch) = batch else { return Ok(Vec::new()) };
            sizes.extend(batch);
        }
        Ok(sizes)
    }

    async fn part_size(&self, key: &str, store_id: &str, number: u64) -> Result<Option<u64>, Error> {
        match self.fetch(|| self.version(Method::HEAD, key, store_id).query("partNumber", &number.to_string())).await {
            Ok((headers, _)) => {
                let is_part = headers.get("x-amz-mp-parts-count").or(headers.get("content-range")).is_some();
                Ok(headers.number("content-length").filter(|_| is_part))
            }
            Err(s3::Error::NotFound | s3::Error::Refused(_)) => Ok(None),
            Err(error) => Err(failed(error, &self.bucket, READ)),
        }
    }

    /// Returns the headers that [`Remote::get`] would, or `None` if the request fails or the store does not offer ranges.
    pub(super) async fn head_for_ranges(&self, key: &str, store_id: &str) -> Option<Headers> {
        let request = || self.version(Method::HEAD, key, store_id).header("x-amz-checksum-mode", "ENABLED");
        let (headers, _) = self.fetch(request).await.ok()?;
        (headers.get("accept-ranges") == Some("bytes")).then_some(headers)
    }

    /// Starts to read an object, or returns `None` if it does not exist. An object that cannot be read without manual action
    /// is [`Error::Invalid`].
    pub async fn get(&self, key: &str, store_id: &str, range: Option<&Range<u64>>) -> Result<Option<Response>, Error> {
        let request = self.version(Method::GET, key, store_id);
        let request = match range {
            Some(range) => request.header("range", format!("bytes={}-{}", range.start, range.end - 1)),
            None => request.header("x-amz-checksum-mode", "ENABLED"),
        };
        let response = request.send().await;
        if let Err(error) = &response
            && let Some(advice) = rehydration_advice(error)
        {
            return Err(Error::Invalid(format!("{advice} ({error})")));
        }
        match response {
            Ok(response) => Ok(Some(response)),
            Err(s3::Error::NotFound) => Ok(None),
            // A null version was replaced by a delete marker or by a shorter object.
            Err(error) if error.is_refused_with(405) || error.is_refused_with(416) => Ok(None),
            Err(s3::Error::Refused(said)) if said.contains("Server Side Encryption") => Err(Error::Invalid(format!(
                "the object is encrypted with a customer-provided key (SSE-C); copy it with a client that has the key ({said})"
            ))),
            Err(error) => Err(failed(error, &self.bucket, READ)),
        }
    }
}

fn is_transient(error: &s3::Error) -> bool {
    matches!(error, s3::Error::Busy(_) | s3::Error::Unreachable(_))
}

fn parse_tags(body: &[u8]) -> Result<BTreeMap<String, String>, s3::Error> {
    let root = Element::parse(body, &["Tagging", "Tags", "GetObjectTaggingResponse", "GetObjectTaggingOutput"])?;
    let tags = root.child("TagSet").into_iter().flat_map(|set| &set.children);
    tags.map(|tag| Ok((tag.need("Key", |key| Some(key.to_owned()))?, tag.get("Value").unwrap_or_default().into())))
        .collect()
}
