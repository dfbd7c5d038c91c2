//! Simulates a single peer connection. The sender transfers versions from many tasks, and the receiver may be slow,
//! respond early or ignore a body. Connections close while versions are in flight.
//!
//! Without network faults, every applied version is acknowledged exactly once, even during a graceful close. With
//! cancelled transfers and broken connections, every version must still arrive, and only applied versions may be
//! acknowledged.
use super::ground::Ground;
use super::locked;
use super::net::{Caller, PORT, Wire, WorldClock};
use super::rng::Rng;
use super::store::{body_of, bytes_of};
use super::{Failure, LOOK_EVERY, Log, Options, Report};
use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt};
use isthmus_link::{Reason, Why};
use isthmus_peer::KnownPeer;
use isthmus_peer::client::{Connection, Dial, Target};
use isthmus_peer::server::{Counters, Server, Settings};
use isthmus_peer::{Ack, Incoming, Outgoing, Portion, Receiver};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use storage_core::clock::Clock;
use storage_core::identity::Identity;
use storage_model::version::{Origin, Version, VersionId, VersionKind};
use test_doubles::MemoryStore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Versions per run.
const VERSIONS: usize = 400;
/// How many tasks push at once.
const PUSHERS: usize = 24;
/// How long the network may be rough: most runs take less than a minute.
const ROUGH_MAX: Duration = Duration::from_mins(5);
/// How long all versions may take in the end, on a calm network.
const ALL_MAX: Duration = Duration::from_mins(10);
/// When the sender should retry a version whose body broke off.
const RETRY_MS: u64 = 50;

/// What both ends observed.
#[derive(Default)]
struct Observations {
    /// Versions applied.
    applied: BTreeSet<VersionId>,
    /// Versions acked to the sender.
    acked: BTreeSet<VersionId>,
    /// Acks of versions that had not been applied.
    premature_acks: u64,
    /// Bodies that were complete but wrong.
    wrong_bodies: u64,
    received: u64,
    /// Versions that came again although they were applied: their ack was lost.
    repeated: u64,
}

/// The receiving store.
struct TestReceiver {
    observations: Arc<Mutex<Observations>>,
    rng: Mutex<Rng>,
}

#[async_trait]
impl Receiver for TestReceiver {
    async fn receive(&self, incoming: Incoming) -> Ack {
        let (id, outcome, late) = {
            let mut rng = locked(&self.rng);
            let late = if rng.chance(200) { rng.range(1, 700) } else { 0 };
            (incoming.version.id, rng.range(0, 100), late)
        };
        locked(&self.observations).received += 1;
        tokio::time::sleep(Duration::from_millis(late)).await;
        if locked(&self.observations).applied.contains(&id) {
            locked(&self.observations).repeated += 1;
            return Ack::AlreadyPresent;
        }
        if outcome < 6 {
            return Ack::Retry { after_ms: RETRY_MS, why: Why::new(Reason::Unavailable, "not now") };
        }
        let size = incoming.version.birth.as_ref().map_or(0, |b| b.size_bytes);
        let bytes = match incoming.body {
            Some(body) => body.try_collect::<Vec<_>>().await.map(|pieces| pieces.concat()),
            None => Ok(Vec::new()),
        };
        let mut observations = locked(&self.observations);
        match bytes {
            Ok(bytes) if bytes == bytes_of(id, size) => {
                observations.applied.insert(id);
                Ack::Applied
            }
            Ok(_) => {
                observations.wrong_bodies += 1;
                Ack::Refused(Why::new(Reason::Rejected, "other bytes"))
            }
            Err(e) => Ack::Retry { after_ms: RETRY_MS, why: Why::new(Reason::Digest, e.to_string()) },
        }
    }
    async fn highest_epoch(&self, _site: &str, _link: &str) -> u64 {
        0
    }
}

/// The sending end.
struct Sender {
    observations: Arc<Mutex<Observations>>,
    left: Mutex<VecDeque<Version>>,
    rng: Mutex<Rng>,
    is_rough: bool,
}

impl Sender {
    /// Pushes the remaining versions over one connection, until all are there or it ends.
    async fn push_all(&self, line: &Connection) {
        let pushers = futures::stream::iter(0..PUSHERS).for_each_concurrent(None, |_| async {
            while let Some(version) = self.next() {
                if !self.push(line, version).await {
                    return;
                }
            }
        });
        tokio::select! {
            () = pushers => {}
            // Pushes end by themselves; this only ends one that hangs.
            _ = async { line.closed().await; tokio::time::sleep(Duration::from_secs(15)).await } => {}
        }
    }

    fn next(&self) -> Option<Version> {
        locked(&self.left).pop_front()
    }

    /// Pushes one version; returns whether the connection can take more.
    async fn push(&self, line: &Connection, version: Version) -> bool {
        let (id, size) = (version.id, version.birth.as_ref().map_or(0, |b| b.size_bytes));
        let outgoing = Outgoing {
            link: "rule/bucket".into(),
            epoch: 1,
            may_send: Arc::new(|| true),
            bucket: "logs".into(),
            version: version.clone(),
            body: (size > 0).then(|| body_of(id, size)),
            portion: Portion::Whole,
            traceparent: None,
            relayed: false,
            extension: None,
            on_sent: None,
        };
        let patience = {
            let mut rng = locked(&self.rng);
            if self.is_rough && rng.chance(150) { rng.range(1, 400) } else { 3_600_000 }
        };
        let answer = tokio::time::timeout(Duration::from_millis(patience), line.push(outgoing)).await;
        let mut observations = locked(&self.observations);
        match answer {
            Ok(Ok(Ack::Applied | Ack::AlreadyPresent)) => {
                observations.premature_acks += u64::from(!observations.applied.contains(&id));
                observations.acked.insert(id);
                true
            }
            Ok(Err(e)) if e.is_peer_gone() => {
                locked(&self.left).push_front(version);
                false
            }
            _ => {
                locked(&self.left).push_back(version);
                true
            }
        }
    }
}

/// Runs one seed.
///
/// # Errors
/// What did not hold.
pub fn run(ground: &Ground, options: &Options) -> Result<Report, Failure> {
    run_with(ground, options, false)
}

/// Runs one seed with connection pools, of which single members stall or break.
///
/// # Errors
/// What did not hold.
pub fn run_pooled(ground: &Ground, options: &Options) -> Result<Report, Failure> {
    run_with(ground, options, true)
}

fn run_with(ground: &Ground, options: &Options, has_pools: bool) -> Result<Report, Failure> {
    let test = if has_pools { "wire_line_pooled_replay" } else { "wire_line_replay" };
    super::set_up(options);
    let log = Log::default();
    let _hearing = log.listen();
    let fail = |what: String| Failure { options: *options, test, what, log: log.last() };
    let mut rng = Rng::new(options.seed ^ 0x11e);
    let began = super::real_now();
    let clock: Arc<dyn Clock> = Arc::new(WorldClock { began });
    // Few segments may be on their way, so a writer often waits with half of its data.
    // That number also limits the callers that may wait, and a pool has many.
    let segments = if has_pools { 256 } else { rng.range(8, 32) as usize };
    let mut sim = super::network(&mut rng, began, segments);
    let is_rough = rng.chance(500);
    let mut settings = super::settings(&mut rng);
    // At least twice the longest round trip: a connection that is closed before its first version arrives never makes
    // progress.
    let lifetime = if rng.chance(300) { 3_600_000 } else { rng.range(1_000, 6_000) };
    settings.lifetime = Duration::from_millis(if has_pools { lifetime * 4 } else { lifetime });
    settings.drain = Duration::from_mins(1);
    settings.receives_max = rng.range(2, 16) as usize;
    let (observations, counters) = (Arc::new(Mutex::new(Observations::default())), Arc::new(Counters::default()));
    let receiver = Arc::new(TestReceiver { observations: observations.clone(), rng: Mutex::new(Rng::new(rng.bits())) });
    start_receiver(&mut sim, ground, receiver, settings, clock, counters.clone());
    let (sender, caller) = make_sender(&mut rng, is_rough, &observations);
    caller.set_pools(has_pools);
    start_sender(&mut sim, ground, sender.clone(), caller.clone());
    let mut weather = Rng::new(rng.bits());
    let mut change_at = Duration::ZERO;
    let (mut happened, mut steps) = (BTreeMap::new(), 0);
    loop {
        if is_rough && sim.elapsed() > ROUGH_MAX {
            caller.breaks.store(false, Ordering::Relaxed);
            calm(&sim);
        } else if is_rough && sim.elapsed() >= change_at {
            change_at = sim.elapsed() + Duration::from_millis(weather.range(300, 9_000));
            *happened.entry(disturb(&sim, &mut weather)).or_default() += 1;
        }
        if sim.step().map_err(|e| fail(format!("the sender ended: {e}")))? {
            break;
        }
        // If an end thinks that the other breaks the protocol, it reconnects for ever.
        steps += 1;
        if steps % LOOK_EVERY == 0 && !log.violations().is_empty() {
            break;
        }
        if sim.elapsed() > ALL_MAX {
            let left = locked(&sender.left).len();
            let acked = locked(&observations).acked.len();
            return Err(fail(format!("{acked} of {VERSIONS} acked after {ALL_MAX:?}, {left} not under way")));
        }
    }
    if let [first, ..] = log.violations().as_slice() {
        return Err(fail(format!("said between honest ends: {first}")));
    }
    judge(&locked(&observations), is_rough || has_pools).map_err(&fail)?;
    let observations = locked(&observations);
    Ok(Report {
        acked: observations.acked.len() as u64,
        received: observations.received,
        connections: counters.connections.load(Ordering::Relaxed),
        broken: caller.broken.load(Ordering::Relaxed),
        simulated: sim.elapsed(),
        happened: happened.into_iter().chain(log.endings()).collect(),
        ..Report::default()
    })
}

/// Starts the host `ams`, which listens and hands versions to `receiver`.
fn start_receiver(
    sim: &mut turmoil::Sim<'static>,
    ground: &Ground,
    receiver: Arc<TestReceiver>,
    settings: Settings,
    clock: Arc<dyn Clock>,
    counters: Arc<Counters>,
) {
    let known =
        KnownPeer { site: "fra".into(), peer: "fra".into(), authority: ground.files("ams").authorities[0].clone() };
    let files = ground.files("ams");
    sim.host("ams", move || {
        let (files, receiver, known, counters, clock) =
            (files.clone(), receiver.clone(), known.clone(), counters.clone(), clock.clone());
        async move {
            let server = Server {
                reception: None,
                site: "ams".into(),
                identity: Arc::new(Identity::load(files).await?),
                resolver: Arc::new(move |_| Some(known.clone())),
                receiver,
                clock,
                settings,
                counters,
            };
            Arc::new(server).run(Wire::bind().await?, TaskTracker::new(), CancellationToken::new()).await;
            Ok(())
        }
    });
}

/// Starts the host `fra`, which connects again and again until `sender` has no versions left.
fn start_sender(sim: &mut turmoil::Sim<'static>, ground: &Ground, sender: Arc<Sender>, caller: Arc<Caller>) {
    let files = ground.files("fra");
    sim.client("fra", async move {
        let identity = Arc::new(Identity::load(files).await?);
        let target = Target {
            endpoint: format!("ams:{PORT}"),
            server_name: "ams".into(),
            identities: vec![Ground::identity("ams")],
            site: "fra".into(),
            peer_site: "ams".into(),
            instance: None,
        };
        while !locked(&sender.left).is_empty() {
            match caller.dial(&target, &identity, &TaskTracker::new()).await {
                Ok(line) => {
                    let line = line.with_pool(None, target.clone(), identity.clone(), TaskTracker::new());
                    sender.push_all(&line).await;
                    // How the connection ended is only logged; if it is still open, all versions are there.
                    if let Ok(reason) = tokio::time::timeout(Duration::ZERO, line.closed()).await {
                        tracing::info!(%reason, "The connection to the peer closed.");
                    }
                }
                Err(e) => tracing::info!(error = %e, "Dialling again."),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    });
}

fn make_sender(rng: &mut Rng, is_rough: bool, observations: &Arc<Mutex<Observations>>) -> (Arc<Sender>, Arc<Caller>) {
    let mut store = MemoryStore::new(Origin::new("fra"));
    let mut left = VecDeque::new();
    for number in 0..VERSIONS {
        let id = rng.version_id();
        let size = match rng.range(0, 100) {
            0..60 => rng.range(0, 3_000),
            60..95 => rng.range(3_000, 90_000),
            _ => rng.range(600_000, 1_500_000),
        };
        left.push_back(store.put(1, &format!("k{number:04}"), id, VersionKind::Object, size));
    }
    let caller = Caller::new(Rng::new(rng.bits()));
    caller.breaks.store(is_rough, Ordering::Relaxed);
    let (left, rng) = (Mutex::new(left), Mutex::new(Rng::new(rng.bits())));
    (Arc::new(Sender { observations: observations.clone(), left, rng, is_rough }), Arc::new(caller))
}

/// Removes all disturbances and delivers delayed messages.
fn calm(sim: &turmoil::Sim<'_>) {
    sim.release("ams", "fra");
    sim.repair("ams", "fra");
}

/// Picks the next state of the network, mostly a calm one; returns its name.
fn disturb(sim: &turmoil::Sim<'_>, rng: &mut Rng) -> &'static str {
    calm(sim);
    match rng.range(0, 10) {
        0 => {
            sim.partition("ams", "fra");
            "partition"
        }
        1 => {
            sim.partition_oneway("ams", "fra");
            "acks are lost"
        }
        2 => {
            sim.partition_oneway("fra", "ams");
            "versions are lost"
        }
        3 => {
            sim.hold("ams", "fra");
            "stall"
        }
        _ => "fine",
    }
}

fn judge(observations: &Observations, is_rough: bool) -> Result<(), String> {
    if observations.premature_acks + observations.wrong_bodies > 0 {
        return Err(format!(
            "{} acks before the version was there, {} wrong bodies",
            observations.premature_acks, observations.wrong_bodies
        ));
    }
    if observations.acked.len() != VERSIONS || observations.applied.len() != VERSIONS {
        return Err(format!(
            "{} of {VERSIONS} acked, {} applied",
            observations.acked.len(),
            observations.applied.len()
        ));
    }
    if !is_rough && observations.repeated > 0 {
        return Err(format!("{} acks were lost on a calm network", observations.repeated));
    }
    Ok(())
}
