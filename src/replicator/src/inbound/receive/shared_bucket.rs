//! Admits a member's requests for a shared bucket. The sites learn of a new or deleted bucket at different moments, so a
//! request that comes too early or too late is postponed instead of refused.
use super::{SiteReceiver, retry};
use crate::sharing::members::clearance::WAIT_MAX;
use isthmus_link::{Reason, Why};
use isthmus_peer::Ack;
use isthmus_rule::derived::is_derived;
use tokio::time::timeout;

pub(super) const NOT_SHARED: &str =
    "the receiving site does not share this bucket at present; run isthmus status there";

pub(super) fn postponed() -> Ack {
    retry(Why::new(Reason::Unavailable, NOT_SHARED))
}

impl SiteReceiver {
    /// Whether a SiteReplication at either site covers a link.
    pub(super) fn may_be_shared(&self, peer: &str, link: &str, bucket: &str) -> bool {
        is_derived(link) || self.members.expects(peer, link, bucket)
    }

    /// Whether the peer has a grant for the bucket, or gets one within a moment.
    pub(super) async fn becomes_granted(&self, peer: &str, link: &str, bucket: &str) -> bool {
        if !self.members.expects(peer, link, bucket) {
            return false;
        }

        // A pattern does not admit the link of a shared bucket, which needs the grant that its SiteReplication derives.
        let mut rules = self.rules.clone();
        let is_granted = || {
            self.read(|set, index| {
                let grant = set.peers.get(peer).and_then(|doc| index.grant(doc, bucket));
                grant.is_some_and(|grant| !grant.is_pattern() || !is_derived(link))
            })
        };
        let granted = async {
            while !is_granted() {
                if rules.changed().await.is_err() {
                    return false;
                }
            }
            true
        };
        timeout(WAIT_MAX, granted).await == Ok(true)
    }

    /// Returns the name under which the store must take a link's versions, or `None` if written resources allow the link.
    pub(super) async fn admit(&self, peer: &str, link: &str, bucket: &str) -> Result<Option<String>, Ack> {
        if !self.becomes_granted(peer, link, bucket).await {
            return Err(postponed());
        }

        let is_allowed_by_written_resources = !is_derived(link) && !self.members.has_granted(peer, bucket);
        if is_allowed_by_written_resources {
            return Ok(None);
        }
        self.members.admit(peer, link, bucket).await.map(Some).ok_or_else(postponed)
    }
}
