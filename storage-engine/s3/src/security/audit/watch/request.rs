//! [`WatchedRequest`]: a request as its watchers see it. Only values that are known not to be secret are shown.
use crate::security::audit::AuditedRequest;
use crate::security::auth::RequestLabels;
use crate::text::query_pairs;
use hyper::body::Body as _;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method};
use s3s::HttpResponse;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const REDACTED: &str = "*REDACTED*";
/// The maximum length of a name or value that watchers see. Longer ones are truncated.
const CHARS_MAX: usize = 1024;
const PARAMETERS_MAX: usize = 64;
/// How much is shown of an access key that the store does not know. It may be a secret key in the wrong field.
const UNKNOWN_KEY_CHARS: usize = 4;

/// The headers whose values are shown. A name that ends in a hyphen is a prefix. Metadata and tags can be confidential.
#[rustfmt::skip]
const SHOWN_HEADERS: &[&str] = &[
    "accept", "accept-", "access-control-", "amz-sdk-", "cache-control", "connection", "content-encoding", "content-language",
    "content-length", "content-md5", "content-range", "content-type", "date", "etag", "expect", "expires", "host", "if-",
    "last-modified", "origin", "range", "retry-after", "traceparent", "transfer-encoding", "user-agent", "vary",
    "x-amz-acl", "x-amz-bucket-", "x-amz-bypass-governance-retention", "x-amz-checksum-", "x-amz-content-sha256",
    "x-amz-copy-source", "x-amz-copy-source-if-", "x-amz-copy-source-range", "x-amz-copy-source-version-id", "x-amz-date",
    "x-amz-decoded-content-length", "x-amz-delete-marker", "x-amz-expiration", "x-amz-metadata-directive",
    "x-amz-object-lock-", "x-amz-replication-status", "x-amz-request-id", "x-amz-sdk-checksum-algorithm",
    "x-amz-server-side-encryption", "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-customer-algorithm", "x-amz-storage-class", "x-amz-tagging-count",
    "x-amz-tagging-directive", "x-amz-trailer", "x-amz-user-agent", "x-amz-version-id", "x-forwarded-for",
    "x-forwarded-host", "x-forwarded-proto", "x-isthmus-at", "x-real-ip",
];
/// The query parameters whose values are shown.
#[rustfmt::skip]
const SHOWN_PARAMETERS: &[&str] = &[
    "Action", "DurationSeconds", "Expires", "Version", "X-Amz-Algorithm", "X-Amz-Date", "X-Amz-Expires", "X-Amz-SignedHeaders",
    "continuation-token", "delimiter", "encoding-type", "events", "fetch-owner", "id", "key-marker", "list-type", "marker",
    "max-buckets", "max-keys", "max-parts", "max-uploads", "metadata", "part-number-marker", "partNumber", "prefix",
    "start-after", "suffix", "upload-id-marker", "uploadId", "version-id-marker", "versionId", "x-id",
];

/// An S3 request whose response has begun.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WatchedRequest {
    /// When the request arrived, in Unix milliseconds.
    pub time_millis: u64,
    /// The request's ID, as in the audit log.
    pub request: String,
    /// The client's IP address.
    pub client: String,
    /// The user who signed the request. It is absent if the request is anonymous, or its signature is not valid.
    pub user: Option<String>,
    /// The access key that the request names. An unknown one is shortened.
    pub access_key: Option<String>,
    pub method: String,
    /// The S3 operation, or `none` if the request was refused before that was known.
    pub operation: String,
    pub bucket: Option<String>,
    pub key: Option<String>,
    /// The keys of DeleteObjects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// The keys that DeleteObjects did not delete, each with its error code.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failed_keys: BTreeMap<String, String>,
    pub status: u16,
    /// The S3 error code.
    pub error: Option<String>,
    /// The time until the response began.
    pub duration_micros: u64,
    /// The declared size of the request's body.
    pub received_bytes: u64,
    /// The declared size of the response's body.
    pub sent_bytes: u64,
    /// The query parameters. Here and in the headers, a value that may be a secret is `*REDACTED*`.
    pub query: BTreeMap<String, String>,
    pub request_headers: BTreeMap<String, String>,
    pub response_headers: BTreeMap<String, String>,
}

/// What watchers see of a request beyond its audit line.
pub struct RequestHead {
    method: Method,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
    body_bytes: u64,
    is_key_known: bool,
}

impl WatchedRequest {
    /// Whether the request has failed, if only for some of its keys.
    pub fn has_failed(&self) -> bool {
        self.status >= 400 || !self.failed_keys.is_empty()
    }

    /// Whether the request names a key below a prefix, or lists such keys.
    pub fn is_below(&self, prefix: &str) -> bool {
        let mut named = self.key.iter().chain(&self.keys).chain(self.query.get("prefix"));
        prefix.is_empty() || named.any(|key| key.starts_with(prefix))
    }
}

impl RequestHead {
    /// Describes a request. `is_key_known` says whether its access key exists.
    pub fn of(parts: &Parts, is_key_known: bool) -> RequestHead {
        let (query, headers) = (shown_query(parts.uri.query().unwrap_or_default()), shown_headers(&parts.headers));
        let body_bytes = length(&parts.headers).unwrap_or(0);
        RequestHead { method: parts.method.clone(), query, headers, body_bytes, is_key_known }
    }

    /// Completes the description with the outcome. The last arguments are those of the audit line.
    pub fn answered(
        self,
        request: &AuditedRequest,
        labels: &RequestLabels,
        (response, error): (&HttpResponse, &str),
        (now_millis, elapsed): (u64, Duration),
    ) -> WatchedRequest {
        let user = labels.user.get().cloned();
        let access_key = match labels.form_access_key.get().unwrap_or(&request.access_key) {
            key if key.is_empty() => None,
            key if self.is_key_known || user.is_some() => Some(key.clone()),
            key => Some(key.chars().take(UNKNOWN_KEY_CHARS).chain("...".chars()).collect()),
        };
        let results = labels.results.get().map_or(&[][..], Vec::as_slice);
        let response_headers = shown_headers(response.headers());
        let body_bytes = length(response.headers()).or(response.body().size_hint().exact()).unwrap_or(0);

        WatchedRequest {
            time_millis: now_millis.saturating_sub(elapsed.as_millis() as u64),
            request: response_headers.get("x-amz-request-id").cloned().unwrap_or_default(),
            client: request.from.client.to_canonical().to_string(),
            user,
            access_key,
            method: self.method.to_string(),
            operation: labels.name.get().map_or("none", String::as_str).into(),
            bucket: request.bucket.as_deref().map(shortened),
            key: request.key.as_ref().or(labels.form_key.get()).map(|key| shortened(key)),
            keys: results.iter().map(|result| shortened(&result.key)).collect(),
            failed_keys: results.iter().filter_map(|it| Some((shortened(&it.key), it.error.clone()?))).collect(),
            status: response.status().as_u16(),
            error: (!error.is_empty()).then(|| shortened(error)),
            duration_micros: elapsed.as_micros() as u64,
            received_bytes: self.body_bytes,
            sent_bytes: if self.method == Method::HEAD { 0 } else { body_bytes },
            query: self.query,
            request_headers: self.headers,
            response_headers,
        }
    }
}

fn length(headers: &HeaderMap) -> Option<u64> {
    headers.get("x-amz-decoded-content-length").or(headers.get("content-length"))?.to_str().ok()?.parse().ok()
}

fn shortened(text: &str) -> String {
    text.chars().take(CHARS_MAX).collect()
}

fn shown_headers(headers: &HeaderMap) -> BTreeMap<String, String> {
    let is_shown = |name: &str| {
        SHOWN_HEADERS.iter().any(|shown| name == *shown || (shown.ends_with('-') && name.starts_with(shown)))
    };
    let mut all = BTreeMap::new();
    for (name, value) in headers {
        let text = String::from_utf8_lossy(value.as_bytes());
        // A client may give a presigned URL as the source of a copy.
        let has_query = text.split_once('?').is_some_and(|(_, it)| !it.starts_with("versionId=") || it.contains('&'));
        let shown = if is_shown(name.as_str()) && !has_query { shortened(&text) } else { REDACTED.into() };
        all.insert(shortened(name.as_str()), shown);
    }
    all
}

fn shown_query(query: &str) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for (name, value) in query_pairs(query).unwrap_or_default().into_iter().take(PARAMETERS_MAX) {
        // A query that was encoded twice arrives as a single name.
        let name = name.split(['=', '&']).next().unwrap_or_default();
        let is_shown = value.is_empty() || SHOWN_PARAMETERS.contains(&name);
        all.insert(shortened(name), if is_shown { shortened(&value) } else { REDACTED.into() });
    }
    all.remove("");
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_that_are_known_to_be_harmless_are_shown() {
        let query = "prefix=a%2F&uploads&X-Amz-Signature=SECRET&X-Amz-Security-Token=SECRET&WebIdentityToken=SECRET\
                     &X-Amz-Credential%3DSECRET%26X-Amz-Signature%3DSECRET";
        let mut request = hyper::Request::get(format!("/box?{query}")).header("if-match", "etag");
        for name in [
            "authorization",
            "cookie",
            "referer",
            "x-amz-security-token",
            "x-amz-server-side-encryption-customer-key",
            "x-amz-copy-source-server-side-encryption-customer-key",
            "x-amz-meta-password",
            "x-of-next-year",
        ] {
            request = request.header(name, "SECRET");
        }
        let request = request.header("x-amz-copy-source", "/box/key?X-Amz-Signature=SECRET").body(()).unwrap();

        let head = RequestHead::of(&request.into_parts().0, true);
        let shown = format!("{:?} {:?}", head.query, head.headers);
        assert!(!shown.contains("SECRET"), "{shown}");
        assert_eq!([&head.query["prefix"], &head.query["uploads"], &head.headers["if-match"]], ["a/", "", "etag"]);
        assert_eq!(head.headers["authorization"], REDACTED);
    }
}
