//! Estimates how many connections it takes to fill the network path to an S3 endpoint.
//!
//! Packet loss limits each TCP connection to a small congestion window, so the number follows the measured
//! bandwidth-delay product. It grows while more connections raise the rate, and stays small on a short or slow path.
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

pub const CONNECTIONS_MIN: usize = 8;
/// The maximum number of connections for object data. It leaves some of a bucket's `REQUESTS_MAX` for small requests.
pub const CONNECTIONS_MAX: usize = 112;
/// The share of the bandwidth-delay product for one connection. TCP keeps this much in flight up to about 1% loss.
const CONNECTION_BYTES: f64 = 16_384.0;
/// An endpoint that has ever responded faster than this is nearby.
const DISTANT: Duration = Duration::from_millis(10);
/// The rate is averaged over at least this time, and over this many round trips.
const SAMPLE_MIN: Duration = Duration::from_millis(500);
const SAMPLE_ROUND_TRIPS: u32 = 5;

/// The measurements of one client's requests.
#[derive(Debug)]
pub struct Distance(Mutex<State>);

#[derive(Debug)]
struct State {
    /// The shortest response time, which leaves out queues and most of the server's work.
    round_trip: Option<Duration>,
    sample_start: Instant,
    sample_bytes: u64,
    connections: usize,
}

impl Default for Distance {
    fn default() -> Self {
        let sample_start = Instant::now();
        Distance(Mutex::new(State { round_trip: None, sample_start, sample_bytes: 0, connections: CONNECTIONS_MIN }))
    }
}

impl Distance {
    pub(super) fn record_response(&self, after: Duration) {
        let mut state = self.0.lock();
        state.round_trip = Some(state.round_trip.map_or(after, |shortest| shortest.min(after)));
    }

    pub(super) fn record_bytes(&self, bytes: usize) {
        self.0.lock().sample_bytes += bytes as u64;
    }

    pub fn is_distant(&self) -> bool {
        self.0.lock().round_trip.is_some_and(|round_trip| round_trip >= DISTANT)
    }

    /// Returns how many connections should carry object data now.
    pub fn connections(&self) -> usize {
        let mut state = self.0.lock();
        let Some(round_trip) = state.round_trip.filter(|round_trip| *round_trip >= DISTANT) else {
            return CONNECTIONS_MIN;
        };
        let elapsed = state.sample_start.elapsed();
        let samples = elapsed.div_duration_f64(SAMPLE_MIN.max(round_trip * SAMPLE_ROUND_TRIPS));
        if samples >= 1.0 {
            let product_bytes = state.sample_bytes as f64 * round_trip.div_duration_f64(elapsed);
            // The number falls slowly, because transfers that end together leave a gap in the rate.
            let decayed = state.connections as f64 * 0.75f64.powf(samples);
            let wanted = (product_bytes / CONNECTION_BYTES).max(decayed) as usize;
            state.connections = wanted.clamp(CONNECTIONS_MIN, CONNECTIONS_MAX);
            state.sample_start += elapsed;
            state.sample_bytes = 0;
        }
        state.connections
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the estimate after five seconds on a path that limits each connection and their sum.
    async fn settle(distance: &Distance, connection_mbit: usize, path_mbit: usize) -> usize {
        for _ in 0..50 {
            distance.record_bytes((distance.connections() * connection_mbit).min(path_mbit) * 12_500);
            tokio::time::advance(Duration::from_millis(100)).await;
        }
        distance.connections()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_long_fast_and_busy_path_gets_many_connections() {
        let distance = Distance::default();
        distance.record_response(Duration::from_millis(100));
        distance.record_response(Duration::from_secs(3));
        assert_eq!(settle(&distance, 5, 10).await, CONNECTIONS_MIN, "slow");
        assert_eq!(settle(&distance, 5, 50).await, 38);
        assert_eq!(settle(&distance, 5, 500).await, CONNECTIONS_MAX);
        assert_eq!(settle(&distance, 0, 500).await, CONNECTIONS_MIN, "idle");
        distance.record_response(Duration::from_millis(2));
        assert_eq!(settle(&distance, 1000, 10_000).await, CONNECTIONS_MIN, "nearby");
    }
}
