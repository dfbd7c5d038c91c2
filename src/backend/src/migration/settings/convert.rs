//! Converts the configurations of an external bucket into settings for this store. Pure.
use super::Settings;
use super::fetch::{self, Fetched};
use crate::external::lifecycle;
use crate::migration::error::Error;
use crate::migration::finding::{Finding, quoted};
use crate::migration::policy;
use crate::s3::xml::Element;
use anyhow::{Context, bail, ensure};
use isthmus_report::ReasonCode;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use storage_core::access::{Owner, Policy};
use storage_core::percent::encode_path;
use storage_object::DocumentKind;
use storage_s3::check_document;
use storage_s3::provision::settings::{Copyable, EncryptionSetting, RetentionSetting};

/// Converts the configurations of a bucket.
///
/// # Errors
/// The bucket has a setting that protects its data, and that this store cannot enforce.
pub fn convert(bucket: &str, fetched: &Fetched) -> Result<Settings, Error> {
    let mut converter = Converter { subject: format!("bucket {bucket}"), settings: Settings::default() };
    converter.settings.mirror.bucket = bucket.to_owned();
    converter.add_all(bucket, fetched).map_err(|why| Error {
        reason: ReasonCode::SettingUnsupported,
        message: format!("cannot copy the settings of bucket {bucket}: {why:#}; change the setting at the old store"),
    })?;
    converter.settings.findings.sort();
    converter.settings.findings.dedup();
    Ok(converter.settings)
}

struct Converter {
    subject: String,
    settings: Settings,
}

impl Converter {
    fn add_all(&mut self, bucket: &str, fetched: &Fetched) -> anyhow::Result<()> {
        self.settings.is_from_minio = fetched.is_minio;
        self.settings.mirror.quota_bytes = fetched.quota_bytes;
        self.settings.mirror.source.transition_minimum = fetched.transition_minimum.clone();
        for (kind, document) in fetched.documents.iter().filter(|(_, document)| !document.children.is_empty()) {
            match *kind {
                fetch::VERSIONING => self.add_versioning(document)?,
                fetch::LOCK => self.add_lock(document)?,
                fetch::ENCRYPTION => self.add_encryption(document, fetched.encrypts_everything)?,
                fetch::LIFECYCLE => self.add_lifecycle(document),
                fetch::TAGS => self.add_tags(document),
                fetch::CORS => self.add_text(Copyable::Cors, DocumentKind::Cors, document.to_string()),
                fetch::NOTIFICATIONS => self.add_notifications(document),
                fetch::PUBLIC_ACCESS => self.settings.mirror.public_access_block = Some(document.to_string()),
                fetch::REPLICATION if document.find("Rule").is_some() => {
                    let message = "its replication rules are not copied; replace them with a ReplicationRule";
                    self.warn("ReplicationRules", message);
                }
                fetch::ACL if grants_to_others(document) => {
                    self.warn("Acl", "its ACL is not copied; grant the access with a bucket policy");
                }
                _ => {}
            }
        }
        let policy = match &fetched.policy {
            Some(document) if fetched.is_minio => policy::of_bucket(document, bucket, &mut self.settings.findings)?,
            Some(document) => self.enforceable_policy(document, bucket)?,
            None => None,
        };
        self.settings.mirror.source.texts.extend(policy.map(|policy| (Copyable::Policy, policy.to_string())));
        Ok(())
    }

    fn warn(&mut self, code: &str, message: impl Into<String>) {
        self.settings.findings.push(Finding::warning(code, &self.subject, message));
    }

    fn require(&mut self, code: &str, message: String) {
        self.settings.requirements.push(Finding::warning(code, &self.subject, message));
    }

    fn add_versioning(&mut self, document: &Element) -> anyhow::Result<()> {
        match document.text("Status") {
            "Enabled" => self.settings.mirror.source.versioned = true,
            "Suspended" => self.settings.mirror.is_suspended = true,
            "" => {}
            other => bail!("unknown versioning status {other:?}"),
        }
        let options = document
            .children
            .iter()
            .filter(|child| child.name != "Status" && !matches!(child.text.as_str(), "false" | "Disabled"));
        if let Some(names) = quoted(options.map(|option| &option.name).collect::<BTreeSet<_>>()) {
            let message = format!(
                "versioning applies to all keys alike here, without the options {names}; \
                 use a lifecycle rule to expire unwanted versions"
            );
            self.warn("VersioningOptions", message);
        }
        Ok(())
    }

    fn add_lock(&mut self, document: &Element) -> anyhow::Result<()> {
        let source = &mut self.settings.mirror.source;
        source.object_lock = document.text("ObjectLockEnabled") == "Enabled";
        if let Some(retention) = document.find("Rule/DefaultRetention").filter(|rule| !rule.children.is_empty()) {
            let is_in_years = matches!(retention.text("Days"), "" | "0");
            let period = retention.text(if is_in_years { "Years" } else { "Days" });
            let period = period.parse().context("invalid default retention period")?;
            source.default_retention =
                Some(RetentionSetting { mode: retention.text("Mode").into(), period, is_in_years });
        }
        Ok(())
    }

    fn add_encryption(&mut self, document: &Element, encrypts_everything: bool) -> anyhow::Result<()> {
        let Some(default) = document.find("Rule/ApplyServerSideEncryptionByDefault") else { return Ok(()) };
        let algorithm = default.text("SSEAlgorithm");
        ensure!(matches!(algorithm, "AES256" | "aws:kms"), "the default encryption {algorithm:?} is not supported");
        self.settings.is_encryption_automatic = encrypts_everything && algorithm == "AES256";
        // The name is the end of `arn:aws:kms:NAME` or `arn:aws:kms:REGION:ACCOUNT:key/NAME`.
        let key = default.text("KMSMasterKeyID").rsplit([':', '/']).next().filter(|name| !name.is_empty());
        let needed = key.map_or("a master key".to_owned(), |name| format!("a master key named {name:?}"));
        self.require("MasterKeyNeeded", format!("its default encryption needs {needed} in store.encryption_keys_file"));
        let uses_bucket_key = document.text("Rule/BucketKeyEnabled") == "true";
        self.settings.mirror.source.default_encryption =
            Some(EncryptionSetting { key: key.map(str::to_owned), uses_bucket_key });
        Ok(())
    }

    fn add_lifecycle(&mut self, document: &Element) {
        self.settings.expiring_prefixes = lifecycle::expiring_prefixes(document);
        let (converted, changes) = lifecycle::convert(document);
        for message in changes {
            self.warn("LifecycleChanged", message);
        }
        let actions = converted.children.iter().flat_map(|rule| &rule.children);
        let tiers: BTreeSet<&String> =
            actions.flat_map(|action| action.all("StorageClass")).map(|tier| &tier.text).collect();
        if let Some(names) = quoted(tiers) {
            self.require("TierNeeded", format!("its lifecycle transitions are copied only if store.tiers has {names}"));
        }
        if !converted.children.is_empty() {
            self.settings.mirror.source.texts.insert(Copyable::Lifecycle, converted.to_string());
        }
    }

    fn add_tags(&mut self, document: &Element) {
        let tags = document.all("TagSet").flat_map(|set| set.all("Tag"));
        let tags: BTreeMap<&str, &str> = tags.map(|tag| (tag.text("Key"), tag.text("Value"))).collect();
        let pairs: Vec<String> =
            tags.iter().map(|(key, value)| format!("{}={}", encode_path(key), encode_path(value))).collect();
        if !pairs.is_empty() {
            self.add_text(Copyable::Tags, DocumentKind::Tags, pairs.join("&"));
        }
    }

    fn add_text(&mut self, setting: Copyable, kind: DocumentKind, text: String) {
        match check_document(kind, &text) {
            Ok(()) => _ = self.settings.mirror.source.texts.insert(setting, text),
            Err(why) => {
                self.warn("SettingSkipped", format!("its {} configuration is not copied: {why}", setting.name()))
            }
        }
    }

    fn add_notifications(&mut self, document: &Element) {
        let mut converted = Element::new(&document.name, "");
        let mut targets = BTreeSet::new();
        for rule in &document.children {
            let Some(target) = ["Queue", "Topic", "CloudFunction"].into_iter().find_map(|name| rule.find(name)) else {
                self.warn("SettingSkipped", format!("its {} is not supported; use a notification target", rule.name));
                continue;
            };
            let mut filters = rule.all("Filter").flat_map(|filter| &filter.children);
            let is_standard = |test: &Element| {
                matches!(test.text("Name").to_ascii_lowercase().as_str(), "prefix" | "suffix")
                    && !test.text("Value").contains('*')
            };
            if !filters.all(|filter| filter.name == "S3Key" && filter.children.iter().all(is_standard)) {
                let message = format!(
                    "the notification rule for {:?} is not copied; filter by a plain prefix and suffix",
                    target.text
                );
                self.warn("SettingSkipped", message);
                continue;
            }
            targets.insert(&target.text);
            converted.children.push(rule.clone());
        }
        if let Some(names) = quoted(targets) {
            let message = format!(
                "its notification rules are copied only if store.event_receivers \
                 has targets with the name and type in {names}"
            );
            self.require("TargetNeeded", message);
            self.settings.mirror.notifications = Some(converted.to_string());
        }
    }

    /// Returns a policy with AWS's meaning, without the Allow statements that this store cannot evaluate.
    fn enforceable_policy(&mut self, document: &Value, bucket: &str) -> anyhow::Result<Option<Value>> {
        let all = document.get("Statement").context("the policy has no statements")?;
        let mut policy = document.clone();
        let mut kept = Vec::new();
        for (number, statement) in (1..).zip(all.as_array().map_or(std::slice::from_ref(all), Vec::as_slice)) {
            policy["Statement"] = statement.clone();
            match Policy::parse(&policy, Owner::Bucket(bucket)) {
                Ok(parsed) => {
                    if let Some(names) = quoted(parsed.users()) {
                        self.require("UserNeeded", format!("its policy needs the users {names}; create them first"));
                    }
                    kept.push(statement.clone());
                }
                Err(why) if statement["Effect"] == "Allow" => {
                    self.warn("PolicyNarrowed", format!("statement {number} of its policy is left out: {why}"))
                }
                Err(why) => bail!("the Deny in statement {number} of its policy cannot be enforced: {why}"),
            }
        }
        if kept.is_empty() {
            return Ok(None);
        }
        policy["Statement"] = Value::Array(kept);
        Ok(Some(policy))
    }
}

fn grants_to_others(acl: &Element) -> bool {
    acl.all("AccessControlList")
        .flat_map(|list| list.all("Grant"))
        .any(|grant| grant.text("Grantee/ID") != acl.text("Owner/ID"))
}
