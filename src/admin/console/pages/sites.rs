//! What the overview, the list of buckets and the menu show of the view of all sites.
use super::lag::{self, Tone};
use super::{Reply, Visit};
use crate::api::operations as api;
use crate::console::error::{Error, Result};
use crate::joining::group::SiteRequest;
use axum::response::IntoResponse;
use isthmus_report::LinkReport;
use isthmus_report::protection::{Unchecked, Unsent};
use isthmus_report::sites::{Flow, FlowState, SitesReport};
use isthmus_support::words::some_of;
use serde::Serialize;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, HashMap};
use storage_core::clock::{Clock, SystemClock};

/// The most messages about unsent versions on the overview.
const MESSAGES_MAX: usize = 10;

/// Returns the view, or `None` if it cannot be read.
pub async fn read(visit: &Visit<'_>) -> Option<SitesReport> {
    visit.part("admin:ServerInfo", api::GET_SITES, &[]).await?.ok()
}

/// Answers with this site's health in one word. The menu loads it separately, so that no page waits for the replicator.
pub async fn health(visit: &Visit<'_>) -> Result<Reply> {
    let view = visit.client.call(api::GET_SITES, &[("local", "true")]).await?;
    Ok(Reply::Raw(view.sites.first().map(|site| site.health).unwrap_or_default().name().into_response()))
}

/// Sets the recovery window of the whole site.
pub async fn set_window(visit: &Visit<'_>) -> Result<Reply> {
    let days = visit.params.required("days")?.parse().map_err(|_| Error::invalid("Enter a whole number of days."))?;
    let outcome =
        visit.client.submit(api::SET_UP_SITE_REPLICATION, &[], SiteRequest::for_window(None, Some(days))).await?;
    Ok(Reply::done(
        "/sites",
        format!("The recovery window of {} was saved. Set one at each other site too.", outcome.site),
    ))
}

/// Returns the values of the overview's tables and warnings.
pub fn values(view: &SitesReport) -> Json {
    let protection = &view.protection;
    let flow = |flow: &Flow| {
        let figures = Flow { buckets: Vec::new(), ..flow.clone() };
        json!({ "flow": figures, "buckets": flow.buckets.len(), "tone": lag::flow_state(flow.state).0 })
    };
    let senders = view.received.iter().flat_map(|received| &received.peers);
    let unsent = protection.lasting().filter(|it| !it.is_fault()).map(Unsent::message);
    let unchecked = protection.unchecked.iter().filter(|it| it.is_likely).map(Unchecked::message);
    let messages = unsent.chain(unchecked.map(|what| format!("It is not known {what}")));
    json!({
        "sites": Vec::from_iter(view.sites.iter().map(|site| json!({ "site": site, "role": site.role() }))),
        "flows": Vec::from_iter(view.flows.iter().map(flow)),
        "unprotected": some_of(&Vec::from_iter(protection.unprotected.iter().map(|it| it.label())), ", "),
        "unsent": Vec::from_iter(messages.take(MESSAGES_MAX)),
        "history": some_of(protection.unbounded_history.as_deref().unwrap_or_default(), ", "),
        "mass_deletes": some_of(&protection.mass_deletes, ", "),
        "at_limit": view.recoverable.remark(),
        "replicas": Vec::from_iter(senders.flat_map(|peer| peer.bucket_lines(SystemClock.now_millis()))),
        "is_unknown": protection.unknown.is_some(),
    })
}

/// How one bucket is replicated with one peer.
#[derive(Default, Serialize)]
pub struct Relation {
    sends: bool,
    pub receives: bool,
    /// The worst problem, if there is one.
    problem: Option<(Tone, &'static str)>,
}

impl Relation {
    fn note(&mut self, state: (Tone, &'static str)) {
        self.problem = self.problem.max(Some(state).filter(|(tone, _)| *tone > Tone::Good));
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
        relation.note(lag::link_state(link));
    }
    let Some(view) = view else { return all };
    for peer in view.sites.iter().filter_map(|site| site.peer.as_ref()) {
        let Some(flow) = view.incoming(peer) else { continue };
        for bucket in &flow.buckets {
            let relation = all.entry(bucket).or_default().entry(peer).or_default();
            relation.receives = true;
            // The state of a flow is that of its worst bucket, which may be another one.
            if flow.state == FlowState::Unknown || flow.buckets.len() == 1 {
                relation.note(lag::flow_state(flow.state));
            }
        }
    }
    for unsent in view.protection.lasting() {
        let tone = if unsent.is_fault() { Tone::Bad } else { Tone::Warn };
        all.entry(&unsent.bucket).or_default().entry(&unsent.peer).or_default().note((tone, "Incomplete"));
    }
    all
}
