//! Why an operator's request, or a request to the store, has failed.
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

/// Whether the store knows an operation, but its release lacks the request whose name in JSON is `variant`.
///
/// Release 0.4.0 has no error code for that, and passes on the message of its decoder. Any other refusal is a failure.
pub fn is_unknown_request(error: &store::Error, variant: &str) -> bool {
    matches!(error, store::Error::Invalid(why) if why.contains(&format!("unknown variant `{variant}`")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::{Deserialize, Serialize};
    use storage_core::shared_buckets;
    use storage_model::version::VersionId;
    use storage_object::coordination::{self, AwaitedPeers};
    use storage_object::copies::RestoreSource;
    use storage_object::recovery_window;

    #[derive(Debug, Deserialize)]
    enum OldRequest {
        Usage,
    }

    /// Returns the answer of a store that does not know the request.
    fn refusal(request: &impl Serialize) -> store::Error {
        let error = serde_json::from_str::<OldRequest>(&serde_json::to_string(request).unwrap()).unwrap_err();
        store::Error::Invalid(format!("operation: {error}"))
    }

    #[test]
    fn the_requests_that_0_4_0_lacks_are_recognised_by_their_names() {
        let note = recovery_window::Request::NotePeerClock { site: "ams".into(), since_millis: 1, ahead_millis: 2 };
        let past = shared_buckets::Request::Past { bucket: "photos".into(), peer: "ams".into(), prefix: String::new() };
        for (error, variant) in [
            (refusal(&note), "note_peer_clock"),
            (refusal(&recovery_window::Request::PeerClock { site: "ams".into() }), "peer_clock"),
            (refusal(&coordination::Request::AwaitPeers { peers: AwaitedPeers::new() }), "AwaitPeers"),
            (refusal(&RestoreSource::Hidden { id: VersionId::NULL }), "Hidden"),
            (refusal(&past), "past"),
            (refusal(&shared_buckets::Request::ClearLengths { bucket: "photos".into() }), "clear_lengths"),
        ] {
            assert!(is_unknown_request(&error, variant), "{error}");
        }
    }

    #[test]
    fn another_refusal_does_not_count_as_an_old_store() {
        for why in ["missing field `site`", "unknown variant `note_peer_clock`, expected `peer_clock`"] {
            assert!(!is_unknown_request(&store::Error::Invalid(why.into()), "peer_clock"), "{why}");
        }
    }
}
