//! The past of a bucket: its writes and deletes over time, and a folder as it was.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most periods of a timeline. It fits on one screen.
const PERIODS_MAX: usize = 24;

/// Parses an age such as `2h`, or a time with a zone, to Unix milliseconds.
pub fn parse_time(text: &str, now_millis: u64) -> Option<u64> {
    if let Ok(time) = text.parse::<jiff::Timestamp>() {
        return time.as_millisecond().try_into().ok();
    }
    // As a span, a time of day such as 09:00:00 would mean nine hours.
    let text = Some(text).filter(|text| !text.contains(':'))?;
    let age = text.parse::<jiff::Span>().ok()?.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).ok()?;
    now_millis.checked_sub(age.as_millis().unsigned_abs().try_into().ok()?)
}

/// Formats Unix milliseconds as one word from which [`parse_time`] gets them back.
pub fn exact_time(millis: u64) -> String {
    format!("{:.3}", jiff::Timestamp::from_millisecond(millis as i64).unwrap_or(jiff::Timestamp::MAX))
}

/// The changes within one period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Period {
    /// When the first change was made, in Unix milliseconds.
    pub first: u64,
    /// When the last change was made, in Unix milliseconds.
    pub last: u64,
    pub writes: u64,
    /// The delete markers and the permanently deleted versions.
    pub deletes: u64,
}

/// The writes and deletes of a range of keys over time.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Timeline {
    /// The periods with changes, the oldest first.
    pub periods: Vec<Period>,
    /// The earliest time that can be restored completely, in Unix milliseconds; absent without a recovery window.
    pub complete_since: Option<u64>,
    /// The key after which the next page begins; absent on the last page.
    pub next: Option<String>,
}

impl Timeline {
    /// Adds changes. Beyond the limit, the two closest periods are merged, so that a burst keeps its own beginning.
    pub fn add(&mut self, period: Period) {
        let all = &mut self.periods;
        all.insert(all.partition_point(|it| it.first < period.first), period);
        // The length counts a little, or steady writes would all fall into one period.
        let distance = |a: &Period, b: &Period| match b.first.saturating_sub(a.last) {
            0 => 0,
            gap => gap + (b.last - a.first) / 8,
        };
        while let Some((distance, at)) = (1..all.len()).map(|at| (distance(&all[at - 1], &all[at]), at)).min()
            && (distance == 0 || all.len() > PERIODS_MAX)
        {
            let (later, it) = (all.remove(at), &mut all[at - 1]);
            it.last = it.last.max(later.last);
            it.writes += later.writes;
            it.deletes += later.deletes;
        }
    }
}

/// One page of a folder as it was.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PastFolder {
    /// The time, in Unix milliseconds.
    pub at: u64,
    pub folders: Vec<String>,
    pub objects: Vec<PastObject>,
    /// The key after which the next page begins; absent on the last page.
    pub next: Option<String>,
}

/// An object as it was.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PastObject {
    pub key: String,
    pub bytes: u64,
    /// When it was written, in Unix milliseconds.
    pub written: u64,
    /// The ID under which S3 clients can read it; absent if it was permanently deleted.
    pub version_id: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_an_age_or_has_a_zone() {
        let now = 1_800_000_000_123;
        assert_eq!(parse_time("2h", now), Some(now - 7_200_000));
        assert_eq!(parse_time("1d30m", now), Some(now - 88_200_000));
        assert_eq!(parse_time("2027-01-15T09:00:00+01:00", now), Some(now - 123));
        assert_eq!(parse_time("2027-01-15 08:00:00Z", now), Some(now - 123));
        assert_eq!(parse_time(&exact_time(now), 0), Some(now));
        for text in ["", "2", "2027-01-15", "2027-01-15T09:00:00", "09:00:00", "09:00", "yesterday", "99999d"] {
            assert_eq!(parse_time(text, now), None, "{text}");
        }
    }

    #[test]
    fn a_burst_keeps_its_beginning_in_a_bounded_timeline() {
        let mut timeline = Timeline::default();
        for number in 0..5_000 {
            let [written, deleted] = [number * 7_919 % 5_000 * 1_000, 6_000_000 + number];
            timeline.add(Period { first: written, last: written, writes: 1, deletes: 0 });
            timeline.add(Period { first: deleted, last: deleted, writes: 0, deletes: 1 });
        }
        let periods = timeline.periods;
        assert_eq!((periods.len(), periods.iter().map(|it| it.writes).sum::<u64>()), (PERIODS_MAX, 5_000));
        assert_eq!(periods.last(), Some(&Period { first: 6_000_000, last: 6_004_999, writes: 0, deletes: 5_000 }));
    }
}
