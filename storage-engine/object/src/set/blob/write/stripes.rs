//! [`StripeReader`]: collects a body into stripes, and checks its length.
use crate::{Body, Error};
use bytes::{Bytes, BytesMut};
use futures::stream::{Fuse, StreamExt};
use std::io;

/// The most memory that is allocated for a body until its client has sent more than this, whatever size it has
/// announced.
pub(super) const UNPROVEN_BYTES: usize = 32 << 10;

pub(in crate::set::blob) struct StripeReader {
    body: Fuse<Body>,
    /// The part of the next stripe that has been collected.
    pub(super) collected: BytesMut,
    /// The bytes that were received beyond those in `collected`.
    rest: Bytes,
    pub(super) received: u64,
    size_bytes: Option<u64>,
    /// Bytes of a full stripe.
    pub(super) stripe_bytes: usize,
}

impl StripeReader {
    pub(in crate::set::blob) fn new(body: Body, size_bytes: Option<u64>, stripe_bytes: usize) -> Self {
        let (collected, rest) = Default::default();
        StripeReader { body: body.fuse(), collected, rest, received: 0, size_bytes, stripe_bytes }
    }

    /// Whether the client has sent the whole body.
    pub(super) fn has_all(&self) -> bool {
        self.body.is_done() || self.size_bytes == Some(self.received)
    }

    /// Returns the next stripe. It is shorter only at the clean end, and empty after it.
    pub(in crate::set::blob) async fn gather(&mut self) -> Result<Bytes, Error> {
        if self.collected.is_empty() {
            if self.rest.is_empty() {
                self.receive().await?;
            }
            if self.rest.len() >= self.stripe_bytes {
                return Ok(self.rest.split_to(self.stripe_bytes));
            }
        }
        self.collect(self.stripe_bytes).await?;
        Ok(std::mem::take(&mut self.collected).freeze())
    }

    /// Waits until `want` bytes are collected or the body has ended. No bytes are lost if the future is dropped.
    pub(super) async fn collect(&mut self, want: usize) -> Result<(), Error> {
        loop {
            let lacking = want.saturating_sub(self.collected.len());
            let take = self.rest.len().min(lacking);
            if self.collected.capacity() - self.collected.len() < take {
                let space = self.bytes_to_allocate(lacking).max(take);
                self.collected.reserve(space);
            }
            self.collected.extend_from_slice(&self.rest.split_to(take));
            if take == lacking || !self.receive().await? {
                return Ok(());
            }
        }
    }

    /// Waits until more than [`UNPROVEN_BYTES`] have arrived. Returns `false` if the body ends before that.
    pub(super) async fn proves_large(&mut self) -> Result<bool, Error> {
        while self.received <= UNPROVEN_BYTES as u64 {
            self.collected.extend_from_slice(&std::mem::take(&mut self.rest));
            if !self.receive().await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Receives the next chunk into `rest`, which must be empty. Returns `false` at the end of the body.
    async fn receive(&mut self) -> Result<bool, Error> {
        let Some(chunk) = self.body.next().await else {
            let Some(size) = self.size_bytes.filter(|size| self.received < *size) else { return Ok(false) };
            let why = format!("the body ended after {} of {size} bytes", self.received);
            return Err(Error::Body(io::Error::new(io::ErrorKind::UnexpectedEof, why)));
        };
        self.rest = chunk.map_err(Error::Body)?;
        self.received += self.rest.len() as u64;
        if self.size_bytes.is_some_and(|size| self.received > size) {
            return Err(Error::BadDigest("Content-Length".into()));
        }
        Ok(true)
    }

    /// The space to allocate: the bytes that the client has announced, at most `want`.
    fn bytes_to_allocate(&self, want: usize) -> usize {
        let left = self.size_bytes.map_or(u64::MAX, |size| size.saturating_sub(self.received) + self.rest.len() as u64);
        let want = if self.received <= UNPROVEN_BYTES as u64 { want.min(UNPROVEN_BYTES) } else { want };
        usize::try_from(left).unwrap_or(want).min(want)
    }
}
