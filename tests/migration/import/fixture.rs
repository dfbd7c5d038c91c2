//! A site with the rule `import`, which reads one bucket of the Peer `old`.
use crate::harness::servers::{Endpoint, Proxy, Seen, TIMEOUT, get, isthmus, read, set_versioning, unique};
use crate::harness::{self, Site};
use aws_sdk_s3::Client;
use std::fs;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The name of the local bucket.
pub const LOCAL: &str = "copy";
pub const SCANS: &str = "{scanInterval: 1s, events: Disabled}";

pub struct Fixture {
    pub site: Site,
    pub local: Client,
    pub source: Client,
    /// The name of the source bucket.
    pub bucket: String,
    _root: TempDir,
}

impl Fixture {
    /// Creates both buckets, and starts the site without the Peer and the rule.
    pub async fn start(server: &Endpoint, is_versioned: bool) -> Fixture {
        let root = tempfile::tempdir().unwrap();
        let site = Site::with_buckets(root.path(), "fra", "");
        fs::write(site.dir.join("keys"), "one:MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=\n").unwrap();
        harness::rewrite(&site.dir.join("site.yaml"), "store:\n", "store:\n  encryption_keys_file: keys\n");
        site.start().await;
        let (local, source, bucket) = (site.access().client().await, server.client().await, unique("import"));
        for (client, bucket) in [(&local, LOCAL), (&source, bucket.as_str())] {
            client.create_bucket().bucket(bucket).send().await.unwrap();
            if is_versioned {
                set_versioning(client, bucket, true).await;
            }
        }
        Fixture { site, local, source, bucket, _root: root }
    }

    pub fn peer(&self, endpoint: &Endpoint, changes: &str) {
        harness::files::write_credentials(&self.site.dir, "old", &endpoint.access_key, &endpoint.secret_key);
        let s3 = format!("endpoint: '{}', credentialsSecretRef: {{name: old}}, changes: {changes}", endpoint.url);
        let probe = "probe: {interval: 2s, timeout: 1900ms, failureThreshold: 2}";
        self.site.document(
            "peer",
            &format!("kind: Peer\nmetadata: {{name: old}}\nspec: {{type: S3, s3: {{{s3}, {probe}}}}}\n"),
        );
    }

    pub fn rule(&self, more: &str) {
        let spec =
            format!("siteRef: {{name: fra}}, bucket: {LOCAL}, source: {{peer: old, bucket: {}}}, {more}", self.bucket);
        self.site.document("rule", &format!("kind: ReplicationRule\nmetadata: {{name: import}}\nspec: {{{spec}}}\n"));
    }

    /// Runs a command, and returns its exit code and output.
    pub async fn run(&self, line: &str) -> (i32, String) {
        let args: Vec<_> = line.split(' ').chain(["--site", "./admin.sock"]).collect();
        isthmus(&self.site.dir, &self.site.access(), &args).await
    }

    pub async fn condition(&self, reason: &str) {
        self.site
            .shows("import", reason, |link| link.conditions.iter().any(|found| found.reason.word() == reason))
            .await;
    }

    /// Waits until a local key reads as this text, or as absent.
    pub async fn holds(&self, key: &str, text: Option<&str>) {
        let since = Instant::now();
        while get(&self.local, LOCAL, key).await.as_deref() != text {
            self.pause(since, &format!("{key} is not {text:?}")).await;
        }
    }

    /// Waits until `isthmus rule verify` succeeds, and checks that clients then see the same history apart from version IDs.
    pub async fn assert_same(&self) {
        let since = Instant::now();
        while let (1.., output) = self.run("rule verify import").await {
            self.pause(since, &output).await;
        }
        let mut both = [read(&self.source, &self.bucket).await, read(&self.local, LOCAL).await];
        for key in both.iter_mut().flat_map(|keys| keys.values_mut()) {
            key.objects.iter_mut().for_each(|object| object.source_id.clear());
        }
        assert_eq!(both[0], both[1]);
    }

    async fn pause(&self, since: Instant, why: &str) {
        assert!(since.elapsed() < TIMEOUT, "{why}\n{}", self.run("status").await.1);
        tokio::time::sleep(Duration::from_millis(100).max(since.elapsed() / 5)).await;
    }
}

/// Writes a key, or deletes it for `None`.
pub async fn write(client: &Client, bucket: &str, key: &str, text: Option<&str>) {
    match text {
        Some(text) => drop(
            client.put_object().bucket(bucket).key(key).body(text.as_bytes().to_vec().into()).send().await.unwrap(),
        ),
        None => drop(client.delete_object().bucket(bucket).key(key).send().await.unwrap()),
    }
}

/// Whether a request reads the data of an object.
pub fn is_download(request: &Seen) -> bool {
    let is_about_data = !["tagging", "retention", "legal-hold", "attributes"].iter().any(|name| request.has(name));
    request.method == "GET" && request.path.trim_matches('/').contains('/') && is_about_data
}

/// Counts the downloads whose path contains `part`.
pub fn downloads(proxy: &Proxy, part: &str) -> usize {
    proxy.seen().iter().filter(|request| is_download(request) && request.path.contains(part)).count()
}
