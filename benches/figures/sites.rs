//! Starts and stops real `isthmus serve` processes, with their certificates, configuration and resources in one
//! directory. With two sites, the first replicates to the second.
use crate::Args;
use crate::client::Server;
use anyhow::{Context, bail};
use isthmus_support::certificate;
use std::fs::{File, Permissions, create_dir_all, set_permissions, write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};

pub const ACCESS_KEY: &str = "figures";
pub const BUCKET: &str = "figures";
pub const SECRET_KEY: &str = "a-secret-for-measuring-only";
const TRUST_DOMAIN: &str = "figures.isthmus.dev";
pub const API: &str = "apiVersion: replication.isthmus.dev/v1alpha1";
/// Longest time a site may take to start, and to stop.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Which sites replicate to which.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Topology {
    /// The first site replicates to the second.
    OneWay,
    /// The same with a recovery window at each site, and therefore in commit order.
    OneWayWithWindow,
    /// Every site replicates to every other. Permanent deletes replicate too.
    Mesh,
    /// The same with a recovery window, and therefore in commit order.
    MeshWithWindow,
}

/// One running site.
#[derive(Clone)]
pub struct Site {
    pub server: Server,
    pub admin: SocketAddr,
    peer: SocketAddr,
    child: Rc<std::cell::RefCell<Option<Child>>>,
}

/// Starts a site per name below `dir` and waits until all are ready.
///
/// # Errors
/// A process that does not become ready; its log is quoted.
pub async fn start(args: &Args, dir: &Path, names: &[&str]) -> anyhow::Result<Vec<Site>> {
    start_with(args, dir, names, "").await
}

/// The same with the README's recovery window, which a single site gets too.
pub async fn start_with_window(args: &Args, dir: &Path, names: &[&str]) -> anyhow::Result<Vec<Site>> {
    let sites = launch(args, dir, names, "", Topology::OneWayWithWindow).await?;
    for name in names {
        until_window_applies(&args.program, &dir.join(name)).await?;
    }
    Ok(sites)
}

async fn until_window_applies(program: &Path, site: &Path) -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        let history = Command::new(program).args(["bucket", "restore", BUCKET, "--site"]).arg(site).output().await?;
        if history.status.success() && history.stdout.starts_with(b"HISTORY") {
            return Ok(());
        }
        if started.elapsed() > TIMEOUT {
            bail!("the bucket has no recovery window: {history:?}");
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Like [`start`], with one more line in the section `store` of each configuration.
pub async fn start_with(args: &Args, dir: &Path, names: &[&str], line: &str) -> anyhow::Result<Vec<Site>> {
    launch(args, dir, names, line, Topology::OneWay).await
}

/// Starts sites that all replicate to each other, including permanent deletes.
pub async fn start_mesh(args: &Args, dir: &Path, names: &[&str], has_window: bool) -> anyhow::Result<Vec<Site>> {
    launch(args, dir, names, "", if has_window { Topology::MeshWithWindow } else { Topology::Mesh }).await
}

async fn launch(args: &Args, dir: &Path, names: &[&str], line: &str, topology: Topology) -> anyhow::Result<Vec<Site>> {
    let hosts: &[&str] = &["127.0.0.1"];
    let named: Vec<_> = names.iter().map(|name| (*name, hosts)).collect();
    certificate::make(dir, TRUST_DOMAIN, &named).context("make certificates")?;
    let ports = free_ports(names.len() * 3)?;
    let mut sites: Vec<Site> = Vec::new();
    for (name, ports) in names.iter().zip(ports.chunks(3)) {
        sites.push(Site {
            server: Server {
                name: (*name).into(),
                s3: ports[0],
                access_key: ACCESS_KEY,
                secret_key: SECRET_KEY,
                pids: Vec::new(),
            },
            peer: ports[1],
            admin: ports[2],
            child: Rc::default(),
        });
    }
    for i in 0..sites.len() {
        write_files(dir, &sites, i, args.drives, line, topology)
            .with_context(|| format!("write the files of {}", sites[i].server.name))?;
    }
    for site in &mut sites {
        let child = spawn(&args.program, &dir.join(&site.server.name), &[])
            .with_context(|| format!("start site {}", site.server.name))?;
        site.server.pids = vec![child.id().context("a process that was just started has an id")?];
        site.child.replace(Some(child));
    }
    for site in &sites {
        until_ready(site, &dir.join(&site.server.name)).await?;
    }
    Ok(sites)
}

/// Ends a site with kill -9.
///
/// # Errors
/// The process cannot be killed.
pub async fn kill(site: &Site) -> anyhow::Result<()> {
    let child = site.child.take();
    child.context("a site that runs")?.kill().await.context("kill the site")
}

/// Starts a site again that has ended, with more arguments, and waits until it is ready.
///
/// # Errors
/// As [`start`].
pub async fn again(program: &Path, dir: &Path, mut site: Site, args: &[&str]) -> anyhow::Result<Site> {
    let dir = dir.join(&site.server.name);
    let child = spawn(program, &dir, args).with_context(|| format!("start site {} again", site.server.name))?;
    site.server.pids = vec![child.id().context("a process that was just started has an id")?];
    site.child.replace(Some(child));
    until_ready(&site, &dir).await?;
    Ok(site)
}

/// Stops the sites with SIGTERM.
///
/// # Errors
/// A process that does not end.
pub async fn stop(sites: Vec<Site>) -> anyhow::Result<()> {
    for site in &sites {
        Command::new("kill")
            .arg("-TERM")
            .arg(site.server.pids[0].to_string())
            .status()
            .await
            .context("send SIGTERM")?;
    }
    for site in &sites {
        let Some(mut child) = site.child.take() else { continue };
        if tokio::time::timeout(TIMEOUT, child.wait()).await.is_err() {
            bail!("site {} did not stop within {} s", site.server.name, TIMEOUT.as_secs());
        }
    }
    Ok(())
}

fn spawn(program: &Path, dir: &Path, args: &[&str]) -> anyhow::Result<Child> {
    let log = File::create(dir.join("log"))?;
    Ok(Command::new(program)
        .args(["serve", "--config"])
        .arg(dir.join("site.yaml"))
        .args(args)
        .stdin(std::process::Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .kill_on_drop(true)
        .spawn()?)
}

async fn until_ready(site: &Site, dir: &Path) -> anyhow::Result<()> {
    let started = Instant::now();
    while crate::metrics::scrape(site).await.is_err() || tokio::net::TcpStream::connect(site.server.s3).await.is_err() {
        let ended = site.child.borrow_mut().as_mut().and_then(|c| c.try_wait().ok().flatten());
        if ended.is_some() || started.elapsed() > TIMEOUT {
            let log = std::fs::read_to_string(dir.join("log")).unwrap_or_default();
            bail!("site {} is not ready ({ended:?}):\n{log}", site.server.name);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Finds free addresses. All stay bound until the last is found, so that they differ.
pub fn free_ports(count: usize) -> anyhow::Result<Vec<SocketAddr>> {
    let listeners: Vec<_> = (0..count)
        .map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
        .collect::<Result<_, _>>()
        .context("find ports")?;
    Ok(listeners.iter().map(TcpListener::local_addr).collect::<Result<_, _>>()?)
}

/// Writes the files that a person would write: site.yaml, the secrets, and a folder of documents.
fn write_files(
    root: &Path,
    sites: &[Site],
    i: usize,
    drives: usize,
    line: &str,
    topology: Topology,
) -> anyhow::Result<()> {
    let Site { server: Server { name, s3, .. }, peer, admin, .. } = &sites[i];
    let dir = root.join(name);
    let (rules, own) = (dir.join("rules"), dir.join("refs/secrets/own-tls"));
    create_dir_all(&rules)?;
    create_dir_all(&own)?;
    for file in ["tls.crt", "tls.key", "ca.crt"] {
        std::fs::copy(dir.join(file), own.join(file))?;
    }
    write(dir.join("secret-key"), SECRET_KEY)?;
    set_permissions(dir.join("secret-key"), Permissions::from_mode(0o600))?;
    let drives: Vec<String> = (0..drives).map(|d| format!("drives/{d}")).collect();
    let drives = drives.join(", ");
    write(
        dir.join("site.yaml"),
        format!(
            "store:\n  drives: [{drives}]\n  s3_listen: \"{s3}\"\n  \
             users: [{{access_key: {ACCESS_KEY}, secret_key_file: secret-key}}]\n  \
             limits: {{connections_per_address_max: 1024}}\n  \
             buckets: [{{name: {BUCKET}, versioning: true}}]\n  {line}\n\
             rules_dir: rules\nrefs_dir: refs\njournal: journal.sqlite\n\
             peer_listen: \"{peer}\"\nadmin_listen: \"{admin}\"\n"
        ),
    )?;
    write(
        rules.join("site.yaml"),
        format!(
            "{API}\nkind: Site\nmetadata: {{name: {name}}}\nspec:\n  siteID: {name}\n  trustDomain: {TRUST_DOMAIN}\n  \
             store: {{apiEndpoint: \"https://{s3}\", apiTlsSecretRef: {{name: own-tls}}}}\n  \
             listener: {{advertisedEndpoint: \"https://{peer}\", tlsSecretRef: {{name: own-tls}}}}\n"
        ),
    )?;
    if topology == Topology::OneWayWithWindow {
        let spec = format!("{{siteRef: {{name: {name}}}, recoveryWindow: 30d}}");
        write(
            rules.join("window.yaml"),
            format!("{API}\nkind: SiteReplication\nmetadata: {{name: window}}\nspec: {spec}\n"),
        )?;
    }

    let others = || sites.iter().filter(|s| s.server.name != *name);
    let is_mesh = matches!(topology, Topology::Mesh | Topology::MeshWithWindow);
    let deletes = if is_mesh { ", versionDeletes: Enabled" } else { "" };
    for other in others() {
        let (site, at) = (&other.server.name, other.peer);
        write(
            rules.join(format!("peer-{site}.yaml")),
            format!(
                "{API}\nkind: Peer\nmetadata: {{name: {site}}}\nspec:\n  type: Replicator\n  replicator:\n    \
                 siteID: {site}\n    endpoint: \"https://{at}\"\n    tls:\n      \
                 caRef: {{kind: Secret, name: own-tls}}\n      \
                 identities: [\"{}\"]\n    inbound:\n      - {{bucket: {BUCKET}, origins: [\"*\"]{deletes}}}\n",
                certificate::spiffe_id(TRUST_DOMAIN, site)
            ),
        )?;
    }
    if is_mesh {
        let peers: Vec<&str> = others().map(|other| other.server.name.as_str()).collect();
        let fields = "  replicate: {versionDeletes: Enabled}\n";
        let window = if topology == Topology::MeshWithWindow { "  recoveryWindow: 30d\n" } else { "" };
        write(rules.join("rule.yaml"), rule(name, &peers) + fields + window)?;
    } else if let (0, Some(peer)) = (i, sites.get(1)) {
        write_rule(&dir, name, &peer.server.name)?;
    }
    Ok(())
}

/// Lets the site in `dir` send its bucket to a peer.
pub fn write_rule(dir: &Path, site: &str, peer: &str) -> std::io::Result<()> {
    write(dir.join("rules/rule.yaml"), rule(site, &[peer]))
}

/// Returns a ReplicationRule, to whose `spec` more fields can be appended.
fn rule(site: &str, peers: &[&str]) -> String {
    let destinations: String = peers.iter().flat_map(|peer| ["    - {peer: ", peer, "}\n"]).collect();
    format!(
        "{API}\nkind: ReplicationRule\nmetadata: {{name: {BUCKET}}}\nspec:\n  siteRef: {{name: {site}}}\n  \
         bucket: {BUCKET}\n  destinations:\n{destinations}"
    )
}
