//! The POST policy of an upload form: the signed list of what the form may contain, and until when. Pure.
//!
//! Source: Amazon S3 API Reference, "POST Policy".
use super::fields::FormFields;
use crate::request::checksum::UPLOAD_BYTES_MAX;
use crate::text::date;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use jiff::Timestamp;
use s3s::{S3Error, S3Result, s3_error};
use serde::Deserialize;
use serde_json::Value;
use std::ops::RangeInclusive;

/// Fields that the policy need not name, because they carry it or its signature.
const EXEMPT_FIELDS: [&str; 4] = ["awsaccesskeyid", "policy", "signature", "x-amz-signature"];
/// The prefixes of further fields that the policy need not name. MinIO's clients add encryption after signing, and a checksum
/// can only make an upload fail.
const EXEMPT_PREFIXES: [&str; 2] = ["x-amz-checksum-", "x-amz-server-side-encryption"];

/// A parsed POST policy.
pub struct FormPolicy {
    expiration: Timestamp,
    conditions: Vec<Condition>,
    /// The allowed sizes of the file in bytes.
    sizes: RangeInclusive<u64>,
}

/// A condition on one field.
struct Condition {
    /// The name of the form field, in lower case and without `$`.
    field: String,
    value: String,
    is_prefix: bool,
}

#[derive(Deserialize)]
struct PolicyJson {
    expiration: String,
    conditions: Vec<Value>,
}

fn invalid(why: impl std::fmt::Display) -> S3Error {
    s3_error!(InvalidPolicyDocument, "Invalid POST policy: {why}.")
}

fn denied(why: impl std::fmt::Display) -> S3Error {
    s3_error!(AccessDenied, "Invalid according to Policy: {why}.")
}

impl FormPolicy {
    /// Parses the value of the `policy` field.
    ///
    /// # Errors
    /// 400 `InvalidPolicyDocument`.
    pub fn parse(encoded: &str) -> S3Result<FormPolicy> {
        let json = BASE64_STANDARD.decode(encoded).map_err(|_| invalid("it is not base64"))?;
        let json: PolicyJson = serde_json::from_slice(&json).map_err(invalid)?;
        let expiration = json.expiration.parse().ok().filter(|_| !json.expiration.contains(' '));
        let expiration = expiration.ok_or_else(|| invalid("write the expiration like 2030-01-31T12:00:00Z"))?;
        let mut policy = FormPolicy { expiration, conditions: Vec::new(), sizes: 0..=UPLOAD_BYTES_MAX };
        for condition in &json.conditions {
            policy.add(condition).ok_or_else(|| invalid(format!("{condition} is not a valid condition")))?;
        }
        if policy.conditions.is_empty() {
            return Err(invalid("it has no conditions on fields"));
        }
        Ok(policy)
    }

    /// Adds one entry of `conditions`. Returns `None` if it is malformed.
    fn add(&mut self, condition: &Value) -> Option<()> {
        let (field, value, is_prefix) = match condition {
            Value::Object(pair) if pair.len() == 1 => {
                pair.iter().next().map(|(field, value)| (field.as_str(), value, false))?
            }
            Value::Array(items) => {
                let [operator, first, second] = &items[..] else { return None };
                match operator.as_str()?.to_ascii_lowercase().as_str() {
                    "eq" => (first.as_str()?, second, false),
                    "starts-with" => (first.as_str()?, second, true),
                    "content-length-range" => return self.limit_size(first, second),
                    _ => return None,
                }
            }
            _ => return None,
        };
        let field = field.strip_prefix('$').unwrap_or(field).to_ascii_lowercase();
        self.conditions.push(Condition { field, value: value.as_str()?.to_owned(), is_prefix });
        Some(())
    }

    fn limit_size(&mut self, least: &Value, most: &Value) -> Option<()> {
        let size = |value: &Value| value.as_u64().or_else(|| value.as_str()?.parse().ok());
        let (least, most) = (size(least)?, size(most)?);
        self.sizes = least.max(*self.sizes.start())..=most.min(*self.sizes.end());
        (least <= most).then_some(())
    }

    /// Checks a form that was posted to `bucket`, and returns the allowed sizes of its file.
    ///
    /// # Errors
    /// 403 if the policy has expired or a condition fails. Also 403 if the bucket or a field is not covered by any condition.
    pub fn check(self, fields: &FormFields, bucket: &str, now_millis: u64) -> S3Result<RangeInclusive<u64>> {
        if date(now_millis) >= self.expiration {
            return Err(denied("the policy has expired"));
        }
        if fields.get("bucket").is_some_and(|named| named != bucket) {
            return Err(invalid("the form field 'bucket' does not match the bucket in the URL"));
        }
        if let Some(failed) = self.conditions.iter().find(|condition| !condition.holds(fields, bucket)) {
            let test = if failed.is_prefix { "start with" } else { "be" };
            return Err(denied(format!("the field {:?} must {test} {:?}", failed.field, failed.value)));
        }
        let is_exempt =
            |name: &str| EXEMPT_FIELDS.contains(&name) || EXEMPT_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        let is_named = |name: &str| self.conditions.iter().any(|condition| condition.field == name);
        match fields.names().chain(["bucket"]).find(|name| !is_exempt(name) && !is_named(name)) {
            Some(name) => Err(denied(format!("the policy has no condition for the field {name:?}"))),
            None => Ok(self.sizes),
        }
    }
}

impl Condition {
    fn holds(&self, fields: &FormFields, bucket: &str) -> bool {
        let value = if self.field == "bucket" { Some(bucket.to_owned()) } else { fields.expanded(&self.field) };
        if !self.is_prefix {
            // The signer may have allowed `${filename}` itself.
            return value.as_ref() == Some(&self.value) || fields.get(&self.field) == Some(self.value.as_str());
        }
        let value = value.unwrap_or_default();
        // Browsers use the last of several content types, so each of them has to match.
        value.starts_with(&self.value)
            && (self.field != "content-type" || value.split(',').all(|kind| kind.trim().starts_with(&self.value)))
    }
}
