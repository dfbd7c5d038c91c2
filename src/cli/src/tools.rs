//! `isthmus tools`: generates files for other programs, relays connections, and creates the Helm chart's Secrets.
pub mod certs;
pub mod completions;
pub mod crds;
mod create_secrets;
pub mod dashboards;
mod generated_files;
pub mod man;
pub mod metrics_reference;
mod relay;

use crate::shared::socket::Error;
use clap::Subcommand;

#[derive(Subcommand, Debug)]
pub(crate) enum ToolsCommand {
    /// Print a shell completion script.
    Completions(completions::Args),
    /// Generate man pages.
    Man(man::Args),
    /// Generate a CA and site certificates for testing.
    Certs(certs::Args),
    /// Generate the CRD files, or check that they are up to date.
    Crds(crds::Args),
    /// Generate the Grafana dashboards, or check that they are up to date.
    Dashboards(dashboards::Args),
    /// Generate the metrics reference page, or check that it is up to date.
    MetricsReference(metrics_reference::Args),
    /// Pass TCP connections on to one address, or to the site that accepts writes.
    Relay(relay::Args),
    /// Create a site's missing Secrets in a Kubernetes cluster, as the Helm chart does.
    CreateSecrets(create_secrets::Args),
}

impl ToolsCommand {
    /// Runs the command and returns its exit code.
    pub(crate) async fn run(self) -> u8 {
        match self {
            Self::Completions(args) => completions::run(&args),
            Self::Man(args) => man::run(&args),
            Self::Certs(args) => certs::run(&args),
            Self::Crds(args) => crds::run(&args),
            Self::Dashboards(args) => dashboards::run(&args),
            Self::MetricsReference(args) => metrics_reference::run(&args),
            Self::Relay(args) => relay::run(args).await.unwrap_or_else(|error| Error::refused(error).report()),
            Self::CreateSecrets(args) => create_secrets::run(args).await,
        }
    }
}
