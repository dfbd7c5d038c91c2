//! Tests the verdict on a store with several pools and sets.
use super::*;
use crate::report::redundancy::tests::{site, store};
use PoolState::{Active, Drained, Draining};

/// Builds the report of a store from its pools. Each word is a set, with the letters of [`store`].
pub(crate) fn pooled(pools: &[(PoolState, &str)]) -> StoreReport {
    let mut report = StoreReport { drives: Vec::new(), ..store("....", Some(2)) };
    for (id, &(state, words)) in (1_u8..).zip(pools) {
        let mut sets = Vec::new();
        for (index, letters) in (0_u8..).zip(words.split_whitespace()) {
            let own = store(letters, None);
            let drives = letters.len() as u32;
            let first_drive = u32::from(index) * drives + if id == 1 { 0 } else { 1000 * u32::from(id) };
            sets.push(SetReport {
                index,
                first_drive,
                drives,
                online_drives: own.online() as u32,
                parity: drives / 2,
                write_quorum: own.write_quorum,
                tolerated_failures: (own.online() as u32).checked_sub(drives / 2),
                usable_bytes: 1 << 40,
                free_bytes: own.drives[0].free_bytes,
            });
            let numbered = own.drives.into_iter().map(|d| DriveReport { drive: first_drive + d.drive, ..d });
            report.drives.extend(numbered.filter(|_| state.holds_data()));
        }
        let sum = |of: fn(&SetReport) -> u64| sets.iter().map(of).reduce(|a, b| a + b).filter(|_| state.holds_data());
        let (usable_bytes, free_bytes) = (sum(|set| set.usable_bytes), sum(|set| set.free_bytes));
        let drain = (state == Draining).then_some(DrainReport {
            total_versions: 40,
            total_bytes: 4 << 30,
            versions_left: 5,
            bytes_left: 1 << 30,
            seconds_left: Some(90),
            waiting_for: None,
        });
        report.pools.push(PoolReport { id, state, sets, usable_bytes, free_bytes, drain });
    }
    report
}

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
        let words: Vec<_> = site(pooled(&pools)).reasons().iter().map(|reason| reason.word).collect();
        assert_eq!(words.join(" "), expected, "{pools:?}");
    }
}

#[test]
fn a_message_names_the_set_only_if_there_are_several() {
    let message = |pools: &[(PoolState, &str)]| pooled(pools).shortages().remove(0).1;
    assert_eq!(message(&[(Active, "xx..")]), store("xx..", None).shortages()[0].1);
    assert!(message(&[(Active, "...."), (Active, "xx..")]).starts_with("the store is read-only in pool 2: 2 of 4"));
    assert!(message(&[(Active, ".... xxx.")]).contains("unavailable: 1 of 4 drives in set 1 of pool 1 are online"));
}
