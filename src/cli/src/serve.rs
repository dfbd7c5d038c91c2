//! `isthmus serve`: starts a site, or only its store or replicator. `site.rs` prepares a site's directory.
pub mod site;

use crate::shared::output;
use crate::shared::socket::Error;
use clap::Args as _;
use futures::future::LocalBoxFuture;
use isthmus_config::setup::node::REPLICATOR;
use isthmus_process as role;
use isthmus_support::{crash, exit};
use isthmus_telemetry as telemetry;
use std::path::{Path, PathBuf};
use storage_node::OpenOptions;

#[derive(clap::Args, Debug)]
#[command(mut_arg("dir", |dir| dir.required_unless_present("kubeconfig")))]
pub(super) struct ServeArgs {
    #[command(flatten)]
    site: site::Args,
    /// Run only this part of a site, with the configuration in --config.
    #[arg(long, value_enum, value_name = "PART", conflicts_with_all = options_of_whole_sites())]
    only: Option<Part>,
    /// With --only replicator, read resources from the Kubernetes API server in this kubeconfig.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    #[command(flatten, next_help_heading = "Options for --only store")]
    volumes: VolumeArgs,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
enum Part {
    Store,
    Replicator,
}

fn options_of_whole_sites() -> Vec<clap::Id> {
    let site = site::Args::augment_args(clap::Command::new("site"));
    let all = site.get_arguments().map(|argument| argument.get_id().clone());
    all.filter(|id| !["config", "new_store"].contains(&id.as_str())).collect()
}

/// Options of a store whose volumes may be replaced with empty ones, as in a pod.
#[derive(clap::Args, Clone, Copy, Debug)]
struct VolumeArgs {
    /// Create a missing drive directory if its parent exists, so that a new volume is rebuilt. Use it only where the
    /// volumes are always mounted before the store starts.
    #[arg(long)]
    create_drive_directories: bool,
    /// On empty drives, answer S3 requests and /readyz with 503 until the replicator has checked whether the site is new or
    /// has lost its data.
    #[arg(long)]
    wait_for_replicator: bool,
}

impl From<VolumeArgs> for OpenOptions {
    fn from(VolumeArgs { create_drive_directories, wait_for_replicator }: VolumeArgs) -> Self {
        OpenOptions { create_drive_directories, wait_for_replicator }
    }
}

pub(super) async fn run(ServeArgs { site: args, only, kubeconfig, volumes }: ServeArgs) -> u8 {
    let is_for_store = volumes.create_drive_directories || volumes.wait_for_replicator;
    let why = match (only, args.config.as_deref()) {
        (None | Some(Part::Store), _) if kubeconfig.is_some() => "--kubeconfig needs --only replicator",
        (Some(Part::Store), Some(config)) => return store(config, args.new_store, volumes).await,
        (Some(_), None) if kubeconfig.is_none() => "--only needs --config FILE",
        _ if is_for_store => "--create-drive-directories and --wait-for-replicator need --only store",
        (None, _) => return site(&args).await,
        _ if args.new_store => "--new-store does not apply to a replicator",
        (_, config) => return replicator(config, kubeconfig).await,
    };
    Error::refused(why).report()
}

async fn site(args: &site::Args) -> u8 {
    let mut site = match site::prepare(args) {
        Ok(site) => site,
        Err(code) => return code,
    };
    let reserved = std::mem::take(&mut site.reserved);
    let listening = |addresses: &_| site.say_how_to_reach(addresses);
    if site.is_external() {
        return run_role(Some(&site.config), Box::pin(role::external::run_on(&site.config, reserved, &listening)))
            .await;
    }
    if site.is_node {
        let replicator = site.config.with_file_name(REPLICATOR);
        let node = role::site_node::run(&site.config, &replicator, args.new_store, reserved, &listening);
        return run_role(Some(&site.config), Box::pin(node)).await;
    }
    run_role(Some(&site.config), Box::pin(role::site::run_on(&site.config, args.new_store, reserved, listening))).await
}

async fn store(config: &Path, new_store: bool, volumes: VolumeArgs) -> u8 {
    run_role(Some(config), Box::pin(role::store::run_with(config, new_store, volumes.into()))).await
}

async fn replicator(config: Option<&Path>, kubeconfig: Option<PathBuf>) -> u8 {
    run_role(config, Box::pin(role::replicator::run(config, kubeconfig))).await
}

/// Runs a role with logs and traces; sends the last spans when it has ended. A panic ends the process.
async fn run_role(config: Option<&Path>, role: LocalBoxFuture<'_, u8>) -> u8 {
    if let Err(e) = telemetry::init() {
        output::error(format_args!("isthmus: {e}"));
        return exit::USAGE;
    }
    let code = crash::exit_on_panic(config, role).await;
    telemetry::trace::flush().await;
    code
}
