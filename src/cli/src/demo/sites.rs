//! Starts and stops the demo's three sites. Each is a real process, with its certificates, configuration and resources
//! in a temporary directory.
use super::ports::ReservedPorts;
use super::{BUCKET, CONVERGE};
use crate::shared::client::{api, call};
use anyhow::{Context, bail};
use aws_sdk_s3::Client;
use aws_sdk_s3::config::{BehaviorVersion, Credentials, Region};
use isthmus_config::setup::documents;
use isthmus_report::SiteReport;
use isthmus_support::certificate;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use storage_core::durable;
use tempfile::TempDir;
use tokio::process::{Child, Command};

const NAMES: [&str; 3] = ["fra", "ams", "waw"];
pub(super) const TRUST_DOMAIN: &str = "demo.isthmus.dev";
/// Drives of each site: EC 4+4.
const DRIVES: usize = 8;
/// Longest time a site may take to start.
const START: Duration = Duration::from_secs(20);
pub(super) const ACCESS_KEY: &str = "demo";

/// A running site, and how to reach it.
#[derive(Clone)]
pub struct Site {
    pub name: String,
    pub dir: PathBuf,
    pub endpoint: String,
    /// The URL of the site's status page.
    pub page: String,
    pub secret_key: String,
    pub client: Client,
}

impl Site {
    /// The status of the site's process.
    pub async fn status(&self) -> anyhow::Result<SiteReport> {
        call(&self.dir.join("admin.sock"), api::GET_STATUS).read().await
    }

    /// Runs a subcommand of `isthmus NOUN` at the site.
    pub(super) async fn run(&self, noun: &str, arguments: &[&str]) -> anyhow::Result<()> {
        let mut command = Command::new(std::env::current_exe().context("cannot find the isthmus executable")?);
        let output = command.arg(noun).args(arguments).arg("--site").arg(self.dir.join("admin.sock")).output().await?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        anyhow::ensure!(output.status.success(), "isthmus {noun} {}: {}", arguments.join(" "), text.trim());
        Ok(())
    }
}

/// The demo's three running sites.
pub struct Sites {
    dir: TempDir,
    sites: Vec<Site>,
    children: Vec<Option<Child>>,
    _ports: ReservedPorts,
    /// Name of the site that is down, while one is.
    away: Arc<Mutex<Option<String>>>,
}

impl Sites {
    /// Writes the sites' configuration files, starts their processes and waits until each is ready.
    ///
    /// # Errors
    /// Fails if a process does not start. The message names its log file.
    pub async fn start() -> anyhow::Result<Sites> {
        let dir = tempfile::Builder::new().prefix("isthmus-demo-").tempdir();
        let dir = dir.context("cannot create a temporary directory")?;
        let loopback: &[&str] = &["127.0.0.1", "localhost"];
        certificate::make(dir.path(), TRUST_DOMAIN, &NAMES.map(|n| (n, loopback)))
            .context("cannot generate certificates")?;
        let ports = ReservedPorts::new(NAMES.len() * 3)?;
        let mut sites = Vec::new();
        for (i, name) in NAMES.iter().enumerate() {
            let port = |j: usize| ports.numbers[i * 3 + j];
            let secret = storage_drive::entropy::id().as_simple().to_string();
            write_site(dir.path(), name, &ports.numbers, i, &secret)
                .with_context(|| format!("cannot write the files of site {name}"))?;
            let endpoint = format!("http://127.0.0.1:{}", port(0));
            let client = client(&endpoint, &secret).await;
            let (name, dir, page) = ((*name).into(), dir.path().join(name), format!("http://127.0.0.1:{}/", port(2)));
            sites.push(Site { name, dir, endpoint, page, secret_key: secret, client });
        }
        let children = sites.iter().map(|site| spawn("site", &site.dir).map(Some)).collect::<anyhow::Result<_>>()?;
        let mut started = Sites { dir, children, sites, _ports: ports, away: Arc::default() };
        for i in 0..started.sites.len() {
            started.until_ready(i).await?;
        }

        // Buckets that are written at two sites before their links have started count as unrelated.
        started.until_drained(CONVERGE).await?;
        Ok(started)
    }

    pub fn all(&self) -> &[Site] {
        &self.sites
    }

    /// Returns the site that the demo kills and restarts.
    pub fn last(&self) -> &Site {
        &self.sites[self.sites.len() - 1]
    }

    /// Returns a shared handle to the name of the site that is currently down, if any.
    pub fn away(&self) -> Arc<Mutex<Option<String>>> {
        self.away.clone()
    }

    /// Kills the last site with SIGKILL.
    ///
    /// # Errors
    /// Fails if the site's process is not running.
    pub async fn kill_last(&mut self) -> anyhow::Result<()> {
        let last = self.sites.len() - 1;
        *self.away.lock().expect("no panic while held") = Some(self.sites[last].name.clone());
        let mut child = self.children[last].take().context("the site to kill is not running")?;
        child.kill().await.context("cannot kill the site")
    }

    /// Restarts the killed site with its existing drives and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the site does not become ready.
    pub async fn restart_last(&mut self) -> anyhow::Result<()> {
        let last = self.sites.len() - 1;
        self.children[last] = Some(spawn("site", &self.sites[last].dir)?);
        self.until_ready(last).await
    }

    /// Waits until no link of any site has anything left to send.
    ///
    /// # Errors
    /// Fails after the timeout, and prints the status of the sites that still have a backlog.
    pub async fn until_drained(&self, patience: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + patience;
        let mut quiet = 0;
        loop {
            let mut waiting = Vec::new();
            for site in &self.sites {
                match site.status().await {
                    Ok(report) if is_idle(&report) => {}
                    Ok(report) => waiting.push(crate::status::text(&report)),
                    Err(e) => waiting.push(format!("{}: {e:#}", site.name)),
                }
            }
            // A version that was just applied may not be in the site's own feed yet, so ask three times.
            quiet = if waiting.is_empty() { quiet + 1 } else { 0 };
            if quiet >= 3 {
                *self.away.lock().expect("no panic while held") = None;
                return Ok(());
            }
            if Instant::now() > deadline {
                waiting
                    .iter()
                    .flat_map(|status| status.lines())
                    .for_each(|line| crate::shared::output::error(format_args!("{line}")));
                bail!("replication did not finish within {}s; see the status above", patience.as_secs());
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }

    /// Stops the sites with SIGTERM. Their directory is removed if the demo succeeded (`is_clean`), and is otherwise
    /// kept for debugging.
    ///
    /// # Errors
    /// When a process cannot be waited for.
    pub async fn stop(mut self, is_clean: bool) -> anyhow::Result<()> {
        for child in self.children.iter_mut().flatten() {
            if let Some(id) = child.id() {
                // Only SIGTERM stops a site gracefully, and `kill` exists on every system.
                Command::new("kill").arg("-TERM").arg(id.to_string()).status().await.context("cannot send SIGTERM")?;
            }
        }
        for child in self.children.iter_mut().flatten() {
            if tokio::time::timeout(isthmus_support::shutdown::DEADLINE, child.wait()).await.is_err() {
                child.kill().await.context("cannot kill a site that did not stop")?;
            }
        }
        if !is_clean {
            eprintln!("The demo failed. The sites' drives and logs are kept in {}", self.dir.keep().display());
        }
        Ok(())
    }

    /// Leaves the sites running until Ctrl-C and prints how to reach them.
    ///
    /// # Errors
    /// Fails if the Ctrl-C handler cannot be installed or a site's process cannot be stopped.
    pub async fn keep(self, is_clean: bool) -> anyhow::Result<()> {
        for Site { name, dir, endpoint, page, secret_key, .. } in &self.sites {
            say!("\nsite {name}: {endpoint}  access key {ACCESS_KEY}  secret key {secret_key}\n  status page {page}");
            let access = crate::serve::site::lines::Access { endpoint, access_key: ACCESS_KEY, secret_key, ca: None };
            access.lines(name).iter().for_each(|line| say!("  {line}"));
            say!("  isthmus status --site {}", dir.join("admin.sock").display());
        }
        say!("Press Ctrl-C to stop the sites and remove {}", self.dir.path().display());
        super::until_ended().await?;
        self.stop(is_clean).await
    }

    async fn until_ready(&mut self, i: usize) -> anyhow::Result<()> {
        let deadline = Instant::now() + START;
        loop {
            let site = &self.sites[i];
            if site.status().await.is_ok() {
                return Ok(());
            }
            let child = self.children[i].as_mut().context("the site is not running")?;
            if let Some(status) = child.try_wait()? {
                bail!("site {} exited with {status}: {}", site.name, tail(&site.dir.join("log")));
            }
            if Instant::now() > deadline {
                bail!("site {} is not ready after {}s: {}", site.name, START.as_secs(), tail(&site.dir.join("log")));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Whether a site has started its links, reaches all peers, and has nothing left to send.
fn is_idle(report: &SiteReport) -> bool {
    !report.links.is_empty() && report.is_drained() && report.peers.iter().all(|peer| peer.is_up)
}

pub(super) async fn client(endpoint: &str, secret: &str) -> Client {
    let shared = aws_config::defaults(BehaviorVersion::latest())
        .http_client(aws_smithy_http_client::Builder::new().build_http())
        .region(Region::new("us-east-1"))
        .credentials_provider(Credentials::new(ACCESS_KEY, secret, None, None, "demo"))
        .endpoint_url(endpoint)
        .load()
        .await;
    Client::from_conf(aws_sdk_s3::config::Builder::from(&shared).force_path_style(true).build())
}

/// Writes the files that an operator would write: site.yaml, the secret key, and a directory of resources.
fn write_site(root: &Path, name: &str, ports: &[u16], i: usize, secret: &str) -> anyhow::Result<()> {
    let dir = root.join(name);
    let rules = dir.join("rules");
    durable::create_dir_all(&rules)?;
    durable::write(&dir.join("secret-key"), secret, durable::SECRET)?;
    let drives: Vec<String> = (0..DRIVES).map(|d| format!("drives/{d}")).collect();
    let site = format!(
        "store:\n  drives: [{}]\n  s3_listen: \"127.0.0.1:{}\"\n  users:\n    - {{access_key: {ACCESS_KEY}, secret_key_file: secret-key}}\n  buckets:\n    - {{name: {BUCKET}, versioning: true}}\nrules_dir: rules\nrefs_dir: refs\njournal: journal.sqlite\npeer_listen: \"127.0.0.1:{}\"\nadmin_listen: \"127.0.0.1:{}\"\n",
        drives.join(", "),
        ports[i * 3],
        ports[i * 3 + 1],
        ports[i * 3 + 2],
    );
    durable::write(&dir.join("site.yaml"), site, durable::SECRET)?;
    let own = dir.join("refs/secrets/own-tls");
    durable::create_dir_all(&own)?;
    for file in ["tls.crt", "tls.key", "ca.crt"] {
        durable::write(&own.join(file), std::fs::read(dir.join(file))?, durable::SECRET)?;
    }
    let endpoint = documents::endpoint("127.0.0.1", ports[i * 3 + 1]);
    durable::write(&rules.join("site.yaml"), documents::site(name, TRUST_DOMAIN, &endpoint), durable::SECRET)?;
    let mut destinations = String::new();
    for (j, peer) in NAMES.iter().enumerate().filter(|(j, _)| *j != i) {
        let file = rules.join(format!("peer-{peer}.yaml"));
        durable::write(&file, peer_document(peer, ports[j * 3 + 1]), durable::SECRET)?;
        destinations += &format!("    - {{peer: {peer}}}\n");
    }
    let rule = format!(
        "apiVersion: replication.isthmus.dev/v1alpha1\nkind: ReplicationRule\nmetadata: {{name: {BUCKET}}}\nspec:\n  siteRef: {{name: {name}}}\n  bucket: {BUCKET}\n  mode: ActiveActive\n  destinations:\n{destinations}  recoveryPointObjective: 15m\n"
    );
    durable::write(&rules.join("rule.yaml"), rule, durable::SECRET)?;
    Ok(())
}

fn peer_document(name: &str, port: u16) -> String {
    format!(
        "apiVersion: replication.isthmus.dev/v1alpha1\nkind: Peer\nmetadata: {{name: {name}}}\nspec:\n  type: Replicator\n  replicator:\n    siteID: {name}\n    endpoint: \"https://127.0.0.1:{port}\"\n    tls:\n      caRef: {{kind: Secret, name: own-tls}}\n      identities: [\"spiffe://{TRUST_DOMAIN}/site/{name}/replicator\"]\n    inbound:\n      - {{bucket: {BUCKET}, origins: [\"*\"]}}\n"
    )
}

/// Starts a process with the configuration `ROLE.yaml` in `dir`, where it also logs.
pub(super) fn spawn(role: &str, dir: &Path) -> anyhow::Result<Child> {
    let log = std::fs::OpenOptions::new().create(true).append(true).open(dir.join("log"))?;
    let only: &[&str] = if role == "site" { &[] } else { &["--only", role] };
    Command::new(std::env::current_exe().context("cannot find the isthmus executable")?)
        .arg("serve")
        .args(only)
        .arg("--config")
        .arg(dir.join(format!("{role}.yaml")))
        .stdin(std::process::Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot start the {role} in {}", dir.display()))
}

/// The last lines of a log.
pub(super) fn tail(path: &Path) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(5)..].join(" | ")
}
