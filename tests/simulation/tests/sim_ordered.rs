//! Runs the simulation of commit order with many seeds, and with each bug that it must find.
use test_simulation::sim::Planted;
use test_simulation::sim::ordered::{Bug, run};

const SEEDS: u64 = 200;

#[test]
fn sim_replicas_in_commit_order_show_only_states_of_their_source() {
    let seeds = std::env::var("SIM_SEEDS").map_or(SEEDS, |seeds| seeds.parse().expect("SIM_SEEDS is a number"));
    let checked: u64 =
        (0..seeds).map(|seed| run(seed, None).unwrap_or_else(|error| panic!("seed {seed}: {error}"))).sum();
    assert!(checked >= 30 * seeds, "only {checked} states were checked");
}

#[test]
fn sim_finds_each_way_of_breaking_commit_order() {
    let real = [Planted::CursorPastFailed, Planted::NoRewind, Planted::FloorFromCursor];
    let modelled = [
        Bug::SlotIgnored,
        Bug::StagedCountsAsPublished,
        Bug::HalfBatchShown,
        Bug::RelaySplitsBatch,
        Bug::PresentStateSent,
        Bug::LossUnreported,
        Bug::DisturbanceForgotten,
    ];
    for bug in real.map(Bug::Real).into_iter().filter(|_| storage_drive::planted::IS_COMPILED).chain(modelled) {
        assert!((0..SEEDS).any(|seed| run(seed, Some(bug)).is_err()), "{bug:?} was not found");
    }
}
