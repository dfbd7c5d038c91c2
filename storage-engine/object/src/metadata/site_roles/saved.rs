//! What a store has in memory about one group, and the role that follows from it.
//!
//! A forced failover does not need the site that it replaces. A site that was away for long enough therefore *doubts* its saved
//! role, until the members have shown that they know no later term.
use super::{Group, Local, Role, Switch};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a store that has just started waits to hear whether it was replaced by force. It then trusts its saved role,
/// because it may be the only survivor, unless it [needs a confirmation](Local::needs_confirmation).
const START_GRACE: Duration = Duration::from_secs(4);
/// How long a primary's confirmation is valid for its successor.
const HANDOVER_MILLIS_MAX: u64 = 30_000;
/// How long after a pause a message may still be one that has waited in a socket since before it.
pub(super) const STALE_MESSAGES_MAX: Duration = Duration::from_secs(15);

/// Why a site may have been replaced without its knowledge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Absence {
    /// The store has started.
    Start,
    /// The store has started, moments after a primary with a confirmed role handed over to it.
    Handover,
    /// The process did not run for a while. The number identifies the pause.
    Pause(u64),
}

/// A role that has not been confirmed since an absence.
#[derive(Debug)]
struct Doubt {
    absence: Absence,
    since: Instant,
    /// The members that have shown since then that they know no later term.
    witnesses: BTreeSet<String>,
}

impl Doubt {
    fn after(absence: Absence) -> Doubt {
        Doubt { absence, since: Instant::now(), witnesses: BTreeSet::new() }
    }

    /// Whether any message that arrives now was sent after the absence.
    fn trusts_any_message(&self) -> bool {
        !matches!(self.absence, Absence::Pause(_)) || self.since.elapsed() >= STALE_MESSAGES_MAX
    }
}

/// Whether a write that has been committed may be acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Acknowledgement {
    Allowed,
    /// The site may have been replaced.
    Held,
    /// The site has been replaced.
    Refused,
}

/// A group whose state is on the drives.
#[derive(Default)]
pub(super) struct Saved {
    pub group: Group,
    pub local: Local,
    /// The local state as the drives have it. A change applies before it is saved.
    pub local_on_drives: Local,
    /// The last state that made this site a standby. It applies before it is saved, because the drives may take no writes.
    pub deposed: Option<Group>,
    doubt: Option<Doubt>,
    /// When a switch last asked to delay each write, and by how much.
    pub throttle: Option<(Instant, Duration)>,
    /// The buckets that have lagged during a switch, each with the deadline of that switch.
    pub lagging: BTreeMap<String, u64>,
}

impl Saved {
    /// Creates the state of a store that has just read it. `now` is in Unix milliseconds.
    pub fn loaded(group: Group, local_on_drives: Local, now: u64) -> Saved {
        // A confirmation is passed on only once, so the next save removes it.
        let mut local = local_on_drives.clone();
        let is_handed_over = local.handed_over_at.take().is_some_and(|at| now.abs_diff(at) <= HANDOVER_MILLIS_MAX);

        let absence = if is_handed_over { Absence::Handover } else { Absence::Start };
        Saved { group, local, local_on_drives, doubt: Some(Doubt::after(absence)), ..Saved::default() }
    }

    /// Returns the state that decides the role.
    pub fn in_force(&self) -> &Group {
        self.deposed.as_ref().filter(|deposed| deposed.term > self.group.term).unwrap_or(&self.group)
    }

    /// Whether the role applies to a bucket.
    pub fn covers(&self, bucket: &str) -> bool {
        let is_consented = self.local.consented.as_ref().is_none_or(|buckets| buckets.contains(bucket));
        is_consented && self.in_force().buckets().contains(bucket)
    }

    pub fn role(&self, now: u64) -> Role {
        let has_members = !self.group.consent.peers.is_empty();
        match self.in_force().role(now) {
            Role::Active if has_members && self.is_in_doubt() => Role::Unconfirmed,
            Role::Active if self.group.is_reconciling() => Role::Unconfirmed,
            role => role,
        }
    }

    /// Decides on a write that was admitted earlier. A planned switch waits for such a write, so its fence does not count.
    pub fn acknowledgement(&self) -> Acknowledgement {
        if self.in_force().role(0) == Role::Standby {
            Acknowledgement::Refused
        } else if self.pause().is_some() && !self.group.consent.peers.is_empty() {
            Acknowledgement::Held
        } else {
            Acknowledgement::Allowed
        }
    }

    /// Whether the site knows that it lacks writes, or cannot rule that out.
    pub fn is_behind(&self) -> bool {
        let lacks_backlog = !self.local.awaited(&self.group).is_empty();
        let may_be_replaced = self.confirms_start() && self.doubts_active_role();
        lacks_backlog || may_be_replaced || self.in_force().is_reconciling()
    }

    /// Whether a switch to this site has turned the clients away from another one, whose last writes may not be here yet.
    pub fn awaits_last_writes(&self, now: u64) -> bool {
        let own = self.in_force();
        let was_only_writer = own.term.active.as_ref() == Some(&own.site);
        let is_arriving =
            |switch: &Switch| switch.is_fenced && switch.to.as_ref() == Some(&own.site) && now < switch.deadline;
        !was_only_writer && own.switch.as_ref().is_some_and(is_arriving)
    }

    /// Whether the site is reconciling, or was absent and may have been replaced meanwhile.
    pub fn may_show_late_writes(&self) -> bool {
        self.in_force().is_reconciling() || self.group.has_roles() && self.doubts_active_role()
    }

    /// Returns the local state as a replicator gets it.
    pub fn shown_local(&self) -> Local {
        Local { pause: self.pause(), confirms_start: self.confirms_start(), ..self.local.clone() }
    }

    pub fn confirms_start(&self) -> bool {
        self.local.needs_confirmation(&self.group)
    }

    /// Whether a primary that hands over now has a confirmation to pass on.
    pub fn has_confirmation(&self) -> bool {
        self.confirms_start() && !self.is_in_doubt()
    }

    /// Begins to doubt the role after a pause that ended at `now`, in Unix milliseconds.
    pub fn wake(&mut self, now: u64) {
        if self.confirms_start() {
            // The answers that followed an earlier pause say nothing about this one.
            let id = self.pause().map_or(now, |earlier| now.max(earlier + 1));
            self.doubt = Some(Doubt::after(Absence::Pause(id)));
        }
    }

    /// Counts a member's message of unknown age, which has no later term.
    pub fn hear(&mut self, site: String) {
        if self.doubt.as_ref().is_some_and(Doubt::trusts_any_message) {
            self.add_witness(site);
        }
    }

    /// Counts a member's answer to a request that was sent after the pause `id`.
    pub fn hear_after_pause(&mut self, site: &str, id: u64) {
        if self.pause() == Some(id) {
            self.add_witness(site.to_owned());
        }
    }

    /// Ends the doubt because a switch has made this site active, unless that news may be from before a pause.
    pub fn appoint(&mut self) {
        self.doubt.take_if(|doubt| doubt.trusts_any_message());
    }

    /// Ends the doubt on an operator's command.
    pub fn confirm(&mut self) {
        self.doubt = None;
    }

    /// Forgets a doubt that has run out. Otherwise turning confirmed starts on would revive it, and stop a site that serves.
    pub fn forget_expired_doubt(&mut self) {
        if !self.is_in_doubt() {
            self.doubt = None;
        }
    }

    fn add_witness(&mut self, site: String) {
        let Some(doubt) = &mut self.doubt else { return };
        doubt.witnesses.insert(site);
        if self.local.is_confirmed_by(&doubt.witnesses, &self.group) {
            self.doubt = None;
        }
    }

    fn is_in_doubt(&self) -> bool {
        let Some(doubt) = &self.doubt else { return false };
        let needs_confirmation = self.confirms_start() && doubt.absence != Absence::Handover;
        needs_confirmation || doubt.since.elapsed() < START_GRACE
    }

    fn doubts_active_role(&self) -> bool {
        self.is_in_doubt() && self.role(0) == Role::Unconfirmed
    }

    /// Returns the pause since which the role has not been confirmed.
    fn pause(&self) -> Option<u64> {
        match self.doubt.as_ref()?.absence {
            Absence::Pause(id) if self.is_in_doubt() => Some(id),
            _ => None,
        }
    }
}
