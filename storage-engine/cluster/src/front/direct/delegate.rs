//! The primary's side of a direct transfer, and the messages of both sides.
use crate::front::Front;
use crate::front::forward::Origin;
use crate::net::orders::Subject;
use crate::net::{self, Socket};
use crate::primary::Primary;
use crate::shared::Shared;
use async_trait::async_trait;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, CONTENT_LENGTH, HeaderName};
use hyper::{Method, Request};
use parking_lot::Mutex;
use s3s::{HttpError, HttpResponse};
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use storage_api::message::{error_from_bytes, error_to_bytes};
use storage_object::Error;
use storage_object::direct::{BodyDelegate, ReadLease, ReadOrder, WriteOrder, WrittenBody, with_delegate};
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
        // An error in the body may come from the store itself, and must then not be reported as the client's fault.
        let error = match error {
            Error::Body(error) => error.downcast().unwrap_or_else(Error::Body),
            other => other,
        };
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

/// The primary's handle to the node that has forwarded one request, through which it orders a direct transfer.
struct Delegate {
    shared: Arc<Shared>,
    node: usize,
    ticket: u64,
    secret: Option<String>,
    /// The user and the bucket of the request, if a bandwidth limit applies to it.
    limited: Mutex<Option<[Option<String>; 2]>>,
    progress: Mutex<Progress>,
    /// Makes a planned end of the term wait for the request.
    admission: Mutex<Option<TaskTrackerToken>>,
    /// The token that is cancelled when the term closes. It is only set if the node can repeat its upload in the next term.
    closing: Option<CancellationToken>,
}

/// How far the forwarding node has processed the request body.
#[derive(Clone, Copy)]
enum Progress {
    Nothing,
    Reading,
    Written,
    /// The term has ended while the node was writing.
    Interrupted,
}

impl Delegate {
    async fn connect(&self) -> Option<Socket> {
        let subject = Subject::Transfer { ticket: self.ticket, limited: self.limited.lock().clone() };
        self.shared.begin_exchange(self.node, &subject).await.ok()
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
            let faults = tokio::select! {
                faults = net::receive(&mut socket) => faults,
                () = shared.until_down(node) => return,
            };
            if faults.is_ok() {
                shared.idle_connections.keep(node, socket);
            }
            lease.finish(faults.unwrap_or_default());
        });
        *self.progress.lock() = Progress::Reading;
        true
    }

    async fn write(&self, order: WriteOrder) -> Option<Result<WrittenBody, Error>> {
        let mut socket = self.connect().await?;
        self.admission.lock().take_if(|_| self.closing.is_some());
        let ordered = self.order(&mut socket, Order::Write { order, secret: self.secret.clone() });
        let Some(outcome) = self.closing.clone().unwrap_or_default().run_until_cancelled(ordered).await else {
            *self.progress.lock() = Progress::Interrupted;
            return Some(Err(Error::Unavailable("the primary node is handing over".into())));
        };
        if matches!(outcome, Ok(Outcome::Declined | Outcome::Written(_) | Outcome::Failed(_))) {
            self.shared.idle_connections.keep(self.node, socket);
        }

        match outcome {
            Ok(Outcome::Declined) => None,
            Ok(Outcome::Written(written)) => {
                *self.progress.lock() = Progress::Written;
                Some(Ok(written))
            }
            Ok(Outcome::Failed(failure)) => Some(Err(failure.into())),
            // The node may have read a part of the body, so the rest must not be asked for.
            Ok(Outcome::Reading) | Err(_) => {
                Some(Err(Error::Unavailable("the node that receives the body has failed".into())))
            }
        }
    }

    fn keep_to_limits(&self, user: Option<&str>, bucket: Option<&str>) {
        *self.limited.lock() = Some([user, bucket].map(|name| name.map(str::to_owned)));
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
            limited: Mutex::default(),
            progress: Mutex::new(Progress::Nothing),
            admission: Mutex::new(admission),
            closing: origin.can_repeat.then(|| primary.closing.clone()),
        });
        let mut response =
            with_delegate(delegate.clone(), store.answer(Request::from_parts(head, body), origin.client)).await?;

        let (progress, status) = (*delegate.progress.lock(), response.status());
        let headers = response.headers_mut();
        match progress {
            Progress::Reading if status.is_success() => {
                if let Some(length) = headers.remove(CONTENT_LENGTH) {
                    headers.insert(&LENGTH, length);
                }
            }
            // The store closes a connection whose body it has not read, but the node has ended this one without data. If that
            // end has not arrived, hyper closes the connection by itself.
            Progress::Written if origin.can_end_body => drop(headers.remove(CONNECTION)),
            Progress::Interrupted if status.is_server_error() => drop(headers.insert(&REPEAT, 1.into())),
            _ => {}
        }
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_order_to_read_may_lack_the_slots_of_the_primary() {
        let first = r#"{"read":{"record":"00","range":{"start":0,"end":9},"customer_key":null"#;
        let rewritten = |json: &str| serde_json::to_string(&serde_json::from_str::<Order>(json).unwrap()).unwrap();
        let with_slots =
            |end: usize| [first, r#","primary_slots":{"start":0,"end":"#, &end.to_string(), "}}}"].concat();
        assert_eq!(rewritten(&with_slots(4)), with_slots(4));
        assert_eq!(rewritten(&[first, "}}"].concat()), with_slots(0));
    }
}
