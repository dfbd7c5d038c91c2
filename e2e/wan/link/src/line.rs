//! One direction of the link: random loss, a drop-tail queue, a rate limit and a delay. Time is passed in.
use crate::TICK;
use crate::frame::{self, Frame};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

#[derive(Clone, Copy)]
pub struct Settings {
    pub delay: Duration,
    pub bytes_per_second: f64,
    /// The probability that a packet is lost, independently of all others.
    pub loss: f64,
    /// The limit on the bytes that are queued or on their way.
    pub capacity_bytes: usize,
}

/// Consecutive packets that arrive together.
struct Burst {
    due: Duration,
    packets: usize,
    wire_bytes: usize,
    frame: Vec<u8>,
}

#[derive(Default)]
struct Counters {
    packets: usize,
    wire_bytes: usize,
    lost: usize,
    overflowed: usize,
}

pub struct Line {
    settings: Settings,
    random: fastrand::Rng,
    bursts: VecDeque<Burst>,
    held_bytes: usize,
    busy_until: Duration,
    counters: Counters,
}

impl Line {
    pub fn new(settings: Settings, random: fastrand::Rng) -> Self {
        let counters = Counters::default();
        Self { settings, random, bursts: VecDeque::new(), held_bytes: 0, busy_until: Duration::ZERO, counters }
    }

    /// Drops or queues each packet of a frame. A burst ends once it occupies the line for a tick.
    pub fn accept(&mut self, now: Duration, bytes: &[u8]) {
        let frame = Frame::new(bytes);
        let tick_bytes = (self.settings.bytes_per_second * TICK.as_secs_f64()) as usize;
        let mut first = 0;
        for packet in 0..frame.packets() {
            let burst_bytes = frame.wire_bytes(first..packet + 1);
            let end = if self.random.f64() < self.settings.loss {
                self.counters.lost += 1;
                packet
            } else if self.held_bytes + burst_bytes > self.settings.capacity_bytes {
                self.counters.overflowed += 1;
                packet
            } else if burst_bytes >= tick_bytes || packet + 1 == frame.packets() {
                packet + 1
            } else {
                continue;
            };
            if first < end {
                self.queue(now, &frame, first..end);
            }
            first = packet + 1;
        }
    }

    fn queue(&mut self, now: Duration, frame: &Frame, packets: Range<usize>) {
        let wire_bytes = frame.wire_bytes(packets.clone());
        self.held_bytes += wire_bytes;
        self.busy_until =
            self.busy_until.max(now) + Duration::from_secs_f64(wire_bytes as f64 / self.settings.bytes_per_second);
        let due = self.busy_until + self.settings.delay;
        self.bursts.push_back(Burst { due, packets: packets.len(), wire_bytes, frame: frame.slice(packets) });
    }

    /// Returns the next frame that has reached the far end.
    pub fn deliver(&mut self, now: Duration) -> Option<Vec<u8>> {
        self.bursts.front().filter(|burst| burst.due <= now)?;
        let mut frame = self.pop()?;
        while self.bursts.front().is_some_and(|next| next.due <= now && frame::merge(&mut frame, &next.frame)) {
            self.pop();
        }
        Some(frame)
    }

    fn pop(&mut self) -> Option<Vec<u8>> {
        let burst = self.bursts.pop_front()?;
        self.held_bytes -= burst.wire_bytes;
        self.counters.packets += burst.packets;
        self.counters.wire_bytes += burst.wire_bytes;
        Some(burst.frame)
    }

    pub fn report(&self, now: Duration) -> String {
        let Counters { packets, wire_bytes, lost, overflowed } = self.counters;
        let seconds = now.as_secs_f64();
        let queue_ms = self.busy_until.saturating_sub(now).as_millis();
        format!(
            "{{\"seconds\":{seconds},\"packets\":{packets},\"wire_bytes\":{wire_bytes},\"lost\":{lost},\
             \"overflowed\":{overflowed},\"queue_ms\":{queue_ms}}}\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::tests::offloaded;

    fn line(bytes_per_second: f64, loss: f64, capacity_bytes: usize) -> Line {
        let settings = Settings { delay: Duration::from_millis(50), bytes_per_second, loss, capacity_bytes };
        Line::new(settings, fastrand::Rng::with_seed(1))
    }

    fn arrivals(line: &mut Line, millis: u64) -> usize {
        let frames = std::iter::from_fn(|| line.deliver(Duration::from_millis(millis)));
        frames.map(|bytes| Frame::new(&bytes).packets()).sum()
    }

    #[test]
    fn packets_arrive_at_the_line_rate_after_the_delay_and_the_excess_is_dropped() {
        let mut line = line(150_000.0, 0.0, 15_000);
        line.accept(Duration::ZERO, &offloaded(40));
        assert_eq!([59, 61, 101, 1000].map(|millis| arrivals(&mut line, millis)), [0, 1, 4, 5]);
        assert_eq!((line.counters.overflowed, line.held_bytes), (30, 0));
    }

    #[test]
    fn packets_of_one_frame_are_lost_independently() {
        let mut line = line(1e9, 0.01, usize::MAX);
        let frame = offloaded(40);
        let mut complete = 0;
        for _ in 0..1000 {
            line.accept(Duration::ZERO, &frame);
            complete += usize::from(arrivals(&mut line, 1000) == 40);
        }
        assert!((340..460).contains(&line.counters.lost));
        assert_eq!(line.counters.packets + line.counters.lost, 40_000);
        // The probability of a complete frame is 0.99 ^ 40 = 0.669.
        assert!((620..720).contains(&complete));
    }
}
