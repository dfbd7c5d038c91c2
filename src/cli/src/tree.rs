//! The tree of commands, and its dispatch. A command is a noun and a verb, and its subject is positional.
use super::*;
use crate::shared::socket::Error;
use clap::Parser;
use isthmus_support::exit;

/// S3-compatible object store with active-active bucket replication.
#[derive(Parser, Debug)]
#[command(name = "isthmus", version = storage_core::release::name(), after_help = exit::help())]
pub(super) enum Command {
    /// Start a site, creating it if needed.
    // Users have copied a systemd unit that runs `site`.
    #[command(aliases = ["server", "site"])]
    Serve(serve::ServeArgs),
    /// Show the health of a running site, with its peers, links and drives.
    Status(status::StatusArgs),
    /// Show the S3 and console URLs, how to log in, and the CA bundle for TLS.
    #[command(aliases = ["login", "info"])]
    Endpoints(endpoints::Args),
    /// Create, list and configure buckets, set their quotas and lifecycle rules, and watch their requests.
    #[command(subcommand)]
    Bucket(bucket::BucketCommand),
    /// List, share, restore and delete objects, upload and download files and folders, and see who deleted them.
    #[command(subcommand)]
    Object(object::ObjectCommand),
    /// Check drives and nodes, and plan, add or remove capacity.
    #[command(subcommand)]
    Storage(storage::StorageCommand),
    /// Back up the configuration and keys of a site, also while it runs.
    ///
    /// Run it on the site's machine. The backup lacks objects, the journal, and the buckets and users that commands
    /// created. To restore it, copy it to the site's directory and start the site.
    Backup(backup::Args),
    /// Connect other sites, manage what they may do here, and replace a leaked peer key.
    #[command(subcommand)]
    Peer(peer::PeerCommand),
    /// Set up replication of the whole site or of a bucket to, from or with peers.
    Replicate(replicate::Args),
    /// List, change, pause and verify replication rules, and show their lag and failures.
    #[command(subcommand)]
    Rule(rule::RuleCommand),
    /// Switch the active site, and plan, rehearse or force a failover.
    #[command(subcommand)]
    Failover(failover::FailoverCommand),
    /// Move buckets and users from MinIO or another S3 store without downtime.
    #[command(subcommand)]
    Migrate(migrate::MigrateVerb),
    /// Manage users.
    #[command(subcommand)]
    User(accounts::UserVerb),
    /// Manage groups of users.
    #[command(subcommand)]
    Group(accounts::GroupVerb),
    /// Manage policies for users and groups, and check what they allow.
    #[command(subcommand)]
    Policy(accounts::PolicyVerb),
    /// Create, change, rotate and remove access keys.
    #[command(subcommand)]
    Key(accounts::keys::KeyCommand),
    /// Save the endpoints and keys of sites, and choose the default site.
    #[command(subcommand)]
    Profile(profile::ProfileVerb),
    /// Print the Kubernetes manifests for a site.
    Install(install::Args),
    /// Validate configuration and resources offline.
    Check(check::Args),
    /// Start three local sites, kill one under load, fail over with a client, and verify that they converge.
    Demo(demo::Args),
    /// Generate shell completions, man pages, test certificates, CRDs and dashboards.
    #[command(subcommand)]
    Tools(tools::ToolsCommand),
}

impl Command {
    /// Runs the command and returns its exit code.
    pub async fn run(self) -> u8 {
        // The other commands write files for other programs, and give each secret its own mode.
        if matches!(self, Self::Serve(_) | Self::Storage(_) | Self::Demo(_)) {
            storage_drive::permissions::create_private_files();
        }
        let code = |result: Result<u8, Error>| result.unwrap_or_else(|error| error.report());
        match self {
            Self::Serve(args) => serve::run(args).await,
            Self::Status(args) => code(args.run().await),
            Self::Endpoints(args) => code(endpoints::run(args).await),
            Self::Backup(args) => code(backup::run(args).map_err(Error::refused)),
            Self::Bucket(command) => code(command.run().await),
            Self::Object(command) => code(command.run().await),
            Self::Storage(command) => command.run().await,
            Self::Peer(command) => code(command.run().await),
            Self::Replicate(args) => replicate::run(&args).await,
            Self::Rule(command) => code(command.run().await),
            Self::Failover(command) => command.run().await,
            Self::Migrate(verb) => Box::pin(migrate::run(&verb)).await,
            Self::User(verb) => accounts::user(&verb).await,
            Self::Group(verb) => accounts::group(&verb).await,
            Self::Policy(verb) => accounts::policy(&verb).await,
            Self::Key(command) => code(command.run().await),
            Self::Profile(verb) => profile::run(&verb),
            Self::Install(args) => install::run(&args),
            Self::Check(args) => check::run(&args).await,
            Self::Demo(args) => demo::run(args).await.unwrap_or_else(|e| {
                eprintln!("isthmus demo: {e:#}");
                exit::INTERNAL
            }),
            Self::Tools(command) => command.run().await,
        }
    }
}
