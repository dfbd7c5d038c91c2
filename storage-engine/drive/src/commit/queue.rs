//! The request queue of a drive's committer thread, with deferred wake-ups that improve group commit.
//!
//! A thread that is woken often preempts the thread that woke it. If the committer were woken for every request, it
//! would sync each one separately although more are about to arrive. It is therefore woken after the async thread has
//! run its ready tasks, which on an idle store is immediately.
use super::CommitMessage;
use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::time::Duration;

/// The error for sending to a committer that has stopped.
pub struct Ended;

/// The sending side of a committer's message queue.
pub struct Queue {
    /// The channel to the committer. It is only `None` while the queue is being dropped.
    messages: Option<Sender<CommitMessage>>,
    bell: Arc<Bell>,
}

/// The receiving side of a committer's message queue.
pub struct Inbox {
    messages: Receiver<CommitMessage>,
    bell: Arc<Bell>,
}

#[derive(Default)]
struct Bell {
    /// Whether the committer is asleep and no wake-up has been scheduled.
    needs_ringing: Mutex<bool>,
    rung: Condvar,
}

/// Wakes the committer when it is dropped, so also if its task never runs.
struct Ring(Arc<Bell>);

pub fn queue() -> (Queue, Inbox) {
    let ((sender, receiver), bell) = (channel(), Arc::<Bell>::default());
    (Queue { messages: Some(sender), bell: bell.clone() }, Inbox { messages: receiver, bell })
}

impl Queue {
    /// Queues a message. Must be called within the async runtime.
    pub fn send(&self, message: CommitMessage) -> Result<(), Ended> {
        self.messages.as_ref().ok_or(Ended)?.send(message).map_err(|_| Ended)?;
        if std::mem::take(&mut *self.bell.needs_ringing.lock()) {
            let ring = Ring(self.bell.clone());
            #[allow(clippy::disallowed_methods)] // at most one for each sleep of the committer, and it ends at once
            tokio::spawn(async move {
                tokio::task::yield_now().await;
                drop(ring);
            });
        }
        Ok(())
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.messages = None;
        // Taking the lock ensures that the committer is not between checking the queue and going to sleep.
        drop(self.bell.needs_ringing.lock());
        self.bell.rung.notify_one();
    }
}

impl Inbox {
    /// Returns the next message without blocking, if there is one.
    pub fn next(&self) -> Option<CommitMessage> {
        self.messages.try_recv().ok()
    }

    /// Waits for the next message, up to the given timeout.
    pub fn wait(&self, patience: Duration) -> Result<CommitMessage, RecvTimeoutError> {
        let mut message = Err(TryRecvError::Empty);
        let is_empty = |needs_ringing: &mut bool| {
            message = self.messages.try_recv();
            *needs_ringing = matches!(message, Err(TryRecvError::Empty));
            *needs_ringing
        };
        let mut needs_ringing = self.bell.needs_ringing.lock();
        self.bell.rung.wait_while_for(&mut needs_ringing, is_empty, patience);
        *needs_ringing = false;
        drop(needs_ringing);

        message.map_err(|error| match error {
            TryRecvError::Empty => RecvTimeoutError::Timeout,
            TryRecvError::Disconnected => RecvTimeoutError::Disconnected,
        })
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        self.0.rung.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[tokio::test(flavor = "multi_thread")]
    async fn no_message_is_slept_through_and_neither_is_the_end() {
        let (queue, inbox) = queue();
        let committer = tokio::task::spawn_blocking(move || {
            let begun = std::time::Instant::now();
            while let Ok(CommitMessage::Close(done)) = inbox.wait(Duration::from_mins(1)) {
                let _ = done.send(());
            }
            begun.elapsed()
        });
        for _ in 0..2_000 {
            let (done, answered) = oneshot::channel();
            assert!(queue.send(CommitMessage::Close(done)).is_ok());
            answered.await.unwrap();
        }
        drop(queue);
        assert!(committer.await.unwrap() < Duration::from_mins(1));
    }
}
