//! `isthmus storage pool add`: writes a pool into the configuration file, where the store finds it.
//!
//! No request to the admin API names a directory. Only someone who may edit that file, or who has the key of the store's nodes,
//! can make the store format one.
use super::nodes::Node;
use super::{NODES_PAGE, POLL_INTERVAL, StoreArgs, disks, find, list};
use crate::serve::site::{check_empty_drive, expand_drives};
use crate::shared::config_file::ConfigFile;
use crate::shared::output;
use crate::shared::socket::Error;
use anyhow::anyhow;
use isthmus_config::edit;
use isthmus_support::exit;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use storage_api::PoolList;
use storage_core::clock::{Clock, SystemClock};
use storage_drive::OpenError;
use storage_drive::open::{self, check_new_directories};
use storage_node::{StartError, read_pool_map};
use storage_object::pools::{PoolId, PoolState};
use storage_services::config::{PoolSettings, drives_per_set};
use tokio::time::{Instant, sleep};

/// How long the store may take to format the drives and activate the pool.
const ACTIVE_WAIT_MAX: Duration = Duration::from_mins(2);

/// Arguments of `isthmus storage pool add`.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Use these empty directories as the pool's drives, such as /mnt/new{0...7}. On several nodes, they are those of each node.
    #[arg(long, value_name = "PATH", num_args = 1.., required_unless_present = "nodes")]
    drives: Vec<String>,
    /// Add these nodes, at least three, to a store on several nodes. The default port is 9002. Default: add the drives to the
    /// nodes of this node's pool.
    #[arg(long, value_name = "HOST[:PORT]", num_args = 1.., value_delimiter = ',')]
    nodes: Vec<String>,
    /// Use this many parity shards in each erasure set. Default: half of a set's drives, at most 4.
    #[arg(long, value_name = "N")]
    parity: Option<u8>,
    #[command(flatten)]
    store: StoreArgs,
}

pub(super) async fn run(args: &Args) -> Result<u8, Error> {
    let site = args.store.site()?;
    if !args.nodes.is_empty() {
        return super::nodes::add(&args.store, &site, &args.nodes, &args.drives, args.parity).await;
    }
    let file = args.store.file(&site)?;
    if let Some(file) = &file
        && let Some(node) = Node::of(file)
    {
        return super::node_drives::add(&args.store, &site, (&node, file), &args.drives, args.parity).await;
    }
    let running = list(&site).await;
    if running.as_ref().is_ok_and(|list| list.spans_nodes) {
        return Err(Error::Refused(format!(
            "this store has several nodes; run the command on one of them with --config FILE, or see {NODES_PAGE}"
        )));
    }
    let file = file.ok_or_else(|| {
        let why = "cannot find the store's configuration file; run this command on the store's machine with --config FILE. \
                   On Kubernetes, see docs/operations/kubernetes.md";
        Error::Refused(why.into())
    })?;
    let is_running = running.is_ok();
    let states = match running {
        Ok(list) => list.pools.iter().map(|pool| (pool.id, pool.state)).collect(),
        Err(Error::Unknown(why)) => read_stopped(&file, &why).await?,
        Err(refused) => return Err(refused),
    };
    let drives = expand_drives(&args.drives).map_err(Error::refused)?;
    let id = configure(&file, drives, args.parity, &states)?;
    if is_running {
        let list = until_active(&site, id, &file.path).await?;
        args.store.print(&format!("ADDED  pool {id} is active, and {} lists it", file.path.display()), &list);
    } else if args.store.output.is_data() {
        output::data(args.store.output, &serde_json::json!({ "configured": id }));
    } else {
        say!("CONFIGURED  {} lists pool {id}; the store is stopped, and adds it when it starts", file.path.display());
    }
    Ok(exit::OK)
}

/// Reads the pools from the drives, because the file does not have the IDs of removed ones.
async fn read_stopped(file: &ConfigFile, unanswered: &anyhow::Error) -> Result<BTreeMap<PoolId, PoolState>, Error> {
    read_pool_map(&file.settings, Arc::new(SystemClock)).await.map_err(|error| match error {
        StartError::Drives(OpenError::Busy { .. }) => Error::Unknown(anyhow!(
            "the store is running, but did not list its pools: {unanswered:#}; if its replicator runs elsewhere, add \
             --site with its URL or admin socket"
        )),
        error => Error::Unknown(error.into()),
    })
}

/// Validates a pool and writes it into the file, unless an earlier run has done that. Returns its ID.
fn configure(
    file: &ConfigFile,
    drives: Vec<PathBuf>,
    parity: Option<u8>,
    states: &BTreeMap<PoolId, PoolState>,
) -> Result<PoolId, Error> {
    let mut settings = file.settings.clone();
    if let Some(same) = settings.pools.iter().find(|pool| pool.drives == drives && pool.parity == parity)
        && matches!(states.get(&same.id), None | Some(PoolState::Joining | PoolState::Active))
    {
        return Ok(same.id);
    }
    check_unlisted(file, &drives, states)?;
    let highest = states.keys().copied().chain(settings.pools.iter().map(|pool| pool.id)).max().unwrap_or(1);
    let id = highest.checked_add(1).ok_or_else(|| {
        Error::Refused(format!("the store has used pool ID {highest}; add an entry with an unused ID to store.pools"))
    })?;
    settings.pools.push(PoolSettings { id, drives: drives.clone(), parity });
    if let Some(problem) = settings.problems().into_iter().next() {
        return Err(Error::Refused(problem.message));
    }
    drives.iter().try_for_each(|drive| check_empty_drive(drive, file.dir())).map_err(Error::refused)?;
    check_new_directories(&drives).map_err(|error| Error::Refused(error.reason()))?;
    let mut others = file.settings.all_pools();
    others.retain(|other| states.get(&other.id).is_none_or(|state| state.holds_data()));
    if let ([only], None) = (&drives[..], parity)
        && others.iter().any(|other| parity_of(other) > Some(0))
    {
        return Err(Error::Refused(format!(
            "--drives names only the directory {}, and the whole store would fail with that drive; list several \
             directories, such as /mnt/new{{0...3}}, or confirm with --parity 0",
            only.display()
        )));
    }
    disks::check_separate(&drives, &others)?;
    // A site's directory can be moved together with the drives in it.
    let drives = drives.iter().map(|drive| drive.strip_prefix(file.dir()).unwrap_or(drive).to_owned()).collect();
    let pool = PoolSettings { id, drives, parity };
    file.replace(edit::with_pool(&file.text, &pool)).map_err(|why| {
        let (path, entry) = (file.path.display(), edit::pool_entry(&pool));
        Error::Unknown(anyhow!("cannot edit {path}: {why:#}. Add this to store.pools, which needs no restart: {entry}"))
    })?;
    if others.iter().all(|other| parity_of(other) > parity_of(&pool)) {
        eprintln!(
            "WARNING  pool {id} survives fewer drive failures than the others, and the store needs all of its pools; to undo \
             this, drain and remove it"
        );
    }
    Ok(id)
}

/// Refuses a directory that the file has for another pool.
fn check_unlisted(file: &ConfigFile, drives: &[PathBuf], states: &BTreeMap<PoolId, PoolState>) -> Result<(), Error> {
    for PoolSettings { id, drives: listed, .. } in file.settings.all_pools() {
        let Some(dir) = drives.iter().find(|dir| listed.contains(dir)) else { continue };
        let advice = match states.get(&id) {
            Some(PoolState::Removed) => format!("that pool was removed, so delete it from {}", file.path.display()),
            Some(PoolState::Drained) => format!("run `isthmus storage pool remove {id}`, and empty its drives"),
            _ => "choose other directories".into(),
        };
        return Err(Error::Refused(format!("--drives: {} is listed for pool {id}; {advice}", dir.display())));
    }
    Ok(())
}

fn parity_of(pool: &PoolSettings) -> Option<u8> {
    open::parity(drives_per_set(pool.drives.len()).ok()?, pool.parity).ok()
}

/// Waits for the store to add a pool. After a failure the entry stays in the file, because the store may yet succeed.
async fn until_active(site: &Path, id: PoolId, file: &Path) -> Result<PoolList, Error> {
    let (begun, begun_millis) = (Instant::now(), SystemClock.now_millis());
    let why = loop {
        if let Ok(list) = list(site).await {
            let state = find(&list, id).map(|pool| pool.state);
            if state == Some(PoolState::Active) {
                return Ok(list);
            }
            if let Some(error) = list.configuration_error.filter(|error| state.is_none() && error.at > begun_millis) {
                break error.message;
            }
        }
        if begun.elapsed() > ACTIVE_WAIT_MAX {
            break format!(
                "pool {id} is not active after {}s; see `isthmus status --workers`",
                ACTIVE_WAIT_MAX.as_secs()
            );
        }
        sleep(POLL_INTERVAL).await;
    };
    Err(Error::Unknown(anyhow!("{why}. The pool stays in {}, and the store keeps trying to add it", file.display())))
}
