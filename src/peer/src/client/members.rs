//! Measures a connection pool, and opens and retires members until it has the size that `pool/sizing.rs` asks for.
use super::Shared;
use super::dial::{Greeted, Stream};
use super::meter::Totals;
use super::pooling::Dialer;
use crate::connection::HANDSHAKE_MAX;
use crate::frame::PoolRole;
use crate::pool::Snapshot;
use crate::pool::budget::MEMBERS_MAX;
use crate::pool::sizing::{Measurement, RoundTrip, Sizing};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How often a pool is looked at while it is busy, and while it is not.
const TICK: Duration = Duration::from_millis(50);
const IDLE_TICK: Duration = Duration::from_millis(500);
/// A pool opens one in this many of its allowed members at once. Each handshake uses one of the listener's connection slots, and
/// those of all peers together must leave some free.
const MEMBERS_PER_HANDSHAKE: usize = 6;
/// The pause after a failed attempt, which doubles while attempts keep failing.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(16);
/// A pool of this size that cannot grow twice in a row may have used up the ports of a NAT, which the main connection needs to
/// reconnect. It then keeps only half of its members for [`SPARING`].
const SPARING_FROM_MEMBERS: usize = 16;
const SPARING: Duration = Duration::from_hours(1);
/// How long a NAT may keep the port of a closed connection.
const PORT_HOLD: Duration = Duration::from_mins(2);

/// Maintains the members of the pool `id` under the session `pooled`, until the future is dropped.
pub(super) async fn keep_members(main: Arc<Shared>, pooled: Arc<Shared>, dialer: Arc<Dialer>, id: String) {
    let Some(pool) = &pooled.pool else { return };
    let role = PoolRole::Member(id);
    let mut controller = Controller::new();
    let mut dialing = FuturesUnordered::new();
    // The connections that reached another replicator. They stay open briefly, so that a load balancer that counts
    // connections moves on.
    let mut strays: Vec<(Instant, Greeted<Box<dyn Stream>>)> = Vec::new();
    let mut pause = PAUSE_MIN;
    let mut dial_at = Instant::now();
    let mut spared: Option<(Instant, usize)> = None;
    let mut grown_at = Instant::now();
    let mut tick_at = Instant::now();
    loop {
        tokio::select! {
            biased;
            () = sleep_until(tick_at) => {}
            Some(dialed) = dialing.next() => {
                match dialed {
                    Ok::<Greeted<_>, super::DialError>(member) if member.greeting.pool.as_ref() == Some(&role) => {
                        dialer.tasks.spawn(pool.add(member.stream));
                        pause = PAUSE_MIN;
                        grown_at = Instant::now();
                    }
                    Ok(stray) => strays.push((Instant::now(), stray)),
                    Err(failed) if Instant::now() >= dial_at => {
                        tracing::debug!(error = %failed.error, "Cannot add a connection to a pool.");
                        let members = pool.snapshot().members;
                        if pause > PAUSE_MIN && members >= SPARING_FROM_MEMBERS && spared.is_none() {
                            tracing::warn!(members, error = %failed.error, "A connection pool cannot grow, and is halved; if a NAT or firewall limits connections, set the Peer's maxConnections.");
                            spared = Some((Instant::now(), members / 2));
                        }
                        dial_at = Instant::now() + pause;
                        pause = (pause * 2).min(PAUSE_MAX);
                    }
                    Err(_) => {}
                }
                continue;
            }
        }
        let now = Instant::now();
        spared.take_if(|(since, _)| now - *since >= SPARING);
        let limit = spared.map_or(dialer.members_max, |(_, members)| members);
        let mut snapshot = pool.snapshot();
        dialer.members_peak.fetch_max(snapshot.members, Ordering::Relaxed);
        snapshot.members_max = snapshot.members_max.min(limit);
        let round_trip = main.pulse.round_trip();
        if snapshot.is_busy {
            main.ping_after((round_trip.base / 2).max(TICK));
        }
        pool.set_target_delay(round_trip.target_delay());
        pool.set_link_full(round_trip.has_queue());
        pooled.flow.limit_window(snapshot.window_bytes);
        let wanted = controller.wanted(now, snapshot, round_trip, main.meter.totals()).min(limit);
        let kept = kept_members(wanted, limit, now - grown_at).min(snapshot.members_max.max(wanted));
        if snapshot.members > kept {
            pool.shrink_to(kept);
        }
        let missing = wanted.saturating_sub(snapshot.members);
        strays.retain(|(at, _)| missing > 0 && now - *at < HANDSHAKE_MAX);
        let handshakes = missing.min(snapshot.members_max.div_ceil(MEMBERS_PER_HANDSHAKE));
        let handshakes = handshakes.min(limit.saturating_sub(snapshot.members + strays.len()));
        while now >= dial_at && dialing.len() < handshakes && strays.len() < snapshot.members_max {
            dialing.push(dialer.dial(role.clone()));
        }
        tick_at = now + if snapshot.is_busy || !dialing.is_empty() { TICK } else { IDLE_TICK };
    }
}

/// Returns how many members may stay. A limited pool keeps its new ones, because each trial would otherwise take further ports.
fn kept_members(wanted: usize, limit: usize, since_growth: Duration) -> usize {
    if limit < MEMBERS_MAX && since_growth < PORT_HOLD { limit } else { wanted }
}

/// Turns snapshots into measurements for [`Sizing`].
struct Controller {
    sizing: Sizing,
    phase: Phase,
}

enum Phase {
    /// New members are being opened.
    Growing { since: Instant },
    /// The first data of the new members is not acknowledged yet.
    Settling { until: Instant },
    Measuring {
        since: Instant,
        delivered_bytes: u64,
        earlier: Totals,
        ticks: u32,
        backlogged_ticks: u32,
        queue_ticks: u32,
    },
}

impl Controller {
    fn new() -> Self {
        Controller { sizing: Sizing::new(), phase: Phase::Growing { since: Instant::now() } }
    }

    /// Returns how many members the pool should have.
    fn wanted(&mut self, now: Instant, pool: Snapshot, round_trip: RoundTrip, totals: Totals) -> usize {
        let wanted = self.sizing.members();
        let measuring = Phase::Measuring {
            since: now,
            delivered_bytes: pool.delivered_bytes,
            earlier: totals,
            ticks: 0,
            backlogged_ticks: 0,
            queue_ticks: 0,
        };
        match &mut self.phase {
            Phase::Growing { since } if pool.members >= wanted - wanted / 8 || now - *since > HANDSHAKE_MAX => {
                self.phase = Phase::Settling { until: now + round_trip.of_network() };
            }
            Phase::Settling { until } if now >= *until => self.phase = measuring,
            Phase::Growing { .. } | Phase::Settling { .. } => {}
            Phase::Measuring { since, delivered_bytes, earlier, ticks, backlogged_ticks, queue_ticks } => {
                *ticks += 1;
                *backlogged_ticks += u32::from(pool.is_backlogged);
                *queue_ticks += u32::from(round_trip.has_queue());
                let duration = now - *since;
                if duration >= round_trip.interval() {
                    let retransmitted = totals.retransmitted_packets - earlier.retransmitted_packets;
                    let measurement = Measurement {
                        duration,
                        bytes_per_second: (pool.delivered_bytes - *delivered_bytes) as f64 / duration.as_secs_f64(),
                        is_backlogged: *backlogged_ticks * 2 >= *ticks,
                        is_busy: pool.is_busy,
                        has_queue: *queue_ticks * 2 >= *ticks,
                        retransmitted_ratio: retransmitted as f64 / (totals.packets - earlier.packets).max(1) as f64,
                        round_trip,
                        members_max: pool.members_max,
                    };
                    self.sizing.update(measurement);
                    let Snapshot { members, resent_bytes, .. } = pool;
                    tracing::trace!(members, resent_bytes, ?measurement, "Measured a connection pool.");
                    self.phase = if self.sizing.members() > wanted { Phase::Growing { since: now } } else { measuring };
                }
            }
        }
        self.sizing.members()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_limited_pool_keeps_the_members_of_a_failed_trial() {
        assert_eq!(kept_members(4, 16, Duration::ZERO), 16);
        assert_eq!([kept_members(4, 16, PORT_HOLD), kept_members(4, MEMBERS_MAX, Duration::ZERO)], [4, 4]);
    }
}
