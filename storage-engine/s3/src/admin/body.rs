//! [`AdminBody`]: reads the body of an admin request within the memory budget.
use super::JsonLimit;
use crate::server::budget::{self, Need, SMALL_BYTES};
use bytes::Bytes;
use futures::TryStreamExt;
use hyper::HeaderMap;
use hyper::header::CONTENT_LENGTH;
use s3s::Body;

/// The connection's allowance covers a body up to this size, so that revoking a key never waits for memory.
const UNRESERVED_BYTES_MAX: usize = 256;

/// The unread body of an admin request.
pub struct AdminBody {
    /// The bytes that [`Self::peek`] has already read from the start of the body.
    start: Vec<u8>,
    /// The unread rest of the body, or `None` once the body has ended.
    rest: Option<Body>,
    stated_bytes: Option<usize>,
}

/// Why the body of an admin request cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error("the request body is larger than {0} bytes")]
    TooLarge(usize),
    #[error("the request body is incomplete or does not match x-amz-content-sha256")]
    Invalid,
}

impl AdminBody {
    pub(super) fn new(body: Body, headers: &HeaderMap) -> AdminBody {
        let stated_bytes = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        AdminBody { start: Vec::new(), rest: Some(body), stated_bytes }
    }

    /// Returns up to `bytes` from the start of the body. They are not verified yet.
    ///
    /// # Errors
    /// [`BodyError::Invalid`].
    pub async fn peek(&mut self, bytes: usize) -> Result<&[u8], BodyError> {
        while self.start.len() < bytes
            && let Some(rest) = &mut self.rest
        {
            match rest.try_next().await.map_err(|_| BodyError::Invalid)? {
                Some(chunk) => self.start.extend_from_slice(&chunk),
                None => self.rest = None,
            }
        }
        Ok(&self.start[..bytes.min(self.start.len())])
    }

    /// Reads a body that holds one [`JsonLimit::Document`], like [`Self::read_as`].
    ///
    /// # Errors
    /// [`BodyError`].
    pub async fn read(self, bytes_max: usize) -> Result<Bytes, BodyError> {
        self.read_as(JsonLimit::Document, bytes_max).await
    }

    /// Reserves the memory to parse the body, reads it, and verifies it against the signed hash. The body may be encrypted,
    /// so it is the caller who must apply [`JsonLimit::check`].
    ///
    /// # Errors
    /// [`BodyError`]. If no memory became free, the client gets `SlowDown` in place of the route's response.
    pub async fn read_as(mut self, limit: JsonLimit, bytes_max: usize) -> Result<Bytes, BodyError> {
        if self.stated_bytes.is_some_and(|bytes| bytes > bytes_max) {
            return Err(BodyError::TooLarge(bytes_max));
        }
        // A small body is read first, so that sending it slowly holds no reservation.
        let small_bytes = bytes_max.min(SMALL_BYTES as usize);
        if self.stated_bytes.is_none_or(|bytes| bytes <= small_bytes) {
            self.peek(small_bytes + 1).await?;
        }
        let size_bytes = if self.rest.is_some() { self.stated_bytes.unwrap_or(bytes_max) } else { self.start.len() };
        if size_bytes > UNRESERVED_BYTES_MAX {
            budget::reserve_anew(Need::parsing(limit.request_bytes(size_bytes)))
                .await
                .map_err(|_| BodyError::Invalid)?;
        }
        let allowed_bytes = size_bytes.min(bytes_max);
        if self.peek(allowed_bytes.saturating_add(1)).await?.len() > allowed_bytes {
            return Err(BodyError::TooLarge(bytes_max));
        }
        Ok(self.start.into())
    }
}
