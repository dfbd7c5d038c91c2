//! The audit lines of the replicator's operations: commands on the admin socket, and the requests of other sites.
use super::Store;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use storage_object::audit::{AuditEntry, RequestChanges};

/// The longest target in the audit log. It holds a percent-encoded object key.
pub const TARGET_CHARS_MAX: usize = 4096;

tokio::task_local! {
    static OFFERED: Arc<OfferedEntry>;
}

/// The audit entry of an account command. A store in another process writes the entry itself, because only the store knows the
/// changes.
pub(super) struct OfferedEntry {
    pub entry: AuditEntry,
    pub is_written: AtomicBool,
}

impl OfferedEntry {
    /// Returns the entry of the command that this task runs.
    pub fn current() -> Option<Arc<OfferedEntry>> {
        OFFERED.try_with(Arc::clone).ok()
    }
}

/// The audit line of a running operation. Dropping it before [`Self::finish`] records an unknown outcome.
pub struct PendingEntry {
    store: Arc<dyn Store>,
    begun: Arc<OfferedEntry>,
    collected: RequestChanges,
    outcome: (u16, String),
    /// The changes that were made outside the store.
    pub changes: Vec<String>,
}

impl PendingEntry {
    pub fn begin(store: Arc<dyn Store>, mut entry: AuditEntry, target: &str) -> PendingEntry {
        entry.target = target.chars().take(TARGET_CHARS_MAX).collect();
        let (status, error) = AuditEntry::INTERRUPTED;
        let begun = Arc::new(OfferedEntry { entry, is_written: AtomicBool::new(false) });
        let collected = RequestChanges::default();
        PendingEntry { store, begun, collected, outcome: (status, error.into()), changes: Vec::new() }
    }

    /// Runs a command that consists of one request for the store's accounts, and puts its changes on this line.
    pub async fn changing_accounts<F: Future>(&self, command: F) -> F::Output {
        OFFERED.scope(self.begun.clone(), self.collected.clone().collect(command)).await
    }

    /// Writes the line. `error` is an error code, or empty.
    pub fn finish(mut self, status: u16, error: &str) {
        self.outcome = (status, error.into());
    }
}

impl Drop for PendingEntry {
    fn drop(&mut self) {
        if !self.begun.is_written.load(Ordering::Relaxed) {
            let mut entry = self.begun.entry.clone();
            (entry.status, entry.error) = std::mem::take(&mut self.outcome);
            entry.changes = self.collected.take();
            entry.changes.append(&mut self.changes);
            self.store.audit(entry);
        }
    }
}

/// Writes an entry to the log of the process.
pub(super) fn log(entry: &AuditEntry) {
    tracing::info!(audit = %serde_json::json!(entry), "An administrative operation has ended.");
}
