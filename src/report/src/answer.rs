//! The JSON responses of the admin API. The replicator produces them and the CLI reads them.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The command or resource field that suspended a link, and when.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Suspended {
    /// The command that suspended the link, or the resource field that does.
    pub by: String,
    /// When the link was suspended, in Unix milliseconds; absent if a resource suspends it.
    pub since: Option<u64>,
    /// Whether the link has suspended itself after a mass delete. `by` is then the command that has the same effect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_mass_delete: bool,
}

impl Suspended {
    /// Says what has suspended the link.
    pub fn cause(&self) -> String {
        if self.is_mass_delete {
            return format!("suspended after a mass delete; to send the remaining deletes: {}", self.remedy());
        }
        self.spelled()
    }

    /// Returns [`Suspended::by`] with the spelling of the manual.
    fn spelled(&self) -> String {
        self.by.replace("suspend --rule", "rule suspend").replace("suspend --peer", "peer suspend")
    }

    /// Returns the command that ends the suspension, or says which field to change.
    pub(crate) fn remedy(&self) -> String {
        let cause = isthmus_support::words::printable(&self.spelled());
        if self.since.is_some() { cause.replacen("suspend", "resume", 1) } else { format!("change {cause}") }
    }
}

/// A version that failed to replicate although its peer was reachable.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RowReport {
    pub rule: String,
    pub bucket: String,
    pub peer: String,
    pub key: String,
    pub version_id: String,
    /// Whether the version needs a manual retry. Other failed versions are retried automatically.
    pub is_parked: bool,
    /// Commit time of its oldest change that is not at the peer, in Unix milliseconds.
    pub pending_since: u64,
    pub bytes: u64,
    pub attempts: u32,
    /// Time of the next retry, in Unix milliseconds; absent while parked.
    pub next_attempt: Option<u64>,
    pub reason: String,
}

/// Two versions of one key that were written concurrently at different sites. Both are kept.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConflictReport {
    pub bucket: String,
    pub key: String,
    /// The version that counts as the newer one at every site.
    pub later: VersionMark,
    pub earlier: VersionMark,
    /// When this site noticed it, in Unix milliseconds.
    pub seen_millis: u64,
}

/// A version and its current state in the local store. Fields that the store cannot provide are absent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VersionMark {
    pub version_id: String,
    /// ID of the site where the version was written.
    pub origin: Option<String>,
    /// When the version was written, by its origin's clock, in Unix milliseconds.
    pub born_millis: Option<u64>,
    /// Whether the version has since been permanently deleted.
    pub is_purged: Option<bool>,
    /// Whether the version is known to have been written with a precondition, such as `If-None-Match`.
    #[serde(default)]
    pub is_conditional: bool,
}

impl ConflictReport {
    /// Whether both writes were conditional, so that each client believes that it excluded the other.
    pub fn is_conditional(&self) -> bool {
        self.later.is_conditional && self.earlier.is_conditional
    }

    /// Whether one of the writes is known to be unconditional, so that the conflict needs no action.
    pub fn is_ordinary(&self) -> bool {
        [&self.later, &self.earlier].iter().any(|version| version.born_millis.is_some() && !version.is_conditional)
    }
}

/// The number of vanished versions that `isthmus rule release` lets a migration delete.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReleaseReport {
    pub deletes: u64,
}

/// The number of versions that `isthmus rule retry` resends.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RetryReport {
    pub versions: usize,
}

/// The replication state of all versions of one object.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Explained {
    /// siteID of the site that answers; it holds all of these versions.
    pub site: String,
    pub bucket: String,
    pub key: String,
    /// The object's versions, newest first.
    pub versions: Vec<VersionPlaces>,
    /// This site's rules that were rejected and therefore replicate nothing, each with the reason.
    #[serde(default)]
    pub not_in_force: Vec<String>,
}

/// One version, and its state at the peer of each link.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VersionPlaces {
    pub version_id: String,
    /// ID of the site where the version was written; absent if only its tags or its deletion have arrived.
    pub origin: Option<String>,
    /// When the version was written, by its origin's clock, in Unix milliseconds.
    pub born_millis: Option<u64>,
    pub is_delete_marker: bool,
    pub is_purged: bool,
    pub places: Vec<Place>,
}

/// The replication state of one version at one peer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Place {
    pub rule: String,
    pub peer: String,
    /// One of `there`, `not_in_scope`, `flying` (in flight), `pending`, `failed`, `parked`, `clock_ahead`, `suspended`,
    /// `blocked`, `deleted_at_peer` and `unknown`.
    pub state: String,
    /// An explanation of the state; may be empty.
    pub why: String,
}

impl Place {
    /// The version's state as a type.
    pub fn state(&self) -> VersionState {
        VersionState::parse(&self.state).unwrap_or(VersionState::Unknown)
    }
}

word_enum! {
    /// Whether a version has reached a peer, or why it has not.
    pub enum VersionState {
        Replicated = "there",
        NotInScope = "not_in_scope",
        InFlight = "flying",
        Pending = "pending",
        Failed = "failed",
        Parked = "parked",
        ClockAhead = "clock_ahead",
        Suspended = "suspended",
        Blocked = "blocked",
        DeletedAtPeer = "deleted_at_peer",
        Unknown = "unknown",
    }
}

/// One row of a version list for `isthmus bucket diff`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VersionRow {
    pub key: String,
    pub id: String,
    /// Hash of the whole replicated state, hexadecimal: equal state, equal hash.
    pub state: String,
}
