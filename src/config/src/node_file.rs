//! [`NodeFile`]: the configuration file of a running node, whose pools commands can change.
mod new_drives;

use super::store::cluster::pools_as_written;
use super::{Role, edit, listed, reloader, store_text};
use anyhow::{Context, anyhow, ensure};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage_cluster::admin::PoolCommand;
use storage_cluster::{ClusterSettings, Member, PoolSettings, Topology};
use storage_core::text_file;
use storage_object::pools::{PoolId, SetId};
use storage_services::config::{self, Settings};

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

    /// Writes the change that a command asks for, and returns the file's pools. An unconfirmed command is only checked.
    pub fn edit_pools(&self, command: &PoolCommand) -> anyhow::Result<Topology> {
        let mut running = self.running.lock();
        let parse = |text: &str| {
            let parsed = store_text(&self.path, text).map_err(|problems| anyhow!(listed(&problems)))?;
            anyhow::Ok((parsed.cluster.context("the file has no `cluster` section")?, parsed.store))
        };
        let cannot_edit = || format!("cannot edit {}", self.path.display());
        let old = text_file::read(&self.path).with_context(cannot_edit)?;
        let (before, store) = parse(&old)?;
        let mut new = old.clone();
        for (section, key, value) in changes(command, &before, &store)? {
            let edited = edit::with_key(&new, section, key, value).context("it is not written with one key per line");
            new = edited.with_context(cannot_edit)?;
        }
        let edited = with_directories(command, new, &before, &store);
        let new = edited.context("it is not written with one key per line").with_context(cannot_edit)?;
        let (after, edited_store) = parse(&new)?;
        let (topology, _) = after.check(edited_store.drives.len(), edited_store.parity)?;
        if let PoolCommand::AddDrives { directories, is_confirmed, .. } = command {
            if after != before {
                let dir = std::path::absolute(&self.path)?.with_file_name("");
                new_drives::check(directories, &store.all_drives(), &dir)?;
                // Replacing a file needs a temporary one beside it.
                new_drives::check_writable(&dir).with_context(cannot_edit)?;
            }
            if !is_confirmed {
                return Ok(topology);
            }
        }
        if after != before {
            edit::replace(&self.path, &old, &new).with_context(cannot_edit)?;
        }
        if *running == Some(before) {
            *running = Some(after);
        }
        Ok(topology)
    }
}

/// Returns the text with the change to this node's own directories, or `None` if it cannot be edited.
fn with_directories(
    command: &PoolCommand,
    text: String,
    cluster: &ClusterSettings,
    store: &Settings,
) -> Option<String> {
    let is_listed = |id: PoolId| store.pools.iter().any(|pool| pool.id == id);
    match command {
        PoolCommand::AddDrives { pool, directories, .. } if !directories.is_empty() && !is_listed(pool.id) => {
            edit::with_pool(&text, &config::PoolSettings { id: pool.id, drives: directories.clone(), parity: None })
        }
        PoolCommand::Forget(id) if is_listed(*id) => edit::without_pool(&text, *id),
        PoolCommand::Forget(id) if first_pool_of_node(cluster) == Some(*id) => {
            edit::with_key(&text, "store", "drives", Value::Null)
        }
        _ => Some(text),
    }
}

/// Returns the pool to which `store.drives` belongs.
fn first_pool_of_node(cluster: &ClusterSettings) -> Option<PoolId> {
    let has_node = |members: &[Member]| members.iter().any(|member| member.name == cluster.node);
    let added = cluster.pools.iter().filter(|pool| has_node(&pool.members)).map(|pool| pool.id);
    added.chain(has_node(&cluster.members).then_some(SetId::FIRST.pool)).min()
}

/// A key to change, with its section and its new value. Null deletes the key.
type Change = (&'static str, &'static str, Value);

/// Returns the changes to the pools of the `cluster` section.
fn changes(command: &PoolCommand, cluster: &ClusterSettings, store: &Settings) -> anyhow::Result<Vec<Change>> {
    match command {
        PoolCommand::Add(pool) => with_pool(cluster, store, pool.clone()),
        PoolCommand::AddDrives { pool, directories, .. } => {
            let listed = store.pools.iter().find(|listed| listed.id == pool.id);
            ensure!(listed.is_none_or(|it| it.drives == *directories), "it has other drives in pool {}", pool.id);
            // This file may have other addresses for the nodes than that of the sender.
            let names = || pool.members.iter().map(|member| &member.name);
            let mut lists = [&cluster.members].into_iter().chain(cluster.pools.iter().map(|other| &other.members));
            let members = lists.find(|list| list.iter().map(|member| &member.name).eq(names()));
            let members = members.context("it has no pool with these nodes")?.clone();
            with_pool(cluster, store, PoolSettings { members, ..pool.clone() })
        }
        PoolCommand::Forget(id) => Ok(without_pool(cluster, *id)),
        _ => Ok(Vec::new()),
    }
}

fn with_pool(cluster: &ClusterSettings, store: &Settings, pool: PoolSettings) -> anyhow::Result<Vec<Change>> {
    if cluster.pools.contains(&pool) {
        return Ok(Vec::new());
    }
    ensure!(cluster.pools.iter().all(|other| other.id != pool.id), "it already has another pool {}", pool.id);
    let of_first = (!cluster.members.is_empty()).then(|| cluster.drives_per_node.unwrap_or(store.drives.len()));
    let pools = [cluster.pools.clone(), vec![pool]].concat();
    let pools = pools_as_written(&cluster.members, &pools);
    Ok(vec![("cluster", "drives_per_node", json!(of_first)), ("cluster", "pools", pools)])
}

/// Deletes a pool. Its member list stays, without drives, for as long as a later pool uses those nodes.
fn without_pool(cluster: &ClusterSettings, id: PoolId) -> Vec<Change> {
    let mut pools = cluster.pools.clone();
    for pool in pools.iter_mut().filter(|pool| pool.id == id) {
        (pool.drives_per_node, pool.parity) = (0, None);
    }
    let in_use: Vec<Vec<Member>> =
        pools.iter().filter(|pool| pool.drives_per_node > 0).map(|pool| pool.members.clone()).collect();
    let is_host = |pool: &PoolSettings| {
        let has_same_nodes = |other: &PoolSettings| other.id < pool.id && other.members == pool.members;
        in_use.contains(&pool.members) && pool.members != cluster.members && !cluster.pools.iter().any(has_same_nodes)
    };
    pools.retain(|pool| pool.drives_per_node > 0 || is_host(pool));

    let mut changes = Vec::new();
    if id == SetId::FIRST.pool || cluster.drives_per_node == Some(0) {
        changes.push(("store", "parity", Value::Null));
        if in_use.contains(&cluster.members) {
            changes.push(("cluster", "drives_per_node", json!(0)));
        } else {
            changes.extend([("cluster", "members", Value::Null), ("cluster", "drives_per_node", Value::Null)]);
        }
    }
    if pools != cluster.pools {
        let written = if pools.is_empty() { Value::Null } else { pools_as_written(&cluster.members, &pools) };
        changes.push(("cluster", "pools", written));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn members(names: [&str; 3]) -> Vec<Member> {
        names.map(|name| Member { name: name.into(), address: format!("{name}:1") }).into()
    }

    /// Returns the file of the node `node` in a store whose pool 1 is on `a` to `c`, and whose pool 2 is on `d` to `f`.
    fn text_of(node: &str) -> String {
        let (first, second) = (json!(members(["a", "b", "c"])), json!(members(["d", "e", "f"])));
        format!(
            "origin: fra\napi: {{listen: '127.0.0.1:1', tls_dir: tls, clients: [spiffe://a/b]}}\n\
             store:\n  drives: [old]\n  parity: 1\n  region: here\n\
             cluster:\n  node: {node}\n  members: {first}\n  pools:\n  - {{id: 2, members: {second}, drives_per_node: 1}}\n"
        )
    }

    #[test]
    fn a_member_list_stays_until_the_last_pool_on_its_nodes_is_forgotten() {
        for (node, hosts, host) in [("a", ["a", "b", "c"], 1), ("d", ["a", "b", "c"], 1), ("a", ["d", "e", "f"], 2)] {
            let dir = tempfile::tempdir().unwrap();
            let (path, is_host) = (dir.path().join("store.yaml"), hosts.contains(&node));
            fs::write(&path, text_of(node)).unwrap();
            let file = NodeFile::new(&path, store_text(&path, &text_of(node)).unwrap().cluster.unwrap());
            let edit = |command| {
                let pools = file.edit_pools(&command).unwrap().pools;
                Vec::from_iter(pools.iter().map(|pool| (pool.id, pool.layout.drives_per_node)))
            };
            let add = |is_confirmed| PoolCommand::AddDrives {
                pool: PoolSettings { id: 3, members: members(hosts), drives_per_node: 1, parity: None },
                directories: Vec::from_iter(is_host.then(|| dir.path().join("new"))),
                is_confirmed,
            };

            edit(add(false));
            assert_eq!(fs::read_to_string(&path).unwrap(), text_of(node));
            assert_eq!(edit(add(true)), [(1, 1), (2, 1), (3, 1)]);
            let left = edit(PoolCommand::Forget(host));
            assert!(left.len() == 3 && left.contains(&(host, 0)), "{left:?}");
            assert_eq!(fs::read_to_string(&path).unwrap().contains("[old]"), !is_host);
            if !is_host {
                assert_eq!(edit(PoolCommand::Forget(3)), [(3 - host, 1)]);
            }
        }
    }

    #[test]
    fn a_pool_on_existing_nodes_is_refused_unless_both_sections_describe_it() {
        let repeated = format!("members: {}", json!(members(["a", "b", "c"])));
        for (nodes, own, expected) in [
            ("nodes_of_pool: 1", "", "has 0 drives"),
            ("nodes_of_pool: 2", "{id: 3, drives: [new]}", "and no others"),
            ("nodes_of_pool: 1", "{id: 3, drives: [new], parity: 0}", "belongs in cluster.pools"),
            ("nodes_of_pool: 3", "", "no earlier pool"),
            ("parity: 1", "", "either members or nodes_of_pool"),
            (repeated.as_str(), "", "write `nodes_of_pool: 1`"),
        ] {
            let text = text_of("a").replace("store:\n", &format!("store:\n  pools: [{own}]\n"));
            let text = format!("{text}  - {{id: 3, drives_per_node: 1, {nodes}}}\n");
            let problems = listed(&store_text(Path::new("store.yaml"), &text).err().unwrap_or_default());
            assert!(problems.contains(expected), "{nodes}: {problems}");
        }
    }
}
