//! `isthmus peer restore`: gets back every bucket and version that a peer, an archive or a copy at an external target has.
use crate::shared::fetching::{follow, totals};
use crate::shared::output::{self, count};
use crate::shared::resource::OnePeer;
use crate::shared::socket::Error;
use isthmus_report::contents::{ContentsReport, Outlook};
use isthmus_support::exit;
use isthmus_support::words::{object, printable, some_of};
use serde::Serialize;

/// The most versions that the text names as not restored.
const UNRESTORED_SHOWN: usize = 20;

#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    #[command(flatten)]
    peer: OnePeer,
    /// Restore only this bucket.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    bucket: Option<String>,
}

#[derive(Serialize)]
struct Printed<'a> {
    verdict: &'a str,
    #[serde(flatten)]
    report: &'a ContentsReport,
}

fn print_details(report: &ContentsReport) {
    for it in report.unrestored.iter().take(UNRESTORED_SHOWN) {
        say!("not restored  {}  {}  {}", object(&it.bucket, &it.key), it.version_id, printable(&it.reason));
    }
    if report.unrestored.len() > UNRESTORED_SHOWN {
        say!("With --json, the command lists more of them.");
    }
    for note in &report.notes {
        say!("NOTE  {note}");
    }
}

/// Restores this site from a peer. Exit code: 0 if this site has everything that the peer has, 1 if not, and 2 if this site does
/// not answer.
pub(crate) async fn run(args: &Args) -> Result<u8, Error> {
    let (request, peer) = (&args.peer.request, args.peer.name.as_str());
    let report = follow(&request.socket, peer, args.bucket.as_deref(), true).await?;
    let missing = (!report.missing_buckets.is_empty())
        .then(|| format!("not created: {}", some_of(&report.missing_buckets, ", ")));
    let is_new = |outlook, at| outlook == Outlook::Pending && at >= report.began_at;
    let lacking =
        report.describe(|it| !it.is_at_peer && !it.outlook.is_of_delete() && !is_new(it.outlook, it.oldest_at));
    // A difference names its own remedy, which need not be this command.
    let is_unfinished = report.unchecked().is_some() || missing.is_some();
    let next = if is_unfinished { " Repeat the command to continue." } else { "" };
    let problem = report.unchecked().or(missing).or(lacking);
    let verdict = if problem.is_some() { "PARTIAL" } else { "RESTORED" };
    if request.output.is_data() {
        output::data(request.output, &Printed { verdict, report: &report });
    } else if let Some(problem) = &problem {
        say!("{verdict}  {problem}\n{}.{next}", totals(&report));
        print_details(&report);
    } else {
        say!("{verdict}  {} from {peer}: {}", count(report.buckets, "bucket"), totals(&report));
        if let Some(withheld) = report.describe(|it| it.outlook.is_of_delete()) {
            say!("What was permanently deleted or has expired stays so: {withheld}");
        }
        print_details(&report);
    }
    Ok(if problem.is_some() { exit::DEGRADED } else { exit::OK })
}
