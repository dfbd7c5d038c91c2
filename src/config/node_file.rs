//! [`NodeFile`]: the configuration file of a running node, whose pools commands can change.
use super::{Role, edit, listed, reloader, store_text};
use anyhow::{Context, anyhow, ensure};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage_cluster::admin::PoolCommand;
use storage_cluster::{ClusterSettings, Topology};
use storage_object::pools::SetId;
use storage_services::config::Settings;

pub struct NodeFile {
    path: PathBuf,
    /// The `cluster` section that needs no restart.
    running: Arc<Mutex<Option<ClusterSettings>>>,
}

impl NodeFile {
    pub fn new(path: &Path, running: ClusterSettings) -> NodeFile {
        NodeFile { path: path.to_owned(), running: Arc::new(Some(running).into()) }
    }

    /// Returns a function like that of [`super::store_again`].
    pub fn reloader(&self) -> impl Fn() -> Result<Settings, String> + use<> {
        reloader(&self.path, Role::Store, self.running.clone())
    }

    /// Writes the change that a command asks for, and returns the file's pools.
    pub fn edit_pools(&self, command: &PoolCommand) -> anyhow::Result<Topology> {
        let mut running = self.running.lock();
        let parse = |text: &str| {
            let parsed = store_text(&self.path, text).map_err(|problems| anyhow!(listed(&problems)))?;
            anyhow::Ok((parsed.cluster.context("the file has no `cluster` section")?, parsed.store))
        };
        let cannot_edit = || format!("cannot edit {}", self.path.display());
        let old = std::fs::read_to_string(&self.path).with_context(cannot_edit)?;
        let (before, store) = parse(&old)?;
        let mut new = old.clone();
        for (section, key, value) in changes(command, &before, store.drives.len())? {
            let edited = edit::with_key(&new, section, key, value).context("it is not written with one key per line");
            new = edited.with_context(cannot_edit)?;
        }
        let (after, store) = parse(&new)?;
        let (topology, _) = after.check(store.drives.len(), store.parity)?;
        if after != before {
            edit::replace(&self.path, &old, &new).with_context(cannot_edit)?;
        }
        if *running == Some(before) {
            *running = Some(after);
        }
        Ok(topology)
    }
}

/// Returns the keys to change, with their sections and new values. Null deletes a key.
fn changes(
    command: &PoolCommand,
    cluster: &ClusterSettings,
    drives: usize,
) -> anyhow::Result<Vec<(&'static str, &'static str, Value)>> {
    let (mut pools, mut changes) = (cluster.pools.clone(), Vec::new());
    match command {
        PoolCommand::Add(pool) if pools.contains(pool) => return Ok(changes),
        PoolCommand::Add(pool) => {
            ensure!(pools.iter().all(|other| other.id != pool.id), "it already has another pool {}", pool.id);
            pools.push(pool.clone());
            let of_first = (!cluster.members.is_empty()).then(|| cluster.drives_per_node.unwrap_or(drives));
            changes.push(("cluster", "drives_per_node", json!(of_first)));
        }
        PoolCommand::Forget(id) if *id == SetId::FIRST.pool => {
            let keys = [("cluster", "members"), ("cluster", "drives_per_node"), ("store", "parity")];
            return Ok(keys.map(|(section, key)| (section, key, Value::Null)).into());
        }
        PoolCommand::Forget(id) => pools.retain(|pool| pool.id != *id),
        _ => return Ok(changes),
    }
    changes.push(("cluster", "pools", if pools.is_empty() { Value::Null } else { json!(pools) }));
    Ok(changes)
}
