//! CopyObject and UploadPartCopy where the source, the destination or both are being migrated.
//!
//! The old store copies by itself if it has both buckets. Otherwise this store reads the source and writes the destination.
mod source;

use super::allow::{self, ALGORITHM, CONDITIONS, CONTENT, METADATA, is_listed};
use super::call::{Call, Route};
use super::response::ask;
use super::upload;
use crate::handler::{S3Handler, timestamp};
use crate::object::multipart::part_number;
use crate::object::{acl, encryption, lock, storage_class, write};
use crate::request::checksum::show_checksums;
use crate::request::options::add;
use crate::text::{query, to_xml};
use hyper::{HeaderMap, Method};
use s3s::dto::{CopyObjectInput, CopyObjectResult, ETag, UploadPartCopyInput};
use s3s::{S3Result, s3_error};
use source::Source;
use std::collections::BTreeMap;
use storage_core::percent::{encode_component, encode_path};
use storage_model::version::MadeBy;
use storage_object::migration::{OldRequest, Reply, Upstream};
use storage_object::{BodyClaims, NewObject};

/// Copies into a migrating bucket.
pub async fn into_old(
    handler: &S3Handler,
    upstream: &Upstream,
    call: &Call<'_>,
    request: OldRequest,
) -> S3Result<Reply> {
    let route = call.route;
    // MinIO ignores the conditions on a copy's destination, but evaluates those of a PUT.
    let is_plain = route.pinned.is_none() && !request.headers.keys().any(|name| is_listed(CONDITIONS, name));
    if let Some(from) = route.source.as_ref().filter(|from| is_plain && from.shares_store_with(upstream)) {
        let (_, key, version) = source::named(call)?;
        let version = version.map(|id| format!("?versionId={}", encode_component(&id))).unwrap_or_default();
        let path = format!("/{}/{}{version}", encode_component(&from.old().bucket), encode_path(&key));
        return ask(upstream, request.header("x-amz-copy-source", &path)).await;
    }
    let (operation, algorithm) = match request.query.get("uploadId") {
        Some(id) => {
            let options = upstream.upload_options(&route.key, id).await.map_err(|error| handler.unread(error))?;
            ("UploadPart", options.and_then(|mut options| options.remove(ALGORITHM)))
        }
        None => ("PutObject", call.header(ALGORITHM).map(str::to_owned)),
    };
    let source = source::open(handler, call).await?;
    let put = allow::request(operation, &Method::PUT, &route.key, &route.query, &put_headers(call.headers, &source)?)?;
    let reply = upload::send(upstream, put, claims(source.size_bytes, algorithm.as_deref()), source.body).await?;
    with_result(handler, route, reply.headers, source.version)
}

/// Returns the headers of the PutObject request that has the same effect as the copy.
fn put_headers(sent: &HeaderMap, source: &Source) -> S3Result<HeaderMap> {
    let is_replaced = |name: &str| is_listed(CONTENT, name) || name.starts_with(METADATA) || name == "x-amz-tagging";
    let kept = sent.iter().filter(|(name, _)| !is_replaced(name.as_str()));
    let mut headers: HeaderMap = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
    for (name, value) in &source.content {
        add(&mut headers, name, value)?;
    }
    for (name, value) in &source.metadata {
        add(&mut headers, &format!("{METADATA}{name}"), value)?;
    }
    add(&mut headers, "x-amz-tagging", &query(&source.tags))?;
    Ok(headers)
}

fn claims(size_bytes: u64, algorithm: Option<&str>) -> BodyClaims {
    let checksums = algorithm.map(|name| (name.to_ascii_lowercase(), None)).into_iter().collect();
    BodyClaims { size_bytes: Some(size_bytes), checksums, ..BodyClaims::default() }
}

/// Copies from a migrating bucket into one that this store serves. Returns `None` if the request is not such a copy.
pub async fn into_local(handler: &S3Handler, call: &Call<'_>) -> S3Result<Option<Reply>> {
    let Route { bucket, key, source: from, pinned, .. } = call.route;
    // A copy within one bucket gets here after waiting for the cutover, so its source is local too.
    if from.is_none() || pinned.is_none() && source::named(call)?.0 == *bucket {
        return Ok(None);
    }
    let Source { body, size_bytes, version, mut content, metadata, tags } = source::open(handler, call).await?;
    let given = encryption::given_key(handler, call.extensions, call.headers, encryption::OBJECT_KEY_HEADERS)?;
    let customer_key = given.as_ref().map(|given| given.key.clone());
    let expect = BodyClaims { customer_key, ..claims(size_bytes, call.header(ALGORITHM)) };
    let mut headers = HeaderMap::new();
    let (etag, checksums, encrypted) = if let Ok(input) = call.input::<UploadPartCopyInput>() {
        let number = part_number(input.part_number)?;
        let part =
            Box::pin(handler.objects.operations.upload_part(bucket, key, &input.upload_id, number, expect, body)).await;
        let part = part.map_err(|error| handler.fail(error))?;
        (part.etag, part.checksums, part.encryption)
    } else {
        let input = call.input::<CopyObjectInput>()?;
        storage_class::set(&mut content, input.storage_class.as_ref())?;
        let algorithm = input.server_side_encryption.as_ref();
        let put = NewObject {
            headers: content,
            metadata,
            tags,
            access: acl::of_new_object(handler, call.extensions, call.headers, (bucket, key))?,
            protection: lock::asked!(input)?,
            encryption: encryption::asked(handler, call.headers, algorithm, given.as_ref())?,
            expect,
            conditions: write::header_conditions(call.headers)?,
            made_by: MadeBy::COPY,
            ..NewObject::default()
        };
        let written = Box::pin(handler.objects.operations.put(bucket, key, put, body))
            .await
            .map_err(|error| handler.fail(error))?;
        if written.versioned {
            add(&mut headers, "x-amz-version-id", &written.version.id.to_string())?;
        }
        let birth = written.version.birth.ok_or_else(|| s3_error!(InternalError))?;
        (birth.etag, birth.checksums, birth.encryption)
    };
    add(&mut headers, "etag", &format!("\"{etag}\""))?;
    for (algorithm, value) in checksums {
        add(&mut headers, &format!("x-amz-checksum-{algorithm}"), &value)?;
    }
    for (suffix, value) in [
        ("", encryption::shown(encrypted.as_ref()).map(|method| method.as_str().to_owned())),
        ("-aws-kms-key-id", encryption::shown_key(encrypted.as_ref())),
        ("-customer-algorithm", given.as_ref().map(|_| "AES256".to_owned())),
        ("-customer-key-md5", given.map(|given| given.md5)),
    ] {
        let Some(value) = value else { continue };
        add(&mut headers, &format!("x-amz-server-side-encryption{suffix}"), &value)?;
    }
    with_result(handler, call.route, headers, version).map(Some)
}

/// Builds the response of a copy from the response headers of the equivalent upload.
fn with_result(handler: &S3Handler, route: &Route, mut headers: HeaderMap, source: Option<String>) -> S3Result<Reply> {
    let mut take = |name: &str| Some(headers.remove(name)?.to_str().ok()?.trim_matches('"').to_owned());
    let last_modified = Some(timestamp(handler.objects.now_millis()));
    let mut result = CopyObjectResult { e_tag: take("etag").map(ETag::Strong), last_modified, ..Default::default() };
    let algorithms = ["crc32", "crc32c", "crc64nvme", "sha1", "sha256"].into_iter();
    let checksums: BTreeMap<String, String> =
        algorithms.filter_map(|name| Some((name.to_owned(), take(&format!("x-amz-checksum-{name}"))?))).collect();
    show_checksums!(result, checksums);
    let mut document = to_xml(&result)?;
    if route.operation == "UploadPartCopy" {
        document = document.replace("CopyObjectResult", "CopyPartResult");
    }
    if let Some(version) = source {
        add(&mut headers, "x-amz-copy-source-version-id", &version)?;
    }
    Ok(Reply { headers, document, ..Reply::default() })
}
