//! A site that was cut off does not keep an expiry that its peer had cancelled. `cancelled_expiry.py` has the scenarios, because
//! their sites run on a clock that a preloaded library moves.
use crate::harness::{self, ISTHMUS};
use std::process::Command;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/site_replication/cancelled_expiry.py");

fn run(scenario: &str, replication: &str) {
    let output =
        Command::new("python3").args(["-B", SCRIPT, ISTHMUS, scenario, replication]).output().expect("run Python");
    assert!(output.status.success(), "{}", harness::text(&output));
}

#[test]
#[ignore = "slow"]
fn a_member_expires_nothing_until_it_has_heard_or_removed_its_peer() {
    run("outage", "site");
}

#[test]
#[ignore = "slow"]
fn nor_does_a_site_with_written_rules() {
    run("outage", "rules");
}

#[test]
#[ignore = "slow"]
fn nor_does_a_site_that_has_the_expiry_rules_only_as_restrictions() {
    run("outage", "restrictions");
}

#[test]
#[ignore = "slow"]
fn a_repair_takes_back_the_markers_of_a_site_that_did_not_wait() {
    run("repair", "rules");
}
