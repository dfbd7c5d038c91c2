//! A bucket's notification configuration: validates it, and matches events to targets. Pure.
use super::name::{EventName, meant_by};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::percent;

/// The notification configuration of a bucket, in its stored form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notifications {
    pub rules: Vec<SendRule>,
}

/// One notification rule, which sends the selected events for matching keys to one target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SendRule {
    pub id: String,
    /// The section of the XML configuration (queue, topic or function) in which the client put the rule.
    #[serde(default)]
    pub destination: Destination,
    /// The ARN of the notification target, as the client wrote it.
    pub arn: String,
    /// The event types to send, such as `s3:ObjectCreated:*`.
    pub events: Vec<String>,
    #[serde(default)]
    pub prefix: String,
    #[serde(default)]
    pub suffix: String,
}

/// The destination types of an S3 notification configuration. This store treats them all alike.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Destination {
    #[default]
    Queue,
    Topic,
    Function,
}

/// The reason why a notification configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error(
        "Unable to validate the following destination configurations: {arn} is not a notification target that this \
         bucket may use. {}",
        remedy(.receivers)
    )]
    UnknownReceiver { arn: String, receivers: Vec<String> },
    #[error(
        "The event '{event}' is not supported for notifications. This store sends s3:ObjectCreated:*, s3:ObjectRemoved:*, \
         s3:LifecycleExpiration:*, s3:ObjectTagging:* and s3:ObjectAcl:Put.{}",
        hint(.event)
    )]
    NeverSent { event: String },
    #[error("A notification needs at least one event.")]
    NoEvent,
    #[error("Notification ID must be unique. Found same ID for more than one configuration: {0}")]
    SameId(String),
    #[error(
        "Configurations overlap. Configurations on the same bucket cannot share a common event type for the same \
         target: {0} and {1}."
    )]
    Overlap(String, String),
}

fn remedy(receivers: &[String]) -> String {
    match receivers {
        [] => "An administrator must add a target to store.event_receivers, or add the bucket to its allowed_buckets."
            .into(),
        some => format!("Available targets: {}.", some.join(", ")),
    }
}

fn hint(event: &str) -> &'static str {
    // `mc event add` asks for reads unless it is told otherwise.
    if event.starts_with("s3:ObjectAccessed") { " With mc: --event put,delete" } else { "" }
}

/// Extracts the target's name and, if present, its type from an ARN. Accepts `arn:isthmus:sqs::NAME:webhook`,
/// `arn:minio:sqs::NAME:webhook` and `arn:aws:sqs:REGION:ACCOUNT:NAME`.
pub fn receiver(arn: &str) -> Option<(&str, Option<&str>)> {
    let parts: Vec<&str> = arn.split(':').collect();
    match parts[..] {
        ["arn", "isthmus" | "minio", _, _, name, kind] => Some((name, Some(kind))),
        ["arn", "aws", _, _, _, name] => Some((name, None)),
        _ => None,
    }
}

/// Returns the ARN that this store uses for a notification target.
pub fn arn(name: &str, kind: &str) -> String {
    format!("arn:isthmus:sqs::{name}:{kind}")
}

impl Notifications {
    /// Validates the notification configuration. `receivers` maps the name of each target that the bucket may use to its
    /// type.
    ///
    /// # Errors
    /// The first problem found.
    pub fn check(&self, receivers: &BTreeMap<String, String>) -> Result<(), RuleError> {
        let mut ids = BTreeSet::new();
        for (at, rule) in self.rules.iter().enumerate() {
            let is_there = |(name, kind): &(&str, Option<&str>)| {
                receivers.get(*name).is_some_and(|held| kind.is_none_or(|kind| kind == held))
            };
            if receiver(&rule.arn).filter(is_there).is_none() {
                let receivers = receivers.iter().map(|(name, kind)| arn(name, kind)).collect();
                return Err(RuleError::UnknownReceiver { arn: rule.arn.clone(), receivers });
            }
            if rule.events.is_empty() {
                return Err(RuleError::NoEvent);
            }
            if let Some(never) = rule.events.iter().find(|event| meant_by(event).is_empty()) {
                return Err(RuleError::NeverSent { event: never.clone() });
            }
            if !rule.id.is_empty() && !ids.insert(&rule.id) {
                return Err(RuleError::SameId(rule.id.clone()));
            }
            if let Some(other) = self.rules[..at].iter().find(|other| other.overlaps(rule)) {
                return Err(RuleError::Overlap(other.describe(), rule.describe()));
            }
        }
        Ok(())
    }

    /// Returns the names of the notification targets that the rules use.
    pub fn receivers(&self) -> BTreeSet<&str> {
        self.rules.iter().filter_map(SendRule::receiver).collect()
    }

    /// Returns the first rule that sends `event` for `key` to the notification target `to`. A prefix or suffix filter
    /// matches either literally, as in MinIO, or URL-decoded, as in S3.
    pub fn rule(&self, to: &str, event: EventName, key: &str) -> Option<&SendRule> {
        let matches = |filter: &str, is_end: &dyn Fn(&str) -> bool| {
            is_end(filter) || form_decode(filter).is_some_and(|decoded| is_end(&decoded))
        };
        self.rules.iter().find(|rule| {
            rule.receiver() == Some(to)
                && rule.has_event(event)
                && matches(&rule.prefix, &|prefix| key.starts_with(prefix))
                && matches(&rule.suffix, &|suffix| key.ends_with(suffix))
        })
    }
}

/// Decodes `+` and percent escapes. Returns `None` if there are none, or if the text is not validly encoded.
fn form_decode(text: &str) -> Option<String> {
    if !text.contains(['+', '%']) {
        return None;
    }
    percent::decode_query(text)
}

impl SendRule {
    fn receiver(&self) -> Option<&str> {
        receiver(&self.arn).map(|(name, _)| name)
    }

    pub(super) fn has_event(&self, event: EventName) -> bool {
        self.events.iter().any(|pattern| event.is_meant_by(pattern))
    }

    /// Whether the rule matches `event` for `key`. The prefix and suffix are not URL-decoded, because a listening client is
    /// authorized for the literal prefix.
    pub fn covers(&self, event: EventName, key: &str) -> bool {
        self.has_event(event) && key.starts_with(&self.prefix) && key.ends_with(&self.suffix)
    }

    /// Whether both rules could send the same event for the same key to the same target.
    fn overlaps(&self, other: &SendRule) -> bool {
        let one_in_other = |a: &str, b: &str| a.starts_with(b) || b.starts_with(a);
        let ends_alike = self.suffix.ends_with(&other.suffix) || other.suffix.ends_with(&self.suffix);
        let is_shared = |event: &EventName| self.has_event(*event) && other.has_event(*event);
        self.receiver() == other.receiver()
            && one_in_other(&self.prefix, &other.prefix)
            && ends_alike
            && EventName::ALL.iter().any(is_shared)
    }

    fn describe(&self) -> String {
        let id = if self.id.is_empty() { "a configuration without an ID" } else { &self.id };
        format!("{id} ({} of '{}…{}')", self.events.join(", "), self.prefix, self.suffix)
    }
}
