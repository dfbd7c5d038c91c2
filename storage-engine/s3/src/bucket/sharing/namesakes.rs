//! Finds out whether a bucket may merge with a peer's bucket of the same name, with which it shares no ID.
use super::follow::{Case, PeerCase};
use super::local::Local;
use super::relations;
use super::rounds::Rounds;
use crate::handler::S3Handler;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use storage_core::shared_buckets::Response;
use storage_core::shared_buckets::notice::Consent;
use storage_core::shared_buckets::past::{self, Past, Relation};
use storage_core::shared_buckets::sample::{Sample, VERSIONS_MAX};
use storage_object::{Error, ListQuery};

fn digest(value: &Value) -> String {
    hex::encode(&Sha256::digest(value.to_string().as_bytes())[..8])
}

/// Returns the sample of the keys under a prefix, and the age of its oldest version in milliseconds.
async fn read_sample(handler: &S3Handler, bucket: &str, prefix: String) -> Result<(Sample, u64), Error> {
    let query = ListQuery { prefix, limit: VERSIONS_MAX, versions: true, ..ListQuery::default() };
    let page = Box::pin(handler.objects.reader.list(bucket, query)).await?;
    let mut sample = Sample { has_more: page.next.is_some(), ..Sample::default() };
    let (now_millis, mut age_millis) = (handler.objects.now_millis(), 0);
    for entry in &page.entries {
        let key = &entry.version.key;
        let Some(birth) = &entry.version.birth else { continue };
        age_millis = past::age_millis(birth.order.hlc.millis(), now_millis).max(age_millis);
        sample.versions.insert(digest(&json!([key, birth.order.hlc.bits(), birth.order.origin.as_str()])));
        if !entry.version.is_delete_marker() {
            sample.contents.insert(digest(&json!([key, birth.size_bytes, birth.etag])));
        }
    }
    Ok((sample, age_millis))
}

/// Returns the sample for a bucket's notices. The published one stays while the bucket has objects, because under constant writes
/// two stores would otherwise answer each other's new sample without end.
pub async fn sample_to_publish(handler: &S3Handler, case: &Case) -> Result<Sample, Error> {
    let (fresh, _) = read_sample(handler, &case.local.name, String::new()).await?;
    Ok(match &case.published_sample {
        Some(published) if !published.is_empty() && !fresh.is_empty() => published.clone(),
        _ => fresh,
    })
}

/// Whether merging the bucket with that of `peer` could mix the objects of unrelated buckets.
pub fn has_unrelated_objects(case: &Case, peer: &PeerCase, sample: &Sample, relation: Option<Relation>) -> bool {
    // An empty copy must not connect the objects that are on their way to it with those of another bucket.
    let may_send_objects = |other: &PeerCase| {
        let Some(theirs) = &other.theirs else { return other.is_source };
        let buckets = case.local.notice.bucket.as_ref().zip(theirs.bucket.as_ref());
        let is_copy = buckets.is_some_and(|(own, other)| own.is_same(other));
        is_copy && theirs.consent.sends && !theirs.sample.as_ref().is_some_and(Sample::is_empty)
    };
    let awaits_objects = sample.is_empty() && case.peers.iter().any(may_send_objects);
    let sample = if awaits_objects { Sample::unknown() } else { sample.clone() };

    // A binding to a bucket that is gone without a tombstone means that the peer has lost its drives.
    let relation = if peer.is_source { Some(Relation::Related) } else { relation };

    // An empty bucket at the peer takes the first step itself, because only its own store knows that it is still empty.
    let published = peer.theirs.as_ref().and_then(|theirs| theirs.sample.clone());
    let their_sample = published.filter(|it| !it.is_empty()).unwrap_or_else(Sample::unknown);
    Past { relation, ..Past::of(sample) }.is_unrelated_to(&Past::of(their_sample))
}

/// Answers a link or `isthmus replicate` about the past of a bucket.
pub async fn past(handler: &S3Handler, bucket: &str, peer: &str, prefix: String) -> Result<Response, Error> {
    let local = Local::read(handler, bucket).await?;
    if local.stored.held.is_none() {
        return Ok(Response::Done);
    }

    let relation = relations::load(&handler.objects, &local, peer).await?;
    if relation == Some(Relation::Related) {
        return Ok(Response::Past(Past { relation, ..Past::default() }));
    }
    let (sample, age_millis) = read_sample(handler, bucket, prefix).await?;
    Ok(Response::Past(Past { relation, sample, age_millis }))
}

/// Lets written rules merge a bucket with a peer's. Returns `None` if site replication decides that, or if neither a link nor
/// `isthmus replicate` has asked about the two.
pub async fn allow_merge(rounds: &Rounds, bucket: &str, peer: &str) -> Result<Option<Response>, Error> {
    let (is_shared, has_rule) = {
        let state = rounds.state.lock();
        let notices = state.peers.get(peer).and_then(|it| it.exchange.ours(bucket).zip(it.exchange.theirs(bucket)));
        let is_shared = notices.is_some_and(|(ours, theirs)| ours.agreed(theirs).is_given());
        (is_shared, state.flows.as_ref().is_some_and(|it| it.directions(peer, bucket, true, Consent::default()).0))
    };
    if is_shared {
        return Ok(None);
    }

    let (objects, local) = (&rounds.handler.objects, Local::read(&rounds.handler, bucket).await?);
    if relations::load(objects, &local, peer).await?.is_none() {
        return Ok(None);
    }
    relations::raise(objects, &local, peer, Relation::Related).await?;
    Ok(Some(if has_rule { Response::Done } else { Response::MergeAllowed }))
}
