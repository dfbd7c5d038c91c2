//! The requests of a replicator about teams' access, and their responses. They travel as JSON, so no name may change.
use super::exchange::{Message, Receipt};
use super::policy::LOCAL_ISSUER;
use super::registry::{GRANTS_MAX, KEY_PREFIX, NAMESPACE_GRANTS_MAX, SECRET_BYTES_MAX};
use super::revocation::{BucketKeys, Revocations};
use crate::account::session::PREFIX;
use crate::account::{NewKey, Secret};
use crate::config::SECRET_BYTES_MIN;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A request about teams' access. It is safe to repeat or to cancel. Peers have the names of their Peer resources.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Issues, changes and revokes this site's grants, and returns [`Response::Applied`].
    Apply(Desired),
    /// Returns the next [`Response::Message`] for a peer.
    Next { peer: String },
    /// Applies a peer's message. Returns a [`Response::Receipt`], unless the peer has the current one.
    Answer { peer: String, message: Message },
    /// Applies a peer's receipt.
    Take { peer: String, receipt: Receipt },
    /// Revokes keys on behalf of their teams, and returns the remaining ones as [`Response::Keys`].
    Revoke(Revocations),
}

/// The response to a [`Request`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    Done,
    Applied(Applied),
    Message(Message),
    Receipt(Receipt),
    Keys(BucketKeys),
}

/// All classes and BucketAccess resources of a site. What is absent is revoked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Desired {
    pub classes: BTreeMap<String, Class>,
    /// Whether absent classes stay as they are, because they may only be unreadable.
    pub keeps_other_classes: bool,
    /// The resources by `NAMESPACE/NAME`. `None` leaves one as it is.
    pub accesses: BTreeMap<String, Option<Wanted>>,
    /// The namespaces whose absent resources stay as they are.
    pub kept_namespaces: BTreeSet<String>,
}

/// The access settings of a BucketClass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Class {
    /// The namespaces that may use the class, as names or as prefixes followed by `*`.
    pub namespaces: Vec<String>,
    pub peers: BTreeSet<String>,
    pub compliance_retention: bool,
}

/// The desired state of one BucketAccess resource.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Wanted {
    /// Distinguishes a recreated resource, which inherits no key.
    pub uid: String,
    /// The bound buckets, by their S3 names.
    pub buckets: BTreeMap<String, Level>,
    pub login: Login,
    /// How long a replaced key stays valid.
    pub overlap_millis: u64,
}

/// What a grant allows in one bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    Read,
    Write,
    ReadWrite,
}

/// How a team's application authenticates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Login {
    /// With a random key, which is replaced whenever the serial changes.
    Generated { serial: u64 },
    /// With a key that the team has chosen.
    Own { access_key: String, secret_key: Secret },
    /// With the token of this ServiceAccount in the resource's namespace.
    ServiceAccount(String),
    /// The login stays unchanged, because the team's key cannot be read now.
    Unchanged,
}

/// The state of a site's BucketAccess resources.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Applied {
    /// Every resource that has a grant or was refused, by `NAMESPACE/NAME`.
    pub accesses: BTreeMap<String, Granted>,
    /// The peers that need messages, including former ones that may still have grants.
    pub peers: BTreeSet<String>,
    /// Changes when there may be something to send.
    pub revision: u64,
}

/// What one BucketAccess allows now.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Granted {
    pub buckets: BTreeMap<String, Level>,
    /// The newest key, if it can sign requests.
    pub key: Option<NewKey>,
    pub refusal: Option<Refusal>,
    /// The peers of the class that have not confirmed this state, each with the reason.
    pub pending_peers: BTreeMap<String, String>,
}

/// Why a BucketAccess was not applied completely. Permissions that it no longer lists are withdrawn all the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    #[error("a Bucket in spec.buckets is not bound to this namespace; check its status")]
    BucketNotReady,
    #[error("the Buckets have different classes; create one BucketAccess for each class")]
    MixedClasses,
    #[error("the Secret in spec.keySecretRef has not been read")]
    KeyNotReadable,
    #[error(
        "invalid key: the ID needs 3 to 128 visible ASCII characters other than / , = and must not be a well-known default \
         or begin with {} or {}; the secret needs {} to {} bytes",
        KEY_PREFIX,
        PREFIX,
        SECRET_BYTES_MIN,
        SECRET_BYTES_MAX
    )]
    InvalidKey,
    #[error("the access key ID is already in use; choose another")]
    KeyInUse,
    #[error("an administrator or the team has revoked this key; choose another secret key")]
    KeyRevoked,
    #[error("the store has no web identity named {:?}; ask the administrator to add one, or use a key", LOCAL_ISSUER)]
    NoWebIdentity,
    #[error(
        "the store's accounts are full, or the limit of {} BucketAccess resources per namespace or {} per site is reached; \
         delete unused ones",
        NAMESPACE_GRANTS_MAX,
        GRANTS_MAX
    )]
    TooManyAccesses,
}

impl Refusal {
    /// Returns the reason code for a condition.
    pub fn reason(&self) -> &'static str {
        match self {
            Refusal::BucketNotReady => "BucketNotReady",
            Refusal::MixedClasses => "MixedClasses",
            Refusal::KeyNotReadable => "KeyNotReadable",
            Refusal::InvalidKey => "InvalidKey",
            Refusal::KeyInUse => "KeyInUse",
            Refusal::KeyRevoked => "KeyRevoked",
            Refusal::NoWebIdentity => "NoWebIdentity",
            Refusal::TooManyAccesses => "TooManyAccesses",
        }
    }

    /// Whether the resource only waits for another one.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Refusal::BucketNotReady | Refusal::KeyNotReadable)
    }
}
