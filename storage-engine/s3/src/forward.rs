//! Forwards the object operations and listings of a migrating bucket to its old store (docs/decisions/migration.md).
//!
//! A request is authenticated, authorized and parsed as usual. The authorizer leaves a [`Route`] in its extensions, and
//! [`intercept`] then runs in place of the operation. The forwarded request is signed with the migration's credentials, so it
//! is built only from what `allow` lists, and XML bodies are written again from their parsed form.
mod allow;
mod body;
mod call;
mod copy;
mod delete;
mod list;
mod lookup;
mod response;
mod upload;

pub(super) use call::{Call, Route};
pub(super) use lookup::{Pinned, tags_to_authorize};
pub(super) use response::{insert_body, respond};

use super::bucket::listen;
use super::error::custom;
use super::handler::S3Handler;
use super::minio::compatibility::LikeMinio;
use super::object::{acl, encryption, tag};
use super::security::access::write_options;
use super::server::budget::{self, Need, SMALL_BYTES};
use super::server::host;
use super::server::rates::throttled;
use super::text::to_xml;
use futures::future::BoxFuture;
use hyper::StatusCode;
use quick_xml::escape::partial_escape;
use response::{ask, invalid, send_bytes};
use s3s::dto::{
    CompleteMultipartUploadInput, PutObjectAclInput, PutObjectLegalHoldInput, PutObjectRetentionInput,
    PutObjectTaggingInput, RestoreObjectInput, RestoreRequest,
};
use s3s::{S3Result, s3_error};
use storage_object::migration::{LOOP_CODE, LOOP_HEADER, OldRequest, Reply, Upstream, xml};

/// Answers a request that has a [`Route`]. Returns `None` if the local operation must run.
pub(super) fn intercept<'a>(handler: &'a S3Handler, mut call: Call<'a>) -> BoxFuture<'a, S3Result<Option<Reply>>> {
    Box::pin(async move {
        let route = call.route;
        if call.headers.contains_key(LOOP_HEADER) {
            let message = "The request was already forwarded by a migration.";
            return Err(custom(LOOP_CODE, StatusCode::BAD_REQUEST, message));
        }
        check_customer_keys(handler, &call)?;
        let Some(upstream) = &route.upstream else { return Box::pin(copy::into_local(handler, &call)).await };
        let operation = route.operation.as_str();
        if matches!(operation, "GetObjectAcl" | "PutObjectAcl") {
            return object_acl(handler, upstream, &call).await.map(Some);
        }
        if operation == "ListObjects" && listen::is_asked(call.uri) {
            return Ok(None);
        }
        // MinIO has no key with a leading slash, so the copy gives the same empty listing.
        let has_slash =
            operation.starts_with("ListObject") && route.parameter("prefix").is_some_and(|it| it.starts_with('/'));
        if has_slash && call.extensions.get::<LikeMinio>().is_some() {
            return Ok(None);
        }
        if !allow::is_forwarded(operation) {
            // The settings of the bucket are read from the local copy.
            return if call.method.is_safe() && route.key.is_empty() {
                Ok(None)
            } else {
                Err(refused_during_migration(route))
            };
        }
        let mut reply = if call.method.is_safe() {
            read(upstream, &call).await?
        } else {
            let admitted = upstream.begin_write(written_keys(&call)?, operation == "CreateMultipartUpload").await;
            let Some(upstream) = admitted.map_err(|error| handler.fail(error))? else {
                return Box::pin(copy::into_local(handler, &call)).await;
            };
            let reply = Box::pin(write(handler, &upstream, &mut call)).await?;
            upstream.confirm_write().await.map_err(|error| handler.fail(error))?;
            reply
        };
        if upstream.old().bucket != route.bucket {
            for name in ["Name", "Bucket"] {
                reply.document = xml::replace(&reply.document, name, &|_| Some(route.bucket.clone()));
            }
        }
        Ok(Some(reply))
    })
}

fn refused_during_migration(route: &Route) -> s3s::S3Error {
    s3_error!(
        InvalidBucketState,
        "{} is not allowed while bucket {} is being migrated. Make the change at the old store, or after the cutover.",
        route.operation,
        route.bucket
    )
}

/// Applies this store's rule about SSE-C keys over plain HTTP to both connections.
fn check_customer_keys(handler: &S3Handler, call: &Call<'_>) -> S3Result<()> {
    for (prefix, upstream) in
        [(encryption::OBJECT_KEY_HEADERS, &call.route.upstream), (encryption::SOURCE_KEY_HEADERS, &call.route.source)]
    {
        let has_key = encryption::given_key(handler, call.extensions, call.headers, prefix)?.is_some();
        let is_plain = upstream.as_ref().is_some_and(|upstream| !upstream.old().url.starts_with("https:"));
        if has_key && is_plain && !handler.takes_keys_over_http {
            return Err(s3_error!(InvalidRequest, "SSE-C requires that the bucket's migration uses an https URL."));
        }
    }
    Ok(())
}

/// Object ACLs are not migrated, so every object is private.
async fn object_acl(handler: &S3Handler, upstream: &Upstream, call: &Call<'_>) -> S3Result<Reply> {
    let Route { bucket, key, .. } = call.route;
    lookup::pin(upstream, key, call.route.parameter("versionId")).await?;
    let sender = call.sender()?;
    let owner = handler.owner_of(sender.rules()?);
    if call.method.is_safe() {
        return Ok(Reply { document: to_xml(&acl::of_private_object(owner))?, ..Reply::default() });
    }
    let document = call.input::<PutObjectAclInput>()?.access_control_policy.clone();
    let list = acl::asked(call.headers, document, owner, &handler.accounts.now().users)?;
    acl::check_uncounted(&list, owner, sender.is_open_to_all(bucket, key)).map(|()| Reply::default())
}

async fn read(upstream: &Upstream, call: &Call<'_>) -> S3Result<Reply> {
    let request = call.request()?;
    if call.route.operation.starts_with("List") {
        budget::reserve(Need::LISTING).await?;
        return list::forward(upstream, call, request).await;
    }
    let mut reply = lookup::read(upstream, request, call.route.pinned.as_ref()).await?;
    let size_bytes = reply.header("content-length").and_then(|length| length.parse().ok()).unwrap_or(u64::MAX);
    if reply.data.is_some() && size_bytes > SMALL_BYTES {
        budget::reserve(Need::download(size_bytes, false)).await?;
    }
    reply.data = reply.data.take().map(throttled);
    Ok(reply)
}

/// Returns the keys whose versions a write can change.
fn written_keys(call: &Call<'_>) -> S3Result<Vec<String>> {
    Ok(match call.route.operation.as_str() {
        "CreateMultipartUpload" | "UploadPart" | "UploadPartCopy" | "AbortMultipartUpload" => Vec::new(),
        "DeleteObjects" => delete::permitted_keys(call)?,
        _ => allow::check_key(&call.route.key).map_or(Vec::new(), |()| vec![call.route.key.clone()]),
    })
}

async fn write(handler: &S3Handler, upstream: &Upstream, call: &mut Call<'_>) -> S3Result<Reply> {
    let route = call.route;
    let operation = route.operation.as_str();
    let request = call.request()?;
    if matches!(operation, "PutObject" | "CopyObject" | "CreateMultipartUpload") {
        tag::from_header(request.headers.get("x-amz-tagging").map(String::as_str))?;
        if acl::of_new_object(handler, call.extensions, call.headers, (&route.bucket, &route.key))?.is_some() {
            return Err(s3_error!(AccessControlListNotSupported, "Object ACLs cannot be set during a migration."));
        }
    }
    let upload_id = route.parameter("uploadId").unwrap_or_default();
    upstream.touch_upload(upload_id);
    let mut reply = match operation {
        "PutObject" | "UploadPart" => upload::forward(upstream, call, request).await?,
        "CopyObject" | "UploadPartCopy" => Box::pin(copy::into_old(handler, upstream, call, request)).await?,
        "DeleteObjects" => delete::forward(upstream, call, request).await?,
        _ => send_with_document(upstream, call, request).await?,
    };
    delete::record(handler, call, &reply);
    let id = match operation {
        "CreateMultipartUpload" => {
            xml::text(&reply.document, "UploadId").ok_or_else(|| invalid(upstream, "UploadId"))?
        }
        // The upload may have begun at the old store's own endpoint.
        "UploadPart" | "UploadPartCopy" => upload_id.to_owned(),
        "CompleteMultipartUpload" | "AbortMultipartUpload" => {
            // If the record of the upload cannot be removed now, it is removed when the uploads are listed.
            _ = upstream.forget_upload(&route.key, upload_id).await;
            let location = partial_escape(host::url(call.extensions.get(), call.headers, call.uri.path()));
            reply.document = xml::replace(&reply.document, "Location", &|_| Some(location.to_string()));
            return Ok(reply);
        }
        _ => return Ok(reply),
    };
    let mut options = write_options(call.headers);
    options.extend(call.header(allow::ALGORITHM).map(|name| (allow::ALGORITHM.to_owned(), name.to_owned())));
    upstream.record_upload(&route.key, &id, options).await.map_err(|error| handler.fail(error))?;
    Ok(reply)
}

/// Sends a write whose body is XML or empty.
async fn send_with_document(upstream: &Upstream, call: &Call<'_>, request: OldRequest) -> S3Result<Reply> {
    let document = match call.route.operation.as_str() {
        "PutObjectTagging" => {
            let tagging = &call.input::<PutObjectTaggingInput>()?.tagging;
            tag::from_document(tagging.clone(), tag::OBJECT_TAGS_MAX)?;
            Some(to_xml(tagging))
        }
        "PutObjectRetention" => call.input::<PutObjectRetentionInput>()?.retention.as_ref().map(to_xml),
        "PutObjectLegalHold" => call.input::<PutObjectLegalHoldInput>()?.legal_hold.as_ref().map(to_xml),
        "CompleteMultipartUpload" => {
            call.input::<CompleteMultipartUploadInput>()?.multipart_upload.as_ref().map(to_xml)
        }
        "RestoreObject" => {
            let asked = call.input::<RestoreObjectInput>()?.restore_request.as_ref();
            // A restore with a query would write its result to any bucket.
            if asked.is_some_and(|asked| asked.select_parameters.is_some() || asked.output_location.is_some()) {
                return Err(s3_error!(NotImplemented, "A restore with a SELECT query is not supported."));
            }
            asked.map(to_xml::<RestoreRequest>)
        }
        _ => return ask(upstream, request).await,
    };
    let document = document.ok_or_else(|| s3_error!(MalformedXML, "The request needs an XML body."))??;
    send_bytes(upstream, request, document.into()).await
}
