//! Tests `isthmus migrate` and the Migration resource with real processes and a real MinIO.
mod bad_input;
mod differential;
mod old_stores;
mod resource;
mod safety;
mod under_load;
mod whole_path;

use crate::harness::Site;
use crate::harness::servers::{self, Endpoint, Minio};
use crate::harness::socket;
use crate::wait;
use anyhow::ensure;
use aws_sdk_s3::Client;
use isthmus_report::migration::{BucketMigration, MigrationReport};
use std::collections::BTreeMap;
use tempfile::TempDir;

/// A key of 32 bytes, in the format that both stores read.
const MASTER_KEY: &str = "first:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";

/// A MinIO, an empty site, and an administrator's client for each.
struct Stores {
    minio: Minio,
    site: Site,
    /// The URL and keys that the commands use.
    from: Endpoint,
    old: Client,
    new: Client,
    _dir: TempDir,
}

impl Stores {
    async fn start() -> Stores {
        let stores = Stores::without_starting_the_site().await;
        stores.site.start().await;
        stores
    }

    async fn without_starting_the_site() -> Stores {
        let minio = Minio::start_with(&[("MINIO_KMS_SECRET_KEY", MASTER_KEY)]).await;
        let dir = tempfile::tempdir().unwrap();
        let site = Site::with_buckets(dir.path(), "fra", "");
        std::fs::write(site.dir.join("keys"), MASTER_KEY).unwrap();
        crate::harness::rewrite(&site.dir.join("site.yaml"), "store:\n", "store:\n  encryption_keys_file: keys\n");
        let (old, new) = (minio.endpoint.client().await, site.access().client().await);
        Stores { from: minio.endpoint.clone(), minio, site, old, new, _dir: dir }
    }

    /// Runs a command, and returns its exit code and output.
    async fn run(&self, line: &str) -> (i32, String) {
        let (code, text) = servers::isthmus(&self.site.dir, &self.from, &Vec::from_iter(line.split(' '))).await;
        println!("$ {line}\n{text}");
        (code, text)
    }

    /// Runs `isthmus migrate`, and checks its exit code and a part of its output.
    async fn migrate(&self, command: &str, code: i32, expected: &str) -> String {
        let (actual, text) = self.run(&format!("migrate {command} --from {}", self.from.url)).await;
        assert!(actual == code && text.contains(expected), "exit code {actual}; {expected}?");
        text
    }

    /// Waits until the reports of all buckets satisfy a condition.
    async fn until(&self, what: &str, holds: impl Fn(&BucketMigration) -> bool) {
        wait::within(servers::TIMEOUT, async || {
            let all: Vec<MigrationReport> = socket::get(&self.site.socket(), "/migrations").await.unwrap_or_default();
            ensure!(all.first().is_some_and(|report| report.buckets.iter().all(&holds)), "{what}: {all:#?}");
            Ok(())
        })
        .await
    }

    /// Returns the name of the resource's file without its extension, which is also the name of its Secret.
    fn name(&self) -> String {
        format!("migration-{}", self.from.url["http://".len()..].replace(['.', ':'], "-"))
    }
}

fn has_problem(bucket: &BucketMigration, reason: &str) -> bool {
    bucket.problem.as_ref().is_some_and(|problem| problem.reason.word() == reason)
}

async fn create(client: &Client, bucket: &str) {
    client.create_bucket().bucket(bucket).send().await.unwrap();
}

async fn write(client: &Client, bucket: &str, key: &str, text: &str) {
    client.put_object().bucket(bucket).key(key).body(Vec::from(text).into()).send().await.unwrap();
}

async fn remove(client: &Client, bucket: &str, key: &str) {
    client.delete_object().bucket(bucket).key(key).send().await.unwrap();
}

/// Returns the text of the latest version of each key in a small bucket.
async fn contents(client: &Client, bucket: &str) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for object in client.list_objects_v2().bucket(bucket).send().await.unwrap().contents() {
        let key = object.key().unwrap();
        all.insert(key.into(), servers::get(client, bucket, key).await.unwrap());
    }
    all
}
