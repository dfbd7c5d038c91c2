//! The part of a group's state that a site saves, but does not exchange with its peers, and what the site concludes from both. Pure.
use super::{Event, Group, Role};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What only this site knows about a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Local {
    /// Whether the site waits after each start until a member or an operator has confirmed its role.
    pub confirms_start: bool,
    /// The members that had a backlog for this site when it came back, and have not delivered it yet.
    pub owing: BTreeSet<String>,
    /// The data loss despite which an operator has let the site list its buckets.
    pub accepted_loss: Option<u64>,
    /// The ID of a switch of this site, and the buckets that it does not wait for.
    pub skipped: (u64, BTreeSet<String>),
}

/// The [`Local`] state of each group.
pub type Locals = BTreeMap<String, Local>;

/// A replicator's change to the [`Local`] states. Repeating one is harmless.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Amendment {
    /// Names all groups whose role needs a confirmation after a start.
    ConfirmStart(BTreeSet<String>),
    /// Says of some sites whether they owe this one a backlog.
    Owing(BTreeMap<String, bool>),
    /// An operator lets the site serve clients with the role and the data that it has.
    Confirm {
        group: String,
    },
    Skip {
        group: String,
        switch: u64,
        buckets: BTreeSet<String>,
    },
}

impl Local {
    /// Applies the part of an amendment that concerns the group `name`, whose state is `own`.
    pub(super) fn amend(&mut self, amendment: &Amendment, name: &str, own: &Group) {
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
            Amendment::Confirm { .. } | Amendment::Skip { .. } => {}
        }
    }

    /// Returns the members whose writes this site knows that it lacks. A forced failover has given up those of the lost sites.
    pub fn awaited(&self, own: &Group) -> Vec<String> {
        self.owing.iter().filter(|site| own.consent.peers.contains(*site) && !own.awaits(site)).cloned().collect()
    }

    /// Whether an event shows that a site which has started was not replaced meanwhile. `own` is the state after the event.
    pub(super) fn is_confirmed_by(&self, event: &Event, own: &Group) -> bool {
        match event {
            Event::Force { .. } => true,
            Event::Hear(_) | Event::NoGroupAt(_) if !self.confirms_start => true,
            // A member that has lost its state cannot speak for a third one.
            Event::Hear(other) => {
                let is_informed = other.unheard.iter().all(|site| *site == own.site);
                own.consent.peers.contains(&other.site) && other.term <= own.term && is_informed
            }
            Event::NoGroupAt(site) => own.consent.peers.iter().all(|peer| peer == site),
            _ => false,
        }
    }
}

/// Returns the state after an event, if it brings a greater term that makes this site a standby. It has no switch, because a
/// vote must be saved first.
pub(super) fn deposed(own: &Group, event: &Event, now: u64) -> Option<Group> {
    let mut next = matches!(event, Event::Hear(other) if other.term > own.term).then(|| own.clone())?;
    next.step(event.clone(), now).ok()?;
    next.switch = None;
    (next.term > own.term && next.role(now) == Role::Standby).then_some(next)
}
