//! One site on a simulated host: the real replicator and peer listener, a store and journal that survive restarts, and
//! a writing client. Acknowledged writes are recorded outside the host.
use super::ground::Ground;
use super::locked;
use super::net::Caller;
use super::process::{Launcher, Process};
use super::rng::Rng;
use super::store::SiteStore;
use super::storm::Host;
use async_trait::async_trait;
use isthmus_backend::fixture::complete;
use isthmus_peer::frame::bucket::BucketAsk;
use isthmus_peer::frame::reconcile::{Answer, Question};
use isthmus_peer::server::Settings;
use isthmus_peer::{Ack, Incoming, Receiver};
use isthmus_replicator::Replicator;
use isthmus_rule::Resources;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use storage_core::clock::Clock;
use storage_model::version::{Version, VersionKind};
use tokio::sync::watch;

/// How many keys clients write: few, so that sites write the same ones.
pub const KEYS: u64 = 24;

/// The parts of a site that survive restarts.
pub struct Site {
    pub name: &'static str,
    pub store: SiteStore,
    pub launcher: Launcher,
    /// Whether clients write.
    pub writes: AtomicBool,
    /// The size of the largest object that clients write.
    pub object_bytes_max: AtomicU64,
    /// Every change acked to a client, with the time in Unix milliseconds.
    pub acked: Mutex<Vec<(u64, Version)>>,
    /// Versions handed to the receiver since the start, over all restarts.
    pub received: Arc<AtomicU64>,
    clock: Arc<dyn Clock>,
    pub rules: watch::Sender<Resources>,
    rng: Mutex<Rng>,
    /// The average pause between two writes, milliseconds.
    pause_ms: u64,
    process: Mutex<Option<Process>>,
}

/// Counts the versions handed to the receiver.
struct CountingReceiver {
    inner: Arc<dyn Receiver>,
    received: Arc<AtomicU64>,
}

#[async_trait]
impl Receiver for CountingReceiver {
    async fn receive(&self, incoming: Incoming) -> Ack {
        self.received.fetch_add(1, Ordering::Relaxed);
        self.inner.receive(incoming).await
    }
    fn takes_pieces(&self) -> bool {
        self.inner.takes_pieces()
    }
    async fn highest_epoch(&self, site: &str, link: &str) -> u64 {
        self.inner.highest_epoch(site, link).await
    }
    async fn answer(&self, site: &str, peer: &str, question: Question) -> Answer {
        self.inner.answer(site, peer, question).await
    }
    async fn bucket(&self, site: &str, peer: &str, ask: BucketAsk) -> Answer {
        self.inner.bucket(site, peer, ask).await
    }
}

impl Site {
    /// Creates a site of a group of `count`; it is not running yet.
    pub fn new(
        ground: &Ground,
        count: usize,
        name: &'static str,
        clock: Arc<dyn Clock>,
        settings: Settings,
        mut rng: Rng,
    ) -> Arc<Site> {
        Arc::new(Site {
            name,
            store: SiteStore::new(name, clock.clone()),
            launcher: Launcher::new(ground, name, clock.clone(), settings, Rng::new(rng.bits())),
            writes: AtomicBool::new(true),
            object_bytes_max: AtomicU64::new(u64::MAX),
            acked: Mutex::default(),
            received: Arc::default(),
            clock,
            rules: watch::Sender::new(ground.documents(count, name)),
            pause_ms: rng.range(80, 500),
            rng: Mutex::new(rng),
            process: Mutex::default(),
        })
    }

    /// Runs the site's process until it is asked to stop; a crash of the host may cut it off anywhere.
    pub async fn live(self: Arc<Self>) -> turmoil::Result {
        // The process of an earlier start has ended.
        drop(locked(&self.process).take());
        let (process, mut server) = self.launcher.prepare(complete(Arc::new(self.store.clone())), &self.rules).await?;
        let inner = process.replicator.receiver();
        server.receiver = Arc::new(CountingReceiver { inner, received: self.received.clone() });
        let identity = server.identity.clone();
        *locked(&self.process) = Some(process.clone());
        process.listen(server).await?;
        process.tasks.spawn(identity.keep_fresh(process.stop.clone()));
        process.tasks.spawn(process.stop.clone().run_until_cancelled_owned(self.clone().write()));
        process.run().await;
        Ok(())
    }

    /// The replicator of the site's latest process, once that has started.
    pub fn replicator(&self) -> Option<Arc<Replicator>> {
        locked(&self.process).as_ref().map(|process| process.replicator.clone())
    }

    /// What its links still have to do, in words; empty if everything is recorded as done.
    pub fn owes(&self) -> Vec<String> {
        let process = locked(&self.process);
        let Some(process) = &*process else { return vec![format!("{} has not begun", self.name)] };
        let links = process.replicator.report().links;
        let owing = links
            .iter()
            .filter(|l| l.state != "live" || l.retry_versions + l.parked_versions > 0 || l.backlog_versions != Some(0));
        owing
            .map(|l| {
                format!(
                    "{}→{}: {}, backlog {:?}, {} to retry, {} parked, {}",
                    self.name,
                    l.peer,
                    l.state,
                    l.backlog_versions,
                    l.retry_versions,
                    l.parked_versions,
                    l.last_error.as_deref().unwrap_or("no error")
                )
            })
            .collect()
    }

    async fn write(self: Arc<Self>) {
        loop {
            let pause = locked(&self.rng).range(1, 2 * self.pause_ms);
            tokio::time::sleep(Duration::from_millis(pause)).await;
            if self.writes.load(Ordering::Relaxed) {
                let acked = self.write_once(&mut locked(&self.rng));
                self.acknowledge(acked);
            }
        }
    }

    /// Records the result of a client's request, if it changed something.
    pub fn acknowledge(&self, change: Option<Version>) {
        locked(&self.acked).extend(change.map(|change| (self.clock.now_millis(), change)));
    }

    /// Performs a random client request; returns the acked change.
    fn write_once(&self, rng: &mut Rng) -> Option<Version> {
        let key = format!("k{:02}", rng.range(0, KEYS));
        let of_key: Vec<_> = self.store.versions().into_values().filter(|v| v.key == key && v.is_live()).collect();
        let known = (!of_key.is_empty()).then(|| of_key[rng.range(0, of_key.len() as u64) as usize].id);
        match (rng.range(0, 100), known) {
            (0..10, Some(id)) => {
                let set = BTreeMap::from([("n".to_string(), rng.range(0, 1000).to_string())]);
                self.store.write(|store, now| store.tag(now, &key, id, set))
            }
            (10..16, Some(id)) => self.store.write(|store, now| store.purge(now, &key, id)),
            (16..24, _) => {
                let id = rng.version_id();
                Some(self.store.write(|store, now| store.put(now, &key, id, VersionKind::DeleteMarker, 0)))
            }
            _ => {
                let size = match rng.range(0, 100) {
                    0..10 => 0,
                    10..75 => rng.range(1, 3_000),
                    75..98 => rng.range(3_000, 120_000),
                    _ => rng.range(600_000, 1_800_000),
                };
                Some(self.store.put(&key, rng.version_id(), size.min(self.object_bytes_max.load(Ordering::Relaxed))))
            }
        }
    }

    /// All changes acked to its clients.
    pub fn acked(&self) -> Vec<Version> {
        locked(&self.acked).iter().map(|(_, change)| change.clone()).collect()
    }
}

impl Host for Site {
    fn name(&self) -> &'static str {
        self.name
    }
    fn caller(&self) -> &Caller {
        &self.launcher.caller
    }
    fn stop(&self) {
        if let Some(process) = &*locked(&self.process) {
            process.stop.cancel();
        }
    }
}
