//! RestoreObject and the `x-amz-restore` header. A tiered object is readable without a restore; restoring it only makes
//! reads come from the local drives.
//!
//! Source: Amazon S3 API Reference, `RestoreObject`; `HeadObject`, `x-amz-restore`.
use super::read::http_date;
use crate::handler::S3Handler;
use hyper::StatusCode;
use s3s::dto::{RestoreObjectInput, RestoreObjectOutput};
use s3s::{S3Response, S3Result, s3_error};
use storage_object::{ColdCopy, Restore};

const DAYS_MAX: u32 = 30_000;

pub async fn begin(handler: &S3Handler, input: RestoreObjectInput) -> S3Result<S3Response<RestoreObjectOutput>> {
    let RestoreObjectInput { bucket, key, version_id, restore_request, .. } = input;
    let asked = restore_request.unwrap_or_default();
    if asked.select_parameters.is_some() || asked.output_location.is_some() {
        return Err(s3_error!(NotImplemented, "RestoreObject does not support SELECT requests or an OutputLocation."));
    }
    let days = asked.days.and_then(|days| u32::try_from(days).ok()).filter(|days| (1..=DAYS_MAX).contains(days));
    let days =
        days.ok_or_else(|| s3_error!(InvalidArgument, "A restore request must specify Days, from 1 to {DAYS_MAX}."))?;
    let Some(cold) = handler.open(&bucket, &key, version_id.as_deref()).await?.cold else {
        let why = "The object is not in a storage tier, so there is nothing to restore.";
        return Err(s3_error!(InvalidObjectState, "{why}"));
    };
    if cold.restore() == Some(Restore::Ongoing) {
        return Err(s3_error!(RestoreAlreadyInProgress, "Object restore is already in progress."));
    }
    handler.objects.tiers.restore(&cold, days).await.map_err(|e| handler.fail(e))?;
    let mut response = S3Response::new(RestoreObjectOutput::default());
    if cold.restore().is_none() {
        // `s3s` always answers 200; `gate.rs` replaces that with this status.
        response.extensions.insert(StatusCode::ACCEPTED);
    }
    Ok(response)
}

/// Returns the value of the `x-amz-restore` header for GET and HEAD.
pub fn header(cold: &ColdCopy) -> Option<String> {
    Some(match cold.restore()? {
        Restore::Ongoing => r#"ongoing-request="true""#.to_owned(),
        Restore::Until(millis) => format!(r#"ongoing-request="false", expiry-date="{}""#, http_date(millis).ok()?),
    })
}
