//! The rows for what a site shares with each peer of a SiteReplication.
use super::links::worst_state;
use super::{Note, lag_or_unknown};
use crate::SiteReport;
use crate::site_replication::{Allowed, BucketNote, MemberReport, MemberState};
use crate::state::{Badge, State};
use serde::Serialize;

word_enum! {
    /// Which way buckets travel between this site and a member.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
    pub enum Direction {
        Both = "both",
        Send = "send",
        Receive = "receive",
        /// Only the buckets of a BucketClass travel.
        ByClass = "by class",
        Neither = "none",
    }
    pub fn word;
}

/// The buckets, settings and accounts that this site shares with one peer.
#[derive(Serialize)]
pub struct MemberRow<'a> {
    pub report: &'a MemberReport,
    /// The member's state. Unlike [`state_with_links`], it does not cover the objects.
    pub state: Badge<'static>,
    /// What this site's resources allow.
    pub offered: Direction,
    /// What both sites allow, or what this one offers until the peer has answered.
    pub direction: Direction,
    /// The conflicts, including those of teams.
    pub conflicts: Vec<&'a BucketNote>,
    pub settings_lag: String,
    pub accounts_lag: String,
}

impl<'a> MemberRow<'a> {
    pub fn of(member: &'a MemberReport) -> Self {
        let direction = |allowed: Allowed| match (allowed.sends, allowed.receives) {
            (true, true) => Direction::Both,
            (true, false) => Direction::Send,
            (false, true) => Direction::Receive,
            (false, false) if member.here.classes => Direction::ByClass,
            (false, false) => Direction::Neither,
        };
        let lag_if = |is_shared, lag_seconds| if is_shared { lag_or_unknown(lag_seconds) } else { "not shared".into() };

        let allowed = if member.there.is_some() { member.agreed() } else { member.here };
        MemberRow {
            report: member,
            state: State::of_member(member).badge(),
            offered: direction(member.here),
            direction: direction(allowed),
            conflicts: member.all_conflicts().collect(),
            settings_lag: lag_if(allowed.settings || allowed.classes, member.settings_lag_seconds),
            accounts_lag: lag_if(allowed.accounts, member.accounts_lag_seconds),
        }
    }
}

/// Returns the worst state of everything that is shared with a member, including the objects.
pub fn state_with_links(member: &MemberReport, site: &SiteReport) -> State {
    if site.peers.iter().any(|peer| peer.peer == member.peer && !peer.is_up) {
        return State::Unreachable;
    }

    // Until the member is ready, the states of its links only follow from its own.
    let own = State::of_member(member);
    if member.state != MemberState::Ready {
        return own;
    }
    let links = worst_state(site.links.iter().filter(|link| link.peer == member.peer));
    links.map_or(own, |links| links.max(own))
}

/// Returns the buckets that are not simply shared with a member, and why.
pub fn notes(member: &MemberReport) -> [Note; 5] {
    let kinds = [
        ("CONFLICT", &member.conflicts),
        ("CONFLICT", &member.team_conflicts),
        ("PENDING", &member.pending),
        ("WARNING", &member.warnings),
        ("SKIPPED", &member.skipped),
    ];
    let line = |note: &BucketNote| format!("{} with {}: {}", note.bucket, member.peer, note.message);
    kinds.map(|(heading, buckets)| Note::new(heading, buckets.iter().map(line)))
}
