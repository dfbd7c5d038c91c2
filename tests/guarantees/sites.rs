//! [`Sites`]: real processes in a full mesh, connected through proxies that add latency. Their ports stay the same across
//! restarts, so that clients can keep their endpoint.
//!
//! The proxies run on the test's runtime. Give it worker threads, so that a busy client does not stall the network.
use super::s3::{self, BUCKET, SECRET_KEY, WRITER};
use crate::harness::files::{self, Scratch};
use crate::harness::{Layout, Process, Site, free_ports, local};
use isthmus_report::SiteReport;
use isthmus_report::guarantee::{GuaranteeReport, OptionState};
use isthmus_support::certificate;
use serde_json::{Value as Json, json};
use std::fs;
use std::path::Path;
use std::time::Duration;
use test_support::latency::{LineState, Wire};

/// The longest wait for something that must happen.
pub const DEADLINE: Duration = Duration::from_mins(3);
/// The pause between two checks of a fact.
pub const PAUSE: Duration = Duration::from_millis(100);
/// The round trip time between two sites, unless a test sets another.
pub const ROUND_TRIP: Duration = Duration::from_millis(50);
const NAMES: [&str; 3] = ["fra", "ams", "nyc"];
const TRUST_DOMAIN: &str = "guarantees.example";

/// Returns a map with the fields of both maps.
fn union(mut first: Json, second: &Json) -> Json {
    first.as_object_mut().expect("a map").extend(second.as_object().expect("a map").clone());
    first
}

/// Returns the `store` section of a configuration, and creates its drives.
fn store_section(dir: &Path, drives: &[usize], s3_port: u16) -> Json {
    let drives: Vec<String> = drives.iter().map(|number| format!("drive{number}")).collect();
    drives.iter().for_each(|drive| fs::create_dir(dir.join(drive)).expect("create a drive"));
    let uploads =
        json!({"Effect": "Allow", "Action": "s3:PutObject", "Resource": format!("arn:aws:s3:::{BUCKET}/inbox/*")});
    json!({
        "drives": drives,
        "s3_listen": local(s3_port),
        "encryption_keys_file": "keys",
        "customer_keys_over_http": true,
        "buckets": [{"name": BUCKET, "versioning": true, "object_lock": true}],
        "policies": [{"name": "uploads", "document": {"Version": "2012-10-17", "Statement": [uploads]}}],
        "users": [
            {"access_key": WRITER, "secret_key_file": "secret-key"},
            {"access_key": "reader", "secret_key_file": "secret-key", "policies": ["readonly"]},
            {"access_key": "uploader", "secret_key_file": "secret-key", "policies": ["uploads"]},
        ],
    })
}

/// Writes everything except the site's peers and its rule. The replicator of four nodes is a separate process, and the
/// client does not retry.
fn write_site(root: &Path, name: &'static str, layout: Layout) -> Site {
    let dir = root.join(name);
    let [s3_port, api_port, peer_port, admin_port] = free_ports();
    files::write_site(&dir, name, TRUST_DOMAIN, &dir, [api_port, peer_port]);
    fs::write(dir.join("secret-key"), SECRET_KEY).expect("write the secret key");
    // Each site has another master key.
    fs::write(dir.join("keys"), format!("first:{name}{}=\n", "A".repeat(40))).expect("write the master key");

    let replicator = json!({"peer_listen": local(peer_port), "admin_listen": local(admin_port)});
    let store = |section: Json, api_port: u16| {
        let clients = [certificate::spiffe_id(TRUST_DOMAIN, name)];
        let api = json!({"listen": local(api_port), "tls_dir": "store", "clients": clients});
        json!({"origin": name, "store": section, "api": api, "admin_listen": local(0)})
    };
    let configurations = match layout {
        Layout::OneProcess => {
            vec![("site", union(replicator, &json!({"store": store_section(&dir, &[0], s3_port)})))]
        }
        Layout::SeparateRoles => {
            vec![("replicator", replicator), ("store", store(store_section(&dir, &[0, 1, 2, 3], s3_port), api_port))]
        }
        Layout::FourNodes => {
            let ports: [u16; 4] = free_ports();
            let members = [0, 1, 2, 3].map(|node| json!({"name": format!("n{node}"), "address": local(ports[node])}));
            // Clients and the replicator use different nodes, so at least one of them does not use the primary.
            let node = |node: usize| {
                let section = store_section(&dir, &[node], if node == 1 { s3_port } else { 0 });
                let cluster = json!({"node": format!("n{node}"), "listen": local(ports[node]), "members": members});
                let file = store(union(section, &json!({"parity": 2})), if node == 2 { api_port } else { 0 });
                ("store", union(file, &json!({"cluster": cluster})))
            };
            [("replicator", replicator)].into_iter().chain((0..4).map(node)).collect()
        }
    };
    let mut processes = Vec::new();
    for (number, (role, configuration)) in configurations.into_iter().enumerate() {
        let file = format!("{role}{number}.yaml");
        fs::write(dir.join(&file), configuration.to_string()).expect("write a configuration");
        processes.push(Process::new(&dir, &crate::harness::serving(role, &file)).with_deadline(DEADLINE));
    }
    let mut site = Site::new(name, processes, [s3_port, peer_port, admin_port], [WRITER, SECRET_KEY]);
    site.s3 = s3::client(&site.endpoint, WRITER);
    site
}

impl Site {
    /// Returns the state of the rule's options, or an empty one if the site does not report any.
    pub(super) async fn guarantee(&self) -> GuaranteeReport {
        self.status().await.ok().and_then(|report| report.guarantees.into_iter().next()).unwrap_or_default()
    }

    /// Waits until `site` decides conditional writes, as far as this site knows.
    pub(super) async fn until_decided_by(&self, site: &str) {
        self.until(&format!("{site} decides"), async || {
            let state = self.guarantee().await;
            state.deciding_site.as_deref() == Some(site) && state.conditional_writes.as_ref().is_some_and(works)
        })
        .await;
    }

    /// Waits until the option that `select` returns has this reason code.
    pub(super) async fn until_reason(&self, select: fn(GuaranteeReport) -> Option<OptionState>, reason: &str) {
        self.until(reason, async || select(self.guarantee().await).is_some_and(|state| state.reason == reason)).await;
    }

    /// Waits until the S3 endpoint serves the bucket.
    pub(super) async fn until_serving(&self) {
        let lists = async || self.s3.list_objects_v2().bucket(BUCKET).max_keys(1).send().await.is_ok();
        self.until("the bucket can be listed", lists).await;
    }
}

fn works(state: &OptionState) -> bool {
    state.works == Some(true)
}

/// The sites `fra`, `ams` and possibly `nyc`. Each has one rule, which replicates the bucket to all others.
pub struct Sites {
    pub all: Vec<Site>,
    wires: Vec<Wire>,
    has_options: bool,
    _root: Scratch,
}

impl Sites {
    /// Starts two sites of one process each, whose rules have the fields `options`.
    pub async fn start(options: Json) -> Sites {
        Sites::start_as(&[Layout::OneProcess; 2], options).await
    }

    /// Starts one site for each layout, and waits until the options work.
    pub async fn start_as(layouts: &[Layout], options: Json) -> Sites {
        let sites = Sites::write(layouts, options).await;
        sites.all.iter().for_each(Site::spawn_all);
        sites.until_ready().await;
        sites
    }

    /// Writes the files of one site for each layout, and starts no process.
    pub async fn write(layouts: &[Layout], options: Json) -> Sites {
        let root = Scratch::create();
        let hosts: Vec<(&str, &[&str])> = NAMES.iter().map(|name| (*name, &["127.0.0.1"][..])).collect();
        certificate::make(root.path(), TRUST_DOMAIN, &hosts).expect("create certificates");
        let all: Vec<Site> = layouts.iter().zip(NAMES).map(|(it, name)| write_site(root.path(), name, *it)).collect();
        let mut wires = Vec::new();
        for peer in &all {
            let listener = ([127, 0, 0, 1], peer.peer_port).into();
            let wire = Wire::start(listener, LineState::Up(ROUND_TRIP)).await.expect("start a proxy");
            let resource = files::peer(peer.name, TRUST_DOMAIN, wire.addr, true);
            for site in all.iter().filter(|site| site.name != peer.name) {
                files::write(&site.dir.join(format!("rules/Peer-{}.yaml", peer.name)), &resource);
            }
            wires.push(wire);
        }
        let sites =
            Sites { all, wires, has_options: options != json!({}) && options != super::within_site(), _root: root };
        sites.all.iter().for_each(|site| sites.set_options(site, &options));
        sites
    }

    /// Returns `fra` and `ams`.
    pub fn pair(&self) -> [&Site; 2] {
        [&self.all[0], &self.all[1]]
    }

    /// Replaces the options in the rule of one site.
    pub fn set_options(&self, site: &Site, options: &Json) {
        self.set_rule(site, BUCKET, options);
    }

    /// Creates or replaces a rule of one site, which replicates the bucket to all others.
    pub fn set_rule(&self, site: &Site, name: &str, options: &Json) {
        let peers = self.all.iter().filter(|peer| peer.name != site.name);
        let spec = json!({
            "siteRef": {"name": site.name},
            "bucket": BUCKET,
            "mode": "ActiveActive",
            "destinations": peers.map(|peer| json!({"peer": peer.name})).collect::<Vec<_>>(),
            "replicate": {"versionDeletes": "Enabled"},
        });
        site.write_resource("ReplicationRule", name, union(spec, options));
    }

    /// Changes the network between all sites.
    pub fn set_network(&self, state: LineState) {
        self.wires.iter().for_each(|wire| wire.set(state));
    }

    /// Waits until each site serves clients, reaches its peers, and reports that its options work.
    pub async fn until_ready(&self) {
        let is_ready = |report: SiteReport| {
            let mut options =
                report.guarantees.iter().flat_map(|it| it.conditional_writes.iter().chain(&it.synchronous));
            let are_peers_up = report.peers.iter().filter(|peer| peer.is_up).count() == self.all.len() - 1;
            are_peers_up && report.guarantees.len() == usize::from(self.has_options) && options.all(works)
        };
        for site in &self.all {
            site.until("the peers are up and the options work", async || site.status().await.is_ok_and(is_ready)).await;
            site.until_serving().await;
        }
    }

    /// Waits until `isthmus rule verify` finds no difference at any site.
    pub async fn verify(&self) {
        let line = format!("rule verify {BUCKET}");
        futures::future::join_all(self.all.iter().map(|site| site.until_succeeds(&line))).await;
    }
}
