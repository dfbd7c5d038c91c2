//! The command line: the list of all commands, with one file for each. `main.rs` parses the arguments and dispatches.
//!
//! Commands are thin. They send a request to the admin socket of a running process (`cli/socket.rs`) or call a library
//! function, print the result and return an exit code. The commands that run a server are started in `role.rs`.

/// Prints a line to standard output, and escapes the interpolated values (`words/terminal.rs`).
///
/// A value cannot span lines. The exception is a call of `output::table` as the only argument, for a `{}` that ends the
/// template: the table has escaped its cells.
macro_rules! say {
    ($template:literal, output::table $arguments:tt $(,)?) => {
        say_all!(format_args!("{}{}\n", format_escaped!($template, ""), $crate::cli::output::table $arguments))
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
pub mod man;
pub mod metrics;
pub mod output;
pub mod release;
pub mod replicate;
pub mod retry;
pub mod site;
pub mod socket;
pub mod status;
pub mod suspend;
pub mod usage;
pub mod verify;
pub mod watch;

use crate::exit;
use clap::{Parser, Subcommand};
use output::Format;
use std::path::PathBuf;

/// Cross-cluster bucket replication with a bundled erasure-coded S3 store.
#[derive(Parser, Debug)]
#[command(name = "isthmus", version, about, after_help = exit::help(), help_template = help::main())]
pub struct Cli {
    #[command(subcommand)]
    pub verb: Verb,
}

/// What to do.
#[derive(Subcommand, Debug)]
pub enum Verb {
    /// Run a site: a store and its replicator in one process. `isthmus site DIR` makes one where there is none.
    Site(site::Args),
    /// Prints what a cluster needs for a site, for `kubectl apply --server-side -f -`.
    Install(install::Args),
    /// Prints a token by which another site joins this one: once, within an hour.
    Invite(invite::InviteArgs),
    /// Joins the site that printed a token: both become peers.
    Join(invite::JoinArgs),
    /// Replicate a bucket to, from or with a peer, and wait until its objects have arrived.
    Replicate(replicate::Args),
    /// Parts from a peer, and removes the documents about it at both sites. No object is deleted.
    Leave(invite::LeaveArgs),
    /// Run a store by itself; its replicator reaches it over the private API.
    #[command(help_template = help::store())]
    Store(StoreArgs),
    /// Run a replicator by itself, over the store its Site document names.
    Replicator {
        /// Configuration file (YAML); left out where `--kubeconfig` is given: every key's default.
        #[arg(long, value_name = "FILE", required_unless_present = "kubeconfig")]
        config: Option<PathBuf>,
        /// Documents come from the API server this file names, whatever the configuration says.
        #[arg(long, value_name = "FILE")]
        kubeconfig: Option<PathBuf>,
    },
    /// What a process would say of documents and of a configuration, before anything is applied; needs no process.
    Check(check::Args),
    /// Make a CA and certificates, for trying out and for tests.
    Certs(certs::Args),
    /// Write the custom resource definitions, a file per kind; or check those that are there.
    #[command(hide = true)]
    Crds(crds::Args),
    /// Write Grafana's dashboards, a file per board; or check those that are there.
    #[command(hide = true)]
    Dashboards(dashboards::Args),
    /// Write the page of all metrics; or check the one that is there.
    #[command(name = "metrics-reference", alias = "metrics", hide = true)]
    Metrics(metrics::Args),
    /// Three sites on this machine: write on all, kill one, catch up, compare version by version.
    Demo(demo::Args),
    /// Links with lag, backlog and last error, of a running process.
    Status {
        /// Its local socket, or the folder of its site; left out: the site in this folder or just below it.
        #[arg(long, value_name = "PATH", default_value = ".", value_parser = socket::find)]
        socket: PathBuf,
        /// How to print it.
        #[arg(short, long, value_enum, default_value_t = Format::Table)]
        output: Format,
        #[command(flatten)]
        watch: watch::Watch,
    },
    /// How far behind each link is, worst first, against its rule's objective.
    Lag(lag::Args),
    /// What is not at the peers yet, by link; or the versions that failed, or the deletes a brake holds.
    Backlog(backlog::Args),
    /// Versions born without knowing each other; both are kept.
    Conflicts(conflicts::Args),
    /// Where each version of an object is, and why not where it should be; or why a peer is behind.
    Explain(explain::Args),
    /// Versions that failed go again now, parked ones too.
    Retry(retry::Args),
    /// Stops sending on the links of a rule or to a peer; changes wait in the store's feed.
    Suspend(suspend::Args),
    /// Lets go what the mass-delete brake of a rule holds back.
    #[command(name = "release-deletes", visible_alias = "release")]
    Release(release::Args),
    /// Ends a suspension.
    Resume(suspend::Args),
    /// Proves by digests that a rule's peers hold what this site has to bring; names what differs.
    Verify(verify::Args),
    /// Rehearses a failure with a peer on a bucket of its own, with figures.
    Drill(drill::Args),
    /// What would be lost if this site were gone now, and how to switch to a peer; changes nothing.
    FailoverPlan(failover::PlanArgs),
    /// Run `failover-plan` under its earlier name, which requires --dry-run.
    #[command(hide = true)]
    Failover(failover::Args),
    /// Prints what a shell needs to complete verbs and options.
    Completions(completions::Args),
    /// Writes the manual, a page per verb.
    Man(man::Args),
    /// Compares the version sets of one bucket on two sites.
    Diff {
        /// Local socket or directory of the first site.
        #[arg(value_parser = socket::find)]
        a: PathBuf,
        /// Local socket or directory of the second site.
        #[arg(value_parser = socket::find)]
        b: PathBuf,
        /// Bucket to compare.
        #[arg(long)]
        bucket: String,
        /// How to print it.
        #[arg(short, long, value_enum, default_value_t = Format::Table)]
        output: Format,
    },
}

/// Whom to ask, and how to print the answer.
#[derive(clap::Args, Debug)]
pub struct RequestArgs {
    /// Local socket of the running process, or the folder of its site; left out: the site in this folder or just below it.
    #[arg(long, value_name = "PATH", default_value = ".", value_parser = socket::find)]
    pub socket: PathBuf,
    /// How to print it.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    pub output: Format,
}

/// `isthmus store --config FILE`, and `isthmus store run --config FILE`.
#[derive(clap::Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct StoreArgs {
    #[command(subcommand)]
    verb: Option<StoreVerb>,
    /// Configuration file (YAML).
    #[arg(long, value_name = "FILE", required = true)]
    config: Option<PathBuf>,
    /// The drives are empty on purpose, although they held a store: begin a new one.
    #[arg(long)]
    new_store: bool,
}

/// What to do with a store.
#[derive(Subcommand, Debug)]
pub enum StoreVerb {
    /// Run it.
    Run {
        /// Configuration file (YAML).
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// The drives are empty on purpose, although they held a store: begin a new one.
        #[arg(long)]
        new_store: bool,
    },
    /// Which drives lack something, and how far each is with getting it, of a running process.
    #[command(name = "heal-status", visible_alias = "heal")]
    Heal(heal::Args),
    /// What each bucket has, and how much of its quota that is, of a running process.
    Usage(heal::Args),
    /// Which versions of a bucket are under retention or legal hold, and until when, of a running process.
    Locks(locks::Args),
    /// What the lifecycle of a bucket takes until midnight, how far it is, and what waits for whom. Changes nothing.
    Lifecycle(lifecycle::Args),
    /// Who reads the change feeds of the store, and what it costs to keep them, of a running process.
    Consumers(heal::Args),
    /// Drops a consumer that is gone for good; the store keeps nothing for it any more.
    DropConsumer(consumers::DropArgs),
    /// Users that verbs make: add, list, show, disable, enable, remove, attach, detach, in a running process.
    #[command(subcommand)]
    User(accounts::UserVerb),
    /// Groups of users, in a running process.
    #[command(subcommand)]
    Group(accounts::GroupVerb),
    /// Policies for users and groups, in a running process.
    #[command(subcommand)]
    Policy(accounts::PolicyVerb),
    /// Access keys of users, in a running process.
    #[command(subcommand)]
    Key(accounts::KeyVerb),
    /// Whether a user may do something, and which statement of which policy decides.
    ExplainAccess(explain_access::Args),
}

impl StoreArgs {
    /// What to do; a configuration file alone means to run the store.
    pub fn verb(self) -> StoreVerb {
        match (self.verb, self.config) {
            (Some(verb), _) => verb,
            (None, Some(config)) => StoreVerb::Run { config, new_store: self.new_store },
            (None, None) => unreachable!("clap asks for one of them"),
        }
    }
}
