//! Keeps the chunks of a peer's segments, which may arrive while their upload is still open, and deletes them at its request.
//!
//! The record that comes with such a chunk is not a version. It only says what the chunk may become, so it causes no cover, conflict
//! or late write. Every check is made again when the version is assembled.
use super::epochs::IncomingLink;
use super::{DISCONNECTED_BY_DRILL, NOT_THE_OWNER, SiteReceiver, retry};
use crate::state::outages::Intake;
use isthmus_backend::{Error, Held, HeldQuery, Pieces};
use isthmus_link::{Reason, Why};
use isthmus_peer::{Ack, HeldAsk};
use isthmus_rule::allow::Refusal;

fn unavailable(why: impl ToString) -> Why {
    Why::new(Reason::Unavailable, why.to_string())
}

impl SiteReceiver {
    /// Returns the store's interface for segments.
    pub(super) fn segment_store(&self) -> Result<&dyn Pieces, Error> {
        let pieces = self.store.pieces().filter(|pieces| pieces.takes_segments());
        pieces.ok_or_else(|| Error::Invalid("this store does not support early chunks".into()))
    }

    /// Checks a segment's chunk against the forced failovers. A site that was declared lost must only deliver what it has
    /// acknowledged.
    pub(super) async fn check_intake(&self, site: &str, bucket: &str, is_early: bool) -> Result<(), Ack> {
        match self.outages.intake(&*self.store, site, bucket).await.map_err(|error| retry(unavailable(error)))? {
            Intake::Wait(why) => Err(retry(unavailable(why))),
            Intake::Cover { .. } if is_early => Err(retry(unavailable("a forced failover has replaced the sender"))),
            Intake::Take | Intake::Cover { .. } => Ok(()),
        }
    }

    /// Lists the chunks that this site holds for a peer's link, after deleting those that the link no longer needs.
    pub(super) async fn answer_held(&self, site: &str, peer: &str, ask: HeldAsk) -> Result<Held, Why> {
        let HeldAsk { link, epoch, bucket, retain } = ask;
        // A sender gives up its clean-up if it has no grant, but a suspension passes.
        if self.is_suspended(peer) {
            return Err(unavailable(Refusal::Suspended));
        }
        let doc = self.peer_for(peer, &bucket).await.map_err(unavailable)?;
        if doc.is_none_or(|doc| doc.inbound.is_empty()) {
            return Err(Why::new(Reason::Grant, format!("the peer has no grant for bucket {bucket}")));
        }
        if self.drills.is_refused(peer, &link, &bucket) {
            return Err(Why::new(Reason::Drill, DISCONNECTED_BY_DRILL));
        }

        // A former owner of the link must not delete what the present one has sent.
        let link = IncomingLink { site, name: &link };
        if retain.is_some() {
            match self.check_epoch(link, epoch).await {
                Ok(()) => {}
                Err(Ack::Retry { why, .. }) => return Err(why),
                Err(_) => return Err(unavailable(NOT_THE_OWNER)),
            }
        }

        let query = HeldQuery { bucket, sender: link.to_string(), retain };
        self.segment_store().map_err(unavailable)?.held_segments(query).await.map_err(unavailable)
    }
}
