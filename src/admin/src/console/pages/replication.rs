//! The state of the links, the list of what needs attention, and the commands for links.
use super::pager::Pager;
use super::{Reply, Visit, chart, refresh_seconds, section, sites};
use crate::api::operations as api;
use crate::console::error::Result;
use isthmus_report::labels::OTHERS;
use isthmus_report::state::State;
use isthmus_report::view::links::{CauseRow, LinkRow};
use isthmus_report::{LinkReport, LinkState, PeerReport, SiteReport, summary};
use isthmus_support::words::{count, some_of};
use serde::de::DeserializeOwned;
use serde_json::json;
use std::collections::{BTreeSet, HashMap};

/// A page shows this many links, the worst first.
const LINKS_MAX: usize = 25;
/// The number of failed versions, held deletes and conflicts that are listed.
const ROWS_MAX: usize = 100;
/// The maximum number of failing links that are listed. With more, their causes are listed instead.
const NOTES_MAX: usize = 10;

pub async fn links(visit: &Visit<'_>) -> Result<Reply> {
    let (report, view) = tokio::join!(visit.client.call(api::GET_STATUS, &[("fresh", "true")]), sites::read(visit));
    let report = report?;
    let links = &report.links;
    let is_long = links.len() > LINKS_MAX;
    let mut sorted: Vec<&LinkReport> = links.iter().collect();
    if is_long {
        sorted.sort_by(|a, b| summary::worst_first(a, b));
    } else {
        // The rows of a short list do not move while their lag changes.
        sorted.sort_by_key(|link| std::cmp::Reverse(State::of_link(link).tone()));
    }
    let (shown, pager) = Pager::select(&visit.params, ("/replication", "page"), LINKS_MAX, sorted, |link, text| {
        link.rule.contains(text) || link.bucket.contains(text) || link.peer.contains(text)
    })?;

    let replicas: HashMap<_, _> = report.consistency.iter().map(|it| ((&it.rule, &it.peer), it)).collect();
    let relations = sites::relations(links, view.as_ref());
    let row = |link: &&LinkReport| {
        let receives = relations[&link.bucket][&link.peer].receives;
        let replica = replicas.get(&(&link.rule, &link.peer));
        json!({
            "link": LinkRow::of(link), "receives": receives,
            "replica": replica.map(|it| it.phrase()), "blocker": replica.map(|it| &it.blocker),
        })
    };
    let senders = view.iter().flat_map(|view| &view.received).flat_map(|received| &received.peers);
    let history = visit.client.call(api::GET_LAG_HISTORY, &[("rules", OTHERS)]).await?.pop().unwrap_or_default();
    let causes = if is_long { CauseRow::all(links) } else { Vec::new() };
    let values = json!({
        "links": links.len(), "rows": Vec::from_iter(shown.iter().map(row)), "pager": pager, "causes": causes,
        "chart": chart::draw(history.step_seconds, &[history.lag_seconds]),
        "received": Vec::from_iter(senders.flat_map(|peer| peer.bucket_lines(visit.now_millis()))),
        "has_peers": !report.peers.is_empty(), "unreachable": unreachable_peers(&report.peers),
        "refresh_seconds": refresh_seconds(links.len()),
    });
    Ok(Reply::Page("replication.html", values))
}

fn unreachable_peers(peers: &[PeerReport]) -> Vec<&PeerReport> {
    peers.iter().filter(|peer| !peer.is_up).collect()
}

pub async fn attention(visit: &Visit<'_>) -> Result<Reply> {
    let (report, status_error) = match visit.part("admin:ServerInfo", api::GET_STATUS, &[]).await.transpose() {
        Ok(report) => (report.unwrap_or_default(), None),
        Err(error) => (SiteReport::default(), Some(error)),
    };
    let links = &report.links;
    // The limits apply to each link, so many links with entries fill the page with one entry each.
    let is_many = links.iter().filter(|link| link.retry_versions + link.parked_versions > 0).count() >= ROWS_MAX;
    let (failed, conflicts) = tokio::join!(
        first_rows(visit, api::LIST_FAILED_VERSIONS, if is_many { 1 } else { ROWS_MAX }),
        first_rows(visit, api::LIST_CONFLICTS, ROWS_MAX),
    );
    // An unreachable peer is named once, and not for each of its links.
    let is_failing = |link: &&LinkReport| {
        !link.conditions.is_empty() || matches!(link.state(), LinkState::Blocked | LinkState::Stopped)
    };
    let mut failing: Vec<&LinkReport> = links.iter().filter(is_failing).collect();
    let causes = if failing.len() > NOTES_MAX { CauseRow::all(failing.drain(..)) } else { Vec::new() };
    let left_out = links.iter().filter(|link| {
        matches!(link.state(), LinkState::Standby | LinkState::Blocked | LinkState::Stopped | LinkState::Starting)
    });
    let left_out: BTreeSet<&String> = left_out.map(|link| &link.rule).collect();
    let values = json!({
        "failed": failed?, "conflicts": section(conflicts), "limit": ROWS_MAX,
        "status_error": status_error, "failing": failing, "causes": causes,
        "unreachable": unreachable_peers(&report.peers),
        "left_out": some_of(&Vec::from_iter(left_out), ", "), "refresh_seconds": refresh_seconds(links.len()),
    });
    Ok(Reply::Page("attention.html", values))
}

async fn first_rows<T: DeserializeOwned>(
    visit: &Visit<'_>,
    list: api::Operation<Vec<T>>,
    limit: usize,
) -> Result<Vec<T>> {
    let mut rows = visit.client.call(list, &[("limit", &limit.to_string())]).await?;
    rows.truncate(ROWS_MAX);
    Ok(rows)
}

pub async fn suspend(visit: &Visit<'_>) -> Result<Reply> {
    let rule = visit.params.required("rule")?;
    visit.client.call(api::SUSPEND_REPLICATION, &[("rule", rule)]).await?;
    Ok(Reply::done("/replication", format!("Rule {rule} is suspended. Its changes are queued.")))
}

pub async fn resume(visit: &Visit<'_>) -> Result<Reply> {
    let query = ["rule", "peer"].map(|name| (name, visit.params.text(name)));
    visit.client.call(api::RESUME_REPLICATION, &query).await?;
    Ok(Reply::done("/replication", "The suspension was removed."))
}

pub async fn retry(visit: &Visit<'_>) -> Result<Reply> {
    let query = ["rule", "key", "version"].map(|name| (name, visit.params.text(name)));
    let report = visit.client.call(api::RETRY_VERSIONS, &query).await?;
    Ok(Reply::done("/attention", format!("Retrying {}.", count(report.versions, "version"))))
}

pub async fn skip(visit: &Visit<'_>) -> Result<Reply> {
    let query = ["rule", "peer", "key", "version"].map(|name| (name, visit.params.text(name)));
    let report = visit.client.call(api::SKIP_VERSIONS, &query).await?;
    Ok(Reply::done("/replication", format!("Skipped {}.", count(report.versions, "version"))))
}
