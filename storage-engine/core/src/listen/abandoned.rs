//! [`AbandonedRequest`]: lets a request run to its end after its client has disconnected.
//!
//! hyper drops a handler together with its connection. That would leave a change of several steps half done, and skip what
//! follows a commit, such as clearing a cache or writing the audit line. The handler continues in the connection's task, so
//! it still counts against the listener's limits.
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// How long a request may continue without its client. The slowest admin commands take two minutes.
const FINISH_MAX: Duration = Duration::from_secs(150);

/// Keeps the handler that an HTTP/1.1 connection has dropped. Such a connection runs one at a time.
pub struct AbandonedRequest<T>(Mutex<Option<BoxFuture<'static, T>>>);

impl<T> Default for AbandonedRequest<T> {
    fn default() -> Self {
        AbandonedRequest(Mutex::new(None))
    }
}

impl<T> AbandonedRequest<T> {
    /// Wraps a handler. If `is_write` is set, dropping the wrapper leaves the handler for [`Self::finish`].
    pub fn watch(self: &Arc<Self>, is_write: bool, handler: BoxFuture<'static, T>) -> WatchedRequest<T> {
        WatchedRequest { handler: Some(handler), keeper: is_write.then(|| self.clone()) }
    }

    /// Runs the dropped handler, if there is one. Call it after dropping the connection, which fails an incomplete body.
    pub async fn finish(&self) {
        let handler = self.0.lock().take();
        if let Some(handler) = handler {
            drop(tokio::time::timeout(FINISH_MAX, handler).await);
        }
    }
}

/// The future that [`AbandonedRequest::watch`] returns.
pub struct WatchedRequest<T> {
    handler: Option<BoxFuture<'static, T>>,
    keeper: Option<Arc<AbandonedRequest<T>>>,
}

impl<T> Future for WatchedRequest<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let output = ready!(self.handler.as_mut().expect("a finished future is not polled").as_mut().poll(context));
        self.handler = None;
        Poll::Ready(output)
    }
}

impl<T> Drop for WatchedRequest<T> {
    fn drop(&mut self) {
        if let (Some(handler), Some(keeper)) = (self.handler.take(), &self.keeper) {
            *keeper.0.lock() = Some(handler);
        }
    }
}
