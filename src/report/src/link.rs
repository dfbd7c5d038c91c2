//! The status report of one link: its lag, its backlog, and the conditions that need manual action.
use super::answer::Suspended;
use super::cause::DestinationCause;
use super::labels::LinkLabels;
use super::lateness::{IN_TIME_MS, Judged};
use super::reason_code::ReasonCode;
use super::traffic::Traffic;
use isthmus_link::planted::{self, Planted};
use isthmus_link::{LinkFigures, LinkState};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_core::feed::Backlog;

/// How long a link's lag and backlog stay valid, in milliseconds. A link measures them at least once a second, unless it
/// is waiting for a store that does not respond.
pub const MEASUREMENT_VALID_MS: u64 = 10_000;

/// A clock that goes back by no more than this many milliseconds is only being adjusted.
pub const STEP_MILLIS_MAX: u64 = 1_000;

/// The state of one link at one moment.
///
/// If the lag is known, the peer has acknowledged every change in the rule's scope that was committed before
/// `oldest_pending` or, if that is absent, before `measured_at`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LinkReport {
    pub rule: String,
    pub bucket: String,
    pub peer: String,
    /// Whether the link reads from the peer and writes to the local bucket.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_import: bool,
    /// One of `live`, `catching_up`, `peer_down`, `suspended`, `stopped`, `blocked` and `standby` (another
    /// process owns the link). Empty while the link is starting.
    pub state: String,
    /// Time of this snapshot, in Unix milliseconds.
    pub measured_at: u64,
    /// The generation of the rule that the lag and backlog refer to.
    #[serde(default)]
    pub rule_generation: Option<u64>,
    /// Commit time of the oldest change that is not at the peer, in Unix milliseconds; absent if there is none.
    pub oldest_pending: Option<u64>,
    /// The replication lag: the age of the oldest change that has not reached the peer, in seconds. Absent if unknown.
    pub lag_seconds: Option<f64>,
    /// Versions that are not durable at the peer yet; absent if that is not known.
    pub backlog_versions: Option<u64>,
    pub backlog_bytes: Option<u64>,
    /// The number of backlog versions that existed before the rule covered them, and that the backfill has to send.
    #[serde(default)]
    pub existing_versions: Option<u64>,
    #[serde(default)]
    pub existing_bytes: Option<u64>,
    /// The number of `existing_versions` that the backfill has not read yet. Updated every few seconds.
    #[serde(default)]
    pub existing_unread: Option<u64>,
    pub retry_versions: u64,
    pub parked_versions: u64,
    /// The parked versions by reason (`link/reason.rs`).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parked_by: BTreeMap<String, u64>,
    pub clock_ahead_versions: u64,
    /// The number of deletes of the last ten minutes that the link has replicated.
    #[serde(default)]
    pub recent_deletes: u64,
    /// The rule skips versions last changed before this time, in Unix milliseconds; absent if it replicates everything.
    #[serde(default)]
    pub copies_since: Option<u64>,
    /// Whether the link's change feed cursor has expired, so that every key is being compared with the peer.
    #[serde(default)]
    pub compares: bool,
    /// The numbers of versions that reached the peer on time and late (the replication SLO) since this process took over the
    /// link. Absent if this process does not own the link.
    #[serde(default)]
    pub judged: Option<Judged>,
    /// What the link has sent since this process took it over; absent if this process does not own the link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic: Option<Traffic>,
    /// Result of the continuous comparison with the peer; absent if this process does not own the link.
    #[serde(default)]
    pub proof: Option<ProofReport>,
    pub last_error: Option<String>,
    /// Whether the local change feed is unavailable, because too few drives respond or the store is unreachable.
    #[serde(default)]
    pub feed_stalls: bool,
    /// The reason code for why the link cannot start; absent if it can.
    #[serde(default)]
    pub blocked_reason: Option<ReasonCode>,
    /// Problems that need manual action.
    #[serde(default)]
    pub conditions: Vec<ConditionReport>,
    /// The command or resource field that suspended the link; absent if the link is not suspended.
    #[serde(default)]
    pub suspended: Option<Suspended>,
    /// The rule's recovery point objective; absent if it has none.
    #[serde(default)]
    pub rpo_seconds: Option<f64>,
    /// The kind of S3 server at an external target, while it is reachable; absent for an isthmus peer.
    #[serde(default)]
    pub dialect: Option<String>,
    /// Requests sent to the external S3 target since its last compatibility check, including comparisons; absent for an
    /// isthmus peer.
    #[serde(default)]
    pub requests_sent: Option<u64>,
    /// The process that owns the link, by its name in the journal; absent if it is this process or unknown.
    pub owner: Option<String>,
    /// Whether the link is running at its `owner`; absent unless that process has reported on its links recently.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs_at_owner: Option<bool>,
    /// Whether the bucket that a condition BucketNotFound names is the peer's, and not this site's. Only the process that
    /// made the report knows it.
    #[serde(skip)]
    pub is_bucket_missing_at_peer: bool,
}

/// A link of a peer that is blocked by its destination bucket at this site.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct BlockedIncoming {
    pub peer: String,
    pub bucket: String,
    /// What is wrong with the bucket, and how to fix it.
    pub message: String,
}

/// A problem with a link that needs manual action.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConditionReport {
    /// The reason code: BucketNotFound, VersioningDisabled, ObjectLockMismatch, RefusedByPeer, DocumentsRefused,
    /// BucketRecreated or PeerLostData. External S3 targets also use the codes in `store/s3/error.rs`.
    pub reason: ReasonCode,
    /// A message that describes the problem and how to fix it.
    pub message: String,
    /// Whether the problem blocks the link. Its changes then stay in the change feed.
    pub holds: bool,
}

impl ConditionReport {
    /// Reads a message of the form `ReasonCode: remedy`, as a store's errors and the journal's retry rows hold it.
    pub fn of_message(message: &str, holds: bool) -> Option<ConditionReport> {
        let (word, message) = message.split_once(": ")?;
        let is_code = word.starts_with(char::is_uppercase) && word.chars().all(char::is_alphanumeric);
        is_code.then(|| ReasonCode::from(word).condition(message.into(), holds))
    }
}

impl ReasonCode {
    /// Returns a condition with this code. `holds` says whether it blocks the link.
    pub fn condition(self, message: String, holds: bool) -> ConditionReport {
        ConditionReport { reason: self, message, holds }
    }

    /// Returns the first of these conditions that has this code.
    pub fn find(self, conditions: &[ConditionReport]) -> Option<&ConditionReport> {
        conditions.iter().find(|condition| condition.reason == self)
    }

    /// Whether one of these conditions has this code.
    pub fn is_among(self, conditions: &[ConditionReport]) -> bool {
        self.find(conditions).is_some()
    }
}

/// Progress of the continuous comparison of a link with its peer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ProofReport {
    /// When the last successful verification pass began, in Unix milliseconds. That pass found every version at the peer.
    pub verified_at: Option<u64>,
    /// When the current verification pass began, in Unix milliseconds.
    pub began_at: u64,
    /// The number of versions that the current verification pass has compared.
    pub versions: u64,
    /// The last object key that the current verification pass has compared.
    pub behind_key: Option<String>,
    /// Versions permanently deleted at this site, as counted by the last complete pass.
    #[serde(default)]
    pub tombstones: Option<u64>,
    /// When the oldest tombstone was created, in Unix milliseconds.
    #[serde(default)]
    pub oldest_tombstone_at: Option<u64>,
    /// Tombstones that the link should have replicated but the peer did not have.
    #[serde(default)]
    pub unacked_tombstones: Option<u64>,
    /// Versions that exist at this site but were permanently deleted at the peer, as counted by the last complete pass.
    #[serde(default)]
    pub deleted_at_peer: Option<u64>,
    /// The number of differences found since the process started. Each indicates a bug or data loss at the peer.
    pub differences: u64,
    /// Differences that were sent again and accepted by the peer.
    pub repaired: u64,
    /// The error that is currently blocking background verification, if any.
    pub last_error: Option<String>,
}

impl LinkReport {
    /// The link's state as a type.
    pub fn state(&self) -> LinkState {
        LinkState::parse(&self.state).unwrap_or(LinkState::Unknown)
    }

    /// Returns the names that identify the link.
    pub fn labels(&self) -> LinkLabels {
        LinkLabels { rule: self.rule.clone(), bucket: self.bucket.clone(), peer: self.peer.clone() }
    }

    /// Whether this process owns the link and has measured it.
    pub fn is_pushed_here(&self) -> bool {
        self.measured_at > 0 && !matches!(self.state(), LinkState::Standby | LinkState::Blocked)
    }

    /// Whether the link is known to send new versions to its peer, whichever process owns it.
    pub fn is_running(&self) -> bool {
        match self.state() {
            LinkState::Standby => self.suspended.is_none() && self.runs_at_owner == Some(true),
            state => matches!(state, LinkState::Live | LinkState::CatchingUp),
        }
    }

    /// The maximum acceptable lag in seconds: the rule's recovery point objective, or the default if it has none.
    pub fn objective_seconds(&self) -> f64 {
        self.rpo_seconds.unwrap_or(IN_TIME_MS as f64 / 1000.0)
    }
    /// Whether the link's lag is known and exceeds its objective.
    pub fn is_late(&self) -> bool {
        self.lag_seconds.is_some_and(|lag| lag > self.objective_seconds())
    }

    /// Returns why the destination rejected the versions that wait on the link, if an operator must act there.
    pub fn destination_cause(&self) -> Option<DestinationCause> {
        let has_failed_versions = self.retry_versions > 0 || self.parked_versions > 0;
        if !has_failed_versions {
            return None;
        }
        DestinationCause::of_message(self.last_error.as_deref()?)
    }

    /// Whether versions are waiting because the destination has no free space.
    pub fn waits_for_room(&self) -> bool {
        self.destination_cause() == Some(DestinationCause::Full)
    }
    /// Whether versions are waiting because the destination cannot encrypt them.
    pub fn waits_for_encryption(&self) -> bool {
        self.destination_cause() == Some(DestinationCause::CannotEncrypt)
    }
    /// Orders links by lag. An unknown lag sorts as the largest.
    pub fn by_lag(&self, other: &LinkReport) -> std::cmp::Ordering {
        let lag = |link: &LinkReport| link.lag_seconds.unwrap_or(f64::INFINITY);
        lag(self).total_cmp(&lag(other))
    }

    /// Builds a link's report from its own counters and two measurements. `behind` covers the change feed entries after the
    /// link's cursor. `unread` covers the existing versions that the backfill has not read yet.
    pub fn new(
        labels: &LinkLabels,
        now: u64,
        shown: LinkFigures,
        behind: Option<Backlog>,
        unread: Option<Backlog>,
    ) -> Self {
        let counted = [behind, unread].map(|b| b.and_then(|b| b.oldest_pending_since));
        let oldest_pending = counted.into_iter().chain([shown.oldest_pending]).flatten().min();
        let both = behind.zip(unread);
        let lag_seconds = both.map(|_| oldest_pending.map_or(0.0, |at| now.saturating_sub(at) as f64 / 1000.0));
        LinkReport {
            state: shown.state.into(),
            measured_at: now,
            oldest_pending,
            lag_seconds,
            backlog_versions: both.map(|(b, e)| b.versions + e.versions + shown.pending_versions),
            backlog_bytes: both.map(|(b, e)| b.bytes + e.bytes + shown.pending_bytes),
            existing_versions: unread.map(|e| e.versions + shown.existing_versions),
            existing_bytes: unread.map(|e| e.bytes + shown.existing_bytes),
            existing_unread: unread.map(|e| e.versions),
            retry_versions: shown.retry_versions,
            parked_versions: shown.parked_versions,
            parked_by: shown.parked_by.iter().map(|(reason, n)| (reason.word().into(), *n)).collect(),
            clock_ahead_versions: shown.clock_ahead_versions,
            recent_deletes: shown.recent_deletes,
            copies_since: shown.copies_since,
            compares: shown.compares,
            last_error: shown.last_error,
            ..LinkReport::starting(labels.clone())
        }
    }

    /// Whether the bucket was recreated, so that the link skips the objects that it found there.
    pub fn is_of_remade_bucket(&self) -> bool {
        ReasonCode::BucketRecreated.is_among(&self.conditions)
    }

    /// Returns the condition that says which versions of other sites the link's off-site copy lacks.
    pub fn not_relayed(&self) -> Option<&ConditionReport> {
        ReasonCode::NotRelayed.find(&self.conditions)
    }

    /// Whether the link is resyncing a peer that lost data.
    pub fn refills_peer(&self) -> bool {
        ReasonCode::PeerLostData.is_among(&self.conditions)
    }

    /// Whether the link should be replicating and have a known lag: this process owns it, the peer is up, and it is not
    /// suspended or blocked by a condition.
    pub fn is_expected_to_run(&self) -> bool {
        !self.is_held() && !matches!(self.state(), LinkState::Standby | LinkState::PeerDown)
    }

    /// Whether the link needs manual action before it can continue normally.
    pub fn is_held(&self) -> bool {
        self.suspended.is_some() || !self.conditions.is_empty()
    }

    /// Adds the conditions found for the link's source and destination buckets.
    pub fn under(mut self, conditions: &[ConditionReport]) -> Self {
        if !self.is_pushed_here() {
            return self;
        }
        self.conditions.extend_from_slice(conditions);
        // A link whose S3 endpoint is unsuitable shows up as one whose peer is down.
        let is_closed = matches!(self.state(), LinkState::Suspended | LinkState::PeerDown);
        if let Some(holding) = conditions.iter().find(|c| c.holds).filter(|_| is_closed) {
            self.state = LinkState::Blocked.into();
            self.blocked_reason = Some(holding.reason.clone());
            self.last_error = Some(holding.message.clone());
        }
        // Whatever the link has sent was deleted with the destination bucket.
        let is_missing =
            ReasonCode::BucketNotFound.is_among(conditions) || ReasonCode::TargetBucketNotFound.is_among(conditions);
        if is_missing { self.with_unknown_lag() } else { self }
    }

    /// Completes the report of a link that another process owns with its entry in `others`, which were measured from the
    /// journal. The lag stays unknown if there is no entry for the rule's current generation.
    pub fn complete_from(&mut self, others: &[LinkReport]) {
        if !self.is_standby() {
            return;
        }
        let is_same = |other: &&LinkReport| {
            (&other.rule, &other.peer, other.rule_generation) == (&self.rule, &self.peer, self.rule_generation)
        };
        if let Some(other) = others.iter().find(is_same) {
            *self = LinkReport {
                rpo_seconds: self.rpo_seconds,
                suspended: self.suspended.take(),
                is_bucket_missing_at_peer: self.is_bucket_missing_at_peer,
                ..other.clone()
            };
        } else if self.backlog_versions.is_none() {
            self.last_error = Some("another replicator owns the link, and its backlog cannot be measured now".into());
        }
    }

    /// Returns the report of a link that another process owns or will own. Only that process knows the details.
    pub fn standby(labels: &LinkLabels, now: u64, owner: Option<String>) -> Self {
        let blocked = LinkReport::blocked(labels, now, String::new(), None);
        LinkReport { state: LinkState::Standby.into(), last_error: None, owner, ..blocked }
    }

    /// Returns the report of a link that could not start, with the reason.
    pub fn blocked(labels: &LinkLabels, now: u64, message: String, reason: Option<ReasonCode>) -> Self {
        let condition = reason.clone().map(|reason| reason.condition(message.clone(), true));
        LinkReport {
            conditions: condition.into_iter().collect(),
            state: LinkState::Blocked.into(),
            measured_at: now,
            last_error: Some(message),
            blocked_reason: reason,
            ..LinkReport::starting(labels.clone())
        }
    }

    /// Whether another process owns the link.
    pub fn is_standby(&self) -> bool {
        self.state() == LinkState::Standby
    }

    /// Marks a link's lag and backlog as unknown, because they no longer describe what the peer lacks.
    pub fn with_unknown_lag(self) -> LinkReport {
        LinkReport {
            lag_seconds: None,
            backlog_versions: None,
            backlog_bytes: None,
            existing_versions: None,
            existing_bytes: None,
            existing_unread: None,
            ..self
        }
    }

    /// Marks a link's lag and backlog as unknown if they were measured before `time`, in Unix milliseconds.
    pub fn measured_since(self, time: u64) -> LinkReport {
        if !self.is_pushed_here() || self.measured_at >= time {
            return self;
        }
        let last_error = Some("cannot measure the backlog in time; check that the local store responds".into());
        LinkReport { last_error, ..self.with_unknown_lag() }
    }

    /// Marks a link's lag and backlog as unknown if they are too old at the time `now`. Also drops the age of a backlog that was
    /// measured before the clock was set back.
    pub fn aged_to(mut self, now: u64) -> LinkReport {
        if planted::has(Planted::StaleMeasurementTrusted) {
            return self;
        }
        if self.oldest_pending.is_some() && self.measured_at > now + STEP_MILLIS_MAX {
            self.lag_seconds = None;
        }
        self.measured_since(now.saturating_sub(MEASUREMENT_VALID_MS))
    }

    /// Relates the report to the rule's current generation. A measurement of another generation is withdrawn, because the
    /// rule may now cover more versions.
    pub fn for_generation(self, generation: u64) -> LinkReport {
        let report = if self.rule_generation == Some(generation) { self } else { self.with_unknown_lag() };
        LinkReport { rule_generation: Some(generation), ..report }
    }

    /// Returns the report of a link that has not been measured yet.
    pub fn starting(labels: LinkLabels) -> LinkReport {
        let LinkLabels { rule, bucket, peer } = labels;
        LinkReport { rule, bucket, peer, ..LinkReport::default() }
    }
}

/// Applies [`LinkReport::complete_from`] to all `links`, without searching `others` for each.
pub fn complete_all(links: &mut [LinkReport], others: &[LinkReport]) {
    let others: BTreeMap<_, _> = others.iter().map(|it| ((&*it.rule, &*it.peer), it)).collect();
    for link in links {
        let other = others.get(&(&*link.rule, &*link.peer)).copied();
        link.complete_from(other.map(std::slice::from_ref).unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drained() -> LinkReport {
        LinkReport {
            state: "live".into(),
            measured_at: 1_000,
            rule_generation: Some(1),
            lag_seconds: Some(0.0),
            backlog_versions: Some(0),
            existing_versions: Some(0),
            ..LinkReport::default()
        }
    }

    fn is_unknown(link: &LinkReport) -> bool {
        (link.lag_seconds, link.backlog_versions, link.existing_versions) == (None, None, None)
    }

    #[test]
    fn a_measurement_is_withdrawn_when_it_is_old_or_the_rule_or_the_peers_bucket_changed() {
        assert_eq!(drained().aged_to(1_000 + MEASUREMENT_VALID_MS).for_generation(1).under(&[]), drained());
        assert!(is_unknown(&drained().aged_to(1_001 + MEASUREMENT_VALID_MS)));
        assert!(is_unknown(&drained().for_generation(2)));
        let missing = ConditionReport { reason: "BucketNotFound".into(), message: String::new(), holds: true };
        assert!(is_unknown(&drained().under(&[missing])));
    }

    #[test]
    fn a_backlog_that_was_measured_before_the_clock_went_back_has_an_unknown_lag() {
        let link = LinkReport { measured_at: 9_000, oldest_pending: Some(9_000), ..drained() };
        assert_eq!([9_000, 2_000].map(|now| link.clone().aged_to(now).lag_seconds), [Some(0.0), None]);
    }

    #[test]
    fn a_standby_link_takes_only_a_measurement_of_the_current_generation() {
        let others = [LinkReport { state: "standby".into(), ..drained() }];
        for (generation, backlog) in [(1, Some(0)), (2, None)] {
            let mut link = LinkReport { state: "standby".into(), ..LinkReport::default() }.for_generation(generation);
            link.complete_from(&others);
            assert_eq!((link.backlog_versions, crate::Code::LagUnknown.affects(&link)), (backlog, backlog.is_none()));
        }
    }
}
