//! Forwards listings. Their markers and tokens are converted to this store's, so that a listing continues across the cutover.
use super::allow::check_key;
use super::call::Call;
use super::response::{ask, invalid};
use crate::object::list::{key_of, limit, token_of};
use crate::security::access::Sender;
use s3s::S3Result;
use storage_core::percent;
use storage_object::migration::{OldRequest, Reply, Upstream, xml};

pub async fn forward(upstream: &Upstream, call: &Call<'_>, mut request: OldRequest) -> S3Result<Reply> {
    let route = call.route;
    // The last segment of a prefix is incomplete, so it may be `.`.
    check_key(&format!("{}x", route.parameter("prefix").unwrap_or_default()))?;
    if route.operation.starts_with("ListObject") {
        let most = limit(route.parameter("max-keys").and_then(|most| most.parse().ok()), "max-keys")?;
        request = request.query("max-keys", &most.to_string());
    }
    // Any other token is the old store's own, from a listing that began at its endpoint.
    let after = request.query.get("continuation-token").and_then(|token| key_of(token).ok());
    if let Some(after) = &after {
        request.query.remove("continuation-token");
        request = request.query("start-after", after);
    }
    let has_metadata = request.query.contains_key("metadata");
    let mut reply = ask(upstream, request).await?;
    let mut page = std::mem::take(&mut reply.document);
    if !xml::root(&page).starts_with("List") {
        return Err(invalid(upstream, "listing"));
    }
    let is_encoded = page.contains("<EncodingType>url<");
    page = with_own_markers(page, is_encoded);
    if let Some(after) = after {
        page = xml::replace(&page, "StartAfter", &|_| Some(token_of(&after)));
        page = page.replace("<StartAfter>", "<ContinuationToken>").replace("</StartAfter>", "</ContinuationToken>");
    }
    if has_metadata {
        page = without_unreadable_metadata(page, is_encoded, call.sender()?, &route.bucket);
    }
    Ok(Reply { document: page, ..reply })
}

fn with_own_markers(mut page: String, is_encoded: bool) -> String {
    let last = last_name(&page, is_encoded);
    for name in ["NextMarker", "NextKeyMarker"] {
        // Ceph encodes the keys, but not the marker. A client that decodes it would read the same page forever.
        let plain = last.as_ref().filter(|_| is_encoded && xml::text(&page, name) == last);
        page = xml::replace(&page, name, &|marker| {
            Some(plain.map_or_else(|| without_cache_id(marker).to_owned(), |key| percent::encode_path(key)))
        });
    }
    let Some(last) = last else { return page };
    xml::replace(&page, "NextContinuationToken", &|_| Some(token_of(&last)))
}

/// Removes the ID of its listing cache that MinIO appends to a marker. This store would take it for a part of the key.
fn without_cache_id(marker: &str) -> &str {
    let split = marker.rsplit_once("[minio_cache:").or_else(|| marker.rsplit_once("%5Bminio_cache%3A"));
    split.map_or(marker, |(key, _)| key)
}

/// Reads a key or prefix. Returns `None` if it had a character that XML cannot hold.
fn name_in(entry: &str, element: &str, is_encoded: bool) -> Option<String> {
    let name = xml::text(entry, element).filter(|name| !name.contains(char::REPLACEMENT_CHARACTER))?;
    if is_encoded { percent::decode_query(&name) } else { Some(name) }
}

/// Returns the last key or common prefix of a page.
fn last_name(page: &str, is_encoded: bool) -> Option<String> {
    let mut last = None;
    for (entry, element) in
        [("Contents", "Key"), ("Version", "Key"), ("DeleteMarker", "Key"), ("CommonPrefixes", "Prefix")]
    {
        if let Some(entry) = xml::elements(page, entry).last() {
            last = last.max(Some(name_in(entry, element, is_encoded)?));
        }
    }
    last
}

/// Removes what MinIO's `metadata=true` shows of the objects that the sender may only list.
fn without_unreadable_metadata(mut page: String, is_encoded: bool, sender: &Sender, bucket: &str) -> String {
    for (entry, element, action) in [
        ("Contents", "UserMetadata", "s3:GetObject"),
        ("Contents", "UserTags", "s3:GetObjectTagging"),
        ("Version", "UserMetadata", "s3:GetObjectVersion"),
        ("Version", "UserTags", "s3:GetObjectVersionTagging"),
    ] {
        page = xml::replace(&page, entry, &|entry| {
            let may =
                name_in(entry, "Key", is_encoded).is_some_and(|key| sender.may_with_any_tags(action, bucket, &key));
            Some(if may { entry.to_owned() } else { xml::replace(entry, element, &|_| None) })
        });
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_of_an_encoded_listing_is_the_encoded_last_key() {
        let page = |marker| format!("<NextKeyMarker>{marker}</NextKeyMarker><Version><Key>a%2Bb</Key></Version>");
        for marker in ["a+b", "a%2Bb", "a%2Bb%5Bminio_cache%3Av2%5D"] {
            assert_eq!(with_own_markers(page(marker), true), page("a%2Bb"));
        }
    }
}
