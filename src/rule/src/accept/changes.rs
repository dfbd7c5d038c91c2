//! Converts the settings for detecting changes in an external store into plain values.
use super::{UnusableField, parse_duration};
use crate::FileRef;
use crate::changes::{ChangesDoc, EventsDoc, SCAN_INTERVAL_MILLIS};
use crate::resource::changes::Changes;
use crate::resource::shared::Switch;

const SCAN_INTERVAL_MILLIS_MIN: u64 = 1_000;

/// Converts the settings in `field` of a resource.
///
/// # Errors
/// [`UnusableField`] if the scan interval is too short.
pub(super) fn accept(field: &'static str, changes: Option<&Changes>) -> Result<ChangesDoc, UnusableField> {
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
