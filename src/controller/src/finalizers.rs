//! Keeps a deleted resource until its work has ended. Nothing is ever deleted at a store.
use super::reconciler::Reconciler;
use super::status::{FINALIZER, WRITES_AT_ONCE, Writer, in_time};
use futures::StreamExt;
use isthmus_rule::watch_kube::{Object, Objects};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// After this time a deleted rule loses its finalizer even if a link has not drained. Links get 30 s to drain and are
/// then cut.
const RELEASE_AFTER: Duration = Duration::from_secs(40);

/// Adds and removes finalizers as the reconcilers require.
#[derive(Default)]
pub(super) struct Finalizers {
    /// When the deletion of each resource was first seen, by UID.
    deleting: BTreeMap<String, Instant>,
}

/// An object that must gain or lose its finalizer.
struct Waiting {
    object: Arc<Object>,
    /// The index of the reconciler of its kind.
    reconciler: usize,
    /// When its deletion was first seen, or `None` if it must gain the finalizer.
    deleted_at: Option<Instant>,
}

impl Finalizers {
    /// Updates the finalizers of all objects. Returns whether any object was waiting to gain or lose one.
    pub async fn update(&mut self, objects: &Objects, reconcilers: &[Box<dyn Reconciler>], writer: &Writer) -> bool {
        let deleting: BTreeSet<&String> = objects.values().filter(|o| o.is_deleting).map(|o| &o.uid).collect();
        self.deleting.retain(|uid, _| deleting.contains(uid));

        let mut waiting = Vec::new();
        for object in objects.values() {
            let Some(reconciler) = reconcilers.iter().position(|it| it.kind().word() == object.kind) else { continue };
            let has_finalizer = object.finalizers.iter().any(|name| name == FINALIZER);
            let deleted_at = match (has_finalizer, object.is_deleting) {
                (false, false) if reconcilers[reconciler].needs_finalizer(object) => None,
                (true, true) => Some(*self.deleting.entry(object.uid.clone()).or_insert_with(Instant::now)),
                _ => continue,
            };
            waiting.push(Waiting { object: object.clone(), reconciler, deleted_at });
        }
        let has_work = !waiting.is_empty();

        // An object whose request fails or does not fit into the round is found again by the next pass.
        let update = |Waiting { object, reconciler, deleted_at }: Waiting| async move {
            let Some(deleted_at) = deleted_at else {
                writer.set_finalizer(&object, true).await;
                return;
            };
            let is_overdue = deleted_at.elapsed() >= RELEASE_AFTER;
            if is_overdue || reconcilers[reconciler].has_ended(&object).await {
                writer.set_finalizer(&object, false).await;
            }
        };
        in_time(Instant::now(), waiting).map(update).buffer_unordered(WRITES_AT_ONCE).collect::<()>().await;
        has_work
    }
}
