//! Proxied reads of versions that have not been replicated yet. `neighbour` fetches them from peers for local clients,
//! `remote_store` does so for a store in another process, and `lend` serves such reads to peers.
//!
//! A store never connects to a replicator, so a separate store queues the read and its replicator long-polls for it.
pub mod lend;
pub mod neighbour;
pub mod remote_store;

use crate::outbound::connections::Connections;
use crate::outbound::drill_registry::Drills;
use crate::outbound::links::Links;
use crate::outbound::refill::{DeclaredLoss, Refill};
use crate::sharing::members::Members;
use crate::state::grants::Grants;
use isthmus_rule::plan::LinkName;
use isthmus_rule::{Destination, PeerDoc, Resources, Rule};
use neighbour::ReadProxy;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Decides which peers a read can be proxied to.
pub(crate) struct ReadSources {
    /// The name of the Site resource.
    pub site: String,
    pub links: Arc<Links>,
    pub connections: Arc<Connections>,
    pub drills: Arc<Drills>,
    pub grants: Arc<Grants>,
    pub refill: Arc<Refill>,
    pub members: Arc<Members>,
}

impl ReadSources {
    /// The peers that can be asked for a version that is not here yet: those that are connected and whose rules allow
    /// it.
    fn proxies(&self, bucket: &str, key: &str) -> Vec<ReadProxy> {
        let applied = self.links.applied();
        let applied = self.grants.index_of(&applied).subset(&applied, bucket);
        let covers = |r: &Rule| key.starts_with(&r.filter.prefix);
        // A link that is cut by a drill cannot be read over either.
        let link = |r: &Rule, d: &Destination| LinkName { rule: r.uid.clone(), peer: d.peer.clone() };
        let is_cut = |r: &Rule, d: &Destination| self.drills.cut_by(&link(r, d)).is_some();
        let links = self.links_with_proxied_reads(&applied).filter(|(rule, d)| covers(rule) && !is_cut(rule, d));
        let read_proxy = |(_, d): (&Rule, &Destination)| {
            let peer = self.connections.get(&d.peer)?;
            let (site, bucket) = (peer.doc.site_id.clone(), d.bucket.clone());
            peer.connection().map(|connection| ReadProxy { site, bucket, connection })
        };
        links.filter_map(read_proxy).collect()
    }

    /// Whether this site has lost data and does not have all of it back.
    fn is_incomplete(&self) -> bool {
        self.refill.open_loss().is_some()
    }

    /// The siteIDs of the peers that may hold a key of this site: a rule sends it there, they may write it here, or they may
    /// share its bucket. Returns `None` while the site does not know its peers.
    fn holders(&self, bucket: &str, key: &str) -> Option<BTreeSet<String>> {
        let applied = self.links.applied();
        if applied.sites.is_empty() || self.has_yet_to_join(&applied) {
            return None;
        }

        let index = self.grants.index_of(&applied);
        let rules = index.subset(&applied, bucket);
        let may_hold = |peer: &&PeerDoc| {
            let mut links = rules.links_of(&self.site).filter(|(_, d)| d.peer == peer.name);
            links.any(|(rule, _)| key.starts_with(&rule.filter.prefix))
                || index.grant(peer, bucket).is_some_and(|grant| key.starts_with(&grant.prefix))
        };
        let by_rule = applied.peers.values().filter(may_hold).map(|peer| peer.site_id.clone());
        Some(by_rule.chain(self.members.that_may_share(bucket)).collect())
    }

    /// Whether this site replaces a destroyed one, and replicates with no other yet.
    fn has_yet_to_join(&self, applied: &Resources) -> bool {
        let has_member = !self.members.select(|_, _| Some(())).is_empty();
        let has_grant = applied.peers.values().any(|peer| !peer.inbound.is_empty());
        let replicates = has_member || has_grant || applied.links_of(&self.site).next().is_some();
        self.refill.declared_loss() == Some(DeclaredLoss::Site) && !replicates
    }

    /// The buckets of which versions may be read from peers, or may be missing after a loss of data. The list can
    /// contain the patterns of grants.
    fn readable_buckets(&self) -> Vec<String> {
        let applied = self.links.applied();
        let proxied = self.links_with_proxied_reads(&applied).map(|(rule, _)| &rule.bucket);
        let peers = self.connections.all();
        let granted = peers.iter().filter(|_| self.is_incomplete()).flat_map(|peer| &peer.doc.inbound);
        let buckets: BTreeSet<_> = proxied.chain(granted.map(|grant| &grant.bucket)).cloned().collect();
        buckets.into_iter().collect()
    }

    /// Returns the links whose rules allow proxied reads from the peer, and that are not suspended. After a data loss
    /// all rules allow them, until the resync has ended.
    fn links_with_proxied_reads<'a>(
        &'a self,
        applied: &'a Resources,
    ) -> impl Iterator<Item = (&'a Rule, &'a Destination)> {
        let is_incomplete = self.is_incomplete();
        let allows = move |(rule, d): &(&Rule, &Destination)| {
            (rule.read_from_peers || is_incomplete) && !rule.suspend && !d.suspend
        };
        applied.links_of(&self.site).filter(allows)
    }
}
