//! [`BudgetedBody`]: holds a request body back until the memory budget covers it.
//!
//! The first [`SMALL_BYTES`] of a body need no memory reservation. This covers small bodies, and the fields of an upload
//! form, which must be read before their signature can be checked. Object data takes turns instead, so only the chunk that
//! `s3s` buffers is reserved here.
use super::chunks::{ChunkSplitter, PIECE_BYTES};
use crate::error::NoMemory;
use crate::server::budget::{Account, Need, SMALL_BYTES};
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// The reservation of an upload includes a signed chunk up to this size.
const CHUNK_INCLUDED_BYTES: u64 = 128 << 10;

type Reserving = Pin<Box<dyn Future<Output = Result<(), NoMemory>> + Send + Sync>>;

pub(super) struct BudgetedBody<B> {
    body: B,
    /// The state of the body's memory reservation, or `None` for a small body and outside the listener.
    meter: Option<Box<Meter>>,
}

struct Meter {
    account: Arc<Account>,
    /// The Content-Length, or `u64::MAX` if there is none.
    size_bytes: u64,
    passed_bytes: u64,
    splitter: Option<ChunkSplitter>,
    /// The bytes that are held back until the memory reservation is granted.
    held_back: Option<(Bytes, Reserving)>,
}

impl<B: Body> BudgetedBody<B> {
    pub(super) fn new(body: B, account: Option<&Arc<Account>>) -> Self {
        let size_bytes = body.size_hint().upper().unwrap_or(u64::MAX);
        let meter = account.filter(|_| size_bytes > SMALL_BYTES).map(|account| {
            account.expect_body(size_bytes);
            let splitter = account.is_chunked().then(ChunkSplitter::new);
            Box::new(Meter { account: account.clone(), size_bytes, passed_bytes: 0, splitter, held_back: None })
        });
        BudgetedBody { body, meter }
    }
}

impl Meter {
    /// Returns the bytes if the request's reservation covers them, and otherwise holds them back and asks for more.
    fn admit(&mut self, bytes: Bytes) -> io::Result<Option<Bytes>> {
        let chunk_bytes =
            self.splitter.as_ref().map_or(0, |splitter| splitter.largest_signed_bytes.min(self.size_bytes));
        let chunk_bytes_max = self.account.signed_chunk_bytes_max();
        if chunk_bytes > chunk_bytes_max {
            // `body::classify` recognises the error by the word `TooLarge`.
            let why = format!(
                "ChunkTooLarge: a signed chunk has {chunk_bytes} bytes, but this store buffers at most {chunk_bytes_max}; \
                 send smaller chunks"
            );
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }
        self.passed_bytes += bytes.len() as u64;
        let need = if !self.account.takes_turns() || chunk_bytes > CHUNK_INCLUDED_BYTES {
            self.account.upload(self.size_bytes).plus(chunk_bytes.saturating_sub(CHUNK_INCLUDED_BYTES))
        } else if self.splitter.is_some() {
            Need::lasting(chunk_bytes.max(PIECE_BYTES))
        } else {
            return Ok(Some(bytes));
        };
        if self.passed_bytes <= SMALL_BYTES || self.account.covers(need) {
            return Ok(Some(bytes));
        }
        // A larger chunk begins, so the previous one has been passed on.
        if !self.account.covers(self.account.upload(self.size_bytes)) {
            self.account.release_all_but_turn();
        }
        self.held_back = Some((bytes, Box::pin(self.account.clone().reserve(need))));
        Ok(None)
    }
}

impl<B: Body<Data = Bytes, Error = io::Error> + Unpin> Body for BudgetedBody<B> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let BudgetedBody { body, meter } = self.get_mut();
        let Some(meter) = meter else { return Pin::new(body).poll_frame(context) };
        loop {
            if let Some((bytes, reserving)) = &mut meter.held_back {
                let reserved = ready!(reserving.as_mut().poll(context));
                let frame = Frame::data(std::mem::take(bytes));
                meter.held_back = None;
                return Poll::Ready(Some(reserved.map(|()| frame).map_err(io::Error::from)));
            }
            let split = meter.splitter.as_mut().map(ChunkSplitter::take).transpose()?.flatten();
            let bytes = match split {
                Some(bytes) => bytes,
                None => {
                    let Some(frame) = ready!(Pin::new(&mut *body).poll_frame(context)) else {
                        return Poll::Ready(None);
                    };
                    match (frame?.into_data(), &mut meter.splitter) {
                        (Err(trailers), _) => return Poll::Ready(Some(Ok(trailers))),
                        (Ok(bytes), None) => bytes,
                        (Ok(bytes), Some(splitter)) => {
                            splitter.push(bytes);
                            continue;
                        }
                    }
                }
            };
            if let Some(bytes) = meter.admit(bytes)? {
                return Poll::Ready(Some(Ok(Frame::data(bytes))));
            }
        }
    }
    fn is_end_stream(&self) -> bool {
        let is_drained =
            |meter: &Meter| meter.held_back.is_none() && meter.splitter.as_ref().is_none_or(ChunkSplitter::is_empty);
        self.meter.as_deref().is_none_or(is_drained) && self.body.is_end_stream()
    }
    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
