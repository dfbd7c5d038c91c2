use super::backoff::Backoff;
use super::known::{Base, Clue, Reason};
use super::resemblance::{BLOCK_BYTES, Index, anchors, ranges};
use super::{Deltas, HELD_BYTES_MAX, names, patch};
use std::ops::Range;
use std::time::Duration;
use storage_model::version::{Hlc, VersionId};
use storage_test_support::{SplitMix, fuzz};
use tokio::time::Instant;

const MIB: usize = 1 << 20;

fn noise(dice: &mut SplitMix, size: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(size + 8);
    while bytes.len() < size {
        bytes.extend_from_slice(&(dice.roll(usize::MAX) as u64).to_le_bytes());
    }
    bytes.truncate(size);
    bytes
}

fn row(dice: &mut SplitMix, number: usize) -> String {
    format!("{number}\t{:016x}\tmetric_{}\t{}\n", dice.roll(usize::MAX), dice.roll(50), dice.roll(usize::MAX))
}

fn sample(index: &mut Index, blocks: Vec<u64>, base: &[u8]) {
    for block in blocks {
        let start = (block * BLOCK_BYTES) as usize;
        index.add(block, &base[start..base.len().min(start + BLOCK_BYTES as usize)]);
    }
}

/// Returns the ranges that the first samples find for a unit that is expected at the start of its base.
fn probe(base: &[u8], unit: &[u8]) -> Vec<Range<u64>> {
    let mut index = Index::default();
    let blocks = index.near(0, unit.len() as u64, base.len() as u64);
    sample(&mut index, blocks, base);
    ranges(&index.matches(&anchors(unit)), unit.len() as u64, base.len() as u64)
}

/// Returns the size of the patch for a unit, after checking that it decodes to the unit.
fn patch_bytes(base: &[u8], unit: &[u8]) -> usize {
    let ranges = probe(base, unit);
    let prefix = Vec::from_iter(ranges.iter().map(|range| &base[range.start as usize..range.end as usize])).concat();
    assert_eq!(patch::prefix_bytes(&ranges), Some(prefix.len()), "{ranges:?}");
    let encoded = patch::encode(&prefix, unit).expect("the patch saves enough");
    assert!(patch::decode(prefix, &encoded, unit.len(), &patch::sha256(unit)).as_deref() == Some(unit));
    encoded.len()
}

#[test]
fn a_patch_costs_little_more_than_the_bytes_that_were_inserted() {
    for seed in 0..40 {
        let dice = &mut SplitMix(seed);
        let size = (128 << 10) + dice.roll(MIB);
        let base = noise(dice, size);
        let mut unit = base.clone();
        let mut inserted_bytes = 0;
        for _ in 0..dice.roll(8) {
            let at = dice.roll(unit.len());
            let end = unit.len().min(at + dice.roll(4000));
            let count = dice.roll(4000);
            inserted_bytes += count;
            unit.splice(at..end, noise(dice, count));
        }
        let sent = patch_bytes(&base, &unit);
        assert!(sent < inserted_bytes + 2000, "seed {seed}: {sent} bytes for {inserted_bytes} new ones");
    }
}

#[test]
fn a_dump_matches_with_other_first_lines_and_a_twentieth_of_its_rows_changed_or_moved() {
    for seed in 0..4 {
        let dice = &mut SplitMix(seed);
        let mut rows = Vec::from_iter((0..30_000).map(|number| row(dice, number)));
        let base = rows.concat();
        for _ in 0..500 {
            let changed = dice.roll(rows.len());
            rows[changed] = row(dice, changed);
            rows.swap(dice.roll(30_000), dice.roll(30_000));
        }
        rows.splice(0..0, (0..300).map(|number| row(dice, number)));
        let sent = patch_bytes(base.as_bytes(), rows.concat().as_bytes());
        assert!(sent < base.len() / 15, "seed {seed}: {sent} of {} bytes", base.len());
    }
}

#[test]
fn new_data_of_the_same_kind_matches_nothing() {
    let dice = &mut SplitMix(1);
    let mut log = || {
        let line =
            |_| format!("{{\"task\":\"extract_{}\",\"message\":\"wrote {} rows\"}}\n", dice.roll(40), dice.roll(9999));
        String::from_iter((0..20_000).map(line)).into_bytes()
    };
    assert!(probe(&log(), &log()).is_empty());
    assert!(probe(&noise(dice, MIB), &noise(dice, MIB)).is_empty());
    assert_eq!(patch::encode(&noise(dice, MIB), &noise(dice, MIB)), None);
}

#[test]
fn a_wide_search_reaches_further_each_time_and_finds_data_that_has_moved() {
    let base = noise(&mut SplitMix(1), 14 * MIB);
    let unit = anchors(&base[9 * MIB + 7..]);
    let mut index = Index::default();
    let mut found = Vec::new();
    for _ in 0..2 {
        let blocks = index.wide(0, base.len() as u64, 2);
        sample(&mut index, blocks, &base);
        found.push(Vec::from_iter(index.matches(&unit).iter().map(|it| (it.in_base - it.in_unit) as usize)));
    }
    assert_eq!(found, [vec![], vec![9 * MIB + 7]]);
    assert!(index.wide(0, base.len() as u64, 2).is_empty());
}

#[test]
fn a_patch_decodes_only_with_its_own_prefix_size_and_hash() {
    let prefix = noise(&mut SplitMix(1), 5000);
    let mut other = prefix.clone();
    other[2500] ^= 1;
    let appended = [prefix.as_slice(), b"more"].concat();
    for (encoded, data) in [(patch::encode(&prefix, &appended).unwrap(), &appended), (patch::SAME.to_vec(), &prefix)] {
        let hash = patch::sha256(data);
        assert_eq!(patch::decode(prefix.clone(), &encoded, data.len(), &hash).as_ref(), Some(data));
        assert_eq!(patch::decode(other.clone(), &encoded, data.len(), &hash), None);
        assert_eq!(patch::decode(prefix.clone(), &encoded, data.len() - 1, &hash), None);
        assert_eq!(patch::decode(prefix.clone(), &encoded, data.len() + 1, &hash), None);
        assert_eq!(patch::decode(prefix.clone(), &encoded, data.len(), &[0; 32]), None);
    }
}

#[test]
fn ranges_that_are_empty_too_many_or_too_large_have_no_prefix() {
    let half = patch::PREFIX_BYTES_MAX / 2;
    assert_eq!(patch::prefix_bytes(&[0..half, 0..half]), Some(2 * half as usize));
    let too_many = Vec::from_iter((0..=patch::RANGES_MAX as u64).map(|start| start..start + 1));
    let reversed = Range { start: 9, end: 3 };
    for ranges in [vec![], vec![0..1, reversed], vec![0..half, 0..half + 1], vec![0..u64::MAX, 0..2], too_many] {
        assert_eq!(patch::prefix_bytes(&ranges), None, "{ranges:?}");
    }
}

#[test]
fn fuzzed_patches_decode_to_the_original_or_to_nothing() {
    let dice = &mut SplitMix(1);
    let mut rows = Vec::from_iter((0..100).map(|number| row(dice, number)));
    let prefix = rows.concat().into_bytes();
    rows.rotate_left(30);
    rows.extend((0..20).map(|number| row(dice, number)));
    let data = rows.concat().into_bytes();
    let hash = patch::sha256(&data);

    let good = [patch::encode(&prefix, &data).unwrap(), patch::encode(&[], &data).unwrap(), patch::SAME.to_vec()];
    fuzz("delta", &good, |input| {
        let decoded = patch::decode(prefix.clone(), input, data.len(), &hash);
        assert!(decoded.as_ref().is_none_or(|decoded| *decoded == data));
        (decoded.is_some(), input.len() / 16)
    });
}

#[test]
fn keys_form_a_series_if_only_their_numbers_and_ids_differ() {
    for (one, other, is_series) in [
        ("db_20270107_020000.sql", "db_20270108_020001.sql", true),
        ("base/20270107T020000/data.tar", "base/20270108T020000/data.tar", true),
        ("ü/9f86d081-abcd-4c7d/model.bin", "ü/00e1b2aa-1234-face/model.bin", true),
        ("9.log", "10.log", true),
        ("orders_1.sql", "people_1.sql", false),
        ("a/1.sql", "b/1.sql", false),
    ] {
        assert_eq!(names::pattern(one) == names::pattern(other), is_series, "{one} and {other}");
    }
    assert_eq!(names::prefixes("ü/12ü", ""), ["ü/", "ü/1", "ü/12"]);
    assert_eq!(names::prefixes("v1/7.x", "v1/"), ["v1/", "v1/7", "v1/7."]);
    assert!(names::prefixes("model.bin", "").is_empty());
}

#[test]
fn a_series_that_never_matches_is_rarely_probed_until_it_pauses() {
    let now = Instant::now();
    let mut backoff = Backoff::default();
    let mut probed = Vec::new();
    for unit in 0..300 {
        if backoff.admit(now) {
            backoff.record(false, now);
            probed.push(unit);
        }
    }
    assert_eq!(probed, [0, 2, 10, 42, 170, 298]);
    assert!(backoff.admit(now + Duration::from_hours(24)));
}

#[test]
fn units_that_miss_at_the_same_time_count_as_one_miss() {
    let now = Instant::now();
    let mut backoff = Backoff::default();
    backoff.record(true, now);
    for _ in 0..10 {
        backoff.record(false, now);
    }
    assert_eq!([backoff.has_hit(), backoff.admit(now), backoff.admit(now)], [false, false, true]);
}

#[test]
fn small_objects_with_unrelated_names_are_rarely_probed_and_stop_neither_large_nor_matching_ones() {
    let (known, now) = (Deltas::default().known, Instant::now());
    let probe = |pattern: &str, unit_bytes: u64, is_hit: bool| {
        let series = known.series(pattern);
        let is_admitted = known.admit(&series, Reason::SameKey, unit_bytes, now);
        if is_admitted {
            known.record(&series, Reason::SameKey, unit_bytes, is_hit, now);
        }
        is_admitted
    };

    assert!(probe("appended", 1 << 20, true));
    let mut probed = Vec::new();
    for number in 0..300 {
        if probe(&format!("unrelated {number}"), 1 << 20, false) {
            probed.push(number);
        }
        assert!(probe("appended", 1 << 20, true));
    }
    assert_eq!(probed, [0, 2, 10, 42, 170, 298]);
    assert!(probe("dump", 8 << 20, false));
}

#[tokio::test(start_paused = true)]
async fn a_unit_waits_for_the_memory_of_another_link_but_not_forever() {
    let site = Deltas::default();
    let (stalled, link, patience) = (site.for_link(), site.for_link(), Duration::from_secs(8));
    let all = stalled.reserve(HELD_BYTES_MAX as u64, Duration::ZERO).await.expect("the memory is free");
    assert!(link.reserve(1 << 20, patience).await.is_none());

    let release = async move {
        tokio::time::sleep(patience / 2).await;
        drop(all);
    };
    let (reserved, ()) = tokio::join!(link.reserve(1 << 20, patience), release);
    assert!(reserved.is_some());
}

#[test]
fn a_link_prefers_delivered_bases_forgets_old_ones_and_sees_none_of_another_link() {
    let base = |key: &str, millis: u64, is_delivered: bool| Base {
        key: key.into(),
        id: VersionId::NULL,
        size_bytes: 1 << 20,
        crc64nvme: millis,
        written: Hlc::from_millis(millis),
        is_encrypted: false,
        is_delivered,
    };
    let site = Deltas::default();
    let [link, other] = [site.for_link().known, site.for_link().known];
    for known in [base("2.sql", 2, true), base("1.sql", 1, true), base("3.sql", 3, false)] {
        link.add(known);
    }
    let pattern = names::pattern("4.sql");
    assert_eq!(link.base(Clue::Pattern(&pattern)).unwrap().key, "2.sql");
    assert!(other.base(Clue::Pattern(&pattern)).is_none() && other.base(Clue::Key("2.sql")).is_none());

    for number in 0..15_000 {
        other.add(base(&format!("{number}.log"), number, true));
    }
    assert!(link.base(Clue::Key("1.sql")).is_none());
}
