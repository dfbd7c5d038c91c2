//! Detects that a store has lost data, and resyncs it from its peers.
//!
//! Each site saves high-water marks ([`StoreMark`]) of its own and its peers' change feeds in the journal, and
//! exchanges them with every bucket check. A store whose feed is behind one of its marks was wiped or restored from an
//! older copy. Then:
//! - every link to and from that site compares all keys and sends the missing versions (`links`);
//! - the site fetches the versions that it wrote itself, which no link would send back (`inbound/pull.rs`).
//!
//! This state is saved in the journal under [`ROOT`], so the resync continues after a restart or on another replicator.
mod links;
mod marks;
mod remembered;
mod witnesses;

pub use super::send::losses::{LinkLosses, Losses};
use crate::state::observations::{Observations, check_round};
use crate::state::outages::Outages;
use isthmus_backend::{self as store, Cursor, Store};
use isthmus_journal::Journal;
use isthmus_peer::frame::store::{StoreMark, StoreNews};
use isthmus_report::{RefillReport, StoreReport};
use marks::{OwnStore, StoreEnds, is_newer, judge};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage_core::clock::Clock;
use storage_core::worker;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// Prefix of the states in the journal: `own`, `peer/<siteID>`, `compared/<link>` and `fetched/<link>`.
const ROOT: &str = "refill/";
/// The name under which the journal has the loss of the last site that this one has replaced.
const REPLACED_SITE: &str = "replaced-site";
/// How often the local store's high-water mark is renewed. A loss of what was written since the last mark can go unnoticed.
const MARK_EVERY: Duration = Duration::from_secs(5);
/// How far the clocks of two replicators of a site may differ, milliseconds.
const SKEW_MS: u64 = 10_000;
/// A peer's link that has not checked its bucket here for this long counts as no longer running.
const LINK_SILENT: Duration = Duration::from_secs(30);

/// A loss that only the operator knows of, because the journal was lost too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeclaredLoss {
    /// The site has kept its configuration.
    Drives,
    /// The site is new, and replaces one of its name. Its resync cannot end before it replicates with a peer.
    Site,
}

/// Tracks data loss and resync progress at this site and its peers.
pub struct Refill {
    store: Arc<dyn Store>,
    journal: Arc<dyn Journal>,
    clock: Arc<dyn Clock>,
    memory: Mutex<Memory>,
    /// Held while the local store is checked for data loss.
    judging: tokio::sync::Mutex<()>,
    /// Held while a completed comparison or fetch is saved, so that the journal gets the latest one last.
    recording: tokio::sync::Mutex<()>,
    /// Whether the startup check for data loss has finished.
    is_started: watch::Sender<bool>,
    /// When the local store last lost data; see [`Refill::last_loss`].
    last_loss: Arc<AtomicU64>,
    /// Wakes the check of the site's gaps.
    pub(crate) news: Notify,
    /// What else the bucket checks of incoming links reveal, for status reports.
    pub(crate) observations: Arc<Observations>,
    /// The peers whose writes this site lacks because a forced failover went without them.
    pub(crate) outages: Arc<Outages>,
}

#[derive(Default)]
struct Memory {
    own: Option<OwnStore>,
    /// The data loss that the operator declared when starting this process, if any.
    declared: Option<DeclaredLoss>,
    /// When the local store was last checked for data loss.
    judged_at: Option<Instant>,
    /// Whether a bucket check has asked for the mark. An earlier mark may be that of an empty store, which can lose nothing.
    has_told: bool,
    /// When this process first saw the local store, in Unix milliseconds, and where its change feed ended then.
    first_end: Option<(u64, Cursor)>,
    /// The high-water marks of the peers' stores, by site ID.
    peers: BTreeMap<String, StoreMark>,
    /// The site IDs of the peers whose high-water mark for the local store has been checked.
    heard: BTreeSet<String>,
    /// The site IDs of those peers, and of the ones that have no mark.
    answered: BTreeSet<String>,
    /// Whether a client has called this site by its name, and refused its certificate.
    was_called: bool,
    /// What each peer last said of the buckets whose first copy is due, by site ID.
    uncopied: BTreeMap<String, Option<BTreeSet<String>>>,
    /// Whether the store's gaps say that it started empty, and may still lack what its peers hold.
    is_new: bool,
    /// The same for an operator's acceptance of the loss from which the site is resyncing.
    accepts_loss: bool,
    /// For each link, the latest data losses after which it has compared all keys.
    compared: BTreeMap<String, Losses>,
    /// For each link, the latest data loss after which this site's own versions were fetched from its peer.
    fetched: BTreeMap<String, u64>,
    /// For each incoming link, the latest local data loss after which it has compared all keys, and when its peer reported that.
    incoming: BTreeMap<String, (u64, Instant)>,
    /// The number of this site's own versions that the resync has fetched in this process.
    versions: u64,
    /// Descriptions of what the resync is still waiting for.
    waits_for: Vec<String>,
}

/// A mark in the journal. Cursors are opaque bytes.
#[derive(Serialize, Deserialize)]
struct MarkRow {
    loss: u64,
    at: u64,
    end: Vec<u8>,
    #[serde(default)]
    is_refilled: bool,
}

impl MarkRow {
    fn text(own: &OwnStore) -> String {
        let OwnStore { mark, is_refilled } = own;
        let row = MarkRow { loss: mark.loss, at: mark.at, end: mark.end.0.to_vec(), is_refilled: *is_refilled };
        serde_json::to_string(&row).expect("the value serializes to JSON")
    }
    fn parse(text: &str) -> Option<OwnStore> {
        let row: MarkRow = serde_json::from_str(text).ok()?;
        let mark = StoreMark { loss: row.loss, at: row.at, end: Cursor(row.end.into()) };
        Some(OwnStore { mark, is_refilled: row.is_refilled })
    }
}

/// Whether `states`, the key-value entries saved in the journal, record a change feed position of the local store. If so,
/// this site has had a store before.
pub fn knows_store(states: &[(String, String)]) -> bool {
    states.iter().any(|(subject, _)| subject.strip_prefix(ROOT) == Some("own"))
}

/// Whether `states` record a loss of data at this site whose resync has not ended.
pub fn has_open_loss(states: &[(String, String)]) -> bool {
    let own = states.iter().find(|(subject, _)| subject.strip_prefix(ROOT) == Some("own"));
    own.and_then(|(_, text)| MarkRow::parse(text)).is_some_and(|own| own.is_refilled)
}

impl Refill {
    /// Creates an empty tracker. [`Refill::learn`] loads the state from the journal.
    pub(crate) fn new(store: Arc<dyn Store>, journal: Arc<dyn Journal>, clock: Arc<dyn Clock>) -> Self {
        Refill {
            news: Notify::new(),
            observations: Arc::default(),
            outages: Arc::default(),
            store,
            journal,
            clock,
            memory: Mutex::default(),
            judging: Default::default(),
            recording: Default::default(),
            is_started: Default::default(),
            last_loss: Arc::default(),
        }
    }

    /// Records the position at which the local change feed ended before the store accepted writes. Data loss is detected from
    /// this position, because new writes would move the end forward and hide the loss.
    pub(crate) fn store_ended_at(&self, end: Cursor) {
        self.memory.lock().first_end = Some((self.clock.now_millis(), end));
    }

    /// Makes the check at startup begin a resync.
    pub(crate) fn declare(&self, loss: DeclaredLoss) {
        self.memory.lock().declared = Some(loss);
    }

    /// Returns what the operator has declared. A site that replaces a lost one remembers that until its resync ends.
    pub(crate) fn declared_loss(&self) -> Option<DeclaredLoss> {
        if self.open_loss() == Some(self.fetched_after(REPLACED_SITE)) {
            return Some(DeclaredLoss::Site);
        }
        self.memory.lock().declared
    }

    /// Checks the local store for data loss at startup. Data was lost if its change feed ends before the last position
    /// recorded in the journal. The check is skipped if the feed's end at startup is unknown.
    pub(crate) async fn evaluate_start(&self) {
        let _judging = self.judging.lock().await;
        let first_end = self.memory.lock().first_end.clone();
        if let Some((_, end)) = first_end {
            let declared = self.memory.lock().declared;
            let mark = declared.map(|_| self.mark_of_new_loss(end.clone()));
            self.evaluate_at(end, mark.as_ref()).await;
            if let Some(loss) = self.open_loss()
                && declared == Some(DeclaredLoss::Site)
            {
                self.set_fetched(REPLACED_SITE, loss).await;
            }
        }
        self.is_started.send_replace(true);
    }

    /// Waits until the local store has been checked for data loss at startup.
    pub(crate) async fn wait_for_startup_check(&self) {
        // The sender lives as long as `self`.
        let _ = self.is_started.subscribe().wait_for(|is_started| *is_started).await;
    }

    /// Checks the local store for data loss now. Returns whether that was possible. `bucket` is needed for a store that does not
    /// track its completeness.
    pub(crate) async fn check_now(&self, bucket: Option<&str>) -> bool {
        let _judging = self.judging.lock().await;
        self.evaluate_current_end(bucket, None).await
    }

    /// Starts a resync, although no high-water mark shows a loss. Returns whether that is durable.
    pub(crate) async fn assume_loss(&self, end: Cursor) -> bool {
        let _judging = self.judging.lock().await;
        let mark = self.mark_of_new_loss(end);
        self.evaluate_at(mark.end.clone(), Some(&mark)).await
    }

    fn mark_of_new_loss(&self, end: Cursor) -> StoreMark {
        let now = self.clock.now_millis();
        StoreMark { loss: now.max(self.last_loss.load(Ordering::Relaxed) + 1), at: now, end }
    }

    /// Whether the local store has been compared with what the peer with this site ID remembers of it.
    pub(crate) fn has_heard(&self, site: &str) -> bool {
        self.memory.lock().heard.contains(site)
    }

    /// Whether the local store has lost no data, as far as the peer with this site ID can tell. A loss that an operator has
    /// accepted does not count, because its resync may never end.
    pub(crate) fn is_complete_for(&self, site: &str) -> bool {
        self.has_heard(site) && !self.refuses_clients()
    }

    /// Merges the data loss state saved in the journal, which another replicator of the site may have updated. Values only
    /// increase, so an older state has no effect.
    pub(crate) fn learn(&self, states: &[(String, String)]) {
        let mut memory = self.memory.lock();
        for (subject, state) in states {
            let Some(subject) = subject.strip_prefix(ROOT) else { continue };
            let (kind, name) = subject.split_once('/').unwrap_or((subject, ""));
            match (kind, MarkRow::parse(state)) {
                ("own", Some(own)) => {
                    let known = memory.own.get_or_insert_with(|| own.clone());
                    match known.mark.loss.cmp(&own.mark.loss) {
                        std::cmp::Ordering::Less => *known = own,
                        std::cmp::Ordering::Equal => known.is_refilled &= own.is_refilled,
                        std::cmp::Ordering::Greater => {}
                    }
                }
                ("peer", Some(told)) => {
                    let known = memory.peers.entry(name.into()).or_insert_with(|| told.mark.clone());
                    if is_newer(known, &told.mark) {
                        *known = told.mark;
                    }
                }
                ("compared", _) => {
                    let known = memory.compared.entry(name.into()).or_default();
                    *known = known.join(serde_json::from_str(state).unwrap_or_default());
                }
                ("fetched", _) => {
                    let known = memory.fetched.entry(name.into()).or_default();
                    *known = state.parse::<u64>().unwrap_or_default().max(*known);
                }
                _ => {}
            }
        }
        self.show_loss(&memory);
    }

    /// Returns the change feed positions to send to the peer `site` with a bucket check. The two sites use them to detect
    /// that a store has lost data.
    pub(crate) async fn updates_for(&self, site: &str, bucket: &str) -> StoreNews {
        {
            let mut memory = self.memory.lock();
            if !std::mem::replace(&mut memory.has_told, true) {
                memory.judged_at = None;
            }
        }
        self.evaluate_store(bucket, None).await;
        let memory = self.memory.lock();
        let own = memory.own.as_ref().map(|own| own.mark.clone());
        let is_refilled = memory.own.as_ref().is_some_and(|own| own.is_refilled);
        StoreNews { own, remembered: memory.peers.get(site).cloned(), compared_after: None, is_refilled }
    }

    /// Checks for data loss using two change feed positions that a peer sent: the end of the peer's own feed, and the end of
    /// this site's feed as the peer last saw it.
    pub(crate) async fn hear(&self, site: &str, bucket: &str, news: &StoreNews) {
        // A store can only be replaced while no process runs, so each peer's mark is checked once. A loss dated in the
        // future is ignored, because it would hide all later ones.
        let is_possible = |told: &&StoreMark| told.loss <= self.clock.now_millis();
        if let Some(told) =
            news.remembered.as_ref().filter(is_possible).filter(|_| !self.memory.lock().heard.contains(site))
            && self.evaluate_store(bucket, Some(told)).await
        {
            self.memory.lock().heard.insert(site.into());
        }
        // A request without a bucket only carries the peer's own mark.
        if self.has_heard(site) || news.remembered.is_none() && !bucket.is_empty() {
            self.note_answer(site);
        }
        let Some(told) = &news.own else { return };
        if self.memory.lock().peers.get(site).is_some_and(|known| !is_newer(known, told)) {
            return;
        }
        if self
            .save_entry(
                &format!("peer/{site}"),
                &MarkRow::text(&OwnStore { mark: told.clone(), ..OwnStore::default() }),
            )
            .await
        {
            self.memory.lock().peers.insert(site.into(), told.clone());
        }
    }

    /// Records that a peer's link has compared all keys since this site lost data. `compared_after` is the time of that loss,
    /// in Unix milliseconds. It is `None` for older releases, which do not run the comparison.
    pub(crate) fn record_incoming_comparison(&self, site: &str, link: &str, compared_after: Option<u64>) {
        let loss = compared_after.unwrap_or_default();
        self.memory.lock().incoming.insert(format!("{site}/{link}"), (loss, Instant::now()));
    }

    /// Returns the times of the latest data losses, at this site and at the peer, after which `link` has compared all keys.
    pub(crate) fn compared(&self, link: &str) -> Losses {
        self.memory.lock().compared.get(link).copied().unwrap_or_default()
    }

    /// Returns the times of the latest known data losses at this site and at the peer with the site ID `site`.
    pub(crate) fn losses(&self, site: &str) -> Losses {
        let there = self.memory.lock().peers.get(site).map_or(0, |mark| mark.loss);
        Losses { here: self.last_loss.load(Ordering::Relaxed), there }
    }

    /// Returns a value that changes whenever a loss at any site becomes known.
    pub(crate) fn all_losses(&self) -> u64 {
        let memory = self.memory.lock();
        memory.peers.values().map(|mark| mark.loss).fold(self.last_loss.load(Ordering::Relaxed), u64::wrapping_add)
    }

    /// Records in the journal that a link has compared all keys after these data losses.
    async fn set_compared(&self, link: &str, losses: Losses) {
        let _recording = self.recording.lock().await;
        let losses = losses.join(self.compared(link));
        let state = serde_json::to_string(&losses).expect("the value serializes to JSON");
        if self.save_entry(&format!("compared/{link}"), &state).await {
            self.memory.lock().compared.insert(link.into(), losses);
        }
    }

    /// When the local store last lost data, in Unix milliseconds, or 0 if never. Versions written before then are probably
    /// already at the peers.
    pub(crate) fn last_loss(&self) -> Arc<AtomicU64> {
        self.last_loss.clone()
    }

    /// Returns the time of the data loss from which the local store is still resyncing, or `None` if no resync is in
    /// progress.
    pub(crate) fn open_loss(&self) -> Option<u64> {
        self.memory.lock().own.as_ref().filter(|own| own.is_refilled).map(|own| own.mark.loss)
    }

    /// Returns the progress of the local store's resync, or `None` if no resync is in progress.
    pub(crate) fn report(&self) -> Option<RefillReport> {
        let since = self.open_loss()?;
        let memory = self.memory.lock();
        Some(RefillReport { since, versions: memory.versions, waits_for: memory.waits_for.clone() })
    }

    /// Checks the local store for data loss, unless a recent check covers the peer's mark `told`, and saves a new
    /// high-water mark. Returns whether the check was possible.
    async fn evaluate_store(&self, bucket: &str, told: Option<&StoreMark>) -> bool {
        let _judging = self.judging.lock().await;
        if self.was_checked_recently(told) {
            return true;
        }
        self.evaluate_current_end(Some(bucket), told).await
    }

    /// Reads the end of the local change feed, or returns `None` if the store tells it only for a bucket and has no such bucket.
    async fn read_end(&self, bucket: Option<&str>) -> Result<Option<Cursor>, store::Error> {
        // Its feeds are in the journal, one per bucket, and say nothing about the loss of data.
        if self.store.external().is_some() {
            return Ok(None);
        }
        if let Some(bucket) = bucket {
            match self.store.head(bucket).await {
                Err(store::Error::NoSuchBucket(_)) => {}
                head => return head.map(Some),
            }
        }
        match self.store.completeness(None).await? {
            Some((_, end)) => Ok(Some(end)),
            None => Ok(self.store.serving(None).await?.map(|serving| Cursor(serving.end.into()))),
        }
    }

    /// Checks the store at its current end. The caller holds `judging`, or a newer mark could make that end look like a loss.
    async fn evaluate_current_end(&self, bucket: Option<&str>, told: Option<&StoreMark>) -> bool {
        match self.read_end(bucket).await {
            Ok(Some(end)) => self.evaluate_at(end, told).await,
            Ok(None) => false,
            Err(e) => {
                tracing::debug!(bucket, error = %e, "Cannot read the latest change feed position of the local store.");
                worker::fail_quietly(e);
                false
            }
        }
    }

    /// Checks the local store for data loss, given that its change feed ends at `now`. The caller holds `judging`.
    async fn evaluate_at(&self, now: Cursor, told: Option<&StoreMark>) -> bool {
        // The cursors of some stores tell nothing of the order of their ends.
        if !now.has_passed(&now) {
            return true;
        }
        let now_millis = self.clock.now_millis();
        let (known, ends) = {
            let mut memory = self.memory.lock();
            let first = || (now_millis.saturating_sub(SKEW_MS), now.clone());
            let (first_at, first) = memory.first_end.get_or_insert_with(first).clone();
            (memory.own.clone(), StoreEnds { first_at, first, now })
        };
        let own = judge(known.as_ref(), told, &ends, now_millis);
        let known_loss = known.as_ref().map_or(0, |known| known.mark.loss);
        let is_unheard_of = own.mark.loss > told.map_or(known_loss, |told| told.loss.max(known_loss));
        if is_unheard_of && !self.has_most_drives().await {
            tracing::warn!("Too few drives are online to determine whether the store has lost data.");
            return false;
        }
        let is_news = known.as_ref().is_none_or(|known| {
            (known.mark.loss, &known.mark.end, known.is_refilled) != (own.mark.loss, &own.mark.end, own.is_refilled)
        });
        // A loss is durable before any peer hears of it.
        if is_news && !self.save_entry("own", &MarkRow::text(&own)).await {
            return false;
        }
        if own.is_refilled && own.mark.loss > known_loss {
            tracing::warn!(
                "The local store has lost data: it was replaced or restored from an older copy. Resyncing from peers."
            );
        }
        let mut memory = self.memory.lock();
        (memory.own, memory.judged_at) = (Some(own), Some(Instant::now()));
        self.show_loss(&memory);
        true
    }

    /// Whether the last check for data loss is recent, and covers the high-water mark `told` that a peer has sent.
    fn was_checked_recently(&self, told: Option<&StoreMark>) -> bool {
        let memory = self.memory.lock();
        let (Some(own), Some((first_at, first))) = (&memory.own, &memory.first_end) else { return false };
        let ends = StoreEnds { first_at: *first_at, first: first.clone(), now: own.mark.end.clone() };
        let is_covered =
            |told: &StoreMark| told.loss < own.mark.loss || told.loss == own.mark.loss && !ends.have_lost(told);
        memory.judged_at.is_some_and(|at| at.elapsed() < MARK_EVERY) && told.is_none_or(is_covered)
    }

    /// Whether most drives of each erasure set are online. Otherwise the end of the change feed is unknown, and the
    /// store cannot be checked for data loss.
    async fn has_most_drives(&self) -> bool {
        match self.store.health().await {
            Ok(Some(health)) => {
                let store = StoreReport::from(health);
                store.pools_problem.is_none() && store.sets().iter().all(|set| set.online() > set.drives.len() / 2)
            }
            Ok(None) => true,
            Err(_) => false,
        }
    }

    /// Lists the incoming links that have not yet compared all keys after the data loss at the time `loss`.
    pub(crate) fn incoming_behind(&self, loss: u64) -> Vec<String> {
        let incoming = &self.memory.lock().incoming;
        let silence_max = LINK_SILENT + check_round(incoming.len());
        let behind = incoming.iter().filter(|(_, (after, at))| *after < loss && at.elapsed() < silence_max);
        behind.map(|(link, _)| link.clone()).collect()
    }

    /// Returns the last loss after which a fetch was completed, or 0.
    pub(crate) fn fetched_after(&self, link: &str) -> u64 {
        self.memory.lock().fetched.get(link).copied().unwrap_or_default()
    }

    /// Records that a fetch was completed after this loss. Fetches overlap, and one that began earlier may end later, so
    /// the recorded time never decreases.
    pub(crate) async fn set_fetched(&self, link: &str, loss: u64) {
        let _recording = self.recording.lock().await;
        let loss = loss.max(self.fetched_after(link));
        if self.save_entry(&format!("fetched/{link}"), &loss.to_string()).await {
            self.memory.lock().fetched.insert(link.into(), loss);
        }
    }

    pub(crate) fn count_fetched(&self) {
        self.memory.lock().versions += 1;
    }

    pub(crate) fn set_waiting(&self, waits_for: Vec<String>) {
        self.memory.lock().waits_for = waits_for;
    }

    /// Ends the resync that followed the data loss at the time `loss`, unless there has been another loss since.
    pub(crate) async fn end(&self, loss: u64) {
        let _judging = self.judging.lock().await;
        let own = self.memory.lock().own.clone().filter(|own| own.mark.loss == loss && own.is_refilled);
        let Some(own) = own else { return };
        let own = OwnStore { is_refilled: false, ..own };
        if self.save_entry("own", &MarkRow::text(&own)).await {
            let mut memory = self.memory.lock();
            memory.own = Some(own);
            tracing::info!(versions = memory.versions, "Finished resyncing the local store from peers.");
            (memory.versions, memory.waits_for) = Default::default();
            self.news.notify_one();
        }
    }

    /// Saves one entry of the data loss state in the journal, and returns whether it is durable.
    async fn save_entry(&self, subject: &str, state: &str) -> bool {
        let kept = self.journal.set_verb_state(&format!("{ROOT}{subject}"), Some(state)).await;
        if let Err(e) = &kept {
            tracing::warn!(error = %e, "Cannot save the change feed positions used to detect data loss in the journal; will retry.");
            worker::fail_quietly(e);
        }
        kept.is_ok()
    }

    fn show_loss(&self, memory: &Memory) {
        let loss = memory.own.as_ref().map_or(0, |own| own.mark.loss);
        if self.last_loss.swap(loss, Ordering::Relaxed) != loss {
            self.news.notify_one();
        }
    }
}

#[cfg(test)]
mod tests;
