//! Starts and stops a link's sender of early chunks, which exists only while the link has something for it to do.
use super::RunningLink;
use crate::outbound::send::early::ledger::Ledger;
use crate::outbound::send::far_end::{Far, FarEnd};
use crate::outbound::send::push::Route;
use crate::outbound::send::push::early::EarlySender;
use isthmus_peer::client::Connection;
use std::sync::Arc;
use std::time::Duration;

/// How long a link that has ended permanently waits for the peer to delete its chunks.
const DISCARD_MAX: Duration = Duration::from_secs(5);

fn connection_for_segments(far_end: &Far) -> Option<Arc<Connection>> {
    match &*far_end.borrow() {
        Some(FarEnd::Site(connection)) if connection.takes_segments() => Some(connection.clone()),
        _ => None,
    }
}

impl RunningLink<'_> {
    /// Starts the sender if its ledger has changed, and stops it if the link may send nothing.
    pub(super) fn tend_early_chunks(&mut self) {
        let Some(uploads) = self.route.limits.early.uploads() else { return };
        let is_held = self.link.is_held();
        if is_held {
            self.under_way.early = None;
        }
        if self.under_way.early.is_some() || !uploads.take_update() || is_held {
            return;
        }

        // An earlier process may have left chunks at the peer. Many links ask about that only when they have large writes.
        let ledger = uploads.ledger.lock();
        let asks_anyway = ledger.knows_open_writes && self.route.has_run && !self.idle.watch.activity.has_many_links();
        if ledger.is_empty() && !asks_anyway {
            return;
        }
        drop(ledger);

        let Some(connection) = connection_for_segments(&self.far_end) else { return };
        let (route, settings, report) = (self.route.clone(), self.settings.clone(), self.shown.subscribe());
        let sender = EarlySender { route, uploads: uploads.clone(), connection, settings, report };
        self.under_way.early = Some(Box::pin(sender.run()));
    }

    /// Abandons the early chunks in flight and considers all open writes again, under the present settings and connection.
    pub(super) fn restart_early_chunks(&mut self) {
        self.under_way.early = None;
        if let Some(uploads) = self.route.limits.early.uploads() {
            uploads.update(Ledger::requeue);
        }
    }
}

/// Has the peer delete the early chunks of a link that will not run again. If that fails, they stay until they are stale.
pub(super) async fn discard(route: &Route, far_end: &Far) {
    let may_have_chunks = route.limits.early.uploads().is_some_and(|uploads| !uploads.ledger.lock().is_empty());
    if may_have_chunks && let Some(connection) = connection_for_segments(far_end) {
        let _ = tokio::time::timeout(DISCARD_MAX, route.retain_segments(&connection, Vec::new())).await;
    }
}
