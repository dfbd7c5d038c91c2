//! Downloads, uploads and shared links. Object data is streamed.
use super::media::{MEDIA, media_type};
use super::{Reply, Visit, object};
use crate::console::browser::{OBJECT_POLICY, header};
use crate::console::client::{element, xml};
use crate::console::error::{Error, Result};
use crate::console::params::url;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use hyper::{Method, StatusCode, Uri};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use std::time::Duration;
use storage_core::access::view;
use storage_core::percent::encode_component;

/// The longest lifetime of a presigned URL.
const SHARE_SECONDS_MAX: u64 = 7 * 86_400;

/// Begins a response that the browser saves as a file.
pub fn attachment(name: &str, content_type: &str) -> hyper::http::response::Builder {
    Response::builder()
        .header("content-type", content_type)
        .header("content-disposition", format!("attachment; filename*=UTF-8''{}", encode_component(name)))
        .header("content-security-policy", OBJECT_POLICY)
}

/// Serves an object as an attachment. None of the headers that its writer chose reach the browser.
pub async fn download(visit: &Visit<'_>) -> Result<Reply> {
    let (request, key) = (&visit.head.headers, visit.params.text("key"));
    // A resumed download must not continue with the bytes of a newer version.
    let (range, etag) = (header(request, "range"), header(request, "if-range"));
    let headers = [("range", range), ("if-match", etag), (view::HEADER, visit.params.text("at"))];
    let (head, body) = visit.client.send(Method::GET, &visit.object_path("")?, &headers, "").await?.into_parts();
    let media = media_type(header(&head.headers, "content-type"), key).filter(|_| visit.params.has("preview"));
    let name = key.rsplit('/').find(|name| !name.is_empty()).unwrap_or("object");
    let mut response = attachment(name, media.unwrap_or("application/octet-stream")).status(head.status);
    for name in ["content-length", "content-range", "accept-ranges", "etag"] {
        if let Some(value) = head.headers.get(name) {
            response = response.header(name, value);
        }
    }
    response.body(body).map(Reply::Raw).map_err(Error::upstream)
}

/// Stores an object, or one part of it, and answers with the ETag.
pub async fn upload(visit: &Visit<'_>, body: Body) -> Result<Reply> {
    let query = [("uploadId", visit.params.text("upload")), ("partNumber", visit.params.text("part"))];
    let headers = ["content-length", "content-type"].map(|name| (name, header(&visit.head.headers, name)));
    let response = visit.client.upload(&url(&visit.object_path("")?, &query), &headers, body).await?;
    Ok(Reply::Raw(header(response.headers(), "etag").to_owned().into_response()))
}

/// Starts a multipart upload, and answers with its ID.
pub async fn begin_upload(visit: &Visit<'_>) -> Result<Reply> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Begun {
        upload_id: String,
    }
    let headers = [("content-type", visit.params.text("type"))];
    let begun: Begun =
        xml(visit.client.send(Method::POST, &visit.object_path("?uploads")?, &headers, "").await?).await?;
    Ok(Reply::Raw(begun.upload_id.into_response()))
}

pub async fn complete_upload(visit: &Visit<'_>) -> Result<Reply> {
    let part = |(number, etag): (u32, String)| {
        format!("<Part><PartNumber>{number}</PartNumber>{}</Part>", element("ETag", &etag))
    };
    let parts: String = (1..).zip(visit.params.all("etag")).map(part).collect();
    let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    xml::<IgnoredAny>(visit.client.send(Method::POST, &upload_path(visit)?, &[], &document).await?).await?;
    Ok(Reply::Raw(StatusCode::NO_CONTENT.into_response()))
}

pub async fn abort_upload(visit: &Visit<'_>) -> Result<Reply> {
    visit.client.delete(&upload_path(visit)?).await?;
    Ok(Reply::Raw(StatusCode::NO_CONTENT.into_response()))
}

/// Aborts an upload from a folder's list of unfinished uploads.
pub async fn discard_upload(visit: &Visit<'_>) -> Result<Reply> {
    abort_upload(visit).await?;
    let back = url("/browse", &[("bucket", visit.bucket()), ("prefix", visit.params.text("prefix"))]);
    Ok(Reply::done(back, "The unfinished upload was discarded."))
}

fn upload_path(visit: &Visit<'_>) -> Result<String> {
    Ok(url(&visit.object_path("")?, &[("uploadId", visit.params.required("upload")?)]))
}

/// Returns the parameter that keeps a shared link from running a script. A harmless type is signed into the link, because
/// the object may later be replaced by a page.
fn presentation(content_type: &str) -> (&str, &str) {
    let is_media = content_type != "image/svg+xml" && MEDIA.iter().any(|(name, _)| *name == content_type);
    if is_media || matches!(content_type, "application/pdf" | "text/plain") {
        ("response-content-type", content_type)
    } else {
        ("response-content-disposition", "attachment")
    }
}

/// Creates a presigned URL at the S3 endpoint, for an object that the user can read.
pub async fn share(visit: &Visit<'_>) -> Result<Reply> {
    let session = visit.session.as_ref().ok_or_else(Error::logged_out)?;
    let wanted = visit.params.number("seconds")?.filter(|seconds| *seconds <= SHARE_SECONDS_MAX);
    let wanted = wanted.ok_or_else(|| Error::invalid("A link can last from one second to seven days."))?;
    if visit.params.text("key").split('/').any(|segment| matches!(segment, "." | "..")) {
        return Err(Error::invalid("This key cannot be shared, because browsers remove . and .. from a link."));
    }
    let headers = object::head(visit).await?;
    let path = url(&visit.object_path("")?, &[presentation(header(&headers, "content-type"))]);
    let now = visit.now_millis();
    let left = session.ends_millis.saturating_sub(now) / 1000;
    let seconds = if session.keys.session_token.is_some() { wanted.min(left) } else { wanted };
    let console = visit.console;
    let endpoint = console.settings.s3_url.clone().unwrap_or_else(|| {
        let origin = visit.origin.parse::<Uri>().unwrap_or_default();
        format!("{}://{}:{}", console.scheme(), origin.host().unwrap_or("localhost"), console.s3_port)
    });
    let link = session.keys.presign(&(endpoint + &path), Duration::from_secs(seconds));
    let link = link.map_err(Error::upstream)?;
    let (key, version, lifetime) = (visit.params.text("key"), visit.params.text("version"), seconds.to_string());
    let details = [("bucket", visit.bucket()), ("key", key), ("versionId", version), ("seconds", &lifetime)];
    visit.client.report("ShareObject", &details).await?;
    let is_proxied = console.settings.url.is_some()
        || ["forwarded", "x-forwarded-for", "x-forwarded-proto"]
            .iter()
            .any(|name| visit.head.headers.contains_key(*name));
    Ok(Reply::result(json!({ "share": {
        "url": link, "ends": now + seconds * 1000, "is_shortened": seconds < wanted,
        "bypasses_proxy": is_proxied && console.settings.s3_url.is_none(),
    } })))
}
