//! Tells a peer what this site sends to it, and which objects are current here.
//!
//! A peer learns of the keys that a rule sends to it, and of those with a version that its grant would admit. Within the grant's
//! prefix it may also ask about keys that it names. A peer that only writes therefore cannot list what others have written.
use super::site::Site;
use crate::outbound::compare::current::{self, Answer, Question};
use futures::FutureExt;
use isthmus_backend as store;
use isthmus_link::current::Sending;
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use isthmus_rule::Rule;
use isthmus_rule::allow::{Facts, Refusal, may};
use isthmus_rule::plan::LinkName;
use std::sync::Arc;
use storage_model::version::Version;

/// Asks a site for its rules to the caller, or for those that fill one of the caller's buckets.
pub(super) const RULES_TOPIC: &str = "rules";

pub(crate) fn serve(site: &Arc<Site>, channel: &SiteChannel) {
    let local = site.clone();
    channel.serve(current::TOPIC, move |caller: Caller, question: Question| {
        answer(local.clone(), caller, question).boxed()
    });
    let local = site.clone();
    channel.serve(RULES_TOPIC, move |caller: Caller, bucket: Option<String>| {
        std::future::ready(Ok::<_, CallError>(sent(&local, &caller.peer, bucket.as_deref())))
    });
}

/// Lists the rules that send to a peer, the highest priority first.
fn sent(site: &Site, peer: &str, destination: Option<&str>) -> Vec<Sending> {
    let set = site.links.applied();
    let index = site.grants.index_of(&set);
    let mut rules: Vec<&Rule> = match destination {
        None => set.rules.values().collect(),
        Some(name) => {
            let buckets = index.renamed_to(name).iter().map(String::as_str).chain([name]);
            buckets.flat_map(|bucket| index.rules(&set, bucket)).collect()
        }
    };
    rules.sort_by_key(|rule| std::cmp::Reverse(rule.priority));
    let sending = |rule: &Rule| {
        let to =
            rule.destinations.iter().find(|to| to.peer == peer && destination.is_none_or(|name| name == to.bucket))?;
        let link = site.links.report(&LinkName { rule: rule.uid.clone(), peer: peer.into() });
        let deletes_since = rule.sends_deletes(to).then_some(rule.deletes_since);
        Some(Sending {
            rule: rule.name.clone(),
            bucket: rule.bucket.clone(),
            destination: to.bucket.clone(),
            filter: rule.filter.clone(),
            delete_markers: rule.replicate.delete_markers,
            version_deletes: deletes_since == Some(0),
            deletes_since: deletes_since.filter(|since| *since > 0),
            relays: rule.forward_all,
            is_held: link.as_ref().is_some_and(|link| link.suspended.is_some()),
            since: link.and_then(|link| link.copies_since),
        })
    };
    rules.into_iter().filter(|rule| rule.site == site.name).filter_map(sending).collect()
}

async fn answer(site: Arc<Site>, caller: Caller, question: Question) -> Result<Answer, CallError> {
    let bucket = &question.bucket;
    let peer = site.peer_for(&caller.peer, bucket).await.map_err(|error| CallError::Unavailable(error.to_string()))?;
    let mut rules = sent(&site, &caller.peer, Some(&question.own_bucket));
    rules.retain(|rule| rule.bucket == *bucket);
    if rules.is_empty() && peer.inbound.is_empty() {
        return Err(CallError::Refused(Refusal::Bucket { bucket: bucket.clone() }.to_string()));
    }
    let filters = Vec::from_iter(rules.iter().map(|rule| rule.filter.clone()));
    let may_know = |version: &Version, is_named: bool| {
        let origins = [version.birth.as_ref().map_or("", |birth| birth.order.origin.as_str())];
        let origins: &[&str] = if is_named { &[] } else { &origins };
        let facts =
            Facts { bucket, key: &version.key, origins, is_delete_marker: false, is_purge: false, relayed: true };
        filters.iter().any(|filter| filter.covers(version)) || may(&peer, &facts).is_ok()
    };
    current::answer(&*site.comparer.store, &question, rules, &may_know).await.map_err(|error| match error {
        store::Error::NoSuchBucket(name) => CallError::Refused(format!("bucket {name} does not exist at the peer")),
        _ => CallError::Unavailable(format!("the peer cannot read its bucket {bucket}")),
    })
}
