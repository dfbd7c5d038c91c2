//! Shows the effect of resource fields and configuration keys that no other test sets. `tests/released/fields.txt` says
//! which test covers which field.
mod brokers;
pub mod kubernetes;
mod peers;
mod policy_warnings;
mod postgres;
pub mod recorder;
mod roles;
mod rules;
mod services;
mod store;

use crate::local::site::Site;
use isthmus::report::{LinkReport, PeerReport};
use serde_json::{Value as Json, json};
use std::fs;

/// Returns `base` with `change` merged into it, as in RFC 7386.
fn merged(mut base: Json, change: Json) -> Json {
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

/// Writes a file in the directory of a site, with its parent directories.
pub fn write(site: &Site, file: &str, text: &str) {
    let path = site.dir.join(file);
    fs::create_dir_all(path.parent().expect("a parent directory")).expect("create a directory");
    fs::write(path, text).expect("write a file");
}

/// Merges `change` into a YAML file of a site.
pub fn patch(site: &Site, file: &str, change: Json) {
    write(site, file, &merged(read(site, file), change).to_string());
}

fn resource(kind: &str, name: &str, spec: Json) -> Json {
    json!({"apiVersion": "replication.isthmus.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Adds a resource to the `rules_dir` of a site.
pub fn add(site: &Site, kind: &str, name: &str, spec: Json) {
    write(site, &format!("rules/{kind}-{name}.yaml"), &resource(kind, name, spec).to_string());
}

/// Writes a Secret with S3 credentials.
pub fn add_credentials(site: &Site, secret: &str, access_key: &str, secret_key: &str) {
    write(site, &format!("refs/secrets/{secret}/accessKeyId"), access_key);
    write(site, &format!("refs/secrets/{secret}/secretAccessKey"), secret_key);
}

async fn link(site: &Site, rule: &str, peer: &str) -> Option<LinkReport> {
    site.status().await.ok()?.links.into_iter().find(|link| link.rule == rule && link.peer == peer)
}

async fn peer(site: &Site, name: &str) -> Option<PeerReport> {
    site.status().await.ok()?.peers.into_iter().find(|peer| peer.peer == name)
}
