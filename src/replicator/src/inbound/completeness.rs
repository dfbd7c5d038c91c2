//! Tells the store what the site may lack. While such a gap covers a bucket, the store answers nothing by itself that depends on
//! absence or on being current.
//!
//! `evidence` comes from the journal, from the Kubernetes API server if the journal was lost too, and from the peers. `decide`
//! derives the gaps from it. The store saves them, so they outlast the journal and need no running replicator.
mod decide;
mod evidence;

use super::pull::{Resync, Site};
use crate::error::AdminError;
use crate::monitoring::received::Receipts;
use crate::operations::failover::Groups;
use crate::outbound::refill::Refill;
use crate::outbound::resources::SiteResources;
use isthmus_backend::{self as store, Completeness, Cursor, Store};
use isthmus_journal::{self as journal, Journal};
use isthmus_report::{Code, Condition};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage_core::worker::Worker;
use storage_object::gaps::{Cause, Gap, Gaps, GapsAt};
use tokio::time::{sleep, timeout};

/// How often the store is asked for its state.
const INTERVAL: Duration = Duration::from_secs(1);
/// The same while clients get 503.
const SHORT_INTERVAL: Duration = Duration::from_millis(200);
/// How often the check looks whether the replicator has applied its resources.
const START_POLL: Duration = Duration::from_millis(10);

/// Why a check did not finish.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error(transparent)]
    Journal(#[from] journal::Error),
    #[error(transparent)]
    Roles(#[from] AdminError),
    #[error("too few drives are online, or the journal cannot be written")]
    Undecided,
}

/// Keeps the store's gaps in step with what the replicator knows.
pub(crate) struct CompletenessCheck {
    store: Arc<dyn Store>,
    journal: Arc<dyn Journal>,
    groups: Arc<Groups>,
    refill: Arc<Refill>,
    site: Arc<Site>,
    resync: Arc<Resync>,
    received: Arc<Receipts>,
    /// Whether the site was connected to another site before this process started. An empty store then means data loss.
    pub had_peers: bool,
    /// Whether the store last said that it is waiting for this check.
    is_awaited: AtomicBool,
    /// The gaps that the store last had.
    open: Mutex<BTreeSet<Gap>>,
    /// Held while the gaps are read and replaced, so that a pass cannot undo a confirmation.
    changing: tokio::sync::Mutex<()>,
}

impl CompletenessCheck {
    pub fn new(
        shared: &SiteResources,
        site: Arc<Site>,
        resync: Arc<Resync>,
        received: Arc<Receipts>,
        groups: Arc<Groups>,
    ) -> Self {
        let SiteResources { store, journal, .. } = shared.clone();
        let refill = site.comparer.refill.clone();
        let (had_peers, is_awaited, open, changing) = Default::default();
        CompletenessCheck {
            store,
            journal,
            groups,
            refill,
            site,
            resync,
            received,
            had_peers,
            is_awaited,
            open,
            changing,
        }
    }

    /// Runs until the future is dropped. Returns immediately if the store saves no gaps.
    pub async fn run(&self, is_ready: impl Fn() -> bool) {
        if self.store.readers().is_none() && matches!(self.store.gaps(None).await, Ok(None)) {
            return;
        }
        while !is_ready() {
            sleep(START_POLL).await;
        }

        let worker = Worker::start("data-loss-check");
        let mut has_resumed = false;
        loop {
            let warning = "Cannot check the store for data loss; will retry.";
            let has_passed = worker.try_pass(warning, Box::pin(self.pass())).await.is_some();
            let open = self.open.lock().clone();
            if has_passed && !has_resumed {
                has_resumed = true;
                self.resync.resume_restores(&open);
            }
            let interval = if has_passed && !open.is_empty() { SHORT_INTERVAL } else { INTERVAL };
            _ = timeout(interval, self.refill.news.notified()).await;
        }
    }

    /// Returns why the store serves no S3 requests, if it is waiting for this check.
    pub fn trouble(&self) -> Option<String> {
        let message = "the store started on empty drives, and serves no S3 requests until it has been checked for data \
                       loss: see data-loss-check in isthmus status --workers";
        self.is_awaited.load(Ordering::Relaxed).then(|| message.into())
    }

    /// Returns a condition for each open gap, and for each unfinished recovery from a peer that no open gap names.
    pub fn conditions(&self) -> Vec<Condition> {
        let running = self.resync.gaps();
        let mut all = self.open_conditions(&running);

        // An operator may have accepted a recovery's gap, and some stores save none.
        for gap in running.iter().filter(|gap| !gap.source.is_empty()) {
            let peer = self.peer_name(&gap.source);
            let resource = format!("Peer/{peer}");
            if all.iter().all(|it| it.resource != resource) {
                all.push(Condition::new(&resource, Code::NotRecovered, decide::describe_recovery(gap, &peer)));
            }
        }

        let mut others = self.resync.pending_fetches();
        others.retain(|other| all.iter().all(|it| it.resource != other.resource));
        all.extend(others);
        all
    }

    /// Describes the gaps that stay open until their sources have delivered, or until an operator accepts them.
    pub fn awaited(&self) -> Vec<String> {
        let open = self.open_conditions(&self.resync.gaps());
        open.into_iter().filter(|it| it.code() != Code::Starting).map(|it| it.message).collect()
    }

    /// Returns a condition for each open gap. `running` are the gaps of the recoveries that have not ended.
    fn open_conditions(&self, running: &[Gap]) -> Vec<Condition> {
        // A command that waits for a recovery returns a moment before the store has closed its gap.
        let mut open = self.open.lock().clone();
        open.retain(|gap| !gap.brings_old_versions() || running.contains(gap));

        let has_named_source = open.iter().any(|gap| gap.cause != Cause::Lost || !gap.source.is_empty());
        let mut all = Vec::new();
        for gap in &open {
            // The resync ends by itself once the gaps that name a source have closed.
            if gap.cause == Cause::Lost && gap.source.is_empty() && has_named_source {
                continue;
            }
            let peer = self.peer_name(&gap.source);
            let resource = if peer.is_empty() { format!("Site/{}", self.site.name) } else { format!("Peer/{peer}") };
            let is_recovery = gap.brings_old_versions() && !peer.is_empty();
            let code = match gap.cause {
                // Every new site has this gap until its first check is saved.
                Cause::Unchecked => Code::Starting,
                _ if is_recovery => Code::NotRecovered,
                _ => Code::MayBeIncomplete,
            };
            let condition = Condition::new(&resource, code, decide::describe(gap, &peer));
            if !all.contains(&condition) {
                all.push(condition);
            }
        }
        all
    }

    /// Returns the name of the Peer with this site ID, or else `source` itself.
    fn peer_name(&self, source: &str) -> String {
        let set = self.site.rules.borrow();
        set.peers.values().find(|peer| peer.site_id == source).map_or(source, |peer| peer.name.as_str()).to_owned()
    }

    /// Closes all gaps on an operator's word, and returns whether there were any.
    pub async fn confirm(&self) -> Result<bool, store::Error> {
        let _changing = self.changing.lock().await;
        let Some(GapsAt { gaps, end }) = self.saved_gaps().await? else { return Ok(false) };
        if gaps.open.is_empty() {
            return Ok(false);
        }

        tracing::warn!(gaps = ?gaps.open, "An operator has let this site serve clients with the data that it has.");
        self.save(decide::confirm(&gaps), end).await?;
        if let Some(without_source) = gaps.open.iter().find(|gap| gap.cause == Cause::NoSource) {
            self.refill.end(without_source.since).await;
        }
        Ok(true)
    }

    async fn pass(&self) -> Result<(), Error> {
        let _changing = self.changing.lock().await;
        let reported = self.store.completeness(None).await?;
        let is_unchecked = matches!(reported, Some((Completeness::Unchecked, _)));
        self.is_awaited.store(is_unchecked, Ordering::Relaxed);
        let saved = self.saved_gaps().await?;
        self.remember(saved.as_ref());

        let state = reported.as_ref().map(|(state, _)| *state);
        let has_state_changed = state.is_some_and(|state| state != self.known_state());
        if !has_state_changed && self.changed_gaps(saved.as_ref()).await?.is_none() {
            return Ok(());
        }

        // Another replicator of the site may know more.
        self.refill.learn(&self.journal.verb_states().await?);
        if !self.refill.check_now(None).await {
            return Err(Error::Undecided);
        }

        // The store may remember a loss that the journal does not, because that has been lost too.
        let has_saved_loss = saved.iter().flat_map(|it| &it.gaps.open).any(|gap| gap.cause == Cause::Lost);
        let remembers_loss = has_saved_loss || state == Some(Completeness::Resyncing);
        let is_forgotten = remembers_loss && self.refill.last_loss().load(Ordering::Relaxed) == 0;
        let has_other_evidence = is_forgotten || is_unchecked && self.had_peers;
        let end = reported.map(|(_, end)| end).or_else(|| saved.as_ref().map(|it| Cursor(it.end.clone().into())));
        let Some(end) = end else { return Ok(()) };
        if has_other_evidence && self.refill.open_loss().is_none() && !self.refill.assume_loss(end.clone()).await {
            return Err(Error::Undecided);
        }

        // The gaps are saved first, because the new state lets clients in.
        if let Some(gaps) = self.changed_gaps(saved.as_ref()).await? {
            self.save(gaps, end.0.to_vec()).await?;
        }
        // An empty store must not accept writes before it knows that it may be a standby.
        if is_unchecked && self.groups.is_needed() {
            self.groups.configure().await?;
        }
        self.store.completeness(Some((self.known_state(), end))).await?;
        self.is_awaited.store(false, Ordering::Relaxed);
        Ok(())
    }

    async fn saved_gaps(&self) -> Result<Option<GapsAt>, store::Error> {
        match self.store.gaps(None).await {
            // A store of release 0.4.0 does not know the operation.
            Err(error) if store::is_unknown_operation(&error) => Ok(None),
            saved => saved,
        }
    }

    /// Returns the gaps that the store should have, if they differ from the saved ones.
    async fn changed_gaps(&self, saved: Option<&GapsAt>) -> Result<Option<Gaps>, store::Error> {
        let Some(GapsAt { gaps: saved, .. }) = saved else { return Ok(None) };
        let evidence = evidence::collect(&self.site, &self.resync, &self.received, saved).await?;
        let next = decide::decide(saved, &evidence);
        Ok((next != *saved).then_some(next))
    }

    async fn save(&self, gaps: Gaps, end: Vec<u8>) -> Result<(), store::Error> {
        let saved = self.store.gaps(Some(GapsAt { gaps, end })).await?;
        self.remember(saved.as_ref());
        Ok(())
    }

    fn remember(&self, saved: Option<&GapsAt>) {
        let gaps = saved.map(|it| it.gaps.clone()).unwrap_or_default();
        self.refill.note_gaps(&gaps);
        *self.open.lock() = gaps.open;
    }

    fn known_state(&self) -> Completeness {
        if self.refill.open_loss().is_some() { Completeness::Resyncing } else { Completeness::Complete }
    }
}
