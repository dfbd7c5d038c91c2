//! The memory budget of the S3 listener: one limit for connections, request bodies and responses.
//!
//! The budget has three parts ([`BudgetShares`]):
//! - Every connection has a fixed allowance, which covers its buffers and a body of up to [`SMALL_BYTES`]. Small requests
//!   therefore never wait and take no lock.
//! - A limited number of uploading connections may grow their read buffer (`listener/stream.rs`).
//! - Every larger request reserves memory from a pool (`pool.rs`) before it buffers anything. Uploads and downloads of objects
//!   take turns (`turns.rs`). Other requests keep their peak memory until their response has been written.
//!
//! A request finds its connection's memory [`Account`] in a task-local variable, because `s3s` lies between the listener and
//! the operations. Without a memory account, as when a test bypasses the listener, nothing is limited.
mod ledger;
mod output;
mod pool;
mod turns;

pub(super) use pool::MemoryPool;

use super::rates::Throttle;
use crate::error::NoMemory;
use futures::{StreamExt, TryStreamExt, stream};
use ledger::Class;
use output::PendingOutput;
use parking_lot::Mutex;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::task::{Context, Poll};
use storage_core::listen::Activity;
use storage_object::{Body, with_upload_memory};
use storage_services::config::Limits;

const MIB: u64 = 1 << 20;
/// A body up to this size needs no reservation.
pub const SMALL_BYTES: u64 = 32 << 10;
/// The allowance of a connection: its task, its read buffer or an unfinished request head, TLS buffers and a small body.
const CONNECTION_BYTES: u64 = 128 << 10;
/// The size to which hyper's read buffer may grow.
const LARGE_BUFFER_BYTES: u64 = 512 << 10;
/// The budget beyond the allowances if neither the settings nor a cgroup state one.
const TRANSFERS_DEFAULT_BYTES: u64 = 256 * MIB;

/// The division of the memory budget among connections, upload buffers and large transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BudgetShares {
    pub total_bytes: u64,
    /// The connection limit: the configured one, lowered if the per-connection allowances would exceed half of the budget.
    pub connections_max: u32,
    pub(super) large_buffers: usize,
    pub(super) pool_bytes: u64,
}

impl BudgetShares {
    pub fn of(limits: &Limits) -> BudgetShares {
        let wanted = u64::from(limits.connections_max) * CONNECTION_BYTES;
        let total_bytes = limits.memory_bytes.unwrap_or(wanted + wanted.max(TRANSFERS_DEFAULT_BYTES));
        let connections = wanted.min(total_bytes / 2) / CONNECTION_BYTES;
        let transfers = total_bytes - connections * CONNECTION_BYTES;
        let large_buffers = (transfers / 8 / LARGE_BUFFER_BYTES).min(connections);
        BudgetShares {
            total_bytes,
            connections_max: u32::try_from(connections).unwrap_or(u32::MAX),
            large_buffers: usize::try_from(large_buffers).unwrap_or_default(),
            pool_bytes: transfers - large_buffers * LARGE_BUFFER_BYTES,
        }
    }
}

/// The peak memory of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Need {
    bytes: u64,
    class: Class,
}

impl Need {
    /// The memory needed for one page of a listing: up to 1,000 records and their XML.
    pub const LISTING: Need = Need { bytes: 4 * MIB, class: Class::Brief };

    fn of_transfer(size_bytes: u64, bytes: u64) -> Need {
        Need { bytes, class: if size_bytes > MIB { Class::Bulk } else { Class::Brief } }
    }

    /// A request body: the bytes and their shards, or at most two stripes and what each drive is writing. The lower bound
    /// on the drives covers the largest XML body and its parsed form.
    fn upload(size_bytes: u64, drives: usize) -> Need {
        Need::of_transfer(size_bytes, size_bytes.saturating_mul(3).min((2 + drives.max(4) as u64) * MIB))
    }

    /// Returns the memory needed to download an object: the stripe being sent, the current one and the one read ahead.
    /// Decrypting the stripes or fetching them from a remote source buffers them twice.
    pub fn download(size_bytes: u64, is_buffered_twice: bool) -> Need {
        let bytes = size_bytes.saturating_mul(2).min(3 * MIB);
        Need::of_transfer(size_bytes, if is_buffered_twice { 2 * bytes } else { bytes })
    }

    /// A document and its parsed form. A large one counts as a bulk transfer, so that it leaves room for listings.
    pub fn parsing(bytes: u64) -> Need {
        Need { bytes, class: if bytes > 16 * MIB { Class::Bulk } else { Class::Brief } }
    }

    /// The buffer that a transfer keeps between its turns.
    pub fn lasting(bytes: u64) -> Need {
        Need { bytes, class: Class::Lasting }
    }

    pub fn plus(self, bytes: u64) -> Need {
        Need { bytes: self.bytes + bytes, ..self }
    }
}

tokio::task_local! {
    static ACCOUNT: Arc<Account>;
}

/// The memory reservation of one connection, which serves one request at a time. Dropping it releases the reservation.
pub struct Account {
    pool: Arc<MemoryPool>,
    id: u64,
    client: IpAddr,
    pub(super) activity: Arc<Activity>,
    /// The most that the current request has asked for. While it is 0, the pool does not know the account.
    asked_bytes: AtomicU64,
    /// Whether the body of the current request is aws-chunked.
    is_chunked: AtomicBool,
    was_refused: AtomicBool,
    /// Whether the current request is a write that this node has begun to carry out.
    has_begun_write: AtomicBool,
    /// A hash of the current request's user, or 0 while none is known.
    user: AtomicU64,
    /// The size of the current request's body, if it is not small.
    body_bytes: AtomicU64,
    /// Whether the request body is object data that the object layer has not claimed yet.
    offers_upload: AtomicBool,
    takes_turns: AtomicBool,
    has_turn: AtomicBool,
    /// The bandwidth limits of the current request. They are only valid while `is_throttled` is set.
    throttle: Mutex<Option<Arc<Throttle>>>,
    is_throttled: AtomicBool,
    pub(super) output: PendingOutput,
}

impl Account {
    pub(super) fn new(pool: Arc<MemoryPool>, client: IpAddr, activity: Arc<Activity>) -> Arc<Account> {
        let (asked_bytes, is_chunked, was_refused, has_begun_write) = Default::default();
        let (user, body_bytes, offers_upload, takes_turns, has_turn, throttle, is_throttled, output) =
            Default::default();
        Arc::new(Account {
            id: pool.new_id(),
            pool,
            client,
            activity,
            asked_bytes,
            is_chunked,
            was_refused,
            has_begun_write,
            user,
            body_bytes,
            offers_upload,
            takes_turns,
            has_turn,
            throttle,
            is_throttled,
            output,
        })
    }

    /// Runs `connection` with this memory account as its task-local account.
    pub(super) fn scope<F: Future>(self: Arc<Self>, connection: F) -> impl Future<Output = F::Output> {
        ACCOUNT.scope(self.clone(), with_upload_memory(self, connection))
    }

    /// Returns the memory account of the connection that this task serves.
    pub fn current() -> Option<Arc<Account>> {
        ACCOUNT.try_with(Arc::clone).ok()
    }

    /// Starts a request and releases the previous one's memory reservation. hyper has written the previous response by now,
    /// even if the client pipelines its requests.
    pub(super) fn begin_request(&self, is_chunked: bool) {
        self.release();
        self.is_chunked.store(is_chunked, Relaxed);
        self.was_refused.store(false, Relaxed);
        self.has_begun_write.store(false, Relaxed);
        self.user.store(0, Relaxed);
        self.body_bytes.store(0, Relaxed);
        self.offers_upload.store(false, Relaxed);
        self.takes_turns.store(false, Relaxed);
        self.is_throttled.store(false, Relaxed);
        self.activity.begin_request();
    }

    /// Records the user of the current task's request, whose share of the memory pool the request uses.
    pub(crate) fn note_user(name: &str) {
        // FNV-1a. Two users with the same hash would only share their place in the queue.
        let hash = name
            .bytes()
            .fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
        _ = ACCOUNT.try_with(|account| account.user.store(hash, Relaxed));
    }

    pub(super) fn set_throttle(&self, throttle: Arc<Throttle>) {
        *self.throttle.lock() = Some(throttle);
        self.is_throttled.store(true, Relaxed);
    }

    pub(crate) fn throttle(&self) -> Option<Arc<Throttle>> {
        self.is_throttled.load(Relaxed).then(|| self.throttle.lock().clone())?
    }

    /// Notes that the request of this task must run to its end, even if its client disconnects.
    pub(super) fn begin_write() {
        _ = ACCOUNT.try_with(|account| account.has_begun_write.store(true, Relaxed));
    }

    pub(super) fn has_begun_write(&self) -> bool {
        self.has_begun_write.load(Relaxed)
    }

    pub(super) fn is_chunked(&self) -> bool {
        self.is_chunked.load(Relaxed)
    }

    /// Whether the current request failed to get memory.
    pub(super) fn was_refused(&self) -> bool {
        self.was_refused.load(Relaxed)
    }

    pub(super) fn has_reservation(&self) -> bool {
        self.asked_bytes.load(Relaxed) > 0 || self.has_turn.load(Relaxed)
    }

    /// Returns the memory needed to upload a request body of this size.
    pub fn upload(&self, size_bytes: u64) -> Need {
        Need::upload(size_bytes, self.pool.drives)
    }

    /// The largest signed aws-chunked chunk. A chunk is buffered whole until its signature has been verified.
    pub(super) fn signed_chunk_bytes_max(&self) -> u64 {
        self.pool.capacity_bytes / 2
    }

    pub fn covers(&self, need: Need) -> bool {
        need.bytes <= self.asked_bytes.load(Relaxed)
    }

    /// Waits until the current request has reserved at least `need`.
    pub async fn reserve(self: Arc<Self>, need: Need) -> Result<(), NoMemory> {
        if self.covers(need) {
            return Ok(());
        }
        self.asked_bytes.store(need.bytes, Relaxed);
        self.pool.reserve(&self, need, false).await.inspect_err(|_| self.was_refused.store(true, Relaxed))
    }

    /// Reserves `need` if the pool can spare it even for a slow client, and returns whether it has.
    pub fn reserve_spare(&self, need: Need) -> bool {
        let is_reserved = self.pool.reserve_spare(self, need);
        if is_reserved {
            self.asked_bytes.store(need.bytes, Relaxed);
        }
        is_reserved
    }

    /// Changes the reservation to the size of a response that is already in memory. It does not wait, because waiting would
    /// keep that memory in use.
    ///
    /// # Errors
    /// [`NoMemory`] if the pool has too little free memory. If `must_be_sent` is set, the pool is overdrawn instead.
    pub(super) fn resize(&self, bytes: u64, must_be_sent: bool) -> Result<(), NoMemory> {
        if bytes <= SMALL_BYTES {
            self.release();
            return Ok(());
        }
        self.asked_bytes.store(bytes, Relaxed);
        self.pool.resize(self, bytes, must_be_sent)
    }

    pub(super) fn release(&self) {
        self.release_turn();
        self.release_all_but_turn();
    }

    pub(super) fn release_all_but_turn(&self) {
        if self.asked_bytes.load(Relaxed) > 0 {
            self.asked_bytes.store(0, Relaxed);
            self.pool.release(self.id);
        }
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.release();
    }
}

/// Waits until the current request has reserved at least `need`.
pub async fn reserve(need: Need) -> Result<(), NoMemory> {
    match Account::current() {
        // Boxed, so that the futures of requests that reserve nothing stay small.
        Some(account) => Box::pin(account.reserve(need)).await,
        None => Ok(()),
    }
}

/// Reserves like [`reserve`] for a request that has buffered almost nothing. It gives up its reservation while it waits, so
/// that such requests cannot block each other.
pub async fn reserve_anew(need: Need) -> Result<(), NoMemory> {
    if let Some(account) = Account::current().filter(|account| !account.covers(need)) {
        account.release();
    }
    reserve(need).await
}

/// Ready when the client of this task's connection can take more of a response that is passed on from another node.
pub fn poll_client_ready(context: &mut Context<'_>) -> Poll<()> {
    ACCOUNT.try_with(|account| account.output.poll_within(2 * SMALL_BYTES as usize, context)).unwrap_or(Poll::Ready(()))
}

/// Wraps the source body of a copy, so that it yields no data until the memory to read and write it is reserved.
pub fn copying(source: Body, size_bytes: u64) -> Body {
    let Some(account) = Account::current().filter(|_| size_bytes > SMALL_BYTES) else { return source };
    let need = account.upload(size_bytes).plus(Need::download(size_bytes, true).bytes);
    let reserved = async move { account.reserve(need).await.map(|()| source).map_err(io::Error::from) };
    stream::once(reserved).try_flatten().boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_add_up_to_the_budget_and_connections_get_at_most_half() {
        for (memory_mib, connections_max, expected) in [
            (None, 1024, (384, 1024)),
            (None, 4096, (1024, 4096)),
            (Some(64), 1024, (64, 256)),
            (Some(512), 1, (512, 1)),
        ] {
            let memory_bytes = memory_mib.map(|mib: u64| mib * MIB);
            let shares = BudgetShares::of(&Limits { memory_bytes, connections_max, ..Limits::default() });
            assert_eq!((shares.total_bytes / MIB, shares.connections_max), expected);
            let buffers = shares.large_buffers as u64 * LARGE_BUFFER_BYTES;
            let connections = u64::from(shares.connections_max) * CONNECTION_BYTES;
            assert_eq!(connections + buffers + shares.pool_bytes, shares.total_bytes);
        }
    }
}
