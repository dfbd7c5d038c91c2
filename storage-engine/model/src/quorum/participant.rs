//! The acceptor side of the commit protocol (rules 1 to 9): how one drive answers a request, based only on its own
//! state.
mod key_view;

use crate::record::{BucketId, EncodedRecord, Record, reading};
use crate::version::{Ballot, Order, Stamp, Version, VersionId, merge};
use bytes::Bytes;
use uuid::Uuid;

/// A commit protocol request that the coordinator of a quorum operation sends to one drive.
#[derive(Clone, Debug)]
pub struct DriveRequest {
    /// The drive set's epoch when the operation began. The epoch is a counter that increases when a new drive joins.
    pub epoch: u64,
    /// The bucket that contains the key.
    pub bucket: BucketId,
    /// The key that all records in the request belong to.
    pub key: String,
    /// The operation to perform.
    pub op: DriveOp,
}

/// An operation of the commit protocol, which a drive performs on one key.
#[derive(Clone, Debug)]
pub enum DriveOp {
    /// Store this write attempt (commit protocol rule 3). `shards` are this drive's inline shards, by blob ID.
    Accept { record: EncodedRecord, shards: Vec<(Uuid, Bytes)> },
    /// Promise to refuse lower ballots and return the key's state, as in the Paxos prepare phase (commit protocol rule
    /// 4). For a key with many versions, return only the newest version, the null version and `version`.
    Prepare { ballot: Ballot, version: VersionId },
    /// Promise to refuse this write attempt, unless it is already stored (commit protocol rule 5).
    Fence { version: VersionId, ballot: Ballot },
    /// Store another writer's undecided write attempt, or else refuse it permanently (commit protocol rule 5).
    Forward { record: EncodedRecord, shards: Vec<(Uuid, Bytes)> },
    /// Permanently abort this write attempt (commit protocol rule 6).
    Abort { version: VersionId, ballot: Ballot },
    /// Merge a permanent delete, tags or Object Lock state into the version, even if the drive does not have the
    /// version yet (commit protocol rule 7). `passed` is the LSN up to which all change feed consumers have durably
    /// processed this drive's log.
    ///
    /// `traceparent` includes the clock reading of the change, as [`reading::encode`] writes it.
    Join { version: Box<Version>, pending_since: u64, passed: u64, traceparent: Option<String> },
    /// Record that a write quorum has these tag, Object Lock and delete changes (commit protocol rule 7). The drive
    /// flags the version as `settled`, but only if it has exactly the same changes.
    Settle { version: Box<Version> },
    /// Flag a stored write attempt as committed (`acked`; commit protocol rule 7).
    Ack { version: VersionId, ballot: Ballot },
    /// Store a record that is already committed, regardless of promised ballots (commit protocol rule 8). If it is
    /// already stored, add any missing changes and shards.
    Insert { record: EncodedRecord, shards: Vec<(Uuid, Bytes)> },
    /// Return the key's state without changing anything.
    Read,
}

impl DriveOp {
    /// Returns the ID of the version that the operation refers to.
    pub fn version(&self) -> VersionId {
        match self {
            DriveOp::Accept { record, .. } | DriveOp::Forward { record, .. } | DriveOp::Insert { record, .. } => {
                record.id()
            }
            DriveOp::Join { version, .. } | DriveOp::Settle { version } => version.id,
            DriveOp::Prepare { version, .. }
            | DriveOp::Fence { version, .. }
            | DriveOp::Abort { version, .. }
            | DriveOp::Ack { version, .. } => *version,
            DriveOp::Read => VersionId::NULL,
        }
    }
}

/// A drive's reply to a commit protocol request.
#[derive(Clone, Debug)]
pub struct DriveReply {
    /// The drive's incarnation when it replied: a random ID that changes whenever the drive is formatted.
    pub incarnation: Uuid,
    /// The drive set epoch that the drive had adopted when it replied.
    pub epoch: u64,
    /// Whether the drive counted towards quorum when it answered.
    pub voting: bool,
    /// The result of the request.
    pub verdict: DriveVerdict,
}

/// The result of a commit protocol request on one drive.
#[derive(Clone, Debug, PartialEq)]
pub enum DriveVerdict {
    /// The change is stored durably.
    Ok,
    /// The drive refused the write attempt because its ballot does not exceed `max`. This counts as a vote against the
    /// attempt.
    Stale { max: Ballot },
    /// The drive refused the write attempt because it was aborted. This counts as a vote against the attempt.
    Aborted,
    /// The write attempt's ballot is at or below the drive's garbage collection floor, so the drive may have dropped
    /// the attempt. This counts as a vote neither for nor against it.
    Gone,
    /// The drive does not store the write attempt and will never accept it. This counts as a vote against the attempt.
    Denied,
    /// The drive stores the write attempt, and `acked` tells whether it is flagged as committed. As a reply to a tag,
    /// Object Lock or delete change, this variant has another meaning: the drive lacks the version itself, or could not
    /// flag the changes as stored by a write quorum (`settled`).
    Held { acked: bool },
    /// The version has been permanently deleted.
    Tombstoned,
    /// The drive refused the request because of a retention period or legal hold. This counts as a vote neither for nor
    /// against it.
    Guarded,
    /// The request had no effect, because its operation began in an older epoch than the drive's `current` one.
    Epoch { current: u64 },
    /// The drive's state of the key.
    State(KeyView),
}

/// The records and aborted attempts that one drive stores for one key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KeyView {
    /// The stored write attempts, one per (version ID, ballot). The ballot is zero if only tag, Object Lock or delete
    /// changes of a version have arrived.
    pub records: Vec<EncodedRecord>,
    /// The write attempts that were aborted.
    pub aborts: Vec<(VersionId, Ballot)>,
    /// The drive's garbage collection floor. Write attempts at or below this ballot may have been dropped.
    pub gc_floor: Ballot,
    /// A summary of the omitted versions, if the key has many and this view includes only some.
    pub rest: Option<RestOfKey>,
}

/// A summary of the versions that a partial [`KeyView`] omits.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RestOfKey {
    /// An upper bound on the ballots of all write attempts of the key.
    pub highest: Ballot,
    /// An upper bound on the omitted versions: each of them is either a tombstone or older than this. `None` if all of
    /// them are tombstones.
    pub below: Option<Order>,
}

/// The ballot of a record that has only later changes of a version, such as tags, because its birth has not arrived.
const NO_BIRTH: Ballot = Ballot::ZERO;

/// The state, other than the key's records, that a drive needs to evaluate a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct DriveContext {
    /// The drive's epoch. A drive durably adopts a newer epoch before it evaluates a request.
    pub epoch: u64,
    /// The ballot promised for this key since startup, or zero if there is none.
    pub promise: Ballot,
    /// The ballot that counts as promised for every key. It is the higher of two values: the ballot ceiling that the
    /// drive had saved before startup (commit protocol rule 9), and the ballot above which the drive joined the set.
    pub ceiling_at_start: Ballot,
    /// For [`DriveOp::Join`], the version's LSN in this drive's change feed, or zero if it has none.
    pub place: u64,
}

/// The result of evaluating a request on one drive: the reply, and the changes to store before sending it.
#[derive(Clone, Debug)]
pub struct Decision {
    /// The reply to send. Before it is sent, two things must be durable: `effect`, and a ballot ceiling (the drive's
    /// saved upper bound on its promises) above `promise`.
    pub verdict: DriveVerdict,
    /// The change to log and to apply with [`KeyView::apply`], also during replay.
    pub effect: Option<Effect>,
    /// The new ballot that the drive promises for the key, or `None` if it is unchanged. A promise never decreases.
    pub promise: Option<Ballot>,
}

/// A change to a drive's state of one key.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Store this write attempt, with this drive's inline shards.
    Put { record: EncodedRecord, shards: Vec<(Uuid, Bytes)> },
    /// Mark the write attempt as aborted.
    Abort { version: VersionId, ballot: Ballot },
    /// Mark the write attempt as stored by a write quorum.
    Ack { version: VersionId, ballot: Ballot },
    /// Merge tag, Object Lock and delete changes into every record of the version. The changes are given as a record
    /// with ballot zero and no `birth`. If that record is flagged `settled`, both this drive and a write quorum already
    /// have the changes.
    Join { record: EncodedRecord },
    /// The complete state of a version with its inline shards, rewritten by compaction. It supersedes all earlier log
    /// entries for the version.
    Restate { state: VersionState, shards: Vec<(Uuid, Bytes)> },
}

impl Effect {
    /// Returns the ID of the version that the effect changes.
    pub fn version(&self) -> VersionId {
        match self {
            Effect::Put { record, .. } | Effect::Join { record } => record.id(),
            Effect::Abort { version, .. } | Effect::Ack { version, .. } => *version,
            Effect::Restate { state, .. } => state.id,
        }
    }
    /// Returns the effect's inline shards.
    pub fn shards(&self) -> &[(Uuid, Bytes)] {
        match self {
            Effect::Put { shards, .. } | Effect::Restate { shards, .. } => shards,
            Effect::Abort { .. } | Effect::Ack { .. } | Effect::Join { .. } => &[],
        }
    }
    /// Whether the effect contains a record that satisfies `is_of_kind`.
    pub fn brings(&self, is_of_kind: fn(&EncodedRecord) -> bool) -> bool {
        match self {
            Effect::Put { record, .. } | Effect::Join { record } => is_of_kind(record),
            Effect::Restate { state, .. } => state.records.iter().any(|(record, _)| is_of_kind(record)),
            Effect::Abort { .. } | Effect::Ack { .. } => false,
        }
    }
}

/// The complete state of one version on one drive.
#[derive(Clone, Debug, PartialEq)]
pub struct VersionState {
    pub id: VersionId,
    /// The version's records as received, each with whether it has since been flagged as committed.
    pub records: Vec<(EncodedRecord, bool)>,
    /// The ballots of the version's aborted write attempts.
    pub aborts: Vec<Ballot>,
    /// The version's LSN in the drive's change feed, if it has one.
    pub place: Option<u64>,
}

impl VersionState {
    /// Creates the state of a version that the drive does not have.
    pub fn empty(id: VersionId) -> Self {
        VersionState { id, records: Vec::new(), aborts: Vec::new(), place: None }
    }
    /// Whether the drive stores nothing for the version.
    pub fn is_empty(&self) -> bool {
        *self == VersionState::empty(self.id)
    }
}

/// Evaluates a request against the drive's state of the key, by commit protocol rules 1 to 9. It has no side effects.
pub fn decide(view: &KeyView, context: &DriveContext, request: &DriveRequest) -> Decision {
    if request.epoch < context.epoch {
        return Decision::answer(DriveVerdict::Epoch { current: context.epoch });
    }
    match &request.op {
        DriveOp::Accept { record, shards } => accept(view, context, record, shards),
        DriveOp::Forward { record, shards } => {
            let mut decision = accept(view, context, record, shards);
            if matches!(decision.verdict, DriveVerdict::Stale { .. }) {
                decision.promise = promise_if_higher(context, record.ballot.next());
            }
            decision
        }
        DriveOp::Prepare { ballot, version } => prepare(view, context, *ballot, *version),
        DriveOp::Fence { version, ballot } => fence(view, context, *version, *ballot),
        DriveOp::Abort { version, ballot } => abort(view, *version, *ballot),
        DriveOp::Join { version, pending_since, passed, traceparent } => {
            let mut record = Record::new(request.bucket, strip_birth(version), NO_BIRTH);
            record.pending_since = *pending_since;
            (record.merged_at, record.traceparent) = reading::decode(traceparent.as_deref());
            if context.place > *passed && !view.records.iter().any(|r| r.id() == version.id && r.is_moved()) {
                // The version has a change that a feed consumer has not processed yet. It keeps the age of that change,
                // and its traceparent if the new change has none.
                let since = view.pending_since(version.id);
                record.pending_since = since.map_or(*pending_since, |since| since.min(*pending_since));
                if record.traceparent.is_none()
                    && let Some(earlier) = view.last_changed(version.id)
                {
                    let merged_at = record.merged_at;
                    record.copy_last_change(earlier);
                    record.note_merge(merged_at);
                }
            }
            join(view, record)
        }
        DriveOp::Settle { version } => settle(view, request.bucket, version),
        DriveOp::Ack { version, ballot } => match view.held(*version, *ballot) {
            Some(held) if !held.acked => Decision::change(Effect::Ack { version: *version, ballot: *ballot }),
            Some(_) => Decision::answer(DriveVerdict::Ok),
            // A later null version was acked first and has replaced this attempt (rule 17), so the drive lacks nothing.
            None if version.is_null() && view.has_acked_null_above(*ballot) => Decision::answer(DriveVerdict::Ok),
            None => Decision::answer(DriveVerdict::Gone),
        },
        DriveOp::Insert { record, shards } => insert(view, record, shards),
        DriveOp::Read => Decision::answer(DriveVerdict::State(view.clone())),
    }
}

/// Evaluates [`DriveOp::Accept`], which stores a write attempt unless the drive must refuse it (rule 3).
fn accept(view: &KeyView, context: &DriveContext, record: &EncodedRecord, shards: &[(Uuid, Bytes)]) -> Decision {
    let (id, ballot) = (record.id(), record.ballot);
    if view.aborted(id, ballot) {
        return Decision::answer(DriveVerdict::Aborted);
    }
    if let Some(held) = view.held(id, ballot) {
        if held.is_staged() && ballot < context.promise.max(context.ceiling_at_start) {
            return Decision::answer(DriveVerdict::Stale { max: lowest_acceptable_ballot(view, context) }); // rule 43
        }
        // A reader may have forwarded the record without the shard that this request brings.
        return complete_held_record(view, held, record, shards).unwrap_or_else(|| Decision::answer(DriveVerdict::Ok));
    }
    if view.has_forgotten(id, ballot) {
        return Decision::answer(DriveVerdict::Gone);
    }
    if view.tombstoned_with(id, &record.version.guards()) {
        return Decision::answer(DriveVerdict::Tombstoned);
    }
    let floor = lowest_acceptable_ballot(view, context);
    if ballot < floor {
        return Decision::answer(DriveVerdict::Stale { max: floor });
    }
    put(view, record, shards)
}

/// Evaluates [`DriveOp::Prepare`], which promises to refuse lower ballots and returns the key's state (rule 4).
fn prepare(view: &KeyView, context: &DriveContext, ballot: Ballot, version: VersionId) -> Decision {
    let floor = lowest_acceptable_ballot(view, context);
    if ballot < floor {
        return Decision::answer(DriveVerdict::Stale { max: floor });
    }
    let shown = if view.rest.is_some() { view.narrowed(version) } else { view.clone() };
    Decision { verdict: DriveVerdict::State(shown), effect: None, promise: promise_if_higher(context, ballot) }
}

/// Evaluates [`DriveOp::Fence`] (rule 5). A denial comes with a promise, or the drive could still accept the attempt
/// later.
fn fence(view: &KeyView, context: &DriveContext, id: VersionId, ballot: Ballot) -> Decision {
    let held = view.held(id, ballot);
    if held.is_some_and(|r| r.acked) {
        return Decision::answer(DriveVerdict::Held { acked: true });
    }
    if view.aborted(id, ballot) {
        return Decision::answer(DriveVerdict::Aborted);
    }
    if view.tombstoned(id) {
        return Decision::answer(DriveVerdict::Tombstoned);
    }
    if held.is_some_and(|r| !r.is_staged()) {
        return Decision::answer(DriveVerdict::Held { acked: false });
    }
    if view.has_forgotten(id, ballot) {
        return Decision::answer(DriveVerdict::Gone);
    }
    Decision { verdict: DriveVerdict::Denied, effect: None, promise: promise_if_higher(context, ballot.next()) }
}

/// Evaluates [`DriveOp::Abort`] (rule 6). The reply `Held { acked: true }` refuses to abort a committed attempt. That
/// must never happen, so the caller raises an alarm.
fn abort(view: &KeyView, id: VersionId, ballot: Ballot) -> Decision {
    // An attempt at or below the garbage collection floor is always refused, so its abort need not be stored.
    if view.aborted(id, ballot) || view.has_forgotten(id, ballot) {
        return Decision::answer(DriveVerdict::Ok);
    }
    if view.held(id, ballot).is_some_and(|r| r.acked) && !view.tombstoned(id) {
        return Decision::answer(DriveVerdict::Held { acked: true });
    }
    Decision::change(Effect::Abort { version: id, ballot })
}

/// Evaluates [`DriveOp::Join`], which merges tags, locks and purges into a version (rule 7). The reply is `Gone` for a
/// null version, which is rewritten as a whole. A drive that lacks the birth stores the changes too, but does not
/// answer `Ok`.
fn join(view: &KeyView, record: Record) -> Decision {
    let id = record.id();
    if id.is_null() {
        return Decision::answer(DriveVerdict::Gone);
    }
    let held = || view.records.iter().filter(|r| r.id() == id);
    let mut learns = held().next().is_none() && !has_no_components(&record.version);
    for held in held() {
        learns |= merge::join(&mut held.version.clone(), &record.version).changed;
    }
    let is_born = held().any(|r| r.version.birth.is_some());
    let verdict = if is_born { DriveVerdict::Ok } else { DriveVerdict::Held { acked: false } };
    Decision { verdict, effect: learns.then(|| Effect::Join { record: record.into() }), promise: None }
}

/// Evaluates [`DriveOp::Settle`] (rule 7). The `settled` flag is only set if the drive has exactly these components:
/// others may have arrived since, or some may be missing here.
fn settle(view: &KeyView, bucket: BucketId, version: &Version) -> Decision {
    let version = strip_birth(version);
    let records = || view.records.iter().filter(|r| r.id() == version.id);
    if version.id.is_null() || records().all(|r| r.settled) {
        return Decision::answer(DriveVerdict::Ok);
    }
    if records().any(|r| later_components(&r.version) != version) {
        return Decision::answer(DriveVerdict::Held { acked: false });
    }
    let mut record = Record::new(bucket, version, NO_BIRTH);
    record.settled = true;
    Decision::change(Effect::Join { record: record.into() })
}

/// Evaluates [`DriveOp::Insert`], which stores a committed record regardless of promises (rule 8). A record that is
/// already stored gets the flag, components and shards that it lacks.
fn insert(view: &KeyView, record: &EncodedRecord, shards: &[(Uuid, Bytes)]) -> Decision {
    let (id, ballot) = (record.id(), record.ballot);
    if view.tombstoned_with(id, &record.version.guards()) && record.version.purges.is_empty() {
        return Decision::answer(DriveVerdict::Tombstoned);
    }
    if view.aborted(id, ballot) {
        return Decision::answer(DriveVerdict::Aborted);
    }
    if view.has_forgotten(id, ballot) {
        return Decision::answer(DriveVerdict::Gone);
    }
    if view.has_superseded(record) {
        return Decision::answer(DriveVerdict::Ok);
    }
    let Some(held) = view.held(id, ballot) else { return put(view, record, shards) };
    if let Some(completed) = complete_held_record(view, held, record, shards) {
        return completed;
    }
    match record.acked && !held.acked {
        true => Decision::change(Effect::Ack { version: id, ballot }),
        false => Decision::answer(DriveVerdict::Ok),
    }
}

/// Gives a stored record the shards and components that it lacks, but no description that was erased. Returns `None` if
/// it lacks nothing.
fn complete_held_record(
    view: &KeyView,
    held: &Record,
    record: &EncodedRecord,
    shards: &[(Uuid, Bytes)],
) -> Option<Decision> {
    let is_erased = !held.has_description() && record.has_description() && view.tombstoned(held.id());
    let erased = is_erased.then(|| EncodedRecord::from(record.without_description()));
    let record = erased.as_ref().unwrap_or(record);
    let has_more =
        held.missing & !record.missing != 0 || merge::join(&mut held.version.clone(), &record.version).changed;
    has_more.then(|| {
        let mut whole = (**record).clone();
        (whole.missing, whole.acked) = (held.missing & record.missing, held.acked || record.acked);
        put(view, &whole.into(), shards)
    })
}

/// Stores a record, merged with the later components that the drive has of its version, unless Object Lock forbids it.
fn put(view: &KeyView, record: &EncodedRecord, shards: &[(Uuid, Bytes)]) -> Decision {
    let record = with_held_components(view, record);
    if view.would_drop_guards(&record) {
        return Decision::answer(DriveVerdict::Guarded);
    }
    Decision::change(Effect::Put { record, shards: shards.to_vec() })
}

fn with_held_components(view: &KeyView, record: &EncodedRecord) -> EncodedRecord {
    let id = record.id();
    // The sender's `settled` flag does not cover the components that are merged here.
    let mut joined = record.settled.then(|| Record { settled: false, ..(**record).clone() });
    for held in view.records.iter().filter(|r| r.id() == id && !id.is_null()) {
        let joined = joined.get_or_insert_with(|| (**record).clone());
        if merge::join(&mut joined.version, &later_components(&held.version)).changed {
            joined.note_merge(held.merged_at);
        }
    }
    joined.map_or_else(|| record.clone(), EncodedRecord::from)
}

/// Returns the lowest ballot that the drive accepts for this key. Aborted attempts count too: a STALE reply that a
/// record has caused must remain true after the record is aborted, because the reply counts as a promise.
fn lowest_acceptable_ballot(view: &KeyView, context: &DriveContext) -> Ballot {
    view.highest().next().max(context.promise).max(context.ceiling_at_start)
}

fn promise_if_higher(context: &DriveContext, to: Ballot) -> Option<Ballot> {
    (to > context.promise).then_some(to)
}

/// Returns the parts of a version that were set after its creation, such as tags and Object Lock changes. These parts
/// are kept even if the write attempt that created the version is aborted.
pub fn later_components(version: &Version) -> Version {
    let mut rest = strip_birth(version);
    let is_of_birth = |stamp: &Stamp| {
        let order = version.birth.as_ref().map(|birth| &birth.order);
        order.is_some_and(|order| order.hlc == stamp.hlc && order.origin == stamp.origin)
    };
    rest.tags = rest.tags.filter(|tags| !is_of_birth(&tags.stamp));
    rest.access = rest.access.filter(|access| !is_of_birth(&access.stamp));
    rest
}

/// Returns the version without its birth, which leaves its tags, ACL, later Object Lock changes and purges.
fn strip_birth(version: &Version) -> Version {
    Version {
        key: version.key.clone(),
        id: version.id,
        birth: None,
        tags: version.tags.clone(),
        access: version.access.clone(),
        later_guards: version.later_guards.clone(),
        purges: version.purges.clone(),
        unknown: version.unknown.clone(),
    }
}

/// Whether nothing was set on the version after its creation: no tags, ACL, Object Lock change, permanent delete or
/// unknown field.
pub fn has_no_components(version: &Version) -> bool {
    let has_lists = version.tags.is_some() || version.access.is_some();
    !has_lists && version.later_guards.is_empty() && version.purges.is_empty() && version.unknown.is_empty()
}

impl Decision {
    fn answer(verdict: DriveVerdict) -> Self {
        Decision { verdict, effect: None, promise: None }
    }
    fn change(effect: Effect) -> Self {
        Decision { verdict: DriveVerdict::Ok, effect: Some(effect), promise: None }
    }
}
