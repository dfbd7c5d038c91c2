//! The Kubernetes API client: loads the kubeconfig or service account, checks that the CRDs and RBAC permissions are
//! present, and tracks whether the API server is reachable.
//!
//! The watcher, the leader election and the status writer share this client.
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec};
use kube::api::{Api, DynamicObject, ListParams, PostParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::core::{ApiResource, GroupVersionKind};
use kube::{Client, Config};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error as StdError;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The default name of the leader Lease.
pub const LEASE: &str = "isthmus-controller";

/// The settings for connecting to a Kubernetes API server and finding the site's resources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The namespace to watch, or `None` for that of the kubeconfig or pod.
    pub namespace: Option<String>,
    /// The kubeconfig file, or `None` to use the pod's service account.
    pub kubeconfig: Option<PathBuf>,
    /// Name of the Lease.
    pub lease: String,
    /// Whether referenced Secrets and ConfigMaps are read from the API server and written to `refs_dir`. If false, they must
    /// be mounted there.
    pub watches_secrets: bool,
    /// A file with a Site resource that is applied at startup, if the file exists.
    pub site_file: Option<PathBuf>,
}

impl Settings {
    /// Returns the default settings, using the given kubeconfig file.
    pub fn of(kubeconfig: PathBuf) -> Settings {
        let kubeconfig = Some(kubeconfig);
        Settings { namespace: None, kubeconfig, lease: LEASE.into(), watches_secrets: true, site_file: None }
    }
}

/// The resource kinds that must be installed, in the order of their CRDs.
pub const KINDS: [&str; 5] = ["Site", "Peer", "ReplicationRule", "ReplicationJob", "FailoverDrill"];
/// The kinds that are watched only if their CRD and the permission to read them exist at the start, each with its resource
/// and status subresource. Clusters that were set up for an earlier release lack them.
const OPTIONAL_KINDS: [[&str; 3]; 5] = [
    ["StoreUser", "storeusers", "storeusers/status"],
    ["Migration", "migrations", "migrations/status"],
    ["SiteReplication", "sitereplications", "sitereplications/status"],
    ["FailoverGroup", "failovergroups", "failovergroups/status"],
    ["BucketClass", "bucketclasses", "bucketclasses/status"],
];
/// The API group, as RBAC rules name it.
const GROUP: &str = "replication.isthmus.dev";
/// How long a request may take, except a watch. A server that does not answer within this time counts as unreachable.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for an answer when checking whether a server is back. Short, because events wait meanwhile.
const RECOVERY_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// Longest silence on a connection. Every watch ends after 30 s, so a connection silent for longer is dead.
const CONNECTION_SILENCE_MAX: Duration = Duration::from_secs(45);

/// Why the Kubernetes controller cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The Kubernetes settings are invalid.
    #[error("{0}")]
    Unusable(String),
    /// CRDs or RBAC permissions are missing, with one message for each. An operator must add them.
    #[error("{}", .0.join("; "))]
    Lacking(Vec<String>),
    /// The API server is temporarily unreachable.
    #[error("the Kubernetes API server is unavailable: {0}")]
    Away(String),
}

/// A Kubernetes client and the namespace that it watches.
#[derive(Clone)]
pub struct Cluster {
    pub client: Client,
    pub namespace: String,
    /// The kinds that are watched.
    kinds: Arc<Mutex<Vec<&'static str>>>,
    /// The optional kinds whose status may be written. The Role of earlier releases does not allow it.
    writable_statuses: Arc<Mutex<BTreeSet<&'static str>>>,
    /// The kinds whose watch fails, with the last error.
    failing: Arc<Mutex<BTreeMap<&'static str, String>>>,
}

impl Cluster {
    /// Wraps an existing Kubernetes client for the given namespace.
    pub fn new(client: Client, namespace: &str) -> Cluster {
        Cluster {
            client,
            namespace: namespace.into(),
            kinds: Arc::new(Mutex::new(KINDS.to_vec())),
            writable_statuses: Arc::default(),
            failing: Arc::default(),
        }
    }

    /// Creates a Kubernetes client from a kubeconfig or the pod's service account, without contacting the API server.
    ///
    /// # Errors
    /// [`Error::Unusable`]: the settings are invalid.
    pub async fn connect(settings: &Settings) -> Result<Cluster, Error> {
        let unusable = |what: String| move |e: &dyn StdError| Error::Unusable(format!("{what}: {}", chain(e)));
        let mut config = match &settings.kubeconfig {
            Some(file) => {
                let wrong = unusable(format!("kubeconfig {}", file.display()));
                let kubeconfig = Kubeconfig::read_from(file).map_err(|e| wrong(&e))?;
                let options = KubeConfigOptions::default();
                // kube is built without proxy support. It would refuse HTTPS_PROXY, and quote the proxy's password.
                let clusters = kubeconfig.clusters.iter().filter_map(|named| named.cluster.as_ref());
                let proxies: Vec<hyper::Uri> = clusters.filter_map(|c| c.proxy_url.as_ref()?.parse().ok()).collect();
                let mut config = Config::from_custom_kubeconfig(kubeconfig, &options).await.map_err(|e| wrong(&e))?;
                if config.proxy_url.take().is_some_and(|proxy| proxies.contains(&proxy)) {
                    return Err(wrong(&std::io::Error::other("proxy-url is not supported; remove it")));
                }
                config
            }
            None => {
                let wrong = unusable("no kubeconfig is configured, and this process is not running in a pod".into());
                Config::incluster().map_err(|e| wrong(&e))?
            }
        };
        config.connect_timeout = Some(REQUEST_TIMEOUT);
        config.read_timeout = Some(CONNECTION_SILENCE_MAX);
        let namespace = settings.namespace.clone().unwrap_or_else(|| config.default_namespace.clone());
        let client =
            Client::try_from(config).map_err(|e| unusable("cannot create a client for the API server".into())(&e))?;
        Ok(Cluster::new(client, &namespace))
    }

    /// Returns the API handle for one isthmus resource kind.
    pub fn api(&self, kind: &str) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), &self.namespace, &api_resource(kind))
    }

    /// Returns the resource kinds to watch.
    pub fn kinds(&self) -> Vec<&'static str> {
        self.kinds.lock().clone()
    }

    /// Also watches an optional kind if the server has it and lets it be read.
    async fn add_optional_kind(&self, [kind, resource, status]: [&'static str; 3]) -> Result<(), Error> {
        let reads = ["list", "watch"].map(|verb| Right { group: GROUP, resource, verb, name: None });
        let mut is_there = match self.within(self.api(kind).list(&ListParams::default().limit(1))).await? {
            Ok(_) => true,
            Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => false,
            Err(e) => return Err(Error::Away(chain(&e))),
        };
        for right in &reads {
            is_there = is_there && self.lacks(right).await?.is_none();
        }
        match self.lacks(&Right { group: GROUP, resource: status, verb: "patch", name: None }).await? {
            None => drop(self.writable_statuses.lock().insert(kind)),
            Some(why) => tracing::info!(why, "{kind} resources get no status."),
        }
        let mut kinds = self.kinds.lock();
        kinds.retain(|other| *other != kind);
        match is_there {
            true => kinds.push(kind),
            false => tracing::info!(
                "{kind} resources are ignored because their CRD or RBAC permissions are missing; reapply the \
                 output of `isthmus install`, or crds/ and manifests/base/role.yaml."
            ),
        }
        Ok(())
    }

    /// Records the health of the watch on one resource kind. `failed` is its last error, or `None` after it delivered an
    /// event.
    pub fn heard(&self, kind: &'static str, failed: Option<&dyn StdError>) {
        let mut failing = self.failing.lock();
        let was_up = failing.is_empty();
        match failed {
            Some(e) => drop(failing.insert(kind, chain(e))),
            None => drop(failing.remove(kind)),
        }
        match (was_up, failed) {
            (true, Some(e)) => {
                tracing::warn!(
                    kind,
                    error = chain(e),
                    "Cannot watch the Kubernetes API server; replication continues with the current rules."
                );
            }
            (false, None) if failing.is_empty() => tracing::info!("Resumed watching the Kubernetes API server."),
            _ => {}
        }
    }

    /// Sends a list request for each kind whose watch failed, to detect that the API server has recovered. The watch cannot
    /// show this, because a resumed watch is silent until an object changes.
    pub async fn ask_again(&self) {
        let failing: Vec<&'static str> = self.failing.lock().keys().copied().collect();
        let ask = |kind| async move {
            let listed =
                tokio::time::timeout(RECOVERY_CHECK_TIMEOUT, self.api(kind).list(&ListParams::default().limit(1)))
                    .await;
            if matches!(listed, Ok(Ok(_))) {
                self.heard(kind, None);
            }
        };
        futures::future::join_all(failing.into_iter().map(ask)).await;
    }

    /// Returns the error of one watch that is failing, if there is one.
    pub(super) fn watch_error(&self) -> Option<String> {
        let failing = self.failing.lock();
        failing.first_key_value().map(|(kind, error)| format!("cannot watch {kind}: {error}"))
    }

    /// Whether the watches on all resource kinds are working.
    pub fn is_up(&self) -> bool {
        self.failing.lock().is_empty()
    }

    /// Checks that the CRDs are installed and that this process has the given RBAC permissions.
    ///
    /// # Errors
    /// [`Error::Lacking`] lists each missing CRD or permission with its fix. [`Error::Away`]: the API server did not respond.
    pub async fn check(&self, rights: &[Right]) -> Result<(), Error> {
        let mut lacking = Vec::new();
        for kind in KINDS {
            let listed = self.within(self.api(kind).list(&ListParams::default().limit(1))).await?;
            match listed.map(drop) {
                Err(kube::Error::Api(status)) if status.code == 404 => lacking.push(format!(
                    "the CRD for {kind} ({GROUP}/v1alpha1) is not installed; run: isthmus tools crds && kubectl apply \
                     --server-side -f crds/"
                )),
                // The missing right is found with the others below.
                Err(kube::Error::Api(status)) if status.code == 403 => {}
                Err(kube::Error::Api(status)) if status.code == 401 => {
                    return Err(Error::Lacking(vec![format!("authentication to the API server failed: {status}")]));
                }
                Err(e) => return Err(Error::Away(chain(&e))),
                Ok(()) => {}
            }
        }
        for right in rights {
            lacking.extend(self.lacks(right).await?);
        }
        if !lacking.is_empty() {
            return Err(Error::Lacking(lacking));
        }
        for kind in OPTIONAL_KINDS {
            self.add_optional_kind(kind).await?;
        }
        Ok(())
    }

    /// Checks one RBAC permission with the API server. If it is missing, returns a message that says how to add it.
    pub(super) async fn lacks(&self, right: &Right) -> Result<Option<String>, Error> {
        let Right { group, resource, verb, name } = right;
        let (resource, subresource) = resource.split_once('/').map_or((*resource, None), |(r, s)| (r, Some(s)));
        let attributes = ResourceAttributes {
            namespace: Some(self.namespace.clone()),
            group: Some((*group).into()),
            resource: Some(resource.into()),
            subresource: subresource.map(Into::into),
            verb: Some((*verb).into()),
            name: name.clone(),
            ..Default::default()
        };
        let review = SelfSubjectAccessReview {
            spec: SelfSubjectAccessReviewSpec { resource_attributes: Some(attributes), ..Default::default() },
            ..Default::default()
        };
        let reviews: Api<SelfSubjectAccessReview> = Api::all(self.client.clone());
        let answer = self.within(reviews.create(&PostParams::default(), &review)).await?;
        let answer = answer.map_err(|e| Error::Away(chain(&e)))?;
        let named = name.as_ref().map(|n| format!(" named {n}")).unwrap_or_default();
        let sub = subresource.map(|s| format!("/{s}")).unwrap_or_default();
        Ok((!answer.status.is_some_and(|s| s.allowed)).then(|| {
            let of = if group.is_empty() { String::new() } else { format!(".{group}") };
            format!(
                "missing RBAC permission to {verb} {resource}{of}{sub}{named} in namespace {}; reapply the output of \
                 `isthmus install`, or manifests/base/role.yaml",
                self.namespace
            )
        }))
    }

    async fn within<T>(&self, request: impl Future<Output = kube::Result<T>>) -> Result<kube::Result<T>, Error> {
        let late = |_| Error::Away(format!("no response within {}s", REQUEST_TIMEOUT.as_secs()));
        tokio::time::timeout(REQUEST_TIMEOUT, request).await.map_err(late)
    }

    /// Whether [`Cluster::check`] found the permission to write the status of an optional kind.
    pub fn may_write_status(&self, kind: &str) -> bool {
        self.writable_statuses.lock().contains(kind)
    }
}

/// Describes an isthmus resource kind to the Kubernetes client.
pub fn api_resource(kind: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, "v1alpha1", kind))
}

/// One RBAC permission that the controller needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Right {
    pub group: &'static str,
    /// The resource, with its subresource if any, such as `sites/status`.
    pub resource: &'static str,
    pub verb: &'static str,
    /// The single object to which the permission applies, or `None` for all objects.
    pub name: Option<String>,
}

/// The RBAC permissions that a controller with this Lease needs. Reading Secrets is not included, because the resources
/// determine which Secrets are needed.
pub fn rights(lease: &str) -> Vec<Right> {
    let kinds = ["sites", "peers", "replicationrules", "replicationjobs", "failoverdrills"];
    let status =
        ["sites/status", "peers/status", "replicationrules/status", "replicationjobs/status", "failoverdrills/status"];
    let of = |group, resource, verb| Right { group, resource, verb, name: None };
    let mut all = Vec::new();
    for resource in kinds {
        all.extend(["get", "list", "watch"].map(|verb| of(GROUP, resource, verb)));
    }
    all.extend(status.map(|resource| of(GROUP, resource, "patch")));
    all.extend(["replicationrules", "replicationjobs"].map(|resource| of(GROUP, resource, "patch")));
    all.extend(["replicationjobs", "failoverdrills"].map(|resource| of(GROUP, resource, "delete")));
    all.push(of("coordination.k8s.io", "leases", "create"));
    all.extend(
        ["get", "update"].map(|verb| Right { name: Some(lease.into()), ..of("coordination.k8s.io", "leases", verb) }),
    );
    all.extend(["create", "patch"].map(|verb| of("events.k8s.io", "events", verb)));
    all
}

/// Formats an error followed by its chain of sources.
pub fn chain(error: &dyn StdError) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(inner) = source {
        let cause = inner.to_string();
        // Some errors include their source in their own text.
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
        source = inner.source();
    }
    text
}
