//! [`Fleet`]: sites with handwritten files, which connect through fault injection proxies. `shape.rs` defines the topology
//! and `documents.rs` generates the resources.
pub mod documents;
pub mod load;
pub mod oracle;
pub mod proxy;
pub mod s3;
pub mod shape;
pub mod view;

use crate::harness::files::Scratch;
use crate::harness::fleet::proxy::{Fault, Proxy};
use crate::harness::fleet::s3::S3;
use crate::harness::fleet::shape::Shape;
use crate::harness::{Process, Site, free_ports};
use isthmus_cli::status;
use isthmus_report::SiteReport;
use isthmus_support::certificate;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};
use tokio::time::Instant;

pub const BUCKET: &str = "orders";
pub const ACCESS_KEY: &str = "writer";
pub const SECRET_KEY: &str = "a-secret-key-of-the-tests";
pub const TRUST_DOMAIN: &str = "local.isthmus.dev";
/// Pause between two looks at a fact.
pub const LOOK: Duration = Duration::from_millis(25);

impl Site {
    /// Returns a client for [`BUCKET`] that does not retry, unless the site is down.
    pub fn s3_if_up(&self) -> Option<S3> {
        self.serving().borrow().clone().map(|client| S3 { client })
    }

    /// Like [`Site::s3_if_up`], for a site that runs.
    #[track_caller]
    pub fn s3(&self) -> S3 {
        self.s3_if_up().expect("the site runs")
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
    pub async fn write(names: &[&'static str], drives: usize) -> Fleet {
        Fleet::write_as(names, drives, Shape::mesh(0..names.len())).await
    }

    /// The same for any shape.
    pub async fn write_as(names: &[&'static str], drives: usize, shape: Shape) -> Fleet {
        let dir = Scratch::create();
        let loopback: &[&str] = &["127.0.0.1", "localhost"];
        let hosts: Vec<_> = names.iter().map(|n| (*n, loopback)).collect();
        certificate::make(dir.path(), TRUST_DOMAIN, &hosts).expect("make certificates");
        let site = |name: &&'static str| {
            let process = Process::new(&dir.path().join(name), &["serve", "--config", "site.yaml"]);
            let site = Site::new(name, vec![process], free_ports(), [ACCESS_KEY, SECRET_KEY]);
            documents::write_site(&site, drives);
            Arc::new(site)
        };
        let sites = names.iter().map(site).collect();
        let (proxies, dialled) = Default::default();
        let mut fleet = Fleet { _dir: dir, sites, shape: Shape::default(), proxies, dialled };
        fleet.reshape(shape).await;
        fleet
    }

    /// Writes and starts sites of these names, in full mesh.
    pub async fn start(names: &[&'static str], drives: usize) -> Fleet {
        Fleet::start_as(names, drives, Shape::mesh(0..names.len())).await
    }

    /// The same for any shape.
    pub async fn start_as(names: &[&'static str], drives: usize, shape: Shape) -> Fleet {
        let fleet = Fleet::write_as(names, drives, shape).await;
        fleet.sites.iter().for_each(|s| s.spawn());
        for site in &fleet.sites {
            site.ready().await;
        }
        for site in &fleet.sites {
            site.until_lacks_nothing().await;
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
                    let proxy = Proxy::start(&self.sites[to]).await;
                    let address = proxy.addr;
                    self.dialled.insert((from, to), address);
                    self.proxies.push(proxy);
                    address
                }
            };
            documents::write_peer(&self.sites[from].dir, self.sites[to].name, address);
        }
        let names: Vec<&str> = self.sites.iter().map(|s| s.name).collect();
        for (place, site) in self.sites.iter().enumerate() {
            documents::write_rules(&site.dir, place, &names, &shape);
        }
        for (from, to) in self.shape.pairs().difference(&shape.pairs()) {
            documents::remove_peer(&self.sites[*from].dir, self.sites[*to].name);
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
                for (place, site) in self.sites.iter().enumerate().filter(|(_, s)| s.s3_if_up().is_some()) {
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

/// The number of kills in a test: what `KILLS` says, or else `default`.
pub fn kills(default: u64) -> u64 {
    std::env::var("KILLS").map_or(default, |n| n.parse().expect("KILLS is a number"))
}
