//! Selects and checks the links of a live drill, which is a drill on real buckets. At the initiating site these are the links
//! of the named rules. At the peer they are the reverse links between the same buckets. A rule is rejected if the drill would
//! harm its clients or give meaningless results.
use super::{DrillPrefix, DrilledLink, Replicator};
use crate::drill::{Cut, Fence, LIVE_DELETES_MAX, Plan, place};
use crate::peer::frame::drill::LiveLink;
use crate::replicator::send::push::link_name;
use crate::rule::plan::{self, LinkName, LinkView};
use crate::rule::{Filter, PeerDoc};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The links and key prefixes that a live drill affects at this site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LivePart {
    /// The drill's outgoing links, from this site to the peer.
    pub(super) links: Vec<DrilledLink>,
    /// The names of the peer's links to this site, as used in the peer protocol.
    pub(super) incoming: Vec<String>,
    /// The buckets and key prefixes in which the drill writes test objects at this site.
    pub(super) places: Vec<DrillPrefix>,
}

/// A link of this site in a live drill.
pub(super) struct OwnLink {
    pub(super) drilled: DrilledLink,
    /// The description of the link that is sent to the peer.
    pub(super) live_link: LiveLink,
}

impl LivePart {
    /// Whether the drill affects this link.
    pub(super) fn acts_on(&self, name: &LinkName) -> bool {
        self.links.iter().any(|drilled| drilled.name == *name)
    }
}

impl Replicator {
    /// Returns the links of the rules named in a drill plan, after checking that each is ready for a live drill.
    ///
    /// # Errors
    /// Returns a message that names the rule that is not ready.
    pub(super) fn named_links(&self, plan: &Plan) -> Result<Vec<OwnLink>, String> {
        let views = self.views();
        let mut all = Vec::new();
        for rule in &plan.rules {
            let view = views.values().find(|view| view.rule.name == *rule && view.peer.name() == plan.peer);
            let view = view.ok_or_else(|| match views.values().any(|view| view.rule.name == *rule) {
                true => format!("rule {rule} does not replicate to peer {}", plan.peer),
                false => format!("rule {rule} is not active at this site"),
            })?;
            self.check_drillable(view).map_err(|why| format!("rule {rule} {why}"))?;
            all.push(self.own_link(view)?);
        }
        Ok(all)
    }

    /// Returns the reverse links of `peer_links`: this site's links to `peer` between the same pairs of buckets.
    ///
    /// # Errors
    /// Returns a message that names the rule that is not ready for the drill.
    pub(super) fn links_back(&self, peer: &str, peer_links: &[LiveLink]) -> Result<Vec<OwnLink>, String> {
        let leads_back = |view: &&LinkView| {
            view.peer.name() == peer
                && peer_links.iter().any(|there| {
                    let filter = Filter { prefix: there.prefix.clone(), ..Filter::default() };
                    view.rule.bucket == there.to
                        && view.destination.bucket == there.from
                        && view.rule.filter.meets(&filter)
                })
        };
        self.views().values().filter(leads_back).map(|view| self.own_link(view)).collect()
    }

    fn views(&self) -> BTreeMap<LinkName, LinkView> {
        plan::links(&self.state().in_force, &self.site)
    }

    /// Checks that a rule works as it should and would replicate the drill's own objects.
    fn check_drillable(&self, view: &LinkView) -> Result<(), String> {
        let report = self.report();
        let is_this_link = |rule: &str, peer: &str| rule == view.rule.name && peer == view.peer.name();
        let link = report.links.iter().find(|l| is_this_link(&l.rule, &l.peer)).ok_or("has no running link")?;
        if let Some(suspended) = &link.suspended {
            return Err(format!("is suspended by {}", suspended.by));
        }
        if link.state != "live" {
            return Err(format!("is in state {}, but must be live", link.state));
        }
        match link.lag_seconds {
            None => return Err("has an unknown lag at the moment".into()),
            Some(lag) if link.is_late() => {
                let most = link.objective_seconds();
                return Err(format!("already lags by {lag:.1}s, more than its objective of {most:.0}s"));
            }
            Some(_) => {}
        }
        if !view.rule.filter.tags.is_empty() {
            return Err("filters by tags, so it would not replicate the drill's untagged test objects".into());
        }
        let prefix = &view.rule.filter.prefix;
        let is_covered = |higher: &&Filter| higher.tags.is_empty() && place(prefix, "").starts_with(&higher.prefix);
        if let Some(higher) = view.yields_to.iter().find(is_covered) {
            let by = &higher.prefix;
            return Err(format!(
                "is overridden for prefix {by:?} by a rule with higher priority; run the drill on that rule"
            ));
        }
        Ok(())
    }

    /// Describes a link of this site, for the drill and for the peer.
    fn own_link(&self, view: &LinkView) -> Result<OwnLink, String> {
        let (rule, replicate) = (&view.rule.name, &view.rule.replicate);
        let name = LinkName { rule: view.rule.uid.clone(), peer: view.peer.name().into() };
        let route = self.state().links.get(&name).and_then(|link| link.watch.route.borrow().clone());
        let route = route.ok_or_else(|| {
            let site = &self.site_id;
            format!("the contacted replicator at site {site} does not own the link of rule {rule}; use the replicator that does")
        })?;
        let sends_deletes = replicate.delete_markers || replicate.version_deletes;
        if sends_deletes && view.rule.brake.versions_min < LIVE_DELETES_MAX {
            let most = view.rule.brake.versions_min;
            return Err(format!(
                "the brake of rule {rule} engages at {most} deletes, and a live drill deletes up to \
                 {LIVE_DELETES_MAX} test objects; raise brake.minVersions, or run a canary drill"
            ));
        }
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
    pub(super) async fn accepts(&self, peer: &PeerDoc, id: &str, link: &LiveLink) -> Result<(), String> {
        let (site, bucket) = (&self.site_id, &link.to);
        let grant = peer.inbound.iter().find(|grant| grant.bucket == *bucket);
        let grant = grant
            .ok_or_else(|| format!("Peer {} at site {site} has no inbound grant for bucket {bucket}", peer.name))?;
        if !place(&link.prefix, id).starts_with(&grant.prefix) {
            let (peer, granted) = (&peer.name, &grant.prefix);
            return Err(format!(
                "Peer {peer} at site {site} may write to bucket {bucket} only under prefix {granted:?}"
            ));
        }
        if link.markers && !grant.deletes || link.purges && !grant.version_deletes {
            let peer = &peer.name;
            return Err(format!(
                "Peer {peer} at site {site} does not allow the deletes that the rule replicates to bucket {bucket}, \
                 so the drill's deletes would be parked"
            ));
        }
        let info =
            self.shared.store.bucket(bucket).await.map_err(|e| format!("bucket {bucket} at site {site}: {e}"))?;
        if !info.versioned {
            return Err(format!("bucket {bucket} at site {site} is not versioned"));
        }
        Ok(())
    }

    /// Joins a live drill that another site initiated.
    ///
    /// # Errors
    /// Returns a message that says why this site cannot join. Nothing was started.
    pub(super) async fn join_live(
        &self,
        id: &str,
        peer: &PeerDoc,
        ttl: Duration,
        peer_links: &[LiveLink],
    ) -> Result<Vec<LiveLink>, String> {
        for link in peer_links {
            self.accepts(peer, id, link).await?;
        }
        let back = self.links_back(&peer.name, peer_links)?;
        let places =
            peer_links.iter().map(|l| DrillPrefix { bucket: l.to.clone(), prefix: place(&l.prefix, id) }).collect();
        let incoming = peer_links.iter().map(|link| link.link.clone()).collect();
        let (links, back) = back.into_iter().map(|own| (own.drilled, own.live_link)).unzip();
        let live = LivePart { links, incoming, places };
        self.stage(id, &peer.name, ttl, false, live).await?;
        Ok(back)
    }

    /// Starts a live drill at this site. It ends after `ttl` at the latest. Idempotent.
    ///
    /// # Errors
    /// Returns a message that says why the drill cannot start. Nothing was started.
    pub(super) async fn stage(
        &self,
        id: &str,
        peer: &str,
        ttl: Duration,
        is_driven_here: bool,
        mut live: LivePart,
    ) -> Result<(), String> {
        live.places.sort_by(|a, b| (&a.bucket, &a.prefix).cmp(&(&b.bucket, &b.prefix)));
        live.places.dedup();
        if self.drills.parts().get(id).is_some_and(|part| part.live.as_ref() == Some(&live) && part.peer == peer) {
            return Ok(());
        }
        let client = self.shared.store.client().ok_or_else(|| super::canary::Error::NoClient.to_string())?;
        for place in &live.places {
            // There is nothing to remove yet. This finds out whether the store is able to remove objects.
            let cleared = client.clear(&place.bucket, &place.prefix).await;
            cleared.map_err(|e| format!("the store cannot remove a drill's test objects: {e}"))?;
        }
        self.keep_part(id, peer, ttl, is_driven_here, Some(live)).await.map_err(|e| e.to_string())?;
        tracing::info!(drill = id, peer, "This site is taking part in a live drill.");
        Ok(())
    }

    /// Injects a drill's fault at this site. `cut` selects the replication traffic to block. In a drill on real buckets,
    /// `fence` selects the client requests that the store rejects. Both expire after `ttl`.
    ///
    /// # Errors
    /// Returns a message if the drill is being stopped or the store cannot block client requests.
    pub(super) async fn inject(&self, id: &str, cut: Cut, fence: Fence, ttl: Duration) -> Result<(), String> {
        if !self.drills.set_fault(id, cut, fence, ttl) {
            return Err("the drill is being stopped".into());
        }
        self.fence(id, fence, ttl).await
    }

    /// Makes the local store reject the client requests that `fence` selects, on the real buckets that a drill uses, for at
    /// most `ttl`. `Fence::None` allows all requests again.
    pub(super) async fn fence(&self, id: &str, fence: Fence, ttl: Duration) -> Result<(), String> {
        let (buckets, left) = {
            let mut parts = self.drills.parts();
            let Some(part) = parts.get_mut(id) else { return Ok(()) };
            let Some(live) = &part.live else { return Ok(()) };
            if fence == Fence::None && !part.is_door_fenced {
                return Ok(());
            }
            part.is_door_fenced = fence != Fence::None;
            let buckets: BTreeSet<_> = live.places.iter().map(|place| place.bucket.clone()).collect();
            (buckets, ttl.min(part.until.saturating_duration_since(Instant::now())))
        };
        let ttl = if fence == Fence::None { Duration::ZERO } else { left };
        let client = self.shared.store.client().ok_or_else(|| super::canary::Error::NoClient.to_string())?;
        for bucket in &buckets {
            let fenced = client.fence(bucket, id, fence == Fence::All, ttl).await;
            fenced
                .map_err(|e| format!("cannot set the write fence of bucket {bucket} at site {}: {e}", self.site_id))?;
        }
        Ok(())
    }

    /// Counts a drill's test versions that remain at this site, reading at most one page per prefix.
    pub(super) async fn left_in(&self, places: &[DrillPrefix]) -> Result<u64, crate::store::Error> {
        /// More than any live drill writes.
        const PAGE: usize = 1_000;
        let mut left = 0;
        for DrillPrefix { bucket, prefix } in places {
            let after = Some((prefix.clone(), storage_engine::version::VersionId::NULL));
            match self.shared.store.list_versions(bucket, after, PAGE).await {
                Ok(page) => left += page.iter().filter(|version| version.key.starts_with(prefix)).count() as u64,
                Err(crate::store::Error::NoSuchBucket(_)) => {}
                Err(e) => return Err(e),
            }
        }
        Ok(left)
    }
}
