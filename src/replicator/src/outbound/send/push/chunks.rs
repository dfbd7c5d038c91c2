//! Resumable transfer of a large version in chunks (called pieces in the code). The chunks that the peer lacks are sent in
//! parallel. Each chunk is durable on its own, so an interruption loses only the chunks in flight.
//!
//! The version's data is a list of segments, each of which is cut into chunks. If some chunks were sent during the upload, the
//! segments are those of its write requests. Otherwise there is one segment, with the ID of the version.
use super::{HEAD_BYTES, Pushed, Route, link_name, push_error, push_result};
use crate::outbound::send::copy_order::Turn;
use crate::outbound::send::delta::Unit;
use crate::outbound::send::early::ledger::Landing;
use crate::outbound::send::early::{IN_FLIGHT_MAX, LinkUploads, VERSION_BYTES_MIN};
use crate::outbound::send::order::Passage;
use crc_fast::{CrcAlgorithm, Digest};
use futures::{StreamExt, stream};
use isthmus_backend::early::{CHUNK_BYTES, CHUNKS_MAX};
use isthmus_backend::{self as store, Body, PieceLayout, Pieces, Segment};
use isthmus_link::{Reason, Settings};
use isthmus_peer::client::{Connection, Error, Priority};
use isthmus_peer::{Ack, Extension, Outgoing, Portion};
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use storage_model::version::Version;
use tokio::time::Instant;

/// Versions up to this size are sent whole: an interruption costs them little, and they need no answer before their
/// bytes.
const WHOLE_BYTES_MAX: u64 = 2 * CHUNK_BYTES;
/// Pieces sent in parallel; the connection allows fewer if several versions are sent in pieces.
const AT_ONCE: usize = 4;
/// The number of chunks sent in parallel to a distant peer, where most of them only wait for their acknowledgement.
const DISTANT_AT_ONCE: usize = 12;
/// With more chunks than this left of an upload, a round trip is worth finding out whether the peer wants the version at all.
const UNASKED_CHUNKS_MAX: usize = IN_FLIGHT_MAX + 2;

/// The peer's answer, or the result of a transfer that got none.
type Answer = Result<Ack, Pushed>;

/// A chunked transfer of one large version.
pub(super) struct ChunkedPush<'a> {
    pub route: &'a Route,
    pub connection: &'a Connection,
    pub settings: &'a Settings,
    pub version: &'a Version,
    pub turn: &'a Turn,
    pub traceparent: &'a Option<String>,
    pub passage: Passage,
}

/// How a version's data is divided.
struct Layout<'a> {
    pieces: &'a dyn Pieces,
    segments: Vec<Segment>,
    /// Set if the segments are those of the version's upload.
    uploads: Option<&'a LinkUploads>,
    /// The version without its list of parts, which is only sent for the assembly.
    slim: Version,
    /// Only one chunk of a version waits for its turn at a time, so that the link's versions alternate.
    next_chunk: tokio::sync::Mutex<()>,
}

struct Chunk {
    segment: Segment,
    number: u32,
    /// The chunk's place in the version's data.
    range: Range<u64>,
}

impl Chunk {
    fn size_bytes(&self) -> u64 {
        self.range.end - self.range.start
    }
}

/// Lists the chunks of a version that consists of these segments.
fn chunks_of(segments: &[Segment]) -> Vec<Chunk> {
    let mut chunks = Vec::new();
    let mut offset = 0;
    for &segment in segments {
        for number in 0..segment.count() {
            let range = segment.range(number).expect("the chunk number is within the segment");
            chunks.push(Chunk { segment, number, range: offset + range.start..offset + range.end });
        }
        offset += segment.size_bytes;
    }
    chunks
}

/// Whether an answer shows that the version cannot be assembled from the segments of its upload.
fn is_mismatch(ack: &Ack) -> bool {
    match ack {
        Ack::NeedsBody | Ack::NeedsPieces { .. } | Ack::Refused(_) => true,
        Ack::Retry { why, .. } => why.reason == Reason::Digest,
        _ => false,
    }
}

fn lacks_chunks(answer: &Answer) -> bool {
    matches!(answer, Ok(Ack::NeedsBody | Ack::NeedsPieces { .. }))
}

/// Returns the record that accompanies the chunks of a segment. The peer derives their layout from it.
pub(super) fn record_of(object: &Version, segment: Segment) -> Version {
    let mut record = Version { id: segment.id, ..object.clone() };
    if let Some(birth) = &mut record.birth {
        birth.order.version_id = segment.id;
        birth.size_bytes = segment.size_bytes;
        birth.parts = Vec::new();
    }
    record
}

/// Reads a chunk and its checksum, which must be sent first. The bytes read for the checksum are kept and sent.
/// Only a chunk larger than [`CHUNK_BYTES`], of a very large object, is read a second time instead.
pub(super) async fn read_chunk<F>(size_bytes: u64, open: impl Fn() -> F) -> Result<(Body, u64), io::Error>
where
    F: Future<Output = Result<Body, store::Error>>,
{
    let mut kept = Vec::new();
    let mut crc = Digest::new(CrcAlgorithm::Crc64Nvme);
    let mut read = 0;
    let mut body = open().await.map_err(io::Error::other)?;
    while let Some(bytes) = body.next().await {
        let bytes = bytes?;
        crc.update(&bytes);
        read += bytes.len() as u64;
        if size_bytes <= CHUNK_BYTES {
            kept.push(Ok(bytes));
        }
    }
    if read != size_bytes {
        return Err(io::Error::other(format!("a chunk has {read} bytes instead of {size_bytes}")));
    }

    let body = if kept.is_empty() { open().await.map_err(io::Error::other)? } else { stream::iter(kept).boxed() };
    Ok((body, crc.finalize()))
}

/// Whether a read has failed because the local store no longer has the data.
pub(super) fn is_gone(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(store::Error::NoSuchVersion | store::Error::NoSuchKey))
}

impl Route {
    /// Whether a version with this much data may be sent in chunks. Small versions pay only for this test.
    pub(super) fn may_go_in_chunks(&self, version: &Version, size_bytes: u64) -> bool {
        let may_have_sent =
            || self.limits.early.uploads().is_some_and(|it| it.ledger.lock().may_have_sent(&version.key));
        !version.id.is_null() && (size_bytes > WHOLE_BYTES_MAX || (size_bytes >= VERSION_BYTES_MIN && may_have_sent()))
    }

    /// Asks the peer which of this link's segments it holds, once for each connection and epoch unless `is_forced`. After an
    /// error, the link goes on with what it knows.
    pub(super) async fn learn_held(&self, connection: &Connection, uploads: &LinkUploads, is_forced: bool) {
        let (link, epoch) = (link_name(&self.id), self.claim.epoch);
        let question = Some((connection.id(), link.clone(), epoch));
        let mut asked = uploads.asked.lock().await;
        if *asked == question && !is_forced {
            return;
        }

        if let Ok(Ok(held)) = connection.held_segments(&link, epoch, &self.peer_bucket, None).await {
            uploads.learn(held);
            *asked = question;
        }
    }
}

impl<'a> ChunkedPush<'a> {
    /// Sends the version in chunks. Returns `None` if it is to be sent in a single transfer instead.
    pub async fn push(self) -> Option<Pushed> {
        let pieces = self.route.store.pieces().filter(|_| self.connection.takes_pieces())?;
        let size_bytes = self.version.birth.as_ref()?.sent_bytes();

        if let Some(uploads) = self.route.limits.early.uploads()
            && let Some(segments) = self.segments_of_upload(pieces, uploads, size_bytes).await
        {
            let layout = self.layout(pieces, segments, Some(uploads));
            if let Some(pushed) = self.complete_upload(&layout, uploads, size_bytes).await {
                return Some(pushed);
            }
        }
        if size_bytes <= WHOLE_BYTES_MAX {
            return None;
        }

        let piece_bytes = PieceLayout::about(size_bytes, CHUNK_BYTES)?.piece_bytes();
        let layout = self.layout(pieces, vec![Segment { id: self.version.id, size_bytes, piece_bytes }], None);
        Some(self.resume(&layout).await.map_or_else(|failed| failed, push_result))
    }

    fn layout(&self, pieces: &'a dyn Pieces, segments: Vec<Segment>, uploads: Option<&'a LinkUploads>) -> Layout<'a> {
        let mut slim = self.version.clone();
        slim.birth.iter_mut().for_each(|birth| birth.parts = Vec::new());
        Layout { pieces, segments, uploads, slim, next_chunk: Default::default() }
    }

    /// Asks the peer which chunks it has, sends the missing ones, and then asks it to assemble the version.
    async fn resume(&self, layout: &Layout<'_>) -> Answer {
        let _flight = self.route.limits.take_off().await;
        let present: BTreeSet<u32> = match self.assemble(layout).await? {
            Ack::NeedsPieces { held } => held.into_iter().collect(),
            other => return Ok(other),
        };

        let mut missing = chunks_of(&layout.segments);
        missing.retain(|chunk| !present.contains(&chunk.number));
        self.send_and_assemble(layout, missing).await
    }

    /// Returns the segments of the version's upload, if their early chunks make that the cheapest way to send it.
    async fn segments_of_upload(
        &self,
        pieces: &dyn Pieces,
        uploads: &LinkUploads,
        size_bytes: u64,
    ) -> Option<Vec<Segment>> {
        let ChunkedPush { route, connection, version, .. } = *self;
        if !connection.takes_segments() || !pieces.takes_segments() {
            return None;
        }
        // An earlier owner of the link may have sent chunks.
        if route.has_run {
            route.learn_held(connection, uploads, false).await;
        }
        let may_have_sent = uploads.ledger.lock().may_have_sent(&version.key);
        if !may_have_sent {
            return None;
        }

        let segments = pieces.segments(&route.bucket, &version.key, version.id).await.ok()?;
        let total_bytes: u64 = segments.iter().map(|segment| segment.size_bytes).sum();
        let count: u64 = segments.iter().map(|segment| u64::from(segment.count())).sum();
        if total_bytes != size_bytes || count > CHUNKS_MAX {
            return None;
        }

        // Only the chunks of a version can refer to the sources of its copied parts, which may save more.
        let (mut sent_bytes, mut copied_bytes) = (0, 0);
        let ledger = uploads.ledger.lock();
        for chunk in chunks_of(&segments) {
            let (id, number) = (chunk.segment.id, chunk.number);
            if ledger.is_held(id, number) || ledger.is_in_flight(id, number) {
                sent_bytes += chunk.size_bytes();
            } else if self.turn.may_refer(chunk.range.clone()) {
                copied_bytes += chunk.size_bytes();
            }
        }
        (sent_bytes > copied_bytes).then_some(segments)
    }

    /// Sends what was not sent during the upload, and has the peer assemble the version. Returns `None` after a mismatch.
    async fn complete_upload(&self, layout: &Layout<'_>, uploads: &LinkUploads, size_bytes: u64) -> Option<Pushed> {
        let missing = || {
            let mut chunks = chunks_of(&layout.segments);
            let ledger = uploads.ledger.lock();
            chunks.retain(|chunk| !ledger.is_held(chunk.segment.id, chunk.number));
            chunks
        };
        uploads.claim(&self.version.key, &layout.segments);
        self.turn.release_sources();
        let _flight = self.route.limits.take_off().await;

        let left = missing();
        let early_bytes = size_bytes - left.iter().map(Chunk::size_bytes).sum::<u64>();
        let mut answer = if left.len() > UNASKED_CHUNKS_MAX { self.assemble(layout).await } else { Ok(Ack::NeedsBody) };
        if lacks_chunks(&answer) {
            answer = self.send_and_assemble(layout, left).await;
        }
        // The peer may have deleted chunks that it had acknowledged, for example because they were stale.
        if lacks_chunks(&answer) {
            self.route.learn_held(self.connection, uploads, true).await;
            answer = self.send_and_assemble(layout, missing()).await;
        }

        if answer.as_ref().is_ok_and(is_mismatch) {
            tracing::debug!(bucket = self.route.bucket, ?answer, "Cannot use the early chunks of a version.");
            uploads.ledger.lock().give_up(&layout.segments);
            return None;
        }
        let pushed = answer.map_or_else(|failed| failed, push_result);
        if matches!(pushed, Pushed::Done(_)) {
            uploads.ledger.lock().give_up(&layout.segments);
            // The link has charged the whole version, but its early chunks were paced when they were sent.
            self.route.limits.copies.saved_bytes.fetch_add(early_bytes, Ordering::Relaxed);
        }
        Some(pushed)
    }

    /// Sends chunks and then the request to assemble them. The first chunk that the peer does not store ends the attempt.
    async fn send_and_assemble(&self, layout: &Layout<'_>, chunks: Vec<Chunk>) -> Answer {
        let waiting = self.route.limits.early.note_waiting(chunks.iter().map(Chunk::size_bytes).sum());
        // Some of an upload's chunks only wait for their early transfer to end.
        let awaited = if layout.uploads.is_some() { IN_FLIGHT_MAX } else { 0 };
        let at_once = awaited + if self.connection.is_distant() { DISTANT_AT_ONCE } else { AT_ONCE };

        // A peer that was full gets one chunk at a time, until it has stored one.
        let mut chunks = chunks.into_iter();
        while self.route.limits.fullness.is_full(Instant::now())
            && let Some(chunk) = chunks.next()
        {
            let ack = self.deliver(layout, chunk).await?;
            if ack != Ack::Applied {
                return Ok(ack);
            }
        }

        let mut sent = stream::iter(chunks).map(|chunk| self.deliver(layout, chunk)).buffer_unordered(at_once);
        while let Some(answer) = sent.next().await {
            if !matches!(answer, Ok(Ack::Applied)) {
                return answer;
            }
        }
        drop(waiting);
        self.assemble(layout).await
    }

    async fn assemble(&self, layout: &Layout<'_>) -> Answer {
        let piece_bytes = layout.segments.first().map_or(CHUNK_BYTES, |segment| segment.piece_bytes);
        let of_upload = |_| Box::new(Extension { segments: layout.segments.clone(), ..Extension::default() });
        let outgoing = Outgoing {
            portion: Portion::Assemble { piece_bytes },
            traceparent: self.traceparent.clone(),
            extension: layout.uploads.map(of_upload),
            ..self.route.outgoing(self.version.clone(), self.settings.forward_all)
        };
        self.route.limits.pass(HEAD_BYTES).await;
        self.connection.push_in(outgoing, self.passage.slot(), Priority::Urgent).await.map_err(push_error)
    }

    /// Sends a chunk, unless its early transfer succeeds.
    async fn deliver(&self, layout: &Layout<'_>, chunk: Chunk) -> Answer {
        let Some(uploads) = layout.uploads else { return self.push_chunk(layout, &chunk).await };
        if uploads.has_delivered(chunk.segment.id, chunk.number).await {
            return Ok(Ack::Applied);
        }

        let ack = self.push_chunk(layout, &chunk).await?;
        if ack == Ack::Applied {
            uploads.ledger.lock().land(chunk.segment.id, chunk.number, Landing::Stored);
        }
        Ok(ack)
    }

    async fn push_chunk(&self, layout: &Layout<'_>, chunk: &Chunk) -> Answer {
        let ChunkedPush { route, connection, settings, version, turn, .. } = *self;
        let next = layout.next_chunk.lock().await;
        let of_link = route.limits.open_reads.admit(CHUNK_BYTES, self.passage.priority).await;
        drop(next);
        let of_peer = connection.chunk_turn().await.map_err(push_error)?;

        let open = || {
            let live = layout.pieces.read_range(&route.bucket, &version.key, version.id, chunk.range.clone());
            route.live_or_kept(version, chunk.range.clone(), live)
        };
        let reading = connection.reading();
        let (body, crc64nvme) = match read_chunk(chunk.size_bytes(), open).await {
            Ok(read) => read,
            Err(error) if settings.commit_order && is_gone(&error) => return Err(route.dropped()),
            Err(error) => return Err(push_error(Error::Body(error))),
        };
        drop(reading);

        let template = || Outgoing {
            portion: Portion::Piece { piece_bytes: chunk.segment.piece_bytes, number: chunk.number, crc64nvme },
            extension: layout.uploads.map(|_| Box::new(Extension { of_segment: true, ..Extension::default() })),
            ..route.outgoing(record_of(&layout.slim, chunk.segment), settings.forward_all)
        };
        let unplaced = Passage { placement: None, ..self.passage };
        if turn.may_refer(chunk.range.clone()) {
            match route.send_without_data(connection, template(), chunk.size_bytes(), unplaced).await {
                Some(answered) => return answered.map_err(push_error),
                None => turn.release_sources(),
            }
        }

        let (offset, size_bytes) = (chunk.range.start, chunk.size_bytes());
        let unit = Unit { object: version, is_draft: false, offset, size_bytes, settings };
        route.send_body(connection, &template, body, unit, (of_link, of_peer), unplaced).await.map_err(push_error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_model::version::VersionId;

    #[test]
    fn the_chunks_of_segments_cover_the_version_in_order() {
        let segment =
            |number, size_bytes| Segment { id: VersionId::from_bytes([number; 16]), size_bytes, piece_bytes: 4 };
        let chunks = chunks_of(&[segment(1, 9), segment(2, 0), segment(3, 5)]);

        let found = Vec::from_iter(chunks.into_iter().map(|chunk| (chunk.number, chunk.range)));
        assert_eq!(found, [(0, 0..4), (1, 4..8), (2, 8..9), (0, 9..13), (1, 13..14)]);
    }
}
