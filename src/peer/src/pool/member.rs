//! Runs one member connection of a pool: writes the segments that the scheduler gives it, and acknowledges those that arrive.
use super::record::{self, Record, violation};
use super::{BUSY_SEGMENT_BYTES, Member, MemberId, Pool, Segment, Status, wake};
use bytes::{Buf, Bytes};
use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;

/// A connection's place in a pool. Dropping it hands the connection's segments to the other members.
struct Membership {
    pool: Pool,
    id: MemberId,
}

impl Pool {
    /// Adds an authenticated connection. The returned future runs it until it fails or is no longer needed.
    pub fn add<S>(&self, stream: S) -> impl Future<Output = ()> + Send + use<S>
    where
        S: AsyncRead + AsyncWrite + Send,
    {
        let stop = self.0.closed.child_token();
        let mut state = self.state();
        state.last_member += 1;
        let id = state.last_member;
        state.members.insert(id, Member::new(stop.clone()));
        state.scheduler.add_member(id);
        let membership = Membership { pool: self.clone(), id };
        async move {
            let (reading, writing) = tokio::io::split(stream);
            let ended = tokio::select! {
                biased;
                ended = membership.read(reading) => ended,
                ended = membership.write(writing) => ended,
                () = stop.cancelled() => Ok(()),
            };
            match ended {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    tracing::warn!(%error, "Closed a pooled peer connection that carried invalid data.");
                }
                Err(error) => tracing::debug!(%error, "A pooled peer connection closed."),
                Ok(()) => {}
            }
        }
    }
}

impl Membership {
    async fn read(&self, mut stream: impl AsyncRead + Unpin) -> io::Result<()> {
        loop {
            match record::read(&mut stream).await? {
                Record::Ack { segments, status } => self.on_ack(segments, status)?,
                Record::Segment(segment) => {
                    self.pool.receive_room().await;
                    self.on_segment(segment)?;
                }
            }
        }
    }

    fn on_ack(&self, segments: u32, status: Status) -> io::Result<()> {
        let now = Instant::now();
        let mut state = self.pool.state();
        for _ in 0..segments {
            let bytes = state.scheduler.acknowledge(self.id, now);
            if bytes.ok_or_else(|| violation("a segment was acknowledged but not sent"))? >= BUSY_SEGMENT_BYTES {
                state.busy_at = Some(now);
            }
        }
        state.set_remote(status);
        state.member(self.id).heard_at = now;
        state.wake_a_member(self.id);
        if state.scheduler.is_drained() {
            wake(&mut state.writer);
        }
        Ok(())
    }

    fn on_segment(&self, segment: Segment) -> io::Result<()> {
        let now = Instant::now();
        let mut state = self.pool.state();
        if segment.bytes.len() >= BUSY_SEGMENT_BYTES {
            state.busy_at = Some(now);
        }
        if !state.reorder.insert(segment) {
            return Err(violation("a segment is too far ahead"));
        }
        if state.reorder.is_readable() {
            wake(&mut state.reader);
        }
        let member = state.member(self.id);
        member.heard_at = now;
        member.ack_due = Some(member.ack_due.unwrap_or(0).saturating_add(1));
        wake(&mut member.idle_writer);
        Ok(())
    }

    async fn write(&self, mut stream: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut headers = Vec::new();
        loop {
            let data = poll_fn(|cx| self.poll_records(cx, &mut headers)).await;
            stream.write_all_buf(&mut Buf::chain(&headers[..], data)).await?;
            stream.flush().await?;
            headers.clear();
        }
    }

    /// Waits for something to send. Puts the records' headers into `headers`, and returns the data that follows them.
    fn poll_records(&self, cx: &Context<'_>, headers: &mut Vec<u8>) -> Poll<Bytes> {
        let now = Instant::now();
        let mut state = self.pool.state();
        let segment = if state.member(self.id).is_retired { None } else { state.scheduler.take(self.id, now) };
        let status = state.local_status();
        let member = state.member(self.id);
        // The status accompanies every segment, so that the other end has a current one.
        let ack = member.ack_due.take().or(segment.as_ref().map(|_| 0));
        member.idle_writer = ack.is_none().then(|| cx.waker().clone());
        let Some(segments) = ack else { return Poll::Pending };
        member.wrote_at = now;
        record::put_ack(headers, segments, status);
        let Some(segment) = segment else { return Poll::Ready(Bytes::new()) };
        record::put_segment_header(headers, &segment);
        state.last_sender = self.id;
        state.wake_next_member();
        if state.scheduler.is_writable() {
            wake(&mut state.writer);
        }
        Poll::Ready(segment.bytes)
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        let mut state = self.pool.state();
        state.members.remove(&self.id);
        state.scheduler.remove_member(self.id);
        state.wake_next_member();
        if state.members.is_empty() {
            drop(state);
            self.pool.close();
        }
    }
}
