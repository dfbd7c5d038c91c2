//! Authentication: the checks that precede s3s's signature verification, and the secret keys that it verifies with.
//!
//! Every request passes [`admit`], which looks only at the request line and the headers. s3s then computes the signature with a secret
//! from [`Secrets`]. `access.rs` decides what the sender may do.
use super::sts;
use crate::minio::unsupported;
use crate::object::encryption;
use crate::request::supported;
pub use crate::server::labels::RequestLabels;
use crate::server::{codec, drill_client};
use crate::text::query_pairs;
use hyper::header::HeaderValue;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Uri};
use s3s::auth::{S3Auth, SecretKey};
use s3s::{S3Error, S3Result, s3_error};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::access::User;
use storage_core::access::view;
use storage_drive::entropy;
use storage_object::Objects;
use storage_services::account::{Accounts, SignerError};

/// Longest validity of a presigned request in seconds: seven days, as in S3.
const PRESIGNED_SECONDS_MAX: u64 = 604_800;

/// Makes [`admit`] accept every region.
pub const ANY_REGION: &str = "*";
/// The regions that clients sign for by default. DuckDB uses the empty one.
const REGIONS_OF_CLIENTS: [&str; 2] = ["us-east-1", ""];

/// The query parameters that Signature Version 2 covers, or that carry the signature. Any other is refused, because the holder
/// of a presigned URL could add it to turn the URL into another request.
const SIGNED_BY_V2: [&str; 27] = [
    "AWSAccessKeyId",
    "Expires",
    "Signature",
    "acl",
    "cors",
    "delete",
    "lifecycle",
    "location",
    "logging",
    "notification",
    "object-lock",
    "partNumber",
    "policy",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "restore",
    "tagging",
    "torrent",
    "uploadId",
    "uploads",
    "versionId",
    "versioning",
    SESSION_TOKEN,
];

/// The maximum total size of a request's header names and values.
const HEADERS_BYTES_MAX: usize = 16 * 1024;

/// Headers that stores use among themselves; from a client they could forge the origin of an object.
const RESERVED: [&str; 6] = [
    "x-minio-source-",
    "x-minio-replication-",
    "x-minio-internal-",
    "x-rustfs-",
    "x-isthmus-",
    "x-amz-replication-status",
];

/// The name of the header or query parameter that carries a session token.
const SESSION_TOKEN: &str = "x-amz-security-token";

/// How a request is authenticated.
enum Mechanism<'a> {
    /// The request has no signature.
    Anonymous,
    Header(&'a str),
    Query(BTreeMap<String, String>),
    /// Signature version 2 in the query: what `aws s3 presign` and boto3 make for us-east-1, unless they are configured
    /// otherwise.
    OldQuery(BTreeMap<String, String>),
}

/// Checks the form of a request before its signature is verified.
///
/// # Errors
/// 400 for headers that no client may send, for two or unknown mechanisms, and for malformed credentials; 403 for
/// unsigned headers.
///
/// # Source
/// Amazon S3 API Reference, "Authenticating Requests (AWS Signature Version 4)"; Amazon S3 User Guide, "Signing and
/// authenticating REST requests (AWS signature version 2)".
pub fn admit(parts: &Parts, region: &str, now_millis: u64) -> S3Result<()> {
    check_headers(&parts.method, &parts.headers)?;
    let query = query_pairs(parts.uri.query().unwrap_or_default())
        .ok_or_else(|| s3_error!(InvalidURI, "The query string is not valid."))?;
    let service = if sts::is_call(&parts.method, &parts.uri, &parts.headers) { "sts" } else { "s3" };
    match mechanism(&parts.headers, query)? {
        Mechanism::Anonymous => Ok(()),
        Mechanism::OldQuery(query) => admit_old_query(&query, now_millis),
        Mechanism::Header(value) => admit_header(value, &parts.headers, region, service),
        Mechanism::Query(query) => admit_query(&query, &parts.headers, region),
    }
}

/// Refuses headers that are reserved, unsupported or too large.
///
/// # Errors
/// 400, or 501 for an unsupported feature.
pub fn check_headers(method: &Method, headers: &HeaderMap) -> S3Result<()> {
    let bytes: usize = headers.iter().map(|(n, v)| n.as_str().len() + v.len()).sum();
    if bytes > HEADERS_BYTES_MAX {
        return Err(s3_error!(RequestHeaderSectionTooLarge, "The headers are larger than 16 KiB."));
    }
    for name in headers.keys().map(|n| n.as_str()) {
        if RESERVED.iter().any(|prefix| name.starts_with(prefix)) && name != view::HEADER {
            return Err(s3_error!(InvalidRequest, "The header {name} is reserved."));
        }
        supported::headers::check_name(name)?;
    }
    headers.iter().try_for_each(|(name, value)| unsupported::check_option(name.as_str(), value.as_bytes()))?;
    encryption::check_header(method, headers)
}

fn mechanism(headers: &HeaderMap, query: Vec<(String, String)>) -> S3Result<Mechanism<'_>> {
    let signs = |name: &str| matches!(name, "X-Amz-Algorithm" | "X-Amz-Credential" | "X-Amz-Signature");
    let in_query = query.iter().any(|(name, _)| signs(name));
    let in_old_query = query.iter().any(|(name, _)| matches!(name.as_str(), "Signature" | "AWSAccessKeyId"));
    let mut in_header = headers.get_all("authorization").iter();
    match (in_header.next(), in_query || in_old_query) {
        (None, false) => Ok(Mechanism::Anonymous),
        (None, true) if !(in_query && in_old_query) => {
            let count = query.len();
            let query: BTreeMap<_, _> = query.into_iter().collect();
            if query.len() != count {
                return Err(query_error("A query parameter appears more than once."));
            }
            Ok(if in_query { Mechanism::Query(query) } else { Mechanism::OldQuery(query) })
        }
        (Some(value), false) if in_header.next().is_none() => {
            let malformed = |_| s3_error!(AuthorizationHeaderMalformed, "The Authorization header is not ASCII text.");
            value.to_str().map(Mechanism::Header).map_err(malformed)
        }
        _ => Err(s3_error!(InvalidRequest, "Only one authentication mechanism is allowed.")),
    }
}

fn admit_header(value: &str, headers: &HeaderMap, region: &str, service: &str) -> S3Result<()> {
    let malformed = |why: String| S3Error::with_message(s3s::S3ErrorCode::AuthorizationHeaderMalformed, why);
    let Some(fields) = value.strip_prefix("AWS4-HMAC-SHA256") else {
        return Err(unsupported_signature());
    };
    let field = |wanted: &str| fields.split(',').find_map(|f| f.trim().strip_prefix(wanted)?.strip_prefix('='));
    let scope =
        field("Credential").ok_or_else(|| malformed("The Authorization header has no Credential field.".into()))?;
    check_credential_scope(scope, region, service).map_err(|why| malformed(why.to_string()))?;
    let signed = field("SignedHeaders")
        .ok_or_else(|| malformed("The Authorization header has no SignedHeaders field.".into()))?;
    check_signed_headers(signed, headers)
}

fn admit_query(query: &BTreeMap<String, String>, headers: &HeaderMap, region: &str) -> S3Result<()> {
    let field =
        |name: &str| query.get(name).map(String::as_str).ok_or_else(|| query_error(&format!("{name} is missing.")));
    if field("X-Amz-Algorithm")? != "AWS4-HMAC-SHA256" {
        return Err(unsupported_signature());
    }
    field("X-Amz-Signature")?;
    check_credential_scope(field("X-Amz-Credential")?, region, "s3").map_err(|why| query_error(&why.to_string()))?;
    match field("X-Amz-Expires")?.parse::<u64>() {
        Ok(1..=PRESIGNED_SECONDS_MAX) => {}
        _ => return Err(query_error("X-Amz-Expires must be between 1 and 604800 seconds.")),
    }
    check_signed_headers(field("X-Amz-SignedHeaders")?, headers)
}

fn admit_old_query(query: &BTreeMap<String, String>, now_millis: u64) -> S3Result<()> {
    if let Some(open) = query.keys().find(|name| !SIGNED_BY_V2.contains(&name.as_str())) {
        let advice = "sign with AWS4-HMAC-SHA256 (signature version 4)";
        return Err(s3_error!(AccessDenied, "The signature does not cover the query parameter {open}; {advice}."));
    }
    match query.get("Expires").and_then(|expires| expires.parse::<u64>().ok()) {
        Some(expires) if expires.saturating_sub(now_millis / 1000) <= PRESIGNED_SECONDS_MAX => Ok(()),
        _ => Err(query_error("Expires must be a time at most 604800 seconds from now.")),
    }
}

fn query_error(why: &str) -> S3Error {
    S3Error::with_message(s3s::S3ErrorCode::AuthorizationQueryParametersError, why.to_owned())
}

fn unsupported_signature() -> S3Error {
    s3_error!(
        InvalidRequest,
        "The authorization mechanism is not supported. Please use AWS4-HMAC-SHA256 (signature version 4)."
    )
}

/// The reason why the credential scope of a signature does not match this endpoint.
#[derive(Debug, thiserror::Error)]
enum ScopeError<'a> {
    #[error("The region '{theirs}' is wrong; expecting '{region}'.")]
    Region { theirs: &'a str, region: &'a str },
    #[error("The service in the credential scope must be {0}.")]
    Service(&'a str),
    #[error("The credential scope is malformed.")]
    Malformed,
}

/// Checks a credential scope, `<access key>/<date>/<region>/<service>/aws4_request`. s3s checks the date itself.
fn check_credential_scope<'a>(scope: &'a str, region: &'a str, service: &'a str) -> Result<(), ScopeError<'a>> {
    let mut from_end = scope.rsplit('/');
    match (from_end.next(), from_end.next(), from_end.next()) {
        (Some("aws4_request"), Some(named), Some(theirs))
            if named == service
                && (theirs == region || region == ANY_REGION || REGIONS_OF_CLIENTS.contains(&theirs)) =>
        {
            Ok(())
        }
        (Some("aws4_request"), Some(named), Some(theirs)) if named == service => {
            Err(ScopeError::Region { theirs, region })
        }
        (Some("aws4_request"), Some(_), Some(_)) => Err(ScopeError::Service(service)),
        _ => Err(ScopeError::Malformed),
    }
}

/// Checks that `host`, the time of a view and every `x-amz-*` header are signed, and that every signed header was sent.
fn check_signed_headers(signed: &str, headers: &HeaderMap) -> S3Result<()> {
    let signed: Vec<&str> = signed.split(';').collect();
    if let Some(missing) = signed.iter().find(|name| !headers.contains_key(**name)) {
        return Err(s3_error!(AccessDenied, "The signed header {missing} was not sent."));
    }
    let must = |name: &str| name == "host" || name == view::HEADER || name.starts_with("x-amz-");
    match headers.keys().map(|n| n.as_str()).find(|name| must(name) && !signed.contains(name)) {
        Some(name) => {
            Err(s3_error!(AccessDenied, "There were headers present in the request which were not signed: {name}."))
        }
        None if signed.contains(&"host") => Ok(()),
        None => Err(s3_error!(AccessDenied, "The host header must be signed.")),
    }
}

/// The session token of a request. It is stored in the request's extensions.
#[derive(Clone)]
pub struct SessionToken(pub String);

/// Finds the session token of a request. In a Signature Version 2 presigned URL it is copied to a header, because
/// the signature covers it as one.
pub fn note_session_token(parts: &mut Parts) {
    let query = query_pairs(parts.uri.query().unwrap_or_default()).unwrap_or_default();
    let in_query = query.iter().find(|(name, _)| name.eq_ignore_ascii_case(SESSION_TOKEN)).map(|(_, token)| token);
    let header = parts.headers.get(SESSION_TOKEN).and_then(|token| token.to_str().ok());
    let Some(token) = header.map(str::to_owned).or_else(|| in_query.cloned()) else { return };
    if header.is_none()
        && query.iter().any(|(name, _)| name == "Signature")
        && let Ok(value) = HeaderValue::try_from(&token)
    {
        parts.headers.insert(SESSION_TOKEN, value);
    }
    parts.extensions.insert(SessionToken(token));
}

/// Sorts the names of the signed headers in the Authorization header. Some clients list them in another order than they sign.
pub fn sort_signed_headers(headers: &mut HeaderMap) {
    let Some(value) = headers.get_mut("authorization") else { return };
    let Some((before, rest)) = value.to_str().ok().and_then(|text| text.split_once("SignedHeaders=")) else { return };
    let (names, after) = rest.split_at(rest.find([',', ' ']).unwrap_or(rest.len()));
    if names.split(';').is_sorted() {
        return;
    }

    let mut names: Vec<&str> = names.split(';').collect();
    names.sort_unstable();
    if let Ok(sorted) = HeaderValue::try_from(format!("{before}SignedHeaders={}{after}", names.join(";"))) {
        *value = sorted;
    }
}

/// Decodes the signature of a Version 2 presigned URL once if it was percent-encoded twice, as happens to links that are passed on.
pub fn decode_old_signature(uri: &mut Uri) {
    let is_encoded_twice = |pair: &&str| pair.starts_with("Signature=") && pair.contains("%25");
    let Some(query) = uri.query() else { return };
    let Some(pair) = query.split('&').find(is_encoded_twice) else { return };

    let decoded = query.replacen(pair, &pair.replace("%25", "%"), 1);
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = format!("{}?{decoded}", uri.path()).parse().ok();
    if let Ok(decoded) = Uri::from_parts(parts) {
        *uri = decoded;
    }
}

/// Returns the user to whom an access key and its session token belong.
///
/// # Errors
/// 400 if the session token is not the right one or has expired; 403 if the credentials belong to no active user.
pub fn signer(
    accounts: &Accounts,
    access_key: &str,
    token: Option<&SessionToken>,
    now_millis: u64,
) -> S3Result<Arc<User>> {
    let signer = accounts.now().signer(access_key, token.map(|token| token.0.as_str()), now_millis);
    if signer.is_err() && access_key == *drill_client::ACCESS_KEY {
        return Ok(drill_client::USER.clone());
    }
    signer.map_err(|error| match error {
        SignerError::Unknown => s3_error!(AccessDenied, "Access Denied"),
        SignerError::Token => s3_error!(
            InvalidToken,
            "Temporary credentials need the session token that was issued with them. Other access keys must not send a token."
        ),
        SignerError::Expired => s3_error!(ExpiredToken, "The temporary credentials have expired; request new ones."),
        SignerError::Ended => s3_error!(
            AccessDenied,
            "The temporary credentials are no longer valid: their user, key or policy was disabled or removed."
        ),
    })
}

/// Whether a query parameter can belong to the signature of a presigned URL: any `x-amz-*` name, or a Version 2 parameter.
pub fn is_of_signature(name: &str) -> bool {
    name.to_ascii_lowercase().starts_with("x-amz-") || matches!(name, "AWSAccessKeyId" | "Signature" | "Expires")
}

/// The access key in a request, verified or not; empty if there is none.
pub fn access_key(parts: &Parts) -> &str {
    let header = parts.headers.get("authorization").and_then(|v| v.to_str().ok());
    let query = parts.uri.query().unwrap_or_default();
    let after = |text: &'_ str, mark: &str| text.find(mark).map(|at| at + mark.len());
    let scope = match header {
        Some(header) => after(header, "Credential=").map_or("", |at| &header[at..]),
        None => ["X-Amz-Credential=", "AWSAccessKeyId="]
            .iter()
            .find_map(|mark| after(query, mark))
            .map_or("", |at| &query[at..]),
    };
    scope.split(['/', '%', '&', ',']).next().unwrap_or_default()
}

/// Looks up secret keys for signature verification.
pub struct Secrets {
    /// `None` for the inner service, which verifies no signatures.
    accounts: Option<Arc<Accounts>>,
    /// Used for unknown access keys, so that they are treated like a wrong secret. Nobody can sign with it.
    unknown: SecretKey,
    /// The object layer, which is only used for its clock.
    objects: Objects,
}

impl Secrets {
    /// Looks up secrets in `accounts`. Without accounts, every access key is unknown.
    pub fn new(accounts: Option<Arc<Accounts>>, objects: Objects) -> Self {
        let unknown = SecretKey::from(format!("{}{}", entropy::id().as_simple(), entropy::id().as_simple()));
        Secrets { accounts, unknown, objects }
    }
}

#[async_trait::async_trait]
impl S3Auth for Secrets {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        codec::note_verification();
        let roster = self.accounts.as_ref().map(|accounts| accounts.now());
        let known = roster.as_ref().and_then(|roster| roster.secret(access_key, self.objects.now_millis()));
        let known =
            known.or_else(|| (access_key == *drill_client::ACCESS_KEY).then(|| drill_client::SECRET_KEY.clone()));
        Ok(known.map_or_else(|| self.unknown.clone(), SecretKey::from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;

    const SCOPE: &str = "AK/20260101/eu-west-1/s3/aws4_request";

    fn code(uri: &str, headers: &[(&str, &str)]) -> Option<String> {
        let mut request = Request::builder().uri(uri).header("host", "h");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (parts, ()) = request.body(()).unwrap().into_parts();
        admit(&parts, "eu-west-1", 1_000).err().map(|e| e.code().as_str().to_owned())
    }
    fn header(scope: &str, signed: &str) -> String {
        format!("AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders={signed}, Signature=00")
    }
    fn presigned(expires: &str) -> String {
        let scope = SCOPE.replace('/', "%2F");
        format!(
            "/b/k?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={scope}&X-Amz-Date=20260101T000000Z\
             &X-Amz-Expires={expires}&X-Amz-SignedHeaders=host&X-Amz-Signature=00"
        )
    }

    #[test]
    fn a_plain_header_or_query_signature_passes() {
        assert_eq!(code("/b/k", &[("authorization", &header(SCOPE, "host"))]), None);
        assert_eq!(code(&presigned("604800"), &[]), None);
    }

    #[test]
    fn double_and_old_mechanisms_are_refused() {
        assert_eq!(code("/b/k", &[]), None, "what nobody signed is judged by policies");
        let both = code(&presigned("60"), &[("authorization", &header(SCOPE, "host"))]);
        assert_eq!(both.as_deref(), Some("InvalidRequest"));
        let twice = [("authorization", &*header(SCOPE, "host")), ("authorization", &*header(SCOPE, "host"))];
        assert_eq!(code("/b/k", &twice).as_deref(), Some("InvalidRequest"));
        assert_eq!(code("/b/k", &[("authorization", "AWS AK:c2ln")]).as_deref(), Some("InvalidRequest"));
        let old = "/b/k?AWSAccessKeyId=AK&Signature=x&Expires=9";
        assert_eq!(code(old, &[]), None);
        assert_eq!(code(&format!("{old}&retention"), &[]).as_deref(), Some("AccessDenied"));
        assert_eq!(code(&format!("{old}9999999"), &[]).as_deref(), Some("AuthorizationQueryParametersError"));
    }

    #[test]
    fn expiry_region_and_service_have_bounds() {
        for expires in ["0", "604801", "-1", "x"] {
            assert_eq!(
                code(&presigned(expires), &[]).as_deref(),
                Some("AuthorizationQueryParametersError"),
                "{expires}"
            );
        }
        for wrong in ["AK/20260101/eu-south-1/s3/aws4_request", "AK/20260101/eu-west-1/sts/aws4_request", "AK/x"] {
            let refused = code("/b/k", &[("authorization", &header(wrong, "host"))]);
            assert_eq!(refused.as_deref(), Some("AuthorizationHeaderMalformed"), "{wrong}");
        }
    }

    #[test]
    fn what_is_sent_is_signed_and_what_is_signed_is_sent() {
        let unsigned = [("authorization", &*header(SCOPE, "host")), ("x-amz-tagging", "a=b")];
        assert_eq!(code("/b/k", &unsigned).as_deref(), Some("AccessDenied"));
        let absent = [("authorization", &*header(SCOPE, "host;x-amz-tagging"))];
        assert_eq!(code("/b/k", &absent).as_deref(), Some("AccessDenied"));
        assert_eq!(
            code("/b/k", &[("authorization", &header(SCOPE, "x-amz-date")), ("x-amz-date", "d")]).as_deref(),
            Some("AccessDenied")
        );
    }

    #[test]
    fn words_between_stores_are_not_for_clients() {
        for name in [
            "x-minio-source-mtime",
            "x-minio-replication-ssec",
            "x-rustfs-a",
            "x-isthmus-origin",
            "x-amz-replication-status",
        ] {
            let signed = format!("host;{name}");
            let refused = code("/b/k", &[("authorization", &header(SCOPE, &signed)), (name, "v")]);
            assert_eq!(refused.as_deref(), Some("InvalidRequest"), "{name}");
        }
    }
}
