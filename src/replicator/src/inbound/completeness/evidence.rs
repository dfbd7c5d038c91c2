//! Collects what the replicator's services know about the site's sources.
use super::decide::{Evidence, is_of_conflict};
use crate::inbound::pull::{Resync, Site};
use crate::monitoring::received::Receipts;
use isthmus_backend::{Error, ProvisionRequest};
use isthmus_drill::is_canary;
use isthmus_rule::Resources;
use isthmus_rule::site_replication::{self, Member};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::shared_buckets::BucketState;
use storage_object::gaps::{Cause, Gap, Gaps};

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
    let uncopied = refill.uncopied();

    // The members come from the resources, because the service that shares buckets learns of them later.
    let set = site.rules.borrow();
    let may_wait = saved.is_new || refill.open_loss().is_some() || !saved.open.is_empty();
    let members = if may_wait { site_replication::members_and_class_peers(&set, &site.name) } else { Vec::new() };
    let peers = if may_wait { peers(&set, &site.name, &members) } else { BTreeMap::new() };
    let sending = members.iter().filter(|member| member.receives).filter_map(|member| set.peers.get(&member.peer));
    let senders =
        BTreeMap::from_iter(sending.map(|peer| (peer.site_id.clone(), uncopied.get(&peer.site_id).cloned().flatten())));
    drop(set);

    // The gap of a first copy must open before the gap of an unheard member closes.
    answered.retain(|it| peers.contains_key(it) && (uncopied.contains_key(it) || !senders.contains_key(it)));

    let named = saved.open.iter().filter(|gap| gap.cause == Cause::Named);
    let received_until = named.filter_map(|gap| Some((gap.source.clone(), received.until(&gap.source, |_| true)?)));
    let resolved = saved.open.iter().filter(|gap| is_of_conflict(gap) && is_resolved(site, resync, received, gap));
    Ok(Evidence {
        now: site.comparer.clock.now_millis(),
        loss: refill.open_loss(),
        recoveries: resync.gaps(),
        peers,
        answered,
        senders,
        conflicts: if may_wait { conflicts(site) } else { Vec::new() },
        resolved: resolved.cloned().collect(),
        received_until: received_until.collect(),
        listed: site.members.listed_by_peers.borrow().clone(),
        expects_list: members.iter().any(|member| member.introductions),
        is_in_use,
        is_called: refill.was_called(),
    })
}

/// Returns the site ID of each member that may send buckets here, with each bucket that is in conflict with it. A team's
/// conflict does not count, because it must not fail the site's health checks.
fn conflicts(site: &Site) -> Vec<(String, String)> {
    let of_members = site.members.select(|member, known| {
        let all = known.buckets.as_ref()?.buckets.iter();
        let in_conflict = all.filter(|(_, status)| status.state == BucketState::Conflict && !status.is_of_class);
        member.receives.then(|| Vec::from_iter(in_conflict.map(|(bucket, _)| (member.site_id.clone(), bucket.clone()))))
    });
    of_members.concat()
}

/// Whether the bucket of a conflict's gap has all that the member holds, or no longer replicates from it.
fn is_resolved(site: &Site, resync: &Resync, received: &Receipts, gap: &Gap) -> bool {
    let mut lists = site.members.select(|member, known| {
        let list = known.buckets.as_ref()?;
        (member.site_id == gap.source && list.is_known).then(|| (member.peer.clone(), list.clone()))
    });
    let (Some((peer, list)), Some(bucket)) = (lists.pop(), gap.buckets.first()) else { return false };
    if site.members.unheard().contains(&peer) {
        return false;
    }

    let Some(status) = list.buckets.get(bucket) else { return true };
    match status.state {
        BucketState::Conflict | BucketState::Pending | BucketState::Blocked => false,
        BucketState::Declined | BucketState::Skipped => true,
        BucketState::InSync => {
            // The member's link sends what other sites wrote, and this site fetches what it wrote itself.
            let is_received = status.binding.as_ref().is_some_and(|binding| binding.receives);
            let has_sent_all = received.until(&gap.source, |it| gap.covers(it)).is_some_and(|until| until >= gap.since);
            !is_received || has_sent_all && resync.has_fetched(&peer, bucket)
        }
    }
}

/// Returns the site ID of each peer, with the local buckets that it may hold.
fn peers(set: &Resources, site: &str, members: &[Member]) -> BTreeMap<String, BTreeSet<String>> {
    let mut all = BTreeMap::new();
    for peer in set.peers.values() {
        let mut buckets = BTreeSet::new();
        if members.iter().any(|member| member.peer == peer.name) {
            buckets.insert("*".to_owned());
        } else {
            buckets.extend(peer.inbound.iter().map(|grant| grant.bucket.clone()));
            let links = set.links_of(site).filter(|(_, to)| to.peer == peer.name);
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
