//! Builds the conditions of a status. This module is pure: the caller passes in the time.
//!
//! The `Ready` condition summarizes the other conditions and takes the reason of the first one that fails.
use isthmus_report::consistency::ReplicaState;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value as Json;

/// A condition without its times and generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConditionDraft {
    pub(super) kind: &'static str,
    status: &'static str,
    pub(super) reason: String,
    pub(super) message: String,
}

impl ConditionDraft {
    pub(super) fn is_true(&self) -> bool {
        self.status == "True"
    }

    pub(super) fn is_false(&self) -> bool {
        self.status == "False"
    }

    /// Makes a True condition False. One that has failed already keeps its first reason.
    pub(super) fn fail(&mut self, reason: &str, message: impl Into<String>) {
        if self.is_true() {
            *self = verdict(self.kind, "False", reason, message);
        }
    }
}

/// Builds a condition.
pub(super) fn verdict(
    kind: &'static str,
    status: &'static str,
    reason: &str,
    message: impl Into<String>,
) -> ConditionDraft {
    ConditionDraft { kind, status, reason: reason.into(), message: message.into() }
}

/// The condition Consistent, which does not affect Ready.
pub(super) fn consistent((state, message): (ReplicaState, String)) -> ConditionDraft {
    let status = match state {
        ReplicaState::Consistent => "True",
        ReplicaState::Unknown => "Unknown",
        _ => "False",
    };
    verdict("Consistent", status, &state.word(), message)
}

/// Converts Unix milliseconds to a Kubernetes timestamp.
pub(super) fn time(millis: u64) -> Time {
    let at = i64::try_from(millis).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    Time(at.unwrap_or(Timestamp::UNIX_EPOCH))
}

/// Adds the observed generation and the transition time to conditions. `before` has the conditions that they replace.
pub(super) fn dated(drafts: Vec<ConditionDraft>, before: &Json, generation: u64, now: u64) -> Vec<Condition> {
    let before: Vec<Condition> = serde_json::from_value(before.clone()).unwrap_or_default();
    let date = |draft: ConditionDraft| {
        // A transition is a change of the status, and not one of the reason or the message.
        let unchanged = before.iter().find(|old| old.type_ == draft.kind && old.status == draft.status);
        Condition {
            type_: draft.kind.into(),
            status: draft.status.into(),
            observed_generation: i64::try_from(generation).ok(),
            last_transition_time: unchanged.map_or_else(|| time(now), |old| old.last_transition_time.clone()),
            reason: draft.reason,
            message: draft.message,
        }
    };
    drafts.into_iter().map(date).collect()
}

/// Returns the condition Ready if another one fails, and otherwise `None`. Stalled fails when it is True.
pub(super) fn first_failing(all: &[ConditionDraft]) -> Option<ConditionDraft> {
    let fails = |condition: &&ConditionDraft| match condition.kind {
        "Stalled" => condition.is_true(),
        // A rule that is still copying or behind its objective does replicate.
        "ExistingObjectsCopied" | "LagWithinObjective" => false,
        _ => !condition.is_true(),
    };
    let failing = all.iter().find(fails)?;

    let status = if failing.status == "Unknown" { "Unknown" } else { "False" };
    Some(verdict("Ready", status, &failing.reason, &failing.message))
}

/// Returns the condition Ready that summarizes `all`. If nothing fails, it has the reason `good`.
pub(super) fn ready(all: &[ConditionDraft], is_suspended: bool, good: &str) -> ConditionDraft {
    match first_failing(all) {
        // A suspension explains what is unknown, but it must not hide a failure.
        Some(failing) if failing.is_false() || !is_suspended => failing,
        _ if is_suspended => {
            verdict("Ready", "False", "Suspended", "replication is suspended; nothing is sent until it is resumed")
        }
        _ => verdict("Ready", "True", good, ""),
    }
}
