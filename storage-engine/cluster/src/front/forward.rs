//! [`Forwarder`]: passes S3 requests to the primary unchanged, so that their signatures stay valid.
//!
//! Each request has an HTTP/1.1 connection to itself, so the primary's memory budget and timeouts apply as they do to a client.
use crate::net::Purpose;
use crate::shared::Shared;
use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{
    AUTHORIZATION, CONNECTION, CONTENT_LENGTH, EXPECT, Entry, HeaderName, HeaderValue, TRANSFER_ENCODING,
};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Request};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use s3s::HttpResponse;
use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use storage_s3::{Connection, forwarded_body, poll_client_ready};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

/// The header with a forwarded request's [`Origin`]. It is only read on connections from other nodes.
static ORIGIN: HeaderName = HeaderName::from_static("x-isthmus-origin");
/// How long an unused connection is kept. The primary closes it only after twice that time.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// How long a connection may take to finish its previous request.
const READY_MAX: Duration = Duration::from_millis(50);
const BUFFER_BYTES: usize = 128 << 10;
/// A response can have all headers of the request that stored the object, and those of S3.
const HEADERS_MAX: usize = 160;

/// The client that sent a forwarded request, and what the forwarding node offers for it.
#[derive(Clone, Copy)]
pub struct Origin {
    pub client: Connection,
    /// How often the request has been forwarded.
    pub hops: u8,
    /// The node that has the client's connection, and its number for the request, if it offers a direct transfer.
    pub ticket: Option<(usize, u64)>,
    /// Whether that node can repeat a direct upload at the next primary.
    pub can_repeat: bool,
    /// Whether the sender ends the body without data if it stores the upload itself, so that the connection can be reused. For
    /// that, the body is sent with the chunked transfer coding, and its `Content-Length` travels with the origin.
    pub can_end_body: bool,
}

impl Origin {
    /// Removes the origin from the headers of a forwarded request, and leaves them as the client has sent them.
    pub fn take(headers: &mut HeaderMap) -> Option<Origin> {
        let Entry::Occupied(entry) = headers.entry(&ORIGIN) else { return None };
        let mut values: Vec<_> = entry.remove_entry_mult().1.collect();
        let value = values.pop()?;
        // Any other value comes from the client, and makes the primary refuse the request as it would without forwarding.
        headers.extend(values.into_iter().map(|value| (ORIGIN.clone(), value)));
        let mut fields = value.to_str().ok()?.split(' ');
        let client = Connection { client: fields.next()?.parse().ok()?, is_encrypted: fields.next()? == "https" };
        let hops = fields.next()?.parse().ok()?;
        let ticket = fields.next().and_then(|node| Some((node.parse().ok()?, fields.next()?.parse().ok()?)));
        let can_repeat = fields.next() == Some("repeat");
        let can_end_body = fields.next() == Some("end");
        if can_end_body && let Some(length) = fields.next() {
            headers.remove(TRANSFER_ENCODING);
            headers.insert(CONTENT_LENGTH, length.parse().ok()?);
        }
        Some(Origin { client, hops, ticket, can_repeat, can_end_body })
    }

    fn put(self, headers: &mut HeaderMap) {
        let scheme = if self.client.is_encrypted { "https" } else { "http" };
        let repeat = if self.can_repeat { " repeat" } else { "" };
        let ticket = self.ticket.map(|(node, number)| format!(" {node} {number}{repeat}")).unwrap_or_default();
        let end = if self.can_end_body { Origin::end_field(headers) } else { String::new() };
        let value = HeaderValue::try_from(format!("{} {scheme} {}{ticket}{end}", self.client.client, self.hops + 1));
        headers.append(&ORIGIN, value.expect("an address and a number are a header value"));
    }

    /// Returns the text for [`can_end_body`](Self::can_end_body), and moves the length of the body into it.
    fn end_field(headers: &mut HeaderMap) -> String {
        if headers.contains_key(TRANSFER_ENCODING) {
            return " end".into();
        }
        // The signature may cover the exact text of the length.
        let length = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok());
        let Some(length) = length.filter(|length| length.parse::<u64>().is_ok()) else { return String::new() };
        let field = format!(" end {length}");
        headers.remove(CONTENT_LENGTH);
        field
    }
}

/// Removes `Connection: close`, which means the client's own connection, unless the signature may cover it.
fn keep_connection_open(head: &mut Parts) {
    if !head.headers.get(CONNECTION).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close")) {
        return;
    }
    let names_it = |text: &[u8]| String::from_utf8_lossy(text).to_ascii_lowercase().contains(CONNECTION.as_str());
    let may_be_signed = head.headers.get_all(AUTHORIZATION).iter().any(|value| names_it(value.as_bytes()))
        || head.uri.query().is_some_and(|query| names_it(query.as_bytes()));
    if !may_be_signed {
        head.headers.remove(CONNECTION);
    }
}

pub enum Forwarded {
    Answered(HttpResponse),
    /// The request was not sent, or is a read, so it can be tried again.
    Repeatable(Request<Incoming>),
    /// The outcome is unknown. Only the client may repeat the request.
    Lost,
}

/// A connection to another node that is ready for a request.
pub struct Upstream {
    pub node: usize,
    sender: SendRequest<RequestBody>,
    _task: AbortOnDropHandle<()>,
}

type Pool = Arc<Mutex<VecDeque<(Instant, Upstream)>>>;

pub struct Forwarder {
    shared: Arc<Shared>,
    idle: Pool,
}

impl Forwarder {
    pub fn new(shared: Arc<Shared>) -> Forwarder {
        Forwarder { shared, idle: Pool::default() }
    }

    /// Sends a request to `node`.
    pub async fn forward(&self, node: usize, request: Request<Incoming>, origin: Origin) -> Forwarded {
        let Ok(upstream) = self.upstream(node).await else { return Forwarded::Repeatable(request) };
        let (head, body) = request.into_parts();
        let (again, body) = if head.method.is_safe() && body.is_end_stream() {
            (Some(Request::from_parts(head.clone(), body)), UnsyncBoxBody::default())
        } else {
            (None, UnsyncBoxBody::new(forwarded_body(body)))
        };
        match self.send(upstream, head, body, origin, None).await {
            Some(response) => Forwarded::Answered(response),
            None => again.map_or(Forwarded::Lost, Forwarded::Repeatable),
        }
    }

    /// Sends a request. Returns `None` if the connection fails. If `taken` completes, the body is ended without data.
    pub async fn send(
        &self,
        mut upstream: Upstream,
        mut head: Parts,
        body: UnsyncBoxBody<Bytes, io::Error>,
        origin: Origin,
        taken: Option<oneshot::Receiver<()>>,
    ) -> Option<HttpResponse> {
        keep_connection_open(&mut head);
        Origin { can_end_body: taken.is_some(), ..origin }.put(&mut head.headers);
        // A body with a length cannot end early.
        let taken = taken.filter(|_| !head.headers.contains_key(CONTENT_LENGTH));
        let mut request = Request::from_parts(head, RequestBody { body, go_ahead: None, taken });
        if request.headers().get(EXPECT).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"))
            && request.version() > hyper::Version::HTTP_10
        {
            let (allow, go_ahead) = oneshot::channel();
            let allow = Mutex::new(Some(allow));
            request.body_mut().go_ahead = Some(go_ahead);
            hyper::ext::on_informational(&mut request, move |_| _ = allow.lock().take().map(|allow| allow.send(())));
        }
        let response = upstream.sender.send_request(request).await;
        let response = response.inspect_err(|error| tracing::debug!(?error, "A forwarded request has failed.")).ok()?;
        let (upstream, idle) = (Some(upstream), self.idle.clone());
        Some(response.map(|body| s3s::Body::http_body_unsync(ResponseBody { body, upstream, idle })))
    }

    pub async fn upstream(&self, node: usize) -> io::Result<Upstream> {
        loop {
            let Some((since, mut upstream)) = self.idle.lock().pop_front() else { break };
            let sender = &mut upstream.sender;
            if upstream.node == node
                && since.elapsed() < IDLE_MAX
                && (sender.is_ready() || matches!(timeout(READY_MAX, sender.ready()).await, Ok(Ok(()))))
            {
                return Ok(upstream);
            }
        }
        Box::pin(self.connect(node)).await
    }

    async fn connect(&self, node: usize) -> io::Result<Upstream> {
        let socket = TokioIo::new(self.shared.dial_while_up(node, Purpose::S3).await?);
        let mut builder = http1::Builder::new();
        builder.max_buf_size(BUFFER_BYTES).max_headers(HEADERS_MAX);
        let (sender, connection) = builder.handshake(socket).await.map_err(io::Error::other)?;
        let shared = self.shared.clone();
        let _task = crate::spawn(async move {
            tokio::select! {
                biased;
                _ = connection => {}
                () = shared.until_silent(node) => {}
            }
        });
        Ok(Upstream { node, sender, _task })
    }
}

/// A client's body that is read either by the connection to the primary or by a direct transfer, and never by both.
#[derive(Clone)]
pub struct SharedBody(Arc<Mutex<UnsyncBoxBody<Bytes, io::Error>>>);

impl SharedBody {
    pub fn new(body: Incoming) -> SharedBody {
        SharedBody(Arc::new(Mutex::new(UnsyncBoxBody::new(forwarded_body(body)))))
    }
}

impl Body for SharedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        Pin::new(&mut *self.0.lock()).poll_frame(context)
    }

    fn size_hint(&self) -> hyper::body::SizeHint {
        self.0.lock().size_hint()
    }
}

/// The body of a forwarded request. Its length is that of the request's headers.
struct RequestBody {
    body: UnsyncBoxBody<Bytes, io::Error>,
    /// Completes when the primary has sent `100 Continue`. Reading the body then sends the same to the client.
    go_ahead: Option<oneshot::Receiver<()>>,
    /// Completes when a direct transfer has begun to read the body instead.
    taken: Option<oneshot::Receiver<()>>,
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        if let Some(taken) = &mut this.taken
            && let Poll::Ready(taken) = Pin::new(taken).poll(context)
        {
            this.taken = None;
            if taken.is_ok() {
                return Poll::Ready(None);
            }
        }
        if let Some(go_ahead) = &mut this.go_ahead {
            // After a final response instead, the body is never read, and the primary closes the connection.
            if go_ahead.is_terminated() || ready!(Pin::new(go_ahead).poll(context)).is_err() {
                return Poll::Pending;
            }
            this.go_ahead = None;
        }
        Pin::new(&mut this.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

/// The body of the primary's response. It has no size hint, because the listener would count that much memory.
struct ResponseBody {
    body: Incoming,
    upstream: Option<Upstream>,
    idle: Pool,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        ready!(poll_client_ready(context));
        Pin::new(&mut self.get_mut().body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        self.idle.lock().extend(self.upstream.take().map(|upstream| (Instant::now(), upstream)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(headers: &[(&str, &str)]) -> Parts {
        let request =
            headers.iter().fold(Request::put("/box/key"), |request, (name, value)| request.header(*name, *value));
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn the_origin_keeps_its_format_and_restores_the_headers_of_the_client() {
        let client = Connection { client: [10, 0, 0, 9].into(), is_encrypted: false };
        for (sent, can_end_body, expected) in [
            (("content-length", "05242880"), false, "10.0.0.9 http 1 2 7 repeat"),
            (("content-length", "05242880"), true, "10.0.0.9 http 1 2 7 repeat end 05242880"),
            (("transfer-encoding", "chunked"), true, "10.0.0.9 http 1 2 7 repeat end"),
        ] {
            let mut headers = head(&[sent]).headers;
            Origin { client, hops: 0, ticket: Some((2, 7)), can_repeat: true, can_end_body }.put(&mut headers);
            assert_eq!(headers[&ORIGIN], expected);
            assert_eq!(headers.contains_key(CONTENT_LENGTH), !can_end_body);
            if can_end_body {
                headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
            }

            assert_eq!(Origin::take(&mut headers).unwrap().can_end_body, can_end_body);
            assert_eq!(headers, head(&[sent]).headers);
        }
    }

    #[test]
    fn a_request_to_close_the_connection_is_passed_on_only_if_it_is_signed() {
        for (signed, is_passed_on) in [("SignedHeaders=host", false), ("SignedHeaders=connection;host", true)] {
            let mut head = head(&[("connection", "close"), ("authorization", signed)]);
            keep_connection_open(&mut head);
            assert_eq!(head.headers.contains_key(CONNECTION), is_passed_on);
        }
    }
}
