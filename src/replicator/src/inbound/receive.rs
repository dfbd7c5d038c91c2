//! Handles the requests of peers, by implementing the [`Receiver`] trait. `receive/version.rs` has the path of a replicated
//! version, and the other files each answer one kind of request or make one of the checks.
//!
//! The peer listener has authenticated the peer, but nothing that the peer says is trusted. Each request is checked against the
//! Peer resource as it is now. A rejected version is counted and logged, and nothing of it is stored.
mod access;
mod bucket;
mod changed_buckets;
mod conflicts;
mod deciding;
mod delta;
mod drill;
mod early;
mod epochs;
pub(crate) mod history;
mod late;
pub(crate) mod ordered;
mod references;
mod shared_bucket;
pub(crate) mod stale_pieces;
pub(crate) mod validity;
mod version;

use super::read::lend::lend;
use crate::monitoring::received::figures::Figures;
use crate::operations::failover::Unsent;
use crate::outbound::drill_registry::Drills;
use crate::outbound::refill::Refill;
use crate::sharing::members::Members;
use crate::state::grants::Grants;
use crate::state::outages::Outages;
use async_trait::async_trait;
use epochs::{Epochs, IncomingLink};
use isthmus_backend::{Error, Held, Store};
use isthmus_journal::Journal;
use isthmus_link::{Reason, Why};
use isthmus_peer::channel::{self, CallError, Caller, SiteChannel};
use isthmus_peer::frame::bucket::{BucketAsk, ChangedBuckets};
use isthmus_peer::frame::content::ContentAsk;
use isthmus_peer::frame::drill::DrillAsk;
use isthmus_peer::frame::read::{ReadAnswer, ReadRequest};
use isthmus_peer::frame::reconcile::{Answer, Question};
use isthmus_peer::frame::roles::RoleNews;
use isthmus_peer::instances::Instances;
use isthmus_peer::ordered::Slot;
use isthmus_peer::{Ack, HeldAsk, Incoming, Receiver};
use isthmus_report::capability::Capability;
use isthmus_report::cause::DestinationCause;
use isthmus_rule::Resources;
use isthmus_rule::allow::Refusal;
use isthmus_telemetry::metrics::{Metrics, RefusedLabels};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use storage_core::clock::Clock;
use storage_model::wire::Fields;
use storage_object::coordination::WritePreconditions;
use storage_object::site_roles::Group;
use tokio::sync::watch;

/// How long a sender should wait before it retries a version that this site cannot accept at the moment.
const RETRY_MS: u64 = 500;

const DISCONNECTED_BY_DRILL: &str = "disconnected by a failover drill";
const NOT_THE_OWNER: &str = "the sender is no longer the owner of the link";

/// The receiving side of a site.
pub(crate) struct SiteReceiver {
    /// This site's siteID.
    pub site_id: String,
    pub rules: watch::Receiver<Resources>,
    pub store: Arc<dyn Store>,
    pub journal: Arc<dyn Journal>,
    pub clock: Arc<dyn Clock>,
    pub metrics: Arc<Metrics>,
    pub grants: Arc<Grants>,
    /// The failover drills in which this site takes part.
    pub drills: Arc<Drills>,
    /// The data loss and resync state of this site and its peers.
    pub refill: Arc<Refill>,
    /// The forced failovers, which decide about the late writes of a lost site.
    pub outages: Arc<Outages>,
    /// Decides about the unsent deletes of a site that has restarted without a forced failover.
    pub unsent: Arc<Unsent>,
    /// Handles the requests that concern no single bucket. Each of its handlers checks the peer's permissions itself.
    pub channel: Arc<SiteChannel>,
    /// Knows which grants come from a SiteReplication.
    pub members: Arc<Members>,
    /// Records up to when each received bucket is consistent. A change that arrives out of commit order withdraws that claim.
    pub figures: Arc<Figures>,
    /// Decides which process of each peer may connect.
    pub instances: Arc<Instances>,
    pub epochs: Epochs,
    pub counts: Counts,
}

/// The receiver's counters since the process started.
#[derive(Default)]
pub(crate) struct Counts {
    /// The write conflicts that were detected.
    pub conflicts: AtomicU64,
    /// The incoming versions that were rejected.
    pub refused: AtomicU64,
}

/// Why something that a peer sent was rejected.
#[derive(Clone, Copy)]
enum Rejection {
    Grant,
    ClockAhead,
    Epoch,
    Malformed,
    Digest,
    Document,
}

impl Rejection {
    /// The value of the label `reason`, in the metric and in the log.
    fn label(self) -> &'static str {
        match self {
            Rejection::Grant => "grant",
            Rejection::ClockAhead => "clock_ahead",
            Rejection::Epoch => "epoch",
            Rejection::Malformed => "malformed",
            Rejection::Digest => "digest",
            Rejection::Document => "document",
        }
    }
}

#[async_trait]
#[isthmus_macros::outline]
impl Receiver for SiteReceiver {
    fn note_mistaken_call(&self) {
        self.refill.note_call();
    }

    async fn receive(&self, incoming: Incoming) -> Ack {
        self.receive_traced(incoming, None).await
    }

    async fn stage(&self, incoming: Incoming, slot: Slot) -> Ack {
        self.receive_traced(incoming, Some(slot)).await
    }

    fn has_old_release(&self, peer: &str) -> bool {
        self.channel.has_old_release(peer)
    }

    fn instances(&self) -> Option<&Arc<Instances>> {
        Some(&self.instances)
    }

    fn publishes(&self) -> bool {
        self.takes_pieces()
    }

    fn capabilities(&self) -> &'static [Capability] {
        self.store.capabilities()
    }

    fn takes_pieces(&self) -> bool {
        self.store.pieces().is_some()
    }

    fn takes_segments(&self) -> bool {
        self.segment_store().is_ok()
    }

    fn takes_deltas(&self) -> bool {
        self.takes_pieces()
    }

    async fn held_segments(&self, site: &str, peer: &str, ask: HeldAsk) -> Result<Held, Why> {
        self.answer_held(site, peer, ask).await
    }

    async fn highest_epoch(&self, site: &str, link: &str) -> u64 {
        self.journal.see_epoch(&IncomingLink { site, name: link }.to_string(), 0).await.unwrap_or(0)
    }

    async fn lend(&self, peer: &str, read: ReadRequest) -> ReadAnswer {
        if read.is_of_history() {
            let answer = Box::pin(history::read(self, peer, read)).await;
            return answer.unwrap_or_else(|error| ReadAnswer::Unavailable(error.to_string()));
        }

        // A site that was lost must not show its late writes to the clients of another.
        let is_returning = |own: &Group| own.is_reconciling() && !own.is_collecting();
        let asks_for_current = read.version_id.is_none();
        if asks_for_current && self.outages.find(&read.bucket, is_returning).is_some() {
            return ReadAnswer::Nothing;
        }

        match self.reader(peer, &read.bucket, read.names_destination()).await {
            Ok(reader) => lend(&*self.store, reader, peer, read).await,
            Err(error) => ReadAnswer::Unavailable(error.to_string()),
        }
    }

    async fn answer(&self, _site: &str, peer: &str, question: Question) -> Answer {
        let peer = match self.peer_for(peer, &question.bucket).await {
            Ok(peer) => peer.map(|peer| self.with_own_versions(peer, &question)),
            Err(error) => return Answer::Unavailable(error.to_string()),
        };
        crate::outbound::compare::answer::answer(self.store.clone(), &self.site_id, peer, question).await
    }

    async fn bucket(&self, site: &str, peer: &str, ask: BucketAsk) -> Answer {
        match ChangedBuckets::token_of(&ask) {
            Some(token) => changed_buckets::answer(self, peer, &token).await,
            None => bucket::answer(self, site, peer, ask).await,
        }
    }

    async fn contents(&self, _site: &str, peer: &str, ask: ContentAsk) -> Answer {
        let peer = match self.peer_for(peer, &ask.bucket).await {
            Ok(peer) => peer,
            Err(error) => return Answer::Unavailable(error.to_string()),
        };
        crate::outbound::compare::content::answer(&*self.store, &self.site_id, peer, ask).await
    }

    async fn decide(&self, incoming: Incoming, terms: WritePreconditions) -> Ack {
        self.decide_forwarded(incoming, terms).await
    }

    async fn roles(&self, site: &str, peer: &str, news: Vec<RoleNews>) -> Answer {
        self.exchange_roles(site, peer, news).await
    }

    async fn call(&self, site: &str, peer: &str, request: Fields) -> Fields {
        if self.is_suspended(peer) {
            return channel::response(Err(CallError::Unavailable(Refusal::Suspended.to_string())));
        }
        channel::response(self.channel.handle(Caller { site: site.into(), peer: peer.into() }, request).await)
    }

    async fn drill(&self, _site: &str, peer: &str, ask: DrillAsk) -> Answer {
        drill::answer(self, peer, ask).await
    }
}

impl SiteReceiver {
    fn count_refused(&self, peer: &str, bucket: &str, rejection: Rejection, detail: &str) {
        let reason = rejection.label();
        self.counts.refused.fetch_add(1, Ordering::Relaxed);
        self.metrics.frames_refused.get_or_create(&RefusedLabels { peer: peer.into(), reason: reason.into() }).inc();
        tracing::warn!(peer, bucket, reason, detail, "Rejected a version sent by a peer.");
    }
}

/// Returns the response to a version that the peer's grant does not cover.
fn refused(refusal: Refusal) -> Ack {
    let why = Why::new(Reason::Grant, refusal.to_string());
    if refusal.is_retryable() { retry(why) } else { Ack::Refused(why) }
}

/// Returns the response that asks the sender to retry a version later.
fn retry(why: Why) -> Ack {
    Ack::Retry { after_ms: RETRY_MS, why }
}

/// Converts a store error into the response to the sender, which either retries the version or leaves it to an operator.
fn ack_error(error: Error) -> Ack {
    match error {
        Error::NoSuchBucket(name) => {
            Ack::Refused(Why::new(Reason::Bucket, format!("bucket {name} does not exist at the peer; create it there")))
        }
        Error::Invalid(why) | Error::Conflict(why) => Ack::Refused(Why::new(Reason::Rejected, why)),
        Error::Keys(why) => {
            let message = format!("the version must be encrypted, but the peer cannot encrypt: {why}");
            retry(DestinationCause::CannotEncrypt.why(message))
        }
        Error::Full => retry(DestinationCause::Full.why(error)),
        Error::BadDigest(_) => retry(Why::new(Reason::Digest, error.to_string())),
        other => retry(Why::new(Reason::Unavailable, other.to_string())),
    }
}

#[cfg(test)]
mod tests;
