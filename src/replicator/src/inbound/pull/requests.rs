//! Compares all buckets with one peer, or restores them from it, for `failover plan`, `replicate` and `peer restore`.
//!
//! The work continues if its command ends, and its report stays in memory.
use super::answer::RULES_TOPIC;
use super::copies;
use super::fetch::{Fetcher, Progress, Reach};
use super::site::{Source, link_mark};
use crate::outbound::compare::current::{self, CurrentObjects};
use crate::outbound::links::ActiveLink;
use crate::outbound::walk::Walk;
use crate::state::tasks::Tasks;
use anyhow::{Context, anyhow, bail, ensure};
use futures::{FutureExt, StreamExt, stream};
use isthmus_backend as store;
use isthmus_drill::is_canary;
use isthmus_link::current::Sending;
use isthmus_peer::channel::{self, CallError};
use isthmus_peer::client::Connection;
use isthmus_report::contents::{ContentsReport, Names, Outlook, Tally};
use isthmus_report::site_replication::MemberState;
use isthmus_rule::site_replication::rule_name;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_core::shared_buckets::{self, BucketState, Response};
use storage_s3::serving::Obstacle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long restored buckets may take to get their links.
const LINKS_TIMEOUT: Duration = Duration::from_mins(1);
/// How long a complete restore waits for the end of the site's resync, which other peers can hold up.
const RESYNC_TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(200);
/// How often a restore tries a bucket again while nothing arrives.
const RETRIES: u64 = 3;
const BUCKETS_AT_ONCE: usize = 8;
/// The shortest pause before a background request is repeated. The duration of the last run is added to it,
/// multiplied by `REST_FACTOR` if that run had no error.
const REST_MIN: Duration = Duration::from_secs(3);
const REST_FACTOR: u32 = 50;
/// Beyond this many reports, the finished ones are forgotten.
const REPORTS_MAX: usize = 1_024;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    Compare,
    /// Also repairs what the rules and grants allow.
    Repair,
    /// First creates the buckets that only the peer has, and fetches everything.
    Restore,
    /// Compares the buckets that no peer sends here, to find out whether a restore is needed.
    CheckArchive,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Request {
    pub peer: String,
    pub bucket: Option<String>,
    pub purpose: Purpose,
}

struct Entry {
    report: watch::Receiver<ContentsReport>,
    /// The report of the previous run, for a caller that cannot wait for this one.
    previous: Option<ContentsReport>,
    rests_until: Option<Instant>,
}

/// At most one run of each request is in progress.
pub(crate) struct Requests {
    fetcher: Arc<Fetcher>,
    tasks: Tasks,
    entries: Mutex<BTreeMap<Request, Entry>>,
}

/// The names under which the journal has the times when a restore from an archive last began, and was last complete.
fn archive_marks(peer: &str) -> [String; 2] {
    [format!("restoring/{peer}"), format!("restored/{peer}")]
}

impl Requests {
    pub fn new(fetcher: Arc<Fetcher>, tasks: Tasks) -> Self {
        Requests { fetcher, tasks, entries: Mutex::default() }
    }

    /// Returns the report of the last run of this comparison or restore.
    pub fn report(&self, request: &Request) -> Option<watch::Receiver<ContentsReport>> {
        self.entries.lock().get(request).map(|entry| entry.report.clone())
    }

    /// Starts a comparison or restore, unless the same request is already running.
    pub fn start(self: &Arc<Self>, request: Request) -> watch::Receiver<ContentsReport> {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(&request).filter(|entry| entry.report.borrow().is_running) {
            return entry.report.clone();
        }
        if entries.len() > REPORTS_MAX {
            entries.retain(|_, entry| entry.report.borrow().is_running);
        }
        let previous = entries.get(&request).map(|entry| entry.report.borrow().clone());
        let began_at = self.fetcher.site.comparer.clock.now_millis();
        let (show, report) = watch::channel(ContentsReport { is_running: true, began_at, ..Default::default() });
        entries.insert(request.clone(), Entry { report: report.clone(), previous, rests_until: None });
        let (requests, run) = (self.clone(), Run { fetcher: self.fetcher.clone(), request, show });
        self.tasks.spawn(async move {
            let began = Instant::now();
            run.record_error(run.process_all_buckets().boxed().await);
            let factor = if run.show.borrow().errors.is_empty() { REST_FACTOR } else { 1 };
            if let Some(entry) = requests.entries.lock().get_mut(&run.request) {
                entry.rests_until = Some(Instant::now() + REST_MIN + began.elapsed() * factor);
            }
            run.show.send_modify(|report| report.is_running = false);
        });
        report
    }

    /// Starts a comparison or restore, unless the same request is running or has finished too recently.
    pub(super) fn repeat(self: &Arc<Self>, request: Request) {
        let rests_until = self.entries.lock().get(&request).and_then(|entry| entry.rests_until);
        if rests_until.is_none_or(|until| until <= Instant::now()) {
            self.start(request);
        }
    }

    /// Compares with a peer. If that takes longer than `limit`, returns the last complete result or else the progress.
    pub async fn compare(self: &Arc<Self>, peer: &str, limit: Duration) -> ContentsReport {
        let request = Request { peer: peer.into(), bucket: None, purpose: Purpose::Compare };
        let mut running = self.start(request.clone());
        _ = timeout(limit, running.wait_for(|report| !report.is_running)).await;
        let report = running.borrow().clone();
        let previous = self.entries.lock().get(&request).and_then(|entry| entry.previous.clone());
        let previous = previous.filter(|previous| report.is_running && previous.errors.is_empty());
        previous.map_or(report, |previous| ContentsReport { is_earlier: true, ..previous })
    }

    /// Lists the archives that may have more than this site, after a data loss or an unfinished restore.
    pub(super) fn unrestored_archives(&self) -> Vec<String> {
        let (site, refill) = (&self.fetcher.site, &self.fetcher.site.comparer.refill);
        let mut archives = site.members.select(|it, _| (it.sends && !it.receives).then(|| it.peer.clone()));
        archives.retain(|peer| {
            let [begun, complete] = archive_marks(peer).map(|mark| refill.fetched_after(&mark));
            complete < begun.max(refill.last_loss().load(Ordering::Relaxed))
        });
        archives
    }
}

/// A local bucket and the peer's copy, by the rule that connects them.
enum Pair {
    Sent(ActiveLink),
    Received(Sending),
}

struct Run {
    fetcher: Arc<Fetcher>,
    request: Request,
    show: watch::Sender<ContentsReport>,
}

impl Run {
    fn record_error(&self, result: anyhow::Result<()>) {
        if let Err(error) = result {
            self.show.send_modify(|report| report.errors.push(format!("{error:#}")));
        }
    }

    fn selects(&self, bucket: &str) -> bool {
        let site = &self.fetcher.site;
        let is_refilled = || site.grants.read(&site.rules, |set, index| index.is_granted(set, bucket));
        let is_left_out = is_canary(bucket) || self.request.purpose == Purpose::CheckArchive && is_refilled();
        !is_left_out && self.request.bucket.as_ref().is_none_or(|only| only == bucket)
    }

    async fn process_all_buckets(&self) -> anyhow::Result<()> {
        let site = &self.fetcher.site;
        let Request { peer, bucket, purpose } = &self.request;
        if *purpose == Purpose::Restore && site.links.applied().foreign.contains_key(peer) {
            copies::CopyPull { site, peer, show: &self.show }.run(bucket.as_deref()).boxed().await?;
            if bucket.is_none() && self.show.borrow().errors.is_empty() {
                self.await_resync().await;
            }
            return Ok(());
        }

        let refill = &site.comparer.refill;
        let [begun, complete] = archive_marks(peer);
        let began_at = self.show.borrow().began_at;
        let since = began_at.max(refill.last_loss().load(Ordering::Relaxed)).max(refill.fetched_after(&begun));
        let is_for_archive = matches!(purpose, Purpose::Restore | Purpose::CheckArchive);
        let received = if *purpose == Purpose::CheckArchive { Vec::new() } else { self.fetch_incoming_rules().await? };
        if is_for_archive && let Some(member) = timeout(LINKS_TIMEOUT, site.members.compare(peer)).await? {
            ensure!(
                member.state == MemberState::Ready,
                member.message.unwrap_or_else(|| format!("{peer} has not listed its buckets yet"))
            );
        }

        if *purpose == Purpose::Restore {
            if bucket.is_none() {
                refill.set_fetched(&begun, since).await;
            }
            self.copy_archived_buckets().await?;
        }
        // The archive may have revealed the loss only now.
        let since = since.max(refill.last_loss().load(Ordering::Relaxed));

        self.find_missing_buckets().await?;
        let pairs = self.pairs(received);
        if pairs.is_empty() && *purpose == Purpose::Restore {
            if let Some(bucket) = bucket {
                bail!("bucket {bucket} is not replicated with {peer}");
            }
            ensure!(
                site.members.with(peer, |_, _| ()).is_some(),
                "nothing is replicated with {peer}; first run: isthmus replicate --all --to {peer}"
            );
        }

        self.show.send_modify(|report| report.buckets = pairs.len());
        let mut results =
            stream::iter(pairs).map(|pair| self.process_bucket(pair).boxed()).buffer_unordered(BUCKETS_AT_ONCE);
        while let Some(result) = results.next().await {
            self.record_error(result);
            self.show.send_modify(|report| report.finished_buckets += 1);
        }

        // Only a run over all buckets can show that the archive has nothing more.
        let report = self.show.borrow().clone();
        let lacks_objects = report.differences.iter().any(|it| !it.is_at_peer && it.outlook == Outlook::Extra);
        let has_everything = report.errors.is_empty() && report.missing_buckets.is_empty() && !lacks_objects;
        if is_for_archive && bucket.is_none() && has_everything {
            refill.set_fetched(&complete, since).await;
            if *purpose == Purpose::Restore {
                self.await_resync().await;
            }
        }
        Ok(())
    }

    /// Waits for the end of the site's resync, and says in the report if that does not come in time.
    async fn await_resync(&self) {
        let ended = async {
            while self.is_resyncing().await {
                sleep(POLL).await;
            }
        };
        if timeout(RESYNC_TIMEOUT, ended).await.is_err() {
            let note = "this site is still resyncing, and fails its health URLs until that ends; see: isthmus status";
            self.show.send_modify(|report| report.notes.push(note.into()));
        }
    }

    async fn is_resyncing(&self) -> bool {
        let comparer = &self.fetcher.site.comparer;
        if comparer.refill.open_loss().is_some() {
            return true;
        }

        // The store answers the health URLs, and learns of the end a moment later.
        let serving = comparer.store.serving(None).await.ok().flatten();
        serving.is_some_and(|serving| serving.reads == Some(Obstacle::Resyncing))
    }

    /// Asks the peer what it sends to this site.
    async fn fetch_incoming_rules(&self) -> anyhow::Result<Vec<Sending>> {
        let connection = self.fetcher.site.connection(&self.request.peer)?;
        let rules = channel::call_on(&connection, RULES_TOPIC, &self.request.bucket, PEER_TIMEOUT).await;
        self.show.send_modify(|report| report.is_unsupported = matches!(rules, Err(CallError::Unsupported)));
        Ok(rules?)
    }

    fn pairs(&self, mut received: Vec<Sending>) -> Vec<Pair> {
        let (site, peer) = (&self.fetcher.site, &self.request.peer);
        let mut links = site.site_links();
        links.retain(|link| link.name.peer == *peer && self.selects(&link.view.rule.bucket));
        let sent = BTreeSet::from_iter(links.iter().map(|link| link.view.rule.bucket.clone()));
        // The peer must not choose the buckets that are read or written here.
        let is_granted = |bucket: &str| {
            site.grants.read(&site.rules, |set, index| {
                set.peers.get(peer).is_some_and(|doc| index.grant(doc, bucket).is_some())
            })
        };
        received.retain(|it| {
            !sent.contains(&it.destination) && self.selects(&it.destination) && is_granted(&it.destination)
        });
        links.into_iter().map(Pair::Sent).chain(received.into_iter().map(Pair::Received)).collect()
    }

    /// Lists the selected buckets that are not the same bucket here and at a one-way member, and whether each is in conflict.
    fn unbound(&self) -> Vec<(String, bool)> {
        let (members, peer) = (&self.fetcher.site.members, &self.request.peer);
        let status = members.with(peer, |it, known| known.buckets.clone().filter(|_| it.sends != it.receives));
        let status = status.flatten().unwrap_or_default();
        let unbound = status.buckets.iter().filter(|(name, it)| it.binding.is_none() && self.selects(name));
        let apart = unbound.filter(|(_, it)| matches!(it.state, BucketState::Declined | BucketState::Conflict));
        apart.map(|(name, it)| (name.clone(), it.state == BucketState::Conflict)).collect()
    }

    async fn find_missing_buckets(&self) -> anyhow::Result<()> {
        let is_archive = self.fetcher.site.members.with(&self.request.peer, |it, _| !it.sends) == Some(true);
        for (bucket, is_in_conflict) in self.unbound() {
            match (self.fetcher.site.comparer.store.bucket(&bucket).await, is_in_conflict) {
                (Err(store::Error::NoSuchBucket(_)), false) if !is_archive => {
                    self.show.send_modify(|it| it.missing_buckets.push(bucket))
                }
                (Ok(_), false) if is_archive => self.show.send_modify(|it| it.surplus_buckets.push(bucket)),
                (Ok(_), true) => {
                    self.record_error(Err(anyhow!("bucket {bucket} is in conflict; see CONFLICT in isthmus status")))
                }
                // The peer does not select the bucket, or has kept one that was deleted.
                (Ok(_), false) | (Err(store::Error::NoSuchBucket(_)), _) => {}
                (Err(error), _) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Makes each local bucket a copy of the archive's, and waits for their links.
    async fn copy_archived_buckets(&self) -> anyhow::Result<()> {
        let (site, peer) = (&self.fetcher.site, &self.request.peer);
        let Some(origin) = site.members.with(peer, |member, _| member.site_id.clone()) else { return Ok(()) };
        let mut awaited = BTreeSet::new();
        for (bucket, _) in self.unbound() {
            let restore = shared_buckets::Request::Restore { bucket, peer: peer.clone(), origin: origin.clone() };
            match site.members.ask(restore).await {
                Ok(Response::Buckets(restored)) => awaited.extend(restored),
                Ok(_) => bail!("the store has restarted; repeat the command"),
                Err(error) => self.record_error(Err(error.into())),
            }
        }
        // The links of buckets that the archive has just merged by itself may not have started either.
        let bound = site.members.report().member(peer).map(|member| member.shared.clone()).unwrap_or_default();
        let sends = |bucket: &str| site.members.binding(peer, bucket).is_some_and(|it| it.sends);
        awaited.extend(bound.into_iter().filter(|it| self.selects(it) && sends(it)));
        let deadline = Instant::now() + LINKS_TIMEOUT;
        loop {
            for link in site.site_links().iter().filter(|link| link.name.peer == *peer) {
                awaited.remove(&link.view.rule.bucket);
            }
            let Some(bucket) = awaited.first() else { break };
            ensure!(Instant::now() < deadline, "rule {} has not started; see: isthmus status", rule_name(bucket, peer));
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Fetches and compares one bucket.
    async fn process_bucket(&self, pair: Pair) -> anyhow::Result<()> {
        let site = &self.fetcher.site;
        let Request { peer, purpose, .. } = &self.request;
        let source = match &pair {
            Pair::Sent(link) => Source::of(link),
            Pair::Received(Sending { bucket, destination, filter, .. }) => Source {
                peer: peer.clone(),
                bucket: destination.clone(),
                peer_bucket: bucket.clone(),
                prefix: filter.prefix.clone(),
                needs_binding: false,
            },
        };
        let doc = site.peer_for(peer, &source.bucket).await?;
        if matches!(pair, Pair::Received(_))
            && !doc.inbound.iter().any(|grant| source.prefix.starts_with(&grant.prefix))
        {
            bail!("{peer} sends more of bucket {} than its grant allows", source.bucket);
        }

        let progress = |bytes: u64| {
            self.show.send_modify(|it| {
                (it.fetched_versions, it.fetched_bytes) = (it.fetched_versions + 1, it.fetched_bytes + bytes)
            });
        };
        if *purpose == Purpose::Restore {
            let loss = site.comparer.refill.last_loss().load(Ordering::Relaxed);
            self.fetch_with_retries(&source, &progress).await?;
            if let Pair::Sent(link) = &pair {
                site.comparer.refill.set_fetched(&link_mark(link), loss).await;
            }
        } else if *purpose == Purpose::Repair {
            // The comparison reports what could not be fetched.
            _ = self.fetcher.fetch(&source, Reach::Own, &progress).boxed().await;
        }

        let (copies, link) = match pair {
            Pair::Sent(ActiveLink { view, watch, .. }) => {
                let link =
                    site.comparer.comparison(&view, watch, matches!(purpose, Purpose::Repair | Purpose::Restore));
                (link.copies(site.connection(peer)?), Some(link))
            }
            Pair::Received(rule) => {
                let mut copies = self.fetcher.copies(&source, &doc)?;
                copies.terms.filter = rule.filter;
                (copies, None)
            }
        };

        let reconnect = Box::new(move |_: Arc<Connection>| site.connection(peer).ok());
        let mut pages = Walk::new(CurrentObjects { copies, reconnect }).pages();
        let mut tally = Tally::default();
        while let Some(page) = pages.next().await {
            ensure!(!matches!(page, Err(current::Error::PeerDown)), "{peer} is down");
            let page = page.with_context(|| format!("cannot compare bucket {}", source.bucket))?;
            self.show.send_modify(|report| report.objects += page.objects);
            match &link {
                Some(link) => link.repair_or_count(&page.connection, page.mismatches, &mut tally).await,
                None => page.mismatches.into_iter().for_each(|mismatch| tally.add(mismatch)),
            }
        }

        let names = Names {
            site: &site.id,
            peer,
            peer_id: &doc.site_id,
            bucket: &source.bucket,
            peer_bucket: &source.peer_bucket,
        };
        self.show.send_modify(|report| report.differences.extend(tally.differences(names)));
        Ok(())
    }

    /// Fetches everything, and tries again after an error: a connection may break, and a new grant takes a moment.
    async fn fetch_with_retries(&self, source: &Source, progress: Progress<'_>) -> anyhow::Result<()> {
        let mut failures = 0;
        loop {
            let before = self.show.borrow().fetched_versions;
            let result = self.fetcher.fetch(source, Reach::All, progress).boxed().await;
            failures = if self.show.borrow().fetched_versions > before { 1 } else { failures + 1 };
            if result.is_ok() || failures > RETRIES {
                return result;
            }
            sleep(Duration::from_secs(failures)).await;
        }
    }
}
