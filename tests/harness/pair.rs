//! A fixture with two sites, `fra` and `ams`, joined as in the README, and helpers that run commands against them.
pub use crate::harness::objects::{has, put};
use crate::harness::{self, Process, Site, said};
use crate::wait;
use aws_sdk_s3::Client;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

pub struct Pair {
    pub fra: Site,
    pub ams: Site,
    dir: tempfile::TempDir,
}

impl Pair {
    pub async fn start() -> Pair {
        Pair::named(["fra", "ams"]).await
    }

    /// The sites have these names. Their directories are `fra/site` and `ams/site` all the same.
    pub async fn named([first, second]: [&str; 2]) -> Pair {
        let dir = tempfile::tempdir().unwrap();
        let start = async |at: &str, name: &str| {
            fs::create_dir(dir.path().join(at)).unwrap();
            Site::serve(&dir.path().join(at), &["site", "--name", name, "--listen", "127.0.0.1:0"]).await
        };
        let (fra, ams) = tokio::join!(start("fra", first), start("ams", second));
        let pair = Pair { fra, ams, dir };
        pair.join(second);
        pair
    }

    pub fn join(&self, invited: &str) {
        let invitation = self.run("fra", &format!("peer invite {invited}"), 0);
        self.run("ams", last_command(&invitation), 0);
    }

    /// A file in the directory of a site.
    pub fn path(&self, site: &str, file: &str) -> PathBuf {
        self.dir.path().join(site).join("site").join(file)
    }

    /// Runs a command at a site and returns its output, which must end with this exit code.
    #[track_caller]
    pub fn run(&self, site: &str, command: &str, code: i32) -> String {
        let output = self.execute(site, command);
        let said = harness::text(&output);
        assert_eq!(output.status.code(), Some(code), "at {site}: isthmus {command}: {said}");
        said
    }

    /// The output of a command, whatever its exit code.
    pub fn output(&self, site: &str, command: &str) -> String {
        String::from_utf8_lossy(&self.execute(site, command).stdout).into()
    }

    fn execute(&self, site: &str, line: &str) -> Output {
        let mut command = harness::command();
        command.current_dir(self.dir.path()).args(line.split(' ')).env("ISTHMUS_SITE", format!("{site}/site"));
        super::without_panic(command.output().expect("run isthmus"))
    }

    /// The name and text of every manifest at both sites.
    pub fn manifests(&self) -> Vec<(PathBuf, String)> {
        let files = ["fra", "ams"].into_iter().flat_map(|site| harness::files::below(&self.path(site, "rules")));
        files.map(|file| (file.clone(), fs::read_to_string(file).unwrap())).collect()
    }

    /// Edits a manifest, and waits until `status` shows this text.
    pub async fn edit(&self, site: &str, (file, from, to): (&str, &str, &str), shown: &str) {
        harness::rewrite(&self.path(site, file), from, to);
        wait::until(shown, async || self.output(site, "status").contains(shown)).await;
    }

    /// Restarts `fra` with these lines in its store's configuration.
    pub async fn restart_fra(&mut self, store_lines: &str) {
        self.fra.kill().await;
        harness::rewrite(&self.path("fra", "site.yaml"), "\nstore:\n", &format!("\nstore:\n{store_lines}"));
        self.fra = Site::serve(&self.dir.path().join("fra"), &["site"]).await;
    }

    /// Restarts `ams` as two processes, as on Kubernetes, with these lines in its store's configuration. Returns the store.
    pub async fn split_ams(&mut self, store_lines: &str) -> Process {
        self.ams.kill().await;
        let dir = self.path("ams", "");
        said(&dir, "tools certs refs/secrets --trust-domain ams.isthmus.internal --site ams=127.0.0.1", 0);
        let [port] = harness::free_ports();
        harness::rewrite(&dir.join("rules/site.yaml"), "127.0.0.1:9001", &format!("127.0.0.1:{port}"));
        harness::rewrite(
            &dir.join("rules/site.yaml"),
            "apiTlsSecretRef: {name: own-tls}",
            "apiTlsSecretRef: {name: ams}",
        );
        let both = fs::read_to_string(dir.join("site.yaml")).unwrap();
        let (store, replicator) = both.split_at(both.find("rules_dir:").unwrap());
        let api = format!(
            "origin: ams\nadmin_listen: \"127.0.0.1:0\"\napi:\n  listen: \"127.0.0.1:{port}\"\n  tls_dir: refs/secrets/ams/store\n  clients: [\"spiffe://ams.isthmus.internal/site/ams/replicator\"]\n"
        );
        fs::write(dir.join("store.yaml"), format!("{store}{store_lines}{api}")).unwrap();
        fs::write(dir.join("replicator.yaml"), replicator).unwrap();
        let store = harness::spawn(&dir, &["serve", "--only", "store", "--config", "store.yaml"]);
        self.ams.processes[0] = harness::spawn(&dir, &["serve", "--only", "replicator", "--config", "replicator.yaml"]);
        for site in ["ams", "fra"] {
            wait::until("both sites are healthy", async || self.output(site, "status").starts_with("HEALTHY")).await;
        }
        store
    }
}

/// The last command that an output has on a line of its own, without the name of the program.
#[track_caller]
pub fn last_command(output: &str) -> &str {
    let command = output.lines().rev().find_map(|line| line.strip_prefix("isthmus "));
    command.unwrap_or_else(|| panic!("no command on a line of its own: {output}"))
}

/// Creates a bucket without versioning, with one object whose content is its key.
pub async fn create(client: &Client, bucket: &str, key: &str) {
    client.create_bucket().bucket(bucket).send().await.expect("create a bucket");
    put(client, bucket, key).await;
}

/// Waits until an object is present, or absent.
pub async fn until_has(client: &Client, bucket: &str, key: &str, is_present: bool) {
    wait::until(&format!("{bucket}/{key} exists: {is_present}"), async || has(client, bucket, key).await == is_present)
        .await;
}

/// Whether a bucket has versioning, whoever has enabled it.
pub async fn is_versioned(client: &Client, bucket: &str) -> bool {
    let request = client.get_bucket_versioning().bucket(bucket).customize();
    let request = request.mutate_request(|it| _ = it.headers_mut().insert(storage_s3::ACTUAL_VERSIONING, "true"));
    request.send().await.expect("the bucket exists").status.is_some()
}

/// Writes a file of master keys with these names.
pub fn write_keys(file: &Path, names: &[&str]) {
    fs::write(file, names.iter().map(|name| format!("{name}:{}=\n", "A".repeat(43))).collect::<String>()).unwrap();
}

#[track_caller]
pub fn assert_contains(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "expected {part:?} in:\n{output}");
    }
}
