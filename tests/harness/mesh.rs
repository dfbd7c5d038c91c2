//! [`Sites`]: real processes that are peers of each other, connected through one proxy per direction.
//!
//! The proxies run on the test's runtime, so give it worker threads.
mod site;

use crate::harness::files::{self, Scratch};
use crate::harness::{Layout, Site};
use crate::wait;
use anyhow::ensure;
use futures::future::join_all;
use isthmus_config::setup::documents;
use isthmus_support::certificate::spiffe_id;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
pub use test_support::latency::LineState;
use test_support::latency::Wire;

/// The credentials of every site's first user.
pub const ACCESS_KEY: &str = "admin";
pub const SECRET_KEY: &str = "a-secret-key-of-the-tests";
const NAMES: [&str; 5] = ["fra", "ams", "waw", "nyc", "sin"];

/// Up to five sites, in the order of [`NAMES`].
pub struct Sites {
    pub all: Vec<Site>,
    /// By the site that connects and the site that listens.
    wires: Mutex<BTreeMap<(&'static str, &'static str), Wire>>,
    round_trip: Mutex<Duration>,
    _root: Scratch,
}

impl Sites {
    /// Creates the files of one site for each layout, and leaves no process running.
    pub async fn write(layouts: &[Layout]) -> Sites {
        let root = Scratch::create();
        let all = join_all(layouts.iter().zip(NAMES).map(|(it, name)| Site::create(root.path(), name, *it))).await;
        Sites { all, wires: Mutex::default(), round_trip: Mutex::default(), _root: root }
    }

    /// Starts sites that do not know each other.
    pub async fn apart(layouts: &[Layout]) -> Sites {
        let sites = Sites::write(layouts).await;
        join_all(sites.all.iter().map(Site::start)).await;
        sites
    }

    /// Starts sites that are all peers of each other, and replicate nothing.
    pub async fn start_as(layouts: &[Layout]) -> Sites {
        let sites = Sites::apart(layouts).await;
        sites.connect_all().await;
        sites
    }

    /// Like [`Sites::start_as`], with one process for each site.
    pub async fn start(count: usize) -> Sites {
        Sites::start_as(&vec![Layout::OneProcess; count]).await
    }

    /// Starts sites that share all buckets, settings and accounts.
    pub async fn replicated(count: usize) -> Sites {
        let sites = Sites::start(count).await;
        sites.replicate_all().await;
        sites
    }

    /// Like [`Sites::replicated`], with the build that `ISTHMUS_MEASURED_BINARY` names, if it is set.
    pub async fn measured(count: usize) -> Sites {
        let mut sites = Sites::write(&vec![Layout::OneProcess; count]).await;
        if let Some(binary) = std::env::var_os("ISTHMUS_MEASURED_BINARY") {
            sites.all.iter_mut().for_each(|site| site.processes[0].program = binary.clone().into());
        }
        sites.connect_all().await;
        join_all(sites.all.iter().map(Site::start)).await;
        sites.replicate_all().await;
        sites
    }

    pub fn first<const N: usize>(&self) -> [&Site; N] {
        std::array::from_fn(|index| &self.all[index])
    }

    /// Makes two sites peers, with the files that `isthmus peer join` writes. If both run, waits until they are connected.
    pub async fn connect(&self, one: &Site, other: &Site) {
        for (from, to) in [(one, other), (other, one)] {
            let state = LineState::Up(*self.round_trip.lock().unwrap());
            let wire = Wire::start(([127, 0, 0, 1], to.peer_port).into(), state).await.expect("start a proxy");
            let (domain, secret) = (documents::trust_domain(to.name), format!("peer-{}", to.name));
            let authority = std::fs::read(to.dir.join("refs/secrets/own-tls/ca.crt")).expect("read a site's CA");
            files::write(&from.dir.join(format!("refs/secrets/{secret}/ca.crt")), authority);
            let manifest = documents::peer(&documents::Peer {
                site: to.name,
                endpoint: &wire.addr.to_string(),
                server_name: &domain,
                identity: &spiffe_id(&domain, to.name),
                secret: &secret,
            });
            files::write(&from.dir.join(format!("rules/{secret}.yaml")), manifest);
            self.wires.lock().unwrap().insert((from.name, to.name), wire);
        }
        if one.is_running() && other.is_running() {
            for (from, to) in [(one, other), (other, one)] {
                from.until_status(to.name, |report| report.peers.iter().any(|it| it.peer == to.name && it.is_up)).await;
            }
        }
    }

    pub async fn connect_all(&self) {
        let pairs = self.all.iter().enumerate().flat_map(|(at, one)| self.all[..at].iter().map(move |it| (one, it)));
        join_all(pairs.map(|(one, other)| self.connect(one, other))).await;
    }

    /// Makes every site share everything with the peers that [`Sites::connect`] gave it, and waits for the result.
    pub async fn replicate_all(&self) {
        let pairs = Vec::from_iter(self.wires.lock().unwrap().keys().copied());
        for site in &self.all {
            let peers = Vec::from_iter(pairs.iter().filter(|pair| pair.0 == site.name).map(|pair| pair.1));
            if !peers.is_empty() {
                site.share(&peers, json!({}));
            }
        }
        for site in &self.all {
            for (_, peer) in pairs.iter().filter(|pair| pair.0 == site.name) {
                site.until_member(peer, |member| member.is_in_sync()).await;
            }
            site.until_lacks_nothing().await;
        }
    }

    /// Waits until the buckets, settings and accounts of all running members are alike.
    pub async fn until_in_sync(&self) {
        let running = Vec::from_iter(self.all.iter().filter(|site| site.is_running()));
        wait::eventually(async || {
            for site in &running {
                for member in site.replication().await?.members {
                    let runs = running.iter().any(|other| other.name == member.peer);
                    ensure!(!runs || member.is_in_sync(), "at {}: {member:#?}", site.name);
                }
            }
            Ok(())
        })
        .await;
    }

    /// Changes the line over which `from` connects to `to`. A site on several nodes can be reached past it.
    pub fn set_line(&self, from: &Site, to: &Site, state: LineState) {
        self.wires.lock().unwrap()[&(from.name, to.name)].set(state);
    }

    /// Makes `from` connect to another port of `to`, as a Service does once a replicator is gone.
    pub fn redirect(&self, from: &Site, to: &Site, port: u16) {
        let proxy = self.wires.lock().unwrap()[&(from.name, to.name)].addr.to_string();
        from.edit(&format!("rules/peer-{}.yaml", to.name), &proxy, &format!("127.0.0.1:{port}"));
    }

    /// Returns the bytes that all sites have sent to each other so far.
    pub fn carried(&self) -> usize {
        self.wires.lock().unwrap().values().map(Wire::carried).sum()
    }

    pub fn partition(&self, one: &Site, other: &Site) {
        self.set_line(one, other, LineState::Reset);
        self.set_line(other, one, LineState::Reset);
    }

    pub fn isolate(&self, site: &Site) {
        for ((from, to), wire) in self.wires.lock().unwrap().iter() {
            if [*from, *to].contains(&site.name) {
                wire.set(LineState::Reset);
            }
        }
    }

    /// Ends all partitions.
    pub fn heal(&self) {
        let state = LineState::Up(*self.round_trip.lock().unwrap());
        self.wires.lock().unwrap().values().for_each(|wire| wire.set(state));
    }

    /// Sets the round trip time between all sites, and ends all partitions.
    pub fn delay(&self, round_trip: Duration) {
        *self.round_trip.lock().unwrap() = round_trip;
        self.heal();
    }
}
