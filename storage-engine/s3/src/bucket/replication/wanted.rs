//! Translates an S3 replication configuration to the rules that the replicator is asked to write. Pure.
//!
//! An element that cannot be honoured is refused, except for `Role`, which S3's clients always send.
use s3s::{S3Error, S3Result, dto, s3_error};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use storage_object::{Destination, ObjectFilter};

/// The replicator's route that takes [`WantedRules`], and returns the name of each rule's [`Destination`].
pub const PATH: &str = "/bucket-replication";
/// Stands for the name of a disabled rule that has no destination, because it would hold up an enabled one.
pub const IGNORED: &str = "-";
/// The most rules of one bucket. Each is a resource and a link.
const RULES_MAX: usize = 100;
const PRIORITY_MAX: u32 = 1000;
const OBJECTIVE_MINUTES_MAX: u32 = 24 * 60;
const TAGS_MAX: usize = 10;

/// The rules that replace those which the S3 API has written for a bucket.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WantedRules {
    pub bucket: String,
    pub rules: Vec<WantedRule>,
}

/// One rule of a replication configuration.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WantedRule {
    /// The name of the peer, or `None` for the site's only peer.
    pub peer: Option<String>,
    /// The bucket at the peer.
    pub bucket: String,
    pub filter: ObjectFilter,
    pub priority: u32,
    pub is_suspended: bool,
    pub sends_delete_markers: bool,
    pub sends_existing: bool,
    /// The recovery point objective.
    pub objective_minutes: Option<u32>,
    /// Whether `ReplicaModifications` is disabled, which is only possible in a bucket that receives no replicas.
    #[serde(default)]
    pub skips_replica_changes: bool,
}

impl WantedRule {
    /// Whether a destination does what this rule asks for.
    pub(super) fn is_met_by(&self, to: &Destination) -> bool {
        (&self.bucket, &self.filter, self.priority) == (&to.bucket, &to.selection.filter, to.priority)
            && [self.is_suspended, self.sends_delete_markers, self.sends_existing]
                == [to.is_suspended, to.sends_delete_markers, to.sends_existing]
    }
}

/// Translates all rules of a configuration.
pub(super) fn rules(configuration: &dto::ReplicationConfiguration) -> S3Result<Vec<WantedRule>> {
    if !(1..=RULES_MAX).contains(&configuration.rules.len()) {
        return Err(s3_error!(InvalidArgument, "A replication configuration must have from 1 to {RULES_MAX} rules."));
    }
    let mut ids = BTreeSet::new();
    let mut given = configuration.rules.iter().filter_map(|rule| rule.id.as_deref()).filter(|id| !id.is_empty());
    if !given.all(|id| id.chars().count() <= 255 && ids.insert(id)) {
        return Err(s3_error!(InvalidArgument, "A rule's ID must be unique, and have at most 255 characters."));
    }
    configuration.rules.iter().map(rule).collect()
}

/// Whether a saved rule still describes a destination. Up to release 0.4.0, a rule with a `Filter` sent no delete markers unless
/// it said so, and such a destination stays as it is until the configuration is put again.
pub(super) fn describes(saved: &dto::ReplicationRule, to: &Destination) -> bool {
    let Ok(mut wanted) = rule(saved) else { return false };
    let omits_markers = saved.delete_marker_replication.as_ref().is_none_or(|it| it.status.is_none());
    if omits_markers && saved.filter.is_some() {
        wanted.sends_delete_markers = to.sends_delete_markers;
    }
    wanted.is_met_by(to)
}

fn rule(rule: &dto::ReplicationRule) -> S3Result<WantedRule> {
    check_supported(rule)?;
    let arn = &rule.destination.bucket;
    let name = arn.strip_prefix("arn:aws:s3:::").ok_or_else(|| {
        s3_error!(
            InvalidArgument,
            "Invalid destination {arn}: expected arn:aws:s3:::PEER/BUCKET or arn:aws:s3:::BUCKET."
        )
    })?;
    let (peer, bucket) = name.split_once('/').map_or((None, name), |(peer, bucket)| (Some(peer), bucket));
    let priority = u32::try_from(rule.priority.unwrap_or(0)).ok().filter(|priority| *priority <= PRIORITY_MAX);
    let markers = rule.delete_marker_replication.as_ref().and_then(|it| it.status.as_ref());
    let modified = rule.source_selection_criteria.as_ref().and_then(|it| it.replica_modifications.as_ref());
    let existing = rule.existing_object_replication.as_ref();
    let filter = filter(rule)?;
    // Deletes are replicated by default, unless the rule filters by tags, which delete markers do not have.
    let sends_delete_markers = markers.map_or(Ok(filter.tags.is_empty()), |status| is_enabled(status.as_str()))?;
    let wanted = WantedRule {
        peer: peer.map(str::to_owned),
        bucket: bucket.to_owned(),
        filter,
        priority: priority.ok_or_else(|| s3_error!(InvalidArgument, "Priority must be from 0 to {PRIORITY_MAX}."))?,
        is_suspended: !is_enabled(rule.status.as_str())?,
        sends_delete_markers,
        sends_existing: existing.map_or(Ok(false), |it| is_enabled(it.status.as_str()))?,
        objective_minutes: objective_minutes(&rule.destination)?,
        skips_replica_changes: !modified.map_or(Ok(true), |it| is_enabled(it.status.as_str()))?,
    };
    if wanted.sends_delete_markers && !wanted.filter.tags.is_empty() {
        let why = "A rule that filters by tags cannot replicate delete markers, which have none.";
        return Err(s3_error!(InvalidRequest, "{why}"));
    }
    Ok(wanted)
}

fn is_enabled(status: &str) -> S3Result<bool> {
    match status {
        "Enabled" => Ok(true),
        "Disabled" => Ok(false),
        _ => Err(s3_error!(MalformedXML, "Invalid Status {status}: expected Enabled or Disabled.")),
    }
}

fn unsupported(element: &str, advice: &str) -> S3Error {
    s3_error!(NotImplemented, "{element} is not supported; {advice}.")
}

fn check_supported(rule: &dto::ReplicationRule) -> S3Result<()> {
    let to = &rule.destination;
    let criteria = rule.source_selection_criteria.as_ref();
    let encrypted = criteria.and_then(|it| it.sse_kms_encrypted_objects.as_ref()).map(|it| it.status.as_str());
    // The element concerns CloudWatch, so either status is accepted.
    to.metrics.as_ref().map(|it| is_enabled(it.status.as_str())).transpose()?;
    let has_class = to.storage_class.as_ref().is_some_and(|class| class.as_str() != dto::StorageClass::STANDARD);
    let is_off = |status: Option<&str>| is_enabled(status.unwrap_or("Enabled")).map(|is_on| !is_on);
    let elements = [
        (to.account.is_some(), "Account", "name the peer in the destination, as in arn:aws:s3:::PEER/BUCKET"),
        (to.access_control_translation.is_some(), "AccessControlTranslation", "replicas keep their owner"),
        (to.encryption_configuration.is_some(), "EncryptionConfiguration", "replicas keep their encryption"),
        (
            has_class,
            "A StorageClass other than STANDARD",
            "replicas keep their class until a lifecycle rule moves them",
        ),
        (is_off(encrypted)?, "Disabling SseKmsEncryptedObjects", "encrypted objects are always replicated"),
    ];
    elements.into_iter().find(|(is_set, ..)| *is_set).map_or(Ok(()), |(_, name, advice)| Err(unsupported(name, advice)))
}

fn objective_minutes(to: &dto::Destination) -> S3Result<Option<u32>> {
    let minutes = match &to.replication_time {
        Some(control) if is_enabled(control.status.as_str())? => Some(control.time.minutes.unwrap_or(0)),
        _ => None,
    };
    let threshold = to.metrics.as_ref().and_then(|metrics| metrics.event_threshold.as_ref()?.minutes);
    if threshold.is_some() && threshold != minutes {
        return Err(unsupported("An EventThreshold other than the ReplicationTime", "give both the same minutes"));
    }
    let checked = |minutes: i32| {
        let valid = u32::try_from(minutes).ok().filter(|minutes| (1..=OBJECTIVE_MINUTES_MAX).contains(minutes));
        valid.ok_or_else(|| {
            s3_error!(InvalidArgument, "ReplicationTime must be from 1 to {OBJECTIVE_MINUTES_MAX} minutes.")
        })
    };
    minutes.map(checked).transpose()
}

fn filter(rule: &dto::ReplicationRule) -> S3Result<ObjectFilter> {
    let given = rule.filter.clone().unwrap_or_default();
    let (prefix, tags) = match (rule.prefix.clone(), given.prefix, given.tag, given.and) {
        (prefix, None, None, None) | (None, prefix, None, None) => (prefix, Vec::new()),
        (None, None, Some(tag), None) => (None, vec![tag]),
        (None, None, None, Some(and)) => (and.prefix, and.tags.unwrap_or_default()),
        _ => return Err(s3_error!(MalformedXML, "A rule can have only one of Prefix, Tag and And.")),
    };
    let count = tags.len();
    let tags = tags.into_iter().map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default())).collect();
    let filter = ObjectFilter { prefix: prefix.unwrap_or_default(), tags };
    let fits = |(key, value): (&String, &String)| (1..=128).contains(&key.len()) && value.len() <= 256;
    if count > TAGS_MAX || filter.tags.len() < count || !filter.tags.iter().all(fits) || filter.prefix.len() > 1024 {
        return Err(s3_error!(
            InvalidArgument,
            "A filter can have a prefix of up to 1024 bytes, and up to {TAGS_MAX} valid tags with different keys."
        ));
    }
    Ok(filter)
}
