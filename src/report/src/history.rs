//! The past of a bucket: its writes and deletes over time, and a folder as it was.
mod time;

pub use storage_core::access::view::exact_time;
pub use time::{NotPast, TimeError, read_past_time, read_time};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most periods of a timeline. It fits on one screen.
const PERIODS_MAX: usize = 24;
/// Changes belong to one action if no pause between them is longer than this.
const PAUSE_MAX_MILLIS: u64 = 2_000;
/// Changes that go on for longer are an application's steady work, and stay in several periods.
const ACTION_MAX_MILLIS: u64 = 5 * 60_000;
/// The number of consecutive periods, alternating between writes and deletes, from which they count as one action.
const ALTERNATIONS_MIN: usize = 4;

/// Parses a time like [`read_time`], for callers that need no reason.
pub fn parse_time(text: &str, now_millis: u64) -> Option<u64> {
    read_time(text, now_millis).ok()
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
    /// When the bucket was deleted, in Unix milliseconds; absent while a bucket has its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<u64>,
    /// The key after which the next page begins; absent on the last page.
    pub next: Option<String>,
}

impl Timeline {
    /// Adds a period of changes. Beyond the limit on periods, the two closest are merged, so that a burst keeps its own
    /// beginning.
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
            let later = all.remove(at);
            all[at - 1] = all[at - 1].with(later);
        }
    }

    /// Merges the periods that one action has caused, such as the upload of a folder. Call it once all changes are added.
    pub fn merge_actions(&mut self) {
        let mut actions = Vec::new();
        for run in self.periods.chunk_by(|a, b| b.first.saturating_sub(a.last) <= PAUSE_MAX_MILLIS) {
            let by_kind = Vec::from_iter(run.chunk_by(|a, b| a.kind() == b.kind()));
            let parts = if by_kind.len() >= ALTERNATIONS_MIN { vec![run] } else { by_kind };

            for part in parts {
                let Some(whole) = part.iter().copied().reduce(Period::with) else { continue };
                if whole.last - whole.first <= ACTION_MAX_MILLIS {
                    actions.push(whole);
                } else {
                    actions.extend(part);
                }
            }
        }
        self.periods = actions;
    }
}

impl Period {
    /// Returns this period merged with `later`, which must not begin earlier.
    fn with(self, later: Period) -> Period {
        let last = self.last.max(later.last);
        Period { first: self.first, last, writes: self.writes + later.writes, deletes: self.deletes + later.deletes }
    }

    /// Returns whether the period has writes, and whether it has deletes.
    fn kind(&self) -> (bool, bool) {
        (self.writes > 0, self.deletes > 0)
    }
}

/// One page of a folder as it was.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PastFolder {
    /// The time, in Unix milliseconds.
    pub at: u64,
    pub folders: Vec<String>,
    pub objects: Vec<PastObject>,
    /// What has become of those `objects` that clients no longer read as they were, by key.
    #[serde(default)]
    pub since: BTreeMap<String, ChangeSince>,
    /// The key after which the next page begins; absent on the last page.
    pub next: Option<String>,
}

/// What has become of an object since an earlier time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangeSince {
    /// It was overwritten, or has other tags.
    Changed,
    Deleted,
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

/// One page of the permanently deleted versions that a recovery window keeps.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct KeptVersions {
    /// Sorted by key, and then newest first. A page can be empty although it is not the last.
    pub versions: Vec<KeptVersion>,
    /// The position at which the next page begins; absent on the last page.
    pub next: Option<String>,
}

/// A permanently deleted version.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeptVersion {
    pub key: String,
    pub version_id: String,
    pub bytes: u64,
    /// When it was written, in Unix milliseconds.
    pub written: u64,
    /// The last time at which it existed, in Unix milliseconds. A view of that time can read it by its ID.
    pub last_seen: u64,
    /// Whether this site has its data.
    pub has_data: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exact_time_is_read_back() {
        let time = 1_800_000_000_123;
        assert_eq!(parse_time(&exact_time(time), 0), Some(time));
    }

    /// Returns the rows for changes at these times. A negative time is a delete.
    fn actions(changes: &[i64]) -> Vec<(u64, u64)> {
        let mut timeline = Timeline::default();
        for change in changes {
            let at = change.unsigned_abs();
            timeline.add(Period { first: at, last: at, writes: (*change > 0).into(), deletes: (*change < 0).into() });
        }
        timeline.merge_actions();
        timeline.periods.iter().map(|it| (it.first, it.last)).collect()
    }

    #[test]
    fn one_action_is_one_row() {
        assert_eq!(actions(&[100, 130, 900, 9_000, 9_100]), [(100, 900), (9_000, 9_100)]);
        assert_eq!(
            actions(&[100, 130, -400, -450]),
            [(100, 130), (400, 450)],
            "a delete after an upload is another action"
        );
        assert_eq!(
            actions(&[100, -130, 200, -230, 300, 9_000]),
            [(100, 300), (9_000, 9_000)],
            "a sync does both in turns"
        );
    }

    #[test]
    fn steady_writes_do_not_become_one_row() {
        let steady = Vec::from_iter((1..=7_200).map(|second| second * 1_000));
        assert!(actions(&steady).len() > 10);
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
