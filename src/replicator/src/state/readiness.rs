//! Tracks whether the replicator is starting, ready or stopping.
use isthmus_report::{Code, Condition};
use tokio::sync::watch;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The check for data loss or the first rule set is still pending, so a report can lack problems.
    #[default]
    Starting,
    Ready,
    Stopping,
}

#[derive(Default)]
pub(crate) struct Readiness(watch::Sender<Phase>);

impl Readiness {
    pub(crate) fn phase(&self) -> Phase {
        *self.0.borrow()
    }

    pub(crate) fn enter(&self, phase: Phase) {
        self.0.send_replace(phase);
    }

    /// Waits while the replicator is starting.
    pub(crate) async fn until_started(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.subscribe().wait_for(|phase| *phase != Phase::Starting).await;
    }

    /// Returns the condition of the Site named `site` while the replicator is starting.
    pub(crate) fn condition(&self, site: &str) -> Option<Condition> {
        let message = "this site is starting; it has yet to check its store for data loss, and to start its links";
        let is_starting = self.phase() == Phase::Starting;
        is_starting.then(|| Condition::new(&format!("Site/{site}"), Code::Starting, message.into()))
    }
}
