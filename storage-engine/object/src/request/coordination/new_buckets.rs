//! Holds the conditional writes of a new shared bucket until it has its rules.
//!
//! The replicator derives the rules only after the peers have answered about the bucket. Until then it has no destinations, and
//! each site would decide for itself. The wait is bounded, because a peer that is down or declines the bucket causes no rule.
use super::{Coordinator, IS_EXEMPT};
use crate::metadata::bucket::name::DRILL_PREFIX;
use crate::{Bucket, Error, Versioning};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use storage_core::shared_buckets::Scope;
use tokio::time::Instant;

/// How long after a bucket is created or selected its rule is awaited.
const RULE_WAIT_MILLIS: u64 = 5_000;
/// The pause between two looks at the destinations.
const PAUSE_MILLIS: u64 = 25;

/// The scopes of each peer, and since when they apply, in Unix milliseconds.
#[derive(Default)]
pub(super) struct SharedNames(Mutex<BTreeMap<String, (u64, Vec<Scope>)>>);

impl SharedNames {
    fn replace(&self, peers: &BTreeMap<String, Vec<Scope>>, now: u64) {
        let mut known = self.0.lock();
        known.retain(|peer, (_, scopes)| peers.get(peer) == Some(&*scopes));
        for (peer, scopes) in peers {
            known.entry(peer.clone()).or_insert_with(|| (now, scopes.clone()));
        }
    }

    /// Returns the peers to which a bucket may be about to get a two-way rule.
    fn awaited_peers(&self, bucket: &str, created_millis: u64, now: u64) -> Vec<String> {
        let is_two_way = |scope: &Scope| scope.sends && scope.receives && scope.selects(bucket);
        let mut awaited = Vec::new();
        for (peer, (since, scopes)) in &*self.0.lock() {
            let is_new = now.abs_diff(created_millis.max(*since)) < RULE_WAIT_MILLIS;
            if is_new && scopes.iter().any(is_two_way) {
                awaited.push(peer.clone());
            }
        }
        awaited
    }
}

impl Coordinator {
    /// Notes which buckets the store shares with each peer, by the name of the peer.
    pub fn expect_rules(&self, peers: &BTreeMap<String, Vec<Scope>>) {
        self.shared_names.replace(peers, self.sets.clock.now_millis());
    }

    /// Returns once a bucket has a destination at each peer that shares its name in both directions, or is no longer new.
    pub(super) async fn await_rules(&self, bucket: &Bucket) -> Result<(), Error> {
        let is_exempt = bucket.name.starts_with(DRILL_PREFIX) || IS_EXEMPT.try_with(|()| ()).is_ok();
        if is_exempt || bucket.versioning != Versioning::Enabled {
            return Ok(());
        }

        let deadline = Instant::now() + Duration::from_millis(RULE_WAIT_MILLIS);
        loop {
            let now = self.sets.clock.now_millis();
            let peers = self.shared_names.awaited_peers(&bucket.name, bucket.created_millis, now);
            if peers.is_empty() || Instant::now() >= deadline || self.site_roles.is_only_active(&bucket.name) {
                return Ok(());
            }

            // A destination is named `RULE/PEER`.
            let destinations = self.feed.destinations(&bucket.name).await?.unwrap_or_default();
            let has_rule = |peer: &String| destinations.iter().any(|it| it.name.ends_with(&format!("/{peer}")));
            if peers.iter().all(has_rule) {
                return Ok(());
            }
            self.sets.clock.sleep(PAUSE_MILLIS).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_two_way_peer_is_awaited_and_only_while_the_bucket_or_the_peer_is_new() {
        let scope = |receives| Scope { include: vec!["team-*".into()], sends: true, receives, ..Scope::default() };
        let peers = BTreeMap::from([("ams".to_owned(), vec![scope(true)]), ("vault".to_owned(), vec![scope(false)])]);
        let names = SharedNames::default();
        names.replace(&peers, 10_000);
        assert_eq!(names.awaited_peers("team-1", 0, 11_000), ["ams"]);
        assert!(names.awaited_peers("other", 0, 11_000).is_empty());

        names.replace(&peers, 60_000);
        assert!(names.awaited_peers("team-1", 0, 61_000).is_empty(), "the same scopes cause no new wait");
        assert_eq!(names.awaited_peers("team-1", 60_500, 61_000), ["ams"]);
    }
}
