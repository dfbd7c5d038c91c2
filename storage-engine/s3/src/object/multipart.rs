//! Multipart uploads: create, upload and copy parts, complete, abort, and list.
use super::encryption::GivenKey;
use super::list::{Names, limit};
use super::read::{self, birth};
use super::write::{bytes_of, conditions, content_headers, metadata, source, source_holds, uploaded_body};
use super::{acl, encryption, lock, storage_class, tag};
use crate::bucket::lifecycle;
use crate::handler::{S3Handler, owner, timestamp, traced};
use crate::remote_upload::{RemoteUpload, UploadPage, UploadQuery};
use crate::request::checksum::{self, named_checksums, show_checksums};
use crate::security::access::{sender, write_options};
use crate::server::budget::{self, Need};
use crate::server::codec;
use crate::server::host;
use crate::text::printable;
use hyper::http::Extensions;
use s3s::dto::{
    AbortMultipartUploadInput, ChecksumAlgorithm, ChecksumType, CompleteMultipartUploadInput,
    CompleteMultipartUploadOutput, CompletedPart, CopyPartResult, CreateMultipartUploadInput,
    CreateMultipartUploadOutput, ETag, Initiator, ListMultipartUploadsInput, ListMultipartUploadsOutput,
    ListPartsInput, ListPartsOutput, MultipartUpload, Owner, Part, Range, UploadPartCopyInput, UploadPartCopyOutput,
    UploadPartInput, UploadPartOutput,
};
use s3s::{S3Error, S3ErrorCode, S3Request, S3Result, s3_error};
use std::collections::BTreeSet;
use storage_object::copies::References;
use storage_object::site_roles::FailoverRoles;
use storage_object::{Body, BodyClaims, NewObject, PartRef, Upload, UploadChecksum, UploadedPart, WrittenVersion};

/// The highest part number of a multipart upload, as in S3.
const PARTS_MAX: u16 = 10_000;

pub async fn create(
    handler: &S3Handler,
    request: S3Request<CreateMultipartUploadInput>,
) -> S3Result<CreateMultipartUploadOutput> {
    let S3Request { input, headers, extensions, .. } = request;
    // The object belongs to the trace of this request, although CompleteMultipartUpload creates it later.
    let traced = traced("CreateMultipartUpload", &input.bucket, &input.key, &headers, &extensions);
    let checksum = upload_checksum(input.checksum_algorithm.as_ref(), input.checksum_type.as_ref())?;
    let checksum_type = checksum.as_ref().map(checksum_type);
    let key = encryption::given_key(handler, &extensions, &headers, encryption::OBJECT_KEY_HEADERS)?;
    let mut content = content_headers!(input, headers);
    storage_class::set(&mut content, input.storage_class.as_ref())?;
    let put = NewObject {
        headers: content,
        metadata: metadata(input.metadata)?,
        tags: tag::from_header(input.tagging.as_deref())?,
        access: acl::of_new_object(handler, &extensions, &headers, (&input.bucket, &input.key))?,
        writer: sender(&extensions)?.name().map(str::to_owned),
        protection: lock::asked!(input)?,
        encryption: encryption::asked(handler, &headers, input.server_side_encryption.as_ref(), key.as_ref())?,
        expect: with_key(BodyClaims::default(), key.as_ref()),
        traceparent: traced.traceparent(),
        ..NewObject::default()
    };
    let upload = handler.objects.operations.create_upload(
        &input.bucket,
        &input.key,
        put,
        checksum,
        Some(write_options(&headers)),
    );
    let upload = upload.await.map_err(|e| handler.fail(e))?;
    let mut output = CreateMultipartUploadOutput {
        bucket: Some(input.bucket),
        key: Some(printable(&input.key)),
        server_side_encryption: encryption::shown(upload.encryption.as_ref()),
        ssekms_key_id: encryption::shown_key(upload.encryption.as_ref()),
        upload_id: Some(upload.id),
        checksum_algorithm: input.checksum_algorithm,
        checksum_type,
        ..Default::default()
    };
    encryption::show_key!(output, key);
    Ok(output)
}

/// The checksum of an upload. By default CRC-64/NVME covers the whole object and the others cover the checksums of the
/// parts.
///
/// # Source
/// Amazon S3 User Guide, "Checking object integrity": full object and composite checksum types.
fn upload_checksum(
    algorithm: Option<&ChecksumAlgorithm>,
    asked: Option<&ChecksumType>,
) -> S3Result<Option<UploadChecksum>> {
    let Some(algorithm) = algorithm else {
        return match asked {
            None => Ok(None),
            Some(_) => Err(s3_error!(InvalidRequest, "x-amz-checksum-type requires x-amz-checksum-algorithm.")),
        };
    };
    let algorithm = checksum::algorithm(algorithm)?;
    let is_of_whole = match asked.map(ChecksumType::as_str) {
        None => algorithm == "crc64nvme",
        Some(ChecksumType::FULL_OBJECT) => true,
        Some(ChecksumType::COMPOSITE) => false,
        Some(_) => return Err(s3_error!(InvalidRequest, "x-amz-checksum-type must be FULL_OBJECT or COMPOSITE.")),
    };
    if algorithm == "crc64nvme" && !is_of_whole || algorithm.starts_with("sha") && is_of_whole {
        let asked = if is_of_whole { ChecksumType::FULL_OBJECT } else { ChecksumType::COMPOSITE };
        return Err(s3_error!(InvalidRequest, "The {asked} checksum type cannot be used with {algorithm}."));
    }
    Ok(Some(UploadChecksum { algorithm, is_of_whole }))
}

fn checksum_type(checksum: &UploadChecksum) -> ChecksumType {
    ChecksumType::from_static(if checksum.is_of_whole { ChecksumType::FULL_OBJECT } else { ChecksumType::COMPOSITE })
}

pub async fn upload_part(handler: &S3Handler, request: S3Request<UploadPartInput>) -> S3Result<UploadPartOutput> {
    let S3Request { input, headers, trailing_headers, extensions, .. } = request;
    let number = part_number(input.part_number)?;
    let (expect, body) = uploaded_body(input.body, &headers, trailing_headers, &extensions)?;
    let key = encryption::given_key(handler, &extensions, &headers, encryption::OBJECT_KEY_HEADERS)?;
    let expect = with_key(expect, key.as_ref());
    let upload: [&str; 3] = [&input.bucket, &input.key, &input.upload_id];
    let part = store_part(handler, &extensions, upload, number, expect, (body, References::default())).await?;
    let mut output = UploadPartOutput {
        e_tag: Some(ETag::Strong(part.etag)),
        server_side_encryption: encryption::shown(part.encryption.as_ref()),
        ssekms_key_id: encryption::shown_key(part.encryption.as_ref()),
        ..Default::default()
    };
    encryption::show_key!(output, key);
    show_checksums!(output, part.checksums);
    Ok(output)
}

pub async fn upload_part_copy(
    handler: &S3Handler,
    request: S3Request<UploadPartCopyInput>,
) -> S3Result<UploadPartCopyOutput> {
    let S3Request { input, headers, extensions, .. } = request;
    let number = part_number(input.part_number)?;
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
    let range = match &input.copy_source_range {
        None => 0..from.size_bytes,
        Some(text) => copy_range(text, from.size_bytes)?,
    };
    let size_bytes = range.end - range.start;
    if size_bytes > checksum::UPLOAD_BYTES_MAX {
        return Err(s3_error!(EntityTooLarge, "A part cannot exceed 5 GiB."));
    }
    let expect = BodyClaims { size_bytes: Some(size_bytes), ..BodyClaims::default() };
    let expect = with_key(expect, own_key.as_ref());
    let copied = handler.objects.copies.references(bucket, &opened, range.clone(), &input.bucket).await;
    let body = (bytes_of(&opened, range), copied);
    let part =
        store_part(handler, &extensions, [&input.bucket, &input.key, &input.upload_id], number, expect, body).await?;
    let last_modified = Some(timestamp(part.modified_millis));
    let mut result = CopyPartResult { e_tag: Some(ETag::Strong(part.etag)), last_modified, ..Default::default() };
    show_checksums!(result, part.checksums);
    let mut output = UploadPartCopyOutput {
        copy_part_result: Some(result),
        copy_source_version_id: opened.versioned.then(|| opened.version().id.to_string()),
        server_side_encryption: encryption::shown(part.encryption.as_ref()),
        ssekms_key_id: encryption::shown_key(part.encryption.as_ref()),
        ..Default::default()
    };
    encryption::show_key!(output, own_key);
    Ok(output)
}

/// Stores a part at the site that began its upload.
async fn store_part(
    handler: &S3Handler,
    extensions: &Extensions,
    [bucket, key, id]: [&str; 3],
    number: u16,
    expect: BodyClaims,
    (body, copied): (Body, References),
) -> S3Result<UploadedPart> {
    match extensions.get::<RemoteUpload>() {
        Some(remote) => {
            FailoverRoles::begin_transfer();
            remote.upload_part(number, expect, body).await
        }
        None => {
            let storing = handler.objects.operations.copy_part(bucket, key, id, number, expect, (body, copied));
            storing.await.map_err(|e| handler.fail(e))
        }
    }
}

/// Reads an upload and its parts at the site that began it.
async fn read_parts(
    handler: &S3Handler,
    extensions: &Extensions,
    [bucket, key, id]: [&str; 3],
) -> S3Result<(Upload, Vec<UploadedPart>)> {
    match extensions.get::<RemoteUpload>() {
        Some(remote) => remote.parts().await,
        None => handler.objects.operations.parts(bucket, key, id).await.map_err(|e| handler.unread(e)),
    }
}

fn with_key(expect: BodyClaims, given: Option<&GivenKey>) -> BodyClaims {
    BodyClaims { customer_key: given.map(|given| given.key.clone()), ..expect }
}

/// Parses the source range of UploadPartCopy, `bytes=first-last`. Both positions are required and must be within `size`.
pub fn copy_range(text: &str, size: u64) -> S3Result<std::ops::Range<u64>> {
    match Range::parse(text) {
        Ok(Range::Int { first, last: Some(last) }) if last < size => Ok(first..last + 1),
        Ok(Range::Int { last: Some(_), .. }) => {
            Err(s3_error!(InvalidArgument, "The copy range is outside the source object, which has {size} bytes."))
        }
        _ => Err(s3_error!(InvalidArgument, "The x-amz-copy-source-range value must be of the form bytes=first-last.")),
    }
}

pub fn part_number(number: i32) -> S3Result<u16> {
    let number = u16::try_from(number).ok().filter(|n| (1..=PARTS_MAX).contains(n));
    number.ok_or_else(|| s3_error!(InvalidArgument, "Part number must be an integer between 1 and 10000, inclusive."))
}

pub async fn complete(
    handler: &S3Handler,
    request: S3Request<CompleteMultipartUploadInput>,
) -> S3Result<CompleteMultipartUploadOutput> {
    let S3Request { input, uri, headers, extensions, .. } = request;
    let stated = checksum::of_whole(&headers)?;
    let conditions = conditions(input.if_match, input.if_none_match);
    handler.admit_conditions(&input.bucket, &conditions).await?;
    let named = input.multipart_upload.and_then(|u| u.parts).unwrap_or_default();
    if named.is_empty() {
        return Err(s3_error!(MalformedXML, "The request must list at least one part."));
    }
    let parts = named.into_iter().map(part_ref).collect::<S3Result<Vec<_>>>()?;
    if input.mpu_object_size.is_some() || input.checksum_type.is_some() {
        let held = read_parts(handler, &extensions, [&input.bucket, &input.key, &input.upload_id]).await;
        // An upload that has ended is answered below, with its result or as missing.
        if let Ok((upload, held)) = held {
            type_matches(input.checksum_type.as_ref(), upload.checksum.as_ref())?;
            input.mpu_object_size.map_or(Ok(()), |stated| size_matches(stated, &parts, &held))?;
        }
    }
    let etags = Vec::from_iter(parts.iter().map(|part| (part.number, part.etag.clone())));
    let completed = if let Some(remote) = extensions.get::<RemoteUpload>() {
        remote.complete(parts, stated, conditions).await
    } else {
        let done = handler.objects.operations.complete_upload(
            &input.bucket,
            &input.key,
            &input.upload_id,
            parts,
            stated,
            conditions,
        );
        done.await.map(|written| (written, None)).map_err(|e| handler.fail(e))
    };
    let (written, arrival) = match completed {
        Ok(completed) => completed,
        Err(error) => {
            let upload = [input.bucket.as_str(), input.key.as_str(), input.upload_id.as_str()];
            (Box::pin(completed_elsewhere(handler, upload, &etags, error)).await?, None)
        }
    };
    let birth = written.version.birth.as_ref().ok_or_else(|| s3_error!(InternalError))?;
    let expiration = lifecycle::expiration(handler, &input.bucket, &written.version).await;
    let mut document = CompleteMultipartUploadOutput {
        e_tag: Some(ETag::Strong(birth.etag.clone())),
        location: Some(host::url(extensions.get(), &headers, uri.path())),
        bucket: Some(input.bucket),
        key: Some(printable(&input.key)),
        checksum_type: checksum::kind(&birth.checksums),
        ..Default::default()
    };
    show_checksums!(document, checksum::shown(birth));
    let body = match arrival {
        None => document,
        // As in S3, the headers go out now, and whitespace follows until the result or an error is known.
        Some(arrival) => CompleteMultipartUploadOutput {
            future: Some(Box::pin(async move { arrival.await.map(|()| document).map_err(codec::returned) })),
            ..Default::default()
        },
    };
    Ok(CompleteMultipartUploadOutput {
        expiration,
        server_side_encryption: encryption::shown(birth.encryption.as_ref()),
        ssekms_key_id: encryption::shown_key(birth.encryption.as_ref()),
        version_id: written.versioned.then(|| written.version.id.to_string()),
        ..body
    })
}

/// Answers a repeated completion from the replica of its object, if the upload's site cannot. Otherwise it returns `error`.
async fn completed_elsewhere(
    handler: &S3Handler,
    [bucket, key, id]: [&str; 3],
    etags: &[(u16, String)],
    error: S3Error,
) -> S3Result<WrittenVersion> {
    let is_unreachable = *error.code() == S3ErrorCode::ServiceUnavailable;
    let is_missing = *error.code() == S3ErrorCode::NoSuchUpload;
    if !(is_unreachable || is_missing) {
        return Err(error);
    }
    let version = match handler.remote_uploads.replica_of(bucket, key, id, is_unreachable).await {
        Ok(Some(version)) => version,
        Err(unread) if is_missing => return Err(unread),
        _ => return Err(error),
    };
    let held = version.birth.iter().flat_map(|birth| &birth.parts).map(|part| (part.number, part.etag.as_str()));
    let has_same_parts = held.eq(etags.iter().map(|(number, etag)| (*number, etag.as_str())));
    if has_same_parts { Ok(WrittenVersion { version, versioned: true }) } else { Err(error) }
}

fn type_matches(stated: Option<&ChecksumType>, held: Option<&UploadChecksum>) -> S3Result<()> {
    match (stated, held.map(checksum_type)) {
        (Some(stated), Some(held)) if *stated != held => {
            Err(s3_error!(InvalidRequest, "The upload was created with checksum type {}.", held.as_str()))
        }
        _ => Ok(()),
    }
}

fn part_ref(part: CompletedPart) -> S3Result<PartRef> {
    let number =
        part_number(part.part_number.ok_or_else(|| s3_error!(MalformedXML, "Each part must have a PartNumber."))?)?;
    let unsupported = [
        &part.checksum_md5,
        &part.checksum_sha512,
        &part.checksum_xxhash3,
        &part.checksum_xxhash64,
        &part.checksum_xxhash128,
    ];
    if unsupported.into_iter().any(Option::is_some) {
        return Err(s3_error!(MalformedXML, "The checksum of part {number} cannot be verified here; use CRC64NVME."));
    }
    let checksums = named_checksums!(part);
    let etag = part.e_tag.ok_or_else(|| s3_error!(MalformedXML, "Each part must have an ETag."))?;
    Ok(PartRef { number, etag: etag.into_value(), checksums })
}

fn size_matches(stated: i64, named: &[PartRef], held: &[UploadedPart]) -> S3Result<()> {
    let numbers: BTreeSet<u16> = named.iter().map(|p| p.number).collect();
    let total: u64 = held.iter().filter(|p| numbers.contains(&p.number)).map(|p| p.size_bytes).sum();
    if u64::try_from(stated).ok() == Some(total) {
        return Ok(());
    }
    Err(s3_error!(InvalidRequest, "x-amz-mp-object-size does not match the {total} bytes of the parts."))
}

pub async fn abort(handler: &S3Handler, request: S3Request<AbortMultipartUploadInput>) -> S3Result<()> {
    let input = request.input;
    if let Some(remote) = request.extensions.get::<RemoteUpload>() {
        remote.abort().await?;
    } else {
        handler
            .objects
            .operations
            .abort_upload(&input.bucket, &input.key, &input.upload_id)
            .await
            .map_err(|e| handler.fail(e))?;
    }
    Ok(())
}

pub async fn parts(handler: &S3Handler, request: S3Request<ListPartsInput>) -> S3Result<ListPartsOutput> {
    let input = request.input;
    let most = limit(input.max_parts, "max-parts")?;
    let after = input.part_number_marker.unwrap_or(0);
    budget::reserve(Need::LISTING).await?;
    let (upload, mut held) =
        read_parts(handler, &request.extensions, [&input.bucket, &input.key, &input.upload_id]).await?;
    held.sort_by_key(|p| p.number);
    held.retain(|p| i32::from(p.number) > after);
    let shown = &held[..held.len().min(usize::try_from(most).unwrap_or_default())];
    let rules = handler.rules(&input.bucket).await?;
    let by = upload.initiator.as_deref().unwrap_or(handler.owner_of(&rules));
    let part = |p: &UploadedPart| {
        let e_tag = Some(ETag::Strong(p.etag.clone()));
        let last_modified = Some(timestamp(p.modified_millis));
        let size = i64::try_from(p.size_bytes).ok();
        let mut part = Part { e_tag, last_modified, part_number: Some(p.number.into()), size, ..Default::default() };
        show_checksums!(part, p.checksums);
        part
    };
    Ok(ListPartsOutput {
        bucket: Some(input.bucket),
        checksum_algorithm: upload.checksum.as_ref().map(checksum_algorithm),
        checksum_type: upload.checksum.as_ref().map(checksum_type),
        initiator: Some(initiator(by)),
        is_truncated: Some(shown.len() < held.len()),
        key: Some(printable(&input.key)),
        max_parts: Some(most),
        next_part_number_marker: shown.last().map(|p| p.number.into()),
        owner: Some(owner(&handler.owner_of_upload(&rules, &upload))),
        part_number_marker: Some(after),
        parts: Some(shown.iter().map(part).collect()),
        upload_id: Some(input.upload_id),
        ..Default::default()
    })
}

fn checksum_algorithm(checksum: &UploadChecksum) -> ChecksumAlgorithm {
    ChecksumAlgorithm::from(checksum.algorithm.to_ascii_uppercase())
}

fn initiator(user: &str) -> Initiator {
    let Owner { display_name, id } = owner(user);
    Initiator { display_name, id }
}

pub async fn uploads(handler: &S3Handler, input: ListMultipartUploadsInput) -> S3Result<ListMultipartUploadsOutput> {
    let names = Names::new(input.encoding_type.as_ref())?;
    let most = limit(input.max_uploads, "max-uploads")?;
    let prefix = input.prefix.clone().unwrap_or_default();
    let delimiter = input.delimiter.clone().filter(|d| !d.is_empty());
    budget::reserve(Need::LISTING).await?;
    let rows_max = usize::try_from(most).unwrap_or_default();
    let query = UploadQuery {
        prefix: prefix.clone(),
        delimiter,
        key_marker: input.key_marker.clone().unwrap_or_default(),
        upload_id_marker: input.upload_id_marker.clone().filter(|_| input.key_marker.is_some()),
        rows_max,
    };

    let mut page = UploadPage::new(&query);
    let visit = |upload: Upload| page.visit(upload);
    let scanned = handler.objects.operations.visit_uploads(&input.bucket, &prefix, &query.key_marker, visit).await;
    scanned.map_err(|e| handler.unread(e))?;
    if handler.accounts.has_members() {
        Box::pin(handler.remote_uploads.list(&input.bucket, &mut page)).await?;
    }

    let is_truncated = page.rows.len() > rows_max && most > 0;
    let shown: Vec<_> = page.rows.into_iter().take(rows_max).collect();
    let last = shown.last().map(|(row, _)| row.clone()).filter(|_| is_truncated);
    let prefixes: Vec<String> =
        shown.iter().filter(|((_, id), _)| id.is_empty()).map(|((p, _), _)| p.clone()).collect();
    let rules = handler.rules(&input.bucket).await?;
    let by = |u: &Upload| u.initiator.clone().unwrap_or_else(|| handler.owner_of(&rules).to_owned());
    let upload = |u: &Upload| MultipartUpload {
        checksum_algorithm: u.checksum.as_ref().map(checksum_algorithm),
        checksum_type: u.checksum.as_ref().map(checksum_type),
        initiated: Some(timestamp(u.initiated_millis)),
        initiator: Some(initiator(&by(u))),
        key: Some(names.write(&u.key)),
        owner: Some(owner(&handler.owner_of_upload(&rules, u))),
        upload_id: Some(u.id.clone()),
        ..Default::default()
    };
    Ok(ListMultipartUploadsOutput {
        bucket: Some(input.bucket),
        common_prefixes: names.prefixes(&prefixes),
        delimiter: names.option(input.delimiter.as_deref()),
        encoding_type: input.encoding_type,
        is_truncated: Some(is_truncated),
        key_marker: Some(names.write(input.key_marker.as_deref().unwrap_or_default())),
        max_uploads: Some(most),
        next_key_marker: last.as_ref().map(|(key, _)| names.write(key)),
        next_upload_id_marker: last.map(|(_, id)| id),
        prefix: Some(names.write(&prefix)),
        request_charged: None,
        upload_id_marker: Some(printable(&input.upload_id_marker.unwrap_or_default())),
        uploads: Some(shown.iter().filter(|((_, id), _)| !id.is_empty()).map(|(_, u)| upload(u)).collect()),
    })
}
