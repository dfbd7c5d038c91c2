//! Writes the audit lines of a replicator in another process, which has no audit log of its own.
use super::ApiServer;
use super::answer::{HttpAnswer, RequestOutcome};
use crate::framing::MessageReader;
use crate::message::{AUDIT_HEADER, ApiAnswer};
use crate::operations::Payload;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use std::sync::Arc;
use storage_object::Error;
use storage_object::audit::{AuditEntry, RequestChanges};
use tokio_util::sync::CancellationToken;

/// Writes the entry in a request's body. This needs no drive, so it also works without a primary.
pub(super) async fn record(server: &ApiServer, body: Incoming) -> RequestOutcome {
    let message = MessageReader::new(body).message().await?.unwrap_or_default();
    let entry = serde_json::from_slice(&message);
    server.objects.audit.write_entry(&entry.map_err(|error| Error::Invalid(format!("invalid audit entry: {error}")))?);
    Ok((ApiAnswer::Done, Payload::Nothing))
}

/// Answers a request. If it has an entry in [`AUDIT_HEADER`] and changes something, the entry is written with the changes.
pub(super) async fn answer(
    server: Arc<ApiServer>,
    request: Request<Incoming>,
    leaving: CancellationToken,
) -> HttpAnswer {
    let header = request.headers().get(AUDIT_HEADER);
    let entry = header.and_then(|entry| serde_json::from_slice::<AuditEntry>(entry.as_bytes()).ok());
    let answering = Box::pin(server.answer(request, &leaving));
    let Some(entry) = entry else { return answering.await };
    let collected = RequestChanges::default();
    let mut response = collected.clone().collect(answering).await;
    let changes = collected.take();
    if !changes.is_empty() {
        let status = response.status().as_u16();
        server.objects.audit.write_entry(&AuditEntry { changes, status, ..entry });
        response.headers_mut().insert(AUDIT_HEADER, HeaderValue::from_static("written"));
    }
    response
}
