//! Finds the site that has an upload, and passes requests for it to the replicator.
use super::call::RemoteUpload;
use super::message::{Outcome, PATH, Reply, Request, Step, unavailable};
use crate::admin::relay::{Relay, RelayError};
use crate::error;
use hyper::StatusCode;
use parking_lot::Mutex;
use s3s::S3Result;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use storage_object::{Error, Objects};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// The maximum number of requests in flight. It bounds their memory, and leaves most of the queue to admin commands.
const REQUESTS_MAX: usize = 32;
/// The number of uploads whose site is remembered. Any other costs one more round trip.
const KNOWN_MAX: usize = 1024;
/// How long a chunk waits for a replicator that is too busy to poll. Giving up would waste the rest of its part.
const CHUNK_PATIENCE: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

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
    /// 503 if a site that may have it does not answer.
    pub async fn locate(self: &Arc<Self>, bucket: &str, key: &str, upload: &str) -> S3Result<Option<RemoteUpload>> {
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
