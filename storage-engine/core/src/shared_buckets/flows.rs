//! Which buckets a site's rules and grants send to each peer and receive from it, and the default recovery window that follows.
use super::notice::Consent;
use crate::recovery_window::{DEFAULT_DAYS, UNLIMITED_DAYS};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The buckets that rules and grants exchange with one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerFlows {
    pub sent: BTreeSet<String>,
    pub received: BTreeSet<String>,
    /// The patterns of the grants, without their final `*`.
    pub received_prefixes: BTreeSet<String>,
}

impl PeerFlows {
    /// Records that the peer may write to a bucket, or to all that match a pattern.
    pub fn receive(&mut self, pattern: &str) {
        match pattern.strip_suffix('*') {
            Some(prefix) => self.received_prefixes.insert(prefix.into()),
            None => self.received.insert(pattern.into()),
        };
    }

    /// A pattern does not count for an unversioned bucket, to which no peer can write.
    fn receives(&self, bucket: &str, is_versioned: bool) -> bool {
        let mut prefixes = (0..=bucket.len()).filter_map(|length| bucket.get(..length));
        self.received.contains(bucket) || is_versioned && prefixes.any(|it| self.received_prefixes.contains(it))
    }
}

/// The flows of a site's written rules and grants, by the name of the peer. A `Scope` describes those of shared buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Flows {
    pub peers: BTreeMap<String, PeerFlows>,
}

impl Flows {
    pub fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    /// Whether a bucket is sent to or received from other peers than under the `earlier` flows.
    pub fn differs_for(&self, earlier: &Flows, bucket: &str) -> bool {
        let directions = |flows: &Flows, peer: &str| {
            let of_peer =
                |it: &PeerFlows| [it.sent.contains(bucket), it.receives(bucket, false), it.receives(bucket, true)];
            flows.peers.get(peer).map(of_peer).unwrap_or_default()
        };
        self.peers.keys().chain(earlier.peers.keys()).any(|peer| directions(self, peer) != directions(earlier, peer))
    }

    /// Returns whether a bucket is sent to a peer, and whether it is received from it. `scope` is what sharing it allows.
    pub fn directions(&self, peer: &str, bucket: &str, is_versioned: bool, scope: Consent) -> (bool, bool) {
        let written = self.peers.get(peer);
        let sends = scope.sends || written.is_some_and(|it| it.sent.contains(bucket));
        (sends, scope.receives || written.is_some_and(|it| it.receives(bucket, is_versioned)))
    }

    /// Returns the days of a bucket's default window, or `None` if it is not replicated. `shared` has the peers with which a
    /// scope shares it.
    ///
    /// A site that receives a bucket without sending it back is its backup, so it keeps everything.
    pub fn default_days(&self, bucket: &str, is_versioned: bool, shared: &[(&str, Consent)]) -> Option<u32> {
        self.default_days_after(None, bucket, is_versioned, shared)
    }

    /// Like [`Self::default_days`], for a bucket whose default window has been `earlier`. Only a two-way partner ends a window
    /// without a time limit, so that a relay stays a backup when its source is removed.
    pub fn default_days_after(
        &self,
        earlier: Option<u32>,
        bucket: &str,
        is_versioned: bool,
        shared: &[(&str, Consent)],
    ) -> Option<u32> {
        let of_sender = if earlier == Some(UNLIMITED_DAYS) { UNLIMITED_DAYS } else { DEFAULT_DAYS };
        let mut days = None;
        for peer in self.peers.keys().map(String::as_str).chain(shared.iter().map(|(peer, _)| *peer)) {
            let scope = shared.iter().find(|(name, _)| *name == peer).map(|(_, it)| *it).unwrap_or_default();
            match self.directions(peer, bucket, is_versioned, scope) {
                (true, true) => return Some(DEFAULT_DAYS),
                (true, false) => days = days.or(Some(of_sender)),
                (false, true) => days = Some(UNLIMITED_DAYS),
                (false, false) => {}
            }
        }
        days
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends `both`, `sent` and `team-a` to ams, and `relayed` to waw. Receives `both`, `relayed` and `team-*` from ams.
    fn flows() -> Flows {
        let mut ams = PeerFlows { sent: ["both", "sent", "team-a"].map(String::from).into(), ..PeerFlows::default() };
        for pattern in ["both", "relayed", "team-*"] {
            ams.receive(pattern);
        }
        let waw = PeerFlows { sent: ["relayed".to_owned()].into(), ..PeerFlows::default() };
        Flows { peers: [("ams".to_owned(), ams), ("waw".to_owned(), waw)].into() }
    }

    #[test]
    fn only_a_bucket_that_is_received_without_a_two_way_partner_has_no_time_limit() {
        for (bucket, days) in [
            ("both", Some(DEFAULT_DAYS)),
            ("sent", Some(DEFAULT_DAYS)),
            ("team-a", Some(DEFAULT_DAYS)),
            ("team-b", Some(UNLIMITED_DAYS)),
            ("relayed", Some(UNLIMITED_DAYS)),
            ("other", None),
        ] {
            assert_eq!(flows().default_days(bucket, true, &[]), days, "{bucket}");
        }
    }

    #[test]
    fn a_relay_has_no_time_limit_after_its_source_is_removed_until_it_gets_a_two_way_partner() {
        let mut later = flows();
        later.peers.remove("ams");
        let days =
            |earlier, shared: &[(&str, Consent)]| later.default_days_after(Some(earlier), "relayed", true, shared);
        assert_eq!(days(UNLIMITED_DAYS, &[]), Some(UNLIMITED_DAYS));
        assert_eq!(days(DEFAULT_DAYS, &[]), Some(DEFAULT_DAYS));
        let receives = Consent { receives: true, ..Consent::default() };
        assert_eq!(days(UNLIMITED_DAYS, &[("waw", receives)]), Some(DEFAULT_DAYS));
    }

    #[test]
    fn a_pattern_leaves_an_unversioned_bucket_alone() {
        assert_eq!(flows().default_days("team-b", false, &[]), None);
        assert_eq!(flows().default_days("relayed", false, &[]), Some(UNLIMITED_DAYS));
    }

    #[test]
    fn the_end_of_a_peer_affects_only_its_buckets() {
        let mut later = flows();
        later.peers.remove("waw");
        assert!(later.differs_for(&flows(), "relayed") && flows().differs_for(&later, "relayed"));
        assert!(!later.differs_for(&flows(), "both") && !later.differs_for(&flows(), "other"));
    }

    #[test]
    fn a_scope_and_a_grant_make_a_two_way_partner_only_if_they_have_the_same_peer() {
        let sends = Consent { sends: true, ..Consent::default() };
        assert_eq!(flows().default_days("team-b", true, &[("ams", sends)]), Some(DEFAULT_DAYS));
        assert_eq!(flows().default_days("team-b", true, &[("vault", sends)]), Some(UNLIMITED_DAYS));
    }
}
