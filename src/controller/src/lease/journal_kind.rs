//! Keeps replicators on SQLite and on PostgreSQL from serving one site together. Link leases live in the journal, so both
//! would own every link. The leader names its kind of journal on the Lease, and a replicator with the other kind waits.
use super::ElectionTiming;
use crate::status::recorder;
use isthmus_rule::watch_kube::cluster::{Cluster, chain};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::runtime::events::{Event, EventType};
use kube::{Api, Resource};
use tokio::time::{Instant, sleep};

/// The annotation's value is `KIND HOLDER`. It counts only while it names the Lease's holder.
const ANNOTATION: &str = "replication.isthmus.dev/journal";

/// Records on a Lease that `holder` uses this kind of journal.
pub(super) fn announce(lease: &mut ObjectMeta, holder: &str, kind: &str) {
    lease.annotations.get_or_insert_default().insert(ANNOTATION.into(), format!("{kind} {holder}"));
}

/// Describes the conflict, if the Lease's holder has announced another kind of journal than `own`.
fn conflict(lease: &Lease, own: &str) -> Option<String> {
    let (kind, announcer) = lease.metadata.annotations.as_ref()?.get(ANNOTATION)?.split_once(' ')?;
    let holder = lease.spec.as_ref()?.holder_identity.as_ref()?;
    let pod = holder.split('_').next()?;
    (announcer == holder && kind != own).then(|| {
        let remedy = format!("to switch, delete the StatefulSet or Deployment of {pod}");
        format!("replicator {pod} keeps its journal in {kind}, but this one uses {own}; {remedy}")
    })
}

/// Waits until no running replicator with another kind of journal than `own` holds the Lease called `name`.
pub async fn wait_for_other_kind(cluster: &Cluster, name: &str, own: &str, timing: ElectionTiming) {
    let leases: Api<Lease> = Api::namespaced(cluster.client.clone(), &cluster.namespace);
    // The resource version of the conflicting Lease, and when it was first seen.
    let mut seen: Option<(Option<String>, Instant)> = None;
    loop {
        match leases.get_opt(name).await {
            Ok(None) => return,
            Ok(Some(lease)) => {
                let Some(why) = conflict(&lease, own) else { return };
                if seen.is_none() {
                    report(cluster, &lease, why).await;
                }
                seen.take_if(|(version, _)| *version != lease.metadata.resource_version);
                let (_, since) = seen.get_or_insert_with(|| (lease.metadata.resource_version, Instant::now()));
                if since.elapsed() >= timing.duration {
                    return;
                }
            }
            Err(error) => {
                tracing::warn!(error = chain(&error), "Cannot read the leader Lease; will retry.")
            }
        }
        sleep(timing.retry).await;
    }
}

async fn report(cluster: &Cluster, lease: &Lease, why: String) {
    tracing::warn!(why, "Waiting for a replicator with another journal to stop.");
    let (reason, action) = ("JournalConflict".into(), "Start".into());
    let event = Event { type_: EventType::Warning, reason, note: Some(why), action, secondary: None };
    if let Err(error) = recorder(cluster, None).publish(&event, &lease.object_ref(&())).await {
        tracing::warn!(error = chain(&error), "Cannot publish a Kubernetes Event.");
    }
}
