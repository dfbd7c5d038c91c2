//! The requests that a primary sends to the nodes for their drives, and the replies.
use super::codec::{Input, Wire, wire_enum, wire_struct};
use super::output::Output;
use bytes::Bytes;
use std::ops::Range;
use storage_drive::histogram::Distribution;
use storage_drive::interface::{JoinPlan, Probe};
use storage_drive::superblock::FIRST_CLUSTER_EPOCH;
use storage_drive::{Count, DroppedBlob, Error, Heads, LogPlaces, Logged, Lsn, Membership, OlderVersions};
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_model::record::{BucketId, EncodedRecord};
use storage_model::version::{Ballot, Hlc, VersionId};
use uuid::Uuid;

/// The lowest bits of an epoch, which count the drives that have joined during a term.
const JOIN_BITS: u32 = 24;

/// The fencing token of a primary. Drives store it in the upper bits of their epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fence {
    /// A counter that starts at 1, and increases with every takeover.
    pub term: u64,
    /// A number for the primary's node. It orders two primaries that got the same term from different Raft groups.
    pub node: u8,
}

impl Fence {
    /// Returns the epoch with which the term begins.
    pub(super) fn epoch(self) -> u64 {
        self.term * FIRST_CLUSTER_EPOCH + (u64::from(self.node) << JOIN_BITS)
    }

    pub(super) fn of_epoch(epoch: u64) -> Fence {
        Fence { term: epoch / FIRST_CLUSTER_EPOCH, node: (epoch >> JOIN_BITS) as u8 }
    }
}

/// The drive that belongs in each slot and how far its log was synced, as known in `epoch`.
#[derive(Clone, Default)]
pub(super) struct MemberList {
    pub epoch: u64,
    pub places: LogPlaces,
}

/// The part of a drive's state that heartbeats repeat.
#[derive(Clone)]
pub(super) struct DriveReport {
    /// A random number that changes whenever the node opens the drive.
    pub handle: u64,
    pub head: Lsn,
    pub space: (u64, u64),
    pub offline: Option<String>,
    pub device: Option<u64>,
    pub dead_log_bytes: u64,
    pub fsync_seconds: Option<Distribution>,
    pub group_commit_records: Option<Distribution>,
}

/// The state of a drive when a session begins to use it.
pub(super) struct OpenedDrive {
    pub incarnation: Uuid,
    pub epoch: u64,
    pub ceiling: Hlc,
    pub membership: Membership,
    pub counts: Vec<(BucketId, Count)>,
    pub report: DriveReport,
}

/// Why a slot has no drive.
#[derive(Clone)]
pub(super) struct Vacancy {
    pub why: String,
    pub can_be_filled: bool,
}

wire_struct!(Fence { term, node });
wire_struct!(MemberList { epoch, places });
wire_struct!(DriveReport { handle, head, space, offline, device, dead_log_bytes, fsync_seconds, group_commit_records });
wire_struct!(OpenedDrive { incarnation, epoch, ceiling, membership, counts, report });
wire_struct!(Vacancy { why, can_be_filled });

/// Defines enums together with their encoding. The number of a variant must never be reused.
macro_rules! messages {
    ($($(#[$doc:meta])* enum $name:ident {
        $($(#[$note:meta])* $variant:ident $({ $($field:ident: $type:ty),* })? $(($value:ident: $inner:ty))?
            = $number:literal,)*
    })*) => {$(
        $(#[$doc])*
        pub(super) enum $name { $($(#[$note])* $variant $({ $($field: $type),* })? $(($inner))?,)* }
        wire_enum!($name { $($number $variant $({ $($field),* })? $(($value))?),* });
    )*};
}

messages! {
    /// The first message on a connection.
    enum Greeting {
        /// Begin a session that changes no record.
        Read = 0,
        /// Begin a primary's session, and end any other. Unless the primary `resumes` its term, the fence must be a new one.
        Lead { fence: Fence, resumes: bool } = 1,
        /// Use this connection for the shard files of a primary's session.
        Join { session: Uuid } = 2,
    }

    /// A request within a session.
    enum Request {
        /// Report on the drives, and save the member list if there is one.
        Heartbeat(value: Option<MemberList>) = 0,
        Source { slot: usize, op: SourceOp } = 1,
        Read { handle: u64, op: ReadOp } = 2,
        Call { handle: u64, request: DriveRequest } = 3,
        Change { handle: u64, op: ChangeOp } = 4,
        Shard { stream: u64, op: ShardOp } = 5,
        /// Verify, rebuild or repair shards of a drive.
        Order { handle: u64, number: u64, order: Bytes } = 6,
        /// Cancel an order, or discard the inline shard that it has rebuilt.
        EndOrder(value: u64) = 7,
        /// Add the inline shards of these orders to an `insert`, and execute it as a call.
        InsertOrdered { handle: u64, request: DriveRequest, orders: Vec<u64> } = 8,
    }

    /// An operation on a slot's directory.
    enum SourceOp {
        /// Check that the drive is the `expected` one and has that much log. A primary then fences it with `epoch`.
        Open { expected: (Uuid, Lsn), epoch: u64 } = 0,
        Holds(value: Option<Uuid>) = 1,
        CheckVacancy = 2,
        Make(value: JoinPlan) = 3,
        Clean = 4,
    }

    /// An operation that changes nothing.
    enum ReadOp {
        Shard { blob: Uuid, range: Range<u64> } = 0,
        ShardBytes(value: Uuid) = 1,
        Key { bucket: BucketId, key: String } = 2,
        Scan { bucket: BucketId, prefix: String, after: Option<String>, limit: usize } = 3,
        Newest { bucket: BucketId, key: String, also: Vec<VersionId> } = 4,
        Older { bucket: BucketId, key: String, from: Option<Hlc>, limit: usize } = 5,
        LastChange { bucket: BucketId, key: String, version: VersionId } = 6,
        Tail { bucket: BucketId, after: Lsn, limit: usize } = 7,
        NeedsBlob(value: Uuid) = 8,
        ScanExcept {
            bucket: BucketId, prefix: String, after: Option<String>, limit: usize, skipped: Vec<Range<String>>
        } = 9,
    }

    /// An operation for healing or garbage collection, which only the primary may run.
    enum ChangeOp {
        Stand(value: Membership) = 0,
        Mend { blob: Uuid, offset: u64, bytes: Bytes } = 1,
        Release(value: EncodedRecord) = 2,
        RefuseThrough(value: Ballot) = 3,
        RaiseFloor(value: Ballot) = 4,
        Forget { floor: Ballot, versions: Vec<DeletedVersion> } = 5,
        Probe(value: Probe) = 6,
        CheckLog { after: Lsn, through: Lsn } = 7,
        Compact(value: f64) = 8,
        DroppedBlobs { from: Lsn, through: Lsn, limit: usize } = 9,
        DeadShardBytes(value: Uuid) = 10,
        UnnamedBlobs(value: u8) = 11,
        FreeBlobs(value: Vec<DroppedBlob>) = 12,
        EraseFromLog { prefix: String, segment: u64 } = 13,
        EraseTraces { keys: Vec<String>, are_prefixes: bool, spared: Vec<BucketId>, place: u64 } = 14,
    }

    /// A step in writing a shard file.
    enum ShardOp {
        Create { handle: u64, blob: Uuid } = 0,
        Write { bytes: Bytes, skip_cache: Option<u64> } = 1,
        Seal = 2,
        Discard = 3,
    }

    /// The reply to a greeting or a request.
    enum Reply {
        Done = 0,
        /// The drive has reported an error.
        Failed(value: Error) = 1,
        /// A primary with this fence has taken over.
        Fenced(value: Fence) = 2,
        /// The session or the drive is gone, for this reason.
        Gone(value: String) = 3,
        Begun { session: Uuid, members: MemberList } = 4,
        Reports(value: Vec<DriveReport>) = 5,
        Opened(value: Box<OpenedDrive>) = 6,
        Vacant(value: Vacancy) = 7,
        /// The reply to a call, with the drive's state after it. `count` is that of the call's bucket.
        Called { reply: DriveReply, head: Lsn, ceiling: Hlc, count: Count } = 8,
        Flag(value: bool) = 9,
        Number(value: u64) = 10,
        Position(value: Option<Lsn>) = 11,
        Bytes(value: Bytes) = 12,
        View(value: KeyView) = 13,
        Heads(value: Heads) = 14,
        Older(value: OlderVersions) = 15,
        Changes(value: Vec<Logged>) = 16,
        Dropped(value: Vec<DroppedBlob>) = 17,
        Blobs(value: Vec<Uuid>) = 18,
    }
}

/// Decodes a frame as a greeting, a request and a reply, and encodes each result again. The protocol's tests use it.
pub fn reencode(frame: &Bytes) -> [Option<Vec<u8>>; 3] {
    fn reencode_as<T: Wire>(frame: &Bytes) -> Option<Vec<u8>> {
        let mut out = Output::default();
        <(u64, T)>::decode(frame)?.put(&mut out);
        Some(out.slices().collect::<Vec<_>>().concat())
    }
    [reencode_as::<Greeting>(frame), reencode_as::<Request>(frame), reencode_as::<Reply>(frame)]
}
