//! GET, HEAD and GetObjectAttributes: conditions, ranges, parts and the headers of a version.
use super::{encryption, lock, restore, storage_class};
use crate::bucket::{lifecycle, replication};
use crate::error::{custom, header, with_headers};
use crate::handler::{S3Handler, timestamp, version_id};
use crate::minio::compatibility;
use crate::request::body::outgoing;
use crate::request::checksum::{self, show_checksums};
use crate::request::lenient;
use crate::security::access::{Sender, sender};
use hyper::header::HeaderValue;
use hyper::http::Extensions;
use hyper::{HeaderMap, StatusCode};
use s3s::dto::{
    Checksum, ChecksumMode, ETag, ETagCondition, GetObjectAttributesInput, GetObjectAttributesOutput,
    GetObjectAttributesParts, GetObjectInput, GetObjectOutput, HeadObjectInput, HeadObjectOutput, ObjectAttributes,
    ObjectPart, Range, StorageClass, Timestamp, TimestampFormat,
};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};
use std::collections::BTreeMap;
use std::ops;
use storage_model::version::{Birth, Part};
use storage_object::OpenedVersion;

/// Content type of objects stored without one.
const CONTENT_TYPE_DEFAULT: &str = "binary/octet-stream";

/// The ETags in an `If-Match` or `If-None-Match` header.
#[derive(Debug, PartialEq, Eq)]
pub enum WantedTags {
    Any,
    OneOf(Vec<String>),
}

impl WantedTags {
    /// Returns the ETags that `s3s` parsed, or else the list of ETags in the header named `list`.
    fn of(read: Option<&ETagCondition>, headers: &HeaderMap, list: &str) -> Option<WantedTags> {
        match read {
            Some(condition) => Some(condition.into()),
            None => headers.get(list).and_then(|list| lenient::tags(list.to_str().ok()?)).map(WantedTags::OneOf),
        }
    }
    fn has(&self, etag: &str) -> bool {
        match self {
            WantedTags::Any => true,
            WantedTags::OneOf(all) => all.iter().any(|tag| tag == etag),
        }
    }
}

impl From<&ETagCondition> for WantedTags {
    fn from(condition: &ETagCondition) -> Self {
        condition.as_etag().map_or(WantedTags::Any, |tag| WantedTags::OneOf(vec![tag.value().to_owned()]))
    }
}

/// The preconditions of a read request, such as `If-Match` and `If-Modified-Since`.
#[derive(Default)]
pub struct ReadConditions {
    pub if_match: Option<WantedTags>,
    pub if_none_match: Option<WantedTags>,
    pub if_modified_since: Option<Timestamp>,
    pub if_unmodified_since: Option<Timestamp>,
}

/// The ways in which a precondition of a read request can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unmet {
    NotModified,
    PreconditionFailed,
}

impl ReadConditions {
    /// Evaluates the preconditions for a version. Returns `None` if all of them are met.
    ///
    /// # Source
    /// RFC 9110 section 13.2.2: entity tags come before dates, which count whole seconds.
    pub fn unmet(&self, birth: &Birth) -> Option<Unmet> {
        let etag = birth.etag.as_str();

        // A restored copy shows an earlier date than that of its write. A client that names a time between the two may have
        // the content that the restore has replaced, and a cache must not keep that.
        let [modified, written] =
            [birth.modified_millis(), birth.order.hlc.millis()].map(|millis| timestamp(millis / 1000 * 1000));
        let is_unchanged = |since: &Timestamp| *since == modified || *since >= written;

        let met = match (&self.if_match, &self.if_unmodified_since) {
            (Some(wanted), _) => wanted.has(etag),
            (None, Some(since)) => is_unchanged(since),
            (None, None) => true,
        };
        if !met {
            return Some(Unmet::PreconditionFailed);
        }
        let fresh = match (&self.if_none_match, &self.if_modified_since) {
            (Some(unwanted), _) => !unwanted.has(etag),
            (None, Some(since)) => !is_unchanged(since),
            (None, None) => true,
        };
        (!fresh).then_some(Unmet::NotModified)
    }
}

/// The range or part of an object that a GET or HEAD asks for.
struct RequestedBytes {
    range: Option<Range>,
    part: Option<i32>,
}

/// The bytes of an object that a GET or HEAD is answered with, and the headers that describe them.
#[derive(Debug, PartialEq)]
struct ServedBytes {
    bytes: ops::Range<u64>,
    content_range: Option<String>,
    parts: Option<i32>,
    /// The checksums of the served bytes, if they are exactly one part of the object.
    checksums: Option<BTreeMap<String, String>>,
}

impl RequestedBytes {
    fn of(self, birth: &Birth) -> S3Result<ServedBytes> {
        let size = birth.size_bytes;
        let content_range =
            |r: &ops::Range<u64>| (!r.is_empty()).then(|| format!("bytes {}-{}/{size}", r.start, r.end - 1));
        match (self.range, self.part) {
            (Some(_), Some(_)) => {
                Err(s3_error!(InvalidRequest, "Cannot specify both Range header and partNumber query parameter."))
            }
            (None, None) => Ok(ServedBytes { bytes: 0..size, content_range: None, parts: None, checksums: None }),
            (Some(range), None) => {
                let bytes = range.check(size).ok().filter(|r| !r.is_empty()).ok_or_else(|| unsatisfiable(size))?;
                Ok(ServedBytes { content_range: content_range(&bytes), bytes, parts: None, checksums: None })
            }
            (None, Some(number)) => {
                let (bytes, part) = part_bytes(birth, number)?;
                let parts = birth.etag.contains('-').then(|| i32::try_from(birth.parts.len()).unwrap_or(i32::MAX));
                let checksums = Some(part.checksums.clone()).filter(|sums| !sums.is_empty());
                Ok(ServedBytes { content_range: content_range(&bytes), bytes, parts, checksums })
            }
        }
    }
}

fn part_bytes(birth: &Birth, number: i32) -> S3Result<(ops::Range<u64>, &Part)> {
    let mut start = 0;
    for part in &birth.parts {
        if i32::from(part.number) == number {
            return Ok((start..start + part.size_bytes, part));
        }
        start += part.size_bytes;
    }
    if number < 1 {
        return Err(s3_error!(InvalidArgument, "partNumber must be between 1 and 10000."));
    }
    Err(custom("InvalidPartNumber", StatusCode::RANGE_NOT_SATISFIABLE, "The requested part number is not satisfiable."))
}

fn unsatisfiable(size: u64) -> S3Error {
    let error = s3_error!(InvalidRange, "The requested range is not satisfiable.");
    with_headers(error, [(header("content-range"), format!("bytes */{size}"))])
}

/// The content headers of a GET or HEAD, each with the value that the query asks for.
macro_rules! overrides {
    ($input:expr) => {
        [
            ("cache-control", $input.response_cache_control),
            ("content-disposition", $input.response_content_disposition),
            ("content-encoding", $input.response_content_encoding),
            ("content-language", $input.response_content_language),
            ("content-type", $input.response_content_type),
            ("expires", $input.response_expires.as_ref().map(as_http_date).transpose()?),
        ]
    };
}

/// Returns the content headers of a response. They bypass the output of `s3s`, which cannot hold UTF-8.
fn content_headers(birth: &Birth, overrides: [(&'static str, Option<String>); 6]) -> HeaderMap {
    let mut headers = HeaderMap::from_iter([(header("content-type"), HeaderValue::from_static(CONTENT_TYPE_DEFAULT))]);
    for (name, asked) in &overrides {
        let text = asked.as_ref().or_else(|| birth.headers.get(*name));
        if let Some(Ok(value)) = text.map(|text| HeaderValue::from_bytes(text.as_bytes())) {
            headers.insert(header(name), value);
        }
    }
    headers
}

/// Fills the fields that GET and HEAD have in common.
macro_rules! describe {
    ($out:expr, $opened:expr, $birth:expr, $span:expr, $checksums:expr) => {{
        $out.accept_ranges = Some("bytes".into());
        $out.content_length = i64::try_from($span.bytes.end - $span.bytes.start).ok();
        $out.content_range = $span.content_range.clone();
        $out.parts_count = $span.parts;
        $out.tag_count = i32::try_from(tag_count(&$opened)).ok().filter(|count| *count > 0);
        $out.e_tag = Some(ETag::Strong($birth.etag.clone()));
        $out.last_modified = Some(timestamp($birth.modified_millis()));
        $out.metadata = (!$birth.metadata.is_empty()).then(|| $birth.metadata.clone().into_iter().collect());
        $out.server_side_encryption = encryption::shown($opened.encryption());
        $out.ssekms_key_id = encryption::shown_key($opened.encryption());
        lock::show!($out, $opened.version().guards());
        $out.storage_class = storage_class::said($birth, $opened.cold.as_deref());
        $out.restore = $opened.cold.as_deref().and_then(restore::header);
        $out.version_id = $opened.versioned.then(|| $opened.version().id.to_string());
        // Checksums cover the whole object and would be misleading with a range.
        if $checksums && $span.content_range.is_none() {
            show_checksums!($out, checksum::shown($birth));
            $out.checksum_type = checksum::kind(&$birth.checksums);
        }
        if let Some(sums) = $span.checksums.as_ref().filter(|_| $checksums) {
            show_checksums!($out, sums);
            $out.checksum_type = checksum::kind(&$birth.checksums);
        }
    }};
}

/// Answers a GET or a HEAD. With `body: FIELD`, that field of the output gets the requested bytes.
///
/// It is a macro because the inputs and outputs of the two operations are different types with the same fields.
macro_rules! answer_read {
    ($output:ty, $handler:expr, $request:expr $(, body: $body:ident)?) => {{
        let S3Request { input, headers, extensions, .. } = $request;
        let id = input.version_id.as_deref();
        let mut opened = open_anywhere($handler, &extensions, &input.bucket, &input.key, id).await?;
        let customer_key = encryption::given_key($handler, &extensions, &headers, encryption::OBJECT_KEY_HEADERS)?;
        encryption::unlock(&mut opened, customer_key.as_ref())?;
        let birth = birth(&opened)?;

        // A failed precondition takes precedence over an unsatisfiable range.
        let conditions = ReadConditions {
            if_match: WantedTags::of(input.if_match.as_ref(), &headers, lenient::IF_MATCH),
            if_none_match: WantedTags::of(input.if_none_match.as_ref(), &headers, lenient::IF_NONE_MATCH),
            if_modified_since: input.if_modified_since,
            if_unmodified_since: input.if_unmodified_since,
        };
        check_preconditions(&conditions, &opened, birth)?;
        let range = input.range.filter(|_| range_applies(&headers, birth));
        let span = RequestedBytes { range, part: input.part_number }.of(birth)?;

        let mut output = <$output>::default();
        describe!(output, opened, birth, span, wants_checksums(input.checksum_mode.as_ref()));
        encryption::show_key!(output, customer_key);

        // A view shows the past, to which the present expiry and replication status do not apply.
        let sender = sender(&extensions)?;
        if sender.view.is_none() {
            output.expiration = expiration($handler, &input.bucket, &opened).await;
            output.replication_status = replication::status($handler, &input.bucket, &opened).await;
        }
        $(output.$body = Some(outgoing(&opened, span.bytes).await?);)?

        let mut headers = content_headers(birth, overrides!(input));
        headers.extend(provenance_headers(sender, &opened));
        headers.extend(compatibility::plain_metadata(&$handler.objects, &input.bucket, &birth.metadata).await?);
        Ok(S3Response::with_headers(output, headers))
    }};
}

pub async fn get(handler: &S3Handler, request: S3Request<GetObjectInput>) -> S3Result<S3Response<GetObjectOutput>> {
    answer_read!(GetObjectOutput, handler, request, body: body)
}

pub async fn head(handler: &S3Handler, request: S3Request<HeadObjectInput>) -> S3Result<S3Response<HeadObjectOutput>> {
    answer_read!(HeadObjectOutput, handler, request)
}

pub async fn attributes(
    handler: &S3Handler,
    request: S3Request<GetObjectAttributesInput>,
) -> S3Result<GetObjectAttributesOutput> {
    let S3Request { input, headers, extensions, .. } = request;
    let mut opened = handler.open_seen(&extensions, &input.bucket, &input.key, input.version_id.as_deref()).await?;
    let key = encryption::given_key(handler, &extensions, &headers, encryption::OBJECT_KEY_HEADERS)?;
    encryption::unlock(&mut opened, key.as_ref())?;
    let birth = birth(&opened)?;
    // Clients send one header with commas or several headers; `s3s` only splits the latter.
    let asked = || input.object_attributes.iter().flat_map(|a| a.as_str().split(','));
    let wants = |name: &str| asked().any(|a| a.trim() == name);
    let mut output = GetObjectAttributesOutput {
        last_modified: Some(timestamp(birth.modified_millis())),
        version_id: opened.versioned.then(|| opened.version().id.to_string()),
        ..Default::default()
    };
    output.e_tag = wants(ObjectAttributes::ETAG).then(|| ETag::Strong(birth.etag.clone()));
    output.object_size = i64::try_from(birth.size_bytes).ok().filter(|_| wants(ObjectAttributes::OBJECT_SIZE));
    output.storage_class = wants(ObjectAttributes::STORAGE_CLASS)
        .then(|| StorageClass::from(storage_class::of(birth, opened.cold.as_deref())));
    if wants(ObjectAttributes::CHECKSUM) {
        let mut sums = Checksum { checksum_type: checksum::kind(&birth.checksums), ..Default::default() };
        show_checksums!(sums, checksum::shown(birth));
        output.checksum = Some(sums);
    }
    if wants(ObjectAttributes::OBJECT_PARTS) && birth.etag.contains('-') {
        output.object_parts = Some(part_page(birth, input.part_number_marker, input.max_parts)?);
    }
    Ok(output)
}

fn part_page(birth: &Birth, marker: Option<i32>, most: Option<i32>) -> S3Result<GetObjectAttributesParts> {
    let most = usize::try_from(most.unwrap_or(1000))
        .map_err(|_| s3_error!(InvalidArgument, "max-parts must not be negative."))?;
    let after = marker.unwrap_or(0);
    let rest: Vec<_> = birth.parts.iter().filter(|p| i32::from(p.number) > after).collect();
    let shown = &rest[..rest.len().min(most.min(1000))];
    let part = |p: &&Part| {
        let size = i64::try_from(p.size_bytes).ok();
        let mut part = ObjectPart { part_number: Some(p.number.into()), size, ..Default::default() };
        show_checksums!(part, p.checksums);
        part
    };
    Ok(GetObjectAttributesParts {
        is_truncated: Some(shown.len() < rest.len()),
        max_parts: i32::try_from(most).ok(),
        next_part_number_marker: shown.last().map(|p| p.number.into()),
        part_number_marker: Some(after),
        parts: Some(shown.iter().map(part).collect()),
        total_parts_count: i32::try_from(birth.parts.len()).ok(),
    })
}

/// Opens a version for reading. It reuses the version that authorized the request, and proxies the read to another site if the
/// version has not been replicated here yet.
async fn open_anywhere(
    handler: &S3Handler,
    extensions: &Extensions,
    bucket: &str,
    key: &str,
    id: Option<&str>,
) -> S3Result<OpenedVersion> {
    let id = version_id(id)?;
    if let Some(seen) = sender(extensions)?.seen(bucket, key, id)? {
        return Ok(seen);
    }
    let opened = handler.objects.reader.open_anywhere(bucket, key, id).await;
    opened.map_err(|e| handler.unread_by_id(e, id.is_some()))
}

/// Returns the `x-amz-expiration` header of an object, if it is the latest version of its key.
async fn expiration(handler: &S3Handler, bucket: &str, opened: &OpenedVersion) -> Option<String> {
    if opened.is_latest { lifecycle::expiration(handler, bucket, opened.version()).await } else { None }
}

/// Returns the header that names the site from which a version was proxied, or that marks the result of a view as uncertain.
fn provenance_headers(sender: &Sender, opened: &OpenedVersion) -> HeaderMap {
    if sender.view.as_ref().is_some_and(|view| !view.is_certain) {
        return HeaderMap::from_iter([(header("x-isthmus-uncertain"), HeaderValue::from_static("true"))]);
    }
    let place = opened.elsewhere.as_ref().and_then(|e| HeaderValue::try_from(&e.place).ok());
    place.into_iter().map(|place| (header("x-isthmus-read-from"), place)).collect()
}

/// Returns the creation record of an opened version. Every version that can be opened has one.
pub fn birth(opened: &OpenedVersion) -> S3Result<&Birth> {
    opened.version().birth.as_ref().ok_or_else(|| s3_error!(NoSuchKey, "The specified key does not exist."))
}

fn tag_count(opened: &OpenedVersion) -> usize {
    opened.version().tags.as_ref().map_or(0, |t| t.set.len())
}

fn wants_checksums(mode: Option<&ChecksumMode>) -> bool {
    mode.is_some_and(|m| m.as_str().eq_ignore_ascii_case(ChecksumMode::ENABLED))
}

/// If-Range: the range only applies to the version of which the client already has a part (RFC 9110 section 13.1.5).
fn range_applies(headers: &HeaderMap, birth: &Birth) -> bool {
    let Some(condition) = headers.get("if-range").and_then(|v| v.to_str().ok()) else { return true };
    match Timestamp::parse(TimestampFormat::HttpDate, condition) {
        Ok(date) => date == timestamp(birth.modified_millis() / 1000 * 1000),
        Err(_) => condition.trim_matches('"') == birth.etag,
    }
}

fn check_preconditions(conditions: &ReadConditions, opened: &OpenedVersion, birth: &Birth) -> S3Result<()> {
    let millis = birth.modified_millis();
    match conditions.unmet(birth) {
        None => Ok(()),
        Some(Unmet::PreconditionFailed) => {
            Err(s3_error!(PreconditionFailed, "At least one of the preconditions you specified did not hold."))
        }
        Some(Unmet::NotModified) => {
            let mut headers =
                vec![(header("etag"), format!("\"{}\"", birth.etag)), (header("last-modified"), http_date(millis)?)];
            if opened.versioned {
                headers.push((header("x-amz-version-id"), opened.version().id.to_string()));
            }
            Err(with_headers(s3_error!(NotModified), headers))
        }
    }
}

pub fn http_date(millis: u64) -> S3Result<String> {
    as_http_date(&timestamp(millis))
}

fn as_http_date(time: &Timestamp) -> S3Result<String> {
    let mut out = Vec::new();
    time.format(TimestampFormat::HttpDate, &mut out).map_err(S3Error::internal_error)?;
    String::from_utf8(out).map_err(S3Error::internal_error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::version::{Hlc, MadeBy, Order, Origin, VersionId, VersionKind};

    fn written_at(millis: u64) -> Birth {
        let order = Order { hlc: Hlc::from_millis(millis), origin: Origin::new("fra"), version_id: VersionId::NULL };
        Birth { etag: "abc".into(), ..Birth::blank(order, VersionKind::Object) }
    }
    fn etag(value: &str) -> Option<WantedTags> {
        Some((&value.parse::<ETagCondition>().unwrap()).into())
    }
    fn at(millis: u64) -> Option<Timestamp> {
        Some(timestamp(millis))
    }

    #[test]
    fn entity_tags_come_before_dates() {
        let unmet = |c: ReadConditions| c.unmet(&written_at(10_999));
        let none = ReadConditions::default;
        assert_eq!(unmet(ReadConditions { if_match: etag("\"abc\""), if_unmodified_since: at(0), ..none() }), None);
        assert_eq!(unmet(ReadConditions { if_match: etag("\"x\""), ..none() }), Some(Unmet::PreconditionFailed));
        assert_eq!(
            unmet(ReadConditions { if_none_match: etag("\"x\""), if_modified_since: at(99_000), ..none() }),
            None
        );
        assert_eq!(unmet(ReadConditions { if_none_match: etag("*"), ..none() }), Some(Unmet::NotModified));
    }

    #[test]
    fn a_restored_copy_has_changed_for_a_client_that_may_have_the_replaced_content() {
        let mut copy = Birth { made_by: MadeBy::COPY, ..written_at(30_000) };
        copy.keep_date_of(&written_at(10_999));

        let none = ReadConditions::default;
        for (since, has_changed) in [(9_000, true), (10_000, false), (20_000, true), (30_000, false)] {
            let if_modified = ReadConditions { if_modified_since: at(since), ..none() }.unmet(&copy);
            let if_unmodified = ReadConditions { if_unmodified_since: at(since), ..none() }.unmet(&copy);
            assert_eq!([if_modified.is_none(), if_unmodified.is_some()], [has_changed; 2], "since {since}");
        }
    }

    #[test]
    fn dates_count_whole_seconds() {
        let unmet = |c: ReadConditions| c.unmet(&written_at(10_999));
        let none = ReadConditions::default;
        assert_eq!(unmet(ReadConditions { if_modified_since: at(10_000), ..none() }), Some(Unmet::NotModified));
        assert_eq!(unmet(ReadConditions { if_modified_since: at(9_000), ..none() }), None);
        assert_eq!(unmet(ReadConditions { if_unmodified_since: at(10_000), ..none() }), None);
        assert_eq!(unmet(ReadConditions { if_unmodified_since: at(9_000), ..none() }), Some(Unmet::PreconditionFailed));
    }
}
