//! The on-disk format of the commit log: segment headers and records. `storage-engine/README.md` documents the layout.
use super::records::Records;
use crate::Lsn;
use bytes::Bytes;
use crc_fast::CrcAlgorithm::Crc32Iscsi;
use minicbor::bytes::ByteVec;
use storage_model::quorum::participant::{Effect, VersionState};
use storage_model::record::{BucketId, EncodedRecord};
use storage_model::version::{Hlc, VersionId};
use storage_model::wire::plain::{Plain, put_number, put_sized};
use storage_model::wire::{self, Fields};
use uuid::Uuid;

/// The size of a log record's header.
pub const HEADER: usize = 28;
/// The size of a segment's header. It fills a whole sector, so a torn first record cannot damage it.
pub const SEGMENT_HEADER: u64 = 512;
/// The magic number, `IREC`, with which every log record begins.
pub const MAGIC: [u8; 4] = *b"IREC";
const SEGMENT_MAGIC: [u8; 8] = *b"ISTHMLOG";
const SEGMENT_VERSION: u32 = 1;
/// The maximum payload size that a log reader accepts. Even a record with 10,000 parts and all inline shards is
/// smaller.
pub const PAYLOAD_MAX: usize = 48 << 20;

/// A change to one key, as stored in the commit log.
#[derive(Clone, Debug)]
pub struct LogEntry {
    /// The bucket that contains the key.
    pub bucket: BucketId,
    /// The object key that is changed.
    pub key: String,
    /// The change to apply.
    pub effect: Effect,
}

/// The locations of an encoded entry's inline shards, relative to the buffer that it was written to.
#[derive(Clone, Debug, Default)]
pub struct ShardPlaces {
    /// The blob ID, offset and length of each inline shard.
    pub shards: Vec<(Uuid, usize, usize)>,
}

const PUT: u8 = 1;
const ABORT: u8 = 2;
const ACK: u8 = 3;
const JOIN: u8 = 4;
const RESTATE: u8 = 5;
const SHORT_PUT: u8 = 6;
const SHORT_RESTATE: u8 = 7;

/// The decoded and validated header of a log record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    /// The length in bytes of the payload that follows the header.
    pub length: usize,
    /// The position of the record in the log.
    pub lsn: Lsn,
    /// The number of directly preceding records that were not yet synced when this one was written.
    pub unsynced: u32,
    /// The record type, which determines how the payload is decoded.
    pub kind: u8,
    crc: u32,
}

impl RecordHeader {
    /// Decodes a record header. Returns `None` if the bytes are not a valid header.
    pub fn read(bytes: &[u8]) -> Option<RecordHeader> {
        if bytes.len() < HEADER || bytes[..4] != MAGIC || bytes[21..24] != [0; 3] {
            return None;
        }
        let length = u32_at(bytes, 4) as usize;
        let lsn = u64::from_le_bytes(bytes[8..16].try_into().expect("eight bytes"));
        let header = RecordHeader { length, lsn, unsynced: u32_at(bytes, 16), kind: bytes[20], crc: u32_at(bytes, 24) };
        (length <= PAYLOAD_MAX).then_some(header)
    }

    /// Whether `record` (header and payload) is intact and was written by this incarnation of the drive.
    pub fn holds(&self, record: &[u8], incarnation: Uuid) -> bool {
        record.len() == HEADER + self.length && checksum(record, &[], incarnation) == self.crc
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

/// CRC-32C of everything but the magic number and the checksum itself, salted with the incarnation: object bytes that
/// look like a log record, by chance or on purpose, are not taken for one. `shards` follow the other bytes.
fn checksum(record: &[u8], shards: &[(Uuid, Bytes)], incarnation: Uuid) -> u32 {
    let mut digest = crc_fast::Digest::new(Crc32Iscsi);
    digest.update(incarnation.as_bytes());
    digest.update(&record[4..24]);
    digest.update(&record[HEADER..]);
    shards.iter().for_each(|(_, shard)| digest.update(shard));
    digest.finalize() as u32
}

/// Encodes the header of a log segment whose first record will have LSN `first`.
pub fn segment_header(incarnation: Uuid, first: Lsn) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(SEGMENT_HEADER as usize);
    bytes.extend_from_slice(&SEGMENT_MAGIC);
    bytes.extend_from_slice(&SEGMENT_VERSION.to_le_bytes());
    bytes.extend_from_slice(incarnation.as_bytes());
    bytes.extend_from_slice(&first.to_le_bytes());
    let crc = crc_fast::checksum(Crc32Iscsi, &bytes) as u32;
    bytes.extend_from_slice(&crc.to_le_bytes());
    bytes.resize(SEGMENT_HEADER as usize, 0);
    bytes
}

/// Decodes a segment header and returns its first LSN. Returns `None` if it is corrupt or belongs to another drive
/// incarnation.
pub fn read_segment_header(bytes: &[u8], incarnation: Uuid) -> Option<Lsn> {
    let crc = u32_at(bytes.get(..40)?, 36);
    let whole = bytes[..8] == SEGMENT_MAGIC
        && u32_at(bytes, 8) == SEGMENT_VERSION
        && bytes[12..28] == *incarnation.as_bytes()
        && crc_fast::checksum(Crc32Iscsi, &bytes[..36]) as u32 == crc;
    whole.then(|| u64::from_le_bytes(bytes[28..36].try_into().expect("eight bytes")))
}

/// Encodes a log entry as one record and appends it to the buffer.
pub fn encode(records: &mut Records, incarnation: Uuid, lsn: Lsn, unsynced: u32, entry: &LogEntry) -> ShardPlaces {
    let out = &mut records.copied;
    let start = out.len();
    out.extend_from_slice(&[0; HEADER]);
    let kind = match &entry.effect {
        Effect::Put { record, shards } if has_short_kind(record, shards) => {
            put_sized(out, record.bytes());
            SHORT_PUT
        }
        Effect::Restate { state: VersionState { records, aborts, place: Some(place), .. }, shards }
            if let ([(record, acked)], []) = (&records[..], &aborts[..])
                && has_short_kind(record, shards) =>
        {
            put_number(out, *place);
            put_number(out, (*acked).into());
            put_sized(out, record.bytes());
            SHORT_RESTATE
        }
        Effect::Put { record, shards } => {
            put_block(out, record.bytes());
            list_shards(out, shards);
            PUT
        }
        Effect::Restate { state, shards } => {
            put_block(out, &state_fields(entry, state).to_bytes());
            list_shards(out, shards);
            RESTATE
        }
        Effect::Join { record } => {
            put_block(out, record.bytes());
            JOIN
        }
        Effect::Abort { version, ballot } => {
            put_attempt(out, entry, *version, *ballot);
            ABORT
        }
        Effect::Ack { version, ballot } => {
            put_attempt(out, entry, *version, *ballot);
            ACK
        }
    };
    let shards = entry.effect.shards();
    let length = out.len() - start - HEADER + shards.iter().map(|(_, shard)| shard.len()).sum::<usize>();
    let header = &mut out[start..];
    header[..4].copy_from_slice(&MAGIC);
    header[4..8].copy_from_slice(&u32::try_from(length).expect("a record is far below 4 GiB").to_le_bytes());
    header[8..16].copy_from_slice(&lsn.to_le_bytes());
    header[16..20].copy_from_slice(&unsynced.to_le_bytes());
    header[20] = kind;
    let crc = checksum(header, shards, incarnation);
    header[24..28].copy_from_slice(&crc.to_le_bytes());
    let mut placed = ShardPlaces::default();
    for (blob, shard) in shards {
        placed.shards.push((*blob, records.size(), shard.len()));
        records.add_shard(shard);
    }
    placed
}

/// Decodes a record's payload. The offsets in the result are relative to its start.
///
/// # Errors
/// [`wire::Error`] if the payload is malformed or has a newer format.
pub fn decode(kind: u8, payload: &[u8]) -> Result<(LogEntry, ShardPlaces), wire::Error> {
    decode_shared(kind, &Bytes::copy_from_slice(payload))
}

/// Like [`decode`], but the entry's shards are slices of `payload` instead of copies.
pub(crate) fn decode_shared(kind: u8, payload: &Bytes) -> Result<(LogEntry, ShardPlaces), wire::Error> {
    let short = || wire::Error::Malformed("the log record is truncated".into());
    if kind == SHORT_PUT || kind == SHORT_RESTATE {
        return take_short(kind, payload)
            .ok_or_else(|| wire::Error::Malformed("cannot decode a log record in the compact encoding".into()));
    }
    let (first, len) = next_block(payload, 0).ok_or_else(short)?;
    let head = &payload[first..first + len];
    let mut placed = ShardPlaces::default();
    if kind == ABORT || kind == ACK || kind == RESTATE {
        let mut f = Fields::parse(head)?;
        let bucket = f.take_bytes(1)?.and_then(|b| Uuid::from_slice(&b).ok()).ok_or(wire::Error::Missing(1))?;
        let key = f.need(2)?;
        let version = storage_model::version::order::version_id(&mut f, 3)?;
        if kind == RESTATE {
            let state = state(version, f)?;
            let shards = take_shards(payload, first + len, &mut placed)?;
            let effect = Effect::Restate { state, shards };
            return Ok((LogEntry { bucket: BucketId(bucket), key, effect }, placed));
        }
        let ballot = Hlc::from_bits(f.need(4)?);
        let effect = if kind == ABORT { Effect::Abort { version, ballot } } else { Effect::Ack { version, ballot } };
        return Ok((LogEntry { bucket: BucketId(bucket), key, effect }, placed));
    }
    let record = EncodedRecord::from_bytes(head)?;
    let (bucket, key) = (record.bucket, record.key().to_owned());
    let effect = match kind {
        JOIN => Effect::Join { record },
        PUT => Effect::Put { record, shards: take_shards(payload, first + len, &mut placed)? },
        other => {
            return Err(wire::Error::Malformed(format!(
                "unknown log record kind {other}; a newer release may have written it"
            )));
        }
    };
    Ok((LogEntry { bucket, key, effect }, placed))
}

/// Whether the record has its short form, and at most the shard of its one blob comes with it.
fn has_short_kind(record: &EncodedRecord, shards: &[(Uuid, Bytes)]) -> bool {
    record.has_short_form()
        && shards.len() <= 1
        && shards.iter().all(|(id, shard)| *id == record.blobs[0].id && !shard.is_empty())
}

/// The sections of a payload that has one short-form record.
pub(crate) struct ShortPayload<'a> {
    /// The position in the change feed and the `acked` flag, if compaction wrote the entry.
    restated: Option<(Lsn, bool)>,
    pub record: &'a [u8],
    /// Empty if the entry has no shard.
    pub shard: &'a [u8],
}

impl<'a> ShortPayload<'a> {
    /// Returns `None` if the payload is of another kind, or is malformed.
    pub(crate) fn read(kind: u8, payload: &'a [u8]) -> Option<Self> {
        let mut rest = Plain(payload);
        let restated = match kind {
            SHORT_PUT => None,
            SHORT_RESTATE => Some((rest.number()?, rest.number()? != 0)),
            _ => return None,
        };
        Some(ShortPayload { restated, record: rest.sized()?, shard: rest.0 })
    }
}

fn take_short(kind: u8, payload: &Bytes) -> Option<(LogEntry, ShardPlaces)> {
    let ShortPayload { restated, record, shard } = ShortPayload::read(kind, payload)?;
    let record = EncodedRecord::from_bytes(record).ok()?;
    let blob = (!shard.is_empty()).then_some(record.blobs.first()?.id);
    let placed = ShardPlaces { shards: Vec::from_iter(blob.map(|id| (id, payload.len() - shard.len(), shard.len()))) };
    let shards = Vec::from_iter(blob.map(|id| (id, payload.slice_ref(shard))));
    let (bucket, key, id) = (record.bucket, record.key().to_owned(), record.id());
    let effect = match restated {
        None => Effect::Put { record, shards },
        Some((place, acked)) => {
            let state = VersionState { id, records: vec![(record, acked)], aborts: Vec::new(), place: Some(place) };
            Effect::Restate { state, shards }
        }
    };
    Some((LogEntry { bucket, key, effect }, placed))
}

/// Appends the list of the shards that follow.
fn list_shards(out: &mut Vec<u8>, shards: &[(Uuid, Bytes)]) {
    let mut list = Fields::default();
    for (i, (blob, bytes)) in (0u32..).zip(shards) {
        list.put_fields(i, &shard_fields(*blob, bytes.len()));
    }
    put_block(out, &list.to_bytes());
}

fn take_shards(payload: &Bytes, at: usize, placed: &mut ShardPlaces) -> Result<Vec<(Uuid, Bytes)>, wire::Error> {
    let short = || wire::Error::Malformed("the log record is truncated".into());
    let (list, list_len) = next_block(payload, at).ok_or_else(short)?;
    let mut fields = Fields::parse(&payload[list..list + list_len])?;
    let mut at = list + list_len;
    let mut shards = Vec::new();
    while let Some(mut f) = fields.take_fields(shards.len() as u32)? {
        let blob = f.take_bytes(1)?.and_then(|b| Uuid::from_slice(&b).ok()).ok_or(wire::Error::Missing(1))?;
        let size: u32 = f.need(2)?;
        let bytes = payload.get(at..at + size as usize).ok_or_else(short)?;
        placed.shards.push((blob, at, bytes.len()));
        shards.push((blob, payload.slice_ref(bytes)));
        at += bytes.len();
    }
    Ok(shards)
}

fn state_fields(entry: &LogEntry, state: &VersionState) -> Fields {
    let mut f = Fields::default();
    f.put_bytes(1, entry.bucket.0.as_bytes());
    f.put(2, &entry.key);
    f.put_bytes(3, state.id.as_bytes());
    f.put(4, &state.records.iter().map(|(record, _)| ByteVec::from(record.bytes().to_vec())).collect::<Vec<_>>());
    f.put(5, &state.records.iter().map(|(_, acked)| *acked).collect::<Vec<_>>());
    f.put(6, &state.aborts.iter().map(|ballot| ballot.bits()).collect::<Vec<_>>());
    f.put_some(7, &state.place);
    f
}

fn state(id: VersionId, mut f: Fields) -> Result<VersionState, wire::Error> {
    let (records, acked): (Vec<ByteVec>, Vec<bool>) = (f.need(4)?, f.need(5)?);
    if records.len() != acked.len() {
        return Err(wire::Error::Malformed("the log record has different numbers of versions and acked flags".into()));
    }
    let records = records.iter().map(|bytes| EncodedRecord::from_bytes(bytes)).collect::<Result<Vec<_>, _>>()?;
    let aborts: Vec<u64> = f.need(6)?;
    Ok(VersionState {
        id,
        records: records.into_iter().zip(acked).collect(),
        aborts: aborts.into_iter().map(Hlc::from_bits).collect(),
        place: f.take(7)?,
    })
}

fn shard_fields(blob: Uuid, len: usize) -> Fields {
    let mut f = Fields::default();
    f.put_bytes(1, blob.as_bytes());
    f.put(2, &u32::try_from(len).expect("inline shards are at most 1 MiB"));
    f
}

/// Appends the block of an ack or abort. Every write has an ack on every drive, so its fields go straight to `out`.
fn put_attempt(out: &mut Vec<u8>, entry: &LogEntry, version: VersionId, ballot: Hlc) {
    let start = out.len();
    put_block(out, &[]);
    let mut fields = minicbor::Encoder::new(&mut *out);
    let mut put = || {
        fields.map(4)?.u32(1)?.bytes(entry.bucket.0.as_bytes())?.u32(2)?.str(&entry.key)?;
        fields.u32(3)?.bytes(version.as_bytes())?.u32(4)?.u64(ballot.bits()).map(drop)
    };
    put().expect("a Vec takes every byte");
    let len = u32::try_from(out.len() - start - 4).expect("keys are far below 4 GiB");
    out[start..start + 4].copy_from_slice(&len.to_le_bytes());
}

/// Appends a length and the bytes.
fn put_block(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&u32::try_from(bytes.len()).expect("records are far below 4 GiB").to_le_bytes());
    out.extend_from_slice(bytes);
}

fn next_block(payload: &[u8], at: usize) -> Option<(usize, usize)> {
    let len = u32::from_le_bytes(payload.get(at..at + 4)?.try_into().ok()?) as usize;
    (at + 4 + len <= payload.len()).then_some((at + 4, len))
}
