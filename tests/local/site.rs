//! Runs sites as real processes in a temporary directory, and can start, stop, kill and pause them. `shape.rs` defines
//! the topology and `documents.rs` generates the resources. Listeners bind free ports and report them, and peers
//! connect through fault injection proxies.
use crate::local::documents;
use crate::local::proxy::{Fault, Proxy};
use crate::local::s3::S3;
use crate::local::shape::Shape;
use crate::process::files::Scratch;
use crate::process::{Process, http};
use anyhow::Context;
use isthmus::certificate;
use isthmus::cli::status;
use isthmus::report::SiteReport;
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;
use storage_engine::clock::{Clock, SystemClock};
use tokio::sync::watch;
use tokio::time::Instant;

pub const BUCKET: &str = "orders";
pub const ACCESS_KEY: &str = "writer";
pub const SECRET_KEY: &str = "a-secret-key-of-the-tests";
pub const TRUST_DOMAIN: &str = "local.isthmus.dev";
/// Pause between two looks at a fact.
pub const LOOK: Duration = Duration::from_millis(25);

/// One site: its folder, and its process while there is one.
pub struct Site {
    pub name: String,
    /// Where its clients and peers reach it; nothing while it is down.
    door: watch::Sender<Option<Door>>,
    process: Process,
}

/// The listeners of a running site.
#[derive(Clone, Debug)]
pub struct Door {
    pub s3: S3,
    pub peer: SocketAddr,
    pub admin: SocketAddr,
}

impl std::ops::Deref for Site {
    type Target = Process;
    fn deref(&self) -> &Process {
        &self.process
    }
}

impl Site {
    /// Where it is reached now.
    pub fn door(&self) -> Option<Door> {
        self.door.borrow().clone()
    }
    /// Its S3 front door; the test knows that it runs.
    #[track_caller]
    pub fn s3(&self) -> S3 {
        self.door().expect("the site runs").s3
    }

    /// What the process shows to whoever scrapes it.
    pub async fn metrics(&self) -> String {
        http::send(self.door().expect("the site runs").admin, "GET /metrics", "").await.expect("get the metrics").text()
    }

    /// Starts the process and does not wait for it.
    pub fn spawn(&self) {
        _ = fs::remove_file(self.dir.join("ports.json"));
        self.process.spawn();
    }

    /// Starts it on empty drives, although it had a store.
    pub async fn start_anew(&self) {
        _ = fs::remove_file(self.dir.join("ports.json"));
        self.process.spawn_with(&["--new-store"]);
        self.ready().await;
    }

    /// Waits until the process shows its status.
    pub async fn ready(&self) {
        let door =
            self.eventually(async || self.status().await.and_then(|_| self.ports().context("no ports file"))).await;
        self.door.send_replace(Some(door));
    }

    pub async fn start(&self) {
        self.spawn();
        self.ready().await;
    }

    /// kill -9, at once.
    pub async fn kill(&self) {
        self.door.send_replace(None);
        self.process.kill().await;
    }

    /// SIGTERM, and waits for the end.
    pub async fn stop(&self) -> ExitStatus {
        let status = self.process.stop().await;
        self.door.send_replace(None);
        status
    }

    fn ports(&self) -> Option<Door> {
        let text = fs::read_to_string(self.dir.join("ports.json")).ok()?;
        let ports: serde_json::Value = serde_json::from_str(&text).ok()?;
        let address = |name: &str| ports[name].as_str()?.parse::<SocketAddr>().ok();
        Some(Door { s3: S3::new(address("s3")?), peer: address("peer")?, admin: address("admin")? })
    }
}

/// Sites in one temporary directory, a proxy on the way from each to each of its peers.
pub struct Fleet {
    pub sites: Vec<Arc<Site>>,
    shape: Shape,
    pub proxies: Vec<Proxy>,
    /// Which proxy a site's peer is reached through, by their places.
    dialled: BTreeMap<(usize, usize), SocketAddr>,
    _dir: Scratch,
}

impl Fleet {
    /// Writes everything for sites of these names, in full mesh, every one writable, and starts nothing.
    pub async fn write(names: &[&str], drives: usize) -> Fleet {
        Fleet::write_as(names, drives, Shape::mesh(0..names.len())).await
    }

    /// The same for any shape.
    pub async fn write_as(names: &[&str], drives: usize, shape: Shape) -> Fleet {
        let dir = Scratch::create();
        let loopback: &[&str] = &["127.0.0.1", "localhost"];
        let hosts: Vec<_> = names.iter().map(|n| (*n, loopback)).collect();
        certificate::make(dir.path(), TRUST_DOMAIN, &hosts).expect("make certificates");
        let site = |name: &&str| {
            let process = Process::new(&dir.path().join(name), &["site", "--config", "site.yaml"]);
            Arc::new(Site { name: (*name).into(), door: watch::channel(None).0, process })
        };
        let sites: Vec<Arc<Site>> = names.iter().map(site).collect();
        for site in &sites {
            documents::write_site(&site.dir, &site.name, drives);
        }
        let (proxies, dialled) = Default::default();
        let mut fleet = Fleet { _dir: dir, sites, shape: Shape::default(), proxies, dialled };
        fleet.reshape(shape).await;
        fleet
    }

    /// Writes and starts sites of these names, in full mesh.
    pub async fn start(names: &[&str], drives: usize) -> Fleet {
        Fleet::start_as(names, drives, Shape::mesh(0..names.len())).await
    }

    /// The same for any shape.
    pub async fn start_as(names: &[&str], drives: usize, shape: Shape) -> Fleet {
        let fleet = Fleet::write_as(names, drives, shape).await;
        fleet.sites.iter().for_each(|s| s.spawn());
        for site in &fleet.sites {
            site.ready().await;
        }
        fleet
    }

    /// Rewrites peers and rules of every site, running or not: what is new before the rules that name it, what is
    /// gone after them.
    pub async fn reshape(&mut self, shape: Shape) {
        for (from, to) in shape.pairs() {
            let address = match self.dialled.get(&(from, to)) {
                Some(address) => *address,
                None => {
                    let proxy = Proxy::start(self.sites[to].door.subscribe()).await;
                    let address = proxy.addr;
                    self.dialled.insert((from, to), address);
                    self.proxies.push(proxy);
                    address
                }
            };
            documents::write_peer(&self.sites[from].dir, &self.sites[to].name, address);
        }
        let names: Vec<&str> = self.sites.iter().map(|s| s.name.as_str()).collect();
        for (place, site) in self.sites.iter().enumerate() {
            documents::write_rules(&site.dir, place, &names, &shape);
        }
        for (from, to) in self.shape.pairs().difference(&shape.pairs()) {
            documents::remove_peer(&self.sites[*from].dir, &self.sites[*to].name);
        }
        self.shape = shape;
    }

    /// Lifts every fault of the network.
    pub fn heal(&self) {
        self.proxies.iter().for_each(|p| p.set(Fault::None));
    }

    /// Waits until at every running site every peer is up and no link has anything left to send, by measurements
    /// younger than the call, as often as there are sites: what one applied last may be another's to send on.
    pub async fn drained(&self, patience: Duration) {
        let deadline = Instant::now() + patience;
        for _ in &self.sites {
            let since = SystemClock.now_millis();
            loop {
                let mut waiting = Vec::new();
                for (place, site) in self.sites.iter().enumerate().filter(|(_, s)| s.door().is_some()) {
                    match site.status().await {
                        Ok(report) if self.is_drained(place, &report, since) => {}
                        Ok(report) => waiting.push(status::text(&report)),
                        Err(e) => waiting.push(format!("{}: {e:#}", site.name)),
                    }
                }
                if waiting.is_empty() {
                    break;
                }
                assert!(Instant::now() < deadline, "not drained within {patience:?}:\n{}", waiting.join("\n"));
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }

    fn is_drained(&self, place: usize, report: &SiteReport, since: u64) -> bool {
        report.is_drained()
            && report.peers.len() == self.shape.pairs().iter().filter(|(from, _)| *from == place).count()
            && report.peers.iter().all(|p| p.is_up)
            && report.links.len() == self.shape.from(place).count()
            && report.links.iter().all(|l| l.measured_at > since)
    }

    /// Fails when a process said that a person must look.
    pub fn no_alarm(&self) {
        for site in &self.sites {
            let log = site.log();
            let alarms: Vec<_> = log.lines().filter(|l| l.contains("\"level\":\"ERROR\"")).take(5).collect();
            assert!(alarms.is_empty(), "site {} said:\n{}", site.name, alarms.join("\n"));
        }
    }
}
