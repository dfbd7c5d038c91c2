//! The settings for detecting changes in an external store, as plain values.
use super::FileRef;
use super::accept::{UnusableField, parse_duration};
use super::resource::changes::Changes;
use super::resource::shared::Switch;

/// The default scan interval, which `backend/external/schedule.rs` lengthens for a large bucket with working events.
const SCAN_INTERVAL_MILLIS: u64 = 5 * 60_000;
const SCAN_INTERVAL_MILLIS_MIN: u64 = 1_000;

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
    /// Converts the settings in `field` of a resource.
    ///
    /// # Errors
    /// [`UnusableField`] if the scan interval is too short.
    pub fn accept(field: &'static str, changes: Option<&Changes>) -> Result<Self, UnusableField> {
        let Some(Changes { scan_interval, events, sqs, webhook }) = changes else { return Ok(ChangesDoc::default()) };
        let scan_interval_millis = match scan_interval {
            None => SCAN_INTERVAL_MILLIS,
            Some(text) => {
                let millis =
                    parse_duration(text).filter(|millis| *millis >= SCAN_INTERVAL_MILLIS_MIN).ok_or_else(|| {
                        UnusableField { field, message: format!("invalid scanInterval `{}`: use at least 1s", text.0) }
                    })?;
                // The default grows with the bucket. A millisecond keeps a chosen interval from being taken for it.
                millis + u64::from(millis == SCAN_INTERVAL_MILLIS)
            }
        };
        let events = match (events, sqs, webhook) {
            (Switch::Disabled, ..) => EventsDoc::Off,
            (_, Some(sqs), _) => EventsDoc::Sqs { queue_url: sqs.queue_url.clone() },
            (_, _, Some(webhook)) => EventsDoc::Webhook {
                token: FileRef { is_secret: true, name: webhook.token_secret_ref.name.clone(), key: "token".into() },
                url: webhook.url.clone(),
            },
            _ => EventsDoc::Listen,
        };
        Ok(ChangesDoc { scan_interval_millis, events })
    }

    /// Returns the key of the Secret that these settings refer to, if any.
    pub fn secret(&self) -> Option<FileRef> {
        match &self.events {
            EventsDoc::Webhook { token, .. } => Some(token.clone()),
            _ => None,
        }
    }
}
