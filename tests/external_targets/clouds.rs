//! Tests the targets that hold only current objects: Azure against Azurite, and Google against an unversioned bucket.
use crate::external_targets::site::{Rule, TIMEOUT};
use crate::harness::endpoint::{Endpoint, delete, purge, put, put_parts, tag};
use crate::harness::{self, Site, files};
use crate::wait;
use aws_sdk_s3::Client;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use http_body_util::BodyExt;
use hyper::{Request, Response};
use hyper_util::rt::TokioExecutor;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::path::Path;
use std::process::Stdio;
use tokio::process::{Child, Command};

pub const ACCOUNT: &str = "tests";
const ACCOUNT_KEY: &[u8] = b"an account key of the tests";
const RULE: Rule<'static> = Rule { name: "copy", bucket: "orders", peer: "cloud", target: "archive", more: "" };

pub struct Azurite {
    _process: Child,
    pub url: String,
}

/// Returns a SAS token for the account.
pub fn token(permissions: &str) -> String {
    let mut mac = Hmac::<sha2::Sha256>::new_from_slice(ACCOUNT_KEY).unwrap();
    mac.update(format!("{ACCOUNT}\n{permissions}\nb\nco\n\n2099-01-01\n\n\n2019-12-12\n").as_bytes());
    let signature = STANDARD.encode(mac.finalize().into_bytes());
    let signature = utf8_percent_encode(&signature, NON_ALPHANUMERIC);
    format!("sv=2019-12-12&ss=b&srt=co&sp={permissions}&se=2099-01-01&sig={signature}")
}

impl Azurite {
    pub async fn start(dir: &Path) -> Azurite {
        let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("target");
        let script = tools.join("azurite/node_modules/.bin/azurite-blob");
        assert!(script.exists(), "run .ci/install azurite");
        let [port] = harness::free_ports();
        let mut command = Command::new(tools.join("everyday/bin/node"));
        command.arg(script).args(["--disableTelemetry", "--inMemoryPersistence", "--silent"]);
        command.args(["--blobHost", "127.0.0.1", "--blobPort"]).arg(port.to_string());
        command.env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{}", STANDARD.encode(ACCOUNT_KEY)));
        let child = command.current_dir(dir).stdout(Stdio::null()).kill_on_drop(true).spawn().expect("start Node.js");
        let listens = async || tokio::net::TcpStream::connect(harness::local(port)).await.is_ok();
        wait::until_within("Azurite listens", TIMEOUT, listens).await;
        Azurite { _process: child, url: format!("http://127.0.0.1:{port}") }
    }

    /// Sends a request for an encoded path and query within the container.
    pub async fn send(&self, method: &str, path: &str, body: &str) -> Response<Bytes> {
        self.send_with(method, path, &[], body).await
    }

    pub async fn send_with(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Response<Bytes> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let url = format!("{}/{ACCOUNT}/archive{path}{separator}{}", self.url, token("rwdlct"));
        let request = Request::builder().method(method).uri(url).header("x-ms-blob-type", "BlockBlob");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let client = hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build_http::<String>();
        let (head, body) = client.request(request.body(body.to_owned()).unwrap()).await.unwrap().into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        assert!(head.status.is_success() || head.status == 404, "{method} {path}: {body:?}");
        Response::from_parts(head, body)
    }

    async fn get(&self, key: &str) -> Option<Bytes> {
        let response = self.send("GET", &format!("/{}", utf8_percent_encode(key, NON_ALPHANUMERIC)), "").await;
        response.status().is_success().then(|| response.into_body())
    }

    async fn tags(&self, key: &str) -> String {
        String::from_utf8_lossy(self.send("GET", &format!("/{key}?comp=tags"), "").await.body()).into_owned()
    }
}

pub fn set_peer(site: &Site, url: &str, fields: &str) {
    let s3 = format!("{{endpoint: \"{url}\", {fields}}}");
    site.document("peer", &format!("kind: Peer\nmetadata: {{name: cloud}}\nspec: {{type: S3, s3: {s3}}}\n"));
}

async fn get(client: &Client, bucket: &str, key: &str) -> Option<Bytes> {
    match client.get_object().bucket(bucket).key(key).send().await {
        Err(error) if error.as_service_error().is_some_and(|it| it.is_no_such_key()) => None,
        object => Some(object.unwrap().body.collect().await.unwrap().into_bytes()),
    }
}

/// Changes objects in every way, and checks after each round that a client reads the same at the target.
async fn follows_every_change(fra: &Site, read: impl AsyncFn(&str) -> Option<Bytes>) {
    let here = fra.access().client().await;
    let keys = ["overwritten", "deleted", "purged", "b/ü+ %&", "folder/", "parts"];
    let compare = async || {
        fra.drained("copy").await;
        for key in keys {
            assert!(read(key).await == get(&here, "orders", key).await, "{key} differs");
        }
        fra.run("rule verify copy", 0).await;
    };
    let mut first = Vec::new();
    for key in keys {
        first.push(put(&here, "orders", key, if key == "folder/" { "" } else { "first" }).await);
    }
    compare().await;

    let second = put(&here, "orders", "overwritten", "second").await;
    let marker = delete(&here, "orders", "deleted").await;
    purge(&here, "orders", "purged", &first[2]).await;
    let parts = put_parts(&here, "orders", "parts", &[5 << 20, 10]).await;
    compare().await;
    let (_, explained) = fra.try_run("object locate orders/overwritten").await;
    assert!(explained.contains("holds only current objects"), "{explained}");
    let explained = fra.run("object locate orders/deleted", 0).await;
    assert!(!explained.contains("no rule sends"), "{explained}");

    purge(&here, "orders", "overwritten", &second).await;
    purge(&here, "orders", "deleted", &marker).await;
    // Changes to noncurrent versions must not bring them back.
    delete(&here, "orders", "parts").await;
    tag(&here, "orders", "parts", &parts, "old").await;
    compare().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Azurite"]
async fn azure_holds_the_current_objects_and_parks_what_it_cannot_store() {
    let dir = tempfile::tempdir().unwrap();
    let azure = Azurite::start(dir.path()).await;
    let fra = Site::with_buckets(dir.path(), "fra", "{name: orders, versioning: true}");
    let use_secret = |name: &str, secret: &str| {
        files::write_credentials(&fra.dir, name, ACCOUNT, secret);
        let url = format!("{}/{ACCOUNT}", azure.url);
        set_peer(&fra, &url, &format!("region: azure-blob, credentialsSecretRef: {{name: {name}}}"));
    };
    use_secret("key", &STANDARD.encode(ACCOUNT_KEY));
    fra.rule(RULE);
    fra.start().await;
    fra.stopped_by("copy", "TargetBucketNotFound").await;
    azure.send("PUT", "?restype=container", "").await;
    fra.shows("copy", "the dialect", |link| link.dialect.as_deref() == Some("Azure")).await;
    follows_every_change(&fra, async |key: &str| azure.get(key).await).await;

    // Changes wait while the credentials are insufficient.
    use_secret("reader", &token("rl"));
    fra.stopped_by("copy", "AccessDenied").await;
    let here = fra.access().client().await;
    let object = |key: &str| here.put_object().bucket("orders").key(key);
    let page = object("page").content_type("text/html").metadata("made-by", "me").tagging("stage=new");
    let page = page.send().await.unwrap();
    use_secret("token", &token("rwdlt"));
    fra.drained("copy").await;
    let blob = azure.send("GET", "/page", "").await;
    assert_eq!(blob.headers()["content-type"], "text/html");
    assert_eq!(blob.headers()["x-ms-meta-made_by"], "me");
    assert!(azure.tags("page").await.contains("<Key>stage</Key><Value>new</Value>"));
    tag(&here, "orders", "page", page.version_id().unwrap(), "done").await;
    fra.drained("copy").await;
    assert!(azure.tags("page").await.contains("<Key>stage + more</Key><Value>done</Value>"));

    // A lost journal causes no upload.
    fra.lose_journal().await;
    // Background verification must not repair the blob that is deleted below before the command reports it.
    fra.edit("site.yaml", "rules_dir:", "proof_pause_seconds: 3600\nrules_dir:");
    fra.start().await;
    fra.drained("copy").await;
    assert_eq!(azure.send("GET", "/page", "").await.headers()["etag"], blob.headers()["etag"]);
    assert_eq!(azure.get("parts").await, None);

    azure.send("DELETE", "/overwritten", "").await;
    assert!(fra.run_failing("rule verify copy").await.contains("overwritten"));
    fra.run("rule verify copy --repair", 0).await;
    assert_eq!(azure.get("overwritten").await.unwrap(), "first");

    azure.send("PUT", "/theirs", "their only copy").await;
    for request in [object("theirs"), object("a\\b"), object("named").metadata("a.b", "c")] {
        request.send().await.unwrap();
    }
    fra.shows("copy", "three are parked", |link| link.parked_versions == 3).await;
    assert_eq!((azure.get("a/b").await, azure.get("named").await), (None, None));
    delete(&here, "orders", "theirs").await;
    put(&here, "orders", "named", "corrected").await;
    fra.run("rule retry --all", 0).await;
    fra.until("the corrected object arrives", async || azure.get("named").await.is_some()).await;
    assert_eq!(azure.get("theirs").await.unwrap(), "their only copy");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn google_needs_neither_version_ids_nor_delete_markers() {
    let dir = tempfile::tempdir().unwrap();
    let fra = Site::with_buckets(dir.path(), "fra", "{name: orders, versioning: true}");
    let google = Site::with_buckets(dir.path(), "google", "{name: archive, versioning: false}");
    google.edit("site.yaml", "store:\n", "store:\n  region: google-storage\n");
    let proxy = crate::harness::servers::Proxy::start(&google.access()).await;
    let Endpoint { url, access_key, secret_key, .. } = proxy.endpoint.clone();
    files::write_credentials(&fra.dir, "hmac", &access_key, &secret_key);
    set_peer(&fra, &url, "region: google-storage, credentialsSecretRef: {name: hmac}");
    fra.rule(RULE);
    google.start().await;
    fra.start().await;
    fra.shows("copy", "the dialect", |link| link.dialect.as_deref() == Some("GCS")).await;
    let config = google.access().client().await.config().to_builder();
    let there = Client::from_conf(config.region(aws_sdk_s3::config::Region::new("google-storage")).build());
    follows_every_change(&fra, async |key: &str| get(&there, "archive", key).await).await;
    for request in proxy.seen() {
        let header = |name: &str| request.headers.get(name).map_or("", |value| value.to_str().unwrap());
        assert!(!request.has("x-id") && !header("authorization").contains("accept-encoding"), "{request:?}");
        assert!(request.method != "HEAD" || header("accept-encoding") == "gzip", "{request:?}");
        assert!(["GET", "HEAD"].contains(&&*request.method) || !header("content-length").is_empty(), "{request:?}");
    }

    // Without versionDeletes, a later change to the key must not carry a permanent delete along.
    let here = fra.access().client().await;
    let old = put(&here, "orders", "kept", "old").await;
    let new = put(&here, "orders", "kept", "new").await;
    fra.drained("copy").await;
    fra.stop().await;
    fra.rule(Rule { more: "  replicate: {versionDeletes: Disabled}\n", ..RULE });
    fra.start().await;
    purge(&here, "orders", "kept", &new).await;
    tag(&here, "orders", "kept", &old, "changed").await;
    fra.drained("copy").await;
    assert_eq!(get(&there, "archive", "kept").await.unwrap(), "new");

    here.put_object().bucket("orders").key("tagged").tagging("a=b").send().await.unwrap();
    let names_remedy = |error: &str| error.contains("replicate.tags: Disabled");
    fra.shows("copy", "tags are refused", |link| link.last_error.as_deref().is_some_and(names_remedy)).await;
}
