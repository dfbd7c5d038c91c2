//! [`Ordered`]: typed calls for the change feed in its true order.
use crate::recovery::{Request, Response, ask, unsupported};
use crate::{Cursor, Error, Store};
use storage_model::version::Hlc;
pub use storage_object::ordered::*;

/// The ordered change feed of a store. An external or older store answers [`Error::Invalid`].
#[derive(Clone, Copy)]
pub struct Ordered<'a>(pub &'a dyn Store);

impl Ordered<'_> {
    /// Sets whether the store keeps every state until the consumer's floor has passed it. Returns since when it does.
    pub async fn set(&self, bucket: &str, consumer: &str, is_ordered: bool) -> Result<Hlc, Error> {
        let setting = if is_ordered { Setting::Ordered } else { Setting::Unordered };
        ask!(self.0, SetOrder { bucket: bucket.into(), consumer: consumer.into(), setting }).map(Hlc::from_bits)
    }

    /// Records that the consumer's replica is not consistent before the present, and returns that time.
    pub async fn restart(&self, bucket: &str, consumer: &str) -> Result<Hlc, Error> {
        ask!(self.0, SetOrder { bucket: bucket.into(), consumer: consumer.into(), setting: Setting::Restarted })
            .map(Hlc::from_bits)
    }

    /// Returns about `limit` changes after a cursor. It waits and fails like [`Store::changes`].
    pub async fn changes(
        &self,
        bucket: &str,
        consumer: &str,
        cursor: Option<&Cursor>,
        limit: usize,
    ) -> Result<OrderedBatch, Error> {
        ask!(self.0, Changes { bucket: bucket.into(), consumer: consumer.into(), cursor: cursor.cloned(), limit })
    }
}
