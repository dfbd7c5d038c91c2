//! Decides when a site must turn clients away after a forced failover. Pure.
//!
//! Such a site is *reconciling*: it has an [`Outage`] of its own, which its replicator ends. A survivor first collects what the
//! other survivors have, and a site that was lost first receives the versions that cover its late writes.
use super::state::{FailoverTerm, Group, Outage};
use storage_model::version::Stamp;

impl Group {
    /// Whether this site's buckets may not show the outcome of the last forced failover yet.
    pub fn is_reconciling(&self) -> bool {
        self.outages.contains_key(&self.site)
    }

    /// Whether this site is reconciling as a survivor.
    pub fn is_collecting(&self) -> bool {
        self.is_reconciling() && !self.term.lost.is_empty() && !self.term.lost.contains_key(&self.site)
    }

    /// Whether a failover was forced without `site`, which may still have writes from before it stepped down.
    pub fn awaits(&self, site: &str) -> bool {
        self.outages.get(site).is_some_and(|outage| outage.returned_at.is_none())
    }

    /// Whether a lost site may have made a change without the survivors' knowledge.
    pub fn may_be_late(&self, Stamp { origin, hlc, .. }: &Stamp) -> bool {
        // If all sites stay active, a lost site's writes merge like any others.
        if self.term.active.is_none() {
            return false;
        }
        let Some(outage) = self.outages.get(origin.as_str()) else { return false };

        let may_have_been_missing = outage.missing_since.is_none_or(|since| since <= hlc.millis());
        let precedes_return = outage.returned_at.is_none_or(|returned| hlc.millis() <= returned);
        may_have_been_missing && precedes_return
    }

    /// Makes this site reconcile if the term that it is about to adopt calls for that.
    pub(super) fn reconcile_for(&mut self, next: &FailoverTerm) {
        let follows_forced_failover = next.takeovers != self.term.takeovers || !next.lost.is_empty();
        if !follows_forced_failover {
            return;
        }
        let was_reconciling = self.outages.remove(&self.site).is_some();

        // An active site that only goes on without a standby has every write.
        let keeps_writer = next.active.is_some() && next.active == self.term.active;
        let may_lack_writes = was_reconciling || !keeps_writer;

        // A lost site waits for the covers of the active site, and a survivor for the writes of the other survivors.
        let has_source = if next.lost.contains_key(&self.site) {
            next.active.is_some()
        } else {
            self.consent.peers.iter().any(|site| !next.lost.contains_key(site))
        };

        if may_lack_writes && has_source {
            self.outages.insert(self.site.clone(), Outage { forced_at: next.at, ..Outage::default() });
        }
    }

    /// Records where the feed ends once this site has collected, because only the writes after that are late.
    pub fn note_collected(&mut self, feed_end: &str) {
        for outage in self.outages.values_mut().filter(|outage| outage.forced_at == self.term.at) {
            // Only the site that forced the failover has a position.
            if let Some(end) = &mut outage.feed_end {
                feed_end.clone_into(end);
            }
        }
    }
}
