//! The connection pools that peers have opened at this listener, and the limit on their members.
use crate::KnownPeer;
use crate::connection::HANDSHAKE_MAX;
use crate::pool::budget::{Budget, MEMBERS_MAX};
use crate::pool::{Pool, PoolReader, PoolWriter};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::task::TaskTracker;

/// The owner of a pool: a peer, and the URI in its certificate. Nobody else can add members.
pub(super) type Owner = (KnownPeer, String);

pub(super) struct Pools {
    open: Mutex<HashMap<String, (Owner, Pool)>>,
    budget: Arc<Budget>,
    /// The limit on the pools' member connections. They do not use the listener's connection slots, so they never keep
    /// a peer from connecting.
    members: Arc<Semaphore>,
}

/// Keeps a pool open to further members until it is dropped.
pub(super) struct Registration {
    pools: Arc<Pools>,
    id: String,
    pub pool: Pool,
}

/// The permission for one more connection.
pub(super) struct Admission {
    /// The pool to join, or `None` if a load balancer has sent the connection to another replicator than the one with its pool.
    pub pool: Option<Pool>,
    permit: OwnedSemaphorePermit,
}

impl Pools {
    pub fn new() -> Arc<Pools> {
        let budget = Budget::of_process();
        Arc::new(Pools { open: Mutex::default(), members: Arc::new(Semaphore::new(budget.members_total)), budget })
    }

    pub fn start(
        self: &Arc<Self>,
        id: String,
        owner: Owner,
        first: impl AsyncRead + AsyncWrite + Send + 'static,
        tasks: &TaskTracker,
    ) -> (Registration, PoolReader, PoolWriter) {
        let (pool, reader, writer) = Pool::start(first, self.budget.clone(), tasks);
        self.open.lock().insert(id.clone(), (owner, pool.clone()));
        (Registration { pools: self.clone(), id, pool }, reader, writer)
    }

    /// Admits a connection that asks to join the pool `id`. Returns `None` at a limit.
    pub fn admit(&self, id: &str, caller: &Owner) -> Option<Admission> {
        let pool = self.open.lock().get(id).filter(|(owner, _)| owner == caller).map(|(_, pool)| pool.clone());
        // Members that the peer has already replaced may still count here.
        if pool.as_ref().is_some_and(|pool| pool.snapshot().members >= MEMBERS_MAX + MEMBERS_MAX / 4) {
            return None;
        }
        Some(Admission { pool, permit: self.members.clone().try_acquire_owned().ok()? })
    }
}

impl Admission {
    pub async fn serve(self, mut stream: impl AsyncRead + AsyncWrite + Unpin + Send) {
        match &self.pool {
            Some(pool) => pool.add(stream).await,
            // The peer holds it open for a moment, so that a balancer that counts connections tries another replicator.
            None => _ = tokio::time::timeout(HANDSHAKE_MAX, stream.read_u8()).await,
        }
        drop(self.permit);
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.pools.open.lock().remove(&self.id);
    }
}
