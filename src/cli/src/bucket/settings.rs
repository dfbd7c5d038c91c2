//! `isthmus bucket show` and `set`: read and write a bucket's S3 configuration.
use super::{Bucket, NONE, limits, tag_pairs};
use crate::shared::client::{TIMEOUT, api, call};
use crate::shared::input;
use crate::shared::output;
use crate::shared::resource::Switch;
use crate::shared::socket::Error;
use anyhow::{Context, bail};
use hyper::Method;
use isthmus_support::exit;
use isthmus_support::words::printable;
use quick_xml::escape::escape;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::path::Path;
use storage_core::restrictions::Kind;

/// The body of the S3 request that writes a setting, or `None` to remove the setting.
type Document = Option<String>;

#[derive(clap::Args, Debug)]
#[group(required = true)]
pub(crate) struct Settings {
    /// Enable or suspend versioning.
    #[arg(long, value_enum, value_name = "STATE")]
    versioning: Option<Switch>,
    /// Use the bucket policy in this JSON file, or `-` for standard input.
    #[arg(long, value_name = "FILE|none")]
    policy: Option<String>,
    /// Encrypt new objects by default: sse-s3, sse-kms, or sse-kms:KEY with the name of a master key.
    #[arg(long, value_name = "KIND|none", value_parser = encryption)]
    encryption: Option<Document>,
    /// Enable Object Lock permanently, and leave the default retention as it is.
    #[arg(long, conflicts_with = "retention")]
    object_lock: bool,
    /// Lock new versions by default, such as governance:30d or compliance:1y. This enables Object Lock permanently.
    #[arg(long, value_name = "MODE:PERIOD|none", value_parser = retention)]
    retention: Option<Document>,
    /// Replace the bucket's tags.
    #[arg(long, value_name = "KEY=VALUE,...|none", value_parser = tags)]
    tags: Option<Document>,
    /// Remove the lifecycle rules. `isthmus bucket expire` and `isthmus bucket lifecycle` set new ones.
    #[arg(long, value_name = NONE, value_parser = [NONE])]
    lifecycle: Option<String>,
}

/// Wraps XML in nested elements, whose names are separated by slashes.
pub(super) fn wrap(path: &str, xml: &str) -> String {
    path.rsplit('/').fold(xml.into(), |inner, name| format!("<{name}>{inner}</{name}>"))
}

pub(super) fn versioning(switch: Switch) -> String {
    wrap("VersioningConfiguration/Status", if switch == Switch::On { "Enabled" } else { "Suspended" })
}

fn encryption(text: &str) -> anyhow::Result<Document> {
    let default = match text.split_once(':').unwrap_or((text, "")) {
        (NONE, "") => return Ok(None),
        ("sse-s3", "") => wrap("SSEAlgorithm", "AES256"),
        ("sse-kms", "") => wrap("SSEAlgorithm", "aws:kms"),
        ("sse-kms", key) => wrap("SSEAlgorithm", "aws:kms") + &wrap("KMSMasterKeyID", &escape(key)),
        _ => bail!("expected sse-s3, sse-kms, sse-kms:KEY or none"),
    };
    Ok(Some(wrap("ServerSideEncryptionConfiguration/Rule/ApplyServerSideEncryptionByDefault", &default)))
}

/// Returns the rule of an Object Lock configuration.
fn retention(text: &str) -> anyhow::Result<Document> {
    let rule = || {
        let (mode @ ("governance" | "compliance"), period) = text.split_once(':')? else { return None };
        let (count, unit) =
            period.strip_suffix('d').zip(Some("Days")).or(period.strip_suffix('y').zip(Some("Years")))?;
        let period = wrap(unit, &count.parse::<u16>().ok()?.to_string());
        Some(wrap("Rule/DefaultRetention", &(wrap("Mode", &mode.to_uppercase()) + &period)))
    };
    let expected = "expected a form such as governance:30d or compliance:1y, or none";
    (text != NONE).then(|| rule().context(expected)).transpose()
}

fn tags(text: &str) -> anyhow::Result<Document> {
    let tag = |(key, value): (&str, &str)| wrap("Tag", &(wrap("Key", &escape(key)) + &wrap("Value", &escape(value))));
    let set: String = tag_pairs(text)?.into_iter().map(tag).collect();
    Ok((!set.is_empty()).then(|| wrap("Tagging/TagSet", &set)))
}

impl Settings {
    /// Writes the settings one after the other, and stops at the first that fails.
    pub(super) async fn apply(self, bucket: &Bucket) -> Result<u8, Error> {
        let policy = self.policy.map(|file| (file != NONE).then(|| input::read(Path::new(&file))).transpose());
        let lock = |rule: Document| {
            Some(wrap("ObjectLockConfiguration", &(wrap("ObjectLockEnabled", "Enabled") + &rule.unwrap_or_default())))
        };
        // One request does both, but removing the default retention must not enable Object Lock, nor the reverse.
        let retention = if self.object_lock || self.retention == Some(None) {
            (read(bucket, "?object-lock").await?.is_none() == self.object_lock).then_some(None)
        } else {
            self.retention
        };
        let removals = [(Kind::Expiry, self.lifecycle.is_some()), (Kind::Deny, matches!(policy, Some(Ok(None))))];
        let changes = [
            ("?versioning", self.versioning.map(|switch| Some(versioning(switch)))),
            ("?encryption", self.encryption),
            ("?tagging", self.tags),
            ("?lifecycle", self.lifecycle.map(|_| None)),
            ("?policy", policy.transpose().map_err(Error::refused)?),
            ("?object-lock", retention.map(lock)),
        ];
        let mut saved: Vec<&str> = Vec::new();
        for (query, document) in changes {
            let Some(document) = document else { continue };
            let written = bucket.write(query, document.as_deref()).await;
            if written.is_err() && !saved.is_empty() {
                eprintln!("WARNING  only these settings were changed: {}", saved.join(", "));
            }
            written?;
            saved.push(&query[1..]);
        }
        for (kind, is_removed) in removals {
            if is_removed {
                warn_of_restrictions(bucket, kind).await;
            }
        }
        Ok(bucket.done("changed"))
    }
}

async fn read(bucket: &Bucket, query: &str) -> Result<Document, Error> {
    bucket.send(Method::GET, query, &[], "").await
}

/// The elements of the configuration documents that `show` prints.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Configuration {
    status: Option<String>,
    object_lock_enabled: Option<String>,
    rule: Vec<Json>,
    tag_set: TagSet,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TagSet {
    tag: Vec<Json>,
}

fn text<'a>(element: &'a Json, name: &str) -> Option<&'a str> {
    element[name]["$text"].as_str()
}

/// Returns what the store tells the caller about the bucket.
async fn facts(bucket: &Bucket) -> anyhow::Result<Json> {
    let path = format!("{}?bucket={}", isthmus_admin::api::PERMISSIONS, bucket.name);
    let (_, body) = tokio::time::timeout(TIMEOUT, bucket.remote.send(Method::GET, &path, &[], "".into())).await??;
    Ok(serde_json::from_slice::<Json>(&body)?["bucket"].clone())
}

/// Names the restrictions of other sites that a change of the bucket's own setting does not end, or says that they are unknown.
pub(super) async fn warn_of_restrictions(bucket: &Bucket, kind: Kind) {
    for warning in restriction_warnings(facts(bucket).await, kind) {
        eprintln!("WARNING  {}", printable(&warning));
    }
}

fn restriction_warnings(facts: anyhow::Result<Json>, kind: Kind) -> Vec<String> {
    let unlisted = "the store does not list them, or the caller lacks s3:GetBucketPolicy";
    let all = match facts.and_then(|facts| facts["restrictions"].as_array().cloned().context(unlisted)) {
        Ok(all) => all,
        Err(error) => return vec![format!("cannot tell whether {} from other sites apply: {error:#}", kind.name())],
    };
    let summaries = all.iter().filter(|it| it["kind"] == json!(kind)).filter_map(|it| it["summary"].as_str());
    summaries.map(|summary| format!("the {summary} still apply; change them at that site")).collect()
}

/// Returns what those facts say about the bucket's windows: `history_days`, `history_source` and `recovery_source`.
fn windows(facts: &Json) -> anyhow::Result<Json> {
    let history = facts.get("history").context("it needs s3:ListBucket")?;
    // A store without a replicator knows only the days.
    let days_only = json!({"history_days": history["days"], "history_source": "unknown", "recovery_source": "unknown"});
    Ok(facts.get("windows").cloned().unwrap_or(days_only))
}

/// Returns what those facts say about the restrictions from other sites: all details, or one line.
fn restrictions(facts: &Json, is_data: bool) -> Json {
    let all = &facts["restrictions"];
    if is_data {
        return all.clone();
    }
    let summaries = Vec::from_iter(all.as_array().into_iter().flatten().filter_map(|it| it["summary"].as_str()));
    json!((!summaries.is_empty()).then(|| summaries.join("; ")))
}

/// Returns the recovery window. Reading it needs an admin permission, which the bucket's owner may lack.
async fn recovery_window(Bucket { name, request, .. }: &Bucket) -> anyhow::Result<Json> {
    let report = call(&request.socket, api::GET_SITES).query(&[("local", "true")]).read().await?.recoverable;
    anyhow::ensure!(report.unknown.is_none(), "{}", report.unknown.unwrap_or_default());
    let found = report.buckets.iter().find(|it| it.bucket == *name);
    Ok(if request.output.is_data() { json!(found) } else { json!(found.map(|it| it.summary())) })
}

pub(super) async fn show(bucket: &Bucket) -> Result<u8, Error> {
    let parsed = async |query| match read(bucket, query).await? {
        Some(xml) => quick_xml::de::from_str(&xml).context("cannot parse the response").map_err(Error::Unknown),
        None => Ok(Configuration::default()),
    };
    let lock = parsed("?object-lock").await?;
    let retention = lock.rule.first().map(|rule| &rule["DefaultRetention"]).and_then(|rule| {
        let (count, unit) = text(rule, "Days").zip(Some('d')).or(text(rule, "Years").zip(Some('y')))?;
        Some(format!("{}:{count}{unit}", text(rule, "Mode")?.to_lowercase()))
    });
    let encryption = parsed("?encryption").await?.rule.first().map(|rule| {
        let rule = &rule["ApplyServerSideEncryptionByDefault"];
        let kind = if text(rule, "SSEAlgorithm") == Some("AES256") { "sse-s3" } else { "sse-kms" };
        text(rule, "KMSMasterKeyID").map_or(kind.into(), |key| format!("{kind}:{key}"))
    });
    let tags = parsed("?tagging").await?.tag_set.tag;
    let tags = tags.iter().filter_map(|tag| Some((text(tag, "Key")?, text(tag, "Value").unwrap_or_default())));
    let policy = read(bucket, "?policy").await?.map(|text| serde_json::from_str(&text).unwrap_or(Json::String(text)));
    let request = call(&bucket.request.socket, api::GET_QUOTA).through(&bucket.remote);
    // Reading the quota needs an admin permission, which the bucket's owner may lack.
    let quota = request.query(&[("bucket", bucket.name.as_str())]).read().await;
    let is_data = bucket.request.output.is_data();
    let unknown = |error: anyhow::Error| {
        if is_data { json!({ "error": format!("{error:#}") }) } else { json!(format!("unknown: {error:#}")) }
    };
    let facts = facts(bucket).await;
    // GetBucketVersioning does not report versioning that nobody has asked for.
    let is_automatic = facts.as_ref().is_ok_and(|facts| facts["is_versioning_automatic"] == true);
    let versioning = if is_automatic { Some("Automatic".to_owned()) } else { parsed("?versioning").await?.status };
    let restrictions = match &facts {
        Ok(facts) => restrictions(facts, is_data),
        Err(error) => unknown(anyhow::anyhow!("{error:#}")),
    };
    let windows = facts.and_then(|facts| windows(&facts)).map_err(unknown);
    let of_windows = |name: &str| windows.as_ref().map_or_else(Json::clone, |windows| windows[name].clone());
    let settings = [
        ("versioning", json!(versioning)),
        ("object_lock", json!(lock.object_lock_enabled)),
        ("retention", json!(retention)),
        ("encryption", json!(encryption)),
        ("tags", tags.collect()),
        ("lifecycle_rules", json!(parsed("?lifecycle").await?.rule.len())),
        ("quota", quota.map_or_else(unknown, |it| if is_data { json!(it) } else { json!(limits(&it)) })),
        ("history_days", of_windows("history_days")),
        ("history_source", of_windows("history_source")),
        ("recovery_window", recovery_window(bucket).await.unwrap_or_else(unknown)),
        ("recovery_source", of_windows("recovery_source")),
        ("policy", json!(policy)),
        ("restrictions", restrictions),
    ];
    if is_data {
        output::data(bucket.request.output, &Json::from_iter(settings));
    } else {
        for (name, value) in settings {
            let plain = value.as_str().or(value.is_null().then_some(NONE));
            say!("{:16} {}", name.replace('_', " "), plain.map_or_else(|| value.to_string(), String::from));
        }
    }
    Ok(exit::OK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restrictions_that_cannot_be_read_are_not_taken_for_none() {
        assert!(restriction_warnings(Ok(json!({"restrictions": []})), Kind::Deny).is_empty());
        for facts in [Ok(Json::Null), Err(anyhow::anyhow!("timed out"))] {
            assert!(restriction_warnings(facts, Kind::Deny)[0].starts_with("cannot tell whether Deny statements"));
        }
    }
}
