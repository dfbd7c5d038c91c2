//! Why an operator's request has failed.
use isthmus_backend as store;
use isthmus_journal as journal;

/// Why an admin request failed. Each variant holds the message for the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// A parameter is missing or invalid.
    #[error("{0}")]
    Invalid(String),
    /// The request names a rule, peer, bucket or other item that does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The current state prevents the request. Repeating it helps only after that state has changed.
    #[error("{0}")]
    Conflict(String),
    /// A permission is missing, at this site or at a peer.
    #[error("{0}")]
    Denied(String),
    /// The store, the journal, a link or a peer cannot be used at the moment. The request can be repeated.
    #[error("{0}")]
    Unavailable(String),
}

impl From<journal::Error> for AdminError {
    fn from(error: journal::Error) -> Self {
        AdminError::Unavailable(error.to_string())
    }
}

impl From<store::Error> for AdminError {
    fn from(error: store::Error) -> Self {
        use store::Error::*;
        let message = error.to_string();
        match error {
            NoSuchBucket(_) | NoSuchKey | NoSuchVersion | NoSuchUpload => AdminError::NotFound(message),
            Invalid(_) | InvalidBucketName { .. } => AdminError::Invalid(message),
            Unavailable(_) | Full | Corrupt(_) => AdminError::Unavailable(message),
            _ => AdminError::Conflict(message),
        }
    }
}
