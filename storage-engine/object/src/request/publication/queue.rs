//! [`Queue`]: decides which changes of a run may be staged, and which are published next. It does no I/O.
use std::collections::BTreeMap;
use storage_protocol::publication::{STAGED_CHANGES_MAX, Slot};

/// The most changes in one batch. Their records stay in memory.
const BATCH_CHANGES_MAX: u64 = 100_000;
/// Waiting batches are joined until they have this many changes.
pub const JOINED_CHANGES: u64 = 1_000;
/// Waiting batches are joined until they have this many changes of one key. Those are applied one after another while
/// readers wait.
const JOINED_PER_KEY: usize = 32;

/// What to do with an arriving change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The change is within the limits, and is to be prepared and staged.
    Take,
    /// An earlier transfer has staged the change.
    Staged,
    Published,
    /// The change must be sent again after more has been published.
    Full,
}

enum Content<C> {
    /// The change is admitted, but its transfer has not succeeded yet.
    Awaited,
    Staged(C),
    /// The link has said that no change will come.
    Skipped,
}

struct Place<C> {
    bytes: u64,
    ends_batch: bool,
    content: Content<C>,
}

/// The unpublished changes of a run, by number. At all times, `published <= complete <= first_gap`.
pub struct Queue<C> {
    places: BTreeMap<u64, Place<C>>,
    /// The batches below this number are published one by one.
    unjoined: u64,
    /// All lower numbers are published.
    pub published: u64,
    /// The end of the last batch that has no gap in or before it.
    pub complete: u64,
    /// The lowest number that is neither staged nor skipped.
    pub first_gap: u64,
    /// The size of all admitted changes, including those that are still being transferred.
    pub bytes: u64,
}

impl<C> Default for Queue<C> {
    fn default() -> Self {
        Queue { places: BTreeMap::new(), unjoined: 0, published: 0, complete: 0, first_gap: 0, bytes: 0 }
    }
}

impl<C: Clone> Queue<C> {
    /// Reserves room for a change. The first unpublished batch ignores the budget, because nothing else can free it.
    pub fn admit(&mut self, slot: Slot, bytes: u64, budget_bytes: u64) -> Admission {
        let Some(ahead) = slot.number.checked_sub(self.published) else { return Admission::Published };

        // A repeated transfer uses the room of the first one.
        if let Some(place) = self.places.get(&slot.number) {
            return if matches!(place.content, Content::Staged(_)) { Admission::Staged } else { Admission::Take };
        }

        // These values come from the peer, and must not overflow.
        let Some(total) = self.bytes.checked_add(bytes) else { return Admission::Full };
        if slot.number == u64::MAX {
            return Admission::Full;
        }

        let is_in_first_batch = slot.batch_start <= self.published && ahead < BATCH_CHANGES_MAX;
        let is_within_budget = ahead < STAGED_CHANGES_MAX && total <= budget_bytes;
        if !is_in_first_batch && !is_within_budget {
            return Admission::Full;
        }

        self.bytes = total;
        self.places.insert(slot.number, Place { bytes, ends_batch: slot.ends_batch, content: Content::Awaited });
        Admission::Take
    }

    /// Records that an admitted change is staged.
    pub fn stage(&mut self, number: u64, change: C) {
        self.fill(number, Content::Staged(change));
    }

    /// Lets a batch be published without this change, unless it is staged.
    pub fn skip(&mut self, slot: Slot) {
        // An empty slot takes no space, so it is admitted like a change of the first batch.
        if self.admit(Slot { batch_start: 0, ..slot }, 0, u64::MAX) == Admission::Take {
            self.fill(slot.number, Content::Skipped);
        }
    }

    fn fill(&mut self, number: u64, content: Content<C>) {
        // The entry is gone if it was published or cleared during the transfer.
        if let Some(place) = self.places.get_mut(&number) {
            place.content = content;
        }
        self.find_gap();
    }

    /// Moves `first_gap` past the changes that are staged or skipped, and `complete` past the batches that end there.
    fn find_gap(&mut self) {
        while let Some(place) = self.places.get(&self.first_gap)
            && !matches!(place.content, Content::Awaited)
        {
            self.first_gap += 1;
            if place.ends_batch {
                self.complete = self.first_gap;
            }
        }

        debug_assert!(self.published <= self.complete, "what is published is complete");
        debug_assert!(self.complete <= self.first_gap, "a complete batch has no gap before its end");
    }

    /// Returns the changes to publish next, which are whole batches, and the number that follows them.
    pub fn next_batch(&self, key_of: fn(&C) -> &str) -> Option<(Vec<C>, u64)> {
        let mut changes = Vec::new();
        let mut changes_by_key = BTreeMap::<&str, usize>::new();
        let mut has_enough = false;

        for (number, place) in self.places.range(..self.complete) {
            debug_assert!(!matches!(place.content, Content::Awaited), "a complete batch awaits no change");
            if let Content::Staged(change) = &place.content {
                changes.push(change.clone());
                let of_key = changes_by_key.entry(key_of(change)).or_default();
                *of_key += 1;
                has_enough |= *of_key >= JOINED_PER_KEY || changes.len() as u64 >= JOINED_CHANGES;
            }

            // Joined batches share one redo log. The publication can stop only where a batch ends.
            let end = number + 1;
            let may_join_next = !has_enough && *number >= self.unjoined && end < self.complete;
            if place.ends_batch && !may_join_next {
                return Some((changes, end));
            }
        }
        None
    }

    pub(super) fn staged(&self) -> impl Iterator<Item = &C> {
        self.places.values().filter_map(|place| match &place.content {
            Content::Staged(change) => Some(change),
            Content::Awaited | Content::Skipped => None,
        })
    }

    /// Stops joining the batches before `end`, and returns whether they were still joined.
    pub(super) fn split(&mut self, end: u64) -> bool {
        let was_joined = end > self.unjoined;
        self.unjoined = self.unjoined.max(end);
        was_joined
    }

    /// Discards everything that is not published.
    pub fn clear(&mut self) {
        let before = std::mem::take(self);
        self.advance(before.published);
    }

    /// Records that all lower numbers are published.
    pub fn advance(&mut self, published: u64) {
        while let Some(first) = self.places.first_entry().filter(|first| *first.key() < published) {
            self.bytes -= first.remove().bytes;
        }

        // Requests can overtake each other, so no position moves back.
        self.published = self.published.max(published);
        self.complete = self.complete.max(published);
        self.first_gap = self.first_gap.max(published);
        self.find_gap();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a slot of a run whose batches have three changes.
    fn slot(number: u64) -> Slot {
        Slot { number, batch_start: number - number % 3, ends_batch: number % 3 == 2, ..Slot::default() }
    }

    #[test]
    fn a_full_budget_behind_a_huge_change_never_stops_the_run() {
        let (mut queue, mut published) = (Queue::<String>::default(), Vec::new());
        let key = |number: u64| if number < 50_000 { number.to_string() } else { "one key".to_owned() };
        assert_eq!(queue.admit(slot(STAGED_CHANGES_MAX), 0, 1_000), Admission::Full);
        let mut next = 1;
        while published.len() < 99_999 {
            while next < 99_999 && queue.admit(slot(next), 1, 5_000) == Admission::Take {
                queue.stage(next, key(next));
                next += 1;
            }
            if published.is_empty() {
                assert_eq!((next, queue.next_batch(String::as_str)), (5_001, None));
                assert_eq!(queue.admit(slot(0), 1 << 40, 5_000), Admission::Take);
                queue.stage(0, key(0));
            }
            let (changes, end) = queue.next_batch(String::as_str).expect("a complete batch");
            assert_eq!(end % 3, 0);
            assert!(changes.len() <= if queue.published < 50_000 { 1_002 } else { 33 });
            published.extend(changes);
            queue.advance(end);
        }
        assert!(published.into_iter().eq((0..99_999).map(key)));
        assert_eq!((queue.bytes, queue.admit(slot(7), 1, 0)), (0, Admission::Published));
    }
}
