//! Answers the operations whose request is one JSON message, as is the payload of their reply unless that is object data.
use super::ApiServer;
use super::answer::RequestOutcome;
use crate::framing::MessageReader;
use crate::message::{ApiAnswer, UNKNOWN_OPERATION};
use crate::operations::{Payload, account_server, bucket_server, decode, encode, object_server};
use hyper::body::Incoming;
use storage_object::early::{self, HeldSegment, OpenChunk, SegmentsQuery};
use storage_object::{Error, copies, journal, locations, publication, recovery_window};
use storage_s3::admin::relay::SEND_OPERATION;
use tokio_util::sync::CancellationToken;

/// The operations that are not declared in [`crate::operations`]: object data follows their request, they belong to the trait for
/// chunks, or they are no part of the replicator's traits.
const IRREGULAR: [&str; 10] = [
    copies::RESTORE_OPERATION,
    publication::STAGE_OPERATION,
    journal::OPERATION,
    SEND_OPERATION,
    early::OPEN_WRITES_OPERATION,
    early::READ_OPEN_OPERATION,
    early::SEGMENTS_OPERATION,
    early::PUT_OPERATION,
    early::HELD_OPERATION,
    early::APPLY_OPERATION,
];

/// Returns the operation of this name, if it is one with JSON messages.
pub(super) fn find(name: &str) -> Option<&'static str> {
    let declared = object_server::json_names().chain(bucket_server::json_names()).chain(account_server::json_names());
    declared.chain(IRREGULAR).find(|known| *known == name)
}

/// Answers an operation that [`find`] has returned.
pub(super) async fn answer(
    server: &ApiServer,
    name: &str,
    body: Incoming,
    leaving: &CancellationToken,
) -> RequestOutcome {
    if server.is_read_only && name != locations::OPERATION {
        return Err(Error::Unavailable("the store has no primary node".into()));
    }

    let mut reader = MessageReader::new(body);
    let request = reader.message().await?.unwrap_or_default();
    let objects = &server.objects;
    let reply = match name {
        copies::RESTORE_OPERATION => {
            let restore = decode(name, &request)?;
            encode(name, &objects.copies.restore_version(restore, Some(reader.rest())).await?)?
        }
        publication::STAGE_OPERATION => {
            let (stage, has_body): (_, bool) = decode(name, &request)?;
            encode(name, &objects.publisher.stage(stage, has_body.then(|| reader.rest())).await?)?
        }
        early::OPEN_WRITES_OPERATION => {
            let query = decode(name, &request)?;
            let answered = leaving.run_until_cancelled(objects.uploads.open_writes(query)).await;
            encode(name, &answered.ok_or_else(|| Error::Unavailable("the connection is closing".into()))?)?
        }
        early::READ_OPEN_OPERATION => {
            let OpenChunk { bucket, id, number } = decode(name, &request)?;
            return Ok((ApiAnswer::Done, Payload::Bytes(objects.uploads.read_open(&bucket, id, number).await?)));
        }
        early::SEGMENTS_OPERATION => {
            let SegmentsQuery { bucket, key, id } = decode(name, &request)?;
            encode(name, &objects.uploads.segments(&bucket, &key, id).await?)?
        }
        early::PUT_OPERATION => {
            let piece = decode(name, &request)?;
            objects.replicas.put_segment_piece(piece, reader.rest()).await?;
            encode(name, &())?
        }
        early::HELD_OPERATION => {
            let query = decode(name, &request)?;
            let held = objects.replicas.held_segments(query).await?;
            encode(name, &Vec::from_iter(held.into_iter().map(|(id, numbers)| HeldSegment(id, numbers))))?
        }
        early::APPLY_OPERATION => {
            let assembly = decode(name, &request)?;
            encode(name, &objects.replicas.apply_segments(assembly).await?)?
        }
        journal::OPERATION => encode(name, &objects.journal.execute(decode(name, &request)?).await?)?,
        SEND_OPERATION => {
            let (method, path, body) = decode(name, &request)?;
            let sent = server.relay.send(method, path, body).await;
            let reply = sent.map_err(Error::unavailable)?;
            encode(name, &(reply.status, String::from_utf8_lossy(&reply.body)))?
        }
        // A read of the ordered feed waits without a limit, which would keep the connection from closing.
        recovery_window::OPERATION => {
            let answered = leaving.run_until_cancelled(answer_declared(server, name, &request)).await;
            answered.ok_or_else(|| Error::Unavailable("the connection is closing".into()))??
        }
        _ => answer_declared(server, name, &request).await?,
    };
    Ok((ApiAnswer::Done, Payload::Messages(Box::new(std::iter::once(reply)))))
}

/// Answers one of [`crate::operations`]. A server that lacks a service does not know its operations.
async fn answer_declared(server: &ApiServer, name: &str, request: &[u8]) -> Result<Vec<u8>, Error> {
    if let Some(reply) = object_server::answer_json(&server.objects, name, request).await? {
        return Ok(reply);
    }
    if let Some(provisioner) = &server.provisioner
        && let Some(reply) = bucket_server::answer_json(provisioner, name, request).await?
    {
        return Ok(reply);
    }
    if let Some(accounts) = &server.accounts
        && let Some(reply) = account_server::answer_json(accounts, name, request).await?
    {
        return Ok(reply);
    }
    Err(Error::Invalid(format!("{name} {UNKNOWN_OPERATION}")))
}
