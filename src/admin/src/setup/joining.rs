//! Connects two sites as peers, and separates them again. `invite` has the handshake, `token` its secret, `by_file` joins
//! without a command, and `leave` removes a peer.
mod by_file;
mod invite;
mod leave;
pub mod token;

use super::LocalSite;
use std::path::PathBuf;
use std::sync::Mutex;
use token::Secret;

/// The service that adds and removes peers.
#[derive(Clone, Copy)]
pub struct Joining<'a> {
    pub(super) local: &'a LocalSite,
}

/// The state of [`Joining`]: the invitations that this site has issued, and the one that it is using.
pub struct Invitations {
    /// The directory of pending invitations.
    directory: PathBuf,
    /// The secret of the token that this site is currently joining with. The inviting site must prove that it knows
    /// this secret when it connects back.
    expected: Mutex<Option<Secret>>,
}

impl Invitations {
    pub fn in_directory(directory: PathBuf) -> Self {
        Invitations { directory, expected: Mutex::default() }
    }
}
