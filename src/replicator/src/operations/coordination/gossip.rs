//! Exchanges the store's views on the deciding sites with each peer, over the links that this process owns.
use super::{Coordination, OptionLink};
use anyhow::{anyhow, bail};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use isthmus_peer::client::Connection;
use isthmus_peer::frame::reconcile::Answer;
use isthmus_peer::frame::roles::RoleNews;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::worker::Worker;
use storage_object::coordination::{Reply, Request};
use tokio::time::{Instant, sleep, timeout};

/// The pause between two exchanges with a peer.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause while a site is about to start deciding, because conditional writes wait meanwhile.
const UNSETTLED_INTERVAL: Duration = Duration::from_millis(100);
/// How long the exchange of one frame may take.
const TIMEOUT: Duration = Duration::from_secs(3);
/// A peer closes the connection after a frame that is too large. This many fit, also with the longest prefixes.
const VIEWS_PER_FRAME: usize = 512;

impl Coordination {
    /// Runs one exchange per peer at a time, so that a silent peer delays no other.
    pub(super) async fn gossip(&self) {
        self.links_where(OptionLink::has_deciding_site).await;
        let worker = Worker::start("deciding-site");
        let (mut running, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
        let mut began: BTreeMap<String, Instant> = BTreeMap::new();
        loop {
            let links = self.option_links.borrow().clone();
            began.retain(|_, at| at.elapsed() < INTERVAL);
            let is_unsettled = self.roles().iter().any(|role| !role.is_available && role.without_option.is_empty());
            for peer in links.iter().filter(|link| link.has_deciding_site()).map(|link| &link.name.peer) {
                let is_due = began.get(peer).is_none_or(|at| is_unsettled && at.elapsed() >= UNSETTLED_INTERVAL);
                if is_due && busy.insert(peer.clone()) {
                    began.insert(peer.clone(), Instant::now());
                    let (links, peer) = (links.clone(), peer.clone());
                    running.push(async move { (self.exchange(&links, &peer).await, peer) });
                }
            }
            tokio::select! {
                biased;
                Some((result, peer)) = running.next() => {
                    busy.remove(&peer);
                    worker.try_pass("Cannot agree on the deciding site with a peer.", async { result }).await;
                }
                () = sleep(UNSETTLED_INTERVAL) => {}
            }
        }
    }

    /// Sends a peer the views of all prefixes that are replicated to it, and passes its answers to the store.
    async fn exchange(&self, links: &[OptionLink], peer: &str) -> anyhow::Result<()> {
        let links: Vec<_> = links.iter().filter(|link| link.has_deciding_site() && link.name.peer == peer).collect();
        for some in links.chunks(VIEWS_PER_FRAME) {
            let exchange = timeout(TIMEOUT, self.exchange_frame(some, peer));
            exchange.await.map_err(|_| anyhow!("peer {peer} did not answer in time"))??;
        }
        Ok(())
    }

    async fn exchange_frame(&self, links: &[&OptionLink], peer: &str) -> anyhow::Result<()> {
        let (mut asked, mut news, mut connection) = (Vec::new(), Vec::new(), None::<Arc<Connection>>);
        for link in links {
            let Some((name, line)) = self.owned_name(link).zip(self.connection(link)) else { continue };
            let (bucket, prefix) = (link.view.rule.bucket.clone(), link.view.rule.filter.prefix.clone());
            let request = Request::View { bucket, prefix: prefix.clone() };
            let (Reply::View(Some(view)), _) = self.store.coordinate(request, None).await? else { continue };
            news.push(RoleNews { link: name, bucket: link.view.destination.bucket.clone(), prefix, view });
            asked.push(link);
            connection = Some(line);
        }
        let Some(connection) = connection else { return Ok(()) };
        let asked_at = Instant::now();
        let views = match connection.exchange_roles(news).await {
            Ok(Answer::Roles(views)) if views.len() == asked.len() => views,
            Ok(Answer::Refused(why) | Answer::Unavailable(why)) => bail!("peer {peer}: {why}"),
            Ok(_) => bail!("peer {peer} gave an unexpected answer"),
            Err(error) => bail!("peer {peer}: {error}"),
        };
        for (link, view) in asked.into_iter().zip(views) {
            let (bucket, prefix) = (link.view.rule.bucket.clone(), link.view.rule.filter.prefix.clone());
            let site = link.view.peer.site_id();
            let is_complete = self.refill.is_complete_for(&site);
            self.store.coordinate(Request::Hear { bucket, prefix, site, view, is_complete }, None).await?;
            self.answered.lock().insert(link.name.clone(), asked_at);
        }
        Ok(())
    }
}
