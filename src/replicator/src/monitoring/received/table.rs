//! Until when a site has one peer's writes to each bucket. The peer sends this table, and the site saves it. It does no I/O.
//!
//! The buckets that keep up share one time, so the entries change, and are sent again, only when a bucket falls behind.
use isthmus_report::consistency::ReplicaState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How many answers, at one a second, may predate a change that has arrived out of order. A sender reuses its summary that long.
const STALE_ANSWERS: u8 = 12;

storage_core::word_enum! {
    /// Why a bucket is behind the others.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
    pub(super) enum Cause {
        Backlog = "has a backlog",
        Backfill = "is being backfilled",
        Unscanned = "may have changes that its store has not reported",
        Pending = "is pending",
        Disconnected = "has a disconnected link",
        Late = "has a backlog that exceeds its lag objective",
        Parked = "has parked versions",
        /// Release 0.4.0 has another name for a link that has stopped for a mass delete.
        #[serde(alias = "Braked")]
        Stopped = "has a suspended or blocked link",
        /// The destination has lost the bucket, or some of its versions.
        Lost = "is missing or incomplete here",
        Conflict = "is in conflict",
        #[serde(other)]
        Unknown = "has an unknown lag",
    }
    /// Returns a phrase whose subject is the bucket.
    pub fn phrase;
}

impl Cause {
    /// Whether the destination may lack what it once had. A conflict can mean that it has deleted the bucket.
    pub fn voids_earlier_time(self) -> bool {
        matches!(self, Cause::Lost | Cause::Conflict)
    }

    /// Whether the bucket is still being replicated as its rule asks.
    pub fn is_ordinary(self) -> bool {
        matches!(self, Cause::Backlog | Cause::Backfill | Cause::Unscanned)
    }
}

/// One bucket in a [`Table`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    /// The worst state among the bucket's links.
    pub state: ReplicaState,
    /// Whether all these links stage their changes, so that any other change is out of order.
    pub is_staged: bool,
    /// How many more times the receiver ignores the claim that the bucket is consistent.
    #[serde(skip)]
    pub doubts: u8,
    /// What the rules send, unless that is the whole bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only: Option<String>,
    /// The bucket's own time, which may be unknown, and the reason why it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub behind: Option<(Option<u64>, Cause)>,
}

/// The times of the buckets, in Unix milliseconds by the sender's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Table {
    /// The time of the buckets that are not behind.
    pub usual: Option<u64>,
    /// Until this time, the sender replicated no bucket that is missing from the table.
    pub listed_at: Option<u64>,
    /// Whether the sender leaves out none of its buckets.
    pub has_all_buckets: bool,
    /// The entry of each bucket, by the name of the destination bucket.
    pub buckets: BTreeMap<String, Entry>,
}

impl Table {
    /// Returns the table for the single time that an earlier release has saved.
    pub fn without_buckets(until: Option<u64>) -> Table {
        Table { listed_at: until, ..Table::default() }
    }

    pub fn time_of(&self, entry: &Entry) -> Option<u64> {
        entry.behind.map_or(self.usual, |(until, _)| until)
    }

    /// Returns the time that holds for all selected buckets. An unknown time is the lowest.
    pub fn until(&self, selects: impl Fn(&str) -> bool) -> Option<u64> {
        let selected = self.buckets.iter().filter(|(name, _)| selects(name));
        selected.map(|(_, entry)| self.time_of(entry)).fold(self.listed_at, Ord::min)
    }

    /// Whether the times cover all that the sender wrote.
    pub fn is_everything(&self) -> bool {
        self.has_all_buckets && self.buckets.values().all(|entry| entry.only.is_none())
    }

    /// Whether changes to a bucket are known to wait for an operator.
    pub fn is_held_up(&self) -> bool {
        self.buckets.values().any(|entry| matches!(entry.behind, Some((Some(_), Cause::Parked | Cause::Stopped))))
    }

    /// Withdraws every time.
    pub fn forget_times(&mut self) {
        (self.usual, self.listed_at) = (None, None);
        for entry in self.buckets.values_mut() {
            entry.behind = Some((None, entry.behind.map_or(Cause::Unknown, |(_, cause)| cause)));
        }
    }

    /// Returns the table with a bucket no longer marked as consistent, because a change has reached it out of order.
    /// Returns `None` if the table makes no such claim.
    pub fn doubting(&self, bucket: &str) -> Option<Table> {
        let entry = self.buckets.get(bucket).filter(|it| it.is_staged && it.state == ReplicaState::Consistent)?;
        let mut table = self.clone();
        let doubted = Entry { state: ReplicaState::Settling, doubts: STALE_ANSWERS, ..entry.clone() };
        table.buckets.insert(bucket.into(), doubted);
        Some(table)
    }

    /// Replaces unknown times and states with those of the `last` table that still hold. A peer whose store has failed can tell nothing
    /// new, and that is when they are needed. `now` is the sender's clock.
    pub fn keeping(mut self, last: &Table, now: u64) -> Table {
        // After the clock is set back, new writes are dated before an earlier time.
        let past = |time: Option<u64>| time.filter(|time| *time <= now);
        if self.listed_at.is_none() {
            (self.listed_at, self.has_all_buckets) = (past(last.listed_at), last.has_all_buckets);
            for (name, entry) in &last.buckets {
                let unknown = || Entry { behind: Some((None, Cause::Unknown)), ..entry.clone() };
                self.buckets.entry(name.clone()).or_insert_with(unknown);
            }
        }
        for (name, Entry { only, behind, state, doubts, .. }) in &mut self.buckets {
            if let Some(earlier) =
                last.buckets.get(name).filter(|it| it.doubts > 0 && *state == ReplicaState::Consistent)
            {
                (*state, *doubts) = (earlier.state, earlier.doubts - 1);
            }
            let Some((until @ None, cause)) = behind else { continue };
            *until = past(match last.buckets.get(name) {
                _ if cause.voids_earlier_time() => None,
                Some(earlier) => last.time_of(earlier).filter(|_| earlier.only.is_none() || earlier.only == *only),
                // A bucket that was left out may have writes of any age.
                None => last.listed_at.filter(|_| last.has_all_buckets),
            });
            if *state == ReplicaState::Unknown && until.is_some() {
                *state = last.buckets.get(name).map(|earlier| earlier.state).unwrap_or_default();
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(at: u64, name: &str, entry: Entry) -> Table {
        Table { usual: Some(at), listed_at: Some(at), has_all_buckets: false, buckets: [(name.into(), entry)].into() }
    }

    #[test]
    fn a_change_out_of_order_outweighs_the_answers_that_may_predate_it() {
        use ReplicaState::{Consistent, Settling, Skipped};
        let answer = |state, is_staged| table(10, "b", Entry { state, is_staged, ..Entry::default() });
        assert_eq!(answer(Consistent, false).doubting("b"), None, "a synchronous rule stages nothing");
        assert_eq!(answer(Skipped, true).doubting("b"), None);
        let mut last = answer(Consistent, true).doubting("b").unwrap();
        let admitted = answer(Skipped, true).keeping(&last, 10);
        assert_eq!(answer(Consistent, true).keeping(&admitted, 10), answer(Consistent, true));
        for _ in 0..=STALE_ANSWERS {
            assert_eq!((last.buckets["b"].state, last.until(|_| true)), (Settling, Some(10)));
            last = answer(Consistent, true).keeping(&last, 10);
        }
        assert_eq!(last, answer(Consistent, true));
    }

    #[test]
    fn an_earlier_state_is_kept_only_together_with_its_time() {
        use ReplicaState::{Backfill, Consistent, Unknown};
        let last = table(10, "b", Entry { state: Consistent, ..Entry::default() });
        let kept = |state, behind| {
            table(20, "b", Entry { state, behind, ..Entry::default() }).keeping(&last, 20).buckets["b"].state
        };
        assert_eq!(kept(Unknown, Some((None, Cause::Unknown))), Consistent, "the sender's store has failed");
        assert_eq!(kept(Backfill, Some((None, Cause::Unknown))), Backfill);
        assert_eq!(kept(Unknown, Some((None, Cause::Lost))), Unknown);
        assert_eq!(kept(Unknown, None), Unknown, "the sender was downgraded");
    }

    #[test]
    fn an_earlier_time_is_kept_only_while_it_holds() {
        let kept = |last: &Table, name, cause, now| {
            table(now, name, Entry { behind: Some((None, cause)), ..Entry::default() })
                .keeping(last, now)
                .until(|_| true)
        };
        let last = table(10, "old", Entry::default());
        assert_eq!(kept(&last, "old", Cause::Unknown, 20), Some(10));
        assert_eq!(kept(&last, "old", Cause::Unknown, 5), None, "the clock was set back");
        assert_eq!(kept(&last, "old", Cause::Lost, 20), None);
        assert_eq!(kept(&last, "new", Cause::Pending, 20), None, "it may have been excluded");
        assert_eq!(kept(&Table { has_all_buckets: true, ..last.clone() }, "new", Cause::Pending, 20), Some(10));
        let filtered = table(10, "old", Entry { only: Some("some keys".into()), ..Entry::default() });
        assert_eq!(kept(&filtered, "old", Cause::Unknown, 20), None, "the rule was widened");
        let unlisted = Table::default().keeping(&last, 20);
        assert_eq!((unlisted.until(|_| true), unlisted.buckets.len()), (Some(10), 1));
    }
}
