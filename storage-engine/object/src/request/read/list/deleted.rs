//! Finds the runs of deleted keys in a scanned page, which later listings can skip. Pure.
use crate::set::quiet::{KEYS_MIN, Quiet, successor};
use crate::set::scan::Scan;
use std::ops::Range;
use storage_model::record::Record;

/// A range without a key that the listing shows, and its first key. An empty key stands for the start of the scan.
type Run = (String, Quiet);

fn run(start: String, end: String, keys: usize) -> Run {
    (start, Quiet { end, keys, until_millis: u64::MAX })
}

/// Returns the runs of keys that the listing does not show. The scan has left out the `skipped` ranges.
///
/// A run ends at a skipped range instead of including it, so that one write never makes a listing read many keys again.
pub(super) fn runs(scan: &Scan, skipped: &[Range<String>], shows: impl Fn(&[Record]) -> bool) -> Vec<Run> {
    // Each group is one shown key, or the deleted keys between two shown keys or skipped ranges.
    let ranges_before = |key: &String| skipped.partition_point(|range| range.start <= *key);
    let keys: Vec<_> = scan.keys.iter().map(|it| (&it.key, shows(&it.records), ranges_before(&it.key))).collect();
    let (mut found, mut previous) = (Vec::new(), None::<&String>);
    for group in
        keys.chunk_by(|(_, is_shown, gap), (_, is_next_shown, next)| !is_shown && !is_next_shown && gap == next)
    {
        let (last, is_shown, gap) = group[group.len() - 1];
        if !is_shown {
            // A run that adjoins the range before it can be joined with that.
            let after_range = gap.checked_sub(1).map(|before| skipped[before].end.clone());
            let start = previous.map(|key| successor(key)).max(after_range).unwrap_or_default();
            found.push(run(start, successor(last), group.len()));
        }
        previous = Some(last);
    }
    found
}

/// Returns the range up to the first key that a slow scan shows. The scan has probably passed many garbage-collected
/// keys there.
pub(super) fn leading_gap(
    scan: &Scan,
    skipped: &[Range<String>],
    prefix: &str,
    shows: impl Fn(&[Record]) -> bool,
) -> Run {
    let deleted = scan.keys.iter().take_while(|it| !shows(&it.records)).count();
    let end = match (scan.keys.get(deleted), &scan.through) {
        (Some(shown), _) => shown.key.clone(),
        (None, Some(through)) => successor(through),
        (None, None) => format!("{prefix}{}", char::MAX),
    };
    let end = skipped.first().map_or(&end, |range| (&range.start).min(&end)).clone();
    run(String::new(), end, deleted.max(KEYS_MIN))
}
