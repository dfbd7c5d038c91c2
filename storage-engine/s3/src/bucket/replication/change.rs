//! PutBucketReplication and DeleteBucketReplication.
//!
//! The replicator writes an ordinary resource for each rule. The store saves the client's XML only to give it back in the same
//! form, and only while the resources still say the same.
use super::wanted::{self, IGNORED, PATH, WantedRule, WantedRules};
use crate::error::custom;
use crate::handler::S3Handler;
use crate::security::access::sender;
use crate::text::{from_xml, to_xml};
use hyper::StatusCode;
use hyper::http::Extensions;
use s3s::{S3Error, S3Request, S3Result, dto, s3_error};
use std::time::Duration;
use storage_core::access::action;
use storage_object::system::document::DocumentContent;
use storage_object::{Destination, Versioning};
use tokio::time::{Instant, sleep};

/// The fields of the system object: the configuration, and the name of each rule's destination, one per line.
const XML: &str = "xml";
const NAMES: &str = "names";
const XML_BYTES_MAX: usize = 256 << 10;
/// How long the replicator may take to report the destinations of its new rules.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
const REPORT_PAUSE: Duration = Duration::from_millis(20);

/// The key has the bucket's name and not its ID, because the rules outlast the bucket.
fn key(bucket: &str) -> String {
    format!("replication-configuration/{bucket}")
}

/// Returns the configuration that was put last, and the name of each rule's destination.
pub(super) async fn saved(
    handler: &S3Handler,
    bucket: &str,
) -> S3Result<Option<(dto::ReplicationConfiguration, Vec<String>)>> {
    let document = handler.objects.system.presumed_document(&key(bucket)).await.map_err(|e| handler.unread(e))?;
    let fields = document.map(|document| document.content.fields).unwrap_or_default();
    let Some((xml, names)) = fields.get(XML).zip(fields.get(NAMES)) else { return Ok(None) };
    Ok(Some((from_xml(xml)?, names.lines().map(str::to_owned).collect())))
}

pub async fn set(handler: &S3Handler, request: S3Request<dto::PutBucketReplicationInput>) -> S3Result<()> {
    let S3Request { input, extensions, .. } = request;
    authorize(handler, &extensions)?;
    let rules = wanted::rules(&input.replication_configuration)?;
    // The admin API keeps the name. A bucket of another name could be one that the caller may read.
    let caller = sender(&extensions)?;
    if rules.iter().any(|rule| rule.bucket != input.bucket)
        && action::ADMIN.iter().any(|it| caller.may_administer(it).is_err())
    {
        return Err(s3_error!(AccessDenied, "Access denied: replicating to a bucket of another name needs admin:*."));
    }
    let xml = to_xml(&input.replication_configuration)?;
    if xml.len() > XML_BYTES_MAX {
        return Err(s3_error!(MaxMessageLengthExceeded, "The replication configuration is larger than 256 KiB."));
    }
    let bucket = handler.objects.buckets.bucket_to_read(&input.bucket).await.map_err(|e| handler.unread(e))?;
    if bucket.versioning != Versioning::Enabled {
        // Terraform's provider recognizes this text, and waits for the versioning that it enables in parallel.
        let why = "Versioning must be 'Enabled' on the bucket to apply a replication configuration.";
        return Err(s3_error!(InvalidRequest, "{why}"));
    }
    let names = replace_rules(handler, &bucket.name, rules.clone()).await?;
    let fields = [(XML.to_owned(), xml), (NAMES.to_owned(), names.join("\n"))].into();
    let content = DocumentContent { fields, ..DocumentContent::default() };
    handler.objects.system.put_document(&key(&bucket.name), &content).await.map_err(|e| handler.fail(e))?;
    let written: Vec<_> = names.iter().zip(&rules).filter(|(name, _)| *name != IGNORED).collect();
    let is_applied = |all: &[Destination]| {
        all.len() == written.len()
            && written.iter().all(|&(name, rule)| all.iter().any(|to| to.name == *name && rule.is_met_by(to)))
    };
    wait_for(handler, &bucket.name, &is_applied).await?;
    Ok(())
}

pub async fn clear(handler: &S3Handler, request: S3Request<dto::DeleteBucketReplicationInput>) -> S3Result<()> {
    let S3Request { input, extensions, .. } = request;
    authorize(handler, &extensions)?;
    replace_rules(handler, &input.bucket, Vec::new()).await?;
    handler.objects.system.delete_key(&key(&input.bucket)).await.map_err(|e| handler.fail(e))?;
    wait_for(handler, &input.bucket, &|all: &[Destination]| all.is_empty()).await?;
    // Terraform suspends versioning next, which is refused until the links have stopped.
    let bucket = handler.objects.buckets.bucket_to_read(&input.bucket).await.map_err(|e| handler.unread(e))?;
    let deadline = Instant::now() + REPORT_TIMEOUT;
    while Instant::now() < deadline && handler.objects.feed.needs_versioning(bucket.id).await.unwrap_or(true) {
        sleep(REPORT_PAUSE).await;
    }
    Ok(())
}

/// Demands what the admin API demands for a change of rules. Neither `s3:*` nor owning a bucket may send data to another site.
fn authorize(handler: &S3Handler, extensions: &Extensions) -> S3Result<()> {
    sender(extensions)?.may_administer("admin:ConfigureReplication")?;
    if handler.admin_service.get().is_none_or(|service| service.is_disabled()) {
        return Err(s3_error!(
            NotImplemented,
            "The admin API is disabled, so the S3 API cannot change replication. Use a ReplicationRule resource instead."
        ));
    }
    Ok(())
}

async fn replace_rules(handler: &S3Handler, bucket: &str, rules: Vec<WantedRule>) -> S3Result<Vec<String>> {
    let body = serde_json::to_string(&WantedRules { bucket: bucket.into(), rules }).map_err(S3Error::internal_error)?;
    let failed = |code: &'static str, status: StatusCode, why: String| {
        custom(code, status, format!("Cannot change the replication: {why}"))
    };
    let reply = handler.relay.send("POST".into(), PATH.into(), body).await;
    let reply =
        reply.map_err(|error| failed("ServiceUnavailable", StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    let (code, status) = match reply.status {
        200 => return serde_json::from_slice(&reply.body).map_err(S3Error::internal_error),
        400 | 404 => ("InvalidRequest", StatusCode::BAD_REQUEST),
        403 | 409 => ("InvalidBucketState", StatusCode::CONFLICT),
        501 => ("NotImplemented", StatusCode::NOT_IMPLEMENTED),
        _ => ("ServiceUnavailable", StatusCode::SERVICE_UNAVAILABLE),
    };
    Err(failed(code, status, reply.message()))
}

/// Waits until GetBucketReplication shows the change.
async fn wait_for(
    handler: &S3Handler,
    bucket: &str,
    is_applied: &(dyn Fn(&[Destination]) -> bool + Sync),
) -> S3Result<()> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    while Instant::now() < deadline {
        let destinations = handler.objects.feed.destinations(bucket).await.map_err(|e| handler.unread(e))?;
        if is_applied(destinations.as_deref().unwrap_or_default()) {
            return Ok(());
        }
        sleep(REPORT_PAUSE).await;
    }
    Err(s3_error!(
        OperationAborted,
        "The rules were written, but are suspended or not in effect yet. Run `isthmus status` to see why."
    ))
}
