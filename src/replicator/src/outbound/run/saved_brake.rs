//! Keeps a copy of a mass-delete brake in the store, so that losing the journal neither releases deletes nor holds them again.
use super::consumer_name;
use isthmus_backend::{Error, Store};
use isthmus_journal::LinkId;
use isthmus_link::BrakeState;
use storage_object::holds::Request;

fn name(id: &LinkId) -> String {
    format!("brake/{}/{}", id.bucket, consumer_name(id))
}

/// Returns the store's copy of a link's brake, which exists once the brake has engaged.
pub(super) async fn load(store: &dyn Store, id: &LinkId) -> Result<Option<BrakeState>, Error> {
    let text = store.holds(Request::Get { name: name(id) }).await?.and_then(|found| found.into_values().next());
    let parsed = text.map(|text| serde_json::from_str(&text)).transpose();
    parsed.map_err(|error| Error::Corrupt(format!("{}: {error}", name(id))))
}

/// Saves a brake or, with `None`, removes the copy.
pub(super) async fn save(store: &dyn Store, id: &LinkId, brake: Option<BrakeState>) -> Result<(), Error> {
    let text = brake.map(|state| serde_json::to_string(&state).expect("the value serializes to JSON"));
    store.holds(Request::Set { name: name(id), text }).await.map(drop)
}

/// Returns the more recent of the journal's and the store's copy of a brake: the one with the later release or, if
/// those are equal, the one that engaged later.
pub(super) fn latest(in_journal: Option<BrakeState>, in_store: Option<BrakeState>) -> Option<BrakeState> {
    in_journal.into_iter().chain(in_store).max_by_key(|it| (it.released_through, it.engaged_at))
}
