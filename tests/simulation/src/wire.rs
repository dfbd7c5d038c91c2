//! The network simulation: two or three real replicators, with real frames and TLS, over a simulated network and clock.
//! Stores and journals are in memory.
//!
//! A seed determines the faults (`wire/storm.rs`) and client writes (`wire/site.rs`). After the faults are removed, all
//! sites must have the same versions and data, including every acknowledged change. All links must be idle, and no side
//! may have reported a protocol violation. `wire/line.rs` tests a single connection in detail, and
//! `wire/verdicts.rs` what the replicators report during the faults. `wire/coordination.rs` tests conditional writes and
//! synchronous replication on the real store. See docs/decisions/simulations.md for what the seed does not control.
pub mod coordination;
pub mod ground;
pub mod line;
mod log;
mod net;
mod process;
mod site;
mod store;
mod storm;
pub mod verdicts;

pub use crate::sim::Planted;
use crate::sim::{oracle, rng};

use ground::{Ground, SITES};
use isthmus_peer::frame::Windows;
use isthmus_peer::server::{Refusal, Settings};
use log::Log;
use net::WorldClock;
use rng::Rng;
use site::Site;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};
use storage_core::clock::Clock;
use storage_model::version::{Version, VersionId, merge};
use turmoil::Sim;

/// One step of the simulated network: no message is faster.
const TICK: Duration = Duration::from_millis(5);
/// How long all sites may take to hold the same after healing. The slowest parts are the claim of a crashed process,
/// which ends after 15 s, and rows that failed often.
const CONVERGE_MAX: Duration = Duration::from_mins(5);
/// After that nothing may be sent for this long.
const QUIET: Duration = Duration::from_secs(20);
/// Expectations are checked once in this many steps, because a check costs more than a step.
const LOOK_EVERY: u32 = 100;

/// A seed, and what it does not decide.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub seed: u64,
    /// How long the fault phase lasts.
    pub storm: Duration,
    /// A bug switched on, to prove that the simulation finds it.
    pub bug: Option<Planted>,
}

impl Options {
    pub fn of(seed: u64) -> Options {
        Options { seed, storm: Duration::from_secs(45), bug: None }
    }
}

/// The statistics of a run in which everything held.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Changes acked to clients.
    pub acked: u64,
    /// Versions handed to a receiver, repeated ones included.
    pub received: u64,
    pub connections: u64,
    /// Connections that were broken after some bytes.
    pub broken: u64,
    pub simulated: Duration,
    /// How often each fault happened, and how connections ended.
    pub happened: BTreeMap<&'static str, u64>,
    /// A hash of what all sites hold at the end.
    pub state: u64,
}

/// What did not hold, and how to reproduce it.
pub struct Failure {
    options: Options,
    test: &'static str,
    what: String,
    log: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { options, test, what, log } = self;
        writeln!(f, "{options:?}: {what}\nThe last lines, by simulated seconds:\n{log}")?;
        write!(
            f,
            "SEED={:#x} cargo test --workspace --locked --test simulation wire::{test} -- --ignored --exact --nocapture",
            options.seed
        )
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Sets up the thread of a run: the random numbers of the program itself, and the planted bug.
pub(crate) fn set_up(options: &Options) {
    fastrand::seed(options.seed);
    #[cfg(debug_assertions)]
    isthmus_link::planted::plant(options.bug);
}

/// Creates the network of a run, and the simulated time at which it begins. At most `segments` segments of a stream
/// may be on their way, and as many callers may wait for a host that is down: turmoil panics beyond that.
fn network(rng: &mut Rng, began: u64, segments: usize) -> Sim<'static> {
    let (low, high) = (rng.range(5, 60), rng.range(60, 250));
    turmoil::Builder::new()
        .rng_seed(rng.bits())
        .epoch(UNIX_EPOCH + Duration::from_millis(began))
        .tick_duration(TICK)
        .simulation_duration(Duration::from_hours(24))
        .min_message_latency(Duration::from_millis(low))
        .max_message_latency(Duration::from_millis(high))
        .tcp_capacity(segments)
        .build()
}

/// Random settings: windows of any size that a peer may announce, mostly small, and connections that live long or are
/// closed soon.
fn settings(rng: &mut Rng) -> Settings {
    let connection_bytes = 1 << rng.range(20, 23);
    let windows = Windows { connection_bytes, stream_bytes: 1 << rng.range(16, 19), streams: 1 << rng.range(5, 10) };
    let lifetime = if rng.chance(600) { rng.range(2_000, 30_000) } else { 3_600_000 };
    let drain = Duration::from_millis(rng.range(200, 10_000));
    Settings { windows, lifetime: Duration::from_millis(lifetime), drain, ..Settings::default() }
}

/// The state must stay readable after the thread of a run has panicked.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Advances the simulated network by one step; no site may end by itself.
fn step(sim: &mut Sim<'_>) -> Result<(), String> {
    sim.step().map(|_| ()).map_err(|e| format!("a site ended: {e}"))
}

/// The real time, read once, because certificates are valid by it.
fn real_now() -> u64 {
    storage_core::clock::SystemClock.now_millis()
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
    let test = if has_pools { "wire_pooled_replay" } else { "wire_replay" };
    set_up(options);
    let log = Log::default();
    let _hearing = log.listen();
    let fail = |what: String| Failure { options: *options, test, what, log: log.last() };
    let mut rng = Rng::new(options.seed);
    let began = real_now();
    let clock: Arc<dyn Clock> = Arc::new(WorldClock { began });
    let count = 2 + rng.range(0, 2) as usize;
    let mut sim = network(&mut rng, began, 256);
    let sites: Vec<_> = SITES[..count]
        .iter()
        .map(|name| {
            let settings = settings(&mut rng);
            Site::new(ground, count, name, clock.clone(), settings, Rng::new(rng.bits()))
        })
        .collect();
    for site in &sites {
        site.launcher.caller.set_pools(has_pools);
        let site = site.clone();
        sim.host(site.name, move || site.clone().live());
    }
    let mut storm = storm::Storm::of(Rng::new(rng.bits()), count, options.storm.as_millis() as u64);
    while sim.elapsed() < options.storm {
        storm.pass(&mut sim, &sites);
        step(&mut sim).map_err(&fail)?;
    }
    // Operations that end with the fault phase: for example a site that was still stopping is started again.
    storm.pass(&mut sim, &sites);
    sites.iter().for_each(|site| site.writes.store(false, Ordering::Relaxed));
    storm::calm(&mut sim, &sites);
    converge(&mut sim, &sites).map_err(&fail)?;
    let received = || sites.iter().map(|s| s.received.load(Ordering::Relaxed)).sum::<u64>();
    let (before, until) = (received(), sim.elapsed() + QUIET);
    while sim.elapsed() < until {
        step(&mut sim).map_err(&fail)?;
    }
    if received() != before {
        return Err(fail(format!("{} versions were sent though every site had all", received() - before)));
    }
    judge(&sites, &log).map_err(&fail)?;
    Ok(Report {
        acked: sites.iter().map(|s| s.acked().len() as u64).sum(),
        received: before,
        connections: sites.iter().map(|s| s.launcher.counters.connections.load(Ordering::Relaxed)).sum(),
        broken: sites.iter().map(|s| s.launcher.caller.broken.load(Ordering::Relaxed)).sum(),
        simulated: sim.elapsed(),
        happened: storm.happened.into_iter().chain(log.endings()).collect(),
        state: sites.first().map_or(0, |site| state(site).values().fold(0, |h, v| rng::mix(h ^ *v))),
    })
}

/// Hashes of the part of every version that must be the same at all sites. Of a purged one that is all purges, void
/// ones too, and nothing else, as in `sim`. Reason: if one site writes a version and another purges it while a third
/// is cut off from the first (seed 0x31e0001), the third learns only of the purge, and the first does not send the
/// birth of a version it knows to be purged. If a guard makes the purge void, the whole version is compared again.
fn state(site: &Site) -> BTreeMap<(String, VersionId), u64> {
    site.store.versions().into_iter().map(|(at, v)| (at, oracle::comparable_part(&v).state_hash())).collect()
}

/// Runs until every site holds the same and no link has anything left to send.
fn converge(sim: &mut Sim<'_>, sites: &[Arc<Site>]) -> Result<(), String> {
    let until = sim.elapsed() + CONVERGE_MAX;
    loop {
        for _ in 0..LOOK_EVERY {
            step(sim)?;
        }
        let owing: Vec<_> = sites.iter().flat_map(|site| site.owes()).collect();
        if !owing.is_empty() && sim.elapsed() <= until {
            continue;
        }
        let states: Vec<_> = sites.iter().map(|site| state(site)).collect();
        let is_alike = states.windows(2).all(|two| two[0] == two[1]);
        if is_alike && owing.is_empty() {
            return Ok(());
        }
        if sim.elapsed() > until {
            let held: Vec<_> = sites.iter().zip(&states).map(|(s, v)| format!("{} {}", s.name, v.len())).collect();
            let word = if is_alike { "owes" } else { "differs" };
            let first = difference(sites, &states);
            return Err(format!("after {CONVERGE_MAX:?} in the calm it {word}: {owing:#?}, versions {held:?}{first}"));
        }
    }
}

/// The first version that differs, as each site holds it.
fn difference(sites: &[Arc<Site>], states: &[BTreeMap<(String, VersionId), u64>]) -> String {
    let mut all = states.iter().flat_map(BTreeMap::keys);
    let is_unlike = |at: &&(String, VersionId)| states.windows(2).any(|two| two[0].get(*at) != two[1].get(*at));
    let Some(at) = all.find(is_unlike) else { return String::new() };
    let held = |site: &Arc<Site>| format!("\n{} holds {:?}", site.name, site.store.versions().get(at));
    sites.iter().map(held).collect()
}

/// Checks what must hold once all sites hold the same.
fn judge(sites: &[Arc<Site>], log: &Log) -> Result<(), String> {
    for site in sites {
        let held = site.store.versions();
        for change in sites.iter().flat_map(|s| s.acked()) {
            let found = held.get(&(change.key.clone(), change.id));
            let is_gone = |v: &&Version| change.purges.is_empty() && v.purged().is_some();
            let is_there = found.is_some_and(|v| is_gone(&v) || !merge::join(&mut v.clone(), &change).changed);
            if !is_there {
                return Err(format!("{} does not hold {}/{}, which was acked", site.name, change.key, change.id));
            }
        }
        let (without, wrong) = site.store.unsound();
        if !without.is_empty() || wrong > 0 {
            return Err(format!("{}: {wrong} bodies were wrong, without bytes: {without:?}", site.name));
        }
        // Any handshake may fail on a broken connection; honest sites never refuse each other for another reason.
        let refused = Refusal::ALL.iter().filter(|why| !matches!(why, Refusal::Handshake | Refusal::Certificate));
        let refused: Vec<_> = refused.filter(|why| site.launcher.counters.refused(**why) > 0).collect();
        if !refused.is_empty() {
            return Err(format!("{} refused {refused:?}", site.name));
        }
    }
    match log.violations().as_slice() {
        [] => Ok(()),
        wrong => Err(format!("said between honest sites:\n{}", wrong.join("\n"))),
    }
}
