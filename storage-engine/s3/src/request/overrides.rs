//! Carries `response-*` parameters with UTF-8 past `s3s`, which accepts only ASCII in them. Pure.
//!
//! Download links often name their file in `response-content-disposition`. Such a parameter keeps its place in the query, so
//! that it is authorized like any other, and its real value is put into the response.
use hyper::header::{HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Uri};
use storage_core::percent;

/// What `s3s` and the operation see in place of a value.
pub const PLACEHOLDER: &str = "utf-8";
/// The headers that a read can replace with any text.
const HEADERS: [&str; 5] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type"];

/// Whether a request has a parameter that [`take`] must replace.
pub fn are_needed(method: &Method, uri: &Uri) -> bool {
    method.is_safe() && uri.query().is_some_and(|query| query.split('&').any(|pair| in_utf8(pair).is_some()))
}

/// Replaces the values with a placeholder, and returns the headers that they ask for.
pub fn take(method: &Method, uri: &mut Uri) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if !are_needed(method, uri) {
        return headers;
    }

    let replace = |pair: &str| {
        let Some((name, value)) = in_utf8(pair) else { return pair.to_owned() };
        headers.insert(HeaderName::from_static(name), value);
        format!("response-{name}={PLACEHOLDER}")
    };
    let query: Vec<String> = uri.query().unwrap_or_default().split('&').map(replace).collect();
    if let Ok(replaced) = format!("{}?{}", uri.path(), query.join("&")).parse() {
        *uri = replaced;
    }
    headers
}

/// Returns the header that a parameter asks for, if its value is valid but not ASCII.
fn in_utf8(pair: &str) -> Option<(&'static str, HeaderValue)> {
    let (name, value) = pair.strip_prefix("response")?.split_once('=')?;
    let name = percent::decode_query(name)?;
    let name = HEADERS.into_iter().find(|known| name.strip_prefix('-') == Some(known))?;
    let value = percent::decode_query(value).filter(|value| !value.is_ascii())?;
    Some((name, HeaderValue::from_bytes(value.as_bytes()).ok()?))
}
