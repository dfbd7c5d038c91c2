//! Maintains the connection to one peer: connects, reconnects indefinitely, and notifies the links of each change. An
//! unreachable peer is retried every few seconds. Certificate files are reloaded while connected, so the next attempt
//! uses the newest ones.
use super::far_end::FarEnd;
use backon::{BackoffBuilder, ExponentialBuilder};
use isthmus_peer::client::{Dial, DialError, Target};
use isthmus_peer::connection::HANDSHAKE_MAX;
use isthmus_report::cause::{Failure, PeerCause};
use isthmus_rule::refs::{is_about_revocation_list, unusable};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use storage_core::identity::{Identity, IdentityFiles};
use storage_core::worker::Worker;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// First pause between two attempts to connect.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Longest pause. Short enough that a returning peer is noticed well within 10 s.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The fewest connections that can use up the ports of a NAT, and how long it may keep them after they have closed.
const NAT_PORTS_MIN: usize = 16;
const NAT_HOLD: Duration = Duration::from_mins(5);

/// The sending end of a watch channel that holds the connection to a peer, or `None` while it is disconnected.
pub type ConnectionState = watch::Sender<Option<FarEnd>>;

/// Everything needed to keep the connection to one peer.
pub struct Line {
    pub peer: String,
    pub target: Target,
    pub dial: Arc<dyn Dial>,
    /// The certificate shown to the peer, and the CA that the peer's certificate must chain to.
    pub files: IdentityFiles,
    /// Tracks the tasks of the connection.
    pub tasks: TaskTracker,
    pub standing: Arc<ConnectionState>,
    /// Publishes the error that explains why the peer is not connected.
    pub trouble: watch::Sender<Option<Failure<PeerCause>>>,
    /// When the last connection ended.
    pub ended: watch::Sender<Option<Instant>>,
}

/// Keeps the connection open until `stop`. Dropping the future closes it. `limit` counts the connections of its pool too.
pub async fn maintain(connection: Line, limit: Option<usize>, stop: CancellationToken) {
    if let Some(identity) = stop.run_until_cancelled(load(&connection)).await {
        let identity = Arc::new(identity);
        let worker = Worker::start_temporary(format!("certificate/peer/{}", connection.peer));
        let reloading = stop.run_until_cancelled(identity.clone().keep_fresh_as(worker, stop.clone()));
        tokio::join!(dial(&connection, &identity, limit, &stop), reloading);
    }
}

/// Reads the certificates, repeatedly until they are usable.
async fn load(line: &Line) -> Identity {
    loop {
        match Identity::load(line.files.clone()).await {
            Ok(identity) => return identity,
            Err(e) => {
                let is_list = is_about_revocation_list(&line.files, &e);
                let cause = if is_list { PeerCause::RevocationList } else { PeerCause::CertificateFile };
                if publish(line, Failure::new(cause, format!("{}: {e}", unusable(&line.files, &e).word()))) {
                    tracing::error!(peer = line.peer, error = %e, "Cannot load the certificates for a peer; fix the certificate files.");
                }
                tokio::time::sleep(PAUSE_MAX).await;
            }
        }
    }
}

async fn dial(line: &Line, identity: &Arc<Identity>, limit: Option<usize>, stop: &CancellationToken) {
    let Line { peer, target, tasks, standing, trouble, ended: ended_at, .. } = line;
    let mut pauses = backoff();
    let mut peak = 0;
    let mut loaded = modified(&line.files);
    loop {
        // Either site may have just replaced its key. The periodic reload reports unusable files.
        let present = modified(&line.files);
        if present != loaded && identity.reload().await.is_ok() {
            loaded = present;
        }
        let began = Instant::now();
        let dialled = tokio::select! {
            () = stop.cancelled() => break,
            dialled = line.dial.dial(target, identity, tasks) => dialled,
        };
        match dialled {
            Ok(connection) => {
                pauses = backoff();
                let connection = Arc::new(connection.with_pool(limit, target.clone(), identity.clone(), tasks.clone()));
                trouble.send_replace(None);
                // Once this task is stopped, `standing` may already hold the connection of its successor.
                let own = Some(FarEnd::Site(connection.clone()));
                standing.send_if_modified(|shown| (!stop.is_cancelled()).then(|| *shown = own).is_some());
                tracing::info!(peer, endpoint = connection.endpoint(), "Connected.");
                let ended = stop.run_until_cancelled(connection.closed()).await;
                let is_own = |shown: &mut FarEnd| matches!(shown, FarEnd::Site(it) if Arc::ptr_eq(it, &connection));
                standing.send_if_modified(|shown| shown.take_if(is_own).is_some());
                let Some(ended) = ended else { break };
                peak = connection.peak_connections();
                ended_at.send_replace(Some(Instant::now()));
                if connection.ended_as_announced() {
                    tracing::info!(peer, endpoint = connection.endpoint(), reason = %ended, "The connection to the peer closed as planned; reconnecting.");
                } else {
                    tracing::warn!(peer, endpoint = connection.endpoint(), reason = %ended, "The connection to the peer closed; reconnecting.");
                }
                // If the cause lasts, the next attempt to connect names it.
                publish(line, Failure::new(PeerCause::Unreachable, ended));
            }
            Err(DialError { cause, error }) => {
                let closed_for = ended_at.borrow().map_or(Duration::MAX, |at| at.elapsed());
                let error = format!("{error}{}", port_advice(peak, closed_for, began.elapsed()).unwrap_or_default());
                if publish(line, Failure::new(cause, &error)) {
                    tracing::warn!(peer, %error, "Cannot reach the peer; changes are queued in the change feed.");
                }
            }
        }
        let pause = pauses.next().unwrap_or(PAUSE_MAX);
        if stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
            break;
        }
    }
}

/// Names exhausted ports as a possible cause, if an attempt `took` until its timeout soon after many connections have closed.
fn port_advice(peak: usize, closed_for: Duration, took: Duration) -> Option<String> {
    (peak >= NAT_PORTS_MIN && closed_for < NAT_HOLD && took >= HANDSHAKE_MAX).then(|| {
        let remedy = format!("set maxConnections: {} in the Peer", peak / 3);
        format!("; if the peer is up, {peak} earlier connections may have used up the ports of a NAT, so {remedy}")
    })
}

/// Returns when the certificate and the CAs were last written.
fn modified(files: &IdentityFiles) -> Vec<Option<SystemTime>> {
    let paths = files.authorities.iter().map(|bundle| &bundle.authorities).chain([&files.certificate]);
    paths.map(|path| path.metadata().and_then(|metadata| metadata.modified()).ok()).collect()
}

/// Publishes why the peer is not connected. Returns whether that has changed, so that each error is logged once.
fn publish(connection: &Line, failure: Failure<PeerCause>) -> bool {
    let before = connection.trouble.send_replace(Some(failure));
    before != *connection.trouble.borrow()
}

fn backoff() -> backon::ExponentialBackoff {
    let range = ExponentialBuilder::default().with_min_delay(PAUSE_MIN).with_max_delay(PAUSE_MAX);
    range.with_jitter().without_max_times().build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_suspected_only_after_a_timeout_that_follows_many_connections() {
        let advice =
            |peak, closed_for, took| port_advice(peak, Duration::from_secs(closed_for), Duration::from_secs(took));
        assert!(advice(64, 20, 10).unwrap().contains("maxConnections: 21"));
        assert_eq!([advice(3, 20, 10), advice(64, 900, 10), advice(64, 20, 0)], [None, None, None]);
    }
}
