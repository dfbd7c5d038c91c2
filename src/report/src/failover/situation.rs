//! Decides whether a failover group has a site that accepts writes, and what an operator can do if not. Pure.
//!
//! `failover status`, the console and the alert all show this one [`Situation`].
use super::{DEFAULT_GROUP, GroupReport};
use isthmus_support::words::utc;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of a group, or of the site that should accept its writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "FailoverState")]
pub enum GroupState {
    /// The site accepts writes.
    Writable,
    /// A planned switch is running.
    Switching,
    /// The site has started, and resumes its role within seconds.
    Starting,
    /// No member hears from the site.
    Lost,
    /// This site cannot connect to the active site, which is still running.
    Unreachable,
    /// The active site cannot connect to this standby.
    NotReplicating,
    /// The site has lost data, and fetches it from its peers.
    Resyncing,
    /// The site is behind its peers.
    CatchingUp,
    /// The site's drives are full.
    Full,
    /// The site's store is down, or can only read.
    ReadOnly,
    /// A synchronous rule cannot reach enough peers.
    NoSynchronousPeer,
    /// The site waits for other members to confirm its role.
    Unconfirmed,
    /// The site has woken from a pause, and waits for other members to confirm its role.
    Paused,
    /// The site is taking in the outcome of a forced failover.
    Reconciling,
    /// The members have different buckets in the group, and therefore do not agree on the roles.
    MembersDiffer,
    /// The state cannot be determined.
    #[default]
    #[serde(other)]
    Unknown,
}

/// In which directions this site and a member can connect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "FailoverLine")]
pub enum Line {
    /// Each can connect to the other.
    Connected,
    /// Only the member can connect.
    Incoming,
    /// Only this site can connect.
    Outgoing,
    /// Neither can connect, but a third member hears from it.
    Relayed,
    /// No member that answers hears from it.
    #[default]
    Lost,
}

impl Line {
    /// Whether the member answers this site's requests.
    pub fn answers(self) -> bool {
        matches!(self, Line::Connected | Line::Outgoing)
    }
}

/// One member of a group, as this site sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "FailoverMember")]
pub struct GroupMember {
    pub site: String,
    pub line: Line,
    /// Why it would turn clients away even as the active site.
    pub obstacle: Option<GroupState>,
    /// When this site noticed that it is lost, in Unix milliseconds.
    pub silent_since: Option<u64>,
    /// Whether it confirms its role after a start or a pause; absent if unknown.
    pub confirms_start: Option<bool>,
    /// The members that it must hear from, because it has lost its state or the outcome of a switch.
    pub awaits: Vec<String>,
}

impl GroupMember {
    /// Whether the member runs, and would accept writes as the active site.
    pub fn is_usable(&self) -> bool {
        self.line != Line::Lost && self.obstacle.is_none()
    }
}

/// A subcommand of `isthmus failover`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "FailoverActionKind")]
pub enum ActionKind {
    Switch,
    Force,
    Confirm,
}

/// A command that gives the group a site which accepts writes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FailoverAction")]
pub struct Action {
    pub kind: ActionKind,
    /// The site at which to run it.
    pub at: String,
    /// The target of a switch.
    pub to: Option<String>,
    /// The standbys that a switch leaves out.
    pub without: Vec<String>,
    /// The sites that a forced failover goes without.
    pub lost: Vec<String>,
    /// What the operator must decide first, or what the command achieves.
    pub condition: String,
    pub command: String,
}

/// Whether a group has a site that accepts writes, and what to do if not.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "FailoverSituation")]
pub struct Situation {
    pub state: GroupState,
    /// The site that the state is about: the active site or, if all are active, this one.
    pub site: String,
    /// Whether some site is known to accept the group's writes.
    pub is_writable: bool,
    /// When this site noticed that the active site is lost, in Unix milliseconds.
    pub since: Option<u64>,
    /// Describes the state; empty if nothing is wrong.
    pub message: String,
    /// The command that helps now; absent if only waiting or a repair does.
    pub action: Option<Action>,
}

impl Situation {
    /// Judges a report whose `members` are set.
    pub fn of(report: &GroupReport) -> Situation {
        let Some(own) = report.members.first() else { return Situation::default() };
        if own.obstacle == Some(GroupState::Unknown) {
            return Situation::default();
        }

        // An active site that was taken out of the group is as good as lost, unless the whole group is gone.
        let removed;
        let writer = match &report.active_site {
            None => own,
            Some(site) => match report.member(site) {
                Some(member) => member,
                None if report.peers.is_empty() => return Situation::default(),
                None => {
                    removed = GroupMember { site: site.clone(), ..GroupMember::default() };
                    &removed
                }
            },
        };

        let view = View { report, own, writer };
        let state = view.state();
        let action = view.action(state);
        let message = view.message(state, action.is_some());
        let since = writer.silent_since;
        Situation { state, site: writer.site.clone(), is_writable: view.is_writable(), since, message, action }
    }

    /// Whether an operator has to look at the state.
    pub fn is_problem(&self) -> bool {
        use GroupState::{Starting, Switching, Unknown, Writable};
        !matches!(self.state, Writable | Switching | Starting | Unknown)
    }

    /// Describes the state and its action in the words of the site that `report` is from.
    pub(super) fn advice(&self, report: &GroupReport) -> String {
        let message = &self.message;
        let Some(Action { at, lost, condition, command, .. }) = &self.action else { return message.clone() };
        if *at != report.site {
            return format!("{message}. {condition}, run at {at}: `{command}`");
        }

        let cost = match report.received_until {
            _ if !lost.contains(&self.site) => String::new(),
            Some(until) => format!(" A forced failover may lose what it wrote since {}.", utc(until)),
            None => " It is unknown which of its writes a forced failover would lose.".into(),
        };
        format!("{message}.{cost} {condition}, run `{command}`")
    }
}

/// A group, with this site and the one that should accept writes. If all sites are active, they are the same.
struct View<'a> {
    report: &'a GroupReport,
    own: &'a GroupMember,
    writer: &'a GroupMember,
}

impl View<'_> {
    fn is_writable(&self) -> bool {
        match self.report.active_site {
            Some(_) => self.writer.is_usable(),
            None => self.report.members.iter().any(GroupMember::is_usable),
        }
    }

    fn state(&self) -> GroupState {
        use GroupState::{CatchingUp, Full, NoSynchronousPeer, ReadOnly, Resyncing};
        if self.writer.line == Line::Lost {
            return GroupState::Lost;
        }

        // While all sites are active, clients simply go to another one, and the site's status reports its store.
        let is_about_store = |state| matches!(state, Resyncing | CatchingUp | Full | ReadOnly | NoSynchronousPeer);
        if let Some(obstacle) = self.writer.obstacle
            && !(is_about_store(obstacle) && self.is_writable())
        {
            return obstacle;
        }

        match self.writer.line {
            Line::Incoming | Line::Relayed => GroupState::Unreachable,
            Line::Outgoing => GroupState::NotReplicating,
            _ if self.report.switch.is_some() => GroupState::Switching,
            _ => GroupState::Writable,
        }
    }

    fn action(&self, state: GroupState) -> Option<Action> {
        let (own, writer) = (self.own, self.writer);
        match state {
            GroupState::Lost => {
                // A site that cannot write is no better than the lost one.
                let survivor = self.successor().unwrap_or(own);
                Some(self.force_at(survivor, "If it is lost, and not just cut off from this site"))
            }
            GroupState::ReadOnly => Some(self.force_at(self.successor()?, "If it cannot be repaired")),
            GroupState::Unreachable => self.switch("If clients cannot reach it either"),
            GroupState::Resyncing | GroupState::CatchingUp | GroupState::Full => {
                self.switch("To move the clients without losing a write")
            }
            GroupState::NoSynchronousPeer => {
                let has_silent_member = self.report.members.iter().any(|member| member.line == Line::Lost);
                has_silent_member.then(|| self.force_at(writer, "To accept writes without the silent members"))
            }
            // No operator can stand in for a member that may know a later term. Only a new term makes that irrelevant.
            GroupState::Unconfirmed if !writer.awaits.is_empty() => {
                let is_silent = |site: &String| self.report.member(site).is_none_or(|it| it.line == Line::Lost);
                writer.awaits.iter().any(is_silent).then(|| self.force_at(writer, "If the silent members are lost"))
            }
            GroupState::Unconfirmed | GroupState::Paused => {
                Some(self.command(ActionKind::Confirm, writer, "If no failover was forced elsewhere", "confirm"))
            }
            _ => None,
        }
    }

    /// Returns a standby that could take the clients, preferably this site.
    fn successor(&self) -> Option<&GroupMember> {
        let mut standbys = self.report.members.iter().filter(|member| member.site != self.writer.site);
        standbys.find(|member| member.line == Line::Connected && member.obstacle.is_none())
    }

    /// Lists the standbys whose connection state satisfies `holds`.
    fn standbys_where(&self, holds: impl Fn(Line) -> bool) -> Vec<String> {
        let standbys = self.report.members.iter().filter(|member| member.site != self.writer.site);
        standbys.filter(|member| holds(member.line)).map(|member| member.site.clone()).collect()
    }

    fn switch(&self, condition: &str) -> Option<Action> {
        // The active site coordinates the switch and sends its last writes, so it must be able to connect.
        let can_connect = matches!(self.writer.line, Line::Connected | Line::Incoming);
        if !can_connect || self.report.switch.is_some() {
            return None;
        }

        let to = self.successor()?.site.clone();
        let without = self.standbys_where(|line| !line.answers());
        let arguments = format!("switch {to}{}", options("--without", &without));
        Some(Action { to: Some(to), without, ..self.command(ActionKind::Switch, self.own, condition, &arguments) })
    }

    /// Returns the forced failover that activates `survivor`. It has to name every member that does not answer.
    fn force_at(&self, survivor: &GroupMember, condition: &str) -> Action {
        let mut lost = self.standbys_where(|line| !line.answers());
        if survivor.site != self.writer.site {
            lost.push(self.writer.site.clone());
        }
        lost.sort();

        let arguments = format!("force{}", options("--lost", &lost));
        Action { lost, ..self.command(ActionKind::Force, survivor, condition, &arguments) }
    }

    fn command(&self, kind: ActionKind, at: &GroupMember, condition: &str, arguments: &str) -> Action {
        let name = &self.report.group;
        let group = if name == DEFAULT_GROUP { String::new() } else { format!(" --group {name}") };
        Action {
            kind,
            at: at.site.clone(),
            to: None,
            without: Vec::new(),
            lost: Vec::new(),
            condition: condition.into(),
            command: format!("isthmus failover {arguments}{group}"),
        }
    }

    fn message(&self, state: GroupState, has_action: bool) -> String {
        let site = &self.writer.site;
        let is_here = *site == self.own.site;
        let subject = if is_here { "this site".to_owned() } else { format!("the active site {site}") };

        let what = match state {
            GroupState::Writable | GroupState::Switching | GroupState::Unknown => return String::new(),
            GroupState::Starting => "has started, and resumes its role within seconds".into(),
            GroupState::Lost => "is unreachable".into(),
            GroupState::Unreachable => {
                "is running, but this site cannot connect to it; repair that connection".to_owned()
            }
            GroupState::NotReplicating => format!(
                "accepts writes, but cannot connect to this site, so they do not arrive; repair that connection, or stop \
                 {site} to allow a forced failover"
            ),
            GroupState::Resyncing => "has lost data, and takes no clients until its resync ends".into(),
            GroupState::CatchingUp => "takes no clients until it has caught up with its peers".into(),
            GroupState::Full => "is full".into(),
            GroupState::ReadOnly => "is read-only, or its store is down".into(),
            GroupState::NoSynchronousPeer => "refuses writes, because a synchronous rule lacks peers".into(),
            GroupState::Unconfirmed if !self.writer.awaits.is_empty() => {
                format!("accepts no writes until it has heard from {}", self.writer.awaits.join(", "))
            }
            GroupState::Unconfirmed => "has restarted, and takes no clients until all members answer".into(),
            GroupState::Paused => "has woken from a pause, and takes no clients until all members answer".into(),
            GroupState::Reconciling => "takes no clients until it has caught up with a forced failover".into(),
            GroupState::MembersDiffer => "takes no clients, because the members have different buckets".into(),
        };

        // These states end only with a repair, which the status of that site describes.
        let needs_repair = matches!(
            state,
            GroupState::Resyncing | GroupState::Full | GroupState::ReadOnly | GroupState::NoSynchronousPeer
        );
        let hint = if needs_repair && !has_action { format!("; the status of {site} says why") } else { String::new() };
        format!("{subject} {what}{hint}")
    }
}

/// Repeats an option for each site, with a space before each.
fn options(name: &str, sites: &[String]) -> String {
    sites.iter().flat_map(|site| [" ", name, " ", site.as_str()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use GroupState::*;

    fn member(site: &str, line: Line, obstacle: Option<GroupState>) -> GroupMember {
        GroupMember { site: site.into(), line, obstacle, ..GroupMember::default() }
    }

    fn healthy(site: &str) -> GroupMember {
        member(site, Line::Connected, None)
    }

    /// Returns the report of the first member.
    fn report(active_site: Option<&str>, members: Vec<GroupMember>) -> GroupReport {
        let mut report = GroupReport {
            group: DEFAULT_GROUP.into(),
            site: members[0].site.clone(),
            active_site: active_site.map(Into::into),
            peers: members[1..].iter().map(|member| member.site.clone()).collect(),
            received_until: Some(60_000),
            members,
            ..GroupReport::default()
        };
        report.advise();
        report
    }

    /// Returns the state, whether a site is writable, and the action with its site.
    fn outline(report: &GroupReport) -> (GroupState, bool, String) {
        let Situation { state, is_writable, action, .. } = &report.situation;
        let action = action.as_ref().map(|it| format!("{}: {}", it.at, it.command.replace("isthmus failover ", "")));
        (*state, *is_writable, action.unwrap_or_default())
    }

    #[test]
    fn a_standby_names_each_state_of_the_active_site_with_its_way_out() {
        for (line, obstacle, state, is_writable, action) in [
            (Line::Connected, None, Writable, true, ""),
            (Line::Lost, None, Lost, false, "ams: force --lost fra"),
            (Line::Incoming, None, Unreachable, true, "ams: switch ams"),
            (Line::Relayed, None, Unreachable, true, ""),
            (Line::Outgoing, None, NotReplicating, true, ""),
            (Line::Connected, Some(Resyncing), Resyncing, false, "ams: switch ams"),
            (Line::Outgoing, Some(Resyncing), Resyncing, false, ""),
            (Line::Connected, Some(Full), Full, false, "ams: switch ams"),
            (Line::Incoming, Some(ReadOnly), ReadOnly, false, "ams: force --lost fra"),
            (Line::Connected, Some(Paused), Paused, false, "fra: confirm"),
            (Line::Connected, Some(MembersDiffer), MembersDiffer, false, ""),
        ] {
            let report = report(Some("fra"), vec![healthy("ams"), member("fra", line, obstacle)]);
            assert_eq!(outline(&report), (state, is_writable, action.to_owned()), "{line:?} {obstacle:?}");
            assert_eq!(report.problems.is_empty(), state == Writable);
        }
    }

    #[test]
    fn every_action_accounts_for_a_silent_third_site() {
        let with_fra = |fra| report(Some("fra"), vec![healthy("ams"), fra, member("waw", Line::Lost, None)]);
        assert!(with_fra(healthy("fra")).problems.is_empty());

        let awaiting = GroupMember { awaits: vec!["waw".into()], ..member("fra", Line::Connected, Some(Unconfirmed)) };
        for (fra, action) in [
            (member("fra", Line::Lost, None), "ams: force --lost fra --lost waw"),
            (member("fra", Line::Connected, Some(Resyncing)), "ams: switch ams --without waw"),
            (member("fra", Line::Connected, Some(NoSynchronousPeer)), "fra: force --lost waw"),
            (awaiting, "fra: force --lost waw"),
        ] {
            assert_eq!(outline(&with_fra(fra)).2, action);
        }
    }

    #[test]
    fn no_action_moves_the_clients_to_a_site_that_would_refuse_them() {
        let resyncing = |site| member(site, Line::Connected, Some(Resyncing));
        let alone = report(Some("fra"), vec![resyncing("fra"), resyncing("ams")]);
        assert_eq!(outline(&alone), (Resyncing, false, String::new()));

        let third = report(Some("fra"), vec![resyncing("ams"), member("fra", Line::Lost, None), healthy("waw")]);
        assert!(third.problems[0].ends_with("run at waw: `isthmus failover force --lost fra`"), "{third:?}");
    }

    #[test]
    fn among_active_sites_one_that_accepts_writes_is_enough() {
        let own = |obstacle| member("fra", Line::Connected, Some(obstacle));
        assert_eq!(outline(&report(None, vec![own(Full), healthy("ams")])), (Writable, true, String::new()));
        assert_eq!(outline(&report(None, vec![own(Paused), healthy("ams")])), (Paused, true, "fra: confirm".into()));

        let lost = member("ams", Line::Lost, None);
        assert_eq!(outline(&report(None, vec![own(Full), lost])), (Full, false, String::new()));
    }

    #[test]
    fn a_forced_failover_is_offered_with_its_cost_and_its_group() {
        let mut report = report(Some("fra"), vec![healthy("ams"), member("fra", Line::Lost, None)]);
        assert!(report.problems[0].contains(&format!("may lose what it wrote since {}", utc(60_000))));

        (report.group, report.received_until) = ("shop".into(), None);
        report.advise();
        assert!(report.problems[0].contains("It is unknown which"), "{report:?}");
        assert!(report.problems[0].ends_with("run `isthmus failover force --lost fra --group shop`"), "{report:?}");
    }

    #[test]
    fn a_state_of_a_later_release_is_unknown() {
        let word = serde::de::value::StrDeserializer::<serde::de::value::Error>::new("melting");
        assert_eq!(GroupState::deserialize(word), Ok(Unknown));
    }
}
