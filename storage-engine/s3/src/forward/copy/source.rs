//! Opens the source of a copy whose data passes through this store. The source is local or at an old store.
use crate::forward::allow::{self, CONTENT, METADATA, is_listed};
use crate::forward::call::Call;
use crate::forward::lookup;
use crate::forward::response::invalid;
use crate::handler::S3Handler;
use crate::object::multipart::copy_range;
use crate::object::read::{ReadConditions, WantedTags, birth};
use crate::object::write::{self, content_headers};
use crate::object::{encryption, tag};
use crate::request::checksum::UPLOAD_BYTES_MAX;
use crate::security::access::needs::source_of;
use crate::server::budget;
use hyper::{Method, StatusCode};
use s3s::dto::{CopyObjectInput, ETagCondition, Timestamp, TimestampFormat};
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;
use storage_object::Body;
use storage_object::migration::{OldRequest, Upstream};

/// The data of a copy, and the attributes that the new object gets.
pub struct Source {
    pub body: Body,
    pub size_bytes: u64,
    pub version: Option<String>,
    pub content: BTreeMap<String, String>,
    pub metadata: BTreeMap<String, String>,
    pub tags: BTreeMap<String, String>,
}

/// Returns the bucket, key and version ID of the source, as the authorizer has read them.
pub fn named(call: &Call<'_>) -> S3Result<(String, String, Option<String>)> {
    let named = source_of(call.headers).filter(|(_, key, _)| !key.is_empty());
    let named = named.ok_or_else(|| s3_error!(InvalidArgument, "The copy source must be a bucket and a key."))?;
    if call.route.source.is_some() {
        allow::check_key(&named.1)?;
        allow::check_version(named.2.as_deref())?;
    }
    Ok(named)
}

pub async fn open(handler: &S3Handler, call: &Call<'_>) -> S3Result<Source> {
    let range = call.header("x-amz-copy-source-range").filter(|_| call.route.operation == "UploadPartCopy");
    let mut source = match &call.route.source {
        Some(upstream) => open_old(upstream, call, range).await?,
        None => Box::pin(open_local(handler, call, range)).await?,
    };
    if source.size_bytes > UPLOAD_BYTES_MAX {
        return Err(s3_error!(InvalidRequest, "The source is larger than 5 GiB; copy it in smaller parts."));
    }
    source.content.retain(|name, _| is_listed(CONTENT, name));
    if let Ok(input) = call.input::<CopyObjectInput>() {
        if write::directive(call.header("x-amz-metadata-directive"))? {
            source.content = content_headers!(input, *call.headers);
            source.metadata = write::metadata(input.metadata.clone())?;
        }
        if write::directive(call.header("x-amz-tagging-directive"))? {
            source.tags = tag::from_header(input.tagging.as_deref())?;
        }
    }
    Ok(source)
}

async fn open_local(handler: &S3Handler, call: &Call<'_>, range: Option<&str>) -> S3Result<Source> {
    let (bucket, key, version) = named(call)?;
    let mut opened = handler.open_seen(call.extensions, &bucket, &key, version.as_deref()).await?;
    let customer_key = encryption::given_key(handler, call.extensions, call.headers, encryption::SOURCE_KEY_HEADERS)?;
    encryption::unlock(&mut opened, customer_key.as_ref())?;
    let from = birth(&opened)?;
    let etags = |name: &str| Some(WantedTags::from(&call.header(name)?.parse::<ETagCondition>().ok()?));
    let date = |name: &str| Timestamp::parse(TimestampFormat::HttpDate, call.header(name)?).ok();
    let conditions = ReadConditions {
        if_match: etags("x-amz-copy-source-if-match"),
        if_none_match: etags("x-amz-copy-source-if-none-match"),
        if_modified_since: date("x-amz-copy-source-if-modified-since"),
        if_unmodified_since: date("x-amz-copy-source-if-unmodified-since"),
    };
    write::source_holds(conditions.unmet(from))?;
    let range = range.map_or(Ok(0..from.size_bytes), |range| copy_range(range, from.size_bytes))?;
    Ok(Source {
        size_bytes: range.end - range.start,
        body: write::bytes_of(&opened, range),
        version: opened.versioned.then(|| opened.version().id.to_string()),
        content: from.headers.clone(),
        metadata: from.metadata.clone(),
        tags: opened.version().tags.as_ref().map(|tags| tags.set.clone()).unwrap_or_default(),
    })
}

async fn open_old(upstream: &Upstream, call: &Call<'_>, range: Option<&str>) -> S3Result<Source> {
    let (_, key, version) = named(call)?;
    let wanted = range.map(|range| copy_range(range, u64::MAX)).transpose()?;
    let mut get = OldRequest::new(Method::GET, &key).version(version.as_deref());
    get.headers.extend(range.map(|range| ("range".to_owned(), range.to_owned())));
    for name in ["if-match", "if-none-match", "if-modified-since", "if-unmodified-since"] {
        let value = call.header(&format!("x-amz-copy-source-{name}"));
        get.headers.extend(value.map(|value| (name.to_owned(), value.to_owned())));
    }
    for name in ["algorithm", "key", "key-md5"] {
        let value = call.header(&format!("{}{name}", encryption::SOURCE_KEY_HEADERS));
        get.headers.extend(value.map(|value| (format!("{}{name}", encryption::OBJECT_KEY_HEADERS), value.to_owned())));
    }
    let mut reply = match lookup::read(upstream, get, call.route.pinned.as_ref()).await {
        Err(error) if error.status_code() == Some(StatusCode::NOT_MODIFIED) => {
            return Err(s3_error!(PreconditionFailed, "A precondition on the copy source failed."));
        }
        reply => reply?,
    };
    let size_bytes = reply.header("content-length").and_then(|length| length.parse::<u64>().ok());
    let (size_bytes, body) = size_bytes.zip(reply.data.take()).ok_or_else(|| invalid(upstream, "Content-Length"))?;
    if wanted.is_some_and(|wanted| wanted.end - wanted.start != size_bytes) {
        return Err(s3_error!(InvalidArgument, "The copy range is outside the source object."));
    }
    let version = reply.header("x-amz-version-id").map(str::to_owned).or(version);
    let has_tags = call.route.operation == "CopyObject" && reply.headers.contains_key("x-amz-tagging-count");
    let tags = if has_tags { lookup::tags(upstream, &key, version.as_deref()).await? } else { BTreeMap::new() };
    let below = |prefix: &str| -> BTreeMap<String, String> {
        let pair = |name: &str| Some((name.strip_prefix(prefix)?.to_owned(), reply.header(name)?.to_owned()));
        reply.headers.keys().filter_map(|name| pair(name.as_str())).collect()
    };
    let body = budget::copying(body, size_bytes);
    Ok(Source { body, size_bytes, version, content: below(""), metadata: below(METADATA), tags })
}
