//! Asks the destinations of written rules whether they keep what is deleted in their buckets, and answers that question.
//!
//! A request carries the last answer, and the peer holds it until its answer differs. A change therefore arrives at once.
//! With many rules that answer has megabytes, so a caller first sends only its digest, and repeats it while nothing changes.
use crate::sharing::members::Members;
use isthmus_backend::Error;
use isthmus_backend::audit_bucket::AuditBucket;
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use isthmus_rule::Resources;
use isthmus_rule::index::Index;
use isthmus_rule::link_terms::{Answer, Protection};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

const TOPIC: &str = "windows";
/// The request is the digest of the last answer, and the response says whether that still holds. Release 0.4.0 lacks the topic.
const DIGEST_TOPIC: &str = "windows-digest";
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

impl Request {
    fn about(buckets: &BTreeSet<String>, last: &Protections) -> Request {
        let buckets = buckets.iter().map(|name| (name.clone(), last.get(name).copied())).collect();
        Request { buckets, reads_keeps_deleted: true }
    }

    /// Returns the request that a digest stands for, if it is that of what the caller was last `told`.
    fn of_digest(digest: &str, told: &Protections) -> Option<Request> {
        (digest_of(told) == digest).then(|| Request::about(&told.keys().cloned().collect(), told))
    }
}

fn digest_of(protections: &Protections) -> String {
    hex::encode(Sha256::digest(serde_json::to_vec(protections).expect("the value serializes to JSON")))
}

pub(super) struct PeerWindows {
    members: Arc<Members>,
    channel: Arc<SiteChannel>,
    published: watch::Receiver<Resources>,
    /// The last answer to each peer, by the Peer's name.
    told: Mutex<BTreeMap<String, Protections>>,
}

impl PeerWindows {
    /// Begins to answer the peers.
    pub fn serving(
        members: Arc<Members>,
        channel: Arc<SiteChannel>,
        published: watch::Receiver<Resources>,
    ) -> Arc<Self> {
        let service = Arc::new(PeerWindows { members, channel, published, told: Mutex::default() });
        let answering = service.clone();
        service.channel.serve(TOPIC, move |caller, request: Request| answering.clone().answer(caller, request));
        let confirming = service.clone();
        service.channel.serve(DIGEST_TOPIC, move |caller, digest: String| confirming.clone().confirm(caller, digest));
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

        let buckets = match self.call(peer, buckets, last).await {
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

    /// Returns the peer's next answer, which is the `last` one if the peer confirms its digest.
    async fn call(&self, peer: &str, buckets: &BTreeSet<String>, last: Protections) -> Result<Protections, CallError> {
        let has_same_buckets = last.keys().eq(buckets);
        if has_same_buckets {
            match self.channel.call::<String, bool>(peer, DIGEST_TOPIC, &digest_of(&last), CALL_MAX).await {
                Ok(true) => return Ok(last),
                Ok(false) | Err(CallError::Unsupported) => {}
                Err(error) => return Err(error),
            }
        }
        self.channel.call(peer, TOPIC, &Request::about(buckets, &last), CALL_MAX).await
    }

    async fn answer(self: Arc<Self>, caller: Caller, request: Request) -> Result<Protections, CallError> {
        let now = self.hold(&caller.peer, &request).await?;
        self.told.lock().insert(caller.peer, now.clone());
        Ok(now)
    }

    /// Holds a digest like the request that it stands for, and returns whether the answer has stayed the same.
    async fn confirm(self: Arc<Self>, caller: Caller, digest: String) -> Result<bool, CallError> {
        let request = self.told.lock().get(&caller.peer).and_then(|told| Request::of_digest(&digest, told));
        let Some(request) = request else { return Ok(false) };
        Ok(digest_of(&self.hold(&caller.peer, &request).await?) == digest)
    }

    /// Returns the answer to a request once it differs from the last one, or after [`HOLD_MAX`].
    async fn hold(&self, peer: &str, request: &Request) -> Result<Protections, CallError> {
        let deadline = Instant::now() + HOLD_MAX;
        let mut published = self.published.clone();
        loop {
            published.mark_unchanged();
            // The grants of shared buckets are missing at first, which must not be taken for a refusal.
            if !self.members.is_loading() {
                let now = self.protections(peer, request).await?;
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
                is_audit_log: false,
            }
        };
        let mut all: Protections = request.buckets.keys().map(|bucket| (bucket.clone(), protection(bucket))).collect();

        // The audit log has no recovery window. Only a grant that names its bucket applies to it.
        let is_named = |bucket: &str| {
            set.peers.get(peer).and_then(|doc| index.grant(doc, bucket)).is_some_and(|grant| !grant.is_pattern())
        };
        let promised =
            Vec::from_iter(all.iter_mut().filter(|(bucket, it)| it.keeps_deleted == Some(true) && is_named(bucket)));
        if !promised.is_empty() {
            let store = &*self.members.store;
            let unavailable = |error: Error| CallError::Unavailable(format!("the peer's store: {error}"));
            let audit = AuditBucket::of(store, self.members.provisioning.as_deref()).await.map_err(unavailable)?;
            for (bucket, answer) in promised {
                if audit.may_be(store, bucket).await.map_err(unavailable)? {
                    answer.keeps_deleted = None;
                    answer.is_audit_log = matches!(audit, AuditBucket::Named(_));
                }
            }
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_stands_only_for_the_same_buckets_and_answers() {
        let keeping = Protection { keeps_deleted: Some(true), ..Protection::default() };
        let told = Protections::from([("photos".to_owned(), keeping)]);
        let request = Request::of_digest(&digest_of(&told), &told).unwrap();
        assert_eq!(request.buckets, BTreeMap::from([("photos".to_owned(), Some(keeping))]));

        for other in [("photos".to_owned(), Protection::default()), ("plans".to_owned(), keeping)] {
            assert!(Request::of_digest(&digest_of(&Protections::from([other])), &told).is_none());
        }
    }
}
