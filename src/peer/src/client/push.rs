//! Sends one version over a peer connection, subject to credit-based flow control. A small body is sent inline in the
//! Put frame, and a larger one in Data frames.
use super::meter::Stage;
use super::{Connection, Error, Priority, Shared, Waiter};
use crate::connection::{self, INLINE_BYTES_MAX, Outbox};
use crate::frame::{
    Compression, FRAME_BYTES_MAX, Frame, Message, Put, PutBody, as_streamed, credit_cost, on_stream, padding,
    with_room_for,
};
use crate::ordered::{self, Slot};
use crate::{Ack, Extension, MaySend, OnSent, Outgoing, Portion};
use bytes::{Bytes, BytesMut};
use futures::{FutureExt, StreamExt};
use isthmus_link::planted::{self, Planted};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage_protocol::Body;
use storage_protocol::coordination::WritePreconditions;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;

/// The least that a version counts against the bytes that are read ahead, which also limits the number of small ones.
const READ_AHEAD_COST_MIN: usize = 16 << 10;
/// The least data of a frame that is sent before it is full, because a bandwidth limit holds back the rest.
const PARTIAL_FRAME_BYTES_MIN: usize = 32 << 10;

/// What the frames of one version have in common.
struct Transfer {
    may_send: MaySend,
    priority: Priority,
    compression: Compression,
    on_sent: Option<OnSent>,
}

impl Transfer {
    fn is_bandwidth_limited(&self) -> bool {
        self.on_sent.as_ref().is_some_and(|link| link.is_limited())
    }
}

impl Connection {
    /// Sends one version and waits for the peer's answer; many may be in flight at once.
    ///
    /// A body of up to 1 MiB is read completely before anything is sent. If the future is dropped, the peer may or
    /// may not have the version, and other pushes continue.
    ///
    /// # Errors
    /// [`Error::PeerGone`], [`Error::Body`], [`Error::TooLarge`], [`Error::NotOwned`].
    pub async fn push(&self, outgoing: Outgoing) -> Result<Ack, Error> {
        self.push_in(outgoing, None, Priority::Urgent).await
    }

    /// Sends one version like [`Connection::push`], with a priority. With a slot, the acknowledgement only means that it is staged.
    pub async fn push_in(&self, outgoing: Outgoing, slot: Option<Slot>, priority: Priority) -> Result<Ack, Error> {
        if slot.is_some() && !self.publishes() {
            return Ok(crate::cannot_stage());
        }
        self.send_put(outgoing, None, slot, priority).await
    }

    /// Sends a conditional write for the peer to decide. The answer is [`Ack::Decided`], unless the peer refuses the write.
    ///
    /// # Errors
    /// As [`Connection::push`].
    pub async fn propose(&self, outgoing: Outgoing, terms: WritePreconditions) -> Result<Ack, Error> {
        self.send_put(outgoing, Some(terms), None, Priority::Urgent).await
    }

    /// Queues `bytes` that the peer discards, on the path of bulk data, to measure the link.
    ///
    /// # Errors
    /// [`Error::PeerGone`], [`Error::TooLarge`].
    pub async fn send_padding(&self, bytes: usize) -> Result<(), Error> {
        let frame = padding(bytes).map_err(|_| Error::TooLarge { bytes })?;
        let session = self.shared.path(Priority::Bulk, u64::MAX).await.session;
        let may_send = Arc::new(|| true);
        let transfer = Transfer { may_send, priority: Priority::Bulk, compression: Compression::Never, on_sent: None };
        let (frame, room) = session.prepare(frame, 0, &transfer).await?;
        session.outbox.data(frame, room);
        Ok(())
    }

    async fn send_put(
        &self,
        outgoing: Outgoing,
        terms: Option<WritePreconditions>,
        slot: Option<Slot>,
        priority: Priority,
    ) -> Result<Ack, Error> {
        // Release 0.4.0 would ignore the extension, and take a patch or a segment for the version's own data.
        let extension = outgoing.extension.filter(|it| **it != Extension::default());
        if let Some(ack) = extension.as_ref().and_then(|it| it.unsupported(self.takes_segments(), self.takes_deltas()))
        {
            return Ok(ack);
        }

        let patch_bytes = extension.as_ref().and_then(|it| Some(it.delta.as_ref()?.patch_bytes));
        let compression = Compression::of(&outgoing.version, patch_bytes.is_some());
        // The last chunk is shorter than `piece_bytes`, and the size of an inline body must be exact.
        let is_streamed = patch_bytes.is_none() && matches!(outgoing.portion, Portion::Piece { .. });
        let size = match (patch_bytes, outgoing.portion) {
            _ if outgoing.body.is_none() => 0,
            (Some(patch_bytes), _) => patch_bytes,
            (None, Portion::Piece { piece_bytes, .. }) => piece_bytes,
            _ => outgoing.version.birth.as_ref().map_or(0, |b| b.sent_bytes()),
        };
        let put = Put {
            link: outgoing.link,
            epoch: outgoing.epoch,
            bucket: outgoing.bucket,
            version: outgoing.version,
            traceparent: outgoing.traceparent,
            relayed: outgoing.relayed,
            body: if outgoing.body.is_some() { PutBody::Inline(Bytes::new()) } else { PutBody::None },
            portion: outgoing.portion,
            terms,
            extension,
            unknown: ordered::to_fields(slot),
        };
        let transfer = Transfer { may_send: outgoing.may_send, priority, compression, on_sent: outgoing.on_sent };
        // The stream ID is set later, when the frame is sent.
        let head = put.encode(0).map_err(|_| Error::TooLarge { bytes: FRAME_BYTES_MAX })?;
        let head_bytes = credit_cost(&head);
        let path = self.shared.path(priority, size.saturating_add(head_bytes as u64)).await;
        let session = &path.session;
        let half = session.flow.windows.connection_bytes as usize / 2;
        if head_bytes > half {
            return Err(Error::TooLarge { bytes: head_bytes });
        }
        match outgoing.body {
            Some(body) if is_streamed || size > INLINE_BYTES_MAX || head_bytes + size as usize > half => {
                // Boxed, so that the future of every small push does not have the size of this one.
                Box::pin(session.push_streamed(as_streamed(head), body, size, &transfer)).await
            }
            body => session.push_whole(head, body.map(|body| (body, size as usize)), &transfer).await,
        }
    }
}

/// Tells the peer that a body was aborted, if its push ends before the body is complete.
struct OpenBody<'a> {
    outbox: &'a Outbox,
    stream: u32,
    open: bool,
}
impl OpenBody<'_> {
    fn complete(&mut self) {
        self.outbox.end(self.stream, false);
        self.open = false;
    }
}
impl Drop for OpenBody<'_> {
    fn drop(&mut self) {
        if self.open {
            self.outbox.end(self.stream, true);
        }
    }
}

impl Shared {
    /// Takes `cost` bytes of a window, in order of arrival. If dropped while waiting, nothing was taken.
    async fn acquire_window(&self, window: &Arc<Semaphore>, cost: usize) -> Result<OwnedSemaphorePermit, Error> {
        let cost = u32::try_from(cost).expect("a flow-control cost is less than the 1 GiB window limit");
        window.clone().acquire_many_owned(cost).await.map_err(|_| self.peer_gone_error())
    }

    /// Takes `cost` from one of the receiver's windows.
    async fn spend_credit(&self, window: &Arc<Semaphore>, cost: usize) -> Result<OwnedSemaphorePermit, Error> {
        let _waiting = self.meter.enter(Stage::Credit);
        self.acquire_window(window, cost).await
    }

    /// Waits until the receiver's limit on unacknowledged versions allows another one.
    async fn slot(&self) -> Result<OwnedSemaphorePermit, Error> {
        let slot = self.spend_credit(&self.flow.slots, 1).await?;
        if self.leaving.load(Ordering::Acquire) { Err(self.peer_gone_error()) } else { Ok(slot) }
    }

    /// Compresses a frame with `body_bytes` of a body if that helps, and waits for room in the outbox. The caller must queue the
    /// frame without waiting again, because this is also the last check that the link is still owned.
    async fn prepare(
        &self,
        frame: Bytes,
        body_bytes: usize,
        transfer: &Transfer,
    ) -> Result<(Bytes, OwnedSemaphorePermit), Error> {
        let plain_bytes = frame.len();
        let is_limited = || self.is_network_limited() || transfer.is_bandwidth_limited();
        let frame = self.meter.governor.compress(frame, transfer.compression, is_limited);

        let _waiting = self.meter.enter(Stage::Send);
        let yields = transfer.priority == Priority::Bulk && self.pool.is_some();
        let _turn = if yields { Some(self.acquire_window(&self.flow.bulk_turn, 1).await?) } else { None };
        let room = self.outbox.room(&frame).await.map_err(|_| self.peer_gone_error())?;
        if !(transfer.may_send)() {
            return Err(Error::NotOwned);
        }

        if frame.len() < plain_bytes {
            self.meter.compression_saved_bytes.fetch_add((plain_bytes - frame.len()) as u64, Ordering::Relaxed);
        }
        if let Some(link) = transfer.on_sent.as_ref().filter(|_| body_bytes > 0) {
            // The record is compressed together with the body, so the whole frame counts once it is smaller than the body.
            let padding_bytes = frame.len().saturating_sub(plain_bytes);
            link.sent(body_bytes as u64, frame.len().min(body_bytes + padding_bytes) as u64);
        }
        Ok((frame, room))
    }

    async fn wait_for_ack<T>(&self, acked: impl Future<Output = T>) -> T {
        let _waiting = self.meter.enter(Stage::Ack);
        let since = Instant::now();
        let ack = acked.await;
        self.meter.record_ack(since.elapsed());
        ack
    }

    /// Sends a version in a single Put frame, with its body inline. `head` is the encoded Put, without the body.
    async fn push_whole(&self, head: Bytes, body: Option<(Body, usize)>, transfer: &Transfer) -> Result<Ack, Error> {
        let size = body.as_ref().map_or(0, |(_, size)| *size);
        let cost = credit_cost(&head) + size;
        // The queue of its priority comes first, so that few bulk versions wait in the queues that both share.
        let queue = &self.flow.read_ahead[transfer.priority as usize];
        let read_ahead = self.acquire_window(queue, size.max(READ_AHEAD_COST_MIN)).await?;
        let slot = self.slot().await?;
        // A body is only read once it may be sent.
        let credit = self.spend_credit(&self.flow.credit, cost).await?;
        let frame = match body {
            Some((body, _)) => {
                let _waiting = self.meter.enter(Stage::Read);
                let begun = with_room_for(&head, size).map_err(|_| Error::TooLarge { bytes: FRAME_BYTES_MAX })?;
                append_whole(begun, body, size).await.map_err(Error::Body)?
            }
            None => head,
        };
        let (frame, room) = self.prepare(frame, size, transfer).await?;
        drop(read_ahead);
        let (ack, acked) = oneshot::channel();
        let stream = self.register(Waiter::Push { slot, credit: Arc::new(Semaphore::new(0)), ack })?;
        credit.forget();
        self.outbox.data(on_stream(frame, stream), room);
        self.wait_for_ack(acked).await.map(|(ack, _slot)| ack).map_err(|_| self.peer_gone_error())
    }

    /// Sends `frame`, an encoded Put, and then its body in Data frames.
    async fn push_streamed(&self, frame: Bytes, body: Body, size: u64, transfer: &Transfer) -> Result<Ack, Error> {
        let stream_bytes = self.flow.windows.stream_bytes as usize;
        let turn = self.acquire_window(&self.flow.open_bodies[transfer.priority as usize], 1).await?;
        // Outside a pool, the receiver stores all bodies at once, so each counts as a whole window.
        let reserved = if self.pool.is_some() { size.min(stream_bytes as u64) as usize } else { stream_bytes };
        let _reserved = self.spend_credit(&self.flow.body_bytes, reserved).await?;
        let slot = self.slot().await?;
        let credit = self.spend_credit(&self.flow.credit, credit_cost(&frame)).await?;
        let (frame, room) = self.prepare(frame, 0, transfer).await?;
        let window = Arc::new(Semaphore::new(stream_bytes));
        let (ack, mut acked) = oneshot::channel();
        let stream = self.register(Waiter::Push { slot, credit: window.clone(), ack })?;
        credit.forget();
        self.outbox.data(on_stream(frame, stream), room);
        // Declared after `acked`, so it is dropped first: End is sent before the slot is free again.
        let mut open = OpenBody { outbox: &self.outbox, stream, open: true };
        let early = tokio::select! {
            biased;
            ack = &mut acked => Some(ack),
            sent = self.send_body(stream, &window, body, transfer) => {
                sent?;
                None
            }
        };
        let answer = match early {
            Some(ack) => ack,
            None => {
                open.complete();
                drop(turn);
                self.wait_for_ack(&mut acked).await
            }
        };
        let (ack, slot) = answer.map_err(|_| self.peer_gone_error())?;
        drop(open);
        drop(slot);
        Ok(ack)
    }

    /// Sends the body in Data frames, each within its credit and in turn with other streams.
    async fn send_body(
        &self,
        stream: u32,
        window: &Arc<Semaphore>,
        mut body: Body,
        transfer: &Transfer,
    ) -> Result<(), Error> {
        let size = connection::data_bytes(self.flow.windows);
        let mut buffer = BytesMut::new();
        let mut more = true;
        while more || !buffer.is_empty() {
            let mut is_reading = false;
            while more && buffer.len() < size {
                let _waiting = self.meter.enter(Stage::Read);
                // A limit gets back what compression saves only once the frame is sent, so data that it has let pass must not
                // wait for more. Padded frames stay full, because smaller ones would reveal more.
                let may_send_partial = buffer.len() >= PARTIAL_FRAME_BYTES_MIN
                    && transfer.compression == Compression::Plain
                    && transfer.is_bandwidth_limited();
                let next = if may_send_partial { body.next().now_or_never() } else { Some(body.next().await) };
                let Some(next) = next else {
                    is_reading = true;
                    break;
                };
                more = append(&mut buffer, next)?;
            }

            let piece = buffer.split_to(size.min(buffer.len())).freeze();
            if piece.is_empty() {
                break;
            }
            let sending = self.send_data(stream, window, piece, transfer);
            if is_reading {
                // A read that has begun may have its turn at a limit that other peers share, so it must not wait for this one.
                let ((), next) = tokio::try_join!(sending, body.next().map(Ok::<_, Error>))?;
                more = append(&mut buffer, next)?;
            } else {
                sending.await?;
            }
        }
        Ok(())
    }

    async fn send_data(
        &self,
        stream: u32,
        window: &Arc<Semaphore>,
        piece: Bytes,
        transfer: &Transfer,
    ) -> Result<(), Error> {
        let body_bytes = piece.len();
        let frame = Frame { stream, message: Message::Data(piece) };
        let frame = frame.encode().expect("a chunk is smaller than the frame limit");
        let of_stream = self.spend_credit(window, credit_cost(&frame)).await?;
        let cost = if planted::has(Planted::CreditIgnored) { 0 } else { credit_cost(&frame) };
        let of_connection = self.spend_credit(&self.flow.credit, cost).await?;
        let (frame, room) = self.prepare(frame, body_bytes, transfer).await?;
        of_stream.forget();
        of_connection.forget();
        self.outbox.data(frame, room);
        Ok(())
    }
}

/// Appends what a body has yielded, and returns whether it may yield more.
fn append(buffer: &mut BytesMut, next: Option<std::io::Result<Bytes>>) -> Result<bool, Error> {
    let Some(chunk) = next else { return Ok(false) };
    buffer.extend_from_slice(&chunk.map_err(Error::Body)?);
    Ok(true)
}

/// Completes a frame with a body of exactly `size` bytes.
async fn append_whole(mut frame: BytesMut, mut body: Body, size: usize) -> Result<Bytes, std::io::Error> {
    let wrong = || std::io::Error::other(format!("the object data does not have the expected size of {size} bytes"));
    let end = frame.len() + size;
    while let Some(chunk) = body.next().await {
        let chunk = chunk?;
        if frame.len() + chunk.len() > end {
            return Err(wrong());
        }
        frame.extend_from_slice(&chunk);
    }
    if frame.len() == end { Ok(frame.freeze()) } else { Err(wrong()) }
}
