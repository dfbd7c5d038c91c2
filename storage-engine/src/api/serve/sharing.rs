//! Answers the operation for shared accounts. Its request is one JSON message, and so is the payload of its reply.
use super::ApiServer;
use super::answer::{HttpAnswer, Payload, RequestOutcome, respond};
use crate::account::sharing::OPERATION;
use crate::api::framing::MessageReader;
use crate::api::message::{ApiAnswer, UNKNOWN_OPERATION, status_of};
use crate::object::Error;
use hyper::body::Incoming;

pub(super) async fn answer(server: &ApiServer, body: Incoming) -> HttpAnswer {
    let outcome = Box::pin(run(server, body)).await;
    respond(outcome.as_ref().map_or_else(status_of, |_| 200), outcome)
}

async fn run(server: &ApiServer, body: Incoming) -> RequestOutcome {
    if server.is_read_only {
        return Err(Error::Unavailable("the store has no primary node".into()));
    }
    let accounts =
        server.accounts.as_ref().ok_or_else(|| Error::Invalid(format!("{OPERATION} {UNKNOWN_OPERATION}")))?;
    let invalid = |error| Error::Invalid(format!("{OPERATION}: {error}"));
    let message = MessageReader::new(body).message().await?.unwrap_or_default();
    let response = accounts.share(serde_json::from_slice(&message).map_err(invalid)?).await?;
    let response = serde_json::to_vec(&response).map_err(invalid)?;
    Ok((ApiAnswer::Done, Payload::Messages(Box::new(std::iter::once(response)))))
}
