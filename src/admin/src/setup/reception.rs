//! Decodes the requests of other sites, and passes each to its handler.
use super::failover::{batch, endpoint};
use super::message::{Answer, Question};
use super::replication::relay;
use super::users::{self, leak};
use super::{Error, LocalSite, audit, key_rotation, unknown_request};
use async_trait::async_trait;
use isthmus_peer::visit::{Reception, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::from_slice;

/// A request from another site.
enum Request {
    Users(users::Message),
    Buckets(batch::Request),
    Relay(relay::Offer),
    Endpoint(endpoint::Request),
    NewCa(key_rotation::Announcement),
    Batches(BatchesQuestion),
    LeakedKey(leak::Request),
    Question(Question),
}

/// Asks whether this site can publish changes in batches. A site on 0.4.0 orders a new rule only if it can.
#[derive(Deserialize)]
struct BatchesQuestion {
    publishes_batches: bool,
}

impl Request {
    /// Decodes a request by trying each type. The messages have no common tag, and an untagged enum of serde cannot read maps
    /// with numeric keys.
    fn decode(bytes: &[u8]) -> serde_json::Result<Request> {
        from_slice(bytes)
            .map(Request::Users)
            .or_else(|_| from_slice(bytes).map(Request::Buckets))
            .or_else(|_| from_slice(bytes).map(Request::Relay))
            .or_else(|_| from_slice(bytes).map(Request::Endpoint))
            .or_else(|_| from_slice(bytes).map(Request::NewCa))
            .or_else(|_| from_slice(bytes).map(Request::Batches))
            .or_else(|_| from_slice(bytes).map(Request::LeakedKey))
            .or_else(|_| from_slice(bytes).map(Request::Question))
    }
}

fn encode(answer: impl Serialize) -> Vec<u8> {
    serde_json::to_vec(&answer).expect("an answer has plain fields")
}

fn refusal(visitor: &Visitor, error: &Error) -> Answer {
    let why = error.to_string();
    tracing::info!(from = %visitor.from, why, "Refused a request from another site.");
    Answer::Refused(why)
}

#[async_trait]
impl Reception for LocalSite {
    async fn answer(&self, visitor: Visitor, request: Vec<u8>) -> Vec<u8> {
        self.peer_requests().respond(visitor, request).await
    }
}

/// The service that passes each request of another site to the service that handles it.
#[derive(Clone, Copy)]
pub(super) struct PeerRequests<'a> {
    pub(super) local: &'a LocalSite,
}

impl PeerRequests<'_> {
    pub(super) async fn respond(self, visitor: Visitor, request: Vec<u8>) -> Vec<u8> {
        let answer = match (Request::decode(&request), visitor.peer.as_ref().map(|it| &it.peer)) {
            (Ok(Request::Question(it)), _) => Ok(encode(self.answer_question(&visitor, it, &request).await)),
            (Ok(Request::Users(it)), Some(peer)) => self.local.users().answer_about_users(peer, it).await.map(encode),
            (Ok(Request::Buckets(it)), Some(peer)) => {
                self.local.readiness_check().describe_buckets(peer, it.describe_buckets).await.map(encode)
            }
            (Ok(Request::Relay(it)), Some(peer)) => {
                self.local.replication().answer_relay_offer(peer, &it).await.map(encode)
            }
            (Ok(Request::Endpoint(it)), Some(peer)) => {
                self.local.readiness_check().compare_endpoint(peer, &it.compare_endpoint).await.map(encode)
            }
            (Ok(Request::NewCa(it)), Some(peer)) => {
                self.local.peer_cas().answer_announcement(peer, &it).await.map(encode)
            }
            (Ok(Request::Batches(it)), Some(_)) => {
                Ok(encode(it.publishes_batches && self.local.store.external().is_none()))
            }
            (Ok(Request::LeakedKey(it)), Some(peer)) => {
                self.local.users().answer_about_key(peer, it.leaked_access_key).await.map(encode)
            }
            (Err(_), _) | (_, None) => Ok(encode(refusal(&visitor, &unknown_request()))),
        };
        // Peers repeat these requests in the background, so their errors are not logged here.
        answer.unwrap_or_else(|error| encode(Answer::Refused(error.to_string())))
    }

    async fn answer_question(self, visitor: &Visitor, question: Question, request: &[u8]) -> Answer {
        let line = audit::begin(self.local, visitor, &question);
        let answer = match (question, &visitor.peer) {
            (Question::Join { proof, me, clock_millis }, None) => {
                self.local.joining().welcome(visitor, &proof, me, clock_millis).await
            }
            (Question::Ring { proof }, None) => self.local.joining().here(&visitor.channel, &proof),
            (Question::Offer { bucket, proposal, .. }, Some(peer)) => {
                self.local.replication().take(&peer.peer, &bucket, proposal).await
            }
            (Question::SendBack { bucket, proposal }, Some(peer)) => {
                self.local.replication().send_back(&peer.peer, &bucket, proposal).await
            }
            (Question::Describe { bucket, ignores_version_deletes }, Some(peer)) => {
                self.local.replication().describe(&peer.peer, &bucket, ignores_version_deletes).await
            }
            (Question::Compare { salt, fingerprints }, Some(peer)) => {
                self.local.readiness_check().compare(&peer.peer, &salt, &fingerprints).await
            }
            (Question::Manager { bucket, terms }, Some(peer)) => {
                self.local.rule_editor().name_manager(&peer.peer, &bucket, &terms).await
            }
            (Question::Leave, Some(peer)) => self.local.joining().let_go(&peer.peer).await,
            _ => Err(unknown_request()),
        };
        let mut answer = answer.unwrap_or_else(|error| refusal(visitor, &error));
        if let Answer::Done { files } = &mut answer
            && !files.is_empty()
        {
            self.local.replication().finish_for_peer(request, files).await;
        }
        if let Some(line) = line {
            audit::finish(line, &answer);
        }
        answer
    }
}
