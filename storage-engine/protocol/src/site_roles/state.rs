//! The state of a failover group at one site. It is saved and sent to peers as JSON, and unknown fields are ignored.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::bucket_pattern;

storage_core::word_enum! {
    /// What a site does with the writes of clients.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "snake_case")]
    #[schemars(rename = "SiteRole")]
    pub enum Role {
        /// The site accepts writes.
        #[default]
        Active = "active",
        /// The site hands over to another one, and holds writes until the switch has ended.
        Leaving = "leaving",
        /// The site takes over from another one, and holds writes until the switch has ended.
        Arriving = "arriving",
        /// The site holds writes until its peers have confirmed its role.
        Unconfirmed = "unconfirmed",
        /// The site refuses writes.
        Standby = "standby",
    }
    pub fn name;
    pub const ALL;
}

impl Role {
    /// Whether a balancer should send clients here. Both ends of a switch qualify, so that it always has a backend.
    pub fn takes_clients(self) -> bool {
        self <= Role::Arriving
    }
}

/// The buckets of a group. Each entry is a name, or a prefix followed by `*`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Patterns {
    pub include: BTreeSet<String>,
    pub exclude: BTreeSet<String>,
}

impl Patterns {
    pub fn contains(&self, bucket: &str) -> bool {
        bucket_pattern::selects(&self.include, &self.exclude, bucket)
    }

    /// Whether some bucket name is in both selections.
    pub fn overlaps(&self, other: &Patterns) -> bool {
        self.include.iter().chain(&other.include).any(|entry| self.contains(entry) && other.contains(entry))
    }

    /// Returns the buckets that are in both selections.
    #[must_use]
    pub fn intersection(&self, other: &Patterns) -> Patterns {
        // Two entries either match no common name, or one matches all that the other does.
        let is_in_both =
            |entry: &&String| [self, other].iter().all(|it| bucket_pattern::any_matches(&it.include, entry));
        let include = self.include.union(&other.include).filter(is_in_both).cloned().collect();
        Patterns { include, exclude: &self.exclude | &other.exclude }
    }
}

/// What this site's administrator has agreed to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Consent {
    /// The IDs of the group's other sites. It is empty once the resource is gone.
    pub peers: BTreeSet<String>,
    pub buckets: Patterns,
}

/// A period in which the roles do not change. The greatest term wins, compared field by field.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct FailoverTerm {
    /// The number of forced failovers so far.
    pub takeovers: u32,
    pub number: u64,
    /// When the term began, in Unix milliseconds.
    pub at: u64,
    /// The only site that accepts writes, or `None` if all do.
    pub active: Option<String>,
    pub buckets: Patterns,
    /// The sites for which synchronous rules do not fail.
    pub excused: BTreeSet<String>,
    /// The sites that a forced failover went without, each with the time from which its writes may be missing.
    pub lost: BTreeMap<String, Option<u64>>,
}

/// A planned switch in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Switch {
    /// It increases with each switch of one coordinator.
    pub id: u64,
    pub coordinator: String,
    /// The next active site, or `None` for all.
    pub to: Option<String>,
    /// The sites that must vote, including the coordinator.
    pub voters: BTreeSet<String>,
    pub excused: BTreeSet<String>,
    pub buckets: Patterns,
    /// When the coordinator undoes the switch, in Unix milliseconds.
    pub deadline: u64,
    /// Whether every site but `to` has to stop accepting writes.
    pub is_fenced: bool,
}

/// How the last switch that this site coordinated has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EndedSwitch {
    pub id: u64,
    /// The site that was to become active; absent for all sites.
    pub to: Option<String>,
    /// When it ended, in Unix milliseconds.
    pub at: u64,
    /// Why it was undone; absent if it took effect.
    pub undone: Option<String>,
}

/// A site that a forced failover went without.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outage {
    pub forced_at: u64,
    /// The time from which the site's writes may be missing, if it is known.
    pub missing_since: Option<u64>,
    /// When the site had come back and delivered them.
    pub returned_at: Option<u64>,
    /// The end of the local change feed in hexadecimal, if the failover was forced here.
    pub feed_end: Option<String>,
}

/// Everything that a site knows about a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Group {
    /// The ID of this site.
    pub site: String,
    pub consent: Consent,
    pub term: FailoverTerm,
    /// Whether the active site has taken over the conditional writes in this term.
    pub is_settled: bool,
    /// The switch that this site takes part in. It votes for no other one.
    pub switch: Option<Switch>,
    /// What held up this site's own switch in its last round of votes.
    pub waits_for: Option<String>,
    /// No switch of this site has a greater ID.
    pub serial: u64,
    pub ended: Option<EndedSwitch>,
    /// The peers that must still say what they know, because this site may have forgotten something.
    pub unheard: BTreeSet<String>,
    /// The time of the last data loss that `unheard` accounts for.
    pub loss: u64,
    /// The last outage of each other site.
    pub outages: BTreeMap<String, Outage>,
    /// The resource's request for a switch that has already been started.
    pub requested: Option<String>,
}

impl Group {
    /// Returns the group's buckets. Those of a role stay as they were agreed, so no edit of a resource lifts a fence.
    pub fn buckets(&self) -> &Patterns {
        match &self.switch {
            _ if self.term.active.is_some() => &self.term.buckets,
            Some(switch) => &switch.buckets,
            None => &self.consent.buckets,
        }
    }

    /// Whether the group has, or is about to have, a single active site.
    pub fn has_roles(&self) -> bool {
        self.term.active.is_some() || self.switch.is_some()
    }

    /// Whether the group has any effect. Otherwise it only remembers its term.
    pub fn is_in_use(&self) -> bool {
        self.has_roles() || !self.consent.peers.is_empty()
    }

    /// Returns the switch that this site coordinates.
    pub fn own_switch(&self) -> Option<&Switch> {
        self.switch.as_ref().filter(|switch| switch.coordinator == self.site)
    }

    /// Returns this site's role. The time never decides whether that is [`Role::Active`].
    pub fn role(&self, now: u64) -> Role {
        let fence = self.switch.as_ref().filter(|switch| switch.is_fenced);
        let is_target = fence.is_some_and(|switch| switch.to.as_ref() == Some(&self.site));
        let is_before_deadline = fence.is_some_and(|switch| now < switch.deadline);

        let is_other_site_active = self.term.active.as_ref().is_some_and(|site| *site != self.site);
        if is_other_site_active {
            return if is_target && is_before_deadline { Role::Arriving } else { Role::Standby };
        }

        // A member may know of a term or a vote that this site has forgotten.
        if !self.unheard.is_empty() {
            return Role::Unconfirmed;
        }

        // The fence outlasts the deadline, because the coordinator may have committed.
        let is_fenced_out = fence.is_some() && !is_target;
        if is_fenced_out {
            return if is_before_deadline { Role::Leaving } else { Role::Unconfirmed };
        }
        Role::Active
    }
}
