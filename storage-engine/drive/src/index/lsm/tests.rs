//! Tests of the LSM tree. Memtables and SSTables are tiny here, so that a few hundred rows produce many runs and
//! multi-step compactions.
use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use std::assert_matches;
use std::collections::BTreeMap;
use storage_test_support::memory::{Loss, MemoryDisk, MemoryTable};
use uuid::Uuid;

const TINY: Sizes = Sizes { layer_bytes: 3_000, file_bytes: 400 };

fn open(disk: &Arc<MemoryDisk>) -> Result<LsmTree, Error> {
    LsmTree::with_sizes(disk.clone(), TINY, 3)
}

/// Names of rows with a stem of their own, with one that four share, and without one.
fn name(n: u8) -> Vec<u8> {
    match n {
        0..64 => rows::dropped_from(n.into()),
        64..192 => vec![b'k', n / 16, n % 16],
        192.. => [&rows::shard(Uuid::from_u128((n / 4).into()))[..], &[n % 4]].concat(),
    }
}

fn all(table: &dyn RowTable) -> BTreeMap<Vec<u8>, Vec<u8>> {
    table.range(&[], &[0xff], usize::MAX).unwrap().into_iter().collect()
}

fn batches(most: usize) -> impl Strategy<Value = Vec<RowChanges>> {
    let value = (any::<u8>(), 0..40usize).prop_map(|(byte, len)| vec![byte; len]);
    vec(vec((any::<u8>().prop_map(name), prop::option::weighted(0.7, value)), 1..12), 1..most)
}

/// Keys in order, each with a value of this length.
fn keys(numbers: std::ops::Range<u32>, len: Option<usize>) -> RowChanges {
    let value = |n: u32| len.map(|len| n.to_le_bytes().into_iter().cycle().take(len).collect());
    numbers.map(|n| (format!("k{n:08}").into_bytes(), value(n))).collect()
}

/// Waits until the writer has merged the runs into so few.
fn merged_into(lsm: &LsmTree, runs: usize) {
    let (mut state, begun) = (lsm.shared.state.lock(), std::time::Instant::now());
    while state.runs.len() > runs {
        assert!(begun.elapsed() < Duration::from_mins(1), "{} runs stay", state.runs.len());
        state = lsm.shared.wait(state, true);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    #[test]
    fn the_tree_reads_like_one_map(batches in batches(120), reads in vec((any::<u8>(), any::<u8>(), 1usize..9), 1..12)) {
        let disk = Arc::new(MemoryDisk::default());
        let (mut lsm, tree) = (open(&disk).unwrap(), MemoryTable::default());
        for (at, rows) in batches.into_iter().enumerate() {
            lsm.commit(rows.clone()).unwrap();
            tree.commit(rows).unwrap();
            if at % 25 == 24 {
                lsm.save().unwrap();
                lsm.close();
                lsm = open(&disk).unwrap();
            }
            let (from, to, most) = reads[at % reads.len()];
            let (stem, from, to) = (name(from | 192)[..17].to_vec(), name(from), name(to));
            for (from, to) in [(&from, &to), (&stem, &rows::after_prefix(&stem))] {
                prop_assert_eq!(lsm.range(from, to, most).unwrap(), tree.range(from, to, most).unwrap());
            }
            prop_assert_eq!(lsm.get(&from).unwrap(), tree.get(&from).unwrap());
            let names: Vec<_> = (0..=255).rev().step_by(most).map(name).chain([from, to]).collect();
            prop_assert_eq!(lsm.get_many(&names).unwrap(), tree.get_many(&names).unwrap());
        }
        prop_assert_eq!(all(&lsm), all(&tree));
        prop_assert!((0..=255).all(|n| lsm.get(&name(n)).unwrap() == tree.get(&name(n)).unwrap()));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, ..ProptestConfig::default() })]
    /// The power is cut after every step, also amid merges.
    #[test]
    fn a_power_cut_leaves_whole_batches_and_all_that_were_saved(batches in batches(60)) {
        let disk = Arc::new(MemoryDisk::recording());
        let (lsm, tree) = (open(&disk).unwrap(), MemoryTable::default());
        // The rows after each batch, and from which step on each is saved.
        let (mut states, mut saved) = (Vec::new(), Vec::new());
        for (at, mut rows) in batches.into_iter().enumerate() {
            rows.push((rows::APPLIED.to_vec(), Some(vec![at as u8])));
            lsm.commit(rows.clone()).unwrap();
            tree.commit(rows).unwrap();
            states.push(all(&tree));
            if at % 7 == 0 {
                lsm.save().unwrap();
                prop_assert_eq!(lsm.get_saved(rows::APPLIED).unwrap(), Some(vec![at as u8]));
                saved.push((disk.steps().len(), at));
            }
        }
        lsm.close();
        let steps = disk.steps();
        for cut in saved[0].0..=steps.len() {
            for loss in [Loss::All, Loss::None, Loss::Torn { sector_bytes: 16, seed: cut as u64 }] {
                let found = all(&open(&Arc::new(MemoryDisk::after(&steps[..cut], loss))).unwrap());
                let at = usize::from(found[rows::APPLIED][0]);
                prop_assert!(saved.iter().all(|(step, batch)| cut < *step || at >= *batch), "cut {}", cut);
                prop_assert_eq!(&found, &states[at], "cut {}", cut);
            }
        }
    }
}

#[test]
fn files_with_many_pages_are_read_and_go_when_their_rows_do() {
    let disk = Arc::new(MemoryDisk::default());
    let lsm = LsmTree::with_sizes(disk.clone(), Sizes { layer_bytes: 1 << 20, file_bytes: 1 << 20 }, 0).unwrap();
    let write = |len| {
        (0..40).for_each(|n| lsm.commit(keys(n * 1_000..(n + 1) * 1_000, len)).unwrap());
        lsm.save().unwrap();
    };
    write(Some(100));
    let expected = keys(0..40_000, Some(100));
    assert!(expected.iter().all(|(name, value)| lsm.get(name).unwrap() == *value));
    let (names, values): (Vec<_>, Vec<_>) = expected.iter().step_by(7).cloned().unzip();
    assert!(lsm.get_many(&names).unwrap() == values);
    assert!(all(&lsm).into_iter().map(|(name, value)| (name, Some(value))).eq(expected));
    write(None);
    assert!(all(&lsm).is_empty());
    merged_into(&lsm, 0);
    lsm.close();
    assert!(disk.used() < 100, "{:?}", disk.list(FOLDER));
}

#[test]
fn a_batched_lookup_does_not_find_rows_that_a_merge_has_moved_out_of_a_run() {
    let lsm = open(&Arc::default()).unwrap();
    lsm.commit(keys(0..4, Some(1))).and_then(|()| lsm.save()).unwrap();
    let names: Vec<_> = keys(0..5, None).into_iter().map(|(name, _)| name).collect();
    let mut run = lsm.shared.state.lock().runs[0].clone();
    run.cut(&names[2]);
    let wanted: Vec<_> = names.iter().enumerate().map(|(at, name)| Wanted::new(at, name)).collect();
    let mut values = vec![None; 5];
    let absent = run.get_many(&lsm.files, &wanted, &mut values).unwrap();
    assert_eq!(values, [None, None, Some(vec![2]), Some(vec![3]), None]);
    assert!(absent.iter().map(|row| row.at).eq([0, 1, 4]));
}

#[test]
fn a_reader_that_may_not_wait_is_told_so_and_harms_nothing() {
    let disk = Arc::new(MemoryDisk::default());
    let lsm = open(&disk).unwrap();
    lsm.commit(keys(0..3, Some(4))).and_then(|()| lsm.save()).unwrap();
    lsm.commit(keys(3..4, Some(4))).unwrap();
    disk.set_cold(true);
    let cached = lsm.cached().unwrap();
    assert_matches!(cached.get(b"k00000001"), Err(Error::Uncached));
    assert_matches!(cached.range(b"k", b"l", 9), Err(Error::Uncached));
    assert_eq!(cached.get(b"k00000003").unwrap(), Some(vec![3, 0, 0, 0]), "it is in the memtable");
    assert_eq!(lsm.get(b"k00000001").unwrap(), Some(vec![1, 0, 0, 0]));
    assert_eq!(all(&*cached).len(), 4, "both share what was read");
    drop(cached);
    lsm.commit(keys(4..5, Some(4))).and_then(|()| lsm.save()).unwrap();
}

#[test]
fn a_checkpoint_that_cannot_begin_says_so() {
    let disk = Arc::new(MemoryDisk::default());
    let lsm = open(&disk).unwrap();
    disk.set_free(Some(0));
    lsm.commit(keys(0..1, Some(4))).unwrap();
    assert_eq!((lsm.save_soon(), lsm.save_soon()), (true, false));
}

#[test]
fn a_flipped_bit_is_an_error_and_the_index_does_not_open_again() {
    let disk = Arc::new(MemoryDisk::default());
    let lsm = open(&disk).unwrap();
    lsm.commit(keys(0..3, Some(9))).unwrap();
    lsm.save().unwrap();
    lsm.close();
    for file in disk.list(FOLDER).unwrap().iter().map(|file| format!("{FOLDER}/{file}")) {
        for offset in 0..disk.len(&file).unwrap().unwrap() {
            let damaged = Arc::new(disk.power_cut(Loss::None));
            damaged.flip(&file, offset);
            if let Ok(lsm) = open(&damaged) {
                assert_matches!(lsm.get(b"k00000001"), Err(Error::Damaged(_)), "{file} at {offset}");
                assert!(lsm.commit(Vec::new()).is_err());
            }
            assert!(open(&damaged).is_err(), "{file} at {offset}");
        }
    }
}

#[test]
fn a_merge_that_finds_the_disk_full_waits_and_loses_nothing() {
    let disk = Arc::new(MemoryDisk::default());
    let lsm = LsmTree::with_sizes(disk.clone(), SIZES, 7).unwrap();
    let write = |numbers| lsm.commit(keys(numbers, Some(100))).and_then(|()| lsm.save()).unwrap();
    write(0..1_000);
    // Room for small memtables, but not for a copy of the first.
    disk.set_free(Some(90_000));
    (0..6).for_each(|n| write(n * 100..n * 100 + 100));
    assert_eq!((all(&lsm).len(), lsm.shared.state.lock().runs.len() > 1), (1_000, true));
    disk.set_free(None);
    write(1_000..2_000);
    merged_into(&lsm, 1);
    assert_eq!(all(&lsm).len(), 2_000);
}

#[test]
fn a_disk_without_room_takes_rows_and_saves_them_once_it_has_some() {
    // Room for nothing, and for the file of a memtable but not for its manifest.
    let probe = Arc::new(MemoryDisk::default());
    let lsm = open(&probe).unwrap();
    lsm.commit(keys(0..3, Some(9))).and_then(|()| lsm.save()).unwrap();
    for free in [0, probe.used() - 1] {
        let disk = Arc::new(MemoryDisk::default());
        let lsm = open(&disk).unwrap();
        disk.set_free(Some(free));
        lsm.commit(keys(0..3, Some(9))).unwrap();
        assert_matches!(lsm.save(), Err(Error::Full));
        (3..60).for_each(|n| lsm.commit(keys(n..n + 1, Some(9))).unwrap());
        disk.set_free(None);
        let mut state = lsm.shared.state.lock();
        while state.is_full {
            state = lsm.shared.wait(state, true);
        }
        drop(state);
        lsm.save().unwrap();
        lsm.close();
        assert_eq!(all(&open(&disk).unwrap()).len(), 60);
    }
}
