//! A seeded, deterministic simulation of sites, links and a faulty network, with a simulated clock.
//!
//! A run uses the production code for links, backfills, comparisons, grants and version merging, with in-memory stores
//! and a simulated journal and network. `sim/fault.rs` lists the faults, `sim/operation.rs` plans them, and
//! `sim/check.rs` checks invariants along the way. At the end all faults are removed, and an oracle checks every site
//! against the acknowledged writes. The seed determines the whole run: there are no real clocks, threads or sockets.
mod away;
mod check;
mod client;
pub mod fault;
mod network;
mod nulls;
mod operation;
mod options;
pub(crate) mod oracle;
pub mod ordered;
pub(crate) mod rng;
mod shrink;
mod site;
mod survey;
mod trace;
mod world;

pub use isthmus_link::planted::Planted;
pub use operation::Operation;
pub use options::{Options, Topology};
pub use shrink::shrink;

use fault::Faults;
use world::World;

/// A bug switched on for a run, to prove that the simulation finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A bug planted in the real code.
    Real(Planted),
    /// The receiver acks before its store has the version.
    AckBeforeCommit,
    /// The receiver orders versions by arrival.
    OrderByArrival,
    /// The journal stores a record's checkpoint without its rows.
    CheckpointWithoutRows,
    /// Rows are not loaded after a restart.
    RowsForgottenAtStart,
    /// The receiver accepts frames under an old epoch.
    OldOwnerPushes,
}

/// The statistics of a run in which every property held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub trace_hash: u64,
    /// How often a site learnt something from another one.
    pub applied: u64,
    pub changes: u64,
    pub conflicts: u64,
    /// How often a broken link connected again.
    pub heals: u64,
    pub rows: u64,
    pub events: u64,
    pub simulated_ms: u64,
    pub faults: Faults,
}

/// A property that did not hold, and everything needed to reproduce it.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{property}\n{options:#?}\nthe operations:\n{}\nthe last events:\n{trace}\nSEED={:#x} cargo test --workspace --test simulation sim_replay -- --ignored --nocapture", listed(.operations), .options.seed)]
pub struct Failure {
    pub property: String,
    pub options: Box<Options>,
    pub operations: Vec<Operation>,
    pub trace: String,
}

fn listed(operations: &[Operation]) -> String {
    operations.iter().map(|o| format!("{:>8} ms  {:?}\n", o.at, o.what)).collect()
}

/// Runs one simulation to its end.
///
/// # Errors
/// [`Failure`]: the first property that did not hold.
pub fn run(options: &Options) -> Result<Report, Failure> {
    run_with(options, &operation::plan(options))
}

/// The same, with only these operations.
///
/// # Errors
/// As [`run`].
pub fn run_with(options: &Options, operations: &[Operation]) -> Result<Report, Failure> {
    #[cfg(debug_assertions)]
    isthmus_link::planted::plant(match options.bug {
        Some(Bug::Real(bug)) => Some(bug),
        _ => None,
    });
    let mut world = World::new(options.clone(), operations);
    world.run().map_err(|property| Failure {
        property,
        options: Box::new(options.clone()),
        operations: operations.to_vec(),
        trace: world.trace.to_string(),
    })
}
