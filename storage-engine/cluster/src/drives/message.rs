//! The requests that a primary sends to the nodes for their drives, and the replies.
use super::codec::{Input, Wire, wire_enum, wire_struct};
use super::output::Output;
use bytes::Bytes;
use std::ops::Range;
use storage_engine::drive::histogram::Distribution;
use storage_engine::drive::interface::Probe;
use storage_engine::drive::slot::JoinPlan;
use storage_engine::drive::superblock::FIRST_CLUSTER_EPOCH;
use storage_engine::drive::{Count, DroppedBlob, Error, Heads, LogPlaces, Logged, Lsn, Membership, OlderVersions};
use storage_engine::quorum::forget::DeletedVersion;
use storage_engine::quorum::participant::{DriveReply, DriveRequest, KeyView};
use storage_engine::record::{BucketId, EncodedRecord};
use storage_engine::version::{Ballot, Hlc, VersionId};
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

/// The first message on a connection.
pub(super) enum Greeting {
    /// Begin a session that changes no record.
    Read,
    /// Begin a primary's session, and end any other. Unless the primary `resumes` its term, the fence must be a new one.
    Lead { fence: Fence, resumes: bool },
    /// Use this connection for the shard files of a primary's session.
    Join { session: Uuid },
}

wire_enum!(Greeting {
    0 Read,
    1 Lead { fence, resumes },
    2 Join { session },
});

/// A request within a session.
pub(super) enum Request {
    /// Report on the drives, and save the member list if there is one.
    Heartbeat(Option<MemberList>),
    Source {
        slot: usize,
        op: SourceOp,
    },
    Read {
        handle: u64,
        op: ReadOp,
    },
    Call {
        handle: u64,
        request: DriveRequest,
    },
    Change {
        handle: u64,
        op: ChangeOp,
    },
    Shard {
        stream: u64,
        op: ShardOp,
    },
}

wire_enum!(Request {
    0 Heartbeat(value),
    1 Source { slot, op },
    2 Read { handle, op },
    3 Call { handle, request },
    4 Change { handle, op },
    5 Shard { stream, op },
});

/// An operation on a slot's directory.
pub(super) enum SourceOp {
    /// Check that the drive is the `expected` one and has that much log. A primary then fences it with `epoch`.
    Open {
        expected: (Uuid, Lsn),
        epoch: u64,
    },
    Holds(Option<Uuid>),
    CheckVacancy,
    Make(JoinPlan),
    Clean,
}

wire_enum!(SourceOp {
    0 Open { expected, epoch },
    1 Holds(value),
    2 CheckVacancy,
    3 Make(value),
    4 Clean,
});

/// An operation that changes nothing.
pub(super) enum ReadOp {
    Shard { blob: Uuid, range: Range<u64> },
    ShardBytes(Uuid),
    Key { bucket: BucketId, key: String },
    Scan { bucket: BucketId, prefix: String, after: Option<String>, limit: usize },
    Newest { bucket: BucketId, key: String, also: Vec<VersionId> },
    Older { bucket: BucketId, key: String, from: Option<Hlc>, limit: usize },
    LastChange { bucket: BucketId, key: String, version: VersionId },
    Tail { bucket: BucketId, after: Lsn, limit: usize },
    NeedsBlob(Uuid),
}

wire_enum!(ReadOp {
    0 Shard { blob, range },
    1 ShardBytes(value),
    2 Key { bucket, key },
    3 Scan { bucket, prefix, after, limit },
    4 Newest { bucket, key, also },
    5 Older { bucket, key, from, limit },
    6 LastChange { bucket, key, version },
    7 Tail { bucket, after, limit },
    8 NeedsBlob(value),
});

/// An operation for healing or garbage collection, which only the primary may run.
pub(super) enum ChangeOp {
    Stand(Membership),
    Mend { blob: Uuid, offset: u64, bytes: Bytes },
    Release(EncodedRecord),
    RefuseThrough(Ballot),
    RaiseFloor(Ballot),
    Forget { floor: Ballot, versions: Vec<DeletedVersion> },
    Probe(Probe),
    CheckLog { after: Lsn, through: Lsn },
    Compact(f64),
    DroppedBlobs { from: Lsn, through: Lsn, limit: usize },
    DeadShardBytes(Uuid),
    UnnamedBlobs(u8),
    FreeBlobs(Vec<DroppedBlob>),
    EraseFromLog { prefix: String, segment: u64 },
}

wire_enum!(ChangeOp {
    0 Stand(value),
    1 Mend { blob, offset, bytes },
    2 Release(value),
    3 RefuseThrough(value),
    4 RaiseFloor(value),
    5 Forget { floor, versions },
    6 Probe(value),
    7 CheckLog { after, through },
    8 Compact(value),
    9 DroppedBlobs { from, through, limit },
    10 DeadShardBytes(value),
    11 UnnamedBlobs(value),
    12 FreeBlobs(value),
    13 EraseFromLog { prefix, segment },
});

/// A step in writing a shard file.
pub(super) enum ShardOp {
    Create { handle: u64, blob: Uuid },
    Write { bytes: Bytes, skip_cache: Option<u64> },
    Seal,
    Discard,
}

wire_enum!(ShardOp {
    0 Create { handle, blob },
    1 Write { bytes, skip_cache },
    2 Seal,
    3 Discard,
});

/// The reply to a greeting or a request.
pub(super) enum Reply {
    Done,
    /// The drive has reported an error.
    Failed(Error),
    /// A primary with this fence has taken over.
    Fenced(Fence),
    /// The session or the drive is gone, for this reason.
    Gone(String),
    Begun {
        session: Uuid,
        members: MemberList,
    },
    Reports(Vec<DriveReport>),
    Opened(Box<OpenedDrive>),
    Vacant(Vacancy),
    /// The reply to a call, with the drive's state after it. `count` is that of the call's bucket.
    Called {
        reply: DriveReply,
        head: Lsn,
        ceiling: Hlc,
        count: Count,
    },
    Flag(bool),
    Number(u64),
    Position(Option<Lsn>),
    Bytes(Bytes),
    View(KeyView),
    Heads(Heads),
    Older(OlderVersions),
    Changes(Vec<Logged>),
    Dropped(Vec<DroppedBlob>),
    Blobs(Vec<Uuid>),
}

wire_enum!(Reply {
    0 Done,
    1 Failed(value),
    2 Fenced(value),
    3 Gone(value),
    4 Begun { session, members },
    5 Reports(value),
    6 Opened(value),
    7 Vacant(value),
    8 Called { reply, head, ceiling, count },
    9 Flag(value),
    10 Number(value),
    11 Position(value),
    12 Bytes(value),
    13 View(value),
    14 Heads(value),
    15 Older(value),
    16 Changes(value),
    17 Dropped(value),
    18 Blobs(value),
});

/// Decodes a frame as a greeting, a request and a reply, and encodes each result again. The protocol's tests use it.
#[doc(hidden)]
pub fn reencode(frame: &Bytes) -> [Option<Vec<u8>>; 3] {
    fn again<T: Wire>(frame: &Bytes) -> Option<Vec<u8>> {
        let mut out = Output::default();
        <(u64, T)>::decode(frame)?.put(&mut out);
        Some(out.slices().collect::<Vec<_>>().concat())
    }
    [again::<Greeting>(frame), again::<Request>(frame), again::<Reply>(frame)]
}
