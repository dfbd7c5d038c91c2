//! Carries the store's conditional writes to the deciding site, and returns each outcome. Any replicator of a site can do
//! this. Under `CommitOrder`, a write first waits for the site's earlier ones, which it would otherwise overtake.
use super::{Coordination, OptionLink};
use anyhow::{Context, anyhow, ensure};
use futures::{StreamExt, stream};
use isthmus_backend::Body;
use isthmus_peer::{Ack, Outgoing, Portion};
use isthmus_report::LinkReport;
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::Worker;
use storage_object::coordination::{Outcome, Proposal, Reply, Request};
use storage_object::copies::References;
use storage_object::site_roles;
use tokio::time::{Instant, sleep, timeout_at};

/// The writes that are forwarded at once. It is well below the number of versions that a peer receives at once, because a
/// forwarded write can wait there for a replicated one.
const AT_ONCE: usize = 64;
/// How long one request to the store waits for a write.
const POLL_MILLIS: u64 = 5_000;
/// The pause after the store has failed to answer.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a write waits for the earlier ones. The store waits at least 15 s for the outcome.
const EARLIER_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two measurements of a link meanwhile.
const MEASURE_PAUSE: Duration = Duration::from_millis(20);

impl Coordination {
    pub(super) async fn forward_writes(&self) {
        self.links_where(OptionLink::has_deciding_site).await;
        let worker = &Worker::start("forwarded-writes");
        let next = async || {
            self.links_where(OptionLink::has_deciding_site).await;
            let poll = self.store.coordinate(Request::NextProposal { wait_millis: POLL_MILLIS }, None);
            match worker.try_pass("Cannot fetch the conditional writes to forward from the store.", poll).await {
                Some((Reply::Proposal(proposal), data)) => return Some((*proposal, data)),
                Some(_) => {}
                None => sleep(RETRY_PAUSE).await,
            }
            None
        };
        let forward = |(proposal, data): (Proposal, Option<Body>)| async move {
            let number = proposal.number;
            let outcome = self.forward(proposal, data).await.unwrap_or_else(|e| Outcome::Failed(e.to_string()));
            if let Err(error) = self.store.coordinate(Request::Resolve { number, outcome }, None).await {
                tracing::warn!(%error, "Cannot return the outcome of a conditional write to the store.");
            }
        };
        stream::repeat(()).filter_map(|()| next()).for_each_concurrent(AT_ONCE, forward).await;
    }

    /// Whether a third site needs the earlier writes from this link. Where rules relay, the deciding site sends them in order.
    async fn must_precede(&self, link: &OptionLink) -> anyhow::Result<bool> {
        if link.view.rule.forward_all || link.view.settings().suspend {
            return Ok(false);
        }
        let groups = self.store.failover(site_roles::Request::List).await?.unwrap_or_default();
        let mut of_bucket = groups.values().filter(|(group, _)| group.buckets().contains(&link.view.rule.bucket));
        Ok(!of_bucket.any(|(group, _)| group.term.excused.contains(&link.view.peer.site_id())))
    }

    /// Waits until a link has delivered all that was committed until `at`, by the store's clock.
    async fn delivered(&self, link: &OptionLink, at: u64) {
        let began = self.clock.now_millis();
        let has_passed = |it: &LinkReport| {
            it.rule == link.view.rule.name
                && it.peer == link.name.peer
                && it.lag_seconds.is_some()
                && it.measured_at > began
                && it.oldest_pending.is_none_or(|oldest| oldest > at)
        };
        loop {
            sleep(MEASURE_PAUSE).await;
            let route = self.links.watch(&link.name).and_then(|watch| watch.route.borrow().clone());
            route.iter().for_each(|route| route.measure.notify_one());
            let own = self.links.report(&link.name).filter(LinkReport::is_pushed_here);
            let reports = match own {
                Some(report) => vec![report],
                None => self.elsewhere.reports().await,
            };
            if reports.iter().any(has_passed) {
                return;
            }
        }
    }

    /// Sends one write to the deciding site. The error is the reason for the client.
    async fn forward(&self, proposal: Proposal, data: Option<Body>) -> anyhow::Result<Outcome> {
        let Proposal { rule, site, version, terms, traceparent, .. } = proposal;
        let links = self.option_links.borrow().clone();
        let link = links.iter().find(|link| link.view.rule.name == rule && link.view.peer.site_id() == site);
        let link = link.with_context(|| format!("rule {rule} no longer replicates to site {site}"))?;
        ensure!(!link.view.settings().suspend, "replication to site {site} is suspended");
        let connection = self.connection(link).with_context(|| format!("site {site} is unreachable"))?;
        if link.view.is_ordered() {
            let deadline = Instant::now() + EARLIER_TIMEOUT;
            for other in links.iter() {
                if other.view.rule.name == rule && (other.name == link.name || self.must_precede(other).await?) {
                    let delivered = timeout_at(deadline, Box::pin(self.delivered(other, version.max_hlc().millis())));
                    let peer = &other.name.peer;
                    ensure!(delivered.await.is_ok(), "earlier writes have not reached {peer} yet; nothing was written");
                }
            }
        }
        let outgoing = |body| Outgoing {
            link: self.owned_name(link).unwrap_or_default(),
            epoch: 0,
            may_send: Arc::new(|| true),
            bucket: link.view.destination.bucket.clone(),
            body,
            version: (*version).clone(),
            portion: Portion::Whole,
            traceparent: traceparent.clone(),
            relayed: false,
            extension: None,
            on_sent: None,
        };
        // The deciding site may have the data of a copy. Otherwise the write is proposed again, which is idempotent.
        let size = version.birth.as_ref().map_or(0, |birth| birth.sent_bytes());
        if References::of(&version).covering(0..size).is_some()
            && let Ok(Ack::Decided(outcome)) = connection.propose(outgoing(None), terms.clone()).await
            && !matches!(*outcome, Outcome::Failed(_))
        {
            return Ok(*outcome);
        }
        let outgoing = outgoing(data.filter(|_| !version.is_delete_marker()));
        match connection.propose(outgoing, terms).await.map_err(|error| anyhow!("site {site}: {error}"))? {
            Ack::Decided(outcome) => Ok(*outcome),
            Ack::Refused(why) | Ack::Retry { why, .. } => Err(anyhow!("site {site} refused it: {}", why.message)),
            Ack::ClockAhead { .. } => Err(anyhow!("the clock of this site is ahead of the clock of site {site}")),
            _ => Err(anyhow!("site {site} gave an unexpected answer")),
        }
    }
}
