//! Finds the site that has an upload, and passes requests for it to the replicator.
use super::call::RemoteUpload;
use super::message::{LIST_PATH, ListScope, Outcome, PATH, Reply, Request, Step, unavailable, unlisted};
use super::page::UploadPage;
use crate::admin::relay::{Relay, RelayError};
use crate::error;
use hyper::StatusCode;
use parking_lot::Mutex;
use s3s::S3Result;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::{Birth, Version};
use storage_object::{Destination, Error, Objects, Upload};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// The maximum number of requests in flight. It bounds their memory, and leaves most of the queue to admin commands.
const REQUESTS_MAX: usize = 32;
/// The number of uploads whose site is remembered. Any other costs one more round trip.
const KNOWN_MAX: usize = 1024;
/// How long a chunk waits for a replicator that is too busy to poll. Giving up would waste the rest of its part.
const CHUNK_PATIENCE: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a listing waits for the replicator, which gives each site 5 s.
const LIST_TIMEOUT: Duration = Duration::from_secs(7);

/// A multipart upload, with the site that began it and its options. Neither of those ever changes.
pub(super) struct Location {
    pub site: String,
    pub bucket: String,
    pub key: String,
    pub upload: String,
    pub options: Option<BTreeMap<String, String>>,
}

/// Locates the multipart uploads of other sites, and sends requests for them through the replicator.
pub struct RemoteUploads {
    pub(super) objects: Objects,
    relay: Relay,
    requests: Semaphore,
    /// The most recent searches, newest first.
    known: Mutex<VecDeque<Arc<Location>>>,
}

impl RemoteUploads {
    pub fn new(objects: Objects, relay: Relay) -> Arc<RemoteUploads> {
        Arc::new(RemoteUploads { objects, relay, requests: Semaphore::new(REQUESTS_MAX), known: Mutex::default() })
    }

    /// Returns the upload if another site has it, and `None` if it is here or nowhere.
    ///
    /// # Errors
    /// 503 if a site that may have it does not answer, unless the `operation` is a completion that needs no answer.
    pub async fn locate(
        self: &Arc<Self>,
        operation: &str,
        bucket: &str,
        key: &str,
        upload: &str,
    ) -> S3Result<Option<RemoteUpload>> {
        let found = self.search(bucket, key, upload).await;
        let is_stuck_completion = found.is_err() && operation == "CompleteMultipartUpload";
        if is_stuck_completion && self.replica_of(bucket, key, upload, true).await?.is_some() {
            return Ok(None);
        }
        found
    }

    /// Returns the version that another site has created from an upload, if replication has brought it here.
    /// `is_unreachable` says that the upload's site has failed to answer, and has not been declared lost.
    pub async fn replica_of(
        &self,
        bucket: &str,
        key: &str,
        upload: &str,
        is_unreachable: bool,
    ) -> S3Result<Option<Version>> {
        let unread = |error: Error| error::from_object(error, false);
        let Some(destinations) = self.objects.feed.destinations(bucket).await.map_err(unread)? else { return Ok(None) };

        // Only the upload's site knows whether a third site has the version too.
        let needs_all =
            |to: &Destination| to.guarantees.as_ref().and_then(|it| it.synchronous).is_some_and(|it| it.needs_all);
        if is_unreachable && destinations.len() > 1 && destinations.iter().any(needs_all) {
            return Ok(None);
        }

        let versions = self.objects.reader.versions(bucket, key).await.map_err(unread)?;
        let Some(version) = versions.iter().find(|it| Upload::has_created(upload, it.id)) else { return Ok(None) };
        let Some(Birth { order, .. }) = &version.birth else { return Ok(None) };

        // A late write has arrived too, but clients have never read it.
        let is_hidden = versions.iter().filter_map(|it| it.birth.as_ref()).any(|birth| birth.overtakes(order));
        let is_replica = order.origin != *self.objects.origin();
        Ok((is_replica && !is_hidden).then(|| version.clone()))
    }

    /// Adds the uploads of the other sites to a page.
    ///
    /// # Errors
    /// 503 if a site does not answer and a search by prefix finds nothing, because a client would conclude that its upload is gone.
    /// Any other page is returned without that site's uploads, so that clean-up jobs and the clients of the others can continue.
    pub async fn list(&self, bucket: &str, page: &mut UploadPage<'_>) -> S3Result<()> {
        if self.objects.feed.destinations(bucket).await.map_err(|e| error::from_object(e, false))?.is_none() {
            return Ok(());
        }
        let step = Step::List { query: page.query.clone(), scope: ListScope::default() };
        let request =
            Request { site: None, bucket: bucket.into(), key: page.query.prefix.clone(), upload: String::new(), step };
        let replies = match timeout(LIST_TIMEOUT, self.ask_all(request)).await {
            Ok(Ok(replies)) => replies,
            Ok(Err(error)) => vec![Reply(error.into())],
            Err(_) => vec![Reply::missing("the replicator does not answer")],
        };

        let mut failure = None;
        for Reply(outcome) in replies {
            match outcome {
                Outcome::Listed { uploads } => uploads.into_iter().for_each(|upload| page.add(upload)),
                other => failure = Some(other.into_error()),
            }
        }
        let has_searched_in_vain = page.rows.is_empty() && !page.query.prefix.is_empty();
        match failure {
            Some(error) if has_searched_in_vain => Err(error),
            _ => Ok(()),
        }
    }

    async fn ask_all(&self, request: Request) -> S3Result<Vec<Reply>> {
        let _permit = self.requests.acquire().await;
        let body = serde_json::to_string(&request).map_err(unlisted)?;
        let reply = self.relay.send("POST".into(), LIST_PATH.into(), body).await.map_err(unlisted)?;
        match StatusCode::from_u16(reply.status) {
            Ok(StatusCode::OK) => serde_json::from_slice(&reply.body).map_err(unlisted),
            // The replicator runs an older release.
            Ok(StatusCode::NOT_FOUND | StatusCode::NOT_IMPLEMENTED) => Ok(Vec::new()),
            _ => Err(unlisted(reply.message())),
        }
    }

    async fn search(self: &Arc<Self>, bucket: &str, key: &str, upload: &str) -> S3Result<Option<RemoteUpload>> {
        let unread = |error: Error| error::from_object(error, false);
        if uuid::Uuid::try_parse(upload).is_err()
            || self.objects.feed.destinations(bucket).await.map_err(unread)?.is_none()
        {
            return Ok(None);
        }
        let known =
            self.known.lock().iter().find(|it| it.upload == upload && it.bucket == bucket && it.key == key).cloned();
        if let Some(location) = known {
            return Ok(Some(RemoteUpload { uploads: self.clone(), location }));
        }
        // The operation reports any other error itself.
        if !matches!(self.objects.operations.upload_options(bucket, key, upload).await, Err(Error::NoSuchUpload)) {
            return Ok(None);
        }
        let search =
            Request { site: None, bucket: bucket.into(), key: key.into(), upload: upload.into(), step: Step::Find };
        let (site, options) = match self.send(search).await? {
            None => return Ok(None),
            Some((site, Reply(Outcome::Found { options }))) => (site, options),
            Some((_, Reply(other))) => return Err(other.into_error()),
        };
        let location =
            Arc::new(Location { site, bucket: bucket.into(), key: key.into(), upload: upload.into(), options });
        let mut known = self.known.lock();
        known.push_front(location.clone());
        known.truncate(KNOWN_MAX);
        Ok(Some(RemoteUpload { uploads: self.clone(), location }))
    }

    /// Returns the site that answered and its reply, or `None` if no site that shares the bucket has the upload.
    pub(super) async fn send(&self, request: Request) -> S3Result<Option<(String, Reply)>> {
        let _permit = self.requests.acquire().await;
        let body = serde_json::to_string(&request).map_err(unavailable)?;
        let is_chunk = request.is_chunk();
        drop(request);
        let began = Instant::now();
        let reply = loop {
            match self.relay.send("POST".into(), PATH.into(), body.clone()).await {
                Err(RelayError::NoReplicator | RelayError::Busy) if is_chunk && began.elapsed() < CHUNK_PATIENCE => {
                    sleep(RETRY_PAUSE).await
                }
                reply => break reply.map_err(unavailable)?,
            }
        };
        match StatusCode::from_u16(reply.status) {
            Ok(StatusCode::OK) => serde_json::from_slice(&reply.body).map_err(unavailable),
            // The replicator runs an older release.
            Ok(StatusCode::NOT_IMPLEMENTED) => Ok(None),
            _ => Err(unavailable(reply.message())),
        }
    }
}
