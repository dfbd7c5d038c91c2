//! Delivers audit entries to a store in another process, in order. They wait in memory while it is unreachable.
use super::exchange;
use super::line::Line;
use crate::Error;
use http_body_util::{BodyExt, Full};
use std::time::Duration;
use storage_api::framing::framed;
use storage_api::message::AUDIT_OPERATION;
use storage_object::audit::AuditEntry;
use tokio::sync::{mpsc, watch};

/// The most entries that wait for the store.
pub(super) const WAITING_MAX: usize = 4096;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Sends entries until their sender is dropped.
pub(super) async fn deliver(mut entries: mpsc::Receiver<AuditEntry>, connection: watch::Receiver<Line>) {
    while let Some(entry) = entries.recv().await {
        // The connection to the store logs and reports its own failures.
        while !send(&entry, &connection).await {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// Returns whether the entry needs no further attempt.
async fn send(entry: &AuditEntry, connection: &watch::Receiver<Line>) -> bool {
    let sender = match &*connection.borrow() {
        Line::Up { sender, .. } => sender.clone(),
        Line::Down(_) => return false,
    };
    let message = framed(serde_json::json!(entry).to_string().as_bytes());
    match exchange(sender, AUDIT_OPERATION, Full::new(message).map_err(|never| match never {}).boxed_unsync()).await {
        Ok(Ok(_)) => true,
        Ok(Err(error @ Error::Invalid(_))) => {
            tracing::warn!(%error, request = entry.request, "The store has refused an audit entry.");
            true
        }
        _ => false,
    }
}
