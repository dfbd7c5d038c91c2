//! The short form of a record: a compact encoding for objects from a plain PUT, about a third of the size of tagged
//! fields.
//!
//! Every drive stores each record twice, in its log and in its index, so for small objects the metadata outweighs the
//! data. The short form has no field tags and stores no value twice. It is only used on the drives and is never
//! extended: any other record uses tagged fields. `storage-engine/README.md` documents the layout.
use super::{Blob, BucketId, Record, reading};
use crate::version::{Ballot, Birth, Hlc, MadeBy, Order, Origin, Part, Version, VersionId, VersionKind};
use crate::wire::Fields;
use crate::wire::plain::{Plain, put_number, put_sized};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The first byte of a short-form record. Tagged fields begin with a CBOR map header, which is 0xa0 or higher.
pub const TAG: u8 = 1;

/// The stripe size of a short-form record's blob. It is part of the format, even if new blobs get another size.
const STRIPE_BYTES: u32 = 1 << 20;

const ACKED: u64 = 1;
const HAS_ID: u64 = 1 << 1;
const HAS_MAPS: u64 = 1 << 2;
const HAS_BASE: u64 = 1 << 3;
const HAS_BALLOT: u64 = 1 << 4;
const HAS_TESTED: u64 = 1 << 5;
const HAS_TRACE: u64 = 1 << 6;
const FLAGS: u64 = (1 << 7) - 1;

const DIGITS: &[u8; 16] = b"0123456789abcdef";

/// Encodes a record in the short form. Returns `None` if that form cannot represent it.
pub fn write(record: &Record) -> Option<Vec<u8>> {
    let Record { version, ballot, tested, .. } = record;
    let (birth, [blob]) = (version.birth.as_ref()?, &record.blobs[..]) else { return None };
    if !can_represent(record, birth, blob) {
        return None;
    }
    let maps = [&birth.checksums, &birth.headers, &birth.metadata];
    let has_maps = maps.iter().any(|map| !map.is_empty());
    let own_ballot = (*ballot != birth.order.hlc).then_some(*ballot);
    let traceparent = reading::encode(record.merged_at, record.traceparent.as_deref());
    let flags = [
        (ACKED, record.acked),
        (HAS_ID, !version.id.is_null()),
        (HAS_MAPS, has_maps),
        (HAS_BASE, birth.base.is_some()),
        (HAS_BALLOT, own_ballot.is_some()),
        (HAS_TESTED, tested.is_some()),
        (HAS_TRACE, traceparent.is_some()),
    ];
    let mut out = Vec::with_capacity(160 + version.key.len());
    out.push(TAG);
    put_number(&mut out, flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).sum());
    // Fields that adjacent index rows have in common come first, because the index stores a shared prefix once.
    out.extend_from_slice(record.bucket.0.as_bytes());
    put_sized(&mut out, birth.order.origin.as_str().as_bytes());
    [blob.k.into(), blob.m.into(), record.missing].into_iter().for_each(|n| put_number(&mut out, n.into()));
    put_sized(&mut out, version.key.as_bytes());
    if !version.id.is_null() {
        out.extend_from_slice(version.id.as_bytes());
    }
    out.extend_from_slice(&birth.order.hlc.bits().to_le_bytes());
    put_number(&mut out, birth.size_bytes);
    out.extend_from_slice(&parse_md5_etag(&birth.etag)?);
    out.extend_from_slice(&birth.crc64nvme.to_le_bytes());
    out.extend_from_slice(blob.id.as_bytes());
    put_number(&mut out, blob.first.into());
    put_number(&mut out, record.pending_since ^ ballot.millis());
    maps.into_iter().filter(|_| has_maps).for_each(|map| put_map(&mut out, map));
    if let Some(base) = &birth.base {
        out.extend_from_slice(&base.hlc.bits().to_le_bytes());
        put_sized(&mut out, base.origin.as_str().as_bytes());
        put_sized(&mut out, if base.version_id.is_null() { &[] } else { base.version_id.as_bytes() });
    }
    own_ballot.iter().chain(tested).for_each(|ballot| out.extend_from_slice(&ballot.bits().to_le_bytes()));
    traceparent.iter().for_each(|text| put_sized(&mut out, text.as_bytes()));
    Some(out)
}

/// Whether every field that the short form omits has the value that [`read`] fills in. The patterns name every field,
/// so that a new one cannot be overlooked.
fn can_represent(record: &Record, birth: &Birth, blob: &Blob) -> bool {
    let Record {
        bucket: _,
        version: Version { key: _, id, birth: _, tags: None, access: None, later_guards, purges, unknown: of_version },
        ballot: _,
        tested: _,
        blobs: _,
        acked: _,
        missing: _,
        pending_since: _,
        settled: false,
        traceparent: _,
        merged_at: _,
        is_late: false,
        default_encryption: None,
        unknown: of_record,
    } = record
    else {
        return false;
    };
    let Birth {
        order,
        base: _,
        kind: VersionKind::Object,
        size_bytes,
        etag,
        crc64nvme: _,
        checksums,
        parts,
        headers: _,
        metadata: _,
        guards,
        encryption: None,
        made_by: MadeBy::UPLOAD,
        unknown: of_birth,
    } = birth
    else {
        return false;
    };
    let [
        Part { number: 1, size_bytes: part_bytes, etag: part_etag, checksums: part_sums, seal: None, unknown: of_part },
    ] = &parts[..]
    else {
        return false;
    };
    let Blob { id: _, size_bytes: blob_bytes, k: _, m: _, first: _, stripe_bytes: STRIPE_BYTES, seal: None, unknown } =
        blob
    else {
        return false;
    };
    let says_it_twice = (order.version_id, size_bytes, size_bytes) == (*id, part_bytes, blob_bytes)
        && (etag, checksums) == (part_etag, part_sums);
    let is_unguarded = guards.is_empty() && later_guards.is_empty() && purges.is_empty();
    says_it_twice && is_unguarded && [of_record, of_version, of_birth, of_part, unknown].iter().all(|f| f.is_empty())
}

/// Decodes a short-form record. Returns `None` if the bytes are malformed.
pub fn read(bytes: &[u8]) -> Option<Record> {
    let rest = &mut Plain(bytes.strip_prefix(&[TAG])?);
    let flags = rest.number().filter(|flags| flags & !FLAGS == 0)?;
    let has = |flag| flags & flag != 0;
    let (bucket, origin) = (BucketId(Uuid::from_bytes(rest.array()?)), Origin::new(rest.text()?));
    let (k, m, missing, key) = (rest.narrow()?, rest.narrow()?, rest.narrow()?, rest.text()?);
    let id = if has(HAS_ID) { VersionId::from_bytes(rest.array()?) } else { VersionId::NULL };
    let mut birth = Birth::blank(Order { hlc: hlc(rest)?, origin, version_id: id }, VersionKind::Object);
    let size_bytes = rest.number()?;
    (birth.size_bytes, birth.etag) = (size_bytes, format_md5_etag(rest.array()?));
    birth.crc64nvme = u64::from_le_bytes(rest.array()?);
    let (blob, first, pending) = (Uuid::from_bytes(rest.array()?), rest.narrow()?, rest.number()?);
    if has(HAS_MAPS) {
        (birth.checksums, birth.headers, birth.metadata) = (map(rest)?, map(rest)?, map(rest)?);
    }
    if has(HAS_BASE) {
        let (hlc, origin) = (hlc(rest)?, Origin::new(rest.text()?));
        let version_id = match rest.sized()? {
            [] => VersionId::NULL,
            id => VersionId::from_bytes(id.try_into().ok()?),
        };
        birth.base = Some(Order { hlc, origin, version_id });
    }
    let ballot = if has(HAS_BALLOT) { hlc(rest)? } else { birth.order.hlc };
    let tested = if has(HAS_TESTED) { Some(hlc(rest)?) } else { None };
    let (merged_at, traceparent) = reading::decode(if has(HAS_TRACE) { Some(rest.text()?) } else { None });
    let (etag, checksums, unknown) = (birth.etag.clone(), birth.checksums.clone(), Fields::default);
    birth.parts = vec![Part { number: 1, size_bytes, etag, checksums, seal: None, unknown: unknown() }];
    let blob = Blob { id: blob, size_bytes, k, m, first, stripe_bytes: STRIPE_BYTES, seal: None, unknown: unknown() };
    rest.0.is_empty().then(|| Record {
        tested,
        blobs: vec![blob],
        acked: has(ACKED),
        missing,
        pending_since: pending ^ ballot.millis(),
        traceparent,
        merged_at,
        ..Record::new(bucket, Version { birth: Some(birth), ..Version::blank(key, id) }, ballot)
    })
}

/// The fields that identify the write attempt of a short-form record. Reading them allocates nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordSummary<'a> {
    pub bucket: BucketId,
    pub key: &'a str,
    pub id: VersionId,
    /// The timestamp of the version.
    pub created: Hlc,
    pub ballot: Ballot,
    pub acked: bool,
    /// The ID of the record's only blob.
    pub blob: Uuid,
}

impl<'a> RecordSummary<'a> {
    /// Returns `None` if the bytes do not begin like a short-form record.
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let rest = &mut Plain(bytes.strip_prefix(&[TAG])?);
        let flags = rest.number().filter(|flags| flags & !FLAGS == 0)?;
        let has = |flag| flags & flag != 0;

        let (bucket, _origin) = (BucketId(Uuid::from_bytes(rest.array()?)), rest.sized()?);
        let (_k, _m, _missing, key) = (rest.number()?, rest.number()?, rest.number()?, rest.text()?);
        let id = if has(HAS_ID) { VersionId::from_bytes(rest.array()?) } else { VersionId::NULL };
        let (created, _size, _md5, _crc) = (hlc(rest)?, rest.number()?, rest.take(16)?, rest.take(8)?);
        let (blob, _first, _pending) = (Uuid::from_bytes(rest.array()?), rest.number()?, rest.number()?);

        if has(HAS_MAPS) {
            let (_checksums, _headers, _metadata) = (skip_map(rest)?, skip_map(rest)?, skip_map(rest)?);
        }
        if has(HAS_BASE) {
            let (_hlc, _origin, _id) = (hlc(rest)?, rest.sized()?, rest.sized()?);
        }
        let ballot = if has(HAS_BALLOT) { hlc(rest)? } else { created };
        Some(RecordSummary { bucket, key, id, created, ballot, acked: has(ACKED), blob })
    }
}

fn hlc(rest: &mut Plain<'_>) -> Option<Hlc> {
    Some(Hlc::from_bits(u64::from_le_bytes(rest.array()?)))
}

/// The bytes of an ETag that is an MD5 in lower-case hexadecimal.
fn parse_md5_etag(etag: &str) -> Option<[u8; 16]> {
    let is_md5 = etag.len() == 32 && etag.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    Some(u128::from_str_radix(etag, 16).ok().filter(|_| is_md5)?.to_be_bytes())
}

/// Formats an MD5 as an ETag. The `hex` crate takes any length, which makes each key of a listing 5 % slower.
fn format_md5_etag(md5: [u8; 16]) -> String {
    let digits = md5.map(|byte| [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
    str::from_utf8(digits.as_flattened()).expect("digits are ASCII").to_owned()
}

fn put_map(out: &mut Vec<u8>, map: &BTreeMap<String, String>) {
    put_number(out, map.len() as u64);
    map.iter().flat_map(|(name, value)| [name, value]).for_each(|text| put_sized(out, text.as_bytes()));
}

fn map(rest: &mut Plain<'_>) -> Option<BTreeMap<String, String>> {
    let mut map = BTreeMap::new();
    for _ in 0..rest.number()? {
        map.insert(rest.text()?.to_owned(), rest.text()?.to_owned());
    }
    Some(map)
}

fn skip_map(rest: &mut Plain<'_>) -> Option<()> {
    (0..rest.number()?).try_for_each(|_| rest.sized().and_then(|_name| rest.sized()).map(drop))
}
