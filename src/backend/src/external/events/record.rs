//! Parses S3 event messages: plain records, and those inside SNS and EventBridge envelopes. This module does no I/O.
use serde_json::Value;
use storage_core::percent::decode_query;

const KEY_BYTES_MAX: usize = 1024;

/// A notice from an event that one key may have changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hint {
    pub key: String,
    /// The store's ID of the version, if the event names one.
    pub store_id: Option<String>,
    pub kind: HintKind,
}

/// What an event says has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HintKind {
    Created,
    MarkerCreated,
    Removed,
    /// The tags, retention or legal hold have changed, which a listing does not show.
    Attributes,
}

/// One event of a message.
#[derive(Debug)]
pub(super) struct Record {
    pub bucket: String,
    pub hint: Hint,
    /// The `OpaqueData` attribute of the Ceph topic.
    pub token: Option<String>,
}

/// Parses a message of MinIO's listen API or of Ceph, whose keys are not encoded. Returns `None` if it is not an event message.
pub(super) fn parse(message: &[u8]) -> Option<Vec<Record>> {
    records(&serde_json::from_slice(message).ok()?)
}

/// Parses the body of an SQS message. Returns `None` if it is not an event message.
pub(super) fn parse_queued(body: &str) -> Option<Vec<Record>> {
    let mut message: Value = serde_json::from_str(body).ok()?;
    if message["Type"] == "Notification" {
        message = serde_json::from_str(message["Message"].as_str()?).ok()?;
    }
    if message["Event"] == "s3:TestEvent" {
        return Some(Vec::new());
    }
    let mut all = match message["detail-type"].as_str() {
        Some(name) => {
            let detail = &message["detail"];
            let name = detail["deletion-type"].as_str().unwrap_or(name);
            let event = || record(name, detail, "version-id", None);
            // A key that reads differently once decoded gets both hints, so nothing depends on whether EventBridge encodes it.
            let mut both = vec![event()?, decoded(event()?)];
            both.dedup_by(|a, b| a.hint == b.hint);
            both
        }
        None => records(&message)?.into_iter().map(decoded).collect(),
    };
    all.retain(|record| record.hint.key.len() <= KEY_BYTES_MAX);
    Some(all)
}

fn decoded(mut record: Record) -> Record {
    record.hint.key = decode_query(&record.hint.key).unwrap_or(record.hint.key);
    record
}

fn records(message: &Value) -> Option<Vec<Record>> {
    let one =
        |event: &Value| record(event["eventName"].as_str()?, &event["s3"], "versionId", text(&event["opaqueData"]));
    match message.get("Records")? {
        // MinIO's keep-alive message.
        Value::Null => Some(Vec::new()),
        events => Some(events.as_array()?.iter().filter_map(one).collect()),
    }
}

fn record(name: &str, subject: &Value, id_field: &str, token: Option<String>) -> Option<Record> {
    let object = &subject["object"];
    let hint = Hint { key: text(&object["key"])?, store_id: text(&object[id_field]), kind: kind(name) };
    Some(Record { bucket: text(&subject["bucket"]["name"])?, hint, token })
}

/// Returns a string that is not empty, and at most as long as an encoded key.
fn text(value: &Value) -> Option<String> {
    value.as_str().filter(|text| (1..=3 * KEY_BYTES_MAX).contains(&text.len())).map(str::to_owned)
}

/// Classifies the event names of all vendors, such as `s3:ObjectCreated:PutTagging` and `Object Tags Added`.
fn kind(name: &str) -> HintKind {
    let has = |words: &[&str]| words.iter().any(|word| name.contains(word));
    if has(&["Tag", "Retention", "LegalHold"]) {
        HintKind::Attributes
    } else if has(&["MarkerCreated", "Marker Created"]) {
        HintKind::MarkerCreated
    } else if has(&["Removed", "Delete", "Expiration"]) {
        HintKind::Removed
    } else {
        HintKind::Created
    }
}
