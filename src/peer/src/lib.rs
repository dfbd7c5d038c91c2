//! The protocol between two replicators. The sender streams versions as frames over mutual TLS, and the receiver
//! streams acknowledgements back.
//!
//! `peer/client.rs` is the sender, `peer/server.rs` is the receiver and `peer/frame.rs` is the wire format. Links
//! decide what to send, and the [`Receiver`] decides what to accept. On a long or slow link, bulk data uses a second session of
//! the same protocol over many connections (`peer/pool.rs`).
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod arrivals;
pub mod channel;
pub mod client;
pub mod connection;
pub mod endpoints;
pub mod frame;
mod governor;
pub mod instances;
pub mod ordered;
mod pool;
pub mod server;
pub mod socket;
pub mod visit;

pub use frame::extension::{DELTA_BYTES_MAX, DELTA_RANGES_MAX, Delta, Extension, SEGMENTS_MAX};
pub use frame::held::{HeldAsk, RETAINED_MAX};

use async_trait::async_trait;
use frame::bucket::BucketAsk;
use frame::content::ContentAsk;
use frame::drill::DrillAsk;
use frame::read::{ReadAnswer, ReadRequest};
use frame::reconcile::{Answer, Question};
use frame::roles::RoleNews;
use instances::Instances;
use isthmus_link::{Reason, Why};
use isthmus_report::capability::Capability;
use std::sync::Arc;
use storage_core::identity::CaBundle;
use storage_model::version::Version;
use storage_model::wire::Fields;
use storage_protocol::Body;
use storage_protocol::coordination::{Outcome, WritePreconditions};
use storage_protocol::early::Held;

/// Returns whether frames of a link may be sent right now.
pub type MaySend = Arc<dyn Fn() -> bool + Send + Sync>;

/// Counts the object data that a link sends, also against its bandwidth limits.
pub trait Accounting: Send + Sync {
    /// Records a frame that carries `plain_bytes` of a body, which take `wire_bytes` after compression and padding.
    fn sent(&self, plain_bytes: u64, wire_bytes: u64);
    /// Whether a bandwidth limit delays the link now.
    fn is_limited(&self) -> bool;
}

pub type OnSent = Arc<dyn Accounting>;

/// An authenticated peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownPeer {
    /// The peer's siteID.
    pub site: String,
    /// The name of the peer's Peer resource.
    pub peer: String,
    /// The CAs that may sign this peer's certificate, so that another peer's CA cannot impersonate it.
    pub authority: CaBundle,
}

/// Which part of a version is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Portion {
    /// The complete version, sent in a single transfer.
    #[default]
    Whole,
    /// One chunk of the object data, which is split into chunks of `piece_bytes`. Clients at the receiver cannot see it
    /// until the version is assembled.
    Piece { piece_bytes: u64, number: u32, crc64nvme: u64 },
    /// The version's metadata, with a request to assemble the version from the chunks sent earlier. If chunks are
    /// missing, the response lists the chunks that the receiver already has.
    Assemble { piece_bytes: u64 },
}

/// A version to send to a peer.
pub struct Outgoing {
    /// The sending link's name, as `rule uid/bucket uuid`. `epoch` is the sender's fencing token for this link.
    pub link: String,
    pub epoch: u64,
    /// Whether the sender still owns the link; called before each frame.
    pub may_send: MaySend,
    /// The bucket at the peer.
    pub bucket: String,
    pub version: Version,
    /// The object data, or `None` if the version has no data or only its metadata is being sent.
    pub body: Option<Body>,
    pub portion: Portion,
    pub traceparent: Option<String>,
    /// Whether the version may contain changes from other sites than the sender, as in relaying and repair.
    pub relayed: bool,
    /// Requires [`takes_segments`](client::Connection::takes_segments) or [`takes_deltas`](client::Connection::takes_deltas).
    pub extension: Option<Box<Extension>>,
    /// Is told of each frame that carries a part of the body.
    pub on_sent: Option<OnSent>,
}

/// A version received from a peer whose certificate was verified.
pub struct Incoming {
    /// The peer's siteID, from its certificate.
    pub site: String,
    /// The name of the sender's Peer resource at this site.
    pub peer: String,
    pub link: String,
    pub epoch: u64,
    pub bucket: String,
    pub version: Version,
    pub body: Option<Body>,
    pub portion: Portion,
    pub traceparent: Option<String>,
    pub relayed: bool,
    pub extension: Option<Box<Extension>>,
}

/// The receiver's response to one version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ack {
    /// The receiver has stored the change.
    Applied,
    /// The receiver had the change before.
    AlreadyPresent,
    /// A later change at the receiver has replaced this one.
    Superseded,
    /// The receiver needs the bytes: send the version again with its body.
    NeedsBody,
    /// The version cannot be assembled yet. The listed chunks are present, and the sender must send the rest.
    NeedsPieces { held: Vec<u32> },
    /// The version is invalid, or the receiver's Peer resource for the sender does not allow the write. This needs manual action.
    Refused(Why),
    /// A temporary failure. The sender should retry after the given delay.
    Retry { after_ms: u64, why: Why },
    /// The version's timestamp is too far ahead of the receiver's clock.
    ClockAhead { after_ms: u64 },
    /// The response to a forwarded conditional write.
    Decided(Box<Outcome>),
    /// The sender's epoch (fencing token) is below the highest one that the receiver has seen, so it no longer owns the link.
    Fenced { highest: u64 },
}

/// Handles the requests that arrive at the peer listener: checks the peer's permissions and writes versions to the
/// local store. `replicator/inbound/receive.rs` implements it.
#[async_trait]
pub trait Receiver: Send + Sync + 'static {
    /// Applies one version to this site's store, or says why not.
    async fn receive(&self, incoming: Incoming) -> Ack;
    /// Whether the Peer with this name is known to run a release that is too old, so that its connections must be refused. A
    /// sender does not name its release, so only this site's own connection to the peer shows it.
    fn has_old_release(&self, _peer: &str) -> bool {
        false
    }
    /// Returns the record of the peers' running instances. Without one, every process with a peer's identity is admitted.
    fn instances(&self) -> Option<&Arc<Instances>> {
        None
    }
    /// Notes that a client has called this site by its name, and refused its certificate. It may know an earlier site of that
    /// name, but it is not authenticated.
    fn note_mistaken_call(&self) {}
    /// Whether this receiver supports chunked transfer of large versions, as announced in Hello.
    fn takes_pieces(&self) -> bool {
        false
    }
    /// Whether this receiver stores chunks of segments and assembles versions from them, as announced in Hello.
    fn takes_segments(&self) -> bool {
        false
    }
    /// Whether this receiver expands a body that is a [`Delta`], as announced in Hello.
    fn takes_deltas(&self) -> bool {
        false
    }
    /// Lists the chunks of segments that this site holds for a peer, if the peer is authorized. The default implementation refuses.
    async fn held_segments(&self, _site: &str, _peer: &str, _ask: HeldAsk) -> Result<Held, Why> {
        Err(lacks_segments())
    }
    /// What the receiver's store can do, as announced in Hello.
    fn capabilities(&self) -> &'static [Capability] {
        &Capability::ALL
    }
    /// Whether this receiver implements [`Receiver::stage`], as announced in Hello.
    fn publishes(&self) -> bool {
        false
    }
    /// Keeps a version out of sight until its batch is published.
    async fn stage(&self, _incoming: Incoming, _slot: ordered::Slot) -> Ack {
        cannot_stage()
    }
    /// Returns the highest epoch (fencing token) seen for a link from the peer `site`. It is reported in the Hello frame.
    async fn highest_epoch(&self, site: &str, link: &str) -> u64;
    /// Reads a local version for a peer that does not have it yet, if the peer is authorized. The default implementation refuses.
    async fn lend(&self, _peer: &str, _read: ReadRequest) -> ReadAnswer {
        ReadAnswer::Refused("this site does not serve proxied reads".into())
    }
    /// Serves a comparison request for key ranges, limited to what the peer may see. The peer is identified by its
    /// siteID and Peer resource name. The default implementation refuses.
    async fn answer(&self, _site: &str, _peer: &str, _question: Question) -> Answer {
        Answer::Refused("this site does not support comparisons".into())
    }
    /// Returns a local bucket's settings to a peer, and merges any bucket configuration that the request carries. Both
    /// are limited by the peer's permissions. The default implementation refuses.
    async fn bucket(&self, _site: &str, _peer: &str, _ask: BucketAsk) -> Answer {
        Answer::Refused("this site does not support bucket requests".into())
    }
    /// Returns hashes of the object data of versions that the peer may see. The default implementation refuses.
    async fn contents(&self, _site: &str, _peer: &str, _ask: ContentAsk) -> Answer {
        Answer::Refused("this site does not support content comparisons".into())
    }
    /// Decides a conditional write that a peer forwards. The default implementation refuses.
    async fn decide(&self, _incoming: Incoming, _terms: WritePreconditions) -> Ack {
        Ack::Decided(Box::new(Outcome::Failed("the site does not decide conditional writes".into())))
    }
    /// Takes a peer's views on deciding sites, and returns this site's. The default implementation has none.
    async fn roles(&self, _site: &str, _peer: &str, news: Vec<RoleNews>) -> Answer {
        Answer::Roles(vec![None; news.len()])
    }
    /// Answers a call on the site channel. The default implementation knows no topic.
    async fn call(&self, _site: &str, _peer: &str, _request: Fields) -> Fields {
        Fields::default()
    }
    /// Performs one step of a drill at this site, if the peer is authorized. The default implementation refuses.
    async fn drill(&self, _site: &str, _peer: &str, _ask: DrillAsk) -> Answer {
        Answer::Refused("this site does not support failover drills".into())
    }
}

fn cannot_stage() -> Ack {
    Ack::Retry { after_ms: 0, why: Why::new(Reason::Unavailable, "the peer cannot stage versions") }
}

fn lacks_segments() -> Why {
    Why::new(Reason::Unavailable, "the peer does not take segments")
}

#[cfg(test)]
mod tests;
