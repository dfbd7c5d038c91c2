//! Streams an object to a client, and holds memory only for the bytes that the client is about to take.
//!
//! Bytes that hyper has accepted cannot be taken back, and they keep their whole stripe in memory. Only downloads that fit
//! into half of the pool are therefore *uncopied*. All others, and those that prove slow, are *windowed*: hyper gets a copy
//! of one window at a time. A windowed download reads ahead during a turn, which it gives up if the client falls behind.
use super::budget::{Account, Need};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use std::io;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use storage_core::seal::block::{PLAIN_BYTES, SEALED_BYTES};
use storage_object::{Body, OpenedVersion, Pressure, UploadMemory};
use tokio::time::{Instant, timeout};

/// What a slow download keeps in memory: one checksummed block.
const WINDOW_BYTES: u64 = SEALED_BYTES as u64;
/// The number of windows that are read in the first turn, and in the longest one.
const TURN_WINDOWS_FIRST: u64 = 16;
const TURN_WINDOWS_MAX: u64 = 128;

/// How much longer a client may keep a download waiting. Taking bytes earns time, up to a limit.
#[derive(Clone, Copy)]
struct Patience {
    left: Duration,
    max: Duration,
}

impl Patience {
    /// The time allowed in an uncopied download, which requires a client to take at least 1 MiB/s.
    const UNCOPIED: Patience = Patience::per_mib(Duration::from_secs(1));
    /// The time allowed during a turn, which requires a client to take at least 10 MiB/s.
    const TURN: Patience = Patience::per_mib(Duration::from_millis(100));

    const fn per_mib(max: Duration) -> Patience {
        Patience { left: max, max }
    }

    fn record_wait(&mut self, waited: Duration, bytes: usize) {
        let earned = self.max.mul_f64(bytes as f64 / 1_048_576.0);
        self.left = (self.left + earned).saturating_sub(waited).min(self.max);
    }
}

pub(crate) struct Download {
    account: Arc<Account>,
    opened: OpenedVersion,
    /// The bytes that have not been passed on yet.
    range: Range<u64>,
    /// Set while the download is uncopied: its data, and the time and size of the last frame.
    uncopied: Option<(Body, Instant, usize)>,
    turn: Option<ReadAhead>,
    patience: Patience,
    /// The number of windows that the client has taken since it last fell behind. A turn reads half as many (slow start).
    streak: u64,
}

/// What a windowed download reads during one turn.
struct ReadAhead {
    body: Body,
    rest: Bytes,
    end: u64,
}

impl Download {
    /// Streams a range of a version on the drives. `is_uncopied` says that `account` has reserved [`Need::download`] for it.
    pub(crate) fn start(account: Arc<Account>, opened: &OpenedVersion, range: Range<u64>, is_uncopied: bool) -> Body {
        // In a burst of new downloads, most of what slow ones read ahead would be discarded.
        let is_burst = account.pressure() == Pressure::Exhausted;
        let download = Box::new(Download {
            account,
            opened: opened.clone(),
            uncopied: is_uncopied.then(|| (opened.read(range.clone()), Instant::now(), 0)),
            range,
            turn: None,
            patience: if is_uncopied { Patience::UNCOPIED } else { Patience::TURN },
            streak: if is_burst { TURN_WINDOWS_FIRST / 2 } else { 2 * TURN_WINDOWS_FIRST },
        });
        let pin = opened.pin_data();
        stream::try_unfold(download, Download::next_frame).inspect(move |_| _ = &pin).boxed()
    }

    async fn next_frame(mut self: Box<Self>) -> io::Result<Option<(Bytes, Box<Self>)>> {
        if self.range.is_empty() {
            return Ok(None);
        }
        let frame = match self.next_uncopied().await? {
            Some(frame) => frame,
            None => Box::pin(self.next_window()).await?,
        };
        self.range.start += frame.len() as u64;
        Ok(Some((frame, self)))
    }

    /// Returns `None` if the download is windowed, or has just become so.
    async fn next_uncopied(&mut self) -> io::Result<Option<Bytes>> {
        let Some((body, passed_at, passed_bytes)) = &mut self.uncopied else { return Ok(None) };
        self.patience.record_wait(passed_at.elapsed(), *passed_bytes);
        if !self.patience.left.is_zero() || self.account.pressure() == Pressure::Ample {
            let frame = body.try_next().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
            (*passed_at, *passed_bytes) = (Instant::now(), frame.len());
            return Ok(Some(frame));
        }
        self.uncopied = None;
        self.fall_behind();
        self.account.output.until_flushed().await;
        self.account.release();
        Ok(None)
    }

    async fn next_window(&mut self) -> io::Result<Bytes> {
        self.account.clone().reserve(Need::lasting(WINDOW_BYTES)).await?;
        let size = (self.end_of_windows(1) - self.range.start) as usize;
        self.wait_for_client(size).await?;
        let mut turn = match self.turn.take() {
            Some(turn) => turn,
            None => self.begin_turn().await?,
        };
        let mut window = BytesMut::with_capacity(size);
        while window.len() < size {
            if turn.rest.is_empty() {
                turn.rest = turn.body.try_next().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
            }
            let length = turn.rest.len().min(size - window.len());
            window.extend_from_slice(&turn.rest.split_to(length));
        }
        self.streak += 1;
        if turn.end > self.range.start + size as u64 {
            self.turn = Some(turn);
        } else {
            self.account.release_turn();
        }
        Ok(window.freeze())
    }

    /// Waits until the previous window is sent, and a bandwidth limit allows `size` more bytes.
    async fn wait_for_client(&mut self, size: usize) -> io::Result<()> {
        let account = self.account.clone();
        let mut ready = pin!(async {
            account.output.until_flushed().await;
            match account.throttle() {
                Some(throttle) => throttle.pass(size as u64).await,
                None => Ok(()),
            }
        });
        let since = Instant::now();
        if let Ok(passed) = timeout(self.patience.left, &mut ready).await {
            self.patience.record_wait(since.elapsed(), size);
            passed
        } else {
            self.fall_behind();
            ready.await
        }
    }

    fn fall_behind(&mut self) {
        self.turn = None;
        self.account.release_turn();
        self.streak = 0;
        self.patience = Patience::TURN;
    }

    async fn begin_turn(&mut self) -> io::Result<ReadAhead> {
        let end = self.end_of_windows((self.streak / 2).clamp(1, TURN_WINDOWS_MAX));
        // Even one window may have to be decoded from a whole stripe.
        let size = (end - self.range.start).max(TURN_WINDOWS_FIRST * WINDOW_BYTES / 2);
        let need = Need::download(size, self.opened.encryption().is_some());
        self.account.take_turn(need).await?;
        Ok(ReadAhead { body: self.opened.read(self.range.start..end), rest: Bytes::new(), end })
    }

    /// Returns where the next `count` windows end. They are aligned to the blocks, so that few blocks are read twice.
    fn end_of_windows(&self, count: u64) -> u64 {
        let block = if self.opened.encryption().is_some() { PLAIN_BYTES as u64 } else { WINDOW_BYTES };
        ((self.range.start / block + count) * block).min(self.range.end)
    }
}
