//! Forwards DeleteObjects. Each key is authorized here, and so is its bypass of governance retention.
use super::allow::{BYPASS, check_key, check_version};
use super::call::Call;
use super::response::{invalid, send_bytes};
use crate::handler::{KEY_BYTES_MAX, S3Handler};
use crate::object::write::{DELETE_KEYS_MAX, not_deleted};
use crate::security::audit::{KeyResult, delete_author};
use crate::security::auth::RequestLabels;
use crate::text::to_xml;
use s3s::dto::{self, Delete, DeleteObjectsInput, DeleteObjectsOutput, DeletedObject, ObjectIdentifier};
use s3s::{S3Result, s3_error};
use storage_object::audit::deletes::DeleteEffect;
use storage_object::migration::{OldRequest, Reply, Upstream, xml};

/// Returns the keys that the request names and may delete.
pub fn permitted_keys(call: &Call<'_>) -> S3Result<Vec<String>> {
    let named = &call.input::<DeleteObjectsInput>()?.delete.objects;
    if named.is_empty() || named.len() > DELETE_KEYS_MAX {
        return Err(s3_error!(MalformedXML, "The request must list between 1 and 1000 objects."));
    }
    Ok(named.iter().filter(|named| permit(call, named).is_ok()).map(|named| named.key.clone()).collect())
}

/// Returns why the deletion is allowed, for the audit log.
fn permit(call: &Call<'_>, named: &ObjectIdentifier) -> S3Result<String> {
    let reason = call.sender()?.may_delete(&call.route.bucket, &named.key, named.version_id.as_deref())?;
    if named.key.is_empty() || named.key.len() > KEY_BYTES_MAX {
        return Err(s3_error!(KeyTooLongError, "An object key must have 1 to 1024 bytes."));
    }
    check_key(&named.key)?;
    check_version(named.version_id.as_deref()).map(|()| reason)
}

pub async fn forward(upstream: &Upstream, call: &Call<'_>, request: OldRequest) -> S3Result<Reply> {
    let delete = &call.input::<DeleteObjectsInput>()?.delete;
    let mut batches = [(request.clone(), Vec::new()), (request.header(BYPASS, "true"), Vec::new())];
    let mut deleted = Vec::new();
    let mut errors = Vec::new();
    let mut reasons = Vec::new();
    for named in &delete.objects {
        let permitted = permit(call, named);
        match &permitted {
            Ok(_) => batches[usize::from(call.bypasses(&named.key))].1.push(named.clone()),
            Err(error) => errors.push(not_deleted(named, error)),
        }
        reasons.push(permitted.unwrap_or_else(|error| error.message().unwrap_or_default().to_owned()));
    }
    for (request, objects) in batches {
        if objects.is_empty() {
            continue;
        }
        let batch = Delete { objects, quiet: None };
        match send(upstream, request, &batch).await {
            Ok(result) => {
                deleted.extend(xml::elements(&result, "Deleted").into_iter().map(parse_deleted));
                errors.extend(xml::elements(&result, "Error").into_iter().map(parse_error));
            }
            Err(error) if deleted.is_empty() => return Err(error),
            Err(error) => errors.extend(batch.objects.iter().map(|named| not_deleted(named, &error))),
        }
    }
    if let Some(labels) = call.extensions.get::<RequestLabels>() {
        let results =
            delete.objects.iter().zip(reasons).map(|(named, reason)| audit_result(named, reason, &deleted, &errors));
        _ = labels.results.set(results.collect());
    }
    let deleted = (delete.quiet != Some(true)).then_some(deleted);
    let document = to_xml(&DeleteObjectsOutput { deleted, errors: Some(errors), ..Default::default() })?;
    Ok(Reply { document, ..Reply::default() })
}

/// Adds what a forwarded request has deleted at the old store to the delete log.
pub fn record(handler: &S3Handler, call: &Call<'_>, reply: &Reply) {
    let add = |key: &str, named: Option<&str>, marker: Option<&str>| {
        let (id, effect) = match (named.filter(|id| !id.is_empty()), marker) {
            (None, Some(marker)) => (marker, DeleteEffect::MarkerAdded),
            (named, _) => (named.unwrap_or("null"), DeleteEffect::VersionDeleted),
        };
        let by = delete_author(call.extensions);
        handler.objects.audit.delete_log().record(&call.route.bucket, key, Some(id.to_owned()), effect, by);
    };

    if call.route.operation == "DeleteObject" && reply.status.is_success() {
        add(&call.route.key, call.route.parameter("versionId"), reply.header("x-amz-version-id"));
    }
    let results = call.extensions.get::<RequestLabels>().and_then(|labels| labels.results.get());
    if let Some(results) = results
        && let Ok(input) = call.input::<DeleteObjectsInput>()
    {
        for (named, result) in input.delete.objects.iter().zip(results).filter(|(_, result)| result.error.is_none()) {
            add(&named.key, named.version_id.as_deref(), result.version.as_deref());
        }
    }
}

async fn send(upstream: &Upstream, request: OldRequest, batch: &Delete) -> S3Result<String> {
    // A parser would read a plain CR as LF, and delete another key.
    let body = to_xml(batch)?.replace('\r', "&#13;");
    let result = send_bytes(upstream, request, body.into()).await?.document;
    if xml::root(&result) == "DeleteResult" { Ok(result) } else { Err(invalid(upstream, "DeleteResult")) }
}

fn parse_deleted(entry: &str) -> DeletedObject {
    DeletedObject {
        delete_marker: xml::text(entry, "DeleteMarker").map(|value| value == "true"),
        delete_marker_version_id: xml::text(entry, "DeleteMarkerVersionId"),
        key: xml::text(entry, "Key"),
        version_id: xml::text(entry, "VersionId"),
    }
}

fn parse_error(entry: &str) -> dto::Error {
    let [code, key, message, version_id] = ["Code", "Key", "Message", "VersionId"].map(|name| xml::text(entry, name));
    dto::Error { code, key, message, version_id }
}

fn audit_result(
    named: &ObjectIdentifier,
    decided: String,
    deleted: &[DeletedObject],
    errors: &[dto::Error],
) -> KeyResult {
    let version = named.version_id.clone().filter(|id| !id.is_empty());
    let is_named = |key: &Option<String>, id: &Option<String>| {
        key.as_ref() == Some(&named.key) && id.as_ref().filter(|id| !id.is_empty()) == version.as_ref()
    };
    let marker = deleted.iter().find(|entry| is_named(&entry.key, &entry.version_id));
    let error = errors.iter().find(|entry| is_named(&entry.key, &entry.version_id));
    let version = version.or_else(|| marker?.delete_marker_version_id.clone());
    let error = error.and_then(|error| error.code.clone());
    KeyResult { key: named.key.clone(), version, error, decided }
}
