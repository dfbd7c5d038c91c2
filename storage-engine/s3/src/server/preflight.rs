//! Applies a bucket's CORS configuration: answers preflight requests and adds CORS headers to other responses. CORS
//! grants no permissions; requests are still authorized as usual.
//!
//! The configuration is read for every request that has an Origin header, so a change takes effect immediately. Where there
//! is none, the store's `cors_allowed_origins` apply.
//!
//! Source: Amazon S3 User Guide, "How does Amazon S3 evaluate the CORS configuration on a bucket?"; Fetch Standard,
//! "CORS protocol" and "CORS protocol and HTTP caches".
use crate::bucket::cors::METHODS;
use crate::error::{custom, from_object};
use crate::text::from_xml;
use hyper::header::{HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{HeaderMap, StatusCode};
use s3s::dto::{CORSConfiguration, CORSRule};
use s3s::{Body, HttpResponse, S3Result};
use storage_core::percent;
use storage_object::{DocumentKind, Error, Objects};

/// The error message that S3 returns when no CORS rule allows a request.
const NOT_ALLOWED: &str = "CORSResponse: This CORS request is not allowed. This is usually because the evaluation of Origin, \
    request method / Access-Control-Request-Method or Access-Control-Request-Headers are not whitelisted by the resource's \
    CORS spec.";
/// Keeps caches from giving the answer for one origin to another.
const VARY: &str = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";
/// The response headers that the store's own origins may read. Browsers ignore `*` if the request had cookies.
const EXPOSED: &str = "Accept-Ranges, Content-Disposition, Content-Encoding, Content-Range, Date, ETag, Location, \
    x-amz-delete-marker, x-amz-request-id, x-amz-version-id, *";

/// What a browser says about a request: its origin, its method, and its headers.
struct CorsRequest<'a> {
    origin: &'a str,
    method: &'a str,
    headers: Vec<String>,
}

/// Answers a CORS preflight (OPTIONS) request. `path` must begin with the bucket.
///
/// # Errors
/// 400 if it is not a preflight request, 403 if no rule allows the request, 503 if the configuration cannot be read.
pub async fn answer(objects: &Objects, origins: &[String], parts: &Parts, path: &str) -> S3Result<HttpResponse> {
    let insufficient =
        |what: &str| custom("BadRequest", StatusCode::BAD_REQUEST, format!("{what} request header needed."));
    let origin = text(&parts.headers, "origin").ok_or_else(|| insufficient("Insufficient information. Origin"))?;
    let method = text(&parts.headers, "access-control-request-method")
        .ok_or_else(|| insufficient("Insufficient information. Access-Control-Request-Method"))?;
    let headers = text(&parts.headers, "access-control-request-headers").unwrap_or_default();
    let headers = headers.split(',').map(|h| h.trim().to_ascii_lowercase()).filter(|h| !h.is_empty()).collect();
    let asked = CorsRequest { origin, method, headers };
    let forbidden = |message: &'static str| custom("AccessForbidden", StatusCode::FORBIDDEN, message);
    let rules = rules(objects, path).await.map_err(|e| from_object(e, false))?.or_else(|| store_rules(origins));
    let rules = rules.ok_or_else(|| forbidden("CORSResponse: CORS is not enabled for this bucket."))?;
    let (rule, allowed) = matching(&rules, &asked).ok_or_else(|| forbidden(NOT_ALLOWED))?;
    let mut response = HttpResponse::new(Body::empty());
    *response.headers_mut() = allowed_headers(rule, allowed, &asked);
    Ok(response)
}

/// Returns the CORS headers for the response to a request. They are empty if no rule allows it or the configuration
/// cannot be read.
pub async fn of_answer(objects: &Objects, origins: &[String], parts: &Parts, path: &str) -> HeaderMap {
    let Some(origin) = text(&parts.headers, "origin") else { return HeaderMap::new() };
    match Box::pin(rules(objects, path)).await.map(|rules| rules.or_else(|| store_rules(origins))) {
        Ok(Some(rules)) => {
            let asked = CorsRequest { origin, method: parts.method.as_str(), headers: Vec::new() };
            matching(&rules, &asked).map(|(rule, allowed)| allowed_headers(rule, allowed, &asked)).unwrap_or_default()
        }
        Ok(None) => HeaderMap::new(),
        Err(err) => {
            tracing::debug!(%err, "Cannot read a bucket's CORS configuration. The response is sent without CORS headers.");
            HeaderMap::new()
        }
    }
}

/// Tells caches that a response depends on the request's origin, even if the request has named none.
///
/// A browser would otherwise reuse the response to an `<img>`, which has no CORS headers, for a `fetch` of the same URL. Buckets
/// without CORS rules need it too, because a cached response can outlive their settings.
pub fn add_vary(headers: &mut HeaderMap) {
    headers.entry(hyper::header::VARY).or_insert(HeaderValue::from_static("Origin"));
}

/// Returns the CORS rules of the bucket in a path. `None` if the bucket does not exist or has no rules, so that anonymous
/// clients cannot tell the two apart.
async fn rules(objects: &Objects, path: &str) -> Result<Option<Vec<CORSRule>>, Error> {
    let bucket = path.trim_start_matches('/').split('/').next().and_then(percent::decode_path);
    let Some(bucket) = bucket.filter(|bucket| !bucket.is_empty()) else { return Ok(None) };
    match objects.buckets.bucket_document(&bucket, DocumentKind::Cors).await {
        Ok(document) => Ok(document.and_then(|d| from_xml::<CORSConfiguration>(&d).ok()).map(|cors| cors.cors_rules)),
        Err(Error::NoSuchBucket(_)) => Ok(None),
        Err(err) => Err(err),
    }
}

/// Returns a rule that allows every request from `origins`, or `None` if there are none.
fn store_rules(origins: &[String]) -> Option<Vec<CORSRule>> {
    (!origins.is_empty()).then(|| {
        vec![CORSRule {
            allowed_origins: origins.to_vec(),
            allowed_methods: METHODS.map(str::to_owned).to_vec(),
            allowed_headers: Some(vec!["*".to_owned()]),
            expose_headers: Some(vec![EXPOSED.to_owned()]),
            ..CORSRule::default()
        }]
    })
}

/// The first rule that allows the request, and its matching origin pattern.
fn matching<'r>(rules: &'r [CORSRule], asked: &CorsRequest<'_>) -> Option<(&'r CORSRule, &'r str)> {
    rules.iter().find_map(|rule| {
        let allowed = rule.allowed_origins.iter().find(|pattern| matches_pattern(pattern, asked.origin))?;
        let is_method = rule.allowed_methods.iter().any(|method| method == asked.method);
        let patterns: Vec<String> = rule.allowed_headers.iter().flatten().map(|h| h.to_ascii_lowercase()).collect();
        let are_headers =
            asked.headers.iter().all(|header| patterns.iter().any(|pattern| matches_pattern(pattern, header)));
        (is_method && are_headers).then_some((rule, allowed.as_str()))
    })
}

/// Whether a text fits a pattern with at most one `*`.
fn matches_pattern(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((head, tail)) => text.len() >= head.len() + tail.len() && text.starts_with(head) && text.ends_with(tail),
    }
}

fn allowed_headers(rule: &CORSRule, allowed: &str, asked: &CorsRequest<'_>) -> HeaderMap {
    let is_any = allowed == "*";
    let exposed = rule.expose_headers.as_ref().map(|headers| headers.join(", "));
    let values = [
        ("access-control-allow-origin", Some(if is_any { "*" } else { asked.origin }.to_owned())),
        ("access-control-allow-methods", Some(rule.allowed_methods.join(", "))),
        ("access-control-allow-headers", Some(asked.headers.join(", ")).filter(|headers| !headers.is_empty())),
        ("access-control-expose-headers", exposed.filter(|headers| !headers.is_empty())),
        ("access-control-max-age", rule.max_age_seconds.map(|seconds| seconds.to_string())),
        // With the origin `*` pages may only read without credentials.
        ("access-control-allow-credentials", (!is_any).then(|| "true".to_owned())),
        ("vary", Some(VARY.to_owned())),
    ];
    // Values that cannot be headers are dropped; no accepted configuration contains any.
    let fitting = |(name, value): (&'static str, Option<String>)| {
        Some((HeaderName::from_static(name), HeaderValue::from_bytes(value?.as_bytes()).ok()?))
    };
    values.into_iter().filter_map(fitting).collect()
}

fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name).and_then(|value| value.to_str().ok()).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::matches_pattern;

    #[test]
    fn one_wildcard_stands_for_anything_between() {
        for (pattern, text, is_match) in [
            ("*", "https://any", true),
            ("https://*.example.org", "https://a.b.example.org", true),
            ("https://*.example.org", "https://.example.org", true),
            ("https://*.example.org", "https://example.org", false),
            ("https://*.example.org", "https://a.example.org.evil", false),
            ("https://example.org", "https://example.org", true),
            ("https://example.org", "https://example.org:8443", false),
            ("ab*ba", "aba", false),
        ] {
            assert_eq!(matches_pattern(pattern, text), is_match, "{pattern} {text}");
        }
    }
}
