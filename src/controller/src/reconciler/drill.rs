//! Runs FailoverDrill resources on the leader. The leader first claims a drill in the resource's status, so that two
//! processes never start the same drill. Losing leadership aborts the drill. If the process is killed, each site
//! removes the injected fault when its own deadline expires.
use super::{Pass, Reconciler};
use crate::status::drill::{self, Stage};
use async_trait::async_trait;
use isthmus_replicator::drill::DrillRunner;
use isthmus_report::Kind;
use isthmus_rule::Resources;
use isthmus_rule::request::drill as request;
use isthmus_rule::resource::drill::FailoverDrillSpec;
use isthmus_rule::watch_kube::Object;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A drill that this process has claimed.
enum Claim {
    /// The claim was written to the drill's status. The drill starts once the watcher sees that update.
    Written,
    /// The drill was started or refused. Dropping this value aborts it.
    Begun { first: Stage, _stop: Option<DropGuard> },
}

pub(super) struct DrillReconciler {
    runner: Arc<DrillRunner>,
    /// The claimed drills, by UID.
    claims: BTreeMap<String, Claim>,
}

#[async_trait]
impl Reconciler for DrillReconciler {
    fn kind(&self) -> Kind {
        Kind::Drill
    }

    async fn reconcile(&mut self, pass: &mut Pass<'_>) {
        let objects = pass.resources(Kind::Drill);
        for object in &objects {
            let Some(spec) = request::read_spec(object) else { continue };
            if drill::is_over(object) {
                self.claims.remove(&object.uid);
                pass.release(object, spec.ttl_after_finished.as_ref()).await;
                continue;
            }
            let stage = self.stage(object, &spec, pass.view.rules).await;
            pass.set_status(object, drill::status(object, &stage, pass.view.now));
            pass.is_busy = true;
        }
        self.claims.retain(|uid, _| objects.iter().any(|o| o.uid == *uid));
    }

    fn needs_finalizer(&self, object: &Object) -> bool {
        !drill::is_over(object)
    }

    async fn has_ended(&self, object: &Object) -> bool {
        self.runner.report(Some(&request::id(object))).await.is_none_or(|report| report.is_over())
    }
}

impl DrillReconciler {
    pub fn new(runner: Arc<DrillRunner>) -> Self {
        DrillReconciler { runner, claims: BTreeMap::new() }
    }

    async fn stage(&mut self, object: &Object, spec: &FailoverDrillSpec, rules: &Resources) -> Stage {
        let plan = match request::plan(object, spec) {
            Ok(plan) => plan,
            Err(obstacle) => return obstacle.into(),
        };
        if let Some(report) = self.runner.report(Some(&plan.id)).await {
            let shown = Stage::Shown(Box::new(report));
            if spec.abort {
                self.claims.insert(object.uid.clone(), Claim::Begun { first: shown.clone(), _stop: None });
            }
            return shown;
        }
        match (drill::is_claimed(object), self.claims.get(&object.uid)) {
            (_, Some(Claim::Begun { first, .. })) => first.clone(),
            (true, None) => Stage::Lost,
            _ if spec.abort => Stage::Aborted,
            (true, Some(Claim::Written)) => {
                let id = plan.id.clone();
                let first = match self.runner.start(plan).await {
                    Ok(report) => Stage::Shown(Box::new(report)),
                    Err(error) => Stage::Refused("PreflightFailed", error.to_string()),
                };
                let stop = self.runner.abort_token(&id).map(CancellationToken::drop_guard);
                self.claims.insert(object.uid.clone(), Claim::Begun { first: first.clone(), _stop: stop });
                first
            }
            (false, _) => match request::find_obstacle(spec, rules) {
                Some(obstacle) => obstacle.into(),
                None => {
                    self.claims.insert(object.uid.clone(), Claim::Written);
                    Stage::Claimed
                }
            },
        }
    }
}
