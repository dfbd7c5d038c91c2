//! Decides which SiteReplication a command means, and computes its new spec. Pure.
//!
//! Specs are edited as JSON, so that the written resource has only the fields that somebody chose.
use super::{KIND, SiteRequest, exclusion, window};
use crate::setup::error::Error;
use crate::setup::message::is_site;
use crate::setup::resources::documents::free_name;
use crate::setup::resources::stored::{Inventory, StoredResource, merge};
use isthmus_rule::days::window_days;
use isthmus_rule::resource::replication_rule::{Exclusive, Ordering};
use isthmus_rule::resource::shared::Switch;
use isthmus_rule::resource::site_replication::{PEERS_MAX, PeerDirection, REMOVED_MAX, SitePeer, SiteReplicationSpec};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use storage_core::shared_buckets::DEFAULT_DAYS;

/// Checks the parts of a request that the resource's schema does not cover.
pub(super) fn check(request: &SiteRequest) -> Result<(), Error> {
    let peers = &request.peers;
    let is_window = peers.is_empty() && !request.on_join && window::needs_no_peer(request);
    let is_exclusion = !request.on_join && exclusion::patterns(request).is_some();
    let why = if peers.is_empty() && !is_window && !is_exclusion || peers.len() > PEERS_MAX {
        format!(
            "name from 1 to {PEERS_MAX} peers; only the recovery window and the ordering can be set without one, or else \
             the excluded buckets"
        )
    } else if request.bucket.is_some() && !is_window {
        "name either a bucket or peers".into()
    } else if BTreeSet::from_iter(peers.iter().map(|peer| &peer.name)).len() < peers.len() {
        "name each peer only once".into()
    } else if request.on_join && (peers.len() > 1 || !is_site(&peers[0].name)) {
        "on_join needs the ID of exactly one invited site".into()
    } else if let Some(field) = ["siteRef", "peers"].into_iter().find(|field| request.spec.contains_key(*field)) {
        format!("spec.{field} cannot be patched")
    } else {
        return Ok(());
    };
    Err(Error::Invalid(why))
}

fn parse(spec: &Json) -> Option<SiteReplicationSpec> {
    serde_json::from_value(spec.clone()).ok()
}

/// Whether two specs differ at most in whether they spell out defaults.
pub(super) fn is_same(one: &Json, other: &Json) -> bool {
    parse(one) == parse(other)
}

fn peers_of(resource: &StoredResource) -> Vec<SitePeer> {
    serde_json::from_value(resource.spec["peers"].clone()).unwrap_or_default()
}

/// Returns the resources that have the requested peers afterwards. `site_ids` are in the order of those peers.
///
/// The options apply to the resource of each named peer. A new peer joins the resource of another named one, or else a two-way
/// resource that the options would not change. So options never affect a resource of which the command names no peer.
pub(super) fn plan(
    stored: &Inventory,
    site: &str,
    request: &SiteRequest,
    site_ids: &[String],
) -> Result<Vec<StoredResource>, Error> {
    let mut own = Vec::from_iter(stored.resources.iter().filter(|it| it.spec["siteRef"]["name"] == site));
    own.sort_by(|a, b| a.name.cmp(&b.name));
    if let Some(invalid) = own.iter().find(|resource| !resource.fits_schema()) {
        return Err(Error::Conflict(format!("{KIND} {} is invalid; run `isthmus status` to see why", invalid.name)));
    }
    if let Some(patterns) = exclusion::patterns(request) {
        return exclusion::plan(stored, &own, &patterns);
    }
    if request.peers.is_empty() {
        let planned = window::plan(stored, &own, site, request);
        // A bucket's history window is a lifecycle rule, and a length from a peer is stored in the bucket.
        let needs_no_resource =
            request.spec.contains_key(window::HISTORY_FIELD) || window::bucket_with_auto(request).is_some();
        if planned.is_empty() && !needs_no_resource {
            return Err(Error::NotFound("no such recovery window or ordering is set; see `isthmus status`".into()));
        }
        return Ok(planned);
    }
    own.retain(|it| !parse(&it.spec).is_some_and(|spec| window::is_alone(&it.name, &spec)));
    let patch = Json::Object(request.spec.clone());
    let patched = |resource: &StoredResource| {
        let mut resource = resource.clone();
        merge(&mut resource.spec, &patch);
        resource
    };
    let mut planned: Vec<StoredResource> = Vec::new();
    let mut new_peers = Vec::new();
    for (peer, site_id) in request.peers.iter().zip(site_ids) {
        let name = &peer.name;
        match own.iter().copied().find(|resource| peers_of(resource).iter().any(|it| it.name == *name)) {
            None => new_peers.push((peer, site_id)),
            Some(resource) if !peers_of(resource).contains(peer) => {
                return Err(Error::Conflict(format!(
                    "{KIND} {} lists {name} with another direction; first run: isthmus replicate --all --stop --with {name}",
                    resource.name
                )));
            }
            Some(resource) if planned.iter().all(|it| it.name != resource.name) => planned.push(patched(resource)),
            Some(_) => {}
        }
    }
    for (peer, site_id) in new_peers {
        let has_direction =
            |resource: &StoredResource| peers_of(resource).iter().all(|it| it.direction == peer.direction);
        let position = planned.iter().position(has_direction).unwrap_or(planned.len());
        if position == planned.len() {
            let mut groups =
                own.iter().copied().filter(|it| peer.direction == PeerDirection::Both && has_direction(it));
            let group = groups.find(|it| is_same(&it.spec, &patched(it).spec)).cloned();
            planned.push(group.unwrap_or_else(|| patched(&create(stored, site, peer))));
        }
        add_peer(&mut planned[position].spec, peer, site_id);
    }
    Ok(planned)
}

/// Returns a new resource without peers. A one-way peer, such as an archive, is trusted with nothing but objects.
fn create(stored: &Inventory, site: &str, peer: &SitePeer) -> StoredResource {
    let mut spec = json!({"siteRef": {"name": site}});
    let name = if peer.direction == PeerDirection::Both {
        merge(&mut spec, &json!({"settings": "Enabled", "accounts": "Enabled", "introductions": "Enabled"}));
        "sites".into()
    } else {
        format!("{}-{}", peer.direction.preposition(), peer.name)
    };
    let name = free_name(&name, |name| stored.find(KIND, name).is_some());
    StoredResource { kind: KIND.into(), name, managed_by: stored.managed_by.clone(), spec, ..StoredResource::default() }
}

/// Changes a list in a spec, and leaves it out if it is empty afterwards.
fn edit_list(spec: &mut Json, field: &str, change: impl FnOnce(&mut Vec<Json>)) {
    let mut list = spec[field].as_array().cloned().unwrap_or_default();
    change(&mut list);
    let list = (!list.is_empty()).then_some(list);
    merge(spec, &json!({ field: list }));
}

pub(super) fn add_peer(spec: &mut Json, peer: &SitePeer, site_id: &str) {
    edit_list(spec, "peers", |peers| {
        peers.retain(|listed| listed["name"] != peer.name);
        peers.push(json!(peer));
    });
    lift_removals(spec, |site| site == site_id);
}

pub(super) fn lift_removals(spec: &mut Json, selects: impl Fn(&str) -> bool) {
    edit_list(spec, "removedSites", |sites| sites.retain(|site| !site.as_str().is_some_and(&selects)));
}

pub(super) fn remove_peer(spec: &mut Json, peer: &str, site_id: Option<String>) {
    edit_list(spec, "peers", |peers| peers.retain(|listed| listed["name"] != peer));
    edit_list(spec, "removedSites", |sites| {
        sites.retain(|site| site.as_str() != site_id.as_deref());
        sites.extend(site_id.map(Json::from));
        sites.drain(..sites.len().saturating_sub(REMOVED_MAX));
    });
}

/// Says what a resource allows, because one short command grants a lot.
pub(super) fn describe(spec: &SiteReplicationSpec, is_external: bool, has_external: bool) -> Vec<String> {
    let peers = Vec::from_iter(spec.peers.iter().map(|peer| format!("{} {}", peer.direction.preposition(), peer.name)));
    let include = spec.buckets.include.join(", ");
    let exclude = spec.buckets.exclude.join(", ");
    let matching = if include == "*" { String::new() } else { format!(" that match {include}") };
    let except = if exclude.is_empty() { exclude } else { format!(", except {exclude},") };
    let recovery =
        describe_keeping(spec).map(|keeping| format!("In all buckets{matching}{except} this site {keeping}"));
    let ordering = spec.template.ordering.as_ref().map(|ordering| {
        let order = if *ordering == Ordering::CommitOrder { "commit" } else { "any" };
        format!("This site sends all buckets{matching}{except} in {order} order, unless a bucket or a rule has its own ordering.")
    });
    let exclusive = spec.template.conditional_writes.as_ref().and_then(|it| it.exclusive);
    let locks = (exclusive == Some(Exclusive::WithinSite))
        .then(|| "This site decides its conditional writes alone, so two sites can grant the same lock.".to_owned());
    if peers.is_empty() {
        let notes = Vec::from_iter(recovery.into_iter().chain(ordering).chain(locks));
        let removed =
            "The setting is removed. Replicated buckets have the default window. What was kept expires as planned.";
        return if notes.is_empty() { vec![removed.into()] } else { notes };
    }
    let mut notes = vec![format!(
        "This site agrees to replicate all present and future buckets{matching}{except} {}.",
        peers.join(" and ")
    )];
    let mut note = |switch: &Switch, on: &str, off: &str| {
        notes.push(String::from(if *switch == Switch::Enabled { on } else { off }));
    };
    let policies = if has_external { "but an external store keeps its own policies" } else { "including policies" };
    let shared = format!("Bucket settings are shared, {policies}.");
    note(&spec.settings, &shared, "Bucket settings are not shared; add --settings.");
    let among = if has_external { " among bundled sites" } else { "" };
    let shared = format!(
        "Users and keys are shared{among}, so a site's administrators have full access wherever it sends them. Users \
         in the configuration file, such as admin, and their keys stay at one site."
    );
    let advice = if is_external { "manage them with the store's own tools" } else { "add --accounts" };
    note(&spec.accounts, &shared, &format!("Users and keys are not shared; {advice}."));
    notes.extend(ordering);
    notes.extend(locks);
    if spec.introduces() {
        notes.push("These peers may introduce further sites, which get the same access.".into());
    }
    if is_external {
        notes
            .push("An external store has no recovery window, so mistakes can be undone only at a bundled peer.".into());
    } else {
        notes.extend(recovery);
    }
    notes
}

/// Says what a site with the bundled store keeps under a resource, or nothing if that has neither peers nor a window.
fn describe_keeping(spec: &SiteReplicationSpec) -> Option<String> {
    let chosen = window_days(&spec.recovery_window);
    let history = window_days(&spec.history_window);
    let has_peer = |direction: PeerDirection| spec.peers.iter().any(|peer| peer.direction == direction);
    let is_backup = has_peer(PeerDirection::Receive) && !has_peer(PeerDirection::Both);

    let (days, expiry_days) = match (chosen, history) {
        (Some(days), _) => (days, history.unwrap_or_default().max(days)),
        (None, _) if spec.peers.is_empty() => return None,
        (None, None) if is_backup => {
            return Some(format!(
                "keeps whatever is overwritten or deleted without a time limit, or for {DEFAULT_DAYS}d if it also replicates \
                 the bucket in both directions."
            ));
        }
        (None, Some(history)) if is_backup => (history.max(DEFAULT_DAYS), history),
        (None, _) => (DEFAULT_DAYS, history.unwrap_or(DEFAULT_DAYS)),
    };
    Some(format!(
        "can undo overwrites and deletes for {days}d. Old versions expire after {expiry_days}d, unless versioning was asked for."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_without_options_is_described_with_its_default_window_and_no_warning() {
        for (direction, window, kept) in [
            ("Both", None, "undo overwrites and deletes for 30d"),
            ("Send", None, "undo overwrites and deletes for 30d"),
            ("Receive", None, "without a time limit"),
            ("Receive", Some("365d"), "undo overwrites and deletes for 365d"),
        ] {
            let peers = json!([{"name": "ams", "direction": direction}]);
            let spec = parse(&json!({"siteRef": {"name": "fra"}, "peers": peers, "recoveryWindow": window})).unwrap();
            let notes = describe(&spec, false, false).join("\n");
            assert!(notes.contains(kept) && !notes.contains("WARNING"), "{notes}");
        }
    }
}
