//! The messages for early chunks: the data of an upload that is sent to other sites before the upload is complete.
//!
//! A *segment* is the data of one write request, which is a part or the body of a single PUT. Its ID is that of the blob which
//! the source store writes for it, so a replaced part has another ID. The data of a version is a list of segments.
use crate::encoded;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use storage_model::version::{Version, VersionId};

/// The operation of the private API that takes a [`WritesQuery`].
pub const OPEN_WRITES_OPERATION: &str = "OpenWrites";
/// The operation of the private API that takes an [`OpenChunk`], and returns its data.
pub const READ_OPEN_OPERATION: &str = "ReadOpen";
/// The operation of the private API that takes a [`SegmentsQuery`].
pub const SEGMENTS_OPERATION: &str = "Segments";
/// The operation of the private API that takes a [`SegmentPiece`], followed by its data.
pub const PUT_OPERATION: &str = "PutSegmentPiece";
/// The operation of the private API that takes a [`HeldQuery`].
pub const HELD_OPERATION: &str = "HeldSegments";
/// The operation of the private API that takes an [`Assembly`].
pub const APPLY_OPERATION: &str = "ApplySegments";

/// The usual size of a segment's chunks.
pub const CHUNK_BYTES: u64 = 8 << 20;
/// The maximum number of chunks of one version. Its record has one blob of at most 200 bytes for each, and must fit into a
/// message of 16 MiB between nodes. [`Segment::of_part`] cuts 10,000 parts into at most 16,238 chunks.
pub const CHUNKS_MAX: u64 = 16_384;
/// The maximum number of chunks of part 1. Part n has at most an n-th of that, or one.
const FIRST_PART_CHUNKS_MAX: u32 = 1024;
/// The size of every chunk but a segment's last is a multiple of this.
const CHUNK_UNIT_BYTES: u64 = 1 << 20;

/// The data of one write request, and how it is cut into chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    #[serde(with = "encoded::id")]
    pub id: VersionId,
    pub size_bytes: u64,
    /// The size of every chunk but the last.
    pub piece_bytes: u64,
}

impl Segment {
    /// Cuts a part into chunks. A single PUT is part 1. Late parts get larger chunks, because the number of parts is not known
    /// in advance and the version must stay within [`CHUNKS_MAX`].
    pub fn of_part(id: VersionId, part_number: u32, size_bytes: u64) -> Segment {
        let chunks_max = (FIRST_PART_CHUNKS_MAX / part_number.max(1)).max(1);
        let least_bytes = size_bytes.div_ceil(chunks_max.into());
        let least_bytes = least_bytes.checked_next_multiple_of(CHUNK_UNIT_BYTES).unwrap_or(least_bytes);
        Segment { id, size_bytes, piece_bytes: least_bytes.max(CHUNK_BYTES) }
    }

    /// Returns the number of chunks, which are numbered from 0. An empty segment has none.
    pub fn count(&self) -> u32 {
        if self.piece_bytes == 0 {
            return 0;
        }
        u32::try_from(self.size_bytes.div_ceil(self.piece_bytes)).unwrap_or(u32::MAX)
    }

    /// Returns a chunk's byte range within the segment, or `None` if the number is out of range.
    pub fn range(&self, number: u32) -> Option<Range<u64>> {
        if number >= self.count() {
            return None;
        }
        let start = u64::from(number) * self.piece_bytes;
        Some(start..start.saturating_add(self.piece_bytes).min(self.size_bytes))
    }
}

/// A segment whose upload has not been committed yet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OpenWrite {
    pub bucket: String,
    /// The ID of the bucket, in the form in which the store describes a bucket.
    pub bucket_id: String,
    pub segment: Segment,
    /// Describes the future object for filters, grants and encryption. It has the ID and size of the segment, and the key, tags
    /// and origin of the object, but no user metadata.
    #[serde(with = "encoded::version")]
    pub draft: Box<Version>,
    /// A guess of the segment's offset in the object.
    pub offset: u64,
    /// The chunks that can be read now.
    pub ready: Range<u32>,
}

/// A long poll for changes to a store's open writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WritesQuery {
    /// The buckets of interest, or `None` for all.
    pub buckets: Option<Vec<String>>,
    /// The [`OpenWrites::position`] of the previous answer.
    pub after: Option<(u64, u64)>,
    pub wait_millis: u64,
}

/// The answer to a [`WritesQuery`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OpenWrites {
    /// The run of the store's process, and the revision of its open writes.
    pub position: (u64, u64),
    /// Whether `changed` replaces all that the caller knows.
    pub is_complete: bool,
    pub changed: Vec<OpenWrite>,
    #[serde(with = "ids")]
    pub ended: Vec<VersionId>,
}

/// A request for the chunks that a store holds of one sender's segments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldQuery {
    pub bucket: String,
    pub sender: String,
    /// If set, the sender's other segments in this bucket are deleted first.
    #[serde(with = "optional_ids")]
    pub retain: Option<Vec<VersionId>>,
}

/// Segments, each with the numbers of its chunks that are stored durably.
pub type Held = Vec<(VersionId, Vec<u32>)>;

/// An entry of [`Held`] in the private API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldSegment(#[serde(with = "encoded::id")] pub VersionId, pub Vec<u32>);

/// A request for a chunk of an open write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenChunk {
    pub bucket: String,
    #[serde(with = "encoded::id")]
    pub id: VersionId,
    pub number: u32,
}

/// A request for the segments of a version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentsQuery {
    pub bucket: String,
    pub key: String,
    #[serde(with = "encoded::id")]
    pub id: VersionId,
}

/// A request to store one chunk of a segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentPiece {
    pub bucket: String,
    pub sender: String,
    pub segment: Segment,
    pub is_encrypted: bool,
    /// The hash of the object's key, by which the chunk is placed and erased.
    pub key_hash: Option<u64>,
    pub number: u32,
    pub crc64nvme: u64,
    /// Whether the segment's upload is still open.
    pub is_early: bool,
}

/// A request to store a replica whose data is in the chunks of a sender's segments.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Assembly {
    pub bucket: String,
    pub sender: String,
    #[serde(with = "encoded::version")]
    pub version: Box<Version>,
    pub segments: Vec<Segment>,
    pub traceparent: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Id(#[serde(with = "encoded::id")] VersionId);

mod ids {
    use super::{Id, VersionId};
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(ids: &[VersionId], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(ids.iter().copied().map(Id))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<VersionId>, D::Error> {
        Ok(Vec::<Id>::deserialize(from)?.into_iter().map(|id| id.0).collect())
    }
}

mod optional_ids {
    use super::{Id, VersionId};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(ids: &Option<Vec<VersionId>>, to: S) -> Result<S::Ok, S::Error> {
        ids.as_ref().map(|ids| Vec::from_iter(ids.iter().copied().map(Id))).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<VersionId>>, D::Error> {
        Ok(Option::<Vec<Id>>::deserialize(from)?.map(|ids| ids.into_iter().map(|id| id.0).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: VersionId = VersionId::from_bytes([0xab; 16]);

    #[test]
    fn the_largest_upload_stays_within_the_chunks_of_a_version() {
        let chunks: u64 = (1..=10_000).map(|part| u64::from(Segment::of_part(ID, part, 5 << 30).count())).sum();

        assert!(chunks <= CHUNKS_MAX, "{chunks}");
        assert_eq!(Segment::of_part(ID, 1, 5 << 30).piece_bytes, CHUNK_BYTES);
    }

    #[test]
    fn the_chunks_of_a_part_cover_every_byte_once() {
        for part in [0, 1, 100, 1025, 10_000] {
            for size_bytes in [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1, (100 << 20) + 7, u64::MAX] {
                let segment = Segment::of_part(ID, part, size_bytes);
                let mut end = 0;
                for number in 0..segment.count() {
                    let range = segment.range(number).unwrap();
                    assert_eq!(range.start, end);
                    end = range.end;
                }
                assert_eq!((end, segment.range(segment.count())), (size_bytes, None));
            }
        }
        assert_eq!(Segment { id: ID, size_bytes: 9, piece_bytes: 0 }.range(0), None);
    }

    #[test]
    fn retaining_nothing_differs_from_only_listing() {
        for (retain, text) in [(None, "null"), (Some(vec![]), "[]"), (Some(vec![ID]), &*format!(r#"["{ID}"]"#))] {
            let query = HeldQuery { bucket: "logs".into(), sender: "west".into(), retain };
            let json = format!(r#"{{"bucket":"logs","sender":"west","retain":{text}}}"#);

            assert_eq!(serde_json::to_string(&query).unwrap(), json);
            assert_eq!(serde_json::from_str::<HeldQuery>(&json).unwrap(), query);
        }
    }
}
