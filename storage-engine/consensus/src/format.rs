//! The JSON formats of messages and saved state, and their conversion to and from openraft's types.
//!
//! Adjacent releases must read each other's JSON. Unknown fields are ignored, so a release may add optional ones.

use std::collections::BTreeSet;

use openraft::EntryPayload;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::Error;
use crate::types::{self, Types};

/// The version of [`Saved`]. It rises only with a change that older releases must refuse.
pub(crate) const VERSION: u64 = 1;

/// The whole durable state of a node.
#[derive(Serialize, Deserialize)]
pub(crate) struct Saved {
    pub version: u64,
    /// The field is required even when null, so that a damaged state does not pass as a blank one.
    #[serde(deserialize_with = "Option::deserialize")]
    pub vote: Option<Vote>,
    pub applied: Snapshot,
    /// The entries after `applied`.
    pub log: Vec<Entry>,
}

/// Returns a value by which the saved states of one node can be compared: first by their vote, and then by their log.
pub fn progress_of(state: &Value) -> impl Ord + use<> {
    let saved = Saved::decode(state.clone()).ok()?;
    let last = saved.log.last().map(|entry| entry.id).or(saved.applied.last);
    Some((saved.vote.map(|vote| (vote.term, vote.node, vote.committed))?, last.map(|id| (id.term, id.node, id.index))))
}

impl Saved {
    pub(crate) fn decode(state: Value) -> Result<Self, Error> {
        if state["version"] != VERSION {
            return Err(Error::InvalidState(format!("found version {}, expected {VERSION}", state["version"])));
        }
        let saved: Self = serde_json::from_value(state).map_err(|error| Error::InvalidState(error.to_string()))?;
        if !is_consecutive(saved.applied.last, &saved.log) {
            return Err(Error::InvalidState("the log entries are not consecutive".into()));
        }
        Ok(saved)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    PreVote(Candidacy),
    Vote(Candidacy),
    Append(Append),
    /// An append without entries. Its reply confirms the leader, but promises nothing about the disk.
    Heartbeat(Append),
    Snapshot {
        vote: Vote,
        snapshot: Snapshot,
    },
    Transfer {
        vote: Vote,
        to: u64,
        last: Option<LogId>,
    },
}

impl Request {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let request = serde_json::from_slice(bytes).map_err(|error| Error::InvalidMessage(error.to_string()))?;
        let is_valid = match &request {
            Self::PreVote(candidacy) | Self::Vote(candidacy) => !candidacy.vote.committed,
            Self::Append(append) => append.vote.committed && is_consecutive(append.previous, &append.entries),
            Self::Heartbeat(append) => append.vote.committed && append.entries.is_empty(),
            Self::Snapshot { vote, .. } | Self::Transfer { vote, .. } => vote.committed,
        };
        if !is_valid {
            return Err(Error::InvalidMessage("the vote or the entries do not fit the request".into()));
        }
        Ok(request)
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reply {
    Accepted,
    /// The receiver's log does not contain the previous entry.
    Conflict,
    HigherVote(Vote),
    Vote {
        vote: Vote,
        granted: bool,
        last: Option<LogId>,
    },
    /// The receiver takes no part in this election or transfer.
    Refused,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Candidacy {
    pub vote: Vote,
    pub last: Option<LogId>,
    /// Whether the leader asked for this election, and so has given up its lease.
    pub transfer: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Append {
    pub vote: Vote,
    previous: Option<LogId>,
    entries: Vec<Entry>,
    committed: Option<LogId>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Vote {
    term: u64,
    node: u64,
    /// Whether a majority has granted the vote.
    committed: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct LogId {
    term: u64,
    node: u64,
    pub index: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Entry {
    pub id: LogId,
    payload: Payload,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Payload {
    Blank,
    Value(Value),
    Membership(Membership),
}

#[derive(Serialize, Deserialize)]
struct Membership {
    /// Raft's joint configuration. It has one set, because the voters never change.
    voters: Vec<BTreeSet<u64>>,
    learners: Vec<u64>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Snapshot {
    last: Option<LogId>,
    membership_id: Option<LogId>,
    membership: Membership,
    /// The field is absent until the first write, because null is a valid value.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "deserialize_as_some")]
    value: Option<Value>,
}

fn deserialize_as_some<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}

fn is_consecutive(mut previous: Option<LogId>, entries: &[Entry]) -> bool {
    entries.iter().all(|entry| previous.replace(entry.id).map(|id| id.index) == entry.id.index.checked_sub(1))
}

impl From<types::Vote> for Vote {
    fn from(vote: types::Vote) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed }
    }
}

impl From<Vote> for types::Vote {
    fn from(vote: Vote) -> Self {
        Self { leader_id: LeaderId { term: vote.term, node_id: vote.node }, committed: vote.committed }
    }
}

impl From<types::LogId> for LogId {
    fn from(id: types::LogId) -> Self {
        Self { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index }
    }
}

impl From<LogId> for types::LogId {
    fn from(id: LogId) -> Self {
        Self::new(LeaderId { term: id.term, node_id: id.node }, id.index)
    }
}

impl From<&types::Membership> for Membership {
    fn from(membership: &types::Membership) -> Self {
        Self { voters: membership.get_joint_config().clone(), learners: membership.non_write_voter_ids().collect() }
    }
}

impl From<Membership> for types::Membership {
    fn from(membership: Membership) -> Self {
        Self::new_with_defaults(membership.voters, membership.learners)
    }
}

impl From<types::Entry> for Entry {
    fn from(entry: types::Entry) -> Self {
        let payload = match entry.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(value) => Payload::Value(value),
            EntryPayload::Membership(membership) => Payload::Membership((&membership).into()),
        };
        Self { id: entry.log_id.into(), payload }
    }
}

impl From<Entry> for types::Entry {
    fn from(entry: Entry) -> Self {
        let payload = match entry.payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Value(value) => EntryPayload::Normal(value),
            Payload::Membership(membership) => EntryPayload::Membership(membership.into()),
        };
        Self { log_id: entry.id.into(), payload }
    }
}

impl From<types::Snapshot> for Snapshot {
    fn from(snapshot: types::Snapshot) -> Self {
        Self {
            last: snapshot.meta.last_log_id.map(Into::into),
            membership_id: snapshot.meta.last_membership.log_id().map(Into::into),
            membership: snapshot.meta.last_membership.membership().into(),
            value: snapshot.snapshot,
        }
    }
}

impl From<Snapshot> for types::Snapshot {
    fn from(snapshot: Snapshot) -> Self {
        let last_membership =
            types::StoredMembership::new(snapshot.membership_id.map(Into::into), snapshot.membership.into());
        let meta = types::SnapshotMeta { last_log_id: snapshot.last.map(Into::into), last_membership };
        Self { meta, snapshot: snapshot.value }
    }
}

impl From<VoteRequest<Types>> for Candidacy {
    fn from(request: VoteRequest<Types>) -> Self {
        let last = request.last_log_id.map(Into::into);
        Self { vote: request.vote.into(), last, transfer: request.leadership_transfer_from.is_some() }
    }
}

impl Candidacy {
    /// The message does not name the leader that asked for a transfer, so the receiver's `own` vote stands for it.
    pub(crate) fn into_request(self, own: types::Vote) -> VoteRequest<Types> {
        let leadership_transfer_from = self.transfer.then_some(own);
        VoteRequest { vote: self.vote.into(), last_log_id: self.last.map(Into::into), leadership_transfer_from }
    }
}

impl From<AppendEntriesRequest<Types>> for Append {
    fn from(request: AppendEntriesRequest<Types>) -> Self {
        Self {
            vote: request.vote.into(),
            previous: request.prev_log_id.map(Into::into),
            entries: request.entries.into_iter().map(Into::into).collect(),
            committed: request.leader_commit.map(Into::into),
        }
    }
}

impl From<Append> for AppendEntriesRequest<Types> {
    fn from(request: Append) -> Self {
        Self {
            vote: request.vote.into(),
            prev_log_id: request.previous.map(Into::into),
            entries: request.entries.into_iter().map(Into::into).collect(),
            leader_commit: request.committed.map(Into::into),
        }
    }
}
