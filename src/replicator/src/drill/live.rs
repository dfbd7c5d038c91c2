//! Selects and checks the links of a live drill, which is a drill on real buckets. At the initiating site these are the links
//! of the named rules. At the peer they are the reverse links between the same buckets. A rule is rejected if the drill would
//! harm its clients or give meaningless results.
use super::site::DrillSite;
use crate::outbound::drill_registry::DrilledLink;
use crate::outbound::send::push::link_name;
use anyhow::{Context, anyhow, bail, ensure};
use isthmus_drill::{Plan, Type, place};
use isthmus_peer::frame::drill::LiveLink;
use isthmus_report::LinkState;
use isthmus_report::failover::GroupReport;
use isthmus_rule::plan::{LinkName, LinkView};
use isthmus_rule::{Filter, PeerDoc, Rule};

/// A link of this site in a live drill.
pub(super) struct OwnLink {
    pub(super) drilled: DrilledLink,
    /// The description of the link that is sent to the peer.
    pub(super) live_link: LiveLink,
}

/// Returns the links of the rules named in a drill plan, after checking that each is ready for a live drill.
///
/// # Errors
/// Returns a message that names the rule that is not ready.
pub(super) fn named_links(site: &DrillSite, plan: &Plan) -> anyhow::Result<Vec<OwnLink>> {
    let views = site.links.views();
    let mut all = Vec::new();
    for rule in &plan.rules {
        let view = views.values().find(|view| view.rule.name == *rule && view.peer.name() == plan.peer);
        let view = view.with_context(|| match views.values().any(|view| view.rule.name == *rule) {
            true => format!("rule {rule} does not replicate to peer {}", plan.peer),
            false => format!("rule {rule} is not active at this site"),
        })?;
        let lag = check_drillable(site, view).map_err(|why| anyhow!("rule {rule} {why}"))?;
        ensure!(lag.is_some(), "rule {rule} has an unknown lag at the moment");
        check_clients_are_served(plan, &view.rule, &site.failover.reports())?;
        let is_detour = |other: &&LinkView| {
            other.rule.is_derived()
                && other.rule.bucket == view.rule.bucket
                && other.rule.active_active
                && other.peer.name() != plan.peer
                && !other.settings().suspend
        };
        if let Some(other) = views.values().find(is_detour).filter(|_| plan.kind != Type::Switchover) {
            bail!(
                "{} may relay the bucket of rule {rule} past the drill's fault; run a canary drill, or first suspend \
                 the bucket's rules to other members at both sites, such as {}",
                other.peer.name(),
                other.rule.name
            );
        }
        all.push(own_link(site, view)?);
    }
    Ok(all)
}

/// Checks that some site would accept the writes of the rule's clients during the fault. A live drill must end by itself if
/// this site dies, so it moves no active role.
fn check_clients_are_served(plan: &Plan, rule: &Rule, groups: &[GroupReport]) -> anyhow::Result<()> {
    let (name, peer) = (&rule.name, &plan.peer);
    let instead =
        format!("rehearse on a test bucket with `isthmus failover drill run {peer} --type {}`", plan.kind.name());
    for group in groups.iter().filter(|group| group.has_bucket(&rule.bucket)) {
        let Some(active) = &group.active_site else { continue };
        ensure!(*active == group.site, "this site is a standby for rule {name}; run the drill at {active}");
        ensure!(
            plan.kind == Type::Partition,
            "{peer} is a standby for rule {name}, so no site would accept writes; {instead}, or move the real clients \
             with a switchover of --scope site"
        );
    }
    Ok(())
}

/// Whether a bucket of a live drill has a standby. Only a partition runs on it, which leaves the clients at the active site.
pub(super) fn has_roles(site: &DrillSite, id: &str) -> bool {
    let (places, groups) = (site.drills.places(id), site.failover.reports());
    groups.iter().any(|it| it.active_site.is_some() && places.iter().any(|place| it.has_bucket(&place.bucket)))
}

/// Checks that this site would accept writes while the drill cuts its outgoing links.
pub(super) fn check_writable_alone(site: &DrillSite, id: &str) -> anyhow::Result<()> {
    let (drilled, views) = (site.drills.drilled_links(id), site.links.views());
    for LinkView { rule, .. } in views.values().filter(|view| drilled.iter().any(|link| link.rule == view.rule.name)) {
        ensure!(
            !(rule.active_active && rule.holds_every_acknowledged_write()),
            "rule {} at {} is synchronous, so no site would accept writes while its link is cut; run a canary drill",
            rule.name,
            site.site_id
        );
    }
    Ok(())
}

/// Returns the reverse links of `peer_links`: this site's links to `peer` between the same pairs of buckets.
///
/// # Errors
/// Returns a message that names the rule that is not ready for the drill.
pub(super) fn links_back(site: &DrillSite, peer: &str, peer_links: &[LiveLink]) -> anyhow::Result<Vec<OwnLink>> {
    let leads_back = |view: &&LinkView| {
        view.peer.name() == peer
            && peer_links.iter().any(|there| {
                let filter = Filter { prefix: there.prefix.clone(), ..Filter::default() };
                view.rule.bucket == there.to && view.destination.bucket == there.from && view.rule.filter.meets(&filter)
            })
    };
    let checked = |view: &LinkView| {
        check_drillable(site, view).map_err(|why| anyhow!("rule {} at site {} {why}", view.rule.name, site.site_id))?;
        own_link(site, view)
    };
    site.links.views().values().filter(leads_back).map(checked).collect()
}

/// Checks that a rule works as it should and would replicate the drill's own objects. Returns its lag, which a
/// live link may not know for a moment.
fn check_drillable(site: &DrillSite, view: &LinkView) -> anyhow::Result<Option<f64>> {
    let reports = site.status.reports();
    let is_this_link = |rule: &str, peer: &str| rule == view.rule.name && peer == view.peer.name();
    let link = reports.iter().find(|l| is_this_link(&l.rule, &l.peer)).context("has no running link")?;
    if let Some(suspended) = &link.suspended {
        let joint = if suspended.is_mass_delete { "" } else { "suspended by " };
        bail!("is {joint}{}", suspended.cause());
    }
    ensure!(link.state() == LinkState::Live, "is in state {}, but must be live", link.state);
    if let Some(lag) = link.lag_seconds.filter(|_| link.is_late()) {
        bail!("already lags by {lag:.1}s, more than its objective of {:.0}s", link.objective_seconds());
    }
    if !view.rule.filter.tags.is_empty() {
        bail!("filters by tags, so it would not replicate the drill's untagged test objects");
    }
    let prefix = &view.rule.filter.prefix;
    let is_covered = |higher: &&Filter| higher.tags.is_empty() && place(prefix, "").starts_with(&higher.prefix);
    if let Some(higher) = view.yields_to.iter().find(is_covered) {
        let by = &higher.prefix;
        bail!("is overridden for prefix {by:?} by a rule with higher priority; run the drill on that rule");
    }
    Ok(link.lag_seconds)
}

/// Describes a link of this site, for the drill and for the peer.
fn own_link(site: &DrillSite, view: &LinkView) -> anyhow::Result<OwnLink> {
    let (rule, replicate) = (&view.rule.name, &view.rule.replicate);
    let name = LinkName { rule: view.rule.uid.clone(), peer: view.peer.name().into() };
    let route = site.links.watch(&name).and_then(|link| link.route.borrow().clone());
    let route = route.with_context(|| {
        let site = &site.site_id;
        format!(
            "the contacted replicator at site {site} does not own the link of rule {rule}; use the replicator that does"
        )
    })?;
    let live_link = LiveLink {
        link: link_name(&route.id),
        from: view.rule.bucket.clone(),
        to: view.destination.bucket.clone(),
        prefix: view.rule.filter.prefix.clone(),
        markers: replicate.delete_markers,
        purges: replicate.version_deletes,
    };
    Ok(OwnLink { drilled: DrilledLink { name, rule: rule.clone() }, live_link })
}

/// Checks that the `inbound` list of `peer` allows the drill's test writes, which arrive on the peer's `link`. Without
/// this check, this site would reject them and they would stay parked at the peer until an operator retries them.
pub(super) async fn accepts(site: &DrillSite, peer: &PeerDoc, id: &str, link: &LiveLink) -> anyhow::Result<()> {
    let (store, site, bucket) = (&site.shared.store, &site.site_id, &link.to);
    let grant = peer
        .grant(bucket)
        .with_context(|| format!("Peer {} at site {site} has no inbound grant for bucket {bucket}", peer.name))?;
    if !place(&link.prefix, id).starts_with(&grant.prefix) {
        let (peer, granted) = (&peer.name, &grant.prefix);
        bail!("Peer {peer} at site {site} may write to bucket {bucket} only under prefix {granted:?}");
    }
    if (link.markers || link.purges) && !grant.deletes {
        let peer = &peer.name;
        bail!(
            "Peer {peer} at site {site} does not allow the deletes that the rule replicates to bucket {bucket}, \
             so the drill's deletes would be parked"
        );
    }
    let info = store.bucket(bucket).await.map_err(|e| anyhow!("bucket {bucket} at site {site}: {e}"))?;
    ensure!(info.versioned, "bucket {bucket} at site {site} is not versioned");
    Ok(())
}
