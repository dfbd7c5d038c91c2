//! Forwards an authorized call on a multipart upload to the site that began the upload.
use super::locate::{Location, RemoteUploads};
use super::message::{Checksums, Chunk, Outcome, PartHead, Reply, Request, Step, unavailable};
use super::transfer::{WINDOW_CHUNKS, split};
use crate::error;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use s3s::S3Result;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_drive::entropy;
use storage_model::version::{Encryption, Version, VersionId};
use storage_object::{Body, BodyClaims, Conditions, Error, PartRef, Upload, UploadedPart, WrittenVersion};
use tokio::time::{sleep, timeout};

/// How long a completion waits before it starts its response, which then keeps the client's connection alive.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How much longer a completion waits for its object to be replicated here, in addition to one second for each MiB.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(30);
const ARRIVAL_PAUSE: Duration = Duration::from_millis(25);

/// An upload at another site. The authorizer leaves it in the extensions of a request.
#[derive(Clone)]
pub struct RemoteUpload {
    pub(super) uploads: Arc<RemoteUploads>,
    pub(super) location: Arc<Location>,
}

impl RemoteUpload {
    /// Returns the options with which the upload began.
    pub fn options(&self) -> Option<BTreeMap<String, String>> {
        self.location.options.clone()
    }

    fn ask(&self, step: Step) -> BoxFuture<'static, S3Result<Outcome>> {
        let Location { site, bucket, key, upload, .. } = &*self.location;
        let site = Some(site.clone());
        let request = Request { site, bucket: bucket.clone(), key: key.clone(), upload: upload.clone(), step };
        let uploads = self.uploads.clone();
        Box::pin(async move {
            match uploads.send(request).await? {
                Some((_, Reply(failed @ Outcome::Failed { .. }))) => Err(failed.into_error()),
                Some((_, Reply(outcome))) => Ok(outcome),
                None => Err(error::from_object(Error::NoSuchUpload, false)),
            }
        })
    }

    pub async fn upload_part(&self, number: u16, claims: BodyClaims, body: Body) -> S3Result<UploadedPart> {
        let BodyClaims { md5, checksums, trailer, size_bytes, customer_key, .. } = claims;
        let customer_key = customer_key.map(|key| *key.master());
        let part = PartHead { number, size_bytes, md5, checksums, has_trailer: trailer.is_some(), customer_key };
        let transfer = entropy::id().as_u64_pair().1;
        let mut cancel = SpawnOnDrop(Some(self.ask(Step::CancelPart { transfer })));
        self.ask(Step::BeginPart { transfer, part }).await?;
        let upload = self.clone();
        let send = move |chunk: Chunk| upload.ask(Step::Chunk { transfer, chunk });
        let mut outcomes = split(body, trailer).map_ok(send).try_buffered(WINDOW_CHUNKS).boxed();
        while let Some(outcome) = outcomes.next().await {
            if let Outcome::Part { part, is_encrypted, master_key } = outcome? {
                cancel.disarm();
                let encryption = master_key.as_deref().map_or_else(Encryption::by_store, Encryption::by_key);
                return Ok(UploadedPart { encryption: is_encrypted.then_some(encryption), ..part });
            }
        }
        Err(unavailable("that site did not confirm the part"))
    }

    pub async fn parts(&self) -> S3Result<(Upload, Vec<UploadedPart>)> {
        match self.ask(Step::ListParts).await? {
            Outcome::Parts { upload, parts } => Ok((upload, parts)),
            other => Err(other.into_error()),
        }
    }

    pub async fn abort(&self) -> S3Result<()> {
        self.ask(Step::Abort).await.map(drop)
    }

    /// Completes the upload, and waits for replication to bring its object here. If that takes long, the rest of the wait is
    /// returned, and the client must not be told of success before it ends.
    pub async fn complete(
        &self,
        parts: Vec<PartRef>,
        checksums: Checksums,
        conditions: Conditions,
    ) -> S3Result<(WrittenVersion, Option<BoxFuture<'static, S3Result<()>>>)> {
        let (encoded, is_standby) = match self.ask(Step::Complete { parts, checksums, conditions }).await? {
            Outcome::Completed { version, is_standby } => (version, is_standby),
            other => return Err(other.into_error()),
        };
        let version =
            Version::from_bytes(&BASE64_STANDARD.decode(encoded).map_err(unavailable)?).map_err(unavailable)?;
        let id = version.id;
        let limit = ARRIVAL_TIMEOUT + Duration::from_secs(version.birth.as_ref().map_or(0, |it| it.size_bytes >> 20));
        let written = WrittenVersion { version, versioned: true };
        if timeout(SILENCE_MAX, self.arrival(id)).await.is_ok() {
            return Ok((written, None));
        }
        let upload = self.clone();
        let rest: BoxFuture<'static, S3Result<()>> = Box::pin(async move {
            // A standby may be switched off at any time, so it must not hold the only copy of an acknowledged write.
            if timeout(limit, upload.arrival(id)).await.is_err() && is_standby {
                return Err(unavailable("the object has not arrived from that standby yet"));
            }
            Ok(())
        });
        Ok((written, Some(rest)))
    }

    async fn arrival(&self, id: VersionId) {
        let Location { bucket, key, .. } = &*self.location;
        loop {
            let version = self.uploads.objects.reader.stat(bucket, key, id).await.ok().flatten();
            if version.is_some_and(|it| it.birth.is_some() || !it.purges.is_empty()) {
                return;
            }
            sleep(ARRIVAL_PAUSE).await;
        }
    }
}

/// Sends a request in the background if a call fails or its client disconnects.
struct SpawnOnDrop(Option<BoxFuture<'static, S3Result<Outcome>>>);

impl SpawnOnDrop {
    fn disarm(&mut self) {
        self.0 = None;
    }
}

impl Drop for SpawnOnDrop {
    fn drop(&mut self) {
        if let (Some(request), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(request);
        }
    }
}
