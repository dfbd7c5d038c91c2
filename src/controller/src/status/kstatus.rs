//! Derives the conditions Reconciling and Stalled, by which kstatus tells work in progress from failure. Flux and the
//! health check in `manifests/argocd` read them. This module is pure.
use super::condition::{ConditionDraft, dated, verdict};
use isthmus_rule::watch_kube::Object;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// The reasons for which a resource is not Ready because its owner wants that. It neither progresses nor has failed.
const INTENDED_REASONS: [&str; 2] = ["Suspended", "Disabled"];
/// The reasons that clear by themselves in an ordinary installation, upgrade or switch.
const TRANSIENT_REASONS: [&str; 3] = ["Unreachable", "MemberNotReady", "Switching"];

/// Returns the conditions for the status of a resource. One that is not Ready also gets Reconciling or Stalled.
pub(super) fn conditions(drafts: Vec<ConditionDraft>, object: &Object, now: u64) -> Vec<Condition> {
    dated(complete(drafts), &object.status.json()["conditions"], object.generation, now)
}

/// Adds Reconciling or Stalled to the conditions of a resource that is not Ready, unless one of them is already True.
fn complete(mut all: Vec<ConditionDraft>) -> Vec<ConditionDraft> {
    if find_true_condition(&all, "Reconciling").or(find_true_condition(&all, "Stalled")).is_some() {
        return all;
    }

    let Some(ready) = all.iter().find(|it| it.kind == "Ready" && !it.is_true()) else { return all };
    let reason = ready.reason.as_str();
    if INTENDED_REASONS.contains(&reason) {
        return all;
    }

    // Resources are applied in any order, so one that is missing may be about to appear.
    let is_waiting = !ready.is_false() || reason.ends_with("NotFound") || TRANSIENT_REASONS.contains(&reason);
    let added = verdict(if is_waiting { "Reconciling" } else { "Stalled" }, "True", reason, &ready.message);
    all.retain(|it| it.kind != added.kind);
    all.push(added);
    all
}

/// Adds Reconciling to a job or drill until it ends, and Stalled if it has failed or has found differences.
pub(super) fn complete_task(mut all: Vec<ConditionDraft>, phase: &str) -> Vec<ConditionDraft> {
    let added = match (find_true_condition(&all, "Failed"), find_true_condition(&all, "Complete")) {
        (Some(failed), _) => verdict("Stalled", "True", &failed.reason, &failed.message),
        (None, Some(complete)) if complete.reason == "Divergent" => {
            verdict("Stalled", "True", &complete.reason, "the sites differ; status.samples has examples")
        }
        (None, Some(_)) => return all,
        (None, None) => {
            let accepted = all.iter().find(|it| it.kind == "Accepted");
            verdict("Reconciling", "True", phase, accepted.map_or("", |it| it.message.as_str()))
        }
    };
    all.push(added);
    all
}

fn find_true_condition<'a>(all: &'a [ConditionDraft], kind: &str) -> Option<&'a ConditionDraft> {
    all.iter().find(|it| it.kind == kind && it.is_true())
}
