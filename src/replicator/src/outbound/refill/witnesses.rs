//! Records which other sites have shown whether they remember an earlier store of this site.
use super::Refill;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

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
        self.memory.lock().called_at = Some(Instant::now());
    }

    /// Whether there was such a call within `limit`. With `was_called`, an earlier process saw one, which counts as made now.
    pub(crate) fn was_called_within(&self, limit: Duration, was_called: bool) -> bool {
        let mut memory = self.memory.lock();
        if was_called {
            memory.called_at.get_or_insert_with(Instant::now);
        }
        memory.called_at.is_some_and(|at| at.elapsed() < limit)
    }
}
