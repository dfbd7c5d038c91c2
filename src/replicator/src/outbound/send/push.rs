//! Sends one version to a peer site: reads it from the local store, sends it over the peer connection, and converts the
//! response into a result for the link. Normal replication and repairs both use it.
mod chunks;
pub(crate) mod early;
pub(crate) mod erasure;
mod shared_bucket;
mod unreadable;

use super::claim::LinkClaim;
use super::delta::{Deltas, Tried, Unit};
use super::limits::LinkLimits;
use super::losses::LinkLosses;
use super::open_reads::with_permit;
use super::order::Passage;
use crate::outbound::namesakes::CheckedLink;
use chunks::ChunkedPush;
use isthmus_backend::external::Problem;
use isthmus_backend::recovery_window::{RecoverableData, source_id};
use isthmus_backend::source::Source;
use isthmus_backend::{self as store, Body, Cursor, FeedBatch, Store};
use isthmus_journal::LinkId;
use isthmus_link::{Failure, Outcome, Reason, Scope, Settings, Why, to_send};
use isthmus_peer::client::{Connection, Error};
use isthmus_peer::connection::INLINE_BYTES_MAX;
use isthmus_peer::{Ack, Outgoing, Portion};
use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage_model::version::{Birth, Version, VersionId, VersionKind};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// How long a read of the change feed waits before the link checks that its bucket still exists. By then the read has
/// reached the store, and the link is idle.
const CHECK_BUCKET_AFTER: Duration = Duration::from_millis(100);

pub(crate) const DATA_LOST: &str = "the version's data is lost in the local store; see `isthmus storage lost`";

/// The context shared by all transfers of a link.
pub struct Route {
    /// The link's ID. The receiving site uses it to track which process currently owns the link.
    pub id: LinkId,
    /// This process's lease on the link. Nothing is sent after it ends.
    pub claim: Arc<LinkClaim>,
    /// The name of the local bucket.
    pub bucket: String,
    /// Name of the bucket at the peer.
    pub peer_bucket: String,
    /// The local store.
    pub store: Arc<dyn Store>,
    /// The side that the link reads: the local store or, for an import, the external bucket.
    pub source: Arc<dyn Source>,
    pub is_import: bool,
    /// Whether the journal knew the link when this process took it.
    pub has_run: bool,
    /// The rate limits that this link shares with others.
    pub limits: LinkLimits,
    /// Whether the link sends nothing, because it is suspended or stopping. Repairs must not be sent over it then.
    pub is_held: watch::Sender<bool>,
    /// Requests an immediate backlog measurement, because an idle link is rarely measured.
    pub measure: Notify,
    /// The set of the bucket's changes that the peer is known to have, as confirmed by a comparison of all keys.
    pub covered: watch::Sender<Option<Scope>>,
    /// Tracks reports that either site lost stored data, which require a full comparison on this link.
    pub losses: LinkLosses,
}

impl Route {
    /// Describes the link for the check that its buckets are related.
    pub(crate) fn to_check(&self) -> CheckedLink<'_> {
        CheckedLink { id: &self.id, bucket: &self.bucket, peer_bucket: &self.peer_bucket, has_run: self.has_run }
    }

    /// Reads up to `limit` changes after `cursor` from the source bucket's change feed.
    ///
    /// # Errors
    /// Returns the store's errors, including [`store::Error::NoSuchBucket`] if the bucket was recreated.
    pub async fn changes(&self, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, store::Error> {
        self.of_own_bucket(self.checking_bucket(self.source.changes(&self.bucket, cursor, limit)).await?)
    }

    /// Runs a read of the change feed, and ends it if the bucket was recreated.
    pub(crate) async fn checking_bucket<T>(
        &self,
        read: impl Future<Output = Result<T, store::Error>>,
    ) -> Result<T, store::Error> {
        // If the bucket was made again between two reads, this one waits at the new bucket and would not tell before
        // something is written there.
        let check = async {
            tokio::time::sleep(CHECK_BUCKET_AFTER).await;
            self.check_bucket().await
        };
        tokio::select! {
            biased;
            batch = read => batch,
            Err(gone @ store::Error::NoSuchBucket(_)) = check => Err(gone),
        }
    }

    pub(crate) fn of_own_bucket(&self, batch: FeedBatch) -> Result<FeedBatch, store::Error> {
        // Not every store says which bucket the batch belongs to.
        if batch.bucket.is_empty() || batch.bucket == self.id.bucket { Ok(batch) } else { Err(self.bucket_gone()) }
    }

    /// Returns the end of the change feed of the link's bucket. The bucket is checked afterwards, so that the link never adopts
    /// a position in a store that has replaced its own.
    pub(crate) async fn head(&self) -> Result<Cursor, store::Error> {
        let head = self.source.head(&self.bucket).await?;
        self.check_bucket().await.map(|()| head)
    }

    /// Checks that the link's bucket still exists.
    ///
    /// # Errors
    /// Returns the errors of [`Route::changes`].
    pub async fn check_bucket(&self) -> Result<(), store::Error> {
        let bucket = self.source.bucket(&self.bucket).await?;
        if bucket.id == self.id.bucket { Ok(()) } else { Err(self.bucket_gone()) }
    }

    fn bucket_gone(&self) -> store::Error {
        store::Error::NoSuchBucket(self.bucket.clone())
    }
}

/// What the head of a version counts in bandwidth limits, in bytes: deletes are not free.
pub(super) const HEAD_BYTES: u64 = 256;

/// The result of one attempt to send a version.
#[derive(Debug)]
pub enum Pushed {
    Done(Outcome),
    Failed(Failure),
    /// This process no longer owns the link: the receiving site has seen a newer owner, with a higher epoch.
    Fenced {
        highest: u64,
    },
}

impl Route {
    /// Reads a version's current record from the local store. If that fails, `Err` holds the result to report for the
    /// transfer.
    pub(crate) async fn current(&self, key: &str, id: VersionId) -> Result<Version, Pushed> {
        match self.source.stat(&self.bucket, key, id).await {
            Ok(Some(version)) => Ok(version),
            // The catalog was built again. If the source still has the version, the new change feed brings it.
            Ok(None) if self.is_import => Err(Pushed::Done(Outcome::Superseded)),
            Ok(None) => Err(not_found()),
            Err(e) => Err(Pushed::Failed(Failure::Retryable(local_store_error(&e)))),
        }
    }

    /// Returns the final record of a version that is about to leave the site. Returns `None` if the version was deleted or
    /// overwritten meanwhile, which the change feed reports next.
    pub(crate) async fn prepared<'a>(
        &self,
        settings: &Settings,
        version: &'a Version,
    ) -> Result<Option<Cow<'a, Version>>, store::Error> {
        let birth =
            version.birth.as_ref().filter(|birth| settings.forward_all || birth.order.origin == settings.own_origin);
        let Some(birth) = birth.filter(|_| version.is_live()) else { return Ok(Some(Cow::Borrowed(version))) };
        let is_same = |now: &Version| now.is_live() && now.birth.as_ref().is_some_and(|now| now.order == birth.order);
        match self.source.prepare(&self.bucket, version).await? {
            None => Ok(Some(Cow::Borrowed(version))),
            now => Ok(now.filter(is_same).map(Cow::Owned)),
        }
    }

    /// Sends a version to a peer site. Object data is included, except for delete markers, permanently deleted versions and
    /// records that hold only later changes, such as tags.
    pub async fn push(
        &self,
        connection: &Connection,
        settings: &Settings,
        version: &Version,
        traceparent: Option<String>,
    ) -> Pushed {
        self.push_with(connection, settings, version, traceparent, Passage::BULK).await
    }

    /// Sends a version like [`Route::push`], in the given way.
    pub(crate) async fn push_with(
        &self,
        connection: &Connection,
        settings: &Settings,
        version: &Version,
        traceparent: Option<String>,
        passage: Passage,
    ) -> Pushed {
        let pushed = self.transfer(connection, settings, version, traceparent, passage).await;
        if has_data(version) && matches!(pushed, Pushed::Done(Outcome::Applied | Outcome::AlreadyPresent)) {
            self.limits.deltas.note_delivered(version);
        }
        pushed
    }

    async fn transfer(
        &self,
        connection: &Connection,
        settings: &Settings,
        version: &Version,
        traceparent: Option<String>,
        passage: Passage,
    ) -> Pushed {
        let live_id = version.is_live().then(|| source_id(version));
        let Some(mut version) = to_send(settings, version) else { return Pushed::Done(Outcome::Superseded) };
        if !version.purges.is_empty()
            && let Err(pushed) = Box::pin(self.wait_to_delete(settings)).await
        {
            return pushed;
        }
        let turn = self.limits.copies.turn(&version).await;
        if let Err(failure) = self.clear_bucket(connection).await {
            return Pushed::Failed(failure);
        }
        if let Some(clearance) = &self.limits.clearance
            && clearance.applies(&self.id, &self.bucket)
            && let Some(pushed) = Box::pin(self.offer(clearance, connection, settings, &version, passage)).await
        {
            return pushed;
        }
        let has_bytes = has_data(&version);
        let size = version.birth.as_ref().map_or(0, |birth| birth.sent_bytes());
        // The link may have read the change before an erasure. Otherwise, reading its data finds that out.
        let needs_no_data = turn.may_refer(0..size) || (!has_bytes && version.has_description());
        if let Some(id) = live_id.filter(|_| needs_no_data && !self.is_import)
            && matches!(Box::pin(RecoverableData(&*self.store).entry(&self.bucket, &version.key, id)).await, Ok(None))
        {
            return self.dropped();
        }
        if turn.may_refer(0..size) {
            let outgoing = self.outgoing(version.clone(), settings.forward_all);
            let outgoing = Outgoing { traceparent: traceparent.clone(), ..outgoing };
            if let Some(answered) = Box::pin(self.send_without_data(connection, outgoing, size, passage)).await {
                return answered.map_or_else(push_error, push_result);
            }
        }
        if has_bytes && let Err(why) = self.limits.fullness.admit(size, Instant::now) {
            return Pushed::Failed(Failure::Retryable(why));
        }
        if has_bytes && self.may_go_in_chunks(&version, size) {
            let (version, turn, traceparent) = (&version, &turn, &traceparent);
            let chunked = ChunkedPush { route: self, connection, settings, version, turn, traceparent, passage };
            if let Some(pushed) = Box::pin(chunked.push()).await {
                return pushed;
            }
        }
        turn.release_sources();
        let written_at = version.birth.as_ref().map_or(0, |birth| birth.order.hlc.millis());
        if has_bytes && self.losses.may_have_returned(written_at) {
            // The version may have been restored from a peer after a data loss, so it is first offered without its data.
            let outgoing = self.outgoing(version.clone(), settings.forward_all);
            if let Some(answered) = Box::pin(self.send_without_data(connection, outgoing, 0, passage)).await {
                return answered.map_or_else(push_error, push_result);
            }
        }
        let mut body = None;
        let waiting = self.limits.early.note_waiting(if has_bytes { size } else { 0 });
        // This comes before the permit to read, as for chunked transfers, so that neither waits for the other.
        let _flight = self.limits.take_off().await;
        if has_bytes {
            let permit = self.limits.open_reads.admit(size, passage.priority).await;
            let _reading = connection.reading();
            let live = self.source.read_version(&self.bucket, &version.key, version.id);
            match self.live_or_kept(&version, 0..size, live).await {
                Ok(bytes) => body = Some((bytes, permit)),
                Err(store::Error::NoSuchVersion | store::Error::NoSuchKey) if settings.commit_order => {
                    return self.dropped();
                }
                // Purged since the event was read: send its present state, without bytes.
                Err(store::Error::NoSuchVersion | store::Error::NoSuchKey) => {
                    match self.current(&version.key, version.id).await.map(|now| to_send(settings, &now)) {
                        Ok(Some(now)) => version = now,
                        Ok(None) => return Pushed::Done(Outcome::Superseded),
                        Err(pushed) => return pushed,
                    }
                    if !version.purges.is_empty()
                        && let Err(pushed) = Box::pin(self.wait_to_delete(settings)).await
                    {
                        return pushed;
                    }
                }
                // A peer that has the object needs no data for a later change, such as a tag.
                Err(e) if self.is_unreadable(&e) => {
                    let outgoing = Outgoing { traceparent, ..self.outgoing(version, settings.forward_all) };
                    let answered = Box::pin(self.send_without_data(connection, outgoing, 0, passage)).await;
                    return answered.map_or_else(|| unprepared(&e), |ack| ack.map_or_else(push_error, push_result));
                }
                Err(e) => return Pushed::Failed(Failure::Retryable(local_store_error(&e))),
            }
        }

        let is_large = size > INLINE_BYTES_MAX || Deltas::may_apply(size);
        if let Some((body, permit)) = body.take_if(|_| is_large) {
            let template = || Outgoing {
                traceparent: traceparent.clone(),
                ..self.outgoing(version.clone(), settings.forward_all)
            };
            let unit = Unit { object: &version, is_draft: false, offset: 0, size_bytes: size, settings };
            let answered =
                Box::pin(self.send_body(connection, &template, body, unit, (permit, waiting), passage)).await;
            return answered.map_or_else(push_error, push_result);
        }

        self.limits.pass(HEAD_BYTES + if body.is_some() { size } else { 0 }).await;
        let body = body.map(|(body, permit)| with_permit(body, (permit, waiting)));
        let outgoing = Outgoing { body, traceparent, ..self.outgoing(version, settings.forward_all) };
        connection.push_in(outgoing, passage.slot(), passage.priority).await.map_or_else(push_error, push_result)
    }

    /// Sends the data of a version or of a chunk, as a delta if that pays. `permits` are kept while the data is in memory.
    async fn send_body(
        &self,
        connection: &Connection,
        template: &(dyn Fn() -> Outgoing + Sync),
        mut body: Body,
        unit: Unit<'_>,
        permits: impl Send + 'static,
        passage: Passage,
    ) -> Result<Ack, Error> {
        let (size_bytes, is_early) = (unit.size_bytes, unit.is_draft);
        let yielding = is_early.then(|| self.limits.yielding());
        let limits = yielding.as_ref().unwrap_or(&self.limits);
        // A peer refuses early chunks long before it is full.
        let note = |ack: &Ack| {
            if !is_early {
                self.limits.fullness.note(size_bytes, ack, Instant::now());
            }
        };

        body = with_permit(body, permits);
        if Deltas::may_apply(size_bytes) {
            match Box::pin(self.try_delta(connection, template, body, unit, passage)).await {
                Tried::Answered(answered) => return answered.inspect(note),
                Tried::Plain(same) => body = same,
            }
        }

        // The connection reads a small body at once, and holds shared credit meanwhile.
        if size_bytes > INLINE_BYTES_MAX {
            body = limits.pace(body);
        } else {
            limits.pass(HEAD_BYTES + size_bytes).await;
        }
        let outgoing = Outgoing { body: Some(body), ..template() };
        connection.push_in(outgoing, passage.slot(), passage.priority).await.inspect(note)
    }

    /// Returns once the two buckets may be connected, and the peer enforces the restrictions of the local one.
    async fn clear_bucket(&self, connection: &Connection) -> Result<(), Failure> {
        let shared = || self.limits.clearance.as_ref().filter(|it| it.applies(&self.id, &self.bucket));
        if let Some(namesakes) = &self.limits.namesakes
            && shared().is_none()
        {
            Box::pin(namesakes.clear(self.to_check(), connection)).await?;
        }

        let Some(courier) = &self.limits.courier else { return Ok(()) };
        let cleared = Box::pin(courier.clear(connection, &self.bucket, &self.peer_bucket)).await;
        // A member may have yet to create a shared bucket. Its report says so, and that does not count as an attempt.
        if cleared.is_err()
            && let Some(clearance) = shared()
            && !Box::pin(clearance.wait(&self.id, &self.bucket)).await
        {
            return Err(Failure::PeerGone);
        }
        cleared
    }

    /// Waits until the destination has said that it can undo permanent deletes. The error does not count as an attempt. Once the
    /// destination has answered, the link sends the delete or leaves it out.
    pub(super) async fn wait_to_delete(&self, settings: &Settings) -> Result<(), Pushed> {
        let Some(clearance) = self.limits.clearance.as_ref().filter(|_| settings.sends_deletes()) else {
            return Ok(());
        };
        if clearance.wait_to_delete(&self.id).await { Ok(()) } else { Err(Pushed::Failed(Failure::PeerGone)) }
    }

    /// Reads a range of a version with `live`, or from what the store has kept for a link in commit order.
    async fn live_or_kept(
        &self,
        version: &Version,
        range: Range<u64>,
        live: impl Future<Output = Result<Body, store::Error>>,
    ) -> Result<Body, store::Error> {
        let is_kept = self.limits.order.keeps_unsent.load(Ordering::Relaxed);
        // The live null version may be a later write.
        if !(is_kept && version.id.is_null()) {
            match live.await {
                Err(store::Error::NoSuchVersion | store::Error::NoSuchKey) if is_kept => {}
                read => return read,
            }
        }
        RecoverableData(&*self.store).read(&self.bucket, &version.key, source_id(version), range).await
    }

    /// Records that a transfer was abandoned because its version was deleted. The delete follows in the change feed.
    pub(crate) fn dropped(&self) -> Pushed {
        self.limits.order.has_dropped.store(true, Ordering::Relaxed);
        Pushed::Done(Outcome::Superseded)
    }

    /// Sends a version, or one of its chunks, without its data, and refunds `bytes` to the link. Returns `None` instead if the
    /// peer asks for the data.
    async fn send_without_data(
        &self,
        connection: &Connection,
        outgoing: Outgoing,
        bytes: u64,
        passage: Passage,
    ) -> Option<Result<Ack, Error>> {
        self.limits.pass(HEAD_BYTES).await;
        let answered = connection.push_in(outgoing, passage.slot(), passage.priority).await;
        if matches!(answered, Ok(Ack::NeedsBody)) {
            return None;
        }
        self.limits.copies.saved_bytes.fetch_add(bytes, Ordering::Relaxed);
        Some(answered)
    }

    /// Builds the outgoing message for a version, without its object data.
    fn outgoing(&self, version: Version, relayed: bool) -> Outgoing {
        let claim = self.claim.clone();
        Outgoing {
            link: link_name(&self.id),
            epoch: claim.epoch,
            may_send: Arc::new(move || claim.is_held()),
            bucket: self.peer_bucket.clone(),
            version,
            body: None,
            portion: Portion::Whole,
            traceparent: None,
            relayed,
            extension: None,
            on_sent: self.limits.on_sent(),
        }
    }
}

/// Whether a record describes an object whose data is sent with it.
fn has_data(version: &Version) -> bool {
    let is_filled_object = |birth: &Birth| birth.kind == VersionKind::Object && birth.size_bytes > 0;
    version.is_live() && version.birth.as_ref().is_some_and(is_filled_object)
}

/// Converts the error of a transfer that got no acknowledgement into its result.
fn push_error(e: Error) -> Pushed {
    match e {
        e if e.is_peer_gone() => {
            tracing::debug!(error = %e, "Lost the connection to the peer while sending a version.");
            Pushed::Failed(Failure::PeerGone)
        }
        // The link's loop ends with the claim, so nobody counts this as an attempt.
        Error::NotOwned => Pushed::Failed(Failure::PeerGone),
        // The version is retried, because it can still be restored from a peer or be deleted.
        Error::Body(e) if is_data_loss(&e) => Pushed::Failed(Failure::Retryable(Why::new(Reason::OwnStore, DATA_LOST))),
        // The own store could not read all bytes, or the version fits into no frame.
        e => Pushed::Failed(Failure::Retryable(Why::new(Reason::OwnStore, e.to_string()))),
    }
}

/// Whether a stream of object data ended because the local store cannot reconstruct it.
fn is_data_loss(e: &std::io::Error) -> bool {
    matches!(e.get_ref().and_then(|cause| cause.downcast_ref()), Some(store::Error::Corrupt(_)))
}

/// Returns a link's name in the peer protocol. The receiving site tracks the link's current owner under this name.
pub fn link_name(id: &LinkId) -> String {
    format!("{}/{}", id.rule, id.bucket)
}

/// The name under which a link is registered as a change feed consumer.
pub fn consumer_name(id: &LinkId) -> String {
    format!("{}/{}", link_name(id), id.peer)
}

/// Parses a change feed consumer name into its link. Returns `None` if the consumer is not a link.
pub fn link_of_consumer(name: &str) -> Option<LinkId> {
    let mut parts = name.splitn(3, '/');
    let mut part = || parts.next().filter(|part| !part.is_empty()).map(str::to_owned);
    let (rule, bucket, peer) = (part()?, part()?, part()?);
    peer.contains('@').then_some(LinkId { rule, bucket, peer })
}

/// Returns the result for a version that is in the change feed but missing from the local store. It never counts as
/// deleted, because a delete leaves a tombstone. After a few attempts it is parked, since a store that was restored
/// from a backup will not find it again by itself.
fn not_found() -> Pushed {
    let message = "the version is in the change feed but missing from the local store; check whether the store was restored from a backup";
    Pushed::Failed(Failure::Refused(Why::new(Reason::OwnStore, message)))
}

/// The result for a version whose record could not be completed.
pub(super) fn unprepared(error: &store::Error) -> Pushed {
    let why = local_store_error(error);
    Pushed::Failed(if matches!(error, store::Error::Invalid(_)) {
        Failure::Refused(why)
    } else if Problem::of(error).is_denial() {
        Failure::Denied(why)
    } else {
        Failure::Retryable(why)
    })
}

/// Returns the failure reason for an error in reading the local store.
fn local_store_error(e: &store::Error) -> Why {
    Why::new(Reason::OwnStore, format!("cannot read the local store: {e}"))
}

/// Returns the retryable result for a peer's report that data which was sent to it is missing.
fn missing_at_peer(what: &str) -> Pushed {
    Pushed::Failed(Failure::Retryable(Why::new(Reason::Digest, what)))
}

fn push_result(ack: Ack) -> Pushed {
    match ack {
        Ack::Applied => Pushed::Done(Outcome::Applied),
        Ack::AlreadyPresent => Pushed::Done(Outcome::AlreadyPresent),
        Ack::Superseded => Pushed::Done(Outcome::Superseded),
        Ack::NeedsBody => missing_at_peer("the peer does not have the object data yet"),
        Ack::NeedsPieces { .. } => missing_at_peer("the peer is missing chunks of the object"),
        Ack::Decided(_) => missing_at_peer("the peer answered as if the version were a conditional write"),
        Ack::Refused(why) => Pushed::Failed(Failure::Refused(why)),
        Ack::Retry { why, .. } => Pushed::Failed(Failure::Retryable(why)),
        Ack::ClockAhead { after_ms } => Pushed::Failed(Failure::ClockAhead { after_ms }),
        Ack::Fenced { highest } => Pushed::Fenced { highest },
    }
}

#[cfg(test)]
mod tests;
