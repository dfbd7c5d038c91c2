//! Executes another site's calls on an upload of this store. That site has authorized its client.
//!
//! A standby executes them too, so that an upload survives a planned switch. The calling site then acknowledges the completion
//! only once it has the object.
use super::message::{Outcome, Reply, Request, Step};
use super::page::UploadPage;
use crate::error;
use crate::handler::S3Handler;
use crate::provision::Provisioner;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures::future::BoxFuture;
use hyper::StatusCode;
use s3s::S3Result;
use std::ops::ControlFlow;
use storage_object::site_roles::Role;
use storage_object::{Destination, Error, Upload};

impl Provisioner {
    /// Answers a request of a site that shares accounts and the bucket with this one.
    pub fn serve_upload(&self, request: Request) -> BoxFuture<'_, Reply> {
        Box::pin(async move { Reply(execute(&self.handler, request).await.unwrap_or_else(Outcome::from)) })
    }
}

async fn execute(handler: &S3Handler, request: Request) -> S3Result<Outcome> {
    let Request { bucket, key, upload, step, .. } = request;
    let S3Handler { objects, transfers, .. } = handler;
    match step {
        Step::Find => match objects.operations.upload_options(&bucket, &key, &upload).await {
            Ok(options) => Ok(Outcome::Found { options }),
            Err(Error::NoSuchUpload | Error::NoSuchBucket(_)) => Ok(Outcome::Absent),
            Err(error) => Err(handler.unread(error)),
        },
        Step::List { query, scope } => {
            let mut page = UploadPage::new(&query);
            let visit = |it: Upload| if scope.has(&it) { page.visit(it) } else { ControlFlow::Continue(()) };
            let scanned = objects.operations.visit_uploads(&bucket, &query.prefix, &query.key_marker, visit).await;
            match scanned {
                Ok(()) | Err(Error::NoSuchBucket(_)) => {
                    Ok(Outcome::Listed { uploads: page.rows.into_values().collect() })
                }
                Err(error) => Err(handler.unread(error)),
            }
        }
        Step::BeginPart { transfer, part } => {
            check_writable(handler, &bucket)?;
            transfers.begin(handler.clone(), transfer, [bucket, key, upload], part).map(|()| Outcome::Done)
        }
        Step::Chunk { transfer, chunk } => transfers.deliver(transfer, chunk).await,
        Step::CancelPart { transfer } => {
            transfers.forget(transfer);
            Ok(Outcome::Done)
        }
        Step::ListParts => {
            let (upload, parts) =
                objects.operations.parts(&bucket, &key, &upload).await.map_err(|e| handler.unread(e))?;
            Ok(Outcome::Parts { upload, parts })
        }
        Step::Complete { parts, checksums, conditions } => {
            let _writing = objects.fences().write(&bucket);
            check_writable(handler, &bucket)?;
            if conditions.are_set() && is_standby(handler, &bucket).await? {
                check_decidable(handler, &bucket, &key, &upload).await?;
            }
            let completed =
                objects.operations.complete_upload(&bucket, &key, &upload, parts, checksums, conditions).await;
            let version = BASE64_STANDARD.encode(completed.map_err(|e| handler.fail(e))?.version.to_bytes());
            // A switch that fences this site later finds the version in the backlog, and waits for it.
            Ok(Outcome::Completed { version, is_standby: is_standby(handler, &bucket).await? })
        }
        Step::Abort => {
            check_writable(handler, &bucket)?;
            objects.operations.abort_upload(&bucket, &key, &upload).await.map_err(|e| handler.fail(e))?;
            Ok(Outcome::Done)
        }
    }
}

async fn is_standby(handler: &S3Handler, bucket: &str) -> S3Result<bool> {
    let role = handler.objects.coordinator.site_roles.role(Some(bucket)).await.map_err(|e| handler.unread(e))?;
    Ok(role != Role::Active)
}

/// Refuses a write while a drill has fenced the bucket, or while the clock is in doubt.
fn check_writable(handler: &S3Handler, bucket: &str) -> S3Result<()> {
    if let Some(fence) = handler.objects.fences().check(bucket, true) {
        return Err(error::fenced(bucket, &fence));
    }
    handler.objects.writes_wait().map_or(Ok(()), |why| Err(error::try_later(&why)))
}

/// A standby lags behind the active site, so it cannot evaluate a condition unless a deciding site does that for it.
async fn check_decidable(handler: &S3Handler, bucket: &str, key: &str, upload: &str) -> S3Result<()> {
    let destinations = handler.objects.feed.destinations(bucket).await.map_err(|e| handler.unread(e))?;
    let decides = |to: &Destination| {
        let is_named = to.guarantees.as_ref().is_some_and(|it| it.deciding_site.is_some());
        let is_automatic = to.writer.as_ref().is_some_and(|it| it.gets_every_write);
        key.starts_with(&to.selection.filter.prefix) && (is_named || is_automatic)
    };
    if destinations.is_some_and(|all| all.iter().any(decides)) {
        return Ok(());
    }
    match handler.objects.operations.parts(bucket, key, upload).await {
        // The upload has ended, so the request only repeats its result.
        Err(Error::NoSuchUpload) => Ok(()),
        Err(error) => Err(handler.unread(error)),
        Ok(_) => Err(error::custom(
            "ConditionalRequestConflict",
            StatusCode::CONFLICT,
            "The upload began at a site that is now a standby and cannot evaluate its condition. Start a new upload.",
        )),
    }
}
