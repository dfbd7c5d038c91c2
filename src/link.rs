//! A link replicates one rule to one peer. It is a pure (sans-I/O) state machine: `step(now, Event) -> Vec<Action>`.
//!
//! The link decides which versions may be in flight together, when to retry or park a version, how far its checkpoint
//! may advance, and what lag to report. It uses no runtime, database, network, clock or randomness, so production
//! (`replicator/run.rs`) and the deterministic simulation (`e2e/src/sim`) run the same code.
//!
//! This file defines the events, actions and journal records. `link/machine.rs` implements the state machine, and each
//! other file holds one part of its state.
//!
//! Terms used in this module:
//! - A *retry row* is the journal's record of a version that failed while the peer was reachable.
//! - The *cursor* is the change feed position before which every change is replicated or has a retry row.
//! - The *floor* is the change feed position before which every change is replicated (a low-water mark).
//! - A *backfill* sends versions that existed before the rule covered them.
mod brake;
mod delivery;
mod existing;
mod lag;
mod machine;
mod op;
pub(crate) mod part;
pub mod planted;
mod progress;
pub mod project;
mod reason;
pub mod reconcile;
mod recorder;
mod retry;
mod scope;
mod standing;
#[cfg(test)]
pub(crate) mod tests;
pub mod token_bucket;
mod window;

pub use brake::{BrakeState, Terms as BrakeTerms, is_delete};
pub use op::Op;
pub use part::to_send;
pub use reason::{Reason, Why};
pub use retry::ROWS_MAX;
pub use scope::{Filter, Scope, includes, weight_of};
pub use standing::Standing;

use std::collections::BTreeMap;
use std::sync::Arc;
use storage_engine::feed::Cursor;
use storage_engine::version::{Version, VersionId};

/// Unix time in milliseconds, handed in with every event.
pub type Millis = u64;

/// One change of one version, to be made durable at the peer.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The whole current record, without bytes.
    pub version: Arc<Version>,
    /// When the oldest unreplicated change of it was committed here.
    pub pending_since: Millis,
    /// W3C traceparent of the request that made it.
    pub traceparent: Option<String>,
}

/// Identifies one push in flight; never reused while the link object lives.
pub type PushId = u64;

/// What can happen to a link.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// The feed (or reconciliation) yielded changes; `cursor` is the position behind the last of them.
    Changed { changes: Vec<Change>, cursor: Cursor },
    /// The feed was read to its head: nothing waits behind the cursor.
    CaughtUp,
    /// The store no longer knows the cursor: what changed since can only be found by comparing with the peer. The
    /// feed continues from `head`.
    Expired { head: Cursor },
    /// The pass over existing versions yielded these changes; `is_last`: the pass has reached its end.
    Existing { changes: Vec<Change>, cursor: Cursor, is_last: bool },
    /// The peer answered: the version is durable there.
    Pushed { id: PushId, outcome: Outcome },
    /// The push did not succeed.
    PushFailed { id: PushId, failure: Failure },
    /// The journal made `Record` number `seq` durable.
    Recorded { seq: u64 },
    /// The journal could not make `Record` number `seq` durable: the link will ask for the same record again.
    RecordFailed { seq: u64 },
    /// Time passed.
    Tick,
    /// The answer to `Count`: how many versions the bucket holds.
    Counted { versions: u64 },
    /// A person releases the deletes that the brake holds back.
    Release,
    /// A comparison that ignored age found, or made sure, that the peer holds everything in this scope.
    Covered { scope: Scope },
    /// The rule changed, or was suspended or resumed: these settings hold from now on.
    RuleAltered(Settings),
    /// A person asked to retry failed versions now.
    Retry(RetryRequest),
    /// The peer can be reached. If it already could, this is a new connection, on which nothing is in flight yet.
    PeerUp,
    /// The peer cannot be reached: intake stops, and what was in flight is read from the feed again.
    PeerDown,
    /// Finish what is in flight, record, stop.
    Drain,
}

/// Which rows a person wants to retry now; a field that is `None` matches every row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetryRequest {
    pub key: Option<String>,
    pub version_id: Option<VersionId>,
    /// Only parked rows, which are not retried by themselves.
    pub parked_only: bool,
}

impl RetryRequest {
    /// Whether `row` is selected.
    pub fn matches(&self, row: &Row) -> bool {
        self.key.as_ref().is_none_or(|key| *key == row.key)
            && self.version_id.is_none_or(|id| id == row.version_id)
            && (!self.parked_only || row.state == RowState::Parked)
    }
}

/// What the peer did with a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Applied,
    AlreadyPresent,
    Superseded,
}

impl Outcome {
    /// Its name in metrics and traces.
    pub fn word(self) -> &'static str {
        match self {
            Outcome::Applied => "applied",
            Outcome::AlreadyPresent => "already_present",
            Outcome::Superseded => "superseded",
        }
    }
}

/// Why a push did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Worth another try: the version gets a row.
    Retryable(Why),
    /// The peer refuses it: parked after a limit of attempts.
    Refused(Why),
    /// The rights to bring it are missing, perhaps for some minutes only: parked after more attempts.
    Denied(Why),
    /// Stamped too far ahead of the peer's clock; retried after this many milliseconds.
    ClockAhead { after_ms: u64 },
    /// The connection is gone; `PeerDown` follows or has come. No row, no attempt is counted.
    PeerGone,
}

/// The part of a rule that a link needs.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// Changes to keys without this prefix are skipped.
    pub prefix: String,
    /// Every one of these tags must be set; empty: no condition.
    pub tags: std::collections::BTreeMap<String, String>,
    /// The origin of this site: only versions that it made at least in part are sent…
    pub own_origin: storage_engine::version::Origin,
    /// …or, if the link relays, all except those made wholly at the peer.
    pub forward_all: bool,
    /// The peer's origin.
    pub peer_origin: storage_engine::version::Origin,
    /// Whether delete markers are replicated.
    pub delete_markers: bool,
    /// Whether permanent deletes of data are replicated. The removal of a delete marker follows `delete_markers`.
    pub version_deletes: bool,
    /// Whether object tags are replicated.
    pub object_tags: bool,
    /// Whether retention and legal hold are replicated.
    pub object_lock: bool,
    /// What rules of a higher priority send to the same peer: this link skips it.
    pub yields_to: Vec<Filter>,
    /// Whether versions are also sent that existed before the rule, or before it was widened.
    pub existing_objects: bool,
    /// The peer applies the rule's versions in commit order: one is in flight at a time.
    pub commit_order: bool,
    /// The peer orders versions of a key by arrival: the older one is sent first, and none while an older one has
    /// failed.
    pub by_arrival: bool,
    /// Bytes a second; `None`: no limit.
    pub bandwidth: Option<u64>,
    /// Versions in flight at most.
    pub window_versions: usize,
    /// Bytes in flight at most (one version may always be sent, whatever its size).
    pub window_bytes: u64,
    /// When mass deletes are held back; `None`: never.
    pub brake: Option<BrakeTerms>,
    /// Raising it releases what the brake holds.
    pub brake_release: u64,
    /// The link sends nothing; its cursor stays where it is in the feed.
    pub suspend: bool,
}

/// What the shell is to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Send this version now.
    Push { id: PushId, change: Change },
    /// Send the version of this row now; read its record from the store first. If that is out of scope by now
    /// ([`Link::includes`]: another site's change replaced ours, and that site sends it), send nothing and answer
    /// `Pushed` with [`Outcome::Superseded`].
    PushRow { id: PushId, key: String, version_id: VersionId, pending_since: Millis, traceparent: Option<String> },
    /// Count this version as durable at the peer; it was committed here at `pending_since`.
    Done { outcome: Outcome, pending_since: Millis, bytes: u64 },
    /// Make checkpoint and rows durable in one transaction, then answer `Recorded { seq }`.
    Record { seq: u64, record: Record },
    /// Send a `Tick` at this time at the latest.
    WakeAt(Millis),
    /// Continue to read the feed from the last cursor given (`true`), or stop reading (`false`). A batch that was
    /// already read may still be handed in.
    Intake(bool),
    /// Read the feed again from this cursor: the link has forgotten what it took in since. Never hand in a batch that
    /// was read before this action: it would hide the gap in front of it.
    Rewind(Option<Cursor>),
    /// Start the second reading, for existing versions, as the survey says; or stop it (`None`). Never hand in what
    /// was read before this action.
    Existing(Option<Survey>),
    /// Count the versions in the bucket, then answer `Counted`; an estimate will do.
    Count,
    /// Nothing is in flight or unrecorded: the link has stopped.
    Stop,
}

/// A second reading, for versions that existed before the rule covered them or that the feed lost: it reads the feed,
/// or compares with the peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// Where to start; `None`: at the beginning. In a comparison the cursor is a key, encoded by the shell.
    pub cursor: Option<Cursor>,
    /// Where in the feed to end: changes behind it were judged as they came.
    pub until: Cursor,
    /// Whether to compare every key with the peer and yield the differences; else read the feed.
    pub compares: bool,
}

/// One transaction of the journal.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Record {
    /// How far the link has come.
    pub checkpoint: Checkpoint,
    /// Rows made or changed.
    pub upserts: Vec<Row>,
    /// Rows to delete, by key and version id.
    pub deletes: Vec<(String, VersionId)>,
}

/// How far a link has come, as the journal keeps it.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Checkpoint {
    /// Every change before it is at the peer or in a row.
    pub cursor: Option<Cursor>,
    /// Every change before it is at the peer: parked and retry rows keep it back.
    pub floor: Option<Cursor>,
    /// Commit time up to which everything is at the peer. Unix milliseconds.
    pub committed_through: Millis,
    /// Which older versions were sent or are being sent; `None`: all that the settings cover.
    pub reach: Option<Reach>,
    /// The brake's state; `None`: the link had no brake yet.
    pub brake: Option<BrakeState>,
}

/// Which of the versions before the cursor are at the peer or on their way there.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct Reach {
    /// All versions in this scope; `None`: only what changed since the rule came.
    pub covered: Option<Scope>,
    /// Since when, if `covered` is `None`.
    pub since: Option<Since>,
    /// The pass under way.
    pub existing: Option<ExistingPass>,
}

/// The start of a rule that does not copy existing objects.
#[derive(Clone, Debug, PartialEq)]
pub struct Since {
    pub at: Millis,
    /// The scope it has copied since then.
    pub scope: Scope,
    /// Set if the bucket was deleted and made again: what it held by then is not copied until a person asks for it.
    /// The value is the rule's generation when that was noticed.
    pub remade: Option<u64>,
}

/// A pass over existing versions, as the journal keeps it.
#[derive(Clone, Debug, PartialEq)]
pub struct ExistingPass {
    /// Every version before it is at the peer or in a row.
    pub cursor: Option<Cursor>,
    /// Where the pass ends.
    pub until: Cursor,
    /// Versions in this scope were sent before the pass began, and have been sent since as they changed.
    pub except: Option<Scope>,
    /// The pass compares with the peer; its cursor is a key.
    pub compares: bool,
}

/// A version that failed while the peer answered.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    pub key: String,
    pub version_id: VersionId,
    pub pending_since: Millis,
    pub bytes: u64,
    /// Attempts so far.
    pub attempts: u32,
    /// When the next attempt is due; meaningless while parked.
    pub next_attempt: Millis,
    pub last_error: String,
    /// The kind of that error.
    pub reason: Reason,
    pub state: RowState,
    /// Cursor before the batch in which the change was read: the floor cannot pass it while this row exists.
    pub floor: Option<Cursor>,
    /// W3C traceparent of the request that made the change.
    pub traceparent: Option<String>,
}

/// Whether a person must look at a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowState {
    /// Retried by itself.
    Pending,
    /// A person must look.
    Parked,
}

/// What a link does not send for now, because it is suspended, stopping or braked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holdback {
    pub all: bool,
    pub deletes: bool,
}

/// A link's figures for status pages and metrics.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct LinkFigures {
    /// live, catching_up, peer_down, suspended, braked, stopped.
    pub state: &'static str,
    /// Commit time of the oldest change known here that is not at the peer; `None`: none is known.
    pub oldest_pending: Option<Millis>,
    /// Versions taken in and not yet at the peer, rows included.
    pub pending_versions: u64,
    pub pending_bytes: u64,
    pub retry_versions: u64,
    /// Those of the pending ones that a pass over existing versions took in.
    pub existing_versions: u64,
    pub existing_bytes: u64,
    pub parked_versions: u64,
    /// Parked versions by reason; a reason without any is left out.
    pub parked_by: BTreeMap<Reason, u64>,
    pub clock_ahead_versions: u64,
    /// Deletes the brake holds back, as far as the feed was read, and since when it has held them.
    pub braked_versions: u64,
    pub braked_since: Option<Millis>,
    /// Deletes within the window of the brake, as far as they were sent or wait.
    pub recent_deletes: u64,
    pub in_flight: u64,
    /// Versions not changed since then are not copied; `None`: all that the settings cover is sent.
    pub copies_since: Option<Millis>,
    /// Every key is being compared with the peer, because the feed lost the link's position.
    pub compares: bool,
    pub last_error: Option<String>,
}

/// One rule to one peer. See the module's doc.
#[derive(Debug)]
pub struct Link {
    settings: Settings,
    seed: u64,
    is_peer_up: bool,
    is_draining: bool,
    is_stopped: bool,
    /// Whether the shell was last told to read the feed.
    is_reading: bool,
    is_caught_up: bool,
    queue: window::Queue,
    next_ticket: u64,
    flights: BTreeMap<PushId, machine::Flight>,
    flying_bytes: u64,
    /// Kept as a count, because every answer needs it and thousands of pushes may be in flight.
    flying_rows: usize,
    next_push: PushId,
    /// Changes queued or in flight; rows are counted in `rows`.
    pending: lag::Pending,
    rows: retry::Rows,
    progress: progress::Progress,
    existing: existing::Existing,
    recorder: recorder::Recorder,
    pacer: window::Pacer,
    brake: brake::Brake,
    /// Deletes wait until the bucket's versions are counted.
    is_counting: bool,
    /// No push before this time: a push reported that the peer is gone, and `PeerDown` has not come yet.
    paused_until: Millis,
    /// The last wake-up the link asked for.
    woken_at: Option<Millis>,
    /// The time of the last event.
    seen_at: Millis,
    last_error: Option<String>,
}
