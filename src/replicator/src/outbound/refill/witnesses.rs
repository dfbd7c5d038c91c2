//! Records which other sites have shown whether they remember an earlier store of this site, and what they have yet to send.
use super::Refill;
use std::collections::{BTreeMap, BTreeSet};
use storage_object::gaps::Gaps;

impl Refill {
    /// Records that the peer with this site ID remembers no store of this site, or that its mark has been checked.
    pub(crate) fn note_answer(&self, site: &str) {
        if self.memory.lock().answered.insert(site.into()) {
            self.news.notify_one();
        }
    }

    /// Returns the site IDs that [`Refill::note_answer`] has recorded in this process.
    pub(crate) fn answered(&self) -> BTreeSet<String> {
        self.memory.lock().answered.clone()
    }

    /// Records that an unauthenticated client has called this site by its name, and refused its certificate.
    pub(crate) fn note_call(&self) {
        self.memory.lock().was_called = true;
    }

    /// Whether this process has had such a call.
    pub(crate) fn was_called(&self) -> bool {
        self.memory.lock().was_called
    }

    /// Whether the peer with this site ID should say of which buckets a first copy is due.
    pub(crate) fn wants_uncopied(&self, site: &str) -> bool {
        let memory = self.memory.lock();
        memory.is_new || !memory.uncopied.contains_key(site)
    }

    /// Records that answer. It is `None` if the peer does not count this site as a member yet.
    pub(crate) fn note_uncopied(&self, site: &str, buckets: Option<BTreeSet<String>>) {
        let earlier = self.memory.lock().uncopied.insert(site.into(), buckets.clone());
        if earlier != Some(buckets) {
            self.news.notify_one();
        }
    }

    /// Returns what [`Refill::note_uncopied`] has recorded in this process.
    pub(crate) fn uncopied(&self) -> BTreeMap<String, Option<BTreeSet<String>>> {
        self.memory.lock().uncopied.clone()
    }

    /// Records what the store's gaps say about the site.
    pub(crate) fn note_gaps(&self, gaps: &Gaps) {
        let mut memory = self.memory.lock();
        (memory.is_new, memory.accepts_loss) = (gaps.is_new, gaps.accepts_loss);
    }

    /// Whether the store started empty, and may still lack what its peers hold.
    pub(crate) fn is_new(&self) -> bool {
        self.memory.lock().is_new
    }

    /// Whether the site is resyncing, and no operator has let it serve clients meanwhile.
    pub(crate) fn refuses_clients(&self) -> bool {
        self.open_loss().is_some() && !self.memory.lock().accepts_loss
    }
}
