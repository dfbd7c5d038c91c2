//! Runs FailoverDrill resources on the leader. The leader first claims a drill in the resource's status, so that two
//! processes never start the same drill. Losing leadership aborts the drill. If the process is killed, each site
//! removes the injected fault when its own deadline expires.
use super::status::WantedStatus;
use super::status::drill::{self, Stage};
use super::{Leader, Memory, wanted};
use crate::replicator::admin::commands::Refused;
use crate::rule::RuleSet;
use crate::rule::request::drill as request;
use crate::rule::resource::drill::FailoverDrillSpec;
use crate::rule::watch_kube::Object;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A drill that this process has claimed.
pub(crate) enum Claim {
    /// The claim was written to the drill's status. The drill starts once the watcher sees that update.
    Written,
    /// The drill was started or refused. Dropping this value aborts it.
    Begun { first: Stage, _stop: Option<DropGuard> },
}

impl Leader {
    /// Reconciles one FailoverDrill resource, and returns its new status if there is one to write.
    pub(crate) async fn drill(
        &self,
        object: &Object,
        rules: &RuleSet,
        memory: &mut Memory,
        now: u64,
    ) -> Option<WantedStatus> {
        let spec = request::read_spec(object)?;
        if drill::is_over(object) {
            memory.drills.remove(&object.uid);
            self.release(object, spec.ttl_after_finished.as_ref(), now).await;
            return None;
        }
        let stage = self.drill_stage(object, &spec, rules, memory).await;
        Some(wanted(object, &drill::status(object, &stage, now)))
    }

    async fn drill_stage(
        &self,
        object: &Object,
        spec: &FailoverDrillSpec,
        rules: &RuleSet,
        memory: &mut Memory,
    ) -> Stage {
        let plan = match request::plan(object, spec) {
            Ok(plan) => plan,
            Err(obstacle) => return obstacle.into(),
        };
        if let Some(report) = self.replicator.drill_report(Some(&plan.id)).await {
            let shown = Stage::Shown(Box::new(report));
            if spec.abort {
                memory.drills.insert(object.uid.clone(), Claim::Begun { first: shown.clone(), _stop: None });
            }
            return shown;
        }
        match (drill::is_claimed(object), memory.drills.get(&object.uid)) {
            (_, Some(Claim::Begun { first, .. })) => first.clone(),
            (true, None) => Stage::Lost,
            _ if spec.abort => Stage::Aborted,
            (true, Some(Claim::Written)) => {
                let id = plan.id.clone();
                let first = match self.replicator.drill(plan).await {
                    Ok(report) => Stage::Shown(Box::new(report)),
                    Err(Refused::Unknown(why) | Refused::Unavailable(why)) => Stage::Refused("PreflightFailed", why),
                };
                let stop = self.replicator.drill_stop(&id).map(CancellationToken::drop_guard);
                memory.drills.insert(object.uid.clone(), Claim::Begun { first: first.clone(), _stop: stop });
                first
            }
            (false, _) => match request::find_obstacle(spec, rules) {
                Some(obstacle) => obstacle.into(),
                None => {
                    memory.drills.insert(object.uid.clone(), Claim::Written);
                    Stage::Claimed
                }
            },
        }
    }

    /// Whether the drill of this FailoverDrill resource has ended in this process, or is unknown to it.
    pub(crate) async fn has_ended_drill(&self, object: &Object) -> bool {
        let report = self.replicator.drill_report(Some(&request::id(object))).await;
        report.is_none_or(|report| report.is_over())
    }
}
