//! Tells a store in another process whether its site has lost data. A store that started on empty drives serves no S3
//! requests until then (`isthmus serve --only store --wait-for-replicator`).
//!
//! The evidence comes from the journal, from the Kubernetes API server if the journal was lost too, and otherwise from the
//! peers. If none of them remembers an earlier store, the site is new.
use crate::operations::failover::Groups;
use crate::outbound::refill::Refill;
use crate::outbound::resources::SiteResources;
use crate::sharing::members::Members;
use isthmus_backend::{self as store, Completeness, Store};
use isthmus_journal::{self as journal, Journal};
use isthmus_rule::Resources;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage_core::worker::{self, Worker};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How often the store is asked for its state.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long an empty store waits for peers. They may not exist yet, if the sites are installed one after another.
const PEERS_WAIT_MAX: Duration = Duration::from_secs(20);

/// Why a check did not finish.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error(transparent)]
    Journal(#[from] journal::Error),
    #[error(transparent)]
    Roles(#[from] crate::error::AdminError),
    #[error("too few drives are online, or the journal cannot be written")]
    Undecided,
}

/// Keeps the store's completeness in step with what the replicator knows about data loss.
pub(crate) struct CompletenessCheck {
    store: Arc<dyn Store>,
    journal: Arc<dyn Journal>,
    groups: Arc<Groups>,
    refill: Arc<Refill>,
    members: Arc<Members>,
    rules: watch::Receiver<Resources>,
    /// Whether the site was connected to another site before this process started. An empty store then means data loss.
    pub had_peers: bool,
    /// Whether the store last said that it is waiting for this check.
    is_awaited: AtomicBool,
}

impl CompletenessCheck {
    pub fn new(
        shared: &SiteResources,
        refill: Arc<Refill>,
        rules: watch::Receiver<Resources>,
        members: Arc<Members>,
        groups: Arc<Groups>,
    ) -> Self {
        let SiteResources { store, journal, .. } = shared.clone();
        let is_awaited = AtomicBool::new(false);
        CompletenessCheck { groups, store, journal, refill, members, rules, had_peers: false, is_awaited }
    }

    /// Runs until the future is dropped. Returns immediately if the store runs in this process.
    pub async fn run(&self) {
        if self.store.readers().is_none() {
            return;
        }
        let worker = Worker::start("data-loss-check");
        let mut waits_since = None;
        loop {
            worker.try_pass("Cannot check the store for data loss; will retry.", self.pass(&mut waits_since)).await;
            sleep(INTERVAL).await;
        }
    }

    /// Returns why the store serves no S3 requests, if it is waiting for this check.
    pub fn trouble(&self) -> Option<String> {
        let message = "the store started on empty drives, and serves no S3 requests until it has been checked for data \
                       loss: see data-loss-check in isthmus status --workers";
        self.is_awaited.load(Ordering::Relaxed).then(|| message.into())
    }

    async fn pass(&self, waits_since: &mut Option<Instant>) -> Result<(), Error> {
        let reported = self.store.completeness(None).await?;
        let is_unchecked = matches!(reported, Some((Completeness::Unchecked, _)));
        self.is_awaited.store(is_unchecked, Ordering::Relaxed);
        let Some((state, end)) = reported.filter(|(state, _)| *state != self.known_state()) else { return Ok(()) };
        // Another replicator of the site may know more.
        self.refill.learn(&self.journal.verb_states().await?);
        if !self.refill.check_now(None).await {
            return Err(Error::Undecided);
        }
        let has_other_evidence = match state {
            Completeness::Unchecked => self.had_peers,
            // The journal that recorded the loss has been lost too.
            Completeness::Resyncing => self.refill.last_loss().load(Ordering::Relaxed) == 0,
            Completeness::Complete => false,
        };
        if has_other_evidence && self.refill.open_loss().is_none() && !self.refill.assume_loss(end.clone()).await {
            return Err(Error::Undecided);
        }
        if is_unchecked
            && self.refill.open_loss().is_none()
            && let Some(peer) = self.silent_peer()
        {
            if waits_since.get_or_insert_with(Instant::now).elapsed() < PEERS_WAIT_MAX {
                worker::postpone(format_args!("until {peer} has said whether it remembers this site's store"));
                return Ok(());
            }
            tracing::warn!(peer, "A peer has not said whether it remembers this site; assuming that the site is new.");
        }
        // An empty store must not accept writes before it knows that it may be a standby.
        if is_unchecked && self.groups.is_needed() {
            self.groups.configure().await?;
        }
        self.store.completeness(Some((self.known_state(), end))).await?;
        self.is_awaited.store(false, Ordering::Relaxed);
        *waits_since = None;
        Ok(())
    }

    fn known_state(&self) -> Completeness {
        if self.refill.open_loss().is_some() { Completeness::Resyncing } else { Completeness::Complete }
    }

    /// Returns a peer that shares a bucket with this site, but has not yet said what it remembers of the local store.
    fn silent_peer(&self) -> Option<String> {
        if let Some(member) = self.members.unheard().pop() {
            return Some(member);
        }
        let set = &self.rules.borrow();
        let is_destination =
            |name: &str| set.rules.values().flat_map(|rule| &rule.destinations).any(|d| d.peer == name);
        let mut sharing = set.peers.values().filter(|peer| !peer.inbound.is_empty() || is_destination(&peer.name));
        sharing.find(|peer| !self.refill.has_heard(&peer.site_id)).map(|peer| peer.name.clone())
    }
}
