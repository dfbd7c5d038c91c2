//! [`QuietRanges`]: a cache of the key ranges in which a scan has found nothing, so that the next one can skip them.
//!
//! Listings skip deleted keys with it, and lifecycle skips keys that are not due. One process coordinates all writes, and sends
//! the drives a flag after each commit and before any client learns of it. Every such request drops the ranges that contain its
//! key, and shortens those that are being scanned.
//!
//! The listings of views skip keys with it too. Their ranges hold for a span of view times, and depend on the shadow bucket as well.
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;
use storage_drive::planted::{self, Planted};
use storage_model::record::BucketId;
use storage_model::version::Hlc;

/// The size at which the cache drops its short ranges, or else all. With keys of usual length, it covers up to 150 million.
const BYTES_MAX: usize = 32 << 20;
/// The memory of a range without its two keys.
const RANGE_BYTES: usize = 128;
/// The fewest keys that are worth a range, unless it adjoins another. Reading them costs about as much as a drive's seek.
pub(crate) const KEYS_MIN: usize = 2;
/// The number of keys from which a range counts as long. Such a range outlasts the short ones in a full cache, and is
/// searched again when it is dropped.
const LONG_KEYS_MIN: usize = KEYS_MAX / 8;
/// Adjoining ranges are joined up to this many keys, which a single write makes the next scan read again.
const KEYS_MAX: usize = 1_024;
/// One delete in this many is sampled, so that long runs of deleted keys are found before a client lists them.
const SAMPLE_EVERY: u64 = 256;
const SAMPLES_MAX: usize = 1_024;
/// The span of a range that only a write can end.
pub(crate) const ALWAYS: Range<u64> = 0..u64::MAX;

/// What a scan looks for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sought {
    Objects,
    Versions,
    /// The actions of the lifecycle rules that were set at this time.
    DueUnder(Hlc),
    /// The objects or versions that existed at some time, in the bucket or in this shadow bucket.
    Past {
        shadow: BucketId,
        versions: bool,
    },
}

impl Sought {
    /// Whether a write to this shadow bucket can change what the scan finds.
    fn reads_shadow(self, bucket: BucketId) -> bool {
        matches!(self, Sought::Past { shadow, .. } if shadow == bucket)
    }

    /// Whether the store searches again for a long range that was dropped, before a client lists it.
    fn is_searched_again(self) -> bool {
        matches!(self, Sought::Objects | Sought::Past { versions: false, .. })
    }
}

/// A key range in which a scan has found nothing that it looks for. It is stored under its first key.
#[derive(Clone)]
pub(crate) struct Quiet {
    /// The first key after the range.
    pub(crate) end: String,
    /// How many keys the scan has read in it.
    pub(crate) keys: usize,
    /// The times for which the range is quiet, in Unix milliseconds. Lifecycle asks for the present, and a view for its own time.
    pub(crate) span_millis: Range<u64>,
}

/// The key ranges of all buckets that scans can skip. The sets of a store share them, because a key can have versions
/// in several.
#[derive(Default)]
pub(crate) struct QuietRanges(Mutex<State>);

#[derive(Default)]
struct State {
    buckets: BTreeMap<BucketId, BTreeMap<Sought, Ranges>>,
    /// For each shadow bucket, the buckets whose ranges depend on it.
    dependents: BTreeMap<BucketId, BTreeSet<BucketId>>,
    bytes: usize,
    scans: BTreeMap<u64, OpenScan>,
    last_scan: u64,
    deletes: u64,
    samples: Vec<(BucketId, String)>,
}

struct OpenScan {
    bucket: BucketId,
    sought: Sought,
    at_millis: u64,
    start: String,
    /// The lowest key from `start` on that was written since the scan began.
    written: Option<String>,
}

/// Watches for writes during the scan of one page.
pub(crate) struct ScanWatch<'a> {
    cache: &'a QuietRanges,
    number: u64,
}

impl QuietRanges {
    /// Invalidates the cached ranges that contain a key which may change.
    pub(crate) fn touch(&self, bucket: BucketId, key: &str) {
        let state = &mut *self.0.lock();
        for scan in state.scans.values_mut() {
            let is_scanned = scan.bucket == bucket || scan.sought.reads_shadow(bucket);
            if is_scanned && *scan.start <= *key && scan.written.as_deref().is_none_or(|it| key < it) {
                scan.written = Some(key.to_owned());
            }
        }
        if planted::has(Planted::DeletedRangeKept) {
            return;
        }

        let dependents = state.dependents.get(&bucket).into_iter().flatten().copied();
        for owner in dependents.chain([bucket]) {
            let Some(kinds) = state.buckets.get_mut(&owner) else { continue };
            for (sought, ranges) in kinds {
                if owner != bucket && !sought.reads_shadow(bucket) {
                    continue;
                }
                let Some(start) = ranges.start_of(key).cloned() else { continue };
                let is_long = ranges.remove(&start, &mut state.bytes).is_some_and(|range| range.keys >= LONG_KEYS_MIN);
                if is_long && sought.is_searched_again() && state.samples.len() < SAMPLES_MAX {
                    state.samples.push((owner, shortly_before(&start)));
                }
            }
        }
    }

    /// Drops all ranges, also those that are being scanned.
    pub(crate) fn clear(&self) {
        let mut state = self.0.lock();
        *state = State { last_scan: state.last_scan, ..State::default() };
    }

    /// Moves `after` past the ranges that directly follow it and are quiet at a time. The caller then scans a page from there.
    pub(crate) fn skip(
        &self,
        bucket: BucketId,
        sought: Sought,
        prefix: &str,
        after: &mut Option<String>,
        at_millis: u64,
    ) -> ScanWatch<'_> {
        let state = &mut *self.0.lock();
        let mut start = after.as_deref().map(successor).unwrap_or_default().max(prefix.to_owned());
        let ranges = state.buckets.get(&bucket).and_then(|kinds| kinds.get(&sought));
        if let Some(end) = ranges.and_then(|ranges| ranges.end_of_run(&start, at_millis)) {
            *after = after.take().max(Some(shortly_before(end)));
            start = end.clone();
        }
        state.last_scan += 1;
        state.scans.insert(state.last_scan, OpenScan { bucket, sought, at_millis, start, written: None });
        ScanWatch { cache: self, number: state.last_scan }
    }

    /// Counts a committed delete marker or permanent delete.
    pub(super) fn note_delete(&self, bucket: BucketId, key: &str) {
        if bucket != BucketId::SYSTEM && !bucket.is_shadow() {
            let mut state = self.0.lock();
            state.deletes += 1;
            if state.deletes.is_multiple_of(SAMPLE_EVERY) && state.samples.len() < SAMPLES_MAX {
                state.samples.push((bucket, key.to_owned()));
            }
        }
    }

    /// Returns some of the keys that were deleted since the last call, and the starts of the ranges that were dropped.
    pub(crate) fn take_samples(&self) -> Vec<(BucketId, String)> {
        std::mem::take(&mut self.0.lock().samples)
    }
}

impl State {
    /// Frees at least half of a full cache.
    fn make_room(&mut self) {
        for ranges in self.buckets.values_mut().flat_map(BTreeMap::values_mut) {
            for (start, range) in ranges.0.extract_if(.., |_, range| range.keys < LONG_KEYS_MIN) {
                self.bytes -= bytes_of(&start, &range);
            }
        }
        if self.bytes >= BYTES_MAX / 2 {
            self.buckets.clear();
            self.dependents.clear();
            self.bytes = 0;
        }
    }
}

impl ScanWatch<'_> {
    /// Returns the next ranges that begin under `prefix` and are quiet at the scan's time, from at most `most` cached ones.
    pub(crate) fn ranges_ahead(&self, prefix: &str, most: usize) -> Vec<Range<String>> {
        let state = self.cache.0.lock();
        let mut ahead = Vec::<Range<String>>::new();
        let Some(scan) = state.scans.get(&self.number) else { return ahead };
        let Some(ranges) = state.buckets.get(&scan.bucket).and_then(|kinds| kinds.get(&scan.sought)) else {
            return ahead;
        };
        let following = ranges.0.range::<String, _>(&scan.start..).take(most);
        let quiet = following.filter(|(_, range)| range.span_millis.contains(&scan.at_millis));
        for (start, range) in quiet.take_while(|(start, _)| start.starts_with(prefix)) {
            match ahead.last_mut() {
                Some(last) if last.end == *start => last.end.clone_from(&range.end),
                _ => ahead.push(start.clone()..range.end.clone()),
            }
        }
        ahead
    }

    /// Records that the page begins with a quiet range.
    pub(crate) fn found(self, range: Quiet) {
        self.found_all(vec![(String::new(), range)]);
    }

    /// Records the quiet ranges of the page, each with its first key.
    pub(crate) fn found_all(self, found: Vec<(String, Quiet)>) {
        let state = &mut *self.cache.0.lock();
        let Some(scan) = state.scans.remove(&self.number) else { return };
        if state.bytes >= BYTES_MAX {
            state.make_room();
        }
        for (mut start, mut range) in found {
            if start < scan.start {
                start.clone_from(&scan.start);
            }
            if let Some(written) = scan.written.as_ref().filter(|written| **written < range.end)
                && !planted::has(Planted::WriteDuringScanIgnored)
            {
                range.end.clone_from(written);
            }
            if start < range.end && (range.keys >= KEYS_MIN || state.buckets.contains_key(&scan.bucket)) {
                let ranges = state.buckets.entry(scan.bucket).or_default().entry(scan.sought).or_default();
                ranges.add(start, range, scan.at_millis, &mut state.bytes);
                if let Sought::Past { shadow, .. } = scan.sought {
                    state.dependents.entry(shadow).or_default().insert(scan.bucket);
                }
            }
        }
    }
}

impl Drop for ScanWatch<'_> {
    fn drop(&mut self) {
        self.cache.0.lock().scans.remove(&self.number);
    }
}

/// Disjoint ranges by their first keys. The methods that change them keep the size of the cache in `bytes`.
#[derive(Default)]
struct Ranges(BTreeMap<String, Quiet>);

impl Ranges {
    /// Returns the start of the range that contains a key.
    fn start_of(&self, key: &str) -> Option<&String> {
        let (start, range) = self.0.range::<str, _>((Unbounded, Included(key))).next_back()?;
        (*key < *range.end).then_some(start)
    }

    /// Returns the end of the adjoining ranges that are quiet from `key` on.
    fn end_of_run(&self, key: &str, at_millis: u64) -> Option<&String> {
        let mut end: Option<&String> = None;
        for (start, range) in self.0.range::<String, _>(self.start_of(key)?..) {
            if !range.span_millis.contains(&at_millis) || end.is_some_and(|end| end != start) {
                break;
            }
            end = Some(&range.end);
        }
        end
    }

    /// Adds a range in place of whatever it overlaps. It stays quiet at `at_millis` if it is joined with another.
    fn add(&mut self, mut start: String, mut new: Quiet, at_millis: u64, bytes: &mut usize) {
        let mut has_neighbour = self.0.contains_key(&new.end);
        let below = self.0.range::<str, _>((Unbounded, Excluded(new.end.as_str()))).rev();
        let met: Vec<_> = below.take_while(|(_, old)| old.end >= start).map(|(from, _)| from.clone()).collect();
        for from in met {
            let Some(old) = self.remove(&from, bytes) else { continue };
            has_neighbour = true;
            if old.end > new.end {
                self.insert(new.end.clone(), old.clone(), bytes);
            }
            let has_like_span = old.span_millis.start <= at_millis && old.span_millis.end == new.span_millis.end;
            if from < start && old.keys + new.keys <= KEYS_MAX && has_like_span {
                start = from;
                new.keys += old.keys;
                new.span_millis = overlap(&old.span_millis, &new.span_millis);
            } else if from < start {
                self.insert(from, Quiet { end: start.clone(), ..old }, bytes);
            }
        }
        if has_neighbour || new.keys >= KEYS_MIN {
            self.insert(start, new, bytes);
        }
    }

    fn insert(&mut self, start: String, range: Quiet, bytes: &mut usize) {
        *bytes += bytes_of(&start, &range);
        self.0.insert(start, range);
    }

    fn remove(&mut self, start: &str, bytes: &mut usize) -> Option<Quiet> {
        self.0.remove(start).inspect(|range| *bytes -= bytes_of(start, range))
    }
}

fn bytes_of(start: &str, range: &Quiet) -> usize {
    RANGE_BYTES + start.len() + range.end.len()
}

/// Returns the times that are in both spans.
pub(crate) fn overlap(one: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    one.start.max(other.start)..one.end.min(other.end)
}

/// Returns the lowest key above `key`.
pub(crate) fn successor(key: &str) -> String {
    format!("{key}\0")
}

/// Returns a key below `key`, with hardly any others in between.
fn shortly_before(key: &str) -> String {
    let mut before = key.to_owned();
    if let Some(lower) = before.pop().and_then(|last| ('\0'..last).next_back()) {
        before.extend([lower, char::MAX]);
    }
    before
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    const KEY: &str = "[\0ab]{1,3}";

    proptest! {
        /// Each step deletes a key, and writes another one while a page is being scanned.
        #[test]
        fn no_key_that_exists_is_skipped(steps in vec((KEY, KEY, KEY, KEY, 1..KEYS_MAX), 1..40)) {
            let (cache, bucket) = (QuietRanges::default(), BucketId::SYSTEM);
            let mut live = BTreeSet::from(["c".to_owned()]);
            for (deleted, written, from, limit, keys) in steps {
                live.remove(&deleted);
                let next = live.range(successor(&from)..).next().cloned().unwrap();
                let mut after = Some(from.clone());
                let watch = cache.skip(bucket, Sought::Objects, "", &mut after, 0);
                prop_assert!((from..next.clone()).contains(&after.unwrap()));
                cache.touch(bucket, &written);
                live.insert(written);
                watch.found(Quiet { end: next.min(limit), keys, span_millis: 0..1 });
            }
        }

        #[test]
        fn no_range_ahead_has_a_key_that_exists(steps in pages()) {
            check_ranges_ahead(steps)?;
        }
    }

    /// A key to delete, a key to write, the start of a page, and the number of keys in each of its ranges.
    type Page = (String, String, String, usize);

    fn pages() -> impl Strategy<Value = Vec<Page>> {
        vec((KEY, KEY, KEY, 1..KEYS_MAX), 1..60)
    }

    /// Each step deletes a key, and writes another one while a page with several ranges is being scanned.
    fn check_ranges_ahead(steps: Vec<Page>) -> Result<(), TestCaseError> {
        let (cache, bucket) = (QuietRanges::default(), BucketId::SYSTEM);
        let mut live = BTreeSet::from(["c".to_owned()]);
        for (deleted, written, from, keys) in steps {
            live.remove(&deleted);
            let watch = cache.skip(bucket, Sought::Objects, "", &mut Some(from), 0);
            let ahead = watch.ranges_ahead("", 9);
            prop_assert!(ahead.is_sorted_by(|a, b| a.end < b.start));
            prop_assert!(ahead.iter().all(|range| live.range(range.clone()).next().is_none()));
            let gap = |(key, next): (&String, &String)| {
                (successor(key), Quiet { end: next.clone(), keys, span_millis: ALWAYS })
            };
            let gaps = live.iter().zip(live.iter().skip(1)).map(gap).collect();
            cache.touch(bucket, &written);
            live.insert(written);
            watch.found_all(gaps);
        }
        Ok(())
    }

    #[cfg(debug_assertions)]
    #[test]
    fn the_properties_find_a_write_that_the_cache_has_missed() {
        for bug in [Planted::DeletedRangeKept, Planted::WriteDuringScanIgnored] {
            crate::fixture::assert_finds(bug, &pages(), check_ranges_ahead);
        }
    }

    #[test]
    fn a_range_of_a_view_holds_for_its_span_and_until_a_write_to_either_bucket() {
        let (bucket, shadow) = (BucketId::SYSTEM, BucketId::shadow_of("bucket"));
        for (written, is_during_scan) in [(bucket, false), (bucket, true), (shadow, false), (shadow, true)] {
            let cache = QuietRanges::default();
            let watch = |at| cache.skip(bucket, Sought::Past { shadow, versions: false }, "", &mut None, at);
            let found = || vec![("a".to_owned(), Quiet { end: "c".into(), keys: KEYS_MIN, span_millis: 10..20 })];
            watch(15).found_all(found());
            assert_eq!([9, 10, 19, 20].map(|at| watch(at).ranges_ahead("", 9).len()), [0, 1, 1, 0]);

            let scanning = watch(15);
            cache.touch(written, "b");
            if is_during_scan {
                scanning.found_all(found());
            }
            assert!(watch(15).ranges_ahead("", 9).iter().all(|range| range.end.as_str() <= "b"));
        }
    }

    #[test]
    fn short_ranges_do_not_push_a_long_one_out_of_the_cache() {
        let cache = QuietRanges::default();
        let watch = || cache.skip(BucketId::SYSTEM, Sought::Objects, "", &mut None, 0);
        let range = |start: String, keys| (start.clone(), Quiet { end: start + "z", keys, span_millis: ALWAYS });
        watch().found_all(vec![range("a".into(), LONG_KEYS_MIN)]);
        let padding = "x".repeat(BYTES_MAX / 64);
        for number in 0..100 {
            watch().found_all(vec![range(format!("b{number:03}{padding}"), KEYS_MIN)]);
            assert!(cache.0.lock().bytes < BYTES_MAX + 3 * padding.len());
        }
        assert_eq!(watch().ranges_ahead("a", 9), ["a".to_owned().."az".to_owned()]);
    }
}
