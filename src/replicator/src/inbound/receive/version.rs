//! The path of a replicated version: it is checked, and then merged into the store, staged, or kept as one chunk.
//!
//! Version records are CRDTs, so a version may arrive twice and in any order. Rare branches are boxed, because their futures
//! would otherwise enlarge that of every version.
use super::epochs::IncomingLink;
use super::validity::{check_well_formed, deletes_data};
use super::{NOT_THE_OWNER, Rejection, SiteReceiver, ack_error, refused, retry, shared_bucket};
use isthmus_backend::{Applied, Body, Error, PieceLayout, Pieces, Segment};
use isthmus_link::{Reason, Why};
use isthmus_peer::ordered::Slot;
use isthmus_peer::{Ack, Delta, Extension, Incoming, Portion};
use isthmus_rule::allow::{Permission, Refusal};
use isthmus_telemetry::trace::span::{self, Work};
use storage_model::version::Version;
use storage_object::copies::References;
use storage_object::migration::{MigrationPhase, MigrationRequest};
use storage_object::publication::{Stage, Ticket};
use tracing::Instrument;

/// Who has sent a version, and where it goes.
pub(super) struct Delivery<'a> {
    /// The name of the sender's Peer resource.
    pub peer: &'a str,
    pub link: IncomingLink<'a>,
    pub epoch: u64,
    /// Whether the sender passes on the changes of other sites.
    pub is_relayed: bool,
    /// The bucket's name in grants, metrics and the journal.
    pub bucket: &'a str,
    /// The bucket's name in writes to the store. That of a shared bucket includes its ID.
    pub target: &'a str,
}

impl SiteReceiver {
    /// Receives a version, within the trace of the client's request if there is one.
    pub(super) async fn receive_traced(&self, mut incoming: Incoming, slot: Option<Slot>) -> Ack {
        let Some(work) = span_of(&incoming) else { return self.receive_version(incoming, slot).await };

        let is_staged = slot.is_some();
        incoming.traceparent = Some(work.traceparent());
        let ack = self.receive_version(incoming, slot).instrument(work.in_log()).await;
        work.answered(&ack, is_staged);
        ack
    }

    /// Checks a version and applies it, or stages it if it has a slot.
    async fn receive_version(&self, incoming: Incoming, slot: Option<Slot>) -> Ack {
        let Incoming { site, peer, link, epoch, bucket, version, mut body, portion, traceparent, relayed, extension } =
            incoming;
        let extension = extension.as_deref();

        // A shared bucket is named with its ID, so that no version enters a later bucket of the same name.
        let mut name_with_id = None;
        if self.may_be_shared(&peer, &link, &bucket) {
            match Box::pin(self.admit(&peer, &link, &bucket)).await {
                Ok(name) => name_with_id = name,
                Err(ack) => return ack,
            }
        }
        let link = IncomingLink { site: &site, name: &link };
        let target = name_with_id.as_deref().unwrap_or(&bucket);
        debug_assert!(target.starts_with(&bucket), "the version goes to the bucket whose grant is checked");
        let delivery = Delivery { peer: &peer, link, epoch, is_relayed: relayed, bucket: &bucket, target };

        // Only a chunk is exempt from the checks that a version needs.
        let of_segment = extension.filter(|it| it.of_segment && matches!(portion, Portion::Piece { .. }));
        let checked = match of_segment {
            Some(chunk) => Box::pin(self.check_segment(&delivery, &version, chunk.is_early)).await,
            None => self.check_version(&delivery, &version).await,
        };
        if let Err(ack) = checked {
            return ack;
        }

        if let Some(delta) = extension.and_then(|it| it.delta.as_ref()) {
            body = Box::pin(self.expand_portion(&delivery, &version, portion, delta, body)).await;
            if body.is_none() {
                return Ack::NeedsBody;
            }
        }

        // Without a slot, clients see the version at once, whatever its place in commit order. They never see a chunk.
        let is_visible_at_once = slot.is_none() && !matches!(portion, Portion::Piece { .. });
        if is_visible_at_once {
            self.note_disorder(&site, &bucket).await;
        }
        let ticket = slot.map(|slot| Ticket { link: self.staging_name(link, &bucket).to_string(), epoch, slot });

        // A copy of an object that this site already has needs no transfer of its data.
        let may_have_data =
            body.is_none() && of_segment.is_none() && References::of(&version).sources().next().is_some();
        if may_have_data {
            let taking = self.take_referenced(&delivery, &version, portion, traceparent.clone(), ticket.clone());
            if let Some(ack) = Box::pin(taking).await {
                return ack;
            }
        }

        let segments = match (portion, extension) {
            (Portion::Assemble { .. }, Some(extension)) => extension.segments.clone(),
            _ => Vec::new(),
        };
        let stored = match (portion, ticket) {
            (Portion::Piece { piece_bytes, number, crc64nvme }, _) => {
                self.take_chunk(&delivery, &version, piece_bytes, (number, crc64nvme), of_segment, body).await
            }
            (Portion::Assemble { .. }, None) if !segments.is_empty() => {
                Box::pin(self.assemble_segments(&delivery, version, segments, traceparent)).await
            }
            (Portion::Whole, None) => self.take_whole(&delivery, version, body, traceparent).await,
            (Portion::Assemble { piece_bytes }, None) => {
                self.assemble(&delivery, version, piece_bytes, traceparent).await
            }
            (Portion::Whole | Portion::Assemble { .. }, Some(ticket)) => {
                let (piece_bytes, sender) = match portion {
                    _ if !segments.is_empty() => (None, link.to_string()),
                    Portion::Assemble { piece_bytes } => (Some(piece_bytes), String::new()),
                    _ => (None, String::new()),
                };
                let version = Box::new(version);
                let stage =
                    Stage { ticket, bucket: target.into(), version, piece_bytes, segments, sender, traceparent };
                self.take_staged(stage, body).await
            }
        };

        match stored {
            Ok(ack) => ack,
            // The shared bucket has just been deleted or replaced here, and the sender will learn of that.
            Err(Error::NoSuchBucket(_)) if name_with_id.is_some() => shared_bucket::postponed(),
            Err(error @ Error::BadDigest(_)) => {
                self.count_refused(&peer, &bucket, Rejection::Digest, &error.to_string());
                ack_error(error)
            }
            Err(error) => ack_error(error),
        }
    }

    /// Makes every check that must pass before a version is stored.
    async fn check_version(&self, delivery: &Delivery<'_>, version: &Version) -> Result<(), Ack> {
        self.check_and_count(delivery, version).await?;

        // This comes last, because it may write a cover, which a rejected version must not cause.
        self.check_late(delivery, version).await
    }

    /// Makes the checks for a chunk of a segment, which write nothing to the bucket.
    async fn check_segment(&self, delivery: &Delivery<'_>, record: &Version, is_early: bool) -> Result<(), Ack> {
        // A rejected early chunk is not counted, because its version may never exist, and is counted if it does.
        if is_early {
            self.check_sender(delivery, record).await?;
            self.check_record(delivery.peer, delivery.bucket, record)?;
        } else {
            self.check_and_count(delivery, record).await?;
        }
        self.check_intake(delivery.link.site, delivery.bucket, is_early).await
    }

    /// Checks the sender and the record, and counts a rejection.
    async fn check_and_count(&self, delivery: &Delivery<'_>, version: &Version) -> Result<(), Ack> {
        let Delivery { peer, bucket, .. } = *delivery;

        if let Err(ack) = self.check_sender(delivery, version).await {
            let count = |rejection, detail: &str| self.count_refused(peer, bucket, rejection, detail);
            match &ack {
                Ack::Refused(why) => count(Rejection::Grant, &why.message),
                Ack::ClockAhead { .. } => {
                    count(Rejection::ClockAhead, "the version's timestamp is ahead of this site's clock")
                }
                Ack::Fenced { .. } => count(Rejection::Epoch, NOT_THE_OWNER),
                other => {
                    debug_assert!(matches!(other, Ack::Retry { .. }), "a failed check never acknowledges a version")
                }
            }
            return Err(ack);
        }
        self.check_record(peer, bucket, version)
    }

    /// Checks that this sender may write the version to the bucket now.
    async fn check_sender(&self, delivery: &Delivery<'_>, version: &Version) -> Result<(), Ack> {
        let Delivery { peer, link, epoch, is_relayed, bucket, .. } = *delivery;

        // A peer that may remove only delete markers says that this is one. Only the store knows whether that is true.
        let permission = self.check_write(peer, link.name, bucket, version, is_relayed).await?;
        if permission == Permission::IfMarker && deletes_data(&*self.store, bucket, version).await.map_err(ack_error)? {
            return Err(refused(Refusal::VersionDeletes { bucket: bucket.into() }));
        }

        // The grant comes first, so that a peer without one cannot write epochs to the journal.
        self.check_epoch(link, epoch).await?;

        let has_migration = self.read(|set, _| set.migrations.values().any(|it| it.buckets.contains_key(bucket)));
        if has_migration {
            self.check_not_migrating(bucket).await?;
        }
        self.check_not_deposed(link.site, bucket, version).await
    }

    /// Refuses and counts a version whose record is malformed.
    pub(super) fn check_record(&self, peer: &str, bucket: &str, version: &Version) -> Result<(), Ack> {
        let Err(malformed) = check_well_formed(version) else { return Ok(()) };
        let reason = malformed.to_string();
        self.count_refused(peer, bucket, Rejection::Malformed, &reason);
        Err(Ack::Refused(Why::new(Reason::Rejected, reason)))
    }

    /// Makes a peer wait for a bucket's cutover, because a migration removes whatever the old store lacks.
    async fn check_not_migrating(&self, bucket: &str) -> Result<(), Ack> {
        match self.store.migration(bucket, MigrationRequest::Status).await {
            Ok(Some(status)) if status.phase != MigrationPhase::Completed => {
                Err(retry(Why::new(Reason::Unavailable, "the bucket is being migrated at the receiving site")))
            }
            // An external store refuses the request, and has no migrations.
            Ok(_) | Err(Error::Invalid(_)) => Ok(()),
            Err(error) => Err(ack_error(error)),
        }
    }

    /// Returns the data that a patch stands for, or `None` if the sender must send the data itself.
    async fn expand_portion(
        &self,
        delivery: &Delivery<'_>,
        version: &Version,
        portion: Portion,
        delta: &Delta,
        patch: Option<Body>,
    ) -> Option<Body> {
        let size_bytes = match portion {
            Portion::Whole => version.birth.as_ref()?.sent_bytes(),
            Portion::Piece { piece_bytes, number, .. } => {
                let range = PieceLayout::of_version(version, piece_bytes)?.range(number)?;
                range.end - range.start
            }
            Portion::Assemble { .. } => return None,
        };
        self.expand(delivery, delta, patch?, size_bytes).await
    }

    async fn take_whole(
        &self,
        delivery: &Delivery<'_>,
        version: Version,
        body: Option<Body>,
        traceparent: Option<String>,
    ) -> Result<Ack, Error> {
        let applied = self.store.apply_version(delivery.target, version.clone(), body, traceparent).await?;
        Ok(self.ack_applied(delivery.bucket, &version, applied).await)
    }

    /// Stores one chunk of a large version or of a segment, durably before the acknowledgement. Clients do not see it.
    async fn take_chunk(
        &self,
        delivery: &Delivery<'_>,
        version: &Version,
        piece_bytes: u64,
        (number, crc64nvme): (u32, u64),
        of_segment: Option<&Extension>,
        body: Option<Body>,
    ) -> Result<Ack, Error> {
        let (chunks, layout) = self.layout(version, piece_bytes)?;
        let Some(body) = body else { return Ok(Ack::NeedsBody) };
        let (target, id) = (delivery.target, version.id);
        match of_segment {
            Some(&Extension { is_early, .. }) => {
                let sender = delivery.link.to_string();
                chunks.put_segment_piece(target, &sender, id, layout, number, crc64nvme, is_early, body).await?;
            }
            None => chunks.put_piece(target, id, layout, number, crc64nvme, body).await?,
        }
        Ok(Ack::Applied)
    }

    /// Applies a version whose data is in the chunks of the sender's segments, if all of those are here.
    async fn assemble_segments(
        &self,
        delivery: &Delivery<'_>,
        version: Version,
        segments: Vec<Segment>,
        traceparent: Option<String>,
    ) -> Result<Ack, Error> {
        let (store, sender) = (self.segment_store()?, delivery.link.to_string());
        match store.apply_segments(delivery.target, &sender, version.clone(), segments, traceparent).await? {
            Applied::NeedsBody => Ok(Ack::NeedsPieces { held: Vec::new() }),
            applied => Ok(self.ack_applied(delivery.bucket, &version, applied).await),
        }
    }

    /// Applies a large version if all of its chunks are here, or answers with those that are.
    async fn assemble(
        &self,
        delivery: &Delivery<'_>,
        version: Version,
        piece_bytes: u64,
        traceparent: Option<String>,
    ) -> Result<Ack, Error> {
        let Delivery { bucket, target, .. } = *delivery;
        let (chunks, layout) = self.layout(&version, piece_bytes)?;
        match chunks.apply_pieces(target, version.clone(), layout, traceparent).await? {
            Applied::NeedsBody => Ok(Ack::NeedsPieces { held: chunks.held_pieces(target, version.id, layout).await? }),
            applied => Ok(self.ack_applied(bucket, &version, applied).await),
        }
    }

    /// Returns the store's interface for chunks, and how a version divides into chunks of the size that its sender has chosen.
    pub(super) fn layout(&self, version: &Version, piece_bytes: u64) -> Result<(&dyn Pieces, PieceLayout), Error> {
        let Some(layout) = PieceLayout::of_version(version, piece_bytes) else {
            let size = version.birth.as_ref().map_or(0, |birth| birth.sent_bytes());
            return Err(Error::Invalid(format!("invalid chunk size {piece_bytes} for a version of {size} bytes")));
        };
        let Some(chunks) = self.store.pieces() else {
            return Err(Error::Invalid("this store does not support chunked transfers".into()));
        };
        Ok((chunks, layout))
    }

    /// Converts the result of a merge into the response. Only a merge that changed the store can reveal a conflict.
    pub(super) async fn ack_applied(&self, bucket: &str, version: &Version, applied: Applied) -> Ack {
        match applied {
            Applied::Applied => {
                self.note_conflicts(bucket, version).await;
                Ack::Applied
            }
            Applied::AlreadyPresent => Ack::AlreadyPresent,
            Applied::Superseded => Ack::Superseded,
            Applied::NeedsBody => Ack::NeedsBody,
        }
    }
}

/// Starts the span for a version that arrives. A chunk of a version gets none.
fn span_of(incoming: &Incoming) -> Option<Work> {
    let Incoming { peer, bucket, version, portion, traceparent, .. } = incoming;
    if matches!(portion, Portion::Piece { .. }) {
        return None;
    }
    let origin = version.birth.as_ref().map_or("", |birth| birth.order.origin.as_str());
    span::apply(traceparent.as_deref()?, peer, origin, bucket, &version.key, version.id)
}
