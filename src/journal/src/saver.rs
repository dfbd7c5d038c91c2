//! [`Saver`]: the handle through which a working copy waits until the store has its transactions.
use crate::Error;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub(crate) type Reply = oneshot::Sender<Result<(), Error>>;

/// A handle to the task in `stored/writer.rs`.
#[derive(Clone)]
pub(crate) struct Saver {
    pub requests: mpsc::UnboundedSender<Reply>,
    /// Cancelled when the journal is closed, or has another owner.
    pub ended: CancellationToken,
    pub tasks: TaskTracker,
}

impl Saver {
    /// Returns once the store has every transaction that has ended. The connection must not be locked.
    pub async fn save(&self) -> Result<(), Error> {
        let (reply, saved) = oneshot::channel();
        _ = self.requests.send(reply);
        saved.await.unwrap_or_else(|_| Err(Error::Unavailable("another replicator is taking over".into())))
    }

    pub async fn stop(&self) {
        self.ended.cancel();
        self.tasks.wait().await;
    }
}
