//! The messages of ordered links: a Put frame with a [`Slot`] is only staged, and a [`Poll`] tells what has been published.
use storage_model::wire::{self, Fields};
pub use storage_protocol::publication::{Poll, Progress, Refusal, STAGED_CHANGES_MAX, Slot};

/// The topic of the site channel that takes a [`Poll`] and returns [`Progress`].
pub const POLL_TOPIC: &str = "publication";
/// Feature flag in Hello: the receiver's store can stage versions, which an external one cannot.
pub(crate) const PUBLISHES: &str = "publishes";
/// The field of a Put frame that has the slot.
const SLOT: u32 = 10;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_has_its_golden_encoding() {
        let golden = [0xa1, 0x0a, 0x85, 0x01, 0x04, 0x03, 0xf5, 0x02];
        let slot = Slot { run: 1, number: 4, batch_start: 3, ends_batch: true, published: 2 };
        assert_eq!(take_slot(&mut Fields::parse(&golden).unwrap()).unwrap(), Some(slot));
        assert_eq!(to_fields(Some(slot)).to_bytes(), golden);
    }

    #[test]
    fn the_golden_poll_and_its_answer_are_read() {
        let golden = r#"{"link":"fra/all","epoch":5,"bucket":"photos","run":1,"published":2,"staged":3,"is_out_of_order":true,
            "skipped":[{"run":1,"number":4,"batch_start":3,"ends_batch":true,"published":2}]}"#;
        let poll: Poll = serde_json::from_str(golden).unwrap();
        assert_eq!((poll.published, poll.staged, poll.skipped[0].number, poll.is_out_of_order), (2, 3, 4, true));
        let golden = r#"{"published":2,"is_lost":true,"staged_bytes":7,"error":"full"}"#;
        let answer: Progress = serde_json::from_str(golden).unwrap();
        assert_eq!((answer.published, answer.is_lost, answer.error.map(String::from)), (2, true, Some("full".into())));
    }
}
