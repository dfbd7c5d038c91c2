//! `isthmus storage`: checks drives and nodes, and plans, adds or removes capacity.
pub mod lost;
pub mod nodes;
pub mod plan;
pub mod pool;
pub mod status;

use crate::shared::watch::WatchedArgs;
use clap::Subcommand;

#[derive(Subcommand, Debug)]
pub(crate) enum StorageCommand {
    /// Show drive health, free space and rebuild progress.
    Status(WatchedArgs),
    /// List the versions whose data is lost, and why they have not been restored from a peer.
    Lost(WatchedArgs),
    /// Show the usable space and fault tolerance of a layout, offline.
    Plan(plan::Args),
    /// Add, list, drain and remove pools of drives.
    #[command(subcommand)]
    Pool(pool::PoolVerb),
    /// Show the role and problems of each node of a store that spans several.
    Nodes(nodes::Args),
    /// Make another node the primary, and wait until it has taken over.
    MovePrimary(nodes::MoveArgs),
    /// Elect a primary again after too many nodes have permanently lost their drives.
    Recover(nodes::Args),
}

impl StorageCommand {
    /// Runs the command and returns its exit code.
    pub(crate) async fn run(self) -> u8 {
        match self {
            Self::Status(args) => args.watch.run(async || status::run(&args.request).await).await,
            Self::Lost(args) => args.watch.run(async || lost::run(&args.request).await).await,
            Self::Plan(args) => plan::run(&args),
            Self::Pool(verb) => Box::pin(pool::run(&verb)).await,
            Self::Nodes(args) => nodes::show(&args).await,
            Self::MovePrimary(args) => nodes::move_primary(&args).await,
            Self::Recover(args) => nodes::recover(&args).await,
        }
    }
}
