//! Answers the peers that ask for the users of this site.
use super::Message;
use crate::joining::Joining;
use crate::joining::error::Error;
use crate::joining::message::{Answer, Question};
use crate::joining::verdict::Difference;
use crate::peer::visit::{CALL_MAX, Visitor};
use crate::rule::PeerDoc;
use crate::store::AccountRequest;
use storage_engine::account::sharing::{Request, Response};
use storage_engine::s3::provision::settings::{Fingerprint, FingerprintKind};

impl Joining {
    /// Answers a peer's poll. Returns `None` for any other request, and if the local store is too old for polls.
    pub(in crate::joining) async fn answer_account_poll(&self, visitor: &Visitor, question: &[u8]) -> Option<Vec<u8>> {
        let name = &visitor.peer.as_ref()?.peer;
        let Ok(Message::AccountPoll(poll)) = serde_json::from_slice(question) else { return None };
        let given = async { self.share(Request::Give { peer: self.receiver(name)?.site_id, poll }).await };
        match given.await {
            Ok(Some(Response::Update(update))) => Some(Message::AccountUpdate(update).to_bytes()),
            Ok(_) => None,
            Err(error) => serde_json::to_vec(&Answer::Refused(error.to_string())).ok(),
        }
    }

    /// Answers a peer on an earlier release, which takes all users in one message.
    pub(in crate::joining) async fn give_users(&self, name: &str) -> Result<Answer, Error> {
        let doc = self.receiver(name)?;
        let has_marker = match self.share(Request::Marker { peer: doc.site_id.clone() }).await? {
            Some(Response::Marker(policy)) => self.has_policy(&doc, policy).await,
            _ => None,
        };
        let accounts = match self.share(Request::Offer { peer: doc.site_id, has_marker }).await? {
            Some(Response::Offer(accounts)) => Some(accounts),
            _ => self.administration()?.administer(AccountRequest::Export).await?.export,
        };
        let unreadable =
            || Error::Unavailable("the store's users cannot be read at the moment; try again later".into());
        accounts.map(Answer::Users).ok_or_else(unreadable)
    }

    /// Asks whether a peer has a policy of this name. Returns `None` if it does not say.
    async fn has_policy(&self, peer: &PeerDoc, name: String) -> Option<bool> {
        let fingerprints = vec![Fingerprint { kind: FingerprintKind::Policy, name, digest: None }];
        let question = Question::Compare { salt: String::new(), fingerprints };
        let Ok(Ok(Answer::Compared(states))) = tokio::time::timeout(CALL_MAX, self.ask(peer, &question)).await else {
            return None;
        };
        Some(states.iter().all(|(_, state)| *state != Difference::Missing))
    }

    /// Returns a peer, if it may have the users of this site.
    fn receiver(&self, peer: &str) -> Result<PeerDoc, Error> {
        let doc = self.peer(peer)?;
        let own = self.own()?.site_id;
        if !doc.give_users {
            return Err(Error::Denied(format!(
                "{own} does not share its users with {peer}; set `giveUsers: Enabled` in Peer {peer} at {own}"
            )));
        }
        if doc.suspend {
            return Err(Error::Denied(format!("{peer} is suspended at {own}")));
        }
        Ok(doc)
    }
}
