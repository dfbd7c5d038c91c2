//! One reconciler for each kind of resource. To add a kind, implement [`Reconciler`] and list it in [`all`].
mod drill;
mod job;
mod rule;

use super::Services;
use super::status::replication::View;
use super::status::{self, DueStatus, FINALIZER, WantedStatus, Writer};
use async_trait::async_trait;
use isthmus_report::Kind;
use isthmus_rule::Resources;
use isthmus_rule::accept::parse_duration;
use isthmus_rule::resource::shared::Duration as Ttl;
use isthmus_rule::watch_kube::{Object, Objects};
use serde::Serialize;
use tokio::sync::watch;

/// Acts on the resources of one kind, and computes their status.
#[async_trait]
pub(super) trait Reconciler: Send + Sync {
    fn kind(&self) -> Kind;

    /// Takes every resource of the kind one step further. Work that takes long must run elsewhere.
    async fn reconcile(&mut self, pass: &mut Pass<'_>);

    /// Whether the deletion of a resource must wait for [`Reconciler::has_ended`].
    fn needs_finalizer(&self, _object: &Object) -> bool {
        false
    }

    /// Whether it is known that nothing runs for a deleted resource any longer.
    async fn has_ended(&self, _object: &Object) -> bool {
        true
    }
}

/// Creates the reconcilers for one term of leadership.
pub(super) fn all(services: &Services) -> Vec<Box<dyn Reconciler>> {
    let users = services.users.clone();
    let site = services.site.clone();
    let failover = site.failover.clone();
    let team_watches = services.team_watches.subscribe();
    vec![
        status_only(Kind::Peer, |pass, peer| Some(pass.view.peer(peer))),
        status_only(Kind::Site, |pass, site| (site.name == pass.view.site).then(|| pass.view.site(site))),
        status_only(Kind::User, move |pass, user| {
            Some(status::user::status(&pass.view, user, &users.as_ref()?.borrow()))
        }),
        Box::new(job::JobReconciler { jobs: site.jobs.clone() }),
        Box::new(drill::DrillReconciler::new(site.drill_runner.clone())),
        status_only(Kind::Migration, |pass, migration| {
            let is_ours = pass.writer.may_write(Kind::Migration) && pass.view.is_ours(migration);
            is_ours.then(|| status::migration::status(&pass.view, migration))
        }),
        status_only(Kind::SiteReplication, move |pass, group| {
            let is_ours = pass.writer.may_write(Kind::SiteReplication) && pass.view.is_ours(group);
            is_ours.then(|| {
                let groups = pass.snapshots.borrow().site_groups(pass.view.site);
                status::site_replication::status(&pass.view, group, &groups, &site.members.report())
            })
        }),
        status_only(Kind::FailoverGroup, move |pass, group| {
            let is_ours = pass.writer.may_write(Kind::FailoverGroup) && pass.view.is_ours(group);
            is_ours.then(|| {
                let groups = pass.snapshots.borrow().failover_groups(pass.view.site);
                status::failover_group::status(&pass.view, group, &groups, &failover.reports())
            })
        }),
        status_only(Kind::BucketClass, move |pass, class| {
            let is_ours = pass.writer.may_write(Kind::BucketClass) && pass.view.is_ours(class);
            let classes = pass.snapshots.borrow().classes(pass.view.site);
            status::team::class(&pass.view, class, &team_watches.borrow(), &classes).filter(|_| is_ours)
        }),
        Box::new(rule::RuleReconciler::new(services.site.clone())),
    ]
}

/// The inputs and results of one pass over all resources.
pub(super) struct Pass<'a> {
    pub view: View<'a>,
    pub snapshots: &'a watch::Receiver<Resources>,
    pub objects: &'a Objects,
    pub writer: &'a mut Writer,
    pub due: Vec<DueStatus>,
    /// Whether work is in progress, so that the next pass must not be delayed.
    pub is_busy: bool,
}

impl<'a> Pass<'a> {
    /// The resources of a kind that are not being deleted.
    fn resources(&self, kind: Kind) -> Vec<&'a Object> {
        self.objects.values().filter(|o| o.kind == kind.word() && !o.is_deleting).map(|o| &**o).collect()
    }

    /// Sets the status of a resource. It stays in memory only if it is due to be written.
    fn set_status(&mut self, object: &Object, status: impl Serialize) {
        let status = serde_json::to_value(status).expect("the status serializes to JSON");
        let wanted = WantedStatus { id: (object.kind, object.name.clone()), uid: object.uid.clone(), status };
        self.due.extend(self.writer.if_due(object, wanted));
    }

    /// Deletes a finished resource once its time is over. Until then, it loses its finalizer, and edits are marked as observed.
    async fn release(&mut self, object: &Object, ttl: Option<&Ttl>) {
        let mut last = object.status.json();
        if last["observedGeneration"].as_u64() != Some(object.generation) {
            last["observedGeneration"] = object.generation.into();
            self.set_status(object, last);
        }
        if status::job::delete_at(object, ttl.and_then(parse_duration)).is_some_and(|at| at <= self.view.now) {
            self.writer.delete(object).await;
        } else if object.finalizers.iter().any(|f| f == FINALIZER) {
            self.writer.set_finalizer(object, false).await;
        }
    }
}

/// The reconciler of a kind that every replicator applies by itself, so that only its status `S` is left to write.
struct StatusOnly<S> {
    kind: Kind,
    status: Box<dyn Fn(&Pass<'_>, &Object) -> Option<S> + Send + Sync>,
}

fn status_only<S: Serialize + 'static>(
    kind: Kind,
    status: impl Fn(&Pass<'_>, &Object) -> Option<S> + Send + Sync + 'static,
) -> Box<dyn Reconciler> {
    Box::new(StatusOnly { kind, status: Box::new(status) })
}

#[async_trait]
impl<S: Serialize> Reconciler for StatusOnly<S> {
    fn kind(&self) -> Kind {
        self.kind
    }

    async fn reconcile(&mut self, pass: &mut Pass<'_>) {
        for object in pass.resources(self.kind) {
            if let Some(status) = (self.status)(pass, object) {
                pass.set_status(object, status);
            }
        }
    }
}
