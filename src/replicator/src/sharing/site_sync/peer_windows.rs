//! Asks the destinations of written rules whether they keep what is deleted in their buckets, and answers that question.
//!
//! A request carries the last answer, and the peer holds it until its answer differs. A change therefore arrives at once.
use crate::sharing::members::Members;
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use isthmus_rule::Resources;
use isthmus_rule::index::Index;
use isthmus_rule::link_terms::{Answer, Protection};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

const TOPIC: &str = "windows";
/// How long a site holds a request whose answer has not changed.
const HOLD_MAX: Duration = Duration::from_secs(20);
/// How long a request may take, which includes the hold.
const CALL_MAX: Duration = Duration::from_mins(1);
/// The pause between two requests, and that after a failure.
const PAUSE: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// The pause while the peer's store does not answer. The links report that, and their permanent deletes wait meanwhile.
const UNAVAILABLE_PAUSE: Duration = Duration::from_millis(500);

type Protections = BTreeMap<String, Protection>;

#[derive(Serialize, Deserialize)]
struct Request {
    /// The buckets in question, each with the last answer.
    buckets: BTreeMap<String, Option<Protection>>,
    /// Whether the caller reads `keeps_deleted`. One of release 0.4.0 drops it, so that its last answer would always differ.
    #[serde(default)]
    reads_keeps_deleted: bool,
}

pub(super) struct PeerWindows {
    members: Arc<Members>,
    channel: Arc<SiteChannel>,
    published: watch::Receiver<Resources>,
}

impl PeerWindows {
    /// Begins to answer the peers.
    pub fn serving(
        members: Arc<Members>,
        channel: Arc<SiteChannel>,
        published: watch::Receiver<Resources>,
    ) -> Arc<Self> {
        let service = Arc::new(PeerWindows { members, channel, published });
        let answering = service.clone();
        service.channel.serve(TOPIC, move |caller, request: Request| answering.clone().answer(caller, request));
        service
    }

    /// Keeps one peer's answer about these buckets current, until the future is dropped.
    pub async fn follow(self: Arc<Self>, peer: String, buckets: BTreeSet<String>) {
        let worker = Worker::start_temporary(format!("rule-windows/{peer}"));
        loop {
            self.channel.connected(&peer).await;
            let pause = worker.pass(self.ask(&peer, &buckets)).await;
            sleep(pause).await;
        }
    }

    /// Asks once, and returns the pause before the next request.
    async fn ask(&self, peer: &str, buckets: &BTreeSet<String>) -> Duration {
        let answers = &self.members.rule_windows.answers;
        let last = answers.lock().get(peer).map(|answer| answer.buckets.clone()).unwrap_or_default();
        let asked = buckets.iter().map(|name| (name.clone(), last.get(name).copied())).collect();
        let request = Request { buckets: asked, reads_keeps_deleted: true };

        let buckets = match self.channel.call::<_, Protections>(peer, TOPIC, &request, CALL_MAX).await {
            Ok(mut answered) => {
                // A missing entry would keep the link's deletes waiting.
                let entries = buckets.iter().map(|name| (name.clone(), answered.remove(name).unwrap_or_default()));
                entries.collect()
            }
            Err(error @ CallError::Unreachable(_)) => {
                worker::postpone(error.to_string());
                return PAUSE;
            }
            Err(error @ CallError::Unavailable(_)) => {
                worker::postpone(error.to_string());
                return UNAVAILABLE_PAUSE;
            }
            Err(error) => {
                worker::fail("Cannot ask a peer for its recovery windows; will retry.", error);
                return RETRY_PAUSE;
            }
        };

        let Some(publishes) = self.channel.publishes(peer) else { return PAUSE };
        let answer = Answer { buckets, publishes };
        let has_changed = answers.lock().insert(peer.into(), answer.clone()) != Some(answer);
        if has_changed {
            self.members.acceptances.notify_one();
        }
        PAUSE
    }

    async fn answer(self: Arc<Self>, caller: Caller, request: Request) -> Result<Protections, CallError> {
        let deadline = Instant::now() + HOLD_MAX;
        let mut published = self.published.clone();
        loop {
            published.mark_unchanged();
            // The grants of shared buckets are missing at first, which must not be taken for a refusal.
            if !self.members.is_loading() {
                let now = self.protections(&caller.peer, &request).await?;
                let has_changed = request.buckets.iter().any(|(name, last)| last.as_ref() != now.get(name));
                if has_changed || Instant::now() >= deadline {
                    return Ok(now);
                }
            } else if Instant::now() >= deadline {
                return Err(CallError::Unavailable("the peer's store has not listed its shared buckets".into()));
            }
            if let Ok(Err(_)) = timeout_at(deadline, published.changed()).await {
                return Err(CallError::Unavailable("the peer is shutting down".into()));
            }
        }
    }

    /// Describes the requested buckets, once the store has their windows. A peer learns nothing about a bucket to which it may
    /// not write, because it gets the answer that a new grant would have.
    async fn protections(&self, peer: &str, request: &Request) -> Result<Protections, CallError> {
        let doc = self.published.borrow().peers.get(peer).cloned();
        let confirmed = self.members.confirm_windows().await;
        confirmed.map_err(|error| CallError::Unavailable(format!("the peer's store: {error}")))?;

        let set =
            Resources { peers: doc.into_iter().map(|doc| (peer.to_owned(), doc)).collect(), ..Resources::default() };
        let index = Index::of(&set);
        let keeps_all = request.reads_keeps_deleted && self.members.keeps_all_deleted();
        let protection = |bucket: &str| {
            let Some(grant) = set.peers.get(peer).and_then(|doc| index.grant(doc, bucket)) else {
                return Protection { keeps_deleted: keeps_all.then_some(true), ..Protection::default() };
            };
            let class = self.members.binding(peer, bucket).and_then(|binding| binding.class);
            Protection {
                has_window: self.members.has_explicit_window(bucket, class.as_deref()),
                accepts_deletes: grant.version_deletes,
                keeps_deleted: keeps_all.then_some(grant.deletes || grant.version_deletes),
            }
        };
        Ok(request.buckets.keys().map(|bucket| (bucket.clone(), protection(bucket))).collect())
    }
}
