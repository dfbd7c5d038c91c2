//! The requests about the buckets of teams, and their response. They travel as JSON, so no name may change.
use super::Team;
use crate::recovery_window::Window;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The name of the private API operation that carries a [`Request`].
pub const OPERATION: &str = "TeamBuckets";

/// A request about the buckets of teams. It is safe to repeat or to cancel.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Binds these claims, leaves those in `kept` as they are, and unbinds all others. Earlier claims have priority.
    Apply {
        claims: Vec<Claim>,
        kept: BTreeSet<ClaimId>,
        /// The buckets that lose the policy of [`Declared::public_read`], even if their claims are refused or gone.
        #[serde(default)]
        private: BTreeSet<String>,
    },
    /// Lists the buckets of teams without changing anything.
    List,
    /// Gives an existing bucket to a namespace of this site. Only administrators may ask for this.
    Assign { bucket: String, class: String, namespace: String },
    /// Makes a team's bucket an ordinary one. Only administrators may ask for this.
    Unassign { bucket: String },
    /// Saves the terms of these classes. Any other class keeps its last terms. The response is empty.
    SetClasses(Classes),
    /// Lists only the buckets whose policy or ACL is public.
    ListPublic,
    /// Lists only the buckets that refuse writes because of the number of their versions or other entries.
    ListOutOfEntries,
}

/// The terms of classes by name.
pub type Classes = BTreeMap<String, ClassTerms>;

/// The settings that a class applies to all of its buckets, however they are replicated. They are also stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClassTerms {
    /// Whether only the class's own peers exchange its buckets.
    pub is_strict: bool,
    pub has_peers: bool,
    pub allows_public: bool,
    pub window: Option<Window>,
}

/// The response to a [`Request`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Response {
    /// One for each claim of the request, in the same order.
    pub outcomes: Vec<Outcome>,
    /// All buckets that belong to a team after the request, ordered by name.
    pub buckets: Vec<TeamBucket>,
    /// The origin of this store.
    pub site: String,
    /// The buckets that the request could not make private, with the errors.
    pub maybe_public: BTreeMap<String, String>,
}

/// The name of a Bucket resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClaimId {
    pub namespace: String,
    pub name: String,
}

/// A team's request for a bucket, with the terms of its class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Claim {
    pub id: ClaimId,
    pub class: String,
    /// Whether the class counts equal namespaces at other sites as the same team.
    pub is_shared: bool,
    pub bucket: String,
    /// Whether the name is within the class's prefix. Otherwise the bucket must already belong to the team.
    pub may_create: bool,
    /// Whether the bucket is deleted with the claim, provided that it is empty.
    pub deletes: bool,
    pub history_days: Option<u32>,
    pub limits: Limits,
    pub settings: Declared,
}

/// The limits on the buckets that one namespace may have in a class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Limits {
    pub bytes: Option<u64>,
    pub buckets: Option<u32>,
}

/// The settings that a claim declares. `None` leaves a setting alone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Declared {
    pub versioning: Option<bool>,
    /// Whether the claim itself enables versioning. Otherwise only its class does, and a window may expire the old versions.
    pub requests_versioning: bool,
    /// Enables Object Lock, and declares `retention` even if that is `None`.
    pub object_lock: bool,
    pub retention: Option<Retention>,
    /// Whether SSE-S3 is the default.
    pub encryption: Option<bool>,
    /// The lifecycle configuration as S3 XML, or the empty text for none. The bucket keeps its transitions.
    /// `None` removes the rules if the claim has declared them until now.
    pub lifecycle: Option<String>,
    /// The CORS configuration as S3 XML, or the empty text for none.
    pub cors: Option<String>,
    /// Declares the policy that lets anybody read objects. Otherwise that policy is removed, and any other is left alone.
    pub public_read: bool,
    pub quota_bytes: Option<u64>,
}

/// A default retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub is_compliance: bool,
    pub days: u32,
}

/// `Ok` if the claim is bound and all of its settings apply. A refused claim keeps an earlier binding and its settings.
pub type Outcome = Result<(), Refusal>;

/// Why a claim was not applied. The message names the remedy, and no other team.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    pub reason: Reason,
    pub message: String,
}

crate::word_enum! {
    /// The kind of a [`Refusal`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum Reason {
        /// The bucket name belongs to another owner, or another claim has bound the bucket.
        BucketConflict = "BucketConflict",
        /// The name is invalid, reserved or outside the class's prefix, or the claim is bound to another bucket.
        InvalidBucketName = "InvalidBucketName",
        QuotaExceeded = "QuotaExceeded",
        InvalidSetting = "InvalidSetting",
        /// The claim may have been applied in part. Repeat the request.
        #[serde(other)]
        StoreUnavailable = "StoreUnavailable",
    }
    /// Returns the reason code for conditions.
    pub fn name;
}

impl Reason {
    pub fn because(self, message: impl ToString) -> Refusal {
        Refusal { reason: self, message: message.to_string() }
    }
}

/// A bucket that belongs to a team.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TeamBucket {
    pub bucket: String,
    pub team: Team,
    /// The name of the claim that binds it at this site. Without one it is retained, or a copy of a peer's bucket.
    pub claim: Option<String>,
    pub quota_bytes: Option<u64>,
    /// The size of all versions. With a quota, open uploads count too.
    pub used_bytes: u64,
}

impl TeamBucket {
    /// Returns what the bucket counts towards its namespace's total. Lowering a quota frees nothing that is still stored.
    pub fn allocated_bytes(&self) -> u64 {
        self.quota_bytes.unwrap_or(0).max(self.used_bytes)
    }
}
