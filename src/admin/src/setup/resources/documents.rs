//! The trait for writing a site's Peers, grants and rules, implemented for a directory (`folder.rs`) and for a
//! Kubernetes API server (`cluster.rs`).
use super::stored::Inventory;
use crate::setup::message::Introduction;
use async_trait::async_trait;
use isthmus_config::setup::documents;
use isthmus_rule::FileRef;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// Whether a change is applied or only checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    DryRun,
    Apply,
}

/// A replication rule to add or edit, which sends an entire bucket to one peer.
#[derive(Clone, Copy, Debug)]
pub struct RuleChange<'a> {
    /// The name of the rule to edit, or `None` to add a new rule.
    pub existing: Option<&'a str>,
    /// Name of the Site.
    pub site: &'a str,
    pub bucket: &'a str,
    pub peer: &'a str,
    pub active_active: bool,
}

impl RuleChange<'_> {
    /// The manifest of the rule.
    pub fn manifest(&self, name: &str) -> String {
        documents::rule(name, self.site, self.bucket, self.peer, self.active_active)
    }

    /// The manifest that a command stores. A one-way rule must not relay before its destination accepts that, which the
    /// command then asks for (`relay.rs`).
    pub(in crate::setup) fn stored_manifest(&self, name: &str) -> String {
        self.manifest(name) + if self.active_active { "" } else { "  forward: Own\n" }
    }

    /// The merge patch that makes this change to the spec of an existing rule.
    pub(in crate::setup) fn patch(&self) -> Json {
        json!({"mode": if self.active_active { "ActiveActive" } else { "OneWay" }})
    }

    /// Returns an unused name for a new rule. Names can collide: bucket `a-to-b` with peer `c` and bucket `a` with peer
    /// `b-to-c` produce the same default name.
    pub fn free_name(&self, is_taken: impl Fn(&str) -> bool) -> String {
        let name = format!("{}-to-{}", self.bucket, self.peer);
        // A bucket name may have a hyphen beside a dot, and a resource name may not.
        let name = if name.contains(".-") || name.contains("-.") { name.replace('.', "-") } else { name };
        free_name(&name, is_taken)
    }
}

/// `name`, or the first of `name-2`, `name-3` and so on that is not taken.
pub fn free_name(name: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let numbered = (2..u32::MAX).map(|number| format!("{name}-{number}"));
    std::iter::once(name.to_owned()).chain(numbered).find(|name| !is_taken(name)).expect("few names are taken")
}

/// Writes a site's Peer resources, replication rules and inbound grants (a peer's permissions to write to local
/// buckets). Methods that write return the names of the changed files or objects, for display.
#[async_trait]
pub trait Documents: Send + Sync {
    /// Checks that resources can be written, without changing any.
    async fn check(&self) -> Result<(), String>;
    /// Writes the Peer resource and the CA of another site.
    async fn add_peer(&self, other: &Introduction) -> Result<Vec<String>, String>;
    /// Lets a peer write to a bucket here, by adding an inbound entry.
    async fn put_grant(&self, peer: &str, bucket: &str, mode: Mode) -> Result<String, String>;
    /// Adds or edits a replication rule. The first returned value is the rule's name. An edit that could damage an
    /// operator's manual changes is refused.
    async fn put_rule(&self, rule: &RuleChange<'_>, mode: Mode) -> Result<(String, String), String>;
    /// Reads the site's resources, and finds out who manages each.
    async fn inventory(&self) -> Result<Inventory, String>;
    /// Sets the `origins` of a peer's inbound entry for a bucket. The caller checks who manages the Peer.
    async fn put_origins(&self, peer: &str, bucket: &str, origins: &[String]) -> anyhow::Result<String>;
    /// Reads the resources of one kind, which is much faster than [`Documents::inventory`] at a site with many rules.
    async fn resources_of(&self, kind: &'static str) -> anyhow::Result<Inventory>;
    /// Creates a resource, or replaces its spec. The caller checks who manages it.
    async fn put_resource(&self, kind: &'static str, name: &str, spec: &Json) -> anyhow::Result<String>;
    /// Removes a resource. The caller checks who manages it.
    async fn remove_resource(&self, kind: &'static str, name: &str) -> anyhow::Result<String>;
    /// Writes a peer's CA, or another file about the peers that is not secret.
    async fn put_file(&self, file: &FileRef, text: &str) -> anyhow::Result<String>;
    /// Removes a rule. The caller checks who manages it.
    async fn remove_rule(&self, name: &str) -> Result<String, String>;
    /// Applies a JSON merge patch to the spec of a Peer or a rule. The caller checks who manages it.
    async fn patch_spec(&self, kind: &str, name: &str, patch: &Json) -> anyhow::Result<String>;
    /// Like [`Documents::patch_spec`], for a patch whose `inbound` list is the Peer's without the grant for `bucket`.
    /// A writer that shares its resources with others must keep their changes to that list.
    async fn remove_grant(&self, peer: &str, _bucket: &str, patch: &Json) -> anyhow::Result<String> {
        self.patch_spec("Peer", peer, patch).await
    }
    /// Checks that a Peer and its rules can be removed without affecting anything else.
    async fn check_removal(&self, peer: &str) -> Result<(), String>;
    /// Removes a Peer, its CA and the rules that send to it.
    async fn remove_peer(&self, peer: &str) -> Result<Vec<String>, String>;
    /// Reads the spec of a Migration in order to change it. Fails if a change could damage an operator's manual edits.
    async fn migration(&self, name: &str) -> Result<Option<Json>, String>;
    /// Creates a Migration, or replaces its spec with that of `resource`.
    async fn put_migration(&self, name: &str, resource: Json) -> Result<(), String>;
    /// Creates or replaces the Secret with the keys of a migration.
    async fn put_secret(&self, _name: &str, _data: &BTreeMap<String, Vec<u8>>) -> Result<(), String> {
        Err("the replicator may not write Secrets; put the keys into one and apply a Migration resource, or omit --from \
             to continue an existing migration"
            .into())
    }
}
