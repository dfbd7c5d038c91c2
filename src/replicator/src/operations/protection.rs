//! Finds the data that no link will send: buckets without a rule, and the versions that a bucket's rules leave out.
//!
//! Links and their comparisons see only what a rule selects, so this service reads the buckets themselves. It works slowly
//! in the background, and at full speed for commands. A bucket whose rules relay everything is never read. The results are
//! kept in memory only.
mod coverage;
pub(crate) mod holdings;
mod results;
mod search;
mod target;

use crate::outbound::links::Links;
use crate::outbound::send::far_end::FarEnd;
use crate::outbound::send::foreign::End;
use crate::state::health::Health;
use crate::state::tasks::Tasks;
use coverage::Coverage;
use futures::{FutureExt, StreamExt};
use holdings::Holdings;
use isthmus_backend::recovery_window::{Recoverable, RecoverableData};
use isthmus_backend::{ProvisionAnswer, ProvisionRequest};
use isthmus_drill::is_canary;
use isthmus_report::protection::{DependentCopy, ProtectionReport, Unprotected};
use isthmus_report::verification::Outcome;
use isthmus_report::{Condition, LinkReport, VerifyReport};
use isthmus_rule::index::Index;
use isthmus_rule::plan::LinkName;
use isthmus_rule::{Resources, Rule};
use parking_lot::Mutex;
use results::{Candidate, Results, Usage};
use search::{Findings, Pace};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::Clock;
use storage_core::shared_buckets::{Request, Response};
use storage_core::worker::Worker;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The pause between two updates of the metrics, to which each bucket adds a little.
const PAUSE: Duration = Duration::from_secs(5);
const PAUSE_PER_BUCKET: Duration = Duration::from_millis(10);
/// The settings of all buckets are read again after this many pauses, or sooner if their number has changed.
const LISTING_PAUSES: u32 = 12;
const LISTING_TIMEOUT: Duration = Duration::from_mins(2);
const SEARCHES_AT_ONCE: usize = 16;
/// Up to this many buckets, a command reads their settings again.
const FEW_BUCKETS: usize = 200;

/// How much a command searches before it relies on the background search.
struct Effort {
    time: Duration,
    buckets: usize,
    versions_per_bucket: u64,
}

const FOR_STATUS: Effort = Effort { time: Duration::from_secs(2), buckets: 32, versions_per_bucket: 2_000 };
const FOR_FAILOVER: Effort =
    Effort { time: Duration::from_secs(10), buckets: usize::MAX, versions_per_bucket: 200_000 };

/// What the store has said about the settings of its buckets.
struct Listing {
    read_at: Instant,
    list: ProvisionAnswer,
    unbounded_history: Option<BTreeSet<String>>,
}

/// The searches that accompany the verification of a rule, by peer, or `None` while they run.
type Verified = Option<BTreeMap<String, Result<Findings, search::Error>>>;

/// The service that finds the data which no link will send. None of its locks is held while another is taken.
pub(crate) struct Protection {
    local: Arc<Holdings>,
    links: Arc<Links>,
    health: Arc<Health>,
    clock: Arc<dyn Clock>,
    tasks: Tasks,
    listing: Mutex<Option<Arc<Listing>>>,
    results: Mutex<Results>,
    /// The peers for which a failover was planned. The background search also reads the buckets that only they need.
    planned: Mutex<BTreeSet<String>>,
    verified: Mutex<BTreeMap<String, Verified>>,
    /// What the recovery windows keep, for the metrics. It is empty while that is unknown.
    pub recoverable: Mutex<Vec<Recoverable>>,
    /// The last report on the whole site, or `None` if it has no peers.
    pub published: watch::Sender<Option<ProtectionReport>>,
}

impl Protection {
    pub fn new(local: Holdings, links: Arc<Links>, health: Arc<Health>, clock: Arc<dyn Clock>, tasks: Tasks) -> Self {
        let local = Arc::new(local);
        local.serve();
        let (listing, results, planned, verified, published, recoverable) = Default::default();
        Protection { local, links, health, clock, tasks, listing, results, planned, verified, published, recoverable }
    }

    /// Returns the conditions that degrade the site.
    pub fn conditions(&self) -> Vec<Condition> {
        self.published.borrow().iter().flat_map(ProtectionReport::conditions).collect()
    }

    /// Gives a condition to each link whose off-site copy lacks the versions of other sites.
    pub fn mark_incomplete(&self, links: &mut [LinkReport]) {
        if let Some(report) = &*self.published.borrow() {
            report.mark_incomplete(links);
        }
    }

    /// Reports from memory on the whole site or on one peer. Results from before `since` count as unchecked.
    pub fn report(&self, peer: Option<&str>, since: u64) -> ProtectionReport {
        let (mut report, candidates) = self.survey(peer);
        let results = self.results.lock();
        candidates.iter().for_each(|candidate| results.add_to(&mut report, &candidate.coverage, since));
        drop(results);
        report.mass_deletes = self.local.members.mass_deletes();
        report.unprotected.sort_by_key(|bucket| std::cmp::Reverse(bucket.bytes));
        report.dependent_copies = peer.map(|peer| self.dependent_copies(peer)).unwrap_or_default();
        if peer.is_none() {
            self.published.send_replace(self.has_peers().then(|| report.clone()));
        }
        report
    }

    /// Searches for a limited time, and then reports on the whole site, or more thoroughly on one peer.
    pub async fn fresh_report(&self, peer: Option<&str>) -> ProtectionReport {
        let (effort, since) = if peer.is_some() { (FOR_FAILOVER, self.clock.now_millis()) } else { (FOR_STATUS, 0) };
        let known = peer.filter(|peer| self.links.applied().peers.contains_key(*peer));
        self.planned.lock().extend(known.map(String::from));
        let work = async {
            let is_cheap = self.listing().is_none_or(|listing| listing.list.buckets.len() <= FEW_BUCKETS);
            if self.has_peers() && (is_cheap || self.local.store.external().is_some()) {
                self.read_listing().await;
            }
            let mut due = self.due(self.survey(peer).1, u64::MAX);
            due.retain(|candidate| candidate.usage.is_none_or(|(versions, _)| versions <= effort.versions_per_bucket));
            due.truncate(effort.buckets);
            let search = |candidate: Candidate| self.search(candidate, Pace::Full).map(drop);
            futures::stream::iter(due).for_each_concurrent(SEARCHES_AT_ONCE, search).boxed().await;
        };
        // The report lists what was not searched in time.
        _ = timeout(effort.time, work).await;
        self.report(peer, since)
    }

    /// Keeps the report current, until the future is dropped.
    pub async fn run(&self) {
        let publish = async {
            loop {
                sleep(self.pause()).await;
                let is_old = self.listing().is_none_or(|listing| self.is_outdated(&listing));
                // Requests to an external store can cost money, so only commands list its buckets.
                if is_old && self.has_peers() && self.local.store.external().is_none() {
                    _ = timeout(LISTING_TIMEOUT, self.read_listing()).await;
                }
                self.report(None, 0);
                let usage = timeout(PAUSE, RecoverableData(&*self.local.store).usage()).await;
                *self.recoverable.lock() = usage.ok().and_then(Result::ok).unwrap_or_default();
            }
        };
        let search = async {
            let worker = Worker::start("unsent-versions");
            loop {
                worker.pass(self.search_due()).await;
                sleep(self.pause()).await;
            }
        };
        tokio::join!(publish, search);
    }

    async fn search_due(&self) {
        let (report, mut candidates) = self.survey(None);
        let planned = self.planned.lock().clone();
        candidates.extend(planned.iter().flat_map(|peer| self.survey(Some(peer.as_str())).1));
        candidates.sort_by_cached_key(|candidate| candidate.coverage.key());
        candidates.dedup_by(|one, other| one.coverage == other.coverage);
        if report.unknown.is_none() {
            self.results.lock().keep(&candidates);
        }
        for candidate in self.due(candidates, self.clock.now_millis()) {
            let began = Instant::now();
            storage_core::worker::progress(format!("bucket {}", candidate.coverage.bucket));
            // The report shows the errors.
            _ = self.search(candidate, Pace::Background).await;
            sleep(search::pause_after(began)).await;
        }
    }

    /// Starts the searches that complete a verification, unless they are running.
    pub fn start_verifying(self: &Arc<Self>, report: &VerifyReport) {
        let set = self.links.applied();
        let index = self.local.grants.index_of(&set);
        let coverages =
            report.links.iter().filter_map(|link| self.coverage((&*set, &*index), &link.bucket, &link.peer));
        let coverages = Vec::from_iter(coverages.filter(|it| !it.relays() && !self.results.lock().is_final(it)));
        let (service, rule) = (self.clone(), report.rule.clone());
        let mut verified = self.verified.lock();
        verified.retain(|rule, _| set.rules.contains_key(rule));
        if matches!(verified.insert(rule.clone(), None), Some(None)) {
            return;
        }
        self.tasks.spawn(async move {
            let mut by_peer = BTreeMap::new();
            for coverage in coverages {
                let peer = coverage.peer.clone();
                by_peer.insert(peer, service.search(Candidate { coverage, usage: None }, Pace::Full).await);
            }
            service.report(None, 0);
            service.verified.lock().insert(rule, Some(by_peer));
        });
    }

    /// Adds the versions of third sites that the peers lack to the report of a verification.
    pub fn complete(&self, mut report: VerifyReport) -> VerifyReport {
        let Some(searched) = self.verified.lock().get(&report.rule).cloned() else { return report };
        for link in report.links.iter_mut().filter(|it| !matches!(it.outcome(), Outcome::Running | Outcome::Unknown)) {
            match searched.as_ref().map(|by_peer| by_peer.get(&link.peer)) {
                None => link.verdict = Outcome::Running.into(),
                Some(None) => {}
                Some(Some(Ok(findings))) => findings.add_to(&report.rule, link),
                Some(Some(Err(search::Error::Unsupported))) => link.excluded = None,
                Some(Some(Err(error))) => {
                    link.conclude(Some(format!("cannot compare the versions of third sites: {error}")))
                }
            }
        }
        report
    }

    async fn search(&self, candidate: Candidate, pace: Pace) -> Result<Findings, search::Error> {
        let began_at = self.clock.now_millis();
        let ends = self.s3_ends(&candidate.coverage);
        let result = search::run(&self.local, &ends, &candidate.coverage, began_at, pace).boxed().await;
        self.results.lock().record(candidate, began_at, result.clone());
        result
    }

    /// Returns the bucket at a reachable S3 target for each rule of a coverage, in their order.
    fn s3_ends(&self, coverage: &Coverage) -> Vec<Option<Arc<End>>> {
        let set = self.links.applied();
        let end_of = |rule: &str| {
            let name = LinkName { rule: set.rules.get(rule)?.uid.clone(), peer: coverage.peer.clone() };
            if let Some(FarEnd::S3(end)) = self.links.destination(&name)?.0 { Some(end) } else { None }
        };
        coverage.rules.iter().map(|rule| end_of(&rule.name)).collect()
    }

    /// Returns the one-way destinations, other than `peer`, of the buckets that this site sends to `peer`.
    fn dependent_copies(&self, peer: &str) -> Vec<DependentCopy> {
        let set = self.links.applied();
        let links = || set.links_of(&self.local.site).filter(|(rule, _)| !rule.is_import() && !is_canary(&rule.bucket));
        let shared = BTreeSet::from_iter(links().filter(|(_, to)| to.peer == peer).map(|(rule, _)| &rule.bucket));
        let mut copies: BTreeMap<&String, BTreeSet<String>> = BTreeMap::new();
        for (rule, to) in links().filter(|(rule, to)| to.peer != peer && shared.contains(&rule.bucket)) {
            let writes_back = set.peers.get(&to.peer).is_some_and(|it| it.grant(&rule.bucket).is_some());
            if !rule.active_active && !writes_back {
                copies.entry(&to.peer).or_default().insert(rule.bucket.clone());
            }
        }
        copies.into_iter().map(|(peer, buckets)| DependentCopy { peer: peer.clone(), buckets }).collect()
    }

    /// Returns the candidates whose search is due by `time`, the most urgent and then the smallest first.
    fn due(&self, mut candidates: Vec<Candidate>, time: u64) -> Vec<Candidate> {
        let results = self.results.lock();
        candidates.retain(|candidate| results.due_at(candidate).is_some_and(|at| at <= time));
        candidates.sort_by_cached_key(|candidate| (results.due_at(candidate), candidate.usage));
        candidates
    }

    /// Returns what the rules alone tell about the buckets, and the buckets that must be read.
    fn survey(&self, only: Option<&str>) -> (ProtectionReport, Vec<Candidate>) {
        let (mut report, mut candidates) = (ProtectionReport::default(), Vec::new());
        if !self.has_peers() {
            return (report, candidates);
        }
        let (set, listing) = (self.links.applied(), self.listing());
        let index = self.local.grants.index_of(&set);
        let buckets = listing.as_deref().and_then(|listing| self.buckets(listing)).unwrap_or_else(|| {
            report.unknown = Some("the store has not listed its buckets".into());
            index.buckets().map(|bucket| (bucket.clone(), None)).collect()
        });
        let is_meant = |peer: &str| only.is_none_or(|only| only == peer);
        let unbounded = listing.as_ref().and_then(|listing| listing.unbounded_history.as_ref());
        let mut growing = Vec::new();
        for (bucket, usage) in buckets.into_iter().filter(|(bucket, _)| !is_canary(bucket)) {
            let has_rule = index
                .rules(&set, &bucket)
                .any(|rule| rule.site == self.local.site && rule.destinations.iter().any(|to| is_meant(&to.peer)));
            if !has_rule && listing.as_ref().is_some_and(|listing| listing.list.reserved.contains_key(&bucket)) {
                continue;
            }
            let peers = set.peer_names().filter(|peer| is_meant(peer));
            let mut coverages = Vec::from_iter(peers.filter_map(|peer| self.coverage((&*set, &*index), &bucket, peer)));
            if !coverages.is_empty() && unbounded.is_some_and(|names| names.contains(&bucket)) {
                growing.push(bucket.clone());
            }
            if has_rule {
                coverages.retain(|coverage| !coverage.rules.is_empty() && !coverage.is_complete());
            } else if coverages.is_empty() {
                let (versions, bytes) = usage.unzip();
                report.unprotected.push(Unprotected { bucket, versions, bytes, ..Default::default() });
            } else {
                // The local writes to a bucket that is only received are the same for each of its senders.
                coverages.truncate(1);
            }
            if usage.is_none_or(|(versions, _)| versions > 0) {
                candidates.extend(coverages.into_iter().map(|coverage| Candidate { coverage, usage }));
            }
        }
        report.unbounded_history = unbounded.map(|_| growing);
        (report, candidates)
    }

    fn coverage(&self, rules: (&Resources, &Index), bucket: &str, peer: &str) -> Option<Coverage> {
        let since =
            |rule: &Rule| self.links.report(&LinkName { rule: rule.uid.clone(), peer: peer.into() })?.copies_since;
        Coverage::of(rules, &self.local.site, (bucket, peer), since)
    }

    /// Returns all buckets, or `None` if they are unknown.
    fn buckets(&self, listing: &Listing) -> Option<Vec<(String, Usage)>> {
        match self.health.store().ok()? {
            None => Some(listing.list.buckets.iter().map(|bucket| (bucket.clone(), None)).collect()),
            Some(store) if store.usage_error.is_some() => None,
            Some(store) => {
                Some(store.buckets.into_iter().map(|it| (it.bucket, Some((it.objects, it.bytes)))).collect())
            }
        }
    }

    /// Reads the buckets' settings. If the store fails, the earlier listing stays, and the site's status has the error.
    async fn read_listing(&self) {
        let Some(store) = &self.local.members.provisioning else { return };
        let Ok(list) = store.provision(ProvisionRequest::List).await else { return };
        let unbounded_history = match store.share_buckets(Request::UnboundedHistory).await {
            Ok(Some(Response::Buckets(names))) => Some(BTreeSet::from_iter(names)),
            _ => None,
        };
        let listing = Listing { read_at: Instant::now(), list: list.unwrap_or_default(), unbounded_history };
        *self.listing.lock() = Some(Arc::new(listing));
    }

    fn is_outdated(&self, listing: &Listing) -> bool {
        let has_changed = self.buckets(listing).is_some_and(|buckets| buckets.len() != listing.list.buckets.len());
        let pauses = if has_changed { 2 } else { LISTING_PAUSES };
        listing.read_at.elapsed() > self.pause() * pauses
    }

    fn listing(&self) -> Option<Arc<Listing>> {
        self.listing.lock().clone()
    }

    fn has_peers(&self) -> bool {
        let set = self.links.applied();
        // The old store of a migration is a Peer too, but nothing can be replicated to it.
        !set.peers.is_empty() || set.rules.values().any(|rule| !rule.is_import())
    }

    fn pause(&self) -> Duration {
        let buckets = self.listing().map_or(0, |listing| listing.list.buckets.len());
        PAUSE + PAUSE_PER_BUCKET * u32::try_from(buckets).unwrap_or(u32::MAX)
    }
}
