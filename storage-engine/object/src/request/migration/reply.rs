//! Reads a response of the old store, and decides whether an error concerns the client's request or the migration itself.
use super::client::{OldRequest, OldResponse, SendError};
use super::xml;
use crate::Body;
use hyper::{HeaderMap, Method, StatusCode};
use storage_core::listen::{ReadError, read_limited};

/// The header that marks a forwarded request. Such a request is never forwarded again.
pub const LOOP_HEADER: &str = "x-migration-forwarded";
/// The error code for a request that would be forwarded a second time.
pub const LOOP_CODE: &str = "XIsthmusForwardingLoop";
/// The largest XML response. It is enough for a listing of 1,000 percent-encoded keys with their metadata.
const DOCUMENT_BYTES_MAX: usize = 16 << 20;

/// A successful response.
#[derive(Default)]
pub struct Reply {
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// The XML body, or empty.
    pub document: String,
    /// The body of GetObject.
    pub data: Option<Body>,
}

impl Reply {
    pub fn header(&self, name: &str) -> Option<&str> {
        header(&self.headers, name)
    }
}

/// Why a forwarded request has failed.
#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    /// The old store's answer to the client's request, such as `NoSuchKey`.
    #[error("the old store answered {status} {code}: {message}")]
    Refused { status: StatusCode, code: String, message: String, headers: Box<HeaderMap> },
    /// The migration's settings are wrong. The request had no effect.
    #[error("{0}")]
    Setup(String),
    /// The request had no effect, and may succeed later.
    #[error("{0}")]
    Busy(String),
    /// The request may have taken effect.
    #[error("{0}")]
    Unknown(String),
}

impl ForwardError {
    /// Whether the old store has refused the client's request with this status.
    pub fn is(&self, wanted: StatusCode) -> bool {
        matches!(self, ForwardError::Refused { status, .. } if *status == wanted)
    }
}

impl From<SendError> for ForwardError {
    fn from(SendError { message, is_unsent }: SendError) -> ForwardError {
        if is_unsent { ForwardError::Busy(message) } else { ForwardError::Unknown(message) }
    }
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

/// Reads the response to `request`, except for object data.
pub(super) async fn read(request: &OldRequest, response: OldResponse) -> Result<Reply, ForwardError> {
    let OldResponse { status, headers, body } = response;
    // A proxy's page says nothing about an object. An object can be HTML too, but then the response has S3's headers.
    let is_html = header(&headers, "content-type").is_some_and(|kind| kind.starts_with("text/html"));
    if is_html && !headers.contains_key("x-amz-request-id") && !headers.contains_key("etag") {
        return Err(not_s3(status));
    }
    let is_option = |name: &String| name == "versionId" || name == "partNumber" || name.starts_with("response-");
    let is_get = request.method == Method::GET;
    if status.is_success() && is_get && !request.key.is_empty() && request.query.keys().all(is_option) {
        return Ok(Reply { status, headers, document: String::new(), data: Some(body) });
    }
    let bytes = read_limited(body, DOCUMENT_BYTES_MAX).await.map_err(|error| match error {
        ReadError::TooLarge => not_s3(status),
        ReadError::Failed(error) => ForwardError::Unknown(format!("the old store's response broke off: {error}")),
    })?;
    let document = String::from_utf8_lossy(&bytes).trim_start().to_owned();
    let needs_document = is_get
        || request.method == Method::POST && !request.query.contains_key("restore")
        || request.headers.contains_key("x-amz-copy-source");
    match xml::root(&document) {
        // A copy or the completion of an upload can fail after its status was sent.
        root if root == "Error" || !status.is_success() => Err(classify(request, status, headers, &document)),
        "" | "html" if needs_document || !document.is_empty() => Err(not_s3(status)),
        _ => Ok(Reply { status, headers, document, data: None }),
    }
}

fn not_s3(status: StatusCode) -> ForwardError {
    ForwardError::Unknown(format!("the old store's response ({status}) is not valid S3; check its URL and any proxy"))
}

fn classify(request: &OldRequest, status: StatusCode, headers: HeaderMap, document: &str) -> ForwardError {
    // A response to HEAD has no body, but MinIO puts the code into a header.
    let code = xml::text(document, "Code").or_else(|| header(&headers, "x-minio-error-code").map(str::to_owned));
    let code = code.unwrap_or_default();
    let message = xml::text(document, "Message").unwrap_or_default();
    let said = format!("the old store answered {} {code}", status.as_u16());
    let setup = |remedy: &str| ForwardError::Setup(format!("{said}; {remedy}"));
    let is_protected = request.headers.keys().any(|name| name.ends_with("-customer-key"))
        || request.method == Method::PUT && request.query.contains_key("retention")
        || message.to_ascii_lowercase().contains("object lock");
    let status = match (status.as_u16(), code.as_str()) {
        (_, LOOP_CODE) => return setup("the migration's URL leads to a store that forwards this bucket too"),
        (_, "NoSuchBucket") => return setup("the old bucket must exist until the cutover"),
        (_, "RequestTimeTooSkewed") => return setup("synchronize the clocks of both stores"),
        (301 | 302 | 307 | 308, _) | (_, "AuthorizationHeaderMalformed" | "InvalidRegion") => {
            return setup("check the migration's URL and region");
        }
        (403, "AccessDenied" | "") if is_protected => status,
        (304, _) | (403, "InvalidObjectState" | "QuotaExceeded") => status,
        (401 | 403, _) | (_, "ExpiredToken" | "InvalidToken" | "InvalidTokenId" | "TokenRefreshRequired") => {
            return setup("the migration's credentials are wrong, have expired or lack a permission; replace them");
        }
        (429, _) | (503, "SlowDown" | "XMinioServerNotInitialized") => return ForwardError::Busy(said),
        (_, "") if request.method != Method::HEAD => return not_s3(status),
        (200, "PreconditionFailed") => StatusCode::PRECONDITION_FAILED,
        (200, "InvalidPart" | "InvalidPartOrder" | "EntityTooSmall") => StatusCode::BAD_REQUEST,
        (400..=499 | 501 | 507, _) => status,
        _ => return ForwardError::Unknown(said),
    };
    ForwardError::Refused { status, code, message, headers: Box::new(headers) }
}
