//! Computes the status of a ReplicationRule resource, without I/O.
use super::condition::{ConditionDraft, consistent, dated, first_failing, ready, time, verdict};
use super::kstatus::conditions;
use super::stalled::stalled;
use super::view::View;
use isthmus_report::consistency::{self, Consistency, PeerWindow, WindowState};
use isthmus_report::{Code, LinkReport, LinkState, ReasonCode};
use isthmus_rule::Rule;
use isthmus_rule::resource::replication_rule::{DestinationStatus, Progress, ReplicationRuleStatus};
use isthmus_rule::resource::shared::Bytes;
use isthmus_rule::watch_kube::Object;

/// Returns the status of one rule. The reconciler groups the links of all rules first, and calls `status_with_links`.
pub fn status(view: &View<'_>, object: &Object) -> ReplicationRuleStatus {
    let links = view.report.links.iter().filter(|link| link.rule == object.name).collect();
    let replicas = Vec::from_iter(view.report.consistency.iter().filter(|replica| replica.rule == object.name));
    status_with_links(view, object, links, &replicas)
}

/// Returns the status of a rule with these links. `reconciler/rule/unsettled.rs` must hash everything that it depends on.
pub(crate) fn status_with_links(
    view: &View<'_>,
    object: &Object,
    mut links: Vec<&LinkReport>,
    replicas: &[&Consistency],
) -> ReplicationRuleStatus {
    debug_assert!(links.iter().all(|link| link.rule == object.name));
    let rule = view.resources.rules.get(&object.name);
    // Another order of the same links must not count as a change of the status.
    links.sort_by(|a, b| a.peer.cmp(&b.peer));

    let mut all = Vec::from(validity(view, object, &links));
    all.extend([existing_objects_condition(rule, &links), lag_condition(rule, &links), stalled(&links, view.report)]);
    let guarantees = view.report.guarantees.iter().filter(|guarantee| guarantee.rule == object.name);
    for (kind, state) in guarantees.flat_map(|guarantee| guarantee.options()) {
        let status = state.works.map_or("Unknown", |works| if works { "True" } else { "False" });
        all.push(verdict(kind, status, &state.reason, &state.message));
    }
    all.push(rule_ready(&all, rule, &links));

    // These conditions describe the replicas and not the links, so Ready does not depend on them.
    all.extend(consistency::summary(replicas.iter().copied()).map(consistent));
    all.extend(consistency::worst_window(replicas.iter().copied()).map(peer_recoverable));

    // A sum is unknown if one of its parts is, and it is as old as its oldest measurement.
    let sum = |of: fn(&LinkReport) -> Option<u64>| -> Option<i64> {
        let total: Option<u64> = links.iter().map(|link| of(link)).sum();
        if links.is_empty() { None } else { i64::try_from(total?).ok() }
    };
    let measured = links.iter().filter(|link| link.backlog_versions.is_some());
    let measured_at = measured.map(|link| link.measured_at).fold(view.now, u64::min);

    let progresses = |link: &LinkReport| stalled(&[link], view.report).is_false();
    let in_order = links.iter().filter(|link| is_in_order(link) && progresses(link)).count();
    ReplicationRuleStatus {
        observed_generation: i64::try_from(object.generation).ok(),
        conditions: conditions(all, object, view.now),
        peers_ready: rule.map(|rule| format!("{in_order}/{}", rule.destinations.len())),
        oldest_pending_time: links.iter().filter_map(|link| link.oldest_pending).min().map(time),
        backlog_versions: sum(|link| link.backlog_versions),
        backlog_bytes: sum(|link| link.backlog_bytes).map(quantity),
        parked_versions: sum(parked),
        brake_released: None,
        measured_time: Some(time(measured_at)),
        destinations: links.iter().map(|link| destination(view, link, object)).collect(),
    }
}

/// Returns the conditions Accepted and ResolvedRefs, with the mistakes that only the running links can find.
fn validity(view: &View<'_>, object: &Object, links: &[&LinkReport]) -> [ConditionDraft; 2] {
    let [mut accepted, mut resolved_refs] = view.validity(object);

    let blocked = links.iter().find_map(|link| Some((link, link.blocked_reason.as_ref()?)));
    if let Some((link, reason)) = blocked
        && accepted.is_true()
    {
        // A missing bucket here is a fault of the rule, and one at the peer is a fault of what the rule refers to.
        let is_of_reference = *reason == ReasonCode::BucketNotFound && link.is_bucket_missing_at_peer;
        let condition = if is_of_reference { &mut resolved_refs } else { &mut accepted };
        *condition = verdict(condition.kind, "False", reason.word(), link.last_error.clone().unwrap_or_default());
    }

    let refused = links.iter().find_map(|link| Some((&link.peer, ReasonCode::RefusedByPeer.find(&link.conditions)?)));
    if let Some((peer, refusal)) = refused {
        resolved_refs.fail(refusal.reason.word(), format!("{peer}: {}", refusal.message));
    }
    [accepted, resolved_refs]
}

/// Returns the condition Ready of a rule, given its other conditions. `rule` is its active version.
fn rule_ready(all: &[ConditionDraft], rule: Option<&Rule>, links: &[&LinkReport]) -> ConditionDraft {
    let is_starting = links.is_empty() || links.iter().any(|link| link.state() == LinkState::Starting);
    if rule.is_some() && is_starting {
        let starting = || verdict("Ready", "Unknown", "Starting", "the rule's links are starting");
        return first_failing(all).unwrap_or_else(starting);
    }

    let are_all_links_suspended = !links.is_empty() && links.iter().all(|link| Code::Suspended.affects(link));
    let is_suspended = rule.is_some_and(|rule| rule.suspend) || are_all_links_suspended;
    replicating(all, is_suspended, links)
}

fn destination(view: &View<'_>, link: &LinkReport, object: &Object) -> DestinationStatus {
    let status = object.status.json();
    let mut earlier = status["destinations"].as_array().into_iter().flatten();
    let before = earlier.find(|it| it["peer"] == link.peer.as_str()).map(|it| it["conditions"].clone());

    let mut all = vec![stalled(&[link], view.report)];
    all.push(replicating(&all, link.suspended.is_some(), &[link]));

    DestinationStatus {
        peer: link.peer.clone(),
        conditions: dated(all, &before.unwrap_or_default(), object.generation, view.now),
        oldest_pending_time: link.oldest_pending.map(time),
        backlog_versions: link.backlog_versions.and_then(|n| i64::try_from(n).ok()),
        backlog_bytes: link.backlog_bytes.and_then(|n| i64::try_from(n).ok()).map(quantity),
        parked_versions: parked(link).and_then(|n| i64::try_from(n).ok()),
        last_replicated_time: None,
        existing_objects: link.existing_versions.filter(|n| *n > 0).map(|n| Progress {
            listed: i64::try_from(n - link.existing_unread.unwrap_or(0).min(n)).unwrap_or(i64::MAX),
            ..Progress::default()
        }),
    }
}

/// The condition PeerRecoverable, which does not affect Ready.
fn peer_recoverable(PeerWindow { state, message, .. }: &PeerWindow) -> ConditionDraft {
    let status = match state {
        WindowState::Recoverable => "True",
        WindowState::Unknown => "Unknown",
        _ => "False",
    };
    verdict("PeerRecoverable", status, &format!("{state:?}"), message)
}

/// Number of parked versions. For a link that another process pushes it is known once the journal was read.
fn parked(link: &LinkReport) -> Option<u64> {
    (!link.is_standby() || link.backlog_versions.is_some()).then_some(link.parked_versions)
}

/// Bytes with a unit, rounded up, so that a small change of a large backlog does not change the status.
fn quantity(bytes: i64) -> Bytes {
    let units = [("Gi", 1_i64 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)];
    let unit = units.iter().find(|(_, size)| bytes >= 10 * size);
    Bytes(unit.map_or_else(|| bytes.to_string(), |(name, size)| format!("{}{name}", (bytes + size - 1) / size)))
}

/// Returns the condition ExistingObjectsCopied, which does not affect Ready.
fn existing_objects_condition(rule: Option<&Rule>, links: &[&LinkReport]) -> ConditionDraft {
    let kind = "ExistingObjectsCopied";
    match rule {
        None => verdict(kind, "Unknown", "NotInForce", "the rule is not active"),
        Some(r) if !r.replicate.existing_objects => {
            verdict(kind, "False", "Disabled", "replicate.existingObjects is Disabled")
        }
        Some(_) if links.iter().any(|link| link.is_of_remade_bucket()) => {
            let uncopied: Vec<_> = links.iter().filter(|link| link.is_of_remade_bucket()).collect();
            let peers: Vec<&str> = uncopied.iter().map(|link| link.peer.as_str()).collect();
            let why = uncopied.iter().find_map(|link| ReasonCode::BucketRecreated.find(&link.conditions));
            let why = why.map(|c| c.message.clone()).unwrap_or_default();
            verdict(kind, "False", ReasonCode::BucketRecreated.word(), format!("to {}: {why}", peers.join(", ")))
        }
        Some(_) if links.iter().any(|link| link.existing_versions.is_none()) || links.is_empty() => {
            verdict(kind, "Unknown", "Counting", "existing versions have not been counted yet")
        }
        Some(_) if links.iter().all(|link| link.existing_versions == Some(0)) => verdict(kind, "True", "Complete", ""),
        Some(_) => verdict(kind, "False", "InProgress", "versions older than the rule are being replicated"),
    }
}

/// Returns the condition LagWithinObjective, which does not affect Ready.
fn lag_condition(rule: Option<&Rule>, links: &[&LinkReport]) -> ConditionDraft {
    let kind = "LagWithinObjective";
    let Some(objective) = rule.and_then(|r| r.rpo_millis) else {
        return verdict(kind, "Unknown", "NoObjective", "spec.recoveryPointObjective is not set");
    };

    let objective = objective as f64 / 1000.0;
    let lags: Option<Vec<f64>> = links.iter().map(|link| link.lag_seconds).collect();
    match lags.filter(|lags| !lags.is_empty()) {
        Some(lags) if lags.iter().all(|lag| *lag <= objective) => verdict(kind, "True", "WithinObjective", ""),
        Some(_) => {
            let late: Vec<&str> =
                links.iter().filter(|link| link.lag_seconds > Some(objective)).map(|link| link.peer.as_str()).collect();
            let message = format!("replication lag exceeds the objective of {objective}s for: {}", late.join(", "));
            verdict(kind, "False", "LagObjectiveExceeded", message)
        }
        _ => verdict(kind, "Unknown", "LagUnknown", "the lag of at least one link is currently unknown"),
    }
}

/// The condition Ready of a rule or of one destination. It is True only while no link leaves anything out and every backlog is
/// known, so that the times and numbers in the same status say which versions are at the peers.
pub(super) fn replicating(all: &[ConditionDraft], is_suspended: bool, links: &[&LinkReport]) -> ConditionDraft {
    let ready = ready(all, is_suspended, "Replicating");
    if !ready.is_true() {
        return ready;
    }

    if let Some((link, condition)) = links.iter().find_map(|link| Some((link, link.conditions.first()?))) {
        return verdict("Ready", "False", condition.reason.word(), format!("to {}: {}", link.peer, condition.message));
    }
    if let Some(link) = links.iter().find(|link| Code::VersionsParked.affects(link)) {
        let message =
            format!("versions for {} are parked and are not retried: isthmus rule backlog --parked", link.peer);
        return verdict("Ready", "False", Code::VersionsParked.word(), message);
    }
    if let Some(link) = links.iter().find(|link| Code::Suspended.affects(link)) {
        let why = match &link.suspended {
            Some(suspended) if suspended.is_mass_delete => suspended.cause(),
            _ => "suspended".into(),
        };
        return verdict("Ready", "False", "Suspended", format!("replication to {} is {why}", link.peer));
    }

    match links.iter().find(|link| link.backlog_versions.is_none()) {
        Some(link) => {
            let why = link.last_error.as_deref().unwrap_or("the link has not been measured yet");
            verdict("Ready", "Unknown", "LagUnknown", format!("the backlog for {} is unknown: {why}", link.peer))
        }
        None => ready,
    }
}

/// Whether a link runs, and its lag is known and within any objective.
fn is_in_order(link: &LinkReport) -> bool {
    let within = link.rpo_seconds.is_none() || !Code::Late.affects(link);
    matches!(link.state(), LinkState::Live | LinkState::CatchingUp | LinkState::Standby)
        && link.lag_seconds.is_some()
        && within
        && !link.is_held()
}
