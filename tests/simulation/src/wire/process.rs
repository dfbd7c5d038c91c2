//! Starts the real replicator and peer listener of a simulated site.
use super::ground::Ground;
use super::net::{Caller, Wire};
use super::rng::Rng;
use isthmus_backend::Store;
use isthmus_peer::KnownPeer;
use isthmus_peer::server::{Counters, Resolver, Server, Settings};
use isthmus_replicator::Replicator;
use isthmus_replicator::outbound::compare::proof::Pace;
use isthmus_replicator::outbound::resources::SiteResources;
use isthmus_replicator::outbound::send::claim::{Claims, LeaseTiming};
use isthmus_rule::Resources;
use isthmus_rule::refs::Refs;
use isthmus_telemetry::metrics::Metrics;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use storage_core::clock::Clock;
use storage_core::identity::{Identity, IdentityFiles};
use test_journal::MemoryJournal;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// What the successive processes of one site share, apart from the store and the rules.
pub struct Launcher {
    pub caller: Arc<Caller>,
    pub counters: Arc<Counters>,
    pub journal: MemoryJournal,
    name: &'static str,
    clock: Arc<dyn Clock>,
    settings: Settings,
    refs: Refs,
    files: IdentityFiles,
    starts: AtomicU64,
}

/// One process of a site.
#[derive(Clone)]
pub struct Process {
    pub replicator: Arc<Replicator>,
    pub stop: CancellationToken,
    pub tasks: TaskTracker,
}

impl Launcher {
    /// `rng` determines the faults of the site's outgoing connections.
    pub fn new(ground: &Ground, name: &'static str, clock: Arc<dyn Clock>, settings: Settings, rng: Rng) -> Launcher {
        Launcher {
            caller: Arc::new(Caller::new(rng)),
            counters: Arc::default(),
            journal: MemoryJournal::with_clock(clock.clone()),
            name,
            clock,
            settings,
            refs: ground.refs(),
            files: ground.files(name),
            starts: AtomicU64::new(0),
        }
    }

    /// Creates a process and its peer listener. Neither runs yet.
    pub async fn prepare(
        &self,
        store: Arc<dyn Store>,
        rules: &watch::Sender<Resources>,
    ) -> turmoil::Result<(Process, Server)> {
        let identity = Arc::new(Identity::load(self.files.clone()).await?);
        let journal = Arc::new(self.journal.clone());
        let holder = format!("{}-{}", self.name, self.starts.fetch_add(1, Ordering::Relaxed));
        let shared = SiteResources {
            store,
            claims: Arc::new(Claims::new(journal.clone(), holder, LeaseTiming::default())),
            journal,
            clock: self.clock.clone(),
            metrics: Arc::new(Metrics::of(self.name)),
            pace: Pace::default(),
        };
        let own = rules.borrow().sites[self.name].clone();
        let replicator = Replicator::new(&own, shared, self.refs.clone(), identity.clone(), rules.subscribe(), None);
        let replicator = Arc::new(replicator.dialling(self.caller.clone()));
        let server = Server {
            reception: None,
            site: self.name.into(),
            identity,
            resolver: resolver(rules.subscribe(), self.refs.clone()),
            receiver: replicator.receiver(),
            clock: self.clock.clone(),
            settings: self.settings,
            counters: self.counters.clone(),
        };
        Ok((Process { replicator, stop: CancellationToken::new(), tasks: TaskTracker::new() }, server))
    }
}

impl Process {
    /// Starts the peer listener.
    pub async fn listen(&self, server: Server) -> turmoil::Result {
        self.tasks.spawn(Arc::new(server).run(Wire::bind().await?, self.tasks.clone(), self.stop.clone()));
        Ok(())
    }

    /// Runs the replicator until it is asked to stop, and then waits for the other tasks.
    pub async fn run(&self) {
        self.replicator.run(self.stop.clone()).await;
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Identifies a site's peers by the URIs in their certificates.
fn resolver(rules: watch::Receiver<Resources>, refs: Refs) -> Resolver {
    Arc::new(move |uri| {
        let snapshot = rules.borrow();
        let peer = snapshot.peers.values().find(|p| p.identities.iter().any(|i| i == uri))?;
        let authority = refs.bundle(peer).ok()?;
        Some(KnownPeer { site: peer.site_id.clone(), peer: peer.name.clone(), authority })
    })
}
