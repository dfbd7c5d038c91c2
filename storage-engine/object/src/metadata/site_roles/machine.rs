//! The protocol that moves the active role. It is a pure state machine, whose caller saves each state before it shows it.
//!
//! Sites exchange their whole [`Group`], so messages may be lost, repeated or late. A planned switch is a two-phase commit that
//! an active site coordinates. docs/design/failover.md explains why it is safe.
use super::state::{Consent, EndedSwitch, Group, Outage, Role, Switch, Term};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The beginning of an obstacle that no waiting can remove. As the `waits_for` of [`Event::Votes`], it undoes the switch at once.
pub const NEEDS_ACTION: &str = "manual action is needed";

/// An operator's request for a planned switch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The next active site, or `None` for all.
    pub to: Option<String>,
    pub timeout_millis: u64,
    /// The standbys that need not vote.
    pub without: BTreeSet<String>,
    /// Whether synchronous rules may continue without the coordinator afterwards.
    pub is_for_maintenance: bool,
    /// The request is refused in any other term.
    pub from_term: Option<u64>,
}

/// An input of the state machine. Repeating one is harmless.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// Time has passed.
    Tick,
    /// Applies the resource. `is_new` says that the site cannot have had a role before, and `loss` is the time of a data loss
    /// from which it is resyncing, or 0.
    Configure { consent: Consent, is_new: bool, loss: u64 },
    /// A peer has sent its state.
    Hear(Box<Group>),
    /// A peer has answered that it has no such group.
    NoGroupAt(String),
    /// Begins a planned switch that this site coordinates.
    Start(Plan),
    /// These sites are ready for the next step of the switch that each of them names.
    Votes { ready: BTreeMap<String, Switch>, waits_for: Option<String> },
    /// Activates this site, or with `is_shared` all sites, without the `lost` ones.
    Force { lost: BTreeMap<String, Option<u64>>, is_shared: bool, feed_end: Option<String> },
    /// This site decides the conditional writes in this term.
    Settled(Term),
    /// A lost site has delivered its writes. `at` is the time by its own clock. If it names this site, and the
    /// time of its outage, the site is no longer reconciling.
    Returned { site: String, at: u64 },
    /// Records which request of the resource has been started.
    Requested(Option<String>),
}

/// Why a switch cannot start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("another switch is in progress; see `isthmus failover status`")]
    Busy,
    #[error("site {0} is not active, or its peers have not confirmed that; see `isthmus failover status`")]
    NotActive(String),
    #[error("site {0} is not a member of the group; add it with `isthmus failover allow`")]
    NotMember(String),
    #[error("only a standby that stays one can be left out, but not {0}; if it is lost, use `isthmus failover force`")]
    Needed(String),
    #[error("the request is outdated: the group is in term {0}")]
    OtherTerm(u64),
}

impl Group {
    /// Applies an event at the time `now`, in Unix milliseconds.
    ///
    /// # Errors
    /// [`Event::Start`] was refused.
    pub fn step(&mut self, event: Event, now: u64) -> Result<(), Refusal> {
        if self.own_switch().is_some_and(|switch| now >= switch.deadline) {
            let cause = self.waits_for.as_deref().unwrap_or("the replicator did not finish it");
            self.end_switch(Some(format!("its deadline passed: {cause}")), now);
        }
        match event {
            Event::Tick => {}
            Event::Configure { consent, is_new, loss } => self.configure(consent, is_new, loss, now),
            Event::Hear(other) => self.hear(&other, now),
            Event::NoGroupAt(site) => _ = self.unheard.remove(&site),
            Event::Start(plan) => return self.start(plan, now),
            Event::Votes { ready, waits_for } => self.count(&ready, waits_for, now),
            Event::Force { lost, is_shared, feed_end } => self.force(lost, is_shared, feed_end, now),
            Event::Settled(term) => {
                self.is_settled |= term == self.term;
                // An older replicator does not collect, and ends the wait only with this event.
                self.outages.retain(|site, _| *site != self.site || term != self.term);
            }
            Event::Returned { site, at } if site == self.site => {
                self.outages.retain(|of, it| *of != site || it.forced_at != at)
            }
            Event::Returned { site, at } => {
                if let Some(outage) = self.outages.get_mut(&site) {
                    outage.returned_at.get_or_insert(at.max(now));
                }
            }
            Event::Requested(request) => self.requested = request,
        }
        Ok(())
    }

    fn configure(&mut self, consent: Consent, is_new: bool, loss: u64, now: u64) {
        let is_first = self.serial == 0;
        let may_have_forgotten = is_first && !is_new || loss > self.loss;
        if is_first || may_have_forgotten {
            self.serial = self.serial.max(now).max(1);
        }
        if may_have_forgotten {
            self.loss = loss;
            self.unheard.clone_from(&consent.peers);
            self.end_switch(Some("the site has lost data".into()), now);
        }

        self.unheard.retain(|site| consent.peers.contains(site));
        // A resource that is deleted and applied again must not erase what may be missing.
        self.outages.retain(|site, _| consent.peers.is_empty() || consent.peers.contains(site) || *site == self.site);
        self.consent = consent;
    }

    fn hear(&mut self, other: &Group, now: u64) {
        if !self.consent.peers.contains(&other.site) {
            return;
        }
        if other.term > self.term {
            if !self.accepts(&other.term) {
                return;
            }
            self.end_switch(Some("another site changed the roles first".into()), now);
            self.adopt(other.term.clone());
        }

        // The coordinator no longer has the switch that this site holds, so it was undone. But a coordinator that has lost
        // its state cannot know whether it had committed.
        let theirs = other.own_switch();
        let is_undone = |held: &mut Switch| {
            let is_over = other.serial >= held.id && theirs.is_none_or(|switch| switch.id != held.id);
            held.coordinator == other.site && is_over && other.unheard.is_empty()
        };
        self.switch.take_if(is_undone);

        // This site may have voted for the switch before it lost its state, so it must join again before it accepts writes.
        let invitation = theirs.filter(|switch| other.term == self.term && switch.voters.contains(&self.site));
        if invitation.is_none_or(|switch| self.join(switch, now)) {
            self.unheard.remove(&other.site);
        }
    }

    /// Whether this site adopts a greater term.
    fn accepts(&self, term: &Term) -> bool {
        let fences_nothing = term.active.is_none();
        let is_agreed = term.buckets == *self.buckets() || term.buckets == self.consent.buckets;

        // A forced failover does not ask the members, so it can come with other buckets. Ignoring it would leave two active
        // sites for the buckets in both lists.
        let follows_forced_failover = term.takeovers > 0 && term.buckets.overlaps(self.buckets());
        fences_nothing || is_agreed || follows_forced_failover
    }

    /// Takes part in another site's switch, and returns whether it does. Of two rivals, the earlier one wins.
    fn join(&mut self, switch: &Switch, now: u64) -> bool {
        if switch.buckets != *self.buckets() {
            return false;
        }
        let rank = (switch.id, &switch.coordinator);
        if self.own_switch().is_some_and(|own| rank < (own.id, &own.coordinator)) {
            self.end_switch(Some(format!("site {} began a switch first", switch.coordinator)), now);
        }
        let held = self.switch.get_or_insert_with(|| switch.clone());
        let is_joined = (held.id, &held.coordinator) == rank;
        held.is_fenced |= is_joined && switch.is_fenced;
        is_joined
    }

    fn start(&mut self, plan: Plan, now: u64) -> Result<(), Refusal> {
        let Plan { to, timeout_millis, without, is_for_maintenance, from_term } = plan;
        if from_term.is_some_and(|number| number != self.term.number) {
            return Err(Refusal::OtherTerm(self.term.number));
        }

        // A repeated request joins the switch that it has started.
        let mut excused = without.clone();
        excused.extend(is_for_maintenance.then(|| self.site.clone()));
        if let Some(switch) = &self.switch {
            return if switch.to == to && switch.excused == excused { Ok(()) } else { Err(Refusal::Busy) };
        }
        if self.role(now) != Role::Active {
            return Err(Refusal::NotActive(self.site.clone()));
        }

        // Every site that accepts writes before or after the switch must vote.
        let mut voters = self.consent.peers.clone();
        voters.insert(self.site.clone());
        if let Some(site) = to.iter().chain(&without).find(|site| !voters.contains(*site)) {
            return Err(Refusal::NotMember(site.clone()));
        }
        let stays_standby =
            |site: &String| [&self.term.active, &to].iter().all(|it| it.as_ref().is_some_and(|it| it != site));
        if let Some(site) = without.iter().find(|site| !stays_standby(site)) {
            return Err(Refusal::Needed(site.clone()));
        }
        voters.retain(|site| !without.contains(site));

        self.serial = now.max(self.serial + 1);
        self.switch = Some(Switch {
            id: self.serial,
            coordinator: self.site.clone(),
            to,
            voters,
            excused,
            buckets: self.buckets().clone(),
            deadline: now.saturating_add(timeout_millis),
            is_fenced: false,
        });
        Ok(())
    }

    /// Fences after the first unanimous vote, and commits after the second. Activating all sites needs no fence.
    fn count(&mut self, ready: &BTreeMap<String, Switch>, waits_for: Option<String>, now: u64) {
        let Some(switch) = self.own_switch().cloned() else { return };
        if waits_for.as_ref().is_some_and(|why| why.starts_with(NEEDS_ACTION)) {
            return self.end_switch(waits_for, now);
        }
        self.waits_for = waits_for;
        if !switch.voters.iter().all(|site| ready.get(site) == Some(&switch)) {
            return;
        }
        if switch.is_fenced || switch.to.is_none() {
            let term = Term { excused: switch.excused, ..self.next_term(switch.to, now) };
            self.end_switch(None, now);
            self.adopt(term);
        } else {
            self.switch = Some(Switch { is_fenced: true, ..switch });
        }
    }

    fn force(&mut self, lost: BTreeMap<String, Option<u64>>, is_shared: bool, feed_end: Option<String>, now: u64) {
        let next = self.next_term((!is_shared).then(|| self.site.clone()), now);
        let takeovers = next.takeovers.saturating_add(1);
        self.end_switch(Some("a failover was forced".into()), now);
        self.adopt(Term { takeovers, excused: lost.keys().cloned().collect(), lost, ..next });
        self.unheard.clear();
        for outage in self.outages.values_mut().filter(|outage| outage.forced_at == now) {
            outage.feed_end.clone_from(&feed_end);
        }
    }

    fn next_term(&self, active: Option<String>, at: u64) -> Term {
        let number = self.term.number.saturating_add(1);
        Term { takeovers: self.term.takeovers, number, at, active, buckets: self.buckets().clone(), ..Term::default() }
    }

    fn adopt(&mut self, term: Term) {
        self.reconcile_for(&term);
        for (site, since) in term.lost.iter().filter(|(site, _)| self.consent.peers.contains(*site)) {
            // A site that has not returned since an earlier failover still owes its writes from then.
            if self.outages.get(site).is_none_or(|outage| outage.returned_at.is_some()) {
                let outage = Outage { forced_at: term.at, missing_since: *since, ..Outage::default() };
                self.outages.insert(site.clone(), outage);
            }
        }
        self.is_settled = term.active.as_ref() != Some(&self.site);
        self.term = term;
    }

    fn end_switch(&mut self, undone: Option<String>, at: u64) {
        self.waits_for = None;
        if let Some(Switch { id, to, .. }) = self.switch.take().filter(|switch| switch.coordinator == self.site) {
            self.ended = Some(EndedSwitch { id, to, at, undone });
        }
    }
}
