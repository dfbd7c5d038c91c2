//! Converts a ReplicationJob resource into a request for the site's replicators and checks it against the active rules.
use super::Obstacle;
use crate::cause::ProblemCause;
use crate::resource::job::{Compare, JobType, ReplicationJobSpec};
use crate::watch_kube::Object;
use crate::{Resources, accept};
use isthmus_report::job::JobRequest;

/// Parses the spec of a ReplicationJob, or returns `None` if this release cannot read it.
pub fn read_spec(object: &Object) -> Option<ReplicationJobSpec> {
    serde_json::from_value(object.spec.clone()).ok()
}

/// Returns the reason why a job cannot start under these rules, or `None` if it can.
pub fn find_obstacle(spec: &ReplicationJobSpec, rules: &Resources) -> Option<Obstacle> {
    if let Err(e) = accept::parse_rate("spec.bandwidthLimit", &spec.bandwidth_limit) {
        return Some(Obstacle::Waiting(ProblemCause::BandwidthLimitUnusable, e.to_string()));
    }
    let name = &spec.rule_ref.name;
    let Some(rule) = rules.rules.get(name) else {
        let message = format!("spec.ruleRef: ReplicationRule {name} does not exist or was not accepted");
        return Some(Obstacle::Waiting(ProblemCause::RuleNotFound, message));
    };
    let is_selected = |peer: &&String| spec.peer.as_ref().is_none_or(|selected| selected == *peer);
    let peers: Vec<&String> = rule.destinations.iter().map(|d| &d.peer).filter(is_selected).collect();
    if let (Some(peer), []) = (&spec.peer, peers.as_slice()) {
        let why = format!("spec.peer: ReplicationRule {name} does not replicate to Peer {peer}");
        return Some(Obstacle::Waiting(ProblemCause::NothingToCompare, why));
    }
    if let Err(why) = narrow_prefix(&rule.filter.prefix, spec.prefix.as_deref().unwrap_or_default()) {
        return Some(Obstacle::Waiting(ProblemCause::NothingToCompare, why));
    }
    let s3: Vec<String> = peers.into_iter().filter(|peer| rules.foreign.contains_key(*peer)).cloned().collect();

    (spec.compare == Compare::Content && !s3.is_empty()).then(|| {
        let message = format!(
            "spec.compare: Content is not supported for Peer {} of type S3, because every object would have to be \
             downloaded; use Checksum, or select another peer in spec.peer",
            s3.join(", ")
        );
        Obstacle::Refused(ProblemCause::CompareUnsupported, message)
    })
}

/// Returns the key prefix that a job covers: the longer of the rule's prefix (`own`) and the job's (`wanted`).
///
/// # Errors
/// A message, if no key can begin with both.
pub fn narrow_prefix(own: &str, wanted: &str) -> Result<String, String> {
    match () {
        () if wanted.starts_with(own) => Ok(wanted.into()),
        () if own.starts_with(wanted) => Ok(own.into()),
        () => Err(format!("spec.prefix: `{wanted}` is outside the rule's prefix `{own}`")),
    }
}

/// Builds a job's request to the site's replicators. The bandwidth limit and the suspension are left unset.
pub fn build_request(spec: &ReplicationJobSpec) -> JobRequest {
    JobRequest {
        rule: spec.rule_ref.name.clone(),
        peer: spec.peer.clone(),
        prefix: spec.prefix.clone().unwrap_or_default(),
        repair: spec.type_ != JobType::Verify,
        existing: spec.type_ == JobType::Backfill,
        content: spec.compare == Compare::Content,
        ..JobRequest::default()
    }
}
