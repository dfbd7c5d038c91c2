//! The queue through which admin commands, and the S3 requests that need other sites, reach the replicator.
//!
//! A store never connects to a replicator, so replicators long-poll this queue. Each command is handed out at most once. Of
//! several replicators, the one with the lowest name gets all commands, because a drill or a comparison is known only to the
//! process that started it.
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use storage_drive::entropy;
use storage_object::long_poll::{OnDrop, Presence, poll};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

/// The largest body of a reply.
pub const REPLY_BYTES_MAX: usize = 64 << 20;
/// The operation of the private API with which a standby replicator passes a command to the active one.
pub const SEND_OPERATION: &str = "SendCommand";
/// The most commands that are queued or running.
const COMMANDS_MAX: usize = 128;
/// How long one poll waits for a command.
const POLL_MAX: Duration = Duration::from_secs(20);
/// How long a replicator counts as connected after a poll, and how long a new queue waits for its first one.
const GRACE: Duration = Duration::from_secs(3);
/// How long a replicator may go without polling before its running commands are given up.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The longest time that a command may take. The slowest ones wait for several answers of a peer.
const COMMAND_MAX: Duration = Duration::from_mins(2);
/// How often a waiting command checks these limits.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// An HTTP request for the replicator, which the store does not interpret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// A random ID, so that a late reply cannot match another command after a restart.
    pub id: String,
    pub method: String,
    pub path_and_query: String,
    pub body: String,
}

/// Omits the query and the body, which may contain secrets.
impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Command").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The replicator's HTTP response to a [`Command`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub status: u16,
    pub body: Bytes,
}

impl Reply {
    /// Returns the message of an error response.
    pub(crate) fn message(&self) -> String {
        let error: serde_json::Value = serde_json::from_slice(&self.body).unwrap_or_default();
        error["message"].as_str().unwrap_or("the replicator gave no reason").to_owned()
    }
}

/// Why a command got no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RelayError {
    #[error("no replicator is connected to the store, so nothing was done; start the replicator, or upgrade it")]
    NoReplicator,
    #[error("{COMMANDS_MAX} commands are already waiting for the replicator, so nothing was done; try again")]
    Busy,
    #[error("the replicator did not answer; the command may have taken effect, so check before you repeat it")]
    Unanswered,
}

/// The queue of commands for the replicator. Cheap to clone.
#[derive(Clone, Default)]
pub struct Relay {
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
}

#[derive(Default)]
struct State {
    /// The commands whose senders still wait, oldest first.
    commands: Vec<Pending>,
    replicators: BTreeMap<String, Presence>,
    first_used: Option<Instant>,
    is_closed: bool,
}

struct Pending {
    command: Command,
    /// The replicator that has taken the command.
    taken_by: Option<String>,
    reply: oneshot::Sender<Reply>,
}

impl State {
    fn chosen_replicator(&self) -> Option<&str> {
        self.replicators.iter().find(|(_, seen)| seen.is_within(GRACE)).map(|(name, _)| name.as_str())
    }

    fn take(&mut self, replicator: &str) -> Option<Command> {
        if self.is_closed || self.chosen_replicator() != Some(replicator) {
            return None;
        }
        let pending = self.commands.iter_mut().find(|pending| pending.taken_by.is_none())?;
        pending.taken_by = Some(replicator.to_owned());
        Some(pending.command.clone())
    }

    fn remove(&mut self, id: &str) -> Option<Pending> {
        self.commands.extract_if(.., |pending| pending.command.id == id).next()
    }

    /// Removes a command that can expect no reply, and returns the reason.
    fn give_up(&mut self, id: &str, sent: Instant) -> Option<RelayError> {
        let is_new = self.first_used.get_or_insert(sent).elapsed() < GRACE;
        let (can_reply, error) = match &self.commands.iter().find(|pending| pending.command.id == id)?.taken_by {
            Some(name) => {
                (self.replicators.get(name).is_some_and(|seen| seen.is_within(SILENCE_MAX)), RelayError::Unanswered)
            }
            None => (is_new || self.chosen_replicator().is_some(), RelayError::NoReplicator),
        };
        if can_reply && !self.is_closed && sent.elapsed() < COMMAND_MAX {
            return None;
        }
        self.remove(id).map(|_| error)
    }
}

impl Relay {
    /// Queues a command and waits for the reply. Dropping the future withdraws the command, unless it was already taken.
    ///
    /// # Errors
    /// [`RelayError`].
    pub async fn send(&self, method: String, path_and_query: String, body: String) -> Result<Reply, RelayError> {
        let id = entropy::id().to_string();
        let sent = Instant::now();
        let (reply, mut replied) = oneshot::channel();
        {
            let mut state = self.state.lock();
            if state.commands.len() >= COMMANDS_MAX {
                return Err(RelayError::Busy);
            }
            let command = Command { id: id.clone(), method, path_and_query, body };
            state.commands.push(Pending { command, taken_by: None, reply });
        }
        let _withdraw = OnDrop(|| drop(self.state.lock().remove(&id)));
        loop {
            if let Some(error) = self.state.lock().give_up(&id, sent) {
                return Err(error);
            }
            // This is repeated because another replicator may have become the chosen one.
            self.changed.notify_waiters();
            if let Ok(reply) = timeout(CHECK_INTERVAL, &mut replied).await {
                return reply.map_err(|_| RelayError::Unanswered);
            }
        }
    }

    /// Waits for the next command for this replicator, which must poll again at once. `None` after a timeout. Cancel-safe.
    pub async fn next(&self, replicator: &str) -> Option<Command> {
        {
            let mut state = self.state.lock();
            state.first_used.get_or_insert_with(Instant::now);
            state.replicators.retain(|_, seen| seen.is_within(SILENCE_MAX));
            state.replicators.entry(replicator.into()).or_default().begin_poll();
        }
        let _end_poll = OnDrop(|| {
            if let Some(seen) = self.state.lock().replicators.get_mut(replicator) {
                seen.end_poll();
            }
        });
        poll(&self.changed, POLL_MAX, || self.state.lock().take(replicator)).await
    }

    /// Passes a reply to the sender of the command, if that still waits.
    pub fn reply(&self, id: &str, reply: Reply) {
        if let Some(pending) = self.state.lock().remove(id) {
            _ = pending.reply.send(reply);
        }
    }

    /// Fails all present and future commands, so that none delays the store's shutdown.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
    }
}
