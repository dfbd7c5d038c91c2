//! The binary encoding of the drive protocol. Numbers are LEB128 varints, and the fields of a type follow each other in order.
//!
//! Two nodes agree on a protocol version when they connect, so the fields need no tags. Records keep their on-disk encoding.
use super::output::Output;
use bytes::Bytes;
use std::ops::Range;
use storage_drive::histogram::{Distribution, FSYNC_BOUNDS, GROUP_BOUNDS};
use storage_drive::interface::{JoinPlan, Probe};
use storage_drive::{Count, DroppedBlob, Error, FilledLog, Heads, Logged, Membership, OlderVersions, ScrubPlace};
use storage_model::quorum::forget::DeletedVersion;
use storage_model::quorum::participant::{DriveOp, DriveReply, DriveRequest, DriveVerdict, KeyView, RestOfKey};
use storage_model::record::{BucketId, EncodedRecord};
use storage_model::version::{Hlc, Order, Origin, Version, VersionId};
use storage_model::wire::plain::{Plain, put_number, put_sized};
use uuid::Uuid;

/// The unread part of a frame.
pub(super) struct Input<'a> {
    frame: &'a Bytes,
    rest: Plain<'a>,
}

/// A type that can be sent to another node.
pub(super) trait Wire: Sized {
    fn put(&self, out: &mut Output);
    /// Returns `None` if the input is malformed.
    fn take(input: &mut Input<'_>) -> Option<Self>;

    fn decode(frame: &Bytes) -> Option<Self> {
        Self::take(&mut Input { frame, rest: Plain(frame) })
    }
}

macro_rules! wire {
    ($type:ty, |$value:pat_param, $out:ident| $put:expr, |$input:ident| $take:expr) => {
        impl Wire for $type {
            fn put(&self, $out: &mut Output) {
                let $value = self;
                $put
            }
            fn take($input: &mut Input<'_>) -> Option<Self> {
                $take
            }
        }
    };
}

macro_rules! wire_struct {
    ($type:ty { $($field:ident),* $(,)? }) => {
        impl Wire for $type {
            fn put(&self, out: &mut Output) {
                $(Wire::put(&self.$field, out);)*
            }
            fn take(input: &mut Input<'_>) -> Option<Self> {
                Some(Self { $($field: Wire::take(input)?),* })
            }
        }
    };
}

/// The number of a variant must never be reused.
macro_rules! wire_enum {
    ($type:ty { $($number:literal $variant:ident $({ $($field:ident),* })? $(($inner:ident))?),* $(,)? }) => {
        impl Wire for $type {
            fn put(&self, out: &mut Output) {
                match self {
                    $(Self::$variant $({ $($field),* })? $(($inner))? => {
                        out.copied.push($number);
                        $($(Wire::put($field, out);)*)?
                        $(Wire::put($inner, out);)?
                    })*
                }
            }
            fn take(input: &mut Input<'_>) -> Option<Self> {
                match <u8 as Wire>::take(input)? {
                    $($number => {
                        $($(let $field = Wire::take(input)?;)*)?
                        $(let $inner = Wire::take(input)?;)?
                        Some(Self::$variant $({ $($field),* })? $(($inner))?)
                    })*
                    _ => None,
                }
            }
        }
    };
}

pub(super) use {wire_enum, wire_struct};

wire!(u8, |number, out| out.copied.push(*number), |input| input.rest.array().map(u8::from_le_bytes));
wire!(u64, |number, out| put_number(&mut out.copied, *number), |input| input.rest.number());
wire!(i64, |number, out| number.cast_unsigned().put(out), |input| input.rest.number().map(u64::cast_signed));
wire!(f64, |number, out| number.to_bits().put(out), |input| input.rest.number().map(f64::from_bits));
wire!(usize, |number, out| put_number(&mut out.copied, *number as u64), |input| input.rest.narrow());
wire!(bool, |flag, out| out.copied.push(u8::from(*flag)), |input| input.rest.number().map(|number| number != 0));
wire!(String, |text, out| put_sized(&mut out.copied, text.as_bytes()), |input| input.rest.text().map(String::from));
wire!(Origin, |name, out| put_sized(&mut out.copied, name.as_str().as_bytes()), |input| input
    .rest
    .text()
    .map(Origin::new));
wire!(Bytes, |bytes, out| out.put_shared(bytes), |input| Some(input.frame.slice_ref(input.rest.sized()?)));
wire!(Uuid, |id, out| out.copied.extend_from_slice(id.as_bytes()), |input| input.rest.array().map(Uuid::from_bytes));
wire!(VersionId, |id, out| out.copied.extend_from_slice(id.as_bytes()), |input| Wire::take(input)
    .map(VersionId::from_uuid));
wire!(BucketId, |id, out| id.0.put(out), |input| Wire::take(input).map(BucketId));
wire!(Hlc, |time, out| time.bits().put(out), |input| input.rest.number().map(Hlc::from_bits));
wire!(Version, |version, out| put_sized(&mut out.copied, &version.to_bytes()), |input| Version::from_bytes(
    input.rest.sized()?
)
.ok());
wire!(EncodedRecord, |record, out| record.bytes().put(out), |input| EncodedRecord::from_bytes(input.rest.sized()?)
    .ok());

impl<T: Wire> Wire for Box<T> {
    fn put(&self, out: &mut Output) {
        T::put(self, out);
    }
    fn take(input: &mut Input<'_>) -> Option<Self> {
        T::take(input).map(Box::new)
    }
}

impl<T: Wire> Wire for Option<T> {
    fn put(&self, out: &mut Output) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }
    fn take(input: &mut Input<'_>) -> Option<Self> {
        if bool::take(input)? { T::take(input).map(Some) } else { Some(None) }
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn put(&self, out: &mut Output) {
        self.len().put(out);
        self.iter().for_each(|item| item.put(out));
    }
    fn take(input: &mut Input<'_>) -> Option<Self> {
        (0..usize::take(input)?).map(|_| T::take(input)).collect()
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn put(&self, out: &mut Output) {
        self.0.put(out);
        self.1.put(out);
    }
    fn take(input: &mut Input<'_>) -> Option<Self> {
        Some((A::take(input)?, B::take(input)?))
    }
}

impl Wire for Range<String> {
    fn put(&self, out: &mut Output) {
        self.start.put(out);
        self.end.put(out);
    }
    fn take(input: &mut Input<'_>) -> Option<Self> {
        Some(String::take(input)?..String::take(input)?)
    }
}

wire!(Range<u64>, |range, out| (range.start, range.end).put(out), |input| {
    <(u64, u64)>::take(input).filter(|(start, end)| start <= end).map(|(start, end)| start..end)
});

impl Wire for Heads {
    fn put(&self, out: &mut Output) {
        (self.gc_floor, self.iter().count()).put(out);
        for head in self.iter() {
            put_sized(&mut out.copied, head.name);
            put_sized(&mut out.copied, head.attempts());
        }
    }
    fn take(input: &mut Input<'_>) -> Option<Self> {
        let mut heads = Heads::default();
        heads.gc_floor = Wire::take(input)?;
        for _ in 0..usize::take(input)? {
            heads.push_received(input.rest.sized()?, input.rest.sized()?);
        }
        Some(heads)
    }
}

impl Wire for Distribution {
    fn put(&self, out: &mut Output) {
        (self.bounds == FSYNC_BOUNDS).put(out);
        self.counts.put(out);
        self.sum.put(out);
    }
    fn take(input: &mut Input<'_>) -> Option<Self> {
        let bounds: &[f64] = if bool::take(input)? { &FSYNC_BOUNDS } else { &GROUP_BOUNDS };
        Some(Distribution { bounds, counts: Wire::take(input)?, sum: Wire::take(input)? })
    }
}

wire_struct!(Order { hlc, origin, version_id });
wire_struct!(RestOfKey { highest, below });
wire_struct!(KeyView { records, aborts, gc_floor, rest });
wire_struct!(OlderVersions { view, through });
wire_struct!(Logged { lsn, record });
wire_struct!(DriveRequest { epoch, bucket, key, op });
wire_struct!(DriveReply { incarnation, epoch, voting, verdict });
wire_struct!(Count { versions, bytes });
wire_struct!(DeletedVersion { bucket, key, id });
wire_struct!(DroppedBlob { lsn, blob, bucket });
wire_struct!(FilledLog { head, others });
wire_struct!(ScrubPlace { begun_millis, reached, whole_millis });
wire_struct!(Membership { joins_above, whole_through, filled, scrub });
wire_struct!(JoinPlan { incarnation, epoch, floor, vacant_above });
wire_enum!(Probe { 0 Disk, 1 Drain });
wire_enum!(Error { 0 Offline { slot, why }, 1 Full { slot }, 2 NoShard { slot, blob }, 3 Corrupt { slot, what } });
wire_enum!(DriveOp {
    0 Accept { record, shards },
    1 Prepare { ballot, version },
    2 Fence { version, ballot },
    3 Forward { record, shards },
    4 Abort { version, ballot },
    5 Join { version, pending_since, passed, traceparent },
    6 Settle { version },
    7 Ack { version, ballot },
    8 Insert { record, shards },
    9 Read,
});
wire_enum!(DriveVerdict {
    0 Ok,
    1 Stale { max },
    2 Aborted,
    3 Gone,
    4 Denied,
    5 Held { acked },
    6 Tombstoned,
    7 Guarded,
    8 Epoch { current },
    9 State(view),
});
