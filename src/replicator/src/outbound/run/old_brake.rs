//! Reads and removes the copy of a link's mass-delete brake that releases up to 0.4.0 kept in the store.
use super::consumer_name;
use isthmus_backend::{Error, Store};
use isthmus_journal::LinkId;
use isthmus_link::DeleteHold;
use storage_object::holds::Request;

fn name(id: &LinkId) -> String {
    format!("brake/{}/{}", id.bucket, consumer_name(id))
}

/// Returns the store's copy of a link's brake, which an earlier release has saved if that brake ever engaged.
pub(super) async fn load(store: &dyn Store, id: &LinkId) -> Result<Option<DeleteHold>, Error> {
    let text = store.holds(Request::Get { name: name(id) }).await?.and_then(|found| found.into_values().next());
    let parsed = text.map(|text| serde_json::from_str(&text)).transpose();
    parsed.map_err(|error| Error::Corrupt(format!("{}: {error}", name(id))))
}

pub(super) async fn remove(store: &dyn Store, id: &LinkId) -> Result<(), Error> {
    store.holds(Request::Set { name: name(id), text: None }).await.map(drop)
}

/// Returns the more recent of the journal's hold and the store's copy of a brake: the one with the later release or, if
/// those are equal, the one that engaged later.
pub(super) fn latest(in_journal: Option<DeleteHold>, in_store: Option<DeleteHold>) -> Option<DeleteHold> {
    in_journal.into_iter().chain(in_store).max_by_key(|it| (it.released_through, it.engaged_at, it.has_suspended))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_of_a_brake_counts_unless_the_journal_knows_more() {
        let engaged = DeleteHold { engaged_at: Some(8), released_through: 7, release: 1, has_suspended: false };
        let earlier = DeleteHold { engaged_at: None, ..engaged };
        let suspended = DeleteHold { has_suspended: true, ..engaged };
        let released = DeleteHold { released_through: 9, ..earlier };

        for in_journal in [None, Some(earlier)] {
            assert_eq!(latest(in_journal, Some(engaged)), Some(engaged));
        }
        for in_journal in [Some(suspended), Some(released)] {
            assert_eq!(latest(in_journal, Some(engaged)), in_journal);
        }
    }
}
