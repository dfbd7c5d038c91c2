//! The first page of an administrator: outages, health, space, traffic and the other sites.
use super::{Reply, Visit, failover, refresh_seconds, section, sites, storage, traffic};
use crate::api::operations as api;
use crate::console::error::Result;
use crate::console::wording::for_browser;
use isthmus_report::Code;
use isthmus_report::sites::SitesReport;
use serde_json::json;

pub async fn show(visit: &Visit<'_>) -> Result<Reply> {
    let (report, view, groups, requests) = tokio::join!(
        visit.client.call(api::GET_STATUS, &[("fresh", "true")]),
        sites::read_with_space(visit),
        visit.client.call(api::LIST_FAILOVER_GROUPS, &[]),
        visit.client.call(api::GET_REQUEST_HISTORY, &[]),
    );
    let report = match report {
        // The cause is often a node or a drive, which the store can report by itself.
        Err(error) if error.status().is_server_error() => return storage::show(visit, Some(error)).await,
        answer => answer?,
    };

    // Unreachable peers and the problems of failover groups have cards of their own.
    let mut findings = report.causes();
    let is_degraded = !findings.is_empty();
    let groups = groups.unwrap_or_default();
    findings.retain(|finding| match finding.code {
        Code::PeerDown => false,
        Code::FailoverProblem => groups.iter().all(|group| group.problems.is_empty()),
        _ => true,
    });

    let unknown = SitesReport::default();
    let peers = report.peers.iter().map(|peer| sites::row(peer, &report.links, view.as_ref().unwrap_or(&unknown)));
    let values = json!({
        "report": { "site": report.site, "conflicts": report.conflicts, "last_drill": report.last_drill },
        "buckets": report.store.as_ref().map_or(0, |store| store.buckets.len()),
        "is_degraded": is_degraded,
        "reasons": Vec::from_iter(findings.iter().map(|finding| for_browser(&finding.message))),
        "groups": Vec::from_iter(groups.iter().map(failover::values)),
        "view": view.as_ref().map(sites::values),
        "outlook": report.store.as_ref().and_then(storage::outlook),
        "traffic": section(requests.map(traffic::summarize)),
        "peers": Vec::from_iter(peers),
        "links": report.links.len(),
        "refresh_seconds": refresh_seconds(report.links.len()),
    });
    Ok(Reply::Page("overview.html", values))
}
