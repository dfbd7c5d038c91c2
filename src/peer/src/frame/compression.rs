//! Compresses the payload of a frame with zstd. A frame holds data of one object only, so the size of one object's frames reveals
//! nothing about another. Flow control counts the uncompressed size, which therefore also bounds the receiver's memory.
use super::{Error, HEADER_BYTES, LENGTH_BYTES, flag};
use bytes::{BufMut, Bytes};
use std::cell::RefCell;
use std::ops::RangeInclusive;
use storage_model::version::{EncryptionMethod, Version};
use zstd::bulk::{Compressor, Decompressor};

const PAYLOAD_AT: usize = LENGTH_BYTES + HEADER_BYTES;
/// The sizes of the payloads that are compressed. A receiver refuses to decompress more.
const PAYLOAD_BYTES: RangeInclusive<usize> = 1024..=2 << 20;
/// How much of a large payload is tried first.
const SAMPLE_BYTES: usize = 4 << 10;
/// The compressed size of a frame says something about its content. For an object that is encrypted at rest, an observer of the
/// network learns it only in multiples of this.
const PAD_BYTES: usize = 4 << 10;
/// The fastest regular level, which takes about a millisecond for a Data frame.
const LEVEL: i32 = 1;

thread_local! {
    static COMPRESSOR: RefCell<Option<Compressor<'static>>> = RefCell::new(Compressor::new(LEVEL).ok());
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// How the frames of an object may be compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compression {
    /// The data is ciphertext.
    Never,
    Plain,
    /// The object is encrypted at rest, so its compressed frames are padded.
    Padded,
    /// The data is a patch for an object that is encrypted at rest. Its size depends on the content, so every frame is padded.
    PaddedPatch,
}

/// What it costs to find out whether a frame shrinks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effort {
    /// The whole frame is compressed.
    Whole,
    /// A sample is compressed, which takes a small part of the time that sending the frame does.
    Sample,
}

impl Compression {
    pub fn of(version: &Version, is_patch: bool) -> Self {
        let encryption = version.birth.as_ref().and_then(|birth| birth.encryption.as_ref());
        match encryption.map(|it| &it.method) {
            None => Compression::Plain,
            Some(EncryptionMethod::Customer(_) | EncryptionMethod::Later(_)) => Compression::Never,
            Some(_) if is_patch => Compression::PaddedPatch,
            Some(_) => Compression::Padded,
        }
    }

    /// Returns what an attempt on an encoded frame costs, or `None` if the frame is never compressed.
    pub fn effort(self, frame: &[u8]) -> Option<Effort> {
        let payload_bytes = frame.len() - PAYLOAD_AT;
        let is_within_padding = self == Compression::Padded && frame.len() <= PAD_BYTES;
        if self == Compression::Never || is_within_padding || !PAYLOAD_BYTES.contains(&payload_bytes) {
            return None;
        }
        Some(if payload_bytes > 4 * SAMPLE_BYTES { Effort::Sample } else { Effort::Whole })
    }

    /// Returns the compressed form of an encoded Put, Data or Found frame, or `None` if it is to be sent as it is.
    pub fn apply(self, frame: &[u8]) -> Option<Bytes> {
        let (header, payload) = frame.split_at(PAYLOAD_AT);
        let must_pad = self == Compression::PaddedPatch && payload.len() <= *PAYLOAD_BYTES.end();
        if !must_pad && self.effort(frame)? == Effort::Sample {
            let sample = &payload[payload.len() / 2..][..SAMPLE_BYTES];
            if !pays(compress(sample)?.len(), sample.len()) {
                return None;
            }
        }

        let mut compressed = [header, &compress(payload)?].concat();
        if self != Compression::Plain {
            pad(&mut compressed);
        }
        if !must_pad && !pays(compressed.len(), frame.len()) {
            return None;
        }

        let length = u32::try_from(compressed.len() - LENGTH_BYTES).ok()?;
        compressed[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        compressed[LENGTH_BYTES + 1] |= flag::COMPRESSED;
        Some(compressed.into())
    }
}

fn compress(bytes: &[u8]) -> Option<Vec<u8>> {
    COMPRESSOR.with_borrow_mut(|compressor| compressor.as_mut()?.compress(bytes).ok())
}

/// Whether compression has saved at least a tenth.
fn pays(compressed_bytes: usize, plain_bytes: usize) -> bool {
    compressed_bytes <= plain_bytes / 10 * 9
}

/// Appends a skippable frame (RFC 8878, section 3.1.2), which every zstd decoder ignores, up to a multiple of [`PAD_BYTES`].
fn pad(frame: &mut Vec<u8>) {
    const SKIPPABLE_MAGIC: u32 = 0x184d_2a50;
    const SKIPPABLE_HEADER_BYTES: usize = 8;

    let unpadded_bytes = frame.len() + SKIPPABLE_HEADER_BYTES;
    let padded_bytes = unpadded_bytes.next_multiple_of(PAD_BYTES);
    frame.put_u32_le(SKIPPABLE_MAGIC);
    frame.put_u32_le((padded_bytes - unpadded_bytes) as u32);
    frame.resize(padded_bytes, 0);
}

pub(super) fn decompress(payload: &[u8]) -> Result<Bytes, Error> {
    let declared = zstd::zstd_safe::get_frame_content_size(payload).ok().flatten();
    let bytes = declared.and_then(|bytes| usize::try_from(bytes).ok()).filter(|bytes| bytes <= PAYLOAD_BYTES.end());
    let bytes =
        bytes.ok_or_else(|| Error::Malformed("the size of a compressed payload is missing or too large".into()))?;
    let decompressed = DECOMPRESSOR.with_borrow_mut(|decompressor| decompressor.decompress(payload, bytes));
    decompressed.map(Bytes::from).map_err(|error| Error::Malformed(format!("cannot decompress the payload: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{Frame, Message, credit_cost};
    use proptest::prelude::*;
    use storage_model::version::{Birth, Encryption, Hlc, Order, Origin, VersionId, VersionKind};

    fn text() -> Frame {
        let lines: String = (0..2000).map(|number| format!("{{\"line\":{number}}}\n")).collect();
        Frame { stream: 7, message: Message::Data(lines.into()) }
    }

    #[test]
    fn a_compressed_frame_is_small_and_costs_its_full_credit() {
        let plain = text().encode().unwrap();
        let compressed = Compression::Plain.apply(&plain).unwrap();
        assert!(compressed.len() < plain.len() / 3);
        assert_eq!(Frame::decode(&mut compressed.into()), Ok(Some((text(), credit_cost(&plain)))));
        let mut noise = vec![0; 100_000];
        aws_lc_rs::rand::fill(&mut noise).unwrap();
        assert_eq!(Compression::Plain.apply(&noise), None);
    }

    #[test]
    fn the_decompressed_size_is_bounded() {
        let zeros = |count| zstd::bulk::compress(&vec![0; count], LEVEL).unwrap();
        assert_eq!(decompress(&zeros(2 << 20)).unwrap().len(), 2 << 20);
        assert!(decompress(&zeros((2 << 20) + 1)).is_err());
        assert!(decompress(&[zeros(2000), zeros(4 << 20)].concat()).is_err(), "a second zstd frame");
        assert!(decompress(&zstd::encode_all(&vec![0; 4 << 20][..], LEVEL).unwrap()).is_err(), "a zstd stream");
    }

    #[test]
    fn the_kind_of_encryption_decides_how_an_object_is_compressed() {
        let mut version = Version::blank("key", VersionId::from_bytes([1; 16]));
        let order = Order { hlc: Hlc::from_millis(1), origin: Origin::new("fra"), version_id: version.id };
        for (encryption, of_data, of_patch) in [
            (None, Compression::Plain, Compression::Plain),
            (Some(Encryption::by_store()), Compression::Padded, Compression::PaddedPatch),
            (Some(Encryption::by_key("key")), Compression::Padded, Compression::PaddedPatch),
            (Some(Encryption::by_customer(vec![1])), Compression::Never, Compression::Never),
        ] {
            version.birth = Some(Birth { encryption, ..Birth::blank(order.clone(), VersionKind::Object) });
            assert_eq!([false, true].map(|is_patch| Compression::of(&version, is_patch)), [of_data, of_patch]);
        }
        assert_eq!(Compression::Never.apply(&text().encode().unwrap()), None);
    }

    proptest! {
        #[test]
        fn padded_frames_are_multiples_of_4_kib_and_decode_to_their_data(noise_bytes in 0..20_000usize, zero_bytes in 0..40_000usize) {
            let mut data = vec![0; noise_bytes + zero_bytes];
            aws_lc_rs::rand::fill(&mut data[..noise_bytes]).unwrap();
            let frame = Frame { stream: 7, message: Message::Data(data.into()) };
            let plain = frame.encode().unwrap();

            let patch = Compression::PaddedPatch.apply(&plain).unwrap();
            let object = Compression::Padded.apply(&plain);
            prop_assert!(object.as_ref().is_none_or(|object| object.len() < plain.len()));
            for padded in object.into_iter().chain([patch]) {
                prop_assert_eq!(padded.len() % PAD_BYTES, 0);
                prop_assert_eq!(Frame::decode(&mut padded.into()), Ok(Some((frame.clone(), credit_cost(&plain)))));
            }
        }

        #[test]
        fn fuzz_a_damaged_payload_stays_within_the_bound(changes in prop::collection::vec((0..400usize, any::<u8>()), 1..4)) {
            let mut payload = Compression::Padded.apply(&text().encode().unwrap()).unwrap()[PAYLOAD_AT..].to_vec();
            changes.into_iter().for_each(|(at, byte)| payload[at] = byte);
            prop_assert!(decompress(&payload).unwrap_or_default().len() <= *PAYLOAD_BYTES.end());
        }
    }
}
