//! Serves a peer's requests about conditional writes: the exchange of views on the deciding site, and forwarded writes.
use super::{DISCONNECTED_BY_DRILL, Rejection, SiteReceiver, ack_error, retry};
use crate::state::outages::Intake;
use isthmus_backend::Error;
use isthmus_link::{Reason, Why};
use isthmus_peer::frame::reconcile::Answer;
use isthmus_peer::frame::roles::RoleNews;
use isthmus_peer::{Ack, Incoming};
use storage_model::version::Version;
use storage_object::coordination::{Outcome, Reply, Request, RoleView, WritePreconditions};

impl SiteReceiver {
    /// Passes a peer's views to the store, and returns this site's. A peer learns only of prefixes that it may write.
    pub(super) async fn exchange_roles(&self, site: &str, peer: &str, news: Vec<RoleNews>) -> Answer {
        if self.is_suspended(peer) {
            return Answer::Unavailable("the receiving site has suspended this peer".into());
        }

        let mut views = Vec::new();
        for RoleNews { link, bucket, prefix, view } in news {
            if self.drills.is_refused(peer, &link, &bucket) {
                return Answer::Unavailable(DISCONNECTED_BY_DRILL.into());
            }

            // A bucket whose grant is unknown gets no view, so that it does not hold up the others.
            let doc = self.peer_for(peer, &bucket).await.ok().flatten();
            let is_granted = doc.is_some_and(|doc| doc.inbound.iter().any(|grant| prefix.starts_with(&grant.prefix)));
            let heard = if is_granted { self.exchange_view(site, bucket, prefix, view).await } else { Ok(None) };
            match heard {
                Ok(view) => views.push(view),
                Err(error) => return Answer::Unavailable(error.to_string()),
            }
        }
        Answer::Roles(views)
    }

    async fn exchange_view(
        &self,
        site: &str,
        bucket: String,
        prefix: String,
        view: RoleView,
    ) -> Result<Option<RoleView>, Error> {
        let is_complete = self.refill.is_complete_for(site);
        let request = Request::Hear { bucket, prefix, site: site.into(), view: Some(view), is_complete };
        match self.store.coordinate(request, None).await {
            Ok((Reply::View(view), _)) => Ok(view),
            // The store does not support a deciding site.
            Ok(_) | Err(Error::Invalid(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Has the store decide a write that a peer forwards. It needs the same grant as a replicated version.
    pub(super) async fn decide_forwarded(&self, incoming: Incoming, terms: WritePreconditions) -> Ack {
        let Incoming { site, peer, link, bucket, version, mut body, traceparent, .. } = incoming;
        if let Err(ack) = self.check_write(&peer, &link, &bucket, &version, false).await {
            if let Ack::Refused(why) = &ack {
                self.count_refused(&peer, &bucket, Rejection::Grant, &why.message);
            }
            return ack;
        }
        if let Err(ack) = self.check_record(&peer, &bucket, &version) {
            return ack;
        }

        // A lost site's forwarded write would become current here, because no cover can come before it.
        let is_sender_trusted = matches!(self.outages.intake(&*self.store, &site, &bucket).await, Ok(Intake::Take));
        if !is_sender_trusted {
            return retry(Why::new(Reason::Unavailable, "a forced failover may have replaced the sender"));
        }

        if body.is_none() {
            body = self.read_referenced(&peer, &bucket, &version).await;
        }
        let request = Request::Decide { bucket, site, version: Box::new(version), terms, traceparent };
        Ack::Decided(Box::new(match self.store.coordinate(request, body).await {
            Ok((Reply::Outcome(outcome), _)) => outcome,
            Ok(_) => Outcome::Failed("its store gave an unexpected reply".into()),
            Err(error) => Outcome::Failed(error.to_string()),
        }))
    }

    /// Holds back the conditional writes of a site that has not learned of a forced takeover yet. An acknowledgement could
    /// make that site confirm a write to its client.
    pub(super) async fn check_not_deposed(&self, site: &str, bucket: &str, version: &Version) -> Result<(), Ack> {
        let is_conditional = version.birth.as_ref().is_some_and(|birth| birth.is_conditional());
        // Under an automatic role, only a synchronous rule makes a client wait for the acknowledgement.
        let has_options = || self.read(|set, index| index.rules(set, bucket).any(|it| it.has_guarantees()));
        if !is_conditional || !has_options() {
            return Ok(());
        }

        let request = Request::IsDeposed { bucket: bucket.into(), key: version.key.clone(), site: site.into() };
        match self.store.coordinate(request, None).await {
            Ok((Reply::IsDeposed(true), _)) => {
                Err(retry(Why::new(Reason::Unavailable, "another site has taken over the conditional writes")))
            }
            Ok(_) | Err(Error::Invalid(_)) => Ok(()),
            Err(error) => Err(ack_error(error)),
        }
    }
}
