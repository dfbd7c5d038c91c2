//! Shows the effect of resource fields and configuration keys that no other test sets. `tests/released/fields.txt` says
//! which test covers which field.
mod brokers;
mod failover_group;
mod index;
pub mod kubernetes;
mod many_rules;
mod peers;
mod policy_warnings;
mod postgres;
pub mod recorder;
mod roles;
mod rules;
mod services;
mod site_replication;
mod store;

use crate::harness::fleet::TRUST_DOMAIN;
use crate::harness::{Process, Site, files};
use isthmus_report::{LinkReport, PeerReport};
use isthmus_support::certificate::spiffe_id;
use serde_json::{Value as Json, json};
use std::fs;

/// Returns `base` with `change` merged into it, as in RFC 7386.
pub fn merged(mut base: Json, change: Json) -> Json {
    let Json::Object(fields) = change else { return change };
    if !base.is_object() {
        base = json!({});
    }
    let map = base.as_object_mut().expect("it is a map");
    for (key, value) in fields {
        let old = map.remove(&key).unwrap_or_default();
        if !value.is_null() {
            map.insert(key, merged(old, value));
        }
    }
    base
}

/// Reads a YAML file in the directory of a site.
pub fn read(site: &Site, file: &str) -> Json {
    serde_saphyr::from_str(&fs::read_to_string(site.dir.join(file)).expect("read a file")).expect("it is YAML")
}

/// Merges `change` into a YAML file of a site.
pub fn patch(site: &Site, file: &str, change: Json) {
    site.write(file, &merged(read(site, file), change).to_string());
}

/// Configures a site as a store with its private API at `api`, and a replicator, each with these keys. Neither is started.
pub fn separate_roles(site: &Site, api: &str, store: Json, replicator: Json) -> [Process; 2] {
    patch(site, "rules/site.yaml", json!({"spec": {"store": {"apiEndpoint": format!("https://{api}")}}}));
    let any = "127.0.0.1:0";
    let api = json!({"listen": api, "tls_dir": "store", "clients": [spiffe_id(TRUST_DOMAIN, site.name)]});
    let store =
        merged(json!({"origin": site.name, "store": {"s3_listen": any}, "api": api, "admin_listen": any}), store);
    let replicator = merged(json!({"peer_listen": any, "admin_listen": any}), replicator);
    [("store", store), ("replicator", replicator)].map(|(role, keys)| {
        site.write(&format!("{role}.yaml"), &keys.to_string());
        Process::new(&site.dir, &crate::harness::serving(role, &format!("{role}.yaml")))
    })
}

fn resource(kind: &str, name: &str, spec: Json) -> Json {
    json!({"apiVersion": "replication.isthmus.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Adds a resource to the `rules_dir` of a site.
pub fn add(site: &Site, kind: &str, name: &str, spec: Json) {
    site.write(&format!("rules/{kind}-{name}.yaml"), &resource(kind, name, spec).to_string());
}

/// Writes a Secret with S3 credentials.
pub fn add_credentials(site: &Site, secret: &str, access_key: &str, secret_key: &str) {
    files::write_credentials(&site.dir, secret, access_key, secret_key);
}

async fn link(site: &Site, rule: &str, peer: &str) -> Option<LinkReport> {
    site.status().await.ok()?.links.into_iter().find(|link| link.rule == rule && link.peer == peer)
}

async fn peer(site: &Site, name: &str) -> Option<PeerReport> {
    site.status().await.ok()?.peers.into_iter().find(|peer| peer.peer == name)
}
