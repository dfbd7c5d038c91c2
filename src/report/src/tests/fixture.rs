//! Reports of stores in various states, for the tests of this crate and of those that show reports.
use crate::{
    DrainReport, DriveReport, HealingReport, PoolReport, RedundancyReport, SetReport, SiteReport, StoreReport,
};
use storage_protocol::pools::PoolState::{self, Active, Draining};

/// Builds the drives of a set. Each letter is a drive: `.` in sync, `x` offline, `r` rebuilding, `c` catching up, `?` being
/// checked, `s` slow, `f` full and `n` nearly full.
fn drives_of(letters: &str, first_drive: u32) -> Vec<DriveReport> {
    let drive = |(drive, letter)| {
        let stages = [('r', "filled"), ('c', "catching up"), ('?', "compared")];
        let stage = stages.iter().find(|(known, _)| *known == letter);
        DriveReport {
            drive,
            offline: matches!(letter, 'x' | 'r').then(|| "/mnt/disk is gone".into()),
            healing: stage.map(|(_, stage)| HealingReport { stage: (*stage).into(), ..HealingReport::default() }),
            slow: (letter == 's').then(|| "requests take 0.3 s".into()),
            free_bytes: match letter {
                'f' => 500 << 20,
                'n' => 520 << 20,
                _ => 1 << 39,
            },
            total_bytes: 1 << 40,
        }
    };
    (first_drive..).zip(letters.chars()).map(drive).collect()
}

/// Builds the report of a store with one set, whose parity is half of its drives. The letters are those of `drives_of`.
pub fn store(drives: &str, tolerated_failures: Option<u32>) -> StoreReport {
    let parity = drives.len() as u32 / 2;
    StoreReport {
        write_quorum: parity + 1,
        redundancy: RedundancyReport { tolerated_failures, parity, ..RedundancyReport::default() },
        ..pooled(&[(Active, drives)])
    }
}

/// Builds the report of a store whose drives are in sync, but which has lost versions.
pub fn with_lost_versions(drives: &str, lost_versions: u64) -> StoreReport {
    let mut store = store(drives, Some(0));
    store.redundancy.lost_versions = lost_versions;
    store
}

pub fn site(store: StoreReport) -> SiteReport {
    SiteReport { site: "fra".into(), store: Some(store), ..SiteReport::default() }
}

/// Builds the report of a store from its pools. Each word is a set, with the letters of `drives_of`.
pub fn pooled(pools: &[(PoolState, &str)]) -> StoreReport {
    let redundancy = RedundancyReport { tolerated_failures: Some(2), parity: 2, ..RedundancyReport::default() };
    let mut report = StoreReport { write_quorum: 3, redundancy, ..StoreReport::default() };
    for (id, &(state, words)) in (1_u8..).zip(pools) {
        let mut sets = Vec::new();
        for (index, letters) in (0_u8..).zip(words.split_whitespace()) {
            let drives = letters.len() as u32;
            let first_drive = u32::from(index) * drives + if id == 1 { 0 } else { 1000 * u32::from(id) };
            let own = drives_of(letters, first_drive);
            let online_drives = own.iter().filter(|drive| drive.offline.is_none()).count() as u32;
            sets.push(SetReport {
                index,
                first_drive,
                drives,
                online_drives,
                parity: drives / 2,
                write_quorum: drives / 2 + 1,
                tolerated_failures: online_drives.checked_sub(drives / 2),
                usable_bytes: 1 << 40,
                free_bytes: own[0].free_bytes,
            });
            if state.holds_data() {
                report.drives.extend(own);
            }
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
