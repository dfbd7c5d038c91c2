//! Moves the role of a prefix for which no rule names a deciding site. It only chooses which term to propose, so each move is
//! the handover of the parent module.
//!
//! A peer that answers without a view is an *outsider*: it runs release 0.4.0 or an external store, or its rule has other
//! settings. It decides for itself, and nobody waits for it. The other peers are *partners*.
use super::{Members, Role, SILENT_AFTER_MILLIS};
use std::collections::BTreeSet;

/// For how long only one other site must have asked before it gets the role. A move delays conditional writes by about a
/// second, so sites that take turns must not cause one each time.
const MOVE_AFTER_MILLIS: u64 = 20_000;
/// How many writes that site must have asked for.
const MOVE_AFTER_WRITES: u32 = 3;
/// After this time, a term under which this site's clients cannot write is not expected to recover by itself.
const STALLED_AFTER_MILLIS: u64 = 10_000;

/// The latest conditional writes of a term, as far back as they all came from one site.
#[derive(Clone, Debug, Default)]
pub(in crate::request::coordination) struct Demand {
    site: String,
    first_at: u64,
    last_at: u64,
    writes: u32,
}

impl Demand {
    /// Counts a conditional write of a client of `site`.
    pub(in crate::request::coordination) fn note(&mut self, site: &str, now: u64) {
        if self.site != site {
            *self = Demand { site: site.into(), first_at: now, last_at: now, writes: 0 };
        }
        self.last_at = now;
        self.writes = self.writes.saturating_add(1);
    }

    fn is_lasting(&self) -> bool {
        self.writes >= MOVE_AFTER_WRITES && self.last_at.saturating_sub(self.first_at) >= MOVE_AFTER_MILLIS
    }

    fn is_recent_at(&self, site: &str, now: u64) -> bool {
        self.site == site && now.saturating_sub(self.last_at) < STALLED_AFTER_MILLIS
    }
}

impl Role {
    /// Whether a client's write must first propose a term for this site. The only active site of a failover group needs no
    /// term, unless an earlier one names another site.
    pub(in crate::request::coordination) fn needs_claim(&self, members: &Members) -> bool {
        match &self.durable.term {
            None => !members.is_only_active,
            Some(term) => members.is_only_active && term.site != members.own,
        }
    }

    /// Proposes a term for this site, if a client's write still needs that.
    pub(in crate::request::coordination) fn claim(&mut self, members: &Members, now: u64) {
        if self.needs_claim(members) {
            self.adopt(self.next_term(&members.own, members), members);
            self.advance(members, now);
        }
    }

    /// Whether this site decides without having started a term. The only active site may, because no other site has
    /// clients that write. A site that has no link to the deciding site has no other choice, and reports that.
    pub(in crate::request::coordination) fn decides_alone(&self, members: &Members, now: u64) -> bool {
        if !members.is_automatic() {
            return false;
        }
        if members.is_only_active {
            return !self.needs_claim(members);
        }
        self.durable.has_started && self.is_stalled(now) && self.is_decided_out_of_reach(members)
    }

    /// Proposes the term that the clients' writes and the links between the sites call for.
    pub(in crate::request::coordination) fn follow_demand(&mut self, members: &Members, demand: &Demand, now: u64) {
        let Some(term) = self.durable.term.as_ref().filter(|_| members.is_automatic()) else { return };
        let can_reach = term.site == members.own || self.partners(members).contains(&term.site);
        let is_usable = self.durable.has_started && can_reach;
        self.unusable_since = if is_usable { None } else { self.unusable_since.or(Some(now)) };

        if let Some(site) = self.next_site(members, demand, now) {
            self.adopt(self.next_term(&site, members), members);
        }
    }

    fn next_site(&self, members: &Members, demand: &Demand, now: u64) -> Option<String> {
        let current = &self.durable.term.as_ref()?.site;
        if members.is_only_active {
            return self.needs_claim(members).then(|| members.own.clone());
        }

        // A handover needs all sites, and would otherwise leave none deciding.
        let partners = self.partners(members);
        let views = partners.iter().map(|site| self.recent_view(site, now)).collect::<Option<Vec<_>>>()?;

        if *current != members.own {
            let has_left = !partners.contains(current) && !self.peers_of_partners(members).contains(current);
            let is_stuck = !self.durable.has_started && self.is_stalled(now) && demand.is_recent_at(&members.own, now);
            return (has_left || is_stuck).then(|| members.own.clone());
        }
        if let Some(hub) = self.hub(members) {
            return Some(hub);
        }

        // Conditional writes wait until every site has drained, so a backlog postpones the move.
        let can_drain = !self.is_behind(members) && views.iter().all(|view| !view.is_behind);
        let is_wanted = demand.is_lasting() && partners.contains(&demand.site);
        let should_move = self.is_deciding && is_wanted && can_drain && self.reaches_all(&demand.site, members);
        should_move.then(|| demand.site.clone())
    }

    /// Takes in an answer without a view. A site also answers so for a moment while it loads its rules, so one that may be
    /// deciding must repeat that for a while.
    pub(super) fn hear_refusal(&mut self, site: &str, now: u64) {
        let since = *self.refusing_since.entry(site.into()).or_insert(now);
        if !self.possible_deciders().contains(site) || now.saturating_sub(since) >= SILENT_AFTER_MILLIS {
            self.durable.outsiders.insert(site.into());
            self.durable.deposed.remove(site);
        }
    }

    /// The sites that must drain before this one decides. While a hub exists they include sites that this one cannot
    /// hear, so it does not start, and passes the role on.
    pub(super) fn automatic_voters(&self, members: &Members) -> BTreeSet<String> {
        let mut voters = self.partners(members);
        if self.hub(members).is_some() {
            voters.extend(self.distant_sites(members));
        }
        voters
    }

    /// The sites whose conditional writes do not exclude those of this site.
    pub(super) fn independent_sites(&self, members: &Members) -> BTreeSet<String> {
        if members.is_only_active {
            return BTreeSet::new();
        }
        let mut sites = &(&members.peers & &self.durable.outsiders) | &members.partial_peers;
        let lacks_hub = self.is_named_by_term(members) && self.hub(members).is_none();
        if lacks_hub || self.is_decided_out_of_reach(members) {
            sites.extend(self.distant_sites(members));
        }
        sites
    }

    pub(super) fn partners(&self, members: &Members) -> BTreeSet<String> {
        &members.peers - &self.durable.outsiders
    }

    /// Whether a handover would have to wait for a link of this site.
    pub(super) fn is_behind(&self, members: &Members) -> bool {
        !members.lagging.is_subset(&self.durable.outsiders)
    }

    fn peers_of_partners(&self, members: &Members) -> BTreeSet<String> {
        let partners = self.partners(members);
        let views = partners.iter().filter_map(|site| self.heard.get(site)?.1.as_ref());
        views.flat_map(|view| &view.peers).filter(|site| **site != members.own).cloned().collect()
    }

    /// The sites that write the prefix, and whose versions arrive only through a relay.
    fn distant_sites(&self, members: &Members) -> BTreeSet<String> {
        &self.peers_of_partners(members) - &members.peers
    }

    /// Returns a partner that has a link to every site, if this site lacks one.
    fn hub(&self, members: &Members) -> Option<String> {
        if self.distant_sites(members).is_empty() {
            return None;
        }
        self.partners(members).into_iter().find(|site| self.reaches_all(site, members))
    }

    fn reaches_all(&self, site: &str, members: &Members) -> bool {
        let Some((_, Some(view))) = self.heard.get(site) else { return false };
        let others = &self.partners(members) | &self.distant_sites(members);
        others.iter().chain([&members.own]).all(|other| other == site || view.peers.contains(other))
    }

    fn is_decided_out_of_reach(&self, members: &Members) -> bool {
        self.durable.term.as_ref().is_some_and(|term| {
            !self.partners(members).contains(&term.site) && self.peers_of_partners(members).contains(&term.site)
        })
    }

    fn is_stalled(&self, now: u64) -> bool {
        self.unusable_since.is_some_and(|since| now.saturating_sub(since) >= STALLED_AFTER_MILLIS)
    }
}
