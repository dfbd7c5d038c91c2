//! Builds the JSON of an event: S3's record, and the two top-level fields that MinIO adds. Pure.
//!
//! The change feed does not record who made a change, so the identity fields are present but empty.
use super::changes::VersionChange;
use super::minio::{RecordFormat, user_metadata};
use bytes::Bytes;
use serde_json::{Value, json};
use storage_core::percent;
use storage_model::version::{Version, VersionKind};

/// An event message, ready to send to a notification target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventMessage {
    pub bucket: String,
    pub key: String,
    /// The message body, as JSON.
    pub body: Bytes,
}

/// The details of the bucket and the store that an event message includes.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    pub bucket: &'a str,
    /// The owner of the bucket.
    pub owner: &'a str,
    pub region: &'a str,
    /// Whether the S3 API reports version IDs for this bucket.
    pub is_versioned: bool,
}

/// Builds the message for an event that matched the notification rule `rule_id`.
pub fn message(
    context: &Context<'_>,
    rule_id: &str,
    version: &Version,
    news: &VersionChange,
    format: RecordFormat,
) -> EventMessage {
    let name = news.name.as_str();
    let mut record = record(context, rule_id, version, news, name);
    format.convert(&mut record, user_metadata(version));
    let key = format!("{}/{}", context.bucket, version.key);
    let body = json!({ "EventName": format!("s3:{name}"), "Key": key, "Records": [record] });
    EventMessage { bucket: context.bucket.into(), key: version.key.clone(), body: body.to_string().into() }
}

/// Builds the S3 event record for one event.
pub fn record(context: &Context<'_>, rule_id: &str, version: &Version, news: &VersionChange, name: &str) -> Value {
    let at = i64::try_from(news.at.millis()).ok().and_then(|at| jiff::Timestamp::from_millisecond(at).ok());
    let mut object = json!({
        "key": percent::encode_event_key(&version.key),
        // The later of two events for one key has the greater sequencer.
        "sequencer": format!("{:016X}", news.at.bits()),
    });
    if let Some(birth) = version.birth.as_ref().filter(|birth| birth.kind == VersionKind::Object) {
        object["size"] = birth.size_bytes.into();
        object["eTag"] = birth.etag.as_str().into();
        object["contentType"] = birth.headers.get("content-type").cloned().into();
    }
    if context.is_versioned {
        object["versionId"] = version.id.to_string().into();
    }
    json!({
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "awsRegion": context.region,
        "eventTime": format!("{:.3}", at.unwrap_or_default()),
        "eventName": name,
        "userIdentity": { "principalId": "" },
        "requestParameters": { "sourceIPAddress": "" },
        "responseElements": { "x-amz-request-id": "", "x-amz-id-2": "", "x-isthmus-site": news.origin.as_str() },
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": rule_id,
            "bucket": {
                "name": context.bucket,
                "ownerIdentity": { "principalId": context.owner },
                "arn": format!("arn:aws:s3:::{}", context.bucket),
            },
            "object": object,
        },
    })
}
