//! A fixture with two replicators in one process. `fra` replicates to `ams` over mutual TLS through a [`Wire`], with a
//! SQLite journal as in production.
use isthmus_backend::Store;
use isthmus_replicator::Replicator;
use isthmus_replicator::outbound::compare::proof::Pace;
use isthmus_rule::Resources;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use test_support::latency::{LineState, Wire};
use test_support::pair::{Folder, claims, document, shared};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub const BUCKET: &str = "logs";
/// Longest wait for anything; after it the measurement has failed.
const TIMEOUT: Duration = Duration::from_mins(5);
/// How often a condition is checked, which is also the error of measured times.
const POLL: Duration = Duration::from_millis(5);

/// `fra`, `ams` and the line between them.
pub struct Pair {
    pub wire: Wire,
    pub fra: Arc<Replicator>,
    stop: CancellationToken,
    running: JoinHandle<()>,
    _rules: [watch::Sender<Resources>; 2],
    _folder: Folder,
}

impl Pair {
    /// Starts both in a folder of their own below `dir`.
    pub async fn start(dir: &Path, fra: Arc<dyn Store>, ams: Arc<dyn Store>, state: LineState) -> anyhow::Result<Pair> {
        let folder = Folder::of_sites(tempfile::tempdir_in(dir)?);
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let wire = Wire::start(listener.local_addr()?, state).await?;
        folder.write_sites(wire.addr.port(), &format!("[{{bucket: {BUCKET}}}]"));
        let rule = format!("  siteRef: {{name: fra}}\n  bucket: {BUCKET}\n  destinations: [{{peer: ams}}]");
        folder.write("fra", "rule.yaml", &document("ReplicationRule", "to-ams", &rule));
        let rules = [folder.read("fra"), folder.read("ams")];
        let receiving = replicator(&folder, "ams", ams, rules[1].subscribe()).await?;
        let fra = replicator(&folder, "fra", fra, rules[0].subscribe()).await?;
        folder.listen(listener, receiving.receiver()).await;
        let stop = CancellationToken::new();
        let (running, stopping) = (fra.clone(), stop.clone());
        let running = tokio::spawn(async move { running.run(stopping).await });
        Ok(Pair { wire, fra, stop, running, _rules: rules, _folder: folder })
    }

    /// Whether the peer is up for `fra`.
    pub fn is_up(&self) -> bool {
        self.fra.report().peers.iter().all(|p| p.is_up)
    }

    pub async fn stop(self) -> anyhow::Result<()> {
        self.stop.cancel();
        Ok(self.running.await?)
    }
}

/// Waits until a condition is true; returns how long that took.
pub async fn until(what: &str, is_so: impl Fn() -> bool) -> anyhow::Result<Duration> {
    let began = Instant::now();
    while !is_so() {
        anyhow::ensure!(began.elapsed() < TIMEOUT, "{what} did not come");
        tokio::time::sleep(POLL).await;
    }
    Ok(began.elapsed())
}

async fn replicator(
    folder: &Folder,
    site: &str,
    store: Arc<dyn Store>,
    rules: watch::Receiver<Resources>,
) -> anyhow::Result<Arc<Replicator>> {
    let file = folder.0.path().join(format!("{site}.sqlite"));
    let journal = isthmus_journal::open(&isthmus_journal::Settings::Sqlite(file)).await?;
    // The slow proof must not disturb; `benches/reconcile.rs` measures comparisons.
    let pace = Pace { pause: Duration::from_hours(24), ..Pace::default() };
    let claims = claims(site, &journal);
    Ok(folder.replicator(site, shared(store, journal, claims, pace), rules).await)
}
