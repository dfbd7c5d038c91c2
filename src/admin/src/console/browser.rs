//! What the console requires of a browser's requests, and the security headers of its responses. Pure.
use hyper::HeaderMap;
use hyper::header::HeaderValue;

/// The Content-Security-Policy of pages. They load only the console's own files, and have no inline scripts or styles.
const PAGE_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; media-src 'self'; \
    connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'";
/// The Content-Security-Policy of objects. If a browser renders one despite its other headers, the object gets an origin of its
/// own and runs no script.
pub const OBJECT_POLICY: &str = "sandbox; default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'";

/// Returns the value of a header, or an empty string.
pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| std::str::from_utf8(value.as_bytes()).ok()).unwrap_or_default()
}

/// Returns the origin at which the browser sees the console. A client that forges these headers misleads only itself.
pub fn origin(headers: &HeaderMap, scheme: &str) -> String {
    let scheme = if header(headers, "x-forwarded-proto") == "https" { "https" } else { scheme };
    format!("{scheme}://{}", header(headers, "host"))
}

/// Whether a request comes from a page of another origin. `SameSite` cookies do not prevent that, because a page at the S3
/// port of the same host belongs to the same site.
pub fn is_cross_origin(headers: &HeaderMap, own_origin: &str) -> bool {
    match (header(headers, "sec-fetch-site"), header(headers, "origin")) {
        ("same-origin" | "none", _) | ("", "") => false,
        // Browsers omit Sec-Fetch-Site over plain HTTP.
        ("", origin) => origin != own_origin && origin.strip_prefix("http://") != Some(header(headers, "host")),
        _ => true,
    }
}

/// Returns `target` if it is a page of the console, and otherwise the first page.
pub fn local_target(target: &str) -> &str {
    let path = target.split('?').next().and_then(|path| path.strip_prefix('/'));
    let is_page = path.is_some_and(|name| name.bytes().all(|byte| byte.is_ascii_lowercase()));
    if is_page && target.bytes().all(|byte| byte.is_ascii_graphic()) { target } else { "/" }
}

/// Adds the security headers that a response does not have yet.
pub fn protect(headers: &mut HeaderMap) {
    for (name, value) in [
        ("content-security-policy", PAGE_POLICY),
        ("x-content-type-options", "nosniff"),
        ("x-frame-options", "DENY"),
        ("cross-origin-resource-policy", "same-origin"),
        ("referrer-policy", "same-origin"),
        ("cache-control", "no-store"),
    ] {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_at_the_s3_port_is_another_origin() {
        let is_cross = |name: &'static str, value| {
            let mut headers = HeaderMap::new();
            headers.insert("host", HeaderValue::from_static("fra:9080"));
            headers.insert(name, HeaderValue::from_static(value));
            is_cross_origin(&headers, "http://fra:9080")
        };
        assert!(is_cross("origin", "http://fra:9000") && is_cross("origin", "null"));
        assert!(is_cross("sec-fetch-site", "same-site") && is_cross("sec-fetch-site", "cross-site"));
        assert!(!is_cross("origin", "http://fra:9080") && !is_cross("sec-fetch-site", "same-origin"));
    }

    #[test]
    fn a_login_never_leads_to_another_host() {
        for target in ["", "//example.org", "/\\example.org", "https://example.org", "/\t/example.org", "/?\r\nx: y"] {
            assert_eq!(local_target(target), "/", "{target:?}");
        }
        assert_eq!(local_target("/browse?bucket=a&prefix=b%2F"), "/browse?bucket=a&prefix=b%2F");
    }
}
