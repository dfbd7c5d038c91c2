//! Implements [`Store`] for a store in another process, through its private API over a single connection.
//!
//! Requests are idempotent and are retried on the next connection for a limited time. A request with a streamed body
//! cannot be replayed, so its caller must retry. An unreachable store returns [`Error::Unavailable`], never "not
//! found". `network/line.rs` maintains the connection.

/// Takes a value from an answer, and fails unless the answer has the expected form.
macro_rules! unpack {
    ($answer:expr, $pattern:pat => $value:expr) => {
        match $answer {
            $pattern => Ok($value),
            other => Err($crate::bundled::network::unexpected(&other)),
        }
    };
}

mod audit;
mod chunks;
mod commands;
mod failover;
pub mod line;
mod readers;

use crate::audit::{OfferedEntry, log};
use crate::external::ExternalStore;
use crate::{Applied, Body, Client, DrillReply, DrillRequest, Error, ObjectOperations, Pieces, Readers, Store};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::HeaderValue;
use isthmus_report::capability::Capability;
use line::{AskBody, Failures, Line, Target};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage_api::framing::{MessageReader, framed};
use storage_api::message::{AUDIT_HEADER, ApiAnswer, ApiCall, ApiReply, ApiRequest, PATH_PREFIX, error_from_bytes};
use storage_api::operations::{
    ApiClient, BRIEF, CONNECT_TIMEOUT, Delivery, Location, Reaches, decode, encode, has_messages, unexpected,
};
use storage_core::identity::Identity;
use storage_model::version::{Version, VersionId};
use storage_object::audit::AuditEntry;
use storage_object::copies::{self, Restore, Restored};
use storage_object::{coordination, publication};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A store reached over its private API.
pub struct NetworkStore {
    endpoint: String,
    line: watch::Receiver<Line>,
    failures: watch::Receiver<Failures>,
    audit: mpsc::Sender<AuditEntry>,
}

/// An answer, and a reader for the messages or bytes after it.
type Answered = (ApiAnswer, MessageReader<Incoming>);
/// The connection broke before an answer came.
struct ConnectionBroken(String);

impl NetworkStore {
    /// Starts a task on `tasks` that connects to the store, and reconnects, until `stop`. The store need not be
    /// running yet.
    pub fn start(
        target: Target,
        identity: Arc<Identity>,
        tasks: &TaskTracker,
        stop: CancellationToken,
    ) -> NetworkStore {
        let endpoint = target.endpoint.clone();
        let (tell, line) = watch::channel(Line::Down("not connected yet".into()));
        let (publish_failures, failures) = watch::channel(Failures::default());
        let (audit, entries) = mpsc::channel(audit::WAITING_MAX);
        tasks.spawn(stop.clone().run_until_cancelled_owned(audit::deliver(entries, line.clone())));
        tasks.spawn(line::maintain(target, identity, tell, publish_failures, tasks.clone(), stop));
        NetworkStore { endpoint, line, failures, audit }
    }

    /// Sends a request that is safe to repeat, and repeats it on new connections while `time_limit` lasts.
    async fn ask(&self, call: ApiCall, time_limit: Duration) -> Result<Answered, Error> {
        self.ask_encoded(call.operation(), framed(&ApiRequest::from(call).to_bytes()), time_limit).await
    }

    /// Sends a request that is safe to repeat, and whose answer is not followed by anything.
    async fn answer_to(&self, call: ApiCall) -> Result<ApiAnswer, Error> {
        Ok(self.ask(call, CONNECT_TIMEOUT).await?.0)
    }

    async fn ask_encoded(&self, operation: &str, question: Bytes, time_limit: Duration) -> Result<Answered, Error> {
        let deadline = Instant::now() + time_limit;
        let mut broken: Option<(u64, String)> = None;
        loop {
            let (number, sender) = self.wait_for_connection(broken, deadline).await?;
            let body = Full::new(question.clone()).map_err(|never| match never {}).boxed_unsync();
            match exchange(sender, operation, body).await {
                Ok(answered) => return answered,
                Err(ConnectionBroken(why)) => broken = Some((number, why)),
            }
        }
    }

    /// Sends a JSON request that object data may follow, without repeating it.
    async fn ask_json_once<T: DeserializeOwned>(
        &self,
        operation: &str,
        request: impl Serialize,
        body: Option<Body>,
    ) -> Result<T, Error> {
        let head = framed(&encode(operation, &request)?);
        let (_, mut reader) = self.ask_once(operation, head, stream::iter(body).flatten().boxed()).await?;
        decode(operation, &reader.message().await?.unwrap_or_default())
    }

    /// Sends a request with a body. It is sent once, because the body cannot be read twice.
    async fn ask_with_body(&self, call: ApiCall, body: Body) -> Result<ApiAnswer, Error> {
        Ok(self.ask_once(call.operation(), framed(&ApiRequest::from(call).to_bytes()), body).await?.0)
    }

    async fn ask_once(&self, operation: &str, head: Bytes, body: Body) -> Result<Answered, Error> {
        let (_, sender) = self.wait_for_connection(None, Instant::now() + CONNECT_TIMEOUT).await?;
        let failed: Arc<OnceLock<String>> = Arc::default();
        match exchange(sender, operation, request_body(head, body, failed.clone())).await {
            Ok(answered) => answered,
            Err(ConnectionBroken(why)) => Err(match failed.get() {
                Some(why) => Error::Body(std::io::Error::other(why.clone())),
                None => Error::unavailable(why),
            }),
        }
    }

    /// Sends an encoded request that no object data follows.
    async fn deliver(&self, operation: &str, request: &[u8], delivery: Delivery) -> Result<Answered, Error> {
        let request = framed(request);
        match delivery {
            Delivery::Repeated(connect_within) => self.ask_encoded(operation, request, connect_within).await,
            Delivery::Within(limit) => {
                let answered = tokio::time::timeout(limit, self.ask_encoded(operation, request, BRIEF)).await;
                answered.unwrap_or_else(|_| Err(self.away("the request timed out")))
            }
            Delivery::Once => self.ask_once(operation, request, stream::empty().boxed()).await,
        }
    }

    /// Waits for a connection that is up and is not the one that broke.
    async fn wait_for_connection(
        &self,
        broken: Option<(u64, String)>,
        deadline: Instant,
    ) -> Result<(u64, line::Sender), Error> {
        let mut connection = self.line.clone();
        let usable = |connection: &Line| match (connection, &broken) {
            (Line::Up { number, .. }, Some((broken, _))) => number != broken,
            (Line::Up { .. }, None) => true,
            (Line::Down(_), _) => false,
        };
        let standing = tokio::time::timeout_at(deadline, connection.wait_for(usable)).await;
        match standing {
            Ok(Ok(standing)) => match &*standing {
                Line::Up { number, sender } => Ok((*number, sender.clone())),
                Line::Down(why) => Err(self.away(why)),
            },
            Ok(Err(_)) => Err(self.away("this process is stopping")),
            Err(_) => {
                let why = self.trouble().or(broken.map(|(_, why)| why));
                Err(Error::unavailable(
                    why.unwrap_or_else(|| format!("the store at {} was unreachable", self.endpoint)),
                ))
            }
        }
    }

    fn away(&self, why: &str) -> Error {
        Error::unavailable(format!("the store at {} cannot be reached: {why}", self.endpoint))
    }
}

impl<S> Reaches<S> for NetworkStore {
    fn location(&self) -> Location<'_, S> {
        Location::OtherProcess(self)
    }
}

#[async_trait]
#[isthmus_macros::outline]
impl ApiClient for NetworkStore {
    async fn send_json(&self, name: &str, request: Vec<u8>, delivery: Delivery) -> Result<Bytes, Error> {
        let (_, mut reader) = self.deliver(name, &request, delivery).await?;
        Ok(reader.message().await?.unwrap_or_default())
    }

    async fn send_tagged(&self, call: ApiCall, delivery: Delivery) -> Result<(ApiAnswer, Vec<Bytes>), Error> {
        let operation = call.operation();
        let request = ApiRequest::from(call).to_bytes();
        let (answer, mut reader) = self.deliver(operation, &request, delivery).await?;

        let mut messages = Vec::new();
        if has_messages(&answer) {
            while let Some(message) = reader.message().await.map_err(Error::unavailable)? {
                messages.push(message);
            }
        }
        Ok((answer, messages))
    }
}

/// Sends one request on one connection and reads the answer.
async fn exchange(
    mut sender: line::Sender,
    operation: &str,
    body: AskBody,
) -> Result<Result<Answered, Error>, ConnectionBroken> {
    let broken = |err: &dyn std::fmt::Display| ConnectionBroken(format!("the connection to the store failed: {err}"));
    let request = hyper::Request::post(format!("https://store{PATH_PREFIX}{operation}")).body(body);
    let mut request = request.expect("an operation name is a valid URL path");
    let offered = OfferedEntry::current();
    if let Some(Ok(entry)) =
        offered.as_ref().map(|it| HeaderValue::try_from(serde_json::json!(it.entry).to_string().into_bytes()))
    {
        request.headers_mut().insert(AUDIT_HEADER, entry);
    }
    let response = sender.send_request(request).await.map_err(|err| broken(&err))?;
    if let Some(offered) = offered.filter(|_| response.headers().contains_key(AUDIT_HEADER)) {
        offered.is_written.store(true, Ordering::Relaxed);
    }
    let status = response.status();
    let mut reader = MessageReader::new(response.into_body());
    let message = match reader.message().await {
        Ok(Some(message)) => message,
        Ok(None) => {
            return Ok(Err(Error::unavailable(format!(
                "{operation}: empty response from the store, HTTP status {status}"
            ))));
        }
        Err(err) => return Err(broken(&err)),
    };
    if !status.is_success() {
        return Ok(Err(error_from_bytes(&message)));
    }
    Ok(match ApiReply::from_bytes(&message) {
        Ok(reply) => Ok((reply.answer, reader)),
        Err(err) => Err(Error::Invalid(format!("{operation}: cannot decode the store's response: {err}"))),
    })
}

#[async_trait]
#[isthmus_macros::outline]
impl Client for NetworkStore {
    async fn drill(&self, bucket: &str, request: DrillRequest) -> Result<DrillReply, Error> {
        match self.ask(ApiCall::Scratch { bucket: bucket.into(), request }, CONNECT_TIMEOUT).await? {
            (ApiAnswer::Done, _) => Ok(DrillReply::Nothing),
            (ApiAnswer::Made(id), _) => Ok(DrillReply::Made(id)),
            (ApiAnswer::Bytes { .. }, reader) => {
                let chunks: Vec<Bytes> = reader.rest().try_collect().await.map_err(Error::Body)?;
                Ok(DrillReply::Read(chunks.concat().into()))
            }
            (other, _) => Err(unexpected(&other)),
        }
    }
}

#[async_trait]
#[isthmus_macros::outline]
impl Store for NetworkStore {
    async fn read_version(&self, bucket: &str, key: &str, id: VersionId) -> Result<Body, Error> {
        let call = ApiCall::ReadVersion { bucket: bucket.into(), key: key.into(), id, knows_encryption: true };
        let (answer, reader) = self.ask(call, CONNECT_TIMEOUT).await?;
        unpack!(answer, ApiAnswer::Bytes { .. } => reader.rest())
    }

    async fn apply_version(
        &self,
        bucket: &str,
        version: Version,
        body: Option<Body>,
        traceparent: Option<String>,
    ) -> Result<Applied, Error> {
        let (version, has_body) = (Box::new(version), body.is_some());
        let call = ApiCall::Apply { bucket: bucket.into(), version, has_body, traceparent };
        let answer = match body {
            None => self.answer_to(call).await?,
            Some(body) => self.ask_with_body(call, body).await?,
        };
        unpack!(answer, ApiAnswer::Applied(applied) => applied)
    }

    async fn versions_of(&self, bucket: &str, key: &str) -> Result<Vec<Version>, Error> {
        self.versions_since(bucket, key, None).await
    }
    async fn coordinate(
        &self,
        request: coordination::Request,
        body: Option<Body>,
    ) -> Result<(coordination::Reply, Option<Body>), Error> {
        let is_repeatable = !matches!(request, coordination::Request::Move { .. });
        let call = ApiCall::Coordinate { request: Box::new(request) };
        let (answer, data) = match body {
            None if is_repeatable => self.ask(call, CONNECT_TIMEOUT).await.map(|(it, rest)| (it, Some(rest)))?,
            body => (self.ask_with_body(call, body.unwrap_or_else(|| stream::empty().boxed())).await?, None),
        };
        unpack!(answer, ApiAnswer::Coordinated(reply) => (*reply, data.map(|reader| reader.rest())))
    }

    async fn repair_data(&self, bucket: &str, key: &str, id: VersionId, body: Body) -> Result<(), Error> {
        let call = ApiCall::RestoreData { bucket: bucket.into(), key: key.into(), id };
        unpack!(self.ask_with_body(call, body).await?, ApiAnswer::Done => ())
    }

    async fn restore_version(&self, restore: Restore, body: Option<Body>) -> Result<Restored, Error> {
        self.ask_json_once(copies::RESTORE_OPERATION, restore, body).await
    }

    async fn stage_replica(&self, stage: publication::Stage, body: Option<Body>) -> Result<Applied, Error> {
        self.ask_json_once(publication::STAGE_OPERATION, (stage, body.is_some()), body).await
    }

    fn audit(&self, entry: AuditEntry) {
        // This copy remains if the process ends before the store has the entry.
        log(&entry);
        if self.audit.try_send(entry).is_err() {
            tracing::error!("An audit entry cannot be queued for the store, so it is only in this log.");
        }
    }

    fn pieces(&self) -> Option<&dyn Pieces> {
        Some(self)
    }

    fn readers(&self) -> Option<&dyn Readers> {
        Some(self)
    }

    fn client(&self) -> Option<&dyn Client> {
        Some(self)
    }

    fn trouble(&self) -> Option<String> {
        match &*self.line.borrow() {
            Line::Up { .. } => None,
            Line::Down(why) => Some(format!("the store at {} cannot be reached: {why}", self.endpoint)),
        }
    }

    fn has_tls_failed(&self) -> bool {
        self.failures.borrow().in_tls
    }

    fn session(&self) -> Option<u64> {
        let failures = self.failures.borrow().count;
        matches!(*self.line.borrow(), Line::Up { .. }).then_some(failures)
    }
    async fn prepare(&self, _bucket: &str, _version: &Version) -> Result<Option<Version>, Error> {
        Ok(None)
    }
    async fn keep_versions(&self, bucket: &str, _object_lock: bool) -> Result<(), Error> {
        Err(Error::Invalid(format!(
            "create bucket {bucket} with versioning at that site first; its store creates buckets only through the S3 \
             API or its configuration file"
        )))
    }
    fn capabilities(&self) -> &'static [Capability] {
        &Capability::ALL
    }
    fn external(&self) -> Option<&ExternalStore> {
        None
    }
}

/// Builds the body of a request from its head and the bytes after it. An error while reading the bytes is kept in
/// `failed`, because the connection only reports that the request broke.
fn request_body(head: Bytes, body: Body, failed: Arc<OnceLock<String>>) -> AskBody {
    let bytes = body.inspect_err(move |err| _ = failed.set(err.to_string())).map_ok(Frame::data);
    StreamBody::new(stream::once(std::future::ready(Ok(Frame::data(head)))).chain(bytes)).boxed_unsync()
}

#[cfg(test)]
pub(crate) mod tests;
