//! Reconciles ReplicationRule resources: computes their status, and keeps a deleted rule until its links have drained.
mod unsettled;

use super::{Pass, Reconciler};
use async_trait::async_trait;
use isthmus_replicator::Replicator;
use isthmus_report::Kind;
use isthmus_rule::watch_kube::Object;
use std::sync::Arc;
use unsettled::Unsettled;

pub(super) struct RuleReconciler {
    site: Arc<Replicator>,
    unsettled: Unsettled,
}

impl RuleReconciler {
    pub fn new(site: Arc<Replicator>) -> Self {
        RuleReconciler { site, unsettled: Unsettled::default() }
    }
}

#[async_trait]
impl Reconciler for RuleReconciler {
    fn kind(&self) -> Kind {
        Kind::Rule
    }

    async fn reconcile(&mut self, pass: &mut Pass<'_>) {
        let selected = self.unsettled.select(&pass.view, pass.objects, |id| pass.writer.is_written(id));
        for (object, links, replicas) in selected {
            pass.set_status(object, pass.view.status_with_links(object, links, &replicas));
        }
        pass.is_busy |= self.unsettled.has_more;
    }

    fn needs_finalizer(&self, object: &Object) -> bool {
        object.site_ref() == self.site.site_name()
    }

    async fn has_ended(&self, object: &Object) -> bool {
        self.site.has_left(&object.uid).await
    }
}
