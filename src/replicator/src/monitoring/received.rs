//! Finds out until when this site has each peer's writes, and tells the store whether it should ask for clients.
//!
//! Only the sender knows what it has not sent, so `contact` asks each peer, whose `sender` sums up its links (`progress`).
//! `figures` keeps the resulting `table` for the time when the peer is gone. `catch_up` decides on the store's health URLs, and
//! `stall` on the health of an archive. The same requests tell a site that a copy of it is running.
//! `lifecycle` passes the times on to the store, whose lifecycle scans and views wait for them. The answers also
//! show the `offset` of each peer's clock.
mod catch_up;
mod contact;
pub(crate) mod figures;
mod first_copy;
pub(crate) mod lifecycle;
mod offset;
mod progress;
pub(crate) mod sender;
mod stall;
mod table;

use crate::outbound::resources::SiteResources;
use crate::state::tasks::Tasks;
use catch_up::{Gap, Offer, Source};
use contact::{Answer, Contact, Heard};
use figures::Figures;
use isthmus_backend::Store;
use isthmus_drill::is_canary;
use isthmus_peer::channel::{CallError, SiteChannel};
use isthmus_peer::instances::Instance;
use isthmus_report::failover::GroupState;
use isthmus_report::received::{Received, ReceivedBucket, ReceivedReport};
use isthmus_report::{Code, Condition, LinkReport};
use isthmus_rule::PeerDoc;
use parking_lot::Mutex;
use sender::{Request, Sender};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage_core::worker::{self, Worker};
use storage_object::site_roles::Amendment;
use storage_s3::serving::{Freshness, Obstacle, Serving, Verdict};
use table::Cause;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::sync::DropGuard;

const TOPIC: &str = "received";
/// How often the store is asked whether it has restarted.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long sites that start together wait to learn which of them lacks the least.
const COUNT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a standby waits before it offers reads. After a switch, it takes a moment to hear that the new site serves.
const VACANCY_MIN: Duration = Duration::from_secs(4);
/// How long an obstacle that also occurs while a site starts must last, before a failover group reports it.
const PASSING_OBSTACLE_MAX: Duration = Duration::from_secs(10);
/// How long a status report waits for the store.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// What this site knows about the writes of its peers.
pub struct Receipts {
    store: Arc<dyn Store>,
    channel: Arc<SiteChannel>,
    tasks: Tasks,
    sender: Arc<Sender>,
    pub(crate) figures: Arc<Figures>,
    /// The contact with each peer, and the guard that stops its task, by Peer name.
    contacts: Mutex<BTreeMap<String, (Arc<Contact>, DropGuard)>>,
    /// The verdict that the store last had.
    verdict: Mutex<Option<Verdict>>,
    /// Whether an external store, which takes no verdict, has caught up.
    is_current: AtomicBool,
    answered: Notify,
    /// Why the store's write health URL failed when it was last asked, and since when.
    obstacle: Mutex<Option<(Obstacle, Instant)>>,
    /// Identifies this run of the site to its peers.
    instance: Arc<Instance>,
    /// Since when this site has been a standby without a member that serves clients.
    vacant_since: Mutex<Option<Instant>>,
}

impl Receipts {
    /// Creates the service, and lets it answer peers.
    pub(crate) fn new(
        shared: &SiteResources,
        sender: Sender,
        instance: Arc<Instance>,
        channel: Arc<SiteChannel>,
        tasks: Tasks,
    ) -> Arc<Self> {
        let sender = Arc::new(sender);
        let answering = sender.clone();
        channel.serve(TOPIC, move |caller, request: Request| {
            let sender = answering.clone();
            async move { Ok::<_, CallError>(sender.answer(caller, request).await) }
        });
        let figures = Arc::new(Figures::new(shared.journal.clone(), sender.refill.clone()));
        let (contacts, verdict, answered, obstacle, vacant_since) = Default::default();
        Arc::new(Receipts {
            store: shared.store.clone(),
            channel,
            tasks,
            sender,
            figures,
            contacts,
            verdict,
            is_current: false.into(),
            answered,
            obstacle,
            instance,
            vacant_since,
        })
    }

    /// Returns until when this site has what the peer with this name or site ID wrote to the selected buckets, in Unix
    /// milliseconds.
    pub fn until(&self, peer: &str, selects: impl Fn(&str) -> bool) -> Option<u64> {
        let site = self.sender.status.rules.borrow().peers.get(peer).map(|doc| doc.site_id.clone());
        self.figures.get(site.as_deref().unwrap_or(peer))?.table.until(selects)
    }

    /// Returns when a peer last answered, in Unix milliseconds, if it then had no rule that sends to this site.
    pub(crate) fn sent_nothing_at(&self, peer: &str) -> Option<u64> {
        let contact = self.contacts.lock().get(peer)?.0.clone();
        let sends_nothing = matches!(contact.heard.lock().answer, Answer::SendsNothing);
        self.figures.get(&contact.site).filter(|_| sends_nothing).map(|figure| figure.heard_at)
    }

    /// Reports on each peer that replicates to this site.
    pub fn all(&self) -> Vec<Received> {
        let report = |doc: &PeerDoc| {
            let heard = self.contacts.lock().get(&doc.name).map(|(contact, _)| contact.heard.lock().clone());
            let heard = heard.unwrap_or_default();
            let figure = self.figures.get(&doc.site_id);
            let heard_at = figure.as_ref().map(|figure| figure.heard_at);
            let figure = figure.unwrap_or_default();
            let (until, table) = (figure.until, &figure.table);
            let buckets = table.buckets.iter().map(|(name, entry)| ReceivedBucket {
                bucket: name.clone(),
                until: table.time_of(entry),
                state: entry.state,
                only: entry.only.clone(),
                limited_by: entry.behind.map(|(_, cause)| format!("it {}", cause.phrase())),
            });
            let sends = match heard.answer {
                Answer::Sends(..) => true,
                Answer::SendsNothing => false,
                Answer::Awaited | Answer::Silent => until.is_some() || !doc.inbound.is_empty(),
            };
            let resync = self.figures.past_loss().is_none().then(|| Obstacle::Resyncing.message().to_owned());
            sends.then(|| Received {
                peer: doc.name.clone(),
                site: doc.site_id.clone(),
                until,
                heard_at,
                is_everything: table.is_everything(),
                buckets: buckets.collect(),
                limited_by: resync.or(heard.note),
            })
        };
        self.sender.status.links.applied().peers.values().filter_map(report).collect()
    }

    /// Returns what holds a bucket back at its sender, if only an operator there can end that.
    pub(crate) fn lasting_limit(bucket: &ReceivedBucket) -> Option<&str> {
        let limit = bucket.limited_by.as_deref()?;
        [Cause::Parked, Cause::Stopped].iter().any(|it| limit.ends_with(it.phrase())).then_some(limit)
    }

    /// Returns a condition for each peer whose archive this site is, and whose writes do not arrive. `links` are this site's own.
    pub(crate) fn conditions(&self, links: &[LinkReport]) -> Vec<Condition> {
        let outgoing = || links.iter().filter(|link| !link.is_import && !is_canary(&link.bucket));
        let condition = |doc: &PeerDoc| {
            let peer = &doc.name;
            let Heard { answer, stall, .. } = self.contacts.lock().get(peer)?.0.heard.lock().clone();
            let (stall, _) = stall.filter(|(stall, since)| since.elapsed() >= stall.grace)?;
            let is_archive = self.sender.members.with(peer, |member, _| !member.sends && member.receives);
            let is_archive = is_archive.unwrap_or_else(|| match answer {
                Answer::Sends(..) => outgoing().all(|link| link.peer != *peer),
                // A site that sends may keep an unused grant for a failback.
                _ => {
                    outgoing().next().is_none()
                        && doc.inbound.iter().any(|it| !it.is_pattern() && !is_canary(&it.bucket))
                }
            });
            let message = format!("writes of {peer} do not arrive: {}; run isthmus status at {peer}", stall.why);
            // A peer that is down already degrades the site.
            (is_archive && self.channel.is_connected(peer))
                .then(|| Condition::new(&format!("Peer/{peer}"), Code::NotReceiving, message))
        };
        self.sender.status.links.applied().peers.values().filter_map(condition).collect()
    }

    /// Reports on the peers and on the store's health URLs.
    pub async fn report(&self) -> ReceivedReport {
        let obstacles = match timeout(REPORT_TIMEOUT, self.store.serving(None)).await {
            Ok(Ok(Some(serving))) => [serving.reads, serving.writes],
            Ok(Ok(None)) => [(self.is_catching_up() == Some(true)).then_some(Obstacle::CatchingUp); 2],
            _ => [Some(Obstacle::Unavailable); 2],
        };
        let [reads_refused, writes_refused] = obstacles.map(|it| it.map(|it| it.message().to_owned()));
        ReceivedReport { peers: self.all(), reads_refused, writes_refused }
    }

    /// Whether the health URLs fail because the site is behind, or `None` if that is unknown.
    pub fn is_catching_up(&self) -> Option<bool> {
        let external = self.store.external().map(|_| !self.is_current.load(Ordering::Relaxed));
        external.or(self.verdict.lock().map(|verdict| verdict.freshness != Freshness::Current))
    }

    /// Whether the store was full or took no writes when it was last asked.
    pub(crate) fn is_sick(&self) -> bool {
        matches!(*self.obstacle.lock(), Some((Obstacle::Full | Obstacle::Unavailable, _)))
    }

    /// Returns why the site's write health URL fails, apart from its role.
    pub(crate) fn write_obstacle(&self) -> Option<GroupState> {
        let is_resyncing = self.sender.refill.refuses_clients();
        let last = *self.obstacle.lock();
        match last {
            Some((Obstacle::Unavailable, _)) => Some(GroupState::ReadOnly),
            Some((Obstacle::Full, _)) => Some(GroupState::Full),
            _ if is_resyncing => Some(GroupState::Resyncing),
            Some((_, since)) if since.elapsed() < PASSING_OBSTACLE_MAX => None,
            Some((Obstacle::Resyncing, _)) => Some(GroupState::Resyncing),
            Some((Obstacle::Starting | Obstacle::CatchingUp, _)) => Some(GroupState::CatchingUp),
            Some((Obstacle::NoSynchronousPeer, _)) => Some(GroupState::NoSynchronousPeer),
            _ => None,
        }
    }

    /// Counts the present obstacle as a passing one again, because a forced failover may just have ended it.
    pub(crate) fn expect_recovery(&self) {
        if let Some((_, since)) = &mut *self.obstacle.lock() {
            *since = Instant::now();
        }
    }

    fn note_obstacle(&self, found: Option<Obstacle>) {
        let mut last = self.obstacle.lock();
        if last.map(|(obstacle, _)| obstacle) != found {
            *last = found.map(|obstacle| (obstacle, Instant::now()));
        }
    }

    /// Returns a condition for each site of which two instances are running, including this one.
    pub(crate) fn duplicates(&self) -> Vec<Condition> {
        let remedy = "stop the one that was started from a copy or a backup";
        let of_peers = self.sender.instances.duplicated_peers().into_iter().map(|peer| {
            let message = format!(
                "two processes connect with the identity of site {peer}, and the later one is refused; {remedy}"
            );
            Condition::new(&format!("Peer/{peer}"), Code::DuplicateSite, message)
        });

        let witness = self.contacts.lock().values().map(|(it, _)| it).find(|it| it.sees_duplicate()).cloned();
        let of_this_site = witness.map(|contact| {
            let message =
                format!("a second process connects to {} with the identity of this site; {remedy}", contact.peer);
            Condition::new(&format!("Site/{}", self.sender.status.site), Code::DuplicateSite, message)
        });

        let of_this_process = self.instance.is_duplicate().then(|| {
            let message = "this process is a second instance of the site, so its peers refuse it; if it was started from a \
                           copy or a backup, stop it";
            Condition::new(&format!("Site/{}", self.sender.status.site), Code::DuplicateSite, message.into())
        });
        of_this_process.into_iter().chain(of_peers).chain(of_this_site).collect()
    }

    /// Runs until the future is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        self.sender.refill.wait_for_startup_check().await;
        let worker = Worker::start("catch-up-check");
        let mut since = None;
        let mut rules = self.sender.status.rules.clone();
        loop {
            let warning = "Cannot tell the store whether the site has caught up; will retry.";
            let offer = worker.try_pass(warning, Box::pin(self.pass(&mut since))).await;
            if offer.is_none() {
                // The store may have restarted, and its earlier run must not look like a second one.
                *self.instance.run.lock() = None;
            }
            *self.sender.offer.lock() = offer.unwrap_or_default();

            // The clients of a new site wait for the first answer of a peer that is added.
            tokio::select! {
                _ = timeout(INTERVAL, self.answered.notified()) => {}
                Ok(()) = rules.changed(), if self.sender.refill.is_new() => {}
            }
        }
    }

    /// Renews the store's verdict. `since` is when this process began to check the store's present run.
    async fn pass(self: &Arc<Self>, since: &mut Option<Instant>) -> anyhow::Result<Offer> {
        if let Some(store) = self.store.external() {
            if since.is_none() {
                self.figures.reload().await?;
                *since = Some(Instant::now());
            }
            self.follow_peers();
            // Only replicators that share a journal can belong to the same site, and those all name one run.
            *self.instance.run.lock() = Some(if self.figures.is_shared() { 0 } else { self.instance.process });
            let was_sick = self.is_sick();
            self.note_obstacle(store.unreachable().map(|_| Obstacle::Unavailable));
            if was_sick {
                self.is_current.store(false, Ordering::Relaxed);
                self.contacts.lock().values().for_each(|(contact, _)| contact.reopen());
            }
            let (sources, is_awaiting) = self.sources().await;
            let stays = self.is_current.load(Ordering::Relaxed) && !catch_up::gives_up_clients(&sources);
            let has_caught_up = stays || !(is_awaiting || catch_up::keeps_waiting(&sources, false));
            let is_current = has_caught_up && !self.instance.is_duplicate();
            self.is_current.store(is_current, Ordering::Relaxed);
            // Outside a failover group, nothing says that a balancer sends clients here.
            let serves = is_current && !self.is_sick() && store.is_active_member().await?;
            return Ok(if serves { Offer::Serves } else { Offer::Refuses });
        }
        let Some(Serving { verdict: found, mut reads, writes, is_standby, owing, torn_buckets, .. }) =
            self.store.serving(None).await?
        else {
            worker::postpone("until the store reports the state of its health URLs");
            return Ok(Offer::Refuses);
        };
        self.note_obstacle(writes);
        *self.instance.run.lock() = Some(found.session);
        self.figures.doubt_all(&torn_buckets).await;

        // The store has restarted, or another replicator has found the site to be behind.
        let is_news = |last: Verdict| {
            (last.session, last.freshness) != (found.session, found.freshness) && found.freshness != Freshness::Current
        };
        if self.verdict.lock().replace(found).is_none_or(is_news) {
            *since = None;
        }
        if since.is_none() {
            if reads == Some(Obstacle::Unavailable) || !self.figures.reload().await? {
                worker::postpone("until the store has been checked for data loss");
                return Ok(Offer::Refuses);
            }
            self.contacts.lock().values().for_each(|(contact, _)| contact.reopen());
        }
        let is_patient = since.get_or_insert_with(Instant::now).elapsed() < COUNT_TIMEOUT;
        self.follow_peers();
        let (sources, is_awaiting) = self.sources().await;
        let mut verdict = found;
        verdict.freshness = match found.freshness {
            _ if self.sender.refill.refuses_clients() => Freshness::Resyncing,
            // The peers' writes go to the original, so a copy falls behind for as long as it runs.
            _ if self.instance.is_duplicate() => Freshness::CatchingUp,
            Freshness::Current if !catch_up::gives_up_clients(&sources) => Freshness::Current,
            _ if is_awaiting || catch_up::keeps_waiting(&sources, is_patient) => Freshness::CatchingUp,
            _ => Freshness::Current,
        };
        verdict.stands_in = self.stands_in(&owing, is_standby);
        // The store must know what it lacks before it asks for clients.
        let changes = self.changed_backlogs(&owing, found.freshness == Freshness::Current);
        if !changes.is_empty()
            && let Err(error) = self.store.amend_roles(Amendment::Owing(changes)).await
        {
            worker::fail("Cannot save which peers' writes this site lacks.", error);
        }
        if verdict != found {
            reads = self.store.serving(Some(verdict)).await?.and_then(|serving| serving.reads);
            *self.verdict.lock() = Some(verdict);
            if verdict.freshness != found.freshness && !self.contacts.lock().is_empty() {
                tracing::info!(state = ?verdict.freshness, "Updated the health URLs for load balancers.");
            }
        }
        Ok(match reads {
            _ if is_standby => Offer::Refuses,
            None => Offer::Serves,
            Some(Obstacle::CatchingUp) => Offer::CatchesUp(catch_up::lacking(&sources).filter(|_| !is_awaiting)),
            Some(_) => Offer::Refuses,
        })
    }

    /// Returns the last answer of the peer with this site ID.
    fn heard(&self, site: &str) -> Heard {
        let contacts = self.contacts.lock();
        contacts.values().find(|(it, _)| it.site == site).map(|(it, _)| it.heard.lock().clone()).unwrap_or_default()
    }

    /// Returns how many milliseconds the clock of the peer with this site ID was last found to be ahead.
    fn ahead_millis(&self, site: &str) -> i64 {
        let contacts = self.contacts.lock();
        contacts.values().find(|(it, _)| it.site == site).and_then(|(it, _)| it.offset.lock().ahead_millis).unwrap_or(0)
    }

    /// Returns the members of failover groups that have begun or ceased to owe this site a backlog. For a site that has
    /// clients, a new backlog is only lag.
    fn changed_backlogs(&self, owing: &BTreeMap<String, bool>, has_clients: bool) -> BTreeMap<String, bool> {
        let change = |(site, before): (&String, &bool)| {
            let Heard { answer: Answer::Sends(flow, _), gap, .. } = self.heard(site) else { return None };
            let owes = gap.is_owed(&flow)? && (*before || !has_clients);
            (owes != *before).then(|| (site.clone(), owes))
        };
        owing.iter().filter_map(change).collect()
    }

    /// Whether this site has the writes of all members of its failover groups, and none of them serves clients.
    fn stands_in(&self, members: &BTreeMap<String, bool>, is_standby: bool) -> bool {
        let heard = Vec::from_iter(members.keys().map(|site| self.heard(site)));
        let is_served = heard.iter().any(|it| matches!(it.answer, Answer::Sends(_, Offer::Serves)));
        let mut since = self.vacant_since.lock();
        *since = (is_standby && !is_served).then(|| since.unwrap_or_else(Instant::now));
        let is_alone = heard.iter().all(|it| matches!(it.answer, Answer::Silent));
        let is_vacant = is_alone || since.is_some_and(|since| since.elapsed() >= VACANCY_MIN);
        is_vacant && !heard.is_empty() && heard.iter().all(|it| it.is_complete)
    }

    /// Starts and stops one task for each peer.
    fn follow_peers(self: &Arc<Self>) {
        let snapshot = self.sender.status.rules.borrow();
        let peers = &snapshot.peers;
        let mut contacts = self.contacts.lock();
        contacts.retain(|name, (contact, _)| peers.get(name).is_some_and(|doc| doc.site_id == contact.site));
        for (name, doc) in peers {
            contacts.entry(name.clone()).or_insert_with(|| {
                let contact = Arc::new(Contact {
                    peer: name.clone(),
                    site: doc.site_id.clone(),
                    heard: Mutex::default(),
                    offset: Mutex::default(),
                });
                let stop = self.tasks.stopping.child_token();
                self.tasks.spawn_until(stop.clone(), contact.clone().follow(self.clone()));
                (contact, stop.drop_guard())
            });
        }
    }

    /// Returns the peers that replicate to this site, and whether the first answer of any peer is still awaited.
    async fn sources(&self) -> (Vec<Source>, bool) {
        let heard: Vec<_> =
            self.contacts.lock().values().map(|(it, _)| (it.peer.clone(), it.heard.lock().clone())).collect();
        let is_awaiting = heard.iter().any(|(_, heard)| matches!(heard.answer, Answer::Awaited));
        if !heard.iter().any(|(_, heard)| matches!(heard.answer, Answer::Sends(..)) && heard.gap != Gap::Closed) {
            return (Vec::new(), is_awaiting);
        }
        let summary = self.sender.summary().await;
        let outgoing = |peer: &str| summary.get(peer).map(|progress| progress.flow).unwrap_or_default();
        // An archive may get more buckets than any other peer, but it has no clients.
        let senders = heard.iter().filter(|(_, heard)| !matches!(heard.answer, Answer::SendsNothing));
        let links_max = senders.map(|(peer, _)| outgoing(peer).links).max().unwrap_or_default();
        let sources = heard.iter().filter_map(|(peer, heard)| {
            let Answer::Sends(incoming, offer) = heard.answer else { return None };
            let outgoing = outgoing(peer);
            let is_partner = outgoing.links * 2 >= links_max;
            Some(Source { is_behind: heard.gap != Gap::Closed, offer, incoming, outgoing, is_partner })
        });
        (sources.collect(), is_awaiting)
    }
}
