//! Summarizes a site's links to one peer. It does no I/O.
use super::catch_up::Flow;
use super::table::{Cause, Entry, Table};
use isthmus_drill::is_canary;
use isthmus_report::cause::DestinationCause;
use isthmus_report::consistency::{Consistency, NOTABLE_MILLIS, ReplicaState};
use isthmus_report::site_replication::{MemberReport, MemberState};
use isthmus_report::{Code, LinkReport, LinkState, ReasonCode};
use isthmus_rule::Rule;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

/// A change that is committed during a measurement can be dated this much after its beginning.
const MEASURING_MILLIS: u64 = 1_000;

/// How far a site has got with everything that it sends to one peer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    /// The lowest time in `table`.
    pub until: Option<u64>,
    pub limited_by: Option<String>,
    pub flow: Flow,
    pub table: Table,
    /// Identifies the buckets of `table`, which a caller that has them does not get again.
    pub digest: u64,
    /// The commit time of the oldest unsent change of each bucket that has any. It is 0 if that may be of any age.
    #[serde(skip)]
    pub unsent_since: BTreeMap<String, u64>,
}

impl Progress {
    /// Returns the progress of a site that has nothing to send.
    pub fn complete(now: u64) -> Self {
        let flow = Flow { now, until: Some(now), versions: Some(0), ..Flow::default() };
        let table = Table { usual: Some(now), listed_at: Some(now), ..Table::default() };
        Progress { until: Some(now), limited_by: None, flow, table, ..Progress::default() }
    }

    /// Returns the buckets that have not sent all that they held at the time `joined_at`, or that have anything to send if
    /// there is no such time yet. Later writes do not count, so that a busy bucket completes its first copy too.
    pub fn uncopied(&self, joined_at: Option<u64>) -> BTreeSet<String> {
        let due = self.unsent_since.iter().filter(|(_, since)| joined_at.is_none_or(|at| **since <= at));
        due.map(|(bucket, _)| bucket.clone()).collect()
    }

    fn note_unsent(&mut self, bucket: &str, since: u64) {
        let oldest = self.unsent_since.entry(bucket.into()).or_insert(since);
        *oldest = since.min(*oldest);
    }

    fn is_notable(&self, until: Option<u64>) -> bool {
        until.is_none_or(|at| self.flow.now.saturating_sub(at) >= NOTABLE_MILLIS)
    }

    /// Lowers the time of the whole site. An unknown time is the lowest.
    fn limit(&mut self, until: Option<u64>, why: impl FnOnce() -> String) {
        if until < self.until {
            (self.until, self.limited_by) = (until, self.is_notable(until).then(why));
        }
    }

    /// Lowers the time of one bucket. Of the causes that its links have, it keeps the worst.
    fn limit_bucket(&mut self, bucket: &str, until: Option<u64>, cause: Cause) {
        self.limit(until, || format!("bucket {bucket} {}", cause.phrase()));
        let is_behind = self.is_notable(until) || !cause.is_ordinary();
        let entry = self.table.buckets.entry(bucket.into()).or_default();
        if is_behind {
            let (other_until, other) = entry.behind.unwrap_or((until, cause));
            let worst = std::cmp::max_by_key(cause, other, |it| (it.voids_earlier_time(), !it.is_ordinary()));
            entry.behind = Some((until.min(other_until), worst));
        } else {
            self.table.usual = self.table.usual.min(until);
        }
    }

    /// Withdraws every time.
    pub fn withdraw(&mut self, why: &str) {
        (self.until, self.limited_by) = (None, Some(why.into()));
        self.table.forget_times();
    }

    /// Adds a link that writes to the bucket `to` at the peer. The local store has reported its changes until `reported`.
    pub fn add_link(&mut self, link: &LinkReport, rule: &Rule, to: &str, reported: Option<u64>, replica: &Consistency) {
        let oldest = link.oldest_pending.unwrap_or(link.measured_at);
        let until = link.lag_seconds.map(|_| oldest.min(link.measured_at));
        let certain = until.filter(|_| oldest <= link.measured_at + MEASURING_MILLIS);
        let only = match self.table.buckets.get(to) {
            Some(entry) => entry.only.as_ref().zip(selection(rule, link)).map(|(a, b)| format!("{a}, and {b}")),
            None => selection(rule, link),
        };
        let is_ordered = rule.orders_to(&link.peer);
        let (state, is_staged) = (replica.state, is_ordered && !replica.is_serial);
        let entry = self.table.buckets.entry(to.into()).or_insert(Entry { state, is_staged, ..Entry::default() });
        (entry.only, entry.state, entry.is_staged) = (only, entry.state.max(state), entry.is_staged && is_staged);
        self.limit_bucket(to, certain.min(reported), cause(link, certain, reported));
        if let Some(since) = oldest_unsent(link) {
            self.note_unsent(to, since);
        }
        let flow = &mut self.flow;
        flow.links += 1;
        // In commit order, everything waits behind a version that waits for an operator, unless that was skipped.
        let waiting = waiting_for_operator(link);
        let is_passed = replica.state == ReplicaState::Skipped && replica.blocker.is_none();
        let is_blocked = is_ordered && (waiting > 0 || is_refused(link)) && !is_passed;
        if is_stopped(link) || is_blocked {
            return;
        }
        let moving = link.backlog_versions.map(|all| all.saturating_sub(waiting));
        let until = if moving == Some(0) && link.existing_versions == Some(0) { Some(link.measured_at) } else { until };
        flow.versions = flow.versions.zip(moving).map(|(sum, more)| sum + more);
        flow.lag_millis = flow.lag_millis.max(until.map_or(0, |at| link.measured_at.saturating_sub(at)));
        // A link that has not reconnected yet would hold back the next write.
        flow.until = flow.until.min(until.filter(|_| link.state() != LinkState::PeerDown));
    }

    /// Adds a bucket whose link has yet to start.
    pub fn add_pending(&mut self, bucket: &str) {
        self.limit_bucket(bucket, None, Cause::Pending);
        self.note_unsent(bucket, 0);
        self.flow.until = None;
    }

    /// Adds the buckets that a SiteReplication selects, and that none of the links added so far sends. `listed_at` says when
    /// the report had every bucket, and `selects_all` whether the resource sends buckets of any name.
    pub fn add_member(&mut self, member: &MemberReport, listed_at: Option<u64>, selects_all: bool, blocked: &[String]) {
        let listed_at = listed_at.filter(|_| member.state == MemberState::Ready);
        for note in &member.conflicts {
            if !self.table.buckets.contains_key(&note.bucket) {
                self.limit_bucket(&note.bucket, None, Cause::Conflict);
            }
        }
        // Such a bucket waits for an operator, so it must not keep the whole site from catching up.
        for bucket in blocked {
            self.limit_bucket(bucket, None, Cause::Stopped);
        }
        for bucket in member.shared.iter().chain(member.pending.iter().map(|note| &note.bucket)) {
            if !self.table.buckets.contains_key(bucket) {
                self.add_pending(bucket);
            }
        }
        self.limit(listed_at, || "the sites have not compared their buckets".into());
        self.flow.until = self.flow.until.min(listed_at);
        let mut left_out = member.skipped.iter().chain(&member.team_conflicts);
        self.table.has_all_buckets = selects_all && left_out.all(|note| is_canary(&note.bucket));
        self.table.listed_at = listed_at;
    }

    /// Completes the summary once everything is added.
    pub fn finish(&mut self) {
        let Table { usual, buckets, .. } = &mut self.table;
        // A bucket with a time of its own may have another link that only lowered the usual time.
        for (until, _) in buckets.values_mut().filter_map(|entry| entry.behind.as_mut()) {
            *until = (*until).min(*usual);
        }
        let mut hasher = DefaultHasher::new();
        buckets.hash(&mut hasher);
        self.digest = hasher.finish();
    }
}

/// Returns the commit time of a link's oldest unsent change, which is 0 if that may be of any age. Returns `None` if nothing is
/// left.
fn oldest_unsent(link: &LinkReport) -> Option<u64> {
    // The report does not say whether a parked version comes from the backfill.
    if link.existing_versions != Some(0) || link.parked_versions > 0 {
        return Some(0);
    }
    if link.backlog_versions == Some(0) {
        return None;
    }

    // A link that starts at the beginning of the change feed has no backfill, and sends existing objects as its backlog.
    Some(link.lag_seconds.and(link.oldest_pending).unwrap_or(0))
}

/// Describes what a rule sends, unless that is its whole bucket.
fn selection(rule: &Rule, link: &LinkReport) -> Option<String> {
    let (filter, sent) = (&rule.filter, &rule.replicate);
    let limits = [
        (!filter.prefix.is_empty()).then(|| format!(" under {}", filter.prefix)),
        (!filter.tags.is_empty()).then(|| format!(" with the tags {:?}", filter.tags)),
        (!sent.existing_objects || link.is_of_remade_bucket()).then(|| " written since the rule began".into()),
        (!sent.delete_markers).then(|| " without their deletes".into()),
    ];
    let limits = String::from_iter(limits.into_iter().flatten());
    (!limits.is_empty()).then(|| format!("objects{limits}"))
}

/// Whether a link sends nothing until an operator acts.
fn is_stopped(link: &LinkReport) -> bool {
    link.suspended.is_some() || link.state() == LinkState::Blocked
}

/// Whether the peer is full or cannot encrypt. A peer that has staged a change reports that without failing a transfer.
fn is_refused(link: &LinkReport) -> bool {
    link.last_error.as_deref().and_then(DestinationCause::of_message).is_some()
}

/// Counts the versions that do not arrive until an operator acts.
fn waiting_for_operator(link: &LinkReport) -> u64 {
    link.parked_versions + if is_refused(link) { link.retry_versions } else { 0 }
}

fn cause(link: &LinkReport, until: Option<u64>, reported: Option<u64>) -> Cause {
    // A link whose own bucket is missing has never started, and so has no traffic.
    let lacks_bucket = link.traffic.is_some() && ReasonCode::BucketNotFound.is_among(&link.conditions);
    match () {
        () if until.is_none() && (lacks_bucket || link.refills_peer()) => Cause::Lost,
        () if is_stopped(link) => Cause::Stopped,
        () if until.is_none() => Cause::Unknown,
        () if Code::VersionsParked.affects(link) => Cause::Parked,
        () if Code::PeerDown.affects(link) => Cause::Disconnected,
        () if Code::Late.affects(link) => Cause::Late,
        () if link.existing_versions != Some(0) => Cause::Backfill,
        // Without events, the link's own time is that of the last scan too.
        () if reported < until || reported == until && link.backlog_versions == Some(0) => Cause::Unscanned,
        () => Cause::Backlog,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parked_version_keeps_the_first_copy_unfinished() {
        let with_parked = |parked_versions| LinkReport {
            existing_versions: Some(0),
            backlog_versions: Some(parked_versions),
            parked_versions,
            ..LinkReport::default()
        };
        assert_eq!([0, 1].map(|parked| oldest_unsent(&with_parked(parked))), [None, Some(0)]);
    }
}
