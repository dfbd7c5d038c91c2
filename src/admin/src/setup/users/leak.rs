//! Asks the peers whether they still accept a leaked access key, for `isthmus key revoke`.
//!
//! Every peer may ask, because a site that has stopped sharing accounts keeps them. The answer names no other key.
use super::Users;
use crate::setup::error::Error;
use crate::setup::{bytes, unexpected};
use futures::future::join_all;
use isthmus_rule::PeerDoc;
use isthmus_rule::site_replication::members;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use storage_services::account::sharing;

/// How long a peer may take to answer.
pub const ANSWER_MAX: Duration = Duration::from_secs(8);

/// The question to a peer.
#[derive(Serialize, Deserialize)]
pub(in crate::setup) struct Request {
    pub(in crate::setup) leaked_access_key: String,
}

/// What a site says about a leaked key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KeyAcceptance {
    /// Whether an access key of that name is valid at the site.
    pub accepts_key: bool,
    /// How many keys are valid there that were created with it.
    pub issued_keys: usize,
    /// Whether the site takes accounts from others, so that a revocation may still reach it.
    pub takes_accounts: bool,
    /// Whether the site uses an external store, whose keys isthmus neither shares nor sees.
    pub is_external: bool,
    /// The sites that get shared accounts from it. The admin API lists only those that are not peers of its own site.
    pub relays_to: Vec<String>,
}

/// A peer's answer about a leaked key, or the reason why there is none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyAtPeer {
    pub peer: String,
    /// Absent if the peer did not answer.
    pub answer: Option<KeyAcceptance>,
    /// Why the peer did not answer.
    pub error: Option<String>,
}

impl Users<'_> {
    /// Asks all peers at once.
    pub(in crate::setup) async fn key_at_peers(self, access_key: &str) -> Result<Vec<KeyAtPeer>, Error> {
        let peers = Vec::from_iter(self.local.rules.borrow().peers.values().map(PeerDoc::without_grants));
        let own = self.local.own()?.site_id;
        let mut calls = Vec::new();
        for peer in &peers {
            calls.push(tokio::time::timeout(ANSWER_MAX, self.ask_about_key(peer, access_key)));
        }
        let answers = join_all(calls).await;

        let mut all = Vec::new();
        for (peer, answer) in peers.iter().zip(answers) {
            let late = |_| Err(Error::Unreachable(format!("{} did not answer", peer.name)));
            let (answer, error) = match answer.unwrap_or_else(late) {
                Ok(mut answer) => {
                    let is_asked = |site: &String| *site == own || peers.iter().any(|peer| peer.site_id == *site);
                    answer.relays_to.retain(|site| !is_asked(site));
                    (Some(answer), None)
                }
                Err(error) => (None, Some(error.to_string())),
            };
            all.push(KeyAtPeer { peer: peer.name.clone(), answer, error });
        }
        Ok(all)
    }

    async fn ask_about_key(self, peer: &PeerDoc, access_key: &str) -> Result<KeyAcceptance, Error> {
        let answer = self.local.exchange(peer, bytes(&Request { leaked_access_key: access_key.into() })).await?;
        serde_json::from_slice::<Reply>(&answer).map(|reply| reply.key).map_err(|_| unexpected(&answer, &peer.name))
    }

    /// Answers a peer's question.
    pub(in crate::setup) async fn answer_about_key(self, peer: &str, access_key: String) -> Result<Reply, Error> {
        if self.local.store.external().is_some() {
            return Ok(Reply { key: KeyAcceptance { is_external: true, ..KeyAcceptance::default() } });
        }
        // The store reads all its keys, and a peer must not probe for their names quickly.
        self.wait_to_compare().await;
        let request = sharing::Request::Leaked { access_key: access_key.clone() };
        let Some(sharing::Response::ValidKeys(mut valid)) = self.share(request).await? else {
            return Err(Error::unexpected_response("its store"));
        };
        let accepts_key = valid.remove(&access_key);

        let doc = self.local.peer(peer)?;
        let mut members = members(&self.local.rules.borrow(), &self.local.site);
        members.retain(|member| member.accounts);
        let copies_users = doc.take_users && !doc.suspend;
        let takes_accounts = copies_users || members.iter().any(|member| member.receives && !member.is_suspended);
        // Only a site that shares the accounts may learn who else does.
        let is_member = members.iter().any(|member| member.peer == peer);
        members.retain(|member| is_member && member.sends);
        let relays_to = members.into_iter().map(|member| member.site_id).collect();
        let issued_keys = valid.len();
        Ok(Reply { key: KeyAcceptance { accepts_key, issued_keys, takes_accounts, is_external: false, relays_to } })
    }
}

/// The answer to a [`Request`]. Without its required field, a refusal would be read as a site that accepts no key.
#[derive(Serialize, Deserialize)]
pub(in crate::setup) struct Reply {
    key: KeyAcceptance,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_have_their_golden_encoding_and_a_refusal_is_not_an_answer() {
        assert_eq!(bytes(&Request { leaked_access_key: "AK".into() }), br#"{"leaked_access_key":"AK"}"#);
        let golden = r#"{"key":{"accepts_key":true,"issued_keys":2,"takes_accounts":true,"is_external":false,"relays_to":["waw"]}}"#;
        let reply: Reply = serde_json::from_str(golden).unwrap();
        assert_eq!(bytes(&reply), golden.as_bytes());
        assert!(serde_json::from_str::<Reply>(r#"{"refused":"the store is unavailable"}"#).is_err());
    }
}
