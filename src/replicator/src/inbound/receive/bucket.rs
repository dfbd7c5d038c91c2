//! Returns a local bucket's settings to a peer, and applies the bucket configuration that the peer sends if the `inbound`
//! list of its Peer resource allows that. `outbound/compare/buckets.rs` is the requesting side.
use super::SiteReceiver;
use super::shared_bucket::NOT_SHARED;
use isthmus_backend::Error;
use isthmus_drill::is_canary;
use isthmus_peer::Ack;
use isthmus_peer::frame::bucket::{BucketAsk, BucketState};
use isthmus_peer::frame::reconcile::Answer;
use isthmus_peer::frame::store::StoreNews;
use isthmus_rule::allow::{Refusal, may_document};
use isthmus_rule::derived::is_derived;
use storage_core::clock::DATE_AHEAD_MAX_MILLIS;
use storage_s3::check_document;

/// Merges any bucket configuration that `peer` sent, and returns the bucket's settings.
pub(super) async fn answer(receive: &SiteReceiver, site: &str, peer: &str, ask: BucketAsk) -> Answer {
    if receive.may_be_shared(peer, &ask.link, &ask.bucket)
        && !receive.becomes_granted(peer, &ask.link, &ask.bucket).await
    {
        return Answer::Unavailable(NOT_SHARED.into());
    }
    let doc = match receive.peer_for(peer, &ask.bucket).await {
        Ok(Some(doc)) => doc,
        Ok(None) => return Answer::Refused(format!("Peer {peer} no longer exists at the receiving site")),
        Err(error) => return Answer::Unavailable(error.to_string()),
    };
    if doc.suspend {
        return Answer::Unavailable(Refusal::Suspended.to_string());
    }
    if !doc.inbound.iter().any(|grant| grant.bucket == ask.bucket) {
        return Answer::Refused(Refusal::Bucket { bucket: ask.bucket }.to_string());
    }
    if receive.drills.is_refused(peer, &ask.link, &ask.bucket) {
        return Answer::Unavailable("disconnected by a failover drill".into());
    }
    match receive.check_epoch(format!("{site}/{}", ask.link), ask.epoch).await {
        Ok(()) => {}
        Err(Ack::Retry { why, .. }) => return Answer::Unavailable(why.message),
        Err(_) => return Answer::Unavailable("the sender is no longer the owner of the link".into()),
    }
    if !is_canary(&ask.bucket) {
        receive.refill.hear(site, &ask.bucket, &ask.stores).await;
        // A shared bucket that is restored here gets a new link, and the resync must not wait for the former one.
        let link = if is_derived(&ask.link) { &ask.bucket } else { &ask.link };
        receive.refill.record_incoming_comparison(site, link, ask.stores.compared_after);
    }
    let note = |problem| {
        if !is_canary(&ask.bucket) {
            receive.refill.observations.note_incoming(peer, &ask.bucket, problem);
        }
    };
    let info = match receive.store.bucket(&ask.bucket).await {
        Ok(info) => info,
        Err(Error::NoSuchBucket(_)) if is_derived(&ask.link) => return Answer::Unavailable(NOT_SHARED.into()),
        Err(Error::NoSuchBucket(_)) => {
            note(Some("the bucket does not exist, so create it with versioning enabled"));
            return Answer::Bucket(None);
        }
        Err(e) => return Answer::Unavailable(e.to_string()),
    };
    note((!info.versioned).then_some("its versioning is suspended or off, so enable it"));
    let mut refused = None;
    for document in ask.documents {
        let origin = document.stamp.origin.as_str().to_owned();
        let ahead = document.stamp.hlc.millis().saturating_sub(receive.clock.now_millis());
        let allowed = may_document(&doc, &ask.bucket, document.kind.is_replicated(), &origin, ask.relayed);
        let form_check = document.text.as_ref().map(|text| check_document(document.kind, text));
        let joined = match allowed {
            Err(refusal) => Err(refusal.to_string()),
            Ok(()) if ahead > DATE_AHEAD_MAX_MILLIS => {
                Err(format!("clock_ahead: the timestamp is {ahead} ms ahead of the receiving site's clock"))
            }
            Ok(()) if let Some(Err(why)) = form_check => Err(format!(
                "invalid {} configuration for bucket {}, written at {origin}: {why}",
                document.kind.name(),
                ask.bucket
            )),
            Ok(()) => match receive.store.join_document(&ask.bucket, document).await {
                Ok(_) => Ok(()),
                Err(Error::Invalid(why)) => Err(why),
                Err(e) => return Answer::Unavailable(e.to_string()),
            },
        };
        if let Err(why) = joined {
            receive.count_refused(peer, &ask.bucket, "document", &why);
            refused = Some(why);
        }
    }
    let stores = match is_canary(&ask.bucket) {
        true => StoreNews::default(),
        false => receive.refill.updates_for(site, &ask.bucket).await,
    };
    let state = BucketState { versioned: info.versioned, object_lock: info.object_lock, refused, stores };
    Answer::Bucket(Some(Box::new(state)))
}
