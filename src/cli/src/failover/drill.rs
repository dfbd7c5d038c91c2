//! `isthmus failover drill run|list|report|abort`: starts failover drills and shows their reports. The running process performs
//! the drill (`replicator/drill.rs`), on a temporary canary bucket or on the named rules.
mod endpoint;

use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::output::{self, Format};
use crate::shared::resource::OnePeer;
use crate::shared::socket;
use anyhow::anyhow;
use clap::{Subcommand, ValueEnum};
use isthmus_drill::machine::Step;
use isthmus_drill::report::trend;
use isthmus_drill::report::{Report, Verdict};
use isthmus_drill::{BESIDE_MILLIS, Direction, Load, Type, canary, confirmed};
use isthmus_rule::accept::parse_duration;
use isthmus_rule::resource::shared::Duration as DurationText;
use isthmus_support::exit;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How often the state of a running drill is asked for.
const POLL: Duration = Duration::from_millis(250);

/// Arguments of `isthmus failover drill`.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Inject a failure between this site and a peer, measure its effect, and recover. Uses a temporary bucket by
    /// default.
    Run(Run),
    /// List the drills started from this site, newest first.
    List(RequestArgs),
    /// Show the report of a drill.
    Report(ReportArgs),
    /// Abort the running drill, and clean up after an interrupted one.
    Abort(RequestArgs),
}

/// What a drill touches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Scope {
    /// Use a temporary bucket at both sites, removed after the drill.
    Canary,
    /// Use the links of the named rules, in both directions; clients are affected.
    Live,
    /// Switch the whole site to the peer and back; all clients move.
    Site,
}

#[derive(clap::Args, Debug)]
#[command(after_help = "The peer must allow drills. Run this there first: isthmus peer allow THIS_SITE drills")]
struct Run {
    #[command(flatten)]
    peer: OnePeer,
    /// Choose the failure to inject.
    #[arg(long = "type", value_enum, default_value_t)]
    kind: Type,
    /// Choose the direction that a partition blocks, as seen from this site.
    #[arg(long, value_enum, default_value_t)]
    direction: Direction,
    /// Set how long the fault lasts, or how long the peer serves clients.
    #[arg(long, value_parser = millis, default_value = "30s")]
    duration: u64,
    /// End the drill after this time in any case [default: the duration plus 2m].
    #[arg(long, value_parser = millis)]
    deadline: Option<u64>,
    /// Choose what the drill affects.
    #[arg(long, value_enum, default_value = "canary")]
    scope: Scope,
    /// Include this rule in a live drill. Repeat for several rules.
    #[arg(long = "rule")]
    rules: Vec<String>,
    /// Confirm a live drill by repeating the rule names, separated by commas, or a drill of the site by repeating the peer.
    #[arg(long, value_delimiter = ',')]
    confirm: Vec<String>,
    /// With --scope site, measure what an S3 client sees through this endpoint. A URL needs ISTHMUS_ACCESS_KEY and
    /// ISTHMUS_SECRET_KEY.
    #[arg(long, value_name = "PROFILE|URL")]
    through: Option<String>,
    /// Set the write rate of the test workload; at most 200 in a live drill.
    #[arg(long, default_value_t = Load::default().writes_per_second)]
    writes_per_second: u32,
    /// Set the size of each test object, in bytes.
    #[arg(long, default_value_t = Load::default().object_bytes)]
    object_bytes: u32,
    /// Set the percentage of writes that are deletes.
    #[arg(long, default_value_t = Load::default().delete_percent)]
    delete_percent: u32,
}

#[derive(clap::Args, Debug)]
struct ReportArgs {
    #[command(flatten)]
    request: RequestArgs,
    /// ID of the drill [default: the most recent].
    id: Option<String>,
    /// Print the full report as Markdown.
    #[arg(long)]
    markdown: bool,
}

pub(crate) fn millis(text: &str) -> anyhow::Result<u64> {
    parse_duration(&DurationText(text.into())).ok_or_else(|| anyhow!("expected a duration such as 30s or 1m30s"))
}

/// Runs a drill subcommand. Exit code: 0 if the drill passed or was listed; 1 if it failed, was aborted or failed its
/// preflight checks; 2 if unknown; 64 if the peer does not exist.
pub async fn run(args: &Args) -> u8 {
    match &args.verb {
        Verb::Run(run) => start(run).await,
        Verb::List(request) => list(request).await,
        Verb::Report(args) => report(args).await,
        Verb::Abort(request) => abort(request).await,
    }
}

async fn start(run: &Run) -> u8 {
    let is_allowed = match run.scope {
        Scope::Site => Ok(()),
        _ if run.through.is_some() => {
            Err("--through requires --scope site, because no other drill moves the endpoint".into())
        }
        Scope::Canary if run.rules.is_empty() && run.confirm.is_empty() => Ok(()),
        Scope::Canary => Err("--rule and --confirm require --scope live; a canary drill creates its own rule".into()),
        Scope::Live if run.rules.is_empty() => Err("--scope live requires at least one --rule".into()),
        Scope::Live => confirmed(&run.rules, &run.confirm).map_err(|why| format!("{why} (--confirm)")),
    };
    or_report!(is_allowed.map_err(socket::Error::Refused));
    let report = or_report!(run_to_end(run).await);
    print(run.peer.request.output, &report);
    code(&report)
}

/// Starts a drill and waits for its end; prints a line for each step.
async fn run_to_end(run: &Run) -> Result<Report, socket::Error> {
    let deadline = run.deadline.unwrap_or(run.duration.saturating_add(BESIDE_MILLIS));
    let query = [
        ("peer", run.peer.name.clone()),
        ("type", run.kind.name().into()),
        ("direction", run.direction.name().into()),
        ("duration_millis", run.duration.to_string()),
        ("deadline_millis", deadline.to_string()),
        ("writes_per_second", run.writes_per_second.to_string()),
        ("object_bytes", run.object_bytes.to_string()),
        ("delete_percent", run.delete_percent.to_string()),
        ("rules", run.rules.join(",")),
        ("confirm", run.confirm.join(",")),
    ];
    let mut query: Vec<_> = query.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let client = match &run.through {
        Some(through) => Some(Box::pin(endpoint::connect(through)).await.map_err(socket::Error::refused)?),
        None => None,
    };
    query.extend(client.as_ref().map(|_| ("has_client", "true")));
    let socket = &run.peer.request.socket;
    let operation = if run.scope == Scope::Site { api::START_SITE_DRILL } else { api::START_DRILL };
    let mut report = call(socket, operation).query(&query).send().await?;
    let id = report.plan.id.clone();
    let (has_bucket, is_back) = (CancellationToken::new(), CancellationToken::new());
    let follow = async {
        let (began, mut printed) = (Instant::now(), 0);
        while !report.is_over() {
            for entry in report.steps.iter().skip(printed) {
                eprintln!("{:>6}  {}", output::seconds(began.elapsed().as_secs_f64()), entry.step.name());
                match entry.step {
                    Step::Baseline => has_bucket.cancel(),
                    Step::Heal | Step::CleanUp => is_back.cancel(),
                    _ => {}
                }
            }
            printed = report.steps.len();
            tokio::time::sleep(POLL).await;
            report = call(socket, api::GET_DRILL).query(&[("id", &id)]).send().await?;
        }
        Ok::<_, socket::Error>(report)
    };
    let measure = async {
        if let Some(client) = &client {
            has_bucket.cancelled().await;
            let view = Box::pin(endpoint::measure(client, &canary(&id), &is_back)).await;
            let values = [view.calls, view.failed, view.lost, view.longest_pause_millis].map(|it| it.to_string());
            let mut query = vec![("id", id.as_str())];
            query.extend(
                ["calls", "failed", "lost", "longest_pause_millis"].into_iter().zip(values.iter().map(String::as_str)),
            );
            if let Err(error) = call(socket, api::REPORT_DRILL_CLIENT).query(&query).read().await {
                eprintln!("Cannot report on the client: {error:#}");
            }
        }
        std::future::pending::<Result<Report, socket::Error>>().await
    };
    tokio::select! {
        report = follow => report,
        never = measure => never,
    }
}

fn code(report: &Report) -> u8 {
    match report.verdict {
        Verdict::Pass => exit::OK,
        Verdict::Running => exit::UNKNOWN,
        Verdict::Fail | Verdict::Aborted | Verdict::Refused => exit::DEGRADED,
    }
}

fn print(format: Format, report: &Report) {
    output::data_or(format, report, || say_all!(output::escaped(report).text()));
}

async fn list(request: &RequestArgs) -> u8 {
    let all = or_report!(call(&request.socket, api::LIST_DRILLS).send().await);
    let seconds = |s: Option<f64>| s.map_or("-".into(), |s| format!("{s:.3}s"));
    let row = |r: &Report| {
        vec![
            r.plan.id.clone(),
            output::utc(r.began_at),
            r.plan.kind.name().into(),
            r.plan.peer.clone(),
            r.verdict.word().into(),
            seconds(r.figures.at_risk.as_ref().map(|risk| risk.seconds)),
            seconds(r.figures.rto_seconds),
        ]
    };
    output::data_or(request.output, &all, || match all.first() {
        None => say!("NONE  no drills have been run from this site. Next: isthmus failover drill run PEER"),
        Some(last) => {
            let head = ["ID", "STARTED", "TYPE", "PEER", "VERDICT", "RPO", "RTO"];
            let (passed, of) = trend::passed(&all);
            let passed = if of > 0 { format!("; {passed} of the last {of} passed") } else { String::new() };
            let headline = last.headline();
            say!("{headline}{passed}\n\n{}", output::table(&head, all.iter().map(row).collect()));
        }
    });
    exit::OK
}

async fn report(args: &ReportArgs) -> u8 {
    let query: Vec<(&str, &str)> = args.id.iter().map(|id| ("id", id.as_str())).collect();
    let report = or_report!(call(&args.request.socket, api::GET_DRILL).query(&query).send().await);
    match args.markdown {
        true => say_all!(output::escaped(&report).markdown()),
        false => print(args.request.output, &report),
    }
    code(&report)
}

async fn abort(request: &RequestArgs) -> u8 {
    let answer = or_report!(call(&request.socket, api::ABORT_DRILL).send().await);
    output::data_or(request.output, &answer, || say!("ABORTED  {answer}"));
    exit::OK
}
