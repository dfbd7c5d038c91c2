//! The format of a patch. Its *prefix* is the concatenation of the base's ranges that the patch refers to.
//!
//! A patch is a zstd frame that is compressed with the prefix as its history, as by `zstd --patch-from`. A single zero byte
//! instead says that the data equals the prefix.
use aws_lc_rs::digest::{SHA256, digest};
use std::ops::Range;
use zstd::zstd_safe::{CCtx, CParameter, DCtx};

/// The largest prefix, which has room for the largest unit and its margins.
pub(crate) const PREFIX_BYTES_MAX: u64 = 24 << 20;
/// The most ranges of a prefix. Each costs the receiver a read.
pub(crate) const RANGES_MAX: usize = 64;
/// The patch for data that equals its prefix.
pub(crate) const SAME: &[u8] = &[0];

/// Long-distance matching finds what the base supplies, so a higher level only costs time.
const LEVEL: i32 = 1;
/// The window covers the largest prefix and the largest unit.
const WINDOW_LOG: u32 = 26;
/// Matches are shorter than a typical table row. With zstd's default of 64, a dump with 10% of changed rows takes 60% more.
const MATCH_BYTES_MIN: u32 = 32;
/// One of 32 positions is indexed.
const HASH_RATE_LOG: u32 = 5;

/// Returns the size of the prefix that consists of these ranges, or `None` if they are invalid or exceed a limit.
pub(crate) fn prefix_bytes(ranges: &[Range<u64>]) -> Option<usize> {
    if ranges.is_empty() || ranges.len() > RANGES_MAX || ranges.iter().any(Range::is_empty) {
        return None;
    }
    let total = ranges.iter().try_fold(0u64, |total, range| total.checked_add(range.end - range.start))?;
    (total <= PREFIX_BYTES_MAX).then_some(total as usize)
}

pub(crate) fn sha256(data: &[u8]) -> [u8; 32] {
    digest(&SHA256, data).as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

/// Encodes `data` against `prefix`. Returns `None` unless that saves about an eighth of it.
pub(crate) fn encode(prefix: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let size_log = (prefix.len() + data.len()).next_power_of_two().ilog2();
    let mut context = CCtx::try_create()?;
    for parameter in [
        CParameter::CompressionLevel(LEVEL),
        CParameter::WindowLog(WINDOW_LOG),
        CParameter::EnableLongDistanceMatching(true),
        CParameter::LdmMinMatch(MATCH_BYTES_MIN),
        CParameter::LdmHashRateLog(HASH_RATE_LOG),
        CParameter::LdmHashLog(size_log.max(16) - HASH_RATE_LOG),
    ] {
        context.set_parameter(parameter).ok()?;
    }
    context.ref_prefix(prefix).ok()?;

    // Compression fails once the frame exceeds this capacity.
    let mut frame: Vec<u8> = Vec::with_capacity(data.len() - data.len() / 8);
    context.compress2(&mut frame, data).ok()?;
    frame.shrink_to_fit();
    Some(frame)
}

/// Returns the data that a peer's patch stands for, or `None` unless it has exactly this size and hash.
pub(crate) fn decode(prefix: Vec<u8>, patch: &[u8], size_bytes: usize, hash: &[u8; 32]) -> Option<Vec<u8>> {
    let data = if patch == SAME { prefix } else { decompress(&prefix, patch, size_bytes)? };
    (data.len() == size_bytes && sha256(&data) == *hash).then_some(data)
}

/// Decompresses in one pass, which allocates no window and never writes beyond `size_bytes`, whatever the frame claims.
fn decompress(prefix: &[u8], frame: &[u8], size_bytes: usize) -> Option<Vec<u8>> {
    let mut context = DCtx::try_create()?;
    context.ref_prefix(prefix).ok()?;
    let mut data: Vec<u8> = Vec::with_capacity(size_bytes);
    context.decompress(&mut data, frame).ok()?;
    Some(data)
}
