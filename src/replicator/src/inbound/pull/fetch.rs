//! Fetches from one bucket of a peer what this site lacks. It is cancel-safe, and skips what is already present.
use super::site::{Site, Source};
use crate::inbound::read::neighbour::while_answering;
use crate::inbound::receive::validity::{check_well_formed, deletes_data, too_early_ms};
use crate::outbound::compare::current::{self, Copies, Listing, PAUSES_MILLIS};
use crate::outbound::compare::reconcile::Sides;
use crate::outbound::compare::reconcile::lacking::{LackingVersions, VersionPlace};
use crate::outbound::links::ActiveLink;
use crate::outbound::peer_reads::body;
use crate::outbound::send::foreign::key_locks::KeyLocks;
use crate::outbound::walk::{Policy, Step, Walk};
use crate::state::outages::Intake;
use anyhow::{Context, anyhow, bail, ensure};
use async_trait::async_trait;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use isthmus_backend::Applied;
use isthmus_link::Filter;
use isthmus_link::current::{ComparedPair, KeyState, Party};
use isthmus_link::expiry::{Dispute, SharedExpiry};
use isthmus_link::hiding::History;
use isthmus_link::part::own_part;
use isthmus_link::project::Projection;
use isthmus_link::reconcile::KeyRange;
use isthmus_peer::channel::CallError;
use isthmus_peer::frame::read::{READ_BYTES_MAX, ReadAnswer, ReadRequest};
use isthmus_rule::allow::{Permission, Refusal, accept_undoable_deletes, may_apply, origins, returning};
use isthmus_rule::{Grant, PeerDoc};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage_model::version::{Guards, Origin, Stamp, Version, VersionKind};
use tokio::sync::Semaphore;

/// Versions of one bucket, and of all buckets, that are fetched at once.
const VERSIONS_AT_ONCE: usize = 32;
const FETCHES_MAX: usize = 64;
/// How long a peer may take to answer any read.
const PEER_TIMEOUT: Duration = Duration::from_mins(1);

/// Selects the versions to fetch, by the site that wrote them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach<'a> {
    /// The versions that this site wrote, as far as the peer's grant allows.
    Own,
    /// The versions of all sites. An operator has asked for them, so they need no grant.
    All,
    /// The versions that these lost sites have created or changed, as far as the peer's grant allows.
    Lost(&'a [String]),
}

/// A callback that receives the size in bytes of each version that has been fetched and stored.
pub(super) type Progress<'a> = &'a (dyn Fn(u64) + Sync);

/// Runs the fetches of a site.
pub(crate) struct Fetcher {
    pub(super) site: Arc<Site>,
    turns: Semaphore,
    /// One lock per bucket. Peers hold the same versions of a bucket, so it is fetched from one peer at a time.
    buckets: KeyLocks,
}

/// The fetch of one bucket.
struct Fetch<'a> {
    fetcher: &'a Fetcher,
    source: &'a Source,
    reach: Reach<'a>,
    /// The Peer resource, with the grant that decides which versions may be fetched from it.
    peer: PeerDoc,
    deletes: FetchedDeletes,
    /// Whether the local bucket has Object Lock. If not, the locks that an archive has added are not fetched.
    has_lock: bool,
    /// The bucket name to pass to the store when fetched versions are applied.
    target: String,
    progress: Progress<'a>,
}

/// The permanent deletes of data that a fetch takes along with the versions of other sites.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FetchedDeletes {
    None,
    /// This site's own, and those that third sites have made since this time. The peer's own are left to its links, because
    /// only they know which it may spread.
    Since(u64),
    /// The grant has `versionDeletes`.
    All,
}

/// Why one version was not fetched.
enum FetchError {
    /// The problem concerns only this version, so the others are still fetched.
    Skipped(String),
    /// The peer or the local store does not respond, so the pass over the bucket ends.
    Interrupted(String),
}

/// The walk policy that finds the keys for which the peer has a delete marker that no link sends.
struct PeerDeletes<'a> {
    fetcher: &'a Fetcher,
    source: &'a Source,
    peer: &'a PeerDoc,
}

#[async_trait]
impl Policy for PeerDeletes<'_> {
    /// A page with the terms under which it was listed, or `None` if the peer does not list its markers.
    type Found = Option<(Copies, Listing)>;
    type Error = anyhow::Error;

    async fn page(&mut self, rest: &KeyRange) -> anyhow::Result<Step<Option<(Copies, Listing)>>> {
        // The connection and the bucket's settings can change between two pages.
        let mut copies = self.fetcher.copies(self.source, self.peer)?;
        let listing = match copies.hidden(rest).await {
            Err(current::Error::Peer(CallError::Unsupported)) => return Ok(Step::through(None, None)),
            listing => listing?,
        };
        let last_key = listing.upto.clone();
        Ok(Step::through(Some((copies, listing)), last_key))
    }
}

impl Fetcher {
    pub fn new(site: Arc<Site>) -> Self {
        Fetcher { site, turns: Semaphore::new(FETCHES_MAX), buckets: KeyLocks::default() }
    }

    /// Fetches this site's own versions for a repair, and returns their number. The comparison that follows reports the rest.
    pub async fn repair(&self, link: &ActiveLink) -> u64 {
        let source = Source::of(link);
        let fetched = AtomicU64::new(0);
        let count = |_| _ = fetched.fetch_add(1, Ordering::Relaxed);
        if let Err(error) = self.fetch(&source, Reach::Own, &count).boxed().await {
            tracing::debug!(bucket = source.bucket, peer = source.peer, %error, "A repair cannot fetch from the peer.");
        }
        fetched.into_inner()
    }

    /// Returns the two copies of a bucket that no link of this site connects.
    pub(super) fn copies(&self, source: &Source, peer: &PeerDoc) -> anyhow::Result<Copies> {
        let [here, there] = [&self.site.id, &peer.site_id].map(|id| Party { site: Origin::new(id), rules: Vec::new() });
        let filter = Filter { prefix: source.prefix.clone(), ..Filter::default() };
        let shares_expiry = self.site.members.shares_expiry(&source.peer, &source.bucket);
        let is_sent =
            self.site.grants.read(&self.site.rules, |set, index| index.sends(set, &source.bucket, &source.peer));
        Ok(Copies {
            store: self.site.comparer.store.clone(),
            clock: self.site.comparer.clock.clone(),
            connection: self.site.connection(&source.peer)?,
            bucket: source.bucket.clone(),
            peer_bucket: source.peer_bucket.clone(),
            terms: ComparedPair { filter, yields_to: Vec::new(), here, there, expiries_until: None },
            shares_expiry,
            is_sent,
            pauses_millis: PAUSES_MILLIS,
            names_keys: false,
        })
    }

    /// Fetches what the source has and this site lacks.
    ///
    /// # Errors
    /// A sentence for people, which names no key. What was fetched stays.
    pub(super) async fn fetch(&self, source: &Source, reach: Reach<'_>, progress: Progress<'_>) -> anyhow::Result<()> {
        let site = &self.site;
        let Source { peer: name, bucket, .. } = source;
        let mut peer = returning(&site.peer_for(name, bucket).await?, &site.id);
        if reach == Reach::All {
            let version_deletes = peer.inbound.iter().any(|grant| grant.version_deletes);
            let (bucket, prefix, origins) = (bucket.clone(), String::new(), vec!["*".into()]);
            peer.inbound = vec![Grant { bucket, prefix, origins, deletes: true, version_deletes, documents: false }];
        }
        ensure!(
            !peer.inbound.is_empty(),
            "cannot resync bucket {bucket} from Peer {name}; add the bucket to that Peer's inbound list, or run: isthmus peer \
             restore {name} --bucket {bucket}"
        );

        let intake = site.outages.intake(&*site.comparer.store, &peer.site_id, bucket).await?;
        ensure!(intake == Intake::Take, "{name} has not delivered its late writes yet; see isthmus failover status");
        ensure!(!peer.suspend, "Peer {name} is suspended");
        site.connection(name)?;

        let _turn = self.buckets.lock(bucket).await;
        let binding = site.members.binding(name, bucket).filter(|_| source.peer_bucket == *bucket);
        let target = match &binding {
            Some(binding) if site.members.has_granted(name, bucket) => {
                let admitted = site.members.admit_from(name, &binding.peer_id, bucket).await;
                admitted.with_context(|| format!("bucket {bucket} waits for its settings from {name}"))?
            }
            Some(binding) => binding.exact_name(bucket),
            // While this fetch waited for its turn, a client may have deleted the bucket and used its name again.
            None if source.needs_binding => bail!("bucket {bucket} is not shared with {name} at the moment"),
            None => bucket.clone(),
        };

        let deletes = if peer.inbound.iter().any(|grant| grant.version_deletes) {
            FetchedDeletes::All
        } else if peer.inbound.iter().any(|grant| grant.deletes) && site.members.can_undo_deletes(name, bucket).await? {
            accept_undoable_deletes(&mut peer);
            FetchedDeletes::Since(site.upgrade.at())
        } else {
            FetchedDeletes::None
        };

        let has_lock = site.comparer.store.bucket(bucket).await?.object_lock;
        let fetch = Fetch { fetcher: self, source, reach, peer, deletes, has_lock, target, progress };
        let is_only_received = binding.is_some_and(|binding| !binding.sends);
        fetch.run(is_only_received).await.map_err(|why| anyhow!("cannot resync bucket {bucket} from {name}: {why}"))
    }
}

impl Fetch<'_> {
    async fn run(&self, is_only_received: bool) -> anyhow::Result<()> {
        if matches!(self.reach, Reach::Lost(_)) {
            let own = Projection::of_origin(&self.source.prefix, &self.fetcher.site.id, &self.peer.site_id);
            return self.versions(own.of_all_origins()).boxed().await;
        }
        // The deletes come first, so that no deleted object is visible meanwhile.
        let mut sent = self.copy_delete_markers().boxed().await?;
        // A peer that has no grant for this site returns only what its rules cover.
        if !is_only_received {
            sent = vec![self.source.prefix.clone()];
        }
        for prefix in sent {
            self.prefix(&prefix).await?;
        }
        Ok(())
    }

    async fn prefix(&self, prefix: &str) -> anyhow::Result<()> {
        let own = Projection::of_origin(prefix, &self.fetcher.site.id, &self.peer.site_id);
        let own_result = self.versions(own.clone()).boxed().await;
        if self.reach == Reach::All {
            self.versions(own.of_all_origins()).boxed().await?;
        }
        own_result
    }

    /// Copies the peer's delete markers that no link sends. Returns the prefixes of the peer's rules, or none if it
    /// does not report them.
    async fn copy_delete_markers(&self) -> anyhow::Result<Vec<String>> {
        let mut pages = Walk::new(PeerDeletes { fetcher: self.fetcher, source: self.source, peer: &self.peer }).pages();
        let mut rules = Vec::new();
        while let Some(page) = pages.try_next().await? {
            let Some((copies, mut listing)) = page else { return Ok(Vec::new()) };

            let mut work = Vec::new();
            for (key, theirs) in listing.there.unwrap_or_default() {
                let history = listing.here.remove(&key);
                if self.takes_delete(&copies, listing.expiry.as_ref(), &key, history.as_ref(), &theirs) {
                    work.push(self.apply_peer_delete(key, history.unwrap_or_default(), theirs).boxed());
                }
            }
            stream::iter(work).buffer_unordered(VERSIONS_AT_ONCE).try_collect::<()>().boxed().await?;
            rules = copies.terms.there.rules;
        }
        Ok(rules.into_iter().map(|rule| rule.filter.prefix).collect())
    }

    /// Whether the peer's delete of a key applies to this site too.
    fn takes_delete(
        &self,
        copies: &Copies,
        expiry: Option<&SharedExpiry>,
        key: &str,
        ours: Option<&History>,
        theirs: &KeyState,
    ) -> bool {
        let is_allowed = self.peer.inbound.iter().any(|grant| grant.deletes && key.starts_with(&grant.prefix));
        let is_sent = copies.terms.there.rules.iter().any(|rule| rule.sends_markers_of(key) && !rule.is_held);
        let is_wanted = is_sent || self.reach == Reach::All;

        // A site that has lost the key, or its recent past, would serve an expired object until its own next scan.
        let is_behind = ours.is_none() || self.fetcher.site.comparer.refill.open_loss().is_some();
        let takes_any_expiry = (copies.shares_expiry || expiry.is_some()) && is_behind;
        let is_shared = theirs.hiding.as_ref().is_some_and(|hiding| hiding.is_shared(copies.terms.expiries_until));
        let is_cancelled = expiry.zip(ours).is_some_and(|(expiry, history)| {
            let (server, serving) = (&copies.terms.here.site, KeyState::of(history, None));
            expiry.is_cancelled(&Dispute { key, history, server, serving: &serving, expired: theirs })
        });

        is_allowed && is_wanted && (takes_any_expiry || is_shared && !is_cancelled)
    }

    /// Applies a peer's delete to an object that is here, or that may still arrive.
    async fn apply_peer_delete(&self, key: String, history: History, theirs: KeyState) -> anyhow::Result<()> {
        let comparer = &self.fetcher.site.comparer;
        let store = &comparer.store;
        let ours = KeyState::of(&history, None);
        let Some(copied) = ours.to_copy(&theirs).filter(|it| it.is_needed || store.external().is_none()) else {
            return Ok(());
        };
        let marker = copied.hiding.marker(&key);
        check_well_formed(&marker)?;
        ensure!(
            too_early_ms(&marker, comparer.clock.now_millis()).is_none(),
            "a delete is dated ahead of this site's clock"
        );
        let purges = Stamp::new(marker.max_hlc(), Origin::lifecycle()).into();
        let tombstone = Version { purges, ..Version::blank(&key, marker.id) };
        let is_new = store.apply_version(&self.target, marker, None, None).await? == Applied::Applied;
        if is_new && copied.is_needed {
            (self.progress)(0);
        } else if is_new {
            store.apply_version(&self.target, tombstone, None, None).await?;
        }
        Ok(())
    }

    /// Fetches page after page. A version that cannot be fetched does not hold up the others.
    async fn versions(&self, projection: Projection) -> anyhow::Result<()> {
        let site = &self.fetcher.site;
        let is_whole = projection.has_all_origins();
        let sides = Sides {
            store: site.comparer.store.clone(),
            bucket: self.source.bucket.clone(),
            peer_bucket: self.source.peer_bucket.clone(),
            projection: Arc::new(projection),
            line: site.connections.get(&self.source.peer).context("the peer was removed")?.watch(),
            claim: None,
            wire_bytes: 0.into(),
            questions: 0.into(),
        };

        let mut first_skipped = None;
        let mut pages = Walk::new(LackingVersions::new(&sides)).pages();
        while let Some(lacking) = pages.try_next().await? {
            let fetch =
                |version: VersionPlace| async move { (self.fetch_version(version.clone(), is_whole).await, version.0) };
            let mut fetched = stream::iter(lacking).map(fetch).buffer_unordered(VERSIONS_AT_ONCE);
            while let Some((fetched, key)) = fetched.next().await {
                match fetched {
                    Err(FetchError::Interrupted(why)) => bail!(why),
                    Err(FetchError::Skipped(why)) if first_skipped.is_none() => {
                        tracing::warn!(bucket = sides.bucket, key, error = why, "Cannot fetch a version from a peer.");
                        first_skipped = Some(why);
                    }
                    Ok(()) | Err(FetchError::Skipped(_)) => {}
                }
            }
        }
        first_skipped.map_or(Ok(()), |why| Err(anyhow!(why)))
    }

    /// Reduces a peer's version record to the parts that this fetch may store, or returns `None` if there are none.
    fn parts_to_store(&self, version: Version, is_whole: bool) -> Option<Version> {
        let mut version = if is_whole { version } else { own_part(&version, &Origin::new(&self.fetcher.site.id))? };
        if !self.has_lock && version.purges.is_empty() {
            version.later_guards = Guards::default();
        }
        if let Reach::Lost(sites) = self.reach
            && !sites.iter().any(|site| origins(&version).contains(&site.as_str()))
        {
            return None;
        }
        if self.reach != Reach::Own && self.deletes != FetchedDeletes::All {
            let is_purged = version.purged().is_some();
            version.purges.retain(|purge| purge.removes_marker() || self.takes_purge(purge));
            return (is_purged == version.purged().is_some()).then_some(version);
        }
        (!version.is_by_lifecycle()).then_some(version)
    }

    fn takes_purge(&self, purge: &Stamp) -> bool {
        let FetchedDeletes::Since(since) = self.deletes else { return self.deletes == FetchedDeletes::All };
        let site = purge.origin.as_str();
        let is_of_third_site = site != self.peer.site_id && !purge.origin.is_lifecycle();
        site == self.fetcher.site.id || is_of_third_site && purge.hlc.millis() >= since
    }

    /// Fetches one version. Succeeds also if there is nothing to fetch any more.
    async fn fetch_version(&self, (key, id): VersionPlace, is_whole: bool) -> Result<(), FetchError> {
        let _turn = self.fetcher.turns.acquire().await;
        let site = &self.fetcher.site;
        let bucket = &self.source.bucket;
        let store = &*site.comparer.store;
        let connection = site.connection(&self.source.peer).map_err(|e| FetchError::Interrupted(e.to_string()))?;
        let read = ReadRequest::new(&self.source.peer_bucket, &key, Some(id));
        let read = ReadRequest { bytes: READ_BYTES_MAX, returns: true, ..read };
        let read = if is_whole { read.of_all_origins() } else { read };
        let found = while_answering(&connection, PEER_TIMEOUT, connection.read(read.clone()))
            .await
            .ok_or_else(|| FetchError::Interrupted("the peer did not respond in time".into()))?;
        let (version, bytes) = match found.map_err(|e| FetchError::Interrupted(e.to_string()))? {
            ReadAnswer::Version { version, bytes } => (*version, bytes),
            // Deleted there in the meantime, or written in part only by others.
            ReadAnswer::Nothing => return Ok(()),
            ReadAnswer::Refused(why) | ReadAnswer::Unavailable(why) => return Err(FetchError::Skipped(why)),
        };

        let Some(version) = self.parts_to_store(version, is_whole).filter(|v| (&v.key, v.id) == (&read.key, id)) else {
            return Ok(());
        };

        // A fetched version needs the same permission as one that the peer's link sends.
        let mut may_return = may_apply(&self.peer, bucket, &version, true);
        if may_return == Ok(Permission::IfMarker)
            && deletes_data(store, bucket, &version).await.map_err(|e| FetchError::Interrupted(e.to_string()))?
        {
            may_return = Err(Refusal::VersionDeletes { bucket: bucket.clone() });
        }
        may_return.map_err(|refusal| FetchError::Skipped(refusal.to_string()))?;
        check_well_formed(&version).map_err(|malformed| FetchError::Skipped(malformed.to_string()))?;

        // The answer has the beginning of the data, and the rest is read while it is stored.
        let is_object = |kind| version.is_live() && kind == VersionKind::Object;
        let size = version.birth.as_ref().filter(|birth| is_object(birth.kind)).map_or(0, |birth| birth.sent_bytes());
        let body = (size > 0).then(|| {
            let rest = body(&connection, &read, (bytes.len() as u64).min(size)..size);
            stream::iter([Ok(bytes)]).chain(rest).boxed()
        });
        match store.apply_version(&self.target, version, body, None).await {
            Ok(Applied::Applied) => {
                (self.progress)(size);
                Ok(())
            }
            Ok(Applied::AlreadyPresent | Applied::Superseded) => Ok(()),
            Ok(Applied::NeedsBody) => {
                Err(FetchError::Skipped("the peer returned a version without its object data".into()))
            }
            Err(e) => Err(FetchError::Skipped(e.to_string())),
        }
    }
}
