//! After local data loss, fetches the versions that this site originally wrote from its peers. Links send only versions
//! written at other sites.
//!
//! The usual permissions apply: a version is accepted only if the Peer's `inbound` entry allows it. The task is
//! cancel-safe, and skips versions that are already present.
use super::compare::Comparer;
use super::compare::reconcile::Sides;
use super::compare::reconcile::lacking::VersionPlace;
use super::connections::Connections;
use super::links::{ActiveLink, Links};
use super::members::Members;
use super::read::neighbour::{body, while_answering};
use super::receive::{deletes_data, well_formed};
use super::refill::Refill;
use super::send::far_end::FarEnd;
use super::send::link_watch::LinkWatch;
use crate::drill::is_canary;
use crate::link::part::own_part;
use crate::link::project::Projection;
use crate::peer::client::Connection;
use crate::peer::frame::read::{READ_BYTES_MAX, ReadAnswer, ReadRequest};
use crate::rule::allow::{Permission, Refusal, may_apply, returning};
use crate::rule::plan::{LinkName, LinkView};
use crate::rule::{FarDoc, PeerDoc};
use crate::store::{Applied, Store};
use anyhow::{anyhow, bail, ensure};
use futures::{StreamExt, stream};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage_engine::version::{Origin, VersionKind};
use storage_engine::wire::Fields;
use storage_engine::worker::{self, Worker};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// How often it checks whether there is something to fetch.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Pause before a link that failed is tried again.
const PAUSE: Duration = Duration::from_secs(5);
/// Everything must have been done for this long before the refill ends. Every link of a peer has asked by then.
const SETTLED: Duration = Duration::from_secs(10);
/// Stands for the time of a data loss after a shared bucket was deleted here. Every real loss is later.
const DELETION: u64 = 1;
/// Versions per page; one digest tells whether a page is complete.
const PAGE_ITEMS: usize = 2_048;
/// Buckets fetched, and versions of one bucket fetched, at once.
const BUCKETS_AT_ONCE: usize = 8;
const VERSIONS_AT_ONCE: usize = 32;
/// Versions of all buckets that are fetched at once.
const FETCHES_MAX: usize = 64;
/// How long a peer may take to answer any read.
const PEER_TIMEOUT: Duration = Duration::from_secs(60);

/// What is needed to fetch versions over one link.
struct Fetcher<'a> {
    refill: &'a Refill,
    turns: &'a Semaphore,
    store: Arc<dyn Store>,
    connection: Arc<Connection>,
    own: Origin,
    /// The peer, with what it may bring back.
    peer: PeerDoc,
    bucket: String,
    peer_bucket: String,
}

/// Fetches this site's own versions from its peers after data loss, and decides when the resync is finished.
pub(super) struct OwnVersions {
    pub site_id: String,
    pub store: Arc<dyn Store>,
    pub refill: Arc<Refill>,
    pub links: Arc<Links>,
    pub members: Arc<Members>,
    pub connections: Arc<Connections>,
    pub comparer: Comparer,
}

impl OwnVersions {
    /// Fetches the versions written at this site from the peers after each local data loss. Runs until the future is dropped.
    pub async fn run(&self) {
        let mut failed: BTreeMap<LinkName, (Instant, String)> = BTreeMap::new();
        let mut done_since: Option<Instant> = None;
        let worker = Worker::start("resync");
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            match self.refill.open_loss() {
                Some(loss) => worker.pass(self.resync(loss, &mut failed, &mut done_since)).await,
                None => {
                    (failed, done_since) = Default::default();
                    let due = self.recreated_links();
                    let turns = Semaphore::new(FETCHES_MAX);
                    if due.is_empty() {
                        worker.wait("no data loss detected");
                    } else if let Some((_, (_, why))) =
                        worker.pass(self.fetch_bucket(due, DELETION, &turns)).await.first()
                    {
                        worker.wait(why);
                    }
                }
            }
        }
    }

    /// Fetches over every link that is due, and ends the resync once nothing has been missing for long enough.
    async fn resync(
        &self,
        loss: u64,
        failed: &mut BTreeMap<LinkName, (Instant, String)>,
        done_since: &mut Option<Instant>,
    ) {
        failed.retain(|_, (at, _)| at.elapsed() < PAUSE);
        // Peers hold the same versions of a bucket, so they are asked one after another.
        let mut due: BTreeMap<String, Vec<ActiveLink>> = BTreeMap::new();
        for link in self.unfetched_links(loss).into_iter().filter(|link| !failed.contains_key(&link.name)) {
            due.entry(link.view.rule.bucket.clone()).or_default().push(link);
        }
        if !due.is_empty() {
            // The fetch can take hours, and the error of the previous attempt no longer applies.
            let fetches = due.keys().map(|bucket| format!("the fetch of bucket {bucket}"));
            self.refill.set_waiting(fetches.chain(failed.values().map(|(_, why)| why.clone())).collect());
        }
        worker::progress(format_args!("{} buckets to fetch", due.len()));
        let turns = Semaphore::new(FETCHES_MAX);
        let fetching = stream::iter(due.into_values()).map(|links| self.fetch_bucket(links, loss, &turns));
        let fetched: Vec<_> = Box::pin(fetching.buffer_unordered(BUCKETS_AT_ONCE).collect()).await;
        failed.extend(fetched.into_iter().flatten());
        let mut waits_for: Vec<String> = failed.values().map(|(_, why)| why.clone()).collect();
        if let Some(why) = waits_for.first() {
            worker::fail("Cannot fetch this site's versions from a peer; will retry.", why);
        }
        waits_for.extend(self.peers_behind(loss));
        waits_for.sort();
        waits_for.dedup();
        let is_done = waits_for.is_empty() && self.unfetched_links(loss).is_empty();
        if let Some(why) = waits_for.first() {
            worker::postpone(why);
        }
        self.refill.set_waiting(waits_for);
        match (is_done, *done_since) {
            (true, Some(since)) if since.elapsed() >= SETTLED => self.refill.end(loss).await,
            (true, since) => *done_since = since.or(Some(Instant::now())),
            (false, _) => *done_since = None,
        }
    }

    /// Fetches over the links of one bucket. Returns those that failed, when, and why.
    async fn fetch_bucket(
        &self,
        links: Vec<ActiveLink>,
        loss: u64,
        turns: &Semaphore,
    ) -> Vec<(LinkName, (Instant, String))> {
        let mut failed = Vec::new();
        for ActiveLink { name, view, watch } in links {
            match self.fetch_over(&view, watch, turns).await {
                Ok(()) => self.refill.set_fetched(&link_key(&name), loss).await,
                Err(why) => failed.push((name, (Instant::now(), why.to_string()))),
            }
        }
        failed
    }

    /// The links to other sites over which nothing was fetched after this loss.
    fn unfetched_links(&self, loss: u64) -> Vec<ActiveLink> {
        let is_site = |view: &LinkView| matches!(view.peer, FarDoc::Site(_)) && !is_canary(&view.rule.bucket);
        let is_due = |link: &ActiveLink| is_site(&link.view) && !self.refill.has_fetched(&link_key(&link.name), loss);
        self.links.active().into_iter().filter(is_due).collect()
    }

    /// The links of shared buckets that were deleted here and have come back, over which nothing was fetched yet.
    fn recreated_links(&self) -> Vec<ActiveLink> {
        let of_members = self.members.select(|member, known| {
            let name = |uid: &String| LinkName { rule: uid.clone(), peer: member.peer.clone() };
            Some(Vec::from_iter(known.derivation.recreated.iter().map(name)))
        });
        let runs = |link: LinkWatch| link.route.borrow().is_some() && link.far_end.borrow().is_some();
        let mut due = of_members.concat();
        due.retain(|name| {
            !self.refill.has_fetched(&link_key(name), DELETION) && self.links.watch(name).is_some_and(runs)
        });
        if due.is_empty() {
            return Vec::new();
        }
        due.sort();
        self.links.active().into_iter().filter(|link| due.binary_search(&link.name).is_ok()).collect()
    }

    /// What peers have yet to do before everything is back here.
    fn peers_behind(&self, loss: u64) -> Vec<String> {
        let sends_here = |peer: &PeerDoc| peer.inbound.iter().any(|grant| !is_canary(&grant.bucket));
        let down =
            self.connections.all().into_iter().filter(|peer| sends_here(&peer.doc) && peer.connection().is_none());
        let mut behind: Vec<_> = down.map(|peer| format!("{} is down", peer.doc.name)).collect();
        behind.extend(self.members.unheard().iter().map(|peer| format!("the buckets of {peer}")));
        let links = self.refill.incoming_behind(loss).len();
        if links > 0 {
            behind.push(format!(
                "{links} incoming links are still comparing keys, are paused, wait for their bucket to be recreated here, \
                 or come from an older isthmus version"
            ));
        }
        behind
    }

    /// Fetches everything that this site wrote, that the peer of a link holds, and that is missing here.
    ///
    /// # Errors
    /// A sentence for people. What was fetched stays.
    async fn fetch_over(&self, view: &LinkView, link: LinkWatch, turns: &Semaphore) -> anyhow::Result<()> {
        let FarDoc::Site(peer) = &view.peer else { return Ok(()) };
        let (bucket, name) = (view.rule.bucket.clone(), &peer.name);
        // An archive sends nothing back, so the resync must not wait for it.
        if view.rule.is_derived() && !view.rule.active_active {
            return Ok(());
        }
        if link.route.borrow().is_none() {
            let report = link.report.borrow();
            let blocked = report.last_error.clone().filter(|_| report.blocked_reason.is_some());
            bail!(blocked.unwrap_or_else(|| {
                format!("this process does not own the link that resyncs bucket {bucket} from {name}")
            }));
        }
        if !peer.inbound.iter().any(|grant| grant.bucket == bucket) {
            bail!(
                "cannot resync bucket {bucket} from Peer {name}; add the bucket to that Peer's inbound list, at least \
                 until the resync finishes"
            );
        }
        let destination = link.far_end.borrow().clone();
        let Some(FarEnd::Site(connection)) = destination else { bail!("{name} is down") };
        ensure!(connection.returns_versions(), "{name} does not support resync after data loss; upgrade it");
        let own = Origin::new(&self.site_id);
        let comparison = self.comparer.comparison(view, link, false);
        let projection = Arc::new(Projection::of_own(&comparison.settings));
        let sides = Sides { projection, ..comparison.sides() };
        let fetcher = Fetcher {
            refill: &self.refill,
            turns,
            store: self.store.clone(),
            connection,
            peer: returning(peer, &self.site_id),
            own,
            bucket,
            peer_bucket: view.destination.bucket.clone(),
        };
        fetcher.all(&sides).await.map_err(|why| anyhow!("cannot resync bucket {} from {name}: {why}", fetcher.bucket))
    }
}

/// Names a link in the journal.
fn link_key(name: &LinkName) -> String {
    format!("{}/{}", name.rule, name.peer)
}

/// Why one version was not fetched.
enum FetchError {
    /// The problem concerns only this version, so the others are still fetched.
    Skipped(String),
    /// The peer or the local store does not respond, so the pass over the bucket ends.
    Interrupted(String),
}

impl Fetcher<'_> {
    /// Fetches page after page. A version that cannot be fetched does not hold up the others.
    async fn all(&self, sides: &Sides) -> anyhow::Result<()> {
        let (mut after, mut left_out) = (None, None);
        loop {
            let page = sides.page(after, PAGE_ITEMS).await?;
            let mut is_complete = sides.is_alike(&page).await?;
            let mut behind = None;
            while !is_complete {
                let lacking = sides.lacking(&page, behind).await?;
                let fetched = stream::iter(lacking.versions).map(|version| self.one(version));
                let mut fetched = fetched.buffer_unordered(VERSIONS_AT_ONCE);
                while let Some(fetched) = fetched.next().await {
                    match fetched {
                        Ok(()) => {}
                        Err(FetchError::Skipped(why)) => left_out = left_out.or(Some(why)),
                        Err(FetchError::Interrupted(why)) => bail!(why),
                    }
                }
                is_complete = lacking.behind.is_none();
                behind = lacking.behind;
            }
            after = page.range.upto;
            if after.is_none() {
                return left_out.map_or(Ok(()), |why| Err(anyhow!(why)));
            }
        }
    }

    /// Fetches one version. Succeeds also if there is nothing to fetch any more.
    async fn one(&self, (key, id): VersionPlace) -> Result<(), FetchError> {
        let _turn = self.turns.acquire().await;
        let (bucket, unknown) = (self.peer_bucket.clone(), Fields::default());
        let read =
            ReadRequest { bucket, key, version_id: Some(id), offset: 0, bytes: READ_BYTES_MAX, returns: true, unknown };
        let found = while_answering(&self.connection, PEER_TIMEOUT, self.connection.read(read.clone()))
            .await
            .ok_or_else(|| FetchError::Interrupted("the peer did not respond in time".into()))?;
        let (version, bytes) = match found.map_err(|e| FetchError::Interrupted(e.to_string()))? {
            ReadAnswer::Version { version, bytes } => (*version, bytes),
            // Deleted there in the meantime, or written in part only by others.
            ReadAnswer::Nothing => return Ok(()),
            ReadAnswer::Refused(why) | ReadAnswer::Unavailable(why) => return Err(FetchError::Skipped(why)),
        };
        let Some(version) = own_part(&version, &self.own).filter(|v| (&v.key, v.id) == (&read.key, id)) else {
            return Ok(());
        };
        let mut may_return = may_apply(&self.peer, &self.bucket, &version, true);
        if may_return == Ok(Permission::IfMarker)
            && deletes_data(&*self.store, &self.bucket, &version)
                .await
                .map_err(|e| FetchError::Interrupted(e.to_string()))?
        {
            may_return = Err(Refusal::VersionDeletes { bucket: self.bucket.clone() });
        }
        if let Err(why) =
            may_return.map_err(|refusal| anyhow::anyhow!("{refusal}")).and_then(|_| Ok(well_formed(&version)?))
        {
            return Err(FetchError::Skipped(format!("{}: {why}", read.key)));
        }
        let size = version.birth.as_ref().map_or(0, |birth| birth.sent_bytes());
        let is_object = version.birth.as_ref().is_some_and(|birth| birth.kind == VersionKind::Object);
        let body = (version.is_live() && is_object && size > 0).then(|| {
            let rest = body(&self.connection, &read, (bytes.len() as u64).min(size)..size);
            stream::iter([Ok(bytes)]).chain(rest).boxed()
        });
        match self.store.apply_version(&self.bucket, version, body, None).await {
            Ok(Applied::Applied) => {
                self.refill.count_fetched();
                Ok(())
            }
            Ok(Applied::AlreadyPresent | Applied::Superseded) => Ok(()),
            Ok(Applied::NeedsBody) => {
                Err(FetchError::Skipped(format!("the peer returned {} without its object data", read.key)))
            }
            Err(e) => Err(FetchError::Skipped(format!("{}: {e}", read.key))),
        }
    }
}
