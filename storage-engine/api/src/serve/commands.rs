//! Hands admin commands to a replicator and takes its replies. The first command on each connection asks for its release.
use super::answer::RequestOutcome;
use super::{ApiServer, read};
use crate::message::{ApiAnswer, ApiCall};
use crate::operations::Payload;
use hyper::body::Incoming;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use storage_core::listen::{ReadError, read_limited};
use storage_core::release::{self, OldRelease};
use storage_object::{Body, Error};
use storage_s3::admin::relay::{Command, REPLY_BYTES_MAX, Reply};
use tokio_util::sync::CancellationToken;

/// The ID of the command that asks for the release. All other commands have a UUID.
const RELEASE_COMMAND_ID: &str = "release";

/// What one connection has shown about the release of its replicator.
///
/// The Hello request is the same in every release. The store therefore uses the replicator's first poll for commands, which
/// follows that request at once, to ask for the replicator's own report on its software.
#[derive(Default)]
pub(super) struct ReplicatorRelease {
    was_asked: AtomicBool,
    old: OnceLock<OldRelease>,
}

impl ReplicatorRelease {
    /// Fails if the replicator is known to be too old. The replicator shows the error in its status.
    pub fn check(&self) -> Result<(), Error> {
        match self.old.get() {
            Some(old) => Err(Error::unavailable(format!("the store refuses this replicator: {old}"))),
            None => Ok(()),
        }
    }

    /// Returns the command that asks for the release, unless it was sent already.
    fn take_command(&self) -> Option<Command> {
        let is_first = !self.was_asked.swap(true, Ordering::Relaxed);
        is_first.then(|| Command {
            id: RELEASE_COMMAND_ID.into(),
            method: "GET".into(),
            path_and_query: "/software".into(),
            body: String::new(),
        })
    }

    /// Reads the reply to that command. A replicator that cannot answer it, such as a standby, is not refused.
    fn note_reply(&self, body: &[u8]) {
        let report: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
        if let Some(Err(old)) = report["release"].as_str().map(release::check) {
            tracing::error!(error = %old, "Refused a replicator.");
            self.old.get_or_init(|| old);
        }
    }
}

/// Answers a poll for a command, or takes the reply to one.
pub(super) async fn answer(
    server: &ApiServer,
    request: hyper::Request<Incoming>,
    release: &ReplicatorRelease,
    leaving: &CancellationToken,
) -> RequestOutcome {
    let (call, body) = read(request).await?;
    if server.is_read_only {
        return Err(Error::Unavailable("the store has no primary node".into()));
    }

    let answer = match call {
        ApiCall::NextCommand { .. } if let Some(command) = release.take_command() => ApiAnswer::Command(Some(command)),
        ApiCall::NextCommand { replicator } => {
            let command = leaving.run_until_cancelled(server.relay.next(&replicator)).await;
            ApiAnswer::Command(command.ok_or_else(|| Error::Unavailable("the connection is closing".into()))?)
        }
        ApiCall::CommandReply { id, status } => {
            let body = read_reply(body.rest()).await?;
            if id == RELEASE_COMMAND_ID {
                release.note_reply(&body);
            } else {
                server.relay.reply(&id, Reply { status, body: body.into() });
            }
            ApiAnswer::Done
        }
        other => return Err(Error::Invalid(format!("{} does not concern a command", other.operation()))),
    };
    Ok((answer, Payload::Nothing))
}

/// Reads the response body of an admin command.
async fn read_reply(body: Body) -> Result<Vec<u8>, Error> {
    read_limited(body, REPLY_BYTES_MAX).await.map_err(|error| match error {
        ReadError::TooLarge => Error::Invalid(format!("the reply to a command is larger than {REPLY_BYTES_MAX} bytes")),
        ReadError::Failed(error) => Error::Body(error),
    })
}
