//! The protocol between two replicators. The sender streams versions as frames over mutual TLS, and the receiver
//! streams acknowledgements back.
//!
//! `peer/client.rs` is the sender, `peer/server.rs` is the receiver and `peer/frame.rs` is the wire format. Links
//! decide what to send, and the [`Receiver`] decides what to accept.
pub mod client;
pub mod connection;
pub mod frame;
pub mod server;
pub mod visit;

use crate::link::Why;
use async_trait::async_trait;
use frame::bucket::BucketAsk;
use frame::content::ContentAsk;
use frame::drill::DrillAsk;
use frame::read::{ReadAnswer, ReadRequest};
use frame::reconcile::{Answer, Question};
use std::sync::Arc;
use storage_engine::object::Body;
use storage_engine::version::Version;

/// Returns whether frames of a link may be sent right now.
pub type MaySend = Arc<dyn Fn() -> bool + Send + Sync>;

/// Which part of a version is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Portion {
    /// The whole version.
    #[default]
    Whole,
    /// One piece of its bytes, which are cut into pieces of `piece_bytes`. It stays invisible at the receiver.
    Piece { piece_bytes: u64, number: u32, crc64nvme: u64 },
    /// Everything except the bytes, to assemble the version from its pieces. Answered with the pieces that are there,
    /// until all are.
    Assemble { piece_bytes: u64 },
}

/// A version to send to a peer.
pub struct Outgoing {
    /// The link that sends it, as `rule uid/bucket uuid`, and the sender's epoch on it.
    pub link: String,
    pub epoch: u64,
    /// Whether the sender still owns the link; called before each frame.
    pub may_send: MaySend,
    /// The bucket at the peer.
    pub bucket: String,
    pub version: Version,
    /// The bytes, if the version has any and they are to be sent now.
    pub body: Option<Body>,
    pub portion: Portion,
    pub traceparent: Option<String>,
    /// Whether it may contain changes of other sites than the sender (relay, reconciliation).
    pub relayed: bool,
}

/// A version received from a peer whose certificate was verified.
pub struct Incoming {
    /// The peer's siteID, from its certificate.
    pub site: String,
    /// The name of its Peer document.
    pub peer: String,
    pub link: String,
    pub epoch: u64,
    pub bucket: String,
    pub version: Version,
    pub body: Option<Body>,
    pub portion: Portion,
    pub traceparent: Option<String>,
    pub relayed: bool,
}

/// The receiver's answer to one version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ack {
    Applied,
    AlreadyPresent,
    Superseded,
    /// The receiver needs the bytes: send the version again with its body.
    NeedsBody,
    /// The version cannot be assembled yet. These pieces are there, by number; send the others.
    NeedsPieces {
        held: Vec<u32>,
    },
    /// Outside the grant, or never acceptable: a person must look.
    Refused(Why),
    /// Not possible now: try again after this many milliseconds.
    Retry {
        after_ms: u64,
        why: Why,
    },
    /// The receiver's clock has to reach the date of the version first.
    ClockAhead {
        after_ms: u64,
    },
    /// The epoch is below the highest one seen: the sender no longer owns the link.
    Fenced {
        highest: u64,
    },
}

/// What the peer listener hands requests to. It checks the peer's grants and applies versions;
/// `replicator/receive.rs` implements it.
#[async_trait]
pub trait Receiver: Send + Sync + 'static {
    /// Applies one version to this site's store, or says why not.
    async fn receive(&self, incoming: Incoming) -> Ack;
    /// Whether large versions may be sent in pieces; announced in Hello.
    fn takes_pieces(&self) -> bool {
        false
    }
    /// The highest epoch seen of a link from this site; announced in Hello.
    async fn highest_epoch(&self, site: &str, link: &str) -> u64;
    /// Reads a version for a peer that does not have it yet, if the peer may read it. By default refused.
    async fn lend(&self, _peer: &str, _read: ReadRequest) -> ReadAnswer {
        ReadAnswer::Refused("this site does not serve proxied reads".into())
    }
    /// Answers which versions this site holds in ranges of keys, as far as the peer (siteID, name of its Peer
    /// document) may know. By default refused.
    async fn answer(&self, _site: &str, _peer: &str, _question: Question) -> Answer {
        Answer::Refused("this site does not support comparisons".into())
    }
    /// Returns the settings of a bucket at this site, as far as the peer may know, and joins the bucket documents in
    /// the question. By default refused.
    async fn bucket(&self, _site: &str, _peer: &str, _ask: BucketAsk) -> Answer {
        Answer::Refused("this site does not support bucket requests".into())
    }
    /// Returns hashes of the bytes that this site reads of versions, as far as the peer may know. By default refused.
    async fn contents(&self, _site: &str, _peer: &str, _ask: ContentAsk) -> Answer {
        Answer::Refused("this site does not support content comparisons".into())
    }
    /// Performs one step of a drill at this site, if the peer may ask for it. By default refused.
    async fn drill(&self, _site: &str, _peer: &str, _ask: DrillAsk) -> Answer {
        Answer::Refused("this site does not support failover drills".into())
    }
}

#[cfg(test)]
mod tests;
