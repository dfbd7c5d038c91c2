//! Formats the reports of migrations as text.
use crate::shared::output::{bytes, count, seconds, table};
use crate::shared::unchecked::UncheckedSections;
use isthmus_report::coverage::Coverage;
use isthmus_report::migration::{AccountsReport, BucketMigration, MigrationReport, Phase, Problem, Progress};
use isthmus_report::requests::RequestRate;
use isthmus_support::words::some_of;
use serde::{Deserialize, Serialize};

/// What the commands show about one migration.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct View {
    #[serde(flatten)]
    pub report: MigrationReport,
    /// `None` if the site's release does not say, or the migration has no resource.
    pub coverage: Option<Coverage>,
    pub requests: Option<RequestRate>,
    #[serde(default, skip_serializing_if = "UncheckedSections::is_empty")]
    pub unchecked: UncheckedSections,
}

impl View {
    /// Whether a cutover or a rollback of all buckets has ended, and some are still at the other store.
    pub fn leaves_buckets(&self) -> bool {
        self.coverage.as_ref().is_some_and(|coverage| match self.report.phase() {
            Phase::Completed => coverage.was_whole && !coverage.not_migrated.is_empty(),
            Phase::RolledBack => !self.is_mixed() && !coverage.at_this_site.is_empty(),
            _ => false,
        })
    }

    /// Whether some buckets are cut over, and the others stay at the old store.
    fn is_mixed(&self) -> bool {
        self.report.phase() == Phase::RolledBack && self.report.buckets.iter().any(|it| it.phase == Phase::Completed)
    }
}

/// Formats what a cutover cannot check.
pub(super) fn unchecked(all: impl Iterator<Item = Problem>) -> String {
    all.map(|problem| format!("UNCHECKED  {}\n{}", problem.message, examples(&problem))).collect()
}

fn examples(problem: &Problem) -> String {
    problem.examples.iter().map(|example| format!("  {example}\n")).collect()
}

/// Formats a report, with the verdict first and the next step last. `is_of_all` says that no buckets were selected.
pub(super) fn report(view: &View, is_of_all: bool) -> String {
    let report = &view.report;
    let coverage = view.coverage.clone().unwrap_or_default();
    let (verdict, next) = verdict(view, is_of_all);
    let mut out = format!("{verdict}  {} from {}\n\n", count(report.buckets.len(), "bucket"), report.from);
    let head = ["BUCKET", "PHASE", "COPIED", "PENDING", "RATE", "LEFT", "DETAILS"];
    out += &table(&head, report.buckets.iter().map(row).collect());
    out += "\n\n";
    if let Some(AccountsReport { users, groups, policies, service_accounts, .. }) = &report.accounts {
        out += &format!(
            "ACCOUNTS  users: {users}, groups: {groups}, policies: {policies}, service accounts: {service_accounts}\n"
        );
    }
    out.extend(report.warnings().map(|warning| format!("WARNING  {warning}\n")));
    for problem in report.problems() {
        out += &format!("PROBLEM  {problem}\n{}", examples(&problem));
    }
    let mut list = |heading: &str, buckets: &[String]| {
        out.extend((!buckets.is_empty()).then(|| format!("{heading}  {}\n", some_of(buckets, ", "))));
    };
    if report.phase() == Phase::Completed || view.is_mixed() {
        list("STILL AT THE OLD STORE", &coverage.at_old_store);
    } else {
        list("ONLY AT THE OLD STORE", &coverage.not_migrated);
        list("ONLY AT THIS SITE", &coverage.at_this_site);
    }
    if report.phase() < Phase::RolledBack {
        out.extend(view.requests.iter().map(|rate| format!("REQUESTS  {rate}\n")));
    }
    if verdict == "SYNCED" {
        out += &unchecked(coverage.unchecked.into_iter());
    }
    out + next + "\n"
}

fn verdict(view: &View, is_of_all: bool) -> (&'static str, &'static str) {
    const KEEP: (&str, &str) =
        ("PARTLY CUT OVER", "This site serves the completed buckets. Keep the old store for the others.");
    let report = &view.report;
    const FOLLOW: &str = "The site keeps trying. Follow it with: isthmus migrate status --watch";
    match report.phase() {
        Phase::Unknown => ("UNKNOWN", FOLLOW),
        _ if report.buckets.iter().any(|bucket| bucket.is_refused) => (
            "NOT CUT OVER",
            "The old store still serves the refused buckets. Repeat the cutover, or withdraw it with: isthmus migrate start",
        ),
        _ if report.problems().next().is_some() => ("DEGRADED", FOLLOW),
        Phase::Pending => ("PENDING", "Do not switch applications to this site yet."),
        Phase::Copying => ("COPYING", "Applications can switch to this site now."),
        Phase::Synced => ("SYNCED", "Switch all applications to this site, then run: isthmus migrate cutover"),
        Phase::CuttingOver => ("CUTTING OVER", "Follow it with: isthmus migrate status --watch"),
        Phase::RolledBack if view.is_mixed() => KEEP,
        Phase::RolledBack if is_of_all && view.leaves_buckets() => (
            "PARTLY ROLLED BACK",
            "The old store lacks the writes to the buckets that only this site serves. Copy them before you stop this site.",
        ),
        Phase::RolledBack => (
            "ROLLED BACK",
            "Switch applications back to the old store, which lacks any accounts that were created here.\n\
             Requests are still forwarded: deleting objects here, even with `mc rb --force`, deletes them at the old store.",
        ),
        Phase::Completed if view.coverage.as_ref().is_some_and(|coverage| !coverage.at_old_store.is_empty()) => KEEP,
        Phase::Completed if !view.coverage.as_ref().is_some_and(Coverage::knows_all_buckets) => {
            ("CUT OVER", "It is unknown whether the old store has other buckets.")
        }
        Phase::Abandoned => ("ABANDONED", "This site serves its copy, which may lack objects and changes."),
        Phase::Completed => ("COMPLETED", "This site serves all buckets. Writes to the old store no longer arrive."),
    }
}

fn row(bucket: &BucketMigration) -> Vec<String> {
    let numbers = bucket.progress.as_ref().map_or_else(|| ["-"; 4].map(String::from), cells);
    let cutover = bucket.cutover.map(|cutover| {
        format!("{} compared, writes held for {} ms", count(cutover.compared_versions, "version"), cutover.held_millis)
    });
    let reason = bucket.problem.as_ref().map(|problem| problem.reason.to_string());
    let details = reason.or_else(|| bucket.step.clone()).or(cutover).unwrap_or("-".into());
    [bucket.bucket.clone(), bucket.phase.to_string()].into_iter().chain(numbers).chain([details]).collect()
}

/// Formats what is copied, what is pending, the rate and the time left.
fn cells(progress: &Progress) -> [String; 4] {
    let more = if progress.is_listed { "" } else { "+" };
    [
        format!("{} ({})", progress.copied_versions, bytes(progress.copied_bytes)),
        format!("{}{more} ({})", progress.pending_versions, bytes(progress.pending_bytes)),
        format!("{:.0}/s ({}/s)", progress.versions_per_second, bytes(progress.bytes_per_second as u64)),
        progress.seconds_left().map_or("?".into(), seconds),
    ]
}

/// Formats the progress of all buckets in one line.
pub(super) fn progress(report: &MigrationReport) -> String {
    let step = report.buckets.iter().find_map(|it| Some(format!("{}: {}", it.bucket, it.step.as_ref()?)));
    let numbers = Progress::total(report.buckets.iter().filter_map(|it| it.progress)).map(|total| {
        let [copied, pending, rate, left] = cells(&total);
        format!("copied {copied}, pending {pending}, {rate}, {left} left")
    });
    let problem =
        report.buckets.iter().find_map(|it| Some(format!("; {}: {}", it.bucket, it.problem.as_ref()?.reason)));
    step.or(numbers).unwrap_or("waiting for the site".into()) + &problem.unwrap_or_default()
}
