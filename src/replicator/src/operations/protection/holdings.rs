//! Tells a peer which versions of third sites this site lacks, and whether it expects them from elsewhere.
//!
//! The peer names each version by a hash of its key and ID, so it learns only about versions that it already has.
use crate::outbound::walk::{Records, Walk};
use crate::sharing::members::Members;
use crate::state::grants::Grants;
use futures::TryStreamExt;
use isthmus_backend::{self as store, Store};
use isthmus_link::reconcile::KeyRange;
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use isthmus_rule::{PeerDoc, Resources, Rule};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_model::version::Version;
use tokio::sync::watch;

pub(super) const TOPIC: &str = "holdings";
/// Asks a site which versions of a bucket it sends to the caller.
const SENDS_TOPIC: &str = "sends";
const SENDS_TIMEOUT: Duration = Duration::from_secs(5);
/// The most versions in one question.
pub(super) const VERSIONS_MAX: usize = 20_000;

#[derive(Serialize, Deserialize)]
pub(super) struct Question {
    pub bucket: String,
    /// The lowest and the highest key of the versions.
    pub keys: (String, String),
    pub fingerprints: BTreeSet<u64>,
    /// The sites that wrote the versions.
    pub origins: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Answer {
    /// The fingerprints of the versions that are neither stored nor permanently deleted.
    pub lacking: BTreeSet<u64>,
    /// The origins whose versions another peer sends.
    pub expected: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Sends {
    Nothing,
    Own,
    All,
}

pub(super) fn fingerprint(version: &Version) -> u64 {
    let digest = Sha256::digest(format!("{}/{}", version.id, version.key));
    digest.iter().take(8).fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

/// The handler of both topics.
pub(crate) struct Holdings {
    /// The name of the Site resource.
    pub site: String,
    pub rules: watch::Receiver<Resources>,
    pub store: Arc<dyn Store>,
    pub grants: Arc<Grants>,
    pub members: Arc<Members>,
    pub channel: Arc<SiteChannel>,
}

impl Holdings {
    pub(super) fn serve(self: &Arc<Self>) {
        let holdings = self.clone();
        self.channel.serve(TOPIC, move |caller: Caller, question: Question| holdings.clone().answer(caller, question));
        let holdings = self.clone();
        self.channel.serve(SENDS_TOPIC, move |caller: Caller, bucket: String| {
            std::future::ready(Ok::<_, CallError>(holdings.sends(&caller.peer, &bucket)))
        });
    }

    async fn answer(self: Arc<Self>, caller: Caller, question: Question) -> Result<Answer, CallError> {
        let Question { bucket, keys, fingerprints: mut lacking, origins } = question;
        if lacking.len().max(origins.len()) > VERSIONS_MAX {
            return Err(CallError::Refused(format!("a request may name at most {VERSIONS_MAX} versions")));
        }
        let unavailable = |_| CallError::Unavailable(format!("the peer cannot read its bucket {bucket}"));
        let peer = self.grants.peer_for(&self.rules, &*self.store, &caller.peer, &bucket).await;
        let Some(grant) = peer.map_err(unavailable)?.and_then(|mut peer| peer.inbound.pop()) else {
            return Err(CallError::Refused(format!("the peer has no grant for bucket {bucket}")));
        };
        self.remove_held(&bucket, &grant.prefix, keys, &mut lacking).await.map_err(unavailable)?;
        let mut expected = BTreeSet::new();
        let writers = if lacking.is_empty() { Vec::new() } else { self.other_writers(&caller.peer, &bucket) };
        for writer in writers {
            // A site that does not answer is assumed to send what it may.
            let sends =
                self.channel.call(&writer.name, SENDS_TOPIC, &bucket, SENDS_TIMEOUT).await.unwrap_or(Sends::All);
            expected.extend(origins.iter().filter(|origin| delivers_origin(&writer, sends, origin)).cloned());
        }
        Ok(Answer { lacking, expected })
    }

    async fn remove_held(
        &self,
        bucket: &str,
        prefix: &str,
        (first, last): (String, String),
        lacking: &mut BTreeSet<u64>,
    ) -> Result<(), store::Error> {
        // A range excludes its lower bound, so the first key is read by itself.
        remove_all(lacking, &self.store.stretch(bucket, &first, None, 1).await?.versions, prefix);
        if first >= last {
            return Ok(());
        }

        let range = KeyRange { after: Some(first), upto: Some(last) };
        let mut pages = Walk::new(Records { store: &*self.store, bucket, prefix }).within(range).pages();
        while !lacking.is_empty()
            && let Some(versions) = pages.try_next().await?
        {
            remove_all(lacking, &versions, prefix);
        }
        Ok(())
    }

    /// Returns the peers, except `caller`, that may write to the bucket. Each has only that grant.
    fn other_writers(&self, caller: &str, bucket: &str) -> Vec<PeerDoc> {
        self.grants.read(&self.rules, |set, index| {
            let others = set.peers.values().filter(|peer| peer.name != caller);
            others.filter_map(|peer| Some(peer.narrowed(bucket, Some(index.grant(peer, bucket)?)))).collect()
        })
    }

    /// Returns what this site sends into the bucket that has this name at `peer`.
    fn sends(&self, peer: &str, bucket: &str) -> Sends {
        let is_meant = |rule: &&Rule| {
            rule.site == self.site && rule.destinations.iter().any(|to| to.peer == peer && to.bucket == bucket)
        };
        self.grants.read(&self.rules, |set, index| {
            let sources = index.renamed_to(bucket).iter().map(String::as_str).chain([bucket]);
            let rules = sources.flat_map(|source| index.rules(set, source)).filter(is_meant);
            rules.map(|rule| if rule.forward_all { Sends::All } else { Sends::Own }).max().unwrap_or(Sends::Nothing)
        })
    }
}

/// Removes the fingerprints of the versions under `prefix` that are stored or permanently deleted.
fn remove_all(lacking: &mut BTreeSet<u64>, versions: &[Version], prefix: &str) {
    for version in versions {
        let is_held = version.is_live() || version.purged().is_some();
        if is_held && version.key.starts_with(prefix) {
            lacking.remove(&fingerprint(version));
        }
    }
}

/// Whether `writer` sends the versions of `origin`, and its grant admits them.
fn delivers_origin(writer: &PeerDoc, sends: Sends, origin: &str) -> bool {
    let is_own = writer.site_id == origin;
    let admits =
        |origins: &[String]| is_own && origins.is_empty() || origins.iter().any(|it| it == origin || it == "*");
    (sends == Sends::All || sends == Sends::Own && is_own) && writer.inbound.iter().any(|grant| admits(&grant.origins))
}
