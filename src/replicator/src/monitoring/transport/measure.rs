//! Measures the network path to a peer by filling it with test data.
use super::describe;
use crate::error::AdminError;
use crate::outbound::connections::Connections;
use crate::outbound::links::Links;
use isthmus_peer::client::meter::{Bottleneck, TransportStats};
use isthmus_report::transport::{MEASURE_SECONDS_MAX, TransportLimit, TransportReport};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

/// How much test data is sent at once.
const PADDING_BYTES: usize = 64 << 10;
/// Threads that are busy for this share of the time have little left, because they also wait for each other.
const SATURATED: f64 = 0.7;
/// A single thread encrypts at least this many bytes per second. At a lower rate, it is busy with something else.
const THREAD_RATE_MIN: f64 = 150e6;

/// Fills the link to a peer with test data for `seconds`, within the bandwidth limits of the Peer and the Site. The report covers
/// the second half of that time, when the connections have reached their rate. It stops an earlier measurement of the same link,
/// and with 0 seconds does nothing else.
pub(crate) async fn measure(
    connections: &Connections,
    links: &Links,
    name: &str,
    seconds: u64,
) -> Result<TransportReport, AdminError> {
    if seconds == 1 || seconds > MEASURE_SECONDS_MAX {
        return Err(AdminError::Invalid(format!(
            "a measurement takes 2 to {MEASURE_SECONDS_MAX} seconds, not {seconds}"
        )));
    }
    let unknown = || AdminError::NotFound(format!("{name} is not a peer site; run `isthmus status` to list the peers"));
    let connection = connections.get(name).ok_or_else(unknown)?.connection();
    let connection = connection.ok_or_else(|| AdminError::Unavailable(format!("peer {name} is not connected")))?;
    let replaced = connection.begin_measurement();
    if seconds == 0 {
        return Ok(describe(name, &connection, connection.stats(), TransportLimit::Unknown));
    }
    let limits = links.limits.of_peer(name);
    let fill = async {
        loop {
            limits.pass(PADDING_BYTES as u64).await;
            if let Err(error) = connection.send_padding(PADDING_BYTES).await {
                return AdminError::Unavailable(error.to_string());
            }
        }
    };
    let runtime = Handle::current().metrics();
    // Unlike CPU time, this includes the time in which a thread waits for a core or for its container's quota.
    let busy = || (0..runtime.num_workers()).map(|thread| runtime.worker_total_busy_duration(thread)).sum::<Duration>();
    let observe = async {
        let half = Duration::from_secs(seconds) / 2;
        sleep(half).await;
        let (totals, busy_before, since) = (connection.stats().totals, busy(), Instant::now());
        sleep(half).await;
        let stats = TransportStats { earlier: Some((totals, since.elapsed())), ..connection.stats() };
        (stats, busy().saturating_sub(busy_before).div_duration_f64(since.elapsed()))
    };
    let (stats, busy_threads) = tokio::select! {
        biased;
        () = replaced => return Err(AdminError::Conflict("another request has stopped this measurement".into())),
        observed = observe => observed,
        error = fill => return Err(error),
    };
    let mut report = describe(name, &connection, stats, TransportLimit::Network);
    let is_full = stats.bottleneck == Some(Bottleneck::Network);
    // Test data takes no transfer slot.
    if let Some(limit) = limits.reached().filter(|limit| !is_full && *limit != TransportLimit::Transfers) {
        report.limit = limit;
    } else if is_cpu_bound(busy_threads, runtime.num_workers(), stats.connections, report.sent_bytes_per_second) {
        report.limit = TransportLimit::Cpu;
    }
    Ok(report)
}

/// Whether all threads that the connections can use were busy. Each connection uses one at a time.
fn is_cpu_bound(busy_threads: f64, threads: usize, connections: usize, rate: Option<f64>) -> bool {
    let usable = if rate >= Some(THREAD_RATE_MIN) { threads.min(connections) } else { threads };
    busy_threads >= SATURATED * usable as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cpu_is_the_limit_only_if_the_connections_can_get_no_more_of_it() {
        assert!(is_cpu_bound(0.9, 16, 1, Some(1e9)));
        assert!(is_cpu_bound(1.8, 2, 60, Some(1e7)));
        assert!(!is_cpu_bound(0.9, 16, 60, Some(1e9)));
        assert!(!is_cpu_bound(3.0, 16, 1, Some(1.2e8)), "clients keep a site with a full gigabit link busy");
    }
}
