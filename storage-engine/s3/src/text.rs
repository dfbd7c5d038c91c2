//! Text helpers for the S3 API: query strings, dates and stored XML.
use hyper::Uri;
use jiff::Timestamp;
use s3s::xml::{Deserialize, Deserializer, Serialize, Serializer};
use s3s::{S3Error, S3Result, s3_error};
use std::borrow::Cow;
use std::collections::BTreeMap;
use storage_core::percent;
use storage_core::xml::{check_text, without_cdata};

/// Returns the bucket name in a request path, or an empty string if it has none.
pub fn bucket_of(path: &str) -> String {
    let path = path.strip_prefix('/').unwrap_or(path);
    percent::decode_path(path.split_once('/').map_or(path, |(bucket, _)| bucket)).unwrap_or_default()
}

/// Whether a path that begins with a bucket also names a key.
pub fn has_key(path: &str) -> bool {
    path.trim_start_matches('/').split_once('/').is_some_and(|(_, key)| !key.is_empty())
}

/// Whether the query names this parameter, with or without a value.
pub fn has_parameter(uri: &Uri, name: &str) -> bool {
    parameter_names(uri).any(|sent| sent == name)
}

/// The names of the query parameters, percent-decoded as s3s decodes them. This runs several times for every request, so it
/// avoids allocating.
pub fn parameter_names(uri: &Uri) -> impl Iterator<Item = Cow<'_, str>> {
    uri.query().into_iter().flat_map(|query| query.split('&')).map(|pair| {
        let end = pair.bytes().position(|byte| byte == b'=' || byte == b'%').unwrap_or(pair.len());
        if !pair[end..].starts_with('%') {
            return Cow::Borrowed(&pair[..end]);
        }
        Cow::Owned(pair.split('=').next().and_then(percent::decode_query).unwrap_or_default())
    })
}

/// Converts Unix milliseconds to a timestamp. An out-of-range value becomes 1970.
pub fn date(millis: u64) -> Timestamp {
    i64::try_from(millis).ok().and_then(|millis| Timestamp::from_millisecond(millis).ok()).unwrap_or_default()
}

/// The pairs of a query string in order; a name without `=` has an empty value.
pub fn query_pairs(query: &str) -> Option<Vec<(String, String)>> {
    let pair = |part: &str| {
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        Some((percent::decode_query(name)?, percent::decode_query(value)?))
    };
    query.split('&').filter(|part| !part.is_empty()).map(pair).collect()
}

/// Parses the tag set of an `x-amz-tagging` header. Returns `None` if it cannot be decoded or has a duplicate key.
pub fn tags(header: &str) -> Option<BTreeMap<String, String>> {
    let mut set = BTreeMap::new();
    for (key, value) in query_pairs(header)? {
        if set.insert(key, value).is_some() {
            return None;
        }
    }
    Some(set)
}

/// Serializes a value as XML for storage.
pub fn to_xml<T: Serialize>(value: &T) -> S3Result<String> {
    let mut out = Vec::new();
    let mut serializer = Serializer::new(&mut out);
    serializer.decl().and_then(|()| value.serialize(&mut serializer)).map_err(S3Error::internal_error)?;
    // Sites compare digests of this text, and earlier releases do not escape a CR.
    Ok(String::from_utf8(out).map_err(S3Error::internal_error)?.replace("&#13;", "\r"))
}

/// Whether XML 1.0 cannot represent this character.
pub fn is_beyond_xml(c: char) -> bool {
    matches!(c, '\0'..='\u{8}' | '\u{b}' | '\u{c}' | '\u{e}'..='\u{1f}' | '\u{fffe}' | '\u{ffff}')
}

/// Makes an XML document safe for all parsers. Unescaped, a CR would be read as LF, and other control characters would
/// make the whole document unparsable.
pub fn as_xml_can_hold(document: &str) -> String {
    printable(&document.replace('\r', "&#13;"))
}

/// Replaces the characters that XML cannot represent. `s3s` would answer with an error instead of a document that has one.
pub fn printable(text: &str) -> String {
    text.replace(is_beyond_xml, "\u{fffd}")
}

/// Applies [`printable`] to every text in a configuration.
pub fn printable_document<T: Serialize + for<'xml> Deserialize<'xml>>(document: T) -> S3Result<T> {
    let xml = to_xml(&document)?;
    if xml.contains(is_beyond_xml) { from_xml(&printable(&xml)) } else { Ok(document) }
}

/// Parses stored XML. A failure is a server error, because the current client did not supply the text.
pub fn from_xml<T: for<'xml> Deserialize<'xml>>(text: &str) -> S3Result<T> {
    // A rule that is read without some of its text, edited and written back would apply to everything.
    check_text(text.as_bytes()).map_err(|why| s3_error!(InternalError, "{why}"))?;
    let text = without_cdata(text);
    let mut deserializer = Deserializer::new(text.as_bytes());
    let value = T::deserialize(&mut deserializer).and_then(|value| deserializer.expect_eof().map(|()| value));
    value.map_err(|error| s3_error!(InternalError, "The XML does not match its schema: {error}."))
}

/// Encodes a tag set as a query string, the format that [`tags`] parses.
pub fn query(tags: &BTreeMap<String, String>) -> String {
    // The only plain `=` is between name and value; others are encoded.
    let pairs = tags.iter().map(|(k, v)| format!("{}={}", percent::encode_path(k), percent::encode_path(v)));
    pairs.collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_do_not_break_a_document() {
        assert_eq!(as_xml_can_hold("<Key>a\r\n\t\u{1}é</Key>"), "<Key>a&#13;\n\t\u{fffd}é</Key>");
    }

    #[test]
    fn stored_xml_keeps_a_carriage_return_as_released_versions_do() {
        let tag = s3s::dto::Tag { key: Some("a\r".into()), value: Some("&#13;".into()) };
        let tagging = s3s::dto::Tagging { tag_set: vec![tag] };
        let xml = to_xml(&tagging).unwrap();
        assert!(xml.contains("<Key>a\r</Key><Value>&amp;#13;</Value>"), "{xml:?}");
        assert_eq!(from_xml::<s3s::dto::Tagging>(&xml).unwrap(), tagging);
    }

    #[test]
    fn a_tag_twice_is_no_tag_set() {
        assert_eq!(tags("a=1&b=x%20y").unwrap()["b"], "x y");
        assert_eq!(tags("a=1&a=2"), None);
    }
}
