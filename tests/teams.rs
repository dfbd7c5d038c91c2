//! Tests of teams' buckets, whose resources are files. A [`Team`] is one namespace at one site.
mod binding;
mod boundary;
mod check;
mod key_exchange;
mod keys;
mod manifests;
mod self_service;

use crate::harness::Site;
use crate::harness::files;
use crate::harness::socket;
use crate::wait;
use anyhow::{Context, Result, ensure};
use aws_sdk_s3::Client;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

/// The name of the BucketClass that the fixture uses.
pub const CLASS: &str = "standard";

fn merged(mut spec: Json, fields: Json) -> Json {
    spec.as_object_mut().expect("a map").extend(fields.as_object().expect("a map").clone());
    spec
}

impl Site {
    /// Writes the BucketClass [`CLASS`]. Unless `fields` say otherwise, it shares the namespaces `team-*` with these peers.
    pub fn write_class(&self, peers: &[&str], fields: Json) {
        let peers = Vec::from_iter(peers.iter().map(|name| json!({"name": name})));
        let spec =
            json!({"siteRef": {"name": self.name}, "namespaces": ["team-*"], "peers": peers, "sharedNamespaces": true});
        self.write_resource("BucketClass", CLASS, merged(spec, fields));
    }

    pub fn team(&self, namespace: &'static str) -> Team<'_> {
        Team { site: self, namespace }
    }

    /// Returns the report after a new pass. That may not have the latest files yet.
    pub async fn teams(&self) -> Result<Json> {
        let report: Json = socket::get(&self.socket(), "/teams?fresh=true").await?;
        ensure!(!report["error"].to_string().contains("still applying"), "the pass at {} has not ended", self.name);
        Ok(report)
    }
}

#[derive(Clone, Copy)]
pub struct Team<'a> {
    pub site: &'a Site,
    pub namespace: &'static str,
}

/// The variables of a generated credentials file.
#[derive(Clone, Debug, PartialEq)]
pub struct Secret(pub BTreeMap<String, String>);

impl Secret {
    pub fn parse(text: &str) -> Secret {
        Secret(
            text.lines().filter_map(|line| line.split_once('=')).map(|(name, it)| (name.into(), it.into())).collect(),
        )
    }

    pub fn client(&self, site: &Site) -> Client {
        site.client(&self.0["AWS_ACCESS_KEY_ID"], &self.0["AWS_SECRET_ACCESS_KEY"])
    }
}

impl Team<'_> {
    pub fn file(&self, kind: &str, name: &str) -> PathBuf {
        self.site.dir.join(format!("rules/teams/{}/{kind}-{name}.yaml", self.namespace))
    }

    /// Creates or replaces a resource atomically.
    pub fn write(&self, kind: &str, name: &str, spec: Json) {
        let draft = self.file(kind, name).with_file_name(".draft");
        files::write(&draft, format!("{}\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {spec}\n", files::API));
        fs::rename(draft, self.file(kind, name)).expect("rename a resource");
    }

    pub fn remove(&self, kind: &str, name: &str) {
        fs::remove_file(self.file(kind, name)).expect("remove a resource");
    }

    /// Writes a Bucket of [`CLASS`].
    pub fn bucket(&self, name: &str, fields: Json) {
        self.write("Bucket", name, merged(json!({"className": CLASS}), fields));
    }

    /// Writes a BucketAccess whose Secret has the same name. `buckets` are pairs such as `("logs", "Read")`.
    pub fn access(&self, name: &str, buckets: &[(&str, &str)], fields: Json) {
        let buckets = Vec::from_iter(buckets.iter().map(|(name, access)| json!({"name": name, "access": access})));
        self.write("BucketAccess", name, merged(json!({"buckets": buckets, "secretName": name}), fields));
    }

    /// Waits until a resource's entry in the report satisfies `holds`, and returns it.
    pub async fn until(&self, kind: &str, name: &str, holds: impl Fn(&Json) -> bool) -> Json {
        wait::eventually(async || {
            let report = self.site.teams().await?;
            let rows = report[if kind == "Bucket" { "buckets" } else { "accesses" }].as_array().context("no list")?;
            let row = rows.iter().find(|it| it["claim"]["namespace"] == self.namespace && it["claim"]["name"] == name);
            ensure!(row.is_some_and(&holds), "{kind} {}/{name} at {}: {report:#}", self.namespace, self.site.name);
            Ok(row.cloned().unwrap_or_default())
        })
        .await
    }

    /// Waits for a reason code. That of a ready Bucket is `Bound`, and that of a ready BucketAccess `Granted`.
    pub async fn until_reason(&self, kind: &str, name: &str, reason: &str) -> Json {
        self.until(kind, name, |row| row["claim"]["reason"] == reason).await
    }

    pub fn secret_file(&self, name: &str) -> PathBuf {
        self.site.dir.join(format!("refs/teams/{}/{name}.env", self.namespace))
    }

    /// Waits until a BucketAccess is ready, and returns the Secret of the same name.
    pub async fn secret(&self, name: &str) -> Secret {
        self.until_reason("BucketAccess", name, "Granted").await;
        Secret::parse(&wait::eventually(async || Ok(fs::read_to_string(self.secret_file(name))?)).await)
    }
}
