//! Compresses the payload of a frame with zstd. A frame holds data of one object only, so the size of one object's frames reveals
//! nothing about another. Flow control counts the uncompressed size, which therefore also bounds the receiver's memory.
use super::{Error, HEADER_BYTES, LENGTH_BYTES, flag};
use bytes::Bytes;
use std::cell::RefCell;
use std::ops::RangeInclusive;
use zstd::bulk::{Compressor, Decompressor};

const PAYLOAD_AT: usize = LENGTH_BYTES + HEADER_BYTES;
/// The sizes of the payloads that are compressed. A receiver refuses to decompress more.
const PAYLOAD_BYTES: RangeInclusive<usize> = 1024..=2 << 20;
/// How much of a large payload is tried first.
const SAMPLE_BYTES: usize = 4 << 10;
/// The fastest regular level, which takes about a millisecond for a Data frame.
const LEVEL: i32 = 1;

thread_local! {
    static COMPRESSOR: RefCell<Option<Compressor<'static>>> = RefCell::new(Compressor::new(LEVEL).ok());
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// Returns the compressed form of an encoded Put, Data or Found frame, or `None` if compression does not pay.
pub(in crate::peer) fn compress(frame: &[u8]) -> Option<Bytes> {
    let (header, payload) = frame.split_at(PAYLOAD_AT);
    if !PAYLOAD_BYTES.contains(&payload.len()) {
        return None;
    }
    if payload.len() > 4 * SAMPLE_BYTES {
        shrink(&payload[payload.len() / 2..][..SAMPLE_BYTES])?;
    }
    let mut compressed = [header, &shrink(payload)?].concat();
    let length = u32::try_from(compressed.len() - LENGTH_BYTES).ok()?;
    compressed[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    compressed[LENGTH_BYTES + 1] |= flag::COMPRESSED;
    Some(compressed.into())
}

/// Compresses `bytes` if that saves at least a tenth.
fn shrink(bytes: &[u8]) -> Option<Vec<u8>> {
    let compressed = COMPRESSOR.with_borrow_mut(|compressor| compressor.as_mut()?.compress(bytes).ok())?;
    (compressed.len() <= bytes.len() / 10 * 9).then_some(compressed)
}

pub(super) fn decompress(payload: &[u8]) -> Result<Bytes, Error> {
    let declared = zstd::zstd_safe::get_frame_content_size(payload).ok().flatten();
    let bytes = declared.and_then(|bytes| usize::try_from(bytes).ok()).filter(|bytes| bytes <= PAYLOAD_BYTES.end());
    let bytes =
        bytes.ok_or_else(|| Error::Malformed("the size of a compressed payload is missing or too large".into()))?;
    let decompressed = DECOMPRESSOR.with_borrow_mut(|decompressor| decompressor.decompress(payload, bytes));
    decompressed.map(Bytes::from).map_err(|error| Error::Malformed(format!("cannot decompress the payload: {error}")))
}
