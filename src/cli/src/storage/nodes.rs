//! `isthmus storage nodes`, `move-primary` and `recover`: the commands for a store on several nodes.
//!
//! They connect to the node port with the store's certificate, so they need neither a primary nor a replicator. The state
//! of the nodes is also available from the admin API.
use crate::shared::client::{api, call};
use crate::shared::output::{self, Format};
use crate::shared::target::{TargetArgs, is_remote};
use crate::shared::{socket, store_tables};
use isthmus_config as config;
use isthmus_config::setup::CONFIGURATION;
use isthmus_config::setup::node::STORE;
use isthmus_report::health::node_findings;
use isthmus_support::exit;
use serde::Serialize;
use std::fs;
use std::path::PathBuf;
use storage_cluster::admin::{self, Command, CommandError};
use storage_core::text_file;
use storage_object::cluster::{ClusterReport, NodeRole};

/// Arguments of all commands for nodes.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(flatten)]
    target: TargetArgs,
    /// Choose the output format.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
}

impl Args {
    fn selected(&self) -> Result<Option<PathBuf>, socket::Error> {
        Ok(self.target.selection().map_err(socket::Error::refused)?.map(PathBuf::from))
    }
}

/// Arguments of `isthmus storage move-primary`.
#[derive(clap::Args, Debug)]
pub struct MoveArgs {
    /// Name of the new primary. Default: any other node that can take over.
    node: Option<String>,
    #[command(flatten)]
    request: Args,
}

/// What the commands print as JSON or YAML.
#[derive(Serialize)]
struct Status<'a> {
    verdict: &'static str,
    #[serde(flatten)]
    report: &'a ClusterReport,
}

fn exit_code(report: &ClusterReport) -> u8 {
    if node_findings(report).is_empty() { exit::OK } else { exit::DEGRADED }
}

/// Prints the state of the nodes, from the admin API if an endpoint or a profile is selected. Exit code: 0 if healthy, 1 if
/// degraded, 2 if the node does not answer.
pub async fn show(request: &Args) -> u8 {
    let Some(site) = or_report!(request.selected()).filter(|site| is_remote(site)) else {
        return send(request, Command::Status).await.map_or_else(|code| code, |report| exit_code(&report));
    };
    let Some(report) = or_report!(call(&site, api::GET_STORE).send().await).cluster else {
        return socket::Error::refused("this store runs on one machine, so it has no nodes").report();
    };
    print(&report, request.output);
    exit_code(&report)
}

/// Moves the primary role. Exit code: 0 once it has moved, 1 if it has not, 2 if the node does not answer.
pub async fn move_primary(args: &MoveArgs) -> u8 {
    send(&args.request, Command::MovePrimary { to: args.node.clone() }).await.err().unwrap_or(exit::OK)
}

/// Restarts elections after the loss of a majority. The exit codes are those of [`move_primary`].
pub async fn recover(args: &Args) -> u8 {
    send(args, Command::Recover).await.err().unwrap_or(exit::OK)
}

/// Sends a command and prints its result. The error is the exit code.
async fn send(args: &Args, command: Command) -> Result<ClusterReport, u8> {
    let nearby = || socket::find(".").ok().filter(|_| !fs::exists(STORE).unwrap_or_default());
    let given = args.selected().map_err(|e| e.report())?;
    if given.as_deref().is_some_and(is_remote) {
        return Err(socket::Error::refused("run this command on a node, and name its directory with --site").report());
    }
    let given = given.or_else(nearby).unwrap_or(STORE.into());
    let given = if given.ends_with(socket::SOCKET) { given.with_file_name(STORE) } else { given };
    let file = if given.is_dir() { given.join(STORE) } else { given.clone() };
    let site_file = if !file.exists() && file.ends_with(STORE) { &file.with_file_name(CONFIGURATION) } else { &file };
    if text_file::read(site_file).is_ok_and(|text| config::site_text(site_file, &text).is_ok()) {
        eprintln!("isthmus: {} configures a site on one machine, which has no nodes", site_file.display());
        return Err(exit::USAGE);
    }
    let settings = config::store(&file).map_err(|problems| {
        problems.iter().for_each(|problem| eprintln!("isthmus: {problem}"));
        exit::USAGE
    })?;
    let own = settings.cluster.and_then(|cluster| cluster.own_member().cloned());
    let Some(own) = own else {
        eprintln!("isthmus: {} has no `cluster` section, so the store runs on one machine", given.display());
        return Err(exit::USAGE);
    };
    let report = admin::send(&own.address, settings.api.files, command).await.map_err(|error| {
        let (prefix, code) = match error {
            CommandError::Identity(_) => ("isthmus:", exit::USAGE),
            CommandError::Unreachable { .. } => ("UNKNOWN ", exit::UNKNOWN),
            CommandError::Failed(_) => ("FAILED ", exit::DEGRADED),
        };
        eprintln!("{prefix} {error}");
        code
    })?;
    print(&report, args.output);
    Ok(report)
}

fn print(report: &ClusterReport, format: Format) {
    let reasons: Vec<String> = node_findings(report).into_iter().map(|reason| reason.message).collect();
    let verdict = if reasons.is_empty() { "HEALTHY" } else { "DEGRADED" };
    if format.is_data() {
        return output::data(format, &Status { verdict, report });
    }
    let primary = report.primary.iter().map(|name| format!("{name} is the primary in term {}", report.term));
    let removed: Vec<&str> =
        report.nodes.iter().filter(|node| node.role == NodeRole::Removed).map(|node| node.name.as_str()).collect();
    let removed = (!removed.is_empty()).then(|| format!("{} can be switched off", removed.join(", ")));
    let summary = reasons.into_iter().chain(primary).chain(removed).collect::<Vec<_>>().join("; ");
    say!("{verdict}  {summary}");
    say_all!(format_args!("\n{}\n", store_tables::nodes(report)));
}
