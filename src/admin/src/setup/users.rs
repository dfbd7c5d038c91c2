//! Copies the users that were created with the CLI at a peer, if that peer has `giveUsers` and this site has
//! `takeUsers` enabled.
//!
//! The receiving site polls, so a peer can never push users. The two stores decide what to send, and this module carries
//! their messages. The local store keeps the copies while the peer is unreachable. `give` answers the polls.
//! `namesakes` compares the users of two sites, whether or not they share them.
mod give;
pub mod leak;
mod namesakes;

use super::error::Error;
use super::{LocalSite, bytes, unexpected};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use isthmus_backend::{AccountRequest, Administration};
use isthmus_rule::PeerDoc;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::poll_interval;
use storage_core::worker::{self, Worker};
use storage_services::account::sharing::{Poll, Request, Response, Update};
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The polling interval, and therefore how long a key that was removed at a peer still works here.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The most polls of one refresh. Updates grow, so that 16 polls can carry a full store.
const ROUNDS_MAX: u32 = 32;
/// The minimum interval between comparisons. Each has one digest per key, so a peer can test only one guess of a secret
/// key per second.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(1);

/// The messages between two sites.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Message {
    AccountPoll(Poll),
    AccountUpdate(Update),
    CompareUsers(namesakes::Comparison),
    UsersCompared(namesakes::Compared),
}

/// The service that copies users from peers, and compares users and keys with them.
#[derive(Clone, Copy)]
pub struct Users<'a> {
    pub(super) local: &'a LocalSite,
}

/// The state of [`Users`].
pub struct UserState {
    /// Manages the local store's users.
    accounts: Option<Arc<dyn Administration>>,
    /// The earliest time at which a peer's next request to compare users may be answered, or `None` for immediately.
    comparing: Mutex<Option<Instant>>,
}

impl UserState {
    pub fn new(accounts: Option<Arc<dyn Administration>>) -> Self {
        UserState { accounts, comparing: Mutex::default() }
    }
}

impl<'a> Users<'a> {
    /// Polls the peers' users forever. A slow peer does not delay the others. The future is cancel-safe.
    pub async fn follow_users(self) {
        let worker = Worker::start("peer-users");
        let mut followed = None;
        let mut expects_nobody = false;
        let mut refreshes = FuturesUnordered::new();
        let mut busy = BTreeSet::new();
        let mut errors: BTreeMap<String, String> = BTreeMap::new();
        loop {
            let peers = self.peers_where(|peer| peer.take_users);
            errors.retain(|site, _| peers.iter().any(|peer| peer.site_id == *site && !peer.suspend));
            let idle = peers.into_iter().filter(|peer| busy.insert(peer.site_id.clone()));
            refreshes.extend(idle.map(|peer| self.refresh_users(peer)));
            let earlier_errors = errors.clone();
            let announce = worker.pass(async {
                self.announce_peers(&mut followed, &mut expects_nobody).await;
                earlier_errors.values().for_each(worker::fail_quietly);
            });
            let mut has_left = false;
            let collect = async {
                while let Some((site, error)) = refreshes.next().await {
                    busy.remove(&site);
                    has_left |= self.peers_where(|peer| peer.take_users && peer.site_id == site).is_empty();
                    let before = errors.remove(&site);
                    if let Some(why) = error {
                        if before.as_ref() != Some(&why) {
                            tracing::warn!(why, "Cannot refresh a peer's users; keeping the previous copy.");
                        }
                        errors.insert(site, why);
                    }
                }
                std::future::pending().await
            };
            tokio::select! {
                _ = futures::future::join(announce, tokio::time::sleep(poll_interval(POLL_INTERVAL))) => {}
                () = collect => {}
            }
            // A refresh that outlasted the trust in its peer may have brought the users back.
            followed.take_if(|_| has_left);
        }
    }

    /// Answers a peer's [`Message`].
    pub(super) async fn answer_about_users(self, peer: &str, message: Message) -> Result<Message, Error> {
        match message {
            Message::AccountPoll(poll) => self.answer_poll(peer, poll).await.map(Message::AccountUpdate),
            Message::CompareUsers(asked) => self.answer_comparison(peer, asked).await.map(Message::UsersCompared),
            Message::AccountUpdate(_) | Message::UsersCompared(_) => Err(super::unknown_request()),
        }
    }

    fn peers_where(self, selects: impl Fn(&PeerDoc) -> bool) -> Vec<PeerDoc> {
        self.local.rules.borrow().peers.values().filter(|peer| selects(peer)).cloned().collect()
    }

    /// Tells the store which peers share users with it. `followed` holds the peers whose users it was last told to keep.
    /// The expected peers are repeated unless there are none, because a store forgets them when it restarts.
    async fn announce_peers(self, followed: &mut Option<Vec<String>>, expects_nobody: &mut bool) {
        let Some(store) = &self.local.user_state.accounts else { return };
        let (takes, gives, is_complete) = {
            let snapshot = self.local.rules.borrow();
            let sites = |selects: fn(&&PeerDoc) -> bool| {
                Vec::from_iter(snapshot.peers.values().filter(selects).map(|peer| peer.site_id.clone()))
            };
            (sites(|peer| peer.take_users), sites(|peer| peer.give_users), snapshot.is_complete())
        };
        let warn = |error| worker::fail("Cannot tell the store which peers' users to keep; will retry.", error);
        let is_empty = takes.is_empty() && gives.is_empty();
        if !(is_empty && *expects_nobody) {
            let told = store.share(Request::Expect { takes: takes.clone(), gives }).await;
            *expects_nobody = told.map_err(warn).is_ok() && is_empty;
        }
        if !is_complete {
            // An unreadable resource may be a Peer whose users are still needed.
            *followed = None;
        } else if followed.as_ref() != Some(&takes) {
            let told = store.administer(AccountRequest::FollowOnly { peers: takes.clone() }).await;
            *followed = told.map_err(warn).ok().map(|_| takes);
        }
    }

    /// Refreshes the users of one peer. Returns its site ID, and the error unless an operator suspended it.
    async fn refresh_users(self, peer: PeerDoc) -> (String, Option<String>) {
        let error = if peer.suspend {
            Some(format!("Peer {} is suspended", peer.name))
        } else {
            self.take_users(&peer).await.err().map(|error| error.to_string())
        };
        // A store that misses this reports the copy as out of date.
        _ = self.share(Request::Refreshed { peer: peer.site_id.clone(), error: error.clone() }).await;
        (peer.site_id, error.filter(|_| !peer.suspend))
    }

    async fn take_users(self, doc: &PeerDoc) -> Result<(), Error> {
        let peer = || doc.site_id.clone();
        for round in 0..ROUNDS_MAX {
            let Some(Response::Poll(poll)) = self.share(Request::Begin { peer: peer(), round }).await? else {
                return Err(Error::unexpected_response("the local store"));
            };
            let answer = self.local.exchange(doc, bytes(&Message::AccountPoll(poll))).await?;
            let Ok(Message::AccountUpdate(update)) = serde_json::from_slice(&answer) else {
                return Err(unexpected(&answer, &doc.name));
            };
            if let Some(Response::Done) = self.share(Request::Take { peer: peer(), update }).await? {
                return Ok(());
            }
        }
        Err(Error::Unavailable(format!("{} did not send all of its users in {ROUNDS_MAX} responses", doc.name)))
    }

    /// Waits until a peer may compare secret keys again.
    pub(super) async fn wait_to_compare(self) {
        let mut next_at = self.local.user_state.comparing.lock().await;
        if let Some(at) = *next_at {
            tokio::time::sleep_until(at).await;
        }
        *next_at = Some(Instant::now() + COMPARISON_INTERVAL);
    }

    pub(super) async fn share(self, request: Request) -> Result<Option<Response>, Error> {
        Ok(self.administration()?.share(request).await?)
    }

    fn administration(self) -> Result<&'a dyn Administration, Error> {
        let unsupported = || Error::Unsupported("this site's store does not support user management".into());
        self.local.user_state.accounts.as_deref().ok_or_else(unsupported)
    }
}
