//! What the overview, the list of buckets and the menu show of the view of all sites.
use super::{Reply, Visit};
use crate::api::operations as api;
use crate::console::error::Result;
use axum::response::IntoResponse;
use isthmus_report::sites::{FlowState, SitesReport};
use isthmus_report::state::{Badge, State, Tone};
use isthmus_report::view::links::worst_state;
use isthmus_report::view::peers::PeerRow;
use isthmus_report::view::protection::{Gaps, growing_buckets};
use isthmus_report::view::sites::{FlowRow, SiteRow};
use isthmus_report::{LinkReport, PeerReport};
use isthmus_support::words::some_of;
use serde::Serialize;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, HashMap};

/// The most messages about unsent versions on the overview.
const MESSAGES_MAX: usize = 10;

/// Returns the report on all sites, or `None` if it cannot be read.
pub async fn read(visit: &Visit<'_>) -> Option<SitesReport> {
    visit.part("admin:ServerInfo", api::GET_SITES, &[]).await?.ok()
}

/// Like [`read`], with the counts that tell which buckets grow. Counting lists the buckets, so it is left out if none can grow.
pub async fn read_with_space(visit: &Visit<'_>) -> Option<SitesReport> {
    let mut view = read(visit).await?;
    if !growing_buckets(&view).is_empty() {
        let counted = visit.part("admin:ServerInfo", api::GET_SITES, &[("local", "true"), ("space", "true")]).await;
        view.recoverable.space = counted.and_then(|answer| answer.ok()?.recoverable.space);
    }
    Some(view)
}

/// Answers with this site's health in one word. The menu loads it separately, so that no page waits for the replicator.
pub async fn health(visit: &Visit<'_>) -> Result<Reply> {
    let view = visit.client.call(api::GET_SITES, &[("local", "true")]).await?;
    Ok(Reply::Raw(view.sites.first().map(|site| site.health).unwrap_or_default().name().into_response()))
}

/// Returns a peer's row of the overview: its health, what this site sends to it, and what it sends.
pub fn row(peer: &PeerReport, links: &[LinkReport], view: &SitesReport) -> Json {
    let site = view.peer(&peer.peer).cloned().unwrap_or_default();
    let sent = worst_state(links.iter().filter(|link| link.peer == peer.peer && !link.is_import));
    let received = view.received.iter().flat_map(|it| &it.peers).find(|it| it.peer == peer.peer);
    let flows = view.flows.iter().filter(|flow| flow.from == site.site || flow.to == site.site);
    json!({
        "peer": peer, "site": SiteRow::of(&site), "state": PeerRow::of(peer, Some(view)).state,
        "sent": sent.map(State::badge), "flows": Vec::from_iter(flows.map(FlowRow::of)),
        "is_sender": received.is_some(), "received_until": received.and_then(|it| it.until),
    })
}

/// Returns what the overview says about this site's own data.
pub fn values(view: &SitesReport) -> Json {
    let protection = &view.protection;
    let windows = view.recoverable.windows().filter_map(|it| it.days);
    let gaps = Gaps::of(protection);
    let unchecked = gaps.unchecked.iter().map(|what| format!("It is not known {what}"));
    json!({
        "role": view.sites.first().map(|site| site.role()),
        "windows": view.recoverable.unknown.is_none().then(|| Vec::from_iter(windows)),
        "window_count": view.recoverable.windows().count(),
        "in_conflict": some_of(&gaps.in_conflict, ", "),
        "excluded": some_of(&gaps.excluded, ", "),
        "without_rule": some_of(&gaps.without_rule, ", "),
        "unsent": Vec::from_iter(gaps.unsent.iter().cloned().chain(unchecked).take(MESSAGES_MAX)),
        "history": some_of(&growing_buckets(view), ", "),
        "mass_deletes": some_of(&protection.mass_deletes, ", "),
        "at_limit": view.recoverable.remark(),
        "is_unknown": protection.unknown.is_some(),
    })
}

/// How one bucket is replicated with one peer.
#[derive(Default, Serialize)]
pub struct Relation {
    sends: bool,
    pub receives: bool,
    /// The worst problem, if there is one.
    problem: Option<Badge<'static>>,
}

impl Relation {
    fn note(&mut self, state: Badge<'static>) {
        if state.tone >= Tone::Warn {
            self.problem = self.problem.max(Some(state));
        }
    }
}

/// Returns the relations by bucket and peer.
pub fn relations<'a>(
    links: &'a [LinkReport],
    view: Option<&'a SitesReport>,
) -> HashMap<&'a String, BTreeMap<&'a String, Relation>> {
    let mut all: HashMap<&String, BTreeMap<&String, Relation>> = HashMap::new();
    for link in links {
        let relation = all.entry(&link.bucket).or_default().entry(&link.peer).or_default();
        relation.sends |= !link.is_import;
        relation.receives |= link.is_import;
        relation.note(State::of_link(link).badge());
    }
    let Some(view) = view else { return all };
    for peer in view.sites.iter().filter_map(|site| site.peer.as_ref()) {
        let Some(flow) = view.incoming(peer) else { continue };
        for bucket in &flow.buckets {
            let relation = all.entry(bucket).or_default().entry(peer).or_default();
            relation.receives = true;
            // The state of a flow is that of its worst bucket, which may be another one.
            if flow.state == FlowState::Unknown || flow.buckets.len() == 1 {
                relation.note(State::of_flow(flow.state).badge());
            }
        }
    }
    for unsent in view.protection.lasting() {
        let tone = if unsent.is_fault() { Tone::Bad } else { Tone::Warn };
        let relation = all.entry(&unsent.bucket).or_default().entry(&unsent.peer).or_default();
        relation.note(Badge { tone, word: "incomplete" });
    }
    all
}
