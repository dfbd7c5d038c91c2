//! Estimates a connection's round-trip time and the peer's clock offset from the pings that `peer/client.rs` sends.
use super::Connection;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

impl Connection {
    /// The last measured round-trip time, or `None` before the first ping response.
    pub fn rtt(&self) -> Option<Duration> {
        self.shared.pulse.rtt()
    }

    /// How far the peer's clock is ahead of `now_millis`, in milliseconds, accurate to half a round trip. `None` before
    /// the first ping response, or if the peer does not report its time.
    pub fn clock_offset_millis(&self, now_millis: u64) -> Option<i64> {
        self.shared.pulse.clock_offset_millis(now_millis)
    }
}

/// Tracks the pings of one connection, and the round-trip time and clock offset measured from them.
pub(super) struct Pulse(Mutex<Measurements>);

struct Measurements {
    /// The number of the last ping, and when it was sent.
    last: (u64, Instant),
    rtt: Option<Duration>,
    /// The last time that the peer's clock showed, Unix milliseconds, and when.
    clock: Option<(u64, Instant)>,
}

impl Pulse {
    pub(super) fn new() -> Pulse {
        Pulse(Mutex::new(Measurements { last: (0, Instant::now()), rtt: None, clock: None }))
    }

    /// Records that a ping is being sent, and returns its sequence number.
    pub(super) fn ping(&self) -> u64 {
        let mut measurements = self.measurements();
        measurements.last = (measurements.last.0 + 1, Instant::now());
        measurements.last.0
    }

    /// Records the response to a ping. The response is ignored if a newer ping has been sent since.
    pub(super) fn pong(&self, number: u64, clock_millis: Option<u64>) {
        let mut measurements = self.measurements();
        let (last, sent) = measurements.last;
        if last == number {
            let took = sent.elapsed();
            measurements.rtt = Some(took);
            // The best guess is that the peer read its clock halfway through the round trip.
            measurements.clock = clock_millis.map(|millis| (millis, sent + took / 2));
        }
    }

    pub(super) fn rtt(&self) -> Option<Duration> {
        self.measurements().rtt
    }

    /// How far the peer's clock is ahead of the local time `now_millis`, in milliseconds.
    pub(super) fn clock_offset_millis(&self, now_millis: u64) -> Option<i64> {
        let (said, at) = self.measurements().clock?;
        let theirs = said.saturating_add(at.elapsed().as_millis() as u64);
        Some(theirs.cast_signed().saturating_sub(now_millis.cast_signed()))
    }

    fn measurements(&self) -> MutexGuard<'_, Measurements> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_clock_is_compared_halfway_and_goes_on_since() {
        let pulse = Pulse::new();
        assert_eq!((pulse.rtt(), pulse.clock_offset_millis(0)), (None, None));
        let number = pulse.ping();
        tokio::time::advance(Duration::from_millis(200)).await;
        pulse.pong(number, Some(1_000_000));
        assert_eq!(pulse.rtt(), Some(Duration::from_millis(200)));
        // Our clock showed 999,300 when theirs showed 1,000,000; both moved on by 100 ms since.
        assert_eq!(pulse.clock_offset_millis(999_400), Some(700));
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(pulse.clock_offset_millis(1_003_100), Some(-1_000), "ours ran on faster");
        let late = pulse.ping();
        pulse.ping();
        pulse.pong(late, None);
        assert_eq!(pulse.rtt(), Some(Duration::from_millis(200)), "an answer that came too late");
    }
}
