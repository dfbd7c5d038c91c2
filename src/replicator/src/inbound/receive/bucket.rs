//! Returns a local bucket's settings to a peer, and applies the bucket configuration that the peer sends if the `inbound`
//! list of its Peer resource allows that. `outbound/compare/buckets.rs` is the requesting side.
use super::epochs::IncomingLink;
use super::shared_bucket::NOT_SHARED;
use super::{DISCONNECTED_BY_DRILL, NOT_THE_OWNER, Rejection, SiteReceiver};
use isthmus_backend::{BucketDocument, Error};
use isthmus_drill::is_canary;
use isthmus_peer::Ack;
use isthmus_peer::frame::bucket::{BucketAsk, BucketState};
use isthmus_peer::frame::reconcile::Answer;
use isthmus_peer::frame::store::StoreNews;
use isthmus_rule::PeerDoc;
use isthmus_rule::allow::{Refusal, may_document};
use isthmus_rule::derived::is_derived;
use storage_core::clock::DATE_AHEAD_MAX_MILLIS;
use storage_s3::check_document;

/// Merges any bucket configuration that `peer` sent, and returns the bucket's settings.
pub(super) async fn answer(receive: &SiteReceiver, site: &str, peer: &str, ask: BucketAsk) -> Answer {
    let doc = match check_sender(receive, site, peer, &ask).await {
        Ok(doc) => doc,
        Err(answer) => return answer,
    };

    // A drill's bucket comes and goes, so it says nothing about data loss, and its problems are not the site's.
    let is_of_drill = is_canary(&ask.bucket);
    let is_shared = is_derived(&ask.link);
    if !is_of_drill {
        receive.refill.hear(site, &ask.bucket, &ask.stores).await;
        // A shared bucket that is restored here gets a new link, and the resync must not wait for the former one.
        let link = if is_shared { &ask.bucket } else { &ask.link };
        receive.refill.record_incoming_comparison(site, link, ask.stores.compared_after);
    }

    // The sender shows a missing or unversioned bucket, but it must be fixed here, so this site's status shows it too.
    let show_problem = |problem| {
        if !is_of_drill {
            receive.refill.observations.note_incoming(peer, &ask.bucket, problem);
        }
    };
    let info = match receive.store.bucket(&ask.bucket).await {
        Ok(info) => info,
        Err(Error::NoSuchBucket(_)) if is_shared => return Answer::Unavailable(NOT_SHARED.into()),
        Err(Error::NoSuchBucket(_)) => {
            show_problem(Some("the bucket does not exist, so create it with versioning enabled"));
            return Answer::Bucket(None);
        }
        Err(error) => return Answer::Unavailable(error.to_string()),
    };
    show_problem((!info.versioned).then_some("its versioning is suspended or off, so enable it"));

    // A refused configuration does not hold up the others. The answer has room for the reason of the last one.
    let mut refused = None;
    for document in ask.documents {
        let why = match objection(&doc, &ask.bucket, &document, ask.relayed, receive.clock.now_millis()) {
            Some(why) => why,
            None => match receive.store.join_document(&ask.bucket, document).await {
                Ok(_) => continue,
                Err(Error::Invalid(why)) => why,
                Err(error) => return Answer::Unavailable(error.to_string()),
            },
        };
        receive.count_refused(peer, &ask.bucket, Rejection::Document, &why);
        refused = Some(why);
    }

    let stores = if is_of_drill { StoreNews::default() } else { receive.refill.updates_for(site, &ask.bucket).await };
    let state = BucketState { versioned: info.versioned, object_lock: info.object_lock, refused, stores };
    Answer::Bucket(Some(Box::new(state)))
}

/// Checks that the sender may write to the bucket and owns its link. Returns its Peer, with the grant for that bucket.
async fn check_sender(receive: &SiteReceiver, site: &str, peer: &str, ask: &BucketAsk) -> Result<PeerDoc, Answer> {
    let BucketAsk { link, bucket, epoch, .. } = ask;
    if receive.may_be_shared(peer, link, bucket) && !receive.becomes_granted(peer, link, bucket).await {
        return Err(Answer::Unavailable(NOT_SHARED.into()));
    }

    let doc = receive.peer_for(peer, bucket).await.map_err(|error| Answer::Unavailable(error.to_string()))?;
    let Some(doc) = doc else {
        return Err(Answer::Refused(format!("Peer {peer} no longer exists at the receiving site")));
    };
    if doc.suspend {
        return Err(Answer::Unavailable(Refusal::Suspended.to_string()));
    }
    let is_granted = doc.inbound.iter().any(|grant| grant.bucket == *bucket);
    if !is_granted {
        return Err(Answer::Refused(Refusal::Bucket { bucket: bucket.clone() }.to_string()));
    }
    if receive.drills.is_refused(peer, link, bucket) {
        return Err(Answer::Unavailable(DISCONNECTED_BY_DRILL.into()));
    }

    match receive.check_epoch(IncomingLink { site, name: link }, *epoch).await {
        Ok(()) => Ok(doc),
        Err(Ack::Retry { why, .. }) => Err(Answer::Unavailable(why.message)),
        Err(_) => Err(Answer::Unavailable(NOT_THE_OWNER.into())),
    }
}

/// Returns why a bucket configuration from `peer` must not reach the store, or `None` if it may.
fn objection(peer: &PeerDoc, bucket: &str, document: &BucketDocument, is_relayed: bool, now: u64) -> Option<String> {
    let origin = document.stamp.origin.as_str();
    if let Err(refusal) = may_document(peer, bucket, document.kind.is_replicated(), origin, is_relayed) {
        return Some(refusal.to_string());
    }

    // The latest timestamp wins, so one from the far future would override every later change.
    let ahead = document.stamp.hlc.millis().saturating_sub(now);
    if ahead > DATE_AHEAD_MAX_MILLIS {
        return Some(format!("clock_ahead: the timestamp is {ahead} ms ahead of the receiving site's clock"));
    }

    // A configuration without text is a deletion, which has no form to check.
    let why = check_document(document.kind, document.text.as_ref()?).err()?;
    Some(format!("invalid {} configuration for bucket {bucket}, written at {origin}: {why}", document.kind.name()))
}
