//! Replicates the buckets of SiteReplications and BucketClasses: has the store exchange them with each member, and publishes the
//! written resources together with the rules and grants of the shared buckets, and with the terms of each link.
//!
//! Only the store's answer or a changed resource removes a derived rule, so an outage never costs a link its position.
mod exchange;
mod peer_windows;

use super::members::{Members, StoreError, bindings};
use exchange::Exchange;
use isthmus_rule::Resources;
use isthmus_rule::derived;
use peer_windows::PeerWindows;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_core::shared_buckets::{Request, Response, Status};
use storage_core::worker::{self, Worker};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// How long the store may wait for a change of its shared buckets.
const WAIT_MILLIS: u64 = 15_000;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Each listing and each new rule set costs time for every bucket, so a large site lets more changes add up.
const GATHER_PER_BUCKET: Duration = Duration::from_micros(200);
const GATHER_MIN: Duration = Duration::from_millis(5);
const GATHER_MAX: Duration = Duration::from_secs(1);

/// For each peer, the buckets whose recovery windows it is asked about, and the task that asks.
type Questions = BTreeMap<String, (BTreeSet<String>, AbortOnDropHandle<()>)>;

/// The stage between the watcher of the resources and their readers.
pub struct SiteSync {
    /// The name of the Site resource.
    site: String,
    written: watch::Receiver<Resources>,
    published: watch::Sender<Resources>,
    members: Arc<Members>,
    exchange: Arc<Exchange>,
    peer_windows: Arc<PeerWindows>,
}

impl SiteSync {
    /// Takes the members from the resources, and begins to answer them. `published` must hold the value that `written` has
    /// last seen.
    pub fn new(
        site: String,
        written: watch::Receiver<Resources>,
        published: watch::Sender<Resources>,
        members: Arc<Members>,
    ) -> Self {
        let channel = members.channel.clone();
        members.replace(&published.borrow(), &site);
        let has_members = !members.select(|_, _| Some(())).is_empty();
        members.is_loading.store(has_members, Ordering::SeqCst);
        members.is_doubtful.store(!has_members && !published.borrow().is_complete(), Ordering::SeqCst);
        // A link that started without its terms would have to compare its bucket again.
        published.send_modify(|snapshot| members.apply_link_terms(snapshot, &site));
        let exchange = Exchange::serving(members.clone(), channel.clone());
        let peer_windows = PeerWindows::serving(members.clone(), channel, published.subscribe());
        SiteSync { site, written, published, members, exchange, peer_windows }
    }

    /// Runs until the watcher of the resources ends. Cancel-safe.
    pub async fn run(self) {
        tokio::select! {
            () = self.follow_resources() => {}
            () = self.follow_store() => {}
        }
    }

    /// Publishes each change of the resources, and keeps one task for each member, so that none waits for another.
    async fn follow_resources(&self) {
        let mut written = self.written.clone();
        let mut tasks: BTreeMap<String, AbortOnDropHandle<()>> = BTreeMap::new();
        let mut questions = Questions::new();
        loop {
            self.update_questions(&mut questions);
            let mut former = std::mem::take(&mut tasks);
            for peer in self.members.select(|member, _| Some(member.peer.clone())) {
                let start = || tokio::spawn(worker::inherit(self.exchange.clone().run(peer.clone())));
                let task = former.remove(&peer).unwrap_or_else(|| AbortOnDropHandle::new(start()));
                tasks.insert(peer, task);
            }
            drop(former);
            tokio::select! {
                changed = written.changed() => if changed.is_err() { return },
                () = self.members.acceptances.notified() => {}
            }
            let snapshot = written.borrow_and_update().clone();
            let ends_doubt = self.members.is_doubtful.load(Ordering::SeqCst) && snapshot.is_complete();
            if self.members.replace(&snapshot, &self.site) || ends_doubt {
                self.members.listings.wake();
            }
            self.publish(snapshot);
        }
    }

    /// Keeps one task for each peer that a written rule sends to.
    fn update_questions(&self, running: &mut Questions) {
        let windows = &self.members.rule_windows;
        let wanted = windows.applied.borrow().questions.clone();
        running.retain(|peer, (buckets, _)| wanted.get(peer) == Some(buckets));

        // An answer that no task keeps current must not count when a rule asks again.
        windows.answers.lock().retain(|peer, _| wanted.contains_key(peer));
        for (peer, buckets) in wanted {
            running.entry(peer.clone()).or_insert_with(|| {
                let asking = self.peer_windows.clone().follow(peer, buckets.clone());
                (buckets, AbortOnDropHandle::new(tokio::spawn(worker::inherit(asking))))
            });
        }
    }

    async fn follow_store(&self) {
        let listings = &self.members.listings;
        if self.members.is_doubtful.load(Ordering::SeqCst) {
            listings.wanted().await;
            self.members.is_doubtful.store(false, Ordering::SeqCst);
        }
        let (mut worker, mut revision) = (None, None);
        loop {
            let mut begun = listings.begin();
            if self.members.select(|_, _| Some(())).is_empty() && !self.members.needs_windows() {
                (worker, revision) = (None, None);
                listings.end(begun);
                match self.members.configure().await {
                    Ok(()) | Err(StoreError::Unsupported) => listings.wanted().await,
                    Err(_) => _ = timeout(10 * RETRY_PAUSE, listings.wanted()).await,
                }
                continue;
            }
            let listed = tokio::select! {
                biased;
                () = listings.wanted() => {
                    begun = listings.begin();
                    self.list(revision, 0).await
                }
                listed = self.list(revision, WAIT_MILLIS) => listed,
            };
            let worker = worker.get_or_insert_with(|| Worker::start_temporary("site-replication"));
            let pause = worker.sync_pass(|| self.apply_listing(listed, &mut revision));
            listings.end(begun);
            _ = timeout(pause, listings.wanted()).await;
        }
    }

    /// Returns the store's list of shared buckets, or `None` if it still has this revision after the wait.
    async fn list(&self, revision: Option<u64>, wait_millis: u64) -> Result<Option<Status>, StoreError> {
        let has_all = self.members.select(|_, known| known.buckets.is_none().then_some(())).is_empty();
        match self.members.ask(Request::Status { after: revision.filter(|_| has_all), wait_millis }).await? {
            Response::Status(status) => Ok(Some(status)),
            Response::Done => Ok(None),
            _ => Err(StoreError::Unexpected),
        }
    }

    /// Applies the store's answer, and returns the pause before the next request.
    fn apply_listing(&self, listed: Result<Option<Status>, StoreError>, revision: &mut Option<u64>) -> Duration {
        *self.members.store_error.lock() = listed.as_ref().err().map(|error| format!("local store: {error}"));
        let status = match listed {
            Ok(Some(status)) => status,
            Ok(None) => return GATHER_MIN,
            Err(error) => {
                // Such a store has no shared buckets to wait for.
                if matches!(error, StoreError::Unsupported) && self.members.is_loading() {
                    self.published.send_modify(|_| self.members.is_loading.store(false, Ordering::SeqCst));
                }
                worker::fail("Cannot list the shared buckets; their links stay as they are.", error);
                *revision = None;
                return RETRY_PAUSE;
            }
        };
        *revision = Some(status.revision);
        let (mut has_changed, mut count) = (false, 0);
        for (peer, buckets) in status.peers {
            count += buckets.buckets.len() as u32;
            has_changed |= self.members.take_buckets(&peer, buckets);
        }
        if has_changed {
            let snapshot = self.written.borrow().clone();
            self.publish(snapshot);
        }
        self.members.progress.send_replace(());
        GATHER_PER_BUCKET.saturating_mul(count).clamp(GATHER_MIN, GATHER_MAX)
    }

    /// Adds the derived rules and grants to the written resources, and passes them to their readers.
    fn publish(&self, mut snapshot: Resources) {
        let mut has_all = true;
        for (member, status, there) in
            self.members.select(|member, known| Some((member.clone(), known.buckets.clone(), known.acceptance.clone())))
        {
            has_all &= status.is_some();
            let shared = Vec::from_iter(status.iter().flat_map(|status| bindings(status)));
            let derivation = derived::add(&mut snapshot, &self.site, &member, &shared, there.as_ref());
            self.members.with(&member.peer, |_, known| known.derivation = derivation);
        }
        self.members.apply_link_terms(&mut snapshot, &self.site);
        // The previous snapshot is freed after the lock has been released.
        self.published.send_modify(|current| {
            std::mem::swap(current, &mut snapshot);
            self.members.is_loading.fetch_and(!has_all, Ordering::SeqCst);
        });
    }
}
