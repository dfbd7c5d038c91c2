//! Encodes and decodes the frames of the peer protocol, without I/O.
//!
//! A frame is `{length u32, type u8, flags u8, stream u32, payload}` with big-endian integers, where `length` counts
//! the bytes that follow it. Payloads are tagged fields ([`Fields`]), so fields added by newer releases are preserved.
//! The exceptions are Data, which is raw bytes, and Put, which is a header followed by raw bytes. No input can make the
//! decoder panic or allocate more than [`FRAME_BYTES_MAX`].
//!
//! `peer/connection.rs` reads and writes frames. `peer/client.rs` and `peer/server.rs` check which side may send each
//! type.
mod ack;
pub mod bucket;
mod compression;
pub mod content;
pub mod drill;
pub mod extension;
mod goodbye;
pub mod held;
mod hello;
mod put;
pub mod read;
pub mod reconcile;
pub mod roles;
pub mod store;

pub use ack::PIECES_MAX;
pub(super) use compression::{Compression, Effort};
pub(super) use goodbye::{old_release, protocol_mismatch};
pub(super) use hello::{DELTAS, FEATURES, PIECES, PoolRole, SEGMENTS, STORE, release_among, release_feature};
pub use hello::{FEATURES_MAX, Hello, LINKS_MAX, PROTOCOL_VERSION, Windows};
pub use put::{Put, PutBody};

use super::Ack;
use bucket::BucketAsk;
use bytes::{BufMut, Bytes, BytesMut};
use content::ContentAsk;
use drill::DrillAsk;
use held::HeldAsk;
use isthmus_link::reconcile::RangeQuestion;
use minicbor::{Decode, Decoder};
use read::{ReadAnswer, ReadRequest};
use reconcile::{Answer, Question};
use std::ops::Range;
use storage_model::wire::{self, Fields};

/// The maximum size of a frame, excluding its length prefix. It bounds the memory that one frame can use at the receiver.
pub const FRAME_BYTES_MAX: usize = 8 << 20;
/// Frames of these sizes get memory of their own, which spares a copy. Longer ones are rare, and their length word alone must
/// not allocate that much.
const LARGE_FRAME_BYTES: Range<usize> = (128 << 10)..(2 << 20);
const LENGTH_BYTES: usize = 4;
/// Bytes of type, flags and stream.
const HEADER_BYTES: usize = 6;
/// The fixed flow-control cost of a Put or Data frame in addition to its payload. It limits the number of tiny frames
/// per window, each of which uses memory at the receiver.
pub const CREDIT_PER_FRAME: usize = 64;
/// Bits of the flags byte, by frame type.
mod flag {
    pub const PUT_BODY_INLINE: u8 = 1;
    pub const PUT_BODY_STREAMED: u8 = 2;
    pub const PUT_RELAYED: u8 = 4;
    pub const END_ABORT: u8 = 1;
    /// The payload of a Put, Data or Found frame is compressed.
    pub const COMPRESSED: u8 = 128;
}

/// A list with a maximum length. A frame of 8 MiB can hold millions of empty values, and each takes far more memory
/// than its byte on the wire.
struct AtMost<const N: usize, T>(Vec<T>);

impl<const N: usize, T> Default for AtMost<N, T> {
    fn default() -> Self {
        AtMost(Vec::new())
    }
}

impl<'b, C, const N: usize, T: Decode<'b, C>> Decode<'b, C> for AtMost<N, T> {
    fn decode(d: &mut Decoder<'b>, ctx: &mut C) -> Result<Self, minicbor::decode::Error> {
        let mut all = Vec::new();
        for one in d.array_iter_with(ctx)? {
            if all.len() == N {
                return Err(minicbor::decode::Error::message("a list exceeds its maximum length"));
            }
            all.push(one?);
        }
        Ok(AtMost(all))
    }
}

/// An invalid frame. The connection cannot be used after this error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The frame's length exceeds the limit.
    #[error("a frame of {bytes} bytes exceeds the limit of {FRAME_BYTES_MAX} bytes")]
    Oversized { bytes: u64 },
    /// The payload is not valid for the frame type.
    #[error("malformed frame: {0}")]
    Malformed(String),
}

impl From<wire::Error> for Error {
    fn from(err: wire::Error) -> Self {
        Error::Malformed(err.to_string())
    }
}

/// The content of a frame.
#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    Hello(Hello),
    Put(Box<Put>),
    /// A chunk of a streamed object body.
    Data(Bytes),
    /// The streamed body is complete, or was aborted.
    End {
        aborted: bool,
    },
    Ack(Ack),
    /// Flow-control credit: the number of additional bytes that may be sent on this stream, or on the connection (stream 0).
    Credit(u32),
    Ping(u64),
    /// The response to the Ping frame with the same number.
    Pong {
        number: u64,
        /// The responder's clock in Unix milliseconds, or `None` if it does not report its time.
        clock_millis: Option<u64>,
    },
    /// Starts a graceful close: no new requests may be sent, but those in flight may finish.
    Goodbye(String),
    /// A comparison request, which asks for either the digests of key ranges or the versions in one key range.
    Question(Box<Question>),
    Answer(Answer),
    /// Requests a bucket's settings, and may carry bucket configuration.
    Bucket(Box<BucketAsk>),
    /// A proxied read, which requests a version's metadata and a byte range of its data.
    Read(Box<ReadRequest>),
    Found(ReadAnswer),
    /// Requests hashes of the object data of versions.
    Contents(Box<ContentAsk>),
    /// A step of a failover drill.
    Drill(Box<DrillAsk>),
    /// The sender's views on deciding sites.
    Roles(Vec<roles::RoleNews>),
    /// Asks which chunks of segments the receiver holds.
    Held(Box<HeldAsk>),
    /// A frame of a type that this release does not know. It is skipped: newer builds may have more types.
    Unknown(u8),
}

/// One frame of the peer protocol.
#[derive(Clone, Debug, PartialEq)]
pub struct Frame {
    /// The stream ID. Each version or request has its own stream, and 0 is the connection itself.
    pub stream: u32,
    pub message: Message,
}

/// A type byte per message; never reused for another meaning.
mod kind {
    pub const HELLO: u8 = 1;
    pub const PUT: u8 = 2;
    pub const DATA: u8 = 3;
    pub const END: u8 = 4;
    pub const ACK: u8 = 5;
    pub const CREDIT: u8 = 6;
    pub const PING: u8 = 7;
    pub const PONG: u8 = 8;
    pub const GOODBYE: u8 = 9;
    pub const DIGEST: u8 = 10;
    pub const ITEMS: u8 = 11;
    pub const ANSWER: u8 = 12;
    pub const READ: u8 = 13;
    pub const FOUND: u8 = 14;
    pub const BUCKET: u8 = 20;
    pub const DRILL: u8 = 30;
    pub const CONTENTS: u8 = 40;
    pub const ROLES: u8 = 50;
    pub const PADDING: u8 = 60;
    pub const HELD: u8 = 70;
}

/// A frame that only fills the link, to measure it. Its payload is skipped like that of an unknown frame.
pub(super) const PADDING: u8 = kind::PADDING;

/// Encodes a frame with `bytes` of padding.
pub(super) fn padding(bytes: usize) -> Result<Bytes, Error> {
    assemble(0, (kind::PADDING, 0, vec![0; bytes], None))
}

impl Frame {
    /// Creates a frame on stream 0, which is for messages about the connection as a whole.
    pub fn connection(message: Message) -> Self {
        Frame { stream: 0, message }
    }

    /// Encodes the frame, including its length prefix.
    ///
    /// # Errors
    /// [`Error::Oversized`]: it would be larger than [`FRAME_BYTES_MAX`].
    pub fn encode(&self) -> Result<Bytes, Error> {
        assemble(self.stream, self.message.parts())
    }

    /// Removes the first frame from `buffer` and returns it with its flow-control cost, or `None` if it is still incomplete.
    ///
    /// # Errors
    /// Any [`Error`]: the buffer cannot be used any further.
    pub fn decode(buffer: &mut BytesMut) -> Result<Option<(Frame, usize)>, Error> {
        let Some(bytes) = announced_size(buffer)?.filter(|bytes| *bytes <= buffer.len()) else { return Ok(None) };
        // A body keeps the memory of its frame, so a frame that shares the buffer with others is copied out.
        let frame = match LARGE_FRAME_BYTES.contains(&bytes) && bytes == buffer.capacity() {
            true => std::mem::take(buffer).freeze(),
            false => Bytes::copy_from_slice(&buffer.split_to(bytes)),
        };
        let header = &frame[LENGTH_BYTES..];
        let (kind, flags) = (header[0], header[1]);
        let stream = u32::from_be_bytes([header[2], header[3], header[4], header[5]]);
        let mut payload = frame.slice(LENGTH_BYTES + HEADER_BYTES..);
        if flags & flag::COMPRESSED != 0 && matches!(kind, kind::PUT | kind::DATA | kind::FOUND) {
            payload = compression::decompress(&payload)?;
        }
        let message = Message::parse(kind, flags, &payload)?;
        Ok(Some((Frame { stream, message }, payload.len() + CREDIT_PER_FRAME)))
    }
}

/// Returns the size of the first frame in `buffer`, including its length prefix, or `None` if that prefix is incomplete.
fn announced_size(buffer: &[u8]) -> Result<Option<usize>, Error> {
    let Some(word) = buffer.first_chunk() else { return Ok(None) };
    match u32::from_be_bytes(*word) as usize {
        length if length > FRAME_BYTES_MAX => Err(Error::Oversized { bytes: length as u64 }),
        length if length < HEADER_BYTES => Err(Error::Malformed("the frame is shorter than a frame header".into())),
        length => Ok(Some(LENGTH_BYTES + length)),
    }
}

/// Returns how many more bytes are certain to belong to the incomplete frame in `buffer`.
pub(super) fn missing_bytes(buffer: &[u8]) -> Result<usize, Error> {
    Ok(announced_size(buffer)?.unwrap_or(LENGTH_BYTES) - buffer.len())
}

/// Reserves space for the next read in a buffer that holds no complete frame. A large frame gets an allocation of
/// exactly its size, so that [`Frame::decode`] need not copy it.
pub fn make_room(buffer: &mut BytesMut, read_bytes: usize) {
    match announced_size(buffer).ok().flatten().filter(|bytes| LARGE_FRAME_BYTES.contains(bytes)) {
        None => buffer.reserve(read_bytes),
        Some(bytes) if bytes == buffer.capacity() => {}
        Some(bytes) => {
            let begun = std::mem::replace(buffer, BytesMut::with_capacity(bytes));
            buffer.extend_from_slice(&begun);
        }
    }
}

/// Type, flags, encoded head, and the raw bytes after it.
type Parts<'a> = (u8, u8, Vec<u8>, Option<&'a Bytes>);

fn assemble(stream: u32, (kind, flags, head, raw): Parts<'_>) -> Result<Bytes, Error> {
    let mut out = begin(HEADER_BYTES + head.len() + raw.map_or(0, Bytes::len))?;
    out.put_u8(kind);
    out.put_u8(flags);
    out.put_u32(stream);
    out.put_slice(&head);
    if let Some(raw) = raw {
        out.put_slice(raw);
    }
    Ok(out.freeze())
}

/// Returns a buffer that holds a frame's length prefix and has capacity for the rest of the frame.
fn begin(length: usize) -> Result<BytesMut, Error> {
    let word = u32::try_from(length).ok().filter(|_| length <= FRAME_BYTES_MAX);
    let word = word.ok_or(Error::Oversized { bytes: length as u64 })?;
    let mut out = BytesMut::with_capacity(LENGTH_BYTES + length);
    out.put_u32(word);
    Ok(out)
}

/// Copies an encoded frame and increases its length prefix by `raw_bytes`. The caller must append exactly that many bytes.
///
/// # Errors
/// [`Error::Oversized`]: it would be larger than [`FRAME_BYTES_MAX`].
pub fn with_room_for(encoded: &Bytes, raw_bytes: usize) -> Result<BytesMut, Error> {
    let mut out = begin(encoded.len() - LENGTH_BYTES + raw_bytes)?;
    out.put_slice(&encoded[LENGTH_BYTES..]);
    Ok(out)
}

/// Sets the stream ID of an encoded frame. This is needed because frames are encoded before a stream is assigned.
pub fn on_stream(encoded: Bytes, stream: u32) -> Bytes {
    let mut frame = encoded.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
    frame[LENGTH_BYTES + 2..LENGTH_BYTES + HEADER_BYTES].copy_from_slice(&stream.to_be_bytes());
    frame.freeze()
}

/// Marks an encoded Put, whose inline body is still empty, as one whose body follows in Data frames. The sender chooses
/// between the two by the size of the encoded frame.
pub(super) fn as_streamed(encoded: Bytes) -> Bytes {
    let mut frame = BytesMut::from(encoded);
    let flags = &mut frame[LENGTH_BYTES + 1];
    *flags = (*flags & !flag::PUT_BODY_INLINE) | flag::PUT_BODY_STREAMED;
    frame.freeze()
}

/// The flow-control credit needed to send an encoded Put or Data frame. The receiver calculates the same value.
pub fn credit_cost(encoded: &Bytes) -> usize {
    encoded.len() - LENGTH_BYTES - HEADER_BYTES + CREDIT_PER_FRAME
}

/// Converts a frame's flow-control cost to its size in bytes.
pub fn frame_bytes(cost: usize) -> u64 {
    (cost - CREDIT_PER_FRAME + LENGTH_BYTES + HEADER_BYTES) as u64
}

impl Message {
    fn parts(&self) -> Parts<'_> {
        match self {
            Message::Hello(hello) => (kind::HELLO, 0, hello.to_fields().to_bytes(), None),
            Message::Put(put) => put.parts(),
            Message::Data(bytes) => (kind::DATA, 0, Vec::new(), Some(bytes)),
            Message::End { aborted } => {
                (kind::END, if *aborted { flag::END_ABORT } else { 0 }, Fields::default().to_bytes(), None)
            }
            Message::Ack(ack) => (kind::ACK, 0, ack::to_fields(ack).to_bytes(), None),
            Message::Credit(bytes) => (kind::CREDIT, 0, encode_single_field(bytes), None),
            Message::Ping(number) => (kind::PING, 0, encode_single_field(number), None),
            Message::Pong { number, clock_millis } => {
                let mut fields = Fields::default();
                fields.put(1, number);
                fields.put_some(2, clock_millis);
                (kind::PONG, 0, fields.to_bytes(), None)
            }
            Message::Goodbye(reason) => (kind::GOODBYE, 0, goodbye::to_fields(reason).to_bytes(), None),
            Message::Question(question) => {
                let kind = match question.ask {
                    RangeQuestion::Digests(_) => kind::DIGEST,
                    RangeQuestion::Items { .. } => kind::ITEMS,
                };
                (kind, 0, question.to_fields().to_bytes(), None)
            }
            Message::Answer(answer) => (kind::ANSWER, 0, answer.to_fields().to_bytes(), None),
            Message::Bucket(ask) => (kind::BUCKET, 0, ask.to_fields().to_bytes(), None),
            Message::Read(read) => (kind::READ, 0, read.to_fields().to_bytes(), None),
            Message::Found(found) => found.parts(),
            Message::Drill(ask) => (kind::DRILL, 0, ask.to_fields().to_bytes(), None),
            Message::Contents(ask) => (kind::CONTENTS, 0, ask.to_fields().to_bytes(), None),
            Message::Roles(news) => (kind::ROLES, 0, roles::to_fields(news).to_bytes(), None),
            Message::Held(ask) => (kind::HELD, 0, ask.to_fields().to_bytes(), None),
            Message::Unknown(kind) => (*kind, 0, Vec::new(), None),
        }
    }

    fn parse(kind: u8, flags: u8, payload: &Bytes) -> Result<Message, Error> {
        Ok(match kind {
            kind::HELLO => Message::Hello(Hello::from_fields(Fields::parse(payload)?)?),
            kind::PUT => Message::Put(Box::new(Put::parse(flags, payload)?)),
            kind::DATA => Message::Data(payload.clone()),
            kind::END => {
                Fields::parse(payload)?;
                Message::End { aborted: flags & flag::END_ABORT != 0 }
            }
            kind::ACK => Message::Ack(ack::from_fields(Fields::parse(payload)?)?),
            kind::CREDIT => Message::Credit(Fields::parse(payload)?.need(1)?),
            kind::PING => Message::Ping(Fields::parse(payload)?.need(1)?),
            kind::PONG => {
                let mut fields = Fields::parse(payload)?;
                Message::Pong { number: fields.need(1)?, clock_millis: fields.take(2)? }
            }
            kind::GOODBYE => Message::Goodbye(Fields::parse(payload)?.need(1)?),
            kind::DIGEST | kind::ITEMS => {
                let question = Question::from_fields(Fields::parse(payload)?, kind == kind::ITEMS)?;
                Message::Question(Box::new(question))
            }
            kind::ANSWER => Message::Answer(Answer::from_fields(Fields::parse(payload)?)?),
            kind::BUCKET => Message::Bucket(Box::new(BucketAsk::from_fields(Fields::parse(payload)?)?)),
            kind::READ => Message::Read(Box::new(ReadRequest::from_fields(Fields::parse(payload)?)?)),
            kind::FOUND => Message::Found(ReadAnswer::parse(payload)?),
            kind::CONTENTS => Message::Contents(Box::new(ContentAsk::from_fields(Fields::parse(payload)?)?)),
            kind::DRILL => Message::Drill(Box::new(DrillAsk::from_fields(Fields::parse(payload)?)?)),
            kind::ROLES => Message::Roles(roles::from_fields(Fields::parse(payload)?)?),
            kind::HELD => Message::Held(Box::new(HeldAsk::from_fields(Fields::parse(payload)?)?)),
            other => Message::Unknown(other),
        })
    }
}

/// Encodes a payload that has a single field, with the number 1.
fn encode_single_field<T: minicbor::Encode<()> + minicbor::CborLen<()>>(value: &T) -> Vec<u8> {
    let mut fields = Fields::default();
    fields.put(1, value);
    fields.to_bytes()
}

/// Splits a payload into its fields, which follow their length, and the raw bytes after them.
fn split_head(payload: &[u8]) -> Result<(&[u8], &[u8]), Error> {
    let short = || Error::Malformed("the payload is shorter than its declared header length".into());
    let (word, rest) = payload.split_first_chunk::<4>().ok_or_else(short)?;
    rest.split_at_checked(u32::from_be_bytes(*word) as usize).ok_or_else(short)
}

#[cfg(test)]
mod tests;
