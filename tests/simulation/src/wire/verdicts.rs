//! Tests that replicators never report a version as replicated unless the peer has it.
//!
//! Real replicators run under the faults of `storm.rs` and `verdicts/faults.rs`. At random moments, `verdicts/probe.rs`
//! asks each of them for the verdicts of `lag`, `explain`, `verify` and the Ready condition, using the code that the CLI
//! and the controller use. `verdicts/oracle.rs` compares each positive verdict with the contents of the peer's store.
mod faults;
mod oracle;
mod probe;

use super::ground::{Ground, SITES};
use super::log::Log;
use super::net::WorldClock;
use super::rng::Rng;
use super::site::Site;
use super::storm::Storm;
use super::{Failure, Options, Report, locked, network, real_now, set_up, settings, step};
use faults::Faults;
use oracle::Oracle;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage_core::clock::Clock;

/// The verdicts do not depend on the size of objects, and small ones make a run cheaper.
const OBJECT_BYTES_MAX: u64 = 1_000;

/// Runs one seed. The report's `happened` counts the faults, and the positive and negative verdicts of each kind.
///
/// # Errors
/// The first verdict that claimed more than the peer had.
pub fn run(ground: &Ground, options: &Options) -> Result<Report, Failure> {
    set_up(options);
    let log = Log::default();
    let _listening = log.listen();
    let fail = |what: String| Failure { options: *options, test: "wire_verdicts_replay", what, log: log.last() };
    let mut rng = Rng::new(options.seed);
    let began = real_now();
    let clock: Arc<dyn Clock> = Arc::new(WorldClock { began });
    let count = 2 + rng.range(0, 2) as usize;
    let mut sim = network(&mut rng, began, 256);
    let site = |name| Site::new(ground, count, name, clock.clone(), settings(&mut rng), Rng::new(rng.bits()));
    let sites: Vec<_> = SITES[..count].iter().copied().map(site).collect();
    let lasts_ms = options.storm.as_millis() as u64;
    // Network faults make most verdicts negative, which hides the effect of the other faults. Half of the seeds have none.
    let storm_ms = if options.seed.is_multiple_of(2) { lasts_ms } else { 0 };
    let mut storm = Storm::of(Rng::new(rng.bits()), count, storm_ms);
    let mut faults = Faults::plan(Rng::new(rng.bits()), &sites, lasts_ms);
    let mut oracles = Vec::new();
    for (index, site) in sites.iter().enumerate() {
        site.object_bytes_max.store(OBJECT_BYTES_MAX, Ordering::Relaxed);
        let peers = sites.iter().filter(|other| other.name != site.name).cloned().collect();
        let oracle = Arc::new(Oracle::new(site.clone(), peers, began + faults.widened_at(index)));
        oracles.push(oracle.clone());
        let seed = rng.bits();
        sim.host(site.name, move || {
            let oracle = oracle.clone();
            async move {
                tokio::select! {
                    biased;
                    ended = oracle.site.clone().live() => ended,
                    () = probe::run(&oracle, seed) => unreachable!("the probes run forever"),
                }
            }
        });
    }
    while sim.elapsed() < options.storm {
        storm.pass(&mut sim, &sites);
        faults.pass(&mut sim, &sites);
        step(&mut sim).map_err(&fail)?;
        if let Some(violation) = oracles.iter().find_map(|oracle| locked(&oracle.violation).take()) {
            return Err(fail(violation));
        }
    }
    let mut happened = storm.happened;
    happened.extend(faults.happened);
    for (verdict, times) in oracles.iter().flat_map(|oracle| locked(&oracle.verdicts).clone()) {
        *happened.entry(verdict).or_default() += times;
    }
    let acked = sites.iter().map(|site| locked(&site.acked).len() as u64).sum();
    Ok(Report { acked, simulated: sim.elapsed(), happened, ..Report::default() })
}
