//! A connection pool: one ordered byte stream in each direction, striped over many TLS connections (its members).
//!
//! One TCP connection cannot fill a long or lossy link. A pool does, also for a single object, and the peer protocol on top of it
//! still sees one connection. It lasts as long as one member does. `client/pooling.rs` opens the members, and `server/pools.rs`
//! accepts them. docs/design/transport.md gives the reasons.
pub(super) mod budget;
mod member;
mod record;
mod reorder;
mod scheduler;
pub(super) mod sizing;
mod stream;

use budget::{Budget, MEMBERS_MIN, Share, WINDOW_BYTES_MIN};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use reorder::Reorder;
use scheduler::Scheduler;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;
pub(super) use stream::{PoolReader, PoolWriter};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const SEGMENT_BYTES_MAX: usize = 256 << 10;
/// How far a sender may be ahead of its oldest unacknowledged segment. This bounds the memory for reordering.
const SPAN_BYTES_MAX: usize = 96 << 20;
const SPAN_SEGMENTS_MAX: usize = 1 << 15;
/// A segment of this size holds more than pings and credit.
const BUSY_SEGMENT_BYTES: usize = 2 << 10;
/// How long a pool counts as busy after a segment of at least `BUSY_SEGMENT_BYTES`.
const BUSY_FOR: Duration = Duration::from_secs(5);
/// How long the network counts as the limit after data has had to wait for it.
const LIMITED_FOR: Duration = Duration::from_secs(2);
/// How often a pool with data in flight looks for late segments.
const TICK: Duration = Duration::from_millis(50);
/// A member that has sent nothing for this long sends a heartbeat, which also keeps firewalls from forgetting it.
const HEARTBEAT_AFTER: Duration = Duration::from_secs(4);
/// A member that has received nothing for this long is closed.
const MEMBER_SILENCE_MAX: Duration = Duration::from_secs(20);
/// The target delay until the round trip is known.
const FIRST_TARGET_DELAY: Duration = Duration::from_millis(500);

type MemberId = u64;

/// A numbered part of the stream.
#[derive(Clone, Debug, PartialEq)]
struct Segment {
    number: u64,
    bytes: Bytes,
}

/// What each end tells the other with every acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Status {
    /// The most members that this end can afford.
    members_max: usize,
    /// How much of its flow-control window the other end should use.
    window_bytes: usize,
    /// The scheduler's target delay. It is zero from the listener, which does not measure the round trip.
    target_delay: Duration,
    /// Whether this end has data that the members do not take.
    is_backlogged: bool,
}

/// A handle to one end of a pool.
#[derive(Clone)]
pub(super) struct Pool(Arc<Inner>);

struct Inner {
    state: Mutex<State>,
    closed: CancellationToken,
    /// Signals that a full reorder buffer was read from.
    was_read: Notify,
    /// Signals that a drained pool was written to.
    was_written: Notify,
}

struct State {
    scheduler: Scheduler,
    reorder: Reorder,
    members: BTreeMap<MemberId, Member>,
    last_member: MemberId,
    /// The member that took the last segment. Idle members take turns, so that a light load does not queue in one of them.
    last_sender: MemberId,
    share: Share,
    /// The target delay that this end has set, or zero.
    own_target_delay: Duration,
    remote: Option<Status>,
    busy_at: Option<Instant>,
    backlogged_at: Option<Instant>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

struct Member {
    /// Wakes the member while its socket has room and it has nothing to send.
    idle_writer: Option<Waker>,
    /// The number of segments to acknowledge, which is 0 for a heartbeat.
    ack_due: Option<u32>,
    heard_at: Instant,
    wrote_at: Instant,
    /// A retired member takes no more segments, and closes once it has delivered its own.
    is_retired: bool,
    stop: CancellationToken,
}

impl Member {
    fn new(stop: CancellationToken) -> Self {
        let now = Instant::now();
        Member { idle_writer: None, ack_due: Some(0), heard_at: now, wrote_at: now, is_retired: false, stop }
    }
}

/// The state of a pool at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Snapshot {
    pub members: usize,
    /// The most members that both ends can afford.
    pub members_max: usize,
    /// How much of the other end's flow-control window should be used.
    pub window_bytes: usize,
    /// The bytes that have arrived in both directions, without duplicates.
    pub delivered_bytes: u64,
    pub resent_bytes: u64,
    /// Whether either end has data that the members do not take.
    pub is_backlogged: bool,
    /// When data last arrived in either direction.
    pub busy_at: Option<Instant>,
    pub is_busy: bool,
}

impl Pool {
    /// Starts a pool with its first member.
    pub fn start<S>(first: S, budget: Arc<Budget>, tasks: &TaskTracker) -> (Pool, PoolReader, PoolWriter)
    where
        S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + 'static,
    {
        let state = Mutex::new(State {
            scheduler: Scheduler::new(FIRST_TARGET_DELAY),
            reorder: Reorder::default(),
            members: BTreeMap::new(),
            last_member: 0,
            last_sender: 0,
            share: Share::of(budget),
            own_target_delay: Duration::ZERO,
            remote: None,
            busy_at: None,
            backlogged_at: None,
            reader: None,
            writer: None,
        });
        let closed = CancellationToken::new();
        let pool = Pool(Arc::new(Inner { state, closed, was_read: Notify::new(), was_written: Notify::new() }));
        tasks.spawn(pool.add(first));
        tasks.spawn(pool.0.closed.clone().run_until_cancelled_owned(pool.clone().keep_time()));
        (pool.clone(), PoolReader(pool.clone()), PoolWriter(pool))
    }

    pub fn snapshot(&self) -> Snapshot {
        let state = self.state();
        let local = state.local_status();
        let remote = state.remote.unwrap_or(Status { window_bytes: 0, ..local });
        Snapshot {
            members: state.members.values().filter(|member| !member.is_retired).count(),
            members_max: local.members_max.min(remote.members_max).max(MEMBERS_MIN),
            window_bytes: remote.window_bytes.max(WINDOW_BYTES_MIN),
            delivered_bytes: state.scheduler.delivered_bytes + state.reorder.received_bytes,
            resent_bytes: state.scheduler.resent_bytes,
            is_backlogged: local.is_backlogged || remote.is_backlogged,
            busy_at: state.busy_at,
            is_busy: state.is_busy() || local.is_backlogged,
        }
    }

    /// Whether the network has recently limited what this end sends.
    pub fn is_network_limited(&self) -> bool {
        let state = self.state();
        state.scheduler.is_backlogged() || state.backlogged_at.is_some_and(|at| at.elapsed() < LIMITED_FOR)
    }

    /// Sets how long a segment should take at most, at both ends.
    pub fn set_target_delay(&self, delay: Duration) {
        let mut state = self.state();
        state.own_target_delay = delay;
        state.scheduler.target_delay = delay;
    }

    /// Sets whether packets queue on the path.
    pub fn set_link_full(&self, is_full: bool) {
        self.state().scheduler.is_link_full = is_full;
    }

    /// Retires all members but the `keep` that were heard from last.
    pub fn shrink_to(&self, keep: usize) {
        let mut state = self.state();
        let mut active: Vec<_> = state.members.values_mut().filter(|member| !member.is_retired).collect();
        active.sort_by_key(|member| std::cmp::Reverse(member.heard_at));
        active.into_iter().skip(keep).for_each(|member| member.is_retired = true);
    }

    pub fn is_closed(&self) -> bool {
        self.0.closed.is_cancelled()
    }

    fn close(&self) {
        self.0.closed.cancel();
        let mut state = self.state();
        state.share.set_busy(false);
        wake(&mut state.reader);
        wake(&mut state.writer);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    /// Waits until the reorder buffer can take another segment.
    async fn receive_room(&self) {
        loop {
            let was_read = self.0.was_read.notified();
            if !self.state().reorder.is_full() {
                return;
            }
            was_read.await;
        }
    }

    async fn keep_time(self) {
        loop {
            if self.state().scheduler.is_drained() {
                let _ = timeout(HEARTBEAT_AFTER / 2, self.0.was_written.notified()).await;
            }
            sleep(TICK).await;
            self.state().tick(Instant::now());
        }
    }
}

impl State {
    fn member(&mut self, id: MemberId) -> &mut Member {
        self.members.get_mut(&id).expect("only a member's own task removes it")
    }

    fn is_busy(&self) -> bool {
        self.busy_at.is_some_and(|at| at.elapsed() < BUSY_FOR)
    }

    fn local_status(&self) -> Status {
        Status {
            members_max: self.share.members_max(),
            window_bytes: self.share.window_bytes(),
            target_delay: self.own_target_delay,
            is_backlogged: self.scheduler.is_backlogged(),
        }
    }

    fn set_remote(&mut self, status: Status) {
        self.remote = Some(status);
        if self.own_target_delay.is_zero() && !status.target_delay.is_zero() {
            self.scheduler.target_delay = status.target_delay;
        }
    }

    fn wake_next_member(&mut self) {
        self.wake_a_member(self.last_sender + 1);
    }

    /// Wakes the first member from `from` on that can send a waiting segment. That one wakes the next.
    fn wake_a_member(&mut self, from: MemberId) {
        if !self.scheduler.has_segment() {
            return;
        }
        let mut in_turn = self.members.range(from..).chain(self.members.range(..from));
        let ready =
            in_turn.find(|(id, it)| it.idle_writer.is_some() && !it.is_retired && self.scheduler.has_room(**id));
        if let Some((&id, _)) = ready {
            wake(&mut self.member(id).idle_writer);
        }
    }

    fn tick(&mut self, now: Instant) {
        self.share.set_busy(self.is_busy());
        if self.scheduler.is_backlogged() {
            self.backlogged_at = Some(now);
        }
        for (id, member) in &mut self.members {
            if now - member.heard_at > MEMBER_SILENCE_MAX
                || (member.is_retired && self.scheduler.is_member_drained(*id))
            {
                member.stop.cancel();
            } else if now - member.wrote_at > HEARTBEAT_AFTER {
                member.ack_due.get_or_insert(0);
                wake(&mut member.idle_writer);
            }
        }
        self.scheduler.resend_late(now);
        self.wake_next_member();
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

#[cfg(test)]
mod tests;
