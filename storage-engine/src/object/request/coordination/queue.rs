//! The conditional writes that wait for a replicator to carry them to the deciding site, or to return their outcome.
use super::message::{Outcome, Proposal};
use crate::entropy;
use crate::object::Body;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

/// How long a write waits for a replicator to take it.
const PICKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of writes that wait for a replicator to take them.
const WAITING_MAX: usize = 4_096;

/// The queue of forwarded writes.
#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    added: Notify,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<(Proposal, Body)>,
    outcomes: BTreeMap<u64, oneshot::Sender<Outcome>>,
}

impl Queue {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a write, and waits up to `limit` for its outcome once a replicator has taken it.
    pub(super) async fn submit(&self, mut proposal: Proposal, data: Body, limit: Duration) -> Outcome {
        // The number is random, so that a late outcome for an earlier process matches no write of this one.
        let number = entropy::id().as_u64_pair().1;
        proposal.number = number;
        let (sender, mut outcome) = oneshot::channel();
        {
            let mut state = self.state();
            if state.waiting.len() >= WAITING_MAX {
                return Outcome::Failed("too many conditional writes are waiting to be forwarded".into());
            }
            state.waiting.push_back((proposal, data));
            state.outcomes.insert(number, sender);
        }
        let queued = Queued { queue: self, number };
        self.added.notify_waiters();
        let outcome = match timeout(PICKUP_TIMEOUT, &mut outcome).await {
            Ok(outcome) => outcome.ok(),
            Err(_) if queued.withdraw() => return Outcome::Failed("no replicator is connected to the store".into()),
            Err(_) => timeout(limit, outcome).await.ok().and_then(Result::ok),
        };
        outcome.unwrap_or_else(|| Outcome::Failed("the deciding site did not answer in time".into()))
    }

    /// Takes the next write with its data, or returns `None` if none arrives within `wait`. Cancel-safe.
    pub(super) async fn next(&self, wait: Duration) -> Option<(Proposal, Body)> {
        let taken = async {
            loop {
                let added = self.added.notified();
                if let Some(next) = self.state().waiting.pop_front() {
                    return next;
                }
                added.await;
            }
        };
        timeout(wait, taken).await.ok()
    }

    /// Delivers the outcome of a write, unless its client has given up.
    pub(super) fn resolve(&self, number: u64, outcome: Outcome) {
        if let Some(sender) = self.state().outcomes.remove(&number) {
            let _ = sender.send(outcome);
        }
    }
}

/// A write in the queue. Dropping it removes the write.
struct Queued<'a> {
    queue: &'a Queue,
    number: u64,
}

impl Queued<'_> {
    /// Removes the write if no replicator has taken it, and returns whether it did.
    fn withdraw(&self) -> bool {
        let mut state = self.queue.state();
        let place = state.waiting.iter().position(|(proposal, _)| proposal.number == self.number);
        place.and_then(|place| state.waiting.remove(place)).is_some()
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.withdraw();
        self.queue.state().outcomes.remove(&self.number);
    }
}
