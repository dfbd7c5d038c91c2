//! The Put frame, which carries one version or one chunk of it. The object data is inline or follows in Data frames.
use super::{Error, Parts, assemble, flag, kind, split_head};
use crate::{Extension, Portion};
use bytes::Bytes;
use storage_model::version::Version;
use storage_model::wire::{self, Fields};
use storage_protocol::coordination::WritePreconditions;

/// How the object data of a Put frame is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PutBody {
    /// The frame has no object data.
    None,
    /// The object data is contained in the Put frame itself.
    Inline(Bytes),
    /// The data follows in Data frames on the same stream, up to an End frame.
    Streamed,
}

/// A frame that carries one version, with its object data inline or in the following frames.
#[derive(Clone, Debug, PartialEq)]
pub struct Put {
    pub link: String,
    pub epoch: u64,
    pub bucket: String,
    pub version: Version,
    pub traceparent: Option<String>,
    pub relayed: bool,
    pub body: PutBody,
    /// The part of the version that is sent. Chunks require the receiver's [`PIECES`](super::PIECES) feature.
    pub portion: Portion,
    /// The conditions of a forwarded write, which the receiver decides. They require its [`DECIDES`](super::DECIDES) feature.
    pub terms: Option<WritePreconditions>,
    /// Segments and deltas, each of which requires a feature of the receiver.
    pub extension: Option<Box<Extension>>,
    /// Unknown fields from a newer release.
    pub unknown: Fields,
}

impl Put {
    /// Encodes this Put as a frame on `stream`. The result is identical to that of [`Frame::encode`](super::Frame::encode).
    ///
    /// # Errors
    /// [`Error::Oversized`]: it would be larger than [`FRAME_BYTES_MAX`](super::FRAME_BYTES_MAX).
    pub fn encode(&self, stream: u32) -> Result<Bytes, Error> {
        assemble(stream, self.parts())
    }

    pub(super) fn parts(&self) -> Parts<'_> {
        let fields = self.to_fields().to_bytes();
        let mut head = u32::try_from(fields.len()).unwrap_or(u32::MAX).to_be_bytes().to_vec();
        head.extend_from_slice(&fields);
        let (flags, raw) = match &self.body {
            PutBody::None => (0, None),
            PutBody::Inline(bytes) => (flag::PUT_BODY_INLINE, Some(bytes)),
            PutBody::Streamed => (flag::PUT_BODY_STREAMED, None),
        };
        (kind::PUT, flags | if self.relayed { flag::PUT_RELAYED } else { 0 }, head, raw)
    }

    fn to_fields(&self) -> Fields {
        let mut f = self.unknown.clone();
        f.put(1, &self.link);
        f.put(2, &self.epoch);
        f.put(3, &self.bucket);
        f.put_bytes(4, &self.version.to_bytes());
        f.put_some(5, &self.traceparent);
        if let Some(terms) = &self.terms {
            super::roles::put_json(&mut f, 9, terms);
        }
        if let Some(extension) = &self.extension {
            f.put_fields(11, &extension.to_fields());
        }
        match self.portion {
            Portion::Whole => {}
            Portion::Assemble { piece_bytes } => f.put(6, &piece_bytes),
            Portion::Piece { piece_bytes, number, crc64nvme } => {
                f.put(6, &piece_bytes);
                f.put(7, &number);
                f.put(8, &crc64nvme);
            }
        }
        f
    }

    pub(super) fn parse(flags: u8, payload: &Bytes) -> Result<Self, Error> {
        let (head, raw) = split_head(payload)?;
        let body = match flags & (flag::PUT_BODY_INLINE | flag::PUT_BODY_STREAMED) {
            flag::PUT_BODY_INLINE => PutBody::Inline(payload.slice_ref(raw)),
            flag::PUT_BODY_STREAMED if raw.is_empty() => PutBody::Streamed,
            0 if raw.is_empty() => PutBody::None,
            _ => return Err(Error::Malformed("the Put frame contains data that its flags do not declare".into())),
        };
        let mut f = Fields::parse(head)?;
        let version = f.take_bytes(4)?.ok_or(wire::Error::Missing(4))?;
        let portion = match (f.take(6)?, f.take(7)?) {
            (None, None) => Portion::Whole,
            (Some(piece_bytes), None) => Portion::Assemble { piece_bytes },
            (Some(piece_bytes), Some(number)) => Portion::Piece { piece_bytes, number, crc64nvme: f.need(8)? },
            (None, Some(_)) => return Err(wire::Error::Missing(6).into()),
        };
        Ok(Put {
            link: f.need(1)?,
            epoch: f.need(2)?,
            bucket: f.need(3)?,
            version: Version::from_bytes(&version)?,
            traceparent: f.take(5)?,
            relayed: flags & flag::PUT_RELAYED != 0,
            body,
            portion,
            terms: super::roles::take_json(&mut f, 9)?,
            extension: f.take_fields(11)?.map(Extension::from_fields).transpose()?.map(Box::new),
            unknown: f,
        })
    }
}
