//! Implements [`Pieces`], the chunked transfer of large versions, over the store's private API.
use super::{Answered, ApiAnswer, ApiCall, CONNECT_TIMEOUT, NetworkStore};
use crate::early::{
    self, Assembly, Held, HeldQuery, HeldSegment, OpenChunk, OpenWrites, Segment, SegmentsQuery, WritesQuery,
};
use crate::{Applied, Body, Error, PieceLayout, Pieces};
use async_trait::async_trait;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::ops::Range;
use storage_api::PieceRequest;
use storage_api::message::UNKNOWN_OPERATION;
use storage_api::operations::{Delivery, decode, encode};
use storage_model::version::{Version, VersionId};

impl NetworkStore {
    async fn piece(&self, bucket: &str, request: PieceRequest) -> Result<ApiAnswer, Error> {
        self.answer_to(ApiCall::Piece { bucket: bucket.into(), request }).await
    }

    /// Fails if the store lacks the operations on segments. Such a store would only report that it cannot decode the request.
    fn check_segments(&self, operation: &str) -> Result<(), Error> {
        if self.takes_segments() { Ok(()) } else { Err(Error::Invalid(format!("{operation} {UNKNOWN_OPERATION}"))) }
    }

    /// Sends a request about segments that is safe to repeat.
    async fn send_about_segments(&self, operation: &str, request: impl Serialize) -> Result<Answered, Error> {
        self.check_segments(operation)?;
        let request = encode(operation, &request)?;
        self.deliver(operation, &request, Delivery::Repeated(CONNECT_TIMEOUT)).await
    }

    async fn ask_about_segments<T: DeserializeOwned>(
        &self,
        operation: &str,
        request: impl Serialize,
    ) -> Result<T, Error> {
        let (_, mut reader) = self.send_about_segments(operation, request).await?;
        decode(operation, &reader.message().await?.unwrap_or_default())
    }
}

#[async_trait]
#[isthmus_macros::outline]
impl Pieces for NetworkStore {
    async fn read_range(&self, bucket: &str, key: &str, id: VersionId, range: Range<u64>) -> Result<Body, Error> {
        let (bucket, key) = (bucket.into(), key.into());
        let call = ApiCall::ReadRange { bucket, key, id, range, knows_encryption: true };
        let (answer, reader) = self.ask(call, CONNECT_TIMEOUT).await?;
        unpack!(answer, ApiAnswer::Bytes { .. } => reader.rest())
    }

    async fn put_piece(
        &self,
        bucket: &str,
        id: VersionId,
        layout: PieceLayout,
        number: u32,
        crc64nvme: u64,
        body: Body,
    ) -> Result<(), Error> {
        let request = PieceRequest::Put { id, layout, number, crc64nvme };
        let call = ApiCall::Piece { bucket: bucket.into(), request };
        unpack!(self.ask_with_body(call, body).await?, ApiAnswer::Done => ())
    }

    async fn held_pieces(&self, bucket: &str, id: VersionId, layout: PieceLayout) -> Result<Vec<u32>, Error> {
        unpack!(self.piece(bucket, PieceRequest::Held { id, layout }).await?, ApiAnswer::Held(numbers) => numbers)
    }

    async fn apply_pieces(
        &self,
        bucket: &str,
        version: Version,
        layout: PieceLayout,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        let request = PieceRequest::Apply { version: Box::new(version), layout, traceparent };
        unpack!(self.piece(bucket, request).await?, ApiAnswer::Applied(applied) => applied)
    }

    async fn forget_pieces(&self, bucket: &str, before_millis: u64) -> Result<u64, Error> {
        unpack!(self.piece(bucket, PieceRequest::Forget { before_millis }).await?, ApiAnswer::Forgotten(count) => count)
    }

    fn takes_segments(&self) -> bool {
        !self.failures.borrow().lacks_segments
    }

    async fn open_writes(&self, query: WritesQuery) -> Result<OpenWrites, Error> {
        self.ask_about_segments(early::OPEN_WRITES_OPERATION, query).await
    }

    async fn read_open(&self, bucket: &str, id: VersionId, number: u32) -> Result<Body, Error> {
        let request = OpenChunk { bucket: bucket.into(), id, number };
        Ok(self.send_about_segments(early::READ_OPEN_OPERATION, request).await?.1.rest())
    }

    async fn segments(&self, bucket: &str, key: &str, id: VersionId) -> Result<Vec<Segment>, Error> {
        let query = SegmentsQuery { bucket: bucket.into(), key: key.into(), id };
        self.ask_about_segments(early::SEGMENTS_OPERATION, query).await
    }

    async fn put_segment_piece(
        &self,
        bucket: &str,
        sender: &str,
        id: VersionId,
        layout: PieceLayout,
        number: u32,
        crc64nvme: u64,
        is_early: bool,
        body: Body,
    ) -> Result<(), Error> {
        let piece = layout.segment_piece(bucket, sender, id, number, crc64nvme, is_early);
        self.check_segments(early::PUT_OPERATION)?;
        self.ask_json_once(early::PUT_OPERATION, piece, Some(body)).await
    }

    async fn held_segments(&self, query: HeldQuery) -> Result<Held, Error> {
        let held: Vec<HeldSegment> = self.ask_about_segments(early::HELD_OPERATION, query).await?;
        Ok(held.into_iter().map(|HeldSegment(id, numbers)| (id, numbers)).collect())
    }

    async fn apply_segments(
        &self,
        bucket: &str,
        sender: &str,
        version: Version,
        segments: Vec<Segment>,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        let version = Box::new(version);
        let assembly = Assembly { bucket: bucket.into(), sender: sender.into(), version, segments, traceparent };
        self.ask_about_segments(early::APPLY_OPERATION, assembly).await
    }
}
