//! Summarizes a site's links to one peer in a message of constant size. It does no I/O.
use super::catch_up::Flow;
use crate::report::site_replication::{MemberReport, MemberState};
use crate::report::{LinkReport, LinkState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A lag below this is ordinary, and needs no explanation.
const NOTABLE_MILLIS: u64 = 5_000;

/// How far a site has got with everything that it sends to one peer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    /// The peer has every change from before this time; `None` if that cannot be told now.
    pub until: Option<u64>,
    pub limited_by: Option<String>,
    pub flow: Flow,
}

impl Progress {
    /// Returns the progress of a site that has nothing to send.
    pub fn complete(now: u64) -> Self {
        let flow = Flow { now, until: Some(now), versions: Some(0), ..Flow::default() };
        Progress { until: Some(now), limited_by: None, flow }
    }

    /// Lowers the figure. An unknown time is the lowest.
    pub fn limit(&mut self, until: Option<u64>, why: impl FnOnce() -> String) {
        if until < self.until {
            let is_notable = until.is_none_or(|at| self.flow.now.saturating_sub(at) >= NOTABLE_MILLIS);
            (self.until, self.limited_by) = (until, is_notable.then(why));
        }
    }

    pub fn add_link(&mut self, link: &LinkReport) {
        let until = link.lag_seconds.map(|_| link.oldest_pending.unwrap_or(u64::MAX).min(link.measured_at));
        self.limit(until, || format!("bucket {} {}", link.bucket, cause(link)));
        let flow = &mut self.flow;
        flow.links += 1;
        if is_stopped(link) {
            return;
        }
        let moving = link.backlog_versions.map(|all| all.saturating_sub(link.parked_versions + link.braked_versions));
        let until = if moving == Some(0) && link.existing_versions == Some(0) { Some(link.measured_at) } else { until };
        flow.versions = flow.versions.zip(moving).map(|(sum, more)| sum + more);
        flow.lag_millis = flow.lag_millis.max(until.map_or(0, |at| link.measured_at.saturating_sub(at)));
        // A link that has not reconnected yet would hold back the next write.
        flow.until = flow.until.min(until.filter(|_| link.state() != LinkState::PeerDown));
    }

    /// Accounts for the buckets that a SiteReplication selects, but that are not among the `linked` ones. `is_listed` says
    /// whether the report has every bucket.
    pub fn add_member(&mut self, member: &MemberReport, is_listed: bool, linked: &BTreeSet<&str>) {
        let listed_at = (is_listed && member.state == MemberState::Ready).then_some(self.flow.now);
        let mut selected = member.shared.iter().chain(member.pending.iter().map(|note| &note.bucket));
        let pending = selected.find(|bucket| !linked.contains(bucket.as_str()));
        if let Some(conflict) = member.conflicts.iter().find(|note| !linked.contains(note.bucket.as_str())) {
            self.limit(None, || format!("bucket {} is in conflict", conflict.bucket));
        }
        if let Some(bucket) = pending {
            self.limit(None, || format!("bucket {bucket} is pending"));
        }
        self.limit(listed_at, || "the sites have not compared their buckets".into());
        self.flow.until = self.flow.until.min(listed_at.filter(|_| pending.is_none()));
    }
}

/// Whether a link sends nothing until an operator acts.
fn is_stopped(link: &LinkReport) -> bool {
    link.suspended.is_some() || link.state() == LinkState::Blocked
}

fn cause(link: &LinkReport) -> &'static str {
    match () {
        () if is_stopped(link) => "has a suspended or blocked link",
        () if link.lag_seconds.is_none() => "has an unknown lag",
        () if link.parked_versions > 0 => "has parked versions",
        () if link.braked_since.is_some() => "has deletes that the brake holds",
        () if link.existing_versions != Some(0) => "is being backfilled",
        () => "has a backlog",
    }
}
