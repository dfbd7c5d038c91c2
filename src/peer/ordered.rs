//! The messages of ordered links: a Put frame with a [`Slot`] is only staged, and a [`Poll`] tells what has been published.
use crate::Ack;
use storage_model::wire::{self, Fields};
use storage_object::publication::STAGING_FULL;
pub use storage_object::publication::{Poll, Progress, STAGED_CHANGES_MAX, Slot};

/// The topic of the site channel that takes a [`Poll`] and returns [`Progress`].
pub const POLL_TOPIC: &str = "publication";
/// Feature flag in Hello: the receiver knows slots. An earlier release would ignore them, and show the version at once.
pub(crate) const PUBLISHES: &str = "publishes";
/// The field of a Put frame that has the slot.
const SLOT: u32 = 10;

/// Whether the peer has no room to stage the change until earlier ones are published.
pub fn is_staging_full(ack: &Ack) -> bool {
    matches!(ack, Ack::Retry { why, .. } if why.message.ends_with(STAGING_FULL))
}

/// Returns the additional fields of a Put frame.
pub(crate) fn to_fields(slot: Option<Slot>) -> Fields {
    let mut fields = Fields::default();
    fields.put_some(SLOT, &slot.map(|it| (it.run, it.number, it.batch_start, it.ends_batch, it.published)));
    fields
}

pub(crate) fn take_slot(fields: &mut Fields) -> Result<Option<Slot>, wire::Error> {
    let Some((run, number, batch_start, ends_batch, published)) = fields.take(SLOT)? else { return Ok(None) };
    Ok(Some(Slot { run, number, batch_start, ends_batch, published }))
}
