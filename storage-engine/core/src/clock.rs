//! The [`Clock`] trait, which is the engine's only source of time, and the hybrid logical clock (HLC) built on it.
use futures::future::BoxFuture;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use storage_model::version::Hlc;

/// A source of wall-clock time. It is injected so that tests and simulations can control time.
pub trait Clock: Send + Sync + 'static {
    /// Returns the current Unix time in milliseconds.
    fn now_millis(&self) -> u64;
    /// Sleeps for `millis` milliseconds. A simulated clock advances its own time instead.
    fn sleep(&self, millis: u64) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(Duration::from_millis(millis)))
    }
}

/// A [`Clock`] that reads the operating system's wall clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;
impl Clock for SystemClock {
    #[allow(clippy::disallowed_methods)] // the one place that may
    fn now_millis(&self) -> u64 {
        std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
    }
}

/// Returns the pause between two polls for changes. It is `usual`, except that tests of real processes can set an upper limit
/// in a debug build. Never use it for a timeout or a lease, because those must hold on a busy machine.
pub fn poll_interval(usual: Duration) -> Duration {
    static MAX_MILLIS: LazyLock<Option<u64>> = LazyLock::new(|| {
        std::env::var("ISTHMUS_TEST_POLL_MILLIS").ok().filter(|_| cfg!(debug_assertions))?.parse().ok()
    });
    MAX_MILLIS.map_or(usual, |millis| usual.min(Duration::from_millis(millis)))
}

/// A clock for tests and simulations, which only advances when it is set.
#[derive(Debug, Default)]
pub struct ManualClock(AtomicU64);
impl ManualClock {
    /// Creates a clock that is set to `millis` (Unix ms).
    pub fn at(millis: u64) -> Self {
        ManualClock(AtomicU64::new(millis))
    }
    /// Sets the clock to `millis` (Unix ms).
    pub fn set(&self, millis: u64) {
        self.0.store(millis, Ordering::Relaxed);
    }
}
impl Clock for ManualClock {
    fn now_millis(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// 2026-01-01 in Unix milliseconds. This program is newer than that, so a wall clock that shows an earlier time was
/// never set.
pub const SET_MILLIS: u64 = 1_767_225_600_000;
/// The maximum tolerated clock skew between two machines. Up to this limit, a store's hybrid logical clock advances to
/// match the machine whose clock is ahead.
pub const SKEW_MAX_MILLIS: u64 = 60_000;
/// The maximum distance (100 years) by which a valid timestamp can be ahead of the wall clock. This allows for broken
/// clocks, which are known to report dates as late as 2106, the end of 32-bit Unix time.
pub const DATE_AHEAD_MAX_MILLIS: u64 = 100 * 365 * DAY_MILLIS;
/// The longest plausible downtime. If a store seems to have been off for longer, its clock is probably wrong.
const OFF_MAX_MILLIS: u64 = 365 * DAY_MILLIS;
/// How long a store whose clock jumped by more than [`OFF_MAX_MILLIS`] pauses writes, so that NTP can correct the clock.
const SETTING_MILLIS: u64 = 600_000;
/// How far the HLC ceiling on the drives can be above the last reading that a killed process used.
const UNUSED_MILLIS_MAX: u64 = 3_000;
const DAY_MILLIS: u64 = 86_400_000;

/// A hybrid logical clock (HLC). Its readings always increase, even if the wall clock goes back, and they order the
/// writes of a store.
///
/// A reading normally also serves as the timestamp of a write. If readings have run ahead of the wall clock,
/// [`HlcClock::date`] derives a timestamp from the current time instead.
#[derive(Clone)]
pub struct HlcClock {
    clock: Arc<dyn Clock>,
    last: Arc<AtomicU64>,
    /// The highest reading that earlier processes can have used, or zero if there were none.
    past: Hlc,
    /// Whether earlier processes followed a faster clock, within the tolerated skew. Dates then continue from their readings.
    started_behind: bool,
    /// The wall-clock time at which this clock was created, in Unix milliseconds.
    started_millis: u64,
    /// The lowest byte of every reading, if readings must differ from those of other primaries.
    term_byte: Option<u8>,
}

/// A reason to distrust the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClockDoubt {
    /// The system clock was never set. Timestamps continue from that of the last write, and writes are not paused.
    #[error("the system clock is not set: it shows a date before 2026")]
    Unset,
    /// The system clock is far ahead of the time of the store's last write. S3 writes are paused until the clock is
    /// corrected or a waiting period has elapsed.
    #[error(
        "the system clock is {days} days past this store's last write and may be wrong: S3 writes are paused for \
         up to {} s so that time synchronization can correct it",
        .left_millis.div_ceil(1000)
    )]
    Jumped { days: u64, left_millis: u64 },
}

impl HlcClock {
    /// Creates a clock whose readings start above `ceiling`, the highest value that any drive may have recorded before
    /// this start.
    pub fn new(clock: Arc<dyn Clock>, ceiling: Hlc) -> Self {
        let started_millis = clock.now_millis();
        let behind_millis = ceiling.millis().saturating_sub(started_millis);
        HlcClock {
            clock,
            last: Arc::new(AtomicU64::new(ceiling.bits())),
            past: ceiling,
            started_behind: (UNUSED_MILLIS_MAX + 1..=SKEW_MAX_MILLIS).contains(&behind_millis),
            started_millis,
            term_byte: None,
        }
    }

    /// Returns a new clock reading. It is higher than `floor` and than all earlier readings, and is not behind the wall
    /// clock.
    pub fn tick(&self, floor: Hlc) -> Hlc {
        let wall = Hlc::from_millis(self.clock.now_millis()).bits();
        let next = |last: u64| {
            let least = wall.max(last + 1).max(floor.bits() + 1);
            least + self.term_byte.map_or(0, |byte| byte.wrapping_sub(least as u8).into())
        };
        let mut last = self.last.load(Ordering::Relaxed);
        loop {
            match self.last.compare_exchange_weak(last, next(last), Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => return Hlc::from_bits(next(last)),
                Err(seen) => last = seen,
            }
        }
    }
    /// Advances this clock to `seen`, a reading from another clock, unless it is already past that value.
    pub fn observe(&self, seen: Hlc) {
        self.last.fetch_max(seen.bits(), Ordering::Relaxed);
    }
    /// Whether the hybrid logical clock has run ahead of the wall clock, so that its readings cannot be used as
    /// timestamps.
    pub fn runs_ahead(&self) -> bool {
        self.is_ahead(Hlc::from_bits(self.last.load(Ordering::Relaxed)))
    }
    /// Whether `reading` is ahead of the wall clock. Always `false` if the wall clock was never set.
    pub fn is_ahead(&self, reading: Hlc) -> bool {
        let wall = self.now_millis();
        // Drives reserve clock readings seconds in advance, so a killed process leaves a ceiling above the readings it used.
        let skew = if reading.millis() <= self.past.millis() && !self.started_behind { 0 } else { SKEW_MAX_MILLIS };
        wall >= SET_MILLIS && reading.millis() > wall.saturating_add(skew)
    }
    /// Returns the timestamp for a change that is written at the clock reading `reading`. That is normally `reading`
    /// itself, but it is derived from the current time if `reading` is ahead of the wall clock. The result sorts after
    /// `above`, which must be lower than `reading`.
    ///
    /// The timestamp keeps the reading's logical counter, so two changes in the same millisecond get different
    /// timestamps.
    pub fn date(&self, reading: Hlc, above: Hlc) -> Hlc {
        if !self.is_ahead(reading) {
            return reading;
        }
        let now = reading.in_millis(self.now_millis());
        let date = if now > above { now } else { reading.in_millis(above.millis() + 1) };
        date.min(reading)
    }
    /// Returns a timestamp for a new change. It sorts after `above`, the timestamp of the previous change to the same
    /// item.
    pub fn stamp(&self, above: Hlc) -> Hlc {
        self.date(self.tick(above), above)
    }
    /// Returns the current time, even if the wall clock was never set. Retention periods are checked against it.
    pub fn present(&self) -> Hlc {
        self.stamp(Hlc::ZERO)
    }
    /// Returns the time from which a change counts in the history, in Unix milliseconds. Unlike [`Self::present`], no peer can
    /// move it, unless the wall clock was never set.
    pub fn history_millis(&self) -> u64 {
        let wall = self.now_millis();
        if wall < SET_MILLIS { self.present().millis() } else { wall }
    }
    /// Returns why the wall clock is currently distrusted, or `None` if it is trusted.
    pub fn doubt(&self) -> Option<ClockDoubt> {
        let wall = self.now_millis();
        if wall < SET_MILLIS {
            return Some(ClockDoubt::Unset);
        }
        let off_millis = wall.saturating_sub(self.past.millis());
        let left_millis = self.started_millis.saturating_add(SETTING_MILLIS).saturating_sub(wall);
        let jumped = self.past.millis() >= SET_MILLIS && off_millis > OFF_MAX_MILLIS && left_millis > 0;
        jumped.then_some(ClockDoubt::Jumped { days: off_millis / DAY_MILLIS, left_millis })
    }
    /// Logs any problem with the wall clock at startup.
    pub fn log_oddities(&self) {
        let ahead_millis = self.past.millis().saturating_sub(self.started_millis);
        match self.doubt() {
            Some(doubt) => tracing::warn!("{doubt}."),
            None if ahead_millis > SKEW_MAX_MILLIS => tracing::warn!(
                ahead_seconds = ahead_millis / 1000,
                "The store was last written while the system clock was ahead. New versions are dated with the \
                 current time."
            ),
            None => {}
        }
    }
    /// Sleeps for `millis` milliseconds of wall-clock time.
    pub fn sleep(&self, millis: u64) -> BoxFuture<'static, ()> {
        self.clock.sleep(millis)
    }
    /// Returns the wall-clock time in Unix milliseconds.
    pub fn now_millis(&self) -> u64 {
        self.clock.now_millis()
    }

    /// Makes every reading end in the lowest byte of `term`, so that two primaries never use the same ballot.
    pub fn in_term(self, term: u64) -> HlcClock {
        // Only 256 readings fit into a millisecond now, so they pass the ceiling before the wall clock does.
        let past = if self.past == Hlc::ZERO { self.past } else { Hlc::from_millis(self.past.millis() + 1_000) };
        HlcClock { term_byte: Some(term as u8), past, ..self }
    }

    /// Whether a reading comes from the clock of another primary.
    pub fn is_of_other_term(&self, reading: Hlc) -> bool {
        self.term_byte.is_some_and(|byte| reading.bits() as u8 != byte)
    }

    /// Returns the wall clock that a hybrid logical clock is built on.
    pub fn wall_clock(&self) -> Arc<dyn Clock> {
        self.clock.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_000;

    fn clock(now: u64, past: u64) -> (Arc<ManualClock>, HlcClock) {
        let wall = Arc::new(ManualClock::at(now));
        (wall.clone(), HlcClock::new(wall, Hlc::from_millis(past)))
    }

    #[test]
    fn readings_never_fall_and_dates_follow_the_wall_clock_back() {
        let (wall, clock) = clock(NOW + 600_000, 0);
        let ahead = clock.stamp(Hlc::ZERO);
        assert_eq!((ahead.millis(), clock.runs_ahead()), (NOW + 600_000, false));
        wall.set(NOW);
        assert!(clock.runs_ahead() && clock.tick(Hlc::ZERO) > ahead);
        let (one, two) = (clock.present(), clock.present());
        assert!(one < two && two.millis() == NOW, "no two dates are equal");
        let above = clock.stamp(ahead);
        assert!(above > ahead && above.millis() <= ahead.millis() + 1);
        wall.set(NOW + 550_000);
        assert!(!clock.runs_ahead() && clock.present() > above, "the rest is waited for");
    }

    #[test]
    fn a_date_is_above_what_it_changes_and_not_above_its_reading() {
        let (_, clock) = clock(NOW, NOW + DAY_MILLIS);
        for above in [Hlc::ZERO, Hlc::from_millis(NOW), Hlc::from_millis(NOW + 5), Hlc::from_millis(NOW + DAY_MILLIS)] {
            let reading = clock.tick(above);
            let date = clock.date(reading, above);
            assert!(above < date && date <= reading, "{above:?} {date:?} {reading:?}");
        }
    }

    #[test]
    fn readings_that_a_killed_process_left_unused_are_no_dates() {
        let (wall, clock) = clock(NOW, NOW + 3_000);
        assert!(clock.runs_ahead() && clock.present().millis() == NOW);
        clock.observe(Hlc::from_millis(NOW + 4_000));
        assert_eq!(clock.present().millis(), NOW + 4_000, "a peer has a clock a little ahead");
        wall.set(NOW + 5_000);
        assert!(!clock.runs_ahead() && clock.present().millis() == NOW + 5_000);
    }

    #[test]
    fn a_clock_that_was_never_set_dates_nothing() {
        let (wall, clock) = clock(5, NOW);
        assert_eq!(clock.doubt(), Some(ClockDoubt::Unset));
        assert!(!clock.runs_ahead() && clock.stamp(Hlc::ZERO) > Hlc::from_millis(NOW));
        wall.set(NOW + DAY_MILLIS);
        assert_eq!((clock.doubt(), clock.stamp(Hlc::ZERO).millis()), (None, NOW + DAY_MILLIS));
    }

    #[test]
    fn a_jump_of_more_than_a_year_is_doubted_until_the_clock_is_set_or_ten_minutes_are_over() {
        assert_eq!(clock(NOW + 200 * DAY_MILLIS, NOW).1.doubt(), None, "it was off for months");
        assert_eq!(clock(NOW, 0).1.doubt(), None, "it is new");
        let (wall, clock) = clock(NOW + 400 * DAY_MILLIS, NOW);
        assert_eq!(clock.doubt(), Some(ClockDoubt::Jumped { days: 400, left_millis: 600_000 }));
        wall.set(NOW + 60_000);
        assert_eq!(clock.doubt(), None);
        wall.set(NOW + 400 * DAY_MILLIS + 600_000);
        assert_eq!(clock.doubt(), None);
    }
}
