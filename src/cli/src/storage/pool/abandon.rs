//! `isthmus storage pool abandon`: gives up pools whose drives are permanently lost, so that the store serves the others again.
use super::nodes::Node;
use super::{StoreArgs, remove_entry};
use crate::shared::config_file::ConfigFile;
use crate::shared::output;
use crate::shared::socket::Error;
use isthmus_support::exit;
use std::sync::Arc;
use storage_cluster::admin::PoolCommand;
use storage_core::clock::SystemClock;
use storage_drive::OpenError;
use storage_node::{StartError, abandon_pools, readable_pools};
use storage_object::pools::PoolId;

const CONSEQUENCES: [&str; 6] = [
    "Its versions and open uploads are lost. Replicated versions come back from peers.",
    "Objects of any pool that were moved to a tier may become unreadable, if it had the record of their place there.",
    "Where it had a key's newest version or delete marker, an older version reappears. Peers may bring deleted versions back.",
    "Buckets, their settings and accounts come from copies in the other pools, which may lack the last seconds of changes.",
    "Events that were not delivered yet are lost. On several nodes, suspensions may be lost too.",
    "This cannot be undone, even if its drives return.",
];

/// Arguments of `isthmus storage pool abandon`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "On one machine, stop the store first. On several nodes, run the command on a node of a remaining pool."
)]
pub struct Args {
    /// IDs of all pools that are lost.
    #[arg(required = true, value_name = "ID", value_parser = clap::value_parser!(u8).range(1..))]
    ids: Vec<PoolId>,
    /// Give the pools up. Without this option, the command only says what that means.
    #[arg(long)]
    accept_data_loss: bool,
    #[command(flatten)]
    store: StoreArgs,
}

pub(super) async fn run(Args { ids, accept_data_loss, store }: &Args) -> Result<u8, Error> {
    let file = store.file(&store.site()?)?;
    let file =
        file.ok_or_else(|| Error::Refused("run this command on the store's machine, with --config FILE".into()))?;
    let (node, names) = (Node::of(&file), Vec::from_iter(ids.iter().map(|id| format!("pool {id}"))).join(" and "));
    match &node {
        Some(node) => {
            drop(node.send(PoolCommand::Abandon { pools: ids.clone(), is_confirmed: *accept_data_loss }).await?)
        }
        None => abandon_on_one_machine(&file, ids, *accept_data_loss).await?,
    }
    if !accept_data_loss {
        eprintln!(
            "REFUSED  nothing has changed. To give up {names}, add --accept-data-loss. For each pool, that means:"
        );
        CONSEQUENCES.iter().for_each(|line| eprintln!("  - {line}"));
        return Ok(exit::USAGE);
    }
    let mut next = Vec::new();
    for id in ids {
        next.push(match &node {
            Some(node) => format!("Pool {id} is removed: {}.", node.release(*id).await?),
            None => remove_entry(ConfigFile::read(&file.path).ok(), *id),
        });
    }
    next.extend(node.is_none().then(|| "Start the store.".into()));
    output::data_or(store.output, &serde_json::json!({ "abandoned": ids }), || {
        say!("ABANDONED  {names}. {} `isthmus status` shows the resync from peers.", next.join(" "))
    });
    Ok(exit::OK)
}

async fn abandon_on_one_machine(file: &ConfigFile, ids: &[PoolId], is_confirmed: bool) -> Result<(), Error> {
    let failed = |error| match error {
        StartError::Drives(OpenError::Busy { .. }) => Error::Refused("the store is running; stop it first".into()),
        error => Error::Unknown(error.into()),
    };
    let readable = readable_pools(&file.settings, Arc::new(SystemClock)).await.map_err(failed)?;
    for id in ids.iter().chain(readable.keys()) {
        return Err(Error::Refused(match (readable.get(id), ids.contains(id)) {
            (None, _) => format!("the store has no data in a pool {id}"),
            (Some(true), true) => {
                format!("pool {id} has enough drives to be read; replace its lost drives, or drain it")
            }
            (Some(false), false) => format!("pool {id} cannot be read either; bring its drives back, or name it too"),
            (Some(_), _) => continue,
        }));
    }
    if is_confirmed { abandon_pools(&file.settings, Arc::new(SystemClock), ids).await.map_err(failed) } else { Ok(()) }
}
