//! `isthmus release-deletes`: replicates the deletes that a rule's mass-delete brake is holding.
use super::RequestArgs;
use super::output::{self, Format};
use super::socket::{self, Method};
use crate::exit;
use crate::report::answer::ReleaseReport;

/// Arguments of `isthmus release-deletes`.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(flatten)]
    request: RequestArgs,
    /// Name of the ReplicationRule.
    #[arg(value_name = "RULE")]
    rule: String,
}

/// Lets the deletes held by a rule's mass-delete brake replicate. Exit code: 0 on success or if none were held, 2 on
/// failure, 64 if the rule does not exist.
pub async fn run(args: &Args) -> u8 {
    let path = socket::with_query("/release", &[("rule", &args.rule)]);
    let report: ReleaseReport = match socket::ask(&args.request.socket, Method::POST, &path).await {
        Ok(report) => report,
        Err(e) => return e.report(),
    };
    match (args.request.output, report.deletes) {
        (format @ (Format::Json | Format::Yaml), _) => output::data(format, &report),
        (_, 0) => say!("NONE  the mass-delete brake of rule {} is holding no deletes", args.rule),
        (_, n) => say!("RELEASED  {} will now replicate. Next: isthmus backlog", output::count(n, "delete")),
    }
    exit::OK
}
