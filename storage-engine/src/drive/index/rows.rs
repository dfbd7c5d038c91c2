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
use crate::drive::Lsn;
use crate::drive::count::Count;
use crate::record::BucketId;
use crate::version::{Ballot, Hlc, VersionId};
use crate::wire::plain::{Plain, put_number};
use crc_fast::CrcAlgorithm::Crc64Nvme;
use uuid::Uuid;

/// Where a shard is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Locator {
    /// A file of its own under data/.
    File,
    /// In the log.
    Log { segment: u64, offset: u64, len: u32 },
}

/// The row of the applied lsn.
pub const APPLIED: &[u8] = b"a";
/// First byte of the applied row. An index with another layout is deleted and rebuilt.
const LAYOUT: u8 = 4;

/// The value of the applied row.
pub fn write_applied(lsn: Lsn) -> Vec<u8> {
    [&[LAYOUT][..], &lsn.to_be_bytes()].concat()
}

/// The applied lsn; `None` for rows of another layout.
pub fn read_applied(value: &[u8]) -> Option<Lsn> {
    match value.split_first()? {
        (&LAYOUT, lsn) => number(lsn),
        _ => None,
    }
}

/// One kind of row under a key, next to its head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexRow {
    /// The bytes of a record, without the acked flag.
    Record(VersionId, Ballot),
    /// That record is flagged acked.
    Ack(VersionId, Ballot),
    /// The attempt is aborted.
    Abort(VersionId, Ballot),
    /// The version's place in the feed.
    Feed(VersionId),
    /// The version was born at this time and may be live. These rows are sorted by time, the newest first.
    Born(Hlc, VersionId),
}

impl IndexRow {
    /// Reads the part of a name after the prefix of its key.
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

/// The name of a row under a key's prefix.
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

/// The common prefix of the rows of a key besides its head. They stand elsewhere, so that a list of keys reads heads only.
pub fn below(prefix: &[u8]) -> Vec<u8> {
    let mut name = Vec::with_capacity(prefix.len() + 26);
    name.push(b'v');
    name.extend_from_slice(&prefix[1..]);
    name
}

/// The common prefix of all rows of one version.
pub fn version(prefix: &[u8], version: VersionId) -> Vec<u8> {
    [&below(prefix)[..], b"v", version.as_bytes()].concat()
}

/// The common prefix of the rows that say when versions were born.
pub fn births(prefix: &[u8]) -> Vec<u8> {
    [&below(prefix)[..], b"t"].concat()
}

/// The first of these rows with a version that was born at this time or before.
pub fn births_from(prefix: &[u8], at: Hlc) -> Vec<u8> {
    [&births(prefix)[..], &(!at.bits()).to_be_bytes()].concat()
}

/// The version that a row belongs to, from the part of its name after the prefix of its key.
pub fn version_of(rest: &[u8]) -> Option<VersionId> {
    Some(VersionId::from_bytes(rest.strip_prefix(b"v")?.get(..16)?.try_into().ok()?))
}

/// The common prefix of the rows with the records of a version; the greatest ballot comes last.
pub fn records_of(prefix: &[u8], version: VersionId) -> Vec<u8> {
    [&self::version(prefix, version)[..], b"r"].concat()
}

/// The name of a key's head. The names of its other rows end like this, see [`below`].
pub fn key_prefix(bucket: BucketId, key: &str) -> Vec<u8> {
    let mut name = prefix_of_keys(bucket, key);
    name.extend_from_slice(&[0, 1]);
    name
}

/// The common prefix of the heads of all keys that begin with `prefix`.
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

/// The lowest name above all names that begin with `prefix`.
pub fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while end.pop_if(|b| *b == 0xff).is_some() {}
    let last = end.last_mut().expect("index keys begin with a letter");
    *last += 1;
    end
}

/// The beginning of a name by which filters know its row. `None`: such rows are only read in order, or seldom.
pub fn stem(name: &[u8]) -> Option<&[u8]> {
    match name.first()? {
        b'f' | b'd' => None,
        b's' | b'v' => shared_stem(name),
        _ => Some(name),
    }
}

/// The stem of all rows in `from..to`, if they have the same.
pub fn stem_of_range<'a>(from: &'a [u8], to: &[u8]) -> Option<&'a [u8]> {
    shared_stem(from).filter(|stem| to.starts_with(stem) || to == after_prefix(stem))
}

/// The rows of one blob share a stem, and so do those of one version of a spread key.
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

/// The key of a head, from its name.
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

/// The feed row at an lsn.
pub fn feed(bucket: BucketId, lsn: Lsn) -> Vec<u8> {
    [&b"f"[..], bucket.0.as_bytes(), &lsn.to_be_bytes()].concat()
}

/// A name above every feed row of the bucket.
pub fn feed_end(bucket: BucketId) -> Vec<u8> {
    after_prefix(&[&b"f"[..], bucket.0.as_bytes()].concat())
}

/// The value of a feed row.
pub fn feed_value(key: &str, version: VersionId) -> Vec<u8> {
    [&version.as_bytes()[..], key.as_bytes()].concat()
}

/// A feed row: its lsn, key and version.
pub fn feed_entry(name: &[u8], value: &[u8]) -> Option<(Lsn, String, VersionId)> {
    let (version, key) = value.split_at_checked(16)?;
    let version = VersionId::from_bytes(version.try_into().ok()?);
    Some((number(name.get(17..)?)?, String::from_utf8(key.to_vec()).ok()?, version))
}

/// What one row says of a blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlobRow {
    Shard(Locator),
    /// A version needs it.
    Owner,
}

impl BlobRow {
    pub fn read(name: &[u8], value: &[u8]) -> Option<BlobRow> {
        if name.get(17) == Some(&b'o') { Some(BlobRow::Owner) } else { read_locator(value).map(BlobRow::Shard) }
    }
}

/// The row with the location of a shard in the log. The other rows of the blob begin with its name.
pub fn shard(blob: Uuid) -> Vec<u8> {
    [&b"s"[..], blob.as_bytes()].concat()
}

/// The row that marks a blob as a file named by a record.
pub fn shard_file(blob: Uuid) -> Vec<u8> {
    [&b"s"[..], blob.as_bytes(), b"b"].concat()
}

/// The row that says that a version needs the blob. `prefix`: its key's, see [`key_prefix`].
pub fn owner(blob: Uuid, prefix: &[u8], version: VersionId) -> Vec<u8> {
    let owner = crc_fast::checksum(Crc64Nvme, &[prefix, version.as_bytes()].concat());
    [&b"s"[..], blob.as_bytes(), b"o", &owner.to_be_bytes()].concat()
}
/// The common prefix of the rows of all versions that need the blob.
pub fn owners(blob: Uuid) -> Vec<u8> {
    [&b"s"[..], blob.as_bytes(), b"o"].concat()
}
/// The row of a blob that a version stopped to need at this lsn; its value is the bucket.
pub fn dropped(lsn: Lsn, blob: Uuid) -> Vec<u8> {
    [&b"d"[..], &lsn.to_be_bytes(), blob.as_bytes()].concat()
}
/// The first of these rows from this lsn on.
pub fn dropped_from(lsn: Lsn) -> Vec<u8> {
    [&b"d"[..], &lsn.to_be_bytes()].concat()
}
/// A blob that a version stopped to need.
pub fn dropped_entry(name: &[u8], value: &[u8]) -> Option<DroppedBlob> {
    let (lsn, blob) = name.get(1..)?.split_at_checked(8)?;
    let (blob, bucket) = (Uuid::from_slice(blob).ok()?, BucketId(Uuid::from_slice(value).ok()?));
    Some(DroppedBlob { lsn: number(lsn)?, blob, bucket })
}
/// The row with the dead bytes of a segment.
pub fn dead_bytes(segment: u64) -> Vec<u8> {
    [&b"g"[..], &segment.to_be_bytes()].concat()
}

/// The row with the count of a bucket.
pub fn count(bucket: BucketId) -> Vec<u8> {
    [&b"u"[..], bucket.0.as_bytes()].concat()
}
/// The value of such a row.
pub fn write_count(count: Count) -> Vec<u8> {
    [count.versions.to_be_bytes(), count.bytes.to_be_bytes()].concat()
}
/// A bucket and its count.
pub fn count_entry(name: &[u8], value: &[u8]) -> Option<(BucketId, Count)> {
    let (versions, bytes) = value.split_at_checked(8)?;
    let number = |bytes: &[u8]| Some(i64::from_be_bytes(bytes.try_into().ok()?));
    let count = Count { versions: number(versions)?, bytes: number(bytes)? };
    Some((BucketId(Uuid::from_slice(name.get(1..)?).ok()?), count))
}

/// A blob that a version stopped to need. Others may need it still.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DroppedBlob {
    /// When: the place in the log.
    pub lsn: Lsn,
    pub blob: Uuid,
    /// The bucket of that version.
    pub bucket: BucketId,
}

/// The value of a shard's row.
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

/// A shard's row read back.
pub fn read_locator(value: &[u8]) -> Option<Locator> {
    let mut rest = Plain(value);
    let locator = match rest.number()? {
        0 => Locator::File,
        1 => Locator::Log { len: rest.narrow()?, segment: rest.number()?, offset: rest.number()? },
        _ => return None,
    };
    rest.0.is_empty().then_some(locator)
}

/// A number as rows hold it.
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
