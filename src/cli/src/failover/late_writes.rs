//! `isthmus failover late-writes`: lists what a lost site delivered after a forced failover, and accepts or dismisses it.
use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::socket::Error;
use crate::shared::{output, target};
use isthmus_report::failover::late_writes::command;
use isthmus_report::failover::{GroupReport, LateAction, LateState, LateWrite, LateWrites};
use isthmus_support::exit;
use isthmus_support::words::{count, printable, shell_word, utc};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a page may take. Accepting late writes can copy their data.
const PAGE_TIMEOUT: Duration = Duration::from_mins(10);
/// The most buckets for which the list prints a command.
const COMMANDS_MAX: usize = 10;

#[derive(clap::Args, Debug)]
#[command(group(clap::ArgGroup::new("late_target").args(["only", "accept", "dismiss", "undo"])))]
#[command(group(clap::ArgGroup::new("late_decision").args(["accept", "dismiss", "undo"])))]
pub(crate) struct LateArgs {
    /// List only the late writes to this bucket or prefix.
    #[arg(value_name = "BUCKET[/PREFIX]")]
    only: Option<String>,
    /// Make the late writes to this bucket or prefix current. Keys that a client has changed since the failover stay as they are.
    #[arg(long, value_name = "BUCKET[/PREFIX]")]
    accept: Option<String>,
    /// Accept the changed keys too. Their newer contents remain as versions.
    #[arg(long, requires = "accept", conflicts_with_all = ["only", "dismiss", "undo"])]
    overwrite: bool,
    /// Give up the late writes to this bucket or prefix, which then expire like any old version.
    #[arg(long, value_name = "BUCKET[/PREFIX]")]
    dismiss: Option<String>,
    /// Hide what a site that is still lost wrote to this bucket after its last complete time. Those writes become late writes.
    #[arg(long, value_name = "BUCKET")]
    undo: Option<String>,
    /// Take the prefix for one whole key.
    #[arg(long, requires = "late_target", conflicts_with = "undo")]
    exact: bool,
    /// Show what would happen to each key, and change nothing.
    #[arg(long, requires = "late_decision", conflicts_with = "yes")]
    dry_run: bool,
    /// Carry out --overwrite, --dismiss or --undo, which otherwise only show their plan.
    #[arg(long, requires = "late_decision")]
    yes: bool,
}

impl LateArgs {
    fn decision(&self) -> Option<(LateAction, &str)> {
        let accepting = if self.overwrite { LateAction::Overwrite } else { LateAction::Accept };
        let all = [(accepting, &self.accept), (LateAction::Dismiss, &self.dismiss), (LateAction::Undo, &self.undo)];
        all.into_iter().find_map(|(action, target)| Some((action, target.as_deref()?)))
    }

    /// Whether the command only prints a plan. Only accepting the unchanged keys needs no confirmation, because it cannot undo a
    /// client's write.
    fn is_plan(&self, action: LateAction) -> bool {
        self.dry_run || action != LateAction::Accept && !self.yes
    }

    pub(super) async fn run(&self, request: &RequestArgs, report: &GroupReport) -> Result<u8, Error> {
        let mut query = vec![("group", report.group.as_str())];
        query.extend(self.exact.then_some(("exact", "true")));
        let Some((action, target)) = self.decision() else {
            query.extend(self.only.as_deref().map(|target| ("target", target)));
            return self.list(request, report, &query).await;
        };

        query.extend([("action", action.name()), ("target", target)]);
        query.extend(self.is_plan(action).then_some(("dry_run", "true")));
        let writes = all_pages(request, api::REVIEW_LATE_WRITES, &query).await?;
        let data = serde_json::json!({"outages": report.outages, "writes": writes, "dry_run": self.is_plan(action)});
        output::data_or(request.output, &data, || {
            self.outcome(action, target, &writes).iter().for_each(|line| say!("{line}"));

            // A plan shows every key, and a result only those that still need attention.
            let is_shown = |write: &&LateWrite| self.is_plan(action) || write.state != new_state(action);
            print_table(writes.iter().filter(is_shown));

            // As in a list, the commands apply to the whole bucket.
            if action == LateAction::Accept && !self.dry_run && !target.contains('/') {
                advice(report, &writes, &target::option_for(&request.socket)).iter().for_each(|line| say!("{line}"));
            }
        });
        Ok(if writes.iter().any(|write| write.error.is_some()) { exit::DEGRADED } else { exit::OK })
    }

    async fn list(&self, request: &RequestArgs, report: &GroupReport, query: &[(&str, &str)]) -> Result<u8, Error> {
        let GroupReport { outages, late_writes: summary, .. } = report;
        let mut writes = Vec::new();
        if summary.sites.is_empty() && !outages.is_empty() {
            // Release 0.3 lists only one site at a time.
            for outage in outages {
                let query = [query, &[("site", outage.site.as_str())]].concat();
                writes.extend(all_pages(request, api::LIST_LATE_WRITES, &query).await?);
            }
        } else {
            writes = all_pages(request, api::LIST_LATE_WRITES, query).await?;
        }

        let (verdict, code) = verdict(report, writes.len());
        output::data_or(request.output, &serde_json::json!({"outages": outages, "writes": writes}), || {
            say!("{verdict}");
            let is_exact = !outages.is_empty() && outages.iter().all(|outage| outage.is_forced_here);
            if !is_exact && writes.iter().any(|write| write.state == LateState::InEffect) {
                say!("NOTE  those that are in effect may include writes that arrived in time");
            }
            print_table(writes.iter());

            // The commands apply to whole buckets, so they would reach beyond a shorter list.
            if self.only.as_ref().is_none_or(|target| !target.contains('/')) {
                advice(report, &writes, &target::option_for(&request.socket)).iter().for_each(|line| say!("{line}"));
            }
        });
        Ok(code)
    }

    /// Describes what a decision has done, or would do.
    fn outcome(&self, action: LateAction, target: &str, writes: &[LateWrite]) -> Vec<String> {
        let keys = |wanted: &dyn Fn(&LateWrite) -> bool| writes.iter().filter(|write| wanted(write)).count();
        let done = count(keys(&|write| write.state == new_state(action)), "key");
        let replaced = keys(&|write| write.state == LateState::Accepted && write.is_changed);
        let left = keys(&|write| write.state != new_state(action) && write.error.is_none());
        let failed = keys(&|write| write.error.is_some());

        let mut lines = vec![match (action, self.is_plan(action)) {
            (LateAction::Dismiss, true) => format!("PLANNED  the late writes to {done} in {target} would be dismissed"),
            (LateAction::Dismiss, false) => {
                format!("DISMISSED  the late writes to {done} in {target}; they expire like any old version")
            }
            (LateAction::Undo, true) => format!("PLANNED  {done} in {target} would return to the last complete state"),
            (LateAction::Undo, false) => {
                format!("UNDONE  {done} in {target} returned to the last complete state, and now have late writes")
            }
            (_, true) => format!("PLANNED  {done} would change in {target}"),
            (_, false) => format!("ACCEPTED  {done} changed in {target}; the earlier contents remain as versions"),
        }];

        if replaced > 0 {
            lines.push(format!("WARNING  in {}, this replaces what a client wrote later", count(replaced, "key")));
        }
        if left > 0 {
            let ways = if action == LateAction::Undo { "" } else { "; to decide, use --dismiss, or add --overwrite" };
            lines.push(format!("LEFT  {} that a client has changed since the failover{ways}", count(left, "key")));
        }
        for write in writes {
            lines.extend(write.error.as_ref().map(|why| format!("FAILED  {}/{}: {why}", write.bucket, write.key)));
        }
        if failed == 0 && self.is_plan(action) {
            let how = if self.dry_run { "" } else { " To go ahead, add --yes." };
            lines.push(format!("Nothing was changed.{how}"));
        }
        lines
    }
}

/// Returns the state of the keys to which an action has applied.
fn new_state(action: LateAction) -> LateState {
    match action {
        LateAction::Accept | LateAction::Overwrite => LateState::Accepted,
        LateAction::Dismiss => LateState::Dismissed,
        LateAction::Undo => LateState::Pending,
    }
}

/// Requests page after page, and returns each key of a lost site once.
async fn all_pages(
    request: &RequestArgs,
    route: api::Operation<LateWrites>,
    query: &[(&str, &str)],
) -> Result<Vec<LateWrite>, Error> {
    let mut progress = output::Progress::start();
    let (mut writes, mut seen) = (Vec::new(), BTreeSet::new());
    let mut after: Option<String> = None;
    loop {
        let mut query = query.to_vec();
        query.extend(after.as_deref().map(|after| ("after", after)));
        let page = call(&request.socket, route.clone()).query(&query).within(PAGE_TIMEOUT).send().await?;

        let name = |it: &LateWrite| (it.site.clone(), it.bucket.clone(), it.key.clone(), it.written_at);
        writes.extend(page.writes.into_iter().filter(|write| seen.insert(name(write))));
        after = page.next;
        if after.is_none() {
            return Ok(writes);
        }
        progress.show(&format!("{} so far", count(writes.len(), "late write")), "");
    }
}

/// Returns the first line of a list, and its exit code.
fn verdict(report: &GroupReport, found: usize) -> (String, u8) {
    let found = count(found, "late write");
    if let Some(outage) = report.outages.iter().find(|outage| outage.has_lost_data) {
        let since = outage.missing_since.map_or("an unknown time".into(), utc);
        let line = format!("LOST  {found}; {} has lost data, so what it wrote since {since} may be gone", outage.site);
        return (line, exit::UNKNOWN);
    }

    let away = report.outages.iter().filter(|outage| outage.returned_at.is_none());
    let awaited = Vec::from_iter(away.map(|outage| outage.site.as_str())).join(", ");
    if !awaited.is_empty() {
        return (format!("INCOMPLETE  {found} so far; more may come from {awaited}"), exit::UNKNOWN);
    }

    let summary = &report.late_writes;
    if summary.sites.contains(&report.site) && !summary.is_counted {
        return (format!("INCOMPLETE  {found} so far; this site's writes have not all been counted"), exit::UNKNOWN);
    }
    (format!("COMPLETE  {found}; the lost sites have sent all that they still had"), exit::OK)
}

fn print_table<'a>(writes: impl Iterator<Item = &'a LateWrite>) {
    let row = |write: &LateWrite| {
        let change = if write.is_delete { "delete" } else { "write" };
        let changed = if write.is_changed { "yes" } else { "no" };
        let object = format!("{}/{}", write.bucket, write.key);
        let cells = [write.site.as_str(), &object, &write.version_id, change, write.state.name(), changed];
        Vec::from_iter([utc(write.written_at)].into_iter().chain(cells.map(String::from)))
    };
    let rows = Vec::from_iter(writes.map(row));
    if !rows.is_empty() {
        let head = ["WRITTEN", "SITE", "OBJECT", "VERSION", "CHANGE", "STATE", "CHANGED SINCE"];
        say_all!(format_args!("\n{}\n\n", output::table(&head, rows)));
    }
}

/// Returns the next commands for the pending late writes. None of them can undo a client's write. `at` selects this site.
fn advice(report: &GroupReport, writes: &[LateWrite], at: &str) -> Vec<String> {
    let pending = || writes.iter().filter(|write| write.state == LateState::Pending);
    let run = |site: Option<&String>, command: String| match site.filter(|site| **site != report.site) {
        Some(site) => format!("run at {site}: {command}{}", target::option_for_peer(site)),
        None => format!("run: {command}{at}"),
    };

    // A key that has to be escaped for the terminal could not be pasted.
    let mut lines = Vec::new();
    let example = pending().find(|write| !write.is_delete && printable(&write.key) == write.key);
    if let Some(LateWrite { site, bucket, key, version_id, .. }) = example {
        let object = shell_word(&format!("{bucket}/{key}"));
        let download = format!("isthmus object download {object} late-{version_id} --version-id {version_id}");
        lines.push(if report.late_writes.is_external {
            format!("NEXT  to look at a late version, download it by its ID with an S3 client, or at {site}")
        } else {
            format!("NEXT  to look at a late version, {}", run(None, download))
        });
    }

    // For each bucket, whether it has keys that no client has changed.
    let mut buckets = BTreeMap::<&str, bool>::new();
    for write in pending() {
        *buckets.entry(&write.bucket).or_default() |= !write.is_changed;
    }
    let (late_writes, active) = (command(&report.group), report.active_site.as_ref());
    let are_all_here = report.outages.iter().all(|outage| outage.returned_at.is_some());
    for (bucket, has_unchanged) in buckets.into_iter().take(COMMANDS_MAX) {
        if has_unchanged && are_all_here {
            let accept = run(active, format!("{late_writes} --accept {bucket}"));
            lines.push(format!("NEXT  unless {bucket} has a repository or table that has changed since, {accept}"));
        } else if are_all_here {
            let dismiss = run(active, format!("{late_writes} --dismiss {bucket} --yes"));
            lines.push(format!("NEXT  to keep what clients have written to {bucket} since, {dismiss}"));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pending(bucket: &str, key: &str, is_changed: bool) -> LateWrite {
        let (site, version_id) = ("fra".into(), "07".into());
        LateWrite { site, bucket: bucket.into(), key: key.into(), version_id, is_changed, ..LateWrite::default() }
    }

    fn commands(site: &str, writes: &[LateWrite]) -> Vec<String> {
        let active_site = Some("ams".into());
        let report = GroupReport { group: "shop".into(), site: site.into(), active_site, ..GroupReport::default() };
        advice(&report, writes, " --site here").iter().map(|line| line.split_once(", run").unwrap().1.into()).collect()
    }

    #[test]
    fn the_advice_accepts_only_unchanged_keys_and_only_at_the_active_site() {
        let writes = [pending("logs", "it's", true), pending("photos", "a", true), pending("photos", "b", false)];
        assert_eq!(
            commands("ams", &writes),
            [
                r": isthmus object download 'logs/it'\''s' late-07 --version-id 07 --site here",
                ": isthmus failover late-writes --group shop --dismiss logs --yes --site here",
                ": isthmus failover late-writes --group shop --accept photos --site here",
            ]
        );
        assert_eq!(commands("fra", &writes)[2], " at ams: isthmus failover late-writes --group shop --accept photos");
    }
}
