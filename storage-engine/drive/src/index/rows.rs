//! The encoding of the keys and values of index rows. `storage-engine/README.md` has the full table.
//!
//! - `k bucket key 00 01`: the head entry of an object key.
//! - `v bucket key 00 01 …`: the versions that do not fit in the head entry.
//! - `f bucket lsn`: a change feed entry.
//! - `s blob`: the location of a shard that is stored in the log.
//! - `s blob b`: a record refers to this blob as a shard file.
//! - `s blob o hash`: a version references this blob.
//! - `d lsn blob`: a version has stopped referencing this blob.
//! - `g segment`: the dead bytes of a log segment.
//! - `u bucket`: the usage of a bucket.
//! - `a`: the last applied LSN.
//!
//! Numbers are big-endian, so that rows sort numerically. A zero byte in an object key is escaped as `00 FF`.
use crate::Lsn;
use crate::count::Count;
use crc_fast::CrcAlgorithm::Crc64Nvme;
use storage_model::record::BucketId;
use storage_model::version::{Ballot, Hlc, VersionId};
use storage_model::wire::plain::{Plain, put_number};
use uuid::Uuid;

/// The location of a shard on a drive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Locator {
    /// The shard is a separate file under `data/`.
    File,
    /// The shard is stored inline in a segment of the commit log.
    Log { segment: u64, offset: u64, len: u32 },
}

/// The key of the row that holds the last applied LSN.
pub const APPLIED: &[u8] = b"a";
/// The key of the row that exists while a long replay is unfinished.
pub(crate) const REPLAYING: &[u8] = b"ar";
/// First byte of the applied row. An index with another layout is deleted and rebuilt.
const LAYOUT: u8 = 4;

/// Encodes the last applied LSN.
pub fn write_applied(lsn: Lsn) -> Vec<u8> {
    [&[LAYOUT][..], &lsn.to_be_bytes()].concat()
}

/// Decodes the last applied LSN. Returns `None` if the index has a different layout version.
pub fn read_applied(value: &[u8]) -> Option<Lsn> {
    match value.split_first()? {
        (&LAYOUT, lsn) => number(lsn),
        _ => None,
    }
}

/// The kinds of index row that a key with many versions has in addition to its main row (head entry).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexRow {
    /// A row that holds an encoded record, without its `acked` flag.
    Record(VersionId, Ballot),
    /// Marks a record as stored by a write quorum.
    Ack(VersionId, Ballot),
    /// Marks a write attempt as aborted.
    Abort(VersionId, Ballot),
    /// The version's position in the change feed.
    Feed(VersionId),
    /// A row that indexes a version by its creation time, unless it is known to be deleted. These rows are sorted
    /// newest first.
    Born(Hlc, VersionId),
}

impl IndexRow {
    /// Decodes the part of a row key that follows the object key's prefix.
    pub fn read(rest: &[u8]) -> Option<IndexRow> {
        let (kind, rest) = rest.split_first()?;
        let id = |bytes: &[u8]| Some(VersionId::from_bytes(bytes.try_into().ok()?));
        if *kind == b't' {
            let (at, version) = rest.split_at_checked(8)?;
            return Some(IndexRow::Born(Hlc::from_bits(!number(at)?), id(version)?));
        }
        let (version, rest) = rest.split_at_checked(16).filter(|_| *kind == b'v')?;
        let (kind, ballot) = rest.split_first()?;
        let version = id(version)?;
        if *kind == b'l' {
            return ballot.is_empty().then_some(IndexRow::Feed(version));
        }
        let ballot = Ballot::from_bits(number(ballot)?);
        match kind {
            b'r' => Some(IndexRow::Record(version, ballot)),
            b'c' => Some(IndexRow::Ack(version, ballot)),
            b'x' => Some(IndexRow::Abort(version, ballot)),
            _ => None,
        }
    }
}

/// Returns the row key of `row` under an object key's prefix.
pub fn name(prefix: &[u8], row: IndexRow) -> Vec<u8> {
    let (kind, version, ballot) = match row {
        IndexRow::Record(version, ballot) => (b'r', version, Some(ballot)),
        IndexRow::Ack(version, ballot) => (b'c', version, Some(ballot)),
        IndexRow::Abort(version, ballot) => (b'x', version, Some(ballot)),
        IndexRow::Feed(version) => (b'l', version, None),
        IndexRow::Born(at, version) => {
            return [&below(prefix)[..], b"t", &(!at.bits()).to_be_bytes(), version.as_bytes()].concat();
        }
    };
    let mut name = self::version(prefix, version);
    name.push(kind);
    name.extend(ballot.map(|b| b.bits().to_be_bytes()).into_iter().flatten());
    name
}

/// Returns the common prefix of all index rows of an object key except its main row (head entry). These rows are in a
/// separate key range, so that listings only read the main rows.
pub fn below(prefix: &[u8]) -> Vec<u8> {
    let mut name = Vec::with_capacity(prefix.len() + 26);
    name.push(b'v');
    name.extend_from_slice(&prefix[1..]);
    name
}

/// Returns the common key prefix of all index rows of one version.
pub fn version(prefix: &[u8], version: VersionId) -> Vec<u8> {
    [&below(prefix)[..], b"v", version.as_bytes()].concat()
}

/// Returns the common prefix of the rows that list an object key's versions by creation time.
pub fn births(prefix: &[u8]) -> Vec<u8> {
    [&below(prefix)[..], b"t"].concat()
}

/// Returns the row key at which to start scanning for versions created at or before `at`.
pub fn births_from(prefix: &[u8], at: Hlc) -> Vec<u8> {
    [&births(prefix)[..], &(!at.bits()).to_be_bytes()].concat()
}

/// Returns the version that a row belongs to, given the part of its row key after the object key's prefix.
pub fn version_of(rest: &[u8]) -> Option<VersionId> {
    Some(VersionId::from_bytes(rest.strip_prefix(b"v")?.get(..16)?.try_into().ok()?))
}

/// Returns the common prefix of a version's record rows, which are sorted by ascending ballot.
pub fn records_of(prefix: &[u8], version: VersionId) -> Vec<u8> {
    [&self::version(prefix, version)[..], b"r"].concat()
}

/// Returns the row key of an object key's main index row (its head entry). [`below`] returns the prefix of its other
/// rows.
pub fn key_prefix(bucket: BucketId, key: &str) -> Vec<u8> {
    let mut name = prefix_of_keys(bucket, key);
    name.extend_from_slice(&[0, 1]);
    name
}

/// Returns the common prefix of the head entries of all object keys that begin with `prefix`.
pub fn prefix_of_keys(bucket: BucketId, prefix: &str) -> Vec<u8> {
    let mut name = Vec::with_capacity(prefix.len() + 48);
    name.push(b'k');
    name.extend_from_slice(bucket.0.as_bytes());
    for piece in prefix.split_inclusive('\0') {
        name.extend_from_slice(piece.as_bytes());
        if piece.ends_with('\0') {
            name.push(0xff);
        }
    }
    name
}

/// Returns the lowest row key that sorts after all row keys beginning with `prefix`.
pub fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while end.pop_if(|b| *b == 0xff).is_some() {}
    let last = end.last_mut().expect("index keys begin with a letter");
    *last += 1;
    end
}

/// Returns the part of a row key that Bloom filters hash. Returns `None` for rows that are only scanned or rarely
/// looked up.
pub fn stem(name: &[u8]) -> Option<&[u8]> {
    match name.first()? {
        b'f' | b'd' => None,
        b's' | b'v' => shared_stem(name),
        _ => Some(name),
    }
}

/// Returns the Bloom filter prefix that all rows in `from..to` share, if there is one.
pub fn stem_of_range<'a>(from: &'a [u8], to: &[u8]) -> Option<&'a [u8]> {
    shared_stem(from).filter(|stem| to.starts_with(stem) || to == after_prefix(stem))
}

/// Returns the Bloom filter prefix that the rows of one blob share, or those of one version of a key with many
/// versions.
fn shared_stem(name: &[u8]) -> Option<&[u8]> {
    match name.first()? {
        b's' => name.get(..17),
        b'v' => {
            let rest = 19 + name.get(17..)?.windows(2).position(|pair| pair == [0, 1])?;
            version_of(&name[rest..]).map(|_| &name[..rest + 17])
        }
        _ => None,
    }
}

/// Decodes the object key from the row key of a head entry.
pub fn key_of(name: &[u8]) -> Option<String> {
    let body = name.get(17..)?.strip_suffix(&[0, 1])?;
    if !body.contains(&0) {
        return str::from_utf8(body).ok().map(str::to_owned);
    }
    let (mut key, mut rest) = (Vec::with_capacity(body.len()), body);
    while let Some((byte, after)) = rest.split_first() {
        // A zero byte is written 00 FF.
        rest = if *byte == 0 { after.strip_prefix(&[0xff])? } else { after };
        key.push(*byte);
    }
    String::from_utf8(key).ok()
}

/// Returns the row key of a bucket's change feed entry at `lsn`.
pub fn feed(bucket: BucketId, lsn: Lsn) -> Vec<u8> {
    [&b"f"[..], bucket.0.as_bytes(), &lsn.to_be_bytes()].concat()
}

/// Returns a row key that sorts after all change feed entries of the bucket.
pub fn feed_end(bucket: BucketId) -> Vec<u8> {
    after_prefix(&[&b"f"[..], bucket.0.as_bytes()].concat())
}

/// Encodes the value of a change feed entry.
pub fn feed_value(key: &str, version: VersionId) -> Vec<u8> {
    [&version.as_bytes()[..], key.as_bytes()].concat()
}

/// Decodes a change feed entry into its LSN, object key and version ID.
pub fn feed_entry(name: &[u8], value: &[u8]) -> Option<(Lsn, String, VersionId)> {
    let (version, key) = value.split_at_checked(16)?;
    let version = VersionId::from_bytes(version.try_into().ok()?);
    Some((number(name.get(17..)?)?, String::from_utf8(key.to_vec()).ok()?, version))
}

/// The information in one index row about a blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlobRow {
    Shard(Locator),
    /// A version references the blob.
    Owner,
}

impl BlobRow {
    pub fn read(name: &[u8], value: &[u8]) -> Option<BlobRow> {
        if name.get(17) == Some(&b'o') { Some(BlobRow::Owner) } else { read_locator(value).map(BlobRow::Shard) }
    }
}

/// Returns the key of the row that locates a shard stored inline in the log. All other row keys of the blob begin with
/// this key.
pub fn shard(blob: Uuid) -> Vec<u8> {
    [&b"s"[..], blob.as_bytes()].concat()
}

/// Returns the key of the row which records that a blob's shard file is referenced.
pub fn shard_file(blob: Uuid) -> Vec<u8> {
    [&b"s"[..], blob.as_bytes(), b"b"].concat()
}

/// Returns the key of the row which records that a version references a blob. `prefix` is the object key's
/// [`key_prefix`].
pub fn owner(blob: Uuid, prefix: &[u8], version: VersionId) -> Vec<u8> {
    let owner = crc_fast::checksum(Crc64Nvme, &[prefix, version.as_bytes()].concat());
    [&b"s"[..], blob.as_bytes(), b"o", &owner.to_be_bytes()].concat()
}
/// Returns the common prefix of all reference rows of a blob.
pub fn owners(blob: Uuid) -> Vec<u8> {
    [&b"s"[..], blob.as_bytes(), b"o"].concat()
}
/// Returns the key of the row which records that a version stopped referencing a blob at `lsn`. Its value is the
/// bucket.
pub fn dropped(lsn: Lsn, blob: Uuid) -> Vec<u8> {
    [&b"d"[..], &lsn.to_be_bytes(), blob.as_bytes()].concat()
}
/// Returns the row key at which to start scanning for blobs that were dropped at or after `lsn`.
pub fn dropped_from(lsn: Lsn) -> Vec<u8> {
    [&b"d"[..], &lsn.to_be_bytes()].concat()
}
/// Decodes a row about a blob that a version stopped referencing.
pub fn dropped_entry(name: &[u8], value: &[u8]) -> Option<DroppedBlob> {
    let (lsn, blob) = name.get(1..)?.split_at_checked(8)?;
    let (blob, bucket) = (Uuid::from_slice(blob).ok()?, BucketId(Uuid::from_slice(value).ok()?));
    Some(DroppedBlob { lsn: number(lsn)?, blob, bucket })
}
/// Returns the key of the row that holds a log segment's dead bytes.
pub fn dead_bytes(segment: u64) -> Vec<u8> {
    [&b"g"[..], &segment.to_be_bytes()].concat()
}

/// Returns the key of the row that holds a bucket's usage.
pub fn count(bucket: BucketId) -> Vec<u8> {
    [&b"u"[..], bucket.0.as_bytes()].concat()
}
/// Encodes a bucket's usage.
pub fn write_count(count: Count) -> Vec<u8> {
    [count.versions.to_be_bytes(), count.bytes.to_be_bytes()].concat()
}
/// Decodes a bucket's ID and usage from its row.
pub fn count_entry(name: &[u8], value: &[u8]) -> Option<(BucketId, Count)> {
    let (versions, bytes) = value.split_at_checked(8)?;
    let number = |bytes: &[u8]| Some(i64::from_be_bytes(bytes.try_into().ok()?));
    let count = Count { versions: number(versions)?, bytes: number(bytes)? };
    Some((BucketId(Uuid::from_slice(name.get(1..)?).ok()?), count))
}

/// A blob that a version has stopped referencing. Other versions may still reference it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DroppedBlob {
    /// The LSN at which the reference was dropped.
    pub lsn: Lsn,
    pub blob: Uuid,
    /// The bucket of the version that referenced the blob.
    pub bucket: BucketId,
}

/// Encodes the location of a shard.
pub fn write_locator(locator: &Locator) -> Vec<u8> {
    match locator {
        Locator::File => vec![0],
        Locator::Log { segment, offset, len } => {
            let mut value = Vec::with_capacity(16);
            [1, u64::from(*len), *segment, *offset].into_iter().for_each(|number| put_number(&mut value, number));
            value
        }
    }
}

/// Decodes the location of a shard.
pub fn read_locator(value: &[u8]) -> Option<Locator> {
    let mut rest = Plain(value);
    let locator = match rest.number()? {
        0 => Locator::File,
        1 => Locator::Log { len: rest.narrow()?, segment: rest.number()?, offset: rest.number()? },
        _ => return None,
    };
    rest.0.is_empty().then_some(locator)
}

/// Decodes an integer from a row.
pub fn number(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(bytes.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_another_layout_are_no_rows() {
        assert_eq!(read_applied(&write_applied(7)), Some(7));
        assert_eq!(read_applied(&7u64.to_be_bytes()), None, "the first layout");
        assert_eq!(read_applied(&[&[2][..], &7u64.to_be_bytes()].concat()), None, "before blobs had owners");
    }

    #[test]
    fn a_range_has_a_stem_only_if_all_its_rows_have_it() {
        let (prefix, id, blob) =
            (key_prefix(BucketId::SYSTEM, "a\0\u{1}v"), VersionId::from_bytes([0xff; 16]), Uuid::max());
        let of_range = |from: Vec<u8>| stem_of_range(&from, &after_prefix(&from)).map(<[u8]>::to_vec);
        assert_eq!(of_range(version(&prefix, id)).as_deref(), stem(&name(&prefix, IndexRow::Feed(id))));
        assert_eq!(of_range(records_of(&prefix, id)), Some(version(&prefix, id)));
        assert_eq!(of_range(owners(blob)).as_deref(), stem(&owner(blob, &prefix, id)));
        for wider in
            [below(&prefix), births_from(&prefix, Hlc::ZERO), prefix_of_keys(BucketId::SYSTEM, "a"), b"s".into()]
        {
            assert_eq!(of_range(wider), None);
        }
        assert_eq!(stem_of_range(&shard(Uuid::nil()), &shard(blob)), None);
    }
}
