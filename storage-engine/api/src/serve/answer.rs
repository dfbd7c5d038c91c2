//! Builds the HTTP response of a private API call. The messages and bytes after the first message are encoded as they are sent.
use crate::framing::{append, framed};
use crate::message::{ApiAnswer, ApiReply, ERROR_TRAILER, error_to_bytes, status_of};
use crate::operations::Payload;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{HeaderMap, HeaderValue};
use hyper::{Response, StatusCode};
use std::convert::Infallible;
use storage_object::{Body, Error};

/// Messages of a list are sent in pieces of about this size.
const PIECE_BYTES: usize = 64 << 10;

pub(super) type HttpAnswer = Response<UnsyncBoxBody<Bytes, Infallible>>;
/// The outcome of a private API request: the reply, and the payload that follows it in the response body.
pub(super) type RequestOutcome = Result<(ApiAnswer, Payload), Error>;

pub(super) fn respond(outcome: RequestOutcome) -> HttpAnswer {
    let status = outcome.as_ref().map_or_else(status_of, |_| 200);
    let body = match outcome {
        Err(error) => full_body(framed(&error_to_bytes(&error))),
        Ok((answer, follows)) => {
            let head = ApiReply::from(answer).to_bytes();
            match follows {
                Payload::Nothing => full_body(framed(&head)),
                Payload::Messages(messages) => messages_body(head, messages),
                Payload::Bytes(bytes) => data_body(framed(&head), bytes),
            }
        }
    };
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(status).expect("statuses are constants between 200 and 507");
    response
}

fn full_body(bytes: Bytes) -> UnsyncBoxBody<Bytes, Infallible> {
    Full::new(bytes).boxed_unsync()
}

/// Builds a response body from the reply `head` and the messages after it, which are encoded as they are sent.
fn messages_body(
    head: Vec<u8>,
    messages: Box<dyn Iterator<Item = Vec<u8>> + Send>,
) -> UnsyncBoxBody<Bytes, Infallible> {
    let mut messages = std::iter::once(head).chain(messages);
    let pieces = std::iter::from_fn(move || {
        let mut piece = BytesMut::new();
        while piece.len() < PIECE_BYTES {
            let Some(message) = messages.next() else { break };
            append(&mut piece, &message);
        }
        (!piece.is_empty()).then(|| Ok(Frame::data(piece.freeze())))
    });
    StreamBody::new(stream::iter(pieces)).boxed_unsync()
}

/// Builds a response body from the reply `head` and object data. If the data fails, the trailers carry the error.
fn data_body(head: Bytes, bytes: Body) -> UnsyncBoxBody<Bytes, Infallible> {
    let bytes = bytes.map(|piece| piece.map_or_else(|err| Frame::trailers(to_trailers(err)), Frame::data));
    let frames = stream::once(std::future::ready(Frame::data(head))).chain(bytes).map(Ok);
    StreamBody::new(frames).boxed_unsync()
}

fn to_trailers(err: std::io::Error) -> HeaderMap {
    let error = err.downcast::<Error>().unwrap_or_else(Error::unavailable);
    let value = HeaderValue::from_str(&STANDARD.encode(error_to_bytes(&error)));
    HeaderMap::from_iter([(
        hyper::header::HeaderName::from_static(ERROR_TRAILER),
        value.expect("base64 is visible ASCII"),
    )])
}
