//! Finds out whether a bucket may merge with a peer's bucket of the same name, with which it shares no ID.
use super::follow::{Case, PeerCase};
use super::local::Local;
use super::rounds::Rounds;
use crate::handler::S3Handler;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use storage_core::shared_buckets::Response;
use storage_core::shared_buckets::notice::Consent;
use storage_core::shared_buckets::sample::{Sample, VERSIONS_MAX};
use storage_object::{Error, ListQuery};

/// The last question about a bucket that `isthmus replicate` wants to connect with a peer's.
pub struct Proposal {
    local_id: String,
    /// Whether an operator has asked for the merge since.
    is_allowed: bool,
}

fn digest(value: &Value) -> String {
    hex::encode(&Sha256::digest(value.to_string().as_bytes())[..8])
}

async fn read_sample(handler: &S3Handler, bucket: &str) -> Result<Sample, Error> {
    let query = ListQuery { limit: VERSIONS_MAX, versions: true, ..ListQuery::default() };
    let page = Box::pin(handler.objects.reader.list(bucket, query)).await?;
    let mut sample = Sample { has_more: page.next.is_some(), ..Sample::default() };
    for entry in &page.entries {
        let key = &entry.version.key;
        let Some(birth) = &entry.version.birth else { continue };
        sample.versions.insert(digest(&json!([key, birth.order.hlc.bits(), birth.order.origin.as_str()])));
        if !entry.version.is_delete_marker() {
            sample.contents.insert(digest(&json!([key, birth.size_bytes, birth.etag])));
        }
    }
    Ok(sample)
}

/// Returns the sample for a bucket's notices. The published one stays while the bucket has objects, because under constant writes
/// two stores would otherwise answer each other's new sample without end.
pub async fn sample_to_publish(handler: &S3Handler, case: &Case) -> Result<Sample, Error> {
    let fresh = read_sample(handler, &case.local.name).await?;
    Ok(match &case.published_sample {
        Some(published) if !published.is_empty() && !fresh.is_empty() => published.clone(),
        _ => fresh,
    })
}

/// Whether merging the bucket with that of `peer` could mix the objects of unrelated buckets.
pub fn has_unrelated_objects(case: &Case, peer: &PeerCase, sample: &Sample) -> bool {
    // A binding to a bucket that is gone without a tombstone means that the peer has lost its drives.
    let written_flows =
        case.flows.as_ref().map(|it| it.directions(&peer.name, &case.local.name, true, Consent::default()));
    let has_replicated = peer.is_source || written_flows == Some((true, true));
    let their_sample = peer.theirs.as_ref().and_then(|theirs| theirs.sample.as_ref());
    if has_replicated || their_sample.is_some_and(|theirs| sample.is_related_to(theirs)) {
        return false;
    }

    // An empty copy must not connect the objects that are on their way to it with those of another bucket.
    let may_send_objects = |other: &PeerCase| {
        let Some(theirs) = &other.theirs else { return other.is_source };
        let buckets = case.local.notice.bucket.as_ref().zip(theirs.bucket.as_ref());
        let is_copy = buckets.is_some_and(|(own, other)| own.is_same(other));
        is_copy && theirs.consent.sends && !theirs.sample.as_ref().is_some_and(Sample::is_empty)
    };
    !sample.is_empty() || case.peers.iter().any(may_send_objects)
}

/// Answers the question of `isthmus replicate`, and remembers it for [`allow_merge`].
pub async fn propose(rounds: &Rounds, bucket: String, peer: String) -> Result<Response, Error> {
    let local_id = Local::read(&rounds.handler, &bucket).await?.notice.local_id.clone();
    let sample = read_sample(&rounds.handler, &bucket).await?;

    let mut state = rounds.state.lock();
    let key = (bucket, peer);
    if state.proposals.get(&key).is_some_and(|it| it.is_allowed && it.local_id == local_id) {
        return Ok(Response::Done);
    }
    state.proposals.insert(key, Proposal { local_id, is_allowed: false });
    Ok(Response::Sample(sample))
}

/// Lets `isthmus replicate` merge a bucket with a peer's, and returns whether that command has asked. After a restart of the
/// store, it refuses again.
pub fn allow_merge(rounds: &Rounds, bucket: &str, peer: &str) -> bool {
    let mut state = rounds.state.lock();
    let notice = state.peers.get(peer).and_then(|it| it.exchange.ours(bucket));
    if notice.is_some_and(|it| it.consent.is_given()) {
        return false;
    }
    let Some(proposal) = state.proposals.get_mut(&(bucket.to_owned(), peer.to_owned())) else { return false };
    proposal.is_allowed = true;
    true
}
