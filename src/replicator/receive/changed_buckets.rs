//! Tells a peer which of its destination buckets may have new settings, so that its links need not poll them.
use super::SiteReceiver;
use crate::peer::frame::bucket::ChangedBuckets;
use crate::peer::frame::reconcile::Answer;
use crate::rule::PeerDoc;
use crate::rule::allow::Refusal;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

/// Lists the buckets that the peer may write to and that have changed since the answer with this token.
pub(super) async fn answer(receive: &SiteReceiver, peer: &str, token: &str) -> Answer {
    let doc = receive.rules.borrow().rules.peers.get(peer).filter(|doc| !doc.suspend).cloned();
    let Some(doc) = doc else { return Answer::Unavailable(Refusal::Suspended.to_string()) };
    // Other grants make the token unusable, and the peer then checks every bucket.
    let grants = fingerprint(&doc);
    match receive.store.activity(token.strip_prefix(&grants).unwrap_or_default(), Duration::ZERO).await {
        Ok(Some(found)) => {
            let granted = found.settings.into_iter().filter(|bucket| is_granted(&doc, bucket));
            let buckets = found.is_complete.then(|| granted.collect());
            ChangedBuckets { token: grants + found.token.as_str(), buckets }.into_answer()
        }
        Ok(None) => Answer::Unavailable("the store cannot list its changed buckets".into()),
        Err(error) => Answer::Unavailable(error.to_string()),
    }
}

fn is_granted(peer: &PeerDoc, bucket: &str) -> bool {
    peer.inbound.iter().any(|grant| grant.bucket == bucket)
}

fn fingerprint(peer: &PeerDoc) -> String {
    let mut hasher = DefaultHasher::new();
    peer.inbound.iter().for_each(|grant| grant.bucket.hash(&mut hasher));
    format!("{:x}-", hasher.finish())
}
