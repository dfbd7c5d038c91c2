//! [`paced_body`]: the limits on every request body, between the connection and s3s.
//!
//! This file limits how slowly a body may arrive. Only time spent waiting for the client counts, not time spent on the drives
//! or waiting for memory. `coalesce` joins tiny frames, `chunks` splits large aws-chunked chunks, and `budgeted` reserves
//! memory for the body.
mod budgeted;
mod chunks;
mod coalesce;

use super::budget::Account;
use budgeted::BudgetedBody;
use bytes::Bytes;
use coalesce::CoalescedBody;
use hyper::body::{Body, Frame, SizeHint};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

/// The minimum rate at which a request body must arrive.
#[derive(Clone, Copy, Debug)]
pub struct PaceLimit {
    /// The waiting time that is allowed regardless of how much data has arrived.
    pub grace: Duration,
    /// The minimum rate after the grace period: each time this many bytes arrive, the client gets one more second.
    pub bytes_per_second: u64,
    /// Longest wait for the next byte, however much has arrived.
    pub silence_max: Duration,
}

/// The minimum rate for request bodies: 1 KiB/s after the first 30 s, and no pause longer than a minute. Any working
/// connection is faster.
pub const PACE_LIMIT: PaceLimit =
    PaceLimit { grace: Duration::from_secs(30), bytes_per_second: 1024, silence_max: Duration::from_mins(1) };

/// The bytes of a request body that have arrived so far, and the time spent waiting for them.
#[derive(Clone, Copy, Debug, Default)]
struct PaceSoFar {
    waited: Duration,
    received: u64,
}

impl PaceSoFar {
    /// How long the next byte may take.
    fn timeout(&self, floor: &PaceLimit) -> Duration {
        let earned = Duration::from_secs(self.received / floor.bytes_per_second.max(1));
        (floor.grace + earned).saturating_sub(self.waited).min(floor.silence_max)
    }
}

/// A flag that says whether a request body was read to its end without error. It stays readable after the body is dropped.
pub struct BodyEnd(Arc<AtomicBool>);

impl BodyEnd {
    pub fn was_seen(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Wraps a request body so that it fails when it arrives too slowly, and stays within the memory budget. Call it in the task
/// of the body's connection, because it uses that task's memory account.
pub fn paced_body<B>(body: B, floor: PaceLimit) -> (impl Body<Data = Bytes, Error = io::Error> + Unpin, BodyEnd)
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
{
    let end = Arc::new(AtomicBool::new(body.is_end_stream()));
    let account = if body.is_end_stream() { None } else { Account::current() };
    let (pace, seen) = (PaceSoFar::default(), BodyEnd(end.clone()));
    let timed = TimedBody { body, account: account.clone(), floor, pace, waiting: None, alarm: None, end };
    (BudgetedBody::new(CoalescedBody::new(timed), account.as_ref()), seen)
}

/// Wraps the body of a request that is passed on to another node unchanged. It fails when it arrives too slowly. Call this in
/// the task of the body's connection.
pub fn forwarded_body(body: hyper::body::Incoming) -> impl Body<Data = Bytes, Error = io::Error> + Send + Unpin {
    let (pace, end) = Default::default();
    TimedBody { body, account: Account::current(), floor: PACE_LIMIT, pace, waiting: None, alarm: None, end }
}

/// A body that fails when it arrives too slowly, and reports its waits to its connection.
struct TimedBody<B> {
    body: B,
    account: Option<Arc<Account>>,
    floor: PaceLimit,
    pace: PaceSoFar,
    /// When the current wait for the client began.
    waiting: Option<Instant>,
    /// Created at the first wait; most bodies arrive with their head.
    alarm: Option<Pin<Box<Sleep>>>,
    end: Arc<AtomicBool>,
}

impl<B> TimedBody<B> {
    fn record_arrival(&mut self, bytes: usize) {
        if let Some(since) = self.waiting.take() {
            self.pace.waited += since.elapsed();
        }
        self.pace.received += bytes as u64;
        if let Some(account) = &self.account {
            account.activity.end_wait();
            account.activity.transferred(bytes);
        }
    }

    /// Ready when the client has taken too long.
    fn poll_alarm(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(account) = &self.account {
            account.activity.begin_wait();
        }
        if self.waiting.is_none() {
            let now = Instant::now();
            let deadline = now + self.pace.timeout(&self.floor);
            self.waiting = Some(now);
            match &mut self.alarm {
                Some(alarm) => alarm.as_mut().reset(deadline),
                None => self.alarm = Some(Box::pin(sleep_until(deadline))),
            }
        }
        match &mut self.alarm {
            Some(alarm) => alarm.as_mut().poll(context),
            None => Poll::Pending,
        }
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> Body for TimedBody<B> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) {
            let frame = frame.map(|f| f.map_err(io::Error::other));
            this.record_arrival(frame.as_ref().and_then(|f| f.as_ref().ok()?.data_ref().map(Bytes::len)).unwrap_or(0));
            if frame.is_none() || this.body.is_end_stream() {
                this.end.store(true, Ordering::Relaxed);
            }
            return Poll::Ready(frame);
        }
        ready!(this.poll_alarm(context));
        Poll::Ready(Some(Err(io::Error::new(io::ErrorKind::TimedOut, TOO_SLOW))))
    }
    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The error for a request body that is too slow. `body::classify` recognises it by its code.
pub const TOO_SLOW: &str = "BodyTooSlow: the request body arrived too slowly";

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{StreamExt, stream};
    use http_body_util::{BodyExt, StreamBody};

    #[test]
    fn bytes_earn_time_up_to_a_silence() {
        let floor = PACE_LIMIT;
        let timeout = |waited: u64, received: u64| {
            PaceSoFar { waited: Duration::from_secs(waited), received }.timeout(&floor).as_secs()
        };
        assert_eq!(timeout(0, 0), 30, "the grace");
        assert_eq!(timeout(29, 0), 1);
        assert_eq!(timeout(31, 0), 0, "nothing came");
        assert_eq!(timeout(40, 10 << 10), 0, "1 KiB/s exactly uses all it earned");
        assert_eq!(timeout(40, 15 << 10), 5);
        assert_eq!(timeout(0, 1 << 30), 60, "fast before is no excuse for silence");
    }

    #[tokio::test]
    async fn a_body_that_stops_ends_in_an_error_and_one_that_flows_passes() {
        let floor = PaceLimit {
            grace: Duration::from_millis(10),
            bytes_per_second: 1024,
            silence_max: Duration::from_millis(10),
        };
        let frame = || Ok::<_, io::Error>(Frame::data(Bytes::from_static(b"abc")));
        let (flows, end) = paced_body(StreamBody::new(stream::iter([frame(), frame()])), floor);
        assert!(!end.was_seen());
        assert_eq!(flows.collect().await.unwrap().to_bytes(), "abcabc");
        assert!(end.was_seen());
        let stops = StreamBody::new(stream::iter([frame()]).chain(stream::pending()));
        let (stops, end) = paced_body(stops, floor);
        let ended = stops.collect().await.unwrap_err();
        assert_eq!((ended.kind(), ended.to_string().as_str()), (io::ErrorKind::TimedOut, TOO_SLOW));
        assert!(!end.was_seen());
    }
}
