//! The change feed high-water marks that two sites exchange in bucket frames. `replicator/refill.rs` compares them to
//! detect that a store has lost data.
use super::Error;
use minicbor::bytes::ByteVec;
use storage_engine::feed::Cursor;
use storage_engine::wire::Fields;

/// The most bytes of a mark's end: those of a store on 255 drives fit twice.
const END_BYTES_MAX: usize = 16 << 10;

/// How far a store had come at some time. A store that holds everything it held then has passed the mark.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreMark {
    /// When the store last lost data, Unix milliseconds by its own site's clock; 0: never. A later loss has a greater
    /// number.
    pub loss: u64,
    /// When the mark was made, Unix milliseconds by the same clock.
    pub at: u64,
    /// The end of the store's feed at that time.
    pub end: Cursor,
}

/// The marks that travel with a question about a bucket, and with its answer. Older builds send none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreNews {
    /// The present mark of the sender's store.
    pub own: Option<StoreMark>,
    /// The last mark of the receiver's store that the sender remembers.
    pub remembered: Option<StoreMark>,
    /// In a question: the last loss of the receiver's store after which this link has compared everything.
    pub compared_after: Option<u64>,
    /// In an answer: the store has lost data and is being filled again.
    pub is_refilled: bool,
}

type MarkFields = (u64, u64, ByteVec);

impl StoreNews {
    /// Puts the news into a field of their own, unless there are none.
    pub(super) fn put(&self, f: &mut Fields, number: u32) {
        if *self == StoreNews::default() {
            return;
        }
        let mark = |m: &StoreMark| -> MarkFields { (m.loss, m.at, m.end.0.to_vec().into()) };
        let mut own = Fields::default();
        own.put_some(1, &self.own.as_ref().map(mark));
        own.put_some(2, &self.remembered.as_ref().map(mark));
        own.put_some(3, &self.compared_after);
        own.put(4, &self.is_refilled);
        f.put_fields(number, &own);
    }

    pub(super) fn take(f: &mut Fields, number: u32) -> Result<Self, Error> {
        let Some(mut own) = f.take_fields(number)? else { return Ok(StoreNews::default()) };
        let mark = |(loss, at, end): MarkFields| match end.len() <= END_BYTES_MAX {
            true => Ok(StoreMark { loss, at, end: Cursor(Vec::from(end).into()) }),
            false => Err(Error::Malformed(format!("a change feed cursor of {} bytes is too long", end.len()))),
        };
        Ok(StoreNews {
            own: own.take::<MarkFields>(1)?.map(mark).transpose()?,
            remembered: own.take::<MarkFields>(2)?.map(mark).transpose()?,
            compared_after: own.take(3)?,
            is_refilled: own.take(4)?.unwrap_or_default(),
        })
    }
}
