//! Starts and stops the nodes of the demo's store. Each is a real process with its files in a temporary directory.
use crate::demo::BUCKET;
use crate::demo::ports::ReservedPorts;
use crate::demo::sites::{ACCESS_KEY, TRUST_DOMAIN, client, spawn, tail};
use anyhow::{Context, bail};
use aws_sdk_s3::Client;
use isthmus_support::certificate;
use std::path::PathBuf;
use std::time::Duration;
use storage_cluster::admin;
use storage_core::durable;
use storage_core::identity::IdentityFiles;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Child;
use tokio::time::{Instant, sleep, timeout_at};

const SITE: &str = "fra";
/// How long the nodes may take to elect a primary and to catch up.
const READY_MAX: Duration = Duration::from_mins(2);
/// The pause between two probes.
const POLL: Duration = Duration::from_millis(100);

/// One node and its listen addresses.
struct Node {
    dir: PathBuf,
    s3: String,
    admin: String,
    cluster: String,
    child: Child,
}

/// The running nodes. Dropping the value kills them.
pub struct Nodes {
    nodes: Vec<Node>,
    secret_key: String,
    dir: TempDir,
    _ports: ReservedPorts,
}

/// Returns the name of the node at a position in the member list.
pub fn name(node: usize) -> String {
    format!("node{}", node + 1)
}

impl Nodes {
    /// Writes the files that an operator would write, and starts the processes.
    pub fn start(count: usize) -> anyhow::Result<Nodes> {
        let dir = tempfile::Builder::new().prefix("isthmus-demo-").tempdir();
        let dir = dir.context("cannot create a temporary directory")?;
        certificate::make(dir.path(), TRUST_DOMAIN, &[(SITE, &["127.0.0.1"])])?;
        let secret_key = storage_drive::entropy::id().as_simple().to_string();
        durable::write(&dir.path().join("secret-key"), &secret_key, durable::SECRET)?;
        let ports = ReservedPorts::new(count * 4)?;
        let addresses =
            |node: usize| [0, 1, 2, 3].map(|index| format!("127.0.0.1:{}", ports.numbers[node * 4 + index]));
        let member = |node: usize| serde_json::json!({ "name": name(node), "address": addresses(node)[0] });
        let members: Vec<_> = (0..count).map(member).collect();
        let mut nodes = Vec::new();
        for node in 0..count {
            let [cluster, s3, api, admin] = addresses(node);
            let config = serde_json::json!({
                "origin": SITE,
                "store": {
                    "drives": ["drives/0", "drives/1"],
                    "s3_listen": s3,
                    "users": [{ "access_key": ACCESS_KEY, "secret_key_file": "../secret-key" }],
                    "buckets": [{ "name": BUCKET, "versioning": true }],
                },
                "api": {
                    "listen": api,
                    "tls_dir": format!("../{SITE}/store"),
                    "clients": [certificate::spiffe_id(TRUST_DOMAIN, SITE)],
                },
                "cluster": { "node": name(node), "listen": cluster, "members": members },
                "admin_listen": admin,
            });
            let dir = dir.path().join(name(node));
            for drive in ["drives/0", "drives/1"] {
                durable::create_dir_all(&dir.join(drive))?;
            }
            durable::write(&dir.join("store.yaml"), serde_saphyr::to_string(&config)?, durable::SECRET)?;
            nodes.push(Node { child: spawn("store", &dir)?, dir, s3, admin, cluster });
        }
        Ok(Nodes { nodes, secret_key, dir, _ports: ports })
    }

    /// Returns an S3 client for each node.
    pub async fn clients(&self) -> Vec<Client> {
        let mut clients = Vec::new();
        for node in &self.nodes {
            clients.push(client(&format!("http://{}", node.s3), &self.secret_key).await);
        }
        clients
    }

    /// Waits until the readiness probe of every node succeeds.
    pub async fn until_ready(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + READY_MAX;
        loop {
            let mut ready = 0;
            for (index, node) in self.nodes.iter_mut().enumerate() {
                let log = node.dir.join("log");
                if let Some(status) = node.child.try_wait()? {
                    bail!("{} exited with {status}: {}", name(index), tail(&log));
                }
                if matches!(timeout_at(deadline, is_ready(&node.admin)).await, Ok(Ok(true))) {
                    ready += 1;
                } else if Instant::now() >= deadline {
                    bail!("{} is not ready after {}s: {}", name(index), READY_MAX.as_secs(), tail(&log));
                }
            }
            if ready == self.nodes.len() {
                return Ok(());
            }
            sleep(POLL).await;
        }
    }

    /// Returns the position of the primary, after waiting for an election if one is in progress.
    pub async fn primary(&self) -> anyhow::Result<usize> {
        let files = IdentityFiles::in_folder(&self.dir.path().join(SITE).join("store"));
        let deadline = Instant::now() + READY_MAX;
        loop {
            let report = admin::send(&self.nodes[0].cluster, files.clone(), admin::Command::Status).await?;
            match report.nodes.iter().position(|node| Some(&node.name) == report.primary.as_ref()) {
                Some(primary) => return Ok(primary),
                None if Instant::now() > deadline => bail!("{}", report.problems.join("; ")),
                None => sleep(POLL).await,
            }
        }
    }

    /// Kills a node with SIGKILL.
    pub async fn kill(&mut self, node: usize) -> anyhow::Result<()> {
        self.nodes[node].child.kill().await.with_context(|| format!("cannot kill {}", name(node)))
    }

    /// Starts a killed node with its existing drives.
    pub fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        self.nodes[node].child = spawn("store", &self.nodes[node].dir)?;
        Ok(())
    }

    /// Prints how to reach the nodes, and waits for Ctrl-C.
    pub async fn keep(&self) -> anyhow::Result<()> {
        say!("bucket {BUCKET}  access key {ACCESS_KEY}  secret key {}", self.secret_key);
        for (index, node) in self.nodes.iter().enumerate() {
            let config = node.dir.join("store.yaml");
            say!("{}: http://{}  isthmus storage nodes --site {}", name(index), node.s3, config.display());
        }
        say!("Press Ctrl-C to stop the nodes and remove {}", self.dir.path().display());
        crate::demo::until_ended().await
    }

    /// Kills the nodes. Their directory is removed if the demo succeeded (`is_clean`), and is otherwise kept.
    pub async fn stop(mut self, is_clean: bool) -> anyhow::Result<()> {
        for node in 0..self.nodes.len() {
            self.kill(node).await?;
        }
        if !is_clean {
            let dir = self.dir.keep();
            eprintln!("The demo failed. The nodes' drives and logs are kept in {}", dir.display());
        }
        Ok(())
    }
}

async fn is_ready(admin: &str) -> std::io::Result<bool> {
    let mut stream = TcpStream::connect(admin).await?;
    stream.write_all(b"GET /readyz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response.starts_with("HTTP/1.1 200"))
}
