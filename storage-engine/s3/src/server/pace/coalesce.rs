//! [`CoalescedBody`]: joins the frames of a body that arrives in many tiny packets.
//!
//! Each frame keeps one of hyper's read buffers alive, at least 8 KiB. XML bodies and aws-chunked chunks are collected in
//! memory. Without joining, a client that sends one byte per packet would therefore tie up 8 KiB per byte.
use bytes::{Bytes, BytesMut};
use hyper::body::{Body, Frame, SizeHint};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

/// Frames below this size are copied together until they reach it.
const FRAME_BYTES_MIN: usize = 8 << 10;
/// This many small frames pass unchanged, so that a small body is neither copied nor delayed.
const SMALL_FRAMES_FREE: u8 = 4;

pub(super) struct CoalescedBody<B> {
    body: B,
    small_frames: u8,
    gathered: BytesMut,
    /// The frame or error that follows the gathered bytes. The inner `None` is the end of the body.
    next: Option<Option<io::Result<Frame<Bytes>>>>,
}

impl<B> CoalescedBody<B> {
    pub(super) fn new(body: B) -> Self {
        CoalescedBody { body, small_frames: 0, gathered: BytesMut::new(), next: None }
    }

    fn take_gathered(&mut self) -> Option<io::Result<Frame<Bytes>>> {
        Some(Ok(Frame::data(std::mem::take(&mut self.gathered).freeze())))
    }
}

impl<B: Body<Data = Bytes, Error = io::Error> + Unpin> Body for CoalescedBody<B> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        if let Some(next) = this.next.take() {
            return Poll::Ready(next);
        }
        loop {
            let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
            let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
            match data.filter(|data| data.len() < FRAME_BYTES_MIN) {
                Some(_) if this.small_frames < SMALL_FRAMES_FREE => {
                    this.small_frames += 1;
                    return Poll::Ready(frame);
                }
                Some(data) => this.gathered.extend_from_slice(data),
                None if this.gathered.is_empty() => return Poll::Ready(frame),
                None => {
                    this.next = Some(frame);
                    return Poll::Ready(this.take_gathered());
                }
            }
            if this.gathered.len() >= FRAME_BYTES_MIN {
                return Poll::Ready(this.take_gathered());
            }
        }
    }
    fn is_end_stream(&self) -> bool {
        self.gathered.is_empty() && self.next.is_none() && self.body.is_end_stream()
    }
    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{TryStreamExt, stream};
    use http_body_util::{BodyExt, StreamBody};

    #[tokio::test]
    async fn single_bytes_are_joined_and_keep_their_order() {
        let bytes: Vec<u8> = (0..40_000u32).map(|at| (at % 251) as u8).collect();
        let pieces = bytes[..20_000].chunks(1).chain([&bytes[20_000..39_990]]).chain(bytes[39_990..].chunks(1));
        let frames: Vec<_> = pieces.map(|piece| Ok(Frame::data(Bytes::copy_from_slice(piece)))).collect();
        let body = CoalescedBody::new(StreamBody::new(stream::iter(frames)));
        let joined: Vec<Bytes> = body.into_data_stream().try_collect().await.unwrap();
        assert_eq!((joined.len(), joined.concat()), (9, bytes));
    }
}
