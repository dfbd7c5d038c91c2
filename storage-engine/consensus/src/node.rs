//! One running Raft node: the caller's operations, the replies to other nodes, and the view.

pub(crate) mod timers;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, InitializeError, RaftError};
use openraft::raft::{AppendError, TransferLeaderRequest, VoteRequest, VoteResponse};
use openraft::{EmptyNode, Instant as _, Raft, ReadPolicy};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::format::{Append, Candidacy, Reply, Request, Saved};
use crate::lease::Lease;
use crate::network::Network;
use crate::storage::Storage;
use crate::types::{Types, Vote};
use crate::{Error, Options, View};
use timers::{LEADER_LEASE, VOTER_LEASE, raft_config};

const MAX_VOTERS: usize = 5;
/// A write takes two saves, and each may take seconds on a busy disk.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the reply to a heartbeat waits for a running save.
const HEARTBEAT_SAVE_WAIT: Duration = Duration::from_millis(20);
/// A node ID above that of every real node, for which a leader votes to step down. It appears in messages and saved state.
const NOBODY: u64 = 255;

pub(crate) struct Node {
    pub id: usize,
    pub nodes: usize,
    pub raft: Raft<Types, Storage>,
    pub storage: Storage,
    pub view: watch::Sender<View>,
    pub lease: Arc<Lease>,
    started: Instant,
    leader_contact: Mutex<Option<Instant>>,
    is_candidate: AtomicBool,
    is_stopped: AtomicBool,
}

impl Node {
    pub(crate) async fn start(options: Options) -> Result<Self, Error> {
        let Options { id, nodes, saved, transport, store } = options;
        if !(3..=64).contains(&nodes) || id >= nodes {
            return Err(Error::InvalidGroup { id, nodes });
        }
        let view = watch::Sender::new(View::default());
        let lease = Arc::new(Lease::new());
        let storage = Storage::open(saved.map(Saved::decode).transpose()?, store, view.clone(), lease.clone());
        let network = Network { transport, storage: storage.clone() };
        let config = Arc::new(raft_config().validate().map_err(stopped)?);
        let raft = Raft::new(id as u64, config, network, storage.clone(), storage.clone()).await.map_err(stopped)?;
        let node = Self {
            id,
            nodes,
            raft,
            storage,
            view,
            lease,
            started: Instant::now(),
            leader_contact: Mutex::new(None),
            is_candidate: true.into(),
            is_stopped: false.into(),
        };
        let members = node.raft.with_raft_state(|state| state.membership_state.effective().nodes().count());
        let members = members.await.map_err(stopped)?;
        if ![0, node.voters(), nodes].contains(&members) {
            node.shutdown().await;
            return Err(Error::InvalidState(format!("it belongs to a group of {members} nodes, not {nodes}")));
        }
        node.refresh();
        Ok(node)
    }

    pub(crate) fn voters(&self) -> usize {
        self.nodes.min(MAX_VOTERS)
    }

    pub(crate) fn is_candidate(&self) -> bool {
        self.is_candidate.load(SeqCst)
    }

    pub(crate) fn set_candidate(&self, is_candidate: bool) {
        self.is_candidate.store(is_candidate, SeqCst);
    }

    pub(crate) fn leading_term(&self) -> Option<u64> {
        let view = self.view.borrow();
        (view.leader == Some(self.id)).then_some(view.term)
    }

    pub(crate) async fn found(&self) -> Result<(), Error> {
        let voters: BTreeMap<_, _> = (0..self.voters() as u64).map(|id| (id, EmptyNode::default())).collect();
        match self.raft.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(_)) => Err(Error::NotVoter(self.id)),
            Err(RaftError::Fatal(error)) => Err(stopped(error)),
        }
    }

    pub(crate) async fn read(&self) -> Result<Option<Value>, Error> {
        timeout(OPERATION_TIMEOUT, self.confirm_leadership()).await.map_err(|_| Error::Timeout)??;
        Ok(self.view.borrow().value.clone())
    }

    pub(crate) async fn write(&self, value: Value) -> Result<(), Error> {
        let write = async {
            // openraft rejects the writes of a new leader until a majority has confirmed it.
            self.confirm_leadership().await?;
            self.raft.client_write(value).await.map(drop).map_err(leader_error)
        };
        timeout(OPERATION_TIMEOUT, write).await.map_err(|_| Error::Timeout)?
    }

    async fn confirm_leadership(&self) -> Result<(), Error> {
        self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.map_err(leader_error)?;
        self.refresh();
        Ok(())
    }

    pub(crate) async fn transfer(&self, to: usize) -> Result<(), Error> {
        if to >= self.voters() {
            return Err(Error::NotVoter(to));
        }
        let term = self.leading_term().ok_or(Error::NotLeader)?;
        if to == self.id {
            return Ok(());
        }
        self.lease.revoke(term);
        let mut view = self.view.subscribe();
        let moved = async {
            // A restarted target accepts a transfer only after a heartbeat has confirmed its log.
            self.raft.trigger().heartbeat().await.map_err(stopped)?;
            self.raft.trigger().transfer_leader(to as u64).await.map_err(stopped)?;
            view.wait_for(|view| view.leader.is_some_and(|leader| leader != self.id)).await.map(drop).map_err(stopped)
        };
        timeout(TRANSFER_TIMEOUT, moved).await.map_err(|_| Error::Timeout)?
    }

    /// Ends this node's leadership. openraft has no call for that, so the node votes for [`NOBODY`] in the same term.
    /// That vote is lower than any in the next term, so it cannot depose the next leader.
    pub(crate) async fn step_down(&self, term: u64) -> Result<(), Fatal<Types>> {
        tracing::warn!(term, "The Raft leader is stepping down because it cannot reach a majority of the voters.");
        let request = VoteRequest::new(Vote::new(term, NOBODY), self.storage.last_log_id());
        match self.raft.vote(request).await {
            Err(RaftError::Fatal(error)) => Err(error),
            _ => Ok(()),
        }
    }

    pub(crate) async fn shutdown(&self) {
        self.mark_stopped(None);
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly.");
        }
        self.storage.close().await;
    }

    /// Ends the lease and clears the leader from the view. Only the first cause is kept.
    pub(crate) fn mark_stopped(&self, failure: Option<String>) {
        self.lease.revoke(u64::MAX);
        if !self.is_stopped.swap(true, SeqCst) {
            self.view.send_if_modified(|view| {
                view.failure = failure;
                view.leader.take().is_some() || view.failure.is_some()
            });
        }
    }

    /// Updates the view and the lease from openraft's metrics. The view's lock orders concurrent updates.
    pub(crate) fn refresh(&self) {
        let metrics = self.raft.metrics();
        self.view.send_if_modified(|view| {
            if self.is_stopped.load(SeqCst) {
                return false;
            }
            let metrics = metrics.borrow_watched();
            let term = metrics.current_term;
            // The election of a delayed transfer ignores leases. It can no longer succeed once a majority holds an
            // entry of this leader, so the lease begins only then.
            let has_committed =
                metrics.last_applied.is_some_and(|id| id.leader_id.term == term && id.leader_id.node_id == metrics.id);
            if has_committed && let Some(confirmed) = metrics.last_quorum_acked {
                // The clock is read before the age, so that a pause between the two can only shorten the lease.
                let now = Instant::now();
                self.lease.renew(term, now + LEADER_LEASE.saturating_sub(confirmed.into_inner().elapsed()));
            }
            let contact = *self.leader_contact.lock().unwrap_or_else(PoisonError::into_inner);
            let has_contact = contact.is_some_and(|at| at.elapsed() < VOTER_LEASE);
            let before = (view.leader, view.term, view.is_voter);
            view.leader = metrics.current_leader.map(|id| id as usize).filter(|id| *id == self.id || has_contact);
            view.term = term;
            view.is_voter = self.id < self.voters() && self.storage.vote().is_some();
            before != (view.leader, view.term, view.is_voter)
        });
    }

    pub(crate) async fn handle(&self, request: &[u8]) -> Result<Vec<u8>, Error> {
        let reply = self.reply(Request::decode(request)?).await.map_err(stopped)?;
        serde_json::to_vec(&reply).map_err(|error| Error::InvalidMessage(error.to_string()))
    }

    async fn reply(&self, request: Request) -> Result<Reply, RaftError<Types>> {
        Ok(match request {
            Request::PreVote(candidacy) | Request::Vote(candidacy) if !self.may_vote(&candidacy) => Reply::Refused,
            Request::PreVote(candidacy) => {
                vote_reply(self.raft.pre_vote(candidacy.into_request(self.own_vote().await?)).await?)
            }
            Request::Vote(candidacy) => {
                vote_reply(self.raft.vote(candidacy.into_request(self.own_vote().await?)).await?)
            }
            Request::Append(append) => self.note_contact(self.append(append).await?),
            Request::Heartbeat(append) => self.note_contact(self.heartbeat(append).await?),
            Request::Snapshot { vote, snapshot } => {
                let response = self.raft.install_full_snapshot(vote.into(), snapshot.into()).await?;
                // openraft confirms a repeated snapshot at once, while the first copy may still be unsaved.
                self.raft.with_state_machine(|_| Box::pin(async {})).await?;
                self.note_contact(leader_reply(vote.into(), response.vote))
            }
            Request::Transfer { to, .. } if to == self.id as u64 && !self.is_candidate() => Reply::Refused,
            Request::Transfer { vote, to, last } => {
                let request = TransferLeaderRequest::new(vote.into(), to, last.map(Into::into));
                self.raft.handle_transfer_leader(request).await?.map_or(Reply::Refused, |()| Reply::Accepted)
            }
        })
    }

    fn may_vote(&self, candidacy: &Candidacy) -> bool {
        let is_founder = candidacy.last.is_some_and(|last| last.index == 0);
        // openraft forgets the lease at a restart, but the leader may still count on it.
        let is_lease_over = candidacy.transfer || self.started.elapsed() > VOTER_LEASE;
        is_founder || (is_lease_over && self.storage.vote().is_some())
    }

    async fn append(&self, append: Append) -> Result<Reply, RaftError<Types>> {
        Ok(match self.raft.append_entries(append.into()).await? {
            Ok(_) => Reply::Accepted,
            Err(AppendError::Conflict { .. }) => Reply::Conflict,
            Err(AppendError::HigherVote(vote)) => Reply::HigherVote(vote.into()),
        })
    }

    /// openraft renews the voter's lease at once, but replies only when all earlier entries are saved. A slow disk would
    /// thus cost the leader its lease, so the vote alone decides a late reply. Raft handles both calls in order.
    async fn heartbeat(&self, heartbeat: Append) -> Result<Reply, RaftError<Types>> {
        let leader = Vote::from(heartbeat.vote);
        // Without `unconstrained`, Tokio could yield before the heartbeat is queued.
        if let Ok(reply) = timeout(HEARTBEAT_SAVE_WAIT, tokio::task::unconstrained(self.append(heartbeat))).await {
            return reply;
        }
        Ok(leader_reply(leader, self.own_vote().await?))
    }

    async fn own_vote(&self) -> Result<Vote, Fatal<Types>> {
        self.raft.with_raft_state(|state| *state.vote_ref()).await
    }

    fn note_contact(&self, reply: Reply) -> Reply {
        if matches!(reply, Reply::Accepted | Reply::Conflict) {
            *self.leader_contact.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
            self.refresh();
        }
        reply
    }
}

fn leader_reply(leader: Vote, own: Vote) -> Reply {
    if leader == own { Reply::Accepted } else { Reply::HigherVote(own.into()) }
}

fn vote_reply(response: VoteResponse<Types>) -> Reply {
    let last = response.last_log_id.map(Into::into);
    Reply::Vote { vote: response.vote.into(), granted: response.vote_granted, last }
}

fn leader_error<E>(error: RaftError<Types, E>) -> Error {
    match error {
        RaftError::APIError(_) => Error::NotLeader,
        RaftError::Fatal(error) => stopped(error),
    }
}

fn stopped(error: impl ToString) -> Error {
    Error::Stopped(error.to_string())
}
