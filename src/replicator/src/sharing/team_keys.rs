//! Applies BucketAccess resources to the store, and carries their grants to the peers of each class.
//!
//! The stores know the classes, so they decide what to send and what to accept. Any replicator of a site can therefore answer.
use anyhow::bail;
use isthmus_backend::{Administration, Error};
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::poll_interval;
use storage_core::worker::{self, Worker};
use storage_services::account::grants::{
    Applied, BucketKeys, Desired, Message, Receipt, Request, Response, Revocations,
};
use storage_services::account::sharing;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

const TOPIC: &str = "team-keys";
const CALL_LIMIT: Duration = Duration::from_mins(1);
/// How often a peer is asked for its revocations and its consent. This site's changes are sent at once.
const INTERVAL: Duration = Duration::from_secs(2);

/// The service that issues teams' keys and shares them with peers.
pub struct TeamKeys {
    store: Option<Arc<dyn Administration>>,
    channel: Arc<SiteChannel>,
    /// The peers that need messages, and the store's revision.
    due: watch::Sender<(BTreeSet<String>, u64)>,
}

impl TeamKeys {
    /// Creates the service, and begins to answer the peers' messages.
    pub fn serving(store: Option<Arc<dyn Administration>>, channel: Arc<SiteChannel>) -> Arc<Self> {
        let service = Arc::new(TeamKeys { store, channel, due: watch::Sender::default() });
        let serving = service.clone();
        service.channel.serve(TOPIC, move |caller: Caller, message: Message| serving.clone().answer(caller, message));
        service
    }

    /// Applies all resources of this site, without waiting for a peer. Returns `None` if the store is external.
    ///
    /// # Errors
    /// The store's error. The change may still take effect, and is safe to repeat.
    pub async fn apply(&self, desired: Desired) -> Result<Option<Applied>, Error> {
        let Some(Response::Applied(applied)) = self.ask(Request::Apply(desired)).await? else { return Ok(None) };
        self.due.send_if_modified(|due| std::mem::replace(due, (applied.peers.clone(), applied.revision)) != *due);
        Ok(Some(applied))
    }

    /// Revokes keys on behalf of their teams, and returns the remaining ones.
    pub(crate) async fn revoke(&self, revocations: Revocations) -> Result<BucketKeys, Error> {
        let only_lists = revocations.values().all(|(_, keys)| keys.is_empty());
        match self.ask(Request::Revoke(revocations)).await {
            Ok(Some(Response::Keys(keys))) => Ok(keys),
            Err(error) if !only_lists => Err(error),
            // An external store has no such keys, and a failed listing must not stop the other work on teams.
            _ => Ok(BucketKeys::new()),
        }
    }

    /// Keeps one task for each peer. Cancel-safe.
    pub async fn run(self: Arc<Self>) {
        let mut tasks: BTreeMap<String, AbortOnDropHandle<()>> = BTreeMap::new();
        let mut due = self.due.subscribe();
        due.mark_changed();
        while due.changed().await.is_ok() {
            let peers = due.borrow_and_update().0.clone();
            tasks.retain(|peer, _| peers.contains(peer));
            for peer in peers {
                tasks.entry(peer).or_insert_with_key(|peer| {
                    AbortOnDropHandle::new(tokio::spawn(worker::inherit(self.clone().keep_current(peer.clone()))))
                });
            }
        }
    }

    async fn ask(&self, request: Request) -> Result<Option<Response>, Error> {
        let Some(store) = &self.store else { return Ok(None) };
        match store.share(sharing::Request::Grants(request)).await? {
            Some(sharing::Response::Grants(response)) => Ok(Some(response)),
            _ => Ok(None),
        }
    }

    async fn answer(self: Arc<Self>, caller: Caller, message: Message) -> Result<Option<Receipt>, CallError> {
        match self.ask(Request::Answer { peer: caller.peer, message }).await {
            Ok(Some(Response::Receipt(receipt))) => Ok(Some(receipt)),
            Ok(Some(_)) => Ok(None),
            Ok(None) => Err(CallError::Refused("the peer's store is external".into())),
            Err(error) => Err(CallError::Unavailable(error.to_string())),
        }
    }

    async fn keep_current(self: Arc<Self>, peer: String) {
        self.channel.connected(&peer).await;
        let worker = Worker::start_temporary(format!("team-keys/{peer}"));
        let mut due = self.due.subscribe();
        loop {
            due.mark_unchanged();
            let result = self.exchange(&peer).await;
            worker.sync_pass(|| result.as_ref().err().into_iter().for_each(worker::postpone));
            if !matches!(result, Ok(true)) {
                _ = timeout(poll_interval(INTERVAL), due.changed()).await;
                self.channel.connected(&peer).await;
            }
        }
    }

    /// Sends one message, and returns whether the peer's state has changed.
    async fn exchange(&self, peer: &str) -> anyhow::Result<bool> {
        let Some(Response::Message(message)) = self.ask(Request::Next { peer: peer.to_owned() }).await? else {
            bail!("the store does not support teams' keys");
        };
        let receipt: Option<Receipt> = self.channel.call(peer, TOPIC, &message, CALL_LIMIT).await?;
        let Some(receipt) = receipt else { return Ok(false) };
        self.ask(Request::Take { peer: peer.to_owned(), receipt }).await?;
        Ok(true)
    }
}
