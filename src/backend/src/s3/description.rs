//! Compares the user metadata and content headers that a target returns with those that were sent. This module does no I/O.
use super::Identity;
use isthmus_support::rfc2047::decode_words;
use std::collections::BTreeMap;

const METADATA_PREFIXES: [&str; 3] = ["x-amz-meta-", "x-ms-meta-", "x-goog-meta-"];
/// `Expires` is not among these, because servers reformat it, or drop a value that is not a date.
const CONTENT_HEADERS: [&str; 5] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type"];
/// Google gives this header to every object that has none.
const ADDED_BY_SERVERS: &str = "cache-control";

/// Returns the name of a header or metadata entry in which a replica differs from what was sent, if there is one.
pub(super) fn first_difference<'a>(
    sent: impl IntoIterator<Item = (&'a String, &'a String)>,
    returned: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Option<String> {
    let sent = comparable(sent);
    let returned = comparable(returned);

    let is_changed = |name: &&String| match (sent.get(*name), returned.get(*name)) {
        (None, _) => *name != ADDED_BY_SERVERS,
        (_, None) => true,
        // HTTP has no encoding for other characters in these headers, so each server returns them in its own way.
        (Some(value), _) if CONTENT_HEADERS.contains(&name.as_str()) && !value.is_ascii() => false,
        (value, found) => value != found,
    };
    sent.keys().chain(returned.keys()).find(|name| is_changed(name)).cloned()
}

/// Returns the entries that describe an object, without the differences that servers introduce.
fn comparable<'a>(headers: impl IntoIterator<Item = (&'a String, &'a String)>) -> BTreeMap<String, String> {
    let mut entries = BTreeMap::new();
    for (name, value) in headers {
        let name = name.to_ascii_lowercase();
        let content_header = name.strip_prefix("x-ms-blob-").unwrap_or(&name);

        if let Some(own) = METADATA_PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix)) {
            // What isthmus adds depends on the release and on the site that wrote the replica.
            if !Identity::is_part(&own.replace('_', "-")) {
                let decoded = decode_words(value).unwrap_or_else(|| value.clone());
                entries.insert(format!("metadata {own}"), Vec::from_iter(decoded.split_whitespace()).join(" "));
            }
        } else if CONTENT_HEADERS.contains(&content_header) {
            let value = value.to_ascii_lowercase().replace([' ', '\t'], "");
            // S3 removes this encoding, which only describes the request.
            let kept = Vec::from_iter(value.split(',').filter(|part| *part != "aws-chunked"));
            entries.insert(content_header.to_owned(), kept.join(","));
        }
    }

    // Some servers drop empty values.
    entries.retain(|_, value| !value.is_empty());
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    fn difference(sent: &[(&str, &str)], returned: &[(&str, &str)]) -> Option<String> {
        let owned = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
        };
        first_difference(&owned(sent), &owned(returned))
    }

    #[test]
    fn an_edited_added_or_removed_entry_is_named() {
        let colour = |value| [("x-amz-meta-colour", value)];
        let named = Some("metadata colour".to_owned());
        assert_eq!(difference(&colour("red"), &colour("Red")), named);
        assert_eq!(difference(&colour("red"), &[]), named);
        assert_eq!(difference(&[], &colour("red")), named);
        assert_eq!(difference(&[], &[("content-encoding", "gzip")]).as_deref(), Some("content-encoding"));

        let sent = [("x-ms-blob-content-type", "text/html")];
        assert_eq!(difference(&sent, &[("content-type", "text/plain")]).as_deref(), Some("content-type"));
    }

    #[test]
    fn what_servers_do_to_headers_is_no_difference() {
        let sent = [
            ("content-type", "text/HTML; charset=UTF-8"),
            ("content-encoding", "aws-chunked,gzip"),
            ("content-disposition", "inline; filename=größe"),
            ("expires", "0"),
            ("x-amz-meta-empty", ""),
            ("x-amz-meta-size", "=?UTF-8?B?Z3Jvw58=?="),
            ("x-amz-meta-spaces", "a  b"),
        ];
        let returned = [
            ("content-type", "text/html;charset=utf-8"),
            ("content-encoding", "gzip"),
            ("content-disposition", "inline; filename=gr%C3%B6%C3%9Fe"),
            ("cache-control", "private, max-age=0"),
            ("etag", "abc"),
            ("x-goog-meta-size", "=?UTF-8?Q?gro=C3=9F?="),
            ("x-goog-meta-spaces", "a b"),
            ("x-ms-meta-isthmus_source_site", "fra"),
        ];
        assert_eq!(difference(&sent, &returned), None);
    }
}
