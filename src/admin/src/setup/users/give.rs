//! Answers the peers that ask for the users of this site.
use super::Users;
use crate::setup::error::Error;
use isthmus_rule::PeerDoc;
use storage_services::account::sharing::{Poll, Request, Response, Update};

impl Users<'_> {
    /// Answers a peer's poll.
    pub(super) async fn answer_poll(self, name: &str, poll: Poll) -> Result<Update, Error> {
        match self.share(Request::Give { peer: self.receiver(name)?.site_id, poll }).await? {
            Some(Response::Update(update)) => Ok(update),
            _ => Err(Error::unexpected_response("the store")),
        }
    }

    /// Returns a peer, if it may have the users of this site.
    fn receiver(self, peer: &str) -> Result<PeerDoc, Error> {
        let doc = self.local.peer(peer)?;
        let own = self.local.own()?.site_id;
        if !doc.give_users {
            return Err(Error::Denied(format!(
                "{own} does not share its users with {peer}; at {own}, run: isthmus peer allow {peer} give-users"
            )));
        }
        if doc.suspend {
            return Err(Error::Denied(format!("{peer} is suspended at {own}")));
        }
        Ok(doc)
    }
}
