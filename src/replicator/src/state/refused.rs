//! The error of the replicator's public admin methods, and the checks of names that its services share.
use isthmus_journal as journal;
use isthmus_routes::error::AdminError;
use isthmus_rule::Resources;

/// Why an admin command was rejected.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    /// The request is invalid, for example because it names something that does not exist.
    #[error("{0}")]
    Unknown(String),
    /// A temporary failure. Nothing was changed, and the command can be retried.
    #[error("{0}")]
    Unavailable(String),
}

impl From<journal::Error> for Refused {
    fn from(e: journal::Error) -> Self {
        Refused::Unavailable(e.to_string())
    }
}

impl From<AdminError> for Refused {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::Unavailable(message) => Refused::Unavailable(message),
            other => Refused::Unknown(other.to_string()),
        }
    }
}

/// Checks that a command names a configured Peer.
///
/// # Errors
/// Returns an error that lists the configured Peers.
pub(crate) fn check_peer(set: &Resources, peer: &str) -> Result<(), AdminError> {
    match set.far(peer) {
        Some(_) => Ok(()),
        None => Err(AdminError::NotFound(format!("peer {peer} not found; {}", existing(set.peer_names().collect())))),
    }
}

/// Lists the valid names, for the error about an unknown one.
pub(crate) fn existing(names: Vec<&String>) -> String {
    match names.len() {
        0 => "none is configured".to_string(),
        _ => format!("available: {}", isthmus_support::words::some_of(&names, ", ")),
    }
}
