//! Sends openraft's requests over the caller's [`Transport`].

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, RaftNetworkFactory, RaftNetworkV2};
use serde_json::Value;
use tokio::time::timeout;

use crate::Transport;
use crate::format::{Reply, Request};
use crate::storage::Storage;
use crate::types::{Snapshot, Types, Vote};

/// An unanswered request is sent again after this time, while the earlier calls stay open (a hedged request). A lost
/// message thus costs little time, and a slow reply still counts. All requests are idempotent.
const HEDGE_DELAY: Duration = Duration::from_millis(250);
/// The most calls for one request. openraft itself sets no deadline for appends and snapshots.
const MAX_CALLS: usize = 8;
/// The delay after a failed request is constant, so that a node is caught up quickly even after a long absence.
const RETRY_DELAY: Duration = Duration::from_millis(200);

type RpcResult<T> = Result<T, RPCError<Types>>;

#[derive(Clone)]
pub(crate) struct Network {
    pub transport: Arc<dyn Transport>,
    pub storage: Storage,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, _: &EmptyNode) -> Client {
        Client { network: self.clone(), target: target as usize, is_for_heartbeats: false }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &EmptyNode) -> Client {
        Client { is_for_heartbeats: true, ..self.new_client(target, node).await }
    }
}

pub(crate) struct Client {
    network: Network,
    target: usize,
    is_for_heartbeats: bool,
}

impl Client {
    /// Reports every failure as `Unreachable`, which makes openraft back off before it retries.
    async fn call(&self, request: Request) -> Result<Reply, Unreachable<Types>> {
        let request = serde_json::to_vec(&request).map_err(Unreachable::from_string)?;
        let mut calls = FuturesUnordered::new();
        // A leader that has stepped down must stop repeating its requests, because they delay the next election.
        let voted_for = || self.network.storage.vote().map(|vote| vote.leader_id);
        let at_start = voted_for();
        while calls.len() < MAX_CALLS && voted_for() == at_start {
            calls.push(self.network.transport.call(self.target, request.clone()));
            if let Ok(Some(reply)) = timeout(HEDGE_DELAY, calls.next()).await {
                let reply = reply.map_err(Unreachable::from_string)?;
                return serde_json::from_slice(&reply).map_err(Unreachable::from_string);
            }
        }
        Err(Unreachable::from_string(format!("node {} did not reply in time", self.target)))
    }

    async fn request_vote(&self, request: Request) -> RpcResult<VoteResponse<Types>> {
        match self.call(request).await? {
            Reply::Vote { vote, granted, last } => {
                Ok(VoteResponse::new(Vote::from(vote), last.map(Into::into), granted))
            }
            reply => Err(self.unusable(&reply).into()),
        }
    }

    fn unusable(&self, reply: &Reply) -> Unreachable<Types> {
        Unreachable::from_string(format!("node {} replied {reply:?}", self.target))
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = Option<Value>;

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_DELAY)))
    }

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<AppendResult<Types>> {
        let previous = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        let kind = if self.is_for_heartbeats { Request::Heartbeat } else { Request::Append };
        match self.call(kind(request.into())).await? {
            Reply::Accepted => Ok(Ok(last)),
            Reply::Conflict if let Some(log_id) = previous => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            Reply::HigherVote(vote) => Ok(Err(AppendError::HigherVote(vote.into()))),
            reply => Err(self.unusable(&reply).into()),
        }
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> RpcResult<VoteResponse<Types>> {
        self.request_vote(Request::Vote(request.into())).await
    }

    async fn pre_vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> RpcResult<VoteResponse<Types>> {
        self.request_vote(Request::PreVote(request.into())).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let request = Request::Snapshot { vote: vote.into(), snapshot: snapshot.into() };
        let reply = tokio::select! {
            closed = cancel => return Err(closed.into()),
            reply = self.call(request) => reply?,
        };
        match reply {
            Reply::Accepted => Ok(SnapshotResponse::new(vote)),
            Reply::HigherVote(vote) => Ok(SnapshotResponse::new(vote.into())),
            reply => Err(self.unusable(&reply).into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<Types>> {
        let request = Request::Transfer {
            vote: (*request.from_leader()).into(),
            to: *request.to_node_id(),
            last: request.last_log_id().copied().map(Into::into),
        };
        match self.call(request).await? {
            Reply::Accepted => Ok(Ok(())),
            reply => Err(self.unusable(&reply).into()),
        }
    }
}
