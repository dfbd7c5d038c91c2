//! [`UploadTurns`]: lets a client's upload hold memory only while it has data to encode.
//!
//! A fast upload runs the whole pipeline, and takes turns with the requests that wait. A slow one gives its memory back when
//! that is scarce. It then collects each stripe in a spool file, and takes a short turn to write it. An upload never waits
//! for a turn while it has one, so uploads cannot deadlock.
use super::spool::{Spool, SpoolDirectories};
use super::stripes::{StripeReader, UNPROVEN_BYTES};
use super::{BlobWriter, Hashes};
use crate::Error;
use bytes::Bytes;
use futures::future::BoxFuture;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long an upload may wait for the rest of a stripe while other requests wait for memory.
const STRIPE_WAIT_WHILE_CONTENDED: Duration = Duration::from_millis(100);
/// How long an upload may wait for the rest of a stripe while memory is scarce but no request waits for it. An upload
/// that takes longer counts as slow.
const STRIPE_WAIT_WHILE_SCARCE: Duration = Duration::from_millis(500);
/// How long a fast upload keeps its memory reservation while other requests wait.
const TIME_SLICE: Duration = Duration::from_millis(500);
/// How long a new upload waits for a turn before it begins to spool. This keeps a burst of slow clients out of the queue.
const FIRST_WAIT_MAX: Duration = Duration::from_secs(1);

/// What an upload reserves memory for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// Receiving, encoding and writing stripes at the same time.
    Pipeline,
    /// Encoding and writing one stripe that has already arrived.
    Stripe,
}

/// How much other requests need the memory that a transfer holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pressure {
    Ample,
    Scarce,
    /// Requests are waiting.
    Exhausted,
}

/// The memory budget, as the uploads of one connection see it.
pub trait UploadMemory: Send + Sync {
    /// Returns whether the body that is about to be stored is a large one from the client. If so, the caller must take turns.
    fn claim_upload(&self) -> bool;
    /// Waits for a turn. It lasts until [`end_turn`](Self::end_turn) or the end of the request.
    fn begin_turn(&self, turn: Turn) -> BoxFuture<'_, io::Result<()>>;
    fn end_turn(&self);
    /// Notes that the upload has stopped reading, so that the time until it reads again is no stall of its client.
    fn pause_reading(&self);
    fn pressure(&self) -> Pressure;
    fn spools(&self) -> Arc<SpoolDirectories>;
}

tokio::task_local! {
    static MEMORY: Arc<dyn UploadMemory>;
}

/// Runs a connection whose uploads take their memory from `memory`.
pub fn with_upload_memory<F: Future>(memory: Arc<dyn UploadMemory>, connection: F) -> impl Future<Output = F::Output> {
    MEMORY.scope(memory, connection)
}

pub(super) struct UploadTurns {
    memory: Arc<dyn UploadMemory>,
    /// The current turn, and when it began.
    held: Option<(Turn, Instant)>,
}

impl UploadTurns {
    /// Returns the memory scheduling for the current request, or `None` unless it is about to store a large body from
    /// its client.
    pub(super) fn for_current_upload() -> Option<UploadTurns> {
        let memory = MEMORY.try_with(|memory| memory.claim_upload().then(|| memory.clone())).ok()??;
        Some(UploadTurns { memory, held: None })
    }

    pub(super) fn first<'a>(&'a mut self, reader: &'a mut StripeReader) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(async move {
            if !reader.proves_large().await? {
                return reader.gather().await;
            }
            let begun = timeout(FIRST_WAIT_MAX, self.begin(Turn::Pipeline)).await;
            if begun.ok().transpose()?.is_none() {
                self.end();
            } else if self.arrives_in_time(reader).await? {
                return reader.gather().await;
            }
            self.spool_stripe(reader).await
        })
    }

    /// Writes `stripe`, and returns the one after it.
    pub(super) fn next<'a>(
        &'a mut self,
        reader: &'a mut StripeReader,
        writer: &'a mut BlobWriter<'_>,
        hashes: Hashes,
        stripe: Bytes,
    ) -> BoxFuture<'a, Result<(Bytes, Hashes), Error>> {
        Box::pin(async move {
            if reader.has_all() {
                let hashes = writer.write_stripe(hashes, stripe).await?;
                return Ok((reader.gather().await?, hashes));
            }
            let Some((Turn::Pipeline, since)) = self.held else {
                let hashes = writer.write_stripe(hashes, stripe).await?;
                writer.flush().await?;
                return Ok((self.spool_stripe(reader).await?, hashes));
            };
            let is_over = since.elapsed() >= TIME_SLICE && self.memory.pressure() == Pressure::Exhausted;
            let hashes = if is_over && writer.has_files() {
                let hashes = writer.write_stripe(hashes, stripe).await?;
                writer.flush().await?;
                self.end();
                self.begin(Turn::Pipeline).await?;
                hashes
            } else {
                let want = reader.stripe_bytes;
                let mut writing = pin!(writer.write_stripe(hashes, stripe));
                tokio::select! {
                    biased;
                    hashes = &mut writing => hashes?,
                    collected = reader.collect(want) => {
                        collected?;
                        writing.await?
                    }
                }
            };
            if self.arrives_in_time(reader).await? {
                return Ok((reader.gather().await?, hashes));
            }
            writer.flush().await?;
            Ok((self.spool_stripe(reader).await?, hashes))
        })
    }

    async fn begin(&mut self, turn: Turn) -> Result<(), Error> {
        if self.held.is_none() {
            self.memory.begin_turn(turn).await.map_err(Error::Body)?;
            self.held = Some((turn, Instant::now()));
        }
        Ok(())
    }

    fn end(&mut self) {
        self.held = None;
        self.memory.end_turn();
    }

    /// Collects a stripe in memory. Returns `false` if the upload must give way before the stripe is complete.
    async fn arrives_in_time(&self, reader: &mut StripeReader) -> Result<bool, Error> {
        let want = reader.stripe_bytes;
        let since = Instant::now();
        loop {
            if let Ok(collected) = timeout(STRIPE_WAIT_WHILE_CONTENDED, reader.collect(want)).await {
                return collected.map(|()| true);
            }
            match self.memory.pressure() {
                Pressure::Exhausted => break,
                Pressure::Scarce if since.elapsed() >= STRIPE_WAIT_WHILE_SCARCE => break,
                Pressure::Scarce | Pressure::Ample => {}
            }
        }
        self.memory.pause_reading();
        Ok(false)
    }

    /// Collects a stripe in a spool file, and returns it once the upload has a turn again. If the file cannot be written,
    /// the rest of the stripe is collected in memory.
    async fn spool_stripe(&mut self, reader: &mut StripeReader) -> Result<Bytes, Error> {
        let mut spool = Spool::new(self.memory.spools());
        let mut lacking = reader.stripe_bytes;
        let mut waited = Duration::ZERO;
        while reader.collected.len() < lacking && !reader.has_all() && spool.append(&reader.collected).await.is_ok() {
            lacking -= std::mem::take(&mut reader.collected).len();
            self.end();
            let since = Instant::now();
            reader.collect(lacking.min(UNPROVEN_BYTES)).await?;
            waited += since.elapsed();
        }
        self.begin(if waited < STRIPE_WAIT_WHILE_SCARCE { Turn::Pipeline } else { Turn::Stripe }).await?;
        let spooled = spool.read(reader.collected.len()).await;
        let mut stripe =
            spooled.map_err(|error| Error::unavailable(format!("cannot read the upload's spool file: {error}")))?;
        stripe.extend_from_slice(&reader.collected);
        reader.collected = Bytes::from(stripe).into();
        reader.gather().await
    }
}
