//! The protocol that chooses the deciding site of a prefix. It is a pure state machine: time is passed in, and `roles.rs`
//! saves the durable part.
//!
//! Sites exchange their [`RoleView`]s and adopt the greatest [`RoleTerm`]. A site that adopts a term stops deciding, and reports
//! that it is *drained* once the term's site has all of its earlier writes. That site starts deciding when every other site
//! is drained. So two sites never decide at once, and the new one knows all decisions. Only a forced takeover breaks this rule,
//! for the sites that it excuses.
mod automatic;

pub(super) use automatic::Demand;

use super::planted::{self, Planted};
use anyhow::bail;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use storage_protocol::coordination::{RoleStatus, RoleTerm, RoleView};

/// A site that has not answered for this long counts as unreachable. Sites exchange their views every second.
pub(super) const SILENT_AFTER_MILLIS: u64 = 5_000;

/// What this site's resources and links say about a prefix.
#[derive(Clone, Debug, Default)]
pub(super) struct Members {
    /// The ID of this site.
    pub(super) own: String,
    /// The deciding site that the resources name. It is empty if the site is chosen automatically.
    pub(super) named: String,
    pub(super) peers: BTreeSet<String>,
    /// The peers to which the links cannot send at the moment.
    pub(super) unserved: BTreeSet<String>,
    /// The peers that lack writes which this site made more than a moment ago.
    pub(super) lagging: BTreeSet<String>,
    /// The sites that write the prefix too, but get only some of this site's writes. They are not among `peers`.
    pub(super) partial_peers: BTreeSet<String>,
    /// Whether a failover group lets only this site accept writes.
    pub(super) is_only_active: bool,
}

impl Members {
    fn is_automatic(&self) -> bool {
        self.named.is_empty()
    }
}

/// The part of a [`Role`] that must be on the drives before another site or a client sees its effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Durable {
    pub(super) term: Option<RoleTerm>,
    /// Whether the term's site has every write that this site made before it adopted the term.
    pub(super) is_drained: bool,
    /// Whether the term's site is known to have started deciding.
    has_started: bool,
    /// The sites that the term excuses, and that are not known to have learned of it.
    pub(super) deposed: BTreeSet<String>,
    /// The peers that have said that they take no part in an automatic role.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    outsiders: BTreeSet<String>,
}

/// One site's state for one prefix.
#[derive(Clone, Debug)]
pub(super) struct Role {
    pub(super) durable: Durable,
    /// Whether this site decides now. This is not saved, so a restarted site asks the others whether it has been
    /// replaced before it decides again.
    pub(super) is_deciding: bool,
    /// When each site last answered, and its view if it has a deciding site for the prefix.
    heard: BTreeMap<String, (u64, Option<RoleView>)>,
    /// When this process began to receive the views of other sites.
    since: u64,
    /// Since when each peer has answered without a view of an automatic role.
    refusing_since: BTreeMap<String, u64>,
    /// Since when the term of an automatic role has named a site that has not started, or that this site has no link to.
    unusable_since: Option<u64>,
}

impl Role {
    pub(super) fn new(durable: Durable, now: u64) -> Role {
        let (heard, refusing_since) = Default::default();
        Role { durable, is_deciding: false, heard, since: now, refusing_since, unusable_since: None }
    }

    /// Drops the state that is invalid after a time without a deciding site, in which this site decided conditional
    /// writes itself.
    pub(super) fn resume(&mut self, now: u64) {
        *self = Role::new(Durable { is_drained: false, outsiders: BTreeSet::new(), ..self.durable.clone() }, now);
    }

    pub(super) fn view(&self, members: &Members) -> RoleView {
        let Durable { term, is_drained, has_started, .. } = self.durable.clone();
        RoleView {
            named: members.named.clone(),
            peers: self.partners(members),
            term,
            is_drained,
            has_started,
            is_deciding: self.is_deciding,
            waits_for: self.waits_for(members),
            unserved: members.unserved.clone(),
            is_behind: self.is_behind(members),
        }
    }

    /// Takes in the view of another site. If this store may have lost data, `is_complete` is false, and the view can stop
    /// this site but not start it.
    pub(super) fn hear(&mut self, members: &Members, site: &str, view: Option<RoleView>, is_complete: bool, now: u64) {
        if !members.peers.contains(site) {
            return;
        }
        // A named and an automatic role do not mix, so each counts as no role for the other.
        let view = view.filter(|view| view.named.is_empty() == members.is_automatic());
        match &view {
            None if members.is_automatic() => self.hear_refusal(site, now),
            None => self.is_deciding = false,
            Some(view) => {
                self.refusing_since.remove(site);
                self.durable.outsiders.remove(site);
                let is_ignored = self.is_deciding && planted::has(Planted::IgnoresNewerTerm);
                if let Some(term) = view.term.clone().filter(|_| view.term > self.durable.term && !is_ignored) {
                    self.adopt(term, members);
                }
                if view.term == self.durable.term {
                    self.durable.has_started |= view.has_started;
                    self.durable.deposed.remove(site);
                }
            }
        }
        let view = view.map(|view| RoleView { is_drained: view.is_drained && is_complete, ..view });
        self.heard.insert(site.into(), (now, view));
        self.advance(members, now);
    }

    /// Proposes a term if the resources of all sites call for one, and starts deciding once the other sites are drained.
    pub(super) fn advance(&mut self, members: &Members, now: u64) {
        let own = &members.own;
        let is_due = self.durable.term.as_ref().is_none_or(|term| match term.site == *own {
            // The resources have caught up with a command, so they take effect again.
            true => term.overrides.is_some(),
            false => term.overrides.as_ref() != Some(own),
        });
        let names_own = |site: &String| self.recent_view(site, now).is_some_and(|view| view.named == *own);
        if is_due && members.named == *own && self.voters(members).iter().all(names_own) {
            self.adopt(self.next_term(own, members), members);
        }
        if self.is_named_by_term(members) && self.waits_for(members).is_empty() {
            self.is_deciding = true;
            self.durable.has_started = true;
        }
    }

    /// Makes `to` the deciding site on an operator's command.
    ///
    /// # Errors
    /// Returns why the role cannot move. Nothing has changed then.
    pub(super) fn move_to(
        &mut self,
        members: &Members,
        to: &str,
        is_forced: bool,
        now: u64,
    ) -> anyhow::Result<RoleTerm> {
        if to != members.own && (is_forced || !members.peers.contains(to)) {
            bail!("site {to} cannot take the role from here; run the command at {to}");
        }
        let mut term = self.next_term(to, members);
        let voters = self.voters(members);
        if is_forced {
            term.takeovers += 1;
            term.excused = voters.into_iter().filter(|site| self.is_silent(site, now)).collect();
            if term.excused.is_empty() {
                let seconds = SILENT_AFTER_MILLIS / 1000;
                bail!("no site has been unreachable for {seconds} s; move the role without force, or try again later");
            }
        } else if let Some(site) = voters.iter().find(|site| self.recent_view(site, now).is_none()) {
            bail!("site {site} is unreachable or has no deciding site, and a handover needs all sites");
        }
        self.adopt(term.clone(), members);
        self.advance(members, now);
        Ok(term)
    }

    /// Describes the role. The caller fills in the bucket and the prefix.
    pub(super) fn status(&self, members: &Members, now: u64) -> RoleStatus {
        let term = self.durable.term.clone();
        let decider = term.as_ref().and_then(|term| self.recent_view(&term.site, now)).filter(|view| view.term == term);
        let recent = members.peers.iter().filter_map(|site| Some((site, self.recent_answer(site, now)?)));
        let other_name = |view: &Option<RoleView>| Some(view.as_ref()?.named.clone()).filter(|it| *it != members.named);
        let is_deciding = self.is_deciding || self.decides_alone(members, now);
        let lacking = recent.clone().filter(|(_, view)| view.is_none() && !members.is_automatic());
        RoleStatus {
            named: members.named.clone(),
            is_available: is_deciding || decider.is_some_and(|view| view.is_deciding),
            is_unserved: decider.is_some_and(|view| view.unserved.contains(&members.own)),
            waits_for: decider.map_or_else(|| self.waits_for(members), |view| view.waits_for.clone()),
            silent: self.voters(members).into_iter().filter(|site| self.recent_answer(site, now).is_none()).collect(),
            without_option: lacking.map(|(site, _)| site.clone()).collect(),
            independent: if members.is_automatic() { self.independent_sites(members) } else { BTreeSet::new() },
            disagreeing: recent.filter_map(|(site, view)| Some((site.clone(), other_name(view)?))).collect(),
            term,
            ..RoleStatus::default()
        }
    }

    fn adopt(&mut self, term: RoleTerm, members: &Members) {
        let deposed = term.excused.iter().filter(|site| **site != members.own).cloned().collect();
        let outsiders = std::mem::take(&mut self.durable.outsiders);
        self.durable = Durable { term: Some(term), is_drained: false, has_started: false, deposed, outsiders };
        self.is_deciding = false;
        self.unusable_since = None;
    }

    fn next_term(&self, site: &str, members: &Members) -> RoleTerm {
        let last = self.durable.term.clone().unwrap_or_default();
        RoleTerm {
            takeovers: last.takeovers,
            number: last.number.saturating_add(1),
            site: site.into(),
            predecessors: self.possible_deciders(),
            excused: BTreeSet::new(),
            overrides: (!members.is_automatic() && members.named != site).then(|| members.named.clone()),
        }
    }

    /// The term's site and, unless it has started, those that it waits for because they decided before it.
    fn possible_deciders(&self) -> BTreeSet<String> {
        let Some(term) = &self.durable.term else { return BTreeSet::new() };
        let earlier = term.predecessors.iter().filter(|_| !self.durable.has_started);
        earlier.chain([&term.site]).cloned().collect()
    }

    /// The other sites that may write or decide the prefix, including those that only a peer knows.
    fn voters(&self, members: &Members) -> BTreeSet<String> {
        if members.is_automatic() {
            return self.automatic_voters(members);
        }
        let views = members.peers.iter().filter_map(|site| self.heard.get(site)?.1.as_ref());
        let mut all = self.possible_deciders();
        all.extend(views.flat_map(|view| &view.peers).chain(&members.peers).cloned());
        all.remove(&members.own);
        all
    }

    fn is_named_by_term(&self, members: &Members) -> bool {
        self.durable.term.as_ref().is_some_and(|term| term.site == members.own)
    }

    /// The sites that must still drain before this site may decide. It is empty unless the term names this site.
    fn waits_for(&self, members: &Members) -> BTreeSet<String> {
        if self.is_deciding || !self.is_named_by_term(members) {
            return BTreeSet::new();
        }
        let is_drained = |site: &String| {
            let view = self.heard.get(site).and_then(|(_, view)| view.as_ref());
            let is_early = planted::has(Planted::StartsBeforeDrain);
            is_early || view.is_some_and(|view| view.term == self.durable.term && view.is_drained)
        };
        let voters = self.voters(members).into_iter();
        voters.filter(|site| !self.durable.deposed.contains(site) && !is_drained(site)).collect()
    }

    fn is_silent(&self, site: &str, now: u64) -> bool {
        now.saturating_sub(self.heard.get(site).map_or(self.since, |(at, _)| *at)) >= SILENT_AFTER_MILLIS
    }

    /// The last answer of a site, unless it has been silent since.
    fn recent_answer(&self, site: &str, now: u64) -> Option<&Option<RoleView>> {
        self.heard.get(site).filter(|_| !self.is_silent(site, now)).map(|(_, view)| view)
    }

    fn recent_view(&self, site: &str, now: u64) -> Option<&RoleView> {
        self.recent_answer(site, now)?.as_ref()
    }
}

#[cfg(test)]
mod tests;
