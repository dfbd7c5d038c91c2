//! Collects what the replicator's services know about the site's sources.
use super::decide::Evidence;
use crate::inbound::pull::{Resync, Site};
use crate::monitoring::received::Receipts;
use isthmus_backend::{Error, ProvisionRequest};
use isthmus_drill::is_canary;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage_object::gaps::{Cause, Gaps};

/// How long an unauthenticated call counts. A replicator that cannot connect tries again much sooner.
const CALL_COUNTS_FOR: Duration = Duration::from_mins(10);
/// A site with more buckets counts as in use, so that they are not all listed every second.
const EMPTY_BUCKETS_MAX: usize = 64;

pub(super) async fn collect(
    site: &Site,
    resync: &Resync,
    received: &Receipts,
    saved: &Gaps,
) -> Result<Evidence, Error> {
    // What clients write while a gap is open says nothing about the site's past.
    let is_in_use = saved.is_new && saved.open.is_empty() && has_own_objects(site).await?;

    // An answer is recorded after the loss that it reveals, so it must be read first.
    let refill = &site.comparer.refill;
    let mut answered = refill.answered();
    let peers = if saved.is_new || refill.open_loss().is_some() { peers(site) } else { BTreeMap::new() };
    answered.retain(|it| peers.contains_key(it));

    let named = saved.open.iter().filter(|gap| gap.cause == Cause::Named);
    let received_until = named.filter_map(|gap| Some((gap.source.clone(), received.until(&gap.source, |_| true)?)));
    let was_called = saved.open.iter().any(|gap| gap.cause == Cause::Called);
    Ok(Evidence {
        now: site.comparer.clock.now_millis(),
        loss: refill.open_loss(),
        recoveries: resync.gaps(),
        peers,
        answered,
        received_until: received_until.collect(),
        listed: site.members.listed_by_peers.borrow().clone(),
        expects_list: !site.members.select(|member, _| member.introductions.then_some(())).is_empty(),
        is_in_use,
        is_called: refill.was_called_within(CALL_COUNTS_FOR, was_called),
    })
}

/// Returns the site ID of each peer, with the local buckets that it may hold.
fn peers(site: &Site) -> BTreeMap<String, BTreeSet<String>> {
    let members = site.members.select(|member, _| Some(member.peer.clone()));
    let set = site.rules.borrow();
    let mut all = BTreeMap::new();
    for peer in set.peers.values() {
        let mut buckets = BTreeSet::new();
        if members.contains(&peer.name) {
            buckets.insert("*".to_owned());
        } else {
            buckets.extend(peer.inbound.iter().map(|grant| grant.bucket.clone()));
            let links = set.links_of(&site.name).filter(|(_, to)| to.peer == peer.name);
            buckets.extend(links.map(|(rule, _)| rule.bucket.clone()));
            buckets.retain(|bucket| !is_canary(bucket));
        }
        all.insert(peer.site_id.clone(), buckets);
    }
    all
}

/// Whether a bucket begins with a version that was written at this site. What a peer has just sent does not count.
async fn has_own_objects(site: &Site) -> Result<bool, Error> {
    let Some(provisioning) = site.members.provisioning.as_ref() else { return Ok(false) };
    let Some(list) = provisioning.provision(ProvisionRequest::List).await? else { return Ok(false) };
    if list.buckets.len() > EMPTY_BUCKETS_MAX {
        return Ok(true);
    }

    for bucket in &list.buckets {
        if list.reserved.contains_key(bucket) {
            continue;
        }
        let first = match site.comparer.store.list_versions(bucket, None, 1).await {
            Err(Error::NoSuchBucket(_)) => continue,
            listed => listed?,
        };
        if first.iter().filter_map(|it| it.birth.as_ref()).any(|birth| birth.order.origin.as_str() == site.id) {
            return Ok(true);
        }
    }
    Ok(false)
}
