//! Classifies the errors of an S3 endpoint by the sender's reaction: retry, stop and probe the target, or park the version
//! for an operator.
use aws_sdk_s3::error::{DisplayErrorContext, ProvideErrorMetadata, SdkError};
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use isthmus_report::ReasonCode;

/// Why a request to an external S3 target failed. The sender handles each variant differently.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The endpoint could not be reached, or the connection broke. The request may or may not have taken effect.
    #[error("the S3 endpoint cannot be reached: {0}")]
    Unreachable(String),
    /// The request timed out after it was sent. It may or may not have taken effect.
    #[error("the S3 endpoint did not answer in time: {0}")]
    Silent(String),
    /// The endpoint is throttling requests or failing temporarily. The same request may succeed later.
    #[error("the S3 endpoint is busy or failing: {0}")]
    Busy(String),
    /// The request took effect, but the response is not valid S3.
    #[error("the S3 endpoint's response is invalid: {0}")]
    Unreadable(String),
    /// Nothing can be sent to the bucket until an operator fixes a problem. Contains the reason code and how to fix it.
    #[error("{reason}: {message}")]
    Unfit { reason: ReasonCode, message: String },
    /// The key, version or upload does not exist.
    #[error("not found")]
    NotFound,
    /// Access was denied. This may be temporary, because new permissions can take minutes to propagate.
    #[error("the S3 endpoint denied access: {0}")]
    Denied(String),
    /// The endpoint rejected the request permanently, so retrying will not help.
    #[error("the S3 endpoint rejected the request: {0}")]
    Refused(String),
    /// The bytes to send could not be read from this site's store.
    #[error("cannot read from the local store: {0}")]
    Body(String),
}

impl Error {
    /// Returns the error for a bucket to which nothing can be sent. `message` says how to fix it.
    pub fn unfit(reason: ReasonCode, message: impl Into<String>) -> Error {
        Error::Unfit { reason, message: message.into() }
    }

    /// Returns the reason code of an [`Error::Unfit`], and `None` for any other error.
    pub fn unfit_reason(&self) -> Option<&ReasonCode> {
        let Error::Unfit { reason, .. } = self else { return None };
        Some(reason)
    }

    /// Whether this is an [`Error::Unfit`] with this reason code.
    pub fn is_unfit_for(&self, reason: ReasonCode) -> bool {
        self.unfit_reason() == Some(&reason)
    }

    /// Whether the credentials are missing, invalid or expired.
    pub fn is_about_credentials(&self) -> bool {
        matches!(
            self.unfit_reason(),
            Some(ReasonCode::CredentialsMissing | ReasonCode::CredentialsInvalid | ReasonCode::CredentialsExpired)
        )
    }

    /// Whether the error affects the entire target rather than one version. The link then pauses until a health check
    /// succeeds.
    pub fn is_of_target(&self) -> bool {
        matches!(self, Error::Unreachable(_) | Error::Silent(_) | Error::Unfit { .. })
    }

    /// Whether the endpoint rejected the request permanently with this HTTP status. [`Error::Refused`] keeps the
    /// server's response only as the text that [`judge`] formats.
    pub(crate) fn is_refused_with(&self, status: u16) -> bool {
        matches!(self, Error::Refused(response) if response.starts_with(&format!("HTTP {status}")))
    }
}

/// Converts an error of the SDK.
pub(super) fn of<E>(e: SdkError<E, HttpResponse>) -> Error
where
    E: ProvideErrorMetadata + std::error::Error + 'static,
{
    match &e {
        SdkError::ServiceError(context) => {
            let (error, status) = (context.err(), context.raw().status().as_u16());
            judge(status, error.code().unwrap_or_default(), error.message().unwrap_or_default())
        }
        SdkError::ResponseError(context) if context.raw().status().as_u16() < 500 => {
            Error::Unreachable(format!("{}", DisplayErrorContext(&e)))
        }
        SdkError::ResponseError(context) => judge(context.raw().status().as_u16(), "", ""),
        SdkError::TimeoutError(_) => Error::Silent(root(&e)),
        SdkError::DispatchFailure(failure) if failure.is_timeout() => Error::Silent(root(&e)),
        SdkError::ConstructionFailure(_) => Error::Refused(format!("{}", DisplayErrorContext(&e))),
        other => {
            let text = format!("{}", DisplayErrorContext(other));
            if is_about_credential_providers(&text) {
                credentials_missing(&text)
            } else {
                Error::Unreachable(root(other))
            }
        }
    }
}

/// The innermost cause, usually from the socket or TLS.
pub(super) fn root(e: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = e;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}

/// Whether the AWS SDK failed because no provider had credentials. The SDK reports that as an opaque dispatch failure.
fn is_about_credential_providers(sdk_message: &str) -> bool {
    sdk_message.contains("redential")
}

pub(super) fn credentials_missing(text: &str) -> Error {
    let message = format!("no credentials were found; set credentialsSecretRef, or the AWS environment: {text}");
    Error::unfit(ReasonCode::CredentialsMissing, message)
}

/// Maps an HTTP status, an S3 error code and its message to an error.
pub(super) fn judge(status: u16, code: &str, message: &str) -> Error {
    let said = match (code, message) {
        ("", "") => format!("HTTP {status}"),
        (code, "") => format!("HTTP {status} {code}"),
        (code, message) => format!("HTTP {status} {code}: {message}"),
    };
    let unfit = |reason: ReasonCode, hint: &str| Error::unfit(reason, format!("{hint} ({said})"));
    match (status, code) {
        (
            _,
            "InvalidAccessKeyId"
            | "SignatureDoesNotMatch"
            | "InvalidToken"
            | "AuthFailure"
            | "AuthenticationFailed"
            | "UnrecognizedClientException",
        ) => unfit(ReasonCode::CredentialsInvalid,
            "the endpoint rejected the access key or secret key; correct the credentials",
        ),
        (_, "ExpiredToken" | "TokenRefreshRequired" | "ExpiredTokenException") => {
            unfit(ReasonCode::CredentialsExpired, "the credentials have expired; renew them")
        }
        (_, "RequestTimeTooSkewed") => {
            unfit(ReasonCode::ClockSkewed, "the clocks of this machine and the endpoint differ too much; check time synchronization (NTP)")
        }
        (_, "NoSuchBucket") => {
            unfit(ReasonCode::TargetBucketNotFound, "the bucket does not exist at the endpoint; create it with versioning enabled")
        }
        (_, "ContainerNotFound") => unfit(ReasonCode::TargetBucketNotFound, "the container does not exist; create it"),
        (_, "KeyBasedAuthenticationNotPermitted") => unfit(ReasonCode::AccessDenied,
            "the storage account does not accept account keys; allow shared key access, or use a user delegation SAS token",
        ),
        (_, "AccountIsDisabled" | "AccountProblem" | "AllAccessDisabled" | "UserSuspended") => {
            unfit(ReasonCode::AccessDenied, "the account is disabled; check its subscription and billing")
        }
        // A new bucket is redirected until all of the service knows it, so the request is retried at the usual endpoint.
        (307, _) | (_, "TemporaryRedirect") => Error::Busy(said),
        (_, "AuthorizationHeaderMalformed" | "PermanentRedirect") | (301, _) => {
            unfit(ReasonCode::WrongRegion, "the bucket is in another region; correct the region setting")
        }
        (
            _,
            "SlowDown"
            | "Throttling"
            | "ThrottlingException"
            | "RequestLimitExceeded"
            | "ServiceUnavailable"
            | "InternalError"
            | "RequestTimeout"
            | "OperationAborted"
            | "ConditionalRequestConflict"
            | "IncompleteBody"
            // No space: nothing is wrong with the version itself.
            | "QuotaExceeded"
            | "XMinioStorageFull"
            | "XMinioAdminBucketQuotaExceeded"
            | "InsufficientStorage",
        )
        | (408 | 425 | 429, _)
        | (500..=599, _)
            if status != 501 =>
        {
            Error::Busy(said)
        }
        (200..=299, _) => Error::Unreadable(said),
        (404, _) => Error::NotFound,
        // The answer to HEAD has no code.
        (403, "AccessDenied" | "AuthorizationFailure" | "AuthorizationPermissionMismatch" | "") => Error::Denied(said),
        _ => Error::Refused(said),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn answers_are_told_apart_by_what_is_done_about_them() {
        let unfit = |e: Error| if let Error::Unfit { reason, .. } = e { reason.to_string() } else { panic!("{e}") };
        assert_eq!(unfit(judge(403, "InvalidAccessKeyId", "")), "CredentialsInvalid");
        assert_eq!(unfit(judge(400, "ExpiredToken", "x")), "CredentialsExpired");
        assert_eq!(unfit(judge(404, "NoSuchBucket", "")), "TargetBucketNotFound");
        for (status, code) in
            [(503, "SlowDown"), (500, ""), (429, ""), (400, "RequestTimeout"), (409, "OperationAborted")]
        {
            assert_matches!(judge(status, code, ""), Error::Busy(_), "{status} {code}");
        }
        // A fresh bucket is not known everywhere yet.
        assert_matches!(judge(307, "TemporaryRedirect", ""), Error::Busy(_));
        assert_eq!(unfit(judge(301, "PermanentRedirect", "")), "WrongRegion");
        for code in ["AccessDenied", ""] {
            assert_matches!(judge(403, code, ""), Error::Denied(_), "{code}");
        }
        for (status, code) in [(400, "EntityTooSmall"), (501, "NotImplemented"), (400, "MetadataTooLarge")] {
            assert_matches!(judge(status, code, ""), Error::Refused(_), "{status} {code}");
        }
        assert_eq!(judge(404, "NoSuchVersion", ""), Error::NotFound);
    }

    #[test]
    fn the_status_of_a_rejection_is_recognized() {
        assert!(judge(405, "", "").is_refused_with(405));
        assert!(judge(412, "PreconditionFailed", "it exists").is_refused_with(412));
        assert!(!judge(400, "InvalidArgument", "HTTP 405").is_refused_with(405));
    }

    #[test]
    fn missing_credentials_are_recognized_in_the_message_of_the_sdk() {
        assert!(is_about_credential_providers("dispatch failure: other: the credential provider was not enabled"));
        assert!(!is_about_credential_providers("dispatch failure: io error: Connection refused"));
        assert!(credentials_missing("no provider").is_about_credentials());
    }
}
