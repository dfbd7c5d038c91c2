//! The errors of the admin API: a code for programs, which decides the HTTP status, and a message for people.
use bytes::Bytes;
use hyper::StatusCode;
use isthmus_replicator::error::AdminError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage_object as object;
use storage_s3::admin::BodyError;
use storage_s3::admin::relay::RelayError;

/// The body of every error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The cause: an `ErrorCode`, or one of S3's codes, such as `SignatureDoesNotMatch`, if the request did not reach a route.
    #[schemars(with = "String")]
    pub code: ErrorCode,
    /// What failed and what to do. The wording may change between releases.
    pub message: String,
}

/// Why a route failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ErrorCode {
    /// A parameter or the body is missing, unknown or invalid.
    InvalidArgument,
    /// The caller lacks an action.
    AccessDenied,
    /// The store's configuration turns the admin API off.
    AdminApiDisabled,
    /// The request names something that does not exist.
    NotFound,
    /// This release has no such path.
    NoSuchRoute,
    /// The path exists only with other methods.
    MethodNotAllowed,
    /// The current state prevents the request.
    Conflict,
    /// A peer refused the request, or a grant between the sites is missing.
    NotGranted,
    /// The request body exceeds the limit.
    RequestTooLarge,
    /// The response could not be produced.
    InternalError,
    /// The replicator runs an older release without this route.
    NotImplemented,
    /// The drives, the journal or a peer cannot be used at the moment.
    Unavailable,
    /// No replicator took the command, so it had no effect.
    ReplicatorUnavailable,
    /// The replicator took the command and did not answer. It may have taken effect.
    OutcomeUnknown,
}

impl ErrorCode {
    /// Returns the HTTP status of a response with this code.
    pub fn status(self) -> StatusCode {
        match self {
            Self::InvalidArgument => StatusCode::BAD_REQUEST,
            Self::AccessDenied | Self::AdminApiDisabled => StatusCode::FORBIDDEN,
            Self::NotFound | Self::NoSuchRoute => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::Conflict | Self::NotGranted => StatusCode::CONFLICT,
            Self::RequestTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::InternalError => StatusCode::INTERNAL_SERVER_ERROR,
            Self::NotImplemented => StatusCode::NOT_IMPLEMENTED,
            Self::Unavailable | Self::ReplicatorUnavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
        }
    }
}

impl ApiError {
    pub(super) fn new(code: ErrorCode, message: impl ToString) -> ApiError {
        ApiError { code, message: message.to_string() }
    }

    pub(super) fn invalid(message: impl ToString) -> ApiError {
        ApiError::new(ErrorCode::InvalidArgument, message)
    }

    pub(super) fn denied(message: String) -> ApiError {
        ApiError { code: ErrorCode::AccessDenied, message }
    }

    pub(super) fn to_json(&self) -> Bytes {
        serde_json::json!(self).to_string().into()
    }
}

impl From<AdminError> for ApiError {
    fn from(error: AdminError) -> ApiError {
        let code = match error {
            AdminError::Invalid(_) => ErrorCode::InvalidArgument,
            AdminError::NotFound(_) => ErrorCode::NotFound,
            AdminError::Conflict(_) => ErrorCode::Conflict,
            AdminError::Denied(_) => ErrorCode::NotGranted,
            AdminError::Unavailable(_) => ErrorCode::Unavailable,
        };
        ApiError::new(code, error)
    }
}

impl From<object::Error> for ApiError {
    fn from(error: object::Error) -> ApiError {
        AdminError::from(error).into()
    }
}

impl From<RelayError> for ApiError {
    fn from(error: RelayError) -> ApiError {
        match error {
            RelayError::NoReplicator | RelayError::Busy => ApiError::new(ErrorCode::ReplicatorUnavailable, error),
            RelayError::Unanswered => ApiError::new(ErrorCode::OutcomeUnknown, error),
        }
    }
}

impl From<BodyError> for ApiError {
    fn from(error: BodyError) -> ApiError {
        match error {
            BodyError::TooLarge(_) => ApiError::new(ErrorCode::RequestTooLarge, error),
            BodyError::Invalid => ApiError::invalid(error),
        }
    }
}
