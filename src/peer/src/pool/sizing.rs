//! Decides how many members a pool should have, without I/O.
//!
//! While data waits, the pool grows as a trial, and keeps the new members if they raise the rate or fill the link. A round trip
//! above its minimum shows that the link is full. Other traffic can cause that too, so trials go on, but ever more rarely.
use super::budget::MEMBERS_MIN;
use std::time::Duration;

/// A pool with waiting data has at least this many members before its first trial.
const MEMBERS_FIRST: usize = 4;
/// A smaller pool grows fourfold on a link without a queue, because each trial takes about ten round trips.
const FAST_GROWTH_BELOW: usize = 32;
/// The most members that a trial adds on a full link. Many that start at once overflow its queue.
const ADDED_WHEN_FULL_MAX: usize = 24;
/// For this long after its queue has gone, a link needs only a few more members. TCP slows down for many seconds after its start.
const NEARLY_FULL_FOR: Duration = Duration::from_secs(4);
/// By how much a trial must raise the rate.
const GAIN_MIN: f64 = 0.1;
/// On a link that already had a queue, each new member must also add this share of an old one's rate.
const YIELD_WHEN_FULL_MIN: f64 = 0.3;
/// A new trial starts when two rates in a row are below this share of the best rate since the last trial.
const DECLINE: f64 = 0.75;
/// The measurements that a trial gets, because new members start slowly.
const TRIAL_INTERVALS: u32 = 2;
/// The shortest and the longest pause after a failed trial. The pause doubles with each failure.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(64);
/// A pool shrinks each time that no data has waited for this long.
const SHRINK_AFTER: Duration = Duration::from_secs(10);
/// Members that deliver less than this per round trip on a full link mostly cause loss for each other and for urgent traffic.
const CROWDED_BYTES: f64 = 48_000.0;

/// With so many retransmissions and a queue, more members only waste the link. BBR does not slow down for loss by itself.
const OVERLOAD_RATIO: f64 = 0.08;

/// The round-trip time of the path.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoundTrip {
    /// The shortest round-trip time ever measured.
    pub base: Duration,
    pub current: Duration,
}

impl RoundTrip {
    /// Whether packets wait in a queue somewhere on the path.
    pub fn has_queue(self) -> bool {
        self.current > self.base + self.base / 4 + Duration::from_millis(5)
    }

    /// Returns the current round trip, up to what a queue in the network explains. Pings also wait behind urgent data.
    pub fn of_network(self) -> Duration {
        self.current.min(self.base * 2 + Duration::from_millis(50))
    }

    /// Returns how long a segment should take at most. Two round trips let TCP double its rate. The cap keeps the pool from
    /// filling a very deep buffer, in which urgent traffic would wait too.
    pub fn target_delay(self) -> Duration {
        self.current.min(self.base + Duration::from_millis(150)) * 2 + Duration::from_millis(50)
    }

    /// Returns how long one measurement of the rate takes.
    pub fn interval(self) -> Duration {
        // A full link needs a longer measurement, because each loss makes the rate uneven.
        let round_trips = if self.has_queue() { 8 } else { 4 };
        (self.of_network() * round_trips).max(Duration::from_millis(400))
    }
}

/// What a pool did during one interval.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Measurement {
    pub duration: Duration,
    pub bytes_per_second: f64,
    /// Whether data waited for the members most of the time.
    pub is_backlogged: bool,
    /// Whether the pool has recently carried any data.
    pub is_busy: bool,
    /// Whether the round trip showed a queue most of the time.
    pub has_queue: bool,
    /// The share of packets that were sent again, or 0 if that is unknown.
    pub retransmitted_ratio: f64,
    pub round_trip: RoundTrip,
    pub members_max: usize,
}

impl Measurement {
    /// Returns the most members that would not be crowded at this rate.
    fn uncrowded_members(self) -> usize {
        (self.bytes_per_second * self.round_trip.of_network().as_secs_f64() / CROWDED_BYTES) as usize
    }
}

#[derive(Debug, Default)]
pub(crate) struct Sizing {
    members: usize,
    trial: Option<Trial>,
    /// Whether the last trial was undone. The absence of a queue then says nothing, as behind a policer.
    has_failed: bool,
    best_rate: f64,
    last_rate: f64,
    without_queue: Duration,
    pause: Duration,
    pause_left: Duration,
    without_backlog: Duration,
}

/// The state before a trial.
#[derive(Clone, Copy, Debug)]
struct Trial {
    members: usize,
    rate: f64,
    had_queue: bool,
    intervals_left: u32,
}

impl Sizing {
    pub fn new() -> Self {
        Sizing {
            members: MEMBERS_FIRST,
            without_queue: NEARLY_FULL_FOR,
            pause: PAUSE_MIN,
            pause_left: PAUSE_MIN * 2,
            ..Sizing::default()
        }
    }

    pub fn members(&self) -> usize {
        self.members
    }

    pub fn update(&mut self, measured: Measurement) {
        self.pause_left = self.pause_left.saturating_sub(measured.duration);
        self.without_queue = if measured.has_queue { Duration::ZERO } else { self.without_queue + measured.duration };
        if measured.is_backlogged {
            self.without_backlog = Duration::ZERO;
            if measured.has_queue && measured.retransmitted_ratio > OVERLOAD_RATIO {
                self.back_off(measured);
            } else if self.evaluate_trial(measured) {
                self.adjust(measured);
            }
        } else {
            self.relax(measured);
        }
        self.last_rate = measured.bytes_per_second;
        self.members = self.members.min(measured.members_max).max(MEMBERS_MIN);
    }

    fn back_off(&mut self, measured: Measurement) {
        let fewer = self.members - self.members.div_ceil(4);
        self.members = match self.trial.take() {
            // Members that have just started always lose many packets.
            Some(trial) => self.members.min(measured.uncrowded_members().max(trial.members)),
            None => fewer,
        };
        self.best_rate = measured.bytes_per_second;
        self.pause_left = PAUSE_MAX / 2;
    }

    fn relax(&mut self, measured: Measurement) {
        self.trial = None;
        self.without_backlog += measured.duration;
        if self.without_backlog >= SHRINK_AFTER {
            let members = if measured.is_busy { self.members * 3 / 4 } else { MEMBERS_MIN };
            *self = Sizing { members, ..Sizing::new() };
        }
    }

    /// Keeps, undoes or extends the current trial. Returns whether the size may change again now.
    fn evaluate_trial(&mut self, measured: Measurement) -> bool {
        let Some(trial) = self.trial.take() else { return true };
        let rate = measured.bytes_per_second;
        let has_filled = measured.has_queue && !trial.had_queue;
        let growth = self.members as f64 / trial.members as f64 - 1.0;
        let gain_min = if trial.had_queue { GAIN_MIN.max(growth * YIELD_WHEN_FULL_MIN) } else { GAIN_MIN };
        let has_gained = rate > trial.rate * (1.0 + gain_min);
        self.best_rate = rate;
        self.has_failed = false;
        if has_filled {
            self.members = self.members.min(measured.uncrowded_members().max(trial.members));
            return false;
        }
        if has_gained {
            self.pause = PAUSE_MIN;
            self.pause_left = Duration::ZERO;
        } else if trial.intervals_left > 1 {
            self.trial = Some(Trial { intervals_left: trial.intervals_left - 1, ..trial });
        } else {
            self.members = trial.members;
            self.has_failed = !trial.had_queue;
            self.pause_left = if trial.had_queue { self.pause.max(PAUSE_MAX / 4) } else { self.pause };
            self.pause = (self.pause * 2).min(PAUSE_MAX);
        }
        has_gained
    }

    fn adjust(&mut self, measured: Measurement) {
        let rate = measured.bytes_per_second;
        // A queue that has just appeared is also a reason to wait.
        let has_queue = measured.has_queue || measured.round_trip.has_queue();
        self.best_rate = self.best_rate.max(rate);
        let has_declined = rate.max(self.last_rate) < self.best_rate * DECLINE;
        let may_gain = self.pause_left.is_zero() || has_declined || !(has_queue || self.has_failed);
        if !has_queue && self.without_queue < NEARLY_FULL_FOR {
            self.members += self.members.div_ceil(4).min(ADDED_WHEN_FULL_MAX);
        } else if may_gain && self.members < measured.members_max {
            self.trial =
                Some(Trial { members: self.members, rate, had_queue: has_queue, intervals_left: TRIAL_INTERVALS });
            self.pause_left = PAUSE_MAX / 2;
            self.members += match self.members {
                members if has_queue => members.min(ADDED_WHEN_FULL_MAX),
                members if members < FAST_GROWTH_BELOW && !self.has_failed => 3 * members,
                members => members,
            };
        } else if measured.has_queue && self.members > measured.uncrowded_members() {
            self.members -= self.members.div_ceil(8);
        }
    }
}
