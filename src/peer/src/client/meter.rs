//! Measures the traffic to one peer, and finds what limits it by sampling what its transfers are waiting for.
use super::{Connection, Shared};
use crate::governor::Governor;
use crate::socket::Traffic;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

/// Rates and the bottleneck describe about this much time.
const WINDOW: Duration = Duration::from_secs(5);
/// The pause between two samples while there are transfers, and while there are none.
const SAMPLE_EVERY: Duration = Duration::from_millis(100);
const IDLE_SAMPLE_EVERY: Duration = Duration::from_secs(1);

/// A ping that waits this long is behind data that the network has not taken yet.
const BUFFERED_FOR: Duration = Duration::from_millis(250);

/// What a transfer can wait for.
#[derive(Clone, Copy)]
pub(crate) enum Stage {
    /// Object data from this site.
    Read,
    /// Room in the connection's outbox.
    Send,
    /// Room in the receiver's windows.
    Credit,
    Ack,
}

/// What limits the transfers to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bottleneck {
    /// The network does not take the data any faster.
    Network,
    /// Transfers wait only for the round trip: there are few of them, or a window or the rule's order allows no more.
    RoundTrip,
    /// This site supplies the data no faster, because of its store or a bandwidth limit.
    Source,
    PeerStore,
}

/// The totals of one connection to a peer, including its pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The bytes written to sockets, after compression and with TLS.
    pub sent_bytes: u64,
    pub received_bytes: u64,
    /// The TCP segments with data that were sent. It stays 0 where the kernel does not report them.
    pub packets: u64,
    pub retransmitted_packets: u64,
    pub compression_saved_bytes: u64,
}

/// The current state of the transport to a peer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TransportStats {
    pub connections: usize,
    /// The round trip without any queue.
    pub base_round_trip: Duration,
    pub totals: Totals,
    /// An earlier value of `totals`, and its age of a few seconds. It is `None` just after connecting.
    pub earlier: Option<(Totals, Duration)>,
    /// What limited the transfers in the last few seconds, or `None` if there were none for most of that time.
    pub bottleneck: Option<Bottleneck>,
}

#[derive(Default)]
pub(super) struct Meter {
    pub traffic: Arc<Traffic>,
    pub compression_saved_bytes: AtomicU64,
    pub governor: Governor,
    /// The number of responses to reads.
    pub reads: AtomicU64,
    /// The number of transfers in each [`Stage`].
    waiting: [AtomicUsize; 4],
    /// The moving average of the time in [`Stage::Ack`].
    ack_micros: AtomicU64,
    samples: Mutex<VecDeque<Sample>>,
    measurement_began: Notify,
}

struct Sample {
    at: Instant,
    totals: Totals,
    bottleneck: Option<Bottleneck>,
}

/// Counts a transfer as waiting until it is dropped.
pub struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    pub fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Waiting(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Meter {
    pub fn enter(&self, stage: Stage) -> Waiting<'_> {
        Waiting::new(&self.waiting[stage as usize])
    }

    pub fn record_ack(&self, waited: Duration) {
        let average = self.ack_micros.load(Ordering::Relaxed);
        self.ack_micros.store((average * 7 + waited.as_micros() as u64) / 8, Ordering::Relaxed);
    }

    pub fn totals(&self) -> Totals {
        Totals {
            sent_bytes: self.traffic.sent_bytes.load(Ordering::Relaxed),
            received_bytes: self.traffic.received_bytes.load(Ordering::Relaxed),
            packets: self.traffic.packets.load(Ordering::Relaxed),
            retransmitted_packets: self.traffic.retransmitted_packets.load(Ordering::Relaxed),
            compression_saved_bytes: self.compression_saved_bytes.load(Ordering::Relaxed),
        }
    }
}

/// Returns what limits the transfers at one moment, from the number of transfers in each [`Stage`].
fn bottleneck([read, send, credit, ack]: [usize; 4], is_backlogged: bool, are_acks_slow: bool) -> Option<Bottleneck> {
    if is_backlogged || send > 0 {
        Some(Bottleneck::Network)
    } else if credit == 0 && read > ack / 4 {
        Some(Bottleneck::Source)
    } else {
        (credit + ack > 0).then_some(if are_acks_slow { Bottleneck::PeerStore } else { Bottleneck::RoundTrip })
    }
}

impl Shared {
    /// Samples the main session and its pool until the future is dropped.
    pub(super) async fn keep_sampling(self: Arc<Self>) {
        let meter = &self.meter;
        let mut progress = (0, Instant::now());
        loop {
            let pooled = self.pooled_session();
            // Pings queue with the data of their session, so the rest of an acknowledgement's time is spent at the peer.
            let transit = pooled.as_ref().unwrap_or(&self).pulse.slowest_recent();
            let waiting = meter.waiting.each_ref().map(|count| count.load(Ordering::Relaxed));
            let ack_micros = meter.ack_micros.load(Ordering::Relaxed);
            if ack_micros != progress.0 || waiting == [0; 4] {
                progress = (ack_micros, Instant::now());
            }
            let are_acks_slow = Duration::from_micros(ack_micros).max(progress.1.elapsed()) > transit * 2;
            // Without a pool, megabytes can wait unseen in the socket's buffer, and only the pings show it.
            let is_buffered = waiting != [0; 4] && transit > self.pulse.round_trip().base + BUFFERED_FOR;
            let is_backlogged = self.pool_snapshot().map_or(is_buffered, |pool| pool.is_backlogged);
            let bottleneck = bottleneck(waiting, is_backlogged, are_acks_slow);
            let is_idle = {
                let mut samples = meter.samples.lock();
                samples.retain(|sample| sample.at.elapsed() <= WINDOW);
                samples.push_back(Sample { at: Instant::now(), totals: meter.totals(), bottleneck });
                samples.iter().all(|sample| sample.bottleneck.is_none())
            };
            tokio::time::sleep(if is_idle { IDLE_SAMPLE_EVERY } else { SAMPLE_EVERY }).await;
        }
    }
}

impl Connection {
    /// Returns the recent measurements of the connection and its pool.
    pub fn stats(&self) -> TransportStats {
        use Bottleneck::{Network, PeerStore, RoundTrip, Source};
        let connections = 1 + self.shared.pool_snapshot().map_or(0, |pool| pool.members);
        let samples = self.shared.meter.samples.lock();
        let count = |wanted| samples.iter().filter(|sample| sample.bottleneck == wanted).count();
        let most_frequent = [RoundTrip, Source, PeerStore, Network].into_iter().max_by_key(|it| count(Some(*it)));
        let earlier = samples.front().map(|oldest| (oldest.totals, oldest.at.elapsed()));
        let base_round_trip = self.shared.pulse.round_trip().base;
        let earlier = earlier.filter(|(_, age)| *age >= IDLE_SAMPLE_EVERY);
        let bottleneck = most_frequent.filter(|_| count(None) * 2 < samples.len());
        TransportStats { connections, base_round_trip, totals: self.shared.meter.totals(), earlier, bottleneck }
    }

    /// Announces a measurement of the link. The result resolves when the next one is announced.
    pub fn begin_measurement(&self) -> Notified<'_> {
        self.shared.meter.measurement_began.notify_waiters();
        self.shared.meter.measurement_began.notified()
    }

    /// Counts a transfer as waiting for the local store until the result is dropped.
    pub fn reading(&self) -> Waiting<'_> {
        self.shared.meter.enter(Stage::Read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bottleneck_is_the_last_stage_that_has_a_queue() {
        assert_eq!(bottleneck([0; 4], false, true), None);
        assert_eq!(bottleneck([4, 0, 2, 9], true, true), Some(Bottleneck::Network));
        assert_eq!(bottleneck([4, 1, 0, 0], false, false), Some(Bottleneck::Network));
        assert_eq!(bottleneck([4, 0, 0, 3], false, true), Some(Bottleneck::Source));
        assert_eq!(bottleneck([4, 0, 2, 3], false, true), Some(Bottleneck::PeerStore));
        assert_eq!(bottleneck([4, 0, 0, 4000], false, true), Some(Bottleneck::PeerStore));
        assert_eq!(bottleneck([0, 0, 0, 1], false, false), Some(Bottleneck::RoundTrip));
    }
}
