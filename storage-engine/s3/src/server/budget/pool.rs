//! [`MemoryPool`]: the part of the budget that transfers reserve from and wait for.
//!
//! Once a request has waited for [`RECLAIM_AFTER`], as many stalled connections as it needs are closed. A request that waits to
//! enlarge its reservation counts as stalled too, so the pool cannot deadlock. After such a closure the queue probably holds more
//! stalled clients, so for a while the newest request is served first (adaptive LIFO) and does not wait behind them all.
use super::ledger::{Claim, Class, Ledger};
use super::{Account, Need};
use crate::error::NoMemory;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use storage_core::listen::Activity;
use storage_core::metrics::Metrics;
use storage_object::long_poll::OnDrop;
use storage_object::{Pressure, SpoolDirectories};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

/// The longest wait for memory. Clients usually time out after 60 s, and they retry a 503.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The longest wait for a turn. A refusal would waste what has been transferred, so the client decides when to give up.
const TURN_WAIT_MAX: Duration = Duration::from_mins(5);
/// How long a request waits before connections are closed for it. Memory usually becomes free sooner, and a client may have
/// paused a download only because its own upload is waiting.
const RECLAIM_AFTER: Duration = Duration::from_secs(5);
/// How often stalled connections are looked for while requests wait.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct MemoryPool {
    pub(super) capacity_bytes: u64,
    /// The number of drives, which determines how much memory an upload needs.
    pub(super) drives: usize,
    pub(super) spools: Arc<SpoolDirectories>,
    /// How long a connection must have stalled before it is closed to free its memory.
    stall: Duration,
    next_id: AtomicU64,
    state: Mutex<State>,
    has_waiters: Notify,
    /// Whether a request waits that could use the memory of a transfer.
    is_exhausted: AtomicBool,
    metrics: Arc<Metrics>,
}

struct State {
    ledger: Ledger<Owner>,
    newest_first_until: Option<Instant>,
    /// When a request of each size class was last granted memory.
    granted_at: [Instant; 4],
}

struct Owner {
    activity: Arc<Activity>,
    asked_at: Instant,
    /// Wakes the request when its claim is granted.
    granted: Option<oneshot::Sender<()>>,
}

impl MemoryPool {
    pub(crate) fn new(
        capacity_bytes: u64,
        drives: usize,
        spools: Arc<SpoolDirectories>,
        stall: Duration,
        metrics: Arc<Metrics>,
    ) -> Arc<Self> {
        Arc::new(MemoryPool {
            capacity_bytes,
            drives,
            spools,
            stall,
            next_id: AtomicU64::new(0),
            state: Mutex::new(State {
                ledger: Ledger::new(capacity_bytes, Need::upload(u64::MAX, drives).bytes),
                granted_at: [Instant::now(); 4],
                newest_first_until: None,
            }),
            has_waiters: Notify::new(),
            is_exhausted: AtomicBool::new(false),
            metrics,
        })
    }

    pub(super) fn new_id(&self) -> u64 {
        self.next_id.fetch_add(1, Relaxed)
    }

    /// Changes the ledger, and then grants every claim that fits.
    fn update<T>(&self, change: impl FnOnce(&mut Ledger<Owner>) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state.ledger);
        let newest_first = state.newest_first_until.is_some_and(|until| Instant::now() < until);
        for class in [Class::Lasting, Class::Spooled, Class::Bulk, Class::Brief] {
            while let Some(owner) = state.ledger.grant_next(class, newest_first) {
                owner.activity.clear_stall();
                // If the request is gone, its account releases the reservation.
                let _ = owner.granted.take().map(|granted| granted.send(()));
                state.granted_at[class as usize] = Instant::now();
            }
        }
        self.is_exhausted.store(state.ledger.is_exhausted(), Relaxed);
        self.metrics.memory.reserved_bytes.store(state.ledger.used_bytes(), Relaxed);
        self.metrics.memory.waiting_requests.store(state.ledger.waiting() as u64, Relaxed);
        result
    }

    pub(super) fn pressure(&self) -> Pressure {
        if self.is_exhausted.load(Relaxed) {
            Pressure::Exhausted
        } else if self.metrics.memory.reserved_bytes.load(Relaxed) > self.capacity_bytes / 4 {
            Pressure::Scarce
        } else {
            Pressure::Ample
        }
    }

    /// Reserves `need` if the pool can spare it now, and returns whether it has.
    pub(super) fn reserve_spare(&self, account: &Account, need: Need) -> bool {
        let claim = claim_of(account, need, None);
        self.update(|ledger| {
            let can_spare = ledger.can_spare(account.id, &claim);
            if can_spare {
                ledger.set(account.id, claim);
            }
            can_spare
        })
    }

    pub(super) async fn reserve(&self, account: &Account, need: Need, is_turn: bool) -> Result<(), NoMemory> {
        let (granted, mut grant) = oneshot::channel();
        let claim = Claim { is_turn, ..claim_of(account, need, Some(granted)) };
        let (id, wait_max) = if is_turn { (account.turn_id(), TURN_WAIT_MAX) } else { (account.id, WAIT_MAX) };
        if !is_turn {
            account.activity.begin_wait();
        }
        self.update(|ledger| ledger.enqueue(id, claim));
        if grant.try_recv().is_ok() {
            return Ok(());
        }
        self.has_waiters.notify_one();
        // Takes the request out of the queue when it is cancelled or times out.
        let _queued = OnDrop(|| _ = self.update(|ledger| ledger.cancel(id)));
        timeout(wait_max, grant).await.ok().and_then(Result::ok).ok_or_else(|| self.refuse())
    }

    pub(super) fn resize(&self, account: &Account, bytes: u64, may_overdraw: bool) -> Result<(), NoMemory> {
        let claim = || claim_of(account, Need { bytes, class: Class::Brief }, None);
        let is_set = self.update(|ledger| {
            let claim = claim();
            let is_allowed = may_overdraw || ledger.fits(account.id, &claim);
            if is_allowed {
                ledger.set(account.id, claim);
            }
            is_allowed
        });
        if is_set {
            return Ok(());
        }
        // The client's retry should find room. This request cannot wait, so the holders must have stalled for that long.
        close_stalled(&self.state.lock().ledger, std::iter::once((account.id, &claim())), RECLAIM_AFTER);
        Err(self.refuse())
    }

    pub(super) fn release(&self, id: u64) {
        self.update(|ledger| ledger.release(id));
    }

    fn refuse(&self) -> NoMemory {
        self.metrics.memory.refused_requests.fetch_add(1, Relaxed);
        NoMemory
    }

    /// Closes stalled connections whenever requests are waiting for memory. Never returns.
    pub(crate) async fn reclaim(&self) {
        loop {
            self.has_waiters.notified().await;
            while self.is_short() {
                self.make_room_for_overdue();
                sleep(CHECK_INTERVAL).await;
            }
        }
    }

    fn is_short(&self) -> bool {
        self.state.lock().ledger.waiting() > 0
    }

    fn make_room_for_overdue(&self) {
        let now = Instant::now();
        let mut state = self.state.lock();
        let granted_at = state.granted_at;
        // A long queue of turns that keeps moving means that the drives are busy, which closing connections would not change.
        let overdue = state.ledger.queue().filter(|(_, claim)| {
            let is_moving = claim.is_turn && now < granted_at[claim.class as usize] + RECLAIM_AFTER;
            claim.owner.asked_at + RECLAIM_AFTER <= now && !is_moving
        });
        if close_stalled(&state.ledger, overdue, self.stall) {
            state.newest_first_until = Some(now + 2 * self.stall);
        }
    }
}

fn claim_of(account: &Account, need: Need, granted: Option<oneshot::Sender<()>>) -> Claim<Owner> {
    let owner = Owner { activity: account.activity.clone(), asked_at: Instant::now(), granted };
    let user = account.user.load(Relaxed);
    Claim { user, client: account.client, is_turn: false, class: need.class, bytes: need.bytes, owner }
}

/// Makes room for `wanted` by closing connections that have stalled for at least `stall`. Returns whether it closed any.
fn close_stalled<'a>(
    ledger: &'a Ledger<Owner>,
    wanted: impl Iterator<Item = (u64, &'a Claim<Owner>)>,
    stall: Duration,
) -> bool {
    let now = Instant::now();
    let mut wanted = wanted.peekable();
    // Connections are closed only for a waiting request, and not merely because the pool is overdrawn.
    if wanted.peek().is_none() {
        return false;
    }
    let stalled_for = |owner: &Owner| Some(owner.activity.stalled_for(now)).filter(|stalled| *stalled >= stall);
    let chosen = ledger.holders_to_close(wanted, |owner| owner.activity.is_closing(), stalled_for);
    for owner in &chosen {
        owner.activity.close();
    }
    !chosen.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_core::listen::{ConnectionSlots, SlotLimits};

    const STALL: Duration = Duration::from_secs(2);

    /// Runs requests that each reserve these amounts one after the other and then work for a minute. Returns for each whether
    /// it got them; `None` if its connection was closed.
    async fn outcomes(requests: &[&[u64]]) -> Vec<Option<bool>> {
        let metrics = Arc::new(Metrics::default());
        let pool = MemoryPool::new(80, 4, SpoolDirectories::new(&[], 0), STALL, metrics.clone());
        let limits = SlotLimits { connections_max: 9, per_address_max: 9, stall: STALL, waits_when_full: true };
        let slots = ConnectionSlots::new(limits);
        let all = futures::future::join_all(requests.iter().map(async |amounts| {
            let slot = slots.take([127, 0, 0, 1].into()).await.unwrap();
            let account = Account::new(pool.clone(), slot.client(), slot.activity());
            account.begin_request(false);
            slot.run(async move {
                for bytes in amounts.iter().copied() {
                    if account.clone().reserve(Need { bytes, class: Class::Bulk }).await.is_err() {
                        return false;
                    }
                    sleep(CHECK_INTERVAL).await;
                }
                sleep(WAIT_MAX * 2).await;
                true
            })
            .await
        }));
        let outcomes = tokio::select! {
            outcomes = all => outcomes,
            () = pool.reclaim() => unreachable!("it never returns"),
        };
        assert_eq!(
            (metrics.memory.reserved_bytes.load(Relaxed), metrics.memory.waiting_requests.load(Relaxed)),
            (0, 0)
        );
        outcomes
    }

    #[tokio::test(start_paused = true)]
    async fn a_working_request_is_never_closed_and_a_waiting_one_times_out() {
        assert_eq!(outcomes(&[&[70], &[10]]).await, [Some(true), Some(false)]);
    }

    #[tokio::test(start_paused = true)]
    async fn requests_that_wait_for_each_other_do_not_block_the_pool() {
        let ended = outcomes(&[&[30, 60], &[30, 60], &[20]]).await;
        assert!(ended.contains(&None) && ended.contains(&Some(true)), "{ended:?}");
    }
}
