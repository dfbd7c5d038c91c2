//! The part of a group's state that a site saves, but does not exchange with its peers, and what the site concludes from both. Pure.
use super::{Event, Group, Incidents, Patterns, Role};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What only this site knows about a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Local {
    /// Whether the role needs a confirmation even while all sites are active. See [`Local::needs_confirmation`].
    pub confirms_start: bool,
    /// The members that had a backlog for this site when it came back, and have not delivered it yet.
    pub owing: BTreeSet<String>,
    /// The data loss despite which a store of release 0.4.0 lists its buckets. This release goes by its gaps.
    pub accepted_loss: Option<u64>,
    /// The ID of a switch of this site, and the buckets that it does not wait for.
    pub skipped: (u64, BTreeSet<String>),
    /// The buckets that this site had agreed to, if a forced failover has brought a term with others. The role applies only to
    /// the buckets in both lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consented: Option<Patterns>,
    /// When a primary whose role was confirmed handed over to another node, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handed_over_at: Option<u64>,
    /// Since when this site has been the only active one, if that began in an earlier term, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub active_since: Option<u64>,
    /// When the term began that release 0.4.0 has left, in Unix milliseconds. The versions of the outages until then have no
    /// successions. It is `None` while the group is still as that release has left it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inherited_term_at: Option<u64>,
    /// Identifies the pause since which the role has not been confirmed. Replicators get it, but it is never saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<u64>,
    /// This site's copy of the group's incidents. The role machine does not read it, and the replicators exchange it.
    #[serde(skip_serializing_if = "Incidents::is_empty")]
    pub incidents: Incidents,
    #[serde(skip_serializing_if = "Joined::is_empty")]
    pub joined: Joined,
}

/// The membership that follows from site replication, and that no FailoverGroup of this site states.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Joined {
    /// The IDs of the members that this site's resource does not list.
    pub members: BTreeSet<String>,
    /// Whether this site is such a member itself. It then keeps the group without a resource, even while all sites are active.
    pub is_invited: bool,
}

impl Joined {
    fn is_empty(&self) -> bool {
        *self == Joined::default()
    }
}

/// The [`Local`] state of each group.
pub type Locals = BTreeMap<String, Local>;

/// A replicator's change to the [`Local`] states. Repeating one is harmless.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Amendment {
    /// Names all groups whose role needs a confirmation after a start even while all sites are active.
    ConfirmStart(BTreeSet<String>),
    /// Says of some sites whether they owe this one a backlog.
    Owing(BTreeMap<String, bool>),
    /// An operator lets the site serve clients with the role and the data that it has.
    Confirm { group: String },
    /// Names the buckets that a switch does not wait for.
    Skip { group: String, switch: u64, buckets: BTreeSet<String> },
    /// Delays each write for the next few seconds, so that the links catch up before a switch. It is not saved.
    Throttle { group: String, delay: Duration },
    /// Stops the writes to those of these buckets whose class is strict, until the running switch ends. It is not saved.
    Hold { group: String, buckets: BTreeSet<String> },
    /// A member has answered a request that was sent after this [`Local::pause`], and knows no later term. It is not saved.
    Answered { group: String, site: String, pause: u64 },
    /// Merges what a peer or an operator has said about late writes, unless the result would be too large.
    Incidents { group: String, incidents: Incidents },
    /// Replaces the record of the members that have joined without a resource.
    Joined { group: String, joined: Joined },
}

impl Local {
    /// Applies the part of an amendment that concerns the group `name`, whose state is `own`.
    pub fn amend(&mut self, amendment: &Amendment, name: &str, own: &Group) {
        match amendment {
            Amendment::ConfirmStart(groups) => self.confirms_start = groups.contains(name),
            Amendment::Owing(sites) => {
                let owes = |site: &&String| sites.get(*site).copied().unwrap_or(self.owing.contains(*site));
                self.owing = own.consent.peers.iter().filter(owes).cloned().collect();
            }
            Amendment::Confirm { group } if group == name => {
                self.owing.clear();
                self.accepted_loss = Some(own.loss);
            }
            Amendment::Skip { group, switch, buckets } if group == name => self.skipped = (*switch, buckets.clone()),
            Amendment::Incidents { group, incidents } if group == name => {
                let mut merged = self.incidents.clone();
                merged.merge(incidents);
                if merged.fits() {
                    self.incidents = merged;
                }
            }
            Amendment::Joined { group, joined } if group == name => self.joined.clone_from(joined),
            _ => {}
        }
    }

    /// Whether the site waits after each start or long pause until the members or an operator have confirmed its role. No
    /// setting turns that off while the group has a single active site.
    pub fn needs_confirmation(&self, own: &Group) -> bool {
        self.confirms_start || own.has_roles()
    }

    /// Keeps a term that was forced elsewhere from fencing buckets to which this site has not consented.
    pub fn limit_to_consent(&mut self, before: &Group, next: &Group) {
        if *next.buckets() == next.consent.buckets {
            self.consented = None;
        } else if next.buckets() != before.buckets() {
            self.consented.get_or_insert_with(|| before.buckets().clone());
        }
    }

    /// Remembers since when this site has been the only active one, across the terms in which it goes on without a standby.
    /// The first call also notes the inherited term.
    pub fn note_term(&mut self, before: &Group, next: &Group) {
        self.inherited_term_at.get_or_insert(before.term.at);
        if next.term == before.term {
            return;
        }
        let is_active = |own: &Group| own.term.active.as_ref() == Some(&own.site);
        let has_missed_no_term = next.term.number == before.term.number + 1;
        let stays_active = is_active(before) && is_active(next) && has_missed_no_term;
        self.active_since = stays_active.then(|| self.active_since.unwrap_or(before.term.at));
    }

    /// Returns the members whose writes this site knows that it lacks. A forced failover has given up those of the lost sites.
    pub fn awaited(&self, own: &Group) -> Vec<String> {
        // A lost site that returns as a standby has no other writes.
        let is_given_up =
            |site: &str| own.awaits(site) || own.term.active.is_some() && own.term.lost.contains_key(site);
        self.owing.iter().filter(|site| own.consent.peers.contains(*site) && !is_given_up(site)).cloned().collect()
    }

    /// Whether a site that was absent was not replaced meanwhile, now that it has `heard` these sites. Any member can have
    /// forced a failover without the knowledge of the others, except one that a failover has already gone without.
    pub fn is_confirmed_by(&self, heard: &BTreeSet<String>, own: &Group) -> bool {
        if !self.needs_confirmation(own) {
            return true;
        }

        let members = &own.consent.peers;
        let has_heard_a_member = !heard.is_disjoint(members);
        let is_accounted_for = |site: &String| heard.contains(site) || own.awaits(site);
        has_heard_a_member && members.iter().all(is_accounted_for)
    }
}

/// Returns the site of which an event shows that it knows no greater term. `own` is the state after the event.
pub fn witness(event: Event, own: &Group) -> Option<String> {
    match event {
        Event::Hear(other) if other.term <= own.term => Some(other.site),
        Event::NoGroupAt(site) => Some(site),
        _ => None,
    }
}

/// Returns the state after an event, if it brings a greater term that makes this site a standby. It has no switch, because a
/// vote must be saved first.
pub fn deposed(own: &Group, event: &Event, now: u64) -> Option<Group> {
    let brings_greater_term = matches!(event, Event::Hear(other) if other.term > own.term);
    if !brings_greater_term {
        return None;
    }

    let mut next = own.clone();
    next.step(event.clone(), now).ok()?;
    next.switch = None;

    let has_adopted_it = next.term > own.term;
    (has_adopted_it && next.role(now) == Role::Standby).then_some(next)
}

/// Whether a step shows that `site` has delivered its backlog: it has returned, or has voted for a switch to this site.
pub fn has_delivered(site: &str, before: &Group, next: &Group) -> bool {
    let has_returned = before.awaits(site) && !next.awaits(site);

    // A site gives its last vote only once the target has all its writes. A forced failover asks for no votes.
    let has_voted = before.switch.as_ref().is_some_and(|it| it.is_fenced && it.voters.contains(site));
    let is_committed = next.term > before.term && next.term.takeovers == before.term.takeovers;
    let is_target = next.term.active.as_ref() == Some(&next.site);
    has_returned || (has_voted && is_committed && is_target)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_times_of_earlier_terms_are_read_and_written() {
        let golden = concat!(
            r#"{"confirms_start":false,"owing":[],"accepted_loss":null,"skipped":[0,[]],"#,
            r#""active_since":7,"inherited_term_at":5}"#
        );
        let local: Local = serde_json::from_str(golden).unwrap();
        assert_eq!((local.active_since, local.inherited_term_at), (Some(7), Some(5)));
        assert_eq!(serde_json::to_string(&local).unwrap(), golden);
    }
}
