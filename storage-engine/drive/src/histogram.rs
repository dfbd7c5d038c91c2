//! Lock-free histograms for the metrics of a drive.
use std::sync::atomic::{AtomicU64, Ordering};

/// The histogram bucket bounds for log sync durations, in seconds.
pub const FSYNC_BOUNDS: [f64; 10] = [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.05, 0.25, 1.0];
/// The histogram bucket bounds for the number of records per group commit.
pub const GROUP_BOUNDS: [f64; 9] = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0];

/// A histogram that many threads can add to without waiting.
#[derive(Debug)]
pub struct Histogram {
    bounds: &'static [f64],
    counts: Box<[AtomicU64]>,
    /// The sum of all observations, in millionths. The values are seconds or small counts.
    sum: AtomicU64,
}

/// The state of a histogram at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct Distribution {
    /// The upper bounds of the buckets. A final bucket without a bound follows them.
    pub bounds: &'static [f64],
    /// The number of observations in each bucket, not cumulative.
    pub counts: Vec<u64>,
    /// The sum of all observations.
    pub sum: f64,
}

impl Histogram {
    /// Creates an empty histogram with these upper bounds.
    pub fn new(bounds: &'static [f64]) -> Self {
        Histogram { bounds, counts: (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect(), sum: AtomicU64::new(0) }
    }
    /// Adds one observation, which is not negative.
    pub fn observe(&self, value: f64) {
        let bucket = self.bounds.iter().position(|bound| value <= *bound).unwrap_or(self.bounds.len());
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum.fetch_add((value * 1e6) as u64, Ordering::Relaxed);
    }
    /// Returns a snapshot of the histogram.
    pub fn read(&self) -> Distribution {
        let counts = self.counts.iter().map(|c| c.load(Ordering::Relaxed)).collect();
        Distribution { bounds: self.bounds, counts, sum: self.sum.load(Ordering::Relaxed) as f64 / 1e6 }
    }
}
