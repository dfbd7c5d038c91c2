//! Inactivity timeouts for S3 requests. Time counts from the last progress, so a slow network, a large body or a bandwidth
//! limit never aborts a request that is still transferring data.
use super::distance::Distance;
use aws_sdk_s3::primitives::SdkBody;
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

/// The inactivity timeout for a request without a body.
pub const ANSWER_MAX: Duration = Duration::from_secs(30);
/// The inactivity timeout for a request with a body. It is longer because data already passed to the operating system may
/// still be in transit on a slow, shared network link.
pub const BODY_MAX: Duration = Duration::from_mins(2);
/// The timeout for CompleteMultipartUpload, which can take several minutes according to the Amazon S3 API Reference.
pub const ASSEMBLY_MAX: Duration = Duration::from_mins(15);
/// The size of the chunks in which a body is passed to the connection. Each chunk counts as progress.
pub const PIECE_BYTES: usize = 64 << 10;
/// A connection's buffers take about this much of a request at once, which says nothing about the network's rate.
const BUFFERED_BYTES: u64 = 256 << 10;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Tracks when a request last made progress, for its inactivity timeout.
#[derive(Debug)]
pub struct Progress(Mutex<Moved>);

#[derive(Clone, Copy, Debug)]
struct Moved {
    at: Instant,
    /// Whether the connection is waiting for data from this site, which a bandwidth limit may delay.
    waits_for_us: bool,
}

impl Progress {
    pub fn begin() -> Arc<Progress> {
        Arc::new(Progress(Mutex::new(Moved { at: Instant::now(), waits_for_us: false })))
    }

    fn note(&self, waits_for_us: bool) {
        *self.0.lock() = Moved { at: Instant::now(), waits_for_us };
    }

    /// Returns the time at which the request times out unless it makes progress.
    fn deadline(&self, patience: Duration) -> Instant {
        let moved = *self.0.lock();
        if moved.waits_for_us { Instant::now() + patience } else { moved.at + patience }
    }

    /// Awaits a request's response. Returns `None` if the request makes no progress within the inactivity timeout.
    pub async fn watch<T>(&self, patience: Duration, request: impl Future<Output = T>) -> Option<T> {
        tokio::pin!(request);
        loop {
            let ends = self.deadline(patience);
            tokio::select! {
                answer = &mut request => return Some(answer),
                () = sleep_until(ends) => if self.deadline(patience) <= Instant::now() { return None },
            }
        }
    }
}

/// A request body that records its progress for the inactivity timeout.
pub struct Outgoing {
    body: Pin<Box<SdkBody>>,
    /// The unsent remainder of the body's last chunk.
    rest: Bytes,
    progress: Arc<Progress>,
    distance: Arc<Distance>,
    sent_bytes: u64,
}

impl Outgoing {
    pub(super) fn new(body: SdkBody, progress: Arc<Progress>, distance: Arc<Distance>) -> Outgoing {
        Outgoing { body: Box::pin(body), rest: Bytes::new(), progress, distance, sent_bytes: 0 }
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if self.rest.is_empty() {
            let polled = self.body.as_mut().poll_frame(cx);
            self.progress.note(polled.is_pending());
            match ready!(polled).transpose()?.map(Frame::into_data) {
                Some(Ok(bytes)) => self.rest = bytes,
                Some(Err(other)) => return Poll::Ready(Some(Ok(other))),
                None => return Poll::Ready(None),
            }
        }
        self.progress.note(false);
        let size = self.rest.len().min(PIECE_BYTES);
        self.sent_bytes += size as u64;
        if self.sent_bytes > BUFFERED_BYTES {
            self.distance.record_bytes(size);
        }
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(size)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        // The size is only requested before the first chunk.
        Body::size_hint(&*self.body)
    }
}

/// A response body that fails if no data arrives within the inactivity timeout.
pub struct Answer {
    body: Incoming,
    patience: Duration,
    timer: Pin<Box<Sleep>>,
    distance: Arc<Distance>,
}

impl Answer {
    pub(super) fn new(body: Incoming, patience: Duration, distance: Arc<Distance>) -> Answer {
        Answer { body, patience, timer: Box::pin(sleep(patience)), distance }
    }
}

impl Body for Answer {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            let next = Instant::now() + self.patience;
            self.timer.as_mut().reset(next);
            if let Some(Ok(frame)) = &frame {
                self.distance.record_bytes(frame.data_ref().map_or(0, Bytes::len));
            }
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        ready!(self.timer.as_mut().poll(cx));
        Poll::Ready(Some(Err(format!("the response stalled for {}s", self.patience.as_secs()).into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::{BodyExt, StreamBody};

    /// A connection that takes one piece in each `pause` and then answers.
    async fn take(mut body: Outgoing, pause: Duration) -> usize {
        let mut taken = 0;
        while let Some(frame) = body.frame().await {
            taken += frame.unwrap().into_data().unwrap().len();
            sleep(pause).await;
        }
        taken
    }

    #[tokio::test(start_paused = true)]
    async fn only_standing_still_ends_a_request() {
        let large = || SdkBody::from(vec![0; 100 * PIECE_BYTES]);
        let sent = async |body: SdkBody, pause| {
            let progress = Progress::begin();
            progress.watch(ANSWER_MAX, take(Outgoing::new(body, progress.clone(), Arc::default()), pause)).await
        };
        assert_eq!(sent(large(), ANSWER_MAX / 2).await, Some(100 * PIECE_BYTES), "25 minutes, and always moving");
        assert_eq!(sent(large(), ANSWER_MAX * 2).await, None);
        // A limit of this site lets a piece through every five minutes.
        let held_back = futures::stream::unfold(0, |n| async move {
            sleep(Duration::from_mins(5)).await;
            (n < 3).then_some((Ok::<_, std::io::Error>(Frame::data(Bytes::from_static(b"slow"))), n + 1))
        });
        let held_back = SdkBody::from_body_1_x(StreamBody::new(Box::pin(futures::StreamExt::fuse(held_back))));
        assert_eq!(sent(held_back, Duration::ZERO).await, Some(12));
    }
}
