//! Answers the operations whose request is one JSON message, as is the payload of their reply.
use super::ApiServer;
use super::answer::{HttpAnswer, Payload, RequestOutcome, respond};
use crate::account::sharing;
use crate::api::framing::MessageReader;
use crate::api::message::{ApiAnswer, UNKNOWN_OPERATION, status_of};
use crate::feed::activity;
use crate::object::Error;
use hyper::body::Incoming;
use std::time::Duration;

/// Answers the operation for shared accounts, or the one for changed buckets.
pub(super) async fn answer(server: &ApiServer, operation: &str, body: Incoming) -> HttpAnswer {
    let outcome = Box::pin(run(server, operation, body)).await;
    respond(outcome.as_ref().map_or_else(status_of, |_| 200), outcome)
}

async fn run(server: &ApiServer, operation: &str, body: Incoming) -> RequestOutcome {
    if server.is_read_only {
        return Err(Error::Unavailable("the store has no primary node".into()));
    }
    let invalid = |error: serde_json::Error| Error::Invalid(format!("{operation}: {error}"));
    let message = MessageReader::new(body).message().await?.unwrap_or_default();
    let response = match (operation, &server.accounts) {
        (activity::OPERATION, _) => {
            let (token, wait_millis): (String, u64) = serde_json::from_slice(&message).map_err(invalid)?;
            serde_json::to_vec(&server.objects.activity(&token, Duration::from_millis(wait_millis)).await?)
        }
        (sharing::OPERATION, Some(accounts)) => {
            serde_json::to_vec(&accounts.share(serde_json::from_slice(&message).map_err(invalid)?).await?)
        }
        _ => return Err(Error::Invalid(format!("{operation} {UNKNOWN_OPERATION}"))),
    };
    Ok((ApiAnswer::Done, Payload::Messages(Box::new(std::iter::once(response.map_err(invalid)?)))))
}
