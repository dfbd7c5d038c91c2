//! Starts other object stores for comparison, on the same disk: MinIO, Garage and SeaweedFS if they are on the
//! `PATH`, Ceph RGW if its directory is given, and the baseline server.
use crate::client::{Connection, Server};
use crate::sites::{ACCESS_KEY, SECRET_KEY, free_ports};
use anyhow::{Context, ensure};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};

const CEPH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/external_targets/ceph.sh");
/// Garage takes keys of this form only.
const GARAGE_KEY: &str = "GK0123456789abcdef01234567";
const GARAGE_SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
/// Longest time a store may take to start.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The other stores, each with an empty bucket. They end with this.
#[derive(Default)]
pub struct Others {
    pub servers: Vec<Server>,
    /// It only writes and reads objects.
    pub bare: Option<Server>,
    children: Vec<Child>,
    ceph: Option<PathBuf>,
}

/// Whether a program is on the path; says so if not.
pub fn is_installed(program: &str) -> bool {
    let is_there =
        std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(|dir| dir.join(program).exists());
    if !is_there {
        eprintln!("SKIPPED: {program} is not on the path.");
    }
    is_there
}

impl Others {
    pub async fn start(dir: &Path, ceph: Option<&Path>) -> anyhow::Result<Others> {
        let mut others = Others::default();
        fs::create_dir_all(dir)?;
        if is_installed("minio") {
            others.minio(dir).await.context("start MinIO")?;
        }
        if is_installed("garage") {
            others.garage(dir).await.context("start Garage")?;
        }
        if let Some(folder) = ceph {
            others.ceph(folder).await.context("start Ceph")?;
        }
        others.bare(dir).await.context("start the bare server")?;
        Ok(others)
    }

    async fn bare(&mut self, dir: &Path) -> anyhow::Result<()> {
        let (s3, mut bare) = (free_ports(1)?[0], Command::new(std::env::current_exe()?));
        let pids = self.spawn(bare.args(["--bare", &s3.to_string()]).current_dir(dir))?;
        let name = "bare: socket, MD5 and files only".into();
        self.add(Server { name, s3, access_key: ACCESS_KEY, secret_key: SECRET_KEY, pids }).await?;
        self.bare = self.servers.pop();
        Ok(())
    }

    pub async fn minio(&mut self, dir: &Path) -> anyhow::Result<()> {
        self.minio_on(dir, "MinIO, 4+4", "minio/{0...7}").await
    }

    pub async fn minio_on(&mut self, dir: &Path, name: &str, drives: &str) -> anyhow::Result<()> {
        let (s3, mut minio) = (free_ports(1)?[0], Command::new("minio"));
        minio.args(["server", "--address", &s3.to_string(), "--certs-dir", "certs", drives]);
        minio.envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET_KEY)]);
        // The last one lets its drives be on the disk of the system.
        minio.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_CI_CD", "on")]);
        let (name, pids) = (name.into(), self.spawn(minio.current_dir(dir))?);
        self.add(Server { name, s3, access_key: ACCESS_KEY, secret_key: SECRET_KEY, pids }).await?.keep_versions().await
    }

    /// Starts all SeaweedFS services in one process. With its default settings, it acknowledges writes before they are synced.
    pub async fn seaweedfs(&mut self, dir: &Path) -> anyhow::Result<()> {
        let (ports, mut weed) = (free_port_pairs(), Command::new("weed"));
        let credentials = [serde_json::json!({"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY})];
        let users =
            serde_json::json!({"identities": [{"name": "a", "credentials": credentials, "actions": ["Admin"]}]});
        fs::create_dir_all(dir.join("weed"))?;
        fs::write(dir.join("weed.json"), users.to_string())?;
        weed.args([
            "-logtostderr",
            "server",
            "-dir=weed",
            "-ip=127.0.0.1",
            "-volume.max=100",
            "-master.telemetry=false",
        ]);
        weed.args(["-s3", "-s3.config=weed.json", "-s3.port.iceberg=0"]);
        for (service, address) in ["s3", "filer", "volume", "master"].into_iter().zip(&ports) {
            weed.arg(format!("-{service}.port={}", address.port()));
        }
        let (name, pids) = ("SeaweedFS, one copy, no fsync".into(), self.spawn(weed.current_dir(dir))?);
        let server = Server { name, s3: ports[0], access_key: ACCESS_KEY, secret_key: SECRET_KEY, pids };
        self.add(server).await.map(drop)
    }

    async fn garage(&mut self, dir: &Path) -> anyhow::Result<()> {
        let [s3, rpc] = free_ports(2)?[..] else { unreachable!("two were asked for") };
        let settings = format!(
            "metadata_dir = 'garage/meta'\ndata_dir = 'garage/data'\nmetadata_fsync = true\ndata_fsync = true\n\
             replication_factor = 1\ncompression_level = 'none'\nrpc_bind_addr = '{rpc}'\nrpc_public_addr = '{rpc}'\n\
             rpc_secret = '{GARAGE_SECRET}'\n[s3_api]\ns3_region = 'us-east-1'\napi_bind_addr = '{s3}'\n"
        );
        fs::write(dir.join("garage.toml"), settings)?;
        let garage = |line: &str| {
            let mut garage = Command::new("garage");
            garage.args(["-c", "garage.toml"]).args(line.split(' ')).env("RUST_LOG", "error").current_dir(dir);
            garage
        };
        let pids = self.spawn(&mut garage("server"))?;
        patiently(async || run(&mut garage("status")).await).await?;
        let node: String = run(&mut garage("node id -q")).await?.chars().take(16).collect();
        for line in [
            &format!("layout assign -z here -c 1T {node}"),
            "layout apply --version 1",
            &format!("key import --yes {GARAGE_KEY} {GARAGE_SECRET}"),
            &format!("key allow --create-bucket {GARAGE_KEY}"),
        ] {
            run(&mut garage(line)).await?;
        }
        let name = "Garage, one copy, no versions".into();
        self.add(Server { name, s3, access_key: GARAGE_KEY, secret_key: GARAGE_SECRET, pids }).await.map(drop)
    }

    async fn ceph(&mut self, folder: &Path) -> anyhow::Result<()> {
        let s3 = free_ports(1)?[0];
        self.ceph = Some(folder.into());
        run(Command::new(CEPH).arg("start").arg(folder).arg(s3.port().to_string())).await?;
        let pid = |name| Ok(fs::read_to_string(folder.join(format!("root/run/{name}.pid")))?.trim().parse::<u32>()?);
        let pids =
            ["radosgw", "ceph-mgr", "ceph-osd", "ceph-mon"].map(pid).into_iter().collect::<anyhow::Result<_>>()?;
        let name = "Ceph RGW, one copy".into();
        self.add(Server { name, s3, access_key: "other", secret_key: "a-secret-key", pids })
            .await?
            .keep_versions()
            .await
    }

    fn spawn(&mut self, command: &mut Command) -> anyhow::Result<Vec<u32>> {
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn()?;
        let pids = child.id().into_iter().collect();
        self.children.push(child);
        Ok(pids)
    }

    /// Makes the bucket as soon as the server answers.
    async fn add(&mut self, server: Server) -> anyhow::Result<Connection> {
        patiently(async || Connection::open(&server).await?.make_bucket().await).await?;
        let connection = Connection::open(&server).await;
        self.servers.push(server);
        connection
    }
}

impl Drop for Others {
    fn drop(&mut self) {
        if let Some(folder) = &self.ceph {
            // The script says itself what goes wrong.
            drop(std::process::Command::new(CEPH).arg("stop").arg(folder).status());
        }
    }
}

/// Finds addresses for the four services of SeaweedFS, each of which also uses the port that is 10,000 higher.
fn free_port_pairs() -> Vec<SocketAddr> {
    let bind = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?.local_addr().ok();
    (10_000..20_000).filter_map(|port| bind(port + 10_000).and(bind(port))).take(4).collect()
}

/// What a command prints.
pub async fn run(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().await?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

pub async fn patiently<T>(mut attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        match attempt().await {
            Err(_) if started.elapsed() < TIMEOUT => tokio::time::sleep(Duration::from_millis(200)).await,
            ended => return ended,
        }
    }
}
