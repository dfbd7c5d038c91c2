//! Watches the isthmus resources in one Kubernetes namespace and publishes a complete [`Resources`] after each change.
//!
//! Nothing is published until every kind has been listed once. If the API server later becomes unavailable, the last
//! rule set stays active and replication continues. Objects are received untyped and validated individually, so an
//! invalid object keeps its last valid version and does not affect the others.
//!
//! The watcher never modifies resources. `controller/status.rs` writes their status.
pub mod cluster;
pub mod managers;
pub mod secrets;
pub mod site_file;
pub mod written;

use super::active::{self, Active, update_missing};
use super::judge::{Finding, Input};
use super::kinds::is_declared;
use super::refs::Refs;
use super::requested::Requested;
use super::{Problem, Resources};
use cluster::Cluster;
use futures::StreamExt;
use isthmus_support::document::Node;
use kube::api::DynamicObject;
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, Event, watcher};
use secrets::Secrets;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::{self, Worker};
use tokio::sync::watch::Sender;
use tokio_util::sync::CancellationToken;

/// Changes within this time are checked together: `kubectl apply -k` sends a site's documents one after the other.
const DEBOUNCE_INTERVAL: Duration = Duration::from_millis(150);
/// How often to check whether missing references have arrived.
const REFS_INTERVAL: Duration = Duration::from_secs(2);
/// A watch is restarted after this time, so a connection that died unnoticed delays changes no longer. The default of
/// the kube crate is 290 s.
const WATCH_SECONDS: u32 = 30;
/// Objects in one page of a list.
const PAGE: u32 = 500;
/// Shortest and longest pause after a failure. The kube crate would wait up to 30 s after the server is back.
const PAUSE: (Duration, Duration) = (Duration::from_millis(800), Duration::from_secs(5));

/// Identifies an object by kind and name within the watched namespace.
pub type ObjectId = (&'static str, String);

/// All watched isthmus resources.
pub type Objects = BTreeMap<ObjectId, Arc<Object>>;

/// The fields of a Kubernetes object that the watcher and the leader need.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Object {
    pub kind: &'static str,
    pub name: String,
    pub uid: String,
    pub generation: u64,
    /// Whether the object is being deleted and is waiting for its finalizers.
    pub is_deleting: bool,
    pub finalizers: Vec<String>,
    pub spec: Json,
    pub status: Packed,
}

/// A status stored as JSON text. Keeping a thousand statuses as parsed maps would dominate the process's memory use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packed(Arc<str>);

impl Packed {
    pub fn of(status: &Json) -> Packed {
        Packed(status.to_string().into())
    }

    pub fn json(&self) -> Json {
        serde_json::from_str(&self.0).expect("the text was serialized from JSON")
    }
}

impl Default for Packed {
    fn default() -> Self {
        Packed::of(&Json::Null)
    }
}

impl Object {
    /// Extracts the needed fields from a Kubernetes object of the given kind.
    pub fn of(kind: &'static str, object: DynamicObject) -> Object {
        let DynamicObject { metadata, mut data, .. } = object;
        Object {
            kind,
            name: metadata.name.unwrap_or_default(),
            uid: metadata.uid.unwrap_or_default(),
            generation: metadata.generation.and_then(|g| u64::try_from(g).ok()).unwrap_or_default(),
            is_deleting: metadata.deletion_timestamp.is_some(),
            finalizers: metadata.finalizers.unwrap_or_default(),
            spec: data["spec"].take(),
            status: Packed::of(&data["status"]),
        }
    }

    /// The name of the Site that the resource refers to, or an empty string. The rest of the spec need not be valid.
    pub fn site_ref(&self) -> &str {
        self.spec["siteRef"]["name"].as_str().unwrap_or_default()
    }

    fn document(&self, namespace: &str) -> Json {
        let metadata = json!({"name": self.name, "namespace": namespace, "uid": self.uid});
        json!({"apiVersion": super::resource::API_VERSION, "kind": self.kind, "metadata": metadata, "spec": self.spec})
    }
}

/// Validates Kubernetes objects, and remembers the last valid version of each and the active rule set.
#[derive(Debug, Default)]
pub struct Judge {
    verdicts: BTreeMap<ObjectId, Verdict>,
    /// The last snapshot, unless it was handed to a channel.
    last: Option<Resources>,
}

#[derive(Debug, Default)]
struct Verdict {
    /// The UID and generation that were last validated, or `None` if the resource was restored from the journal.
    judged: Option<(String, u64)>,
    /// The last valid version of the resource.
    in_force: Option<Box<Active>>,
    problems: Vec<Problem>,
    /// The write guarantees that the resource asks for, if it is an invalid rule.
    requested: Option<Requested>,
}

impl Judge {
    /// Restores the resources that were active before a restart from the journal's rows.
    pub fn restore(rows: impl IntoIterator<Item = (u64, String)>) -> Judge {
        let mut judge = Judge::default();
        for (_, document) in rows.into_iter().filter_map(Active::of_row) {
            let (kind, name) = document.id();
            let id = (kind, name.to_owned());
            judge.verdicts.insert(id, Verdict { in_force: Some(Box::new(document)), ..Verdict::default() });
        }
        judge.last = Some(judge.combine(&Resources::default()));
        judge
    }

    /// Returns the last valid version of every object, with the problems of any that have since become invalid.
    pub fn snapshot(&mut self, objects: &Objects, namespace: &str) -> Resources {
        self.update(objects, namespace);
        let previous = self.last.take().unwrap_or_default();
        let snapshot = self.combine(&previous);
        self.last = Some(snapshot.clone());
        snapshot
    }

    /// Publishes what [`Judge::snapshot`] would return, without keeping a second copy of it.
    fn publish(&mut self, objects: &Objects, namespace: &str, sender: &Sender<Resources>, refs: &Refs) {
        self.update(objects, namespace);
        let snapshot = match self.last.take() {
            Some(restored) => self.combine(&restored),
            None => self.combine(&sender.borrow()),
        };
        active::publish(sender, snapshot, Some(refs));
    }

    /// Validates each object that has changed by itself, and forgets those that are gone.
    fn update(&mut self, objects: &Objects, namespace: &str) {
        self.verdicts.retain(|id, _| objects.get(id).is_some_and(|o| !o.is_deleting));
        for (id, object) in objects.iter().filter(|(id, o)| is_declared(id.0) && !o.is_deleting) {
            let judged = self.verdicts.get(id).and_then(|verdict| verdict.judged.as_ref());
            if judged.is_none_or(|(uid, generation)| *uid != object.uid || *generation != object.generation) {
                let last = self.verdicts.remove(id).and_then(|verdict| verdict.in_force);
                self.verdicts.insert(id.clone(), Self::verdict(object, namespace, last));
            }
        }
    }

    fn combine(&self, previous: &Resources) -> Resources {
        let documents: Vec<&Active> = self.verdicts.values().filter_map(|v| v.in_force.as_deref()).collect();
        let problems = self.verdicts.values().flat_map(|v| v.problems.clone()).collect();
        let requested = self.verdicts.values().filter_map(|v| v.requested.clone()).collect();
        active::snapshot(&documents, problems, requested, previous)
    }

    fn verdict(object: &Object, namespace: &str, active: Option<Box<Active>>) -> Verdict {
        let judged = Some((object.uid.clone(), object.generation));
        let text = format!("{namespace} {} {} {}", object.uid, object.generation, object.spec);
        let input = Some(Input { digest: Input::digest_of(&text), line: 0 });
        if active.as_ref().is_some_and(|restored| restored.input == input) {
            return Verdict { judged, in_force: active, ..Verdict::default() };
        }
        // An object that was deleted and created again under the same name is a new one.
        let last = active.filter(|last| last.has_uid(&object.uid));
        let node = Node::from_json(&object.document(namespace));
        match Active::judge(Path::new(""), &node, String::new(), last.as_deref(), Some(object.generation), input) {
            Ok(document) => Verdict { judged, in_force: Some(Box::new(document)), ..Verdict::default() },
            Err(findings) => {
                let document = format!("{}/{namespace}/{}", object.kind, object.name);
                let stays =
                    if last.is_some() { "; the last accepted version of the resource stays active" } else { "" };
                let problem = |f: Finding| {
                    let message = format!("{}{stays}", f.message);
                    Problem { document: document.clone(), place: f.field, cause: f.cause, message }
                };
                let problems = findings.into_iter().map(problem).collect();
                Verdict { judged, in_force: last, problems, requested: Requested::of_invalid(&node) }
            }
        }
    }
}

/// The channels on which the watcher publishes its results.
pub struct Outputs {
    /// The watched objects, or `None` until every kind has been listed.
    pub objects: Sender<Option<Arc<Objects>>>,
    pub rules: Sender<Resources>,
}

/// Watches the API server until `token` is cancelled, and retries while it is unreachable.
pub async fn watch(
    cluster: Cluster,
    mut judge: Judge,
    refs: Refs,
    mut secrets: Option<Secrets>,
    outputs: Outputs,
    token: CancellationToken,
) {
    let kinds = cluster.kinds();
    let streams = kinds.iter().map(|&kind| {
        let events = watcher(cluster.api(kind), watcher_config()).backoff(watch_backoff());
        events.map(move |event| (kind, event)).boxed()
    });
    let mut events = futures::stream::select_all(streams);
    let mut cache = ObjectCache { kinds: kinds.len(), ..ObjectCache::default() };
    let mut refs_ticks = tokio::time::interval(REFS_INTERVAL);
    let mut gathered = std::pin::pin!(tokio::time::sleep(DEBOUNCE_INTERVAL));
    // The most significant change since the last update was published.
    let mut pending = Effect::None;
    let worker = Worker::start("resources");
    loop {
        worker.sync_pass(|| report_watches(&cluster, &cache));
        tokio::select! {
            () = token.cancelled() => return,
            Some((kind, event)) = events.next() => {
                cluster.heard(kind, event.as_ref().err().map(|e| e as &dyn std::error::Error));
                let effect = event.map_or(Effect::None, |event| cache.apply(kind, event));
                if pending == Effect::None && effect > pending {
                    gathered.as_mut().reset(tokio::time::Instant::now() + DEBOUNCE_INTERVAL);
                }
                pending = pending.max(effect);
            }
            () = gathered.as_mut(), if pending > Effect::None && cache.is_complete() => {
                let objects = Arc::new(cache.objects());
                if std::mem::replace(&mut pending, Effect::None) == Effect::Status {
                    // Most of these changes are this process's own status writes, which are no reason to validate all rules
                    // again.
                    outputs.objects.send_replace(Some(objects));
                    continue;
                }
                let (of, namespace) = (objects.clone(), cluster.namespace.clone());
                let (sender, refs) = (outputs.rules.clone(), refs.clone());
                // A thousand CEL rules take too long for the async threads.
                let work = tokio::task::spawn_blocking(move || {
                    judge.publish(&of, &namespace, &sender, &refs);
                    judge
                });
                // This fails only when the runtime ends, or by a panic.
                let validate = async {
                    report_watches(&cluster, &cache);
                    work.await
                };
                let Ok(back) = worker.pass(validate).await else { return };
                judge = back;
                if let Some(secrets) = &mut secrets {
                    secrets.want(&cluster, &outputs.rules.borrow());
                }
                outputs.objects.send_replace(Some(objects));
            }
            () = next_written(&mut secrets) => update_missing(&outputs.rules, &refs),
            _ = refs_ticks.tick() => {
                cluster.ask_again().await;
                if cache.is_complete() {
                    update_missing(&outputs.rules, &refs);
                }
            }
        }
    }
}

/// Reports the state of the watches to the current pass.
fn report_watches(cluster: &Cluster, cache: &ObjectCache) {
    if let Some(error) = cluster.watch_error() {
        worker::fail_quietly(error);
    } else if !cache.is_complete() {
        worker::postpone("until every kind has been listed");
    }
}

/// Waits until a Secret has been written; for ever if none are watched.
async fn next_written(secrets: &mut Option<Secrets>) {
    match secrets {
        Some(secrets) => secrets.next().await,
        None => std::future::pending().await,
    }
}

/// The settings of a watch on isthmus resources.
pub fn watcher_config() -> watcher::Config {
    watcher::Config::default().timeout(WATCH_SECONDS).page_size(PAGE)
}

fn watch_backoff() -> watcher::ExponentialBackoff {
    let builder = backon::ExponentialBuilder::default().with_min_delay(PAUSE.0).with_max_delay(PAUSE.1);
    builder.with_factor(2.0).with_jitter().without_max_times().into()
}

/// How much a watch event changes, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    None,
    /// Only the status or the finalizers have changed.
    Status,
    /// The spec has changed, or the object was created or deleted.
    Spec,
}

impl Effect {
    fn between(before: Option<&Arc<Object>>, after: Option<&Arc<Object>>) -> Effect {
        let spec = |o: &Arc<Object>| (o.uid.clone(), o.generation, o.is_deleting);
        match (before, after) {
            (before, after) if before == after => Effect::None,
            (before, after) if before.map(spec) == after.map(spec) => Effect::Status,
            _ => Effect::Spec,
        }
    }
}

/// All objects, as the watches have reported them.
#[derive(Default)]
struct ObjectCache {
    objects: BTreeMap<&'static str, BTreeMap<String, Arc<Object>>>,
    /// Lists that are still being read. Each replaces the objects of its kind once it is complete.
    incomplete: BTreeMap<&'static str, BTreeMap<String, Arc<Object>>>,
    /// How many kinds are watched.
    kinds: usize,
    /// Kinds that were listed at least once.
    listed: BTreeSet<&'static str>,
}

impl ObjectCache {
    /// Applies an event and returns what it changed.
    fn apply(&mut self, kind: &'static str, event: Event<DynamicObject>) -> Effect {
        let named = |object: DynamicObject| {
            let object = Object::of(kind, object);
            (object.name.clone(), Arc::new(object))
        };
        match event {
            Event::Init => {
                self.incomplete.insert(kind, BTreeMap::new());
                Effect::None
            }
            Event::InitApply(object) => {
                self.incomplete.entry(kind).or_default().extend([named(object)]);
                Effect::None
            }
            Event::InitDone => {
                let all = self.incomplete.remove(kind).unwrap_or_default();
                let is_first = self.listed.insert(kind);
                let before = self.objects.insert(kind, all);
                if is_first || before.as_ref() != self.objects.get(kind) { Effect::Spec } else { Effect::None }
            }
            Event::Apply(object) => {
                let (name, object) = named(object);
                let before = self.objects.entry(kind).or_default().insert(name, object.clone());
                Effect::between(before.as_ref(), Some(&object))
            }
            Event::Delete(object) => {
                let name = object.metadata.name.unwrap_or_default();
                Effect::between(self.objects.entry(kind).or_default().remove(&name).as_ref(), None)
            }
        }
    }

    /// Whether every kind was listed.
    fn is_complete(&self) -> bool {
        self.listed.len() == self.kinds
    }

    fn objects(&self) -> Objects {
        let all = self.objects.iter().flat_map(|(kind, named)| named.iter().map(move |(n, o)| ((*kind, n.clone()), o)));
        all.map(|(id, object)| (id, object.clone())).collect()
    }
}

#[cfg(test)]
mod tests;
