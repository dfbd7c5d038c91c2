//! Watches one kind of resource in all namespaces. After a failure, the last complete list stays until a new one has
//! been read, because a missing resource would have its key revoked.
use crate::status::team::Watches;
use futures::{StreamExt, TryStreamExt};
use isthmus_report::Kind;
use isthmus_rule::ClaimId;
use isthmus_rule::resource::API_VERSION;
use isthmus_rule::watch_kube::cluster::api_resource;
use isthmus_rule::watch_kube::{Object, watcher_config};
use kube::Client;
use kube::api::{Api, DynamicObject};
use kube::runtime::watcher::{self, Event, watcher};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The pause between a failure and the next list.
const PAUSE: Duration = Duration::from_secs(3);

/// A watched object with its validated form.
pub(super) struct Resource<T> {
    pub id: ClaimId,
    pub object: Object,
    pub resource_version: String,
    /// The site that the status names.
    pub site: Option<String>,
    pub value: T,
}

impl<T> Resource<T> {
    /// The UID and the generation, which also grows when the deletion begins.
    pub fn revision(&self) -> (&str, u64) {
        (&self.object.uid, self.object.generation)
    }
}

pub(super) type ResourceList<T> = Vec<Arc<Resource<T>>>;

/// All resources of one kind.
pub(super) struct Listing<T> {
    kind: &'static str,
    validate: fn(&Json) -> T,
    all: Mutex<Option<BTreeMap<ClaimId, Arc<Resource<T>>>>>,
    state: Mutex<Watches>,
}

impl<T: Clone + Send + Sync + 'static> Listing<T> {
    pub fn new(kind: Kind, validate: fn(&Json) -> T) -> Self {
        Listing { kind: kind.word(), validate, all: Mutex::new(None), state: Mutex::new(Watches::Starting) }
    }

    /// Returns the resources, or `None` until they have been listed.
    pub fn all(&self) -> Option<ResourceList<T>> {
        self.all.lock().as_ref().map(|all| all.values().cloned().collect())
    }

    pub fn state(&self) -> Watches {
        self.state.lock().clone()
    }

    /// Keeps the list current, and never returns. A site that may not list the kind asks again only if it has a class.
    pub async fn follow(&self, client: &Client, changed: &Notify, has_class: impl Fn() -> bool) {
        loop {
            let is_unused = matches!(self.state(), Watches::NotEnabled(_)) && self.all.lock().is_none() && !has_class();
            if !is_unused && let Err(error) = self.watch(client, changed).await {
                let message = format!("cannot watch {} resources in all namespaces: {error}", self.kind);
                let state = match error.downcast_ref::<watcher::Error>() {
                    // The API server routinely ends a watch whose position it no longer has.
                    Some(watcher::Error::WatchError(status)) if status.code == 410 => self.state(),
                    Some(watcher::Error::InitialListFailed(kube::Error::Api(status)))
                        if matches!(status.code, 403 | 404) =>
                    {
                        Watches::NotEnabled(format!("cannot list {} resources: {}", self.kind, status.message.trim()))
                    }
                    _ => Watches::Failing(message),
                };
                *self.state.lock() = state;
                changed.notify_one();
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Lists the resources, and follows their changes until the first failure.
    async fn watch(&self, client: &Client, changed: &Notify) -> anyhow::Result<()> {
        let api: Api<DynamicObject> = Api::all_with(client.clone(), &api_resource(self.kind));
        let mut events = watcher(api, watcher_config()).boxed();
        let mut incomplete = BTreeMap::new();
        while let Some(event) = events.try_next().await? {
            match event {
                Event::Init => incomplete.clear(),
                Event::InitApply(object) => {
                    let resource = self.resource(object).await?;
                    incomplete.insert(resource.id.clone(), resource);
                    continue;
                }
                Event::InitDone => {
                    *self.all.lock() = Some(std::mem::take(&mut incomplete));
                    *self.state.lock() = Watches::Running;
                }
                Event::Apply(object) => {
                    let resource = self.resource(object).await?;
                    if let Some(all) = self.all.lock().as_mut() {
                        all.insert(resource.id.clone(), resource);
                    }
                }
                Event::Delete(object) => {
                    if let Some(all) = self.all.lock().as_mut() {
                        all.remove(&id_of(&object));
                    }
                }
            }
            changed.notify_one();
        }
        Ok(())
    }

    /// Converts an object, and validates it unless only its status or metadata have changed.
    async fn resource(&self, mut received: DynamicObject) -> anyhow::Result<Arc<Resource<T>>> {
        let id = id_of(&received);
        received.metadata.managed_fields = None;
        received.metadata.annotations = None;
        let metadata = received.metadata.clone();
        let site = received.data["status"]["site"].as_str().map(String::from);
        let object = Object::of(self.kind, received);
        let known = self.all.lock().as_ref().and_then(|all| all.get(&id).cloned());
        let value = match known.filter(|known| known.revision() == (object.uid.as_str(), object.generation)) {
            Some(known) => known.value.clone(),
            None => {
                let whole =
                    json!({"apiVersion": API_VERSION, "kind": self.kind, "metadata": metadata, "spec": object.spec});
                let validate = self.validate;
                // The CEL rules of a whole list take too long for the async threads.
                tokio::task::spawn_blocking(move || validate(&whole)).await?
            }
        };
        let resource_version = metadata.resource_version.unwrap_or_default();
        Ok(Arc::new(Resource { id, object, resource_version, site, value }))
    }
}

fn id_of(object: &DynamicObject) -> ClaimId {
    let metadata = &object.metadata;
    ClaimId::new(metadata.namespace.as_deref().unwrap_or_default(), metadata.name.as_deref().unwrap_or_default())
}
