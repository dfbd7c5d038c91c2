//! PutObject, CopyObject, DeleteObject and DeleteObjects.
use super::html_form::FormUpload;
use super::read::{self, Unmet, birth};
use super::{acl, encryption, lock, storage_class, tag};
use crate::bucket::lifecycle;
use crate::handler::{KEY_BYTES_MAX, S3Handler, timestamp, traced, version_id};
use crate::request::body::{incoming, object_data};
use crate::request::checksum::{self, show_checksums};
use crate::request::detour::Trailers;
use crate::request::withheld::UnsizedBody;
use crate::security::access::sender;
use crate::security::audit::{KeyResult, delete_author};
use crate::security::auth::RequestLabels;
use crate::server::budget;
use crate::text::printable;
use futures::{StreamExt, stream};
use hyper::HeaderMap;
use hyper::http::Extensions;
use s3s::dto::{
    CopyObjectInput, CopyObjectOutput, CopyObjectResult, CopySource, DeleteObjectInput, DeleteObjectOutput,
    DeleteObjectsInput, DeleteObjectsOutput, DeletedObject, ETag, ETagCondition, Metadata, ObjectIdentifier,
    PutObjectInput, PutObjectOutput, StreamingBlob, Timestamp,
};
use s3s::{S3Request, S3Response, S3Result, TrailingHeaders, s3_error};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use storage_model::version::MadeBy;
use storage_object::audit::deletes::with_author;
use storage_object::operation::delete::DeleteOptions;
use storage_object::{self as object, BodyClaims, Error, NewObject};

/// The maximum size of an object's user metadata, names and values together, as in S3.
const METADATA_BYTES_MAX: usize = 2048;
/// The maximum number of keys in one DeleteObjects request, as in S3.
pub const DELETE_KEYS_MAX: usize = 1000;
/// The number of keys of one DeleteObjects request that are deleted concurrently, so that they share the drives' syncs.
const DELETES_TOGETHER: usize = 32;

/// The content headers of a request, to be stored with the object.
macro_rules! content_headers {
    ($input:expr, $headers:expr) => {{
        let fields = [
            ("cache-control", $input.cache_control.clone()),
            ("content-disposition", $input.content_disposition.clone()),
            ("content-encoding", $crate::object::write::stored_encoding($input.content_encoding.clone())),
            ("content-language", $input.content_language.clone()),
            ("content-type", $input.content_type.clone()),
            ("expires", $input.expires.clone()),
        ];
        fields
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .chain($crate::request::lenient::in_utf8(&$headers))
            .collect::<std::collections::BTreeMap<_, _>>()
    }};
}
pub(crate) use content_headers;

/// Returns the body of PutObject or UploadPart, with the size and checksums that the request declares for it.
///
/// # Errors
/// An S3 error if the declared length is missing or too large, or if the checksum headers are invalid.
pub fn uploaded_body(
    blob: Option<StreamingBlob>,
    headers: &HeaderMap,
    trailers: Option<TrailingHeaders>,
    extensions: &Extensions,
) -> S3Result<(BodyClaims, object::Body)> {
    if let Some(body) = UnsizedBody::take(extensions) {
        return Ok((checksum::claims(headers, None, None)?.0, object_data(body)));
    }
    let trailers = trailers.or_else(|| extensions.get::<Trailers>().map(|Trailers(trailers)| trailers.clone()));
    let (expect, announced) = checksum::expect(headers, trailers)?;
    object::direct::note_upload();
    let body = incoming(blob, expect.size_bytes.unwrap_or_default(), announced);
    Ok((expect, object_data(body)))
}

pub async fn put(handler: &S3Handler, request: S3Request<PutObjectInput>) -> S3Result<S3Response<PutObjectOutput>> {
    let S3Request { input, headers, trailing_headers, extensions, .. } = request;
    let form = extensions.get::<FormUpload>();
    let traced = traced("PutObject", &input.bucket, &input.key, &headers, &extensions);
    let (mut expect, body) = uploaded_body(input.body, &headers, trailing_headers, &extensions)?;

    // The headers of an HTML form's request describe the form, and its fields describe the object.
    let mut content = match form {
        Some(form) => form.content_headers.clone(),
        None => content_headers!(input, headers),
    };
    storage_class::set(&mut content, input.storage_class.as_ref())?;

    // All headers are validated before the body is read, so that an invalid request stores nothing.
    let customer_key = encryption::given_key(handler, &extensions, &headers, encryption::OBJECT_KEY_HEADERS)?;
    expect.customer_key = customer_key.as_ref().map(|given| given.key.clone());
    let put = NewObject {
        headers: content,
        metadata: metadata(input.metadata)?,
        tags: tag::from_header(input.tagging.as_deref())?,
        access: acl::of_new_object(handler, &extensions, &headers, (&input.bucket, &input.key))?,
        protection: lock::asked!(input)?,
        encryption: encryption::asked(handler, &headers, input.server_side_encryption.as_ref(), customer_key.as_ref())?,
        expect,
        conditions: conditions(input.if_match, input.if_none_match),
        made_by: if form.is_some() { MadeBy::FORM } else { MadeBy::UPLOAD },
        traceparent: traced.traceparent(),
        ..NewObject::default()
    };

    handler.admit_conditions(&input.bucket, &put.conditions).await?;

    // The future is large, so it is pinned here instead of being moved into the trace's own future.
    let writing = std::pin::pin!(handler.objects.operations.put(&input.bucket, &input.key, put, body));
    let written = traced.follow(writing, |w| Some(w.version.id)).await.map_err(|e| handler.fail(e))?;

    // The response describes what was stored, which includes the bucket's defaults.
    let birth = written.version.birth.as_ref().ok_or_else(|| s3_error!(InternalError))?;
    let mut output = PutObjectOutput {
        e_tag: Some(ETag::Strong(birth.etag.clone())),
        checksum_type: checksum::kind(&birth.checksums),
        server_side_encryption: encryption::shown(birth.encryption.as_ref()),
        ssekms_key_id: encryption::shown_key(birth.encryption.as_ref()),
        version_id: written.versioned.then(|| written.version.id.to_string()),
        expiration: lifecycle::expiration(handler, &input.bucket, &written.version).await,
        ..Default::default()
    };
    encryption::show_key!(output, customer_key);
    show_checksums!(output, checksum::shown(birth));
    Ok(S3Response::new(output))
}

pub async fn copy(handler: &S3Handler, request: S3Request<CopyObjectInput>) -> S3Result<CopyObjectOutput> {
    let S3Request { input, headers, extensions, .. } = request;
    let traced = traced("CopyObject", &input.bucket, &input.key, &headers, &extensions);

    // The source and the copy can each have a customer-provided key.
    let (bucket, key, id) = source(&input.copy_source)?;
    let mut opened = handler.open_seen(&extensions, bucket, key, id).await?;
    let source_key = encryption::given_key(handler, &extensions, &headers, encryption::SOURCE_KEY_HEADERS)?;
    encryption::unlock(&mut opened, source_key.as_ref())?;
    let own_key = encryption::given_key(handler, &extensions, &headers, encryption::OBJECT_KEY_HEADERS)?;
    let from = birth(&opened)?;

    let wanted = read::ReadConditions {
        if_match: input.copy_source_if_match.as_ref().map(Into::into),
        if_none_match: input.copy_source_if_none_match.as_ref().map(Into::into),
        if_modified_since: input.copy_source_if_modified_since,
        if_unmodified_since: input.copy_source_if_unmodified_since,
    };
    source_holds(wanted.unmet(from))?;

    let replace_metadata = directive(input.metadata_directive.as_ref().map(|d| d.as_str()))?;
    let replace_tags = directive(input.tagging_directive.as_ref().map(|d| d.as_str()))?;
    let onto_itself = (bucket, key, id) == (input.bucket.as_str(), input.key.as_str(), None);
    let changes_nothing = !replace_metadata && !replace_tags && input.storage_class.is_none();
    let is_encrypted_anew = input.server_side_encryption.is_some() || own_key.is_some();
    if onto_itself && changes_nothing && !is_encrypted_anew {
        return Err(s3_error!(
            InvalidRequest,
            "This copy request is illegal: it copies an object onto itself without changing its metadata or other attributes."
        ));
    }
    if from.size_bytes > checksum::UPLOAD_BYTES_MAX {
        return Err(s3_error!(InvalidRequest, "The source is larger than 5 GiB; copy it in parts."));
    }

    let mut put = NewObject { made_by: MadeBy::COPY, traceparent: traced.traceparent(), ..NewObject::default() };
    put.headers = if replace_metadata { content_headers!(input, headers) } else { from.headers.clone() };
    // As in S3 a copy does not keep the class of its source.
    storage_class::set(&mut put.headers, input.storage_class.as_ref())?;
    put.metadata = if replace_metadata { metadata(input.metadata)? } else { from.metadata.clone() };
    put.tags = if replace_tags {
        tag::from_header(input.tagging.as_deref())?
    } else {
        opened.version().tags.as_ref().map(|t| t.set.clone()).unwrap_or_default()
    };
    // As in S3 a copy does not have the ACL of its source.
    put.access = acl::of_new_object(handler, &extensions, &headers, (&input.bucket, &input.key))?;
    put.protection = lock::asked!(input)?;
    put.encryption = encryption::asked(handler, &headers, input.server_side_encryption.as_ref(), own_key.as_ref())?;
    put.expect.customer_key = own_key.as_ref().map(|given| given.key.clone());
    put.conditions = header_conditions(&headers)?;
    handler.admit_conditions(&input.bucket, &put.conditions).await?;

    // Checksums are computed again, because that of a multipart source covers its parts and not the whole object.
    put.expect.size_bytes = Some(from.size_bytes);
    put.expect.checksums = match &input.checksum_algorithm {
        Some(asked) => BTreeMap::from([(checksum::algorithm(asked)?, None)]),
        None => from.checksums.keys().map(|name| (name.clone(), None)).collect(),
    };

    // The references let a peer that has the source make the copy itself, instead of receiving the data.
    let body = bytes_of(&opened, 0..from.size_bytes);
    let copied = handler.objects.copies.references(bucket, &opened, 0..from.size_bytes, &input.bucket).await;
    let writing = handler.objects.operations.put_copy(&input.bucket, &input.key, put, (body, copied));
    let written = traced.follow(writing, |w| Some(w.version.id)).await.map_err(|e| handler.fail(e))?;

    let made = written.version.birth.as_ref().ok_or_else(|| s3_error!(InternalError))?;
    let mut result = CopyObjectResult {
        e_tag: Some(ETag::Strong(made.etag.clone())),
        last_modified: Some(timestamp(made.order.hlc.millis())),
        checksum_type: checksum::kind(&made.checksums),
        ..Default::default()
    };
    show_checksums!(result, checksum::shown(made));
    let mut output = CopyObjectOutput {
        copy_object_result: Some(result),
        copy_source_version_id: opened.versioned.then(|| opened.version().id.to_string()),
        server_side_encryption: encryption::shown(made.encryption.as_ref()),
        ssekms_key_id: encryption::shown_key(made.encryption.as_ref()),
        version_id: written.versioned.then(|| written.version.id.to_string()),
        expiration: lifecycle::expiration(handler, &input.bucket, &written.version).await,
        ..Default::default()
    };
    encryption::show_key!(output, own_key);
    Ok(output)
}

pub async fn delete(handler: &S3Handler, request: S3Request<DeleteObjectInput>) -> S3Result<DeleteObjectOutput> {
    let S3Request { input, extensions, headers, .. } = request;
    let traced = traced("DeleteObject", &input.bucket, &input.key, &headers, &extensions);
    let id = version_id(input.version_id.as_deref())?;
    let conditions = object::Conditions {
        size_bytes: input.if_match_size.and_then(|size| u64::try_from(size).ok()),
        written_seconds: seconds(input.if_match_last_modified_time.as_ref())?,
        ..conditions(input.if_match, None)
    };
    handler.admit_conditions(&input.bucket, &conditions).await?;
    let bypass = sender(&extensions)?.bypasses(input.bypass_governance_retention, &input.bucket, &input.key);
    let how = DeleteOptions { conditions, bypass, traceparent: traced.traceparent(), is_erasure: false };
    let deleting = absent_is_deleted(handler.objects.operations.delete_for(&input.bucket, &input.key, id, how));
    let deleting = with_author(delete_author(&extensions), Box::pin(deleting));
    let deleted = traced.follow(deleting, |deleted| deleted.version_id.or(id)).await.map_err(|e| handler.fail(e))?;
    Ok(DeleteObjectOutput {
        delete_marker: deleted.delete_marker.then_some(true),
        version_id: deleted.version_id.or(id).map(|id| id.to_string()),
        ..Default::default()
    })
}

/// Converts the date of a condition to whole seconds, which is the precision of S3's dates.
fn seconds(date: Option<&Timestamp>) -> S3Result<Option<u64>> {
    Ok(date.map(lock::millis).transpose()?.map(|millis| millis / 1000))
}

/// Turns the error for a missing object into a success, because deleting one succeeds in S3.
async fn absent_is_deleted(
    deleting: impl Future<Output = Result<object::Deleted, Error>>,
) -> Result<object::Deleted, Error> {
    match deleting.await {
        Err(Error::NoSuchKey | Error::NoSuchVersion) => Ok(object::Deleted { version_id: None, delete_marker: false }),
        other => other,
    }
}

pub async fn delete_many(handler: &S3Handler, request: S3Request<DeleteObjectsInput>) -> S3Result<DeleteObjectsOutput> {
    let DeleteObjectsInput { bucket, delete, bypass_governance_retention, .. } = request.input;
    let sender = sender(&request.extensions)?;
    // One span for all keys; it ends with the answer.
    let traced = traced("DeleteObjects", &bucket, "", &request.headers, &request.extensions);
    if delete.objects.is_empty() || delete.objects.len() > DELETE_KEYS_MAX {
        return Err(s3_error!(MalformedXML, "The request must list between 1 and 1000 objects."));
    }
    handler.objects.buckets.bucket_to_read(&bucket).await.map_err(|e| handler.unread(e))?;
    let quiet = delete.quiet.unwrap_or(false);
    let (bucket, cause) = (bucket.as_str(), &traced.traceparent());
    let has_timed_out = &AtomicBool::new(false);
    let author = &delete_author(&request.extensions);
    let one = |named: ObjectIdentifier| async move {
        let bypass = sender.bypasses(bypass_governance_retention, bucket, &named.key);
        match sender.may_delete(bucket, &named.key, named.version_id.as_deref()) {
            Ok(reason) => {
                let deleting = Box::pin(delete_named(handler, bucket, &named, bypass, cause, has_timed_out));
                let deleted = with_author(author.clone(), deleting).await;
                (deleted, reason, named)
            }
            Err(denied) => {
                let reason = denied.message().unwrap_or_default().to_owned();
                (Err(denied), reason, named)
            }
        }
    };
    let mut done = stream::iter(delete.objects).map(one).buffered(DELETES_TOGETHER);
    let mut output = DeleteObjectsOutput { deleted: Some(Vec::new()), errors: Some(Vec::new()), ..Default::default() };
    let mut results = Vec::new();
    while let Some((result, decided, named)) = done.next().await {
        let marker = result.as_ref().ok().and_then(|deleted| deleted.delete_marker_version_id.clone());
        let version = named.version_id.clone().filter(|id| !id.is_empty()).or(marker);
        let error = result.as_ref().err().map(|error| error.code().as_str().to_owned());
        results.push(KeyResult { key: named.key.clone(), version, error, decided });
        match result {
            Ok(deleted) if !quiet => output.deleted.get_or_insert_default().push(deleted),
            Ok(_) => {}
            Err(error) => output.errors.get_or_insert_default().push(not_deleted(&named, &error)),
        }
    }
    if let Some(labels) = request.extensions.get::<RequestLabels>() {
        let _ = labels.results.set(results); // an operation runs once
    }
    drop(traced);
    Ok(output)
}

/// Describes why DeleteObjects did not delete one of its objects.
pub fn not_deleted(named: &ObjectIdentifier, error: &s3s::S3Error) -> s3s::dto::Error {
    let code = Some(error.code().as_str().to_owned());
    let message = error.message().map(printable);
    let version_id = named.version_id.as_deref().map(printable);
    s3s::dto::Error { code, key: Some(printable(&named.key)), message, version_id }
}

async fn delete_named(
    handler: &S3Handler,
    bucket: &str,
    named: &ObjectIdentifier,
    bypass: bool,
    traceparent: &Option<String>,
    has_timed_out: &AtomicBool,
) -> S3Result<DeletedObject> {
    // Each further key would wait for the same peer again.
    if has_timed_out.load(Ordering::Relaxed) {
        return Err(handler.fail(Error::Replication("a peer did not answer for an earlier key of the request".into())));
    }
    if named.key.is_empty() || named.key.len() > KEY_BYTES_MAX {
        return Err(s3_error!(KeyTooLongError, "An object key must have 1 to 1024 bytes."));
    }
    let id = version_id(named.version_id.as_deref())?;
    let if_match = named.e_tag.clone().map(ETagCondition::ETag);
    let conditions = object::Conditions {
        size_bytes: named.size.and_then(|size| u64::try_from(size).ok()),
        written_seconds: seconds(named.last_modified_time.as_ref())?,
        ..conditions(if_match, None)
    };
    // Unlike a single write, this does not wait for a gap to close, because each further key would wait again.
    if conditions.are_set() && handler.objects.reader.may_lack(bucket) {
        return Err(handler.fail(Error::Incomplete));
    }
    let how = DeleteOptions { conditions, bypass, traceparent: traceparent.clone(), is_erasure: false };
    let deleting = absent_is_deleted(handler.objects.operations.delete_for(bucket, &named.key, id, how));
    let deleted = deleting.await.map_err(|error| {
        has_timed_out.fetch_or(matches!(error, Error::Replication(_)), Ordering::Relaxed);
        handler.fail(error)
    })?;
    Ok(DeletedObject {
        delete_marker: deleted.delete_marker.then_some(true),
        delete_marker_version_id: deleted.version_id.filter(|_| deleted.delete_marker).map(|id| id.to_string()),
        key: Some(printable(&named.key)),
        version_id: id.map(|id| id.to_string()),
    })
}

/// The content encoding without `aws-chunked`, which belongs to the transfer and not to the object.
pub fn stored_encoding(value: Option<String>) -> Option<String> {
    let value = value?;
    if !value.contains("aws-chunked") {
        return Some(value);
    }
    let kept: Vec<&str> = value.split(',').map(str::trim).filter(|c| !c.is_empty() && *c != "aws-chunked").collect();
    (!kept.is_empty()).then(|| kept.join(","))
}

/// Returns the user metadata with lower-case names. Fails if it exceeds the size limit.
pub fn metadata(given: Option<Metadata>) -> S3Result<BTreeMap<String, String>> {
    let kept: BTreeMap<String, String> =
        given.unwrap_or_default().into_iter().map(|(name, value)| (name.to_ascii_lowercase(), value)).collect();
    if kept.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > METADATA_BYTES_MAX {
        return Err(s3_error!(MetadataTooLarge, "Your metadata headers exceed the maximum allowed metadata size."));
    }
    Ok(kept)
}

/// Converts the `If-Match` and `If-None-Match` headers of a conditional write. Each holds an ETag or `*`.
pub fn conditions(if_match: Option<ETagCondition>, if_none_match: Option<ETagCondition>) -> object::Conditions {
    let text = |condition: ETagCondition| condition.as_etag().map_or("*", ETag::value).to_owned();
    object::Conditions { if_match: if_match.map(text), if_none_match: if_none_match.map(text), ..Default::default() }
}

/// Parses the conditions for the destination of a copy.
pub fn header_conditions(headers: &HeaderMap) -> S3Result<object::Conditions> {
    let read = |name: &str| -> S3Result<Option<ETagCondition>> {
        let Some(value) = checksum::text(headers, name)? else { return Ok(None) };
        value.parse().map(Some).map_err(|_| s3_error!(InvalidArgument, "The header {name} is not valid."))
    };
    Ok(conditions(read("if-match")?, read("if-none-match")?))
}

/// Returns the bucket, key and version ID of a copy source.
pub fn source(source: &CopySource) -> S3Result<(&str, &str, Option<&str>)> {
    match source {
        CopySource::Bucket { bucket, key, version_id } => Ok((bucket, key, version_id.as_deref())),
        _ => Err(s3_error!(NotImplemented, "Copy sources by ARN are not supported.")),
    }
}

/// Fails with 412 if the source of a copy does not meet its preconditions. A copy never returns 304.
pub fn source_holds(unmet: Option<Unmet>) -> S3Result<()> {
    match unmet {
        None => Ok(()),
        Some(_) => Err(s3_error!(PreconditionFailed, "A precondition on the copy source failed.")),
    }
}

/// Returns a byte range of an opened version as a body. An empty range reads nothing.
pub fn bytes_of(opened: &object::OpenedVersion, range: std::ops::Range<u64>) -> object::Body {
    if range.is_empty() {
        return stream::empty().boxed();
    }
    budget::copying(opened.read(range.clone()), range.end - range.start)
}

pub fn directive(value: Option<&str>) -> S3Result<bool> {
    match value {
        None | Some("COPY") => Ok(false),
        Some("REPLACE") => Ok(true),
        Some(_) => Err(s3_error!(InvalidArgument, "The metadata and tagging directives must be COPY or REPLACE.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfer_codings_are_not_kept() {
        assert_eq!(stored_encoding(Some("aws-chunked".into())), None);
        assert_eq!(stored_encoding(Some("aws-chunked, gzip".into())).as_deref(), Some("gzip"));
        assert_eq!(stored_encoding(Some("deflate, gzip".into())).as_deref(), Some("deflate, gzip"));
    }

    #[test]
    fn metadata_has_a_limit() {
        let of = |bytes: usize| Some(Metadata::from([("k".to_owned(), "v".repeat(bytes - 1))]));
        assert!(metadata(of(2048)).is_ok());
        assert!(metadata(of(2049)).is_err());
    }
}
