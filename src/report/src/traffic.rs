//! Counts what a link has sent since it started, for clients that cannot query the history of the metrics.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The shortest time between two samples. A rate over less time would mostly show bursts.
const SAMPLE_MS: u64 = 1_000;
const HOUR_SECONDS: u64 = 3_600;

/// The work of a link since this process took it over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Traffic {
    /// When counting started, in Unix milliseconds.
    pub since: u64,
    /// The number of versions that the peer has acknowledged.
    pub versions: u64,
    /// The size of the object data in those versions, as clients wrote it.
    pub bytes: u64,
    /// The object data that the link has sent, after compression and deltas and without protocol headers. It includes
    /// repeated attempts and uploads that are still open. Absent for imports and external S3 targets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wire_bytes: Option<u64>,
    /// The number of failed attempts to send a version. Those that a lost connection ended are not counted.
    pub failures: u64,
    pub failures_last_minute: u64,
    pub failures_last_hour: u64,
    /// The rate of acknowledged bytes.
    pub bytes_per_second: Level,
    /// The number of versions that are being sent at once.
    pub in_flight: Level,
    pub backlog_versions: Level,
    pub backlog_bytes: Level,
}

/// A value that is sampled about once a second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Level {
    pub current: u64,
    pub average: u64,
    pub peak: u64,
}

/// The sums behind a time-weighted average.
#[derive(Default)]
struct Integral {
    area: u128,
    millis: u128,
}

impl Integral {
    fn sample(&mut self, level: &mut Level, current: u64, millis: u64) {
        self.area += u128::from(current) * u128::from(millis);
        self.millis += u128::from(millis);
        *level = Level { current, average: (self.area / self.millis) as u64, peak: level.peak.max(current) };
    }
}

/// Produces the [`Traffic`] of one link.
#[derive(Default)]
pub struct TrafficMeter {
    traffic: Traffic,
    sampled_at: u64,
    sampled_bytes: u64,
    integrals: [Integral; 4],
    /// The Unix second and the number of failures in it, for the last hour.
    failures: VecDeque<(u64, u64)>,
}

impl TrafficMeter {
    pub fn acked(&mut self, bytes: u64) {
        self.traffic.versions += 1;
        self.traffic.bytes += bytes;
    }

    /// Counts object data that was sent to a peer site. The total is unknown until the first call.
    pub fn sent(&mut self, wire_bytes: u64) {
        *self.traffic.wire_bytes.get_or_insert(0) += wire_bytes;
    }

    pub fn failed(&mut self, now_millis: u64) {
        self.traffic.failures += 1;
        match self.failures.back_mut() {
            Some((second, count)) if *second >= now_millis / 1000 => *count += 1,
            _ => self.failures.push_back((now_millis / 1000, 1)),
        }
    }

    /// Takes a sample if one is due, and returns the figures. `backlog` is in versions and bytes, if it is known.
    pub fn measured(&mut self, now_millis: u64, in_flight: u64, backlog: Option<(u64, u64)>) -> Traffic {
        let traffic = &mut self.traffic;
        if traffic.since == 0 {
            (traffic.since, self.sampled_at) = (now_millis, now_millis);
        }
        let millis = now_millis.saturating_sub(self.sampled_at);
        if millis < SAMPLE_MS {
            return *traffic;
        }
        let [rate, flights, versions, bytes] = &mut self.integrals;
        let sent = traffic.bytes - self.sampled_bytes;
        rate.sample(&mut traffic.bytes_per_second, sent.saturating_mul(1000) / millis, millis);
        flights.sample(&mut traffic.in_flight, in_flight, millis);
        if let Some((backlog_versions, backlog_bytes)) = backlog {
            versions.sample(&mut traffic.backlog_versions, backlog_versions, millis);
            bytes.sample(&mut traffic.backlog_bytes, backlog_bytes, millis);
        }
        (self.sampled_at, self.sampled_bytes) = (now_millis, traffic.bytes);
        let age = |second: u64| (now_millis / 1000).saturating_sub(second);
        self.failures.retain(|(second, _)| age(*second) < HOUR_SECONDS);
        let within =
            |seconds| self.failures.iter().filter(|(at, _)| age(*at) < seconds).map(|(_, count)| count).sum::<u64>();
        (traffic.failures_last_minute, traffic.failures_last_hour) = (within(60), within(HOUR_SECONDS));
        *traffic
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_sent_are_unknown_unless_the_link_counts_them() {
        let mut meter = TrafficMeter::default();
        meter.acked(4_000);
        assert_eq!(meter.measured(1_000, 0, None).wire_bytes, None);

        meter.sent(300);
        meter.sent(200);
        let traffic = meter.measured(1_001, 0, None);
        assert_eq!((traffic.bytes, traffic.wire_bytes), (4_000, Some(500)));
    }

    #[test]
    fn averages_are_weighted_by_time_and_failures_leave_their_windows() {
        let mut meter = TrafficMeter::default();
        meter.measured(1_000, 0, None);
        meter.acked(4_000);
        meter.failed(1_500);
        meter.measured(2_000, 1, Some((8, 80)));
        let traffic = meter.measured(5_000, 0, None);
        assert_eq!(traffic.bytes_per_second, Level { current: 0, average: 1_000, peak: 4_000 });
        assert_eq!(traffic.backlog_versions.average, 8, "an unknown backlog does not count as 0");
        for (now, expected) in [(6_000, (1, 1, 1)), (70_000, (0, 1, 1)), (3_700_000, (0, 0, 1))] {
            let traffic = meter.measured(now, 0, None);
            assert_eq!((traffic.failures_last_minute, traffic.failures_last_hour, traffic.failures), expected);
        }
    }
}
