//! Limits the objects that a link has opened in the local store and not yet handed to the peer's connection.
//!
//! A link's window must cover a long round trip, but only these few versions need memory here. The limit also keeps one link
//! from taking all of a connection's turns.
use futures::StreamExt;
use isthmus_peer::client::Priority;
use isthmus_peer::connection::INLINE_BYTES_MAX;
use std::sync::Arc;
use storage_object::Body;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The most streamed bodies of one priority that a link may have open.
const STREAMED_MAX: usize = 4;
/// The most bytes that a link may have open in bodies of one priority that are too small to be streamed.
const INLINE_BYTES: usize = 16 << 20;
/// The least size that a body is charged, so that another link's version never waits behind thousands of tiny ones.
const BYTES_MIN: u64 = 64 << 10;

pub(crate) struct OpenReads {
    streamed: [Arc<Semaphore>; 2],
    inline_bytes: [Arc<Semaphore>; 2],
}

impl Default for OpenReads {
    fn default() -> Self {
        let permits = |count| Arc::new(Semaphore::new(count));
        OpenReads { streamed: [STREAMED_MAX; 2].map(permits), inline_bytes: [INLINE_BYTES; 2].map(permits) }
    }
}

impl OpenReads {
    /// Waits until a body of `bytes` may be opened.
    pub async fn admit(&self, bytes: u64, priority: Priority) -> OwnedSemaphorePermit {
        let is_streamed = bytes > INLINE_BYTES_MAX;
        let (permits, count) =
            if is_streamed { (&self.streamed, 1) } else { (&self.inline_bytes, bytes.max(BYTES_MIN) as u32) };
        permits[priority as usize].clone().acquire_many_owned(count).await.expect("the semaphore is never closed")
    }
}

/// Returns a body that keeps `permit` until it is dropped.
pub(crate) fn with_permit(body: Body, permit: impl Send + 'static) -> Body {
    body.inspect(move |_| _ = &permit).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn only_a_few_hundred_empty_bodies_are_open_and_they_do_not_block_urgent_ones() {
        let reads = OpenReads::default();
        let open: Vec<_> = (0..1_000).map_while(|_| reads.admit(0, Priority::Bulk).now_or_never()).collect();
        assert_eq!(open.len(), 256);
        assert!(reads.admit(0, Priority::Urgent).now_or_never().is_some());
    }
}
