//! The error of joining, leaving and replication setup, by cause.
use isthmus_backend as store;
use isthmus_replicator::error::AdminError;

/// Why a command or a peer's request failed. The message is shown to the user, or sent to the peer as a refusal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Error {
    /// A value in the command or request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A peer, bucket, invitation or Site does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The state of one of the sites prevents the change, until an operator changes it.
    #[error("{0}")]
    Conflict(String),
    /// The other site lacks a permission or a consent, or failed to prove its identity.
    #[error("{0}")]
    Denied(String),
    /// The other site or a store runs a version that does not support the request, or whose response is not understood.
    #[error("{0}")]
    Unsupported(String),
    /// The other site cannot be reached.
    #[error("{0}")]
    Unreachable(String),
    /// The other site refused the request. It sends only a message, so the cause there is unknown.
    #[error("{site} says: {message}")]
    RefusedByPeer { site: String, message: String },
    /// The resource writer ([`super::Documents`]) did not make or allow a change.
    #[error("{0}")]
    Resources(String),
    /// The local store or a local file cannot be used.
    #[error("{0}")]
    Unavailable(String),
}

impl Error {
    /// Converts an error in reading or writing a local file, such as a certificate or an invitation.
    pub fn unavailable(error: impl ToString) -> Self {
        Error::Unavailable(error.to_string())
    }

    pub fn resources(error: anyhow::Error) -> Self {
        Error::Resources(format!("{error:#}"))
    }

    /// The error for a response of the wrong kind.
    pub fn unexpected_response(peer: &str) -> Self {
        Error::Unsupported(format!("{peer} sent an unexpected response; upgrade the older site"))
    }
}

impl From<store::Error> for Error {
    fn from(error: store::Error) -> Self {
        match AdminError::from(error) {
            AdminError::Invalid(message) => Error::Invalid(message),
            AdminError::NotFound(message) => Error::NotFound(message),
            AdminError::Conflict(message) => Error::Conflict(message),
            AdminError::Denied(message) => Error::Denied(message),
            AdminError::Unavailable(message) => Error::Unavailable(message),
        }
    }
}

/// Some methods of [`super::Documents`] return only the message.
impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}

impl From<Error> for AdminError {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        match error {
            Error::Invalid(_) => AdminError::Invalid(message),
            Error::NotFound(_) => AdminError::NotFound(message),
            Error::Conflict(_) | Error::Unsupported(_) | Error::Resources(_) => AdminError::Conflict(message),
            Error::Denied(_) | Error::RefusedByPeer { .. } => AdminError::Denied(message),
            Error::Unreachable(_) | Error::Unavailable(_) => AdminError::Unavailable(message),
        }
    }
}
