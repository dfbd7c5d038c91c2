//! Runs the simulation of conditional writes and synchronous replication with many seeds, and checks that it finds each
//! injected bug.
use crate::wire::{RunSeed, all, seeds_or};
use test_simulation::wire::ground::Ground;
use test_simulation::wire::{Options, coordination};

/// Runs `seeds` seeds, or as many as `WIRE_SEEDS` says. Checks that each event happened at least so often in all of them
/// together, because runs without them prove nothing.
fn run(what: &str, seeds: u64, one: RunSeed, minimums: &[(&str, u64)]) {
    let reports = all(what, seeds_or(seeds), one);
    for (event, minimum) in minimums.iter().filter(|_| reports.len() as u64 >= seeds) {
        let times: u64 = reports.iter().filter_map(|report| report.happened.get(event)).sum();
        assert!(times >= *minimum, "{event}: {times} times, expected at least {minimum}");
    }
}

#[test]
#[ignore = "slow"]
fn the_first_seed_of_each_kind_passes() {
    all("handovers", 1, coordination::handovers);
    all("synchronous", 1, coordination::synchronous);
    all("takeover", 1, coordination::takeover);
}

#[test]
#[ignore = "release: many seeds"]
fn conditional_writes_are_linearizable_under_faults_and_handovers() {
    let minimums = [
        ("local win", 20),
        ("forwarded win", 10),
        ("refusal", 10),
        ("unknown outcome", 3),
        ("handover by command", 1),
        ("handover by resources", 1),
        ("partition", 1),
        ("one-way partition", 1),
        ("crash", 1),
    ];
    run("handovers", 3, coordination::handovers, &minimums);
}

#[test]
#[ignore = "release: many seeds"]
fn conditional_writes_are_linearizable_while_the_role_follows_the_clients() {
    run("automatic", 3, coordination::automatic, &[("local win", 20), ("forwarded win", 10)]);
}

#[test]
#[ignore = "release: many seeds"]
fn synchronous_writes_are_at_enough_peers_when_acknowledged() {
    let minimums = [
        ("synchronous object", 20),
        ("synchronous delete marker", 5),
        ("synchronous purge", 5),
        ("synchronous tags", 5),
        ("synchronous conditional write", 20),
        ("heal", 1),
    ];
    run("synchronous", 3, coordination::synchronous, &minimums);
}

#[test]
#[ignore = "release: many seeds"]
fn a_forced_takeover_keeps_acknowledged_writes_and_fences_the_old_site() {
    // Five seeds lose the old site in each of the five ways.
    run("takeover", 5, coordination::takeover, &[("forced takeover", 5), ("win without the old site", 5)]);
}

/// In these seeds a forwarded write is stalled, and reaches the old site after the new one has acknowledged later writes.
#[test]
#[ignore = "slow"]
fn a_forwarded_write_that_arrives_after_a_takeover_replaces_nothing() {
    let ground = Ground::new().expect("certificates and documents");
    for seed in [0x31e_001d, 0x31e_004f] {
        coordination::takeover(&ground, &Options::of(seed)).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

#[cfg(debug_assertions)]
mod finds {
    use crate::wire::{FIRST, RunSeed};
    use storage_object::coordination::planted::{Planted, plant};
    use test_simulation::wire::ground::Ground;
    use test_simulation::wire::{Options, coordination};

    /// The seeds within which a bug must be found. The first one usually finds it.
    const SEEDS: u64 = 20;

    /// Runs seeds with a bug until one fails with `symptom` in its message.
    fn found(bug: Planted, one: RunSeed, symptom: &str) {
        let ground = Ground::new().expect("certificates and documents");
        plant(Some(bug));
        let failures = (FIRST..FIRST + SEEDS).filter_map(|seed| one(&ground, &Options::of(seed)).err());
        let mut messages = failures.filter_map(|failure| failure.to_string().lines().next().map(str::to_owned));
        let message = messages.find(|message| message.contains(symptom));
        plant(None);
        println!("{bug:?}: {}", message.unwrap_or_else(|| panic!("{bug:?} was not found within {SEEDS} seeds")));
    }

    #[test]
    #[ignore = "slow"]
    fn a_site_that_decides_locally() {
        found(Planted::DecidesLocally, coordination::handovers, "not linearizable");
    }

    #[test]
    #[ignore = "slow"]
    fn a_start_before_the_drain() {
        found(Planted::StartsBeforeDrain, coordination::handovers, "not linearizable");
    }

    #[test]
    #[ignore = "slow"]
    fn a_site_that_ignores_a_newer_term() {
        found(Planted::IgnoresNewerTerm, coordination::takeover, "no progress");
    }

    #[test]
    #[ignore = "slow"]
    fn a_loser_that_does_not_wait() {
        found(Planted::LoserDoesNotWait, coordination::handovers, "a loser cannot read");
    }

    #[test]
    #[ignore = "slow"]
    fn an_acknowledgement_without_a_receipt() {
        found(Planted::AcknowledgesWithoutReceipt, coordination::synchronous, "a synchronous write");
    }
}
