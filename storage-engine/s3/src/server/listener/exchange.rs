//! One request and its response on an S3 connection: the listener's work before and after `gate.rs` handles the request.
use super::routed::Handler;
use crate::error::NoMemory;
use crate::security::access::Connection;
use crate::server::budget::Account;
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::{CONNECTION, EXPECT, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use s3s::{HttpError, HttpResponse, S3Error};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

static CONTENT_SHA256: HeaderName = HeaderName::from_static("x-amz-content-sha256");

/// Answers a request, charging its memory to the connection's reservation.
pub(super) async fn answer(
    handler: Arc<Handler>,
    account: Arc<Account>,
    request: Request<Incoming>,
    from: Connection,
) -> Result<Response<ResponseBody>, HttpError> {
    let (headers, has_body) = (request.headers(), !request.body().is_end_stream());
    let is_chunked = has_body && headers.get(&CONTENT_SHA256).is_some_and(|v| v.as_bytes().starts_with(b"STREAMING-"));
    // hyper sends no `100 Continue` for an empty body. Many versions of botocore then misread the next response on the
    // connection, wait for their timeout and repeat that upload. Closing the connection resets them.
    let must_close = !has_body && headers.contains_key(EXPECT);
    let is_read = request.method() == Method::GET;

    account.begin_request(is_chunked);
    let mut response = match &*handler {
        Handler::Gate(gate) => gate.answer(request, from).await?,
        Handler::ForClient(router) => router.answer(request, Some(from)).await?,
        Handler::ForNode(router) => router.answer(request, None).await?,
    };
    // s3s reports some failed bodies as the client's fault, which the client would not retry.
    if account.was_refused() && response.status() != StatusCode::SERVICE_UNAVAILABLE {
        response = slow_down()?;
    }
    // A streamed response keeps the reservation of its operation. The result of a write is sent in any case.
    if let Some(bytes) = response.body().size_hint().exact()
        && account.resize(bytes, !is_read).is_err()
    {
        response = slow_down()?;
    }
    if must_close {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    account.activity.begin_response();
    Ok(response.map(|body| ResponseBody { body, account }))
}

fn slow_down() -> Result<HttpResponse, HttpError> {
    let mut response =
        S3Error::from(NoMemory).to_http_response().map_err(|error| HttpError::from_std_error(Box::new(error)))?;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    Ok(response)
}

/// A response body that reports when hyper has taken all of it.
pub(super) struct ResponseBody {
    body: s3s::Body,
    account: Arc<Account>,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = <s3s::Body as Body>::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.body).poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            this.account.output.add(frame.data_ref().map_or(0, Bytes::len));
        }
        polled
    }
    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        self.account.activity.end_response();
    }
}
