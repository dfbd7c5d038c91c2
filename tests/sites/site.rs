//! [`Site`]: the files and processes of one site, with its CLI and an S3 client. Its ports stay the same across restarts.
use super::{ACCESS_KEY, SECRET_KEY};
use crate::own_site::pair;
use crate::process::{self, Process, files, free_ports, http};
use crate::wait;
use anyhow::{Context, Result, ensure};
use aws_sdk_s3::Client;
use isthmus::certificate;
use isthmus::cli::socket;
use isthmus::report::site_replication::{MemberReport, SiteReplicationReport};
use isthmus::setup::{NewSite, documents};
use serde_json::{Value as Json, json};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The processes of a site.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// One process with one drive, configured by `site.yaml`.
    OneProcess,
    /// A replicator and a store, configured by `replicator.yaml` and `store.yaml`.
    SeparateRoles,
    /// Four nodes, each in its own directory. The primary runs the replicator.
    FourNodes,
}

pub struct Site {
    pub name: &'static str,
    /// The URL of the S3 endpoint. On several nodes, it and the ports are those of the first.
    pub endpoint: String,
    /// A client of the first user, with the SDK's default retries.
    pub s3: Client,
    pub s3_port: u16,
    pub admin_port: u16,
    pub peer_port: u16,
    /// The first one has the admin socket.
    pub processes: Vec<Process>,
}

impl std::ops::Deref for Site {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.processes[0]
    }
}

fn local(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

/// Writes the directory that `isthmus serve DIR --encryption` creates.
fn one_process(dir: &Path, name: &str, [s3, peer, admin]: [u16; 3]) -> Vec<Process> {
    let site = NewSite {
        dir: dir.into(),
        name: name.into(),
        drives: vec!["drives/0".into()],
        s3_listen: local(s3),
        peer_listen: local(peer),
        admin_listen: local(admin),
        host: "127.0.0.1".into(),
        access_key: ACCESS_KEY.into(),
        secret_key: SECRET_KEY.into(),
        buckets: Vec::new(),
    };
    site.write().expect("write a site");
    fs::create_dir_all(dir.join("drives/0")).expect("create a drive");
    files::write(&dir.join("keys"), format!("first:{name}{}=\n", "A".repeat(40)));
    process::rewrite(&dir.join("site.yaml"), "\nstore:\n", "\nstore:\n  encryption_keys_file: keys\n");
    vec![Process::new(dir, &["serve", "--config", "site.yaml"])]
}

fn separate_roles(dir: &Path, name: &str, ports: [u16; 3]) -> Vec<Process> {
    one_process(dir, name, ports);
    let domain = documents::trust_domain(name);
    certificate::make(&dir.join("refs/secrets"), &domain, &[(name, &["127.0.0.1"][..])]).expect("create certificates");
    let [port] = free_ports();
    let resource = dir.join("rules/site.yaml");
    process::rewrite(&resource, "127.0.0.1:9001", &local(port).to_string());
    process::rewrite(&resource, "apiTlsSecretRef: {name: own-tls}", &format!("apiTlsSecretRef: {{name: {name}}}"));
    let both = fs::read_to_string(dir.join("site.yaml")).expect("read the configuration");
    let (store, replicator) = both.split_at(both.find("rules_dir:").expect("the replicator's keys"));
    let clients = [certificate::spiffe_id(&domain, name)];
    let api = json!({"listen": local(port), "tls_dir": format!("refs/secrets/{name}/store"), "clients": clients});
    files::write(
        &dir.join("store.yaml"),
        format!("{store}origin: {name}\nadmin_listen: \"127.0.0.1:0\"\napi: {api}\n"),
    );
    files::write(&dir.join("replicator.yaml"), replicator);
    ["replicator", "store"].map(|role| Process::new(dir, &[role, "--config", &format!("{role}.yaml")])).into()
}

/// Has each node create its directory, and then gives it ports that no other test can take.
async fn four_nodes(root: &Path, name: &str, first_ports: [u16; 3]) -> Vec<Process> {
    let members = free_ports::<4>().map(|port| local(port).to_string()).join(",");
    let mut nodes = Vec::new();
    for number in 1..=4 {
        let (dir, options, ports) = match number {
            1 => (name.to_owned(), format!("--encryption --nodes {members}"), first_ports),
            _ => (format!("{name}{number}"), format!("--token-file {name}.token --node node{number}"), free_ports()),
        };
        let node = Process::new(&root.join(&dir), &["serve", &dir]);
        let node = node.working_in(root).logging_to(root.join(format!("{dir}.log")));
        node.set("ISTHMUS_SECRET_KEY", SECRET_KEY);
        node.spawn_with(&Vec::from_iter(options.split(' ').chain(["--listen", "127.0.0.1:0"])));
        node.until_logged("python3 -c").await;
        node.kill().await;
        if number == 1 {
            let token = process::isthmus(root, &["serve", name, "--print-token"]).stdout;
            files::write(&root.join(format!("{name}.token")), token);
        }
        let [s3, peer, admin] = ports;
        let [probes, console] = free_ports();
        move_port(&node.dir, "store.yaml", "s3_listen", s3);
        move_port(&node.dir, "store.yaml", "admin_listen", probes);
        move_port(&node.dir, "store.yaml", "console", console);
        move_port(&node.dir, "replicator.yaml", "peer_listen", peer);
        move_port(&node.dir, "replicator.yaml", "admin_listen", admin);
        nodes.push(node);
    }
    nodes
}

/// Replaces the first address after `key`, in this file and in the Site resource.
fn move_port(dir: &Path, file: &str, key: &str, port: u16) {
    let text = fs::read_to_string(dir.join(file)).expect(file);
    let pattern = regex::Regex::new(&format!(r"(?s){key}.*?(127\.0\.0\.1:\d+)")).expect("a valid pattern");
    let address = pattern.captures(&text).expect(key)[1].to_owned();
    for path in [dir.join(file), dir.join("rules/site.yaml")] {
        if let Ok(text) = fs::read_to_string(&path) {
            files::write(&path, text.replace(&address, &local(port).to_string()));
        }
    }
}

/// Starting and stopping.
impl Site {
    pub(super) async fn create(root: &Path, name: &'static str, layout: Layout) -> Site {
        let ports: [u16; 3] = free_ports();
        let processes = match layout {
            Layout::OneProcess => one_process(&root.join(name), name, ports),
            Layout::SeparateRoles => separate_roles(&root.join(name), name, ports),
            Layout::FourNodes => four_nodes(root, name, ports).await,
        };
        let processes = processes.into_iter().map(Process::with_short_polls).collect();
        let [s3_port, peer_port, admin_port] = ports;
        let endpoint = format!("http://{}", local(s3_port));
        let s3 = http::s3_client(&endpoint, ACCESS_KEY, SECRET_KEY, None);
        Site { name, endpoint, s3, s3_port, admin_port, peer_port, processes }
    }

    /// Starts the processes that do not run, and waits until the admin socket and the S3 endpoint answer.
    pub async fn start(&self) {
        self.processes.iter().filter(|process| !process.is_running()).for_each(Process::spawn);
        self.eventually(async || {
            self.status().await?;
            http::send(local(self.admin_port), "GET /livez", "").await?;
            let status = http::send(local(self.s3_port), "GET /minio/health/live", "").await?.status;
            ensure!(status == 200, "the S3 endpoint answers {status}");
            Ok(())
        })
        .await;
    }

    /// Ends all processes with `kill -9`.
    pub async fn kill(&self) {
        futures::future::join_all(self.processes.iter().map(Process::kill)).await;
    }

    pub async fn restart(&self) {
        self.kill().await;
        self.start().await;
    }

    /// Kills the site, and erases its drives, its journal and its record of an earlier start.
    pub async fn wipe(&self) {
        self.kill().await;
        let entries = |dir: &Path| Vec::from_iter(fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()));
        for process in &self.processes {
            for drive in entries(&process.dir.join("drives")) {
                fs::remove_dir_all(&drive).and_then(|()| fs::create_dir(&drive)).expect("erase a drive");
            }
            for file in entries(&process.dir)
                .iter()
                .filter(|it| ["journal.sqlite", ".started"].iter().any(|part| it.to_string_lossy().contains(part)))
            {
                fs::remove_file(file).expect("erase the journal");
            }
        }
    }
}

/// Commands and resources.
impl Site {
    /// Runs a command whose arguments are separated by spaces, and returns its exit code and output.
    pub async fn try_run(&self, line: &str) -> (i32, String) {
        let output = self.cli(&Vec::from_iter(line.split(' '))).await;
        (output.status.code().unwrap_or(-1), process::text(&output))
    }

    /// Runs a command that must end with this exit code, and returns its output.
    pub async fn run(&self, line: &str, code: i32) -> String {
        let (ended, text) = self.try_run(line).await;
        assert_eq!(ended, code, "at {}: isthmus {line}\n{text}", self.name);
        text
    }

    pub async fn until_succeeds(&self, line: &str) -> String {
        wait::eventually(async || {
            let (code, text) = self.try_run(line).await;
            ensure!(code == 0, "at {}: isthmus {line}: exit code {code}\n{text}", self.name);
            Ok(text)
        })
        .await
    }

    /// Repeats a command until its output has all these parts.
    pub async fn until_prints(&self, line: &str, parts: &[&str]) -> String {
        wait::eventually(async || {
            let (_, text) = self.try_run(line).await;
            let has_all = parts.iter().all(|part| text.contains(part));
            ensure!(has_all, "at {}: isthmus {line} does not print {parts:?}\n{text}", self.name);
            Ok(text)
        })
        .await
    }

    /// Waits until `isthmus status` exits with 1, and names this cause.
    pub async fn until_degraded(&self, cause: &str) {
        wait::eventually(async || {
            let (code, text) = self.try_run("status").await;
            ensure!(
                code == 1 && text.contains(cause),
                "at {}: expected {cause:?}; exit code {code}\n{text}",
                self.name
            );
            Ok(())
        })
        .await;
    }

    /// Waits until the metrics at the admin port have all these parts.
    pub async fn until_metrics(&self, parts: &[&str]) {
        wait::eventually(async || {
            let text = http::send(local(self.admin_port), "GET /metrics", "").await?.text();
            ensure!(parts.iter().all(|part| text.contains(part)), "at {}: expected {parts:?} in\n{text}", self.name);
            Ok(())
        })
        .await;
    }

    fn resource_file(&self, kind: &str, name: &str) -> PathBuf {
        self.dir.join(format!("rules/{kind}-{name}.yaml"))
    }

    /// Creates or replaces a resource atomically.
    pub fn write_resource(&self, kind: &str, name: &str, spec: Json) {
        let draft = self.dir.join("draft");
        files::write(&draft, format!("{}\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {spec}\n", files::API));
        fs::rename(draft, self.resource_file(kind, name)).expect("rename a resource");
    }

    pub fn remove_resource(&self, kind: &str, name: &str) {
        fs::remove_file(self.resource_file(kind, name)).expect("remove a resource");
    }

    /// Writes the SiteReplication `all`, which shares everything with these peers unless `fields` say otherwise.
    pub fn share(&self, peers: &[&str], fields: Json) {
        let peers = Vec::from_iter(peers.iter().map(|name| json!({"name": name})));
        let mut spec =
            json!({"siteRef": {"name": self.name}, "peers": peers, "settings": "Enabled", "accounts": "Enabled"});
        spec.as_object_mut().expect("a map").extend(fields.as_object().expect("a map").clone());
        self.write_resource("SiteReplication", "all", spec);
    }

    /// Returns the report after a new exchange with each member.
    pub async fn replication(&self) -> Result<SiteReplicationReport> {
        socket::get(&self.socket(), "/site-replication?fresh=true").await
    }

    pub async fn until_member(&self, peer: &str, holds: impl Fn(&MemberReport) -> bool) -> MemberReport {
        wait::eventually(async || {
            let report = self.replication().await?;
            let member = report.member(peer).with_context(|| format!("{peer} is not a member at {}", self.name))?;
            ensure!(holds(member), "at {}: {member:#?}", self.name);
            Ok(member.clone())
        })
        .await
    }

    /// Waits until the site has members, and the same buckets, settings and accounts as each.
    pub async fn until_in_sync(&self) {
        wait::eventually(async || {
            let members = self.replication().await?.members;
            let is_in_sync = !members.is_empty() && members.iter().all(MemberReport::is_in_sync);
            ensure!(is_in_sync, "at {}: {members:#?}", self.name);
            Ok(())
        })
        .await;
    }
}

/// Buckets and objects.
impl Site {
    pub fn client(&self, access_key: &str, secret_key: &str) -> Client {
        http::s3_client(&self.endpoint, access_key, secret_key, None)
    }

    pub async fn create_bucket(&self, bucket: &str) {
        self.s3.create_bucket().bucket(bucket).send().await.expect(bucket);
    }

    /// Begins a request on a connection that it wants to keep, and waits until the site asks for its body.
    pub async fn begin(&self, line: &str, body_bytes: usize) -> TcpStream {
        let mut stream = TcpStream::connect(("127.0.0.1", self.s3_port)).await.unwrap();
        let head = format!(
            "{line} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {body_bytes}\r\nExpect: 100-continue\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut answer = [0; 25];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&answer), "HTTP/1.1 100 Continue\r\n\r\n");
        stream
    }

    pub async fn allow_anybody(&self, bucket: &str) {
        let objects = format!("arn:aws:s3:::{bucket}/*");
        let statement = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": objects});
        let policy = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
        self.s3.put_bucket_policy().bucket(bucket).policy(policy).send().await.unwrap();
    }

    pub async fn has_bucket(&self, bucket: &str) -> bool {
        self.s3.head_bucket().bucket(bucket).send().await.is_ok()
    }

    pub async fn until_bucket(&self, bucket: &str, is_present: bool) {
        let what = format!("bucket {bucket} exists at {}: {is_present}", self.name);
        wait::until(&what, async || self.has_bucket(bucket).await == is_present).await;
    }

    /// Writes an object whose content is its key, and returns its version ID.
    pub async fn put(&self, bucket: &str, key: &str) -> Option<String> {
        pair::put(&self.s3, bucket, key).await
    }

    pub async fn has(&self, bucket: &str, key: &str) -> bool {
        pair::has(&self.s3, bucket, key).await
    }

    pub async fn until_has(&self, bucket: &str, key: &str) {
        wait::until(&format!("{bucket}/{key} exists at {}", self.name), async || self.has(bucket, key).await).await;
    }

    /// Lists the first 1,000 keys of a bucket.
    pub async fn keys(&self, bucket: &str) -> Vec<String> {
        let page = self.s3.list_objects_v2().bucket(bucket).send().await.expect(bucket);
        page.contents().iter().filter_map(|object| object.key.clone()).collect()
    }

    /// Permanently deletes the first 1,000 versions of a bucket.
    pub async fn purge(&self, bucket: &str) {
        let page = self.s3.list_object_versions().bucket(bucket).send().await.expect(bucket);
        let markers = page.delete_markers().iter().map(|it| (it.key.clone(), it.version_id.clone()));
        for (key, id) in page.versions().iter().map(|it| (it.key.clone(), it.version_id.clone())).chain(markers) {
            self.s3.delete_object().bucket(bucket).set_key(key).set_version_id(id).send().await.expect(bucket);
        }
    }
}
