//! The protocol that moves the active role. It is a pure state machine, whose caller saves each state before it shows it.
//!
//! Sites exchange their whole [`Group`], so messages may be lost, repeated or late. A planned switch is a two-phase commit that
//! an active site coordinates. docs/design/failover.md explains why it is safe.
use super::state::{Consent, EndedSwitch, FailoverTerm, Group, Outage, Role, Switch};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The beginning of the message of an obstacle that no waiting can remove. It is part of the peer protocol and the private API.
const NEEDS_ACTION: &str = "manual action is needed";

/// An obstacle to a switch or to replication, by what removes it. Each variant holds the description of the obstacle.
///
/// Its text form is both the message for the user and what is sent, so only the conversions below know the prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Remedy {
    Waiting(String),
    /// In [`Event::Votes`], this undoes the switch at once.
    ManualAction(String),
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Remedy::Waiting(obstacle) => f.write_str(obstacle),
            Remedy::ManualAction(obstacle) => write!(f, "{NEEDS_ACTION}: {obstacle}"),
        }
    }
}

impl From<String> for Remedy {
    fn from(message: String) -> Self {
        match message.strip_prefix(NEEDS_ACTION) {
            // 0.4.0 omits the colon if it names a site.
            Some(rest) => Remedy::ManualAction(rest.trim_start_matches([':', ' ']).into()),
            None => Remedy::Waiting(message),
        }
    }
}

impl From<Remedy> for String {
    fn from(remedy: Remedy) -> Self {
        remedy.to_string()
    }
}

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
    Votes { ready: BTreeMap<String, Switch>, waits_for: Option<Remedy> },
    /// Activates this site, or with `is_shared` all sites, without the `lost` ones.
    Force { lost: BTreeMap<String, Option<u64>>, is_shared: bool, feed_end: Option<String> },
    /// This site decides the conditional writes in this term.
    Settled(FailoverTerm),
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

/// How a switch ends.
enum Outcome {
    Committed,
    /// The roles stay as they were, for this reason.
    Undone(String),
}

/// Says what a switch is waiting for while no site has named an obstacle, and what to do.
fn awaited_votes(switch: &Switch) -> String {
    let sites = Vec::from_iter(switch.voters.iter().map(String::as_str)).join(", ");
    let question = match &switch.to {
        Some(to) if switch.is_fenced => format!("whether {to} has the last writes"),
        _ => "whether they are ready".to_owned(),
    };
    format!(
        "the sites ({sites}) had not all answered {question}; check each with `isthmus status`, and repeat the switch with \
         a longer timeout"
    )
}

impl Group {
    /// Applies an event at the time `now`, in Unix milliseconds.
    ///
    /// # Errors
    /// [`Event::Start`] was refused.
    pub fn step(&mut self, event: Event, now: u64) -> Result<(), Refusal> {
        let takeovers_before = self.term.takeovers;

        // This comes before every event, so that no vote commits a switch after its deadline.
        self.undo_overdue_switch(now);
        match event {
            Event::Tick => {}
            Event::Configure { consent, is_new, loss } => self.configure(consent, is_new, loss, now),
            Event::Hear(other) => self.hear(&other, now),
            Event::NoGroupAt(site) => _ = self.unheard.remove(&site),
            Event::Start(plan) => self.start(plan, now)?,
            Event::Votes { ready, waits_for } => self.count_votes(&ready, waits_for, now),
            Event::Force { lost, is_shared, feed_end } => self.force(lost, is_shared, feed_end, now),
            Event::Settled(term) => self.settle(&term),
            Event::Returned { site, at } if site == self.site => self.end_reconciling(at),
            Event::Returned { site, at } => self.note_return(&site, at.max(now)),
            Event::Requested(request) => self.requested = request,
        }

        debug_assert!(self.term.takeovers >= takeovers_before, "a site never forgets a forced failover");
        Ok(())
    }

    /// Undoes this site's switch at its deadline. Only the coordinator's clock counts, so the voters keep their fence.
    fn undo_overdue_switch(&mut self, now: u64) {
        let Some(switch) = self.own_switch().filter(|switch| now >= switch.deadline) else { return };
        let cause = self.waits_for.clone().unwrap_or_else(|| awaited_votes(switch));
        self.undo_switch(format!("its deadline passed: {cause}"), now);
    }

    /// Records that this site decides the conditional writes, unless the news is about another term.
    fn settle(&mut self, term: &FailoverTerm) {
        if *term != self.term {
            return;
        }
        self.is_settled = true;

        // An older replicator does not collect, and ends the reconciling only with this event.
        self.outages.remove(&self.site);
    }

    /// Ends this site's reconciling after the failover at `forced_at`. That of a later failover goes on.
    fn end_reconciling(&mut self, forced_at: u64) {
        if self.outages.get(&self.site).is_some_and(|outage| outage.forced_at == forced_at) {
            self.outages.remove(&self.site);
        }
    }

    /// Records that a lost site has delivered its writes. The first time stays, so that the event can be repeated.
    fn note_return(&mut self, site: &str, at: u64) {
        if let Some(outage) = self.outages.get_mut(site) {
            outage.returned_at.get_or_insert(at);
        }
    }

    fn configure(&mut self, consent: Consent, is_new: bool, loss: u64, now: u64) {
        let is_first = self.serial == 0;
        let lacks_earlier_state = is_first && !is_new;
        let has_lost_data = loss > self.loss;
        let may_have_forgotten = lacks_earlier_state || has_lost_data;

        // The serial must cover the switches that this site may have begun and forgotten. Their IDs are earlier times.
        if is_first || may_have_forgotten {
            self.serial = self.serial.max(now).max(1);
        }

        // One answer is not enough: the site may have committed a term that only one member has heard of.
        if may_have_forgotten {
            self.loss = loss;
            self.unheard.clone_from(&consent.peers);
            self.undo_switch("the site has lost data".into(), now);
        }

        // Nobody waits for a removed member. But a resource that is deleted and applied again must not erase what may be missing.
        self.unheard.retain(|site| consent.peers.contains(site));
        let is_resource_deleted = consent.peers.is_empty();
        if !is_resource_deleted {
            self.outages.retain(|site, _| consent.peers.contains(site) || *site == self.site);
        }
        self.consent = consent;
    }

    fn hear(&mut self, other: &Group, now: u64) {
        if !self.consent.peers.contains(&other.site) {
            return;
        }

        // The greatest term wins. A commit also arrives this way.
        if other.term > self.term {
            if !self.accepts(&other.term) {
                return;
            }
            self.undo_switch("another site changed the roles first".into(), now);
            self.adopt(other.term.clone());
        }

        self.switch.take_if(|held| other.has_undone(held));

        // This site may have voted for the switch before it lost its state, so it must join again before it accepts writes.
        if let Some(switch) = other.own_switch() {
            let is_invited = other.term == self.term && switch.voters.contains(&self.site);
            if is_invited && !self.join(switch, now) {
                return;
            }
        }
        self.unheard.remove(&other.site);
    }

    /// Whether this state is that of the coordinator of `switch`, and shows that the switch has ended without a commit.
    fn has_undone(&self, switch: &Switch) -> bool {
        let is_coordinator = switch.coordinator == self.site;
        // A late message can be from before the switch began.
        let has_begun_it = self.serial >= switch.id;
        let still_runs_it = self.own_switch().is_some_and(|own| own.id == switch.id);
        // A coordinator that has lost its state cannot know whether it had committed.
        let knows_outcome = self.unheard.is_empty();
        is_coordinator && has_begun_it && !still_runs_it && knows_outcome
    }

    /// Whether this site adopts a greater term.
    fn accepts(&self, term: &FailoverTerm) -> bool {
        let fences_nothing = term.active.is_none();
        let is_agreed = term.buckets == *self.buckets() || term.buckets == self.consent.buckets;

        // A forced failover does not ask the members, so it can come with other buckets. Ignoring it would leave two active
        // sites for the buckets in both lists.
        let follows_forced_failover = term.takeovers > 0 && term.buckets.overlaps(self.buckets());
        fences_nothing || is_agreed || follows_forced_failover
    }

    /// Takes part in another site's switch, and returns whether it does.
    fn join(&mut self, switch: &Switch, now: u64) -> bool {
        if switch.buckets != *self.buckets() {
            return false;
        }

        // Of two rivals, the earlier one wins.
        let rank = (switch.id, &switch.coordinator);
        if self.own_switch().is_some_and(|own| rank < (own.id, &own.coordinator)) {
            self.undo_switch(format!("site {} began a switch first", switch.coordinator), now);
        }

        // A member joins one switch at a time.
        let held = self.switch.get_or_insert_with(|| switch.clone());
        if (held.id, &held.coordinator) != rank {
            return false;
        }

        // A late message from before the fence must not lift it.
        held.is_fenced |= switch.is_fenced;
        true
    }

    fn start(&mut self, plan: Plan, now: u64) -> Result<(), Refusal> {
        let Plan { to, timeout_millis, without, is_for_maintenance, from_term } = plan;
        if from_term.is_some_and(|number| number != self.term.number) {
            return Err(Refusal::OtherTerm(self.term.number));
        }

        let mut excused = without.clone();
        if is_for_maintenance {
            excused.insert(self.site.clone());
        }

        // A repeated request joins the switch that it has started.
        if let Some(running) = &self.switch {
            let is_repeated = running.to == to && running.excused == excused;
            return if is_repeated { Ok(()) } else { Err(Refusal::Busy) };
        }
        if self.role(now) != Role::Active {
            return Err(Refusal::NotActive(self.site.clone()));
        }
        let voters = self.voters_for(to.as_ref(), &without)?;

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

    /// Returns the sites that must vote for a switch to the site `to`, or with `None` to all sites.
    fn voters_for(&self, to: Option<&String>, without: &BTreeSet<String>) -> Result<BTreeSet<String>, Refusal> {
        let mut members = self.consent.peers.clone();
        members.insert(self.site.clone());
        if let Some(site) = to.into_iter().chain(without).find(|site| !members.contains(*site)) {
            return Err(Refusal::NotMember(site.clone()));
        }

        // Every site that accepts writes before or after the switch must vote.
        for site in without {
            let writes_before = self.term.active.as_ref().is_none_or(|active| active == site);
            let writes_after = to.is_none_or(|active| active == site);
            if writes_before || writes_after {
                return Err(Refusal::Needed(site.clone()));
            }
        }

        let voters = &members - without;
        debug_assert!(voters.contains(&self.site), "the coordinator is active, so it votes");
        Ok(voters)
    }

    /// Fences after the first unanimous vote, and commits after the second.
    fn count_votes(&mut self, ready: &BTreeMap<String, Switch>, waits_for: Option<Remedy>, now: u64) {
        let Some(switch) = self.own_switch().cloned() else { return };
        match waits_for {
            Some(remedy @ Remedy::ManualAction(_)) => return self.undo_switch(remedy.into(), now),
            waits_for => self.waits_for = waits_for.map(String::from),
        }

        // A vote names the switch with its step, so one from before the fence does not count for the commit.
        let is_unanimous = switch.voters.iter().all(|site| ready.get(site) == Some(&switch));
        if !is_unanimous {
            return;
        }

        // Activating all sites stops no writer, so it needs no fence.
        let needs_fence = switch.to.is_some() && !switch.is_fenced;
        if needs_fence {
            self.switch = Some(Switch { is_fenced: true, ..switch });
            return;
        }

        let term = FailoverTerm { excused: switch.excused, ..self.next_term(switch.to, now) };
        self.end_switch(Outcome::Committed, now);
        self.adopt(term);
    }

    fn force(&mut self, lost: BTreeMap<String, Option<u64>>, is_shared: bool, feed_end: Option<String>, now: u64) {
        // One more takeover outranks every term that the lost sites can reach by planned switches.
        let active = if is_shared { None } else { Some(self.site.clone()) };
        let next = self.next_term(active, now);
        let term = FailoverTerm {
            takeovers: next.takeovers.saturating_add(1),
            excused: lost.keys().cloned().collect(),
            lost,
            ..next
        };
        self.undo_switch("a failover was forced".into(), now);
        self.adopt(term);

        // The operator's command stands for the answers of the members.
        self.unheard.clear();

        // The late writes will follow this position in the change feed.
        for outage in self.outages.values_mut().filter(|outage| outage.forced_at == now) {
            outage.feed_end.clone_from(&feed_end);
        }
    }

    fn next_term(&self, active: Option<String>, at: u64) -> FailoverTerm {
        let number = self.term.number.saturating_add(1);
        FailoverTerm {
            takeovers: self.term.takeovers,
            number,
            at,
            active,
            buckets: self.buckets().clone(),
            ..FailoverTerm::default()
        }
    }

    /// Enters a new term, and records an outage for each member that it goes without.
    fn adopt(&mut self, term: FailoverTerm) {
        debug_assert!(self.switch.is_none(), "a switch ends with its term");
        self.reconcile_for(&term);

        for (site, since) in term.lost.iter().filter(|(site, _)| self.consent.peers.contains(*site)) {
            // A site that has not returned since an earlier failover still owes its writes from then.
            if !self.awaits(site) {
                let outage = Outage { forced_at: term.at, missing_since: *since, ..Outage::default() };
                self.outages.insert(site.clone(), outage);
            }
        }

        // Only the site that becomes the single active one has conditional writes to take over.
        self.is_settled = term.active.as_ref() != Some(&self.site);
        self.term = term;
    }

    fn undo_switch(&mut self, reason: String, at: u64) {
        self.end_switch(Outcome::Undone(reason), at);
    }

    /// Leaves the running switch, if there is one. Only its coordinator records the outcome.
    fn end_switch(&mut self, outcome: Outcome, at: u64) {
        self.waits_for = None;
        let Some(Switch { id, to, coordinator, .. }) = self.switch.take() else { return };
        if coordinator != self.site {
            return;
        }

        let undone = match outcome {
            Outcome::Committed => None,
            Outcome::Undone(reason) => Some(reason),
        };
        self.ended = Some(EndedSwitch { id, to, at, undone });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_has_its_released_text() {
        for (remedy, text) in [
            (Remedy::ManualAction("it is suspended".into()), "manual action is needed: it is suspended"),
            (Remedy::Waiting("at fra, it has a backlog".into()), "at fra, it has a backlog"),
        ] {
            assert_eq!(serde_json::to_value(&remedy).unwrap(), text);
            assert_eq!(serde_json::from_value::<Remedy>(text.into()).unwrap(), remedy);
        }

        let at_peer = Remedy::from("manual action is needed at fra, where it is suspended".to_owned());
        assert_eq!(at_peer, Remedy::ManualAction("at fra, where it is suspended".into()));
    }
}
