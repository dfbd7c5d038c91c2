//! [`TimeoutStream`]: an HTTP/1.1 connection that fails when its client is too slow to send a request head, stays idle, or
//! does not read its response.
//!
//! Reads have no timeout here while a handler runs, because the handler limits the time for the request body.
use super::Activity;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// How long a connection waits for its client.
#[derive(Clone, Copy, Debug)]
struct Timeouts {
    /// The timeout for a request head, from the start of the connection or the first byte of the head.
    head: Duration,
    /// The timeout between two requests, and for a client that reads nothing of its response.
    idle: Duration,
    /// How long a closing connection waits for the client to stop sending. TCP may discard the response if
    /// bytes are left unread.
    linger: Duration,
}

/// 10 s for a head is ample for any client. SDKs keep idle connections for some tens of seconds, and closing them
/// earlier costs a retry.
const TIMEOUTS: Timeouts =
    Timeouts { head: Duration::from_secs(10), idle: Duration::from_mins(1), linger: Duration::from_secs(2) };

/// The event that a connection's read timeout is waiting for.
#[derive(Clone, Copy, PartialEq)]
enum AwaitedEvent {
    Nothing,
    Idle,
    Head,
    End,
}

/// A stream that fails with `TimedOut` when its client keeps it waiting.
pub struct TimeoutStream<T> {
    io: T,
    limits: Timeouts,
    activity: Arc<Activity>,
    /// The value of [`Activity::turn`] at the last read. Once that has changed, the earlier read timeout no longer applies.
    turn: u64,
    wait: AwaitedEvent,
    read_alarm: Pin<Box<Sleep>>,
    /// Whether a write is waiting for the client to read.
    is_writing: bool,
    write_alarm: Pin<Box<Sleep>>,
}

impl<T> TimeoutStream<T> {
    /// Wraps a connection, and reports to `activity` when it waits for the client to read.
    pub fn new(io: T, activity: Arc<Activity>) -> Self {
        TimeoutStream::with_timeouts(io, TIMEOUTS, activity)
    }

    fn with_timeouts(io: T, limits: Timeouts, activity: Arc<Activity>) -> Self {
        let (read_alarm, write_alarm) = (Box::pin(sleep(limits.head)), Box::pin(sleep(limits.idle)));
        TimeoutStream {
            io,
            limits,
            activity,
            turn: 0,
            wait: AwaitedEvent::Head,
            read_alarm,
            is_writing: false,
            write_alarm,
        }
    }

    fn is_busy(&mut self) -> bool {
        let turn = self.activity.turn();
        if turn != self.turn {
            self.turn = turn;
            self.wait = AwaitedEvent::Nothing;
        }
        turn % 2 == 1
    }

    fn wait_for(&mut self, wait: AwaitedEvent, limit: Duration) {
        self.wait = wait;
        self.read_alarm.as_mut().reset(Instant::now() + limit);
    }

    /// Applies the write timeout to the result of a write: a pending write starts the timer, and a completed one clears it.
    fn apply_write_timeout(
        &mut self,
        context: &mut Context<'_>,
        done: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if let Poll::Ready(result) = &done {
            if std::mem::take(&mut self.is_writing) {
                self.activity.end_wait();
            }
            self.activity.transferred(*result.as_ref().unwrap_or(&0));
            if self.wait == AwaitedEvent::Idle {
                self.wait = AwaitedEvent::Nothing; // the idle time counts from the last byte of an answer
            }
            return done;
        }
        self.activity.begin_wait();
        if !self.is_writing {
            self.is_writing = true;
            self.write_alarm.as_mut().reset(Instant::now() + self.limits.idle);
        }
        self.write_alarm.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for TimeoutStream<T> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = into.filled().len();
        let done = Pin::new(&mut this.io).poll_read(context, into);
        if this.is_busy() {
            return done;
        }
        if done.is_ready() {
            // The first byte of a head starts the clock; later bytes do not extend it.
            if this.wait != AwaitedEvent::Head && into.filled().len() > before {
                this.wait_for(AwaitedEvent::Head, this.limits.head);
            }
            return done;
        }
        if this.wait == AwaitedEvent::Nothing {
            this.wait_for(AwaitedEvent::Idle, this.limits.idle);
        }
        this.read_alarm.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TimeoutStream<T> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let done = Pin::new(&mut this.io).poll_write(context, bytes);
        this.apply_write_timeout(context, done)
    }
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let done = Pin::new(&mut this.io).poll_write_vectored(context, bytes);
        this.apply_write_timeout(context, done)
    }
    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let mut done = Pin::new(&mut this.io).poll_flush(context);
        // TLS buffers what was written, so a flush can wait for the client too.
        if done.is_pending() || this.is_writing {
            done = this.apply_write_timeout(context, done.map_ok(|()| 0)).map_ok(drop);
        }
        ready!(done)?;
        this.activity.flushed();
        Poll::Ready(Ok(()))
    }
    /// Closes the sending side, then reads and drops what the client still sends until it stops.
    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.wait != AwaitedEvent::End {
            ready!(Pin::new(&mut this.io).poll_shutdown(context))?;
            this.wait_for(AwaitedEvent::End, this.limits.linger);
        }
        let mut nothing = [0; 4096];
        loop {
            let mut into = ReadBuf::new(&mut nothing);
            match Pin::new(&mut this.io).poll_read(context, &mut into) {
                Poll::Pending => return this.read_alarm.as_mut().poll(context).map(Ok),
                Poll::Ready(read) if read.is_err() || into.filled().is_empty() => return Poll::Ready(Ok(())),
                // A client that never stops sending gets no more time than a silent one.
                Poll::Ready(_) if this.read_alarm.is_elapsed() => return Poll::Ready(Ok(())),
                Poll::Ready(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    /// Short if the test waits for it to pass, else longer than the test.
    const SHORT: Duration = Duration::from_millis(20);
    const LONG: Duration = Duration::from_hours(1);

    fn stream(head: Duration, idle: Duration) -> (DuplexStream, TimeoutStream<DuplexStream>, Arc<Activity>) {
        let (client, server) = duplex(16);
        let busy = Arc::new(Activity::new(futures::future::AbortHandle::new_pair().0));
        (client, TimeoutStream::with_timeouts(server, Timeouts { head, idle, linger: SHORT }, busy.clone()), busy)
    }
    async fn read(server: &mut TimeoutStream<DuplexStream>) -> Result<usize, io::ErrorKind> {
        server.read(&mut [0; 16]).await.map_err(|e| e.kind())
    }

    #[tokio::test]
    async fn a_head_that_drips_is_not_waited_for() {
        let (mut client, mut server, _) = stream(SHORT, LONG);
        client.write_all(b"GET").await.unwrap();
        assert_eq!(read(&mut server).await, Ok(3));
        assert_eq!(read(&mut server).await, Err(io::ErrorKind::TimedOut));
    }

    #[tokio::test]
    async fn between_requests_the_idle_time_counts_and_a_new_head_has_its_own() {
        let (mut client, mut server, busy) = stream(LONG, SHORT);
        client.write_all(b"GET").await.unwrap();
        assert_eq!(read(&mut server).await, Ok(3));
        busy.begin_request();
        assert!(tokio::time::timeout(SHORT * 3, read(&mut server)).await.is_err(), "a request may take its time");
        busy.begin_response();
        assert_eq!(read(&mut server).await, Err(io::ErrorKind::TimedOut));
        client.write_all(b"G").await.unwrap();
        assert_eq!(read(&mut server).await, Ok(1));
        assert!(tokio::time::timeout(SHORT * 3, read(&mut server)).await.is_err(), "the head's time counts");
    }

    #[tokio::test]
    async fn a_long_request_leaves_no_alarm_behind() {
        let (mut client, mut server, busy) = stream(SHORT, LONG);
        client.write_all(b"GET").await.unwrap();
        assert_eq!(read(&mut server).await, Ok(3));
        busy.begin_request();
        busy.begin_response(); // nothing was read in between
        assert!(tokio::time::timeout(SHORT * 3, read(&mut server)).await.is_err(), "its head's time is past");
    }

    #[tokio::test]
    async fn what_a_client_still_sends_at_the_end_is_swallowed_for_a_while() {
        let (mut client, mut server, _) = stream(LONG, LONG);
        let sends = async {
            client.write_all(&[0; 64]).await.unwrap();
            drop(client);
        };
        let (ended, ()) = tokio::join!(server.shutdown(), sends);
        ended.unwrap();
        let (_silent, mut server, _) = stream(LONG, LONG);
        server.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_is_not_waited_for() {
        let (_client, mut server, _) = stream(LONG, SHORT);
        let written = server.write_all(&[0; 64]).await;
        assert_eq!(written.map_err(|e| e.kind()), Err(io::ErrorKind::TimedOut));
    }
}
