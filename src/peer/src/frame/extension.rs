//! The fields of a Put frame that say that it concerns the segments of an upload, or that its body is a patch.
use super::held::{EncodedId, decode_id, encode_id};
use super::{AtMost, Error, PutBody};
use crate::{Ack, Portion};
use minicbor::bytes::ByteArray;
use std::ops::Range;
use storage_model::version::VersionId;
use storage_model::wire::Fields;
use storage_protocol::early::Segment;

/// The most segments of one version: S3 allows 10,000 parts.
pub const SEGMENTS_MAX: usize = 10_000;
/// The most ranges of its base that a patch may refer to.
pub const DELTA_RANGES_MAX: usize = 4096;
/// The largest patch, and the largest body that a patch may stand for.
pub const DELTA_BYTES_MAX: u64 = 16 << 20;

/// What a Put says beyond its version and its portion. Release 0.4.0 would ignore it, and so never gets one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Extension {
    /// With [`Portion::Piece`](crate::Portion::Piece): the version's ID and size are those of a segment.
    pub of_segment: bool,
    /// Whether the upload of that segment is still open.
    pub is_early: bool,
    /// With [`Portion::Assemble`](crate::Portion::Assemble): the segments that make up the version, in order.
    pub segments: Vec<Segment>,
    /// Set if the body is a patch, for a whole version or for a chunk.
    pub delta: Option<Delta>,
}

/// Describes a patch against a version that the receiver has in the same bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    /// The key and the version ID of the base.
    pub key: String,
    pub id: VersionId,
    /// The byte ranges of the base that the patch refers to. None is empty.
    pub ranges: Vec<Range<u64>>,
    pub patch_bytes: u64,
    /// The hash of the data that the patch expands to.
    pub sha256: [u8; 32],
}

impl Extension {
    /// Returns the answer for a receiver that lacks a feature which the extension needs, or `None` if it has them all.
    pub(crate) fn unsupported(&self, takes_segments: bool, takes_deltas: bool) -> Option<Ack> {
        let needs_segments = self.of_segment || !self.segments.is_empty();
        if needs_segments && !takes_segments {
            return Some(Ack::Retry { after_ms: 0, why: crate::lacks_segments() });
        }
        (self.delta.is_some() && !takes_deltas).then_some(Ack::NeedsBody)
    }

    pub(super) fn to_fields(&self) -> Fields {
        let mut f = Fields::default();
        f.put_some(1, &self.of_segment.then_some(true));
        f.put_some(2, &self.is_early.then_some(true));
        if !self.segments.is_empty() {
            let segments = self.segments.iter().map(|it| (encode_id(&it.id), it.size_bytes, it.piece_bytes));
            f.put(3, &segments.collect::<Vec<_>>());
        }
        if let Some(delta) = &self.delta {
            f.put_fields(4, &delta.to_fields());
        }
        f
    }

    pub(super) fn from_fields(mut f: Fields) -> Result<Self, Error> {
        let AtMost(segments) = f.take::<AtMost<SEGMENTS_MAX, (EncodedId, u64, u64)>>(3)?.unwrap_or_default();
        let segment = |(id, size_bytes, piece_bytes)| Segment { id: decode_id(id), size_bytes, piece_bytes };
        Ok(Extension {
            of_segment: f.take(1)?.unwrap_or(false),
            is_early: f.take(2)?.unwrap_or(false),
            segments: segments.into_iter().map(segment).collect(),
            delta: f.take_fields(4)?.map(Delta::from_fields).transpose()?,
        })
    }

    /// Checks that the extension fits the rest of its Put, whose version has `size_bytes` of data.
    ///
    /// # Errors
    /// The reason why it does not.
    pub(crate) fn check(&self, portion: Portion, body: &PutBody, size_bytes: u64) -> Result<(), &'static str> {
        let is_chunk = matches!(portion, Portion::Piece { .. });
        if (self.of_segment && !is_chunk) || (self.is_early && !self.of_segment) {
            return Err("only a chunk can belong to a segment, and only such a chunk can be early");
        }

        if !self.segments.is_empty() {
            let total_bytes = self.segments.iter().try_fold(0u64, |sum, it| sum.checked_add(it.size_bytes));
            if !matches!(portion, Portion::Assemble { .. }) || total_bytes != Some(size_bytes) {
                return Err("the segments do not make up a version that is to be assembled");
            }
            if self.segments.iter().any(|it| it.piece_bytes == 0 && it.size_bytes > 0) {
                return Err("a segment has chunks of 0 bytes");
            }
        }

        let Some(delta) = &self.delta else { return Ok(()) };
        let expanded_bytes = match portion {
            Portion::Whole => size_bytes,
            Portion::Piece { piece_bytes, number, .. } => {
                piece_bytes.min(size_bytes.saturating_sub(piece_bytes.saturating_mul(number.into())))
            }
            Portion::Assemble { .. } => return Err("a request to assemble a version cannot be a patch"),
        };
        if expanded_bytes > DELTA_BYTES_MAX || !(1..=DELTA_BYTES_MAX).contains(&delta.patch_bytes) {
            return Err("the size of a patch, or of the data that it stands for, is out of range");
        }
        if delta.ranges.iter().any(Range::is_empty) {
            return Err("a patch refers to an empty range");
        }
        match body {
            PutBody::Inline(patch) if patch.len() as u64 == delta.patch_bytes => Ok(()),
            PutBody::Streamed => Ok(()),
            PutBody::Inline(_) | PutBody::None => Err("the patch does not have its declared size"),
        }
    }
}

impl Delta {
    fn to_fields(&self) -> Fields {
        let mut f = Fields::default();
        f.put(1, &self.key);
        f.put(2, &encode_id(&self.id));
        f.put(3, &self.ranges.iter().map(|range| (range.start, range.end)).collect::<Vec<_>>());
        f.put(4, &self.patch_bytes);
        f.put_bytes(5, &self.sha256);
        f
    }

    fn from_fields(mut f: Fields) -> Result<Self, Error> {
        let AtMost(ranges) = f.need::<AtMost<DELTA_RANGES_MAX, (u64, u64)>>(3)?;
        Ok(Delta {
            key: f.need(1)?,
            id: decode_id(f.need(2)?),
            ranges: ranges.into_iter().map(|(start, end)| start..end).collect(),
            patch_bytes: f.need(4)?,
            sha256: *f.need::<ByteArray<32>>(5)?,
        })
    }
}

#[cfg(test)]
mod tests;
