//! The change feed high-water marks that two sites exchange in bucket frames. `replicator/outbound/refill.rs` compares them to
//! detect that a store has lost data.
use super::Error;
use minicbor::bytes::ByteVec;
use storage_core::feed::Cursor;
use storage_model::wire::Fields;

/// The most bytes of a mark's end: those of a store on 255 drives fit twice.
const END_BYTES_MAX: usize = 16 << 10;

/// A record of how far a store's change feed reached at some time (a high-water mark). If the feed later ends before
/// that position, the store has lost data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreMark {
    /// When the store last lost data, in Unix milliseconds by its site's clock, or 0 if never. A later loss always has
    /// a greater value.
    pub loss: u64,
    /// When the mark was taken, in Unix milliseconds by the store's site's clock.
    pub at: u64,
    /// The end of the store's change feed when the mark was taken.
    pub end: Cursor,
}

/// The high-water marks sent with a bucket request or response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreNews {
    /// The current change feed high-water mark of the sender's store.
    pub own: Option<StoreMark>,
    /// The last change feed high-water mark that the sender recorded for the receiver's store.
    pub remembered: Option<StoreMark>,
    /// In a request, the time ([`StoreMark::loss`]) of the receiver's latest data loss after which the sending link has
    /// fully compared the two sites.
    pub compared_after: Option<u64>,
    /// In a response, whether the store has lost data and is being resynced.
    pub is_refilled: bool,
}

type MarkFields = (u64, u64, ByteVec);

impl StoreNews {
    /// Encodes the high-water marks as field `number` of `f`. Nothing is written if all values are unset.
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
