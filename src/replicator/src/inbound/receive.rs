//! Handles incoming replication by implementing the [`Receiver`] trait. For each version it checks the peer's write
//! permission and the version's timestamp. It also checks the link's epoch, which increases with each new owner of the link,
//! so that a former owner cannot write. The version is then merged into the local store. A rejected version is counted and
//! logged, and nothing is stored.
mod bucket;
mod changed_buckets;
mod deciding;
mod drill;
pub(crate) mod history;
mod late;
pub(crate) mod ordered;
mod references;
mod shared_bucket;
pub mod stale_pieces;

use super::read::lend::{PeerReader, lend};
use crate::monitoring::received::figures::Figures;
use crate::outbound::drill_registry::Drills;
use crate::outbound::refill::Refill;
use crate::sharing::members::Members;
use crate::state::grants::Grants;
use crate::state::outages::Outages;
use async_trait::async_trait;
use isthmus_backend::{Applied, Body, Error, PieceLayout, Pieces, Store};
use isthmus_journal::{Conflict, Journal};
use isthmus_link::{Reason, Why};
use isthmus_peer::channel::{self, CallError, Caller, SiteChannel};
use isthmus_peer::frame::bucket::{BucketAsk, ChangedBuckets};
use isthmus_peer::frame::content::ContentAsk;
use isthmus_peer::frame::drill::DrillAsk;
use isthmus_peer::frame::read::{ReadAnswer, ReadRequest};
use isthmus_peer::frame::reconcile::{Answer, Question};
use isthmus_peer::frame::roles::RoleNews;
use isthmus_peer::ordered::Slot;
use isthmus_peer::{Ack, Incoming, Portion, Receiver};
use isthmus_report::capability::Capability;
use isthmus_report::cause::{DestinationCause, JournalCause};
use isthmus_rule::allow::{Permission, Refusal, may_apply};
use isthmus_rule::channel::Snapshots;
use isthmus_rule::index::Index;
use isthmus_rule::{Grant, PeerDoc, RuleSet};
use isthmus_telemetry::metrics::{CONDITIONAL_CONFLICT, CONFLICTS, Metrics, RefusedLabels};
use isthmus_telemetry::trace::span::{self, Work};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use storage_core::clock::{Clock, DATE_AHEAD_MAX_MILLIS, SKEW_MAX_MILLIS};
use storage_model::version::guard::GuardRefusal;
use storage_model::version::{Birth, Guards, Stamp, Version, VersionId, VersionKind, merge};
use storage_model::wire::Fields;
use storage_object::coordination::WritePreconditions;
use storage_object::copies::References;
use storage_object::migration::{MigrationPhase, MigrationRequest};
use storage_object::publication::{Stage, Ticket};
use storage_object::site_roles::Group;
use tracing::Instrument;

/// Longest key. Source: Amazon S3 User Guide, "Naming Amazon S3 objects".
const KEY_BYTES_MAX: usize = 1024;
/// How long a sender should wait before it retries a version that this site cannot accept at the moment.
const RETRY_MS: u64 = 500;

/// How long a cached epoch is trusted before the journal is asked again, where another replicator of this site may have
/// recorded a higher one. This check is only a second safeguard: a sender that has lost its lease stops by itself.
const EPOCH_FRESH_MS: u64 = 2_000;

/// The receiving side of a site.
pub(crate) struct SiteReceiver {
    /// This site's siteID.
    pub site_id: String,
    pub rules: Snapshots,
    pub store: Arc<dyn Store>,
    pub journal: Arc<dyn Journal>,
    pub clock: Arc<dyn Clock>,
    pub metrics: Arc<Metrics>,
    pub grants: Arc<Grants>,
    /// The failover drills in which this site takes part.
    pub drills: Arc<Drills>,
    /// The data loss and resync state of this site and its peers.
    pub refill: Arc<Refill>,
    /// The forced failovers, which decide about the late writes of a lost site.
    pub outages: Arc<Outages>,
    /// `None` in a receiver that a program has built without a replicator.
    pub site: Option<SiteServices>,
    pub epochs: Arc<Epochs>,
    pub counts: Arc<Counts>,
}

/// What the receiver needs for site replication and ordered links.
#[derive(Clone)]
pub(crate) struct SiteServices {
    /// Handles the requests that concern no single bucket. Each of its handlers checks the peer's permissions itself.
    pub channel: Arc<SiteChannel>,
    /// Knows which grants come from a SiteReplication.
    pub members: Arc<Members>,
    /// Records up to when each received bucket is consistent. A change that arrives out of commit order withdraws that claim.
    pub figures: Arc<Figures>,
}

/// For each incoming link: the highest epoch (ownership counter) seen, and the time in Unix milliseconds when the journal
/// last confirmed that epoch.
pub(crate) type Epochs = Mutex<BTreeMap<String, (u64, u64)>>;

/// The receiver's counters since the process started.
#[derive(Default)]
pub(crate) struct Counts {
    /// The write conflicts that were detected.
    pub conflicts: AtomicU64,
    /// The incoming versions that were rejected.
    pub refused: AtomicU64,
}

#[async_trait]
#[isthmus_macros::outline]
impl Receiver for SiteReceiver {
    async fn receive(&self, incoming: Incoming) -> Ack {
        self.receive_traced(incoming, None).await
    }
    async fn stage(&self, incoming: Incoming, slot: Slot) -> Ack {
        self.receive_traced(incoming, Some(slot)).await
    }
    fn has_old_release(&self, peer: &str) -> bool {
        self.site.as_ref().is_some_and(|site| site.channel.has_old_release(peer))
    }
    fn publishes(&self) -> bool {
        self.takes_pieces() && self.site.is_some()
    }
    fn capabilities(&self) -> &'static [Capability] {
        self.store.capabilities()
    }
    fn takes_pieces(&self) -> bool {
        self.store.pieces().is_some()
    }

    async fn highest_epoch(&self, site: &str, link: &str) -> u64 {
        self.journal.see_epoch(&format!("{site}/{link}"), 0).await.unwrap_or(0)
    }

    async fn lend(&self, peer: &str, read: ReadRequest) -> ReadAnswer {
        if read.is_of_history() {
            let answer = Box::pin(history::read(self, peer, read)).await;
            return answer.unwrap_or_else(|error| ReadAnswer::Unavailable(error.to_string()));
        }
        // A site that was lost must not show its late writes to the clients of another.
        let is_returning = |own: &Group| own.is_reconciling() && !own.is_collecting();
        if read.version_id.is_none() && self.outages.find(&read.bucket, is_returning).is_some() {
            return ReadAnswer::Nothing;
        }
        match self.reader(peer, &read.bucket, read.names_destination()).await {
            Ok(reader) => lend(&*self.store, reader, peer, read).await,
            Err(error) => ReadAnswer::Unavailable(error.to_string()),
        }
    }

    async fn answer(&self, _site: &str, peer: &str, question: Question) -> Answer {
        let peer = match self.peer_for(peer, &question.bucket).await {
            Ok(peer) => peer.map(|peer| self.with_own_versions(peer, &question)),
            Err(error) => return Answer::Unavailable(error.to_string()),
        };
        crate::outbound::compare::answer::answer(self.store.clone(), &self.site_id, peer, question).await
    }

    async fn bucket(&self, site: &str, peer: &str, ask: BucketAsk) -> Answer {
        match ChangedBuckets::token_of(&ask) {
            Some(token) => changed_buckets::answer(self, peer, &token).await,
            None => bucket::answer(self, site, peer, ask).await,
        }
    }

    async fn contents(&self, _site: &str, peer: &str, ask: ContentAsk) -> Answer {
        let peer = match self.peer_for(peer, &ask.bucket).await {
            Ok(peer) => peer,
            Err(error) => return Answer::Unavailable(error.to_string()),
        };
        crate::outbound::compare::content::answer(&*self.store, &self.site_id, peer, ask).await
    }

    async fn decide(&self, incoming: Incoming, terms: WritePreconditions) -> Ack {
        self.decide_forwarded(incoming, terms).await
    }

    async fn roles(&self, site: &str, peer: &str, news: Vec<RoleNews>) -> Answer {
        self.exchange_roles(site, peer, news).await
    }

    async fn call(&self, site: &str, peer: &str, request: Fields) -> Fields {
        let is_suspended = self.rules.borrow().rules.peers.get(peer).is_none_or(|doc| doc.suspend);
        channel::response(match &self.site {
            _ if is_suspended => Err(CallError::Unavailable(Refusal::Suspended.to_string())),
            Some(SiteServices { channel, .. }) => {
                channel.handle(Caller { site: site.into(), peer: peer.into() }, request).await
            }
            None => Err(CallError::Unsupported),
        })
    }

    async fn drill(&self, _site: &str, peer: &str, ask: DrillAsk) -> Answer {
        drill::answer(self, peer, ask).await
    }
}

impl SiteReceiver {
    fn members(&self) -> Option<&Members> {
        self.site.as_ref().map(|site| &*site.members)
    }

    /// Calls `read` with the current resources and their index.
    fn read<T>(&self, read: impl FnOnce(&RuleSet, &Index) -> T) -> T {
        self.grants.read(&self.rules, read)
    }

    /// Returns a Peer with only its grant for `bucket`, which may come from a pattern or a drill. After an error, the peer
    /// should try again.
    async fn peer_for(&self, peer: &str, bucket: &str) -> Result<Option<PeerDoc>, Error> {
        let mut peer = self.grants.peer_for(&self.rules, &*self.store, peer, bucket).await?;
        if let Some(peer) = &mut peer {
            self.outages.widen(peer, bucket);
        }
        Ok(peer.map(|peer| self.drills.granting(peer, bucket)))
    }

    /// Adds a temporary grant with which a peer that has none can find the versions that it wrote, if a rule sends the
    /// bucket to it. Use the result only to answer comparisons, never to accept writes.
    fn with_own_versions(&self, mut peer: PeerDoc, question: &Question) -> PeerDoc {
        let (bucket, asked) = (&question.bucket, &question.projection.prefix);
        if peer.inbound.is_empty() {
            let prefixes = self.read(|set, index| {
                let sent = index.rules(set, bucket).filter(|it| it.destinations.iter().any(|to| to.peer == peer.name));
                Vec::from_iter(sent.map(|rule| rule.filter.prefix.clone()))
            });
            let (bucket, origins) = (bucket.into(), Vec::new());
            let prefix = prefixes.into_iter().find(|prefix| asked.starts_with(prefix));
            let grant =
                |prefix| Grant { bucket, prefix, origins, deletes: true, version_deletes: false, documents: false };
            peer.inbound.extend(prefix.map(grant));
        }
        peer
    }

    /// Returns a peer's read permissions for the buckets that a request can refer to.
    async fn reader(&self, peer: &str, bucket: &str, names_destination: bool) -> Result<Option<PeerReader>, Error> {
        let (mut subset, buckets) = self.read(|set, index| {
            let mut buckets = vec![bucket.to_owned()];
            if names_destination {
                buckets.extend_from_slice(index.renamed_to(bucket));
            }
            let rules = buckets.iter().flat_map(|bucket| index.subset(set, bucket).rules).collect();
            (RuleSet { sites: set.sites.clone(), rules, ..RuleSet::default() }, buckets)
        });
        for bucket in &buckets {
            let Some(doc) = self.peer_for(peer, bucket).await? else { return Ok(None) };
            subset.peers.entry(peer.into()).or_insert_with(|| doc.without_grants()).inbound.extend(doc.inbound);
        }
        Ok(PeerReader::of(&self.site_id, &subset, peer))
    }

    async fn receive_traced(&self, mut incoming: Incoming, slot: Option<Slot>) -> Ack {
        let traced = traced(&incoming);
        if let Some(work) = &traced {
            incoming.traceparent = Some(work.traceparent());
        }
        let Some(work) = traced else { return self.receive_version(incoming, slot).await };
        let ack = self.receive_version(incoming, slot).instrument(work.in_log()).await;
        work.answered(&ack);
        ack
    }

    /// Checks a version and applies it, or stages it if it has a slot.
    async fn receive_version(&self, incoming: Incoming, slot: Option<Slot>) -> Ack {
        let Incoming { site, peer, link, epoch, bucket, version, body, portion, traceparent, relayed } = incoming;
        let mut exact_name = None;
        if self.may_be_shared(&peer, &link, &bucket) {
            match Box::pin(self.admit(&peer, &link, &bucket)).await {
                Ok(name) => exact_name = name,
                Err(ack) => return ack,
            }
        }
        let target = exact_name.as_deref().unwrap_or(&bucket);
        let checks = async {
            if self.check(&peer, &link, &bucket, &version, relayed).await? == Permission::IfMarker {
                self.check_is_marker(&bucket, &version).await?;
            }
            self.check_epoch(format!("{site}/{link}"), epoch).await?;
            if self.read(|set, _| set.migrations.values().any(|it| it.buckets.contains_key(&bucket))) {
                self.check_not_migrating(&bucket).await?;
            }
            self.check_not_deposed(&site, &bucket, &version).await
        };
        if let Err(ack) = checks.await {
            match &ack {
                Ack::Refused(why) => self.count_refused(&peer, &bucket, "grant", &why.message),
                Ack::ClockAhead { .. } => self.count_refused(
                    &peer,
                    &bucket,
                    "clock_ahead",
                    "the version's timestamp is ahead of this site's clock",
                ),
                Ack::Fenced { .. } => {
                    self.count_refused(&peer, &bucket, "epoch", "the sender is no longer the owner of the link")
                }
                _ => {}
            }
            return ack;
        }
        if let Err(malformed) = check_well_formed(&version) {
            let reason = malformed.to_string();
            self.count_refused(&peer, &bucket, "malformed", &reason);
            return Ack::Refused(Why::new(Reason::Rejected, reason));
        }
        if let Err(ack) = self.check_late(&site, &bucket, &version).await {
            return ack;
        }
        if slot.is_none() && !matches!(portion, Portion::Piece { .. }) {
            self.note_disorder(&site, &bucket).await;
        }
        let ticket = slot.map(|slot| Ticket { link: self.staging_name(&site, &link, &bucket), epoch, slot });
        if body.is_none() && References::of(&version).sources().next().is_some() {
            let taking =
                self.take_referenced(&peer, (&bucket, target), &version, portion, traceparent.clone(), ticket.clone());
            if let Some(ack) = Box::pin(taking).await {
                return ack;
            }
        }
        let applied = match (portion, ticket) {
            (Portion::Whole, None) => self.take_whole(&bucket, target, version, body, traceparent).await,
            (Portion::Piece { piece_bytes, number, crc64nvme }, _) => {
                self.take_chunk(target, &version, piece_bytes, (number, crc64nvme), body).await
            }
            (_, Some(ticket)) => {
                let piece_bytes =
                    if let Portion::Assemble { piece_bytes } = portion { Some(piece_bytes) } else { None };
                let (bucket, version) = (target.to_owned(), Box::new(version));
                self.take_staged(Stage { ticket, bucket, version, piece_bytes, traceparent }, body).await
            }
            (Portion::Assemble { piece_bytes }, None) => {
                self.assemble(&bucket, target, version, piece_bytes, traceparent).await
            }
        };
        applied.unwrap_or_else(|e| {
            if exact_name.is_some() && matches!(e, Error::NoSuchBucket(_)) {
                return shared_bucket::postponed();
            }
            if let Error::BadDigest(_) = e {
                self.count_refused(&peer, &bucket, "digest", &e.to_string());
            }
            ack_error(e)
        })
    }

    async fn take_whole(
        &self,
        bucket: &str,
        target: &str,
        version: Version,
        body: Option<Body>,
        traceparent: Option<String>,
    ) -> Result<Ack, Error> {
        let born = version.clone();
        let applied = self.store.apply_version(target, version, body, traceparent).await?;
        Ok(self.ack_applied(bucket, &born, applied).await)
    }

    /// Stores one piece of a large version, durably before the ack. Readers do not see it.
    async fn take_chunk(
        &self,
        bucket: &str,
        version: &Version,
        piece_bytes: u64,
        (number, crc64nvme): (u32, u64),
        body: Option<Body>,
    ) -> Result<Ack, Error> {
        let (chunks, layout) = self.layout(version, piece_bytes)?;
        let Some(body) = body else { return Ok(Ack::NeedsBody) };
        chunks.put_piece(bucket, version.id, layout, number, crc64nvme, body).await?;
        Ok(Ack::Applied)
    }

    /// Applies a large version if all of its pieces are here, or answers with those that are.
    async fn assemble(
        &self,
        bucket: &str,
        target: &str,
        version: Version,
        piece_bytes: u64,
        traceparent: Option<String>,
    ) -> Result<Ack, Error> {
        let (chunks, layout) = self.layout(&version, piece_bytes)?;
        let born = version.clone();
        match chunks.apply_pieces(target, version, layout, traceparent).await? {
            Applied::NeedsBody => Ok(Ack::NeedsPieces { held: chunks.held_pieces(target, born.id, layout).await? }),
            applied => Ok(self.ack_applied(bucket, &born, applied).await),
        }
    }

    fn layout(&self, version: &Version, piece_bytes: u64) -> Result<(&dyn Pieces, PieceLayout), Error> {
        let size = version.birth.as_ref().map_or(0, |b| b.sent_bytes());
        let layout = PieceLayout::of_version(version, piece_bytes)
            .ok_or_else(|| Error::Invalid(format!("invalid chunk size {piece_bytes} for a version of {size} bytes")))?;
        let supported = self.store.pieces();
        let chunks = supported.ok_or_else(|| Error::Invalid("this store does not support chunked transfers".into()))?;
        Ok((chunks, layout))
    }

    async fn ack_applied(&self, bucket: &str, born: &Version, applied: Applied) -> Ack {
        match applied {
            Applied::Applied => {
                self.note_conflicts(bucket, born).await;
                Ack::Applied
            }
            Applied::AlreadyPresent => Ack::AlreadyPresent,
            Applied::Superseded => Ack::Superseded,
            Applied::NeedsBody => Ack::NeedsBody,
        }
    }

    pub(crate) fn count_refused(&self, peer: &str, bucket: &str, why: &str, detail: &str) {
        self.counts.refused.fetch_add(1, Ordering::Relaxed);
        let labels = RefusedLabels { peer: peer.into(), reason: why.into() };
        self.metrics.frames_refused.get_or_create(&labels).inc();
        tracing::warn!(peer, bucket, reason = why, detail, "Rejected a version sent by a peer.");
    }

    async fn check(
        &self,
        peer: &str,
        link: &str,
        bucket: &str,
        version: &Version,
        relayed: bool,
    ) -> Result<Permission, Ack> {
        let doc = self.peer_for(peer, bucket).await.map_err(|e| retry(Why::new(Reason::Unavailable, e.to_string())))?;
        let Some(doc) = doc else {
            let message = format!("Peer {peer} no longer exists at the receiving site");
            return Err(Ack::Refused(Why::new(Reason::Grant, message)));
        };
        let permission = may_apply(&doc, bucket, version, relayed).map_err(refused)?;
        if self.drills.is_refused(peer, link, bucket) {
            return Err(retry(Why::new(Reason::Drill, "disconnected by a failover drill")));
        }
        match too_early_ms(version, self.clock.now_millis()) {
            Some(after_ms) => Err(Ack::ClockAhead { after_ms }),
            None => Ok(permission),
        }
    }

    /// Makes a peer wait for a bucket's cutover, because a migration removes whatever the old store lacks.
    async fn check_not_migrating(&self, bucket: &str) -> Result<(), Ack> {
        match self.store.migration(bucket, MigrationRequest::Status).await {
            Ok(Some(status)) if status.phase != MigrationPhase::Completed => {
                Err(retry(Why::new(Reason::Unavailable, "the bucket is being migrated at the receiving site")))
            }
            // A store that does not know the request has no migrations.
            Ok(_) | Err(Error::Invalid(_)) => Ok(()),
            Err(error) => Err(ack_error(error)),
        }
    }

    /// Checks a peer's claim that it removes a delete marker.
    async fn check_is_marker(&self, bucket: &str, version: &Version) -> Result<(), Ack> {
        if deletes_data(&*self.store, bucket, version).await.map_err(ack_error)? {
            return Err(refused(Refusal::VersionDeletes { bucket: bucket.into() }));
        }
        Ok(())
    }

    pub(crate) async fn check_epoch(&self, link: String, epoch: u64) -> Result<(), Ack> {
        let now = self.clock.now_millis();
        let seen = self.epochs.lock().expect("the lock is not poisoned").get(&link).copied();
        let highest = match seen {
            Some((seen, at)) if epoch <= seen && now.saturating_sub(at) < EPOCH_FRESH_MS => seen,
            // A new epoch is made durable before anything is applied under it.
            _ => {
                let known = self.journal.see_epoch(&link, epoch).await.map_err(|error| match error.failure() {
                    Some(failure) if failure.cause == JournalCause::Full => retry(DestinationCause::Full.why(error)),
                    _ => retry(Why::new(Reason::Unavailable, error.to_string())),
                })?;
                self.epochs.lock().expect("the lock is not poisoned").insert(link, (known, now));
                known
            }
        };
        if epoch < highest { Err(Ack::Fenced { highest }) } else { Ok(()) }
    }

    /// Records a conflict for each version of the key that was written concurrently with `version`.
    async fn note_conflicts(&self, bucket: &str, version: &Version) {
        let Some(birth) = &version.birth else { return };
        // The writer had seen the version's base and everything before it, except for the null versions of other sites.
        let known =
            birth.base.as_ref().map(|base| base.hlc).filter(|_| !version.id.is_null() && !version.is_displaced());
        let Ok(siblings) = self.store.versions_since(bucket, &version.key, known).await else { return };
        for (later, earlier) in merge::conflicts(version, &siblings.iter().collect::<Vec<_>>()) {
            let births = later.birth.as_ref().zip(earlier.birth.as_ref());
            if births.is_some_and(|(later, earlier)| self.outages.explains(bucket, later, earlier)) {
                continue;
            }
            self.counts.conflicts.fetch_add(1, Ordering::Relaxed);
            let is_put = !later.is_delete_marker() && !earlier.is_delete_marker();
            let [put, delete] = CONFLICTS;
            let is_conditional = |version: &Version| version.birth.as_ref().is_some_and(Birth::is_conditional);
            let kind = match (is_conditional(later) && is_conditional(earlier), is_put) {
                (true, _) => CONDITIONAL_CONFLICT,
                (false, true) => put,
                (false, false) => delete,
            };
            self.metrics.conflict(bucket, kind);
            let later = later.id.to_string();
            let earlier = earlier.id.to_string();
            let seen_millis = self.clock.now_millis();
            let conflict = Conflict { bucket: bucket.into(), key: version.key.clone(), later, earlier, seen_millis };
            if let Err(e) = self.journal.add_conflict(&conflict).await {
                tracing::warn!(bucket, error = %e, "Cannot record a write conflict in the journal.");
            }
        }
    }
}

/// The span for a version that arrives. A piece of a version gets none.
fn traced(incoming: &Incoming) -> Option<Work> {
    let Incoming { peer, bucket, version, portion, traceparent, .. } = incoming;
    if matches!(portion, Portion::Piece { .. }) {
        return None;
    }
    let origin = version.birth.as_ref().map_or("", |b| b.order.origin.as_str());
    span::apply(traceparent.as_deref()?, peer, origin, bucket, &version.key, version.id)
}

/// Returns how many milliseconds a version must wait for this site's clock, or `None` if it can be applied now.
///
/// A date ahead of this clock only orders the versions of one key, and is taken as it is. But a retention must not end
/// early because the clock of another site is ahead.
pub(crate) fn too_early_ms(version: &Version, now: u64) -> Option<u64> {
    let no_date = version.max_hlc().millis().checked_sub(now.saturating_add(DATE_AHEAD_MAX_MILLIS));
    let retained = |(seen, purge): (&Guards, &Stamp)| match seen.permit_purge(now) {
        Err(GuardRefusal::Compliance { until_millis } | GuardRefusal::Governance { until_millis }) => {
            let ended_there = purge.hlc.millis() >= until_millis.max(now.saturating_add(SKEW_MAX_MILLIS));
            ended_there.then_some(until_millis - now)
        }
        Ok(()) | Err(GuardRefusal::Hold) => None,
    };
    version.purges.iter().filter_map(retained).chain(no_date).max()
}

/// What is wrong with the record of an incoming version.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Malformed {
    #[error("invalid key length of {0} bytes")]
    KeyLength(usize),
    #[error("version {id} has a different version ID, {in_sort_key}, in its sort key")]
    SortKey { id: VersionId, in_sort_key: VersionId },
    #[error("the part sizes do not add up to the object size of {0} bytes")]
    PartSizes(u64),
}

/// Checks that an incoming version's record is consistent and valid under S3's rules. No later step validates it.
pub(crate) fn check_well_formed(version: &Version) -> Result<(), Malformed> {
    if !(1..=KEY_BYTES_MAX).contains(&version.key.len()) {
        return Err(Malformed::KeyLength(version.key.len()));
    }
    let Some(birth) = &version.birth else { return Ok(()) };
    if !version.id.is_null() && birth.order.version_id != version.id {
        return Err(Malformed::SortKey { id: version.id, in_sort_key: birth.order.version_id });
    }
    let parts = birth.parts.iter().try_fold(0u64, |sum, part| sum.checked_add(part.size_bytes));
    if !birth.parts.is_empty() && parts != Some(birth.size_bytes) {
        return Err(Malformed::PartSizes(birth.size_bytes));
    }
    Ok(())
}

/// Whether permanently deleting `version` would remove object data from the store, rather than only a delete marker. Always
/// false for the `null` version ID: an object stored under that ID is kept under a derived ID instead of being deleted.
pub(crate) async fn deletes_data(store: &dyn Store, bucket: &str, version: &Version) -> Result<bool, Error> {
    if version.id.is_null() {
        return Ok(false);
    }
    let is_object = |held: &Version| held.birth.as_ref().is_some_and(|birth| birth.kind == VersionKind::Object);
    let held = store.stat(bucket, &version.key, version.id).await?;
    let null = store.stat(bucket, &version.key, VersionId::NULL).await?;
    Ok(held.into_iter().chain(null.filter(|null| null.displaced_id() == Some(version.id))).any(|held| is_object(&held)))
}

/// Returns the response to a version that the peer's grant does not cover.
fn refused(refusal: Refusal) -> Ack {
    let why = Why::new(Reason::Grant, refusal.to_string());
    if refusal.is_retryable() { retry(why) } else { Ack::Refused(why) }
}

/// Returns the response that asks the sender to retry a version later.
fn retry(why: Why) -> Ack {
    Ack::Retry { after_ms: RETRY_MS, why }
}

/// Converts a store error into the response to the sender, which either retries the version or leaves it to an operator.
fn ack_error(error: Error) -> Ack {
    match error {
        Error::NoSuchBucket(name) => {
            Ack::Refused(Why::new(Reason::Bucket, format!("bucket {name} does not exist at the peer; create it there")))
        }
        Error::Invalid(why) | Error::Conflict(why) => Ack::Refused(Why::new(Reason::Rejected, why)),
        Error::Keys(why) => {
            let message = format!("the version must be encrypted, but the peer cannot encrypt: {why}");
            retry(DestinationCause::CannotEncrypt.why(message))
        }
        Error::Full => retry(DestinationCause::Full.why(error)),
        Error::BadDigest(_) => retry(Why::new(Reason::Digest, error.to_string())),
        other => retry(Why::new(Reason::Unavailable, other.to_string())),
    }
}

#[cfg(test)]
mod tests;
