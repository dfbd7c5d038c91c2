//! Runs third-party S3 clients against the store over a real socket, using the scripts in `s3_clients/`.
//!
//! `.ci/run` installs the clients under `target/`. Set `ISTHMUS_PYTHON` to use another Python with boto3.

use crate::authority::Authority;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use storage_core::clock::{Clock, SystemClock};
use storage_model::version::Origin;
use storage_node::StoreNode;
use storage_services::config::{
    EventReceiverSettings, KeyPlace, ReceiverKind, Settings, SubjectPolicies, User, WebIdentity, Webhook,
};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const SECRET_KEY: &str = "a secret of the tests";

/// A directory of clients that `.ci/run` installs.
fn made_by_ci(what: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../target").join(what)
}

/// The Python interpreter that has boto3.
fn python() -> PathBuf {
    std::env::var_os("ISTHMUS_PYTHON").map_or(made_by_ci("clients/bin/python"), PathBuf::from)
}

fn settings(dir: &TempDir) -> Settings {
    let secret = dir.path().join("secret");
    std::fs::write(&secret, SECRET_KEY).expect("the directory was just made");
    let drives: Vec<PathBuf> = (0..4).map(|i| dir.path().join(format!("drive{i}"))).collect();
    drives.iter().for_each(|d| std::fs::create_dir(d).expect("the directory was just made"));
    let writer = User { bypass_governance: true, ..User::with_key("writer", secret) };
    let (web_identities, kind) = (vec![issuer(dir)], ReceiverKind::Webhook(Webhook::to("http://127.0.0.1:1")));
    let event_receivers =
        vec![EventReceiverSettings { name: "pipeline".into(), kind, replicated: false, allowed_buckets: None }];
    Settings {
        users: vec![writer],
        web_identities,
        event_receivers,
        ..Settings::new(drives, ([127, 0, 0, 1], 0).into())
    }
}

/// An issuer as the API server of a cluster is one. Its keys and the token of a pod are in files of the directory.
fn issuer(dir: &TempDir) -> WebIdentity {
    let key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("it makes keys");
    let [x, y] = [1..33, 33..65].map(|part| BASE64.encode(&key.public_key().as_ref()[part]));
    let keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]});
    std::fs::write(dir.path().join("keys.json"), keys.to_string()).expect("the directory was just made");
    let now = SystemClock.now_millis() / 1000;
    let subject = "system:serviceaccount:ml:mlflow";
    let claims = json!({"iss": "https://cluster", "aud": ["isthmus"], "sub": subject, "exp": now + 3600});
    let signed = [json!({"alg": "ES256"}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
    let signature = key.sign(&SystemRandom::new(), signed.as_bytes()).expect("it signs");
    let token = format!("{signed}.{}", BASE64.encode(signature));
    std::fs::write(dir.path().join("token"), token).expect("the directory was just made");
    WebIdentity {
        name: "cluster".into(),
        issuer: "https://cluster".into(),
        audiences: vec!["isthmus".into()],
        keys: KeyPlace::File(dir.path().join("keys.json")),
        policies_claim: None,
        subjects: vec![SubjectPolicies { subject: subject.into(), policies: vec!["readonly".into()] }],
    }
}

/// A store behind a real socket, until `stop`.
struct Served {
    dir: TempDir,
    url: String,
    stop: CancellationToken,
    running: JoinHandle<std::io::Result<()>>,
}

impl Served {
    async fn start(dir: TempDir, settings: Settings, scheme: &str) -> Served {
        let node = StoreNode::open(&settings, Arc::new(SystemClock), Origin::new("here")).await;
        let mut node = node.expect("it opens");
        node.bind().await.expect("a free port");
        let url = format!("{scheme}://{}", node.s3_addr().expect("it is bound"));
        let stop = CancellationToken::new();
        let running = tokio::spawn(node.run(stop.clone()));
        Served { dir, url, stop, running }
    }

    /// Runs the script, or some of its tests, with the CA in `bundle` as trusted. Returns whether all passed, and the
    /// output.
    async fn judged(&self, python: &Path, tests: &[&str], bundle: Option<&str>) -> (bool, String) {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/s3_clients/boto3_conformance.py");
        let mut command = Command::new(python);
        command.arg(script).args(tests).env("ENDPOINT", &self.url);
        command.env("ACCESS_KEY", "writer").env("SECRET_KEY", SECRET_KEY).env("NO_PROXY", "127.0.0.1");
        command.env("WEB_IDENTITY_TOKEN_FILE", self.dir.path().join("token"));
        if let Some(pem) = bundle {
            let file = self.dir.path().join("bundle.crt");
            std::fs::write(&file, pem).expect("the directory is ours");
            // boto3 reads the first variable, the HTTP client of Python the second.
            command.env("AWS_CA_BUNDLE", &file).env("SSL_CERT_FILE", &file);
        }
        let done = tokio::task::spawn_blocking(move || command.output()).await.expect("it does not panic");
        let done = done.expect("the interpreter was there");
        let said = [done.stdout, done.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
        (done.status.success(), said)
    }

    async fn stop(self) {
        self.stop.cancel();
        self.running.await.expect("the store does not panic").expect("it was bound");
    }
}

fn ran(judged: (bool, String)) {
    let (is_well, said) = judged;
    assert!(is_well, "{said}");
    assert!(said.contains("Ran ") && !said.contains("Ran 0 tests"), "no test ran: {said}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs boto3"]
async fn boto3_finds_the_store_it_knows() {
    let python = python();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let settings = settings(&dir);
    let served = Served::start(dir, settings, "http").await;
    ran(served.judged(&python, &[], None).await);
    served.stop().await;
}

/// Runs a script of `s3_clients/` against the store.
async fn passes(served: &Served, program: PathBuf, script: &str, more: &[(&str, PathBuf)]) {
    // A client that waits for ever fails the test in time.
    let mut command = Command::new("timeout");
    command.arg("300").arg(program).arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/s3_clients").join(script));
    command.env("ENDPOINT", &served.url).env("ACCESS_KEY", "writer").env("SECRET_KEY", SECRET_KEY);
    command.env("NO_PROXY", "127.0.0.1").envs(more.iter().map(|(name, value)| (name, value)));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let paths = [made_by_ci("everyday/bin")].into_iter().chain(std::env::split_paths(&path));
    command.env("PATH", std::env::join_paths(paths).expect("no colon in the path of the checkout"));
    let done = tokio::task::spawn_blocking(move || command.output()).await.expect("it does not panic");
    let done = done.expect("run the script");
    let said = String::from_utf8_lossy(&done.stdout).into_owned();
    assert!(done.status.success(), "{said}{}", String::from_utf8_lossy(&done.stderr));
    eprint!("{said}");
}

/// Sends every operation, header and XML element of botocore's models of S3 and STS. `UPDATE_DOCS=1` rewrites the reference's
/// tables of what is refused.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs boto3"]
async fn what_the_newest_sdk_sends_works_or_is_refused_and_changes_nothing() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let settings = Settings { s3_domains: vec!["s3.test".into()], ..settings(&dir) };
    let served = Served::start(dir, settings, "http").await;
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/s3-operations.md");
    passes(&served, python(), "sdk_model.py", &[("REFERENCE_PAGE", page)]).await;
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs boto3, nginx, HAProxy, Caddy, Traefik and Chromium"]
async fn requests_work_through_reverse_proxies_and_from_a_browser() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let settings = Settings { trusted_proxies: vec!["127.0.0.1".into()], ..settings(&dir) };
    let served = Served::start(dir, settings, "http").await;
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/guides/encryption.md");
    passes(&served, python(), "proxies.py", &[("MANUAL_PAGE", page), ("PROXIES", made_by_ci("proxies/bin"))]).await;
    served.stop().await;
}

/// The AWS CLI, mc, rclone, restic and s3cmd.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the AWS CLI, mc, rclone, restic and s3cmd"]
async fn clients_of_every_day_work_with_what_they_are_told_by_default() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let settings = settings(&dir);
    let served = Served::start(dir, settings, "http").await;
    passes(&served, "bash".into(), "everyday.sh", &[]).await;
    served.stop().await;
}

/// pyarrow, s3fs, DuckDB and MLflow, and the AWS SDK for JavaScript.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs pyarrow, s3fs, DuckDB, MLflow and Node.js"]
async fn tools_of_data_teams_and_services_find_what_they_wrote() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let settings = settings(&dir);
    let served = Served::start(dir, settings, "http").await;
    passes(&served, made_by_ci("data/bin/python"), "data.py", &[]).await;
    passes(&served, "node".into(), "javascript.mjs", &[("NODE_MODULES", made_by_ci("everyday/node_modules"))]).await;
    served.stop().await;
}

/// barman-cloud and pgBackRest.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL, barman and pgBackRest"]
async fn a_database_comes_back_from_its_backup() {
    let (dir, ca) = (tempfile::tempdir().expect("a temporary directory"), Authority::new());
    let tls = dir.path().join("tls");
    ca.sign_into(&tls);
    let trusted = tempfile::tempdir().expect("a temporary directory");
    let bundle = trusted.path().join("ca.crt");
    std::fs::write(&bundle, ca.pem()).expect("the directory is ours");
    let settings = Settings { s3_tls_dir: Some(tls), ..settings(&dir) };
    let served = Served::start(dir, settings, "https").await;
    passes(&served, "bash".into(), "postgres.sh", &[("CA", bundle)]).await;
    served.stop().await;
}

/// Over TLS boto3 signs bodies in other ways: not at all, or with a checksum in a trailer.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: repeats a suite over TLS, and needs boto3"]
async fn boto3_finds_it_over_tls_where_it_knows_the_ca() {
    let python = python();
    let (dir, ca) = (tempfile::tempdir().expect("a temporary directory"), Authority::new());
    let tls = dir.path().join("tls");
    ca.sign_into(&tls);
    let settings = Settings { s3_tls_dir: Some(tls), ..settings(&dir) };
    let served = Served::start(dir, settings, "https").await;
    ran(served.judged(&python, &["Objects", "Uploads"], Some(&ca.pem())).await);
    let one = ["Objects.test_bytes_come_back_with_their_etag_and_length"];
    let (is_well, said) = served.judged(&python, &one, Some(&Authority::new().pem())).await;
    assert!(!is_well && said.contains("CERTIFICATE_VERIFY_FAILED"), "{said}");
    served.stop().await;
}
