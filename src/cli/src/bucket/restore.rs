//! `isthmus bucket restore`: shows a bucket's changes over time, and returns it to an earlier time at all sites.
use super::{OneBucket, bucket_name};
use crate::shared::client::{api, call};
use crate::shared::output::{self, count};
use crate::shared::socket::Error;
use crate::shared::target;
use isthmus_report::history::{Period, Timeline, exact_time};
use isthmus_report::restore::{PlannedKey, RestoreReport, RestoreRequest, RestoreState};
use isthmus_support::exit;
use isthmus_support::words::{printable, shell_word};
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(200);
/// How long the site may be unreachable, for example while it restarts.
const SILENCE_MAX: Duration = Duration::from_mins(1);
/// How long an obstacle that needs an operator may last, in case its remedy is just taking effect.
const OBSTACLE_MAX: Duration = Duration::from_secs(2);

#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    #[command(flatten)]
    bucket: OneBucket,
    /// Restore to this time: an age such as 2h, or a time with a zone, as the console and mc print it.
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    /// Include only the keys with this prefix.
    #[arg(long)]
    prefix: Option<String>,
    /// Use the history of this peer or archive, and fetch the data that this site lacks.
    #[arg(long, value_name = "PEER")]
    from: Option<String>,
    /// Write the objects to this new bucket, and leave the original as it is.
    #[arg(long, value_name = "BUCKET", requires = "to", value_parser = bucket_name)]
    into: Option<String>,
    /// Only bring back the objects that were deleted since that time, and keep all other changes.
    #[arg(long, requires = "to")]
    undelete: bool,
    /// Also bring back the noncurrent versions of that time that were permanently deleted. They get new IDs.
    #[arg(long, requires = "to", conflicts_with_all = ["undelete", "into", "from"])]
    versions: bool,
    /// List the keys that the plan changes. With `-o json`, each follows the plan as a document of its own.
    #[arg(long, requires = "to", conflicts_with = "yes")]
    keys: bool,
    /// Carry out the plan. Without this option, nothing changes.
    #[arg(long, requires = "to")]
    yes: bool,
    /// Delete and revert only what this plan showed, or else change nothing. Default: the last plan of the same restore,
    /// if it is less than an hour old and has not been carried out.
    #[arg(long, value_name = "ID", requires = "to")]
    plan: Option<String>,
    /// Go ahead despite the plan's objections, such as an empty result or a time before the recovery window. This overrides
    /// another owner only after a plan or a refusal has named that.
    #[arg(long, requires = "to")]
    force: bool,
    /// Wait this long for the peers. The restore continues afterwards.
    #[arg(long, value_name = "DURATION", default_value = "5m", requires = "to")]
    timeout: jiff::SignedDuration,
    /// Show only the changes since this time, in more detail.
    #[arg(long, value_name = "TIME", conflicts_with = "to")]
    since: Option<String>,
    /// Show only the changes until this time.
    #[arg(long, value_name = "TIME", conflicts_with = "to")]
    until: Option<String>,
    /// Stop the running restores into this bucket. What they have written stays.
    #[arg(long, conflicts_with_all = ["to", "prefix", "from", "since", "until"])]
    cancel: bool,
}

impl Args {
    pub(super) async fn run(&self) -> Result<u8, Error> {
        let (site, format) = (&self.bucket.request.socket, self.bucket.request.output);
        if self.cancel {
            let cancelled = call(site, api::CANCEL_RESTORES).query(&[("bucket", &self.bucket.name)]).send().await?;
            return Ok(output::done(format, &format!("{} cancelled", count(cancelled, "restore"))));
        }
        let Some(to) = self.to.clone() else { return self.show_timeline().await };
        let (bucket, prefix) = (self.bucket.name.clone(), self.prefix.clone().unwrap_or_default());
        let (from, into) = (self.from.clone(), self.into.clone());
        // Without --yes, the command that a plan has printed makes a new plan.
        let plan = if self.yes { self.plan.clone() } else { None };
        let Args { undelete, versions, force, yes: apply, .. } = *self;
        let request = RestoreRequest { bucket, to, prefix, from, into, undelete, versions, force, apply, plan };
        let report = self.follow(call(site, api::START_RESTORE).json(&request).send().await?).await?;

        // The command for the next step is the last line, also after a long list of keys.
        output::data_or(format, &report, || self.print(&report));
        if self.keys && report.state.is_plan() {
            self.list_keys(&report).await?;
        }
        if !format.is_data() {
            self.print_next_step(&report);
        }

        let has_succeeded = matches!(report.state, RestoreState::Planned | RestoreState::Restored);
        Ok(if has_succeeded { exit::OK } else { exit::DEGRADED })
    }

    async fn restores(&self, bucket: &str) -> Result<Vec<RestoreReport>, Error> {
        call(&self.bucket.request.socket, api::LIST_RESTORES).query(&[("bucket", bucket)]).send().await
    }

    /// Shows the progress until the restore ends, needs an operator, or has waited too long for its peers.
    async fn follow(&self, mut report: RestoreReport) -> Result<RestoreReport, Error> {
        let [mut heard_at, mut worked_at, mut unhindered_at] = [Instant::now(); 3];
        let mut progress = output::Progress::start();
        while report.state.is_running() {
            if report.state != RestoreState::Waiting {
                worked_at = Instant::now();
            } else if worked_at.elapsed() > self.timeout.unsigned_abs() {
                break;
            }
            if report.state != RestoreState::Waiting || !report.needs_action {
                unhindered_at = Instant::now();
            } else if unhindered_at.elapsed() > OBSTACLE_MAX {
                break;
            }
            let peer =
                report.unheard.first().map(|peer| format!("waiting for {peer}")).or(report.behind.first().cloned());
            let note = report.error.clone().or(peer).unwrap_or("Ctrl-C does not stop this".into());
            progress.show(&format!("{} ({note})", report.summary()), "");
            tokio::time::sleep(POLL).await;
            match self.restores(report.request.target()).await.map(|all| all.into_iter().find(|it| it.id == report.id))
            {
                Ok(Some(found)) => (report, heard_at) = (found, Instant::now()),
                Ok(None) => {
                    return Err(Error::Unknown(anyhow::anyhow!("the site has lost the job; repeat the command")));
                }
                Err(Error::Unknown(_)) if heard_at.elapsed() < SILENCE_MAX => {}
                Err(error) => return Err(error),
            }
        }
        output::progress("");
        Ok(report)
    }

    fn print(&self, report: &RestoreReport) {
        let (verdict, request) = (format!("{:?}", report.state).to_uppercase(), &report.request);
        let to = exact_time(report.to);
        say!("{verdict}  {}/{} to {to}: {}", request.target(), request.prefix, report.summary());
        let warnings = report.warnings();
        warnings.iter().for_each(|line| say!("WARNING  {}", target::addressed(line, &self.bucket.request.socket)));
        if report.state == RestoreState::Waiting {
            say!("This site is restored. The restore finishes by itself once its peers can follow.");
        }
        report.compared().into_iter().chain(report.left_out()).for_each(|line| say!("{line}"));
        report.consequences().iter().for_each(|line| say!("{line}"));
    }

    /// Prints the keys of a plan as their pages arrive.
    async fn list_keys(&self, report: &RestoreReport) -> Result<(), Error> {
        let (site, format) = (&self.bucket.request.socket, self.bucket.request.output);
        let RestoreRequest { bucket, prefix, into, .. } = &report.request;
        let mut after: Option<String> = None;
        loop {
            let mut query = vec![("id", report.id.as_str()), ("bucket", bucket.as_str()), ("prefix", prefix.as_str())];
            query.extend(into.as_deref().map(|into| ("into", into)));
            query.extend(after.as_deref().map(|after| ("after", after)));
            let page = call(site, api::LIST_PLANNED_KEYS).query(&query).send().await?;

            for key in &page.keys {
                output::data_or(format, key, || say_all!(key_line(key) + "\n"));
            }
            if page.next.is_none() {
                return Ok(());
            }
            after = page.next;
        }
    }

    /// Prints the command that carries out a plan, or undoes a restore.
    fn print_next_step(&self, report: &RestoreReport) {
        if !report.state.is_plan() {
            if let Some(undo) = report.undo() {
                say!("To undo this, run: {}", self.command(&undo));
            }
            return;
        }

        if !self.keys && report.plan.changes() + report.plan.skipped > 0 {
            say!("To list the keys, add --keys{}.", if report.request.apply { " instead of --yes" } else { "" });
        }
        let next = report.next_request();
        let how = if report.has_other_owner {
            " into a new bucket"
        } else if report.lacks_quota() {
            " once the quota is raised"
        } else {
            ""
        };
        let despite = if next.force { " nevertheless" } else { "" };
        say!("Nothing was changed. To restore{despite}{how}, run: {}", self.command(&next));
    }

    fn command(&self, request: &RestoreRequest) -> String {
        let mut line = format!("isthmus bucket restore {} --to {}", request.bucket, request.to);
        let prefix = Some(&request.prefix).filter(|prefix| !prefix.is_empty());
        for (option, value) in [("prefix", prefix), ("from", request.from.as_ref()), ("into", request.into.as_ref())] {
            line.extend(value.map(|value| format!(" --{option}={}", shell_word(value))));
        }
        for (flag, is_set) in [("undelete", request.undelete), ("versions", request.versions), ("force", request.force)]
        {
            line.extend(is_set.then(|| format!(" --{flag}")));
        }
        line.extend(request.plan.as_ref().map(|id| format!(" --plan={}", shell_word(id))));
        line + " --yes" + &target::option_for(&self.bucket.request.socket)
    }

    async fn show_timeline(&self) -> Result<u8, Error> {
        let OneBucket { name, request } = &self.bucket;
        let options = [("prefix", &self.prefix), ("from", &self.from), ("since", &self.since), ("until", &self.until)];
        let mut timeline = Timeline::default();
        loop {
            let all = options.into_iter().chain([("after", &timeline.next)]);
            let given = all.filter_map(|(it, value)| Some((it, value.as_deref()?)));
            let query = Vec::from_iter(given.chain([("bucket", name.as_str())]));
            let page = call(&request.socket, api::GET_TIMELINE).query(&query).send().await?;
            std::mem::replace(&mut timeline, page).periods.into_iter().for_each(|period| timeline.add(period));
            if timeline.next.is_none() {
                break;
            }
        }
        if self.since.is_none() && self.until.is_none() {
            timeline.merge_actions();
        }

        let restores = Vec::from_iter(self.restores(name).await?.into_iter().filter(|it| it.request.apply));
        if request.output.is_data() {
            output::data(request.output, &serde_json::json!({ "timeline": timeline, "restores": restores }));
            return Ok(exit::OK);
        }
        match timeline.complete_since.map(exact_time) {
            Some(since) => say!("HISTORY  bucket {name} can be restored to any time since {since}\n"),
            None => say!("HISTORY  bucket {name} has no recovery window, so permanent deletes cannot be undone\n"),
        }
        if let Some(at) = timeline.deleted_at.map(exact_time) {
            say!("The bucket was deleted at {at}. A restore creates it again.\n");
        }
        let row = |it: &Period| {
            vec![
                exact_time(it.first.saturating_sub(1)),
                exact_time(it.last),
                it.writes.to_string(),
                it.deletes.to_string(),
            ]
        };
        say_all!(output::table(&["AFTER", "UNTIL", "WRITES", "DELETES"], timeline.periods.iter().map(row).collect()));
        say!(
            "\n\nTo undo a row and all later ones, pass its AFTER time to --to. To keep the row, pass its UNTIL time."
        );
        if !restores.is_empty() {
            say!("\nRecent restores:");
        }
        for report in &restores {
            self.print(report);
            self.print_next_step(report);
        }
        Ok(exit::OK)
    }
}

/// Describes one key of a plan. The key is escaped, so that it cannot add a line or act on the terminal.
fn key_line(PlannedKey { key, change, note }: &PlannedKey) -> String {
    let change = format!("{change:?}").to_uppercase();
    let note = note.as_ref().map(|note| format!("  ({note})")).unwrap_or_default();
    format!("  {change:<8}  {}{note}", printable(key))
}
