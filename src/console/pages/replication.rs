//! The overview of replication, the list of what needs attention, and the commands for links.
use super::{Reply, Visit, lag, section, storage};
use crate::console::error::Result;
use crate::report::answer::{ReleaseReport, RetryReport};
use crate::report::resources::LagHistory;
use crate::report::{LinkReport, SiteReport, verdict};
use crate::words::count;
use hyper::Method;
use serde_json::{Value as Json, json};

/// The overview shows this many links, the worst first.
const LINKS_MAX: usize = 25;
/// The number of failed versions, held deletes and conflicts that are listed.
const ROWS_MAX: usize = 100;

pub async fn overview(visit: &Visit<'_>) -> Result<Reply> {
    let answers = tokio::try_join!(
        visit.client.get::<SiteReport>("/status", &[("fresh", "true")]),
        visit.client.get::<Vec<LagHistory>>("/lag-history", &[]),
    );
    let (mut report, histories) = match answers {
        // The cause is often a node or a drive, which the store can report by itself.
        Err(error) if error.status().is_server_error() => return storage::show(visit, Some(error)).await,
        answers => answers?,
    };
    report.links.sort_by_key(|link| std::cmp::Reverse(lag::link_state(link).0));
    let row = |link: &LinkReport| {
        let (tone, state) = lag::link_state(link);
        let own =
            histories.iter().find(|it| (&it.rule, &it.bucket, &it.peer) == (&link.rule, &link.bucket, &link.peer));
        let chart = own.map(lag::chart);
        json!({ "link": link, "tone": tone, "state": state, "why": verdict::why(link), "chart": chart })
    };
    let links = &report.links;
    let shown = if visit.params.has("all") { links.len() } else { LINKS_MAX };
    let values = json!({
        "report": report,
        "reasons": report.reasons().into_iter().map(|reason| for_browser(&reason.message)).collect::<Vec<_>>(),
        "outlook": report.store.as_ref().and_then(storage::outlook),
        "edges": report.peers.iter().map(|peer| lag::edge(peer, links)).collect::<Vec<_>>(),
        "rows": links.iter().take(shown).map(row).collect::<Vec<_>>(),
        "chart": lag::chart(&lag::worst(&histories)),
        "worst_lag": links.iter().max_by(|one, other| one.by_lag(other)).and_then(|link| link.lag_seconds),
        "backlog_versions": links.iter().map(|link| link.backlog_versions).sum::<Option<u64>>(),
        "backlog_bytes": links.iter().map(|link| link.backlog_bytes).sum::<Option<u64>>(),
    });
    Ok(Reply::Page("overview.html", values))
}

/// Replaces references to the output of `isthmus status`.
fn for_browser(message: &str) -> String {
    let places = [
        ("WHY column", "links below"),
        ("STORE section", "Storage page"),
        ("SCANS section", "output of isthmus status"),
    ];
    places.iter().fold(message.to_owned(), |text, (in_cli, here)| text.replace(in_cli, here))
}

pub async fn attention(visit: &Visit<'_>) -> Result<Reply> {
    let limit = ROWS_MAX.to_string();
    let query = [("limit", limit.as_str())];
    let (failed, deletes, conflicts, status) = tokio::join!(
        visit.client.get::<Json>("/rows", &query),
        visit.client.get::<Json>("/deletes", &query),
        visit.client.get::<Json>("/conflicts", &query),
        visit.section("admin:ServerInfo", "/status", &[]),
    );
    let values = json!({
        "failed": failed?, "deletes": section(deletes), "conflicts": section(conflicts), "status": status, "limit": ROWS_MAX,
    });
    Ok(Reply::Page("attention.html", values))
}

pub async fn suspend(visit: &Visit<'_>) -> Result<Reply> {
    let rule = visit.params.required("rule")?;
    visit.client.command::<Json>(Method::POST, "/suspend", &[("rule", rule)]).await?;
    Ok(Reply::done("/", format!("Rule {rule} is suspended. Its changes are queued.")))
}

pub async fn resume(visit: &Visit<'_>) -> Result<Reply> {
    let query = ["rule", "peer"].map(|name| (name, visit.params.text(name)));
    visit.client.command::<Json>(Method::POST, "/resume", &query).await?;
    Ok(Reply::done("/", "The suspension was removed."))
}

pub async fn retry(visit: &Visit<'_>) -> Result<Reply> {
    let query = ["rule", "key", "version"].map(|name| (name, visit.params.text(name)));
    let report: RetryReport = visit.client.command(Method::POST, "/retry", &query).await?;
    Ok(Reply::done("/attention", format!("Retrying {}.", count(report.versions, "version"))))
}

pub async fn release(visit: &Visit<'_>) -> Result<Reply> {
    let query = [("rule", visit.params.required("rule")?)];
    let report: ReleaseReport = visit.client.command(Method::POST, "/release", &query).await?;
    Ok(Reply::done("/attention", format!("Released {}.", count(report.deletes, "delete"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages are read from their source, so that a new or reworded reference is noticed too.
    #[test]
    fn no_reason_refers_to_a_part_of_the_status_command() {
        let refers_to_cli = |line: &str| {
            let mut before = [" section", " column"].into_iter().filter_map(|part| line.split_once(part));
            before.any(|(text, _)| text.ends_with(|last: char| last.is_ascii_uppercase()))
        };
        let source = include_str!("../../report/health.rs");
        let messages: Vec<&str> = source.lines().filter(|line| line.contains('"') && refers_to_cli(line)).collect();
        assert!(!messages.is_empty());
        for message in messages {
            assert!(!refers_to_cli(&for_browser(message)), "{message}");
        }
    }
}
