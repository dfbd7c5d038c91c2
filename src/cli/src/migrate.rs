//! `isthmus migrate`: moves buckets from MinIO or another S3 store. `plan` asks only the old store. The other commands
//! change the site's Migration resource (`setup/migration.rs`) and follow its reports.
mod follow;
mod source;
mod text;

use super::RequestArgs;
use crate::rule::verify;
use crate::shared::client::{api, call};
use crate::shared::output::{self, Format};
use crate::shared::unchecked::UncheckedSections;
use crate::shared::{socket, watch};
use isthmus_admin::setup::migration::{Change, Setup};
use isthmus_backend::migration::plan;
use isthmus_report::ReasonCode;
use isthmus_report::coverage::Coverage;
use isthmus_report::migration::{MigrationReport, Phase};
use isthmus_report::verification::Outcome;
use isthmus_rule::migration::DesiredPhase;
use isthmus_support::exit;
use source::SourceArgs;
use std::path::Path;
use text::View;

/// The subcommands of `isthmus migrate`.
#[derive(clap::Subcommand, Debug)]
pub enum MigrateVerb {
    /// Show the size, the estimated time and everything that cannot be carried over; changes nothing.
    #[command(mut_arg("from", |from| from.required(true)))]
    Plan {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        source: SourceArgs,
        /// Choose the output format.
        #[arg(short, long, value_enum, default_value_t = Format::Table)]
        output: Format,
    },
    /// Copy buckets, settings and accounts, and forward requests to the old store until the cutover.
    Start(StartArgs),
    /// Show the phase, progress and problems of each bucket.
    Status {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        request: RequestArgs,
        #[command(flatten)]
        watch: watch::Watch,
    },
    /// Prove that both stores are equal, then serve the buckets from this site; cannot be undone.
    #[command(mut_arg("compare_contents", |flag| flag.hide(false)))]
    Cutover(ChangeArgs),
    /// Stop copying and stay with the old store, which has every write.
    Rollback(ChangeArgs),
    /// Serve the local copy without a proof, if the old store is permanently lost.
    Abandon {
        #[command(flatten)]
        change: ChangeArgs,
        /// Confirm that objects and changes that were not copied yet are lost.
        #[arg(long, required = true)]
        accept_data_loss: bool,
    },
}

/// The options that select an old store and its buckets.
#[derive(clap::Args, Debug)]
pub struct Selection {
    /// Select the old store by the URL of its S3 API. Optional once the site has exactly one migration.
    #[arg(long, value_name = "URL", value_parser = source::parse_url)]
    from: Option<String>,
    /// Select this bucket; repeat for several. Default: all buckets.
    #[arg(long = "bucket", value_name = "NAME")]
    buckets: Vec<String>,
}

/// The options of the commands that change the phase of buckets.
#[derive(clap::Args, Debug)]
pub struct ChangeArgs {
    #[command(flatten)]
    selection: Selection,
    /// Return once the work has begun; the site continues it.
    #[arg(long, visible_alias = "detach")]
    no_wait: bool,
    /// First read every object from both stores, and stop if any data differs or is unreadable.
    #[arg(long, hide = true)]
    compare_contents: bool,
    #[command(flatten)]
    request: RequestArgs,
}

/// Arguments of `isthmus migrate start`.
#[derive(clap::Args, Debug)]
pub struct StartArgs {
    #[command(flatten)]
    change: ChangeArgs,
    #[command(flatten)]
    source: SourceArgs,
    /// Do not import users, groups, policies and service accounts.
    #[arg(long, requires = "from", conflicts_with = "iam_export")]
    no_accounts: bool,
    /// Copy at most this many bytes per second, such as 100Mi.
    #[arg(long, value_name = "RATE", requires = "from", value_parser = crate::shared::resource::rate)]
    bandwidth_limit: Option<String>,
}

/// Runs a subcommand. Exit code: 0 on success, 1 if a problem or a difference was found, 2 if a store cannot be asked.
pub async fn run(verb: &MigrateVerb) -> u8 {
    let result = match verb {
        MigrateVerb::Plan { selection, source, output } => show_plan(selection, source, *output).await,
        MigrateVerb::Start(args) => start(args).await,
        MigrateVerb::Status { selection, request, watch } => {
            Ok(watch.run(async || status(selection, request).await.unwrap_or_else(|error| error.report())).await)
        }
        MigrateVerb::Cutover(args) => cut_over(args).await,
        MigrateVerb::Rollback(args) => submit(args, args.change(DesiredPhase::Rollback)).await,
        MigrateVerb::Abandon { change: args, .. } => submit(args, args.change(DesiredPhase::Abandon)).await,
    };
    result.unwrap_or_else(|error| error.report())
}

impl ChangeArgs {
    fn change(&self, phase: DesiredPhase) -> Change {
        Change { from: self.selection.from.clone(), buckets: self.selection.buckets.clone(), phase, setup: None }
    }
}

async fn show_plan(selection: &Selection, source: &SourceArgs, format: Format) -> Result<u8, socket::Error> {
    let old = source.connect(selection.from.as_deref().unwrap_or_default()).await?;
    let plan = plan::plan(&old.rest, &selection.buckets, old.iam_export.as_deref()).await.map_err(source::failed)?;
    output::data_or(format, &plan, || say_all!(output::escaped(&plan)));
    Ok(if plan.has_blockers() { exit::DEGRADED } else { exit::OK })
}

async fn start(args: &StartArgs) -> Result<u8, socket::Error> {
    let mut change = args.change.change(DesiredPhase::Copy);
    if let Some(url) = &change.from {
        let old = args.source.connect(url).await?;
        change.buckets = old.check_buckets(change.buckets).await?;
        change.setup = Some(Setup {
            region: old.rest.endpoint().region.clone(),
            imports_accounts: if args.no_accounts { Some(false) } else { old.iam_export.is_some().then_some(true) },
            bandwidth_limit: args.bandwidth_limit.clone(),
            secret: old.secret().await?,
        });
    }
    submit(&args.change, change).await
}

async fn cut_over(args: &ChangeArgs) -> Result<u8, socket::Error> {
    let socket = &args.request.socket;
    // The site refuses a selection that is wrong, and a new bucket that this request makes it notice.
    let coverage = coverage(socket).await?;
    if let Ok([report]) = selected(&args.selection, socket).await.as_deref() {
        let waiting: Vec<_> =
            report.buckets.iter().filter(|it| !it.phase.is_final() && it.phase != Phase::RolledBack).collect();
        if let Some(coverage) = coverage.iter().find(|it| it.from == report.from && !waiting.is_empty()) {
            let unchecked = output::escaped(&coverage.unchecked).into_iter();
            let unchecked = unchecked.filter(|it| !args.compare_contents || it.reason != ReasonCode::Contents);
            for line in text::unchecked(unchecked).lines() {
                eprintln!("{line}");
            }
        }
        for bucket in
            waiting.iter().filter(|it| args.compare_contents && (it.phase != Phase::Pending || it.problem.is_none()))
        {
            let compared = verify::compare_contents(socket, format!("migration:{}", bucket.bucket)).await?;
            for line in verify::text(&output::escaped(&compared)).trim_end().lines() {
                eprintln!("{line}");
            }
            // Versions that are still being copied are checked while they are.
            if compared.links.iter().any(|link| matches!(link.outcome(), Outcome::Different | Outcome::Unknown)) {
                eprintln!("NOT CUT OVER  the contents of bucket {} are not known to be equal", bucket.bucket);
                return Ok(verify::code(&compared));
            }
        }
    } else if args.compare_contents {
        return Err(socket::Error::Refused("select one migration and its buckets; see: isthmus migrate status".into()));
    }
    submit(args, args.change(DesiredPhase::Cutover)).await
}

/// Makes the site list the buckets of its old stores. The result is empty if the caller may not read them.
async fn coverage(socket: &Path) -> Result<Vec<Coverage>, socket::Error> {
    match call(socket, api::GET_MIGRATION_COVERAGE).send().await {
        Err(socket::Error::Refused(_)) => Ok(Vec::new()),
        answer => answer,
    }
}

async fn submit(args: &ChangeArgs, change: Change) -> Result<u8, socket::Error> {
    if args.compare_contents && change.phase != DesiredPhase::Cutover {
        return Err(socket::Error::Refused("--compare-contents is an option of `isthmus migrate cutover`".into()));
    }
    let socket = &args.request.socket;
    if matches!(change.phase, DesiredPhase::Copy | DesiredPhase::Rollback) && change.setup.is_none() {
        coverage(socket).await?;
    }
    let changed = call(socket, api::CHANGE_MIGRATION).json(&change).send().await?;
    let report = follow::follow(socket, &changed, args.no_wait).await?;
    // A rollback or an abandonment can lose the race against a cutover, and the other way round.
    let expected = match change.phase {
        DesiredPhase::Copy => None,
        DesiredPhase::Cutover => Some(Phase::Completed),
        DesiredPhase::Rollback => Some(Phase::RolledBack),
        DesiredPhase::Abandon => Some(Phase::Abandoned),
    };
    let is_late =
        report.buckets.iter().any(|it| it.phase.is_final() && expected.is_some_and(|phase| phase != it.phase));
    let code = show(vec![report], &coverage(socket).await?, &args.selection, &args.request).await;
    Ok(if is_late { exit::DEGRADED } else { code })
}

async fn status(selection: &Selection, request: &RequestArgs) -> Result<u8, socket::Error> {
    let coverage = coverage(&request.socket).await?;
    Ok(show(selected(selection, &request.socket).await?, &coverage, selection, request).await)
}

async fn selected(selection: &Selection, socket: &Path) -> Result<Vec<MigrationReport>, socket::Error> {
    let mut reports = call(socket, api::LIST_MIGRATIONS).send().await?;
    reports.retain_mut(|report| {
        report.buckets.retain(|it| selection.buckets.is_empty() || selection.buckets.contains(&it.bucket));
        !report.buckets.is_empty() && selection.from.as_ref().is_none_or(|from| *from == report.from)
    });
    let is_missing = |name: &&String| !reports.iter().flat_map(|report| &report.buckets).any(|it| it.bucket == **name);
    match selection.buckets.iter().find(is_missing).or(selection.from.as_ref().filter(|_| reports.is_empty())) {
        Some(name) => {
            Err(socket::Error::Refused(format!("no migration of {name}; list all with: isthmus migrate status")))
        }
        None => Ok(reports),
    }
}

/// Prints the reports, and returns the exit code.
async fn show(
    reports: Vec<MigrationReport>,
    coverage: &[Coverage],
    selection: &Selection,
    request: &RequestArgs,
) -> u8 {
    let mut unchecked = UncheckedSections::default();
    let rates = unchecked.read("external requests", call(&request.socket, api::LIST_EXTERNAL_REQUESTS)).await;
    let view = |report: MigrationReport| View {
        coverage: coverage.iter().find(|it| it.from == report.from).cloned(),
        requests: rates.iter().find(|rate| rate.endpoint == report.from).cloned(),
        unchecked: unchecked.clone(),
        report,
    };
    let views: Vec<View> = reports.into_iter().map(view).collect();
    let is_of_all = selection.buckets.is_empty();
    output::data_or(request.output, &views, || {
        if views.is_empty() {
            say!("This site has no migration. Begin with: isthmus migrate plan --from URL");
        } else {
            say_all!(
                views.iter().map(|view| text::report(&output::escaped(view), is_of_all)).collect::<Vec<_>>().join("\n")
            );
        }
        say_all!(unchecked);
    });
    if views.iter().any(|view| view.report.phase() == Phase::Unknown) {
        exit::UNKNOWN
    } else if views.iter().any(|view| view.report.problems().next().is_some() || is_of_all && view.leaves_buckets()) {
        exit::DEGRADED
    } else {
        exit::OK
    }
}
