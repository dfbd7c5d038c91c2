//! `isthmus rule backlog`: shows what each link has not replicated yet. With options, lists the failed versions.
use crate::RequestArgs;
use crate::shared::client::{api, call, measured_status};
use crate::shared::watch::Watch;
use crate::shared::{long_list, output, socket};
use isthmus_report::LinkReport;
use isthmus_report::answer::RowReport;
use isthmus_report::state::State;
use isthmus_support::exit;

/// Arguments of `isthmus rule backlog`.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(flatten)]
    request: RequestArgs,
    /// List parked versions, which need a manual retry, and the reason for each.
    #[arg(long)]
    parked: bool,
    /// List all failed versions, including those that are retried automatically.
    #[arg(long)]
    failed: bool,
    /// List at most this many versions per link.
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    #[command(flatten)]
    pub watch: Watch,
}

/// Prints the backlog. Exit code: 0 if it is empty, 1 if it is not, 2 if it is unknown.
pub async fn run(args: &Args) -> u8 {
    let code = if args.parked || args.failed { rows(args).await } else { links(args).await };
    code.unwrap_or_else(|e| e.report())
}

async fn links(args: &Args) -> Result<u8, socket::Error> {
    let report = measured_status(&args.request.socket).send().await?;
    let links = report.links;
    let (headline, code) = verdict(&links);
    output::data_or(args.request.output, &links, || {
        let row = |l: &LinkReport| {
            let existing = l.existing_versions.map_or("unknown".into(), |n| n.to_string());
            let numbers = [l.retry_versions, l.parked_versions].map(|n| n.to_string());
            let names = [l.rule.clone(), l.bucket.clone(), l.peer.clone(), State::of_link(l).to_string()];
            [names.to_vec(), vec![output::backlog(l), existing], numbers.to_vec()].concat()
        };
        let head = ["RULE", "BUCKET", "PEER", "STATE", "BACKLOG", "EXISTING", "RETRY", "PARKED"];
        say!("{}\n", crate::shared::target::hinted(&headline));
        say_all!(long_list::links(args.request.output, &head, &links, row) + "\n");
    });
    Ok(code)
}

/// The first line of the answer, and the exit code.
fn verdict(links: &[LinkReport]) -> (String, u8) {
    if let Some(link) = links.iter().find(|l| l.backlog_versions.is_none()) {
        let headline = format!(
            "UNKNOWN  cannot determine the backlog of rule {} to {}. Next: isthmus status",
            link.rule, link.peer
        );
        return (headline, exit::UNKNOWN);
    }
    let versions: u64 = links.iter().filter_map(|l| l.backlog_versions).sum();
    let bytes = links.iter().filter_map(|l| l.backlog_bytes).sum();
    let parked: u64 = links.iter().map(|l| l.parked_versions).sum();
    let waiting = output::count(versions, "version");
    match (versions, parked) {
        (0, 0) => (format!("EMPTY  no backlog on {}", output::count(links.len(), "link")), exit::OK),
        (_, 0) => (format!("WAITING  {waiting}, {}", output::bytes(bytes)), exit::DEGRADED),
        _ => {
            let next = "Next: isthmus rule backlog --parked, fix the cause, then isthmus rule retry --all";
            let headline = format!("WAITING  {waiting}, {}, {parked} parked. {next}", output::bytes(bytes));
            (headline, exit::DEGRADED)
        }
    }
}

async fn rows(args: &Args) -> Result<u8, socket::Error> {
    let request = call(&args.request.socket, api::LIST_FAILED_VERSIONS);
    let mut rows = request.query(&[("limit", &args.limit.to_string())]).send().await?;
    rows.retain(|row| args.failed || row.is_parked);
    output::data_or(args.request.output, &rows, || {
        let parked = rows.iter().filter(|row| row.is_parked).count();
        match (rows.len(), parked) {
            (0, _) => say!("EMPTY  no matching versions"),
            (all, 0) => say!("WAITING  {} failed and will be retried automatically", output::count(all, "version")),
            (all, _) => {
                say!("PARKED  {parked} of {all} versions. Next: fix the cause, then run isthmus rule retry RULE")
            }
        }
        let head = ["RULE", "PEER", "OBJECT", "VERSION", "SINCE", "ATTEMPTS", "NEXT", "REASON"];
        say!("\n{}", output::table(&head, rows.iter().map(row).collect()));
    });
    Ok(if rows.is_empty() { exit::OK } else { exit::DEGRADED })
}

fn row(row: &RowReport) -> Vec<String> {
    vec![
        row.rule.clone(),
        row.peer.clone(),
        output::object(&row.bucket, &row.key),
        row.version_id.clone(),
        output::utc(row.pending_since),
        row.attempts.to_string(),
        row.next_attempt.map_or("parked".into(), output::utc),
        row.reason.clone(),
    ]
}
