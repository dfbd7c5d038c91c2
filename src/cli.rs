//! The command line: the list of all commands, with one file for each. `main.rs` parses the arguments and dispatches.
//!
//! Commands are thin. They send a request to a running site (`cli/socket.rs`, `cli/remote.rs`) or call a library
//! function, print the result and return an exit code. The commands that run a server are started in `role.rs`.

/// Prints a line to standard output, and escapes the interpolated values (`words/terminal.rs`).
///
/// A value cannot span lines. The exception is a call of `output::table` as the only argument, for a `{}` that ends the
/// template: the table has escaped its cells.
macro_rules! say {
    ($template:literal, output::table $arguments:tt $(,)?) => {
        say_all!(format_args!(
            "{}{}\n",
            $crate::words::terminal::escape_values($template.trim_end_matches("{}"), format_args!($template, "")),
            $crate::cli::output::table $arguments
        ))
    };
    ($template:literal $($values:tt)*) => {
        say_all!(format_args!("{}\n", format_escaped!($template $($values)*)))
    };
}

/// Prints text that is laid out in lines, without adding a line break. Its line breaks are kept, so the caller must have
/// escaped the values in it, for example with `output::escaped`.
macro_rules! say_all {
    ($text:expr) => {
        $crate::cli::output::print(format_args!("{}", $text))
    };
}

pub mod accounts;
pub mod backlog;
pub mod certs;
pub mod check;
pub mod completions;
pub mod conflicts;
pub mod consumers;
pub mod crds;
pub mod create_secrets;
pub mod dashboards;
pub mod demo;
pub mod diff;
pub mod drill;
pub mod explain;
pub mod explain_access;
pub mod failover;
mod generated_files;
pub mod heal;
mod help;
pub mod install;
pub mod invite;
pub mod lag;
pub mod lifecycle;
pub mod locks;
mod long_list;
pub mod lost;
pub mod man;
pub mod metrics;
pub mod migrate;
pub mod nodes;
pub mod output;
pub mod plan;
pub mod pool;
pub mod profile;
pub mod release;
mod remote;
pub mod replicate;
pub mod retry;
pub mod site;
pub mod socket;
pub mod status;
pub mod suspend;
pub mod target;
pub mod usage;
pub mod verify;
pub mod watch;
pub mod workers;

use crate::exit;
use clap::{Parser, Subcommand};
use output::Format;
use std::path::PathBuf;
use storage_engine::node::OpenOptions;

/// S3-compatible object store with active-active bucket replication.
#[derive(Parser, Debug)]
#[command(name = "isthmus", version = storage_engine::release::name(), after_help = exit::help(), help_template = help::main())]
pub struct Cli {
    #[command(subcommand)]
    pub verb: Verb,
}

/// The top-level commands.
#[derive(Subcommand, Debug)]
pub enum Verb {
    /// Run a store and its replicator in one process, creating the site if needed.
    Site(site::Args),
    /// Print the Kubernetes manifests for a site.
    Install(install::Args),
    /// Create a site's missing Secrets in a Kubernetes cluster, as the Helm chart does.
    #[command(hide = true)]
    CreateSecrets(create_secrets::Args),
    /// Create a join token for another site, valid once for an hour.
    Invite(invite::InviteArgs),
    /// Connect to another site as a peer, using its join token.
    Join(invite::JoinArgs),
    /// Set up replication of a bucket to, from or with a peer.
    Replicate(replicate::Args),
    /// Remove a peer and its rules at both sites; objects are kept.
    Leave(invite::LeaveArgs),
    /// Move buckets and users from MinIO or another S3 store without downtime.
    #[command(subcommand)]
    Migrate(migrate::MigrateVerb),
    /// Run a standalone store, or manage a store's drives, buckets and users.
    #[command(help_template = help::store())]
    Store(StoreArgs),
    /// Run a standalone replicator for the store named in its Site resource.
    Replicator {
        /// Read the configuration from this YAML file. Optional with --kubeconfig.
        #[arg(long, value_name = "FILE", required_unless_present = "kubeconfig")]
        config: Option<PathBuf>,
        /// Read resources from the Kubernetes API server in this kubeconfig, overriding the configuration.
        #[arg(long, value_name = "FILE")]
        kubeconfig: Option<PathBuf>,
    },
    /// Validate configuration and resources offline.
    Check(check::Args),
    /// Generate a CA and site certificates for testing.
    Certs(certs::Args),
    /// Generate the CRD files, or check that they are up to date.
    #[command(hide = true)]
    Crds(crds::Args),
    /// Generate the Grafana dashboards, or check that they are up to date.
    #[command(hide = true)]
    Dashboards(dashboards::Args),
    /// Generate the metrics reference page, or check that it is up to date.
    #[command(name = "metrics-reference", alias = "metrics", hide = true)]
    Metrics(metrics::Args),
    /// Start three local sites, kill one under load, and verify that they converge.
    Demo(demo::Args),
    /// Show the health of a running site, with its peers, links and drives.
    Status {
        #[command(flatten)]
        socket: target::Target,
        /// Choose the output format.
        #[arg(short, long, value_enum, default_value_t = Format::Table)]
        output: Format,
        #[command(flatten)]
        watch: watch::Watch,
    },
    /// List the background workers of a site, with their state, progress and last error.
    Workers(workers::Args),
    /// Show the replication lag of each link, worst first.
    Lag(lag::Args),
    /// Show what is waiting to replicate, including failed versions and held deletes.
    Backlog(backlog::Args),
    /// List concurrent writes to the same key at different sites.
    Conflicts(conflicts::Args),
    /// Show the replication state of an object, or why a peer is behind.
    Explain(explain::Args),
    /// Retry failed and parked versions now.
    Retry(retry::Args),
    /// Pause replication for a rule or a peer; changes are queued.
    Suspend(suspend::Args),
    /// Replicate the deletes held by a rule's mass-delete brake.
    #[command(name = "release-deletes", visible_alias = "release")]
    Release(release::Args),
    /// Resume suspended replication.
    Resume(suspend::Args),
    /// Compare a rule's bucket with its peers and list the differences.
    Verify(verify::Args),
    /// Run a failover drill with a peer and measure RPO and RTO.
    Drill(drill::Args),
    /// Show what a failover would lose, and the steps to perform it.
    FailoverPlan(failover::PlanArgs),
    /// Move the site that decides conditional writes to or from a peer.
    Failover(failover::Args),
    /// Manage the saved endpoints and keys of sites.
    #[command(subcommand)]
    Profile(profile::ProfileVerb),
    /// Print a shell completion script.
    Completions(completions::Args),
    /// Generate man pages.
    Man(man::Args),
    /// Compare a bucket's versions on two sites.
    Diff {
        /// Admin socket, directory or `profile:NAME` of the first site.
        #[arg(value_parser = socket::find)]
        a: PathBuf,
        /// Admin socket, directory or `profile:NAME` of the second site.
        #[arg(value_parser = socket::find)]
        b: PathBuf,
        /// Compare this bucket.
        #[arg(long)]
        bucket: String,
        /// Choose the output format.
        #[arg(short, long, value_enum, default_value_t = Format::Table)]
        output: Format,
    },
}

/// Options shared by the commands that query a running process.
#[derive(Debug)]
pub struct RequestArgs {
    /// The admin socket, or a site on the network as [`target`] describes it.
    pub socket: PathBuf,
    pub output: Format,
}

/// Arguments of `isthmus store`. Without a subcommand, `--config FILE` means `store run --config FILE`.
#[derive(clap::Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct StoreArgs {
    #[command(subcommand)]
    verb: Option<StoreVerb>,
    /// Run the store with this YAML configuration file.
    #[arg(long, value_name = "FILE", required = true)]
    config: Option<PathBuf>,
    /// Initialize a new store on empty drives, even though a store existed here before.
    #[arg(long)]
    new_store: bool,
    #[command(flatten)]
    volumes: VolumeArgs,
}

/// Options of a store whose volumes may be replaced with empty ones, as in a pod.
#[derive(clap::Args, Clone, Copy, Debug, Default)]
pub struct VolumeArgs {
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

/// The subcommands of `isthmus store`.
#[derive(Subcommand, Debug)]
pub enum StoreVerb {
    /// Run a standalone store, which a replicator reaches over the private API.
    Run {
        /// Run the store with this YAML configuration file.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// Initialize a new store on empty drives, even though a store existed here before.
        #[arg(long)]
        new_store: bool,
        #[command(flatten)]
        volumes: VolumeArgs,
    },
    /// Show the role and problems of each node of a store that spans several.
    Nodes(nodes::StatusArgs),
    /// Make another node the primary, and wait until it has taken over.
    MovePrimary(nodes::MoveArgs),
    /// Elect a primary again after too many nodes have permanently lost their drives.
    Recover(nodes::Args),
    /// Add, list, drain and remove pools of drives.
    #[command(subcommand)]
    Pool(pool::PoolVerb),
    /// Show the usable space and fault tolerance of a layout, offline.
    Plan(plan::Args),
    /// Show drive health and rebuild progress.
    #[command(name = "heal-status", visible_alias = "heal")]
    Heal(heal::Args),
    /// List the versions whose data is lost, and why they have not been restored from a peer.
    Lost(heal::Args),
    /// Show the size, object count and quota usage of each bucket.
    Usage(heal::Args),
    /// List the Object Lock retention and legal hold of each version in a bucket.
    Locks(locks::Args),
    /// Preview a bucket's lifecycle rules and show their progress, or apply new rules.
    Lifecycle(lifecycle::Args),
    /// List the consumers of the change feeds and their backlog.
    Consumers(heal::Args),
    /// Remove an unused change feed consumer, so that the store stops retaining changes for it.
    DropConsumer(consumers::DropArgs),
    /// Manage users.
    #[command(subcommand)]
    User(accounts::UserVerb),
    /// Manage groups of users.
    #[command(subcommand)]
    Group(accounts::GroupVerb),
    /// Manage policies for users and groups.
    #[command(subcommand)]
    Policy(accounts::PolicyVerb),
    /// Manage access keys.
    #[command(subcommand)]
    Key(accounts::KeyVerb),
    /// Check whether a user may perform an action, and show the deciding policy statement.
    ExplainAccess(explain_access::Args),
}

impl StoreArgs {
    /// Returns the subcommand to run. A configuration file without a subcommand means `run`.
    pub fn verb(self) -> StoreVerb {
        match (self.verb, self.config) {
            (Some(verb), _) => verb,
            (None, Some(config)) => StoreVerb::Run { config, new_store: self.new_store, volumes: self.volumes },
            (None, None) => unreachable!("clap asks for one of them"),
        }
    }
}
