//! A store in this process, and requests that set up MinIO through its admin API.
use crate::harness::servers::{Endpoint, until};
use base64::Engine;
use isthmus_backend::ObjectOperations;
use isthmus_backend::bundled::network::NetworkStore;
use isthmus_backend::bundled::network::line::Target;
use isthmus_backend::migration::Finding;
use isthmus_backend::s3::rest::{Request, Rest};
use isthmus_support::certificate;
use serde_json::Value;
use std::io::{Cursor, Write};
use std::sync::Arc;
use storage_api::serve::ApiSettings;
use storage_core::clock::SystemClock;
use storage_core::identity::{Identity, IdentityFiles};
use storage_model::version::Origin;
use storage_node::StoreNode;
use storage_object::Objects;
use storage_s3::provision::Provisioner;
use storage_services::config::{Settings, User};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// The secret key of all accounts. It has MinIO's minimum length.
pub const SECRET: &str = "8 bytes!";
pub const MASTER_KEY: &str = "main:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAE=";
const TRUST_DOMAIN: &str = "test.example";

/// A store with the administrator `admin` and the master key `main`.
pub struct Local {
    pub endpoint: Endpoint,
    pub objects: Objects,
    pub provisioner: Arc<Provisioner>,
    /// A client of its private API.
    pub remote: NetworkStore,
    _stop: DropGuard,
    _dir: tempfile::TempDir,
}

impl Local {
    pub async fn start(configure: impl FnOnce(&mut Settings)) -> Local {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        std::fs::write(path("secret"), "a local secret").unwrap();
        std::fs::write(path("keys"), MASTER_KEY).unwrap();
        certificate::make(dir.path(), TRUST_DOMAIN, &[("here", &["localhost"][..])]).unwrap();
        let listen = ([127, 0, 0, 1], 0).into();
        let mut settings = Settings::new(vec![path("drive")], listen);
        settings.users = vec![User::with_key("admin", path("secret"))];
        settings.encryption_keys_file = Some(path("keys"));
        configure(&mut settings);
        let mut node = StoreNode::open(&settings, Arc::new(SystemClock), Origin::new("here")).await.unwrap();
        let clients = vec![certificate::spiffe_id(TRUST_DOMAIN, "here")];
        node.serve_api(&ApiSettings { listen, files: IdentityFiles::in_folder(&path("here/store")), clients })
            .await
            .unwrap();
        node.bind().await.unwrap();
        let target = Target {
            endpoint: node.api_addr().unwrap().to_string(),
            server_name: "localhost".into(),
            identity: certificate::store_id(TRUST_DOMAIN, "here"),
            origin: "here".into(),
        };
        let identity = Arc::new(Identity::load(IdentityFiles::in_folder(&path("here"))).await.unwrap());
        let stop = CancellationToken::new();
        let url = format!("http://{}", node.s3_addr().unwrap());
        let local = Local {
            endpoint: Endpoint { url, access_key: "admin".into(), secret_key: "a local secret".into(), ca: None },
            objects: node.objects(),
            provisioner: node.provisioner(),
            remote: NetworkStore::start(target, identity, &TaskTracker::new(), stop.clone()),
            _stop: stop.clone().drop_guard(),
            _dir: dir,
        };
        tokio::spawn(node.run(stop));
        until("the private API answers", async || local.remote.health().await.is_ok()).await;
        local
    }
}

pub async fn rest(endpoint: &Endpoint) -> Rest {
    Rest::new(&endpoint.settings()).await.unwrap()
}

/// Returns a client that signs with this access key and [`SECRET`].
pub async fn as_user(endpoint: &Endpoint, access_key: &str) -> Rest {
    rest(&Endpoint { access_key: access_key.into(), secret_key: SECRET.into(), ..endpoint.clone() }).await
}

/// Sends a request written as `METHOD /path?query [header:value]...`, and returns the status and body.
pub async fn send(rest: &Rest, request: &str, body: impl AsRef<[u8]>) -> (u16, String) {
    // After denying a GET, MinIO may close the connection without announcing it.
    let mut response = build(rest, request, body.as_ref()).send_unchecked().await;
    if response.is_err() {
        response = build(rest, request, body.as_ref()).send_unchecked().await;
    }
    let response = response.expect(request);
    (response.status.as_u16(), String::from_utf8_lossy(&response.bytes(1 << 20).await.unwrap()).into_owned())
}

fn build(rest: &Rest, request: &str, body: &[u8]) -> Request {
    let words: Vec<&str> = request.split(' ').collect();
    let mut request = rest.path(words[0].parse().unwrap(), words[1]);
    for (name, value) in words[2..].iter().map(|header| header.split_once(':').unwrap()) {
        request = request.header(name, value);
    }
    if words[0] == "PUT" {
        let md5 = base64::prelude::BASE64_STANDARD.encode(fast_md5::digest(body));
        request = request.header("content-md5", md5).bytes(body.to_vec().into());
    }
    request
}

/// Sends a request that must succeed, and returns the body.
pub async fn ok(rest: &Rest, request: &str, body: impl AsRef<[u8]>) -> String {
    let (status, text) = send(rest, request, body).await;
    assert!(status < 300, "{request}: {status} {text}");
    text
}

/// Creates accounts at MinIO. `files` has the contents of an IAM archive by file name, without the extension.
pub async fn add_accounts(minio: &Rest, files: Value) {
    let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
    let options = zip::write::SimpleFileOptions::default().compression_method(zip::CompressionMethod::Stored);
    for (name, contents) in files.as_object().unwrap() {
        archive.start_file(format!("iam-assets/{name}.json"), options).unwrap();
        archive.write_all(contents.to_string().as_bytes()).unwrap();
    }
    until("MinIO has loaded its accounts", async || send(minio, "GET /minio/admin/v3/groups", "").await.0 == 200).await;
    ok(minio, "PUT /minio/admin/v3/import-iam", archive.finish().unwrap().into_inner()).await;
}

/// Asserts that there is a finding with each code that mentions the given text.
#[track_caller]
pub fn assert_findings(findings: &[Finding], expected: &[(&str, &str)]) {
    let is_found =
        |code: &str, text: &str| findings.iter().any(|one| one.code == code && one.to_string().contains(text));
    let missing: Vec<_> = expected.iter().filter(|(code, text)| !is_found(code, text)).collect();
    assert!(missing.is_empty(), "{missing:?} not in {findings:#?}");
}
