//! The settings for detecting changes in an external store, as plain values.
use super::FileRef;

/// The default scan interval, which `backend/external/schedule.rs` lengthens for a large bucket with working events.
pub(crate) const SCAN_INTERVAL_MILLIS: u64 = 5 * 60_000;

/// How changes in an external store are detected.
#[derive(Clone, Debug, PartialEq)]
pub struct ChangesDoc {
    pub scan_interval_millis: u64,
    pub events: EventsDoc,
}

/// Where the events of an external store come from.
#[derive(Clone, Debug, PartialEq)]
pub enum EventsDoc {
    /// Only scans detect changes.
    Off,
    /// MinIO's listen API, if the store has it.
    Listen,
    /// An SQS queue.
    Sqs { queue_url: String },
    /// Ceph's bucket notifications. With a `url`, the replicator sets them up.
    Webhook { token: FileRef, url: Option<String> },
}

impl Default for ChangesDoc {
    fn default() -> Self {
        ChangesDoc { scan_interval_millis: SCAN_INTERVAL_MILLIS, events: EventsDoc::Listen }
    }
}

impl ChangesDoc {
    /// Returns the key of the Secret that these settings refer to, if any.
    pub fn secret(&self) -> Option<FileRef> {
        match &self.events {
            EventsDoc::Webhook { token, .. } => Some(token.clone()),
            _ => None,
        }
    }
}
