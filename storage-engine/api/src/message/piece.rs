//! Private API requests for the resumable transfer of a large version in chunks (called pieces in the code).
//!
//! An interrupted transfer resumes by sending only the missing chunks. `object/src/request/replica/pieces.rs` stores them.
use super::tag;
use storage_model::version::order::version_id;
use storage_model::version::{Version, VersionId};
use storage_model::wire::{self, Fields};
use storage_object::PieceLayout;
use storage_object::pools::KeyHash;

/// An operation on the transfer chunks of one large version.
#[derive(Clone, Debug, PartialEq)]
pub enum PieceRequest {
    /// Stores one chunk, whose data follows the request. The chunk is durable when the reply is sent.
    Put { id: VersionId, layout: PieceLayout, number: u32, crc64nvme: u64 },
    /// Lists the chunks that are stored durably.
    Held { id: VersionId, layout: PieceLayout },
    /// Assembles the version from its chunks and commits it.
    Apply { version: Box<Version>, layout: PieceLayout, traceparent: Option<String> },
    /// Deletes the chunks of abandoned transfers whose newest chunk is older than this time (Unix ms).
    Forget { before_millis: u64 },
}

impl PieceRequest {
    /// Returns the operation's name, which is the last part of the URL path.
    pub fn operation(&self) -> &'static str {
        match self {
            // An earlier release would store the bytes unencrypted, so it must get an operation name that it refuses.
            PieceRequest::Put { layout, .. } if layout.is_encrypted => "PutEncryptedPiece",
            PieceRequest::Put { .. } => "PutPiece",
            PieceRequest::Held { .. } => "HeldPieces",
            PieceRequest::Apply { .. } => "ApplyPieces",
            PieceRequest::Forget { .. } => "ForgetPieces",
        }
    }

    /// Encodes the request into `f`.
    pub(super) fn put(&self, f: &mut Fields) {
        match self {
            PieceRequest::Put { id, layout, number, crc64nvme } => {
                put_version(f, *id, *layout);
                f.put(tag::PIECE, number);
                f.put(tag::CRC64NVME, crc64nvme);
            }
            PieceRequest::Held { id, layout } => put_version(f, *id, *layout),
            PieceRequest::Apply { version, layout, traceparent } => {
                f.put_bytes(tag::VERSION, &version.to_bytes());
                put_layout(f, *layout);
                f.put_some(tag::TRACEPARENT, traceparent);
            }
            PieceRequest::Forget { before_millis } => f.put(tag::BEFORE, before_millis),
        }
    }

    /// Decodes the request for `operation` from `f`. Returns `None` if it is not a chunk operation.
    pub(super) fn take(operation: &str, f: &mut Fields) -> Result<Option<PieceRequest>, wire::Error> {
        Ok(Some(match operation {
            "PutPiece" | "PutEncryptedPiece" => PieceRequest::Put {
                id: version_id(f, tag::VERSION_ID)?,
                layout: take_layout(f)?,
                number: f.need(tag::PIECE)?,
                crc64nvme: f.need(tag::CRC64NVME)?,
            },
            "HeldPieces" => PieceRequest::Held { id: version_id(f, tag::VERSION_ID)?, layout: take_layout(f)? },
            "ApplyPieces" => {
                let version = Box::new(tag::take_version(f)?.ok_or(wire::Error::Missing(tag::VERSION))?);
                PieceRequest::Apply { version, layout: take_layout(f)?, traceparent: f.take(tag::TRACEPARENT)? }
            }
            "ForgetPieces" => PieceRequest::Forget { before_millis: f.need(tag::BEFORE)? },
            _ => return Ok(None),
        }))
    }
}

fn put_version(f: &mut Fields, id: VersionId, layout: PieceLayout) {
    f.put_bytes(tag::VERSION_ID, id.as_bytes());
    put_layout(f, layout);
}

fn put_layout(f: &mut Fields, layout: PieceLayout) {
    f.put(tag::SIZE_BYTES, &layout.size_bytes());
    f.put(tag::PIECE_BYTES, &layout.piece_bytes());
    f.put_some(tag::KEY_HASH, &layout.key_hash.map(|hash| hash.0));
    f.put_some(tag::ENCRYPTED, &layout.is_encrypted.then_some(true));
}

fn take_layout(f: &mut Fields) -> Result<PieceLayout, wire::Error> {
    let (size, piece) = (f.need(tag::SIZE_BYTES)?, f.need(tag::PIECE_BYTES)?);
    let is_encrypted = f.take(tag::ENCRYPTED)?.unwrap_or_default();
    let key_hash = f.take(tag::KEY_HASH)?.map(KeyHash);
    let layout = PieceLayout::new(size, piece).map(|layout| layout.encrypted(is_encrypted).with_key_hash(key_hash));
    let why = || format!("invalid transfer layout: {size} bytes cannot be split into chunks of {piece} bytes");
    layout.ok_or_else(|| wire::Error::Malformed(why()))
}
