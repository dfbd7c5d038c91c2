//! The Held frame, which asks which chunks of segments the receiver holds for the sender, and the fields of its answer.
use super::{AtMost, Error, PIECES_MAX, ack};
use isthmus_link::Why;
use minicbor::bytes::ByteArray;
use storage_model::version::VersionId;
use storage_model::wire::Fields;
use storage_protocol::early::Held;

/// The most segments that one request may retain, and that one answer may list.
pub const RETAINED_MAX: usize = 200_000;

/// A request for the chunks of segments that the receiver holds for the sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldAsk {
    /// The sending link and its fencing token, as in a Put.
    pub link: String,
    pub epoch: u64,
    /// The bucket at the receiver.
    pub bucket: String,
    /// If set, the receiver first deletes the chunks of the sender's other segments.
    pub retain: Option<Vec<VersionId>>,
}

/// The field of an Answer frame that lists the chunks. Without it, the answer is a refusal.
const CHUNKS: u32 = 10;

impl HeldAsk {
    pub(super) fn to_fields(&self) -> Fields {
        let mut f = Fields::default();
        f.put(1, &self.link);
        f.put(2, &self.epoch);
        f.put(3, &self.bucket);
        f.put_some(4, &self.retain.as_ref().map(|ids| ids.iter().map(encode_id).collect::<Vec<_>>()));
        f
    }

    pub(super) fn from_fields(mut f: Fields) -> Result<Self, Error> {
        let retain = f.take::<AtMost<RETAINED_MAX, EncodedId>>(4)?;
        let retain = retain.map(|AtMost(ids)| ids.into_iter().map(decode_id).collect());
        Ok(HeldAsk { link: f.need(1)?, epoch: f.need(2)?, bucket: f.need(3)?, retain })
    }
}

pub(super) type EncodedId = ByteArray<16>;

pub(super) fn encode_id(id: &VersionId) -> EncodedId {
    ByteArray::from(*id.as_bytes())
}

pub(super) fn decode_id(id: EncodedId) -> VersionId {
    VersionId::from_bytes(*id)
}

/// Lists at most [`RETAINED_MAX`] segments. The sender takes the others for missing, and sends them again.
pub(super) fn put_answer(f: &mut Fields, answer: &Result<Held, Why>) {
    match answer {
        Ok(held) => {
            let listed = held.iter().take(RETAINED_MAX).map(|(id, numbers)| (encode_id(id), numbers));
            f.put(CHUNKS, &listed.collect::<Vec<_>>());
        }
        Err(why) => ack::put_why(f, why),
    }
}

pub(super) fn need_answer(f: &mut Fields) -> Result<Result<Held, Why>, Error> {
    let Some(AtMost(held)) = f.take::<AtMost<RETAINED_MAX, (EncodedId, AtMost<PIECES_MAX, u32>)>>(CHUNKS)? else {
        return Ok(Err(ack::need_why(f)?));
    };
    Ok(Ok(held.into_iter().map(|(id, AtMost(numbers))| (decode_id(id), numbers)).collect()))
}
