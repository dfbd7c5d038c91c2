//! The admission gate: counts the writes of S3 clients, and holds or refuses the requests that meet a [`Fence`].
//!
//! A write is counted before it looks for a fence, so a new fence either stops it or can wait for it. A drill's fence exists
//! only here, and a restart lifts it. The others follow from the durable state of a failover group or a migration.
//! Replicas and the store's own writes do not pass the gate.
use crate::Error;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The maximum time for which a failover drill can block S3 requests to a bucket. No drill takes longer.
pub const FENCE_MAX: Duration = Duration::from_hours(1);
/// How long a write waits for the site's role to be decided. Clients have few retries, but long timeouts.
const HOLD_MAX: Duration = Duration::from_secs(5);
/// How often a held write checks its fence again if that has no known expiry.
const HOLD_POLL: Duration = Duration::from_millis(100);
/// A new standby delays its refusals, so that clients do not use up their retries before their balancer has noticed.
const REFUSAL_DELAY: Duration = Duration::from_millis(500);
/// How long to wait for writes that began before a fence, and how often to look.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(8);
const DRAIN_POLL: Duration = Duration::from_millis(5);
/// The number of buckets that are tracked before those without writes in flight are dropped.
const BUCKETS_MAX: usize = 256;

/// A block on the requests of clients to a bucket.
#[derive(Debug)]
pub(crate) struct Fence {
    pub reason: Reason,
    /// When the fence expires, or `None` if its end depends on other sites.
    pub until: Option<Instant>,
}

/// Why a bucket is fenced. The message continues "this site".
#[derive(Debug, thiserror::Error)]
pub(crate) enum Reason {
    #[error("runs failover drill {id}")]
    Drill { id: String, shuts_reads: bool },
    #[error("is a standby")]
    Standby { is_new: bool },
    #[error("is switching its role")]
    Switching,
    #[error("waits for its peers to confirm its role")]
    Unconfirmed,
    #[error("completes a migration")]
    Cutover,
}

impl Fence {
    fn left(&self) -> Option<Duration> {
        self.until.map(|until| until.saturating_duration_since(Instant::now()))
    }
}

/// Repeats `attempt` until it meets no fence, or one that refuses the write. `changes` signals that a fence may have ended.
///
/// # Errors
/// [`Error::Replication`] for a refusal, and the errors of `attempt`.
pub(crate) async fn admit<T, S, F: Future<Output = Result<Result<T, Fence>, Error>>>(
    bucket: &str,
    mut changes: watch::Receiver<S>,
    attempt: impl Fn() -> F,
) -> Result<T, Error> {
    let began = Instant::now();
    let reason = loop {
        let fence = match attempt().await? {
            Ok(admitted) => return Ok(admitted),
            Err(fence) => fence,
        };
        match fence.reason {
            Reason::Cutover => {}
            Reason::Switching | Reason::Unconfirmed if began.elapsed() < HOLD_MAX => {}
            reason => break reason,
        }
        _ = timeout(fence.left().unwrap_or(HOLD_POLL), changes.changed()).await;
    };
    if matches!(reason, Reason::Standby { is_new: true }) {
        sleep(REFUSAL_DELAY).await;
    }
    Err(Error::Replication(format!("this site {reason} for bucket {bucket}; nothing was written")))
}

/// The admission gate of a store. It counts the S3 writes in flight, and has the fences with which drills simulate an outage.
#[derive(Debug, Default)]
pub struct Fences(Mutex<State>);

/// Counts writes: each one holds a reference.
pub(crate) type Counter = Arc<()>;

#[derive(Debug, Default)]
struct State {
    fences: BTreeMap<String, Fence>,
    writing: BTreeMap<String, Writes>,
    /// Whether the store is known to have no failover group in use.
    skips_roles: bool,
    /// The writes that began while `skips_roles` was set.
    unchecked: Counter,
}

/// The writes in flight to one bucket.
#[derive(Debug, Default)]
struct Writes {
    /// The writes that began since the last call of [`Fences::drain_writes`].
    begun: Counter,
    /// The writes that began before the last call of [`Fences::drain_writes`]. A call that times out or is cancelled
    /// leaves them for the next one.
    earlier: Vec<Weak<()>>,
    /// The writes that the site's role has admitted, and that may commit without asking again.
    tickets: Counter,
}

impl State {
    fn count(&mut self, bucket: &str, counter: impl Fn(&Writes) -> &Counter) -> Counter {
        if let Some(writes) = self.writing.get(bucket) {
            return counter(writes).clone();
        }
        if self.writing.len() >= BUCKETS_MAX {
            self.writing.retain(|_, writes| {
                is_held(&writes.begun) || is_held(&writes.tickets) || writes.earlier.iter().any(is_alive)
            });
        }
        counter(self.writing.entry(bucket.into()).or_default()).clone()
    }
}

/// Describes why a request was rejected: a failover drill has temporarily blocked (fenced) its bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fenced {
    /// The ID of the failover drill that has blocked the bucket.
    pub drill: String,
    /// Whether reads are rejected as well as writes.
    pub shuts_reads: bool,
    /// The time until the drill's block on the bucket expires.
    pub left: Duration,
}

/// A guard that marks a write as in flight until it is dropped.
#[derive(Debug)]
pub struct WriteInProgress {
    _begun: Counter,
    _unchecked: Option<Counter>,
}

impl Fences {
    /// Blocks S3 writes to a bucket for a failover drill, and reads too if `shuts_reads` is set. The block (fence)
    /// expires after `ttl`, which is capped at [`FENCE_MAX`].
    pub fn set(&self, bucket: &str, drill: &str, shuts_reads: bool, ttl: Duration) {
        let reason = Reason::Drill { id: drill.into(), shuts_reads };
        self.0.lock().fences.insert(bucket.into(), Fence { reason, until: Some(Instant::now() + ttl.min(FENCE_MAX)) });
    }

    /// Removes the block (fence) that a failover drill has set on S3 requests, if there is one.
    pub fn lift(&self, bucket: &str, drill: &str) {
        let is_own = |fence: &Fence| matches!(&fence.reason, Reason::Drill { id, .. } if id == drill);
        self.0.lock().fences.retain(|name, fence| name != bucket || !is_own(fence));
    }

    /// Registers an in-flight write. Call it before [`Fences::check`], so that a drill that blocks the bucket at the
    /// same time either rejects the write or can wait for it.
    pub fn write(&self, bucket: &str) -> WriteInProgress {
        self.enter(bucket, false).0
    }

    pub(crate) fn skip_roles(&self, has_no_group: bool) {
        self.0.lock().skips_roles = has_no_group;
    }

    /// Counts a write that is about to read the site's role.
    pub(crate) fn ticket(&self, bucket: &str) -> Counter {
        self.0.lock().count(bucket, |writes| &writes.tickets)
    }

    /// Waits for the writes that skipped the roles, and for the tickets of the selected buckets. Returns `false` on timeout.
    pub(crate) async fn drain_tickets(&self, limit: Duration, selects: impl Fn(&str) -> bool) -> bool {
        let is_busy = |state: &State| {
            is_held(&state.unchecked) || state.writing.iter().any(|(name, it)| is_held(&it.tickets) && selects(name))
        };
        drain(limit, || is_busy(&self.0.lock())).await
    }

    /// Waits for all writes that were registered before this call to finish. Returns `false` on timeout.
    pub async fn drain_writes(&self, bucket: &str) -> bool {
        let earlier = self.0.lock().writing.get_mut(bucket).map(|writes| {
            writes.earlier.push(Arc::downgrade(&std::mem::take(&mut writes.begun)));
            writes.earlier.retain(is_alive);
            writes.earlier.clone()
        });
        drain(DRAIN_TIMEOUT, || earlier.iter().flatten().any(is_alive)).await
    }

    /// Returns the failover drill's block (fence) that rejects this request, or `None` if the request may proceed.
    pub fn check(&self, bucket: &str, is_write: bool) -> Option<Fenced> {
        let mut state = self.0.lock();
        let fence = state.fences.get(bucket)?;
        let left = fence.left()?;
        if left.is_zero() {
            state.fences.remove(bucket);
            return None;
        }
        let Reason::Drill { ref id, shuts_reads } = fence.reason else { return None };
        (is_write || shuts_reads).then(|| Fenced { drill: id.clone(), shuts_reads, left })
    }

    /// Registers a write like [`Fences::write`], and returns whether the site's role must still admit it.
    pub fn enter(&self, bucket: &str, obeys_roles: bool) -> (WriteInProgress, bool) {
        let mut state = self.0.lock();
        let _unchecked = (obeys_roles && state.skips_roles).then(|| state.unchecked.clone());
        let _begun = state.count(bucket, |writes| &writes.begun);
        (WriteInProgress { _begun, _unchecked }, obeys_roles && !state.skips_roles)
    }
}

fn is_held(counter: &Counter) -> bool {
    Arc::strong_count(counter) > 1
}

fn is_alive(counter: &Weak<()>) -> bool {
    counter.strong_count() > 0
}

async fn drain(limit: Duration, is_busy: impl Fn() -> bool) -> bool {
    let ended = async {
        while is_busy() {
            sleep(DRAIN_POLL).await;
        }
    };
    timeout(limit, ended).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_fence_turns_away_what_it_shuts_and_ends_by_itself() {
        let fences = Fences::default();
        let lets = |bucket: &str| [true, false].map(|is_write| fences.check(bucket, is_write).is_none());
        fences.set("orders", "d1", false, Duration::from_secs(10));
        assert_eq!((lets("orders"), lets("logs")), ([false, true], [true, true]));
        fences.set("orders", "d1", true, Duration::from_secs(10));
        assert_eq!(lets("orders"), [false, false]);
        let left = Duration::from_secs(10);
        assert_eq!(fences.check("orders", true), Some(Fenced { drill: "d1".into(), shuts_reads: true, left }));
        fences.lift("orders", "another");
        assert_eq!(lets("orders"), [false, false], "another drill's lift");
        sleep(Duration::from_secs(10)).await;
        assert_eq!(lets("orders"), [true, true]);
        fences.set("orders", "d1", true, Duration::from_hours(2));
        sleep(FENCE_MAX).await;
        assert_eq!(lets("orders"), [true, true], "no fence is longer than any drill");
        fences.set("orders", "d1", true, Duration::from_secs(10));
        fences.lift("orders", "d1");
        assert_eq!(lets("orders"), [true, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_fence_waits_for_the_writes_before_it_and_no_others() {
        let fences = Fences::default();
        assert!(fences.drain_writes("orders").await);
        let (before, other) = (fences.write("orders"), fences.write("logs"));
        let quiet = fences.drain_writes("orders");
        let mut quiet = std::pin::pin!(quiet);
        assert!(timeout(Duration::from_secs(1), &mut quiet).await.is_err(), "a write is under way");
        let after = fences.write("orders");
        drop(before);
        assert!(quiet.await, "one that began after the fence is not waited for");
        drop((after, other));
        let stuck = fences.write("orders");
        assert!(!fences.drain_writes("orders").await, "it is not waited for for ever");
        for n in 0..2 * BUCKETS_MAX {
            drop(fences.write(&n.to_string()));
        }
        assert!(fences.0.lock().writing.len() <= BUCKETS_MAX + 1);
        assert!(!fences.drain_writes("orders").await, "a second attempt still waits for it");
        drop(stuck);
        assert!(fences.drain_writes("orders").await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_switch_waits_for_unchecked_writes_and_its_own_tickets_also_during_a_drill() {
        let fences = Fences::default();
        let is_drained = || fences.drain_tickets(DRAIN_TIMEOUT, |bucket| bucket == "orders");
        let (_uploading, needs_role) = fences.enter("orders", true);
        assert!(needs_role, "the groups have not been read yet");
        fences.skip_roles(true);
        let _others = (fences.write("orders"), fences.ticket("logs"));
        assert!(is_drained().await);
        let (unchecked, needs_role) = fences.enter("logs", true);
        assert!(!needs_role && !fences.drain_writes("logs").await && !is_drained().await);
        drop(unchecked);
        let ticket = fences.ticket("orders");
        assert!(!fences.drain_writes("orders").await);
        (0..2 * BUCKETS_MAX).for_each(|n| drop(fences.write(&n.to_string())));
        assert!(!is_drained().await);
        drop(ticket);
        assert!(is_drained().await);
    }

    #[tokio::test(start_paused = true)]
    async fn the_reason_of_a_fence_decides_how_long_a_write_waits() {
        let changes = watch::Sender::new(());
        let cases: [(fn() -> Reason, u128, Option<&str>); 5] = [
            (|| Reason::Standby { is_new: false }, 0, Some("is a standby")),
            (|| Reason::Standby { is_new: true }, 500, Some("is a standby")),
            (|| Reason::Switching, 5_000, Some("is switching its role")),
            (|| Reason::Unconfirmed, 5_000, Some("waits for its peers to confirm its role")),
            (|| Reason::Cutover, 30_000, None),
        ];
        for (reason, millis, why) in cases {
            let began = Instant::now();
            let end = began + Duration::from_secs(30);
            let fence = || Fence { reason: reason(), until: why.is_none().then_some(end) };
            let attempt = || async { Ok(if Instant::now() < end { Err(fence()) } else { Ok(()) }) };
            let refusal = admit("orders", changes.subscribe(), attempt).await.err().map(|error| error.to_string());
            assert_eq!(refusal, why.map(|why| format!("this site {why} for bucket orders; nothing was written")));
            assert_eq!(began.elapsed().as_millis(), millis);
        }
    }
}
