//! [`ControlPlane`]: a test's own etcd and kube-apiserver on the loopback interface. The programs must be on the PATH.
use super::environment;
use crate::harness::files::{self, Scratch};
use crate::harness::free_ports;
use crate::wait;
use anyhow::{Result, ensure};
use http_body_util::BodyExt;
use isthmus_rule::resource::{API_VERSION, crd};
use kube::Client;
use kube::client::Body;
use kube::core::{ApiResource, GroupVersionKind};
use serde_json::{Value as Json, json};
use std::fs::File;
use std::path::{Path, PathBuf};
use tokio::process::{Child, Command};

pub const ADMIN: &str = "admin";
/// The issuer of ServiceAccount tokens. Nothing connects to it.
pub const ISSUER: &str = "https://cluster.invalid";
/// A replicator's token is the name of its namespace.
const TOKENS: &str = "admin,admin,1,system:masters
developer,developer,2
isthmus,system:serviceaccount:isthmus:isthmus-replicator,3
second,system:serviceaccount:second:isthmus-replicator,4
";

/// The servers, which are killed when this is dropped. It dereferences to the administrator.
pub struct ControlPlane {
    admin: User,
    port: u16,
    processes: Vec<Child>,
    dir: Scratch,
}

impl std::ops::Deref for ControlPlane {
    type Target = User;

    fn deref(&self) -> &User {
        &self.admin
    }
}

fn spawn(dir: &Path, program: &str, arguments: &str) -> Child {
    let log = File::create(dir.join(format!("{program}.log"))).expect("create a log");
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).current_dir(dir).stderr(log).kill_on_drop(true);
    command.spawn().unwrap_or_else(|error| panic!("cannot start {program}: {error}"))
}

/// Returns a kubeconfig for a server on the loopback interface.
pub fn kubeconfig(scheme: &str, port: u16, token: &str) -> Json {
    let address = json!({"server": format!("{scheme}://127.0.0.1:{port}"), "insecure-skip-tls-verify": true});
    json!({"apiVersion": "v1", "kind": "Config", "current-context": "test",
        "clusters": [{"name": "test", "cluster": address}], "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]})
}

impl ControlPlane {
    pub async fn start() -> ControlPlane {
        let dir = Scratch::create();
        let [client, peer, port] = free_ports();
        let key = rcgen::KeyPair::generate().expect("generate a key");
        files::write(&dir.path().join("accounts.key"), key.serialize_pem() + key.public_key_pem().as_str());
        files::write(&dir.path().join("tokens"), TOKENS);
        files::write(&dir.path().join("kubeconfig"), kubeconfig("https", port, ADMIN).to_string());
        let url = format!("http://127.0.0.1:{client}");
        let etcd = format!(
            "--listen-client-urls={url} --advertise-client-urls={url} --listen-peer-urls=http://127.0.0.1:{peer} \
             --unsafe-no-fsync"
        );
        let server = format!(
            "--etcd-servers={url} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={port} \
             --cert-dir=api --endpoint-reconciler-type=none --token-auth-file=tokens --authorization-mode=RBAC \
             --service-account-issuer={ISSUER} --service-account-key-file=accounts.key \
             --service-account-signing-key-file=accounts.key"
        );
        let processes = vec![spawn(dir.path(), "etcd", &etcd), spawn(dir.path(), "kube-apiserver", &server)];
        let admin = User::connect(port, ADMIN).await;
        wait::within(3 * wait::DEADLINE, async || admin.send("GET", "/readyz", &Json::Null).await).await;
        ControlPlane { admin, port, processes, dir }
    }

    /// Starts the controllers that delete namespaces and orphans, and aggregate ClusterRoles.
    pub fn start_controllers(&mut self) {
        let arguments = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0 \
                         --controllers=namespace,garbagecollector,clusterrole-aggregation";
        self.processes.push(spawn(self.dir.path(), "kube-controller-manager", arguments));
    }

    pub fn kubeconfig(&self, token: &str) -> Json {
        kubeconfig("https", self.port, token)
    }

    /// The administrator's kubeconfig.
    pub fn kubeconfig_file(&self) -> PathBuf {
        self.dir.path().join("kubeconfig")
    }

    pub async fn user(&self, token: &str) -> User {
        User::connect(self.port, token).await
    }
}

/// Returns the path of an object, or of its collection if `name` is empty. An empty `namespace` means all or none.
pub fn path(namespace: &str, kind: &str, name: &str) -> String {
    let version = api_version(kind);
    let root = if version == "v1" { "api" } else { "apis" };
    let plural = ApiResource::from_gvk(&GroupVersionKind::gvk("", "", kind)).plural;
    let scope = if namespace.is_empty() { String::new() } else { format!("/namespaces/{namespace}") };
    format!("/{root}/{version}{scope}/{plural}/{name}").trim_end_matches('/').into()
}

fn api_version(kind: &str) -> &'static str {
    match kind {
        "Namespace" | "ServiceAccount" | "Secret" => "v1",
        "CustomResourceDefinition" => "apiextensions.k8s.io/v1",
        "Lease" => "coordination.k8s.io/v1",
        _ if kind.contains("Role") => "rbac.authorization.k8s.io/v1",
        _ if kind.contains("Admission") => "admissionregistration.k8s.io/v1",
        _ => API_VERSION,
    }
}

/// A client of the API server.
pub struct User {
    pub client: Client,
}

impl User {
    async fn connect(port: u16, token: &str) -> User {
        let kubeconfig = serde_json::from_value(kubeconfig("https", port, token)).expect("a kubeconfig");
        User { client: environment::client(kubeconfig).await }
    }

    /// Sends a request. PATCH means server-side apply. The error of a refusal begins with its HTTP status.
    pub async fn send(&self, method: &str, path: &str, body: &Json) -> Result<Json> {
        let content_type = if method == "PATCH" { "application/apply-patch+yaml" } else { "application/json" };
        let request = hyper::Request::builder().method(method).uri(path).header("content-type", content_type);
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let (head, body) = self.client.send(request.body(Body::from(body))?).await?.into_parts();
        let text = String::from_utf8(body.collect().await?.to_bytes().to_vec())?;
        ensure!(head.status.is_success(), "{}: {method} {path}: {text}", head.status);
        Ok(serde_json::from_str(&text).unwrap_or_else(|_| Json::String(text.clone())))
    }

    pub async fn get(&self, namespace: &str, kind: &str, name: &str) -> Result<Json> {
        self.send("GET", &path(namespace, kind, name), &Json::Null).await
    }

    pub async fn try_apply(&self, namespace: &str, kind: &str, name: &str, mut fields: Json) -> Result<Json> {
        fields["apiVersion"] = json!(api_version(kind));
        fields["kind"] = json!(kind);
        fields["metadata"]["name"] = json!(name);
        self.send("PATCH", &format!("{}?fieldManager=test&force=true", path(namespace, kind, name)), &fields).await
    }

    /// Applies an object. It retries, because new CRDs and permissions take a moment.
    pub async fn apply(&self, namespace: &str, kind: &str, name: &str, fields: Json) {
        wait::eventually(async || self.try_apply(namespace, kind, name, fields.clone()).await).await;
    }

    pub async fn apply_file(&self, namespace: &str, file: &Path) {
        let text = std::fs::read_to_string(file).expect("read a manifest");
        let objects: Vec<Json> = serde_saphyr::from_multiple(&text).expect("it is YAML");
        for object in &objects {
            let [kind, name] = [&object["kind"], &object["metadata"]["name"]].map(|it| it.as_str().expect("a text"));
            self.apply(namespace, kind, name, object.clone()).await;
        }
    }

    pub async fn install_crds(&self) {
        for (file, definition) in crd::crds() {
            self.apply_file("", &Path::new(env!("CARGO_MANIFEST_DIR")).join("crds").join(file)).await;
            let kind = definition["spec"]["names"]["kind"].as_str().expect("a kind");
            wait::eventually(async || self.get("", kind, "").await).await;
        }
    }

    /// Deletes an object, and waits until it is gone.
    pub async fn delete(&self, namespace: &str, kind: &str, name: &str) {
        self.send("DELETE", &path(namespace, kind, name), &Json::Null).await.expect("delete an object");
        self.until_gone(namespace, kind, name).await;
    }

    pub async fn until_gone(&self, namespace: &str, kind: &str, name: &str) {
        let is_gone = async || self.get(namespace, kind, name).await.is_err_and(|it| it.to_string().starts_with("404"));
        wait::until(&format!("{kind} {namespace}/{name} is gone"), is_gone).await;
    }
}
