//! Writes the statuses of teams' resources. Every write names the resourceVersion that it is based on, so
//! that it cannot overwrite the work of another site or a newer leader.
use super::assignment::Duty;
use super::listing::Resource;
use super::requests::{Failure, send};
use crate::status::team::Draft;
use crate::status::{MANAGER, WRITES_AT_ONCE, WantedStatus, events, in_time, verdicts, write_event};
use futures::StreamExt;
use isthmus_rule::ClaimId;
use isthmus_rule::resource::API_VERSION;
use isthmus_rule::watch_kube::cluster::Cluster;
use kube::api::{Patch, PatchParams};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::time::Duration;
use storage_core::worker;
use tokio::time::Instant;

/// The pause before a failed write is repeated.
const RETRY: Duration = Duration::from_secs(2);
/// The most writes that one round prepares. Their watch events start the next round.
const ROUND_WRITES_MAX: usize = 256;

/// What is remembered about one resource.
#[derive(Default)]
struct Record {
    /// A resourceVersion whose status was found to match this draft.
    settled: Option<(String, Duty, Draft)>,
    /// The resourceVersion on which the last write was based, and the time of that write.
    written: Option<(String, Instant)>,
}

/// The records of this term, by UID.
#[derive(Default)]
pub(super) struct Writer(BTreeMap<String, Record>);

struct Write {
    kind: &'static str,
    id: ClaimId,
    uid: String,
    resource_version: String,
    status: Json,
    before: Json,
}

/// Collects the writes of one pass.
pub(super) struct Round<'a> {
    writer: &'a mut Writer,
    before: BTreeMap<String, Record>,
    site: &'a str,
    now_millis: u64,
    numbers_every: Duration,
    /// The writes that answer a new spec. Deployments wait for them, so changes of other resources must not displace them.
    urgent: Vec<Write>,
    changed: Vec<Write>,
    /// The writes that change only numbers and messages.
    others: Vec<Write>,
}

impl Writer {
    /// Begins a round. Resources that are not passed to it are forgotten.
    pub fn round<'a>(&'a mut self, site: &'a str, now_millis: u64, numbers_every: Duration) -> Round<'a> {
        let before = std::mem::take(&mut self.0);
        let (urgent, changed, others) = Default::default();
        Round { writer: self, before, site, now_millis, numbers_every, urgent, changed, others }
    }
}

impl Round<'_> {
    /// Plans the next write of a resource, if one is due.
    pub fn set<T>(&mut self, resource: &Resource<T>, duty: Duty, draft: Draft) {
        let Resource { id, object, resource_version, .. } = resource;
        let record = self.before.remove(&object.uid).unwrap_or_default();
        let record = self.writer.0.entry(object.uid.clone()).or_insert(record);
        // The last write has failed, or has not come back through the watch yet.
        let is_waiting = record.written.as_ref().is_some_and(|(on, at)| on == resource_version && at.elapsed() < RETRY);
        if is_waiting || self.urgent.len() >= ROUND_WRITES_MAX {
            return;
        }
        let write = |status| Write {
            kind: object.kind,
            id: id.clone(),
            uid: object.uid.clone(),
            resource_version: resource_version.clone(),
            status,
            before: object.status.json(),
        };
        let compared = (resource_version.clone(), duty, draft);
        if record.settled.as_ref() == Some(&compared) {
            return;
        }
        let wanted = compared.2.status(object, (duty == Duty::Serve).then_some(self.site), self.now_millis);
        let current = object.status.json();
        if verdicts(&wanted) != verdicts(&current)
            || ["site", "accessKeyID", "keys"].iter().any(|it| wanted[*it] != current[*it])
        {
            let is_new = wanted["observedGeneration"] != current["observedGeneration"];
            let queue = if is_new { &mut self.urgent } else { &mut self.changed };
            queue.push(write(wanted));
        } else if wanted == current || duty == Duty::Explain {
            // Several sites may explain one resource in different words.
            record.settled = Some(compared);
        } else if record.written.as_ref().is_none_or(|(_, at)| at.elapsed() >= self.numbers_every) {
            self.others.push(write(wanted));
        }
    }

    /// Sends the planned writes for a limited time. The next round plans the remaining ones again.
    pub async fn send(self, cluster: &Cluster) {
        let mut writes = Vec::new();
        for write in self.urgent.into_iter().chain(self.changed).chain(self.others).take(ROUND_WRITES_MAX) {
            writes.push(write.send(cluster.clone()));
        }
        let sent: Vec<Write> = in_time(Instant::now(), writes).buffer_unordered(WRITES_AT_ONCE).collect().await;
        for write in sent {
            self.writer.0.entry(write.uid).or_default().written = Some((write.resource_version, Instant::now()));
        }
    }
}

impl Write {
    async fn send(self, mut cluster: Cluster) -> Write {
        let Write { kind, id, resource_version, status, uid, before } = &self;
        cluster.namespace.clone_from(&id.namespace);
        let api = cluster.api(kind);
        let body = json!({"apiVersion": API_VERSION, "kind": kind, "status": status,
            "metadata": {"name": id.name, "resourceVersion": resource_version}});
        let result = send(api.patch_status(&id.name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(&body))).await;
        match result {
            Ok(_) => {
                let written = WantedStatus { id: (*kind, id.name.clone()), uid: uid.clone(), status: status.clone() };
                for event in events::between(kind, before, status) {
                    write_event(&cluster, MANAGER, &written, event).await;
                }
            }
            Err(Failure { code: Some(404 | 409), .. }) => {}
            Err(Failure { message, .. }) => {
                worker::fail("Cannot update a team's resource; will retry.", format_args!("{kind} {id}: {message}"));
            }
        }
        self
    }
}
