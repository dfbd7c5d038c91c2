//! The primary's side of a direct transfer, and the messages of both sides.
use crate::front::Front;
use crate::front::forward::Origin;
use crate::net::{self, Purpose, Socket};
use crate::primary::Primary;
use crate::shared::Shared;
use async_trait::async_trait;
use hyper::body::Incoming;
use hyper::header::{CONTENT_LENGTH, HeaderName};
use hyper::{Method, Request};
use s3s::{HttpError, HttpResponse};
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage_engine::api::message::{error_from_bytes, error_to_bytes};
use storage_engine::object::Error;
use storage_engine::object::direct::{BodyDelegate, ReadLease, ReadOrder, WriteOrder, WrittenBody, with_delegate};
use storage_engine::sync::Mutex;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// Replaces `Content-Length` in a response whose body the forwarding node adds.
pub static LENGTH: HeaderName = HeaderName::from_static("x-isthmus-direct-length");
/// Marks the response to an upload that was given up without effect, because the term has ended.
pub static REPEAT: HeaderName = HeaderName::from_static("x-isthmus-direct-repeat");
/// How long a node may take to read the first bytes of a download.
const FIRST_BYTES_MAX: Duration = Duration::from_secs(15);
/// The kinds of error that select the S3 error for a bad request body. Their positions are part of the protocol.
const BODY_ERRORS: [ErrorKind; 5] = [
    ErrorKind::PermissionDenied,
    ErrorKind::InvalidData,
    ErrorKind::TimedOut,
    ErrorKind::OutOfMemory,
    ErrorKind::InvalidInput,
];

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    Read(ReadOrder),
    /// `secret` is the key with which the client has signed the request and its chunks.
    Write {
        order: WriteOrder,
        secret: Option<String>,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The node has not touched the body.
    Declined,
    /// The download has begun. When it ends, the node sends the damage that it has met.
    Reading,
    Written(WrittenBody),
    Failed(Failure),
}

/// An error of the object layer.
#[derive(Clone, Serialize, Deserialize)]
pub struct Failure {
    error: Vec<u8>,
    body_error: Option<usize>,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let body_error =
            BODY_ERRORS.iter().position(|kind| matches!(&error, Error::Body(error) if error.kind() == *kind));
        Failure { error: error_to_bytes(&error), body_error }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        match (error_from_bytes(&failure.error), failure.body_error.and_then(|position| BODY_ERRORS.get(position))) {
            (Error::Body(error), Some(kind)) => Error::Body(io::Error::new(*kind, error.to_string())),
            (error, _) => error,
        }
    }
}

/// The node that has forwarded one request.
struct Delegate {
    shared: Arc<Shared>,
    node: usize,
    ticket: u64,
    secret: Option<String>,
    is_reading: AtomicBool,
    /// Makes a planned end of the term wait for the request.
    admission: Mutex<Option<TaskTrackerToken>>,
    /// The end of the term, if the node can repeat its upload in the next one.
    closing: Option<CancellationToken>,
    is_interrupted: AtomicBool,
}

impl Delegate {
    async fn connect(&self) -> Option<Socket> {
        self.shared.dial_while_up(self.node, Purpose::Transfer(self.ticket)).await.ok()
    }

    async fn order(&self, socket: &mut Socket, order: Order) -> io::Result<Outcome> {
        let exchange = async {
            net::send(socket, &order).await?;
            net::receive(socket).await
        };
        tokio::select! {
            outcome = exchange => outcome,
            () = self.shared.until_down(self.node) => Err(ErrorKind::NotConnected.into()),
        }
    }
}

#[async_trait]
impl BodyDelegate for Delegate {
    async fn read(&self, order: ReadOrder, lease: ReadLease) -> bool {
        let Some(mut socket) = self.connect().await else { return false };
        if !matches!(
            timeout(FIRST_BYTES_MAX, self.order(&mut socket, Order::Read(order))).await,
            Ok(Ok(Outcome::Reading))
        ) {
            return false;
        }
        let (shared, node) = (self.shared.clone(), self.node);
        tokio::spawn(async move {
            tokio::select! {
                faults = net::receive(&mut socket) => lease.finish(faults.unwrap_or_default()),
                () = shared.until_down(node) => {}
            }
        });
        self.is_reading.store(true, Ordering::Relaxed);
        true
    }

    async fn write(&self, order: WriteOrder) -> Option<Result<WrittenBody, Error>> {
        let mut socket = self.connect().await?;
        self.admission.lock().take_if(|_| self.closing.is_some());
        let ordered = self.order(&mut socket, Order::Write { order, secret: self.secret.clone() });
        let Some(outcome) = self.closing.clone().unwrap_or_default().run_until_cancelled(ordered).await else {
            self.is_interrupted.store(true, Ordering::Relaxed);
            return Some(Err(Error::Unavailable("the primary node is handing over".into())));
        };
        match outcome {
            Ok(Outcome::Declined) => None,
            Ok(Outcome::Written(written)) => Some(Ok(written)),
            Ok(Outcome::Failed(failure)) => Some(Err(failure.into())),
            // The node may have read a part of the body, so the rest must not be asked for.
            Ok(Outcome::Reading) | Err(_) => {
                Some(Err(Error::Unavailable("the node that receives the body has failed".into())))
            }
        }
    }
}

impl Front {
    /// Answers a request as the primary, and leaves a large body to the node that has forwarded it.
    pub(in crate::front) async fn answer_here(
        &self,
        primary: &Primary,
        request: Request<Incoming>,
        origin: Origin,
        admission: Option<TaskTrackerToken>,
    ) -> Result<HttpResponse, HttpError> {
        let store = &primary.store;
        let Some((node, ticket)) = origin.ticket else { return store.answer(request, origin.client).await };
        let (head, body) = request.into_parts();
        let secret = if head.method == Method::PUT { store.secret_of(&head) } else { None };
        let delegate = Arc::new(Delegate {
            shared: self.shared.clone(),
            node,
            ticket,
            secret,
            is_reading: false.into(),
            admission: Mutex::new(admission),
            closing: origin.can_repeat.then(|| primary.closing.clone()),
            is_interrupted: false.into(),
        });
        let mut response =
            with_delegate(delegate.clone(), store.answer(Request::from_parts(head, body), origin.client)).await?;
        if delegate.is_reading.load(Ordering::Relaxed)
            && response.status().is_success()
            && let Some(length) = response.headers_mut().remove(CONTENT_LENGTH)
        {
            response.headers_mut().insert(&LENGTH, length);
        }
        if delegate.is_interrupted.load(Ordering::Relaxed) && response.status().is_server_error() {
            response.headers_mut().insert(&REPEAT, 1.into());
        }
        Ok(response)
    }
}
