//! Builds the Kubernetes objects that `isthmus install` prints for a site: CRDs, workloads and Secrets.
//!
//! The site-specific part is a kustomize overlay like those in `manifests/overlays`, so `kubectl kustomize` renders the
//! same result. Rendering never contacts a cluster, and writes only the key directory (`install/keys.rs`). For the Helm
//! chart, `install/secrets.rs` creates the keys inside the cluster instead.
pub mod keys;
mod kustomize;
pub mod layout;
pub mod manifests;
pub mod secrets;

use isthmus_rule::resource::crd;
use isthmus_support::certificate::spiffe_id;
use keys::Keys;
use layout::StoreLayout;
use manifests::Files;
use serde_json::{Value as Json, json};

const PEER_PORT: u16 = 8443;
/// The default NodePort range of Kubernetes.
const NODE_PORTS: std::ops::RangeInclusive<u16> = 30000..=32767;

/// An optional part of an installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Component {
    /// Run two replicators that share the PostgreSQL database in the Secret isthmus-journal.
    Ha,
    /// Create the PostgreSQL database for `ha` with CloudNativePG.
    Postgres,
    /// Issue certificates with cert-manager instead of generating them.
    CertManager,
    /// Add a PodMonitor, alerts and dashboards for the Prometheus Operator and Grafana.
    Monitoring,
    /// Let OpenShift assign the user and group of the pods.
    #[value(name = "openshift")]
    OpenShift,
    /// Run the store with this layout instead of one node with four drives.
    #[value(skip)]
    Layout(StoreLayout),
}

impl Component {
    /// The component's directories in `manifests/components`.
    fn folders(self) -> &'static [&'static str] {
        match self {
            Component::Ha => &["ha"],
            Component::Postgres => &["postgres"],
            Component::CertManager => &["cert-manager", "self-signed-ca"],
            Component::Monitoring => &["monitoring"],
            Component::OpenShift => &["openshift"],
            Component::Layout(layout) if layout.nodes() > 1 => &["nodes"],
            Component::Layout(_) => &[],
        }
    }
}

/// The parameters of a site to install on Kubernetes.
#[derive(Clone, Debug)]
pub struct ClusterSite {
    /// The site ID.
    pub site: String,
    pub trust_domain: String,
    /// The host and port at which other sites reach this one, or `None` if it is not exposed outside the cluster.
    pub address: Option<(String, u16)>,
    /// Image of all pods, with tag or digest.
    pub image: String,
    /// The versioned buckets that the store creates at startup.
    pub buckets: Vec<String>,
    /// The optional components, in the order of [`Component`]'s variants.
    pub components: Vec<Component>,
    /// Size of each drive, such as `200Gi`.
    pub drive_size: String,
    /// The storage class of the volumes, or `None` for the cluster's default.
    pub storage_class: Option<String>,
}

impl ClusterSite {
    /// Returns all objects of the installation, in an order in which they can be applied. `further` names additional
    /// directories of `manifests/components`.
    ///
    /// # Errors
    /// The manifests use a feature that [`kustomize`] does not support.
    pub fn documents(&self, keys: &Keys, further: &[&str]) -> anyhow::Result<Vec<Json>> {
        let definitions = crd::crds().into_iter().map(|(_, definition)| definition);
        Ok(definitions.chain(self.rendered(further)?).chain(keys.secrets()).collect())
    }

    /// Renders the site's overlay with the `further` components as `kubectl kustomize` would, with the Namespace first.
    ///
    /// # Errors
    /// The manifests use a feature that [`kustomize`] does not support.
    pub fn rendered(&self, further: &[&str]) -> anyhow::Result<Vec<Json>> {
        let mut all = kustomize::render(&self.files(further), &self.folder())?;
        all.sort_by_key(|document| document["kind"] != "Namespace");
        Ok(all)
    }

    /// Returns the files for a GitOps repository: the embedded manifests, this site's overlay with the `further` components,
    /// and the CRDs. Secrets are left out.
    pub fn tree(&self, further: &[&str]) -> Files {
        let mut files = self.files(further);
        let definitions = crd::crds();
        let names: Vec<&String> = definitions.iter().map(|(file, _)| file).collect();
        let all = json!({"apiVersion": "kustomize.config.k8s.io/v1beta1", "kind": "Kustomization", "resources": names});
        files.insert("crds/kustomization.yaml".into(), yaml(&all));
        files.insert(
            format!("{}/kustomization.yaml", self.folder()),
            yaml(&self.kustomization(&["../../crds", "../../base"], further)),
        );
        files.extend(definitions.iter().map(|(file, definition)| (format!("crds/{file}"), crd::yaml(definition))));
        files
    }

    /// Returns the number of store pods and of their drives.
    pub fn layout(&self) -> StoreLayout {
        let chosen = self.components.iter().find_map(|component| match component {
            Component::Layout(layout) => Some(*layout),
            _ => None,
        });
        chosen.unwrap_or_default()
    }

    /// The directory of the site's overlay, relative to `manifests/`.
    pub fn folder(&self) -> String {
        format!("overlays/{}", self.site)
    }

    /// Returns the embedded manifest files together with this site's kustomize overlay, which has the `further` components.
    pub fn files(&self, further: &[&str]) -> Files {
        let mut files = manifests::files();
        let mut add = |name: &str, text: String| files.insert(format!("{}/{name}", self.folder()), text);
        add("kustomization.yaml", yaml(&self.kustomization(&["../../base"], further)));
        add("config/store.yaml", self.store());
        add("config/site.yaml", self.site());
        let services: Vec<String> = self.layout().services().iter().map(yaml).collect();
        if !services.is_empty() {
            add("nodes.yaml", services.join("---\n"));
        }
        files
    }

    fn kustomization(&self, resources: &[&str], further: &[&str]) -> Json {
        let mut resources = resources.to_vec();
        resources.extend((self.layout().nodes() > 1).then_some("nodes.yaml"));
        let standby = (self.layout().nodes() > 1 && !self.components.contains(&Component::Ha)).then_some(&"standby");
        let directories = self.components.iter().flat_map(|component| component.folders()).chain(standby);
        let path = |directory: &&str| format!("../../components/{directory}");
        let components: Vec<String> = directories.map(path).chain(further.iter().map(path)).collect();
        json!({
            "apiVersion": "kustomize.config.k8s.io/v1beta1",
            "kind": "Kustomization",
            "namespace": "isthmus",
            "resources": resources,
            "components": components,
            "configMapGenerator": [
                {"name": "store-config", "files": ["config/store.yaml"]},
                {"name": "replicator-config", "behavior": "merge", "files": ["config/site.yaml"]},
            ],
            "images": [self.image()],
            "patches": self.patches(),
        })
    }

    fn image(&self) -> Json {
        if let Some((name, digest)) = self.image.split_once('@') {
            return json!({"name": "isthmus", "newName": name, "digest": digest});
        }
        // A colon before a slash belongs to the port of a registry.
        match self.image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')) {
            Some((name, tag)) => json!({"name": "isthmus", "newName": name, "newTag": tag}),
            None => json!({"name": "isthmus", "newName": self.image, "newTag": "latest"}),
        }
    }

    fn patches(&self) -> Vec<Json> {
        let mut all = Vec::new();
        let mut patch = |kind: &str, name: &str, operations: Vec<Json>| {
            all.push(json!({"target": {"kind": kind, "name": name}, "patch": yaml(&json!(operations))}));
        };
        let set = |op: &str, path: String, value: Json| json!({"op": op, "path": path, "value": value});
        let mut drives = self.layout().operations();
        for drive in 0..self.layout().drives() {
            let spec = format!("/spec/volumeClaimTemplates/{drive}/spec");
            drives.push(set("replace", format!("{spec}/resources/requests/storage"), json!(self.drive_size)));
            let class = self.storage_class.iter();
            drives.extend(class.map(|class| set("add", format!("{spec}/storageClassName"), json!(class))));
        }
        patch("StatefulSet", "isthmus-store", drives);
        if let Some(class) = self.storage_class.as_ref().filter(|_| !self.components.contains(&Component::Ha)) {
            let path = "/spec/volumeClaimTemplates/0/spec/storageClassName".into();
            patch("StatefulSet", "isthmus-replicator", vec![set("add", path, json!(class))]);
        }
        if let Some((_, port)) = &self.address {
            let operations = match NODE_PORTS.contains(port) {
                true => vec![
                    set("add", "/spec/type".into(), json!("NodePort")),
                    set("add", "/spec/ports/0/nodePort".into(), json!(port)),
                ],
                false => vec![
                    set("add", "/spec/type".into(), json!("LoadBalancer")),
                    set("replace", "/spec/ports/0/port".into(), json!(port)),
                ],
            };
            patch("Service", "isthmus-peers", operations);
        }
        if self.components.contains(&Component::CertManager) {
            let (domain, site) = (&self.trust_domain, &self.site);
            let uri = |id: String| set("replace", "/spec/uris/0".into(), json!(id));
            let names = set("replace", "/spec/dnsNames".into(), json!([domain]));
            patch("Certificate", "isthmus-tls", vec![uri(spiffe_id(domain, site)), names]);
            let store = uri(isthmus_support::certificate::store_id(domain, site));
            patch("Certificate", "isthmus-store-tls", vec![store]);
        }
        all
    }

    /// Returns the store's configuration file as YAML.
    pub fn store(&self) -> String {
        let buckets: String =
            self.buckets.iter().map(|b| format!("\n    - {{name: {}, versioning: true}}", json!(b))).collect();
        let buckets = if buckets.is_empty() { " []".into() } else { buckets };
        format!(
            "origin: {site}
store:
  drives: [{drives}]{parity}
  s3_listen: \"[::]:9000\"
  s3_tls_dir: /etc/isthmus-s3-tls
  users: [{{access_key: {user}, secret_key_file: /etc/isthmus-users/{user}}}]
  # Created at startup. Removing an entry does not delete the bucket.
  buckets:{buckets}
api:
  listen: \"[::]:9001\"
  tls_dir: /etc/isthmus-tls
  clients: [\"{replicator}\"]
admin_listen: \"[::]:9090\"
{cluster}",
            drives = self.layout().drive_paths(),
            parity = self.layout().parity().map(|parity| format!("\n  parity: {parity}")).unwrap_or_default(),
            cluster = self.layout().cluster_section(),
            site = crate::setup::documents::scalar(&self.site),
            user = keys::USER,
            replicator = spiffe_id(&self.trust_domain, &self.site),
        )
    }

    /// The manifest of the Site resource.
    pub fn site(&self) -> String {
        let endpoint = match &self.address {
            Some((host, port)) => crate::setup::documents::endpoint(host, *port),
            None => format!("https://isthmus-peers.isthmus.svc:{PEER_PORT}"),
        };
        format!(
            "apiVersion: replication.isthmus.dev/v1alpha1
kind: Site
metadata: {{name: local}}
spec:
  siteID: {site}
  trustDomain: {domain}
  store: {{apiEndpoint: \"https://isthmus-store.isthmus.svc:9001\", apiTlsSecretRef: {{name: isthmus-tls}}}}
  listener: {{advertisedEndpoint: {endpoint}, tlsSecretRef: {{name: isthmus-tls}}}}
",
            site = crate::setup::documents::scalar(&self.site),
            domain = crate::setup::documents::scalar(&self.trust_domain),
            endpoint = json!(endpoint),
        )
    }
}

/// Formats a Kubernetes object as YAML.
pub fn yaml(document: &Json) -> String {
    serde_saphyr::to_string(document).expect("its keys are texts")
}
