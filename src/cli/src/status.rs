//! `isthmus status`: shows the health of a running process, with its peers, links, store and journal.
//!
//! `isthmus_report::health` decides the verdict, and `isthmus_report::view` what each row and note says. This module only asks for
//! the reports and lays them out.
mod brief;
mod members;
mod problems;
pub(super) mod sites;
mod tables;
pub mod workers;
mod wrap;

use crate::shared::client::{api, call, store_alone};
use crate::shared::output::{self, Format};
use crate::shared::socket::Error;
use crate::shared::target::{self, TargetArgs};
use crate::shared::unchecked::UncheckedSections;
use crate::shared::watch::Watch;
use crate::shared::{access, long_list, store_tables};
use isthmus_admin::setup::access::PeerAccess;
use isthmus_admin::setup::site_replication::Detour;
use isthmus_report::diagnosis::first_line;
use isthmus_report::failover::GroupReport;
use isthmus_report::health::node_findings;
use isthmus_report::locations::{shared_disks, zones};
use isthmus_report::protection::ProtectionReport;
use isthmus_report::received::ReceivedReport;
use isthmus_report::recoverable::RecoverableReport;
use isthmus_report::requests::RequestRate;
use isthmus_report::site_replication::SiteReplicationReport;
use isthmus_report::sites::SitesReport;
use isthmus_report::software::SoftwareReport;
use isthmus_report::verdict::{remarks, word_and_summary};
use isthmus_report::view::notes;
use isthmus_report::view::store::drives_line;
use isthmus_report::{Code, LastDrill, SiteReport, StoreReport};
use isthmus_support::exit;
use isthmus_support::words::printable;
use problems::Tables;
use serde::Serialize;
use std::fmt::Display;
use std::io::IsTerminal;
use std::path::Path;
use storage_core::clock::{Clock, SystemClock};
use storage_object::locations::Locations;

#[derive(clap::Args, Debug)]
pub(super) struct StatusArgs {
    /// Site to show, as for --site.
    #[arg(conflicts_with = "selected")]
    site: Option<String>,
    /// List the background workers instead, with their state, progress and last error.
    #[arg(long)]
    workers: bool,
    /// Show all sites instead, with the replication between them in both directions.
    #[arg(long, conflicts_with = "workers")]
    all: bool,
    /// Show every section. A terminal otherwise gets only a summary, and the problems.
    #[arg(long, short = 'v', alias = "verbose", conflicts_with_all = ["workers", "all"])]
    details: bool,
    #[command(flatten)]
    target: TargetArgs,
    /// Choose the output format.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
    #[command(flatten)]
    watch: Watch,
}

impl StatusArgs {
    pub async fn run(self) -> Result<u8, Error> {
        let StatusArgs { site, workers, all, details, mut target, output, watch } = self;
        target.selected = site.or(target.selected);
        let site = target.resolve().map_err(Error::refused)?;
        let show = async || {
            if workers {
                workers::show(&site, output).await
            } else if all {
                sites::run(&site, output).await
            } else {
                print(&site, output, !details && std::io::stdout().is_terminal()).await
            }
        };
        Ok(watch.run(show).await)
    }
}

/// What the command prints as JSON or YAML.
#[derive(Serialize)]
struct Status<'a> {
    #[serde(flatten)]
    report: SiteReport,
    /// The peers' permissions, or `None` if the process does not report them.
    peer_access: Option<Vec<PeerAccess>>,
    /// The releases in use, or `None` if the process does not report them.
    software: Option<SoftwareReport>,
    site_replication: SiteReplicationReport,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    detours: Vec<Detour>,
    protection: &'a ProtectionReport,
    recoverable: &'a RecoverableReport,
    received: &'a Option<ReceivedReport>,
    failover_groups: &'a [GroupReport],
    locations: Locations,
    external_requests: Vec<RequestRate>,
    #[serde(skip_serializing_if = "UncheckedSections::is_empty")]
    unchecked: UncheckedSections,
}

/// Reads the report that decides the verdict, and the view whose search for unsent versions it agrees with.
async fn read(path: &Path) -> anyhow::Result<(SiteReport, SitesReport)> {
    let ask = || call(path, api::GET_STATUS).query(&[("fresh", "true")]).read();
    let report = ask().await?;
    let view = sites::ask(path, &[("local", "true"), ("space", "true")]).await;
    let found = view.protection.conditions();
    let is_current = report.problems.conditions.iter().filter(|it| it.code() == Code::NotRelayed).eq(&found);
    Ok((if is_current { report } else { ask().await? }, view))
}

/// Prints the status. Exit code: 0 if healthy, 1 if degraded, 2 if unknown.
async fn print(path: &Path, format: Format, may_be_brief: bool) -> u8 {
    let (report, view) = match read(path).await {
        Ok(both) => both,
        Err(error) => return without_replicator(path, format, &error).await,
    };
    let code = if report.is_healthy() { exit::OK } else { exit::DEGRADED };
    let mut unchecked = UncheckedSections::default();
    let mut status = Status {
        report,
        peer_access: call(path, api::GET_PEER_ACCESS).read().await.ok(),
        software: call(path, api::GET_SOFTWARE).read().await.ok(),
        site_replication: unchecked.read("site replication", call(path, api::GET_SITE_REPLICATION)).await,
        detours: unchecked.read("relays", call(path, api::LIST_DETOURS)).await,
        protection: &view.protection,
        recoverable: &view.recoverable,
        received: &view.received,
        failover_groups: &view.groups,
        locations: unchecked.read("disks and zones", call(path, api::GET_LOCATIONS)).await,
        external_requests: unchecked.read("external requests", call(path, api::LIST_EXTERNAL_REQUESTS)).await,
        unchecked,
    };
    if format.is_data() {
        output::data(format, &status);
    } else if may_be_brief && format == Format::Table {
        let teams = status.unchecked.read("teams", call(path, api::GET_TEAMS)).await;
        let text = brief::text(path, &status, &view, &teams).await;
        say_all!(wrap::wrap(&target::addressed(&text, path)));
    } else {
        let Status { mut report, peer_access, software, mut unchecked, .. } = status;
        let access =
            peer_access.map_or("\nACCESS  unknown\n".into(), |peers| access::text(&output::escaped(&peers), format));
        let teams = unchecked.read("teams", call(path, api::GET_TEAMS)).await;
        let releases = software.map_or("unknown".into(), |software| notes::releases(&output::escaped(&software)));
        let verdict = verdict(&report, sites::remarks(&view), Tables::Follow);
        // Copying thousands of links is slow, and their table escapes its cells.
        let links = std::mem::take(&mut report.links);
        let replicas = std::mem::take(&mut report.consistency);
        let mut report = output::escaped(&report);
        report.links = links;
        let text = verdict
            + "\n"
            + &render(&report, format)
            + &members::text(&status.site_replication, format)
            + &crate::rule::suspend::detour_lines(&status.detours, format)
            + &sites::details(&view, &replicas, format)
            + &crate::bucket::teams::status_line(&teams)
            + &paragraphs("REQUESTS", &status.external_requests)
            + &location_lines(&status.locations)
            + &unchecked.to_string()
            + &format!("\nRELEASE  {releases}\n{access}");
        say_all!(target::addressed(&text, path));
    }
    code
}

/// Formats the verdict as escaped lines: one for a healthy site, and the problems of a degraded one.
fn verdict(report: &SiteReport, more_remarks: Vec<String>, tables: Tables) -> String {
    let causes = report.causes();
    if causes.is_empty() {
        let (word, summary) = word_and_summary(report);
        return format_escaped!("{word}  {}\n", [vec![summary], more_remarks].concat().join("; "));
    }
    problems::text(report, &causes, &[remarks(report), more_remarks].concat(), tables)
}

/// Formats each of the lines after an empty line and the heading. The lines must be escaped.
fn paragraphs(heading: &str, lines: impl IntoIterator<Item = impl Display>) -> String {
    lines.into_iter().map(|line| format!("\n{heading}  {line}\n")).collect()
}

/// Prints why the replicator has not answered, and the state of the store if that is known. Returns the exit code.
async fn without_replicator(site: &Path, format: Format, error: &anyhow::Error) -> u8 {
    let store = store_alone(site).await;
    let causes = Vec::from_iter(store.iter().flat_map(|store| &store.cluster).flat_map(node_findings));
    let is_degraded = !causes.is_empty();
    let why = format!("{error:#}");
    match (is_degraded, format.is_data()) {
        (true, true) => output::data(format, &serde_json::json!({ "store": store, "replication_unknown": why })),
        (true, false) => say!("{}\n\nPROBLEM   {why}\nNEXT      isthmus storage nodes", first_line(None, &causes)),
        (false, _) => eprintln!("UNKNOWN  {why}"),
    }
    if let Some(store) = store.filter(|_| !format.is_data()) {
        say_all!(store_lines(&output::escaped(&store)));
    }
    if is_degraded { exit::DEGRADED } else { exit::UNKNOWN }
}

fn store_lines(store: &StoreReport) -> String {
    let mut out = String::new();
    if let Some(cluster) = &store.cluster {
        out += &format!("\n{}\n", store_tables::nodes(cluster));
    }
    if store.has_several_sets() {
        out += &format!("\n{}\n", store_tables::pools(&store.pools));
    }
    out + &paragraphs("STORE", [drives_line(store)]) + &paragraphs("SAFETY", [store.redundancy_details()])
}

fn location_lines(places: &Locations) -> String {
    let escaped = |line: Option<String>| line.as_deref().map(printable);
    paragraphs("DISKS", escaped(shared_disks(places))) + &paragraphs("ZONES", escaped(zones(places)))
}

/// Formats the report as text, with the verdict first.
pub fn text(report: &SiteReport) -> String {
    verdict(report, Vec::new(), Tables::Follow) + "\n" + &render(report, Format::Table)
}

/// Formats the sections that the report has the figures for.
fn render(report: &SiteReport, format: Format) -> String {
    let mut out = format!("{}\n\n{}\n", tables::peers(&report.peers, format), tables::links(&report.links, format));

    let store = report.store.as_ref();
    out.extend(store.map(store_lines));
    if let Some(url) = &report.external_store {
        out += &paragraphs("STORE", [format!("external, at {url}")]);
        out += &paragraphs("SAFETY", report.safety());
    }
    if !report.scans.is_empty() {
        out += &format!("\n{}\n", tables::scans(&report.scans, format));
    }
    out += &paragraphs("PASSES", notes::passes(&report.passes, SystemClock.now_millis()));
    out += &paragraphs("SPACE", store.and_then(notes::space));
    out += &paragraphs("CAPACITY", store.and_then(|store| store.forecast.as_ref()).map(notes::capacity));
    out += &paragraphs("CONSUMERS", notes::consumers(&report.unneeded_consumers));

    for line in long_list::lines(format, notes::guarantees(report)) {
        out += &format!("\n{}\n", printable(&line));
    }
    let migrations = report.migrations.iter().map(|it| format!("{}: isthmus migrate status", it.summary()));
    out += &paragraphs("MIGRATION", migrations);
    out += &paragraphs("JOURNAL", report.journal.as_ref().map(notes::journal));
    if let Some(LastDrill { id, peer, kind, verdict, ended_at }) = &report.last_drill {
        let drill = format!("{kind} {} -> {peer}, {}", report.site, output::utc(*ended_at));
        out += &paragraphs("LAST DRILL", [format!("{verdict}  {drill}: isthmus failover drill report {id}")]);
    }

    let problems =
        report.problems.rejected.iter().map(|p| format!("{}  {}  {}: {}", p.document, p.place, p.reason, p.message));
    for line in long_list::lines(format, problems.collect()) {
        out += &format!("\n{line}");
    }
    if !report.problems.rejected.is_empty() {
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::{ConsumerReport, DriveReport, JournalReport, LinkReport};

    #[test]
    fn wide_has_more_columns_and_yaml_says_all_of_it() {
        let link = LinkReport { rule: "r".into(), rpo_seconds: Some(900.0), ..LinkReport::default() };
        let drive = |drive, offline| DriveReport {
            drive,
            offline,
            free_bytes: 3 << 30,
            total_bytes: 4 << 30,
            ..DriveReport::default()
        };
        let store =
            StoreReport { drives: vec![drive(0, None), drive(1, Some("gone".into()))], ..StoreReport::default() };
        let rows = [("checkpoint", 2), ("link_row", 7)].map(|(table, n)| (table.to_string(), n)).into();
        let journal = JournalReport { rows, free_bytes: Some(2 << 30) };
        let last_drill = Some(LastDrill {
            id: "0123456789ab".into(),
            peer: "ams".into(),
            kind: "partition".into(),
            verdict: "PASS".into(),
            ended_at: 0,
        });
        let (links, store, journal) = (vec![link], Some(store), Some(journal));
        let consumer = |bucket: &str, versions| ConsumerReport {
            bucket: bucket.into(),
            versions,
            bytes: versions << 20,
            oldest_pending: (versions > 0).then_some(0),
            ..ConsumerReport::default()
        };
        let unneeded_consumers = vec![consumer("logs", 5), consumer("logs", 0), consumer("media", 2)];
        let report = SiteReport { links, store, journal, last_drill, unneeded_consumers, ..SiteReport::default() };
        let report = SiteReport { site: "fra".into(), ..report };
        let costly =
            "CONSUMERS  3 unused, in buckets logs, media, retaining 7 versions (7.0MiB) since 1970-01-01 00:00:00Z";
        assert!(text(&report).contains(costly), "{}", text(&report));
        let drilled = "LAST DRILL  PASS  partition fra -> ams, 1970-01-01 00:00:00Z: isthmus failover drill report 0123456789ab\n";
        assert!(text(&report).contains(drilled), "{}", text(&report));
        assert!(
            text(&report)
                .contains("JOURNAL  7 versions awaiting retry or parked, 2.0GiB free (counted once a minute)\n"),
            "{}",
            text(&report)
        );
        assert!(
            text(&report).contains("STORE  1/2 drives online, lowest free space 3.0GiB, drive 1 offline: gone"),
            "{}",
            text(&report)
        );
        let wide = render(&report, Format::Wide);
        assert!(
            tables::WIDE_LINK_COLUMNS.iter().all(|column| wide.contains(column) && !text(&report).contains(column)),
            "{wide}"
        );
        assert!(wide.contains("15m00s"), "{wide}");
        let yaml = serde_saphyr::to_string(&report).expect("it has string keys");
        assert_eq!(serde_saphyr::from_str::<SiteReport>(&yaml).expect("it is YAML"), report, "{yaml}");
    }
}
