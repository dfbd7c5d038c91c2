//! The requests and reports of failover groups: which site is active, and how a switch is going.
pub mod late_writes;
mod situation;

pub use late_writes::{LateAction, LateState, LateSummary, LateWrite, LateWrites};
pub use situation::{Action, ActionKind, GroupMember, GroupState, Line, Situation};

use super::{Code, Condition};
use isthmus_support::words::utc;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
pub use storage_protocol::site_roles::Role;
use storage_protocol::site_roles::{EndedSwitch, Group, Plan};

/// The name of the group that commands use unless they are given another.
pub const DEFAULT_GROUP: &str = "site";
pub const DEFAULT_TIMEOUT_MILLIS: u64 = 30_000;
/// How long the return of a lost site is pointed out, unless the roles change first.
const RETURN_NOTED_MILLIS: u64 = 24 * 3_600_000;

/// A request for a planned switch. A site can be named by its ID or by its Peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchRequest {
    pub group: String,
    /// The next active site, or `None` for all.
    pub to: Option<String>,
    pub timeout_millis: u64,
    pub without: BTreeSet<String>,
    pub is_for_maintenance: bool,
    pub from_term: Option<u64>,
    /// The names and patterns of the buckets that the switch does not wait for.
    #[serde(default)]
    pub skipped: BTreeSet<String>,
}

impl SwitchRequest {
    pub fn new(group: &str, to: Option<&str>) -> Self {
        SwitchRequest {
            group: group.into(),
            to: to.map(Into::into),
            timeout_millis: DEFAULT_TIMEOUT_MILLIS,
            without: BTreeSet::new(),
            is_for_maintenance: false,
            from_term: None,
            skipped: BTreeSet::new(),
        }
    }

    /// Returns the request as the store takes it, with site IDs only.
    pub fn plan(&self, id_of: impl Fn(&str) -> String) -> Plan {
        Plan {
            to: self.to.as_deref().map(&id_of),
            timeout_millis: self.timeout_millis,
            without: self.without.iter().map(|site| id_of(site)).collect(),
            is_for_maintenance: self.is_for_maintenance,
            from_term: self.from_term,
        }
    }
}

/// One failover group, as this site sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "FailoverGroupReport")]
pub struct GroupReport {
    pub group: String,
    /// The ID of this site.
    pub site: String,
    /// The role of this site.
    pub role: Role,
    /// The only site that accepts writes; absent if all do.
    pub active_site: Option<String>,
    /// It increases with every change of the roles.
    pub term: u64,
    /// Whether every active site is known to have taken up its role, including the conditional writes.
    pub is_settled: bool,
    /// Whether this site waits after a start until its role is confirmed.
    pub confirms_start: bool,
    /// The IDs of the other members.
    pub peers: Vec<String>,
    /// Whether a site accepts the group's writes, and what to do if not.
    pub situation: Situation,
    /// This site, and then the other members.
    pub members: Vec<GroupMember>,
    /// The members from which nothing is heard.
    pub silent: Vec<String>,
    /// The members that answer, but whose stores are full or read-only.
    pub sick: Vec<String>,
    /// The sites that accept writes to the group's buckets whatever the roles are.
    pub unfenced: Vec<String>,
    /// At a standby, the time until which it has the writes of the active site, in Unix milliseconds; absent if unknown.
    pub received_until: Option<u64>,
    /// The names and patterns of the group's buckets, and of those that it leaves out.
    pub include: Vec<String>,
    pub exclude: Vec<String>,
    /// What the switch in progress is doing.
    pub switch: Option<String>,
    /// The last switch that each member coordinated, the latest first.
    pub ended: Vec<EndedSwitch>,
    /// The sites without which synchronous rules continue until the next switch.
    pub excused: Vec<String>,
    /// The sites that a forced failover went without.
    pub outages: Vec<OutageReport>,
    /// The late writes of those sites that wait for a decision.
    pub late_writes: LateSummary,
    /// What an operator should fix.
    pub problems: Vec<String>,
    /// What an operator should know.
    pub notes: Vec<String>,
    /// The problems and notes that only put another field of this report into words.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<Remark>,
    /// Only in the answer to a forced failover: the commands that hide what the lost sites had sent out of order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub restores: Vec<String>,
}

/// A problem or a note, with the field that has the same facts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FailoverRemark")]
pub struct Remark {
    pub topic: Topic,
    pub message: String,
}

/// What a remark is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "FailoverTopic")]
pub enum Topic {
    /// The `situation`, which is a problem.
    Situation,
    /// One of the `outages`, which has not ended.
    Outage,
    /// The pending `late_writes`.
    LateWrites,
    /// One of the `silent` members.
    SilentMember,
    /// A topic of a later release.
    #[serde(other)]
    Other,
}

/// A site that a forced failover went without. The times are in Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OutageReport {
    pub site: String,
    pub forced_at: u64,
    /// The time from which its writes may have been missing; absent if unknown.
    pub missing_since: Option<u64>,
    /// When it had returned and sent all that it still had.
    pub returned_at: Option<u64>,
    /// Whether this site forced the failover. Other sites cannot tell exactly which writes were late.
    pub is_forced_here: bool,
    /// Whether the site says that it lost data before it returned, so that its unsent writes may be gone.
    pub has_lost_data: bool,
}

impl GroupReport {
    /// Describes a group from this site's state, and from the last states of the peers that answer.
    pub fn new(name: &str, own: &Group, role: Role, others: &[&Group], now: u64) -> Self {
        let all = || others.iter().copied().chain([own]);
        let term = &own.term;
        let has_settled = |site: &String| all().any(|it| it.site == *site && it.term == *term && it.is_settled);
        let mut ended = Vec::from_iter(all().filter_map(|it| it.ended.clone()));
        ended.sort_by_key(|switch| std::cmp::Reverse(switch.at));
        let switch = own.switch.as_ref().map(|switch| {
            let step = if switch.is_fenced { "writes are held" } else { "checking the sites" };
            let waits_for = all().find(|it| it.site == switch.coordinator).and_then(|it| it.waits_for.as_ref());
            let cause = waits_for.map(|cause| format!("; {cause}")).unwrap_or_default();
            format!("switching to {}: {step}{cause}", switch.to.as_deref().unwrap_or("active-active"))
        });
        let outages = own.outages.iter().filter(|(site, _)| **site != own.site).map(|(site, it)| OutageReport {
            site: site.clone(),
            forced_at: it.forced_at,
            missing_since: it.missing_since,
            returned_at: it.returned_at,
            is_forced_here: it.feed_end.is_some(),
            has_lost_data: others.iter().any(|other| {
                other.site == *site
                    && (it.missing_since.unwrap_or(1)..=it.returned_at.unwrap_or(u64::MAX)).contains(&other.loss)
            }),
        });
        let mut report = GroupReport {
            group: name.into(),
            site: own.site.clone(),
            role,
            active_site: term.active.clone(),
            term: term.number,
            is_settled: match &term.active {
                Some(site) => has_settled(site),
                None => term.number == 0 || own.consent.peers.difference(&term.excused).all(has_settled),
            },
            peers: own.consent.peers.iter().cloned().collect(),
            include: own.buckets().include.iter().cloned().collect(),
            exclude: own.buckets().exclude.iter().cloned().collect(),
            switch,
            ended,
            excused: term.excused.iter().cloned().collect(),
            outages: outages.collect(),
            ..GroupReport::default()
        };
        report.explain(own, now);
        report
    }

    fn explain(&mut self, own: &Group, now: u64) {
        if let Some(active) = own.term.active.as_ref().filter(|_| own.consent.peers.is_empty()) {
            // A standby can no longer ask the active site for a switch.
            let mut command = String::from("isthmus failover active-active");
            if *active != own.site {
                command += &format!(" --lost {active}");
            }
            if self.group != DEFAULT_GROUP {
                command += &format!(" --group {}", self.group);
            }
            self.problems
                .push(format!("the role stays although its FailoverGroup or its peers are gone; run `{command}`"));
        }
        for OutageReport { site, missing_since, returned_at, has_lost_data, .. } in &self.outages {
            let since = missing_since.map_or("an unknown time".into(), utc);
            match returned_at {
                None => {
                    let message = format!("what {site} wrote since {since} may be missing until it returns");
                    self.remarks.push(Remark { topic: Topic::Outage, message: message.clone() });
                    self.problems.push(message);
                }
                Some(at) if *at < own.term.at || now.saturating_sub(*at) >= RETURN_NOTED_MILLIS => {}
                Some(_) if *has_lost_data => self
                    .notes
                    .push(format!("{site} has returned after a data loss; what it wrote since {since} may be gone")),
                Some(_) => self
                    .notes
                    .push(format!("{site} has returned after a forced failover; see `isthmus failover late-writes`")),
            }
        }
        if !self.excused.is_empty() {
            self.notes
                .push(format!("until the next switch, synchronous rules continue without {}", self.excused.join(", ")));
        }
        let undone = self.ended.first().filter(|last| last.at > own.term.at).and_then(|last| last.undone.as_ref());
        self.notes.extend(undone.map(|why| format!("the last switch was undone, because {why}")));
    }

    /// Judges the situation, and makes it the first problem if it is one. `members` and `received_until` must be set.
    pub fn advise(&mut self) {
        let is_sick = |it: &GroupMember| matches!(it.obstacle, Some(GroupState::Full | GroupState::ReadOnly));
        let others = || self.members.iter().skip(1);
        self.silent = others().filter(|it| it.line == Line::Lost).map(|it| it.site.clone()).collect();
        self.sick = others().filter(|it| is_sick(it)).map(|it| it.site.clone()).collect();

        self.situation = Situation::of(self);
        if self.situation.is_problem() {
            let advice = self.situation.advice(self);
            self.remarks.push(Remark { topic: Topic::Situation, message: advice.clone() });
            self.problems.insert(0, advice);
        }

        // The situation already describes the connection to the active site.
        for GroupMember { site, line, .. } in self.members.iter().filter(|it| it.site != self.situation.site) {
            let what = match line {
                Line::Connected => continue,
                Line::Incoming | Line::Relayed => "is running, but this site cannot connect to it",
                Line::Outgoing => "answers, but cannot connect to this site",
                Line::Lost => "is unreachable",
            };
            let message = format!("{site} {what}");
            if *line == Line::Lost {
                self.remarks.push(Remark { topic: Topic::SilentMember, message: message.clone() });
            }
            self.notes.push(message);
        }
    }

    /// Returns the topic of a problem or a note, if another field has its facts.
    pub fn topic_of(&self, message: &str) -> Option<Topic> {
        self.remarks.iter().find(|remark| remark.message == message).map(|remark| remark.topic)
    }

    pub fn member(&self, site: &str) -> Option<&GroupMember> {
        self.members.iter().find(|member| member.site == site)
    }

    /// Whether nothing is known that would keep a member from accepting writes as the active site.
    pub fn is_usable(&self, site: &str) -> bool {
        self.member(site).is_none_or(GroupMember::is_usable)
    }

    pub fn has_bucket(&self, bucket: &str) -> bool {
        storage_core::bucket_pattern::selects(&self.include, &self.exclude, bucket)
    }

    /// Says in one line which site accepts writes.
    pub fn summary(&self) -> String {
        let roles: String = match (self.role, &self.active_site) {
            (Role::Active, _) if self.situation.is_problem() && !self.situation.is_writable => {
                "no site is known to accept writes".into()
            }
            (Role::Active, None) => "all sites are active".into(),
            (Role::Active, Some(site)) if !self.unfenced.is_empty() => {
                format!("{site} is active, but clients can also write at {}", self.unfenced.join(", "))
            }
            (Role::Active, Some(site)) => format!("{site} is active, and the other sites are standbys"),
            (Role::Standby, Some(site)) if !self.is_usable(site) => "no site is known to accept writes".into(),
            (Role::Standby, Some(site)) => format!("{site} is active, and this site is a standby"),
            (Role::Leaving | Role::Arriving, _) => "the roles are being switched".into(),
            _ => "this site's role is not confirmed".into(),
        };
        format!("group {}: {roles} (term {})", self.group, self.term)
    }

    /// Returns how a switch has ended, once it was undone or its new roles are in effect.
    pub fn outcome(&self, id: u64) -> Option<&EndedSwitch> {
        self.ended.iter().find(|switch| switch.id == id && (switch.undone.is_some() || self.is_settled))
    }

    /// Returns the conditions that degrade the site.
    pub fn conditions(&self) -> Vec<Condition> {
        let resource = format!("FailoverGroup/{}", self.group);
        let messages = self.problems.iter().map(|problem| format!("failover group {}: {problem}", self.group));
        messages.map(|message| Condition::new(&resource, Code::FailoverProblem, message)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_that_returned_empty_is_not_said_to_have_delivered() {
        let mut own = Group::default();
        let outage = own.outages.entry("fra".into()).or_default();
        (outage.missing_since, outage.returned_at) = (Some(10), Some(30));
        for (loss, has_lost_data) in [(0, false), (5, false), (20, true), (40, false)] {
            let fra = Group { site: "fra".into(), loss, ..Group::default() };
            assert_eq!(
                GroupReport::new("site", &own, Role::Active, &[&fra], 50).outages[0].has_lost_data,
                has_lost_data
            );
        }
    }
}
