//! A link replicates one rule to one peer. It is a pure (sans-I/O) state machine: `step(now, Event) -> Vec<Action>`.
//!
//! The link decides which versions may be in flight together, when to retry or park a version, how far its checkpoint
//! may advance, and what lag to report. It uses no runtime, database, network, clock or randomness, so production
//! (`replicator/outbound/run.rs`) and the deterministic simulation (`tests/simulation/src/sim`) run the same code.
//!
//! An [`Event`] is the only way to change a [`Machine`], and everything that it wants done is an [`Action`]. This file defines
//! the settings and journal records, `machine.rs` has the decisions, and most other files hold one part of the state.
//!
//! An unreachable peer causes no retry rows, because its changes stay in the change feed.
//!
//! Terms used in this module:
//! - A *retry row* is the journal's record of a version that failed while the peer was reachable.
//! - The *cursor* is the change feed position before which every change is replicated or has a retry row.
//! - The *floor* is the change feed position before which every change is replicated (a low-water mark).
//! - A *backfill* sends versions that existed before the rule covered them.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

#[macro_use]
extern crate isthmus_support;

mod action;
pub mod cover;
pub mod current;
mod event;
mod existing;
pub mod expiry;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixture;
pub mod handover;
pub mod hiding;
mod lag;
mod machine;
mod mass_delete;
mod op;
pub mod order;
pub mod part;
pub mod planted;
mod progress;
pub mod project;
mod reason;
pub mod reconcile;
mod recorder;
mod retry;
mod scope;
mod sequence;
#[cfg(test)]
mod tests;
pub mod token_bucket;
mod window;

pub use action::{Action, SkipCause};
pub use event::Event;
pub use machine::{Machine, Options, VersionStatus};
pub use mass_delete::{DeleteHold, MassDeletePolicy, is_delete};
pub use op::Op;
pub use part::to_send;
pub use reason::{Reason, Why};
pub use retry::ROWS_MAX;
pub use scope::{Filter, Scope, includes, weight_of, why_not};

use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::feed::Cursor;
use storage_model::version::{Version, VersionId};

/// Unix time in milliseconds, passed in with every event.
pub type Millis = u64;

/// One change of one version, to be made durable at the peer.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The version's complete current metadata, without object data.
    pub version: Arc<Version>,
    /// The local commit time of the version's oldest unreplicated change.
    pub pending_since: Millis,
    /// The W3C traceparent of the request that made the change.
    pub traceparent: Option<String>,
}

/// The ID of one in-flight transfer. IDs are not reused during the lifetime of a link.
pub type PushId = u64;

/// Selects the failed versions to retry immediately. A field that is `None` matches every version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetryRequest {
    pub key: Option<String>,
    pub version_id: Option<VersionId>,
    /// Whether to retry only parked versions.
    pub parked_only: bool,
}

impl RetryRequest {
    /// Whether this request selects the retry row `row`.
    pub fn matches(&self, row: &Row) -> bool {
        self.key.as_ref().is_none_or(|key| *key == row.key)
            && self.version_id.is_none_or(|id| id == row.version_id)
            && (!self.parked_only || row.state == RowState::Parked)
    }
}

word_enum! {
    /// The result of a successful transfer of a version to the peer.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Outcome {
        Applied = "applied",
        AlreadyPresent = "already_present",
        Superseded = "superseded",
    }
    /// The outcome's name in metrics and traces.
    pub fn word;
}

/// Why a push did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// A temporary failure. The version is recorded in the journal and retried after a backoff.
    Retryable(Why),
    /// The peer rejected the version. After a few attempts it is parked, and then waits for an operator to retry it.
    Refused(Why),
    /// Permission was denied, which may last only a few minutes. The version gets more attempts than a rejected one
    /// before it is parked for an operator.
    Denied(Why),
    /// The version's timestamp is too far ahead of the peer's clock. It is retried after `after_ms`.
    ClockAhead { after_ms: u64 },
    /// The connection was lost, which `Event::PeerDown` also reports. The version is not recorded as failed, and the
    /// attempt is not counted.
    PeerGone,
}

/// The settings of a replication rule that apply to one link.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The rule's key prefix. Changes to other keys are skipped.
    pub prefix: String,
    /// The tags that a version must have to be replicated. Empty means no tag filter.
    pub tags: std::collections::BTreeMap<String, String>,
    /// This site's ID, as recorded in the versions written here. Unless `forward_all` is set, only versions created or
    /// changed at this site are sent.
    pub own_origin: storage_model::version::Origin,
    /// Whether the link relays other sites' changes too, except those made only at the peer.
    pub forward_all: bool,
    /// The peer's site ID, as recorded in the versions written there.
    pub peer_origin: storage_model::version::Origin,
    /// Whether delete markers are replicated.
    pub delete_markers: bool,
    /// Whether permanent deletes of data are replicated, whenever they were made. The removal of a delete marker follows
    /// `delete_markers`.
    pub version_deletes: bool,
    /// Without `version_deletes`, the permanent deletes made from this time on are still replicated. It is the time of the
    /// upgrade with which the link began to send them.
    pub deletes_since: Option<Millis>,
    /// Whether the peer has said that it keeps nothing of the permanent deletes that it gets. A mass delete then stops the link,
    /// whatever its [`MassDeletePolicy`] says.
    pub destroys_deleted: bool,
    /// Whether object tags are replicated.
    pub object_tags: bool,
    /// Whether retention and legal hold are replicated.
    pub object_lock: bool,
    /// The filters of higher-priority rules for the same peer. This link skips versions that match them.
    pub yields_to: Vec<Filter>,
    /// Whether to also replicate versions that existed before the rule was created or its scope was widened.
    pub existing_objects: bool,
    /// Whether versions must become visible at the peer in commit order.
    pub commit_order: bool,
    /// Whether the destination orders a key's versions by arrival. If so, they are sent oldest first, and a failed
    /// version blocks newer ones.
    pub by_arrival: bool,
    /// The bandwidth limit in bytes per second, or `None` for no limit.
    pub bandwidth: Option<u64>,
    /// The maximum number of versions in flight.
    pub window_versions: usize,
    /// The maximum number of bytes in flight. A single version may exceed it.
    pub window_bytes: u64,
    /// Whether the link is paused. It keeps its position in the change feed.
    pub suspend: bool,
}

/// A backfill scan for versions that predate the rule or were missed because the cursor expired. It rereads the change
/// feed or compares keys with the peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackfillScan {
    /// Where the scan starts, or `None` for the beginning. In a comparison, the cursor is a key encoded by the caller.
    pub cursor: Option<Cursor>,
    /// The feed position at which the scan ends. Later changes are handled by live replication.
    pub until: Cursor,
    /// Whether the scan compares every key with the peer instead of reading the change feed.
    pub compares: bool,
}

/// The checkpoint and retry row changes that a link writes to the journal in one transaction.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Record {
    /// The link's new checkpoint.
    pub checkpoint: Checkpoint,
    /// The retry rows to insert or update.
    pub upserts: Vec<Row>,
    /// The retry rows to delete, by key and version ID.
    pub deletes: Vec<(String, VersionId)>,
}

/// A link's replication progress, as saved in the journal.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Checkpoint {
    /// The change feed position before which every change is either replicated or recorded for retry.
    pub cursor: Option<Cursor>,
    /// The feed position before which every change is replicated. Failed and parked versions hold it back.
    pub floor: Option<Cursor>,
    /// The commit time, in Unix milliseconds, up to which everything has been replicated.
    pub committed_through: Millis,
    /// The state of replicating versions that predate the rule, or `None` if no such state has been saved yet.
    pub reach: Option<Reach>,
    /// Whether the link has stopped for a mass delete, or `None` if it has not run yet.
    pub delete_hold: Option<DeleteHold>,
}

impl Checkpoint {
    /// Returns the cursor and the floor to commit to the store, or `None` if it should keep the earlier ones.
    ///
    /// A checkpoint without a floor commits the beginning of the feed. During a backfill or a comparison, the earlier
    /// floor would let the store expire versions and pack tombstones that are still to be sent.
    pub fn positions_to_commit(&self) -> Option<(Cursor, Cursor)> {
        let cursor = self.cursor.clone()?;
        let floor = self.floor.clone().or_else(|| cursor.rewound())?;
        Some((cursor, floor))
    }
}

/// Which of the versions that predate a link's rule have been replicated, and the progress of the scan (backfill) for the rest.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Reach {
    /// The part of the bucket for which versions of any age are replicated, or `None` if only changes since the rule's
    /// creation are.
    pub covered: Option<Scope>,
    /// When replication started, if `covered` is `None`.
    pub since: Option<Since>,
    /// The backfill in progress, if any.
    pub existing: Option<ExistingPass>,
}

impl Reach {
    /// Returns the scope that the link had when it saved this.
    pub fn scope(&self) -> Option<&Scope> {
        self.since.as_ref().map(|since| &since.scope).or(self.covered.as_ref())
    }

    /// Whether the link sent delete markers but no permanent deletes when it saved this.
    pub fn skips_deletes(&self) -> bool {
        self.scope().is_some_and(|scope| scope.skips_later_deletes)
    }
}

/// The starting point of a rule that does not replicate existing objects.
#[derive(Clone, Debug, PartialEq)]
pub struct Since {
    pub at: Millis,
    /// The scope that has been replicated since the starting point.
    pub scope: Scope,
    /// Set if the link found that its bucket was deleted and recreated: the rule's generation at that time. Objects
    /// that were already in the new bucket are not replicated until an operator requests it.
    pub remade: Option<u64>,
}

/// The progress of a backfill (a scan for versions that predate the rule or were missed), as saved in the journal.
#[derive(Clone, Debug, PartialEq)]
pub struct ExistingPass {
    /// The position before which every version found by the backfill is either replicated or recorded for retry.
    pub cursor: Option<Cursor>,
    /// The feed position at which the backfill ends.
    pub until: Cursor,
    /// A scope that the backfill skips, because its versions were already being replicated.
    pub except: Option<Scope>,
    /// Whether the backfill compares keys with the peer. If so, its cursor is a key.
    pub compares: bool,
}

/// A retry row: the record of a version that failed to replicate while the peer was reachable.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    pub key: String,
    pub version_id: VersionId,
    pub pending_since: Millis,
    pub bytes: u64,
    /// The number of failed attempts to replicate the version.
    pub attempts: u32,
    /// When the next attempt is due. It is ignored while the version is parked, unless it blocks an ordered link.
    pub next_attempt: Millis,
    pub last_error: String,
    /// The reason code of the last error.
    pub reason: Reason,
    pub state: RowState,
    /// The change feed position before the batch that contained this change. While this row exists, the checkpoint's
    /// [`floor`](Checkpoint::floor) cannot advance past this position.
    pub floor: Option<Cursor>,
    /// W3C traceparent of the request that made the change.
    pub traceparent: Option<String>,
}

/// Whether a failed version is retried automatically or needs manual action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowState {
    /// The version is retried automatically.
    Pending,
    /// The version is not retried until an operator requests it.
    Parked,
}

word_enum! {
    /// The state of a link, as reports and metrics show it.
    pub enum LinkState {
        /// The link has not been measured yet.
        Starting = "",
        Live = "live",
        CatchingUp = "catching_up",
        PeerDown = "peer_down",
        Suspended = "suspended",
        Stopped = "stopped",
        /// The link cannot run until an operator acts.
        Blocked = "blocked",
        /// Another process owns the link.
        Standby = "standby",
        /// A later release reported a state that this one does not know.
        Unknown = "unknown",
    }
}

/// A link's statistics for status output and metrics.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct LinkFigures {
    /// The link's state: live, catching_up, peer_down, suspended or stopped.
    pub state: &'static str,
    /// The commit time of the oldest known unreplicated change, if there is one.
    pub oldest_pending: Option<Millis>,
    /// The number of versions that have been read but not yet replicated, including failed ones.
    pub pending_versions: u64,
    pub pending_bytes: u64,
    pub retry_versions: u64,
    /// The number of pending versions that were found by the scan of existing objects (backfill).
    pub existing_versions: u64,
    pub existing_bytes: u64,
    pub parked_versions: u64,
    /// The number of parked versions for each reason code. Reasons with no parked versions are omitted.
    pub parked_by: BTreeMap<Reason, u64>,
    pub clock_ahead_versions: u64,
    /// The number of delivered deletes that were made within the window of the [`MassDeletePolicy`].
    pub recent_deletes: u64,
    pub in_flight: u64,
    /// If set, versions last changed before this time are not replicated.
    pub copies_since: Option<Millis>,
    /// Whether the link is comparing every key with the peer, because its change feed position expired.
    pub compares: bool,
    pub last_error: Option<String>,
}
