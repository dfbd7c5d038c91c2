//! Fetches this site's own versions after each data loss and for each new binding, and decides when a resync is finished.
//!
//! Nothing is fetched from an archive unasked, because it also has what was deleted here. The site is degraded instead, until an
//! operator has restored it or a comparison has found nothing missing. If no other peer has its data, the resync lasts as long.
use super::fetch::{Fetcher, Reach};
use super::requests::{Purpose, Request, Requests};
use super::site::{Source, link_mark};
use crate::outbound::refill::{DeclaredLoss, Refill};
use futures::{FutureExt, StreamExt, stream};
use isthmus_drill::is_canary;
use isthmus_report::{Code, Condition};
use isthmus_rule::PeerDoc;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_object::gaps::{Cause, Gap};
use tokio::time::Instant;

/// How often the resync checks whether there is something to fetch.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Pause before a fetch that failed is tried again.
const PAUSE: Duration = Duration::from_secs(5);
/// How long nothing must have been missing before a resync ends. Every link of a peer checks its bucket here within that time.
const SETTLED: Duration = Duration::from_secs(10);
/// Stands for the time of a data loss at a site that has had none. Every real loss is later.
const NO_LOSS: u64 = 1;
const BUCKETS_AT_ONCE: usize = 8;
/// What a site that replaces a lost one reports that it is waiting for, until it has a peer.
const NO_PEER: &str = "replication with a site that has the data; join one, or add the Peer and the rules of a cloud copy \
                       and run `isthmus peer restore PEER`; if there is neither, run \
                       `isthmus failover confirm --accept-incomplete`";

/// When and why each fetch last failed, by the fetch's name in the journal.
type Failures = BTreeMap<String, (Instant, String)>;

/// A fetch that has not been completed since the last data loss.
struct Due {
    /// The name under which the journal records that the fetch is complete.
    mark: String,
    source: Source,
    /// Why the fetch cannot run in this process, if it cannot.
    obstacle: Option<String>,
}

fn has_grant(peer: &PeerDoc) -> bool {
    peer.inbound.iter().any(|grant| !is_canary(&grant.bucket))
}

pub(crate) struct Resync {
    fetcher: Arc<Fetcher>,
    requests: Arc<Requests>,
    refill: Arc<Refill>,
    /// The unfinished fetches that have found versions missing, by their names in the journal.
    incomplete: Mutex<BTreeMap<String, Source>>,
}

impl Resync {
    pub fn new(fetcher: Arc<Fetcher>, requests: Arc<Requests>) -> Self {
        Resync { refill: fetcher.site.comparer.refill.clone(), fetcher, requests, incomplete: Mutex::default() }
    }

    /// Describes the fetches that degrade the site without making it incomplete: from an archive, which may have more than the
    /// other peers, and of this site's own versions after a new binding.
    pub fn pending_fetches(&self) -> Vec<Condition> {
        let condition = |peer: &str, message| Condition::new(&format!("Peer/{peer}"), Code::NotRecovered, message);
        let mut all = Vec::from_iter(self.requests.unrestored_archives().iter().map(|peer| {
            condition(
                peer,
                format!(
                    "this site has lost data that only the archive {peer} may have; run `isthmus peer restore {peer}`"
                ),
            )
        }));
        all.extend(self.incomplete.lock().values().map(|Source { peer, bucket, .. }| {
            condition(peer, format!("bucket {bucket} is getting this site's own versions back from {peer}"))
        }));
        all
    }

    /// Returns the gaps of the resync, and those of unfinished restores from external targets.
    pub fn gaps(&self) -> Vec<Gap> {
        let mut gaps = self.fetcher.site.restore_gaps();
        let Some(loss) = self.refill.open_loss() else { return gaps };
        gaps.push(Gap::of_site(Cause::Lost, "", loss));
        gaps.extend(self.unreachable_senders().iter().map(|peer| Gap::of_site(Cause::Lost, peer, loss)));
        if self.has_sender() {
            return gaps;
        }

        if self.has_no_source() {
            gaps.push(Gap::of_site(Cause::NoSource, "", loss));
        }
        let sources = self.requests.unrestored_archives().into_iter().chain(self.needed_copies());
        gaps.extend(sources.map(|peer| Gap::of_site(Cause::Restore, &peer, loss)));
        gaps
    }

    /// Whether this site has fetched its own versions of a shared bucket from a peer since its last data loss.
    pub fn has_fetched(&self, peer: &str, bucket: &str) -> bool {
        let loss = self.refill.last_loss().load(Ordering::Relaxed).max(NO_LOSS);
        !self.due(loss, false).iter().any(|it| it.source.peer == peer && it.source.bucket == bucket)
    }

    /// Continues the restores from external targets that an earlier process began, if their gaps are among the `open` ones.
    pub fn resume_restores(&self, open: &BTreeSet<Gap>) {
        let site = &self.fetcher.site;
        let mut unfinished = site.restore_gaps();
        unfinished.retain(|gap| open.contains(gap));

        // The journal does not say which of several copies the operator chose.
        let peers = BTreeSet::from_iter(unfinished.iter().map(|gap| gap.source.clone()));
        let Some(peer) = peers.first().filter(|_| peers.len() == 1) else { return };
        let buckets = BTreeSet::from_iter(unfinished.iter().flat_map(|gap| gap.buckets.clone()));
        let applied = site.links.applied();
        let mut copies = isthmus_rule::pull::copies(&applied, &site.name);
        let is_of_all = copies.all(|(rule, copy)| copy.peer != *peer || buckets.contains(&rule.bucket));

        // A repeated command joins the request for all buckets, instead of competing with it.
        let request = |bucket| Request { peer: peer.clone(), bucket, purpose: Purpose::Restore };
        if is_of_all || self.refill.open_loss().is_some() {
            self.requests.start(request(None));
        } else {
            for bucket in &buckets {
                self.requests.start(request(Some(bucket.clone())));
            }
        }
    }

    /// Runs until the future is dropped.
    pub async fn run(&self) {
        let (mut failed, mut done_since) = (Failures::new(), None);
        // The rules under which nothing was due. Every new binding changes them.
        let mut settled = Weak::new();
        let worker = Worker::start("resync");
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if let Some(loss) = self.refill.open_loss() {
                settled = Weak::new();
                worker.pass(self.resync(loss, &mut failed, &mut done_since).boxed()).await;
                continue;
            }
            done_since = None;
            self.check_archives();
            let rules = Arc::downgrade(&self.fetcher.site.links.applied());
            if rules.ptr_eq(&settled) {
                continue;
            }
            let loss = self.refill.last_loss().load(Ordering::Relaxed).max(NO_LOSS);
            let due = self.due(loss, false);
            self.incomplete.lock().retain(|mark, _| due.iter().any(|it| it.mark == *mark));
            if due.is_empty() {
                (settled, failed) = (rules, Failures::new());
            } else {
                worker.pass(self.fetch_all(due, loss, &mut failed).boxed()).await;
            }
            worker.wait(failed.values().next().map_or("no data loss detected", |(_, why)| why.as_str()));
        }
    }

    /// Compares the site with each archive that may have more, and returns their names.
    fn check_archives(&self) -> Vec<String> {
        let archives = self.requests.unrestored_archives();
        for peer in &archives {
            self.requests.repeat(Request { peer: peer.clone(), bucket: None, purpose: Purpose::CheckArchive });
        }
        archives
    }

    /// Lists the fetches that have not completed since the data loss at the time `loss`. Outside a resync, only shared
    /// buckets count.
    fn due(&self, loss: u64, is_resync: bool) -> Vec<Due> {
        let site = &self.fetcher.site;
        let mut due =
            Vec::from_iter(site.bound_sources().into_iter().map(|(mark, source)| Due { mark, source, obstacle: None }));
        for link in site.site_links().into_iter().filter(|link| !link.view.rule.is_derived()) {
            let source = Source::of(&link);
            let Source { peer, bucket, .. } = &source;
            let report = link.watch.report.borrow();
            let blocked = report.last_error.clone().filter(|_| report.blocked_reason.is_some());
            let elsewhere = || format!("this process does not own the link that resyncs bucket {bucket} from {peer}");
            let obstacle = link.watch.route.borrow().is_none().then(|| blocked.unwrap_or_else(elsewhere));
            if is_resync {
                due.push(Due { mark: link_mark(&link), source, obstacle });
            } else if let Some(binding) = site.members.binding(peer, bucket).filter(|binding| binding.receives) {
                let source = Source { needs_binding: source.peer_bucket == *bucket, ..source.clone() };
                due.push(Due { mark: format!("{}/{}", link_mark(&link), binding.local_id), source, obstacle });
            }
        }
        due.retain(|it| self.refill.fetched_after(&it.mark) < loss);
        due
    }

    async fn fetch_all(&self, mut due: Vec<Due>, loss: u64, failed: &mut Failures) {
        failed.retain(|_, (at, _)| at.elapsed() < PAUSE);
        due.retain(|it| !failed.contains_key(&it.mark));
        if !due.is_empty() {
            // The fetch can take hours, and the error of the previous attempt no longer applies.
            let fetches = due.iter().map(|it| format!("the fetch of bucket {}", it.source.bucket));
            self.set_waiting(fetches.chain(failed.values().map(|(_, why)| why.clone())).collect());
        }
        worker::progress(format_args!("{} buckets to fetch", due.len()));
        let mut fetches = stream::iter(due).map(|due| self.fetch(due, loss).boxed()).buffer_unordered(BUCKETS_AT_ONCE);
        while let Some(failure) = fetches.next().await {
            failed.extend(failure.map(|(mark, why)| (mark, (Instant::now(), why))));
        }
    }

    /// Runs one fetch, and records its completion in the journal. If it fails, returns its name and the error.
    async fn fetch(&self, Due { mark, source, obstacle }: Due, loss: u64) -> Option<(String, String)> {
        if let Some(why) = obstacle {
            return Some((mark, why));
        }
        let progress = |_| match self.refill.open_loss() {
            Some(_) => self.refill.count_fetched(),
            None => _ = self.incomplete.lock().insert(mark.clone(), source.clone()),
        };
        if let Err(why) = self.fetcher.fetch(&source, Reach::Own, &progress).await {
            return Some((mark.clone(), why.to_string()));
        }
        self.refill.set_fetched(&mark, loss).await;
        self.incomplete.lock().remove(&mark);
        None
    }

    fn set_waiting(&self, mut waits_for: Vec<String>) {
        waits_for.sort();
        waits_for.dedup();
        self.refill.set_waiting(waits_for);
    }

    /// Runs every fetch that is due, and ends the resync once nothing has been missing for long enough.
    async fn resync(&self, loss: u64, failed: &mut Failures, done_since: &mut Option<Instant>) {
        self.fetch_all(self.due(loss, true), loss, failed).await;
        let mut waits_for: Vec<String> = failed.values().map(|(_, why)| why.clone()).collect();
        if let Some(why) = waits_for.first() {
            worker::fail("Cannot fetch this site's versions from a peer; will retry.", why);
        }
        waits_for.extend(self.peers_behind(loss));
        waits_for.extend(self.missing_sources());
        let is_done = waits_for.is_empty() && self.due(loss, true).is_empty();
        if let Some(why) = waits_for.iter().min() {
            worker::postpone(why);
        }
        self.set_waiting(waits_for);
        match (is_done, *done_since) {
            (true, Some(since)) if since.elapsed() >= SETTLED => self.refill.end(loss).await,
            (true, since) => *done_since = since.or(Some(Instant::now())),
            (false, _) => *done_since = None,
        }
    }

    /// Whether a peer may send buckets to this site, by a grant or as a member.
    fn sends_here(&self, peer: &PeerDoc) -> bool {
        has_grant(peer) || self.fetcher.site.members.with(&peer.name, |member, _| member.receives) == Some(true)
    }

    /// Names the peers that are down, and without which the resync cannot end.
    fn unreachable_senders(&self) -> Vec<String> {
        let site = &self.fetcher.site;
        let unheard = site.members.unheard();
        let is_awaited = |peer: &PeerDoc| has_grant(peer) || unheard.contains(&peer.name);
        let down = site.connections.all().into_iter().filter(|peer| peer.connection().is_none());
        down.filter(|peer| is_awaited(&peer.doc)).map(|peer| peer.doc.name.clone()).collect()
    }

    fn has_sender(&self) -> bool {
        self.fetcher.site.connections.all().iter().any(|peer| self.sends_here(&peer.doc))
    }

    /// Lists the external targets without which the resync cannot end, because no site has their buckets.
    fn needed_copies(&self) -> BTreeSet<String> {
        match self.refill.open_loss() {
            Some(loss) if !self.has_sender() => self.fetcher.site.copies_needed_after(loss),
            _ => BTreeSet::new(),
        }
    }

    /// Whether this site replaces a lost one, and sends to no site or external target from which it could be restored.
    fn has_no_source(&self) -> bool {
        let site = &self.fetcher.site;
        let has_destination = !site.members.select(|_, _| Some(())).is_empty() || !site.site_links().is_empty();
        self.refill.declared_loss() == Some(DeclaredLoss::Site) && !has_destination && !site.has_copies()
    }

    /// Describes what an operator must do before the resync can end, if no peer sends the data back by itself.
    fn missing_sources(&self) -> Vec<String> {
        if self.has_sender() {
            return Vec::new();
        }
        if self.has_no_source() {
            return vec![NO_PEER.into()];
        }
        self.check_archives()
            .into_iter()
            .chain(self.needed_copies())
            .map(|peer| format!("the restore from {peer}"))
            .collect()
    }

    /// Describes what peers must still do before the resync can end.
    fn peers_behind(&self, loss: u64) -> Vec<String> {
        let site = &self.fetcher.site;
        let mut behind = Vec::from_iter(self.unreachable_senders().iter().map(|peer| format!("{peer} is down")));
        behind.extend(site.members.unheard().iter().map(|peer| format!("the buckets of {peer}")));
        let links = self.refill.incoming_behind(loss).len();
        if links > 0 {
            behind.push(format!(
                "{links} incoming links are still comparing keys, are paused, wait for their bucket to be recreated here, \
                 or come from an older isthmus version"
            ));
        }
        behind
    }
}
