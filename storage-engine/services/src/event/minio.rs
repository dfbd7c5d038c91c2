//! The differences between MinIO's event records and those of S3. Pure.
//!
//! Listeners and `arn:minio:` targets always get the fields that only MinIO has. The fields in which the two formats disagree
//! change only with the setting `minio_event_format`, because existing consumers may compare them.
use super::name::EventName;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use storage_model::version::{EncryptionMethod, Version};

/// The format of an event record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RecordFormat {
    S3,
    /// S3's record with MinIO's additional fields.
    #[default]
    Extended,
    Minio,
}

impl RecordFormat {
    /// Returns the types under which a consumer can subscribe to an event, in order of preference.
    pub fn names(self, event: EventName) -> impl Iterator<Item = EventName> {
        std::iter::once(event).chain((self == RecordFormat::Minio).then(|| event.in_minio()))
    }

    /// Converts an S3 record to this format.
    pub fn convert(self, record: &mut Value, metadata: Option<BTreeMap<String, String>>) {
        if self == RecordFormat::S3 {
            return;
        }
        record["source"] = json!({ "host": "", "port": "", "userAgent": "" });
        record["requestParameters"]["principalId"] = "".into();
        record["requestParameters"]["region"] = record["awsRegion"].clone();
        if let Some(metadata) = metadata {
            record["s3"]["object"]["userMetadata"] = json!(metadata);
        }
        if self == RecordFormat::Minio {
            let name = record["eventName"].as_str().unwrap_or_default().trim_start_matches("s3:").to_owned();
            record["eventName"] = format!("s3:{name}").into();
            record["eventSource"] = "minio:s3".into();
            record["eventVersion"] = "2.0".into();
        }
    }
}

/// Returns an object's content headers and user metadata under MinIO's names, such as `content-type` and `X-Amz-Meta-My-Key`.
/// Returns `None` for a delete marker, and for an SSE-C object, whose metadata only the holder of its key may read.
pub fn user_metadata(version: &Version) -> Option<BTreeMap<String, String>> {
    let birth = version.birth.as_ref().filter(|_| !version.is_delete_marker())?;
    if birth.encryption.as_ref().is_some_and(|encryption| matches!(encryption.method, EncryptionMethod::Customer(_))) {
        return None;
    }
    let mut all = birth.headers.clone();
    for (name, value) in &birth.metadata {
        let mut header = "X-Amz-Meta-".to_owned();
        for letter in name.chars() {
            header.push(if header.ends_with('-') { letter.to_ascii_uppercase() } else { letter });
        }
        all.insert(header, value.clone());
    }
    Some(all)
}
