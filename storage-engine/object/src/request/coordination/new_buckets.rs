//! Refuses the conditional writes of a shared bucket until each two-way peer has answered about it.
//!
//! The replicator derives a bucket's rules only from those answers. Until then the bucket has no destinations, and each site
//! would decide for itself. The replicator says which peers are awaited. That is saved, so it also holds after a restart.
use super::{Coordinator, IS_EXEMPT, Policy};
use crate::metadata::bucket::name::DRILL_PREFIX;
use crate::metadata::system::document::DocumentContent;
use crate::{Bucket, Error, Versioning};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::time::Duration;
use storage_core::bucket_pattern;
use storage_protocol::coordination::{AwaitedPeer, AwaitedPeers};
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// The system object that holds the awaited peers, as JSON in one field.
const KEY: &str = "awaited-peers";
const FIELD: &str = "peers";

/// How long a write waits for its bucket's rules before it gets 503.
const RULE_WAIT: Duration = Duration::from_secs(5);
/// The pause between two looks at the destinations.
const PAUSE_MILLIS: u64 = 25;
/// The most declined buckets that are saved for one peer. After a restart, the others wait until that peer answers again.
const SAVED_BUCKETS_MAX: usize = 4_096;
/// The most buckets with refused writes that are reported.
const REFUSED_MAX: usize = 256;

#[derive(Default)]
pub(super) struct NewBuckets {
    /// Set once the system object has been read.
    peers: OnceCell<Mutex<AwaitedPeers>>,
    /// Whether the system object may differ from `peers`. It is locked during a change.
    is_unsaved: tokio::sync::Mutex<bool>,
    /// The buckets in which a write was refused.
    refused: Mutex<BTreeSet<String>>,
}

/// The facts that decide with which peers a bucket is shared.
#[derive(Clone, Copy, Default)]
struct Candidate<'a> {
    name: &'a str,
    class: Option<&'a str>,
    /// Whether only the class may share the bucket, even if a pattern matches its name.
    is_strict: bool,
}

fn is_awaited(peer: &AwaitedPeer, bucket: Candidate<'_>) -> bool {
    if peer.declined.contains(bucket.name) {
        return false;
    }
    if bucket.class.is_some_and(|class| peer.classes.contains(class)) {
        return peer.takes_classes != Some(false);
    }
    let is_selected = !bucket.is_strict && bucket_pattern::selects(&peer.include, &peer.exclude, bucket.name);
    is_selected && peer.is_two_way != Some(false)
}

/// Adds the earlier answers of each peer that the replicator has not heard again.
fn with_earlier_answers(mut peers: AwaitedPeers, earlier: &AwaitedPeers) -> AwaitedPeers {
    for (name, peer) in &mut peers {
        let Some(earlier) = earlier.get(name) else { continue };
        peer.is_two_way = peer.is_two_way.or(earlier.is_two_way);
        peer.takes_classes = peer.takes_classes.or(earlier.takes_classes);
        if !peer.has_listed {
            peer.declined.extend(earlier.declined.iter().cloned());
        }
    }
    peers
}

fn encode(peers: &AwaitedPeers) -> String {
    let mut saved = peers.clone();
    for peer in saved.values_mut() {
        peer.declined = std::mem::take(&mut peer.declined).into_iter().take(SAVED_BUCKETS_MAX).collect();
        peer.has_listed = false;
    }
    serde_json::to_string(&saved).expect("all map keys are strings")
}

impl Coordinator {
    async fn awaited_peers(&self) -> Result<&Mutex<AwaitedPeers>, Error> {
        // If the field cannot be decoded, the next replicator that connects replaces it.
        let load = || async {
            let content = Box::pin(self.system.document(KEY)).await?.map(|it| it.content).unwrap_or_default();
            let saved: Option<AwaitedPeers> = content.fields.get(FIELD).and_then(|it| serde_json::from_str(it).ok());
            Ok::<_, Error>(Mutex::new(saved.unwrap_or_default()))
        };
        self.new_buckets.peers.get_or_try_init(load).await
    }

    /// Replaces the peers for which the conditional writes of a bucket wait while it has no rule to them.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Full`]: the change may apply, but is not saved; call again.
    pub async fn await_peers(&self, peers: AwaitedPeers) -> Result<(), Error> {
        let held = self.awaited_peers().await?;
        let mut is_unsaved = self.new_buckets.is_unsaved.lock().await;
        let earlier = held.lock().clone();
        let peers = with_earlier_answers(peers, &earlier);
        let text = encode(&peers);
        *is_unsaved |= text != encode(&earlier);
        *held.lock() = peers;

        if *is_unsaved {
            let content = DocumentContent { fields: [(FIELD.to_owned(), text)].into(), ..DocumentContent::default() };
            Box::pin(self.system.put_document(KEY, &content)).await?;
            *is_unsaved = false;
        }
        Ok(())
    }

    /// Returns the first peer that may write a bucket too, but to which `policy` has no rule yet.
    async fn unanswered_peer(&self, bucket: &str, policy: Option<&Policy>) -> Result<Option<String>, Error> {
        let peers = self.awaited_peers().await?;
        let lacks_rule = |name: &str| policy.is_none_or(|policy| !policy.has_rule_to(name));
        let has_all_rules = !peers.lock().keys().any(|name| lacks_rule(name));
        if has_all_rules || self.site_roles.is_only_active(bucket) {
            return Ok(None);
        }

        let Some(held) = Box::pin(self.buckets.current(bucket)).await? else { return Ok(None) };
        let class = held.team().map(|team| team.class.as_str());
        let bucket = Candidate { name: bucket, class, is_strict: held.is_strict() };
        Ok(peers.lock().iter().find(|(name, it)| lacks_rule(name) && is_awaited(it, bucket)).map(|it| it.0.clone()))
    }

    /// Returns the policy for a conditional write, once the bucket has a rule to each awaited peer.
    pub(super) async fn settled_policy(&self, bucket: &Bucket) -> Result<Option<Policy>, Error> {
        let name = &bucket.name;
        let is_exempt = name.starts_with(DRILL_PREFIX) || IS_EXEMPT.try_with(|()| ()).is_ok();
        if is_exempt || bucket.versioning != Versioning::Enabled {
            return self.conditional_policy(name).await;
        }

        let deadline = Instant::now() + RULE_WAIT;
        loop {
            let policy = self.conditional_policy(name).await?;
            let Some(peer) = self.unanswered_peer(name, policy.as_ref()).await? else { return Ok(policy) };
            if Instant::now() >= deadline {
                return Err(self.refuse_new_bucket(name, &peer));
            }
            self.sets.clock.sleep(PAUSE_MILLIS).await;
        }
    }

    /// Notes a refused write for the status, and returns its error.
    fn refuse_new_bucket(&self, bucket: &str, peer: &str) -> Error {
        let mut refused = self.new_buckets.refused.lock();
        if refused.len() >= REFUSED_MAX {
            refused.pop_first();
        }
        refused.insert(bucket.to_owned());
        Error::Replication(format!(
            "site {peer} may write bucket {bucket} too, and has not answered about it; nothing was written; \
             `isthmus status` says how to continue"
        ))
    }

    /// Lists the buckets that have refused a write and still wait, each with the peer that it waits for.
    pub(super) async fn waiting_buckets(&self) -> Result<BTreeSet<(String, String)>, Error> {
        let refused = self.new_buckets.refused.lock().clone();
        let mut waiting = BTreeSet::new();
        for bucket in refused {
            let policy = self.conditional_policy(&bucket).await?;
            let peer = self.unanswered_peer(&bucket, policy.as_ref()).await?;
            if let Some(peer) = peer {
                waiting.insert((bucket, peer));
            } else {
                self.new_buckets.refused.lock().remove(&bucket);
            }
        }
        Ok(waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unheard() -> AwaitedPeer {
        AwaitedPeer { include: vec!["team-*".into()], ..AwaitedPeer::default() }
    }

    fn only(peer: AwaitedPeer) -> AwaitedPeers {
        [("ams".to_owned(), peer)].into()
    }

    #[test]
    fn an_answer_ends_the_wait_until_the_peer_gives_another() {
        let waits = |peers: &AwaitedPeers| {
            ["team-1", "team-2", "other"]
                .map(|name| is_awaited(&peers["ams"], Candidate { name, ..Candidate::default() }))
        };
        assert_eq!(waits(&only(unheard())), [true, true, false]);

        let accepting = AwaitedPeer { is_two_way: Some(true), has_listed: true, ..unheard() };
        let declining_one = AwaitedPeer { declined: ["team-1".to_owned()].into(), ..accepting.clone() };
        let declining_all = AwaitedPeer { is_two_way: Some(false), ..unheard() };
        for (answer, expected) in [(declining_one, [false, true, false]), (declining_all, [false; 3])] {
            let saved: AwaitedPeers = serde_json::from_str(&encode(&only(answer))).unwrap();
            assert_eq!(waits(&with_earlier_answers(only(unheard()), &saved)), expected);
            assert_eq!(waits(&with_earlier_answers(only(accepting.clone()), &saved)), [true, true, false]);
        }
    }

    #[test]
    fn a_bucket_of_a_team_waits_for_the_peers_of_its_class_and_a_strict_one_for_no_others() {
        let waits = |peer: &AwaitedPeer| {
            let buckets = [("data", "shared", true), ("team-1", "local", false), ("team-1", "local", true)];
            buckets.map(|(name, class, is_strict)| is_awaited(peer, Candidate { name, class: Some(class), is_strict }))
        };
        let peer = AwaitedPeer { classes: ["shared".to_owned()].into(), ..unheard() };
        assert_eq!(waits(&peer), [true, true, false]);

        let golden = r#"{"ams":{"classes":["shared"],"takes_classes":false}}"#;
        let saved: AwaitedPeers = serde_json::from_str(golden).unwrap();
        assert_eq!(saved["ams"].classes, peer.classes);
        assert_eq!(waits(&with_earlier_answers(only(peer), &saved)["ams"]), [false, true, false]);
    }

    #[test]
    fn the_golden_awaited_peers_are_written_and_read() {
        let golden =
            r#"{"ams":{"include":["team-*"],"exclude":[],"is_two_way":true,"declined":["team-1"],"has_listed":false}}"#;
        let peers = only(AwaitedPeer { is_two_way: Some(true), declined: ["team-1".to_owned()].into(), ..unheard() });
        assert_eq!(encode(&peers), golden);
        assert_eq!(serde_json::from_str::<AwaitedPeers>(golden).unwrap(), peers);
    }
}
