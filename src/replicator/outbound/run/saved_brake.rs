//! Keeps a copy of an engaged mass-delete brake in the store, so that losing the journal releases no delete.
use super::consumer_name;
use isthmus_journal::LinkId;
use isthmus_link::BrakeState;
use isthmus_store::{Error, Store};
use storage_object::holds::Request;

fn name(id: &LinkId) -> String {
    format!("brake/{}/{}", id.bucket, consumer_name(id))
}

/// Returns the store's copy of a link's brake, which exists while the brake is engaged.
pub(super) async fn load(store: &dyn Store, id: &LinkId) -> Result<Option<BrakeState>, Error> {
    let text = store.holds(Request::Get { name: name(id) }).await?.and_then(|found| found.into_values().next());
    let parsed = text.map(|text| serde_json::from_str(&text)).transpose();
    parsed.map_err(|error| Error::Corrupt(format!("{}: {error}", name(id))))
}

/// Saves an engaged brake or, with `None`, removes the copy.
pub(super) async fn save(store: &dyn Store, id: &LinkId, engaged: Option<BrakeState>) -> Result<(), Error> {
    let text = engaged.map(|state| serde_json::to_string(&state).expect("the value serializes to JSON"));
    store.holds(Request::Set { name: name(id), text }).await.map(drop)
}

/// Returns the brake that a link starts with: the store's copy, unless the journal knows of its release.
pub(super) fn latest(in_journal: Option<BrakeState>, in_store: Option<BrakeState>) -> Option<BrakeState> {
    in_store.filter(|saved| in_journal.is_none_or(|it| it.released_through <= saved.released_through)).or(in_journal)
}
