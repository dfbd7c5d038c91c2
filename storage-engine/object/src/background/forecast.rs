//! Estimates when the store will be full. The estimator is pure, and `sampler` feeds it.
//!
//! Free space also changes when pools, volumes or drives change. [`History`] therefore adds up the growth only between
//! samples that are comparable, and leaves the other intervals out. The rate is the rise of the peak usage from the older
//! half of that history to the newer half. Unlike a regression, it is zero for a sawtooth that fits into one half.
mod sampler;

pub(crate) use sampler::Forecaster;

use std::collections::VecDeque;
pub use storage_protocol::forecast::{CapacityForecast, Outlook};

const DAY_SECONDS: u64 = 86_400;
/// The shortest history from which a rate is estimated.
const HISTORY_MIN_SECONDS: u64 = 3_600;
/// The longest history. Each half then contains a whole daily cycle of backups and expirations.
const HISTORY_MAX_SECONDS: u64 = 2 * DAY_SECONDS;
/// How long the last rate is used while nothing can be measured, as during a drain.
const PAUSE_MAX_SECONDS: u64 = 7 * DAY_SECONDS;
/// A drive was resized if its size changed by more than one part in this many. The size of a ZFS dataset always varies.
const RESIZE_PARTS: u64 = 100;

/// The space of the active pools at one moment. All but `drives` is in bytes of object data.
#[derive(Clone, Debug, Default)]
struct Sample {
    /// A reading of a monotonic clock.
    at_seconds: u64,
    /// The number and the size of each drive that was measured.
    drives: Vec<(usize, u64)>,
    usable_bytes: u64,
    free_bytes: u64,
    /// The space that is not free, apart from `garbage_bytes`.
    used_bytes: u64,
    /// The space that compaction will free.
    garbage_bytes: u64,
    /// What draining pools have yet to move here, or `None` if none is draining.
    incoming_bytes: Option<u64>,
}

impl Sample {
    /// Whether only writes and deletes explain the difference between two samples.
    fn is_comparable(&self, later: &Sample) -> bool {
        let is_same = |((drive, size), (later_drive, later_size)): (&(usize, u64), &(usize, u64))| {
            drive == later_drive && size.abs_diff(*later_size) <= size / RESIZE_PARTS
        };
        self.incoming_bytes.or(later.incoming_bytes).is_none()
            && self.drives.len() == later.drives.len()
            && self.drives.iter().zip(&later.drives).all(is_same)
    }
}

/// The sums over all comparable intervals up to some moment.
#[derive(Clone, Copy, Debug, Default)]
struct Point {
    seconds: u64,
    grown_bytes: i128,
}

/// How a store has grown.
#[derive(Debug, Default)]
struct History {
    last: Option<Sample>,
    points: VecDeque<Point>,
    /// When the last point was added.
    extended_at_seconds: u64,
}

impl History {
    fn record(&mut self, sample: Sample) {
        if sample.at_seconds.saturating_sub(self.extended_at_seconds) > PAUSE_MAX_SECONDS {
            self.points.clear();
        }
        if let Some(last) = self.last.take().filter(|last| last.is_comparable(&sample)) {
            if self.points.is_empty() {
                self.points.push_back(Point::default());
            }
            let mut point = self.points.back().copied().unwrap_or_default();
            point.seconds += sample.at_seconds.saturating_sub(last.at_seconds);
            point.grown_bytes += i128::from(sample.used_bytes) - i128::from(last.used_bytes);
            self.points.retain(|old| point.seconds - old.seconds <= HISTORY_MAX_SECONDS);
            self.points.push_back(point);
            self.extended_at_seconds = sample.at_seconds;
        }
        self.last = Some(sample);
    }

    fn seconds(&self) -> u64 {
        self.points.front().zip(self.points.back()).map_or(0, |(first, last)| last.seconds - first.seconds)
    }

    fn growth_bytes_per_day(&self) -> Option<u64> {
        if self.seconds() < HISTORY_MIN_SECONDS {
            return None;
        }
        let middle = (self.points.len() - 1) / 2;
        let older_peak = self.points.range(..=middle).map(|point| point.grown_bytes).max()?;
        let newer_peak = self.points.range(middle..).map(|point| point.grown_bytes).max()?;
        let seconds = self.points.back()?.seconds - self.points[middle].seconds;
        let rate = ((newer_peak - older_peak).max(0) * i128::from(DAY_SECONDS)).checked_div(seconds.into())?;
        Some(u64::try_from(rate).unwrap_or(u64::MAX))
    }

    /// Applies the rate to the space that there is `now`.
    fn forecast(&self, now: &Sample) -> CapacityForecast {
        let growth_bytes_per_day = self.growth_bytes_per_day();
        let room = now.free_bytes.saturating_add(now.garbage_bytes).saturating_sub(now.incoming_bytes.unwrap_or(0));
        let (outlook, seconds_until_full) = match growth_bytes_per_day {
            _ if now.free_bytes == 0 => (Outlook::Full, Some(0)),
            None => (Outlook::TooLittleHistory, None),
            Some(0) => (Outlook::NotGrowing, None),
            Some(rate) => (Outlook::Growing, Some((room as f64 * DAY_SECONDS as f64 / rate as f64) as u64)),
        };
        CapacityForecast {
            outlook,
            usable_bytes: now.usable_bytes,
            free_bytes: now.free_bytes,
            growth_bytes_per_day,
            seconds_until_full,
            history_seconds: self.seconds(),
        }
    }
}

#[cfg(test)]
mod tests;
