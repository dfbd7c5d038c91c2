//! Runs the network simulation, with real replicators, frames and TLS, with many seeds. Every acknowledged change must
//! reach every site, despite the faults.
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use test_simulation::wire::ground::Ground;
use test_simulation::wire::{Failure, Options, Report, coordination, line, run, run_pooled, verdicts};

/// How many seeds of each kind the suite runs (the variable `WIRE_SEEDS` changes it): both kinds take under a minute
/// on two cores.
const SEEDS: u64 = 20;
pub const FIRST: u64 = 0x31e_0000;

pub type RunSeed = fn(&Ground, &Options) -> Result<Report, Failure>;

fn seeds() -> u64 {
    seeds_or(SEEDS)
}

/// The number of seeds that `WIRE_SEEDS` asks for, or else `default`.
pub fn seeds_or(default: u64) -> u64 {
    std::env::var("WIRE_SEEDS").ok().map_or(default, |seeds| seeds.parse().expect("WIRE_SEEDS is a number"))
}

/// Runs all seeds, on one thread per core; prints their sums.
pub fn all(what: &str, seeds: u64, one: RunSeed) -> Vec<Report> {
    let ground = Ground::new().expect("certificates and documents");
    let (next, began) = (AtomicU64::new(0), Instant::now());
    let work = || {
        let mut reports = Vec::new();
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            if at >= seeds {
                return reports;
            }
            reports.push(one(&ground, &Options::of(FIRST + at)).unwrap_or_else(|failure| panic!("{failure}")));
        }
    };
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    let reports: Vec<Report> = std::thread::scope(|scope| {
        let started: Vec<_> = (0..workers).map(|_| scope.spawn(work)).collect();
        started.into_iter().flat_map(|w| w.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    });
    let sum = |of: fn(&Report) -> u64| reports.iter().map(of).sum::<u64>();
    let simulated: Duration = reports.iter().map(|r| r.simulated).sum();
    let mut happened: BTreeMap<&str, u64> = BTreeMap::new();
    for (name, times) in reports.iter().flat_map(|r| &r.happened) {
        *happened.entry(name).or_default() += times;
    }
    println!(
        "{what}: {seeds} seeds, {} simulated s in {} s; {} acked, {} versions heard, {} connections, {} broken; {happened:?}",
        simulated.as_secs(),
        began.elapsed().as_secs(),
        sum(|r| r.acked),
        sum(|r| r.received),
        sum(|r| r.connections),
        sum(|r| r.broken),
    );
    reports
}

#[test]
fn the_first_seed_of_each_kind_passes() {
    all("sites", 1, run);
    all("lines", 1, line::run);
}

#[test]
#[ignore = "release: many seeds"]
fn a_few_seeds_of_each_kind_pass() {
    all("sites", 4, run);
    all("lines", 4, line::run);
}

#[test]
#[ignore = "slow"]
fn pools_lose_nothing_when_single_connections_stall_or_break() {
    for reports in [all("pooled sites", seeds_or(3), run_pooled), all("pooled lines", seeds_or(3), line::run_pooled)] {
        assert!(reports.iter().any(|report| report.happened.contains_key("pool opened") && report.broken > 0));
    }
}

#[test]
#[ignore = "release: many seeds"]
fn wire_sites_converge_whatever_the_network_does() {
    let reports = all("sites", seeds(), run);
    let busy = reports.iter().filter(|r| r.received >= 100 && r.connections >= 4).count();
    assert!(busy * 100 >= reports.len() * 80, "only {busy} of {} seeds were busy", reports.len());
    let faults = ["partition", "one-way partition", "stall", "delay", "breaking connections", "crash", "stop"];
    let endings = ["ended by silence", "ended by a break", "ended by a goodbye"];
    all_fired(&reports, &[&faults[..], &endings].concat());
    assert!(reports.iter().any(|r| r.broken > 0) || seeds() < SEEDS, "no connection broke within a frame");
}

#[test]
#[ignore = "release: many seeds"]
fn wire_connections_lose_no_version_and_no_ack() {
    let reports = all("lines", seeds(), line::run);
    all_fired(&reports, &["partition", "acks are lost", "versions are lost", "stall"]);
    assert!(reports.iter().any(|r| r.broken > 0) && reports.iter().any(|r| r.connections > 3), "a tame network");
}

/// Checks that every kind of fault happened, since one that never happens proves nothing. A short run need not have
/// them all.
fn all_fired(reports: &[Report], kinds: &[&str]) {
    let is_missing = |kind: &&&str| !reports.iter().any(|r| r.happened.contains_key(**kind));
    let missing: Vec<_> = kinds.iter().filter(is_missing).collect();
    assert!((reports.len() as u64) < SEEDS || missing.is_empty(), "never fired: {missing:?}");
}

/// Runs one seed again, with the command that a failure printed: `just wire-again`.
fn replay(one: RunSeed) {
    let seed = std::env::var("SEED").expect("SEED names the run to repeat");
    let seed = u64::from_str_radix(seed.trim_start_matches("0x"), 16).expect("SEED is a hexadecimal number");
    let ground = Ground::new().expect("certificates and documents");
    println!("{:#?}", one(&ground, &Options::of(seed)).unwrap_or_else(|failure| panic!("{failure}")));
}

#[test]
#[ignore = "a replay"]
fn wire_replay() {
    replay(run);
}

#[test]
#[ignore = "a replay"]
fn wire_line_replay() {
    replay(line::run);
}

#[test]
#[ignore = "a replay"]
fn wire_pooled_replay() {
    replay(run_pooled);
}

#[test]
#[ignore = "a replay"]
fn wire_line_pooled_replay() {
    replay(line::run_pooled);
}

#[test]
#[ignore = "a replay"]
fn wire_verdicts_replay() {
    replay(verdicts::run);
}

#[test]
#[ignore = "a replay"]
fn wire_handovers_replay() {
    replay(coordination::handovers);
}

#[test]
#[ignore = "a replay"]
fn wire_automatic_replay() {
    replay(coordination::automatic);
}

#[test]
#[ignore = "a replay"]
fn wire_synchronous_replay() {
    replay(coordination::synchronous);
}

#[test]
#[ignore = "a replay"]
fn wire_takeover_replay() {
    replay(coordination::takeover);
}
