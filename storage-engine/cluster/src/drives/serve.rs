//! Serves one drive connection from another node.
use super::frame::{Inbox, Outbox};
use super::host::DriveHost;
use super::session::Session;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use storage_core::listen::Stream;
use tokio::time::{Instant, sleep, timeout};

/// A connection without any request for this long is closed. A running node sends heartbeats far more often.
const IDLE_MAX: Duration = Duration::from_mins(2);

/// Ends a session when one of its connections closes.
struct EndOnDrop(Session);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.state.end();
    }
}

impl DriveHost {
    /// Serves an authenticated connection from another node until it closes.
    pub async fn serve(self: Arc<Self>, stream: Box<dyn Stream>) {
        let (reading, writing) = tokio::io::split(stream);
        let outbox = Outbox::default();
        let ended = tokio::select! {
            biased;
            ended = self.answer(Inbox::new(reading), &outbox) => ended,
            ended = outbox.write_to(writing) => ended,
        };
        tracing::debug!(?ended, "A drive connection has closed.");
    }

    async fn answer(self: &Arc<Self>, mut inbox: Inbox, outbox: &Outbox) -> io::Result<()> {
        let session = loop {
            let (number, greeting) = timeout(IDLE_MAX, inbox.next()).await??;
            let (reply, session) = self.greet(greeting).await;
            outbox.push(number, &reply);
            if let Some(session) = session {
                break EndOnDrop(session);
            }
        };
        let mut running = FuturesUnordered::new();
        let (mut idle, mut has_heard) = (pin!(sleep(IDLE_MAX)), false);
        loop {
            tokio::select! {
                biased;
                Some(()) = running.next() => {}
                next = inbox.next() => {
                    let (number, request) = next?;
                    has_heard = true;
                    let mut work = Box::pin(session.0.execute(request).map(move |reply| outbox.push(number, &reply)));
                    // Requests start in the order of their arrival, and most reads are answered at once.
                    if tokio::task::unconstrained(&mut work).now_or_never().is_none() {
                        running.push(work);
                    }
                }
                () = &mut idle => {
                    if !std::mem::take(&mut has_heard) {
                        return Err(io::ErrorKind::TimedOut.into());
                    }
                    idle.as_mut().reset(Instant::now() + IDLE_MAX);
                }
            }
        }
    }
}
