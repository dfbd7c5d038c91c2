//! Resumable transfer of a large version in chunks (called pieces in the code). The peer reports which chunks it has,
//! and the rest are sent in parallel. Each chunk is durable on its own, so an interruption loses only the chunks in
//! flight.
use super::{Pushed, Route, push_error, push_result};
use crate::outbound::send::copy_order::Turn;
use crate::outbound::send::open_reads::with_permit;
use crate::outbound::send::order::Passage;
use crc_fast::{CrcAlgorithm, Digest};
use futures::{StreamExt, stream};
use isthmus_backend::{self as store, Body, PieceLayout, Pieces};
use isthmus_link::Settings;
use isthmus_peer::client::{Connection, Error, Priority};
use isthmus_peer::{Ack, Outgoing, Portion};
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use storage_model::version::Version;

/// Size of a piece. At most this much per stream is sent twice after an interruption, and each stream keeps one piece
/// in memory.
const PIECE_BYTES: u64 = 8 << 20;
/// Versions up to this size are sent whole: an interruption costs them little, and they need no answer before their
/// bytes.
const WHOLE_BYTES_MAX: u64 = 2 * PIECE_BYTES;
/// Pieces sent in parallel; the connection allows fewer if several versions are sent in pieces.
const AT_ONCE: usize = 4;
/// The number of chunks sent in parallel to a distant peer, where most of them only wait for their acknowledgement.
const DISTANT_AT_ONCE: usize = 12;

/// A chunked transfer of one large version.
pub(crate) struct ChunkedPush<'a> {
    route: &'a Route,
    connection: &'a Connection,
    pieces: &'a dyn Pieces,
    layout: PieceLayout,
    passage: Passage,
    /// Only one chunk of a version waits for its turn at a time, so that the link's versions alternate.
    next_chunk: tokio::sync::Mutex<()>,
}

impl Route {
    /// Returns a chunked transfer for this version, or `None` if the version is to be sent in a single transfer.
    pub(crate) fn in_chunks<'a>(
        &'a self,
        connection: &'a Connection,
        version: &Version,
        passage: Passage,
    ) -> Option<ChunkedPush<'a>> {
        let size = version.birth.as_ref()?.sent_bytes();
        let pieces = self.store.pieces().filter(|_| connection.takes_pieces())?;
        if size <= WHOLE_BYTES_MAX || version.id.is_null() {
            return None;
        }
        let layout = PieceLayout::about(size, PIECE_BYTES)?;
        Some(ChunkedPush { route: self, connection, pieces, layout, passage, next_chunk: Default::default() })
    }
}

impl ChunkedPush<'_> {
    /// Asks the peer which chunks it has, sends the missing ones, and then asks it to assemble the version.
    pub(crate) async fn push(
        &self,
        version: &Version,
        turn: &Turn,
        traceparent: Option<String>,
        settings: &Settings,
    ) -> Pushed {
        let _flight = self.route.limits.take_off().await;
        let piece_bytes = self.layout.piece_bytes();
        let assemble = || Outgoing {
            portion: Portion::Assemble { piece_bytes },
            traceparent: traceparent.clone(),
            ..self.route.outgoing(version.clone(), settings.forward_all)
        };
        self.route.limits.pass(super::HEAD_BYTES).await;
        let present: BTreeSet<u32> =
            match self.connection.push_in(assemble(), self.passage.slot(), Priority::Urgent).await {
                Ok(Ack::NeedsPieces { held }) => held.into_iter().collect(),
                other => return other.map_or_else(push_error, push_result),
            };
        let missing = (0..self.layout.count()).filter(|number| !present.contains(number));
        let at_once = if self.connection.is_distant() { DISTANT_AT_ONCE } else { AT_ONCE };
        let mut sent = stream::iter(missing)
            .map(|number| self.push_chunk(version, turn, number, settings))
            .buffer_unordered(at_once);
        while let Some(chunk) = sent.next().await {
            match chunk {
                Ok(Ack::Applied) => {}
                other => return other.map_or_else(|failed| failed, push_result),
            }
        }
        let assembled = self.connection.push_in(assemble(), self.passage.slot(), Priority::Urgent).await;
        assembled.map_or_else(push_error, push_result)
    }

    async fn push_chunk(
        &self,
        version: &Version,
        turn: &Turn,
        number: u32,
        settings: &Settings,
    ) -> Result<Ack, Pushed> {
        let relayed = settings.forward_all;
        let next = self.next_chunk.lock().await;
        let of_link = self.route.limits.open_reads.admit(PIECE_BYTES, self.passage.priority).await;
        drop(next);
        let of_peer = self.connection.chunk_turn().await.map_err(push_error)?;
        let (body, crc64nvme) =
            self.read(version, number).await.map_err(|e| match e.get_ref().and_then(|cause| cause.downcast_ref()) {
                Some(store::Error::NoSuchVersion | store::Error::NoSuchKey) if settings.commit_order => {
                    self.route.dropped()
                }
                _ => push_error(Error::Body(e)),
            })?;
        let mut slim = version.clone();
        // The sizes of its parts are sent with the whole version; the layout of the pieces follows from what is sent.
        slim.birth.iter_mut().for_each(|birth| {
            birth.size_bytes = birth.sent_bytes();
            birth.parts.clear();
        });
        let portion = Portion::Piece { piece_bytes: self.layout.piece_bytes(), number, crc64nvme };
        if let Some(range) = self.layout.range(number).filter(|range| turn.may_refer(range.clone())) {
            let outgoing = Outgoing { portion, ..self.route.outgoing(slim.clone(), relayed) };
            let unplaced = Passage { placement: None, ..self.passage };
            match self.route.send_without_data(self.connection, outgoing, range.end - range.start, unplaced).await {
                Some(answered) => return answered.map_err(push_error),
                None => turn.release_sources(),
            }
        }
        let body = Some(self.route.limits.pace(with_permit(body, (of_link, of_peer))));
        let outgoing = Outgoing { body, portion, ..self.route.outgoing(slim, relayed) };
        self.connection.push_in(outgoing, None, self.passage.priority).await.map_err(push_error)
    }

    /// Reads a piece and its checksum, which must be sent first. The bytes read for the checksum are kept and sent.
    /// Only a piece larger than [`PIECE_BYTES`], of a version above 78 GiB, is read a second time instead.
    async fn read(&self, version: &Version, number: u32) -> Result<(Body, u64), io::Error> {
        let _reading = self.connection.reading();
        let range = self.layout.range(number).expect("the chunk number is within the layout");
        let (size, mut read) = (range.end - range.start, 0);
        let (mut chunks, mut crc) = (Vec::new(), Digest::new(CrcAlgorithm::Crc64Nvme));
        let mut bytes = self.range(version, range.clone()).await?;
        while let Some(chunk) = bytes.next().await {
            let chunk = chunk?;
            crc.update(&chunk);
            read += chunk.len() as u64;
            if size <= PIECE_BYTES {
                chunks.push(Ok(chunk));
            }
        }
        if read != size {
            return Err(io::Error::other(format!("chunk {number} has {read} bytes instead of {size}")));
        }
        let body = if chunks.is_empty() { self.range(version, range).await? } else { stream::iter(chunks).boxed() };
        Ok((body, crc.finalize()))
    }

    async fn range(&self, version: &Version, range: Range<u64>) -> Result<Body, io::Error> {
        let live = self.pieces.read_range(&self.route.bucket, &version.key, version.id, range.clone());
        self.route.live_or_kept(version, range, live).await.map_err(io::Error::other)
    }
}
