//! Writes resource status and Kubernetes Events to the API server while this process is the leader.
//!
//! Pure functions in `replication`, `job` and `drill` compute each status, and this file decides when to write it:
//! immediately if a condition changed, and at most every ten seconds if only numbers changed. Writes use forced
//! server-side apply, so omitted fields are removed and manual edits cause no conflict. The spec is never modified.
pub mod drill;
pub mod events;
pub(super) mod failover_group;
pub mod job;
mod kstatus;
pub(super) mod migration;
mod reason;
pub mod replication;
mod site_health;
pub(super) mod site_replication;
mod stalled;
pub(super) mod team;
pub(super) mod user;

use events::NewEvent;
use futures::{Stream, StreamExt};
use isthmus_report::Kind;
use isthmus_rule::resource::API_VERSION;
use isthmus_rule::watch_kube::cluster::{Cluster, chain};
use isthmus_rule::watch_kube::{Object, ObjectId, Objects, Packed};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage_core::worker;
use tokio::time::Instant;

/// The minimum interval between status writes that change only numbers.
pub const NUMBERS_EVERY: Duration = Duration::from_secs(10);
/// The maximum number of concurrent status writes: enough for a thousand rules within seconds, without flooding the API
/// server.
pub const WRITES_AT_ONCE: usize = 8;
/// The time limit for starting status writes in one pass. Remaining writes are made in the next pass, after any more urgent ones.
pub const ROUND: Duration = Duration::from_secs(1);
/// The field manager that owns the fields written here.
pub(super) const MANAGER: &str = "isthmus-controller";
/// The finalizer that keeps a deleted object until its work has ended.
pub const FINALIZER: &str = "replication.isthmus.dev/cleanup";
/// The status fields that only record a measurement time. A change to them alone causes no write.
const TIMES: [&str; 2] = ["measuredTime", "lastSeenTime"];

/// The status an object should have.
#[derive(Clone, Debug, PartialEq)]
pub struct WantedStatus {
    pub id: ObjectId,
    pub uid: String,
    pub status: Json,
}

#[derive(Clone, Debug)]
struct WrittenStatus {
    uid: String,
    status: Packed,
    at: Option<Instant>,
}

/// Why a status is due, the most urgent reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// The spec has changed since the last status, and an operator may be waiting for the result.
    Asked,
    /// A condition has changed, or nothing was written yet.
    Verdict,
    Numbers,
}

/// A status that is due to be written.
pub(super) struct DueStatus {
    /// The urgency and the time of the last write.
    order: (Urgency, Option<Instant>),
    wanted: WantedStatus,
    before: Packed,
}

/// Writes statuses and remembers the last one written for each object.
pub struct Writer {
    cluster: Cluster,
    /// The name of this process in Events.
    process: String,
    written: BTreeMap<ObjectId, WrittenStatus>,
    /// The objects whose last wanted status differs from the written one.
    outdated: BTreeSet<ObjectId>,
}

impl Writer {
    /// Creates a status writer. `process` identifies this process in Events.
    pub fn new(cluster: Cluster, process: &str) -> Writer {
        Writer { process: process.into(), cluster, written: BTreeMap::new(), outdated: BTreeSet::new() }
    }

    /// Writes the statuses that are due and publishes Events, for about [`ROUND`]. Failed and remaining writes are
    /// retried on the next call.
    pub async fn write(&mut self, objects: &Objects, wanted: impl IntoIterator<Item = WantedStatus>) {
        self.retain(objects);
        let due = wanted.into_iter().filter_map(|wanted| self.if_due(objects.get(&wanted.id)?, wanted)).collect();
        self.write_due(due).await;
    }

    /// Forgets the objects that were deleted or replaced. Each pass begins with this.
    pub(super) fn retain(&mut self, objects: &Objects) {
        self.written.retain(|id, written| {
            let Some(object) = objects.get(id).filter(|object| object.uid == written.uid) else { return false };
            // Once the write has come back through the watch, one copy of the text is enough.
            if written.status == object.status {
                written.status = object.status.clone();
            }
            true
        });
        self.outdated.retain(|id| objects.get(id).is_some_and(|object| !object.is_deleting));
    }

    /// Compares a wanted status with the written one, and returns it if it is due to be written.
    pub(super) fn if_due(&mut self, object: &Object, wanted: WantedStatus) -> Option<DueStatus> {
        let last = self.written.entry(wanted.id.clone()).or_insert_with(|| WrittenStatus {
            uid: object.uid.clone(),
            status: object.status.clone(),
            at: None,
        });
        let written = last.status.json();
        if without_times(&wanted.status) == without_times(&written) {
            self.outdated.remove(&wanted.id);
            return None;
        }
        self.outdated.insert(wanted.id.clone());
        let urgency = due(&wanted.status, &written, last.at, Instant::now())?;
        Some(DueStatus { order: (urgency, last.at), wanted, before: last.status.clone() })
    }

    /// Writes statuses and publishes their Events, for about [`ROUND`].
    pub(super) async fn write_due(&mut self, mut due: Vec<DueStatus>) {
        // Of the same urgency, the one that has waited longest goes first.
        due.sort_by_key(|status| status.order);
        let (cluster, process) = (&self.cluster, &self.process);
        // The round is timed from here, because finding out what is due among thousands may itself take as long as a
        // round.
        let now = Instant::now();
        let writes = in_time(now, due).map(|DueStatus { wanted, before, .. }| async move {
            let applied = apply_status(cluster, &wanted).await;
            if applied {
                for event in events::between(wanted.id.0, &before.json(), &wanted.status) {
                    write_event(cluster, process, &wanted, event).await;
                }
            }
            applied.then_some(wanted)
        });
        let written: Vec<_> =
            writes.buffer_unordered(WRITES_AT_ONCE).filter_map(futures::future::ready).collect().await;
        for WantedStatus { id, uid, status } in written {
            self.outdated.remove(&id);
            self.written.insert(id, WrittenStatus { uid, status: Packed::of(&status), at: Some(now) });
        }
    }

    /// Whether the last status that was passed to [`Writer::write`] for an object is at the API server.
    pub(super) fn is_written(&self, id: &ObjectId) -> bool {
        !self.outdated.contains(id)
    }

    /// Whether this process may write the status of an optional kind.
    pub(super) fn may_write(&self, kind: Kind) -> bool {
        self.cluster.may_write_status(kind.word())
    }

    /// Clears the cache of written statuses, because another leader may overwrite them.
    pub fn forget(&mut self) {
        self.written.clear();
        self.outdated.clear();
    }

    /// Adds or removes the isthmus finalizer. Returns false if the caller should retry.
    pub async fn set_finalizer(&self, object: &Object, holds: bool) -> bool {
        let finalizers = if holds { vec![FINALIZER] } else { vec![] };
        // With the UID, the patch cannot recreate an object that was deleted in the meantime.
        let body = json!({"apiVersion": API_VERSION, "kind": object.kind,
            "metadata": {"name": object.name, "uid": object.uid, "finalizers": finalizers}});
        let how = PatchParams::apply("isthmus-finalizer").force();
        let patched = self.cluster.api(object.kind).patch(&object.name, &how, &Patch::Apply(&body)).await;
        is_done(patched.map(drop), object.kind, &object.name, "set the finalizer of")
    }

    /// Deletes an object whose `ttlAfterFinished` has passed. Returns false if the caller should retry.
    pub async fn delete(&self, object: &Object) -> bool {
        let only = Preconditions { uid: Some(object.uid.clone()), ..Preconditions::default() };
        let how = DeleteParams::default().preconditions(only);
        let deleted = self.cluster.api(object.kind).delete(&object.name, &how).await;
        is_done(deleted.map(drop), object.kind, &object.name, "delete")
    }
}

/// Creates a publisher of Events. `process` identifies this process in them; the default is the host name.
pub(super) fn recorder(cluster: &Cluster, process: Option<&str>) -> Recorder {
    let instance = process.map(Into::into).or_else(|| Reporter::from(MANAGER).instance);
    Recorder::new(cluster.client.clone(), Reporter { controller: MANAGER.into(), instance })
}

/// Yields items until [`ROUND`] has elapsed since `began`.
pub fn in_time<T>(began: Instant, all: Vec<T>) -> impl Stream<Item = T> {
    futures::stream::iter(all).take_while(move |_| futures::future::ready(began.elapsed() < ROUND))
}

/// Whether a status is due to be written, and why.
fn due(wanted: &Json, written: &Json, at: Option<Instant>, now: Instant) -> Option<Urgency> {
    let generation_of = |status: &Json| status["observedGeneration"].as_u64();
    if generation_of(written).is_some_and(|last| generation_of(wanted) != Some(last)) {
        return Some(Urgency::Asked);
    }
    if verdicts(wanted) != verdicts(written) || wanted["phase"] != written["phase"] {
        return Some(Urgency::Verdict);
    }
    let is_time = at.is_none_or(|at| now.duration_since(at) >= NUMBERS_EVERY);
    (is_time && without_times(wanted) != without_times(written)).then_some(Urgency::Numbers)
}

/// Returns the fields of the conditions whose change is urgent. Their times and messages, which may contain numbers, are left
/// out.
pub(super) fn verdicts(status: &Json) -> Vec<[Json; 4]> {
    let all = status["conditions"].as_array().into_iter().flatten();
    all.map(|c| ["type", "status", "reason", "observedGeneration"].map(|key| c[key].clone())).collect()
}

fn without_times(status: &Json) -> Json {
    let mut status = status.clone();
    if let Some(map) = status.as_object_mut() {
        map.retain(|key, _| !TIMES.contains(&key.as_str()));
    }
    status
}

async fn apply_status(cluster: &Cluster, wanted: &WantedStatus) -> bool {
    let (kind, name) = (wanted.id.0, &wanted.id.1);
    let body = json!({"apiVersion": API_VERSION, "kind": kind,
        "metadata": {"name": name, "uid": wanted.uid}, "status": wanted.status});
    let how = PatchParams::apply(MANAGER).force();
    let patched = cluster.api(kind).patch_status(name, &how, &Patch::Apply(&body)).await;
    is_done(patched.map(drop), kind, name, "write the status of")
}

/// Whether the request succeeded. An object that is gone or has changed is no failure, so that is not logged.
fn is_done(result: kube::Result<()>, kind: &str, name: &str, what: &str) -> bool {
    match result {
        Ok(()) => true,
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => false,
        Err(e) => {
            tracing::warn!(kind, name, error = chain(&e), "Cannot {what} a Kubernetes resource; will retry.");
            worker::fail_quietly(format_args!("cannot {what} {kind} {name}: {}", chain(&e)));
            false
        }
    }
}

/// Writes an Event. One that cannot be written is not tried again, since nothing depends on it.
pub(super) async fn write_event(cluster: &Cluster, process: &str, wanted: &WantedStatus, event: NewEvent) {
    let about = ObjectReference {
        api_version: Some(API_VERSION.into()),
        kind: Some(wanted.id.0.into()),
        name: Some(wanted.id.1.clone()),
        namespace: Some(cluster.namespace.clone()),
        uid: Some(wanted.uid.clone()),
        ..ObjectReference::default()
    };
    // The API accepts notes of up to 1 kB.
    let note: String = event.note[..event.note.floor_char_boundary(1_000)].into();
    let type_ = if event.is_warning { EventType::Warning } else { EventType::Normal };
    let note = (!note.is_empty()).then_some(note);
    let published = Event { type_, reason: event.reason.into(), note, action: "Replicate".into(), secondary: None };
    // A recorder that is kept would count a later Event of the same reason as a repetition, and drop its message.
    if let Err(e) = recorder(cluster, Some(process)).publish(&published, &about).await {
        worker::fail("Cannot publish a Kubernetes Event.", format_args!("{}: {}", event.reason, chain(&e)));
    }
}

#[cfg(test)]
mod tests;
