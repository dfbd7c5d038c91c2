//! Compares the old and new status of a resource and returns the Kubernetes Events to publish, without I/O.
use isthmus_report::Kind;
use serde_json::Value as Json;

/// A Kubernetes Event to publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewEvent {
    pub is_warning: bool,
    pub reason: &'static str,
    pub note: String,
}

/// Returns the Events to publish when a resource's status changes from `before` to `after`.
pub fn between(kind: &str, before: &Json, after: &Json) -> Vec<NewEvent> {
    match Kind::parse(kind) {
        Some(Kind::Rule) => rule_events(before, after),
        Some(Kind::Peer) => peer_events(before, after),
        Some(Kind::Site) => site_events(before, after),
        Some(Kind::Drill) => drill_events(before, after),
        Some(Kind::User) => user_events(before, after),
        Some(Kind::Bucket | Kind::BucketAccess) => team_events(before, after),
        Some(Kind::SiteReplication) => {
            on_failure(before, after, "Ready", "SiteReplicationNotReady", "SiteReplicationReady").into_iter().collect()
        }
        Some(Kind::Migration) => {
            on_failure(before, after, "Healthy", "MigrationDegraded", "MigrationHealthy").into_iter().collect()
        }
        _ => Vec::new(),
    }
}

fn rule_events(before: &Json, after: &Json) -> Vec<NewEvent> {
    let mut all = Vec::new();
    match condition_change(before, after, "Accepted") {
        Some((_, "True", note)) => all.push(event(false, "RuleAccepted", note)),
        Some((_, "False", note)) => all.push(event(true, "RuleRejected", note)),
        _ => {}
    }
    match condition_change(before, after, "LagWithinObjective") {
        Some((_, "False", note)) => all.push(event(true, "LagObjectiveExceeded", note)),
        Some(("False", "True", note)) => all.push(event(false, "LagRecovered", note)),
        _ => {}
    }
    all.extend(on_failure(before, after, "Ready", "RuleNotReady", "RuleReady"));
    all
}

fn peer_events(before: &Json, after: &Json) -> Vec<NewEvent> {
    match condition_change(before, after, "Connected") {
        Some((_, "True", note)) => vec![event(false, "PeerConnected", note)],
        Some(("True", "False", note)) => vec![event(true, "PeerLost", note)],
        _ => Vec::new(),
    }
}

fn user_events(before: &Json, after: &Json) -> Vec<NewEvent> {
    let [old, new] = [before, after].map(|status| {
        let ready = condition(status, "Ready").filter(|ready| ready["status"] == "True");
        ready.and_then(|ready| ready["message"].as_str()).unwrap_or_default()
    });
    let warning = (!new.is_empty() && new != old).then(|| event(true, "PolicyWarning", new));
    on_failure(before, after, "Ready", "UserNotReady", "UserReady").into_iter().chain(warning).collect()
}

fn team_events(before: &Json, after: &Json) -> Vec<NewEvent> {
    let reason = |kind| condition(after, kind).and_then(|it| it["reason"].as_str()).unwrap_or_default();
    let mut all = Vec::from_iter(on_failure(before, after, "Ready", "NotReady", "Ready"));
    let replicated = on_failure(before, after, "Replicated", "NotReplicated", "Replicated");
    // Every new bucket passes through these states, so neither their start nor their end is an event.
    let is_starting = |it: &Json| it["reason"] == "Pending" || it["reason"] == "LagUnknown";
    let failure = |event: &NewEvent| condition(if event.is_warning { after } else { before }, "Replicated");
    all.extend(replicated.filter(|event| !failure(event).is_some_and(is_starting)));
    all.extend(match condition_change(before, after, "Writable") {
        Some((.., note)) if reason("Writable") == "NearlyFull" => Some(event(true, "NearlyFull", note)),
        _ => on_failure(before, after, "Writable", "NotWritable", "Writable"),
    });
    let has_failed = matches!(reason("Restored"), "Refused" | "Failed" | "Partial" | "Cancelled");
    let restore = condition_change(before, after, "Restored").filter(|_| reason("Restored") != "Planning");
    all.extend(restore.map(|(.., note)| event(has_failed, "Restore", note)));
    all
}

fn site_events(before: &Json, after: &Json) -> Vec<NewEvent> {
    let mut all = Vec::new();
    if let Some(leader) = after["leader"].as_str().filter(|_| before["leader"] != after["leader"]) {
        let note = format!("{leader} is now the leader; it writes resource status and starts jobs");
        all.push(event(false, "LeaderElected", &note));
    }
    if let Some((_, "False", note)) = condition_change(before, after, "CertificateValid") {
        all.push(event(true, "CertificateExpiring", note));
    }
    all.extend(on_failure(before, after, "FullyRedundant", "RedundancyReduced", "RedundancyRestored"));
    all.extend(on_failure(before, after, "DrivesOnline", "DriveUnavailable", "DrivesOnline"));
    all.extend(on_failure(before, after, "Healthy", "SiteDegraded", "SiteHealthy"));
    all
}

/// Returns the warning `failed` if a condition turns False or fails for a new reason, and `recovered` if it turns True.
fn on_failure(
    before: &Json,
    after: &Json,
    kind: &str,
    failed: &'static str,
    recovered: &'static str,
) -> Option<NewEvent> {
    match condition_change(before, after, kind)? {
        (_, "False", note) => Some(event(true, failed, note)),
        ("False" | "Unknown", "True", "") => Some(event(false, recovered, &format!("the condition {kind} is True"))),
        ("False" | "Unknown", "True", note) => Some(event(false, recovered, note)),
        _ => None,
    }
}

fn drill_events(before: &Json, after: &Json) -> Vec<NewEvent> {
    let is_over =
        |kind: &str| condition_change(before, after, kind).filter(|(_, now, _)| *now == "True").map(|(.., note)| note);
    let mut all = Vec::new();
    if after["startTime"].is_string() && !before["startTime"].is_string() {
        let note = "the drill started; it affects only its canary bucket or the links of the rules it names";
        all.push(event(false, "DrillStarted", note));
    }
    all.extend(is_over("Complete").map(|note| event(false, "DrillFinished", note)));
    all.extend(is_over("Failed").map(|note| event(true, "DrillFinished", note)));
    all
}

/// The status of a condition before and after, with its present message; `None` if neither status nor reason has
/// changed.
fn condition_change<'a>(before: &'a Json, after: &'a Json, kind: &str) -> Option<(&'a str, &'a str, &'a str)> {
    let (old, new) = (condition(before, kind), condition(after, kind)?);
    let text = |c: Option<&'a Json>, key: &str| c.and_then(|c| c[key].as_str()).unwrap_or_default();
    let is_same = |key: &str| text(old, key) == text(Some(new), key);
    let is_other = !is_same("status") || !is_same("reason");
    is_other.then(|| (text(old, "status"), text(Some(new), "status"), text(Some(new), "message")))
}

fn condition<'a>(status: &'a Json, kind: &str) -> Option<&'a Json> {
    status["conditions"].as_array()?.iter().find(|c| c["type"] == kind)
}

fn event(is_warning: bool, reason: &'static str, note: &str) -> NewEvent {
    NewEvent { is_warning, reason, note: note.into() }
}
