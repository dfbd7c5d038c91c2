//! Writes resource status and Kubernetes Events to the API server while this process is the leader.
//!
//! A submodule for each kind computes its status with pure functions, and this file decides when to write it:
//! immediately if a condition changed, and at most every ten seconds if only numbers changed. Writes use forced
//! server-side apply, so omitted fields are removed and manual edits cause no conflict. The spec is never modified.
//!
//! A status that somebody else has changed, such as an operator or a former leader, is written again.
mod condition;
pub(super) mod drill;
pub(super) mod events;
pub(super) mod failover_group;
pub(super) mod job;
mod kstatus;
pub(super) mod migration;
pub(super) mod peer;
mod reason;
pub mod rule;
pub(super) mod site;
mod site_health;
pub(super) mod site_replication;
mod stalled;
pub(super) mod team;
pub(super) mod user;
mod view;

pub use view::View;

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
const NUMBERS_EVERY: Duration = Duration::from_secs(10);
/// The maximum number of concurrent status writes: enough for a thousand rules within seconds, without flooding the API
/// server.
pub(super) const WRITES_AT_ONCE: usize = 8;
/// The time limit for starting status writes in one pass. Remaining writes are made in the next pass, after any more urgent ones.
const ROUND: Duration = Duration::from_secs(1);
/// How long a write may take to come back through the watch. Until then, a watched status that differs from the written one
/// is assumed to be older. This also bounds the rate at which two writers can overwrite each other.
const WATCH_DELAY_MAX: Duration = Duration::from_secs(10);
/// The field manager that owns the fields written here.
pub(super) const MANAGER: &str = "isthmus-controller";
/// The finalizer that keeps a deleted object until its work has ended.
pub(super) const FINALIZER: &str = "replication.isthmus.dev/cleanup";
/// The status fields that only record a measurement time. A change to them alone causes no write.
const TIMES: [&str; 2] = ["measuredTime", "lastSeenTime"];

/// The status an object should have.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct WantedStatus {
    pub id: ObjectId,
    pub uid: String,
    pub status: Json,
}

/// What the writer knows about the status of one object.
#[derive(Debug)]
struct KnownStatus {
    uid: String,
    /// The status that a wanted one is compared with: the last one written, unless another has replaced it since.
    status: Packed,
    /// That status as the API server stores it. The server drops fields that an older CRD lacks, and keeps those of other
    /// managers. No write changes that, so comparing the watched status with `status` would write for ever.
    stored: Packed,
    /// The watched status that was last found to have replaced ours, until the watch shows ours again.
    replaced_by: Option<Packed>,
    written_at: Option<Instant>,
}

impl KnownStatus {
    fn of(object: &Object) -> KnownStatus {
        let status = object.status.clone();
        KnownStatus { uid: object.uid.clone(), stored: status.clone(), status, replaced_by: None, written_at: None }
    }

    /// Takes the status that the watch shows, and returns whether somebody else has written it.
    fn observe(&mut self, watched: &Packed, now: Instant) -> bool {
        // Once the write has come back through the watch, one copy of the text is enough.
        if self.stored == *watched {
            self.stored = watched.clone();
            if self.status == *watched {
                self.status = watched.clone();
            }
            self.replaced_by.take_if(|other| other != watched);
            return false;
        }

        // A watch that has stalled keeps showing the same status, which must not cause a write each time.
        let may_be_older = self.written_at.is_some_and(|at| now.duration_since(at) < WATCH_DELAY_MAX);
        let is_overwritten_already = self.replaced_by.as_ref() == Some(watched);
        if may_be_older || is_overwritten_already {
            return false;
        }

        self.status = watched.clone();
        self.stored = watched.clone();
        self.replaced_by = Some(watched.clone());
        true
    }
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
    known: BTreeMap<ObjectId, KnownStatus>,
    /// The objects whose status at the API server may differ from the wanted one.
    outdated: BTreeSet<ObjectId>,
}

impl Writer {
    /// Creates a status writer. `process` identifies this process in Events.
    pub fn new(cluster: Cluster, process: &str) -> Writer {
        Writer { process: process.into(), cluster, known: BTreeMap::new(), outdated: BTreeSet::new() }
    }

    /// Notices the statuses that somebody else has changed, and forgets the objects that were deleted or replaced. Each pass
    /// begins with this.
    pub(super) fn observe(&mut self, objects: &Objects) {
        let now = Instant::now();
        let has_several_sites = objects.keys().filter(|(kind, _)| *kind == "Site").count() > 1;
        self.known.retain(|id, known| {
            let Some(object) = objects.get(id).filter(|object| object.uid == known.uid) else { return false };

            // Every site of a namespace writes these statuses, so their controllers would correct each other for ever.
            let has_other_writers = has_several_sites && matches!(object.kind, "Peer" | "StoreUser");
            if !has_other_writers && known.observe(&object.status, now) {
                self.outdated.insert(id.clone());
            }
            true
        });

        self.outdated.retain(|id| objects.get(id).is_some_and(|object| !object.is_deleting));
    }

    /// Compares a wanted status with the one at the API server, and returns it if it is due to be written.
    pub(super) fn if_due(&mut self, object: &Object, wanted: WantedStatus) -> Option<DueStatus> {
        let known = self.known.entry(wanted.id.clone()).or_insert_with(|| KnownStatus::of(object));
        debug_assert_eq!(known.uid, wanted.uid, "`observe` has forgotten every replaced object");

        let current = known.status.json();
        if without_times(&wanted.status) == without_times(&current) {
            self.outdated.remove(&wanted.id);
            return None;
        }

        self.outdated.insert(wanted.id.clone());
        let urgency = due(&wanted.status, &current, known.written_at, Instant::now())?;
        Some(DueStatus { order: (urgency, known.written_at), wanted, before: known.status.clone() })
    }

    /// Writes statuses and publishes their Events, for about [`ROUND`]. Those that fail or are left stay due.
    pub(super) async fn write_due(&mut self, mut due: Vec<DueStatus>) {
        // Of the same urgency, the one that has waited longest goes first.
        due.sort_by_key(|status| status.order);

        // The round is timed from here, because finding out what is due among thousands may itself take as long as a
        // round.
        let began = Instant::now();
        let (cluster, process) = (&self.cluster, &self.process);
        let writes = in_time(began, due).map(|DueStatus { wanted, before, .. }| async move {
            let stored = apply_status(cluster, &wanted).await?;
            for event in events::between(wanted.id.0, &before.json(), &wanted.status) {
                write_event(cluster, process, &wanted, event).await;
            }
            Some((wanted, stored))
        });
        let written: Vec<_> =
            writes.buffer_unordered(WRITES_AT_ONCE).filter_map(futures::future::ready).collect().await;

        for (WantedStatus { id, status, .. }, stored) in written {
            let known = self.known.get_mut(&id).expect("only `if_due` makes a status due, and it records the object");
            known.status = Packed::of(&status);
            known.stored = stored;
            known.written_at = Some(began);
            self.outdated.remove(&id);
        }
    }

    /// Whether the last status that was passed to [`Writer::if_due`] for an object is at the API server.
    pub(super) fn is_written(&self, id: &ObjectId) -> bool {
        !self.outdated.contains(id)
    }

    /// Whether this process may write the status of an optional kind.
    pub(super) fn may_write(&self, kind: Kind) -> bool {
        self.cluster.may_write_status(kind.word())
    }

    /// Clears the cache of written statuses, because another leader may overwrite them.
    pub(super) fn forget(&mut self) {
        self.known.clear();
        self.outdated.clear();
    }

    /// Adds or removes the isthmus finalizer. Returns false if the caller should retry.
    pub(super) async fn set_finalizer(&self, object: &Object, holds: bool) -> bool {
        let finalizers = if holds { vec![FINALIZER] } else { vec![] };
        // With the UID, the patch cannot recreate an object that was deleted in the meantime.
        let body = json!({"apiVersion": API_VERSION, "kind": object.kind,
            "metadata": {"name": object.name, "uid": object.uid, "finalizers": finalizers}});
        let how = PatchParams::apply("isthmus-finalizer").force();
        let patched = self.cluster.api(object.kind).patch(&object.name, &how, &Patch::Apply(&body)).await;
        response(patched, object.kind, &object.name, "set the finalizer of").is_some()
    }

    /// Deletes an object whose `ttlAfterFinished` has passed. Returns false if the caller should retry.
    pub(super) async fn delete(&self, object: &Object) -> bool {
        let only = Preconditions { uid: Some(object.uid.clone()), ..Preconditions::default() };
        let how = DeleteParams::default().preconditions(only);
        let deleted = self.cluster.api(object.kind).delete(&object.name, &how).await;
        response(deleted, object.kind, &object.name, "delete").is_some()
    }
}

/// Creates a publisher of Events. `process` identifies this process in them; the default is the host name.
pub(super) fn recorder(cluster: &Cluster, process: Option<&str>) -> Recorder {
    let instance = process.map(Into::into).or_else(|| Reporter::from(MANAGER).instance);
    Recorder::new(cluster.client.clone(), Reporter { controller: MANAGER.into(), instance })
}

/// Yields items until [`ROUND`] has elapsed since `began`.
pub(super) fn in_time<T>(began: Instant, all: Vec<T>) -> impl Stream<Item = T> {
    futures::stream::iter(all).take_while(move |_| futures::future::ready(began.elapsed() < ROUND))
}

/// Whether a status is due to be written, and why.
fn due(wanted: &Json, written: &Json, at: Option<Instant>, now: Instant) -> Option<Urgency> {
    let generation_of = |status: &Json| status["observedGeneration"].as_u64();
    let is_spec_edited = generation_of(written).is_some_and(|last| generation_of(wanted) != Some(last));
    if is_spec_edited {
        return Some(Urgency::Asked);
    }

    let has_new_verdict = verdicts(wanted) != verdicts(written) || wanted["phase"] != written["phase"];
    if has_new_verdict {
        return Some(Urgency::Verdict);
    }

    // Numbers change all the time on a busy link, and every write reaches every watcher of the cluster.
    let has_waited = at.is_none_or(|at| now.duration_since(at) >= NUMBERS_EVERY);
    let has_new_numbers = without_times(wanted) != without_times(written);
    (has_waited && has_new_numbers).then_some(Urgency::Numbers)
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

/// Writes a status. Returns it as the API server has stored it, or `None` if the write failed.
async fn apply_status(cluster: &Cluster, wanted: &WantedStatus) -> Option<Packed> {
    let (kind, name) = (wanted.id.0, &wanted.id.1);
    let body = json!({"apiVersion": API_VERSION, "kind": kind,
        "metadata": {"name": name, "uid": wanted.uid}, "status": wanted.status});
    let how = PatchParams::apply(MANAGER).force();
    let patched = cluster.api(kind).patch_status(name, &how, &Patch::Apply(&body)).await;
    response(patched, kind, name, "write the status of").map(|object| Packed::of(&object.data["status"]))
}

/// Returns the response if the request succeeded. An object that is gone or has changed is no failure, so that is not logged.
fn response<T>(result: kube::Result<T>, kind: &str, name: &str, what: &str) -> Option<T> {
    match result {
        Ok(response) => Some(response),
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => None,
        Err(e) => {
            tracing::warn!(kind, name, error = chain(&e), "Cannot {what} a Kubernetes resource; will retry.");
            worker::fail_quietly(format_args!("cannot {what} {kind} {name}: {}", chain(&e)));
            None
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
