//! Deadlines for the requests to one drive, without a timer per request.
//!
//! The engine's watchdog calls [`Monitor::tick`] at a fixed interval. A request that has to wait counts those ticks, so
//! it does not age while the process is paused or its caller is not polling it. The monitor collects what the requests
//! saw. The watchdog compares that with the other drives, and sets the drive's [`Responsiveness`].
//!
//! [`WatchedDrive`] applies a monitor to every request. See `docs/decisions/deadlines.md`.
mod watched;

pub use watched::WatchedDrive;

use crate::interface::RequestError;
use parking_lot::Mutex;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use storage_model::quorum::participant::{DriveOp, DriveRequest};
use storage_model::record::BucketId;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

/// A request that has waited for this many ticks makes the watchdog probe the drives.
const STALL_TICKS: u32 = 3;
/// The deadline of a request to a drive that is otherwise working. Clients have usually given up by then.
const REQUEST_TICKS: u32 = 600;
/// How long a failed drive may take to close its files.
const RELEASE_TICKS: u32 = 30;
/// The memory that the writes to an avoided drive may hold, in KiB. Further writes fail, and healing copies them later.
const BACKLOG_KIB: usize = 16 << 10;
/// The memory that each write to an avoided drive is charged besides its shards, in KiB.
const WRITE_KIB: usize = 4;

/// How a drive responds, compared with the other drives.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Responsiveness {
    /// Why the drive is offline for missing its deadline. Its requests then fail at once.
    pub hung: Option<String>,
    /// Why the drive is reported as slow.
    pub slow: Option<String>,
    /// Whether callers should ask other drives first and not wait for this one.
    pub is_avoided: bool,
}

/// What happened to a drive's requests between two ticks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// A write has succeeded. Reads prove nothing, because caches answer them while a disk hangs.
    pub has_written: bool,
    /// A request is waiting for unusually long, or a reader has turned to another drive.
    pub has_stalled: bool,
    /// A request has failed at its deadline.
    pub has_expired: bool,
}

/// The kinds of request, which differ in their deadline and in what they say about the drive.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A read that its caller may hedge.
    Read,
    /// A request that reaches the disk before it succeeds.
    Write,
    /// A request that may succeed without any I/O.
    Other,
    /// The closing of a drive that has failed, which the watchdog no longer evaluates.
    Release,
    /// Work that may take minutes. It only fails once the drive is hung.
    Long,
}

/// The deadlines of one drive.
pub struct Monitor {
    slot: usize,
    ticked: Notify,
    responsiveness: Mutex<Responsiveness>,
    /// Copies of the fields of `responsiveness`, so that requests need no lock.
    is_hung: AtomicBool,
    is_avoided: AtomicBool,
    /// The fields of the next [`Activity`].
    has_written: AtomicBool,
    has_stalled: AtomicBool,
    has_expired: AtomicBool,
    is_closing: AtomicBool,
    backlog_kib: Semaphore,
}

impl Monitor {
    fn new(slot: usize) -> Monitor {
        Monitor {
            slot,
            ticked: Notify::new(),
            responsiveness: Mutex::default(),
            is_hung: AtomicBool::new(false),
            is_avoided: AtomicBool::new(false),
            has_written: AtomicBool::new(false),
            has_stalled: AtomicBool::new(false),
            has_expired: AtomicBool::new(false),
            is_closing: AtomicBool::new(false),
            backlog_kib: Semaphore::new(BACKLOG_KIB),
        }
    }

    /// Ages the waiting requests by one tick, and returns the activity since the previous tick.
    pub fn tick(&self) -> Activity {
        self.ticked.notify_waiters();
        Activity {
            has_written: self.has_written.swap(false, Ordering::Relaxed),
            has_stalled: self.has_stalled.swap(false, Ordering::Relaxed),
            has_expired: self.has_expired.swap(false, Ordering::Relaxed),
        }
    }

    /// Sets how the drive responds. If it is hung, its waiting requests fail by the next tick.
    pub fn set(&self, responsiveness: Responsiveness) {
        let mut current = self.responsiveness.lock();
        self.is_hung.store(responsiveness.hung.is_some(), Ordering::Release);
        self.is_avoided.store(responsiveness.is_avoided, Ordering::Relaxed);
        *current = responsiveness;
    }

    /// Whether the drive is offline for missing its deadline.
    pub fn is_hung(&self) -> bool {
        self.is_hung.load(Ordering::Acquire)
    }

    /// Whether the drive was asked to close.
    pub fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }

    fn unreachable(&self, why: &str) -> RequestError {
        RequestError::Unreachable { slot: self.slot, why: why.to_owned() }
    }

    fn check(&self) -> Result<(), RequestError> {
        if !self.is_hung() {
            return Ok(());
        }
        self.responsiveness.lock().hung.as_ref().map_or(Ok(()), |why| Err(self.unreachable(why)))
    }

    /// Reserves memory for a write with `bytes` of shards. Only the writes to an avoided drive are counted.
    fn admit(&self, bytes: impl FnOnce() -> usize) -> Result<Option<SemaphorePermit<'_>>, RequestError> {
        if !self.is_avoided.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let kib = (WRITE_KIB + bytes() / 1024).min(BACKLOG_KIB) as u32;
        let permit = self.backlog_kib.try_acquire_many(kib);
        permit.map(Some).map_err(|_| self.unreachable("it is slow, and too many writes are waiting for it"))
    }

    /// Runs a request until it ends, its deadline passes or the drive is hung. It is not sent to a hung drive.
    pub(crate) async fn run<T>(
        &self,
        kind: Kind,
        request: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<T, RequestError> {
        self.check()?;
        self.wait(kind, request).await
    }

    async fn wait<T>(
        &self,
        kind: Kind,
        request: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<T, RequestError> {
        let mut request = pin!(request);
        let mut waiting = Waiting { monitor: self, kind, ticks: 0 };
        loop {
            tokio::select! {
                // A reply takes precedence over the deadline, however late the caller polls for it.
                biased;
                reply = &mut request => {
                    waiting.ticks = 0;
                    if kind == Kind::Write && reply.is_ok() {
                        self.has_written.store(true, Ordering::Relaxed);
                    }
                    return reply;
                }
                () = self.ticked.notified() => waiting.count_tick()?,
            }
        }
    }
}

/// A request that has no reply yet.
struct Waiting<'a> {
    monitor: &'a Monitor,
    kind: Kind,
    ticks: u32,
}

impl Waiting<'_> {
    fn count_tick(&mut self) -> Result<(), RequestError> {
        let monitor = self.monitor;
        monitor.check()?;
        self.ticks = self.ticks.saturating_add(1);
        if self.kind == Kind::Long {
            // Long work is no sign of a problem, but on an idle store nothing else would notice a hang.
            monitor.has_stalled.fetch_or(self.ticks.is_multiple_of(REQUEST_TICKS / 10), Ordering::Relaxed);
            return Ok(());
        }
        monitor.has_stalled.fetch_or(self.ticks >= STALL_TICKS, Ordering::Relaxed);
        if self.ticks < if self.kind == Kind::Release { RELEASE_TICKS } else { REQUEST_TICKS } {
            return Ok(());
        }
        monitor.has_expired.store(true, Ordering::Relaxed);
        Err(monitor.unreachable("a request got no reply before its deadline"))
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        // A hedged read is dropped before it counts as stalled. Without this, reads alone would never reveal a hang.
        if self.kind == Kind::Read && self.ticks > 0 {
            self.monitor.has_stalled.store(true, Ordering::Relaxed);
        }
    }
}

/// Returns a request that passes through a drive's write queue and changes nothing.
pub(crate) fn empty_read() -> DriveRequest {
    DriveRequest { epoch: 0, bucket: BucketId::SYSTEM, key: String::new(), op: DriveOp::Read }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::assert_matches;
    use std::future::{pending, ready};

    fn never() -> impl Future<Output = Result<(), RequestError>> {
        pending()
    }

    #[test]
    fn a_request_fails_at_its_deadline_and_long_work_only_on_a_hung_drive() {
        let monitor = Monitor::new(0);
        let mut read = pin!(monitor.run(Kind::Read, never()));
        let mut long = pin!(monitor.run(Kind::Long, never()));
        for _ in 0..REQUEST_TICKS {
            assert!((&mut read).now_or_never().is_none() && (&mut long).now_or_never().is_none());
            assert!(!monitor.tick().has_expired);
        }
        assert_matches!(read.now_or_never(), Some(Err(RequestError::Unreachable { .. })));
        assert!((&mut long).now_or_never().is_none());
        monitor.set(Responsiveness { hung: Some("silent".into()), ..Responsiveness::default() });
        assert!(monitor.tick().has_expired);
        assert_matches!(long.now_or_never(), Some(Err(RequestError::Unreachable { .. })));
        assert_matches!(monitor.run(Kind::Read, ready(Ok(()))).now_or_never(), Some(Err(_)));
    }

    #[test]
    fn a_request_does_not_age_while_its_caller_is_away() {
        let monitor = Monitor::new(0);
        let mut read = pin!(monitor.run(Kind::Read, never()));
        assert!((&mut read).now_or_never().is_none());
        assert!((0..2 * REQUEST_TICKS).all(|_| monitor.tick() == Activity::default()));
        assert!((&mut read).now_or_never().is_none());
    }

    #[test]
    fn the_backlog_of_an_avoided_drive_is_bounded() {
        let monitor = Monitor::new(0);
        assert!(monitor.admit(|| usize::MAX).unwrap().is_none());
        monitor.set(Responsiveness { is_avoided: true, ..Responsiveness::default() });
        let admitted: Vec<_> = (0..100).map_while(|_| monitor.admit(|| 1 << 20).ok()).collect();
        assert_eq!(admitted.len(), 15);
        drop(admitted);
        assert!(monitor.admit(|| 1 << 20).is_ok());
    }
}
