//! The store's side of sharing accounts with peers. The replicators only carry its messages.
//!
//! The receiving store polls with the digests of its copy, and gets the `partitions` that differ. Both stores report a copy that is
//! not known to be current (`freshness`). All of this state is in memory, so the first poll after a restart transfers everything.
//!
//! These read-only copies never enter the ledger of the `members`, which would relay them and could not withdraw them.
mod freshness;
mod partitions;

use super::entry::{Id, Kind};
use super::follow::source_of_peer;
pub use super::namesakes::{Namesakes, UserDigests};
use super::reconcile::membership::with_homes;
pub use super::recreated::grantees_of_policy;
use super::{AccountRequest, Accounts, grants, members};
use freshness::Freshness;
use parking_lot::Mutex;
use partitions::Partitions;
pub use partitions::{Poll, Update};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_drive::entropy;
use storage_object::Error;
use tokio::time::Instant;

/// The name of the private API operation that carries a [`Request`].
pub const OPERATION: &str = "ShareAccounts";

/// A replicator's request to its store.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Names the peers whose accounts this site takes, and those that it gives its own to.
    Expect { takes: Vec<String>, gives: Vec<String> },
    /// Returns the poll to send to a peer. `round` counts the polls of this refresh.
    Begin { peer: String, round: u32 },
    /// Returns the update for a peer's poll.
    Give { peer: String, poll: Poll },
    /// Applies a peer's update to the local copy, and activates the copy once it is complete.
    Take { peer: String, update: Update },
    /// Records the result of a refresh.
    Refreshed { peer: String, error: Option<String> },
    /// Returns the digests of the named users, or of all users, for a peer to compare.
    Digest { names: Option<BTreeSet<String>> },
    /// Compares the users of a peer with those of this store.
    Compare { users: UserDigests },
    /// Records which names mean other users in the object ACLs of a peer.
    Separate { peer: String, namesakes: Namesakes },
    /// A request about the accounts that any member of a site replication may change.
    Members(members::Request),
    /// A request about the access keys of teams.
    Grants(grants::Request),
    /// Returns the valid access keys among a leaked one and those that were issued through it.
    Leaked { access_key: String },
}

/// The response to a [`Request`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    Done,
    /// The local copy is still incomplete, so the peer must be polled again.
    Incomplete,
    Poll(Poll),
    Update(Update),
    Digests(Vec<UserDigests>),
    Namesakes(Namesakes),
    /// The users whose namesakes were not known before.
    Separated(Vec<String>),
    Members(members::Response),
    Grants(grants::Response),
    ValidKeys(BTreeSet<String>),
}

#[derive(Default)]
pub(super) struct State {
    freshness: Mutex<Freshness>,
    /// This site's shared accounts in partitions, and the revision from which they were built.
    own: Mutex<Option<(u64, Arc<Partitions>)>>,
    copies: tokio::sync::Mutex<BTreeMap<String, Received>>,
}

/// The accounts of one peer, as it sent them.
#[derive(Default)]
struct Received {
    partitions: Partitions,
    /// The revision of the local accounts from before they were last applied.
    applied_at: Option<u64>,
}

impl State {
    /// Describes each copy of accounts, here or at a peer, that is not known to be current.
    pub fn problems(&self) -> Vec<String> {
        self.freshness.lock().problems(Instant::now())
    }
}

impl Accounts {
    async fn separate(&self, peer: &str, namesakes: &Namesakes) -> Result<Vec<String>, Error> {
        self.commit(&source_of_peer(peer), |steps| {
            let mut separated = Vec::new();
            for (name, is_namesake) in namesakes {
                if steps.declared.has_user(name) || steps.draft.table.get(&Id::new(Kind::User, name)).is_some() {
                    steps.draft.edit([Id::new(Kind::History, name)].into(), |part| {
                        separated.extend(part.history.record_namesake(name, peer, *is_namesake).then(|| name.clone()));
                        if !is_namesake {
                            part.history.record_same_user(name, peer);
                        }
                    });
                }
            }
            Ok(separated)
        })
        .await
    }

    fn own_partitions(&self) -> Arc<Partitions> {
        let revision = self.parts.lock().revision;
        if let Some((_, own)) = self.sharing.own.lock().as_ref().filter(|(made_at, _)| *made_at == revision) {
            return own.clone();
        }
        let (declared, table) = self.snapshot();
        let own = Arc::new(Partitions::of(with_homes(&table, self.objects.origin().as_str()).shared(&declared)));
        *self.sharing.own.lock() = Some((revision, own.clone()));
        own
    }

    async fn update_for(&self, poll: &Poll) -> Result<Update, Error> {
        let mut update = self.own_partitions().update_for(poll);
        if update.is_complete && !update.is_empty() {
            let users = self.own_partitions().accounts().users;
            let is_shared = |name: &str| users.contains_key(name);
            update.owned_buckets = Some(self.owned_buckets(is_shared).await?);
        }
        Ok(update)
    }

    async fn take(&self, peer: String, update: Update) -> Result<Response, Error> {
        let mut copies = self.sharing.copies.lock().await;
        let copy = copies.entry(peer.clone()).or_default();
        if !update.is_empty() {
            copy.applied_at = None;
        }
        if !copy.partitions.take(update) {
            return Ok(Response::Incomplete);
        }
        let has_problem = self.problem_of(&peer).is_some();
        let revision = self.parts.lock().revision;
        // Any local change may have freed a name or some space for what was left out.
        let relevant = if has_problem { revision } else { self.parts.lock().bulk_revision };
        if copy.applied_at.is_none_or(|applied_at| applied_at < relevant) {
            match self.carry_out(AccountRequest::Follow { peer, accounts: copy.partitions.accounts() }).await {
                // A refusal is stored with the accounts, and reported from there.
                Ok(_) | Err(Error::Invalid(_)) => copy.applied_at = Some(revision),
                Err(error) => return Err(error),
            }
        }
        Ok(Response::Done)
    }

    /// Returns why some account of a peer was skipped or cannot be used here.
    fn problem_of(&self, peer: &str) -> Option<String> {
        let (_, table) = self.snapshot();
        let from = source_of_peer(peer);
        let roster = self.now();
        let unusable = roster.problems.iter().find(|(id, _)| table.source(id) == Some(&from));
        table.common()?.followed.get(peer)?.left_out.first().or(unusable.map(|(_, problem)| problem)).cloned()
    }

    /// Answers a replicator's request about shared accounts.
    ///
    /// # Errors
    /// Those of [`Accounts::carry_out`].
    pub async fn share(&self, request: Request) -> Result<Response, Error> {
        self.load().await?;
        let State { freshness, copies, .. } = &self.sharing;
        let now = Instant::now();
        let response = match request {
            Request::Members(request) => return Box::pin(members::answer(self, request)).await.map(Response::Members),
            Request::Grants(request) => return Box::pin(grants::answer(self, request)).await.map(Response::Grants),
            Request::Expect { takes, gives } => {
                copies.lock().await.retain(|peer, _| takes.contains(peer));
                freshness.lock().expect(&takes, &gives, now);
                Response::Done
            }
            Request::Begin { peer, round } => {
                let problem = self.problem_of(&peer).or_else(|| freshness.lock().staleness_here(&peer, now));
                Response::Poll(copies.lock().await.entry(peer).or_default().partitions.poll(round, problem))
            }
            Request::Give { peer, poll } => {
                let update = self.update_for(&poll).await?;
                freshness.lock().polled(&peer, poll.problem, now);
                Response::Update(update)
            }
            Request::Take { peer, update } => Box::pin(self.take(peer, update)).await?,
            Request::Refreshed { peer, error } => {
                freshness.lock().refreshed(&peer, error, now);
                Response::Done
            }
            Request::Digest { names } => {
                let (declared, table) = self.snapshot();
                Response::Digests(UserDigests::of(&entropy::id().to_string(), names, &declared, &table.whole()))
            }
            Request::Compare { users } => {
                let (declared, table) = self.snapshot();
                Response::Namesakes(users.compare(&declared, &table.whole()))
            }
            Request::Leaked { access_key } => Response::ValidKeys(self.valid_after_leak(&access_key)),
            Request::Separate { peer, namesakes } => {
                Response::Separated(Box::pin(self.separate(&peer, &namesakes)).await?)
            }
        };
        self.report_problems();
        Ok(response)
    }
}
