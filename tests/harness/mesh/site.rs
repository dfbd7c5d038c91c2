//! Creates a [`Site`] with the files that `isthmus serve` writes, and sets up and observes its site replication.
use super::{ACCESS_KEY, SECRET_KEY};
use crate::harness::{self, Layout, Process, Site, files, free_ports, local, socket};
use crate::wait;
use anyhow::{Context, Result, ensure};
use isthmus_config::setup::{NewSite, documents};
use isthmus_report::site_replication::{MemberReport, SiteReplicationReport};
use isthmus_support::certificate;
use serde_json::{Value as Json, json};
use std::fs;
use std::path::Path;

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
    site.write(None, false).expect("write a site");
    fs::create_dir_all(dir.join("drives/0")).expect("create a drive");
    files::write(&dir.join("keys"), format!("first:{name}{}=\n", "A".repeat(40)));
    harness::rewrite(&dir.join("site.yaml"), "\nstore:\n", "\nstore:\n  encryption_keys_file: keys\n");
    vec![Process::new(dir, &["serve", "--config", "site.yaml"])]
}

fn separate_roles(dir: &Path, name: &str, ports: [u16; 3]) -> Vec<Process> {
    one_process(dir, name, ports);
    let domain = documents::trust_domain(name);
    certificate::make(&dir.join("refs/secrets"), &domain, &[(name, &["127.0.0.1"][..])]).expect("create certificates");
    let [port] = free_ports();
    let resource = dir.join("rules/site.yaml");
    harness::rewrite(&resource, "127.0.0.1:9001", &local(port).to_string());
    harness::rewrite(&resource, "apiTlsSecretRef: {name: own-tls}", &format!("apiTlsSecretRef: {{name: {name}}}"));
    let both = fs::read_to_string(dir.join("site.yaml")).expect("read the configuration");
    let (store, replicator) = both.split_at(both.find("rules_dir:").expect("the replicator's keys"));
    let clients = [certificate::spiffe_id(&domain, name)];
    let api = json!({"listen": local(port), "tls_dir": format!("refs/secrets/{name}/store"), "clients": clients});
    files::write(
        &dir.join("store.yaml"),
        format!("{store}origin: {name}\nadmin_listen: \"127.0.0.1:0\"\napi: {api}\n"),
    );
    files::write(&dir.join("replicator.yaml"), replicator);
    ["replicator", "store"]
        .map(|role| Process::new(dir, &crate::harness::serving(role, &format!("{role}.yaml"))))
        .into()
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
        node.until_announced().await;
        node.kill().await;
        if number == 1 {
            let token = harness::isthmus(root, &["serve", name, "--print-token"]).stdout;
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

impl Site {
    pub async fn create(root: &Path, name: &'static str, layout: Layout) -> Site {
        let ports: [u16; 3] = free_ports();
        let processes = match layout {
            Layout::OneProcess => one_process(&root.join(name), name, ports),
            Layout::SeparateRoles => separate_roles(&root.join(name), name, ports),
            Layout::FourNodes => four_nodes(root, name, ports).await,
        };
        let processes = processes.into_iter().map(Process::with_short_polls).collect();
        Site::new(name, processes, ports, [ACCESS_KEY, SECRET_KEY])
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
