//! Watches the Secrets and ConfigMaps that resources refer to, and writes them to `refs_dir` as if they were mounted.
//! Certificate loading then works the same with and without Kubernetes.
//!
//! Each object is watched by name, so the process needs no permission to read others. The files of a deleted Secret are
//! kept, because running links need them and the Secret may be about to be replaced.
use super::cluster::Cluster;
use super::watch_backoff;
use crate::Resources;
use crate::refs::{self, Refs};
use futures::stream::{BoxStream, SelectAll};
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Api;
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, Event, watcher};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;
use storage_core::durable;
use storage_core::worker::{self, Worker};
use storage_drive::mounts::is_mounted;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The ConfigMap that holds the CA of each joined peer. The manifests create it empty.
pub const PEER_CAS: &str = "isthmus-peers";

/// A Secret (true) or ConfigMap, by name.
type RefId = (bool, String);
/// The data of a Secret or ConfigMap by key, or `None` if it does not exist.
type Data = Option<BTreeMap<String, Vec<u8>>>;

/// What a watch reports: the data of a Secret or ConfigMap, or why it cannot be watched.
type Update = (RefId, Result<Data, watcher::Error>);

/// How long a watch must be free of errors to count as working again. A resumed watch is silent until its object changes,
/// but a broken one fails again after each pause.
const RESUMED_AFTER: Duration = super::PAUSE.1.saturating_mul(3);

/// All watched Secrets and ConfigMaps.
pub struct Secrets {
    refs: Refs,
    /// Whether the pod mounts the referenced objects. If so, only the CAs that isthmus writes itself are watched.
    are_mounted: bool,
    watched: BTreeMap<RefId, Watch>,
    streams: SelectAll<BoxStream<'static, Update>>,
    /// The write in progress. It is kept here so that the next write waits for it, even if [`Secrets::next`] was
    /// cancelled.
    writing: Option<(RefId, JoinHandle<std::io::Result<()>>)>,
}

/// The watch of one Secret or ConfigMap. Each has its own worker, so that one's success does not hide another's failure.
struct Watch {
    _stop: DropGuard,
    worker: Worker,
    /// Why the last reported version was not loaded, or `None` if it was or none has been reported.
    load_error: Option<String>,
    /// When the watch last failed, unless it has resumed since.
    failed_at: Option<Instant>,
}

impl Watch {
    /// Records whether the latest version was loaded.
    fn loaded(&mut self, error: Option<String>) {
        self.worker.sync_pass(|| error.iter().for_each(worker::fail_quietly));
        (self.load_error, self.failed_at) = (error, None);
    }

    /// Records that the watch works again. The result of the last load still applies.
    fn resumed(&mut self) {
        self.failed_at = None;
        if self.load_error.is_none() {
            self.worker.wait("no changes");
        }
    }
}

impl Secrets {
    /// Creates a watcher with nothing to watch yet. Files will be written under `refs`.
    pub fn new(refs: Refs, are_mounted: bool) -> Secrets {
        Secrets { refs, are_mounted, watched: BTreeMap::new(), streams: SelectAll::new(), writing: None }
    }

    /// Watches exactly the Secrets and ConfigMaps that the resources in `set` refer to.
    pub fn want(&mut self, cluster: &Cluster, set: &Resources) {
        let mut wanted = refs::named(set);
        wanted.retain(|id| !self.are_mounted || *id == (false, PEER_CAS.into()));
        // The kubelet updates what the pod mounts.
        wanted.retain(|(is_secret, name)| !self.refs.folder(*is_secret, name).is_ok_and(|dir| is_mounted(&dir)));
        self.watched.retain(|id, _| wanted.contains(id));
        for id in wanted {
            if self.watched.contains_key(&id) {
                continue;
            }
            let stop = CancellationToken::new();
            self.streams.push(stream(cluster, id.clone()).take_until(stop.clone().cancelled_owned()).boxed());
            let worker = Worker::start_temporary(format!("{}/{}", if id.0 { "secret" } else { "configmap" }, id.1));
            self.watched.insert(id, Watch { _stop: stop.drop_guard(), worker, load_error: None, failed_at: None });
        }
    }

    /// Waits until a watched Secret or ConfigMap has changed and its files are written. Cancel-safe.
    pub async fn next(&mut self) {
        if self.writing.is_none() {
            self.begin().await;
        }
        if let Some((id, writing)) = &mut self.writing {
            let written = writing.await.unwrap_or_else(|panic| Err(std::io::Error::other(panic)));
            if let Some(watch) = self.watched.get_mut(id) {
                watch.loaded(written.err().map(|e| format!("cannot write to refs_dir: {e}")));
            }
            self.writing = None;
        }
    }

    /// Waits until a watched Secret or ConfigMap has changed, and starts to write its files.
    async fn begin(&mut self) {
        let (id, data) = self.next_change().await;
        let (is_secret, name) = id.clone();
        let kind = if is_secret { "Secret" } else { "ConfigMap" };
        let Some(data) = data else {
            tracing::warn!(
                kind,
                name,
                "A referenced Secret or ConfigMap does not exist; keeping any files already loaded from it."
            );
            if let Some(watch) = self.watched.get_mut(&id) {
                watch.loaded(Some(format!("{kind} {name} does not exist")));
            }
            return;
        };
        let Ok(directory) = self.refs.folder(is_secret, &name) else { return };
        let writing = tokio::task::spawn_blocking(move || {
            let written = write(&directory, &data);
            match &written {
                Ok(true) => tracing::info!(kind, name, "Loaded a Secret or ConfigMap from the API server."),
                Ok(false) => {}
                Err(e) => {
                    tracing::error!(kind, name, error = %e, "Cannot write a Secret or ConfigMap to refs_dir; check free space and permissions.")
                }
            }
            written.map(drop)
        });
        self.writing = Some((id, writing));
    }

    /// Waits until a watch reports a change, and records the errors of the watches meanwhile. Cancel-safe.
    async fn next_change(&mut self) -> (RefId, Data) {
        loop {
            let first_failure = self.watched.values().filter_map(|watch| watch.failed_at).min();
            let resumed_at = first_failure.map(|at| at + RESUMED_AFTER);
            tokio::select! {
                Some((id, update)) = self.streams.next() => match (update, self.watched.get_mut(&id)) {
                    (Ok(data), _) => return (id, data),
                    (Err(e), Some(watch)) => {
                        watch.failed_at = Some(Instant::now());
                        let warning = "Cannot watch a Secret or ConfigMap; will retry.";
                        watch.worker.sync_pass(|| worker::fail(warning, e));
                    }
                    (Err(_), None) => {}
                },
                () = sleep_until(resumed_at.unwrap_or_else(Instant::now)), if resumed_at.is_some() => {
                    self.watched.values_mut().filter(|watch| watch.failed_at == first_failure).for_each(Watch::resumed);
                }
                else => std::future::pending::<()>().await,
            }
        }
    }
}

/// The data of one Secret or ConfigMap, now and after each change.
fn stream(cluster: &Cluster, id: RefId) -> BoxStream<'static, Update> {
    let (is_secret, name) = id.clone();
    let (client, namespace) = (cluster.client.clone(), &cluster.namespace);
    if is_secret {
        let objects = watch_object(Api::<Secret>::namespaced(client, namespace), &name);
        let data = |s: Secret| s.data.unwrap_or_default().into_iter().map(|(k, v)| (k, v.0)).collect();
        return objects.map(move |read| (id.clone(), read.map(|found| found.map(data)))).boxed();
    }
    let objects = watch_object(Api::<ConfigMap>::namespaced(client, namespace), &name);
    let data = |c: ConfigMap| c.data.unwrap_or_default().into_iter().map(|(k, v)| (k, v.into_bytes())).collect();
    objects.map(move |read| (id.clone(), read.map(|found| found.map(data)))).boxed()
}

/// Watches one object, and yields `None` when it does not exist. The function of this name in the kube crate keeps a request
/// open for longer than the client tolerates silence.
fn watch_object<K>(api: Api<K>, name: &str) -> BoxStream<'static, Result<Option<K>, watcher::Error>>
where
    K: kube::Resource + Clone + DeserializeOwned + Debug + Send + 'static,
{
    let config = watcher::Config::default().timeout(super::WATCH_SECONDS).fields(&format!("metadata.name={name}"));
    let mut listed = None;
    let states = watcher(api, config).backoff(watch_backoff()).try_filter_map(move |event| {
        let state;
        (listed, state) = match event {
            Event::Init => (None, None),
            Event::InitApply(object) => (Some(object), None),
            Event::InitDone => (None, Some(listed.take())),
            Event::Apply(object) => (None, Some(Some(object))),
            Event::Delete(_) => (None, Some(None)),
        };
        futures::future::ok(state)
    });
    states.boxed()
}

/// Atomically replaces a Secret's directory with one that holds `data`. Returns `false` if the data is unchanged.
///
/// The directory is a symbolic link that is renamed into place, so a reader never sees a new certificate with an old key.
pub fn write(directory: &Path, data: &BTreeMap<String, Vec<u8>>) -> std::io::Result<bool> {
    let data: BTreeMap<&String, &Vec<u8>> =
        data.iter().filter(|(key, _)| !key.contains('/') && !key.starts_with('.')).collect();
    let is_same =
        |(key, value): (&&String, &&Vec<u8>)| std::fs::read(directory.join(key)).is_ok_and(|old| old == **value);
    // A key that was removed leaves one file too many.
    if std::fs::read_dir(directory).is_ok_and(|files| files.count() == data.len()) && data.iter().all(is_same) {
        return Ok(false);
    }
    let parent = directory.parent().ok_or_else(|| std::io::Error::other("the directory has no parent"))?;
    let name = directory.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
    let version = format!(".{name}.{}", storage_drive::entropy::id().as_simple());
    let fresh = parent.join(&version);
    durable::create_private_dir_all(&fresh)?;
    for (key, value) in data {
        durable::write(&fresh.join(key), value, durable::SECRET)?;
    }
    let old_version = std::fs::read_link(directory).ok();
    durable::symlink(Path::new(&version), directory)?;
    if let Some(old_version) = old_version {
        let _ = durable::remove_dir_all(&parent.join(old_version));
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_swapped_whole_and_readable_by_its_owner_only() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().expect("make a directory");
        let directory = dir.path().join("secrets/tls");
        let data = |n: u8| BTreeMap::from([("tls.crt".to_string(), vec![n]), ("tls.key".to_string(), vec![n, n])]);
        assert!(write(&directory, &data(1)).expect("write"));
        assert!(!write(&directory, &data(1)).expect("write the same"), "the same is not written again");
        assert!(write(&directory, &data(2)).expect("write another"));
        assert_eq!(std::fs::read(directory.join("tls.key")).expect("read"), [2, 2]);
        let mode = std::fs::metadata(directory.join("tls.key")).expect("stat").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let left = std::fs::read_dir(dir.path().join("secrets")).expect("list").count();
        assert_eq!(left, 2, "the link and what it points to; the former is gone");

        let fewer = BTreeMap::from([("tls.crt".to_string(), vec![2])]);
        assert!(write(&directory, &fewer).expect("write fewer"));
        assert!(!directory.join("tls.key").exists(), "a key that was removed is gone, as in a mounted Secret");
        assert!(!write(&directory, &fewer).expect("write the same"));
    }
}
