//! Tests how a store forwards a migrating bucket to a real MinIO. No replicator runs, so the local copy stays empty, and the
//! tests set the migration's state over the private API.
mod access;
mod cutover;
mod faults;
mod operations;

use crate::harness::servers::{Endpoint, Minio, Proxy, until};
use crate::harness::{self, Process};
use bytes::Bytes;
use hyper::{HeaderMap, Method};
use isthmus_backend::Error;
use isthmus_backend::ObjectOperations;
use isthmus_backend::bundled::network::NetworkStore;
use isthmus_backend::bundled::network::line::Target;
use isthmus_backend::forward::old_bucket;
use isthmus_backend::s3::rest::{Request, Rest};
use isthmus_support::certificate;
use serde_json::{Value, json};
use std::fs;
use std::sync::{Arc, Mutex};
use storage_core::identity::{Identity, IdentityFiles};
use storage_object::migration::{MigrationRequest, MigrationStatus};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const MASTER_KEY: &str = "main:dGhlIGtleSB0aGF0IG9ubHkgYSBjbGllbnQgaGFzLi4=";

/// A store whose bucket `box` migrates from the bucket `old`, which has Object Lock. It reaches MinIO through a proxy.
struct Rig {
    minio: Minio,
    proxy: Proxy,
    nodes: Vec<Process>,
    /// The S3 API of the first node.
    endpoint: Endpoint,
    new: User,
    old: User,
    store: NetworkStore,
    dir: TempDir,
}

/// Each node has a port for S3, one for the private API and one for the other nodes.
fn configuration(node: usize, ports: &[[u16; 3]]) -> Value {
    let address = |node: usize, index: usize| format!("127.0.0.1:{}", ports[node][index]);
    let mut file = json!({
        "origin": "a",
        "store": {
            "drives": [format!("d{node}")],
            "s3_listen": address(node, 0),
            "encryption_keys_file": "keys",
            "policies": [{ "name": "limited", "document": access::policy() }],
            "users": [
                { "access_key": "admin", "secret_key_file": "secret" },
                { "access_key": "limited", "secret_key_file": "secret", "policies": ["limited"] },
            ],
        },
        "api": { "listen": address(node, 1), "tls_dir": "a/store", "clients": ["spiffe://test/site/a/replicator"] },
        "admin_listen": "127.0.0.1:0",
    });
    if ports.len() > 1 {
        let members: Vec<Value> =
            (0..ports.len()).map(|n| json!({ "name": format!("n{n}"), "address": address(n, 2) })).collect();
        file["cluster"] = json!({ "node": format!("n{node}"), "listen": address(node, 2), "members": members });
    }
    file
}

impl Rig {
    async fn start(nodes: usize) -> Rig {
        let minio = Minio::start_with(&[("MINIO_KMS_SECRET_KEY", MASTER_KEY)]).await;
        let dir = tempfile::tempdir().unwrap();
        certificate::make(dir.path(), "test", &[("a", &["localhost", "127.0.0.1"])]).unwrap();
        fs::write(dir.path().join("secret"), "the-new-secret").unwrap();
        fs::write(dir.path().join("keys"), MASTER_KEY).unwrap();
        let ports: Vec<[u16; 3]> = (0..nodes).map(|_| harness::free_ports()).collect();
        let target = Target {
            endpoint: format!("127.0.0.1:{}", ports[0][1]),
            server_name: "localhost".into(),
            identity: certificate::store_id("test", "a"),
            origin: "a".into(),
        };
        let identity = Arc::new(Identity::load(IdentityFiles::in_folder(&dir.path().join("a"))).await.unwrap());
        let url = format!("http://127.0.0.1:{}", ports[0][0]);
        let endpoint = Endpoint { url, access_key: "admin".into(), secret_key: "the-new-secret".into(), ca: None };
        let mut rig = Rig {
            proxy: Proxy::start(&minio.endpoint).await,
            nodes: Vec::new(),
            new: User::of(&endpoint).await,
            old: User::of(&minio.endpoint).await,
            store: NetworkStore::start(target, identity, &TaskTracker::new(), CancellationToken::new()),
            minio,
            endpoint,
            dir,
        };
        for node in 0..nodes {
            fs::create_dir(rig.dir.path().join(format!("d{node}"))).unwrap();
            fs::write(rig.dir.path().join(format!("n{node}.yaml")), configuration(node, &ports).to_string()).unwrap();
            rig.nodes.push(harness::spawn(
                rig.dir.path(),
                &["serve", "--only", "store", "--config", &format!("n{node}.yaml")],
            ));
        }
        rig.old.expect("PUT /old\nx-amz-bucket-object-lock-enabled: true", "", 200, "").await;
        until("the store takes writes", async || rig.new.send("PUT /local", "").await.status == 200).await;
        until("the private API answers", async || rig.store.migrations().await.is_ok()).await;
        rig.begin("box", &rig.proxy.endpoint, "old").await.unwrap();
        rig
    }

    async fn begin(&self, bucket: &str, from: &Endpoint, old: &str) -> Result<Option<MigrationStatus>, Error> {
        let old = old_bucket(&from.settings(), old);
        self.store.migration(bucket, MigrationRequest::Start { name: "test".into(), old, object_lock: false }).await
    }

    async fn ask(&self, request: MigrationRequest) -> MigrationStatus {
        self.store.migration("box", request).await.unwrap().unwrap()
    }

    async fn status(&self) -> MigrationStatus {
        self.ask(MigrationRequest::Status).await
    }
}

/// A client that never retries. It collects the unexpected responses, and fails the test when it is dropped.
struct User {
    rest: Rest,
    failures: Mutex<Vec<String>>,
}

#[derive(Default)]
struct Response {
    /// 0 if there was no response.
    status: u16,
    headers: HeaderMap,
    text: String,
}

impl Response {
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    fn elements(&self, name: &str) -> Vec<String> {
        self.text.split(&format!("<{name}>")).skip(1).map(|rest| rest.split('<').next().unwrap().to_owned()).collect()
    }

    fn element(&self, name: &str) -> String {
        self.elements(name).pop().unwrap_or_default()
    }
}

impl User {
    async fn of(endpoint: &Endpoint) -> User {
        User { rest: Rest::new(&endpoint.settings()).await.unwrap(), failures: Mutex::default() }
    }

    /// `head` is the method and the path, followed by one line per header.
    fn request(&self, head: &str) -> Request {
        let (method, path) = head.lines().next().unwrap().split_once(' ').unwrap();
        let headers = head.lines().skip(1).map(|line| line.split_once(": ").unwrap());
        headers.fold(self.rest.path(method.parse::<Method>().unwrap(), path), |request, (name, value)| {
            request.header(name, value)
        })
    }

    async fn send(&self, head: &str, body: &str) -> Response {
        response(self.request(head).bytes(Bytes::from(body.to_owned()))).await
    }

    /// Expects this status, and `part` in the body or in a header line.
    async fn expect(&self, head: &str, body: &str, status: u16, part: &str) -> Response {
        let got = self.send(head, body).await;
        let headers = format!("{:?}", got.headers).replace('"', "");
        if got.status != status || !(got.text.contains(part) || headers.contains(part)) {
            let failure =
                format!("{head:?}: expected {status} {part:.80}, got {} {headers} {:.700}", got.status, got.text);
            println!("{failure}");
            self.failures.lock().unwrap().push(head.to_owned());
        }
        got
    }
}

impl Drop for User {
    fn drop(&mut self) {
        let failures = self.failures.get_mut().unwrap();
        assert!(failures.is_empty() || std::thread::panicking(), "unexpected responses to {failures:?}");
    }
}

async fn response(request: Request) -> Response {
    let Ok(got) = request.send_unchecked().await else { return Response::default() };
    let (status, headers) = (got.status.as_u16(), got.headers.clone());
    Response { status, headers, text: String::from_utf8_lossy(&got.bytes(32 << 20).await.unwrap()).into_owned() }
}

/// Returns text in which a misplaced piece shows.
fn text_of(bytes: usize) -> String {
    let line: String = (0..1009).map(|n| format!("{n},")).collect();
    line.repeat(bytes / line.len() + 1)[..bytes].to_owned()
}

fn one_part(etag: &str) -> String {
    format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    )
}
