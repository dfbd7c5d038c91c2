//! Makes a link compare all keys after either side has lost data. This is needed because the destination may have lost
//! versions already sent, or the source may have reused feed positions that the link has already passed.
//! `compare/buckets.rs` triggers the comparison, and `outbound/run.rs` runs it.
use super::Refill;
use crate::outbound::send::losses::Losses;
use crate::outbound::send::push::{Route, consumer_name};
use isthmus_backend as store;

impl Refill {
    /// Makes a link compare all keys with its peer, once after each data loss at either site. `there` is the time of the
    /// peer's last data loss in Unix milliseconds, or 0 for none. [`Refill::compared`] reports completion.
    ///
    /// # Errors
    /// Fails if the end of the local change feed cannot be read. The call can be retried.
    pub async fn follow(&self, route: &Route, there: u64) -> Result<(), store::Error> {
        let (link, name) = (&route.losses, consumer_name(&route.id));
        let losses = Losses { here: link.last_here(), there };
        // This is true of the losses that are known when it begins, not of later ones.
        let is_new = link.take_is_new();
        if self.compared(&name).includes(losses) {
            return Ok(());
        }
        if is_new || link.compared.borrow().includes(losses) {
            self.set_compared(&name, losses).await;
            return Ok(());
        }
        let is_told = link.heard.borrow().as_ref().is_some_and(|(heard, _)| heard.includes(losses));
        if !is_told {
            let head = route.head().await?;
            tracing::warn!(bucket = route.bucket, link = name, "One side of the link lost data; comparing all keys.");
            link.heard.send_replace(Some((losses, head)));
        }
        Ok(())
    }

    /// Makes a link compare all keys with its peer `site`, because the destination bucket was deleted and recreated.
    ///
    /// # Errors
    /// Fails if the end of the local change feed cannot be read. The call can be retried.
    pub(crate) async fn compare_again(&self, route: &Route, site: &str) -> Result<(), store::Error> {
        let head = route.head().await?;
        tracing::warn!(bucket = route.bucket, peer = site, "The destination bucket was recreated; comparing all keys.");
        route.losses.heard.send_replace(Some((self.losses(site), head)));
        Ok(())
    }
}
