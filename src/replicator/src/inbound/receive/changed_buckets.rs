//! Tells a peer which of its destination buckets may have new settings, so that its links need not poll them.
use super::SiteReceiver;
use isthmus_peer::frame::bucket::ChangedBuckets;
use isthmus_peer::frame::reconcile::Answer;
use isthmus_rule::allow::Refusal;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// What a peer knew at its last request. Its text is `GRANTS-STORE`, which the peer returns without reading it.
struct Token<'a> {
    /// The fingerprint of the peer's grants, or `None` in its first request.
    grants: Option<u64>,
    /// The store's own token.
    store: &'a str,
}

impl<'a> Token<'a> {
    fn parse(text: &'a str) -> Self {
        let (grants, store) = text.split_once('-').unwrap_or_default();
        Token { grants: u64::from_str_radix(grants, 16).ok(), store }
    }
}

impl fmt::Display for Token<'_> {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        if let Some(grants) = self.grants {
            write!(out, "{grants:x}")?;
        }
        write!(out, "-{}", self.store)
    }
}

/// Lists the buckets that the peer may write to and that have changed since the answer with this token.
pub(super) async fn answer(receive: &SiteReceiver, peer: &str, token: &str) -> Answer {
    let fingerprint =
        receive.read(|set, index| set.peers.get(peer).filter(|doc| !doc.suspend).map(|_| index.fingerprint(peer)));
    let Some(fingerprint) = fingerprint else { return Answer::Unavailable(Refusal::Suspended.to_string()) };

    let known = Token::parse(token);
    let with_edited_grants = match known.grants {
        Some(grants) if grants == fingerprint => Some(Vec::new()),
        Some(grants) => receive.grants.edited_since(peer, grants),
        None => None,
    };
    let activity = match receive.store.activity(known.store, Duration::ZERO).await {
        Ok(Some(activity)) => activity,
        Ok(None) => return Answer::Unavailable("the store cannot list its changed buckets".into()),
        Err(error) => return Answer::Unavailable(error.to_string()),
    };
    let token = Token { grants: Some(fingerprint), store: &activity.token }.to_string();

    // Unless all changes of the grants and of the store are known, the peer gets no list, and checks every bucket.
    let (Some(with_edited_grants), true) = (with_edited_grants, activity.is_complete) else {
        return ChangedBuckets { token, buckets: None }.into_answer();
    };

    let mut buckets = BTreeSet::from_iter(with_edited_grants);
    for bucket in activity.settings {
        let may_be_granted = match receive.peer_for(peer, &bucket).await {
            Ok(doc) => doc.is_some_and(|doc| !doc.inbound.is_empty()),
            // The link's own check finds out whether the grant applies.
            Err(_) => true,
        };
        if may_be_granted {
            buckets.insert(bucket);
        }
    }
    ChangedBuckets { token, buckets: Some(buckets) }.into_answer()
}
