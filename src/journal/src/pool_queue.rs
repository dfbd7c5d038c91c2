//! The queue in front of the pool of connections to PostgreSQL.
//!
//! The pool has one timeout for waiting and for logging in, and serves the oldest call first. Under overload, that call
//! has almost no time left, so every login would be cancelled and a lost connection never replaced. Calls therefore wait
//! here, and reach the pool with its whole timeout.
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// How long a call waits for its turn, and then again for a connection.
pub(crate) const CONNECT_WAIT: Duration = Duration::from_secs(5);

/// Admits as many calls at once as the pool has connections.
#[derive(Clone)]
pub(crate) struct Queue(Arc<Semaphore>);

impl Queue {
    pub fn new(connections: u32) -> Self {
        Queue(Arc::new(Semaphore::new(connections as usize)))
    }

    /// Waits for the caller's turn, which lasts until the result is dropped.
    pub async fn turn(&self) -> sqlx::Result<SemaphorePermit<'_>> {
        let permit = tokio::time::timeout(CONNECT_WAIT, self.0.acquire()).await;
        permit.map_err(|_| sqlx::Error::PoolTimedOut)?.map_err(|_| sqlx::Error::PoolClosed)
    }
}
