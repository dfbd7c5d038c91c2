//! The servers that these tests run against, and helpers for them.
mod proxy;

pub use crate::external_targets::site::TIMEOUT;
pub use crate::harness::endpoint::{Endpoint, delete, purge, put, put_parts, read, tag};
pub use crate::harness::isthmus_with_keys as isthmus;
pub use proxy::{Fault, Proxy, Seen};

use crate::harness::{self, Process};
use crate::wait;
use aws_sdk_s3::Client;
use aws_sdk_s3::types::{BucketVersioningStatus, VersioningConfiguration};
use base64::prelude::{BASE64_STANDARD, Engine};
use isthmus_backend::s3::rest::Rest;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use tokio::process::Child;

const SECRET_KEY: &str = "a-secret-key";

/// A MinIO server, from `ISTHMUS_MINIO` or `target/servers`. It is killed when dropped.
pub struct Minio {
    /// The address, with the root user's keys.
    pub endpoint: Endpoint,
    process: Process,
    _dir: TempDir,
}

impl Minio {
    fn program() -> PathBuf {
        let installed = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/servers/bin/minio");
        std::env::var_os("ISTHMUS_MINIO").map_or(installed, PathBuf::from)
    }

    /// Starts a server, or returns `None` if MinIO is not installed.
    pub async fn start() -> Option<Minio> {
        if Minio::program().exists() { Some(Minio::start_with(&[]).await) } else { None }
    }

    /// Starts a server with additional environment variables.
    pub async fn start_with(environment: &[(&str, &str)]) -> Minio {
        let dir = tempfile::tempdir().expect("create a directory");
        let [port] = harness::free_ports();
        let address = format!("127.0.0.1:{port}");
        let args = ["server", "--address", &address, "--certs-dir", "certs", "data"];
        let process = Process::new(dir.path(), &args).with_program(Minio::program());
        let root = [("MINIO_ROOT_USER", "tester"), ("MINIO_ROOT_PASSWORD", SECRET_KEY)];
        for (name, value) in root.iter().chain(&[("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]).chain(environment)
        {
            process.set(name, value);
        }
        let endpoint = user_of(format!("http://{address}"), "tester");
        let mut minio = Minio { endpoint, process, _dir: dir };
        minio.restart().await;
        minio
    }

    /// Kills the server and keeps its data.
    pub async fn kill(&mut self) {
        self.process.kill().await;
    }

    /// Returns the directory of an object on the server's drive, given as `BUCKET/KEY`.
    pub fn directory_of(&self, object: &str) -> PathBuf {
        self.process.dir.join("data").join(object)
    }

    /// Restarts the server without its buckets and accounts.
    pub async fn restart_empty(&mut self) {
        self.kill().await;
        std::fs::remove_dir_all(self.process.dir.join("data")).expect("remove the data");
        self.restart().await;
    }

    /// Kills the server if it runs, and starts it with the same address and data.
    pub async fn restart(&mut self) {
        self.kill().await;
        self.process.spawn();
        let client = self.endpoint.client().await;
        until("MinIO answers", async || client.list_buckets().send().await.is_ok()).await;
    }
}

/// Waits until a condition holds, and fails after [`TIMEOUT`].
pub async fn until(what: &str, fact: impl AsyncFnMut() -> bool) {
    wait::until_within(what, TIMEOUT, fact).await;
}

/// Starts moto, which imitates AWS S3 and SQS. It ends when the child is dropped.
pub async fn moto() -> (Child, Endpoint) {
    crate::external_targets::moto::server(&crate::external_targets::moto::python()).await
}

/// The Ceph gateway at `ISTHMUS_CEPH`, for the user `system` or `other`. It outlives the tests, so use [`unique`] names.
pub fn ceph(user: &str) -> Endpoint {
    user_of(std::env::var("ISTHMUS_CEPH").expect("ISTHMUS_CEPH is set, as by `just ceph`"), user)
}

fn user_of(url: String, access_key: &str) -> Endpoint {
    Endpoint { url, access_key: access_key.into(), secret_key: SECRET_KEY.into(), ca: None }
}

/// Returns a bucket name that no other run uses.
pub fn unique(prefix: &str) -> String {
    format!("{prefix}-{}", &storage_drive::entropy::id().as_simple().to_string()[20..])
}

/// Creates a bucket with versioning enabled.
pub async fn create_versioned(client: &Client, bucket: &str) {
    client.create_bucket().bucket(bucket).send().await.expect("create a bucket");
    set_versioning(client, bucket, true).await;
}

/// Sets one of a bucket's XML documents, such as `lifecycle`.
pub async fn configure(server: &Endpoint, bucket: &str, name: &str, xml: &str) {
    let request = Rest::new(&server.settings()).await.unwrap().object(hyper::Method::PUT, bucket, "").query(name, "");
    let request = request.header("content-md5", BASE64_STANDARD.encode(fast_md5::digest(xml.as_bytes())));
    request.bytes(xml.to_owned().into()).send().await.expect(name);
}

/// Enables or suspends versioning.
pub async fn set_versioning(client: &Client, bucket: &str, is_enabled: bool) {
    let status = if is_enabled { BucketVersioningStatus::Enabled } else { BucketVersioningStatus::Suspended };
    let versioning = VersioningConfiguration::builder().status(status).build();
    let request = client.put_bucket_versioning().bucket(bucket).versioning_configuration(versioning);
    request.send().await.expect("set versioning");
}

/// Returns the text of a key's latest version, or `None` if it cannot be read.
pub async fn get(client: &Client, bucket: &str, key: &str) -> Option<String> {
    let object = client.get_object().bucket(bucket).key(key).send().await.ok()?;
    String::from_utf8(object.body.collect().await.ok()?.to_vec()).ok()
}
