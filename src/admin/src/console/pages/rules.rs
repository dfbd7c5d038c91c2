//! The pages for replication rules and for peers.
use super::pager::Pager;
use super::{Reply, Visit, refresh_seconds, section};
use crate::api::operations as api;
use crate::console::error::Result;
use crate::console::params::is_edited;
use isthmus_report::resources::{ResourceReport, RuleRequest};
use isthmus_report::view::members::{MemberRow, state_with_links};
use isthmus_report::view::peers::PeerRow;
use isthmus_report::{LinkReport, SiteReport};
use isthmus_rule::site_replication::is_generated;
use serde_json::{Value as Json, json};
use std::collections::HashMap;

/// The number of rules, and of incoming grants, on one page.
const PAGE_ROWS: usize = 50;
/// The number of rejected resources that are listed.
const PROBLEMS_MAX: usize = 20;
/// The maximum number of buckets to choose from for a new rule. With more, the user types the name.
const CHOICES_MAX: usize = 500;

pub async fn list(visit: &Visit<'_>) -> Result<Reply> {
    let (listed, view) = tokio::join!(resources(visit, &["ReplicationRule"]), super::sites::read(visit));
    let (report, mut rules) = listed?;
    let mut access = visit.client.call(api::GET_PEER_ACCESS, &[]).await?;
    let mut links: HashMap<&str, Vec<&LinkReport>> = HashMap::new();
    for link in &report.links {
        links.entry(&link.rule).or_default().push(link);
    }
    let links_of = |rule: &ResourceReport| links.get(rule.name.as_str()).cloned().unwrap_or_default();
    rules.sort_by_cached_key(|rule| links.contains_key(rule.name.as_str()));
    let (rules, pager) = Pager::select(&visit.params, ("/rules", "page"), PAGE_ROWS, rules, |rule, text| {
        rule.name.contains(text) || links_of(rule).iter().any(|link| link.bucket.contains(text))
    })?;
    let relations = super::sites::relations(&report.links, view.as_ref());
    let both_ways = rules.iter().flat_map(links_of).filter(|link| relations[&link.bucket][&link.peer].receives);
    let both_ways = Vec::from_iter(both_ways.map(|link| [&link.bucket, &link.peer]));
    let mut grants = Vec::new();
    for (index, peer) in access.iter_mut().enumerate() {
        peer.reads.clear();
        grants.extend(peer.writes.drain(..).map(|grant| (index, grant)));
    }
    let (grants, grant_pager) =
        Pager::select(&visit.params, ("/rules", "incoming"), PAGE_ROWS, grants, |(_, grant), text| {
            grant.bucket.contains(text)
        })?;
    // A new rule is refused where a derived one sends the bucket.
    let mut derived: HashMap<&String, usize> = HashMap::new();
    for link in report.links.iter().filter(|link| is_generated(&link.rule)) {
        *derived.entry(&link.bucket).or_default() += 1;
    }
    let buckets = report.store.iter().flat_map(|store| &store.buckets).map(|it| &it.bucket);
    let buckets = Vec::from_iter(buckets.filter(|bucket| derived.get(bucket) != Some(&report.peers.len())));
    let values = json!({
        "peers": report.peers,
        "problems": report.problems.rejected.iter().take(PROBLEMS_MAX).collect::<Vec<_>>(),
        "more_problems": report.problems.rejected.len().saturating_sub(PROBLEMS_MAX),
        "rules": rules, "links": rules.iter().map(links_of).collect::<Vec<_>>(), "pager": pager,
        "both_ways": both_ways,
        "access": access, "grants": grants, "grant_pager": grant_pager,
        "buckets": (buckets.len() <= CHOICES_MAX).then_some(&buckets), "has_derived": !derived.is_empty(),
        "bucket": visit.bucket(),
        "is_replicated": report.links.iter().any(|link| link.bucket == visit.bucket()),
    });
    Ok(Reply::Page("rules.html", values))
}

/// Changes only the fields that were edited, so that the rest of the rule and other people's changes stay.
pub async fn edit(visit: &Visit<'_>) -> Result<Reply> {
    let params = &visit.params;
    let name = params.required("name")?;
    let mut query = vec![("name", name)];
    for (field, value) in [
        ("prefix", params.text("rule_prefix")),
        ("rpo", params.text("rpo").trim()),
        ("bandwidth_limit", params.text("bandwidth_limit").trim()),
        ("delete_markers", if params.has("delete_markers") { "true" } else { "false" }),
    ] {
        if is_edited(params.text(&format!("old_{field}")), value) {
            query.push((field, value));
        }
    }
    if query.len() > 1 {
        visit.client.call_verbatim(api::CHANGE_RULE, &query).await?;
    }
    Ok(Reply::done("/rules", format!("Rule {name} was saved at this site.")))
}

/// Allows or forbids the drills that a peer starts.
pub async fn allow_drills(visit: &Visit<'_>) -> Result<Reply> {
    let peer = visit.params.required("peer")?;
    let (drills, may) = if visit.params.has("allow") { ("true", "may now") } else { ("false", "may no longer") };
    visit.client.call(api::CHANGE_PEER, &[("name", peer), ("drills", drills)]).await?;
    Ok(Reply::done("/sites", format!("Site {peer} {may} run drills with this site.")))
}

pub async fn sites(visit: &Visit<'_>) -> Result<Reply> {
    let (listed, view) =
        tokio::join!(resources(visit, &["Peer", "SiteReplication", "ReplicationRule"]), super::sites::read(visit));
    let (report, mut all) = listed?;
    all.retain(|resource| resource.kind != "ReplicationRule" || has_window(resource));
    let sharing = visit.client.call(api::GET_SITE_REPLICATION, &[]).await;
    let members = sharing.iter().flat_map(|it| &it.members);
    let members = Vec::from_iter(
        members.map(|it| json!({ "member": MemberRow::of(it), "state": state_with_links(it, &report).badge() })),
    );
    let peers = Vec::from_iter(report.peers.iter().map(|peer| PeerRow::of(peer, view.as_ref())));
    let access = visit.client.call(api::GET_PEER_ACCESS, &[]).await?;
    let transports = visit.client.call(api::GET_TRANSPORT, &[]).await;
    let facts = transports.iter().flatten().map(|it| (&it.peer, [it.network_facts(), it.backlog_facts()].concat()));
    let values = json!({
        "report": { "site": report.site, "peers": report.peers },
        "resources": all, "sharing": section(sharing.clone()), "member_rows": members,
        "peer_rows": peers, "refresh_seconds": refresh_seconds(report.links.len()),
        "drills": Json::from_iter(access.into_iter().map(|it| (it.peer, it.runs_drills))),
        "transports": Vec::from_iter(facts), "transport_error": transports.as_ref().err(),
    });
    Ok(Reply::Page("sites.html", values))
}

fn has_window(resource: &ResourceReport) -> bool {
    resource.yaml.contains("\n  recoveryWindow: ")
}

/// Reads the status, and the resources of some kinds.
async fn resources(visit: &Visit<'_>, kinds: &[&str]) -> Result<(SiteReport, Vec<ResourceReport>)> {
    let (report, mut resources) = tokio::try_join!(
        visit.client.call(api::GET_STATUS, &[("fresh", "true")]),
        visit.client.call(api::LIST_RESOURCES, &[])
    )?;
    resources.retain(|resource| kinds.contains(&resource.kind.as_str()));
    Ok((report, resources))
}

/// Creates a rule, or only shows its YAML.
pub async fn create(visit: &Visit<'_>) -> Result<Reply> {
    let params = &visit.params;
    let request = RuleRequest {
        bucket: params.required("bucket")?.to_owned(),
        peer: params.required("peer")?.to_owned(),
        both: params.has("both"),
        dry_run: params.has("dry_run"),
        ..RuleRequest::default()
    };
    let days = params.typed("recovery_days");
    let mut bucket_notes = Vec::new();
    if let Some(days) = days {
        let preview =
            json!({ "bucket": request.bucket, "spec": { "recoveryWindow": format!("{days}d") }, "dry_run": true });
        bucket_notes = visit.client.submit(api::SET_UP_SITE_REPLICATION, &[], preview).await?.bucket_notes;
    }

    let query = Vec::from_iter(days.map(|days| ("recovery_days", days)));
    let outcome = visit.client.submit(api::CREATE_RULE, &query, &request).await?;
    Ok(Reply::result(json!({ "rule": outcome, "request": request, "bucket_notes": bucket_notes })))
}

pub async fn delete(visit: &Visit<'_>) -> Result<Reply> {
    let name = visit.params.required("name")?;
    visit.client.call(api::DELETE_RULE, &[("name", name)]).await?;
    Ok(Reply::done("/rules", format!("Rule {name} was deleted at this site. No objects were deleted.")))
}
