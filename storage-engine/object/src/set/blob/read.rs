//! Reads a byte range of an object from its shards, and verifies each block before returning it.
//!
//! Normally only data shards are read. Where one is missing, unreachable, late or corrupt, the stripe is decoded from
//! any k shards. One stripe is read ahead. A range that ends within a stripe reads only the blocks it needs, unless it
//! spans shards that must be decoded. On several nodes, local parity files are preferred to remote data.
use super::{Blobs, INLINE_WORK_BYTES};
use crate::set::faults::FaultReporter;
use crate::set::hedge::{Hedge, first_answers};
use crate::{Body, Error};
use bytes::{Bytes, BytesMut};
use futures::future::{join_all, ready};
use futures::stream::{self, StreamExt};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use storage_drive as drive;
use storage_drive::interface::{Drive, RequestError};
use storage_model::erasure::block::{BLOCK_BYTES, ShardId};
use storage_model::erasure::code::Code;
use storage_model::erasure::{self, Slice, piece_bytes};
use storage_model::record::{Blob, Record};
use tokio::task::spawn_blocking;

/// How many stripes a reader fetches at a time: the current one and the next.
const STRIPES_AT_ONCE: usize = 2;

impl Blobs<'_> {
    /// Streams the byte `range` of a record's stored data, which may span several blobs. Every byte is verified before
    /// it is returned.
    ///
    /// The stream ends with an error, whose source is an [`Error`], if a stripe has more than m shards that are lost
    /// ([`Error::Corrupt`]) or unreachable ([`Error::Unavailable`]), or if `range` is outside the record's data.
    pub(crate) fn read_blobs(self, record: &Record, range: Range<u64>) -> Body {
        let held: u64 = record.blobs.iter().map(|b| b.size_bytes).sum();
        if range.end > held && !range.is_empty() {
            let err = Error::Corrupt(format!(
                "object {} has only {held} stored bytes, too few for the requested range",
                record.key()
            ));
            return stream::once(ready(Err(std::io::Error::other(err)))).boxed();
        }
        let pin = self.set.pins.keep_all(&record.blobs);
        let mut slices = Vec::new();
        let mut start = 0;
        for blob in &record.blobs {
            let within = range.start.saturating_sub(start)..range.end.saturating_sub(start);
            start += blob.size_bytes;
            if within.start < within.end && within.start < blob.size_bytes {
                if self.may_have_files(blob.size_bytes, blob.k.into()) {
                    self.set.blob_state.unread.note_read(blob.id, self.set.clock.now_millis());
                }
                let source = Arc::new(self.reporting_reader(record, blob, record.missing));
                slices.push(erasure::slices(blob, within).map(move |slice| (source.clone(), slice)));
            }
        }
        let stripes = stream::iter(slices.into_iter().flatten())
            .map(|(source, slice)| source.read(slice))
            .buffered(STRIPES_AT_ONCE)
            // Nothing may follow an error: a reader that went on would get bytes with a gap.
            .scan(false, |ended, stripe| {
                let was = std::mem::replace(ended, stripe.is_err());
                ready((!was).then_some(stripe))
            });
        stripes
            .flat_map(|stripe| match stripe {
                Ok(blocks) => stream::iter(blocks.into_iter().map(Ok).collect::<Vec<_>>()),
                Err(err) => stream::iter(vec![Err(std::io::Error::other(err))]),
            })
            .inspect(move |_| _ = &pin)
            .boxed()
    }

    /// Creates a reader for a blob of `record` that reports the damage it meets to the healer.
    pub(super) fn reporting_reader(self, record: &Record, blob: &Blob, missing: u32) -> BlobReader {
        // The reads of a small blob do not fill a link, and their latency matters more than their traffic.
        let is_large = self.may_have_files(blob.size_bytes, blob.k.into());
        BlobReader {
            faults: Some(self.set.faults.reporter(record, blob.id)),
            preferred_slots: self.set.preferred_slots().filter(|_| is_large),
            local_slots: if is_large { self.set.local_slots() } else { 0..0 },
            spared_slots: if is_large { self.set.spared_slots() } else { 0..0 },
            ..BlobReader::new(&self.set.drives, blob, missing)
        }
    }
}

/// A reader for one blob, which tracks which of its shards are unavailable.
pub(super) struct BlobReader {
    drives: Vec<Arc<dyn Drive>>,
    blob: Blob,
    /// A bitmask of the shards that their drives did not return. They are only requested again if no others are left.
    absent: AtomicU32,
    faults: Option<FaultReporter>,
    /// A bitmask of the slots whose drives returned no shard or a corrupt one.
    bad_slots: AtomicU64,
    preferred_slots: Option<Range<usize>>,
    /// The slots of this node's drives. Hedging does not compare remote reads with reads of these.
    local_slots: Range<usize>,
    /// The slots whose data shards are the first that local parity replaces.
    spared_slots: Range<usize>,
    /// The primary's slots, if this node reads for one of its orders.
    primary_slots: Option<Range<usize>>,
}

/// Why shards of a stripe could not be read.
#[derive(Default)]
struct ShardLosses {
    /// The number of shards whose drive did not answer.
    unreachable: usize,
}

impl BlobReader {
    pub(super) fn new(drives: &[Arc<dyn Drive>], blob: &Blob, missing: u32) -> Self {
        let shards = usize::from(blob.k) + usize::from(blob.m);
        let lacks = |i: &usize| missing.checked_shr(blob.slot(*i, drives.len()) as u32).unwrap_or(0) & 1 == 1;
        let absent = (0..shards.min(32)).filter(lacks).fold(0, |bits, i| bits | 1 << i);
        BlobReader {
            drives: drives.to_vec(),
            blob: blob.clone(),
            absent: AtomicU32::new(absent),
            faults: None,
            bad_slots: AtomicU64::new(0),
            preferred_slots: None,
            local_slots: 0..0,
            spared_slots: 0..0,
            primary_slots: None,
        }
    }

    /// Makes this the reader of a node that rebuilds a shard. It reads `local` shards first and those of the `primary` last.
    /// No read is hedged: nobody waits for it, and on a full link every remote read would look late beside the local ones.
    pub(super) fn for_order(self, local: Range<usize>, primary: Range<usize>) -> Self {
        BlobReader { preferred_slots: Some(local), primary_slots: Some(primary), ..self }
    }

    pub(super) fn blob(&self) -> &Blob {
        &self.blob
    }

    pub(super) fn bad_slots(&self) -> u64 {
        self.bad_slots.load(Ordering::Relaxed)
    }

    /// Returns a parity shard other than `except`, with its drive. If possible, it is one that decoding does not use.
    pub(super) fn spare_parity(&self, except: usize) -> Option<(usize, &dyn Drive)> {
        let k = usize::from(self.blob.k);
        let mut shards = self.shards_in_order(0);
        shards.rotate_left(k);
        shards.retain(|shard| *shard >= k && *shard != except);
        let shard = shards.into_iter().min_by_key(|shard| self.is_avoided(*shard))?;
        Some((shard, &*self.drives[self.blob.slot(shard, self.drives.len())]))
    }

    /// Returns all shards in the order in which decoding asks for them. Local shards and data shards come first. The avoided
    /// ones, and those in the bitmask `late`, come last.
    fn shards_in_order(&self, late: u32) -> Vec<usize> {
        let k = usize::from(self.blob.k);
        let mut shards: Vec<usize> = (0..k + usize::from(self.blob.m)).collect();
        // Local parity replaces some data shards. If those were always the last ones, the next node would serve twice its share.
        if self.preferred_slots.is_some() && k > 0 {
            shards[..k].rotate_left(usize::from(self.blob.id.as_bytes()[14]) % k);
            shards[..k].sort_by_key(|&shard| self.spared_slots.contains(&self.blob.slot(shard, self.drives.len())));
        }
        shards.sort_by_cached_key(|&shard| {
            let slot = self.blob.slot(shard, self.drives.len());
            let is_on_primary = self.primary_slots.as_ref().is_some_and(|slots| slots.contains(&slot));
            (self.is_avoided(shard) || late & (1 << (shard & 31)) != 0, !self.is_preferred(shard), is_on_primary)
        });
        shards
    }

    /// Returns a bitmask of those among `shards` that are in `local_slots`.
    fn local_among(&self, shards: impl Iterator<Item = usize>) -> u32 {
        let local = shards.filter(|shard| self.local_slots.contains(&self.blob.slot(*shard, self.drives.len())));
        local.fold(0, |bits, shard| bits | 1 << (shard & 31))
    }

    fn is_absent(&self, shard: usize) -> bool {
        self.absent.load(Ordering::Relaxed).checked_shr(shard as u32).unwrap_or(0) & 1 == 1
    }

    /// Whether a shard should only be read when too few others are left.
    fn is_avoided(&self, shard: usize) -> bool {
        self.is_absent(shard) || self.drives[self.blob.slot(shard, self.drives.len())].is_avoided()
    }

    fn is_preferred(&self, shard: usize) -> bool {
        self.preferred_slots.as_ref().is_some_and(|slots| slots.contains(&self.blob.slot(shard, self.drives.len())))
    }

    /// Reads the requested byte range of one stripe.
    pub(super) async fn read(self: Arc<Self>, slice: Slice) -> Result<Vec<Bytes>, Error> {
        let piece = piece_bytes(slice.data_bytes, usize::from(self.blob.k.max(1)));
        let touched = slice.wanted.start / piece..slice.wanted.end.div_ceil(piece);
        // One bit per shard whose read has not ended.
        let late = AtomicU32::new(0);
        let prefers_local = self.preferred_slots.is_some() && slice.wanted.len() == slice.data_bytes;
        if !prefers_local && !touched.clone().any(|shard| self.is_avoided(shard)) {
            let all = touched.clone().fold(0, |bits, shard| bits | 1 << (shard & 31));
            late.store(all, Ordering::Relaxed);
            let local = self.local_among(touched.clone());
            let mut hedge = Hedge::new(touched.len()).apart_from(local);
            let reads = touched.map(async |shard| {
                let start = shard * piece;
                let within = slice.wanted.start.max(start) - start..slice.wanted.end.min(start + piece) - start;
                let read = self.read_piece(shard, &slice, within).await;
                late.fetch_and(!(1 << (shard & 31)), Ordering::Relaxed);
                read
            });
            let read = hedge.unless_late(join_all(reads), || (late.load(Ordering::Relaxed) | local) != all).await;
            if let Some(read) = read.and_then(|read| read.into_iter().map(Result::ok).collect::<Option<Vec<_>>>()) {
                return Ok(concat_if_small(read.into_iter().flatten().collect(), slice.wanted.len()));
            }
        }
        let wanted = slice.wanted.clone();
        let shard = wanted.start / piece;
        let within = wanted.start - shard * piece..wanted.end - shard * piece;
        // A range within one shard is decoded from the same blocks of the others.
        let rows = if within.end <= piece {
            within.start - within.start % BLOCK_BYTES..within.end.next_multiple_of(BLOCK_BYTES).min(piece)
        } else {
            0..piece
        };
        let skipped = shard * (piece - rows.len()) + rows.start;
        let data = Box::pin(self.clone().decode(slice, rows, late.into_inner())).await;
        if let (Err(Error::Corrupt(_)), Some(faults)) = (&data, &self.faults) {
            faults.unreadable();
        }
        let blocks = slice_blocks(data?, skipped, wanted.clone());
        // A small range is copied, so that a slow reader does not keep whole shards in memory.
        Ok(if wanted.len() <= INLINE_WORK_BYTES { vec![blocks.concat().into()] } else { blocks })
    }

    /// Reads and verifies the byte range `within` of one shard's part of a stripe.
    async fn read_piece(&self, shard: usize, slice: &Slice, within: Range<usize>) -> Result<Vec<Bytes>, RequestError> {
        let place = erasure::place(&self.blob, slice.stripe, slice.data_bytes, within.clone());
        let slot = self.blob.slot(shard, self.drives.len());
        let index = u8::try_from(shard).expect("Code::new allows no more than 32 shards, k counts in a u8");
        let framed = self.drives[slot].read_shard(self.blob.id, place.on_drive.clone()).await;
        let verified = framed.and_then(|framed| {
            ShardId { blob: self.blob.id, index }
                .verify(&place, &framed)
                .map_err(|err| drive::Error::Corrupt { slot, what: err.to_string() }.into())
        });
        match verified {
            Ok(blocks) => Ok(slice_blocks(blocks, place.in_piece.start, within)),
            Err(err) => {
                // A drive that is being rebuilt is expected to lack shards.
                if err.is_data_loss() && self.drives[slot].incarnation().is_some() {
                    self.bad_slots.fetch_or(1 << slot, Ordering::Relaxed);
                    self.faults.iter().for_each(|faults| faults.bad_shards(1 << slot));
                }
                if let RequestError::Failed(drive::Error::Corrupt { .. }) = &err {
                    tracing::warn!(
                        drive = slot,
                        stripe = slice.stripe,
                        "Corrupt block; reading from the other shards: {err:#}."
                    );
                } else {
                    self.absent.fetch_or(1 << (shard & 31), Ordering::Relaxed);
                }
                Err(err)
            }
        }
    }

    /// Decodes the bytes `rows` of each data shard of a stripe from any k shards. Those in the bitmask `late` are
    /// asked last.
    async fn decode(self: Arc<Self>, slice: Slice, rows: Range<usize>, late: u32) -> Result<Vec<Bytes>, Error> {
        let invalid = |err: storage_model::erasure::code::Error| {
            Error::Corrupt(format!("cannot decode blob {}: {err}", self.blob.id))
        };
        let code = Code::new(self.blob.k.into(), self.blob.m.into()).map_err(invalid)?;
        let order = self.shards_in_order(late);
        let local = self.local_among(order.iter().copied().take(code.k()));
        let hedge = if self.primary_slots.is_some() { Hedge::off() } else { Hedge::new(code.k()).apart_from(local) };
        let mut losses = ShardLosses::default();
        let reader = &*self;
        let stripe = &slice;
        let rows = &rows;
        let read = |shard: usize| async move { (shard, reader.read_piece(shard, stripe, rows.clone()).await) };
        let found = first_answers(order.into_iter(), code.k(), hedge, read, |err| losses.count(&err)).await;
        if found.len() < code.k() {
            return Err(losses.error(&self.blob, found.len()));
        }
        let has_parity = found.iter().any(|(shard, _)| *shard >= code.k());
        let decode = move || data_blocks(&code, found);
        if slice.data_bytes <= INLINE_WORK_BYTES || !has_parity {
            return decode().map_err(invalid);
        }
        match spawn_blocking(decode).await {
            Ok(decoded) => decoded.map_err(invalid),
            Err(err) => match err.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => Err(Error::Unavailable("the store is stopping".into())),
            },
        }
    }
}

impl ShardLosses {
    fn count(&mut self, err: &RequestError) {
        self.unreachable += usize::from(!err.is_data_loss());
    }
    /// Returns the error for a stripe of which only `have` shards were read. It is `Unavailable` instead of `Corrupt`
    /// if the drives that did not answer could make up k shards, because a retry can then succeed.
    fn error(&self, blob: &Blob, have: usize) -> Error {
        match have + self.unreachable >= usize::from(blob.k) {
            true => Error::unavailable(format!(
                "only {have} of the {} shards needed to read blob {} are reachable",
                blob.k, blob.id
            )),
            false => Error::Corrupt(format!("blob {}", blob.id)),
        }
    }
}

/// Returns the data blocks of a stripe in order, with its padding, from the blocks of k shards. No block is copied.
fn data_blocks(code: &Code, found: Vec<(usize, Vec<Bytes>)>) -> Result<Vec<Bytes>, erasure::code::Error> {
    let rows = found.first().map_or(0, |(_, blocks)| blocks.len());
    let mut shards = vec![Vec::<Bytes>::new(); code.shards()];
    for (shard, blocks) in found {
        shards[shard] = blocks;
    }
    let lost: Vec<usize> = (0..code.k()).filter(|shard| shards[*shard].is_empty()).collect();
    for row in 0..rows {
        let blocks: Vec<_> = shards.iter().map(|blocks| blocks.get(row).map(Bytes::as_ref)).collect();
        for (shard, block) in lost.iter().zip(code.rebuild(&blocks, &lost)?) {
            shards[*shard].push(block.into());
        }
    }
    Ok(shards.into_iter().take(code.k()).flatten().collect())
}

/// Returns the byte range `within` of consecutive blocks, of which the first begins at offset `start`. No data is
/// copied.
fn slice_blocks(blocks: Vec<Bytes>, start: usize, within: Range<usize>) -> Vec<Bytes> {
    let mut at = start;
    let mut out = Vec::with_capacity(blocks.len());
    for block in blocks {
        let span = at..at + block.len();
        let cut = within.start.max(span.start)..within.end.min(span.end);
        if cut.start < cut.end {
            out.push(block.slice(cut.start - at..cut.end - at));
        }
        at = span.end;
    }
    out
}

/// Concatenates the blocks if they are small, so that a small object is sent in one write. Large ones are not copied.
fn concat_if_small(blocks: Vec<Bytes>, bytes: usize) -> Vec<Bytes> {
    if bytes <= INLINE_WORK_BYTES { vec![joined(blocks)] } else { blocks }
}

pub(super) fn joined(mut blocks: Vec<Bytes>) -> Bytes {
    if blocks.len() == 1 {
        return blocks.pop().expect("its length is 1");
    }
    let mut out = BytesMut::with_capacity(blocks.iter().map(Bytes::len).sum());
    blocks.iter().for_each(|block| out.extend_from_slice(block));
    out.freeze()
}
