//! Chooses between the main connection to a peer and a second session over a connection pool, which it opens on demand.
//!
//! On a long or slow link, the main connection carries only heartbeats, requests and a small amount of urgent data, so none of
//! them waits behind bulk data. A nearby peer gets everything over the main connection.
use super::dial::{Greeted, Opener, Stream, greet};
use super::members::keep_members;
use super::{Connection, DialError, Shared, Target};
use crate::connection::{Ended, HANDSHAKE_MAX};
use crate::frame::PoolRole;
use crate::pool::budget::{Budget, MEMBERS_MAX};
use crate::pool::sizing::RoundTrip;
use crate::pool::{Pool, Snapshot};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use storage_core::identity::Identity;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

/// Below this round trip, one connection is as fast as many, and cheaper.
const NEARBY: Duration = Duration::from_millis(2);
/// A nearby peer gets a pool too if pings take this long, because then the link is slow.
const SLOW: Duration = Duration::from_millis(500);
/// The most object data in flight on the main connection to a distant peer. A lossy connection sends this much in two
/// round trips.
const MAIN_BYTES_MAX: usize = 128 << 10;
/// The most bulk data in flight on the main connection before a pool is opened.
const TRICKLE_BYTES_MAX: u64 = 16 << 10;
/// The pause after a pool could not be opened. It is longer than an attempt, so that two never overlap.
const RETRY_AFTER: Duration = Duration::from_secs(HANDSHAKE_MAX.as_secs() + 2);

/// Open files are a resource of the process, so all outgoing pools share one budget.
static BUDGET: LazyLock<Arc<Budget>> = LazyLock::new(Budget::of_process);

/// How soon a transfer is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// A client waits for it, or it was just written.
    Urgent,
    Bulk,
}

/// Opens and authenticates further connections to a peer.
pub(super) struct Dialer {
    opener: Opener,
    target: Target,
    identity: Arc<Identity>,
    pub tasks: TaskTracker,
    pub members_max: usize,
    /// The most members that a pool has had.
    pub members_peak: AtomicUsize,
}

impl Dialer {
    /// Every connection is checked against the current CAs and revocation lists.
    pub async fn dial(&self, role: PoolRole) -> Result<Greeted<Box<dyn Stream>>, DialError> {
        greet((self.opener)(), &self.target, &self.identity, Some(role)).await
    }
}

pub(super) struct Pooling {
    dialer: Arc<Dialer>,
    main_bytes: Arc<Semaphore>,
    state: Mutex<State>,
}

enum State {
    Closed { failed_at: Option<Instant> },
    Opening(futures::future::Shared<BoxFuture<'static, ()>>),
    Open(Connection),
}

/// The session that carries a transfer.
pub(super) struct Path {
    pub session: Arc<Shared>,
    _main_bytes: Option<OwnedSemaphorePermit>,
}

impl Connection {
    /// Sets how further streams to the same peer are opened. A [`Dial`](super::Dial) that does not use TCP calls this to support
    /// connection pools.
    #[must_use]
    pub fn with_more_streams<S, F>(mut self, open: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        F: Future<Output = io::Result<S>> + Send + 'static,
    {
        let boxed = |opened: io::Result<S>| opened.map(|stream| Box::new(stream) as Box<dyn Stream>);
        self.opener = Some(Box::new(move || open().map(boxed).boxed()));
        self
    }

    /// Lets the connection open a pool of further connections when it needs one, if the transport supports that. `limit` is the
    /// most connections, including this one.
    #[must_use]
    pub fn with_pool(
        mut self,
        limit: Option<usize>,
        target: Target,
        identity: Arc<Identity>,
        tasks: TaskTracker,
    ) -> Self {
        let members_max = limit.map_or(MEMBERS_MAX, |limit| limit.saturating_sub(1).max(1));
        if let Some(opener) = self.opener.take() {
            let _ = self.shared.pooling.set(Pooling {
                dialer: Arc::new(Dialer { opener, target, identity, tasks, members_max, members_peak: 0.into() }),
                main_bytes: Arc::new(Semaphore::new(MAIN_BYTES_MAX)),
                state: Mutex::new(State::Closed { failed_at: None }),
            });
        }
        self
    }

    /// Returns the most connections that were open at once, including this one.
    pub fn peak_connections(&self) -> usize {
        1 + self.shared.pooling.get().map_or(0, |pooling| pooling.dialer.members_peak.load(Ordering::Relaxed))
    }

    /// Whether bulk data goes over a pool, and therefore needs more in flight.
    pub fn is_distant(&self) -> bool {
        self.shared.is_distant()
    }
}

impl Shared {
    fn is_distant(&self) -> bool {
        let RoundTrip { base, current } = self.pulse.round_trip();
        self.pooling.get().is_some()
            && (base >= NEARBY || current >= SLOW || self.pool_snapshot().is_some_and(|pool| pool.is_busy))
    }

    /// Chooses the session for a transfer of `bytes`.
    pub(super) async fn path(self: &Arc<Self>, priority: Priority, bytes: u64) -> Path {
        let Some(pooling) = self.pooling.get().filter(|_| self.is_distant() && self.is_usable()) else {
            return Path { session: self.clone(), _main_bytes: None };
        };
        let in_flight = (MAIN_BYTES_MAX - pooling.main_bytes.available_permits()) as u64;
        let is_trickle = in_flight.saturating_add(bytes) <= TRICKLE_BYTES_MAX;
        if priority == Priority::Urgent || (is_trickle && self.pooled_session().is_none()) {
            let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
            if let Ok(permit) = pooling.main_bytes.clone().try_acquire_many_owned(bytes) {
                return Path { session: self.clone(), _main_bytes: Some(permit) };
            }
        }
        Path { session: self.open_pool().await.unwrap_or_else(|| self.clone()), _main_bytes: None }
    }

    /// Returns the pooled session, after opening it if necessary. Returns `None` if that is not possible at the moment.
    pub(super) async fn open_pool(self: &Arc<Self>) -> Option<Arc<Shared>> {
        let pooling = self.pooling.get()?;
        let opening = {
            let mut state = pooling.state.lock();
            match &*state {
                State::Open(pooled) if !pooled.shared.stop.is_cancelled() => return Some(pooled.shared.clone()),
                State::Closed { failed_at: Some(at) } if at.elapsed() < RETRY_AFTER => return None,
                // A firewall may drop every further connection, so nothing waits for another attempt.
                State::Closed { failed_at: Some(_) } => {
                    *state = State::Closed { failed_at: Some(Instant::now()) };
                    pooling.dialer.tasks.spawn(self.clone().run_opening());
                    return None;
                }
                State::Opening(opening) => opening.clone(),
                State::Open(_) | State::Closed { .. } => {
                    // The pool is opened by its own task, because the transfer that asked first may be cancelled or paused.
                    let opening = pooling.dialer.tasks.spawn(self.clone().run_opening()).map(drop).boxed().shared();
                    *state = State::Opening(opening.clone());
                    opening
                }
            }
        };
        opening.await;
        self.pooled_session()
    }

    async fn run_opening(self: Arc<Self>) {
        let Some(pooling) = self.pooling.get() else { return };
        let opened = self.stop.run_until_cancelled(self.start_pool(&pooling.dialer)).await;
        if let Some(Err(error)) = &opened {
            let endpoint = &pooling.dialer.target.endpoint;
            tracing::warn!(endpoint, %error, "Cannot open more connections to the peer; using a single one for now.");
        }
        let mut state = pooling.state.lock();
        *state = match opened {
            Some(Ok(pooled)) if !self.stop.is_cancelled() => State::Open(pooled),
            _ => State::Closed { failed_at: Some(Instant::now()) },
        };
    }

    async fn start_pool(self: &Arc<Self>, dialer: &Arc<Dialer>) -> anyhow::Result<Connection> {
        let Greeted { stream, greeting } = dialer.dial(PoolRole::New).await.map_err(|failed| failed.error)?;
        // A load balancer may have chosen a replicator of another release than the one that the main connection has.
        let (Some(PoolRole::Member(id)), true) = (greeting.pool.clone(), greeting.abilities == self.abilities) else {
            anyhow::bail!("the peer's replicators support different features");
        };
        let (pool, reader, writer) = Pool::start(stream, BUDGET.clone(), &dialer.tasks);
        let pooled = Connection::start((reader, writer), greeting, self.meter.clone(), Some(pool), &dialer.tasks);
        let keeping = keep_members(self.clone(), pooled.shared.clone(), dialer.clone(), id);
        dialer.tasks.spawn(pooled.shared.stop.clone().run_until_cancelled_owned(keeping));
        Ok(pooled)
    }

    /// Ends the pooled session together with the main one.
    pub(super) fn close_pool(&self, why: &Ended) {
        let Some(pooling) = self.pooling.get() else { return };
        let state = std::mem::replace(&mut *pooling.state.lock(), State::Closed { failed_at: Some(Instant::now()) });
        let State::Open(pooled) = state else { return };
        if !self.leaving.load(Ordering::Acquire) || pooled.shared.waiting.lock().streams.is_empty() {
            return pooled.shared.end(why.clone());
        }
        // The peer is closing gracefully, so transfers that have begun may finish.
        pooled.shared.leaving.store(true, Ordering::Release);
        pooling.dialer.tasks.spawn(async move { tokio::time::timeout(HANDSHAKE_MAX, pooled.closed()).await });
    }

    pub(super) fn pooled_session(&self) -> Option<Arc<Shared>> {
        match &*self.pooling.get()?.state.lock() {
            State::Open(pooled) if !pooled.shared.stop.is_cancelled() => Some(pooled.shared.clone()),
            _ => None,
        }
    }

    pub(super) fn pool_snapshot(&self) -> Option<Snapshot> {
        self.pooled_session()?.pool.as_ref().map(Pool::snapshot)
    }

    fn is_usable(&self) -> bool {
        !self.stop.is_cancelled() && !self.leaving.load(Ordering::Acquire)
    }
}
