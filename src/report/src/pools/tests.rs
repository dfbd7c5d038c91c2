//! Tests the verdict on a store with several pools and sets.
use super::*;
use crate::fixture::{pooled, site};
use PoolState::{Active, Drained, Draining};

#[test]
fn quorum_is_judged_for_each_set_and_space_for_the_active_pools_together() {
    for (pools, expected) in [
        ([(Active, "...."), (Active, "........ ........")], ""),
        ([(Active, "x..."), (Active, "xxx..... xxx.....")], "DriveOffline"),
        ([(Active, "xx.."), (Active, "........ ........")], "WritesRefused DriveOffline"),
        ([(Draining, "xx.."), (Active, "....")], "WritesRefused DriveOffline"),
        ([(Drained, "xxxx"), (Active, "....")], ""),
        ([(Active, "ffff"), (Active, "....")], ""),
        ([(Draining, "ffff"), (Active, "....")], ""),
        ([(Active, "...f"), (Active, "....")], "DriveFull"),
        ([(Active, "ffff"), (Active, "nnnn")], "DriveFull"),
        ([(Active, "ffff"), (Active, ".... ffff")], "WritesRefused DriveFull"),
        ([(Active, "ffff"), (Draining, "....")], "WritesRefused DriveFull"),
    ] {
        let words: Vec<_> = site(pooled(&pools)).findings().iter().map(|finding| finding.code.word()).collect();
        assert_eq!(words.join(" "), expected, "{pools:?}");
    }
}

#[test]
fn a_message_names_the_set_only_if_there_are_several() {
    let message = |pools: &[(PoolState, &str)]| pooled(pools).shortages().remove(0).1;
    assert!(message(&[(Active, "xx..")]).starts_with("the store is read-only: 2 of 4"));
    assert!(message(&[(Active, "...."), (Active, "xx..")]).starts_with("the store is read-only in pool 2: 2 of 4"));
    assert!(message(&[(Active, ".... xxx.")]).contains("unavailable: 1 of 4 drives in set 1 of pool 1 are online"));
}
