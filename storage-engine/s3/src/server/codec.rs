//! Configures and calls `s3s`, and keeps the errors that it would lose.
//!
//! `s3s` cannot write an error with a control character, and it removes the error document from the response to HEAD. The gate
//! needs that document to throttle failed logins, to doubt a missing key and to write the audit log. Every error that is
//! returned to `s3s` must therefore pass [`returned`].
use super::gate::refused;
use crate::request::document::DOCUMENT_BYTES_MAX;
use crate::text::printable;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{Method, StatusCode};
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{Body, HttpError, HttpRequest, HttpResponse, S3, S3Error, S3ErrorCode, s3_error};
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

tokio::task_local! {
    static HEAD: RefCell<HeadProgress>;
}

/// How far a HEAD request has got within `s3s`.
#[derive(Default)]
enum HeadProgress {
    #[default]
    Received,
    /// `s3s` has accepted the time of the signature, and has asked for the secret key.
    Verifying,
    Failed(S3ErrorCode),
}

/// Begins a service for `operations`, without authentication and authorization.
pub fn builder(operations: impl S3) -> S3ServiceBuilder {
    let mut config = S3Config::default();
    config.xml_max_body_size = DOCUMENT_BYTES_MAX;
    // Forms are served by `html_form`. s3s would hold their files in memory.
    (config.post_object_max_file_size, config.form_max_fields_size) = (0, 0);
    // The operations and the routes limit their own bodies, and `pace` limits chunks.
    (config.put_object_max_size, config.custom_route_max_body_size) = (None, None);
    config.aws_chunked_stream_max_chunk_size = usize::MAX;
    // `auth::admit` allows this version only in presigned URLs.
    config.enable_sig_v2 = true;
    // The operations must see whether the client has stated a length.
    config.normalize_content_length = false;
    // As in S3, the parameter `x-id` does not choose the operation.
    config.operation_id_routing = false;

    let mut builder = S3ServiceBuilder::new(operations);
    builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
    builder
}

/// Passes a request to `s3s`. Every error response has a document with its code, which hyper omits for HEAD.
pub async fn call(service: &S3Service, request: HttpRequest) -> Result<HttpResponse, HttpError> {
    if request.method() != Method::HEAD {
        return service.call(request).await.or_else(|_| refused(unwritable()));
    }

    let signed_at = request.headers().get("x-amz-date").cloned();
    let is_presigned = !request.headers().contains_key(AUTHORIZATION);
    let head = async { (service.call(request).await, HEAD.with(RefCell::take)) };
    let (response, progress) = Box::pin(HEAD.scope(RefCell::default(), head)).await;
    let Ok(mut response) = response else { return refused(unwritable()) };
    let has_lost_document = response.body().bytes().is_some_and(|document| document.is_empty());
    if response.status().as_u16() >= 400 && has_lost_document {
        let code = progress.error_code(response.status(), is_presigned, signed_at.as_ref());
        *response.body_mut() = Body::from(format!("<Error><Code>{}</Code></Error>", code.as_str()));
    }
    Ok(response)
}

/// Prepares an error for being returned to `s3s`.
pub fn returned(mut error: S3Error) -> S3Error {
    if let Some(message) = error.message() {
        error.set_message(printable(message));
    }
    _ = HEAD.try_with(|head| head.replace(HeadProgress::Failed(error.code().clone())));
    error
}

/// Notes that `s3s` is about to compare the signature of the current request.
pub fn note_verification() {
    _ = HEAD.try_with(|head| head.replace(HeadProgress::Verifying));
}

/// The error for a request that `s3s` has refused with a message that it cannot write.
pub fn unwritable() -> S3Error {
    s3_error!(InvalidArgument, "An invalid part of the request contains a control character.")
}

impl HeadProgress {
    /// Returns the code of the error with which the request has ended. Those of `s3s` itself are inferred from the status.
    fn error_code(self, status: StatusCode, is_presigned: bool, signed_at: Option<&HeaderValue>) -> S3ErrorCode {
        match (self, status) {
            (Self::Failed(code), _) => code,
            (Self::Received, StatusCode::FORBIDDEN) if is_presigned => S3ErrorCode::AccessDenied,
            (Self::Received, StatusCode::FORBIDDEN) if signed_at.is_some_and(is_skewed) => {
                S3ErrorCode::RequestTimeTooSkewed
            }
            (_, StatusCode::FORBIDDEN) => S3ErrorCode::SignatureDoesNotMatch,
            (_, StatusCode::NOT_IMPLEMENTED) => S3ErrorCode::NotImplemented,
            _ if status.is_server_error() => S3ErrorCode::InternalError,
            _ => S3ErrorCode::InvalidRequest,
        }
    }
}

/// Whether `s3s`, which reads the system clock, refuses this time of a signature.
fn is_skewed(signed_at: &HeaderValue) -> bool {
    let skew_max = Duration::from_secs(S3Config::default().presigned_url_max_skew_time_secs.into());
    let time = signed_at.to_str().ok().and_then(|text| text.parse::<jiff::Timestamp>().ok());
    time.is_some_and(|time| jiff::Timestamp::now().duration_since(time).unsigned_abs() > skew_max)
}
