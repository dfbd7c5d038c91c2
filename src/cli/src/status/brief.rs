//! The summary that `isthmus status` shows on a terminal. A healthy site adds whatever needs attention, and a degraded one leaves
//! out what does not help with its problems.
use super::problems::Tables;
use super::{Status, members, sites, verdict};
use crate::bucket::teams;
use crate::rule::suspend;
use crate::shared::output::{self, Format, count};
use crate::shared::{client, long_list};
use isthmus_report::failover::GroupReport;
use isthmus_report::locations::{shared_disks, zones};
use isthmus_report::sites::{Flow, SitesReport};
use isthmus_report::space::BucketSpace;
use isthmus_report::teams::TeamsReport;
use isthmus_report::verdict::why;
use isthmus_report::view::links::worst_state;
use isthmus_report::view::protection::{delete_notes, growing_buckets};
use isthmus_report::view::{notes, scans};
use isthmus_report::{PeerReport, SiteReport, forecast};
use std::path::Path;
use storage_core::clock::{Clock, SystemClock};

pub(super) async fn text(site: &Path, status: &Status<'_>, view: &SitesReport, teams: &TeamsReport) -> String {
    let report = &status.report;
    let is_healthy = report.is_healthy();
    let capacity = report.store.as_ref().and_then(|store| store.forecast);
    let free = capacity.map(|it| format!("{} free", output::bytes(it.free_bytes)));
    let safety = report.safety().map(|safety| safety.to_string());
    let mut text = line("DATA", [safety, shared_disks(&status.locations), zones(&status.locations), free]);
    text.extend(report.peers.iter().map(|peer| peer_line(peer, report, view, is_healthy)));
    if is_healthy {
        let own = client::own_endpoint(site).await;
        let console = own.console_url.map(|url| format!("console {url}"));
        text += &line("PEER", [report.peers.is_empty().then(|| "none, so no other site has a copy".to_owned())]);
        text += &line("RESTORE", [Some(view.recoverable.reach())]);
        text += &line("CLIENTS", [own.url.or(Some("unknown".into())), console]);
    }
    text += &line("CAPACITY", [capacity.filter(forecast::is_urgent).map(|it| forecast::outlook(&it))]);
    text += &if is_healthy { attention(status, view.clone()) } else { context(status, view) };
    if teams.error.is_some() || !teams::problems(teams).is_empty() {
        text += &teams::status_line(teams);
    }
    text += &line("MORE", [Some("isthmus status --details".into())]);

    // The lines from the full status lose their spacing, and are aligned with the others.
    let rows = text.lines().map(|row| row.split_once("  ").unwrap_or(("", row)));
    let rows: String = rows.map(|(heading, rest)| line(heading, [Some(rest.trim_start().to_owned())])).collect();
    verdict(report, sites::remarks(view), Tables::AreLeftOut) + if is_healthy { "" } else { "\n" } + &rows
}

/// Formats the parts that are present as an escaped line, or returns nothing without any.
fn line(heading: &str, parts: impl IntoIterator<Item = Option<String>>) -> String {
    let text = Vec::from_iter(parts.into_iter().flatten()).join("; ");
    if text.is_empty() { text } else { format!("{heading:7}  {}\n", isthmus_support::words::printable(&text)) }
}

fn peer_line(report: &PeerReport, site: &SiteReport, view: &SitesReport, is_healthy: bool) -> String {
    let peer = report.peer.as_str();
    let links = Vec::from_iter(site.links.iter().filter(|link| link.peer == peer));
    let flow = Flow::of(&site.site, peer, &links);
    let received = view.received.iter().flat_map(|all| &all.peers).find(|it| it.peer == peer);
    let now = SystemClock.now_millis();

    // The problems have said that the peer is unreachable. What matters here is what each side lacks.
    if !report.is_up {
        let queued = flow.backlog_versions.map_or("an unknown backlog".into(), |versions| count(versions, "version"));
        let mut received = received.cloned();
        received.iter_mut().for_each(|it| it.limited_by = None);
        let received = received.map(|it| format!("this site {}", it.line(now)));
        return line("PEER", [Some(format!("{peer}: {queued} queued")), received]);
    }

    let lag = flow.lag_seconds.map_or("unknown".into(), output::seconds);
    let state = match (worst_state(links.iter().copied()), received) {
        (Some(state), _) => format!("{}, {state}, lag {lag}", count(flow.buckets.len(), "bucket")),
        (None, Some(received)) => format!("this site {}", received.line(now)),
        (None, None) => "no bucket is replicated".into(),
    };
    let worst = site.consistency.iter().filter(|it| it.peer == peer).map(|it| it.state).max();
    let trouble = links.into_iter().filter(|_| is_healthy).map(why).find(|why| why != "-");
    line("PEER", [Some(format!("{peer}: {state}")), worst.map(|it| it.phrase().to_owned()), trouble])
}

/// Returns the lines of the full status that can matter for the problems of a degraded site.
fn context(status: &Status<'_>, view: &SitesReport) -> String {
    let blocked = Vec::from_iter(status.report.consistency.iter().filter(|it| it.blocker.is_some()).cloned());
    let role = |group: &GroupReport| {
        // Late writes wait for a decision whatever else is wrong, and their note comes first.
        let late = group.notes.first().filter(|_| group.late_writes.pending > 0);
        line("ROLE", [Some(group.summary())]) + &line("ROLE", [late.cloned()])
    };
    [
        view.groups.iter().map(role).collect(),
        sites::replicas(&blocked, Format::Table),
        long_list::notes(Format::Table, delete_notes(view)),
        suspend::detour_lines(&status.detours, Format::Table),
        status.unchecked.to_string(),
    ]
    .concat()
}

/// Returns the lines of the full status that an operator should see although the site is healthy.
fn attention(status: &Status<'_>, mut view: SitesReport) -> String {
    let report = &status.report;
    let now = SystemClock.now_millis();
    let received = view.received.take().unwrap_or_default();
    // The counts say which buckets grow, and may be dropped next, because current objects alone need no explanation.
    view.protection.unbounded_history = Some(growing_buckets(&view));
    let has_more =
        |it: &BucketSpace| [it.old, Some(it.recoverable), it.uploads].iter().flatten().any(|it| it.count > 0);
    view.recoverable.space.take_if(|all| !all.iter().any(has_more));
    let deletes = long_list::notes(Format::Table, delete_notes(&view));
    view.protection.mass_deletes.clear();
    view.recoverable.buckets.retain(|bucket| bucket.is_at_limit && !bucket.is_deleted);
    let blocked = Vec::from_iter(report.consistency.iter().filter(|it| it.blocker.is_some()).cloned());
    let overdue = Vec::from_iter(report.passes.iter().filter(|it| it.due_at < now).cloned());
    let failed = report.last_drill.iter().filter(|it| it.verdict != isthmus_drill::report::Verdict::Pass.word());
    [
        deletes,
        sites::details(&view, &blocked, Format::Table),
        line("CLIENTS", [received.reads_refused.or(received.writes_refused).filter(|_| view.groups.is_empty())]),
        members::notes(&status.site_replication, Format::Table),
        suspend::detour_lines(&status.detours, Format::Table),
        line("PASSES", [notes::passes(&overdue, now)]),
        line("SCANS", [scans::problems(&report.scans).next()]),
        line("CONSUMERS", [notes::consumers(&report.unneeded_consumers)]),
        line("MIGRATION", report.migrations.iter().map(|it| Some(it.summary()))),
        line("LAST DRILL", failed.map(|it| Some(format!("{}: isthmus failover drill report {}", it.verdict, it.id)))),
        status.unchecked.to_string(),
    ]
    .concat()
}
