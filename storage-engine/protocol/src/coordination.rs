//! The messages between a store and its replicators, and between sites. They are encoded as JSON, and unknown fields are
//! ignored.
use crate::condition::Conditions;
use crate::encoded;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use storage_model::version::{Order, Version};

/// A replicator's request to its store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Request {
    /// Reports the links that the replicator owns, and asks for the [`Status`].
    Report { links: Vec<LinkState> },
    /// Reports that a destination has stored a change.
    Receipt(Box<Receipt>),
    /// Asks which prefixes have a saved role. The store waits up to `wait_millis` while their number is `known`.
    Claims { known: usize, wait_millis: u64 },
    /// Replaces the peers that must answer about a shared bucket before it takes conditional writes.
    AwaitPeers { peers: AwaitedPeers },
    /// Asks which buckets have refused a conditional write for lack of such an answer, and still lack it.
    WaitingBuckets,
    /// Asks what this site knows about the deciding site of a prefix.
    View { bucket: String, prefix: String },
    /// Passes on what `site` knows about the deciding site of a prefix, and asks what this site knows afterwards.
    /// `view` is absent if that site has no deciding site for the prefix. `is_complete` is false while this store may
    /// have lost data.
    Hear { bucket: String, prefix: String, site: String, view: Option<RoleView>, is_complete: bool },
    /// Makes `to` the deciding site. A forced move does not wait for the sites that have stopped answering.
    Move { bucket: String, prefix: String, to: String, is_forced: bool },
    /// Asks whether `site` was passed over by a forced takeover of the key's prefix, and has not learned of it yet.
    IsDeposed { bucket: String, key: String, site: String },
    /// Asks which of the recent versions of synchronous rules were not acknowledged to their clients.
    Unacknowledged,
    /// Waits for a conditional write that another site must decide.
    NextProposal { wait_millis: u64 },
    /// Returns the result of the [`Proposal`] with this number.
    Resolve { number: u64, outcome: Outcome },
    /// Decides a conditional write of a client of `site`.
    Decide {
        bucket: String,
        site: String,
        #[serde(with = "encoded::version")]
        version: Box<Version>,
        terms: WritePreconditions,
        traceparent: Option<String>,
    },
}

/// The store's reply to a [`Request`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    Done,
    Status(Status),
    /// The bucket and the prefix of each saved role.
    Claims(BTreeSet<(String, String)>),
    /// The name of each bucket, and of the Peer that it waits for.
    WaitingBuckets(BTreeSet<(String, String)>),
    View(Option<RoleView>),
    Moved(RoleTerm),
    IsDeposed(bool),
    /// Version IDs as S3 shows them.
    Unacknowledged(BTreeSet<String>),
    Proposal(Box<Proposal>),
    Outcome(Outcome),
}

/// The awaited peers, by the names of their Peer resources.
pub type AwaitedPeers = BTreeMap<String, AwaitedPeer>;

/// A peer with which a SiteReplication or a BucketClass shares buckets in both directions, and what it has answered about them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AwaitedPeer {
    /// The patterns of the buckets that this site selects.
    pub include: Vec<String>,
    pub exclude: Vec<String>,
    /// Whether the peer agrees to both directions. Without a value, its earlier answer stays.
    pub is_two_way: Option<bool>,
    /// The classes whose buckets this site selects, whatever their names are.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub classes: BTreeSet<String>,
    /// Like `is_two_way`, for the buckets of those classes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub takes_classes: Option<bool>,
    /// The buckets that get no rule to the peer, for example because it does not select them or has a conflict.
    pub declined: BTreeSet<String>,
    /// Whether `declined` comes from the peer's whole list of buckets. Otherwise the earlier ones stay declined too.
    pub has_listed: bool,
}

/// A point in a store's history. Once a link has passed it, its destination has every change that was committed earlier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Barrier {
    /// Identifies the store's process, because `tick` starts again in each.
    pub session: u64,
    pub tick: u64,
    /// The store's clock when it issued the barrier, in Unix milliseconds.
    pub millis: u64,
}

/// The state of a link, as the replicator that owns it sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkState {
    /// The ID of the link's destination.
    pub destination: String,
    /// Whether the link can send now.
    pub is_up: bool,
    /// The link's lag, if it is known.
    pub lag_millis: Option<u64>,
    /// The newest barrier that the link has passed.
    pub passed: Option<Barrier>,
}

/// The confirmation that a destination has durably stored a change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Receipt {
    pub bucket: String,
    /// The ID of the destination.
    pub destination: String,
    /// Whether the change included the version's creation, and therefore its data.
    pub has_birth: bool,
    /// The change without its creation record, which can be large.
    #[serde(with = "encoded::version")]
    pub version: Box<Version>,
}

/// A conditional write on its way to the deciding site.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Proposal {
    /// Identifies the proposal in [`Request::Resolve`].
    pub number: u64,
    pub bucket: String,
    /// The name of the replication rule whose link leads to the deciding site.
    pub rule: String,
    /// The ID of the deciding site.
    pub site: String,
    /// The version to create. The deciding site gives it its own origin and timestamp.
    #[serde(with = "encoded::version")]
    pub version: Box<Version>,
    pub terms: WritePreconditions,
    pub traceparent: Option<String>,
}

/// What must hold for a conditional write to succeed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WritePreconditions {
    pub conditions: Conditions,
    /// The key's latest version at the client's site, if it may still be on its way. The conditions are evaluated only after
    /// it has arrived.
    #[serde(with = "encoded::order")]
    pub after: Option<Order>,
}

/// The deciding site's answer to a conditional write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The version was created. `order` is always present.
    Committed {
        #[serde(with = "encoded::order")]
        order: Option<Order>,
        #[serde(with = "encoded::order")]
        base: Option<Order>,
        /// The [`RoleTerm::takeovers`] of the term in which the write was decided.
        takeovers: u32,
        /// The other sites that have confirmed the version.
        holders: BTreeSet<String>,
    },
    /// The request header `condition` did not hold or, without one, the key does not exist. Nothing was written.
    Refused {
        condition: Option<String>,
        /// The key's latest version at the deciding site.
        #[serde(with = "encoded::order")]
        latest: Option<Order>,
    },
    /// The site is not deciding conditional writes at the moment, and the string says why. Nothing was written, so the
    /// write can be sent again.
    NotDeciding(String),
    /// The write failed, but may still take effect. The string is the error.
    Failed(String),
}

/// A period in which one site decides the conditional writes of a prefix. The greatest term wins, compared field by field.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RoleTerm {
    /// The number of forced takeovers so far.
    pub takeovers: u32,
    pub number: u64,
    /// The ID of the deciding site.
    pub site: String,
    /// The sites that may still have been deciding when the term was proposed.
    pub predecessors: BTreeSet<String>,
    /// The sites that a forced takeover does not wait for.
    pub excused: BTreeSet<String>,
    /// The site that the resources named when a command chose another one. Resources that still name it move nothing.
    pub overrides: Option<String>,
}

/// What one site knows about the deciding site of a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleView {
    /// The deciding site that this site's resources name. It is empty if the site is chosen automatically.
    pub named: String,
    /// The sites to which this site replicates the prefix.
    pub peers: BTreeSet<String>,
    pub term: Option<RoleTerm>,
    /// Whether the term's site has every write that this site made before it learned of the term.
    pub is_drained: bool,
    /// Whether the term's site is known to have started deciding.
    pub has_started: bool,
    /// Whether this site decides now.
    pub is_deciding: bool,
    /// The sites that this site waits for before it starts deciding.
    pub waits_for: BTreeSet<String>,
    /// The peers to which this site's links cannot send. A client there cannot see the write that it lost against.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unserved: BTreeSet<String>,
    /// Whether a link of this site has a backlog, which postpones an automatic move.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_behind: bool,
}

/// The state of the deciding sites and synchronous rules of all buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// A new barrier for the links to pass.
    pub barrier: Barrier,
    pub roles: Vec<RoleStatus>,
    pub synchronous: Vec<SynchronousStatus>,
}

/// The state of the deciding site of a prefix, as this site sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleStatus {
    pub bucket: String,
    pub prefix: String,
    /// The deciding site that this site's resources name. It is empty if the site is chosen automatically.
    pub named: String,
    pub term: Option<RoleTerm>,
    /// Whether the term's site is this one and decides, or has recently said that it decides.
    pub is_available: bool,
    /// The sites that the term's site waits for before it starts deciding.
    pub waits_for: BTreeSet<String>,
    /// Whether the term's site says that its link to this site cannot send.
    pub is_unserved: bool,
    /// The sites that have not answered recently.
    pub silent: BTreeSet<String>,
    /// The sites that have no deciding site for the prefix.
    pub without_option: BTreeSet<String>,
    /// The sites whose resources name another deciding site than `named`, each with that site.
    pub disagreeing: BTreeMap<String, String>,
    /// The sites that cannot take part in an automatic role, and so decide their conditional writes themselves.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub independent: BTreeSet<String>,
}

/// The state of one rule's synchronous replication.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SynchronousStatus {
    pub bucket: String,
    pub rule: String,
    /// Whether enough links are up for a write to be confirmed.
    pub has_enough_links: bool,
    /// Whether writes are acknowledged without waiting, or such writes have not reached enough destinations yet.
    pub is_degraded: bool,
    /// Whether a write has recently failed because its confirmation came too late.
    pub has_timed_out: bool,
    /// Whether an earlier process of the store may have acknowledged writes that too few destinations have. `is_degraded`
    /// does not cover those writes.
    #[serde(default)]
    pub has_unconfirmed_past: bool,
}
