//! The conditional writes that wait for a replicator to carry them to the deciding site, or to return their outcome.
use crate::Body;
use crate::request::long_poll::PollQueue;
use std::sync::Arc;
use std::time::Duration;
use storage_drive::entropy;
use storage_protocol::coordination::{Outcome, Proposal};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// How long a write waits for a replicator to take it.
const PICKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of writes that wait for a replicator to take them.
const WAITING_MAX: usize = 4_096;

/// The queue of forwarded writes.
#[derive(Default)]
pub(super) struct Queue(Arc<PollQueue<(Proposal, Body), oneshot::Sender<Outcome>>>);

impl Queue {
    /// Queues a write, and waits up to `limit` for its outcome once a replicator has taken it.
    pub(super) async fn submit(&self, mut proposal: Proposal, data: Body, limit: Duration) -> Outcome {
        let number = entropy::id().as_u64_pair().1;
        proposal.number = number;
        let (sender, mut outcome) = oneshot::channel();
        let Some(queued) = self.0.push(number, (proposal, data), sender, WAITING_MAX) else {
            return Outcome::Failed("too many conditional writes are waiting to be forwarded".into());
        };
        let outcome = match timeout(PICKUP_TIMEOUT, &mut outcome).await {
            Ok(outcome) => outcome.ok(),
            Err(_) if queued.withdraw() => return Outcome::Failed("no replicator is connected to the store".into()),
            Err(_) => timeout(limit, outcome).await.ok().and_then(Result::ok),
        };
        outcome.unwrap_or_else(|| Outcome::Failed("the deciding site did not answer in time".into()))
    }

    /// Takes the next write with its data, or returns `None` if none arrives within `wait`. Cancel-safe.
    pub(super) async fn next(&self, wait: Duration) -> Option<(Proposal, Body)> {
        self.0.next(wait, |_| true).await
    }

    /// Delivers the outcome of a write, unless its client has given up.
    pub(super) fn resolve(&self, number: u64, outcome: Outcome) {
        if let Some(sender) = self.0.channel(number) {
            let _ = sender.send(outcome);
        }
    }
}
