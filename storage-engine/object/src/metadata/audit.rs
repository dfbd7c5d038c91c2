//! Passes changes to the audit log from code that does not know which request, if any, has caused them.
pub mod deletes;

use deletes::{DeleteAuthor, DeleteLog};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};
use storage_core::clock::HlcClock;
use storage_drive::entropy;

tokio::task_local! {
    static CHANGES: RequestChanges;
}

/// An audit line about something other than a request to the S3 endpoint. No field may contain a secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditEntry {
    /// When the operation began.
    pub time: String,
    /// A unique ID, by which a reader recognizes a line that was delivered twice.
    pub request: String,
    /// Where the operation came from, such as the admin socket or a peer.
    pub origin: String,
    /// The Unix user who connected to the admin socket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    pub operation: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub target: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<String>,
    pub status: u16,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
}

impl AuditEntry {
    /// The status and error of an operation that was cancelled, and may have taken effect.
    pub const INTERRUPTED: (u16, &str) = (499, "OutcomeUnknown");

    /// Describes a successful operation.
    pub fn new(origin: &str, operation: &str, now_millis: u64) -> AuditEntry {
        let time = jiff::Timestamp::from_millisecond(i64::try_from(now_millis).unwrap_or(i64::MAX));
        let time = time.unwrap_or(jiff::Timestamp::MAX).to_string();
        let request = entropy::request_id().as_simple().to_string();
        let operation = operation.into();
        AuditEntry { time, request, origin: origin.into(), operation, status: 200, ..AuditEntry::default() }
    }
}

/// The audit log as the object layer sees it.
pub trait AuditSink: Send + Sync {
    fn record(&self, entry: &AuditEntry, now_millis: u64);
}

/// The changes that one request has made. Cheap to clone.
#[derive(Clone, Default)]
pub struct RequestChanges(Arc<Mutex<Vec<String>>>);

impl RequestChanges {
    /// Runs `request`, and collects what it passes to [`Self::audit_changes`]. The caller must write the audit line,
    /// also if the future is dropped.
    pub fn collect<F: Future>(self, request: F) -> impl Future<Output = F::Output> {
        CHANGES.scope(self, request)
    }

    /// Removes and returns the changes collected so far.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock())
    }
}

/// Passes entries to the audit log, if the store has one.
pub struct Auditor {
    clock: HlcClock,
    sink: OnceLock<Arc<dyn AuditSink>>,
    deletes: Arc<DeleteLog>,
}

impl Auditor {
    pub(crate) fn new(clock: HlcClock, deletes: Arc<DeleteLog>) -> Self {
        Auditor { clock, sink: Default::default(), deletes }
    }

    pub fn delete_log(&self) -> &DeleteLog {
        &self.deletes
    }

    /// Records committed changes on the audit line of the request that this task serves. Outside a request they get a line
    /// of their own, with `source` as its origin.
    pub fn audit_changes(&self, source: &str, changes: Vec<String>) {
        if changes.is_empty() || self.sink.get().is_none() {
            return;
        }
        match CHANGES.try_with(RequestChanges::clone) {
            Ok(request) => request.0.lock().extend(changes),
            Err(_) => self.write_entry(&AuditEntry {
                changes,
                ..AuditEntry::new(source, "ApplyChanges", self.clock.now_millis())
            }),
        }
    }

    /// Writes a line to the audit log, if the store has one.
    pub fn write_entry(&self, entry: &AuditEntry) {
        let is_command = entry.origin == "socket" && entry.status == 200;
        if is_command && let Ok(time) = entry.time.parse::<jiff::Timestamp>() {
            let by = || DeleteAuthor::Socket { uid: entry.uid };
            self.deletes.record_command(&entry.operation, &entry.target, time.as_millisecond().unsigned_abs(), by);
        }
        if let Some(log) = self.sink.get() {
            log.record(entry, self.clock.now_millis());
        }
    }

    /// Sets the audit log. Only the first call has an effect.
    pub fn set_audit_log(&self, log: Arc<dyn AuditSink>) {
        _ = self.sink.set(log);
    }
}
