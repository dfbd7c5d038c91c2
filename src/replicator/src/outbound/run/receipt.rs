//! Tells the local store that a change has reached the destination of a synchronous rule, so that the store can answer the
//! client that waits for it.
use crate::outbound::send::push::{Pushed, Route};
use crate::state::destinations;
use isthmus_link::{Settings, includes, to_send};
use storage_model::version::Version;
use storage_object::coordination::{Receipt, Request};

/// Reports a change if `pushed` shows that the destination has it. After an error, a later heartbeat confirms the change.
pub(super) async fn report(route: &Route, settings: &Settings, version: &Version, pushed: &Pushed) {
    if !matches!(pushed, Pushed::Done(_)) || !includes(settings, version) {
        return;
    }
    let Some(mut sent) = to_send(settings, version) else { return };
    let destination = destinations::id(&route.id.rule, &route.id.peer, &settings.scope());
    let has_birth = sent.birth.take().is_some();
    let receipt = Receipt { bucket: route.bucket.clone(), destination, has_birth, version: Box::new(sent) };
    if let Err(error) = route.store.coordinate(Request::Receipt(Box::new(receipt)), None).await {
        tracing::debug!(bucket = route.bucket, %error, "Cannot report a replicated change to the store.");
    }
}
