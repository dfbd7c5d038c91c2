//! The requests of a replicator to its store, and their responses. They travel as JSON, so no name may change.
use super::flows::Flows;
use super::past::{Past, Relation};
use super::preview::{ProposedWindows, WindowEffect};
use super::scope::Scope;
use super::stream::Message;
use crate::recovery_window::{Effective, Overrides, Window, Windows};
use crate::restrictions::{Offer, Terms};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The name of the private API operation that carries a [`Request`].
pub const OPERATION: &str = "ShareBuckets";

/// A request about shared buckets. It is safe to repeat or to cancel.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Replaces what this site shares with each peer. The store forgets the peers that are not named.
    Configure { peers: BTreeMap<String, Vec<Scope>> },
    /// Returns the next [`Response::Message`] for a peer, as soon as there is an update to send or after `wait_millis`.
    Next { peer: String, wait_millis: u64 },
    /// Applies a peer's message, and returns the [`Response::Message`] that answers it.
    Answer { peer: String, message: Message },
    /// Applies the message with which a peer has answered.
    Take { peer: String, message: Message },
    /// Returns the [`Response::Status`] once its revision differs from `after`, or [`Response::Done`] after the wait.
    Status { after: Option<u64>, wait_millis: u64 },
    /// Returns [`Response::Cleared`] with the `buckets` whose objects may be replicated now, because their destination has
    /// every setting that was written before this request. It waits until that is true of at least one.
    Clear { peer: String, buckets: Vec<String>, is_sending: bool, wait_millis: u64 },
    /// Resolves a conflict. Without a peer, it undoes the deletion of the bucket at other sites.
    Resolve { bucket: String, merge_with: Option<String> },
    /// Makes a bucket a copy of the one at an archive, whose site ID is `origin`, and creates it if needed. Returns
    /// [`Response::Buckets`] with its name, or with none if the archive has no such bucket for this site.
    Restore { bucket: String, peer: String, origin: String },
    /// Adds a lifecycle rule that expires the bucket's noncurrent versions, or removes that rule.
    SetHistory { bucket: String, days: Option<u32> },
    /// Returns [`Response::Buckets`] with the versioned buckets in which some noncurrent versions never expire.
    UnboundedHistory,
    /// Like [`Request::Configure`], for a site with recovery windows. An older store refuses it, and so accepts no delete
    /// that it could not undo.
    ConfigureRecovery { peers: BTreeMap<String, Vec<Scope>>, windows: Vec<Window> },
    /// Returns [`Response::Effects`] with what would change if the site had these windows instead of its present ones.
    PreviewWindows {
        windows: Vec<ProposedWindows>,
        #[serde(default)]
        named: BTreeMap<String, Overrides>,
    },
    /// Like [`Request::ConfigureRecovery`], for a site at which buckets have settings of their own. An older store refuses it,
    /// and so expires nothing that it should keep.
    ConfigureWindows { peers: BTreeMap<String, Vec<Scope>>, windows: Windows },
    /// Returns [`Response::Settings`] for a bucket.
    Settings { bucket: String },
    /// Like [`Request::ConfigureWindows`], and gives every replicated bucket a default window. An older store refuses it.
    ConfigureDefaults { peers: BTreeMap<String, Vec<Scope>>, windows: Windows, flows: Flows },
    /// Returns a bucket's [`Response::Offer`] to a peer, or [`Response::Done`] if the bucket is missing or the offer still has
    /// the revision `unless`. This and the next request need no configuration.
    Offer { bucket: String, terms: Terms, unless: Option<u64> },
    /// Merges a peer's offer, and enforces its restrictions.
    MergeOffer { bucket: String, terms: Terms, offer: Offer },
    /// Ends the lengths of a bucket's window that have come from peers. An older store has none, and refuses it.
    ClearLengths { bucket: String },
    /// Returns the [`Response::Past`] of a bucket towards a peer, with a sample of the keys under `prefix`, or
    /// [`Response::Done`] if the bucket is missing. This and the next request need no configuration. An older store refuses them.
    Past { bucket: String, peer: String, prefix: String },
    /// Saves the relation of a bucket to a peer's, unless it has a later one.
    Relate { bucket: String, peer: String, relation: Relation },
}

/// The response to a [`Request`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    Done,
    /// The store has restarted, or does not know the peer. Send [`Request::Configure`], and repeat the request.
    Unconfigured,
    Message(Message),
    Status(Status),
    Cleared(BTreeMap<String, Binding>),
    Buckets(Vec<String>),
    Effects(Vec<WindowEffect>),
    Settings(Effective),
    Past(Past),
    /// The answer to [`Request::Resolve`] for a bucket that is merged by the next `isthmus replicate`.
    MergeAllowed,
    /// `is_idle` says that the offer is empty, and that the bucket neither has nor expects restrictions from other sites.
    Offer {
        revision: u64,
        is_idle: bool,
        offer: Offer,
    },
}

/// The status of the buckets that a store shares with its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    pub revision: u64,
    pub peers: BTreeMap<String, PeerStatus>,
}

/// The buckets that this site selects for one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerStatus {
    /// Whether the peer's whole list of buckets has arrived since either store started.
    pub is_known: bool,
    pub buckets: BTreeMap<String, BucketStatus>,
}

/// The state of one bucket towards one peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketStatus {
    pub state: BucketState,
    /// When the bucket entered this state, or when the store started if that is later.
    pub since_millis: u64,
    /// The cause and the remedy. For a bucket that is in sync it is a warning, or empty.
    pub detail: String,
    /// The binding to the peer's bucket, which is set while the bucket needs replication links. It survives
    /// restarts and outages.
    pub binding: Option<Binding>,
    /// Whether a class selects the bucket.
    #[serde(default)]
    pub is_of_class: bool,
}

/// Whether two sites agree about a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BucketState {
    /// Both sites have the bucket, and each has the settings that it takes from the other.
    InSync,
    /// The creation, a setting or the deletion has not been confirmed yet.
    Pending,
    /// A site cannot apply one of the bucket's settings, so its objects are not replicated yet.
    Blocked,
    /// The buckets at the two sites conflict, and an operator must resolve that.
    Conflict,
    /// The peer does not select the bucket.
    Declined,
    /// The store uses the bucket itself, or is migrating it.
    Skipped,
}

/// The fact that a local bucket and a peer's bucket are the same bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    /// The bucket's ID in this store.
    pub local_id: String,
    /// The bucket's ID in the peer's store.
    pub peer_id: String,
    /// Whether both sites allow objects to go to the peer.
    pub sends: bool,
    /// Whether both sites allow objects to come from the peer.
    pub receives: bool,
    /// Whether both sites share the bucket's settings.
    pub shares_settings: bool,
    pub object_lock: bool,
    /// Whether a bucket of this name was deleted. The peer may then have kept versions that this site wrote and now lacks.
    #[serde(default)]
    pub has_predecessor: bool,
    /// The class through which this site shares the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<String>,
}

impl Binding {
    /// Returns the name under which the store applies a replica only to this bucket, and never to a recreated one.
    pub fn exact_name(&self, bucket: &str) -> String {
        format!("{bucket}@{}", self.local_id)
    }
}
