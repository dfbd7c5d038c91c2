//! `isthmus storage pool`: lists, drains and removes the pools of a store. `pool/add.rs` adds one.
mod abandon;
mod add;
mod disks;
mod node_drives;
mod nodes;

use crate::shared::client::{api, call};
use crate::shared::config_file::ConfigFile;
use crate::shared::output::{self, Format};
use crate::shared::socket::Error;
use crate::shared::store_tables;
use crate::shared::target::TargetArgs;
use crate::shared::watch::Watch;
use isthmus_config::edit;
use isthmus_report::pools::drain_progress;
use isthmus_report::verdict::awaits_operator;
use isthmus_support::exit;
use std::path::{Path, PathBuf};
use std::time::Duration;
use storage_api::{PoolList, PoolReport};
use storage_object::pools::{PoolId, PoolState, SetId};
use tokio::time::{Instant, sleep};

/// The pause between two requests of a command that waits.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a change may take. Removing a pool waits for requests in flight, and closes drives.
const CHANGE_TIMEOUT: Duration = Duration::from_mins(1);
/// How long `--wait` tolerates a store that does not answer, as during a restart or a takeover.
const OUTAGE_MAX: Duration = Duration::from_mins(2);
const TAKEOVER_MAX: Duration = Duration::from_secs(5);
const NODES_PAGE: &str = "docs/operations/drives.md";

/// The subcommands of `isthmus storage pool`.
#[derive(clap::Subcommand, Debug)]
pub enum PoolVerb {
    /// Add a pool of drives to the store's machines, or a pool of further nodes.
    Add(add::Args),
    /// Give up a pool whose drives are permanently lost, and serve the other pools again.
    #[command(display_order = 100)]
    Abandon(abandon::Args),
    /// List the pools, with their space and the progress of drains.
    List {
        #[command(flatten)]
        store: StoreArgs,
        #[command(flatten)]
        watch: Watch,
    },
    /// Move everything in a pool to the other pools.
    Drain {
        #[command(flatten)]
        pool: PoolArgs,
        /// Wait until the pool is drained. Ctrl-C stops only the waiting.
        #[arg(long)]
        wait: bool,
    },
    /// Stop a drain, so that the pool takes new objects again.
    Cancel(PoolArgs),
    /// Remove a drained pool from the store and from its configuration file.
    Remove(PoolArgs),
}

/// The options of all commands for pools.
#[derive(clap::Args, Debug)]
pub struct StoreArgs {
    /// Use the store with this YAML configuration file, or in this directory. Default: site.yaml or store.yaml beside the
    /// admin socket.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    target: TargetArgs,
    /// Choose the output format.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
}

/// Arguments of the commands that change one pool.
#[derive(clap::Args, Debug)]
pub struct PoolArgs {
    /// ID of the pool, as shown by `isthmus storage pool list`.
    #[arg(value_parser = clap::value_parser!(u8).range(1..))]
    id: PoolId,
    #[command(flatten)]
    store: StoreArgs,
}

impl StoreArgs {
    /// Returns the admin socket or endpoint of the store.
    fn site(&self) -> Result<PathBuf, Error> {
        match self.config.as_deref().map(ConfigFile::read).transpose()? {
            Some(file) if !self.target.is_given() => Ok(file.socket),
            _ => self.target.resolve().map_err(Error::refused),
        }
    }

    /// Returns the configuration of the store at `site`, if it is known.
    fn file(&self, site: &Path) -> Result<Option<ConfigFile>, Error> {
        self.config.as_deref().map_or_else(|| ConfigFile::beside(site), |path| ConfigFile::read(path).map(Some))
    }

    fn print(&self, headline: &str, list: &PoolList) {
        output::data_or(self.output, list, || {
            if !headline.is_empty() {
                say!("{}\n", crate::shared::target::hinted(headline));
            }
            say_all!(format_args!("{}\n", store_tables::pools(&list.pools)));
        });
    }
}

/// Runs a command. Exit code: 0 on success, 1 if a pool has a problem or an awaited drain was cancelled, 2 if the command could
/// not be completed, 64 if it was refused.
pub async fn run(verb: &PoolVerb) -> u8 {
    let code = |outcome: Result<u8, Error>| outcome.unwrap_or_else(|error| error.report());
    match verb {
        PoolVerb::Add(args) => code(add::run(args).await),
        PoolVerb::Abandon(args) => code(abandon::run(args).await),
        PoolVerb::List { store, watch } => watch.run(async || code(show(store).await)).await,
        PoolVerb::Drain { pool, wait } => code(drain(pool, *wait).await),
        PoolVerb::Cancel(pool) => code(cancel(pool).await),
        PoolVerb::Remove(pool) => code(remove(pool).await),
    }
}

async fn list(site: &Path) -> Result<PoolList, Error> {
    call(site, api::LIST_POOLS).send().await
}

async fn change(site: &Path, operation: api::Operation<PoolList>, id: PoolId) -> Result<PoolList, Error> {
    call(site, operation).query(&[("id", &id.to_string())]).within(CHANGE_TIMEOUT).send().await
}

fn find(list: &PoolList, id: PoolId) -> Option<&PoolReport> {
    list.pools.iter().find(|pool| pool.id == id)
}

async fn show(store: &StoreArgs) -> Result<u8, Error> {
    let site = store.site()?;
    let list = list(&site).await?;
    let problem = problem(&list);
    store.print(&problem.as_ref().map(|why| format!("DEGRADED  {why}")).unwrap_or_default(), &list);
    if let Some(file) = store.file(&site).ok().flatten().filter(|file| !file.is_node && !store.output.is_data()) {
        let configured = file.settings.all_pools().into_iter().filter_map(|pool| find(&list, pool.id));
        for PoolReport { id, .. } in configured.filter(|pool| pool.state == PoolState::Removed) {
            let (path, remedy) = (file.path.display(), "delete them there, or give a new pool an unused ID");
            eprintln!("WARNING  pool {id} was removed, so the store ignores its drives in {path}; {remedy}");
        }
    }
    Ok(if problem.is_some() { exit::DEGRADED } else { exit::OK })
}

/// Returns the most serious problem of the pools.
fn problem(list: &PoolList) -> Option<String> {
    let mut in_use = list.pools.iter().filter(|pool| pool.state.holds_data());
    let unreadable = in_use.find(|pool| pool.sets.iter().any(|set| set.online_drives + set.parity < set.drives));
    let unreadable =
        unreadable.map(|pool| format!("too few drives are online to read pool {}; see `isthmus status`", pool.id));
    list.problem.clone().or(unreadable).or_else(|| Some(list.configuration_error.as_ref()?.message.clone()))
}

async fn drain(PoolArgs { id, store }: &PoolArgs, wait: bool) -> Result<u8, Error> {
    let site = store.site()?;
    let mut list = change(&site, api::DRAIN_POOL, *id).await?;
    if wait {
        list = follow_drain(&site, *id, list).await?;
        if list.spans_nodes && find(&list, *id).is_some_and(|pool| pool.state == PoolState::Drained) {
            nodes::until_primary_leaves(&site, *id).await?;
        }
    }
    let obstacle = if wait { lasting_obstacle(&site, find(&list, *id)).await } else { None };
    let (code, headline) = match find(&list, *id).map(|pool| pool.state) {
        Some(PoolState::Draining) if wait => {
            let why = obstacle.unwrap_or("it has waited for a link; see `isthmus status`".into());
            (exit::DEGRADED, format!("HELD  the drain of pool {id} continues once this is fixed: {why}"))
        }
        Some(PoolState::Draining) => {
            (exit::OK, format!("DRAINING  pool {id}; `isthmus storage pool list` shows the progress"))
        }
        Some(PoolState::Drained) => {
            (exit::OK, format!("DRAINED  pool {id}; next, run `isthmus storage pool remove {id}`"))
        }
        Some(PoolState::Removed) => (exit::OK, format!("REMOVED  pool {id} is no longer part of the store")),
        _ => (exit::DEGRADED, format!("CANCELLED  the drain of pool {id} was cancelled")),
    };
    store.print(&headline, &list);
    Ok(code)
}

/// Says why a drain cannot end until an operator acts. It moves a version only once the links have read it.
async fn lasting_obstacle(site: &Path, pool: Option<&PoolReport>) -> Option<String> {
    let awaited = pool?.drain.as_ref()?.waiting_for.as_ref()?;
    let links = call(site, api::GET_STATUS).read().await.ok()?.links;
    let suspended = links.iter().filter(|link| link.suspended.is_some() && link.backlog_versions != Some(0));
    suspended.filter(|link| awaited.contains(&link.peer)).find_map(awaits_operator)
}

/// Shows the progress of a drain, and returns the pools once it has ended or needs an operator.
async fn follow_drain(site: &Path, id: PoolId, mut latest: PoolList) -> Result<PoolList, Error> {
    let (mut progress, mut answered_at) = (output::Progress::start(), Instant::now());
    while let Some(pool) =
        find(&latest, id).filter(|pool| matches!(pool.state, PoolState::Draining | PoolState::Unknown))
    {
        if lasting_obstacle(site, Some(pool)).await.is_some() {
            break;
        }
        pool.drain.iter().for_each(|drain| progress.show(&drain_progress(drain), ""));
        // Through the admin API, each request adds a line to the audit log.
        sleep(4 * POLL_INTERVAL).await;
        match list(site).await {
            Ok(list) => (latest, answered_at) = (list, Instant::now()),
            Err(Error::Unknown(_)) if answered_at.elapsed() < OUTAGE_MAX => {}
            Err(error) => return Err(error),
        }
    }
    Ok(latest)
}

async fn cancel(PoolArgs { id, store }: &PoolArgs) -> Result<u8, Error> {
    let site = store.site()?;
    let was_active = find(&list(&site).await?, *id).is_some_and(|pool| pool.state == PoolState::Active);
    let list = change(&site, api::CANCEL_DRAIN, *id).await?;
    let headline = if was_active {
        format!("OK  pool {id} was not draining")
    } else {
        format!("CANCELLED  pool {id} is no longer draining; what has moved stays in the other pools")
    };
    store.print(&headline, &list);
    Ok(exit::OK)
}

async fn remove(PoolArgs { id, store }: &PoolArgs) -> Result<u8, Error> {
    let site = store.site()?;
    let node = store.file(&site).ok().flatten().as_ref().and_then(nodes::Node::of);
    if let Some(node) = node.as_ref().filter(|node| node.cluster.pools.iter().any(|pool| pool.id == *id)) {
        let list = list(&site).await?;
        if find(&list, *id).is_none() {
            node.withdraw(*id).await?;
            store.print(&format!("REMOVED  pool {id} was never attached, and no node lists it any more"), &list);
            return Ok(exit::OK);
        }
    }
    let begun = Instant::now();
    let list = loop {
        match change(&site, api::REMOVE_POOL, *id).await {
            // A new term begins as soon as a pool of nodes is drained.
            Err(Error::Unknown(_)) if begun.elapsed() < TAKEOVER_MAX => sleep(POLL_INTERVAL).await,
            changed => break changed?,
        }
    };
    let next = if let Some(node) = node {
        node.release(*id).await?
    } else if list.spans_nodes {
        format!(
            "switch its nodes off if `isthmus storage nodes` shows them as removed, and then delete it from the configuration \
             ({NODES_PAGE})"
        )
    } else {
        format!("its drives can be unplugged. {}", remove_entry(store.file(&site).ok().flatten(), *id))
    };
    store.print(&format!("REMOVED  pool {id}; {next}"), &list);
    Ok(exit::OK)
}

/// Removes a pool from the configuration, and returns a sentence about the outcome. The store ignores an entry that stays.
fn remove_entry(file: Option<ConfigFile>, id: PoolId) -> String {
    let entry = if id == SetId::FIRST.pool { "store.drives and store.parity" } else { "its entry in store.pools" };
    let Some(file) = file else { return format!("Delete {entry} from the store's configuration.") };
    let is_listed = file.settings.all_pools().iter().any(|pool| pool.id == id);
    let edited = if is_listed { file.replace(edit::without_pool(&file.text, id)) } else { Ok(()) };
    match edited {
        Ok(()) => format!("{} no longer lists it.", file.path.display()),
        Err(why) => format!("Delete {entry} from {}, which cannot be edited: {why:#}.", file.path.display()),
    }
}
