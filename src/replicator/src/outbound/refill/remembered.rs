//! Exchanges high-water marks without a bucket, so that a site that has lost its buckets and its journal learns of that before
//! it asks for clients.
use super::marks::OwnStore;
use super::{MarkRow, Refill};

impl Refill {
    /// Encodes what this site remembers of the store of `site`.
    pub(crate) fn remembered_mark(&self, site: &str) -> Option<String> {
        let mark = self.memory.lock().peers.get(site).cloned()?;
        Some(MarkRow::text(&OwnStore { mark, is_refilled: false }))
    }

    /// Checks the local store against the result of [`Refill::remembered_mark`] at `site`. Returns whether that is done.
    pub(crate) async fn check_remembered(&self, site: &str, mark: &str) -> bool {
        let _judging = self.judging.lock().await;
        // As in `hear`, each peer's mark is checked once, and a loss dated in the future is ignored.
        let told = MarkRow::parse(mark).filter(|told| told.mark.loss <= self.clock.now_millis());
        let Some(told) = told.filter(|_| !self.has_heard(site) && self.store.external().is_none()) else { return true };
        let is_checked = self.evaluate_current_end(None, Some(&told.mark)).await;
        if is_checked {
            self.memory.lock().heard.insert(site.into());
        }
        is_checked
    }
}
