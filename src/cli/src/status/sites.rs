//! `isthmus status --all`, and the lines of every status about roles, received data and the data that no link sends.
use crate::shared::client::{api, call};
use crate::shared::output::{self, Format};
use crate::shared::{long_list, target};
use isthmus_report::consistency::{self, Consistency, ReplicaState, WindowState};
use isthmus_report::failover::GroupReport;
use isthmus_report::protection::ProtectionReport;
use isthmus_report::sites::{Flow, Health, SiteView, SitesReport};
use isthmus_report::view::protection::{delete_notes, gap_notes, recovery_window_notes};
use isthmus_report::view::sites::{FlowRow, SiteRow};
use isthmus_rule::site_replication::is_generated;
use isthmus_support::exit;
use isthmus_support::words::{printable, some_of};
use std::path::Path;
use std::time::Duration;
use storage_core::clock::{Clock, SystemClock};

/// The timeout of the request, during which the site waits for its store, its links and its peers.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Asks for a fresh view. Without an answer, the view has no sites, and its protection says why it is unknown.
pub(crate) async fn ask(site: &Path, query: &[(&str, &str)]) -> SitesReport {
    let query = [query, &[("fresh", "true")]].concat();
    call(site, api::GET_SITES).query(&query).within(TIMEOUT).send().await.unwrap_or_else(|error| {
        let protection = ProtectionReport { unknown: Some(error.reason()), ..ProtectionReport::default() };
        SitesReport { protection, ..SitesReport::default() }
    })
}

/// Prints all sites. Exit code: 0 if all are healthy, 1 if one is degraded, and otherwise 2.
pub(super) async fn run(site: &Path, format: Format) -> u8 {
    let view = ask(site, &[]).await;
    if view.sites.is_empty() {
        eprintln!("UNKNOWN  {}", view.protection.unknown.unwrap_or_default());
        return exit::UNKNOWN;
    }
    let has = |health: Health| view.sites.iter().any(|site| site.health == health);
    let (word, code) = match (has(Health::Degraded), has(Health::Unknown)) {
        (true, _) => ("DEGRADED", exit::DEGRADED),
        (false, true) => ("UNKNOWN", exit::UNKNOWN),
        (false, false) => ("HEALTHY", exit::OK),
    };
    output::data_or(format, &view, || {
        let mut summary = vec![output::count(view.sites.len(), "site")];
        let troubled = view.sites.iter().filter(|site| matches!(site.health, Health::Degraded | Health::Unknown));
        summary.extend(troubled.map(|site| format!("{} is {}", site.site, SiteRow::of(site).state.word)));
        summary.extend(remarks(&view));
        let sites = output::table(&["SITE", "HEALTH", "ROLE", "WHY"], view.sites.iter().map(site_cells).collect());
        let mut text = format!("{word}  {}\n\n{sites}\n", printable(&summary.join("; ")));
        if !view.flows.is_empty() {
            let head = ["FROM", "TO", "BUCKETS", "STATE", "LAG", "BACKLOG", "SETTINGS", "ACCOUNTS"];
            text += &format!("\n{}\n", output::table(&head, view.flows.iter().map(flow_cells).collect()));
        }
        say_all!(target::addressed(&(text + &details(&view, &[], format)), site));
    });
    code
}

fn site_cells(site: &SiteView) -> Vec<String> {
    let row = SiteRow::of(site);
    let name = if site.peer.is_none() { format!("{} (this site)", site.site) } else { site.site.clone() };
    vec![name, row.state.word.into(), row.role, row.why]
}

fn flow_cells(flow: &Flow) -> Vec<String> {
    let row = FlowRow::of(flow);
    vec![
        row.report.from,
        row.report.to,
        row.buckets.to_string(),
        row.state.word.into(),
        row.lag,
        row.backlog,
        row.settings_lag,
        row.accounts_lag,
    ]
}

/// Returns what the verdict's line must say even at a healthy site. One tenant's limit does not degrade it.
pub(super) fn remarks(view: &SitesReport) -> Vec<String> {
    view.protection.remarks().into_iter().chain(view.recoverable.remark()).collect()
}

/// Formats what the view says about this site, and the state of the replicas that it has `sent`.
pub(super) fn details(view: &SitesReport, sent: &[Consistency], format: Format) -> String {
    let now_millis = SystemClock.now_millis();
    let received = view.received.iter().flat_map(|received| received.lines(now_millis));
    let list = |names: &[String]| if format == Format::Wide { names.join(", ") } else { some_of(names, ", ") };

    let blocks = [
        long_list::headed(format, "ROLE", view.groups.iter().flat_map(role_lines).collect()),
        received.map(|line| printable(&line) + "\n").collect(),
        replicas(sent, format),
        long_list::notes(format, gap_notes(view, list)),
        long_list::notes(format, delete_notes(view)),
        long_list::notes(format, recovery_window_notes(&view.recoverable, now_millis)),
    ];
    blocks.iter().filter(|block| !block.is_empty()).map(|block| format!("\n{block}")).collect()
}

pub(super) fn replicas(sent: &[Consistency], format: Format) -> String {
    let lines = consistency::lines(sent).into_iter().map(|(line, first)| {
        let Consistency { rule, bucket, state, .. } = first;
        let command = if is_generated(rule) { format!("replicate {bucket}") } else { format!("rule set {rule}") };
        let order = format!("to order {bucket}: isthmus {command} --ordering commit-order");
        let remedy = first.way_out().or((*state == ReplicaState::Unordered).then_some(order));
        line + &remedy.map(|remedy| format!("; {remedy}")).unwrap_or_default()
    });
    let windows = sent.iter().filter_map(|it| it.window.as_ref()).filter(|it| it.state != WindowState::Recoverable);
    let windows = windows.map(|window| window.message.clone());
    long_list::headed(format, "REPLICA", lines.collect()) + &long_list::headed(format, "WINDOW", windows.collect())
}

fn role_lines(group: &GroupReport) -> Vec<String> {
    [group.summary()].into_iter().chain(group.notes.clone()).collect()
}
