//! Request-response calls to a peer: link epochs, key range digests, bucket settings, content hashes, drill steps and
//! proxied reads. Each request uses its own stream.
use super::dial::hello;
use super::flow::Lane;
use super::{Connection, Error, Priority, Waiter};
use crate::frame::bucket::BucketAsk;
use crate::frame::content::ContentAsk;
use crate::frame::drill::DrillAsk;
use crate::frame::read::{ReadAnswer, ReadRequest};
use crate::frame::reconcile::{Answer, Question};
use crate::frame::roles::RoleNews;
use crate::frame::{FRAME_BYTES_MAX, Frame, Hello, Message, on_stream};
use crate::{HeldAsk, RETAINED_MAX};
use isthmus_link::{Reason, Why};
use std::sync::atomic::Ordering;
use storage_model::version::VersionId;
use storage_model::wire::Fields;
use storage_protocol::early::Held;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

impl Connection {
    /// Asks the peer for the highest epoch (fencing token) that it has seen for one of this site's links.
    ///
    /// # Errors
    /// [`Error::PeerGone`].
    pub async fn highest_epoch(&self, link: &str) -> Result<u64, Error> {
        Ok(self.exchange_hello(vec![link.into()]).await?.epochs.get(link).copied().unwrap_or(0))
    }

    async fn exchange_hello(&self, links: Vec<String>) -> Result<Hello, Error> {
        let (tell, answered) = oneshot::channel();
        let stream = self.shared.register(Waiter::Hello(tell))?;
        let message = Message::Hello(Hello { links, ..hello() });
        self.shared.outbox.control(&Frame { stream, message });
        answered.await.map_err(|_| self.shared.peer_gone_error())
    }

    /// Sends the fields of a call on the site channel, and returns those of the response.
    pub(crate) async fn call(&self, request: Fields) -> Result<Fields, Error> {
        let turn = self.shared.flow.calls.clone().acquire_owned().await.map_err(|_| self.shared.peer_gone_error())?;
        let frame = Frame::connection(Message::Hello(Hello { unknown: request, ..hello() })).encode();
        let frame = frame.map_err(|_| Error::TooLarge { bytes: FRAME_BYTES_MAX })?;
        let room = self.shared.outbox.room(&frame).await.map_err(|_| self.shared.peer_gone_error())?;
        let (tell, answered) = oneshot::channel();
        let stream = self.shared.register(Waiter::Call(tell, turn))?;
        self.shared.outbox.data(on_stream(frame, stream), room);
        Ok(answered.await.map_err(|_| self.shared.peer_gone_error())?.unknown)
    }

    /// Waits until another long poll may begin.
    pub(crate) async fn poll_turn(&self) -> Option<OwnedSemaphorePermit> {
        self.shared.flow.polls.clone().acquire_owned().await.ok()
    }

    /// Sends a comparison request for key ranges. Returns the response and the combined size of both frames in bytes.
    ///
    /// # Errors
    /// [`Error::PeerGone`].
    pub async fn ask(&self, question: Question) -> Result<(Answer, u64), Error> {
        self.exchange(Message::Question(Box::new(question))).await
    }

    /// Requests the settings of a bucket at the peer, and optionally sends bucket configuration.
    ///
    /// # Errors
    /// [`Error::PeerGone`].
    pub async fn ask_bucket(&self, ask: BucketAsk) -> Result<Answer, Error> {
        Ok(self.exchange(Message::Bucket(Box::new(ask))).await?.0)
    }

    /// Requests hashes of object data from the peer, one per byte range.
    ///
    /// # Errors
    /// [`Error::PeerGone`].
    pub async fn ask_contents(&self, ask: ContentAsk) -> Result<(Answer, u64), Error> {
        self.exchange(Message::Contents(Box::new(ask))).await
    }

    /// Asks the peer to perform one step of a drill.
    ///
    /// # Errors
    /// [`Error::PeerGone`].
    pub async fn ask_drill(&self, ask: DrillAsk) -> Result<Answer, Error> {
        Ok(self.exchange(Message::Drill(Box::new(ask))).await?.0)
    }

    /// Sends this site's views on deciding sites, and requests the peer's.
    ///
    /// # Errors
    /// [`Error::PeerGone`].
    pub async fn exchange_roles(&self, news: Vec<RoleNews>) -> Result<Answer, Error> {
        Ok(self.exchange(Message::Roles(news)).await?.0)
    }

    /// Lists the chunks of segments that the peer holds for this site in its `bucket`. With `retain`, the peer first deletes those
    /// of all other segments.
    ///
    /// # Errors
    /// [`Error::PeerGone`], [`Error::TooLarge`].
    pub async fn held_segments(
        &self,
        link: &str,
        epoch: u64,
        bucket: &str,
        retain: Option<Vec<VersionId>>,
    ) -> Result<Result<Held, Why>, Error> {
        // Release 0.4.0 skips the frame, and would never answer.
        if !self.takes_segments() {
            return Ok(Err(crate::lacks_segments()));
        }
        if let Some(ids) = retain.as_ref().filter(|ids| ids.len() > RETAINED_MAX) {
            return Err(Error::TooLarge { bytes: size_of_val(ids.as_slice()) });
        }

        let ask = HeldAsk { link: link.into(), epoch, bucket: bucket.into(), retain };
        Ok(match self.exchange(Message::Held(Box::new(ask))).await?.0 {
            Answer::Held(held) => held,
            Answer::Unavailable(reason) => Err(Why::new(Reason::Unavailable, reason)),
            _ => Err(Why::new(Reason::Other, "the peer did not answer with a list of chunks")),
        })
    }

    /// Sends one question and waits for its answer; also returns the size of both frames in bytes.
    async fn exchange(&self, message: Message) -> Result<(Answer, u64), Error> {
        let lane = match &message {
            Message::Question(question) if question.wants_scan() => Lane::Scan,
            Message::Drill(_) | Message::Roles(_) => Lane::Site,
            _ => Lane::Link,
        };
        let turns = self.shared.flow.requests[lane as usize].clone();
        let turn = turns.acquire_owned().await.map_err(|_| self.shared.peer_gone_error())?;
        let frame = Frame { stream: 0, message }.encode().map_err(|_| Error::TooLarge { bytes: FRAME_BYTES_MAX })?;
        let question_bytes = frame.len() as u64;
        let room = self.shared.outbox.room(&frame).await.map_err(|_| self.shared.peer_gone_error())?;
        let (tell, answered) = oneshot::channel();
        let stream = self.shared.register(Waiter::Answer(tell, turn))?;
        self.shared.outbox.data(on_stream(frame, stream), room);
        let (answer, answer_bytes) = answered.await.map_err(|_| self.shared.peer_gone_error())?;
        Ok((answer, question_bytes + answer_bytes))
    }

    /// Reads a byte range of a version from the peer. Fails with [`Error::PeerGone`] if the connection ends.
    pub async fn read(&self, read: ReadRequest) -> Result<ReadAnswer, Error> {
        let priority = if read.returns { Priority::Bulk } else { Priority::Urgent };
        let path = self.shared.path(priority, read.bytes.into()).await;
        let session = &path.session;
        let turn = session.flow.reads.clone().acquire_owned().await.map_err(|_| session.peer_gone_error())?;
        let mut frame = Frame { stream: 0, message: Message::Read(Box::new(read)) };
        frame.encode().map_err(|_| Error::TooLarge { bytes: FRAME_BYTES_MAX })?;
        let (tell, answered) = oneshot::channel();
        frame.stream = session.register(Waiter::Found(tell, turn))?;
        // The request is small, and must not wait behind the versions that this site sends.
        session.outbox.control(&frame);
        let answer = answered.await.map_err(|_| session.peer_gone_error())?;
        session.meter.reads.fetch_add(1, Ordering::Relaxed);
        Ok(answer)
    }

    /// Returns the `host:port` that this connection goes to.
    pub fn endpoint(&self) -> &str {
        &self.shared.endpoint
    }

    /// Returns the current endpoints of the peer's nodes, or nothing if it has only one.
    pub async fn node_endpoints(&self) -> Result<Vec<String>, Error> {
        if !self.shared.has_nodes {
            return Ok(Vec::new());
        }
        Ok(crate::endpoints::from_features(&self.exchange_hello(Vec::new()).await?.features))
    }

    /// Returns how many reads the peer has answered.
    pub fn answered_reads(&self) -> u64 {
        self.shared.meter.reads.load(Ordering::Relaxed)
    }

    /// Reserves memory for up to `wanted` more ranges that a reader requests ahead. Only a distant peer needs that.
    pub fn extra_reads(&self, wanted: usize) -> Option<OwnedSemaphorePermit> {
        let extra = self.is_distant().then(|| self.shared.extra_reads.clone())?;
        let count = wanted.min(extra.available_permits()) as u32;
        extra.try_acquire_many_owned(count).ok()
    }
}
