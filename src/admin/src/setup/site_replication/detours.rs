//! Finds the peers that relay objects around a link that is suspended or filtered here.
//!
//! Such a peer sends under its own rule, in the order of its own change feed, so only its operator can stop that.
use crate::setup::LocalSite;
use futures::future::join_all;
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use isthmus_rule::Filter;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const TOPIC: &str = "relaying-links";
/// The time limit for a request to a peer. It is short, because `isthmus status` waits for the answers.
const CALL_MAX: Duration = Duration::from_secs(1);

/// A path on which objects reach a site although the direct link is suspended, filtered or missing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Detour {
    /// The ID of the site that gets the objects.
    pub site: String,
    /// The peer that relays them.
    pub via: String,
    /// The description and the remedy.
    pub message: String,
}

/// A link between two buckets of the same name.
#[derive(Serialize, Deserialize)]
struct Link {
    rule: String,
    peer: String,
    site: String,
    filter: Filter,
    relays: bool,
    is_suspended: bool,
}

/// Links by bucket.
type Links = BTreeMap<String, Vec<Link>>;

fn own_links(local: &LocalSite) -> Links {
    let suspended = (local.report)().links.into_iter().filter(|link| link.suspended.is_some());
    let suspended = BTreeSet::from_iter(suspended.map(|link| (link.rule, link.peer)));
    let snapshot = local.rules.borrow();
    let mut links = Links::new();
    for (rule, to) in snapshot.links_of(&local.site).filter(|(rule, to)| rule.bucket == to.bucket) {
        let Some(peer) = snapshot.peers.get(&to.peer) else { continue };
        links.entry(rule.bucket.clone()).or_default().push(Link {
            rule: rule.name.clone(),
            peer: peer.name.clone(),
            site: peer.site_id.clone(),
            filter: rule.filter.clone(),
            relays: rule.forward_all,
            is_suspended: suspended.contains(&(rule.name.clone(), peer.name.clone())),
        });
    }
    links
}

/// Tells each peer how this site relays the buckets that the peer may write to.
pub(super) fn serve(local: Arc<LocalSite>, channel: &SiteChannel) {
    channel.serve(TOPIC, move |caller: Caller, buckets: BTreeSet<String>| {
        let answer = local.peer(&caller.peer).map(|peer| {
            let mut links = own_links(&local);
            links.retain(|bucket, _| buckets.contains(bucket) && peer.grant(bucket).is_some());
            links.values_mut().for_each(|links| links.retain(|link| link.relays && !link.is_suspended));
            links
        });
        std::future::ready(answer.map_err(|error| CallError::Refused(error.to_string())))
    });
}

/// Whether one of a bucket's links sends a site everything that `filter` selects.
fn sends(links: &[Link], site: &str, filter: &Filter) -> bool {
    links.iter().filter(|link| link.site == site && !link.is_suspended).any(|link| {
        filter.prefix.starts_with(&link.filter.prefix)
            && link.filter.tags.iter().all(|(name, value)| filter.tags.get(name) == Some(value))
    })
}

/// Returns the links of a bucket that send less to their sites than is sent to the peer `via`.
fn narrower_links<'a>(links: &'a [Link], via: &str) -> Vec<&'a Link> {
    let to_relay = || links.iter().filter(|link| link.peer == via && !link.is_suspended);
    links.iter().filter(|link| to_relay().any(|wide| !sends(links, &link.site, &wide.filter))).collect()
}

/// Finds the detours by asking the peers that receive more than others. A site without such peers sends no request.
pub(super) async fn find(local: &LocalSite, channel: &SiteChannel) -> Vec<Detour> {
    let peers = Vec::from_iter(local.rules.borrow().peers.keys().cloned());
    if peers.len() < 2 {
        return Vec::new();
    }
    let own = own_links(local);
    let mut calls = Vec::new();
    for via in &peers {
        calls.push(ask(channel, &own, via));
    }
    join_all(calls).await.into_iter().flatten().collect()
}

async fn ask(channel: &SiteChannel, own: &Links, via: &str) -> BTreeSet<Detour> {
    let buckets = Vec::from_iter(own.keys().filter(|bucket| !narrower_links(&own[*bucket], via).is_empty()).cloned());
    if buckets.is_empty() {
        return BTreeSet::new();
    }
    let theirs: Option<Links> = channel.call(via, TOPIC, &buckets, CALL_MAX).await.ok();
    detours_through(via, own, theirs.as_ref())
}

/// Returns the detours through one peer. `theirs` are its relaying links, or `None` if it has not answered. Pure.
fn detours_through(via: &str, own: &Links, theirs: Option<&Links>) -> BTreeSet<Detour> {
    let served = BTreeSet::from_iter(own.values().flatten().filter(|it| !it.is_suspended).map(|it| &it.site));
    let mut detours = BTreeSet::new();
    for (bucket, links) in own {
        for Link { site, is_suspended, .. } in narrower_links(links, via) {
            let mut add = |message| _ = detours.insert(Detour { site: site.clone(), via: via.into(), message });
            let Some(theirs) = theirs else {
                add(format!("{via} did not say whether it relays what this site withholds from {site}"));
                continue;
            };
            let relays = theirs.get(bucket).into_iter().flatten();
            for Link { rule, peer, .. } in relays.filter(|it| it.site == *site && !sends(links, site, &it.filter)) {
                // An operator will paste these names into a shell.
                let is_plain = |c: &char| c.is_ascii_alphanumeric() || ['-', '.', ':'].contains(c);
                let [rule, peer] = [rule, peer].map(|name| String::from_iter(name.chars().filter(is_plain)));
                let suspend = format!("run at {via}: isthmus rule suspend {rule} --peer {peer}");
                add(if !served.contains(site) {
                    format!("{via} still relays objects to {site}; run at {via}: isthmus peer suspend {peer}")
                } else if *is_suspended {
                    format!("{via} still relays {bucket} to {site}; {suspend}")
                } else {
                    format!(
                        "{via} relays {bucket} to {site} without this site's filter; give {via} a ReplicationRule \
                         with the same filter, or {suspend}"
                    )
                });
            }
        }
    }
    detours
}
