//! Says whether the replica of each bucket is a state that its source once had, as of when, and what holds it back.
use super::{Code, Condition, LinkReport};
use isthmus_support::words::{bytes, shell_word, some_of, utc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// A lag below this is ordinary, and needs no explanation.
pub const NOTABLE_MILLIS: u64 = 5_000;

word_enum! {
    /// Whether a client that sees a write in a replica also sees all that were acknowledged before it began. Every other
    /// value than Consistent is a reason why it may not.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
    pub enum ReplicaState {
        Consistent = "consistent",
        Unordered = "unordered, so a commit can arrive before its data",
        #[serde(rename = "OlderPeer")]
        ExternalDestination = "unordered; with an external store at the peer, order costs a round trip per version",
        ExternalSource = "unordered, because an external store does not reveal the order of its writes",
        Backfill = "not consistent until the existing objects are copied",
        Settling = "not consistent until the link has caught up",
        Resync = "not consistent until the resync ends",
        #[serde(rename = "OlderStore")]
        OrderUnrecorded = "not consistent, because the sending site's store cannot record the order of the bucket's writes",
        Skipped = "not consistent until the skipped versions have arrived",
        #[default]
        #[serde(other)]
        Unknown = "not known to be consistent",
    }
    /// Describes the replica's state in words.
    pub fn phrase;
}

impl ReplicaState {
    /// The name of the state in JSON, metrics and conditions.
    pub fn word(self) -> String {
        match self {
            ReplicaState::ExternalDestination => "OlderPeer".into(),
            ReplicaState::OrderUnrecorded => "OlderStore".into(),
            _ => format!("{self:?}"),
        }
    }
}

word_enum! {
    /// Whether the destination of a link can undo the permanent deletes that it is sent. Every other value than Recoverable
    /// is a reason why it gets none.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
    pub enum WindowState {
        Recoverable = "keeps what is permanently deleted",
        ExternalTarget = "is an Azure or Google target, which cannot hide a deleted version",
        DeletesNotGranted = "has a grant that refuses deletes",
        AuditLog = "keeps its audit log in that bucket, which has no recovery window",
        NoWindowAtPeer = "runs an earlier release, or has not set up its recovery windows",
        // Every replicated bucket has a window. The value stays because a site on 0.4.0 reports it.
        NoWindow = "was not asked, because the bucket has no recovery window at this site",
        #[default]
        #[serde(other)]
        Unknown = "has not said yet whether it keeps what is permanently deleted",
    }
    /// Describes the peer's state in words.
    pub fn phrase;
}

/// What becomes of the permanent deletes of a rule at one peer.
#[derive(Clone, Debug, Default, PartialEq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PeerWindow {
    pub state: WindowState,
    /// The state and its remedy, in a sentence.
    pub message: String,
    /// Whether clients of both sites write to the bucket, and see different objects after a permanent delete.
    pub lets_sites_differ: bool,
}

/// The version for which the later changes of an ordered link wait.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Blocker {
    /// Absent if the caller may not see object keys.
    pub key: Option<String>,
    pub version_id: String,
    pub bytes: u64,
    /// Whether an attempt to send it has failed.
    pub has_failed: bool,
}

/// The state of the replica that one link writes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Consistency {
    pub rule: String,
    pub bucket: String,
    pub peer: String,
    pub state: ReplicaState,
    /// The replica has every change that was committed before this time, in Unix milliseconds; absent if unknown.
    pub as_of: Option<u64>,
    /// Whether the lag is five seconds or more.
    pub is_behind: bool,
    /// Whether the peer cannot publish batches, so that each version takes a round trip.
    pub is_serial: bool,
    pub blocker: Option<Blocker>,
    /// Absent unless the link belongs to a ReplicationRule with a `recoveryWindow`, or its peer declines permanent deletes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<PeerWindow>,
}

impl Consistency {
    /// Sets the time of the replica's state from the link's report.
    pub fn date(&mut self, link: &LinkReport) {
        self.as_of = link.lag_seconds.map(|_| link.oldest_pending.unwrap_or(u64::MAX).min(link.measured_at));
        self.is_behind = self.as_of.is_some_and(|at| link.measured_at - at >= NOTABLE_MILLIS);
    }

    /// Describes the replica's consistency in words.
    pub fn phrase(&self) -> String {
        let mut text = self.state.phrase().to_owned();
        if let Some(at) = self.as_of {
            let joint = if self.state == ReplicaState::Consistent { " as of" } else { "; complete until" };
            text += &format!("{joint} {}", utc(at));
        }
        if self.is_serial {
            text += "; one version per round trip, because the peer has an external store";
        }
        if let Some(blocker) = &self.blocker {
            let what = if blocker.has_failed {
                "which has failed to replicate".into()
            } else {
                format!("whose {} are being sent", bytes(blocker.bytes))
            };
            text += &format!("; later changes wait for {}, {what}", blocker.key.as_deref().unwrap_or("one object"));
        }
        text
    }

    /// Says how to end the wait for the blocker. The text ends with the command.
    pub fn way_out(&self) -> Option<String> {
        let (Consistency { rule, peer, .. }, blocker) = (self, self.blocker.as_ref()?);
        let version = format!("--key={} --version {}", shell_word(blocker.key.as_ref()?), blocker.version_id);
        Some(format!("to give up consistency until it arrives: isthmus rule skip {rule} --peer {peer} {version}"))
    }

    /// Returns the condition with which a skipped version degrades the site.
    pub fn condition(&self) -> Option<Condition> {
        let Consistency { bucket, peer, state: state @ ReplicaState::Skipped, .. } = self else { return None };
        let message = format!("{bucket} at {peer} is {}", state.phrase());
        Some(Condition::new(&format!("Peer/{peer}"), Code::NotConsistent, message))
    }

    /// Returns the condition with which a two-way peer that follows no permanent deletes degrades the site, as a member does.
    pub fn window_condition(&self) -> Option<Condition> {
        let window = self.window.as_ref().filter(|window| window.lets_sites_differ)?;
        Some(Condition::new(&format!("ReplicationRule/{}", self.rule), Code::MemberNotReady, window.message.clone()))
    }

    /// A key by which the replicas that need the most attention sort first.
    pub fn urgency(&self) -> impl Ord + use<> {
        (Reverse((self.blocker.is_some(), self.state)), self.as_of.filter(|_| self.is_behind).unwrap_or(u64::MAX))
    }
}

/// Returns a line for each group of replicas that are alike, with one of its members.
pub fn lines<'a>(all: &'a [Consistency]) -> Vec<(String, &'a Consistency)> {
    let mut groups = BTreeMap::<_, Vec<&Consistency>>::new();
    for it in all {
        let alone = it.blocker.as_ref().map(|_| &it.rule);
        groups.entry((it.urgency(), &it.peer, it.is_serial, alone)).or_default().push(it);
    }
    let line = |group: Vec<&'a Consistency>| {
        let buckets = some_of(&Vec::from_iter(group.iter().map(|it| &it.bucket)), ", ");
        let oldest = group.iter().min_by_key(|it| it.as_of)?;
        Some((format!("{buckets} at {}: {}", oldest.peer, oldest.phrase()), group[0]))
    };
    groups.into_values().filter_map(line).collect()
}

/// Returns the worst state among the links of a resource, and the message of its condition. That has a time only while the
/// link is behind, because each change is a write to the API server.
pub fn summary<'a>(links: impl IntoIterator<Item = &'a Consistency>) -> Option<(ReplicaState, String)> {
    let mut worst = links.into_iter().min_by_key(|it| (Reverse(it.state), it.urgency()))?.clone();
    let is_current = !worst.is_behind && worst.as_of.take().is_some();
    worst.blocker.iter_mut().for_each(|blocker| blocker.key = None);
    let message = if is_current && worst.state == ReplicaState::Consistent && !worst.is_serial {
        "every replica is consistent as of a few seconds ago".into()
    } else {
        format!("{} at {}: {}", worst.bucket, worst.peer, worst.phrase())
    };
    Some((worst.state, message))
}

/// Returns the window of the peer that is worst off among the links of a rule.
pub fn worst_window<'a>(links: impl IntoIterator<Item = &'a Consistency>) -> Option<&'a PeerWindow> {
    // A peer that is known to lack a window matters more than one that has not answered.
    let rank = |it: &&PeerWindow| (it.state != WindowState::Recoverable, it.state != WindowState::Unknown, it.state);
    links.into_iter().filter_map(|it| it.window.as_ref()).max_by_key(rank)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(bucket: &str, state: ReplicaState, oldest_pending: u64) -> Consistency {
        let mut replica = Consistency { bucket: bucket.into(), peer: "ams".into(), state, ..Consistency::default() };
        let oldest_pending = Some(oldest_pending);
        replica.date(&LinkReport { measured_at: 60_000, oldest_pending, lag_seconds: Some(1.0), ..Default::default() });
        replica
    }

    #[test]
    fn a_state_has_its_released_name() {
        use ReplicaState::{Consistent, ExternalDestination, OrderUnrecorded};
        for (state, name) in
            [(Consistent, "Consistent"), (ExternalDestination, "OlderPeer"), (OrderUnrecorded, "OlderStore")]
        {
            assert_eq!(state.word(), name);
            assert_eq!(serde_json::to_value(state).unwrap(), name);
            assert_eq!(serde_json::from_value::<ReplicaState>(name.into()).unwrap(), state);
        }

        // A site on 0.4.0 says this of a peer on an earlier release.
        assert_eq!(serde_json::from_value::<WindowState>("OlderPeer".into()).unwrap(), WindowState::Unknown);
    }

    #[test]
    fn buckets_that_keep_up_share_their_oldest_time_and_a_condition_omits_it() {
        let all =
            [("a", 59_000), ("b", 58_000), ("c", 1_000)].map(|(it, at)| replica(it, ReplicaState::Consistent, at));
        let behind = format!("c at ams: consistent as of {}", utc(1_000));
        let lines = Vec::from_iter(lines(&all).into_iter().map(|(line, _)| line));
        assert_eq!(lines, [behind.clone(), format!("a, b at ams: consistent as of {}", utc(58_000))]);
        assert_eq!(summary(&all[..1]), summary(&all[1..2]));
        assert_eq!(summary(&all), Some((ReplicaState::Consistent, behind)));
        let skipped = replica("d", ReplicaState::Skipped, 60_000);
        assert_eq!(summary(all.iter().chain([&skipped])).unwrap().0, ReplicaState::Skipped);
    }
}
