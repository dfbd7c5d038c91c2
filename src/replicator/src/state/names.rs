//! The checks of the names in a command, which several services share.
use crate::error::AdminError;
use isthmus_rule::Resources;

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
