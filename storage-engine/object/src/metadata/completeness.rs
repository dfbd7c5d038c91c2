//! Tracks whether a store holds everything that its site has acknowledged.
//!
//! A store on empty drives cannot tell whether its site is new or has lost its data, but its replicator can. The state is
//! a system object, so it survives restarts. A store without that object is complete, unless it holds nothing at all.
//!
//! The result names the feed position that was checked, so it never applies to drives that were replaced meanwhile.
//!
//! The same object has the site's [`gaps`], which say what it may lack.
pub mod gaps;

use super::feed::Feed;
use super::system::SystemObjects;
use super::system::document::DocumentContent;
use crate::Error;
use gaps::{Cause, Gap, Gaps, GapsAt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use storage_core::feed::Cursor;

const KEY: &str = "completeness";
/// The field of the system object that holds the state, as JSON.
const FIELD: &str = "state";
/// The field that holds the gaps, as JSON.
const GAPS_FIELD: &str = "gaps";

/// Whether a store holds everything that its site has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Completeness {
    /// The store started on empty drives, and refuses S3 requests until its replicator has checked it.
    Unchecked = 1,
    /// The site has lost data, so a key that is missing here may exist at a peer.
    Resyncing,
    Complete,
}

/// The state in memory, which every S3 request reads.
pub struct CompletenessState {
    system: Arc<SystemObjects>,
    feed: Arc<Feed>,
    /// The discriminant of a [`Completeness`], or 0 if the store does not track it.
    current: AtomicU8,
    gaps: Mutex<Gaps>,
    /// Whether a gap is open, so that a request need not take the lock.
    has_gaps: AtomicBool,
    /// Whether this process found the drives empty.
    was_empty: AtomicBool,
    /// Whether an empty store counts as complete, instead of waiting for its replicator.
    trusts_empty_drives: AtomicBool,
    /// Whether the state has been read from the drives. The lock is held while they are read or written, so that the drives and
    /// the memory end up with the same state.
    is_loaded: tokio::sync::Mutex<bool>,
}

impl CompletenessState {
    pub(crate) fn new(system: Arc<SystemObjects>, feed: Arc<Feed>) -> Self {
        let (current, gaps, has_gaps, was_empty, trusts_empty_drives, is_loaded) = Default::default();
        CompletenessState { system, feed, current, gaps, has_gaps, was_empty, trusts_empty_drives, is_loaded }
    }

    /// Returns whether the store is complete, or `None` if it does not track that.
    pub fn current(&self) -> Option<Completeness> {
        match self.current.load(Ordering::Acquire) {
            0 => None,
            state if state == Completeness::Complete as u8 => Some(Completeness::Complete),
            state if state == Completeness::Resyncing as u8 => Some(Completeness::Resyncing),
            _ => Some(Completeness::Unchecked),
        }
    }

    /// Whether a gap is open that `selects` accepts.
    pub fn has_gap(&self, selects: impl Fn(&Gap) -> bool) -> bool {
        self.has_gaps.load(Ordering::Acquire) && self.gaps.lock().open.iter().any(selects)
    }

    /// Whether an operator has let the site serve clients although its resync has not ended.
    pub fn accepts_loss(&self) -> bool {
        self.gaps.lock().accepts_loss
    }

    /// Opens a gap if the drives were empty, which lasts until a replicator has checked the store.
    pub async fn expect_check(&self) {
        let _saving = self.is_loaded.lock().await;
        let Some(state) = self.current().filter(|_| self.was_empty.load(Ordering::Relaxed)) else { return };
        let gaps = Gaps { open: [Gap::of_site(Cause::Unchecked, "", 0)].into(), is_new: true, ..Gaps::default() };

        // After a restart, the drives no longer look empty.
        if let Err(error) = self.save_completeness(state, &gaps).await {
            tracing::warn!(%error, "Cannot save that the store started on empty drives.");
        }
        self.publish_gaps(gaps);
    }

    /// Saves `update`, unless it concerns drives that have been replaced since. Returns the gaps afterwards, or `None` if the
    /// store does not track them.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Full`]: the gaps are unchanged; call again.
    pub async fn exchange_gaps(&self, update: Option<GapsAt>) -> Result<Option<GapsAt>, Error> {
        self.load_completeness().await?;
        let _saving = self.is_loaded.lock().await;
        let Some(state) = self.current() else { return Ok(None) };
        if let Some(GapsAt { gaps, end }) = update
            && !self.feed.end().has_lost(&Cursor(end.into()))
        {
            self.save_completeness(state, &gaps).await?;
            self.publish_gaps(gaps);
        }
        let gaps = self.gaps.lock().clone();
        Ok(Some(GapsAt { gaps, end: self.feed.end().0.to_vec() }))
    }

    /// Starts tracking completeness. Call it before anything else is written, or a new store no longer looks empty.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Full`]: the store counts as unchecked until [`Self::load_completeness`] succeeds.
    pub async fn track_completeness(&self) -> Result<(), Error> {
        self.publish_completeness(Completeness::Unchecked);
        self.load_completeness().await
    }

    /// Makes an empty store serve clients until a replicator tells it of a gap.
    pub fn trust_empty_drives(&self) {
        self.trusts_empty_drives.store(true, Ordering::Relaxed);
    }

    /// Reads the state from the drives, if it is tracked and has not been read yet.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Full`]: call again.
    pub async fn load_completeness(&self) -> Result<(), Error> {
        let mut is_loaded = self.is_loaded.lock().await;
        if *is_loaded || self.current().is_none() {
            return Ok(());
        }
        let waits = !self.trusts_empty_drives.load(Ordering::Relaxed);
        if let Some(saved) = self.system.presumed_document(KEY).await? {
            let state = saved.content.fields.get(FIELD).and_then(|text| serde_json::from_str(text).ok());
            let state = state.unwrap_or(Completeness::Unchecked);
            let gaps = saved.content.fields.get(GAPS_FIELD).and_then(|text| serde_json::from_str(text).ok());
            let mut gaps = gaps.unwrap_or(Gaps { is_new: state == Completeness::Unchecked, ..Gaps::default() });

            // A restart that no longer waits does not replace the check.
            let stops_waiting = state == Completeness::Unchecked && !waits;
            if stops_waiting {
                gaps.open.insert(Gap::of_site(Cause::Unchecked, "", 0));
            }
            self.publish_gaps(gaps);
            self.publish_completeness(if stops_waiting { Completeness::Complete } else { state });
        } else {
            let is_empty = self.system.is_empty().await?;
            let gaps = Gaps { is_new: is_empty, ..Gaps::default() };
            let state = if waits && is_empty { Completeness::Unchecked } else { Completeness::Complete };
            if state == Completeness::Unchecked {
                self.save_completeness(state, &gaps).await?;
            }
            self.was_empty.store(is_empty, Ordering::Relaxed);
            self.publish_gaps(gaps);
            self.publish_completeness(state);
        }
        *is_loaded = true;
        Ok(())
    }

    /// Applies the result of a replicator's check. `checked_end` is the end of the change feed that it saw. The result is
    /// ignored if this store never reached that position, because it then concerns drives that have been replaced since.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Full`]: the state is unchanged; call again.
    pub async fn set_completeness(&self, state: Completeness, checked_end: &Cursor) -> Result<(), Error> {
        let _saving = self.is_loaded.lock().await;
        if self.current().is_none_or(|current| current == state) || self.feed.end().has_lost(checked_end) {
            return Ok(());
        }
        let gaps = self.gaps.lock().clone();
        self.save_completeness(state, &gaps).await?;
        self.publish_completeness(state);
        tracing::info!(?state, "The replicator has checked the store for data loss.");
        Ok(())
    }

    async fn save_completeness(&self, state: Completeness, gaps: &Gaps) -> Result<(), Error> {
        let text = serde_json::to_string(&state).expect("the value serializes to JSON");
        let gaps = serde_json::to_string(gaps).expect("the value serializes to JSON");
        let fields = BTreeMap::from([(FIELD.to_owned(), text), (GAPS_FIELD.to_owned(), gaps)]);
        self.system.put_document(KEY, &DocumentContent { fields, ..DocumentContent::default() }).await.map(drop)
    }

    fn publish_gaps(&self, gaps: Gaps) {
        let mut published = self.gaps.lock();
        self.has_gaps.store(!gaps.open.is_empty(), Ordering::Release);
        *published = gaps;
    }

    fn publish_completeness(&self, state: Completeness) {
        self.current.store(state as u8, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::Completeness::{Complete, Resyncing, Unchecked};
    use super::*;
    use crate::Objects;
    use std::sync::Arc;
    use storage_core::clock::SystemClock;
    use storage_drive::open_slots;
    use storage_model::version::Origin;

    fn empty_store(dir: &tempfile::TempDir, name: &str) -> Objects {
        let opened = open_slots(&[dir.path().join(name)], None, false).unwrap();
        Objects::new(opened.drives(), opened.parity, Arc::new(SystemClock), Origin::new("fra"))
    }

    /// Returns the state that a process finds when it starts on the drives of `store`.
    async fn after_restart(store: &Objects) -> Option<Completeness> {
        let restarted = Objects::new(store.sets.drives(), 0, Arc::new(SystemClock), Origin::new("fra"));
        restarted.completeness.track_completeness().await.unwrap();
        restarted.completeness.current()
    }

    #[tokio::test]
    async fn an_empty_store_is_unchecked_until_a_result_for_its_own_drives_arrives() {
        let dir = tempfile::tempdir().unwrap();
        let (store, former) = (empty_store(&dir, "new"), empty_store(&dir, "former"));
        store.completeness.track_completeness().await.unwrap();
        store.completeness.set_completeness(Complete, &former.feed.end()).await.unwrap();
        assert_eq!([store.completeness.current(), after_restart(&store).await], [Some(Unchecked); 2]);
        for state in [Resyncing, Complete] {
            store.completeness.set_completeness(state, &store.feed.end()).await.unwrap();
            assert_eq!([store.completeness.current(), after_restart(&store).await], [Some(state); 2]);
        }
    }

    #[tokio::test]
    async fn a_store_that_trusts_empty_drives_still_remembers_a_resync() {
        let dir = tempfile::tempdir().unwrap();
        let store = empty_store(&dir, "new");
        store.completeness.trust_empty_drives();
        store.completeness.track_completeness().await.unwrap();
        assert_eq!(store.completeness.current(), Some(Complete));
        store.completeness.set_completeness(Resyncing, &store.feed.end()).await.unwrap();
        assert_eq!(after_restart(&store).await, Some(Resyncing));
    }

    #[tokio::test]
    async fn a_restart_does_not_replace_the_expected_check() {
        let dir = tempfile::tempdir().unwrap();
        let store = empty_store(&dir, "new");
        store.completeness.trust_empty_drives();
        store.completeness.track_completeness().await.unwrap();
        store.completeness.expect_check().await;

        let restarted = Objects::new(store.sets.drives(), 0, Arc::new(SystemClock), Origin::new("fra"));
        restarted.completeness.track_completeness().await.unwrap();
        assert!(restarted.reader.may_lack("logs"));
    }

    #[tokio::test]
    async fn a_store_that_stops_waiting_before_its_check_may_be_incomplete() {
        let dir = tempfile::tempdir().unwrap();
        let store = empty_store(&dir, "new");
        store.completeness.track_completeness().await.unwrap();

        let restarted = Objects::new(store.sets.drives(), 0, Arc::new(SystemClock), Origin::new("fra"));
        restarted.completeness.trust_empty_drives();
        restarted.completeness.track_completeness().await.unwrap();
        assert_eq!(restarted.completeness.current(), Some(Complete));
        assert!(restarted.reader.may_lack("logs"));
    }

    #[tokio::test]
    async fn gaps_survive_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let store = empty_store(&dir, "new");
        store.completeness.trust_empty_drives();
        store.completeness.track_completeness().await.unwrap();
        let mut update = store.completeness.exchange_gaps(None).await.unwrap().unwrap();
        assert!(update.gaps.is_new && !store.reader.may_lack("logs"));

        update.gaps.open.insert(Gap::of_site(Cause::Unheard, "ams", 0));
        store.completeness.exchange_gaps(Some(update)).await.unwrap();
        let restarted = Objects::new(store.sets.drives(), 0, Arc::new(SystemClock), Origin::new("fra"));
        restarted.completeness.track_completeness().await.unwrap();
        assert!(store.reader.may_lack("logs") && restarted.reader.may_lack("logs"));
    }

    #[tokio::test]
    async fn a_store_that_held_data_before_it_was_tracked_is_complete() {
        let dir = tempfile::tempdir().unwrap();
        let store = empty_store(&dir, "old");
        store.system.put_document("any", &DocumentContent::default()).await.unwrap();
        store.completeness.set_completeness(Resyncing, &store.feed.end()).await.unwrap();
        assert_eq!((store.completeness.current(), after_restart(&store).await), (None, Some(Complete)));
    }
}
