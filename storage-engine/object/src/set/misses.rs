//! Tracks in-flight writes, and since when each drive may lack acknowledged ones.
//!
//! Every operation that sends records to the drives is registered here before its first request. When it finishes, the
//! drives that lack any part of it are scheduled for healing.
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use storage_drive::HealingStage;
use storage_drive::interface::Drive;
use storage_drive::planted::{self, Planted};
use tokio::time::{Instant, sleep};

/// How long the slowest drives get to finish a write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);

/// Which acknowledged writes a drive may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lag {
    /// The drive has every write that is no longer in flight.
    None,
    /// The drive has every write that began before this time.
    Since(Instant),
    /// The drive has not been compared with the others, or has lost data.
    Unknown,
}

/// The lag of a drive, and the counters by which a catch-up notices what happened while it ran.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DriveLag {
    pub(crate) lag: Lag,
    misses: u64,
    /// The value of [`Misses::resets`] after the last reset of this drive.
    resets: u64,
}

/// Tracks all in-flight writes of the process, and the drives that miss them.
pub(crate) struct Misses {
    resets: AtomicU64,
    drives: Arc<LaggingDrives>,
    /// The current period, which the writes that began since the last one was closed share.
    period: Mutex<Arc<Period>>,
    /// The closed periods whose writes may not be over, oldest first, with the time at which each was closed.
    closed: Mutex<Vec<(Instant, Weak<Period>)>>,
}

/// A span of time in which writes begin. It saves each write from reading the clock.
struct Period {
    opened: Instant,
}

struct LaggingDrives {
    drives: Vec<Arc<dyn Drive>>,
    lags: Mutex<Vec<DriveLag>>,
}

/// A guard for one in-flight write. If it is dropped without a result, every drive is assumed to have missed the write.
pub(crate) struct WriteWatch {
    drives: Arc<LaggingDrives>,
    has_ended: bool,
    period: Arc<Period>,
}

impl Misses {
    /// Creates a tracker for writes to these drives. `is_new` tells that none of them has stored anything yet.
    pub(crate) fn new(drives: &[Arc<dyn Drive>], is_new: bool) -> Self {
        let lag = if is_new || planted::has(Planted::TrustedAtStart) { Lag::None } else { Lag::Unknown };
        let lags = Mutex::new(vec![DriveLag { lag, misses: 0, resets: 0 }; drives.len()]);
        let drives = Arc::new(LaggingDrives { drives: drives.to_vec(), lags });
        let period = Mutex::new(Arc::new(Period { opened: Instant::now() }));
        Misses { resets: AtomicU64::new(0), drives, period, closed: Mutex::default() }
    }

    /// Starts tracking a write.
    pub(crate) fn watch(&self) -> WriteWatch {
        WriteWatch { drives: self.drives.clone(), has_ended: false, period: self.period.lock().clone() }
    }

    /// Waits for all writes that have started so far to finish, so that every drive that missed one is recorded.
    /// Returns the time of the call.
    pub(crate) async fn settle(&self) -> Instant {
        let begun = self.close_period();
        while self.oldest_write().is_some_and(|oldest| oldest <= begun) {
            if begun.elapsed() > WRITE_TIMEOUT {
                // The misses are recorded first, so that these writes always count as either in flight or missed.
                self.drives.note(u64::MAX, HealingStage::Compared, begun);
                self.closed.lock().retain(|(closed, _)| *closed > begun);
                break;
            }
            sleep(PAUSE).await;
        }
        begun
    }

    /// Whether a write has been in flight for `age` or longer. It is not known yet which drives it will reach.
    pub(crate) fn has_write_older_than(&self, age: Duration) -> bool {
        self.close_period();
        self.oldest_write().is_some_and(|oldest| oldest.elapsed() >= age)
    }

    fn close_period(&self) -> Instant {
        let mut closed = self.closed.lock();
        let now = Instant::now();
        let period = std::mem::replace(&mut *self.period.lock(), Arc::new(Period { opened: now }));
        closed.push((now, Arc::downgrade(&period)));
        now
    }

    /// Returns a time by which the oldest in-flight write of a closed period had begun.
    fn oldest_write(&self) -> Option<Instant> {
        let mut closed = self.closed.lock();
        closed.retain(|(_, period)| period.strong_count() > 0);
        closed.first().map(|(closed, _)| *closed)
    }

    pub(crate) fn lag(&self, slot: usize) -> DriveLag {
        self.drives.lags.lock()[slot]
    }

    /// Records that nothing is known about the content of the drive in `slot`.
    pub(crate) fn reset(&self, slot: usize) {
        let drive = &mut self.drives.lags.lock()[slot];
        *drive = DriveLag { lag: Lag::Unknown, resets: self.resets.fetch_add(1, Ordering::AcqRel) + 1, ..*drive };
    }

    /// Returns the number of calls of [`reset`](Self::reset) so far.
    pub(super) fn resets(&self) -> u64 {
        self.resets.load(Ordering::Acquire)
    }

    /// Returns a bitmask of the drives that were reset after [`resets`](Self::resets) returned `before`.
    pub(super) fn reset_since(&self, before: u64) -> u32 {
        let lags = self.drives.lags.lock();
        lags.iter().enumerate().fold(0, |slots, (slot, lag)| slots | u32::from(lag.resets > before) << slot)
    }

    /// Records that a catch-up has given a drive every write that began before `settled`, a time that
    /// [`settle`](Self::settle) returned. `before` is the drive's lag when the catch-up began.
    pub(crate) fn caught_up(&self, slot: usize, before: DriveLag, settled: Instant) {
        let drive = &mut self.drives.lags.lock()[slot];
        if drive.resets == before.resets {
            drive.lag = if drive.misses == before.misses { Lag::None } else { Lag::Since(settled) };
        }
    }
}

impl LaggingDrives {
    /// Records that the drives in the bitmask `slots` may lack a write that began at `since` or later.
    fn note(&self, slots: u64, stage: HealingStage, since: Instant) {
        for drive in self.drives.iter().filter(|drive| slots & (1 << drive.slot()) != 0) {
            if !planted::has(Planted::MissNotCounted) {
                let known = &mut self.lags.lock()[drive.slot()];
                known.misses += 1;
                known.lag = match known.lag {
                    Lag::None => Lag::Since(since),
                    Lag::Since(earlier) => Lag::Since(earlier.min(since)),
                    Lag::Unknown => Lag::Unknown,
                };
            }
            drive.note_miss(stage);
        }
    }
}

impl WriteWatch {
    /// Marks the write as finished. `lacking` is a bitmask of the slots whose drives lack some of it.
    pub(super) fn done(mut self, lacking: u64) {
        self.has_ended = true;
        if lacking != 0 {
            self.drives.note(lacking, HealingStage::CatchingUp, self.period.opened);
        }
    }
}

impl Drop for WriteWatch {
    fn drop(&mut self) {
        if !self.has_ended {
            self.drives.note(u64::MAX, HealingStage::Compared, self.period.opened);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_drive::DriveSlot;
    use storage_test_support::memory::MemoryBay;

    fn three_drives(is_new: bool) -> (Vec<Arc<DriveSlot>>, Misses) {
        let slots: Vec<_> = MemoryBay::start(&MemoryBay::format(3, 1)).into_iter().map(|(_, slot)| slot).collect();
        let drives: Vec<_> = slots.iter().map(|slot| slot.clone() as Arc<dyn Drive>).collect();
        (slots, Misses::new(&drives, is_new))
    }

    #[tokio::test]
    async fn a_write_is_waited_for_and_its_drives_know_what_they_missed() {
        let (slots, misses) = three_drives(true);
        let missed = || slots.iter().map(|slot| slot.missed()).collect::<Vec<_>>();
        let (first, second) = (misses.watch(), misses.watch());
        second.done(0b10);
        assert_eq!(missed(), [0, 1, 0]);
        let later = async {
            sleep(2 * PAUSE).await;
            first.done(0b1);
        };
        let settled = async {
            misses.settle().await;
            missed()
        };
        assert_eq!(futures::join!(settled, later).0, [1, 1, 0]);
        drop(misses.watch());
        assert_eq!(missed(), [2, 2, 1], "nobody knows how it ended");
    }

    #[tokio::test(start_paused = true)]
    async fn a_catch_up_clears_only_the_lag_that_it_has_seen() {
        let (_, misses) = three_drives(false);
        let settled = misses.settle().await;
        let before = [0, 1, 2].map(|slot| misses.lag(slot));
        sleep(PAUSE).await;
        misses.watch().done(0b010);
        misses.reset(2);
        (0..3).for_each(|slot| misses.caught_up(slot, before[slot], settled));
        assert_eq!([0, 1, 2].map(|slot| misses.lag(slot).lag), [Lag::None, Lag::Since(settled), Lag::Unknown]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_that_never_ends_is_overdue_and_then_missed_by_all() {
        let (_, misses) = three_drives(true);
        let (_stuck, age) = (misses.watch(), Duration::from_secs(5));
        assert!(!misses.has_write_older_than(age));
        sleep(age).await;
        assert!(misses.has_write_older_than(age));
        let settled = misses.settle().await;
        assert!(!misses.has_write_older_than(age));
        assert_eq!(misses.lag(0).lag, Lag::Since(settled));
    }
}
