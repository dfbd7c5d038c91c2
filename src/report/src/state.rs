//! The words for the states of sites, replication and versions. The CLI, the console and the status page take them from here,
//! so that one state has one word. JSON and metrics keep their own, released values.
use super::answer::VersionState;
use super::site_replication::{MemberReport, MemberState};
use super::sites::{FlowState, Health};
use super::{Code, LinkReport, LinkState, PeerReport};
use serde::Serialize;
use std::fmt;

/// How much attention a state needs, from least to most. The words are the console's style classes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Tone {
    Idle,
    Good,
    Info,
    Warn,
    Bad,
}

/// The word for a state in lower case, and how much attention the state needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Badge<'a> {
    pub tone: Tone,
    pub word: &'a str,
}

word_enum! {
    /// A state as people read it. The variants are ordered from best to worst, so `max` gives the state of a group.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum State {
        /// No rule sends the version to the peer.
        NotSent = "not sent",
        /// The peer answers. Its health is not known.
        Reachable = "reachable",
        Healthy = "healthy",
        /// The peer has the version.
        Replicated = "replicated",
        /// The existing objects have been sent, and the lag is at most 5 seconds.
        Current = "current",
        Sending = "sending",
        Queued = "queued",
        Starting = "starting",
        Behind = "behind",
        Retrying = "retrying",
        /// The version was permanently deleted at the peer.
        Deleted = "deleted",
        Unknown = "unknown",
        AwaitingConsent = "awaiting consent",
        Suspended = "suspended",
        /// The lag exceeds the rule's objective. Only the tone tells this from [`State::Behind`].
        FarBehind = "behind",
        Parked = "parked",
        InConflict = "in conflict",
        /// One of the sites runs a release that cannot take part.
        Unsupported = "unsupported",
        Failing = "failing",
        Blocked = "blocked",
        /// One of the links of a direction cannot send or needs manual action. Its own site knows which, and why.
        Stalled = "stalled",
        Degraded = "degraded",
        Unreachable = "unreachable",
    }
    /// The word in lower case, as the CLI prints it.
    pub fn word;
    /// Every state, from best to worst.
    pub const ALL;
}

impl State {
    pub fn tone(self) -> Tone {
        match self {
            State::NotSent => Tone::Idle,
            _ if self <= State::Current => Tone::Good,
            _ if self <= State::Starting => Tone::Info,
            _ if self <= State::Suspended => Tone::Warn,
            _ => Tone::Bad,
        }
    }

    pub fn badge(self) -> Badge<'static> {
        Badge { tone: self.tone(), word: self.word() }
    }

    /// Returns the state of a site by its own verdict.
    pub fn of_site(health: Health) -> State {
        match health {
            Health::Healthy => State::Healthy,
            Health::Degraded => State::Degraded,
            Health::External => State::Reachable,
            Health::Unknown => State::Unknown,
        }
    }

    /// Returns the state of a peer. `health` is its own verdict, if it was asked for one.
    pub fn of_peer(peer: &PeerReport, health: Option<Health>) -> State {
        match health {
            _ if !peer.is_up => State::Unreachable,
            None | Some(Health::Unknown) => State::Reachable,
            Some(health) => State::of_site(health),
        }
    }

    /// Returns the state of a link. It is current only if its lag is known.
    pub fn of_link(link: &LinkReport) -> State {
        let has = |code: Code| code.affects(link);
        match link.state() {
            LinkState::PeerDown => State::Unreachable,
            LinkState::Blocked | LinkState::Stopped => State::Blocked,
            state if state == LinkState::Suspended || has(Code::Suspended) => State::Suspended,
            _ if has(Code::VersionsParked) => State::Parked,
            _ if link.feed_stalls || has(Code::ConditionFailed) => State::Failing,
            LinkState::Starting => State::Starting,
            _ if link.lag_seconds.is_none() => State::Unknown,
            _ if has(Code::Late) => State::FarBehind,
            _ if link.retry_versions > 0 || has(Code::ClockAhead) => State::Retrying,
            _ => State::of_flow(FlowState::of(link)),
        }
    }

    /// Returns the state of all links in one direction, as their site has reported it.
    pub fn of_flow(flow: FlowState) -> State {
        match flow {
            FlowState::Current => State::Current,
            FlowState::Behind => State::Behind,
            FlowState::Stalled => State::Stalled,
            FlowState::Unknown => State::Unknown,
        }
    }

    /// Returns the state of the buckets, settings and accounts that are shared with a member. Its links have their own.
    pub fn of_member(member: &MemberReport) -> State {
        match member.state {
            MemberState::Starting => State::Starting,
            MemberState::AwaitingConsent => State::AwaitingConsent,
            MemberState::Unreachable => State::Unreachable,
            MemberState::Suspended => State::Suspended,
            MemberState::Unsupported => State::Unsupported,
            MemberState::Failing => State::Failing,
            MemberState::Ready => {
                let states = member.conditions().into_iter().map(|condition| match condition.code() {
                    Code::BucketConflict => State::InConflict,
                    Code::MemberNotReady => State::AwaitingConsent,
                    _ => State::FarBehind,
                });
                states.max().unwrap_or(if member.pending.is_empty() { State::Current } else { State::Behind })
            }
        }
    }

    /// Returns the state of one version at one peer.
    pub fn of_version(version: VersionState) -> State {
        match version {
            VersionState::Replicated => State::Replicated,
            VersionState::NotInScope => State::NotSent,
            VersionState::InFlight => State::Sending,
            VersionState::Pending => State::Queued,
            VersionState::Failed | VersionState::ClockAhead => State::Retrying,
            VersionState::Parked => State::Parked,
            VersionState::Suspended => State::Suspended,
            VersionState::Blocked => State::Blocked,
            VersionState::DeletedAtPeer => State::Deleted,
            VersionState::Unknown => State::Unknown,
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site_replication::BucketNote;

    fn live(lag_seconds: Option<f64>) -> LinkReport {
        LinkReport { state: "live".into(), measured_at: 1, lag_seconds, ..LinkReport::default() }
    }

    #[test]
    fn a_link_and_its_direction_have_the_same_word_for_the_same_lag() {
        for (lag, word) in [(Some(0.0), "current"), (Some(6.0), "behind"), (Some(61.0), "behind"), (None, "unknown")] {
            let link = live(lag);
            assert_eq!([State::of_link(&link), State::of_flow(FlowState::of(&link))].map(State::word), [word; 2]);
        }
        assert_eq!(State::of_link(&live(Some(61.0))).badge(), Badge { tone: Tone::Bad, word: "behind" });
    }

    #[test]
    fn a_link_that_another_process_owns_shows_what_holds_it() {
        let elsewhere = LinkReport { state: "standby".into(), ..live(Some(0.0)) };
        assert_eq!(State::of_link(&elsewhere), State::Current);
        assert_eq!(State::of_link(&LinkReport { suspended: Some(Default::default()), ..elsewhere }), State::Suspended);
    }

    #[test]
    fn a_member_that_answers_is_current_only_without_conflicts_and_pending_buckets() {
        let ready = MemberReport { state: MemberState::Ready, settings_lag_seconds: Some(0.0), ..Default::default() };
        let notes = vec![BucketNote::default()];
        assert_eq!(State::of_member(&ready), State::Current);
        assert_eq!(State::of_member(&MemberReport { pending: notes.clone(), ..ready.clone() }), State::Behind);
        assert_eq!(State::of_member(&MemberReport { conflicts: notes, ..ready }), State::InConflict);
    }

    #[test]
    fn the_manual_explains_every_word() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/monitoring.md");
        let page = std::fs::read_to_string(path).unwrap();
        for state in State::ALL {
            assert!(page.contains(&format!("`{state}`")), "{state}");
        }
    }
}
