//! Finds the runs of deleted keys in a scanned page, which later listings can skip. Pure.
use crate::set::quiet::{ALWAYS, KEYS_MIN, Quiet, overlap, successor};
use std::ops::Range;

/// A scanned key and, if the listing does not show it, the times for which that holds.
pub(super) type Passed<'a> = (&'a str, Option<Range<u64>>);

/// A range without a key that the listing shows, and its first key. An empty key stands for the start of the scan.
type Run = (String, Quiet);

/// Returns the times at which all of these keys are hidden.
fn common_span(hidden: &[Passed<'_>]) -> Range<u64> {
    hidden.iter().filter_map(|(_, span)| span.as_ref()).fold(ALWAYS, |common, span| overlap(&common, span))
}

/// Returns the runs of keys that the listing does not show. The scan has left out the `skipped` ranges.
///
/// A run ends at a skipped range instead of including it, so that one write never makes a listing read many keys again.
pub(super) fn runs(keys: &[Passed<'_>], skipped: &[Range<String>]) -> Vec<Run> {
    // Each group is one shown key, or the deleted keys between two shown keys or skipped ranges.
    let ranges_before = |key: &str| skipped.partition_point(|range| range.start.as_str() <= key);
    let groups = keys.chunk_by(|(key, span), (next, next_span)| {
        span.is_some() && next_span.is_some() && ranges_before(key) == ranges_before(next)
    });

    let (mut found, mut previous) = (Vec::new(), None::<&str>);
    for group in groups {
        let (last, span) = &group[group.len() - 1];
        if span.is_some() {
            // A run that adjoins the range before it can be joined with that.
            let after_range = ranges_before(last).checked_sub(1).map(|before| skipped[before].end.clone());
            let start = previous.map(successor).max(after_range).unwrap_or_default();
            found.push((start, Quiet { end: successor(last), keys: group.len(), span_millis: common_span(group) }));
        }
        previous = Some(*last);
    }
    found
}

/// Returns the range up to the first key that a slow scan shows. The scan has probably passed many garbage-collected
/// keys there. `through` is the last key that it covers.
pub(super) fn leading_gap(keys: &[Passed<'_>], through: Option<&str>, skipped: &[Range<String>], prefix: &str) -> Run {
    let deleted = keys.iter().take_while(|(_, span)| span.is_some()).count();
    let end = match (keys.get(deleted), through) {
        (Some(&(shown, _)), _) => shown.to_owned(),
        (None, Some(through)) => successor(through),
        (None, None) => format!("{prefix}{}", char::MAX),
    };
    let end = skipped.first().map_or(&end, |range| (&range.start).min(&end)).clone();
    (String::new(), Quiet { end, keys: deleted.max(KEYS_MIN), span_millis: common_span(&keys[..deleted]) })
}
