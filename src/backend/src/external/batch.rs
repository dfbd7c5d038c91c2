//! Combines concurrent database calls into batches, as in a group commit.
use super::problem::unavailable;
use crate::Error;
use isthmus_journal as journal;
use isthmus_report::ReasonCode;
use tokio::sync::{mpsc, oneshot};

/// The most calls in a batch, and the most that wait for the next one.
const BATCH_MAX: usize = 512;

/// Runs one batch at a time in its own task, so that a cancelled caller does not affect the others.
pub struct Batcher<I, O>(mpsc::Sender<(I, oneshot::Sender<Result<O, Error>>)>);

impl<I: Send + 'static, O: Send + 'static> Batcher<I, O> {
    /// Starts the task, which ends when the batcher is dropped. `run` returns one output for each input.
    pub fn start<F>(run: impl Fn(Vec<I>) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<Vec<O>, journal::Error>> + Send + 'static,
    {
        let (sender, mut receiver) = mpsc::channel::<(I, oneshot::Sender<Result<O, Error>>)>(BATCH_MAX);
        tokio::spawn(async move {
            let mut calls = Vec::new();
            while receiver.recv_many(&mut calls, BATCH_MAX).await > 0 {
                let (inputs, replies): (Vec<_>, Vec<_>) = calls.drain(..).unzip();
                let batch = run(inputs);
                match batch.await {
                    Ok(outputs) => replies.into_iter().zip(outputs).for_each(|(reply, out)| _ = reply.send(Ok(out))),
                    Err(error) => {
                        for reply in replies {
                            _ = reply.send(Err(unavailable(ReasonCode::JournalUnavailable, &error)));
                        }
                    }
                }
            }
        });
        Batcher(sender)
    }

    /// Adds a call to the next batch, and waits for its result.
    pub async fn call(&self, input: I) -> Result<O, Error> {
        let (reply, result) = oneshot::channel();
        // If the task has ended, the reply is dropped, which the next line reports.
        let _ = self.0.send((input, reply)).await;
        result.await.unwrap_or_else(|_| Err(unavailable(ReasonCode::JournalUnavailable, "the process is stopping")))
    }
}
