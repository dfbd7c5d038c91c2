//! Converts a FailoverDrill resource into a drill plan (`drill.rs`) and checks it against the active rules.
use super::Obstacle;
use crate::cause::ProblemCause;
use crate::resource::drill::{Direction, DrillScope, DrillType, FailoverDrillSpec, Workload};
use crate::resource::shared::Duration;
use crate::watch_kube::Object;
use crate::{Resources, accept};
use isthmus_drill::{self as drill, Load, Objectives, Plan, Type};

/// How long the peer serves in a planned switchover, before it is switched back or the drill ends.
const SERVES_MILLIS: u64 = 10_000;

/// The load of a drill without a workload: just enough writes to measure the time without service.
const PROBE: Load = Load { writes_per_second: 10, object_bytes: 1, delete_percent: 0 };

/// Parses the spec of a FailoverDrill, or returns `None` if this release cannot read it.
pub fn read_spec(object: &Object) -> Option<FailoverDrillSpec> {
    serde_json::from_value(object.spec.clone()).ok()
}

/// The drill's ID, which is also part of its canary bucket's name. It is derived from the UID, so all processes agree
/// on it.
pub fn id(object: &Object) -> String {
    object.uid.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).take(32).collect()
}

/// Converts a FailoverDrill spec into a drill plan.
///
/// # Errors
/// [`Obstacle::Refused`] names the invalid or unsupported field.
pub fn plan(object: &Object, spec: &FailoverDrillSpec) -> Result<Plan, Obstacle> {
    let refused = |cause, why: String| Err(Obstacle::Refused(cause, why));
    let rules = match spec.scope {
        DrillScope::Canary => Vec::new(),
        DrillScope::Live => {
            let confirmed: Vec<_> = spec.confirm.iter().cloned().collect();
            if let Err(why) = drill::confirmed(std::slice::from_ref(&object.name), &confirmed) {
                return refused(ProblemCause::NotConfirmed, format!("spec.confirm: {why}"));
            }
            spec.rule_refs.iter().map(|rule| rule.name.clone()).collect()
        }
    };
    let millis = |field: &str, duration: &Duration| {
        let wrong = || {
            Obstacle::Refused(
                ProblemCause::InvalidSpec,
                format!("{field}: {} is not a valid duration; use a value such as 30s", duration.0),
            )
        };
        accept::parse_duration(duration).ok_or_else(wrong)
    };
    let (kind, duration_millis) = match (&spec.type_, &spec.partition, &spec.site_loss) {
        (DrillType::Partition, Some(p), _) => (Type::Partition, millis("spec.partition.duration", &p.duration)?),
        (DrillType::SiteLoss, _, Some(s)) => (Type::SiteLoss, millis("spec.siteLoss.duration", &s.duration)?),
        _ => (Type::Switchover, SERVES_MILLIS),
    };
    let direction = spec.partition.as_ref().map_or(drill::Direction::Both, |p| match p.direction {
        Direction::Both => drill::Direction::Both,
        Direction::Outbound => drill::Direction::Outbound,
        Direction::Inbound => drill::Direction::Inbound,
    });
    let switchover = spec.planned_switchover.as_ref();
    let drain_millis =
        switchover.map(|s| millis("spec.plannedSwitchover.drainTimeout", &s.drain_timeout)).transpose()?;
    let plan = Plan {
        id: id(object),
        peer: spec.peer_ref.name.clone(),
        kind,
        direction,
        duration_millis,
        deadline_millis: millis("spec.deadline", &spec.deadline)?,
        drain_millis,
        fails_back: switchover.is_none_or(|s| s.fail_back),
        load: spec.workload.as_ref().map_or(Ok(PROBE), load)?,
        objectives: Objectives {
            rpo_millis: Some(millis("spec.objectives.rpo", &spec.objectives.rpo)?),
            rto_millis: millis("spec.objectives.rto", &spec.objectives.rto)?,
        },
        rules,
    };
    plan.check().map(|()| plan).map_err(|why| Obstacle::Refused(ProblemCause::InvalidSpec, why))
}

/// Reports the first of the drill's rules that is not active or does not replicate to the drill's peer.
pub fn find_obstacle(spec: &FailoverDrillSpec, rules: &Resources) -> Option<Obstacle> {
    let peer = &spec.peer_ref.name;
    if rules.foreign.contains_key(peer) {
        let why =
            format!("spec.peerRef: Peer {peer} is an external S3 target; a drill needs a Peer of type Replicator");
        return Some(Obstacle::Refused(ProblemCause::PreflightFailed, why));
    }
    for (place, rule) in spec.rule_refs.iter().enumerate() {
        let name = &rule.name;
        let Some(rule) = rules.rules.get(name) else {
            let why = format!("spec.ruleRefs[{place}]: ReplicationRule {name} does not exist or was not accepted");
            return Some(Obstacle::Waiting(ProblemCause::RuleNotFound, why));
        };
        if !rule.destinations.iter().any(|d| d.peer == *peer) {
            let why = format!("spec.ruleRefs[{place}]: ReplicationRule {name} does not replicate to Peer {peer}");
            return Some(Obstacle::Refused(ProblemCause::PeerNotOfRule, why));
        }
    }
    None
}

fn load(workload: &Workload) -> Result<Load, Obstacle> {
    let wrong = |why: String| Obstacle::Refused(ProblemCause::InvalidSpec, format!("spec.workload.objectSize: {why}"));
    let bytes = accept::parse_bytes(&workload.object_size).map_err(wrong)?;
    Ok(Load {
        writes_per_second: u32::try_from(workload.writes_per_second).unwrap_or(0),
        object_bytes: u32::try_from(bytes).unwrap_or(u32::MAX),
        delete_percent: u32::try_from(workload.delete_percent).unwrap_or(u32::MAX),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value as Json, json};
    use std::assert_matches;

    fn object(change: impl FnOnce(&mut Json)) -> Object {
        let mut spec = json!({"peerRef": {"name": "ams"}, "ruleRefs": [{"name": "orders"}], "type": "Partition",
            "partition": {"duration": "30s", "direction": "Both"}, "objectives": {"rpo": "1m", "rto": "2m"},
            "deadline": "10m", "workload": {"writesPerSecond": 5, "objectSize": "4Ki", "deletePercent": 20}});
        change(&mut spec);
        let uid = "0A1b2c3d-0000-4000-8000-000000000001".into();
        Object { kind: "FailoverDrill", name: "friday".into(), uid, generation: 1, spec, ..Object::default() }
    }
    fn planned(object: &Object) -> Result<Plan, Obstacle> {
        plan(object, &read_spec(object).expect("the CRD's own form"))
    }

    #[test]
    fn a_spec_becomes_a_plan_or_says_which_field_cannot_be() {
        let plan = planned(&object(|_| ())).expect("it can be carried out");
        assert_eq!(
            (plan.id.as_str(), plan.peer.as_str(), plan.kind),
            ("0a1b2c3d000040008000000000000001", "ams", Type::Partition)
        );
        assert_eq!((plan.duration_millis, plan.deadline_millis, plan.load.object_bytes), (30_000, 600_000, 4096));
        assert_eq!(plan.direction, drill::Direction::Both);
        let inbound = planned(&object(|s| s["partition"]["direction"] = json!("Inbound"))).expect("carried out");
        assert_eq!(inbound.direction, drill::Direction::Inbound);
        assert_eq!((plan.objectives.rpo_millis, plan.objectives.rto_millis), (Some(60_000), 120_000));
        let refused = |change: fn(&mut Json)| match planned(&object(change)) {
            Err(Obstacle::Refused(cause, why)) => (cause, why),
            other => panic!("{other:?}"),
        };
        for confirm in [json!(null), json!("monday")] {
            let live = object(|s| (s["scope"], s["confirm"]) = (json!("Live"), confirm));
            assert_matches!(planned(&live), Err(Obstacle::Refused(ProblemCause::NotConfirmed, why)) if why.contains("friday"));
        }
        let live = planned(&object(|s| (s["scope"], s["confirm"]) = (json!("Live"), json!("friday"))));
        assert_eq!(live.expect("it is confirmed").rules, ["orders"]);
        assert!(plan.rules.is_empty());
        let (cause, why) = refused(|s| s["workload"]["objectSize"] = json!("2Gi"));
        assert!(cause == ProblemCause::InvalidSpec && why.contains("1 MiB"), "{why}");
        let switchover = object(|s| {
            s["type"] = json!("PlannedSwitchover");
            s["plannedSwitchover"] = json!({"drainTimeout": "90s"});
            s.as_object_mut().expect("a spec").retain(|key, _| key != "partition" && key != "workload");
        });
        let plan = planned(&switchover).expect("it can be carried out");
        assert_eq!((plan.kind, plan.drain_millis, plan.fails_back), (Type::Switchover, Some(90_000), false));
        assert_eq!(plan.load, PROBE);
    }
}
