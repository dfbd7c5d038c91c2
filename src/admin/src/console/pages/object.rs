//! The page of one object: its preview, its versions and the sites that have them, its tags and its retention.
use super::listing::{self, folder_of};
use super::tags::{self, Tagging};
use super::{Reply, Visit, media, section};
use crate::api::operations as api;
use crate::console::browser::header;
use crate::console::client::{self, element, object_path};
use crate::console::error::{Error, Result};
use crate::console::params::url;
use hyper::{HeaderMap, Method};
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// How much of an object is shown as text.
const PREVIEW_BYTES: u64 = 32 << 10;

pub async fn show(visit: &Visit<'_>) -> Result<Reply> {
    let (bucket, key) = (visit.bucket(), visit.params.text("key"));
    let tagging = visit.object_path("?tagging")?;
    let query = [("bucket", bucket), ("key", key)];
    let of_deleted = [("bucket", bucket), ("key", key), ("deleted", "true")];
    let (versions, places, kept) = tokio::join!(
        listing::versions(visit, key),
        visit.section("admin:InspectObjects", api::EXPLAIN_OBJECT, &query),
        visit.section("admin:InspectObjects", api::EXPLAIN_OBJECT, &of_deleted),
    );
    let mut values = json!({
        "bucket": bucket, "key": key, "folder": folder_of(key), "version": visit.params.text("version"),
        "versions": section(versions), "places": places, "kept": kept, "is_first_page": !visit.params.has("after"),
    });
    // The script refreshes only the versions, so the object is not read again.
    if !visit.is_scripted() {
        let (head, tags) = tokio::join!(head(visit), visit.client.read::<Tagging>(&tagging));
        if let Ok(headers) = &head {
            values["preview"] = section(preview(visit, headers).await);
            values["modified"] = json!(listing::last_modified(headers).map(|time| time.as_millisecond()));
            values["expires"] = json!(expiry_millis(header(headers, "x-amz-expiration")));
        }
        values["head"] = section(head.map(|headers| {
            headers
                .keys()
                .map(|name| (name.to_string(), header(&headers, name.as_str()).to_owned()))
                .collect::<BTreeMap<_, _>>()
        }));
        values["tags"] = section(tags.map(Tagging::tags));
    }
    Ok(Reply::Page("object.html", values))
}

/// Reads the date in `expiry-date="Fri, 23 Dec 2033 00:00:00 GMT", rule-id="old"`.
fn expiry_millis(expiration: &str) -> Option<i64> {
    let date = expiration.split('"').nth(1)?;
    Some(jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(date).ok()?.as_millisecond())
}

pub(super) async fn head(visit: &Visit<'_>) -> Result<HeaderMap> {
    Ok(visit.client.send(Method::HEAD, &visit.object_path("")?, &[], "").await?.into_parts().0.headers)
}

async fn preview(visit: &Visit<'_>, headers: &HeaderMap) -> Result<Json> {
    let size: u64 = header(headers, "content-length").parse().unwrap_or(0);
    if size == 0 {
        return Ok(json!({ "kind": "empty" }));
    }
    if let Some(media) = media::media_type(header(headers, "content-type"), visit.params.text("key")) {
        return Ok(json!({ "kind": media.split('/').next() }));
    }
    let range = format!("bytes=0-{}", PREVIEW_BYTES - 1);
    let response = visit.client.send(Method::GET, &visit.object_path("")?, &[("range", &range)], "").await?;
    let start = client::bytes(response).await?;
    // The range may end within a character.
    let is_text =
        !start.contains(&0) && std::str::from_utf8(&start).err().is_none_or(|error| error.error_len().is_none());
    if !is_text {
        return Ok(json!({ "kind": "binary" }));
    }
    let cut_at = (size > PREVIEW_BYTES).then_some(PREVIEW_BYTES);
    Ok(json!({ "kind": "text", "text": String::from_utf8_lossy(&start), "cut_at": cut_at }))
}

fn return_to_object_page(visit: &Visit<'_>, version: &str, notice: &str) -> Reply {
    let query = [("bucket", visit.bucket()), ("key", visit.params.text("key")), ("version", version)];
    Reply::done(url("/object", &query), notice)
}

pub async fn delete(visit: &Visit<'_>) -> Result<Reply> {
    visit.client.delete(&visit.object_path("")?).await?;
    if visit.params.has("version") {
        return Ok(return_to_object_page(visit, "", "The version was permanently deleted."));
    }
    let folder = url("/browse", &[("bucket", visit.bucket()), ("prefix", folder_of(visit.params.text("key")))]);
    Ok(Reply::done(folder, "The object was deleted."))
}

pub async fn restore(visit: &Visit<'_>) -> Result<Reply> {
    make_current(visit, visit.params.text("key"), visit.params.required("version")?).await?;
    Ok(return_to_object_page(visit, "", "The version was restored as the current one."))
}

/// Copies a version to its own key. Unlike deleting the newer versions, that replicates under every rule.
pub async fn make_current(visit: &Visit<'_>, key: &str, version: &str) -> Result<()> {
    let target = object_path(visit.bucket(), key)?;
    let source_path = url(&target, &[("versionId", version)]);
    let source = visit.client.send_with_retries(Method::HEAD, &source_path).await?.into_parts().0.headers;
    // A copy would otherwise get the bucket's default encryption, which may be none.
    let [algorithm, master_key] = ["x-amz-server-side-encryption", "x-amz-server-side-encryption-aws-kms-key-id"]
        .map(|name| (name, header(&source, name)));
    let headers = [("x-amz-copy-source", source_path.as_str()), algorithm, master_key];
    client::xml::<IgnoredAny>(visit.client.send(Method::PUT, &target, &headers, "").await?).await.map(drop)
}

pub async fn set_tags(visit: &Visit<'_>) -> Result<Reply> {
    visit.client.write(&visit.object_path("?tagging")?, &[], &tags::document(&visit.params)?).await?;
    Ok(return_to_object_page(visit, visit.params.text("version"), "The tags were saved."))
}

pub async fn set_retention(visit: &Visit<'_>) -> Result<Reply> {
    let mut retention = String::new();
    if let Some(mode) = visit.params.typed("mode") {
        let until = visit.params.text("until").parse::<jiff::Timestamp>();
        let until = until.map_err(|_| Error::invalid("Choose the date and time at which the retention ends."))?;
        retention = element("Mode", mode) + &element("RetainUntilDate", &until.to_string());
    }
    let headers = [("x-amz-bypass-governance-retention", if visit.params.has("bypass") { "true" } else { "" })];
    let document = format!("<Retention>{retention}</Retention>");
    visit.client.write(&visit.object_path("?retention")?, &headers, &document).await?;
    Ok(return_to_object_page(visit, visit.params.text("version"), "The retention was saved."))
}

pub async fn set_hold(visit: &Visit<'_>) -> Result<Reply> {
    let document = format!("<LegalHold>{}</LegalHold>", element("Status", visit.params.required("status")?));
    visit.client.write(&visit.object_path("?legal-hold")?, &[], &document).await?;
    Ok(return_to_object_page(visit, visit.params.text("version"), "The legal hold was saved."))
}
